//! Measures how the scheduler's CPU and memory use grow with the number of agents and of members.

use anyhow::{Context, Result};
use etcd_tests::Service;
use serde_json::json;

use crate::measurement::{Measurement, Unit};
use crate::scheduler::{IDLE_MEASUREMENT_TIME, SETTLE_TIME, measure_scheduler_cpu};
use crate::{Build, footprint, offers};

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    rows.extend(offers::row(build, 50, 3.9).await?);
    rows.extend(offers::row(build, 5_000, 180.0).await?);
    rows.extend(at_rest(build, 3, 0.62).await?);
    rows.extend(at_rest(build, 9, 1.6).await?);
    Ok(rows)
}

async fn at_rest(
    build: &Build,
    members: u8,
    published_percent: f64,
) -> Result<[Measurement; 2]> {
    let mut service = Service::on_agents(members).await?;
    service.use_programs_in(&build.directory);
    service.set_option("node", "count", json!(members));
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let spent = measure_scheduler_cpu(&service, IDLE_MEASUREMENT_TIME).await?;
    let percent = 100.0 * spent.cpu.div_duration_f64(spent.time);
    let memory =
        footprint::resident(service.scheduler_pid().context("no scheduler runs")?)?;
    Ok([
        Measurement::new(
            format!("{members} members at rest: CPU"),
            Unit::PercentOfCore,
            [percent],
        )
        .with_goal_near(published_percent),
        Measurement::new(
            format!("{members} members at rest: memory"),
            Unit::Megabytes,
            [memory],
        ),
    ])
}
