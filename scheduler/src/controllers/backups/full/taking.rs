//! Copies a snapshot from a member to the store.

use std::pin::pin;
use std::time::Duration;

use etcd_admin::CallLimits;
use etcd_api::backups::Backup;
use etcd_backup::catalog::{BackupKind, DeletionSearch};
use etcd_backup::manifest::{Auth, Content, FORMAT};
use etcd_backup::{Manifest, Store, Writing};
use futures_util::StreamExt;
use tokio::time::timeout;
use tracing::warn;

use super::FullBackups;
use crate::adapters::members;
use crate::adapters::members::snapshots;
use crate::adapters::members::snapshots::{Begun, Donors, Source};
use crate::controllers::backups::recorder::{FLUSHED_WITHIN, auth_of};
use crate::controllers::errors::NoBackup;
use crate::controllers::jobs::Job;
use crate::state::published::Published;

/// What a backup does if the scheduler's own disk has no space for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenFull {
    DeleteOld,
    Fail,
}

/// Takes a backup.
pub(crate) async fn take(
    backups: &FullBackups,
    store: &Store,
    backup: &Backup,
    kind: BackupKind,
    when_full: WhenFull,
    job: &Job,
) -> Result<Manifest, NoBackup> {
    // A store that cannot be read is found out before a member is asked for all its data.
    if backups.repository.listing_age().is_none() {
        job.wait_for(backups.repository.look()).await?;
    }
    // They only refine the doubt, and must not prevent a backup.
    let _ = backups.repository.know_segments().await;
    let published = snapshots::source_candidates(&backups.context.published).await;
    let donors = match kind == BackupKind::Safety {
        true => Donors::Left,
        false => Donors::Healthy,
    };
    // Asked first: a change after it must cause another backup.
    let auth = auth(backups, &published).await;
    let begun = snapshots::begin_any(
        &published,
        &backups.context.readers,
        donors,
        job.initiator(),
    )
    .await;
    let (source, begun, _reading) = begun.map_err(NoBackup::NoSource)?;
    if let Some(directory) = store.directory()
        && let Err(full) = backups
            .context
            .check_store_space(directory, begun.length)
            .await
    {
        if when_full == WhenFull::Fail {
            return Err(full);
        }
        let keep = backups
            .repository
            .catalog()
            .keep_to_make_room()
            .ok_or(full)?;
        backups.retention.delete_old(keep, job).await;
        backups
            .context
            .check_store_space(directory, begun.length)
            .await?;
    }
    let cluster_id = source.cluster_id.to_string();
    let manifest = Manifest {
        format: FORMAT,
        id: backup.id.clone(),
        service: backups.context.service.clone(),
        cluster_id: cluster_id.clone(),
        pod: source.pod.to_string(),
        etcd_version: begun.version.clone(),
        revision: begun.revision,
        by: backup.by.clone(),
        begun_at_ms: backup.begun_at_ms,
        database_bytes: begun.length,
        auth,
        kind: Some(kind),
        timeline: backups.repository.catalog().info(&cluster_id).cloned(),
        ..Manifest::default()
    };
    let mut writing = store.begin(&cluster_id, backup.begun_at_ms, begun.length)?;
    let copy = job.interruptible(copy(backups, begun, &mut writing, job));
    let content = content(backups, &published, &source, manifest.revision);
    let (copied, content) = tokio::join!(copy, content);
    if let Err(why) = copied {
        writing.abort().await;
        return Err(why);
    }
    let mut manifest = Manifest {
        ended_at_ms: backups.context.clock.now().0,
        content,
        ..manifest
    };
    manifest.doubt = backups.repository.catalog().doubt(&manifest);
    if timeout(
        SEARCH_TIMEOUT,
        Box::pin(is_explained_by_leases(backups, &manifest)),
    )
    .await
        == Ok(Some(true))
    {
        manifest.doubt = None;
    }
    manifest.intact_revision =
        timeout(SEARCH_TIMEOUT, intact_revision(backups, store, &manifest))
            .await
            .ok()
            .flatten();
    Ok(writing.finish(manifest).await?)
}

async fn auth(backups: &FullBackups, published: &Published) -> Option<Auth> {
    for source in snapshots::watchable(published) {
        let asked = async {
            backups
                .context
                .members()
                .connect(&source.url)
                .await?
                .authentication()
                .await
        };
        if let Ok(status) = Box::pin(asked).await {
            return Some(auth_of(status));
        }
    }
    None
}

/// All keys of a member, to compare them with those of the backup. Those of a large database are only
/// counted, since a member serves no client while it hashes.
async fn content(
    backups: &FullBackups,
    published: &Published,
    source: &Source,
    revision: i64,
) -> Option<Content> {
    let url = &source.url;
    let found = Box::pin(async {
        let member = backups
            .context
            .members()
            .connect_with(url, CallLimits::default())
            .await?;
        if members::hashing::fit_in_memory(published) {
            member.content(revision).await
        } else {
            member.count_keys(revision).await.map(Content::without_hash)
        }
    })
    .await;
    found
        .inspect_err(|why| warn!(%why, "the keys of the backup are not counted"))
        .ok()
}

/// Copies all of a snapshot. The end comes only when the checksum is right.
async fn copy(
    backups: &FullBackups,
    mut begun: Begun,
    writing: &mut Writing,
    job: &Job,
) -> Result<(), NoBackup> {
    let mut copied = 0;
    let mut next = Ok(Some(begun.first));
    while let Some(data) = next? {
        writing.put(&data).await?;
        copied += data.len() as u64;
        backups.note_progress(copied, begun.length, job);
        next = begun
            .stream
            .next()
            .await
            .map_err(|why| NoBackup::BrokenOff(why.to_string()));
    }
    Ok(())
}

/// The backup is not complete until the search has ended.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a doubted backup has enough keys if those of the earlier one that had leases do not count.
async fn is_explained_by_leases(
    backups: &FullBackups,
    doubted: &Manifest,
) -> Option<bool> {
    let doubt = doubted.doubt.as_ref().filter(|doubt| !doubt.begins_anew)?;
    let keys = doubted.content?.keys;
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

/// The last revision before a doubted backup lost its keys, if the segments show it.
async fn intact_revision(
    backups: &FullBackups,
    store: &Store,
    doubted: &Manifest,
) -> Option<i64> {
    let doubt = doubted.doubt.as_ref().filter(|doubt| !doubt.begins_anew)?;
    backups.recorder.flush_changes(FLUSHED_WITHIN).await;
    let catalog = backups.repository.catalog();
    let Some((mut reached, segments)) = catalog.segments_with_loss(doubted) else {
        return catalog.intact_revision(&doubt.better);
    };
    let mut search = DeletionSearch::default();
    let mut batches = pin!(backups.repository.batches(
        store,
        &doubted.cluster_id,
        segments
    ));
    while let Some((_, batch)) = batches.next().await {
        for change in batch.ok()?.changes {
            if change.revision == reached + 1 && reached < doubted.revision {
                search.add(change.revision, change.key_delta());
                reached = change.revision;
            }
        }
    }
    search.intact_revision
}
