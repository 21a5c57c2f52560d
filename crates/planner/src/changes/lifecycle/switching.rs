//! Checks the source of a restore or reseed, and decides when the members stop for it.

use std::cmp::Reverse;
use std::time::Duration;

use etcd_launch::SlotName;

use super::{fencing, reseed, rollback};
use crate::changes::restore::preview::{self, SafetyBackup};
use crate::changes::restore::staging::{self, StopVerdict};
use crate::changes::restore::validation::{self, CurrentDataHandling};
use crate::changes::restore::{self, disk_space, saving};
use crate::copies::{self, Access};
use crate::health::quorum;
use crate::members::launch_config;
use crate::model::effect::Effect;
use crate::model::state::{
    ClusterInput, MemberData, PersistedState, Restore, RestoreRequest, RestoreSource,
    Slot,
};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// How often the planner checks again while it waits for a member's report.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Records the request to restore a backup.
pub(crate) fn request_restore(
    state: &mut PersistedState,
    backup: String,
    request: RestoreRequest,
) {
    state
        .cluster_mut()
        .apply(ClusterInput::RequestRestore(backup, request));
}

/// Records the result of checking a backup. `since` identifies the restore that requested the
/// check; the result is ignored if another restore has replaced it.
pub(crate) fn record_check(
    state: &mut PersistedState,
    since: Timestamp,
    result: Result<RestoreSource, String>,
) {
    let is_awaited = state
        .restore()
        .is_some_and(|restore| restore.since == since && restore.awaits_check());
    if !is_awaited {
        return;
    }
    let input = match result {
        Ok(source) => ClusterInput::SourceChecked(source),
        Err(why) => ClusterInput::SourceRejected(why),
    };
    state.cluster_mut().apply(input);
}

/// Has the scheduler check the backup, while the executors already stage it in parallel.
pub(super) fn check_backup(draft: &mut Draft<'_>, restore: &Restore) {
    if !restore.without_saving {
        staging::begin(draft);
    }
    let is_check = |effect: &Effect| matches!(effect, Effect::PrepareRestore { .. });
    if draft.model.is_in_flight(is_check) {
        return;
    }
    let is_formed = draft.state.cluster().is_formed();
    draft.effects.push(Effect::PrepareRestore {
        backup: restore.what.clone(),
        must_save: restore.deletes_old,
        // A cluster that has not formed has acknowledged no writes, so it needs no safety backup.
        without_saving: restore.without_saving || !is_formed,
        since: restore.since,
    });
    // Checking the whole backup first protects a cluster that could keep running. If all its data
    // is lost, the check would only prolong the outage, so it is skipped.
    let has_lost_all = is_formed
        && preview::predict_safety_backup(draft.model, &draft.state.fenced_slots())
            == SafetyBackup::Impossible;
    draft.state.cluster_mut().note_check_skipped(has_lost_all);
}

/// Stops the members so that the cluster can switch to the restored data, once all checks pass.
/// Until this stop, the restore has changed nothing.
pub(super) fn stop_members(draft: &mut Draft<'_>, restore: &Restore) {
    let awaits_reconciliation = |slot: &Slot| {
        slot.runs()
            && draft.model.task(slot.name()).is_none()
            && !fencing::is_fenced(&draft.state.fenced_slots(), slot)
    };
    if draft.state.slots().values().any(awaits_reconciliation) {
        return;
    }
    let is_formed = draft.state.cluster().is_formed();
    let is_serving_again =
        is_formed && validation::serving_member_names(draft.model).is_some();
    if restore.unchecked.is_some() && is_serving_again {
        // The members are serving again, and must not stop for a backup whose check was skipped.
        draft.state.cluster_mut().apply(ClusterInput::CheckAgain);
        return;
    }
    let Some(replaced) = saving::cluster_to_replace(draft, restore) else {
        return;
    };

    let data = current_data(restore);
    let gets_safety_backup =
        is_formed && data == CurrentDataHandling::Saved && !replaced.copies.is_empty();
    let is_saved = gets_safety_backup || restore.is_saved;
    match validate(draft, restore, data, gets_safety_backup) {
        StopVerdict::Wait => {}
        StopVerdict::Fail(why) => {
            draft.state.cluster_mut().apply(ClusterInput::Fail(why));
        }
        StopVerdict::MayStop => match awaited_member(draft, restore, data) {
            Some(pod) if !is_saved => {
                draft.service_waiting = Some(WaitingReason::QuorumMayReturn { pod });
                draft.wake_in(POLL_INTERVAL);
            }
            _ => begin_stop(draft, restore, replaced, is_saved),
        },
    }
}

fn current_data(restore: &Restore) -> CurrentDataHandling {
    match restore.source() {
        _ if restore.is_saved => CurrentDataHandling::AlreadySaved,
        Some(RestoreSource::Reseed(_) | RestoreSource::Rollback(_)) => {
            CurrentDataHandling::Reseeded
        }
        _ if restore.without_saving => CurrentDataHandling::Expendable,
        _ => CurrentDataHandling::Saved,
    }
}

/// Repeats the validation of the restore request just before the members stop, and adds the checks
/// that need the executors' reports.
fn validate(
    draft: &mut Draft<'_>,
    restore: &Restore,
    data: CurrentDataHandling,
    gets_safety_backup: bool,
) -> StopVerdict {
    match reseed::validate_source(draft, restore) {
        StopVerdict::MayStop => {}
        StopVerdict::Wait => {
            draft.wake_in(POLL_INTERVAL);
            return StopVerdict::Wait;
        }
        failure @ StopVerdict::Fail(_) => return failure,
    }
    if !draft.state.cluster().is_formed() {
        return StopVerdict::MayStop;
    }
    if let Err(refusal) =
        validation::validate_stop(draft.model, &draft.state.fenced_slots(), data)
    {
        return StopVerdict::Fail(refusal.to_string());
    }
    if gets_safety_backup {
        match staging::advance_staging(draft, &draft.state.fenced_slots()) {
            StopVerdict::MayStop => {}
            unfinished => return unfinished,
        }
    }
    disk_space::check(draft, restore)
}

/// Returns a member that was just launched and may soon give the cluster its quorum back, so that
/// the restore should wait for it.
fn awaited_member(
    draft: &Draft<'_>,
    restore: &Restore,
    data: CurrentDataHandling,
) -> Option<SlotName> {
    if let Some(pod) = validation::voter_that_may_restore_quorum(draft, restore) {
        return Some(pod);
    }
    let may_serve = draft.state.cluster().is_formed()
        && data != CurrentDataHandling::Reseeded
        && validation::check_no_client_is_served(
            draft.model,
            &draft.state.fenced_slots(),
        )
        .is_err();
    if !may_serve {
        return None;
    }
    validation::voters_awaiting_volume_check(draft.model).pop()
}

fn begin_stop(
    draft: &mut Draft<'_>,
    restore: &Restore,
    replaced: saving::CurrentCluster,
    is_saved: bool,
) {
    let rollback_sources = if draft.state.cluster().is_formed() {
        rollback_candidates(draft)
    } else {
        restore.rollback_sources.clone()
    };
    draft
        .state
        .cluster_mut()
        .set_rollback_sources(rollback_sources);
    draft.state.cluster_mut().note_saved(is_saved);
    saving::record_stop(draft, replaced, restore);
    draft.state.cluster_mut().apply(ClusterInput::StopMembers);
    for slot in draft.state.slots_mut().values_mut() {
        slot.clear_failures();
    }
}

/// Returns the members whose data a rollback can start from, the best one first.
///
/// Writes continue until the members stop, so this order holds only until the executors report
/// where each WAL ends. In a tie, the pod with the lowest index comes last, because it may have to
/// delete its data to start the new cluster.
fn rollback_candidates(draft: &Draft<'_>) -> Vec<MemberData> {
    let (model, state) = (draft.model, &draft.state);
    let ranking = copies::rank(model);
    let source = state.restore().and_then(Restore::member);
    let reseed_cluster = source.map(|source| source.identity.cluster_id);
    let newest_cluster = ranking
        .iter()
        .find_map(|copy| copy.live_data_volume().and(copy.cluster));
    let cluster = state
        .formed_cluster_id()
        .or(reseed_cluster)
        .or(newest_cluster);

    let mut members = Vec::new();
    for copy in ranking.iter().filter(|copy| copy.cluster == cluster) {
        let (Some(volume), Some(identity)) = (copy.live_data_volume(), copy.owner())
        else {
            continue;
        };
        let pod = volume.pod;
        // Skip pods that are leaving the service, because they are forgotten once their members
        // have stopped.
        let stays = !volume.is_retained && !pod.is_leaving() && model.target.wants(pod);
        if !stays
            || copy.access != Access::Readable
            || state.slots()[pod].stays_paused_in_restore()
        {
            continue;
        }
        let needs_answer = reseed_cluster.is_none() && !state.is_adopting();
        let progress = match model.readings(pod) {
            Some(answer) if answer.is_corrupt() => None,
            answer if needs_answer => answer.map(|answer| (0, answer.applied_index())),
            // Use the copy's last entry, because an etcd that was started without a quorum never
            // answers.
            _ => copy.last_entry_key(),
        };
        members.extend(progress.map(|progress| (progress, pod, identity)));
    }
    members.sort_by_key(|(progress, pod, _)| Reverse((*progress, *pod)));
    let source = |(_, pod, identity)| MemberData {
        slot: state.slots()[pod].id(),
        identity,
    };
    members.into_iter().map(source).collect()
}

/// Rolls the restore back if a majority of the members cannot start from the backup. An operator
/// can do the same with `plan stop restore`.
pub(super) fn roll_back_if_majority_fails(draft: &mut Draft<'_>, restore: &Restore) {
    let Some(why) = why_majority_fails(draft, restore) else {
        return;
    };
    let why = format!("{why}. The cluster is rolled back to its data from before");
    if !rollback::begin(&mut draft.state, &why) && restore.unchecked.is_some() {
        // There is nothing to roll back to, so run the check that was skipped. It reports what is
        // wrong with the backup, and a restore of `latest` moves on to another backup.
        draft.state.cluster_mut().apply(ClusterInput::CheckAgain);
    }
}

/// Returns why a majority of the initial members cannot start from the backup, or `None` if a
/// majority still can. Members that have started may have served clients, so only the failures of
/// the other members count.
fn why_majority_fails(draft: &Draft<'_>, restore: &Restore) -> Option<String> {
    if !matches!(restore.source(), Some(RestoreSource::Backup { .. })) {
        return None;
    }
    let (mut initial_members, mut failures) = (0, Vec::new());
    for (pod, slot) in draft.state.slots().iter() {
        let Some(member) = slot.membership().enrolled() else {
            continue;
        };
        initial_members += 1;
        if !member.started {
            let own = launch_config::repeated_start_failure(draft, pod)
                .map(|why| format!("{pod}: {why}"));
            failures.extend(own.or_else(|| saving::why_no_space(draft)));
        }
    }
    if initial_members - failures.len() >= quorum::majority(initial_members) {
        return None;
    }
    // Report only the first failure, since all members usually fail for the same reason.
    failures.into_iter().next()
}

/// Completes the restore once all members have joined the new cluster.
pub(super) fn complete_if_joined(draft: &mut Draft<'_>) {
    let lacks_data = |pod| restore::lacks_data(draft.model, &draft.state, pod);
    if !draft.wanted_pods().any(lacks_data) {
        draft.state.cluster_mut().apply(ClusterInput::AllJoined);
    }
}
