//! Switches TLS on or off in a running cluster.
//!
//! All members go through the stages of [`TlsStage`] together: the next stage begins when every
//! member has reached the present one. So any two members can always call each other. A member
//! is restarted for each stage.
//!
//! Before the last stage, clients can use both schemes. An operator says when no client needs
//! the old one any more.

use etcd_launch::{SlotName, TlsStage};

use crate::changes::update;
use crate::health::{links, quorum};
use crate::members::launch_config;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::state::{PersistedState, Slot, Slots};
use crate::model::target::LaunchConfig;
use crate::procedure::{PodAction, Procedure};
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

pub(crate) struct SwitchTlsPlan;

impl Procedure for SwitchTlsPlan {
    /// Other changes of the options come first.
    fn is_due(&self, model: &Model, state: &PersistedState, slot: &Slot) -> bool {
        let own = slot.launch_config();
        let own = own.filter(|_| slot.votes() && slot.launch().is_some());
        own.is_some_and(|own| next_stage(model, state).is_some_and(|it| it != own.tls))
            && launch_config::update_failure(model, slot).is_none()
            && !has_to_prove_stage(model, slot)
            && !state
                .slots()
                .values()
                .any(|slot| update::differs(model, slot))
    }

    fn has_work_left(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
        index: SlotName,
    ) -> Option<bool> {
        let slot = state.slots().get(index)?;
        let own = slot.launch_config();
        let is_other = own.is_some_and(|own| own.tls != model.target.tls);
        Some(is_other || launch_config::is_switching_tls(slot))
    }

    fn launch_config(
        &self,
        model: &Model,
        state: &PersistedState,
        slot: &Slot,
    ) -> Option<LaunchConfig> {
        let tls = next_stage(model, state)?;
        let own = slot.launch_config().cloned()?;
        Some(LaunchConfig { tls, ..own })
    }

    /// A member whose new peer port accepts nobody still serves, through the ports of the others.
    fn prepare(&self, draft: &mut Draft<'_>, index: SlotName) -> PodAction {
        let (model, state) = (draft.model, &draft.state);
        let next = self.launch_config(model, state, draft.slot(index));
        let scheme = next.as_ref().map(|next| next.tls.peer_scheme());
        let switched: Vec<SlotName> = launch_config::voter_launch_configs(state)
            .filter(|(_, own)| Some(own.tls.peer_scheme()) == scheme)
            .map(|(pod, _)| pod)
            .collect();
        if !switched.contains(&index)
            && let Some(why) = switched
                .iter()
                .find_map(|pod| links::unconfirmed_link_cause(model, *pod))
        {
            draft.wait(index, WaitingReason::WaitingForOthers { why });
            return PodAction::Wait;
        }
        PodAction::Restart(next.map(Box::new))
    }

    fn operator_hold(
        &self,
        draft: &Draft<'_>,
        _index: SlotName,
    ) -> Option<WaitingReason> {
        update::blocking_reason(draft)
    }

    /// Whether every member accepts both schemes from clients, and an operator has to say that
    /// no client uses the old one.
    fn awaited_approval(
        &self,
        model: &Assessment<'_>,
        state: &PersistedState,
    ) -> Option<WaitingReason> {
        let reached = launch_config::tls_of_new_members(model, state);
        let is_under_way = state
            .slots()
            .values()
            .any(|slot| slot.update_attempt().is_some());
        (needs_approval(model, state, reached)
            && is_even(state, reached)
            && !is_under_way)
            .then(|| WaitingReason::ClientsSwitch {
                scheme: model.target.tls.client_scheme(),
            })
    }

    fn approve(&self, model: &mut Model) {
        model.state.overrides_mut().tls_approved = Some(model.target_id.clone());
    }

    fn requires_all_members(&self) -> bool {
        true
    }

    fn repeat(&self, slots: &mut Slots, step: SlotName) {
        update::UpdatePlan.repeat(slots, step);
    }
}

/// The last member of a round may begin the next with the same restart, because a rollback undoes both. Without
/// rollbacks, a member that failed there could return only through the stage that it has skipped.
fn has_to_prove_stage(model: &Model, slot: &Slot) -> bool {
    let (Some(proven), Some(own)) = (
        launch_config::last_working_config(slot),
        slot.launch_config(),
    ) else {
        return false;
    };
    let is_turning_back = own.tls.towards(model.target.tls) == proven.tls;
    !model.target.update_rollback
        && launch_config::is_switching_tls(slot)
        && !is_turning_back
}

/// The stage that members are brought to now. `None` if they stay as they are.
fn next_stage(model: &Model, state: &PersistedState) -> Option<TlsStage> {
    if !state.cluster().is_formed() {
        return None;
    }
    let reached = launch_config::tls_of_new_members(model, state);
    if !is_even(state, reached) {
        return Some(reached);
    }
    let next = reached.towards(model.target.tls);
    // An only voter gets its new URL after its start. Until then, a learner could not call it.
    if next.peer_scheme() != reached.peer_scheme()
        && quorum::voters(state).len() == 1
        && state
            .slots()
            .values()
            .any(|it| it.membership().is_learner())
    {
        return None;
    }
    (next != reached && !needs_approval(model, state, reached)).then_some(next)
}

/// Whether all members have reached a stage. Learners that run have to follow before the others
/// go on: they are restarted once they vote.
fn is_even(state: &PersistedState, stage: TlsStage) -> bool {
    let calls =
        |slot: &&Slot| slot.votes() || slot.membership().is_learner() && slot.runs();
    let members = state.slots().values().filter(calls);
    let mut launch_configs = members.filter_map(|slot| slot.launch_config());
    launch_configs.all(|launch_config| launch_config.tls == stage)
}

/// Whether clients could lose their scheme in the next stage, and no operator has said that
/// they are ready.
fn needs_approval(model: &Model, state: &PersistedState, reached: TlsStage) -> bool {
    let goal = model.target.tls;
    let is_last = reached != goal && reached.towards(goal) == goal;
    is_last && state.overrides().tls_approved.as_ref() != Some(&model.target_id)
}

/// Whether all members use TLS, and will go on to.
pub(crate) fn is_on(model: &Model) -> bool {
    model.target.tls == TlsStage::On && is_even(&model.state, TlsStage::On)
}
