//! States that released schedulers have stored in the middle of a procedure. Each goes on to its end.
//!
//! The samples come from the simulated worlds of those releases. Never edit them.

use etcd_planner::record::RestoreStage;
use serde::Deserialize;

use super::*;
use crate::etcd::Member;
use crate::{Ending, run_world, service};

const SAMPLES: [&str; 2] = [
    // This one could not drain agents.
    include_str!("../../samples/states-of-4ab0ccf.jsonl"),
    include_str!("../../samples/states-of-61dceff.jsonl"),
];

#[derive(Deserialize)]
struct Sample {
    amid: String,
    now: Timestamp,
    /// The member of etcd-1 before the procedure.
    old_member: MemberId,
    record: Record,
    target: Target,
    tasks: BTreeMap<TaskId, LaunchSpec>,
}

fn samples() -> impl Iterator<Item = Sample> {
    let lines = SAMPLES.into_iter().flat_map(str::lines);
    lines.map(|line| serde_json::from_str(line).unwrap())
}

/// Agents, members and tasks as the record has them.
fn world_of(sample: &Sample, seed: u64) -> World {
    let record = &sample.record;
    let mut world = World::new(seed, service(3, 2), Faults::NONE);
    world.model =
        Model::new(record.target.clone(), sample.target.clone(), record.clone());
    (world.stored, world.now) = (record.clone(), sample.now);
    for old in &record.abandoned {
        reserve(&mut world, old.pod, &old.placement, Disk::default());
    }
    let reached = record.seats.values().filter_map(|seat| seat.reached());
    let log = reached.map(|it| it.index).max().unwrap_or_default();
    for (name, seat) in record.seats.iter() {
        let (placement, identity) = (
            seat.placement.clone().unwrap(),
            record.identity_of(name).unwrap(),
        );
        let is_learner = !seat.membership.has_vote();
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
        let agent = reserve(&mut world, seat.pod, &placement, disk);
        if let Some(launch) = seat.running() {
            let task = Task {
                since: launch.issued,
                agent,
                placement,
                spec: sample.tasks[&launch.task_id].clone(),
                version: FIRST_ETCD,
                phase: TaskPhase::Preparing(0),
                crashes: 0,
                told_unreachable: false,
                seen_log: None,
            };
            world.tasks.insert(launch.task_id.clone(), task);
        }
    }
    world
}

fn reserve(world: &mut World, pod: PodIndex, placement: &Placement, disk: Disk) -> usize {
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

#[test]
fn each_goes_on_to_its_end() {
    assert_eq!(samples().count(), 15);
    for (sample, seed) in samples().zip(100..) {
        let (amid, mut world) = (sample.amid.as_str(), world_of(&sample, seed));
        assert_eq!(sample.record.format, 1);
        let ending =
            run_world(&mut world, 0).unwrap_or_else(|why| panic!("{amid}: {why}"));
        assert!(ending == Ending::Well, "{amid}");
        assert_eq!(world.is_uninstalled(), amid == "uninstall");
        let record = &world.stored;
        let member = record.identity_of(PodIndex(1)).map(|it| it.member_id);
        let stays = ["update", "cancelled replacement"].contains(&amid);
        assert_eq!(member == Some(sample.old_member), stays, "{amid}");
        let restore = record.restore.as_ref().map(|it| &it.stage);
        assert_eq!(restore == Some(&RestoreStage::Complete), amid == "restore");
        assert_eq!(record.oldest_format(), 1, "{amid}");
    }
}

/// An earlier release would not see the duty of a seat, so it must refuse such a record.
#[test]
fn a_duty_needs_format_2() {
    for Sample { amid, record, .. } in samples() {
        if ["replacement", "drain", "repair"].contains(&amid.as_str()) {
            assert_eq!(record.oldest_format(), 2, "{amid}");
        }
    }
}
