//! Simulates Raft: connectivity between members, elections and replication.

use etcd_launch::{LogPosition, MemberId};

use super::{Cluster, Member, Wal};

/// How many uncommitted entries a leader has in flight. They can make a former leader's WAL longer
/// than the WALs of the next term.
const UNCOMMITTED_ENTRIES: u64 = 20;

/// A firewall rule that blocks connections to peer ports. A field that is `None` matches
/// everything.
#[derive(Clone, Debug)]
pub(crate) struct FirewallRule {
    /// The source address. Both it and `to` have the format of [`Member::listens_at`].
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) scheme: Option<&'static str>,
}

impl FirewallRule {
    pub(crate) fn covers(&self, from: &str, to: &str) -> bool {
        self.from.as_ref().is_none_or(|own| own == from)
            && self.to.as_ref().is_none_or(|own| own == to)
    }
}

impl Wal {
    /// Returns the end of the WAL as an executor reads it, including uncommitted entries.
    pub(crate) fn end(&self) -> LogPosition {
        LogPosition {
            term: self.term,
            index: self.log + self.uncommitted,
        }
    }
}

impl Member {
    /// The peer URL of members that are added by hand.
    pub(crate) const MANUAL_MEMBER_URL: &str = "http://10.9.9.9:2380";

    pub(crate) fn is_added_by_hand(&self) -> bool {
        self.peer_url == Member::MANUAL_MEMBER_URL
    }

    pub(crate) fn can_dial(
        &self,
        other: &Member,
        firewall_rules: &[FirewallRule],
    ) -> bool {
        let applies = |rule: &FirewallRule| {
            rule.covers(&self.listens_at, &other.listens_at)
                && rule
                    .scheme
                    .is_none_or(|scheme| scheme == other.tls.stage.peer_scheme())
        };
        other.running.is_some()
            && !other.hangs
            && other.is_found()
            && !firewall_rules.iter().any(applies)
    }

    /// Whether the two members can exchange Raft messages. A connection in one direction is enough:
    /// the side that dials posts its own messages, and reads the other side's from a stream.
    fn can_exchange_messages(
        &self,
        other: &Member,
        firewall_rules: &[FirewallRule],
    ) -> bool {
        std::ptr::eq(self, other)
            || self.can_dial(other, firewall_rules)
            || other.can_dial(self, firewall_rules)
    }
}

impl Cluster {
    fn active_voters(&self, tick: u64) -> Vec<(MemberId, &Member)> {
        let voters = self
            .members
            .iter()
            .filter(|(_, member)| !member.is_learner && member.takes_part(tick));
        voters.map(|(id, member)| (*id, member)).collect()
    }

    /// Returns the leader that `voters` keep or elect, or `None` if no candidate reaches a
    /// majority.
    fn election_winner(
        &self,
        voters: &[(MemberId, &Member)],
        firewall_rules: &[FirewallRule],
    ) -> Option<MemberId> {
        let voter_count = self
            .members
            .values()
            .filter(|member| !member.is_learner)
            .count();
        let wins = |(_, candidate): &&(MemberId, &Member)| {
            let votes = voters.iter().filter(|(_, voter)| {
                voter.running <= candidate.running
                    && voter.can_exchange_messages(candidate, firewall_rules)
            });
            votes.count() > voter_count / 2
        };
        let incumbent = voters
            .iter()
            .find(|(id, _)| Some(*id) == self.leader)
            .filter(wins);
        let winner = incumbent.or_else(|| {
            voters
                .iter()
                .filter(wins)
                .max_by_key(|(id, member)| (member.running, *id))
        });
        winner.map(|(id, _)| *id)
    }

    /// Whether clients can write and every voter serves requests.
    pub(crate) fn is_fully_available(&self, tick: u64) -> bool {
        let mut voters = self.members.values().filter(|member| !member.is_learner);
        self.accepts_writes() && voters.all(|voter| voter.serves(tick))
    }

    /// Whether the cluster would still have a leader after any `failures` of its voters have
    /// failed.
    pub(crate) fn tolerates(
        &self,
        failures: u32,
        firewall_rules: &[FirewallRule],
        tick: u64,
    ) -> bool {
        let voters = self.active_voters(tick);
        let mut failure_sets =
            (0..1_u32 << voters.len()).filter(|failed| failed.count_ones() <= failures);
        failure_sets.all(|failed| {
            let survivors = voters
                .iter()
                .enumerate()
                .filter(|(bit, _)| failed & (1 << bit) == 0);
            let survivors: Vec<_> = survivors.map(|(_, voter)| *voter).collect();
            self.election_winner(&survivors, firewall_rules).is_some()
        })
    }

    /// Runs one Raft step: an election if one is needed, and then one client write if there is a
    /// leader. Fails if the leader lacks an acknowledged write.
    pub(super) fn replicate(
        &mut self,
        firewall_rules: &[FirewallRule],
        tick: u64,
    ) -> Result<(), String> {
        let winner = self.election_winner(&self.active_voters(tick), firewall_rules);
        let former_leader = std::mem::replace(&mut self.leader, winner);
        let Some(leader) = winner.map(|id| &self.members[&id]) else {
            return Ok(());
        };
        let last_index = leader.running.unwrap_or_default();
        if last_index < self.committed {
            return Err(format!(
                "elected a leader with {last_index} of {} acknowledged writes",
                self.committed
            ));
        }
        let reachability: Vec<bool> = self
            .members
            .values()
            .map(|member| member.can_exchange_messages(leader, firewall_rules))
            .collect();
        if former_leader != winner {
            // Term 1 belongs to the bootstrap, so the first leader has term 2.
            self.term = self.term.max(1) + 1;
        }
        self.committed = last_index + 1;
        for ((id, member), is_reached) in self.members.iter_mut().zip(reachability) {
            member.is_cut_off = !is_reached;
            if is_reached && member.takes_part(tick) {
                (member.running, member.term, member.serving) =
                    (Some(last_index + 1), self.term, true);
                member.uncommitted = if Some(*id) == winner {
                    UNCOMMITTED_ENTRIES
                } else {
                    0
                };
            }
        }
        self.check_quota();
        self.agree(tick);
        Ok(())
    }
}
