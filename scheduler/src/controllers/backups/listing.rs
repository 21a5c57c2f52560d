//! What is in the store.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_api::backups::{Backup, BackupContent, BackupList, BackupState, BackupVerified};
use etcd_backup::store::Listed;
use etcd_backup::{BackupError, Known, Manifest, Store, order};
use etcd_launch::write_private;
use futures_util::stream::BoxStream;
use tokio::time::timeout;
use tracing::warn;

use super::stores::Found;
use super::{BEFORE_RESTORE, Backups, IMPORTED, LATEST, NoBackup, caught};
use crate::state::clock;

/// In the state directory: all manifests, so that a scheduler after this one need not read them again.
pub(super) const FILE: &str = "backup-manifests.json";
/// While somebody waits for the answer, a look may take so long. Clients wait 30 seconds.
const ANSWERED_WITHIN: Duration = Duration::from_secs(8);

/// What a scheduler before this one has read.
pub(super) fn read_before(file: &Path) -> Arc<Known> {
    Arc::new(Known::read(&std::fs::read(file).unwrap_or_default()))
}

impl Backups {
    /// Looks what the stores have, and notes what is wrong with them. The look takes as long as they
    /// go on to answer. All that ask while one is under way share the next one.
    pub(super) async fn look(&self) -> Result<Vec<Manifest>, NoBackup> {
        let asked_at = Instant::now();
        let _alone = self.looking.lock().await;
        {
            let state = self.state();
            if state.looked_at.is_some_and(|(begun, _)| begun >= asked_at) {
                return match &state.unknown {
                    None => Ok(state.known.clone()),
                    Some(why) => Err(BackupError::Store(why.clone()).into()),
                };
            }
        }
        let begun = Instant::now();
        let looking = async {
            let url = self.config().url.clone();
            let listed = self.store().await?.look().await;
            // An operator may have set another store meanwhile.
            match self.config().url == url {
                true => Ok(listed?),
                false => Ok(self.store().await?.look().await?),
            }
        };
        let listed = caught(looking).await;
        let (known, file) = &self.read;
        if let Some(text) = known.changed()
            && let Err(why) = write_private(file, &text)
        {
            warn!(%why, "cannot remember the manifests of the backups");
        }
        let mut state = self.state();
        state.looked_at = Some((begun, Instant::now()));
        state.unknown = listed.as_ref().err().map(ToString::to_string);
        let Listed {
            mut manifests,
            unread,
            halves,
        } = listed?;
        let now = clock::now().0;
        order::sort(&mut manifests, now);
        state.is_read = true;
        state.known.clone_from(&manifests);
        state.unread.clone_from(&unread);
        state.halves = halves;
        let interrupted = state.interrupted.take();
        drop(state);
        if let Some(backup) = interrupted
            && manifests.iter().all(|manifest| manifest.id != backup.id)
        {
            self.report_interrupted(backup);
        }
        self.note_stores(&manifests, &unread, now);
        Ok(manifests)
    }

    /// Notes which stores have backups.
    fn note_stores(&self, all: &[Manifest], unread: &[(String, String)], now: u64) {
        let mut stores = self.stores();
        let found = |store: Option<&String>| {
            let mut all = all.iter();
            match all.any(|it| it.earlier_store.as_ref() == store) {
                true => Found::Backups,
                false => Found::Nothing,
            }
        };
        stores.note(&self.config().url, found(None), now);
        for url in stores.earlier(&self.config().url) {
            let is_unread = unread.iter().any(|(unread, _)| *unread == url);
            let found = if is_unread {
                Found::Unknown
            } else {
                found(Some(&url))
            };
            stores.note(&url, found, now);
        }
    }

    /// What the stores have, for somebody who waits. If a look takes long, what was known before has to
    /// do. A store that is silent is an error.
    pub(super) async fn listed(self: &Arc<Self>) -> Result<Vec<Manifest>, NoBackup> {
        let (this, known) = (Arc::clone(self), &self.read.0);
        let heard = known.heard();
        // It comes to its end also if nobody waits any more.
        let mut looking = tokio::spawn(async move { this.look().await });
        let ended = match timeout(ANSWERED_WITHIN, &mut looking).await {
            Ok(ended) => ended,
            Err(_) if known.heard() == heard => looking.await,
            Err(_) => {
                let is_read = self.state().is_read;
                let mut before = match is_read {
                    true => self.state().known.clone(),
                    false => self.store().await?.remembered(&[]),
                };
                order::sort(&mut before, clock::now().0);
                return match before.is_empty() {
                    true => Err(NoBackup::StillReading(self.config().url.clone())),
                    false => Ok(before),
                };
            }
        };
        ended.unwrap_or(Err(NoBackup::Crashed))
    }

    /// All backups, as the store has them now.
    ///
    /// # Errors
    ///
    /// If the store does not answer.
    pub async fn list(self: &Arc<Self>) -> Result<BackupList, NoBackup> {
        // The look may miss a backup that ends meanwhile.
        let before = self.attempt();
        let store = self.store().await?;
        let manifests = self.listed().await?;
        let attempt = self.attempt().or(before);
        let attempt =
            attempt.filter(|it| manifests.iter().all(|known| known.id != it.id));
        let recoverable = self.recoverable().await;
        let next = self.due(self.newest());
        let schedule = self.config().schedule.clone().zip(next);
        Ok(BackupList {
            store: self.config().url.clone(),
            is_own_disk: self.config().is_own_disk,
            next_at_ms: next,
            later_at_ms: schedule.map_or_else(Vec::new, |(schedule, next)| {
                schedule.times_after(next).take(2).collect()
            }),
            kept: Some(self.config().kept.clone()),
            recoverable,
            deleted_next: self.deleted_next(&manifests, next),
            backups: manifests
                .into_iter()
                .map(|it| shown(it, &store))
                .chain(attempt)
                .collect(),
        })
    }

    /// One backup. `latest` is the newest one that is complete.
    ///
    /// # Errors
    ///
    /// If there is none, or the store does not answer.
    pub async fn show(self: &Arc<Self>, id: &str) -> Result<Backup, NoBackup> {
        if let Some(attempt) = self.attempt().filter(|it| it.id == id) {
            return Ok(attempt);
        }
        // Asked first: the result is in the store before nobody works at it any more.
        let being_verified = self.being_verified();
        let store = self.store().await?;
        let backup = shown(self.describe(&store, id).await?, &store);
        Ok(Backup {
            is_being_verified: being_verified.as_ref() == Some(&backup.id),
            verified_moment: self.verified_moment(&backup.id),
            ..backup
        })
    }

    pub(super) async fn find_full(
        self: &Arc<Self>,
        store: &Store,
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        let known = self.state().known.iter().find(|it| it.id == id).cloned();
        if let Some(known) = known
            && let Some(found) = store.read_again(&known).await?
        {
            return Ok(found);
        }
        self.choose(&self.listed().await?, id)
    }

    pub(super) fn choose(
        &self,
        all: &[Manifest],
        id: &str,
    ) -> Result<Manifest, NoBackup> {
        match id {
            LATEST => choose(&self.preferred(all), id),
            _ => choose(all, id),
        }
    }

    /// The archive of a backup, from this byte on.
    ///
    /// # Errors
    ///
    /// If there is none, or the store does not answer.
    pub async fn read(
        self: &Arc<Self>,
        id: &str,
        from: u64,
    ) -> Result<(Manifest, BoxStream<'static, Result<Bytes, BackupError>>), NoBackup>
    {
        let store = self.store().await?;
        let manifest = self.find(&store, id).await?;
        // The cache may be new.
        let store = if manifest.earlier_store.is_some() {
            self.store().await?
        } else {
            store
        };
        let pieces = store.read(&manifest, from).await?;
        Ok((manifest, pieces))
    }

    /// When the newest backup was begun, as far as that is known.
    pub fn newest(&self) -> Option<u64> {
        Some(newest_usual(&self.lineage())?.begun_at_ms)
    }

    /// Whether the newest verification in the current store succeeded. `None` if there was none.
    pub(crate) fn last_verification(&self) -> Option<bool> {
        let known = self.lineage();
        let mut own = known
            .iter()
            .rev()
            .filter(|it| it.earlier_store.is_none() && is_usual(it));
        own.find_map(|it| Some(it.verified.as_ref()?.error.is_none()))
    }

    /// Whether a test could restore the newest backup, if there was one.
    pub fn is_newest_verified(&self) -> Option<bool> {
        let known = self.lineage();
        let verified = newest_usual(&known)?.verified.as_ref()?;
        Some(verified.error.is_none())
    }
}

/// Whether a backup was taken for its own sake.
pub(super) fn is_usual(manifest: &Manifest) -> bool {
    !manifest.by.starts_with(BEFORE_RESTORE) && manifest.cluster_id != IMPORTED
}

/// The newest one of them in the present store. The time of one from the future is not known.
pub(super) fn newest_usual(manifests: &[Manifest]) -> Option<&Manifest> {
    let now = clock::now().0;
    manifests.iter().rfind(|it| {
        let is_own = it.earlier_store.is_none();
        is_own && is_usual(it) && !order::is_ahead(it.begun_at_ms, now)
    })
}

/// The backup with this id, or the one that `latest` means.
pub(super) fn choose(manifests: &[Manifest], id: &str) -> Result<Manifest, NoBackup> {
    let mut all = manifests.iter();
    let found = match id {
        LATEST => {
            // Whoever goes back to a backup does not want the data that was replaced, or a bad one.
            // A store may still be being copied, so an incomplete archive is not skipped silently.
            let mut good = all
                .filter(|it| is_usual(it) && (!is_bad(it) || it.is_archive_incomplete));
            // After a loss, the schedule has perhaps taken one of what was left.
            let best = good.clone().rfind(|it| it.doubt.is_none());
            best.or(good.next_back())
        }
        id => all.find(|it| it.id == id),
    };
    let found = found.cloned();
    found.ok_or_else(|| NoBackup::Unknown(id.to_owned()))
}

/// Whether a test could not restore it.
pub(super) fn is_bad(manifest: &Manifest) -> bool {
    let verified = manifest.verified.as_ref();
    verified.is_some_and(|verified| verified.error.is_some())
}

pub(super) fn shown(manifest: Manifest, store: &Store) -> Backup {
    let location = store.location(&manifest);
    Backup {
        id: manifest.id,
        state: BackupState::Complete,
        by: manifest.by,
        begun_at_ms: manifest.begun_at_ms,
        copied_bytes: manifest.database_bytes,
        database_bytes: manifest.database_bytes,
        error: None,
        is_being_verified: false,
        verified_moment: None,
        doubt: manifest.doubt.map(|it| it.why),
        earlier_store: manifest.earlier_store,
        verified: manifest.verified.map(|it| BackupVerified {
            at_ms: it.at_ms,
            error: it.error,
        }),
        content: Some(BackupContent {
            cluster_id: manifest.cluster_id,
            pod: manifest.pod,
            etcd_version: manifest.etcd_version,
            revision: manifest.revision,
            keys: manifest.content.map(|it| it.keys),
            hash: manifest.content.and_then(|it| it.known_hash()),
            keys_with_unknown_ttl: Some(manifest.keys_with_unknown_ttl)
                .filter(|keys| *keys > 0),
            location,
            ended_at_ms: manifest.ended_at_ms,
            archive_bytes: manifest.archive_bytes,
            archive_sha256: manifest.archive_sha256,
        }),
    }
}
