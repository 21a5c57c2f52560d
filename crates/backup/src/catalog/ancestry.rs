//! Determines which timelines (the histories of single etcd clusters) this installation has run,
//! and which timelines its data was restored from. This matters because another installation, such
//! as a recovery drill, may use the same store and service name.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BackupKind, Catalog, Entry, Listing, Service, TimelineId};
use crate::order::is_future_dated;

/// The data that a cluster started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The cluster started without data, as far as is known.
    Empty,
    /// The cluster was restored from a backup of the given timeline. `None` if the source was an
    /// imported snapshot, or is unknown.
    Restored(Option<TimelineId>),
}

/// The current cluster, as the planner knows it.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub id: TimelineId,
    /// When the cluster was bootstrapped or adopted, in milliseconds since 1970.
    pub started_ms: u64,
    pub origin: Origin,
}

/// Records where a timeline came from and which installation ran it. The entry is in the persisted
/// history, and is also copied into each manifest of the timeline, so that it survives the loss of
/// the installation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineInfo {
    pub id: TimelineId,
    pub origin: Origin,
    /// When the timeline's cluster was bootstrapped or adopted, in milliseconds since 1970.
    pub started_ms: u64,
    /// Identifies the installation that ran this timeline, by the ID of the installation's first
    /// recorded timeline.
    pub installation: TimelineId,
    /// When the installation's first recorded timeline started.
    pub installed_ms: u64,
    /// When this entry was created. Any older files of the timeline were written by an earlier
    /// release.
    pub recorded_ms: u64,
}

/// A timeline, with the period in which its backups and segments show it running.
#[derive(Clone, Debug)]
pub(super) struct TimelineSpan {
    pub(super) id: TimelineId,
    /// The timeline's history entry. `None` if only releases before 1.2.0 have run the timeline.
    pub(super) info: Option<TimelineInfo>,
    first_seen_ms: u64,
    last_seen_ms: u64,
    /// Whether the timeline has a regular backup with the service's data, and not only backups of
    /// an empty cluster that replaced a lost one.
    continues_data: bool,
}

impl TimelineSpan {
    fn installation(&self) -> &TimelineId {
        self.info
            .as_ref()
            .map_or(&self.id, |info| &info.installation)
    }

    pub(super) fn started_ms(&self) -> u64 {
        self.info
            .as_ref()
            .map_or(self.first_seen_ms, |info| info.started_ms)
    }

    fn installed_ms(&self) -> u64 {
        self.info
            .as_ref()
            .map_or(self.first_seen_ms, |info| info.installed_ms)
    }

    fn parent(&self) -> Option<&TimelineId> {
        match &self.info.as_ref()?.origin {
            Origin::Restored(parent) => parent.as_ref(),
            Origin::Empty => None,
        }
    }

    fn extend_to(&mut self, at_ms: u64, now_ms: u64) {
        if !is_future_dated(at_ms, now_ms) {
            self.first_seen_ms = self.first_seen_ms.min(at_ms);
            self.last_seen_ms = self.last_seen_ms.max(at_ms);
        }
    }
}

fn span_of<'a>(
    spans: &'a mut BTreeMap<TimelineId, TimelineSpan>,
    id: &TimelineId,
) -> &'a mut TimelineSpan {
    spans.entry(id.clone()).or_insert_with(|| TimelineSpan {
        id: id.clone(),
        info: None,
        first_seen_ms: u64::MAX,
        last_seen_ms: 0,
        continues_data: false,
    })
}

pub(super) fn spans(
    listing: &Listing,
    service: &Service,
    now_ms: u64,
) -> BTreeMap<TimelineId, TimelineSpan> {
    let mut spans = BTreeMap::new();
    let stored = listing
        .backups
        .iter()
        .filter_map(|entry| entry.manifest.timeline.as_ref());
    for info in service.history.iter().chain(stored) {
        span_of(&mut spans, &info.id)
            .info
            .get_or_insert_with(|| info.clone());
    }
    for entry in listing.backups.iter() {
        let Some(id) = &entry.timeline else { continue };
        let span = span_of(&mut spans, id);
        span.continues_data |= entry.continues_data();
        // Only regular backups show that the cluster was running. A safety backup may be uploaded
        // after its cluster has been replaced.
        if entry.kind == BackupKind::Regular {
            span.extend_to(entry.manifest.begun_at_ms, now_ms);
        }
    }
    for (id, segments) in listing.segments.iter() {
        for segment in segments.first().into_iter().chain(segments.last()) {
            span_of(&mut spans, id).extend_to(segment.until_ms, now_ms);
        }
    }
    if let Some(Cluster {
        id,
        started_ms,
        origin,
    }) = service.cluster.clone()
    {
        let previous = match origin {
            Origin::Empty => None,
            Origin::Restored(_) => service.history.last(),
        };
        span_of(&mut spans, &id)
            .info
            .get_or_insert_with(|| TimelineInfo {
                installation: previous.map_or(&id, |info| &info.installation).clone(),
                installed_ms: previous.map_or(started_ms, |info| info.installed_ms),
                recorded_ms: now_ms,
                id,
                origin,
                started_ms,
            });
    }
    spans
}

/// The reason why a timeline counts as part of this installation's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// The history records that this installation ran the timeline, or restored data from the
    /// installation that ran it.
    Recorded,
    /// This installation started empty, presumably in order to restore the data of this timeline.
    Predecessor,
    /// The timeline has no history entry, and is older than all recorded history.
    Unknown,
}

pub(super) struct Ancestor<'a> {
    pub(super) span: &'a TimelineSpan,
    pub(super) relation: Relation,
    /// The time at which the timeline stops being part of this installation's past, for example
    /// because its data was restored into a new cluster. `u64::MAX` if there is no such time.
    pub(super) until_ms: u64,
}

/// The presumably lost cluster whose data a new, empty installation would restore.
pub(super) struct Predecessor<'a> {
    pub(super) span: &'a TimelineSpan,
    /// The last timeline of each other installation that ran at the same time as the predecessor's
    /// installation.
    pub(super) concurrent: Vec<&'a TimelineSpan>,
}

impl Predecessor<'_> {
    /// Whether the operator has to choose the cluster to restore. If the predecessor's installation
    /// started while an older installation was still running, and outlived it, it may be a recovery
    /// drill or a migration. The store does not show which.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.concurrent
            .iter()
            .any(|other| other.installed_ms() < self.span.installed_ms())
    }
}

impl Catalog {
    /// Returns the history entry of a timeline, or `None` if the timeline is unknown or has no
    /// entry.
    #[must_use]
    pub fn timeline_info(&self, timeline: &str) -> Option<&TimelineInfo> {
        self.timelines.get(timeline)?.info.as_ref()
    }

    /// The history entry of the current cluster.
    #[must_use]
    pub fn current_timeline(&self) -> Option<&TimelineInfo> {
        self.timeline_info(&self.service.cluster.as_ref()?.id)
    }

    /// Returns the history entry of the current cluster if it still has to be appended to
    /// [`Service::history`].
    ///
    /// With an empty history, this returns `None` until the store has been listed. The scheduler
    /// may have lost its state, and the manifests may already have the entry.
    #[must_use]
    pub fn pending_history_entry(&self) -> Option<&TimelineInfo> {
        let current = self.current_timeline()?;
        let must_be_appended = match self.service.history.last() {
            Some(last) => last.id != current.id,
            None => self.listing.has_backups_listed,
        };
        must_be_appended.then_some(current)
    }

    pub(super) fn is_current(&self, timeline: &str) -> bool {
        self.service
            .cluster
            .as_ref()
            .is_some_and(|cluster| *cluster.id == *timeline)
    }

    /// Returns the ID of this installation. Returns `None` before the service has a cluster, and
    /// until the store has been listed, because after a loss of the scheduler's state only the
    /// manifests have the ID.
    #[must_use]
    pub fn installation(&self) -> Option<&TimelineId> {
        let own = self.current_timeline().or(self.service.history.last())?;
        self.listing.has_backups_listed.then_some(&own.installation)
    }

    /// Whether a timeline belongs to this installation.
    #[must_use]
    pub fn is_own_timeline(&self, timeline: &str) -> bool {
        let own = self.current_timeline().or(self.service.history.last());
        own.zip(self.timeline_info(timeline))
            .is_some_and(|(own, other)| own.installation == other.installation)
    }

    pub(super) fn is_cluster_restored(&self) -> bool {
        self.current_timeline()
            .is_some_and(|info| info.origin != Origin::Empty)
    }

    /// Whether this installation has no data worth restoring yet: its cluster was not restored from
    /// a backup, and it has no regular backup that is free of suspected data loss.
    #[must_use]
    pub fn is_new_installation(&self) -> bool {
        !self.is_cluster_restored()
            && !self.listing.backups.iter().any(|entry| {
                entry.kind == BackupKind::Regular
                    && entry.manifest.doubt.is_none()
                    && self.is_own_timeline(&entry.manifest.cluster_id)
            })
    }

    /// Whether another installation would look like the successor of this one: it has restored a
    /// backup, and nothing in the store shows that our cluster has run since then.
    pub(super) fn has_apparent_successor(&self) -> bool {
        let current = self
            .current_timeline()
            .and_then(|info| self.timelines.get(&info.id));
        current.is_some_and(|current| {
            self.timelines.values().any(|other| {
                !self.is_own_timeline(&other.id)
                    && other.parent().is_some()
                    && (current.last_seen_ms..self.now_ms).contains(&other.started_ms())
            })
        })
    }

    pub(super) fn predecessor(&self) -> Option<Predecessor<'_>> {
        let mut candidates: Vec<_> = self
            .timelines
            .values()
            .filter(|span| span.continues_data && !self.is_own_timeline(&span.id))
            .collect();
        candidates.sort_by_key(|span| span.started_ms());
        let mut last_by_installation: BTreeMap<_, _> = candidates
            .iter()
            .map(|span| (span.installation(), *span))
            .collect();
        let span = *last_by_installation
            .values()
            .max_by_key(|span| span.last_seen_ms)?;
        last_by_installation.remove(span.installation());
        let first = candidates
            .iter()
            .find(|other| other.installation() == span.installation())?;
        let concurrent = last_by_installation
            .into_values()
            .filter(|other| other.last_seen_ms > first.started_ms())
            .collect();
        // If all backups of the installation's last cluster are damaged, an earlier cluster of that
        // installation has the newest usable data.
        let has_data = |other: &&TimelineSpan| {
            other.installation() == span.installation()
                && self
                    .backups_of(&other.id)
                    .any(|entry| entry.continues_data() && self.may_be_intact(entry))
        };
        let span = candidates.into_iter().rfind(has_data).unwrap_or(span);
        Some(Predecessor { span, concurrent })
    }

    /// Returns the timelines that make up this installation's past. These are the timelines in
    /// which a requested time or revision is looked up, in order of preference.
    pub(super) fn lineage(&self) -> Vec<Ancestor<'_>> {
        let mut lineage = Vec::new();
        self.extend_lineage(&mut lineage, Relation::Recorded, u64::MAX, &|span| {
            self.is_own_timeline(&span.id) || self.retention_applies_to(&span.id)
        });
        let started_ms = self
            .current_timeline()
            .map_or(u64::MAX, |info| info.started_ms);
        if self.is_new_installation()
            && let Some(predecessor) = self.predecessor()
        {
            let mut installations = vec![predecessor.span.installation()];
            if predecessor.is_ambiguous() {
                installations.extend(
                    predecessor
                        .concurrent
                        .iter()
                        .map(|span| span.installation()),
                );
            }
            self.extend_lineage(
                &mut lineage,
                Relation::Predecessor,
                started_ms,
                &|span| installations.contains(&span.installation()),
            );
        }
        // Add the installations that each timeline was restored from, transitively. The loop
        // terminates because no timeline is added twice.
        let mut next = 0;
        while let Some(&Ancestor {
            span: child,
            relation,
            ..
        }) = lineage.get(next)
        {
            if let Some(parent) = child.parent().and_then(|id| self.timelines.get(id)) {
                self.extend_lineage(
                    &mut lineage,
                    relation,
                    child.started_ms(),
                    &|span| span.installation() == parent.installation(),
                );
            }
            next += 1;
        }
        let oldest_ms = lineage
            .iter()
            .filter_map(|ancestor| Some(ancestor.span.info.as_ref()?.installed_ms))
            .min();
        self.extend_lineage(
            &mut lineage,
            Relation::Unknown,
            oldest_ms.unwrap_or(started_ms),
            &|span| span.info.is_none(),
        );
        lineage
    }

    fn extend_lineage<'a>(
        &'a self,
        lineage: &mut Vec<Ancestor<'a>>,
        relation: Relation,
        until_ms: u64,
        predicate: &dyn Fn(&TimelineSpan) -> bool,
    ) {
        let mut spans: Vec<_> = self
            .timelines
            .values()
            .filter(|span| predicate(span) && span.started_ms() <= until_ms)
            .collect();
        spans.retain(|span| lineage.iter().all(|ancestor| ancestor.span.id != span.id));
        spans.sort_by_key(|span| Reverse((self.is_current(&span.id), span.started_ms())));
        lineage.extend(spans.into_iter().map(|span| Ancestor {
            span,
            relation,
            until_ms,
        }));
    }

    /// Returns the regular backups of this installation and of the timelines that its data came
    /// from, oldest first.
    pub(super) fn lineage_backups(&self) -> Vec<&Entry> {
        let end_by_timeline: BTreeMap<_, _> = self
            .lineage()
            .iter()
            .map(|ancestor| (&*ancestor.span.id, ancestor.until_ms))
            .collect();
        self.listing
            .backups
            .iter()
            .filter(|entry| {
                let until_ms = end_by_timeline.get(&*entry.manifest.cluster_id);
                entry.kind == BackupKind::Regular
                    && until_ms
                        .is_some_and(|until_ms| entry.manifest.begun_at_ms < *until_ms)
            })
            .collect()
    }

    /// Returns the timelines of this installation's past that the continuous backup has recorded,
    /// newest first. Each comes with the time up to which its changes belong to that past.
    #[must_use]
    pub fn recorded_ancestors(&self) -> Vec<(&TimelineId, u64)> {
        let ancestors = self
            .lineage()
            .into_iter()
            .map(|ancestor| (&ancestor.span.id, ancestor.until_ms));
        ancestors
            .filter(|(id, _)| self.has_recorded_changes(id))
            .collect()
    }

    pub(super) fn has_recorded_changes(&self, timeline: &str) -> bool {
        self.listing.segments.contains_key(timeline)
            || self.listing.heads.contains_key(timeline)
    }
}
