//! Scenarios with faults that come and go at random intervals.

use std::collections::BTreeMap;

use etcd_api::next_step::most_urgent;
use etcd_conditions::Verdict;
use etcd_launch::MemberId;

use super::World;
use crate::etcd::FirewallRule;

const WINDOW_TICKS: usize = 120;

/// Whether `status` has to report flapping: three or more gaps in service fill a quarter of the
/// window, and the last was within 30 s. Each `true` in `history` is a second without service.
fn must_be_reported(history: &[bool]) -> bool {
    let window = &history[history.len().saturating_sub(WINDOW_TICKS)..];
    let gaps = window.chunk_by(bool::eq).filter(|run| run[0]);
    gaps.clone().count() >= 3
        && gaps.flatten().count() >= WINDOW_TICKS / 4
        && window.iter().rev().take(30).any(|is_out| *is_out)
}

impl World {
    /// Repeatedly suspends some members or cuts them off from their peers, and checks that `status`
    /// reports it and recovers afterwards.
    pub(crate) fn run_flapping_scenario(&mut self) -> Result<(), String> {
        self.run_until(300, |world| world.is_converged())?;
        let mut victims = self.member_ids();
        let initial_members = victims.clone();
        victims.rotate_left(self.pick(initial_members.len() as u64));
        victims.truncate(1 + self.pick(initial_members.len() as u64));
        let suspends = self.chance.once_in(2);
        let max_ticks = [1 + self.chance.below(20), 1 + self.chance.below(30)];
        let mut histories: BTreeMap<MemberId, Vec<bool>> = BTreeMap::new();
        let end = self.tick + 150;
        while self.tick < end {
            for (members, max_ticks) in [&victims[..], &[]].into_iter().zip(max_ticks) {
                self.suspend_or_isolate(members, suspends);
                for _ in 0..=self.chance.below(max_ticks) {
                    self.step()?;
                    self.check_flapping(&mut histories)?;
                }
            }
        }
        for _ in 0..WINDOW_TICKS {
            self.step()?;
            self.check_flapping(&mut histories)?;
        }
        let conditions = self.conditions();
        if Verdict::from_conditions(&conditions) != Verdict::Healthy
            || self.member_ids() != initial_members
        {
            return Err(format!("not as before the fault: {conditions:?}"));
        }
        Ok(())
    }

    /// Stalls the leader once, and checks that the resulting election is not reported as a fault.
    pub(crate) fn run_single_election_scenario(&mut self) -> Result<(), String> {
        self.run_until(300, |world| world.is_converged())?;
        let leader = self.current_cluster().unwrap().leader.unwrap();
        let (begin, length) = (self.chance.below(20), 1 + self.chance.below(4));
        for second in 0..60 {
            let stalls = (begin..begin + length).contains(&second);
            self.suspend_or_isolate(stalls.then_some(leader).as_slice(), true);
            self.step()?;
            let conditions = self.conditions();
            if let Some(fault) = conditions.iter().find(|condition| condition.is_fault())
            {
                return Err(format!("false alarm after one election: {fault}"));
            }
        }
        assert_ne!(self.current_cluster().unwrap().leader, Some(leader));
        Ok(())
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.current_cluster()
            .unwrap()
            .members
            .keys()
            .copied()
            .collect()
    }

    fn suspend_or_isolate(&mut self, victims: &[MemberId], suspends: bool) {
        self.etcd.blocks.clear();
        for task in self.tasks.values() {
            let identity = &task.spec.identity;
            let is_victim = victims.contains(&identity.member_id);
            let cluster = self.etcd.clusters.get_mut(&identity.cluster_id).unwrap();
            cluster.members.get_mut(&identity.member_id).unwrap().hangs =
                is_victim && suspends;
            if is_victim && !suspends {
                let host = Some(self.url_host_part(task.agent));
                let directions = [(None, host.clone()), (host, None)];
                self.etcd
                    .blocks
                    .extend(directions.map(|(from, to)| FirewallRule {
                        from,
                        to,
                        scheme: None,
                    }));
            }
        }
    }

    fn check_flapping(
        &mut self,
        histories: &mut BTreeMap<MemberId, Vec<bool>>,
    ) -> Result<(), String> {
        let cluster = self.current_cluster().unwrap();
        for (id, member) in &cluster.members {
            histories
                .entry(*id)
                .or_default()
                .push(cluster.leader.is_none() || !member.serves(self.tick));
        }
        if histories.values().any(|history| must_be_reported(history)) {
            let conditions = self.conditions();
            if Verdict::from_conditions(&conditions) < Verdict::Degraded
                || most_urgent(&conditions).is_none()
            {
                return Err(format!("missed repeated gaps: {conditions:?}"));
            }
        }
        Ok(())
    }
}
