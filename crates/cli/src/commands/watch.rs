//! `plan watch`: shows a plan until it is complete.

use std::time::{Duration, Instant};

use etcd_api::{PlanInfo, ServiceStatus};

use crate::client::Client;
use crate::client::refusal::COMPLETE;
use crate::client::request::status_request;
use crate::commands::deployment;
use crate::commands::wait::{POLL_INTERVAL, RECONNECT_TIMEOUT};
use crate::failure::Failure;
use crate::output::plan_changes::{PlanChanges, without_routine_reasons};
use crate::output::progress::{Progress, Row, SLOW_ROW_THRESHOLD};
use crate::output::{Output, phases, tree, utc};

/// A plan is watched without a command whose operation could be asked. So it counts as complete, or as not started,
/// only when it was seen so this many times.
const SAME_LOOKS: u32 = 2;

/// Shows a plan until it is complete: with a row for each member on a terminal, else with one line for
/// each change.
///
/// # Errors
///
/// When the plan has errors or was not started, the time is over, or the scheduler stays away.
pub(crate) async fn plan(
    client: &Client,
    name: &str,
    at_most: Option<Duration>,
    output: &Output,
) -> Result<(), Failure> {
    let client = &client.for_polling();
    let started = Instant::now();
    let mut screen = match (output.json, output.redraws) {
        (true, _) => Screen::Json { last: None },
        (false, true) => Screen::Live(Progress::for_output(output)),
        (false, false) => Screen::Lines {
            news: PlanChanges::default(),
            complete_steps: 0,
            since: started,
        },
    };
    let mut heard: Option<Instant> = None;
    let (mut complete, mut idle, mut has_told) = (0, 0, false);
    let mut completed: Option<PlanInfo> = None;
    loop {
        let answer = deployment::read_plan(client, name).await;
        let answer = answer.and_then(|answer| answer.parse::<PlanInfo>());
        let exceeded = at_most.filter(|limit| started.elapsed() >= *limit);
        match answer {
            Ok(plan) => {
                let is_idle =
                    plan.waiting.is_some() && was_not_started(client, name).await;
                let counted = |looks: u32, is_so: bool| if is_so { looks + 1 } else { 0 };
                complete = counted(complete, plan.status == COMPLETE);
                idle = counted(idle, is_idle);
                let is_last = complete.max(idle) == SAME_LOOKS
                    || exceeded.is_some()
                    || !plan.errors.is_empty();
                screen.show(client, output, name, &plan, is_last).await?;
                if !plan.errors.is_empty() {
                    return Err(Failure::PlanHasErrors(plan.errors));
                }
                if complete == SAME_LOOKS {
                    return is_all_done(&plan);
                }
                if idle == SAME_LOOKS {
                    return Err(Failure::GaveUp(format!(
                        "plan {name} was not started, so there is nothing to wait for"
                    )));
                }
                heard = Some(Instant::now());
                let may_be_uninstall =
                    name == "deploy" && client.dcos_service().is_some();
                completed = (complete > 0 && may_be_uninstall).then_some(plan);
            }
            // Cosmos deletes the app as soon as the plan of an uninstall is complete.
            Err(Failure::Refused(refusal))
                if refusal.is_wrong_address && completed.is_some() =>
            {
                return completed.as_ref().map_or(Ok(()), is_all_done);
            }
            Err(failure) => match &heard {
                Some(at) if failure.may_pass() && at.elapsed() < RECONNECT_TIMEOUT => {
                    if let Screen::Live(progress) = &mut screen {
                        progress
                            .show(vec![Row::scheduler_unreachable(&failure.to_string())]);
                    }
                }
                // It may be restarting.
                None if failure.may_pass() && started.elapsed() < RECONNECT_TIMEOUT => {
                    if !has_told {
                        let failure = failure.to_string();
                        let why = failure
                            .lines()
                            .next()
                            .unwrap_or_default()
                            .trim_end_matches([':', '.']);
                        eprintln!(
                            "{why}. Waiting up to {RECONNECT_TIMEOUT:?} for the scheduler"
                        );
                        has_told = true;
                    }
                }
                _ => return Err(failure),
            },
        }
        if let Some(limit) = exceeded {
            let seconds = limit.as_secs_f64();
            return Err(Failure::GaveUp(format!(
                "plan {name} is not complete after {seconds} s"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a plan runs only on request, and has none.
pub(super) async fn was_not_started(client: &Client, name: &str) -> bool {
    let Ok(status) = client.read::<ServiceStatus>(&status_request()).await else {
        return false;
    };
    let plan = status.plans.iter().find(|plan| plan.name == name);
    let waiting = plan.and_then(|plan| plan.waiting.as_ref());
    waiting.is_some_and(|waiting| waiting.code == "not_started")
}

/// Whether a complete plan has left nothing undone.
///
/// # Errors
///
/// With the sentences of the scheduler.
fn is_all_done(plan: &PlanInfo) -> Result<(), Failure> {
    match plan.left_undone.join("; ") {
        undone if undone.is_empty() => Ok(()),
        undone => Err(Failure::NotDone(undone)),
    }
}

/// How changes are shown, and what was shown last.
enum Screen {
    /// The rows of `--wait`.
    Live(Progress),
    /// A line for each change of status, and since when no step has been completed.
    Lines {
        news: PlanChanges,
        complete_steps: usize,
        since: Instant,
    },
    /// A line of JSON for each change.
    Json { last: Option<PlanInfo> },
}

impl Screen {
    /// The last look shows all reasons, and on a terminal leaves the plan's tree.
    async fn show(
        &mut self,
        client: &Client,
        output: &Output,
        name: &str,
        plan: &PlanInfo,
        is_last: bool,
    ) -> Result<(), Failure> {
        match self {
            Screen::Live(progress) if is_last => {
                progress.show(Vec::new());
                output.prose(&tree::plan(name, plan, output.paint))
            }
            Screen::Live(progress) => {
                progress.show(match client.read(&status_request()).await {
                    Ok(status) => phases::rows(&status, name),
                    Err(failure) => {
                        vec![Row::scheduler_unreachable(&failure.to_string())]
                    }
                });
                Ok(())
            }
            Screen::Lines {
                news,
                complete_steps,
                since,
            } => {
                let steps = plan.phases.iter().flat_map(|phase| &phase.steps);
                let complete = steps.filter(|step| step.status == COMPLETE).count();
                if complete != *complete_steps {
                    (*complete_steps, *since) = (complete, Instant::now());
                }
                let lines =
                    if is_last || output.verbose || since.elapsed() >= SLOW_ROW_THRESHOLD
                    {
                        news.new_lines(name, plan)
                    } else {
                        news.new_lines(name, &without_routine_reasons(plan.clone()))
                    };
                let at = utc::text(utc::now());
                let lines = lines.iter().map(|line| format!("{at}  {line}\n"));
                output.write(&lines.collect::<String>())
            }
            Screen::Json { last } if last.as_ref() != Some(plan) => {
                *last = Some(plan.clone());
                output.print(&serde_json::json!(plan).to_string())
            }
            Screen::Json { .. } => Ok(()),
        }
    }
}
