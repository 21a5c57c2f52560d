//! Checks that the result which an operation reports matches the simulated etcd and agents.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{ClusterId, MemberId, SlotName};
use etcd_planner::Event;
use etcd_planner::commands::operations::{
    FailureMode, StartupOptionsChange, progress, record_start,
};
use etcd_planner::model::offer::{Hostname, TaskId};
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::Stage;
use etcd_planner::model::state::{
    Goal, Membership, Operation, OperationId, OperationResult, PersistedState, PodGoal,
    TargetId, UpdateGoal,
};

use super::overlapping_commands::plan_command;
use super::{Task, TaskPhase, World};
use crate::etcd::Cluster;

/// What the simulation records in order to check the results of operations.
#[derive(Default)]
pub(super) struct OperationEvidence {
    /// The total number of defragmentations that the simulated etcd has run.
    pub(super) defragmentations: u64,
    at_start: BTreeMap<OperationId, StateAtStart>,
    /// For each operation that ended without success, the setbacks that had occurred by the time it
    /// ended.
    setbacks: BTreeMap<OperationId, Vec<FailureMode>>,
}

/// The state of the simulation when an operation was first persisted.
struct StateAtStart {
    cluster: Option<ClusterId>,
    /// The member of each pod, with its host.
    members: BTreeMap<SlotName, (MemberId, Hostname)>,
    /// The tasks whose etcd was running.
    tasks: BTreeSet<TaskId>,
    defragmentations: u64,
}

fn runs_etcd(task: &Task) -> bool {
    matches!(task.phase, TaskPhase::Up { .. })
}

impl World {
    /// Checks the operation results that `next` adds to the persisted state, and that no earlier
    /// result changes.
    pub(super) fn check_operation_results(
        &mut self,
        next: &PersistedState,
    ) -> Result<(), String> {
        for operation in next.operations().all() {
            if !self.evidence.at_start.contains_key(&operation.id) {
                let snapshot = self.capture_start_state();
                self.evidence.at_start.insert(operation.id, snapshot);
            }
            let result = operation.end.as_ref().map(|(_, result)| result);
            let stored = self.stored.operations().get(operation.id);
            let is_correct = match (stored.and_then(|stored| stored.end.as_ref()), result)
            {
                (Some((_, earlier)), _) => result == Some(earlier),
                (None, None) => true,
                (None, Some(OperationResult::Succeeded)) => {
                    self.is_goal_reached(operation, next)
                }
                (None, Some(_)) => {
                    let setbacks = self.setbacks(operation, next);
                    self.evidence.setbacks.insert(operation.id, setbacks);
                    true
                }
            };
            if !is_correct {
                return Err(format!("a result is untrue, or has changed: {operation:?}"));
            }
        }
        Ok(())
    }

    /// Persists the target `to`, as a scheduler does when it starts with changed options.
    pub(super) fn store_startup_target(&mut self, to: TargetId) {
        let from = std::mem::replace(self.stored.edit_target(), to.clone());
        if from != to {
            let update = UpdateGoal {
                from,
                to,
                options: BTreeSet::from(["some.option".to_owned()]),
            };
            record_start(
                &mut self.stored,
                StartupOptionsChange::Update(update),
                "the options file",
                self.now,
            );
        }
    }

    fn capture_start_state(&self) -> StateAtStart {
        let members = self.stored.slots().iter().filter_map(|(pod, slot)| {
            let host = slot.placement()?.hostname.clone();
            Some((pod, (slot.membership().member_id()?, host)))
        });
        let running = self.tasks.iter().filter(|(_, task)| runs_etcd(task));
        // A defragmentation that is still in progress counts towards an operation that starts now.
        let mut steps = self
            .stored
            .maintenance()
            .open()
            .into_iter()
            .flat_map(|round| round.steps.values());
        let is_defragmenting = steps.any(|step| {
            !matches!(
                step.stage,
                Stage::Pending
                    | Stage::Done {
                        size_after: Some(_),
                        ..
                    }
            )
        });
        StateAtStart {
            cluster: self.stored.cluster().id(),
            members: members.collect(),
            tasks: running.map(|(id, _)| id.clone()).collect(),
            defragmentations: self
                .evidence
                .defragmentations
                .saturating_sub(is_defragmenting.into()),
        }
    }

    fn cluster_of(&self, state: &PersistedState) -> Option<&Cluster> {
        self.etcd.clusters.get(&state.cluster().id()?)
    }

    fn has_member(&self, state: &PersistedState, member: MemberId) -> bool {
        self.cluster_of(state)
            .is_some_and(|cluster| cluster.members.contains_key(&member))
    }

    /// Returns the current task of each slot. Earlier tasks, which may still run on an unreachable
    /// host, are left out.
    fn current_tasks<'w>(
        &'w self,
        state: &'w PersistedState,
    ) -> impl Iterator<Item = (&'w TaskId, &'w Task)> {
        let launches = state.slots().values().filter_map(|slot| slot.running());
        launches.filter_map(|launch| self.tasks.get_key_value(&launch.task_id))
    }

    fn is_host_empty(&self, host: &Hostname) -> bool {
        let mut agents = self.agents.iter();
        agents
            .all(|agent| agent.host != host.0 || agent.gone || agent.reserved.is_empty())
    }

    /// Whether the simulation confirms that `operation` has reached its goal. A fault may strike
    /// between reaching the goal and reporting the result, so this checks only what no fault can
    /// undo.
    fn is_goal_reached(&self, operation: &Operation, state: &PersistedState) -> bool {
        let start = &self.evidence.at_start[&operation.id];
        let has_cluster = self.cluster_of(state).is_some();
        match &operation.goal {
            Goal::Stored => self.stored.operations().get(operation.id).is_none(),
            Goal::Pod(pod, goal) => self.is_pod_goal_reached(*pod, goal, state),
            Goal::Drain(host) => self.is_host_empty(host),
            Goal::GoneHost(host, ..) => {
                let mut members = start
                    .members
                    .iter()
                    .filter(|(pod, _)| self.model.target.wants(**pod));
                members.all(|(_, (member, on))| {
                    on != host || !self.has_member(state, *member)
                })
            }
            Goal::Plan(plan) => self.is_plan_done(*plan, operation, state),
            Goal::Rollout(plan, target) => {
                state.target() == target && self.is_plan_done(*plan, operation, state)
            }
            Goal::Update(update) => {
                let is_reverted =
                    update.from != update.to && *state.target() == update.from;
                let is_awaited_target =
                    update.from != update.to || *state.target() == update.to;
                !is_reverted && is_awaited_target && self.runs_target(state)
            }
            Goal::Restore { .. } => {
                has_cluster && state.cluster().since() >= Some(operation.started_at)
            }
            Goal::Stop(_) => has_cluster,
            Goal::SaveVolumes(pod) => self.has_saved_volumes_of(*pod),
            Goal::StopCluster => {
                let running = self
                    .current_tasks(state)
                    .filter(|(_, task)| runs_etcd(task));
                2 * running.count() <= state.slots().values().count()
            }
            Goal::StartCluster => has_cluster && state.cluster().id() == start.cluster,
            Goal::Uninstall => self.torn_down,
            // These goals never succeed here: a scheduler start turns an announced update into a
            // normal one, and the simulation has no controller that reports a job's result.
            Goal::AnnouncedUpdate(_) | Goal::Job | Goal::PrefixRestore { .. } => false,
        }
    }

    fn is_pod_goal_reached(
        &self,
        pod: SlotName,
        goal: &PodGoal,
        state: &PersistedState,
    ) -> bool {
        let slot = &state.slots()[pod];
        let member = slot.membership().member_id();
        let has_run = member
            .and_then(|member| self.cluster_of(state)?.members.get(&member))
            .is_some_and(|member| member.had_log);
        let mut tasks = self
            .current_tasks(state)
            .map(|(_, task)| task)
            .filter(|task| task.spec.pod.current() == pod);
        match goal {
            PodGoal::Replace {
                old_member: Some(old),
                ..
            } => self.cluster_of(state).is_some() && !self.has_member(state, *old),
            PodGoal::Restart {
                old_task: Some(old),
                ..
            } => {
                let reservation =
                    slot.placement().map(|placement| &placement.reservation_id);
                self.tasks.get(old).is_none_or(|task| {
                    Some(&task.placement.reservation_id) != reservation
                })
            }
            PodGoal::Replace {
                old_member: None, ..
            }
            | PodGoal::Restart { old_task: None, .. } => has_run,
            PodGoal::Keep(kept) => member == *kept && has_run,
            // The new member that replaces a paused member may run in the same pod.
            PodGoal::Pause => state.slots().has(pod.leaving()) || !tasks.any(runs_etcd),
            PodGoal::Resume => tasks.all(|task| task.phase != TaskPhase::Paused),
        }
    }

    fn is_plan_done(
        &self,
        plan: PlanName,
        operation: &Operation,
        state: &PersistedState,
    ) -> bool {
        let start = &self.evidence.at_start[&operation.id];
        // Not every operation covers the whole plan: an operator may also resume a plan, or repeat
        // one of its steps.
        let is_whole_plan =
            operation.request == plan_command(PlanVerb::Start, plan).to_string();
        match plan {
            PlanName::Maintenance => {
                self.evidence.defragmentations > start.defragmentations
            }
            PlanName::RollingRestart | PlanName::RotateCa if is_whole_plan => {
                // The simulation's ticks are too coarse to tell a launch just before the command
                // from one just after it, so the persisted launch time is used too.
                let launches = state.slots().values().filter_map(|slot| slot.running());
                let earlier: Vec<&TaskId> = launches
                    .filter(|launch| launch.issued < operation.started_at)
                    .map(|launch| &launch.task_id)
                    .collect();
                let mut tasks = self.current_tasks(state);
                tasks.all(|(id, task)| {
                    !runs_etcd(task)
                        || !start.tasks.contains(id)
                        || !earlier.contains(&id)
                })
            }
            PlanName::Update => self.runs_target(state),
            PlanName::SwitchTls => {
                let mut tasks = self.current_tasks(state);
                tasks.all(|(_, task)| {
                    !runs_etcd(task) || task.spec.tls == self.model.target.tls
                })
            }
            PlanName::Decommission => state
                .slots()
                .names()
                .all(|pod| self.model.target.wants(pod.current())),
            PlanName::Deploy | PlanName::Restore => {
                self.cluster_of(state).is_some() || self.torn_down
            }
            // A cluster that has not formed has no member to recover or restart.
            PlanName::Recovery | PlanName::RollingRestart | PlanName::RotateCa => {
                self.cluster_of(state).is_some()
                    || self.torn_down
                    || !state.cluster().is_formed()
            }
        }
    }

    /// Whether every running etcd has the options of the current target.
    fn runs_target(&self, state: &PersistedState) -> bool {
        let target_tuning = &self.model.target.tuning;
        // Adopted tasks are exempt. An adoption cannot know the options of a running member, so the
        // manual asks for a rolling restart afterwards.
        let launches = state.slots().values().filter_map(|slot| slot.running());
        let adopted: Vec<&TaskId> = launches
            .filter(|launch| Some(launch.issued) <= state.adopted_at())
            .map(|launch| &launch.task_id)
            .collect();
        let mut running = self
            .current_tasks(state)
            .filter(|(id, task)| runs_etcd(task) && !adopted.contains(id));
        running.all(|(_, task)| {
            let task_tuning = &task.spec.tuning;
            (
                task_tuning.heartbeat_interval_ms,
                task_tuning.snapshot_count,
            ) == (
                target_tuning.heartbeat_interval_ms,
                target_tuning.snapshot_count,
            )
        })
    }

    /// Returns the simulated facts that could explain why an operation has not succeeded, such as
    /// its member having been replaced meanwhile.
    fn setbacks(
        &self,
        operation: &Operation,
        state: &PersistedState,
    ) -> Vec<FailureMode> {
        let start = &self.evidence.at_start[&operation.id];
        let has_new_cluster = state.cluster().id() != start.cluster;
        let is_gone = |pod: &SlotName, member: MemberId| {
            let slot = state.slots().get(*pod);
            slot.is_none_or(|slot| {
                slot.membership().member_id() != Some(member)
                    || matches!(slot.membership(), Membership::Lost { .. })
            })
        };
        let mut setbacks = Vec::new();
        if has_new_cluster {
            setbacks.push(FailureMode::ClusterRestored);
        }
        if start
            .members
            .iter()
            .any(|(pod, (member, _))| is_gone(pod, *member))
        {
            setbacks.push(FailureMode::NotDefragmented);
        }
        match &operation.goal {
            Goal::Pod(pod, _) if !self.model.target.wants(*pod) => {
                setbacks.push(FailureMode::PodLeaves)
            }
            Goal::Pod(pod, _)
                if start
                    .members
                    .get(pod)
                    .is_some_and(|(member, _)| is_gone(pod, *member)) =>
            {
                setbacks.push(FailureMode::NewMember);
            }
            Goal::Drain(host) if !self.is_host_empty(host) => {
                setbacks.push(FailureMode::HostNeeded)
            }
            Goal::Restore { .. } if !has_new_cluster => {
                setbacks.push(FailureMode::NothingRestored)
            }
            _ => {}
        }
        setbacks
    }

    /// Whether `setback` had occurred when operation `id` ended without success.
    pub(super) fn had_setback(&self, id: OperationId, setback: FailureMode) -> bool {
        self.evidence
            .setbacks
            .get(&id)
            .is_some_and(|setbacks| setbacks.contains(&setback))
    }

    /// Checks that no operation is still running once the service has converged, so that no
    /// `--wait` would hang. The list of agents is refreshed first, as the real scheduler does every
    /// ten seconds.
    pub(crate) fn check_operations_have_ended(&mut self) -> Result<(), String> {
        if self.model.state.operations().running().next().is_none() {
            return Ok(());
        }
        self.model
            .apply(Event::Agents(self.agent_facts()), self.now);
        let decision = self.decide();
        // A drain lasts until the old volume is known to be gone, so it may still be running in a
        // converged service.
        let has_old_volumes = self.reservations_to_release() > 0;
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
