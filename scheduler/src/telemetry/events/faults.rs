//! Events for the beginning and the end of each fault.

use std::collections::BTreeSet;

use etcd_api::events::What;
use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;

use super::NewEvent;
use crate::state::published::Published;

/// The faults for which a `FaultBegan` event has been emitted, but no `FaultEnded` event yet.
#[derive(Debug, Default)]
pub(crate) struct Faults(BTreeSet<(Option<SlotName>, Code)>);

impl Faults {
    pub(crate) fn update(&mut self, published: &Published) -> Vec<NewEvent> {
        self.update_with(&published.status.conditions, published)
    }

    /// Returns an event for each fault in `conditions` that has begun or ended since the last call.
    /// Unlike `update`, this can track conditions that are found outside the event loop.
    pub(crate) fn update_with(
        &mut self,
        conditions: &[Condition],
        published: &Published,
    ) -> Vec<NewEvent> {
        let key = |fault: &Condition| (fault.pod(), fault.code);
        let faults = conditions.iter().filter(|condition| condition.is_fault());
        let mut events = Vec::new();
        self.0.retain(|&(pod, code)| {
            let is_ongoing = faults.clone().any(|fault| key(fault) == (pod, code))
                || !has_recovered(pod, published)
                || code == Code::VolumeUnread && is_being_saved(pod, conditions);
            if !is_ongoing {
                events.push(NewEvent {
                    pod,
                    ..NewEvent::of_service(What::FaultEnded {
                        code: code.to_string(),
                    })
                });
            }
            is_ongoing
        });
        for fault in faults.filter(|fault| !is_symptom(fault, published)) {
            if self.0.insert(key(fault)) {
                let what = What::FaultBegan {
                    code: fault.code.to_string(),
                    severity: fault.severity,
                };
                events.push(NewEvent {
                    pod: fault.pod(),
                    ..NewEvent::of_service(what).because(Some(&fault.cause))
                });
            }
        }
        events
    }
}

/// Whether the pod, or the service for `None`, is healthy again or no longer exists. A fault ends
/// only then, because its condition also disappears while another condition explains it, or while
/// its pod is relaunched.
fn has_recovered(pod: Option<SlotName>, published: &Published) -> bool {
    match pod {
        Some(pod) => {
            published.status.health.healthy.contains(&pod)
                || !published.state.slots().has(pod)
        }
        None => {
            !published.status.health.healthy.is_empty()
                || !published.state.cluster().is_formed()
        }
    }
}

/// Whether the pod's old volume is being saved to a backup. The progress of the save replaces the
/// condition `VolumeUnread`, but the fault continues, because the data is in no backup until the
/// save has finished.
fn is_being_saved(pod: Option<SlotName>, conditions: &[Condition]) -> bool {
    let mut pod_conditions = conditions.iter().filter(|condition| condition.pod() == pod);
    pod_conditions.any(|condition| condition.code == Code::SavingReplacedData)
}

/// Whether the fault only says that a pod is degraded, and another fault of that pod explains why.
fn is_symptom(fault: &Condition, published: &Published) -> bool {
    let has_cause = |pod| {
        published
            .status
            .faults_of(pod)
            .any(|cause| cause.code != Code::Degraded)
    };
    fault.code == Code::Degraded && fault.pod().is_some_and(has_cause)
}
