//! Reads the history of changes and deletions of keys from the segments of the continuous backup.

use std::pin::pin;

use etcd_api::keys::KeyLine;
use etcd_backup::catalog::{View, format_utc};
use etcd_backup::store::Segment;
use etcd_keys::ReadFilter;
use futures_util::StreamExt;
use tokio::sync::mpsc;

use super::Snapshots;
use crate::error::BackupError;
use crate::jobs::Job;
use crate::recorder::CHANGE_FLUSH_TIMEOUT;

fn gap_line(first: i64, last: i64, from_ms: u64, until_ms: u64, cause: &str) -> KeyLine {
    let (from, until) = (format_utc(from_ms), format_utc(until_ms));
    KeyLine::Gap(format!(
        "Revisions {first} to {last}, from {from} to {until}, are missing: {cause}"
    ))
}

impl Snapshots {
    /// Sends the changes of the wanted keys since `since_ms` to `lines`, the newest first. Stops
    /// early if the receiver is dropped.
    pub(crate) async fn history(
        &self,
        filter: &ReadFilter,
        since_ms: u64,
        job: &Job,
        lines: mpsc::Sender<KeyLine>,
    ) -> Result<(), BackupError> {
        job.set_step("waiting for the store to list the segments");
        let store = self.repository.store().await?;
        self.repository.list_for_client().await?;
        self.repository.list_segments_if_stale().await?;
        self.recorder.flush_changes(CHANGE_FLUSH_TIMEOUT).await;
        let catalog = self.repository.catalog();
        let clusters = catalog.recorded_ancestors();
        if clusters.is_empty() {
            let why =
                "the store has no segments. Set backup.continuous to record changes";
            return Err(BackupError::NotCovered(why.to_owned()));
        }
        if let Some(end) = catalog.end_of_recording()
            && lines.send(KeyLine::Gap(end)).await.is_err()
        {
            return Ok(());
        }
        for (cluster_id, forked_ms) in clusters {
            let timeline = catalog.timeline(cluster_id, View::Restorable);
            let segments = timeline
                .segments
                .iter()
                .filter(|it| it.until_ms >= since_ms && it.from_ms < forked_ms);
            let mut segments: Vec<Segment> = segments.copied().collect();
            segments.sort_by_key(|it| std::cmp::Reverse(it.last));
            // The oldest revision covered so far, and a time before that revision. It is used to
            // detect gaps between segments.
            let mut oldest_covered =
                timeline.head.map(|it| (it.revision + 1, it.until_ms));
            let mut batches =
                pin!(self.repository.read_batches(&store, cluster_id, segments));
            while let Some((segment, batch)) = batches.next().await {
                job.set_step(format!(
                    "reading the changes of {}",
                    format_utc(segment.until_ms)
                ));
                let (oldest_revision, oldest_ms) =
                    oldest_covered.unwrap_or((segment.last + 1, segment.until_ms));
                let mut gaps = Vec::new();
                if segment.last + 1 < oldest_revision {
                    let cause = "no segment has them, or it needs another AGE_SECRET_KEY";
                    gaps.push(gap_line(
                        segment.last + 1,
                        oldest_revision - 1,
                        segment.until_ms,
                        oldest_ms,
                        cause,
                    ));
                }
                let changes = match batch {
                    Ok(batch) => batch.changes,
                    Err(why @ BackupError::DamagedSegment { .. }) => {
                        let Segment {
                            first,
                            last,
                            from_ms,
                            until_ms,
                            ..
                        } = segment;
                        gaps.push(gap_line(
                            first,
                            last,
                            from_ms,
                            until_ms,
                            &why.to_string(),
                        ));
                        Vec::new()
                    }
                    Err(why) => return Err(why),
                };
                let changes = changes.iter().rev();
                let changes = changes.filter(|it| {
                    it.revision < oldest_revision
                        && (since_ms..forked_ms).contains(&it.seen_ms)
                });
                let changes = changes
                    .flat_map(|it| it.key_changes(filter))
                    .map(KeyLine::History);
                let lines_of_segment: Box<dyn Iterator<Item = KeyLine> + Send> =
                    Box::new(gaps.into_iter().chain(changes));
                for line in lines_of_segment {
                    if lines.send(line).await.is_err() {
                        return Ok(());
                    }
                }
                oldest_covered = Some(
                    (oldest_revision, oldest_ms).min((segment.first, segment.from_ms)),
                );
            }
        }
        Ok(())
    }
}
