//! Notices that the persisted state is older than its cluster's members, as after the scheduler's disk was restored from
//! before a growth or a replacement.
//!
//! Such a state would kill the newer voters as stray tasks, which costs the quorum, and then advise a reseed without their
//! writes. So the scheduler changes nothing while there is evidence of them. The evidence is a *suspect*: a member's task
//! that names the recorded cluster, and that the state has not launched.
//!
//! | What is known of a suspect | The state is outdated |
//! |---|---|
//! | The state says that the cluster is stopped, and the task began after that stop | yes |
//! | A quorum lists its member, which the state has never had | yes |
//! | A quorum lists no such member | no |
//! | No quorum answers, and its own etcd or a recorded member lists such a member | yes |
//! | No quorum answers, its etcd is silent, and the state has never had its volume | perhaps, which is treated as yes |
//! | Anything else, such as a member that was only restarted, or has been removed | no |
//!
//! Readers and verifications are no members' tasks. A member that was added by hand has no task.

use etcd_launch::MemberId;

use super::{answers, other_clusters};
use crate::model::Model;
use crate::model::observed::{MemberAnswer, MemberSeen};
use crate::model::state::PersistedState;
use crate::model::task_list::LabelledTask;

/// The tasks that show the state to be outdated. An uninstall gives up all data, so nothing holds it back.
pub(crate) fn tasks(model: &Model) -> impl Iterator<Item = &LabelledTask> {
    let listed = model.inventory.labels.tasks().iter();
    listed.filter(|task| {
        model.state.uninstall().is_none()
            && is_suspect(model, task)
            && shows_newer_member(model, task)
    })
}

/// Whether a member list has a member that may turn out to be newer, once the master has listed the tasks.
pub(crate) fn awaits_tasks(model: &Model) -> bool {
    let state = &model.state;
    let is_unknown = |member: &MemberSeen| {
        !member.name.is_empty() && !has_had(state, member.member_id)
    };
    state.uninstall().is_none()
        && state.known_cluster().is_some()
        && other_clusters::awaits_list(model)
        && answers::all(model).any(|(_, answer)| answer.members.iter().any(is_unknown))
}

/// Whether the scheduler should ask this task's etcd for its member list.
#[must_use]
pub fn is_unknown_member_task(state: &PersistedState, task: &LabelledTask) -> bool {
    let mut launches = state.slots().values().filter_map(|slot| slot.launch());
    state.known_cluster() == Some(task.cluster_id)
        && !launches.any(|launch| launch.task_id == task.task_id)
}

fn is_suspect(model: &Model, task: &LabelledTask) -> bool {
    let state = &model.state;
    let began_before = |time| task.started_ms < model.to_calendar(time).0;
    // An adoption does not learn who the former members were, whose tasks may return with their hosts.
    let precedes_adoption = state.adopted().is_some_and(began_before);
    let was_left_behind = state.left_volumes().iter().any(|former| {
        former.placement().reservation_id == task.reservation_id
            && former
                .departure()
                .is_some_and(|left| began_before(left.since))
    });
    // The list may be older than the release.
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
    if let Some(stop) = state.cluster().stopped()
        && task.started_ms > model.to_calendar(stop.since).0
    {
        return true;
    }
    let own = task.answer.as_ref();
    let own = own.filter(|answer| answer.cluster_id == task.cluster_id);
    let is_its = |member: &MemberSeen| match own {
        Some(answer) => member.member_id == answer.member_id,
        None => member.name == task.pod.task_name(),
    };
    let lists_it = |answer: &MemberAnswer| {
        let mut members = answer.members.iter();
        members.any(|member| is_its(member) && !has_had(state, member.member_id))
    };

    let mut lists = answers::all(model).map(|(_, answer)| answer).chain(own);
    if let Some(confirmed) = lists.clone().find(|answer| answer.linearizable) {
        return lists_it(confirmed);
    }
    lists.any(lists_it) || own.is_none() && !state.has_reservation(&task.reservation_id)
}

/// Whether the state names this member, as a current one or as a former one.
fn has_had(state: &PersistedState, member: MemberId) -> bool {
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
