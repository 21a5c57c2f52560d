//! Exchanges the certificate authorities of a running cluster.
//!
//! | stage | members trust | certificates of members | ends when |
//! |---|---|---|---|
//! | `Trust` | both authorities, after a restart | old | every member was restarted |
//! | `Renew` | both | new for peers, without a restart | an operator says that clients are ready |
//! | `Forget` | the new one, after a restart | new | every member was restarted |
//!
//! Two members can always call each other, whatever stops in between. Clients need the new
//! authority, and new certificates if they have some, before the last stage.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::changes::switch_tls;
use crate::health::{links, member_list};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::effect::Effect;
use crate::model::overrides::{PlanName, PlanPart};
use crate::model::plan_command::{PlanCommand, PlanRefusal, PlanVerb};
use crate::model::state::{Authority, PersistedState, Rotation, RotationStage, Slot};
use crate::model::time::Timestamp;
use crate::procedure::{PodAction, Procedure};
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// Mesos may lose the message.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct RotateCaPlan;

impl Procedure for RotateCaPlan {
    /// After the first exchange, the plan is complete.
    fn is_idle(&self, state: &PersistedState) -> bool {
        *state.ca_state() == Authority::default()
    }

    fn is_due(&self, _: &Model, state: &PersistedState, slot: &Slot) -> bool {
        let rotation = state.ca_state().rotation.as_ref();
        rotation.is_some_and(|rotation| {
            rotation.stage != RotationStage::Renew
                && slot.running().is_some_and(|it| it.issued < rotation.since)
        })
    }

    fn has_work_left(
        &self,
        _: &Assessment<'_>,
        state: &PersistedState,
        _: SlotName,
    ) -> Option<bool> {
        Some(state.ca_state().rotation.is_some())
    }

    /// A restarted member trusts other CAs. The next one waits until the peers have connected to it.
    fn prepare(&self, draft: &mut Draft<'_>, index: SlotName) -> PodAction {
        let (model, state) = (draft.model, &draft.state);
        let unconfirmed = state
            .slots()
            .values()
            .filter(|slot| !self.is_due(model, state, slot))
            .find_map(|slot| links::unconfirmed_link_cause(model, slot.name()));
        if model.status(index).is_serving()
            && let Some(why) = unconfirmed
        {
            draft.wait(index, WaitingReason::WaitingForOthers { why });
            return PodAction::Wait;
        }
        PodAction::Restart(None)
    }

    /// The new authority is in use, and clients need it before the old one is forgotten.
    fn awaited_approval(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
    ) -> Option<WaitingReason> {
        let rotation = state.ca_state().rotation.as_ref();
        let mut slots = state.slots().iter();
        let is_renewed = rotation.is_some_and(|it| it.stage == RotationStage::Renew)
            && slots.all(|(index, pod)| !has_old_certificate(model, index, pod));
        is_renewed.then_some(WaitingReason::ClientsRenew)
    }

    fn approve(&self, model: &mut Model) {
        if let Some(rotation) = &mut model.state.authority_mut().rotation {
            rotation.stage = RotationStage::Forget;
            rotation.since = model.clock;
        }
    }

    fn requires_all_members(&self) -> bool {
        true
    }

    fn validate_plan_command(
        &self,
        model: &Model,
        told: &PlanCommand,
    ) -> Option<Result<(), PlanRefusal>> {
        let starts = matches!(told.verb, PlanVerb::Start | PlanVerb::Restart);
        if starts && !switch_tls::is_on(model) {
            return Some(Err(PlanRefusal::NoTls));
        }
        begins(&model.state, told).then_some(Ok(()))
    }

    fn execute_plan_command(&self, model: &mut Model, command: &PlanCommand) -> bool {
        let state = &mut model.state;
        if begins(state, command) {
            begin(state.authority_mut(), &command.by, model.clock);
            state.overrides_mut().plan_completed(PlanName::RotateCa);
            return true;
        }
        // It can be taken back as long as no member has a new certificate.
        let rotation = state.ca_state().rotation.as_ref();
        let is_early = rotation.is_some_and(|it| it.stage == RotationStage::Trust);
        let is_stopped = command.verb == PlanVerb::Stop && command.part.phase.is_none();
        if is_early && is_stopped {
            state.authority_mut().rotation = None;
        }
        is_early && is_stopped
    }
}

fn begins(state: &PersistedState, command: &PlanCommand) -> bool {
    command.part == PlanPart::plan(PlanName::RotateCa)
        && command.verb == PlanVerb::Start
        && state.ca_state().rotation.is_none()
}

fn begin(authority: &mut Authority, by: &str, now: Timestamp) {
    authority.rotation.get_or_insert(Rotation {
        by: by.to_owned(),
        since: now,
        stage: RotationStage::Trust,
    });
}

/// The certificate authorities that must exist before this command is carried out.
pub fn next_authorities(model: &Model, command: &PlanCommand) -> Option<Authority> {
    begins(&model.state, command).then(|| {
        let mut authority = model.state.ca_state().clone();
        begin(&mut authority, &command.by, model.clock);
        authority
    })
}

/// Whether a member with TLS is not known to use a certificate of the new authority for its
/// peers.
fn has_old_certificate(model: &Model, index: SlotName, slot: &Slot) -> bool {
    let has_some = slot
        .launch_config()
        .is_some_and(|it| it.tls.has_certificates());
    let seen = model.seen(index).certificates.as_ref();
    let peers = seen.and_then(|seen| seen.peers.as_ref());
    let next = model.state.ca_state().number + 1;
    has_some && peers.and_then(|seen| seen.authority) != Some(next)
}

/// Goes on to the next stage when all members are ready for it.
pub(crate) fn go_on(draft: &mut Draft<'_>) {
    let Some(rotation) = draft.state.ca_state().rotation.clone() else {
        return;
    };
    if rotation.stage == RotationStage::Renew {
        renew_certificates(draft);
        return;
    }
    let is_ready = |index: &SlotName| {
        !RotateCaPlan.is_due(draft.model, &draft.state, draft.slot(*index))
            && member_list::is_settled(draft, *index)
            && links::unconfirmed_link_cause(draft.model, *index).is_none()
    };
    if !draft.slot_names().iter().all(is_ready) {
        return;
    }
    let now = draft.now();
    let authority = draft.state.authority_mut();
    if rotation.stage == RotationStage::Forget {
        authority.number += 1;
        authority.rotation = None;
    } else if let Some(rotation) = &mut authority.rotation {
        rotation.stage = RotationStage::Renew;
        rotation.since = now;
    }
}

/// Has executors ask for new certificates until their members use them.
fn renew_certificates(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot(index);
        let Some(launch) = slot.running() else {
            continue;
        };
        let asked = draft.model.seen(index).renewal_requested_at;
        let is_old = has_old_certificate(draft.model, index, slot);
        let is_time = asked.is_none_or(|at| draft.now().since(at) >= ASK_AGAIN_AFTER);
        if is_old && is_time {
            let effect = Effect::RenewCertificates {
                pod: index,
                agent_id: launch.agent_id.clone(),
                executor_id: launch.executor_id.clone(),
            };
            draft.effects.push(effect);
        }
        if is_old {
            draft.wake_in(ASK_AGAIN_AFTER);
        }
    }
}
