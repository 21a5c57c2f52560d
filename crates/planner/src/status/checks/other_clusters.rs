//! Reports running tasks of a cluster, or of members, that the persisted state has never known.

use std::collections::BTreeSet;

use etcd_conditions::{Candidate, Code, Condition, Pod, Precondition, Remedy, Verdict};
use etcd_launch::ClusterId;

use crate::health::newer_members;
use crate::health::other_clusters::{self, LaunchHold};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::task_list::LabelledTask;
use crate::status::candidates;

const ADOPTION_ADVICE: &str = "stop the scheduler, move its state aside, and start it again, so that it adopts that cluster. See \
    \"An older state\" in recovery/scheduler-loss.md of the manual";

/// Returns the fault of a service whose persisted state may be outdated, so that the scheduler
/// neither starts nor stops members.
pub(super) fn outdated_state_condition(model: &Assessment<'_>) -> Option<Condition> {
    later_cluster_condition(model).or_else(|| newer_members_condition(model))
}

/// Returns the fault of a persisted state that lacks some of its cluster's members.
fn newer_members_condition(model: &Assessment<'_>) -> Option<Condition> {
    let mut tasks: Vec<&LabelledTask> =
        newer_members::newer_member_tasks(model).collect();
    tasks.sort_by_key(|task| task.pod);
    let cluster = tasks.first()?.cluster_id;
    let cause = format!(
        "cluster {cluster} has members on {} that the scheduler's state has never had, so that state may be an older \
         copy. No member is stopped, started, added or removed",
        list_hosts(model, &tasks)
    );
    let adopt = Remedy::manual(format!(
        "To continue with all members of cluster {cluster}, {ADOPTION_ADVICE}"
    ));
    let mut condition =
        Condition::of_service(Code::OtherCluster, cause).with_remedies([adopt]);
    condition.candidates = tasks
        .iter()
        .map(|task| candidate_row(model, task))
        .collect();
    Some(candidates::attach(model, condition))
}

/// Returns the fault of a persisted state that predates a restore or reseed. The condition lists
/// the data copies of both clusters.
fn later_cluster_condition(model: &Assessment<'_>) -> Option<Condition> {
    let Some(LaunchHold::LaterCluster(later_cluster)) =
        other_clusters::launch_hold(model)
    else {
        return None;
    };
    let tasks = tasks_of(model, later_cluster);
    let cause = format!(
        "cluster {later_cluster} has tasks on {}, but the scheduler's state has {}, and may be an older copy. So no member \
         is stopped or started",
        list_hosts(model, &tasks),
        describe_persisted_cluster(model)
    );
    let adopt = Remedy::manual(format!(
        "To continue with cluster {later_cluster}, {ADOPTION_ADVICE}"
    ));
    let give_up = Remedy::manual(format!(
        "Only if the data of cluster {later_cluster} is not needed: end its tasks, and the recorded members start"
    ));
    let mut condition = Condition::of_service(Code::OtherCluster, cause)
        .with_remedies([adopt, give_up.only_if(Precondition::DataNotNeeded)]);
    if !tasks.iter().any(|task| task.is_reachable) {
        condition.impact = Verdict::Down;
    }
    condition.candidates = tasks
        .iter()
        .map(|task| candidate_row(model, task))
        .collect();
    Some(candidates::attach(model, condition))
}

/// Returns a notice for each earlier cluster whose tasks still run but do not block the scheduler.
pub(super) fn earlier_cluster_conditions(model: &Assessment<'_>) -> Vec<Condition> {
    let running =
        other_clusters::protected_stray_tasks(model).filter(|task| task.is_reachable);
    let clusters: BTreeSet<ClusterId> = running.map(|task| task.cluster_id).collect();
    let describe = |cluster| {
        let cause = format!(
            "The earlier cluster {cluster} has tasks on {}, which may serve old data. They are stopped as soon as {} serves",
            list_hosts(model, &tasks_of(model, cluster)),
            describe_persisted_cluster(model)
        );
        Condition::of_service(Code::MemberNote, cause)
    };
    clusters.into_iter().map(describe).collect()
}

fn tasks_of<'m>(model: &'m Assessment<'_>, cluster: ClusterId) -> Vec<&'m LabelledTask> {
    let tasks = other_clusters::protected_stray_tasks(model)
        .filter(|task| task.cluster_id == cluster);
    let mut tasks: Vec<&LabelledTask> = tasks.collect();
    tasks.sort_by_key(|task| task.pod);
    tasks
}

fn describe_persisted_cluster(model: &Model) -> String {
    match model.state.cluster().id() {
        Some(cluster) => format!("cluster {cluster}"),
        None => "another cluster".to_owned(),
    }
}

fn list_hosts(model: &Model, tasks: &[&LabelledTask]) -> String {
    let hosts: Vec<String> = tasks.iter().map(|task| host(model, task)).collect();
    hosts.join(", ")
}

/// Returns the hostname of the task's agent. Falls back to the agent ID, because the master does
/// not list the hostname of an unreachable agent.
fn host(model: &Model, task: &LabelledTask) -> String {
    let agents = model.observed.agents.as_ref();
    match agents.and_then(|agents| agents.get(&task.agent_id)) {
        Some(agent) => agent.hostname.0.clone(),
        None => task.agent_id.0.clone(),
    }
}

fn candidate_row(model: &Model, task: &LabelledTask) -> Candidate {
    let obstacle = if task.is_reachable {
        "running, not managed"
    } else {
        "unreachable"
    };
    Candidate {
        name: format!("{} on {}", task.pod, host(model, task)),
        pod: Some(Pod(task.pod)),
        cluster_id: Some(task.cluster_id.to_string()),
        obstacle: Some(obstacle.to_owned()),
        ..Candidate::default()
    }
}
