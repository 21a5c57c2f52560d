//! Stores the changes that controllers make as operations.
//!
//! A backup must not depend on the state store. So the change goes ahead without an ID if the event loop cannot store one.

use std::time::Duration;

use axum::response::Response;
use etcd_planner::model::state::{Goal, OperationId};
use tokio::sync::oneshot;

use super::{ApiState, answer};
use crate::state::commands::{Actor, LoopCommand, OperationStart};
use crate::state::facts::Fact;
use crate::state::task::spawn_detached;

/// The event loop stores an operation within milliseconds.
const STORED_WITHIN: Duration = Duration::from_secs(1);

/// For a change that has succeeded.
pub(super) async fn record(
    state: &ApiState,
    by: Actor,
    request: String,
    response: Response,
) -> Response {
    with_id(response, report_start(state, by, request, Goal::Stored)).await
}

/// For a change that has begun. `work` ends with its result.
pub(super) async fn track(
    state: &ApiState,
    by: Actor,
    request: String,
    work: impl Future<Output = Result<(), String>> + Send + 'static,
    response: Response,
) -> Response {
    let facts = state.facts.clone();
    let stored = report_start(state, by, request, Goal::Job);
    let stored = once_stored(stored, move |id| async move {
        // If the event loop is gone, the next scheduler ends the operation.
        let _ = facts.send(Fact::JobEnded(id, work.await)).await;
    });
    with_id(response, stored).await
}

/// For a restore of single keys that has begun. Its controller reports the result.
pub(super) async fn track_prefix_restore(
    state: &ApiState,
    by: Actor,
    request: String,
    begun_at_ms: u64,
    response: Response,
) -> Response {
    let begun_at_ms = Some(begun_at_ms);
    with_id(
        response,
        report_start(state, by, request, Goal::PrefixRestore { begun_at_ms }),
    )
    .await
}

/// Runs `report_end` in a task of its own once the operation is stored, and passes the ID on. A start is a command and
/// an end is a fact, so an end that was sent earlier could overtake its start.
fn once_stored<F: Future<Output = ()> + Send>(
    stored: oneshot::Receiver<OperationId>,
    report_end: impl FnOnce(OperationId) -> F + Send + 'static,
) -> oneshot::Receiver<OperationId> {
    let (forward, forwarded) = oneshot::channel();
    spawn_detached(async move {
        if let Ok(id) = stored.await {
            // The client may have its response already.
            let _ = forward.send(id);
            report_end(id).await;
        }
    });
    forwarded
}

fn report_start(
    state: &ApiState,
    by: Actor,
    request: String,
    goal: Goal,
) -> oneshot::Receiver<OperationId> {
    let (reply, stored) = oneshot::channel();
    let start = OperationStart {
        by,
        request,
        goal,
        reply,
    };
    // A full queue drops the reply, which the receiver notices.
    let _ = state.commands.try_send(LoopCommand::StartOperation(start));
    stored
}

async fn with_id(response: Response, stored: oneshot::Receiver<OperationId>) -> Response {
    let id = tokio::time::timeout(STORED_WITHIN, stored).await;
    answer::with_operation(response, id.ok().and_then(Result::ok))
}
