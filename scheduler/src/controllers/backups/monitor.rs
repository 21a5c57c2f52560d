//! Reports the catalog's answers and the workers' failures: in lists, `status`, the metrics and the events.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use etcd_api::What;
use etcd_api::backups::{Backup, BackupList, BackupOverview};
use etcd_backup::catalog::{Catalog, Latest, Trigger, Warning};
use etcd_planner::changes::volumes::save::VolumeState;
use etcd_planner::model::backup_proof::BackupCheck;
use etcd_planner::view::volumes::Row;
use tokio::time::{Instant, timeout};

use super::full::FullBackups;
use super::proof::{self, Reporter};
use super::recorder::{Recorder, RecorderStatus, describe_due};
use super::repository::Repository;
use super::retention::Retention;
use super::schedule::BackupSchedule;
use super::snapshots::Snapshots;
use super::snapshots::resolution::Resolved;
use super::verification::Verifier;
use crate::controllers::context::Context;
use crate::controllers::errors::BackupError;
use crate::state::clock;
use crate::state::published::Published;

const TICK: Duration = Duration::from_secs(1);

/// `backup list` starts a listing if the last one is older, and waits briefly for it.
const FRESH_FOR: Duration = Duration::from_secs(2);

const LISTED_WITHIN: Duration = Duration::from_millis(500);

/// The CLI waits 30 s for an answer.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
struct State {
    /// Since when the continuous backup has been on in this scheduler, and for which store and cluster.
    recording_since: Option<(Instant, [String; 2])>,
    /// The codes of the warnings that have had their event.
    announced: BTreeSet<&'static str>,
}

pub(crate) struct Monitor {
    context: Arc<Context>,
    repository: Arc<Repository>,
    recorder: Arc<Recorder>,
    snapshots: Arc<Snapshots>,
    verifier: Arc<Verifier>,
    retention: Arc<Retention>,
    full: Arc<FullBackups>,
    schedule: Arc<BackupSchedule>,
    state: Mutex<State>,
}

impl Monitor {
    pub(crate) fn new(
        repository: Arc<Repository>,
        recorder: Arc<Recorder>,
        snapshots: Arc<Snapshots>,
        verifier: Arc<Verifier>,
        retention: Arc<Retention>,
        full: Arc<FullBackups>,
        schedule: Arc<BackupSchedule>,
    ) -> Self {
        Monitor {
            context: Arc::clone(&repository.context),
            repository,
            recorder,
            snapshots,
            verifier,
            retention,
            full,
            schedule,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn overview(&self) -> Result<BackupOverview, BackupError> {
        // The listing may miss a backup that ends meanwhile.
        let attempt_before = self.full.attempt();
        let store = self.repository.store().await?;
        self.repository.list_for_client().await?;
        self.refresh_segments().await;
        let catalog = self.repository.catalog();
        self.full.settle_interrupted(&catalog);
        let attempt = self.full.attempt().or(attempt_before);
        let config = self.repository.config();
        let next_at_ms = self.schedule.next_ms(&catalog);
        let later = config
            .schedule
            .iter()
            .zip(next_at_ms)
            .flat_map(|(schedule, next)| schedule.times_after(next));
        let later_at_ms = later.take(2).collect();
        let retention = self.repository.dry_run(config.keep);
        let pins = self.repository.pins().listed(&catalog);
        let in_use = self.retention.in_use();
        let sandbox_warning = self.repository.sandbox_warning(&catalog);
        let mut notes =
            Vec::from_iter(sandbox_warning.iter().map(|warning| format!("{warning}.")));
        notes.extend(self.repository.unwritten_pins_note());
        let list = move |catalog: &Catalog| {
            let mut backups = Repository::describe_all(catalog, &store);
            backups.extend(attempt.filter(|attempt| catalog.get(&attempt.id).is_none()));
            let mut next_backups = vec![(Trigger::Request, None)];
            if next_at_ms.is_some() {
                next_backups.push((config.schedule_trigger(), next_at_ms));
            }
            let mut deleted_next = BTreeSet::new();
            for (trigger, at_ms) in next_backups {
                let decision =
                    retention.decide(&catalog.after_next_backup(trigger, at_ms), trigger);
                let permits = decision.backups_to_delete.iter();
                deleted_next.extend(permits.map(|permit| permit.manifest().id.clone()));
            }
            deleted_next.remove("");
            let list = BackupList {
                store: config.url.clone(),
                is_own_disk: config.is_own_disk,
                next_at_ms,
                later_at_ms,
                kept: Some(config.kept.to_string()),
                recoverable: catalog.ranges(),
                notes: [catalog.caveats(), notes].concat(),
                deleted_next: deleted_next.into_iter().collect(),
                backups,
            };
            let mut overview = BackupOverview::new(list, pins);
            let ids = overview.list.backups.iter().map(|backup| backup.id.clone());
            overview.in_use = ids.filter(|id| in_use.contains(id)).collect();
            overview
        };
        self.repository.query(list).await
    }

    async fn refresh_segments(&self) {
        let repository = Arc::clone(&self.repository);
        let listing = self
            .context
            .jobs
            .spawn(async move { repository.list_segments(FRESH_FOR).await });
        // The catalog says so if they have never been listed.
        let _ = timeout(LISTED_WITHIN, listing).await;
    }

    pub(crate) async fn show(&self, id: &str) -> Result<Backup, BackupError> {
        if let Some(attempt) = self.full.attempt().filter(|attempt| attempt.id == id) {
            return Ok(attempt);
        }
        // Asked first: a verification stores its result before it ends.
        let being_verified = self.verifier.being_verified();
        let Resolved {
            manifest,
            skipped,
            notes,
            ..
        } = self
            .snapshots
            .resolve(id)
            .await
            .map_err(|error| self.full.explain_cancelled(error))?;
        let moved = self
            .repository
            .moved()
            .filter(|moved| moved.cluster_id == manifest.cluster_id);
        let backup = self
            .repository
            .describe(manifest, &self.repository.store().await?);

        let skips_store = moved.is_some() && id == etcd_api::backup_id::LATEST;
        let id = backup.id.clone();
        let deletion_cost = self
            .repository
            .query(move |catalog| catalog.deletion_cost(&id))
            .await?;
        let skips = skipped.iter().map(|(point, defect)| {
            format!(
                "{point} {} newer than {}, but cannot be restored: {defect}.",
                if point.base.is_placeholder() {
                    "may be"
                } else {
                    "is"
                },
                backup.id
            )
        });
        Ok(Backup {
            is_being_verified: being_verified.as_ref() == Some(&backup.id),
            verification_failure: self
                .repository
                .not_verified()
                .and_then(|(id, failure)| (id == backup.id).then_some(failure)),
            verified_moment: self.verifier.verified_moment(&backup.id),
            deletion_cost: deletion_cost.map(|cost| cost.to_string()),
            notes: skips
                .chain(notes)
                .chain(moved.map(|moved| format!("{moved}.")))
                .collect(),
            skips_recoverable_data: skips_store || Latest::obstacle(&skipped).is_some(),
            ..backup
        })
    }

    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let catalog = self.repository.catalog();
        self.full.settle_interrupted(&catalog);
        let mut warnings = Vec::from_iter(
            self.full
                .attempt()
                .and_then(|attempt| attempt.error)
                .map(Warning::Failed),
        );
        warnings.extend(catalog.warnings(
            self.schedule.next_ms(&catalog),
            self.repository.not_verified().as_ref(),
        ));
        if self.context.published.borrow().supports_continuous_backup() {
            warnings.extend(self.behind(&catalog));
        }
        if self.repository.config().options.continuous {
            warnings.extend(
                self.verifier
                    .comparison()
                    .and_then(|(_, result)| result.error)
                    .map(Warning::ContinuousNotVerified),
            );
        }
        warnings.extend(
            self.context
                .members
                .breaker
                .suspensions()
                .iter()
                .map(|suspension| Warning::RequestsSuspended(suspension.to_string())),
        );
        warnings.extend(self.retention.warning());
        warnings.extend(self.repository.missing_warning());
        warnings.extend(self.repository.sandbox_warning(&catalog));
        warnings
    }

    fn recording_for(&self) -> Option<Duration> {
        let config = self.repository.config();
        let current = [config.url.clone(), self.context.cluster_id()];
        let since = &mut self.state().recording_since;
        since.take_if(|(_, recorded)| !config.options.continuous || *recorded != current);
        config.options.continuous.then(|| {
            since
                .get_or_insert_with(|| (Instant::now(), current))
                .0
                .elapsed()
        })
    }

    fn behind(&self, catalog: &Catalog) -> Option<Warning> {
        let lag = catalog.excessive_lag(self.recording_for()?)?;
        let why = match (
            self.recorder.status(),
            self.recorder
                .auth()
                .and_then(|auth| catalog.full_backup_due(auth)),
        ) {
            (RecorderStatus::Blocked(why) | RecorderStatus::Stopped(Some(why)), _) => why,
            (_, Some(due)) => {
                let (_, reason) = describe_due(due);
                format!("it waits for a full backup, because {reason}")
            }
            _ => "it waits for the watch or the store".to_owned(),
        };
        Some(Warning::Behind {
            seconds: lag.as_secs(),
            why,
        })
    }

    /// Runs as long as the event loop.
    pub(crate) async fn run(&self) {
        tokio::select! {
            () = self.report() => {}
            never = proof::list_on_demand(&self.repository) => never,
        }
    }

    async fn report(&self) {
        let mut reporter = Reporter::default();
        while !self.context.results.is_closed() {
            self.publish();
            let published = self.context.published.borrow().clone();
            let news =
                reporter.next(&self.repository, published.state.backups_of_copies());
            if let Some(observation) = news {
                self.context
                    .members
                    .report(clock::monotonic_time(), observation)
                    .await;
            }
            let _ = timeout(TICK, self.repository.changed()).await;
        }
    }

    /// Lists the store before somebody relies on a saved volume, since a file can be deleted or cut short at any time.
    /// Returns false if a volume that counted as saved no longer does.
    pub(crate) async fn confirm_saved_volumes(&self) -> bool {
        let mut published = self.context.published.clone();
        let saved = saved_backups(&published.borrow().volumes);
        if saved.is_empty() {
            return true;
        }
        // If the store is slow, the answer is from the last listing. A deletion needs a proof regardless.
        let _ = timeout(CONFIRMED_WITHIN, self.repository.list_for_client()).await;
        let mut defects = proof::check_backups(&self.repository, saved.iter());
        defects.retain(|_, check| !matches!(check, BackupCheck::Restorable(_)));
        // `run` tells the planner.
        let is_known = |published: &Arc<Published>| {
            saved_backups(&published.volumes)
                .iter()
                .all(|id| !defects.contains_key(id))
        };
        let _ = timeout(CONFIRMED_WITHIN, published.wait_for(is_known)).await;
        defects.is_empty()
    }

    /// Updates the metrics, and adds an event for each new warning.
    pub(crate) fn publish(&self) {
        let catalog = self.repository.catalog();
        let warnings = self.warnings();
        let metrics = &self.context.metrics;
        metrics.note_backup(
            catalog
                .newest_backup()
                .map_or(0, |backup| backup.begun_at_ms),
        );
        metrics.note_backup_lag(
            self.recording_for()
                .map(|time| catalog.lag(time))
                .unwrap_or_default(),
        );
        metrics.note_backup_troubles(
            warnings
                .iter()
                .map(|warning| (warning.code(), warning.count())),
        );
        let announced = std::mem::replace(
            &mut self.state().announced,
            warnings.iter().map(Warning::code).collect(),
        );
        for warning in warnings {
            let has_own_event =
                matches!(warning, Warning::Failed(_) | Warning::NotVerified(_));
            if !has_own_event && !announced.contains(warning.code()) {
                self.context.announce(
                    What::BackupTrouble {
                        code: warning.code().to_owned(),
                    },
                    &warning.to_string(),
                );
            }
        }
    }
}

/// The backups of the retained volumes that count as saved.
fn saved_backups(volumes: &[Row]) -> BTreeSet<String> {
    let backups = volumes.iter().flat_map(|row| match &row.state {
        VolumeState::Saved(backups) => backups.as_slice(),
        _ => &[],
    });
    backups.map(|backup| backup.id.clone()).collect()
}
