//! The first page: how safe the cluster is, what is under way, and where the members are.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;
use etcd_api::routes::Who;
use etcd_api::status::Waiting;
use etcd_api::summary::{Safety, Summary};
use etcd_api::{Event, ServiceStatus};
use maud::{Markup, html};

use super::actions::button;
use super::document::Frame;
use super::quantities::{moment, since, with_code};
use super::{clients, events, findings, members, next_step, plans, plots};
use crate::api::{ApiState, doctor, status};
use crate::controllers::workers::Backups;
use crate::state::published::Published;

/// The event loop looks at everything every five seconds.
const LOOKS_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn show(
    State(state): State<ApiState>,
    Extension(scope): Extension<Who>,
    asked: HeaderMap,
) -> Response {
    let published = state.published();
    let status = status::whole(&state);
    let summary = status.summary();
    let report = doctor::report(&state);
    let events = events::newest(&state.events);
    let (span, plots) =
        plots::all(&state.history.up_to(&published), &events, status.at_ms);
    let content = html! {
        (safety(&summary, &status, &state.backups, &report, scope))
        (hangs(&published))
        section aria-labelledby="now" {
            h2 #now { "Now" }
            (under_way(&summary, &status, &events))
        }
        section aria-labelledby="members" {
            h2 #members { "Members" }
            (members::all(&published, &status, scope))
            div.actions {
                (button(scope, "back-up", "", "Back up"))
                (button(scope, "defragment", "", "Defragment all"))
                (button(scope, "start", "rolling-restart", "Restart all"))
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
            (events::list(&events, &events::Wanted::default(), events::MANY, status.at_ms))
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
    report: &etcd_api::doctor::DoctorReport,
    scope: Who,
) -> Markup {
    let (tone, word) = match summary.safety {
        Safety::Safe => ("good", "Healthy"),
        Safety::AtRisk => ("busy", "At risk"),
        Safety::Down => ("bad", "Down"),
    };
    let backup = match (status.newest_backup_at_ms, backups.is_newest_verified()) {
        (None, _) => "no backup yet".to_owned(),
        (Some(at), verified) => {
            let verified = match verified {
                Some(true) => ", verified",
                Some(false) => ", which cannot be restored",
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
            @if let Some(step) = status.next_step() { (next_step::shown(&step, scope)) }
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
fn under_way(summary: &Summary, status: &ServiceStatus, events: &[Arc<Event>]) -> Markup {
    let of_service = status.waiting.iter().map(|waiting| (None, waiting));
    let pods = status.pods.iter();
    let of_pods = pods.filter_map(|pod| Some((Some(&*pod.name), pod.waiting.as_ref()?)));
    let waiting: Vec<(Option<&str>, &Waiting)> = of_service.chain(of_pods).collect();
    let mut warnings = status.warnings_in_short("`dcos-etcd status --verbose`");
    // Each member raises its own alarm for the same full database.
    let mut is_shown = waiting.iter().any(|(_, it)| it.code == "no_space");
    warnings.retain(|it| {
        !it.starts_with("alarm NOSPACE") || !std::mem::replace(&mut is_shown, true)
    });
    html! {
        @if let Some(activity) = &summary.activity { p.activity { (activity) } }
        @if waiting.is_empty() && summary.activity.is_none() {
            p { "Nothing is in progress, and nothing waits." }
        }
        ul.waiting {
            @for (pod, reason) in waiting {
                li {
                    @if let Some(pod) = pod {
                        a href={ "pod?name=" (pod) } { (pod) } ": "
                    }
                    (with_code(&reason.text))
                    @if let Some(at) = events::waits_since(events, pod, &reason.code) {
                        span.faint {
                            " since " (moment(at, status.at_ms))
                            " (" (since(at, status.at_ms)) ")"
                        }
                    }
                }
            }
        }
        @if !warnings.is_empty() {
            details open {
                summary { "Warnings" }
                ul.warnings { @for warning in &warnings { li { (with_code(warning)) } } }
            }
        }
    }
}
