//! Measures the restore of a 1 GB database, compared with a script that uses `etcdutl`, and with
//! the steps of DC/OS' `dcos-etcdctl restore`.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::backups::BackupList;
use etcd_api::status::RestorePhase;
use etcd_client::{Client, ConnectOptions};
use etcd_tests::Service;
use etcd_tests::witness::client_urls;
use tokio::task::block_in_place;

use crate::Build;
use crate::backups::{large_service, save_by_hand};
use crate::by_hand::{ByHand, Source};
use crate::data::FillValueKind;
use crate::measurement::Measurement;
use crate::pairs::Pairs;
use crate::replacement::LARGE_QUOTA_MB;
use crate::writer::Writer;

const WRITE_TIME_AROUND_RESTORE: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PHASES: [&str; 4] = ["transfer", "`etcdutl`", "switch", "safety backup"];

pub(crate) async fn rows(build: &Build, rounds: usize) -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    for values in FillValueKind::ALL {
        let (service, _, follower) = large_service(build, values).await?;
        // Disable backup verification, which would still be running during the next measurement.
        service
            .command_line()?
            .succeed("update start --set backup.verify=false")
            .await?;
        let measured = Box::pin(measure(&service, &follower, values, rounds)).await?;
        // Print the results at once, because the next kind of values takes minutes and may fail.
        measured.iter().for_each(|row| eprintln!("{}", row.row()));
        rows.extend(measured);
    }
    Ok(rows)
}

async fn measure(
    service: &Service,
    follower: &str,
    values: FillValueKind,
    rounds: usize,
) -> Result<Vec<Measurement>> {
    let operator = service.command_line()?;
    let [snapshot, archive, safety_backup] =
        ["snapshot.db", "backup.tar.gz", "safety.db"]
            .map(|name| service.root().join(name));
    save_by_hand(follower, &snapshot)?;
    operator.succeed("backup create").await?;
    operator
        .succeed(&format!("backup download latest {}", archive.display()))
        .await?;
    // Load the snapshot into the baseline cluster, so that the baseline script has as much data to
    // back up and replace as our restore has.
    let mut baseline_cluster = ByHand::founded(service, LARGE_QUOTA_MB).await?;
    baseline_cluster
        .restore(Source::Snapshot(&snapshot))
        .await?;

    let [
        mut outages,
        mut until_serving,
        mut until_serving_vs_dcos,
        mut totals,
        mut totals_vs_no_backup,
    ] = <[Pairs; 5]>::default();
    let mut phases = <[Vec<Duration>; 4]>::default();
    let mut source = None;
    for round in 0..rounds {
        baseline_cluster.delete_replaced_data()?;
        let (ours, saved) = restore(service, source.as_ref(), round, &mut phases).await?;
        source = Some(saved);

        let (urls, leader) = (
            baseline_cluster.urls(),
            baseline_cluster.leader_url().await?,
        );
        let follower = urls.iter().find(|url| **url != leader).cloned();
        let follower = follower.context("no follower")?;
        let mut safety_backup_time = Duration::ZERO;
        let script = async {
            safety_backup_time =
                block_in_place(|| save_by_hand(&follower, &safety_backup))?;
            baseline_cluster.restore(Source::Snapshot(&snapshot)).await
        };
        let script = run_during_writes(urls.clone(), leader, round, script).await?;
        fs::remove_file(&safety_backup)?;

        baseline_cluster.delete_replaced_data()?;
        let leader = baseline_cluster.leader_url().await?;
        let unpacking = baseline_cluster.restore(Source::Archive(&archive));
        let dcos_run = run_during_writes(urls, leader, round, unpacking).await?;

        outages.push(ours.outage, script.outage);
        until_serving.push(ours.until_serving, script.until_serving);
        until_serving_vs_dcos.push(ours.until_serving, dcos_run.until_serving);
        totals.push(ours.total, script.total);
        totals_vs_no_backup
            .push(ours.total, script.total.saturating_sub(safety_backup_time));
    }
    let last = source.context("no round has run")?;
    let get_command = format!("backup get {} {}", last.id, last.key);
    last.check(&operator.succeed(&get_command).await?)?;

    let values = values.name();
    let serving_label = format!("Until the restored cluster serves, {values}");
    let mut rows = vec![
        outages
            .measurement(
                format!("Clients' outage in a restore of 1.2 GB, {values}"),
                "by hand",
            )
            .with_goal_near(0.24),
        until_serving_vs_dcos
            .measurement(&serving_label, "as `dcos-etcdctl restore`")
            .with_goal_near(1.0),
        until_serving.measurement(serving_label, "by hand, with a safety backup"),
        totals
            .measurement(
                format!("Whole restore of 1.2 GB, {values}"),
                "by hand, with a safety backup",
            )
            .with_goal_near(2.6),
        totals_vs_no_backup
            .measurement(
                format!("The same restores, {values}"),
                "by hand, without a safety backup",
            )
            .with_goal_near(4.0),
    ];
    for (name, times) in PHASES.iter().zip(&phases) {
        rows.push(Measurement::from_durations(
            format!("Their {name} phase, {values}"),
            times,
        ));
    }
    Ok(rows)
}

/// The measurements of one restore, as clients have observed it.
struct RestoreRun {
    began: Instant,
    /// The longest time between two acknowledged writes.
    outage: Duration,
    /// The time from the start of the restore until the restored cluster acknowledged its first
    /// write.
    until_serving: Duration,
    total: Duration,
    /// The last value of the counter key that the old cluster acknowledged before it was replaced.
    last_counter: u64,
}

/// Runs a restore, ours or a baseline, while two clients write. The first client writes at
/// intervals, and continues on the restored cluster. The second increments a counter as fast as it
/// can, until the old leader stops.
async fn run_during_writes(
    urls: Vec<String>,
    leader: String,
    round: usize,
    restore: impl Future<Output = Result<()>>,
) -> Result<RestoreRun> {
    rustix::fs::sync();
    let counter = tokio::spawn(count_until_refused(leader, counter_key(round)));
    let writer = Writer::start(urls, 0);
    tokio::time::sleep(WRITE_TIME_AROUND_RESTORE).await;
    let began = Instant::now();
    restore.await?;
    let total = began.elapsed();
    tokio::time::sleep(WRITE_TIME_AROUND_RESTORE).await;
    let written = writer.finish_with_details().await?;
    let served_at = written.cluster_changed_at;
    Ok(RestoreRun {
        began,
        outage: written.longest_gap,
        until_serving: served_at.context("the restored cluster has taken no write")?
            - began,
        total,
        last_counter: counter.await??,
    })
}

/// A safety backup, with the last acknowledged counter value, which the backup must contain.
struct SafetyBackup {
    id: String,
    key: String,
    last_counter: u64,
}

impl SafetyBackup {
    fn check(&self, value: &str) -> Result<()> {
        let (last_counter, saved_counter) =
            (self.last_counter, value.trim().parse::<u64>()?);
        eprintln!(
            "{last_counter} writes acknowledged, {saved_counter} in the safety backup"
        );
        ensure!(
            last_counter > 0 && saved_counter >= last_counter,
            "writes are lost"
        );
        Ok(())
    }
}

/// Restores the safety backup `source` of the previous round, or the latest backup in the first
/// round. Appends the duration of each phase to `phases`, and returns the measurements and the new
/// safety backup.
async fn restore(
    service: &Service,
    source: Option<&SafetyBackup>,
    round: usize,
    phases: &mut [Vec<Duration>; 4],
) -> Result<(RestoreRun, SafetyBackup)> {
    let (operator, status) = (service.command_line()?, service.status().await?);
    let urls = client_urls(&status);
    let leader = status.pods.iter().find(|pod| pod.leader);
    let leader = leader.and_then(|pod| pod.client_url.clone());
    let id = source.map_or("latest", |source| &source.id);
    let command = format!("restore {id} --yes --wait");
    let mut phase_ends = None;
    let restoring = async {
        let (_, staging_ends) =
            tokio::try_join!(operator.succeed(&command), watch_staging(service))?;
        phase_ends = Some(staging_ends);
        Ok(())
    };
    let run =
        run_during_writes(urls.clone(), leader.context("no leader")?, round, restoring)
            .await?;

    let [transferred, staged] = phase_ends.context("the phases were not seen")?;
    let phase_ends = [
        transferred - run.began,
        staged - run.began,
        run.until_serving,
        run.total,
    ];
    let mut begin = Duration::ZERO;
    for (times, end) in phases.iter_mut().zip(phase_ends) {
        times.push(end.saturating_sub(begin));
        begin = end;
    }
    if let Some(source) = source {
        let mut client = Client::connect(urls, None).await?;
        let answer = client.get(source.key.as_str(), None).await?;
        source.check(
            answer
                .kvs()
                .first()
                .context("no write is there")?
                .value_str()?,
        )?;
    }
    // Look up the ID of the new safety backup, because `latest` does not refer to the backup that a
    // restore has taken.
    let listed = operator.succeed("backup list --json").await?;
    let mut listed: BackupList = serde_json::from_str(&listed)?;
    let saved = SafetyBackup {
        id: listed.backups.pop().context("nothing was saved")?.id,
        key: counter_key(round),
        last_counter: run.last_counter,
    };
    Ok((run, saved))
}

/// Polls the status during a restore. Returns the time at which the last download finished, and the
/// time at which the members began to stop.
async fn watch_staging(service: &Service) -> Result<[Instant; 2]> {
    let is_downloading = |status: &ServiceStatus| {
        let mut members = status.pods.iter().flat_map(|pod| &pod.member);
        members.any(|member| member.restore_phase == Some(RestorePhase::Downloading))
    };
    let is_preparing = |status: &ServiceStatus| {
        let mut reasons = status.plans.iter().flat_map(|plan| &plan.waiting);
        reasons.any(|waiting| waiting.code == "preparing_restore")
    };
    wait_until(service, is_downloading).await?;
    Ok([
        wait_until(service, |status| !is_downloading(status)).await?,
        wait_until(service, |status| !is_preparing(status)).await?,
    ])
}

async fn wait_until(
    service: &Service,
    condition: impl Fn(&ServiceStatus) -> bool,
) -> Result<Instant> {
    const TIMEOUT: Duration = Duration::from_secs(600);
    let began = Instant::now();
    while !condition(&service.status().await?) {
        ensure!(
            began.elapsed() < TIMEOUT,
            "a phase of the restore was not seen"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(Instant::now())
}

fn counter_key(round: usize) -> String {
    format!("counted/{round}")
}

/// Writes increasing numbers to `key` until a write fails, and returns the last acknowledged
/// number.
async fn count_until_refused(url: String, key: String) -> Result<u64> {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(5));
    let mut client = Client::connect([url], Some(options)).await?;
    let mut acknowledged = 0;
    loop {
        let next = (acknowledged + 1).to_string();
        match client.put(key.as_str(), next, None).await {
            Ok(_) => acknowledged += 1,
            Err(_) => return Ok(acknowledged),
        }
    }
}
