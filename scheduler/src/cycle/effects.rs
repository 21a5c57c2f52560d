//! Carrying out effects. Every effect is one bounded attempt, and what came of
//! it goes back to the loop as an event.

use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_admin::{CallLimits, EtcdError};
use etcd_launch::SlotName;
use etcd_launch::certificates::SchedulerMessage;
use etcd_planner::model::effect::{CompactionScope, OfferOperation, Outcome};
use etcd_planner::model::offer::{AgentId, ExecutorId, OfferId, TaskId};
use etcd_planner::model::state::Launch;
use etcd_planner::{Effect, EffectId, Event, Model};
use mesos_v1::scheduler::{Call, call};
use mesos_v1::{Epoch, SchedulerHandle, v1};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::adapters::artifacts::reuse::LaunchKind;
pub(crate) use crate::adapters::artifacts::source::{BuildCallError, FileSource};
use crate::adapters::artifacts::{ARTIFACT_PATH, FetchUri};
use crate::adapters::members::breaker::Initiator;
use crate::adapters::members::client::{Client, Connection};
use crate::adapters::members::maintenance::SnapshotConsumer;
use crate::adapters::members::reading::Readers;
use crate::adapters::members::{maintenance, max_db_size_in_use, snapshots, trials};
use crate::adapters::mesos::translate::operations::{self, Feedback};
use crate::adapters::mesos::translate::reservations::Reserver;
use crate::adapters::mesos::translate::tasks::{self, LaunchFrame};
use crate::adapters::secrets::SecretReader;
use crate::controllers::backups::restore_source::RestoreSources;
use crate::controllers::certificates::Certificates;
use crate::cycle::failpoint::{self, Stage};
use crate::state::facts::FactSender;
use crate::state::published::PublishedReceiver;
use crate::telemetry::metrics::Metrics;
use etcd_backup_service::{BackupError, BackupService};
use etcd_planner::model::state::SnapshotTaken;

/// How long a stop waits for the continuous backup to catch up. The volumes have all writes in any case.
const STOP_WAITS_FOR: std::time::Duration = std::time::Duration::from_secs(30);

/// How long etcd is asked to agree on a change of members. It gives up itself
/// after seven seconds and then says why.
const MEMBERSHIP_LIMIT: Duration = Duration::from_secs(10);

/// How long and how often the scheduler asks etcd to promote a learner.
const ASK_FOR_VOTE: Duration = Duration::from_secs(5);
const ASK_FOR_VOTE_EVERY: Duration = Duration::from_millis(100);

/// How long etcd has from SIGTERM to SIGKILL where nobody needs it any more. Clients wait for all of it, since the leader
/// first tries to hand over to members that are stopping too (`Stop` in etcdserver). Its WAL is synced either way.
const SHORT_GRACE_NANOSECONDS: i64 = 300_000_000;

/// One thing for the master, in the order of the decisions.
#[derive(Debug)]
pub(crate) struct MesosJob {
    /// In which subscription it was decided.
    pub(crate) epoch: Epoch,
    /// The call.
    pub(crate) call: Call,
    /// Which effect it is, if its result is awaited.
    pub(crate) effect: Option<(EffectId, &'static str)>,
}

/// Calls that may wait until the master has answered others. Mostly it answers within milliseconds.
pub(crate) const JOBS_AT_MOST: usize = 1024;

/// Calls that may arrive in any order, since they are about different things.
#[derive(Clone, Copy)]
enum Kind {
    Acknowledgements,
    Offers,
    Tasks,
}

impl Kind {
    const ALL: [Kind; 3] = [Kind::Acknowledgements, Kind::Offers, Kind::Tasks];

    fn of(call: &Call) -> Self {
        use call::Type as T;
        match call.r#type() {
            T::Acknowledge | T::AcknowledgeOperationStatus => Kind::Acknowledgements,
            T::Decline
            | T::Suppress
            | T::Revive
            | T::AcceptInverseOffers
            | T::DeclineInverseOffers => Kind::Offers,
            _ => Kind::Tasks,
        }
    }
}

/// Sends calls to the master. Those of one kind arrive in the order in which they were decided. No
/// kind waits for another one.
pub(crate) async fn send_to_master(
    handle: SchedulerHandle,
    mut jobs: mpsc::Receiver<MesosJob>,
    facts: FactSender,
    metrics: Arc<Metrics>,
) {
    let mut senders = Vec::new();
    let lanes = Kind::ALL.map(|_| {
        let (lane, jobs) = mpsc::channel(JOBS_AT_MOST);
        let (handle, facts) = (handle.clone(), facts.clone());
        senders.push(send_in_order(handle, jobs, facts, Arc::clone(&metrics)));
        lane
    });
    let distribute = async move {
        while let Some(job) = jobs.recv().await {
            // Fails only when the process is ending.
            let _ = lanes[Kind::of(&job.call) as usize].send(job).await;
        }
    };
    // All in this task, so that a panic reaches its supervisor.
    tokio::join!(distribute, futures_util::future::join_all(senders));
}

async fn send_in_order(
    handle: SchedulerHandle,
    mut jobs: mpsc::Receiver<MesosJob>,
    facts: FactSender,
    metrics: Arc<Metrics>,
) {
    while let Some(job) = jobs.recv().await {
        let name = job.effect.map_or("acknowledge", |(_, name)| name);
        metrics.note_mesos_call(name);
        failpoint::hit(Stage::Before, name);
        let result = handle.call(job.epoch, job.call).await;
        failpoint::hit(Stage::After, name);
        if let Err(error) = &result {
            warn!(effect = name, %error, "a call to the Mesos master failed");
        }
        if let Some((id, name)) = job.effect {
            let outcome = outcome(result);
            metrics.note_effect_done(name, &outcome);
            // Fails only when the loop is gone.
            let _ = facts.send_event(Event::EffectDone { id, outcome }).await;
        }
    }
}

fn outcome<E: std::fmt::Display>(result: Result<(), E>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed {
            why: error.to_string(),
        },
    }
}

/// The call to the master that an effect stands for; none if it is for etcd.
///
/// `feedback` is that of the agent whose offer the effect accepts.
///
/// # Errors
///
/// When it cannot be written, or its agent could not fetch what it needs.
pub(crate) fn mesos_call(
    effect: &Effect,
    model: &Model,
    frame: &LaunchFrame,
    source: &FileSource,
    feedback: Feedback,
    certificates: &Certificates,
) -> Result<Option<Call>, BuildCallError> {
    Ok(Some(match effect {
        Effect::Accept { offer_id, .. }
        | Effect::Release { offer_id, .. }
        | Effect::VerifyBackup { offer_id, .. } => {
            let operations = operations_on(effect, frame, source, feedback)?;
            // What is left of the offer may come again at once: another pod may want the
            // volume that is on the same agent.
            Call::accept([v1_offer(offer_id)], operations, 0.0)
        }
        Effect::Decline { offers, refuse } => {
            Call::decline(offers.iter().map(v1_offer), refuse.as_secs_f64())
        }
        Effect::TearDown => Call::teardown(),
        Effect::Suppress => Call::suppress(),
        Effect::Revive => Call::revive(),
        Effect::Reconcile { tasks } => Call::reconcile(
            tasks
                .iter()
                .map(|(task, agent)| (v1_task(task), v1_agent(agent))),
        ),
        Effect::ReconcileAll => Call::reconcile([]),
        Effect::Kill {
            task_id,
            agent_id,
            is_short,
            ..
        } => {
            let policy = is_short.then(short_grace);
            Call::kill(v1_task(task_id), v1_agent(agent_id), policy)
        }
        Effect::RunTrial {
            agent_id,
            executor_id,
            id,
            program,
            tuning,
            user,
            ..
        } => {
            let what = (tuning, user.as_ref());
            let has_spare_agent = user.is_some() && trials::has_spare_agent(model);
            let cas = certificates.cas_of_pre_issued();
            let data = trials::request(
                id,
                program.as_ref(),
                what,
                source,
                has_spare_agent,
                cas,
            )?;
            Call::message(v1_agent(agent_id), v1_executor(executor_id), data)
        }
        Effect::Drain {
            agent_id,
            executor_id,
            ..
        } => {
            let data = serde_json::to_vec(&SchedulerMessage::Drain)?;
            Call::message(v1_agent(agent_id), v1_executor(executor_id), data)
        }
        Effect::EndDrain {
            agent_id,
            executor_id,
            ..
        } => {
            let data = serde_json::to_vec(&SchedulerMessage::EndDrain)?;
            Call::message(v1_agent(agent_id), v1_executor(executor_id), data)
        }
        Effect::RenewCertificates {
            agent_id,
            executor_id,
            ..
        } => {
            let data = serde_json::to_vec(&SchedulerMessage::RenewCertificates)?;
            Call::message(v1_agent(agent_id), v1_executor(executor_id), data)
        }
        Effect::AskVolume {
            agent_id,
            executor_id,
            request,
            ..
        } => {
            let mut request = request.clone();
            if let Some(stage) = &mut request.stage {
                stage.url.insert_str(0, &source.base_url);
            }
            if let Some(export) = &mut request.export {
                export.url = format!("{}{ARTIFACT_PATH}{}", source.base_url, export.url);
            }
            let data = serde_json::to_vec(&SchedulerMessage::Volume(request))?;
            Call::message(v1_agent(agent_id), v1_executor(executor_id), data)
        }
        Effect::AddLearner { .. }
        | Effect::ChangePeerUrl { .. }
        | Effect::Promote { .. }
        | Effect::RemoveMember { .. }
        | Effect::Disarm { .. }
        | Effect::Defragment { .. }
        | Effect::Compact { .. }
        | Effect::TakeSnapshot { .. }
        | Effect::BackUpBeforeStop { .. }
        | Effect::PrepareRestore { .. }
        | Effect::EnableDowngrade { .. }
        | Effect::CancelDowngrade
        | Effect::SwitchAuthentication { .. }
        | Effect::MoveLeader { .. } => return Ok(None),
    }))
}

pub(super) fn message_call(
    launch: &Launch,
    message: &SchedulerMessage,
) -> Result<Call, BuildCallError> {
    let data = serde_json::to_vec(message)?;
    Ok(Call::message(
        v1_agent(&launch.agent_id),
        v1_executor(&launch.executor_id),
        data,
    ))
}

fn short_grace() -> v1::KillPolicy {
    let nanoseconds = SHORT_GRACE_NANOSECONDS;
    let grace_period = Some(v1::DurationInfo { nanoseconds });
    v1::KillPolicy { grace_period }
}

fn v1_offer(id: &OfferId) -> v1::OfferId {
    let value = id.0.clone();
    v1::OfferId { value }
}

fn v1_task(id: &TaskId) -> v1::TaskId {
    let value = id.0.clone();
    v1::TaskId { value }
}

fn v1_agent(id: &AgentId) -> v1::AgentId {
    let value = id.0.clone();
    v1::AgentId { value }
}

fn v1_executor(id: &ExecutorId) -> v1::ExecutorId {
    let value = id.0.clone();
    v1::ExecutorId { value }
}

/// What is done with the offer that an effect accepts.
fn operations_on(
    effect: &Effect,
    frame: &LaunchFrame,
    source: &FileSource,
    feedback: Feedback,
) -> Result<Vec<v1::offer::Operation>, BuildCallError> {
    match effect {
        Effect::Accept {
            pod, operations, ..
        } => {
            let mut messages = Vec::new();
            for operation in operations {
                messages.extend(operation_messages(
                    frame, source, *pod, operation, feedback,
                )?);
            }
            Ok(messages)
        }
        Effect::Release {
            pod,
            placement,
            has_volume,
            shown,
            ..
        } => {
            let (reserver, there) = (&frame.reserver, (*has_volume, shown));
            Ok(operations::release(
                reserver, *pod, placement, there, feedback,
            ))
        }
        Effect::VerifyBackup {
            agent_id,
            role,
            verification,
            task,
            executor,
            programs,
            ..
        } => {
            let task = tasks::verification(
                frame,
                agent_id,
                verification,
                format!("{}{}", source.base_url, verification.from),
                programs.etcd(),
                [task, executor].map(|amounts| Reserver::unreserved(role, amounts)),
                &source.fetch_spec(programs)?,
            )?;
            Ok(vec![v1::offer::Operation::launch(vec![task])])
        }
        _ => Ok(Vec::new()),
    }
}

fn operation_messages(
    frame: &LaunchFrame,
    source: &FileSource,
    pod: SlotName,
    operation: &OfferOperation,
    feedback: Feedback,
) -> Result<Vec<v1::offer::Operation>, BuildCallError> {
    Ok(match operation {
        // Mesos tells of a launch by the task's statuses, and takes no name
        // for it.
        OfferOperation::Launch(order) => {
            let mut fetch = source.fetch_spec(&order.programs)?;
            let mut order = order.clone();
            let is_restore =
                order.spec.restore_from.is_some() || order.spec.reseed_from.is_some();
            let prelude = source.artifacts.reusable.launch_command_prefix(
                &order.placement.reservation_id,
                &mut fetch,
                &mut order.spec.etcd,
                if is_restore {
                    LaunchKind::Restore
                } else {
                    LaunchKind::Any
                },
                std::time::Instant::now(),
            );
            match &order.spec.restore_from {
                Some(from) if from.starts_with(ARTIFACT_PATH) => {
                    order.spec.snapshot_url = Some(format!("{}{from}", source.base_url));
                }
                Some(from) => fetch.uris.push(FetchUri::snapshot(from)),
                None => {}
            }
            let mut task = tasks::task_info(frame, &order, &fetch)?;
            tasks::prepend_command(&mut task, &prelude);
            vec![v1::offer::Operation::launch(vec![task])]
        }
        other => operations::messages(&frame.reserver, pod, other, feedback),
    })
}

/// What the effects on etcd need to reach the members.
#[derive(Clone)]
pub(crate) struct EtcdAccess {
    pub(crate) published: PublishedReceiver,
    pub(crate) members: Client,
    /// A defragmentation waits for those who read a member's snapshot.
    pub(crate) readers: Readers,
    pub(crate) secrets: SecretReader,
    /// A prefix restore reads the snapshot that precedes a compaction.
    pub(crate) backups: Arc<BackupService>,
}

impl EtcdAccess {
    fn compaction_limit(&self) -> Duration {
        maintenance::compaction_limit(max_db_size_in_use(&self.published.borrow()))
    }
}

/// Carries out an effect on etcd, through the members at these client URLs:
/// the leader's first, since only it can do some of them.
pub(crate) async fn ask_etcd(
    id: EffectId,
    effect: Effect,
    client_urls: Vec<String>,
    etcd: EtcdAccess,
    facts: FactSender,
    metrics: Arc<Metrics>,
) {
    let name = effect.name();
    failpoint::hit(Stage::Before, name);
    let limit = match &effect {
        // It says itself when its own limit is over.
        Effect::Defragment { limit, .. } => 2 * *limit + MEMBERSHIP_LIMIT,
        Effect::Compact { .. } => {
            snapshots::ENDED_WITHIN + etcd.compaction_limit() + MEMBERSHIP_LIMIT
        }
        _ => MEMBERSHIP_LIMIT,
    };
    let result =
        tokio::time::timeout(limit, Box::pin(ask_members(&effect, &client_urls, &etcd)))
            .await
            .unwrap_or_else(|_| Err(format!("no answer within {limit:?}")));
    failpoint::hit(Stage::After, name);
    match &result {
        Ok(()) => info!(%effect, "etcd confirmed"),
        Err(why) => warn!(%effect, why, "etcd did not confirm"),
    }
    let outcome = outcome(result);
    metrics.note_effect_done(name, &outcome);
    // Fails only when the loop is gone.
    let _ = facts.send_event(Event::EffectDone { id, outcome }).await;
}

/// Carries out an effect on the backups. The event loop hears of the result before the effect is
/// called done: what is in the store and not in the state is only in the way.
pub(crate) async fn ask_backups(
    id: EffectId,
    effect: Effect,
    backups: Arc<BackupService>,
    sources: Arc<RestoreSources>,
    facts: FactSender,
    metrics: Arc<Metrics>,
) {
    let name = effect.name();
    failpoint::hit(Stage::Before, name);
    let result = match &effect {
        Effect::TakeSnapshot { target } => {
            let taken = backups.create_before_upgrade(&target.0).await;
            taken.map(|stored| {
                Event::SnapshotTaken(SnapshotTaken {
                    precedes: None,
                    target: target.clone(),
                    path: stored.location,
                    revision: stored.manifest.revision,
                    bytes: stored.manifest.archive_bytes,
                    at: crate::state::clock::monotonic(),
                })
            })
        }
        Effect::BackUpBeforeStop { .. } => {
            let taken = backups.create_before_stop().await;
            backups.flush_changes(STOP_WAITS_FOR).await;
            taken.map(|()| Event::Tick)
        }
        Effect::PrepareRestore {
            backup,
            must_save,
            without_saving,
            since,
        } => {
            let prepared = sources.prepare(backup, *must_save, *without_saving);
            let prepared = prepared.await;
            let since = *since;
            prepared.map(|from| Event::RestorePrepared { since, from })
        }
        _ => return,
    };
    failpoint::hit(Stage::After, name);
    let outcome = match result {
        Ok(event) => {
            // Fails only when the loop is gone.
            let _ = facts.send_event(event).await;
            Outcome::Done
        }
        Err(why) => {
            warn!(%effect, %why, "the backups did not do it");
            let why = match (&effect, why) {
                // The plan's error names the backup.
                (
                    Effect::PrepareRestore { backup, .. },
                    BackupError::Damaged { id, why },
                ) if id == *backup => {
                    format!("the backup has failed its check: {why}")
                }
                (_, why) => why.to_string(),
            };
            Outcome::Failed { why }
        }
    };
    metrics.note_effect_done(name, &outcome);
    let _ = facts.send_event(Event::EffectDone { id, outcome }).await;
}

/// Asks for a vote until etcd finds that the learner has nearly all, for a while.
async fn promote(client: &Connection, member_id: u64) -> Result<(), EtcdError> {
    let started = Instant::now();
    loop {
        match client.promote(member_id).await {
            Err(EtcdError::LearnerNotReady) if started.elapsed() < ASK_FOR_VOTE => {
                tokio::time::sleep(ASK_FOR_VOTE_EVERY).await;
            }
            answer => return answer,
        }
    }
}

/// Asks one member after the other until one can be reached.
async fn ask_members(
    effect: &Effect,
    client_urls: &[String],
    etcd: &EtcdAccess,
) -> Result<(), String> {
    if let Effect::Defragment { pod, limit, .. } = effect
        && !etcd.readers.have_ended(*pod, *limit).await
    {
        return Err("a client is reading a snapshot from this member".to_owned());
    }
    // An operator's round begins with the command, and so passes the suspensions from before.
    let initiator = match effect {
        Effect::Compact {
            scope:
                CompactionScope::Round {
                    since,
                    is_automatic: false,
                    ..
                },
        } => Initiator::Operator { asked_at: *since },
        _ => Initiator::Scheduler,
    };
    let members = etcd.members.on_behalf_of(initiator);
    // A refusal says more than a member that is down.
    let (mut refused, mut away) = (None, "no member is running".to_owned());
    for url in client_urls {
        let client = match members.connect_with(url, CallLimits::default()).await {
            Ok(client) => Arc::new(client),
            Err(error) => {
                away = error.to_string();
                continue;
            }
        };
        match ask(&client, etcd, effect).await? {
            Ok(()) => return Ok(()),
            // It may have happened: only the member list can tell.
            Err(error) if error.may_have_happened() => return Err(error.to_string()),
            Err(error) => refused = Some(error.to_string()),
        }
    }
    Err(refused.unwrap_or(away))
}

/// Asks one member. The outer error holds for all members.
async fn ask(
    client: &Arc<Connection>,
    etcd: &EtcdAccess,
    effect: &Effect,
) -> Result<Result<(), EtcdError>, String> {
    Ok(match effect {
        Effect::AddLearner { peer_url, .. } => {
            client.add_learner(peer_url).await.map(drop)
        }
        Effect::Promote { member_id, .. } => promote(client, member_id.0).await,
        Effect::RemoveMember { member_id, .. } => client.remove(member_id.0).await,
        Effect::ChangePeerUrl {
            member_id,
            peer_url,
            ..
        } => {
            let urls = [peer_url.clone()];
            client.update_peer_urls(member_id.0, &urls).await
        }
        Effect::MoveLeader { to, .. } => client.move_leader(to.0).await,
        Effect::EnableDowngrade { to } => {
            client.enable_downgrade(&to.minor_version()).await
        }
        Effect::CancelDowngrade => client.cancel_downgrade().await,
        Effect::SwitchAuthentication { on: false, .. } => {
            client.disable_authentication().await
        }
        Effect::SwitchAuthentication {
            password, revokes, ..
        } => {
            let secrets = &etcd.secrets;
            let password = secrets.root_password_to_set(password.as_deref()).await;
            let password = password.map_err(|why| why.to_string())?;
            // Nobody knows the next one, so only certificates are left.
            let random = revokes.then(|| uuid::Uuid::new_v4().to_string());
            let password = password.or(random);
            client.enable_authentication(password.as_deref()).await
        }
        Effect::Defragment {
            member_id, limit, ..
        } => Ok(maintenance::defragment(client, *member_id, *limit).await?),
        Effect::Compact { scope } => {
            let recording = etcd.backups.record_deletions();
            let consumer =
                recording.map(|(pieces, rest)| SnapshotConsumer::new(pieces, rest));
            maintenance::compact(client, *scope, etcd.compaction_limit(), consumer)
                .await?
        }
        Effect::Disarm { alarm } => {
            client.disarm(alarm.member_id.0, alarm.kind.as_str()).await
        }
        _ => return Err("not an effect on etcd".to_owned()),
    })
}
