//! `service.allow_scale_in` protects voters and their data. A growth that has added none is taken back without it.

use etcd_config::{Asked, Change, Options, Refusal, judge_change};
use etcd_planner::PersistedState;

/// Validates a change of options. Without a `state`, every smaller `node.count` needs the permission.
pub(super) fn validate_change(
    old: &Options,
    new: &Options,
    asked: Asked,
    state: Option<&PersistedState>,
) -> Result<Vec<Change>, Vec<Refusal>> {
    let mut validated = new.clone();
    if state.is_some_and(|state| removes_no_voter(state, new.node.count.get())) {
        validated.service.allow_scale_in = true;
    }
    judge_change(old, &validated, asked)?;
    Ok(etcd_config::changes(old, new))
}

/// Until the cluster has formed, or while its volumes are compared, the state does not say who votes.
pub(super) fn removes_no_voter(state: &PersistedState, count: u64) -> bool {
    let mut surplus = state
        .slots()
        .values()
        .filter(|slot| u64::from(slot.pod().0) >= count);
    state.cluster().is_formed()
        && !state.cluster().is_unknown()
        && surplus.all(|slot| !slot.is_deployed() && !slot.membership().has_vote())
}

#[cfg(test)]
mod tests {

    use etcd_planner::model::state::Slot;

    use super::*;
    use crate::samples;

    #[test]
    fn only_the_removal_of_a_voter_needs_the_permission() {
        let with_count = |count: u64| {
            let mut options = samples::options();
            options.node.count = count.try_into().unwrap();
            options
        };
        let mut state = samples::formed_state();
        state
            .edit_slots()
            .insert(etcd_launch::PodIndex(3), Slot::default());
        let shrink_to = |count, state| {
            validate_change(&with_count(5), &with_count(count), Asked::AtStart, state)
        };
        assert_eq!(shrink_to(3, Some(&state)).unwrap().len(), 1);
        assert!(shrink_to(1, Some(&state)).is_err());
        assert!(shrink_to(3, None).is_err());
    }
}
