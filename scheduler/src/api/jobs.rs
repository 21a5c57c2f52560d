//! Records the changes that controllers make, such as backups, as operations in the persisted
//! state.
//!
//! A backup must not depend on the state store. So if the event loop cannot store the operation,
//! the change proceeds without an operation ID.

use std::time::Duration;

use axum::response::Response;
use etcd_planner::model::state::{Goal, OperationId};
use tokio::sync::oneshot;

use super::{ApiState, answer};
use crate::state::commands::{Actor, LoopCommand, OperationStart};
use crate::state::facts::Fact;
use crate::state::task::spawn_detached;

/// How long a response waits for its operation ID. The event loop normally stores an operation
/// within milliseconds.
const OPERATION_ID_TIMEOUT: Duration = Duration::from_secs(1);

/// Records an operation for a change that has already succeeded, and adds its ID to `response`.
pub(super) async fn record_completed(
    state: &ApiState,
    actor: Actor,
    request: String,
    response: Response,
) -> Response {
    with_operation_id(response, report_start(state, actor, request, Goal::Stored)).await
}

/// Records an operation for a change that is in progress, and adds its ID to `response`. The
/// operation ends with the result of `work`.
pub(super) async fn track_in_progress(
    state: &ApiState,
    actor: Actor,
    request: String,
    work: impl Future<Output = Result<(), String>> + Send + 'static,
    response: Response,
) -> Response {
    let facts = state.fact_sender.clone();
    let id_receiver = report_start(state, actor, request, Goal::Job);
    let id_receiver = report_end_once_stored(id_receiver, move |id| async move {
        // If the event loop is gone, the next scheduler ends the operation.
        let _ = facts.send(Fact::JobEnded(id, work.await)).await;
    });
    with_operation_id(response, id_receiver).await
}

/// Records an operation for a prefix restore that is in progress, and adds its ID to `response`.
/// The backup service reports the result.
pub(super) async fn track_prefix_restore(
    state: &ApiState,
    actor: Actor,
    request: String,
    begun_at_ms: u64,
    response: Response,
) -> Response {
    let begun_at_ms = Some(begun_at_ms);
    with_operation_id(
        response,
        report_start(state, actor, request, Goal::PrefixRestore { begun_at_ms }),
    )
    .await
}

/// Runs `report_end` in a separate task once the operation is stored, and forwards the operation's
/// ID. The start and the end of an operation reach the event loop through different queues, so an
/// end that was sent earlier could overtake its start.
fn report_end_once_stored<F: Future<Output = ()> + Send>(
    id_receiver: oneshot::Receiver<OperationId>,
    report_end: impl FnOnce(OperationId) -> F + Send + 'static,
) -> oneshot::Receiver<OperationId> {
    let (forward, forwarded) = oneshot::channel();
    spawn_detached(async move {
        if let Ok(id) = id_receiver.await {
            // Sending fails if the response has already been sent without the ID.
            let _ = forward.send(id);
            report_end(id).await;
        }
    });
    forwarded
}

fn report_start(
    state: &ApiState,
    actor: Actor,
    request: String,
    goal: Goal,
) -> oneshot::Receiver<OperationId> {
    let (reply, id_receiver) = oneshot::channel();
    let start = OperationStart {
        by: actor,
        request,
        goal,
        reply,
    };
    // If the queue is full, `reply` is dropped, so the receiver gets an error instead of an ID.
    let _ = state.commands.try_send(LoopCommand::StartOperation(start));
    id_receiver
}

async fn with_operation_id(
    response: Response,
    id_receiver: oneshot::Receiver<OperationId>,
) -> Response {
    let id = tokio::time::timeout(OPERATION_ID_TIMEOUT, id_receiver).await;
    answer::with_operation(response, id.ok().and_then(Result::ok))
}
