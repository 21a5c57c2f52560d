//! Simulates faults that affect only the scheduler's view, while every member serves its peers and
//! clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_conditions::{Action, Code, Verdict};
use etcd_launch::SlotName;
use etcd_planner::health::tolerance;
use etcd_planner::model::evidence::ClientCheckError;
use etcd_planner::model::observation::{MonotonicTime, Observation};
use etcd_planner::model::offer::TaskId;
use etcd_planner::{Event, Timestamp};

use super::World;

/// Within this many ticks, a working probe, executor or peer has reported a member's state to the
/// scheduler.
const REPORT_TIMEOUT_TICKS: u64 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewFault {
    /// The scheduler and the Mesos master cannot reach some hosts, which then return one after the
    /// other.
    Partition,
    ClientPortsBlocked,
    AgentsUnreachable,
    PacketLoss,
    /// The scheduler's process is suspended again and again.
    Pauses,
    /// The scheduler has run out of file descriptors.
    NoFiles,
    /// No probe or client check ever completes, so the scheduler's observations grow stale.
    Stale,
}

impl ViewFault {
    pub(crate) const ALL: [ViewFault; 7] = [
        Self::Partition,
        Self::ClientPortsBlocked,
        Self::AgentsUnreachable,
        Self::PacketLoss,
        Self::Pauses,
        Self::NoFiles,
        Self::Stale,
    ];
}

/// The current delays and losses of events on their way to the scheduler.
#[derive(Default)]
pub(super) struct ViewDisturbances {
    fault: Option<ViewFault>,
    pub(super) paused_since: Option<Timestamp>,
    /// For each task, the tick since which its executor has seen the member serve.
    pub(super) serving_since: BTreeMap<TaskId, u64>,
    /// The first tick at which offers reach the scheduler. The next two fields do the same for task
    /// statuses and each pod's probes.
    offers_from: u64,
    statuses_from: u64,
    probes_from: BTreeMap<SlotName, u64>,
}

impl ViewDisturbances {
    pub(super) fn lets_probes_through(&self) -> bool {
        !matches!(
            self.fault,
            Some(ViewFault::PacketLoss | ViewFault::NoFiles | ViewFault::Stale)
        )
    }
}

fn monotonic(time: Timestamp) -> MonotonicTime {
    MonotonicTime::new(time, Duration::ZERO)
}

impl World {
    /// Restarts the scheduler. Offers, task states and each member's first probe then arrive in any order.
    pub(super) fn restart_scheduler(&mut self) {
        self.crash();
        self.view.offers_from = self.tick + self.chance.below(8);
        self.view.statuses_from = self.tick + self.chance.below(8);
        for pod in self.stored.slots().names() {
            self.view
                .probes_from
                .insert(pod, self.tick + self.chance.below(8));
        }
    }

    /// Reports a pause of the scheduler's process to the model, as the event loop does when it
    /// finds that time has passed while it was not running.
    pub(super) fn report_pause(&mut self) {
        if let Some(since) = self.view.paused_since.take() {
            self.model
                .observe(Observation::Pause, monotonic(since), monotonic(self.now));
        }
    }

    /// Returns `event` if it reaches the scheduler in this tick. Otherwise queues it for later, and
    /// returns `None`.
    pub(super) fn transmit_event(&mut self, event: Event) -> Option<Event> {
        let arrives_at = match &event {
            Event::Offers(_) => self.view.offers_from,
            Event::TaskStatus(_) => self.view.statuses_from,
            _ => self.tick,
        };
        if arrives_at > self.tick {
            self.later.push((arrives_at, event));
            return None;
        }
        Some(event)
    }

    /// Applies the current fault to the result of a probe or client check. Returns `None` if the
    /// result never reaches the scheduler.
    pub(super) fn transmit_observation(
        &mut self,
        mut observation: Observation,
    ) -> Option<Observation> {
        if let Observation::Probe(pod, _) | Observation::ClientCheck(pod, _) =
            &observation
        {
            let first_tick = self.view.probes_from.get(pod);
            let is_early = first_tick.is_some_and(|from| self.tick < *from);
            if is_early || self.view.fault == Some(ViewFault::Stale) {
                return None;
            }
            self.fail_request(&mut observation);
        }
        Some(observation)
    }

    fn fail_request(&mut self, observation: &mut Observation) {
        let error = match self.view.fault {
            Some(ViewFault::PacketLoss) if self.chance.below(10) < 4 => "timeout",
            Some(ViewFault::NoFiles) => {
                let now = monotonic(self.now);
                self.model
                    .observe(Observation::HostError("no files".into()), now, now);
                "Too many open files"
            }
            _ => return,
        };
        match observation {
            Observation::Probe(_, answer) => *answer = Err(error.into()),
            Observation::ClientCheck(_, result) => {
                *result = Err(ClientCheckError::Failed(error.into()))
            }
            _ => {}
        }
    }

    /// Disturbs the scheduler's view for longer than its automatic policies wait, and checks that
    /// no member is stopped or replaced. Afterwards, if there is a spare agent, a host really dies
    /// and the service has to recover.
    pub(crate) fn run_view_fault_scenario(
        &mut self,
        fault: ViewFault,
    ) -> Result<(), String> {
        self.run_until(300, |world| {
            world.is_converged() && world.is_reported_healthy()
        })?;
        let tasks: BTreeSet<TaskId> = self.tasks.keys().cloned().collect();
        let start = self.tick;
        let end = start + 90 + self.chance.below(60);
        self.cut_off_hosts(fault, end);
        let (mut visible_since, mut is_host_problem_reported) = (BTreeMap::new(), false);
        while self.tick < end + 60 {
            self.view.fault = (self.tick < end).then_some(fault);
            if self.view.fault == Some(ViewFault::Pauses) && self.tick.is_multiple_of(20)
            {
                self.hidden.stalled_until = self.tick + 13;
            }
            self.step()?;
            let is_member_disrupted = self.stored.slots().values().any(|slot| {
                slot.is_to_be_replaced()
                    || slot.running().is_none_or(|launch| {
                        launch.stop_asked.is_some() || !tasks.contains(&launch.task_id)
                    })
            });
            if is_member_disrupted {
                return Err("a member that serves is stopped or replaced".into());
            }
            if !self.is_stalled() {
                let is_stale =
                    self.view.fault == Some(ViewFault::Stale) && self.tick > start + 10;
                is_host_problem_reported |=
                    self.check_view(&mut visible_since, is_stale)?;
            }
        }
        if !is_host_problem_reported
            && matches!(
                fault,
                ViewFault::PacketLoss | ViewFault::Pauses | ViewFault::NoFiles
            )
        {
            return Err("no condition names the scheduler's host".into());
        }
        self.run_until(120, World::is_reported_healthy)?;
        if self.agents.len() == tasks.len() {
            return Ok(());
        }
        self.kill_any_member_host();
        self.run_until(400, |world| world.is_converged())
    }

    pub(super) fn is_reported_healthy(&mut self) -> bool {
        Verdict::from_conditions(&self.conditions()) == Verdict::Healthy
    }

    /// Kills the host of a random member, and returns that member's pod.
    pub(super) fn kill_any_member_host(&mut self) -> SlotName {
        let number = self.pick(self.tasks.len() as u64);
        let task = self.tasks.values().nth(number).unwrap();
        let pod = task.spec.pod.current();
        self.kill_host(task.agent);
        pod
    }

    fn cut_off_hosts(&mut self, fault: ViewFault, end: u64) {
        let mut agents: Vec<usize> = self.tasks.values().map(|task| task.agent).collect();
        let count = agents.len() as u64;
        agents.rotate_left(self.pick(count));
        agents.truncate(1 + self.pick(count));
        for agent in agents {
            if matches!(fault, ViewFault::Partition | ViewFault::ClientPortsBlocked) {
                self.shut_out
                    .firewalled_until
                    .insert(agent, end + self.chance.below(10));
            }
            if matches!(fault, ViewFault::Partition | ViewFault::AgentsUnreachable) {
                self.agents[agent].down_until = end + self.chance.below(10);
            }
        }
    }

    /// Checks that `status` blames no member that is known to serve. Returns whether it reports a
    /// problem with the scheduler's own host.
    fn check_view(
        &mut self,
        visible_since: &mut BTreeMap<SlotName, u64>,
        is_stale: bool,
    ) -> Result<bool, String> {
        let leader = self.current_cluster().unwrap().leader;
        for task in self.tasks.values() {
            let is_reported_as_leader = Some(task.spec.identity.member_id) == leader
                && self.reaches_the_cluster();
            if self.injected_probe_error(task.agent).is_none()
                || self.hears_executor(task.agent)
                || is_reported_as_leader
            {
                visible_since.entry(task.spec.pod).or_insert(self.tick);
            } else {
                visible_since.remove(&task.spec.pod);
            }
        }
        let conditions = self.conditions();
        let is_visible = |pod| {
            visible_since
                .get(&pod)
                .is_some_and(|since| self.tick >= since + REPORT_TIMEOUT_TICKS)
        };
        // `OneZone` advises replacements to spread the members over zones, which does not blame a
        // member.
        for condition in conditions
            .iter()
            .filter(|condition| condition.code != Code::OneZone)
        {
            let mut actions =
                condition.remedies.iter().flat_map(|remedy| &remedy.actions);
            let advises_replacement = actions.any(|action| matches!(action, Action::ReplacePod { pod, .. } if is_visible(pod.0)));
            if advises_replacement || condition.code == Code::Flapping {
                return Err(format!("a member that serves is blamed: {condition}"));
            }
        }
        let verdict = Verdict::from_conditions(&conditions);
        if verdict == Verdict::Down && self.stored.slots().names().any(is_visible) {
            return Err(format!("the verdict is down: {conditions:?}"));
        }
        if is_stale
            && (verdict == Verdict::Healthy
                || tolerance::tolerated_failures(&self.model) > 0)
        {
            return Err("a stale view is called healthy".into());
        }
        Ok(conditions
            .iter()
            .any(|condition| condition.code == Code::SchedulerHost))
    }
}
