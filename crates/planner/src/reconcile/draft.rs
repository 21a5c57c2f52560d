//! A decision that is being made.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{PodGeneration, SlotName};

use crate::model::assessment::Assessment;
use crate::model::effect::{Effect, OfferOperation};
use crate::model::member_status::MemberStatus;
use crate::model::observed::VolumeSeen;
use crate::model::offer::{AgentId, Offer, OfferId, ReservationId};
use crate::model::refusal::OfferRefusal;
use crate::model::retries::{Call, OperationKind};
use crate::model::state::{PersistedState, Placement, Slot};
use crate::model::time::{FreshNames, Timestamp, Turn};
use crate::reconcile::decision::{Decision, Judged};
use crate::waiting::{Cause, WaitingReason};

/// The unchanged model, and the state, effects and reasons as they develop.
pub(crate) struct Draft<'m> {
    pub(crate) model: &'m Assessment<'m>,
    pub(crate) turn: &'m Turn,
    pub(crate) names: FreshNames,
    pub(crate) state: PersistedState,
    pub(crate) effects: Vec<Effect>,
    /// The offers that are used in this turn, by pod.
    pub(crate) accepts: BTreeMap<SlotName, DraftAccept>,
    pub(crate) waiting: BTreeMap<SlotName, WaitingReason>,
    pub(crate) service_waiting: Option<WaitingReason>,
    pub(crate) refusals: BTreeMap<SlotName, BTreeMap<AgentId, OfferRefusal>>,
    volumes_seen: BTreeMap<ReservationId, VolumeSeen>,
    pub(crate) unknown_reservations: BTreeSet<String>,
    pub(crate) judged: Judged,
    /// Whether unused offers are kept, because places are not chosen yet.
    pub(crate) keeps_offers: bool,
    /// Whether declined offers are needed again for a new purpose.
    pub(crate) wants_declined_offers: bool,
    /// The volumes that could not be resized in this pass, and why. Each is a failure of the update.
    pub(crate) failed_resizes: Vec<(SlotName, Cause)>,
    wake_at: Option<Timestamp>,
}

/// An ACCEPT that is being prepared.
pub(crate) struct DraftAccept {
    pub(crate) offer_id: OfferId,
    pub(crate) agent_id: AgentId,
    pub(crate) operations: Vec<OfferOperation>,
}

impl<'m> Draft<'m> {
    pub(crate) fn new(model: &'m Assessment<'m>, turn: &'m Turn) -> Self {
        Draft {
            model,
            turn,
            names: FreshNames::new(turn.entropy),
            state: model.state.clone(),
            effects: Vec::new(),
            accepts: BTreeMap::new(),
            waiting: BTreeMap::new(),
            service_waiting: None,
            refusals: model.observed.refusals.clone(),
            volumes_seen: model.observed.volumes_seen.clone(),
            unknown_reservations: model.observed.unknown_reservations.clone(),
            judged: Judged::default(),
            keeps_offers: false,
            wants_declined_offers: false,
            failed_resizes: Vec::new(),
            wake_at: None,
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.turn.now
    }

    /// What the calendar shows now.
    pub(crate) fn calendar(&self) -> Timestamp {
        self.model.to_calendar(self.turn.now)
    }

    /// The status of a member at the beginning of this pass.
    pub(crate) fn status(&self, pod: SlotName) -> MemberStatus {
        self.model.status(pod)
    }

    /// The pods that the target wants, in order.
    pub(crate) fn wanted_pods(&self) -> impl Iterator<Item = SlotName> + use<> {
        (0..self.model.target.members).map(SlotName::of)
    }

    /// The names of all slots, in order.
    pub(crate) fn slot_names(&self) -> Vec<SlotName> {
        self.state.slots().names().collect()
    }

    pub(crate) fn slot(&self, index: SlotName) -> &Slot {
        &self.state.slots()[index]
    }

    /// The slot, mutable. A pod without one gets one.
    pub(crate) fn slot_mut(&mut self, index: SlotName) -> &mut Slot {
        if !self.state.slots().has(index) && !index.is_leaving() {
            self.state.slots_mut().insert(index.pod(), Slot::default());
        }
        let slot = self.state.slots_mut().get_mut(index);
        slot.unwrap_or_else(|| panic!("no member slot is called {index}"))
    }

    /// What offers show of a slot's volume.
    pub(crate) fn volume_seen(&self, index: SlotName) -> Option<VolumeSeen> {
        self.volumes_seen
            .get(self.state.reservation_of(index)?)
            .copied()
    }

    pub(crate) fn see_volume(&mut self, index: SlotName, seen: Option<VolumeSeen>) {
        match (self.state.reservation_of(index), seen) {
            (Some(id), Some(seen)) => self.volumes_seen.insert(id.clone(), seen),
            (Some(id), None) => self.volumes_seen.remove(id),
            (None, _) => None,
        };
    }

    /// Whether Mesos reaches the agent of a pod's task.
    pub(crate) fn is_reachable(&self, index: SlotName) -> bool {
        !self.model.is_unreachable(index)
    }

    /// Whether a pod's task runs where it can be stopped. A lost agent may never return. If
    /// it does, its tasks are killed.
    pub(crate) fn has_task_to_stop(&self, index: SlotName) -> bool {
        self.slot(index).runs() && self.is_reachable(index)
    }

    /// Sets the reason why a pod waits. The first reason in a turn stays, since it must
    /// be resolved first.
    pub(crate) fn wait(&mut self, pod: SlotName, reason: WaitingReason) {
        self.waiting.entry(pod).or_insert(reason);
    }

    /// The same, with another pass in a second.
    pub(crate) fn poll(&mut self, pod: SlotName, reason: WaitingReason) {
        self.wait(pod, reason);
        self.wake_in(Duration::from_secs(1));
    }

    /// Asks for another turn at this time at the latest.
    pub(crate) fn wake_at(&mut self, moment: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(moment, |before| before.min(moment)));
    }

    pub(crate) fn wake_in(&mut self, duration: Duration) {
        self.wake_at(self.now().plus(duration));
    }

    /// etcd's or Mesos' reason, if this call has been refused and still backs off.
    pub(crate) fn backs_off(&mut self, call: Call) -> Option<&'m str> {
        let retries = &self.model.retries;
        let next = retries.next_attempt_at(call)?;
        let is_pod_busy =
            matches!(call, Call::Operation(pod, _) if self.has_operation_for(pod));
        if next > self.now() {
            self.wake_at(next);
        } else if !is_pod_busy {
            return None;
        }
        Some(
            retries
                .refusal(call)
                .map_or("it had no effect", |refusal| &refusal.reason),
        )
    }

    /// The same for an operation that the pod cannot go on without. It becomes the pod's waiting reason.
    pub(crate) fn waits_to_retry(&mut self, pod: SlotName, kind: OperationKind) -> bool {
        let reason = self.backs_off(Call::Operation(pod, kind));
        if let Some(reason) = reason {
            self.wait(
                pod,
                WaitingReason::RetryingOperation {
                    why: reason.to_owned(),
                },
            );
        }
        reason.is_some()
    }

    fn has_operation_for(&self, pod: SlotName) -> bool {
        let is_release = |effect: &Effect| matches!(effect, Effect::Release { pod: owner, .. } if *owner == pod);
        self.accepts.contains_key(&pod) || self.effects.iter().any(is_release)
    }

    /// Offers that are not used in this turn, in a fixed order.
    pub(crate) fn untaken_offers(&self) -> Vec<&'m Offer> {
        let taken: BTreeSet<&OfferId> = self
            .accepts
            .values()
            .map(|accept| &accept.offer_id)
            .chain(self.effects.iter().filter_map(|effect| match effect {
                Effect::Release { offer_id, .. }
                | Effect::VerifyBackup { offer_id, .. } => Some(offer_id),
                _ => None,
            }))
            .collect();
        self.model
            .observed
            .offers
            .values()
            .filter(|offer| !taken.contains(&offer.id))
            .collect()
    }

    /// Offers that are used in this turn.
    pub(crate) fn taken_offers(&self) -> impl Iterator<Item = &'m Offer> {
        self.accepts
            .values()
            .filter_map(|accept| self.model.observed.offers.get(&accept.offer_id))
    }

    /// Uses an offer for these operations.
    pub(crate) fn accept(
        &mut self,
        index: SlotName,
        offer: &Offer,
        operations: Vec<OfferOperation>,
    ) {
        let (offer_id, agent_id) = (offer.id.clone(), offer.agent_id.clone());
        self.accepts.insert(
            index,
            DraftAccept {
                offer_id,
                agent_id,
                operations,
            },
        );
    }

    /// Whether an ACCEPT for the pod has no result yet.
    pub(crate) fn accept_in_flight(&self, index: SlotName) -> bool {
        self.model.is_in_flight(
            |effect| matches!(effect, Effect::Accept { pod, .. } if *pod == index),
        )
    }

    /// What every decision keeps to, whichever procedures have taken part in it.
    fn check(&self) {
        let changes_members = |effect: &&Effect| effect.changes_members();
        debug_assert!(
            self.effects.iter().filter(changes_members).count()
                + usize::from(self.model.is_in_flight(Effect::changes_members))
                <= 1,
            "members change one at a time"
        );
        debug_assert!(
            self.state.cluster().is_formed()
                || !self.model.state.cluster().is_formed()
                || self.state.restore().is_some(),
            "a formed cluster is given up only for other data"
        );
        debug_assert!(
            self.state
                .slots()
                .names()
                .is_sorted_by(|one, next| one < next),
            "a pod has one slot, and at most one more that hands over"
        );
        let is_in_use = |placement: &Placement| {
            let slots = self.state.slots().values();
            let mut places = slots.filter_map(|slot| slot.placement());
            places.any(|place| place.volume_id == placement.volume_id)
        };
        debug_assert!(
            !self.effects.iter().any(|effect| matches!(
                effect,
                Effect::Release { placement, .. } if is_in_use(placement)
            )),
            "the volume of a pod is never destroyed"
        );
    }

    pub(crate) fn finish(mut self) -> Decision {
        let accepts = std::mem::take(&mut self.accepts);
        let accepts: Vec<Effect> = accepts
            .into_iter()
            .map(|(pod, accept)| Effect::Accept {
                pod,
                generation: self
                    .state
                    .slots()
                    .get(pod)
                    .map_or(PodGeneration::default(), |slot| slot.generation()),
                offer_id: accept.offer_id,
                agent_id: accept.agent_id,
                operations: accept.operations,
            })
            .collect();
        // Accepts come first, since a decline before them would only delay a launch.
        self.effects.splice(0..0, accepts);
        self.check();
        Decision {
            state: self.state,
            effects: self.effects,
            waiting: self.waiting,
            service_waiting: self.service_waiting,
            refusals: self.refusals,
            volumes_seen: self.volumes_seen,
            unknown_reservations: self.unknown_reservations,
            judged: self.judged,
            wake_at: self.wake_at,
        }
    }
}
