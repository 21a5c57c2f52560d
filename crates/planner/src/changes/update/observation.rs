//! The `Observing` stage of an update: a voter runs with the new configuration, and either proves
//! healthy or fails.

use std::time::Duration;

use etcd_launch::SlotName;

use super::{apply, failure};
use crate::health::{links, member_list, quorum};
use crate::members::launch_config;
use crate::model::member_status::{MemberStatus, ObservationGap};
use crate::model::state::{Slot, UpdateInput};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// No update times out within this time after the scheduler subscribes to Mesos, because task
/// reconciliation may still be running.
const RECONCILIATION_GRACE: Duration = Duration::from_secs(30);

/// The update fails if an updated member has been responding for this long and its peers still
/// cannot connect to it.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn observe(draft: &mut Draft<'_>, pod: SlotName) {
    if member_list::is_settled(draft, pod) {
        return finish_once_peers_connect(draft, pod);
    }
    if let Some(since) = draft.model.seen(pod).answering_since() {
        let settles_at = since.plus(member_list::SETTLED_AFTER);
        if settles_at > draft.now() {
            draft.wake_at(settles_at);
        }
    }
    if let Some(cause) = launch_config::repeated_start_failure(draft, pod)
        .or_else(|| timeout_cause(draft, pod))
    {
        failure::fail(draft, pod, &cause.to_string());
    }
}

/// Completes a member's update. If the change can affect peer connections, first waits until the
/// peers have connected to the member.
///
/// A member whose peer port accepts no connections still serves, through the connections that it
/// opens itself. If all members got that configuration, no member could reach another.
fn finish_once_peers_connect(draft: &mut Draft<'_>, pod: SlotName) {
    if may_affect_peers(draft.slot(pod))
        && let Some(why) = links::unconfirmed_link_cause(draft.model, pod)
    {
        let is_overdue = quorum::has_answered_for(draft, pod, PEER_CONNECT_TIMEOUT);
        match links::failed_links(draft.model).find(|link| link.to == pod) {
            Some(link) if is_overdue => failure::fail(draft, pod, &link.to_string()),
            _ => draft.wait(pod, WaitingReason::WaitingForOthers { why }),
        }
    } else {
        apply(draft, pod, UpdateInput::Finish);
    }
}

fn may_affect_peers(slot: &Slot) -> bool {
    let (Some(old), Some(new)) = (
        launch_config::last_working_config(slot),
        slot.launch_config(),
    ) else {
        return false;
    };
    old.tls.peer_scheme() != new.tls.peer_scheme()
        || old.tuning.extra_flags != new.tuning.extra_flags
}

/// Returns the cause of the failure if the member is not healthy after `service.update_timeout`,
/// and `None` otherwise.
fn timeout_cause(draft: &mut Draft<'_>, pod: SlotName) -> Option<Cause> {
    let (model, now) = (draft.model, draft.now());
    let update_timeout = Duration::from_millis(model.target.update_timeout_ms);
    let since = draft.slot(pod).update_attempt()?.since;
    let reconciled_at = model.session()?.since.plus(RECONCILIATION_GRACE);
    let deadline = model
        .measured_since(since)
        .plus(update_timeout)
        .max(reconciled_at);
    if now < deadline {
        draft.wake_at(deadline);
        return None;
    }
    // The scheduler itself may have been paused or cut off for the whole timeout. So a member that
    // does not respond has failed only if another member responds, or if it is the only voter.
    let is_sole_voter = quorum::voters(&draft.state) == [pod];
    let has_failed = match draft.status(pod) {
        MemberStatus::Serving
        | MemberStatus::Unobserved {
            gap: ObservationGap::NotProbedYet,
            ..
        } => false,
        MemberStatus::Unobserved { .. } => {
            is_sole_voter
                || model.all_readings().any(|(other, _)| {
                    quorum::has_answered_for(draft, other, member_list::SETTLED_AFTER)
                })
        }
        MemberStatus::Failing { .. } | MemberStatus::OutOfService { .. } => true,
    };
    if !has_failed {
        draft.wake_in(Duration::from_secs(1));
        return None;
    }
    let seconds = update_timeout.as_secs();
    Some(Cause::NotHealthyInTime { seconds })
}
