//! Lists the stores, and gives the results to the inventory.
//!
//! One listing of each scope runs at a time, so that callers share it. Only listings wait for that turn.

use std::sync::Arc;
use std::time::Duration;

use etcd_backup::StoreError;
use etcd_backup::store::Listed;
use etcd_launch::write_private;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{MANIFEST_CACHE_FILE, Repository, Turn};
use crate::error::{BackupError, catch_panic};
use crate::jobs::{Job, JobKind};
use crate::state::LastListing;
use crate::state::inventory::{Input, ListingResult, Scope, Sequence};
use crate::state::stores::StoreContent;

/// How long a client waits for a listing before it gets earlier knowledge. Clients time out after 30 s.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(8);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Only this scheduler writes its segments, so a listing finds little that it does not know.
const SEGMENT_LISTING_INTERVAL: Duration = Duration::from_secs(600);

/// When the store was listed without an error.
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

    /// The last listing of the full backups with the current options. `None` if that has failed.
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

    /// Lists what has never been listed.
    pub(crate) async fn ensure_listed(&self) -> Result<(), BackupError> {
        let listing = self.state().inventory.listing().clone();
        if !listing.has_backups_listed {
            self.list().await?;
        }
        if !listing.has_segments_listed {
            self.know_segments().await?;
        }
        Ok(())
    }

    /// Runs a listing, and starts it over when the options change. Otherwise a store that hangs would hold up the one
    /// that an operator has set in its place.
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

    /// Lists the full backups, for as long as the stores keep answering. Callers that arrive during a listing
    /// share the next one.
    pub(crate) async fn list(&self) -> Result<(), BackupError> {
        self.wait_for_sandbox_listings().await;
        let asked_at = Instant::now();
        let _turn = self.turns.lock(Turn::ListBackups).await;
        if let Some(last) = &self.state().last_listing
            && last.began_at >= asked_at
        {
            return match &last.error {
                Some(error) => Err(StoreError::Store(error.clone()).into()),
                None => Ok(()),
            };
        }
        self.with_current_options(|| self.list_backups()).await
    }

    async fn list_backups(&self) -> Result<(), BackupError> {
        let began_at = Instant::now();
        let began_at_ms = self.env.host.monotonic_ms();
        let began = self.apply(Input::ListingBegan(Scope::Backups));
        let listing = catch_panic(async {
            let store = self.store().await?;
            let listed = store.look().await?;
            self.read_forwarding(&store, &listed.manifests).await;
            Ok(listed)
        });
        let listed = self
            .env
            .jobs
            .run(JobKind::Listing, &Job::default(), |job| {
                self.track_answers(job, listing)
            })
            .await
            .flatten();
        self.save_manifest_cache();
        let result = match listed {
            Ok(listed) => {
                self.add_listed(began, listed);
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
        if let Some(text) = self.manifests.changed()
            && let Err(error) = write_private(&file, &text)
        {
            warn!(%error, "cannot remember the manifests of the backups");
        }
    }

    fn add_listed(&self, began: Sequence, listed: Listed) {
        let result = ListingResult::Backups {
            manifests: listed.manifests,
            pins: listed.pins,
            unreadable_stores: listed.unread,
        };
        self.apply(Input::ListingEnded(began, result));
        self.state().halves = listed.halves;
        self.follow_inventory();
        self.record_timeline();
        self.compare_with_expected();
    }

    fn compare_with_expected(&self) {
        let catalog = self.catalog();
        let mut state = self.state();
        // A backup that was added in between is not in this catalog. The next listing compares.
        let is_current = Arc::ptr_eq(
            &catalog.listing().backups,
            &state.inventory.listing().backups,
        );
        if is_current && catalog.listing().has_backups_listed {
            state.expected.compare(&catalog);
        }
    }

    /// Notes which stores have backups.
    fn follow_inventory(&self) {
        let now_ms = self.env.now_ms();
        let listing = self.state().inventory.listing().clone();
        if !listing.has_backups_listed {
            return;
        }
        let found_in = |earlier_store: Option<&String>| {
            let mut manifests = listing.backups.iter().map(|entry| &entry.manifest);
            if manifests.any(|manifest| manifest.earlier_store.as_ref() == earlier_store)
            {
                StoreContent::Backups
            } else {
                StoreContent::Nothing
            }
        };
        let (mut stores, current) = (self.stores(), self.config());
        stores.note(&current.url, found_in(None), now_ms);
        for url in stores.earlier(&current.url) {
            let mut unreadable = listing.unreadable_stores.iter();
            let found = if unreadable.any(|(other, _)| *other == url) {
                StoreContent::Unknown
            } else {
                found_in(Some(&url))
            };
            stores.note(&url, found, now_ms);
        }
    }

    /// Counts the store's answers as progress of a listing, which may have to read thousands of manifests.
    async fn track_answers<F: Future>(&self, job: Job, listing: F) -> F::Output {
        let mut listing = Box::pin(listing);
        loop {
            let answers = self.manifests.heard();
            if let Ok(output) = timeout(PROGRESS_INTERVAL, &mut listing).await {
                return output;
            }
            if self.manifests.heard() != answers {
                job.progress();
            }
        }
    }

    /// Lists for a waiting client. If that takes long, earlier knowledge has to do. A silent store is an error.
    pub(crate) async fn list_for_client(self: &Arc<Self>) -> Result<(), BackupError> {
        let this = Arc::clone(self);
        let heard = self.manifests.heard();
        let mut listing = self.env.jobs.spawn(async move { this.list().await });
        let ended = match timeout(CLIENT_TIMEOUT, &mut listing).await {
            Ok(ended) => ended,
            Err(_) if self.manifests.heard() == heard => listing.await,
            Err(_) => {
                self.apply(Input::CacheRead(self.store().await?.remembered(&[])));
                if self.state().inventory.listing().backups.is_empty() {
                    return Err(BackupError::StillReading(self.config().url.clone()));
                }
                return Ok(());
            }
        };
        ended.unwrap_or(Err(BackupError::Crashed))
    }

    /// Lists the segments, unless that was done recently. Without the continuous backup, a store need not
    /// allow that.
    pub(crate) async fn list_segments(
        &self,
        fresh_for: Duration,
    ) -> Result<(), BackupError> {
        let is_fresh = || {
            let state = self.state();
            let is_recent = |at: Instant| at.elapsed() < fresh_for;
            state.inventory.listing().has_segments_listed
                && state.segments_listed_at.is_some_and(is_recent)
        };
        if is_fresh() {
            return Ok(());
        }
        let _turn = self.turns.lock(Turn::ListSegments).await;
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

    pub(crate) async fn know_segments(&self) -> Result<(), BackupError> {
        self.list_segments(SEGMENT_LISTING_INTERVAL).await
    }
}
