//! Members that get other resources where they are, step by step: what agents offer,
//! what is asked of Mesos, and what is said meanwhile.

use std::time::Duration;

use etcd_planner::Effect;
use etcd_planner::model::command::Command;
use etcd_planner::model::event::{
    OperationStatus, OperationVerdict, TaskStatus, TaskVerdict,
};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::offer::{
    Bundle, Disk, DiskKind, DiskSource, Offer, OfferId, OperationId, PortRange,
    ReservedBundle,
};
use etcd_planner::model::state::{ResizeStage, Volume};

use super::changes::settle;
use super::*;
use crate::observing::ObserveAt;

/// A service under another target, and the time.
pub(super) struct Run {
    pub(super) model: Model,
    pub(super) now: Timestamp,
    pub(super) offers: u32,
}

pub(super) fn bundle(mem: u64) -> Bundle {
    Bundle {
        mem: Megabytes(mem),
        ..Bundle::default()
    }
}

pub(super) fn whole(needs: &Needs) -> Bundle {
    needs.beside_volume(true)
}

impl Run {
    /// Three members in good health, and a change of what is wanted. Offers flow.
    pub(super) fn new(change: impl FnOnce(&mut Target)) -> Self {
        let mut run = Run {
            model: service(Parallel, 3),
            now: NOW,
            offers: 0,
        };
        settle(&mut run.model);
        let MesosLink::Connected(session) = &mut run.model.observed.mesos else {
            unreachable!()
        };
        session.offers = OfferStream::Flowing {
            begun: NOW,
            since: NOW,
        };
        run.wants(change);
        run
    }

    pub(super) fn wants(&mut self, change: impl FnOnce(&mut Target)) {
        let mut target = Box::new(self.model.target.clone());
        change(&mut target);
        let id = TargetId(format!("{}+", self.model.target_id.0));
        let event = Command::ChangeTarget {
            id,
            target,
            options: Default::default(),
            previous: Default::default(),
            from: None,
        }
        .by("alice");
        self.model.apply(event, self.now);
    }

    /// Time passes; all go on answering, and whoever runs is seen to run.
    pub(super) fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus(Duration::from_secs(seconds));
        self.model.clock = self.now;
        for probe in self.model.observed.probes_mut() {
            probe.at = self.now;
        }
    }

    /// A restarted scheduler knows its state, and then sees that all run.
    pub(super) fn restart(&mut self) {
        let stored = self.model.state.clone();
        let json = serde_json::to_string(&stored).unwrap();
        let stored: PersistedState = serde_json::from_str(&json).unwrap();
        let (id, target) = (self.model.target_id.clone(), self.model.target.clone());
        let before = std::mem::replace(&mut self.model, Model::new(id, target, stored));
        self.model.clock = self.now;
        self.model.observed.mesos = before.observed.mesos;
        for (id, before) in before.observed.slots {
            let seen = self.model.observed.slots.entry(id).or_default();
            seen.set_probe(before.probe().cloned());
            seen.set_answering_since(before.answering_since());
            seen.task = before.task;
        }
    }

    /// One offer of the agent of a pod: so much is free, so much reserved for the pod.
    pub(super) fn offers(
        &mut self,
        index: u16,
        free: Bundle,
        reserved: Bundle,
        has_volume: bool,
    ) {
        self.offers += 1;
        let pod = &self.model.state.slots()[SlotName::of(index)];
        let placement = pod.placement().unwrap();
        let volume = (placement.volume_id.clone(), placement.needs.volume);
        let ours = ReservedBundle {
            pod: Some(SlotName::of(index)),
            framework_id: None,
            resources: reserved,
            volumes: has_volume.then_some(volume).into_iter().collect(),
        };
        let is_shown = has_volume || !ours.resources.is_empty();
        let disk = placement.disk.as_ref().map(|disk| Disk {
            source: disk.source.clone(),
            size: free.volume_disk,
        });
        let reserved = is_shown.then(|| (placement.reservation_id.clone(), ours));
        let offer = Offer {
            id: OfferId(format!("offer-{}", self.offers)),
            agent_id: placement.agent_id.clone(),
            hostname: placement.hostname.clone(),
            address: placement.address.clone(),
            attributes: BTreeMap::new(),
            domain: None,
            role: "etcd-role".into(),
            unavailable_from: None,
            free,
            base: Vec::new(),
            disks: disk.into_iter().collect(),
            reserved: reserved.into_iter().collect(),
            received: self.now,
        };
        self.model.apply(Event::Offers(vec![offer]), self.now);
    }

    /// The pod's task ends as it was told.
    pub(super) fn ends(&mut self, index: u16) {
        let pod = &self.model.state.slots()[SlotName::of(index)];
        let task_id = pod.launch().unwrap().task_id.clone();
        let status = TaskStatus {
            task_id,
            agent_id: None,
            verdict: TaskVerdict::Over(TaskEnd::Killed),
            words: "TASK_KILLED".into(),
            report: None,
        };
        self.model.apply(Event::TaskStatus(status), self.now);
    }

    /// The pod's task runs, its etcd answers, and has for a minute.
    pub(super) fn runs(&mut self, index: u16) {
        let pod = SlotName::of(index);
        let launch = self.model.state.slots()[pod].launch().unwrap();
        let status = TaskStatus {
            task_id: launch.task_id.clone(),
            agent_id: None,
            verdict: TaskVerdict::Alive(TaskState::Running),
            words: "TASK_RUNNING".into(),
            report: None,
        };
        self.model.apply(Event::TaskStatus(status), self.now);
        let members: Vec<MemberSeen> = (0..3).map(member_seen).collect();
        let answer = Ok(MemberAnswer {
            members,
            ..answer(pod)
        });
        self.model
            .observe_at(Observation::Probe(pod, answer), self.now);
        self.wait(60);
    }

    /// One turn; all that is done succeeds. What is asked of Mesos, and what is said of
    /// a pod.
    #[track_caller]
    pub(super) fn turn(&mut self, about: u16, expected: &str) {
        let turn = Turn {
            now: self.now,
            entropy: self.now.0.into(),
            identify_initial_members: |_, _| Err("nobody is to be founded here".into()),
        };
        let decision = plan(&self.model, &turn);
        let about = SlotName::of(about);
        let mut found: Vec<String> = decision
            .effects
            .iter()
            .map(ToString::to_string)
            .filter(|effect| {
                let of_no_interest = ["decline", "suppress", "revive", "reconcile"];
                !of_no_interest.iter().any(|word| effect.starts_with(word))
            })
            .collect();
        if let Some(reason) = decision.waiting.get(&about) {
            found.push(format!("{about}: {reason}"));
        }
        for (id, effect) in self.model.absorb(decision, self.now) {
            if effect.awaits_result() {
                let outcome = etcd_planner::Outcome::Done;
                self.model
                    .apply(Event::EffectDone { id, outcome }, self.now);
            }
        }
        assert_eq!(found.join("\n"), expected);
    }

    pub(super) fn placement(&self, index: u16) -> &Placement {
        let pod = &self.model.state.slots()[SlotName::of(index)];
        pod.placement().unwrap()
    }
}

pub(super) fn more_memory(target: &mut Target) {
    target.needs.mem = Megabytes(1536);
}

/// Reserved first, while it runs; then stopped; then launched with more.
#[test]
fn growth_with_room() {
    for restarts in [false, true] {
        let mut run = Run::new(more_memory);
        let step = |run: &mut Run| {
            if restarts {
                run.restart();
            }
        };
        run.turn(
            1,
            "etcd-1: waiting for an offer from agent 10.0.0.1, to see whether it has capacity",
        );
        run.wait(1);
        run.offers(1, bundle(600), Bundle::default(), false);
        run.turn(
            1,
            "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
             etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
        );
        step(&mut run);
        run.wait(1);
        run.turn(
            1,
            "etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
        );
        run.offers(1, bundle(88), bundle(512), false);
        run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
        step(&mut run);
        run.wait(1);
        run.ends(1);
        run.turn(
            1,
            "etcd-1: waiting for agent 10.0.0.1 to offer the pod's reserved resources",
        );
        step(&mut run);
        // Its executor still ends.
        run.offers(1, bundle(88), bundle(512), false);
        run.turn(
            1,
            "etcd-1: waiting for agent 10.0.0.1 to offer the pod's reserved resources",
        );
        let reserved = whole(&run.model.target.needs);
        run.offers(1, bundle(88), reserved, true);
        run.turn(
            1,
            "accept agent-1 for etcd-1: launch as existing\n\
             etcd-1: starting: the offer is being accepted",
        );
        assert_eq!(run.placement(1).needs, run.model.target.needs);
        step(&mut run);
        run.wait(1);
        run.runs(1);
        run.offers(1, bundle(88), Bundle::default(), false);
        run.turn(1, "");
        assert_eq!(run.placement(1).resize, None);
        assert_eq!(run.placement(1).over_since, None);
        assert_eq!(
            run.model.state.slots()[SlotName::of(1)].update_attempt(),
            None
        );
    }
}

/// The others go on; it is said what is lacking, and what helps.
#[test]
fn growth_without_room() {
    let mut run = Run::new(more_memory);
    run.wait(1);
    run.offers(1, bundle(100), Bundle::default(), false);
    run.offers(2, bundle(512), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-2 for etcd-2: reserve 512 MB of memory more\n\
         etcd-1: agent 10.0.0.1 lacks capacity: 512 MB of memory more needed, 412 MB of memory missing. Free up resources there, or roll back the options with `update cancel`. If another agent has the capacity, set service.move_on_resize, or run `pod replace etcd-1 --elsewhere`",
    );
    // An agent that offers nothing at all has nothing, after a while.
    let mut run = Run::new(more_memory);
    run.wait(39);
    run.turn(
        1,
        "etcd-1: waiting for an offer from agent 10.0.0.1, to see whether it has capacity",
    );
    run.wait(1);
    run.turn(
        1,
        "etcd-1: agent 10.0.0.1 lacks capacity: 512 MB of memory more needed, 512 MB of memory missing. Free up resources there, or roll back the options with `update cancel`. If another agent has the capacity, set service.move_on_resize, or run `pod replace etcd-1 --elsewhere`",
    );
}

#[test]
fn an_agent_that_was_away_has_unknown_capacity_until_it_can_have_made_an_offer() {
    let one = SlotName::of(1);
    let set_state = |run: &mut Run, state| {
        run.model
            .update_seen(one, |seen| seen.task.as_mut().unwrap().state = state)
    };
    let lacks_capacity_after = |run: &mut Run, seconds| {
        run.wait(seconds);
        run.model.apply(Event::Tick, run.now);
        let decision = plan(&run.model, &turn_at(run.now));
        let reason = decision.waiting.get(&one).map(|reason| reason.code());
        run.model.absorb(decision, run.now);
        reason == Some("no_room_to_grow")
    };
    let mut run = Run::new(more_memory);
    set_state(&mut run, TaskState::Unreachable);
    assert!(!lacks_capacity_after(&mut run, 50));
    set_state(&mut run, TaskState::Running);
    assert!(!lacks_capacity_after(&mut run, 1));
    assert!(lacks_capacity_after(&mut run, 40));
}

/// A canary is the first that has the new amounts, not one that runs the same etcd.
#[test]
fn growth_with_a_canary() {
    let mut run = Run::new(|target| {
        more_memory(target);
        target.update_strategy = SerialCanary;
    });
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
         etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wait(1);
    run.offers(1, bundle(88), bundle(512), false);
    run.turn(
        2,
        "kill etcd-1\netcd-2: waiting for etcd-1: one member at a time",
    );
    run.ends(1);
    let reserved = whole(&run.model.target.needs);
    run.offers(1, bundle(88), reserved, true);
    run.turn(
        2,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-2: waiting until etcd-1 has been restarted or replaced",
    );
}

/// Less is used at once, and what is over is given back once the member is well.
#[test]
fn shrinking() {
    let mut run = Run::new(|target| {
        target.needs.mem = Megabytes(512);
        target.needs.cpus = MilliCpus(500);
    });
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
    run.wait(1);
    run.ends(1);
    run.offers(1, Bundle::default(), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: starting: the offer is being accepted",
    );
    let over = whole(&needs()).without(&run.placement(1).amounts());
    run.wait(1);
    run.offers(1, Bundle::default(), over.clone(), false);
    run.turn(1, "etcd-1: waiting for Mesos to report the task's status");
    run.runs(1);
    run.turn(1, "kill etcd-2");
    run.restart();
    run.offers(1, Bundle::default(), over, false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: release 0.5 cpus, 512 MB of memory\nkill etcd-2",
    );
    assert!(run.placement(1).over_since.is_some());
    run.wait(1);
    run.offers(1, bundle(512), Bundle::default(), false);
    run.turn(1, "");
    assert_eq!(run.placement(1).over_since, None);
}

#[test]
fn another_client_port() {
    let port = |port: u16| Bundle {
        ports: vec![PortRange {
            begin: port,
            end: port,
        }],
        ..Bundle::default()
    };
    let mut run = Run::new(|target| target.needs.client_port = 4001);
    run.offers(1, port(4000), Bundle::default(), false);
    run.turn(
        1,
        "etcd-1: agent 10.0.0.1 lacks capacity: port 4001 more needed, port 4001 missing. Free up resources there, or roll back the options with `update cancel`. If another agent has the capacity, set service.move_on_resize, or run `pod replace etcd-1 --elsewhere`",
    );
    run.wait(1);
    run.offers(1, port(4001), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve port 4001 more\n\
         etcd-1: reserving port 4001 more on agent 10.0.0.1",
    );
    run.wait(1);
    run.offers(1, Bundle::default(), port(4001), false);
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
    run.ends(1);
    let mut all = whole(&needs());
    all.ports.extend(port(4001).ports);
    run.offers(1, Bundle::default(), all, true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: starting: the offer is being accepted",
    );
    run.wait(1);
    run.runs(1);
    run.turn(1, "");
    run.offers(1, Bundle::default(), port(2379), false);
    run.turn(1, "accept agent-1 for etcd-1: release port 2379");
}

/// Nothing was stopped for it: the member runs on as it was, and it is tried again.
#[test]
fn a_reservation_that_is_dropped() {
    let refused = |run: &mut Run, why: &str| {
        run.turn(
            1,
            &format!(
                "etcd-1: agent 10.0.0.1 did not reserve more resources, and is asked again: {why}"
            ),
        );
    };
    let asked = || {
        let mut run = Run::new(more_memory);
        run.offers(1, bundle(600), Bundle::default(), false);
        run.turn(
            1,
            "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
             etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
        );
        run
    };
    // Mesos says so.
    let mut run = asked();
    let status = OperationStatus {
        id: OperationId(format!("grow__r-1__{}", run.now.0)),
        verdict: OperationVerdict::Failed,
        words: "OPERATION_DROPPED".into(),
    };
    run.model.apply(Event::OperationStatus(status), run.now);
    refused(&mut run, "the agent could not reserve: OPERATION_DROPPED");
    // Offers show that it was not.
    let mut run = asked();
    for _ in 0..2 {
        run.wait(10);
        run.offers(1, bundle(600), Bundle::default(), false);
        run.turn(1, if run.now.since(NOW).as_secs() == 10 {
            "etcd-1: reserving 512 MB of memory more on agent 10.0.0.1"
        } else {
            "etcd-1: agent 10.0.0.1 did not reserve more resources, and is asked again: the agent did not reserve the resources"
        });
    }
    // Its agent says nothing any more.
    let mut run = asked();
    run.wait(60);
    refused(&mut run, "the agent has not offered the reserved resources");
    assert_eq!(run.placement(1).needs, needs());
    run.wait(60);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
         etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
}

/// A scheduler that dies between its state and its call: the next one finds out, and
/// asks at once.
#[test]
fn a_reservation_that_nobody_asked_for() {
    let ask = "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
               etcd-1: reserving 512 MB of memory more on agent 10.0.0.1";
    let mut run = Run::new(more_memory);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(1, ask);
    run.wait(1);
    run.restart();
    let MesosLink::Connected(session) = &mut run.model.observed.mesos else {
        unreachable!()
    };
    session.since = run.now;
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wait(10);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(1, ask);
    // From now on it is as always.
    run.wait(10);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wait(10);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "etcd-1: agent 10.0.0.1 did not reserve more resources, and is asked again: the agent did not reserve the resources",
    );
}

/// A scheduler that has just started takes nobody for unwell whom it has not asked yet.
#[test]
fn a_member_that_was_not_asked_yet() {
    let mut run = Run::new(|target| target.needs.mem = Megabytes(512));
    let probe = run.model.seen(SlotName::of(2)).probe().cloned().unwrap();
    run.model
        .update_seen(SlotName::of(2), |it| it.set_probe(None));
    run.turn(2, "etcd-2: waiting for the first answer of etcd-2");
    run.model
        .update_seen(SlotName::of(2), |it| it.set_probe(Some(probe)));
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
}

/// It was reserved, and is gone when the member has been stopped for it.
#[test]
fn what_was_reserved_and_is_gone() {
    let mut run = Run::new(more_memory);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
         etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wait(1);
    run.offers(1, bundle(88), bundle(512), false);
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
    run.ends(1);
    for _ in 0..2 {
        run.offers(1, bundle(600), whole(&needs()), true);
        run.turn(
            1,
            "etcd-1: waiting for agent 10.0.0.1 to offer the pod's reserved resources",
        );
        run.wait(10);
    }
    run.offers(1, bundle(600), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: agent 10.0.0.1 did not reserve more resources, and is asked again: the resources that were reserved for it are gone",
    );
    assert_eq!(run.placement(1).needs, needs());
}

/// What is wanted changes back: what was reserved for it is given back.
#[test]
fn growth_that_is_not_wanted_any_more() {
    let mut run = Run::new(more_memory);
    run.offers(1, bundle(600), Bundle::default(), false);
    run.turn(
        1,
        "accept agent-1 for etcd-1: reserve 512 MB of memory more\n\
         etcd-1: reserving 512 MB of memory more on agent 10.0.0.1",
    );
    run.wants(|target| target.needs = needs());
    run.turn(1, "");
    assert_eq!(run.placement(1).resize, None);
    run.wait(1);
    run.offers(1, bundle(88), bundle(512), false);
    run.turn(1, "accept agent-1 for etcd-1: release 512 MB of memory");
}

/// With less it does not become well: it goes back to what it had, which was kept.
#[test]
fn a_member_that_fails_with_less() {
    let mut run = Run::new(|target| target.needs.mem = Megabytes(512));
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
    run.ends(1);
    run.offers(1, Bundle::default(), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: starting: the offer is being accepted",
    );
    let pod = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap();
    pod.edit_failures().in_a_row = 3;
    pod.edit_failures().last = Some("out of memory".into());
    let launch = pod.edit_launch().as_mut().unwrap();
    launch.end = Some(LaunchEnd {
        at: NOW,
        kind: EndKind::Failed,
        why: "out of memory".into(),
    });
    run.wait(1);
    run.turn(
        1,
        "etcd-1: waiting for agent 10.0.0.1 to offer the pod's reserved resources",
    );
    let placement = run.placement(1);
    assert_eq!(
        placement.resize.as_ref().unwrap().stage,
        ResizeStage::AtNextLaunch
    );
    run.offers(1, Bundle::default(), whole(&needs()), true);
    run.turn(
        1,
        "accept agent-1 for etcd-1: launch as existing\n\
         etcd-1: starting: the offer is being accepted",
    );
    assert_eq!(run.placement(1).needs, needs());
}

/// A place is given back by what its agent shows of it, not by what was thought.
#[test]
fn a_resized_place_is_given_back() {
    let mut run = Run::new(|_| {});
    let pod = run
        .model
        .state
        .edit_slots()
        .get_mut(SlotName::of(2))
        .unwrap();
    let placement = pod.placement().cloned().unwrap();
    run.model.state.edit_left_volumes().push(
        Volume::left_by(
            etcd_launch::PodIndex(2),
            Placement {
                agent_id: AgentId("old".into()),
                reservation_id: ReservationId("r-old".into()),
                volume_id: VolumeId("v-old".into()),
                over_since: Some(NOW),
                ..placement
            },
            NOW,
            "it moved",
        )
        .unused(),
    );
    let mut shown = whole(&needs());
    shown.mem = Megabytes(4096);
    let offer = |run: &mut Run, resources: Bundle, has_volume: bool| {
        let place = run.model.state.left_volumes()[0].placement().clone();
        let volume = (place.volume_id.clone(), place.needs.volume);
        run.offers += 1;
        let ours = ReservedBundle {
            pod: Some(SlotName::of(2)),
            framework_id: None,
            resources,
            volumes: has_volume.then_some(volume).into_iter().collect(),
        };
        let offer = Offer {
            id: OfferId(format!("old-{}", run.offers)),
            agent_id: place.agent_id,
            hostname: place.hostname,
            address: place.address,
            attributes: BTreeMap::new(),
            domain: None,
            role: "etcd-role".into(),
            unavailable_from: None,
            free: Bundle::default(),
            base: Vec::new(),
            disks: Vec::new(),
            reserved: BTreeMap::from([(place.reservation_id, ours)]),
            received: run.now,
        };
        run.model.apply(Event::Offers(vec![offer]), run.now);
    };
    // Its executor still ends: only a part is shown.
    offer(&mut run, bundle(512), false);
    let refused_for = plan(&run.model, &turn_at(run.now)).effects.iter().find_map(
        |effect| match effect {
            etcd_planner::Effect::Decline { refuse, .. } => Some(*refuse),
            _ => None,
        },
    );
    assert_eq!(refused_for, Some(Duration::from_secs(20)));
    run.turn(2, "");
    // In two offers: they are declined, and come as one.
    offer(&mut run, bundle(512), false);
    offer(&mut run, whole(&needs()), true);
    run.turn(2, "");
    offer(&mut run, shown.clone(), true);
    let turn = turn_at(run.now);
    let decision = plan(&run.model, &turn);
    let given_back = decision.effects.iter().find_map(|effect| match effect {
        etcd_planner::Effect::Release {
            shown, has_volume, ..
        } => Some((shown.clone(), *has_volume)),
        _ => None,
    });
    assert_eq!(given_back, Some((shown, true)));
    // Some of it may be in yet another offer, so that it is not forgotten before
    // offers have gone without it for a while.
    let _ = run.model.absorb(decision, run.now);
    let status = OperationStatus {
        id: OperationId("unreserve__r-old".into()),
        verdict: OperationVerdict::Done,
        words: "OPERATION_FINISHED".into(),
    };
    run.model.apply(Event::OperationStatus(status), run.now);
    assert_eq!(run.model.state.left_volumes().len(), 1);
}

/// A disk beside the ROOT disk, of which volumes take parts.
fn shared_disk() -> Disk {
    Disk {
        source: DiskSource {
            kind: DiskKind::Path,
            root: Some("/mnt/shared".into()),
            id: None,
            profile: None,
            vendor: None,
            provider_id: None,
            metadata: Vec::new(),
        },
        size: Megabytes(5120),
    }
}

/// The addition is reserved first; the volume grows once its task has ended, and the
/// member is launched from the offer after that.
#[test]
fn a_volume_grows_in_place() {
    for (is_resized, on_path) in [(true, false), (false, false), (true, true)] {
        let mut run = Run::new(|_| {});
        if on_path {
            for pod in run.model.state.edit_slots().values_mut() {
                pod.edit_placement().disk = Some(shared_disk());
            }
        }
        run.wants(|target| {
            target.needs.volume = Megabytes(6000);
            target.disk = if on_path {
                DiskRequirement::Path
            } else {
                DiskRequirement::Root
            };
        });
        let placement = run.placement(1).clone();
        let disk = |disk: u64| placement.of_volumes_disk(Megabytes(disk));
        let name = if on_path { "the volume's disk" } else { "disk" };
        run.wait(1);
        run.offers(1, disk(900), Bundle::default(), false);
        run.turn(
            1,
            &format!(
                "accept agent-1 for etcd-1: reserve 880 MB of {name} more\n\
                 etcd-1: reserving 880 MB of {name} more on agent 10.0.0.1"
            ),
        );
        run.wait(1);
        run.offers(1, disk(20), disk(880), false);
        run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
        run.wait(1);
        run.ends(1);
        let reserved = whole(&needs()).with(&disk(880));
        let resizes = "accept agent-1 for etcd-1: resize the volume from 5120 MB to 6000 MB\n\
                       etcd-1: waiting for agent 10.0.0.1 to resize the volume to 6000 MB";
        run.offers(1, disk(20), reserved.clone(), true);
        run.turn(1, resizes);
        let launches = "accept agent-1 for etcd-1: launch as existing\n\
                        etcd-1: starting: the offer is being accepted";
        if is_resized {
            let placement = run
                .model
                .state
                .edit_slots()
                .get_mut(SlotName::of(1))
                .unwrap();
            let placement = placement.edit_placement();
            placement.needs.volume = Megabytes(6000);
            run.offers(1, disk(20), whole(&needs()), true);
            run.turn(1, launches);
        } else {
            // Its agent could not do it: it is launched as it was.
            run.wait(5);
            run.offers(1, disk(20), reserved.clone(), true);
            run.turn(1, resizes);
            run.wait(5);
            run.offers(1, disk(20), reserved.clone(), true);
            run.turn(1, resizes.lines().last().unwrap());
            run.offers(1, disk(20), reserved, true);
            run.turn(1, launches);
        }
        let pod = &run.model.state.slots()[SlotName::of(1)];
        let size = pod.placement().unwrap().needs.volume;
        let expected = if is_resized { 6000 } else { 5120 };
        assert_eq!(size, Megabytes(expected));
    }
}

/// What cannot be changed in place: kind and profile of the disk, the peer port,
/// the user and the network.
#[test]
fn what_takes_another_place() {
    let check = |change: fn(&mut Target)| {
        let mut run = Run::new(change);
        run.turn(1, "");
        let pod = &run.model.state.slots()[SlotName::of(1)];
        assert!(
            pod.replacement().request().is_some(),
            "{:?}",
            run.model.target
        );
    };
    check(|target| target.needs.peer_port = 2381);
    check(|target| target.disk = DiskRequirement::Path);
    check(|target| {
        target.network = Network::Virtual(etcd_planner::model::target::VirtualNetwork {
            name: "dcos".into(),
            labels: Vec::new(),
            maps_ports: false,
            dns_domain: "etcd.example".into(),
        });
    });
}

/// Without a free agent, the old member leaves before the new one starts.
#[test]
fn an_agent_must_know_another_user_before_its_member_leaves() {
    let mut run = Run::new(|target| target.user = "etcd".into());
    let is_replaced = |run: &Run| {
        run.model.state.slots()[SlotName::of(1)]
            .replacement()
            .request()
            .is_some()
    };
    run.turn(
        1,
        "try options beside etcd-1\netcd-1: checking on the agent that etcd accepts the new options",
    );
    assert!(!is_replaced(&run));
    let trial = run
        .model
        .seen_mut(SlotName::of(1))
        .and_then(|it| it.trial.as_mut())
        .unwrap();
    trial.verdict = Some(etcd_launch::TrialVerdict::Taken);
    run.turn(1, "");
    assert!(is_replaced(&run));
}

/// The time limit has passed while no scheduler ran.
#[test]
fn an_update_does_not_fail_before_the_member_was_asked() {
    let mut run = Run::new(|target| target.needs.mem = Megabytes(512));
    super::lost_hosts::take_turn(&mut run);
    run.ends(1);
    run.offers(1, bundle(0), whole(&needs()), true);
    super::lost_hosts::take_turn(&mut run);
    run.wait(3600);
    let MesosLink::Connected(session) = &mut run.model.observed.mesos else {
        unreachable!()
    };
    session.since = run.now;
    for (seconds, has_failed) in [(1, false), (30, true)] {
        run.wait(seconds);
        super::lost_hosts::take_turn(&mut run);
        assert_eq!(
            run.model.state.slots()[SlotName::of(1)]
                .update_failure()
                .is_some(),
            has_failed
        );
    }
}

#[test]
fn earlier_failures_do_not_delay_the_launch_of_a_member_that_has_grown() {
    let mut run = Run::new(more_memory);
    let pass = |run: &mut Run, extra: Option<Effect>| {
        let mut decision = plan(&run.model, &turn_at(run.now));
        decision.effects.extend(extra);
        let text = decision.to_string();
        for (id, _) in run.model.absorb(decision, run.now) {
            let outcome = etcd_planner::Outcome::Done;
            run.model.apply(Event::EffectDone { id, outcome }, run.now);
        }
        text
    };
    pass(&mut run, None);
    run.wait(1);
    run.offers(1, bundle(600), Bundle::default(), false);
    let mut effects = plan(&run.model, &turn_at(run.now)).effects.into_iter();
    let growth = effects
        .find(|effect| matches!(effect, Effect::Accept { .. }))
        .unwrap();
    pass(&mut run, None);
    run.wait(12);
    pass(&mut run, Some(growth));

    run.wait(1);
    run.offers(1, bundle(88), bundle(512), false);
    run.turn(1, "kill etcd-1\netcd-1: etcd is stopping");
    run.wait(1);
    run.ends(1);
    pass(&mut run, None);
    run.offers(1, bundle(88), whole(&run.model.target.needs), true);
    let decision = pass(&mut run, None);
    assert!(decision.contains("launch as existing"), "{decision}");
}
