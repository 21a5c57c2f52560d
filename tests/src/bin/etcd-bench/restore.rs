//! A restore of 1 GB, beside one with `etcdutl`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use etcd_api::backups::BackupList;
use etcd_api::status::{ClusterState, ServiceStatus};
use etcd_client::{Client, ConnectOptions};
use etcd_tests::Service;
use etcd_tests::command_line::CommandLine;
use etcd_tests::service::is_healthy;
use etcd_tests::witness::client_urls;

use crate::backups::{large_service, save_by_hand};
use crate::by_hand::ByHand;
use crate::gaps::until;
use crate::replacement::LARGE_QUOTA_MB;
use crate::spent::{Spent, Stopwatch};
use crate::{Build, Goal, Row};

const COUNTED: &str = "counted";

pub(crate) async fn rows(build: &Build) -> Result<Vec<Row>> {
    let (service, leader, follower) = large_service(build).await?;
    let operator = service.command_line()?;
    let file = service.root().join("snapshot.db");
    save_by_hand(&follower, &file)?;
    operator.succeed("backup create").await?;
    let ours = restore_and_go_back(&service, &operator, leader).await?;
    let stopwatch = Stopwatch::start()?;
    let _bare = ByHand::restored(&service, LARGE_QUOTA_MB, &file).await?;
    let by_hand = stopwatch.spent()?;
    let slower = ours.time.div_duration_f64(by_hand.time);
    Ok(vec![Row {
        figure: format!(
            "a restore of 1 GB, from the stop to three healthy members, {}",
            build.name
        ),
        measured: format!("{ours}; by hand {by_hand}: {slower:.2} times"),
        goal: Some(Goal {
            text: "at most 1.5 times",
            met: slower <= 1.5,
        }),
    }])
}

/// Restores a backup while a client writes, and then what was there before. Gives how long the first
/// way took. Fails if an acknowledged write is missing after the second.
async fn restore_and_go_back(
    service: &Service,
    operator: &CommandLine,
    leader: String,
) -> Result<Spent> {
    let writer = tokio::spawn(count_until_refused(leader));
    let took = restore_from(service, operator, "latest").await?;
    let acknowledged = writer.await??;
    // What a restore has saved is not what `latest` means.
    let listed = operator.succeed("backup list --json").await?;
    let listed: BackupList = serde_json::from_str(&listed)?;
    let saved = listed.backups.last().context("nothing was saved")?;
    restore_from(service, operator, &saved.id).await?;
    let mut client = Client::connect(client_urls(&service.status().await?), None).await?;
    let answer = client.get(COUNTED, None).await?;
    let held = answer.kvs().first().context("no write is there")?;
    let held: u64 = held.value_str()?.parse()?;
    eprintln!("{acknowledged} writes acknowledged, {held} there after both ways");
    ensure!(acknowledged > 0 && held >= acknowledged, "writes are lost");
    Ok(took)
}

/// Gives the last number that was acknowledged.
async fn count_until_refused(url: String) -> Result<u64> {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(5));
    let mut client = Client::connect([url], Some(options)).await?;
    let mut acknowledged = 0;
    loop {
        let next = (acknowledged + 1).to_string();
        match client.put(COUNTED, next, None).await {
            Ok(_) => acknowledged += 1,
            Err(_) => return Ok(acknowledged),
        }
    }
}

/// From the stop of the members on.
async fn restore_from(
    service: &Service,
    operator: &CommandLine,
    backup: &str,
) -> Result<Spent> {
    operator.succeed(&format!("restore {backup} --yes")).await?;
    let has_stopped =
        |status: &ServiceStatus| status.cluster.state != ClusterState::Formed;
    until(service, "the members stop", has_stopped).await?;
    let stopwatch = Stopwatch::start()?;
    let all_serve = |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 3;
    until(service, "all members serve", all_serve).await?;
    let took = stopwatch.spent()?;
    let is_complete = |status: &ServiceStatus| {
        let mut plans = status.plans.iter();
        plans.any(|plan| plan.name == "restore" && plan.status == "COMPLETE")
    };
    until(service, "the restore is complete", is_complete).await?;
    Ok(took)
}
