//! How slots and former volumes are stored.

use std::collections::BTreeMap;

use etcd_launch::SlotName;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Fate, PersistedState, PlaceNotes, Slot, Slots};

impl PersistedState {
    /// Whether initial members may still restore data with a first raft index.
    pub fn advances_raft_index(&self) -> bool {
        matches!(&self.cluster, super::Cluster::Forming(it) if it.first_raft_index.is_some())
    }
}

#[derive(Serialize, Deserialize)]
struct Stored<Slot> {
    #[serde(flatten)]
    slot: Slot,
    #[serde(flatten)]
    notes: PlaceNotes,
}

impl Serialize for Slots {
    fn serialize<To: Serializer>(&self, to: To) -> Result<To::Ok, To::Error> {
        to.collect_map(self.iter().map(|(name, slot)| {
            let notes = slot.notes();
            (name, Stored { slot, notes })
        }))
    }
}

impl<'de> Deserialize<'de> for Slots {
    fn deserialize<From: Deserializer<'de>>(from: From) -> Result<Self, From::Error> {
        let stored = BTreeMap::<SlotName, Stored<Slot>>::deserialize(from)?;
        let slots = stored.into_iter().map(|(name, stored)| {
            let mut slot = stored.slot;
            slot.note(|notes| *notes = stored.notes);
            (name, slot)
        });
        Ok(slots.collect())
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredFate {
    awaits_approval: bool,
    can_be_missed: bool,
    /// Releases before 2.0.0 did not store why a volume could go, so theirs need a quorum.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_unconditional: bool,
}

impl From<StoredFate> for Fate {
    fn from(stored: StoredFate) -> Self {
        match (stored.awaits_approval, stored.can_be_missed) {
            (true, _) => Fate::KeepForOperator,
            (false, false) => Fate::Keep,
            (false, true) if stored.is_unconditional => Fate::GiveBack,
            (false, true) => Fate::Superseded,
        }
    }
}

impl From<Fate> for StoredFate {
    fn from(fate: Fate) -> Self {
        StoredFate {
            awaits_approval: fate == Fate::KeepForOperator,
            can_be_missed: fate.is_due(),
            is_unconditional: fate == Fate::GiveBack,
        }
    }
}
