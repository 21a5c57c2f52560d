//! The in-memory view of the files in the backup stores. [`Inventory::apply`] is the only way to
//! change it, and does no I/O.
//!
//! A listing reads each file at some time between its start and its end, so its result may be older
//! than an edit that the inventory already has. Each edit therefore stays in a journal until no
//! running listing can have missed it, and is replayed on the result of each listing that began
//! before the edit reached the store. Listings and edits never have to wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use etcd_backup::catalog::{Listing, TimelineId};
use etcd_backup::manifest::Verified;
use etcd_backup::store::{PinFile, Segment};
use etcd_backup::timeline::Head;
use etcd_backup::{Manifest, doubt, order};

/// The sequence number of an input to the inventory. It also identifies the listing or the write
/// that the input began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence(u64);

/// The kind of files that a listing of the store covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Backups,
    Segments,
}

/// An event that changes the inventory.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// A listing has begun. It supersedes any unfinished listing of the same scope, whose result is
    /// then ignored.
    ListingBegan(Scope),
    ListingEnded(Sequence, ListingResult),
    /// The manifests that an earlier scheduler has cached. They are used until the first listing
    /// has ended.
    CacheRead(Vec<Manifest>),
    /// An edit that has already been written to the store, or that is never written to it.
    Edited(Edit),
    /// An edit that is about to be written to the store. It overrides the results of all listings
    /// until [`Input::WriteEnded`].
    WriteBegan(Edit),
    /// The write with this sequence number has ended, successfully or not. Listings that begin from
    /// now on show whether the edit reached the store.
    WriteEnded(Sequence),
    /// The continuous backup of this timeline has reached a new position in the store with this
    /// URL.
    HeadMoved(String, TimelineId, Head),
    /// `backup.store` has changed to this URL.
    StoreChanged(String),
}

#[derive(Clone, Debug)]
pub(crate) enum ListingResult {
    Backups {
        manifests: Vec<Manifest>,
        pins: BTreeSet<PinFile>,
        /// The URLs of earlier stores that cannot be read, and why.
        unreadable_stores: Vec<(String, String)>,
    },
    /// The listing of the full backups has failed with this error.
    BackupsFailed(String),
    Segments(BTreeMap<String, Vec<Segment>>),
}

/// A change that this scheduler makes to the contents of the store. Applying an edit is idempotent.
#[derive(Clone, Debug)]
pub(crate) enum Edit {
    /// The backup with this ID is still being written, so it does not count as stored even if a
    /// listing finds its files.
    Unfinished(String),
    Added(Box<Manifest>),
    Verified {
        id: String,
        result: Verified,
    },
    /// An operator has accepted the backup with this ID, which was suspected of having lost data.
    Accepted(String),
    Deleted(String),
    Pinned(PinFile),
    Unpinned(PinFile),
    /// A change to the segments of a timeline. It is ignored unless `store` is the URL of the
    /// current store.
    Segments {
        store: String,
        timeline: TimelineId,
        change: SegmentChange,
    },
}

#[derive(Clone, Debug)]
pub(crate) enum SegmentChange {
    Stored(Segment),
    Read { segment: Segment, is_damaged: bool },
    Deleted(Vec<Segment>),
}

struct JournalEntry {
    began: Sequence,
    /// The sequence number at which the write of this edit ended, or `None` while the edit may not
    /// have reached the store.
    ended: Option<Sequence>,
    edit: Edit,
}

impl JournalEntry {
    fn may_be_missed_by(&self, listing: Sequence) -> bool {
        self.ended.is_none_or(|ended| ended > listing)
    }
}

pub(crate) struct Inventory {
    /// The URL of the current store.
    store: String,
    contents: StoreContents,
    last_input: Sequence,
    /// For each scope with a listing in progress, the sequence number at which that listing began.
    listings: BTreeMap<Scope, Sequence>,
    /// The edits that a listing may still miss, the oldest first.
    journal: Vec<JournalEntry>,
}

#[derive(Default)]
struct StoreContents {
    listing: Listing,
    /// The paths of the segments whose last read failed. They are tracked here because the store
    /// cannot record that a segment is damaged.
    damaged_segments: BTreeSet<String>,
}

impl Inventory {
    /// Creates an empty inventory for the store with the URL `store`. `damaged_segments` holds the
    /// paths of the damaged segments that the previous scheduler has found in that store.
    pub(crate) fn new(store: String, damaged_segments: BTreeSet<String>) -> Self {
        Inventory {
            store,
            contents: StoreContents {
                listing: Listing::default(),
                damaged_segments,
            },
            last_input: Sequence::default(),
            listings: BTreeMap::new(),
            journal: Vec::new(),
        }
    }

    pub(crate) fn listing(&self) -> &Listing {
        &self.contents.listing
    }

    pub(crate) fn damaged_segments(&self) -> &BTreeSet<String> {
        &self.contents.damaged_segments
    }

    /// Applies to a manifest that was just read from the store the edits that may not have reached
    /// the store yet.
    pub(crate) fn with_unwritten_edits(&self, mut manifest: Manifest) -> Manifest {
        for entry in self.journal.iter().filter(|entry| entry.ended.is_none()) {
            entry.edit.apply_to_manifest(&mut manifest);
        }
        manifest
    }

    /// Applies an input to the inventory, and returns the input's sequence number.
    pub(crate) fn apply(&mut self, input: Input, now_ms: u64) -> Sequence {
        self.last_input.0 += 1;
        let sequence = self.last_input;
        match input {
            Input::ListingBegan(scope) => {
                self.listings.insert(scope, sequence);
            }
            Input::ListingEnded(began, result) => self.end_listing(began, result, now_ms),
            Input::CacheRead(manifests) => {
                if !self.contents.listing.has_backups_listed {
                    self.contents.set_backups(manifests, now_ms);
                    self.replay(Scope::Backups, Sequence::default(), now_ms);
                }
            }
            Input::Edited(edit) => self.add_edit(edit, Some(sequence), now_ms),
            Input::WriteBegan(edit) => self.add_edit(edit, None, now_ms),
            Input::WriteEnded(began) => {
                for entry in &mut self.journal {
                    if entry.began == began {
                        entry.ended = Some(sequence);
                    }
                }
            }
            Input::HeadMoved(store, timeline, head) => {
                if store == self.store {
                    self.contents.listing.heads.insert(timeline, head);
                }
            }
            Input::StoreChanged(store) => {
                self.contents.listing.change_store(&self.store, &store);
                self.contents.damaged_segments.clear();
                self.listings.clear();
                self.journal
                    .retain(|entry| entry.edit.scope() == Scope::Backups);
                self.store = store;
            }
        }
        self.journal.retain(|entry| {
            let listing = self.listings.get(&entry.edit.scope());
            entry.may_be_missed_by(listing.copied().unwrap_or(sequence))
        });
        sequence
    }

    fn add_edit(&mut self, edit: Edit, ended: Option<Sequence>, now_ms: u64) {
        match &edit {
            Edit::Segments { store, .. } if *store != self.store => return,
            // Drop earlier verification results of this backup from the journal. A result that was
            // never written to the store would otherwise be replayed even after this edit.
            Edit::Verified { id, .. } | Edit::Deleted(id) => self.journal.retain(
                |entry| !matches!(&entry.edit, Edit::Verified { id: other, .. } if other == id),
            ),
            _ => {}
        }
        self.contents.edit(&edit, now_ms);
        self.journal.push(JournalEntry {
            began: self.last_input,
            ended,
            edit,
        });
    }

    fn end_listing(&mut self, began: Sequence, result: ListingResult, now_ms: u64) {
        let scope = match result {
            ListingResult::Backups { .. } | ListingResult::BackupsFailed(_) => {
                Scope::Backups
            }
            ListingResult::Segments(_) => Scope::Segments,
        };
        if self.listings.get(&scope) != Some(&began) {
            return;
        }
        self.listings.remove(&scope);
        match result {
            ListingResult::Backups {
                manifests,
                pins,
                unreadable_stores,
            } => {
                self.contents.set_backups(manifests, now_ms);
                let listing = &mut self.contents.listing;
                listing.pins = Arc::new(pins);
                listing.has_backups_listed = true;
                listing.unreadable_stores = unreadable_stores;
                listing.error = None;
            }
            ListingResult::BackupsFailed(error) => {
                self.contents.listing.error = Some(error);
            }
            ListingResult::Segments(segments) => self.contents.set_segments(segments),
        }
        self.replay(scope, began, now_ms);
    }

    fn replay(&mut self, scope: Scope, listing: Sequence, now_ms: u64) {
        for entry in &self.journal {
            if entry.edit.scope() == scope && entry.may_be_missed_by(listing) {
                self.contents.edit(&entry.edit, now_ms);
            }
        }
    }
}

impl Edit {
    fn scope(&self) -> Scope {
        match self {
            Edit::Segments { .. } => Scope::Segments,
            _ => Scope::Backups,
        }
    }

    /// Changes the manifest if this edit is a verification or an acceptance of its backup.
    pub(crate) fn apply_to_manifest(&self, manifest: &mut Manifest) {
        match self {
            Edit::Verified { id, result } if *id == manifest.id => {
                manifest.verified = Some(result.clone());
                manifest.is_archive_incomplete = false;
            }
            Edit::Accepted(id) if *id == manifest.id => {
                manifest.doubt = None;
                manifest.largest_before = None;
            }
            _ => {}
        }
    }
}

impl StoreContents {
    fn edit(&mut self, edit: &Edit, now_ms: u64) {
        match edit {
            Edit::Added(added) => {
                let listed_backups = self.listing.backups.iter();
                let mut manifests: Vec<Manifest> = listed_backups
                    .filter(|entry| *entry.id != added.id)
                    .map(|entry| entry.manifest.clone())
                    .collect();
                manifests.push(Manifest::clone(added));
                self.set_backups(manifests, now_ms);
                // The store has just listed this backup's folder successfully, so an earlier
                // listing error is outdated.
                self.listing.error = None;
            }
            Edit::Verified { .. } | Edit::Accepted(_) => {
                for entry in Arc::make_mut(&mut self.listing.backups) {
                    edit.apply_to_manifest(&mut entry.manifest);
                }
            }
            Edit::Unfinished(id) | Edit::Deleted(id) => self.listing.remove(id),
            Edit::Pinned(file) => {
                Arc::make_mut(&mut self.listing.pins).insert(file.clone());
            }
            Edit::Unpinned(file) => {
                Arc::make_mut(&mut self.listing.pins).remove(file);
            }
            Edit::Segments {
                timeline, change, ..
            } => self.edit_segments(timeline, change),
        }
    }

    fn edit_segments(&mut self, timeline: &TimelineId, change: &SegmentChange) {
        let timelines = Arc::make_mut(&mut self.listing.segments);
        match change {
            SegmentChange::Stored(segment) => {
                self.damaged_segments
                    .remove(&segment_path(timeline, segment));
                let listed_segments = timelines.entry(timeline.clone()).or_default();
                match listed_segments.binary_search_by_key(
                    &without_damage_mark(segment),
                    without_damage_mark,
                ) {
                    Ok(index) => listed_segments[index] = *segment,
                    Err(index) => listed_segments.insert(index, *segment),
                }
            }
            SegmentChange::Read {
                segment,
                is_damaged,
            } => {
                let path = segment_path(timeline, segment);
                if *is_damaged {
                    self.damaged_segments.insert(path);
                } else {
                    self.damaged_segments.remove(&path);
                }
                // Update only a segment that is still listed, so that reading a segment which was
                // deleted meanwhile does not add it again.
                if let Some(listed_segments) = timelines.get_mut(timeline)
                    && let Ok(index) = listed_segments.binary_search_by_key(
                        &without_damage_mark(segment),
                        without_damage_mark,
                    )
                {
                    listed_segments[index].is_damaged = *is_damaged;
                }
            }
            SegmentChange::Deleted(segments) => {
                let deleted: BTreeSet<Segment> =
                    segments.iter().map(without_damage_mark).collect();
                if let Some(listed_segments) = timelines.get_mut(timeline) {
                    listed_segments.retain(|segment| {
                        !deleted.contains(&without_damage_mark(segment))
                    });
                }
            }
        }
    }

    fn set_backups(&mut self, mut manifests: Vec<Manifest>, now_ms: u64) {
        order::sort(&mut manifests, now_ms);
        doubt::compare_with_returned(&mut manifests);
        self.listing.backups = Arc::new(manifests.into_iter().map(Into::into).collect());
    }

    /// Replaces the known segments with the result of a listing. Damage marks are kept for the
    /// segments that are still listed, and dropped for all others.
    fn set_segments(&mut self, listed: BTreeMap<String, Vec<Segment>>) {
        let mut damaged_paths = std::mem::take(&mut self.damaged_segments);
        let mut timelines = BTreeMap::new();
        for (timeline, mut segments) in listed {
            for segment in &mut segments {
                if !damaged_paths.is_empty()
                    && let Some(path) =
                        damaged_paths.take(&segment_path(&timeline, segment))
                {
                    segment.is_damaged = true;
                    self.damaged_segments.insert(path);
                }
            }
            timelines.insert(TimelineId::new(timeline), segments);
        }
        self.listing.segments = Arc::new(timelines);
        self.listing.has_segments_listed = true;
    }
}

/// Returns `segment` without its damage mark, which leaves the fields that its file name encodes.
fn without_damage_mark(segment: &Segment) -> Segment {
    Segment {
        is_damaged: false,
        ..*segment
    }
}

fn segment_path(timeline: &str, segment: &Segment) -> String {
    format!("{timeline}/{}", segment.name())
}

#[cfg(test)]
mod tests;
