//! Lists the contents of the backup stores, and passes the results to the inventory.
//!
//! At most one listing of full backups and one of segments run at a time, and concurrent callers
//! share the result. Only other listings wait for a running listing.

use std::sync::Arc;
use std::time::Duration;

use etcd_backup::StoreError;
use etcd_backup::store::StoreListing;
use etcd_launch::write_private;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{LockKey, MANIFEST_CACHE_FILE, Repository};
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::state::LastListing;
use crate::state::inventory::{Input, ListingResult, Scope, Sequence};
use crate::state::stores::StoreContent;

/// How long a client's request waits for a listing before it is answered from cached data. Clients
/// time out after 30 s.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How long a listing of the segments stays valid. Only this scheduler writes the segments of its
/// cluster, so a new listing rarely finds anything unknown.
const SEGMENT_LISTING_INTERVAL: Duration = Duration::from_secs(600);

/// The start and the duration of a successful listing of the store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct SuccessfulListing {
    /// The start of the listing, on the planner's monotonic clock.
    pub(crate) began_at_ms: u64,
    pub(crate) duration: Duration,
}

impl Repository {
    /// How long ago the full backups were listed with the current options.
    pub(crate) fn listing_age(&self) -> Option<Duration> {
        let state = self.state();
        if !state.inventory.listing().has_backups_listed {
            return None;
        }
        Some(state.last_listing.as_ref()?.ended_at.elapsed())
    }

    /// Returns the timing of the last listing of full backups with the current options, or `None`
    /// if that listing failed or there was none.
    pub(crate) fn successful_listing(&self) -> Option<SuccessfulListing> {
        let state = self.state();
        let last = state.last_listing.as_ref()?;
        if last.error.is_some() || !state.inventory.listing().has_backups_listed {
            return None;
        }
        Some(SuccessfulListing {
            began_at_ms: last.began_at_ms,
            duration: last.ended_at - last.began_at,
        })
    }

    /// Lists the full backups and the segments, each only if it has not been listed yet.
    pub(crate) async fn ensure_listed(&self) -> Result<(), BackupError> {
        let listing = self.state().inventory.listing().clone();
        if !listing.has_backups_listed {
            self.list().await?;
        }
        if !listing.has_segments_listed {
            self.list_segments_if_stale().await?;
        }
        Ok(())
    }

    /// Runs `list`, and restarts it whenever the backup options change. Otherwise a store that
    /// hangs would block the listing of the store with which an operator has replaced it.
    async fn with_current_options<T, F: Future<Output = T>>(
        &self,
        list: impl Fn() -> F,
    ) -> T {
        let mut config = self.watch_config();
        loop {
            tokio::select! {
                biased;
                Ok(()) = config.changed() => {}
                result = list() => return result,
            }
        }
    }

    /// Lists the full backups. There is no time limit as long as the stores keep responding.
    /// Callers that arrive during a listing share the result of the next listing.
    pub(crate) async fn list(&self) -> Result<(), BackupError> {
        self.wait_for_sandbox_listings().await;
        let requested_at = Instant::now();
        let _guard = self.locks.lock(LockKey::ListBackups).await;
        if let Some(last) = &self.state().last_listing
            && last.began_at >= requested_at
        {
            return match &last.error {
                Some(error) => Err(StoreError::Store(error.clone()).into()),
                None => Ok(()),
            };
        }
        self.with_current_options(|| self.run_backup_listing())
            .await
    }

    async fn run_backup_listing(&self) -> Result<(), BackupError> {
        let began_at = Instant::now();
        let began_at_ms = self.env.host.monotonic_ms();
        let began = self.apply(Input::ListingBegan(Scope::Backups));
        let listing = catch_panic(async {
            let store = self.store().await?;
            let listed = store.list_with_problems().await?;
            self.read_forwarding_note(&store, &listed.manifests).await;
            Ok(listed)
        });
        let listed = self
            .env
            .jobs
            .run(JobKind::Listing, &Job::default(), |job| {
                self.track_responses(job, listing)
            })
            .await
            .flatten();
        self.save_manifest_cache();
        let result = match listed {
            Ok(listed) => {
                self.apply_backup_listing(began, listed);
                Ok(())
            }
            Err(error) => {
                let failure = ListingResult::BackupsFailed(error.to_string());
                self.apply(Input::ListingEnded(began, failure));
                Err(error)
            }
        };
        self.state().last_listing = Some(LastListing {
            began_at,
            began_at_ms,
            ended_at: Instant::now(),
            error: result.as_ref().err().map(ToString::to_string),
        });
        self.env.notify();
        result
    }

    fn save_manifest_cache(&self) {
        let file = self.env.disk.state_dir().join(MANIFEST_CACHE_FILE);
        if let Some(text) = self.manifests.to_json_if_changed()
            && let Err(error) = write_private(&file, &text)
        {
            warn!(%error, "cannot remember the manifests of the backups");
        }
    }

    fn apply_backup_listing(&self, began: Sequence, listed: StoreListing) {
        let result = ListingResult::Backups {
            manifests: listed.manifests,
            pins: listed.pins,
            unreadable_stores: listed.unreadable_stores,
        };
        self.apply(Input::ListingEnded(began, result));
        self.state().unfinished_uploads = listed.unfinished_uploads;
        self.update_known_stores();
        self.record_timeline();
        self.compare_with_expected();
    }

    fn compare_with_expected(&self) {
        let catalog = self.catalog();
        let mut state = self.state();
        // If a backup was added after `catalog` was built, it would look missing. Leave the
        // comparison to the next listing in that case.
        let is_current = Arc::ptr_eq(
            &catalog.listing().backups,
            &state.inventory.listing().backups,
        );
        if is_current && catalog.listing().has_backups_listed {
            state.expected_backups.compare(&catalog);
        }
    }

    /// Records which of the current and earlier stores contain backups, according to the last
    /// listing.
    fn update_known_stores(&self) {
        let now_ms = self.env.now_ms();
        let listing = self.state().inventory.listing().clone();
        if !listing.has_backups_listed {
            return;
        }
        let content_of = |earlier_store: Option<&String>| {
            let mut manifests = listing.backups.iter().map(|entry| &entry.manifest);
            if manifests.any(|manifest| manifest.earlier_store.as_ref() == earlier_store)
            {
                StoreContent::Backups
            } else {
                StoreContent::Nothing
            }
        };
        let (mut stores, current) = (self.stores(), self.config());
        stores.note(&current.url, content_of(None), now_ms);
        for url in stores.earlier(&current.url) {
            let mut unreadable = listing.unreadable_stores.iter();
            let found = if unreadable.any(|(other, _)| *other == url) {
                StoreContent::Unknown
            } else {
                content_of(Some(&url))
            };
            stores.note(&url, found, now_ms);
        }
    }

    /// Awaits `listing`, and counts each response of the store as progress of `job`. A listing may
    /// have to read thousands of manifests, and must not be abandoned as stuck meanwhile.
    async fn track_responses<F: Future>(&self, job: Job, listing: F) -> F::Output {
        let mut listing = Box::pin(listing);
        loop {
            let responses_before = self.manifests.progress_count();
            if let Ok(output) = timeout(PROGRESS_INTERVAL, &mut listing).await {
                return output;
            }
            if self.manifests.progress_count() != responses_before {
                job.report_progress();
            }
        }
    }

    /// Lists the full backups while a client is waiting. If the store responds but the listing is
    /// slow, returns early and leaves the cached manifests in the catalog. If the store does not
    /// respond at all, waits for the listing's error.
    pub(crate) async fn list_for_client(self: &Arc<Self>) -> Result<(), BackupError> {
        let this = Arc::clone(self);
        let responses_before = self.manifests.progress_count();
        let mut listing = self.env.jobs.spawn(async move { this.list().await });
        let ended = match timeout(CLIENT_TIMEOUT, &mut listing).await {
            Ok(ended) => ended,
            Err(_) if self.manifests.progress_count() == responses_before => {
                listing.await
            }
            Err(_) => {
                self.apply(Input::CacheRead(self.store().await?.cached_manifests(&[])));
                if self.state().inventory.listing().backups.is_empty() {
                    return Err(BackupError::StillReading(self.config().url.clone()));
                }
                return Ok(());
            }
        };
        ended.unwrap_or(Err(BackupError::Crashed))
    }

    /// Lists the segments, unless the last listing is more recent than `max_age`. Errors are
    /// ignored while the continuous backup is disabled, because the store then need not permit
    /// listing segments.
    pub(crate) async fn list_segments(
        &self,
        max_age: Duration,
    ) -> Result<(), BackupError> {
        let is_fresh = || {
            let state = self.state();
            let is_recent = |at: Instant| at.elapsed() < max_age;
            state.inventory.listing().has_segments_listed
                && state.segments_listed_at.is_some_and(is_recent)
        };
        if is_fresh() {
            return Ok(());
        }
        let _guard = self.locks.lock(LockKey::ListSegments).await;
        if is_fresh() {
            return Ok(());
        }
        let listing = self.with_current_options(|| {
            catch_panic(async {
                let began = self.apply(Input::ListingBegan(Scope::Segments));
                let segments = self.store().await?.segments().await?;
                self.apply(Input::ListingEnded(
                    began,
                    ListingResult::Segments(segments),
                ));
                self.state().segments_listed_at = Some(Instant::now());
                Ok(())
            })
        });
        match listing.await {
            Err(error) if self.config().options.continuous => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) async fn list_segments_if_stale(&self) -> Result<(), BackupError> {
        self.list_segments(SEGMENT_LISTING_INTERVAL).await
    }
}
