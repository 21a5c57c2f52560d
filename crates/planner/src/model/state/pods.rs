//! The pods of a service, each with one or two member slots.

use std::collections::BTreeMap;
use std::ops::Index;

use etcd_launch::{PodIndex, SlotName};
use serde::{Deserialize, Serialize};

use super::Slot;
use crate::model::time::Timestamp;

/// Identifies a slot for as long as it exists. Its [`SlotName`] changes when it gets or loses a successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotId {
    pod: PodIndex,
    serial: u32,
}

impl SlotId {
    pub fn pod(self) -> PodIndex {
        self.pod
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Pod {
    Single(Box<Slot>),
    /// A new member joins while the old one still serves.
    HandingOver {
        old: Box<Slot>,
        new: Box<Slot>,
    },
    /// Only the old member's slot is left, because a scale-in or an uninstall has removed the new
    /// member's slot first.
    Leaving(Box<Slot>),
}

/// A pod's current slot and its leaving slot, in this order.
type Pair<T> = (Option<T>, Option<T>);

impl Pod {
    fn slots(&self) -> Pair<&Slot> {
        match self {
            Pod::Single(slot) => (Some(slot), None),
            Pod::HandingOver { old, new } => (Some(new), Some(old)),
            Pod::Leaving(old) => (None, Some(old)),
        }
    }

    fn slots_mut(&mut self) -> Pair<&mut Slot> {
        match self {
            Pod::Single(slot) => (Some(slot), None),
            Pod::HandingOver { old, new } => (Some(new), Some(old)),
            Pod::Leaving(old) => (None, Some(old)),
        }
    }
}

fn select_slot<T>((current, leaving): Pair<T>, name: SlotName) -> Option<T> {
    match name {
        SlotName::Current(_) => current,
        SlotName::Leaving(_) => leaving,
    }
}

/// All member slots. Iteration yields the current slots by pod index, and then the leaving slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    pods: BTreeMap<PodIndex, Pod>,
    last_serial: u32,
}

impl Slots {
    pub fn get(&self, name: SlotName) -> Option<&Slot> {
        select_slot(self.pods.get(&name.pod())?.slots(), name)
    }

    pub fn get_mut(&mut self, name: SlotName) -> Option<&mut Slot> {
        select_slot(self.pods.get_mut(&name.pod())?.slots_mut(), name)
    }

    pub fn has(&self, name: SlotName) -> bool {
        self.get(name).is_some()
    }

    /// Returns the current name of the slot with this ID, or `None` if the slot has been removed.
    pub fn name_of(&self, id: SlotId) -> Option<SlotName> {
        let mut slots = self.values();
        slots.find(|slot| slot.id == id).map(Slot::name)
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &Slot> + Clone {
        let pairs = self.pods.values().map(Pod::slots);
        let current = pairs.clone().filter_map(|(current, _)| current);
        current.chain(pairs.filter_map(|(_, leaving)| leaving))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Slot> {
        let (current, leaving): (Vec<_>, Vec<_>) =
            self.pods.values_mut().map(Pod::slots_mut).unzip();
        current.into_iter().chain(leaving).flatten()
    }

    pub fn names(&self) -> impl DoubleEndedIterator<Item = SlotName> + Clone {
        self.values().map(Slot::name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (SlotName, &Slot)> + Clone {
        self.values().map(|slot| (slot.name(), slot))
    }

    pub fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// Inserts `slot` into a pod: as the leaving slot if `slot` has a successor, and otherwise as
    /// the current slot. If this replaces an existing slot, that slot's ID is kept.
    pub fn insert(&mut self, pod: PodIndex, mut slot: Slot) {
        let (mut current, mut leaving) = self.take_pod(pod);
        let position = if slot.replacement.has_successor() {
            &mut leaving
        } else {
            &mut current
        };
        slot.id = position
            .as_ref()
            .map_or_else(|| self.next_id(pod), |former| former.id);
        if let Some(volume) = &mut slot.volume {
            volume.pod = pod;
        }
        *position = Some(Box::new(slot));
        self.put_pod(pod, (current, leaving));
    }

    /// Removes a slot. The pod is removed together with its last slot.
    pub fn remove(&mut self, name: SlotName) -> Option<Slot> {
        let (mut current, mut leaving) = self.take_pod(name.pod());
        let removed = select_slot((Some(&mut current), Some(&mut leaving)), name)?.take();
        self.put_pod(name.pod(), (current, leaving));
        removed.map(|slot| *slot)
    }

    /// Returns a copy of the slots without their volumes' contents and faults, which have no effect
    /// on the offers that the slots need.
    pub(crate) fn without_data(&self) -> Slots {
        let mut slots = self.clone();
        for volume in slots.values_mut().filter_map(|slot| slot.volume.as_mut()) {
            (volume.contents, volume.fault) = Default::default();
        }
        slots
    }

    /// Removes all slots. Their IDs are not used again.
    pub(crate) fn clear(&mut self) {
        self.pods.clear();
    }

    /// Adds a second slot to the pod for a successor, if the pod's member is to be replaced with
    /// the method `JoinFirst`. The old member's slot becomes the leaving slot.
    pub(crate) fn add_successor(&mut self, pod: PodIndex, now: Timestamp) {
        let (mut current, mut leaving) = self.take_pod(pod);
        if leaving.is_none()
            && let Some(old) = &mut current
            && let Some(new) = old.begin_handover(now)
        {
            let id = self.next_id(pod);
            leaving = current.replace(Box::new(Slot { id, ..new }));
        }
        self.put_pod(pod, (current, leaving));
    }

    /// Removes and returns the successor's slot. The old member's slot becomes the pod's current
    /// slot again.
    pub(crate) fn remove_successor(&mut self, pod: PodIndex) -> Option<Slot> {
        let (mut old, new) = match self.take_pod(pod) {
            (Some(new), Some(old)) => (old, new),
            unchanged => {
                self.put_pod(pod, unchanged);
                return None;
            }
        };
        old.end_handover(&new);
        self.put_pod(pod, (Some(old), None));
        Some(*new)
    }

    fn next_id(&mut self, pod: PodIndex) -> SlotId {
        self.last_serial += 1;
        SlotId {
            pod,
            serial: self.last_serial,
        }
    }

    fn take_pod(&mut self, pod: PodIndex) -> Pair<Box<Slot>> {
        match self.pods.remove(&pod) {
            None => (None, None),
            Some(Pod::Single(slot)) => (Some(slot), None),
            Some(Pod::HandingOver { old, new }) => (Some(new), Some(old)),
            Some(Pod::Leaving(old)) => (None, Some(old)),
        }
    }

    fn put_pod(&mut self, index: PodIndex, slots: Pair<Box<Slot>>) {
        let pod = match slots {
            (None, None) => return,
            (Some(slot), None) => Pod::Single(slot),
            (Some(new), Some(old)) => Pod::HandingOver { old, new },
            (None, Some(old)) => Pod::Leaving(old),
        };
        self.pods.insert(index, pod);
    }
}

impl Index<SlotName> for Slots {
    type Output = Slot;

    fn index(&self, name: SlotName) -> &Slot {
        self.get(name)
            .unwrap_or_else(|| panic!("no member slot is called {name}"))
    }
}
