//! Commands on their way to the event loop, and its answers.

use std::time::Duration;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::oneshot;

use super::ApiState;
use super::refusal::Refusal;
use crate::state::commands::{Actor, Command, Order};
use crate::state::freshness;

/// The loop takes a command within milliseconds, storing included.
const LOOP_ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// Hands a command to the event loop and waits until it is stored. Returns what the operator
/// should know.
pub(crate) async fn ask_loop(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    send(state, by, command, false).await
}

/// Asks what would come of a command. Nothing is changed.
pub(crate) async fn preview(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    send(state, by, command, true).await
}

async fn send(
    state: &ApiState,
    by: Actor,
    command: Command,
    is_preview: bool,
) -> Result<Option<String>, Refusal> {
    freshness::wait_for_probes(&state.published).await;
    state.agent_list.renew().await;
    let (reply, answered) = oneshot::channel();
    let order = Order {
        by,
        command,
        is_preview,
        reply,
    };
    state.commands.try_send(order).map_err(|why| match why {
        TrySendError::Full(_) => Refusal::TooManyCommands,
        TrySendError::Closed(_) => Refusal::Stopping,
    })?;
    match tokio::time::timeout(LOOP_ANSWERS_WITHIN, answered).await {
        Ok(Ok(answer)) => Ok(answer?),
        Ok(Err(_)) => Err(Refusal::Stopping),
        Err(_) => Err(Refusal::Unconfirmed(LOOP_ANSWERS_WITHIN.as_secs())),
    }
}
