//! Simulates faults in the scheduler's sources of observations: a source either goes silent or
//! keeps repeating a stale value.

use std::collections::BTreeMap;

use etcd_planner::Event;
use etcd_planner::model::evidence::ClientCheckError;

use super::World;
use super::inbox::Input;

const HEARTBEAT_INTERVAL_TICKS: u64 = 15;
pub(super) const CLIENT_CHECK_INTERVAL_TICKS: u64 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Probe,
    ClientCheck,
    Executor,
    /// The Mesos master: its heartbeats, and the executors' messages that it forwards.
    Master,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SourceFault {
    pub(super) source: Source,
    /// The agent that the fault affects, or `None` for all agents.
    pub(super) agent: Option<usize>,
    /// Whether the source repeats a stale value instead of going silent.
    pub(super) repeats: bool,
    pub(super) until: u64,
}

#[derive(Default)]
pub(super) struct Sources {
    /// The current fault, if any. Only one source fails at a time.
    pub(super) fault: Option<SourceFault>,
    /// For each agent, the first observation since the fault began, which the faulty source keeps
    /// repeating.
    stale_inputs: BTreeMap<usize, Input>,
}

impl Sources {
    fn fault_of(&self, source: Source, agent: usize) -> Option<SourceFault> {
        self.fault.filter(|fault| match fault.source {
            Source::Master => [Source::Master, Source::Executor].contains(&source),
            failing => failing == source && fault.agent.is_none_or(|only| only == agent),
        })
    }

    pub(super) fn is_silent(&self, source: Source, agent: usize) -> bool {
        self.fault_of(source, agent)
            .is_some_and(|fault| !fault.repeats)
    }

    /// Applies the current fault to an observation about this agent. Returns the observation
    /// itself, a stale one, or `None` if the source is silent.
    pub(super) fn deliver(
        &mut self,
        source: Source,
        agent: usize,
        input: impl Into<Input>,
    ) -> Option<Input> {
        let input = input.into();
        let Some(fault) = self.fault_of(source, agent) else {
            return Some(input);
        };
        let old = self.stale_inputs.entry(agent).or_insert(input).clone();
        fault.repeats.then_some(old)
    }
}

impl World {
    pub(super) fn break_a_source(&mut self, agent: usize, repeats: bool) {
        let all = [
            Source::Probe,
            Source::ClientCheck,
            Source::Executor,
            Source::Master,
        ];
        // `Source::Master` can only go silent, since a heartbeat has no value to repeat.
        let source = all[self.pick(if repeats { 3 } else { 4 })];
        let fault = SourceFault {
            source,
            agent: self.chance.once_in(2).then_some(agent),
            repeats,
            until: self.tick + 30 + self.chance.below(120),
        };
        if self.sources.fault.is_none() {
            self.note(|| format!("{fault:?}"));
            self.sources.fault = Some(fault);
        }
    }

    pub(super) fn sources_step(&mut self) {
        if self
            .sources
            .fault
            .is_some_and(|fault| fault.until <= self.tick)
        {
            self.sources = Sources::default();
        }
        if self.tick.is_multiple_of(HEARTBEAT_INTERVAL_TICKS)
            && self.connected
            && self.masters_off_until <= self.tick
            && !self.sources.is_silent(Source::Master, 0)
        {
            self.inbox.push(Event::MasterHeard);
        }
    }
}

/// Simulates the scheduler's client check. Its request through Raft succeeds exactly if the member
/// serves linearizable reads.
pub(super) fn client_check(serves: bool) -> Result<(), ClientCheckError> {
    if serves {
        Ok(())
    } else {
        Err(ClientCheckError::Failed("timeout".into()))
    }
}
