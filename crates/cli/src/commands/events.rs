//! `events`: lists events, or follows them.

use std::pin::pin;
use std::time::{Duration, Instant};

use clap::Args;
use etcd_api::events::{Event, EventList, What};
use etcd_api::requests::service::ListEvents;
use futures_util::StreamExt;
use reqwest::Response;
use reqwest::header::{ACCEPT, HeaderName};
use sse_stream::Sse;

use crate::arguments::{Since, since};
use crate::client::Client;
use crate::client::event_stream::{self, StreamError};
use crate::client::request::Request;
use crate::failure::Failure;
use crate::output::utc;
use crate::output::{Output, Paint, Tone, laid_out, one_line};

/// A restart of the scheduler takes less time.
const AWAY_FOR: Duration = Duration::from_secs(300);

/// Pauses between attempts to connect again: quick for a restart, slow enough for
/// a scheduler with many followers.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Name of the event that says which events are no longer stored.
const MISSED: &str = "missed";

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    #[command(flatten)]
    request: ListEvents,
    /// Show only events after this sequence number. The command line also takes a time, for example 5m.
    #[arg(long, value_name = "SEQUENCE|TIME", value_parser = since)]
    since: Option<Since>,
    /// Show only the last COUNT events. With --follow, start with them.
    #[arg(long, value_name = "COUNT")]
    tail: Option<u64>,
    /// Show new events as they happen.
    #[arg(long, short)]
    pub(super) follow: bool,
}

/// Lists events.
///
/// # Errors
///
/// If the scheduler does not answer, or the output fails.
pub(crate) async fn list(
    client: &Client,
    args: &EventsArgs,
    output: &Output,
) -> Result<(), Failure> {
    let after = after(client, args).await?;
    let answer = client
        .ask(&Request::of(&ListEvents {
            since: after,
            ..args.request.clone()
        }))
        .await?;
    if output.json {
        return output.print(&laid_out(&answer));
    }
    let list: EventList = answer.parse()?;
    let mut lines: Vec<String> = list
        .events
        .iter()
        .map(|event| line(event, output.paint))
        .collect();
    if list.missed {
        let place = place_of_gap(&list, after.unwrap_or_default());
        let (before, behind) = list.events.split_at(place.unwrap_or_default());
        let time = |event: Option<&Event>| place.and(event).map(|event| event.at_ms);
        lines.insert(before.len(), gap(time(before.last()), time(behind.first())));
    }
    if lines.is_empty() {
        return Ok(());
    }
    output.prose(&lines.join("\n"))
}

/// The index of the event before which others are missing. `None` if `--pod` hides it.
fn place_of_gap(list: &EventList, after: u64) -> Option<usize> {
    if list.oldest.is_some_and(|oldest| after < oldest) {
        return Some(0);
    }
    // They were lost with a scheduler. The next one gives that as the reason of its start, if it knows.
    let is_start = |event: &Event| matches!(event.what, What::SchedulerStarted { .. });
    let events = &list.events;
    let after_crash = events
        .iter()
        .rposition(|event| is_start(event) && event.why.is_some());
    after_crash.or_else(|| events.iter().rposition(is_start))
}

/// The event after which others are shown.
async fn after(client: &Client, args: &EventsArgs) -> Result<Option<u64>, Failure> {
    let (sequence, seconds) = match args.since {
        Some(Since::Seconds(seconds)) => (None, Some(seconds)),
        Some(Since::Sequence(sequence)) => (Some(sequence), None),
        None => (None, None),
    };
    let tail = args.tail;
    if seconds.is_none() && tail.is_none() {
        return Ok(sequence);
    }
    let all = client.call(&ListEvents::default()).await?;
    let too_old = seconds.and_then(|seconds| {
        let from = utc::now().saturating_sub(seconds.saturating_mul(1000));
        all.events.iter().rfind(|event| event.at_ms < from)
    });
    let before_tail = tail.and_then(|count| {
        let pod = args.request.pod.as_deref();
        let mut wanted = all
            .events
            .iter()
            .filter(|event| pod.is_none() || event.pod.as_deref() == pod);
        wanted.nth_back(count.try_into().ok()?)
    });
    let skipped = too_old.into_iter().chain(before_tail);
    Ok(skipped.map(|event| event.sequence).chain(sequence).max())
}

/// Shows new events until the scheduler is away for too long, or refuses.
///
/// # Errors
///
/// Always, in the end.
pub(crate) async fn follow(
    client: &Client,
    args: &EventsArgs,
    output: &Output,
) -> Result<(), Failure> {
    let request = ListEvents {
        since: after(client, args).await?,
        follow: Some(true),
        ..args.request.clone()
    };
    let request = Request::of(&request).with_header(ACCEPT, "text/event-stream");
    let mut reader = Reader {
        last_event_id: None,
        last_at_ms: None,
        output,
    };
    let mut heard: Option<Instant> = None;
    let mut pause = FIRST_PAUSE;
    loop {
        let mut resumed = request.clone();
        if let Some(last) = &reader.last_event_id {
            let name = HeaderName::from_static("last-event-id");
            resumed = resumed.with_header(name, last);
        }
        let broken = match client.begin(&resumed).await {
            Ok(response) => {
                pause = FIRST_PAUSE;
                let why = reader.read_to_the_end(response).await?;
                heard = Some(Instant::now());
                why
            }
            // Wait only for a scheduler that has answered before.
            Err(failure) if !failure.may_pass() || heard.is_none() => {
                return Err(failure);
            }
            Err(failure) if heard.is_some_and(|at| at.elapsed() > AWAY_FOR) => {
                return Err(failure);
            }
            Err(failure) => failure.to_string(),
        };
        // One message for each interruption, not for each attempt.
        if pause == FIRST_PAUSE {
            eprintln!("dcos-etcd: {broken}; reconnecting");
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

struct Reader<'a> {
    last_event_id: Option<String>,
    /// The time of the last event that was shown.
    last_at_ms: Option<u64>,
    output: &'a Output,
}

impl Reader<'_> {
    /// Shows all events of one connection. Returns why it ended.
    async fn read_to_the_end(&mut self, response: Response) -> Result<String, Failure> {
        let url = response.url().to_string();
        let mut events = pin!(event_stream::events(response.bytes_stream()));
        while let Some(event) = events.next().await {
            let event = match event {
                Ok(event) => event,
                Err(StreamError::Disconnected(why)) => return Ok(why),
                Err(StreamError::Invalid(why)) => {
                    return Err(Failure::NotUnderstood { url, why });
                }
            };
            let Output { json, paint, .. } = *self.output;
            self.output
                .prose(&shown(&event, json, paint, &mut self.last_at_ms))?;
            // Only after it was shown, so that no event is skipped.
            self.last_event_id = event.id.or(self.last_event_id.take());
        }
        Ok("the scheduler closed the event stream".to_owned())
    }
}

/// One event as one line.
fn shown(sent: &Sse, json: bool, paint: Paint, last_at_ms: &mut Option<u64>) -> String {
    let is_missed = sent.event.as_deref() == Some(MISSED);
    let data = sent.data.as_deref().unwrap_or_default();
    if json {
        // One line each, so that programs can read them as they come.
        let data = data.replace('\n', " ");
        return if is_missed {
            format!("{{\"missed\":{data}}}")
        } else {
            data
        };
    }
    if is_missed {
        return gap(*last_at_ms, None);
    }
    let Ok(event) = serde_json::from_str::<Event>(data) else {
        return one_line(data);
    };
    *last_at_ms = Some(event.at_ms);
    line(&event, paint)
}

/// The line for missing events, with the times of their neighbours.
fn gap(from_ms: Option<u64>, to_ms: Option<u64>) -> String {
    let when = match (from_ms.map(utc::text), to_ms.map(utc::text)) {
        (Some(from), Some(to)) => format!(" between {from} and {to}"),
        (Some(from), None) => format!(" after {from}"),
        (None, Some(to)) => format!(" before {to}"),
        (None, None) => String::new(),
    };
    format!("-- missed: some events{when} may be lost --")
}

/// The text names the pod.
fn line(event: &Event, paint: Paint) -> String {
    let at = paint.tone(Tone::Faint, &utc::text(event.at_ms));
    let mut line = format!("{at}  {}", one_line(&event.text));
    if let Some(why) = &event.why {
        line.push_str(&format!(" ({})", one_line(why)));
    }
    if let Some(by) = &event.asked_by {
        line.push_str(&format!(" [asked by {}]", one_line(by)));
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(name: Option<&str>, data: &str) -> Sse {
        Sse {
            event: name.map(str::to_owned),
            data: Some(data.to_owned()),
            ..Sse::default()
        }
    }

    #[test]
    fn lines() {
        #[track_caller]
        fn check(name: Option<&str>, data: &str, expected: &str) {
            assert_eq!(
                shown(&sent(name, data), false, Paint::Plain, &mut None),
                expected
            );
        }
        check(
            None,
            r#"{"sequence": 7, "at_ms": 0, "pod": "etcd-1",
                "what": {"kind": "stop_asked", "task_id": "t"},
                "text": "etcd-1 is to stop", "why": "a restart was\nasked for",
                "asked_by": "alice"}"#,
            "1970-01-01T00:00:00.000Z  etcd-1 is to stop (a restart was asked for) [asked by alice]",
        );
        check(
            None,
            r#"{"sequence": 8, "at_ms": 1, "pod": null, "what": {"kind": "of_later"},
                "text": "something new", "why": null, "asked_by": null}"#,
            "1970-01-01T00:00:00.001Z  something new",
        );
        check(
            Some("missed"),
            r#"{"after": 3, "next": 9}"#,
            "-- missed: some events may be lost --",
        );
        check(
            Some("missed"),
            r#"{"after": 3, "next": null}"#,
            "-- missed: some events may be lost --",
        );
        check(None, "no\njson", "no json");
    }

    #[test]
    fn lines_of_json() {
        let shown = |name, data| shown(&sent(name, data), true, Paint::Plain, &mut None);
        assert_eq!(shown(None, "{\n}"), "{ }");
        assert_eq!(
            shown(Some("missed"), r#"{"after":3,"next":9}"#),
            r#"{"missed":{"after":3,"next":9}}"#
        );
    }
}
