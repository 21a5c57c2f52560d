//! Reads and writes segments, the files of changes in the continuous backup.

use std::pin::pin;

use etcd_backup::catalog::TimelineId;
use etcd_backup::store::{PackedSegment, Segment};
use etcd_backup::timeline::Head;
use etcd_backup::{Store, StoreError};
use etcd_keys::changes::Batch;
use futures_util::{Stream, StreamExt};
use tracing::warn;

use super::Repository;
use crate::error::BackupError;
use crate::state::inventory::{Edit, Input, SegmentChange};

impl Repository {
    pub(super) fn record_segment_change(
        &self,
        url: &str,
        cluster_id: &str,
        change: SegmentChange,
    ) {
        self.apply(Input::Edited(Edit::Segments {
            store: url.to_owned(),
            timeline: TimelineId::new(cluster_id),
            change,
        }));
    }

    pub(crate) fn set_head(&self, url: &str, cluster_id: &str, head: Head) {
        self.apply(Input::HeadMoved(
            url.to_owned(),
            TimelineId::new(cluster_id),
            head,
        ));
    }

    pub(crate) async fn put_segment(
        &self,
        cluster_id: &str,
        packed: &PackedSegment,
    ) -> Result<(), BackupError> {
        let config = self.config();
        let store = self.store().await?;
        if let Some(directory) = store.segment_directory() {
            self.env
                .disk
                .check_space_off_thread(&directory, packed.segment.bytes)
                .await?;
        }
        store.put_segment(cluster_id, packed).await?;
        self.record_segment_change(
            &config.url,
            cluster_id,
            SegmentChange::Stored(packed.segment),
        );
        Ok(())
    }

    /// Reads and decodes `segments` in order. A damaged segment is marked, so that the next attempt
    /// can avoid it or report it.
    pub(crate) fn read_batches<'a>(
        &'a self,
        store: &'a Store,
        cluster_id: &'a str,
        segments: Vec<Segment>,
    ) -> impl Stream<Item = (Segment, Result<Batch, BackupError>)> + 'a {
        let url = self.config().url.clone();
        store
            .read_segments(cluster_id, segments)
            .map(move |(segment, content)| {
                let set_damaged = |is_damaged| {
                    self.record_segment_change(
                        &url,
                        cluster_id,
                        SegmentChange::Read {
                            segment,
                            is_damaged,
                        },
                    );
                };
                let batch = content.and_then(|it| {
                    Batch::read(&it, segment.first, segment.last)
                        .map_err(StoreError::Damaged)
                });
                let batch = batch.map_err(|why| match why {
                    StoreError::Damaged(why) => {
                        let name = segment.name();
                        warn!(name, why, "a segment is missing or damaged");
                        set_damaged(true);
                        BackupError::DamagedSegment { name, why }
                    }
                    why => why.into(),
                });
                if segment.is_damaged && batch.is_ok() {
                    set_damaged(false);
                }
                (segment, batch)
            })
    }

    /// Reads all segments that are marked as damaged again, and clears the mark of those that an
    /// operator has repaired.
    pub(crate) async fn reread_damaged_segments(&self) {
        let Ok(store) = self.store().await else {
            return;
        };
        for (cluster_id, segments) in self.catalog().listing().segments.iter() {
            let damaged = segments
                .iter()
                .filter(|segment| segment.is_damaged)
                .copied()
                .collect();
            self.read_batches(&store, cluster_id, damaged).count().await;
        }
    }

    pub(crate) async fn read_batch(
        &self,
        store: &Store,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<Batch, BackupError> {
        let read = pin!(self.read_batches(store, cluster_id, vec![segment]))
            .next()
            .await;
        read.map_or(Err(BackupError::Crashed), |(_, batch)| batch)
    }
}
