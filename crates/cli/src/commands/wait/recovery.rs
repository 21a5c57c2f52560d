//! `state restore --wait`: waits until the service is healthy, or until it needs an operator to
//! become healthy.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_api::next_step::most_urgent;
use etcd_api::status::ClusterState;
use etcd_conditions::{Code, Condition};

use super::{PollResult, WaitSettings, until};
use crate::client::Client;
use crate::client::request::status_request;
use crate::commands::health;
use crate::failure::Failure;
use crate::output::progress::Row;
use crate::output::{one_line, phases};

/// How long the status must keep asking for an operator's action before the wait fails. Hosts that
/// have just returned and members that are starting look like faults for a shorter time.
const OPERATOR_NEEDED_GRACE_PERIOD: Duration = Duration::from_secs(45);

/// Polls the status until the service is deployed and healthy.
///
/// # Errors
///
/// If the scheduler refuses its options, or `status` has asked for an operator's action for
/// `OPERATOR_NEEDED_GRACE_PERIOD`. The error has the cause and the next step.
pub(crate) async fn until_healthy(
    client: &Client,
    wait_settings: &WaitSettings,
) -> Result<(), Failure> {
    let client = client.for_polling();
    let unfinished_message = "the service is not healthy yet. See `status`";
    let mut blocked_since = None;
    let headline = until(wait_settings, unfinished_message, async || {
        let status: ServiceStatus = client.read(&status_request()).await?;
        let is_deployed = status.cluster.state == ClusterState::Formed
            && status.plans.iter().any(|plan| {
                plan.name == wait_settings.plan
                    && plan.status != "ERROR"
                    && plan.complete_steps == plan.total_steps
            });
        let is_serving = status.pods.iter().any(|pod| pod.healthy);
        if is_deployed && is_serving && health::judge(&status).healthy {
            return Ok(PollResult::Done(status.headline()));
        }
        let conditions = &status.conditions;
        // Fail at once: refused options remain an error of the plan until an operator corrects
        // them.
        if let Some(refusal) = conditions
            .iter()
            .find(|condition| condition.code == Code::OptionsRefused)
        {
            return Ok(PollResult::Failed(Failure::NotDone(refusal.to_string())));
        }
        match most_urgent(conditions)
            .filter(|condition_to_fix| has_operator_action(condition_to_fix))
        {
            None => blocked_since = None,
            Some(condition_to_fix) => {
                let since = *blocked_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= OPERATOR_NEEDED_GRACE_PERIOD {
                    return Ok(PollResult::Failed(Failure::NotDone(format!(
                        "the state is restored, but the service needs an operator: {}",
                        one_line(&condition_to_fix.to_string())
                    ))));
                }
            }
        }
        let mut rows = phases::rows(&status, &wait_settings.plan);
        rows.push(Row::working(
            "cluster",
            "waiting until it is healthy",
            &status.headline(),
        ));
        Ok(PollResult::Pending(rows))
    })
    .await?;
    if !wait_settings.json {
        eprintln!("{}", one_line(&headline));
    }
    Ok(())
}

/// Whether any remedy of the condition has an action for the operator. Advice without an action
/// only means that the scheduler is still working.
fn has_operator_action(condition: &Condition) -> bool {
    let mut remedies = condition.remedies.iter();
    remedies.any(|remedy| !remedy.actions.is_empty())
}
