//! A service for tests: three members on three agents, formed and well.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use etcd_config::Options;
use etcd_launch::{
    ClusterId, ClusterStart, ClusterToken, DataHistory, Identity, LaunchSpec, MemberId,
    PodGeneration, PodIndex, TlsStage, Tuning,
};
use etcd_planner::observed::{
    DiskRoom, MemberAnswer, MesosLink, OfferStream, Probe, Session, TaskSeen, TaskState,
};
use etcd_planner::offer::{
    AgentId, ExecutorId, FrameworkId, Hostname, Megabytes, MilliCpus, ReservationId,
    TaskId, VolumeId,
};
use etcd_planner::programs::Programs;
use etcd_planner::record::{
    Cluster, Enrolled, Failures, Incarnation, Launch, Membership, Placement,
    PlacementStage, Record, Seat, TargetId, Wish,
};
use etcd_planner::target::{DiskWish, Needs, Network};
use etcd_planner::{Model, Target, Timestamp};
use tokio::sync::watch;

use crate::backups::Backups;
use crate::cycle::published::Published;
use crate::members::reading::Readers;
use crate::mesos::translate::reservations::Reserver;
use crate::mesos::translate::tasks::LaunchFrame;
use crate::told::events::EventLog;
use crate::told::metrics::Metrics;

pub(crate) const FRAMEWORK_ID: &str = "b9ff885a-0001-0003";
pub(crate) const NOW: Timestamp = Timestamp(1_763_700_000_000);

pub(crate) fn member_id(index: u16) -> MemberId {
    MemberId(0xb0 + u64::from(index))
}

/// Options that a scheduler starts with.
pub(crate) fn options() -> Options {
    let mut options = Options::default();
    options.scheduler.masters = vec!["127.0.0.1:5050".into()];
    options.scheduler.etcd_dir = Some("/opt/etcd".into());
    options
}

/// The same, with the state in this directory.
pub(crate) fn options_in(directory: &Path) -> Options {
    let mut options = options();
    options.scheduler.state_dir = directory.to_owned();
    options
}

pub(crate) fn target() -> Target {
    Target {
        service: "etcd".into(),
        members: 3,
        placement: etcd_config::PlacementConstraints::default(),
        region: None,
        disk: DiskWish::Root,
        offer_collection_ms: 0,
        network: Network::Host,
        user: "root".into(),
        needs: needs(),
        token_prefix: "dcos".into(),
        tuning: Tuning {
            snapshot_count: 100_000,
            ..Tuning::default()
        },
        program: Programs {
            directory: ".".into(),
            checksums: BTreeMap::new(),
            archive: None,
            executor: None,
            version: None,
        },
        tls: TlsStage::Off,
        stop_grace_ms: 30_000,
        deploy_strategy: etcd_config::DeployStrategy::Parallel,
        update_strategy: etcd_config::DeployStrategy::Serial,
        replace_after_ms: None,
        reseed_after_ms: None,
        new_cluster: false,
        restore_from: None,
        allow_scale_in: false,
        update_timeout_ms: 600_000,
        update_rollback: true,
        move_on_resize: false,
        defragment: None,
        authentication: false,
        root_password: None,
        members_sign: false,
    }
}

fn needs() -> Needs {
    Needs {
        cpus: MilliCpus(1000),
        mem: Megabytes(1024),
        volume: Megabytes(5120),
        executor_cpus: MilliCpus(100),
        executor_mem: Megabytes(32),
        executor_disk: Megabytes(256),
        client_port: 2379,
        peer_port: 2380,
    }
}

/// Three founders of a formed cluster, all launched.
pub(crate) fn formed_record() -> Record {
    let mut record = Record::new(TargetId("t-1".into()));
    record.framework_id = Some(FrameworkId(FRAMEWORK_ID.into()));
    record.cluster = Cluster::Formed(Incarnation {
        token: ClusterToken("dcos-5d1c".into()),
        cluster_id: ClusterId(0xc1),
        since: Timestamp(1_763_690_000_000),
    });
    record.seats = (0..3).map(|index| (PodIndex(index), pod(index))).collect();
    record
}

fn pod(index: u16) -> Seat {
    let address = format!("127.0.0.{}", index + 2);
    let agent_id = AgentId(format!("agent-{index}"));
    Seat {
        generation: PodGeneration(2),
        wish: Wish {
            recipe: Some(target().recipe(TlsStage::Off)),
            ..Wish::default()
        },
        membership: Membership::Founder(Enrolled {
            member_id: member_id(index),
            peer_url: format!("http://{address}:2380"),
            launched: true,
            started: true,
        }),
        placement: Some(Placement {
            agent_id: agent_id.clone(),
            hostname: Hostname(format!("agent-{index}.example")),
            address,
            reservation_id: ReservationId(format!("reservation-{index}")),
            volume_id: VolumeId(format!("volume-{index}")),
            needs: needs(),
            disk: None,
            role: None,
            base: Vec::new(),
            user: Some("root".into()),
            network: Some(Network::Host),
            domain: None,
            attributes: BTreeMap::new(),
            stage: PlacementStage::Confirmed,
            resize: None,
            over_since: None,
            notes: Default::default(),
        }),
        launch: Some(Launch {
            task_id: TaskId(format!("etcd__etcd-{index}-node__{index}")),
            executor_id: ExecutorId(format!("etcd__etcd__{index}")),
            agent_id,
            generation: PodGeneration(2),
            issued: Timestamp(1_763_690_000_000),
            target: TargetId("t-1".into()),
            member_id: None,
            paused: false,
            follows_stop: false,
            lent_mem: Megabytes(0),
            seen: true,
            stop_asked: None,
            end: None,
        }),
        failures: Failures::default(),
        ..Seat::default()
    }
}

/// Connected, all tasks running, all members answering; etcd-0 leads.
pub(crate) fn healthy_model() -> Model {
    let mut record = formed_record();
    record
        .seats
        .values_mut()
        .for_each(|pod| pod.deployed = true);
    let mut model = Model::new(TargetId("t-1".into()), target(), record);
    model.clock = NOW;
    model.observed.mesos = MesosLink::Connected(Session {
        epoch: 1,
        since: Timestamp(1_763_690_000_000),
        master_region: None,
        reconciled: None,
        reconciled_implicitly: None,
        offers: OfferStream::Suppressed,
    });
    for index in 0..3 {
        let pod = PodIndex(index);
        model.see(pod, |it| it.task = Some(task(index)));
        let room = DiskRoom {
            has_no_log: false,
            at: NOW,
            free_bytes: 10 << 30,
            snapshot_bytes: 5 << 30,
            log_end: None,
            log_since: NOW,
            data_bytes: 0,
            etcd: None,
        };
        model.see(pod, |it| it.disk_room = Some(room));
        model.see(pod, |it| {
            it.probe = Some(Probe {
                at: NOW,
                answer: Ok(member_answer(index)),
            })
        });
    }
    model
}

fn task(index: u16) -> TaskSeen {
    TaskSeen {
        task_id: TaskId(format!("etcd__etcd-{index}-node__{index}")),
        epoch: 1,
        state: TaskState::Running,
        at: Timestamp(1_763_690_001_500),
        words: "TASK_RUNNING".into(),
        report: None,
    }
}

fn member_answer(index: u16) -> MemberAnswer {
    MemberAnswer {
        cluster_id: ClusterId(0xc1),
        member_id: member_id(index),
        version: "3.4.23".into(),
        storage_version: None,
        downgrade_to: None,
        leader: Some(member_id(0)),
        raft_term: 2,
        raft_index: 11,
        raft_applied_index: 11,
        db_size_bytes: 20_480,
        db_size_in_use_bytes: 16_384,
        is_learner: false,
        errors: Vec::new(),
        linearizable: true,
        members: Vec::new(),
    }
}

/// What the loop shows of a model that waits for nothing.
pub(crate) fn published(model: &Model) -> Published {
    Published::of(model, BTreeMap::new(), None, NOW)
}

/// A launch of `etcd-0`.
pub(crate) fn launch_spec(target: &Target, advertise_host: &str) -> LaunchSpec {
    LaunchSpec {
        format: etcd_launch::FORMAT,
        pod: PodIndex(0),
        generation: PodGeneration(2),
        etcd: target.program.etcd(),
        identity: Identity {
            token: ClusterToken("dcos-5d1c".into()),
            cluster_id: ClusterId(0xc1),
            member_id: member_id(0),
        },
        start: ClusterStart::New,
        restore_from: None,
        snapshot_url: None,
        reseed_from: None,
        new_revisions: 0,
        restored_bytes: 0,
        history: DataHistory {
            was_started: false,
            superseded: Vec::new(),
            superseded_can_go: false,
            volume_bytes: 0,
            reached: None,
        },
        peers: Vec::new(),
        tls: target.tls,
        service: target.service.clone(),
        certificate_directory: None,
        advertise_host: advertise_host.to_owned(),
        listen_host: target.network.listen_host(),
        client_port: target.needs.client_port,
        peer_port: target.needs.peer_port,
        tuning: target.tuning.clone(),
        stop_grace_ms: target.stop_grace_ms,
        paused: false,
    }
}

/// What every launch has in common.
pub(crate) fn frame() -> LaunchFrame {
    LaunchFrame {
        reserver: Reserver {
            service: "etcd".into(),
            role: "etcd-role".into(),
            principal: "etcd-principal".into(),
            framework_id: FRAMEWORK_ID.into(),
            reserved_as: FRAMEWORK_ID.into(),
        },
        framework_host: "etcd.autoip.dcos.thisdcos.directory".into(),
        framework_vip_host: "etcd.l4lb.thisdcos.directory".into(),
    }
}

/// Backups in a directory. None was taken.
pub(crate) fn backups(state: &Path, published: Published) -> Arc<Backups> {
    let (_, published) = watch::channel(Arc::new(published));
    let events = Arc::new(EventLog::starting("test", NOW));
    let metrics = Arc::new(Metrics::default());
    let options = options_in(state);
    Arc::new(Backups::new(
        &options,
        published,
        Readers::default(),
        tokio::sync::mpsc::channel(1).0,
        events,
        metrics,
    ))
}
