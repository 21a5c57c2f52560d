//! Tests of staged restores: the executors prepare the backup while the members keep serving, and
//! the replaced data is saved after the switch.

use etcd_launch::volume_jobs::{Job, JobState, KeptData, VolumeReport, VolumeRequest};
use etcd_launch::{EtcdVersion, FORMAT, LogPosition, SupersededIdentity};
use etcd_planner::changes::restore::disk_space::{RestoreFlags, validate_all};
use etcd_planner::model::backup_proof::{BackupCheck, Storage};
use etcd_planner::model::command::Command;
use etcd_planner::model::observation::Observation;
use etcd_planner::model::offer::Bundle;
use etcd_planner::model::state::{
    Custody, DataCopy, Initiator, MemberData, Paused, RestoreSource, RestoreStage,
    Volume, VolumeBackup,
};
use etcd_planner::{Decision, Effect};

use super::resizing::{Run, whole};
use super::*;
use crate::observing::ObserveAt;

const MB: u64 = 1 << 20;

pub(super) fn backup(id: &str, bytes: u64) -> RestoreSource {
    RestoreSource::Backup {
        id: id.into(),
        path: format!("/artifacts/{id}/x"),
        newer_revisions: 1,
        bytes,
    }
}

impl Run {
    /// Returns three members with volumes of 5120 MB, and a requested restore whose backup of
    /// `bytes` has passed its check. `change` edits the model before the request.
    pub(super) fn restoring(bytes: u64, change: impl FnOnce(&mut Model)) -> Self {
        let mut run = Run::with_restore_requested(change);
        let from = backup("1", bytes);
        run.model
            .apply(Event::RestorePrepared { since: NOW, from }, NOW);
        run
    }

    fn with_restore_requested(change: impl FnOnce(&mut Model)) -> Self {
        let mut run = Run::new(|_| {});
        (0..3).for_each(|pod| run.report_disk(pod, 1 << 40, 0));
        change(&mut run.model);
        let command = Command::Restore {
            backup: "1".into(),
            deletes_old: false,
            without_saving: false,
            fenced: Vec::new(),
        }
        .by("alice");
        run.model.apply(command, NOW);
        run
    }

    /// Makes all executors report that they have staged the backup, so that the next planner pass
    /// stops the members.
    pub(super) fn finish_staging(&mut self) {
        let requests = self.volume_requests();
        assert_eq!(requests.len(), 3);
        for (pod, request) in requests {
            let (id, state) = (request.stage.unwrap().id, JobState::Done);
            self.report_volume(pod, |report| report.stage = Some(Job { id, state }));
        }
    }

    pub(super) fn decide_and_absorb(&mut self) -> Decision {
        let decision = self.decide_without_absorbing();
        self.model.absorb(decision.clone(), self.now);
        decision
    }

    pub(super) fn decide_without_absorbing(&self) -> Decision {
        let turn = Turn {
            identify_initial_members: |_, initial_members| {
                Ok((
                    ClusterId(2),
                    (0..)
                        .map(MemberId)
                        .skip(20)
                        .take(initial_members.len())
                        .collect(),
                ))
            },
            entropy: self.now.0.into(),
            ..turn_at(self.now)
        };
        plan(&self.model, &turn)
    }

    pub(super) fn report_disk(&mut self, pod: u16, free_bytes: u64, data_bytes: u64) {
        let report = etcd_launch::RoomReport {
            format: FORMAT,
            pod: SlotName::of(pod),
            generation: self.model.state.slots()[SlotName::of(pod)].generation(),
            volume_free_bytes: free_bytes,
            snapshot_bytes: Some(free_bytes),
            log_end: None,
            data_bytes: Some(data_bytes),
            set_aside_bytes: None,
            is_paused: false,
            etcd: None,
        };
        self.model.apply(Event::RoomTold(report), self.now);
    }

    /// Lets 2 s pass, runs a planner pass, and returns the volume request that it sends to each
    /// pod's executor.
    pub(super) fn volume_requests(&mut self) -> BTreeMap<u16, VolumeRequest> {
        self.wait(2);
        let requests = self.decide_and_absorb().effects.into_iter().filter_map(
            |effect| match effect {
                Effect::AskVolume { pod, request, .. } => Some((pod.pod().0, *request)),
                _ => None,
            },
        );
        requests.collect()
    }

    pub(super) fn report_volume(
        &mut self,
        pod: u16,
        change: impl FnOnce(&mut VolumeReport),
    ) {
        let mut report = VolumeReport {
            format: FORMAT,
            pod: SlotName::of(pod),
            generation: self.model.state.slots()[SlotName::of(pod)].generation(),
            snapshot_key: String::new(),
            kept: None,
            stage: None,
            export: None,
        };
        change(&mut report);
        self.model
            .apply(Event::VolumeTold(Box::new(report)), self.now);
    }

    /// Makes the pod's executor report that its volume holds set-aside data of cluster 1, whose WAL
    /// ends at this term and index.
    pub(super) fn report_set_aside_data(&mut self, pod: u16, (term, index): (u64, u64)) {
        let owner = SupersededIdentity {
            cluster_id: ClusterId(1),
            member_id: member_id(pod),
        };
        let log_end = LogPosition { term, index };
        self.report_volume(pod, |it| {
            it.kept = Some(vec![KeptData {
                owner,
                log_end,
                lacks_wal: false,
            }])
        });
    }

    /// Returns a service whose restore is complete, while the data of the replaced cluster 1 is not
    /// saved yet.
    pub(super) fn restored() -> Self {
        let mut run = Run::restoring(5000 * MB, |_| {});
        let before = run.model.state.clone();
        let mut state = run.decide_and_absorb().state;
        let restore = state.restore().cloned();
        let volumes: Vec<Volume> = state.volumes().cloned().collect();
        *state.edit_slots() = before.slots().clone();
        for volume in volumes {
            *state.edit_volume(volume.id()) = volume.clone();
        }
        *state.edit_cluster() = before.cluster().clone();
        state.edit_cluster().set_restore(restore);
        state.edit_cluster().edit_restore().stage = RestoreStage::Complete;
        run.model.state = state;
        run
    }

    /// Runs a planner pass, and returns "stops" if it stops the members, or else why the restore
    /// has failed or is waiting.
    pub(super) fn restore_outcome(&mut self) -> String {
        let decision = self.decide_and_absorb();
        let kills = decision
            .effects
            .iter()
            .any(|it| matches!(it, Effect::Kill { .. }));
        match decision.state.restore().unwrap().stage.clone() {
            _ if kills => "stops".to_owned(),
            RestoreStage::Failed(why) => why,
            _ => self.restore_plan().waiting.unwrap().to_string(),
        }
    }

    pub(super) fn restore_plan(&self) -> etcd_planner::plans::PlanView {
        let plans = plans(&self.model, &BTreeMap::new());
        plans.into_iter().find(|it| it.name == "restore").unwrap()
    }

    pub(super) fn uploading_pod(&mut self) -> Option<u16> {
        let mut requests = self.volume_requests().into_iter();
        requests.find_map(|(pod, request)| request.export.map(|_| pod))
    }

    pub(super) fn end_upload(&mut self, result: Result<(), String>) {
        let secret = self.model.state.export().unwrap().upload.secret.clone();
        let result = result.map(|()| safety_backup(&secret));
        self.model
            .apply(Event::UploadEnded { secret, result }, self.now);
    }

    /// Runs a planner pass. If the planner needs a listing of the backup store, delivers one with
    /// the result `check` for each backup.
    pub(super) fn list_store(&mut self, check: &BackupCheck) {
        drop(self.decide_and_absorb());
        if self.model.needs_listing_after().is_some() {
            self.wait(1);
            let listing = super::hosts::listing(
                &self.model,
                self.now,
                std::time::Duration::ZERO,
                check,
            );
            self.model.observe_at(listing, self.now);
        }
    }

    /// Lists a durable store that has all backups, and returns the pods whose executors are then
    /// asked to delete a copy of the replaced data.
    fn deleting_pods_after_listing(&mut self) -> Vec<u16> {
        self.list_store(&BackupCheck::Restorable(Storage::Durable));
        self.pods_asked_to_delete()
    }

    /// Returns the pods whose executors the next planner pass asks to delete a copy of the replaced
    /// data.
    pub(super) fn pods_asked_to_delete(&mut self) -> Vec<u16> {
        let requests = self.volume_requests().into_iter();
        requests
            .filter(|(_, request)| !request.releases.is_empty())
            .map(|(pod, _)| pod)
            .collect()
    }

    /// Returns the copies of data that the persisted state records for the pod's volume.
    pub(super) fn copies(&mut self, pod: u16) -> &mut Vec<DataCopy> {
        let volume = ReservationId(format!("r-{pod}"));
        &mut self.model.state.edit_volume(&volume).edit_contents().copies
    }
}

fn safety_backup(id: &str) -> VolumeBackup {
    VolumeBackup {
        id: id.to_owned(),
        is_database_only: false,
    }
}

#[test]
fn members_stop_only_when_staging_has_ended_everywhere() {
    for (last, expected) in [
        (
            JobState::Transferring { percent: 40 },
            "etcd-0 ready, etcd-1 ready, etcd-2 40%. Nothing has stopped",
        ),
        (JobState::Done, "stops"),
        (JobState::NoCapacity("memory".into()), "stops"),
        (
            JobState::Failed("panic: bad page".into()),
            "etcd-2: panic: bad page",
        ),
    ] {
        let mut run = Run::restoring(1000 * MB, |_| {});
        for (pod, request) in run.volume_requests() {
            let state = if pod == 2 {
                last.clone()
            } else {
                JobState::Done
            };
            let id = request.stage.unwrap().id;
            run.report_volume(pod, |it| it.stage = Some(Job { id, state }));
        }
        assert!(run.model.state.staging().is_some());
        let outcome = run.restore_outcome();
        assert!(outcome.contains(expected), "{outcome}");
        if matches!(last, JobState::Failed(_)) {
            let cancels = run
                .volume_requests()
                .into_values()
                .filter(|it| it.stage.is_none());
            assert_eq!(cancels.count(), 3);
            assert!(run.model.state.staging().is_none());
        }
    }
}

#[test]
fn what_is_staged_during_the_check_counts_only_if_that_backup_passes() {
    for (checked_backup, is_restarted, expected) in [
        ("1", false, "stops"),
        ("older", false, "etcd-0 starting"),
        ("1", true, "etcd-0 starting"),
    ] {
        let mut run = Run::with_restore_requested(|_| {});
        run.model
            .apply(Event::RestoreCheckBegan(backup("1", MB)), NOW);
        run.finish_staging();
        let outcome = run.restore_outcome();
        assert!(
            outcome.starts_with("checking backup 1, and staging 1 MB"),
            "{outcome}"
        );
        if is_restarted {
            let old = run.model;
            run.model = Model::new(old.target_id, old.target, old.state);
            run.model.observed = old.observed;
        }
        run.wait(1);
        let from = backup(checked_backup, MB);
        run.model
            .apply(Event::RestorePrepared { since: NOW, from }, run.now);
        assert_eq!(run.model.state.staging().is_some(), expected == "stops");
        let outcome = run.restore_outcome();
        assert!(outcome.contains(expected), "{checked_backup}: {outcome}");
    }
}

#[test]
fn what_is_staged_during_the_check_rejects_old_auth_tokens() {
    let mut run = Run::with_restore_requested(|model| {
        model.target.tuning.client_cert_auth = true;
        for slot in model.state.edit_slots().values_mut() {
            *slot.edit_launch_config() =
                Some(model.target.launch_config(model.target.tls));
        }
    });
    run.model
        .apply(Event::RestoreCheckBegan(backup("1", MB)), NOW);
    let requests = run.volume_requests();
    assert_eq!(requests.len(), 3);
    for (_, request) in requests {
        assert!(request.stage.unwrap().first_raft_index.is_some());
    }
}

#[test]
fn a_silent_or_ended_executor_ends_the_restore() {
    let mut run = Run::restoring(MB, |_| {});
    drop(run.decide_and_absorb());
    run.wait(120);
    assert_eq!(
        run.restore_outcome(),
        "the executor of etcd-0 has not answered for 120 s"
    );
    let mut run = Run::restoring(MB, |_| {});
    drop(run.decide_and_absorb());
    run.ends(1);
    assert_eq!(
        run.restore_outcome(),
        "the task of etcd-1 ended during staging"
    );
}

/// Each volume has 5120 MB, of which the current database and its WAL take 2200 MB. The quota is 2048 MB.
#[test]
fn a_tested_etcd_stages_a_full_database_on_the_default_volume() {
    for (version, megabytes, expected) in [
        ("3.7.4", 1800, "staging 1800 MB"),
        ("3.5.36", 2000, "staging 2000 MB"),
        // A backup above the quota needs a defragmentation, so it is not staged.
        ("3.7.4", 2100, "stops"),
        ("3.8.0", 1800, "stops"),
        ("3.8.0", 1300, "staging 1300 MB"),
    ] {
        let mut run =
            Run::restoring(megabytes * MB, |model| set_etcd_version(model, version));
        (0..3).for_each(|pod| run.report_disk(pod, 1 << 40, 2200 * MB));
        let outcome = run.restore_outcome();
        assert!(outcome.starts_with(expected), "{version}: {outcome}");
    }
}

#[test]
fn a_disk_that_the_sandbox_shares_needs_space_for_one_copy() {
    let flags = RestoreFlags {
        fenced: &[],
        deletes_old: false,
        without_saving: false,
    };
    for (version, free_mb, fits) in [
        ("3.7.4", 1192, true),
        ("3.7.4", 1191, false),
        ("3.8.0", 2127, false),
        ("3.8.0", 2128, true),
    ] {
        let mut run = Run::new(|_| {});
        set_etcd_version(&mut run.model, version);
        run.report_disk(0, free_mb * MB, 0);
        let mut disk = run.model.seen(SlotName::of(0)).disk_space_report.unwrap();
        disk.snapshot_bytes /= 2;
        let disks = [(SlotName::of(0), disk)];
        let result = validate_all(&run.model.target, disks, 1000 * MB, flags, true);
        assert_eq!(result.is_ok(), fits, "{version}, {free_mb} MB: {result:?}");
    }
}

/// All members run this version, with the default quota.
fn set_etcd_version(model: &mut Model, version: &str) {
    model.target.program.version = EtcdVersion::parse(version);
    model.target.tuning.quota_backend_bytes = 2048 * MB;
    for slot in model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(model.target.launch_config(model.target.tls));
    }
}

#[test]
fn no_other_plan_stops_a_member_that_stages() {
    let mut run = Run::restoring(MB, |_| {});
    drop(run.decide_and_absorb());
    run.model.apply(
        Command::RestartPod {
            pod: SlotName::of(1),
        }
        .by("alice"),
        NOW,
    );
    assert_eq!(
        run.decide_and_absorb().waiting[&SlotName::of(1)].code(),
        "restore_is_staging"
    );
}

#[test]
fn without_space_or_a_running_member_all_stop_first() {
    fn slot(model: &mut Model, pod: u16) -> &mut Slot {
        model.state.edit_slots().get_mut(SlotName::of(pod)).unwrap()
    }
    assert!(
        Run::restoring(2400 * MB, |_| {})
            .restore_outcome()
            .starts_with("staging 2400 MB")
    );
    assert_eq!(Run::restoring(2500 * MB, |_| {}).restore_outcome(), "stops");
    assert_eq!(
        Run::restoring(MB, |model| *slot(model, 1).edit_launch() = None)
            .restore_outcome(),
        "stops"
    );
    // The restore fails, because the executors of paused pods would not read the old data for the
    // safety backup.
    let paused = Run::restoring(MB, |model| {
        for pod in [1, 2] {
            *slot(model, pod).edit_paused() = Some(Paused {
                since: NOW,
                by: Initiator::Operator("bob".into()),
            });
        }
    })
    .restore_outcome();
    assert!(
        paused.starts_with("the current data cannot be saved: etcd-1 is paused"),
        "{paused}"
    );
}

#[test]
fn only_a_wal_that_would_win_an_election_is_saved() {
    for (log_ends, high_water_mark, expected) in [
        ([Some((2, 9)), Some((2, 11)), Some((2, 10))], 0, Some(1)),
        // The longer WAL of an earlier term loses, because its extra entries were never committed.
        ([Some((2, 30)), Some((2, 11)), Some((3, 12))], 0, Some(2)),
        ([Some((2, 9)), None, Some((2, 10))], 0, Some(2)),
        ([Some((2, 9)), None, None], 0, None),
        // etcd-0 has lost entries, so the unread copy of etcd-1 may be the only one with a
        // committed write.
        ([Some((2, 9)), None, Some((2, 10))], 20, None),
    ] {
        let mut run = Run::restored();
        run.copies(0)[0].origin.reached = high_water_mark;
        for (pod, end) in (0..).zip(log_ends) {
            end.into_iter()
                .for_each(|end| run.report_set_aside_data(pod, end));
        }
        assert_eq!(run.uploading_pod(), expected, "{log_ends:?}");
    }
}

#[test]
fn a_learner_may_have_been_promoted() {
    let mut run = Run::restored();
    run.model.state.edit_replaced()[0].read_quorum = 1;
    run.copies(2)[0].origin.is_voter = false;
    // With only two voters, either copy would have every write. But the learner may have become a
    // third voter, so one copy is not enough.
    run.report_set_aside_data(0, (2, 9));
    run.wait(60);
    assert_eq!(run.uploading_pod(), None);
    run.report_set_aside_data(2, (2, 11));
    run.wait(60);
    assert_eq!(run.uploading_pod(), Some(2));
}

#[test]
fn data_is_kept_and_named_until_a_backup_has_it() {
    let mut run = Run::restored();
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 9)));
    assert_eq!(run.uploading_pod(), Some(0));
    assert_eq!(
        run.restore_plan().waiting.unwrap().code(),
        "saving_replaced_data"
    );
    assert!(run.restore_plan().is_active());

    run.end_upload(Err("the store is read-only".into()));
    assert!(!run.restore_plan().is_active() && run.restore_plan().errors.is_empty());
    let note = notes(&run.model).join("; ");
    assert!(
        note.contains("etcd-2 on 10.0.0.2") && note.contains("the store is read-only"),
        "{note}"
    );
    let requests = run.volume_requests();
    assert!(requests.values().all(|it| it.releases.is_empty()));
    assert!(
        requests[&1].export.is_some(),
        "the next attempt uses another copy"
    );

    run.end_upload(Ok(()));
    assert_eq!(run.deleting_pods_after_listing(), [0, 1, 2]);
    (0..3).for_each(|pod| run.report_volume(pod, |it| it.kept = Some(Vec::new())));
    assert_eq!(run.decide_and_absorb().state.replaced_clusters(), []);
    assert!(notes(&run.model).is_empty() && run.restore_plan().errors.is_empty());
}

#[test]
fn data_that_no_volume_has_is_an_error() {
    let mut run = Run::restored();
    (0..3).for_each(|pod| run.report_volume(pod, |it| it.kept = Some(Vec::new())));
    drop(run.decide_and_absorb());
    assert!(run.restore_plan().errors[0].contains("no volume has it any more"));
}

#[test]
fn kept_data_is_found_after_the_loss_of_the_state_store() {
    let mut run = Run::new(|_| {});
    run.report_set_aside_data(0, (2, 9));
    assert_eq!(run.uploading_pod(), None);
    run.report_set_aside_data(1, (2, 10));
    assert_eq!(run.uploading_pod(), Some(1));
}

#[test]
fn a_former_volume_with_unsaved_data_is_not_destroyed() {
    let mut run = Run::restored();
    let mut old = run.model.state.slots()[SlotName::of(0)]
        .placement()
        .cloned()
        .unwrap();
    old.reservation_id = ReservationId("former".into());
    let mut old = Volume::left_by(etcd_launch::PodIndex(0), old, NOW, "replaced");
    old.edit_contents().copies = std::mem::take(run.copies(0));
    run.model.state.edit_left_volumes().push(old);
    (0..3).for_each(|pod| {
        run.model.update_seen(SlotName::of(pod), |it| {
            it.set_healthy_since(Some(Timestamp(1)))
        })
    });
    assert!(run.decide_and_absorb().state.left_volumes()[0].awaits_replacement());
    run.model
        .apply(Command::DiscardKeptData.by("alice"), run.now);
    assert!(run.decide_and_absorb().state.left_volumes()[0].is_unowned());
}

/// Release 1.0 blocked the clients and saved the current data before it persisted this state, so
/// nothing has to be staged.
#[test]
fn a_restore_that_release_1_0_has_prepared_stops_the_members_at_once() {
    let mut run = Run::restoring(MB, |_| {});
    run.model.state.edit_cluster().edit_restore().is_saved = true;
    assert_eq!(run.restore_outcome(), "stops");
}

#[test]
fn a_learner_with_the_last_copy_is_saved() {
    let mut run = Run::restoring(MB, |model| {
        model.state.edit_slots().remove(SlotName::of(2));
        model
            .observed
            .slots
            .values_mut()
            .for_each(|seen| seen.set_probe(None));
        let voter = model.state.edit_slots().get_mut(SlotName::of(0)).unwrap();
        voter.edit_reservation_flags().host_gone = true;
        let learner = model.state.edit_slots().get_mut(SlotName::of(1)).unwrap();
        *learner.edit_membership() =
            Membership::Learner(learner.membership().enrolled().unwrap().clone());
    });
    let state = run.decide_and_absorb().state;
    let copies = state.copies_of(&state.replaced_clusters()[0]);
    let volumes: Vec<&str> = copies
        .iter()
        .map(|(volume, _)| volume.id().0.as_str())
        .collect();
    assert_eq!(volumes, ["r-1"]);
}

#[test]
fn an_earlier_failure_lets_no_restore_overtake_another() {
    let mut run = Run::restoring(MB, |model| {
        model
            .state
            .edit_slots()
            .get_mut(SlotName::of(0))
            .unwrap()
            .edit_failures()
            .in_a_row = 1;
    });
    let refusal =
        etcd_planner::changes::restore::validate_backup_restore(&run.model, &[])
            .unwrap_err();
    assert!(
        refusal
            .to_string()
            .starts_with("backup 1 is being restored"),
        "{refusal}"
    );
    run.finish_staging();
    assert_eq!(run.restore_outcome(), "stops");
}

#[test]
fn a_copy_that_turns_up_during_the_upload_is_not_released_with_it() {
    let mut run = Run::restored();
    (1..3).for_each(|pod| run.copies(pod).clear());
    run.report_set_aside_data(0, (2, 20));
    assert_eq!(run.uploading_pod(), Some(0));
    run.report_set_aside_data(1, (2, 30));
    run.end_upload(Ok(()));
    assert_eq!(run.uploading_pod(), Some(1));
    run.end_upload(Ok(()));
    assert_eq!(run.model.state.unsaved_clusters().count(), 0);
    run.report_set_aside_data(2, (2, 40));
    assert_eq!(run.uploading_pod(), Some(2));
}

#[test]
fn an_upload_that_was_given_up_releases_nothing() {
    for has_next_upload_begun in [false, true] {
        let mut run = Run::restored();
        (1..3).for_each(|pod| run.copies(pod).clear());
        run.report_set_aside_data(0, (2, 20));
        assert_eq!(run.uploading_pod(), Some(0));
        run.copies(0)[0].custody = Custody::Unsaved;
        run.report_set_aside_data(1, (2, 30));
        if has_next_upload_begun {
            assert_eq!(run.uploading_pod(), Some(1));
        }
        let late = Event::UploadEnded {
            secret: "that of the first upload".into(),
            result: Ok(safety_backup("late")),
        };
        run.model.apply(late, run.now);
        assert_eq!(run.model.state.unsaved_clusters().count(), 1);
        assert_eq!(run.uploading_pod(), Some(1));
        run.end_upload(Ok(()));
        // The copy of etcd-1 turned up unexpectedly and may be corrupt, so its backup does not
        // cover the copy of etcd-0, which is saved too.
        assert_eq!(run.uploading_pod(), Some(0));
        run.end_upload(Ok(()));
        assert_eq!(run.model.state.unsaved_clusters().count(), 0);
    }
}

#[test]
fn members_stop_only_after_a_fresh_look_at_the_disks() {
    for (free, deletes_old, expected) in [
        (6000, false, "stops"),
        (4500, false, "again with --delete-old-data"),
        (4500, true, "stops"),
        (3000, true, "would not be enough"),
        (10, false, "has 10 MB free"),
        (10, true, "has 10 MB free"),
    ] {
        let mut run = Run::restoring(5000 * MB, |model| {
            model.update_seen(SlotName::of(1), |seen| {
                seen.disk_space_report.as_mut().unwrap().at = Timestamp(NOW.0 - 1)
            });
        });
        run.model.state.edit_cluster().edit_restore().deletes_old = deletes_old;
        assert!(run.restore_outcome().contains("free disk space"));
        assert!(run.volume_requests().contains_key(&1));
        run.report_disk(1, free * MB, 1000 * MB);
        let outcome = run.restore_outcome();
        assert!(outcome.contains(expected), "{free} MB: {outcome}");
    }
}

/// One of four voters may be removed just as the members stop, and two of the remaining three can
/// then commit a write. So three copies have to be read.
#[test]
fn two_of_four_voters_do_not_prove_that_all_is_saved() {
    let mut run = Run::restoring(5000 * MB, |model| {
        model.target.members = 4;
        model
            .state
            .edit_slots()
            .insert(etcd_launch::PodIndex(3), pod(3));
        fail(model, 3);
    });
    assert_eq!(
        run.decide_and_absorb().state.replaced_clusters()[0].read_quorum,
        3
    );
}

/// A volume that was seen without a WAL may still have data, because its disk may have been mounted
/// since.
#[test]
fn a_volume_that_was_seen_empty_is_neither_cleared_nor_destroyed() {
    let mut run = Run::restoring(5000 * MB, |model| {
        model.update_seen(SlotName::of(2), |seen| {
            seen.set_probe(None);
            seen.disk_space_report.as_mut().unwrap().has_no_log = true;
        });
    });
    assert!(
        run.decide_and_absorb()
            .state
            .unread_volumes()
            .contains(&ReservationId("r-2".into()))
    );
}

/// Makes the restore replace a cluster that an earlier restore has created, and that has not formed
/// yet.
fn set_forming(model: &mut Model) {
    let cluster = model.state.cluster().incarnation().unwrap().clone();
    let restore = model.state.restore().unwrap().clone();
    *model.state.edit_cluster() =
        Cluster::switching_with_outdated_members(restore, cluster);
}

#[test]
fn no_initial_member_starts_with_the_backup_of_a_later_restore() {
    for has_later_restore in [false, true] {
        let mut run = Run::restoring(MB, |model| {
            for slot in model.state.edit_slots().values_mut() {
                *slot.edit_membership() = Membership::InitialMember(
                    slot.membership().enrolled().unwrap().clone(),
                );
            }
            *model
                .state
                .edit_slots()
                .get_mut(SlotName::of(0))
                .unwrap()
                .edit_launch() = None;
            // The restore waits for the status of the other tasks.
            model.observed.slots.clear();
        });
        set_forming(&mut run.model);
        if !has_later_restore {
            let attempt = run.model.state.cluster().incarnation().unwrap().clone();
            *run.model.state.edit_cluster() = Cluster::bootstrapping(attempt);
        }
        run.offers(0, Bundle::default(), whole(&needs()), true);
        let decision = run.decide_and_absorb().to_string();
        assert_eq!(
            decision.contains("launch as new"),
            !has_later_restore,
            "{decision}"
        );
    }
}

/// An initial member that was never seen running may have served clients while no scheduler was
/// running.
#[test]
fn an_initial_member_that_has_ended_unseen_has_data() {
    let mut run = Run::restoring(MB, |model| {
        for index in 0..3 {
            fail(model, index);
            let slot = model
                .state
                .edit_slots()
                .get_mut(SlotName::of(index))
                .unwrap();
            let enrolled = slot.membership().enrolled().unwrap().clone();
            *slot.edit_membership() = Membership::InitialMember(EnrolledMember {
                started: false,
                ..enrolled
            });
        }
    });
    set_forming(&mut run.model);
    let state = run.decide_and_absorb().state;
    assert_eq!(
        state
            .copies_of(&state.replaced_clusters()[0])
            .volume_count(),
        3
    );
}

#[test]
fn a_reseed_releases_only_through_its_source_and_points_to_the_rest() {
    let mut run = Run::restored();
    let identity = SupersededIdentity {
        cluster_id: ClusterId(1),
        member_id: member_id(0),
    };
    run.model.state.edit_cluster().edit_restore().stage =
        RestoreStage::Restoring(RestoreSource::Reseed(MemberData {
            slot: run.model.state.slots()[SlotName::of(0)].id(),
            identity,
        }));
    let state = &mut run.model.state;
    let (cluster, restore) = (
        state.cluster().incarnation().unwrap(),
        state.restore().unwrap(),
    );
    *state.edit_cluster() = Cluster::joining(cluster.clone(), restore.clone());
    for (pod, index) in [(0, 20), (1, 19), (2, 21)] {
        run.report_set_aside_data(pod, (2, index));
    }
    let requests = run.volume_requests();
    assert_eq!(
        [0, 1, 2].map(|pod| requests[&pod].releases.len()),
        [1, 1, 0]
    );
    assert!(requests[&2].export.is_some());
    run.end_upload(Ok(()));
    assert!(notes(&run.model).concat().contains("newer log entries"));
}

#[test]
fn a_copy_that_turns_up_after_all_others_are_gone_is_pointed_to() {
    let mut run = Run::restored();
    run.model.state.edit_replaced().clear();
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 21)));
    assert!(run.uploading_pod().is_some());
    run.end_upload(Ok(()));
    assert!(notes(&run.model).concat().contains("newer log entries"));
}

/// Release 1.3.0 recorded that the replaced data was saved, but not up to which Raft entry.
#[test]
fn a_release_without_a_position_is_saved_again() {
    let mut run = Run::restored();
    run.model.state.edit_replaced()[0].secured = Some(LogPosition::default());
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
    assert!(run.uploading_pod().is_some());
    run.end_upload(Ok(()));
    assert_eq!(run.deleting_pods_after_listing(), [0, 1, 2]);
}

#[test]
fn only_expendable_copies_are_discarded_when_saving_fails() {
    let mut run = Run::restored();
    run.copies(0)[0].origin.is_expendable = true;
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
    for _ in 0..3 {
        assert!(run.model.state.replaced_clusters()[0].secured.is_none());
        assert!(run.uploading_pod().is_some());
        run.end_upload(Err("the store is down".into()));
    }
    assert!(run.volume_requests().keys().eq([&0]));
}

#[test]
fn a_copy_whose_safety_backup_is_lost_stays_and_is_saved_again() {
    let mut run = Run::restored();
    (0..3).for_each(|pod| run.report_set_aside_data(pod, (2, 20)));
    assert!(run.uploading_pod().is_some());
    run.end_upload(Ok(()));
    let id = run.model.state.backups_of_copies().next().unwrap().clone();
    let checks = [(id, BackupCheck::Lost("it is missing".to_owned()))].into();
    run.model
        .observe_at(Observation::VolumeBackups(checks), run.now);
    assert!(
        run.deleting_pods_after_listing().is_empty() && run.uploading_pod().is_some()
    );
    run.end_upload(Ok(()));
    assert_eq!(run.deleting_pods_after_listing(), [0, 1, 2]);
}

#[test]
fn an_older_saved_copy_does_not_hide_the_loss_of_the_replaced_data() {
    let mut run = Run::restored();
    let member = SupersededIdentity {
        cluster_id: ClusterId(1),
        member_id: member_id(5),
    };
    let left = |agent| {
        Volume::left_by(
            etcd_launch::PodIndex(1),
            pod(agent).placement().cloned().unwrap(),
            NOW,
            "",
        )
        .used_by(member)
    };
    let (mut saved, newer) = (left(4).retained_for_operator(), left(5));
    let copy = DataCopy::expected(ClusterId(1), Default::default());
    saved.edit_contents().copies.push(DataCopy {
        custody: Custody::Saved(safety_backup("old")),
        ..copy
    });
    *run.model.state.edit_left_volumes() = vec![saved, newer];

    (0..3)
        .for_each(|pod| run.report_volume(pod, |report| report.kept = Some(Vec::new())));
    let state = run.decide_and_absorb().state;
    assert!(state.left_volumes()[1].has_unsaved_data());
    assert!(state.restore().unwrap().error.is_some());
}
