//! Injects wrong observations ("lies") of a healthy cluster, after Sieve (OSDI 2022). A run with
//! lies must not use more members, volumes or tasks, or have more outages, than the same run
//! without them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::Timestamp;
use etcd_planner::model::observed::{MemberAnswer, MemberSeen};
use etcd_planner::model::offer::{ReservationId, TaskId};

use super::World;
use crate::chance::Chance;

/// An operation ends within this many ticks, and so does a deployment.
const OPERATION_TIMEOUT_TICKS: u64 = 1_500;

/// Any action that a wrong observation triggers shows within this many ticks.
const SETTLE_TICKS: u64 = 20;

/// The minimum number of ticks between wrong observations, so that each is an isolated one.
const MIN_LIE_INTERVAL: u64 = 4;

/// How far the wall clock jumps, which is longer than every policy delay and timeout.
const CLOCK_STEP: Duration = Duration::from_secs(70 * 86_400);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lie {
    /// The probe returns an earlier answer of the same member.
    Outdated,
    /// The answer has the right IDs and leader, but no Raft position, version or member list.
    Empty,
    /// The whole answer comes from a different etcd cluster.
    OtherCluster,
    /// Only the member list comes from a different cluster, as after a reconnection between two
    /// calls.
    OtherClustersList,
    ClockAhead,
    ClockBack,
}

impl Lie {
    pub(crate) const ALL: [Lie; 6] = [
        Lie::Outdated,
        Lie::Empty,
        Lie::OtherCluster,
        Lie::OtherClustersList,
        Lie::ClockAhead,
        Lie::ClockBack,
    ];
}

/// The state for injecting wrong observations. They use a separate random number generator, so that
/// the runs with and without them begin the same operation.
#[derive(Default)]
pub(super) struct Liar {
    /// The pod whose next answer is falsified, the kind of falsification, and a random number for
    /// it.
    pending: Option<(SlotName, Lie, u64)>,
    /// Each pod's earlier answers, or `None` if this run does not collect them.
    history: Option<BTreeMap<SlotName, Vec<MemberAnswer>>>,
    /// How far the scheduler's wall clock is ahead of its monotonic clock, in ms.
    clock_offset_ms: i64,
}

impl Liar {
    pub(super) fn wall_clock_time(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.clock_offset_ms))
    }

    pub(super) fn distort(&mut self, pod: SlotName, answer: &mut MemberAnswer) {
        let Some(history) = &mut self.history else {
            return;
        };
        let history = history.entry(pod).or_default();
        history.push(answer.clone());
        let Some((_, lie, random)) = self.pending.take_if(|(victim, ..)| *victim == pod)
        else {
            return;
        };
        let foreign_member = MemberSeen {
            member_id: MemberId(0xf00),
            name: "default".into(),
            peer_urls: vec!["http://localhost:2380".into()],
            is_learner: false,
        };
        match lie {
            Lie::Outdated => {
                let age = usize::try_from(random % 40).unwrap() + 1;
                *answer = history[history.len().saturating_sub(age + 1)].clone();
            }
            Lie::Empty => {
                (
                    answer.raft_term,
                    answer.raft_index,
                    answer.raft_applied_index,
                ) = (0, 0, 0);
                (answer.version, answer.members) = Default::default();
            }
            Lie::OtherCluster => {
                *answer = MemberAnswer {
                    cluster_id: ClusterId(0xbad),
                    member_id: foreign_member.member_id,
                    version: "3.4.16".into(),
                    leader: Some(foreign_member.member_id),
                    raft_term: 1 << 20,
                    raft_index: 1 << 40,
                    raft_applied_index: 1 << 40,
                    db_size_bytes: 1 << 40,
                    is_learner: false,
                    errors: vec![format!(
                        "memberID:{} alarm:NOSPACE ",
                        foreign_member.member_id.0
                    )],
                    linearizable: true,
                    members: vec![foreign_member],
                    ..answer.clone()
                };
            }
            Lie::OtherClustersList => {
                // Make this the newest answer, which is the one that the planner prefers.
                answer.raft_applied_index += 1;
                answer.members = vec![foreign_member];
            }
            Lie::ClockAhead | Lie::ClockBack => {}
        }
    }
}

/// The members, volumes and tasks that a run has used, and whether it lost the quorum.
#[derive(Debug, Default)]
pub(crate) struct RunCost {
    members: BTreeSet<MemberId>,
    volumes: BTreeSet<ReservationId>,
    tasks: BTreeSet<TaskId>,
    has_lost_quorum: bool,
    /// How many ticks the operation took.
    pub(crate) ticks: u64,
}

impl RunCost {
    /// Fails if this run cost more than the `undisturbed` one. A needlessly replaced member or
    /// volume shows as an additional one, and a needless stop as an additional task.
    pub(crate) fn validate(&self, undisturbed: &RunCost) -> Result<(), String> {
        let counts = |cost: &RunCost| {
            [
                ("members", cost.members.len()),
                ("volumes", cost.volumes.len()),
                ("tasks", cost.tasks.len()),
                ("outages", usize::from(cost.has_lost_quorum)),
            ]
        };
        for ((what, count), (_, expected)) in
            counts(self).into_iter().zip(counts(undisturbed))
        {
            if count > expected {
                return Err(format!("{count} {what}, and {expected} without lies"));
            }
        }
        Ok(())
    }
}

impl World {
    /// Deploys the service, lets one random thing happen (nothing, a reboot or routine work), and
    /// returns its cost. `lies` are injected at their ticks, counted from the end of the
    /// deployment.
    pub(crate) fn run_with_lies(
        &mut self,
        seed: u64,
        lies: &BTreeMap<u64, Lie>,
    ) -> Result<RunCost, String> {
        self.now = self.now.plus(100 * CLOCK_STEP);
        self.liar.history = Some(BTreeMap::new());
        self.run_until_settled(&mut RunCost::default(), 0, |_, _| {})?;
        let tls = self.model.target.tls;
        match self.pick(10) {
            0 => {}
            1 => self.reboot_a_host(),
            _ => self.begin_planned_work(),
        }
        let (mut cost, mut rng) = (RunCost::default(), Chance::new(!seed));
        let last_lie = lies.keys().last().copied().unwrap_or_default();
        self.run_until_settled(&mut cost, last_lie, |world, tick| {
            if let Some(lie) = lies.get(&tick) {
                world.inject_lie(*lie, &mut rng);
            }
        })?;
        self.check_end_state()?;
        // Tasks are not compared for a TLS switch, because depending on timing a member passes two
        // of its stages with one restart.
        if self.model.target.tls != tls {
            cost.tasks.clear();
        }
        Ok(cost)
    }

    /// Returns the ticks at which to inject `lie` in an operation that takes `ticks`: a single
    /// random tick for even seeds, and a series of ticks for odd seeds.
    pub(crate) fn lie_schedule(seed: u64, lie: Lie, ticks: u64) -> BTreeMap<u64, Lie> {
        let mut rng = Chance::new(seed ^ 0x11e5);
        if seed.is_multiple_of(2) {
            return [(rng.below(ticks + 1), lie)].into();
        }
        let gaps = std::iter::repeat_with(|| MIN_LIE_INTERVAL + rng.below(8));
        let lie_ticks = gaps.scan(0, |tick, gap| {
            *tick += gap;
            Some(*tick - MIN_LIE_INTERVAL)
        });
        let lie_ticks = lie_ticks.take_while(|tick| *tick <= ticks + MIN_LIE_INTERVAL);
        // Limit the count, so that backward clock jumps cannot add up to more than the wall clock's
        // value.
        lie_ticks.take(50).map(|tick| (tick, lie)).collect()
    }

    fn run_until_settled(
        &mut self,
        cost: &mut RunCost,
        min_ticks: u64,
        mut before_tick: impl FnMut(&mut World, u64),
    ) -> Result<(), String> {
        for tick in 0..OPERATION_TIMEOUT_TICKS {
            before_tick(self, tick);
            self.step()?;
            self.accumulate_cost(cost);
            if !self.is_converged() {
                cost.ticks = tick;
            } else if tick > cost.ticks.max(min_ticks) + SETTLE_TICKS {
                return Ok(());
            }
        }
        Err(format!("not well after {OPERATION_TIMEOUT_TICKS} s"))
    }

    fn accumulate_cost(&self, cost: &mut RunCost) {
        for cluster in self.etcd.clusters.values() {
            cost.members.extend(cluster.members.keys());
        }
        for agent in &self.agents {
            cost.volumes.extend(agent.reserved.keys().cloned());
        }
        cost.tasks.extend(self.tasks.keys().cloned());
        let mut clusters = self.etcd.clusters.values();
        cost.has_lost_quorum |= clusters.all(|cluster| cluster.leader.is_none());
    }

    fn reboot_a_host(&mut self) {
        let until = self.tick + 40;
        let task = self.tasks.values_mut().next().unwrap();
        task.phase = super::TaskPhase::HostOff(until);
        self.agents[task.agent].down_until = until;
        self.etcd.stop(&task.spec.identity);
    }

    fn inject_lie(&mut self, lie: Lie, rng: &mut Chance) {
        let step_ms = i64::try_from(CLOCK_STEP.as_millis()).unwrap();
        let pods: Vec<SlotName> = self.model.state.slots().names().collect();
        let pod = pods[usize::try_from(rng.below(pods.len() as u64)).unwrap()];
        self.note(|| format!("lie: {lie:?}, about {pod}"));
        match lie {
            Lie::ClockAhead => self.liar.clock_offset_ms += step_ms,
            Lie::ClockBack => self.liar.clock_offset_ms -= step_ms,
            _ => return self.liar.pending = Some((pod, lie, rng.next())),
        }
        // Sometimes the clock jumps while no scheduler runs. The next scheduler's monotonic clock
        // starts at the wall-clock time.
        if rng.once_in(4) {
            self.crash();
            self.now = self.liar.wall_clock_time(self.now);
            self.liar.clock_offset_ms = 0;
        }
    }
}
