//! Resolves `latest`, a time or a revision to the full backup and the segments that have its data.

use std::collections::BTreeSet;

use etcd_api::backup_id::Point;

use super::ancestry::Relation;
use super::coverage::describe_gap;
use super::{
    BackupKind, Catalog, Defect, Entry, RecoveryPoint, TimelineId, View, format_utc,
};
use crate::Manifest;
use crate::store::Segment;
use crate::timeline::{Range, Timeline};

/// Why `latest`, a time or a revision cannot be resolved to a recovery point.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// No backup qualifies as `latest`.
    #[error("there is no complete backup")]
    Empty,
    /// No restorable range of the continuous backup contains the requested time or revision.
    #[error("the continuous backup does not cover {}. {hint}", describe(*.point))]
    NotCovered {
        point: Point,
        /// Text for the operator with the cause and the nearest recovery point that exists.
        hint: String,
    },
    /// Several clusters could be meant. Holds the timeline of each candidate, and the ID that the
    /// operator can type to select it.
    #[error("several clusters qualify, and one of them may be a recovery drill. Name one: {}", choices(.0))]
    Ambiguous(Vec<(TimelineId, String)>),
}

fn describe(point: Point) -> String {
    match point {
        Point::Revision(revision) => format!("revision {revision}"),
        Point::Time(at_ms) => format_utc(at_ms),
    }
}

/// Formats the candidates as a comma-separated list of the IDs that an operator can type.
fn choices(candidates: &[(TimelineId, String)]) -> String {
    let choices = candidates
        .iter()
        .map(|(timeline, id)| format!("{id} (cluster {timeline})"));
    choices.collect::<Vec<_>>().join(", ")
}

/// The result of resolving the backup name `latest`.
#[derive(Clone, Debug)]
pub struct Latest {
    /// The chosen recovery point. It is unrestorable only if all candidates are.
    pub point: RecoveryPoint,
    /// Newer backups and recovery points that were passed over because they cannot be restored now,
    /// each with the reason.
    pub skipped: Vec<(RecoveryPoint, Defect)>,
    /// Sentences to show to the operator in the preview of a restore.
    pub notes: Vec<String>,
}

impl Latest {
    /// Returns the newest skipped recovery point whose defect may be repairable, such as a missing
    /// key. If there is one, `restore latest` is refused, and the operator has to name the older
    /// data by its ID.
    #[must_use]
    pub fn newest_repairable(
        skipped: &[(RecoveryPoint, Defect)],
    ) -> Option<&(RecoveryPoint, Defect)> {
        skipped.iter().rfind(|(_, defect)| defect.is_repairable())
    }
}

/// The restorable range of the continuous backup that contains a requested time or revision.
pub struct LocatedRange<'a> {
    /// The ID of the timeline that the range belongs to.
    pub id: &'a str,
    pub range: Range,
    /// Sentences to show to the operator in the preview of a restore.
    pub notes: Vec<String>,
    timeline: Timeline<'a>,
    point: Point,
    /// The full backup that the operator has named, which is tried first as the base of the
    /// recovery point.
    preferred_base: Option<&'a Manifest>,
}

impl LocatedRange<'_> {
    /// Returns the segment that has to be read to find out which revision was current at `at_ms`.
    /// Returns `None` if the range has no later change, so that its last revision was current.
    #[must_use]
    pub fn segment_at(&self, at_ms: u64) -> Option<Segment> {
        self.timeline.segment_after(&self.range, at_ms)
    }

    /// Returns the full backup and the segments that restore `revision`, the revision that the
    /// requested time or revision has been resolved to.
    ///
    /// # Errors
    ///
    /// Fails if no full backup is connected to the revision by segments.
    pub fn recovery_point(&self, revision: i64) -> Result<RecoveryPoint, ResolveError> {
        let at_ms = match self.point {
            Point::Time(at_ms) => Some(at_ms),
            Point::Revision(_) => None,
        };
        let mut bases = self
            .preferred_base
            .into_iter()
            .chain(self.timeline.base_for(revision, at_ms));
        let found =
            bases.find_map(|base| build_recovery_point(&self.timeline, base, revision));
        found.ok_or_else(|| ResolveError::NotCovered {
            point: self.point,
            hint: BACKUP_LIST_HINT.to_owned(),
        })
    }
}

const BACKUP_LIST_HINT: &str = "`backup list` shows the covered ranges";

fn build_recovery_point(
    timeline: &Timeline<'_>,
    base: &Manifest,
    revision: i64,
) -> Option<RecoveryPoint> {
    Some(RecoveryPoint {
        segments: timeline.segment_chain(base.revision, revision)?,
        base: base.clone(),
        revision,
    })
}

fn starts_at_or_before(range: &Range, point: Point) -> bool {
    match point {
        Point::Revision(revision) => range.first <= revision,
        Point::Time(at_ms) => range.from_ms <= at_ms,
    }
}

fn ends_before(range: &Range, point: Point) -> bool {
    match point {
        Point::Revision(revision) => range.last < revision,
        Point::Time(at_ms) => range.until_ms < at_ms,
    }
}

impl Catalog {
    /// Resolves the backup name `latest`: to the newest full backup if the cluster is serving, and
    /// to the newest recovery point if the cluster is lost.
    ///
    /// # Errors
    ///
    /// Fails if there is no backup, or if it is unclear which cluster was lost.
    pub fn latest(&self) -> Result<Latest, ResolveError> {
        let latest = match self.latest_with_manifest() {
            Err(ResolveError::Empty) => {
                self.latest_without_manifest().ok_or(ResolveError::Empty)?
            }
            latest => latest?,
        };
        Ok(self.with_omissions(latest))
    }

    /// Resolves `latest` among the backups that have a usable manifest.
    pub(super) fn latest_with_manifest(&self) -> Result<Latest, ResolveError> {
        let own_backups = self.lineage_backups();
        if (self.is_new_installation() || own_backups.is_empty())
            && let Some(latest) = self.latest_of_predecessor()?
        {
            return Ok(latest);
        }
        let newest = |is_eligible: &dyn Fn(&Entry) -> bool| {
            own_backups
                .iter()
                .enumerate()
                .filter(|(_, entry)| is_eligible(entry))
                .max_by_key(|(_, entry)| entry.manifest.doubt.is_none())
        };
        let (position, best) =
            newest(&|entry| self.may_be_intact(entry)).ok_or(ResolveError::Empty)?;
        if !self.service.is_serving {
            let current = self
                .current_timeline()
                .and_then(|info| self.latest_of_lost_cluster(&info.id));
            if let Some(latest) =
                current.or_else(|| self.latest_of_lost_cluster(&best.manifest.cluster_id))
            {
                return Ok(latest);
            }
        }
        let is_as_good = |entry: &Entry| {
            entry.manifest.doubt.is_some() == best.manifest.doubt.is_some()
        };
        let restorable = newest(&|entry| {
            is_as_good(entry) && self.is_in_view(View::Restorable, entry)
        });
        let (position, chosen) = restorable.unwrap_or((position, best));
        let point = RecoveryPoint::from(chosen.manifest.clone());
        let newer = self
            .newest_point(&point.base.cluster_id)
            .filter(|newer| newer.revision > point.revision);
        Ok(Latest {
            skipped: self
                .points_with_defects(own_backups[position + 1..].iter().copied()),
            notes: Vec::from_iter(newer.map(|newer| {
                format!("The recovery point {newer} is newer than this full backup.")
            })),
            point,
        })
    }

    pub(super) fn may_be_intact(&self, entry: &Entry) -> bool {
        self.defect(&entry.manifest)
            .is_none_or(|defect| defect.is_repairable())
    }

    pub(super) fn points_with_defects<'a>(
        &self,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Vec<(RecoveryPoint, Defect)> {
        entries
            .filter_map(|entry| {
                self.defect(&entry.manifest)
                    .map(|defect| (entry.manifest.clone().into(), defect))
            })
            .collect()
    }

    /// Resolves `latest` to the data of the earlier installation that this one replaces, or returns
    /// `None` if there is no such installation.
    fn latest_of_predecessor(&self) -> Result<Option<Latest>, ResolveError> {
        let Some(predecessor) = self.predecessor() else {
            return Ok(None);
        };
        let choice = |id: &TimelineId| {
            Some((
                id.clone(),
                self.latest_of_lost_cluster(id)?.point.to_string(),
            ))
        };
        let mut others: Vec<_> = predecessor
            .concurrent
            .iter()
            .filter_map(|span| choice(&span.id))
            .collect();
        if predecessor.is_ambiguous() {
            others.extend(choice(&predecessor.span.id));
            return Err(ResolveError::Ambiguous(others));
        }
        let mut latest = self
            .latest_of_lost_cluster(&predecessor.span.id)
            .ok_or(ResolveError::Empty)?;
        if !others.is_empty() {
            latest.notes.push(format!(
                "Other installations ran at the same time: {}.",
                choices(&others)
            ));
        }
        Ok(Some(latest))
    }

    /// Resolves `latest` to the newest recovery point of the cluster `id`, which no longer serves.
    pub(super) fn latest_of_lost_cluster(&self, id: &str) -> Option<Latest> {
        // Safety backups count only for the current cluster. Those of an earlier cluster have data
        // that an operator chose to replace.
        let is_eligible = |entry: &Entry| self.is_current(id) || entry.continues_data();
        let stored = self.highest_point(id, View::Stored, i64::MAX, &|entry| {
            is_eligible(entry) && self.may_be_intact(entry)
        })?;
        let restorable = self.highest_point(id, View::Restorable, i64::MAX, &|entry| {
            is_eligible(entry) && self.is_in_view(View::Restorable, entry)
        });
        let point = restorable.unwrap_or_else(|| stored.clone());
        let mut skipped = self.points_with_defects(self.backups_of(id).filter(|entry| {
            entry.manifest.revision > point.revision && !self.may_be_intact(entry)
        }));
        if stored.revision > point.revision {
            let defect = self.defect(&stored.base).unwrap_or(Defect::MissingKey);
            skipped.push((stored, defect));
        }
        let mut notes = vec![format!(
            "{point} is the newest recovery point of cluster {id}."
        )];
        let timeline = self.timeline(id, View::Restorable);
        let last = timeline
            .ranges()
            .pop()
            .filter(|range| range.last == point.revision);
        notes.extend(last.and_then(|range| {
            Some(describe_gap(&self.timeline_for_gaps(id), &range)? + ".")
        }));
        notes.extend(
            point
                .base
                .doubt
                .as_ref()
                .map(|doubt| format!("It may lack data: {}.", doubt.why)),
        );
        Some(Latest {
            point,
            skipped,
            notes,
        })
    }

    /// Returns the newest recovery point of a timeline that can be restored now. It may build on
    /// any kind of backup.
    #[must_use]
    pub fn newest_point(&self, timeline: &str) -> Option<RecoveryPoint> {
        self.newest_point_until(timeline, i64::MAX)
    }

    pub(super) fn newest_point_until(
        &self,
        timeline: &str,
        revision: i64,
    ) -> Option<RecoveryPoint> {
        self.highest_point(timeline, View::Restorable, revision, &|entry| {
            self.is_in_view(View::Restorable, entry)
        })
    }

    /// Returns the newest recovery point of the current cluster. After a quorum loss, it is ranked
    /// against the members' volumes to find the newest data.
    #[must_use]
    pub fn latest_of_current_cluster(&self) -> Option<Latest> {
        Some(
            self.with_omissions(
                self.latest_of_lost_cluster(&self.current_timeline()?.id)?,
            ),
        )
    }

    /// Returns, for each cluster, the recovery point with the highest revision, and the last time
    /// at which a regular backup showed that the cluster was serving.
    ///
    /// A safety backup can provide the recovery point, but not the time, because it is taken while
    /// a later cluster runs. A restore never lowers the revision, though. So a cluster that has
    /// only safety backups gets a time just after those of all clusters with lower revisions.
    #[must_use]
    pub fn best_of_each_cluster(&self) -> Vec<(RecoveryPoint, Option<u64>)> {
        let entries = self.listing.backups.iter();
        let clusters: BTreeSet<&TimelineId> = entries
            .filter_map(|entry| entry.timeline.as_ref())
            .collect();
        let best_of = |cluster: &TimelineId| {
            let point =
                self.highest_point(cluster, View::Stored, i64::MAX, &|entry| {
                    self.may_be_intact(entry)
                })?;
            let regular = self
                .backups_of(cluster)
                .filter(|entry| entry.kind == BackupKind::Regular);
            Some((point, regular.map(|entry| entry.manifest.begun_at_ms).max()))
        };
        let mut best: Vec<_> = clusters.into_iter().filter_map(best_of).collect();
        best.sort_by_key(|(point, _)| point.revision);
        let mut latest_ms = None;
        for (_, served_at_ms) in &mut best {
            *served_at_ms =
                served_at_ms.or(latest_ms.map(|ms: u64| ms.saturating_add(1)));
            latest_ms = latest_ms.max(*served_at_ms);
        }
        best
    }

    /// Returns the recovery point of the timeline `id` with the highest revision up to
    /// `max_revision`, built on a full backup for which `is_eligible` is true.
    fn highest_point(
        &self,
        id: &str,
        view: View,
        max_revision: i64,
        is_eligible: &dyn Fn(&Entry) -> bool,
    ) -> Option<RecoveryPoint> {
        let bases = self.backups_of(id).filter(|entry| {
            entry.manifest.revision <= max_revision && is_eligible(entry)
        });
        // The backup with the highest revision is enough. If segments led further from an older
        // backup, they would also continue this backup.
        let base = &bases.max_by_key(|entry| entry.manifest.revision)?.manifest;
        let timeline = Timeline {
            bases: vec![base],
            ..self.timeline(id, view)
        };
        build_recovery_point(
            &timeline,
            base,
            timeline.ranges().pop()?.last.min(max_revision),
        )
    }

    /// Whether a time or revision lies after the last stored change of the current cluster, and so
    /// may be among the changes that have not been uploaded yet.
    #[must_use]
    pub fn is_after_stored(&self, point: Point) -> bool {
        let last = self
            .current_timeline()
            .and_then(|info| self.timeline(&info.id, View::Stored).ranges().pop());
        last.is_some_and(|range| ends_before(&range, point))
    }

    /// Finds the range of restorable revisions that contains a time or revision. It searches the
    /// backups of `named_backup`'s cluster if one is given, and otherwise those of this
    /// installation's clusters and their predecessors.
    ///
    /// Files that need another encryption key or a newer etcd are used as a last resort, so that
    /// reading them fails with an error that names the real cause.
    ///
    /// # Errors
    ///
    /// Fails if no timeline covers the point, or if several do and their ancestry does not show
    /// which one is meant.
    pub fn locate<'a>(
        &'a self,
        named_backup: Option<&'a Manifest>,
        point: Point,
    ) -> Result<LocatedRange<'a>, ResolveError> {
        let candidates: Vec<(&str, Relation)> = match named_backup {
            Some(named_backup) => vec![(&named_backup.cluster_id, Relation::Recorded)],
            None => self.lineage().iter().filter(|ancestor| {
                let is_past = !matches!(point, Point::Time(at_ms) if at_ms >= ancestor.until_ms);
                self.has_recorded_changes(&ancestor.span.id) && (is_past || ancestor.relation == Relation::Predecessor)
            }).map(|ancestor| (&*ancestor.span.id, ancestor.relation)).collect(),
        };
        let mut found = candidates.iter().filter_map(|(id, relation)| {
            let mut views = [View::Restorable, View::Stored].into_iter();
            Some((
                views.find_map(|view| {
                    self.locate_in_timeline(id, view, named_backup, point)
                })?,
                *relation,
            ))
        });
        let (mut best, relation) = found
            .next()
            .ok_or_else(|| self.not_covered_error(&candidates, point))?;
        let mut rivals: Vec<_> = found
            .filter(|(_, other)| {
                *other == Relation::Predecessor || relation == Relation::Unknown
            })
            .map(|(rival, _)| rival)
            .collect();
        if !rivals.is_empty() {
            rivals.push(best);
            let choices = rivals.iter().filter_map(|rival| {
                Some((
                    TimelineId::new(rival.id),
                    point.id(&rival.timeline.bases.last()?.id),
                ))
            });
            return Err(ResolveError::Ambiguous(choices.collect()));
        }
        if relation == Relation::Unknown {
            best.notes.push(format!(
                "It is not recorded whether this installation ran cluster {}.",
                best.id
            ));
        }
        if self.is_new_installation()
            && self.is_current(best.id)
            && let Ok(Some(lost)) = self.latest_of_predecessor()
        {
            best.notes.push(format!(
                "This cluster started empty. The earlier cluster's newest data is {}.",
                lost.point
            ));
        }
        Ok(best)
    }

    fn locate_in_timeline<'a>(
        &'a self,
        id: &'a str,
        view: View,
        named_backup: Option<&'a Manifest>,
        point: Point,
    ) -> Option<LocatedRange<'a>> {
        let named_backup =
            named_backup.filter(|named_backup| self.defect(named_backup).is_none());
        let mut timeline = self.timeline(id, view);
        // A safety backup, or a backup in an earlier store, serves as the base for segments only if
        // the operator names it.
        if let Some(named_backup) = named_backup
            && matches!(point, Point::Revision(_))
        {
            let position = timeline
                .bases
                .partition_point(|base| base.revision <= named_backup.revision);
            timeline.bases.insert(position, named_backup);
        }
        let range = timeline.ranges().into_iter().rfind(|range| {
            starts_at_or_before(range, point) && !ends_before(range, point)
        })?;
        Some(LocatedRange {
            id,
            range,
            notes: Vec::new(),
            timeline,
            point,
            preferred_base: named_backup,
        })
    }

    fn not_covered_error(
        &self,
        candidates: &[(&str, Relation)],
        point: Point,
    ) -> ResolveError {
        let nearest = candidates.iter().find_map(|(id, _)| {
            let range = self
                .timeline(id, View::Restorable)
                .ranges()
                .into_iter()
                .rfind(|range| starts_at_or_before(range, point))?;
            let gap = describe_gap(&self.timeline_for_gaps(id), &range)
                .map(|gap| gap + ". ")
                .unwrap_or_default();
            let target = if self.is_current(id) {
                format!("--revision {}", range.last)
            } else {
                self.newest_point_until(id, range.last)?.to_string()
            };
            Some(format!(
                "{gap}The last recovery point before it is `{target}`, current at {}",
                format_utc(range.until_ms)
            ))
        });
        let fallback = if candidates.is_empty() && self.listing.segments.is_empty() {
            "The store has no segments. Set backup.continuous to record changes"
        } else {
            BACKUP_LIST_HINT
        };
        ResolveError::NotCovered {
            point,
            hint: nearest.unwrap_or_else(|| fallback.to_owned()),
        }
    }
}
