//! Tests that backups in the default store, which is in the scheduler's sandbox, are carried over
//! to each new sandbox.

use std::fs;

use etcd_api::ServiceStatus;
use etcd_api::backups::{Backup, BackupOverview, BackupState, PinReason};
use serde_json::json;

use super::StrictDcos;
use super::faults::{assert_contains, deploy_one_member};
use crate::previous_release::{self, VERSIONS};
use crate::shell::Shell;

/// A script that kills this cluster's scheduler with SIGKILL, as the kernel would.
const KILL_SCHEDULER: &str = r#"for pid in $(grep -lxF etcd-scheduler /proc/[0-9]*/comm | cut -d / -f 3); do
    if readlink /proc/$pid/cwd | grep -q "^$(realpath .local)/"; then kill -KILL $pid; fi
done"#;

impl Shell {
    fn create_backup(&self) -> String {
        let backup: Backup =
            serde_json::from_str(&self.run("dcos-etcd backup create --json")).unwrap();
        backup.id
    }

    fn wait_for_backups(
        &self,
        holds: impl Fn(&BackupOverview) -> bool,
    ) -> BackupOverview {
        let parse = |text: &str| serde_json::from_str::<BackupOverview>(text).ok();
        let listed = self.wait_for("dcos-etcd backup list --json", |text| {
            parse(text).is_some_and(|overview| holds(&overview))
        });
        parse(&listed).unwrap()
    }

    /// Waits until exactly `count` volumes still have the old data that a restore has set aside.
    fn wait_for_replaced_copies(&self, count: usize) {
        self.wait_for("find .local/ -name 'aside-*' | wc -l", |found| {
            found.trim() == count.to_string()
        });
    }

    fn restart_by_update(&self, option: &str) {
        self.wait_for_marathon_deployments();
        self.run(&format!("dcos-etcd update start --set {option} --wait"));
    }
}

fn is_in_current_store(overview: &BackupOverview, id: &str) -> bool {
    let mut backups = overview.list.backups.iter();
    backups.any(|backup| backup.id == id && backup.earlier_store.is_none())
}

#[test]
fn backups_outlast_a_restore_updates_and_kills() {
    let (_cluster, shell) = deploy_one_member(
        "etcd-strict-backups",
        &json!({"service": {"user": "nobody"}}),
    );
    shell.run("etcdctl put key old");
    let first_backup = shell.create_backup();
    shell.run(&format!(
        "etcdctl put key new; dcos-etcd restore {first_backup} --yes --wait"
    ));
    let safety_pin = |overview: &BackupOverview| {
        let mut pins = overview.pins.iter();
        pins.find(|pin| pin.reason == PinReason::SafetyBackup)
            .map(|pin| pin.backup.clone())
    };
    let safety_backup =
        safety_pin(&shell.wait_for_backups(|overview| safety_pin(overview).is_some()))
            .unwrap();
    shell.wait_for_replaced_copies(1);
    assert_contains(
        &shell.run("dcos-etcd volume list"),
        &["only in the scheduler's sandbox"],
    );

    let before = shell.wait_for_marathon_deployments();
    assert_contains(
        &shell.run("dcos-etcd update start --set etcd.heartbeat_interval=100"),
        &["Nothing changes"],
    );
    assert_eq!(
        shell.wait_for_marathon_deployments()["version"],
        before["version"]
    );
    for option in [
        "service.log_level=debug",
        "backup.keep_last=4",
        "service.log_level=info",
    ] {
        shell.restart_by_update(option);
    }
    let last_backup = shell.create_backup();
    shell.run(KILL_SCHEDULER);

    let overview = shell.wait_for_backups(|overview| {
        [&first_backup, &safety_backup, &last_backup]
            .iter()
            .all(|id| is_in_current_store(overview, id))
    });
    assert_eq!(safety_pin(&overview).as_ref(), Some(&safety_backup));
    assert_eq!(
        shell
            .run(&format!("dcos-etcd backup get {first_backup} key"))
            .trim(),
        "old"
    );
    shell.wait_for_replaced_copies(1);
    shell.run(&format!("dcos-etcd backup unpin {safety_backup}"));
    shell.wait_for_replaced_copies(0);
    shell.run(&format!("dcos-etcd restore {safety_backup} --yes --wait"));
    assert_contains(&shell.run("etcdctl get key"), &["new"]);
    let doctor = shell.output("dcos-etcd doctor --json").stdout;
    let doctor = String::from_utf8_lossy(&doctor);
    assert!(
        doctor.contains("local_backups")
            && !doctor.contains("no_backup_schedule")
            && !doctor.contains("no_compaction"),
        "{doctor}"
    );
}

#[test]
fn an_upgrade_from_the_previous_release_keeps_its_backups() {
    let [previous_version, current_version] = VERSIONS;
    let cluster = StrictDcos::start("etcd-strict-upgrade", 1);
    let shell = Shell::new(&cluster.machine);
    let binaries = previous_release::programs();
    for binaries in &binaries {
        previous_release::build_package(&cluster.machine, binaries);
    }
    let options = json!({"node": {"count": 1}});
    shell.run(&format!(
        "echo '{options}' >options.json
        dcos package install etcd --yes --app --options=options.json --package-version={previous_version}"
    ));
    shell.healthy(1);
    let previous_cli = binaries[0].join("dcos-etcd");
    let previous_cli = previous_cli.display();
    let ids = ["first", "second"].map(|value| {
        shell.run(&format!("etcdctl put key {value}"));
        shell.run(&format!("{previous_cli} backup create --json | jq -j .id"))
    });

    shell.wait_for_marathon_deployments();
    shell.run(&format!(
        "{previous_cli} describe >options.json
        dcos package describe etcd --package-version={current_version} --app --render --options=options.json >app.json
        dcos marathon app update /etcd <app.json"
    ));
    shell.wait_for("dcos-etcd status --json", |text| {
        serde_json::from_str(text).is_ok_and(|status: ServiceStatus| {
            status.version == current_version && previous_release::is_well(&status)
        })
    });

    shell.wait_for_backups(|overview| {
        ids.iter().all(|id| is_in_current_store(overview, id))
    });
    for (id, value) in ids.iter().zip(["first", "second"]) {
        shell.run(&format!("dcos-etcd restore {id} --yes --wait"));
        assert_eq!(
            shell.run("etcdctl get key --print-value-only").trim(),
            value
        );
    }
}

#[test]
fn a_kill_during_the_fetch_loses_nothing() {
    let (_cluster, shell) =
        deploy_one_member("etcd-strict-fetch", &json!({"backup": {"verify": false}}));
    shell.run("for key in $(seq 60); do head -c 750000 /dev/urandom | base64 -w 0 | etcdctl put /large/$key; done");
    let ids = [(); 3].map(|()| shell.create_backup());
    // Kill the scheduler again while it copies the backups. A large archive has a `#` in its file
    // name until it is completely written.
    let wait_for_copy = "timeout 60 sh -c 'until ls .local/services/etcd/runs/*/state/backups/*/*/*/*#* 2>/dev/null; do :; done'";
    shell.run(&format!(
        "{KILL_SCHEDULER}; {wait_for_copy}; {KILL_SCHEDULER}"
    ));
    shell.wait_for_backups(|overview| {
        ids.iter().all(|id| is_in_current_store(overview, id))
    });
    for id in ids {
        shell.run(&format!("dcos-etcd restore {id} --dry-run"));
    }
}

#[test]
fn an_agent_that_refuses_or_has_lost_the_sandbox_causes_a_backup() {
    let (cluster, shell) = deploy_one_member(
        "etcd-strict-lost",
        &json!({"backup": {"schedule": "", "verify": false}}),
    );
    shell.run("etcdctl put key saved");
    let lost_backup = shell.create_backup();
    let denial = cluster.machine.root().join("deny-sandbox-access");
    fs::write(&denial, "").unwrap();
    shell.restart_by_update("service.log_level=debug");
    let status = shell.wait_for("dcos-etcd status", |status| {
        status.contains("access_sandboxes")
    });
    assert_contains(&status, &[&lost_backup, "dcos:mesos:agent:sandbox:app_id"]);
    let overview = shell.wait_for_backups(|overview| {
        overview
            .list
            .backups
            .iter()
            .any(|backup| backup.state == BackupState::Complete)
    });
    assert_eq!(
        overview.list.next_at_ms, None,
        "an empty schedule means never"
    );

    shell.run(&format!("rm -r $(ls -d .local/services/etcd/runs/*/state/backups/*/*/{lost_backup} | sed 's,/state/.*,,')"));
    shell.wait_for("dcos-etcd events", |events| {
        events.contains(&format!("these backups are lost: {lost_backup}"))
    });
    shell.wait_for("dcos-etcd status", |status| !status.contains("sandbox"));
    assert_eq!(shell.run("dcos-etcd backup get latest key").trim(), "saved");
}
