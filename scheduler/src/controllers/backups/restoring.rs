//! What comes before a restore, while all members run: the backup and the service are checked, and the
//! present data is saved.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use etcd_admin::MemberClient;
use etcd_admin::pages::{Contents, Pages};
use etcd_admin::snapshot::SnapshotSum;
use etcd_api::What;
use etcd_api::backups::Backup;
use etcd_backup::unpacking::Unpacker;
use etcd_backup::{BackupError, Manifest, Store};
use etcd_launch::{PodIndex, SNAPSHOT_FILE};
use etcd_planner::Target;
use etcd_planner::alarms::megabytes;
use etcd_planner::programs::{EtcdVersion, Programs};
use etcd_planner::record::RestoreSource;
use futures_util::TryStreamExt;
use tokio::time::timeout;
use tracing::{info, warn};
use uuid::Uuid;

use super::{BEFORE_RESTORE, Backups, LATEST, NoBackup, derived};
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::adapters::members::probing::running_members;
use crate::adapters::members::snapshots::{self, Donors, NO_FOLLOWER};
use crate::controllers::certificates;
use crate::controllers::options::etcd_choice;
use crate::state::clock;
use crate::state::published::Published;
use crate::told::events::NewEvent;

/// After a change of the leader or of the members, none is healthy for a moment.
const MEMBERS_RETURN_WITHIN: Duration = Duration::from_secs(60);

impl Backups {
    /// Checks a backup before it is restored, and saves the present data. Returns also whether that
    /// was possible.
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
        let (id, suffix) = derived::split(id);
        // It may still be on its way from a URL.
        if let Some(why) = self.copy_ended(id).await.and_then(|it| it.error) {
            return Err(NoBackup::NotImported(why));
        }
        let store = self.store().await?;
        let (manifest, passed_over) = find_whole(self, &store, id).await?;
        let manifest = self.derive(manifest, suffix).await?;
        info!(id = manifest.id, "the backup can be restored");
        let saved = save_present_data(self, &store, &manifest.id, must_save).await;
        let is_saved = match saved {
            Err(why) if without_saving && !must_save => {
                warn!(%why, "the current data is not saved, as an operator has allowed");
                false
            }
            saved => saved?,
        };
        let newest = self.state().known.iter().map(|it| it.revision).max();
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
        Ok((source, is_saved))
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

/// Takes a backup of what will be replaced. There is none only if no data is left.
async fn save_present_data(
    backups: &Arc<Backups>,
    store: &Store,
    id: &str,
    must_save: bool,
) -> Result<bool, NoBackup> {
    let mut published = backups.published.clone();
    let settled = published.wait_for(|published| {
        snapshots::can_be_taken(published, Donors::Healthy)
            || !snapshots::has_data(published)
    });
    // What is left then has to do.
    let _ = timeout(MEMBERS_RETURN_WITHIN, settled).await;
    if !must_save && !snapshots::has_data(&backups.published.borrow()) {
        return Ok(false);
    }
    let saved = async {
        if !snapshots::can_be_taken(&backups.published.borrow(), Donors::Left) {
            return Err(NoBackup::NoSource(NO_FOLLOWER.to_owned()));
        }
        let by = format!("{BEFORE_RESTORE} {id}");
        let first = save(backups, &by).await?;
        let newest = hold_writes(backups).await?;
        let last = match newest.is_some_and(|newest| newest > first.revision) {
            true => save_again(backups, store, &by, first).await?,
            false => first,
        };
        // The members delete what it has.
        if must_save {
            check(store, &last).await?;
        }
        Ok(newest.is_some())
    };
    let why = match saved.await {
        // A member of a quorum has all that was acknowledged.
        Ok(true) => return Ok(true),
        Ok(false) => None,
        Err(why) if must_save => return Err(why),
        Err(why) => Some(why.to_string()),
    };
    let missing = not_saved(&backups.published.borrow(), why);
    match missing.is_empty() {
        true => Ok(true),
        false => Err(NoBackup::NotSaved(missing)),
    }
}

/// Members whose data is in no copy, and why. `why` tells why there is no copy at all. Without a quorum,
/// the copy of one member does not have what others have acknowledged.
fn not_saved(published: &Published, why: Option<String>) -> Vec<String> {
    let restore = published.record.restore.as_ref();
    let is_off = |pod: &PodIndex| restore.is_some_and(|it| it.fenced.contains(pod));
    let pods = snapshots::with_data(published);
    let pods = pods.filter(|pod| why.is_some() || !is_off(pod));
    let silent = pods.filter_map(|pod| match published.probes.get(&pod) {
        Some(probe) => Some(format!("{pod}: {}", probe.answer.as_ref().err()?.why)),
        None => Some(format!("{pod} does not answer")),
    });
    let mut missing: Vec<String> = silent.collect();
    // That says no more than the names.
    let why = why.filter(|why| why != NO_FOLLOWER || missing.is_empty());
    missing.extend(why);
    missing
}

/// Takes a backup as soon as no other one is under way.
pub(super) async fn save(backups: &Backups, by: &str) -> Result<Manifest, NoBackup> {
    let begun = enter_next(backups, by).await?;
    let (manifest, _) = backups.take(&begun).await?;
    Ok(manifest)
}

/// Shuts out clients, so that no write is acknowledged that is not saved. Gives the newest revision, or
/// `None` without a quorum: then no write is acknowledged, either. The planner lets clients write again
/// if the restore ends before the members have stopped, also after a crash of the scheduler.
async fn hold_writes(backups: &Backups) -> Result<Option<i64>, NoBackup> {
    let published = backups.published.borrow().clone();
    let mut members = running_members(&published);
    members.retain(|(pod, _)| published.healthy.contains(pod));
    let mut last = None;
    for (pod, url) in members {
        let held = Box::pin(async {
            let client = MemberClient::connect(&url, certificates::for_url(&url)).await?;
            client.hold_writes().await
        });
        match held.await {
            Ok(newest) => {
                info!(newest, "clients cannot write any more");
                return Ok(Some(newest));
            }
            Err(why) => last = Some(format!("{pod}: {why}")),
        }
    }
    last.map_or(Ok(None), |why| {
        let why = format!(
            "client writes cannot be blocked before the last writes are saved: {why}"
        );
        Err(NoBackup::NoSource(why))
    })
}

/// Saves also what clients have written during the first backup. That one has proved that the data can be
/// saved, and is not needed any more.
async fn save_again(
    backups: &Backups,
    store: &Store,
    by: &str,
    first: Manifest,
) -> Result<Manifest, NoBackup> {
    let last = match save(backups, by).await {
        // The members still have all data.
        Err(NoBackup::NoRoom { .. }) => {
            store.delete(&first).await?;
            save(backups, by).await?
        }
        last => {
            // Without a better one, the first one stays.
            if last.is_ok()
                && let Err(why) = store.delete(&first).await
            {
                warn!(id = first.id, %why, "a backup that is not needed is left");
            }
            last?
        }
    };
    backups.note_deleted(&first.id, "a newer backup for the same restore replaces it");
    Ok(last)
}

/// Begins a backup as soon as no other one is under way.
async fn enter_next(backups: &Backups, by: &str) -> Result<Backup, NoBackup> {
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
