//! The web UI's start page: the cluster's health, the work in progress, and the members.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;
use etcd_api::next_step::most_urgent;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::OverviewPage;
use etcd_api::summary::{Safety, Summary, notice_text};
use etcd_api::{Event, ServiceStatus};
use etcd_conditions::{Code, Condition, Severity, Subject, Verdict, capitalized};
use maud::{Html, html};

use super::actions::button;
use super::document::PageLayout;
use super::operations::Operations;
use super::quantities::{format_elapsed, timestamp, with_code};
use super::remedies::RemedyRenderer;
use super::{clients, events, findings, members, next_step, plans, plots};
use crate::api::{ApiState, Authorized, doctor, status};
use crate::state::published::Published;
use etcd_backup_service::BackupService;

/// The age of the published state beyond which the page warns that it is stale. The event loop
/// normally publishes every five seconds.
const STALENESS_THRESHOLD: Duration = Duration::from_secs(20);

/// The number of lines in the overview's event list.
const MAX_EVENT_LINES: usize = 20;

pub(super) async fn show(
    _: Authorized<OverviewPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    let published = state.published();
    let status = status::whole(&state);
    let mut summary = status.summary();
    let mut conditions = status.conditions.clone();
    let first_line = status.first_line();
    let outage = conditions
        .iter()
        .find(|condition| next_step::is_headline(condition));
    let headline_condition = outage.cloned().or(first_line.condition);
    if let Some(condition) = &headline_condition {
        summary.health = condition.statement();
    } else if !first_line.reason.is_empty() {
        summary.health = capitalized(first_line.reason);
    }
    summary.activity = first_line.activity;
    // Leave current faults and waiting reasons out of the production check, since the section "Now"
    // shows them.
    conditions.retain(|condition| !condition.is_work_or_health());
    let report = DoctorReport::from_conditions(conditions, doctor::CLI_NAME);
    let mut remedies = RemedyRenderer::default();
    let events = events::newest_first(&state.events);
    let operations = Operations::collect_recent(&state, &published, scope);
    let (plots_heading, plots) = plots::render(
        &state.history.samples_up_to(&published),
        &events,
        status.at_ms,
    );
    let content = html! {
        (health_header(&summary, &status, &state.backups, &report, &mut remedies, scope))
        (stale_warning(&published))
        section aria-labelledby="now" {
            h2 #now { "Now" }
            (current_activity(&summary, headline_condition.as_ref(), &status, &events, &operations, &mut remedies))
        }
        section aria-labelledby="members" {
            h2 #members { "Members" }
            (members::render(&published, &status, scope))
            div.actions {
                @if members::can_stop_members(&status) {
                    (button(scope, "back-up", "", "Back up"))
                    (button(scope, "defragment", "", "Defragment all"))
                    (button(scope, "start", "rolling-restart", "Restart all"))
                }
            }
        }
        (clients::endpoints(&state, &published))
        section aria-labelledby="plans" {
            h2 #plans { "Plans" }
            (plans::render(&published, scope))
        }
        section aria-labelledby="history" {
            h2 #history { (plots_heading) }
            (plots)
        }
        section aria-labelledby="events" {
            h2 #events { "Events" }
            (events::list(&events, &events::EventFilter::default(), MAX_EVENT_LINES, status.at_ms))
        }
    };
    let layout = PageLayout {
        tab: "./",
        service: &status.service,
        title: &format!("{}: {}", status.service, summary.health),
        scope,
        observed_at_ms: Some(status.at_ms),
    };
    layout.respond(&request_headers, &content)
}

/// Renders the header: the verdict, the headline, the age of the last backup, and the next step.
fn health_header(
    summary: &Summary,
    status: &ServiceStatus,
    backups: &BackupService,
    report: &DoctorReport,
    remedies: &mut RemedyRenderer,
    scope: Scope,
) -> Html {
    let conditions = &status.conditions;
    let is_safe = summary.safety == Safety::Safe
        && status
            .notices()
            .iter()
            .all(|notice| notice.severity < Severity::Serious);
    let (css_class, verdict_label) = match Verdict::from_conditions(conditions) {
        Verdict::Down if status.describe_stop().is_some() => ("idle", "Stopped"),
        Verdict::Healthy if is_safe => ("good", "Healthy"),
        Verdict::Healthy => ("busy", "At risk"),
        Verdict::Degraded => ("busy", "Degraded"),
        Verdict::Changing => ("busy", "Changing"),
        Verdict::Attention => ("busy", "Needs attention"),
        Verdict::Down => ("bad", "Down"),
    };
    let backup = match (
        status.newest_backup_at_ms,
        backups.facts().is_newest_verified(),
    ) {
        (None, Some(false)) if status.was_restored() => {
            "no usable backup since the restore".to_owned()
        }
        (None, Some(false)) => "no backup that can be restored".to_owned(),
        (None, _) if status.was_restored() => "no backup since the restore".to_owned(),
        (None, _) => "no backup yet".to_owned(),
        (Some(at), verified) => {
            let verified = match verified {
                Some(true) => ", verified",
                Some(false) => ", a newer one cannot be restored",
                None => "",
            };
            format!(
                "last backup {} ago{verified}",
                format_elapsed(at, status.at_ms)
            )
        }
    };
    html! {
        header class={ "safety " (css_class) } {
            p.mark { (verdict_label) }
            h1 role="status" { (summary.health) "; " (backup) }
            @if let Some(point) = status.recovery_point_ms {
                p { "Continuous backup: RPO " (format_elapsed(point, status.at_ms)) " (the writes that are lost if all members fail)." }
            }
            @if let Some(condition) = most_urgent(conditions) { (next_step::render(condition, remedies, scope)) }
            (findings::render(report))
        }
    }
}

/// Renders a warning that the page is out of date, if the event loop has published nothing
/// recently.
fn stale_warning(published: &Published) -> Html {
    let state_age = published.taken.elapsed();
    html! {
        @if state_age > STALENESS_THRESHOLD {
            p.trouble role="alert" {
                "The scheduler last looked at the service " (state_age.as_secs()) " s ago. What follows \
                 is from then. See the scheduler's log."
            }
        }
    }
}

/// Renders the section "Now": the current activity, faults, waiting reasons, operations and
/// warnings.
fn current_activity(
    summary: &Summary,
    headline_condition: Option<&Condition>,
    status: &ServiceStatus,
    events: &[Arc<Event>],
    operations: &Operations,
    remedies: &mut RemedyRenderer,
) -> Html {
    let conditions = distinct_conditions(status);
    let warnings = status.notices();
    html! {
        @if let Some(activity) = &summary.activity { p.activity { (activity) } }
        @if conditions.is_empty() && summary.activity.is_none() && !operations.has_running() {
            p { "Nothing is in progress, and nothing waits." }
        }
        ul.waiting {
            @for condition in &conditions { (list_item(condition, Some(condition) == headline_condition, status, events, remedies)) }
        }
        (operations.render(status.at_ms))
        @if !warnings.is_empty() {
            details open {
                summary { "Warnings" }
                ul.warnings {
                    @for warning in &warnings {
                        li { (severity(warning)) (with_code(&notice_text(warning, "`dcos-etcd status --verbose`"))) }
                    }
                }
            }
        }
    }
}

/// Returns the faults followed by the waiting reasons, without the conditions that only repeat the
/// cause of another.
fn distinct_conditions(status: &ServiceStatus) -> Vec<Condition> {
    let (faults, waits) = status.faults_and_waits();
    let mut all = [faults, waits].concat();
    // Include the condition behind the next step. It may be a slow start, which is neither a fault
    // nor a waiting reason.
    if let Some(next) = most_urgent(&status.conditions)
        && !all.contains(next)
    {
        all.push(next.clone());
    }
    let has_probe_error = |condition: &Condition| {
        let name = condition.subject.to_string();
        status
            .pods
            .iter()
            .any(|pod| pod.name == name && pod.probe_error.is_some())
    };
    let repeats = |condition: &Condition, other: &Condition| match condition.code {
        // If the member answers probes, its fault already gives the same cause. If it does not,
        // `NotHealthy` stays, because only this condition has the probe's error.
        Code::NotHealthy => {
            other.is_fault()
                && other.code != condition.code
                && other.subject == condition.subject
                && !has_probe_error(condition)
        }
        // Each pod that waits for a paused plan repeats the plan's cause.
        Code::Interrupted => {
            condition.pod().is_some()
                && other.pod().is_none()
                && other.cause == condition.cause
        }
        // A failed update plan repeats the cause of the pod on which it failed.
        Code::UpdateFailed => {
            condition.pod().is_none()
                && other.pod().is_some()
                && other.code == condition.code
        }
        _ => false,
    };
    let distinct = all
        .iter()
        .filter(|condition| !all.iter().any(|other| repeats(condition, other)));
    distinct.cloned().collect()
}

fn severity(condition: &Condition) -> Html {
    let css_class = match condition.severity {
        Severity::Info => return html! {},
        Severity::Warning => "busy",
        Severity::Serious => "serious",
    };
    html! { span class={ "mark " (css_class) } { (condition.severity.name()) } " " }
}

fn list_item(
    condition: &Condition,
    is_in_headline: bool,
    status: &ServiceStatus,
    events: &[Arc<Event>],
    remedies: &mut RemedyRenderer,
) -> Html {
    let now_ms = status.at_ms;
    let name = condition.code.name().replace('_', " ");
    let cause = if is_in_headline {
        &name
    } else {
        condition.cause.trim_end_matches('.')
    };
    let pod = condition.pod().map(|pod| pod.to_string());
    html! {
        li {
            (severity(condition))
            @if let Some(pod) = &pod {
                @if status.pods.iter().any(|known| known.name == *pod) { a href={ "pod?name=" (pod) } { (pod) } } @else { (pod) }
                ": "
            } @else if let Subject::Plan(_) = &condition.subject {
                (condition.subject) ": "
            }
            (with_code(cause))
            @if let Some(advice) = remedies.render(&condition.remedies) { ". " (advice) }
            @if let Some(at) = events::waits_since(events, pod.as_deref(), condition.code.name()) {
                span.faint { " since " (timestamp(at, now_ms)) " (" (format_elapsed(at, now_ms)) ")" }
            }
        }
    }
}
