//! The connection state that scheduler and executor subscriptions share: a sequence of connections,
//! each with one SUBSCRIBE call. This module uses no I/O, clock or randomness.

use std::time::Instant;

use bytes::Bytes;
use prost::Message;

use crate::backoff::Backoff;
use crate::recordio::{DEFAULT_MAX_RECORD_BYTES, RecordDecoder};

/// The sequence number of an attempt to subscribe. Inputs from earlier attempts are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt(pub(crate) u64);

/// An input from the connection of one attempt: the response header, a chunk of the event stream,
/// or the end of the connection.
#[derive(Debug)]
pub(crate) enum Input {
    Answer(Answer),
    Data(Bytes),
    /// The connection failed, broke, or was closed by the other side.
    End(String),
}

/// The status and headers of the response to SUBSCRIBE.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) location: Option<String>,
    pub(crate) stream_id: Option<String>,
    /// The error text, if the status is not 200.
    pub(crate) body: String,
}

/// The state of the newest attempt to subscribe, and the backoff before the next one.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) attempt: Attempt,
    /// Whether the connection of the newest attempt is open. If not, the link is waiting for the
    /// next attempt.
    pub(crate) is_open: bool,
    /// The next deadline: when an open connection times out, or when the next attempt starts.
    /// `None` if there is no deadline.
    pub(crate) deadline: Option<Instant>,
    /// The delays between attempts.
    pub(crate) backoff: Backoff,
    decoder: RecordDecoder,
}

impl Link {
    /// Creates a link whose first attempt is due immediately.
    pub(crate) fn new(backoff: Backoff, now: Instant) -> Self {
        Self {
            attempt: Attempt(0),
            is_open: false,
            deadline: Some(now),
            backoff,
            decoder: RecordDecoder::new(DEFAULT_MAX_RECORD_BYTES),
        }
    }

    /// Whether `attempt` is the current attempt and is still open, so that its inputs are
    /// processed.
    pub(crate) fn is_current_attempt(&self, attempt: Attempt) -> bool {
        self.is_open && self.attempt == attempt
    }

    /// Starts the next attempt, which times out unless it has subscribed by `deadline`.
    pub(crate) fn open(&mut self, deadline: Instant) -> Attempt {
        self.attempt = Attempt(self.attempt.0 + 1);
        self.is_open = true;
        self.deadline = Some(deadline);
        self.decoder = RecordDecoder::new(DEFAULT_MAX_RECORD_BYTES);
        self.attempt
    }

    /// Returns the attempt whose connection has to be closed, if there is one.
    pub(crate) fn close(&mut self) -> Option<Attempt> {
        std::mem::take(&mut self.is_open).then_some(self.attempt)
    }

    /// Schedules the next attempt after the backoff delay.
    pub(crate) fn back_off(&mut self, now: Instant) {
        self.deadline = Some(now + self.backoff.next_delay());
    }

    /// Passes a chunk of the event stream to the decoder.
    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        self.decoder.feed(chunk);
    }

    /// Returns the next event of the stream, or an error if the stream is damaged. Returns `None`
    /// if no complete event is buffered, or if the link is closed, which an earlier event may have
    /// caused.
    pub(crate) fn next_event<Event: Message + Default>(
        &mut self,
    ) -> Option<Result<Event, String>> {
        if !self.is_open {
            return None;
        }
        let damaged = |why: String| format!("the event stream is damaged: {why}");
        Some(match self.decoder.next_record().transpose()? {
            Ok(record) => Event::decode(record).map_err(|why| damaged(why.to_string())),
            Err(why) => Err(damaged(why.to_string())),
        })
    }
}
