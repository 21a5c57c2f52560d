//! The release guard: the one function that decides whether a volume, or a copy of the data on it, may be destroyed.
//!
//! An agent may offer a volume long after its pod has left it. Meanwhile a backup may have been
//! deleted, or the cluster may have lost its data. So the persisted state records only facts and
//! operators' decisions, and [`permit`] compares them with the backup catalog and the voters at the
//! time of the deletion. In each table below, the first row that applies decides.
//!
//! A backup stands in for data only with a [proof](crate::model::backup_proof): a listing of the
//! backup store that shows the backup as restorable, that began after the agent had offered the
//! volume or reported the copy, and that is less than 60 s old.
//!
//! | The volume | May be destroyed |
//! |---|---|
//! | has an owner | no |
//! | belongs to a pod whose lost member etcd still lists | no |
//! | is being saved | no |
//! | has a copy that a safety backup still waits for | no |
//! | is not in the offer of its reservation | yes: only the reservation is left |
//! | is unwritable | no: its agent would exit |
//! | was discarded by an operator | yes |
//! | is unread, or has a copy that may not be destroyed | no |
//! | was released by an operator, to be deleted once saved | if a reader task has listed its data |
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
    Custody, DataCopy, Departure, Lifecycle, Listing, Owner, PersistedState,
    ReleaseDecision, Retention, Successor, Volume, VolumeBackup,
};
use crate::model::time::Timestamp;

/// The volume, reservation or data copy that is to be destroyed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    /// A volume with its reservation.
    Volume(&'a Volume),
    /// A reservation that Mesos offers without its volume.
    Reservation(&'a Volume),
    /// One data copy on a volume, which the volume's executor deletes.
    Copy(&'a Volume, &'a DataCopy),
}

/// What the scheduler knows about the backups at the time of a deletion.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backups<'a> {
    known_backups: &'a KnownBackups,
    now: Timestamp,
    /// The spare copy and its volume. That copy is kept because its backup exists only in the
    /// scheduler's sandbox.
    spare: Option<(&'a ReservationId, KeptData)>,
}

impl<'a> Backups<'a> {
    pub(crate) fn from_model(model: &'a Model, now: Timestamp) -> Self {
        Backups {
            known_backups: &model.inventory.known_backups,
            now,
            spare: spare_copy::find(model),
        }
    }
}

/// The state of the cluster and its voters at the time of a deletion.
#[derive(Clone, Debug)]
pub(crate) struct Voters {
    cluster_state: ClusterState,
    /// The pods that have a lost member, which must never start again. Until that member is removed
    /// from etcd, it may even become a voter.
    pods_with_lost_member: BTreeSet<PodIndex>,
    /// The replaced clusters whose safety backup is outstanding.
    unsaved_cluster_ids: Vec<ClusterId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClusterState {
    /// No cluster has ever formed, so no client can have written anything.
    NeverFormed,
    /// A cluster is being bootstrapped, adopted or replaced, so its ID is not settled.
    Unknown,
    WithoutQuorum(ClusterId),
    Serving(ClusterId),
}

impl Voters {
    pub(crate) fn of(state: &PersistedState, has_quorum: bool) -> Self {
        let cluster_state = match state.formed_cluster_id() {
            Some(cluster) if has_quorum => ClusterState::Serving(cluster),
            Some(cluster) => ClusterState::WithoutQuorum(cluster),
            None if state.lifecycle() == Lifecycle::Absent => ClusterState::NeverFormed,
            None => ClusterState::Unknown,
        };
        let lost = state
            .slots()
            .values()
            .filter(|slot| slot.membership().is_lost());
        Voters {
            cluster_state,
            pods_with_lost_member: lost.map(|slot| slot.pod()).collect(),
            unsaved_cluster_ids: state
                .unsaved_clusters()
                .map(|replaced| replaced.cluster_id)
                .collect(),
        }
    }

    /// Checks that the current voters have every write that former members of `clusters` have
    /// acknowledged. A quorum has them all, unless a restore has replaced one of these clusters.
    /// The writes of a replaced cluster are safe only once its safety backup is stored.
    pub(crate) fn check_writes_covered(
        &self,
        mut clusters: impl Iterator<Item = ClusterId>,
    ) -> Result<(), ReleaseBlocker> {
        match self.cluster_state {
            ClusterState::NeverFormed => Ok(()),
            _ if clusters.any(|cluster| self.unsaved_cluster_ids.contains(&cluster)) => {
                Err(ReleaseBlocker::SafetyBackup)
            }
            ClusterState::Serving(_) => Ok(()),
            ClusterState::Unknown | ClusterState::WithoutQuorum(_) => {
                Err(ReleaseBlocker::NoQuorum)
            }
        }
    }

    /// Whether a safety backup may still have to be made from this volume.
    pub(crate) fn needs_safety_backup_from(&self, volume: &Volume) -> bool {
        let mut copies = volume.contents().copies.iter();
        copies.any(|copy| {
            copy.is_unsaved() && self.unsaved_cluster_ids.contains(&copy.cluster_id)
        })
    }
}

/// Why destroying a volume loses no write that is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseReason {
    /// An operator is uninstalling the service.
    Uninstall,
    /// No member has ever used the volume.
    NeverUsed,
    /// The voters or a backup have the volume's data, or an operator has discarded it.
    Superseded,
}

impl ReleaseReason {
    /// Returns why a released volume could be destroyed, for the event that reports its release.
    #[must_use]
    pub fn of(state: &PersistedState, volume: &Volume) -> Self {
        if state.uninstall().is_some() {
            ReleaseReason::Uninstall
        } else if volume.is_given_up() && volume.former_members().next().is_none() {
            ReleaseReason::NeverUsed
        } else {
            ReleaseReason::Superseded
        }
    }
}

impl fmt::Display for ReleaseReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            ReleaseReason::Uninstall => "the service is being uninstalled",
            ReleaseReason::NeverUsed => "no member has used it",
            ReleaseReason::Superseded => "its data is no longer needed",
        })
    }
}

/// Why the release guard refuses to destroy a volume or a data copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseBlocker {
    InUse,
    /// The pod has left the volume, but still retains it.
    Retained(Retention),
    /// The volume's pod has a lost member that etcd still lists.
    StillMember,
    BeingSaved,
    /// The safety backup of a replaced cluster is outstanding, and may need this data.
    SafetyBackup,
    NoQuorum,
    /// The backup catalog has not been checked for the copy's backup yet.
    BackupUnchecked,
    /// It is not known whether the copy's backup still exists, for example because the backup store
    /// cannot be listed.
    BackupUnconfirmed,
    /// The deletion only awaits a fresh listing of the backup store that shows the copy's backup.
    Unproved,
    /// The deletion only awaits a fresh listing of the backup store, but the store takes too long
    /// to list.
    SlowStore,
    /// The copy is kept as a spare, because its backup exists only in the scheduler's sandbox.
    Spare,
    Unwritable,
    /// The volume's contents have not been listed, so it may hold any data.
    Unread,
    /// The copy is in no backup.
    Unsaved,
    /// The backup or the cluster that had the copy's writes is gone.
    SuccessorLost,
}

impl ReleaseBlocker {
    /// Whether only an operator's command can lift this hold on a volume.
    pub(crate) fn needs_operator(self) -> bool {
        matches!(
            self,
            ReleaseBlocker::Unwritable
                | ReleaseBlocker::Unread
                | ReleaseBlocker::Unsaved
                | ReleaseBlocker::SuccessorLost
        )
    }
}

/// The permission to destroy a volume, reservation or data copy in the current planner pass. Only
/// [`permit`] can create one.
#[must_use]
pub(crate) struct ReleasePermit<'a>(Subject<'a>);

impl ReleasePermit<'_> {
    /// Converts the permit into an [`Effect::Release`], which no other code may create. Returns
    /// `None` if the permit is for a data copy.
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

    /// Converts the permit into the request that makes an executor delete a data copy. Returns
    /// `None` if the permit is for a volume, or for a copy that no executor has reported.
    pub(crate) fn into_release(self) -> Option<Release> {
        match self.0 {
            Subject::Copy(_, copy) => copy.found.map(Release::Copy),
            Subject::Volume(_) | Subject::Reservation(_) => None,
        }
    }
}

/// Decides whether `subject` may be destroyed now, by the rules in the module documentation.
/// Returns the permit, or the reason to keep the data.
pub(crate) fn permit<'a>(
    subject: Subject<'a>,
    backups: &Backups<'_>,
    voters: &Voters,
) -> Result<ReleasePermit<'a>, ReleaseBlocker> {
    // The backup proof is checked last, so that the backup store is listed only for a deletion that
    // nothing else prevents.
    match subject {
        Subject::Volume(volume) => {
            let (departure, decision) = check_claims(volume, voters)?;
            check_data(volume, departure, decision, backups.known_backups, voters)?;
            if decision != Some(ReleaseDecision::Discard) {
                for copy in &volume.contents().copies {
                    check_proof(volume, copy, backups)?;
                }
            }
        }
        Subject::Reservation(volume) => drop(check_claims(volume, voters)?),
        Subject::Copy(volume, copy) => {
            check_custody(copy, backups.known_backups, voters)?;
            if copy
                .found
                .is_some_and(|found| backups.spare == Some((volume.id(), found)))
            {
                return Err(ReleaseBlocker::Spare);
            }
            check_proof(volume, copy, backups)?;
        }
    }
    Ok(ReleasePermit(subject))
}

/// Checks that a fresh listing of the backup store shows the copy's backup, if it relies on one.
fn check_proof(
    volume: &Volume,
    copy: &DataCopy,
    backups: &Backups<'_>,
) -> Result<(), ReleaseBlocker> {
    match copy.backup_id() {
        None => Ok(()),
        Some(id)
            if backups
                .known_backups
                .is_proved(volume.id(), id, backups.now) =>
        {
            Ok(())
        }
        Some(_) if backups.known_backups.is_store_slow() => {
            Err(ReleaseBlocker::SlowStore)
        }
        Some(_) => Err(ReleaseBlocker::Unproved),
    }
}

/// Checks that no slot, pod, lost member or pending backup still needs the volume. Returns the
/// volume's departure and the operator's decision about its data.
fn check_claims<'a>(
    volume: &'a Volume,
    voters: &Voters,
) -> Result<(&'a Departure, Option<ReleaseDecision>), ReleaseBlocker> {
    match volume.owner() {
        Owner::Slot => Err(ReleaseBlocker::InUse),
        Owner::Pod(_, retention) => Err(ReleaseBlocker::Retained(*retention)),
        _ if voters.pods_with_lost_member.contains(&volume.pod()) => {
            Err(ReleaseBlocker::StillMember)
        }
        _ if volume.contents().is_being_saved() => Err(ReleaseBlocker::BeingSaved),
        _ if voters.needs_safety_backup_from(volume) => Err(ReleaseBlocker::SafetyBackup),
        Owner::Nobody(departure, decision) => Ok((departure, *decision)),
    }
}

/// Checks that an unclaimed volume is writable, and that its data exists elsewhere or was
/// discarded.
fn check_data(
    volume: &Volume,
    departure: &Departure,
    decision: Option<ReleaseDecision>,
    catalog: &KnownBackups,
    voters: &Voters,
) -> Result<(), ReleaseBlocker> {
    let contents = volume.contents();
    if volume.is_unwritable() {
        return Err(ReleaseBlocker::Unwritable);
    }
    if decision == Some(ReleaseDecision::Discard) {
        return Ok(());
    }
    if contents.is_unread() {
        return Err(ReleaseBlocker::Unread);
    }
    for copy in &contents.copies {
        check_custody(copy, catalog, voters)?;
    }
    match (decision, &contents.listing) {
        (Some(_), Listing::Listed(_)) => Ok(()),
        (Some(_), _) => Err(ReleaseBlocker::Unread),
        (None, _) if !departure.had_voter => Ok(()),
        (None, _) => voters.check_writes_covered(
            departure.members.iter().map(|member| member.cluster_id),
        ),
    }
}

/// Checks that, as far as is known, the backup, cluster or voters that are recorded as having the
/// copy's writes still have them. Passing this check alone does not permit a deletion.
pub(crate) fn check_custody(
    copy: &DataCopy,
    catalog: &KnownBackups,
    voters: &Voters,
) -> Result<(), ReleaseBlocker> {
    match &copy.custody {
        Custody::Unsaved => Err(ReleaseBlocker::Unsaved),
        Custody::Saving(_) => Err(ReleaseBlocker::BeingSaved),
        Custody::Saved(VolumeBackup { id, .. })
        | Custody::Superseded(Successor::Backup(id)) => match catalog.check(id) {
            Some(BackupCheck::Restorable(_)) => Ok(()),
            Some(BackupCheck::Unconfirmed(_)) => Err(ReleaseBlocker::BackupUnconfirmed),
            Some(BackupCheck::Lost(_) | BackupCheck::Deleted) => {
                Err(ReleaseBlocker::SuccessorLost)
            }
            None => Err(ReleaseBlocker::BackupUnchecked),
        },
        Custody::Superseded(Successor::Cluster(successor)) => {
            match voters.cluster_state {
                ClusterState::Serving(cluster) if cluster == *successor => Ok(()),
                ClusterState::WithoutQuorum(cluster) if cluster == *successor => {
                    Err(ReleaseBlocker::NoQuorum)
                }
                _ => Err(ReleaseBlocker::SuccessorLost),
            }
        }
        Custody::Superseded(Successor::Voters) => {
            voters.check_writes_covered([copy.cluster_id].into_iter())
        }
        Custody::Discarded => Ok(()),
    }
}

#[cfg(test)]
mod search;
#[cfg(test)]
mod tests;
