//! `/v1/migration`: the CLI runs a migration, and may be interrupted after the data has been replaced.

use axum::extract::State;
use etcd_api::Message;
use etcd_conditions::{Code, Condition, Remedy};

use super::refusal::Answer;
use super::routes::Routes;
use super::{ApiState, answer};

pub(crate) fn routes() -> Routes {
    Routes::new()
        .post("/v1/migration", |state| record(state, true))
        .delete("/v1/migration", dismiss)
        .post("/v1/migration/heartbeat", |state| heartbeat(state, true))
        .delete("/v1/migration/heartbeat", |state| heartbeat(state, false))
}

async fn heartbeat(State(state): State<ApiState>, is_running: bool) -> Answer {
    state
        .backups
        .restore
        .users
        .set_migration_running(is_running);
    Ok(answer::ok(&Message {
        message: "It is recorded.".to_owned(),
    }))
}

async fn dismiss(state: State<ApiState>) -> Answer {
    if state.backups.restore.users.is_migration_running() {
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
