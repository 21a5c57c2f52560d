//! Attributes each event to the operator request that caused it.
//!
//! The web UI collapses these events under their request. A problem that merely happens during a
//! request is therefore attributed to no request, so that it stays visible.

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_api::events::What;
use etcd_conditions::Code;
use etcd_launch::SlotName;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::state::{Slot, Stage};

use super::NewEvent;
use crate::state::published::Published;

/// How long a request stays open after a defragmentation, since the new size of the database is
/// measured a little later.
const SIZE_MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The operator requests in progress. Each is identified by the sequence number of its event.
#[derive(Debug, Default)]
pub(super) struct OpenRequests {
    /// The newest request that concerns the whole service, until its work is done.
    service_request: Option<u64>,
    /// The request that each pod is working on, until the pod is healthy with nothing pending.
    pod_requests: BTreeMap<SlotName, u64>,
}

impl OpenRequests {
    pub(super) fn begin(&mut self, request: u64, pod: Option<SlotName>) {
        match pod {
            Some(pod) => drop(self.pod_requests.insert(pod.current(), request)),
            None => self.service_request = Some(request),
        }
    }

    /// Sets `follows` in the events of one planner pass to the request that caused each, and
    /// forgets the requests that are complete.
    pub(super) fn assign(&mut self, events: &mut [NewEvent], published: &Published) {
        for event in events {
            event.follows = self.request_of_event(event, published);
        }
        self.pod_requests
            .retain(|pod, _| !is_pod_idle(*pod, published));
        let pods = &self.pod_requests;
        let is_open = |request: &u64| {
            pods.values().any(|it| it == request) || has_requested_work(published)
        };
        self.service_request = self.service_request.filter(is_open);
    }

    fn request_of_event(
        &mut self,
        event: &NewEvent,
        published: &Published,
    ) -> Option<u64> {
        match (&event.what, event.pod) {
            (What::CertificateExpires { .. } | What::FaultBegan { .. }, _) => None,
            (What::WaitingChanged { code: Some(code) }, _)
                if Code::named(code).is_fault() =>
            {
                None
            }
            (What::WaitingChanged { code }, pod)
                if pod.is_none_or(|pod| {
                    code.is_some() && published.status.faults_of(pod).next().is_none()
                }) =>
            {
                pod.and_then(|pod| self.request_of_pod(pod))
                    .or(self.service_request)
            }
            (
                What::StopAsked { .. }
                | What::MemberLeaves { .. }
                | What::PlacementChosen { .. },
                Some(pod),
            ) => {
                let request = self.request_of_pod(pod).or(self.service_request)?;
                self.begin(request, Some(pod));
                Some(request)
            }
            (what, Some(pod)) => {
                let is_healthy = published.status.health.healthy.contains(&pod)
                    || matches!(what, What::Defragmented { .. });
                self.request_of_pod_or_service(pod, is_healthy)
            }
            // A leader transfers its leadership before a requested stop. If the old leader is down
            // without a request, the leader change belongs to no request.
            (What::LeaderMoved { from, .. }, None) => {
                let name = from.as_deref()?.trim_end_matches("-leaving");
                let pod = name.parse().ok()?;
                let is_healthy = published.status.health.healthy.contains(&pod);
                self.request_of_pod_or_service(pod, is_healthy)
            }
            (What::UsersSwitched { .. } | What::ClusterForming { .. }, None)
            | (What::ClusterFormed { .. }, None) => self.service_request,
            _ => None,
        }
    }

    fn request_of_pod_or_service(&self, pod: SlotName, is_healthy: bool) -> Option<u64> {
        match self.request_of_pod(pod) {
            Some(request) => Some(request),
            None if is_healthy => self.service_request,
            None => None,
        }
    }

    fn request_of_pod(&self, pod: SlotName) -> Option<u64> {
        self.pod_requests.get(&pod.current()).copied()
    }
}

/// Whether a plan, a replacement or a defragmentation is in progress. The recovery plan does not
/// count, so that a pod's automatic recovery keeps no request open.
pub(crate) fn has_requested_work(published: &Published) -> bool {
    let mut plans = published.status.plans.iter();
    plans.any(|plan| plan.is_active() && plan.name != PlanName::Recovery.as_str())
        || published
            .state
            .slots()
            .values()
            .any(Slot::is_to_be_replaced)
        || published
            .pods()
            .iter()
            .any(|pod| is_being_defragmented(*pod, published))
}

fn is_pod_idle(pod: SlotName, published: &Published) -> bool {
    let slots = published.state.slots();
    let is_done = slots.get(pod).is_none_or(|slot| {
        let is_stopping = slot.running().is_some_and(|it| it.stop_asked.is_some());
        let has_restart_or_pause = slot.restart().is_some() || slot.paused().is_some();
        published.status.health.healthy.contains(&pod)
            && !is_stopping
            && !has_restart_or_pause
            && !slot.is_to_be_replaced()
    });
    is_done
        && !slots.has(pod.leaving())
        && !published.facts.waiting.contains_key(&pod)
        && !is_being_defragmented(pod, published)
}

/// Whether the pod is waiting for its defragmentation, or for the measurement of its database size
/// afterwards.
fn is_being_defragmented(pod: SlotName, published: &Published) -> bool {
    let maintenance = published.state.maintenance();
    let mut steps = maintenance.round.iter().flat_map(|round| &round.steps);
    steps.any(|(index, step)| {
        *index == pod
            && match step.stage {
                Stage::Done { at, size_after, .. } => {
                    size_after.is_none()
                        && published.at < at.plus(SIZE_MEASUREMENT_TIMEOUT)
                }
                _ => maintenance.open().is_some(),
            }
    })
}

#[cfg(test)]
mod tests {
    use etcd_planner::Model;

    use super::*;
    use crate::samples;

    const REQUEST: u64 = 7;

    fn model_with_pods_down(pods: &[u16]) -> Model {
        let mut model = samples::healthy_model();
        for pod in pods {
            model.update_seen(SlotName::of(*pod), |it| {
                it.task = None;
                it.set_probe(None);
            });
        }
        model
    }

    /// Simulates one planner pass that emits `event` and leaves the pods in `down` unhealthy.
    /// Returns the request to which the event is attributed.
    fn attributed_request(
        requests: &mut OpenRequests,
        event: NewEvent,
        down: &[u16],
    ) -> Option<u64> {
        let mut events = [event];
        requests.assign(
            &mut events,
            &samples::published(&model_with_pods_down(down)),
        );
        events[0].follows
    }

    fn stop_event(pod: u16) -> NewEvent {
        let task_id = "t".to_owned();
        NewEvent::of_pod(SlotName::of(pod), What::StopAsked { task_id })
    }

    fn waiting_event(pod: u16) -> NewEvent {
        NewEvent::of_pod(SlotName::of(pod), What::WaitingChanged { code: None })
    }

    fn leader_change_event(pod: &str) -> NewEvent {
        let (from, to) = (Some(pod.to_owned()), "etcd-2".to_owned());
        NewEvent::of_service(What::LeaderMoved { from, to })
    }

    #[test]
    fn a_request_for_a_pod_lasts_until_the_pod_is_at_rest() {
        let mut requests = OpenRequests::default();
        requests.begin(REQUEST, Some(SlotName::of(1)));
        for (event, down, expected) in [
            (stop_event(1), &[1][..], Some(REQUEST)),
            (leader_change_event("etcd-1"), &[1], Some(REQUEST)),
            (waiting_event(2), &[1], None),
            (leader_change_event("etcd-0"), &[1], None),
            (waiting_event(1), &[], Some(REQUEST)),
            (stop_event(1), &[1], None),
        ] {
            let found = attributed_request(&mut requests, event.clone(), down);
            assert_eq!(found, expected, "{event:?}");
        }
    }

    #[test]
    fn troubles_during_a_plan_belong_to_no_request() {
        let mut requests = OpenRequests::default();
        requests.begin(REQUEST, None);
        let lost = NewEvent::of_service(What::SubscriptionLost);
        for (event, down, expected) in [
            (stop_event(1), &[1][..], Some(REQUEST)),
            (waiting_event(1), &[1], Some(REQUEST)),
            (waiting_event(2), &[1, 2], None),
            (leader_change_event("etcd-0"), &[0, 1], None),
            (lost, &[1], None),
            (waiting_event(1), &[], Some(REQUEST)),
            (stop_event(2), &[2], None),
        ] {
            let found = attributed_request(&mut requests, event.clone(), down);
            assert_eq!(found, expected, "{event:?}");
        }
    }
}
