//! Implements `etcd.reclaim_history`: gathers the inputs for [`policy::decide`], carries out its
//! action, and records the results.
//!
//! A *round* is one run of `defragment --free-space`, which compacts all history and then
//! defragments each member.

mod policy;

use std::time::Duration;

use policy::{Action, DatabaseState, FailedRound, NoSpaceAlarm, PolicyInputs};

use super::{ask, end, is_begun};
use crate::health::{alarms, defragmenting, quorum};
use crate::model::Model;
use crate::model::alarm::AlarmKind;
use crate::model::effect::{CompactionScope, Effect, Outcome};
use crate::model::overrides::PlanName;
use crate::model::revisions::HistoryReading;
use crate::model::state::{
    AutomaticRound, Compaction, Failures, MaintenanceRequest, PersistedState, Reclaim,
    Restore, Round, Stage,
};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;

/// The requester that operators see for automatic defragmentation rounds.
pub(super) const AUTOMATIC_REQUESTER: &str = "etcd.reclaim_history";

/// The maximum age of a usable reading of etcd's revision range. An older reading could miss a
/// prefix restore that has started since.
const MAX_READING_AGE: Duration = Duration::from_secs(5);

/// A compaction may stop up to this many revisions before the requested one, if that revision is
/// not safe from etcd#22376.
const MAX_COMPACTION_SHORTFALL: i64 = 15;

/// How long it can take for a defragmentation round's compaction to show up in a reading of etcd's
/// revision range.
const ROUND_COMPACTION_DELAY: Duration = Duration::from_secs(60);

/// Compacts history, or starts a defragmentation round that frees space, if the policy calls for
/// it.
pub(super) fn advance(draft: &mut Draft<'_>) {
    if !draft.state.cluster().is_formed() {
        return;
    }
    if draft.model.target.keeps_history {
        // The revision range is not read while the option is off. Forget the last value, because a
        // later reading could not tell when a compaction happened.
        draft.state.maintenance_mut().reclaim.oldest_revision = None;
    }
    track_compaction(draft);
    track_round(draft);
    if is_round_superfluous(draft) {
        end(draft, None);
        draft.state.maintenance_mut().reclaim.round = None;
    }
    match policy::decide(&policy_inputs(draft)) {
        None => {}
        Some(Action::Compact {
            revision,
            next_from,
        }) => {
            draft.state.maintenance_mut().reclaim.compaction = Some(Compaction {
                revision,
                next_from,
                is_done: false,
                lowest_in_use: None,
            });
            let scope = CompactionScope::Before { revision };
            draft.effects.push(Effect::Compact { scope });
        }
        Some(Action::FreeSpace) => begin_round(draft),
    }
}

fn begin_round(draft: &mut Draft<'_>) {
    let now = draft.now();
    let request = MaintenanceRequest {
        pod: None,
        keep_revisions: Some(0),
        by: AUTOMATIC_REQUESTER.to_owned(),
    };
    ask(&mut draft.state, &request, now);
    let reclaim = &mut draft.state.maintenance_mut().reclaim;
    reclaim.round = Some(AutomaticRound {
        since: now,
        count: reclaim.round.map_or(0, |last| last.count) + 1,
        revision: None,
        has_failed_to_compact: false,
    });
    // The round compacts all history, so the result of an earlier compaction no longer matters.
    reclaim.compaction = None;
}

fn policy_inputs(draft: &Draft<'_>) -> PolicyInputs {
    let (model, now) = (draft.model, draft.now());
    let reclaim = &draft.state.maintenance().reclaim;
    let restore = draft.state.restore();
    let raised_alarms = alarms::raised(model);
    let alarm = nospace_alarm(draft);
    // A round blocks the policy only until it has compacted, unless NOSPACE is raised. It can then
    // wait for a member for days, while the history grows again.
    let free_space_request = draft.state.maintenance().free_space();
    let is_left_to_round =
        free_space_request.is_some_and(|it| it.compacted.is_none() || alarm.is_some());
    let is_busy = is_compacting(model)
        || is_left_to_round
        || defragmenting::busy(model, &draft.state, now).is_some()
        || restore.is_some_and(Restore::is_under_way)
        || raised_alarms
            .iter()
            .any(|alarm| alarm.kind == AlarmKind::Corrupt);
    PolicyInputs {
        is_enabled: !model.target.keeps_history,
        is_busy,
        alarm,
        has_auto_compaction: model.target.tuning.auto_compaction.is_some(),
        client_compacted_ago: reclaim.client_compacted_at.map(|at| now.since(at)),
        is_backing_off: reclaim.failures.retry_at.is_some_and(|at| now < at),
        database: database_state(draft),
        last_compaction: reclaim.compaction.filter(|last| last.is_done),
    }
}

fn nospace_alarm(draft: &Draft<'_>) -> Option<NoSpaceAlarm> {
    let model = draft.model;
    if alarms::of_members(model, &AlarmKind::NoSpace).is_empty() {
        return None;
    }
    let limit = max_size_with_headroom(model);
    let mut readings = model.all_readings();
    let newest = model
        .observed
        .revisions
        .latest()
        .map(|(_, it)| it.newest_revision);
    let last = draft.state.maintenance().reclaim.round;
    let voters = quorum::voters(&draft.state);
    Some(NoSpaceAlarm {
        has_unsafe_version: defragmenting::unsafe_version(model, voters).is_some(),
        fits_quota: readings.all(|(_, it)| it.db_size_bytes() <= limit),
        failed_round: last.map(|last| FailedRound {
            count: last.count,
            time_since_start: draft.now().since(last.since),
            has_failed_to_compact: last.has_failed_to_compact,
            has_deletions_since: last.revision.is_some() && newest > last.revision,
        }),
    })
}

fn database_state(draft: &Draft<'_>) -> Option<DatabaseState> {
    let (log, now) = (&draft.model.observed.revisions, draft.now());
    let (at, reading) = log.latest()?;
    if now.since(at) > MAX_READING_AGE || !is_from_current_cluster(&draft.state, &reading)
    {
        return None;
    }
    let (in_use, quota) = fullest_voter_usage(draft.model)?;
    Some(DatabaseState {
        quota,
        in_use,
        growth_per_minute: log.growth_per_minute(now, in_use),
        oldest_revision: reading.oldest_revision,
        newest_revision: reading.newest_revision,
        newest_old_revision: log.last_old_revision(now),
        last_backed_up_revision: reading.last_backed_up_revision,
        is_restoring_prefix: reading.is_restoring_prefix,
    })
}

/// The bytes in use and the quota of the voter that is closest to its quota.
fn fullest_voter_usage(model: &Model) -> Option<(u64, u64)> {
    let voters = quorum::voters(&model.state).into_iter();
    let sizes = voters.filter_map(|pod| {
        let launch_config = model.state.slots().get(pod)?.last_launch_config()?;
        let in_use = model.readings(pod)?.db_size_in_use_bytes();
        Some((in_use, launch_config.tuning.quota_backend_bytes))
    });
    sizes.max_by_key(|(in_use, quota)| in_use.saturating_mul(1000) / quota.max(&1))
}

/// Returns the largest database size that still leaves enough headroom under the configured quota.
fn max_size_with_headroom(model: &Model) -> u64 {
    model.target.tuning.quota_backend_bytes / 100 * alarms::ROOMY_BELOW_PERCENT
}

fn is_from_current_cluster(state: &PersistedState, reading: &HistoryReading) -> bool {
    let cluster = state.cluster().incarnation();
    cluster.is_some_and(|cluster| cluster.cluster_id == reading.cluster_id)
}

pub(super) fn is_compacting(model: &Model) -> bool {
    model.is_in_flight(|effect| matches!(effect, Effect::Compact { .. }))
}

/// Records how far the data in use has fallen since the last compaction.
fn track_compaction(draft: &mut Draft<'_>) {
    let Some(last) = &mut draft.state.maintenance_mut().reclaim.compaction else {
        return;
    };
    let Some((in_use, quota)) = fullest_voter_usage(draft.model) else {
        return;
    };
    // Record only drops of more than 1% of the quota, to limit writes to the state store.
    let is_lower = last
        .lowest_in_use
        .is_none_or(|lowest| in_use + quota / 100 < lowest);
    if last.is_done && is_lower && !is_compacting(draft.model) {
        last.lowest_in_use = Some(in_use);
    }
}

/// Records how the automatic defragmentation round ended. Cancels the round if the alarm clears or
/// the option is turned off before the round has begun its work.
fn track_round(draft: &mut Draft<'_>) {
    let model = draft.model;
    let maintenance = draft.state.maintenance_mut();
    let Some(mut automatic_round) = maintenance.reclaim.round else {
        return;
    };
    let raised = alarms::raised(model);
    let is_alarm_gone = model.all_readings().next().is_some()
        && raised.iter().all(|alarm| alarm.kind != AlarmKind::NoSpace);
    let mut is_settled = is_alarm_gone;
    if let Some(round) = maintenance.automatic_round() {
        let is_uncompacted = round
            .space
            .as_ref()
            .is_some_and(|it| it.compacted.is_none());
        let has_begun =
            !is_uncompacted || is_compacting(model) || round.steps.values().any(is_begun);
        if round.end.is_some() {
            automatic_round.has_failed_to_compact = is_uncompacted;
            // A fast writer can raise the next alarm before the scheduler sees this one clear, so a
            // round that freed enough space counts as a success too.
            is_settled |= has_freed_enough_space(round, max_size_with_headroom(model));
        } else if !has_begun && (is_alarm_gone || model.target.keeps_history) {
            maintenance.round = None;
            draft
                .state
                .overrides_mut()
                .plan_completed(PlanName::Maintenance);
            is_settled = true;
        } else {
            is_settled &= !is_uncompacted;
        }
    }
    draft.state.maintenance_mut().reclaim.round = if is_settled {
        None
    } else {
        Some(automatic_round)
    };
}

/// Whether the rest of the automatic round would pause members for no benefit, for example after
/// the quota was raised. That is so if the round has compacted, and all databases have enough space
/// for the alarm to be cleared without defragmentation.
fn is_round_superfluous(draft: &Draft<'_>) -> bool {
    let (model, state) = (draft.model, &draft.state);
    let round = state.maintenance().automatic_round();
    let Some(round) = round.filter(|round| round.end.is_none()) else {
        return false;
    };
    let is_busy = is_compacting(model) || round.steps.values().any(is_begun);
    let has_pending_step = round
        .steps
        .values()
        .any(|step| step.stage == Stage::Pending);
    let has_compacted = round
        .space
        .as_ref()
        .is_some_and(|it| it.compacted.is_some());
    // The members may be about to restart with a smaller quota, which would immediately start
    // another round.
    let fits_quota = nospace_alarm(draft).is_none_or(|alarm| alarm.fits_quota);
    let mut voters = quorum::voters(state).into_iter();
    let all_have_space =
        voters.all(|pod| alarms::seen_with_space(model, state, pod).is_some());
    has_compacted && has_pending_step && !is_busy && fits_quota && all_have_space
}

fn has_freed_enough_space(round: &Round, limit: u64) -> bool {
    let is_small = |stage: &Stage| matches!(stage, Stage::Done { size_after: Some(size), .. } if *size <= limit);
    round.space.is_some() && round.steps.values().all(|step| is_small(&step.stage))
}

/// Records a reading of etcd's revision range that started at `started_at`. If the history was compacted
/// since the previous reading, determines whether the scheduler or a client did it.
pub(crate) fn record_reading(
    model: &mut Model,
    reading: HistoryReading,
    started_at: Timestamp,
) {
    let now = model.clock;
    let is_current = now.since(started_at) <= MAX_READING_AGE;
    if !is_current || !is_from_current_cluster(&model.state, &reading) {
        return;
    }
    let in_use = fullest_voter_usage(model).map(|(in_use, _)| in_use);
    model.observed.revisions.record(now, reading, in_use);

    let maintenance = model.state.maintenance_mut();
    let is_by_round = maintenance
        .round
        .as_ref()
        .is_some_and(|round| may_have_just_compacted(round, now));
    let reclaim = &mut maintenance.reclaim;
    if reclaim
        .cluster_id
        .is_some_and(|id| id != reading.cluster_id)
    {
        *reclaim = Reclaim::default();
    }
    reclaim.cluster_id = Some(reading.cluster_id);
    if let Some(round) = &mut reclaim.round
        && started_at > round.since
    {
        round.revision.get_or_insert(reading.newest_revision);
    }
    // The first reading is only a baseline, because it does not show when its compaction happened.
    // A restored cluster starts out compacted.
    if reading.oldest_revision
        <= *reclaim
            .oldest_revision
            .get_or_insert(reading.oldest_revision)
    {
        return;
    }
    reclaim.oldest_revision = Some(reading.oldest_revision);
    if let Some(own) = &mut reclaim.compaction
        && (0..=MAX_COMPACTION_SHORTFALL)
            .contains(&(own.revision - reading.oldest_revision))
    {
        // The compaction is the scheduler's own. Its result may have been lost in a scheduler
        // restart.
        own.is_done = true;
    } else if is_by_round {
        reclaim.compaction = None;
    } else {
        reclaim.client_compacted_at = Some(now);
    }
}

fn may_have_just_compacted(round: &Round, now: Timestamp) -> bool {
    let Some(space) = &round.space else {
        return false;
    };
    // A compaction that timed out may still have happened, so fall back to the end of the round.
    let ended = space.compacted.or(round.end.as_ref().map(|end| end.at));
    ended.is_none_or(|at| now.since(at) <= ROUND_COMPACTION_DELAY)
}

/// Records the result of a preventive compaction, which the scheduler makes before NOSPACE is
/// raised.
pub(super) fn record_outcome(reclaim: &mut Reclaim, outcome: &Outcome, now: Timestamp) {
    let Some(compaction) = &mut reclaim.compaction else {
        return;
    };
    match outcome {
        Outcome::Done => {
            compaction.is_done = true;
            reclaim.failures = Failures::default();
        }
        Outcome::Failed { why } => reclaim.failures.record(why, now),
    }
}
