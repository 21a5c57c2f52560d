//! What backups cost where the database has 1 GB, beside `etcdctl snapshot save`.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use etcd_client::Client;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::{Service, programs};
use rustix::process::Pid;

use crate::Build;
use crate::data::FillValueKind;
use crate::footprint::{resident, resident_at_most};
use crate::gaps::at_rest;
use crate::measurement::{Measurement, Unit, milliseconds, seconds};
use crate::replacement::{LARGE_VOLUME_MB, start_large};
use crate::scheduler::measure_scheduler_cpu;

/// One round differs from the next by a fifth.
const ROUNDS: usize = 5;
const ROUNDS_UNDER_WRITES: usize = 3;
const PUTS: usize = 1_000;
/// The reference figure for what a backup adds to the scheduler's memory.
const PEAK_MEMORY_MB: f64 = 19.0;

/// A service with 1 GB, at rest, and the client URLs of its leader and of a follower.
pub(crate) async fn large_service(
    build: &Build,
    values: FillValueKind,
) -> Result<(Service, String, String)> {
    let host = || Host::new().root_disk(2 * LARGE_VOLUME_MB);
    let hosts = [host(), host(), host()];
    let mut service = Service::on(ClusterOptions::of(hosts)).await?;
    service.use_programs_in(&build.directory);
    start_large(&mut service, values).await?;
    wait_until_idle(&service).await?;
    let status = at_rest(&mut service).await?;
    let url = |leads: bool| {
        let pod = status.pods.iter().find(|pod| pod.leader == leads);
        let url = pod.and_then(|pod| pod.client_url.clone());
        url.context("no leader, or no follower")
    };
    Ok((service, url(true)?, url(false)?))
}

/// Within 30 s, the scheduler starts to compare the snapshots of a large database.
pub(crate) async fn wait_until_idle(service: &Service) -> Result<()> {
    const WINDOW: Duration = Duration::from_secs(35);
    for _ in 0..15 {
        if measure_scheduler_cpu(service, WINDOW).await?.cpu < WINDOW / 20 {
            return Ok(());
        }
    }
    bail!("the scheduler does not become idle")
}

/// Lets the peak of a process' resident memory start from its current size, and returns that in MB.
pub(crate) fn reset_peak(pid: Pid) -> Result<f64> {
    let megabytes = resident(pid)?;
    fs::write(format!("/proc/{}/clear_refs", pid.as_raw_nonzero()), "5")?;
    Ok(megabytes)
}

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let (mut service, leader, follower) =
        large_service(build, FillValueKind::Json).await?;
    let operator = service.command_line()?;

    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let at_rest = reset_peak(pid)?;
    let file = service.root().join("snapshot.db");
    let (mut by_hand, mut read, mut stored) = (vec![], vec![], vec![]);
    let mut peaks = Vec::new();
    for _ in 0..ROUNDS {
        by_hand.push(save_by_hand(&follower, &file)?);
        reset_peak(pid)?;
        read.push(save(&service, &file).await?);
        let started = Instant::now();
        operator.succeed("backup create").await?;
        stored.push(started.elapsed());
        peaks.push(resident_at_most(pid)? - at_rest);
        eprintln!("snapshots: {by_hand:?} {read:?} {stored:?}");
    }

    let (mut idle, mut busy) = (vec![], vec![]);
    for _ in 0..ROUNDS_UNDER_WRITES {
        put(&leader, &mut idle).await?;
        let backup = tokio::spawn({
            let operator = service.command_line()?;
            async move { operator.succeed("backup create").await }
        });
        while !backup.is_finished() {
            put(&leader, &mut busy).await?;
        }
        backup.await??;
    }
    let [idle, busy] = [idle, busy].map(p99);

    let encrypted = encrypted_backups(&mut service, &follower, &file).await?;
    let against_etcdctl = |figure: &str, times: &[Duration]| {
        Measurement::from_durations(figure, times)
            .with_baseline("`etcdctl snapshot save`", seconds(&by_hand))
            .with_goal_near(1.1)
    };
    Ok(vec![
        against_etcdctl("Snapshot through the API", &read),
        against_etcdctl("Backup", &stored),
        encrypted,
        Measurement::new(
            "Scheduler's peak memory during a backup, above rest",
            Unit::Megabytes,
            peaks,
        )
        .with_goal_near(PEAK_MEMORY_MB),
        Measurement::new(
            "Write latency (p99) during a backup",
            Unit::Milliseconds,
            milliseconds(&[busy]),
        )
        .with_baseline("without a backup", milliseconds(&[idle])),
    ])
}

async fn encrypted_backups(
    service: &mut Service,
    follower: &str,
    file: &Path,
) -> Result<Measurement> {
    // The bytes 0 to 31.
    let key =
        "AGE-SECRET-KEY-1QQQSYQCYQ5RQWZQFPG9SCRGWPUGPZYSNZS23V9CCRYDPK8QARC0SWRYDWG";
    let credentials = service.root().join("credentials");
    fs::write(&credentials, format!("AGE_SECRET_KEY={key}\n"))?;
    service.set_option("backup", "credentials", serde_json::json!(credentials));
    service.kill_scheduler()?;
    service.start_scheduler(None)?;
    wait_until_idle(service).await?;
    at_rest(service).await?;
    let operator = service.command_line()?;
    let (mut by_hand, mut times) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        by_hand.push(save_by_hand(follower, file)?);
        let started = Instant::now();
        let said = operator.succeed("backup create --json").await?;
        times.push(started.elapsed());
        ensure!(said.contains(".age"), "not encrypted: {said}");
    }
    Ok(Measurement::from_durations("Encrypted backup", &times)
        .with_baseline("`etcdctl snapshot save`", seconds(&by_hand))
        .with_goal_near(1.2))
}

pub(crate) fn save_by_hand(url: &str, file: &Path) -> Result<Duration> {
    // It refuses to overwrite one, depending on its version.
    let _ = fs::remove_file(file);
    let started = Instant::now();
    let saved = Command::new(programs::etcd_directory()?.join("etcdctl"))
        .env("ETCDCTL_API", "3")
        .arg(format!("--endpoints={url}"))
        .args(["snapshot", "save"])
        .arg(file)
        .output()?;
    ensure!(saved.status.success(), "{saved:?}");
    Ok(started.elapsed())
}

async fn save(service: &Service, file: &Path) -> Result<Duration> {
    let started = Instant::now();
    let mut answer = service.begin_get("/v1/snapshot").await?;
    let mut file = File::create(file)?;
    while let Some(piece) = answer.chunk().await? {
        file.write_all(&piece)?;
    }
    file.sync_all()?;
    Ok(started.elapsed())
}

async fn put(url: &str, times: &mut Vec<Duration>) -> Result<()> {
    let mut client = Client::connect([url], None).await?;
    for number in 0..PUTS {
        let started = Instant::now();
        client.put("key", number.to_string(), None).await?;
        times.push(started.elapsed());
    }
    Ok(())
}

pub(crate) fn p99(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() * 99 / 100]
}
