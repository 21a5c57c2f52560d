//! Stores that refuse, lose or misplace backups: the service says so, and keeps the good ones.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_api::backups::{Backup, BackupList, BackupState};
use etcd_api::status::ServiceStatus;
use etcd_client::DeleteOptions;
use etcd_tests::command_line::CommandLine;
use etcd_tests::service::PATIENCE;
use etcd_tests::{Service, etcd};
use serde_json::{Value, json};

use crate::stores::{rclone, rclone_without_delete};

/// Also the backup that is under way, or the last one if it failed.
async fn listed(operator: &CommandLine) -> Vec<Backup> {
    let text = operator.succeed("backup list --json").await.unwrap();
    let list: BackupList = serde_json::from_str(&text).unwrap();
    list.backups
}

async fn ids(operator: &CommandLine) -> Vec<String> {
    listed(operator).await.into_iter().map(|it| it.id).collect()
}

/// Old backups are deleted after a new one is complete.
async fn wait_for_ids(operator: &CommandLine, expected: &[&Backup]) {
    let expected: Vec<_> = expected.iter().map(|it| it.id.clone()).collect();
    let started = Instant::now();
    while ids(operator).await != expected {
        assert!(started.elapsed() < PATIENCE, "{expected:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn create(operator: &CommandLine) -> Backup {
    let text = operator.succeed("backup create --json").await.unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Waits until `status` has a warning.
async fn wait_for_warning(service: &mut Service, expected: &str) {
    let is_told = |status: &ServiceStatus| {
        let mut warnings = status.warnings.iter();
        warnings.any(|it| it.contains(expected))
    };
    service.wait_for(expected, is_told).await.unwrap();
}

#[tokio::test]
async fn a_store_says_what_is_wrong_with_it() {
    let mut service = Service::on_agents(3).await.unwrap();
    let root = service.root().to_owned();
    let credentials = root.join("credentials");
    let write = |program: &Path, more: &str| {
        let program = program.display();
        let text = format!(
            "\u{feff}RCLONE={program}\r\nRCLONE_CONFIG_DISK_TYPE=local\r\n{more}\r\n"
        );
        fs::write(&credentials, text).unwrap();
    };
    write(&rclone_without_delete(&root), "");
    let folder = root.join("bucket");
    let store = format!("rclone://disk:{}", folder.display());
    service.set_option("backup", "store", json!(store));
    service.set_option("backup", "credentials", json!(credentials));
    service.set_option("backup", "verify", json!(false));
    service.set_option("backup", "keep_last", json!(1));
    for kind in ["hourly", "daily", "weekly", "monthly"] {
        service.set_option("backup", &format!("keep_{kind}"), json!(0));
    }
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    for number in 0..20 {
        etcd::put(&status, &format!("key-{number}"), "")
            .await
            .unwrap();
    }

    // Objects are locked: backups go on, and the old ones stay usable.
    let first = create(&operator).await;
    create(&operator).await;
    create(&operator).await;
    wait_for_warning(&mut service, "Old backups cannot be deleted (2)").await;
    let (_, page) = service.get("/v1/metrics/prometheus").await.unwrap();
    let metric = "etcd_scheduler_backup_trouble{kind=\"not_deleted\"} 2";
    assert!(page.contains(metric), "{page}");
    let refused = operator.run(&format!("backup delete {}", first.id)).await;
    let refused = refused.unwrap();
    assert!(
        refused.error.contains("the object is locked"),
        "{refused:?}"
    );
    assert_eq!(ids(&operator).await.len(), 3);

    // With a wrong name for the key, the previous credentials stay in force.
    write(&rclone(), "AGE_KEY=something");
    assert_eq!(create(&operator).await.verified, None);
    wait_for_warning(&mut service, "Did you mean AGE_SECRET_KEY?").await;

    // The lock is gone, and so are the old ones.
    write(&rclone(), "");
    let good = create(&operator).await;
    wait_for_ids(&operator, &[&good]).await;

    // Most keys are deleted. The good backup stays until an operator agrees.
    etcd::put(&status, "other", "").await.unwrap();
    let begin = DeleteOptions::new().with_prefix();
    let mut client = etcd::client(&status).await.unwrap();
    client.delete("key-", Some(begin)).await.unwrap();
    create(&operator).await;
    let few = create(&operator).await;
    wait_for_ids(&operator, &[&good, &few]).await;
    wait_for_warning(
        &mut service,
        &format!("type `restore {} --all-keys --only-missing`", good.id),
    )
    .await;

    // Another store, on a disk that is not mounted.
    let nas = root.join("nas");
    service.kill_scheduler().unwrap();
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}", nas.display())),
    );
    service.start_scheduler(None).unwrap();
    wait_for_warning(&mut service, "nas does not exist. Mount its disk").await;
    assert!(!nas.exists());
    fs::create_dir(&nas).unwrap();
    let new = create(&operator).await;
    wait_for_warning(&mut service, "backup.store was changed").await;
    wait_for_ids(&operator, &[&good, &few, &new]).await;
}

/// A host had a wrong clock. Its backup is copied to the year 2036, since no clock is touched here.
#[tokio::test]
async fn a_backup_from_the_future_holds_up_no_schedule() {
    const ID: &str = "20361222-000000";
    const BEGUN_AT_MS: u64 = 2_113_430_400_000;
    let mut service = Service::on_agents(3).await.unwrap();
    let directory = service.root().join("backups");
    fs::create_dir(&directory).unwrap();
    let store = format!("file://{}", directory.display());
    service.set_option("backup", "store", json!(store));
    service.set_option("backup", "schedule", json!("60"));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    let first = create(&operator).await;
    let archive = first.content.unwrap().location;
    let archive = Path::new(archive.trim_start_matches("file://"));
    let (old, archive) = (archive.parent().unwrap(), archive.file_name().unwrap());
    let new = old.with_file_name(ID);
    fs::create_dir(&new).unwrap();
    fs::copy(old.join(archive), new.join(archive)).unwrap();
    let manifest = fs::read(old.join("manifest.json")).unwrap();
    let mut manifest: Value = serde_json::from_slice(&manifest).unwrap();
    manifest["id"] = json!(ID);
    manifest["begun_at_ms"] = json!(BEGUN_AT_MS);
    manifest["ended_at_ms"] = json!(BEGUN_AT_MS);
    fs::write(new.join("manifest.json"), manifest.to_string()).unwrap();

    wait_for_warning(&mut service, &format!("type `backup delete {ID}`")).await;
    let known = ids(&operator).await;
    let is_new =
        |it: &Backup| it.state == BackupState::Complete && !known.contains(&it.id);
    let started = Instant::now();
    while !listed(&operator).await.iter().any(is_new) {
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let latest = operator.succeed("backup show latest --json").await.unwrap();
    let latest: Backup = serde_json::from_str(&latest).unwrap();
    assert_ne!(latest.id, ID);
    assert!(is_new(&latest) && latest.by == "the schedule", "{latest:?}");
    let status = service.status().await.unwrap();
    assert_eq!(status.newest_backup_at_ms, Some(latest.begun_at_ms));
    operator
        .succeed(&format!("backup delete {ID}"))
        .await
        .unwrap();
    assert!(!ids(&operator).await.contains(&ID.to_owned()));
}

#[tokio::test]
async fn the_advice_to_restore_ends_once_it_is_followed() {
    let mut service = Service::on_agents(1).await.unwrap();
    let shell = crate::shell::Shell::for_service(&service, "");
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let url = shell.healthy(1).pods.remove(0).client_url.unwrap();
    shell.run(&format!(
        "export ETCDCTL_ENDPOINTS={url}; for set in a b c; do (echo; seq -f \"put /app/$set%g v\" 100; echo; echo) | etcdctl txn; done; \
         dcos-etcd backup create; etcdctl del --prefix /app/; dcos-etcd backup create"
    ));
    let advice = "dcos-etcd status --json | grep -om1 'restore [0-9-]* --all-keys --only-missing' | head -1";
    shell.wait_for(advice, |advice| !advice.is_empty());
    shell.run(&format!("dcos-etcd $({advice}) --yes"));
    shell.wait_for(advice, str::is_empty);
}
