//! Commands on their way to the event loop, and its answers.

use std::time::Duration;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

use super::ApiState;
use super::refusal::Refusal;
use crate::state::commands::{Accepted, Actor, Command, LoopCommand, Mode, Order};
use crate::state::freshness;

/// The loop takes a command within milliseconds, storing included.
const LOOP_ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// Hands a command to the event loop and waits until it is stored. Returns what the operator
/// should know.
pub(crate) async fn ask_loop(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Accepted, Refusal> {
    send(state, by, command, Mode::Run).await
}

/// Returns what [`ask_loop`] would, and changes nothing.
pub(crate) async fn dry_run(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Accepted, Refusal> {
    let remarks = preview_beside_running(state, by, command, Mode::DryRun).await?;
    Ok(Accepted::without_operation(remarks))
}

/// Asks what would come of a command. Nothing is changed.
pub(crate) async fn preview(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    preview_beside_running(state, by, command, Mode::Preview).await
}

/// Previews a command. Returns the planner's remarks, and the sentences about running operations.
pub(crate) async fn preview_in_parts(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<(Option<String>, Vec<String>), Refusal> {
    let remarks = send(state, by, command.clone(), Mode::Preview)
        .await?
        .remarks;
    Ok((remarks, state.published().overlaps(&command)))
}

async fn preview_beside_running(
    state: &ApiState,
    by: Actor,
    command: Command,
    mode: Mode,
) -> Result<Option<String>, Refusal> {
    let remarks = send(state, by, command.clone(), mode).await?.remarks;
    let mut sentences = Vec::from_iter(remarks);
    sentences.extend(state.published().overlaps(&command));
    Ok((!sentences.is_empty()).then(|| sentences.join(" ")))
}

async fn send(
    state: &ApiState,
    by: Actor,
    command: Command,
    mode: Mode,
) -> Result<Accepted, Refusal> {
    freshness::wait_for_probes(&state.published).await;
    send_without_probes(state, by, command, mode).await
}

/// Sends a command whose validation does not depend on the members' health, and waits for the answer.
pub(super) async fn send_without_probes(
    state: &ApiState,
    by: Actor,
    command: Command,
    mode: Mode,
) -> Result<Accepted, Refusal> {
    state.agent_list.renew().await;
    let (reply, answered) = oneshot::channel();
    let order = Order {
        by,
        command,
        mode,
        reply,
    };
    state
        .commands
        .try_send(LoopCommand::Operator(order))
        .map_err(|why| match why {
            TrySendError::Full(_) => Refusal::TooManyCommands,
            TrySendError::Closed(_) => Refusal::Stopping,
        })?;
    match tokio::time::timeout(LOOP_ANSWERS_WITHIN, answered).await {
        Ok(Ok(answer)) => Ok(answer?),
        Ok(Err(_)) => Err(Refusal::Stopping),
        Err(_) => Err(Refusal::Unconfirmed(LOOP_ANSWERS_WITHIN.as_secs())),
    }
}
