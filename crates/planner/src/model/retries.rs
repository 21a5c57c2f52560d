//! Calls to Mesos and etcd that have not succeeded yet, and when each may be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_launch::SlotName;

use super::offer::{OperationId, ReservationId};
use super::time::Timestamp;

/// A pod whose operations keep failing sends one of them in this time, whatever their kinds.
const OPERATIONS_APART: Duration = Duration::from_secs(11);

/// What the calls of one backoff have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Call {
    /// An ACCEPT for a pod.
    Operation(SlotName, OperationKind),
    Decline,
    TearDown,
    ChangeMembership,
    Disarm,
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
    /// The backoff, and how many attempts are routine. Those get the first delay, and are no fault.
    fn policy(self) -> (Backoff, u32) {
        match self {
            // The offer may have been rescinded meanwhile.
            Call::Operation(..) => (Backoff::from_secs(1, 60), 1),
            Call::Decline | Call::TearDown => (Backoff::from_secs(1, 60), 3),
            // etcd refuses them during an election, and for 5 s after a member has connected.
            Call::ChangeMembership | Call::Disarm => (Backoff::from_secs(2, 20), 6),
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
    /// What the last one was to do, as in "promote etcd-1".
    pub(crate) purpose: String,
    /// `None` if Mesos gives no operation feedback.
    pub(crate) refusal: Option<Refusal>,
    /// The operations of the last ACCEPT that have no result yet, each with the ACL that authorizes it.
    pub(crate) operations: Vec<(OperationId, &'static str)>,
    /// An operation on another one is no repetition.
    pub(crate) reservations: BTreeSet<ReservationId>,
}

#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    /// As Mesos or etcd gave it.
    pub(crate) reason: String,
    /// The ACL of the Mesos operation that failed.
    pub(crate) permission: Option<&'static str>,
    /// How many attempts were refused.
    pub(crate) count: u32,
}

impl Attempts {
    pub(crate) fn refuse(&mut self, reason: &str, permission: Option<&'static str>) {
        self.refusal = Some(Refusal {
            reason: reason.to_owned(),
            permission,
            count: self.refusal.as_ref().map_or(1, |earlier| earlier.count + 1),
        });
        // The later operations of an ACCEPT fail too, and say nothing new.
        self.operations.clear();
    }

    pub(crate) fn is_beyond_routine(&self, call: Call) -> bool {
        self.count > call.policy().1
    }

    pub(crate) fn backoff_ends_at(&self, call: Call) -> Timestamp {
        let (backoff, routine) = call.policy();
        self.last_at
            .plus(backoff.delay(self.count.saturating_sub(routine) + 1))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Retries {
    pub(crate) calls: BTreeMap<Call, Attempts>,
    pub(crate) streaks: BTreeMap<SlotName, Streak>,
}

/// The operations of a pod since one had to be repeated, until one succeeds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streak {
    pub(crate) since: Timestamp,
    pub(crate) last_at: Timestamp,
}

impl Retries {
    /// When the call may be sent. `None` if nothing holds it back.
    pub(crate) fn next_attempt_at(&self, call: Call) -> Option<Timestamp> {
        let attempts = self.calls.get(&call);
        let Call::Operation(pod, _) = call else {
            return Some(attempts?.backoff_ends_at(call));
        };
        let backoff = attempts
            .filter(|attempts| attempts.is_beyond_routine(call))
            .map(|attempts| attempts.backoff_ends_at(call));
        let streak = self
            .streaks
            .get(&pod)
            .filter(|streak| streak.last_at.since(streak.since) >= OPERATIONS_APART);
        backoff.max(streak.map(|streak| streak.last_at.plus(OPERATIONS_APART)))
    }

    pub(crate) fn refusal(&self, call: Call) -> Option<&Refusal> {
        self.calls.get(&call)?.refusal.as_ref()
    }

    /// Whether a Mesos operation backs off, and then needs an offer.
    pub(crate) fn needs_offers(&self) -> bool {
        self.calls.iter().any(|(call, attempts)| {
            matches!(call, Call::Operation(..)) && attempts.is_beyond_routine(*call)
        })
    }
}
