//! Loads persisted states that released schedulers wrote in the middle of a procedure.
//!
//! The samples come from the simulations of those releases. Never edit them.

use serde::Deserialize;

use super::*;
use crate::etcd::Member;

pub(crate) const SAMPLES: [&str; 2] = [
    // The release that wrote the first file could not drain agents.
    include_str!("../../samples/states-of-4ab0ccf.jsonl"),
    include_str!("../../samples/states-of-61dceff.jsonl"),
];

#[derive(Deserialize)]
pub(crate) struct Sample {
    /// The procedure that was in progress when the state was written.
    pub(crate) amid: String,
    now: Timestamp,
    /// The member ID of etcd-1 before the procedure began.
    pub(crate) old_member: MemberId,
    #[serde(rename = "record")]
    pub(crate) state: PersistedState,
    target: Target,
    tasks: BTreeMap<TaskId, LaunchSpec>,
}

/// Builds a simulation whose reservations, members and tasks match the sample's persisted state.
pub(crate) fn world_from_sample(sample: &Sample, seed: u64, service: Service) -> World {
    let state = &sample.state;
    let mut world = World::new(seed, service, Faults::NONE);
    world.model =
        Model::new(state.target().clone(), sample.target.clone(), state.clone());
    (world.stored, world.now) = (state.clone(), sample.now);
    for old in state.left_volumes() {
        add_reservation(
            &mut world,
            old.pod().slot(),
            old.placement(),
            Disk::default(),
        );
    }
    let reached = state
        .slots()
        .values()
        .filter_map(|slot| slot.wal_high_water_mark());
    let log = reached.map(|it| it.index).max().unwrap_or_default();
    for (name, slot) in state.slots().iter() {
        let (placement, identity) = (
            slot.placement().cloned().unwrap(),
            state.identity_of(name).unwrap(),
        );
        let is_learner = !slot.membership().has_vote();
        let url = format!("http://{}:2380", placement.address);
        let cluster = world.etcd.clusters.entry(identity.cluster_id).or_default();
        cluster.committed = log;
        cluster.members.insert(
            identity.member_id,
            Member::new(&url, &name.task_name(), is_learner),
        );
        let disk = Disk {
            guard: Some((identity.clone(), true)),
            wal: Some(crate::etcd::Wal::new(identity, log, FIRST_ETCD.minor)),
            ..Disk::default()
        };
        let agent = add_reservation(&mut world, slot.pod().slot(), &placement, disk);
        if let Some(launch) = slot.running() {
            let task = task_from_launch(
                launch,
                agent,
                placement,
                sample.tasks[&launch.task_id].clone(),
            );
            world.tasks.insert(launch.task_id.clone(), task);
        }
    }
    world
}

/// Builds the simulated task for a persisted launch. It has no cluster label, because earlier
/// releases set none.
pub(super) fn task_from_launch(
    launch: &etcd_planner::model::state::Launch,
    agent: usize,
    placement: Placement,
    spec: LaunchSpec,
) -> Task {
    Task {
        since: launch.issued,
        agent,
        placement,
        spec,
        label: None,
        version: FIRST_ETCD,
        phase: TaskPhase::Preparing(0),
        crashes: 0,
        told_unreachable: false,
        seen_log: None,
    }
}

/// Adds the reservation of `placement`, with `disk` as its volume, and returns its agent's number.
pub(super) fn add_reservation(
    world: &mut World,
    pod: SlotName,
    placement: &Placement,
    disk: Disk,
) -> usize {
    let needs = placement
        .resize
        .as_ref()
        .map_or(placement.needs, |it| it.to);
    let reserved = Reserved {
        pod,
        placement: placement.clone(),
        amounts: needs.beside_volume(true),
        volume_size: placement.volume_size(),
        volumes: [(placement.volume_id.clone(), disk)].into(),
        copies: Default::default(),
    };
    let number = world.agent_number(&placement.agent_id).unwrap();
    let agent = &mut world.agents[number];
    agent.down_until = 0;
    agent
        .reserved
        .insert(placement.reservation_id.clone(), reserved);
    number
}
