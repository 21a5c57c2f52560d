//! Limits how much of its Raft log etcd keeps in memory.
//!
//! etcd limits the number of entries, not their size. By default, it writes a Raft snapshot after
//! 10,000 entries, and reads all entries since the last snapshot when it starts. It also keeps
//! 5,000 entries for slow followers. With values of 1 MB, each of these would take gigabytes. The
//! executor therefore derives both numbers from its container's memory limit:
//!
//! * Snapshots are frequent enough that etcd can restart after any workload.
//! * For slow followers, etcd keeps as many entries as fit, given the size of the entries in the
//!   WAL. If clients begin to write larger entries, the executor restarts etcd with a lower number.
//!
//! `docs/development/design/member-slots.md#memory` describes what these limits cannot prevent.

use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use etcd_admin::wal;
use etcd_launch::{EtcdVersion, Refusal, Tuning};

use crate::process::container_limits::{ContainerLimits, memory_in_use};

/// The Raft log may use the container's memory limit divided by this number.
const LOG_MEMORY_DIVISOR: u64 = 4;

/// etcd's default for the maximum request size, 1.5 MiB.
const DEFAULT_MAX_REQUEST_BYTES: u64 = 3 << 19;

/// The smallest entry size in bytes that is assumed when sizing the log. Larger entries are rare.
/// If all entries are smaller, more of them would fit, but a client that then begins to write large
/// values would fill the memory within seconds.
const MIN_ASSUMED_ENTRY_BYTES: u64 = 64 << 10;

/// etcd's default for the number of entries that it keeps for slow followers.
const DEFAULT_CATCH_UP_ENTRIES: u64 = 5_000;

/// The lower bound for both entry counts. With fewer entries, a follower would need a full copy of
/// the database after each short pause.
const MIN_ENTRIES: u64 = 50;

/// How often the WAL and the memory usage are polled while there is no memory pressure.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Memory counts as exhausted at this percentage of the limit. Go stays below it for as long as
/// there is garbage to collect.
const EXHAUSTED_AT_PERCENT: u64 = 90;

/// The polling interval under memory pressure, when clients can fill the remaining memory within a
/// second or two.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of consecutive samples over which the growth of memory usage is measured.
const GROWTH_SAMPLES: usize = 10;

/// A member restarts without waiting for its time slot if this multiple of the recent memory growth
/// would reach the limit. The margin covers the second that etcd needs to stop.
const GROWTH_MARGIN: u64 = 4;

/// The length of each member's time slot for restarting etcd. The slots keep members from
/// restarting at the same time.
const RESTART_SLOT: Duration = Duration::from_secs(4);

/// The memory in bytes that the executor and an etcd without data need.
const BASE_MEMORY_BYTES: u64 = 64 << 20;

/// Refuses to start etcd if reading its WAL would exceed the container's memory limit. This can
/// happen if the WAL was written under a higher limit, or without any limit.
pub(crate) fn check_wal_fits_in_memory(data: &Path) -> Result<(), Refusal> {
    let Some(memory) = ContainerLimits::read().memory else {
        return Ok(());
    };
    let available_bytes = memory.saturating_sub(BASE_MEMORY_BYTES).max(memory / 2);
    // If the WAL cannot be read, let etcd start, since its own error describes the problem best.
    let Ok(Some(bytes)) = wal::bytes_read_at_start(data, available_bytes) else {
        return Ok(());
    };
    // Double the size, because etcd holds a second copy of an entry while it applies the entry.
    let needed_mb = ((2 * bytes + BASE_MEMORY_BYTES) >> 20).next_multiple_of(128);
    Err(Refusal::TooLittleMemory { needed_mb })
}

/// Waits until the container's memory is nearly exhausted, and enough has been written to the WAL
/// that new Raft entries can be the cause. Other causes are ignored, since a restart of etcd would
/// not remove them.
pub(crate) async fn wait_until_log_fills_memory(data: &Path) {
    let Some(memory) = ContainerLimits::read().memory else {
        return std::future::pending().await;
    };
    let initially_written = wal::bytes_ever_written(data);
    loop {
        let written = wal::bytes_ever_written(data).saturating_sub(initially_written);
        let used = memory_in_use().unwrap_or_default();
        match MemoryPressure::classify(memory, used, written) {
            MemoryPressure::Low => tokio::time::sleep(POLL_INTERVAL).await,
            MemoryPressure::High => tokio::time::sleep(FAST_POLL_INTERVAL).await,
            MemoryPressure::Exhausted => return,
        }
    }
}

/// Waits until the kernel would kill the container within seconds for lack of memory. The member
/// must then restart etcd without waiting for its time slot.
pub(crate) async fn wait_for_imminent_oom_kill(data: &Path) {
    let Some(memory) = ContainerLimits::read().memory else {
        return std::future::pending().await;
    };
    let initially_written = wal::bytes_ever_written(data);
    let mut samples = VecDeque::new();
    loop {
        let used = memory_in_use().unwrap_or_default();
        if samples.len() == GROWTH_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(used);
        let lowest = samples.iter().copied().min().unwrap_or(used);
        if is_kill_imminent(memory, lowest, used) {
            let written = wal::bytes_ever_written(data).saturating_sub(initially_written);
            if MemoryPressure::classify(memory, used, written)
                == MemoryPressure::Exhausted
            {
                return;
            }
        }
        let is_high = used >= memory / 2;
        tokio::time::sleep(if is_high {
            FAST_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        })
        .await;
    }
}

/// Whether memory usage, which has grown from `earlier` to `used`, is about to reach the limit
/// `memory`. Usage above the limit shows that the kernel does not enforce the limit, so no kill is
/// expected.
fn is_kill_imminent(memory: u64, earlier: u64, used: u64) -> bool {
    used <= memory && used + GROWTH_MARGIN * (used - earlier) >= memory
}

/// How close the Raft log has brought the container to its memory limit.
#[derive(Debug, PartialEq, Eq)]
enum MemoryPressure {
    Low,
    High,
    Exhausted,
}

impl MemoryPressure {
    fn classify(memory: u64, used: u64, written: u64) -> Self {
        if used < memory / 2 || written < memory / LOG_MEMORY_DIVISOR {
            MemoryPressure::Low
        } else if used < memory / 100 * EXHAUSTED_AT_PERCENT {
            MemoryPressure::High
        } else {
            MemoryPressure::Exhausted
        }
    }
}

/// How many Raft entries etcd may keep in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryLimits {
    /// The number of entries after which etcd writes a Raft snapshot (`--snapshot-count`).
    pub snapshot_count: u64,
    /// The number of entries that etcd keeps for slow followers. `None` if this etcd version has no
    /// flag for it, or if there is no memory limit.
    pub catch_up_entries: Option<u64>,
}

impl EntryLimits {
    /// Chooses the entry counts from the container's memory limit and the size of the entries in
    /// the current WAL.
    pub(crate) fn of(data: &Path, version: Option<EtcdVersion>, tuning: &Tuning) -> Self {
        let bytes = wal::bytes_per_entry(data).ok().flatten();
        let memory = ContainerLimits::read().memory;
        EntryLimits::choose(memory, bytes.unwrap_or_default(), version, tuning)
    }

    fn choose(
        memory: Option<u64>,
        bytes_per_entry: u64,
        version: Option<EtcdVersion>,
        tuning: &Tuning,
    ) -> Self {
        let max_entry_bytes = tuning
            .max_request_bytes
            .unwrap_or(DEFAULT_MAX_REQUEST_BYTES)
            .max(DEFAULT_MAX_REQUEST_BYTES);
        let max_snapshot_count = tuning.snapshot_count;
        let fitting_entries = |size: u64| {
            memory.map(|memory| (memory / LOG_MEMORY_DIVISOR / size).max(MIN_ENTRIES))
        };
        let has_flag = version.and_then(EtcdVersion::catch_up_flag).is_some();
        let catch_up_entries = if has_flag {
            fitting_entries(bytes_per_entry.max(MIN_ASSUMED_ENTRY_BYTES))
        } else {
            None
        };
        EntryLimits {
            snapshot_count: fitting_entries(max_entry_bytes)
                .map_or(max_snapshot_count, |count| count.min(max_snapshot_count)),
            catch_up_entries: catch_up_entries
                .map(|count| count.min(DEFAULT_CATCH_UP_ENTRIES)),
        }
    }

    /// Returns the etcd flag that sets the number of entries for slow followers, if that number is
    /// limited.
    pub(crate) fn flags(
        self,
        version: Option<EtcdVersion>,
    ) -> impl Iterator<Item = String> {
        let flag = version.and_then(EtcdVersion::catch_up_flag);
        let setting = flag.zip(self.catch_up_entries);
        setting
            .map(|(flag, count)| format!("--{flag}={count}"))
            .into_iter()
    }

    /// Waits until the WAL's entries have become so large that etcd should keep less than two
    /// thirds of the current number for slow followers.
    pub(crate) async fn wait_until_limit_is_too_high(
        self,
        data: &Path,
        version: Option<EtcdVersion>,
        tuning: &Tuning,
    ) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let current = EntryLimits::of(data, version, tuning);
            if current.catch_up_entries < self.catch_up_entries.map(|count| count / 3 * 2)
            {
                return;
            }
        }
    }
}

/// Waits until this member's next time slot for a restart begins. The slots rotate by the wall
/// clock among the `members`, and `index` is this member's position among them.
pub(crate) async fn wait_for_restart_slot(index: usize, members: usize) {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let members = u32::try_from(members.max(1)).unwrap_or(1);
    let index = u32::try_from(index).unwrap_or(0);
    let round = RESTART_SLOT * members;
    let time_in_round = Duration::from_millis(
        u64::try_from(since_epoch.unwrap_or_default().as_millis() % round.as_millis())
            .unwrap_or_default(),
    );
    let slot_start = RESTART_SLOT * index;
    let wait = match slot_start.checked_sub(time_in_round) {
        Some(wait) => wait,
        None => round - time_in_round + slot_start,
    };
    tokio::time::sleep(wait).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_memory_size_and_version() {
        let kept = |megabytes: u64, kilobytes: u64, version: &str| {
            let version = EtcdVersion::parse(version);
            let memory = (megabytes > 0).then_some(megabytes << 20);
            let kept =
                EntryLimits::choose(memory, kilobytes << 10, version, &Tuning::default());
            let flags: Vec<String> = kept.flags(version).collect();
            format!("{} {}", kept.snapshot_count, flags.join(" "))
        };
        // Without a memory limit, the defaults apply.
        assert_eq!(kept(0, 1024, "3.7.4"), "10000 ");
        assert_eq!(
            kept(1056, 1, "3.7.4"),
            "176 --snapshot-catchup-entries=4224"
        );
        assert_eq!(
            kept(8192, 1, "3.7.4"),
            "1365 --snapshot-catchup-entries=5000"
        );
        assert_eq!(
            kept(1056, 1024, "3.6.0"),
            "176 --snapshot-catchup-entries=264"
        );
        let experimental = "176 --experimental-snapshot-catchup-entries=264";
        assert_eq!(kept(1056, 1024, "3.5.14"), experimental);
        assert_eq!(kept(1056, 1024, "3.5.13"), "176 ");
        assert_eq!(kept(64, 1536, "3.7.4"), "50 --snapshot-catchup-entries=50");
    }

    #[test]
    fn larger_requests_bring_snapshots_sooner() {
        let tuning = Tuning {
            max_request_bytes: Some(8 << 20),
            ..Tuning::default()
        };
        let kept = EntryLimits::choose(Some(4096 << 20), 1024, None, &tuning);
        assert_eq!(kept.snapshot_count, 128);
    }

    #[test]
    fn only_growing_memory_leaves_no_time_for_turns() {
        assert!(is_kill_imminent(1000, 850, 900));
        assert!(is_kill_imminent(1000, 988, 991));
        assert!(!is_kill_imminent(1000, 890, 900));
        assert!(!is_kill_imminent(1000, 990, 990));
        assert!(!is_kill_imminent(1000, 1500, 2000));
    }

    #[test]
    fn only_a_log_that_has_grown_is_taken_for_the_reason() {
        assert_eq!(
            MemoryPressure::classify(1000, 400, 900),
            MemoryPressure::Low
        );
        assert_eq!(
            MemoryPressure::classify(1000, 860, 900),
            MemoryPressure::High
        );
        assert_eq!(
            MemoryPressure::classify(1000, 900, 250),
            MemoryPressure::Exhausted
        );
        assert_eq!(
            MemoryPressure::classify(1000, 990, 249),
            MemoryPressure::Low
        );
    }
}
