//! A breadth-first search of all states of the ledger, with three volumes, three positions and two uploads.
//!
//! Each report and each release that was ever sent may arrive at any later time, again, or never. A disk that returns is
//! one that has reported no copy before.

use std::collections::{HashSet, VecDeque};

use etcd_launch::LogPosition;

use super::*;
use crate::model::record::Upload;

const CLUSTER: ClusterId = ClusterId(1);
const UPLOADS: usize = 2;

#[derive(Clone)]
struct State {
    ledger: ReplacedData,
    /// The volume of each upload so far. Its index is its secret.
    uploads: Vec<usize>,
    /// The volumes whose copies are in a backup or a new cluster.
    saved: [bool; 3],
    discarded: [bool; 3],
}

/// The index at which each volume's log ends, and whether it has lost its WAL. Such a copy understates what it has.
#[derive(Clone, Copy, Debug)]
struct Disks([(u64, bool); 3]);

type Step = fn(&mut ReplacedData, LedgerInput<'_>);

fn volume(number: usize) -> ReservationId {
    ReservationId(number.to_string())
}

fn number(copy: &DataCopy) -> usize {
    usize::from(copy.reservation_id.0.as_bytes()[0] - b'0')
}

impl Disks {
    fn kept(self, volume: usize) -> KeptData {
        let (index, lacks_wal) = self.0[volume];
        KeptData {
            owner: SupersededIdentity {
                cluster_id: CLUSTER,
                member_id: MemberId(volume as u64),
            },
            log_end: LogPosition {
                term: 2,
                index: index - u64::from(lacks_wal),
            },
            lacks_wal,
        }
    }

    fn begin_upload(self, state: &mut State, from: usize) {
        state.ledger.upload = Some(Upload {
            from: volume(from),
            secret: state.uploads.len().to_string(),
            since: Timestamp(0),
            copy: Some(self.kept(from)),
        });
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
                add(&|next| {
                    step(
                        &mut next.ledger,
                        LedgerInput::Reported(&volume(number), kept),
                    )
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
                step(
                    &mut next.ledger,
                    LedgerInput::NotSaved {
                        secret,
                        why: "",
                        at: Timestamp(0),
                    },
                )
            });
            add(&|next| {
                next.saved[*from] = true;
                step(&mut next.ledger, LedgerInput::Saved(secret));
            });
        }
        // A scheduler restarts.
        add(&|next| next.ledger.upload = None);
        if state.uploads.is_empty() {
            add(&|next| {
                next.saved[0] = true;
                step(&mut next.ledger, LedgerInput::Reseeded(MemberId(0)));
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
                step(&mut next.ledger, LedgerInput::Discarded);
            });
        }
        successors
    }

    /// An executor deletes whatever a release covers.
    fn loses_an_entry(self, state: &State) -> bool {
        (0..3).any(|deleted| {
            let is_saved = (0..3)
                .any(|other| state.saved[other] && self.0[other].0 >= self.0[deleted].0);
            state.ledger.covers(&self.kept(deleted))
                && !is_saved
                && !state.discarded[deleted]
        })
    }

    /// With working executors and a working store, each copy is released in the end.
    fn can_release_all(self, mut state: State) -> bool {
        for number in 0..3 {
            state
                .ledger
                .step(LedgerInput::Reported(&volume(number), &[self.kept(number)]));
        }
        for _ in 0..3 {
            if let Some(from) = state.ledger.sources().first().copied().map(number) {
                let secret = state.uploads.len().to_string();
                self.begin_upload(&mut state, from);
                state.ledger.step(LedgerInput::Saved(&secret));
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
        let awaited = (0..3).map(|number| DataCopy::unreported(&volume(number)));
        let first = State {
            ledger: ReplacedData::new(CLUSTER, 3, awaited.collect()),
            uploads: Vec::new(),
            saved: [false; 3],
            discarded: [false; 3],
        };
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
            for lacks_wal in [false, true] {
                Disks([(ends[0], false), (ends[1], false), (ends[2], lacks_wal)])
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
    let error = search_all(|ledger, input| match (input, ledger.upload.clone()) {
        (LedgerInput::Saved(_), Some(current)) => {
            ledger.step(LedgerInput::Saved(&current.secret))
        }
        _ => ledger.step(input),
    });
    assert!(error.unwrap_err().starts_with("an entry"));
}
