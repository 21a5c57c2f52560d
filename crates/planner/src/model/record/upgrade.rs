//! Converts a record of formats 1 to 4. The scheduler's state store calls this, so no pass of the planner meets one.

use std::collections::BTreeMap;

use etcd_launch::{PodIndex, SupersededIdentity};
use serde::Deserialize;

use super::{
    Duty, Enrolled, Exchange, Membership, PlaceNotes, RECORD_FORMAT, Record, Replace,
    Seat, Seats, TargetId,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;

/// The seats of an earlier record, parsed from the same JSON. They replace those that [`Record`] has read: without its
/// duty, a leaving member of format 1 has the name of its successor, and one of the two is lost.
#[derive(Deserialize)]
pub struct EarlierSeats {
    pods: BTreeMap<PodIndex, EarlierSeat>,
}

#[derive(Deserialize)]
struct EarlierSeat {
    #[serde(flatten)]
    seat: Seat,
    #[serde(flatten)]
    notes: PlaceNotes,
    #[serde(flatten)]
    format_1: SeatOfFormat1,
}

impl From<EarlierSeats> for Seats {
    fn from(earlier: EarlierSeats) -> Self {
        let seats = earlier.pods.into_iter().map(|(name, mut stored)| {
            let mut seat = stored.seat;
            seat.note(|notes| *notes = stored.notes);
            if let Membership::Lost { may_return, .. } = &mut seat.membership
                && may_return.is_none()
            {
                *may_return = stored.format_1.may_return.take();
            }
            if seat.duty == Duty::Serve {
                seat.duty = stored.format_1.duty(name);
            }
            (name, seat)
        });
        seats.collect()
    }
}

/// Format 2 has replaced these by the duty and by a field of the membership.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SeatOfFormat1 {
    replace: Option<Replace>,
    not_replaced: Option<String>,
    exchange_asked: Option<Exchange>,
    may_return: Option<Enrolled>,
    leaving_since: Option<Timestamp>,
    stays: bool,
}

impl SeatOfFormat1 {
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

/// Brings a record of an earlier release, with its [`EarlierSeats`], to [`RECORD_FORMAT`]. `targets` are the stored ones.
pub fn convert(record: &mut Record, targets: &BTreeMap<TargetId, Target>) {
    add_recipes(record, targets);
    reinstate_members(record, targets);
    record.format = RECORD_FORMAT;
}

/// The first records had no recipes. Without one, a member would be restarted although nothing has changed.
fn add_recipes(record: &mut Record, targets: &BTreeMap<TargetId, Target>) {
    for seat in record.seats.values_mut() {
        if seat.wish.recipe.is_none()
            && let Some(launch) = &seat.launch
            && let Some(target) = targets.get(&launch.target)
        {
            seat.wish.recipe = Some(target.recipe(target.tls));
        }
    }
}

/// Releases before 1.5.0 could give up all members of a formed cluster, after a member list from another etcd.
///
/// etcd never removes its last voter, so that record is wrong. The members start again on their own data, as after
/// a power cut. One that really was removed can neither vote nor lead, and their list then shows that.
fn reinstate_members(record: &mut Record, targets: &BTreeMap<TargetId, Target>) {
    let has_voter = record.seats.values().any(|seat| seat.membership.has_vote());
    if has_voter || !record.cluster.is_formed() {
        return;
    }
    let Some(cluster) = record.cluster.incarnation() else {
        return;
    };
    let cluster_id = cluster.cluster_id;
    let tls_of_target = targets.get(&record.target).map(|target| target.tls);
    for seat in record.seats.values_mut() {
        // Only a voter confirms its position.
        let voter_id = seat.reached.map(|reached| reached.member_id);
        let launched_id = seat.launch.as_ref().and_then(|launch| launch.member_id);
        let tls = seat.wish.recipe.as_ref().map(|recipe| recipe.tls);
        let (Some(member_id), Some(tls), Some(placement), Membership::Absent) = (
            launched_id.or(voter_id),
            tls.or(tls_of_target),
            &seat.placement,
            &seat.membership,
        ) else {
            continue;
        };
        let identity = SupersededIdentity {
            cluster_id,
            member_id,
        };
        if !seat.superseded.remove(&identity) {
            continue;
        }
        let is_voter = voter_id == Some(member_id);
        let (address, port) = (&placement.address, placement.needs.peer_port);
        let enrolled = Enrolled {
            member_id,
            peer_url: format!("{}://{address}:{port}", tls.peer_scheme()),
            launched: true,
            started: is_voter,
        };
        seat.membership = if is_voter {
            Membership::Voter(enrolled)
        } else {
            Membership::Learner(enrolled)
        };
        record.unmanaged.clear();
    }
}
