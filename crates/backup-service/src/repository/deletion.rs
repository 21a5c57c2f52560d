//! Calls [`decide`] with the current pins and the backups in use, and deletes the files for which
//! it issues permits.

use std::sync::Arc;

use etcd_api::backup_id;
use etcd_backup::catalog::{BackupKind, Catalog, Trigger};

use etcd_backup::{Keep, Store};
use etcd_config::{BackupOptions, GivenOptions};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{LockKey, Repository};
use crate::config::Config;
use crate::credentials;
use crate::decision::{
    BackupPermit, Decision, DeleteRequest, InUse, Requests, SegmentPermit, decide,
};
use crate::error::BackupError;
use crate::jobs::Job;
use crate::pins::{HeldPins, Pins};
use crate::state::inventory::{Edit, Input, SegmentChange};
use etcd_launch::EtcdVersion;

const SEGMENT_DELETE_CONCURRENCY: usize = 8;

/// A guard that protects a backup and the segments of its timeline from deletion, even by an
/// operator, until it is dropped.
pub(crate) type Hold = Arc<str>;

/// Predicts what a future retention run would delete, without deleting anything. Backups that are
/// in use now get no protection, because their readers will have finished by then.
pub(crate) struct DryRun {
    keep: Keep,
    pins: HeldPins,
}

impl DryRun {
    /// Returns what retention would delete after a new backup with this trigger.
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
        // Which backups have expired can be decided only when all backups are known, so retention
        // waits while backups are being fetched from earlier sandboxes.
        if self.is_fetching() {
            requests.delete.take_if(|request| {
                matches!(
                    request,
                    DeleteRequest::Expired { .. } | DeleteRequest::ForSpace { .. }
                )
            });
        }
        if self.env.view().is_stopped {
            requests
                .delete
                .take_if(|request| matches!(request, DeleteRequest::Expired { .. }));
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

    /// Protects the backup `id` from deletion until the returned guard is dropped.
    pub(crate) fn hold(&self, id: &str) -> Hold {
        let hold = Hold::from(backup_id::split(id).0);
        let holds = &mut self.state().holds;
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&hold));
        hold
    }

    /// The backups that restores and the verification are reading now.
    pub(crate) fn in_use(&self) -> InUse {
        let (view, state) = (self.env.view(), self.state());
        let holds = state
            .holds
            .iter()
            .filter_map(|hold| Some(hold.upgrade()?.to_string()));
        let source = view
            .restore
            .source
            .iter()
            .map(|id| backup_id::split(id).0.to_owned());
        InUse {
            are_all_in_use: view.restore.is_checking,
            being_restored: holds.chain(source).collect(),
            being_verified: state.verification.being_verified.clone(),
        }
    }

    /// Returns a sentence that names the backups and recovery points which the new options and etcd
    /// version would make unrestorable, or `None` if there are none.
    pub(crate) async fn change_cost(
        &self,
        options: &BackupOptions,
        given: &GivenOptions,
        version: Option<EtcdVersion>,
    ) -> Option<String> {
        let old = self.config();
        let new = Config::new(options, given, self.env.disk.state_dir());
        let mut keys = None;
        if new.credentials != old.credentials
            && let Ok(settings) =
                credentials::read(self.env.host.secrets(), new.credentials.as_deref())
                    .await
        {
            keys = Store::open(&new.url, settings, &self.env.service_name)
                .ok()
                .map(|store| store.key_ids());
        }
        let catalog = self.catalog();
        let changed = catalog.with_change(|listing, service, policy| {
            if new.url != old.url {
                listing.change_store(&old.url, &new.url);
            }
            if let Some(keys) = keys {
                service.encryption_key_ids = keys;
            }
            if let Some(version) = version {
                service.etcd_version = version.to_string();
            }
            *policy = new.policy();
        });
        let (old_retention, new_retention) =
            (self.dry_run(old.keep), self.dry_run(new.keep));
        let cost = move |catalog: &Catalog| {
            let changed = new_retention
                .decide(&changed, Trigger::Request)
                .applied_to(&changed);
            old_retention
                .decide(catalog, Trigger::Request)
                .applied_to(catalog)
                .coverage_lost_in(&changed)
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

    /// Deletes a backup with its pin files. Returns `false` and keeps the backup if it was pinned
    /// while this call waited for the backup's lock.
    #[expect(clippy::disallowed_methods, reason = "it has the permit")]
    pub(crate) async fn delete_backup(
        &self,
        store: &Store,
        permit: BackupPermit,
    ) -> Result<bool, BackupError> {
        let _guard = self
            .locks
            .lock(LockKey::ChangeBackup(permit.manifest().id.clone()))
            .await;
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
            self.state().expected_backups.begin_deletion(&manifest.id);
            let mut pins = Vec::new();
            for file in self.state().inventory.listing().pins.iter() {
                if file.pin.backup == manifest.id {
                    pins.push(file.clone());
                }
            }
            store.delete_with_pins(manifest, &pins).await?;
        }
        self.change_sandboxes(|sandboxes| sandboxes.exclude(&manifest.id));
        self.apply(Input::Edited(Edit::Deleted(manifest.id.clone())));
        self.held_pins().remove(|pin| pin.backup == manifest.id);
        self.env.notify();
        Ok(true)
    }

    /// Deletes the segments in `permit`. Does nothing if `backup.store` has changed from `url`, the
    /// store for which the permit was issued.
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
        // Remove the segments from the catalog before deleting their files, so that no new restore
        // chooses them.
        let (timeline, segments) = (permit.timeline(), permit.segments().to_vec());
        let _write = self.begin_write(Edit::Segments {
            store: url.to_owned(),
            timeline: timeline.clone(),
            change: SegmentChange::Deleted(segments.clone()),
        });
        let deletions = stream::iter(segments).map(|segment| async move {
            store.delete_segment(timeline, &segment).await?;
            job.report_progress();
            Ok(())
        });
        deletions
            .buffer_unordered(store.concurrency(SEGMENT_DELETE_CONCURRENCY))
            .try_collect()
            .await
    }
}
