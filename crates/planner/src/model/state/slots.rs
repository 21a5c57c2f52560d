//! All slots of a service, by their names.

use std::ops::Index;

use etcd_launch::PodIndex;

use super::Slot;

/// A name follows from the slot's pod and duty ([`Slot::name`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slots(Vec<Slot>);

impl Slots {
    /// The slot with this name.
    pub fn get(&self, name: PodIndex) -> Option<&Slot> {
        self.0.iter().find(|slot| slot.name() == name)
    }

    /// The same, mutable.
    pub fn get_mut(&mut self, name: PodIndex) -> Option<&mut Slot> {
        self.0.iter_mut().find(|slot| slot.name() == name)
    }

    /// Whether a slot has this name.
    pub fn has(&self, name: PodIndex) -> bool {
        self.get(name).is_some()
    }

    /// Gives a pod a slot. Returns the one that had the same name.
    pub fn insert(&mut self, pod: PodIndex, mut slot: Slot) -> Option<Slot> {
        slot.pod = pod.successor();
        let former = self.remove(slot.name());
        self.0.push(slot);
        self.0.sort_by_key(Slot::name);
        former
    }

    /// Takes a slot away.
    pub fn remove(&mut self, name: PodIndex) -> Option<Slot> {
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
    pub fn names(&self) -> impl DoubleEndedIterator<Item = PodIndex> + Clone {
        self.values().map(Slot::name)
    }

    /// Each with its name.
    pub fn iter(&self) -> impl Iterator<Item = (PodIndex, &Slot)> + Clone {
        self.values().map(|slot| (slot.name(), slot))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Index<PodIndex> for Slots {
    type Output = Slot;

    fn index(&self, name: PodIndex) -> &Slot {
        self.get(name)
            .unwrap_or_else(|| panic!("no member slot is called {name}"))
    }
}

impl FromIterator<(PodIndex, Slot)> for Slots {
    fn from_iter<All: IntoIterator<Item = (PodIndex, Slot)>>(all: All) -> Self {
        let mut slots = Slots::default();
        for (pod, slot) in all {
            slots.insert(pod, slot);
        }
        slots
    }
}
