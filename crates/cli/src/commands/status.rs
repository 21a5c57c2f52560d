//! `status`, `status --watch`, and `plan status` without a plan name.

use std::collections::BTreeMap;
use std::time::Duration;

use console::Term;
use etcd_api::requests::plans::GetPlan;
use etcd_api::{PlanInfo, ServiceStatus};
use serde_json::{Value, json};

use crate::client::Client;
use crate::client::request::status_request;
use crate::commands::deployment;
use crate::failure::Failure;
use crate::output::{Output, one_line, overview, tree, utc, wrap};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Moves the cursor to the top left corner, and erases the screen from there.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

pub(crate) async fn show(client: &Client, output: &Output) -> Result<(), Failure> {
    let answer = client.ask(&status_request()).await?;
    let Some(undelivered) = deployment::undelivered_update(client).await else {
        return output.answer(&answer, |status| format_status(&status, output));
    };
    let (status, mut json): (ServiceStatus, Value) = (answer.parse()?, answer.parse()?);
    if let Some(warnings) = json["warnings"].as_array_mut() {
        warnings.push(deployment::explanation_as_one_line(&undelivered).into());
    }
    output.data(&json, |_| {
        format!(
            "{}\n\n{undelivered}",
            format_status(&status, output).trim_end()
        )
    })
}

fn format_status(status: &ServiceStatus, output: &Output) -> String {
    let columns = wrap::columns(&Term::stdout());
    overview::status(status, output.paint, output.verbose, columns)
}

/// `status --watch`: redraws the status on a terminal. For a pipe, a file or JSON output, it prints
/// the status again after each change.
pub(crate) async fn watch(client: &Client, output: &Output) -> Result<(), Failure> {
    let client = &client.for_polling();
    let redraws = output.redraws && !output.json;
    let (mut printed_fingerprint, mut is_waiting) = (Value::Null, false);
    while !output.is_closed() {
        match client.ask(&status_request()).await {
            Ok(answer) => {
                let status: ServiceStatus = answer.parse()?;
                let current = fingerprint(&status);
                if redraws {
                    redraw(output, &format_status(&status, output))?;
                } else if current != printed_fingerprint && output.json {
                    output.print(&answer.parse::<Value>()?.to_string())?;
                } else if current != printed_fingerprint {
                    let now = utc::text(utc::now());
                    output.prose(&format!(
                        "-- {now} --\n{}",
                        format_status(&status, output)
                    ))?;
                }
                (printed_fingerprint, is_waiting) = (current, false);
            }
            Err(why) if why.may_pass() => {
                let text = format!("Waiting: {}", one_line(&why.to_string()));
                if redraws {
                    redraw(output, &text)?;
                } else if !is_waiting {
                    eprintln!("{text}");
                }
                (printed_fingerprint, is_waiting) = (Value::Null, true);
            }
            Err(why) => return Err(why),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the parts of the status whose change makes `status --watch` print it again. Texts, ages,
/// sizes and lag are left out, because they change constantly.
fn fingerprint(status: &ServiceStatus) -> Value {
    let conditions = &status.conditions;
    let conditions = conditions.iter().map(|condition| {
        json!([
            condition.code,
            condition.subject,
            condition.impact,
            condition.remedies.len()
        ])
    });
    let pods = status.pods.iter().map(|pod| {
        let member = pod
            .member
            .as_ref()
            .map(|member| (member.state, member.restarts));
        json!([pod.name, pod.role, pod.healthy, pod.leader, member])
    });
    let plans = status
        .plans
        .iter()
        .map(|plan| json!([plan.name, plan.progress()]));
    conditions.chain(pods).chain(plans).collect()
}

/// Clears the terminal and prints `text`. The last line shows the current time, so that the user
/// notices an outdated screen while a request hangs.
fn redraw(output: &Output, text: &str) -> Result<(), Failure> {
    let terminal = Term::stdout();
    let text = wrap::fit_to_terminal(&terminal, text);
    // Cut the text to the terminal's height, or the verdict in the first line would scroll out of
    // sight.
    let height = usize::from(terminal.size().0).saturating_sub(1);
    let rows: Vec<&str> = text.lines().take(height).collect();
    let now = utc::text(utc::now());
    output.write(&format!("{CLEAR_SCREEN}{}\n-- {now} -- ", rows.join("\n")))
}

/// Prints each plan that has unfinished work, as a tree of phases and steps.
pub(crate) async fn show_active_plans(
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let status: ServiceStatus = client.read(&status_request()).await?;
    let mut plans: BTreeMap<&str, PlanInfo> = BTreeMap::new();
    for plan in status.plans.iter().filter(|plan| plan.has_work()) {
        let request = GetPlan {
            plan: plan.name.clone(),
        };
        plans.insert(&plan.name, client.call(&request).await?);
    }
    output.data(&plans, |plans| {
        if plans.is_empty() {
            return "No plan has work.".to_owned();
        }
        let trees = plans
            .iter()
            .map(|(name, plan)| tree::plan(name, plan, output.paint));
        trees.collect::<Vec<_>>().join("\n")
    })
}
