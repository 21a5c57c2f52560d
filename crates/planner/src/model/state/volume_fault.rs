//! What an executor found wrong with a volume at its last look. Each launch looks again.

use etcd_launch::fault::Fault;
use etcd_launch::{Refusal, SlotName};
use serde::{Deserialize, Serialize};

use super::{PersistedState, Placement};
use crate::model::offer::ReservationId;

/// Why etcd cannot start on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeFault {
    /// The member's data is not there. The disk may only be unmounted.
    Missing,
    /// The data is damaged, or older than what the member has acknowledged.
    Damaged,
    /// The file system refuses all changes. A Mesos agent exits if it cannot delete a volume.
    Unwritable,
    /// Any other error, such as a full disk or another member's data.
    Unusable,
}

impl VolumeFault {
    pub(crate) fn of(refusal: &Refusal, fault: Option<Fault>) -> Option<Self> {
        Some(match refusal {
            Refusal::DataMissing { .. } => VolumeFault::Missing,
            Refusal::DataBehind { .. } | Refusal::DataDamaged { .. } => {
                VolumeFault::Damaged
            }
            Refusal::VolumeUnusable { .. } if fault == Some(Fault::UnwritableVolume) => {
                VolumeFault::Unwritable
            }
            Refusal::VolumeUnusable { .. } | Refusal::ForeignData { .. } => {
                VolumeFault::Unusable
            }
            _ => return None,
        })
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            VolumeFault::Missing => "data missing",
            VolumeFault::Damaged => "data damaged or stale",
            VolumeFault::Unwritable => "volume unwritable",
            VolumeFault::Unusable => "volume unusable",
        }
    }
}

impl PersistedState {
    /// The fault of a pod's volume.
    pub fn volume_fault(&self, pod: SlotName) -> Option<VolumeFault> {
        self.fault_of_volume(self.reservation_of(pod)?)
    }

    pub(crate) fn fault_of_volume(&self, id: &ReservationId) -> Option<VolumeFault> {
        self.volume_faults.get(id).copied()
    }

    pub(crate) fn set_volume_fault(&mut self, pod: SlotName, fault: Option<VolumeFault>) {
        if let Some(id) = self.reservation_of(pod).cloned() {
            match fault {
                Some(fault) => self.volume_faults.insert(id, fault),
                None => self.volume_faults.remove(&id),
            };
        }
    }

    /// Whether destroying this volume would make its agent exit.
    pub fn is_unwritable(&self, placement: &Placement) -> bool {
        self.volume_faults.get(&placement.reservation_id)
            == Some(&VolumeFault::Unwritable)
    }

    /// One command releases all retained volumes of a pod. With an unwritable one, only the advice to repair it may name that command.
    pub(crate) fn retains_unwritable_volume(&self, pod: SlotName) -> bool {
        self.releasable().any(|former| {
            former.pod.slot() == pod && self.is_unwritable(&former.placement)
        })
    }

    /// Whether a pod has a member whose data is not known to be gone or unusable.
    pub(crate) fn may_have_data(&self, pod: SlotName) -> bool {
        let slot = self.slots.get(pod);
        slot.is_some_and(|slot| {
            slot.membership.enrolled().is_some() && !slot.notes().host_gone
        }) && self.volume_fault(pod).is_none()
    }

    pub(crate) fn forget_released_volumes(&mut self) {
        self.forget_unread();
        let mut faults = std::mem::take(&mut self.volume_faults);
        faults.retain(|id, _| self.has_reservation(id));
        self.volume_faults = faults;
    }
}
