//! Tests of hosts that return with a different address, for example after a move to another
//! network.

use etcd_launch::{EtcdSigns, FORMAT, LogPosition, PodGeneration, RoomReport};
use etcd_planner::Effect;
use etcd_planner::changes::restore::{self, RestoreRefusal};
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::{TaskSeen, TaskState};
use etcd_planner::model::offer::{AgentFacts, Domain};
use etcd_planner::model::state::{MembersPhase, Membership};

use super::lost_hosts::facts;
use super::*;
use crate::observing::ObserveAt;

/// Returns what the master reports about an agent whose address has changed.
fn moved_agent(agent: u16) -> AgentFacts {
    AgentFacts {
        address: format!("10.0.9.{agent}:5051"),
        ..facts(agent)
    }
}

/// Returns what the master reports about an agent whose address is unchanged.
fn unmoved_agent(agent: u16) -> AgentFacts {
    AgentFacts {
        address: format!("10.0.0.{agent}:5051"),
        ..facts(agent)
    }
}

fn address(model: &Model, pod: u16) -> String {
    let placement = model.state.slots()[SlotName::of(pod)].placement();
    placement.unwrap().address.clone()
}

/// The peer URL is changed before the moved member starts, so that the other members can reach it
/// at once.
#[test]
fn the_others_learn_where_a_member_is() {
    let mut model = service(Parallel, 3);
    fail(&mut model, 1);
    let agents = vec![unmoved_agent(0), moved_agent(1), unmoved_agent(2)];
    model.apply(Event::Agents(agents), NOW);
    assert_eq!(address(&model, 0), "10.0.0.0");
    assert_eq!(address(&model, 1), "10.0.9.1");
    let notes = notes(&model);
    assert!(notes[0].starts_with("The host of etcd-1 has moved to 10.0.9.1."));

    let decision = plan(&model, &turn_at(NOW));
    let changes = decision.effects.iter().filter_map(|effect| match effect {
        Effect::ChangePeerUrl { pod, peer_url, .. } => Some((*pod, peer_url.as_str())),
        _ => None,
    });
    let changes: Vec<_> = changes.collect();
    assert_eq!(changes, [(SlotName::of(1), "http://10.0.9.1:2380")]);
}

/// After a host returns with a new agent ID, the master lists both the old and the new agent for
/// some time.
#[test]
fn an_agent_with_a_new_id_is_found_without_offers() {
    let mut model = service(Parallel, 3);
    let returned = AgentFacts {
        id: AgentId("agent-new".into()),
        ..moved_agent(1)
    };
    let agent_of = |model: &Model| {
        let placement = model.state.slots()[SlotName::of(1)].placement();
        placement.unwrap().agent_id.0.clone()
    };
    let both = vec![
        unmoved_agent(0),
        unmoved_agent(1),
        unmoved_agent(2),
        returned.clone(),
    ];
    model.apply(Event::Agents(both), NOW);
    assert_eq!(agent_of(&model), "agent-1");

    // Mesos has not yet reported that the old agent's task is gone, so the pod keeps the old agent
    // ID.
    let agents = vec![unmoved_agent(0), returned, unmoved_agent(2)];
    model.apply(Event::Agents(agents.clone()), NOW);
    assert_eq!(agent_of(&model), "agent-1");
    let seen = TaskSeen {
        task_id: TaskId("task-1".into()),
        epoch: 1,
        state: TaskState::Unreachable,
        at: NOW,
        words: String::new(),
        report: None,
    };
    model.update_seen(SlotName::of(1), |it| it.task = Some(seen));
    model.apply(Event::Agents(agents), NOW);
    assert_eq!(agent_of(&model), "agent-new");
    assert!(!model.state.slots()[SlotName::of(1)].runs());
}

/// A newly elected master waits ten minutes for known agents to re-register, and reports nothing
/// about their tasks meanwhile.
#[test]
fn a_new_master_that_is_silent_about_a_task_is_asked_for_offers() {
    let wants_offers = |reconcile_attempts: u32, is_silent: bool| {
        let mut model = service(Parallel, 3);
        changes::settle(&mut model);
        if is_silent {
            model.update_seen(SlotName::of(1), |it| it.task = None);
        }
        if let MesosLink::Connected(session) = &mut model.observed.mesos {
            session.reconciled = Some((NOW, reconcile_attempts));
        }
        let decision = plan(&model, &turn_at(NOW));
        decision.effects.contains(&Effect::Revive)
    };
    assert!(!wants_offers(1, true), "the answer is on its way");
    assert!(wants_offers(2, true));
    assert!(!wants_offers(2, false), "it has answered");
}

/// After all hosts have moved, no member can reach another. The scheduler advises a reseed from the
/// newest data, which contains every write that was acknowledged to clients.
#[test]
fn after_a_move_of_all_hosts_the_newest_data_goes_on() {
    let mut model = service(Parallel, 3);
    model.apply(Event::Agents((0..3).map(moved_agent).collect()), NOW);
    for pod in 0..3 {
        let name = SlotName::of(pod);
        let seen = TaskSeen {
            task_id: TaskId(format!("task-{pod}")),
            epoch: 1,
            state: TaskState::Running,
            at: NOW,
            words: String::new(),
            report: None,
        };
        model.update_seen(name, |it| it.task = Some(seen));
        let answer = MemberAnswer {
            leader: None,
            linearizable: false,
            ..answer(name)
        };
        model.observe_at(Observation::Probe(name, Ok(answer)), NOW);
        let report = RoomReport {
            format: FORMAT,
            pod: name,
            generation: PodGeneration::default(),
            volume_free_bytes: 1 << 30,
            snapshot_bytes: None,
            // etcd-2 was never started before the move, so it has no WAL.
            log_end: Some(match pod {
                2 => LogPosition::default(),
                _ => LogPosition {
                    term: 2,
                    index: 11 + u64::from(pod),
                },
            }),
            data_bytes: None,
            set_aside_bytes: None,
            is_paused: false,
            etcd: Some(EtcdSigns::default()),
        };
        model.apply(Event::RoomTold(report), NOW);
    }
    let decision = plan(&model, &turn_at(NOW));
    let status_text = service_text(&model, &decision).unwrap();
    assert_eq!(
        status_text,
        "no quorum: the hosts have other addresses than before, so the members do not find each \
         other. Re-bootstrap from the remaining data: `reseed etcd-1`"
    );
    let reason = decision.service_waiting.as_ref();
    let conditions = conditions_with(&model, &decision.waiting, reason);
    let rows = conditions
        .iter()
        .flat_map(|condition| &condition.candidates);
    let ranked: Vec<_> = rows.map(|row| (row.pod.unwrap().0, row.index)).collect();
    assert_eq!(
        ranked,
        [(SlotName::of(1), Some(12)), (SlotName::of(0), Some(11))]
    );
    let validate_reseed =
        |model: &Model| restore::validate_reseed(model, SlotName::of(1), &[]);
    assert_eq!(validate_reseed(&model), Ok(()));

    // If the volume of etcd-1 fails during the reseed, `plan stop restore` continues with another
    // member's data.
    let mut reseeded = model.clone();
    reseeded.update_seen(SlotName::of(0), |seen| seen.set_probe(None));
    let (pod, fenced, by) = (SlotName::of(1), Vec::new(), String::new());
    reseeded.apply(Command::Reseed { pod, fenced }.by(by), NOW);
    let state = plan(&reseeded, &turn_at(NOW)).state;
    let sources = state
        .restore()
        .unwrap()
        .rollback_sources
        .iter()
        .map(|source| source.slot.pod().0);
    assert_eq!(sources.collect::<Vec<_>>(), [1, 0], "etcd-2 has no WAL");

    // If one member keeps its old address, the members find each other through it, so no reseed is
    // needed.
    model.apply(
        Event::Agents(vec![moved_agent(0), moved_agent(1), unmoved_agent(2)]),
        NOW,
    );
    assert_eq!(
        validate_reseed(&model),
        Err(RestoreRefusal::MajorityStillRunning)
    );
    assert_eq!(plan(&model, &turn_at(NOW)).service_waiting, None);
}

/// If a majority of the initial members was launched, they may have formed the cluster without the
/// scheduler noticing. A minority cannot have, so it is safe to bootstrap again.
#[test]
fn initial_members_that_have_moved_begin_anew_only_if_few_were_launched() {
    let is_given_up = |launched: u16| {
        let mut model = service(Parallel, 3);
        let incarnation = model.state.cluster().incarnation().unwrap().clone();
        *model.state.edit_cluster() = Cluster::bootstrapping(incarnation);
        for slot in model.state.edit_slots().values_mut() {
            let mut enrolled = slot.membership().enrolled().unwrap().clone();
            enrolled.launched = slot.pod().0 < launched;
            *slot.edit_membership() = Membership::InitialMember(enrolled);
        }
        model
            .observed
            .slots
            .values_mut()
            .for_each(|it| it.set_probe(None));
        model.apply(Event::Agents((0..3).map(moved_agent).collect()), NOW);
        let cluster = plan(&model, &turn_at(NOW)).state.cluster().clone();
        cluster.phase() == MembersPhase::Stopping
    };
    assert_eq!([0, 1, 2, 3].map(is_given_up), [true, true, false, false]);
}

#[test]
fn a_lost_zone_is_named_with_the_option_that_holds_its_pod() {
    let zone = |number| {
        Some(Domain {
            region: "north".into(),
            zone: format!("z{number}"),
        })
    };
    let notes_for = |rule: &str, zones: &[u16]| {
        let mut model = service(Parallel, 3);
        model.target.placement = rule.parse().unwrap();
        for slot in model.state.edit_slots().values_mut() {
            slot.edit_placement().domain = zone(slot.pod().0);
        }
        fail(&mut model, 2);
        let agents = [0, 1, 3].into_iter().zip(zones);
        let agents = agents.map(|(agent, zone_number)| AgentFacts {
            domain: zone(*zone_number),
            ..facts(agent)
        });
        model.apply(Event::Agents(agents.collect()), NOW);
        notes(&model).concat()
    };
    assert_eq!(notes_for("@zone:UNIQUE", &[0, 1, 2]), "");
    assert_eq!(
        notes_for("@zone:UNIQUE", &[0, 1, 1]),
        "Zone z2 is lost: Mesos lists no agent there. node.placement_constraint \
         [[\"@zone\", \"UNIQUE\"]] allows \
         etcd-2 on no other agent. Bring back the zone, add an agent, or change that option"
    );
    let unconstrained = notes_for("hostname:UNIQUE", &[0, 1, 1]);
    assert!(
        unconstrained.contains("service.replace_after")
            && unconstrained.contains("`pod replace etcd-2`"),
        "{unconstrained}"
    );
}
