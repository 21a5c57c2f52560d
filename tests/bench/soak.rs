//! Checks that the scheduler leaks no memory, file descriptors or tasks during half an hour of
//! routine work.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::backups::{BackupList, BackupState};
use etcd_tests::{Service, etcd, tls};
use serde_json::json;
use tokio::time::sleep;

use crate::Build;
use crate::footprint::resident;
use crate::measurement::{Measurement, Unit};

const DURATION: Duration = Duration::from_secs(30 * 60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const RESTART_INTERVAL: Duration = Duration::from_secs(100);
const KEYS: u64 = 500;
const POLLED_PATHS: [&str; 5] =
    ["/v1/status", "/v1/health", "/v1/events", "/v1/doctor", "/"];

/// The minimum number of backups that must complete during the soak test. A backup may fail while
/// its member restarts, but the test proves nothing without the load of backups.
const MIN_BACKUPS: usize = 25;

const SAMPLED_METRICS: [(&str, Unit); 4] = [
    ("Resident memory", Unit::Megabytes),
    ("File descriptors", Unit::Count),
    ("Async tasks", Unit::Count),
    ("Threads", Unit::Count),
];

/// One value for each entry of [`SAMPLED_METRICS`], in the same order.
type Sample = [f64; 4];

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let mut service = Service::on_agents(3).await?;
    service.use_programs_in(&build.directory);
    tls::switch_on(&mut service);
    let store = service.root().join("store");
    fs::create_dir(&store)?;
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}", store.display())),
    );
    service.set_option("backup", "schedule", json!("60"));
    service.set_option("backup", "continuous", json!(true));
    service.start_scheduler(None)?;
    let status = service.wait_until_healthy().await?;

    let mut backups = BTreeSet::new();
    let thirds = tokio::select! {
        thirds = sample_thirds(&service) => thirds,
        error = poll(&service, &mut backups) => error.map(|()| Vec::new()),
        error = write(&status) => error.map(|()| Vec::new()),
        error = restart_members(&service) => error.map(|()| Vec::new()),
    }?;
    ensure!(
        backups.len() >= MIN_BACKUPS,
        "only {} backups were taken",
        backups.len()
    );

    let rows = SAMPLED_METRICS
        .into_iter()
        .enumerate()
        .map(|(index, (figure, unit))| {
            let of_third =
                |third: usize| thirds[third].iter().map(move |sample| sample[index]);
            let row = Measurement::new(
                format!("{figure} in the last 10 minutes"),
                unit,
                of_third(2),
            )
            .with_baseline("the 10 minutes before", of_third(1));
            let is_steady = row.ratio().is_some_and(|ratio| (ratio - 1.0).abs() <= 0.1);
            row.with_goal("within 10 %", is_steady)
        });
    Ok(rows.collect())
}

/// Samples the scheduler throughout the soak test, and returns the samples of each third of it.
async fn sample_thirds(service: &Service) -> Result<Vec<Vec<Sample>>> {
    let mut thirds = Vec::new();
    for _ in 0..3 {
        let (started, mut samples) = (Instant::now(), Vec::new());
        while started.elapsed() < DURATION / 3 {
            samples.push(sample(service).await?);
            sleep(SAMPLE_INTERVAL).await;
        }
        thirds.push(samples);
    }
    Ok(thirds)
}

async fn sample(service: &Service) -> Result<Sample> {
    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let entries = |name: &str| -> Result<f64> {
        Ok(
            fs::read_dir(format!("/proc/{}/{name}", pid.as_raw_nonzero()))?.count()
                as f64,
        )
    };
    let (_, metrics) = service.get("/v1/metrics/prometheus").await?;
    let tasks = metrics
        .lines()
        .find_map(|line| line.strip_prefix("etcd_scheduler_async_tasks "));
    let tasks = tasks
        .context("the metrics have no number of tasks")?
        .parse()?;
    Ok([resident(pid)?, entries("fd")?, tasks, entries("task")?])
}

/// Polls the API as monitoring systems and an open web UI do, and collects the IDs of complete
/// backups. Runs until an error occurs.
async fn poll(service: &Service, backups: &mut BTreeSet<String>) -> Result<()> {
    loop {
        for path in POLLED_PATHS {
            let (status, _) = service.get(path).await?;
            ensure!(!status.is_client_error(), "{path}: {status}");
        }
        let list: BackupList =
            serde_json::from_str(&service.get("/v1/backups").await?.1)?;
        let complete = list
            .backups
            .into_iter()
            .filter(|backup| backup.state == BackupState::Complete);
        backups.extend(complete.map(|backup| backup.id));
        sleep(POLL_INTERVAL).await;
    }
}

/// Keeps overwriting a fixed set of keys, and compacts their history so that the database does not
/// grow. Runs until an error occurs.
async fn write(status: &ServiceStatus) -> Result<()> {
    let mut client = etcd::client(status).await?;
    let mut revisions = 0_u64;
    loop {
        // A write may fail while its member restarts.
        if let Ok(put) = client
            .put(format!("/soak/{}", revisions % KEYS), vec![7; 200], None)
            .await
        {
            revisions += 1;
            if revisions.is_multiple_of(2 * KEYS) {
                let newest = put.header().context("a put has no header")?.revision();
                let _ = client
                    .compact(newest.saturating_sub_unsigned(KEYS), None)
                    .await;
            }
        }
        sleep(WRITE_INTERVAL).await;
    }
}

/// Restarts one member after another at a fixed interval. Runs until an error occurs.
async fn restart_members(service: &Service) -> Result<()> {
    let operator = service.command_line()?;
    for pod in (0..3).cycle() {
        sleep(RESTART_INTERVAL).await;
        operator
            .succeed(&format!("pod restart etcd-{pod} --wait"))
            .await?;
    }
    Ok(())
}
