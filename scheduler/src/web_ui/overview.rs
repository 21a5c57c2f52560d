//! The first page: how safe the cluster is, what is under way, and where the members are.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;
use etcd_api::doctor::DoctorReport;
use etcd_api::next_step::most_urgent;
use etcd_api::routes::Who;
use etcd_api::summary::{Safety, Summary, notice_text};
use etcd_api::{Event, ServiceStatus};
use etcd_conditions::{Condition, Severity, Subject, Verdict};
use maud::{Markup, html};

use super::actions::button;
use super::document::Frame;
use super::quantities::{moment, since, with_code};
use super::remedies::Remedies;
use super::{clients, events, findings, members, next_step, plans, plots};
use crate::api::{ApiState, doctor, status};
use crate::controllers::workers::Backups;
use crate::state::published::Published;

/// The event loop looks at everything every five seconds.
const LOOKS_WITHIN: Duration = Duration::from_secs(20);

/// Lines of events on the overview.
const NEWEST_EVENTS: usize = 20;

pub(super) async fn show(
    State(state): State<ApiState>,
    Extension(scope): Extension<Who>,
    asked: HeaderMap,
) -> Response {
    let published = state.published();
    let status = status::whole(&state);
    let mut summary = status.summary();
    let mut conditions = status.all_conditions().into_owned();
    if let Some(outage) = conditions
        .iter()
        .find(|condition| next_step::is_headline(condition))
    {
        summary.health = outage.statement();
    }
    // The faults are under "Now".
    conditions.retain(|condition| !condition.is_current());
    let report = DoctorReport::of(conditions, doctor::CLI);
    let mut remedies = Remedies::default();
    let events = events::newest(&state.events);
    let (span, plots) =
        plots::all(&state.history.up_to(&published), &events, status.at_ms);
    let content = html! {
        (safety(&summary, &status, &state.backups, &report, &mut remedies, scope))
        (hangs(&published))
        section aria-labelledby="now" {
            h2 #now { "Now" }
            (under_way(&summary, &status, &events, &mut remedies))
        }
        section aria-labelledby="members" {
            h2 #members { "Members" }
            (members::all(&published, &status, scope))
            div.actions {
                (button(scope, "back-up", "", "Back up"))
                @if members::can_stop_members(&status) {
                    (button(scope, "defragment", "", "Defragment all"))
                    (button(scope, "start", "rolling-restart", "Restart all"))
                }
            }
        }
        (clients::endpoints(&state, &published))
        section aria-labelledby="plans" {
            h2 #plans { "Plans" }
            (plans::all(&published, scope))
        }
        section aria-labelledby="history" {
            h2 #history { (span) }
            (plots)
        }
        section aria-labelledby="events" {
            h2 #events { "Events" }
            (events::list(&events, &events::Wanted::default(), NEWEST_EVENTS, status.at_ms))
        }
    };
    let frame = Frame {
        tab: "./",
        service: &status.service,
        title: &format!("{}: {}", status.service, summary.health),
        scope,
        seen_ms: Some(status.at_ms),
    };
    frame.around(&asked, &content)
}

/// The sentence on top, and what to do about it.
fn safety(
    summary: &Summary,
    status: &ServiceStatus,
    backups: &Backups,
    report: &DoctorReport,
    remedies: &mut Remedies,
    scope: Who,
) -> Markup {
    let conditions = status.all_conditions();
    let is_safe = summary.safety == Safety::Safe
        && status
            .notices()
            .iter()
            .all(|notice| notice.severity < Severity::Serious);
    let (tone, word) = match Verdict::of(&conditions) {
        Verdict::Healthy if is_safe => ("good", "Healthy"),
        Verdict::Healthy => ("busy", "At risk"),
        Verdict::Degraded => ("busy", "Degraded"),
        Verdict::Changing => ("busy", "Changing"),
        Verdict::Attention => ("busy", "Needs attention"),
        Verdict::Down => ("bad", "Down"),
    };
    let backup = match (status.newest_backup_at_ms, backups.is_newest_verified()) {
        (None, Some(false)) => "no backup that can be restored".to_owned(),
        (None, _) if status.was_restored() => "no backup since the restore".to_owned(),
        (None, _) => "no backup yet".to_owned(),
        (Some(at), verified) => {
            let verified = match verified {
                Some(true) => ", verified",
                Some(false) => ", a newer one cannot be restored",
                None => "",
            };
            format!("last backup {} ago{verified}", since(at, status.at_ms))
        }
    };
    html! {
        header class={ "safety " (tone) } {
            p.mark { (word) }
            h1 role="status" { (summary.health) "; " (backup) }
            @if let Some(point) = status.recovery_point_ms {
                p { "Continuous backup: RPO " (since(point, status.at_ms)) " (the writes that are lost if all members fail)." }
            }
            @if let Some(condition) = most_urgent(&conditions) { (next_step::shown(condition, remedies, scope)) }
            (findings::all(report))
        }
    }
}

/// What is shown may be old, if the event loop hangs.
fn hangs(published: &Published) -> Markup {
    let silent = published.taken.elapsed();
    html! {
        @if silent > LOOKS_WITHIN {
            p.trouble role="alert" {
                "The scheduler last looked at the service " (silent.as_secs()) " s ago. What follows \
                 is from then. See the scheduler's log."
            }
        }
    }
}

/// What the scheduler does, and what is waited for since when.
fn under_way(
    summary: &Summary,
    status: &ServiceStatus,
    events: &[Arc<Event>],
    remedies: &mut Remedies,
) -> Markup {
    let (faults, waits) = status.faults_and_waits();
    let warnings = status.notices();
    html! {
        @if let Some(activity) = &summary.activity { p.activity { (activity) } }
        @if faults.is_empty() && waits.is_empty() && summary.activity.is_none() {
            p { "Nothing is in progress, and nothing waits." }
        }
        ul.waiting {
            @for condition in faults.iter().chain(&waits) { (list_item(condition, status, events, remedies)) }
        }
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

fn severity(condition: &Condition) -> Markup {
    let tone = match condition.severity {
        Severity::Info => return html! {},
        Severity::Warning => "busy",
        Severity::Serious => "serious",
    };
    html! { span class={ "mark " (tone) } { (condition.severity.name()) } " " }
}

fn list_item(
    condition: &Condition,
    status: &ServiceStatus,
    events: &[Arc<Event>],
    remedies: &mut Remedies,
) -> Markup {
    let now_ms = status.at_ms;
    let cause = if next_step::is_headline(condition) {
        "no quorum"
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
            @if let Some(advice) = remedies.render(condition) { ". " (advice) }
            @if let Some(at) = events::waits_since(events, pod.as_deref(), condition.code.name()) {
                span.faint { " since " (moment(at, now_ms)) " (" (since(at, now_ms)) ")" }
            }
        }
    }
}
