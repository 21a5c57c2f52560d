//! Calls to Mesos and etcd that have not succeeded yet, and when each may be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_launch::SlotName;

use super::offer::{OperationId, ReservationId};
use super::time::Timestamp;

/// The minimum interval between the Mesos operations of a pod whose operations keep failing, across
/// all kinds of operation.
const MIN_OPERATION_INTERVAL: Duration = Duration::from_secs(11);

/// A kind of call to Mesos or etcd. Calls with the same value share one backoff.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    /// An ACCEPT call that applies this kind of offer operation for a pod.
    Operation(SlotName, OperationKind),
    Decline,
    TearDown,
    ChangeMembership,
    DisarmAlarm,
    Snapshot,
    Downgrade,
    SwitchAuthentication,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OperationKind {
    Reserve,
    Launch,
    Grow,
    Shrink,
    ResizeVolume,
    Release,
}

impl Call {
    /// Returns the backoff for this call, and the number of attempts that are considered normal.
    /// Those attempts are retried after the initial delay, and are not reported as a fault.
    fn retry_policy(self) -> (Backoff, u32) {
        match self {
            // One failure is normal, since the offer may have been rescinded in the meantime.
            Call::Operation(..) => (Backoff::from_secs(1, 60), 1),
            Call::Decline | Call::TearDown => (Backoff::from_secs(1, 60), 3),
            // etcd refuses these calls during an election, and for 5 s after a member has
            // connected.
            Call::ChangeMembership | Call::DisarmAlarm => (Backoff::from_secs(2, 20), 6),
            Call::SwitchAuthentication => (Backoff::from_secs(10, 20), 1),
            Call::Snapshot | Call::Downgrade => (Backoff::from_secs(15, 120), 1),
        }
    }
}

/// The attempts at one call since its last success.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) count: u32,
    pub(crate) last_at: Timestamp,
    /// What the last attempt was meant to do, for example "promote etcd-1".
    pub(crate) purpose: String,
    /// The latest refusal of the call. Stays `None` for a Mesos operation if Mesos gives no
    /// operation feedback.
    pub(crate) refusal: Option<Refusal>,
    /// The operations of the last ACCEPT that have no result yet, each with the ACL that authorizes it.
    pub(crate) operations: Vec<(OperationId, &'static str)>,
    /// The reservations on which the operation was attempted. An operation on a different
    /// reservation does not count as a retry.
    pub(crate) reservations: BTreeSet<ReservationId>,
}

#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    /// The error message from Mesos or etcd.
    pub(crate) reason: String,
    /// The ACL of the Mesos operation that failed.
    pub(crate) permission: Option<&'static str>,
    /// How many attempts were refused.
    pub(crate) count: u32,
}

impl Attempts {
    pub(crate) fn record_refusal(
        &mut self,
        reason: &str,
        permission: Option<&'static str>,
    ) {
        self.refusal = Some(Refusal {
            reason: reason.to_owned(),
            permission,
            count: self.refusal.as_ref().map_or(1, |earlier| earlier.count + 1),
        });
        // Stop tracking the remaining operations of the ACCEPT. They fail too, and their errors add
        // no information.
        self.operations.clear();
    }

    pub(crate) fn exceeds_normal_attempts(&self, call: Call) -> bool {
        self.count > call.retry_policy().1
    }

    pub(crate) fn backoff_ends_at(&self, call: Call) -> Timestamp {
        let (backoff, normal_attempts) = call.retry_policy();
        self.last_at
            .plus(backoff.delay(self.count.saturating_sub(normal_attempts) + 1))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Retries {
    pub(crate) calls: BTreeMap<Call, Attempts>,
    pub(crate) streaks: BTreeMap<SlotName, FailureStreak>,
}

/// A period in which a pod's Mesos operations keep failing. It begins when an operation has to be
/// retried, and ends when one succeeds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureStreak {
    pub(crate) since: Timestamp,
    pub(crate) last_at: Timestamp,
}

impl Retries {
    /// Returns the earliest time at which the call may be sent again, or `None` if no backoff
    /// applies.
    pub(crate) fn next_attempt_at(&self, call: Call) -> Option<Timestamp> {
        let attempts = self.calls.get(&call);
        let Call::Operation(pod, _) = call else {
            return Some(attempts?.backoff_ends_at(call));
        };
        let backoff = attempts
            .filter(|attempts| attempts.exceeds_normal_attempts(call))
            .map(|attempts| attempts.backoff_ends_at(call));
        let streak = self.streaks.get(&pod).filter(|streak| {
            streak.last_at.since(streak.since) >= MIN_OPERATION_INTERVAL
        });
        backoff.max(streak.map(|streak| streak.last_at.plus(MIN_OPERATION_INTERVAL)))
    }

    pub(crate) fn refusal(&self, call: Call) -> Option<&Refusal> {
        self.calls.get(&call)?.refusal.as_ref()
    }

    /// Whether a Mesos operation is in backoff, and will need an offer for its next attempt.
    pub(crate) fn needs_offers(&self) -> bool {
        self.calls.iter().any(|(call, attempts)| {
            matches!(call, Call::Operation(..)) && attempts.exceeds_normal_attempts(*call)
        })
    }
}
