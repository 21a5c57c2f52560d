//! Loads persisted states that earlier releases wrote in the middle of a procedure, together with
//! the volumes and etcd clusters of that time.
//!
//! The samples come from the simulations of those releases. Never edit them.

use std::collections::BTreeMap;

use etcd_launch::volume_jobs::Stage;
use etcd_launch::{ClusterId, EtcdVersion, Identity, LaunchSpec, MemberId, SlotName};
use etcd_planner::model::offer::{ReservationId, TaskId};
use etcd_planner::model::state::Placement;
use etcd_planner::{Model, PersistedState, Target, Timestamp};
use serde::Deserialize;

use super::earlier_release::{add_reservation, task_from_launch};
use super::{FIRST_ETCD, Faults, Service, World};
use crate::etcd::{Disk, Member, Wal};

/// Samples of each stage of a restore, a reseed and a rollback, written by release 1.5.0.
pub(crate) const SAMPLES: &str = include_str!("../../samples/restores-of-40f0a964.jsonl");

/// Returns samples written by release 1.7.0 in 400 runs of all procedures. A state was sampled if
/// it had a field or variant that no earlier sample had.
pub(crate) fn samples_of_1_7_0() -> String {
    let compressed = include_bytes!("../../samples/states-of-a8e300e0.jsonl.gz");
    std::io::read_to_string(flate2::read::GzDecoder::new(&compressed[..])).unwrap()
}

#[derive(Deserialize)]
pub(crate) struct Sample {
    /// The procedure that was in progress when the state was written.
    pub(crate) amid: String,
    now: Timestamp,
    #[serde(rename = "record")]
    pub(crate) state: PersistedState,
    pub(crate) target: Target,
    pub(crate) agents: Option<usize>,
    #[serde(default)]
    versions: BTreeMap<TaskId, EtcdVersion>,
    tasks: BTreeMap<TaskId, LaunchSpec>,
    clusters: Vec<SampleCluster>,
    volumes: BTreeMap<ReservationId, SampleVolume>,
}

#[derive(Deserialize)]
struct SampleCluster {
    id: ClusterId,
    committed: u64,
    term: u64,
    /// The cluster's minor etcd version, and the minor version that it is being downgraded to, if
    /// any.
    agreed: Option<(u16, Option<u16>)>,
    /// For each member: its ID, peer URL and name, and whether it is a learner.
    members: Vec<(MemberId, String, String, bool)>,
}

#[derive(Deserialize)]
struct SampleVolume {
    wal: Option<SampleWal>,
    /// The WALs that are set aside on the volume.
    kept: Vec<SampleWal>,
    guard: Option<(Identity, bool)>,
    staged: Option<Stage>,
    /// The reserved CPU in thousandths, the reserved memory in MB, and the volume's size in MB.
    amounts: Option<(u64, u64, u64)>,
}

#[derive(Deserialize)]
struct SampleWal {
    identity: Identity,
    /// The index of the WAL's last entry.
    log: u64,
    term: u64,
    minor: Option<u16>,
}

impl SampleWal {
    fn to_wal(&self) -> Wal {
        Wal {
            term: self.term,
            ..Wal::new(
                self.identity.clone(),
                self.log,
                self.minor.unwrap_or(FIRST_ETCD.minor),
            )
        }
    }
}

impl SampleVolume {
    fn to_disk(&self) -> Disk {
        Disk {
            guard: self
                .guard
                .clone()
                .or_else(|| Some((self.wal.as_ref()?.identity.clone(), true))),
            staged: self.staged.clone(),
            wal: self.wal.as_ref().map(SampleWal::to_wal),
            kept: self.kept.iter().map(SampleWal::to_wal).collect(),
            ..Disk::default()
        }
    }
}

impl Sample {
    /// Recreates the reservation of `placement` in `world`, and returns its agent's number. Returns
    /// `None` if Mesos did not have this reservation in the sample.
    fn recreate_reservation(
        &self,
        world: &mut World,
        pod: SlotName,
        placement: &Placement,
    ) -> Option<usize> {
        let volume = self.volumes.get(&placement.reservation_id)?;
        let agent = add_reservation(world, pod, placement, volume.to_disk());
        if let Some((cpus, mem, size)) = volume.amounts {
            let reserved = world.agents[agent]
                .reserved
                .get_mut(&placement.reservation_id)?;
            reserved.amounts.cpus.0 = cpus;
            reserved.amounts.mem.0 = mem;
            reserved.volume_size.0 = size;
        }
        Some(agent)
    }
}

/// Builds a simulation in which the current scheduler starts from the sample's persisted state.
pub(crate) fn world_from_sample(sample: &Sample, seed: u64, service: Service) -> World {
    let state = &sample.state;
    let mut world = World::new(seed, service, Faults::NONE);
    world.model =
        Model::new(state.target().clone(), sample.target.clone(), state.clone());
    (world.stored, world.now) = (state.clone(), sample.now);

    for stored in &sample.clusters {
        let cluster = world.etcd.clusters.entry(stored.id).or_default();
        (cluster.committed, cluster.term) = (stored.committed, stored.term);
        if let Some(agreed) = stored.agreed {
            (cluster.agreed.works_as, cluster.agreed.downgrade_to) = agreed;
        }
        for (id, peer_url, name, is_learner) in &stored.members {
            let member = Member::new(peer_url, name, *is_learner);
            cluster.members.insert(*id, member);
        }
    }
    for unsaved in state.unsaved_clusters() {
        world
            .restores
            .protected_clusters
            .insert(unsaved.cluster_id, 0);
    }

    for former in state.left_volumes() {
        sample.recreate_reservation(&mut world, former.pod().slot(), former.placement());
    }
    for slot in state.slots().values() {
        let Some(placement) = slot.placement() else {
            continue;
        };
        let agent = sample.recreate_reservation(&mut world, slot.pod().slot(), placement);
        let (Some(agent), Some(launch)) = (agent, slot.running()) else {
            continue;
        };
        // The task may not exist yet, because a launch is persisted before it is sent.
        let Some(spec) = sample.tasks.get(&launch.task_id) else {
            continue;
        };
        let mut task = task_from_launch(launch, agent, placement.clone(), spec.clone());
        task.version = sample
            .versions
            .get(&launch.task_id)
            .copied()
            .unwrap_or(FIRST_ETCD);
        world.tasks.insert(launch.task_id.clone(), task);
    }
    world
}
