//! Verifies backups by a test restore. A separate Mesos task restores the backup into a private
//! etcd, and reports the data that it finds.

use std::sync::Arc;
use std::time::Duration;

use etcd_api::backup_id::{LATEST, Point};
use etcd_api::backups::{Backup, VerifiedMoment};

use etcd_backup::Manifest;
use etcd_backup::catalog::{Trigger, View};
use etcd_keys::ReadFilter;

use etcd_launch::verification::{DataSeen, Verified};

use tracing::info;

use crate::cluster::{VerificationError, VerificationRequest};
use crate::decision::{Requests, VerifyRequests};
use crate::environment::Environment;
use crate::error::{BackupError, KeyspaceError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::keyspace::{KeyReader, spawn_thread};
use crate::recorder::Recorder;
use crate::repository::Repository;
use crate::snapshots::Snapshots;
use crate::state::VerificationState;
use parking_lot::MappedMutexGuard;

/// How long a required verification waits for an agent with enough free resources.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the verification of a backup from the default schedule waits for an agent. It is short
/// because full agents are not a fault, and operators' commands have to wait for the verification.
const OPTIONAL_START_TIMEOUT: Duration = Duration::from_secs(60);

/// Determines what happens if no agent has the capacity for a verification.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Necessity {
    /// The service raises a warning, and tries again later.
    Required,
    /// The backup stays unverified, without a warning.
    Optional,
}

pub(crate) struct Verifier {
    env: Arc<Environment>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    keys: Arc<KeyReader>,
    snapshots: Arc<Snapshots>,
}

impl Verifier {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        keys: Arc<KeyReader>,
        snapshots: Arc<Snapshots>,
    ) -> Self {
        Verifier {
            env: Arc::clone(&repository.env),
            repository,
            recorder,
            keys,
            snapshots,
        }
    }

    fn state(&self) -> MappedMutexGuard<'_, VerificationState> {
        self.env.lock_state_part(|state| &mut state.verification)
    }

    /// Starts to verify the backup with this ID in the background, and returns its description.
    ///
    /// # Errors
    ///
    /// Fails if another backup is being verified, or if the backup does not exist.
    pub(crate) async fn begin_verification(
        self: &Arc<Self>,
        id: &str,
    ) -> Result<Backup, BackupError> {
        let store = self.repository.store().await?;
        let manifest = self.repository.find_full_backup(&store, id).await?;
        self.spawn_verification(&manifest, Necessity::Required)?;
        Ok(Backup {
            is_being_verified: true,
            ..self.repository.describe(manifest, &store)
        })
    }

    /// Starts to verify a backup in the background. The first attempt for a backup from the default
    /// schedule is optional: it is dropped if no agent has capacity.
    pub(crate) fn start_automatic_verification(
        self: &Arc<Self>,
        manifest: &Manifest,
    ) -> Result<(), BackupError> {
        let is_retry = self
            .state()
            .retry
            .as_ref()
            .is_some_and(|(id, _)| *id == manifest.id);
        if Trigger::of(manifest) == Trigger::DefaultSchedule && !is_retry {
            return self.spawn_verification(manifest, Necessity::Optional);
        }
        self.spawn_verification(manifest, Necessity::Required)
    }

    fn spawn_verification(
        self: &Arc<Self>,
        manifest: &Manifest,
        necessity: Necessity,
    ) -> Result<(), BackupError> {
        let retry = {
            let mut state = self.state();
            if let Some(other) = &state.being_verified {
                return Err(BackupError::BeingVerified(other.clone()));
            }
            state.being_verified = Some(manifest.id.clone());
            state.new_backup.take_if(|id| *id == manifest.id);
            state.retry.take_if(|(id, _)| *id == manifest.id)
        };
        let mut failures = retry.map(|(_, failures)| failures).unwrap_or_default();
        let is_first_attempt = failures.attempts().count == 0;
        let (this, manifest) = (Arc::clone(self), manifest.clone());

        self.env.jobs.spawn(async move {
            let id = manifest.id.clone();
            let (this, manifest) = (&this, &manifest);
            let verify_in_job = |job: Job| {
                catch_panic(async move {
                    let outcome = this
                        .run_test_restore(manifest.clone(), necessity, &job)
                        .await;
                    // Comparing the continuous backup with the cluster makes a member send a
                    // snapshot, so a retry that has failed again skips the comparison.
                    if outcome.is_ok() || is_first_attempt {
                        this.repository.reread_damaged_segments().await;
                        this.verify_continuous_backup(manifest, job).await;
                    }
                    Ok(outcome)
                })
            };
            let job = JobKind::Verification(id.clone());
            let outcome = this
                .env
                .jobs
                .run(job, &Job::default(), verify_in_job)
                .await
                .flatten();
            if let Err(why) = outcome.unwrap_or_else(|error| Err(error.to_string())) {
                this.repository.record_inconclusive_verification(&id, &why);
                failures.add();
                this.state().retry = Some((id, failures));
            }
            this.env.notify();
            this.env.persist().await;
            // Mark the verification as finished only after its result has been persisted.
            this.state().being_verified = None;
            // A backup that was taken in the meantime may be waiting for its own verification.
            this.start_due_verification();
        });
        Ok(())
    }

    /// If `backup.verify` is on, queues a new backup for verification. The verification starts as
    /// soon as no other is running.
    pub(crate) fn add_new_backup(self: &Arc<Self>, manifest: &Manifest) {
        if self.repository.config().verifies_new_backups {
            self.state().new_backup = Some(manifest.id.clone());
            self.start_due_verification();
        }
    }

    /// Returns the backups that are waiting for a verification or a retry, or `None` while a
    /// verification is running.
    pub(crate) fn requests(&self) -> Option<VerifyRequests> {
        let state = self.state();
        if state.being_verified.is_some() {
            return None;
        }
        let new_backup = match &state.new_backup {
            Some(id) if self.repository.config().verifies_new_backups => Some(id.clone()),
            _ => None,
        };
        Some(VerifyRequests {
            new_backup,
            retry: state
                .retry
                .as_ref()
                .map(|(id, failures)| (id.clone(), failures.attempts())),
        })
    }

    fn start_due_verification(self: &Arc<Self>) {
        let requests = Requests {
            verify: self.requests(),
            ..Requests::default()
        };
        if let Some(manifest) = self.repository.decide(requests).backup_to_verify
            && let Err(why) = self.start_automatic_verification(&manifest)
        {
            info!(id = manifest.id, %why, "the backup is not verified yet");
        }
    }

    pub(crate) fn being_verified(&self) -> Option<String> {
        self.state().being_verified.clone()
    }

    /// Runs the verification task, waits for its result, and records the result in the manifest.
    /// Returns an error with the reason if the verification ended without a result.
    async fn run_test_restore(
        &self,
        manifest: Manifest,

        necessity: Necessity,
        job: &Job,
    ) -> Result<(), String> {
        let agent_timeout = match necessity {
            Necessity::Required => START_TIMEOUT,
            Necessity::Optional => OPTIONAL_START_TIMEOUT,
        };
        let result = job
            .wait_for(self.env.cluster.verify(VerificationRequest {
                backup: manifest.id.clone(),
                revision: manifest.revision,
                database_bytes: manifest.database_bytes,
                start_timeout: agent_timeout,
            }))
            .await;
        let error = match result {
            Ok(Verified::Restored(seen)) => compare_with_manifest(&manifest, &seen).err(),
            Ok(Verified::Damaged { why }) => Some(why),
            // If the archive is damaged, the agent sees only a download that ends early. So check
            // the archive here, which records any damage as the result.
            Err(VerificationError::Failed(_))
                if self.repository.is_damaged(&manifest, job).await =>
            {
                return Ok(());
            }
            Err(VerificationError::NotStarted(why))
                if necessity == Necessity::Optional =>
            {
                info!(id = manifest.id, why, "the backup stays unverified");
                return Ok(());
            }
            Err(error) => return Err(error.to_string()),
        };
        self.repository
            .record_verification_result(manifest, error)
            .await;
        Ok(())
    }
}

/// Checks that the restored data matches what the manifest recorded from the member: the revision,
/// the key count and the hash. The error describes the difference.
fn compare_with_manifest(manifest: &Manifest, restored: &DataSeen) -> Result<(), String> {
    if restored.revision < manifest.revision {
        return Err(format!(
            "its data ends at revision {}, and not at {}",
            restored.revision, manifest.revision
        ));
    }
    let Some((expected, actual)) = manifest.content.zip(restored.content) else {
        return Ok(());
    };
    if actual.keys != expected.keys {
        return Err(format!(
            "it has {} keys, and not {}",
            actual.keys, expected.keys
        ));
    }
    if actual.compact_revision == expected.compact_revision
        && actual.hash != expected.hash
    {
        return Err("its keys differ from those of the member".to_owned());
    }
    Ok(())
}

const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

impl Verifier {
    /// Verifies the continuous backup as part of the verification of the full backup `backup_manifest`: builds
    /// the current recovery point, and compares it with the live cluster. Does nothing unless the
    /// continuous backup is on and `backup_manifest` is a backup of the current cluster.
    pub(crate) async fn verify_continuous_backup(
        self: &Arc<Self>,
        backup_manifest: &Manifest,
        job: Job,
    ) {
        if !self.repository.config().options.continuous
            || !self.env.view().supports_continuous_backup()
            || backup_manifest.cluster_id != self.env.cluster_id()
        {
            return;
        }
        let compared =
            Box::pin(self.compare_with_cluster(&backup_manifest.cluster_id, job)).await;
        let (revision, error) = match compared {
            Ok((revision, difference)) => (Some(revision), difference),
            Err(why) => (None, Some(why.to_string())),
        };
        let verified = VerifiedMoment {
            at_ms: self.env.now_ms(),
            revision,
            error,
        };
        self.state().comparison = Some((backup_manifest.id.clone(), verified));
    }

    /// Builds the recovery point for the cluster's current revision, and compares its keys and
    /// lease TTLs with the cluster's. Returns that revision, and a description of the difference if
    /// there is one.
    async fn compare_with_cluster(
        self: &Arc<Self>,
        cluster_id: &str,
        job: Job,
    ) -> Result<(i64, Option<String>), KeyspaceError> {
        let filter = ReadFilter::default();
        let (live, _) = self.keys.read_current_keys(&filter, &job).await?;
        let revision = live.revision.max(1);
        let (expected, leases) =
            spawn_thread(move || Ok((live.digest(live.revision)?, live.leases))).await?;
        self.recorder.flush_changes(FLUSH_TIMEOUT).await;
        // Build from the second newest full backup if possible, so that every segment is read by
        // some verification.
        let catalog = self.repository.catalog();
        let timeline = catalog.timeline(cluster_id, View::Restorable);
        let mut bases = timeline.bases.iter().rev().take(2);
        let base =
            bases.rfind(|it| timeline.segment_chain(it.revision, revision).is_some());
        let id = Point::Revision(revision).id(base.map_or(LATEST, |it| &it.id));
        let rebuilt = self.snapshots.read_backup_keys(&id, &filter, &job).await?;
        let wrong_ttls = self.recorder.count_wrong_ttls(&leases, &rebuilt).await;
        let actual = spawn_thread(move || Ok(rebuilt.digest(rebuilt.revision)?)).await?;
        let differing = if actual != expected {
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

    pub(crate) fn continuous_comparison_for(&self, id: &str) -> Option<VerifiedMoment> {
        let (backup, result) = self.state().comparison.clone()?;
        (backup == id).then_some(result)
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
        let check = |actual: (u64, u32, i64), revision: i64, expected: &str| {
            let manifest = Manifest {
                revision: 7,
                content: Some(content((3, 9, 1))),
                ..Manifest::default()
            };
            let seen = DataSeen {
                revision,
                content: Some(content(actual)),
            };
            let difference = compare_with_manifest(&manifest, &seen)
                .err()
                .unwrap_or_default();
            assert_eq!(difference, expected);
        };
        check((3, 9, 1), 8, "");
        check((3, 8, 2), 7, "");
        check((3, 9, 1), 6, "its data ends at revision 6, and not at 7");
        check((2, 9, 1), 7, "it has 2 keys, and not 3");
        check((3, 8, 1), 7, "its keys differ from those of the member");
    }
}
