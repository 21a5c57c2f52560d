//! Measures how long a standby takes to become the active scheduler after a clean stop of its
//! predecessor.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_local::Signal;
use etcd_tests::scheduler::PATIENCE;
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper};
use serde_json::json;

use crate::Build;
use crate::measurement::Measurement;

const ROUNDS: usize = 6;

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let service = Service::on_agents(3).await?;
    let zookeeper = ZooKeeper::start(Release::Dcos, service.root()).await?;
    let mut schedulers = Vec::new();
    for number in 0..2 {
        let mut scheduler = Scheduler::new(
            &service.cluster,
            &service.root().join(format!("host-{number}")),
            number,
        )?;
        scheduler.use_programs_in(&build.directory);
        scheduler.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
        scheduler.set_option("scheduler", "standby", json!(true));
        schedulers.push(scheduler);
    }
    schedulers[0].start_scheduler(None)?;
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        schedulers[0].wait_until_healthy().await?;
        schedulers[1].start_scheduler(None)?;
        let has_standby = |status: &ServiceStatus| {
            status.standbys.iter().any(|standby| standby.is_ready())
        };
        schedulers[0]
            .wait_for("the standby is ready", has_standby)
            .await?;
        let stopped = Instant::now();
        service.signal(
            schedulers[0].scheduler_pid().context("no scheduler runs")?,
            Signal::TERM,
        )?;
        while !schedulers[1]
            .status()
            .await
            .is_ok_and(|status| status.mesos.since_ms.is_some())
        {
            ensure!(
                stopped.elapsed() < PATIENCE,
                "the standby does not take over"
            );
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        times.push(stopped.elapsed());
        schedulers[0].wait_until_scheduler_ends().await?;
        schedulers.swap(0, 1);
    }
    let is_quick = times.iter().all(|time| *time <= Duration::from_secs(2));
    let handover = Measurement::from_durations(
        "Clean stop of the active scheduler, until the standby is subscribed",
        &times,
    );
    Ok(vec![handover.with_goal("at most 2 s", is_quick)])
}
