//! Collects all known copies of the data from the table of volumes, and from the reports of members
//! and the backup store.

use std::time::Duration;

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{LogPosition, SlotName};

use super::{Access, CopyVolume, KnownCopy, Location, idle};
use crate::health::{links, quorum_loss};
use crate::model::Model;
use crate::model::inventory::{Reader, StoredBackup, StoredBackups};
use crate::model::offer::ReservationId;
use crate::model::state::{self, Holds, Placement, PlacementStage, Slot, VolumeFault};
use crate::model::time::Timestamp;

/// A volume on a listed agent counts as unreadable if no executor has reported it for this long. With its default
/// flags, Mesos has noticed a dead host by then.
pub(crate) const VOLUME_READ_TIMEOUT: Duration = Duration::from_secs(120);

/// The scheduler stops trying to read or save a volume after this many consecutive failures.
pub(crate) const MAX_READER_ATTEMPTS: u32 = 3;

pub(super) fn all_copies(model: &Model) -> Vec<KnownCopy> {
    let state = &model.state;
    let mut copies = Vec::new();
    for slot in state.slots().values() {
        if state.is_adopting() {
            copies.extend(adopted_member_copy(model, slot));
        } else if state.cluster().is_formed() {
            copies.extend(member_copy(model, slot));
        }
        copies.extend(set_aside_in_slot(model, slot));
    }
    for (pod, idle_volume) in idle::volumes(state) {
        if state
            .compared_slot_with_reservation(idle_volume.id())
            .is_none()
        {
            copies.extend(on_idle_volume(model, pod, idle_volume));
        }
    }
    let backups = backup_copies(model, &copies);
    copies.extend(backups);
    copies
}

/// Returns the position of a member's last Raft entry: the end of its WAL as its executor reports
/// it, or else the commit position that its etcd reports.
pub(crate) fn last_entry(model: &Model, pod: SlotName) -> Option<LogPosition> {
    let end_of_wal = model
        .seen(pod)
        .disk_space_report
        .and_then(|report| report.log_end);
    let committed = model.readings(pod).map(|readings| readings.committed());
    end_of_wal.or(committed)
}

fn unidentified_copy(location: Location, access: Access) -> KnownCopy {
    KnownCopy {
        location,
        access,
        cluster: None,
        member: None,
        position: None,
        used_at_ms: None,
        member_count: None,
    }
}

fn with_cluster_info(copy: KnownCopy, holds: Option<Holds>) -> KnownCopy {
    let Some(holds) = holds else {
        return copy;
    };
    KnownCopy {
        cluster: Some(holds.cluster_id),
        used_at_ms: Some(holds.started_ms),
        member_count: holds.members,
        ..copy
    }
}

fn set_aside_copy(volume: CopyVolume, access: Access, kept: &KeptData) -> KnownCopy {
    KnownCopy {
        cluster: Some(kept.owner.cluster_id),
        member: Some(kept.owner.member_id),
        position: Some(kept.log_end),
        ..unidentified_copy(Location::SetAside(volume), with_damage(access, kept))
    }
}

/// Marks a copy as unreadable if its WAL is damaged. No member can start from such a copy, and only
/// a safety backup can extract its database.
fn with_damage(access: Access, kept: &KeptData) -> Access {
    if kept.lacks_wal && access == Access::Readable {
        Access::Unreadable("WAL damaged".to_owned())
    } else {
        access
    }
}

fn copy_volume(pod: SlotName, placement: &Placement, is_retained: bool) -> CopyVolume {
    CopyVolume {
        pod,
        reservation: placement.reservation_id.clone(),
        host: placement.hostname.clone(),
        is_retained,
    }
}

fn has_no_wal(model: &Model, pod: SlotName) -> bool {
    let report = model.seen(pod).disk_space_report;
    report.is_some_and(|report| report.has_no_log)
}

/// Returns the copy of the data that a voter of the current cluster has, or `None` if the slot has
/// no voter or no data.
fn member_copy(model: &Model, slot: &Slot) -> Option<KnownCopy> {
    let (state, pod) = (&model.state, slot.name());
    if !slot.votes() {
        return None;
    }
    let ids = state.ids_of(pod)?;
    let location = Location::InPlace(copy_volume(pod, slot.placement()?, false));
    let is_unreachable = model
        .task(pod)
        .is_none_or(|task| task.state.is_out_of_reach());
    let position = last_entry(model, pod);

    let access = match state.volume_fault(pod) {
        Some(VolumeFault::Missing) => return None,
        _ if links::is_data_deleted(model, pod) => return None,
        _ if slot.reservation_flags().host_gone => Access::Gone,
        Some(fault) => Access::Unreadable(fault.as_str().to_owned()),
        None if is_unreachable => Access::Unreachable,
        // An initial member has no WAL, and thus no data, if its host moved before it had contacted
        // the other members.
        None if has_no_wal(model, pod) => return None,
        None => Access::Readable,
    };
    Some(KnownCopy {
        cluster: Some(ids.cluster_id),
        member: Some(ids.member_id),
        position: position.filter(|_| access == Access::Readable),
        ..unidentified_copy(location, access)
    })
}

/// Returns the copy of the data in a member's slot during an adoption, while the persisted state
/// does not identify the cluster yet.
fn adopted_member_copy(model: &Model, slot: &Slot) -> Option<KnownCopy> {
    let pod = slot.name();
    slot.membership().enrolled()?;
    let location = Location::InPlace(copy_volume(pod, slot.placement()?, false));
    let reported = model
        .inventory
        .member_on(slot.volume()?.id())
        .map(|(member, _)| member);
    let answer = model.readings(pod);
    let member = reported.or(answer.map(|answer| answer.member_id()));

    let is_unreachable = answer.is_none() && quorum_loss::is_host_away(model, pod);
    let access = match model.state.volume_fault(pod) {
        Some(VolumeFault::Missing) => return None,
        _ if slot.reservation_flags().host_gone
            && (is_unreachable || member.is_none()) =>
        {
            Access::Gone
        }
        Some(fault) => Access::Unreadable(fault.as_str().to_owned()),
        None if is_unreachable => Access::Unreachable,
        None if member.is_some() || runs_etcd(model, slot) => Access::Readable,
        None => unreported_access(model, model.state.adopted_at().unwrap_or_default()),
    };
    let position = if has_no_wal(model, pod) {
        Some(LogPosition::default())
    } else {
        last_entry(model, pod)
    };
    let copy = KnownCopy {
        member,
        position: position.filter(|_| access == Access::Readable),
        ..unidentified_copy(location, access)
    };
    Some(with_cluster_info(copy, slot.reservation_flags().holds))
}

fn runs_etcd(model: &Model, slot: &Slot) -> bool {
    let is_unpaused = slot.running().is_some_and(|launch| !launch.paused);
    is_unpaused && slot.paused().is_none() && model.task(slot.name()).is_some()
}

/// Returns the access state of a volume whose agent is up but that no executor has reported yet:
/// `Reading` until the timeout, and `Unreadable` afterwards.
fn unreported_access(model: &Model, wanted_since: Timestamp) -> Access {
    let since = wanted_since.max(model.inventory.last_discovery_at);
    if model.clock.since(since) < VOLUME_READ_TIMEOUT {
        Access::Reading
    } else {
        Access::Unreadable("no executor has started there".to_owned())
    }
}

/// Returns the former members' data that is set aside on a slot's volume. Returns nothing if a
/// reader has listed the idle volume, since `on_idle_volume` covers that case.
fn set_aside_in_slot(model: &Model, slot: &Slot) -> Vec<KnownCopy> {
    let is_read = |persisted_volume: &&state::Volume| {
        idle::is_idle(slot)
            && !slot.is_being_compared()
            && model.inventory.has_read(persisted_volume.id())
    };
    let Some(persisted_volume) = slot.volume().filter(|volume| !is_read(volume)) else {
        return Vec::new();
    };
    let volume = copy_volume(slot.name(), persisted_volume.placement(), false);
    let reported = persisted_volume.contents().reported();
    reported
        .map(|kept| set_aside_copy(volume.clone(), access_in_slot(model, slot), &kept))
        .collect()
}

fn access_in_slot(model: &Model, slot: &Slot) -> Access {
    if slot.reservation_flags().host_gone {
        Access::Gone
    } else if quorum_loss::is_host_away(model, slot.name()) {
        Access::Unreachable
    } else if slot.runs()
        || slot
            .volume()
            .is_some_and(|row| model.inventory.has_read(row.id()))
    {
        Access::Readable
    } else {
        Access::NotRead
    }
}

fn on_idle_volume(
    model: &Model,
    pod: SlotName,
    persisted_volume: &state::Volume,
) -> Vec<KnownCopy> {
    let volume = copy_volume(
        pod,
        persisted_volume.placement(),
        persisted_volume.departure().is_some(),
    );
    let reader = model.inventory.readers.get(&volume.reservation);
    let access = idle_access(model, persisted_volume.placement(), reader);
    let Some(reader) = reader.filter(|reader| reader.has_listed) else {
        let label = cluster_info_from_labels(model, &volume.reservation);
        let copy = unidentified_copy(Location::InPlace(volume), access);
        return vec![with_cluster_info(copy, label)];
    };

    let reported = persisted_volume.contents().reported();
    let mut copies: Vec<KnownCopy> = reported
        .map(|kept| set_aside_copy(volume.clone(), access.clone(), &kept))
        .collect();
    if let Some(holds) = persisted_volume.placement().notes.holds {
        // An export sets the live data directory aside. Keep the time of that data's last start,
        // which the ranking of clusters needs.
        for copy in &mut copies {
            if copy.cluster == Some(holds.cluster_id) {
                copy.used_at_ms = Some(holds.started_ms);
            }
        }
    }
    if let Some((member, holds)) = reader.live_data_member {
        let is_in_place = |copy: &KnownCopy| {
            (copy.cluster, copy.member) == (Some(holds.cluster_id), Some(member))
        };
        // A reader lists the live data directory last, and omits it if its cluster never had a
        // leader.
        let listed = copies.pop_if(|copy| is_in_place(copy));
        let copy = KnownCopy {
            member: Some(member),
            position: Some(LogPosition::default()),
            ..unidentified_copy(Location::InPlace(volume.clone()), access)
        };
        let copy = KnownCopy {
            location: Location::InPlace(volume),
            ..listed.unwrap_or(copy)
        };
        copies.push(with_cluster_info(copy, Some(holds)));
    }
    copies
}

/// Returns the cluster ID and start time from the labels of the Mesos task on a volume. Returns
/// `None` if the persisted state already identifies the cluster.
fn cluster_info_from_labels(model: &Model, volume: &ReservationId) -> Option<Holds> {
    if !model.state.cluster().is_identity_unknown() {
        return None;
    }
    let mut tasks = model.inventory.task_list.tasks().iter();
    let task = tasks.find(|task| task.reservation_id == *volume)?;
    Some(Holds {
        cluster_id: task.cluster_id,
        started_ms: task.started_ms,
        members: None,
    })
}

fn idle_access(model: &Model, placement: &Placement, reader: Option<&Reader>) -> Access {
    if quorum_loss::is_agent_lost(model, &placement.agent_id) {
        let is_gone =
            placement.stage == PlacementStage::GivenUp || placement.notes.host_gone;
        return if is_gone {
            Access::Gone
        } else {
            Access::Unreachable
        };
    }
    match reader {
        Some(reader) if reader.has_listed => Access::Readable,
        _ if !idle::must_be_read(model) => Access::NotRead,
        Some(reader) if reader.failures.in_a_row >= MAX_READER_ATTEMPTS => {
            Access::Unreadable(reader.failures.last.clone().unwrap_or_default())
        }
        Some(reader) => unreported_access(model, reader.needed_since),
        None => Access::Reading,
    }
}

fn backup_copies(model: &Model, on_volumes: &[KnownCopy]) -> Vec<KnownCopy> {
    let StoredBackups::Listed(stored_backups) = &model.inventory.backups else {
        return Vec::new();
    };
    let is_ours = |stored: &&StoredBackup| {
        let cluster = Some(stored.cluster_id);
        cluster == model.state.formed_cluster_id()
            || on_volumes.iter().any(|copy| copy.cluster == cluster)
    };
    let own_installations: Vec<&String> = stored_backups
        .iter()
        .filter(is_ours)
        .flat_map(|stored| &stored.installation)
        .collect();
    // Leave out the backups of other installations. Their clusters never replaced the data on these
    // volumes, so they must not rank as newer.
    let is_foreign = |stored: &StoredBackup| {
        stored.installation.as_ref().is_some_and(|installation| {
            !own_installations.is_empty() && !own_installations.contains(&installation)
        })
    };
    stored_backups
        .iter()
        .filter(|stored| !is_foreign(stored))
        .map(|stored| {
            let error = stored.read_error.clone();
            let access = error.map_or(Access::Readable, Access::Unreadable);
            KnownCopy {
                cluster: Some(stored.cluster_id),
                position: stored.position,
                used_at_ms: stored.served_at_ms,
                ..unidentified_copy(Location::Backup(stored.id.clone()), access)
            }
        })
        .collect()
}
