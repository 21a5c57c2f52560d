//! Simulates faults that neither Mesos nor a member's client port shows, and the executors' health
//! reports about them.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::health::{HealthReport, LinkState, PeerLinks, REPORT_INTERVAL};
use etcd_launch::{FORMAT, MemberId, SlotName, TlsStage};
use etcd_planner::Event;
use etcd_planner::commands::validation::Command;
use etcd_planner::model::event::TaskStatus;
use etcd_planner::model::offer::{ReservationId, TaskId, VolumeId};
use etcd_planner::model::state::{MembersPhase, ReplaceLocation, ReplaceOptions};

use super::sources::Source;
use super::{TaskPhase, World};
use crate::etcd::{Disk, FirewallRule, Member};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum HiddenFault {
    /// The volume is an empty mount point, or is missing in the agent's offers.
    Unmounted,
    Damaged,
    /// The database is deleted under a running member.
    Deleted,
    ReadOnly,
    BlockedLink,
    Hang,
    AddedByHand,
    RemovedByHand,
    /// A member's pre-issued certificate expires.
    ExpiredCertificate,
    /// An update adds a flag with which etcd starts, but hangs and takes no part in the cluster.
    LockingFlag,
    /// A pod is replaced, and all spare agents have a closed peer port.
    ClosedSparePorts,
    /// A source of observations, such as the probes, stops reporting.
    SilentSource,
    /// A source of observations keeps repeating a stale value.
    RepeatingSource,
    /// A member keeps running, but stops applying Raft entries.
    AppliesNothing,
    FullDatabase,
}

use HiddenFault::{
    AddedByHand, AppliesNothing, BlockedLink, ClosedSparePorts, Damaged, Deleted,
    ExpiredCertificate, FullDatabase, Hang, LockingFlag, ReadOnly, RemovedByHand,
    RepeatingSource, SilentSource, Unmounted,
};

pub(super) const DETECTION_TIMEOUT_TICKS: u64 = 15;

const MAX_STUCK_TICKS: u64 = 300;

/// The heartbeat interval, in ms, that stands for the bad flag of [`LockingFlag`] in the
/// simulation.
pub(super) const BAD_FLAG_HEARTBEAT_MS: u64 = 15;

impl HiddenFault {
    pub(crate) const VOLUME_FAULTS: [Self; 4] = [Unmounted, Damaged, Deleted, ReadOnly];
    pub(crate) const MEMBER_FAULTS: [Self; 4] =
        [BlockedLink, Hang, AddedByHand, RemovedByHand];
    pub(crate) const CONFIGURATION_FAULTS: [Self; 3] =
        [ExpiredCertificate, LockingFlag, ClosedSparePorts];
    /// Faults that mostly have no dedicated status check. `Hang` is included so that a silent or
    /// repeating source of observations has a real fault to miss.
    pub(crate) const WITHOUT_OWN_CHECK: [Self; 5] = [
        SilentSource,
        RepeatingSource,
        AppliesNothing,
        Hang,
        FullDatabase,
    ];
    pub(crate) const ALL: [Self; 8] = [
        Unmounted,
        Damaged,
        Deleted,
        ReadOnly,
        BlockedLink,
        Hang,
        AddedByHand,
        RemovedByHand,
    ];
}

#[derive(Default)]
pub(super) struct HiddenFaults {
    pub(super) unmounted: BTreeMap<ReservationId, (VolumeId, Disk)>,
    /// The volumes that have been reported to the scheduler as read-only.
    pub(super) reported_read_only: BTreeSet<ReservationId>,
    /// The agents whose certificates have expired.
    pub(super) agents_with_expired_certificate: BTreeSet<usize>,
    pub(super) stalled_until: u64,
    pub(super) injected_at: Option<u64>,
    pub(super) unblocked_at: Option<u64>,
    is_report_requested: bool,
    reported_links: BTreeMap<TaskId, PeerLinks>,
}

impl HiddenFaults {
    /// Whether the scheduler has had time to notice the last injected fault, the last reopened peer
    /// link, and a member's start at `started_at`.
    pub(super) fn has_had_time_to_notice(
        &self,
        started_at: Option<u64>,
        tick: u64,
    ) -> bool {
        let last = self
            .injected_at
            .max(self.unblocked_at)
            .max(started_at)
            .unwrap_or(0);
        tick > last.max(self.stalled_until) + DETECTION_TIMEOUT_TICKS
    }
}

impl World {
    /// Whether the scheduler's process is currently stalled.
    pub(super) fn is_stalled(&self) -> bool {
        self.tick < self.hidden.stalled_until
    }

    pub(super) fn inject_hidden_faults(&mut self) {
        // Forget an unmounted disk once a new member uses its empty mount point, or its reservation
        // is gone.
        let alive = self.agents.iter().filter(|agent| !agent.is_dead);
        self.hidden.unmounted.retain(|id, _| {
            let held = alive.clone().find_map(|agent| agent.reserved.get(id));
            held.is_some_and(|held| {
                held.volumes.values().all(|disk| disk.guard.is_none())
            })
        });
        // An unmounted disk may be mounted again after its pod has moved away.
        for volume in self.stored.left_volumes() {
            let id = volume.id();
            if let Some(held) = self
                .agents
                .iter_mut()
                .find_map(|agent| agent.reserved.get_mut(id))
                && self.stored.unread_volumes().contains(id)
            {
                held.volumes.extend(self.hidden.unmounted.remove(id));
            }
        }
        for task in self.tasks.values().filter(|task| {
            task.spec.tuning.heartbeat_interval_ms == BAD_FLAG_HEARTBEAT_MS
        }) {
            let identity = &task.spec.identity;
            let cluster = self.etcd.clusters.get_mut(&identity.cluster_id);
            if let Some(member) =
                cluster.and_then(|cluster| cluster.members.get_mut(&identity.member_id))
            {
                member.hangs = member.running.is_some();
            }
        }
        // No stop is allowed while a majority applies no entries, so no remedy could fix
        // `AppliesNothing`. It therefore also ends by itself.
        if self.tick.is_multiple_of(MAX_STUCK_TICKS) {
            let clusters = self.etcd.clusters.values_mut();
            clusters
                .flat_map(|cluster| cluster.members.values_mut())
                .for_each(|member| member.is_stuck_at = None);
        }
        if !self.faulty() {
            return;
        }
        self.maybe_stall_scheduler();
        if self.faults.restarts > 0 && self.chance.once_in(self.faults.restarts) {
            let pod = SlotName::of(
                self.chance
                    .below(self.model.target.members.into())
                    .try_into()
                    .unwrap(),
            );
            let validated =
                Command::RestartPod { pod }.validate(&self.model, String::new());
            self.inbox.extend(validated.map(|(event, _)| event));
        }
        if self.faults.blocked_schemes {
            self.switch_tls_against_a_firewall();
        }
        // Inject nothing until the cluster has formed and any restore has ended. Until then, it has
        // at most one copy of its data.
        let is_settled = self.stored.cluster().is_formed()
            && !self
                .stored
                .restore()
                .is_some_and(|restore| restore.is_under_way());
        if self.faults.hidden == 0
            || !is_settled
            || !self.chance.once_in(self.faults.hidden)
        {
            return;
        }
        let fault = self.faults.kinds[self.pick(self.faults.kinds.len() as u64)];
        let running = self
            .tasks
            .iter()
            .filter(|(_, task)| matches!(task.phase, TaskPhase::Up { .. }));
        let mut running: Vec<TaskId> = running.map(|(id, _)| id.clone()).collect();
        for _ in 0..[1, 1, 2, 5][self.pick(4)].min(running.len()) {
            let task = running.swap_remove(self.pick(running.len() as u64));
            self.note(|| format!("{fault:?}: {task}"));
            self.inject_hidden_fault(fault, &task);
            self.hidden.injected_at = Some(self.tick);
        }
    }

    /// Stalls the scheduler at random, more often while the members of a restore start. In that
    /// case, the impatient operator requests another restore during the stall.
    fn maybe_stall_scheduler(&mut self) {
        if self.faults.stalls == 0 || self.is_stalled() {
            return;
        }
        let is_restoring = self.faults.restores > 0
            && self.stored.cluster().phase() == MembersPhase::Forming;
        if self
            .chance
            .once_in(if is_restoring { 4 } else { self.faults.stalls })
        {
            let until = self.tick + 5 + self.chance.below(60);
            self.note(|| format!("the scheduler stalls until {until}"));
            self.hidden.stalled_until = until;
            if is_restoring {
                self.restore_a_backup();
            }
        }
    }

    fn switch_tls_against_a_firewall(&mut self) {
        let cluster = self.formed.first().map(|id| &self.etcd.clusters[id]);
        if cluster.is_some_and(|cluster| cluster.leader.is_none()) {
            self.broken = Some("the switch of TLS has cost the quorum".into());
        }
        if !self.is_converged() || !self.chance.once_in(10) {
            return;
        }
        let scheme = Some(if self.model.target.tls == TlsStage::On {
            "http"
        } else {
            "https"
        });
        let agent = self.pick(self.agents.len() as u64);
        let to = self.chance.once_in(3).then(|| self.url_host_part(agent));
        self.etcd.blocks =
            Vec::from_iter(self.chance.once_in(2).then_some(FirewallRule {
                from: None,
                to,
                scheme,
            }));
        self.set_tls();
    }

    /// Returns `//ADDRESS:`, by which a firewall rule matches the URLs of this agent.
    pub(super) fn url_host_part(&self, agent: usize) -> String {
        format!("//{}:", self.agents[agent].address)
    }

    fn inject_hidden_fault(&mut self, fault: HiddenFault, id: &TaskId) {
        let task = &self.tasks[id];
        let (agent, identity, placement) = (
            task.agent,
            task.spec.identity.clone(),
            task.placement.clone(),
        );
        // Skip a member that has been removed, because it is about to exit.
        if !self.etcd.clusters[&identity.cluster_id]
            .members
            .contains_key(&identity.member_id)
        {
            return;
        }
        match fault {
            Unmounted => {
                let volumes = &mut self.agents[agent]
                    .reserved
                    .get_mut(&placement.reservation_id)
                    .unwrap()
                    .volumes;
                let disk = volumes.remove(&placement.volume_id).unwrap();
                if !self.chance.once_in(4) {
                    volumes.insert(placement.volume_id.clone(), Disk::default());
                }
                // One in four unmounted disks never returns.
                if !self.chance.once_in(4) {
                    self.hidden
                        .unmounted
                        .insert(placement.reservation_id, (placement.volume_id, disk));
                }
            }
            Damaged | Deleted => self
                .disk_of(id)
                .unwrap()
                .wal
                .iter_mut()
                .for_each(|wal| wal.is_damaged = true),
            ReadOnly => self.disk_of(id).unwrap().is_read_only = true,
            BlockedLink => {
                let other = self.pick(self.agents.len() as u64);
                let (from, to) = (
                    self.chance.once_in(2).then(|| self.url_host_part(other)),
                    Some(self.url_host_part(agent)),
                );
                if self.chance.once_in(2) {
                    self.etcd.blocks.push(FirewallRule {
                        from: to.clone(),
                        to: from.clone(),
                        scheme: None,
                    });
                }
                self.etcd.blocks.push(FirewallRule {
                    from,
                    to,
                    scheme: None,
                });
            }
            Hang => {
                let cluster = self.etcd.clusters.get_mut(&identity.cluster_id).unwrap();
                cluster
                    .members
                    .entry(identity.member_id)
                    .and_modify(|member| member.hangs = true);
            }
            AppliesNothing => {
                let cluster = self.etcd.clusters.get_mut(&identity.cluster_id).unwrap();
                let member = cluster.members.get_mut(&identity.member_id).unwrap();
                member.is_stuck_at = member.is_stuck_at.or(member.running);
            }
            FullDatabase => {
                let quota = self.model.target.tuning.quota_backend_bytes;
                self.etcd
                    .clusters
                    .get_mut(&identity.cluster_id)
                    .unwrap()
                    .fill_quota(quota);
            }
            SilentSource | RepeatingSource => {
                self.break_a_source(agent, fault == RepeatingSource)
            }
            ExpiredCertificate => {
                self.hidden.agents_with_expired_certificate.insert(agent);
            }
            LockingFlag if self.is_converged() => {
                self.set_target(self.model.target.members, BAD_FLAG_HEARTBEAT_MS)
            }
            ClosedSparePorts if self.is_converged() => {
                self.replace_against_a_firewall(self.tasks[id].spec.pod)
            }
            LockingFlag | ClosedSparePorts => {}
            AddedByHand => self.add_by_hand(),
            RemovedByHand => drop(self.remove_by_hand(identity.member_id)),
        }
        if matches!(fault, Unmounted | Damaged | ReadOnly) {
            self.etcd.stop(&identity);
            self.crash_again(id).unwrap();
        }
    }

    fn replace_against_a_firewall(&mut self, pod: SlotName) {
        for spare in 0..self.agents.len() {
            if self.tasks.values().all(|task| task.agent != spare) {
                self.etcd.blocks.push(FirewallRule {
                    from: None,
                    to: Some(self.url_host_part(spare)),
                    scheme: None,
                });
            }
        }
        let how = ReplaceOptions {
            place: ReplaceLocation::Elsewhere,
            force: false,
        };
        self.inbox
            .push(Command::ReplacePod { pod, how }.by("alice"));
    }

    /// Simulates `update cancel`. Returns whether there was a change to roll back.
    pub(super) fn cancel_update(&mut self) -> bool {
        let is_locking =
            self.model.target.tuning.heartbeat_interval_ms == BAD_FLAG_HEARTBEAT_MS;
        if is_locking {
            self.set_target(self.model.target.members, 100);
        } else if self.faults.blocked_schemes {
            self.set_tls();
        }
        is_locking || self.faults.blocked_schemes
    }

    pub(super) fn has_expired_certificate(&self) -> bool {
        let members = self
            .model
            .state
            .slots()
            .values()
            .filter(|slot| slot.membership().has_vote());
        let mut tasks =
            members.filter_map(|slot| self.tasks.get(&slot.running()?.task_id));
        tasks.any(|task| {
            self.hidden
                .agents_with_expired_certificate
                .contains(&task.agent)
        })
    }

    /// Simulates `etcdctl member add` for a member that is never started. etcd accepts the addition
    /// only if all members are connected.
    fn add_by_hand(&mut self) {
        let (id, is_learner) = (MemberId(self.chance.next()), self.chance.once_in(4));
        let _ = self.with_quorum(|cluster| {
            if cluster
                .members
                .values()
                .all(|member| member.serving && !member.hangs && !member.is_cut_off)
            {
                cluster
                    .members
                    .insert(id, Member::new(Member::MANUAL_MEMBER_URL, "", is_learner));
            }
            Ok(())
        });
    }

    /// Mounts or repairs the volumes of an agent, as far as they still exist.
    pub(super) fn repair_volumes(&mut self, agent: usize) {
        for (id, held) in &mut self.agents[agent].reserved {
            held.volumes.extend(self.hidden.unmounted.remove(id));
            held.volumes
                .values_mut()
                .for_each(|disk| disk.is_read_only = false);
            self.hidden.reported_read_only.remove(id);
        }
    }

    pub(super) fn record_read_only_report(&mut self, status: &TaskStatus) {
        let fault = status.report.as_ref().and_then(|report| report.fault);
        if fault == Some(etcd_launch::fault::Fault::UnwritableVolume) {
            let mut slots = self.model.state.slots().values();
            let slot = slots.find(|slot| {
                slot.running()
                    .is_some_and(|launch| launch.task_id == status.task_id)
            });
            self.hidden.reported_read_only.extend(
                slot.and_then(|slot| Some(slot.placement()?.reservation_id.clone())),
            );
        }
    }

    /// Whether the cluster has a fault that its client ports do not show.
    pub(super) fn has_hidden_fault(&self) -> bool {
        let Some(cluster) = self
            .formed
            .first()
            .and_then(|id| self.etcd.clusters.get(id))
            .filter(|_| self.follows_status())
        else {
            return false;
        };
        let members = || cluster.members.iter();
        let is_reachable_by_all = |(id, to)| {
            members()
                .all(|(other, from)| other == id || from.can_dial(to, &self.etcd.blocks))
        };
        let mut reserved = self
            .agents
            .iter()
            .filter(|agent| !agent.is_dead)
            .flat_map(|agent| agent.reserved.keys());
        let needs_operator = |id| {
            self.stored
                .volume(id)
                .is_some_and(|volume| volume.is_unwritable())
                || self.stored.unread_volumes().contains(id)
        };
        !members().all(is_reachable_by_all)
            || cluster.space.alarm.is_some()
            || self.sources.fault.is_some()
            || reserved.any(needs_operator)
            || self.tasks.keys().any(|id| self.runs_on_deleted_data(id))
    }

    pub(super) fn runs_on_deleted_data(&self, id: &TaskId) -> bool {
        let task = &self.tasks[id];
        let held = self.agents[task.agent]
            .reserved
            .get(&task.placement.reservation_id);
        let wal = held
            .and_then(|held| held.volumes.get(&task.placement.volume_id)?.wal.as_ref());
        wal.map_or_else(
            || self.links_of(id).is_some(),
            |wal| {
                (wal.is_damaged || wal.identity != task.spec.identity)
                    && matches!(task.phase, TaskPhase::Up { .. })
            },
        )
    }

    /// Returns the state of the peer links as the task's executor reads it from etcd's log, or
    /// `None` if etcd is not running. A hanging etcd logs nothing, so its last report stays.
    fn links_of(&self, id: &TaskId) -> Option<PeerLinks> {
        let identity = &self.tasks[id].spec.identity;
        let members = &self.etcd.clusters.get(&identity.cluster_id)?.members;
        let member = members
            .get(&identity.member_id)
            .filter(|member| member.running.is_some())?;
        if member.hangs {
            return self.hidden.reported_links.get(id).cloned();
        }
        let others = members
            .iter()
            .filter(|(other, _)| **other != identity.member_id);
        let outgoing = others.map(|(id, other)| {
            (
                *id,
                if member.can_dial(other, &self.etcd.blocks) {
                    LinkState::Up
                } else {
                    LinkState::Down("i/o timeout".into())
                },
            )
        });
        Some(PeerLinks {
            outgoing: outgoing.collect(),
            rejected: None,
        })
    }

    /// Makes all executors send a health report, which the scheduler requests after it has
    /// subscribed to Mesos.
    pub(super) fn request_health_reports(&mut self) {
        self.hidden.is_report_requested = true;
    }

    pub(super) fn report_health(&mut self) {
        let is_requested = std::mem::take(&mut self.hidden.is_report_requested);
        for (id, task) in &self.tasks {
            let links = self.links_of(id).unwrap_or_default();
            if self.hidden.reported_links.get(id) == Some(&links)
                && !is_requested
                && !self.tick.is_multiple_of(REPORT_INTERVAL.as_secs())
            {
                continue;
            }
            self.hidden.reported_links.insert(id.clone(), links.clone());
            if self.connected && self.hears_executor(task.agent) {
                let mut diagnostics = etcd_launch::health::Diagnostics::default();
                let serving_since = self.view.serving_since.get(id);
                diagnostics.serving_for_ms =
                    serving_since.map(|since| (self.tick - since) * 1000);
                let report = Event::HealthReported(HealthReport {
                    format: FORMAT,
                    pod: task.spec.pod,
                    generation: task.spec.generation,
                    links,
                    is_data_deleted: self.runs_on_deleted_data(id),
                    diagnostics,
                });
                self.inbox.extend(self.sources.deliver(
                    Source::Executor,
                    task.agent,
                    report,
                ));
            }
        }
    }
}
