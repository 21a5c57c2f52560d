//! The bookkeeping of replaced data: a state machine that needs nothing but its own state.
//!
//! Executors keep every copy, and delete one only if a [`Release`] covers it. A release is made only from a copy that
//! was saved, reseeded from or discarded. So a report that is wrong or late costs another backup, and no write.
//!
//! A volume that no executor can read leaves the list of copies for the set of unread volumes. [`protection`] answers for both.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use etcd_launch::volume_jobs::{KeptData, Release};
use etcd_launch::{ClusterId, MemberId, SupersededIdentity};

use super::{DataCopy, Failures, ReplacedData, Upload};
use crate::model::offer::ReservationId;
use crate::model::time::Timestamp;

pub(crate) use entries::Clearance;

#[derive(Clone, Copy, Debug)]
pub(crate) enum LedgerInput<'a> {
    /// All that a volume keeps, of any cluster.
    Reported(&'a ReservationId, &'a [KeptData]),
    /// No executor will read this volume: its pod is fenced or has moved, or it was last seen empty.
    Unread(&'a ReservationId),
    /// The volume no longer exists, or its agent was marked gone.
    Lost(&'a ReservationId),
    UploadBegan(&'a Upload),
    /// The upload was for an earlier scheduler, which is no failure.
    UploadCancelled,
    /// No running pod has a copy that is worth uploading.
    NoSource(Timestamp),
    /// The upload with this secret is in an intact backup.
    Saved(&'a str),
    /// The upload with this secret has failed.
    NotSaved {
        secret: &'a str,
        why: &'a str,
        at: Timestamp,
    },
    /// A new cluster has formed from this member's copy.
    Reseeded(MemberId),
    /// An operator gives up the copies that are listed now.
    Discarded,
}

/// Why a volume must not be destroyed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protection {
    /// It has a copy that is still to be saved.
    Unsaved,
    /// Nobody knows what it has.
    Unread,
}

fn protection(
    replaced: &[ReplacedData],
    unread: &BTreeSet<ReservationId>,
    volume: &ReservationId,
) -> Option<Protection> {
    let mut copies = replaced.iter().flat_map(ReplacedData::uncovered);
    if copies.any(|copy| copy.reservation_id == *volume) {
        Some(Protection::Unsaved)
    } else {
        unread.contains(volume).then_some(Protection::Unread)
    }
}

impl DataCopy {
    pub(crate) fn unreported(reservation_id: &ReservationId) -> Self {
        DataCopy {
            reservation_id: reservation_id.clone(),
            is_voter: true,
            reached: 0,
            is_corrupt: false,
            found: None,
            lacks_wal: false,
            is_expendable: false,
        }
    }
}

impl ReplacedData {
    /// `copies` are the volumes whose reports are awaited. Any other one may report a copy too.
    pub(crate) fn new(
        cluster_id: ClusterId,
        voters: usize,
        copies: Vec<DataCopy>,
    ) -> Self {
        // Of an even number, one may be removed before the members have stopped. Fewer then commit a write.
        let write_quorum = voters.div_ceil(2).max(1);
        ReplacedData {
            cluster_id,
            replaced_by: None,
            read_quorum: voters + 1 - write_quorum,
            copies,
            is_released: false,
            releases: Vec::new(),
            upload: None,
            failures: Failures::default(),
        }
    }

    /// The only writer. All replaced clusters share `unread`, which outlives them.
    fn step(&mut self, input: LedgerInput<'_>, unread: &mut BTreeSet<ReservationId>) {
        match input {
            LedgerInput::Reported(volume, kept) => {
                unread.remove(volume);
                self.record_report(volume, kept);
            }
            LedgerInput::Unread(volume) => {
                self.set_apart(volume, unread);
                self.is_released |= self.copies.is_empty();
            }
            LedgerInput::Lost(volume) => self.set_apart(volume, unread),
            LedgerInput::UploadBegan(upload) => self.upload = Some(upload.clone()),
            LedgerInput::UploadCancelled => self.upload = None,
            LedgerInput::NoSource(at) => self
                .failures
                .note("no running pod is known to have all of it", at),
            LedgerInput::Saved(secret) => {
                if let Some(copy) = self
                    .upload
                    .take_if(|upload| upload.secret == secret)
                    .and_then(|upload| upload.copy)
                {
                    self.failures = Failures::default();
                    self.release_through(copy);
                }
            }
            LedgerInput::NotSaved { secret, why, at } => {
                if self
                    .upload
                    .take_if(|upload| upload.secret == secret)
                    .is_some()
                {
                    self.failures.note(why, at);
                    // Each copy has had its turn.
                    if self.failures.in_a_row as usize >= self.copies.len() {
                        self.discard(|copy| copy.is_expendable);
                    }
                }
            }
            LedgerInput::Reseeded(member_id) => {
                let mut reported = self.copies.iter().filter_map(|copy| self.kept(copy));
                let source = reported.find(|kept| kept.owner.member_id == member_id);
                // Only once: a later report may be of another disk.
                if let Some(source) = source.filter(|_| self.releases.is_empty()) {
                    self.read_quorum = 0;
                    self.release_through(source);
                }
            }
            LedgerInput::Discarded => {
                self.discard(|_| true);
                self.copies.retain(|copy| copy.found.is_some());
                (self.is_released, self.upload) = (true, None);
            }
        }

        self.is_released =
            (self.is_released || !self.releases.is_empty()) && self.sources().is_empty();
    }

    fn set_apart(
        &mut self,
        volume: &ReservationId,
        unread: &mut BTreeSet<ReservationId>,
    ) {
        if !self.is_released_on(volume) {
            unread.insert(volume.clone());
        }
        self.copies.retain(|copy| copy.reservation_id != *volume);
    }

    /// Whether this copy has every acknowledged write that any volume still has.
    pub(crate) fn is_complete(&self, copy: &DataCopy) -> bool {
        // A WAL that has lost entries says nothing about what its member acknowledged.
        let whole = self
            .copies
            .iter()
            .filter(|copy| copy.found.is_none_or(|(_, end)| end.index >= copy.reached));
        let end = |copy: &DataCopy| self.kept(copy).as_ref().map(rank);
        let no_newer = whole
            .clone()
            .filter(|other| other.found.is_some() && end(other) <= end(copy));
        no_newer.count() >= self.copies_to_read().min(whole.count())
    }

    fn record_report(&mut self, volume: &ReservationId, kept: &[KeptData]) {
        // Several copies on one volume are saved one after the other.
        let own = kept
            .iter()
            .filter(|copy| copy.owner.cluster_id == self.cluster_id);
        let Some(kept) = own.max_by_key(|copy| (!self.covers(copy), rank(copy))) else {
            return self.copies.retain(|copy| copy.reservation_id != *volume);
        };
        let known = self
            .copies
            .iter()
            .position(|copy| copy.reservation_id == *volume);
        let index = known.unwrap_or_else(|| {
            self.copies.push(DataCopy {
                is_voter: false,
                ..DataCopy::unreported(volume)
            });
            self.copies.len() - 1
        });
        let (copy, found) = (
            &mut self.copies[index],
            (kept.owner.member_id, kept.log_end),
        );
        copy.is_expendable &= copy.found.is_none_or(|before| before == found);
        (copy.found, copy.lacks_wal) = (Some(found), kept.lacks_wal);
    }

    fn release_through(&mut self, saved: KeptData) {
        // A copy that has turned up unexpectedly may be a corrupt member's.
        let is_trusted = self.copies.iter().any(|copy| {
            copy.is_voter && !copy.is_corrupt && self.kept(copy) == Some(saved)
        });
        self.releases.push(if is_trusted && !saved.lacks_wal {
            Release::Through(self.cluster_id, saved.log_end)
        } else {
            Release::Copy(saved)
        });
    }

    fn discard(&mut self, is_discarded: fn(&DataCopy) -> bool) {
        let discarded = self.uncovered().filter(|copy| is_discarded(copy));
        let releases: Vec<Release> = discarded
            .filter_map(|copy| self.kept(copy))
            .map(Release::Copy)
            .collect();
        self.releases.extend(releases);
    }

    /// A reseed needs no read quorum: its operator has accepted the loss of what only others had.
    pub(crate) fn is_reseeded(&self) -> bool {
        self.read_quorum == 0
    }

    fn covers(&self, copy: &KeptData) -> bool {
        self.releases.iter().any(|release| release.covers(copy))
    }

    /// What an executor has reported of a copy.
    pub(crate) fn kept(&self, copy: &DataCopy) -> Option<KeptData> {
        let (member_id, log_end) = copy.found?;
        let owner = SupersededIdentity {
            cluster_id: self.cluster_id,
            member_id,
        };
        Some(KeptData {
            owner,
            log_end,
            lacks_wal: copy.lacks_wal,
        })
    }

    /// The copies that have to stay, those that are not reported yet included.
    pub(crate) fn uncovered(&self) -> impl Iterator<Item = &DataCopy> {
        self.copies
            .iter()
            .filter(|copy| self.kept(copy).is_none_or(|kept| !self.covers(&kept)))
    }

    /// The reported copies that are still to be saved. The one that covers most comes first.
    pub(crate) fn sources(&self) -> Vec<&DataCopy> {
        let mut sources: Vec<&DataCopy> = self
            .uncovered()
            .filter(|copy| copy.found.is_some())
            .collect();
        sources.sort_by_key(|copy| {
            (
                copy.is_corrupt,
                Reverse(self.kept(copy).as_ref().map(rank)),
                !copy.is_voter,
            )
        });
        sources
    }

    /// Whether this volume has reported a copy that may be deleted.
    pub(crate) fn is_released_on(&self, volume: &ReservationId) -> bool {
        let mut here = self
            .copies
            .iter()
            .filter(|copy| copy.reservation_id == *volume);
        here.any(|copy| self.kept(copy).is_some_and(|kept| self.covers(&kept)))
    }
}

fn rank(copy: &KeptData) -> (u64, u64) {
    (copy.log_end.term, copy.log_end.index)
}

mod entries;
#[cfg(test)]
mod search;
