//! The steps of a full backup that read from a member or from earlier backups. The `procedure`
//! module calls them.

use std::pin::pin;
use std::time::Duration;

use etcd_backup::catalog::DeletionSearch;
use etcd_backup::manifest::{Auth, Content};
use etcd_backup::{Manifest, Store, Writing};
use futures_util::StreamExt;
use tokio::time::timeout;
use tracing::warn;

use super::FullBackups;
use crate::cluster::{MemberEndpoint, RequestTimeouts};
use crate::error::BackupError;
use crate::jobs::Job;
use crate::recorder::{CHANGE_FLUSH_TIMEOUT, auth_from_status};
use etcd_admin::EtcdError;
use futures_util::stream::BoxStream;

/// Checks whether a new backup seems to have lost data compared with earlier backups. Records the
/// result in `manifest.doubt`, and the last revision before the loss in `manifest.intact_revision`.
pub(super) async fn check_for_data_loss(
    backups: &FullBackups,
    store: &Store,
    manifest: &mut Manifest,
) {
    let catalog = backups.repository.catalog();
    manifest.doubt = catalog.suspect_data_loss(manifest);
    manifest.largest_before = Some(catalog.largest_backup(&manifest.cluster_id));
    let is_explained = Box::pin(is_explained_by_leases(backups, manifest));
    if timeout(ANALYSIS_TIMEOUT, is_explained).await == Ok(Some(true)) {
        manifest.doubt = None;
    }
    let search = timeout(ANALYSIS_TIMEOUT, intact_revision(backups, store, manifest));
    manifest.intact_revision = search.await.ok().flatten();
}

pub(super) async fn read_auth_state(backups: &FullBackups) -> Option<Auth> {
    for source in &backups.env.view().members.healthy_endpoints {
        let request = async {
            backups
                .env
                .cluster
                .connect(&source.url, RequestTimeouts::Short)
                .await?
                .authentication()
                .await
        };
        if let Ok(status) = Box::pin(request).await {
            return Some(auth_from_status(status));
        }
    }
    None
}

/// Returns the number and the hash of a member's keys at `revision`, for a later comparison with
/// the backup. The keys of a large database are only counted, because a member serves no clients
/// while it hashes.
pub(super) async fn read_content(
    backups: &FullBackups,
    source: &MemberEndpoint,
    revision: i64,
) -> Option<Content> {
    let url = &source.url;
    let result = Box::pin(async {
        let member = backups
            .env
            .cluster
            .connect(url, RequestTimeouts::Default)
            .await?;
        if backups.env.view().members.can_hash_keys {
            member.content(revision).await
        } else {
            member.count_keys(revision).await.map(Content::without_hash)
        }
    })
    .await;
    result
        .inspect_err(|why| warn!(%why, "the keys of the backup are not counted"))
        .ok()
}

/// Copies a whole snapshot into the archive. The stream ends without an error only if the checksum
/// matches.
pub(super) async fn copy_snapshot(
    backups: &FullBackups,
    mut chunks: BoxStream<'static, Result<Vec<u8>, EtcdError>>,
    length: u64,
    writing: &mut Writing,
    job: &Job,
) -> Result<(), BackupError> {
    let mut copied = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|why| BackupError::Interrupted(why.to_string()))?;
        writing.put(&chunk).await?;
        copied += chunk.len() as u64;
        backups.record_progress(copied, length, job);
    }
    Ok(())
}

/// The time limit for each analysis of a backup that seems to have lost data. The backup is not
/// complete until the analysis has ended.
const ANALYSIS_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether leases explain why a backup seems to have lost keys: it has enough keys if the earlier
/// backup's leased keys are not counted. Returns `None` if that does not apply or cannot be
/// determined.
async fn is_explained_by_leases(
    backups: &FullBackups,
    suspect_backup: &Manifest,
) -> Option<bool> {
    let doubt = suspect_backup
        .doubt
        .as_ref()
        .filter(|doubt| !doubt.begins_anew)?;
    let keys = suspect_backup.content?.keys;
    let earlier = backups
        .repository
        .catalog()
        .get(&doubt.better)?
        .manifest
        .clone();
    let counts = backups.repository.count_keys(&earlier).await.ok()?;
    Some(!etcd_backup::doubt::has_too_few_keys(
        keys,
        counts.keys - counts.leased_keys,
    ))
}

/// For a backup that seems to have lost keys, returns the last revision before the loss, if the
/// segments of the continuous backup show it.
async fn intact_revision(
    backups: &FullBackups,
    store: &Store,
    suspect_backup: &Manifest,
) -> Option<i64> {
    let doubt = suspect_backup
        .doubt
        .as_ref()
        .filter(|doubt| !doubt.begins_anew)?;
    backups.recorder.flush_changes(CHANGE_FLUSH_TIMEOUT).await;
    let catalog = backups.repository.catalog();
    let Some((mut last_revision, segments)) = catalog.segments_with_loss(suspect_backup)
    else {
        return catalog.intact_revision(&doubt.better);
    };
    let mut search = DeletionSearch::default();
    let mut batches = pin!(backups.repository.read_batches(
        store,
        &suspect_backup.cluster_id,
        segments
    ));
    while let Some((_, batch)) = batches.next().await {
        for change in batch.ok()?.changes {
            if change.revision == last_revision + 1
                && last_revision < suspect_backup.revision
            {
                search.add(change.revision, change.key_delta());
                last_revision = change.revision;
            }
        }
    }
    search.intact_revision
}
