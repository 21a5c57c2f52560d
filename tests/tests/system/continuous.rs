//! Tests of the continuous backup: finding and restoring a recovery point, also after failures of
//! the scheduler, the members and the backup store.

mod catalog;
mod catching_up;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use etcd_api::backups::{Backup, BackupList, RecoveryRange};
use etcd_api::status::ServiceStatus;
use etcd_client::Client;
use etcd_tests::command_line::CommandLine;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::is_healthy;
use etcd_tests::{Service, etcd, programs};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use crate::keys::{assert_refused, json, retry_until_ok};

/// The age key that encrypts the backups. It encodes the bytes 0 to 31.
pub(crate) const KEY: &str =
    "AGE-SECRET-KEY-1QQQSYQCYQ5RQWZQFPG9SCRGWPUGPZYSNZS23V9CCRYDPK8QARC0SWRYDWG";

struct ContinuousBackupSite {
    service: Service,
    client: Client,
    operator: CommandLine,
    store: PathBuf,
}

/// Returns the current time in RFC 3339. Sleeps before and after reading the clock, so that no
/// earlier or later write has the same timestamp.
async fn now() -> String {
    const MARGIN: Duration = Duration::from_millis(20);
    sleep(MARGIN).await;
    let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    sleep(MARGIN).await;
    now
}

impl ContinuousBackupSite {
    async fn start() -> Self {
        ContinuousBackupSite::with_members(3).await
    }

    async fn with_members(count: u8) -> Self {
        ContinuousBackupSite::with_service(
            Service::on_agents(count).await.unwrap(),
            count,
        )
        .await
    }

    async fn with_service(mut service: Service, count: u8) -> Self {
        service.set_option("node", "count", json!(count));
        let (store, credentials) =
            (service.root().join("store"), service.root().join("key"));
        fs::create_dir_all(&store).unwrap();
        fs::write(&credentials, format!("AGE_SECRET_KEY={KEY}")).unwrap();
        service.set_option(
            "backup",
            "store",
            json!(format!("file://{}", store.display())),
        );
        service.set_option("backup", "credentials", json!(credentials));
        service.set_option("backup", "verify", json!(false));
        service.set_option("backup", "continuous", json!(true));
        service.start_scheduler(None).unwrap();
        let status = service.wait_until_healthy().await.unwrap();
        let site = ContinuousBackupSite {
            client: etcd::client(&status).await.unwrap(),
            operator: service.command_line().unwrap(),
            service,
            store,
        };
        site.wait_for("a range", |it| !it.recoverable.is_empty())
            .await;
        site
    }

    /// Writes a key, retrying on errors, and returns the revision of the write.
    async fn put(&self, key: &str, value: &str) -> i64 {
        let put =
            retry_until_ok(async || self.client.kv_client().put(key, value, None).await);
        put.await.header().unwrap().revision()
    }

    async fn run_cli(&self, command: &str) -> String {
        self.operator.succeed(command).await.unwrap()
    }

    async fn wait_for(
        &self,
        what: &str,
        is_reached: impl Fn(&BackupList) -> bool,
    ) -> BackupList {
        let started = Instant::now();
        loop {
            let listed = self.operator.run("backup list --json").await.unwrap();
            match serde_json::from_str(&listed.out) {
                Ok(list) if is_reached(&list) => return list,
                _ => assert!(started.elapsed() < PATIENCE, "{what}: {listed:?}"),
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Waits until the continuous backup covers `revision`, and returns the recoverable ranges.
    /// Asking for the revision with `backup show` makes the scheduler upload its open segment
    /// early.
    async fn wait_until_stored(&self, revision: i64) -> Vec<RecoveryRange> {
        self.operator
            .run(&format!("backup show --revision {revision}"))
            .await
            .unwrap();
        let covers = |it: &RecoveryRange| {
            (it.first_revision..=it.last_revision).contains(&revision)
        };
        let list = self.wait_for("it is stored", |it| it.recoverable.iter().any(covers));
        list.await.recoverable
    }

    /// Waits until `revision` is stored and the continuous backup is a single range. A gap may
    /// exist until a full backup has closed it.
    async fn wait_until_gapless(&self, revision: i64) {
        self.wait_until_stored(revision).await;
        self.wait_for("one range", |list| list.recoverable.len() == 1)
            .await;
    }

    /// Writes a key, and returns its revision and a time at which the continuous backup had
    /// recorded the write.
    async fn put_and_time(&self, key: &str, value: &str) -> (i64, String) {
        let revision = self.put(key, value).await;
        self.wait_until_stored(revision).await;
        (revision, now().await)
    }

    fn newest_segment(&self) -> PathBuf {
        let clusters = fs::read_dir(self.store.join("etcd@segments")).unwrap();
        let files = clusters.flat_map(|it| fs::read_dir(it.unwrap().path()).unwrap());
        files.map(|it| it.unwrap().path()).max().unwrap()
    }

    async fn restart_scheduler(&mut self) {
        self.service.start_scheduler(None).unwrap();
        self.service.wait_until_healthy().await.unwrap();
    }
}

#[tokio::test]
async fn a_key_that_no_full_backup_has_is_found_and_restored() {
    let mut site = ContinuousBackupSite::start().await;
    let added_revision = site.put("/app/a", "morning").await;
    let (changed_revision, noon) = site.put_and_time("/app/a", "noon").await;
    retry_until_ok(async || site.client.kv_client().delete("/app/a", None).await).await;
    let history = site
        .run_cli("backup history --prefix /app/ --since 1h")
        .await;
    let history: Vec<_> = history
        .lines()
        .map(|it| it.split_once("  ").unwrap().1)
        .collect();
    let rows = [
        (changed_revision + 1, "deleted"),
        (changed_revision, "changed"),
        (added_revision, "added  "),
    ];
    assert_eq!(
        history,
        rows.map(|(at, what)| format!("revision {at}  {what}  /app/a"))
    );
    assert_eq!(
        site.run_cli(&format!("backup get /app/a --revision {added_revision}"))
            .await,
        "morning"
    );
    assert_refused(&site.operator, "backup get latest /app/a", "has no key").await;
    assert_refused(&site.operator, "restore --at 2d --yes", "does not cover").await;
    let diff = site
        .run_cli(&format!("backup diff --revision {changed_revision} /app/"))
        .await;
    assert!(diff.contains("1 deleted"), "{diff}");

    let file = site.service.root().join("moment.db");
    site.run_cli(&format!(
        "backup download {} --revision {added_revision}",
        file.display()
    ))
    .await;
    let mut etcdutl = Command::new(programs::etcd_directory().unwrap().join("etcdutl"));
    etcdutl
        .args(["snapshot", "restore", "--data-dir"])
        .args([file.with_extension("etcd"), file]);
    assert!(etcdutl.output().unwrap().status.success());

    site.run_cli(&format!(
        "restore --prefix /app/ --revision {added_revision} --yes"
    ))
    .await;
    let status = site.service.status().await.unwrap();
    assert_eq!(
        etcd::get(&status, "/app/a").await.unwrap().unwrap(),
        "morning"
    );
    let verified: Backup = json(&site.operator, "backup verify latest").await;
    assert!(verified.verified_moment.unwrap().revision > Some(changed_revision + 1));

    let (last, _) = site.put_and_time("/app/a", "evening").await;
    site.run_cli(&format!("restore --at {noon} --yes --wait"))
        .await;
    let status = site.service.wait_until_healthy().await.unwrap();
    assert_eq!(etcd::get(&status, "/app/a").await.unwrap().unwrap(), "noon");
    site.wait_for("a new timeline", |it| it.recoverable.len() == 2)
        .await;
    assert_eq!(
        site.run_cli(&format!("backup get /app/a --revision {last}"))
            .await,
        "evening"
    );
    assert!(
        site.run_cli("status")
            .await
            .contains("Continuous backup: RPO")
    );
}

#[tokio::test]
async fn interruptions_leave_no_silent_gap() {
    let mut site = ContinuousBackupSite::start().await;
    let (_, before) = site.put_and_time("key", "before").await;
    // This change is in the scheduler's memory only.
    site.put("key", "unstored").await;
    site.service.kill_scheduler().unwrap();
    let meanwhile = now().await;
    let missed = site.put("key", "missed").await;
    site.restart_scheduler().await;
    assert_eq!(site.wait_until_stored(missed).await.len(), 1);
    assert_refused(
        &site.operator,
        &format!("backup get key --at {meanwhile}"),
        "no exact time",
    )
    .await;
    assert_refused(
        &site.operator,
        &format!("backup get key --at {before}"),
        "no exact time",
    )
    .await;
    assert_eq!(
        site.run_cli(&format!("backup get key --revision {}", missed - 1))
            .await,
        "unstored"
    );

    for agent in 0..3 {
        site.service
            .signal(
                site.service.process_on("etcd", agent).unwrap(),
                Signal::KILL,
            )
            .unwrap();
        assert_eq!(
            site.wait_until_stored(site.put("key", "member").await)
                .await
                .len(),
            1
        );
        site.service.wait_until_healthy().await.unwrap();
    }

    // Make the backup store unavailable, and write more than the scheduler buffers in memory.
    let moved_store = site.store.with_extension("away");
    fs::rename(&site.store, &moved_store).unwrap();
    for _ in 0..20 {
        site.put("large", &"x".repeat(1 << 20)).await;
    }
    let last = site.put("key", "store").await;
    fs::rename(&moved_store, &site.store).unwrap();
    site.wait_until_gapless(last).await;
    assert_eq!(
        site.run_cli(&format!("backup get key --revision {last}"))
            .await,
        "store"
    );

    let (lost, _) = site.put_and_time("key", "lost").await;
    let segment = site.newest_segment();
    // Without this later write, the next full backup would be taken at the lost revision, and would
    // make it recoverable again.
    site.put("key", "later").await;
    let name = segment.file_name().unwrap().to_str().unwrap();
    fs::write(&segment, vec![0; fs::read(&segment).unwrap().len()]).unwrap();
    assert_refused(
        &site.operator,
        &format!("backup get key --revision {lost}"),
        name,
    )
    .await;
    site.wait_until_stored(site.put("key", "after the damage").await)
        .await;
    assert!(site.run_cli("backup list").await.contains(name));

    site.service.kill_scheduler().unwrap();
    site.put("key", "compacted").await;
    let newest = site.put("key", "kept").await;
    site.client.compact(newest, None).await.unwrap();
    site.restart_scheduler().await;
    let ranges = site.wait_until_stored(newest).await;
    assert!(ranges[ranges.len() - 2].gap.is_some(), "{ranges:?}");
    assert!(
        site.run_cli("events")
            .await
            .contains("etcd has compacted changes")
    );

    let count = site.wait_for("a list", |_| true).await.backups.len();
    site.client.role_add("reader").await.unwrap();
    let is_taken =
        |it: &BackupList| it.backups.get(count).is_some_and(|it| it.content.is_some());
    site.wait_for("a backup with the role", is_taken).await;
    assert!(
        site.run_cli("events")
            .await
            .contains("users or roles have changed")
    );

    let (last, _) = site.put_and_time("key", "before the compaction").await;
    site.put("key", "after it").await;
    site.run_cli("defragment --free-space").await;
    site.run_cli("plan watch maintenance").await;
    assert_eq!(site.wait_until_stored(last + 1).await.len(), ranges.len());
}

#[tokio::test]
async fn at_most_15_s_are_lost_with_all_hosts_and_the_scheduler() {
    let mut site = ContinuousBackupSite::start().await;
    let status = site.service.status().await.unwrap();
    // Write for 19.5 s, so that the hosts are lost just before the second segment is due for
    // upload.
    let (started, mut acknowledged) = (Instant::now(), Vec::new());
    while started.elapsed() < Duration::from_millis(19_500) {
        site.put("count", &acknowledged.len().to_string()).await;
        acknowledged.push(started.elapsed());
        sleep(Duration::from_millis(20)).await;
    }
    site.service.kill_scheduler().unwrap();
    for pod in &status.pods {
        let id = site
            .service
            .agent_id(pod.host.as_deref().unwrap())
            .await
            .unwrap();
        let agent = site.service.agent_of(&status, &pod.name).unwrap();
        site.service.cluster.agents()[agent].host_reboot().unwrap();
        site.service.mark_gone(id).await.unwrap();
        site.service.cluster.add_agent().unwrap();
    }
    site.service.start_scheduler(None).unwrap();
    let advised_command = |status: &ServiceStatus| {
        let (_, command) = status.waiting.as_ref()?.text.split_once("`restore ")?;
        Some(format!("restore {} --yes", command.split_once('`')?.0))
    };
    let advice = site
        .service
        .wait_for("a restore is advised", |it| advised_command(it).is_some());
    let command = advised_command(&advice.await.unwrap()).unwrap();
    site.run_cli(&command).await;
    let is_new = |now: &ServiceStatus| {
        is_healthy(now) && now.cluster.cluster_id != status.cluster.cluster_id
    };
    let status = site
        .service
        .wait_for("it is restored", is_new)
        .await
        .unwrap();
    let count: usize = etcd::get(&status, "count")
        .await
        .unwrap()
        .unwrap()
        .parse()
        .unwrap();
    let lost = *acknowledged.last().unwrap() - acknowledged[count];
    assert!(
        lost <= Duration::from_secs(15),
        "{lost:?} of writes are lost"
    );
}
