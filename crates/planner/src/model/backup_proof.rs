//! What the scheduler knows about the backups that make a copy of etcd's data on a volume safe to
//! delete. None of this is persisted.
//!
//! A backup store can be lost at any time, and a listing shows only the past. A [`BackupCheck`] may
//! come from an old listing, so it can only justify keeping data. Deleting data needs a
//! [`BackupProof`] from a listing that began after the deletion had become possible.

use std::collections::BTreeMap;
use std::time::Duration;

use super::offer::ReservationId;
use super::time::Timestamp;

/// How long a [`BackupProof`] is valid, counted from the start of its listing of the backup store.
pub const PROOF_LIFETIME: Duration = Duration::from_secs(60);

/// A listing of the backup store that takes longer than this counts as slow. Its proof may expire
/// before Mesos offers a declined volume again.
pub const SLOW_LISTING_THRESHOLD: Duration = Duration::from_secs(50);

/// The age at which a backup proof that is still needed is renewed by a new listing.
const PROOF_RENEWAL_AGE: Duration = Duration::from_secs(30);

/// The state of each backup according to the backup catalog, by backup ID.
pub type BackupChecks = BTreeMap<String, BackupCheck>;

/// The state of one backup according to the backup catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupCheck {
    /// The backup was in the last listing of the store, and can be restored.
    Restorable(Storage),
    /// It is not known whether the backup still exists, for example because the store cannot be
    /// listed. The text gives the reason.
    Unconfirmed(String),
    /// The backup is missing or damaged, and cannot be restored. The text gives the reason.
    Lost(String),
    /// This scheduler has deleted the backup, on an operator's request or after its pins had ended.
    Deleted,
}

/// Where a backup is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// The backup store outlives the scheduler's task.
    Durable,
    /// The backup store is in a Mesos sandbox, which the agent may garbage-collect a minute after
    /// the scheduler's task has ended.
    Sandbox {
        /// Whether the backup is still pinned as a safety backup, which exempts it from retention.
        is_pinned: bool,
    },
}

impl BackupCheck {
    /// Returns why the backup cannot be relied on, or `None` if it is restorable.
    pub(crate) fn defect(&self) -> Option<&str> {
        match self {
            BackupCheck::Restorable(_) => None,
            BackupCheck::Unconfirmed(why) | BackupCheck::Lost(why) => Some(why),
            BackupCheck::Deleted => Some("it was deleted"),
        }
    }

    pub(crate) fn is_in_sandbox(&self) -> bool {
        matches!(self, BackupCheck::Restorable(Storage::Sandbox { .. }))
    }
}

/// The result of one successful listing of the backup store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupProof {
    began_at: Timestamp,
    duration: Duration,
    checks: BackupChecks,
}

impl BackupProof {
    /// `began_at` is on the planner's monotonic clock. Only the code that lists the store may call this function, which
    /// `clippy.toml` enforces.
    #[must_use]
    pub fn new(began_at: Timestamp, duration: Duration, checks: BackupChecks) -> Self {
        BackupProof {
            began_at,
            duration,
            checks,
        }
    }

    pub(crate) fn checks(&self) -> &BackupChecks {
        &self.checks
    }
}

/// A request for a fresh listing of the backup store, made for a deletion that needs nothing else
/// to proceed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProofRequest {
    /// When the agent first offered the volume, or its executor first reported the copy. Only a
    /// listing that began later proves the backup. Later offers and reports do not move this time,
    /// since a slow listing would never catch up with them.
    pub(crate) since: Timestamp,
    /// When the volume was last offered, or the copy last reported, so that it could have been
    /// deleted.
    pub(crate) renewed_at: Timestamp,
}

/// The known state of the backups, the newest successful listing of the store, and the deletions
/// that wait for a fresh listing.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownBackups {
    checks: BackupChecks,
    proof: Option<BackupProof>,
    /// The deletions that wait for a fresh listing, by volume and backup ID.
    pub(crate) requests: BTreeMap<(ReservationId, String), ProofRequest>,
}

impl KnownBackups {
    /// Returns the last known state of a backup, or `None` if the catalog has not reported on it
    /// yet.
    pub(crate) fn check(&self, id: &str) -> Option<&BackupCheck> {
        self.checks.get(id)
    }

    /// Records backup states that do not come from a successful listing, and invalidates the
    /// current proof.
    pub(crate) fn record_checks(&mut self, checks: BackupChecks) {
        self.checks.extend(checks);
        self.proof = None;
    }

    pub(crate) fn record_proof(&mut self, proof: BackupProof) {
        self.checks.extend(proof.checks.clone());
        self.proof = Some(proof);
    }

    /// Records a backup that has just been uploaded and read back as restorable. Its storage is
    /// assumed to be durable, which is safe because a deletion still needs a proof, and the proof
    /// has the real storage.
    pub(crate) fn record_upload(&mut self, id: &str) {
        let check = BackupCheck::Restorable(Storage::Durable);
        self.checks.insert(id.to_owned(), check);
    }

    pub(crate) fn retain_checks(&mut self, is_needed: impl Fn(&String) -> bool) {
        self.checks.retain(|id, _| is_needed(id));
    }

    /// Whether a listing of the store has shown backup `id` as restorable, began after the proof
    /// was requested for `volume`, and has not expired.
    pub(crate) fn is_proved(
        &self,
        volume: &ReservationId,
        id: &str,
        now: Timestamp,
    ) -> bool {
        let request = self.requests.get(&(volume.clone(), id.to_owned()));
        let (Some(request), Some(proof)) = (request, &self.proof) else {
            return false;
        };
        proof.began_at > request.since
            && now.since(proof.began_at) < PROOF_LIFETIME
            && matches!(proof.checks.get(id), Some(BackupCheck::Restorable(_)))
    }

    /// Whether the last listing took so long that its proof was of little or no use.
    pub(crate) fn is_store_slow(&self) -> bool {
        self.proof
            .as_ref()
            .is_some_and(|proof| proof.duration > SLOW_LISTING_THRESHOLD)
    }
}

impl super::Model {
    /// Returns the monotonic time after which the next listing of the backup store has to begin, or
    /// `None` if no deletion waits for a proof.
    #[must_use]
    pub fn needs_listing_after(&self) -> Option<Timestamp> {
        let requests = self.inventory.known_backups.requests.values();
        let newest = requests.map(|request| request.since).max()?;
        Some(newest.max(self.clock.minus(PROOF_RENEWAL_AGE)))
    }
}

#[cfg(test)]
impl KnownBackups {
    /// Builds a state for tests in which each of `volumes` has requested a proof at 1 ms, and a
    /// listing at 2 ms has returned `checks`.
    pub(crate) fn with_valid_proof(
        volumes: &[ReservationId],
        checks: BackupChecks,
    ) -> Self {
        let mut known = KnownBackups::default();
        let request = ProofRequest {
            since: Timestamp(1),
            renewed_at: Timestamp(1),
        };
        for volume in volumes {
            for id in checks.keys() {
                known.requests.insert((volume.clone(), id.clone()), request);
            }
        }
        known.record_proof(BackupProof {
            began_at: Timestamp(2),
            duration: Duration::ZERO,
            checks,
        });
        known
    }
}
