//! Asks [`decide`] with the current pins and readers, and deletes what it permits.

use std::sync::{Arc, MutexGuard, PoisonError};

use etcd_api::backup_id;
use etcd_backup::catalog::Catalog;
use etcd_backup::store::ARCHIVE;
use etcd_backup::{Keep, Store};
use etcd_config::{BackupOptions, GivenOptions};
use etcd_planner::programs::EtcdVersion;
use etcd_planner::record::{RestoreSource, RestoreStage, SnapshotTaken};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::Repository;
use crate::controllers::backups::config::Config;
use crate::controllers::backups::decision::{
    BackupPermit, Decision, DeleteRequest, InUse, Requests, SegmentPermit, decide,
};
use crate::controllers::backups::inventory::{Edit, Input, SegmentChange};
use crate::controllers::backups::pins::{self, Pins};
use crate::controllers::backups::settings;
use crate::controllers::errors::NoBackup;
use crate::controllers::jobs::Job;

const SEGMENTS_DELETED_AT_ONCE: usize = 8;

/// Protects a backup and its timeline's segments from deletion, also by an operator, until it is dropped.
pub(crate) type Hold = Arc<str>;

/// The inputs of a retention run that changes nothing.
pub(crate) struct DryRun {
    requests: Requests,
    pins: Pins,
}

impl DryRun {
    pub(crate) fn decide(&self, catalog: &Catalog) -> Decision {
        decide(catalog, &self.requests, &self.pins)
    }
}

impl Repository {
    pub(crate) fn pins(&self) -> MutexGuard<'_, Pins> {
        self.pins.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Decides on the requests, and keeps the pins that follow.
    pub(crate) fn decide(&self, requests: Requests) -> Decision {
        let catalog = self.catalog();
        let requests = self.with_reasons_to_pin(requests);
        let mut pins = self.pins();
        let decision = decide(&catalog, &requests, &pins);
        pins.clone_from(&decision.pins);
        decision
    }

    /// A later retention run with these counts. Today's readers will have ended by then.
    pub(crate) fn dry_run(&self, keep: Keep) -> DryRun {
        DryRun {
            requests: self.with_reasons_to_pin(Requests {
                delete: Some(DeleteRequest::Expired(keep)),
                ..Requests::default()
            }),
            pins: self.decide(Requests::default()).pins,
        }
    }

    fn with_reasons_to_pin(&self, requests: Requests) -> Requests {
        let published = self.context.published.borrow().clone();
        Requests {
            upgrade: published.record.snapshot.clone(),
            of_retained_volumes: self.context.volume_backups(),
            adopted_at_ms: published.record.adopted.map(|at| at.0),
            ..requests
        }
    }

    /// Whether the stores are known to lack the backup that the planner has recorded before an upgrade.
    pub(crate) fn lacks(&self, snapshot: &SnapshotTaken) -> bool {
        let catalog = self.catalog();
        let listing = catalog.listing();
        let is_in_unreadable_store = listing.unreadable_stores.iter().any(|(url, _)| {
            snapshot
                .path
                .starts_with(url.strip_prefix("file://").unwrap_or(url))
        });
        listing.has_backups_listed
            && !is_in_unreadable_store
            && snapshot.path.contains(ARCHIVE)
            && pins::backup_of(&catalog, snapshot).is_none()
    }

    pub(crate) fn pin_restore_source(&self, id: &str) {
        let now_ms = self.context.clock.now().0;
        self.pins().add_restore_source(id, now_ms);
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
        if let Some(restore) = &self.context.published.borrow().record.restore {
            in_use.is_any_needed = restore.stage == RestoreStage::Preparing;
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
                settings::read(self.context.secrets(), new.credentials.as_deref()).await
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
            let changed = after.decide(&changed).applied_to(&changed);
            before.decide(catalog).applied_to(catalog).lost_in(&changed)
        };
        let cost = self.query(cost).await.ok()??;
        Some(format!(
            "With these options, the following will no longer be restorable: {cost}"
        ))
    }

    #[expect(clippy::disallowed_methods, reason = "it has the permit")]
    pub(crate) async fn delete_backup(
        &self,
        store: &Store,
        permit: BackupPermit,
    ) -> Result<(), NoBackup> {
        let manifest = permit.manifest();
        let _turn = self.backup_locks.lock(&manifest.id).await;
        store.delete(manifest).await?;
        self.apply(Input::Edited(Edit::Deleted(manifest.id.clone())));
        self.pins().remove(|pin| pin.backup == manifest.id);
        self.notify();
        Ok(())
    }

    /// Deletes segments, unless `backup.store` is no longer the `url` for which they were permitted.
    #[expect(clippy::disallowed_methods, reason = "it has the permit")]
    pub(crate) async fn delete_segments(
        &self,
        url: &str,
        permit: SegmentPermit,
        job: &Job,
    ) -> Result<(), NoBackup> {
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
