//! What the subscriptions of schedulers and executors have in common: connections that follow
//! one another, each for one SUBSCRIBE. Without I/O, clock or randomness.

use std::time::Instant;

use bytes::Bytes;
use prost::Message;

use crate::backoff::Backoff;
use crate::recordio::{DEFAULT_MAX_RECORD_BYTES, RecordDecoder};

/// Numbers the attempts to subscribe. Inputs of earlier attempts are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Attempt(pub(crate) u64);

/// What comes from the connection of one attempt: the answer, pieces of the stream, the end.
#[derive(Debug)]
pub(crate) enum Input {
    Answer(Answer),
    Data(Bytes),
    /// The connection failed, broke, or was closed by the other side.
    End(String),
}

/// Status and headers of the answer to SUBSCRIBE.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) location: Option<String>,
    pub(crate) stream_id: Option<String>,
    /// The error text, if the status is not 200.
    pub(crate) body: String,
}

/// The newest attempt, and when the next one is due.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) attempt: Attempt,
    /// Whether its connection is open. Otherwise the next attempt waits.
    pub(crate) is_open: bool,
    /// When this has to change, if nothing else happens before.
    pub(crate) due: Option<Instant>,
    /// The delays between attempts.
    pub(crate) backoff: Backoff,
    decoder: RecordDecoder,
}

impl Link {
    /// The first attempt is due at once.
    pub(crate) fn new(backoff: Backoff, now: Instant) -> Self {
        Self {
            attempt: Attempt(0),
            is_open: false,
            due: Some(now),
            backoff,
            decoder: RecordDecoder::new(DEFAULT_MAX_RECORD_BYTES),
        }
    }

    /// Whether inputs of this attempt count.
    pub(crate) fn hears(&self, attempt: Attempt) -> bool {
        self.is_open && self.attempt == attempt
    }

    /// Begins the next attempt, which has to be subscribed by then.
    pub(crate) fn open(&mut self, until: Instant) -> Attempt {
        self.attempt = Attempt(self.attempt.0 + 1);
        self.is_open = true;
        self.due = Some(until);
        self.decoder = RecordDecoder::new(DEFAULT_MAX_RECORD_BYTES);
        self.attempt
    }

    /// Returns the attempt whose connection has to be closed, if there is one.
    pub(crate) fn close(&mut self) -> Option<Attempt> {
        std::mem::take(&mut self.is_open).then_some(self.attempt)
    }

    /// Lets the next attempt wait.
    pub(crate) fn back_off(&mut self, now: Instant) {
        self.due = Some(now + self.backoff.next_delay());
    }

    /// Adds a piece of the stream.
    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        self.decoder.feed(chunk);
    }

    /// The next event of the stream, or why no more can be read. An event may end the
    /// subscription, and with it the stream.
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
