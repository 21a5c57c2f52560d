//! The event loop: the single owner of the model. A turn takes in events, and then goes
//! through the steps of [`cycle`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_planner::commands::operations;
use etcd_planner::cycle::{self, CycleRuntime};
use etcd_planner::health::expiry::AnswerAge;
use etcd_planner::health::{member_status, quorum};
use etcd_planner::model::effect::{CompactionScope, Outcome};
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::offer::Offer;
use etcd_planner::model::state::MembersPhase;
use etcd_planner::status::SchedulerFacts;
use etcd_planner::{
    Decision, Effect, EffectId, Event, Model, PersistedState, Timestamp, Turn,
    WaitingReason,
};
use mesos_v1::scheduler::Call;
use mesos_v1::{Epoch, SubscriptionError, v1};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::adapters::members::probing;
use crate::adapters::mesos::executor_tls::ExecutorTls;
use crate::adapters::mesos::fetch_errors::FetchErrors;
use crate::adapters::mesos::translate::offers::Claims;
use crate::adapters::mesos::translate::operations::Feedback;
use crate::adapters::mesos::translate::tasks::LaunchFrame;
use crate::adapters::store::{Store, StoreError};
use crate::controllers::certificates::{Certificates, Refusals};

use crate::cycle::effects::{
    self, BuildCallError, EtcdAccess, FileSource, JOBS_AT_MOST, MesosJob,
};
use crate::state::clock;
use crate::state::commands::LoopCommand;
use crate::state::facts::{Fact, FactReceiver, FactSender};
use crate::state::published::Published;
use crate::state::task::spawn_detached;
use crate::telemetry::events::Journal;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::offer_history::OfferHistory;
use etcd_backup_service::BackupService;
use etcd_planner::model::state::{OperationId, OperationResult};

/// How long a compaction waits for the continuous backup, which needs the history.
const COMPACTION_WAITS_FOR: Duration = Duration::from_secs(30);

mod command_handling;
mod inverse_offers;
mod mesos_events;
mod preview;
mod storing;

use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::backups::verification::VerificationTasks;
use command_handling::PendingResponse;
use inverse_offers::InverseOffers;

/// Events in one turn. One plan is enough for the thousand statuses after a failover,
/// but a flood of events must not stop the planner.
const EVENTS_A_TURN: usize = 256;

/// Offers are held for so long while the master has not listed its agents. Other frameworks
/// need them, too.
const HOLDS_EARLY_OFFERS_FOR: Duration = Duration::from_secs(3);

/// A service with members waits for that list only so long, since a master may keep it secret.
const LISTS_AGENTS_WITHIN: Duration = Duration::from_secs(2);

/// How long Mesos must not offer them again.
const REFUSES_EARLY_OFFERS_FOR: Duration = Duration::from_secs(10);

/// The pause before the pass that looks for the results of operations.
const SETTLES_AFTER: Duration = Duration::from_millis(20);

/// The loop reads its clock at least this often, so that it notices a pause of the process.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// After a longer time between two readings, a probe may have timed out for no fault of its member.
const PAUSED_AFTER: Duration = Duration::from_secs(3);

/// Why the loop ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoopError {
    /// The store failed. Nothing may be done that is not recorded.
    #[error("the scheduler cannot write its state store")]
    Store(#[from] StoreError),
    /// Mesos will never take us back like this.
    #[error("Mesos refuses this framework permanently")]
    Mesos(#[source] SubscriptionError),
    /// The framework with this ID was torn down.
    #[error(
        "Mesos has removed the framework, by a teardown or its failover timeout, and stopped the members. Their \
         data is safe on the volumes. To start them again, run `update start --set \
         service.replace_framework={0}` for this service. Without DC/OS, start the scheduler with that option"
    )]
    FrameworkRemoved(String),
}

/// What the loop is wired to.
pub(crate) struct Wiring {
    /// The API's commands, which the loop answers.
    pub(crate) commands: mpsc::Receiver<LoopCommand>,
    /// Mesos events, results of effects, observations, and the ends of jobs.
    pub(crate) facts: FactReceiver,
    /// The tasks that the loop starts send their results here.
    pub(crate) fact_sender: FactSender,
    /// The loop cancels it to end the Mesos session, once the service is removed.
    pub(crate) unsubscribe: CancellationToken,
    /// The loop words the next failed fetch of a pod with these.
    pub(crate) fetch_errors: watch::Receiver<FetchErrors>,
    pub(crate) etcd: EtcdAccess,
    pub(crate) executor_tls: Option<ExecutorTls>,
    /// To the one that sends calls to the master.
    pub(crate) mesos_jobs: mpsc::Sender<MesosJob>,
    /// To everyone who looks.
    pub(crate) published: watch::Sender<Arc<Published>>,
    /// To those who ask what happened, and who wanted it.
    pub(crate) journal: Journal,
    /// To those who ask why no offer was good enough.
    pub(crate) offer_history: Arc<OfferHistory>,
    /// Where launches get their files.
    pub(crate) files: FileSource,
    /// Backups in a store.
    pub(crate) backups: Arc<BackupService>,
    /// The task that verifies a backup gets its status updates here.
    pub(crate) verification: Arc<VerificationTasks>,
    /// This checks the backup that a restore asks for.
    pub(crate) restore_sources: Arc<RestoreSources>,
    /// What every launch has in common.
    pub(crate) frame: LaunchFrame,
    /// Which offered resources are for this service.
    pub(crate) claims: Claims,
    /// Counters.
    pub(crate) metrics: Arc<Metrics>,
    /// Signs the certificates of members.
    pub(crate) certificates: Arc<Certificates>,
    /// Whether the state is deleted, too, once the service is removed.
    pub(crate) leaves_nothing: bool,
}

/// Whether Mesos has removed the framework at an operator's request.
pub(crate) fn is_removed(model: &Model) -> bool {
    let uninstall = model.state.uninstall();
    uninstall.is_some_and(|uninstall| uninstall.complete)
}

/// A turn that has begun is finished when the scheduler stops, unless the disk hangs.
const TURN_ENDS_WITHIN: Duration = Duration::from_secs(3);

async fn has_hung(mut shutdown: watch::Receiver<bool>) {
    let _ = shutdown.changed().await;
    tokio::time::sleep(TURN_ENDS_WITHIN).await;
}

/// The loop's state.
pub(crate) struct EventLoop {
    model: Model,
    store: Arc<Store>,
    stored: PersistedState,
    version: u64,
    wiring: Wiring,
    /// Acknowledgements to be sent once the state is stored.
    acknowledgements: Vec<MesosJob>,
    /// Agents on which the last executor could not run. A task's status does not have the exit code.
    launch_errors: BTreeMap<String, &'static str>,
    /// To be given once the state is stored.
    answers: Vec<PendingResponse>,
    started_jobs: Vec<(tokio::sync::oneshot::Sender<OperationId>, OperationId)>,
    /// The results of the last prefix restores, by the times at which those began. A short one ends before its
    /// operation has reached the loop.
    prefix_results: BTreeMap<u64, OperationResult>,
    /// Offers that came before the master's list of agents.
    early_offers: Vec<Offer>,
    inverse_offers: InverseOffers,
    refused_certificates: Refusals,
    /// Why pods and the service wait, as the newest decision says.
    last_pass: SchedulerFacts,
    wake_at: Instant,
    /// The state was deleted. The scheduler only answers questions from then on.
    has_left: bool,
    /// When the loop has last read its clock.
    awake_at: MonotonicTime,
}

impl EventLoop {
    /// A loop that goes on from what is stored under this version.
    pub(crate) fn new(
        model: Model,
        store: Arc<Store>,
        version: u64,
        wiring: Wiring,
    ) -> Self {
        EventLoop {
            stored: model.state.clone(),
            model,
            store,
            version,
            wiring,
            acknowledgements: Vec::new(),
            launch_errors: BTreeMap::new(),
            answers: Vec::new(),
            started_jobs: Vec::new(),
            prefix_results: BTreeMap::new(),
            early_offers: Vec::new(),
            inverse_offers: InverseOffers::default(),
            refused_certificates: Refusals::default(),
            last_pass: SchedulerFacts::default(),
            wake_at: Instant::now(),
            has_left: false,
            awake_at: clock::monotonic_time(),
        }
    }

    /// Runs until `shutdown` says so, or until it cannot go on.
    pub(crate) async fn run(
        mut self,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<(), LoopError> {
        loop {
            let wake_at = tokio::time::Instant::from_std(self.wake_at);
            let mut needs_plan = false;
            tokio::select! {
                biased;
                _ = shutdown.changed() => return Ok(()),
                // Facts come first, so that a command is validated with all that is known.
                Some(fact) = self.wiring.facts.recv() => self.take_fact(fact)?,
                Some(command) = self.wiring.commands.recv() => {
                    needs_plan = self.handle_command(command);
                }
                () = tokio::time::sleep_until(wake_at) => self.apply(Event::Tick),
                () = tokio::time::sleep(HEARTBEAT) => {
                    if !self.detect_pause() {
                        continue;
                    }
                }
            }
            for _ in 1..EVENTS_A_TURN {
                if needs_plan {
                    break;
                } else if let Ok(fact) = self.wiring.facts.try_recv() {
                    self.take_fact(fact)?;
                } else if let Ok(command) = self.wiring.commands.try_recv() {
                    needs_plan = self.handle_command(command);
                } else {
                    break;
                }
            }
            tokio::select! {
                ended = self.turn() => ended?,
                () = has_hung(shutdown.clone()) => return Ok(()),
            }
        }
    }

    fn take_fact(&mut self, fact: Fact) -> Result<(), LoopError> {
        match fact {
            Fact::Session(event) => self.handle_session_event(event)?,
            Fact::Event(event) => self.apply(event),
            Fact::Observation(at, observation) => self.observe(at, observation),
            Fact::JobEnded(id, result) => {
                self.apply(Event::Tick);
                operations::finish_job(&mut self.model, id, result);
            }
            Fact::PrefixRestoreEnded {
                begun_at_ms,
                result,
            } => {
                self.apply(Event::Tick);
                self.end_prefix_restore(begun_at_ms, result);
            }
        }
        Ok(())
    }

    /// The planner's time. Also tells the model what the calendar shows meanwhile.
    fn read_clocks(&mut self) -> Timestamp {
        self.detect_pause();
        let now = self.awake_at.timestamp();
        self.model.set_calendar(now, clock::now());
        now
    }

    /// Reads the clock. If the process has not run since the last reading, tells the model, and returns true.
    fn detect_pause(&mut self) -> bool {
        let now = clock::monotonic_time();
        let before = std::mem::replace(&mut self.awake_at, now);
        let was_paused = now.since(before) > PAUSED_AFTER;
        if was_paused {
            let seconds = now.since(before).as_secs();
            warn!(
                seconds,
                "the scheduler was paused, and checks the members again"
            );
            self.model.observe(Observation::Pause, before, now);
        }
        was_paused
    }

    fn observe(&mut self, at: MonotonicTime, observation: Observation) {
        self.read_clocks();
        self.model.observe(observation, at, self.awake_at);
    }

    fn apply(&mut self, event: Event) {
        let now = self.read_clocks();
        match &event {
            Event::OfferRescinded(id) => {
                self.early_offers.retain(|offer| offer.id != *id);
            }
            Event::Subscribed { .. } | Event::Disconnected { .. } => {
                self.early_offers.clear();
                self.inverse_offers.unanswered.clear();
            }
            Event::Agents(_) => self.inverse_offers.record_schedule_read(),
            _ => {}
        }
        match event {
            Event::Offers(offers) if self.waits_for_agents(now) => {
                self.early_offers.extend(offers);
                return;
            }
            event => self.model.apply(event, now),
        }
        if !self.early_offers.is_empty() && !self.waits_for_agents(now) {
            let offers = std::mem::take(&mut self.early_offers);
            self.model.apply(Event::Offers(offers), now);
        }
    }

    /// Only the master's list of agents tells whether an earlier service of this name has left
    /// members there, and whether an agent says what became of an operation. Without the latter, a
    /// place that was given back counts as gone a minute later.
    fn waits_for_agents(&self, now: Timestamp) -> bool {
        let is_new = self.model.state.cluster().phase() == MembersPhase::Absent
            && !self.model.target.new_cluster;
        let since = self.model.session().map(|session| session.since);
        let is_early = since.is_some_and(|it| now.since(it) < LISTS_AGENTS_WITHIN);
        self.model.observed.agents.is_none() && (is_new || is_early)
    }

    /// Gives back what was held in vain. Says why the service waits, if it was.
    fn give_back_early_offers(&mut self, now: Timestamp) -> Option<WaitingReason> {
        let session = self
            .model
            .session()
            .filter(|_| self.waits_for_agents(now))?;
        let epoch = Epoch(session.epoch);
        let is_late = |since: Timestamp| now.since(since) >= HOLDS_EARLY_OFFERS_FOR;
        let waits_long = is_late(session.since);
        let late = self
            .early_offers
            .extract_if(.., |offer| is_late(offer.received));
        let ids: Vec<v1::OfferId> = late
            .map(|offer| v1::OfferId { value: offer.id.0 })
            .collect();
        if !ids.is_empty() {
            self.send_to_master(MesosJob {
                epoch,
                call: Call::decline(ids, REFUSES_EARLY_OFFERS_FOR.as_secs_f64()),
                effect: None,
            });
        }
        waits_long.then_some(WaitingReason::AgentsNotListed)
    }

    /// Hands a call to those who talk to the master. If too many wait there, it has failed. Mesos
    /// repeats statuses until they are acknowledged.
    fn send_to_master(&mut self, job: MesosJob) {
        let Err(TrySendError::Full(job)) = self.wiring.mesos_jobs.try_send(job) else {
            return;
        };
        let why = format!("{JOBS_AT_MOST} calls wait for the Mesos master");
        warn!(why, "a call is not sent");
        if let Some((id, _)) = job.effect {
            let outcome = Outcome::Failed { why };
            self.apply(Event::EffectDone { id, outcome });
        }
    }

    async fn turn(&mut self) -> Result<(), LoopError> {
        let started = Instant::now();
        // Observations expire by the model's clock, which only an event advances.
        self.apply(Event::Tick);
        let (now, assessed_at) = (self.model.clock, self.awake_at);
        if self.wiring.leaves_nothing && is_removed(&self.model) {
            return self.finish_uninstall();
        }
        if let Err(error) = self.store.confirm(self.version) {
            return self.wait_for_store(error);
        }
        cycle::run_cycle(self, &turn_at(now)).await?;
        let state = &self.model.state;
        let is_check_wanted = state.is_restoring()
            || etcd_planner::awaits_backup(state, &self.model.target);
        if !is_check_wanted {
            self.wiring.backups.cancel_restore_check();
        }
        let early = self.give_back_early_offers(now);
        self.answer_inverse_offers();
        let mut facts = std::mem::take(&mut self.last_pass);
        facts.service_waiting = facts.service_waiting.or(early);
        facts.is_maintenance_hidden = self.inverse_offers.is_schedule_hidden();
        let published =
            Arc::new(Published::of(&self.model, facts, now).assessed_at(assessed_at));
        let before = self.wiring.published.send_replace(Arc::clone(&published));
        // Only now, so that a client that reads after its command sees that command.
        self.send_responses();
        self.wiring.journal.note_turn(&before, &published);
        self.wiring.metrics.note_turn(started.elapsed());
        Ok(())
    }

    /// Effects on etcd run in their own tasks, so that the event loop never waits.
    fn issue_elsewhere(&mut self, id: EffectId, effect: Effect) {
        let facts = self.wiring.fact_sender.clone();
        let metrics = self.wiring.metrics.clone();
        let is_of_backups = matches!(
            effect,
            Effect::TakeSnapshot { .. }
                | Effect::BackUpBeforeStop { .. }
                | Effect::PrepareRestore { .. }
        );
        if is_of_backups {
            let backups = Arc::clone(&self.wiring.backups);
            let sources = Arc::clone(&self.wiring.restore_sources);
            spawn_detached(effects::ask_backups(
                id, effect, backups, sources, facts, metrics,
            ));
            return;
        }
        let urls = self.client_urls(&effect);
        let etcd = self.wiring.etcd.clone();
        let backups = Arc::clone(&self.wiring.backups);
        spawn_detached(async move {
            // Before NOSPACE the planner has considered the continuous backup, and writes cannot wait.
            if let Effect::Compact {
                scope: CompactionScope::Round { .. },
            } = effect
            {
                backups.flush_changes(COMPACTION_WAITS_FOR).await;
            }
            Box::pin(effects::ask_etcd(id, effect, urls, etcd, facts, metrics)).await;
        });
    }

    /// Whether the agent that an effect is about tells what becomes of it.
    fn feedback_on(&self, effect: &Effect) -> Feedback {
        let agent_id = match effect {
            Effect::Accept { agent_id, .. } => agent_id,
            Effect::Release { placement, .. } => &placement.agent_id,
            _ => return Feedback::Unavailable,
        };
        let agents = self.model.observed.agents.as_ref();
        match agents.and_then(|agents| agents.get(agent_id)) {
            Some(facts) if facts.tells_of_operations => Feedback::Available,
            _ => Feedback::Unavailable,
        }
    }

    /// Client URLs of the members that an effect may be asked of: the leader's first,
    /// then healthy ones. A compaction needs a snapshot, and spares the leader that.
    fn client_urls(&self, effect: &Effect) -> Vec<String> {
        let leader = quorum::leader(&self.model);
        let published = self.wiring.published.borrow();
        let mut members = probing::running_members(&published);
        if let Effect::Defragment { pod, .. } = effect {
            members.retain(|(member, _)| member == pod);
        }
        members.sort_by_key(|(pod, _)| {
            let ids = self.model.state.identity_of(*pod);
            let leads = AnswerAge::of(&self.model, *pod).is_some()
                && ids.is_some_and(|ids| Some(ids.member_id) == leader);
            let healthy = member_status::of(&self.model, *pod).is_serving();
            if matches!(effect, Effect::Compact { .. }) {
                (!healthy, leads, *pod)
            } else {
                (!leads, !healthy, *pod)
            }
        });
        members.into_iter().map(|(_, url)| url).collect()
    }
}

/// A turn with random names and etcd's ids.
fn turn_at(now: Timestamp) -> Turn {
    Turn {
        now,
        entropy: uuid::Uuid::new_v4().as_u128(),
        identify_initial_members: |token, initial_members| {
            Ok(etcd_admin::static_birth(token, initial_members))
        },
    }
}

impl CycleRuntime for EventLoop {
    type Stop = LoopError;

    fn model(&mut self) -> &mut Model {
        &mut self.model
    }

    async fn store(&mut self, decision: &Decision) -> Result<(), LoopError> {
        let effects: Vec<_> = decision.effects.iter().map(Effect::name).collect();
        // An operation gets its result in the first pass that changes nothing else.
        let is_result_due = decision.state.operations().running().next().is_some()
            && decision.state != self.model.state;
        self.persist(&decision.state, &effects).await?;
        let pause = match decision.wake_at {
            _ if is_result_due => Some(SETTLES_AFTER),
            moment => moment.map(|moment| moment.since(clock::monotonic())),
        };
        self.wake_at = Instant::now() + pause.unwrap_or(Duration::from_secs(1));
        self.wiring
            .offer_history
            .note(&decision.judged, clock::now());
        self.last_pass = SchedulerFacts::from_decision(decision);
        Ok(())
    }

    fn acknowledge(&mut self) -> Result<(), LoopError> {
        for job in std::mem::take(&mut self.acknowledgements) {
            self.send_to_master(job);
        }
        Ok(())
    }

    fn issue(&mut self, id: EffectId, effect: Effect) -> Result<(), LoopError> {
        let name = effect.name();
        if effect.awaits_result() && !matches!(effect, Effect::Decline { .. }) {
            info!(%effect, "issued");
        } else {
            debug!(%effect, "issued");
        }
        self.wiring.metrics.note_effect_issued(&effect);
        self.wiring
            .journal
            .note_effect(&effect, &self.model.state, clock::now());
        let feedback = self.feedback_on(&effect);
        let (frame, files) = (&self.wiring.frame, &self.wiring.files);
        match effects::mesos_call(
            &effect,
            &self.model,
            frame,
            files,
            feedback,
            &self.wiring.certificates,
        ) {
            Ok(Some(mut call)) => {
                if let Some(tls) = &self.wiring.executor_tls {
                    tls.add_to(&mut call, &self.model);
                }
                let epoch = self.model.session().map_or(0, |session| session.epoch);
                let job = MesosJob {
                    epoch: Epoch(epoch),
                    call,
                    effect: Some((id, name)),
                };
                self.send_to_master(job);
            }
            Ok(None) => self.issue_elsewhere(id, effect),
            Err(error) => {
                warn!(%effect, %error, "cannot prepare the call to Mesos");
                let why = error.to_string();
                if let Effect::VerifyBackup { .. } = effect {
                    self.wiring.verification.not_launched(why.clone());
                }
                if let BuildCallError::BinariesUnavailable { programs, why } = error {
                    let why = why.to_string();
                    self.apply(Event::NotAtHand { programs, why });
                }
                let outcome = Outcome::Failed { why };
                self.apply(Event::EffectDone { id, outcome });
            }
        }
        Ok(())
    }
}
