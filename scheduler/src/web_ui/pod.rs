//! The web UI's page for one pod: its waiting reason, actions, events, details and log.

use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use etcd_api::Event;
use etcd_api::ServiceStatus;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::PodPage;
use etcd_api::status::PodStatus;
use etcd_conditions::Pod;
use maud::{Html, html};

use super::actions::button;
use super::document::PageLayout;
use super::quantities::{bytes, timestamp, with_code};
use super::{events, log, members};
use crate::api::{ApiState, Authorized, logs, status};
use crate::state::published::Published;

/// The number of lines in the pod's event list. It is small so that the details and the log stay
/// near the top.
const MAX_EVENT_LINES: usize = 12;

pub(super) async fn show(
    Authorized(PodPage { name }): Authorized<PodPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    // Fetch the log first, so that the state that is read afterwards is still current when the page
    // is rendered.
    let lines = logs::last_lines_for_web_ui(&state, &name).await;
    let published = state.published();
    let status = status::whole(&state);
    let events = events::newest_first(&state.events);
    let event_filter = events::EventFilter::of_pod(&name);
    let layout = PageLayout {
        tab: "./",
        service: &status.service,
        title: &format!("{}: {name}", status.service),
        scope,
        observed_at_ms: Some(status.at_ms),
    };
    let Some(pod) = status.pods.iter().find(|pod| pod.name == name) else {
        let content = no_such_pod(&name, &events);
        // Ignore the request's `If-None-Match`, or a 304 without a body would be sent as an empty
        // 404.
        return (
            StatusCode::NOT_FOUND,
            layout.respond(&HeaderMap::new(), &content),
        )
            .into_response();
    };
    let content = html! {
        h1 { (pod.name) }
        p { (members::role(pod)) " " (members::health_badge(pod)) }
        @if let Some(waiting) = &pod.waiting { p.why { (with_code(&waiting.text)) } }
        (actions(&published, pod, scope))
        section aria-labelledby="events" {
            h2 #events { "Events" }
            (events::list(&events, &event_filter, MAX_EVENT_LINES, status.at_ms))
        }
        section aria-labelledby="facts" {
            h2 #facts { "Facts" }
            (pod_details(&published, &status, pod))
        }
        section aria-labelledby="log" {
            h2 #log { "Last lines of etcd" }
            (log::last_lines(&lines))
        }
    };
    layout.respond(&request_headers, &content)
}

/// Renders the action buttons of a pod. The slot of a leaving member has none.
fn actions(published: &Published, pod: &PodStatus, scope: Scope) -> Html {
    let mut pods = published.state.slots().iter();
    let slot = pods.find(|(index, _)| index.to_string() == pod.name);
    let Some((index, slot)) = slot.filter(|(index, _)| !index.is_leaving()) else {
        return html! {};
    };
    let is_being_replaced =
        slot.is_to_be_replaced() || published.state.slots().has(index.leaving());
    let action_button = |action, label| button(scope, action, &pod.name, label);
    html! {
        div.actions {
            (action_button("restart", "Restart"))
            @match is_being_replaced {
                true => (action_button("keep", "Keep the old member")),
                false => { (action_button("replace", "Replace")) (action_button("reset", "Reset")) }
            }
            @match slot.paused().is_some() {
                true => (action_button("resume", "Resume")),
                false => (action_button("pause", "Pause")),
            }
            (action_button("defragment", "Defragment"))
        }
    }
}

/// Renders the page for a pod that has left the cluster or never existed.
fn no_such_pod(name: &str, events: &[Arc<Event>]) -> Html {
    let has_events = events
        .iter()
        .any(|event| event.pod.as_deref() == Some(name));
    let has_left =
        has_events || Pod::try_from(name.to_owned()).is_ok_and(|pod| pod.0.is_leaving());
    html! {
        @if has_left { h1 { (name) ": the member has left" } } @else { h1 { "Pod " (name) " not found" } }
        p { "The events on the " a href="./" { "overview" } " tell what became of a pod that has left." }
    }
}

fn pod_details(published: &Published, status: &ServiceStatus, pod: &PodStatus) -> Html {
    let row = |name: &str, value: Option<Html>| {
        html! {
            @if let Some(value) = value { dt { (name) } dd { (value) } }
        }
    };
    let text = |value: &Option<String>| value.as_ref().map(|it| html! { (it) });
    let code = |value: &Option<String>| value.as_ref().map(|it| html! { code { (it) } });
    let size = pod.db_size_bytes;
    let needs = published.state.slots().iter();
    let needs = needs.filter(|(index, _)| index.to_string() == pod.name);
    let needs = needs.filter_map(|(_, pod)| Some(pod.placement()?.needs));
    let days = members::certificate_days(published, pod);
    let failures = &pod.failures;
    html! {
        dl.facts {
            (row("Agent", text(&pod.host)))
            (row("Client URL", code(&pod.client_url)))
            (row("Member", code(&pod.member_id)))
            (row("etcd", text(&pod.etcd_version)))
            (row("Database", size.map(|it| members::database_size_bar(it, pod.db_quota_bytes))))
            (row("Free on its disk", pod.disk_free_bytes.map(|it| html! { (bytes(it)) })))
            (row("Log", members::lag(status, pod).map(|it| html! { (it) })))
            (row("Certificate", days.map(|it| html! { (it) " days left" })))
            @for needs in needs {
                dt { "Resources" }
                dd {
                    (needs.cpus.0 as f64 / 1000.0) " CPU, " (needs.mem.0) " MB of memory, "
                    (needs.volume.0) " MB of disk"
                }
            }
            (row("Task", code(&pod.task_id)))
            (row("State in Mesos", text(&pod.task_state)))
            (row("Executor", text(&pod.executor)))
            (row("No answer", text(&pod.probe_error)))
            (row("Down since", pod.down_since_ms.map(|it| timestamp(it, status.at_ms))))
            (row("Replaced from", pod.replaced_from_ms.map(|it| timestamp(it, status.at_ms))))
            @if failures.in_a_row > 0 {
                dt { "Failed launches" }
                dd {
                    (failures.in_a_row) " in a row"
                    @if let Some(last) = &failures.last { ": " (last) }
                }
            }
        }
    }
}
