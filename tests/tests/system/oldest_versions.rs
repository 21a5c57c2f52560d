//! Tests that the scheduler's own requests do not harm etcd on the oldest accepted patch release of
//! each minor version, nor during an upgrade from that release.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_local::setup::etcd::{EtcdBinaries, ensure_release};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::{Service, etcd, programs};
use rustix::process::Signal;
use serde_json::json;

use crate::etcd_versions::all_run;
use crate::previous_release::is_well;
use crate::shell::Shell;

const SNAPSHOT_COUNT: u64 = 100;

/// How long the test writes nothing just before a Raft snapshot is due. On versions where the
/// scheduler's health checks commit Raft entries, those checks supply the last few entries within
/// this time.
const IDLE_TIME: Duration = Duration::from_secs(20);

/// Returns the binaries of an etcd release: from conda-forge for 3.4, and otherwise built from
/// etcd's Go modules, which exist only since 3.5.
///
/// These sources limit the oldest versions that can be tested: conda-forge has no 3.4 before 3.4.3,
/// and the Go module of `etcdctl` 3.5.3 is not available.
pub(crate) fn etcd_release(version: &str) -> EtcdBinaries {
    if version.starts_with("3.4.") {
        let dir = crate::conda_peers::binaries("etcd", version);
        let version = version.to_owned();
        return EtcdBinaries { dir, version };
    }
    let cache = etcd_local::cache_directory().unwrap();
    ensure_release(&cache, version, &|step| eprintln!("{step}")).unwrap()
}

/// Returns the stderr logs of all current and past etcd processes that match the regular expression
/// `pattern`.
pub(crate) fn logs_with(shell: &Shell, service: &Service, pattern: &str) -> Vec<PathBuf> {
    let root = service.root().display();
    let found = shell.run(&format!(
        "grep -rlE --include=stderr '{pattern}' {root}/mesos-agent-*/work/slaves || true"
    ));
    found.lines().map(PathBuf::from).collect()
}

async fn raft_index(status: &ServiceStatus) -> u64 {
    etcd::client(status)
        .await
        .unwrap()
        .status()
        .await
        .unwrap()
        .raft_index()
}

async fn pass_a_snapshot_while_idle(
    service: &Service,
    shell: &Shell,
    status: &ServiceStatus,
) {
    etcd::put(status, "key", "value").await.unwrap();
    while raft_index(status).await < SNAPSHOT_COUNT - 5 {
        etcd::put(status, "filler", "value").await.unwrap();
    }
    let started = Instant::now();
    while logs_with(shell, service, "saved snapshot").len() < 3 {
        assert!(started.elapsed() < 3 * IDLE_TIME, "no Raft snapshot");
        if started.elapsed() > IDLE_TIME {
            etcd::put(status, "filler", "value").await.unwrap();
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn kill_all_members(service: &mut Service) {
    for (process, _) in service.processes("etcd").unwrap() {
        service.signal(process, Signal::KILL).unwrap();
    }
    let are_back = |status: &ServiceStatus| {
        let mut members = status.pods.iter().flat_map(|pod| &pod.member);
        is_healthy(status) && members.all(|member| member.restarts > 0)
    };
    service
        .wait_for("all have started again", are_back)
        .await
        .unwrap();
}

async fn upgrade_during_backups(
    service: &mut Service,
    shell: &Shell,
    new_etcd: &EtcdBinaries,
    leader: &str,
) {
    service.give_lead_to(leader).await.unwrap();
    // A backup is refused while its member restarts, so the loop ignores failures and tries again.
    shell.run(&format!(
        "dcos-etcd update start --set scheduler.etcd_dir={} --wait & update=$!
         while kill -0 $update 2>/dev/null; do dcos-etcd backup create || true; sleep 3; done
         wait $update",
        new_etcd.dir.display()
    ));
    let is_upgraded =
        |status: &ServiceStatus| all_run(status, &new_etcd.version) && is_well(status);
    service
        .wait_for("all are upgraded", is_upgraded)
        .await
        .unwrap();
}

/// Deploys the etcd release `oldest`, kills all members once, and then upgrades to the tested
/// release of each minor version in `upgrade_path`, with `leader` as the leader.
async fn run(oldest: &str, upgrade_path: &[&str], leader: &str) {
    let oldest = etcd_release(oldest);
    let upgrade_path: Vec<_> = upgrade_path
        .iter()
        .map(|minor| programs::etcd_of(minor).unwrap())
        .collect();
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("scheduler", "etcd_dir", json!(oldest.dir));
    service.set_option("etcd", "snapshot_count", json!(SNAPSHOT_COUNT));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    let before = service.wait_until_healthy().await.unwrap();

    pass_a_snapshot_while_idle(&service, &shell, &before).await;
    kill_all_members(&mut service).await;
    for next in &upgrade_path {
        upgrade_during_backups(&mut service, &shell, next, leader).await;
    }

    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    assert_eq!(
        etcd::get(&after, "key").await.unwrap().as_deref(),
        Some("value")
    );
    let panics = logs_with(&shell, &service, "^panic|\"level\":\"panic\"");
    assert!(panics.is_empty(), "{panics:?}");
}

macro_rules! cases {
    ($($name:ident: $oldest:literal, $path:expr, $leader:literal;)+) => {$(
        #[tokio::test]
        async fn $name() {
            run($oldest, &$path, $leader).await;
        }
    )+};
}

cases! {
    from_3_4_with_the_first_pod_leading: "3.4.3", ["3.5"], "etcd-0";
    from_3_4_with_the_last_pod_leading: "3.4.3", ["3.5"], "etcd-2";
    from_3_5_with_the_first_pod_leading: "3.5.4", ["3.5", "3.6"], "etcd-0";
    from_3_5_with_the_last_pod_leading: "3.5.4", ["3.5", "3.6"], "etcd-2";
    from_3_6_with_the_first_pod_leading: "3.6.0", ["3.6", "3.7"], "etcd-0";
    from_3_6_with_the_last_pod_leading: "3.6.0", ["3.6", "3.7"], "etcd-2";
    on_3_7: "3.7.0", [], "etcd-0";
}
