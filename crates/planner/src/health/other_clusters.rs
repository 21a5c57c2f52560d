//! Detects that the persisted state may be about a cluster that has since been replaced, for
//! example because the scheduler's disk was restored from a snapshot.
//!
//! Such a state knows nothing of a later restore or reseed. The scheduler would kill the serving
//! members as stray tasks, and then start the replaced cluster on its retained volumes, losing all
//! writes since. To prevent that, each member's task has its cluster ID in a label.
//! [`newer_members`] covers a state that has the right cluster but outdated members.
//!
//! While no member of the persisted cluster is seen to serve, stray tasks are treated as follows:
//!
//! | The task's label names | The task is killed | The task blocks launches |
//! |---|---|---|
//! | no cluster, or a cluster that the state knows | yes | no |
//! | an unknown cluster that ran before the persisted cluster | no | no |
//! | any other unknown cluster | no | yes |

use std::time::Duration;

use etcd_launch::{ClusterId, SupersededIdentity};

use super::{newer_members, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::TaskId;
use crate::model::state::PersistedState;
use crate::model::task_list::LabelledTask;
use crate::model::time::Timestamp;

/// How long launches and kills wait for the Mesos master's task list. After this time they proceed
/// without the list.
const TASK_LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the master is asked again while it lists tasks of an unknown cluster.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Why member launches are blocked while the persisted state may be outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LaunchHold {
    /// The Mesos master has not listed the tasks yet, so their cluster ID labels are not known.
    AwaitingTaskList,
    /// A cluster with this unknown ID has tasks, and may have replaced the cluster in the persisted
    /// state.
    LaterCluster(ClusterId),
}

/// Whether the scheduler should ask the master for the service's tasks, and report
/// [`Observation::Tasks`](crate::model::observation::Observation::Tasks).
#[must_use]
pub fn needs_task_list(model: &Model) -> bool {
    let labels = &model.inventory.task_list;
    let is_outdated = labels.outdated_since().is_some();
    let is_old = model.clock.since(labels.listed_at) >= REFRESH_INTERVAL;
    let is_due = is_old
        && tasks_of_unknown_clusters(model)
            .any(|task| task.is_reachable || may_postdate_cluster(model, task));
    if model.session().is_none() {
        return false;
    }
    if awaits_task_list(model) {
        return true;
    }
    if is_old && newer_members::newer_member_tasks(model).next().is_some() {
        return true;
    }
    (is_outdated || is_due) && !quorum::is_confirmed(model)
}

/// Whether the task list is outdated, and the scheduler is still waiting for the master to send a
/// new one.
pub(crate) fn awaits_task_list(model: &Model) -> bool {
    let since = model.inventory.task_list.outdated_since();
    since.is_some_and(|since| model.clock.since(since) < TASK_LIST_TIMEOUT)
}

/// Whether the persisted state could be outdated in a way that matters. This is not the case if one
/// of its members serves, which proves that its cluster is the current one, or during an uninstall,
/// which gives up all clusters.
fn is_state_in_doubt(model: &Assessment<'_>) -> bool {
    model.state.uninstall().is_none()
        && !model.pods().any(|pod| model.is_seen_serving(pod))
}

/// Returns the stray tasks that must not be killed for now, because they belong to clusters that
/// the persisted state has never known, and that state may be outdated.
pub(crate) fn protected_stray_tasks<'m>(
    model: &'m Assessment<'_>,
) -> impl Iterator<Item = &'m LabelledTask> {
    tasks_of_unknown_clusters(model).filter(|_| is_state_in_doubt(model))
}

/// Whether a task that belongs to no pod must not be killed. Until the master has listed the tasks,
/// any stray task may be a voter that is newer than the persisted state.
pub(crate) fn is_protected_stray_task(model: &Assessment<'_>, task_id: &TaskId) -> bool {
    let may_be_newer_voter = awaits_task_list(model) && model.state.uninstall().is_none();
    may_be_newer_voter
        || protected_stray_tasks(model).any(|task| task.task_id == *task_id)
}

pub(crate) fn launch_hold(model: &Assessment<'_>) -> Option<LaunchHold> {
    let later =
        protected_stray_tasks(model).filter(|task| may_postdate_cluster(model, task));
    if let Some(newest) = later.max_by_key(|task| task.started_ms) {
        return Some(LaunchHold::LaterCluster(newest.cluster_id));
    }
    (awaits_task_list(model) && is_state_in_doubt(model))
        .then_some(LaunchHold::AwaitingTaskList)
}

fn tasks_of_unknown_clusters(model: &Model) -> impl Iterator<Item = &LabelledTask> {
    let state = &model.state;
    model.inventory.task_list.tasks().iter().filter(|task| {
        let mut former = state.left_volumes().iter();
        let is_on_former_volume =
            former.any(|former| former.placement().reservation_id == task.reservation_id);
        // A task on a volume that a pod has left is no evidence of an outdated state. During an
        // adoption, its data has already been ranked with the other volumes. Otherwise the volume
        // was given up knowingly, unless the task is reachable and has started since.
        let is_accounted_for = is_on_former_volume
            && (state.cluster().is_identity_unknown()
                || !task.is_reachable
                || !may_postdate_cluster(model, task));
        !is_accounted_for && !knows_cluster(state, task.cluster_id)
    })
}

/// Whether the persisted state knows this cluster ID, as its current cluster or as a former one.
fn knows_cluster(state: &PersistedState, cluster: ClusterId) -> bool {
    let is_of_cluster = |member: &SupersededIdentity| member.cluster_id == cluster;
    let is_current = state.cluster().id() == Some(cluster);
    let is_in_slot = state.slots().values().any(|slot| {
        slot.superseded().iter().any(is_of_cluster)
            || slot.found_cluster_id() == Some(cluster)
    });
    let mut left = state.left_volumes().iter();
    let is_on_former_volume = left.any(|volume| volume.has_had_member_of(cluster));
    let is_in_restore = state
        .restore()
        .is_some_and(|it| it.can_roll_back_to(cluster));
    let is_replaced = state.replaced_cluster(cluster).is_some();
    is_current || is_in_slot || is_on_former_volume || is_in_restore || is_replaced
}

/// Whether a task may have been launched after the cluster in the persisted state was chosen. This
/// compares the clocks of two hosts.
fn may_postdate_cluster(model: &Model, task: &LabelledTask) -> bool {
    cluster_chosen_at(&model.state)
        .is_none_or(|chosen| task.started_ms >= model.to_calendar(chosen).0)
}

/// Returns when the cluster in the persisted state was bootstrapped or adopted. If it has not
/// formed yet, returns when its restore was requested, if there is a restore.
///
/// The time at which an unformed cluster got its IDs is not used, because a scheduler with an
/// outdated state would choose new IDs right now.
fn cluster_chosen_at(state: &PersistedState) -> Option<Timestamp> {
    if state.cluster().is_formed() {
        return state.cluster().since();
    }
    Some(state.restore()?.since)
}

/// Whether tasks exist that the persisted state has never known: tasks of a later cluster, or
/// additional members of its own cluster.
pub(crate) fn is_state_outdated(model: &Assessment<'_>) -> bool {
    matches!(launch_hold(model), Some(LaunchHold::LaterCluster(_)))
        || super::newer_members::newer_member_tasks(model)
            .next()
            .is_some()
}
