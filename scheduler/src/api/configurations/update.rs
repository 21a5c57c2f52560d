//! `PUT /v1/configurations/target`: validates a change of options with the options gate, and
//! submits the resulting target to the event loop.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::{HeaderMap, header};
use etcd_api::configurations::{ChangePreview, TargetChange};
use etcd_api::dcos_commands::DcosCommands;
use etcd_api::requests::configurations::ChangeOptions;
use etcd_planner::Model;
use etcd_planner::model::state::{OperationId, TargetId};
use etcd_planner::status::facts::ManualRollback;

use super::refusals::{conflict, invalid_options_error, refused_by_gate};
use super::{cancel, etag, preview};
use crate::adapters::store::StoredTarget;
use crate::api::refusal::{Answer, Refusal, Refused};
use crate::api::{ApiState, Authorized, answer, asking, from_store};
use crate::controllers::options::inspection::InspectionAccess;
use crate::controllers::options::rollback::{self, Rollback};
use crate::controllers::options::stored::configuration_of;
use crate::controllers::options::{binaries, inspection, proposals, unreadable};
use crate::options_gate::{
    self, Configuration, OptionRefusals, Proposal, ProposalKind, TargetPermit,
    ValidationContext,
};
use crate::state::commands::{Actor, Command, CommandRefusal};
use crate::state::published::Published;
use crate::state::{clock, freshness};
use crate::telemetry::history::largest_database;

/// How many times a change without `If-Match` is attempted if other clients keep changing the
/// target concurrently.
const MAX_ATTEMPTS: u32 = 3;

/// How long to wait before a retry, so that the event loop can publish the target that another
/// client has set.
const PUBLICATION_DELAY: Duration = Duration::from_millis(50);

/// Which options a request asks for.
#[derive(Clone, Copy)]
pub(crate) enum RequestedOptions<'a> {
    /// Merge this options file into the current options.
    Merge(&'a [u8]),
    /// Replace the current options with this options file.
    Replace(&'a [u8]),
    /// Restore the options from before the last change. After a failed update, these are the last
    /// options that all members ran with.
    Cancel,
}

pub(crate) struct UpdateRequest<'a> {
    pub(crate) options: RequestedOptions<'a>,
    pub(crate) dry_run: bool,
    /// The request's headers. Only `If-Match` is read.
    pub(crate) headers: &'a HeaderMap,
}

/// Whether the event loop has accepted a validated target.
pub(crate) enum Submission {
    Accepted,
    /// Another client has changed the target first. The value is the ID of that client's target.
    Overtaken(TargetId),
}

pub(super) async fn put(
    Authorized(ChangeOptions {
        replace,
        previous,
        dry_run,
    }): Authorized<ChangeOptions>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
    headers: HeaderMap,
    body: Bytes,
) -> Answer {
    let options = if previous {
        RequestedOptions::Cancel
    } else if replace {
        RequestedOptions::Replace(&body)
    } else {
        RequestedOptions::Merge(&body)
    };
    let request = UpdateRequest {
        options,
        dry_run,
        headers: &headers,
    };
    let preview = Box::pin(update(&state, &actor, &request)).await?;
    let change = &preview.change;
    let current_id = if change.dry_run {
        &change.previous_id
    } else {
        &change.target_id
    };
    let tag = etag(&TargetId(current_id.clone()));
    let response = answer::with_headers(answer::ok(&preview), tag);
    Ok(answer::with_operation(
        response,
        operation_of(&state.published(), change),
    ))
}

fn operation_of(published: &Published, change: &TargetChange) -> Option<OperationId> {
    if change.dry_run {
        return None;
    }
    let mut operations = published.state.operations().all().iter();
    let operation = operations.rfind(|operation| {
        let update = operation.update();
        update.is_some_and(|update| {
            update.from.0 == change.previous_id && update.to.0 == change.target_id
        })
    });
    operation.map(|operation| operation.id)
}

/// Changes the options, or in a dry run only reports what would change. If the request is refused,
/// nothing has changed.
pub(crate) async fn update(
    state: &ApiState,
    actor: &Actor,
    request: &UpdateRequest<'_>,
) -> Result<ChangePreview, Refused> {
    let (headers, dry_run) = (request.headers, request.dry_run);
    freshness::wait_for_probes(&state.published).await;
    state.agent_list.renew().await;
    for _ in 0..MAX_ATTEMPTS {
        let published = state.published();
        let id = published.target_id.clone();
        let stored = from_store(state, move |store| store.target(&id)).await?;
        let mut current = stored.as_ref().and_then(configuration_of);
        let mut replaces_unreadable = false;
        if let (None, Some(stored), RequestedOptions::Replace(_)) =
            (&current, &stored, request.options)
        {
            current = Some(unreadable::estimate(stored, &state.start_options));
            replaces_unreadable = true;
        }
        // On DC/OS, options are normally changed through the package. Replacing unreadable options
        // is the exception: a starting scheduler cannot tell that from any other update, so the CLI
        // also sends it to this route.
        if !dry_run && !replaces_unreadable {
            refuse_on_dcos(state)?;
        }
        if !satisfies_if_match(headers, &published.target_id) {
            return Err(target_mismatch_error(published.target_id.clone()));
        }
        let Some(current) = current else {
            return Err(conflict("refused", unreadable::ADVICE));
        };
        let current = current.with_process_options_of(&state.start_options.options);

        let proposal =
            Box::pin(propose(state, &published, &current, request.options)).await?;
        let mut undo_description = None;
        if proposal.kind == ProposalKind::Undo {
            let options = Vec::from_iter(
                proposal
                    .changes(Some(&current))
                    .iter()
                    .map(|change| change.option),
            );
            undo_description = Some(cancel::describe_undo(&published.state, &options));
        }
        let decision =
            Box::pin(validate(state, &published, &current, proposal, dry_run)).await;
        let permit = decision
            .map_err(|refusals| refused_by_gate(undo_description.clone(), &refusals))?;
        let mut preview =
            Box::pin(preview::build(state, &published, &permit, dry_run)).await?;
        preview.replaces_unreadable = replaces_unreadable;
        preview.undoes = undo_description;
        if dry_run {
            return Ok(preview);
        }
        state
            .backups
            .validate_options(&permit.configuration().options.backup)
            .await?;
        match submit(state, actor, &published, &permit).await? {
            Submission::Accepted => return Ok(preview),
            Submission::Overtaken(id) if headers.contains_key(header::IF_MATCH) => {
                return Err(target_mismatch_error(id));
            }
            Submission::Overtaken(_) => tokio::time::sleep(PUBLICATION_DELAY).await,
        }
    }
    Err(Refusal::TargetContested.into())
}

fn refuse_on_dcos(state: &ApiState) -> Result<(), Refused> {
    let Some(app) = &state.start_options.marathon.app else {
        return Ok(());
    };
    let reason = format!(
        "DC/OS keeps the options of this service, because Marathon runs its scheduler as \
         {app}. Use `{}`.",
        DcosCommands::new(app).subcommand("update start --options=FILE")
    );
    Err(conflict("managed_elsewhere", reason))
}

/// Whether the `If-Match` header is absent or matches the current target.
fn satisfies_if_match(headers: &HeaderMap, current_id: &TargetId) -> bool {
    let mut if_match_values = headers.get_all(header::IF_MATCH).iter().peekable();
    if if_match_values.peek().is_none() {
        return true;
    }
    if_match_values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
        .any(|tag| tag == "*" || tag.trim_matches('"') == current_id.0)
}

fn target_mismatch_error(current: TargetId) -> Refused {
    Refusal::from(CommandRefusal::TargetChanged(current)).into()
}

async fn propose(
    state: &ApiState,
    published: &Published,
    current: &Configuration,
    requested: RequestedOptions<'_>,
) -> Result<Proposal, Refused> {
    let (start_options, current) = (Arc::clone(&state.start_options), current.clone());
    let proposal = match requested {
        RequestedOptions::Merge(options_file) => {
            let mut before_update = None;
            if start_options.marathon.app.is_some() {
                before_update = cancel::options_before_update(state, published).await?;
            }
            let options_file = options_file.to_vec();
            let merged = run_validation(move || {
                proposals::merge(&start_options, &current, &options_file)
            })
            .await;
            merged.map(|proposal| Proposal {
                before_update,
                ..proposal
            })
        }
        RequestedOptions::Replace(options_file) => {
            let options_file = options_file.to_vec();
            run_validation(move || {
                proposals::replace(&start_options, &current, &options_file)
            })
            .await
        }
        RequestedOptions::Cancel => {
            let previous_options = cancel::previous_options(state, published)
                .await?
                .to_string();
            let before_update = cancel::options_before_update(state, published).await?;
            Box::pin(run_validation(move || {
                proposals::cancel(
                    &start_options,
                    &current,
                    previous_options.as_bytes(),
                    before_update,
                )
            }))
            .await
        }
    };
    proposal.map_err(invalid_options_error)
}

/// Tests the binaries, files and backup store that the proposed options name, and then has the
/// options gate validate the change.
pub(crate) async fn validate(
    state: &ApiState,
    published: &Published,
    current: &Configuration,
    proposal: Proposal,
    dry_run: bool,
) -> Result<TargetPermit, OptionRefusals> {
    let binaries = Box::pin(binaries::for_proposal(
        current,
        &proposal,
        (
            &state.start_options.marathon.package_etcds,
            &published.state,
        ),
        &state.artifacts,
        dry_run,
    ))
    .await;
    let access = InspectionAccess {
        secrets: &state.secrets,
        fence: &state.store.fence(),
    };
    let findings = Box::pin(inspection::inspect(
        Some(current),
        &proposal,
        binaries,
        access,
    ))
    .await;
    let (current, persisted) = (current.clone(), published.state.clone());
    let (platform, largest_database) =
        (state.start_options.platform(), largest_database(published));
    Box::pin(run_validation(move || {
        let context = ValidationContext {
            platform,
            state: &persisted,
            largest_database_bytes: largest_database,
            findings: &findings,
        };
        options_gate::validate(Some(&current), &proposal, &context)
    }))
    .await
}

/// Runs one validation at a time, on a blocking thread. The runtime has only two worker threads, which the probes and
/// `/v1/livez` need.
async fn run_validation<T: Send + 'static>(
    validate: impl FnOnce() -> T + Send + 'static,
) -> T {
    static VALIDATION_LOCK: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let guard = VALIDATION_LOCK.lock().await;
    let task = tokio::task::spawn_blocking(move || {
        // The blocking thread owns the lock, since it keeps running if the client disconnects.
        let _guard = guard;
        validate()
    });
    match task.await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops this task too.
        Err(_) => std::future::pending().await,
    }
}

/// Stores the validated target, and asks the event loop to switch to it.
pub(crate) async fn submit(
    state: &ApiState,
    actor: &Actor,
    published: &Published,
    permit: &TargetPermit,
) -> Result<Submission, Refused> {
    let (configuration, target) = (permit.configuration(), permit.target());
    if StoredTarget::new(configuration, target.clone()).id() == published.target_id {
        return Ok(Submission::Accepted);
    }
    let model_before = Model::new(
        published.target_id.clone(),
        published.target.clone(),
        published.state.clone(),
    );
    let stored_permit = permit.clone();
    let (id, previous) = from_store(state, move |store| {
        let id = store.put_target(&stored_permit)?;
        let previous = rollback::previous_targets(store, &model_before, &id)?;
        Ok((id, previous))
    })
    .await?;
    let mut changed_state = published.state.clone();
    changed_state.change_target(
        id.clone(),
        previous.clone(),
        published.target.tls != target.tls,
    );
    let command = Command::ChangeTarget {
        from: Some(published.target_id.clone()),
        id,
        target: Box::new(target.clone()),
        previous,
        options: permit
            .changes()
            .iter()
            .map(|change| change.option.to_owned())
            .collect(),
    };
    match asking::ask_loop(state, actor.clone(), command).await {
        Err(Refusal::Command(CommandRefusal::TargetChanged(id))) => {
            return Ok(Submission::Overtaken(id));
        }
        answer => answer?,
    };
    state
        .events
        .note_options(permit.changes(), Some(actor.clone()), clock::now());
    state
        .backups
        .reconfigure(&configuration.options.backup, &configuration.given)
        .await;
    // Record the options that this scheduler was started with as handled, even if they were
    // refused: the new target supersedes them.
    let given = state.start_options.given.to_json();
    from_store(state, move |store| store.put_start_options(&given)).await?;
    let rollback = cancel::find_rollback(state, changed_state).await;
    state.set_rollback(&rollback.unwrap_or(Rollback::Manual(ManualRollback::Unknown)));
    Ok(Submission::Accepted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_tasks_run_during_a_validation() {
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::spawn(async move { sender.send(()) });
        let limit = Duration::from_secs(10);
        run_validation(move || receiver.recv_timeout(limit))
            .await
            .unwrap();
    }
}
