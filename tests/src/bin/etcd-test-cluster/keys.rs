//! An etcd client that writes new keys, and checks that no acknowledged write is lost.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use etcd_client::{Client, ConnectOptions, DeleteOptions, GetOptions, KvClient};
use etcd_tests::witness::client_urls;
use tokio::runtime::Runtime;

use crate::cli::Cli;

pub(crate) const PREFIX: &str = "/etcd-test-cluster/";
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct KeyWriter {
    cli: Cli,
    runtime: Runtime,
    options: ConnectOptions,
    urls: Vec<String>,
    /// The connection to the first of `urls`, if one is open.
    client: Option<KvClient>,
    attempts: u64,
    pub(crate) acknowledged: BTreeSet<String>,
}

fn connect_options(cli: &Cli) -> Result<ConnectOptions> {
    let options = ConnectOptions::new()
        .with_connect_timeout(REQUEST_TIMEOUT)
        .with_timeout(REQUEST_TIMEOUT);
    Ok(cli
        .tls()?
        .into_iter()
        .fold(options, ConnectOptions::with_tls))
}

impl KeyWriter {
    pub(crate) fn connect(cli: &Cli) -> Result<Self> {
        Ok(KeyWriter {
            cli: cli.clone(),
            runtime: Runtime::new()?,
            options: connect_options(cli)?,
            urls: client_urls(&cli.json("status")?),
            client: None,
            attempts: 0,
            acknowledged: BTreeSet::new(),
        })
    }

    /// Reloads the TLS settings and drops the connection, so that the client can use HTTPS once the
    /// members accept it.
    pub(crate) fn reconnect(&mut self) -> Result<()> {
        (self.options, self.client) = (connect_options(&self.cli)?, None);
        Ok(())
    }

    /// Sends a request once. After a failure, the next request goes to another member.
    fn request<T>(
        &mut self,
        send: impl AsyncFn(&mut KvClient) -> Result<T, etcd_client::Error>,
    ) -> Result<T> {
        let url = self
            .urls
            .first()
            .context("no member has an address")?
            .clone();
        let answer = self.runtime.block_on(async {
            let mut client = match self.client.take() {
                Some(client) => client,
                None => Client::connect([&url], Some(self.options.clone()))
                    .await?
                    .kv_client(),
            };
            send(&mut client)
                .await
                .inspect(|_| self.client = Some(client))
        });
        answer
            .inspect_err(|_| self.urls.rotate_left(1))
            .with_context(|| format!("etcd at {url}"))
    }

    fn retry<T>(
        &mut self,
        send: impl AsyncFn(&mut KvClient) -> Result<T, etcd_client::Error>,
    ) -> Result<T> {
        (self.urls, self.client) = (client_urls(&self.cli.json("status")?), None);
        let started = Instant::now();
        loop {
            match self.request(&send) {
                Err(_) if started.elapsed() < RETRY_TIMEOUT => {
                    std::thread::sleep(WRITE_INTERVAL)
                }
                answer => return answer,
            }
        }
    }

    pub(crate) fn count_all(&mut self) -> Result<i64> {
        Ok(self
            .retry(async |client| {
                client
                    .get(
                        "",
                        Some(GetOptions::new().with_all_keys().with_count_only()),
                    )
                    .await
            })?
            .count())
    }

    /// Fails if an acknowledged key is missing, or if another client has written a key.
    pub(crate) fn validate(&mut self) -> Result<()> {
        let found = self.retry(async |client| {
            client
                .get("", Some(GetOptions::new().with_all_keys().with_keys_only()))
                .await
        })?;
        let found: BTreeSet<String> = found
            .kvs()
            .iter()
            .map(|pair| String::from_utf8_lossy(pair.key()).into_owned())
            .collect();
        ensure!(
            found.iter().all(|key| key.starts_with(PREFIX)),
            "another client has written keys"
        );
        let lost = self.acknowledged.difference(&found).count();
        ensure!(lost == 0, "{lost} acknowledged writes are LOST");
        Ok(())
    }

    pub(crate) fn delete(&mut self) -> Result<()> {
        self.acknowledged.clear();
        self.retry(async |client| {
            client
                .delete(PREFIX, Some(DeleteOptions::new().with_prefix()))
                .await
        })
        .map(drop)
    }

    /// Writes during the operation, and returns the longest time without an acknowledged write.
    pub(crate) fn write_during(
        &mut self,
        operation: impl FnOnce() -> Result<()>,
    ) -> Result<Duration> {
        std::thread::scope(|scope| {
            let (stop_sender, stop) = mpsc::channel::<()>();
            let writer = scope.spawn(move || {
                let (mut last_ack, mut longest_gap, acknowledged_before) =
                    (Instant::now(), Duration::ZERO, self.acknowledged.len());
                while stop.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout)
                {
                    self.attempts += 1;
                    let key = format!("{PREFIX}{}", self.attempts);
                    if self
                        .request(async |client| client.put(key.as_str(), "", None).await)
                        .is_ok()
                    {
                        self.acknowledged.insert(key);
                        longest_gap = longest_gap.max(
                            std::mem::replace(&mut last_ack, Instant::now()).elapsed(),
                        );
                    }
                }
                ensure!(
                    self.acknowledged.len() > acknowledged_before,
                    "no write was acknowledged"
                );
                Ok(longest_gap.max(last_ack.elapsed()))
            });
            let result = operation();
            drop(stop_sender);
            result.and(
                writer
                    .join()
                    .map_err(|_| anyhow!("the writer has panicked"))?,
            )
        })
    }
}
