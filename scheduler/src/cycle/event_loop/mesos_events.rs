//! Handles the events from the Mesos master, and translates them into events for the model.

use std::sync::Arc;

use etcd_launch::certificates::{CertificateRequest, SchedulerMessage};
use etcd_launch::status_labels::{RESTART_REASON, SNAPSHOT_KEY};
use etcd_planner::Event;
use etcd_planner::model::event::OperationVerdict;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::{AgentId, ExecutorId, FrameworkId, Offer, OfferId};
use mesos_v1::scheduler::{Call, event};
use mesos_v1::{Epoch, SessionEvent, SubscriptionError, v1};
use tracing::{debug, info, warn};

use super::{EventLoop, LoopError};
use crate::adapters::artifacts::reuse::LaunchKind;
use crate::adapters::mesos::executor_messages::{self, Told};
use crate::adapters::mesos::fetch_errors::FETCH_FAILED_MESSAGE;
use crate::adapters::mesos::translate::tasks::launch_error;
use crate::adapters::mesos::translate::{agents, offers, operations, statuses};
use crate::controllers::certificates::{Certificates, NoCertificates};
use crate::cycle::effects::{self, MesosJob};
use crate::state::clock;
use crate::state::task::spawn_detached;

impl EventLoop {
    pub(super) fn handle_session_event(
        &mut self,
        event: SessionEvent,
    ) -> Result<(), LoopError> {
        match event {
            SessionEvent::Connected {
                epoch,
                framework_id,
                master,
                master_info,
            } => {
                info!(%master, %framework_id, epoch = epoch.0, "subscribed");
                let reserver = &mut self.wiring.frame.reserver;
                let reserving_framework = self.model.state.reservation_framework_id();
                let reserving_framework =
                    reserving_framework.map_or(&framework_id, |it| &it.0);
                reserver.reserved_as.clone_from(reserving_framework);
                reserver.framework_id.clone_from(&framework_id);
                self.apply(Event::Subscribed {
                    epoch: epoch.0,
                    framework_id: FrameworkId(framework_id),
                    master_region: master_info.as_deref().and_then(agents::region),
                });
                self.request_health_reports(epoch);
            }
            SessionEvent::Disconnected { why, .. } => {
                warn!(why, "lost the connection to the Mesos master");
                self.apply(Event::Disconnected { why });
            }
            SessionEvent::Waiting { why } => {
                warn!(why, "not connected to a Mesos master");
                self.apply(Event::Disconnected { why });
            }
            SessionEvent::Event { epoch, event } => {
                self.apply(Event::MasterHeard);
                self.handle_mesos_event(epoch, *event);
            }
            SessionEvent::Failed {
                error: SubscriptionError::FrameworkRemoved,
            } if self.model.state.uninstall().is_some() => {
                info!("Mesos has removed the framework");
                self.apply(Event::FrameworkRemoved);
            }
            SessionEvent::Failed { error } => {
                return Err(match (error, self.model.state.framework_id()) {
                    (SubscriptionError::FrameworkRemoved, Some(id)) => {
                        self.store.put_removed_framework(id)?;
                        LoopError::FrameworkRemoved(id.0.clone())
                    }
                    (error, _) => LoopError::Mesos(error),
                });
            }
        }
        Ok(())
    }

    /// Asks every running executor for a health report. The service's health verdict needs each
    /// executor's report, and the next periodic report may take 10 s.
    pub(super) fn request_health_reports(&mut self, epoch: Epoch) {
        let slots = self.model.state.slots().values();
        let calls: Vec<Call> = slots
            .filter_map(|slot| {
                effects::message_call(slot.running()?, &SchedulerMessage::ReportHealth)
                    .ok()
            })
            .collect();
        for call in calls {
            self.send_to_master(MesosJob {
                epoch,
                call,
                effect: None,
            });
        }
    }

    fn handle_mesos_event(&mut self, epoch: Epoch, event: mesos_v1::scheduler::Event) {
        let Ok(kind) = event::Type::try_from(event.r#type.unwrap_or_default()) else {
            return;
        };
        match kind {
            event::Type::Offers => {
                let offers = event.offers.unwrap_or_default().offers;
                self.wiring.metrics.note_offers(offers.len());
                let (now, received) = (clock::now(), clock::monotonic());
                let claims = &self.wiring.claims;
                let offers = offers
                    .iter()
                    .map(|offer| Offer {
                        received,
                        ..offers::offer(offer, claims, now)
                    })
                    .collect();
                self.apply(Event::Offers(offers));
            }
            event::Type::Rescind => {
                if let Some(rescind) = event.rescind {
                    let id = OfferId(rescind.offer_id.value);
                    self.apply(Event::OfferRescinded(id));
                }
            }
            event::Type::InverseOffers => {
                let offers = event.inverse_offers.unwrap_or_default().inverse_offers;
                self.inverse_offers.unanswered.extend(offers);
            }
            event::Type::RescindInverseOffer => {
                let id = event
                    .rescind_inverse_offer
                    .unwrap_or_default()
                    .inverse_offer_id;
                self.inverse_offers
                    .unanswered
                    .retain(|offer| offer.id != id);
            }
            event::Type::Update => {
                if let Some(update) = event.update {
                    self.handle_task_status(epoch, &update.status);
                }
            }
            event::Type::UpdateOperationStatus => {
                if let Some(update) = event.update_operation_status {
                    self.handle_operation_status(epoch, &update.status);
                }
            }
            event::Type::Message => {
                let Some(message) = event.message else {
                    return;
                };
                match executor_messages::read(&message.data) {
                    Some(Told::Event(event)) => {
                        if let Event::VolumeTold(report) = &event {
                            self.record_snapshot_key(
                                &message.executor_id,
                                &report.snapshot_key,
                            );
                        }
                        self.apply(event);
                    }
                    Some(Told::NeedsCertificates(request)) => {
                        self.issue_certificates(epoch, message, request);
                    }
                    None => {}
                }
            }
            event::Type::Failure => {
                if let Some(failure) = event.failure {
                    self.handle_failure(failure);
                }
            }
            event::Type::Heartbeat => {}
            other => debug!(event = other.as_str_name(), "ignored a Mesos event"),
        }
    }

    /// Records the key with which snapshots for this executor's task are encrypted. A member that
    /// is staging a restore may have sent the key in a status update only to an earlier scheduler.
    fn record_snapshot_key(&self, executor: &v1::ExecutorId, key: &str) {
        let mut launches = self
            .model
            .state
            .slots()
            .values()
            .filter_map(|it| it.running());
        if let Some(launch) = launches.find(|it| it.executor_id.0 == executor.value) {
            let recipients = &self.wiring.files.artifacts.recipients;
            recipients.announce_key(&launch.task_id.0, key);
        }
    }

    /// Answers the pending inverse offers with whether the members will leave the agent before its
    /// maintenance. Mesos shows the answers in its maintenance status.
    pub(super) fn answer_inverse_offers(&mut self) {
        let epoch = Epoch(self.model.session().map_or(0, |session| session.epoch));
        for call in self.inverse_offers.take_answers(&self.model, clock::now()) {
            self.send_to_master(MesosJob {
                epoch,
                call,
                effect: None,
            });
        }
    }

    /// Validates an executor's certificate request, and signs and sends the certificates in a
    /// background task. Signing can take long on DC/OS, so it must not block the event loop.
    fn issue_certificates(
        &mut self,
        epoch: Epoch,
        message: event::Message,
        request: CertificateRequest,
    ) {
        let (agent, executor) = (message.agent_id, message.executor_id);
        let sender = (agent.value.as_str(), executor.value.as_str());
        let (state, frame, pod) = (&self.model.state, &self.wiring.frame, request.pod);
        let issuance = match Certificates::judge(state, frame, sender, request) {
            Ok(issuance) => issuance,
            Err(error) => {
                self.refused_certificates.note(&executor.value, pod, &error);
                // A refused request from an executor that does not run the pod is not recorded as a
                // problem of that pod.
                if !matches!(error, NoCertificates::NotItsPod) {
                    let refusal = Some(error.to_string());
                    self.apply(Event::CertificatesAnswered {
                        pod,
                        refused: refusal,
                    });
                }
                return;
            }
        };
        let certificates = Arc::clone(&self.wiring.certificates);
        let facts = self.wiring.fact_sender.clone();
        let mesos_jobs = self.wiring.mesos_jobs.clone();
        spawn_detached(async move {
            let Some(signed) = certificates.sign(&issuance).await else {
                return;
            };
            let refusal = signed.as_ref().err().map(ToString::to_string);
            // Sending the event and sending the job fail only if the process is shutting down.
            let answered = Event::CertificatesAnswered {
                pod,
                refused: refusal,
            };
            let _ = facts.send_event(answered).await;
            let Ok(signed) = signed else {
                return;
            };
            info!(%pod, "sent certificates");
            let message = SchedulerMessage::Certificates(signed);
            // The message is plain data, so serializing it to JSON cannot fail.
            let data = serde_json::to_vec(&message).unwrap_or_default();
            let call = Call::message(agent, executor, data);
            let effect = None;
            let job = MesosJob {
                epoch,
                call,
                effect,
            };
            let _ = mesos_jobs.send(job).await;
        });
    }

    fn handle_failure(&mut self, failure: v1::scheduler::event::Failure) {
        let agent = failure.agent_id.map(|id| id.value).unwrap_or_default();
        let executor = failure.executor_id.map(|id| id.value);
        info!(
            agent,
            executor,
            status = failure.status.unwrap_or_default(),
            "Mesos reports that an agent or executor has terminated"
        );
        match failure.status.and_then(launch_error) {
            Some(error) => self.launch_errors.insert(agent.clone(), error),
            None => self.launch_errors.remove(&agent),
        };
        self.apply(Event::Failure {
            agent_id: AgentId(agent),
            executor_id: executor.map(ExecutorId),
        });
    }

    fn handle_task_status(&mut self, epoch: Epoch, status: &v1::TaskStatus) {
        if let Ok(state) = v1::TaskState::try_from(status.state) {
            self.wiring.metrics.note_task_status(state.as_str_name());
        }
        if status.source == Some(v1::task_status::Source::Executor.into())
            && let Some(key) = statuses::label(status, SNAPSHOT_KEY)
        {
            self.wiring
                .files
                .artifacts
                .recipients
                .announce_key(&status.task_id.value, key);
        }
        let slot = self.model.state.slots().iter().find(|(_, slot)| {
            slot.running()
                .is_some_and(|launch| launch.task_id.0 == status.task_id.value)
        });
        // Status updates from health checks are meant for load balancers. The planner does not use
        // them for health, because the scheduler probes the members itself.
        if status.reason() == v1::task_status::Reason::TaskHealthCheckStatusUpdated {
            if let Some(((pod, _), why)) =
                slot.zip(statuses::label(status, RESTART_REASON))
            {
                self.wiring.journal.note_restart(pod, why, clock::now());
                self.observe(clock::monotonic_time(), Observation::AnnouncedRestart(pod));
            }
        } else if let Some(mut translated) = statuses::status(status) {
            if status.reason() == v1::task_status::Reason::ExecutorTerminated
                && let Some(agent) = &status.agent_id
                && let Some(&error) = self.launch_errors.get(&agent.value)
            {
                error.clone_into(&mut translated.words);
            }
            if let Some(report) = &translated.report
                && let Some(binaries) = &report.binaries
                && let Some(placement) = slot.and_then(|(_, slot)| slot.placement())
            {
                let reusable = &self.wiring.files.artifacts.reusable;
                reusable.offer(
                    placement.reservation_id.clone(),
                    binaries.clone(),
                    report
                        .fault
                        .map_or(LaunchKind::Any, |_| LaunchKind::Restore),
                    std::time::Instant::now(),
                );
            }
            let pod = slot.map(|(pod, _)| pod);
            // Mesos has no reason code for a failed download, so the message text is checked.
            if status.message().contains(FETCH_FAILED_MESSAGE) {
                let errors = self.wiring.fetch_errors.borrow();
                let fetch_error = pod.and_then(|pod| errors.get(&pod));
                match fetch_error {
                    Some((target, error)) if *target == self.model.target_id => {
                        translated.words.clone_from(error);
                    }
                    _ => {
                        let files = &self.wiring.files;
                        let url = files.artifacts.key.remove_from(&files.base_url);
                        translated.words += &format!(
                            " (files come from etcd.uri, scheduler.executor_uri and backup.restore_from, or else from \
                             scheduler.advertise_url, {url})"
                        );
                    }
                }
            }
            // The executors' health reports were lost while the agent was disconnected.
            if status.reason() == v1::task_status::Reason::AgentReregistered {
                self.request_health_reports(epoch);
            }
            let words = &translated.words;
            info!(task = status.task_id.value, %words, "task status");
            self.wiring.verification.note_status(status);
            self.apply(Event::TaskStatus(translated));
        }
        if let Some(call) = Call::acknowledge(status) {
            self.acknowledge_later(epoch, call);
        }
    }

    fn handle_operation_status(&mut self, epoch: Epoch, status: &v1::OperationStatus) {
        if let Some(translated) = operations::status(status) {
            let (operation, words) = (&translated.id, &translated.words);
            match translated.verdict {
                OperationVerdict::Failed => warn!(%operation, words, "operation status"),
                _ => info!(%operation, words, "operation status"),
            }
            self.apply(Event::OperationStatus(translated));
        }
        if let Some(call) = Call::acknowledge_operation_status(status) {
            self.acknowledge_later(epoch, call);
        }
    }

    fn acknowledge_later(&mut self, epoch: Epoch, call: Call) {
        let effect = None;
        self.acknowledgements.push(MesosJob {
            epoch,
            call,
            effect,
        });
    }
}
