//! Fills etcd with test data for the benchmarks.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use etcd_client::{Client, ConnectOptions};
use futures_util::future::try_join_all;
use tokio::task::JoinSet;

const VALUE_BYTES: u64 = 16 * 1024;
const WRITERS: u64 = 32;
const RETRIES: u32 = 10;

#[derive(Clone, Copy, Debug)]
pub(crate) enum FillValueKind {
    Json,
    /// Random bytes, which are as incompressible as encrypted values.
    Random,
}

impl FillValueKind {
    pub(crate) const ALL: [FillValueKind; 2] =
        [FillValueKind::Json, FillValueKind::Random];

    /// Returns the name of this kind of values in the benchmark tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            FillValueKind::Json => "JSON",
            FillValueKind::Random => "random values",
        }
    }

    fn samples(self) -> Result<Vec<Vec<u8>>> {
        let mut samples: Vec<_> =
            json_values()?.into_iter().map(String::into_bytes).collect();
        if matches!(self, FillValueKind::Random) {
            samples.iter_mut().for_each(|sample| fastrand::fill(sample));
        }
        Ok(samples)
    }
}

/// Returns JSON values that compress about as well as typical client data. There are enough
/// distinct values that a compressor never finds the same one twice in its window.
fn json_values() -> Result<Vec<String>> {
    let bytes = usize::try_from(VALUE_BYTES)?;
    let mut state = 1_u64;
    let text = |_| {
        let mut text = String::new();
        while text.len() < bytes {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let (name, node) = (state >> 16, state % 100);
            text += &format!(
                r#"{{"name":"web-{name:x}","node":"agent-{node}","phase":"Running"}}"#
            );
        }
        text.truncate(bytes);
        text
    };
    Ok((0..64).map(text).collect())
}

/// Returns the size in MB from `ETCD_BENCH_MB`, which overrides the size of every large database
/// for a quick test of the benchmark code.
pub(crate) fn size_override_mb() -> Option<u64> {
    std::env::var("ETCD_BENCH_MB").ok()?.parse().ok()
}

/// Fills the database with `megabytes` of values, enough that a new learner receives a snapshot
/// instead of the Raft log.
pub(crate) async fn fill(
    urls: &[String],
    values: FillValueKind,
    megabytes: u64,
) -> Result<()> {
    let megabytes = size_override_mb().unwrap_or(megabytes);
    let started = Instant::now();
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let url = urls[usize::try_from(writer)? % urls.len()].clone();
        writers.spawn(async move {
            let options = ConnectOptions::new().with_timeout(Duration::from_secs(30));
            let mut client = Client::connect([url], Some(options)).await?;
            let samples = values.samples()?;
            let count = (megabytes << 20) / VALUE_BYTES / WRITERS;
            for (number, text) in (0..count).zip(samples.iter().cycle()) {
                let key = format!("fill/{writer}/{number}");
                // Retry, because a stalling disk makes etcd's requests time out.
                let mut retries = 0..RETRIES;
                while let Err(error) = client.put(key.clone(), text.clone(), None).await {
                    retries.next().ok_or(error)?;
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    let mut client = Client::connect([&urls[0]], None).await?;
    let bytes = client.status().await?.db_size();
    let seconds = started.elapsed().as_secs();
    eprintln!("a database of {} MB, in {seconds} s", bytes >> 20);
    ensure!(
        u64::try_from(bytes)? >= megabytes << 20,
        "a database of {bytes} bytes is too small"
    );
    Ok(())
}

/// Writes 12,000 small keys. After more than 10,000 entries the leader takes a Raft snapshot and
/// trims its log, as in every production cluster, so a new learner has to receive a snapshot of the
/// database.
pub(crate) async fn trim_log(url: &str) -> Result<()> {
    let client = Client::connect([url], None).await?;
    let write = async |writer| {
        let mut client = client.clone();
        for number in 0..12_000 / WRITERS {
            client
                .put(format!("small/{writer}/{number}"), "1", None)
                .await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..WRITERS).map(write)).await?;
    Ok(())
}

/// Writes one key per second until the returned `JoinSet` is dropped. In a cluster that commits
/// nothing, a learner that has missed the Raft entry with its own name and URLs would never start
/// to serve.
pub(crate) async fn write_slowly(url: &str) -> Result<JoinSet<()>> {
    let mut client = Client::connect([url], None).await?;
    let mut writer = JoinSet::new();
    writer.spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            // Errors are ignored: the write only has to create a Raft entry, and the next write
            // follows in a second.
            let _ = client.put("slow", "1", None).await;
        }
    });
    Ok(writer)
}
