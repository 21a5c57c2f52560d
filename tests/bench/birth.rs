//! How long a birth takes: "scheduler starts with ready agents" to "three
//! healthy voters", against three bare etcd processes.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use etcd_tests::{Service, service};

use crate::measurement::{Measurement, seconds};
use crate::time_spent::{Stopwatch, TimeSpent};
use crate::timeline::{self, Timeline};
use crate::{Build, bare_etcd};

/// Enough for a median that one slow election does not move.
const ROUNDS: usize = 10;

/// How exact a figure can be. Shorter would take time from what is measured.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The births of one build, or the bare ones.
pub(crate) struct Births {
    pub(crate) name: &'static str,
    pub(crate) times: Vec<TimeSpent>,
    /// None for bare ones, which have no scheduler to tell.
    pub(crate) timelines: Vec<Timeline>,
}

/// The bare ones, and each build: by turns, so that a busy minute hits all alike.
async fn measure(builds: &[Build]) -> Result<Vec<Births>> {
    let bare = bare_etcd::WAYS.map(|(name, _)| name);
    let mut births: Vec<Births> = bare
        .into_iter()
        .chain(builds.iter().map(|build| build.name))
        .map(|name| Births {
            name,
            times: Vec::new(),
            timelines: Vec::new(),
        })
        .collect();
    for round in 1..=ROUNDS {
        let (bare, ours) = births.split_at_mut(bare_etcd::WAYS.len());
        for (number, (build, births)) in builds.iter().zip(ours).enumerate() {
            let mut service = Service::on_agents(3).await?;
            service.use_programs_in(&build.directory);
            if number == 0 {
                for (births, (_, pause)) in bare.iter_mut().zip(bare_etcd::WAYS) {
                    births.times.push(bare_etcd::birth(&service, pause).await?);
                }
            }
            let (taken, timeline) = birth(&mut service).await?;
            births.times.push(taken);
            births.timelines.push(timeline);
        }
        let newest: Vec<String> = births
            .iter()
            .filter_map(|births| Some((births.name, births.times.last()?)))
            .map(|(name, time)| format!("{name}: {} ms", time.time.as_millis()))
            .collect();
        eprintln!("round {round} of {ROUNDS}: {}", newest.join("; "));
    }
    Ok(births)
}

/// One birth of a service whose agents are ready.
pub(crate) async fn birth(service: &mut Service) -> Result<(TimeSpent, Timeline)> {
    let start = SystemTime::now();
    let (started, stopwatch) = (Instant::now(), Stopwatch::start()?);
    service.start_scheduler(None)?;
    let mut last = String::from("no answer");
    while started.elapsed() < service::PATIENCE {
        match service.status().await {
            Ok(status) if service::is_healthy(&status) => {
                let taken = stopwatch.spent()?;
                let log = std::fs::read_to_string(service.scheduler_log())?;
                let timeline = timeline::read(&log, start, taken.time)
                    .context("the scheduler's log lacks a step of the birth")?;
                return Ok((taken, timeline));
            }
            Ok(status) => last = service::summary(&status),
            Err(error) => last = format!("{error:#}"),
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    bail!(
        "no healthy cluster; last seen: {last}\n{}",
        service.end_of_log()
    )
}

/// Medians, the ratio of ours to the bare ones, and where the time goes.
pub(crate) async fn rows(builds: &[Build]) -> Result<Vec<Measurement>> {
    let births = measure(builds).await?;
    let (bare, ours) = births.split_at(bare_etcd::WAYS.len());
    let mut rows = Vec::new();
    for ours in ours {
        for bare in bare {
            let start = Measurement::from_durations(
                "From the scheduler's start to three healthy voters",
                &ours.durations(),
            );
            rows.push(
                start
                    .with_baseline(bare.name, seconds(&bare.durations()))
                    .with_goal_near(6.7),
            );
        }
        rows.extend(timeline::rows(ours));
    }
    Ok(rows)
}

impl Births {
    fn durations(&self) -> Vec<Duration> {
        self.times.iter().map(|spent| spent.time).collect()
    }
}
