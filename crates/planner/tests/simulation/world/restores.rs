//! Simulates the executors' staging and export jobs and the backup store during a restore. Also
//! checks that the data of a replaced cluster is deleted only after it has been saved.

use std::collections::BTreeSet;

use etcd_launch::volume_jobs::{Job, JobState, KeptData, VolumeReport, VolumeRequest};
use etcd_planner::changes::restore::preview::{self, SafetyBackup};
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::{ExecutorId, ReservationId};
use etcd_planner::model::state::{MemberData, MembersPhase, VolumeFault};

use super::shut_out::ADVISED_OPERATOR;
use super::store::Deleter;
use super::*;

/// The interval, in ticks, at which executors report their set-aside and staged data again.
const REPORT_INTERVAL_TICKS: u64 = 30;

#[derive(Default)]
pub(super) struct Restores {
    /// Maps the number of each restore to the member whose data it starts from (`None` for a
    /// backup) and to the cluster that it replaces.
    sources_and_replaced: BTreeMap<u32, (Option<MemberData>, Option<ClusterId>)>,
    /// The staging job and the export job of each task, in that order.
    jobs: BTreeMap<TaskId, [Option<Job>; 2]>,
    /// The replaced clusters whose writes must not be lost, each with the number of its writes that
    /// are already saved.
    pub(super) protected_clusters: BTreeMap<ClusterId, u64>,
    /// The volumes that the operator has released despite a warning that they may have unsaved
    /// data.
    pub(super) released_despite_warning: BTreeSet<ReservationId>,
    /// For each cluster, the highest number of its writes on a volume that the operator has
    /// released despite a warning.
    pub(super) released_writes: BTreeMap<ClusterId, u64>,
    /// The position of the last Raft entry in the most complete safety backup of each cluster.
    pub(super) safety_backups: BTreeMap<ClusterId, LogPosition>,
    /// The tick at which the scheduler last stopped a cluster in order to replace it. If no task
    /// was running, the same decision also bootstraps the next cluster.
    pub(super) stopped_at: u64,
}

impl World {
    /// Applies an event to the planner's model, and records which data the operator gives up with
    /// it. Only a command with `--discard-unsaved` can release a volume that may have unsaved data.
    pub(super) fn apply_event(&mut self, event: Event) {
        let unsaved_before = matches!(
            event,
            Event::Command {
                command: Command::DiscardVolumes { .. },
                ..
            }
        )
        .then(|| self.volumes_reported_unsaved());
        self.record_discarded_data(&event);
        if matches!(
            event,
            Event::Command {
                command: Command::DiscardKeptData,
                ..
            }
        ) && (self.faults.restores > 0 || self.lineage.is_checked)
        {
            // The command gives up only the data that `status` has reported as unsaved.
            for data in self.model.state.unsaved_clusters() {
                self.restores.protected_clusters.remove(&data.cluster_id);
            }
        }
        if let Event::VolumeTold(report) = &event
            && let Some(pod) = self
                .model
                .state
                .slot_of_executor(report.pod, report.generation)
            && self.model.state.slots()[pod].runs()
            && self.model.state.cluster().phase() == MembersPhase::Forming
        {
            let kept = report.kept.iter().flatten();
            self.lineage
                .reported_wal_ends
                .extend(kept.map(|kept| (kept.owner.member_id, kept.log_end)));
        }
        self.model
            .set_calendar(self.now, self.liar.wall_clock_time(self.now));
        self.model.apply(event, self.now);
        if let Some(unsaved_before) = unsaved_before {
            for volume in &unsaved_before - &self.volumes_reported_unsaved() {
                self.record_released_volume(volume);
            }
        }
    }

    /// Records that the operator has accepted the loss of the writes on this volume. Writes on
    /// other volumes stay protected.
    fn record_released_volume(&mut self, volume: ReservationId) {
        let held = self
            .agents
            .iter()
            .filter_map(|agent| agent.reserved.get(&volume));
        for disk in held.flat_map(|held| held.volumes.values()) {
            for wal in disk.wal.iter().chain(&disk.kept) {
                let writes = self
                    .restores
                    .released_writes
                    .entry(wal.identity.cluster_id)
                    .or_default();
                *writes = wal.log.max(*writes);
            }
        }
        self.restores.released_despite_warning.insert(volume);
    }

    /// Checks that the volumes still have every acknowledged write whenever the preview of a
    /// restore promises a complete safety backup. Once the restore has stopped the cluster,
    /// `check_deleted_wal` protects these writes.
    pub(super) fn check_promised_safety_backup(&self) -> Result<(), String> {
        let cluster = self.model.state.cluster();
        let Some(cluster_id) = cluster.reported_id().filter(|_| cluster.is_formed())
        else {
            return Ok(());
        };
        let is_promised = self.model.state.uninstall().is_none()
            && !self.lineage.is_state_outdated
            && preview::predict_safety_backup(&self.model, &[]) == SafetyBackup::Complete;
        // The scheduler cannot know of a lost or damaged volume before the loss has been reported.
        let is_reported = |pod: &SlotName| {
            let state = &self.model.state;
            let slot = &state.slots()[*pod];
            let placement = slot.placement();
            let held = self
                .agents
                .iter()
                .filter(|agent| !agent.gone && !agent.is_dead);
            let mut disks = held
                .filter_map(|agent| agent.reserved.get(&placement?.reservation_id))
                .flat_map(|held| held.volumes.values());
            let is_intact =
                disks.any(|disk| disk.wal.as_ref().is_some_and(|wal| !wal.is_damaged));
            is_intact
                || placement.is_none()
                || slot.reservation_flags().host_gone
                || matches!(
                    state.volume_fault(*pod),
                    Some(VolumeFault::Missing | VolumeFault::Damaged)
                )
        };
        let acknowledged = self
            .etcd
            .clusters
            .get(&cluster_id)
            .map_or(0, |cluster| cluster.committed);
        let surviving_writes = self
            .surviving_wals(cluster_id)
            .map(|wal| wal.log)
            .max()
            .unwrap_or(0);
        if is_promised
            && surviving_writes < acknowledged
            && self
                .model
                .state
                .slots()
                .names()
                .all(|pod| is_reported(&pod))
        {
            return Err(format!(
                "a safety backup is promised, and volumes have {surviving_writes} of {acknowledged} writes"
            ));
        }
        Ok(())
    }

    /// Returns the cluster that the restore in progress replaces: the cluster that was in the
    /// persisted state when the restore's source was chosen.
    pub(super) fn replaced_by_restore(
        &self,
        state: &PersistedState,
    ) -> Option<ClusterId> {
        let restore = state.restore()?;
        let member = restore.source()?.member();
        match self.restores.sources_and_replaced.get(&restore.number) {
            Some((chosen, replaced)) if *chosen == member => *replaced,
            // The simulation started in the middle of this restore, so the stored cluster is
            // already the restored one.
            _ if self.stored.restore() == Some(restore)
                && self.stored.cluster().has_restored_data() =>
            {
                None
            }
            _ => self.stored.cluster().reported_id(),
        }
    }

    /// Records which cluster the state `next` stops in order to replace its data, whether or not
    /// that cluster was ever seen serving. Its writes are then protected from deletion, unless the
    /// restore skips the safety backup.
    pub(super) fn record_replaced_cluster(&mut self, next: &PersistedState) {
        if let Some((restore, source)) =
            next.restore().and_then(|it| Some((it, it.source()?)))
        {
            let choice = (source.member(), self.replaced_by_restore(next));
            self.restores
                .sources_and_replaced
                .insert(restore.number, choice);
        } else if let Some(restore) = next.restore() {
            self.restores.sources_and_replaced.remove(&restore.number);
        } else {
            self.restores.sources_and_replaced.clear();
        }
        let live_cluster_id = |state: &PersistedState| {
            let is_live = matches!(
                state.cluster().phase(),
                MembersPhase::Forming | MembersPhase::Formed
            );
            state.cluster().reported_id().filter(|_| is_live)
        };
        // After the scheduler has lost its state, it may continue a cluster that it had stopped.
        // That cluster no longer counts as replaced.
        self.restores
            .protected_clusters
            .retain(|cluster, _| Some(*cluster) != live_cluster_id(next));
        let Some(cluster) = live_cluster_id(&self.stored)
            .filter(|old| Some(*old) != live_cluster_id(next))
        else {
            return;
        };
        // A change from the placeholder ID 0 only means that an adopted cluster has got its real
        // ID. No cluster was stopped.
        if cluster != ClusterId(0) {
            self.restores.stopped_at = self.tick;
            self.store.last_replaced = Some(cluster);
            self.store.last_restore = next.restore().map(|restore| restore.number);
        }
        let restore = next.restore().filter(|it| !it.without_saving);
        if restore.and_then(Restore::source).is_some() {
            let is_advised =
                restore.is_some_and(|restore| restore.by.to_string() == ADVISED_OPERATOR);
            let restored = if is_advised {
                self.scheduled_backup_writes(cluster)
            } else {
                0
            };
            self.restores.protected_clusters.insert(cluster, restored);
        }
    }

    /// Fails the simulation if a WAL that has just been deleted had acknowledged writes of a
    /// protected cluster that are neither saved nor on another volume.
    pub(super) fn check_deleted_wal(&mut self, wal: &Wal) {
        let cluster = wal.identity.cluster_id;
        let Some(saved) = self.restores.protected_clusters.get(&cluster) else {
            return;
        };
        // Nothing is lost with a WAL of term 1, which has only the cluster's initial data, or with
        // a damaged WAL.
        if wal.term == 1 || wal.is_damaged {
            return;
        }
        let surviving_writes = self
            .surviving_wals(cluster)
            .map(|it| it.log)
            .fold(*saved, u64::max);
        if surviving_writes < wal.log {
            self.broken = Some(format!(
                "{surviving_writes} of {} writes of {cluster} are left after a deletion",
                wal.log
            ));
        }
    }

    pub(super) fn disk_of(&mut self, id: &TaskId) -> Option<&mut Disk> {
        let task = self.tasks.get(id)?;
        let held = self.agents[task.agent]
            .reserved
            .get_mut(&task.placement.reservation_id)?;
        held.volumes.get_mut(&task.placement.volume_id)
    }

    /// Simulates the executor's data directory check before etcd starts: sets a former member's
    /// data aside, reseeds from it if the launch asks for that, and verifies that staged data
    /// matches the launch.
    pub(super) fn prepare_data_directory(&mut self, id: &TaskId) {
        let spec = self.tasks[id].spec.clone();
        let is_first_start = self.tasks[id].seen_log.is_none();
        let Some(disk) = self.disk_of(id).filter(|_| !spec.paused) else {
            return;
        };
        let former = &spec.history.superseded;
        let is_former = |found: &Identity| {
            let is_named = [
                lost_state::cluster_and_member_ids(found),
                SupersededIdentity::ANY,
            ]
            .iter()
            .any(|it| former.contains(it));
            is_named
                && !spec.identity.is_unknown()
                && lost_state::cluster_and_member_ids(found)
                    != lost_state::cluster_and_member_ids(&spec.identity)
        };
        let staged = disk.staged.take_if(|_| is_first_start);
        let staged = staged.filter(|it| it.identity == spec.identity);
        let (mut former_wal, mut reseeded) = (None, None);
        if disk.guard.take_if(|(found, _)| is_former(found)).is_some() {
            former_wal = disk.wal.take();
        }
        let is_source = |wal: &&Wal| {
            spec.reseed_from.is_some_and(|from| {
                [
                    lost_state::cluster_and_member_ids(&wal.identity),
                    SupersededIdentity::ANY,
                ]
                .contains(&from)
            })
        };
        let source = former_wal
            .iter()
            .chain(disk.kept.iter().rev())
            .find(is_source)
            .cloned();
        if let Some(wal) = source.filter(|_| is_first_start && disk.wal.is_none()) {
            reseeded = Some((wal.identity.cluster_id, wal.log));
            disk.wal = Some(Wal::new(spec.identity.clone(), wal.log, wal.data));
            disk.guard = Some((spec.identity.clone(), true));
        }
        let is_kept = |wal: &mut Wal| {
            wal.identity.cluster_id != spec.identity.cluster_id && wal.term > 1
        };
        disk.kept.extend(former_wal.take_if(is_kept));
        if let Some((cluster, log)) = reseeded {
            self.last_copies.record_carried_over_writes(cluster, log);
            self.restores
                .protected_clusters
                .entry(cluster)
                .and_modify(|saved| *saved = log.max(*saved));
        }
        if let Some(wal) = former_wal {
            self.check_deleted_wal(&wal);
        }
        let differs = |it: &etcd_launch::volume_jobs::Stage| {
            (
                &it.peers,
                it.new_revisions,
                it.first_raft_index,
                Some(&it.url),
            ) != (
                &spec.peers,
                spec.new_revisions,
                spec.first_raft_index,
                spec.restore_from.as_ref(),
            )
        };
        if spec.restore_from.is_some() && staged.is_some_and(|it| differs(&it)) {
            self.broken = Some(format!(
                "{} starts on other data than its launch names",
                spec.pod
            ));
        }
    }

    /// Delivers a `VolumeRequest` to an executor. Each request advances the executor's jobs by one
    /// step, deletes the data that it releases, and is answered with a report.
    pub(super) fn deliver_volume_request(
        &mut self,
        pod: SlotName,
        executor: &ExecutorId,
        request: &VolumeRequest,
    ) {
        let launch = self.stored.slots().get(pod).and_then(|it| it.running());
        // A reader task, which only reads a volume and runs no member, has the same ID as its
        // executor.
        let id = match launch {
            Some(launch) if launch.executor_id == *executor => launch.task_id.clone(),
            _ => TaskId(executor.0.clone()),
        };
        if !self.does_executor_answer(&id) {
            return;
        }
        if let Some(copy) = request.export.as_ref().and_then(|export| export.copy)
            && self.tasks[&id].spec.generation.is_reader()
            && let Some(disk) = self.disk_of(&id)
            && let Some(wal) = disk.wal.take_if(|wal| kept_data(wal) == copy)
        {
            disk.guard = None;
            disk.kept.push(wal);
        }
        // The executor also answers with its free disk space. Forgetting its last report makes it
        // send a new one.
        self.shut_out.last_seen_serving.remove(&id);
        let [stage, export] = self.restores.jobs.remove(&id).unwrap_or_default();
        let had_stage = stage.is_some();
        let stage = request
            .stage
            .as_ref()
            .map(|it| self.advance_job(stage, &it.id).0);
        let is_staged = stage.as_ref().is_some_and(|it| it.state == JobState::Done);
        let export = request.export.as_ref().map(|it| {
            let (job, has_ended) = self.advance_job(export, &it.id);
            if has_ended {
                self.receive_upload(&id, it.copy.unwrap(), &it.url);
            }
            job
        });
        self.restores.jobs.insert(id.clone(), [stage, export]);
        let mut released = Vec::new();
        if let Some(disk) = self.disk_of(&id) {
            if had_stage || is_staged {
                disk.staged = request.stage.clone().filter(|_| is_staged);
            }
            released.extend(
                disk.kept
                    .extract_if(.., |it| request.allows_deleting(&kept_data(it))),
            );
        }
        let volume = self.tasks[&id].placement.reservation_id.clone();
        for wal in &released {
            self.check_deleted_wal(wal);
            self.check_backed_up(&volume, wal, Deleter::Executor);
        }
        self.report_volume(&id);
    }

    fn does_executor_answer(&self, id: &TaskId) -> bool {
        self.tasks.get(id).is_some_and(|task| {
            let is_started = matches!(
                task.phase,
                TaskPhase::Up { .. } | TaskPhase::Crashed(_) | TaskPhase::Paused
            );
            is_started
                && self.agents[task.agent].down_until <= self.tick
                && !self.are_executor_messages_lost()
        })
    }

    /// Advances the job with this ID by one step. Returns the job, and whether this step has
    /// completed it.
    fn advance_job(&mut self, job: Option<Job>, id: &str) -> (Job, bool) {
        let before = job.filter(|it| it.id == id).map(|it| it.state);
        let state = match before.clone() {
            None => JobState::Processing,
            Some(JobState::Processing) if self.faulty() && self.chance.once_in(20) => {
                JobState::Failed("I/O error".into())
            }
            Some(JobState::Processing) if self.faulty() && self.chance.once_in(20) => {
                JobState::NoCapacity("memory".into())
            }
            Some(JobState::Processing) if self.chance.once_in(2) => JobState::Done,
            Some(same) => same,
        };
        let has_ended = state == JobState::Done && before != Some(JobState::Done);
        (
            Job {
                id: id.to_owned(),
                state,
            },
            has_ended,
        )
    }

    /// Simulates the scheduler receiving an upload of set-aside data. While faults are injected,
    /// the backup store may refuse the upload.
    fn receive_upload(&mut self, id: &TaskId, copy: KeptData, secret: &str) {
        let owner = copy.owner;
        let kept = self
            .disk_of(id)
            .and_then(|it| it.kept.iter().find(|it| kept_data(it) == copy));
        let log = kept
            .filter(|wal| !wal.is_damaged)
            .map(|it| it.log)
            .filter(|_| !self.faulty() || !self.chance.once_in(2));
        if let Some((saved, log)) = self
            .restores
            .protected_clusters
            .get_mut(&owner.cluster_id)
            .zip(log)
        {
            *saved = log.max(*saved);
        }
        if let Some(index) = log {
            // The temporary etcd of the export has elected itself leader, which raises the term by
            // one.
            let end = LogPosition {
                term: copy.log_end.term + 1,
                index,
            };
            let best = self
                .restores
                .safety_backups
                .entry(owner.cluster_id)
                .or_insert(end);
            if index > best.index {
                *best = end;
            }
        }
        // The scheduler reads the backup back to verify it, so the result is delayed. Meanwhile,
        // the planner may abandon the attempt.
        let verified_at = self.tick + self.chance.below(25);
        if self.is_volume_upload(secret) {
            return self.receive_volume_upload(id, owner, log, secret, verified_at);
        }
        let result = log
            .map(|writes| self.store_safety_backup(owner.cluster_id, writes))
            .ok_or_else(|| "the store is down".to_owned());
        let secret = secret.to_owned();
        self.later
            .push((verified_at, Event::UploadEnded { secret, result }));
    }

    fn report_volume(&mut self, id: &TaskId) {
        let spec = &self.tasks[id].spec;
        let (pod, generation, own_identity) =
            (spec.pod, spec.generation, spec.identity.clone());
        let is_reader = generation.is_reader();
        let is_settled = |disk: &&mut Disk| {
            let guard = disk.guard.as_ref();
            is_reader
                || guard.is_some_and(|(found, _)| {
                    own_identity.is_unknown() || *found == own_identity
                })
        };
        let kept: Option<Vec<KeptData>> =
            self.disk_of(id).filter(is_settled).map(|disk| {
                let guard = disk.guard.as_ref().filter(|_| is_reader);
                let in_place = guard.map(|(identity, _)| match &disk.wal {
                    Some(wal) if wal.term > 1 => kept_data(wal),
                    _ => KeptData {
                        owner: lost_state::cluster_and_member_ids(identity),
                        log_end: LogPosition::default(),
                        lacks_wal: false,
                    },
                });
                disk.kept.iter().map(kept_data).chain(in_place).collect()
            });
        let volume = &self.tasks[id].placement.reservation_id;
        for copy in kept.iter().flatten() {
            self.store
                .record_report(volume, copy.owner.cluster_id, self.now);
        }
        let [stage, export] = self.restores.jobs.get(id).cloned().unwrap_or_default();
        self.inbox.push(Event::VolumeTold(Box::new(VolumeReport {
            format: FORMAT,
            pod,
            generation,
            snapshot_key: String::new(),
            kept,
            stage,
            export,
        })));
    }

    pub(super) fn resend_volume_reports(&mut self) {
        if !self.tick.is_multiple_of(REPORT_INTERVAL_TICKS) {
            return;
        }
        for id in self.tasks.keys().cloned().collect::<Vec<_>>() {
            let has_data = self
                .disk_of(&id)
                .is_some_and(|it| it.staged.is_some() || !it.kept.is_empty());
            if has_data && self.does_executor_answer(&id) {
                self.report_volume(&id);
            }
        }
    }

    /// Whether all leftovers of restores are cleaned up: no data waits to be saved, and the volumes
    /// of running members have no staged data and no set-aside data, except for at most one spare
    /// copy.
    pub(super) fn are_restore_leftovers_gone(&self) -> bool {
        let mut disks = Vec::new();
        for task in self.tasks.values() {
            let agent = &self.agents[task.agent];
            if agent.down_until <= self.tick && !task.spec.generation.is_reader() {
                let held = agent.reserved.get(&task.placement.reservation_id);
                disks.extend(held.into_iter().flat_map(|held| held.volumes.values()));
            }
        }
        let mut kept = disks.iter().flat_map(|disk| &disk.kept);
        self.stored.unsaved_clusters().next().is_none()
            && disks.iter().all(|disk| disk.staged.is_none())
            && kept.next().is_none_or(|wal| self.may_keep_as_spare(wal))
            && kept.next().is_none()
    }

    /// Simulates an operator who discards unsaved data, but only after `status` has long reported
    /// that it cannot be saved because its hosts are gone.
    pub(super) fn discard_what_cannot_be_saved(&mut self) {
        let is_hopeless = |data: &etcd_planner::model::state::ReplacedCluster| {
            data.failures.in_a_row > 6
                && data
                    .failures
                    .last
                    .as_ref()
                    .is_some_and(|it| it.contains("no running pod"))
                && self
                    .stored
                    .copies_of(data)
                    .iter()
                    .any(|(volume, _)| volume.departure().is_some())
        };
        if self.stored.unsaved_clusters().any(is_hopeless) {
            self.note(|| "discard the kept data".into());
            for data in self.stored.unsaved_clusters() {
                self.restores.protected_clusters.remove(&data.cluster_id);
            }
            self.inbox.push(Command::DiscardKeptData.by("alice"));
        }
    }
}

fn kept_data(wal: &Wal) -> KeptData {
    KeptData {
        owner: lost_state::cluster_and_member_ids(&wal.identity),
        log_end: wal.end(),
        lacks_wal: false,
    }
}
