//! Released formats store some facts only as sentences. They are decoded here, and must never be reworded.

use super::{Membership, ReplaceCause, Slot};

named! {
    /// What has paused a pod or started a restore, if no operator has.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(crate) Initiator {
        VolumeComparison = "the search for the newest data",
        MaintenanceWindow = "the maintenance schedule of Mesos",
        ReseedPolicy = "service.reseed_after",
        RestoreFrom = "backup.restore_from",
    }
}

impl Slot {
    /// Whether an adoption keeps etcd from starting on the volume. No operator can end that pause.
    pub(crate) fn is_being_compared(&self) -> bool {
        self.is_paused_by(Initiator::VolumeComparison)
    }

    /// Whether the pod stays paused when its cluster is replaced.
    pub(crate) fn is_held_paused(&self) -> bool {
        self.wish.paused.is_some() && !self.is_being_compared()
    }

    pub(crate) fn is_paused_by(&self, initiator: Initiator) -> bool {
        let paused = self.wish.paused.as_ref();
        paused.and_then(|paused| Initiator::parse(&paused.by)) == Some(initiator)
    }
}

impl Membership {
    /// The cause of the replacement for which the member was given up.
    pub(crate) fn replace_cause(&self) -> Option<ReplaceCause> {
        use ReplaceCause::{Drain, Maintenance, Operator, Policy, Update};
        let Membership::Lost { why, .. } = self else {
            return None;
        };
        let mut causes = [Operator, Policy, Update, Drain, Maintenance].into_iter();
        causes.find(|cause| cause.as_str() == why)
    }
}

impl ReplaceCause {
    /// The reason as operators see it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ReplaceCause::Operator => "an operator asked for another member",
            ReplaceCause::Policy => "it was down for longer than service.replace_after",
            ReplaceCause::Update => "the new options need another reservation",
            ReplaceCause::Drain => "an operator drains its agent",
            ReplaceCause::Maintenance => "Mesos wants its agent to be empty",
        }
    }
}
