//! The web UI's event list, newest first. An operator request and the events that it caused form
//! one expandable line.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Extension, State};
use axum::http::HeaderMap;
use axum::response::Response;
use etcd_api::requests::Scope;
use etcd_api::requests::web_ui::EventsPage;
use etcd_api::{Event, What};
use maud::{Html, html};

use super::document::PageLayout;
use super::quantities::{format_elapsed, timestamp, with_code};
use crate::api::{ApiState, Authorized};
use crate::telemetry::events::{EVENTS_KEPT, EventLog};

/// The number of events on one page.
const EVENTS_PER_PAGE: usize = 200;

/// A filter for the event list.
#[derive(Default)]
pub(super) struct EventFilter {
    /// Show only lines whose first event has a lower sequence number than this.
    before: Option<u64>,
    /// Show only the events of this pod, including those of its leaving member.
    pod: Option<String>,
}

impl EventFilter {
    pub(super) fn of_pod(name: &str) -> Self {
        let pod = Some(name.to_owned());
        EventFilter { before: None, pod }
    }

    fn matches(&self, event: &Event) -> bool {
        let pod_name = |name: &str| name.trim_end_matches("-leaving").to_owned();
        let filtered_pod = self.pod.as_deref().map(pod_name);
        filtered_pod.is_none() || event.pod.as_deref().map(pod_name) == filtered_pod
    }
}

/// One line of the event list: an event, and the events that it caused, oldest first.
struct Line<'a> {
    event: &'a Event,
    caused_events: Vec<&'a Event>,
}

/// All events that are kept, the newest first.
pub(super) fn newest_first(log: &EventLog) -> Vec<Arc<Event>> {
    let mut events = log.after(None, EVENTS_KEPT).events;
    events.reverse();
    events
}

/// Returns when the pod, or the service for `None`, began to wait for the reason `code`, in
/// milliseconds. Returns `None` if its latest waiting reason is a different one. `events` must be
/// ordered newest first.
pub(super) fn waits_since(
    events: &[Arc<Event>],
    pod: Option<&str>,
    code: &str,
) -> Option<u64> {
    let mut changes = events.iter().filter_map(|event| match &event.what {
        What::WaitingChanged { code } if event.pod.as_deref() == pod => {
            Some((code.as_deref(), event.at_ms))
        }
        _ => None,
    });
    let (newest, at_ms) = changes.next()?;
    (newest == Some(code)).then_some(at_ms)
}

/// Serves the page behind the button "Older events".
pub(super) async fn show_older(
    Authorized(EventsPage { before, pod }): Authorized<EventsPage>,
    State(state): State<ApiState>,
    Extension(scope): Extension<Scope>,
    request_headers: HeaderMap,
) -> Response {
    let filter = EventFilter { before, pod };
    let published = state.published();
    let content = html! {
        h1 { "Older events" @if let Some(pod) = &filter.pod { " of " (pod) } }
        (list(&newest_first(&state.events), &filter, EVENTS_PER_PAGE, published.at.0))
    };
    let layout = PageLayout {
        tab: "./",
        service: &published.target.service,
        title: "Older events",
        scope,
        observed_at_ms: None,
    };
    layout.respond(&request_headers, &content)
}

/// Renders the newest lines, until there are `max_lines` of them or they contain [`EVENTS_PER_PAGE`] events.
/// The events of one request are never split across pages.
pub(super) fn list(
    events: &[Arc<Event>],
    filter: &EventFilter,
    max_lines: usize,
    now_ms: u64,
) -> Html {
    let lines = group_into_lines(events, filter);
    let mut count = 0;
    let fits_on_page = |line: &&Line<'_>| {
        let fits_on_page = count < EVENTS_PER_PAGE;
        count += 1 + line.caused_events.len();
        fits_on_page
    };
    let visible_lines: Vec<&Line<'_>> = lines
        .iter()
        .take(max_lines)
        .take_while(fits_on_page)
        .collect();
    let has_older_lines = visible_lines.len() < lines.len();
    let last_line_before_older = if has_older_lines {
        visible_lines.last()
    } else {
        None
    };
    html! {
        @if visible_lines.is_empty() {
            p.faint { "No event is known." }
        } @else {
            ol.events { @for line in &visible_lines { (render_line(line, now_ms)) } }
        }
        @if let Some(last) = last_line_before_older {
            form.action action="events" {
                input type="hidden" name="before" value=(last.event.sequence);
                @if let Some(pod) = &filter.pod { input type="hidden" name="pod" value=(pod); }
                button.plain { "Older events" }
            }
        }
    }
}

/// Groups events under the requests that caused them. Both `events` and the result are ordered
/// newest first. An event whose request has dropped out of the log gets a line of its own.
fn group_into_lines<'a>(events: &'a [Arc<Event>], filter: &EventFilter) -> Vec<Line<'a>> {
    let mut lines: BTreeMap<u64, Line<'a>> = BTreeMap::new();
    for event in events.iter().rev() {
        match event.follows.and_then(|request| lines.get_mut(&request)) {
            Some(line) if filter.matches(event) => line.caused_events.push(event),
            Some(_) => {}
            None => {
                let led_to = Vec::new();
                lines.insert(
                    event.sequence,
                    Line {
                        event,
                        caused_events: led_to,
                    },
                );
            }
        }
    }
    let is_wanted = |line: &Line<'_>| {
        filter.before.is_none_or(|it| line.event.sequence < it)
            && (filter.matches(line.event) || !line.caused_events.is_empty())
    };
    lines.into_values().rev().filter(is_wanted).collect()
}

/// Renders one line of the event list. The page's script uses the line's `id` to keep it expanded
/// when newer lines arrive.
fn render_line(
    Line {
        event,
        caused_events: led_to,
    }: &Line<'_>,
    now_ms: u64,
) -> Html {
    html! {
        li id={ "event-" (event.sequence) } {
            @match led_to.last() {
                None => div.event { (render_event(event, now_ms, &html! {})) },
                Some(last) => details {
                    @let plural = if led_to.len() == 1 { "" } else { "s" };
                    summary.event {
                        (render_event(event, now_ms, &html! {
                            " " span.mark.idle.opens {
                                (led_to.len()) " event" (plural) " in " (format_elapsed(event.at_ms, last.at_ms))
                            }
                        }))
                    }
                    ol { @for event in led_to { li.event { (render_event(event, now_ms, &html! {})) } } }
                },
            }
        }
    }
}

fn render_event(event: &Event, now_ms: u64, suffix: &Html) -> Html {
    let by = match event.follows {
        Some(_) => None,
        None => event.asked_by.as_ref(),
    };
    html! {
        (timestamp(event.at_ms, now_ms))
        span {
            (event.text)
            @if let Some(by) = by { span.by { " by " (by) } }
            (suffix)
            @if let Some(why) = &event.why { span.faint.below { (with_code(why)) } }
        }
    }
}
