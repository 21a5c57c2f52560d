//! A restore of 1 GB, beside one with `etcdutl`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::backups::BackupList;
use etcd_client::{Client, ConnectOptions};
use etcd_tests::Service;
use etcd_tests::command_line::CommandLine;
use etcd_tests::witness::client_urls;

use crate::backups::{large_service, save_by_hand};
use crate::by_hand::ByHand;
use crate::data::Values;
use crate::measurement::Measurement;
use crate::pairs::{self, Pairs};
use crate::replacement::LARGE_QUOTA_MB;
use crate::writer::Writer;
use crate::{Build, migration};

const COUNTED: &str = "counted";
const WRITES_BEFORE_AND_AFTER: Duration = Duration::from_secs(2);

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    for values in Values::ALL {
        let (mut service, leader, follower) = large_service(build, values).await?;
        // A verification of one run's backups would run beside the next.
        service
            .command_line()?
            .succeed("update start --set backup.verify=false")
            .await?;
        rows.extend(Box::pin(restore(&service, leader, &follower, values)).await?);
        rows.extend(Box::pin(migration::row(&mut service, &follower, values)).await?);
        // The next kind of data takes minutes, and may fail.
        rows.iter().for_each(|row| eprintln!("{}", row.row()));
    }
    Ok(rows)
}

async fn restore(
    service: &Service,
    leader: String,
    follower: &str,
    values: Values,
) -> Result<[Measurement; 3]> {
    let operator = service.command_line()?;
    let file = service.root().join("snapshot.db");
    save_by_hand(follower, &file)?;
    let [mut gaps, mut totals, mut with_backup] = <[Pairs; 3]>::default();
    for _ in 0..pairs::LONG {
        operator.succeed("backup create").await?;
        rustix::fs::sync();
        let (gap, total) =
            restore_and_go_back(service, &operator, leader.clone()).await?;
        let mut bare = ByHand::founded(service, LARGE_QUOTA_MB).await?;
        rustix::fs::sync();
        let by_hand = longest_gap(bare.urls(), bare.restore(&file)).await?;
        gaps.push(gap, by_hand);
        totals.push(total, by_hand);
        // The script would save before it restores, but only now has its cluster data of that size.
        let safety_backup = service.root().join("safety.db");
        with_backup.push(
            total,
            by_hand + save_by_hand(&bare.urls()[0], &safety_backup)?,
        );
        std::fs::remove_file(safety_backup)?;
    }
    let values = values.name();
    Ok([
        gaps.measurement(
            format!("Clients' outage in a restore of 1.2 GB, {values}"),
            "by hand",
        )
        .near(0.24),
        with_backup
            .measurement(
                format!("Whole restore of 1.2 GB, {values}"),
                "by hand, with a safety backup",
            )
            .near(2.6),
        totals
            .measurement(
                format!("The same restores, {values}"),
                "by hand, without a safety backup",
            )
            .near(4.0),
    ])
}

/// The longest time between two acknowledged writes while something is done.
async fn longest_gap(
    urls: Vec<String>,
    work: impl Future<Output = Result<()>>,
) -> Result<Duration> {
    let writer = Writer::start(urls, 0);
    tokio::time::sleep(WRITES_BEFORE_AND_AFTER).await;
    work.await?;
    tokio::time::sleep(WRITES_BEFORE_AND_AFTER).await;
    writer.finish().await
}

/// Restores a backup while a client writes, and then what was there before. Gives the longest gap and
/// the total time of the first way. Fails if an acknowledged write is missing after the second.
async fn restore_and_go_back(
    service: &Service,
    operator: &CommandLine,
    leader: String,
) -> Result<(Duration, Duration)> {
    let writer = tokio::spawn(count_until_refused(leader));
    let mut total = Duration::ZERO;
    let restore = async {
        let started = Instant::now();
        operator.succeed("restore latest --yes --wait").await?;
        total = started.elapsed();
        Ok(())
    };
    let gap = longest_gap(client_urls(&service.status().await?), restore).await?;
    let acknowledged = writer.await??;
    // What a restore has saved is not what `latest` means.
    let listed = operator.succeed("backup list --json").await?;
    let listed: BackupList = serde_json::from_str(&listed)?;
    let saved = listed.backups.last().context("nothing was saved")?;
    operator
        .succeed(&format!("restore {} --yes --wait", saved.id))
        .await?;
    let mut client = Client::connect(client_urls(&service.status().await?), None).await?;
    let answer = client.get(COUNTED, None).await?;
    let held = answer.kvs().first().context("no write is there")?;
    let held: u64 = held.value_str()?.parse()?;
    eprintln!("{acknowledged} writes acknowledged, {held} there after both ways");
    ensure!(acknowledged > 0 && held >= acknowledged, "writes are lost");
    Ok((gap, total))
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
