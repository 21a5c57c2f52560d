//! A client that writes all the time and tries again at another member when a write
//! fails: for how long is it without an answer at most?

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use etcd_client::{Client, ConnectOptions, ResponseHeader};
use etcd_tests::tls;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// A write that takes longer is given up and tried elsewhere. While the lead moves,
/// etcd drops what a follower has passed on, and tells nobody.
const CALL_LIMIT: Duration = Duration::from_millis(250);

const BETWEEN_WRITES: Duration = Duration::from_millis(2);
const AFTER_FAILURE: Duration = Duration::from_millis(5);

/// Fewer writes say nothing about gaps.
const ENOUGH: usize = 100;

/// At work until it is finished.
pub(crate) struct Writer {
    over: watch::Sender<bool>,
    task: JoinHandle<Written>,
}

#[derive(Default)]
pub(crate) struct Written {
    acknowledged: usize,
    pub(crate) longest_gap: Duration,
    /// When another cluster than the first one began to acknowledge the writes.
    pub(crate) cluster_changed_at: Option<Instant>,
}

impl Writer {
    /// Begins at the member with this number.
    pub(crate) fn start(urls: Vec<String>, first: usize) -> Self {
        let (over, is_over) = watch::channel(false);
        let task = tokio::spawn(write(urls, first, BETWEEN_WRITES, is_over));
        Writer { over, task }
    }

    /// Writes only through one member, and less often.
    pub(crate) fn through(url: String) -> Self {
        let (over, is_over) = watch::channel(false);
        let task = tokio::spawn(write(vec![url], 0, 10 * BETWEEN_WRITES, is_over));
        Writer { over, task }
    }

    /// The longest time between two acknowledged writes.
    pub(crate) async fn finish(self) -> Result<Duration> {
        Ok(self.finish_with_details().await?.longest_gap)
    }

    pub(crate) async fn finish_with_details(self) -> Result<Written> {
        self.over.send_replace(true);
        let written = self.task.await?;
        let writes = written.acknowledged;
        ensure!(writes >= ENOUGH, "only {writes} writes were acknowledged");
        Ok(written)
    }
}

async fn write(
    urls: Vec<String>,
    first: usize,
    pause: Duration,
    over: watch::Receiver<bool>,
) -> Written {
    let mut written = Written::default();
    let mut last: Option<Instant> = None;
    let (mut turn, mut member, mut first_cluster) = (first, None, None);
    while !*over.borrow() {
        let put = put(&urls[turn % urls.len()], &mut member, written.acknowledged);
        if let Ok(Ok(cluster)) = timeout(CALL_LIMIT, put).await {
            let now = Instant::now();
            if *first_cluster.get_or_insert(cluster) != cluster {
                written.cluster_changed_at.get_or_insert(now);
            }
            if let Some(last) = last {
                written.longest_gap = written.longest_gap.max(now - last);
            }
            last = Some(now);
            written.acknowledged += 1;
            tokio::time::sleep(pause).await;
        } else {
            member = None;
            turn += 1;
            tokio::time::sleep(AFTER_FAILURE.max(pause)).await;
        }
    }
    written
}

/// Returns the ID of the cluster that has acknowledged the write.
async fn put(
    url: &String,
    member: &mut Option<Client>,
    number: usize,
) -> Result<Option<u64>, etcd_client::Error> {
    let client = match member {
        Some(client) => client,
        None => {
            let options = ConnectOptions::new().with_connect_timeout(CALL_LIMIT);
            let options = tls::with(options, std::slice::from_ref(url));
            member.insert(Client::connect([url], Some(options)).await?)
        }
    };
    let key = format!("writer/{}", number % 16);
    let answer = client.put(key, number.to_string(), None).await?;
    Ok(answer.header().map(ResponseHeader::cluster_id))
}
