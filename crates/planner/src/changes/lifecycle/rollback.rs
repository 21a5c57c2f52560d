//! Takes a restore back, as long as its cluster has not formed.
//!
//! | The members | The rollback |
//! |---|---|
//! | still run | forgets the restore |
//! | are stopping | starts them again on their untouched data |
//! | have all stopped | reseeds from the newest former data on a host that is up |

use std::cmp::Reverse;

use etcd_launch::volume_jobs::KeptData;

use super::choice::{self, ChoiceStep};
use super::fencing;
use crate::copies;
use crate::health::{quorum, quorum_loss};
use crate::model::Model;
use crate::model::state::{
    ClusterInput, MemberData, MembersPhase, PersistedState, Restore, RestoreStage, Slot,
};
use crate::reconcile::draft::Draft;

/// Starts rolling back the current restore, and returns whether there was anything to roll back.
/// `why` becomes the plan's error.
pub(crate) fn begin(state: &mut PersistedState, why: &str) -> bool {
    let Some(restore) = state.restore() else {
        return false;
    };
    if restore.stage == RestoreStage::Complete {
        return false;
    }
    if state.cluster().is_formed() {
        return state.cluster_mut().apply(ClusterInput::Cancel);
    }
    if can_resume(state) {
        resume(state, why);
        return true;
    }
    match next_source(state, restore) {
        Some(source) => state
            .cluster_mut()
            .apply(ClusterInput::RollBack(source, why.to_owned())),
        None => false,
    }
}

/// Whether a cluster that has served is still stopping for a restore, so that it can simply be
/// restarted. No executor touches its data until all members have stopped.
pub(super) fn can_resume(state: &PersistedState) -> bool {
    let cluster = state.cluster();
    let (MembersPhase::Stopping, Some(id), Some(restore)) =
        (cluster.phase(), cluster.reported_id(), cluster.restore())
    else {
        return false;
    };
    state
        .replaced_clusters()
        .iter()
        .any(|data| data.cluster_id == id && data.replaced_by.is_some())
        || restore.can_roll_back_to(id)
}

fn resume(state: &mut PersistedState, why: &str) {
    if let Some(stopping) = state.cluster().reported_id() {
        state.withdraw_stop(stopping);
    }
    state
        .cluster_mut()
        .apply(ClusterInput::Resume(why.to_owned()));
    for slot in state.slots_mut().values_mut() {
        if slot.placement().is_none() && slot.membership().enrolled().is_some() {
            slot.mark_member_lost("its agent is gone");
        }
    }
}

/// Returns the best former member's data to roll back to. If the cluster is already starting from
/// former data, returns another member's data after a failed start, and otherwise `None`.
fn next_source(state: &PersistedState, restore: &Restore) -> Option<MemberData> {
    let current = restore.member();
    let has_former_data =
        current.is_some_and(|source| restore.rollback_sources.contains(&source));
    let has_failed = state
        .slots()
        .values()
        .any(|slot| slot.failures().in_a_row > 0);
    if has_former_data && !has_failed {
        return None;
    }
    let mut former = restore.rollback_sources.iter();
    former.find(|source| current != Some(**source)).copied()
}

/// Sorts the sources of a rollback by their last WAL entry, as far as executors have reported it
/// since the members stopped.
///
/// If enough members have reported to cover every acknowledged write, the others are ranked last.
/// Otherwise a member that has not reported keeps the rank that it had before the stop.
pub(crate) fn rank_sources(model: &mut Model) {
    let Some(restore) = model
        .state
        .restore()
        .filter(|restore| restore.is_under_way())
    else {
        return;
    };
    let ranking = copies::rank(model);
    let last_entry_of = |source: &MemberData| {
        let mut copies = ranking
            .iter()
            .filter(|copy| copy.live_data_volume().is_none());
        let copy = copies.find(|copy| copy.owner() == Some(source.identity))?;
        copy.last_entry_key()
    };
    let sources = [
        restore.rollback_sources.clone(),
        late_reported_sources(&model.state, restore),
    ]
    .concat();
    let (mut reported, unreported): (Vec<_>, Vec<_>) = sources
        .iter()
        .copied()
        .partition(|source| last_entry_of(source).is_some());
    reported.sort_by_key(|source| Reverse(last_entry_of(source)));

    let has_all_writes = model.state.replaced_clusters().iter().any(|entry| {
        let is_of_entry =
            |source: &MemberData| source.identity.cluster_id == entry.cluster_id;
        reported.iter().any(is_of_entry)
            && reported.len() >= model.state.copies_of(entry).required_volume_count()
    });
    let ranked = if has_all_writes {
        [reported, unreported].concat()
    } else {
        let mut newest = reported.into_iter();
        let source_for_rank = |source: &MemberData| match last_entry_of(source) {
            Some(_) => newest.next(),
            None => Some(*source),
        };
        sources.iter().filter_map(source_for_rank).collect()
    };
    model.state.cluster_mut().set_rollback_sources(ranked);
}

/// Returns additional rollback sources: voters that did not respond when the members stopped, but
/// whose executors have since reported an intact copy.
fn late_reported_sources(state: &PersistedState, restore: &Restore) -> Vec<MemberData> {
    let mut sources = Vec::new();
    for entry in state.replaced_clusters() {
        if !restore.can_roll_back_to(entry.cluster_id) {
            continue;
        }
        for (volume, copy) in state.copies_of(entry).iter() {
            let origin = copy.origin;
            let is_intact = |kept: &KeptData| {
                origin.is_voter
                    && !origin.is_corrupt
                    && !kept.lacks_wal
                    && kept.log_end.index >= origin.reached
            };
            if let Some((pod, kept)) = state
                .slot_with_reservation(volume.id())
                .zip(copy.found.filter(is_intact))
            {
                sources.push(MemberData {
                    slot: state.slots()[pod].id(),
                    identity: kept.owner,
                });
            }
        }
    }
    sources.retain(|source| !restore.rollback_sources.contains(source));
    sources
}

/// Switches a reseed or rollback to another member's data if the source has lost its volume, or if
/// a rollback would have to wait for the source's host.
pub(super) fn replace_unusable_source(draft: &mut Draft<'_>) {
    if draft.state.cluster().is_formed() {
        return;
    }
    // Drop the sources whose slot has lost its volume, because the slot's next volume will be
    // empty.
    let slots = draft.state.slots();
    let has_volume = |source: &&MemberData| {
        slots
            .values()
            .any(|slot| slot.id() == source.slot && slot.placement().is_some())
    };
    let sources = draft
        .state
        .restore()
        .into_iter()
        .flat_map(|it| &it.rollback_sources);
    let usable = sources.filter(has_volume).copied().collect();
    draft.state.cluster_mut().set_rollback_sources(usable);
    let Some(current) = draft.state.restore().and_then(Restore::member) else {
        return;
    };
    let input = match choice::choose(
        draft.model,
        &draft.state,
        &copies::rank(draft.model),
    )
    .step
    {
        ChoiceStep::StartFrom(source) if source == current => return,
        ChoiceStep::StartFrom(source) => ClusterInput::ChangeSource(source),
        ChoiceStep::Start { .. } | ChoiceStep::Wait | ChoiceStep::Recover { .. } => {
            let name = draft.state.slots().name_of(current.slot);
            ClusterInput::Fail(format!(
                "{} has lost its volume",
                name.unwrap_or(current.slot.pod().slot())
            ))
        }
    };
    draft.state.cluster_mut().apply(input);
}

/// Whether a restore waits for this member's stop, and a rollback would let the other members serve without it.
pub(crate) fn would_unblock(model: &Model, slot: &Slot) -> bool {
    let state = &model.state;
    let is_awaited = slot.runs() && !fencing::is_fenced(&state.fenced_slots(), slot);
    let with_data = quorum_loss::voters_with_data(state).into_iter();
    let usable = with_data.filter(|pod| !quorum_loss::is_host_away(model, *pod));
    let has_majority = usable.count() >= quorum::majority(quorum::voter_count(state));
    is_awaited && can_resume(state) && has_majority
}
