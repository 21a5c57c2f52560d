//! Simulates a Mesos master that refuses every offer operation, and offers the same resources again
//! at once.

use std::collections::BTreeMap;

use etcd_conditions::Condition;
use etcd_launch::SlotName;
use etcd_planner::model::effect::OfferOperation;
use etcd_planner::model::event::{OperationStatus, OperationVerdict, TaskVerdict};
use etcd_planner::model::observed::TaskEnd;
use etcd_planner::model::offer::OperationId;
use etcd_planner::{Effect, Event};

use super::World;

const REFUSAL_MESSAGE: &str = "not authorized";
const REFUSAL_DURATION_TICKS: u64 = 600;

pub(super) struct RefusingMaster {
    /// Whether the master reports the refusal. Mesos before 1.8 drops an operation silently.
    gives_feedback: bool,
    /// For each pod, the ticks at which the scheduler sent an ACCEPT call.
    accept_ticks: BTreeMap<SlotName, Vec<u64>>,
}

impl World {
    /// Refuses `effect` if it is an offer operation and the master is currently refusing them.
    /// Returns whether it was refused.
    pub(super) fn refuse_effect(&mut self, effect: &Effect) -> bool {
        let (
            Some(refusing),
            Effect::Accept { pod, offer_id, .. } | Effect::Release { pod, offer_id, .. },
        ) = (&mut self.refusing, effect)
        else {
            return false;
        };
        refusing
            .accept_ticks
            .entry(*pod)
            .or_default()
            .push(self.tick);
        let gives_feedback = refusing.gives_feedback;
        for agent in &mut self.agents {
            agent.offered.take_if(|offered| offered == offer_id);
        }
        let ids: Vec<OperationId> = match effect {
            Effect::Release { placement, .. } => vec![
                placement.destroy_operation(),
                placement.unreserve_operation(),
            ],
            Effect::Accept { operations, .. } => operations
                .iter()
                .filter_map(|operation| self.refuse_offer_operation(operation))
                .collect(),
            _ => Vec::new(),
        };
        let statuses =
            ids.into_iter()
                .filter(|_| gives_feedback)
                .map(|id| OperationStatus {
                    id,
                    verdict: OperationVerdict::Failed,
                    words: REFUSAL_MESSAGE.into(),
                });
        self.inbox.extend(statuses.map(Event::OperationStatus));
        true
    }

    /// Returns the ID under which the failure of `operation` is reported. A launch has none, and
    /// gets a failed task status instead.
    fn refuse_offer_operation(
        &mut self,
        operation: &OfferOperation,
    ) -> Option<OperationId> {
        match operation {
            OfferOperation::Reserve(placement) => Some(placement.reserve_operation()),
            OfferOperation::CreateVolume(placement) => Some(placement.create_operation()),
            OfferOperation::ReserveMore { id, .. }
            | OfferOperation::UnreserveSurplus { id, .. }
            | OfferOperation::ResizeVolume { id, .. } => Some(id.clone()),
            OfferOperation::Launch(order) => {
                let mut status =
                    self.status(&order.task_id, TaskVerdict::Over(TaskEnd::Failed), None);
                status.words = REFUSAL_MESSAGE.into();
                self.inbox.push(Event::TaskStatus(status));
                None
            }
        }
    }

    /// Once the operator's requests have ended, makes Mesos refuse all operations for ten minutes.
    /// Checks that the scheduler backs off and reports a fault.
    pub(crate) fn refuse_all_operations(
        &mut self,
        gives_feedback: bool,
    ) -> Result<(), String> {
        for _ in 0..self.faults.until {
            self.step()?;
        }
        self.refusing = Some(RefusingMaster {
            gives_feedback,
            accept_ticks: BTreeMap::new(),
        });
        for _ in 0..REFUSAL_DURATION_TICKS {
            self.step()?;
        }
        let calls = self.refusing.take().unwrap().accept_ticks;
        for (pod, ticks) in &calls {
            if ticks
                .windows(2)
                .any(|pair| pair[0] >= ticks[0] + 60 && pair[1] - pair[0] < 10)
            {
                return Err(format!(
                    "the operations of {pod} do not back off: {ticks:?}"
                ));
            }
        }
        let is_still_refused = calls
            .values()
            .any(|ticks| ticks.len() > 5 && ticks.last() > Some(&(self.tick - 60)));
        let explains = |condition: &Condition| {
            condition.is_fault()
                && condition.needs_operator()
                && (!gives_feedback || condition.cause.contains(REFUSAL_MESSAGE))
        };
        let conditions = self.conditions();
        if is_still_refused && !conditions.iter().any(explains) {
            return Err(format!("no fault has Mesos' reason: {conditions:?}"));
        }
        // Wait until the last backoff has expired.
        for _ in 0..60 {
            self.step()?;
        }
        Ok(())
    }
}
