//! The routes behind the CLI commands `operation list` and `update history`.

use crate::adapters::store::option_keys;
use axum::extract::{Extension, State};
use etcd_api::operations::{
    Operation, OperationProgress, OperationStage, OperationState, OptionsUpdate,
};
use etcd_api::requests::Scope;
use etcd_api::requests::operations::{
    AnnounceTarget, AwaitTarget, GetOperation, ListOperations, ListUpdates,
};
use etcd_config::Change;
use etcd_planner::commands::operations::GoalStage;
use etcd_planner::model::state::{self, Goal, OperationId, OperationResult};

use super::configurations::options::{option_change, stored_target};
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, asking, status};
use crate::state::commands::{Actor, Command};
use crate::state::published::Published;

pub(super) fn routes() -> Routes {
    Routes::new()
        .add(list)
        .add(show)
        .add(list_updates)
        .add(await_target)
        .add(announce_target)
}

async fn list(_: Authorized<ListOperations>, State(state): State<ApiState>) -> Answer {
    Ok(answer::ok(&describe_all(
        &state,
        &state.published(),
        Scope::Read,
    )))
}

async fn show(
    Authorized(GetOperation { id }): Authorized<GetOperation>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
) -> Answer {
    let id = OperationId(id.parse().map_err(|_| Refusal::UnknownOperation(id))?);
    Ok(answer::ok(&with_key_names_in_cause(
        &state,
        scope,
        find_operation(&state, id)?,
    )))
}

/// Returns the stored operations, oldest first. Error messages name etcd keys only if `scope`
/// allows writing.
pub(crate) fn describe_all(
    state: &ApiState,
    published: &Published,
    scope: Scope,
) -> Vec<Operation> {
    let operations = published.state.operations().all().iter();
    operations
        .map(|operation| {
            with_key_names_in_cause(state, scope, describe(published, operation))
        })
        .collect()
}

fn with_key_names_in_cause(
    state: &ApiState,
    scope: Scope,
    mut operation: Operation,
) -> Operation {
    if scope >= Scope::Write
        && operation.state == OperationState::Failed
        && let Ok(id) = operation.id.parse()
        && let Some(cause) = refusal_with_keys(state, OperationId(id))
    {
        operation.cause = Some(cause);
    }
    operation
}

/// Returns the reason why the restore of this operation was refused, if that reason names etcd
/// keys. The stored cause omits the keys, since every token can read it.
fn refusal_with_keys(state: &ApiState, id: OperationId) -> Option<String> {
    let published = state.published();
    let Goal::Restore { number, .. } = published.state.operations().get(id)?.goal else {
        return None;
    };
    state.restore_sources.refusal_with_keys(number)
}

async fn list_updates(
    _: Authorized<ListUpdates>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let mut updates = Vec::new();
    for operation in published.state.operations().all() {
        let Some(update) = operation.update() else {
            continue;
        };
        let old = stored_target(&state, &update.from).await?;
        let new = stored_target(&state, &update.to).await?;
        // An update that has replaced unreadable options must be listed too, although its changes
        // are unknown.
        let changes = match (
            option_keys::read(&old.options),
            option_keys::read(&new.options),
        ) {
            (Ok(old), Ok(new)) => etcd_config::changes(&old, &new),
            _ => Vec::new(),
        };
        updates.push(OptionsUpdate {
            operation: describe(&published, operation),
            previous_id: update.from.0.clone(),
            target_id: update.to.0.clone(),
            changes: changes
                .iter()
                .filter(|change| change.is_asked_for())
                .map(Change::redacted)
                .map(|change| option_change(&change))
                .collect(),
        });
    }
    Ok(answer::ok(&updates))
}

async fn await_target(
    _: Authorized<AwaitTarget>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    let published = state.published();
    let running = published.state.operations().running().filter(|operation| {
        matches!(&operation.goal, Goal::Update(update) if update.to == published.target_id)
    });
    let id = match running.last() {
        Some(operation) => Some(operation.id),
        None => {
            asking::ask_loop(&state, actor, Command::AwaitTarget)
                .await?
                .operation
        }
    };
    operation_response(&state, id)
}

async fn announce_target(
    Authorized(AnnounceTarget { id, options }): Authorized<AnnounceTarget>,
    State(state): State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    super::configurations::understood(&id)?;
    // The option names are stored as part of the operation's request, so unknown names are dropped.
    let names = options.iter().flat_map(|names| names.split(','));
    let known_options = names.filter_map(etcd_config::find_option);
    let command =
        Command::AnnounceUpdate(known_options.map(|row| row.name.to_owned()).collect());
    operation_response(
        &state,
        asking::ask_loop(&state, actor, command).await?.operation,
    )
}

fn operation_response(state: &ApiState, id: Option<OperationId>) -> Answer {
    let operation = find_operation(state, id.ok_or(Refusal::Stopping)?)?;
    Ok(answer::with_operation(answer::ok(&operation), id))
}

fn find_operation(state: &ApiState, id: OperationId) -> Result<Operation, Refused> {
    let published = state.published();
    let operation = published.state.operations().get(id);
    let operation = operation.ok_or_else(|| Refusal::UnknownOperation(id.to_string()))?;
    Ok(describe(&published, operation))
}

fn describe(published: &Published, operation: &state::Operation) -> Operation {
    let mut described = Operation {
        id: operation.id.to_string(),
        request: operation.request.clone(),
        author: operation.author.clone(),
        started_at_ms: operation.started_at.0,
        progress: progress(published, operation.id),
        ..Operation::default()
    };
    let Some((ended_at, result)) = &operation.end else {
        return described;
    };
    described.ended_at_ms = Some(ended_at.0);
    (described.state, described.cause) = match result.clone() {
        OperationResult::Succeeded => (OperationState::Succeeded, None),
        OperationResult::Failed(cause) => (OperationState::Failed, Some(cause)),
        OperationResult::PlanFailed(cause) => {
            described.plan_has_errors = true;
            (OperationState::Failed, Some(cause))
        }
        OperationResult::Cancelled { by, cause } => {
            described.cancelled_by = Some(by);
            (OperationState::Cancelled, Some(cause))
        }
        OperationResult::Superseded { by, cause } => {
            described.superseded_by = Some(by.to_string());
            (OperationState::Superseded, Some(cause))
        }
    };
    described
}

fn progress(published: &Published, id: OperationId) -> Option<OperationProgress> {
    let progress = published.operations.get(&id)?;
    let plan = progress.plan.and_then(|plan| published.plan(plan.as_str()));
    let plan_wait = || Some(status::plan_summary(published, plan?).waiting?.text);
    let step_wait = || {
        let mut steps = plan?.phases.iter().flat_map(|phase| &phase.steps);
        steps.find_map(|step| Some(format!("{}: {}", step.pod, step.waiting.as_ref()?)))
    };
    let service_wait = || Some(published.status.service_wait.as_ref()?.text.clone());
    Some(OperationProgress {
        stage: match progress.stage {
            GoalStage::Working => OperationStage::Working,
            GoalStage::Preparing => OperationStage::Preparing,
            GoalStage::AwaitingClients => OperationStage::AwaitingClients,
            GoalStage::Deploying => OperationStage::Deploying,
            GoalStage::AwaitingQuorum => OperationStage::AwaitingQuorum,
        },
        plan: plan.map(|plan| plan.name.to_owned()),
        waiting: progress
            .reason
            .clone()
            .or_else(service_wait)
            .or_else(plan_wait)
            .or_else(step_wait),
    })
}
