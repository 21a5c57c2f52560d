//! Fills a gap in the continuous backup without putting load on a member. The skipped revisions are
//! read from the next full backup, which contains every revision that has not been compacted.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use etcd_backoff::Backoff;
use etcd_backup::catalog::View;

use etcd_backup::{Manifest, StoreError};
use etcd_keys::history::History;

use tokio::runtime::Handle;
use tracing::{info, warn};

use super::Recorder;
use super::buffer::SegmentBuffer;
use crate::error::{BackupError, KeyspaceError};
use crate::jobs::{Job, JobKind};
use crate::keyspace::spawn_thread;
use crate::state::recording::SkippedRange;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::from_secs(60, 120);
pub(super) const MAX_BACKFILL_ATTEMPTS: u8 = 3;

impl Recorder {
    /// Fills each gap of the continuous backup once a full backup covers it. Runs for the lifetime
    /// of the scheduler.
    pub(crate) async fn backfill_gaps(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.env.wait_for_lock().await;
            let Some((skip, backup)) = self.claim_backfill_attempt() else {
                continue;
            };
            // Persist the attempt count first, so that an attempt counts even if the scheduler runs
            // out of memory during it.
            self.env.persist().await;
            let this = Arc::clone(&self);
            let runtime = Handle::current();
            let SkippedRange {
                until,
                attempts_left,
                ..
            } = skip;
            let backfill = |job| {
                spawn_thread(move || Ok(this.backfill(&runtime, &skip, &backup, &job)?))
            };
            let ended = self
                .env
                .jobs
                .run(JobKind::Backfill, &Job::default(), backfill)
                .await;
            match ended.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => info!("closed the gap of the continuous backup"),
                Err(error)
                    if attempts_left > 0
                        && !matches!(
                            error,
                            KeyspaceError::Backup(BackupError::NotCovered(_))
                        ) =>
                {
                    warn!(%error, "cannot close the gap of the continuous backup yet");
                    tokio::time::sleep(BACKOFF.delay(
                        MAX_BACKFILL_ATTEMPTS.saturating_sub(attempts_left).into(),
                    ))
                    .await;
                    continue;
                }
                Err(error) => self
                    .announce_gap(&format!("the full backup cannot close it: {error}")),
            }
            if let Some(skip) = &mut self.state().progress.skip
                && skip.until == until
            {
                skip.attempts_left = 0;
            }
        }
    }

    /// Uses up one backfill attempt, and returns the skipped revisions that are still missing, with
    /// a full backup that contains them. Returns `None` if no attempt is left or there is no such
    /// backup yet.
    fn claim_backfill_attempt(&self) -> Option<(SkippedRange, Manifest)> {
        let attempts_left = self.state().progress.skip.as_ref()?.attempts_left;
        if attempts_left == 0 {
            return None;
        }
        let catalog = self.repository.catalog();
        if !catalog.listing().has_segments_listed {
            return None;
        }
        let mut state = self.state();
        let skip = state.progress.skip.as_mut()?;
        let timeline = catalog.timeline(&skip.cluster_id, View::Restorable);
        let backup = timeline
            .bases
            .iter()
            .find(|backup| backup.revision >= skip.until.revision)?;
        skip.attempts_left = skip.attempts_left.checked_sub(1)?;
        let mut ranges = timeline.ranges().into_iter();
        if let Some(covered) =
            ranges.find(|range| (range.first..=range.last).contains(&skip.after.revision))
        {
            skip.after.revision = covered.last;
        }
        Some((skip.clone(), Manifest::clone(backup)))
    }

    /// Reads the skipped revisions from `backup` and stores them as segments, stopping at the first
    /// revision that is too large. Blocks the calling thread.
    fn backfill(
        &self,
        runtime: &Handle,
        skip: &SkippedRange,
        backup: &Manifest,
        job: &Job,
    ) -> Result<(), BackupError> {
        if skip.after.revision >= skip.until.revision {
            return Ok(());
        }
        let file = runtime.block_on(self.repository.unpack_to_scratch(backup, job))?;
        let history = History::open(&file).map_err(StoreError::from)?;
        let store_open_segment = |buffer: &mut SegmentBuffer| {
            let Some(mut sealed) = buffer.seal() else {
                return Ok(());
            };
            buffer.is_compressing = false;
            job.report_progress();
            for (id, ttl) in &mut sealed.leases {
                *ttl = history.leases.get(id).copied();
            }
            let packed = runtime.block_on(self.pack_segment(&sealed))?;
            runtime.block_on(self.repository.put_segment(&skip.cluster_id, &packed))
        };
        let mut buffer = SegmentBuffer::for_history(skip.after, skip.until.revision);
        let revisions = skip.after.revision + 1..=skip.until.revision;
        let scanned = history.scan(
            revisions,
            self.max_change_bytes(),
            &mut |revision, records| {
                let added = buffer.add((revision, records), skip.until.until_ms);
                added.map_err(|_| {
                    io::Error::other(format!("revision {} is missing", revision - 1))
                })?;
                if buffer.is_full() {
                    store_open_segment(&mut buffer).map_err(io::Error::other)?;
                }
                Ok(())
            },
        );
        store_open_segment(&mut buffer)?;
        scanned.map_err(|error| {
            error
                .downcast()
                .unwrap_or_else(|error| BackupError::NotCovered(error.to_string()))
        })
    }
}

#[cfg(test)]
mod tests {
    use etcd_backup::store::Segment;
    use etcd_backup::timeline::Head;

    use super::*;
    use crate::tests::samples;

    #[tokio::test]
    async fn a_backfill_waits_for_its_backup_and_resumes_a_few_times() {
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), samples::healthy_view());
        let head = |revision| Head {
            revision,
            until_ms: 0,
        };
        let add_backup = |revision: i64| {
            backups.repository.add(Manifest {
                id: revision.to_string(),
                revision,
                ..Manifest::default()
            })
        };
        let next = || {
            backups
                .recorder
                .claim_backfill_attempt()
                .map(|(skip, backup)| (skip.after.revision, backup.revision))
        };
        backups.repository.list_segments_if_stale().await.unwrap();
        backups.recorder.state().progress.skip = Some(SkippedRange {
            cluster_id: String::new(),
            after: head(10),
            until: head(50),
            attempts_left: 2,
        });
        add_backup(10);
        add_backup(49);
        assert_eq!(next(), None);
        add_backup(52);
        assert_eq!(next(), Some((10, 52)));
        let segment = Segment {
            first: 11,
            last: 30,
            ..Segment::default()
        };
        let packed = backups
            .repository
            .store()
            .await
            .unwrap()
            .pack_segment(segment, &[])
            .await
            .unwrap();
        backups.repository.put_segment("", &packed).await.unwrap();
        assert_eq!([next(), next()], [Some((30, 52)), None]);
    }
}
