//! Agents without the ports that members need: what is said of them, and what helps.

use etcd_planner::model::command::Command;
use etcd_planner::model::offer::{PortRange, ReservedPorts};
use etcd_planner::model::state::TargetId;

use super::*;

/// Ports of an agent: for which role, by which service, from, to, and whether a task uses
/// them.
type Part<'a> = (&'a str, Option<&'a str>, u16, u16, bool);

const OPEN: Part<'_> = ("*", None, 31000, 32000, false);

fn reserved(
    (role, service, begin, end, in_use): Part<'_>,
) -> (ReservedFor, ReservedPorts) {
    let ports = vec![PortRange { begin, end }];
    let of = ReservedFor {
        role: role.into(),
        service: service.map(str::to_owned),
        id: (service == Some("etcd")).then(|| ReservationId("r-1".into())),
    };
    let ports = ReservedPorts {
        in_use: if in_use { ports.clone() } else { Vec::new() },
        all: ports,
    };
    (of, ports)
}

/// A service of one member on agents with these ports. None of them offers 2379 or 2380.
fn service_on(agents: &[&[Part<'_>]]) -> Model {
    let wanted = Target {
        members: 1,
        new_cluster: true,
        ..target("")
    };
    let mut model = subscribed(wanted);
    let mut known = Vec::new();
    let mut offers = Vec::new();
    for (name, parts) in ["a", "b", "c", "d", "e"].into_iter().zip(agents) {
        let mut offer = offer(name);
        offer.free.ports = vec![PortRange {
            begin: 31000,
            end: 32000,
        }];
        let mut facts = facts(&offer);
        for (of, ports) in parts.iter().map(|part| reserved(*part)) {
            let known = facts.reservations.entry(of).or_default();
            known.all.extend(ports.all);
            known.in_use.extend(ports.in_use);
        }
        known.push(facts);
        offers.push(offer);
    }
    model.apply(Event::Agents(known), T0);
    model.apply(Event::Offers(offers), T0);
    model
}

#[track_caller]
fn check(agents: &[&[Part<'_>]], expected: &str) {
    let decision = decide(&service_on(agents), T0);
    let expected = format!("0: no offer is suitable: {expected}");
    assert_eq!(places(&decision), expected);
}

#[test]
fn the_cause_and_what_helps_are_named() {
    let other_ports = "et etcd.client_port and etcd.peer_port to ports that these agents \
                       offer: 31000 to 32000";
    // What agents offer unless told otherwise.
    check(
        &[&[OPEN][..]; 5],
        &format!(
            "port 2379 is missing in `--resources` on a, b, c and 2 more agents. \
             Add ports 2379 and 2380 to the agents' `--resources`. Or s{other_ports}"
        ),
    );
    check(
        &[&[OPEN, ("*", None, 2379, 2380, true)]],
        &format!("port 2379 is in use on a. S{other_ports}"),
    );
    check(
        &[&[OPEN, ("db", None, 2379, 2380, false)]],
        &format!(
            "port 2379 is reserved for role db on a. If role db is meant for etcd, set \
             service.pre_reserved_role. Or s{other_ports}"
        ),
    );
    // Left over by a service that is gone, perhaps one of the same name.
    check(
        &[&[OPEN, ("etcd-role", Some("etcd-prod"), 2379, 2380, false)]],
        &format!(
            "port 2379 is reserved for role etcd-role by service etcd-prod on a. If service \
             etcd-prod is permanently gone, add the ID of its reservation to \
             `debug reservations --release`. Or s{other_ports}"
        ),
    );
    check(
        &[&[OPEN, ("etcd-role", Some("etcd"), 2379, 2380, false)]],
        &format!(
            "port 2379 is still reserved by an earlier service of this name on a. To delete \
             what it has left, run `debug reservations --release`. Or s{other_ports}"
        ),
    );
    // Another framework may have the offer with the ports.
    check(
        &[&[OPEN, ("*", None, 2379, 2380, false)]],
        "port 2379 not offered (1 agent refused)",
    );
    // Nothing is known of the agent's resources.
    check(&[&[]], "port 2379 not offered (1 agent refused)");
}

#[test]
fn single_offers_have_the_cause_too() {
    let decision = decide(&service_on(&[&[OPEN]]), T0);
    assert_eq!(
        decision.judged.outcomes[0].why,
        [
            "port 2379 not offered: missing in `--resources`",
            "port 2380 not offered: missing in `--resources`"
        ]
    );
}

/// An update of the options is enough, as long as no cluster has formed.
#[test]
fn other_ports_place_the_member() {
    let mut model = service_on(&[&[OPEN]]);
    let offers: Vec<_> = model.observed.offers.values().cloned().collect();
    let decision = decide(&model, T0);
    for (id, _) in model.absorb(decision, T0) {
        let outcome = etcd_planner::Outcome::Done;
        model.apply(Event::EffectDone { id, outcome }, T0);
    }
    let mut target = model.target.clone();
    (target.needs.client_port, target.needs.peer_port) = (31001, 31002);
    let changed = Command::ChangeTarget {
        options: Default::default(),
        previous: Default::default(),
        id: TargetId("t2".into()),
        target: Box::new(target),
        from: None,
    }
    .by("alice");
    model.apply(changed, T0);
    assert_eq!(
        places(&decide(&model, T0)),
        "0: waiting for an offer: no agent has offered resources yet"
    );
    model.apply(Event::Offers(offers), T0);
    assert_eq!(places(&decide(&model, T0)), "0@a");
}

/// Where a place could not be reserved, the reason says why.
#[test]
fn agents_that_failed_are_named() {
    let mut model = placed_on_a(2);
    let known = ["a", "b"].map(|line| facts(&offer(line)));
    model.apply(Event::Agents(known.into()), T0);
    let placement = model.state.slots()[SlotName::of(0)]
        .placement()
        .cloned()
        .unwrap();
    let failed = OperationStatus {
        id: placement.create_operation(),
        verdict: OperationVerdict::Failed,
        words: "OPERATION_FAILED: read-only file system".into(),
    };
    model.apply(Event::OperationStatus(failed), T0);
    let decision = decide_on_offers_again(&mut model, T0.plus(Duration::from_secs(1)));
    assert_eq!(
        places(&decision),
        "0@b 1: no offer is suitable: a failed recently (the agent could not create the \
         volume: OPERATION_FAILED: read-only file system); just taken for another pod (1 \
         agent refused)"
    );
}
