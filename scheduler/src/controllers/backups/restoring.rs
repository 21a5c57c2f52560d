//! What comes before a restore, while all members run: the backup and the service are checked.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use etcd_admin::MemberClient;
use etcd_admin::pages::{Contents, Pages};
use etcd_admin::snapshot::SnapshotSum;
use etcd_api::backups::Backup;
use etcd_api::{What, backup_id};
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{BackupError, Manifest, Store};
use etcd_launch::SNAPSHOT_FILE;
use etcd_planner::Target;
use etcd_planner::alarms::megabytes;
use etcd_planner::programs::{EtcdVersion, Programs};
use etcd_planner::record::RestoreSource;
use futures_util::TryStreamExt;
use futures_util::future::join_all;
use tracing::{info, warn};
use uuid::Uuid;

use super::{Backups, LATEST, NoBackup};
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::adapters::members::probing::running_members;
use crate::controllers::certificates;
use crate::controllers::options::etcd_choice;
use crate::state::clock;
use crate::told::events::NewEvent;
use crate::told::history::largest_database;

impl Backups {
    /// Checks a backup before it is restored. With `must_save` and not `without_saving`, the store also has
    /// to take writes. The flag in the result says whether the current data is in a backup, and is false:
    /// that data is saved after the members have stopped.
    ///
    /// # Errors
    ///
    /// Why it cannot be restored.
    pub async fn prepare_restore(
        self: &Arc<Self>,
        id: &str,
        must_save: bool,
        without_saving: bool,
    ) -> Result<(RestoreSource, bool), NoBackup> {
        let (backup, suffix) = backup_id::split(id);
        // It may still be on its way from a URL.
        if let Some(why) = self.copy_ended(backup).await.and_then(|it| it.error) {
            return Err(NoBackup::NotImported(why));
        }
        let store = self.store().await?;
        let (manifest, passed_over) = match backup_id::is_moment(id) {
            true => (self.build_for_restore(&store, id).await?, None),
            false => match find_whole(self, &store, backup).await? {
                (whole, passed_over) if !suffix.is_empty() => {
                    (self.find(&store, &(whole.id + suffix)).await?, passed_over)
                }
                found => found,
            },
        };
        info!(id = manifest.id, "the backup can be restored");
        if must_save && !without_saving {
            let largest = largest_database(&self.published.borrow());
            store
                .directory()
                .map_or(Ok(()), |it| self.check_space(it, largest))?;
            store
                .try_writing()
                .await
                .map_err(|why| NoBackup::NotSaved(vec![why.to_string()]))?;
        }
        let of_backups = self.state().known.iter().map(|it| it.revision).max();
        let newest = of_backups.max(current_revision(self).await);
        let newer = newest.unwrap_or_default() - manifest.revision;
        let chosen = What::RestoreBegins {
            id: manifest.id.clone(),
        };
        let chosen = NewEvent::of_service(chosen).because(passed_over);
        self.events.add(vec![chosen], clock::now());
        // Whoever knows the path can read all data. It is valid only until all members are there.
        let secret = Uuid::new_v4().simple();
        let source = RestoreSource::Backup {
            id: manifest.id,
            path: format!("{ARTIFACT_PATH}{secret}/{SNAPSHOT_FILE}"),
            newer_revisions: u64::try_from(newer).unwrap_or_default(),
            bytes: manifest.database_bytes,
        };
        Ok((source, false))
    }

    /// A moment, once it is built and found right for the service.
    async fn build_for_restore(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        let manifest = self.find(store, id).await?;
        let target = self.published.borrow().target.clone();
        // The cache may be new.
        let contents = check(&self.store().await?, &manifest).await?;
        let judged = judge_programs(&manifest, &target.program)
            .and_then(|()| contents.map_or(Ok(()), |it| judge(&it, &target)));
        let id = manifest.id.clone();
        judged
            .map(|()| manifest)
            .map_err(|why| NoBackup::Damaged { id, why })
    }

    /// Reads an archive, and marks it if it is damaged.
    pub(super) async fn is_damaged(&self, manifest: &Manifest) -> bool {
        let checked = async { check(&self.store().await?, manifest).await };
        let Err(NoBackup::Damaged { why, .. }) = checked.await else {
            return false;
        };
        self.mark_damaged(manifest, why).await;
        true
    }

    pub(super) async fn mark_damaged(&self, manifest: &Manifest, why: String) {
        if let Err(error) = self.note_verified(manifest.clone(), Some(why)).await {
            warn!(%error, "cannot record that the backup is damaged");
        }
    }
}

/// The backup, once it was found whole and right for the service. If it is damaged, only `latest` means
/// another one: operators have confirmed all others. Returns also which backups `latest` has passed over.
async fn find_whole(
    backups: &Arc<Backups>,
    store: &Store,
    id: &str,
) -> Result<(Manifest, Option<String>), NoBackup> {
    let mut damaged = Vec::new();
    let found = newest_whole(backups, store, id, &mut damaged).await;
    let passed_over: Vec<String> = damaged.iter().map(ToString::to_string).collect();
    if id == LATEST || damaged.is_empty() {
        let passed_over = Some(passed_over.join("; ")).filter(|it| !it.is_empty());
        return Ok((found?, passed_over));
    }
    match (damaged.swap_remove(0), found) {
        (NoBackup::Damaged { id, why }, Ok(Manifest { id: good, .. })) => {
            let why = format!(
                "{why}. The newest good backup is {good}. To restore it, type `restore {good}`"
            );
            Err(NoBackup::Damaged { id, why })
        }
        (damaged, _) => Err(damaged),
    }
}

/// This backup, or the newest one that is whole. Damaged ones are marked so.
async fn newest_whole(
    backups: &Arc<Backups>,
    store: &Store,
    mut id: &str,
    damaged: &mut Vec<NoBackup>,
) -> Result<Manifest, NoBackup> {
    let mut all = backups.look().await?;
    loop {
        let manifest = backups.choose(&all, id)?;
        let refused = |why: String| NoBackup::Damaged {
            id: manifest.id.clone(),
            why,
        };
        let target = backups.published.borrow().target.clone();
        judge_programs(&manifest, &target.program).map_err(refused)?;
        let why = match check(store, &manifest).await {
            Ok(contents) => {
                // What cannot be understood is left to etcd.
                let judged = contents.map_or(Ok(()), |it| judge(&it, &target));
                return judged.map(|()| manifest.clone()).map_err(refused);
            }
            Err(NoBackup::Damaged { why, .. }) => why,
            Err(why) => return Err(why),
        };
        backups.mark_damaged(&manifest, why.clone()).await;
        damaged.push(refused(why));
        all.retain(|it| it.id != manifest.id);
        id = LATEST;
    }
}

/// Whether the service can go on with the data.
fn judge(contents: &Contents, target: &Target) -> Result<(), String> {
    let quota = target.tuning.quota_backend_bytes;
    if contents.live_bytes >= quota {
        let (live, quota) = (megabytes(contents.live_bytes), megabytes(quota));
        return Err(format!(
            "it has {live} MB of data, and etcd.quota is {quota} MB, so etcd would refuse each \
             write. Set etcd.quota to more than {live} first"
        ));
    }
    // With a certificate the scheduler can be `root`, whatever its password is.
    let can_log_in = target.tuning.client_cert_auth && target.tls.has_certificates();
    if contents.has_users && !can_log_in {
        let why = "its data has authentication enabled, and the scheduler could not log in. Set \
                   etcd.tls_enabled, etcd.client_cert_auth and etcd.auth_enabled first";
        return Err(why.to_owned());
    }
    Ok(())
}

/// Whether members have the programs that restore the backup.
fn judge_programs(manifest: &Manifest, programs: &Programs) -> Result<(), String> {
    if etcd_choice::lacks_restore_tool(programs) {
        return Err(etcd_choice::NO_RESTORE_TOOL.to_owned());
    }
    let of_backup = EtcdVersion::parse(&manifest.etcd_version);
    let Some((of_backup, present)) = of_backup.zip(programs.version) else {
        return Ok(());
    };
    // An older etcd cannot read the data of a newer one.
    if (of_backup.major, of_backup.minor) <= (present.major, present.minor) {
        return Ok(());
    }
    Err(format!(
        "it is from etcd {of_backup}, and the service has etcd {present}"
    ))
}

/// Reads the whole archive, and compares all checksums. Tells what is in it, if that is understood.
pub(super) async fn check(
    store: &Store,
    manifest: &Manifest,
) -> Result<Option<Contents>, NoBackup> {
    let damaged = |why: String| NoBackup::Damaged {
        id: manifest.id.clone(),
        why,
    };
    let not_read = |why: BackupError| match why {
        BackupError::Damaged(why) => damaged(why),
        why => why.into(),
    };
    let mut pieces = store.read(manifest, 0).await.map_err(not_read)?;
    let (mut archive, mut snapshot) = (Context::new(&SHA256), SnapshotSum::default());
    let (mut unpacker, mut pages) = (Unpacker::for_agents(), Pages::default());
    loop {
        let piece = pieces.try_next().await.map_err(not_read)?;
        let data = match &piece {
            Some(piece) => unpacker.unpack(piece),
            None => unpacker.finish(),
        };
        let data = data.map_err(|why| damaged(why.to_string()))?;
        snapshot.feed(&data);
        pages.feed(&data);
        match piece {
            Some(piece) => archive.update(&piece),
            None => break,
        }
    }
    if hex::encode(archive.finish()) != manifest.archive_sha256 {
        return Err(damaged("the archive has another checksum".to_owned()));
    }
    snapshot.finish().map_err(damaged)?;
    let contents = pages.finish();
    if let Err(why) = &contents {
        warn!(id = manifest.id, why, "cannot look into the backup");
    }
    Ok(contents.ok())
}

/// The highest revision that a member reports.
async fn current_revision(backups: &Backups) -> Option<i64> {
    let members = running_members(&backups.published.borrow());
    let asked = members.into_iter().map(|(_, url)| async move {
        let client = MemberClient::connect(&url, certificates::for_url(&url))
            .await
            .ok()?;
        Some(client.status().await.ok()?.revision)
    });
    join_all(asked).await.into_iter().max()?
}

/// Takes a backup as soon as no other one is under way.
pub(super) async fn save(backups: &Backups, by: &str) -> Result<Manifest, NoBackup> {
    let begun = enter_next(backups, by).await?;
    let (manifest, _) = backups.take(&begun).await?;
    Ok(manifest)
}

/// Begins a backup as soon as no other one is under way.
pub(super) async fn enter_next(backups: &Backups, by: &str) -> Result<Backup, NoBackup> {
    loop {
        match backups.enter(by) {
            Err(NoBackup::Busy(id)) => {
                info!(id, "the restore waits for the end of a backup");
                backups.copy_ended(&id).await;
            }
            entered => return entered,
        }
    }
}

#[cfg(test)]
mod tests;
