//! What `make up` prints while it waits, and what `make status` prints.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use etcd_api::status::{ClusterState, PlanSummary, PodStatus, ServiceStatus};
use reqwest::StatusCode;

use super::{env, install};
use crate::commands::last_lines;
use crate::gateway::services::Kept;
use crate::layout::Layout;

/// A deployment takes seconds.
const HEALTHY_WITHIN: Duration = Duration::from_secs(600);
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// A reason that stays is repeated, as a sign of life.
const TOLD_AGAIN: Duration = Duration::from_secs(30);
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Asks the scheduler of a service how things are.
pub(crate) async fn fetch(layout: &Layout, service: &str) -> Result<ServiceStatus> {
    let request = install::get(layout, &format!("/service/{service}/v1/status"))?;
    let response = request.timeout(ANSWER_WITHIN).send().await;
    let response =
        response.map_err(|error| anyhow!("no answer: {}", innermost(&error)))?;
    let code = response.status();
    let text = response.text().await?;
    // The gateway says so until the scheduler listens.
    if code == StatusCode::BAD_GATEWAY {
        bail!("no answer yet");
    }
    if !code.is_success() {
        bail!("the scheduler answered {code}: {text}");
    }
    serde_json::from_str(&text)
        .with_context(|| format!("unexpected answer from the scheduler: {text}"))
}

/// "Connection refused" says more than "error sending request".
fn innermost(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => innermost(source),
        None => error.to_string(),
    }
}

/// Whether the cluster is formed and all members are healthy.
pub(crate) fn is_healthy(status: &ServiceStatus) -> bool {
    status.cluster.state == ClusterState::Formed
        && status.waiting.is_none()
        && !status.pods.is_empty()
        && status.pods.iter().all(|pod| pod.healthy)
}

/// The plans that carry out a change of options or binaries.
fn rollouts(status: &ServiceStatus) -> impl Iterator<Item = &PlanSummary> {
    let plans = status.plans.iter();
    plans.filter(|plan| ["deploy", "update", "switch-tls"].contains(&plan.name.as_str()))
}

/// Whether a change continues without an operator.
fn is_changing(status: &ServiceStatus) -> bool {
    let switches_auth = |plan: &PlanSummary| {
        plan.waiting
            .as_ref()
            .is_some_and(|waiting| waiting.code == "switching_auth")
    };
    let mut unfinished = rollouts(status)
        .filter(|plan| plan.has_work() || switches_auth(plan))
        .peekable();
    unfinished.peek().is_some()
        && unfinished.all(|plan| plan.status != "WAITING" || switches_auth(plan))
}

/// Waits until all members are healthy and each change is complete or paused, with one line for each step.
pub(crate) async fn wait_until_healthy(
    layout: &Layout,
    service: &str,
) -> Result<ServiceStatus> {
    let started = Instant::now();
    let mut told = Told::default();
    while started.elapsed() < HEALTHY_WITHIN {
        let is_deploying = install::is_deploying(layout, service).await;
        match fetch(layout, service).await {
            Ok(status) => {
                told.tell(steps(&status), started);
                if is_healthy(&status) && !is_deploying {
                    if let Some(plan) =
                        rollouts(&status).find(|plan| plan.status == "ERROR")
                    {
                        bail!(
                            "the cluster is healthy, but the last change was refused or has failed. For the reason, run: {}; dcos-etcd plan status {}",
                            env::source_command(layout),
                            plan.name
                        );
                    }
                    if !is_changing(&status) {
                        return Ok(status);
                    }
                }
                let waiting = status.waiting.as_ref();
                if waiting.is_some_and(|waiting| waiting.code == "uninstalled") {
                    bail!(
                        "The service is uninstalled. Type `dcos package uninstall etcd`, or \
                         `make down CLEAN=1` to delete everything here. Then run make up."
                    );
                }
            }
            Err(error) => {
                if let Some(why) = install::failure(layout, service).await {
                    bail!(
                        "the scheduler exited: {why}\nIts log is {}",
                        layout.scheduler_log(service).display()
                    );
                }
                told.tell(vec![scheduler_step(&error)], started);
            }
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    bail!(
        "the cluster is not ready after {} s. The scheduler keeps trying. Run make status to \
         see what it waits for.\nLast lines of the scheduler's log {}:\n{}",
        HEALTHY_WITHIN.as_secs(),
        layout.scheduler_log(service).display(),
        last_lines(&layout.scheduler_log(service), 10)
    )
}

/// How one part of the service is.
struct Step {
    who: String,
    /// A line is printed when this changes. The text may hold numbers that always change.
    kind: String,
    text: String,
}

fn scheduler_step(error: &anyhow::Error) -> Step {
    Step {
        who: "scheduler".to_owned(),
        kind: "no answer".to_owned(),
        text: format!("{error:#}"),
    }
}

fn steps(status: &ServiceStatus) -> Vec<Step> {
    let service = status.waiting.as_ref().map(|waiting| Step {
        who: status.service.clone(),
        kind: waiting.code.clone(),
        text: waiting.text.clone(),
    });
    let change = (is_healthy(status) && is_changing(status)).then(|| Step {
        who: "change".to_owned(),
        kind: String::new(),
        text: status.headline(),
    });
    service
        .into_iter()
        .chain(change)
        .chain(status.pods.iter().map(pod_step))
        .collect()
}

fn pod_step(pod: &PodStatus) -> Step {
    let host = pod.address.as_deref().or(pod.host.as_deref());
    let (kind, text) = match (&pod.waiting, pod.healthy) {
        (_, true) => (
            "healthy",
            format!(
                "healthy on {}, member {}",
                host.unwrap_or("?"),
                pod.member_id.as_deref().unwrap_or("?")
            ),
        ),
        // Each report of the executor gets a line.
        (Some(waiting), false) if waiting.code == "launching" => {
            (waiting.text.as_str(), waiting.text.clone())
        }
        (Some(waiting), false) => (waiting.code.as_str(), waiting.text.clone()),
        (None, false) => ("not healthy", "not healthy yet".to_owned()),
    };
    Step {
        who: pod.name.clone(),
        kind: kind.to_owned(),
        text,
    }
}

/// What was printed last, so that only changes are printed.
#[derive(Default)]
struct Told {
    by_part: BTreeMap<String, (String, Duration)>,
}

impl Told {
    fn tell(&mut self, steps: Vec<Step>, started: Instant) {
        let now = started.elapsed();
        for Step { who, kind, text } in steps {
            let is_old = self.by_part.get(&who).is_some_and(|(told, at)| {
                *told == kind && (kind == "healthy" || now < *at + TOLD_AGAIN)
            });
            if !is_old {
                eprintln!("{:>6.1} s  {who}: {text}", now.as_secs_f64());
                self.by_part.insert(who, (kind, now));
            }
        }
    }
}

/// Writes one line that says how the cluster is, then pods, plans and warnings.
pub(crate) fn write_status(
    out: &mut impl Write,
    status: &ServiceStatus,
    verbose: bool,
) -> io::Result<()> {
    writeln!(out, "{}\n", status.headline())?;
    writeln!(
        out,
        "{:<8} {:<16} {:<17} {:<8} {:<9} WHY",
        "POD", "ADDRESS", "MEMBER", "ETCD", "STATE"
    )?;
    for pod in &status.pods {
        let state = match (pod.healthy, pod.leader) {
            (true, true) => "leader",
            (true, false) => "healthy",
            (false, _) => "waiting",
        };
        writeln!(
            out,
            "{:<8} {:<16} {:<17} {:<8} {:<9} {}",
            pod.name,
            pod.address.as_deref().unwrap_or("-"),
            pod.member_id.as_deref().unwrap_or("-"),
            pod.etcd_version.as_deref().unwrap_or("-"),
            state,
            pod.waiting
                .as_ref()
                .map_or("", |waiting| waiting.text.as_str())
        )?;
    }
    for plan in status
        .plans
        .iter()
        .filter(|plan| verbose || plan.has_work())
    {
        let why = plan
            .waiting
            .as_ref()
            .map(|waiting| format!(": {}", waiting.text));
        writeln!(
            out,
            "plan {}: {} ({} of {} steps){}",
            plan.name,
            plan.status,
            plan.complete_steps,
            plan.total_steps,
            why.unwrap_or_default()
        )?;
    }
    if let Some(waiting) = &status.waiting {
        writeln!(out, "waiting: {}", waiting.text)?;
    }
    let warnings = match verbose {
        true => status.warnings.clone(),
        false => status.warnings_in_short("make status VERBOSE=1"),
    };
    for warning in warnings {
        writeln!(out, "warning: {warning}")?;
    }
    Ok(())
}

/// The URLs of all members, with commas.
pub(crate) fn endpoints(status: &ServiceStatus) -> String {
    let urls: Vec<&str> = status
        .pods
        .iter()
        .filter_map(|pod| pod.client_url.as_deref())
        .collect();
    // During a TLS switch all members accept http while any needs it, and etcdctl cannot mix schemes.
    if urls.iter().any(|url| url.starts_with("http:")) {
        return urls.join(",").replace("https:", "http:");
    }
    urls.join(",")
}

/// The scheduler's page for operators. Browsers keep what is behind `#` to themselves, and the page
/// makes a session of it.
pub(super) fn page(layout: &Layout, service: &str) -> String {
    let mut address = layout.api_address();
    let services = Kept::read(layout).unwrap_or_default().services;
    if let Some(service) = services.values().find(|it| it.name() == service) {
        address.set_port(service.port);
    }
    let token = layout.token().unwrap_or_default();
    format!("http://{address}/#{token}")
}

/// Writes the status of a cluster that has just come up, and what to try next.
pub(crate) fn write_summary(
    out: &mut impl Write,
    layout: &Layout,
    status: &ServiceStatus,
) -> io::Result<()> {
    write_status(out, status, false)?;
    let endpoints = endpoints(status);
    writeln!(out, "\npage:      {}", page(layout, &status.service))?;
    writeln!(out, "endpoints: {endpoints}")?;
    let source = env::source_command(layout);
    writeln!(out, "try it:    {source}; etcdctl put hello world")?;
    let (tool, clean) = match Path::new("Makefile").is_file() {
        true => ("make", "CLEAN=1"),
        // It was installed without a checkout.
        false => ("etcd-local", "--clean"),
    };
    writeln!(
        out,
        "next:      {tool} status; {tool} down (keeps the data);"
    )?;
    writeln!(out, "           {tool} down {clean} (deletes it)")?;
    writeln!(out, "scripts:   {source}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesos::Isolation;

    /// The summary of a service that has one member.
    fn write_sample(out: &mut impl Write) -> io::Result<()> {
        let pod = serde_json::json!({
            "name": "etcd-0", "client_url": "http://127.0.0.2:2379", "role": "voter",
            "healthy": true, "leader": true, "probed_at_ms": 0, "alarms": [],
            "failures": {"in_a_row": 0}
        });
        let status = serde_json::json!({
            "service": "etcd", "version": "0.1.0", "at_ms": 0,
            "mesos": {"state": "connected"}, "cluster": {"state": "formed"},
            "pods": [pod], "plans": [], "warnings": [],
            "conditions": [], "verdict": "healthy", "tolerated_failures": 1
        });
        let root = tempfile::tempdir().unwrap();
        let layout = Layout::make(root.path(), Isolation::Posix.into()).unwrap();
        write_summary(out, &layout, &serde_json::from_value(status).unwrap())
    }

    /// As with `make status | head -1`.
    #[test]
    fn a_reader_may_leave_early() {
        let (reader, mut writer) = io::pipe().unwrap();
        drop(reader);
        let error = write_sample(&mut writer).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }

    /// etcdctl 3.4 to 3.7 refuse `--endpoints` while the variable of `env` is set.
    #[test]
    fn the_line_to_try_works_after_sourcing_env() {
        let mut text = Vec::new();
        write_sample(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        let first = "1 of 1 voters healthy; cannot tolerate another failure\n";
        assert!(text.starts_with(first), "{text}");
        let line = "/env; etcdctl put ";
        assert!(text.contains(line), "{text}");
    }
}
