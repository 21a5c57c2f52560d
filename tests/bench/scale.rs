//! How the scheduler's cost grows with the number of agents and of members.

use anyhow::{Context, Result};
use etcd_tests::Service;
use serde_json::json;

use crate::scheduler::{RESTS_FOR, SETTLES_WITHIN, spent_during};
use crate::{Build, Goal, Row, footprint, offers};

pub(crate) async fn rows(build: &Build) -> Result<Vec<Row>> {
    Ok(vec![
        offers::row(build, 50, 3.9).await?,
        offers::row(build, 5_000, 180.0).await?,
        at_rest(build, 3, 0.62).await?,
        at_rest(build, 9, 1.6).await?,
    ])
}

async fn at_rest(build: &Build, members: u8, published_percent: f64) -> Result<Row> {
    let mut service = Service::on_agents(members).await?;
    service.use_programs_in(&build.directory);
    service.set_option("node", "count", json!(members));
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    tokio::time::sleep(SETTLES_WITHIN).await;
    let spent = spent_during(&service, RESTS_FOR).await?;
    let percent = 100.0 * spent.cpu.div_duration_f64(spent.time);
    let memory =
        footprint::resident(service.scheduler_pid().context("no scheduler runs")?)?;
    Ok(Row {
        figure: format!("scheduler at rest with {members} members"),
        measured: format!("{percent:.2} % of a core, {memory:.0} MB"),
        goal: Some(Goal::near(published_percent, percent)),
    })
}
