//! Tests through the CLI of which backup the catalog selects for a restore, and which commands it
//! advises.

use super::*;

const OTHER_KEY: &str =
    "AGE-SECRET-KEY-1JGDHT7UJTS2FCH5FZUDPS43G4PNN8TMDFX9SK6Z42R2CNVQK8ZRS28NPC0";

impl ContinuousBackupSite {
    /// Deletes the Mesos cluster, all volumes and the scheduler's state. Returns a service on a new
    /// Mesos cluster that has only the old backup store.
    async fn lose_all_but_the_store(mut self) -> Service {
        self.service.kill_scheduler().unwrap();
        let survivor =
            tempfile::tempdir_in(self.service.root().parent().unwrap()).unwrap();
        fs::rename(&self.store, survivor.path().join("store")).unwrap();
        drop(self);
        let service = Service::on_agents(1).await.unwrap();
        fs::rename(survivor.path().join("store"), service.root().join("store")).unwrap();
        service
    }

    /// Loses everything but the backup store, reinstalls the service, and runs the commands of the
    /// manual's section "Rebuild from a backup".
    async fn rebuild(self) -> ContinuousBackupSite {
        let mut service = self.lose_all_but_the_store().await;
        service.set_option("backup", "restore_from", json!("latest"));
        let rebuilt = ContinuousBackupSite::with_service(service, 1).await;
        let manual = include_str!("../../../../docs/recovery/scheduler-loss.md");
        let (_, section) = manual.split_once("## Rebuild from a backup").unwrap();
        for command in section
            .lines()
            .filter_map(|line| line.trim().strip_prefix("dcos-etcd "))
        {
            let needs_confirmation = command.contains("--release");
            rebuilt
                .run_cli(&format!(
                    "{command}{}",
                    if needs_confirmation { " --yes" } else { "" }
                ))
                .await;
        }
        rebuilt
    }

    /// Loses everything but the backup store and installs an empty cluster. Once the empty cluster
    /// has been backed up too, restores `latest`.
    async fn reinstall_and_restore(self) -> ContinuousBackupSite {
        let new =
            ContinuousBackupSite::with_service(self.lose_all_but_the_store().await, 1)
                .await;
        new.wait_for("a backup of the empty cluster", |list| {
            list.backups.iter().any(|backup| backup.doubt.is_some())
        })
        .await;
        new.run_cli("restore latest --wait --yes").await;
        new
    }

    async fn get(&mut self, key: &str) -> Option<String> {
        etcd::get(&self.service.wait_until_healthy().await.unwrap(), key)
            .await
            .unwrap()
    }

    /// Returns the command in the status warnings that starts with `prefix`.
    async fn advised_command(&self, prefix: &str) -> String {
        let warnings = self.service.status().await.unwrap().warnings.join(" ");
        warnings
            .split('`')
            .find(|part| part.starts_with(prefix))
            .expect(&warnings)
            .to_owned()
    }
}

#[tokio::test]
async fn at_most_15_s_are_lost_if_only_the_store_survives() {
    let lost = ContinuousBackupSite::with_members(1).await;
    let started = Instant::now();
    let mut last_ms = 0;
    while last_ms < 19_500 {
        last_ms = started.elapsed().as_millis();
        lost.put("ms", &last_ms.to_string()).await;
        sleep(Duration::from_millis(50)).await;
    }
    let restored_ms: u128 = Box::pin(lost.rebuild())
        .await
        .get("ms")
        .await
        .unwrap()
        .parse()
        .unwrap();
    assert!(
        last_ms - restored_ms <= 15_000,
        "{restored_ms} of {last_ms} ms"
    );
}

#[tokio::test]
async fn a_store_of_the_previous_release_opens_whole() {
    let mut service = Service::on_agents(1).await.unwrap();
    let [previous, _] = crate::previous_release::programs();
    service.use_programs_in(&previous);
    let mut old = ContinuousBackupSite::with_service(service, 1).await;
    old.operator = old.operator.of_release(&previous);
    let (_, noon) = old.put_and_time("key", "noon").await;
    old.run_cli("backup create").await;
    let (last, _) = old.put_and_time("key", "evening").await;
    let before = old.wait_for("a list", |_| true).await;

    let mut new = Box::pin(old.reinstall_and_restore()).await;
    assert_eq!(new.get("key").await.unwrap(), "evening");
    assert_eq!(
        new.run_cli(&format!("backup get key --at {noon}")).await,
        "noon"
    );
    let after = new.wait_for("a list", |_| true).await;
    assert_eq!(
        (
            after.recoverable[0].first_revision,
            after.recoverable[0].last_revision
        ),
        (1, last)
    );
    for (old, new) in before.backups.iter().zip(&after.backups) {
        assert_eq!((&old.id, &new.unrestorable), (&new.id, &None));
    }
}

#[tokio::test]
async fn keys_are_rotated_and_a_mass_deletion_is_undone() {
    let mut site = ContinuousBackupSite::with_members(1).await;
    let (first, _) = site.put_and_time("/a", "old key").await;
    let credentials = site.service.root().join("key");
    fs::write(&credentials, format!("AGE_SECRET_KEY={OTHER_KEY}")).unwrap();
    let ranges = site
        .wait_until_stored(site.put("/a", "new key").await)
        .await;
    assert!(
        ranges.iter().all(|range| range.first_revision >= first),
        "{ranges:?}"
    );
    assert_refused(&site.operator, "backup keys --revision 1", "AGE_SECRET_KEY").await;
    fs::write(
        &credentials,
        format!("AGE_SECRET_KEY={KEY}\nAGE_SECRET_KEY={OTHER_KEY}"),
    )
    .unwrap();
    assert_eq!(
        site.run_cli(&format!("backup get /a --revision {first}"))
            .await,
        "old key"
    );

    let last = site.put("/b", "in no full backup").await;
    let all = etcd_client::DeleteOptions::new().with_prefix();
    site.client.delete("/", Some(all)).await.unwrap();
    site.run_cli("backup create").await;
    let restore = site.advised_command("restore ").await;
    site.run_cli(&site.advised_command("backup accept").await)
        .await;
    assert!(!site.run_cli("status").await.contains("may lack data"));
    let (base, revision) = restore.split_once("_r").unwrap();
    assert_eq!(revision, format!("{last} --all-keys --only-missing"));
    site.run_cli(&format!(
        "{base} --at-revision {last} --all-keys --only-missing --yes"
    ))
    .await;
    assert_eq!(site.get("/b").await.unwrap(), "in no full backup");

    let file = site.service.root().join("a.db");
    let dry_run = format!("restore {} --dry-run", file.display());
    assert_refused(&site.operator, &dry_run, "cannot read").await;
    site.run_cli(&format!("snapshot save {}", file.display()))
        .await;
    assert!(site.run_cli(&dry_run).await.contains("has 2 keys"));
    let import: Backup =
        json(&site.operator, &format!("backup import {}", file.display())).await;
    assert!(import.content.unwrap().revision > last);
    fs::write(&file, &fs::read(&file).unwrap()[..10_000]).unwrap();
    assert_refused(&site.operator, &dry_run, "incomplete").await;
}
