//! Warnings for command previews about how clients are affected when members stop or move to other
//! hosts.

use std::collections::BTreeSet;

use etcd_launch::SlotName;

use crate::health::quorum;
use crate::model::Model;
use crate::model::state::{PersistedState, Slot};
use crate::model::target::Network;
use crate::waiting::RENEWS_LEASES;

/// Returns the `host:port` at which clients reach a voter. Returns `None` on a virtual network,
/// where the name moves with the pod.
fn address(slot: &Slot) -> Option<String> {
    if !slot.votes() {
        return None;
    }
    let placement = slot.placement()?;
    let is_on_host_network = !matches!(placement.network, Some(Network::Virtual(_)));
    // The address is empty if the member was found on an unreachable agent.
    (is_on_host_network && !placement.address.is_empty())
        .then(|| format!("{}:{}", placement.address, placement.needs.client_port))
}

/// Returns the members' addresses that clients presumably use: those from before any moves that
/// still work. If none of them works, clients must have been given the current addresses.
fn addresses_known_to_clients(state: &PersistedState) -> BTreeSet<String> {
    let current: BTreeSet<String> = state.slots().values().filter_map(address).collect();
    match &current & state.client_addresses() {
        none if none.is_empty() => current,
        still_valid => still_valid,
    }
}

/// Persists the addresses that clients know while a member is about to move, so that later previews
/// can warn before the last of them goes away.
pub(crate) fn record_client_addresses(state: &mut PersistedState) {
    if state.slots().values().any(|it| {
        it.votes() && (it.is_to_be_replaced() || it.reservation_flags().host_gone)
    }) {
        state.set_client_addresses(addresses_known_to_clients(state));
    }
}

/// Returns a sentence to append to the preview of a command that stops these pods' members, if one
/// of them is the leader. Otherwise returns an empty string.
pub(super) fn stop_warning(
    model: &Model,
    mut pods: impl Iterator<Item = SlotName>,
) -> String {
    if pods.any(|pod| quorum::leads(model, &model.state, pod)) {
        format!(" {RENEWS_LEASES}")
    } else {
        String::new()
    }
}

/// Sentences to append to the preview of a command that moves these pods.
pub(super) fn move_warning(
    state: &PersistedState,
    pods: impl IntoIterator<Item = SlotName>,
) -> String {
    let retired: Vec<String> = pods
        .into_iter()
        .filter_map(|pod| address(state.slots().get(pod)?))
        .collect();
    let list = retired.join(", ");
    if retired.is_empty() {
        String::new()
    } else if addresses_known_to_clients(state)
        .iter()
        .all(|it| retired.contains(it))
    {
        format!(
            " WARNING: {list} is the last of the addresses that clients had before members moved. Clients with that \
             fixed list lose the cluster. Give them the output of `endpoints api` first, or a stable address."
        )
    } else {
        format!(
            " Clients: the address {list} goes away when its member moves. Update fixed lists afterwards from `endpoints api`."
        )
    }
}
