//! `--wait`: stays until what was asked for is so, and says on the error output how the service is
//! meanwhile.

mod readiness;
pub(crate) mod recovery;

use std::time::{Duration, Instant};

use etcd_api::requests::plans::GetPlan;
use etcd_api::{PlanInfo, ServiceStatus};
use etcd_conditions::{Code, Pod};

use self::readiness::Readiness;
use crate::client::Client;
use crate::client::refusal::COMPLETE;
use crate::client::request::status_request;
use crate::commands::deployment::{Restart, in_one_line};
use crate::commands::operation::Operation;
use crate::commands::wish::Wish;
use crate::failure::Failure;
use crate::output::progress::{Progress, Row};
use crate::output::{one_line, phases};

/// Time between two requests. The scheduler answers from memory.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(250);

/// A new command shows in the plans some milliseconds after its answer. So a plan counts
/// as complete, or as not started, only when it was seen so this many times.
pub(crate) const SAME_LOOKS: u32 = 2;

/// A restart of the scheduler takes less time.
pub(crate) const AWAY_FOR: Duration = Duration::from_secs(120);

/// The plan that takes changes through the members. Until there is one, a scheduler
/// takes the name for that of the deployment.
const UPDATE: &str = "update";

/// The plan that removes the members of a lower `node.count`.
const DECOMMISSION: &str = "decommission";

/// The exit code that a shell reports after SIGINT.
const INTERRUPTED: i32 = 130;

/// Which plan is waited for, and how.
#[derive(Debug)]
pub(crate) struct Waiting {
    /// The plan.
    pub(crate) plan: &'static str,
    /// For how long, if there is a limit.
    pub(crate) at_most: Option<Duration>,
    /// Only the exit code tells how it ended.
    pub(crate) json: bool,
    /// All reasons are shown.
    pub(crate) verbose: bool,
    /// Set if DC/OS has yet to restart the scheduler. The answers of the old one do not count.
    pub(crate) restart: Option<Restart>,
    /// The request, if a later one can replace it.
    pub(crate) operation: Option<Operation>,
}

/// Whether a plan runs only on request, and has none.
pub(crate) async fn was_not_started(client: &Client, plan: &str) -> bool {
    let status = client.read::<ServiceStatus>(&status_request()).await;
    status.is_ok_and(|status| is_idle(&status, plan))
}

/// What was found at one look.
pub(crate) enum Look<Done> {
    /// What was waited for.
    Done(Done),
    /// It takes longer. The rows say why.
    Waits(Vec<Row>),
    /// It will not come.
    Failed(Failure),
}

/// Waits until the plan is complete.
///
/// # Errors
///
/// When the plan has errors or was stopped, the time is over, or the scheduler stays away.
pub(crate) async fn until_complete(
    client: &Client,
    waiting: &Waiting,
) -> Result<(), Failure> {
    until_so(client, waiting, None).await
}

/// The same, and then the pod has to be as it was to become.
pub(crate) async fn until_so(
    client: &Client,
    waiting: &Waiting,
    wish: Option<&Wish>,
) -> Result<(), Failure> {
    let client = &client.for_polling();
    let Waiting { plan, json, .. } = waiting;
    let started = Instant::now();
    let (mut complete, mut idle) = (0, 0);
    let mut operation = waiting.operation.clone();
    let mut restart = waiting.restart;
    let mut readiness = Readiness::default();
    let late = format!(
        "plan {plan} is not complete, and continues. See the progress with `plan watch {plan}`"
    );
    let how_it_is = until(waiting, &late, async || {
        if let Some(awaited) = restart {
            if let Some(why) = awaited.pending(client).await {
                if started.elapsed() > AWAY_FOR {
                    return Ok(Look::Failed(Failure::GaveUp(why)));
                }
                return Ok(Look::Waits(vec![Row::scheduler_away(&in_one_line(&why))]));
            }
            restart = None;
        }
        let status = client.read::<ServiceStatus>(&status_request()).await?;
        readiness.observe(&status);
        // The first answer may be from before the request.
        if let Some(operation) = operation
            .as_mut()
            .filter(|_| started.elapsed() >= LOOK_AGAIN)
        {
            match operation.check(client, &status).await {
                Err(replaced @ Failure::NotDone(_)) => return Ok(Look::Failed(replaced)),
                checked => checked?,
            }
            if let Some((why, limit)) = operation.not_received(&status) {
                if started.elapsed() >= limit {
                    return Ok(Look::Failed(Failure::NotDone(why.to_owned())));
                }
                complete = 0;
                return Ok(Look::Waits(vec![Row::scheduler_away(why)]));
            }
        }
        if let Some(cancelled) = wish.and_then(|wish| wish.cancellation(&status)) {
            return Ok(Look::Failed(Failure::NotDone(cancelled)));
        }
        // Other pods may be in that plan for much longer.
        if let Some(wish) = wish.filter(|wish| wish.is_reached(&status)) {
            return Ok(Look::Done(format!(
                "{} {}",
                wish.outcome(),
                one_line(&status.headline())
            )));
        }
        // A pod that has never served is no part of the plan `recovery`.
        let is_deploying = wish.is_some_and(|wish| wish.judge(&status).is_err())
            && matches!(is_complete(&status, "deploy"), Ok(false));
        complete = match is_complete(&status, plan) {
            Ok(true) if is_deploying => 0,
            Ok(true) => complete + 1,
            Ok(false) => 0,
            Err(Failure::PlanHasErrors(summary)) => {
                let found = get_plan(client, plan).await?;
                let errors = if found.errors.is_empty() {
                    summary
                } else {
                    found.errors
                };
                return Ok(Look::Failed(Failure::PlanHasErrors(errors)));
            }
            Err(failure) => return Ok(Look::Failed(failure)),
        };
        idle = if is_idle(&status, plan) { idle + 1 } else { 0 };
        if idle == SAME_LOOKS {
            let why = format!("plan {plan} was stopped before it was complete");
            return Ok(Look::Failed(Failure::NotDone(why)));
        }
        if complete < SAME_LOOKS {
            return Ok(Look::Waits(phases::rows(&status, plan)));
        }
        if *plan == UPDATE && has_members_to_remove(client, &status).await? {
            return Ok(Look::Waits(phases::rows(&status, DECOMMISSION)));
        }
        // A plan is also complete if it has given up.
        let found = get_plan(client, plan).await?;
        if !found.errors.is_empty() {
            return Ok(Look::Failed(Failure::PlanHasErrors(found.errors)));
        }
        // For a single pod, its own state decides: a paused plan is never called complete.
        if wish.is_none() {
            if found.status != COMPLETE {
                return Ok(Look::Waits(phases::rows(&status, plan)));
            }
            is_all_done(&found)?;
        }
        if let Some(operation) = &operation {
            operation.check_old_cluster_is_gone(&status)?;
        }
        if *plan == UPDATE
            && let Some(not_ready) =
                readiness.check(&status, waiting.at_most, Instant::now())
        {
            return Ok(not_ready);
        }
        Ok(match wish.map_or(Ok(()), |wish| wish.judge(&status)) {
            Ok(()) => Look::Done(format!(
                "Plan {plan} is complete. {}",
                one_line(&status.headline())
            )),
            Err(why) => Look::Failed(Failure::NotDone(why)),
        })
    });
    let how_it_is = how_it_is.await?;
    if !json {
        eprintln!("{how_it_is}");
    }
    Ok(())
}

async fn get_plan(client: &Client, name: &str) -> Result<PlanInfo, Failure> {
    client
        .call(&GetPlan {
            plan: name.to_owned(),
        })
        .await
}

/// The step of a member that has left is `WAITING` while its volume is retained.
async fn has_members_to_remove(
    client: &Client,
    status: &ServiceStatus,
) -> Result<bool, Failure> {
    let mut plans = status.plans.iter();
    if !plans.any(|plan| plan.name == DECOMMISSION && plan.total_steps > 0) {
        return Ok(false);
    }
    let plan = get_plan(client, DECOMMISSION).await?;
    let mut steps = plan.phases.iter().flat_map(|phase| &phase.steps);
    Ok(steps.any(|step| ["PENDING", "IN_PROGRESS"].contains(&step.status.as_str())))
}

/// Whether a complete plan has left nothing undone.
///
/// # Errors
///
/// With the sentences of the scheduler.
pub(crate) fn is_all_done(plan: &PlanInfo) -> Result<(), Failure> {
    match plan.left_undone.join("; ") {
        undone if undone.is_empty() => Ok(()),
        undone => Err(Failure::NotDone(undone)),
    }
}

/// Looks again and again, and says on the error output what is waited for. `late` says what is left
/// if the time is over.
///
/// # Errors
///
/// When it will not come, the time is over, or the scheduler stays away.
pub(crate) async fn until<Done>(
    waiting: &Waiting,
    late: &str,
    look: impl AsyncFnMut() -> Result<Look<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut progress = Progress::new(waiting.json, waiting.verbose);
    let looking = async {
        tokio::select! {
            ended = look_again(&mut progress, look) => ended,
            _ = tokio::signal::ctrl_c() => Err(Failure::GaveUp(format!("interrupted; {late}"))),
        }
    };
    let ended = match waiting.at_most {
        None => looking.await,
        Some(limit) => {
            let ended = tokio::time::timeout(limit, looking).await;
            let seconds = limit.as_secs_f64();
            ended.unwrap_or_else(|_| {
                Err(Failure::GaveUp(format!("after {seconds} s, {late}")))
            })
        }
    };
    // The handler stays installed, so Ctrl-C would do nothing from here on.
    tokio::spawn(async {
        if tokio::signal::ctrl_c().await.is_ok() {
            // A command with a handler of its own ends first.
            tokio::time::sleep(LOOK_AGAIN).await;
            std::process::exit(INTERRUPTED);
        }
    });
    if matches!(ended, Err(Failure::GaveUp(_))) {
        progress.abandon();
    }
    ended
}

async fn look_again<Done>(
    progress: &mut Progress,
    mut look: impl AsyncFnMut() -> Result<Look<Done>, Failure>,
) -> Result<Done, Failure> {
    let mut heard = Instant::now();
    loop {
        let rows = match look().await {
            Ok(Look::Done(done)) => return Ok(done),
            Ok(Look::Failed(failure)) => return Err(failure),
            Ok(Look::Waits(rows)) => {
                heard = Instant::now();
                rows
            }
            Err(why) if why.may_pass() && heard.elapsed() < AWAY_FOR => {
                vec![Row::scheduler_away(&in_one_line(&why.to_string()))]
            }
            Err(why) => return Err(why),
        };
        progress.show(rows);
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Whether the plan does nothing until an operator starts it.
pub(crate) fn is_idle(status: &ServiceStatus, name: &str) -> bool {
    let plan = status.plans.iter().find(|plan| plan.name == name);
    let waiting = plan.and_then(|plan| plan.waiting.as_ref());
    waiting.is_some_and(|waiting| waiting.code == "not_started")
}

fn is_complete(status: &ServiceStatus, name: &str) -> Result<bool, Failure> {
    match status.plans.iter().find(|plan| plan.name == name) {
        Some(plan) if plan.status == "ERROR" => {
            Err(Failure::PlanHasErrors(vec![format!(
                "plan {name} has errors"
            )]))
        }
        // A paused plan without steps is not called complete.
        Some(plan) if plan.complete_steps < plan.total_steps => Ok(false),
        Some(plan) if name == UPDATE => {
            let waiting = plan
                .waiting
                .as_ref()
                .map(etcd_api::status::Waiting::condition_code);
            let has_old_member = status.pods.iter().any(|pod| {
                Pod::try_from(pod.name.clone()).is_ok_and(|pod| pod.0.is_leaving())
            });
            Ok(is_tls_switched(status)?
                && waiting != Some(Code::SwitchingAuth)
                && !has_old_member)
        }
        Some(_) => Ok(true),
        // The scheduler has just started.
        None if status.plans.is_empty() => Ok(false),
        // The service is being uninstalled.
        None => Err(Failure::GaveUp(one_line(&status.headline()))),
    }
}

/// Options of TLS take a plan of their own through the members. Halfway it waits for an operator.
fn is_tls_switched(status: &ServiceStatus) -> Result<bool, Failure> {
    let mut plans = status.plans.iter();
    let Some(plan) = plans.find(|plan| plan.name == "switch-tls") else {
        return Ok(true);
    };
    match &plan.waiting {
        Some(waiting) if waiting.code == "clients_switch" => {
            Err(Failure::Paused(waiting.text.clone()))
        }
        Some(waiting) if waiting.code == "not_started" => Ok(true),
        _ => Ok(plan.complete_steps == plan.total_steps),
    }
}

#[cfg(test)]
mod tests {
    use etcd_api::status::{self, PlanSummary};

    use super::*;
    use crate::samples;

    #[test]
    fn when_a_plan_is_complete() {
        let mut status = samples::status();
        let complete = |status: &ServiceStatus| is_complete(status, "recovery").unwrap();
        assert!(complete(&status));
        // Paused, with nothing to recover.
        status.plans[1].status = "WAITING".to_owned();
        assert!(complete(&status));
        status.plans[1].total_steps = 1;
        assert!(!complete(&status));
        status.plans[1].status = "ERROR".to_owned();
        let failed = is_complete(&status, "recovery").unwrap_err();
        assert!(matches!(failed, Failure::PlanHasErrors(_)), "{failed}");
        status.plans.truncate(1);
        let gone = is_complete(&status, "recovery").unwrap_err();
        assert!(matches!(gone, Failure::GaveUp(_)), "{gone}");
        status.plans.clear();
        assert!(!complete(&status));
    }

    #[test]
    fn an_update_is_complete_when_tls_is_switched() {
        let mut found = samples::status();
        let plan = |name: &str, complete_steps, waiting: Option<&str>| PlanSummary {
            complete_rounds: None,
            name: name.to_owned(),
            status: "IN_PROGRESS".to_owned(),
            complete_steps,
            operation: None,
            total_steps: 3,
            waiting: waiting.map(|code| status::Waiting {
                code: code.to_owned(),
                text: "use https".to_owned(),
            }),
        };
        let mut check = |complete_steps, waiting, expected: Result<bool, &str>| {
            let switch = plan("switch-tls", complete_steps, waiting);
            found.plans = vec![plan("update", 3, None), switch];
            let is_so = is_complete(&found, "update").map_err(|why| why.to_string());
            assert_eq!(is_so, expected.map_err(str::to_owned), "{found:?}");
        };
        check(0, Some("one_at_a_time"), Ok(false));
        check(0, Some("clients_switch"), Err("use https"));
        check(3, None, Ok(true));
        check(0, Some("not_started"), Ok(true));
    }
}
