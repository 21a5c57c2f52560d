//! Measures `usage` and `backup diff` on a 2 GB database with one million keys: their duration, the
//! scheduler's memory, and a client's write latency compared with the latency during a plain
//! snapshot.

use std::fs;
use std::io::Read;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::keys::{KeyLine, Usage};
use etcd_client::{Client, DeleteOptions, Txn, TxnOp};
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::{Service, etcd};
use rustix::process::Pid;
use serde_json::json;

use crate::footprint::{resident, resident_at_most};
use crate::gaps::at_rest;
use crate::scheduler::cpu_ticks;
use crate::{Goal, Row};

const KEYS: usize = 1_000_000;
/// Two values of this size fill a page of etcd's database, so one million keys take 2 GB.
const VALUE_BYTES: usize = 1_950;
const PUTS_PER_TXN: usize = 100;
const PREFIXES: usize = 100;
const QUOTA_MB: u64 = 4096;
const VOLUME_MB: u32 = 12_000;
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn rows() -> Result<Vec<Row>> {
    let host = || Host::new().root_disk(2 * VOLUME_MB);
    let mut service = Service::on(ClusterOptions::of([host(), host(), host()])).await?;
    service.set_option("etcd", "quota", json!(QUOTA_MB));
    service.set_option("node", "disk", json!(VOLUME_MB));
    service.set_option("node", "mem", json!(2048));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None)?;
    let status = service.wait_until_healthy().await?;
    fill(etcd::client(&status).await?).await?;
    let status = at_rest(&mut service).await?;
    let leader = status.pods.iter().filter(|pod| pod.leader);
    let leader = leader.filter_map(|pod| pod.client_url.clone()).collect();
    let mut client = etcd::client_at(leader).await?;
    let operator = service.command_line()?;
    operator.succeed("backup create").await?;
    // Restart the scheduler, because memory still allocated from the backup would hide how much the
    // measured commands need.
    service.kill_scheduler()?;
    service.start_scheduler(None)?;
    at_rest(&mut service).await?;
    let pid = service.scheduler_pid().context("no scheduler runs")?;
    let idle_memory = resident(pid)?;
    let one_prefix = DeleteOptions::new().with_prefix();
    client.delete("/fill/07/", Some(one_prefix)).await?;
    fs::write(format!("/proc/{}/clear_refs", pid.as_raw_nonzero()), "5")?;

    let snapshot = async {
        let mut answer = service
            .begin_get("/v1/snapshot")
            .await?
            .error_for_status()?;
        while answer.chunk().await?.is_some() {}
        Ok(String::new())
    };
    let plain_snapshot = run_during_writes(&client, pid, snapshot).await?;
    let usage = run_during_writes(&client, pid, operator.succeed("usage --json")).await?;
    let diff = operator.succeed("backup diff latest --json");
    let diff = run_during_writes(&client, pid, diff).await?;
    let peak_memory = resident_at_most(pid)? - idle_memory;

    let deleted = (KEYS / PREFIXES) as u64;
    let usage_report: Usage = serde_json::from_str(&usage.output)?;
    // The `+ 1` is the key that the concurrent writer has added.
    ensure!(
        usage_report.total.keys == KEYS as u64 - deleted + 1,
        "{usage_report:?}"
    );
    let first = serde_json::from_str(diff.output.lines().next().unwrap_or_default())?;
    let KeyLine::Differences(counts) = first else {
        anyhow::bail!("the counts do not come first");
    };
    ensure!((counts.added, counts.deleted) == (1, deleted), "{counts:?}");

    let goal = |text, met| Some(Goal { text, met });
    let megabytes = usage_report.file_bytes >> 20;
    let mut rows = vec![Row {
        figure: format!("a plain snapshot of one million keys, {megabytes} MB"),
        measured: format!(
            "{}; {}",
            plain_snapshot.format_time(),
            plain_snapshot.format_writes()
        ),
        goal: None,
    }];
    for (command, run) in [("usage", &usage), ("backup diff latest", &diff)] {
        rows.push(Row {
            figure: format!("`{command}` of the same"),
            measured: run.format_time(),
            goal: goal("at most 60 s", run.duration <= Duration::from_secs(60)),
        });
        rows.push(Row {
            figure: format!("a client during `{command}`"),
            measured: run.format_writes(),
            goal: goal(
                "p99 as beside a plain snapshot",
                run.write_latency(99) <= plain_snapshot.write_latency(99),
            ),
        });
    }
    rows.push(Row {
        figure: "scheduler's memory meanwhile, above rest".to_owned(),
        measured: format!("{peak_memory:.1} MB"),
        goal: goal("at most 40 MB", peak_memory <= 40.0),
    });
    Ok(rows)
}

/// Writes one million keys. Consecutive writes use different prefixes, so the code that reads the
/// database has to sort the keys. The values compress to about half their size in a backup.
async fn fill(mut client: Client) -> Result<()> {
    let (started, mut random) = (Instant::now(), vec![0; 1 << 20]);
    fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
    random.iter_mut().for_each(|byte| *byte = b'a' + *byte % 16);
    let mut values = random.as_chunks::<VALUE_BYTES>().0.iter().cycle();
    for first in (0..KEYS).step_by(PUTS_PER_TXN) {
        let puts =
            (first..first + PUTS_PER_TXN)
                .zip(&mut values)
                .map(|(number, value)| {
                    TxnOp::put(
                        format!("/fill/{:02}/{number}", number % PREFIXES),
                        value,
                        None,
                    )
                });
        let puts = Txn::new().and_then(puts.collect::<Vec<_>>());
        if client.txn(puts.clone()).await.is_err() {
            // Retry once, because a leader election drops requests.
            tokio::time::sleep(Duration::from_secs(10)).await;
            client.txn(puts).await?;
        }
    }
    eprintln!("{KEYS} keys, in {} s", started.elapsed().as_secs());
    Ok(())
}

/// The output and the measurements of one command.
struct CommandRun {
    output: String,
    duration: Duration,
    /// The scheduler's CPU time in seconds, which other work on the machine hardly affects.
    cpu_seconds: f64,
    /// The latencies of a client's writes during the command, in ascending order.
    write_latencies: Vec<Duration>,
}

impl CommandRun {
    fn format_time(&self) -> String {
        let (duration, cpu_seconds) = (self.duration.as_secs_f64(), self.cpu_seconds);
        format!("{duration:.1} s, {cpu_seconds:.1} s of the scheduler's CPU")
    }

    fn write_latency(&self, percentile: usize) -> Duration {
        self.write_latencies[self.write_latencies.len() * percentile / 100]
    }

    fn format_writes(&self) -> String {
        let [median, p99] =
            [50, 99].map(|it| self.write_latency(it).as_secs_f64() * 1000.0);
        let count = self.write_latencies.len();
        format!("{count} writes, median {median:.1} ms, p99 {p99:.1} ms")
    }
}

async fn run_during_writes(
    client: &Client,
    scheduler: Pid,
    command: impl Future<Output = Result<String>>,
) -> Result<CommandRun> {
    let (mut client, (stop_sender, stop_receiver)) =
        (client.clone(), std::sync::mpsc::channel());
    let writer = tokio::spawn(async move {
        let mut write_latencies = Vec::new();
        while write_latencies.is_empty()
            || stop_receiver.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty)
        {
            let started = Instant::now();
            // The latency of a write that fails or times out is recorded too.
            let _ = client.put("written", "x", None).await;
            write_latencies.push(started.elapsed());
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
        write_latencies.sort();
        write_latencies
    });
    let (started, before) = (Instant::now(), cpu_ticks(scheduler)?);
    let output = command.await?;
    let (duration, cpu_seconds) =
        (started.elapsed(), (cpu_ticks(scheduler)? - before) / 100.0);
    stop_sender.send(())?;
    let write_latencies = writer.await?;
    Ok(CommandRun {
        output,
        duration,
        cpu_seconds,
        write_latencies,
    })
}
