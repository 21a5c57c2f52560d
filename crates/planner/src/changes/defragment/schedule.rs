//! Scheduled rounds: as often as the target wants, for members whose database has enough
//! room to free.

use std::time::Duration;

use crate::health::{defragmenting, quorum};
use crate::model::state::{Round, Step};
use crate::model::target::DefragmentWhen;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;

/// The name under which operators see scheduled rounds.
pub(super) const BY_SCHEDULE: &str = "etcd.defragment_every";

pub(super) const BY_CRON: &str = "etcd.defragment_schedule";

/// A night's round that was missed must not pause members during the day.
const SKIPPED_AFTER: Duration = Duration::from_secs(3600);

/// Begins a round if one is due and would free enough room.
pub(super) fn begin_round(draft: &mut Draft<'_>) {
    let Some(when) = draft.model.target.defragment else {
        draft.state.maintenance_mut().looked = None;
        return;
    };
    if !draft.state.cluster().is_formed() {
        return;
    }
    let now = draft.now();
    let looked = *draft.state.maintenance_mut().looked.get_or_insert(now);
    let schedule = draft.model.target.defragment_schedule.as_deref();
    let (looked, calendar) = (draft.model.to_calendar(looked), draft.calendar());
    let missed = calendar.0.saturating_sub(SKIPPED_AFTER.as_secs() * 1000);
    let due = match schedule {
        None => Some(looked.plus(Duration::from_millis(when.every_ms)).0),
        Some(schedule) => (draft.model.next_due)(schedule, looked.0, missed),
    };
    let Some(due) = due.map(Timestamp) else {
        return;
    };
    if calendar < due {
        draft.wake_in(due.since(calendar));
        return;
    }
    if draft.state.maintenance().open().is_some() {
        return;
    }
    let voters = quorum::voters(&draft.state);
    let mut steps = std::collections::BTreeMap::new();
    for index in &voters {
        // If a member's size is unknown, the check is repeated later.
        let Some(answer) = draft.model.readings(*index) else {
            return;
        };
        let is_safe = defragmenting::unsafe_version(draft.model, [*index]).is_none();
        if is_safe
            && is_worth_it(answer.db_size_bytes(), answer.db_size_in_use_bytes(), when)
        {
            steps.insert(*index, Step::default());
        }
    }
    draft.state.maintenance_mut().looked = Some(now);
    if !steps.is_empty() {
        draft.state.maintenance_mut().round = Some(Round {
            since: now,
            by: schedule.map_or(BY_SCHEDULE, |_| BY_CRON).to_owned(),
            space: None,
            steps,
            end: None,
        });
    }
}

fn is_worth_it(size: u64, in_use: u64, when: DefragmentWhen) -> bool {
    let free = size.saturating_sub(in_use);
    size >= when.from_bytes && free >= size / 100 * when.free_percent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_worth_it() {
        #[track_caller]
        fn check(size: u64, in_use: u64, expected: bool) {
            let when = DefragmentWhen {
                every_ms: 1,
                free_percent: 45,
                from_bytes: 1000,
            };
            assert_eq!(
                is_worth_it(size, in_use, when),
                expected,
                "{in_use} of {size}"
            );
        }
        check(1000, 551, false);
        check(1000, 550, true);
        check(999, 0, false);
        check(10_000, 1, true);
        // etcd may measure the two sizes at different moments.
        check(1000, 1001, false);
    }
}
