//! Hosts that are lost for good, or that come back as others, while a member is on them.

use etcd_planner::changes::agents::{self, AgentRefusal, DrainOutcome};
use etcd_planner::changes::{replacement, restore};
use etcd_planner::health::assess;
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::{
    AgentFacts, Bundle, Offer, OfferId, PortRange, ReservedBundle, ReservedFor,
    ReservedPorts,
};
use etcd_planner::model::overrides::ForcedStep;
use etcd_planner::model::state::{
    ReplaceCause, ReplaceLocation, ReplaceOptions, Replacement, SlotFields, Volume,
};

use super::resizing::{Run, whole};
use super::*;
use crate::observing::ObserveAt;

const TWO: SlotName = SlotName::of(2);

/// Gives etcd-2 a second slot, as in a replacement that joins first.
fn with_successor(run: &mut Run, new: Slot) {
    let slots = run.model.state.edit_slots();
    slots.hand_over(TWO, Timestamp(1));
    slots.insert(TWO.pod(), new);
}

pub(super) fn lose_agent_of(run: &mut Run, pod: SlotName) {
    let launch = run.model.state.slots()[pod].launch().unwrap();
    let seen = TaskSeen {
        task_id: launch.task_id.clone(),
        epoch: 1,
        state: TaskState::Unreachable,
        at: run.now,
        words: "TASK_UNREACHABLE".into(),
        report: None,
    };
    run.model.update_seen(pod, |it| it.task = Some(seen));
}

/// An agent with nothing free.
pub(super) fn offer_of(agent: u16, received: Timestamp) -> Offer {
    let placement = pod(agent).placement().cloned().unwrap();
    Offer {
        id: OfferId(format!("offer-{agent}-{}", received.0)),
        agent_id: placement.agent_id,
        hostname: placement.hostname,
        address: placement.address,
        attributes: BTreeMap::new(),
        domain: None,
        role: "etcd-role".into(),
        unavailable_from: None,
        free: Bundle::default(),
        base: Vec::new(),
        disks: Vec::new(),
        reserved: BTreeMap::new(),
        received,
    }
}

/// The same with the place of its pod.
pub(super) fn offer_of_place(pod: SlotName, received: Timestamp) -> Offer {
    let placement = super::pod(pod.pod().0).placement().cloned().unwrap();
    let ours = ReservedBundle {
        pod: Some(pod),
        framework_id: None,
        resources: whole(&needs()),
        volumes: BTreeMap::from([(placement.volume_id, placement.needs.volume)]),
    };
    Offer {
        reserved: BTreeMap::from([(placement.reservation_id, ours)]),
        ..offer_of(pod.pod().0, received)
    }
}

/// What the master lists of an agent: the ports are reserved for the service.
pub(super) fn facts(agent: u16) -> AgentFacts {
    let placement = pod(agent).placement().cloned().unwrap();
    let ports = ReservedPorts {
        all: vec![PortRange {
            begin: 2379,
            end: 2380,
        }],
        in_use: Vec::new(),
    };
    let of = ReservedFor {
        role: "etcd-role".into(),
        service: Some("etcd".into()),
        id: Some(placement.reservation_id),
    };
    AgentFacts {
        id: placement.agent_id,
        hostname: placement.hostname,
        address: String::new(),
        attributes: BTreeMap::new(),
        domain: None,
        tells_of_operations: true,
        resizes_volumes: true,
        reservations: BTreeMap::from([(of, ports)]),
        unavailable_from: None,
        is_drained: false,
        is_deactivated: false,
    }
}

pub(super) fn take_turn(run: &mut Run) {
    let decision = plan(&run.model, &turn_at(run.now));
    run.model.absorb(decision, run.now);
}

/// Its state was deleted, for example to change its attributes. The pod keeps its member and
/// its volume.
#[test]
fn an_agent_returns_with_another_id() {
    for was_told in [false, true] {
        let mut run = Run::new(|_| {});
        if was_told {
            lose_agent_of(&mut run, TWO);
        }
        let before = run.model.state.slots()[TWO].clone();
        let agent_id = AgentId("another".into());
        let offer = Offer {
            agent_id: agent_id.clone(),
            ..offer_of_place(TWO, run.now)
        };
        run.model.apply(Event::Offers(vec![offer]), run.now);
        take_turn(&mut run);
        let pod = &run.model.state.slots()[TWO];
        assert_eq!(pod.membership(), before.membership());
        let launch = pod.launch().unwrap();
        assert_eq!((&launch.agent_id, &launch.end), (&agent_id, &None));
        assert_eq!(pod.placement().unwrap().agent_id, agent_id);
        assert_eq!(run.model.state.left_volumes(), []);
    }
}

/// It has left the cluster, and only its task would have to end.
#[test]
fn the_agent_of_the_old_member_is_lost_in_the_end() {
    let mut run = Run::new(|_| {});
    let new = run.model.state.slots()[TWO].clone();
    with_successor(&mut run, new);
    let old = run.model.state.edit_slots().get_mut(TWO.leaving()).unwrap();
    *old.edit_membership() = Membership::Absent;
    old.set_placement(pod(3).placement().cloned());
    take_turn(&mut run);
    assert!(run.model.state.slots().has(TWO.leaving()));
    lose_agent_of(&mut run, TWO.leaving());
    take_turn(&mut run);
    assert!(!run.model.state.slots().has(TWO.leaving()));
    // Its volume is known, and is given back if the agent returns.
    assert_eq!(run.model.state.left_volumes().len(), 1);
    assert!(
        replacement::validate(
            &assess(&run.model),
            TWO,
            ReplaceOptions::default(),
            ReplaceCause::Operator
        )
        .is_ok()
    );
}

/// The search for yet another one has as much time as the first.
#[test]
fn the_agent_of_the_new_member_is_lost_before_it_votes() {
    let mut run = Run::new(|_| {});
    let mut new = pod(3);
    *new.edit_membership() = Membership::Learner(EnrolledMember {
        member_id: member_id(3),
        peer_url: "http://10.0.0.3:2380".into(),
        launched: true,
        started: false,
    });
    with_successor(&mut run, new);
    for probe in run.model.observed.probes_mut() {
        let learner = MemberSeen {
            is_learner: true,
            ..member_seen(3)
        };
        probe.answer.as_mut().unwrap().members.push(learner);
    }
    lose_agent_of(&mut run, TWO);
    run.model.apply(Event::Tick, run.now);
    run.wait(59);
    take_turn(&mut run);
    assert!(run.model.state.slots()[TWO].placement().is_some());
    run.wait(1);
    take_turn(&mut run);
    let pods = run.model.state.slots();
    assert!(matches!(pods[TWO].membership(), Membership::Lost { .. }));
    assert_eq!(pods[TWO].placement(), None);
    let old = &pods[TWO.leaving()];
    assert_eq!(*old.replacement(), Replacement::handing_over(run.now));
    assert_eq!(
        old.replacement().request().map(|it| it.since),
        Some(run.now)
    );
}

/// The service had five members. The volumes of two are kept, and hold their ports.
#[test]
fn kept_volumes_on_all_free_agents_are_named() {
    let mut run = Run::new(|_| {});
    let kept = |agent: u16| {
        Volume::left_by(
            etcd_launch::PodIndex(agent),
            pod(agent).placement().cloned().unwrap(),
            NOW,
            "fewer members",
        )
        .retained_for_operator()
    };
    *run.model.state.edit_left_volumes() = [3, 4].map(kept).into();
    run.model
        .apply(Event::Agents((0..5).map(facts).collect()), NOW);
    let told = |run: &mut Run| {
        run.wait(1);
        let offers = [3, 4].map(|agent| offer_of(agent, run.now));
        run.model.apply(Event::Offers(offers.into()), run.now);
        let decision = plan(&run.model, &turn_at(run.now));
        let why = decision.waiting.get(&TWO).map(ToString::to_string);
        run.model.absorb(decision, run.now);
        why.unwrap_or_default()
    };
    // A healthy member stays where it is.
    let mut healthy = Run {
        model: run.model.clone(),
        ..run
    };
    let how = ReplaceOptions {
        place: ReplaceLocation::Elsewhere,
        force: false,
    };
    let asked = Command::ReplacePod { pod: TWO, how }.by("alice");
    healthy.model.apply(asked, healthy.now);
    let remedy = "run `plan resume decommission etcd-";
    let why = told(&mut healthy);
    assert!(
        why.starts_with("waiting up to 60 s") && why.contains(remedy),
        "{why}"
    );
    healthy.wait(60);
    told(&mut healthy);
    let two = &healthy.model.state.slots()[TWO];
    let why = two.replacement().given_up_reason().cloned().unwrap();
    assert!(
        two.replacement().request().is_none() && why.contains(remedy),
        "{why}"
    );
    // A member whose host was lost has left.
    let two = SlotFields {
        deployed: true,
        ..SlotFields::default()
    }
    .into_slot();
    run.model.state.edit_slots().insert(TWO.pod(), two);
    let why = told(&mut run);
    assert!(
        why.starts_with("no offer is suitable") && why.contains(remedy),
        "{why}"
    );
}

fn host(pod: SlotName) -> Hostname {
    Hostname(format!("10.0.0.{}", pod.pod().0))
}

/// Its host dies. Mesos notices that only later.
pub(super) fn silence(run: &mut Run, pod: SlotName) {
    let answer = Err("no route to host".into());
    run.model
        .observe_at(Observation::Probe(pod, answer), run.now);
}

#[test]
fn the_pod_of_a_host_that_is_gone_for_good_goes_elsewhere() {
    let mut run = Run::new(|_| {});
    let refused = agents::validate_agent_gone(&run.model, &host(TWO));
    assert_eq!(refused, Err(AgentRefusal::MemberStillResponds(TWO)));
    let unknown = host(SlotName::of(7));
    let refused = agents::validate_agent_gone(&run.model, &unknown);
    assert_eq!(refused, Err(AgentRefusal::NoPodOnAgent(unknown)));
    silence(&mut run, TWO);
    assert_eq!(
        agents::validate_agent_gone(&run.model, &host(TWO)),
        Ok(vec![TWO])
    );
    let gone = Command::AgentGone { host: host(TWO) }.by("alice");
    run.model.apply(gone, run.now);
    take_turn(&mut run);
    assert!(run.model.state.slots()[TWO].placement().is_some());
    lose_agent_of(&mut run, TWO);
    run.model.apply(Event::Tick, run.now);
    take_turn(&mut run);
    let two = &run.model.state.slots()[TWO];
    assert!(
        matches!(two.membership(), Membership::Lost { .. }),
        "{two:?}"
    );
    assert_eq!(
        (two.placement(), two.reservation_flags().host_gone),
        (None, false)
    );
}

/// The task has ended. As long as Mesos lists the agent, the name of the host may be a mistake.
#[test]
fn a_place_is_given_up_once_mesos_has_lost_its_agent() {
    let mut run = Run::new(|_| {});
    run.ends(2);
    for (agents, is_kept) in [(0..3, true), (0..2, false)] {
        let agents = agents.map(facts).collect();
        run.model.apply(Event::Agents(agents), run.now);
        let gone = Command::AgentGone { host: host(TWO) }.by("alice");
        run.model.apply(gone, run.now);
        take_turn(&mut run);
        let place = run.model.state.slots()[TWO].placement();
        assert_eq!(place.is_some(), is_kept);
    }
}

/// To give them up would help nobody, and one may come back after all.
#[test]
fn hosts_that_took_the_quorum_with_them_count_as_fenced() {
    let mut run = Run::new(|_| {});
    let lost = [SlotName::of(1), TWO];
    for pod in lost {
        silence(&mut run, pod);
        lose_agent_of(&mut run, pod);
    }
    let left = run
        .model
        .seen_mut(SlotName::of(0))
        .and_then(|it| it.probe_mut())
        .unwrap();
    let answer = left.answer.as_mut().unwrap();
    (answer.leader, answer.linearizable) = (None, false);
    let judge = |run: &Run| restore::validate_reseed(&run.model, SlotName::of(0), &[]);
    assert!(judge(&run).is_err());
    for pod in lost {
        let gone = Command::AgentGone { host: host(pod) }.by("alice");
        run.model.apply(gone, run.now);
    }
    let decision = plan(&run.model, &turn_at(run.now));
    let why = service_text(&run.model, &decision).unwrap();
    assert!(why.contains("`reseed etcd-0`"), "{why}");
    run.model.absorb(decision, run.now);
    let ended = |run: &Run| {
        let pods = run.model.state.slots().values();
        let launches = pods.filter_map(|pod| pod.launch());
        launches.filter(|launch| launch.end.is_some()).count()
    };
    assert_eq!((judge(&run), ended(&run)), (Ok(()), 0));
    let (pod, by) = (SlotName::of(0), "alice");
    let fenced = Vec::new();
    run.model
        .apply(Command::Reseed { pod, fenced }.by(by), run.now);
    assert_eq!(ended(&run), 0, "no member has stopped yet");
    take_turn(&mut run);
    run.model.apply(Event::Tick, run.now);
    assert_eq!(ended(&run), 2);
}

/// Its pod moves, or stops if no other agent has room for it.
#[test]
fn an_agent_is_emptied() {
    let drain = |agents: u16| {
        let mut run = Run::new(|_| {});
        let known = (0..agents).map(facts).collect();
        run.model.apply(Event::Agents(known), run.now);
        let judged = agents::validate_drain(&run.model, &host(TWO)).unwrap();
        let (host, by) = (host(TWO), "alice");
        run.model
            .apply(Command::DrainAgent { host }.by(by), run.now);
        take_turn(&mut run);
        let is_paused = |run: &Run| run.model.state.slots()[TWO].paused().is_some();
        let at_once = is_paused(&run);
        run.wait(60);
        take_turn(&mut run);
        (judged[0].1, at_once, is_paused(&run))
    };
    assert_eq!(drain(3), (DrainOutcome::Stops, true, true));
    assert_eq!(drain(4), (DrainOutcome::Moves, false, true));
}

/// The pod may come back with a larger service, and is then as new as others.
#[test]
fn a_forced_step_ends_with_its_pod() {
    let mut run = Run::new(|_| {});
    let forced = &mut run.model.state.edit_overrides().forced;
    for pod in [TWO, SlotName::of(4)] {
        let plan = PlanName::Recovery;
        forced.insert(ForcedStep { plan, pod });
    }
    run.model.update_seen(TWO, |it| it.set_probe(None));
    take_turn(&mut run);
    let forced = &run.model.state.overrides().forced;
    let pods: Vec<SlotName> = forced.iter().map(|step| step.pod).collect();
    assert_eq!(pods, [TWO]);
}

/// It may be the volume of a voter, since a pod had more volumes than slots.
#[test]
fn no_volume_is_given_up_before_a_quorum_has_named_the_members() {
    for (is_adopting, expected) in [(true, false), (false, true)] {
        let mut model = service(Parallel, 3);
        if is_adopting {
            *model.state.edit_cluster() = Cluster::adopting(NOW);
        }
        let place = pod(7).placement().cloned().unwrap();
        let place = Volume::left_by(etcd_launch::PodIndex(1), place, NOW, "left over")
            .retained_for_operator();
        model.state.edit_left_volumes().push(place);
        let host = Hostname("10.0.0.7".into());
        let advice = agents::validate_host_deletion(&model, &host)
            .unwrap_err()
            .to_string();
        let command = PlanCommand {
            verb: PlanVerb::Continue,
            part: PlanPart::plan(PlanName::Decommission),
            by: "alice".into(),
        };
        let is_taken = plan_commands::judge(&model, &command).is_ok();
        assert_eq!(advice.contains("`plan resume"), is_taken, "{advice}");
        assert_eq!(is_taken, expected);
        model.apply(Event::from(command), NOW);
        assert_eq!(model.state.left_volumes()[0].is_unowned(), expected);
    }
}
