//! Decides when the scheduler must commit a Raft entry to unblock a member that is catching up.
//!
//! A member that was away for a long time receives a snapshot from the leader. etcd counts that
//! snapshot as applied only when the next entry is committed (seen in 3.5.36, 3.6.17 and 3.7.4). If
//! the member was behind by more than [`MAX_UNAPPLIED_ENTRIES`] entries, it refuses writes until then, and
//! a member that has just started does not even open its client port. In a cluster without other
//! writes, this would never end.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_launch::SlotName;
use etcd_planner::model::observed::Probe;
use tokio::time::Instant;

/// etcd refuses writes while more than this many entries are committed but not yet applied.
const MAX_UNAPPLIED_ENTRIES: u64 = 5_000;

/// How often the scheduler commits a Raft entry to unblock a member that has caught up by snapshot.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Tracks which members may be blocked until the next Raft entry is committed.
#[derive(Default)]
pub(super) struct UnblockingCommits {
    may_be_blocked: BTreeMap<SlotName, bool>,
    last_commit_at: Option<Instant>,
}

impl UnblockingCommits {
    pub(super) fn record_probe(&mut self, pod: SlotName, probe: &Probe) {
        let may_wait = probe.answer.as_ref().map_or(true, |answer| {
            answer.raft_index.saturating_sub(answer.raft_applied_index)
                > MAX_UNAPPLIED_ENTRIES
        });
        self.may_be_blocked.insert(pod, may_wait);
    }

    /// Whether a Raft entry should be committed now for one of the running members. Returns `true`
    /// at most once per interval.
    pub(super) fn is_due(&mut self, running: &[(SlotName, String)]) -> bool {
        let is_awaited = running
            .iter()
            .any(|(pod, _)| self.may_be_blocked.get(pod).is_some_and(|it| *it));
        let is_due = is_awaited
            && self
                .last_commit_at
                .is_none_or(|asked| asked.elapsed() >= COMMIT_INTERVAL);
        if is_due {
            self.last_commit_at = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn who_may_wait() {
        let probes = samples::healthy_model().seen_by_slot(|seen| seen.probe().cloned());
        let healthy = &probes[&SlotName::of(0)];
        let mut silent = healthy.clone();
        silent.answer = Err("connection refused".into());
        let mut behind = healthy.clone();
        behind.answer.as_mut().unwrap().raft_index += MAX_UNAPPLIED_ENTRIES + 100;

        let running = [(SlotName::of(0), String::new())];
        let is_due = |probe: &Probe, running| {
            let mut next_entry = UnblockingCommits::default();
            next_entry.record_probe(SlotName::of(0), healthy);
            next_entry.record_probe(SlotName::of(0), probe);
            let is_due = next_entry.is_due(running);
            assert!(!next_entry.is_due(running), "an entry for every question");
            is_due
        };
        assert!(!is_due(healthy, &running));
        assert!(is_due(&silent, &running));
        assert!(is_due(&behind, &running));
        assert!(!is_due(&silent, &[]), "it was told to stop");
    }
}
