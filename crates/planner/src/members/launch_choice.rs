//! Chooses the launch configuration of a member. Every launch uses this one function, whatever its
//! reason.
//!
//! The first row that applies decides.
//!
//! | The member | Gets |
//! |---|---|
//! | has run before | its own configuration. Only an update changes that, when it stops the member |
//! | starts with restored data, and the update has failed | the first configuration with which a member has served, like all members of the restore |
//! | is new, and the update has failed | the configuration to which the failed member was rolled back, or else its own |
//! | starts with restored data, and the update lacks approval | the configuration of a member that is not updated yet, like all members of the restore |
//! | has fewer resources than the target asks for | the configuration of a voter with the same resources |
//! | is new, and a canary awaits approval | the configuration of a voter that is not updated yet |
//! | is new, in any other case | the target's configuration, or the other voters' until one of them has the target's etcd version |
//!
//! A new member's etcd is never older than that of all other voters, and its TLS stage matches the
//! scheme of its peer URL.

use etcd_launch::SlotName;

use super::launch_config::{
    failed_update_pod, lacks_approval, last_working_config, launch_config_of_new_members,
    tls_of_new_members, with_compatible_etcd_version,
};
use crate::model::Model;
use crate::model::state::{PersistedState, Slot};
use crate::model::target::LaunchConfig;

pub(crate) fn choose(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
) -> LaunchConfig {
    let slot = &state.slots()[pod];
    let member = slot.membership().enrolled();
    let has_run = member.is_some_and(|member| member.started);
    if has_run && let Some(own) = slot.launch_config() {
        return own.clone();
    }
    let chosen = config_after_failed_update(model, state, slot, has_run)
        .or_else(|| config_for_unapproved_restore(model, state))
        .or_else(|| config_of_voter_with_same_resources(model, state, slot))
        .or_else(|| config_during_canary(model, state, slot))
        .unwrap_or_else(|| launch_config_of_new_members(model, state));
    let mut chosen = with_compatible_etcd_version(state, pod, chosen);
    if !has_run && let Some(member) = member {
        chosen.tls = chosen.tls.at_peer_url(&member.peer_url);
    }
    chosen
}

/// Chooses the launch configuration of a new member while an update has failed, so that the failed
/// target is not tried on new members. `None` if no update has failed or the member has run before.
fn config_after_failed_update(
    model: &Model,
    state: &PersistedState,
    slot: &Slot,
    has_run: bool,
) -> Option<LaunchConfig> {
    let (failed_pod, _) = failed_update_pod(model, state)?;
    if has_run {
        return None;
    }
    if state.restore_source().is_some() {
        // All members that restore the same backup must get the same launch configuration.
        let slots = || state.slots().values();
        return slots()
            .find_map(last_working_config)
            .or_else(|| slots().find_map(Slot::launch_config))
            .cloned();
    }
    if slot.update_attempt().is_none()
        && state.cluster().is_formed()
        && let Some(previous) = last_working_config(&state.slots()[failed_pod])
    {
        return Some(for_new_member(model, state, previous));
    }
    slot.launch_config().cloned()
}

/// Returns the previous launch configuration for the members of a restore, while a canary update
/// still lacks approval.
///
/// A restore gives every pod a new member at once, so the target's options would otherwise reach
/// all members without approval. The update chooses a new canary after the restore.
fn config_for_unapproved_restore(
    model: &Model,
    state: &PersistedState,
) -> Option<LaunchConfig> {
    if state.restore_source().is_none() || !lacks_approval(model, state) {
        return None;
    }
    let awaits_update = |slot: &&Slot| {
        slot.is_deployed()
            && !state.is_update_forced(slot)
            && !model.target.is_launch_config_of(slot)
    };
    let previous = state
        .slots()
        .values()
        .filter(awaits_update)
        .find_map(last_working_config)?;
    Some(for_new_member(model, state, previous))
}

fn config_of_voter_with_same_resources(
    model: &Model,
    state: &PersistedState,
    slot: &Slot,
) -> Option<LaunchConfig> {
    let needs = slot.placement()?.needs;
    if needs == model.target.needs || !state.cluster().is_formed() {
        return None;
    }
    let mut voters = state.slots().values().filter(|slot| slot.votes());
    let voter = voters.find(|voter| {
        voter
            .placement()
            .is_some_and(|placement| placement.needs == needs)
    })?;
    Some(for_new_member(model, state, last_working_config(voter)?))
}

/// Returns the previous launch configuration for a new member, while exactly one other member, the
/// canary, has the target's configuration and awaits approval.
///
/// If there is no canary yet, this returns `None` and the new member becomes the canary, since the
/// previous options may be the reason why it has not started so far. If several members have the
/// target's options, an operator has already approved them.
fn config_during_canary(
    model: &Model,
    state: &PersistedState,
    slot: &Slot,
) -> Option<LaunchConfig> {
    // A member that the update is moving to another reservation may itself be the canary.
    if slot.update_attempt().is_some()
        || !lacks_approval(model, state)
        || !state.cluster().is_formed()
    {
        return None;
    }
    let has_target_config = |other: &Slot| model.target.is_launch_config_of(other);
    let others = state
        .slots()
        .values()
        .filter(|other| other.name() != slot.name());
    if others.filter(|other| has_target_config(other)).count() != 1 {
        return None;
    }
    let awaits_update = |other: &&Slot| {
        other.votes() && !state.is_update_forced(other) && !has_target_config(other)
    };
    let previous = state
        .slots()
        .values()
        .filter(awaits_update)
        .find_map(last_working_config)?;
    Some(for_new_member(model, state, previous))
}

/// Returns a copy of another member's launch configuration, with the TLS stage in which new members
/// join.
fn for_new_member(
    model: &Model,
    state: &PersistedState,
    config: &LaunchConfig,
) -> LaunchConfig {
    LaunchConfig {
        tls: tls_of_new_members(model, state),
        ..config.clone()
    }
}
