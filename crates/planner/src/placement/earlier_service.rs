//! A state store that is empty by mistake, beside a running service: nothing is reserved
//! and no second cluster is founded before an operator has decided.

use std::collections::BTreeSet;

use crate::model::Model;
use crate::model::offer::{Hostname, ReservationId};
use crate::model::state::PersistedState;
use crate::waiting::WaitingReason;

/// Which agents have reservations of this service that its state does not know, if
/// nothing was ever begun under this state.
pub(crate) fn found(model: &Model, state: &PersistedState) -> Option<WaitingReason> {
    let slots = state.slots().values();
    if state.has_begun() || model.target.new_cluster {
        return None;
    }
    let known: BTreeSet<&ReservationId> = slots
        .filter_map(|slot| Some(&slot.placement()?.reservation_id))
        .collect();
    let agents = model.observed.agents.iter().flatten();
    let strange = agents.filter(|(_, agent)| {
        let mut own = agent.reservations.keys().filter_map(|of| of.id.as_ref());
        own.any(|reservation| !known.contains(reservation))
    });
    let hosts: Vec<Hostname> = strange.map(|(_, it)| it.hostname.clone()).collect();
    (!hosts.is_empty()).then_some(WaitingReason::EarlierService { hosts })
}
