//! Server-sent events. `sse-stream` parses them, and this module adds the limits that it lacks.

use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, future, stream};
use sse_stream::{Sse, SseByteStream};

use crate::client::chain;

/// The scheduler's largest events have some kilobytes.
const MAX_LINE_BYTES: usize = 1 << 20;

/// The scheduler sends an event or a comment at least every 15 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// Why a stream has ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StreamError {
    /// The connection is lost. A new one may work.
    #[error("{0}")]
    Disconnected(String),
    /// The data is no event stream of a scheduler.
    #[error("{0}")]
    Invalid(String),
}

/// The events in the body of a response. Blocks without data are left out.
pub(crate) fn events<Chunk: AsRef<[u8]>>(
    body: impl Stream<Item = reqwest::Result<Chunk>> + Unpin,
) -> impl Stream<Item = Result<Sse, StreamError>> {
    // The timeout is on chunks, because the parser hides the comments that keep a connection alive.
    let chunks = stream::try_unfold((body, 0), async |(mut body, mut line_bytes)| {
        let chunk = match tokio::time::timeout(IDLE_TIMEOUT, body.next()).await {
            Ok(Some(Ok(chunk))) => chunk,
            Ok(None) => return Ok(None),
            Ok(Some(Err(error))) => {
                let why =
                    format!("the event stream broke: {}", chain(&error.without_url()));
                return Err(StreamError::Disconnected(why));
            }
            Err(_) => {
                let seconds = IDLE_TIMEOUT.as_secs();
                let why = format!("no data from the scheduler for {seconds} s");
                return Err(StreamError::Disconnected(why));
            }
        };
        for byte in chunk.as_ref() {
            line_bytes = if *byte == b'\n' { 0 } else { line_bytes + 1 };
            if line_bytes > MAX_LINE_BYTES {
                let why = format!(
                    "a line of the event stream is longer than {MAX_LINE_BYTES} bytes"
                );
                return Err(StreamError::Invalid(why));
            }
        }
        Ok(Some((std::io::Cursor::new(chunk), (body, line_bytes))))
    });
    SseByteStream::new(chunks)
        .try_filter(|event| future::ready(event.data.is_some()))
        .map_err(|error| {
            let own = std::error::Error::source(&error)
                .and_then(|source| source.downcast_ref());
            own.cloned()
                .unwrap_or_else(|| StreamError::Invalid(error.to_string()))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn parse(text: &str, chunk_size: usize) -> Result<Vec<String>, StreamError> {
        let body = stream::iter(text.as_bytes().chunks(chunk_size).map(Ok));
        let describe = |event: Sse| {
            let fields = [event.id, event.event, event.data];
            fields
                .map(|field| field.unwrap_or("-".to_owned()))
                .join(" ")
        };
        events(body).map_ok(describe).try_collect().await
    }

    #[tokio::test]
    async fn streams_in_every_cut() {
        for (text, expected) in [
            ("id: 7\ndata: {}\n\n", &["7 - {}"][..]),
            (
                "id:7\r\ndata:a\r\ndata: b\r\n\r\n: alive\r\n\r\ndata: c\r\n\r\n",
                &["7 - a\nb", "- - c"],
            ),
            (
                "event: missed\ndata: {\"ü\":1}\n\n",
                &["- missed {\"ü\":1}"],
            ),
            ("id: 1\n\ndata\n\n", &["- - "]),
            ("data: not yet ended\n", &[]),
        ] {
            for size in 1..=text.len() {
                let events = parse(text, size).await.unwrap();
                assert_eq!(events, expected, "in chunks of {size}");
            }
        }
    }

    #[tokio::test]
    async fn the_limit_applies_to_each_line() {
        let longest = "x".repeat(MAX_LINE_BYTES);
        let two_lines = format!("{longest}\n{longest}");
        assert_eq!(parse(&two_lines, 4096).await, Ok(Vec::new()));
        let too_long = parse(&format!("{longest}x"), 4096).await;
        assert!(
            matches!(too_long, Err(StreamError::Invalid(_))),
            "{too_long:?}"
        );
    }
}
