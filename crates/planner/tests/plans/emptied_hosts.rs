//! Tests of draining hosts and then deleting them. Hosts are drained one at a time, and may be
//! deleted only when nothing on them is needed any more.

use etcd_planner::changes::agents::{
    AgentRefusal, HostDeletionBlocker, validate_drain, validate_host_deletion,
};
use etcd_planner::changes::replacement;
use etcd_planner::health::assess;
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::{AgentFacts, Bundle};
use etcd_planner::model::state::{
    AvoidedAgent, Membership, ReplaceLocation, ReplaceMethod, ReplaceOptions,
    Replacement, Volume,
};
use etcd_planner::waiting::Cause;

use super::changes::settle;
use super::lost_hosts::{facts, offer_of, take_turn};
use super::resizing::{Run, whole};
use super::*;
use crate::observing::ObserveAt;

const ZERO: SlotName = SlotName::of(0);
const ONE: SlotName = SlotName::of(1);
const TWO: SlotName = SlotName::of(2);

fn host(agent: u16) -> Hostname {
    Hostname(format!("10.0.0.{agent}"))
}

/// Returns three healthy members on six agents. Nothing is reserved on the last three agents.
fn on_six_agents() -> Run {
    let mut run = Run::new(|_| {});
    let agents = (0..6).map(|agent| match agent {
        0..3 => facts(agent),
        _ => without_reservations(agent),
    });
    run.model.apply(Event::Agents(agents.collect()), run.now);
    run
}

/// Returns the facts of an agent with only unreserved resources, which the master lists too.
fn without_reservations(agent: u16) -> AgentFacts {
    let mut facts = facts(agent);
    let (mut owner, ports) = facts.reservations.pop_first().unwrap();
    (owner.service, owner.id) = (None, None);
    facts.reservations.insert(owner, ports);
    facts
}

fn drain(run: &mut Run, agent: u16) {
    let (host, by) = (host(agent), "alice");
    run.model
        .apply(Command::DrainAgent { host }.by(by), run.now);
    take_turn(run);
}

/// If several drains were accepted at once, a script that deletes each host after its drain command
/// would delete the whole cluster.
#[test]
fn one_host_is_drained_after_the_other() {
    let mut run = on_six_agents();
    assert!(validate_drain(&run.model, &host(1)).is_ok());
    drain(&mut run, 0);
    let first = AgentRefusal::OtherChangeInProgress(Cause::JoiningOrLeaving(ZERO));
    for other in [1, 2] {
        assert_eq!(validate_drain(&run.model, &host(other)), Err(first.clone()));
    }
    // Repeating the drain of the same host does not count as a second drain.
    assert!(validate_drain(&run.model, &host(0)).is_ok());
    // The first replacement is not finished: its new member is a voter, but the old volume is still
    // needed.
    let mut run = on_six_agents();
    run.model
        .state
        .edit_left_volumes()
        .push(former_volume(3, ZERO));
    let second = validate_drain(&run.model, &host(1));
    assert_eq!(
        second,
        Err(AgentRefusal::OtherChangeInProgress(Cause::LastReplacement))
    );
}

/// The drain is refused, because the in-place replacement would put the new member on the same
/// host.
#[test]
fn a_member_that_is_replaced_in_place_does_not_leave_its_host() {
    let mut run = on_six_agents();
    let how = ReplaceOptions {
        place: ReplaceLocation::InPlace,
        force: false,
    };
    run.model
        .apply(Command::ReplacePod { pod: ZERO, how }.by("alice"), run.now);
    let refused = validate_drain(&run.model, &host(0));
    let why = AgentRefusal::OtherChangeInProgress(Cause::JoiningOrLeaving(ZERO));
    assert_eq!(refused, Err(why));
}

fn former_volume(agent: u16, pod: SlotName) -> Volume {
    Volume::left_by(
        pod.pod(),
        super::pod(agent).placement().cloned().unwrap(),
        NOW,
        "",
    )
}

#[test]
fn whether_a_host_may_be_deleted() {
    #[track_caller]
    fn check(
        agent: u16,
        change: impl FnOnce(&mut Run),
        expected: Result<(), HostDeletionBlocker>,
    ) {
        let mut run = on_six_agents();
        change(&mut run);
        assert_eq!(validate_host_deletion(&run.model, &host(agent)), expected);
    }
    check(4, |_| {}, Ok(()));
    check(0, |_| {}, Err(HostDeletionBlocker::HasMember(ZERO)));
    let moves = HostDeletionBlocker::MemberIsMoving {
        pod: ZERO,
        why: None,
    };
    check(0, |run| drain(run, 0), Err(moves));
    check(7, |_| {}, Err(HostDeletionBlocker::AgentNotListed(host(7))));
    let stop = |run: &mut Run| {
        let (pod, by) = (ZERO, "alice");
        run.model.apply(Command::PausePod { pod }.by(by), run.now);
    };
    check(0, stop, Err(HostDeletionBlocker::HasStoppedMember(ZERO)));
    let why = || "no offer is suitable".to_owned();
    let not_moved = HostDeletionBlocker::NotMoved {
        pod: ZERO,
        why: why(),
    };
    let give_up_replacement = |run: &mut Run| {
        *run.model
            .state
            .edit_slots()
            .get_mut(ZERO)
            .unwrap()
            .edit_replacement() = Replacement::GivenUp(why());
    };
    check(0, give_up_replacement, Err(not_moved));

    // The member has left the host, but its volume is still there.
    let add_left_volume =
        |old| move |run: &mut Run| run.model.state.edit_left_volumes().push(old);
    check(
        4,
        add_left_volume(former_volume(4, ONE)),
        Err(HostDeletionBlocker::HasOldVolume(ONE)),
    );
    check(
        4,
        add_left_volume(former_volume(4, ONE).retained_for_operator()),
        Err(HostDeletionBlocker::HasKeptVolume(ONE)),
    );
}

/// A host counts as empty only if the master reports its resources. The persisted state may have
/// been lost at some point, and a newly elected master may not know the reservations yet.
#[test]
fn silence_does_not_prove_that_a_host_is_empty() {
    #[track_caller]
    fn check(change: impl FnOnce(&mut Run), expected: HostDeletionBlocker) {
        let mut run = on_six_agents();
        change(&mut run);
        assert_eq!(validate_host_deletion(&run.model, &host(4)), Err(expected));
    }
    let list = |listed: AgentFacts| {
        move |run: &mut Run| run.model.apply(Event::Agents(vec![listed]), run.now)
    };
    let reserved = facts(4);
    let id = reserved.reservations.keys().next().unwrap().id.clone();
    check(
        list(reserved),
        HostDeletionBlocker::HasReservation(id.unwrap()),
    );
    let mut silent = facts(4);
    silent.reservations.clear();
    check(list(silent), HostDeletionBlocker::ReservationsNotReported);
    let no_list = |run: &mut Run| run.model.observed.agents = None;
    check(no_list, HostDeletionBlocker::NoAgentList);
    let disconnect = |run: &mut Run| {
        let why = "no route to host".into();
        run.model.apply(Event::Disconnected { why }, run.now);
    };
    check(disconnect, HostDeletionBlocker::ReservationsNotReported);

    // The host is empty, but another member is unhealthy, so the cluster may not tolerate the loss
    // of the next host.
    let silence = |run: &mut Run| run.model.update_seen(TWO, |it| it.set_probe(None));
    let why = Cause::NotHealthy(TWO);
    check(silence, HostDeletionBlocker::OthersNotHealthy(why));
    let barely_healthy = |run: &mut Run| {
        let since = Timestamp(run.now.0 - 9_000);
        run.model
            .update_seen(TWO, |it| it.set_healthy_since(Some(since)));
    };
    let why = Cause::NotHealthyLongEnough(TWO);
    check(barely_healthy, HostDeletionBlocker::OthersNotHealthy(why));
}

/// Returns a service in which etcd-2 is being replaced, and both its new and its old member are
/// voters.
fn with_new_voter() -> Run {
    let mut run = on_six_agents();
    let model = &mut run.model;
    let mut old = model.state.edit_slots().remove(TWO).unwrap();
    *old.edit_replacement() = Replacement::handing_over(NOW);
    model.state.edit_slots().insert(TWO.pod(), old);
    model.state.edit_slots().insert(TWO.pod(), pod(3));
    settle(model);
    for (pod, member) in [(ZERO, 0), (ONE, 1), (TWO.leaving(), 2)] {
        record_answer(&mut run, pod, member, true);
    }
    run.model
        .observed
        .slots
        .values_mut()
        .for_each(|it| it.set_healthy_since(None));
    run
}

/// Records a probe answer from the etcd of `pod`. Without `linearizable`, the answer is that of a
/// barely working member, which no quorum has confirmed.
fn record_answer(run: &mut Run, pod: SlotName, member: u16, linearizable: bool) {
    let answer = Ok(MemberAnswer {
        linearizable,
        members: (0..4).map(member_seen).collect(),
        ..answer(SlotName::of(member))
    });
    run.model
        .observe_at(Observation::Probe(pod, answer), run.now);
}

fn record_timeout(run: &mut Run, pod: SlotName) {
    run.model.observe_at(
        Observation::Probe(pod, Err("timed out".to_owned().into())),
        run.now,
    );
}

/// Returns after how many seconds the old member is removed, or `None` if it is not removed within
/// two minutes. For each second, `is_linearizable` returns whether the new member's answer is
/// linearizable, or `None` for no answer.
fn seconds_until_removal(is_linearizable: impl Fn(u64) -> Option<bool>) -> Option<u64> {
    let mut run = with_new_voter();
    (0..120).find(|second| {
        for (pod, member) in [(ZERO, 0), (ONE, 1), (TWO.leaving(), 2)] {
            record_answer(&mut run, pod, member, true);
        }
        match is_linearizable(*second) {
            Some(is_linearizable) => record_answer(&mut run, TWO, 3, is_linearizable),
            None => record_timeout(&mut run, TWO),
        }
        super::changes::drained(&mut run.model, TWO.leaving());
        let effects = plan(&run.model, &turn_at(run.now)).effects;
        run.wait(1);
        let removes = |it: &etcd_planner::Effect| it.to_string().starts_with("remove");
        effects.iter().any(removes)
    })
}

#[test]
fn the_old_member_drains_during_the_last_seconds_in_which_its_successor_proves_itself() {
    let actions = actions_while_successor_proves_itself(|_| {});
    assert_eq!(actions, [("drain", 7), ("remove", 10)]);
}

#[test]
fn the_old_members_drain_ends_if_its_replacement_is_cancelled() {
    let actions = actions_while_successor_proves_itself(|run| {
        let cancel = Command::CancelReplace { pod: TWO };
        run.model.apply(cancel.by("alice"), run.now);
    });
    assert_eq!(actions[..2], [("drain", 7), ("end drain", 8)]);
}

/// Returns the drains and removals of the first ten seconds of a healthy successor, each with its
/// second. `interfere` runs before the pass of the eighth second.
fn actions_while_successor_proves_itself(
    interfere: impl Fn(&mut Run),
) -> Vec<(&'static str, u64)> {
    let mut run = with_new_voter();
    let mut actions = Vec::new();
    for second in 0..=10 {
        if second == 8 {
            interfere(&mut run);
        }
        for (pod, member) in [(ZERO, 0), (ONE, 1), (TWO.leaving(), 2), (TWO, 3)] {
            record_answer(&mut run, pod, member, true);
        }
        let decision = plan(&run.model, &turn_at(run.now));
        for (_, effect) in run.model.absorb(decision, run.now) {
            match effect {
                etcd_planner::Effect::Drain { .. } => actions.push(("drain", second)),
                etcd_planner::Effect::EndDrain { .. } => {
                    actions.push(("end drain", second))
                }
                etcd_planner::Effect::RemoveMember { .. } => {
                    actions.push(("remove", second))
                }
                _ => {}
            }
        }
        run.wait(1);
    }
    actions
}

/// The new member must be healthy for some time without interruption. An occasional good answer is
/// not enough to remove the healthy old member.
#[test]
fn a_new_member_proves_itself_before_the_old_one_leaves() {
    assert_eq!(seconds_until_removal(|_| Some(true)), Some(10));
    assert_eq!(seconds_until_removal(|second| Some(second >= 5)), Some(15));
    assert_eq!(seconds_until_removal(|second| Some(second % 7 != 3)), None);
    // A single late answer, as on a busy machine, does not restart the wait for the new member. A
    // long silence does.
    let is_late = |second: u64| (second != 4).then_some(true);
    assert_eq!(seconds_until_removal(is_late), Some(10));
    let is_away = |second: u64| (!(3..9).contains(&second)).then_some(true);
    assert_eq!(seconds_until_removal(is_away), Some(19));
}

/// The old member's host was deleted just as its successor was being added. etcd refuses to add the
/// successor until the old member is removed.
#[test]
fn an_old_member_that_stays_down_makes_way() {
    let has_left = |down_for: u64| {
        let mut run = with_new_voter();
        let slots = run.model.state.edit_slots();
        let new = slots.get_mut(TWO).unwrap();
        let peer_url = new.membership().enrolled().unwrap().peer_url.clone();
        (*new.edit_membership(), *new.edit_launch()) =
            (Membership::Adding { peer_url }, None);
        let old = slots.get_mut(TWO.leaving()).unwrap();
        *old.edit_down_since() = Some(Timestamp(run.now.0 - 1000 * down_for));
        *old.edit_launch() = None;
        run.model
            .update_seen(TWO.leaving(), |it| it.set_probe(None));
        for probe in run.model.observed.probes_mut() {
            probe
                .answer
                .iter_mut()
                .for_each(|it| it.members.truncate(3));
        }
        let state = plan(&run.model, &turn_at(run.now)).state;
        assert!(matches!(
            state.slots()[TWO].membership(),
            Membership::Adding { .. }
        ));
        matches!(
            state.slots()[TWO.leaving()].membership(),
            Membership::Lost { .. }
        )
    };
    assert_eq!([59, 60].map(has_left), [false, true]);
}

/// A new member may never become stably healthy. An operator can then cancel the replacement and
/// keep the old member.
#[test]
fn a_new_member_that_does_not_prove_itself_can_be_sent_away() {
    let mut run = with_new_voter();
    record_answer(&mut run, TWO, 3, true);
    assert_eq!(
        replacement::validate_cancel(&assess(&run.model), TWO),
        Ok(())
    );
    run.model
        .apply(Command::CancelReplace { pod: TWO }.by("alice"), run.now);
    super::changes::drained(&mut run.model, TWO);
    let effects = plan(&run.model, &turn_at(run.now)).effects;
    let effects: Vec<String> = effects.iter().map(ToString::to_string).collect();
    assert!(
        effects.contains(&"remove etcd-2 (4)".to_owned()),
        "{effects:?}"
    );
    // The cancellation is refused if the cluster would have no quorum without the new voter.
    let mut run = with_new_voter();
    record_answer(&mut run, ONE, 1, false);
    let refused = replacement::validate_cancel(&assess(&run.model), TWO);
    assert_eq!(refused, Err(replacement::CancelRefusal::TooLate));
}

/// The old member's data may be needed again if the new member fails soon after joining.
#[test]
fn old_data_is_kept_until_the_new_member_has_proved_itself() {
    for (healthy_for_ms, expected) in [(9_999, false), (10_000, true)] {
        let mut run = on_six_agents();
        run.model
            .state
            .edit_left_volumes()
            .push(former_volume(3, TWO));
        let since = Timestamp(run.now.0 - healthy_for_ms);
        run.model
            .update_seen(TWO, |it| it.set_healthy_since(Some(since)));
        take_turn(&mut run);
        let old = &run.model.state.left_volumes()[0];
        assert_eq!(old.is_unowned(), expected, "{healthy_for_ms} ms");
    }
}

/// The scheduler avoids a drained agent, because operators may delete its host at any moment.
#[test]
fn another_agent_is_preferred_to_one_that_was_drained() {
    let mut run = on_six_agents();
    drain(&mut run, 0);
    let pod = run.model.state.edit_slots().get_mut(ZERO).unwrap();
    pod.choose_method(ReplaceMethod::LeaveFirst);
    fail(&mut run.model, 0);
    take_turn(&mut run);
    let agent = AgentId("agent-0".into());
    assert!(run.model.state.avoided_agents().contains_key(&agent));
}

/// The offers of other agents may arrive a little later than that of a drained host. So a drained
/// host gets a new member only if no other host is left.
#[test]
fn a_drained_host_gets_no_member_while_others_may_have_room() {
    let is_taken_after = |seconds: u64, drained: &[u16]| {
        let mut run = on_six_agents();
        for agent in drained {
            let avoided = AvoidedAgent {
                failures: 0,
                until: run.now,
                why: "an operator drains its agent".into(),
            };
            let agent = AgentId(format!("agent-{agent}"));
            run.model.state.edit_avoided().insert(agent, avoided);
        }
        drain(&mut run, 1);
        run.wait(seconds);
        let mut offer = offer_of(3, run.now);
        offer.free = Bundle {
            cpus: MilliCpus(9_000),
            mem: Megabytes(9_000),
            disk: Megabytes(99_000),
            ..whole(&needs())
        };
        run.model.apply(Event::Offers(vec![offer]), run.now);
        let decision = plan(&run.model, &turn_at(run.now));
        decision.state.slots()[ONE].replacement().method().is_some()
    };
    assert!(is_taken_after(1, &[]));
    assert!(!is_taken_after(1, &[3]));
    assert!(is_taken_after(31, &[3]));
    assert!(is_taken_after(1, &[3, 4, 5]));
}

#[test]
fn a_move_warns_before_it_retires_the_last_address_that_clients_had() {
    let mut model = super::resizing::Run::new(|_| {}).model;
    let mut warned = Vec::new();
    for step in 0..6 {
        let pod = SlotName::of(step % 3);
        let placement = model.state.slots()[pod].placement().cloned().unwrap();
        let drain = Command::DrainAgent {
            host: placement.hostname,
        };
        let (event, remarks) = drain.validate(&model, "alice".into()).unwrap();
        let remarks = remarks.unwrap();
        assert!(
            remarks.contains(&format!("{}:2379", placement.address)),
            "{remarks}"
        );
        warned.push(remarks.contains("WARNING"));
        model.apply(event, NOW);
        let slot = model.state.edit_slots().get_mut(pod).unwrap();
        *slot.edit_replacement() = Default::default();
        slot.edit_placement().address = format!("10.1.0.{step}");
    }
    assert_eq!(warned, [false, false, true, false, false, true]);
}
