//! `/v1/migration`: tracks whether a migration is running or incomplete. The CLI performs the
//! migration, and may be interrupted after the data has been replaced.

use axum::extract::{Extension, State};
use etcd_api::Message;
use etcd_api::requests::restores::{
    BeginMigration, DismissMigration, EndMigrationHeartbeat, SendMigrationHeartbeat,
};

use super::refusal::Answer;
use super::routes::Routes;
use super::{ApiState, Authorized, answer, jobs};
use crate::state::commands::Actor;

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(begin)
        .add(dismiss)
        .add(send_heartbeat)
        .add(end_heartbeat)
}

async fn begin(_: Authorized<BeginMigration>, State(state): State<ApiState>) -> Answer {
    state.require_not_stopped()?;
    set_incomplete(&state, true).await
}

async fn send_heartbeat(
    _: Authorized<SendMigrationHeartbeat>,
    State(state): State<ApiState>,
) -> Answer {
    set_running(&state, true)
}

async fn end_heartbeat(
    _: Authorized<EndMigrationHeartbeat>,
    State(state): State<ApiState>,
) -> Answer {
    set_running(&state, false)
}

fn set_running(state: &ApiState, is_running: bool) -> Answer {
    state.backups.set_migration_running(is_running);
    Ok(answer::ok(&Message {
        message: "It is recorded.".to_owned(),
    }))
}

async fn dismiss(
    Authorized(DismissMigration { dry_run }): Authorized<DismissMigration>,
    state: State<ApiState>,
    Extension(actor): Extension<Actor>,
) -> Answer {
    if state.backups.facts().is_migration_running {
        let why = "`migrate` is still running. If it was killed, try again in 15 s.";
        return Err(super::refusal::Refusal::NotNow(why.to_owned()).into());
    }
    if dry_run {
        return Ok(answer::would(
            if state.backups.facts().is_migration_incomplete {
                "The warning about an incomplete migration would end. The data stays as it is."
            } else {
                "There is no warning about an incomplete migration, so nothing would change."
            },
        ));
    }
    let response = set_incomplete(&state, false).await?;
    Ok(jobs::record_completed(
        &state,
        actor,
        "dismiss the migration".to_owned(),
        response,
    )
    .await)
}

async fn set_incomplete(state: &ApiState, is_incomplete: bool) -> Answer {
    state.backups.set_migration_incomplete(is_incomplete).await;
    let message = if is_incomplete {
        "A migration is incomplete."
    } else {
        "There is no warning about an incomplete migration now."
    };
    Ok(answer::ok(&Message {
        message: message.to_owned(),
    }))
}
