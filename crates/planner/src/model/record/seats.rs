//! All seats of a service, by their names.

use std::ops::Index;

use etcd_launch::PodIndex;

use super::Seat;

/// A name follows from the seat's pod and duty ([`Seat::name`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seats(Vec<Seat>);

impl Seats {
    /// The seat with this name.
    pub fn get(&self, name: PodIndex) -> Option<&Seat> {
        self.0.iter().find(|seat| seat.name() == name)
    }

    /// The same, mutable.
    pub fn get_mut(&mut self, name: PodIndex) -> Option<&mut Seat> {
        self.0.iter_mut().find(|seat| seat.name() == name)
    }

    /// Whether a seat has this name.
    pub fn has(&self, name: PodIndex) -> bool {
        self.get(name).is_some()
    }

    /// Gives a pod a seat. Returns the one that had the same name.
    pub fn insert(&mut self, pod: PodIndex, mut seat: Seat) -> Option<Seat> {
        seat.pod = pod.successor();
        let former = self.remove(seat.name());
        self.0.push(seat);
        self.0.sort_by_key(Seat::name);
        former
    }

    /// Takes a seat away.
    pub fn remove(&mut self, name: PodIndex) -> Option<Seat> {
        let at = self.names().position(|it| it == name)?;
        Some(self.0.remove(at))
    }

    /// By the numbers of their pods. Those with a successor come last.
    pub fn values(&self) -> std::slice::Iter<'_, Seat> {
        self.0.iter()
    }

    /// The same, mutable.
    pub fn values_mut(&mut self) -> std::slice::IterMut<'_, Seat> {
        self.0.iter_mut()
    }

    /// Their names.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = PodIndex> + Clone {
        self.values().map(Seat::name)
    }

    /// Each with its name.
    pub fn iter(&self) -> impl Iterator<Item = (PodIndex, &Seat)> + Clone {
        self.values().map(|seat| (seat.name(), seat))
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Index<PodIndex> for Seats {
    type Output = Seat;

    fn index(&self, name: PodIndex) -> &Seat {
        self.get(name)
            .unwrap_or_else(|| panic!("no member slot is called {name}"))
    }
}

impl FromIterator<(PodIndex, Seat)> for Seats {
    fn from_iter<All: IntoIterator<Item = (PodIndex, Seat)>>(all: All) -> Self {
        let mut seats = Seats::default();
        for (pod, seat) in all {
            seats.insert(pod, seat);
        }
        seats
    }
}
