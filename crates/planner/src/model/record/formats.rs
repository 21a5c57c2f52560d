//! How seats are stored.
//!
//! Format 2 has a duty where format 1 had six fields. All else has stayed in its place. So a record
//! in which every seat just serves is one of format 1, too, and an operator can go back a release.

use std::collections::BTreeMap;

use etcd_launch::PodIndex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    Duty, EndKind, Enrolled, Exchange, Fate, Membership, PlaceNotes, RECORD_FORMAT,
    Record, Replace, Seat, Seats,
};
use crate::model::time::Timestamp;

impl Record {
    /// Whether initial members may still restore data with a first raft index, which releases before 1.1.0 ignore.
    pub fn advances_raft_index(&self) -> bool {
        matches!(&self.cluster, super::Cluster::Forming(it) if it.first_raft_index.is_some())
    }

    /// The oldest format whose readers understand this record.
    pub fn oldest_format(&self) -> u32 {
        let is_new = |seat: &Seat| {
            let end = seat.last_end().map(|end| end.kind);
            seat.is_to_be_replaced()
                || matches!(
                    seat.membership,
                    Membership::Lost {
                        may_return: Some(_),
                        ..
                    }
                )
                || matches!(end, Some(EndKind::TooLittleMemory { .. }))
        };
        match self.seats.values().any(is_new) {
            // Earlier executors would delete the data.
            _ if self.staging.is_some() || self.unsaved().next().is_some() => {
                RECORD_FORMAT
            }
            _ if self.advances_raft_index() => 3,
            true => 2,
            false => 1,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Stored<Seat> {
    #[serde(flatten)]
    seat: Seat,
    #[serde(flatten)]
    notes: PlaceNotes,
    #[serde(flatten, skip_serializing)]
    format_1: Format1,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Format1 {
    replace: Option<Replace>,
    not_replaced: Option<String>,
    exchange_asked: Option<Exchange>,
    may_return: Option<Enrolled>,
    leaving_since: Option<Timestamp>,
    stays: bool,
}

impl Format1 {
    fn duty(self, name: PodIndex) -> Duty {
        let since = self.leaving_since.unwrap_or_default();
        let of_leaving = self.replace.or(Duty::handing_over(since).request());
        match (
            of_leaving.filter(|_| name.is_leaving()),
            self.exchange_asked,
            self.replace,
        ) {
            (Some(asked), ..) if self.stays => Duty::Stay(asked),
            (Some(asked), ..) => Duty::HandOver(asked, since),
            (None, Some(way), asked) => Duty::Leave(way, asked),
            (None, None, Some(asked)) => Duty::Replace(asked),
            (None, None, None) => self.not_replaced.map_or(Duty::Serve, Duty::ServeOn),
        }
    }
}

impl Serialize for Seats {
    fn serialize<To: Serializer>(&self, to: To) -> Result<To::Ok, To::Error> {
        to.collect_map(self.iter().map(|(name, seat)| {
            let (notes, format_1) = (seat.notes(), Format1::default());
            (
                name,
                Stored {
                    seat,
                    notes,
                    format_1,
                },
            )
        }))
    }
}

impl<'de> Deserialize<'de> for Seats {
    fn deserialize<From: Deserializer<'de>>(from: From) -> Result<Self, From::Error> {
        let stored = BTreeMap::<PodIndex, Stored<Seat>>::deserialize(from)?;
        let seats = stored.into_iter().map(|(name, mut stored)| {
            let mut seat = stored.seat;
            seat.note(|notes| *notes = stored.notes);
            if let Membership::Lost {
                may_return: it @ None,
                ..
            } = &mut seat.membership
            {
                *it = stored.format_1.may_return.take();
            }
            if seat.duty == Duty::Serve {
                seat.duty = stored.format_1.duty(name);
            }
            (name, seat)
        });
        Ok(seats.collect())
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
