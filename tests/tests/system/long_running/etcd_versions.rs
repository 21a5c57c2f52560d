//! Another etcd, and another executor, go through a live cluster on real Mesos.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::status::PodStatus;
use etcd_local::setup::etcd::EtcdBinaries;
use etcd_tests::service::{PATIENCE, has_its_task_of, is_healthy, member_ids, task_ids};
use etcd_tests::{Service, UnderClients, programs, tls};
use rustix::process::Signal;
use serde_json::{Value, json};

pub(crate) async fn restart_with_etcd(service: &mut Service, directory: &Path) {
    service.kill_scheduler().unwrap();
    service.set_option("scheduler", "etcd_dir", json!(directory));
    service.start_scheduler(None).unwrap();
}

pub(crate) fn all_run(status: &ServiceStatus, version: &str) -> bool {
    let mut pods = status.pods.iter();
    is_healthy(status) && pods.all(|pod| pod.etcd_version.as_deref() == Some(version))
}

/// The cluster's version as its first member tells it.
async fn cluster_version(status: &ServiceStatus) -> String {
    let url = format!("{}/version", status.pods[0].client_url.as_ref().unwrap());
    let client = tls::http_client().unwrap();
    let answer = client.get(url).send().await.unwrap().text().await.unwrap();
    let answer: Value = serde_json::from_str(&answer).unwrap();
    answer["etcdcluster"].as_str().unwrap().to_owned()
}

/// It changes some seconds after all members run the other version.
async fn wait_for_cluster_version(status: &ServiceStatus, minor: &str) {
    let started = Instant::now();
    loop {
        let version = cluster_version(status).await;
        if version.starts_with(minor) {
            return;
        }
        assert!(
            started.elapsed() < PATIENCE,
            "the cluster is still at {version}"
        );
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The errors of the deploy plan.
async fn refusals(service: &Service) -> Vec<String> {
    let (_, body) = service.get("/v1/plans/deploy").await.unwrap();
    let plan: Value = serde_json::from_str(&body).unwrap();
    serde_json::from_value(plan["errors"].clone()).unwrap()
}

/// Where the first line with these words is in the scheduler's log.
fn first_line(service: &Service, words: &str) -> usize {
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    let found = log.lines().position(|line| line.contains(words));
    found.unwrap_or_else(|| panic!("no {words:?} in the log"))
}

/// What a change does to its members one after the other, in the end to the leader.
const AT_EACH_MEMBER: [&str; 5] = [
    "before-kill",
    "after-kill",
    "before-launch",
    "after-launch",
    "after-reconcile",
];
const AT_THE_LEADER: [&str; 2] = ["before-move-leader", "after-move-leader"];

/// The scheduler is killed at every effect of it.
#[tokio::test]
async fn all_minor_versions_up_and_back_under_clients() {
    let [oldest, middle, newest] =
        ["3.5", "3.6", "3.7"].map(|minor| programs::etcd_of(minor).unwrap());
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("scheduler", "etcd_dir", json!(oldest.dir));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    assert!(all_run(&service.before, &oldest.version));

    upgrade(&mut service, &middle).await;
    check_the_snapshot(&service, &oldest).await;
    upgrade(&mut service, &newest).await;
    not_two_back(&mut service, &newest).await;
    for older in [&middle, &oldest] {
        service.set_option("scheduler", "etcd_dir", json!(older.dir));
        for failpoint in ["before-enable-downgrade", "after-enable-downgrade"] {
            service.crash_at(failpoint).await.unwrap();
        }
        service.start_scheduler(None).unwrap();
        wait_until_all_run(&mut service, older).await;
    }
    let (_, longest_gap) = service.wait_until_well().await.unwrap();
    println!("longest gap {} ms", longest_gap.as_millis());
}

/// The members have TLS and authentication, and the scheduler is killed twice in each step.
#[tokio::test]
async fn one_command_goes_from_3_5_to_3_7() {
    let releases = ["3.5", "3.6", "3.7"].map(|minor| programs::etcd_of(minor).unwrap());
    let mut service = Service::on_agents(3).await.unwrap();
    let directory = service.root().join("releases");
    fs::create_dir(&directory).unwrap();
    for release in &releases {
        std::os::unix::fs::symlink(&release.dir, directory.join(&release.version))
            .unwrap();
    }
    tls::switch_on(&mut service);
    service.set_option("etcd", "auth_enabled", json!(true));
    service.set_option("scheduler", "etcd_dir", json!(directory));
    service.set_option("etcd", "version", json!("3.5"));
    service
        .start_scheduler(Some("after-take-snapshot"))
        .unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    assert!(all_run(&service.before, &releases[0].version));
    service
        .dcos_etcd("plan watch update --for 120")
        .await
        .unwrap();

    let said = service
        .dcos_etcd("update start --set etcd.version=3.7")
        .await
        .unwrap();
    assert!(
        said.contains(
            &releases
                .each_ref()
                .map(|release| &*release.version)
                .join(" => ")
        ),
        "{said}"
    );
    service
        .wait_until_crash("after-take-snapshot")
        .await
        .unwrap();
    for failpoint in ["after-kill", "after-take-snapshot", "after-launch"] {
        service.crash_at(failpoint).await.unwrap();
    }
    service.start_scheduler(None).unwrap();
    let newest = &releases[2].version;
    service
        .wait_for("all run the newest etcd", |status| all_run(status, newest))
        .await
        .unwrap();
    wait_until_update_is_complete(&service).await;
    let (after, _) = service.wait_until_well().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&service.before));
    let backups = service.dcos_etcd("backup list").await.unwrap();
    for release in &releases[..2] {
        let pin = format!(
            "it is from etcd {}, before a version change",
            release.version
        );
        assert!(backups.contains(&pin), "{backups}");
    }
}

/// Brings the next minor version, whose first member may be touched only after the snapshot
/// is taken, and noted.
async fn upgrade(service: &mut UnderClients, to: &EtcdBinaries) {
    let before = service.status().await.unwrap();
    service.set_option("scheduler", "etcd_dir", json!(to.dir));
    let untouched = service.processes("etcd").unwrap();
    for failpoint in [
        "after-try-recipe",
        "before-take-snapshot",
        "after-take-snapshot",
    ] {
        service.crash_at(failpoint).await.unwrap();
        // Beside them there may be one that is tried.
        let running = service.processes("etcd").unwrap();
        let runs = |etcd| running.contains(etcd);
        assert!(untouched.iter().all(runs), "{failpoint}: {running:?}");
    }
    for failpoint in AT_EACH_MEMBER {
        service.crash_at(failpoint).await.unwrap();
    }
    for failpoint in AT_THE_LEADER {
        let is_old = |pod: &PodStatus| has_its_task_of(&before, pod);
        service.crash_at_handover(failpoint, is_old).await.unwrap();
    }
    service.start_scheduler(None).unwrap();
    wait_until_all_run(service, to).await;
}

async fn wait_until_all_run(service: &mut UnderClients, etcd: &EtcdBinaries) {
    let version = &etcd.version;
    let what = format!("all run {version}");
    let after = service.wait_for(&what, |status| all_run(status, version));
    let after = after.await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&service.before), "in place");
    wait_until_update_is_complete(service).await;
    wait_for_cluster_version(&after, &version[..4]).await;
}

/// Whoever has to go back to the old version has all data of that time.
async fn check_the_snapshot(service: &UnderClients, old: &EtcdBinaries) {
    let snapshot = service.status().await.unwrap().update_snapshot.unwrap();
    let archive = ["-xzf", &snapshot.path, "-C"];
    let mut unpack = Command::new("tar");
    unpack.args(archive).arg(service.root());
    assert!(unpack.status().unwrap().success());
    let etcdutl = Command::new(old.etcdutl().unwrap())
        .args(["snapshot", "status"])
        .arg(service.root().join("etcd_snapshot.db"))
        .arg("--write-out=json")
        .output()
        .unwrap();
    let said: Value = serde_json::from_slice(&etcdutl.stdout).unwrap();
    assert!(
        said["revision"].as_i64().unwrap() >= snapshot.revision,
        "{said}"
    );
    assert!(snapshot.revision > 1);
    let whole = first_line(service, "the backup is complete");
    assert!(whole < first_line(service, "issued effect=kill etcd-"));
}

async fn wait_until_update_is_complete(service: &UnderClients) {
    service
        .wait_until_said("plan status update", "update (serial strategy) (COMPLETE)")
        .await
        .unwrap();
}

/// An etcd older by two minor versions is refused, and members go on, and come back, with
/// their own.
async fn not_two_back(service: &mut Service, own: &EtcdBinaries) {
    let runs = |status: &ServiceStatus| all_run(status, &own.version);
    let after = service.status().await.unwrap();
    let older = etcd_that_ends(service.root(), "3.5.36", &own.dir);
    restart_with_etcd(service, &older).await;
    let on = service.wait_for("all go on", runs).await.unwrap();
    assert_eq!(task_ids(&on), task_ids(&after));
    let refused = refusals(service).await;
    println!("{refused:?}");
    assert_eq!(refused.len(), 1);
    for words in [
        "Field: 'etcd.version'",
        "Downgrade to 3.6 first, then to 3.5.36",
    ] {
        assert!(refused[0].contains(words), "{refused:?}");
    }
    // The scheduler serves another etcd than this member has, and keeps its own.
    let executor = service.process_on("etcd-executor", 0).unwrap();
    service.signal(executor, Signal::KILL).unwrap();
    let came_back =
        |status: &ServiceStatus| runs(status) && task_ids(status) != task_ids(&after);
    let what = "the member whose executor was killed is back with its own etcd";
    service.wait_for(what, came_back).await.unwrap();
}

/// An etcd that works when it is tried on empty data, and ends on a member's own.
fn etcd_that_ends(root: &Path, version: &str, real: &Path) -> PathBuf {
    let directory = root.join("etcd-that-ends");
    fs::create_dir(&directory).unwrap();
    fs::copy(real.join("etcdctl"), directory.join("etcdctl")).unwrap();
    let script = format!(
        "#!/bin/sh\n\
         if [ \"$1\" = --version ]; then echo 'etcd Version: {version}'; exit 0; fi\n\
         case \"$*\" in *--data-dir=data\\ *) exec {} \"$@\";; esac\n\
         echo 'this data is too old' >&2\nexit 1\n",
        real.join("etcd").display()
    );
    let etcd = directory.join("etcd");
    etcd_local::write_executable(&etcd, script).unwrap();
    directory
}

/// The sizes of the executors that run.
fn executor_sizes(service: &Service) -> Vec<u64> {
    let executors = service.processes("etcd-executor").unwrap();
    let size = |sandbox: &PathBuf| fs::metadata(sandbox.join("etcd-executor"));
    let sizes = executors.iter().map(|(_, sandbox)| size(sandbox));
    let mut sizes: Vec<u64> = sizes.map(|found| found.unwrap().len()).collect();
    sizes.dedup();
    sizes
}

#[tokio::test]
async fn another_executor_rolls_and_an_etcd_that_ends_goes_no_further() {
    let EtcdBinaries { dir, version } = programs::etcd_of("3.5").unwrap();
    let directory = dir;
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("scheduler", "etcd_dir", json!(directory));
    service.start_scheduler(None).unwrap();
    let mut service = UnderClients::of(service).await.unwrap();
    let before = service.before.clone();

    let executor = programs::own_program("etcd-executor").unwrap();
    let mut bytes = fs::read(&executor).unwrap();
    bytes.extend_from_slice(b"another release");
    let other = service.root().join("etcd-executor-of-another-release");
    etcd_local::write_executable(&other, &bytes).unwrap();
    service.kill_scheduler().unwrap();
    service.set_option("scheduler", "executor", json!(other));
    service.start_scheduler(None).unwrap();
    let old = task_ids(&before);
    let all_restarted = |status: &ServiceStatus| {
        let new = task_ids(status);
        is_healthy(status) && new.iter().all(|task| !old.contains(task))
    };
    let what = "all run under the new executor";
    let after = service.wait_for(what, all_restarted).await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before), "in place");
    assert_eq!(executor_sizes(&service), [bytes.len() as u64]);
    // Only etcd's own programs take a snapshot first.
    assert_eq!(after.update_snapshot, None);

    let bad = etcd_that_ends(service.root(), "3.5.99", &directory);
    let complete = |status: &ServiceStatus| {
        let mut plans = status.plans.iter();
        let update = plans.find(|plan| plan.name == "update");
        is_healthy(status) && update.is_some_and(|plan| plan.status == "COMPLETE")
    };
    service
        .wait_for("the update is complete", complete)
        .await
        .unwrap();
    restart_with_etcd(&mut service, &bad).await;
    let failed = |status: &ServiceStatus| {
        let mut plans = status.plans.iter();
        let update = plans.find(|plan| plan.name == "update");
        update.is_some_and(|plan| plan.status == "ERROR") && all_run(status, &version)
    };
    let what = "the first member failed and is back on its own etcd";
    let failed = service.wait_for(what, failed).await.unwrap();
    let same = task_ids(&failed)
        .into_iter()
        .filter(|task| task_ids(&after).contains(task));
    assert_eq!(same.count(), 2, "the others were left alone");
    assert!(failed.update_snapshot.is_some());
    let (_, plan) = service.get("/v1/plans/update").await.unwrap();
    assert!(plan.contains("etcd exited 3 times in a row"), "{plan}");

    restart_with_etcd(&mut service, &directory).await;
    service
        .wait_for("the old etcd is wanted again", complete)
        .await
        .unwrap();
    let (last, longest_gap) = service.wait_until_well().await.unwrap();
    println!("longest gap {} ms", longest_gap.as_millis());
    assert_eq!(member_ids(&last), member_ids(&before), "in place");
    // Nobody needs the program that ends any more.
    let kept = fs::read_dir(service.root().join("scheduler/programs")).unwrap();
    let of_directory = fs::read_dir(&directory).unwrap();
    assert_eq!(kept.count(), of_directory.count() + 1);
}
