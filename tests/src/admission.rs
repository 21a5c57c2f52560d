//! How many tests of the whole system run at once.
//!
//! A cluster takes a tenth of a core at rest, and a third under clients, for as long as its test lasts.
//! So once all cores are busy, one more test makes all others last longer and cost more.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::scheduler::PATIENCE;

/// So many tests for each core run however busy the machine is. Others may keep it busy.
const ALWAYS_FOR_EACH_CORE: usize = 2;

/// One more test begins if the cores were idle for this share of a look.
const IDLE_SHARE: f64 = 0.2;
const A_LOOK: Duration = Duration::from_secs(1);

/// Tests begin one after the other, so that each sees the work of the one before.
static DOOR: Mutex<()> = Mutex::new(());
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// A test that runs. Each test has a thread, which ends with it.
struct Admitted;

thread_local! {
    static THIS_TEST: Admitted = Admitted::wait();
}

/// Blocks until the machine has room for this test, [`PATIENCE`] at most once it is next. A test that
/// was let in is not held up again.
pub fn wait_for_room() {
    THIS_TEST.with(|_| ());
}

impl Admitted {
    fn wait() -> Self {
        let _door = DOOR.lock().unwrap_or_else(PoisonError::into_inner);
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let started = Instant::now();
        #[expect(clippy::missing_spin_loop, reason = "`idle_share` sleeps")]
        while RUNNING.load(Ordering::Relaxed) >= ALWAYS_FOR_EACH_CORE * cores
            && idle_share().is_some_and(|share| share < IDLE_SHARE)
            && started.elapsed() < PATIENCE
        {}
        RUNNING.fetch_add(1, Ordering::Relaxed);
        Admitted
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Looks at the cores for a while. `None` if the kernel does not tell.
fn idle_share() -> Option<f64> {
    let read = || fs::read_to_string("/proc/stat").ok();
    let before = read()?;
    thread::sleep(A_LOOK);
    idle_between(&before, &read()?)
}

/// The first line of `/proc/stat` has ticks by their use. The fourth and fifth are idle ones.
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
