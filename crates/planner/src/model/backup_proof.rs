//! What is known of the backups on which the custody of a copy relies. None of it is in the state.
//!
//! A store can be lost at any time, and a listing shows only the past. So a [`BackupCheck`], which may come from an old
//! listing, can only keep data. A deletion needs a [`BackupProof`] from a listing that began after that deletion had become
//! possible.

use std::collections::BTreeMap;
use std::time::Duration;

use super::offer::ReservationId;
use super::time::Timestamp;

/// A proof expires this long after the start of its listing.
pub const PROOF_LIFETIME: Duration = Duration::from_secs(60);

/// A listing that takes longer may expire before Mesos offers a declined volume again.
pub const SLOW_LISTING: Duration = Duration::from_secs(50);

/// A proof that is still needed is renewed at this age.
const RENEW_AFTER: Duration = Duration::from_secs(30);

/// What the catalog says of each backup, by its ID.
pub type BackupChecks = BTreeMap<String, BackupCheck>;

/// What the catalog says of one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupCheck {
    /// The last listing has shown it, and it can be restored.
    Restorable(Storage),
    /// Why it is not known whether the backup still exists, for example because the store cannot be listed.
    Unconfirmed(String),
    /// Why the backup cannot be restored: it is missing or damaged.
    Lost(String),
    /// This scheduler has deleted it, for an operator or after the end of its pins.
    Deleted,
}

/// Where a backup is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// The store outlasts the scheduler's task.
    Durable,
    /// The store is in a Mesos sandbox, which the agent may collect a minute after the scheduler's task has ended.
    Sandbox {
        /// Whether the backup still has the pin of a safety backup.
        is_pinned: bool,
    },
}

impl BackupCheck {
    /// Why nobody can count on the backup now.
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

/// A deletion that lacks nothing but a proof.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProofRequest {
    /// When the agent first offered the volume, or its executor had reported the copy. Later offers and reports do not
    /// move this time, since a slow listing would never catch up with them.
    pub(crate) since: Timestamp,
    /// When the data was last seen to be within reach.
    pub(crate) renewed_at: Timestamp,
}

/// The catalog's answers, the newest proof, and the deletions that wait for one.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownBackups {
    checks: BackupChecks,
    proof: Option<BackupProof>,
    /// The requests by volume and backup ID.
    pub(crate) requests: BTreeMap<(ReservationId, String), ProofRequest>,
}

impl KnownBackups {
    /// `None` until the catalog has answered for this backup.
    pub(crate) fn check(&self, id: &str) -> Option<&BackupCheck> {
        self.checks.get(id)
    }

    /// Takes in answers that no successful listing supports, and so ends the proof.
    pub(crate) fn record_checks(&mut self, checks: BackupChecks) {
        self.checks.extend(checks);
        self.proof = None;
    }

    pub(crate) fn record_proof(&mut self, proof: BackupProof) {
        self.checks.extend(proof.checks.clone());
        self.proof = Some(proof);
    }

    /// Notes a backup that has just been read back. The proof that a deletion needs also tells where it is stored.
    pub(crate) fn record_upload(&mut self, id: &str) {
        let check = BackupCheck::Restorable(Storage::Durable);
        self.checks.insert(id.to_owned(), check);
    }

    pub(crate) fn retain_checks(&mut self, is_needed: impl Fn(&String) -> bool) {
        self.checks.retain(|id, _| is_needed(id));
    }

    /// Whether an unexpired listing has shown the backup, and began after the volume's request for it.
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
            .is_some_and(|proof| proof.duration > SLOW_LISTING)
    }
}

impl super::Model {
    /// The time on the monotonic clock after which a listing of the backup store has to begin. `None` while no deletion
    /// waits for a proof.
    #[must_use]
    pub fn needs_listing_after(&self) -> Option<Timestamp> {
        let requests = self.inventory.known_backups.requests.values();
        let newest = requests.map(|request| request.since).max()?;
        Some(newest.max(self.clock.minus(RENEW_AFTER)))
    }
}

#[cfg(test)]
impl KnownBackups {
    /// A listing at 2 ms with these results, for which each of the volumes has asked at 1 ms.
    pub(crate) fn proved(volumes: &[ReservationId], checks: BackupChecks) -> Self {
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
