//! Determines which options `update cancel` restores, and which change it undoes.

use std::sync::Arc;

use etcd_config::Options;
use etcd_planner::model::state::OperationResult;
use etcd_planner::{Model, PersistedState};

use super::refusals::conflict;
use crate::api::refusal::{Refusal, Refused};
use crate::api::{ApiState, from_store};
use crate::controllers::options::rollback::{self, Rollback};
use crate::state::published::Published;

/// Returns the options that `update cancel` restores, in the format of an options file.
///
/// # Errors
///
/// Fails if there are no options to restore. After a failed update, the error tells the operator
/// what to do instead.
pub(crate) async fn previous_options(
    state: &ApiState,
    published: &Published,
) -> Result<serde_json::Value, Refused> {
    let persisted = published.state.clone();
    let persisted_copy = persisted.clone();
    if etcd_planner::has_failed_update(&published.model)
        || from_store(state, move |store| {
            rollback::is_upgrading_by_version(store, &persisted_copy)
        })
        .await?
    {
        return match find_rollback(state, persisted).await? {
            Rollback::Cancel(options) => Ok(options),
            Rollback::Manual(manual) => {
                let advice = manual.remedy().text;
                Err(no_previous_options_error(&format!(
                    "This update cannot be cancelled. {advice}."
                )))
            }
        };
    }
    if published
        .status
        .plans
        .iter()
        .any(|it| it.name == "deploy" && !it.errors.is_empty())
    {
        // The last change was refused at startup and never stored, so cancelling would undo an
        // earlier change instead.
        return Err(no_previous_options_error(NO_PREVIOUS_OPTIONS_MESSAGE));
    }
    let options = from_store(state, move |store| {
        store.options_before_last_change(&persisted)
    })
    .await?;
    options.ok_or_else(|| no_previous_options_error(NO_PREVIOUS_OPTIONS_MESSAGE))
}

/// Returns the last options that all members ran with, or `None` if the update to the current
/// target has completed.
pub(super) async fn options_before_update(
    state: &ApiState,
    published: &Published,
) -> Result<Option<Options>, Refusal> {
    let model = Model::new(
        published.target_id.clone(),
        published.target.clone(),
        published.state.clone(),
    );
    from_store(state, move |store| {
        rollback::options_before_update(store, &model)
    })
    .await
}

/// Describes the completed update that `update cancel` would undo. The operator may mean a later
/// change, which was refused and never took effect.
pub(super) fn describe_undo(state: &PersistedState, options: &[&str]) -> String {
    let previous_target = state.previous_targets().before_last_change.as_ref();
    let mut operations = state.operations().all().iter();
    let update = operations.rfind(|operation| {
        operation
            .update()
            .is_some_and(|update| Some(&update.from) == previous_target)
    });
    let origin = match update {
        Some(update)
            if !matches!(update.end, Some((_, OperationResult::Superseded { .. }))) =>
        {
            let at = std::time::UNIX_EPOCH
                + std::time::Duration::from_millis(update.started_at.0);
            format!(
                ", which {} started at {}",
                update.author,
                humantime::format_rfc3339_seconds(at)
            )
        }
        _ => String::new(),
    };
    format!(
        "No update is running or has failed. This undoes the completed change of {}{origin}.",
        options.join(", ")
    )
}

pub(super) async fn find_rollback(
    state: &ApiState,
    persisted: PersistedState,
) -> Result<Rollback, Refusal> {
    let start_options = Arc::clone(&state.start_options);
    from_store(state, move |store| {
        rollback::after_failure(store, &start_options, &persisted)
    })
    .await
}

const NO_PREVIOUS_OPTIONS_MESSAGE: &str = "There are no previous options: nothing was changed yet, or the last \
                              change was already rolled back, was refused, or brought other binaries. \
                              Use `update start` with the options or the package version that you want.";

fn no_previous_options_error(reason: &str) -> Refused {
    conflict("no_previous", reason)
}
