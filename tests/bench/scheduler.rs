//! Measures the idle scheduler's CPU use, how soon its API answers after a start, and how a slow
//! disk delays the bootstrap.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_tests::Service;
use rustix::process::Pid;

use crate::time_spent::{TICK, TimeSpent};
use crate::{Build, Goal, Row, birth};

/// How long to wait after the cluster has become healthy, so that the scheduler has no work left.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(20);

pub(crate) const IDLE_MEASUREMENT_TIME: Duration = Duration::from_secs(60);

const STARTS: usize = 7;

/// The delay that is added to each commit of the state store, to simulate a slow disk.
const SLOW_COMMIT_DELAY: Duration = Duration::from_millis(50);

pub(crate) async fn rows(build: &Build) -> Result<Vec<Row>> {
    let mut service = Service::on_agents(3).await?;
    service.use_programs_in(&build.directory);
    let (bootstrap, _) = birth::birth(&mut service).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let at_rest = measure_scheduler_cpu(&service, IDLE_MEASUREMENT_TIME).await?;
    let share = 100.0 * at_rest.cpu.div_duration_f64(at_rest.time);
    let time_to_first_response = time_to_first_response(&mut service).await?;
    drop(service);
    let slow_bootstrap = bootstrap_on_slow_disk(build).await?;
    let name = build.name;
    Ok(vec![
        Row {
            figure: format!("scheduler at rest, {name}"),
            measured: format!("{at_rest}: {share:.2} % of a core"),
            goal: Some(Goal {
                text: build.core.1,
                met: share <= build.core.0,
            }),
        },
        Row {
            figure: format!("scheduler's start to its first answer, {name}"),
            measured: format!("{} ms", time_to_first_response.as_millis()),
            goal: Some(Goal {
                text: "within a second",
                met: time_to_first_response <= Duration::from_secs(1),
            }),
        },
        Row {
            figure: format!("start to three healthy voters, 50 ms a commit, {name}"),
            measured: format!(
                "{:.2} s against {:.2} s",
                slow_bootstrap.time.as_secs_f64(),
                bootstrap.time.as_secs_f64()
            ),
            goal: None,
        },
    ])
}

/// Sleeps for `time`, and returns the elapsed time and the CPU time of the scheduler process alone.
pub(crate) async fn measure_scheduler_cpu(
    service: &Service,
    time: Duration,
) -> Result<TimeSpent> {
    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let (before, started) = (cpu_ticks(pid)?, Instant::now());
    tokio::time::sleep(time).await;
    Ok(TimeSpent {
        time: started.elapsed(),
        cpu: TICK.mul_f64(cpu_ticks(pid)? - before),
    })
}

/// Returns the user and system CPU time of a process, in clock ticks.
pub(crate) fn cpu_ticks(pid: Pid) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()))?;
    // Skip the process name, which may contain spaces.
    let (_, after_name) = stat.rsplit_once(") ").context("no process status")?;
    let mut fields = after_name.split(' ').skip(11);
    let mut next = || {
        fields
            .next()
            .context("no times")?
            .parse::<f64>()
            .map_err(anyhow::Error::from)
    };
    Ok(next()? + next()?)
}

/// Returns the median time, over several restarts, from the scheduler's start until its API
/// answers.
async fn time_to_first_response(service: &mut Service) -> Result<Duration> {
    let mut times = Vec::with_capacity(STARTS);
    for _ in 0..STARTS {
        service.kill_scheduler()?;
        let started = Instant::now();
        service.start_scheduler(None)?;
        while service.get("/v1/livez").await.is_err() {
            ensure!(started.elapsed() < SETTLE_TIME, "the API does not answer");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        times.push(started.elapsed());
    }
    times.sort();
    Ok(times[STARTS / 2])
}

/// Measures the bootstrap of a cluster with a slow state store. The delay adds up, because the
/// scheduler persists each step of the bootstrap.
async fn bootstrap_on_slow_disk(build: &Build) -> Result<TimeSpent> {
    let mut service = Service::on_agents(3).await?;
    service.use_programs_in(&build.directory);
    let delay = service.root().join("delay");
    fs::write(&delay, SLOW_COMMIT_DELAY.as_millis().to_string())?;
    service.set_variable("ETCD_SCHEDULER_SLOW_STORE", delay.display().to_string());
    Ok(birth::birth(&mut service).await?.0)
}
