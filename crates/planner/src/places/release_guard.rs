//! The release guard: the one function that decides whether a volume, or a copy of the data on it, may be destroyed.
//!
//! An agent may offer a volume long after its pod has left it. Meanwhile a backup may have been deleted, or the cluster may
//! have lost its data. So the state has only facts and operators' decisions, and [`permit`] compares them with the backup
//! catalog and the voters at the moment of the deletion. The first row that applies decides.
//!
//! A backup stands in for data only with a [proof](crate::model::backup_proof): a listing that shows it as restorable, that
//! began after the agent had offered the volume or reported the copy, and that is less than 60 s old.
//!
//! | The volume | May be destroyed |
//! |---|---|
//! | has an owner | no |
//! | is of a pod whose lost member etcd still lists | no |
//! | is being saved | no |
//! | has a copy that a safety backup still waits for | no |
//! | is not in the offer of its reservation | yes: only the reservation is left |
//! | is unwritable | no: its agent would exit |
//! | was discarded by an operator | yes |
//! | is unread, or has a copy that may not be destroyed | no |
//! | was released by an operator, to be deleted once saved | if a reader has listed it |
//! | has had no voter, or no cluster has ever formed | yes |
//! | has had a voter | while the voters have a quorum, and no safety backup of its cluster is outstanding |
//!
//! | The copy | May be destroyed |
//! |---|---|
//! | is unsaved, or being saved | no |
//! | is the [spare copy](super::spare_copy) of a backup that is only in a sandbox | no |
//! | is saved, or superseded by a backup | with a proof of that backup |
//! | is superseded by a reseeded cluster | while that cluster is the current one, and has a quorum |
//! | is superseded by the voters | while they have a quorum, and no safety backup of its cluster is outstanding |
//! | was discarded by an operator | yes |

use std::collections::BTreeSet;
use std::fmt;

use etcd_launch::volume_jobs::{KeptData, Release};
use etcd_launch::{ClusterId, PodIndex};

use super::spare_copy;
use crate::model::Model;
use crate::model::backup_proof::{BackupCheck, KnownBackups};
use crate::model::effect::Effect;
use crate::model::observed::RoomSeen;
use crate::model::offer::{OfferId, ReservationId};
use crate::model::state::{
    Custody, DataCopy, Decision, Departure, Lifecycle, Listing, Owner, PersistedState,
    Retention, Successor, Volume, VolumeBackup,
};
use crate::model::time::Timestamp;

/// What is to be destroyed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    /// A volume with its reservation.
    Volume(&'a Volume),
    /// A reservation that Mesos offers without its volume.
    Reservation(&'a Volume),
    /// One copy on a volume, which its executor deletes.
    Copy(&'a Volume, &'a DataCopy),
}

/// What is known of the backups now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backups<'a> {
    known: &'a KnownBackups,
    now: Timestamp,
    /// The copy that stays because its backup is only in a sandbox, with its volume.
    spare: Option<(&'a ReservationId, KeptData)>,
}

impl<'a> Backups<'a> {
    pub(crate) fn of(model: &'a Model, now: Timestamp) -> Self {
        Backups {
            known: &model.inventory.known_backups,
            now,
            spare: spare_copy::find(model),
        }
    }
}

/// What the cluster is now.
#[derive(Clone, Debug)]
pub(crate) struct Voters {
    service: Service,
    /// The pods with a member that must never start again. It may even become a voter until it is removed.
    with_lost_member: BTreeSet<PodIndex>,
    /// The replaced clusters whose safety backup is outstanding.
    unsaved: Vec<ClusterId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Service {
    /// No client can have written anything.
    NeverFormed,
    /// A cluster is bootstrapped, adopted or replaced.
    Unknown,
    WithoutQuorum(ClusterId),
    Serving(ClusterId),
}

impl Voters {
    pub(crate) fn of(state: &PersistedState, has_quorum: bool) -> Self {
        let service = match state.known_cluster() {
            Some(cluster) if has_quorum => Service::Serving(cluster),
            Some(cluster) => Service::WithoutQuorum(cluster),
            None if state.lifecycle() == Lifecycle::Absent => Service::NeverFormed,
            None => Service::Unknown,
        };
        let lost = state
            .slots()
            .values()
            .filter(|slot| slot.membership().is_lost());
        Voters {
            service,
            with_lost_member: lost.map(|slot| slot.pod()).collect(),
            unsaved: state
                .unsaved()
                .map(|replaced| replaced.cluster_id)
                .collect(),
        }
    }

    /// Checks that the voters have every acknowledged write of former members of these clusters. A quorum does, unless a
    /// restore has replaced such a cluster: then only its safety backup will.
    pub(crate) fn cover(
        &self,
        mut clusters: impl Iterator<Item = ClusterId>,
    ) -> Result<(), Hold> {
        match self.service {
            Service::NeverFormed => Ok(()),
            _ if clusters.any(|cluster| self.unsaved.contains(&cluster)) => {
                Err(Hold::SafetyBackup)
            }
            Service::Serving(_) => Ok(()),
            Service::Unknown | Service::WithoutQuorum(_) => Err(Hold::NoQuorum),
        }
    }

    /// Whether a safety backup may still have to be made from this volume.
    pub(crate) fn need_copy_on(&self, volume: &Volume) -> bool {
        let mut copies = volume.contents().copies.iter();
        copies.any(|copy| copy.is_unsaved() && self.unsaved.contains(&copy.cluster_id))
    }
}

/// Why a deletion loses no write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseGround {
    /// An operator removes the service.
    Uninstall,
    /// No member has been on the volume.
    NeverUsed,
    /// The voters or a backup have its data, or an operator has discarded it.
    Superseded,
}

impl ReleaseGround {
    /// The ground on which a volume that was released has gone, for the event that reports it.
    #[must_use]
    pub fn of(state: &PersistedState, volume: &Volume) -> Self {
        if state.uninstall().is_some() {
            ReleaseGround::Uninstall
        } else if volume.is_given_up() && volume.former_members().next().is_none() {
            ReleaseGround::NeverUsed
        } else {
            ReleaseGround::Superseded
        }
    }
}

impl fmt::Display for ReleaseGround {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ReleaseGround::Uninstall => "the service is being uninstalled",
            ReleaseGround::NeverUsed => "no member has used it",
            ReleaseGround::Superseded => "its data is no longer needed",
        })
    }
}

/// Why a volume or a copy stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    InUse,
    /// Its pod has left it, and keeps it.
    Retained(Retention),
    StillMember,
    BeingSaved,
    SafetyBackup,
    NoQuorum,
    /// The catalog has not been asked for its backup yet.
    BackupUnchecked,
    /// It is not known whether its backup still exists, for example because the store cannot be listed.
    BackupUnconfirmed,
    /// Only a proof of its backup is missing.
    Unproved,
    /// Only a proof of its backup is missing, and the store takes too long to list.
    SlowStore,
    /// It is the spare copy of a backup that is only in a sandbox.
    Spare,
    Unwritable,
    Unread,
    Unsaved,
    /// The backup or the cluster that had its data is gone.
    SuccessorLost,
}

impl Hold {
    /// Whether the hold on a volume ends only by an operator's command.
    pub(crate) fn needs_operator(self) -> bool {
        matches!(
            self,
            Hold::Unwritable | Hold::Unread | Hold::Unsaved | Hold::SuccessorLost
        )
    }
}

/// The permission to destroy something in this pass. Only [`permit`] can create one.
#[must_use]
pub(crate) struct ReleasePermit<'a>(Subject<'a>);

impl ReleasePermit<'_> {
    /// The only way to an [`Effect::Release`]. `None` for a copy.
    pub(super) fn into_effect(
        self,
        offer_id: OfferId,
        offered: &RoomSeen,
    ) -> Option<Effect> {
        let (Subject::Volume(volume) | Subject::Reservation(volume)) = self.0 else {
            return None;
        };
        Some(Effect::Release {
            offer_id,
            pod: volume.pod().slot(),
            placement: Box::new(volume.placement().clone()),
            has_volume: matches!(self.0, Subject::Volume(_)),
            shown: offered.reserved.clone(),
        })
    }

    /// What tells an executor to delete a copy. `None` for a volume, and for a copy that was not reported.
    pub(crate) fn into_release(self) -> Option<Release> {
        match self.0 {
            Subject::Copy(_, copy) => copy.found.map(Release::Copy),
            Subject::Volume(_) | Subject::Reservation(_) => None,
        }
    }
}

/// Applies the rules at the top of this file.
pub(crate) fn permit<'a>(
    subject: Subject<'a>,
    backups: &Backups<'_>,
    voters: &Voters,
) -> Result<ReleasePermit<'a>, Hold> {
    // The proof comes last, so that the store is listed only for a deletion that nothing else prevents.
    match subject {
        Subject::Volume(volume) => {
            let (departure, decision) = check_claims(volume, voters)?;
            check_data(volume, departure, decision, backups.known, voters)?;
            if decision != Some(Decision::Discard) {
                for copy in &volume.contents().copies {
                    check_proof(volume, copy, backups)?;
                }
            }
        }
        Subject::Reservation(volume) => drop(check_claims(volume, voters)?),
        Subject::Copy(volume, copy) => {
            check_custody(copy, backups.known, voters)?;
            if copy
                .found
                .is_some_and(|found| backups.spare == Some((volume.id(), found)))
            {
                return Err(Hold::Spare);
            }
            check_proof(volume, copy, backups)?;
        }
    }
    Ok(ReleasePermit(subject))
}

fn check_proof(
    volume: &Volume,
    copy: &DataCopy,
    backups: &Backups<'_>,
) -> Result<(), Hold> {
    match copy.backup_id() {
        None => Ok(()),
        Some(id) if backups.known.is_proved(volume.id(), id, backups.now) => Ok(()),
        Some(_) if backups.known.is_store_slow() => Err(Hold::SlowStore),
        Some(_) => Err(Hold::Unproved),
    }
}

fn check_claims<'a>(
    volume: &'a Volume,
    voters: &Voters,
) -> Result<(&'a Departure, Option<Decision>), Hold> {
    match volume.owner() {
        Owner::Slot => Err(Hold::InUse),
        Owner::Pod(_, retention) => Err(Hold::Retained(*retention)),
        _ if voters.with_lost_member.contains(&volume.pod()) => Err(Hold::StillMember),
        _ if volume.contents().is_being_saved() => Err(Hold::BeingSaved),
        _ if voters.need_copy_on(volume) => Err(Hold::SafetyBackup),
        Owner::Nobody(departure, decision) => Ok((departure, *decision)),
    }
}

fn check_data(
    volume: &Volume,
    departure: &Departure,
    decision: Option<Decision>,
    catalog: &KnownBackups,
    voters: &Voters,
) -> Result<(), Hold> {
    let contents = volume.contents();
    if volume.is_unwritable() {
        return Err(Hold::Unwritable);
    }
    if decision == Some(Decision::Discard) {
        return Ok(());
    }
    if contents.is_unread() {
        return Err(Hold::Unread);
    }
    for copy in &contents.copies {
        check_custody(copy, catalog, voters)?;
    }
    match (decision, &contents.listing) {
        (Some(_), Listing::Listed(_)) => Ok(()),
        (Some(_), _) => Err(Hold::Unread),
        (None, _) if !departure.had_voter => Ok(()),
        (None, _) => {
            voters.cover(departure.members.iter().map(|member| member.cluster_id))
        }
    }
}

/// Checks that nothing is known against the custody of a copy. That alone permits no deletion.
pub(crate) fn check_custody(
    copy: &DataCopy,
    catalog: &KnownBackups,
    voters: &Voters,
) -> Result<(), Hold> {
    match &copy.custody {
        Custody::Unsaved => Err(Hold::Unsaved),
        Custody::Saving(_) => Err(Hold::BeingSaved),
        Custody::Saved(VolumeBackup { id, .. })
        | Custody::Superseded(Successor::Backup(id)) => match catalog.check(id) {
            Some(BackupCheck::Restorable(_)) => Ok(()),
            Some(BackupCheck::Unconfirmed(_)) => Err(Hold::BackupUnconfirmed),
            Some(BackupCheck::Lost(_) | BackupCheck::Deleted) => Err(Hold::SuccessorLost),
            None => Err(Hold::BackupUnchecked),
        },
        Custody::Superseded(Successor::Cluster(successor)) => match voters.service {
            Service::Serving(cluster) if cluster == *successor => Ok(()),
            Service::WithoutQuorum(cluster) if cluster == *successor => {
                Err(Hold::NoQuorum)
            }
            _ => Err(Hold::SuccessorLost),
        },
        Custody::Superseded(Successor::Voters) => {
            voters.cover([copy.cluster_id].into_iter())
        }
        Custody::Discarded => Ok(()),
    }
}

#[cfg(test)]
mod search;
#[cfg(test)]
mod tests;
