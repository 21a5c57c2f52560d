//! Checks that a cluster with intact volumes starts without an operator, and that a scheduler with
//! an outdated copy of its state does not disturb the running cluster.

use std::collections::BTreeSet;

use etcd_conditions::Code;
use etcd_launch::{ClusterId, MemberId};
use etcd_planner::Target;
use etcd_planner::health::quorum;
use etcd_planner::model::offer::TaskId;
use etcd_planner::model::state::PersistedState;

use super::lineage::wals;
use super::{TaskPhase, World};

/// The number of ticks within which an intact cluster must serve. An adoption waits a minute for
/// evidence of other clusters, and waits again whenever a host returns.
const SELF_START_TIMEOUT_TICKS: u64 = 240;

/// How many ticks the scheduler runs with an outdated state. This exceeds every delay that a newly
/// started scheduler observes.
const OLDER_STATE_DURATION_TICKS: u64 = 200;

/// A copy of the scheduler's state store, which a test puts back later.
pub(super) struct OlderState {
    state: PersistedState,
    target: Target,
}

impl World {
    /// Fails if the newest cluster could have started by itself for too long. Returns whether such
    /// a start is pending, in which case the simulated operator must not give commands.
    pub(super) fn check_self_start(&mut self) -> Result<bool, String> {
        let Some(cluster) = self.cluster_to_start() else {
            self.lineage.startable_since = None;
            return Ok(false);
        };
        let since = *self.lineage.startable_since.get_or_insert(self.tick);
        if self.tick > since + SELF_START_TIMEOUT_TICKS {
            return Err(format!(
                "most volumes of {cluster} are intact since tick {since}, and it does not serve"
            ));
        }
        Ok(true)
    }

    /// Returns the newest cluster if it has no leader although it could start: a majority of its
    /// voters have intact, reachable volumes, and nothing suggests that it has been replaced.
    fn cluster_to_start(&self) -> Option<ClusterId> {
        let id = *self.lineage.clusters.last()?;
        let cluster = &self.etcd.clusters[&id];
        if cluster.leader.is_some() || self.lineage.is_restore_pending {
            return None;
        }
        let members = cluster.members.iter();
        let voters: BTreeSet<MemberId> = members
            .filter(|(_, member)| !member.is_learner)
            .map(|(id, _)| *id)
            .collect();
        let reachable =
            (0..self.agents.len()).filter(|agent| self.is_known_to_be_up(*agent));
        let intact = reachable
            .flat_map(|agent| wals(&self.agents[agent], false))
            .filter(|wal| wal.identity.cluster_id == id && !wal.is_damaged)
            .filter(|wal| voters.contains(&wal.identity.member_id));
        // Require a majority of the target size too, since a cluster that has not yet grown to that
        // size looks like the leftovers of an earlier cluster.
        let size = voters.len().max(self.model.target.members.into());
        let has_majority = intact.count() >= quorum::majority(size);
        (has_majority && !self.suggests_newer_cluster()).then_some(id)
    }

    /// Whether there are signs of a newer cluster: a task or a volume belongs to a cluster that has
    /// not served yet, or an unlabelled task on a dead host might belong to one.
    fn suggests_newer_cluster(&self) -> bool {
        let is_new = |cluster: ClusterId| !self.lineage.clusters.contains(&cluster);
        let by_task = self.tasks.values().any(|task| match task.label {
            Some(cluster) => is_new(cluster),
            None => {
                self.lineage.is_state_lost
                    && self.agents[task.agent].is_dead
                    && !self.lineage.abandoned_hosts.contains(&task.agent)
            }
        });
        let mut on_volumes = self.agents.iter().flat_map(|agent| wals(agent, false));
        by_task || on_volumes.any(|wal| is_new(wal.identity.cluster_id))
    }

    pub(super) fn copy_state(&self) -> OlderState {
        OlderState {
            state: self.stored.clone(),
            target: self.model.target.clone(),
        }
    }

    /// Runs the scheduler for a while with an outdated copy of its state, and checks that it
    /// neither stops a serving member nor starts another cluster. The options are either those of
    /// the copy, as on plain Mesos, or the current ones, as on DC/OS.
    pub(super) fn run_with_older_state(
        &mut self,
        copy: OlderState,
    ) -> Result<(), String> {
        self.note(|| "an older copy of the state is put back".into());
        let newest = *self.lineage.clusters.last().ok_or("no cluster")?;
        let serving: Vec<(TaskId, MemberId)> = self
            .tasks
            .iter()
            .filter(|(_, task)| matches!(task.phase, TaskPhase::Up { .. }))
            .filter(|(_, task)| task.spec.identity.cluster_id == newest)
            .map(|(id, task)| (id.clone(), task.spec.identity.member_id))
            .collect();
        let persisted_cluster = copy.state.cluster().incarnation().ok_or("no cluster")?;
        let persisted_cluster = persisted_cluster.cluster_id;
        let is_known = |member: MemberId| {
            let mut slots = copy.state.slots().values();
            slots.any(|slot| slot.membership().member_id() == Some(member))
        };
        // The scheduler must halt only if a member runs that the outdated state does not know. If
        // the cluster has merely shrunk since the copy, the scheduler carries on.
        let must_halt = serving.iter().any(|(_, member)| !is_known(*member));

        let current_target = (self.model.target_id.clone(), self.model.target.clone());
        self.stored = copy.state;
        if must_halt && self.chance.once_in(2) {
            self.model.target_id = self.stored.target().clone();
            self.model.target = copy.target;
        } else {
            self.store_startup_target(current_target.0.clone());
        }
        self.lineage.is_state_outdated = true;
        self.formed.clear();
        self.crash();

        for _ in 0..OLDER_STATE_DURATION_TICKS {
            self.step()?;
            let is_up = |id: &TaskId| {
                let task = self.tasks.get(id);
                task.is_some_and(|task| matches!(task.phase, TaskPhase::Up { .. }))
            };
            if let Some((id, _)) = serving.iter().find(|(id, _)| !is_up(id)) {
                return Err(format!("the older state has stopped {id} of {newest}"));
            }
            let mut clusters = self.etcd.clusters.iter();
            if let Some((id, _)) =
                clusters.find(|(id, cluster)| **id != newest && cluster.leader.is_some())
            {
                return Err(format!("the older state has started {id} beside {newest}"));
            }
        }
        let conditions = self.conditions();
        let status = format!("{conditions:?}");
        let is_halted = conditions
            .iter()
            .any(|condition| condition.code == Code::OtherCluster);
        let shows_clusters = [persisted_cluster, newest]
            .iter()
            .all(|id| status.contains(&id.to_string()));
        if is_halted != must_halt || is_halted && !shows_clusters {
            return Err(format!("`status` is wrong about the older state: {status}"));
        }
        (self.model.target_id, self.model.target) = current_target;
        Ok(())
    }
}
