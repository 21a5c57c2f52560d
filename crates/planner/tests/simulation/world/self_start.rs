//! The property that an intact cluster starts by itself, and that an older state of the scheduler leaves it alone.

use std::collections::BTreeSet;

use etcd_launch::{ClusterId, MemberId};
use etcd_planner::offer::TaskId;
use etcd_planner::quorum;
use etcd_planner::record::Record;

use super::lineage::wals;
use super::{TaskPhase, World};

/// An adoption waits for evidence for a minute, and again whenever a host returns.
const SERVES_WITHIN: u64 = 240;

/// Longer than every wait of a scheduler that has just started.
const OLDER_STATE_RUNS: u64 = 200;

impl World {
    /// Returns whether the newest cluster has to start by itself, so that the operator types nothing meanwhile.
    pub(super) fn check_self_start(&mut self) -> Result<bool, String> {
        let Some(cluster) = self.cluster_to_start() else {
            self.lineage.startable_since = None;
            return Ok(false);
        };
        let since = *self.lineage.startable_since.get_or_insert(self.tick);
        if self.tick > since + SERVES_WITHIN {
            return Err(format!(
                "most volumes of {cluster} are intact since tick {since}, and it does not serve"
            ));
        }
        Ok(true)
    }

    /// The newest cluster, if it has no leader although nothing speaks against its start.
    fn cluster_to_start(&self) -> Option<ClusterId> {
        let id = *self.lineage.clusters.last()?;
        let cluster = &self.etcd.clusters[&id];
        if cluster.leader.is_some() || self.lineage.is_replacement_ordered {
            return None;
        }
        let members = cluster.members.iter();
        let voters: BTreeSet<MemberId> = members
            .filter(|(_, member)| !member.is_learner)
            .map(|(id, _)| *id)
            .collect();
        let reachable = (0..self.agents.len()).filter(|agent| self.is_noticed_up(*agent));
        let intact = reachable
            .flat_map(|agent| wals(&self.agents[agent], false))
            .filter(|wal| wal.identity.cluster_id == id && !wal.is_damaged)
            .filter(|wal| voters.contains(&wal.identity.member_id));
        // A cluster that has yet to grow to its size looks like the leftovers of an earlier one.
        let size = voters.len().max(self.model.target.members.into());
        let has_majority = intact.count() >= quorum::majority(size);
        (has_majority && !self.suggests_newer_cluster()).then_some(id)
    }

    /// Whether a task or a volume is of a cluster that has not served yet, or could be for all that Mesos shows.
    fn suggests_newer_cluster(&self) -> bool {
        let is_new = |cluster: ClusterId| !self.lineage.clusters.contains(&cluster);
        let by_task = self.tasks.values().any(|task| match task.label {
            Some(cluster) => is_new(cluster),
            None => {
                self.lineage.is_state_lost
                    && self.agents[task.agent].is_dead
                    && !self.lineage.given_up.contains(&task.agent)
            }
        });
        let mut on_volumes = self.agents.iter().flat_map(|agent| wals(agent, false));
        by_task || on_volumes.any(|wal| is_new(wal.identity.cluster_id))
    }

    /// The scheduler runs for a while with a copy of its state from before the last restore or reseed.
    pub(super) fn run_with_older_state(&mut self, copy: Record) -> Result<(), String> {
        self.note(|| "an older copy of the state is put back".into());
        let newest = *self.lineage.clusters.last().ok_or("no cluster")?;
        let serving: Vec<TaskId> = self
            .tasks
            .iter()
            .filter(|(_, task)| matches!(task.phase, TaskPhase::Up { .. }))
            .filter(|(_, task)| task.spec.identity.cluster_id == newest)
            .map(|(id, _)| id.clone())
            .collect();
        let recorded = copy.cluster.incarnation().ok_or("no cluster")?.cluster_id;
        self.stored = copy;
        self.lineage.is_state_outdated = true;
        self.formed.clear();
        self.crash();

        for _ in 0..OLDER_STATE_RUNS {
            self.step()?;
            let is_up = |id: &&TaskId| {
                let task = self.tasks.get(*id);
                task.is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
            };
            if let Some(id) = serving.iter().find(|id| !is_up(id)) {
                return Err(format!("the older state has stopped {id} of {newest}"));
            }
            let mut clusters = self.etcd.clusters.iter();
            if let Some((id, _)) =
                clusters.find(|(id, cluster)| **id != newest && cluster.leader.is_some())
            {
                return Err(format!("the older state has started {id} beside {newest}"));
            }
        }
        let status = format!("{:?}", self.conditions());
        if ![recorded, newest]
            .iter()
            .all(|id| status.contains(&id.to_string()))
        {
            return Err(format!("`status` does not show both clusters: {status}"));
        }
        Ok(())
    }
}
