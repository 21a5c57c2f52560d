//! Whether clients are served, as released types. The planner itself reads its assessment.

use etcd_launch::PodIndex;

use super::{assess, availability};
use crate::model::Model;
use crate::model::assessment::{Availability, Serves};

/// Whether a member serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Serving {
    /// A quorum has just confirmed a read there.
    Seen(Witness),
    /// Something was seen that rules it out, in words for operators.
    Absent(String),
    /// It may serve. Why that is not known, in words for operators.
    NotKnown(String),
}

/// Who has seen that a member serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// The scheduler, which knows all about the member.
    Scheduler,
    /// The scheduler, though etcd asked it for a user.
    Refused,
    /// The member's executor. The scheduler gets no answer.
    Executor,
}

/// Whether a pod's member serves clients.
pub fn of_member(model: &Model, index: PodIndex) -> Serving {
    match availability::of(model, index) {
        Availability::ServesScheduler => Serving::Seen(Witness::Scheduler),
        Availability::RejectsScheduler => Serving::Seen(Witness::Refused),
        Availability::ServesExecutor => Serving::Seen(Witness::Executor),
        other if other.serves() == Serves::No => {
            Serving::Absent(availability::describe(model, index))
        }
        _ => Serving::NotKnown(availability::describe(model, index)),
    }
}

/// Proof that the cluster serves no client, so no write is acknowledged that is not on the members'
/// disks. Only [`NobodyIsServed::seen`] makes one.
#[derive(Debug)]
pub struct NobodyIsServed(());

impl NobodyIsServed {
    /// Looks whether so many voters were seen not to serve that the others have no majority. The hosts
    /// of fenced pods are off, as an operator says.
    ///
    /// # Errors
    ///
    /// The members that serve, or may serve, and what is known of them.
    pub fn seen(
        model: &Model,
        fenced: &[PodIndex],
    ) -> Result<Self, Vec<(PodIndex, Serving)>> {
        let pods = availability::possible_quorum(&assess(model), fenced);
        if pods.is_empty() {
            return Ok(NobodyIsServed(()));
        }
        Err(pods
            .iter()
            .map(|pod| (*pod, of_member(model, *pod)))
            .collect())
    }
}
