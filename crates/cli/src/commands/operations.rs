//! The `operation` command, and the `--wait` flag, which polls the operation that a command has
//! started.

use std::time::{Duration, Instant};

use clap::Subcommand;
use etcd_api::ServiceStatus;
use etcd_api::operations::{
    Operation, OperationProgress, OperationStage, OperationState,
};
use etcd_api::requests::operations::{GetOperation, ListOperations};

use super::Context;
use super::wait::{self, PollResult, WaitSettings};
use crate::arguments::flags::Wait;
use crate::client::request::status_request;
use crate::client::{Answer, Client};
use crate::failure::Failure;
use crate::output::progress::{Progress, Row};
use crate::output::table::{self, Cell};
use crate::output::{Paint, Tone, one_line, phases, utc};

/// How long `--wait` without `--timeout` waits for the members to serve. This is longer than the
/// first probes, a member's start and a leader election take.
const SERVING_TIMEOUT: Duration = Duration::from_secs(30);

/// How long `--wait` without `--timeout` waits for the initial deployment.
const DEPLOYMENT_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Subcommand)]
pub(crate) enum OperationCommand {
    List(ListOperations),
    Show {
        #[command(flatten)]
        request: GetOperation,
        #[command(flatten)]
        wait: Wait,
    },
}

pub(super) async fn run(
    command: OperationCommand,
    context: &Context<'_>,
) -> Result<(), Failure> {
    let paint = context.output.paint;
    match command {
        OperationCommand::List(request) => {
            context.show(&request, |all| format(&all, paint)).await
        }
        OperationCommand::Show { request, wait } => {
            if wait.is_set {
                wait_until_succeeded(
                    &context.client()?,
                    &request.id,
                    &context.wait_settings(""),
                )
                .await?;
            }
            context.show(&request, |one| format(&[one], paint)).await
        }
    }
}

/// Formats operations as a table. Causes and waiting reasons are too long for a cell, so they are
/// printed below the table.
fn format(operations: &[Operation], paint: Paint) -> String {
    if operations.is_empty() {
        return "No change has been asked for yet.".to_owned();
    }
    let row = |operation: &Operation| {
        [
            Cell::plain(&operation.id),
            Cell::plain(utc::text(operation.started_at_ms)),
            Cell::plain(&operation.author),
            state_cell(operation.state),
            Cell::plain(&operation.request),
        ]
    };
    let heads = ["ID", "STARTED", "AUTHOR", "STATE", "REQUEST"];
    let mut text = table::drawn(heads, operations.iter().map(row), paint);
    for operation in operations {
        let waiting = operation
            .progress
            .as_ref()
            .and_then(|progress| progress.waiting.as_ref());
        if let Some(detail) = operation.cause.as_ref().or(waiting) {
            text += &format!("\n{}: {}", operation.id, one_line(detail));
        }
    }
    text
}

fn state_cell(state: OperationState) -> Cell {
    match state {
        OperationState::Failed => Cell::toned(Tone::Bad, state.as_str()),
        _ => Cell::plain(state.as_str()),
    }
}

/// If `--wait` is set, waits until the operation that an accepted command has started has
/// succeeded.
pub(super) async fn wait_if_requested(
    wait: Wait,
    answer: &Answer,
    plan: &str,
    context: &Context<'_>,
) -> Result<(), Failure> {
    if !wait.is_set {
        return Ok(());
    }
    wait_until_succeeded(
        &context.client()?,
        answer.operation_id()?,
        &context.wait_settings(plan),
    )
    .await
}

/// Polls the operation and shows its progress until it has succeeded.
///
/// # Errors
///
/// If the operation ends without success or pauses for an operator, the time limit is reached, or
/// the scheduler stays unreachable.
pub(super) async fn wait_until_succeeded(
    client: &Client,
    id: &str,
    wait_settings: &WaitSettings,
) -> Result<(), Failure> {
    let client = &client.for_polling();
    let mut stage = (OperationStage::Working, Instant::now());
    let unfinished_message = unfinished_message(id, &wait_settings.plan);
    wait::until(wait_settings, &unfinished_message, async || {
        let operation = client.call(&GetOperation { id: id.to_owned() }).await?;
        let progress = match progress(operation) {
            Ok(Some(progress)) => progress,
            Ok(None) => return Ok(PollResult::Done(())),
            Err(failure) => return Ok(PollResult::Failed(failure)),
        };
        if stage.0 != progress.stage {
            stage = (progress.stage, Instant::now());
        }
        let status: ServiceStatus = client.read(&status_request()).await?;
        let limit = match progress.stage {
            OperationStage::AwaitingClients => {
                return Ok(PollResult::Failed(Failure::Paused(progress.waiting.unwrap_or_default())));
            }
            OperationStage::AwaitingQuorum => SERVING_TIMEOUT,
            OperationStage::Deploying => DEPLOYMENT_TIMEOUT,
            OperationStage::Working | OperationStage::Preparing => Duration::MAX,
        };
        if wait_settings.time_limit.is_none() && stage.1.elapsed() >= limit {
            return Ok(PollResult::Failed(Failure::GaveUp(format!(
                "the change is accepted, but the members do not serve after {} s; see `status`. {}",
                limit.as_secs(),
                one_line(&status.headline())
            ))));
        }
        Ok(PollResult::Pending(rows(&status, &progress)))
    })
    .await?;
    if !wait_settings.json {
        // The operation has succeeded, so a failure to read the status must not fail the command.
        let status = client.read(&status_request()).await.ok();
        eprintln!(
            "{}",
            success_message(id, &wait_settings.plan, status.as_ref())
        );
    }
    Ok(())
}

/// Waits while a restore validates and stages its backup, which ends when the members begin to
/// stop. If the restore fails during this stage, the cluster is unchanged.
pub(super) async fn wait_until_members_stop(
    client: &Client,
    id: &str,
    wait_settings: &WaitSettings,
) -> Result<(), Failure> {
    let client = &client.for_polling();
    // There is no time limit here: staging a large backup takes long, and `--timeout` applies only
    // to `--wait`.
    let mut display = Progress::new(wait_settings.json, wait_settings.verbose);
    wait::poll_until_done(&mut display, async || {
        let operation = client.call(&GetOperation { id: id.to_owned() }).await?;
        Ok(match progress(operation) {
            Ok(Some(progress)) if progress.stage == OperationStage::Preparing => {
                PollResult::Pending(phases::rows(
                    &client.read(&status_request()).await?,
                    &wait_settings.plan,
                ))
            }
            Ok(_) => PollResult::Done(()),
            Err(Failure::PlanHasErrors(errors)) => {
                PollResult::Failed(Failure::NotRestored(errors.join("; ")))
            }
            Err(failure) => PollResult::Failed(failure),
        })
    })
    .await
}

/// Returns the progress of a running operation, `None` if it has succeeded, or an error if it has
/// ended in any other way.
fn progress(operation: Operation) -> Result<Option<OperationProgress>, Failure> {
    let (id, state) = (operation.id, operation.state);
    let cause = operation
        .cause
        .unwrap_or_else(|| format!("operation {id} is {}", state.as_str()));
    match state {
        OperationState::Running => Ok(Some(operation.progress.unwrap_or_default())),
        OperationState::Succeeded => Ok(None),
        OperationState::Failed if operation.plan_has_errors => {
            Err(Failure::PlanHasErrors(vec![cause]))
        }
        OperationState::Failed
        | OperationState::Cancelled
        | OperationState::Superseded => Err(Failure::NotDone(cause)),
    }
}

fn rows(status: &ServiceStatus, progress: &OperationProgress) -> Vec<Row> {
    let mut rows = phases::rows(status, progress.plan.as_deref().unwrap_or_default());
    if matches!(
        progress.stage,
        OperationStage::Deploying | OperationStage::AwaitingQuorum
    ) {
        rows.push(Row::working(
            "cluster",
            "waiting for the members to serve",
            &status.headline(),
        ));
    }
    rows
}

/// Returns the message for a wait that times out or is interrupted, which says that the operation
/// continues.
fn unfinished_message(id: &str, plan: &str) -> String {
    match plan {
        "" => format!("operation {id} continues"),
        _ => format!(
            "plan {plan} is not complete, and continues. See the progress with `plan watch {plan}`, or the result with `operation show {id}`"
        ),
    }
}

/// Returns the final message after the operation has succeeded. It calls the plan complete only if
/// the plan has no work left, since work on other pods can go on long after this operation.
fn success_message(id: &str, plan: &str, status: Option<&ServiceStatus>) -> String {
    let mut plans = status.iter().flat_map(|status| &status.plans);
    let headline = status
        .map(|status| one_line(&status.headline()))
        .unwrap_or_default();
    if plans.any(|summary| summary.name == plan && !summary.has_work()) {
        format!("Plan {plan} is complete. {headline}")
    } else {
        format!("Operation {id} has succeeded. {headline}")
    }
}
