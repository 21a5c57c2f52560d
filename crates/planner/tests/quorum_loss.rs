//! What is said when voters are down, and to which of them it is put down. Nothing is
//! ever done about it.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "placing/agents.rs"]
#[expect(dead_code, reason = "it serves the tests of placing, too")]
mod agents;
mod observing;

use std::collections::BTreeMap;
use std::time::Duration;

use agents::{T0, decide, subscribed, target};
use etcd_launch::{
    ClusterId, ClusterToken, EtcdSigns, LogPosition, MemberId, PodGeneration, RoomReport,
    SlotName,
};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::{MemberAnswer, NoAnswer, TaskState};
use etcd_planner::model::offer::{
    AgentId, ExecutorId, Hostname, ReservationId, TaskId, VolumeId,
};
use etcd_planner::model::state::{
    Cluster, EnrolledMember, IdLabel, Incarnation, Launch, Membership, Placement,
    PlacementStage, Slot, SlotFields,
};
use etcd_planner::status::{SchedulerFacts, status};
use etcd_planner::{Event, Model, Timestamp};

use crate::observing::ObserveAt;

/// A word a voter: what is known of it, ten seconds after the scheduler asked first.
#[track_caller]
fn check(voters: &str, expected: &str) {
    let mut model = subscribed(target(""));
    *model.state.edit_cluster() = Cluster::formed(Incarnation {
        first_raft_index: None,
        token: ClusterToken("dcos-1".into()),
        cluster_id: ClusterId(1),
        since: Timestamp(1),
    });
    for (index, known) in (0..).zip(voters.split_whitespace()) {
        model
            .state
            .edit_slots()
            .insert(etcd_launch::PodIndex(index), voter(index));
        learn(&mut model, index, known);
    }
    let now = T0.plus(Duration::from_secs(10));
    model.apply(Event::Tick, now);
    let decision = decide(&model, now);
    let said = status(&model, &SchedulerFacts::from_decision(&decision))
        .service_wait
        .map(|wait| wait.text);
    assert_eq!(said.unwrap_or_default(), expected, "{voters}");
    let stops = |effect: &etcd_planner::Effect| {
        use etcd_planner::Effect::{Kill, Release, RemoveMember};
        matches!(effect, Kill { .. } | Release { .. } | RemoveMember { .. })
    };
    assert!(
        !decision.effects.iter().any(stops),
        "{:?}",
        decision.effects
    );
}

fn learn(model: &mut Model, index: u16, known: &str) {
    let seconds = |seconds| T0.plus(Duration::from_secs(seconds));
    let mut probed = |at: u64, answer: Result<MemberAnswer, NoAnswer>| {
        let at = seconds(at);
        let pod = SlotName::of(index);
        model.observe_at(Observation::Probe(pod, answer), at);
    };
    match known {
        "unknown" => {}
        "well" => probed(9, Ok(answer(index, true, true))),
        // It has no majority round it, or there is an election.
        "alone" => probed(9, Ok(answer(index, false, false))),
        "silent" => probed(3, Err("connection refused".into())),
        // What its executor sees, too.
        "dead" | "shut-out" => {
            probed(3, Err("connection refused".into()));
            let etcd = EtcdSigns {
                serves: known == "shut-out",
                open_files: None,
            };
            model.apply(Event::RoomTold(told(index, etcd)), seconds(9));
        }
        "asks-for-user" => probed(
            9,
            Err(NoAnswer {
                why: "user name is empty".into(),
                wants_user: true,
            }),
        ),
        "missed-one" => probed(8, Err("connection refused".into())),
        "unreachable" => {
            let status = TaskStatus {
                task_id: TaskId(format!("task-{index}")),
                agent_id: None,
                verdict: TaskVerdict::Alive(TaskState::Unreachable),
                words: "TASK_UNREACHABLE".into(),
                report: None,
            };
            model.apply(Event::TaskStatus(status), seconds(5));
        }
        // Its last launch has failed, and Mesos has not told of the next one yet.
        "tried-again" => {
            let pod = model
                .state
                .edit_slots()
                .get_mut(SlotName::of(index))
                .unwrap();
            pod.edit_failures().in_a_row = 4;
            pod.edit_launch().as_mut().unwrap().seen = false;
        }
        "ended" => {
            *model
                .state
                .edit_slots()
                .get_mut(SlotName::of(index))
                .unwrap()
                .edit_launch() = None
        }
        "lost" => {
            let pod = model
                .state
                .edit_slots()
                .get_mut(SlotName::of(index))
                .unwrap();
            *pod.edit_launch() = None;
            *pod.edit_membership() =
                Membership::lost(MemberId(index.into()), "agent given up");
        }
        other => panic!("{other}"),
    }
}

#[test]
fn what_is_said_of_voters_that_are_down() {
    let rest = ". The cluster then continues by itself";
    check("well well well", "");
    check("well well silent", "");
    // A scheduler that has just started; an election.
    check("unknown unknown unknown", "");
    check("alone alone alone", "");
    check("alone missed-one missed-one", "");
    check("alone silent unknown", "");
    // The scheduler may be the one that is cut off.
    let check_way = "the network, the firewall and the certificates between the scheduler and the members";
    check(
        "silent silent silent",
        &format!(
            "not known whether clients are served: the scheduler gets no answer from etcd-0, etcd-1, \
             etcd-2 (connection refused). Ask a member with \
             `etcdctl endpoint health` before you restore anything. Then check whether the hosts are up, \
             and {check_way}"
        ),
    );
    check(
        "shut-out silent dead",
        &format!(
            "the members have a quorum, but the scheduler gets no answer from etcd-0, \
             etcd-1 (connection refused). Clients may get none either: check {check_way}"
        ),
    );
    check(
        "asks-for-user asks-for-user dead",
        "clients are served, but etcd authentication is enabled and rejects the scheduler. It repairs, changes and \
         saves nothing. Run `etcdctl --user root auth disable`. If clients need authentication, set \
         etcd.auth_enabled after that",
    );
    check("well shut-out shut-out", "");
    check(
        "alone dead unreachable",
        &format!(
            "no quorum: 1 of 3 voters are up, and 2 are needed. Bring back 1 of: etcd-1 (etcd does not answer), etcd-2 (agent 10.0.0.2 unreachable){rest}. If host 10.0.0.2 is permanently lost, run `agent gone 10.0.0.2`"
        ),
    );
    check(
        "ended lost ended",
        &format!(
            "no quorum: 0 of 3 voters are up, and 2 are needed. Bring back 2 of: etcd-0 (not running), \
             etcd-1 (data lost), etcd-2 (not running){rest}"
        ),
    );
    check(
        "ended lost tried-again",
        &format!(
            "no quorum: 0 of 3 voters are up, and 2 are needed. Bring back 2 of: etcd-0 (not running), \
             etcd-1 (data lost), etcd-2 (starts again after a failure){rest}"
        ),
    );
    // One proves a majority, so there is one, whatever the state says.
    check("well silent silent", "");
    check(
        "alone alone dead unreachable ended",
        &format!(
            "no quorum: 2 of 5 voters are up, and 3 are needed. Bring back 1 of: etcd-2 (etcd does not answer), etcd-3 (agent 10.0.0.3 unreachable), etcd-4 (not running){rest}. If host 10.0.0.3 is permanently lost, run `agent gone 10.0.0.3`"
        ),
    );
}

fn told(index: u16, etcd: EtcdSigns) -> RoomReport {
    RoomReport {
        format: etcd_launch::FORMAT,
        pod: SlotName::of(index),
        generation: PodGeneration::default(),
        volume_free_bytes: 1 << 30,
        snapshot_bytes: None,
        log_end: (!etcd.serves).then_some(LogPosition { term: 2, index: 8 }),
        data_bytes: None,
        set_aside_bytes: None,
        is_paused: false,
        etcd: Some(etcd),
    }
}

fn voter(index: u16) -> Slot {
    let address = format!("10.0.0.{index}");
    let agent_id = AgentId(format!("agent-{index}"));
    SlotFields {
        membership: Membership::Voter(EnrolledMember {
            member_id: MemberId(index.into()),
            peer_url: format!("http://{address}:2380"),
            launched: true,
            started: true,
        }),
        placement: Some(Placement {
            agent_id: agent_id.clone(),
            hostname: Hostname(address.clone()),
            address,
            reservation_id: ReservationId(format!("r-{index}")),
            id_label: IdLabel::EtcdReservationId,
            volume_id: VolumeId(format!("v-{index}")),
            needs: target("").needs,
            disk: None,
            role: None,
            base: Vec::new(),
            user: None,
            network: None,
            domain: None,
            attributes: BTreeMap::new(),
            stage: PlacementStage::Confirmed,
            resize: None,
            over_since: None,
            notes: Default::default(),
        }),
        launch: Some(Launch {
            task_id: TaskId(format!("task-{index}")),
            executor_id: ExecutorId(format!("executor-{index}")),
            agent_id,
            generation: PodGeneration::default(),
            issued: Timestamp(1),
            target: etcd_planner::model::state::TargetId("t".into()),
            member_id: None,
            paused: false,
            follows_stop: false,
            lent_mem: Default::default(),
            seen: true,
            stop_asked: None,
            end: None,
        }),
        deployed: true,
        ..SlotFields::default()
    }
    .into_slot()
}

fn answer(index: u16, has_leader: bool, linearizable: bool) -> MemberAnswer {
    MemberAnswer {
        cluster_id: ClusterId(1),
        member_id: MemberId(index.into()),
        version: "3.5.30".into(),
        storage_version: None,
        downgrade_to: None,
        leader: has_leader.then_some(MemberId(0)),
        raft_term: 2,
        raft_index: 11,
        raft_applied_index: 11,
        db_size_bytes: 0,
        db_size_in_use_bytes: 0,
        is_learner: false,
        errors: Vec::new(),
        linearizable,
        members: Vec::new(),
    }
}
