//! Tests that a restore which cannot succeed leaves the cluster unchanged.

use std::fs;
use std::path::PathBuf;

use etcd_api::ServiceStatus;
use etcd_api::backups::Backup;
use etcd_conditions::Code;
use etcd_tests::service::task_ids;
use etcd_tests::{Service, etcd};
use rustix::process::Signal;
use serde_json::json;

use crate::fault_matrix::hosts::LoopDisk;
use crate::shell::Shell;

/// Deploys the service, takes a backup in which `/app/x` is `monday`, and then sets the keys to
/// `tuesday`. Also returns the ID and the archive path of that backup.
async fn deploy(
    mut service: Service,
    shell: &Shell,
) -> (Service, ServiceStatus, (String, PathBuf)) {
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    // Make this backup's archive larger than later ones, which the tests overwrite with it. A
    // listing of the store would already notice an archive that is too short.
    let filler = shell.run("head -c 300000 /dev/urandom | base64");
    for (key, value) in [("/filler", filler.as_str()), ("/app/x", "monday")] {
        etcd::put(&status, key, value).await.unwrap();
    }
    let monday_backup = back_up(shell);
    for key in ["/filler", "/app/x", "/app/y"] {
        etcd::put(&status, key, "tuesday").await.unwrap();
    }
    (service, status, monday_backup)
}

/// Takes a backup, and returns its ID and the path of its archive.
fn back_up(shell: &Shell) -> (String, PathBuf) {
    shell.run("dcos-etcd backup create");
    let backup: Backup =
        serde_json::from_str(&shell.run("dcos-etcd backup show latest --json")).unwrap();
    (
        backup.id,
        backup
            .content
            .unwrap()
            .location
            .trim_start_matches("file://")
            .into(),
    )
}

async fn assert_unchanged(shell: &Shell, before: &ServiceStatus) {
    assert_eq!(task_ids(&shell.status()), task_ids(before));
    for key in ["/app/x", "/app/y"] {
        assert_eq!(
            etcd::get(before, key).await.unwrap().as_deref(),
            Some("tuesday")
        );
    }
}

#[tokio::test]
async fn no_command_uses_the_archive_of_another_backup() {
    let service = Service::on_agents(3).await.unwrap();
    let shell = Shell::for_service(&service, "");
    let (service, before, (monday_backup_id, wrong_archive)) =
        deploy(service, &shell).await;
    shell.run("dcos-etcd defragment --free-space && dcos-etcd plan watch maintenance");
    let assert_fails = |command: &str, id: &str| {
        let output =
            shell.run(&format!("! dcos-etcd {} 2>&1", command.replace("ID", id)));
        assert!(
            output.contains("checksum") && !output.contains("monday"),
            "{command}: {output}"
        );
        let backup: Backup = serde_json::from_str(
            &shell.run(&format!("dcos-etcd backup show {id} --json")),
        )
        .unwrap();
        assert!(backup.unrestorable.is_some(), "{command}");
    };
    // Give each command a fresh backup with the wrong archive, which no earlier command has marked
    // as unrestorable.
    let backup_with_wrong_archive = || {
        let (id, archive) = back_up(&shell);
        fs::copy(&wrong_archive, archive).unwrap();
        id
    };
    for command in [
        "backup get ID /app/x",
        "backup keys ID",
        "backup diff ID /app/ --values",
        "backup download ID downloaded.db",
        "backup download ID downloaded.tar.gz",
        "backup verify ID",
        "restore ID --prefix /app/ --delete-new --yes",
        "restore ID --drop-leased-keys --yes --wait",
        "restore ID --dry-run",
        "restore ID --yes --wait",
    ] {
        assert_fails(command, &backup_with_wrong_archive());
        assert_unchanged(&shell, &before).await;
    }
    shell.run("! ls downloaded.db && ! ls downloaded.tar.gz");

    // For a lost cluster, the scheduler starts the restore without reading the backup first. Even
    // so, no member may start from the wrong archive.
    let id = backup_with_wrong_archive();
    // Take a newer backup, because the scheduler checks the newest one by itself when the cluster
    // is lost.
    back_up(&shell);
    for agent in 0..3 {
        let member = service.process_on("etcd", agent).unwrap();
        service.signal(member, Signal::STOP).unwrap();
    }
    for agent in 0..3 {
        let member = service.process_on("etcd", agent).unwrap();
        shell.run(&format!(
            "find {} -mindepth 1 -delete",
            service.volume_on(agent).unwrap().display()
        ));
        service.signal(member, Signal::KILL).unwrap();
    }
    shell.wait_for("dcos-etcd status --json", |text| {
        let status: ServiceStatus = serde_json::from_str(text).unwrap();
        let conditions = &status.conditions;
        (0..3).all(|number| {
            conditions.iter().any(|fault| {
                fault.code == Code::DataMissing
                    && fault.pod().is_some_and(|pod| pod.pod().0 == number)
            })
        })
    });
    assert_fails("restore ID --without-saving-present-data --yes --wait", &id);
    assert_ne!(shell.status().cluster.cluster_id, before.cluster.cluster_id);
    assert!(service.processes("etcd").unwrap().is_empty());
    shell.run(&format!(
        "dcos-etcd restore {monday_backup_id} --yes --wait"
    ));
    assert_eq!(
        etcd::get(&shell.status(), "/app/x")
            .await
            .unwrap()
            .as_deref(),
        Some("monday")
    );
}

#[tokio::test]
async fn nearly_full_disks_keep_serving() {
    let mut service = Service::on_agents(3).await.unwrap();
    let shell = Shell::for_service(&service, "");
    let volumes: Vec<PathBuf> = service
        .cluster
        .agents()
        .iter()
        .map(|agent| agent.work_dir().join("volumes"))
        .collect();
    let disks: Vec<LoopDisk> = volumes
        .iter()
        .map(|directory| LoopDisk::mount(&shell, directory.clone()))
        .collect();
    let (_service, before, (id, _)) = deploy(service, &shell).await;
    let on_each_disk = |line: &str| {
        volumes.iter().for_each(|directory| {
            drop(shell.run(&format!("cd {} && {line}", directory.display())))
        })
    };
    for flags in [
        "--yes --wait",
        "--dry-run",
        "--delete-old-data --yes --wait",
        "--delete-old-data --dry-run",
    ] {
        // Run a dry run first, so that the latest report of free space is from before the disks
        // fill up.
        shell.run(&format!("dcos-etcd restore {id} --dry-run"));
        on_each_disk(
            "fallocate -l $(($(df --output=avail . | tail -1) - 10240))K filler",
        );
        let refusal = shell.run(&format!("! dcos-etcd restore {id} {flags} 2>&1"));
        assert!(refusal.contains("MB free"), "{refusal}");
        assert_unchanged(&shell, &before).await;
        on_each_disk("rm filler");
    }
    shell.run(&format!("dcos-etcd restore {id} --yes --wait"));
    drop(disks);
}

/// Deploys a service whose volumes each have their own file system. The returned string is the ID
/// of the backup that `deploy` takes.
async fn deploy_on_own_disks() -> (Service, Shell, String, Vec<LoopDisk>) {
    let mut service = Service::on_agents(3).await.unwrap();
    let shell = Shell::for_service(&service, "");
    let mut disks = Vec::new();
    for (number, agent) in service.cluster.agents().iter().enumerate() {
        let volumes = agent.work_dir().join("volumes");
        shell.run(&format!("ln -s '{}' disk-{number}", volumes.display()));
        disks.push(LoopDisk::mount(&shell, volumes));
    }
    let (service, _, (id, _)) = deploy(service, &shell).await;
    (service, shell, id, disks)
}

/// Fills each agent's disk until only `megabytes` are free.
fn leave_free(shell: &Shell, megabytes: u32) {
    shell.run(&format!(
        "for disk in disk-?; do fallocate -l $(($(df -m --output=avail $disk/ | tail -1) - {megabytes}))M $disk/filler-{megabytes}; done"
    ));
}

#[tokio::test]
async fn disks_that_fill_up_during_the_switch_allow_the_rollback() {
    let (mut service, shell, id, _disks) = deploy_on_own_disks().await;
    leave_free(&shell, 200);
    service.kill_scheduler().unwrap();
    service.start_scheduler(Some("before-launch")).unwrap();
    shell.healthy(3);
    shell.output(&format!("timeout 15 dcos-etcd restore {id} --yes"));
    service.wait_until_crash("before-launch").await.unwrap();
    leave_free(&shell, 10);
    service.start_scheduler(None).unwrap();
    let serves = |status: &ServiceStatus| status.pods.iter().any(|pod| pod.healthy);
    service
        .wait_for("the rollback serves", serves)
        .await
        .unwrap();
    shell.run("dcos-etcd plan status restore 2>&1 | grep 'MB free'; rm disk-?/filler-*");
    let status = shell.healthy(3);
    assert_eq!(
        etcd::get(&status, "/app/x").await.unwrap().as_deref(),
        Some("tuesday")
    );
}

#[tokio::test]
async fn without_space_beside_the_new_data_the_safety_backup_comes_first() {
    let (_service, shell, id, _disks) = deploy_on_own_disks().await;
    leave_free(&shell, 140);
    let refusal = shell.run(&format!("! dcos-etcd restore {id} --dry-run 2>&1"));
    assert!(refusal.contains("--delete-old-data"), "{refusal}");
    shell.run(&format!(
        "dcos-etcd restore {id} --delete-old-data --yes --wait"
    ));
    shell.run("dcos-etcd backup get $(dcos-etcd backup list --json | jq -r '.backups[-1].id') /app/y | grep tuesday");
}
