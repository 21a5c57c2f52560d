//! Which timelines are this installation's, and which ones its data came from. Another installation, such
//! as a recovery drill, may use the same store and service name.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{BackupKind, Catalog, Entry, Listing, Service, TimelineId};
use crate::order::is_ahead;

/// What a cluster started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// No data, as far as is known.
    Empty,
    /// Data of this timeline. `None` for an import, and if it is unknown.
    Restored(Option<TimelineId>),
}

/// The current cluster, as the planner knows it.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Its ID.
    pub id: TimelineId,
    /// When it was bootstrapped or adopted.
    pub started_ms: u64,
    /// What it started with.
    pub origin: Origin,
}

/// A timeline's entry in the history. Each of its manifests has a copy, which survives the installation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineInfo {
    /// Its ID.
    pub id: TimelineId,
    /// What it started with.
    pub origin: Origin,
    /// When it started.
    pub started_ms: u64,
    /// The installation's first recorded timeline, which identifies it.
    pub installation: TimelineId,
    /// When that one started.
    pub installed_ms: u64,
    /// When this entry was made. Older files are from an earlier release.
    pub recorded_ms: u64,
}

/// When a timeline is known to have run.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) id: TimelineId,
    /// `None` if only releases before 1.2.0 have run it.
    pub(super) info: Option<TimelineInfo>,
    first_ms: u64,
    last_ms: u64,
    continues_data: bool,
}

impl Span {
    fn installation(&self) -> &TimelineId {
        self.info
            .as_ref()
            .map_or(&self.id, |info| &info.installation)
    }

    pub(super) fn started_ms(&self) -> u64 {
        self.info
            .as_ref()
            .map_or(self.first_ms, |info| info.started_ms)
    }

    fn installed_ms(&self) -> u64 {
        self.info
            .as_ref()
            .map_or(self.first_ms, |info| info.installed_ms)
    }

    fn parent(&self) -> Option<&TimelineId> {
        match &self.info.as_ref()?.origin {
            Origin::Restored(parent) => parent.as_ref(),
            Origin::Empty => None,
        }
    }

    fn include(&mut self, at_ms: u64, now_ms: u64) {
        if !is_ahead(at_ms, now_ms) {
            self.first_ms = self.first_ms.min(at_ms);
            self.last_ms = self.last_ms.max(at_ms);
        }
    }
}

fn span_of<'a>(
    spans: &'a mut BTreeMap<TimelineId, Span>,
    id: &TimelineId,
) -> &'a mut Span {
    spans.entry(id.clone()).or_insert_with(|| Span {
        id: id.clone(),
        info: None,
        first_ms: u64::MAX,
        last_ms: 0,
        continues_data: false,
    })
}

pub(super) fn spans(
    listing: &Listing,
    service: &Service,
    now_ms: u64,
) -> BTreeMap<TimelineId, Span> {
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
        // A safety backup may be uploaded after its cluster has ended.
        if entry.kind == BackupKind::Regular {
            span.include(entry.manifest.begun_at_ms, now_ms);
        }
    }
    for (id, segments) in listing.segments.iter() {
        for segment in segments.first().into_iter().chain(segments.last()) {
            span_of(&mut spans, id).include(segment.until_ms, now_ms);
        }
    }
    if let Some(Cluster {
        id,
        started_ms,
        origin,
    }) = service.cluster.clone()
    {
        let previous = service.history.last().filter(|_| origin != Origin::Empty);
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

/// How a timeline belongs to this installation's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    /// This installation ran it, or restored from the one that did.
    Recorded,
    /// This installation started empty, presumably to restore it.
    Predecessor,
    /// It is older than the recorded history.
    Unknown,
}

pub(super) struct Ancestor<'a> {
    pub(super) span: &'a Span,
    pub(super) relation: Relation,
    /// From then on, it is not this installation's past.
    pub(super) until_ms: u64,
}

/// The cluster that a new installation would restore.
pub(super) struct Predecessor<'a> {
    pub(super) span: &'a Span,
    /// The last timelines of the installations that ran at the same time.
    pub(super) concurrent: Vec<&'a Span>,
}

impl Predecessor<'_> {
    /// An installation that started beside an older one and outlived it is a drill or a migration.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.concurrent
            .iter()
            .any(|other| other.installed_ms() < self.span.installed_ms())
    }
}

impl Catalog {
    /// The history entry of a timeline.
    #[must_use]
    pub fn info(&self, timeline: &str) -> Option<&TimelineInfo> {
        self.timelines.get(timeline)?.info.as_ref()
    }

    /// The history entry of the current cluster.
    #[must_use]
    pub fn current(&self) -> Option<&TimelineInfo> {
        self.info(&self.service.cluster.as_ref()?.id)
    }

    /// The entry to append to [`Service::history`]. After state loss, the store may have it already.
    #[must_use]
    pub fn unrecorded(&self) -> Option<&TimelineInfo> {
        self.current()
            .filter(|current| match self.service.history.last() {
                Some(last) => last.id != current.id,
                None => self.listing.has_backups_listed,
            })
    }

    pub(super) fn is_current(&self, timeline: &str) -> bool {
        self.service
            .cluster
            .as_ref()
            .is_some_and(|cluster| *cluster.id == *timeline)
    }

    /// The ID of this installation. `None` before it has a cluster, and until the store is listed: after a state loss,
    /// only the manifests know it.
    #[must_use]
    pub fn installation(&self) -> Option<&TimelineId> {
        let own = self.current().or(self.service.history.last())?;
        self.listing.has_backups_listed.then_some(&own.installation)
    }

    /// Whether a timeline belongs to this installation.
    #[must_use]
    pub fn is_own(&self, timeline: &str) -> bool {
        let own = self.current().or(self.service.history.last());
        own.zip(self.info(timeline))
            .is_some_and(|(own, other)| own.installation == other.installation)
    }

    pub(super) fn is_restored(&self) -> bool {
        self.current()
            .is_some_and(|info| info.origin != Origin::Empty)
    }

    /// Whether this installation has neither restored data nor an undoubted backup.
    #[must_use]
    pub fn is_new(&self) -> bool {
        !self.is_restored()
            && !self.listing.backups.iter().any(|entry| {
                entry.kind == BackupKind::Regular
                    && entry.manifest.doubt.is_none()
                    && self.is_own(&entry.manifest.cluster_id)
            })
    }

    /// Whether another installation has restored our data, and nothing in the store shows that we still run.
    pub(super) fn looks_succeeded(&self) -> bool {
        let current = self.current().and_then(|info| self.timelines.get(&info.id));
        current.is_some_and(|current| {
            self.timelines.values().any(|other| {
                !self.is_own(&other.id)
                    && other.parent().is_some()
                    && (current.last_ms..self.now_ms).contains(&other.started_ms())
            })
        })
    }

    pub(super) fn predecessor(&self) -> Option<Predecessor<'_>> {
        let mut candidates: Vec<_> = self
            .timelines
            .values()
            .filter(|span| span.continues_data && !self.is_own(&span.id))
            .collect();
        candidates.sort_by_key(|span| span.started_ms());
        let mut last: BTreeMap<_, _> = candidates
            .iter()
            .map(|span| (span.installation(), *span))
            .collect();
        let span = *last.values().max_by_key(|span| span.last_ms)?;
        last.remove(span.installation());
        let first = candidates
            .iter()
            .find(|other| other.installation() == span.installation())?;
        let concurrent = last
            .into_values()
            .filter(|other| other.last_ms > first.started_ms())
            .collect();
        // If all backups of its last cluster are damaged, an earlier one has the newest data.
        let has_data = |other: &&Span| {
            other.installation() == span.installation()
                && self
                    .backups_of(&other.id)
                    .any(|entry| entry.continues_data() && self.may_be_intact(entry))
        };
        let span = candidates.into_iter().rfind(has_data).unwrap_or(span);
        Some(Predecessor { span, concurrent })
    }

    /// The timelines that a time or revision may mean, the preferred one first.
    pub(super) fn lineage(&self) -> Vec<Ancestor<'_>> {
        let mut lineage = Vec::new();
        self.extend(&mut lineage, Relation::Recorded, u64::MAX, &|span| {
            self.is_own(&span.id) || self.manages(&span.id)
        });
        let started_ms = self.current().map_or(u64::MAX, |info| info.started_ms);
        if self.is_new()
            && let Some(lost) = self.predecessor()
        {
            let mut installations = vec![lost.span.installation()];
            if lost.is_ambiguous() {
                installations
                    .extend(lost.concurrent.iter().map(|span| span.installation()));
            }
            self.extend(&mut lineage, Relation::Predecessor, started_ms, &|span| {
                installations.contains(&span.installation())
            });
        }
        // Ends, since no timeline is added twice.
        let mut next = 0;
        while let Some(&Ancestor {
            span: child,
            relation,
            ..
        }) = lineage.get(next)
        {
            if let Some(parent) = child.parent().and_then(|id| self.timelines.get(id)) {
                self.extend(&mut lineage, relation, child.started_ms(), &|span| {
                    span.installation() == parent.installation()
                });
            }
            next += 1;
        }
        let oldest_ms = lineage
            .iter()
            .filter_map(|ancestor| Some(ancestor.span.info.as_ref()?.installed_ms))
            .min();
        self.extend(
            &mut lineage,
            Relation::Unknown,
            oldest_ms.unwrap_or(started_ms),
            &|span| span.info.is_none(),
        );
        lineage
    }

    fn extend<'a>(
        &'a self,
        lineage: &mut Vec<Ancestor<'a>>,
        relation: Relation,
        until_ms: u64,
        selects: &dyn Fn(&Span) -> bool,
    ) {
        let mut spans: Vec<_> = self
            .timelines
            .values()
            .filter(|span| selects(span) && span.started_ms() <= until_ms)
            .collect();
        spans.retain(|span| lineage.iter().all(|known| known.span.id != span.id));
        spans.sort_by_key(|span| Reverse((self.is_current(&span.id), span.started_ms())));
        lineage.extend(spans.into_iter().map(|span| Ancestor {
            span,
            relation,
            until_ms,
        }));
    }

    /// The regular backups of the lineage, the oldest first.
    pub(super) fn lineage_backups(&self) -> Vec<&Entry> {
        let until: BTreeMap<_, _> = self
            .lineage()
            .iter()
            .map(|ancestor| (&*ancestor.span.id, ancestor.until_ms))
            .collect();
        self.listing
            .backups
            .iter()
            .filter(|entry| {
                let until_ms = until.get(&*entry.manifest.cluster_id);
                entry.kind == BackupKind::Regular
                    && until_ms
                        .is_some_and(|until_ms| entry.manifest.begun_at_ms < *until_ms)
            })
            .collect()
    }

    /// The timelines whose changes are this installation's past, each up to a time. The newest comes first.
    #[must_use]
    pub fn recorded_past(&self) -> Vec<(&TimelineId, u64)> {
        let past = self
            .lineage()
            .into_iter()
            .map(|ancestor| (&ancestor.span.id, ancestor.until_ms));
        past.filter(|(id, _)| self.is_continuous(id)).collect()
    }

    pub(super) fn is_continuous(&self, timeline: &str) -> bool {
        self.listing.segments.contains_key(timeline)
            || self.listing.heads.contains_key(timeline)
    }
}
