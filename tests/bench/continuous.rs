//! Measures the overhead of the continuous backup with a 1 GB database, and how fast a recovery
//! point is built, compared with replaying the changes into etcd.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::backups::BackupList;
use etcd_client::{Client, KvClient};
use etcd_local::addresses::Lease;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::{Service, programs};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::Build;
use crate::backups::{large_service, p99};
use crate::data::FillValueKind;
use crate::footprint::{resident, resident_at_most};
use crate::measurement::{Measurement, Unit, milliseconds, seconds};

/// The number of rounds with the continuous backup, and also without it. The p99 latency varies
/// between identical rounds by more than the goal allows, so many short rounds alternate.
const ROUNDS: usize = 11;
/// At 1,000 writes per second a round lasts 11 s, long enough for the backup to store a segment
/// during each round.
const WRITES_PER_ROUND: usize = 11_000;
const CHANGES: usize = 1_000_000;
const REPLAYED_CHANGES: usize = 50_000;
const WRITERS: usize = 200;
const SEGMENTS_PER_WEEK: u64 = 60_000;

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let (mut service, leader, _) = large_service(build, FillValueKind::Json).await?;
    let client = Client::connect([leader], None).await?.kv_client();
    let store = service.root().join("store");
    fs::create_dir(&store)?;
    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let idle_memory = resident(pid)?;
    fs::write(format!("/proc/{}/clear_refs", pid.as_raw_nonzero()), "5")?;
    set_backup_option(
        &service,
        &format!("store=file://{} --set backup.verify=false", store.display()),
    )
    .await?;

    let (mut p99_with_backup, mut p99_without_backup) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        set_backup_option(&service, "continuous=false").await?;
        p99_without_backup.push(steady_p99(&client).await?);
        set_backup_option(&service, "continuous=true").await?;
        wait_until_recoverable(&service, &client).await?;
        p99_with_backup.push(steady_p99(&client).await?);
        eprintln!("p99 with {p99_with_backup:.1?}, without {p99_without_backup:.1?}");
    }

    let moved_store = store.with_extension("away");
    fs::rename(&store, &moved_store)?;
    // Random bytes, which do not compress.
    let mut value = vec![0; 100_000];
    for _ in 0..1_000 {
        fastrand::fill(&mut value);
        client.clone().put("large", &value[..], None).await?;
    }
    sleep(Duration::from_secs(10)).await;
    fs::rename(&moved_store, &store)?;
    wait_until_recoverable(&service, &client).await?;
    let memory = resident_at_most(pid)? - idle_memory;
    eprintln!("{memory:.1} MB above rest");

    service.command_line()?.succeed("backup create").await?;
    write_changes(&client).await?;
    let revision = wait_until_recoverable(&service, &client).await?;
    fs::write(format!("/proc/{}/clear_refs", pid.as_raw_nonzero()), "5")?;
    let started = Instant::now();
    let built = service
        .command_line()?
        .succeed(&format!("backup keys --revision {revision} --limit 0"))
        .await?;
    let (build_time, build_memory) =
        (started.elapsed(), resident_at_most(pid)? - idle_memory);
    ensure!(built.contains(&format!("Revision: {revision}.")), "{built}");
    let replay_time = replay(&service)
        .await?
        .mul_f64(CHANGES as f64 / REPLAYED_CHANGES as f64);

    let before = start_and_list(&mut service).await?;
    let folder = store.join("etcd@segments/earlier");
    fs::create_dir(&folder)?;
    for number in 0..SEGMENTS_PER_WEEK {
        let at_ms = number * 10_000;
        fs::write(
            folder.join(format!("{number:019}-{number}-{at_ms}-{at_ms}-0.gz")),
            "",
        )?;
    }
    let after = start_and_list(&mut service).await?;
    let [start, list] = [0, 1].map(|it| after[it].saturating_sub(before[it]));

    let added_time_row = |what: &str, time: Duration| {
        Measurement::from_durations(
            format!("Time that 60,000 segments add to {what}"),
            &[time],
        )
        .with_goal("at most 1 s", time <= Duration::from_secs(1))
    };
    Ok(vec![
        Measurement::new(
            "Write latency (p99) at 1,000 writes per second",
            Unit::Milliseconds,
            milliseconds(&p99_with_backup),
        )
        .with_baseline(
            "without a continuous backup",
            milliseconds(&p99_without_backup),
        )
        .with_goal_near(1.3),
        Measurement::new(
            "Scheduler's peak memory while recording, above rest",
            Unit::Megabytes,
            [memory],
        )
        .with_goal_near(35.0),
        Measurement::from_durations(
            "A recovery point from one million changes, built and read",
            &[build_time],
        )
        .with_baseline(
            "replay into one etcd, extrapolated from 50,000 changes",
            seconds(&[replay_time]),
        )
        .with_goal_near(42.0 / 1076.0),
        Measurement::new(
            "Scheduler's peak memory for that point, above rest",
            Unit::Megabytes,
            [build_memory],
        ),
        added_time_row("a scheduler's start", start),
        added_time_row("`backup list`", list),
    ])
}

async fn set_backup_option(service: &Service, option: &str) -> Result<()> {
    let command = format!("update start --set backup.{option}");
    service.command_line()?.succeed(&command).await.map(drop)
}

/// Waits until the continuous backup can recover etcd's current revision, and returns that
/// revision.
async fn wait_until_recoverable(service: &Service, client: &KvClient) -> Result<i64> {
    let answer = client.clone().get("none", None).await?;
    let (revision, started) = (
        answer.header().context("no header")?.revision(),
        Instant::now(),
    );
    // `backup show --revision` makes the scheduler store the open segment early. The command fails
    // until a full backup exists, so its exit code is ignored.
    service
        .command_line()?
        .run(&format!("backup show --revision {revision}"))
        .await?;
    loop {
        let list: BackupList =
            serde_json::from_str(&service.get("/v1/backups").await?.1)?;
        if list
            .recoverable
            .iter()
            .any(|it| it.last_revision >= revision)
        {
            return Ok(revision);
        }
        ensure!(
            started.elapsed() < PATIENCE,
            "revision {revision} is not stored"
        );
        sleep(LOOK_AGAIN).await;
    }
}

async fn write_change(client: &mut KvClient, number: usize) -> Result<()> {
    let key = format!("/changed/{}", number % 100_000);
    client.put(key, format!("{number:0100}"), None).await?;
    Ok(())
}

async fn steady_p99(client: &KvClient) -> Result<Duration> {
    let (mut puts, mut ticks) = (JoinSet::new(), interval(Duration::from_millis(1)));
    for number in 0..WRITES_PER_ROUND {
        let (due, mut client) = (ticks.tick().await, client.clone());
        puts.spawn(async move {
            write_change(&mut client, number)
                .await
                .map(|()| due.elapsed())
        });
    }
    Ok(p99(puts
        .join_all()
        .await
        .into_iter()
        .collect::<Result<_>>()?))
}

async fn write_changes(client: &KvClient) -> Result<()> {
    let mut writers = JoinSet::new();
    for first in 0..WRITERS {
        let mut client = client.clone();
        writers.spawn(async move {
            for number in (first..CHANGES).step_by(WRITERS) {
                write_change(&mut client, number).await?;
            }
            Ok(())
        });
    }
    writers.join_all().await.into_iter().collect()
}

/// Writes `REPLAYED_CHANGES` changes one after another into a new single-member etcd, and returns
/// how long that took.
async fn replay(service: &Service) -> Result<Duration> {
    let lease = Lease::take()?;
    let [url, peer] =
        [2379, 2380].map(|port| format!("http://{}", lease.address(1, port)));
    let _etcd = tokio::process::Command::new(programs::etcd_directory()?.join("etcd"))
        .args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
        ])
        .args(["--listen-peer-urls", &peer, "--data-dir"])
        .arg(service.root().join("replay"))
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let (mut client, started) = (
        Client::connect([url], None).await?.kv_client(),
        Instant::now(),
    );
    while let Err(why) = write_change(&mut client, 0).await {
        ensure!(started.elapsed() < PATIENCE, why);
        sleep(LOOK_AGAIN).await;
    }
    let started = Instant::now();
    for number in 0..REPLAYED_CHANGES {
        write_change(&mut client, number).await?;
    }
    Ok(started.elapsed())
}

/// Restarts the scheduler. Returns the time from its start until the status is healthy, and the
/// duration of the first `backup list`.
async fn start_and_list(service: &mut Service) -> Result<[Duration; 2]> {
    service.kill_scheduler()?;
    let started = Instant::now();
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    let start = started.elapsed();
    service.command_line()?.succeed("backup list").await?;
    Ok([start, started.elapsed().saturating_sub(start)])
}
