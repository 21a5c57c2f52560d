//! The member table of `status`: one row per member, with its restarts, its lag and the cause of
//! any problem.

use etcd_api::ServiceStatus;
use etcd_api::status::{MemberState, PodStatus, Role};
use etcd_api::summary::{bytes, format_duration};
use etcd_conditions::{Code, Condition};

use super::{Said, role};
use crate::output::table::{self, Cell};
use crate::output::{Paint, Tone, one_line};

/// Formats the member table. `columns` is the width of the terminal, or `None` if the output is not
/// a terminal.
pub(super) fn format_table(
    status: &ServiceStatus,
    already_printed: &mut Said,
    paint: Paint,
    columns: Option<usize>,
) -> String {
    let heads = [
        "POD", "ROLE", "STATE", "HOST", "ETCD", "DB SIZE", "RESTARTS", "LAG", "CAUSE",
    ];
    let mut causes: Vec<(&str, String)> = Vec::new();
    let mut rows = Vec::new();
    for pod in &status.pods {
        let condition = status.condition_of(pod);
        let cause = cause(pod, condition.as_ref(), already_printed);
        let back_reference = causes
            .iter()
            .find(|(_, earlier)| *earlier == cause)
            .map(|(name, _)| format!("same as {name}"))
            .filter(|reference| reference.len() < cause.len());
        let mut text = back_reference.unwrap_or_else(|| cause.clone());
        if !text.is_empty() {
            text.push_str(&timing_suffix(status, pod));
        }
        causes.push((&pod.name, cause));
        let lag = pod.member.as_ref().and_then(|member| member.lag_entries);
        rows.push([
            Cell::plain(&pod.name),
            Cell::plain(role(pod)),
            state_cell(status, pod, condition.as_ref()),
            Cell::maybe(pod.host.as_deref()),
            Cell::maybe(pod.etcd_version.as_deref()),
            Cell::maybe(pod.db_size_bytes.map(bytes).as_deref()),
            Cell::maybe(restarts(status, pod).as_deref()),
            Cell::maybe(lag.map(|entries| entries.to_string()).as_deref()),
            Cell::plain(one_line(&text)),
        ]);
    }
    table::drawn_within(heads, rows, paint, columns)
}

fn cause(
    pod: &PodStatus,
    condition: Option<&Condition>,
    already_printed: &mut Said,
) -> String {
    let Some(condition) = condition else {
        let waiting = pod.waiting.as_ref();
        return waiting
            .map(|waiting| waiting.text.clone())
            .unwrap_or_default();
    };
    let text = already_printed.explain(condition, &condition.cause);
    // During an outage, the lines above the table already explain why the scheduler's probes fail.
    let repeats = already_printed.has_outage
        && condition.code == Code::NotHealthy
        && pod.probe_error.is_some();
    if repeats { String::new() } else { text }
}

fn state_cell(
    status: &ServiceStatus,
    pod: &PodStatus,
    condition: Option<&Condition>,
) -> Cell {
    let has_fault = condition.is_some_and(Condition::is_fault);
    let is_unhealthy_voter = pod.role == Role::Voter && !pod.healthy;
    let reported = pod.member.as_ref().map(|member| member.state);
    let is_planned = reported == Some(MemberState::OutOfService);
    if is_unhealthy_voter && !is_planned {
        if pod.probed_at_ms.is_none() && !has_fault {
            return Cell::toned(Tone::Busy, "?");
        }
        // The member responds to probes, and is unhealthy only because the cluster has lost its
        // quorum.
        if pod.raft_index.is_some() && !status.pods.iter().any(|other| other.healthy) {
            return Cell::toned(Tone::Busy, "up");
        }
    }
    match reported {
        Some(MemberState::Serving) => Cell::toned(Tone::Good, "serving"),
        Some(MemberState::OutOfService) if status.describe_stop().is_some() => {
            Cell::toned(Tone::Busy, "stopped")
        }
        Some(MemberState::OutOfService) => Cell::toned(Tone::Busy, "changing"),
        Some(MemberState::Failing) => Cell::toned(Tone::Bad, "failing"),
        Some(MemberState::Unobserved | MemberState::Unknown) => {
            Cell::toned(Tone::Busy, "unknown")
        }
        // The pod has no member yet.
        None if has_fault => Cell::toned(Tone::Bad, "failing"),
        None => Cell::toned(Tone::Busy, "changing"),
    }
}

fn restarts(status: &ServiceStatus, pod: &PodStatus) -> Option<String> {
    let member = pod.member.as_ref()?;
    Some(match member.last_restart_ms {
        Some(at) if member.restarts > 0 => {
            let age = format_duration(status.at_ms.saturating_sub(at));
            format!("{} ({age} ago)", member.restarts)
        }
        _ => member.restarts.to_string(),
    })
}

/// Returns a suffix such as " (for 45 s; replacement in 5 min)": how long the member has been out
/// of service, and what the scheduler does next.
fn timing_suffix(status: &ServiceStatus, pod: &PodStatus) -> String {
    let now = status.at_ms;
    let mut parts = Vec::new();
    let since = pod.member.as_ref().and_then(|member| member.since_ms);
    if let Some(since) = since.or(pod.down_since_ms).filter(|since| *since < now) {
        parts.push(format!(
            "for {}",
            format_duration(now.saturating_sub(since))
        ));
    }
    for (at, event) in [
        (pod.failures.retry_at_ms, "next launch"),
        (pod.replaced_from_ms, "replacement"),
    ] {
        if let Some(at) = at.filter(|at| *at > now) {
            parts.push(format!("{event} in {}", format_duration(at - now)));
        }
    }
    if parts.is_empty() {
        return String::new();
    }
    format!(" ({})", parts.join("; "))
}
