//! Converts a state of formats 1 to 4. The scheduler's state store calls this, so no pass of the planner meets one.

use std::collections::BTreeMap;

use etcd_launch::{SlotName, SupersededIdentity};
use serde::Deserialize;

use super::{
    Duty, Enrolled, Exchange, Membership, PersistedState, PlaceNotes, Replace,
    STATE_FORMAT, Slot, Slots, TargetId,
};
use crate::model::target::Target;
use crate::model::time::Timestamp;

/// The slots of an earlier state, parsed from the same JSON. They replace those that [`PersistedState`] has read: without its
/// duty, a leaving member of format 1 has the name of its successor, and one of the two is lost.
#[derive(Deserialize)]
pub struct EarlierSlots {
    pods: BTreeMap<SlotName, EarlierSlot>,
}

#[derive(Deserialize)]
struct EarlierSlot {
    #[serde(flatten)]
    slot: Slot,
    #[serde(flatten)]
    notes: PlaceNotes,
    #[serde(flatten)]
    format_1: SlotOfFormat1,
}

impl From<EarlierSlots> for Slots {
    fn from(earlier: EarlierSlots) -> Self {
        let slots = earlier.pods.into_iter().map(|(name, mut stored)| {
            let mut slot = stored.slot;
            slot.note(|notes| *notes = stored.notes);
            if let Membership::Lost { may_return, .. } = &mut slot.membership
                && may_return.is_none()
            {
                *may_return = stored.format_1.may_return.take();
            }
            if slot.duty == Duty::Serve {
                slot.duty = stored.format_1.duty(name);
            }
            (name, slot)
        });
        slots.collect()
    }
}

/// Format 2 has replaced these by the duty and by a field of the membership.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SlotOfFormat1 {
    replace: Option<Replace>,
    not_replaced: Option<String>,
    exchange_asked: Option<Exchange>,
    may_return: Option<Enrolled>,
    leaving_since: Option<Timestamp>,
    stays: bool,
}

impl SlotOfFormat1 {
    fn duty(self, name: SlotName) -> Duty {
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

/// Brings a state of an earlier release, with its [`EarlierSlots`], to [`STATE_FORMAT`]. `targets` are the stored ones.
pub fn convert(state: &mut PersistedState, targets: &BTreeMap<TargetId, Target>) {
    add_launch_configs(state, targets);
    reinstate_members(state, targets);
    state.format = STATE_FORMAT;
}

/// The first records had no launch configurations. Without one, a member would be restarted although nothing has changed.
fn add_launch_configs(state: &mut PersistedState, targets: &BTreeMap<TargetId, Target>) {
    for slot in state.slots.values_mut() {
        if slot.wish.launch_config.is_none()
            && let Some(launch) = &slot.launch
            && let Some(target) = targets.get(&launch.target)
        {
            slot.wish.launch_config = Some(target.launch_config(target.tls));
        }
    }
}

/// Releases before 1.5.0 could give up all members of a formed cluster, after a member list from another etcd.
///
/// etcd never removes its last voter, so that state is wrong. The members start again on their own data, as after
/// a power cut. One that really was removed can neither vote nor lead, and their list then shows that.
fn reinstate_members(state: &mut PersistedState, targets: &BTreeMap<TargetId, Target>) {
    let has_voter = state.slots.values().any(|slot| slot.membership.has_vote());
    if has_voter || !state.cluster.is_formed() {
        return;
    }
    let Some(cluster) = state.cluster.incarnation() else {
        return;
    };
    let cluster_id = cluster.cluster_id;
    let tls_of_target = targets.get(&state.target).map(|target| target.tls);
    for slot in state.slots.values_mut() {
        // Only a voter confirms its position.
        let voter_id = slot.reached.map(|reached| reached.member_id);
        let launched_id = slot.launch.as_ref().and_then(|launch| launch.member_id);
        let tls = slot
            .wish
            .launch_config
            .as_ref()
            .map(|launch_config| launch_config.tls);
        let (Some(member_id), Some(tls), Some(placement), Membership::Absent) = (
            launched_id.or(voter_id),
            tls.or(tls_of_target),
            &slot.placement,
            &slot.membership,
        ) else {
            continue;
        };
        let identity = SupersededIdentity {
            cluster_id,
            member_id,
        };
        if !slot.superseded.remove(&identity) {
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
        slot.membership = if is_voter {
            Membership::Voter(enrolled)
        } else {
            Membership::Learner(enrolled)
        };
        state.unmanaged.clear();
    }
}
