//! Runs an [`ExecutorSubscription`] with tokio and reqwest.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use thiserror::Error;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::endpoint::{Endpoint, Scheme};
use crate::executor::{Call, call};
use crate::executor_environment::ExecutorEnvironment;
use crate::executor_subscription::{ExecutorAction, ExecutorEvent, ExecutorSubscription};
use crate::http::{
    Access, CallError, ClientSetupError, HttpClient, Streams, error_body, explain, send,
};
use crate::link::Attempt;
use crate::tls::TlsSettings;
use crate::v1::{TaskStatus, task_status};

/// How many events can wait for the application.
const EVENT_QUEUE: usize = 64;

/// The time limit for one call to the agent, which is on the same host.
const AGENT_CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A restarted agent waits 2 s for its executors by default.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The session has ended because its receiver of events was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the executor's session with its agent is over")]
pub struct SessionOver;

/// Starts sessions.
#[derive(Debug)]
pub struct ExecutorSession;

impl ExecutorSession {
    /// Starts a task that keeps the executor subscribed with its agent. It ends when the
    /// receiver of events is dropped. Must be called within a tokio runtime.
    pub fn start(
        environment: ExecutorEnvironment,
        certificate_authorities: Option<Vec<u8>>,
    ) -> Result<(ExecutorHandle, mpsc::Receiver<ExecutorEvent>), ClientSetupError> {
        Self::start_with_tls(
            environment,
            certificate_authorities,
            &TlsSettings::default(),
            false,
        )
    }

    /// As [`ExecutorSession::start`]. With `detects_tls`, each subscription tries whether the agent has TLS, unless
    /// the environment says that it has.
    ///
    /// # Errors
    ///
    /// If the CAs or the credential are invalid.
    pub fn start_with_tls(
        environment: ExecutorEnvironment,
        certificate_authorities: Option<Vec<u8>>,
        tls: &TlsSettings,
        detects_tls: bool,
    ) -> Result<(ExecutorHandle, mpsc::Receiver<ExecutorEvent>), ClientSetupError> {
        let access = Access {
            credential: environment.credential.clone(),
            certificate_authorities,
        };
        // Without any CA, only an agent without TLS can work.
        let detects_tls = detects_tls
            && environment.agent.scheme() == Scheme::Http
            && tls
                .client_config(access.certificate_authorities.as_deref())
                .is_ok();
        let scheme = if detects_tls {
            Scheme::Https
        } else {
            environment.agent.scheme()
        };
        let agent = Agent {
            endpoint: watch::Sender::new(environment.agent.clone()),
            path: environment.path.clone(),
            detects_tls,
            calls: HttpClient::new(scheme, &access, tls, Some(AGENT_CALL_TIMEOUT))?,
        };
        let streams = HttpClient::new(scheme, &access, tls, None)?;
        let seed = uuid::Uuid::new_v4().as_u64_pair().0;
        let now = Instant::now().into_std();
        let (event_sender, events) = mpsc::channel(EVENT_QUEUE);
        let (update_sender, updates) = mpsc::unbounded_channel();
        let (progress_sender, progress) = watch::channel(Progress::default());
        let driver = Driver {
            agent: agent.clone(),
            subscription: ExecutorSubscription::new(&environment, seed, now),
            streams: Streams::new(streams),
            updates,
            sending: JoinSet::new(),
            progress: progress_sender,
            events: event_sender,
        };
        tokio::spawn(driver.run());
        let handle = ExecutorHandle {
            agent,
            identity: environment.identity(),
            updates: update_sender,
            submitted: Arc::new(AtomicU64::new(0)),
            progress,
        };
        Ok((handle, events))
    }
}

#[derive(Debug, Clone)]
struct Agent {
    endpoint: watch::Sender<Endpoint>,
    path: String,
    detects_tls: bool,
    calls: HttpClient,
}

impl Agent {
    fn url(&self) -> String {
        self.endpoint.borrow().url(&self.path)
    }

    /// An agent may gain or lose TLS at a restart. If neither scheme works, the error of TLS is the one to show.
    async fn detect_tls(&self) {
        let current = self.endpoint.borrow().clone();
        let [secure, plain] = [Scheme::Https, Scheme::Http]
            .map(|scheme| Endpoint::new(scheme, current.host(), current.port()));
        let is_plain = !self
            .calls
            .responds(&secure.url("/health"), PROBE_TIMEOUT)
            .await
            && self
                .calls
                .responds(&plain.url("/health"), PROBE_TIMEOUT)
                .await;
        self.endpoint
            .send_replace(if is_plain { plain } else { secure });
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Progress {
    subscribed: bool,
    settled_updates: u64,
}

/// Sends calls to the agent. Clones are cheap.
#[derive(Debug, Clone)]
pub struct ExecutorHandle {
    agent: Agent,
    /// A call with only the framework's and the executor's id.
    identity: Call,
    updates: mpsc::UnboundedSender<TaskStatus>,
    submitted: Arc<AtomicU64>,
    progress: watch::Receiver<Progress>,
}

impl ExecutorHandle {
    /// Reports a task's state. The update is repeated until the agent acknowledges it.
    /// The agent then repeats it until the scheduler acknowledges it. Missing values are
    /// filled in: uuid, time, executor id and source. Returns the uuid.
    pub fn update(&self, mut status: TaskStatus) -> Result<Bytes, SessionOver> {
        let new_uuid = || Bytes::copy_from_slice(uuid::Uuid::new_v4().as_bytes());
        let uuid = status.uuid.get_or_insert_with(new_uuid).clone();
        status.timestamp.get_or_insert_with(seconds_since_1970);
        status
            .executor_id
            .get_or_insert_with(|| self.identity.executor_id.clone());
        status
            .source
            .get_or_insert(task_status::Source::Executor.into());
        self.submitted.fetch_add(1, Ordering::SeqCst);
        self.updates.send(status).map_err(|_| SessionOver)?;
        Ok(uuid)
    }

    /// Waits until the agent has every update from before this call. Await this, with a
    /// time limit, before the process exits.
    pub async fn updates_settled(&self) -> Result<(), SessionOver> {
        let submitted = self.submitted.load(Ordering::SeqCst);
        self.progress
            .clone()
            .wait_for(|progress| progress.settled_updates >= submitted)
            .await
            .map(|_| ())
            .map_err(|_| SessionOver)
    }

    /// Sends data to the scheduler. Mesos may lose it, and it is not repeated.
    pub async fn message(&self, data: impl Into<Bytes>) -> Result<(), CallError> {
        if !self.progress.borrow().subscribed {
            return Err(CallError::NotConnected);
        }
        let mut call = self.identity.clone();
        call.r#type = Some(call::Type::Message.into());
        call.message = Some(call::Message { data: data.into() });
        send(self.agent.calls.post(&self.agent.url(), &call)).await
    }

    /// The JSON of the agent's `/flags`.
    ///
    /// # Errors
    ///
    /// If the agent does not answer, or shows its flags only to operators.
    pub async fn agent_flags(&self) -> Result<Bytes, CallError> {
        let failed = |error: reqwest::Error| CallError::Transport(explain(&error));
        let url = self.agent.endpoint.borrow().url("/flags");
        let response = self.agent.calls.get(&url).send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(CallError::Refused {
                status: response.status().as_u16(),
                body: error_body(response).await,
            });
        }
        response.bytes().await.map_err(failed)
    }
}

fn seconds_since_1970() -> f64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0.0, |since| since.as_secs_f64())
}

struct Driver {
    agent: Agent,
    subscription: ExecutorSubscription,
    streams: Streams,
    updates: mpsc::UnboundedReceiver<TaskStatus>,
    /// The update that is under way.
    sending: JoinSet<(Attempt, Result<(), CallError>)>,
    progress: watch::Sender<Progress>,
    events: mpsc::Sender<ExecutorEvent>,
}

/// The application has dropped its receiver.
struct Abandoned;

impl Driver {
    async fn run(mut self) {
        while let Ok(()) = self.perform_actions().await {
            let due = self.subscription.poll_timeout();
            let timer = async {
                match due {
                    Some(due) => tokio::time::sleep_until(due.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.events.closed() => break,
                Some((attempt, input)) = self.streams.inputs.recv() => {
                    let now = Instant::now().into_std();
                    self.subscription.handle_input(now, attempt, input);
                }
                Some(Ok((attempt, result))) = self.sending.join_next() => {
                    self.subscription.handle_sent(Instant::now().into_std(), attempt, result);
                }
                Some(status) = self.updates.recv() => self.subscription.update(status),
                () = timer => self.subscription.handle_timeout(Instant::now().into_std()),
            }
        }
        debug!("the executor session ends: the application has left");
    }

    async fn perform_actions(&mut self) -> Result<(), Abandoned> {
        let progress = Progress {
            subscribed: self.subscription.is_subscribed(),
            settled_updates: self.subscription.settled_updates(),
        };
        self.progress
            .send_if_modified(|told| std::mem::replace(told, progress) != progress);
        while let Some(action) = self.subscription.poll_action() {
            match action {
                ExecutorAction::Open { attempt, call } => {
                    if self.agent.detects_tls {
                        self.agent.detect_tls().await;
                    }
                    self.streams.open(attempt, &self.agent.url(), &*call);
                }
                ExecutorAction::Close { .. } => self.streams.close(),
                ExecutorAction::Send { attempt, call } => {
                    let request = self.agent.calls.post(&self.agent.url(), &*call);
                    self.sending
                        .spawn(async move { (attempt, send(request).await) });
                }
                ExecutorAction::Tell(event) => {
                    log(&event);
                    self.events.send(event).await.map_err(|_| Abandoned)?;
                }
            }
        }
        Ok(())
    }
}

fn log(event: &ExecutorEvent) {
    match event {
        ExecutorEvent::Subscribed => info!("subscribed with the Mesos agent"),
        ExecutorEvent::Disconnected { why } => warn!(why, "the agent's connection broke"),
        ExecutorEvent::AgentLost { .. } => warn!("the agent is away for too long"),
        ExecutorEvent::Waiting { why } => warn!(why, "not subscribed with the agent"),
        ExecutorEvent::Refused { status, body } => {
            warn!(status, body, "the agent refuses this executor");
        }
        ExecutorEvent::Error { message } => warn!(message, "the agent reports an error"),
        ExecutorEvent::Launch(task) => info!(task = task.task_id.value, "LAUNCH"),
        ExecutorEvent::Kill { task_id, .. } => info!(task = task_id.value, "KILL"),
        ExecutorEvent::Shutdown => info!("SHUTDOWN"),
        ExecutorEvent::Acknowledged { .. } | ExecutorEvent::Message(_) => {}
    }
}
