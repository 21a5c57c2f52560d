//! Tracks the succession of clusters in a service that has been restored or reseeded, and checks
//! the invariants that follow from it.
//!
//! The simulation knows which cluster came after which, and what each disk holds. The scheduler has
//! to find that out.

use std::collections::{BTreeMap, BTreeSet};

use etcd_conditions::Action;
use etcd_launch::{
    ClusterId, LaunchSpec, LogPosition, MemberId, SlotName, SupersededIdentity,
};
use etcd_planner::model::offer::ReservationId;
use etcd_planner::model::state::{MemberData, Membership, PersistedState};
use etcd_planner::status::command_for;

use super::{Agent, World};
use crate::etcd::Wal;

/// After this many ticks, the scheduler has noticed that an agent has returned or died.
const DETECTION_TIMEOUT_TICKS: u64 = 20;

#[derive(Default)]
pub(super) struct Lineage {
    /// Whether the invariants about replaced clusters are checked. They only hold in runs that lose
    /// nothing more after the persisted state is lost.
    pub(super) is_checked: bool,
    /// The clusters that have had a leader, the oldest first.
    pub(super) clusters: Vec<ClusterId>,
    /// For each agent, the tick at which its host was last switched off or on.
    pub(super) power_switched_at: BTreeMap<usize, u64>,
    /// The volumes on which an adoption has started etcd.
    started_volumes: BTreeSet<ReservationId>,
    /// The replaced clusters that the scheduler has started without an operator's command, each
    /// with the evidence that a later cluster exists.
    started_despite_evidence: BTreeMap<ClusterId, String>,
    /// The end of each member's set-aside WAL, as far as it has been reported to the scheduler.
    pub(super) reported_wal_ends: BTreeMap<MemberId, LogPosition>,
    /// The hosts that the operator has fenced or declared gone, and that have not returned.
    pub(super) abandoned_hosts: BTreeSet<usize>,
    /// Whether the operator has requested a restore or reseed whose new cluster has not served yet.
    pub(super) is_restore_pending: bool,
    pub(super) is_state_lost: bool,
    /// Whether the scheduler runs with an older copy of its state.
    pub(super) is_state_outdated: bool,
    /// The tick since which the scheduler could have started the newest cluster without an
    /// operator.
    pub(super) startable_since: Option<u64>,
    /// How often the operator has run each advised command.
    advised_command_counts: BTreeMap<String, u32>,
}

impl Lineage {
    /// Returns the cluster's position in the succession, where a later cluster has a higher number.
    /// A cluster that has never had a leader comes last, because only an unfinished restore creates
    /// such a cluster.
    fn rank_of(&self, cluster: ClusterId) -> usize {
        let known = self.clusters.iter().position(|known| *known == cluster);
        known.unwrap_or(usize::MAX)
    }

    fn is_later(&self, one: ClusterId, other: ClusterId) -> bool {
        self.clusters.contains(&one) && self.rank_of(one) > self.rank_of(other)
    }
}

impl World {
    /// Records each cluster's first leader. Fails if a replaced cluster gets a leader although the
    /// scheduler had evidence of a later cluster.
    pub(super) fn check_lineage(&mut self) -> Result<(), String> {
        for (id, cluster) in &self.etcd.clusters {
            if cluster.leader.is_none() {
                continue;
            }
            if let Some(evidence) = self.lineage.started_despite_evidence.get(id) {
                return Err(format!(
                    "the replaced cluster {id} serves, although {evidence}"
                ));
            }
            if self.lineage.clusters.last() != Some(id) {
                // An older cluster that was started without any evidence of a later one counts as
                // the newest from here on.
                self.lineage.clusters.retain(|known| known != id);
                self.lineage.clusters.push(*id);
                self.lineage.is_restore_pending = false;
            }
        }
        Ok(())
    }

    /// Checks and records the first start of etcd on an adopted volume, whose cluster the scheduler
    /// does not know.
    pub(super) fn record_adopted_start(
        &mut self,
        spec: &LaunchSpec,
        volume: &ReservationId,
    ) {
        let is_first = self.lineage.is_checked
            && spec.identity.is_unknown()
            && !spec.paused
            && self.lineage.started_volumes.insert(volume.clone());
        let mut held = self
            .agents
            .iter()
            .filter_map(|agent| agent.reserved.get(volume));
        let disk = held.find_map(|held| held.volumes.values().next());
        let Some(wal) = disk.and_then(|disk| disk.wal.as_ref()).filter(|_| is_first)
        else {
            return;
        };
        let cluster = wal.identity.cluster_id;
        let is_member = self.etcd.clusters[&cluster]
            .members
            .contains_key(&wal.identity.member_id);
        if !is_member
            && !self.model.target.wants(spec.pod)
            && !self.is_listed_on_a_volume(cluster, spec.pod)
        {
            self.broken = Some(format!(
                "etcd starts on the volume of {}, which a scale-in has removed",
                spec.pod
            ));
        }
        if let Some(evidence) = self.evidence_of_later_cluster(cluster, spec) {
            self.lineage
                .started_despite_evidence
                .insert(cluster, evidence);
        }
    }

    /// Whether the volume of any pod in the target still has `pod`, or a higher pod, in its stored
    /// member list.
    fn is_listed_on_a_volume(&self, cluster: ClusterId, pod: SlotName) -> bool {
        let reserved = self.agents.iter().flat_map(|agent| agent.reserved.values());
        reserved
            .filter(|held| self.model.target.wants(held.pod))
            .flat_map(|held| held.volumes.values())
            .filter_map(|disk| disk.wal.as_ref())
            .any(|wal| {
                wal.identity.cluster_id == cluster && wal.last_pod >= Some(pod.pod())
            })
    }

    /// Checks that after an adoption, the volume of a pod that a scale-in has removed is retained
    /// until an operator releases it.
    pub(super) fn check_scale_in_volumes(&self) -> Result<(), String> {
        let state = &self.model.state;
        for volume in state.left_volumes() {
            let pod = volume.pod().slot();
            let was_found = volume
                .former_members()
                .any(|it| *it == SupersededIdentity::ANY);
            if was_found && !self.model.target.wants(pod) && volume.awaits_replacement() {
                return Err(format!(
                    "the volume of {pod} is not retained until its release"
                ));
            }
        }
        Ok(())
    }

    fn evidence_of_later_cluster(
        &self,
        cluster: ClusterId,
        launched: &LaunchSpec,
    ) -> Option<String> {
        let is_later = |other: ClusterId| self.lineage.is_later(other, cluster);
        for (id, task) in &self.tasks {
            let is_same_pod = task.spec.pod.current() == launched.pod.current();
            let is_given_up = self.lineage.abandoned_hosts.contains(&task.agent);
            if is_later(task.spec.identity.cluster_id)
                && (task.label.is_some() || is_same_pod && !is_given_up)
            {
                return Some(format!("Mesos lists task {id}"));
            }
        }
        for (number, agent) in self.agents.iter().enumerate() {
            let mut in_place = wals(agent, false);
            if self.is_known_to_be_up(number)
                && in_place.any(|wal| is_later(wal.identity.cluster_id))
            {
                return Some(format!("{} has a later one", agent.id));
            }
        }
        let mut backed_up = self.shut_out.scheduled_backups.keys();
        let later = backed_up.find(|other| is_later(**other))?;
        Some(format!("the store has a backup of {later}"))
    }

    pub(super) fn is_power_state_noticed(&self, agent: usize) -> bool {
        let switched_at = self.lineage.power_switched_at.get(&agent);
        switched_at.is_none_or(|at| self.tick >= at + DETECTION_TIMEOUT_TICKS)
    }

    pub(super) fn is_known_to_be_up(&self, agent: usize) -> bool {
        !self.agents[agent].is_dead && self.is_power_state_noticed(agent)
    }

    /// Checks an advised command that the operator runs: it must not be advised again and again,
    /// and a restore or reseed must use the newest data.
    pub(super) fn check_advised_command(&mut self, action: &Action) {
        if !self.lineage.is_checked {
            return;
        }
        let times = self
            .lineage
            .advised_command_counts
            .entry(action.to_string())
            .or_default();
        *times += 1;
        // These commands may be needed several times: a pod's volumes may return one after the
        // other, and each is saved and released.
        let allowed = match action {
            Action::SaveVolume { .. }
            | Action::Plan { .. }
            | Action::DiscardVolumes { .. }
            | Action::DiscardKeptData => 4,
            _ => 1,
        };
        if *times > allowed {
            self.broken = Some(format!("{action} is advised again"));
        }
        if let Some(chosen) = self.restore_source_of(action)
            && let Some(newer) = self.describe_newer_copy(chosen)
        {
            self.broken = Some(format!("{action} leads to {chosen:?}, but {newer}"));
        }
        match action {
            Action::AgentGone { host } => {
                self.lineage.abandoned_hosts.extend(self.agent_at(host))
            }
            Action::Reseed { .. } | Action::Restore { .. } => {
                self.lineage.is_restore_pending = true;
            }
            _ => {}
        }
    }

    /// Returns the cluster and the number of writes that a restore or reseed would continue from,
    /// or `None` for any other action.
    fn restore_source_of(&self, action: &Action) -> Option<(ClusterId, u64)> {
        if let Action::Restore { backup, .. } = action {
            let cluster = match backup.parse() {
                Ok(cluster) if backup != "1" => cluster,
                _ => self
                    .stored
                    .cluster()
                    .incarnation()
                    .map_or(ClusterId(0), |known| known.cluster_id),
            };
            let is_placeholder = backup == "BACKUP";
            // Advice with the placeholder `BACKUP` is only right if no readable volume has data of
            // the last cluster.
            return match self.lineage.clusters.last() {
                Some(last) if is_placeholder => {
                    Some((*last, self.scheduled_backup_writes(*last)))
                }
                _ => Some((cluster, self.best_backup_writes(cluster))),
            };
        }
        let (event, _) = command_for(action)?
            .validate(&self.model, String::new())
            .ok()?;
        let mut model = self.model.clone();
        model.apply(event, self.now);
        let restore = model
            .state
            .restore()
            .filter(|_| matches!(action, Action::Reseed { .. }))?;
        let MemberData { slot, identity } = restore.member()?;
        let pod = model.state.slots().name_of(slot)?;
        let volume = model.state.slots()[pod].placement()?.reservation_id.clone();
        let held = self
            .agents
            .iter()
            .find_map(|agent| agent.reserved.get(&volume))?;
        let disk = held.volumes.values().next()?;
        let is_source_wal = |wal: &&Wal| {
            [wal.identity.member_id, MemberId(0)].contains(&identity.member_id)
        };
        let wal = disk.wal.iter().chain(&disk.kept).find(is_source_wal)?;
        Some((wal.identity.cluster_id, wal.log))
    }

    /// Describes a copy of the data that has writes which the chosen copy lacks, or returns `None`
    /// if there is none. A copy counts if it can be read, or if the operator has not given up on
    /// its host.
    fn describe_newer_copy(&self, (cluster, log): (ClusterId, u64)) -> Option<String> {
        let is_newer = |other: ClusterId, writes: u64| {
            self.lineage.is_later(other, cluster) || other == cluster && writes > log
        };
        for (number, agent) in self.agents.iter().enumerate() {
            let is_relevant = if agent.is_dead {
                self.is_host_awaited(number)
            } else {
                self.is_power_state_noticed(number)
            };
            // Ignore a learner's data, because no command can start a cluster from it. A restore
            // has to save it, which `check_deleted_wal` verifies.
            let is_learner = |wal: &&Wal| {
                self.stored.slots().values().any(|slot| {
                    matches!(slot.membership(), Membership::Learner(learner) if learner.member_id == wal.identity.member_id)
                })
            };
            let mut voter_wals = wals(agent, true).filter(|wal| !is_learner(wal));
            if is_relevant
                && voter_wals
                    .any(|wal| wal.term > 1 && is_newer(wal.identity.cluster_id, wal.log))
            {
                return Some(format!("{} has newer data", agent.id));
            }
        }
        let mut backups = self.shut_out.scheduled_backups.iter();
        let (other, _) = backups.find(|(other, end)| is_newer(**other, end.index))?;
        Some(format!("the backup of {other} is newer"))
    }

    /// Whether the scheduler should wait for this dead host: it can know of a voter's volume there,
    /// and the operator has not given up on the host.
    fn is_host_awaited(&self, agent: usize) -> bool {
        let is_voter = |wal: &Wal| {
            let cluster = self.etcd.clusters.get(&wal.identity.cluster_id);
            let member =
                cluster.and_then(|cluster| cluster.members.get(&wal.identity.member_id));
            member.is_some_and(|member| !member.is_learner)
        };
        // A scheduler that has lost its state knows only the hosts on which the master lists a
        // task.
        let is_known = !self.lineage.is_state_lost
            || self.tasks.values().any(|task| task.agent == agent);
        is_known
            && !self.lineage.abandoned_hosts.contains(&agent)
            && wals(&self.agents[agent], true).any(is_voter)
    }

    /// Forgets the WAL reports that are not in the persisted state, as a crash of the scheduler
    /// does.
    pub(super) fn forget_unstored_reports(&mut self) {
        let copies = || {
            self.stored
                .volumes()
                .flat_map(|volume| &volume.contents().copies)
                .filter_map(|copy| copy.found)
        };
        self.lineage.reported_wal_ends.retain(|member, end| {
            copies().any(|kept| (kept.owner.member_id, kept.log_end) == (*member, *end))
        });
    }

    /// Checks two choices in the state `next`: a new learner is not added on a host that is off,
    /// and a rollback starts from the newest reported data.
    pub(super) fn check_learner_and_rollback_choices(
        &mut self,
        next: &PersistedState,
    ) -> Result<(), String> {
        for (pod, slot) in next.slots().iter() {
            let before = self.stored.slots().get(pod).map(|slot| slot.membership());
            let is_new = matches!(slot.membership(), Membership::Adding { .. })
                && before == Some(&Membership::Absent);
            let agent = slot
                .placement()
                .and_then(|placement| self.agent_number(&placement.agent_id));
            if let Some(agent) = agent.filter(|_| is_new)
                && self.agents[agent].is_dead
                && self.is_power_state_noticed(agent)
                && self.model.observed.agents.is_some()
            {
                return Err(format!("{pod} becomes the learner, and its host is off"));
            }
        }

        let is_rollback = |state: &PersistedState| {
            let restore = state.restore();
            restore.is_some_and(|restore| restore.what == "the data from before")
        };
        let Some(restore) = next
            .restore()
            .filter(|_| is_rollback(next) && !is_rollback(&self.stored))
        else {
            return Ok(());
        };
        let reported = |source: &MemberData| {
            let end = self
                .lineage
                .reported_wal_ends
                .get(&source.identity.member_id)?;
            Some((end.term, end.index))
        };
        let newest = restore.rollback_sources.iter().filter_map(reported).max();
        match restore.member().as_ref().and_then(reported) {
            Some(chosen) if Some(chosen) < newest => Err(format!(
                "the rollback starts from {chosen:?}, and a member has reported {newest:?}"
            )),
            _ => Ok(()),
        }
    }
}

pub(super) fn wals(agent: &Agent, with_set_aside: bool) -> impl Iterator<Item = &Wal> {
    let disks = agent
        .reserved
        .values()
        .flat_map(|held| held.volumes.values());
    disks.flat_map(move |disk| {
        disk.wal
            .iter()
            .chain(disk.kept.iter().filter(move |_| with_set_aside))
    })
}
