//! What release 1.5.0 has stored in each stage of a restore, a reseed and a rollback, with the volumes at that moment.
//!
//! The samples come from the simulation of that release. Never edit them.

use std::collections::BTreeMap;

use etcd_launch::{ClusterId, Identity, LaunchSpec, MemberId};
use etcd_planner::model::offer::{ReservationId, TaskId};
use etcd_planner::{Model, PersistedState, Target, Timestamp};
use serde::Deserialize;

use super::earlier_release::{reserve, task};
use super::{FIRST_ETCD, Faults, Service, World};
use crate::etcd::{Disk, Member, Wal};

pub(crate) const SAMPLES: &str = include_str!("../../samples/restores-of-40f0a964.jsonl");

#[derive(Deserialize)]
pub(crate) struct Sample {
    pub(crate) amid: String,
    now: Timestamp,
    #[serde(rename = "record")]
    pub(crate) state: PersistedState,
    target: Target,
    tasks: BTreeMap<TaskId, LaunchSpec>,
    clusters: Vec<SampleCluster>,
    volumes: BTreeMap<ReservationId, SampleVolume>,
}

#[derive(Deserialize)]
struct SampleCluster {
    id: ClusterId,
    committed: u64,
    term: u64,
    /// The ID, the peer URL, the name, and whether it is a learner.
    members: Vec<(MemberId, String, String, bool)>,
}

#[derive(Deserialize)]
struct SampleVolume {
    wal: Option<SampleWal>,
    kept: Vec<SampleWal>,
}

#[derive(Deserialize)]
struct SampleWal {
    identity: Identity,
    log: u64,
    term: u64,
}

impl SampleWal {
    fn to_wal(&self) -> Wal {
        Wal {
            term: self.term,
            ..Wal::new(self.identity.clone(), self.log, FIRST_ETCD.minor)
        }
    }
}

impl SampleVolume {
    fn to_disk(&self) -> Disk {
        Disk {
            guard: self.wal.as_ref().map(|wal| (wal.identity.clone(), true)),
            wal: self.wal.as_ref().map(SampleWal::to_wal),
            kept: self.kept.iter().map(SampleWal::to_wal).collect(),
            ..Disk::default()
        }
    }
}

/// A world in which the scheduler of this release starts on the stored state.
pub(crate) fn world_of(sample: &Sample, seed: u64, service: Service) -> World {
    let state = &sample.state;
    let mut world = World::new(seed, service, Faults::NONE);
    world.model =
        Model::new(state.target().clone(), sample.target.clone(), state.clone());
    (world.stored, world.now) = (state.clone(), sample.now);

    for stored in &sample.clusters {
        let cluster = world.etcd.clusters.entry(stored.id).or_default();
        (cluster.committed, cluster.term) = (stored.committed, stored.term);
        for (id, peer_url, name, is_learner) in &stored.members {
            let member = Member::new(peer_url, name, *is_learner);
            cluster.members.insert(*id, member);
        }
    }
    for unsaved in state.unsaved() {
        world.restores.protected.insert(unsaved.cluster_id, 0);
    }

    let disk_of = |id: &ReservationId| {
        let volume = sample.volumes.get(id);
        volume.map(SampleVolume::to_disk).unwrap_or_default()
    };
    for former in state.abandoned() {
        let disk = disk_of(&former.placement.reservation_id);
        reserve(&mut world, former.pod.slot(), &former.placement, disk);
    }
    for slot in state.slots().values() {
        let Some(placement) = slot.placement() else {
            continue;
        };
        let disk = disk_of(&placement.reservation_id);
        let agent = reserve(&mut world, slot.pod().slot(), placement, disk);
        let Some(launch) = slot.running() else {
            continue;
        };
        // The state is stored before a launch is sent.
        let Some(spec) = sample.tasks.get(&launch.task_id) else {
            continue;
        };
        let task = task(launch, agent, placement.clone(), spec.clone());
        world.tasks.insert(launch.task_id.clone(), task);
    }
    world
}
