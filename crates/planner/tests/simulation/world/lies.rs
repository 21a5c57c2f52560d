//! Wrong observations of a healthy cluster, after Sieve (OSDI 2022): a run in which the scheduler's view is perturbed
//! must cost no more than the same run without that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::Timestamp;
use etcd_planner::model::observed::{MemberAnswer, MemberSeen};
use etcd_planner::model::offer::{ReservationId, TaskId};

use super::World;
use crate::chance::Chance;

/// An operation ends within this many ticks, and so does a deployment.
const ENDS_WITHIN: u64 = 1_500;

/// What a lie has set off shows within this many ticks.
const SETTLES_FOR: u64 = 20;

/// Lies are at least this many ticks apart, so that each is a single one.
const LIES_APART: u64 = 4;

/// Longer than every policy and timeout.
const CLOCK_STEP: Duration = Duration::from_secs(70 * 86_400);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lie {
    /// An earlier answer of the member.
    Outdated,
    /// Its IDs, a leader, and nothing else.
    Empty,
    /// All of it is from another etcd.
    OtherCluster,
    /// Only the member list is, as after a reconnection between two calls.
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

/// Has random numbers of its own, so that both runs begin the same operation.
#[derive(Default)]
pub(super) struct Liar {
    /// For the next answer of a pod: the lie, and a random number.
    pending: Option<(SlotName, Lie, u64)>,
    /// `None` unless answers are collected.
    history: Option<BTreeMap<SlotName, Vec<MemberAnswer>>>,
    /// How far the calendar is ahead of the scheduler's monotonic time.
    clock_offset_ms: i64,
}

impl Liar {
    pub(super) fn calendar(&self, now: Timestamp) -> Timestamp {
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
        let stranger = MemberSeen {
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
                    member_id: stranger.member_id,
                    version: "3.4.16".into(),
                    leader: Some(stranger.member_id),
                    raft_term: 1 << 20,
                    raft_index: 1 << 40,
                    raft_applied_index: 1 << 40,
                    db_size_bytes: 1 << 40,
                    is_learner: false,
                    errors: vec![format!(
                        "memberID:{} alarm:NOSPACE ",
                        stranger.member_id.0
                    )],
                    linearizable: true,
                    members: vec![stranger],
                    ..answer.clone()
                };
            }
            Lie::OtherClustersList => {
                // The planner prefers the newest answer.
                answer.raft_applied_index += 1;
                answer.members = vec![stranger];
            }
            Lie::ClockAhead | Lie::ClockBack => {}
        }
    }
}

/// What a run has used up.
#[derive(Debug, Default)]
pub(crate) struct Cost {
    members: BTreeSet<MemberId>,
    volumes: BTreeSet<ReservationId>,
    tasks: BTreeSet<TaskId>,
    has_lost_quorum: bool,
    /// How long the operation took.
    pub(crate) ticks: u64,
}

impl Cost {
    /// A member or volume that is given up has a successor, and a member that is stopped a new task.
    pub(crate) fn validate(&self, undisturbed: &Cost) -> Result<(), String> {
        let counts = |cost: &Cost| {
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
    /// Deploys the service, and lets one thing happen: nothing, a reboot, or routine work. `lies` are told at their
    /// ticks, which count from then.
    pub(crate) fn operate(
        &mut self,
        seed: u64,
        lies: &BTreeMap<u64, Lie>,
    ) -> Result<Cost, String> {
        self.now = self.now.plus(100 * CLOCK_STEP);
        self.liar.history = Some(BTreeMap::new());
        self.settle(&mut Cost::default(), 0, |_, _| {})?;
        let tls = self.model.target.tls;
        match self.pick(10) {
            0 => {}
            1 => self.reboot_a_host(),
            _ => self.begin_planned_work(),
        }
        let (mut cost, mut chance) = (Cost::default(), Chance::new(!seed));
        let last_lie = lies.keys().last().copied().unwrap_or_default();
        self.settle(&mut cost, last_lie, |world, tick| {
            if let Some(lie) = lies.get(&tick) {
                world.tell_lie(*lie, &mut chance);
            }
        })?;
        self.check_end_state()?;
        // Depending on timing, a member passes two stages of a TLS switch with one restart.
        if self.model.target.tls != tls {
            cost.tasks.clear();
        }
        Ok(cost)
    }

    /// One lie at any moment of an operation, or with odd seeds one after the other.
    pub(crate) fn lies(seed: u64, lie: Lie, ticks: u64) -> BTreeMap<u64, Lie> {
        let mut chance = Chance::new(seed ^ 0x11e5);
        if seed.is_multiple_of(2) {
            return [(chance.below(ticks + 1), lie)].into();
        }
        let gaps = std::iter::repeat_with(|| LIES_APART + chance.below(8));
        let moments = gaps.scan(0, |tick, gap| {
            *tick += gap;
            Some(*tick - LIES_APART)
        });
        let moments = moments.take_while(|tick| *tick <= ticks + LIES_APART);
        // The steps must not add up to more than the calendar has.
        moments.take(50).map(|tick| (tick, lie)).collect()
    }

    fn settle(
        &mut self,
        cost: &mut Cost,
        at_least: u64,
        mut before_tick: impl FnMut(&mut World, u64),
    ) -> Result<(), String> {
        for tick in 0..ENDS_WITHIN {
            before_tick(self, tick);
            self.step()?;
            self.add_to(cost);
            if !self.is_well() {
                cost.ticks = tick;
            } else if tick > cost.ticks.max(at_least) + SETTLES_FOR {
                return Ok(());
            }
        }
        Err(format!("not well after {ENDS_WITHIN} s"))
    }

    fn add_to(&self, cost: &mut Cost) {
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

    fn tell_lie(&mut self, lie: Lie, chance: &mut Chance) {
        let step_ms = i64::try_from(CLOCK_STEP.as_millis()).unwrap();
        let pods: Vec<SlotName> = self.model.state.slots().names().collect();
        let pod = pods[usize::try_from(chance.below(pods.len() as u64)).unwrap()];
        self.note(|| format!("lie: {lie:?}, about {pod}"));
        match lie {
            Lie::ClockAhead => self.liar.clock_offset_ms += step_ms,
            Lie::ClockBack => self.liar.clock_offset_ms -= step_ms,
            _ => return self.liar.pending = Some((pod, lie, chance.next())),
        }
        // The clock steps while no scheduler runs. The next one's monotonic time starts at the calendar's.
        if chance.once_in(4) {
            self.crash();
            self.now = self.liar.calendar(self.now);
            self.liar.clock_offset_ms = 0;
        }
    }
}
