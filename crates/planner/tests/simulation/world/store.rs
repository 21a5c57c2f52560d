//! Simulates the backup store, its listings and its faults. Checks that no write is lost when the
//! scheduler deletes data because a backup has it.
//!
//! No scheduler can know of a backup that was lost after its last listing began. A lost backup
//! therefore counts as a copy only if that listing showed it and is less than 60 s old. Whether the
//! backup is lost or not, the listing must have begun after the backup was stored, and after the
//! agent offered the volume or its executor reported the copy.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::ClusterId;
use etcd_planner::Timestamp;
use etcd_planner::model::backup_proof::{
    BackupCheck, BackupChecks, BackupProof, Storage,
};
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::{Offer, ReservationId};
use etcd_planner::status::facts::{BackupStoreFacts, BackupWarning, BackupWarningKind};

use super::World;
use super::lineage::wals;
use crate::etcd::Wal;

/// How long a listing counts as proof that a backup exists, measured from the start of the listing.
const LISTING_VALIDITY_SECONDS: u64 = 60;

/// The interval, in seconds, at which the scheduler lists a backup store in its sandbox.
/// `STORE_LISTING_INTERVAL_SECONDS` applies to a store on the network.
const SANDBOX_LISTING_INTERVAL_SECONDS: u64 = 50;
const STORE_LISTING_INTERVAL_SECONDS: u64 = 600;

/// How long the scheduler waits before it retries a failed listing.
const RETRY_SECONDS: u64 = 4;

/// The free space that the simulation reports for a volume that is short of space.
pub(super) const SHORT_FREE_BYTES: u64 = 400 << 20;

struct Backup {
    cluster: ClusterId,
    writes: u64,
    stored_at: Timestamp,
    /// Whether this is the safety backup of a restore, and its pin (the exemption from retention)
    /// has not expired.
    is_pinned: bool,
    state: BackupState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BackupState {
    Stored,
    /// The store silently lost the backup at this time. The scheduler finds out only by a listing.
    Lost(Timestamp),
    /// The backup was deleted by mistake, and the scheduler knows that it is gone.
    Missing,
    /// An operator or the retention policy has deleted the backup on purpose.
    Deleted,
}

#[derive(Clone, Copy)]
struct Listing {
    began_at: Timestamp,
    ends_at: Timestamp,
    has_failed: bool,
}

/// The component that deletes a WAL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deleter {
    Executor,
    /// The Mesos agent, by destroying the volume with the WAL.
    Agent,
}

#[derive(Default)]
pub(super) struct Store {
    /// Every backup that was ever made of a volume, by backup ID.
    backups: BTreeMap<String, Backup>,
    unlistable_until: u64,
    running_listing: Option<Listing>,
    /// The last completed listing since the scheduler started.
    last_listing: Option<Listing>,
    /// Maps each volume that has been short of space to the tick at which the shortage ends.
    short_of_space: BTreeMap<ReservationId, u64>,
    /// When the current scheduler was first offered each volume after a member last ran on it.
    offered_at: BTreeMap<ReservationId, Timestamp>,
    /// When an executor first reported a cluster's data on a volume to the current scheduler.
    reported_at: BTreeMap<(ReservationId, ClusterId), Timestamp>,
    /// The cluster that a restore has stopped most recently.
    pub(super) last_replaced: Option<ClusterId>,
    /// The number of the restore that stopped `last_replaced`.
    pub(super) last_restore: Option<u32>,
    /// The situations, such as "lost" or "unlistable", that have occurred in this run.
    seen_situations: BTreeSet<&'static str>,
}

impl Store {
    pub(super) fn add(
        &mut self,
        id: &str,
        cluster: ClusterId,
        writes: u64,
        is_pinned: bool,
        stored_at: Timestamp,
    ) {
        let backup = Backup {
            cluster,
            writes,
            stored_at,
            is_pinned,
            state: BackupState::Stored,
        };
        self.backups.insert(id.to_owned(), backup);
    }

    pub(super) fn delete(&mut self, id: &str) {
        self.set_backup_state(id, BackupState::Deleted);
    }

    pub(super) fn delete_by_mistake(&mut self, id: &str) {
        self.set_backup_state(id, BackupState::Missing);
    }

    fn set_backup_state(&mut self, id: &str, state: BackupState) {
        if let Some(backup) = self.backups.get_mut(id) {
            backup.state = state;
        }
    }

    /// Simulates a scheduler restart, which forgets all listings, offers and reports.
    pub(super) fn forget_listings(&mut self) {
        (self.running_listing, self.last_listing) = (None, None);
        self.offered_at.clear();
        self.reported_at.clear();
    }

    pub(super) fn record_offer(&mut self, offer: &Offer, now: Timestamp) {
        for (volume, reserved) in &offer.reserved {
            if !reserved.volumes.is_empty() {
                self.offered_at.entry(volume.clone()).or_insert(now);
            }
        }
    }

    /// Forgets the earlier offers of a volume, which no longer count once a member runs on it.
    pub(super) fn forget_offers(&mut self, volume: &ReservationId) {
        self.offered_at.remove(volume);
    }

    pub(super) fn record_report(
        &mut self,
        volume: &ReservationId,
        cluster: ClusterId,
        now: Timestamp,
    ) {
        self.reported_at
            .entry((volume.clone(), cluster))
            .or_insert(now);
    }

    pub(super) fn is_short_of_space(&self, volume: &ReservationId, tick: u64) -> bool {
        self.short_of_space
            .get(volume)
            .is_some_and(|until| tick < *until)
    }
}

impl World {
    /// Returns the facts about the store that the backup service would publish for `status`.
    pub(super) fn store_facts(&self) -> BackupStoreFacts {
        let stored = self
            .store
            .backups
            .values()
            .filter(|backup| backup.state == BackupState::Stored);
        let newest = stored.map(|backup| backup.stored_at).max();
        let has_failed = self
            .store
            .last_listing
            .is_some_and(|listing| listing.has_failed);
        let warning = has_failed.then(|| BackupWarning {
            kind: BackupWarningKind::Trouble,
            text: "The backup store cannot be listed".to_owned(),
        });
        BackupStoreFacts {
            newest_age: newest.map(|stored_at| self.now.since(stored_at)),
            warnings: Vec::from_iter(warning),
            ..BackupStoreFacts::default()
        }
    }

    /// Simulates one tick of the backup store: injects faults, runs listings, and reports their
    /// results to the planner.
    pub(super) fn store_step(&mut self) {
        if self.faults.store > 0
            && self.faulty()
            && self.chance.once_in(self.faults.store)
        {
            self.break_store();
        }
        if self.model.state.backups_of_copies().next().is_none() {
            return;
        }
        if self.store.running_listing.is_none() && self.is_listing_due() {
            self.begin_listing();
        }
        let now = self.now;
        if let Some(ended) = self
            .store
            .running_listing
            .take_if(|listing| listing.ends_at <= now)
        {
            self.store.last_listing = Some(ended);
        }
        match self.store.last_listing {
            Some(listing) => self.report_listing(listing),
            None => self.report_deletions(),
        }
    }

    /// Reports deleted and missing backups to the planner. The scheduler knows of its own deletions
    /// even before its first listing has finished.
    fn report_deletions(&mut self) {
        let mut checks = BackupChecks::new();
        for id in self.model.state.backups_of_copies() {
            let check = match self.store.backups.get(id).map(|backup| backup.state) {
                Some(BackupState::Deleted) => BackupCheck::Deleted,
                Some(BackupState::Missing) => {
                    BackupCheck::Lost("it is missing".to_owned())
                }
                _ => continue,
            };
            checks.insert(id.clone(), check);
        }
        self.observe(Observation::VolumeBackups(checks));
    }

    fn break_store(&mut self) {
        let ids: Vec<String> = self.store.backups.keys().cloned().collect();
        let volumes: Vec<ReservationId> = self
            .stored
            .volumes()
            .map(|volume| volume.id().clone())
            .collect();
        let kind = self.chance.below(8);
        if kind <= 2 {
            self.store.unlistable_until = self.tick + self.chance.below(90);
            self.note(|| "the backup store cannot be listed".into());
        }
        match kind {
            2..=4 => {
                self.note(|| "the backup store loses all backups".into());
                for backup in self.store.backups.values_mut() {
                    if backup.state == BackupState::Stored {
                        backup.state = BackupState::Lost(self.now);
                    }
                }
            }
            5 | 6 if !ids.is_empty() && self.faults.is_store_in_sandbox => {
                let id = &ids[self.pick(ids.len() as u64)];
                let backup = self.store.backups.get_mut(id).unwrap();
                if backup.is_pinned && backup.state == BackupState::Stored {
                    backup.is_pinned = false;
                    if kind == 6 {
                        backup.state = BackupState::Deleted;
                    }
                    self.note(|| format!("the pin of {id} ends"));
                }
            }
            7 if !volumes.is_empty() => {
                let volume = volumes[self.pick(volumes.len() as u64)].clone();
                self.note(|| format!("{volume} is short of space"));
                self.store.short_of_space.insert(volume, self.tick + 40);
            }
            _ => {}
        }
    }

    fn is_listing_due(&self) -> bool {
        let Some(last) = self.store.last_listing else {
            return true;
        };
        let interval = match (last.has_failed, self.faults.is_store_in_sandbox) {
            (true, _) => RETRY_SECONDS,
            (false, true) => SANDBOX_LISTING_INTERVAL_SECONDS,
            (false, false) => STORE_LISTING_INTERVAL_SECONDS,
        };
        let needed_after = self.model.needs_listing_after();
        let is_needed =
            !last.has_failed && needed_after.is_some_and(|after| last.began_at <= after);
        is_needed || self.now.since(last.ends_at).as_secs() >= interval
    }

    fn begin_listing(&mut self) {
        let seconds = if self.faults.store > 0 && self.faulty() {
            [0, 0, 1, 3, 20, 45, 70][self.pick(7)]
        } else {
            0
        };
        self.store.running_listing = Some(Listing {
            began_at: self.now,
            ends_at: self.now.plus(std::time::Duration::from_secs(seconds)),
            has_failed: self.tick < self.store.unlistable_until,
        });
    }

    fn report_listing(&mut self, listing: Listing) {
        let ids = self.model.state.backups_of_copies();
        let checks: BackupChecks = ids
            .map(|id| (id.clone(), self.check_backup(id, listing)))
            .collect();
        if listing.has_failed {
            self.store.seen_situations.insert("unlistable");
            return self.observe(Observation::VolumeBackups(checks));
        }
        if checks
            .values()
            .any(|check| matches!(check, BackupCheck::Lost(_)))
        {
            self.store.seen_situations.insert("lost");
        }
        let duration = listing.ends_at.since(listing.began_at);
        #[expect(
            clippy::disallowed_methods,
            reason = "it stands in for the backup store"
        )]
        let proof = BackupProof::new(listing.began_at, duration, checks);
        self.observe(Observation::BackupProof(proof));
    }

    /// Returns the state in which the scheduler's catalog shows a backup after this listing.
    fn check_backup(&self, id: &str, listing: Listing) -> BackupCheck {
        if listing.has_failed {
            return BackupCheck::Unconfirmed("the store cannot be listed".to_owned());
        }
        let lost = || BackupCheck::Lost("it is missing".to_owned());
        let Some(backup) = self.store.backups.get(id) else {
            return lost();
        };
        match backup.state {
            BackupState::Deleted => BackupCheck::Deleted,
            BackupState::Missing => lost(),
            BackupState::Lost(at) if at <= listing.began_at => lost(),
            _ if self.faults.is_store_in_sandbox => {
                BackupCheck::Restorable(Storage::Sandbox {
                    is_pinned: backup.is_pinned,
                })
            }
            _ => BackupCheck::Restorable(Storage::Durable),
        }
    }

    /// Whether a healthy cluster may still keep this WAL as a spare copy, because its backup is
    /// only in the scheduler's sandbox and is still pinned.
    pub(super) fn may_keep_as_spare(&self, wal: &Wal) -> bool {
        let mut backups = self.store.backups.values();
        self.faults.is_store_in_sandbox
            && backups.any(|backup| {
                backup.cluster == wal.identity.cluster_id
                    && backup.is_pinned
                    && backup.state == BackupState::Stored
            })
    }

    /// Fails the simulation if a WAL that has just been deleted had acknowledged writes that are on
    /// no other volume, and only in backups that the scheduler must not rely on.
    /// `check_not_last_copy` and `check_deleted_wal` cover writes that have never been in a backup.
    pub(super) fn check_backed_up(
        &mut self,
        volume: &ReservationId,
        wal: &Wal,
        deleter: Deleter,
    ) {
        let cluster = wal.identity.cluster_id;
        if self.faults.store == 0 || self.is_expendable(volume, wal) {
            return;
        }
        if self.lacks_fresh_listing(volume, cluster, deleter) {
            self.broken = Some(format!(
                "{volume} has lost its data of {cluster} on the strength of a backup that no fresh listing has shown"
            ));
            return;
        }
        let acknowledged = self.acknowledged_writes_in(wal);
        let on_volumes = self.agents.iter().flat_map(|agent| wals(agent, true));
        let of_cluster = on_volumes.filter(|other| other.identity.cluster_id == cluster);
        let writes_elsewhere = of_cluster
            .map(|other| other.log)
            .fold(self.last_copies.continued(cluster), u64::max);
        let covers =
            |backup: &&Backup| backup.cluster == cluster && backup.writes >= acknowledged;
        let backups: Vec<&Backup> = self.store.backups.values().filter(covers).collect();
        if writes_elsewhere >= acknowledged || backups.is_empty() {
            return;
        }

        let must_keep_spare_copy = self.faults.is_store_in_sandbox
            && deleter == Deleter::Executor
            && self.store.last_replaced == Some(cluster)
            && !self.is_space_needed(volume);
        let is_reliable = |backup: &&Backup| match backup.state {
            BackupState::Deleted => true,
            _ if must_keep_spare_copy && backup.is_pinned => false,
            BackupState::Stored => true,
            BackupState::Missing => false,
            BackupState::Lost(at) => self.store.last_listing.is_some_and(|listing| {
                !listing.has_failed
                    && listing.began_at < at
                    && self.now.since(listing.began_at).as_secs()
                        < LISTING_VALIDITY_SECONDS
            }),
        };
        if backups.iter().any(is_reliable) {
            self.store.seen_situations.insert("deleted");
        } else {
            self.broken = Some(format!(
                "{volume} had the last copy of {acknowledged} acknowledged writes of {cluster}, beside backups that are lost or in a sandbox"
            ));
        }
    }

    /// Whether the deletion of a cluster's data relies on a backup that no recent listing confirms.
    /// That is the case if the last listing has failed, has expired, or began before the deletion
    /// became possible.
    fn lacks_fresh_listing(
        &self,
        volume: &ReservationId,
        cluster: ClusterId,
        deleter: Deleter,
    ) -> bool {
        let Some(stored_volume) = self.stored.volume(volume) else {
            return false;
        };
        let copies = stored_volume.contents().copies.iter();
        // A volume can have several copies of one cluster's data. Use the earliest of their
        // backups.
        let stored_at = copies
            .filter(|copy| copy.cluster_id == cluster)
            .map(|copy| Some(self.store.backups.get(copy.backup_id()?)?.stored_at))
            .min();
        let Some(Some(stored_at)) = stored_at else {
            return false;
        };
        let deletable_since = match deleter {
            Deleter::Executor => self.store.reported_at.get(&(volume.clone(), cluster)),
            Deleter::Agent => self.store.offered_at.get(volume),
        };
        let (Some(listing), Some(deletable_since)) =
            (self.store.last_listing, deletable_since)
        else {
            return true;
        };
        listing.has_failed
            || listing.began_at <= stored_at.max(*deletable_since)
            || self.now.since(listing.began_at).as_secs() >= LISTING_VALIDITY_SECONDS
    }

    /// Whether the spare copy on a volume may be deleted to free space: the volume is short of
    /// space, or a later restore than the one that replaced the data is in progress.
    fn is_space_needed(&self, volume: &ReservationId) -> bool {
        // The scheduler learns that a shortage has ended only from the executor's next report, so
        // the last report counts too.
        let pod = self.stored.slot_with_reservation(volume);
        let reported = pod.and_then(|pod| self.model.seen(pod).disk_space_report);
        let is_short = self.store.is_short_of_space(volume, self.tick)
            || reported.is_some_and(|disk| disk.free_bytes <= SHORT_FREE_BYTES);
        let restore = self.stored.restore().map(|restore| restore.number);
        let is_later_restore =
            self.stored.is_restoring() && restore != self.store.last_restore;
        is_short || is_later_restore
    }

    /// Returns the labels of the store situations that have occurred in this run, so that a test
    /// can check their coverage.
    pub(crate) fn store_situations(&self) -> impl Iterator<Item = &'static str> {
        let has_spare = self
            .agents
            .iter()
            .flat_map(|agent| wals(agent, true))
            .any(|wal| self.may_keep_as_spare(wal));
        self.store
            .seen_situations
            .iter()
            .copied()
            .chain(has_spare.then_some("spare"))
    }
}
