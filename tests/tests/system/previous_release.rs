//! The upgrade from the previous release, which is one-way.

use std::fs;
use std::path::{Path, PathBuf};

use etcd_api::ServiceStatus;
use etcd_tests::machine::Machine;
use etcd_tests::previous_release::RELEASE_1_7_0;
use etcd_tests::service::{is_healthy, member_ids, task_ids};
use etcd_tests::{Scheduler, Service, etcd};
use serde_json::{Value, json};

use crate::reservation_labels::reservations;

const TARGET_OPTIONS: &str = "/v1/configurations/target/options";

/// The number of the release before, and ours.
pub(crate) const VERSIONS: [&str; 2] = ["2.0.0", env!("CARGO_PKG_VERSION")];

/// The directories of their programs.
pub(crate) fn programs() -> [PathBuf; 2] {
    let previous = etcd_tests::previous_release::binaries().unwrap();
    [previous, etcd_tests::programs::own_directory().unwrap()]
}

/// The directories with the binaries of 1.7.0 and of this release. Only 1.7.0 has other defaults than ours.
pub(crate) fn programs_from_1_7_0() -> [PathBuf; 2] {
    let oldest = etcd_tests::previous_release::binaries_of(RELEASE_1_7_0).unwrap();
    [oldest, etcd_tests::programs::own_directory().unwrap()]
}

/// Builds a release into the gateway's directory, with the `etcd-universe` of these programs.
pub(crate) fn build_package(machine: &Machine, programs: &Path) {
    let repository = machine.root().join("release");
    let sums = fs::read_to_string(repository.join("SHA256SUMS")).unwrap();
    let file = sums.split_whitespace().find(|it| it.contains("/etcd-v"));
    let (_, name) = file.unwrap().split_once('/').unwrap();
    let version = name.trim_start_matches("etcd-v").split('-').next().unwrap();
    let url = machine.variable("DCOS_URL").unwrap() + "/package-files";
    let archive = machine.root().join(name);
    fs::copy(repository.join(file.unwrap()), &archive).unwrap();
    let built = std::process::Command::new(programs.join("etcd-universe"))
        .args(["build", "--etcd-version", version, "--url", &url, "--etcd"])
        .arg(archive)
        .arg("--programs")
        .arg(programs)
        .arg("--out")
        .arg(&repository)
        .output()
        .unwrap();
    assert!(built.status.success(), "{built:?}");
}

pub(crate) fn is_well(status: &ServiceStatus) -> bool {
    is_healthy(status) && status.plans.iter().all(|plan| !plan.has_work())
}

fn restart_with(service: &mut Service, binaries: &Path) {
    service.kill_scheduler().unwrap();
    service.use_programs_in(binaries);
    service.start_scheduler(None).unwrap();
}

async fn assert_exits(service: &mut Service, code: i32, message: &str) {
    let ended = service.wait_until_scheduler_ends().await.unwrap();
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    assert_eq!(ended.code(), Some(code), "{log}");
    assert!(log.contains(message), "{log}");
}

#[tokio::test]
async fn it_starts_again_after_a_refused_upgrade_but_not_after_an_accepted_one() {
    let [previous, own] = programs();
    let mut service = Service::on_agents(1).await.unwrap();
    let key = service.root().join("ca.key");
    fs::write(&key, "the key of the CAs ".repeat(4)).unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "tls_enabled", json!(true));
    service.set_option("scheduler", "ca_key_file", json!(key));
    restart_with(&mut service, &previous);
    let before = service.wait_for("all is well", is_well).await.unwrap();
    let reserved = reservations(&service).await;
    let (_, options) = service.get(TARGET_OPTIONS).await.unwrap();

    let other_key = service.root().join("other.key");
    fs::write(&other_key, "another key than that ".repeat(4)).unwrap();
    service.set_option("scheduler", "ca_key_file", json!(other_key));
    restart_with(&mut service, &own);
    assert_exits(&mut service, 71, "is unchanged:\ncannot use the CAs").await;
    service.set_option("scheduler", "ca_key_file", json!(key));
    let missing = service.root().join("missing-credentials");
    service.set_option("backup", "credentials", json!(missing));
    restart_with(&mut service, &own);
    assert_exits(
        &mut service,
        71,
        "is unchanged:\ncannot use backup.credentials",
    )
    .await;
    service.remove_option("backup", "credentials");
    service.set_option("etcd", "initial_cluster_token", json!("other"));
    restart_with(&mut service, &own);
    assert_exits(
        &mut service,
        64,
        "is unchanged:\nField: 'etcd.initial_cluster_token'",
    )
    .await;
    service.remove_option("etcd", "initial_cluster_token");
    restart_with(&mut service, &previous);
    let again = service.wait_for("all is well", is_well).await.unwrap();
    assert_eq!(task_ids(&again), task_ids(&before));

    restart_with(&mut service, &own);
    let has_new_executor =
        |status: &ServiceStatus| is_well(status) && task_ids(status) != task_ids(&before);
    let upgraded = service.wait_for("it is upgraded", has_new_executor).await;
    restart_with(&mut service, &previous);
    assert_exits(&mut service, 74, "a newer release wrote the state store").await;
    restart_with(&mut service, &own);
    let after = service.wait_for("all is well", is_well).await.unwrap();
    assert_eq!(task_ids(&after), task_ids(&upgraded.unwrap()));
    assert_eq!(member_ids(&after), member_ids(&before));

    // The upgrade has changed no label, and no option, such as the role or a protection.
    assert_eq!(reservations(&service).await, reserved);
    let (_, upgraded_options) = service.get(TARGET_OPTIONS).await.unwrap();
    let [earlier, now] = [options, upgraded_options]
        .map(|text| serde_json::from_str::<Value>(&text).unwrap());
    for section in ["service", "node", "etcd", "backup"] {
        assert!(earlier["options"][section].is_object(), "{earlier}");
        assert_eq!(now["options"][section], earlier["options"][section]);
    }
}

/// The steps of the manual.
#[tokio::test]
async fn the_backup_from_before_the_upgrade_leads_back_to_it() {
    let [previous, own] = programs();
    let mut service = Service::on_agents(1).await.unwrap();
    let (store, file) = (
        service.root().join("store"),
        service.root().join("before.db"),
    );
    fs::create_dir(&store).unwrap();
    let url = json!(format!("file://{}", store.display()));
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "store", url.clone());
    restart_with(&mut service, &previous);
    let before = service.wait_for("all is well", is_well).await.unwrap();
    etcd::put(&before, "key", "before").await.unwrap();
    let operator = service.command_line().unwrap().of_release(&previous);
    operator.succeed("backup create").await.unwrap();
    let download = format!("backup download latest {}", file.display());
    operator.succeed(&download).await.unwrap();

    restart_with(&mut service, &own);
    let has_new_executor =
        |status: &ServiceStatus| is_well(status) && task_ids(status) != task_ids(&before);
    let upgraded = service.wait_for("it is upgraded", has_new_executor).await;
    etcd::put(&upgraded.unwrap(), "key", "after").await.unwrap();
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    operator.succeed("uninstall etcd").await.unwrap();
    let is_removed = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "uninstalled")
    };
    service.wait_for("it is removed", is_removed).await.unwrap();
    service.kill_scheduler().unwrap();

    let directory = service.root().join("second");
    let mut second = Scheduler::new(&service.cluster, &directory, 1).unwrap();
    second.set_option("node", "count", json!(1));
    second.set_option("backup", "store", url);
    second.use_programs_in(&previous);
    second.start_scheduler(None).unwrap();
    second.wait_for("all is well", is_well).await.unwrap();
    let operator = second.command_line().unwrap().of_release(&previous);
    let restore = format!("restore {} --yes --wait", file.display());
    operator.succeed(&restore).await.unwrap();
    let back = second.wait_for("all is well", is_well).await.unwrap();
    assert_eq!(back.version, VERSIONS[0]);
    let value = etcd::get(&back, "key").await.unwrap();
    assert_eq!(value.as_deref(), Some("before"));
}

/// Each change is under way when the scheduler is exchanged.
#[tokio::test]
async fn we_end_what_it_has_begun() {
    let [previous, own] = programs();
    let update = "update start --set etcd.heartbeat_interval=150";
    for change in ["pod replace etcd-1", update, "restore latest --yes"] {
        let mut service = Service::on_agents(4).await.unwrap();
        let operator = service.command_line().unwrap().of_release(&previous);
        restart_with(&mut service, &previous);
        let before = service.wait_for("all is well", is_well).await.unwrap();
        etcd::put(&before, "key", change).await.unwrap();
        operator.succeed("backup create").await.unwrap();
        operator.succeed(change).await.unwrap();
        let is_other = |status: &ServiceStatus| task_ids(status) != task_ids(&before);
        let has_begun = |status: &ServiceStatus| !is_healthy(status) || is_other(status);
        service.wait_for("it has begun", has_begun).await.unwrap();
        restart_with(&mut service, &own);
        let has_ended = |status: &ServiceStatus| is_well(status) && is_other(status);
        let after = service.wait_for(change, has_ended).await.unwrap();
        let held = etcd::get(&after, "key").await.unwrap();
        assert_eq!(held.as_deref(), Some(change));
    }
}

/// We restore its archive while its executors still run.
#[tokio::test]
async fn a_restore_works_during_the_upgrade() {
    let [previous, own] = programs();
    let mut service = Service::on_agents(3).await.unwrap();
    let operator = service.command_line().unwrap();
    service.use_programs_in(&previous);
    service.start_scheduler(None).unwrap();
    let before = service.wait_for("all is well", is_well).await.unwrap();
    etcd::put(&before, "key", "old").await.unwrap();
    let its_cli = service.command_line().unwrap().of_release(&previous);
    its_cli.succeed("backup create").await.unwrap();
    etcd::put(&before, "key", "new").await.unwrap();

    service.kill_scheduler().unwrap();
    service.use_programs_in(&own);
    service.start_scheduler(None).unwrap();
    let is_upgrading = |status: &ServiceStatus| is_healthy(status) && !is_well(status);
    service
        .wait_for("the upgrade begins", is_upgrading)
        .await
        .unwrap();
    operator
        .succeed("restore latest --yes --wait")
        .await
        .unwrap();
    let after = service.wait_for("all is well", is_well).await.unwrap();
    assert_eq!(
        etcd::get(&after, "key").await.unwrap().as_deref(),
        Some("old")
    );
}

/// Checks a service that was upgraded with `etcd.reclaim_history=false`, and without a failover timeout of its own.
pub(crate) async fn assert_new_defaults(master: &str, events: &str) {
    let events: etcd_api::events::EventList = serde_json::from_str(events).unwrap();
    let reasons = events
        .events
        .iter()
        .filter_map(|event| event.why.as_deref());
    let announced: Vec<&str> =
        reasons.filter(|why| why.contains("new default")).collect();
    assert_eq!(announced.len(), 1, "{announced:?}");
    assert!(announced[0].contains("framework_failover_timeout: 1209600 -> 315360000"));
    assert!(!announced[0].contains("reclaim_history"));

    // Only the operator API shows the timeout that the master has taken over.
    let request = reqwest::Client::new()
        .post(format!("http://{master}/api/v1"))
        .header("Content-Type", "application/json")
        .header("Accept", "application/json")
        .body(r#"{"type": "GET_FRAMEWORKS"}"#);
    let answer = request.send().await.unwrap().text().await.unwrap();
    let answer: serde_json::Value = serde_json::from_str(&answer).unwrap();
    let framework = &answer["get_frameworks"]["frameworks"][0]["framework_info"];
    assert_eq!(framework["failover_timeout"].as_f64(), Some(315_360_000.0));
}

#[tokio::test]
async fn new_defaults_apply_unless_the_upgrade_sets_the_option() {
    let [previous, own] = programs_from_1_7_0();
    let mut service = Service::on_agents(1).await.unwrap();
    let operator = service.command_line().unwrap();
    service.set_option("node", "count", json!(1));
    service.use_programs_in(&previous);
    service.start_scheduler(None).unwrap();
    let before = service.wait_for("all is well", is_well).await.unwrap();
    let secret = "update start --set backup.restore_from=http://127.0.0.1:1/s3cr3t";
    let its_cli = service.command_line().unwrap().of_release(&previous);
    its_cli.succeed(secret).await.unwrap();
    // A scheduler stores its events when it ends.
    let scheduler = service.scheduler_pid().unwrap();
    service
        .signal(scheduler, rustix::process::Signal::TERM)
        .unwrap();
    service.wait_until_scheduler_ends().await.unwrap();

    service.set_option("etcd", "reclaim_history", json!(false));
    service.use_programs_in(&own);
    service.start_scheduler(None).unwrap();
    let has_new_executor =
        |status: &ServiceStatus| is_well(status) && task_ids(status) != task_ids(&before);
    let after = service.wait_for("it is upgraded", has_new_executor).await;
    assert_eq!(member_ids(&after.unwrap()), member_ids(&before));
    let (_, events) = service.get("/v1/events").await.unwrap();
    assert!(events.contains("backup.restore_from") && !events.contains("s3cr3t"));
    assert_new_defaults(&service.cluster.master_address().to_string(), &events).await;
    let described = operator.succeed("describe").await.unwrap();
    assert!(
        described.contains(r#""reclaim_history": false"#),
        "{described}"
    );
}
