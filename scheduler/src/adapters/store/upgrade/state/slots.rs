//! Converts the member slots.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::format4::{KeptBack, NO_AGENT, Seat, Updating};
use super::merge;

pub(super) fn convert(seats: BTreeMap<u16, Seat>) -> Value {
    let slots = seats.into_iter();
    slots
        .map(|(number, seat)| (number.to_string(), slot(seat)))
        .collect()
}

fn slot(seat: Seat) -> Value {
    let changed = json!({
        "duty": seat.duty,
        "launch_config": seat.recipe,
        "update": seat.updating.map_or(json!("Idle"), update),
        "update_failure": seat.kept_back.map(update_failure),
        "placement": seat.placement,
        "membership": seat.membership,
        "launch": seat.launch,
        "superseded": seat.superseded,
        "reached": seat.reached,
    });
    merge(seat.unchanged, changed)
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

fn update_failure(failure: KeptBack) -> Value {
    json!({
        "target": failure.target,
        "cause": if failure.why.starts_with(NO_AGENT) { "NoAgent" } else { "Configuration" },
        "why": failure.why,
        "outcome": if failure.went_back { "RolledBack" } else { "Halted" },
    })
}
