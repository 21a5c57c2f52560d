//! What task statuses, and failures of agents and executors, change in the model.

use etcd_config::Megabytes;
use etcd_launch::{Phase, Refusal, SlotName};

use super::Model;
use crate::changes::agents;
use crate::changes::volumes::readers;
use crate::health::history;
use crate::members::ended_launches::FAILURE_RESET_PERIOD;
use crate::members::reached;
use crate::model::address;
use crate::model::event::{TaskStatus, TaskVerdict};
use crate::model::observed::{TaskEnd, TaskSeen, TaskState, VolumeSeen};
use crate::model::offer::{
    AgentFacts, AgentId, Attributes, Domain, ExecutorId, Hostname, Offer, TaskId,
};
use crate::model::state::{
    EndKind, Launch, LaunchEnd, Placement, PlacementStage, Slot, VolumeFault,
};
use crate::model::target::Network;
use crate::model::time::Timestamp;

/// An agent, as it is now.
struct Host {
    id: AgentId,
    name: Hostname,
    address: String,
    attributes: Attributes,
    domain: Option<Domain>,
}

impl From<&Offer> for Host {
    fn from(offer: &Offer) -> Self {
        Host {
            id: offer.agent_id.clone(),
            name: offer.hostname.clone(),
            address: offer.address.clone(),
            attributes: offer.attributes.clone(),
            domain: offer.domain.clone(),
        }
    }
}

impl From<&AgentFacts> for Host {
    fn from(agent: &AgentFacts) -> Self {
        let address = agent.address.rsplit_once(':').map(|(address, _)| address);
        Host {
            id: agent.id.clone(),
            name: agent.hostname.clone(),
            address: address::member_host(
                address.unwrap_or(&agent.address),
                &agent.attributes,
            ),
            attributes: agent.attributes.clone(),
            domain: agent.domain.clone(),
        }
    }
}

impl Host {
    /// Brings a place here. Whether its agent had another id.
    fn has(self, placement: &mut Placement) -> bool {
        let is_another = placement.agent_id != self.id;
        placement.hostname = self.name;
        if is_another {
            placement.agent_id = self.id;
            placement.attributes = self.attributes;
            placement.domain = self.domain;
        }
        // On a virtual network, members have addresses of their own.
        if matches!(placement.network, None | Some(Network::Host)) {
            placement.address = self.address;
        }
        is_another
    }
}

impl Model {
    pub(super) fn apply_status(&mut self, status: TaskStatus, now: Timestamp) {
        if matches!(status.verdict, TaskVerdict::Over(_)) {
            self.inventory.task_list.remove_ended_task(&status.task_id);
        }
        if readers::record_status(self, &status) {
            return;
        }
        let verification = self.observed.verification.as_ref();
        if verification.is_some_and(|it| it.task_id == status.task_id) {
            if matches!(status.verdict, TaskVerdict::Over(_)) {
                self.observed.verification = None;
            }
            return;
        }
        let Some(pod) = self.pod_of_live_launch(&status.task_id) else {
            if status.verdict == TaskVerdict::Over(TaskEnd::GoneByOperator) {
                self.note_agent_given_up(&status.task_id);
            }
            self.note_stray(status);
            return;
        };
        match status.verdict {
            TaskVerdict::Alive(state) => self.note_alive(pod, state, status, now),
            TaskVerdict::Over(end) => self.note_over(pod, end, &status, now),
        }
    }

    /// A host can return with another address, another name, and, if its agent has lost its state, another
    /// id. It still has its reservations and volumes, so pods keep their places there.
    ///
    /// The agent with the old id never returns, and its tasks are over. If an executor is
    /// left, it stops etcd as soon as the new agent refuses it. Until then its ports are in
    /// use, and no other etcd starts on the volume.
    pub(super) fn follow_agents(&mut self, offers: &[Offer], now: Timestamp) {
        let agents = self.observed.agents.clone();
        let is_known = |id: &AgentId| {
            let agents = agents.as_ref();
            agents.is_none_or(|agents| agents.contains_key(id))
        };
        self.follow(now, |placement, _| {
            let found = offers.iter().find(|offer| {
                // Without its volume, it could also be a second agent on the same host.
                placement.is_in(offer)
                    || offer.agent_id != placement.agent_id
                        && offer.address == placement.address
                        && !is_known(&placement.agent_id)
            });
            found.map(Host::from)
        });
    }

    /// The same by the master's list. It shows places while no offers are wanted, and for some time an
    /// agent that has left beside the one that it has become.
    pub(super) fn follow_listed_agents(&mut self, now: Timestamp) {
        let Some(agents) = self.observed.agents.clone() else {
            return;
        };
        self.follow(now, |placement, is_reached| {
            let has_place = |agent: &&AgentFacts| {
                let mut ids = agent.reservations.keys().map(|of| of.id.as_ref());
                ids.any(|id| id == Some(&placement.reservation_id))
            };
            let own = agents.get(&placement.agent_id);
            let mut others = agents.values().filter(has_place);
            let found = match own {
                Some(_) => own.filter(has_place),
                None if is_reached => None,
                None => others.next(),
            };
            found
                .filter(|agent| !agent.address.is_empty())
                .map(Host::from)
        });
    }

    /// Brings places to where their agents are. `find` also hears whether Mesos reaches the pod's task.
    fn follow(
        &mut self,
        now: Timestamp,
        find: impl Fn(&Placement, bool) -> Option<Host>,
    ) {
        for old in self.state.left_volumes_mut() {
            if let Some(host) = find(old.placement(), false) {
                host.has(old.placement_mut());
            }
        }
        let mut ended = Vec::new();
        let states = self.seen_by_slot(|seen| Some(seen.task.as_ref()?.state));
        for slot in self.state.slots_mut().values_mut() {
            let is_out_of_reach = states
                .get(&slot.name())
                .is_some_and(|it| it.is_out_of_reach());
            let is_reached = slot.runs() && !is_out_of_reach;
            let Some(placement) = slot.placement_mut() else {
                continue;
            };
            if find(placement, is_reached).is_some_and(|host| host.has(placement))
                && let Some(launch) = slot.running()
            {
                ended.push(TaskStatus {
                    task_id: launch.task_id.clone(),
                    agent_id: Some(launch.agent_id.clone()),
                    verdict: TaskVerdict::Over(TaskEnd::Gone),
                    words: "the agent has returned with another id".to_owned(),
                    report: None,
                });
            }
        }
        for status in ended {
            self.apply_status(status, now);
        }
    }

    /// An operator has said that some hosts never come back. Once Mesos does not reach their tasks,
    /// these are over. If one comes back, it is killed.
    pub(super) fn give_up_fenced(&mut self, now: Timestamp) {
        let (mut lost, mut left) = (Vec::new(), Vec::new());
        for (index, slot) in self.state.slots().iter() {
            let is_gone = agents::can_abandon_member(self, index);
            match slot.running() {
                Some(launch) if is_gone && self.is_unreachable(index) => {
                    lost.push(TaskStatus {
                        task_id: launch.task_id.clone(),
                        agent_id: Some(launch.agent_id.clone()),
                        verdict: TaskVerdict::Over(TaskEnd::GoneByOperator),
                        words: "an operator has fenced it".to_owned(),
                        report: None,
                    });
                }
                None if is_gone && !self.lists_agent_of(slot) => left.push(index),
                _ => {}
            }
        }
        for status in lost {
            self.apply_status(status, now);
        }
        for index in left {
            let slot = self.state.slots_mut().get_mut(index);
            if let Some(placement) = slot.and_then(|slot| slot.placement_mut()) {
                placement.stage = PlacementStage::GivenUp;
            }
        }
    }

    /// Whether the master still lists the agent of a pod's place.
    fn lists_agent_of(&self, slot: &Slot) -> bool {
        let (agents, placement) = (&self.observed.agents, slot.placement());
        let listed = agents.as_ref().zip(placement.as_ref());
        listed.is_some_and(|(agents, place)| agents.contains_key(&place.agent_id))
    }

    /// After an agent or executor has failed, asks the master at once about its tasks.
    /// Mesos sends their statuses only once, so they can be lost.
    pub(super) fn doubt_tasks(
        &mut self,
        agent_id: &AgentId,
        executor_id: Option<&ExecutorId>,
    ) {
        let launches = self.state.slots().values().filter_map(Slot::running);
        let doubted: Vec<TaskId> = launches
            .filter(|launch| launch.agent_id == *agent_id)
            .filter(|launch| executor_id.is_none_or(|id| *id == launch.executor_id))
            .map(|launch| launch.task_id.clone())
            .collect();
        if doubted.is_empty() {
            return;
        }
        self.observed.doubted_tasks.extend(doubted);
        self.observed.reconcile_again();
    }

    /// The pod whose newest launch has this task, if the launch has not ended.
    fn pod_of_live_launch(&self, task_id: &TaskId) -> Option<SlotName> {
        let mut slots = self.state.slots().iter();
        let is_its =
            |slot: &Slot| slot.running().is_some_and(|it| it.task_id == *task_id);
        slots.find(|(_, slot)| is_its(slot)).map(|(index, _)| index)
    }

    /// The master has answered about a placement that its agent is gone for good.
    fn note_agent_given_up(&mut self, inquiry: &TaskId) {
        for slot in self.state.slots_mut().values_mut() {
            if let Some(placement) = slot.placement_mut()
                && placement.inquiry() == *inquiry
            {
                placement.stage = PlacementStage::GivenUp;
            }
        }
    }

    /// Records a task that no pod needs. If it is alive, it is killed, since it holds
    /// resources and perhaps a volume.
    fn note_stray(&mut self, status: TaskStatus) {
        match (status.verdict, status.agent_id) {
            (TaskVerdict::Alive(state), agent_id) if !state.is_out_of_reach() => {
                let strays = &mut self.observed.stray_tasks;
                if !strays.contains_key(&status.task_id) {
                    self.inventory.task_list.mark_outdated(self.clock);
                }
                strays.extend(agent_id.map(|agent_id| (status.task_id, agent_id)));
            }
            _ => {
                self.observed.stray_tasks.remove(&status.task_id);
                self.observed.kills.remove(&status.task_id);
            }
        }
    }

    fn note_alive(
        &mut self,
        index: SlotName,
        state: TaskState,
        status: TaskStatus,
        now: Timestamp,
    ) {
        let epoch = self.session().map_or(0, |session| session.epoch);
        let before = self
            .seen(index)
            .task
            .as_ref()
            .and_then(|it| it.report.clone());
        let report = status.report.filter(|report| {
            report.pod.current() == index.current()
                && self.state.is_current_executor(index, report.generation)
        });
        let Some(slot) = self.state.slots_mut().get_mut(index) else {
            return;
        };
        if !state.is_out_of_reach() {
            slot.confirm_launch();
        }
        if let Some(placement) = slot.placement_mut() {
            // A task runs on the place, so Mesos has granted the reservation.
            if matches!(state, TaskState::Starting | TaskState::Running) {
                placement.stage = PlacementStage::Confirmed;
            }
        }
        let phase = report.as_ref().map(|report| &report.phase);
        let new_phase = phase.filter(|_| report != before).cloned();
        // Mesos repeats statuses without the executor's data.
        let report = report.or(before);
        let phase = report.as_ref().map(|report| &report.phase);
        if let Some(
            Phase::EtcdStarted | Phase::Answering { .. } | Phase::Crashed { .. },
        ) = phase
        {
            slot.record_started();
        }
        // Only etcd itself finds some damage.
        let is_damaged = self.state.volume_fault(index) == Some(VolumeFault::Damaged);
        if matches!(phase, Some(Phase::Answering { .. }))
            || phase == Some(&Phase::EtcdStarted) && !is_damaged
        {
            self.state.set_volume_fault(index, None);
        }
        if let Some(phase) = &new_phase {
            history::record_phase(self, index, phase);
        }
        let task = TaskSeen {
            task_id: status.task_id,
            epoch,
            state,
            at: now,
            words: status.words,
            report,
        };
        self.update_seen(index, |seen| seen.task = Some(task));
    }

    /// What was seen of a pod while its task ran is outdated.
    fn forget_task(&mut self, index: SlotName, now: Timestamp) {
        // The next launch is told how far the member has come.
        reached::write_down(self, now);
        self.update_seen(index, |seen| {
            (
                seen.task,
                seen.leader_transfer_requested_at,
                seen.drain_requested_at,
            ) = (None, None, None);
            (seen.disk_space_report, seen.health_report) = (None, None);
        });
        // Offers from before say nothing about a place that was in use.
        let unseen = VolumeSeen {
            present: false,
            since: now,
            offers: 0,
            newest: now,
        };
        let id = self.state.reservation_of(index).cloned();
        self.observed.volumes_seen.extend(id.zip(Some(unseen)));
    }

    fn note_over(
        &mut self,
        index: SlotName,
        end: TaskEnd,
        status: &TaskStatus,
        now: Timestamp,
    ) {
        self.observed.kills.remove(&status.task_id);
        self.forget_task(index, now);
        let refusal = status
            .report
            .as_ref()
            .and_then(|report| match &report.phase {
                Phase::Refused(refusal)
                    if self.state.is_current_executor(index, report.generation) =>
                {
                    Some(refusal)
                }
                _ => None,
            });
        let fault = status.report.as_ref().and_then(|report| report.fault);
        if let Some(fault) =
            refusal.and_then(|refusal| VolumeFault::from_refusal(refusal, fault))
        {
            self.state.set_volume_fault(index, Some(fault));
        }
        let is_adopted = self.state.adopted_at().is_some();
        let Some(slot) = self.state.slots_mut().get_mut(index) else {
            return;
        };
        // An executor's statuses come in order, and its agent has stored the one that
        // says that etcd starts. So when the executor reports the end, the state already
        // shows whether etcd ever started. Only the master's own message that a task is
        // gone can come before that status.
        let is_masters_word = matches!(end, TaskEnd::Gone | TaskEnd::GoneByOperator);
        if is_masters_word && slot.launch().is_some_and(|launch| launch.seen) {
            slot.record_started();
        }
        // An adopted learner has started, although its volume is not noted as used.
        let place_was_used = slot.reservation_flags().was_used
            || slot.membership().enrolled().is_some_and(|it| it.started);
        let was_never_seen = is_adopted && slot.wal_high_water_mark().is_none();
        let Some(launch) = slot.launch() else {
            return;
        };
        let kind = end_kind(end, launch, refusal, place_was_used);
        let (issued, was_seen) = (launch.issued, launch.seen);
        let kind = match refusal {
            // The state was lost in the middle of a restore, and another member's data is there.
            Some(Refusal::ForeignData { .. }) if was_never_seen => EndKind::DataMissing,
            _ => kind,
        };
        slot.end_launch(LaunchEnd {
            at: now,
            kind,
            why: status.words.clone(),
        });
        if let Some(Refusal::DataBehind { reached, .. }) = refusal {
            slot.raise_wal_high_water_mark(*reached, now);
        }
        match kind {
            EndKind::Asked => slot.clear_failures(),
            // If Mesos drops a launch at once, the next one needs a back-off. A launch
            // that had run for some time needs none.
            EndKind::Gone if now.since(issued) >= FAILURE_RESET_PERIOD => {}
            // The scheduler before this one ended between storing the launch and sending it.
            EndKind::Gone
                if !was_seen && self.started.is_some_and(|started| issued < started) => {}
            EndKind::Failed
            | EndKind::PlaceUnusable
            | EndKind::TooLittleMemory { .. }
            | EndKind::DataMissing
            | EndKind::DataBehind
            | EndKind::DataDamaged
            | EndKind::Gone => {
                slot.record_failure(&status.words, now);
            }
            EndKind::AgentGivenUp => {}
        }
        history::record_task_end(self, index, kind, &status.words);
    }
}

fn end_kind(
    end: TaskEnd,
    launch: &Launch,
    refusal: Option<&Refusal>,
    place_was_used: bool,
) -> EndKind {
    match (end, refusal) {
        (TaskEnd::GoneByOperator, _) => EndKind::AgentGivenUp,
        (_, Some(Refusal::DataMissing { .. })) => EndKind::DataMissing,
        (_, Some(Refusal::DataBehind { .. })) => EndKind::DataBehind,
        (_, Some(Refusal::DataDamaged { .. })) => EndKind::DataDamaged,
        (TaskEnd::Gone, _) => EndKind::Gone,
        _ if launch.stop_asked.is_some() => EndKind::Asked,
        (TaskEnd::OutOfMemory, _) => EndKind::TooLittleMemory { needed: None },
        (_, Some(Refusal::TooLittleMemory { needed_mb })) => EndKind::TooLittleMemory {
            needed: Some(Megabytes(*needed_mb)),
        },
        // Where etcd was started there may be data. An operator may repair the disk, or end the
        // process that uses the port.
        (_, Some(Refusal::VolumeUnusable { .. } | Refusal::PortTaken { .. }))
            if !place_was_used =>
        {
            EndKind::PlaceUnusable
        }
        (TaskEnd::Failed | TaskEnd::Killed, _) => EndKind::Failed,
    }
}
