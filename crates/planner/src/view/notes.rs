//! What operators should know of members, although nothing waits for it.

use crate::changes::restore::saving;
use crate::health::quorum;
use crate::model::Model;
use crate::model::record::Seat;
use crate::places::placing;

/// A sentence each, for `status`.
pub fn notes(model: &Model) -> Vec<String> {
    let mut notes: Vec<String> = saving::notes(&model.record).collect();
    let unmanaged = model.record.unmanaged.iter();
    notes.extend(unmanaged.map(|member| {
        format!("The cluster has {member}, which the scheduler does not manage")
    }));
    for (name, seat) in model.record.seats.iter() {
        notes.extend(lost_zone(model, seat));
        let Some(placement) = &seat.placement else {
            continue;
        };
        if let Some(launch) = seat.running().filter(|it| it.lent_mem.0 > 0) {
            let (lent, host) = (launch.lent_mem, &placement.hostname);
            notes.push(format!(
                "{name} got {lent} more memory from agent {host} for this start. To release \
                 it, run `pod restart {name}`"
            ));
        }
        if let Some(member) = seat.membership.enrolled().filter(|_| seat.has_moved()) {
            let (address, url) = (&placement.address, &member.peer_url);
            notes.push(format!(
                "The host of {name} has moved to {address}. Other members still call it at {url}"
            ));
        }
    }
    notes
}

/// A pod that is down with its whole zone, and what keeps it from going elsewhere.
fn lost_zone(model: &Model, seat: &Seat) -> Option<String> {
    let (name, record, target) = (seat.name(), &model.record, &model.target);
    let last = record.abandoned.iter().rfind(|old| old.pod == name);
    let domain = seat
        .placement
        .as_ref()
        .or(last.map(|old| &old.placement))?
        .domain
        .as_ref()?;
    let mut agents = model.observed.agents.as_ref()?.values();
    if quorum::fresh_answer(model, name).is_some()
        || agents.any(|agent| agent.domain.as_ref() == Some(domain))
    {
        return None;
    }
    let held = if quorum::may_stop(model, record, name).is_err() {
        format!("{name} cannot move without a quorum. Bring back the zone")
    } else if !placing::may_be_elsewhere(model, record, name, true) {
        format!(
            "node.placement_constraint {} allows {name} on no other agent. Bring back the \
             zone, add an agent, or change that option",
            target.placement
        )
    } else if seat.placement.is_some() && target.replace_after_ms.is_none() {
        format!(
            "{name} waits for it, since service.replace_after is not set. To move the pod, \
             run `pod replace {name}`"
        )
    } else {
        format!("{name} will move to another zone")
    };
    Some(format!(
        "Zone {} is lost: Mesos lists no agent there. {held}",
        domain.zone
    ))
}
