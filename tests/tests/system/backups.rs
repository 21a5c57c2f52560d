//! Backups in an S3 bucket, and the ways back: to a backup, and to the data of the one member
//! that is left. The S3 server is moto.

use std::fs;
use std::io::Read;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use etcd_api::backups::{Backup, BackupList, BackupState};
use etcd_api::diagnostic::Diagnostic;
use etcd_api::status::ServiceStatus;
use etcd_client::{GetOptions, Txn, TxnOp};
use etcd_tests::service::{PATIENCE, is_healthy};
use etcd_tests::{Service, etcd, tls};
use rustix::process::{Pid, Signal};
use serde_json::json;

use crate::snapshot::{Writer, count_without_gap, read, save_by_hand};
use crate::stores::{Server, free_address, noise, serve};

const PORT: u16 = 9000;
const SECRET: &str = "a-secret-of-the-test";

/// Starts moto, an S3 server that has everything in memory, with one bucket.
async fn moto(host: IpAddr) -> Server {
    let cache = etcd_local::cache_directory().unwrap();
    let say = |step: &str| eprintln!("{step}");
    let server = etcd_local::setup::python::s3_server(&cache, &say).unwrap();
    let backend = free_address(host);
    let arguments = [
        "--host",
        &host.to_string(),
        "--port",
        &backend.port().to_string(),
    ];
    let server = Server::start(server, &arguments, backend).await;
    let bucket = format!("http://{backend}/backups");
    let made = reqwest::Client::new().put(bucket).send().await.unwrap();
    assert!(made.status().is_success(), "{made:?}");
    server.with_strict_s3((host, PORT).into(), backend).await
}

/// The service keeps its backups on this server.
fn use_s3(service: &mut Service, host: IpAddr) {
    let credentials = service.root().join("s3");
    let text = format!(
        "AWS_ENDPOINT=http://{host}:{PORT}\nAWS_REGION=us-east-1\n\
         AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY={SECRET}\n"
    );
    fs::write(&credentials, text).unwrap();
    service.set_option("backup", "store", json!("s3://backups/team"));
    service.set_option("backup", "credentials", json!(credentials));
}

async fn list(service: &Service) -> BackupList {
    let operator = service.command_line().unwrap();
    let text = operator.succeed("backup list --json").await.unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Waits until a backup is as wanted.
pub(crate) async fn wait_for_backup(
    service: &Service,
    id: &str,
    wanted: impl Fn(&Backup) -> bool,
) -> Backup {
    let operator = service.command_line().unwrap();
    let started = Instant::now();
    loop {
        let shown = operator.succeed(&format!("backup show {id} --json")).await;
        let shown: Backup = serde_json::from_str(&shown.unwrap()).unwrap();
        if wanted(&shown) {
            return shown;
        }
        assert!(
            started.elapsed() < PATIENCE,
            "{shown:?}\n{}",
            service.end_of_log()
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn restored(status: &ServiceStatus) -> bool {
    let plan = status.plans.iter().find(|plan| plan.name == "restore");
    is_healthy(status) && plan.is_some_and(|plan| plan.status == "COMPLETE")
}

/// A member serves no client while it hashes.
#[tokio::test]
async fn a_backup_of_a_large_database_is_verified_without_a_hash() {
    const MEMORY_MB: u64 = 256;
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("node", "mem", json!(MEMORY_MB));
    service.set_option("etcd", "quota", json!(100));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    for (megabytes, is_hashed) in [(1, true), (MEMORY_MB / 4 + 1, false)] {
        for key in 0..megabytes {
            let (key, value) = (key.to_string(), "x".repeat(1 << 20));
            etcd::put(&status, &key, &value).await.unwrap();
        }
        let has_grown =
            |it: &ServiceStatus| it.pods[0].db_size_in_use_bytes >= Some(megabytes << 20);
        service.wait_for("it has grown", has_grown).await.unwrap();
        operator.succeed("backup create").await.unwrap();
        let is_verified = |it: &Backup| it.verified.is_some();
        let backup = wait_for_backup(&service, "latest", is_verified).await;
        assert_eq!(backup.verified.unwrap().error, None);
        let left = std::process::Command::new("find")
            .arg(service.root())
            .args(["-name", "etcd_snapshot.db", "-o", "-name", "verification"])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&left.stdout), "");
        let content = backup.content.unwrap();
        assert_eq!(content.keys, Some(megabytes));
        assert_eq!(content.hash.is_some(), is_hashed);
    }
}

#[tokio::test]
async fn a_backup_brings_back_what_was_acknowledged_before() {
    let mut service = Service::on_agents(3).await.unwrap();
    let host = service.cluster.lease().ip(201).into();
    let s3 = moto(host).await;
    use_s3(&mut service, host);
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();

    let writer = Writer::start(&status).await;
    let before = writer.wait_for_more(200).await;
    let created = operator.succeed("backup create --json").await.unwrap();
    let backup: Backup = serde_json::from_str(&created).unwrap();
    writer.wait_for_more(100).await;
    let after = writer.finish().await;

    // A task restores it, and finds every key that the member had.
    let is_verified = |it: &Backup| it.verified.is_some();
    let verified = wait_for_backup(&service, &backup.id, is_verified).await;
    assert_eq!(verified.verified.unwrap().error, None);
    assert!(verified.content.unwrap().keys >= Some(before));

    // Any tar and any etcdutl can read it.
    let archive = service.root().join("b.tar.gz");
    let download = format!("backup download latest {}", archive.display());
    operator.succeed(&download).await.unwrap();
    let unpacked = Command::new("tar")
        .args(["-xzf", "b.tar.gz"])
        .current_dir(service.root())
        .status();
    assert!(unpacked.unwrap().success());
    let plain = service.root().join("b.db");
    let download = format!("backup download {} {}", backup.id, plain.display());
    operator.succeed(&download).await.unwrap();
    let snapshot = fs::read(service.root().join("etcd_snapshot.db")).unwrap();
    assert!(
        fs::read(plain).unwrap() == snapshot,
        "the two downloads differ"
    );

    // The scheduler is killed on the way.
    let old = service.status().await.unwrap();
    service.kill_scheduler().unwrap();
    service
        .start_scheduler(Some("after-prepare-restore"))
        .unwrap();
    service.wait_until_healthy().await.unwrap();
    let restore = format!("restore {} --yes", backup.id);
    // Another operator changes the members at the same moment. The present data is saved anyway.
    operator.succeed("pod replace etcd-1").await.unwrap();
    // The command goes on to ask until the members stop.
    let restoring = async { operator.succeed(&restore).await.unwrap() };
    let crashing = async {
        let failpoint = "after-prepare-restore";
        service.wait_until_crash(failpoint).await.unwrap();
        service.start_scheduler(Some("before-launch")).unwrap();
        service.wait_until_crash("before-launch").await.unwrap();
        service.start_scheduler(None).unwrap();
    };
    tokio::join!(restoring, crashing);
    let status = service
        .wait_for("the backup is restored", restored)
        .await
        .unwrap();
    assert_ne!(status.cluster.cluster_id, old.cluster.cluster_id);
    for pod in &status.pods {
        let (pairs, revision) = read(pod.client_url.as_deref().unwrap()).await;
        let held = count_without_gap(&pairs);
        assert!(before <= held && held < after, "{before} {held} {after}");
        assert!(
            revision > 1_000_000_000,
            "clients see revisions again: {revision}"
        );
    }
    // What was there before is a backup, too, and can be restored. The scheduler was killed
    // after the first one was taken.
    let backups = list(&service).await.backups;
    assert!(backups.len() >= 2, "{backups:?}");
    assert!(backups[1].by.contains(&backup.id), "{backups:?}");

    // Nobody finds the secret, also not in what an operator sends to others.
    let answers = service.root().join("etcd.zip");
    let diagnostic = format!("diagnostic {}", answers.display());
    operator.succeed(&diagnostic).await.unwrap();
    let mut answers = zip::ZipArchive::new(fs::File::open(answers).unwrap()).unwrap();
    let mut all = String::new();
    for number in 0..answers.len() {
        let mut answer = answers.by_index(number).unwrap();
        answer.read_to_string(&mut all).unwrap();
    }
    assert!(all.contains("\"healthy\": true") && !all.contains("/artifacts/"));
    let answer = answers
        .by_name("etcd-diagnostic/v1-diagnostic.txt")
        .unwrap();
    let now: Diagnostic = serde_json::from_reader(answer).unwrap();
    assert!(now.health.iter().all(|it| it.health), "{now:?}");
    assert_eq!(now.members.members.len(), 3);
    assert!(
        now.disks.iter().all(|it| it.log_p99_us > Some(0)),
        "{now:?}"
    );
    assert!(now.newest_backup.is_some());
    let log = fs::read_to_string(service.scheduler_log()).unwrap();
    assert!(!log.contains(SECRET), "the log has the secret");

    // A file that etcdctl has saved. That is also the way to another Mesos cluster.
    let old = service.status().await.unwrap();
    let file = service.root().join("by-hand.db");
    save_by_hand(&service, &file).await;
    etcd::put(&old, "key-x", "written later").await.unwrap();
    let restore = format!("restore {} --delete-old-data --yes", file.display());
    operator.succeed(&restore).await.unwrap();
    let is_new = |status: &ServiceStatus| {
        restored(status) && status.cluster.cluster_id != old.cluster.cluster_id
    };
    let status = service
        .wait_for("the file is restored", is_new)
        .await
        .unwrap();
    let (pairs, _) = read(status.pods[0].client_url.as_deref().unwrap()).await;
    assert!(before <= count_without_gap(&pairs));
    let verify = format!("backup verify {}", backup.id);
    operator.succeed(&verify).await.unwrap();
    operator.succeed("backup delete latest").await.unwrap();

    // A store that is away is explained, and nothing else suffers.
    drop(s3);
    service.kill_scheduler().unwrap();
    service.set_option("backup", "schedule", json!("60"));
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let failed = operator.run("backup create").await.unwrap();
    assert_eq!(failed.code, 1, "{failed:?}");
    let is_told = |status: &ServiceStatus| {
        let mut warnings = status.warnings.iter();
        is_healthy(status) && warnings.any(|it| it.contains("The last backup failed"))
    };
    service
        .wait_for("the failure is told", is_told)
        .await
        .unwrap();
    // The backup that was missed is taken once the store is back.
    let _s3 = moto(host).await;
    let started = Instant::now();
    let is_made_up_for =
        |it: &Backup| it.by == "the schedule" && it.state == BackupState::Complete;
    while !list(&service).await.backups.iter().any(is_made_up_for) {
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Two of three agents never come back.
#[tokio::test]
async fn the_last_member_has_the_data_for_a_new_cluster() {
    let mut service = Service::on_agents(3).await.unwrap();
    tls::switch_on(&mut service);
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    let refused = operator.run("reseed etcd-0 --yes").await.unwrap();
    assert!(
        refused.error.contains("the cluster has a quorum"),
        "{refused:?}"
    );

    let survivor = service.agent_of(&before, "etcd-0").unwrap();
    let lost: Vec<usize> = (0..3).filter(|agent| *agent != survivor).collect();
    let gone = service.agent_id(before.pods[1].host.as_deref().unwrap());
    let gone = gone.await.unwrap();
    // etcd-0 acknowledges only what it has committed. The others may have committed more.
    let url = before.pods[0].client_url.clone().unwrap();
    let writer = Writer::with(etcd::client_at(vec![url]).await.unwrap());
    writer.wait_for_more(100).await;
    for agent in &lost {
        service.cluster.agents()[*agent].host_reboot().unwrap();
    }
    let acknowledged = writer.cut_off().await;
    let no_quorum = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "no_quorum")
    };
    service
        .wait_for("the quorum is lost", no_quorum)
        .await
        .unwrap();
    // The agents may only be cut off, with members that still serve clients.
    let refused = operator.run("reseed etcd-0 --yes").await.unwrap();
    assert!(refused.error.contains("may still run"), "{refused:?}");
    service.mark_gone(gone).await.unwrap();
    let reseed = "reseed etcd-0 --fenced etcd-2 --yes";
    let started = Instant::now();
    while operator.run(reseed).await.unwrap().code != 0 {
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    let serves = |status: &ServiceStatus| {
        status.leader.is_some() && status.cluster.cluster_id != before.cluster.cluster_id
    };
    service.wait_for("one member serves", serves).await.unwrap();
    for _ in lost {
        service.cluster.add_agent().unwrap();
    }
    let after = service
        .wait_for("all have joined it", restored)
        .await
        .unwrap();
    for pod in &after.pods {
        let (pairs, _) = read(pod.client_url.as_deref().unwrap()).await;
        let held = count_without_gap(&pairs);
        assert!(acknowledged <= held, "{acknowledged} {held}");
    }
}

const MANY: u64 = 200_000;

/// etcd takes so many writes at once.
const AT_ONCE: u64 = 100;

/// Writes many keys.
async fn put_many(status: &ServiceStatus) {
    let mut lanes = tokio::task::JoinSet::new();
    for lane in 0..16 {
        let mut client = etcd::client(status).await.unwrap();
        lanes.spawn(async move {
            for number in (lane..MANY / AT_ONCE).step_by(16) {
                let key = |at| format!("many/{number}/{at}");
                let puts = (0..AT_ONCE).map(|at| TxnOp::put(key(at), "", None));
                let puts = Txn::new().and_then(puts.collect::<Vec<_>>());
                // On a busy machine one can take too long.
                let mut tries = 0..10;
                while let Err(why) = client.txn(puts.clone()).await {
                    tries.next().ok_or(why).unwrap();
                }
            }
        });
    }
    while let Some(done) = lanes.join_next().await {
        done.unwrap();
    }
}

/// Breaks something while a backup is under way, and gives the id of the backup. The store is
/// stopped until then, so the backup cannot be complete before.
async fn breaks_off(service: &Service, store: Pid, break_it: impl FnOnce()) -> String {
    service.signal(store, Signal::STOP).unwrap();
    let (code, begun) = service.post("/v1/backups").await.unwrap();
    assert_eq!(code, 202, "{begun}");
    let begun: Backup = serde_json::from_str(&begun).unwrap();
    wait_for_backup(service, &begun.id, |it| it.copied_bytes > 0).await;
    break_it();
    // The store may be what broke.
    let _ = service.signal(store, Signal::CONT);
    begun.id
}

/// All agents never come back, and all volumes with them.
#[tokio::test]
async fn a_backup_outlives_all_members() {
    let mut service = Service::on_agents(3).await.unwrap();
    tls::switch_on(&mut service);
    let host: IpAddr = service.cluster.lease().ip(201).into();
    use_s3(&mut service, host);
    service.set_option("etcd", "quota", json!(128));
    service.set_option("node", "disk", json!(700));
    let (files, address) = (service.root().join("s3-files"), (host, PORT).into());
    // A bucket is a directory there.
    fs::create_dir_all(files.join("backups")).unwrap();
    let key = format!("--auth-key=tester,{SECRET}");
    let store = serve("s3", &files, address, &key).await;
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    put_many(&status).await;
    // The scheduler waits for a store only after the first 8 MB of an archive.
    let mut client = etcd::client(&status).await.unwrap();
    for (number, value) in noise(12 << 20).chunks(1 << 20).enumerate() {
        let key = format!("noise/{number}");
        client.put(key, value, None).await.unwrap();
    }
    let operator = service.command_line().unwrap();
    // Half a backup is never listed.
    let kill_all = || {
        for (etcd, _) in service.processes("etcd").unwrap() {
            service.signal(etcd, Signal::KILL).unwrap();
        }
    };
    let has_failed = |it: &Backup| it.state == BackupState::Failed;
    let broken = breaks_off(&service, store.pid(), kill_all).await;
    wait_for_backup(&service, &broken, has_failed).await;
    service.wait_until_healthy().await.unwrap();
    let scheduler = service.scheduler_pid().unwrap();
    let kill = || service.signal(scheduler, Signal::KILL).unwrap();
    breaks_off(&service, store.pid(), kill).await;
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let broken = breaks_off(&service, store.pid(), || drop(store)).await;
    wait_for_backup(&service, &broken, has_failed).await;
    let _store = serve("s3", &files, address, &key).await;
    let listed = list(&service).await.backups;
    assert!(listed.iter().all(has_failed), "{listed:?}");

    let status = service.wait_until_healthy().await.unwrap();
    let writer = Writer::start(&status).await;
    let before = writer.wait_for_more(100).await;
    operator.succeed("backup create").await.unwrap();
    writer.finish().await;

    let mut gone = Vec::new();
    for pod in &status.pods[..2] {
        let host = pod.host.as_deref().unwrap();
        gone.push(service.agent_id(host).await.unwrap());
    }
    for agent in service.cluster.agents() {
        agent.host_reboot().unwrap();
    }
    for agent in gone {
        service.mark_gone(agent).await.unwrap();
    }
    for _ in &status.pods {
        service.cluster.add_agent().unwrap();
    }
    // Only the operator knows that the disk of the last one is gone, too.
    let refused = operator.run("restore latest --fenced etcd-2 --yes").await;
    let refused = refused.unwrap();
    assert_ne!(refused.code, 0, "{refused:?}");
    let restore = "restore latest --fenced etcd-2 --without-saving-present-data --yes";
    let started = Instant::now();
    while operator.run(restore).await.unwrap().code != 0 {
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    // While members restore it, one of them and then the scheduler are killed.
    let started = Instant::now();
    let restoring = loop {
        let mut tools = service.processes("etcdutl").unwrap().into_iter();
        // The backup may be verified, too.
        let of_member = |(_, sandbox): &(Pid, PathBuf)| {
            !sandbox.display().to_string().contains("verification")
        };
        if let Some((pid, _)) = tools.find(of_member) {
            break pid;
        }
        assert!(started.elapsed() < PATIENCE, "{}", service.end_of_log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    service.signal(restoring, Signal::KILL).unwrap();
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    let after = service
        .wait_for("the backup is restored", restored)
        .await
        .unwrap();
    let count = GetOptions::new().with_prefix().with_count_only();
    let mut client = etcd::client(&after).await.unwrap();
    let kept = client.get("many/", Some(count)).await.unwrap().count();
    assert_eq!(kept as u64, MANY);
    let (pairs, _) = read(after.pods[0].client_url.as_deref().unwrap()).await;
    let held = count_without_gap(&pairs);
    assert!(before <= held, "{before} {held}");
}
