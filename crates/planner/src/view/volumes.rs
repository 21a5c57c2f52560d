//! The table of volumes as operators see it: each row with the release guard's answer.

use etcd_conditions::Remedy;
use etcd_launch::{ClusterId, LogPosition, SlotName};
use std::collections::BTreeSet;

use super::kept_volumes;
use crate::changes::volumes::release;
use crate::changes::volumes::save::{self, VolumeState};
use crate::health::quorum;
use crate::model::Model;
use crate::model::state::{
    Custody, DataCopy, Decision, Listing, Owner, Retention, Successor, Volume,
};
use crate::places::release_guard::{self, Hold, Subject, Voters};

/// One volume of the service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// What the state has of it.
    pub volume: Volume,
    /// The slot that has it. `None` if its pod has left it.
    pub slot: Option<SlotName>,
    /// All data that is known to be on it, the newest last.
    pub copies: Vec<ShownCopy>,
    /// How far `backup create --retained` is.
    pub state: VolumeState,
    /// What that save waits for, or why it has failed.
    pub detail: Option<String>,
    /// Whether the release guard would let it go now.
    pub is_deletable: bool,
    /// Why it stays, or when it goes.
    pub outlook: &'static str,
    /// How an operator releases it.
    pub release: Option<Remedy>,
}

/// The data of one member, with the custody that holds now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownCopy {
    /// `None` if it is not known.
    pub cluster_id: Option<ClusterId>,
    /// Its last Raft entry, once an executor has reported that.
    pub last_entry: Option<LogPosition>,
    /// `None` for the data of the slot's current member.
    pub custody: Option<Custody>,
}

/// All volumes: those of the slots, and then those that pods have left, the oldest first.
#[must_use]
pub fn rows(model: &Model) -> Vec<Row> {
    let row = |volume: &Volume| {
        let state = save::state(model, volume);
        let is_releasable = volume.departure().is_some()
            && release::releasable(model).any(|other| other == volume);
        Row {
            volume: volume.clone(),
            copies: copies(model, volume),
            slot: model.state.slot_with(volume.id()),
            detail: state
                .failure()
                .map(str::to_owned)
                .or_else(|| save::progress(model, volume)),
            state,
            is_deletable: hold(model, volume).is_none(),
            outlook: outlook(model, volume),
            release: is_releasable
                .then(|| kept_volumes::release_remedy(model, volume.pod().slot())),
        }
    };
    model.state.volumes().map(row).collect()
}

fn copies(model: &Model, volume: &Volume) -> Vec<ShownCopy> {
    let known = |cluster: ClusterId| {
        Some(cluster).filter(|cluster| *cluster != ClusterId::UNKNOWN)
    };
    let contents = volume.contents();
    let shown = |copy: &DataCopy| ShownCopy {
        cluster_id: known(copy.cluster_id),
        last_entry: copy.found.map(|found| found.log_end),
        custody: Some(if save::has_lost_successor(model, copy) {
            Custody::Unsaved
        } else {
            copy.custody.clone()
        }),
    };
    let mut copies: Vec<ShownCopy> = contents.copies.iter().map(shown).collect();

    // The table has no copy for the data directory of a member, until a restore stops that or a reader lists it.
    let state = &model.state;
    let (cluster, custody) = match (volume.owner(), state.slot_with(volume.id())) {
        (_, Some(slot))
            if !state.slots()[slot].is_being_compared()
                && state.slots()[slot].membership().enrolled().is_some() =>
        {
            (state.cluster().id(), None)
        }
        (Owner::Nobody(_, Some(Decision::Discard)), _) => {
            (None, Some(Custody::Discarded))
        }
        (Owner::Pod(left, _) | Owner::Nobody(left, _), _)
            if left.had_voter && contents.listing == Listing::Known =>
        {
            let clusters: BTreeSet<ClusterId> = volume
                .former_members()
                .map(|member| member.cluster_id)
                .collect();
            let only = clusters.first().copied().filter(|_| clusters.len() == 1);
            let newest = state
                .known_cluster()
                .filter(|cluster| clusters.contains(cluster))
                .or(only);
            let is_superseded = !save::may_have_only_copy(model, volume);
            (
                newest,
                Some(if is_superseded {
                    Custody::Superseded(Successor::Voters)
                } else {
                    Custody::Unsaved
                }),
            )
        }
        _ => return copies,
    };
    let cluster_id = cluster.and_then(known);
    if copies.is_empty()
        || cluster_id.is_some() && copies.iter().all(|copy| copy.cluster_id != cluster_id)
    {
        copies.push(ShownCopy {
            cluster_id,
            last_entry: None,
            custody,
        });
    }
    copies
}

fn hold(model: &Model, volume: &Volume) -> Option<Hold> {
    let voters = Voters::of(&model.state, quorum::is_confirmed(model));
    release_guard::permit(
        Subject::Volume(volume),
        &model.inventory.backup_checks,
        &voters,
    )
    .err()
}

/// Why a volume stays, or when it goes.
pub(crate) fn outlook(model: &Model, volume: &Volume) -> &'static str {
    let Some(departure) = volume.departure() else {
        return "The volume is in use by its pod.";
    };

    let is_unsaved = save::has_unsaved_data(model, volume);
    match hold(model, volume) {
        _ if volume.is_unwritable() => {
            "The volume is unwritable, and is kept until you release it."
        }
        _ if departure.absent_since.is_some() => "The agent no longer offers the volume.",
        Some(Hold::BeingSaved | Hold::BackupUnchecked) => {
            "The volume is kept until its backup is confirmed."
        }
        _ if is_unsaved && volume.is_unowned() => {
            "The volume may have data from before a restore, and is kept until that is saved or you release it by naming its pod in the plan decommission."
        }
        _ if is_unsaved => "The volume may have data that is in no backup, and is kept.",
        _ if model.state.is_held_by_restore(volume) => {
            "The volume is kept until the data from before the restore is saved and the new cluster serves."
        }
        Some(Hold::Retained(Retention::UntilReleased)) => {
            "The volume is kept until you release it."
        }
        Some(Hold::NoQuorum) => {
            "The volume may have the only copy of the data, and is kept until the cluster has a quorum."
        }
        Some(Hold::StillMember) => {
            "The volume is kept until the pod's lost member is removed from the cluster."
        }
        Some(_) => "The volume is kept until all members are healthy without it.",
        None => "The volume is deleted when the agent offers it.",
    }
}
