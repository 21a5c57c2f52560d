//! Lists, reads, writes and deletes segments.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_backup::catalog::TimelineId;
use etcd_backup::store::{PackedSegment, Segment};
use etcd_backup::timeline::Head;
use etcd_backup::{BackupError, Store};
use etcd_keys::changes::Batch;
use futures_util::{Stream, StreamExt};
use tokio::time::Instant;
use tracing::warn;

use super::Repository;
use crate::controllers::errors::{NoBackup, caught};

/// Only this scheduler writes its segments, so a listing finds little that it does not know.
const LIST_EVERY: Duration = Duration::from_secs(600);

/// What a listing of the current store does not show.
#[derive(Default)]
pub(crate) struct Findings {
    listed_at: Option<Instant>,
    /// What a listing in progress may miss.
    stored_meanwhile: Vec<(String, Segment)>,
    /// The paths of segments whose last read failed.
    pub(crate) damaged: BTreeSet<String>,
}

fn segment_path(cluster_id: &str, segment: &Segment) -> String {
    format!("{cluster_id}/{}", segment.name())
}

impl super::State {
    /// Records the result of reading a segment.
    fn mark(&mut self, cluster_id: &str, segment: Segment, is_damaged: bool) {
        let path = segment_path(cluster_id, &segment);
        if is_damaged {
            self.segments.damaged.insert(path);
        } else {
            self.segments.damaged.remove(&path);
        }
        self.put(
            cluster_id,
            Segment {
                is_damaged,
                ..segment
            },
        );
    }

    /// Adds a segment, or replaces the one with its name.
    fn put(&mut self, cluster_id: &str, segment: Segment) {
        let all = Arc::make_mut(&mut self.listing.segments);
        let all = all.entry(TimelineId::new(cluster_id)).or_default();
        let intact = |it: &Segment| Segment {
            is_damaged: false,
            ..*it
        };
        match all.binary_search_by_key(&intact(&segment), intact) {
            Ok(at) => all[at] = segment,
            Err(at) => all.insert(at, segment),
        }
    }

    fn set_segments(&mut self, mut listed: BTreeMap<String, Vec<Segment>>) {
        let mut marked = std::mem::take(&mut self.segments.damaged);
        for (cluster_id, segments) in &mut listed {
            for segment in segments {
                if !marked.is_empty()
                    && let Some(path) = marked.take(&segment_path(cluster_id, segment))
                {
                    segment.is_damaged = true;
                    self.segments.damaged.insert(path);
                }
            }
        }
        self.listing.segments = Arc::new(
            listed
                .into_iter()
                .map(|(id, segments)| (TimelineId::new(id), segments))
                .collect(),
        );
        self.listing.has_segments_listed = true;
        self.segments.listed_at = Some(Instant::now());
        for (cluster_id, segment) in std::mem::take(&mut self.segments.stored_meanwhile) {
            self.put(&cluster_id, segment);
        }
    }
}

impl Repository {
    /// Changes the state, unless `backup.store` is no longer this URL.
    pub(super) fn note_for(&self, url: &str, change: impl FnOnce(&mut super::State)) {
        let mut state = self.state();
        if self.config().url == url {
            change(&mut state);
        }
    }

    pub(crate) fn set_head(&self, url: &str, cluster_id: &str, head: Head) {
        self.note_for(url, |state| {
            state
                .listing
                .heads
                .insert(TimelineId::new(cluster_id), head);
        });
    }

    /// Lists the segments, unless that was done recently. Without the continuous backup, a store need not
    /// allow that.
    pub(crate) async fn list_segments(
        &self,
        fresh_for: Duration,
    ) -> Result<(), NoBackup> {
        let is_fresh = || {
            self.state()
                .segments
                .listed_at
                .is_some_and(|at| at.elapsed() < fresh_for)
        };
        if is_fresh() {
            return Ok(());
        }
        let _alone = self.listing_segments.lock().await;
        if !is_fresh() {
            let config = self.config();
            self.state().segments.stored_meanwhile.clear();
            match caught(async { Ok(self.store().await?.segments().await?) }).await {
                Ok(listed) => {
                    self.note_for(&config.url, |state| state.set_segments(listed))
                }
                Err(error) if config.options.continuous => return Err(error),
                Err(_) => {}
            }
        }
        Ok(())
    }

    pub(crate) async fn know_segments(&self) -> Result<(), NoBackup> {
        self.list_segments(LIST_EVERY).await
    }

    pub(crate) async fn put_segment(
        &self,
        cluster_id: &str,
        packed: &PackedSegment,
    ) -> Result<(), NoBackup> {
        let config = self.config();
        let store = self.store().await?;
        if let Some(directory) = store.segment_directory() {
            self.context
                .check_store_space(&directory, packed.segment.bytes)
                .await?;
        }
        store.put_segment(cluster_id, packed).await?;
        self.note_for(&config.url, |state| {
            state.put(cluster_id, packed.segment);
            state
                .segments
                .stored_meanwhile
                .push((cluster_id.to_owned(), packed.segment));
        });
        Ok(())
    }

    /// Reads segments in order. Damaged ones are marked, so that the next attempt avoids or names them.
    pub(crate) fn batches<'a>(
        &'a self,
        store: &'a Store,
        cluster_id: &'a str,
        segments: Vec<Segment>,
    ) -> impl Stream<Item = (Segment, Result<Batch, NoBackup>)> + 'a {
        let url = self.config().url.clone();
        store
            .read_segments(cluster_id, segments)
            .map(move |(segment, content)| {
                let batch = content.and_then(|it| {
                    Batch::read(&it, segment.first, segment.last)
                        .map_err(BackupError::Damaged)
                });
                let batch = batch.map_err(|why| match why {
                    BackupError::Damaged(why) => {
                        let name = segment.name();
                        warn!(name, why, "a segment is missing or damaged");
                        self.note_for(&url, |state| {
                            state.mark(cluster_id, segment, true)
                        });
                        NoBackup::DamagedSegment { name, why }
                    }
                    why => why.into(),
                });
                if segment.is_damaged && batch.is_ok() {
                    self.note_for(&url, |state| state.mark(cluster_id, segment, false));
                }
                (segment, batch)
            })
    }

    /// Finds the segments that an operator has repaired.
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
            self.batches(&store, cluster_id, damaged).count().await;
        }
    }

    pub(crate) async fn batch(
        &self,
        store: &Store,
        cluster_id: &str,
        segment: Segment,
    ) -> Result<Batch, NoBackup> {
        let read = pin!(self.batches(store, cluster_id, vec![segment]))
            .next()
            .await;
        read.map_or(Err(NoBackup::Crashed), |(_, batch)| batch)
    }
}
