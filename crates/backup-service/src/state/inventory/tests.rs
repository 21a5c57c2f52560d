//! A randomized test that interleaves listings of any duration with every kind of edit. It compares
//! the inventory with a reference model to which edits are applied directly, without listings.

use etcd_backup::Doubt;

use super::*;

const SEEDS: u64 = 500;
const STEPS: usize = 300;
const NOW_MS: u64 = 1_800_000_000_000;
const TIMELINE: &str = "c1";

/// A set of backups and segments: the actual contents of a store, or the contents that the
/// inventory should report.
#[derive(Clone, Debug, Default, PartialEq)]
struct Files {
    backups: BTreeMap<String, Manifest>,
    /// The segments by their first revision.
    segments: BTreeMap<i64, Segment>,
}

impl Files {
    fn clear_doubts_without_backup(&mut self) {
        let ids: BTreeSet<String> = self.backups.keys().cloned().collect();
        for manifest in self.backups.values_mut() {
            manifest.doubt.take_if(|doubt| !ids.contains(&doubt.better));
        }
    }
}

/// A listing in progress. It has read each file at some time since it began.
struct SlowListing {
    began: Sequence,
    scope: Scope,
    files_read: Files,
    backups_added_before: usize,
    /// Whether a later listing or a change of the store has superseded this listing.
    is_superseded: bool,
}

/// A write in progress. It reaches the store some time before the scheduler learns that it has
/// ended.
struct SlowWrite {
    began: Sequence,
    target: WriteTarget,
    is_stored: bool,
}

#[derive(PartialEq)]
enum WriteTarget {
    Manifest(String),
    SegmentDeletion(i64),
}

struct Simulation {
    rng: fastrand::Rng,
    inventory: Inventory,
    url: String,
    /// What the simulated store contains.
    store: Files,
    /// What the inventory should report.
    model: Files,
    is_unreadable: bool,
    backups_added: usize,
    next_number: i64,
    listings: Vec<SlowListing>,
    writes: Vec<SlowWrite>,
}

fn segment(first: i64) -> Segment {
    Segment {
        first,
        last: first,
        ..Segment::default()
    }
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let url = "s3://first".to_owned();
        Simulation {
            rng: fastrand::Rng::with_seed(seed),
            inventory: Inventory::new(url.clone(), BTreeSet::new()),
            url,
            store: Files::default(),
            model: Files::default(),
            is_unreadable: false,
            backups_added: 0,
            next_number: 0,
            listings: Vec::new(),
            writes: Vec::new(),
        }
    }

    fn apply(&mut self, input: Input) -> Sequence {
        self.inventory.apply(input, NOW_MS)
    }

    fn take_next_number(&mut self) -> i64 {
        self.next_number += 1;
        self.next_number
    }

    /// Picks a random backup, or returns `None` if a write of it is in progress. The real
    /// repository also serializes the writes and the deletion of one backup.
    fn idle_backup(&mut self) -> Option<String> {
        let id = self.rng.choice(self.model.backups.keys())?.clone();
        let target = WriteTarget::Manifest(id.clone());
        let is_idle = self.writes.iter().all(|write| write.target != target);
        is_idle.then_some(id)
    }

    fn segment_edit(&self, change: SegmentChange) -> Edit {
        Edit::Segments {
            store: self.url.clone(),
            timeline: TimelineId::new(TIMELINE),
            change,
        }
    }

    fn begin_write(&mut self, edit: Edit, target: WriteTarget) {
        let began = self.apply(Input::WriteBegan(edit));
        self.writes.push(SlowWrite {
            began,
            target,
            is_stored: false,
        });
    }

    /// Performs one random step. Returns `None` if the chosen step has nothing to act on.
    fn step(&mut self, listing_weight: u32) -> Option<()> {
        match self.rng.u32(..34 + listing_weight) {
            0..3 => self.add_backup(),
            3..7 => self.verify()?,
            7..9 => {
                let id = self.idle_backup()?;
                self.model.backups.get_mut(&id)?.doubt = None;
                self.begin_write(Edit::Accepted(id.clone()), WriteTarget::Manifest(id));
            }
            9..11 => {
                let id = self.idle_backup()?;
                self.store.backups.remove(&id);
                self.model.backups.remove(&id);
                self.model.clear_doubts_without_backup();
                self.apply(Input::Edited(Edit::Deleted(id)));
            }
            11..14 => {
                let stored = segment(self.take_next_number());
                self.store.segments.insert(stored.first, stored);
                self.model.segments.insert(stored.first, stored);
                self.apply(Input::Edited(
                    self.segment_edit(SegmentChange::Stored(stored)),
                ));
            }
            14..17 => {
                let first = *self.rng.choice(self.store.segments.keys())?;
                let is_damaged = self.rng.bool();
                if let Some(model_segment) = self.model.segments.get_mut(&first) {
                    model_segment.is_damaged = is_damaged;
                }
                self.apply(Input::Edited(self.segment_edit(SegmentChange::Read {
                    segment: segment(first),
                    is_damaged,
                })));
            }
            17..19 => {
                let first = *self.rng.choice(self.model.segments.keys())?;
                let deleted = self.model.segments.remove(&first)?;
                let edit = self.segment_edit(SegmentChange::Deleted(vec![deleted]));
                self.begin_write(edit, WriteTarget::SegmentDeletion(first));
            }
            19..29 => self.advance_write()?,
            29..33 => self.read_some_files(),
            33 => self.change_store(),
            _ if self.rng.bool() => self.begin_listing(),
            _ => self.end_listing()?,
        }
        Some(())
    }

    fn add_backup(&mut self) {
        let better = self.rng.choice(self.model.backups.keys()).cloned();
        let manifest = Manifest {
            id: format!("{:06}", self.take_next_number()),
            doubt: better.map(|better| Doubt {
                better,
                why: "it has no keys".to_owned(),
                begins_anew: false,
            }),
            ..Manifest::default()
        };
        for files in [&mut self.store, &mut self.model] {
            files.backups.insert(manifest.id.clone(), manifest.clone());
        }
        self.backups_added += 1;
        self.is_unreadable = false;
        self.apply(Input::Edited(Edit::Added(Box::new(manifest))));
    }

    fn verify(&mut self) -> Option<()> {
        let id = self.idle_backup()?;
        let result = Verified {
            at_ms: self.take_next_number().unsigned_abs(),
            error: self.rng.bool().then(|| "it is damaged".to_owned()),
        };
        self.model.backups.get_mut(&id)?.verified = Some(result.clone());
        let is_refused_by_store = result.error.is_some() && self.rng.u8(..3) == 0;
        let edit = Edit::Verified {
            id: id.clone(),
            result,
        };
        if is_refused_by_store {
            self.apply(Input::WriteBegan(edit));
        } else {
            self.begin_write(edit, WriteTarget::Manifest(id));
        }
        Some(())
    }

    fn advance_write(&mut self) -> Option<()> {
        let index = self.rng.choice(0..self.writes.len())?;
        if std::mem::replace(&mut self.writes[index].is_stored, true) {
            let write = self.writes.remove(index);
            self.apply(Input::WriteEnded(write.began));
            return Some(());
        }
        match &self.writes[index].target {
            WriteTarget::Manifest(id) => {
                let manifest = self.model.backups[id].clone();
                self.store.backups.insert(id.clone(), manifest);
            }
            WriteTarget::SegmentDeletion(first) => {
                self.store.segments.remove(first);
            }
        }
        Some(())
    }

    /// Sometimes switches to a new store. The full backups of the earlier store stay visible, but
    /// its segments do not.
    fn change_store(&mut self) {
        if self.rng.u8(..4) > 0 {
            return;
        }
        let late_upload = self.segment_edit(SegmentChange::Stored(segment(0)));
        self.url = format!("s3://{}", self.take_next_number());
        self.apply(Input::StoreChanged(self.url.clone()));
        self.apply(Input::Edited(late_upload));
        self.store.segments.clear();
        self.model.segments.clear();
        self.is_unreadable = false;
        for listing in &mut self.listings {
            listing.is_superseded = true;
        }
    }

    fn begin_listing(&mut self) {
        let scope = [Scope::Backups, Scope::Segments][self.rng.usize(..2)];
        for earlier in &mut self.listings {
            earlier.is_superseded |= earlier.scope == scope;
        }
        let began = self.apply(Input::ListingBegan(scope));
        self.listings.push(SlowListing {
            began,
            scope,
            files_read: self.store.clone(),
            backups_added_before: self.backups_added,
            is_superseded: false,
        });
    }

    fn read_some_files(&mut self) {
        for listing in &mut self.listings {
            let number = self.rng.i64(0..=self.next_number);
            let (seen, store) = (&mut listing.files_read, &self.store);
            // The listing keeps what it has read before `number`, and reads all later files again
            // from the current store.
            let id = format!("{number:06}");
            seen.backups.retain(|other, _| *other < id);
            seen.backups
                .append(&mut store.backups.clone().split_off(&id));
            seen.segments.retain(|first, _| *first < number);
            seen.segments.extend(store.segments.range(number..));
        }
    }

    fn end_listing(&mut self) -> Option<()> {
        let index = self.rng.choice(0..self.listings.len())?;
        let listing = self.listings.remove(index);
        let may_fail = self.rng.u8(..5) == 0;
        let result = match listing.scope {
            Scope::Backups if may_fail => {
                if !listing.is_superseded {
                    self.is_unreadable |=
                        listing.backups_added_before == self.backups_added;
                }
                ListingResult::BackupsFailed("access denied".to_owned())
            }
            Scope::Backups => {
                self.is_unreadable &= listing.is_superseded;
                backups_result(listing.files_read)
            }
            Scope::Segments => segments_result(listing.files_read),
        };
        self.apply(Input::ListingEnded(listing.began, result));
        Some(())
    }

    fn inventory_files(&self) -> Files {
        let listing = self.inventory.listing();
        let backups = listing.backups.iter().map(|entry| {
            let manifest = Manifest {
                earlier_store: None,
                ..entry.manifest.clone()
            };
            (manifest.id.clone(), manifest)
        });
        let segments = listing.segments.values().flatten();
        Files {
            backups: backups.collect(),
            segments: segments.map(|segment| (segment.first, *segment)).collect(),
        }
    }
}

fn backups_result(mut files: Files) -> ListingResult {
    files.clear_doubts_without_backup();
    ListingResult::Backups {
        pins: BTreeSet::new(),
        manifests: files.backups.into_values().collect(),
        unreadable_stores: Vec::new(),
    }
}

fn segments_result(files: Files) -> ListingResult {
    let segments = files.segments.into_values().collect();
    ListingResult::Segments([(TIMELINE.to_owned(), segments)].into())
}

#[test]
fn no_listing_undoes_an_edit() {
    for seed in 0..SEEDS {
        let mut simulation = Simulation::new(seed);
        // With a small weight, listings rarely begin or end, so each listing overlaps many edits.
        let listing_weight = simulation.rng.u32(1..20);
        for step in 0..STEPS {
            simulation.step(listing_weight);
            assert_eq!(
                simulation.inventory_files(),
                simulation.model,
                "seed {seed}, step {step}"
            );
            assert_eq!(
                simulation.inventory.listing().error.is_some(),
                simulation.is_unreadable,
                "seed {seed}, step {step}"
            );
        }
    }
}

/// Another process may change the store, so an edit must not override listings forever.
#[test]
fn a_listing_that_began_after_all_writes_is_taken_as_it_is() {
    for seed in 0..SEEDS / 10 {
        let mut simulation = Simulation::new(seed);
        for _ in 0..STEPS {
            simulation.step(10);
        }
        while simulation.advance_write().is_some() {}
        for (scope, result) in [
            (Scope::Backups, backups_result(Files::default())),
            (Scope::Segments, segments_result(Files::default())),
        ] {
            let began = simulation.apply(Input::ListingBegan(scope));
            simulation.apply(Input::ListingEnded(began, result));
        }
        assert_eq!(
            simulation.inventory_files(),
            Files::default(),
            "seed {seed}"
        );
        assert_eq!(
            simulation.inventory.damaged_segments().len(),
            0,
            "seed {seed}"
        );
        let is_refused_mark = |entry: &JournalEntry| {
            matches!(&entry.edit, Edit::Verified { id, .. } if simulation.model.backups.contains_key(id))
                && entry.ended.is_none()
        };
        assert!(
            simulation.inventory.journal.iter().all(is_refused_mark),
            "seed {seed}"
        );
    }
}
