//! Measures wall-clock time and CPU time. CPU time varies less when other virtual machines share
//! the host's CPUs.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The clock tick in which `/proc` reports CPU time. It is the same on every Linux system.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// The wall-clock time and the CPU time that an operation has taken.
#[derive(Clone, Copy)]
pub(crate) struct TimeSpent {
    pub(crate) time: Duration,
    /// The CPU time. `Stopwatch` measures it for the whole machine, because the etcd members are
    /// not children of this process.
    pub(crate) cpu: Duration,
}

/// Measures the wall-clock time and the whole machine's CPU time since `start` was called.
pub(crate) struct Stopwatch {
    started: Instant,
    machine_cpu_time: Duration,
}

impl Stopwatch {
    pub(crate) fn start() -> Result<Self> {
        Ok(Stopwatch {
            machine_cpu_time: machine_cpu_time()?,
            started: Instant::now(),
        })
    }

    pub(crate) fn spent(&self) -> Result<TimeSpent> {
        Ok(TimeSpent {
            time: self.started.elapsed(),
            cpu: machine_cpu_time()?.saturating_sub(self.machine_cpu_time),
        })
    }
}

impl fmt::Display for TimeSpent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (time, cpu) = (self.time.as_secs_f64(), self.cpu.as_secs_f64());
        write!(f, "{time:.1} s, {cpu:.1} s of CPU")
    }
}

fn machine_cpu_time() -> Result<Duration> {
    parse_machine_cpu_time(&std::fs::read_to_string("/proc/stat")?)
        .context("no times in /proc/stat")
}

fn parse_machine_cpu_time(stat: &str) -> Option<Duration> {
    let ticks = stat.lines().next()?.split_whitespace().skip(1);
    let ticks: Vec<u64> = ticks.map(|it| it.parse().ok()).collect::<Option<_>>()?;
    let [user, nice, system, _idle, _iowait, irq, softirq, ..] = ticks[..] else {
        return None;
    };
    let milliseconds = u64::try_from(TICK.as_millis()).ok()?;
    Some(Duration::from_millis(
        (user + nice + system + irq + softirq) * milliseconds,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_and_the_work_of_other_machines_do_not_count() {
        let stat = "cpu  100 10 20 9000 9000 3 4 9000 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n";
        assert_eq!(
            parse_machine_cpu_time(stat),
            Some(Duration::from_millis(1_370))
        );
        assert_eq!(parse_machine_cpu_time("cpu  1 2\n"), None);
    }
}
