//! A model check of the release guard: a breadth-first search of the custody states that follow a
//! restore, with three volumes, three log positions in two Raft terms, and two uploads.
//!
//! Each executor report and each upload result may arrive at any later time, repeatedly, or never.
//! A disk that comes back is modelled as one that has not reported a copy before.

use std::collections::{HashSet, VecDeque};

use etcd_launch::volume_jobs::KeptData;
use etcd_launch::{LogPosition, MemberId, SupersededIdentity};

use super::*;
use crate::model::backup_proof::Storage;
use crate::model::offer::ReservationId;
use crate::model::state::{
    Cluster, Incarnation, Origin, Placement, ReplacedCluster, Slot, TargetId, Upload,
};
use crate::model::time::Timestamp;

const CLUSTER: ClusterId = ClusterId(1);
const NEXT_CLUSTER: ClusterId = ClusterId(2);
const MAX_UPLOADS: usize = 2;

#[derive(Clone)]
struct State {
    persisted: PersistedState,
    /// The number of the source volume of each upload so far. An upload's index in this list serves
    /// as both its secret and its backup ID.
    uploads: Vec<usize>,
    /// For each volume, whether its copy is really in a backup or in a new cluster.
    saved: [bool; 3],
    /// For each volume, whether an operator has discarded its copy.
    discarded: [bool; 3],
}

/// The fault that is injected into the last of the three volumes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// The copy has no WAL, so it reports an earlier log position than it really has.
    LacksWal,
    /// The copy is corrupt, so a backup of it cannot stand in for any other copy.
    Corrupt,
    /// The volume's host is off when the restore stops the members. The host returns either before
    /// or after the pod has moved elsewhere. In the second case, the volume is destroyed if the
    /// release guard allows it.
    Fenced,
}

const FAULTY_VOLUME: usize = 2;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    /// How many committed entries each volume has.
    committed: [u64; 3],
    fault: Fault,
}

/// A bug that is injected on purpose, to show that the search detects it.
#[derive(Clone, Copy, PartialEq)]
enum InjectedBug {
    Nothing,
    LateResultCountsAsCurrent,
    FencedVolumeIsNotUnread,
    TermIsIgnored,
}

fn volume_id(number: usize) -> ReservationId {
    ReservationId(number.to_string())
}

impl State {
    fn copy(&self, number: usize) -> Option<&DataCopy> {
        self.persisted
            .volume(&volume_id(number))?
            .contents()
            .copies
            .first()
    }

    fn is_in_slot(&self, number: usize) -> bool {
        self.persisted
            .slot_with_reservation(&volume_id(number))
            .is_some()
    }

    fn source_volumes(&self) -> Vec<usize> {
        let replaced = self.persisted.replaced_clusters().iter();
        let sources = replaced.flat_map(|replaced| {
            self.persisted.copies_of(replaced).safety_backup_sources()
        });
        let in_slots = sources.filter(|(volume, _)| *volume.owner() == Owner::Slot);
        in_slots
            .map(|(volume, _)| usize::from(volume.pod().0))
            .collect()
    }

    fn end_upload(&mut self, secret: &str) {
        let backup = VolumeBackup {
            id: secret.to_owned(),
            is_database_only: false,
        };
        self.persisted.end_upload(secret, Ok(backup), Timestamp(0));
    }

    /// Returns, for each volume, whether the release guard permits deleting its copy or, if its pod
    /// has left, destroying the volume.
    fn permits(&self) -> [bool; 3] {
        let ids = self.persisted.backups_of_copies();
        let checks =
            ids.map(|id| (id.clone(), BackupCheck::Restorable(Storage::Durable)));
        let known_backups =
            KnownBackups::with_valid_proof(&[0, 1, 2].map(volume_id), checks.collect());
        let catalog = Backups {
            known_backups: &known_backups,
            now: Timestamp(2),
            spare: None,
        };
        let voters = Voters::of(&self.persisted, true);
        [0, 1, 2].map(|number| {
            let stored_volume = self.persisted.volume(&volume_id(number));
            let subject = if self.is_in_slot(number) {
                stored_volume
                    .zip(self.copy(number))
                    .map(|(stored_volume, copy)| Subject::Copy(stored_volume, copy))
            } else {
                stored_volume.map(Subject::Volume)
            };
            subject.is_some_and(|subject| permit(subject, &catalog, &voters).is_ok())
        })
    }

    /// Moves the pod of the last volume to another agent, and ends its claim to that volume.
    fn leave_faulty_volume(&mut self) {
        let slot = self
            .persisted
            .slots_mut()
            .get_mut(PodIndex(FAULTY_VOLUME as u16).slot());
        if let Some(volume) = slot.and_then(Slot::take_volume) {
            let departure = Departure::new(Timestamp(0), "", Default::default(), true);
            self.persisted.leave_volume(volume, departure).disown(None);
        }
    }
}

impl Scenario {
    fn has_fault(self, volume: usize, fault: Fault) -> bool {
        volume == FAULTY_VOLUME && self.fault == fault
    }

    fn reported_copy(self, volume: usize) -> KeptData {
        let lacks_wal = self.has_fault(volume, Fault::LacksWal);
        // The oldest log belongs to a deposed leader, and has many entries that were never
        // committed.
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

    fn initial_state(self, bug: InjectedBug) -> State {
        let mut persisted_state = PersistedState::new(TargetId(String::new()));
        *persisted_state.cluster_mut() = Cluster::formed(Incarnation {
            token: etcd_launch::ClusterToken(String::new()),
            cluster_id: NEXT_CLUSTER,
            since: Timestamp(0),
            first_raft_index: None,
        });
        let mut expected_copies = Vec::new();
        for number in 0..3 {
            let mut slot = Slot::default();
            slot.assign_reservation(Placement::sample(&volume_id(number).0));
            persisted_state
                .slots_mut()
                .insert(PodIndex(number as u16), slot);
            if !self.has_fault(number, Fault::Fenced) {
                let is_corrupt = self.has_fault(number, Fault::Corrupt);
                expected_copies.push((
                    volume_id(number),
                    Origin {
                        is_voter: true,
                        is_corrupt,
                        ..Origin::default()
                    },
                ));
            } else if bug != InjectedBug::FencedVolumeIsNotUnread {
                persisted_state.change_volume(&volume_id(number), Volume::mark_unread);
            }
        }
        persisted_state.record_stop(ReplacedCluster::new(CLUSTER, 3), &expected_copies);
        State {
            persisted: persisted_state,
            uploads: Vec::new(),
            saved: [false; 3],
            discarded: [false; 3],
        }
    }

    fn begin_upload(self, state: &mut State, source: usize) {
        let upload = Upload {
            secret: state.uploads.len().to_string(),
            since: Timestamp(0),
        };
        state.persisted.begin_upload(
            &volume_id(source),
            self.reported_copy(source),
            upload,
        );
        state.uploads.push(source);
    }

    fn successors(self, state: &State, bug: InjectedBug) -> Vec<State> {
        let mut successors = Vec::new();
        let mut add =
            |change: &dyn Fn(&mut State)| change(successors.push_mut(state.clone()));
        for number in (0..3).filter(|number| state.is_in_slot(*number)) {
            add(&|next| {
                next.persisted.record_set_aside(
                    &volume_id(number),
                    &[self.reported_copy(number)],
                    3,
                )
            });
            // An empty report from the fenced volume is not explored, because no bookkeeping can
            // protect a volume that an executor has found empty.
            if !self.has_fault(number, Fault::Fenced) {
                add(&|next| next.persisted.record_set_aside(&volume_id(number), &[], 3));
            }
        }
        if state.persisted.export().is_some() {
            // A restart of the scheduler cancels the upload.
            add(&|next| next.persisted.cancel_upload());
        } else if state.uploads.len() < MAX_UPLOADS {
            for source in state.source_volumes() {
                add(&|next| self.begin_upload(next, source));
            }
        }
        for (secret, source_volume) in state.uploads.iter().enumerate() {
            add(&|next| {
                next.persisted
                    .end_upload(&secret.to_string(), Err(""), Timestamp(0))
            });
            add(&|next| {
                next.saved[*source_volume] = true;
                let is_mistaken = bug == InjectedBug::LateResultCountsAsCurrent;
                next.end_upload(
                    &if is_mistaken {
                        state.uploads.len() - 1
                    } else {
                        secret
                    }
                    .to_string(),
                );
                if bug == InjectedBug::TermIsIgnored
                    && let Some((end, _)) =
                        &mut next.persisted.edit_replaced()[0].successor
                {
                    end.term = 3;
                }
            });
        }
        if self.fault == Fault::Fenced {
            add(&State::leave_faulty_volume);
            add(&|next| next.persisted.skip_left_volumes(CLUSTER));
        }
        if state.uploads.is_empty() {
            add(&|next| {
                next.saved[0] = true;
                next.persisted
                    .record_reseed(self.reported_copy(0).owner, NEXT_CLUSTER);
            });
        }
        if state.discarded == [false; 3] {
            add(&|next| {
                next.discarded = [0, 1, 2].map(|number| {
                    state.copy(number).is_some_and(|copy| copy.found.is_some())
                });
                next.persisted.discard_replaced();
            });
        }
        successors
    }

    fn loses_an_entry(self, state: &State) -> bool {
        let permits = state.permits();
        (0..3).any(|deleted| {
            let is_saved = (0..3).any(|other| {
                state.saved[other]
                    && self.committed[other] >= self.committed[deleted]
                    && (other == deleted || !self.has_fault(other, Fault::Corrupt))
            });
            permits[deleted] && !is_saved && !state.discarded[deleted]
        })
    }

    /// Checks liveness: if the executors and the backup store work from `state` on, every copy in a
    /// slot is eventually released.
    fn can_release_all(self, mut state: State) -> bool {
        state.persisted.cancel_upload();
        let in_slots: Vec<usize> =
            (0..3).filter(|number| state.is_in_slot(*number)).collect();
        for &number in &in_slots {
            state.persisted.record_set_aside(
                &volume_id(number),
                &[self.reported_copy(number)],
                3,
            );
        }
        for _ in 0..3 {
            if let Some(&from) = state.source_volumes().first() {
                let secret = state.uploads.len().to_string();
                self.begin_upload(&mut state, from);
                state.end_upload(&secret);
            }
        }
        let permits = state.permits();
        state.persisted.unsaved_clusters().count() == 0
            && in_slots.iter().all(|number| permits[*number])
    }

    /// Returns the key by which the search recognizes a visited state. The key omits failures,
    /// which only cause delay, and which backup holds a copy. It is a single number, because
    /// hashing each field is slow in an unoptimised build.
    fn fingerprint(self, state: &State) -> u64 {
        let replaced = &state.persisted.replaced_clusters()[0];
        let mut bits = replaced
            .successor
            .as_ref()
            .map_or(0, |(end, _)| end.term * 16 + end.index);
        let mut push = |bit: bool| bits = bits << 1 | u64::from(bit);
        push(replaced.secured.is_some());
        push(replaced.skips_left_volumes);
        push(state.is_in_slot(FAULTY_VOLUME));
        push(
            state
                .persisted
                .volumes()
                .any(|volume| volume.contents().is_unread()),
        );
        push(state.persisted.export().is_some());
        for number in 0..3 {
            let copy = state.copy(number);
            push(copy.is_some());
            push(copy.is_some_and(|copy| copy.found.is_some()));
            push(copy.is_some_and(|copy| copy.origin.is_voter));
            push(copy.is_some_and(DataCopy::is_unsaved));
            push(state.saved[number]);
            push(state.discarded[number]);
            for upload in 0..MAX_UPLOADS {
                push(state.uploads.get(upload) == Some(&number));
            }
        }
        bits
    }

    fn search(self, bug: InjectedBug) -> Result<(), String> {
        let (mut visited, mut queue) =
            (HashSet::new(), VecDeque::from([self.initial_state(bug)]));
        while let Some(state) = queue.pop_front() {
            if self.loses_an_entry(&state) {
                return Err(format!(
                    "an entry of {self:?} is lost: {:?}",
                    state.persisted
                ));
            }
            if !self.can_release_all(state.clone()) {
                return Err(format!("a copy of {self:?} stays: {:?}", state.persisted));
            }
            let successors = self.successors(&state, bug).into_iter();
            queue
                .extend(successors.filter(|next| visited.insert(self.fingerprint(next))));
        }
        Ok(())
    }
}

/// Runs the search for each ordering of the three log positions and each fault. Only the relative
/// order matters, so combinations of positions with a gap are skipped.
fn search_all(bug: InjectedBug) -> Result<(), String> {
    for digits in 0..27 {
        let log_ends = [digits % 3 + 1, digits / 3 % 3 + 1, digits / 9 + 1];
        if log_ends
            .iter()
            .all(|end| *end == 1 || log_ends.contains(&(end - 1)))
        {
            for fault in [Fault::Fenced, Fault::None, Fault::LacksWal, Fault::Corrupt] {
                // For these two faults, it only matters whether another copy is older, equally new
                // or newer, so two positions are enough.
                if matches!(fault, Fault::Fenced | Fault::Corrupt)
                    && log_ends.contains(&3)
                {
                    continue;
                }
                Scenario {
                    committed: log_ends,
                    fault,
                }
                .search(bug)?;
            }
        }
    }
    Ok(())
}

#[test]
fn no_entry_is_lost_and_each_copy_can_be_released() {
    search_all(InjectedBug::Nothing).unwrap();
}

/// Runs a small part of `search_all`, because the full search takes many minutes without
/// optimisation.
#[test]
fn one_order_of_the_logs_holds_with_each_fault() {
    for fault in [Fault::Fenced, Fault::None, Fault::LacksWal, Fault::Corrupt] {
        let committed = [1, 1, 2];
        Scenario { committed, fault }
            .search(InjectedBug::Nothing)
            .unwrap();
    }
}

#[test]
fn the_search_finds_each_planted_defect() {
    for bug in [
        InjectedBug::LateResultCountsAsCurrent,
        InjectedBug::FencedVolumeIsNotUnread,
        InjectedBug::TermIsIgnored,
    ] {
        assert!(search_all(bug).unwrap_err().starts_with("an entry"));
    }
}
