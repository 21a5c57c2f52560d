//! `/v1/status`: the whole service on one page.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::ServiceStatus;
use etcd_api::requests::service::GetStatus;
use etcd_api::status::Stopped;
use etcd_api::status::{
    ClusterState, ClusterStatus, Leader, MemberHealth, MemberState, MesosState,
    MesosStatus, PlanSummary, PodFailures, PodStatus, Role, SnapshotFile,
    UnmanagedMember, Waiting,
};
use etcd_conditions::{Category, Code, Condition};
use etcd_launch::{MemberId, Phase, SlotName};
use etcd_planner::WaitingReason;
use etcd_planner::health::serving::Serving;
use etcd_planner::model::member_status::MemberStatus;
use etcd_planner::model::observed::{MesosLink, OfferStream};
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::state::{
    Cluster, MembersPhase, Membership, Slot, SnapshotTaken,
};
use etcd_planner::plans::PlanView;
use etcd_planner::status::StatusReport;

use super::plans::progress;
use super::{ApiState, Authorized, alarms, answer};
use crate::state::published::{Published, PublishedMember};

pub(crate) async fn status(
    _: Authorized<GetStatus>,
    State(state): State<ApiState>,
) -> Response {
    let shared = state.status.clone();
    let body = shared.get(move || answer::to_bytes(&whole(&state))).await;
    answer::from_bytes(StatusCode::OK, body.flatten())
}

/// The whole service.
pub(crate) fn whole(state: &ApiState) -> ServiceStatus {
    let published = state.published();
    let mut status = service_status(&published, state.status_of(&published));
    for (index, pod) in published.pods().into_iter().zip(&mut status.pods) {
        pod.slow_write_ms = state.history.slow_write_ms(index);
    }
    if let Some(snapshot) = published.state.pre_upgrade_snapshot()
        && state.backups.facts().lacks_archive(&snapshot.path)
    {
        status.update_snapshot = None;
    }
    status.standbys = state.store.standbys();
    let backups = state.backups.facts();
    status.newest_backup_at_ms = backups.newest_backup_at_ms();
    status.recovery_point_ms = backups.catalog.recovery_point_ms();
    status
}

pub(super) fn service_status(
    published: &Published,
    status: StatusReport,
) -> ServiceStatus {
    ServiceStatus {
        service: published.target.service.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        at_ms: published.at.0,
        framework_id: published.state.framework_id().cloned().map(|id| id.0),
        mesos: mesos_status(&published.mesos),
        cluster: cluster_status(published.state.cluster()),
        leader: published.status.health.leader.map(|member_id| Leader {
            member_id: member_id.to_string(),
            pod: pod_of(published, member_id).map(|pod| pod.to_string()),
        }),
        pods: published
            .pods()
            .into_iter()
            .map(|pod| pod_status(published, pod))
            .collect(),
        plans: published
            .status
            .plans
            .iter()
            .map(|plan| plan_summary(published, plan))
            .collect(),
        update_snapshot: published.state.pre_upgrade_snapshot().map(snapshot_file),
        newest_backup_at_ms: None,
        recovery_point_ms: None,
        standbys: Vec::new(),
        tolerated_failures: published.status.health.tolerated_failures,
        unmanaged_members: published
            .state
            .unmanaged_members()
            .iter()
            .map(|member| UnmanagedMember {
                member_id: member.member_id.to_string(),
                peer_urls: member.peer_urls.clone(),
                role: if member.is_voter {
                    Role::Voter
                } else {
                    Role::Learner
                },
                connected: published
                    .status
                    .health
                    .connected_unmanaged
                    .contains(&member.member_id),
            })
            .collect(),
        waiting: status.service_wait.map(|wait| Waiting {
            code: wait.code.to_string(),
            text: wait.text,
        }),
        warnings: warnings(&status.conditions),
        verdict: status.verdict,
        conditions: status.conditions,
    }
}

fn mesos_status(link: &MesosLink) -> MesosStatus {
    match link {
        MesosLink::Connected(session) => MesosStatus {
            state: MesosState::Connected,
            since_ms: Some(session.since.0),
            why: None,
            offers_suppressed: Some(session.offers == OfferStream::Suppressed),
        },
        MesosLink::Disconnected { why } => MesosStatus {
            state: MesosState::Disconnected,
            since_ms: None,
            why: Some(why.clone()),
            offers_suppressed: None,
        },
    }
}

/// Never shows the cluster token: with it, a foreign member could join.
fn cluster_status(cluster: &Cluster) -> ClusterStatus {
    let state = match cluster.phase() {
        MembersPhase::Absent => ClusterState::Unborn,
        MembersPhase::Forming => ClusterState::Forming,
        MembersPhase::Stopping => ClusterState::Abandoning,
        MembersPhase::Formed => ClusterState::Formed,
    };
    ClusterStatus {
        state,
        cluster_id: cluster.reported_id().map(|id| id.to_string()),
        since_ms: cluster.since().map(|since| since.0),
        why: cluster.stop_reason().map(str::to_owned),
        stopped: cluster.shutdown_if_stopped().map(|stop| Stopped {
            since_ms: stop.since.0,
            by: stop.by.clone(),
        }),
    }
}

/// The pod that has this member.
pub(crate) fn pod_of(published: &Published, member_id: MemberId) -> Option<SlotName> {
    let mut pods = published.state.slots().iter();
    pods.find(|(_, pod)| pod.membership().member_id() == Some(member_id))
        .map(|(index, _)| index)
}

fn pod_status(published: &Published, index: SlotName) -> PodStatus {
    let nobody = Slot::default();
    let pod = published.state.slots().get(index).unwrap_or(&nobody);
    let placement = pod.placement();
    let member_id = pod.membership().member_id();
    let probe = published.probes.get(&index);
    let report = published.tasks.get(&index);
    let report = report.and_then(|seen| seen.report.as_ref());
    let answer = probe.and_then(|probe| probe.answer.as_ref().ok());
    PodStatus {
        name: index.to_string(),
        host: placement.map(|placement| placement.hostname.0.clone()),
        zone: placement.and_then(|it| Some(it.domain.as_ref()?.zone.clone())),
        address: placement.map(|placement| placement.address.clone()),
        client_url: placement.map(|placement| {
            format!(
                "{}://{}:{}",
                published.client_scheme(pod),
                placement.address,
                placement.needs.client_port
            )
        }),
        task_id: pod.launch().map(|launch| launch.task_id.0.clone()),
        task_state: published.task_state(index).map(str::to_owned),
        executor: report.map(|report| report.phase.to_string()),
        member_id: member_id.map(|id| id.to_string()),
        role: role(pod.membership(), published.state.cluster()),
        healthy: published.status.health.healthy.contains(&index),
        serves: published.status.health.serving.get(&index).and_then(serves),
        leader: member_id.is_some() && member_id == published.status.health.leader,
        probed_at_ms: probe.map(|probe| probe.at.0),
        etcd_version: answer.map(|answer| answer.version.clone()),
        db_size_bytes: answer.map(|answer| answer.db_size_bytes),
        db_size_in_use_bytes: answer.map(|answer| answer.db_size_in_use_bytes),
        db_quota_bytes: etcd_planner::health::alarms::quota(pod),
        disk_free_bytes: published
            .members
            .get(&index)
            .and_then(|member| member.disk_free_bytes),
        slow_write_ms: None,
        transfer_percent: super::progress::transfer_percent(published, index),
        raft_term: answer.map(|answer| answer.raft_term),
        raft_index: answer.map(|answer| answer.raft_index),
        alarms: answer
            .into_iter()
            .flat_map(|answer| &answer.errors)
            .map(|error| alarms::in_words(error))
            .collect(),
        probe_error: probe.and_then(|it| Some(it.answer.as_ref().err()?.why.clone())),
        waiting: published.status.waiting.get(&index).map(waiting),
        refused_commands: published
            .status
            .refused_commands
            .get(&index)
            .cloned()
            .unwrap_or_default(),
        failures: PodFailures {
            in_a_row: pod.failures().in_a_row,
            last: pod.failures().last.clone(),
            retry_at_ms: pod.failures().retry_at.map(|at| at.0),
        },
        down_since_ms: pod.down_since().map(|since| since.0),
        replaced_from_ms: published
            .members
            .get(&index)
            .and_then(|member| member.replaced_at)
            .map(|at| at.0),
        member: published.members.get(&index).map(|member| {
            member_health(published, index, member, report.map(|report| &report.phase))
        }),
    }
}

fn member_health(
    published: &Published,
    pod: SlotName,
    member: &PublishedMember,
    launch: Option<&Phase>,
) -> MemberHealth {
    let health = &published.status.health;
    let state = match health.members[&pod] {
        MemberStatus::Serving => MemberState::Serving,
        MemberStatus::OutOfService { .. } => MemberState::OutOfService,
        MemberStatus::Failing { .. } => MemberState::Failing,
        MemberStatus::Unobserved { .. } => MemberState::Unobserved,
    };
    MemberHealth {
        state,
        since_ms: member.fault_since.map(|since| since.0),
        restarts: member.restarts.count,
        last_restart_ms: member.restarts.last_at.map(|at| at.0),
        lag_entries: health.lag.get(&pod).copied(),
        replacement_cancelled_by: member.replacement_cancelled_by.clone(),
        restore_phase: super::progress::restore_phase(
            launch,
            member.stage.as_ref(),
            member.export.as_ref(),
        ),
    }
}

/// Whether a member serves clients, if that is known.
pub(crate) fn serves(known: &Serving) -> Option<bool> {
    match known {
        Serving::Observed(_) => Some(true),
        Serving::NotServing(_) => Some(false),
        Serving::Unknown(_) => None,
    }
}

fn role(membership: &Membership, cluster: &Cluster) -> Role {
    match membership {
        Membership::Absent => Role::Absent,
        Membership::InitialMember(_) if cluster.is_formed() => Role::Voter,
        Membership::InitialMember(_) => Role::Founder,
        Membership::Adding { .. } => Role::Adding,
        Membership::Learner(_) => Role::Learner,
        Membership::Voter(_) => Role::Voter,
        Membership::Lost { .. } => Role::Lost,
    }
}

fn waiting(reason: &WaitingReason) -> Waiting {
    Waiting {
        code: reason.code().to_owned(),
        text: reason.to_string(),
    }
}

pub(crate) fn plan_summary(published: &Published, plan: &PlanView) -> PlanSummary {
    let (complete_steps, total_steps) = progress(plan);
    let phases = plan.phases.iter().map(|phase| &phase.waiting);
    let waits = [&plan.waiting].into_iter().chain(phases).flatten().next();
    PlanSummary {
        name: plan.name.to_owned(),
        status: plan.outcome().as_str().to_owned(),
        complete_steps,
        total_steps,
        complete_rounds: super::progress::completed_tls_rounds(published).filter(|_| {
            plan.name == PlanName::SwitchTls.as_str()
                && complete_steps < total_steps
                && waits.is_none_or(|reason| reason.condition_code() != Code::NotStarted)
        }),
        operation: match PlanName::parse(plan.name) {
            Some(PlanName::Update) => Some(published.target_id.0.clone()),
            Some(PlanName::Restore) => {
                Some(published.state.cluster().restores().to_string())
            }
            _ => None,
        },
        errors: plan.errors.clone(),
        waiting: waits.map(waiting),
    }
}

fn snapshot_file(taken: &SnapshotTaken) -> SnapshotFile {
    SnapshotFile {
        path: taken.path.clone(),
        revision: taken.revision,
        size_bytes: taken.bytes,
        taken_at_ms: taken.at.0,
        target_id: taken.target.0.clone(),
    }
}

fn warnings(conditions: &[Condition]) -> Vec<String> {
    let is_warning = |condition: &&Condition| {
        condition.code.category() == Category::Notice || condition.code == Code::SlowDisk
    };
    let lines = |condition: &Condition| {
        if condition.details.is_empty() {
            vec![condition.to_string()]
        } else {
            condition.details.clone()
        }
    };
    conditions
        .iter()
        .filter(is_warning)
        .flat_map(lines)
        .collect()
}
