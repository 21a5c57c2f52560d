//! `/v1/migration`: the CLI runs a migration, and may be interrupted after the data has been replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::extract::State;
use etcd_api::Message;
use etcd_conditions::{Code, Condition, Remedy};

use super::refusal::Answer;
use super::routes::Routes;
use super::{ApiState, answer};
use crate::state::clock;

/// When `migrate` last said that it runs, in milliseconds since 1970. 0 once it has ended.
type HeardAt = Arc<AtomicU64>;

pub(crate) fn routes() -> Routes {
    let heard_at = HeardAt::default();
    let (running, ended) = (heard_at.clone(), heard_at.clone());
    Routes::new()
        .post("/v1/migration", |state| record(state, true))
        .delete("/v1/migration", move |state| dismiss(state, heard_at))
        .post("/v1/migration/heartbeat", move || {
            heartbeat(running, clock::now().0)
        })
        .delete("/v1/migration/heartbeat", move || heartbeat(ended, 0))
}

/// Three heartbeats.
const RUNS_FOR_MS: u64 = 15_000;

async fn heartbeat(heard_at: HeardAt, at_ms: u64) -> Answer {
    heard_at.store(at_ms, Ordering::Relaxed);
    Ok(answer::ok(&Message {
        message: "It is recorded.".to_owned(),
    }))
}

async fn dismiss(state: State<ApiState>, heard_at: HeardAt) -> Answer {
    let heard_at = heard_at.load(Ordering::Relaxed);
    if clock::now().0.abs_diff(heard_at) < RUNS_FOR_MS {
        let why = "`migrate` is still running. If it was killed, try again in 15 s.";
        return Err(super::refusal::Refusal::NotNow(why.to_owned()).into());
    }
    record(state, false).await
}

async fn record(State(state): State<ApiState>, is_incomplete: bool) -> Answer {
    state
        .backups
        .context
        .findings
        .send_modify(|findings| findings.is_migration_incomplete = is_incomplete);
    state.backups.persist().await;
    let message = if is_incomplete {
        "A migration is incomplete."
    } else {
        "There is no warning about an incomplete migration now."
    };
    Ok(answer::ok(&Message {
        message: message.to_owned(),
    }))
}

pub(crate) fn condition(state: &ApiState) -> Option<Condition> {
    state.backups.context.findings.borrow().is_migration_incomplete.then(|| {
        let cause = "A migration is running, was interrupted, or has found differences. This service may lack data of the source";
        let remedy = "Keep the source, and move no clients until `migrate` has exited with 0. To give the migration up, run \
                      `debug dismiss-migration`";
        Condition::of_service(Code::MigrationIncomplete, cause).with([Remedy::manual(remedy)])
    })
}
