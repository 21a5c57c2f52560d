//! Checks that `status` misses no fault, whatever its cause: the verdict must reflect what etcd's
//! clients would experience.

use std::collections::{BTreeMap, BTreeSet};

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Condition, Verdict};
use etcd_launch::{MemberId, SlotName};
use etcd_planner::model::observed::MesosLink;
use etcd_planner::model::offer::TaskId;

use super::World;
use super::sources::Source;
use crate::etcd::Cluster;

/// The number of ticks within which the verdict of `status` must reflect a symptom.
const VERDICT_TIMEOUT_TICKS: u64 = 20;

/// The number of ticks within which `status` must advise a next step for a symptom.
const ADVICE_TIMEOUT_TICKS: u64 = 45;

/// Tracks since which tick each client-visible symptom has lasted. The tracking starts over when
/// the scheduler restarts.
#[derive(Default)]
pub(super) struct Symptoms {
    epoch: u64,
    outage_since: Option<u64>,
    /// Whether the cluster has a leader. An outage with a leader is caused by an etcd alarm, and is
    /// timed as a separate fault from an outage without a leader.
    has_leader: bool,
    /// The voters that accept no writes, each with the tick since when, its pod, and whether it has
    /// served since its start.
    unavailable_since: BTreeMap<MemberId, (u64, SlotName, bool)>,
    /// For each serving voter with a silent source of observations, the tick at which the silence
    /// began. The key is the task, so that each new task gets time for its first reports.
    silent_source_since: BTreeMap<TaskId, u64>,
    /// Whether the probes are repeating a stale answer.
    are_probes_stale: bool,
    /// Members that are being defragmented.
    defragmenting: BTreeSet<MemberId>,
}

impl World {
    pub(super) fn current_cluster(&self) -> Option<&Cluster> {
        let cluster = self.model.state.cluster();
        let formed = cluster.incarnation().filter(|_| cluster.is_formed())?;
        self.etcd.clusters.get(&formed.cluster_id)
    }

    /// Whether the scheduler can observe an outage at all, because a voter answers its probes or an
    /// executor reports to it. Executors do not see etcd's alarms, so they count only if the
    /// cluster has no leader.
    fn is_outage_observable(&self, cluster: &Cluster) -> bool {
        let voters = self
            .model
            .state
            .slots()
            .values()
            .filter(|slot| slot.membership().has_vote());
        let mut tasks =
            voters.filter_map(|slot| self.tasks.get(&slot.running()?.task_id));
        tasks.any(|task| {
            let answers = self.answer_of(&task.spec.identity).is_some()
                && self.injected_probe_error(task.agent).is_none()
                && !self.sources.is_silent(Source::Probe, task.agent);
            answers
                || self.hears_executor(task.agent)
                    && !task.spec.paused
                    && cluster.leader.is_none()
        })
    }

    /// Updates how long each symptom has lasted. Called in each tick in which the scheduler runs.
    pub(super) fn track_symptoms(&mut self) {
        let tick = self.tick;
        let mut previous = std::mem::take(&mut self.symptoms);
        let has_just_started = self.model.observed.mesos == MesosLink::default();
        if previous.epoch != self.epoch || has_just_started {
            previous = Symptoms::default();
        }
        self.symptoms.epoch = self.epoch;
        let state = &self.model.state;
        let Some(cluster) = self
            .current_cluster()
            .filter(|_| state.uninstall().is_none() && !state.is_stopped())
        else {
            return;
        };
        // While the probes repeat a stale answer, the scheduler cannot be expected to notice an
        // outage.
        let are_probes_stale = self
            .sources
            .fault
            .is_some_and(|fault| fault.repeats && fault.source == Source::Probe);
        let is_outage = !cluster.accepts_writes()
            && self.is_outage_observable(cluster)
            && !are_probes_stale;
        if previous.are_probes_stale && !are_probes_stale {
            // Restart the timers, because the scheduler counts from the first fresh probe answer.
            // Until then, it relied on the client check.
            previous.unavailable_since.clear();
        }
        let members = cluster.members.iter();
        let busy: BTreeSet<MemberId> = members
            .filter(|(_, member)| member.is_busy(tick))
            .map(|(id, _)| *id)
            .collect();
        // Restart the timer of a member that begins to defragment, since that can happen in the
        // very tick in which the member would serve again.
        for id in busy.difference(&previous.defragmenting) {
            previous.unavailable_since.remove(id);
        }
        let (mut unavailable, mut silent) = (BTreeMap::new(), BTreeMap::new());
        for (pod, slot) in state
            .slots()
            .iter()
            .filter(|(_, slot)| slot.paused().is_none())
        {
            let id = slot.membership().enrolled().map(|member| member.member_id);
            let Some((id, member)) = id.and_then(|id| cluster.members.get_key_value(&id))
            else {
                continue;
            };
            // Skip learners, which get no client check. While probes are stale, also skip members
            // that the scheduler still takes for learners, since only a probe reveals a promotion.
            if member.is_learner || are_probes_stale && !slot.membership().has_vote() {
                continue;
            }
            let task_id = slot.running().map(|launch| &launch.task_id);
            if cluster.leader.is_none() || !member.serves(tick) {
                let since = previous
                    .unavailable_since
                    .get(id)
                    .map_or(tick, |(since, ..)| *since);
                unavailable
                    .insert(*id, (since, pod, member.serving && !member.is_busy(tick)));
            } else if let Some((id, task)) =
                task_id.and_then(|id| self.tasks.get_key_value(id))
                && [Source::Probe, Source::ClientCheck, Source::Executor]
                    .into_iter()
                    .any(|source| self.sources.is_silent(source, task.agent))
            {
                let since = previous.silent_source_since.get(id).unwrap_or(&tick);
                silent.insert(id.clone(), *since);
            }
        }
        let has_leader = cluster.leader.is_some();
        let outage_since = previous
            .outage_since
            .filter(|_| previous.has_leader == has_leader);
        self.symptoms.has_leader = has_leader;
        self.symptoms.outage_since = is_outage.then(|| outage_since.unwrap_or(tick));
        self.symptoms.unavailable_since = unavailable;
        self.symptoms.silent_source_since = silent;
        (self.symptoms.are_probes_stale, self.symptoms.defragmenting) =
            (are_probes_stale, busy);
    }

    pub(super) fn check_symptoms(&self, conditions: &[Condition]) -> Result<(), String> {
        let has_lasted = |since: u64, ticks| self.tick - since >= ticks;
        let verdict = Verdict::from_conditions(conditions);
        let is_verdict_benign = verdict <= Verdict::Changing;
        let has_next_step = most_urgent(conditions).is_some();
        let missed_fault_error = |what: String| {
            let statements: Vec<String> =
                conditions.iter().map(Condition::statement).collect();
            Err(format!(
                "missed fault: {what}, and the verdict is {verdict:?} with {statements:?}"
            ))
        };
        let symptoms = &self.symptoms;
        if let Some(since) = symptoms.outage_since
            && has_lasted(since, VERDICT_TIMEOUT_TICKS)
            && verdict != Verdict::Down
        {
            return missed_fault_error(format!(
                "no member has taken a write since tick {since}"
            ));
        }
        for (since, pod, has_served) in symptoms.unavailable_since.values() {
            if *has_served
                && has_lasted(*since, VERDICT_TIMEOUT_TICKS)
                && is_verdict_benign
            {
                return missed_fault_error(format!(
                    "{pod} has not served since tick {since}"
                ));
            }
            if has_lasted(*since, ADVICE_TIMEOUT_TICKS) && !has_next_step {
                return missed_fault_error(format!(
                    "{pod} has no next step, and has not served since tick {since}"
                ));
            }
        }
        match symptoms.silent_source_since.values().min() {
            Some(since) if has_lasted(*since, ADVICE_TIMEOUT_TICKS) && !has_next_step => {
                missed_fault_error(format!("{:?} has no next step", self.sources.fault))
            }
            _ => Ok(()),
        }
    }
}
