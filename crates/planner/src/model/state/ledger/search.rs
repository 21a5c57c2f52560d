//! A breadth-first search of all states of the ledger, with three volumes, three positions in two terms, and two uploads.
//!
//! Each report and each release that was ever sent may arrive at any later time, again, or never. A disk that returns is
//! one that has reported no copy before.

use std::collections::{HashSet, VecDeque};

use etcd_launch::LogPosition;

use super::*;

const CLUSTER: ClusterId = ClusterId(1);
const UPLOADS: usize = 2;

#[derive(Clone)]
struct State {
    ledger: ReplacedData,
    unread: BTreeSet<ReservationId>,
    /// The volume of each upload so far. Its index is its secret.
    uploads: Vec<usize>,
    /// The volumes whose copies are in a backup or a new cluster.
    saved: [bool; 3],
    discarded: [bool; 3],
}

/// What is special about the last volume.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// Such a copy understates what it has.
    LacksWal,
    /// A backup of it has no other copy's data.
    Corrupt,
    /// Its host is off at the stop. It returns to its pod, or after that has moved, and is then destroyed if the ledger allows.
    Fenced,
}

const LAST: usize = 2;

#[derive(Clone, Copy, Debug)]
struct Disks {
    /// How many committed entries each volume has.
    committed: [u64; 3],
    fault: Fault,
}

type Step = fn(&mut ReplacedData, LedgerInput<'_>, &mut BTreeSet<ReservationId>);

impl State {
    fn apply(&mut self, step: Step, input: LedgerInput<'_>) {
        step(&mut self.ledger, input, &mut self.unread);
    }
}

fn volume(number: usize) -> ReservationId {
    ReservationId(number.to_string())
}

fn number(copy: &DataCopy) -> usize {
    usize::from(copy.reservation_id.0.as_bytes()[0] - b'0')
}

impl Disks {
    fn has(self, volume: usize, fault: Fault) -> bool {
        volume == LAST && self.fault == fault
    }

    fn kept(self, volume: usize) -> KeptData {
        let lacks_wal = self.has(volume, Fault::LacksWal);
        // The oldest log is a deposed leader's, with many entries that were never committed.
        let (term, index) = match self.committed[volume] {
            1 => (2, 9),
            committed => (3, committed),
        };
        KeptData {
            owner: SupersededIdentity {
                cluster_id: CLUSTER,
                member_id: MemberId(volume as u64),
            },
            log_end: LogPosition {
                term,
                index: index - u64::from(lacks_wal),
            },
            lacks_wal,
        }
    }

    fn begin_upload(self, state: &mut State, from: usize) {
        let upload = Upload {
            from: volume(from),
            secret: state.uploads.len().to_string(),
            since: Timestamp(0),
            copy: Some(self.kept(from)),
        };
        state.apply(ReplacedData::step, LedgerInput::UploadBegan(&upload));
        state.uploads.push(from);
    }

    fn successors(self, state: &State, step: Step) -> Vec<State> {
        let mut successors = Vec::new();
        let mut add = |change: &dyn Fn(&mut State)| {
            let mut next = state.clone();
            change(&mut next);
            successors.push(next);
        };
        for number in 0..3 {
            for kept in [&[self.kept(number)][..], &[]] {
                // No bookkeeping protects a volume that an executor has found empty.
                if kept.is_empty() && self.has(number, Fault::Fenced) {
                    continue;
                }
                add(&|next| {
                    next.apply(step, LedgerInput::Reported(&volume(number), kept))
                });
            }
        }
        if state.ledger.upload.is_none() && state.uploads.len() < UPLOADS {
            for source in state.ledger.sources() {
                add(&|next| self.begin_upload(next, number(source)));
            }
        }
        for (secret, from) in state.uploads.iter().enumerate() {
            let secret = &secret.to_string();
            add(&|next| {
                next.apply(
                    step,
                    LedgerInput::NotSaved {
                        secret,
                        why: "",
                        at: Timestamp(0),
                    },
                )
            });
            add(&|next| {
                next.saved[*from] = true;
                next.apply(step, LedgerInput::Saved(secret));
            });
        }
        // A scheduler restarts.
        add(&|next| next.apply(step, LedgerInput::UploadCancelled));
        if self.fault == Fault::Fenced {
            add(&|next| next.apply(step, LedgerInput::Unread(&volume(LAST))));
            add(&|next| next.apply(step, LedgerInput::Lost(&volume(LAST))));
        }
        if state.uploads.is_empty() {
            add(&|next| {
                next.saved[0] = true;
                next.apply(step, LedgerInput::Reseeded(MemberId(0)));
            });
        }
        if state.discarded == [false; 3] {
            add(&|next| {
                for copy in next
                    .ledger
                    .copies
                    .iter()
                    .filter(|copy| copy.found.is_some())
                {
                    next.discarded[number(copy)] = true;
                }
                next.apply(step, LedgerInput::Discarded);
            });
        }
        successors
    }

    /// An executor deletes whatever a release covers.
    fn loses_an_entry(self, state: &State) -> bool {
        (0..3).any(|deleted| {
            let is_saved = (0..3).any(|other| {
                state.saved[other]
                    && self.committed[other] >= self.committed[deleted]
                    && (other == deleted || !self.has(other, Fault::Corrupt))
            });
            let is_destroyed = self.has(deleted, Fault::Fenced)
                && protection(
                    std::slice::from_ref(&state.ledger),
                    &state.unread,
                    &volume(deleted),
                )
                .is_none();
            (state.ledger.covers(&self.kept(deleted)) || is_destroyed)
                && !is_saved
                && !state.discarded[deleted]
        })
    }

    /// With working executors and a working store, each copy is released in the end.
    fn can_release_all(self, mut state: State) -> bool {
        for number in 0..3 {
            state.apply(
                ReplacedData::step,
                LedgerInput::Reported(&volume(number), &[self.kept(number)]),
            );
        }
        for _ in 0..3 {
            if let Some(from) = state.ledger.sources().first().copied().map(number) {
                let secret = state.uploads.len().to_string();
                self.begin_upload(&mut state, from);
                state.apply(ReplacedData::step, LedgerInput::Saved(&secret));
            }
        }
        state.ledger.is_released
            && (0..3).all(|number| state.ledger.is_released_on(&volume(number)))
    }

    /// The order of copies and releases does not matter, and failures only delay.
    /// It is one number, since hashing each field is slow in an unoptimised build.
    fn fingerprint(self, state: &State) -> u64 {
        let ledger = &state.ledger;
        let mut bits = ledger.read_quorum as u64;
        let mut push = |bit: bool| bits = bits << 1 | u64::from(bit);
        push(ledger.is_released);
        push(state.unread.is_empty());
        push(ledger.upload.is_some());
        for volume in 0..3 {
            let copy = ledger.copies.iter().find(|copy| number(copy) == volume);
            push(copy.is_some());
            push(copy.is_some_and(|copy| copy.found.is_some()));
            push(copy.is_some_and(|copy| copy.is_voter));
            push(ledger.covers(&self.kept(volume)));
            push(state.saved[volume]);
            push(state.discarded[volume]);
            for upload in 0..UPLOADS {
                push(state.uploads.get(upload) == Some(&volume));
            }
        }
        bits
    }

    fn search(self, step: Step) -> Result<(), String> {
        let awaited = (0..3)
            .filter(|number| !self.has(*number, Fault::Fenced))
            .map(|number| DataCopy {
                is_corrupt: self.has(number, Fault::Corrupt),
                ..DataCopy::unreported(&volume(number))
            });
        let mut first = State {
            unread: BTreeSet::new(),
            ledger: ReplacedData::new(CLUSTER, 3, awaited.collect()),
            uploads: Vec::new(),
            saved: [false; 3],
            discarded: [false; 3],
        };
        if self.fault == Fault::Fenced {
            first.apply(step, LedgerInput::Unread(&volume(LAST)));
        }
        let (mut seen, mut queue) = (HashSet::new(), VecDeque::from([first]));
        while let Some(state) = queue.pop_front() {
            if self.loses_an_entry(&state) {
                return Err(format!("an entry of {self:?} is lost: {:?}", state.ledger));
            }
            if !self.can_release_all(state.clone()) {
                return Err(format!("a copy of {self:?} stays: {:?}", state.ledger));
            }
            let successors = self.successors(&state, step).into_iter();
            queue.extend(successors.filter(|next| seen.insert(self.fingerprint(next))));
        }
        Ok(())
    }
}

/// Only the order of the positions matters, so those with a gap are left out.
fn search_all(step: Step) -> Result<(), String> {
    for digits in 0..27 {
        let ends = [digits % 3 + 1, digits / 3 % 3 + 1, digits / 9 + 1];
        if ends
            .iter()
            .all(|end| *end == 1 || ends.contains(&(end - 1)))
        {
            for fault in [Fault::Fenced, Fault::None, Fault::LacksWal, Fault::Corrupt] {
                // For these it only matters whether another copy is older, the same or newer.
                if matches!(fault, Fault::Fenced | Fault::Corrupt) && ends.contains(&3) {
                    continue;
                }
                Disks {
                    committed: ends,
                    fault,
                }
                .search(step)?;
            }
        }
    }
    Ok(())
}

#[test]
fn no_entry_is_lost_and_each_copy_can_be_released() {
    search_all(ReplacedData::step).unwrap();
}

#[test]
fn the_search_finds_a_late_upload_that_counts_as_the_current_one() {
    let error =
        search_all(
            |ledger, input, unread| match (input, ledger.upload.clone()) {
                (LedgerInput::Saved(_), Some(current)) => {
                    ledger.step(LedgerInput::Saved(&current.secret), unread)
                }
                _ => ledger.step(input, unread),
            },
        );
    assert!(error.unwrap_err().starts_with("an entry"));
}

#[test]
fn the_search_finds_a_fenced_volume_that_is_forgotten() {
    let error = search_all(|ledger, input, _| ledger.step(input, &mut BTreeSet::new()));
    assert!(error.unwrap_err().starts_with("an entry"));
}

#[test]
fn the_search_finds_a_release_that_ignores_the_term() {
    let error = search_all(|ledger, input, unread| {
        ledger.step(input, unread);
        for release in &mut ledger.releases {
            if let Release::Through(_, end) = release {
                end.term = 3;
            }
        }
    });
    assert!(error.unwrap_err().starts_with("an entry"));
}
