//! The one function that says which launch configuration a member is launched with, whatever the reason for the launch.
//!
//! The first row that applies decides.
//!
//! | The member | Gets |
//! |---|---|
//! | has run | its own. Only an update gives it another, when it stops the member |
//! | begins with restored data, while the update has failed | that of the first member that has proved one, like all others of the restore |
//! | is new, while the update has failed | the one to which the failed member has returned, or else its own |
//! | begins with restored data, while the update lacks approval | that of a member which is not updated yet, like all others of the restore |
//! | has fewer resources than the target wants | that of a voter with the same resources |
//! | is new, while a canary awaits approval | that of a voter which is not updated yet |
//! | is any other new one | the target's, or that of the other voters until one of them has the target's etcd |
//!
//! A new member's etcd is never older than that of all other voters, and its TLS stage fits its peer URL.

use etcd_launch::SlotName;

use super::launch_config::{
    failed, lacks_approval, launch_config_of_new_members, not_older_than_others, proven,
    tls_of_new_members,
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
    let chosen = while_update_has_failed(model, state, slot, has_run)
        .or_else(|| restoring_before_approval(model, state))
        .or_else(|| of_same_size(model, state, slot))
        .or_else(|| before_approval(model, state, slot))
        .unwrap_or_else(|| launch_config_of_new_members(model, state));
    let mut chosen = not_older_than_others(state, pod, chosen);
    if !has_run && let Some(member) = member {
        chosen.tls = chosen.tls.at_peer_url(&member.peer_url);
    }
    chosen
}

/// A target that has failed on one member is not tried on new ones.
fn while_update_has_failed(
    model: &Model,
    state: &PersistedState,
    slot: &Slot,
    has_run: bool,
) -> Option<LaunchConfig> {
    let (failed_pod, _) = failed(model, state)?;
    if has_run {
        return None;
    }
    if state.restore_source().is_some() {
        // Members that restore the same backup must not differ.
        let slots = || state.slots().values();
        return slots()
            .find_map(proven)
            .or_else(|| slots().find_map(Slot::launch_config))
            .cloned();
    }
    if slot.updating().is_none()
        && state.cluster().is_formed()
        && let Some(previous) = proven(&state.slots()[failed_pod])
    {
        return Some(for_new_member(model, state, previous));
    }
    slot.launch_config().cloned()
}

/// A restore gives every pod a new member at once, so the target's options would reach all of them unapproved. The
/// update chooses its canary again afterwards.
fn restoring_before_approval(
    model: &Model,
    state: &PersistedState,
) -> Option<LaunchConfig> {
    if state.restore_source().is_none() || !lacks_approval(model, state) {
        return None;
    }
    let is_due = |slot: &&Slot| {
        slot.is_deployed()
            && !state.is_update_forced(slot)
            && !model.target.is_launch_config_of(slot)
    };
    let previous = state.slots().values().filter(is_due).find_map(proven)?;
    Some(for_new_member(model, state, previous))
}

fn of_same_size(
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
    Some(for_new_member(model, state, proven(voter)?))
}

/// Without a canary, the new member becomes it, since the previous options may be why it has not started so far. If
/// several members have the target's options, an operator has approved those before.
fn before_approval(
    model: &Model,
    state: &PersistedState,
    slot: &Slot,
) -> Option<LaunchConfig> {
    // A member that the update moves may be the canary.
    if slot.updating().is_some()
        || !lacks_approval(model, state)
        || !state.cluster().is_formed()
    {
        return None;
    }
    let has_target = |other: &Slot| model.target.is_launch_config_of(other);
    let others = state
        .slots()
        .values()
        .filter(|other| other.name() != slot.name());
    if others.filter(|other| has_target(other)).count() != 1 {
        return None;
    }
    let is_due = |other: &&Slot| {
        other.votes() && !state.is_update_forced(other) && !has_target(other)
    };
    let previous = state.slots().values().filter(is_due).find_map(proven)?;
    Some(for_new_member(model, state, previous))
}

/// Another member's launch configuration, in the TLS stage with which new members join.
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
