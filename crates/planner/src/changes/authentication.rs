//! Switches etcd's own users on or off.
//!
//! From then on each client has the rights of the user that its certificate names. The scheduler
//! and the executors are `root`. So members must check certificates before the users are
//! switched on, and until they are switched off.

use etcd_launch::TlsStage;

use crate::health::quorum;
use crate::members::launch_config;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::evidence::AuthState;
use crate::model::retries::Call;
use crate::model::state::PersistedState;
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;

/// Brings the cluster to what the target wants.
pub(crate) fn switch(draft: &mut Draft<'_>) {
    let on = draft.model.target.authentication;
    let is_formed = draft.state.cluster().is_formed();
    let is_applied = is_applied(draft.model, &draft.state);
    // Enabling it again takes nothing away. The other differences are only reported.
    let is_repair = is_applied && difference(draft.model) == Some(AuthState::Disabled);
    if !is_formed || is_applied && !is_repair || on && !is_ready(draft, is_repair) {
        return;
    }
    let is_asked =
        |effect: &Effect| matches!(effect, Effect::SwitchAuthentication { .. });
    if draft.model.is_in_flight(is_asked)
        || draft.backs_off(Call::SwitchAuthentication).is_some()
    {
        return;
    }
    if is_repair {
        draft.effects.push(Effect::SwitchAuthentication {
            on,
            revokes: false,
            password: None,
        });
    } else {
        // The answer may get lost, and the target may change meanwhile.
        draft.state.mark_authentication_uncertain();
        let password = draft.model.target.root_password.clone();
        let effect = Effect::SwitchAuthentication {
            on,
            revokes: password.is_none() && draft.state.root_password_source().is_some(),
            password,
        };
        draft.effects.push(effect);
    }
}

/// Whether the scheduler has set all that the target wants.
fn is_applied(model: &Model, state: &PersistedState) -> bool {
    let on = model.target.authentication;
    let has_password = state.root_password_source()
        == model.target.root_password.as_deref()
        && !model.observed.authentication.root_password_is_new;
    state.is_authentication_enabled() == on
        && !state.is_authentication_in_doubt()
        && (has_password || !on)
}

/// Whether the options have changed what etcd's authentication should be, and that is not set yet.
pub(crate) fn is_pending(model: &Model) -> bool {
    let (state, target) = (&model.state, &model.target);
    state.cluster().is_formed()
        && (state.is_authentication_enabled() != target.authentication
            || target.authentication
                && state.root_password_source() != target.root_password.as_deref())
}

/// A reading that began before the scheduler's last change had ended may not show it.
pub(crate) fn record_reading(model: &mut Model, at: Timestamp, state: AuthState) {
    if at > model.observed.authentication.changed_at {
        model.observed.authentication.state = Some(state);
    }
}

/// What etcd has, if that is not what the scheduler has set.
pub(crate) fn difference(model: &Model) -> Option<AuthState> {
    let persisted = &model.state;
    let expected = if persisted.is_authentication_enabled() {
        AuthState::Enabled
    } else {
        AuthState::Disabled
    };
    let is_settled = persisted.cluster().is_formed() && is_applied(model, persisted);
    model
        .observed
        .authentication
        .state
        .filter(|state| is_settled && *state != expected)
}

/// Whether all members check certificates, and no client is left that has none.
fn is_ready(draft: &Draft<'_>, is_repair: bool) -> bool {
    let checks = launch_config::voter_launch_configs(&draft.state)
        .all(|(_, it)| it.tuning.client_cert_auth && it.tls == TlsStage::On);
    let is_healthy = |voter| draft.status(voter).is_serving();
    // A member that is about to restart still serves with its old options.
    let mut running = draft
        .state
        .slots()
        .values()
        .filter(|it| it.votes())
        .filter_map(|it| it.last_launch_config());
    let mut voters = quorum::voters(&draft.state).into_iter();
    // A voter that is down has served with authentication before, so a repair needs only the quorum.
    let are_up = if is_repair {
        voters.any(is_healthy)
    } else {
        voters.all(is_healthy)
    };
    checks && running.all(|it| it.tuning.client_cert_auth) && are_up
}

/// Whether users are on, and have to be switched off before a member is updated. Without a
/// quorum they cannot be, and the update may bring the quorum back.
pub(crate) fn delays_update(draft: &Draft<'_>) -> bool {
    let may_be_on = draft.state.is_authentication_enabled()
        || draft.state.is_authentication_in_doubt();
    may_be_on
        && !draft.model.target.authentication
        && quorum::leader(draft.model).is_some()
}
