//! What an operation reports is true of the simulated etcd and agents.

use etcd_planner::model::state::{
    Goal, Operation, OperationResult, PersistedState, PodGoal,
};

use super::World;
use etcd_planner::Event;
use etcd_planner::commands::operations::progress;

impl World {
    /// Checks the results that `next` adds to the stored state.
    pub(super) fn check_results(&self, next: &PersistedState) -> Result<(), String> {
        for operation in next.operations().all() {
            let result = operation.end.as_ref().map(|(_, result)| result);
            let stored = self.stored.operations().get(operation.id);
            let is_true = match stored.and_then(|stored| stored.end.as_ref()) {
                Some((_, earlier)) => result == Some(earlier),
                None if result == Some(&OperationResult::Succeeded) => {
                    self.is_reached(operation, next)
                }
                None => true,
            };
            if !is_true {
                return Err(format!("a result is untrue, or has changed: {operation:?}"));
            }
        }
        Ok(())
    }

    fn is_reached(&self, operation: &Operation, state: &PersistedState) -> bool {
        let cluster = state
            .cluster()
            .id()
            .and_then(|id| self.etcd.clusters.get(&id));
        match &operation.goal {
            Goal::Pod(
                _,
                PodGoal::Replace {
                    old_member: Some(old),
                    ..
                },
            ) => cluster.is_some_and(|cluster| !cluster.members.contains_key(old)),
            Goal::Pod(
                pod,
                PodGoal::Restart {
                    old_task: Some(old),
                    ..
                },
            ) => {
                let reservation = state.slots()[*pod]
                    .placement()
                    .map(|place| &place.reservation_id);
                self.tasks.get(old).is_none_or(|task| {
                    Some(&task.placement.reservation_id) != reservation
                })
            }
            Goal::Drain(host) => self.agents.iter().all(|agent| {
                agent.host != host.0 || agent.gone || agent.reserved.is_empty()
            }),
            Goal::Restore { .. } => {
                cluster.is_some() && state.cluster().since() >= Some(operation.started_at)
            }
            Goal::Uninstall => self.torn_down,
            _ => true,
        }
    }

    /// At rest, nobody's `--wait` is left waiting. The real scheduler reads the list of agents every ten seconds.
    pub(crate) fn check_operations_have_ended(&mut self) -> Result<(), String> {
        if self.model.state.operations().running().next().is_none() {
            return Ok(());
        }
        self.model
            .apply(Event::Agents(self.agent_facts()), self.now);
        let decision = self.decide();
        // A drain lasts until the old volume is known to be gone, which a service at rest may still wait for.
        let has_old_volumes = self.places_to_give_back() > 0;
        let mut running = decision.state.operations().running();
        match running.find(|operation| {
            !(has_old_volumes && matches!(operation.goal, Goal::Drain(_)))
        }) {
            Some(operation) => Err(format!(
                "all is well, and an operation still runs: {operation:?}, {:?}",
                progress(&self.model, operation)
            )),
            None => Ok(()),
        }
    }
}
