//! The warning about a database that is near its quota.

use etcd_backup_service::DatabaseUsage;
use etcd_planner::health::alarms::{COMPACT_FROM_PERCENT, megabytes};

use crate::adapters::members::database_usage;
use crate::state::published::Published;

/// From this share of the quota on, `status` warns.
const WARNS_FROM_PERCENT: u64 = 80;

fn percent(usage: &DatabaseUsage) -> u64 {
    usage.file * 100 / usage.quota.max(1)
}

/// Names the fullest member. Everyone who may read the status sees this, so it names no key and no prefix.
pub(super) fn warning(published: &Published) -> Option<String> {
    // An automatic compaction leaves a large file, whose space etcd reuses.
    let has_compacted = !published.target.keeps_history
        && published.state.maintenance().reclaim.compaction.is_some();
    let is_at_risk = |usage: &DatabaseUsage| {
        !has_compacted || usage.in_use * 100 >= usage.quota * COMPACT_FROM_PERCENT
    };
    let fullest = database_usage(published)
        .filter(is_at_risk)
        .max_by_key(percent)?;
    if percent(&fullest) < WARNS_FROM_PERCENT {
        return None;
    }
    Some(format!(
        "The database of {} fills {} % of etcd.quota ({} MB, {} MB in use). `usage` shows what fills it",
        fullest.pod,
        percent(&fullest),
        megabytes(fullest.quota),
        megabytes(fullest.in_use),
    ))
}

#[cfg(test)]
mod tests {
    use etcd_launch::SlotName;
    use etcd_planner::model::state::Compaction;

    use super::*;
    use crate::samples;

    fn filled(percent: u64) -> Option<String> {
        let mut published = samples::published(&samples::healthy_model());
        let quota = database_usage(&published).next().unwrap().quota;
        let probe = published.probes.get_mut(&SlotName::of(1)).unwrap();
        let answer = probe.answer.as_mut().unwrap();
        answer.db_size_bytes = (quota * percent).div_ceil(100);
        answer.db_size_in_use_bytes = answer.db_size_bytes;
        warning(&published)
    }

    #[test]
    fn status_warns_from_80_percent_on() {
        assert!(filled(79).is_none());
        let warning = filled(80).unwrap();
        assert!(
            warning.starts_with("The database of etcd-1 fills 80 %"),
            "{warning}"
        );
    }

    #[test]
    fn a_large_file_with_free_space_is_no_risk_while_history_is_reclaimed() {
        let mut published = samples::published(&samples::healthy_model());
        let quota = database_usage(&published).next().unwrap().quota;
        let probe = published.probes.get_mut(&SlotName::of(1)).unwrap();
        let answer = probe.answer.as_mut().unwrap();
        (answer.db_size_bytes, answer.db_size_in_use_bytes) = (quota / 10 * 9, quota / 2);
        assert!(warning(&published).is_some());

        published.state.edit_maintenance().reclaim.compaction = Some(Compaction {
            revision: 2,
            next_from: 4,
            is_done: true,
            lowest_in_use: None,
        });
        for keeps_history in [false, true] {
            published.target.keeps_history = keeps_history;
            assert_eq!(warning(&published).is_some(), keeps_history);
        }
    }
}
