//! The release before goes on from the state of this one, and the other way round.

use std::path::PathBuf;

use etcd_api::ServiceStatus;
use etcd_api::backups::{BackupOverview, PinReason};
use etcd_backup::catalog::BackupKind;
use etcd_tests::service::{is_healthy, member_ids, task_ids};
use etcd_tests::{Service, UnderClients, etcd};
use serde_json::json;

/// The number of the release before, and ours.
pub(crate) const VERSIONS: [&str; 2] = ["1.7.0", env!("CARGO_PKG_VERSION")];

/// The directories of their programs.
pub(crate) fn programs() -> [PathBuf; 2] {
    let previous = etcd_tests::previous_release::binaries().unwrap();
    [previous, etcd_tests::programs::own_directory().unwrap()]
}

pub(crate) fn is_well(status: &ServiceStatus) -> bool {
    is_healthy(status) && status.plans.iter().all(|plan| !plan.has_work())
}

#[tokio::test]
async fn it_continues_from_our_state_and_back() {
    let releases = programs();
    let service = Service::deployed().await.unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let before = service.before.clone();
    let file = service.root().join("update.json");
    let options = json!({"etcd": {"heartbeat_interval": 150}});
    std::fs::write(&file, options.to_string()).unwrap();
    let update = format!("update start --options {}", file.display());
    service.dcos_etcd(&update).await.unwrap();
    let has_begun = |status: &ServiceStatus| {
        let (old, new) = (task_ids(&before), task_ids(status));
        old.iter().zip(&new).any(|(old, new)| old != new)
    };
    service
        .wait_for("one member is updated", has_begun)
        .await
        .unwrap();

    for programs in releases {
        service.kill_scheduler().unwrap();
        service.use_programs_in(&programs);
        service.start_scheduler(None).unwrap();
        let what = format!("all is well with {}", programs.display());
        let after = service.wait_for(&what, is_well).await.unwrap();
        assert_eq!(member_ids(&after), member_ids(&before));
    }
    service.wait_until_well().await.unwrap();
}

/// Each change is under way when the scheduler is exchanged.
#[tokio::test]
async fn we_end_what_it_has_begun() {
    let [previous, own] = programs();
    let mut service = Service::on_agents(4).await.unwrap();
    let operator = service.command_line().unwrap();
    let file = service.root().join("update.json");
    let options = json!({"etcd": {"heartbeat_interval": 150}});
    std::fs::write(&file, options.to_string()).unwrap();
    let update = format!("update start --options {}", file.display());
    for change in ["pod replace etcd-1", &update, "restore latest --yes"] {
        service.kill_scheduler().unwrap();
        service.use_programs_in(&previous);
        service.start_scheduler(None).unwrap();
        let before = service.wait_for("all is well", is_well).await.unwrap();
        etcd::put(&before, "key", change).await.unwrap();
        operator.succeed("backup create").await.unwrap();
        operator.succeed(change).await.unwrap();
        let is_other = |status: &ServiceStatus| task_ids(status) != task_ids(&before);
        let has_begun = |status: &ServiceStatus| !is_healthy(status) || is_other(status);
        service.wait_for("it has begun", has_begun).await.unwrap();
        service.kill_scheduler().unwrap();
        service.use_programs_in(&own);
        service.start_scheduler(None).unwrap();
        let has_ended = |status: &ServiceStatus| is_well(status) && is_other(status);
        let after = service.wait_for(change, has_ended).await.unwrap();
        let held = etcd::get(&after, "key").await.unwrap();
        assert_eq!(held.as_deref(), Some(change));
    }
}

/// We restore its archive while its executors still run. After a rollback, it restores our safety backup.
#[tokio::test]
async fn a_restore_works_during_the_upgrade() {
    let [previous, own] = programs();
    let mut service = Service::on_agents(3).await.unwrap();
    let operator = service.command_line().unwrap();
    service.use_programs_in(&previous);
    service.start_scheduler(None).unwrap();
    let before = service.wait_for("all is well", is_well).await.unwrap();
    etcd::put(&before, "key", "old").await.unwrap();
    operator.succeed("backup create").await.unwrap();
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

    let list_backups = async || -> BackupOverview {
        serde_json::from_str(&operator.succeed("backup list --json").await.unwrap())
            .unwrap()
    };
    let overview = list_backups().await;
    assert_eq!(overview.pins.len(), 1, "the source of the restore");
    let safety = overview
        .list
        .backups
        .iter()
        .find(|backup| backup.by.starts_with(BackupKind::SAFETY_PREFIX))
        .unwrap();
    service.kill_scheduler().unwrap();
    service.use_programs_in(&previous);
    service.start_scheduler(None).unwrap();
    service.wait_for("all is well", is_well).await.unwrap();
    operator
        .succeed(&format!("restore {} --yes --wait", safety.id))
        .await
        .unwrap();
    let after = service.wait_for("all is well", is_well).await.unwrap();
    assert_eq!(
        etcd::get(&after, "key").await.unwrap().as_deref(),
        Some("new")
    );

    // It has left our pin as it was, and added one for its own restore.
    service.kill_scheduler().unwrap();
    service.use_programs_in(&own);
    service.start_scheduler(None).unwrap();
    service.wait_for("all is well", is_well).await.unwrap();
    let pins = list_backups().await.pins;
    let (earlier, added): (Vec<_>, Vec<_>) = pins
        .into_iter()
        .partition(|pin| pin.backup == overview.pins[0].backup);
    assert_eq!(earlier, overview.pins);
    let added: Vec<_> = added.iter().map(|pin| (&pin.backup, pin.reason)).collect();
    assert_eq!(added, [(&safety.id, PinReason::RestoreSource)]);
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
    let [previous, own] = programs();
    let mut service = Service::on_agents(1).await.unwrap();
    let operator = service.command_line().unwrap();
    service.set_option("node", "count", json!(1));
    service.use_programs_in(&previous);
    service.start_scheduler(None).unwrap();
    let before = service.wait_for("all is well", is_well).await.unwrap();
    let secret = "update start --set backup.restore_from=http://127.0.0.1:1/s3cr3t";
    operator.succeed(secret).await.unwrap();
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
