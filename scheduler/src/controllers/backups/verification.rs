//! Verifies backups. A task of its own restores each one into an etcd that nobody else uses, and
//! tells what is there.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_api::backup_id::{LATEST, Point};
use etcd_api::backups::{Backup, VerifiedMoment};

use etcd_backup::Manifest;
use etcd_backup::catalog::{Trigger, View};
use etcd_keys::Wanted;
use etcd_launch::SNAPSHOT_FILE;
use etcd_launch::fault::Fault;
use etcd_launch::verification::{DataSeen, VerificationFailure, Verified};
use etcd_planner::Event;
use etcd_planner::health::alarms::megabytes;
use etcd_planner::model::observed::Verification;
use etcd_planner::model::offer::{Megabytes, TaskId};
use mesos_v1::v1;
use tokio::sync::watch;
use tokio::time::timeout;

use tracing::info;
use uuid::Uuid;

use super::attempts::AttemptCounter;
use super::decision::{Requests, VerifyRequests};
use super::recorder::Recorder;
use super::repository::Repository;
use super::snapshots::Snapshots;
use crate::adapters::artifacts::ARTIFACT_PATH;
use crate::controllers::context::Context;
use crate::controllers::errors::{BackupError, KeyspaceError, catch_panic};
use crate::controllers::jobs::{Job, JobKind};
use crate::controllers::keyspace::{KeyReader, spawn_thread};

/// How long an agent with enough resources is looked for.
const BEGUN_WITHIN: Duration = Duration::from_secs(600);
/// For a backup of the default schedule. Agents that are full are no fault, and operators' commands wait for this.
const OPTIONAL_BEGUN_WITHIN: Duration = Duration::from_secs(60);
/// An agent downloads the archive, and etcd reads all of it.
const ENDED_WITHIN: Duration = Duration::from_secs(3600);

/// What the task found out, or why nothing is known.
type Found = Result<Verified, String>;

/// What Mesos has told of the task.
#[derive(Clone, Default)]
enum Told {
    #[default]
    Nothing,
    HasBegun,
    HasEnded(Found),
}

/// What it means if no agent has the capacity for a verification.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// A warning, and another attempt later.
    Required,
    /// The backup stays unverified.
    Optional,
}

/// A verification that is under way.
pub(crate) struct Running {
    asked: Verification,
    told: watch::Sender<Told>,
}

pub(crate) struct Verifier {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    keys: Arc<KeyReader>,
    snapshots: Arc<Snapshots>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    verification: Option<Running>,
    comparison: Option<(String, VerifiedMoment)>,
    /// See [`VerifyRequests`].
    new_backup: Option<String>,
    retry: Option<(String, AttemptCounter)>,
}

impl Verifier {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        keys: Arc<KeyReader>,
        snapshots: Arc<Snapshots>,
    ) -> Self {
        Verifier {
            context: Arc::clone(&repository.context),
            repository,
            recorder,
            keys,
            snapshots,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Verifies a backup in the background.
    ///
    /// # Errors
    ///
    /// If another one is being verified, or there is no such backup.
    pub(crate) async fn begin_verification(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<Backup, BackupError> {
        let store = self.repository.store().await?;
        let manifest = self.repository.find_full(&store, id).await?;
        self.start(&manifest, Need::Required)?;
        Ok(Backup {
            is_being_verified: true,
            ..self.repository.describe(manifest, &store)
        })
    }

    /// Verifies this backup in the background.
    pub(crate) fn verify(
        self: &Arc<Self>,
        manifest: &Manifest,
    ) -> Result<(), BackupError> {
        let is_retry = self
            .state()
            .retry
            .as_ref()
            .is_some_and(|(id, _)| *id == manifest.id);
        if Trigger::of(manifest) == Trigger::DefaultSchedule && !is_retry {
            return self.start(manifest, Need::Optional);
        }
        self.start(manifest, Need::Required)
    }

    fn start(
        self: &Arc<Self>,
        manifest: &Manifest,
        need: Need,
    ) -> Result<(), BackupError> {
        let (asked, told) = self.enter_verification(manifest)?;
        self.state().new_backup.take_if(|id| *id == manifest.id);
        let retry = self.state().retry.take_if(|(id, _)| *id == manifest.id);
        let mut failures = retry.map(|(_, failures)| failures).unwrap_or_default();
        let is_first_attempt = failures.attempts().count == 0;
        let (this, manifest) = (Arc::clone(self), manifest.clone());

        self.context.jobs.spawn(async move {
            let (task_id, id) = (asked.task_id.clone(), manifest.id.clone());
            let (this, manifest) = (&this, &manifest);
            let followed = |job: Job| {
                catch_panic(async move {
                    let outcome =
                        this.follow(manifest.clone(), asked, told, need, &job).await;
                    // The comparison costs a member a snapshot, so attempts that keep failing leave it out.
                    if outcome.is_ok() || is_first_attempt {
                        this.repository.reread_damaged_segments().await;
                        this.verify_moment(manifest, job).await;
                    }
                    Ok(outcome)
                })
            };
            let job = JobKind::Verification(id.clone());
            let outcome = this
                .context
                .jobs
                .run(job, &Job::default(), followed)
                .await
                .flatten();
            if let Err(why) = outcome.unwrap_or_else(|error| Err(error.to_string())) {
                this.repository.note_unverified(&id, &why);
                failures.add();
                this.state().retry = Some((id, failures));
            }
            this.repository.notify();
            this.context.persist().await;
            // Only now is the result written down.
            let is_it = |it: &mut Running| it.asked.task_id == task_id;
            this.state().verification.take_if(is_it);
            // Fails only when the event loop is gone.
            let _ = this
                .context
                .results
                .send_event(Event::VerificationEnded(task_id))
                .await;
            // A backup that was taken meanwhile has had to wait for its own.
            this.start_due();
        });
        Ok(())
    }

    /// Has a new backup verified as soon as no other one is, if `backup.verify` is on.
    pub(crate) fn add_new_backup(self: &Arc<Self>, manifest: &Manifest) {
        if self.repository.config().verifies {
            self.state().new_backup = Some(manifest.id.clone());
            self.start_due();
        }
    }

    /// `None` while a verification runs.
    pub(crate) fn requests(&self) -> Option<VerifyRequests> {
        let state = self.state();
        if state.verification.is_some() {
            return None;
        }
        Some(VerifyRequests {
            new_backup: state
                .new_backup
                .clone()
                .filter(|_| self.repository.config().verifies),
            retry: state
                .retry
                .as_ref()
                .map(|(id, failures)| (id.clone(), failures.attempts())),
        })
    }

    fn start_due(self: &Arc<Self>) {
        let requests = Requests {
            verify: self.requests(),
            ..Requests::default()
        };
        if let Some(manifest) = self.repository.decide(requests).verify
            && let Err(why) = self.verify(&manifest)
        {
            info!(id = manifest.id, %why, "the backup is not verified yet");
        }
    }

    fn enter_verification(
        &self,
        manifest: &Manifest,
    ) -> Result<(Verification, watch::Receiver<Told>), BackupError> {
        let mut state = self.state();
        if let Some(other) = &state.verification {
            return Err(BackupError::BeingVerified(other.asked.backup.clone()));
        }
        // Whoever knows the path can read all data.
        let secret = Uuid::new_v4().simple();
        let asked = Verification {
            task_id: TaskId(format!("verification__{}", Uuid::new_v4())),
            backup: manifest.id.clone(),
            from: format!("{ARTIFACT_PATH}{secret}/{SNAPSHOT_FILE}"),
            revision: manifest.revision,
            database: Megabytes(megabytes(manifest.database_bytes)),
            launched_on: None,
        };
        let (sender, told) = watch::channel(Told::Nothing);
        state.verification = Some(Running {
            asked: asked.clone(),
            told: sender,
        });
        Ok((asked, told))
    }

    /// The id of the backup that is being verified.
    pub(crate) fn being_verified(&self) -> Option<String> {
        Some(self.state().verification.as_ref()?.asked.backup.clone())
    }

    pub(crate) fn verifying_task(&self) -> Option<TaskId> {
        Some(self.state().verification.as_ref()?.asked.task_id.clone())
    }

    /// The backup whose snapshot an agent may get at this path.
    pub(crate) fn served_at(&self, path: &str) -> Option<String> {
        let state = self.state();
        let asked = &state.verification.as_ref()?.asked;
        (asked.from == path).then(|| asked.backup.clone())
    }

    /// Waits for the result, and writes it down. The error says why there is none.
    async fn follow(
        &self,
        manifest: Manifest,
        asked: Verification,
        mut told: watch::Receiver<Told>,
        need: Need,
        job: &Job,
    ) -> Result<(), String> {
        let within = match need {
            Need::Required => BEGUN_WITHIN,
            Need::Optional => OPTIONAL_BEGUN_WITHIN,
        };
        let found = job.wait_for(self.look_into(asked, &mut told, within)).await;
        let has_begun = !matches!(*told.borrow(), Told::Nothing);
        let has_run = matches!(*told.borrow(), Told::HasEnded(_));
        let error = match found {
            Ok(Verified::Restored(seen)) => compare(&manifest, &seen).err(),
            Ok(Verified::Damaged { why }) => Some(why),
            // Of a damaged archive, the agent sees only that the data breaks off.
            Err(_) if has_run && self.repository.is_damaged(&manifest, job).await => {
                return Ok(());
            }
            Err(why) if !has_begun && need == Need::Optional => {
                info!(id = manifest.id, why, "the backup stays unverified");
                return Ok(());
            }
            Err(why) => return Err(why),
        };
        self.repository.note_verified(manifest, error).await;
        Ok(())
    }

    async fn look_into(
        &self,
        asked: Verification,
        told: &mut watch::Receiver<Told>,
        begun_within: Duration,
    ) -> Found {
        let asked = Event::VerificationAsked(asked);
        let _ = self.context.results.send_event(asked).await;
        let has_begun = told.wait_for(|told| !matches!(told, Told::Nothing));
        if timeout(begun_within, has_begun).await.is_err() {
            let needs = &self.context.published.borrow().target.needs;
            let (cpus, mem) = (needs.cpus.0 + needs.executor_cpus.0, needs.mem.0);
            let cpus = cpus as f64 / 1000.0;
            return Err(format!(
                "no agent had {cpus} cpus and {mem} MB of memory free within {begun_within:?}"
            ));
        }
        let has_ended = told.wait_for(|told| matches!(told, Told::HasEnded(_)));
        let told = timeout(ENDED_WITHIN, has_ended).await;
        match told.map(|told| told.map(|told| told.clone())) {
            Ok(Ok(Told::HasEnded(found))) => found,
            Ok(_) => Err("it ended without a result".to_owned()),
            Err(_) => Err(format!("it took longer than {ENDED_WITHIN:?}")),
        }
    }

    /// Notes what Mesos tells of the task that verifies a backup.
    pub(crate) fn note_status(&self, status: &v1::TaskStatus) {
        use v1::TaskState as S;
        let is_of_it = |it: &Running| it.asked.task_id.0 == status.task_id.value;
        if !self.state().verification.as_ref().is_some_and(is_of_it) {
            return;
        }
        match v1::TaskState::try_from(status.state) {
            Ok(S::TaskStaging | S::TaskStarting | S::TaskRunning | S::TaskKilling) => {
                self.tell(Told::HasBegun);
            }
            Ok(S::TaskFinished) => {
                let verified = serde_json::from_slice(status.data());
                self.tell(Told::HasEnded(verified.map_err(|why| why.to_string())));
            }
            Ok(state) => {
                let why = format!("{}: {}", state.as_str_name(), status.message());
                let fault = serde_json::from_slice::<VerificationFailure>(status.data())
                    .map_or(Fault::Unknown, |failure| failure.fault);
                self.tell(Told::HasEnded(Err(fault.annotate(why))));
            }
            Err(_) => {}
        }
    }

    /// The task cannot be launched.
    pub(crate) fn not_launched(&self, why: String) {
        self.tell(Told::HasEnded(Err(why)));
    }

    fn tell(&self, newest: Told) {
        if let Some(running) = &self.state().verification {
            running.told.send_if_modified(|told| {
                // The first end counts.
                let goes_on = !matches!(told, Told::HasEnded(_));
                if goes_on {
                    *told = newest;
                }
                goes_on
            });
        }
    }
}

/// Whether the restored data is what the member had.
fn compare(manifest: &Manifest, seen: &DataSeen) -> Result<(), String> {
    if seen.revision < manifest.revision {
        return Err(format!(
            "its data ends at revision {}, and not at {}",
            seen.revision, manifest.revision
        ));
    }
    let Some((had, has)) = manifest.content.zip(seen.content) else {
        return Ok(());
    };
    if has.keys != had.keys {
        return Err(format!("it has {} keys, and not {}", has.keys, had.keys));
    }
    if has.compact_revision == had.compact_revision && has.hash != had.hash {
        return Err("its keys differ from those of the member".to_owned());
    }
    Ok(())
}

const FLUSHED_FOR_VERIFICATION_WITHIN: Duration = Duration::from_secs(60);

impl Verifier {
    /// Compares the current moment with the cluster, as part of a backup's verification.
    pub(crate) async fn verify_moment(self: &Arc<Self>, with: &Manifest, job: Job) {
        if !self.repository.config().options.continuous
            || !self.context.published.borrow().supports_continuous_backup()
            || with.cluster_id != self.context.cluster_id()
        {
            return;
        }
        let compared = Box::pin(self.compare_moment(&with.cluster_id, job)).await;
        let (revision, error) = match compared {
            Ok((revision, difference)) => (Some(revision), difference),
            Err(why) => (None, Some(why.to_string())),
        };
        let verified = VerifiedMoment {
            at_ms: self.context.clock.now().0,
            revision,
            error,
        };
        self.state().comparison = Some((with.id.clone(), verified));
    }

    /// Returns the revision, and what differs.
    async fn compare_moment(
        self: &Arc<Self>,
        cluster_id: &str,
        job: Job,
    ) -> Result<(i64, Option<String>), KeyspaceError> {
        let wanted = Wanted::default();
        let (live, _) = self.keys.keys_now(&wanted, &job).await?;
        let revision = live.revision.max(1);
        let (expected, leases) =
            spawn_thread(move || Ok((live.digest(live.revision)?, live.leases))).await?;
        self.recorder
            .flush_changes(FLUSHED_FOR_VERIFICATION_WITHIN)
            .await;
        // From the backup before the newest, so that each segment is read by some verification.
        let catalog = self.repository.catalog();
        let timeline = catalog.timeline(cluster_id, View::Restorable);
        let mut bases = timeline.bases.iter().rev().take(2);
        let base = bases.rfind(|it| timeline.chain(it.revision, revision).is_some());
        let id = Point::Revision(revision).id(base.map_or(LATEST, |it| &it.id));
        let built = self.snapshots.keys_of(&id, &wanted, &job).await?;
        let wrong_ttls = self.recorder.count_wrong_ttls(&leases, &built).await;
        let found = spawn_thread(move || Ok(built.digest(built.revision)?)).await?;
        let differing = if found != expected {
            "its keys".to_owned()
        } else if wrong_ttls > 0 {
            format!("the TTLs of {wrong_ttls} leases")
        } else {
            return Ok((revision, None));
        };
        let difference = format!(
            "{differing} at revision {revision} differ from those of the cluster"
        );
        Ok((revision, Some(difference)))
    }

    /// The last comparison with the cluster, and the backup whose verification it was part of.
    pub(crate) fn comparison(&self) -> Option<(String, VerifiedMoment)> {
        self.state().comparison.clone()
    }

    pub(crate) fn set_comparison(&self, comparison: Option<(String, VerifiedMoment)>) {
        self.state().comparison = comparison;
    }

    pub(crate) fn verified_moment(&self, id: &str) -> Option<VerifiedMoment> {
        self.comparison()
            .and_then(|(backup, result)| (backup == id).then_some(result))
    }
}

#[cfg(test)]
mod tests {
    use etcd_launch::verification::Content;

    use super::*;

    #[test]
    fn what_differs() {
        let content = |(keys, hash, compact_revision)| Content {
            keys,
            hash,
            compact_revision,
        };
        let check = |has: (u64, u32, i64), revision: i64, expected: &str| {
            let manifest = Manifest {
                revision: 7,
                content: Some(content((3, 9, 1))),
                ..Manifest::default()
            };
            let seen = DataSeen {
                revision,
                content: Some(content(has)),
            };
            let told = compare(&manifest, &seen).err().unwrap_or_default();
            assert_eq!(told, expected);
        };
        check((3, 9, 1), 8, "");
        check((3, 8, 2), 7, "");
        check((3, 9, 1), 6, "its data ends at revision 6, and not at 7");
        check((2, 9, 1), 7, "it has 2 keys, and not 3");
        check((3, 8, 1), 7, "its keys differ from those of the member");
    }
}
