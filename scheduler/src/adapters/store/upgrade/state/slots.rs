//! Converts the member slots.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::format4::{
    INITIATORS, LEAVING_KEY_OFFSET, Membership, NO_AGENT_MESSAGE, OldReplacement,
    OldSlot, OldUpdateFailure, REPLACE_CAUSES, Updating,
};
use super::merge;
use super::volumes::VolumeSources;

pub(super) fn convert(
    old_slots: BTreeMap<u16, OldSlot>,
    volumes: &VolumeSources<'_>,
) -> Value {
    // Converted slots use their old `u16` key as their serial number, and a restore may still refer
    // to a slot that is gone. New serials therefore start above every possible key.
    let last_serial = u16::MAX;
    let mut pods = Map::new();
    // The keys are sorted, so a pod's current slot comes before the slot of its leaving member.
    for (number, old_slot) in old_slots {
        let (key, slot) = (
            (number % LEAVING_KEY_OFFSET).to_string(),
            convert_slot(number, old_slot, volumes),
        );
        let pod = match pods.remove(&key) {
            Some(current) => {
                json!({"HandingOver": {"old": slot, "new": current["Single"]}})
            }
            None if number >= LEAVING_KEY_OFFSET => json!({"Leaving": slot}),
            None => json!({"Single": slot}),
        };
        pods.insert(key, pod);
    }
    json!({"pods": pods, "last_serial": last_serial})
}

/// Returns the `SlotId`, as JSON, of the slot that was stored under the key `number`.
pub(super) fn slot_id(number: u16) -> Value {
    json!({"pod": number % LEAVING_KEY_OFFSET, "serial": number})
}

pub(super) fn convert_initiator(by: &str) -> Value {
    match INITIATORS.iter().find(|(text, _)| *text == by) {
        Some((_, variant)) => json!(variant),
        None => json!({"Operator": by}),
    }
}

fn convert_slot(number: u16, old_slot: OldSlot, volumes: &VolumeSources<'_>) -> Value {
    let notes = json!({
        "was_used": old_slot.place_was_used,
        "host_gone": old_slot.host_gone,
        "left_for": old_slot.left_for,
        "holds": old_slot.holds,
    });
    let restart = if old_slot.restart_forced {
        "Forced"
    } else {
        "Normal"
    };
    let changed = json!({
        "id": slot_id(number),
        "volume": old_slot.placement.map(|placement| volumes.convert_slot_volume(number % LEAVING_KEY_OFFSET, placement, notes)),
        "deployed": old_slot.deployed,
        "membership": convert_membership(old_slot.membership),
        "superseded": old_slot.superseded,
        "reached": old_slot.reached,
        "launch": old_slot.launch,
        "launch_config": old_slot.recipe,
        "restart": old_slot.restart_asked.then_some(restart),
        "paused": old_slot.paused.map(|it| json!({"by": convert_initiator(&it.by), "since": it.since})),
        "replacement": convert_replacement(old_slot.duty),
        "update": old_slot.updating.map_or(json!("Idle"), convert_update),
        "update_failure": old_slot.kept_back.map(convert_update_failure),
    });
    merge(old_slot.unchanged, changed)
}

fn convert_membership(membership: Membership) -> Value {
    match membership {
        Membership::Absent => json!("Absent"),
        Membership::Founder(member) => json!({"InitialMember": member}),
        Membership::Adding { peer_url } => json!({"Adding": {"peer_url": peer_url}}),
        Membership::Learner(member) => json!({"Learner": member}),
        Membership::Voter(member) => json!({"Voter": member}),
        Membership::Lost {
            member_id,
            why,
            may_return,
        } => {
            let why = match REPLACE_CAUSES.iter().find(|(text, _)| *text == why) {
                Some((_, cause)) => json!({"Replaced": cause}),
                None => json!({"Unusable": why}),
            };
            json!({"Lost": {"member_id": member_id, "why": why, "may_return": may_return}})
        }
    }
}

fn convert_replacement(old: OldReplacement) -> Value {
    match old {
        OldReplacement::Serve => json!("Idle"),
        OldReplacement::ServeOn(why) => json!({"GivenUp": why}),
        OldReplacement::Replace(request) => json!({"Requested": request}),
        OldReplacement::Leave(method, request) => {
            json!({"MethodChosen": [method, request]})
        }
        OldReplacement::HandOver(request, since) => {
            json!({"HandingOver": [request, since]})
        }
        OldReplacement::Stay(request) => json!({"Cancelling": request}),
    }
}

fn convert_update(updating: Updating) -> Value {
    let variant = if updating.moves {
        "Moving"
    } else {
        "Restarting"
    };
    json!({variant: {
        "since": updating.since,
        "generation": updating.generation,
        "previous_config": updating.from,
        "previous_needs": updating.needs,
    }})
}

fn convert_update_failure(failure: OldUpdateFailure) -> Value {
    json!({
        "target": failure.target,
        "cause": if failure.why.starts_with(NO_AGENT_MESSAGE) { "NoAgent" } else { "Configuration" },
        "why": failure.why,
        "outcome": if failure.went_back { "RolledBack" } else { "Halted" },
    })
}
