//! Detects that the persisted state is older than its cluster's membership, for example because the
//! scheduler's disk was restored from before a scale-out or a replacement.
//!
//! A scheduler with such a state would kill the newer voters as stray tasks, which loses the
//! quorum, and would then advise a reseed without their writes. The scheduler therefore changes
//! nothing while there is evidence of newer members. The evidence is a *suspect*: a member's task
//! that is labelled with the persisted cluster ID, but that the persisted state has no launch for.
//!
//! | What is known about a suspect | Is the state outdated? |
//! |---|---|
//! | The persisted state has the cluster as stopped, and the task started after that stop | yes |
//! | A quorum lists the task's member, and the state has never had that member | yes |
//! | A quorum answers, and lists no such unknown member | no |
//! | No quorum answers, but the task's etcd or a known member lists the task's member, which the state has never had | yes |
//! | No quorum answers, the task's etcd does not answer, and the state has never had the task's volume | possibly, which is treated as yes |
//! | Any other case, such as a member that was only restarted, or has been removed | no |
//!
//! Tasks that read a volume or verify a backup are not members' tasks, and a manually added member
//! has no task, so neither can be a suspect.

use etcd_launch::MemberId;

use super::{answers, other_clusters};
use crate::model::Model;
use crate::model::observed::{MemberAnswer, MemberSeen};
use crate::model::state::PersistedState;
use crate::model::task_list::LabelledTask;

/// Returns the tasks that show the persisted state to be outdated. Returns none during an
/// uninstall, which gives up all data anyway and must not be blocked.
pub(crate) fn newer_member_tasks(model: &Model) -> impl Iterator<Item = &LabelledTask> {
    let listed = model.inventory.task_list.tasks().iter();
    listed.filter(|task| {
        model.state.uninstall().is_none()
            && is_suspect(model, task)
            && shows_newer_member(model, task)
    })
}

/// Whether the planner must wait for the master's task list, because etcd lists a member that the
/// persisted state has never had. The task list may show that the state is outdated.
pub(crate) fn awaits_tasks(model: &Model) -> bool {
    let state = &model.state;
    let is_unknown = |member: &MemberSeen| {
        !member.name.is_empty() && !knows_member(state, member.member_id)
    };
    state.uninstall().is_none()
        && state.formed_cluster_id().is_some()
        && other_clusters::awaits_task_list(model)
        && answers::all(model).any(|(_, answer)| answer.members.iter().any(is_unknown))
}

/// Whether a task is labelled with the persisted cluster ID but was not launched by any slot of the
/// persisted state. The scheduler asks the etcd of such a task for its member list.
#[must_use]
pub fn is_unknown_member_task(state: &PersistedState, task: &LabelledTask) -> bool {
    let mut launches = state.slots().values().filter_map(|slot| slot.launch());
    state.formed_cluster_id() == Some(task.cluster_id)
        && !launches.any(|launch| launch.task_id == task.task_id)
}

fn is_suspect(model: &Model, task: &LabelledTask) -> bool {
    let state = &model.state;
    let began_before = |time| task.started_ms < model.to_calendar(time).0;
    // A task from before an adoption is not suspect. An adoption does not learn the cluster's
    // former members, whose tasks may reappear when their hosts return.
    let precedes_adoption = state.adopted_at().is_some_and(began_before);
    let was_left_behind = state.left_volumes().iter().any(|former| {
        former.placement().reservation_id == task.reservation_id
            && former
                .departure()
                .is_some_and(|left| began_before(left.since))
    });
    // A task on a reservation that this scheduler has released is not suspect, since the task list
    // may predate the release.
    let is_released = !state.has_reservation(&task.reservation_id)
        && model
            .inventory
            .known_reservations
            .contains(&task.reservation_id);
    is_unknown_member_task(state, task)
        && !precedes_adoption
        && !was_left_behind
        && !is_released
}

fn shows_newer_member(model: &Model, task: &LabelledTask) -> bool {
    let state = &model.state;
    if let Some(stop) = state.cluster().shutdown_if_stopped()
        && task.started_ms > model.to_calendar(stop.since).0
    {
        return true;
    }
    let task_answer = task.member_response.as_ref();
    let task_answer = task_answer.filter(|answer| answer.cluster_id == task.cluster_id);
    let is_task_member = |member: &MemberSeen| match task_answer {
        Some(answer) => member.member_id == answer.member_id,
        None => member.name == task.pod.task_name(),
    };
    let lists_unknown_task_member = |answer: &MemberAnswer| {
        let mut members = answer.members.iter();
        members.any(|member| {
            is_task_member(member) && !knows_member(state, member.member_id)
        })
    };

    let mut member_lists = answers::all(model)
        .map(|(_, answer)| answer)
        .chain(task_answer);
    if let Some(confirmed) = member_lists.clone().find(|answer| answer.linearizable) {
        return lists_unknown_task_member(confirmed);
    }
    if member_lists.any(lists_unknown_task_member) {
        return true;
    }
    task_answer.is_none() && !state.has_reservation(&task.reservation_id)
}

/// Whether the persisted state knows this member ID, as a current or a former member.
fn knows_member(state: &PersistedState, member: MemberId) -> bool {
    let mut current = state.slots().values();
    let in_slots = state.slots().values().map(|slot| slot.superseded());
    let on_volumes = state
        .left_volumes()
        .iter()
        .flat_map(|volume| volume.former_members());
    let mut former = in_slots.flatten().chain(on_volumes);
    current.any(|slot| slot.membership().member_id() == Some(member))
        || former.any(|former| former.member_id == member)
}
