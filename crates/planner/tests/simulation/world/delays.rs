//! Simulates effects that arrive seconds after the decision, while the simulation and the planner
//! continue.

use etcd_launch::MemberId;
use etcd_planner::{Effect, EffectId};

use super::{Stop, World};

const MAX_DELAY_TICKS: u64 = 3;

/// The delayed effects, each with the tick of its arrival. They are lost if the scheduler crashes.
pub(super) type DelayedEffects = Vec<(u64, EffectId, Effect)>;

impl World {
    /// Delivers `effect` at once, or queues it if it or an earlier effect of its kind is delayed.
    pub(super) fn send_effect(
        &mut self,
        id: EffectId,
        effect: Effect,
    ) -> Result<(), Stop> {
        if let Effect::RemoveMember { member_id, .. } = effect {
            self.check_removal(member_id)?;
        }
        let is_delayed =
            self.faults.delays > 0 && self.chance.once_in(self.faults.delays);
        let arrival_tick =
            is_delayed.then(|| self.tick + 1 + self.chance.below(MAX_DELAY_TICKS));
        // Calls to Mesos stay in order, and so do membership changes, but the two kinds may
        // overtake each other.
        let earlier = self
            .delayed
            .iter()
            .filter(|(.., other)| other.changes_members() == effect.changes_members());
        match arrival_tick.max(earlier.map(|(at, ..)| *at).max()) {
            Some(at) => {
                if let Effect::Kill { task_id, .. } = &effect
                    && (!self.stored.cluster().is_formed() || self.stored.is_stopped())
                {
                    self.killed_without_cluster.insert(task_id.clone());
                }
                self.delayed.push((at, id, effect));
            }
            None => self.deliver(id, effect)?,
        }
        Ok(())
    }

    pub(super) fn deliver_delayed_effects(&mut self) -> Result<(), String> {
        while let Some(next) = self.delayed.iter().position(|(at, ..)| *at <= self.tick) {
            let (_, id, effect) = self.delayed.remove(next);
            if let Err(Stop::Broken(why)) = self.deliver(id, effect) {
                return Err(why);
            }
        }
        Ok(())
    }

    /// Checks that a removal never takes the last voter. In runs with only planned work, where
    /// nothing fails unnoticed, it must also leave the cluster a quorum.
    fn check_removal(&self, removed: MemberId) -> Result<(), String> {
        let Some(cluster) = self.current_cluster() else {
            return Ok(());
        };
        let others = cluster
            .members
            .iter()
            .filter(|(id, member)| **id != removed && !member.is_learner);
        let voters = others.clone().count();
        let running = others
            .filter(|(_, member)| member.running.is_some())
            .count();
        if voters == 0 || self.faults.planned_until > 0 && running <= voters / 2 {
            return Err(format!(
                "a removal leaves {running} of {voters} voters running"
            ));
        }
        Ok(())
    }
}
