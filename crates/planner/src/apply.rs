//! Changes the model for one event.

use etcd_launch::health::HealthReport;

use crate::changes::lifecycle::{adoption, comparison, rebuild, switching};
use crate::changes::restore::saving;
use crate::changes::update::trial;
use crate::changes::volumes::{export, readers, save};
use crate::changes::{
    defragment, replacement, restore, shutdown, uninstall, verification,
};
use crate::commands::client_impact;
use crate::commands::operations::blocking;
use crate::health::history;
use crate::model::Model;
use crate::model::effect::{Effect, EffectId, InFlight, Outcome};
use crate::model::event::{Event, OperationStatus, OperationVerdict};
use crate::model::observed::{MesosLink, OfferStream, RoomSeen, Session};
use crate::model::offer::{Offer, ReservationId};
use crate::model::state::{Resize, ResizeStage};
use crate::model::time::Timestamp;
use crate::placement::{amounts, giving_back, proof_requests, spare_copy};
use crate::reconcile::decision::Decision;

mod commands;
mod deadlines;
mod observations;
mod retries;
mod tasks;

impl Model {
    /// Applies one event. It may change the state. The event loop stores the state
    /// before it acknowledges the event or acts on it.
    pub fn apply(&mut self, event: Event, now: Timestamp) {
        self.advance_clock(now);
        match event {
            // What Mesos says.
            Event::Subscribed {
                epoch,
                framework_id,
                master_region,
            } => {
                self.state.record_subscription(framework_id);
                self.begin_session(epoch, master_region);
            }
            Event::Disconnected { why } => {
                self.observed
                    .not_adopted
                    .take_if(|why| why.is_about_state_copy());
                self.observed.offers.clear();
                self.observed.offers_in_doubt.clear();
                self.observed.mesos = MesosLink::Disconnected { why };
            }
            Event::Adopted(state) if !self.state.has_begun() => self.state.adopt(*state),
            Event::AuthorityRestored(authority) if !self.state.has_begun() => {
                *self.state.authority_mut() = authority;
                self.inventory.has_restored_cas = true;
            }
            Event::Adopted(_) | Event::AuthorityRestored(_) => {}
            Event::NotAdopted(why) => adoption::record_adoption_refusal(self, why),
            Event::Offers(offers) => self.take_offers(offers),
            Event::OfferRescinded(id) => {
                self.observed.offers.remove(&id);
            }
            Event::OperationStatus(status) => self.note_operation(status, now),
            Event::Agents(agents) => {
                let known = self.observed.agents.as_ref();
                if agents
                    .iter()
                    .any(|agent| known.is_none_or(|known| !known.contains_key(&agent.id)))
                {
                    self.inventory.last_discovery_at = now;
                }
                let agents = agents.into_iter().map(|facts| (facts.id.clone(), facts));
                self.observed.agents = Some(agents.collect());
                self.follow_listed_agents(now);
            }
            Event::TaskStatus(status) => {
                self.observed.doubted_tasks.remove(&status.task_id);
                self.apply_status(status, now);
            }
            Event::Failure {
                agent_id,
                executor_id,
            } => {
                self.has_unoffered_resources |= executor_id.is_some();
                self.doubt_tasks(&agent_id, executor_id.as_ref());
            }
            Event::MasterHeard => self.observed.master_heard_at = Some(now),
            Event::FrameworkRemoved => {
                uninstall::note_framework_removed(&mut self.state, self.clock)
            }

            // What members, their executors and the scheduler's other parts say.
            Event::Tried(answer) => trial::note_answer(self, answer),
            Event::RoomTold(report) => {
                defragment::note_disk_room(self, &report, now);
                spare_copy::record_set_aside_size(self, &report);
            }
            Event::HealthReported(report) => self.note_health(report),
            Event::VolumeTold(report) if report.generation.is_reader() => {
                readers::record_report(self, *report)
            }
            Event::VolumeTold(report) => restore::jobs::record_report(self, *report),
            Event::UploadEnded { secret, result } => {
                export::record_result(self, &secret, result)
            }
            Event::CertificatesSeen { pod, seen } => {
                self.update_seen(pod, |it| it.certificates = Some(seen));
            }
            Event::CannotSign(why) => self.observed.cannot_sign = why,
            Event::RootPasswordRead => {
                self.observed.authentication.root_password_is_new = true
            }
            Event::CertificatesAnswered { pod, refused } => {
                self.update_seen(pod, |seen| seen.certificate_refusal = refused);
            }
            Event::EffectDone { id, outcome } => self.apply_outcome(id, outcome, now),
            Event::SnapshotTaken(mut taken) => {
                let is_for_target = taken.target == self.target_id;
                self.inventory.snapshot_target_version =
                    self.target.program.version.filter(|_| is_for_target);
                taken.precedes = self.inventory.snapshot_target_version;
                self.state.record_snapshot(taken);
            }
            Event::VerificationAsked(verification) => {
                self.observed.verification = Some(verification);
            }
            Event::VerificationEnded(task_id) => {
                verification::give_up(&mut self.observed, &task_id);
            }
            Event::RestoreCheckBegan(from) => {
                restore::staging::set_candidate(self, &from)
            }
            Event::RestorePrepared { since, from } => {
                if self
                    .state
                    .restore()
                    .is_some_and(|restore| restore.since == since)
                {
                    restore::staging::set_candidate(self, &from);
                }
                switching::record_check(&mut self.state, since, Ok(from.clone()));
                rebuild::record_check(self, Ok(from));
            }
            Event::NotAtHand { programs, why } => {
                if self.observed.why_not_at_hand(&programs).is_none() {
                    self.observed.not_at_hand.push((*programs, why));
                }
            }
            Event::Tick => {}

            Event::Command { command, by } => self.apply_command(command, &by, now),
        }
        self.update_derived_state(now);
    }

    /// Follows every event and observation.
    fn update_derived_state(&mut self, now: Timestamp) {
        comparison::record_clusters(self);
        client_impact::record_client_addresses(&mut self.state);
        self.give_up_fenced(now);
        replacement::stuck_learner::note_progress(self, now);
        replacement::update_slots(self);
    }

    fn advance_clock(&mut self, now: Timestamp) {
        self.clock = now;
        if self.started.is_none() {
            self.started = Some(now);
            self.state.clamp_times(now);
        }
    }

    /// Offers of an earlier subscription are void. A new leading master does not know them.
    fn begin_session(&mut self, epoch: u64, master_region: Option<String>) {
        uninstall::note_subscribed(&mut self.state);
        self.observed.offers.clear();
        self.observed.room.clear();
        self.observed.offers_in_doubt.clear();
        self.observed.not_adopted = None;
        self.observed.stray_tasks.clear();
        let now = self.clock;
        self.inventory.task_list.restart_wait(now);
        self.observed.master_heard_at = Some(now);
        self.observed.mesos = MesosLink::Connected(Session {
            epoch,
            since: now,
            master_region,
            reconciled: None,
            reconciled_implicitly: None,
            offers: OfferStream::Flowing {
                begun: now,
                since: now,
            },
        });
    }

    fn take_offers(&mut self, offers: Vec<Offer>) {
        adoption::complete_placements_from_offers(&mut self.state, &offers);
        self.follow_agents(&offers, self.clock);
        self.note_room(&offers);
        let offers = offers.into_iter().map(|offer| (offer.id.clone(), offer));
        self.observed.offers.extend(offers);
    }

    fn note_health(&mut self, report: HealthReport) {
        let pod = self.state.slot_of_executor(report.pod, report.generation);
        let Some(pod) = pod.filter(|pod| self.runs(*pod)) else {
            return;
        };
        // etcd dials its peers only after it has loaded its data.
        if !report.links.outgoing.is_empty() {
            self.state.set_volume_fault(pod, None);
        }
        let now = self.clock;
        crate::health::links::record_link_losses(self, pod, &report);
        self.update_seen(pod, |seen| seen.health_report = Some((now, report)));
    }

    /// Records what the agents of places have free, since offers are held only for a
    /// short time.
    fn note_room(&mut self, offers: &[Offer]) {
        let slots = self.state.slots().values();
        for placement in slots.filter_map(|slot| slot.placement()) {
            let of_agent = offers.iter().filter(|it| it.agent_id == placement.agent_id);
            for seen in of_agent.filter_map(|it| RoomSeen::of(it, placement)) {
                let id = placement.reservation_id.clone();
                self.observed.room.insert(id, seen);
            }
        }
    }

    /// Records a failed operation. The next plan decides what to do, with all that is
    /// known of the place.
    fn note_operation(&mut self, status: OperationStatus, now: Timestamp) {
        retries::record_feedback(self, &status);
        match status.verdict {
            OperationVerdict::Open => return,
            OperationVerdict::Done => {
                self.has_unoffered_resources = true;
                giving_back::forget_what_was_given_back(&mut self.state, &status.id);
                return;
            }
            OperationVerdict::Failed => {}
        }
        for slot in self.state.slots_mut().values_mut() {
            let Some(placement) = slot.placement_mut() else {
                continue;
            };
            if let Some(Resize {
                stage: ResizeStage::Asked(asked),
                ..
            }) = placement.resize
                && placement.grow_operation(asked) == status.id
            {
                let why = format!("the agent could not reserve: {}", status.words);
                amounts::note_refused(placement, why, now);
                continue;
            }
            if let Some(resize) = &mut placement.resize
                && placement.volume_id.is_resized_by(&status.id)
            {
                resize.missing_since = Some(Timestamp::default());
                continue;
            }
            let what = if placement.reserve_operation() == status.id {
                "the agent could not reserve"
            } else if placement.create_operation() == status.id {
                "the agent could not create the volume"
            } else {
                continue;
            };
            let why = format!("{what}: {}", status.words);
            let seen = self.observed.slots.entry(placement.reservation_id.clone());
            // The later operations of the same ACCEPT fail only because this one has.
            seen.or_default().failed_operation.get_or_insert(why);
        }
    }

    fn apply_outcome(&mut self, id: EffectId, outcome: Outcome, now: Timestamp) {
        let Some(in_flight) = self.in_flight.remove(&id) else {
            return;
        };
        retries::record_outcome(self, &in_flight.effect, &outcome);
        defragment::note_outcome(&mut self.state, &in_flight.effect, &outcome, now);
        if let Effect::BackUpBeforeStop { since } = in_flight.effect {
            let is_other_running =
                blocking::operation_blocking_stop(&self.state).is_some();
            shutdown::record_backup(self, since, &outcome, is_other_running);
        }
        let Outcome::Failed { why } = outcome else {
            if in_flight.effect == Effect::TearDown {
                uninstall::note_framework_removed(&mut self.state, self.clock);
            }
            if let Effect::SwitchAuthentication {
                on,
                password,
                revokes,
            } = &in_flight.effect
            {
                self.state.record_authentication(*on);
                // A repair leaves the password as it is.
                if !*on || *revokes || password.is_some() {
                    self.state
                        .set_root_password_source(password.clone().filter(|_| *on));
                    self.observed.authentication.root_password_is_new = false;
                }
                self.observed.authentication.last_refusal = None;
                self.observed.authentication.state = None;
                self.observed.authentication.changed_at = now;
            }
            // Members' answers from before the change do not show it yet.
            if in_flight.effect.changes_what_members_say() {
                self.observed.membership_asked = Some(now);
            }
            return;
        };
        match in_flight.effect {
            // The call may or may not have arrived, so the master is asked. If the ACCEPT
            // arrives after the DECLINE, Mesos refuses its launch.
            Effect::Accept { offer_id, .. }
            | Effect::Release { offer_id, .. }
            | Effect::VerifyBackup { offer_id, .. } => {
                self.observed.offers_in_doubt.insert(offer_id);
                self.observed.reconcile_again();
            }
            Effect::Decline { offers, .. } => {
                self.observed.offers_in_doubt.extend(offers);
            }
            Effect::Kill { .. } => self.observed.reconcile_again(),
            Effect::PrepareRestore { since, .. } => {
                switching::record_check(&mut self.state, since, Err(why.clone()));
                rebuild::record_check(self, Err(why));
            }
            Effect::SwitchAuthentication { .. } => {
                self.observed.authentication.last_refusal = Some((now, why));
            }
            Effect::AddLearner { .. }
            | Effect::Promote { .. }
            | Effect::RemoveMember { .. }
            | Effect::ChangePeerUrl { .. }
            | Effect::Disarm { .. }
            | Effect::MoveLeader { .. }
            | Effect::TakeSnapshot { .. }
            | Effect::BackUpBeforeStop { .. }
            | Effect::EnableDowngrade { .. }
            | Effect::CancelDowngrade
            | Effect::Defragment { .. }
            | Effect::Compact { .. }
            | Effect::TearDown
            | Effect::Suppress
            | Effect::Revive
            | Effect::Reconcile { .. }
            | Effect::RunTrial { .. }
            | Effect::Drain { .. }
            | Effect::EndDrain { .. }
            | Effect::RenewCertificates { .. }
            | Effect::AskVolume { .. }
            | Effect::ReconcileAll => {}
        }
    }

    /// Applies a decision whose record has been stored. Returns its effects with numbers,
    /// for the event loop to carry out.
    pub fn absorb(
        &mut self,
        decision: Decision,
        now: Timestamp,
    ) -> Vec<(EffectId, Effect)> {
        history::record_lost_voters(self, &decision.state);
        history::record_member_list(self, &decision.state);
        self.state = decision.state;
        self.observed.refusals = decision.refusals;
        self.observed.volumes_seen = decision.volumes_seen;
        self.observed.unknown_reservations = decision.unknown_reservations;
        let is_of_slot = |id: &ReservationId| {
            let mut slots = self.state.slots().values();
            slots.any(|it| it.placement().is_some_and(|it| it.reservation_id == *id))
        };
        self.observed.slots.retain(|id, _| is_of_slot(id));
        self.observed.volumes_seen.retain(|id, _| is_of_slot(id));
        history::record_pass(self);
        adoption::record_pass(self);
        deadlines::record_pass(self, decision.waiting, decision.service_waiting);
        retries::forget_finished(self);
        // This comes before the effects, which take the offers away.
        proof_requests::update_requests(self);
        saving::record_pass(self);
        let effects = decision
            .effects
            .into_iter()
            .map(|effect| {
                let id = self.next_effect;
                self.next_effect = EffectId(id.0 + 1);
                self.note_issued(id, &effect, now);
                (id, effect)
            })
            .collect();
        save::record_pass(self);
        readers::record_pass(self);
        self.skip_finished_upgrade_steps();
        effects
    }

    fn note_issued(&mut self, id: EffectId, effect: &Effect, now: Timestamp) {
        retries::record_issued(self, effect);
        readers::record_issued(self, effect);
        if let Effect::Release { placement, .. } = effect {
            self.inventory
                .destroyed_volumes
                .insert(placement.reservation_id.clone());
        }
        match effect {
            Effect::Accept { offer_id, .. } | Effect::Release { offer_id, .. } => {
                self.observed.offers.remove(offer_id);
            }
            Effect::VerifyBackup {
                offer_id, agent_id, ..
            } => {
                self.observed.offers.remove(offer_id);
                if let Some(verification) = &mut self.observed.verification {
                    verification.launched_on = Some(agent_id.clone());
                }
            }
            Effect::Revive => {
                self.declined_for = None;
                self.has_unoffered_resources = false;
            }
            Effect::Decline { offers, .. } => {
                self.declined_for.get_or_insert_with(|| {
                    (self.target_id.clone(), self.state.slots().without_data())
                });
                for offer in offers {
                    self.observed.offers.remove(offer);
                    self.observed.offers_in_doubt.remove(offer);
                }
            }
            Effect::Kill { task_id, .. } => {
                self.observed.kills.insert(task_id.clone(), now);
            }
            _ if effect.changes_what_members_say() => {
                self.observed.membership_asked = Some(now)
            }
            Effect::MoveLeader { from, .. } => {
                self.update_seen(*from, |it| it.leader_transfer_requested_at = Some(now));
                self.observed.leader_moved_at = Some(now);
            }
            Effect::Drain { pod, .. } => {
                self.update_seen(*pod, |seen| seen.drain_requested_at = Some(now))
            }
            Effect::EndDrain { pod, .. } => {
                self.update_seen(*pod, |seen| seen.drain_requested_at = None)
            }
            Effect::RunTrial { pod, id, .. } => {
                trial::note_asked(self, *pod, id, now);
            }
            Effect::AskVolume {
                pod, executor_id, ..
            } if self
                .running(*pod)
                .is_some_and(|launch| launch.executor_id == *executor_id) =>
            {
                self.update_seen(*pod, |it| it.jobs_requested_at = Some(now))
            }
            Effect::RenewCertificates { pod, .. } => {
                self.update_seen(*pod, |it| it.renewal_requested_at = Some(now));
            }
            _ => {}
        }
        if let MesosLink::Connected(session) = &mut self.observed.mesos {
            match effect {
                Effect::Suppress => session.offers = OfferStream::Suppressed,
                Effect::Revive => {
                    let begun = match session.offers {
                        OfferStream::Flowing { begun, .. } => begun,
                        OfferStream::Suppressed => now,
                    };
                    session.offers = OfferStream::Flowing { begun, since: now };
                }
                Effect::Reconcile { .. } => {
                    let times = session.reconciled.map_or(0, |(_, times)| times);
                    session.reconciled = Some((now, times + 1));
                }
                Effect::ReconcileAll => session.reconciled_implicitly = Some(now),
                _ => {}
            }
        }
        if effect.awaits_result() {
            self.in_flight.insert(
                id,
                InFlight {
                    effect: effect.clone(),
                    since: now,
                },
            );
        }
    }
}
