//! Notices that the persisted state may be out of date, as after the scheduler's disk was restored from a snapshot.
//!
//! Such a state knows nothing of a later restore or reseed. It would take the members that serve for stray tasks and kill
//! them, and then start the replaced cluster on its retained volumes, without the writes since. Each member's task names
//! its cluster in a label, which is the evidence against that. [`newer_members`] covers a state that is outdated within its cluster.
//!
//! | While the recorded cluster is not seen to serve, a task of | is killed | holds back launches |
//! |---|---|---|
//! | no named cluster, or one that the state knows | yes | no |
//! | an unknown cluster that ran before the recorded one | no | no |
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

/// A master that does not list its tasks within this time holds nothing back any longer.
const LISTED_WITHIN: Duration = Duration::from_secs(30);

/// How often the master is asked again while it lists tasks of an unknown cluster.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Why no member is launched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// The master has not said yet which clusters the tasks name.
    AwaitingList,
    /// This cluster has tasks, and may have replaced the recorded one.
    LaterCluster(ClusterId),
}

/// Whether the scheduler should ask the master for the service's tasks, and report
/// [`Observation::Tasks`](crate::model::observation::Observation::Tasks).
#[must_use]
pub fn needs_task_list(model: &Model) -> bool {
    let labels = &model.inventory.labels;
    let is_outdated = labels.outdated_since().is_some();
    let is_old = model.clock.since(labels.listed_at) >= REFRESH_INTERVAL;
    let is_due = is_old
        && of_unknown_clusters(model)
            .any(|task| task.is_reachable || may_be_later(model, task));
    model.session().is_some()
        && (awaits_list(model)
            || is_old && newer_members::tasks(model).next().is_some()
            || (is_outdated || is_due) && !quorum::is_confirmed(model))
}

/// Whether the list of tasks is about to be renewed.
pub(crate) fn awaits_list(model: &Model) -> bool {
    let since = model.inventory.labels.outdated_since();
    since.is_some_and(|since| model.clock.since(since) < LISTED_WITHIN)
}

/// A recorded cluster that serves is the current one, and an uninstall gives up all of them.
fn is_state_in_doubt(model: &Assessment<'_>) -> bool {
    model.state.uninstall().is_none()
        && !model.pods().any(|pod| model.is_seen_serving(pod))
}

/// The tasks that are not killed for now, because the state has never known their clusters.
pub(crate) fn spared<'m>(
    model: &'m Assessment<'_>,
) -> impl Iterator<Item = &'m LabelledTask> {
    of_unknown_clusters(model).filter(|_| is_state_in_doubt(model))
}

/// Whether a task that is no pod's has to keep running. Until the master has listed it, it may be a newer voter's.
pub(crate) fn is_spared(model: &Assessment<'_>, task_id: &TaskId) -> bool {
    awaits_list(model) && model.state.uninstall().is_none()
        || spared(model).any(|task| task.task_id == *task_id)
}

pub(crate) fn hold(model: &Assessment<'_>) -> Option<Hold> {
    let later = spared(model).filter(|task| may_be_later(model, task));
    if let Some(newest) = later.max_by_key(|task| task.started_ms) {
        return Some(Hold::LaterCluster(newest.cluster_id));
    }
    (awaits_list(model) && is_state_in_doubt(model)).then_some(Hold::AwaitingList)
}

fn of_unknown_clusters(model: &Model) -> impl Iterator<Item = &LabelledTask> {
    let state = &model.state;
    model.inventory.labels.tasks().iter().filter(|task| {
        let mut former = state.left_volumes().iter();
        let is_on_former_volume =
            former.any(|former| former.placement().reservation_id == task.reservation_id);
        // An adoption has ranked such a task. Otherwise its volume was given up knowingly, unless it has started since.
        let is_accounted_for = is_on_former_volume
            && (state.cluster().is_unknown()
                || !task.is_reachable
                || !may_be_later(model, task));
        !is_accounted_for && !knows(state, task.cluster_id)
    })
}

/// Whether the state names this cluster, as its current one or as one that it has replaced.
fn knows(state: &PersistedState, cluster: ClusterId) -> bool {
    let names_it = |member: &SupersededIdentity| member.cluster_id == cluster;
    let is_current = state.cluster().id() == Some(cluster);
    let is_in_slot = state.slots().values().any(|slot| {
        slot.superseded().iter().any(names_it) || slot.noted_cluster() == Some(cluster)
    });
    let mut left = state.left_volumes().iter();
    let is_on_former_volume = left.any(|volume| volume.has_had_member_of(cluster));
    let is_in_restore = state
        .restore()
        .is_some_and(|it| it.can_roll_back_to(cluster));
    let is_replaced = state.replaced_cluster(cluster).is_some();
    is_current || is_in_slot || is_on_former_volume || is_in_restore || is_replaced
}

/// Whether a task was launched after the recorded data was chosen. This compares the clocks of two hosts.
fn may_be_later(model: &Model, task: &LabelledTask) -> bool {
    chosen_at(&model.state)
        .is_none_or(|chosen| task.started_ms >= model.to_calendar(chosen).0)
}

/// When the recorded cluster was founded or adopted, or its restore was requested.
///
/// The IDs of a cluster that has not formed say nothing, since an outdated state would choose new ones now.
fn chosen_at(state: &PersistedState) -> Option<Timestamp> {
    if state.cluster().is_formed() {
        return state.cluster().since();
    }
    Some(state.restore()?.since)
}

/// Whether tasks run that the state has never known: those of a later cluster, or further members of its own.
pub(crate) fn is_state_outdated(model: &Assessment<'_>) -> bool {
    matches!(hold(model), Some(Hold::LaterCluster(_)))
        || super::newer_members::tasks(model).next().is_some()
}
