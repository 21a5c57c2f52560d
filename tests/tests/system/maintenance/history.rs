//! Tests that with the default options, etcd's revision history alone never fills the quota and
//! stops writes.

use std::time::{Duration, Instant};

use etcd_api::{EventList, ServiceStatus, What};
use etcd_client::{Client, DeleteOptions, Error, Txn, TxnOp, WatchOptions};
use etcd_tests::service::{PATIENCE, task_ids};
use etcd_tests::{Service, etcd};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

/// The smallest `etcd.quota` that is allowed, in bytes.
const QUOTA_BYTES: u32 = 16 << 20;

/// The bytes that the database needs for one revision of a key, in addition to the value.
const REVISION_OVERHEAD_BYTES: u32 = 100;

/// The key whose write ends the task that `watch` starts.
const LAST_KEY: &str = "history/last";

async fn start(members: u8) -> (Service, ServiceStatus, Client) {
    let mut service = Service::on_agents(members).await.unwrap();
    service.set_option("node", "count", json!(members));
    service.set_option("etcd", "quota", json!(QUOTA_BYTES >> 20));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let client = etcd::client(&status).await.unwrap();
    (service, status, client)
}

/// Counts two kinds of events: the compactions that the scheduler ran before a NOSPACE alarm, and
/// the `defragment --free-space` rounds that it started after one.
async fn count_interventions(service: &Service) -> (usize, usize) {
    let (_, body) = service.get("/v1/events").await.unwrap();
    let list: EventList = serde_json::from_str(&body).unwrap();
    let count = |is_counted: fn(&What) -> bool| {
        list.events.iter().filter(|it| is_counted(&it.what)).count()
    };
    (
        count(|what| matches!(what, What::HistoryCompacted { .. })),
        count(|what| *what == What::FreeSpaceStarted),
    )
}

/// Starts a task that watches `history/` until `LAST_KEY` is written, and panics if the watch
/// misses a revision.
async fn watch(client: &mut Client) -> JoinHandle<()> {
    let first = client.put("history/first", "", None).await.unwrap();
    let mut last_revision = first.header().unwrap().revision();
    let options = WatchOptions::new()
        .with_prefix()
        .with_start_revision(last_revision + 1);
    let mut watcher = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = watcher.watch("history/", Some(options)).await.unwrap();
    tokio::spawn(async move {
        loop {
            let response = stream.message().await.unwrap().unwrap();
            assert!(
                !response.canceled(),
                "cancelled after revision {last_revision}"
            );
            for pair in response.events().iter().filter_map(|event| event.kv()) {
                let revision = pair.mod_revision();
                assert!(
                    revision <= last_revision + 1,
                    "{revision} follows {last_revision}"
                );
                last_revision = revision;
                if pair.key() == LAST_KEY.as_bytes() {
                    return;
                }
            }
        }
    })
}

async fn end_watch(client: &mut Client, watch: JoinHandle<()>) {
    client.put(LAST_KEY, "", None).await.unwrap();
    timeout(PATIENCE, watch).await.unwrap().unwrap();
}

fn is_nospace(error: &Error) -> bool {
    error.to_string().contains("database space exceeded")
}

/// Writes large values until etcd refuses a write because the database has reached its quota.
async fn fill(client: &mut Client, key: impl Fn(u32) -> String) {
    let started = Instant::now();
    for number in 0.. {
        match client.put(key(number), vec![7; 500_000], None).await {
            Err(error) if is_nospace(&error) => return,
            other => assert!(started.elapsed() < PATIENCE, "not full: {other:?}"),
        }
    }
}

async fn wait_until_writable(service: &mut Service, client: &mut Client) {
    let started = Instant::now();
    while let Err(error) = client.put("history/again", "", None).await {
        assert!(started.elapsed() < PATIENCE, "{error}");
        sleep(Duration::from_millis(500)).await;
    }
    let is_settled = |status: &ServiceStatus| status.waiting.is_none();
    service.wait_for("no alarm", is_settled).await.unwrap();
}

/// Writes ten times the quota, at a rate of one quota per minute, and asserts that compactions
/// prevent any NOSPACE error. Each transaction overwrites the same `keys` keys.
async fn write_ten_quotas(members: u8, keys: u32, value_bytes: u32) {
    let (mut service, before, mut client) = start(members).await;
    let watch = watch(&mut client).await;
    let per_quota = QUOTA_BYTES / (keys * (value_bytes + REVISION_OVERHEAD_BYTES));
    let mut pace = interval(Duration::from_secs(60) / per_quota);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0..10 * per_quota {
        pace.tick().await;
        let value = vec![7; value_bytes as usize];
        let puts =
            (0..keys).map(|key| TxnOp::put(format!("history/{key}"), &*value, None));
        if let Err(error) = client.txn(Txn::new().and_then(Vec::from_iter(puts))).await {
            // Only NOSPACE fails the test, because a request may time out on a busy machine.
            assert!(
                !is_nospace(&error),
                "write {number}, with {per_quota} per quota"
            );
        }
    }
    end_watch(&mut client, watch).await;
    let (compactions, rounds) = count_interventions(&service).await;
    println!("{compactions} compactions");
    assert!(compactions >= 10 && rounds == 0, "{compactions}, {rounds}");
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
}

#[tokio::test]
async fn ten_quotas_of_large_values_are_written() {
    write_ten_quotas(3, 1, 250_000).await;
}

#[tokio::test]
async fn ten_quotas_of_small_values_are_written() {
    write_ten_quotas(1, 50, 100).await;
}

#[tokio::test]
async fn a_faster_writer_gets_its_writes_back() {
    let (mut service, before, mut client) = start(3).await;
    // Once a client has compacted the history itself, the scheduler intervenes only at NOSPACE. So
    // the writer fills the database first on a machine of any speed.
    client.put("history/one", "", None).await.unwrap();
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(25) {
        let put = client.put("history/one", "", None).await.unwrap();
        let revision = put.header().unwrap().revision();
        client.compact(revision, None).await.unwrap();
        sleep(Duration::from_secs(1)).await;
    }
    let watch = watch(&mut client).await;
    for _ in 0..2 {
        fill(&mut client, |_| "history/one".to_owned()).await;
        wait_until_writable(&mut service, &mut client).await;
    }
    end_watch(&mut client, watch).await;
    assert_eq!(count_interventions(&service).await, (0, 2));
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&before));
}

#[tokio::test]
async fn live_keys_get_one_round_and_another_after_deletions() {
    let (mut service, _, mut client) = start(1).await;
    let started = Instant::now();
    // A defragmentation packs the keys, which can free space for a few more. Keep filling until the
    // scheduler reports that a round has freed too little.
    loop {
        assert!(started.elapsed() < PATIENCE, "the rounds do not end");
        fill(&mut client, |number| {
            format!("live/{:?}/{number}", started.elapsed())
        })
        .await;
        let (_, plan) = service.get("/v1/plans/maintenance").await.unwrap();
        if plan.contains("freed too little") {
            break;
        }
        sleep(Duration::from_secs(1)).await;
    }
    let (compactions, rounds) = count_interventions(&service).await;
    // Wait longer than the backoff after the first round, to show that no further round starts.
    sleep(Duration::from_secs(150)).await;
    assert_eq!(count_interventions(&service).await, (compactions, rounds));

    let all = DeleteOptions::new().with_prefix();
    client.delete("live/", Some(all)).await.unwrap();
    wait_until_writable(&mut service, &mut client).await;
    assert_eq!(
        count_interventions(&service).await,
        (compactions, rounds + 1)
    );
}
