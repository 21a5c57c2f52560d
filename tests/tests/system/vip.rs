//! Tests with clients whose only endpoint is the service's DC/OS virtual IP (VIP).

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{Client, ConnectOptions};
use etcd_local::vip::{POLL_PERIOD, Vip};
use etcd_tests::service::{PATIENCE, has_its_task_of, member_ids};
use etcd_tests::{Service, tls};
use serde_json::json;
use tokio::time::sleep;

const VIP_NAME: &str = "api.etcd.l4lb.thisdcos.directory";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// A shorter poll period for the simulated VIP. At dcos-net's normal period, a learner of an empty
/// cluster can be promoted between two polls, and the VIP would never see it.
const FAST_POLL_PERIOD: Duration = Duration::from_millis(100);

/// Creates a client for `url`, which connects only when it sends its first request.
async fn client_of(url: &str) -> Client {
    let urls = vec![url.to_owned()];
    let mut options = ConnectOptions::new().with_timeout(REQUEST_TIMEOUT);
    if let Some(tls) = tls::of(&urls) {
        options = options.with_tls(tls.domain_name(VIP_NAME));
    }
    Client::connect(urls, Some(options)).await.unwrap()
}

/// Writes repeatedly until `stop` is set, and returns the error of each write, or `None` where it
/// succeeded.
///
/// The last write starts after `stop` is set, because a write that started earlier may still time
/// out: a leader that is transferring its leadership drops forwarded proposals without notifying
/// the follower.
async fn write(
    url: String,
    reconnects: bool,
    stop: Arc<AtomicBool>,
) -> Vec<Option<String>> {
    let mut client = client_of(&url).await;
    let mut outcomes = Vec::new();
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        let error = client.put("key", "value", None).await.err();
        outcomes.push(error.map(|error| error.to_string()));
        if is_last {
            return outcomes;
        }
        if reconnects {
            client = client_of(&url).await;
        }
        sleep(REQUEST_INTERVAL).await;
    }
}

/// Runs a CLI command while several clients write through the VIP, and returns the outcomes of each
/// client's writes.
async fn writes_during(service: &mut Service, command: &str) -> Vec<Vec<Option<String>>> {
    let master = service.cluster.master_address();
    let listen = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
    let scheme = if tls::is_on() { "https" } else { "http" };
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = Vec::new();
    for (period, reconnects) in [
        (POLL_PERIOD, false),
        (POLL_PERIOD, true),
        (FAST_POLL_PERIOD, true),
    ] {
        let vip = Vip::with_poll_period(master, VIP_NAME, 2379, listen, period)
            .await
            .unwrap();
        let url = format!("{scheme}://{}", vip.address());
        let (mut client, started) = (client_of(&url).await, Instant::now());
        while let Err(error) = client.put("key", "value", None).await {
            assert!(started.elapsed() < PATIENCE, "no backend: {error}");
            sleep(REQUEST_INTERVAL).await;
        }
        writers.push((vip, tokio::spawn(write(url, reconnects, Arc::clone(&stop)))));
    }

    let command_line = service.command_line().unwrap();
    command_line.succeed(command).await.unwrap();
    service.wait_until_healthy().await.unwrap();
    sleep(POLL_PERIOD).await;
    stop.store(true, Ordering::Relaxed);

    let mut all = Vec::new();
    for (_vip, writer) in writers {
        let outcomes = writer.await.unwrap();
        assert_eq!(outcomes.last(), Some(&None), "the last write failed");
        all.push(outcomes);
    }
    all
}

#[tokio::test]
async fn no_request_reaches_a_learner_during_a_replacement() {
    let mut service = Service::on_agents(4).await.unwrap();
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();

    let outcomes = writes_during(&mut service, "pod replace etcd-1 --wait").await;
    for error in outcomes.iter().flatten().flatten() {
        assert!(!error.contains("learner"), "{error}");
    }
    let after = service.status().await.unwrap();
    assert_ne!(member_ids(&after), member_ids(&before));
}

#[tokio::test]
async fn no_request_fails_twice_during_a_rolling_update() {
    let mut service = Service::start().await.unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let file = service.root().join("update.json");
    let options = json!({"etcd": {"heartbeat_interval": 150}});
    fs::write(&file, options.to_string()).unwrap();

    let update = format!("update start --options={} --wait", file.display());
    for outcomes in writes_during(&mut service, &update).await {
        for attempts in outcomes.windows(2) {
            assert!(attempts.contains(&None), "{attempts:?}");
        }
    }
    let after = service.status().await.unwrap();
    assert!(!after.pods.iter().any(|pod| has_its_task_of(&before, pod)));
}
