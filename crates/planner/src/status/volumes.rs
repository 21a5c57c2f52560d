//! The list of volumes that operators see: each volume with the release guard's decision on whether
//! it may be destroyed.

use std::collections::BTreeSet;

use etcd_conditions::Remedy;
use etcd_launch::{ClusterId, LogPosition, SlotName};

use crate::changes::volumes::release;
use crate::changes::volumes::retained;
use crate::changes::volumes::save::{self, SaveState};
use crate::health::quorum;
use crate::model::Model;
use crate::model::state::{
    Custody, DataCopy, Listing, Owner, ReleaseDecision, Retention, Successor, Volume,
    VolumeFault,
};
use crate::placement::release_guard::{self, Backups, ReleaseBlocker, Subject, Voters};

/// One volume of the service, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The volume's record in the persisted state.
    pub volume: Volume,
    /// The slot that uses the volume. `None` if its pod has left it.
    pub slot: Option<SlotName>,
    /// All data copies that are known to be on the volume, newest last.
    pub copies: Vec<CopyRow>,
    /// Whether the volume may hold more data than `copies` lists.
    pub is_unread: bool,
    /// The progress of saving the volume with `backup create --retained`.
    pub state: SaveState,
    /// What `backup create --retained` is waiting for, or why it has failed.
    pub detail: Option<String>,
    /// Whether the release guard would allow destroying the volume now, assuming that a listing of
    /// the store confirms its backups.
    pub is_deletable: bool,
    /// Whether the scheduler has asked Mesos to destroy the volume. The volume stays in the
    /// persisted state until offers confirm the destruction.
    pub is_destroyed: bool,
    /// A sentence for operators that says why the volume is kept, or when it will be deleted.
    pub outlook: &'static str,
    /// The command with which an operator can release the volume, if one is needed and possible.
    pub release: Option<Remedy>,
}

/// One member's data on a volume, as operators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRow {
    /// The cluster that the data belongs to, or `None` if that is not known.
    pub cluster_id: Option<ClusterId>,
    /// The last Raft entry of the data, once an executor has reported it.
    pub last_entry: Option<LogPosition>,
    /// What else currently has the writes of this data, such as a backup or the voters. `None` for
    /// the data of the slot's current member.
    pub custody: Option<Custody>,
}

/// Returns all volumes: those of the slots, followed by those that pods have left, oldest first.
#[must_use]
pub fn rows(model: &Model) -> Vec<Row> {
    let row = |volume: &Volume| {
        let state = save::state(model, volume);
        let is_releasable = volume.departure().is_some()
            && release::releasable(model).any(|other| other == volume);
        let is_deletable = matches!(
            release_blocker(model, volume),
            None | Some(ReleaseBlocker::Unproved)
        );
        // The release command is also shown for a volume that its agent no longer offers, because
        // it gives up such a volume too.
        let is_absent = volume
            .departure()
            .is_some_and(|departure| departure.absent_since.is_some());
        let copies = copies(model, volume);
        // An empty result does not count as read, because the reader task may have seen an
        // unmounted disk.
        let is_read = model.inventory.has_read(volume.id()) && !copies.is_empty();
        Row {
            volume: volume.clone(),
            copies,
            is_unread: volume.contents().is_unread()
                && volume.has_unsaved_data()
                && !is_read,
            slot: model.state.slot_with_reservation(volume.id()),
            detail: state
                .failure()
                .map(str::to_owned)
                .or_else(|| save::progress(model, volume)),
            state,
            is_deletable,
            is_destroyed: is_destroyed(model, volume),
            outlook: outlook(model, volume),
            release: (is_releasable && (is_absent || !is_deletable))
                .then(|| retained::release_choice(model, volume.pod().slot()).remedy()),
        }
    };
    model.state.volumes().map(row).collect()
}

/// Whether the scheduler has asked Mesos to destroy the volume, and Mesos has not offered it since.
/// Returns `false` while its agent is away, because the agent may not have received the request.
pub(crate) fn is_destroyed(model: &Model, volume: &Volume) -> bool {
    model.inventory.destroyed_volumes.contains(volume.id())
        && save::is_agent_listed(model, volume)
}

fn copies(model: &Model, volume: &Volume) -> Vec<CopyRow> {
    let copy_row = |copy: &DataCopy| CopyRow {
        cluster_id: known_cluster_id(copy.cluster_id),
        last_entry: copy.found.map(|found| found.log_end),
        custody: Some(match &copy.custody {
            Custody::Superseded(Successor::Voters) => {
                custody_of_former_member(model, volume)
            }
            _ if save::lacks_successor(model, copy) => Custody::Unsaved,
            custody => custody.clone(),
        }),
    };
    let mut copies: Vec<CopyRow> =
        volume.contents().copies.iter().map(copy_row).collect();
    let is_new = |own: &CopyRow| {
        let is_listed = copies
            .iter()
            .any(|copy| own.cluster_id.is_none() || copy.cluster_id == own.cluster_id);
        !is_listed && volume.fault() != Some(VolumeFault::Missing)
    };
    copies.extend(last_member_copy(model, volume).filter(is_new));
    copies
}

/// Returns an entry for the data directory of the volume's current or last member. The persisted
/// state records no copy for that directory until a restore stops the member or a reader task lists
/// the volume.
fn last_member_copy(model: &Model, volume: &Volume) -> Option<CopyRow> {
    let state = &model.state;
    if let Some(name) = state.slot_with_reservation(volume.id()) {
        let slot = &state.slots()[name];
        slot.membership().enrolled()?;
        let found_cluster_id = slot.found_cluster_id();
        if !slot.is_being_compared() {
            return Some(CopyRow {
                cluster_id: found_cluster_id.or(state.cluster().id()),
                last_entry: None,
                custody: None,
            });
        }
        return Some(CopyRow {
            cluster_id: Some(found_cluster_id?),
            last_entry: crate::copies::last_entry(model, name),
            custody: Some(Custody::Unsaved),
        });
    }
    let custody = match volume.owner() {
        Owner::Nobody(_, Some(ReleaseDecision::Discard)) => Custody::Discarded,
        _ if volume.departure()?.had_voter
            && volume.contents().listing == Listing::Known =>
        {
            custody_of_former_member(model, volume)
        }
        _ => return None,
    };
    let clusters: BTreeSet<ClusterId> = volume
        .former_members()
        .filter_map(|member| known_cluster_id(member.cluster_id))
        .collect();
    let cluster_id = match state.formed_cluster_id() {
        Some(current) if clusters.contains(&current) => Some(current),
        _ if clusters.len() == 1 => clusters.first().copied(),
        _ => None,
    };
    Some(CopyRow {
        cluster_id,
        last_entry: None,
        custody: Some(custody),
    })
}

fn custody_of_former_member(model: &Model, volume: &Volume) -> Custody {
    if save::may_have_only_copy(model, volume) {
        Custody::Unsaved
    } else {
        Custody::Superseded(Successor::Voters)
    }
}

fn known_cluster_id(cluster: ClusterId) -> Option<ClusterId> {
    Some(cluster).filter(|cluster| *cluster != ClusterId::UNKNOWN)
}

fn release_blocker(model: &Model, volume: &Volume) -> Option<ReleaseBlocker> {
    let voters = Voters::of(&model.state, quorum::is_confirmed(model));
    let backups = Backups::from_model(model, model.clock);
    release_guard::permit(Subject::Volume(volume), &backups, &voters).err()
}

/// Returns, for each data copy on a slot's volume, why the release guard keeps it. An entry is
/// `None` if the copy may be deleted.
fn copy_release_blockers(model: &Model, volume: &Volume) -> Vec<Option<ReleaseBlocker>> {
    let blocker = |copy| {
        let voters = Voters::of(&model.state, quorum::is_confirmed(model));
        let backups = Backups::from_model(model, model.clock);
        release_guard::permit(Subject::Copy(volume, copy), &backups, &voters).err()
    };
    volume.contents().copies.iter().map(blocker).collect()
}

/// Returns a sentence that explains why a slot's volume keeps replaced data, if the backup store is
/// the cause.
pub(crate) fn store_obstacle(model: &Model, volume: &Volume) -> Option<&'static str> {
    let blockers = copy_release_blockers(model, volume);
    if blockers.contains(&Some(ReleaseBlocker::BackupUnconfirmed)) {
        Some(
            "The volume keeps replaced data until the backup store can be listed and shows its safety backup.",
        )
    } else if blockers.contains(&Some(ReleaseBlocker::SlowStore)) {
        Some(
            "The volume keeps replaced data, since the backup store takes too long to list. A listing confirms a backup only for 60 s from its start.",
        )
    } else {
        None
    }
}

fn outlook_in_slot(model: &Model, volume: &Volume) -> &'static str {
    if let Some(obstacle) = store_obstacle(model, volume) {
        obstacle
    } else if copy_release_blockers(model, volume).contains(&Some(ReleaseBlocker::Spare))
    {
        "The volume keeps the replaced data, since its safety backup is only in the scheduler's sandbox. That data is deleted \
         when the backup's pin ends, or when the member or the next restore needs the space."
    } else if volume.contents().copies.iter().any(DataCopy::is_unsaved) {
        "The volume is in use by its pod. It keeps replaced data until that is saved."
    } else {
        "The volume is in use by its pod."
    }
}

/// Returns a sentence for operators that says why a volume is kept, or when it will be deleted.
pub(crate) fn outlook(model: &Model, volume: &Volume) -> &'static str {
    let Some(departure) = volume.departure() else {
        return outlook_in_slot(model, volume);
    };

    let is_unsaved = save::has_unsaved_data(model, volume);
    match release_blocker(model, volume) {
        _ if volume.is_unwritable() => {
            "The volume is unwritable, and is kept until you release it."
        }
        _ if departure.absent_since.is_some() => "The agent no longer offers the volume.",
        Some(ReleaseBlocker::BeingSaved | ReleaseBlocker::BackupUnchecked) => {
            "The volume is kept until its backup is confirmed."
        }
        Some(ReleaseBlocker::BackupUnconfirmed) => {
            "The volume is kept until the backup store can be listed and shows its backup."
        }
        Some(ReleaseBlocker::SlowStore) => {
            "The volume is kept, since the backup store takes too long to list. A listing confirms a backup only for 60 s from its start."
        }
        Some(ReleaseBlocker::Unproved) => {
            "The volume is deleted when the agent offers it, and a listing of the backup store then shows its backup."
        }
        _ if is_unsaved && volume.is_unowned() => {
            "The volume may have data from before a restore, and is kept until that is saved or you release it by naming its pod in the plan decommission."
        }
        _ if is_unsaved => "The volume may have data that is in no backup, and is kept.",
        _ if model.state.is_held_by_restore(volume) => {
            "The volume is kept until the data from before the restore is saved and the new cluster serves."
        }
        Some(ReleaseBlocker::Retained(Retention::UntilReleased)) => {
            "The volume is kept until you release it."
        }
        Some(ReleaseBlocker::NoQuorum) => {
            "The volume may have the only copy of the data, and is kept until the cluster has a quorum."
        }
        Some(ReleaseBlocker::StillMember) => {
            "The volume is kept until the pod's lost member is removed from the cluster."
        }
        Some(_) => "The volume is kept until all members are healthy without it.",
        None => "The volume is deleted when the agent offers it.",
    }
}
