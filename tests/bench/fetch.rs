//! Measures how a restarted scheduler fetches 1 GB of backups from its previous sandbox on a real
//! agent.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::backups::BackupList;
use etcd_config::Options;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::Service;
use etcd_tests::service::is_healthy;
use etcd_tests::witness::client_urls;

use crate::Build;
use crate::data::{FillValueKind, fill};
use crate::footprint::resident_at_most;
use crate::measurement::{Measurement, Unit};
use crate::replacement::LARGE_VOLUME_MB;

/// The default store keeps three backups.
const BACKUPS: usize = 3;
const MEGABYTES_PER_BACKUP: u64 = 340;
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let hosts = [Host::new().root_disk(2 * LARGE_VOLUME_MB)];
    let mut service = Service::on(ClusterOptions::of(hosts)).await?;
    service.use_programs_in(&build.directory);
    for (section, option) in [("node", "mem"), ("node", "disk"), ("etcd", "quota")] {
        service.remove_option(section, option);
    }
    service.set_option("node", "count", 1.into());
    service.set_option("backup", "verify", false.into());
    service.start_scheduler(None)?;
    let host = service.move_scheduler_to_agent().await?;
    fill(
        &client_urls(&service.status().await?),
        FillValueKind::Random,
        MEGABYTES_PER_BACKUP,
    )
    .await?;
    for _ in 0..BACKUPS {
        service.command_line()?.succeed("backup create").await?;
    }

    let next_sandbox = service.root().join("next-sandbox");
    service.restart_in_sandbox(&host, &next_sandbox)?;
    let started = Instant::now();
    service.wait_until_healthy().await?;
    let (mut slowest_check, mut checks, mut unhealthy) = (Duration::ZERO, 0, 0);
    let bytes = loop {
        let (_, list) = service.get("/v1/backups").await?;
        let backups = serde_json::from_str::<BackupList>(&list)?.backups;
        if backups.len() == BACKUPS
            && backups.iter().all(|backup| backup.earlier_store.is_none())
        {
            let contents = backups.iter().filter_map(|backup| backup.content.as_ref());
            break contents.map(|content| content.archive_bytes).sum::<u64>();
        }
        ensure!(
            started.elapsed() < FETCH_TIMEOUT,
            "the fetch does not end: {list}"
        );
        let check_started = Instant::now();
        ensure!(
            service.get("/v1/livez").await?.0.is_success(),
            "the health check has failed"
        );
        slowest_check = slowest_check.max(check_started.elapsed());
        checks += 1;
        // A healthy status requires a recent probe of the members, so this detects a fetch that
        // delays the probes.
        unhealthy += u32::from(!is_healthy(&service.status().await?));
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let elapsed = started.elapsed();
    ensure!(
        checks > 0,
        "the fetch had ended before the first health check"
    );

    let memory = resident_at_most(service.scheduler_pid().context("no scheduler runs")?)?;
    let shipped_memory = Options::default().scheduler.mem.0 as f64;
    Ok(vec![
        Measurement::from_durations(
            format!("From the start until {} MB are fetched", bytes / 1_000_000),
            &[elapsed],
        ),
        Measurement::new("Scheduler's peak memory", Unit::Megabytes, [memory]).with_goal(
            "at most half of `scheduler.mem`",
            memory <= shipped_memory / 2.0,
        ),
        Measurement::new(
            "Slowest health check",
            Unit::Milliseconds,
            [slowest_check.as_secs_f64() * 1000.0],
        )
        .with_goal(
            "at most 250 ms",
            slowest_check <= Duration::from_millis(250),
        ),
        Measurement::new(
            "Statuses that were not healthy",
            Unit::Count,
            [f64::from(unhealthy)],
        )
        .with_goal("none", unhealthy == 0),
    ])
}
