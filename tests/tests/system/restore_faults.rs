//! Tests of restores with injected failures while a client writes. Clients must notice nothing
//! until the members stop. Afterwards, every acknowledged write must be in the safety backup or in
//! the old data that is kept on the volumes.

use std::fs;
use std::path::PathBuf;

use etcd_api::backups::{Backup, BackupList};
use etcd_api::status::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Host, Isolation};
use etcd_tests::service::{is_healthy, task_ids};
use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::json;

use crate::restore_checks::restore;
use crate::shell::Shell;
use crate::snapshot::{Writer, count_without_gap, read};

async fn run(service: &Service, command: &str) -> String {
    service
        .command_line()
        .unwrap()
        .succeed(command)
        .await
        .unwrap()
}

async fn safety_backups(service: &Service) -> Vec<Backup> {
    let list: BackupList =
        serde_json::from_str(&run(service, "backup list --json").await).unwrap();
    let is_safety_backup =
        |it: &Backup| it.by.starts_with("the restore of") && it.content.is_some();
    list.backups.into_iter().filter(is_safety_backup).collect()
}

/// Counts the backup downloads by agents in the scheduler's log. Downloads for a verification count
/// too.
fn download_count(service: &Service) -> usize {
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    log.matches("sending a backup to an agent").count()
}

fn keeps_old_data(status: &ServiceStatus) -> bool {
    status
        .warnings
        .iter()
        .any(|it| it.contains("It is kept on the volumes"))
}

/// Counts the files and directories at the top of the three volumes whose names start with
/// `prefix`.
fn count_on_volumes(service: &Service, prefix: &str) -> usize {
    let entries =
        (0..3).flat_map(|agent| fs::read_dir(service.volume_on(agent).unwrap()).unwrap());
    entries
        .filter(|it| {
            it.as_ref()
                .unwrap()
                .file_name()
                .to_string_lossy()
                .starts_with(prefix)
        })
        .count()
}

/// Waits for the safety backup of a restore, restores it, and asserts that it has all
/// `acknowledged` writes.
async fn assert_safety_backup_has_writes(service: &mut Service, acknowledged: u64) {
    let is_saved = |status: &ServiceStatus| {
        let has_work = status.plans.iter().any(|it| it.has_work());
        is_healthy(status) && !has_work && !keeps_old_data(status)
    };
    service
        .wait_for("the safety backup", is_saved)
        .await
        .unwrap();
    let saved = safety_backups(service).await.pop().unwrap();
    let status = restore(service, &saved.id).await;
    let (mut pairs, _) = read(status.pods[0].client_url.as_deref().unwrap()).await;
    pairs.retain(|(key, _)| key.starts_with("key-"));
    assert!(
        count_without_gap(&pairs) >= acknowledged,
        "{} of {acknowledged}",
        pairs.len()
    );
    let has_no_set_aside_data = |_: &str| count_on_volumes(service, "aside-") == 0;
    Shell::for_service(service, "").wait_for("true", has_no_set_aside_data);
}

/// Starts a writer, takes a backup, and waits until the writer has made 50 more writes.
async fn backup_under_writer(service: &mut Service) -> (ServiceStatus, Writer) {
    let status = service.wait_until_healthy().await.unwrap();
    let writer = Writer::start(&status).await;
    run(service, "backup create").await;
    writer.wait_for_more(50).await;
    (status, writer)
}

/// Makes new backups of the current cluster fail, even for root, by creating a file where the store
/// needs the cluster's directory. Returns the path of that file. The existing backup stays
/// readable, because it is in another directory.
fn block_store(service: &Service, status: &ServiceStatus) -> PathBuf {
    let blocking_file = service
        .root()
        .join("store/etcd")
        .join(status.cluster.cluster_id.as_ref().unwrap());
    fs::write(&blocking_file, "").unwrap();
    blocking_file
}

/// Starts the service and a writer, and imports a snapshot as the only backup. The returned string
/// is that backup's ID.
async fn with_imported_backup(
    mut service: Service,
) -> (Service, ServiceStatus, Writer, String) {
    let store = service.root().join("store");
    fs::create_dir(&store).unwrap();
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}", store.display())),
    );
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let writer = Writer::start(&status).await;
    let file = service.root().join("etcd.db").display().to_string();
    run(&service, &format!("snapshot save {file}")).await;
    let imported: Backup = serde_json::from_str(
        &run(&service, &format!("backup import {file} --json")).await,
    )
    .unwrap();
    writer.wait_for_more(50).await;
    (service, status, writer, imported.id)
}

/// Damages a snapshot so that its bbolt meta pages name the root page as the freelist. The result
/// passes the scheduler's checks of the pages, but cannot be restored.
fn with_damaged_freelist(mut database: Vec<u8>) -> Vec<u8> {
    database.truncate(database.len() - 32);
    for meta in [16, 16 + 4096] {
        database.copy_within(meta + 16..meta + 24, meta + 32);
        let fnv = database[meta..meta + 56]
            .iter()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
            });
        database[meta + 56..meta + 64].copy_from_slice(&fnv.to_le_bytes());
    }
    database
}

#[tokio::test]
async fn a_bad_database_stops_nothing_and_a_bad_store_loses_nothing() {
    let (mut service, before, writer, id) =
        with_imported_backup(Service::on_agents(3).await.unwrap()).await;
    let operator = service.command_line().unwrap();
    let file = service.root().join("etcd.db");
    fs::write(&file, with_damaged_freelist(fs::read(&file).unwrap())).unwrap();
    let import = format!("backup import {} --plain-copy --json", file.display());
    let damaged: Backup = serde_json::from_str(&run(&service, &import).await).unwrap();
    let refused = operator
        .run(&format!("restore {} --yes --wait", damaged.id))
        .await
        .unwrap();
    assert!(
        refused.code == 1 && refused.error.contains("panic: "),
        "{refused:?}"
    );
    writer.wait_for_more(50).await;
    assert_eq!(
        task_ids(&service.status().await.unwrap()),
        task_ids(&before)
    );

    let preview = run(&service, &format!("restore {id} --dry-run")).await;
    assert!(
        preview.contains("clients wait for one restart"),
        "{preview}"
    );
    let (blocking_file, earlier_downloads) =
        (block_store(&service, &before), download_count(&service));
    let restored = operator
        .run(&format!("restore {id} --yes --wait"))
        .await
        .unwrap();
    assert!(
        restored.code == 0 && restored.error.contains("is in no backup yet"),
        "{restored:?}"
    );
    let acknowledged = writer.cut_off().await;
    assert_eq!(
        download_count(&service) - earlier_downloads,
        3,
        "only staging downloads"
    );
    // The old data must also survive a restart of the pod with a new executor.
    run(&service, "pod restart etcd-0 --wait").await;
    assert!(keeps_old_data(&service.status().await.unwrap()));
    assert_eq!(
        (
            count_on_volumes(&service, "aside-"),
            count_on_volumes(&service, "stag")
        ),
        (3, 0)
    );

    fs::remove_file(blocking_file).unwrap();
    assert_safety_backup_has_writes(&mut service, acknowledged).await;
}

#[tokio::test]
async fn the_scheduler_is_killed_at_each_step() {
    let mut service = Service::deployed().await.unwrap();
    for failpoint in [
        "after-prepare-restore:1",
        "after-ask-volume:2",
        "after-kill:1",
        "after-launch:1",
        "after-ask-volume:4",
        "after-ask-volume:7",
        "after-ask-volume:8",
    ] {
        service.kill_scheduler().unwrap();
        service.start_scheduler(Some(failpoint)).unwrap();
        let (before, writer) = backup_under_writer(&mut service).await;
        let _restore_command = service
            .command_line()
            .unwrap()
            .start("restore latest --yes")
            .unwrap();
        service.wait_until_crash(failpoint).await.unwrap();
        if ["after-prepare-restore:1", "after-ask-volume:2"].contains(&failpoint) {
            writer.wait_for_more(200).await;
        }
        service.start_scheduler(None).unwrap();
        let acknowledged = writer.cut_off().await;
        let is_new = |it: &ServiceStatus| {
            is_healthy(it) && it.cluster.cluster_id != before.cluster.cluster_id
        };
        service.wait_for(failpoint, is_new).await.unwrap();
        assert_safety_backup_has_writes(&mut service, acknowledged).await;
        let mut client = etcd::client(&service.status().await.unwrap())
            .await
            .unwrap();
        client
            .delete(
                "key-",
                Some(etcd_client::DeleteOptions::new().with_prefix()),
            )
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn an_executor_is_killed_while_it_stages_and_while_it_keeps_data() {
    let (mut service, before, writer, id) =
        with_imported_backup(Service::on_agents(3).await.unwrap()).await;
    writer.finish().await;
    service.give_lead_to("etcd-0").await.unwrap();
    let client = etcd::client_at(vec![before.pods[0].client_url.clone().unwrap()]).await;
    let writer = Writer::with(client.unwrap());
    let agent = service.agent_of(&before, "etcd-2").unwrap();
    let executor = service.process_on("etcd-executor", agent).unwrap();
    service.signal(executor, Signal::STOP).unwrap();
    let operator = service.command_line().unwrap();
    let _restore_command = operator.start(&format!("restore {id} --yes")).unwrap();
    let others_are_ready = |it: &ServiceStatus| {
        it.plans
            .iter()
            .flat_map(|it| &it.waiting)
            .any(|it| it.text.contains("etcd-0 ready, etcd-1 ready"))
    };
    service
        .wait_for("two members have staged", others_are_ready)
        .await
        .unwrap();
    service.signal(executor, Signal::KILL).unwrap();
    let shell = Shell::for_service(&service, "");
    shell.wait_for("dcos-etcd plan status restore || true", |it| {
        it.contains("etcd-2 ended during staging")
    });
    shell.wait_for("true", |_| count_on_volumes(&service, "stag") == 0);
    service.wait_until_healthy().await.unwrap();
    writer.wait_for_more(50).await;

    let blocking_file = block_store(&service, &before);
    run(&service, &format!("restore {id} --yes --wait")).await;
    let acknowledged = writer.cut_off().await;
    for agent in 0..3 {
        service
            .signal(
                service.process_on("etcd-executor", agent).unwrap(),
                Signal::KILL,
            )
            .unwrap();
    }
    fs::remove_file(blocking_file).unwrap();
    assert_safety_backup_has_writes(&mut service, acknowledged).await;
}

/// Writes `megabytes` MB in values of 100 KB.
async fn fill(status: &ServiceStatus, megabytes: u32) {
    let mut client = etcd::client(status).await.unwrap();
    for number in 0..megabytes * 10 {
        // Retry, because a member with little memory restarts once when clients write large values.
        let (key, value) = (format!("filling/{number}"), vec![b'x'; 100 << 10]);
        let mut tries = 0;
        while let Err(why) = client.put(key.clone(), value.clone(), None).await {
            tries += 1;
            assert!(tries < 300, "{why}");
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }
}

#[tokio::test]
async fn data_in_the_way_is_deleted_only_after_it_is_saved() {
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("backup", "verify", json!(false));
    service.set_option("node", "disk", json!(620));
    service.set_option("etcd", "quota", json!(220));
    service.start_scheduler(None).unwrap();
    fill(&service.wait_until_healthy().await.unwrap(), 180).await;
    let (_, writer) = backup_under_writer(&mut service).await;
    let preview = run(&service, "restore latest --delete-old-data --dry-run").await;
    assert!(preview.contains("so clients wait longer"), "{preview}");
    run(&service, "restore latest --delete-old-data --yes --wait").await;
    let acknowledged = writer.cut_off().await;
    let saved = safety_backups(&service).await.pop().unwrap();
    let status = service.status().await.unwrap();
    let keys = run(
        &service,
        &format!("backup get {} key-{acknowledged:08}", saved.id),
    )
    .await;
    assert_eq!(keys.trim(), acknowledged.to_string());
    assert!(is_healthy(&status) && !keeps_old_data(&status));
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    let (stored, sent) = (
        log.rfind("the backup is complete"),
        log.rfind("sending a backup to an agent"),
    );
    assert!(
        stored < sent,
        "a member has made space before its data was saved"
    );
}

/// The database is larger than both a member's memory limit and the disk limit of its sandbox.
#[tokio::test]
async fn staging_and_saving_stay_within_the_limits_of_a_member() {
    let options = ClusterOptions::with_agents(3).isolation(Isolation::Linux);
    let mut service = Service::on(options).await.unwrap();
    service.set_option("backup", "verify", json!(false));
    service.set_option("etcd", "quota", json!(1_024));
    service.set_option("node", "mem", json!(384));
    service.set_option("node", "disk", json!(3_000));
    service.start_scheduler(None).unwrap();
    fill(&service.wait_until_healthy().await.unwrap(), 450).await;
    service.wait_until_healthy().await.unwrap();
    run(&service, "backup create").await;
    let writer = Writer::start(&service.wait_until_healthy().await.unwrap()).await;
    writer.wait_for_more(50).await;
    let earlier_downloads = download_count(&service);
    run(&service, "restore latest --yes --wait").await;
    let acknowledged = writer.cut_off().await;
    let status = service.wait_until_healthy().await.unwrap();
    assert!(
        status.pods.iter().all(|it| it.failures.in_a_row == 0)
            && !keeps_old_data(&status),
        "{status:?}"
    );
    assert_eq!(
        download_count(&service) - earlier_downloads,
        3,
        "only staging downloads"
    );
    let saved = safety_backups(&service).await.pop().unwrap();
    let value = run(
        &service,
        &format!("backup get {} key-{acknowledged:08}", saved.id),
    )
    .await;
    assert_eq!(value.trim(), acknowledged.to_string());
}

/// The default volume has to hold both the current database and a staged backup of the same size,
/// about 1.8 GB each.
#[tokio::test]
async fn a_large_database_is_staged_on_the_default_volume() {
    let hosts = vec![Host::new().root_disk(12_000); 3];
    let mut service = Service::on(ClusterOptions::of(hosts)).await.unwrap();
    for (section, option) in [("node", "mem"), ("node", "disk"), ("etcd", "quota")] {
        service.remove_option(section, option);
    }
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    fill(&status, 1_500).await;
    // The database file is larger than its values by a varying share, so top it up to the wanted
    // size.
    let mut client = etcd::client(&status).await.unwrap();
    for number in 0..3_000 {
        if client.status().await.unwrap().db_size() >= 1_820 << 20 {
            break;
        }
        let (key, value) = (format!("more/{number}"), vec![b'x'; 100 << 10]);
        // Ignore errors: a write may time out on a busy disk, and only the database's size matters.
        let _ = client.put(key, value, None).await;
    }
    service.wait_until_healthy().await.unwrap();
    let backup: Backup =
        serde_json::from_str(&run(&service, "backup create --json").await).unwrap();
    assert!(backup.database_bytes >= 1_800 << 20, "{backup:?}");

    let preview = run(&service, "restore latest --dry-run").await;
    assert!(!preview.contains("so clients wait longer"), "{preview}");
    let progress = Shell::for_service(&service, "")
        .run("dcos-etcd restore latest --yes --wait 2>&1");
    assert!(!progress.contains("not staged"), "{progress}");
    assert_eq!(download_count(&service), 3, "only staging downloads");
    for agent in 0..3 {
        let etcd = service.process_on("etcd", agent).unwrap().as_raw_nonzero();
        let log = fs::read_to_string(format!("/proc/{etcd}/cwd/stderr")).unwrap();
        assert!(!log.contains("starting etcdutl"), "restored after the stop");
    }
}

#[tokio::test]
async fn kept_data_is_discarded_only_with_consent() {
    let (mut service, before, writer, id) =
        with_imported_backup(Service::on_agents(3).await.unwrap()).await;
    writer.finish().await;
    block_store(&service, &before);
    run(&service, &format!("restore {id} --yes --wait")).await;
    let shell = Shell::for_service(&service, "");
    shell.run("! dcos-etcd backup discard-kept-data");
    assert!(keeps_old_data(&service.status().await.unwrap()));
    assert_eq!(count_on_volumes(&service, "aside-"), 3);
    shell.run("dcos-etcd backup discard-kept-data --yes");
    shell.wait_for("true", |_| count_on_volumes(&service, "aside-") == 0);
    assert!(!keeps_old_data(
        &service.wait_until_healthy().await.unwrap()
    ));
}

#[tokio::test]
async fn an_overtaken_restore_reports_no_success() {
    let (service, _, writer, id) =
        with_imported_backup(Service::on_agents(3).await.unwrap()).await;
    writer.finish().await;
    // A suspended executor keeps the first restore in staging until that restore's CLI process is
    // suspended too.
    let executor = service
        .process_on("etcd-executor", 0)
        .unwrap()
        .as_raw_nonzero();
    let output = Shell::for_service(&service, "").run(&format!(
        "kill -STOP {executor}; dcos-etcd restore {id} --yes --wait >first.log 2>&1 & first=$!
        until grep -q staging first.log; do sleep 0.2; done; kill -STOP $first
        dcos-etcd plan stop restore; kill -CONT {executor}
        dcos-etcd restore {id} --yes --wait; kill -CONT $first
        wait $first || cat first.log"
    ));
    assert!(output.contains("plan restore was stopped by"), "{output}");
}
