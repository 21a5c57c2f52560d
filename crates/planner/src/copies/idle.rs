//! The volumes that may have data and no member, and when a reader is needed for them.

use etcd_launch::PodIndex;

use crate::health::quorum;
use crate::model::Model;
use crate::model::inventory::Inventory;
use crate::model::record::{
    Fate, Lifecycle, Placement, Protection, Record, Seat, SwitchStep,
};

/// A volume whose contents only a reader task can report.
#[derive(Clone, Copy)]
pub(crate) struct IdleVolume<'r> {
    pub(crate) pod: PodIndex,
    pub(crate) placement: &'r Placement,
    /// Whether its pod has left it. Otherwise it waits in a member slot for the next cluster.
    pub(crate) is_retained: bool,
}

pub(crate) fn volumes<'r>(
    record: &'r Record,
    inventory: &Inventory,
) -> impl Iterator<Item = IdleVolume<'r>> {
    let in_slots = record.seats.values().filter(|seat| is_idle(seat));
    let in_slots = in_slots.filter_map(|seat| {
        Some(IdleVolume {
            pod: seat.name(),
            placement: seat.placement.as_ref()?,
            is_retained: false,
        })
    });
    let former = record.abandoned.iter();
    // A release waits for the end of an export.
    let retained = former.filter(|former| {
        let volume = &former.placement.reservation_id;
        former.fate != Fate::GiveBack
            || inventory.is_being_saved(volume)
            || record.protection(volume) == Some(Protection::Unsaved)
    });
    in_slots.chain(retained.map(|former| IdleVolume {
        pod: former.pod,
        placement: &former.placement,
        is_retained: true,
    }))
}

fn is_idle(seat: &Seat) -> bool {
    seat.notes().was_used && seat.membership.enrolled().is_none() && !seat.runs()
}

/// Whether the next cluster may have to start from an idle volume. While a voter has its data, none has more.
pub(crate) fn are_candidates(model: &Model) -> bool {
    let record = &model.record;
    match record.lifecycle() {
        _ if record.uninstall.is_some() => false,
        Lifecycle::Adopting | Lifecycle::AwaitingSource(SwitchStep::Stopped) => true,
        Lifecycle::Running => {
            let voters = quorum::voters(record);
            !voters.into_iter().any(|pod| record.may_have_data(pod))
        }
        _ => false,
    }
}
