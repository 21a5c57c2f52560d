//! `/v1/events`: the list of what happened, and the same as it happens.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::IntoResponse;
use axum::response::sse::{self, KeepAlive, Sse};
use etcd_api::events::{Event, EventList, Missed};
use etcd_api::requests::service::ListEvents;
use etcd_api::requests::web_ui::PageNews;
use etcd_launch::SlotName;
use futures_util::{Stream, StreamExt, stream};

use super::refusal::{Answer, Refusal};
use super::{ApiState, Authorized, answer};
use crate::telemetry::events::{EVENTS_KEPT, Follower, Page};

/// Often enough for proxies, which give up on silent connections after a minute
/// as a rule, as our own listener does.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(15);

/// Of the standard for server-sent events: the last one that a reader has had
/// before its connection broke.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// Tells nginx, and so DC/OS' Admin Router, not to hold events back.
const NO_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The name of the server-sent event for missed events.
const MISSED: &str = "missed";

pub(crate) async fn events(
    Authorized(wanted): Authorized<ListEvents>,
    State(state): State<ApiState>,
    headers: HeaderMap,
) -> Answer {
    let pod = wanted.pod.as_deref().map(str::parse::<SlotName>);
    let pod = pod.transpose();
    let pod = pod.map_err(|error| Refusal::BadRequest(error.to_string()))?;
    let pod = pod.map(|pod| pod.to_string());
    if !follows(&wanted, &headers) {
        let page = state.events.after(wanted.since, EVENTS_KEPT);
        return Ok(answer::ok(&list(page, pod)));
    }
    // A reader that comes back still has its first query in the URL.
    let after = last_event_id(&headers)?.or(wanted.since);
    stream_to(state.events.follow(after), pod, state)
}

/// Tells a page that something has changed.
pub(crate) async fn news(
    _: Authorized<PageNews>,
    State(state): State<ApiState>,
) -> Answer {
    stream_to(state.events.follow_if_quiet(), None, state)
}

fn follows(wanted: &ListEvents, headers: &HeaderMap) -> bool {
    let accepts = headers
        .get_all(header::ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.contains("text/event-stream"));
    wanted.follow.unwrap_or(accepts)
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    let given = headers.get(LAST_EVENT_ID).filter(|value| !value.is_empty());
    let number = |value: &HeaderValue| value.to_str().ok()?.trim().parse().ok();
    let number = given.map(|value| number(value).ok_or(Refusal::BadLastEventId));
    number.transpose()
}

fn is_about(event: &Event, pod: Option<&String>) -> bool {
    pod.is_none() || event.pod.as_ref() == pod
}

fn list(page: Page, pod: Option<String>) -> EventList {
    EventList {
        events: page
            .events
            .iter()
            .filter(|event| is_about(event, pod.as_ref()))
            .map(|event| Event::clone(event))
            .collect(),
        oldest: page.oldest,
        newest: page.newest,
        missed: page.missed,
    }
}

fn stream_to(follower: Option<Follower>, pod: Option<String>, state: ApiState) -> Answer {
    let follower = follower.ok_or(Refusal::TooManyFollowers)?;
    // A scheduler that stops waits for requests under way, and this one never ends.
    let stops = async move { state.commands.closed().await };
    let keep_alive = KeepAlive::new().interval(SIGN_OF_LIFE_EVERY);
    let events = Sse::new(sent(follower, pod).take_until(stops)).keep_alive(keep_alive);
    let headers = [(NO_BUFFERING, HeaderValue::from_static("no"))];
    Ok((headers, events).into_response())
}

/// Reads the next events only after the client has received the last ones.
fn sent(
    follower: Follower,
    pod: Option<String>,
) -> impl Stream<Item = Result<sse::Event, !>> {
    stream::unfold((follower, pod), |(mut follower, pod)| async move {
        let before = follower.newest_sequence();
        let page = follower.next().await;
        let missed = before.filter(|_| page.missed).map(|after| Missed {
            after,
            next: page.events.first().map(|event| event.sequence),
        });
        let missed = missed.into_iter().filter_map(|missed| {
            sse::Event::default().event(MISSED).json_data(missed).ok()
        });
        let events: Vec<sse::Event> = page
            .events
            .iter()
            .filter(|event| is_about(event, pod.as_ref()))
            .filter_map(|event| {
                let numbered = sse::Event::default().id(event.sequence.to_string());
                numbered.json_data(event.as_ref()).ok()
            })
            .collect();
        let events: Vec<_> = missed.chain(events).map(Ok).collect();
        Some((stream::iter(events), (follower, pod)))
    })
    .flatten()
}
