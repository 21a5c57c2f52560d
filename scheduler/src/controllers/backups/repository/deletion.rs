//! Asks [`decide`] with the current pins and readers, and deletes what it permits.

use std::sync::Arc;

use etcd_api::backup_id;
use etcd_backup::catalog::{BackupKind, Catalog, Trigger};
use etcd_backup::sandbox::SANDBOX_SCHEME;
use etcd_backup::store::ARCHIVE;
use etcd_backup::{Keep, Store};
use etcd_config::{BackupOptions, GivenOptions};
use etcd_planner::model::programs::EtcdVersion;
use etcd_planner::model::state::{RestoreSource, SnapshotTaken};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Repository;
use crate::controllers::backups::config::Config;
use crate::controllers::backups::decision::{
    BackupPermit, Decision, DeleteRequest, InUse, Requests, SegmentPermit, decide,
};
use crate::controllers::backups::inventory::{Edit, Input, SegmentChange};
use crate::controllers::backups::pins::{HeldPins, Pins};
use crate::controllers::backups::settings;
use crate::controllers::errors::BackupError;
use crate::controllers::jobs::Job;

const SEGMENTS_DELETED_AT_ONCE: usize = 8;

/// Protects a backup and its timeline's segments from deletion, also by an operator, until it is dropped.
pub(crate) type Hold = Arc<str>;

/// The inputs of a later retention run, which changes nothing. Today's readers will have ended by then.
pub(crate) struct DryRun {
    keep: Keep,
    pins: HeldPins,
}

impl DryRun {
    /// What would be deleted after a backup with this trigger.
    pub(crate) fn decide(&self, catalog: &Catalog, trigger: Trigger) -> Decision {
        let requests = Requests {
            delete: Some(DeleteRequest::Expired {
                keep: self.keep,
                trigger,
            }),
            ..Requests::default()
        };
        let pins = Pins::new(catalog.listing(), &self.pins, catalog.now_ms());
        decide(catalog, &requests, &pins)
    }
}

impl Repository {
    pub(crate) fn decide(&self, mut requests: Requests) -> Decision {
        // What has expired can be told only from all backups.
        if self.is_fetching() {
            requests.delete.take_if(|request| {
                matches!(
                    request,
                    DeleteRequest::Expired { .. } | DeleteRequest::ForSpace { .. }
                )
            });
        }
        if requests.delete.is_none() {
            return decide(&self.catalog(), &requests, &Pins::default());
        }
        let catalog = self.update_pins();
        decide(&catalog, &requests, &self.pins())
    }

    pub(crate) fn dry_run(&self, keep: Keep) -> DryRun {
        self.update_pins();
        DryRun {
            keep,
            pins: self.held_pins().clone(),
        }
    }

    /// Whether the stores are known to lack the backup that the planner has recorded before an upgrade.
    pub(crate) fn lacks(&self, snapshot: &SnapshotTaken) -> bool {
        let catalog = self.catalog();
        let listing = catalog.listing();
        let is_in_unreadable_store = listing.unreadable_stores.iter().any(|(url, _)| {
            let path = url.strip_prefix("file://").unwrap_or(url);
            url.starts_with(SANDBOX_SCHEME) || snapshot.path.starts_with(path)
        });
        // The state has only the location of the archive.
        let folder = snapshot.path.rsplit('/').nth(1);
        listing.has_backups_listed
            && !is_in_unreadable_store
            && snapshot.path.contains(ARCHIVE)
            && folder.and_then(|id| catalog.get(id)).is_none()
    }

    pub(crate) fn hold(&self, id: &str) -> Hold {
        let hold = Hold::from(backup_id::split(id).0);
        let holds = &mut self.state().holds;
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&hold));
        hold
    }

    /// The backups that restores need now.
    pub(crate) fn in_use(&self) -> InUse {
        let mut in_use = InUse::default();
        for hold in &self.state().holds {
            in_use
                .restored
                .extend(hold.upgrade().as_deref().map(str::to_owned));
        }
        if let Some(restore) = self.context.published.borrow().state.restore() {
            in_use.is_any_needed = restore.awaits_check();
            if let Some(RestoreSource::Backup { id, .. }) = restore.source() {
                in_use.restored.insert(backup_id::split(id).0.to_owned());
            }
        }
        in_use
    }

    /// What other options would make unrestorable, as a sentence.
    pub(crate) async fn change_cost(
        &self,
        options: &BackupOptions,
        given: &GivenOptions,
        version: Option<EtcdVersion>,
    ) -> Option<String> {
        let old = self.config();
        let new = Config::new(options, given, &self.context.scratch.directory);
        let mut keys = None;
        if new.credentials != old.credentials
            && let Ok(settings) =
                settings::read(&self.context.secrets, new.credentials.as_deref()).await
        {
            keys = Store::open(&new.url, settings, &self.context.service)
                .ok()
                .map(|store| store.key_ids());
        }
        let catalog = self.catalog();
        let changed = catalog.with(|listing, service, policy| {
            if new.url != old.url {
                listing.change_store(&old.url, &new.url);
            }
            if let Some(keys) = keys {
                service.keys = keys;
            }
            if let Some(version) = version {
                service.etcd_version = version.to_string();
            }
            *policy = new.policy();
        });
        let (before, after) = (self.dry_run(old.keep), self.dry_run(new.keep));
        let cost = move |catalog: &Catalog| {
            let changed = after
                .decide(&changed, Trigger::Request)
                .applied_to(&changed);
            before
                .decide(catalog, Trigger::Request)
                .applied_to(catalog)
                .lost_in(&changed)
        };
        let cost = self.query(cost).await.ok()??;
        Some(format!(
            "With these options, the following will no longer be restorable: {cost}"
        ))
    }

    /// Whether this scheduler has deleted the safety backup with this ID, or has begun to.
    pub(crate) fn has_deleted_safety_backup(&self, id: &str) -> bool {
        self.state().deleted_safety_backups.contains(id)
    }

    /// Returns false if the backup stays, because it was pinned while this waited for its turn.
    #[expect(clippy::disallowed_methods, reason = "it has the permit")]
    pub(crate) async fn delete_backup(
        &self,
        store: &Store,
        permit: BackupPermit,
    ) -> Result<bool, BackupError> {
        let _turn = self.backup_locks.lock(&permit.manifest().id).await;
        if permit.is_pinned(&self.pins()) {
            return Ok(false);
        }
        let manifest = &self.fetched_copy(permit.manifest());
        if manifest.kind == Some(BackupKind::Safety) {
            self.state()
                .deleted_safety_backups
                .insert(manifest.id.clone());
        }
        if !manifest.is_in_sandbox() {
            self.state().expected.begin_deletion(&manifest.id);
            let mut pins = Vec::new();
            for file in self.state().inventory.listing().pins.iter() {
                if file.pin.backup == manifest.id {
                    pins.push(file.clone());
                }
            }
            store.delete_with_pins(manifest, &pins).await?;
        }
        self.sandboxes
            .send_modify(|sandboxes| sandboxes.exclude(&manifest.id));
        self.apply(Input::Edited(Edit::Deleted(manifest.id.clone())));
        self.held_pins().remove(|pin| pin.backup == manifest.id);
        self.notify();
        Ok(true)
    }

    /// Deletes segments, unless `backup.store` is no longer the `url` for which they were permitted.
    #[expect(clippy::disallowed_methods, reason = "it has the permit")]
    pub(crate) async fn delete_segments(
        &self,
        url: &str,
        permit: SegmentPermit,
        job: &Job,
    ) -> Result<(), BackupError> {
        let store = &self.store().await?;
        if self.config().url != url {
            return Ok(());
        }
        let (catalog, in_use) = (self.catalog(), self.in_use());
        let Some(permit) = permit.revalidate(&catalog, &self.pins(), &in_use) else {
            return Ok(());
        };
        // They leave the catalog first, so that no restore begins with them.
        let (timeline, segments) = (permit.timeline(), permit.segments().to_vec());
        let _write = self.begin_write(Edit::Segments {
            store: url.to_owned(),
            timeline: timeline.clone(),
            change: SegmentChange::Deleted(segments.clone()),
        });
        let deletions = stream::iter(segments).map(|segment| async move {
            store.delete_segment(timeline, &segment).await?;
            job.progress();
            Ok(())
        });
        deletions
            .buffer_unordered(store.concurrency(SEGMENTS_DELETED_AT_ONCE))
            .try_collect()
            .await
    }
}
