//! Converts the member slots.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::format4::{
    INITIATORS, LEAVING, Membership, NO_AGENT, OldReplacement, OldSlot, OldUpdateFailure,
    REPLACE_CAUSES, Updating,
};
use super::merge;
use super::volumes::Sources;

pub(super) fn convert(old_slots: BTreeMap<u16, OldSlot>, volumes: &Sources<'_>) -> Value {
    // Converted slots use their old `u16` key as their serial number, and a restore may still refer
    // to a slot that is gone. New serials therefore start above every possible key.
    let last_serial = u16::MAX;
    let mut pods = Map::new();
    // The keys are sorted, so a pod's current slot comes before the slot of its leaving member.
    for (number, old_slot) in old_slots {
        let (key, slot) = (
            (number % LEAVING).to_string(),
            slot(number, old_slot, volumes),
        );
        let pod = match pods.remove(&key) {
            Some(current) => {
                json!({"HandingOver": {"old": slot, "new": current["Single"]}})
            }
            None if number >= LEAVING => json!({"Leaving": slot}),
            None => json!({"Single": slot}),
        };
        pods.insert(key, pod);
    }
    json!({"pods": pods, "last_serial": last_serial})
}

/// Returns the `SlotId`, as JSON, of the slot that was stored under the key `number`.
pub(super) fn slot_id(number: u16) -> Value {
    json!({"pod": number % LEAVING, "serial": number})
}

pub(super) fn initiator(by: &str) -> Value {
    match INITIATORS.iter().find(|(text, _)| *text == by) {
        Some((_, variant)) => json!(variant),
        None => json!({"Operator": by}),
    }
}

fn slot(number: u16, old_slot: OldSlot, volumes: &Sources<'_>) -> Value {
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
        "volume": old_slot.placement.map(|placement| volumes.in_slot(number % LEAVING, placement, notes)),
        "deployed": old_slot.deployed,
        "membership": membership(old_slot.membership),
        "superseded": old_slot.superseded,
        "reached": old_slot.reached,
        "launch": old_slot.launch,
        "launch_config": old_slot.recipe,
        "restart": old_slot.restart_asked.then_some(restart),
        "paused": old_slot.paused.map(|it| json!({"by": initiator(&it.by), "since": it.since})),
        "replacement": replacement(old_slot.duty),
        "update": old_slot.updating.map_or(json!("Idle"), update),
        "update_failure": old_slot.kept_back.map(update_failure),
    });
    merge(old_slot.unchanged, changed)
}

fn membership(membership: Membership) -> Value {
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

fn replacement(old: OldReplacement) -> Value {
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

fn update(updating: Updating) -> Value {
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

fn update_failure(failure: OldUpdateFailure) -> Value {
    json!({
        "target": failure.target,
        "cause": if failure.why.starts_with(NO_AGENT) { "NoAgent" } else { "Configuration" },
        "why": failure.why,
        "outcome": if failure.went_back { "RolledBack" } else { "Halted" },
    })
}
