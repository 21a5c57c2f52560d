//! Tests of adoption: a scheduler that has lost its state takes over a running service, whichever
//! procedure was in progress.

use std::collections::BTreeSet;
use std::fmt::Write;

use etcd_launch::SlotName;
use etcd_planner::changes::replacement;
use etcd_planner::health::assess;
use etcd_planner::model::adoption::{
    AdoptionRefusal, FoundReservation, FoundService, FoundTask,
};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::MemberSeen;
use etcd_planner::model::offer::{
    Bundle, ExecutorId, FrameworkId, Offer, OfferId, ReservedBundle, TaskId,
};
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::model::state::{
    Membership, PersistedState, ReplaceCause, ReplaceOptions, TargetId,
};
use etcd_planner::{Event, Model, Target, Timestamp, adopt, plan};

use super::hosts::{Host, Hosts};
use super::lost_hosts::facts;
use super::{NOW, Parallel, member_id, pod, service, target, turn_at};
use crate::observing::ObserveAt;

/// Returns what the scheduler finds in a healthy three-member cluster with no procedure in
/// progress.
fn healthy_found_service() -> FoundService {
    let model = service(Parallel, 3);
    let mut found = FoundService {
        framework_id: FrameworkId("f".into()),
        framework_user: "root".into(),
        reservation_framework_id: None,
        reservations: Vec::new(),
        tasks: Vec::new(),
        answers: Vec::new(),
    };
    (0..3).for_each(|index| add_reservation(&mut found, index, index, true));
    let answers = model.seen_by_slot(|it| it.probe().cloned()).into_values();
    found.answers = answers.map(|probe| probe.answer.clone().unwrap()).collect();
    found
}

/// Adds a reservation of pod `pod_index` on agent number `agent`, with a running task if `has_task`
/// is set.
fn add_reservation(found: &mut FoundService, pod_index: u16, agent: u16, has_task: bool) {
    let placement = pod(agent).placement().cloned().unwrap();
    if has_task {
        found.tasks.push(FoundTask {
            reservation_id: placement.reservation_id.clone(),
            task_id: TaskId(format!("task-{agent}")),
            executor_id: ExecutorId(format!("executor-{agent}")),
            agent_id: placement.agent_id.clone(),
            since: Timestamp(u64::from(agent)),
            has_answered: true,
        });
    }
    let pod = SlotName::of(pod_index);
    found.reservations.push(FoundReservation {
        pod: pod.pod(),
        placement,
    });
}

/// Adds a member of pod `pod_index` on agent number `agent` to the member list in every probe
/// answer.
fn add_member(found: &mut FoundService, pod_index: u16, agent: u16, is_learner: bool) {
    let member = MemberSeen {
        member_id: member_id(agent),
        name: SlotName::of(pod_index).task_name(),
        peer_urls: vec![format!("http://10.0.0.{agent}:2380")],
        is_learner,
    };
    for answer in &mut found.answers {
        answer.members.push(member.clone());
    }
}

fn remove_member(found: &mut FoundService, agent: u16) {
    for answer in &mut found.answers {
        answer.members.retain(|it| it.member_id != member_id(agent));
    }
}

fn adopt_state(found: &FoundService, target: &Target) -> Result<PersistedState, String> {
    let id = TargetId("t".into());
    adopt(found, (&id, target), NOW).map_err(|why| why.to_string())
}

#[track_caller]
fn assert_adoption(change: impl FnOnce(&mut FoundService), expected: &str) {
    let mut found = healthy_found_service();
    change(&mut found);
    let text = match adopt_state(&found, &target(Parallel)) {
        Ok(state) => describe_state(&state),
        Err(why) => why,
    };
    let expected: Vec<&str> = expected.lines().map(str::trim).collect();
    assert_eq!(text.trim(), expected.join("\n").trim());
}

fn describe_state(state: &PersistedState) -> String {
    let mut text = String::new();
    for (name, slot) in state.slots().iter() {
        let role = match slot.membership() {
            Membership::Voter(_) => "voter",
            Membership::Learner(_) => "learner",
            Membership::Lost { .. } => "lost",
            _ => "something else",
        };
        let id = slot.membership().member_id().unwrap();
        let placement = slot.placement();
        let address = placement.map_or("nowhere", |it| it.address.as_str());
        let runs = if slot.launch().is_some() {
            "runs"
        } else {
            "is down"
        };
        writeln!(text, "{name}: {role} {id} at {address} {runs}").unwrap();
    }
    for old in state.left_volumes() {
        let (pod, address) = (old.pod(), &old.placement().address);
        writeln!(text, "{pod} has left {address}").unwrap();
    }
    text
}

#[test]
fn whatever_was_under_way() {
    assert_adoption(
        |_| {},
        "etcd-0: voter 1 at 10.0.0.0 runs
        etcd-1: voter 2 at 10.0.0.1 runs
        etcd-2: voter 3 at 10.0.0.2 runs",
    );
    // An update has stopped a member.
    assert_adoption(
        |found| {
            found.tasks.remove(1);
            found.answers.remove(1);
        },
        "etcd-0: voter 1 at 10.0.0.0 runs
        etcd-1: voter 2 at 10.0.0.1 is down
        etcd-2: voter 3 at 10.0.0.2 runs",
    );
    // A replacement has reserved resources for the new member.
    assert_adoption(
        |found| add_reservation(found, 1, 7, false),
        "etcd-0: voter 1 at 10.0.0.0 runs
        etcd-1: voter 2 at 10.0.0.1 runs
        etcd-2: voter 3 at 10.0.0.2 runs
        etcd-1 has left 10.0.0.7",
    );
    // The new member of the replacement is a learner, or already a voter.
    for (is_learner, role) in [(true, "learner"), (false, "voter")] {
        assert_adoption(
            |found| {
                add_reservation(found, 1, 7, true);
                add_member(found, 1, 7, is_learner);
            },
            &format!(
                "etcd-0: voter 1 at 10.0.0.0 runs
                etcd-1: {role} 8 at 10.0.0.7 runs
                etcd-2: voter 3 at 10.0.0.2 runs
                etcd-1-leaving: voter 2 at 10.0.0.1 runs"
            ),
        );
    }
    // The old member was removed, and its task is being stopped.
    assert_adoption(
        |found| {
            add_reservation(found, 1, 7, true);
            add_member(found, 1, 7, false);
            remove_member(found, 1);
        },
        "etcd-0: voter 1 at 10.0.0.0 runs
        etcd-1: voter 8 at 10.0.0.7 runs
        etcd-2: voter 3 at 10.0.0.2 runs
        etcd-1 has left 10.0.0.1",
    );
    // A host was lost together with the scheduler.
    assert_adoption(
        |found| {
            let lost = &mut found.reservations[2].placement;
            lost.address.clear();
            lost.volume_id.0.clear();
            found.answers.pop();
        },
        "etcd-0: voter 1 at 10.0.0.0 runs
        etcd-1: voter 2 at 10.0.0.1 runs
        etcd-2: voter 3 at 10.0.0.2 runs",
    );
}

/// A majority of the volumes, here two of three, together contains every write that was ever
/// committed.
#[test]
fn most_volumes_are_enough() {
    assert_adoption(
        |found| {
            found.tasks.clear();
            found.answers.clear();
            found.reservations.remove(1);
        },
        "etcd-0: voter 0 at 10.0.0.0 is down
        etcd-1: lost 0 at nowhere is down
        etcd-2: voter 0 at 10.0.0.2 is down",
    );
}

/// Returns the model after an adoption without a quorum, in which the scheduler has to compare the
/// data on the volumes. The etcd of etcd-2 has not answered yet.
fn model_comparing_volumes() -> Model {
    let mut model = service(Parallel, 3);
    let mut found = healthy_found_service();
    found.answers.clear();
    found.tasks[2].has_answered = false;
    model.state = adopt_state(&found, &model.target).unwrap();
    model
}

/// An etcd that has not answered yet may be bootstrapping a new cluster from restored data, which
/// the scheduler would know nothing about, so it is stopped. An etcd that has answered may be
/// serving clients, so it keeps running.
#[test]
fn an_etcd_that_just_starts_is_stopped_to_compare_volumes() {
    let model = model_comparing_volumes();
    let decision = plan(&model, &turn_at(NOW)).to_string();
    let kills: Vec<&str> = decision.lines().filter(|it| it.contains("kill")).collect();
    assert_eq!(kills.len(), 1, "{decision}");
    assert!(kills[0].contains("kill etcd-2"), "{decision}");
}

/// Release 1.7.0 read volumes with paused tasks. Such a task is killed, so that a reader task can
/// inspect the volume.
#[test]
fn a_paused_task_on_a_compared_volume_gives_way_to_a_reader() {
    let mut model = model_comparing_volumes();
    let two = model.state.edit_slots().get_mut(SlotName::of(2)).unwrap();
    two.edit_launch().as_mut().unwrap().paused = true;
    let decision = plan(&model, &turn_at(NOW));
    assert!(decision.to_string().contains("kill etcd-2"), "{decision}");
}

/// Describes a volume: its pod, its cluster ID, when etcd was started on it (in ms), and how many
/// members the cluster had.
type Volume = (u16, u64, u64, usize);

/// A volume of etcd-0 whose host does not come back.
const UNREACHABLE_VOLUME: Volume = (0, 0, 0, 0);

/// Adopts a service with these volumes, and returns the numbers of the agents on which members are
/// started. A cluster with an ID above 1 and several members is modelled as never having had a
/// leader.
fn started_agents(volumes: &[Volume]) -> Vec<u16> {
    let host = |&(pod, cluster, started_ms, members): &Volume| Host {
        started_ms,
        members,
        is_up: cluster != 0,
        ..Host::new(
            pod,
            cluster,
            if cluster > 1 && members > 1 { 0 } else { 11 },
        )
    };
    let hosts = Hosts::adopted(&volumes.iter().map(host).collect::<Vec<_>>());
    let state = &hosts.run.model.state;
    let in_slots = state
        .slots()
        .values()
        .filter(|slot| slot.placement().is_some());
    assert_eq!(
        in_slots.count() + state.left_volumes().len(),
        volumes
            .iter()
            .filter(|volume| **volume != UNREACHABLE_VOLUME)
            .count(),
        "no volume is forgotten"
    );
    hosts.started_agents.into_iter().collect()
}

#[test]
fn a_pod_with_more_volumes_than_slots_has_all_of_them_compared() {
    let others = [(1, 1, 10, 3), (2, 1, 10, 3)];
    let check = |of_pod_0: &[Volume], expected: &[u16]| {
        assert_eq!(
            started_agents(&[&others, of_pod_0].concat()),
            expected,
            "{of_pod_0:?}"
        );
    };
    let (old, older) = ((0, 1, 10, 3), (0, 1, 5, 3));
    // A backup was restored into a new cluster with a single member.
    let restored = (0, 2, 20, 1);
    check(&[old, older, restored], &[4]);
    check(&[restored, old, older], &[2]);
    check(&[old, older, older, restored], &[5]);
    // Two earlier members of the pod have been removed.
    check(&[older, (0, 1, 4, 3), old], &[0, 1, 2, 4]);
    // The newer clusters never formed, so the volume of the old cluster gets the pod's slot back.
    check(&[old, (0, 2, 20, 3), (0, 3, 30, 3)], &[0, 1, 2]);
    // Both members of the pod may be needed for a quorum.
    check(&[old, older, UNREACHABLE_VOLUME], &[0, 1, 2, 3]);
}

/// If the members run different etcd versions, the scheduler needs the newer version, because a
/// member's data may already be in the newer format.
#[test]
fn of_two_versions_the_newer_one_counts() {
    let mut found = healthy_found_service();
    found.answers[1].version = "3.6.1".into();
    let mut scheduler_target = target(Parallel);
    scheduler_target.program.version = Some(EtcdVersion::new(3, 6, 1));
    assert!(adopt_state(&found, &scheduler_target).is_ok());
    scheduler_target.program.version = Some(EtcdVersion::new(3, 5, 30));
    assert!(
        adopt_state(&found, &scheduler_target)
            .unwrap_err()
            .contains("run etcd 3.6.1")
    );
}

#[test]
fn what_is_not_taken_over() {
    assert_adoption(
        |found| {
            found
                .answers
                .iter_mut()
                .for_each(|it| it.linearizable = false);
            found.reservations.truncate(1);
        },
        "it has no quorum, and no agent shows the volume of etcd-1, etcd-2. Bring back the agents. \
         If they are permanently lost, have the remaining volumes compared with the backups, which starts no member: \
         `plan start recovery`. To delete those volumes instead, with any writes that no backup has, stop the last members with `curl -d frameworkId=f \
         http://MASTER:5050/master/teardown`, and then run `debug reservations --release`. On a secured Mesos, use https:// and add `--cacert CA_FILE -u PRINCIPAL`",
    );
    assert_adoption(
        |found| {
            found.answers.clear();
            found.tasks.clear();
            found.reservations.truncate(1);
        },
        "it has no quorum, and no agent shows the volume of etcd-1, etcd-2. Bring back the agents. \
         If they are permanently lost, have the remaining volumes compared with the backups, which starts no member: \
         `plan start recovery`. To delete those volumes instead, with any writes that no backup has, run `debug reservations --release`",
    );
    // A member's task is not matched to a volume, so an adoption would kill that task.
    assert_adoption(
        |found| drop(found.tasks.remove(1)),
        "the Mesos master does not show which volume each member uses",
    );
    assert_adoption(
        |found| found.answers[2].cluster_id.0 = 7,
        "its members belong to several clusters. Stop the wrong ones",
    );
    assert_adoption(
        |found| {
            add_reservation(found, 3, 3, true);
            add_member(found, 3, 3, false);
        },
        "it has more members than node.count. Start with node.count = 5",
    );
    let mut newer = target(Parallel);
    newer.program.version = Some(EtcdVersion::new(3, 6, 1));
    let why = adopt_state(&healthy_found_service(), &newer).unwrap_err();
    assert!(
        why.contains("run etcd 3.5.30, and this scheduler has 3.6.1"),
        "{why}"
    );
}

/// The adoption leaves the members untouched, and the scheduler accepts commands afterwards.
#[test]
fn a_service_that_was_taken_over_goes_on() {
    let mut model = service(Parallel, 3);
    let mut original_slots = model.state.slots().clone();
    original_slots
        .values_mut()
        .for_each(|slot| slot.edit_reservation_flags().was_used = true);
    model.state = PersistedState::new(TargetId("t".into()));
    let state = adopt_state(&healthy_found_service(), &model.target).unwrap();
    model.apply(Event::Adopted(Box::new(state)), NOW);
    for (index, pod) in original_slots.iter() {
        let adopted_slot = &model.state.slots()[index];
        assert_eq!(adopted_slot.placement(), pod.placement());
        assert_eq!(adopted_slot.membership(), pod.membership());
    }
    let decision = plan(&model, &turn_at(NOW));
    let effects: Vec<&str> = decision.effects.iter().map(|it| it.name()).collect();
    assert_eq!(effects, ["reconcile-all", "reconcile"], "{decision}");
    let replaced = replacement::validate(
        &assess(&model),
        SlotName::of(1),
        ReplaceOptions::default(),
        ReplaceCause::Operator,
    );
    assert!(replaced.is_ok(), "{replaced:?}");
    // An adoption never overwrites a persisted state that is already in use.
    let state_in_use = model.state.clone();
    let other = PersistedState::new(TargetId("t".into()));
    model.apply(Event::Adopted(Box::new(other)), NOW);
    assert_eq!(model.state, state_in_use);
    assert_learns_volume_of_lost_agent(model);
}

/// All tasks have ended, because the framework was torn down or the power failed.
#[test]
fn members_start_again_on_their_volumes() {
    let mut model = service(Parallel, 3);
    let mut original_slots = model.state.slots().clone();
    original_slots
        .values_mut()
        .for_each(|slot| slot.edit_reservation_flags().was_used = true);
    let mut found = healthy_found_service();
    found.tasks.clear();
    found.reservation_framework_id = Some(FrameworkId("old".into()));
    let answer = found.answers.remove(0);
    found.answers.clear();
    model.state = adopt_state(&found, &model.target).unwrap();
    for pod in model.state.edit_slots().values_mut() {
        let index = pod.name();
        assert_eq!(pod.membership().member_id().unwrap().0, 0);
        *pod.edit_launch() = original_slots[index].launch().cloned();
    }
    let pod = SlotName::of(0);
    model.observe_at(Observation::Probe(pod, Ok(answer)), NOW);
    for (index, pod) in original_slots.iter() {
        let adopted_slot = &model.state.slots()[index];
        assert_eq!(adopted_slot.membership(), pod.membership());
        assert_eq!(adopted_slot.placement(), pod.placement());
        let launch = adopted_slot.launch().unwrap();
        assert_eq!(launch.task_id, pod.launch().unwrap().task_id);
        assert_eq!(launch.member_id, pod.membership().member_id());
    }
    let cluster = model.state.cluster().incarnation().unwrap();
    assert_eq!(cluster.cluster_id.0, 1);
    let decision = plan(&model, &turn_at(NOW)).to_string();
    assert!(!decision.contains("kill"), "{decision}");
}

/// Checks that the scheduler learns a volume's ID from a later offer. Mesos reports nothing about a
/// volume while its agent is unreachable.
fn assert_learns_volume_of_lost_agent(mut model: Model) {
    let current_placement = |model: &mut Model| {
        let pod = model.state.edit_slots().get_mut(SlotName::of(2)).unwrap();
        pod.placement().cloned().unwrap()
    };
    let placement = current_placement(&mut model);
    let pod = model.state.edit_slots().get_mut(SlotName::of(2)).unwrap();
    pod.edit_placement().volume_id.0.clear();
    let reserved = ReservedBundle {
        pod: Some(SlotName::of(2)),
        framework_id: None,
        resources: Bundle::default(),
        volumes: [(placement.volume_id.clone(), placement.needs.volume)].into(),
    };
    let offer = Offer {
        id: OfferId("o".into()),
        agent_id: placement.agent_id.clone(),
        hostname: placement.hostname.clone(),
        address: placement.address.clone(),
        attributes: placement.attributes.clone(),
        domain: None,
        role: "etcd-role".into(),
        unavailable_from: None,
        free: Bundle::default(),
        base: Vec::new(),
        disks: Vec::new(),
        reserved: [(placement.reservation_id.clone(), reserved)].into(),
        received: NOW,
    };
    model.apply(Event::Offers(vec![offer]), NOW);
    assert_eq!(current_placement(&mut model), placement);
}

/// `service.new_cluster` releases the leftover reservations that operators were shown. So the
/// reason for a failed adoption is only reported once the list of agents has arrived and those
/// reservations are recorded.
#[test]
fn what_is_left_is_listed_before_it_is_told() {
    let (id, target) = (TargetId("one".into()), target(Parallel));
    let mut model = Model::new(id.clone(), target, PersistedState::new(id));
    let not_adopted_event = || {
        Event::NotAdopted(AdoptionRefusal::VolumesMissing {
            volumes: "etcd-1, etcd-2".into(),
            running: None,
        })
    };
    model.apply(not_adopted_event(), NOW);
    assert_eq!(model.observed.not_adopted, None);
    model.apply(Event::Agents(vec![facts(0)]), NOW);
    model.apply(not_adopted_event(), NOW);
    assert!(model.observed.not_adopted.is_some());
    let left = pod(0).placement().cloned().unwrap().reservation_id;
    assert_eq!(
        model.state.reported_leftover_reservations(),
        &BTreeSet::from([left])
    );
}
