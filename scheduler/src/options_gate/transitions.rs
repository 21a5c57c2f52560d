//! The rules that compare proposed options with the current ones.

use etcd_config::{Asked, Options, Refusal, Value, changes, judge_change};
use etcd_planner::PersistedState;
use etcd_planner::health::alarms::megabytes;

use super::configuration::SIGNER_OPTIONS;
use super::{Configuration, Platform, Proposal, ProposalKind, ValidationContext};

/// Refuses each protection, such as TLS, that the proposal switches off without the operator having
/// set the option explicitly.
///
/// A rollback may switch off a protection that the rolled-back update switched on, because no
/// client can have relied on it for long. It must not switch off an older protection, because the
/// operator may have meant to undo a different change.
pub(super) fn validate_protections(
    current: &Configuration,
    proposal: &Proposal,
) -> Vec<Refusal> {
    let switched_off = |options| {
        proposal
            .explicitly_set
            .validate_protections(options, &proposal.requested)
    };
    let mut refusals = switched_off(&current.options);
    if proposal.kind == ProposalKind::Rollback
        && let Some(before_update) = &proposal.before_update
    {
        let older = switched_off(before_update);
        refusals.retain(|refusal| older.iter().any(|old| old.option == refusal.option));
    }
    let cause = match proposal.kind {
        ProposalKind::Rollback | ProposalKind::Undo => {
            "a completed update has switched it on"
        }
        ProposalKind::RestoredState => "the copy's options lack it",
        _ => return refusals,
    };
    for refusal in &mut refusals {
        refusal.reason = format!(
            "{cause}, and a protection is only switched off by name. If you want that, run `{}`",
            command_to_switch_off(refusal)
        );
    }
    refusals
}

fn command_to_switch_off(refusal: &Refusal) -> String {
    let value = if refusal.to == Value::Unset {
        ""
    } else {
        "false"
    };
    format!("update start --set {}={value}", refusal.option)
}

/// Refuses the changes that the option table forbids for a running service.
pub(super) fn validate(
    current: &Configuration,
    proposal: &Proposal,
    context: &ValidationContext<'_>,
) -> Vec<Refusal> {
    // On DC/OS, every change counts as made at a start, because DC/OS restarts the scheduler for
    // every update.
    let timing =
        if proposal.kind == ProposalKind::Start || context.platform != Platform::Mesos {
            Asked::AtStart
        } else {
            Asked::WhileRunning
        };
    let mut proposed = proposal.requested.clone();
    // `service.allow_scale_in` protects voters and their data. A scale-out that has not added a
    // voter yet can be reverted without it.
    if removes_no_voter(context.state, proposed.node.count.get()) {
        proposed.service.allow_scale_in = true;
    }
    let mut refusals = judge_change(&current.options, &proposed, timing)
        .err()
        .unwrap_or_default();
    // A refusal without a previous value is about the combination of options, which the
    // `Combination` rule reports.
    refusals.retain(|refusal| refusal.from.is_some());
    refusals
}

/// Whether scaling to `count` members keeps every voter. Returns false until the cluster has
/// formed, and while an adoption is still comparing the volumes, because the state does not show
/// who the voters are then.
pub(crate) fn removes_no_voter(state: &PersistedState, count: u64) -> bool {
    let mut surplus = state
        .slots()
        .values()
        .filter(|slot| u64::from(slot.pod().0) >= count);
    state.cluster().is_formed()
        && !state.cluster().is_identity_unknown()
        && surplus.all(|slot| !slot.is_deployed() && !slot.membership().has_vote())
}

/// Refuses a change of the certificate signer while members have certificates, because they would
/// not trust certificates from another CA.
pub(super) fn validate_signer(
    current: &Options,
    proposed: &Options,
    state: &PersistedState,
) -> Option<Refusal> {
    let have_certificates = state
        .launch_configs()
        .any(|config| config.tls.has_certificates());
    if !have_certificates || current.signer() == proposed.signer() {
        return None;
    }
    let change = changes(current, proposed)
        .into_iter()
        .find(|change| SIGNER_OPTIONS.contains(&change.option))?;
    Some(Refusal {
        option: change.option,
        from: Some(change.from),
        to: change.to,
        reason: "members would not trust each other. Set etcd.tls_enabled = false first, and wait until the plan \
                 switch-tls is complete"
            .to_owned(),
    })
}

/// Refuses a new quota that is not larger than `largest_database_bytes`. The member
/// with that database would reject writes after its restart.
pub(super) fn validate_quota(
    current: &Options,
    proposed: &Options,
    largest_database_bytes: u64,
) -> Option<Refusal> {
    let (old, new) = (current.etcd.quota, proposed.etcd.quota);
    if old == new || largest_database_bytes < new.bytes() {
        return None;
    }
    Some(Refusal {
        option: "etcd.quota",
        from: Some(Value::Whole(old.0)),
        to: Value::Whole(new.0),
        reason: format!(
            "a database has {} MB, and the quota must be larger. Shrink the database first with `defragment`",
            megabytes(largest_database_bytes)
        ),
    })
}

#[cfg(test)]
mod tests {
    use etcd_config::Megabytes;
    use etcd_planner::model::state::{Slot, TargetId};

    use super::*;
    use crate::samples;

    #[test]
    fn only_a_known_cluster_can_shrink_without_losing_a_voter() {
        let mut state = samples::formed_state();
        state
            .edit_slots()
            .insert(etcd_launch::PodIndex(3), Slot::default());
        assert!(removes_no_voter(&state, 3));
        assert!(!removes_no_voter(&state, 1));
        assert!(!removes_no_voter(
            &PersistedState::new(TargetId(String::new())),
            3
        ));
    }

    #[test]
    fn a_new_quota_must_be_above_the_largest_database() {
        let with_quota = |megabytes| {
            let mut options = samples::options();
            options.etcd.quota = Megabytes(megabytes);
            options
        };
        let validate =
            |from, to| validate_quota(&with_quota(from), &with_quota(to), 64 << 20);
        assert_eq!(validate(2048, 65), None);
        assert_eq!(validate(64, 64), None);
        assert_eq!(
            validate(2048, 64).unwrap().to_string(),
            "Field: 'etcd.quota'; Transition: '2048' => '64'; Message: 'a database has 64 MB, \
             and the quota must be larger. Shrink the database first with `defragment`'; \
             Fatal: false",
        );
    }
}
