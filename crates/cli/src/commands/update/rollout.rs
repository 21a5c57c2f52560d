//! `update start --wait`: finds the operation that rolls out the accepted options, and waits for
//! it.

use std::time::Instant;

use etcd_api::ServiceStatus;
use etcd_api::requests::operations::AwaitTarget;
use etcd_conditions::Code;

use crate::client::Client;
use crate::client::request::status_request;
use crate::commands::deployment::{RestartDetection, explanation_as_one_line};
use crate::commands::wait::{self, PollResult, RECONNECT_TIMEOUT, WaitSettings};
use crate::commands::{operations, watch};
use crate::failure::Failure;
use crate::output::Output;
use crate::output::progress::Row;

/// How the new options of `update start` were accepted, which determines what `--wait` waits for.
pub(crate) enum OptionsAcceptance {
    /// The scheduler accepted the options, and started the operation with this ID.
    ByScheduler(String),
    /// The scheduler already had these options. Their rollout may still be in progress.
    Unchanged,
    /// DC/OS's package manager accepted the options. The scheduler validates them only at its next
    /// start.
    ByCosmos {
        /// How to recognize the new scheduler, if DC/OS restarts it. Responses from the old
        /// scheduler must be ignored.
        restart: Option<RestartDetection>,
        /// The ID of the target configuration before the update, if the preview showed changes. The
        /// options have arrived once the scheduler reports another ID.
        old_target_id: Option<String>,
    },
}

pub(super) async fn wait(
    client: &Client,
    mut accepted: OptionsAcceptance,
    wait_settings: &WaitSettings,
    output: &Output,
) -> Result<(), Failure> {
    let (polling, started) = (client.for_polling(), Instant::now());
    let unfinished_message = "the scheduler has not received the options yet. See the progress with `plan watch update`";
    let id = wait::until(wait_settings, unfinished_message, async || {
        match &mut accepted {
            OptionsAcceptance::ByScheduler(id) => {
                return Ok(PollResult::Done(id.clone()));
            }
            OptionsAcceptance::Unchanged => {}
            OptionsAcceptance::ByCosmos {
                restart,
                old_target_id,
            } => {
                if let Some(result) =
                    poll_delivery(&polling, restart, old_target_id.as_deref(), started)
                        .await?
                {
                    return Ok(result);
                }
            }
        }
        Ok(PollResult::Done(polling.call(&AwaitTarget {}).await?.id))
    });
    let id = match id.await {
        // Scheduler 1.7.0 has no operations, so watch the plan instead. `--package-version` is the
        // only update that is sent to that release.
        Err(Failure::SchedulerTooOld { .. }) => {
            return watch::plan(
                client,
                &wait_settings.plan,
                wait_settings.time_limit,
                output,
            )
            .await;
        }
        id => id?,
    };
    let remaining_settings = WaitSettings {
        plan: wait_settings.plan.clone(),
        time_limit: wait_settings.time_limit.map(|limit| {
            limit.saturating_sub(std::time::Duration::from_secs(
                started.elapsed().as_secs(),
            ))
        }),
        ..*wait_settings
    };
    operations::wait_until_succeeded(client, &id, &remaining_settings).await
}

/// Returns `None` once a scheduler runs with the options that Cosmos has accepted. Until then,
/// returns whether to keep waiting or to fail.
async fn poll_delivery(
    client: &Client,
    restart: &mut Option<RestartDetection>,
    old_target_id: Option<&str>,
    started: Instant,
) -> Result<Option<PollResult<String>>, Failure> {
    let has_timed_out = started.elapsed() > RECONNECT_TIMEOUT;
    if let Some(detection) = *restart
        && let Some(why) = detection.pending_reason(client).await
    {
        return Ok(Some(if has_timed_out {
            PollResult::Failed(Failure::GaveUp(why))
        } else {
            PollResult::Pending(vec![Row::scheduler_unreachable(
                &explanation_as_one_line(&why),
            )])
        }));
    }
    *restart = None;
    let status: ServiceStatus = client.read(&status_request()).await?;
    if let Some(refusal) = status
        .conditions
        .iter()
        .find(|condition| condition.code == Code::OptionsRefused)
    {
        return Ok(Some(PollResult::Failed(Failure::NotDone(
            refusal.to_string(),
        ))));
    }
    // A scheduler that has just started does not report the plan yet.
    let plan = status.plans.iter().find(|plan| plan.name == "update");
    let target_id = plan.and_then(|plan| plan.operation.as_deref());
    if target_id.is_some() && target_id != old_target_id {
        return Ok(None);
    }
    let why = "the scheduler still runs with the previous options. See `status`";
    Ok(Some(if has_timed_out {
        PollResult::Failed(Failure::NotDone(why.to_owned()))
    } else {
        PollResult::Pending(vec![Row::scheduler_unreachable(why)])
    }))
}
