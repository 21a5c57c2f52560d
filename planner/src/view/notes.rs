//! What operators should know of members, although nothing waits for it.

use crate::model::Model;

/// A sentence each, for `status`.
pub fn notes(model: &Model) -> Vec<String> {
    let mut notes = Vec::new();
    for (name, seat) in model.record.seats.iter() {
        let Some(placement) = &seat.placement else {
            continue;
        };
        if let Some(launch) = seat.running().filter(|it| it.lent_mem.0 > 0) {
            let (lent, host) = (launch.lent_mem, &placement.hostname);
            notes.push(format!(
                "{name} got {lent} more memory from agent {host} for this start. To give it \
                 back, run `pod restart {name}`"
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
