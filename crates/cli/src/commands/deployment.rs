//! Coordinates the CLI with Marathon, which restarts the scheduler for each update on DC/OS.
//!
//! From Marathon 1.9.146 on, a deployment kills a task only after the task has passed its health
//! check, and the scheduler's app allows no second task. So an update that comes too soon after the
//! scheduler has started is stored but never applied, while the old scheduler keeps reporting its
//! own update as complete.

use std::time::{Duration, Instant};

use etcd_api::requests::plans::GetPlan;
use etcd_api::{PlanInfo, ServiceStatus};

use crate::client::marathon::{Deployment, DeploymentWatch, MARATHON_RELAUNCH_TIMEOUT};
use crate::client::refusal::COMPLETE;
use crate::client::request::{Request, status_request};
use crate::client::{Answer, Client};
use crate::commands::wait::RECONNECT_TIMEOUT;
use crate::failure::Failure;
use crate::output::{one_line, pretty};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The names of the plans that roll out new options. The DC/OS SDK's tools know the update plan as
/// `deploy`.
const ROLLOUT_PLANS: [&str; 2] = ["update", "deploy"];

/// How `--wait` detects that Marathon has replaced the old scheduler with a scheduler that has the
/// updated options.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RestartDetection {
    /// By the app version of the task that Marathon runs.
    ByMarathon,
    /// By a change of the time at which the scheduler connected to Mesos. This is for users who are
    /// not permitted to read Marathon.
    ByConnection { old_since_ms: u64 },
}

impl RestartDetection {
    /// Chooses how to detect the restart. Call this just before the update. Returns `None` if
    /// neither Marathon nor a connected scheduler answers, in which case any later answer is taken
    /// to come from the new scheduler.
    pub(super) async fn prepare(
        client: &Client,
        deployment: Option<&Deployment>,
    ) -> Option<Self> {
        if deployment.is_some() {
            return Some(RestartDetection::ByMarathon);
        }
        let old_since_ms = mesos_connected_since_ms(&client.for_polling()).await?;
        Some(RestartDetection::ByConnection { old_since_ms })
    }

    /// Returns why the new scheduler has not started yet, or `None` once it has.
    pub(super) async fn pending_reason(self, client: &Client) -> Option<String> {
        let not_restarted =
            || Some("DC/OS has not started the scheduler again".to_owned());
        match self {
            RestartDetection::ByMarathon => match client.deployment().await {
                Some(deployment) if deployment.has_current_options() => None,
                Some(deployment) => {
                    Some(deployment.explain(client.dcos_service().unwrap_or_default()))
                }
                None => not_restarted(),
            },
            RestartDetection::ByConnection { old_since_ms } => {
                match mesos_connected_since_ms(client).await {
                    Some(since_ms) if since_ms != old_since_ms => None,
                    _ => not_restarted(),
                }
            }
        }
    }
}

async fn mesos_connected_since_ms(client: &Client) -> Option<u64> {
    let status = client.read::<ServiceStatus>(&status_request()).await;
    status.ok()?.mesos.since_ms
}

/// Waits until Marathon would replace the scheduler on an update, and returns the last state that
/// Marathon reported. The wait also ends if the scheduler does not become healthy, because the
/// update may be the fix.
///
/// # Errors
///
/// Fails if the operator's `--timeout` expires first.
pub(super) async fn wait_until_replaceable(
    client: &Client,
    timeout: Option<Duration>,
    is_silent: bool,
) -> Result<Option<Deployment>, Failure> {
    let (started, mut has_announced) = (Instant::now(), is_silent);
    let mut watch = DeploymentWatch::default();
    while let Some(deployment) = client.deployment().await {
        let deployment = watch.observe(deployment);
        let limit = match deployment {
            Deployment::Healthy => Duration::ZERO,
            // Marathon may be about to launch or kill a task. If it has not done so within this
            // limit, the deployment is stuck.
            Deployment::Down { .. }
            | Deployment::Outdated {
                is_healthy: true, ..
            } => MARATHON_RELAUNCH_TIMEOUT,
            Deployment::Pending
            | Deployment::Starting { .. }
            | Deployment::Outdated { .. } => RECONNECT_TIMEOUT,
        };
        if started.elapsed() >= limit {
            return Ok(Some(deployment));
        }
        if timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
            let why = "nothing was changed: the scheduler has not passed Marathon's health check within --timeout";
            return Err(Failure::GaveUp(why.to_owned()));
        }
        if !std::mem::replace(&mut has_announced, true) {
            eprintln!(
                "Waiting up to {} s for the scheduler to pass Marathon's health check, since Marathon would not replace it before",
                limit.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Returns an explanation if Marathon reports that the running scheduler has older options than
/// those that DC/OS stores.
pub(super) async fn undelivered_update(client: &Client) -> Option<String> {
    let deployment = client.deployment().await?;
    let is_outdated = matches!(deployment, Deployment::Outdated { .. });
    is_outdated.then(|| deployment.explain(client.dcos_service().unwrap_or_default()))
}

/// Fetches a plan. A complete `update` or `deploy` plan is reported as pending while DC/OS has
/// options that the scheduler has not received.
pub(super) async fn read_plan(client: &Client, name: &str) -> Result<Answer, Failure> {
    let request = &Request::of(&GetPlan {
        plan: name.to_owned(),
    });
    let answer = client.ask(request).await?;
    let Some(service) = client.dcos_service() else {
        return Ok(answer);
    };
    if !ROLLOUT_PLANS.contains(&name) {
        return Ok(answer);
    }
    let mut plan: PlanInfo = answer.parse()?;
    if plan.status != COMPLETE {
        return Ok(answer);
    }
    match client.deployment().await {
        None => Ok(answer),
        // Fetch the plan again, because the first response may have come from the old scheduler
        // just before it was replaced.
        Some(deployment) if deployment.has_current_options() => client.ask(request).await,
        Some(deployment) => {
            plan.status = "PENDING".to_owned();
            plan.waiting = Some(explanation_as_one_line(&deployment.explain(service)));
            Ok(Answer {
                body: pretty(&plan)?,
                ..answer
            })
        }
    }
}

/// Joins an explanation and its bulleted list of steps into a single line.
pub(super) fn explanation_as_one_line(explanation: &str) -> String {
    one_line(&explanation.replace(".\n- ", ". ").replace("\n- ", ". "))
}
