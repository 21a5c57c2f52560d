//! The fault that an executor found when it last checked a volume. Each launch repeats the check.

use etcd_launch::fault::Fault;
use etcd_launch::{Refusal, SlotName};
use serde::{Deserialize, Serialize};

use super::PersistedState;

/// Why etcd cannot start on a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeFault {
    /// The member's data is missing from the volume, possibly just because the disk is not mounted.
    Missing,
    /// The data is damaged, or older than what the member has acknowledged.
    Damaged,
    /// The file system refuses all changes. A Mesos agent exits if it cannot delete a volume.
    Unwritable,
    /// Any other error, such as a full disk. In state formats before 6, this variant also covers
    /// `Foreign`.
    Unusable,
    /// The volume holds the data of another member.
    Foreign,
}

impl VolumeFault {
    pub(crate) fn from_refusal(refusal: &Refusal, fault: Option<Fault>) -> Option<Self> {
        Some(match refusal {
            Refusal::DataMissing { .. } => VolumeFault::Missing,
            Refusal::DataBehind { .. } | Refusal::DataDamaged { .. } => {
                VolumeFault::Damaged
            }
            Refusal::VolumeUnusable { .. } if fault == Some(Fault::UnwritableVolume) => {
                VolumeFault::Unwritable
            }
            Refusal::VolumeUnusable { .. } => VolumeFault::Unusable,
            Refusal::ForeignData { .. } => VolumeFault::Foreign,
            _ => return None,
        })
    }

    /// Returns a short description of the fault for operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            VolumeFault::Missing => "data missing",
            VolumeFault::Damaged => "data damaged or stale",
            VolumeFault::Unwritable => "volume unwritable",
            VolumeFault::Unusable | VolumeFault::Foreign => "volume unusable",
        }
    }
}

impl PersistedState {
    pub fn volume_fault(&self, pod: SlotName) -> Option<VolumeFault> {
        self.volume_of(pod)?.fault
    }

    pub(crate) fn set_volume_fault(&mut self, pod: SlotName, fault: Option<VolumeFault>) {
        if let Some(volume) = self
            .slots
            .get_mut(pod)
            .and_then(|slot| slot.volume.as_mut())
        {
            volume.fault = fault;
        }
    }

    /// Whether a pod has a member whose data is not known to be gone or unusable.
    pub(crate) fn may_have_data(&self, pod: SlotName) -> bool {
        let slot = self.slots.get(pod);
        slot.is_some_and(|slot| {
            slot.membership.enrolled().is_some() && !slot.reservation_flags().host_gone
        }) && self.volume_fault(pod).is_none()
    }
}
