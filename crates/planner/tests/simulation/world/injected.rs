//! Determines which faults are currently present in the simulation, and which status condition must
//! report each of them.

use etcd_conditions::{Action, Code, Condition, Subject};
use etcd_launch::{MemberId, SlotName};
use etcd_planner::model::state::Slot;

use super::hidden_faults::BAD_FLAG_HEARTBEAT_MS;
use super::{TaskPhase, World};
use crate::etcd::{Cluster, Member};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InjectedFault {
    /// A fault that a condition with this code must report for the pod.
    OfPod(Code, SlotName),
    Hang(SlotName),
    /// The pod's member hangs because an update has given it a bad flag.
    LockedOut(SlotName),
    AddedByHand(MemberId),
}

impl InjectedFault {
    pub(super) fn pod(self) -> Option<SlotName> {
        match self {
            InjectedFault::OfPod(_, pod)
            | InjectedFault::Hang(pod)
            | InjectedFault::LockedOut(pod) => Some(pod),
            InjectedFault::AddedByHand(_) => None,
        }
    }

    pub(super) fn is_reported_by(self, condition: &Condition) -> bool {
        match self {
            InjectedFault::OfPod(Code::CertificateExpired, pod) => {
                condition.code == Code::CertificateExpired
                    && condition.pod().is_none_or(|subject| subject == pod)
            }
            // A launch on an unwritable volume fails before it checks the data, so `VolumeUnusable`
            // counts too.
            InjectedFault::OfPod(Code::DataMissing | Code::DataDamaged, pod)
                if condition.code == Code::VolumeUnusable =>
            {
                condition.pod() == Some(pod)
            }
            InjectedFault::OfPod(code, pod) => {
                condition.code == code && condition.pod() == Some(pod)
            }
            // A hang shows no cause from outside, so any fault of the pod counts. If all members
            // hang, that looks the same as a firewall.
            InjectedFault::Hang(pod) => {
                condition.pod() == Some(pod)
                    && (condition.is_fault() || condition.needs_operator())
                    || [Code::ShutOut, Code::CertificateExpired].contains(&condition.code)
                    // Each check may have hit a different short gap in service, which is rightly
                    // reported as flapping.
                    || condition.code == Code::Flapping && condition.pod().is_none()
            }
            InjectedFault::LockedOut(pod) => {
                let mut actions =
                    condition.remedies.iter().flat_map(|remedy| &remedy.actions);
                condition.pod() == Some(pod)
                    && actions.any(|action| *action == Action::CancelUpdate)
            }
            InjectedFault::AddedByHand(id) => {
                condition.code == Code::UnmanagedMember
                    && condition.subject == Subject::Member(id.to_string())
            }
        }
    }
}

impl World {
    pub(super) fn injected_faults(&self) -> Vec<InjectedFault> {
        let state = &self.model.state;
        let incarnation = state
            .cluster()
            .incarnation()
            .filter(|_| state.cluster().is_formed());
        let Some(cluster) =
            incarnation.and_then(|known| self.etcd.clusters.get(&known.cluster_id))
        else {
            return Vec::new();
        };
        // A member that was added by hand can only be noticed with a quorum, because only then is
        // the member list reported.
        let by_hand = cluster
            .members
            .iter()
            .filter(|(_, member)| member.is_added_by_hand() && cluster.leader.is_some());
        let mut faults: Vec<InjectedFault> = by_hand
            .map(|(id, _)| InjectedFault::AddedByHand(*id))
            .collect();
        // Ignore the faults of members that are being replaced or are leaving.
        for slot in state
            .slots()
            .values()
            .filter(|slot| !slot.is_to_be_replaced() && !slot.name().is_leaving())
        {
            faults.extend(self.faults_of(slot, cluster).unwrap_or_default());
        }
        faults
    }

    fn faults_of(&self, slot: &Slot, cluster: &Cluster) -> Option<Vec<InjectedFault>> {
        let (pod, placement) = (slot.name(), slot.placement()?);
        let member_id = slot.membership().enrolled()?.member_id;
        let member = cluster.members.get(&member_id)?;
        let agent = self
            .agents
            .iter()
            .position(|agent| agent.id == placement.agent_id)?;
        let pod_fault = |code| InjectedFault::OfPod(code, pod);
        if self.agents[agent].is_dead {
            return (!slot.reservation_flags().host_gone)
                .then(|| vec![pod_fault(Code::AgentUnreachable)]);
        }
        let launch = slot.running().filter(|launch| {
            self.tasks
                .get(&launch.task_id)
                .is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
        });
        let Some(launch) = launch else {
            let disk = self.agents[agent]
                .reserved
                .get(&placement.reservation_id)?
                .volumes
                .get(&placement.volume_id);
            let wal = disk.and_then(|disk| disk.wal.as_ref());
            let code = match wal {
                _ if disk.is_some_and(|disk| disk.is_read_only) => Code::VolumeUnusable,
                Some(wal) if wal.is_damaged => Code::DataDamaged,
                None if member.had_log => Code::DataMissing,
                _ => return None,
            };
            // Without a quorum, a learner is not launched, so no executor checks its volume.
            let is_launched = slot.paused().is_none()
                && (!member.is_learner || cluster.leader.is_some());
            // While the task is running, its executor has yet to discover the fault.
            return (is_launched && slot.running().is_none())
                .then(|| vec![pod_fault(code)]);
        };
        let mut faults = Vec::new();
        if self.runs_on_deleted_data(&launch.task_id) {
            faults.push(pod_fault(Code::DataDeleted));
        }
        if self.tasks[&launch.task_id]
            .spec
            .tuning
            .heartbeat_interval_ms
            == BAD_FLAG_HEARTBEAT_MS
        {
            faults.extend(
                (self.model.target.tuning.heartbeat_interval_ms == BAD_FLAG_HEARTBEAT_MS)
                    .then_some(InjectedFault::LockedOut(pod)),
            );
        } else if member.hangs {
            // Without a quorum, a learner would not answer anyway.
            let is_expected_to_answer =
                slot.membership().has_vote() || cluster.leader.is_some();
            faults.extend(is_expected_to_answer.then_some(InjectedFault::Hang(pod)));
        } else {
            if self.hidden.agents_with_expired_certificate.contains(&agent)
                && member.serving
            {
                faults.push(pod_fault(Code::CertificateExpired));
            }
            // A peer link counts as failed only once both members have been running for some time.
            let is_settled = |end: &Member| end.started_at + 20 <= self.tick;
            let blocks = &self.etcd.blocks;
            let cut_off = cluster.members.iter().filter(|(id, other)| {
                **id != member_id
                    && member.running.is_some()
                    && other.running.is_some()
                    && !other.hangs
                    && !other.is_learner
                    && is_settled(member)
                    && is_settled(other)
                    && !other.can_dial(member, blocks)
            });
            // A member that has never answered, and reports no broken link either, cannot be told
            // apart from a hanging member.
            let symptoms = cut_off.map(|(_, other)| {
                if member.serving || member.is_learner || !member.can_dial(other, blocks)
                {
                    pod_fault(Code::PeerLinkDown)
                } else {
                    InjectedFault::Hang(pod)
                }
            });
            faults.extend(symptoms.min());
        }
        Some(faults)
    }
}
