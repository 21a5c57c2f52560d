//! The options to which `update cancel` returns.

use std::sync::Arc;

use etcd_planner::PersistedState;

use super::refusals::conflict;
use crate::api::refusal::{Refusal, Refused};
use crate::api::{ApiState, conditions, from_store};
use crate::controllers::options::rollback::{self, Rollback};
use crate::state::published::Published;

/// The options that `update cancel` returns to, as an options file has them.
///
/// # Errors
///
/// If there are none. After a failed update, the refusal says what to do instead.
pub(crate) async fn previous_options(
    state: &ApiState,
    published: &Published,
) -> Result<serde_json::Value, Refused> {
    let persisted = published.state.clone();
    if conditions::has_failed_update(published) {
        return match find_rollback(state, persisted).await? {
            Rollback::Cancel(options) => Ok(options),
            other => {
                let advice = other.alternative().map(|remedy| remedy.text);
                let advice = advice.unwrap_or_default();
                Err(no_previous(&format!(
                    "This update cannot be cancelled. {advice}."
                )))
            }
        };
    }
    if published
        .plans
        .iter()
        .any(|it| it.name == "deploy" && !it.errors.is_empty())
    {
        // The last change was refused at the start. The stored one is an earlier change.
        return Err(no_previous(NOTHING_BEFORE));
    }
    let options =
        from_store(state, move |store| store.options_before(&persisted)).await?;
    options.ok_or_else(|| no_previous(NOTHING_BEFORE))
}

pub(super) async fn find_rollback(
    state: &ApiState,
    persisted: PersistedState,
) -> Result<Rollback, Refusal> {
    let started = Arc::clone(&state.started);
    from_store(state, move |store| {
        rollback::after_failure(store, &started, &persisted)
    })
    .await
}

const NOTHING_BEFORE: &str = "There are no previous options: nothing was changed yet, or the last \
                              change was already rolled back, was refused, or brought other binaries. \
                              Use `update start` with the options or the package version that you want.";

fn no_previous(reason: &str) -> Refused {
    conflict("no_previous", reason)
}
