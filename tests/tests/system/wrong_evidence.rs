//! Tests that a fault of an agent, or of the container that the agent runs in, is not blamed on a
//! member or a backup.

use std::fs;

use etcd_api::backups::BackupList;
use etcd_tests::service::task_ids;
use etcd_tests::{Service, etcd, programs};
use serde_json::json;

use crate::oldest_versions::logs_with;
use crate::shell::Shell;

/// Fake cgroup files simulate an agent inside Docker with cgroups v2: there is no memory limit, and
/// other processes use 2 GB.
#[tokio::test]
async fn the_memory_of_an_agents_container_is_not_the_members() {
    let mut service = Service::on_agents(3).await.unwrap();
    let cgroup = service.root().join("cgroup");
    fs::create_dir(&cgroup).unwrap();
    for (name, content) in [
        ("membership", "0::/\n"),
        ("memory.max", "max\n"),
        ("cpu.max", "max 100000\n"),
        ("memory.stat", "anon 2000000000\n"),
    ] {
        fs::write(cgroup.join(name), content).unwrap();
    }
    let (cgroup, real) = (
        cgroup.display(),
        programs::own_program("etcd-executor").unwrap(),
    );
    let script = format!(
        "#!/bin/sh\nexec unshare --mount sh -ec 'mount --bind {cgroup} /sys/fs/cgroup\n\
         mount --bind {cgroup}/membership /proc/$$/cgroup\nexec {} \"$@\"' sh \"$@\"\n",
        real.display()
    );
    let executor = service.root().join("executor-in-docker");
    etcd_local::write_executable(&executor, script).unwrap();
    service.set_option("scheduler", "executor", json!(executor));
    service.set_option("etcd", "quota", json!(256));
    service.set_option("node", "disk", json!(2_000));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    let before = service.wait_until_healthy().await.unwrap();
    shell.run("dcos-etcd backup create --verify");
    let processes = service.processes("etcd").unwrap();

    // Write more than a quarter of the task's memory, and more than two WAL files hold.
    let value = "x".repeat(1_000_000);
    for _ in 0..140 {
        etcd::put(&before, "key", &value).await.unwrap();
    }
    shell.run("dcos-etcd defragment --free-space && dcos-etcd plan watch maintenance");
    assert_eq!(service.processes("etcd").unwrap(), processes);
    assert!(logs_with(&shell, &service, "starting etcd again").is_empty());

    shell.run("dcos-etcd restore latest --yes --wait");
    let after = service.wait_until_healthy().await.unwrap();
    assert_ne!(task_ids(&after), task_ids(&before));
    let list: BackupList =
        serde_json::from_str(&shell.run("dcos-etcd backup list --json")).unwrap();
    let prefix = etcd_backup::catalog::BackupKind::SAFETY_PREFIX;
    assert!(
        list.backups
            .iter()
            .any(|backup| backup.by.starts_with(prefix)),
        "{list:?}"
    );
}

#[tokio::test]
async fn a_backup_that_an_agent_cannot_verify_stays_the_latest_and_is_verified_later() {
    let mut service = Service::on_agents(3).await.unwrap();
    let (real, directory) = (
        programs::etcd_directory().unwrap(),
        service.root().join("etcd"),
    );
    let fault = service.root().join("fault");
    fs::create_dir(&directory).unwrap();
    for name in ["etcd", "etcdctl"] {
        fs::copy(real.join(name), directory.join(name)).unwrap();
    }
    let script = format!(
        "#!/bin/sh\n[ ! -e {} ] || {{ echo 'Error: open db: too many open files in system' >&2; exit 1; }}\n\
         exec {}/etcdutl \"$@\"\n",
        fault.display(),
        real.display()
    );
    etcd_local::write_executable(&directory.join("etcdutl"), script).unwrap();
    service.set_option("scheduler", "etcd_dir", json!(directory));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    let status = service.wait_until_healthy().await.unwrap();
    etcd::put(&status, "day", "monday").await.unwrap();
    shell.run("dcos-etcd backup create --verify");

    etcd::put(&status, "day", "tuesday").await.unwrap();
    fs::write(&fault, "").unwrap();
    shell.run("! dcos-etcd backup create --verify");
    shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("too many open files")
    });
    assert_eq!(shell.run("dcos-etcd backup get latest day"), "tuesday");

    fs::remove_file(&fault).unwrap();
    shell.wait_for("dcos-etcd backup list --json", |list| {
        let list: BackupList = serde_json::from_str(list).unwrap();
        list.backups.iter().all(|backup| {
            backup
                .verified
                .as_ref()
                .is_some_and(|result| result.error.is_none())
        })
    });
}
