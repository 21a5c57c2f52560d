//! Tests that the metrics which `docs/operations/monitoring.md` promises can be scraped as
//! Prometheus does it, with TLS and etcd authentication enabled, and across a member replacement.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Instant;

use etcd_api::ScrapeTarget;
use etcd_api::status::ServiceStatus;
use etcd_local::setup;
use etcd_tests::Service;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::witness::client_urls;
use serde_json::{Value, json};

const DASHBOARD: &str = include_str!("../../../docs/monitoring/dashboard.json");
const ALERTS: &str = include_str!("../../../docs/monitoring/alerts.yml");

/// Metrics that third-party alerts and dashboards use, in addition to those that the shipped ones
/// use.
const THIRD_PARTY_METRICS: &str = "etcd_server_leader_changes_seen_total etcd_server_slow_apply_total \
    etcd_server_heartbeat_send_failures_total etcd_server_health_failures \
    etcd_debugging_store_expires_total etcd_network_client_grpc_received_bytes_total \
    grpc_server_handled_total";

/// A metric that exists only while the scheduler is waiting for something.
const WAITING_METRIC: &str = "etcd_scheduler_waiting";

fn metric_names_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    let prefixes = ["etcd_", "grpc_server_", "process_"];
    let names = words.filter(|word| prefixes.iter().any(|it| word.starts_with(it)));
    names.map(str::to_owned).collect()
}

/// Returns the names of the metrics that have a sample in a Prometheus text response.
fn exported_metrics(response: &str) -> BTreeSet<String> {
    let first_words = response
        .lines()
        .filter_map(|it| it.split(['{', ' ']).next());
    first_words.map(str::to_owned).collect()
}

async fn targets(service: &Service) -> Vec<String> {
    let (_, body) = service.get("/v1/metrics/targets").await.unwrap();
    let targets: Vec<ScrapeTarget> = serde_json::from_str(&body).unwrap();
    let url =
        |it: &ScrapeTarget| format!("{}://{}", it.labels["__scheme__"], it.targets[0]);
    targets.iter().map(url).collect()
}

/// Replaces `etcd-1`, and returns the names of all metrics that the scheduler exported during the
/// replacement.
async fn replace(service: &mut Service, before: &ServiceStatus) -> BTreeSet<String> {
    let operator = service.command_line().unwrap();
    operator
        .succeed("pod replace etcd-1 --elsewhere")
        .await
        .unwrap();
    let started = Instant::now();
    let mut seen_metrics = BTreeSet::new();
    loop {
        let (_, response) = service.get("/v1/metrics/prometheus").await.unwrap();
        seen_metrics.extend(exported_metrics(&response));
        let now = service.status().await.unwrap();
        let is_new = now.pods.len() == 3 && member_ids(&now) != member_ids(before);
        if is_new && is_healthy(&now) && response.contains("healthy_voters 3\n") {
            assert_eq!(targets(service).await, client_urls(&now));
            assert!(seen_metrics.contains(WAITING_METRIC), "{seen_metrics:?}");
            return seen_metrics;
        }
        assert!(started.elapsed() < PATIENCE, "not replaced: {now:?}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Waits until the response from `scrape` has all metrics in `names`. Some appear late, because
/// members measure their round-trip times only periodically.
async fn wait_for_metrics(names: &BTreeSet<String>, scrape: impl AsyncFn() -> String) {
    let started = Instant::now();
    loop {
        let exported_metrics = exported_metrics(&scrape().await);
        let missing: Vec<_> = names.difference(&exported_metrics).collect();
        if missing.is_empty() {
            return;
        }
        assert!(started.elapsed() < PATIENCE, "not measured: {missing:?}");
        tokio::time::sleep(4 * LOOK_AGAIN).await;
    }
}

#[test]
fn alerts_dashboard_and_configuration_pass_promtool() {
    let cache = etcd_local::cache_directory().unwrap();
    let progress = |step: &str| println!("{step}");
    let promtool = setup::prometheus::ensure(&cache, &progress).unwrap();
    setup::machine::ensure_jq_and_curl(&cache, &progress).unwrap();
    let status = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/monitoring/run"))
        .arg(promtool)
        .status()
        .unwrap();
    assert!(status.success(), "{status}");
}

#[tokio::test]
async fn dashboard_and_alerts_have_their_metrics() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let required_metrics = metric_names_in(&format!(
        "{} {ALERTS} {THIRD_PARTY_METRICS}",
        dashboard["panels"]
    ));
    let is_ours = |name: &String| name.starts_with("etcd_scheduler_");
    let (scheduler_metrics, member_metrics): (BTreeSet<_>, _) =
        required_metrics.into_iter().partition(is_ours);
    assert!(scheduler_metrics.len() >= 6 && member_metrics.len() >= 20);

    let mut service = Service::on_agents(4).await.unwrap();
    for option in ["tls_enabled", "client_cert_auth", "auth_enabled"] {
        service.set_option("etcd", option, json!(true));
    }
    let store = service.root().join("store");
    fs::create_dir(&store).unwrap();
    let store_url = format!("file://{}", store.display());
    service.set_option("backup", "store", json!(store_url));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();

    let seen_metrics = replace(&mut service, &before).await;
    // Make a backup fail, because the metric for backup problems exists only while there is a
    // problem.
    fs::rename(&store, service.root().join("moved")).unwrap();
    fs::write(&store, "not a directory").unwrap();
    let operator = service.command_line().unwrap();
    let backup = operator.run("backup create").await.unwrap();
    assert_ne!(backup.code, 0, "{backup:?}");
    let scrape_scheduler =
        async || service.get("/v1/metrics/prometheus").await.unwrap().1;
    wait_for_metrics(&(&scheduler_metrics - &seen_metrics), scrape_scheduler).await;
    let urls = targets(&service).await;
    assert_ne!(urls, client_urls(&before));

    // The guide's relabelling turns the label `pod` of each target into this path.
    let (_, body) = service.get("/v1/metrics/targets").await.unwrap();
    let listed: Vec<ScrapeTarget> = serde_json::from_str(&body).unwrap();
    assert_eq!(listed.len(), 3);
    for target in listed {
        let path = format!("/v1/pod/{}/metrics", target.labels["pod"]);
        let scrape_member = async || service.get(&path).await.unwrap().1;
        wait_for_metrics(&member_metrics, &scrape_member).await;
        // The quota metric must be the configured 64 MB, because alerts divide by it.
        let quota = "\netcd_server_quota_backend_bytes 6.7108864e+07\n";
        assert!(scrape_member().await.contains(quota), "{path}");
    }
}
