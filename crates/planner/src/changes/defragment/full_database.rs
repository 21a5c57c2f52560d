//! The steps around defragmentation for a database that has reached its quota: compact
//! old revisions before, and clear the alarm after.

use std::time::Duration;

use etcd_launch::SlotName;

use super::reclaim::is_compacting;
use super::{end, has_to_wait, say, step, wait_for};
use crate::health::{alarms, defragmenting, quorum};
use crate::model::alarm::AlarmKind;
use crate::model::effect::{CompactionScope, Effect};
use crate::model::state::Stage;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// The size of live data must not change for this long before a compaction counts as
/// done. etcd confirms a compaction at once and removes the data later.
const ROOM_IS_STEADY_AFTER: Duration = Duration::from_secs(3);

/// In a cluster with constant writes the size never stops changing, so the wait ends
/// after this time.
const ROOM_IS_AWAITED_FOR: Duration = Duration::from_secs(60);

pub(super) fn is_compacted(draft: &Draft<'_>) -> bool {
    let space = draft.state.maintenance().free_space();
    space.is_none_or(|space| space.compacted.is_some())
}

/// Asks etcd to compact old revisions.
pub(super) fn compact(draft: &mut Draft<'_>, first: SlotName) {
    wait_for(draft, first);
    let Some(round) = draft.state.maintenance().open() else {
        return;
    };
    let Some(space) = round.space.clone() else {
        return;
    };
    let since = round.since;
    if is_compacting(draft.model) {
        say(draft, first, Cause::Compacting);
        return;
    }
    if !has_to_wait(draft, first, "compaction", &space.failures) {
        let scope = CompactionScope::Round {
            since,
            keep_revisions: space.keep_revisions,
            is_automatic: draft.state.maintenance().automatic_round().is_some(),
        };
        draft.effects.push(Effect::Compact { scope });
        say(draft, first, Cause::Compacting);
    }
}

/// Until when to wait for etcd to remove compacted revisions. `None` if there is nothing
/// to wait for.
pub(super) fn unsteady_room(draft: &Draft<'_>) -> Option<Timestamp> {
    let compacted = draft.state.maintenance().free_space()?.compacted?;
    let now = draft.now();
    if now.since(compacted) >= ROOM_IS_AWAITED_FOR {
        return None;
    }
    let voters = quorum::voters(&draft.state)
        .into_iter()
        .filter(|voter| draft.status(*voter).is_serving());
    let since = voters.map(|voter| {
        let seen = draft.model.seen(voter).db_bytes_in_use;
        seen.map_or(now, |(_, since)| since).max(compacted)
    });
    let steady_at = since.max()?.plus(ROOM_IS_STEADY_AFTER);
    (now < steady_at).then_some(steady_at)
}

/// Ends the round when all members are done. If space was to be freed, clears the alarm
/// first, once every database has room. The round stays open for `absent` members, but the alarm does not.
pub(super) fn finish(draft: &mut Draft<'_>, absent: &[SlotName]) {
    if draft.state.maintenance().free_space().is_none() {
        end(draft, None);
        return;
    }
    let raised = alarms::of_members(draft.model, &AlarmKind::NoSpace);
    let mut large = None;
    let mut voters = quorum::voters(&draft.state);
    voters.retain(|voter| !absent.contains(voter));
    if voters.is_empty() {
        return;
    }
    for index in voters {
        let at = match step(draft, index).stage {
            Stage::Done { at, .. } => at,
            Stage::Pending | Stage::Begun { .. } => Timestamp::default(),
        };
        // Answers from before the last alarm was cleared do not show that yet.
        let at = at.max(draft.model.observed.membership_asked.unwrap_or_default());
        let Some(answer) = defragmenting::seen_after(draft.model, index, at) else {
            let what = Cause::CheckingDatabaseSize;
            say(draft, index, what);
            return;
        };
        let quota = alarms::quota(draft.slot(index)).unwrap_or(u64::MAX);
        if answer.db_size_bytes > quota / 100 * alarms::ROOMY_BELOW_PERCENT {
            large.get_or_insert_with(|| {
                alarms::fullness(
                    index,
                    answer.db_size_bytes,
                    answer.db_size_in_use_bytes,
                    quota,
                )
            });
        }
    }
    if let (Some(fullness), false) = (large, raised.is_empty()) {
        let why = Cause::CompactionFreedTooLittle { fullness };
        end(draft, Some(why.into()));
    } else if raised.is_empty() && absent.is_empty() {
        end(draft, None);
    } else {
        alarms::disarm(draft, raised);
    }
}
