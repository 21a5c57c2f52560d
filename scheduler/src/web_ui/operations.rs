//! The overview's list of running operations and recent results.

use etcd_api::backups::BackupState;
use etcd_api::operations::{Operation, OperationState};
use etcd_api::requests::Scope;
use maud::{Html, html};

use super::quantities::{timestamp, with_code};
use crate::api::{ApiState, operations};
use crate::state::published::Published;

/// The overview shows this many results. `operation list` has the earlier ones.
const MAX_RESULTS_SHOWN: usize = 5;

/// A result stays on the overview for a day, so that the next shift still sees it.
const RESULT_SHOWN_FOR_MS: u64 = 24 * 3600 * 1000;

/// The operations that the overview shows.
pub(super) struct Operations {
    running: Vec<Operation>,
    /// The recently ended operations, newest first.
    ended: Vec<Operation>,
    /// The ID of a running backup that no operator has asked for.
    scheduled_backup: Option<String>,
}

impl Operations {
    pub(super) fn collect_recent(
        state: &ApiState,
        published: &Published,
        scope: Scope,
    ) -> Self {
        let all = operations::describe_all(state, published, scope)
            .into_iter()
            .rev();
        let (running, mut ended): (Vec<_>, Vec<_>) =
            all.partition(|operation| operation.state == OperationState::Running);
        ended.retain(|operation| {
            let ended_at = operation.ended_at_ms.unwrap_or_default();
            published.at.0.saturating_sub(ended_at) < RESULT_SHOWN_FOR_MS
        });
        ended.sort_by_key(|operation| std::cmp::Reverse(operation.ended_at_ms));
        ended.truncate(MAX_RESULTS_SHOWN);
        let backup = state.backups.facts().attempt.filter(|backup| {
            backup.state == BackupState::Running
                && !running
                    .iter()
                    .any(|operation| operation.request.ends_with(&backup.id))
        });
        Operations {
            running,
            ended,
            scheduled_backup: backup.map(|backup| backup.id),
        }
    }

    pub(super) fn has_running(&self) -> bool {
        !self.running.is_empty() || self.scheduled_backup.is_some()
    }

    pub(super) fn render(&self, now_ms: u64) -> Html {
        html! {
            @if self.has_running() || !self.ended.is_empty() {
                ul #operations.waiting aria-label="Operations" {
                    @if let Some(id) = &self.scheduled_backup {
                        li { span.mark.busy { "running" } " backup " (id) }
                    }
                    @for operation in self.running.iter().chain(&self.ended) { (row(operation, now_ms)) }
                }
            }
        }
    }
}

fn row(operation: &Operation, now_ms: u64) -> Html {
    let css_class = match operation.state {
        OperationState::Running => "busy",
        OperationState::Succeeded => "good",
        OperationState::Failed => "serious",
        OperationState::Cancelled | OperationState::Superseded => "idle",
    };
    let waiting = operation
        .progress
        .as_ref()
        .and_then(|progress| progress.waiting.as_ref());
    html! {
        li id={ "operation-" (operation.id) } {
            span class={ "mark " (css_class) } { (operation.state.as_str()) } " " (operation.request)
            @if let Some(detail) = operation.cause.as_ref().or(waiting) { ": " (with_code(detail)) }
            span.faint {
                " (by " (operation.author) ", "
                @match operation.ended_at_ms {
                    Some(at) => { "ended at " (timestamp(at, now_ms)) }
                    None => { "since " (timestamp(operation.started_at_ms, now_ms)) }
                }
                ")"
            }
        }
    }
}
