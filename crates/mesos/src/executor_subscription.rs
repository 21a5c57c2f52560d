//! An executor's subscription as a state machine without I/O, clock or randomness.
//!
//! Its driver, [`crate::ExecutorSession`], works as for
//! [`Subscription`](crate::subscription::Subscription).
//!
//! In Mesos the agent is the only server. After the agent's restart an executor has two
//! seconds to subscribe again (`--executor_reregistration_timeout`), or the agent kills
//! it. Every SUBSCRIBE lists the tasks and updates that the agent has not acknowledged.
//! So updates from the time without a connection need no separate queue.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::backoff::Backoff;
use crate::executor::{Call, Event, call, event};
use crate::executor_environment::ExecutorEnvironment;
use crate::http::CallError;
use crate::link::{Answer, Attempt, Input, Link};
use crate::v1::{TaskId, TaskInfo, TaskStatus};

mod interface;

pub(crate) use interface::ExecutorAction;
pub use interface::ExecutorEvent;

/// The time limit from SUBSCRIBE to SUBSCRIBED. The agent is on the same host. If it
/// accepts a connection and does not answer for this long, it hangs.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Delays between attempts. After its restart an agent gives its executors two seconds,
/// and a failed connection to the same host is cheap.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const LONGEST_BACKOFF: Duration = Duration::from_millis(500);

/// The time limit for the first subscription before the agent counts as lost. An agent
/// kills executors that do not register within a minute
/// (`--executor_registration_timeout`).
const FIRST_SUBSCRIPTION_PATIENCE: Duration = Duration::from_secs(60);

/// Shortly before an agent closes the stream, it answers 400 with "Framework cannot be found"
/// or "Executor cannot be found". Every other 400 is final: the call is malformed. While the
/// agent recovers it answers 503.
const NOT_READY: &str = "cannot be found";

/// The state machine.
#[derive(Debug)]
pub(crate) struct ExecutorSubscription {
    /// A call with only the framework's and the executor's id.
    identity: Call,
    recovery_timeout: Duration,
    link: Link,
    contact: Contact,
    sending: Sending,
    /// Delays before an update is repeated that the agent did not accept.
    resend: Backoff,
    /// Launched tasks without an acknowledged update.
    tasks: Vec<TaskInfo>,
    /// Updates without an acknowledgement, oldest first.
    updates: VecDeque<PendingUpdate>,
    settled_updates: u64,
    /// The last reported reason, so that it is not reported twice.
    told: Option<String>,
    actions: VecDeque<ExecutorAction>,
}

#[derive(Debug)]
enum Contact {
    Subscribed,
    /// The agent is away. `lost_at` is when it counts as lost, or `None` after that was
    /// reported.
    Away {
        since: Instant,
        lost_at: Option<Instant>,
    },
}

#[derive(Debug)]
enum Sending {
    Idle,
    UnderWay { uuid: Option<Bytes> },
    Pausing { until: Instant },
}

#[derive(Debug)]
struct PendingUpdate {
    status: TaskStatus,
    /// Whether the agent has received it in the present subscription.
    delivered: bool,
}

impl ExecutorSubscription {
    /// Creates a state machine that subscribes at once. The seed is any number that differs
    /// between processes, and varies the delays.
    pub(crate) fn new(
        environment: &ExecutorEnvironment,
        seed: u64,
        now: Instant,
    ) -> Self {
        let longest = environment.subscription_backoff_max;
        let longest = longest.unwrap_or(LONGEST_BACKOFF).min(LONGEST_BACKOFF);
        let recovery_timeout = environment.recovery_timeout;
        let patience = recovery_timeout.max(FIRST_SUBSCRIPTION_PATIENCE);
        Self {
            identity: environment.identity(),
            recovery_timeout,
            link: Link::new(Backoff::new(FIRST_BACKOFF, longest, seed), now),
            contact: Contact::Away {
                since: now,
                lost_at: Some(now + patience),
            },
            sending: Sending::Idle,
            resend: Backoff::new(FIRST_BACKOFF, LONGEST_BACKOFF, !seed),
            tasks: Vec::new(),
            updates: VecDeque::new(),
            settled_updates: 0,
            told: None,
            actions: VecDeque::new(),
        }
    }

    /// Whether the executor is subscribed.
    pub(crate) fn is_subscribed(&self) -> bool {
        matches!(self.contact, Contact::Subscribed)
    }

    /// The number of updates since the start that were acknowledged or finally refused.
    pub(crate) fn settled_updates(&self) -> u64 {
        self.settled_updates
    }

    /// The next action for the driver.
    pub(crate) fn poll_action(&mut self) -> Option<ExecutorAction> {
        self.actions.pop_front()
    }

    /// When the driver must call [`Self::handle_timeout`].
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let again = match self.sending {
            Sending::Pausing { until } => Some(until),
            _ => None,
        };
        let lost_at = match self.contact {
            Contact::Away { lost_at, .. } => lost_at,
            Contact::Subscribed => None,
        };
        [self.link.deadline, again, lost_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// To be called at the time of [`Self::poll_timeout`].
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if let Contact::Away { since, lost_at } = &mut self.contact
            && lost_at.is_some_and(|lost_at| now >= lost_at)
        {
            *lost_at = None;
            let since = *since;
            self.tell(ExecutorEvent::AgentLost { since });
        }
        if self.link.deadline.is_some_and(|due| now >= due) {
            if self.link.is_open {
                let patience = HANDSHAKE_TIMEOUT.as_secs();
                let why = format!("no answer to SUBSCRIBE within {patience} s");
                self.end_attempt(now, why);
            } else {
                self.open(now);
            }
        }
        if matches!(self.sending, Sending::Pausing { until } if now >= until) {
            self.sending = Sending::Idle;
            self.send_next();
        }
    }

    /// Something has come from the connection of an attempt.
    pub(crate) fn handle_input(&mut self, now: Instant, attempt: Attempt, input: Input) {
        if !self.link.is_current_attempt(attempt) {
            return;
        }
        match input {
            Input::Answer(answer) => self.handle_answer(now, answer),
            Input::Data(chunk) => {
                self.link.feed(&chunk);
                while let Some(event) = self.link.next_event() {
                    match event {
                        Ok(event) => self.handle_event(event),
                        Err(why) => self.end_attempt(now, why),
                    }
                }
            }
            Input::End(why) => self.end_attempt(now, why),
        }
    }

    fn handle_answer(&mut self, now: Instant, Answer { status, body, .. }: Answer) {
        match status {
            200 => {}
            400 | 401 | 403 => {
                self.close();
                if self.is_news(format!("{status} {body}")) {
                    self.tell(ExecutorEvent::Refused { status, body });
                }
                self.link.back_off(now);
            }
            _ => self.end_attempt(now, format!("status {status}: {body}")),
        }
    }

    /// Adds an update from the application, with its `uuid` set. Updates are repeated in
    /// order until the agent acknowledges them, also after a lost connection.
    pub(crate) fn update(&mut self, status: TaskStatus) {
        self.updates.push_back(PendingUpdate {
            status,
            delivered: false,
        });
        self.send_next();
    }

    /// The result of an [`ExecutorAction::Send`].
    pub(crate) fn handle_sent(
        &mut self,
        now: Instant,
        attempt: Attempt,
        result: Result<(), CallError>,
    ) {
        let Sending::UnderWay { uuid } = &self.sending else {
            return;
        };
        if !self.link.is_current_attempt(attempt) {
            return;
        }
        // The acknowledgement may come before this result.
        let index = self
            .updates
            .iter()
            .position(|update| update.status.uuid == *uuid);
        self.sending = match (result, index) {
            (Ok(()), index) => {
                self.resend.reset();
                if let Some(update) = index.and_then(|index| self.updates.get_mut(index))
                {
                    update.delivered = true;
                }
                Sending::Idle
            }
            (Err(CallError::Refused { status: 400, body }), Some(index))
                if !body.contains(NOT_READY) =>
            {
                self.drop_refused_update(index, &body);
                Sending::Idle
            }
            (Err(_), _) => Sending::Pausing {
                until: now + self.resend.next_delay(),
            },
        };
        self.send_next();
    }

    fn handle_event(&mut self, event: Event) {
        match event.r#type() {
            event::Type::Subscribed => self.handle_subscribed(),
            event::Type::Launch => {
                if let Some(launch) = event.launch {
                    self.tasks.push(launch.task.clone());
                    self.tell(ExecutorEvent::Launch(Box::new(launch.task)));
                }
            }
            event::Type::Kill => {
                if let Some(event::Kill {
                    task_id,
                    kill_policy,
                }) = event.kill
                {
                    self.tell(ExecutorEvent::Kill {
                        task_id,
                        kill_policy,
                    });
                }
            }
            event::Type::Acknowledged => {
                if let Some(event::Acknowledged { task_id, uuid }) = event.acknowledged {
                    self.settle(&task_id, &uuid);
                    self.tell(ExecutorEvent::Acknowledged { task_id, uuid });
                }
            }
            event::Type::Message => {
                if let Some(message) = event.message {
                    self.tell(ExecutorEvent::Message(message.data));
                }
            }
            event::Type::Error => {
                let message = event.error.map(|error| error.message).unwrap_or_default();
                self.tell(ExecutorEvent::Error { message });
            }
            event::Type::Shutdown => self.tell(ExecutorEvent::Shutdown),
            event::Type::LaunchGroup | event::Type::Heartbeat | event::Type::Unknown => {}
        }
    }

    fn handle_subscribed(&mut self) {
        if self.is_subscribed() {
            return;
        }
        self.contact = Contact::Subscribed;
        self.told = None;
        self.link.deadline = None;
        self.link.backoff.reset();
        self.tell(ExecutorEvent::Subscribed);
        self.send_next();
    }

    /// The agent has acknowledged the update. So it also knows the task.
    fn settle(&mut self, task_id: &TaskId, uuid: &Bytes) {
        self.tasks.retain(|task| task.task_id != *task_id);
        let before = self.updates.len();
        self.updates
            .retain(|update| update.status.uuid.as_ref() != Some(uuid));
        self.settled_updates += (before - self.updates.len()) as u64;
    }

    fn drop_refused_update(&mut self, index: usize, why: &str) {
        if let Some(refused) = self.updates.remove(index) {
            self.settled_updates += 1;
            let (task, state) = (&refused.status.task_id.value, refused.status.state());
            let state = state.as_str_name();
            self.tell(ExecutorEvent::Error {
                message: format!("the agent refused {state} of task {task}: {why}"),
            });
        }
    }

    fn send_next(&mut self) {
        if !self.is_subscribed() || !matches!(self.sending, Sending::Idle) {
            return;
        }
        let Some(update) = self.updates.iter().find(|update| !update.delivered) else {
            return;
        };
        let status = update.status.clone();
        self.sending = Sending::UnderWay {
            uuid: status.uuid.clone(),
        };
        let call = Call {
            r#type: Some(call::Type::Update.into()),
            update: Some(call::Update { status }),
            ..self.identity.clone()
        };
        self.actions.push_back(ExecutorAction::Send {
            attempt: self.link.attempt,
            call: Box::new(call),
        });
    }

    fn open(&mut self, now: Instant) {
        let mut unacknowledged_updates = Vec::new();
        for update in &mut self.updates {
            // Updates in SUBSCRIBE need not be sent again after it.
            update.delivered = true;
            let status = update.status.clone();
            unacknowledged_updates.push(call::Update { status });
        }
        let call = Call {
            r#type: Some(call::Type::Subscribe.into()),
            subscribe: Some(call::Subscribe {
                unacknowledged_tasks: self.tasks.clone(),
                unacknowledged_updates,
            }),
            ..self.identity.clone()
        };
        self.actions.push_back(ExecutorAction::Open {
            attempt: self.link.open(now + HANDSHAKE_TIMEOUT),
            call: Box::new(call),
        });
    }

    fn end_attempt(&mut self, now: Instant, why: String) {
        self.close();
        if self.is_subscribed() {
            self.sending = Sending::Idle;
            self.contact = Contact::Away {
                since: now,
                lost_at: Some(now + self.recovery_timeout),
            };
            self.tell(ExecutorEvent::Disconnected { why });
        } else if self.is_news(why.clone()) {
            self.tell(ExecutorEvent::Waiting { why });
        }
        self.link.back_off(now);
    }

    fn close(&mut self) {
        let closed = self.link.close();
        let closed = closed.map(|attempt| ExecutorAction::Close { attempt });
        self.actions.extend(closed);
    }

    fn is_news(&mut self, reason: String) -> bool {
        let news = self.told.as_ref() != Some(&reason);
        self.told = Some(reason);
        news
    }

    fn tell(&mut self, event: ExecutorEvent) {
        self.actions.push_back(ExecutorAction::Tell(event));
    }
}

#[cfg(test)]
mod tests;
