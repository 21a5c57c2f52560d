//! The routes for rebuilding a lost state. `/v1/state/restore` restores the CAs and options from
//! their copy in the backup store, `ignore` continues without that copy, and `kept` records that an
//! operator has a current copy of the credential files.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::response::Response;
use etcd_api::requests::state::{ConfirmCredentialsKept, IgnoreStateCopy, RestoreState};
use etcd_api::state_copy::StateRestore;
use etcd_api::{Message, What};
use etcd_config::{Change, OptionRow, hide_url_passwords};

use super::configurations::options::stored_target;
use super::configurations::update::{self, Submission};
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, from_store, jobs};
use crate::controllers::options::stored::configuration_of;
use crate::controllers::options::{proposals, unreadable};
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::{StateCopies, StateCopy, StateCopyError};
use crate::options_gate::{Rule, TargetPermit};
use crate::state::clock;
use crate::state::commands::Actor;
use crate::state::published::Published;
use crate::telemetry::events::NewEvent;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(restore)
        .add(ignore)
        .add(confirm_credentials_copied)
}

impl From<StateCopyError> for Refused {
    fn from(error: StateCopyError) -> Self {
        refusal(error)
    }
}

fn refusal(why: impl std::fmt::Display) -> Refused {
    Refusal::NotNow(format!("Refused: {why}.")).into()
}

/// The controllers that the routes of this module need. A router without a state store does not
/// have this extension.
#[derive(Clone)]
pub(crate) struct StateControllers {
    pub(crate) secrets: Arc<SecretWatcher>,
    pub(crate) copies: Arc<StateCopies>,
}

type OptionalControllers = Option<Extension<StateControllers>>;

fn copies(controllers: &OptionalControllers) -> Result<&StateCopies, StateCopyError> {
    Ok(&controllers
        .as_ref()
        .ok_or(StateCopyError::NotConfigured)?
        .copies)
}

async fn log_and_record_request(
    state: &ApiState,
    actor: Actor,
    request: String,
    response: Response,
) -> Answer {
    let event = NewEvent {
        asked_by: Some(actor.clone()),
        ..NewEvent::of_service(What::OperatorRequest {
            request: request.clone(),
            taken: true,
        })
    };
    state.events.add(vec![event], clock::now());
    Ok(jobs::record_completed(state, actor, request, response).await)
}

async fn restore(
    Authorized(request): Authorized<RestoreState>,
    State(state): State<ApiState>,
    controllers: OptionalControllers,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let is_dry_run = request.dry_run;
    let (copies, published) = (copies(&controllers)?, state.published());
    copies.validate_awaiting_decision()?;
    let (copy, mut warnings) = copies.find(request.id.as_deref()).await?;
    let permit = Box::pin(validate(
        &state,
        &published,
        &copy,
        is_dry_run,
        &mut warnings,
    ))
    .await?;

    let masters = copy.state.masters.iter();
    let report = StateRestore {
        id: copy.id.to_string(),
        saved_at_ms: copy.id.number,
        masters: masters.map(|master| hide_url_passwords(master)).collect(),
        has_cas: !copy.state.cas.is_empty() && state.certificates.are_own(),
        changes: describe_changes(permit.changes()),
        warnings,
    };
    if !is_dry_run {
        let set_options = async {
            match update::submit(&state, &actor, &published, &permit).await? {
                Submission::Accepted => Ok(()),
                Submission::Overtaken(_) => Err(Refused::from(Refusal::TargetContested)),
            }
        };
        Box::pin(copies.restore(&copy, set_options)).await?;
        let request = format!("restore the CAs and options of copy {}", copy.id);
        return log_and_record_request(&state, actor, request, answer::ok(&report)).await;
    }
    Ok(answer::result(&report, is_dry_run))
}

fn describe_changes(changes: &[Change]) -> Vec<String> {
    changes
        .iter()
        .map(|change| format!("{}: {} -> {}", change.option, change.from, change.to))
        .collect()
}

/// Validates the options of a state copy with the options gate. If the gate refuses the copy's etcd
/// binaries, this scheduler keeps its own, and a warning is added.
async fn validate(
    state: &ApiState,
    published: &Published,
    copy: &StateCopy,
    is_dry_run: bool,
    warnings: &mut Vec<String>,
) -> Result<TargetPermit, Refused> {
    let stored = stored_target(state, &published.target_id).await?;
    let current = configuration_of(&stored).ok_or_else(|| refusal(unreadable::ADVICE))?;
    let proposal_keeping = |is_kept| {
        proposals::restored_state(&current, &copy.state.options, is_kept).map_err(refusal)
    };
    let validate_proposal = |proposal| {
        Box::pin(update::validate(
            state, published, &current, proposal, is_dry_run,
        ))
    };

    let mut proposal = proposal_keeping(|_| false)?;
    if state.start_options.marathon.app.is_some() {
        for change in describe_changes(&proposal.changes(Some(&current))) {
            warnings.push(format!(
                "DC/OS keeps the options, so set this first with `update start`: {change}"
            ));
        }
        proposal = proposal_keeping(|_| true)?;
    }
    let mut decision = validate_proposal(proposal).await;
    if let Err(refusals) = &decision
        && let Some((_, why)) = refusals.0.iter().find(|(rule, _)| *rule == Rule::Etcd)
        && state.start_options.marathon.app.is_none()
    {
        warnings.push(format!(
            "This scheduler keeps its etcd, since that of the copy cannot be used: {why}"
        ));
        decision = validate_proposal(proposal_keeping(OptionRow::is_etcd_source)?).await;
    }
    let permit = decision.map_err(|refusals| {
        if refusals
            .0
            .iter()
            .all(|(rule, _)| *rule == Rule::Certificates)
        {
            refusal(format!("the copy's options need a file: {refusals}"))
        } else {
            refusal(format!("the copy's options cannot be used: {refusals}"))
        }
    })?;
    warnings.extend(permit.tolerated().iter().map(ToString::to_string));
    Ok(permit)
}

async fn ignore(
    Authorized(IgnoreStateCopy { dry_run }): Authorized<IgnoreStateCopy>,
    State(state): State<ApiState>,
    controllers: OptionalControllers,
    Extension(actor): Extension<Actor>,
) -> Answer {
    if dry_run {
        copies(&controllers)?.validate_awaiting_decision()?;
        return Ok(answer::would(
            "The scheduler would continue with new CAs, which lock out all clients of the earlier installation.",
        ));
    }
    copies(&controllers)?.ignore().await?;
    let response = answer::ok(&Message {
        message: "The scheduler continues with the CAs and options that it has."
            .to_owned(),
    });
    let request = "start without a copy of the state".to_owned();
    log_and_record_request(&state, actor, request, response).await
}

async fn confirm_credentials_copied(
    Authorized(ConfirmCredentialsKept { dry_run }): Authorized<ConfirmCredentialsKept>,
    State(state): State<ApiState>,
    controllers: OptionalControllers,
    Extension(actor): Extension<Actor>,
) -> Answer {
    if dry_run {
        return Ok(answer::would(
            "The credential files would count as kept, until one of them changes.",
        ));
    }
    if let Some(Extension(StateControllers { secrets, .. })) = controllers {
        let watcher = secrets.clone();
        from_store(&state, move |_| watcher.read_files()).await?;
        secrets.mark_safe_copy_current().await;
    }
    let response = answer::ok(&Message {
        message: "`doctor` says when a credential file changes again.".to_owned(),
    });
    let request = "count the kept copy of the credential files as current".to_owned();
    log_and_record_request(&state, actor, request, response).await
}
