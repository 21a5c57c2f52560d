//! The member as a Mesos task: one executor with one task, from LAUNCH to the last
//! acknowledgement.

use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_launch::certificates::SchedulerMessage;
use etcd_launch::verification::VerifyBackup;
use etcd_launch::volume_jobs::VolumeRequest;
use etcd_launch::{DRAIN_TIME, FORMAT, LaunchSpec, Phase, TrialAnswer, TrialRequest};
use mesos_v1::{ExecutorEnvironment, ExecutorEvent, ExecutorHandle, v1};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tracing::{error, info, warn};

use crate::jobs::trial::Trials;
use crate::jobs::user_check::Successor;
use crate::jobs::{verification, volume_jobs};
use crate::log::log_rotation;
use crate::process::{container_limits, program_check};
use crate::supervisor::certificates::Keeper;
use crate::supervisor::member::{self, StopAsked};
use crate::supervisor::reporter::{EtcdSeen, MesosReporter, Reporter};
use crate::supervisor::volume_room;
use crate::task::health_report;
use crate::task::spec_reading::read_spec;
use crate::volume::directories::Directories;

/// How long to wait until the agent has the last report. If the agent is away for longer,
/// Mesos itself reports the end of the task.
const LAST_REPORT_WITHIN: Duration = Duration::from_secs(10);

/// Mesos kills the executor at the end of the shutdown grace period. etcd must have
/// stopped before that, and the last report must be sent.
const RESERVE_AT_SHUTDOWN: Duration = Duration::from_secs(3);

/// How many requests can wait while one is answered. The scheduler sends one at a time.
const WAITING_REQUESTS: usize = 1;

/// How long to wait for the task. The agent normally launches it at once.
const TASK_WITHIN: Duration = Duration::from_secs(120);

/// An agent that has recovered says so of frameworks and executors that it does not have.
const IS_UNKNOWN: &str = "cannot be found";

/// Runs the executor until its task has ended.
pub(crate) async fn run() -> anyhow::Result<()> {
    let environment = ExecutorEnvironment::read(|name| std::env::var(name).ok())?;
    let shutdown_grace = environment
        .shutdown_grace_period
        .saturating_sub(RESERVE_AT_SHUTDOWN)
        .max(Duration::from_secs(1));
    let sandbox = match &environment.sandbox {
        Some(sandbox) => PathBuf::from(sandbox),
        None => std::env::current_dir()?,
    };
    let agent_host = environment.agent.host().to_owned();
    let (handle, mut events) = crate::task::agent_session::start(environment, &sandbox)?;
    let waited = tokio::time::timeout(TASK_WITHIN, first_task(&mut events)).await;
    let Ok(Some(task)) = waited else {
        info!("no task was launched; exiting");
        return Ok(());
    };
    container_limits::set_task_resources(&task);
    tokio::spawn(log_rotation::run(sandbox.clone()));
    let data = task.data.as_deref().unwrap_or_default();
    if let Ok(request) = serde_json::from_slice::<VerifyBackup>(data) {
        verification::run(&request, task.task_id, &handle, &mut events, &sandbox).await;
        let _ = tokio::time::timeout(LAST_REPORT_WITHIN, handle.updates_settled()).await;
        return Ok(());
    }
    Box::pin(run_member(
        task,
        handle,
        events,
        &sandbox,
        shutdown_grace,
        &agent_host,
    ))
    .await
}

/// Runs the member of a task until it has ended.
async fn run_member(
    task: v1::TaskInfo,
    handle: ExecutorHandle,
    events: mpsc::Receiver<ExecutorEvent>,
    sandbox: &Path,
    shutdown_grace: Duration,
    agent_host: &str,
) -> anyhow::Result<()> {
    let directories = &Directories::resolve(sandbox);
    let mut spec = read_spec(task.data.as_deref().unwrap_or_default(), &task.name);
    if let Ok(spec) = &mut spec
        && spec.listen_host.is_none()
    {
        spec.listen_host = program_check::listen_host_behind_nat(spec, agent_host);
    }
    let (pod, generation, grace) = match &spec {
        Ok(spec) => (spec.pod, spec.generation, spec.stop_grace_ms),
        Err(unreadable) => (unreadable.pod, unreadable.generation, 0),
    };
    let (seen_sender, seen) = watch::channel(EtcdSeen::default());
    let reporter = MesosReporter {
        handle: handle.clone(),
        task_id: task.task_id.clone(),
        pod,
        generation,
        seen: seen_sender,
        health: Default::default(),
        links: watch::Sender::default(),
        silent_peers: watch::Sender::default(),
    };
    let (stop_sender, stop) = watch::channel(None);
    let (request_sender, requests) = mpsc::channel(WAITING_REQUESTS);
    let (certificate_sender, certificates) = mpsc::channel(1);
    let keeper = match &spec {
        Ok(spec) => keeper(spec, sandbox, handle.clone(), certificates)?,
        Err(_) => None,
    };
    let room =
        volume_room::send_reports(handle.clone(), spec.as_ref().ok(), directories, seen);
    let answers =
        answer_requests(handle.clone(), spec.as_ref().ok(), directories, requests);
    let (job_sender, jobs) = watch::channel(VolumeRequest::default());
    let jobs = volume_jobs::run(handle.clone(), spec.as_ref().ok(), directories, jobs);
    let listener = Listener {
        handle,
        reporter: &reporter,
        task_id: task.task_id,
        stop: stop_sender,
        requests: request_sender,
        certificates: certificate_sender,
        jobs: job_sender,
        shutdown_grace,
    };
    let findings = crate::log::log_findings::LogFindings::default();
    let life = async {
        match &spec {
            Ok(spec) => {
                let renewal = first_certificates(keeper, stop.clone()).await;
                tokio::select! {
                    () = member::run_with_findings(spec, directories, &reporter, stop, findings.clone()) => {}
                    () = keep(renewal) => {}
                }
            }
            Err(unreadable) => {
                reporter.report(Phase::Refused(unreadable.refusal.clone()))
            }
        }
        let settled = tokio::time::timeout(LAST_REPORT_WITHIN, reporter.settled());
        if settled.await.is_err() {
            warn!("the agent has not acknowledged the last report; exiting anyway");
        }
    };
    tokio::select! {
        () = life => Ok(()),
        () = answers => Ok(()),
        () = room => Ok(()),
        never = Box::pin(health_report::run(&reporter, spec.as_ref().ok(), &directories.data, &findings)) => match never {},
        never = Box::pin(jobs) => match never {},
        // The listener runs until the last report is sent, since the session ends with
        // it.
        () = listener.listen(events, Duration::from_millis(grace)) => Ok(()),
    }
}

/// Keeps the certificates of a member that the scheduler signs for.
fn keeper(
    spec: &LaunchSpec,
    sandbox: &Path,
    handle: ExecutorHandle,
    answers: mpsc::Receiver<SchedulerMessage>,
) -> anyhow::Result<Option<Keeper>> {
    if spec.certificate_directory.is_none() {
        return Ok(None);
    }
    let (to_scheduler, mut messages) = mpsc::channel(1);
    tokio::spawn(async move {
        while let Some(message) = messages.recv().await {
            if let Err(error) = handle.message(message).await {
                warn!(%error, "cannot ask for certificates");
            }
        }
    });
    Keeper::new(spec, sandbox, to_scheduler, answers).map(Some)
}

/// A member's certificates, and when they have to be renewed.
type Renewal = Option<(Keeper, Duration)>;

/// Waits for the first certificates of a member with TLS, or until it is to stop.
async fn first_certificates(
    keeper: Option<Keeper>,
    mut stop: watch::Receiver<Option<StopAsked>>,
) -> Renewal {
    let mut keeper = keeper?;
    tokio::select! {
        after = keeper.renew() => Some((keeper, after)),
        _ = stop.wait_for(Option::is_some) => None,
    }
}

async fn keep(renewal: Renewal) {
    match renewal {
        Some((keeper, after)) => keeper.keep(after).await,
        None => std::future::pending().await,
    }
}

/// Answers the scheduler's requests one by one, and never returns.
async fn answer_requests(
    handle: ExecutorHandle,
    spec: Option<&LaunchSpec>,
    directories: &Directories,
    mut requests: mpsc::Receiver<TrialRequest>,
) {
    let mut trials = Trials::new(directories.clone());
    while let Some(request) = requests.recv().await {
        let Some(spec) = spec else {
            continue;
        };
        trials.set_successor(Successor::find(&request, &handle).await);
        let verdict = trials.answer(request.clone(), spec).await;
        let answer = TrialAnswer::to(&request, spec, verdict);
        // This is plain data with string keys, so creating the JSON cannot fail.
        let text = serde_json::to_vec(&answer).unwrap_or_default();
        if let Err(error) = handle.message(text).await {
            warn!(%error, "an answer is lost; the scheduler asks again");
        }
    }
    std::future::pending().await
}

async fn first_task(events: &mut mpsc::Receiver<ExecutorEvent>) -> Option<v1::TaskInfo> {
    while let Some(event) = events.recv().await {
        match event {
            ExecutorEvent::Launch(task) => return Some(*task),
            ExecutorEvent::Shutdown => return None,
            _ => {}
        }
    }
    None
}

/// Turns messages of the agent, and signals, into requests to stop.
struct Listener<'a> {
    reporter: &'a MesosReporter,
    handle: ExecutorHandle,
    task_id: v1::TaskId,
    stop: watch::Sender<Option<StopAsked>>,
    requests: mpsc::Sender<TrialRequest>,
    certificates: mpsc::Sender<SchedulerMessage>,
    jobs: watch::Sender<VolumeRequest>,
    shutdown_grace: Duration,
}

impl Listener<'_> {
    /// Listens until the member has ended.
    async fn listen(&self, mut events: mpsc::Receiver<ExecutorEvent>, grace: Duration) {
        let mut terminate = signal(SignalKind::terminate()).ok();
        let mut session_is_over = false;
        loop {
            let signalled = async {
                match &mut terminate {
                    Some(terminate) => terminate.recv().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = signalled => {
                    info!("SIGTERM");
                    self.ask(grace);
                }
                event = events.recv(), if !session_is_over => match event {
                    Some(event) => self.take(event, grace).await,
                    None => {
                        error!("the session with the agent is over; etcd continues");
                        session_is_over = true;
                    }
                },
            }
        }
    }

    async fn take(&self, event: ExecutorEvent, grace: Duration) {
        match event {
            ExecutorEvent::Kill {
                task_id,
                kill_policy,
            } if task_id == self.task_id => {
                let asked = kill_policy
                    .and_then(|policy| policy.grace_period)
                    .and_then(|period| u64::try_from(period.nanoseconds).ok())
                    .map(Duration::from_nanos);
                info!("asked to stop");
                let grace = asked.unwrap_or(grace);
                // A short grace period means that the whole cluster stops.
                if grace > DRAIN_TIME && self.reporter.drain() {
                    tokio::time::sleep(DRAIN_TIME).await;
                }
                self.ask(grace);
            }
            ExecutorEvent::Shutdown => {
                info!("the agent shuts this executor down");
                self.ask(self.shutdown_grace.min(grace));
            }
            ExecutorEvent::Launch(task) => self.refuse_second(&task),
            ExecutorEvent::Message(data) => self.take_message(&data),
            ExecutorEvent::AgentLost { .. } => {
                warn!(
                    "the agent has been away for longer than its recovery timeout; etcd continues"
                );
            }
            ExecutorEvent::Disconnected { why } | ExecutorEvent::Waiting { why } => {
                warn!(why, "no connection to the agent; etcd continues");
            }
            // The agent has lost its state, and offers our resources and our volume again.
            ExecutorEvent::Refused { status: 400, body } if body.contains(IS_UNKNOWN) => {
                error!(body, "the agent does not know this executor any more");
                self.ask(self.shutdown_grace.min(grace));
            }
            ExecutorEvent::Refused { status, body } => {
                warn!(status, body, "the agent refused a call");
            }
            _ => {}
        }
    }

    fn take_message(&self, data: &[u8]) {
        if let Ok(message) = serde_json::from_slice::<SchedulerMessage>(data) {
            match message {
                SchedulerMessage::Drain => drop(self.reporter.drain()),
                SchedulerMessage::EndDrain => self.reporter.end_drain(),
                // Both also bring a report of the free disk space.
                SchedulerMessage::ReportHealth => {
                    self.reporter.links.send_modify(|_| {});
                    self.reporter.seen.send_modify(|_| {});
                }
                SchedulerMessage::Volume(request) => {
                    self.jobs.send_replace(*request);
                    self.reporter.seen.send_modify(|_| {});
                }
                // One too many is dropped.
                message => drop(self.certificates.try_send(message)),
            }
            return;
        }
        match serde_json::from_slice::<TrialRequest>(data) {
            // If the queue is full, the request is dropped. The scheduler asks again.
            Ok(request) if request.format <= FORMAT => {
                let _ = self.requests.try_send(request);
            }
            Ok(request) => {
                warn!(request.format, "ignored a request from a newer release")
            }
            Err(error) => warn!(%error, "ignored a message that is not a request"),
        }
    }

    fn ask(&self, grace: Duration) {
        self.stop.send_replace(Some(StopAsked { grace }));
    }

    /// One executor runs one member, since the volume and ports are in use.
    fn refuse_second(&self, task: &v1::TaskInfo) {
        if task.task_id == self.task_id {
            return;
        }
        let status = v1::TaskStatus {
            task_id: task.task_id.clone(),
            state: v1::TaskState::TaskFailed.into(),
            message: Some("this executor already runs a member".to_owned()),
            ..Default::default()
        };
        if self.handle.update(status).is_err() {
            error!("the session with the agent is over");
        }
    }
}
