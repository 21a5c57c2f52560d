//! A scheduler's subscription as a state machine without I/O, clock or randomness.
//!
//! It works like quinn-proto's `Connection`. Its driver, [`crate::SchedulerSession`],
//!
//! 1. reports what happened through the `handle_...` functions, with the time;
//! 2. after each of them calls [`Subscription::poll_action`] until it returns `None`, and
//!    carries out the actions in order;
//! 3. calls [`Subscription::handle_timeout`] at [`Subscription::poll_timeout`].
//!
//! Time must not run backwards. A timeout that comes too early, or input from an earlier
//! attempt, changes nothing.
//!
//! In Mesos only the leading master accepts SUBSCRIBE. The others redirect (307) or
//! answer that there is no leader (503). The leader answers with a RecordIO stream that
//! starts with SUBSCRIBED. Every other call must carry the stream's `Mesos-Stream-Id`.
//! The master sends a HEARTBEAT at the interval that SUBSCRIBED names, so silence means a
//! dead connection. After an ERROR the subscription is over.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use crate::backoff::Backoff;
use crate::endpoint::{Endpoint, Masters};
use crate::link::{Answer, Attempt, Input, Link};
use crate::scheduler::{Call, Event, call, event};
use crate::scheduler_session::SessionConfig;
use crate::v1::FrameworkInfo;

mod interface;

pub(crate) use interface::{Action, CallRoute};
pub use interface::{Epoch, SessionEvent, SubscriptionError};

/// The time limit from SUBSCRIBE to SUBSCRIBED. A busy master answers late.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(20);

/// The subscription ends after this many heartbeat intervals of silence, as in the example of
/// Mesos' API documentation. With Mesos' default interval that is 75 s.
const MISSED_HEARTBEATS: u32 = 5;

/// The usual first delay between attempts.
pub(crate) const FIRST_BACKOFF: Duration = Duration::from_millis(250);

/// The longest delay between attempts. So the scheduler subscribes at most this long after the
/// master returns.
const LONGEST_BACKOFF: Duration = Duration::from_secs(15);

/// A subscription that lasted this long resets the delays. One that ends earlier does not, since
/// it would be retried at full speed for ever.
const STABLE_AFTER: Duration = Duration::from_secs(5);

/// A healthy cluster needs one redirect, since each follower knows the leader. During an
/// election two masters may name each other. After this many redirects the session backs
/// off.
const MAX_REDIRECTS: u32 = 5;

/// Mesos' default (DEFAULT_HEARTBEAT_INTERVAL), if the master names no interval.
const DEFAULT_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The state machine. The module's documentation says how to drive it.
#[derive(Debug)]
pub(crate) struct Subscription {
    masters: Masters,
    framework: FrameworkInfo,
    gets_offers: bool,
    link: Link,
    /// The master that the newest attempt asks.
    asked: Option<Endpoint>,
    /// How many redirects have led to it.
    redirects: u32,
    /// Of its answer.
    stream_id: String,
    subscribed: Option<Subscribed>,
    last_epoch: Epoch,
    /// The index in `masters` of the next master to ask.
    turn: usize,
    /// The last leader. After a lost connection it is asked first, since it usually still
    /// leads.
    last_leader: Option<Endpoint>,
    /// Why each master refused, since the last successful subscription.
    refusals: BTreeMap<Endpoint, String>,
    actions: VecDeque<Action>,
    /// Whether this scheduler takes the framework back from another one.
    pub(crate) is_elected: bool,
}

#[derive(Debug)]
struct Subscribed {
    route: CallRoute,
    since: Instant,
    /// For how long the master may say nothing.
    silence: Duration,
}

impl Subscription {
    /// Creates a state machine that subscribes at once. The seed is any number that differs
    /// between processes, and varies the delays.
    pub(crate) fn new(config: SessionConfig, seed: u64, now: Instant) -> Self {
        let backoff = Backoff::new(config.first_backoff, LONGEST_BACKOFF, seed);
        Self {
            masters: config.masters,
            framework: config.framework,
            gets_offers: config.gets_offers,
            link: Link::new(backoff, now),
            asked: None,
            redirects: 0,
            stream_id: String::new(),
            subscribed: None,
            last_epoch: Epoch(0),
            turn: 0,
            last_leader: None,
            refusals: BTreeMap::new(),
            actions: VecDeque::new(),
            is_elected: false,
        }
    }

    /// Where to send calls now. `None` while not subscribed.
    pub(crate) fn route(&self) -> Option<&CallRoute> {
        self.subscribed.as_ref().map(|subscribed| &subscribed.route)
    }

    /// The next action for the driver.
    pub(crate) fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// When the driver must call [`Self::handle_timeout`]. `None` after a failure for good.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.link.deadline
    }

    /// To be called at the time of [`Self::poll_timeout`].
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.link.deadline.is_none_or(|due| now < due) {
            return;
        }
        if !self.link.is_open {
            return self.open_next(now);
        }
        let why = match &self.subscribed {
            Some(Subscribed { silence, .. }) => {
                format!("no heartbeat for {} s", silence.as_secs_f64())
            }
            None => {
                let patience = HANDSHAKE_TIMEOUT.as_secs_f64();
                format!("no answer to SUBSCRIBE within {patience} s")
            }
        };
        self.end_attempt(now, why);
    }

    /// Something has come from the connection of an attempt.
    pub(crate) fn handle_input(&mut self, now: Instant, attempt: Attempt, input: Input) {
        if !self.link.is_current_attempt(attempt) {
            return;
        }
        match input {
            Input::Answer(answer) => self.handle_answer(now, answer),
            Input::Data(chunk) => {
                if let Some(Subscribed { silence, .. }) = &self.subscribed {
                    self.link.deadline = Some(now + *silence);
                }
                self.link.feed(&chunk);
                while let Some(event) = self.link.next_event() {
                    match event {
                        Ok(event) => self.handle_event(now, event),
                        Err(why) => self.end_attempt(now, why),
                    }
                }
            }
            Input::End(why) => self.end_attempt(now, why),
        }
    }

    fn handle_answer(&mut self, now: Instant, answer: Answer) {
        let Answer { status, body, .. } = answer;
        match (status, answer.stream_id) {
            (200, Some(stream_id)) => self.stream_id = stream_id,
            (200, None) => self.end_attempt(
                now,
                "the answer has no Mesos-Stream-Id header: this is not a Mesos master's \
                 scheduler API",
            ),
            (307, _) => self.follow(now, &answer.location.unwrap_or_default()),
            (401, _) => self.fail(SubscriptionError::Unauthenticated { body }),
            (400 | 403, _) => self.fail(SubscriptionError::Refused { status, body }),
            _ => self.end_attempt(now, format!("status {status}: {body}")),
        }
    }

    /// A refused call of `epoch` showed that the master does not know the subscription
    /// any more, although the stream is still open.
    pub(crate) fn handle_disowned(&mut self, now: Instant, epoch: Epoch, why: String) {
        if self.route().is_some_and(|route| route.epoch == epoch) {
            self.end_attempt(now, why);
        }
    }

    fn handle_event(&mut self, now: Instant, event: Event) {
        match event.r#type() {
            event::Type::Error => {
                let message = event.error.map(|error| error.message).unwrap_or_default();
                match SubscriptionError::of_error_event(message) {
                    error @ SubscriptionError::FailedOver if self.is_elected => {
                        self.end_attempt(now, error.to_string());
                    }
                    // Mesos 1.11, `Master::_subscribe`. An operator can grant it meanwhile.
                    SubscriptionError::Rejected { message }
                        if message.starts_with("Not authorized to ") =>
                    {
                        self.end_attempt(now, format!("{message}. The principal needs the Mesos permission register_frameworks"));
                    }
                    error => self.fail(error),
                }
            }
            event::Type::Subscribed => {
                if let Some(subscribed) = event.subscribed {
                    self.handle_subscribed(now, subscribed);
                }
            }
            event::Type::Unknown => {}
            _ => {
                if let Some(epoch) = self.route().map(|route| route.epoch) {
                    let event = Box::new(event);
                    self.tell(SessionEvent::Event { epoch, event });
                }
            }
        }
    }

    fn handle_subscribed(&mut self, now: Instant, subscribed: event::Subscribed) {
        if self.subscribed.is_some() {
            let why = "the event stream is damaged: a second SUBSCRIBED event";
            return self.end_attempt(now, why);
        }
        // A missing field decodes as an empty id, which would then be stored for ever.
        if subscribed.framework_id.value.is_empty() {
            let why = "the event stream is damaged: SUBSCRIBED without a framework id";
            return self.end_attempt(now, why);
        }
        let Some(master) = self.asked.clone() else {
            return;
        };
        self.last_epoch = Epoch(self.last_epoch.0 + 1);
        self.refusals.clear();
        self.framework.id = Some(subscribed.framework_id.clone());
        self.tell(SessionEvent::Connected {
            epoch: self.last_epoch,
            framework_id: subscribed.framework_id.value.clone(),
            master: master.to_string(),
            master_info: subscribed.master_info.map(Box::new),
        });
        let silence = heartbeat_interval(subscribed.heartbeat_interval_seconds)
            .saturating_mul(MISSED_HEARTBEATS);
        self.link.deadline = Some(now + silence);
        self.subscribed = Some(Subscribed {
            route: CallRoute {
                epoch: self.last_epoch,
                master,
                stream_id: self.stream_id.clone(),
                framework_id: subscribed.framework_id,
            },
            since: now,
            silence,
        });
    }

    fn open_next(&mut self, now: Instant) {
        if let Some(leader) = self.last_leader.take() {
            return self.open(now, leader, 0);
        }
        let endpoints = self.masters.get();
        let Some(master) = endpoints.get(self.turn % endpoints.len().max(1)).cloned()
        else {
            // They may still be looked for.
            self.tell(SessionEvent::Waiting {
                why: "no Mesos master is known yet".to_owned(),
            });
            return self.link.back_off(now);
        };
        self.turn = self.turn.wrapping_add(1);
        self.open(now, master, 0);
    }

    /// Follows a redirect without delay, since the master that sent it knows the leader.
    fn follow(&mut self, now: Instant, location: &str) {
        let redirects = self.redirects + 1;
        match self
            .asked
            .as_ref()
            .map(|master| master.redirected(location))
        {
            Some(Ok(leader)) if redirects <= MAX_REDIRECTS => {
                self.close();
                self.open(now, leader, redirects);
            }
            Some(Err(error)) => self.end_attempt(now, error.to_string()),
            _ => self.end_attempt(now, format!("redirected {redirects} times")),
        }
    }

    fn open(&mut self, now: Instant, master: Endpoint, redirects: u32) {
        let suppressed_roles = match self.gets_offers {
            true => Vec::new(),
            false => self.framework.roles.clone(),
        };
        let call = Call {
            framework_id: self.framework.id.clone(),
            r#type: Some(call::Type::Subscribe.into()),
            subscribe: Some(call::Subscribe {
                framework_info: self.framework.clone(),
                suppressed_roles,
                ..call::Subscribe::default()
            }),
            ..Call::default()
        };
        self.actions.push_back(Action::Open {
            attempt: self.link.open(now + HANDSHAKE_TIMEOUT),
            master: master.clone(),
            call: Box::new(call),
        });
        self.asked = Some(master);
        self.redirects = redirects;
    }

    /// Closes the connection, reports why, and backs off.
    fn end_attempt(&mut self, now: Instant, why: impl Into<String>) {
        let why = why.into();
        self.close();
        if let Some(Subscribed { route, since, .. }) = self.subscribed.take() {
            if now.saturating_duration_since(since) >= STABLE_AFTER {
                self.link.backoff.reset();
            }
            self.last_leader = Some(route.master);
            let epoch = route.epoch;
            self.tell(SessionEvent::Disconnected { epoch, why });
        } else if let Some(master) = self.asked.take() {
            self.note_refusal(master, why);
        }
        self.link.back_off(now);
    }

    /// Records why a master refused, and reports the reason if it is new.
    fn note_refusal(&mut self, master: Endpoint, why: String) {
        let listed = self.masters.get();
        // Leaders that were found by redirects change. Only the latest one is reported.
        self.refusals
            .retain(|known, _| *known == master || listed.contains(known));
        if self.refusals.get(&master) == Some(&why) {
            return;
        }
        self.refusals.insert(master, why);
        let reasons = self.refusals.iter();
        let reasons = reasons.map(|(master, why)| format!("{master}: {why}"));
        let why = reasons.collect::<Vec<_>>().join("; ");
        self.tell(SessionEvent::Waiting { why });
    }

    fn fail(&mut self, error: SubscriptionError) {
        self.close();
        self.subscribed = None;
        self.link.deadline = None;
        self.tell(SessionEvent::Failed { error });
    }

    fn close(&mut self) {
        let closed = self.link.close().map(|attempt| Action::Close { attempt });
        self.actions.extend(closed);
    }

    fn tell(&mut self, event: SessionEvent) {
        self.actions.push_back(Action::Tell(event));
    }
}

/// The interval from SUBSCRIBED. Mesos sends 15.0, which is also the default for a value
/// that makes no sense.
fn heartbeat_interval(seconds: Option<f64>) -> Duration {
    seconds
        .filter(|seconds| *seconds > 0.0 && *seconds < 86_400.0)
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .unwrap_or(DEFAULT_HEARTBEAT_INTERVAL)
}

#[cfg(test)]
mod tests;
