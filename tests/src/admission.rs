//! Limits how many system tests run at once.
//!
//! A test cluster uses a tenth of a core when idle, and a third under client load, for as long as
//! its test lasts. Once all cores are busy, one more test makes all the others take longer and use
//! more CPU time.

use parking_lot::Mutex;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::scheduler::PATIENCE;

/// The number of tests per core that are admitted however busy the machine is, since other
/// processes may keep it busy.
const MIN_TESTS_PER_CORE: usize = 2;

/// A further test is admitted if the cores were idle for at least this share of one measurement
/// interval.
const MIN_IDLE_SHARE: f64 = 0.2;
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);

/// Admits tests one at a time, so that each measurement includes the load of the test admitted
/// before.
static ADMISSION_LOCK: Mutex<()> = Mutex::new(());
static RUNNING_TESTS: AtomicUsize = AtomicUsize::new(0);

/// Counts a test as running until it is dropped. It is stored in a thread-local, because each test
/// has its own thread, which ends with the test.
struct AdmissionGuard;

thread_local! {
    static THIS_TEST: AdmissionGuard = AdmissionGuard::wait();
}

/// Blocks until the machine has CPU capacity for the calling test. A test that is next in line
/// waits for at most [`PATIENCE`]. Further calls from an admitted test return at once.
pub fn wait_for_cpu_capacity() {
    THIS_TEST.with(|_| ());
}

impl AdmissionGuard {
    fn wait() -> Self {
        let _guard = ADMISSION_LOCK.lock();
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let started = Instant::now();
        #[expect(clippy::missing_spin_loop, reason = "`idle_share` sleeps")]
        while RUNNING_TESTS.load(Ordering::Relaxed) >= MIN_TESTS_PER_CORE * cores
            && idle_share().is_some_and(|share| share < MIN_IDLE_SHARE)
            && started.elapsed() < PATIENCE
        {}
        RUNNING_TESTS.fetch_add(1, Ordering::Relaxed);
        AdmissionGuard
    }
}

impl Drop for AdmissionGuard {
    fn drop(&mut self) {
        RUNNING_TESTS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Measures the share of idle CPU time over one interval. Returns `None` if `/proc/stat` is
/// unavailable.
fn idle_share() -> Option<f64> {
    let read = || fs::read_to_string("/proc/stat").ok();
    let before = read()?;
    thread::sleep(MEASUREMENT_INTERVAL);
    idle_between(&before, &read()?)
}

/// Returns the share of idle CPU time between two readings of `/proc/stat`. Its first line counts
/// ticks by category, of which the fourth (idle) and the fifth (iowait) count as idle.
fn idle_between(before: &str, after: &str) -> Option<f64> {
    let ticks = |stat: &str| {
        let words = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = words.map_while(|word| word.parse().ok()).collect();
        Some((ticks.get(3)? + ticks.get(4)?, ticks.iter().sum::<f64>()))
    };
    let ((idle_before, all_before), (idle, all)) = (ticks(before)?, ticks(after)?);
    (all > all_before).then(|| (idle - idle_before) / (all - all_before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_disk_is_idle_and_stolen_time_is_not() {
        let before = "cpu  100 0 100 500 10 0 0 0 0 0\ncpu0 1 1 1 1";
        let after = "cpu  200 0 130 540 20 0 0 20 0 0\ncpu0 2 2 2 2";
        assert_eq!(idle_between(before, after), Some(0.25));
        assert_eq!(idle_between(before, before), None);
        assert_eq!(idle_between("", ""), None);
    }
}
