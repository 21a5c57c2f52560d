//! All slots of a service, by their names.

use std::ops::Index;

use etcd_launch::SlotName;

use super::Slot;

/// A name follows from the slot's pod and duty ([`Slot::name`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots(Vec<Slot>);

impl Slots {
    /// The slot with this name.
    pub fn get(&self, name: SlotName) -> Option<&Slot> {
        self.0.iter().find(|slot| slot.name() == name)
    }

    /// The same, mutable.
    pub fn get_mut(&mut self, name: SlotName) -> Option<&mut Slot> {
        self.0.iter_mut().find(|slot| slot.name() == name)
    }

    /// Whether a slot has this name.
    pub fn has(&self, name: SlotName) -> bool {
        self.get(name).is_some()
    }

    /// Gives a pod a slot. Returns the one that had the same name.
    pub fn insert(&mut self, pod: SlotName, mut slot: Slot) -> Option<Slot> {
        slot.pod = pod.pod();
        let former = self.remove(slot.name());
        self.0.push(slot);
        self.0.sort_by_key(Slot::name);
        former
    }

    /// Takes a slot away.
    pub fn remove(&mut self, name: SlotName) -> Option<Slot> {
        let at = self.names().position(|it| it == name)?;
        Some(self.0.remove(at))
    }

    /// By the numbers of their pods. Those with a successor come last.
    pub fn values(&self) -> std::slice::Iter<'_, Slot> {
        self.0.iter()
    }

    /// The same, mutable.
    pub fn values_mut(&mut self) -> std::slice::IterMut<'_, Slot> {
        self.0.iter_mut()
    }

    /// Their names.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = SlotName> + Clone {
        self.values().map(Slot::name)
    }

    /// Each with its name.
    pub fn iter(&self) -> impl Iterator<Item = (SlotName, &Slot)> + Clone {
        self.values().map(|slot| (slot.name(), slot))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Index<SlotName> for Slots {
    type Output = Slot;

    fn index(&self, name: SlotName) -> &Slot {
        self.get(name)
            .unwrap_or_else(|| panic!("no member slot is called {name}"))
    }
}

impl FromIterator<(SlotName, Slot)> for Slots {
    fn from_iter<All: IntoIterator<Item = (SlotName, Slot)>>(all: All) -> Self {
        let mut slots = Slots::default();
        for (pod, slot) in all {
            slots.insert(pod, slot);
        }
        slots
    }
}
