//! Runs each operation with a host that goes off before it or during one of its phases. The
//! simulated operator only follows the remedies in `status`.

use std::collections::BTreeSet;

use etcd_launch::{ClusterId, SlotName, TlsStage};
use etcd_planner::commands::validation::Command;
use etcd_planner::health::quorum;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{MembersPhase, ReplaceOptions, RestoreStage};

use super::World;

const OPERATION_TIMEOUT_TICKS: u64 = 2_500;
/// Within this many ticks, Mesos and the scheduler have noticed a lost host.
const DETECTION_TIMEOUT_TICKS: u64 = 70;
/// The most phases that an operation may have, counting the time before the operation as one.
const MAX_PHASES: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Restore,
    /// A restore that is stopped with `plan stop restore` as soon as the restored members start.
    Rollback,
    /// A reseed from a member that lags behind the two fenced members.
    Reseed,
    Replace,
    Restart,
    Update,
    Growth,
    Shrink,
    TlsSwitch,
    CaRotation,
}

const OPERATIONS: [Operation; 10] = [
    Operation::Restore,
    Operation::Rollback,
    Operation::Reseed,
    Operation::Replace,
    Operation::Restart,
    Operation::Update,
    Operation::Growth,
    Operation::Shrink,
    Operation::TlsSwitch,
    Operation::CaRotation,
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct HostAwayCase {
    operation: Operation,
    has_spare_agent: bool,
    host_returns: bool,
    /// The phase in which the host goes off, modulo the number of phases. 0 means before the
    /// operation.
    phase: usize,
}

impl HostAwayCase {
    /// How many consecutive seeds cover all combinations of operation, spare agent, returning host
    /// and phase.
    pub(crate) const COUNT: u64 = OPERATIONS.len() as u64 * 4 * MAX_PHASES;

    pub(crate) fn from_seed(seed: u64) -> Self {
        let seed = usize::try_from(seed).unwrap();
        let (operation, variant) = (seed % OPERATIONS.len(), seed / OPERATIONS.len());
        HostAwayCase {
            operation: OPERATIONS[operation],
            has_spare_agent: variant % 2 == 0,
            host_returns: variant % 4 == 0 || variant % 4 == 3,
            // The offset makes the first seeds, which are the ones that CI runs, differ in their
            // phases too.
            phase: variant / 4 + variant % 4 * 2,
        }
    }

    /// Returns the initial numbers of members and of spare agents.
    pub(crate) fn members_and_spare_agents(self) -> (u16, usize) {
        let spare = usize::from(self.has_spare_agent);
        match self.operation {
            Operation::Shrink => (5, spare),
            Operation::Growth => (3, 2 + spare),
            Operation::Reseed => (3, 2 * spare),
            _ => (3, spare),
        }
    }
}

impl World {
    /// Runs the operation without faults, and returns the ticks at which its phases begin. A phase
    /// begins with each new waiting reason or stage.
    pub(crate) fn phase_start_ticks(
        &mut self,
        case: HostAwayCase,
    ) -> Result<Vec<u64>, String> {
        self.prepare_case(case)?;
        self.request_case_operation(case)?;
        let (mut seen_phases, mut phases) = (BTreeSet::new(), Vec::new());
        for _ in 0..OPERATION_TIMEOUT_TICKS {
            self.step_case(case)?;
            if self.is_converged() && phases.len() < usize::try_from(MAX_PHASES).unwrap()
            {
                return Ok(phases);
            }
            let seen_count = seen_phases.len();
            let waiting = self.decide().waiting;
            seen_phases.extend(waiting.values().map(|reason| reason.code().to_owned()));
            let state = &self.stored;
            seen_phases.insert(format!(
                "{:?}",
                (
                    state.cluster().phase(),
                    state.restore().map(|restore| &restore.stage),
                    state.export().is_some(),
                    state
                        .ca_state()
                        .rotation
                        .as_ref()
                        .map(|rotation| rotation.stage),
                    state
                        .launch_configs_in_use()
                        .map(|launch_config| launch_config.tls)
                        .max(),
                )
            ));
            if seen_phases.len() > seen_count {
                phases.push(self.tick);
            }
        }
        Err(format!(
            "undisturbed, it does not end or has too many phases: {phases:?}"
        ))
    }

    pub(crate) fn operate_with_host_away(
        &mut self,
        case: HostAwayCase,
        phases: &[u64],
    ) -> Result<(), String> {
        let cluster = self.prepare_case(case)?;
        let off_at = (case.phase % (phases.len() + 1))
            .checked_sub(1)
            .map(|phase| phases[phase]);
        if off_at.is_none() && case.operation != Operation::Reseed {
            self.kill_a_members_host();
            self.run_without_operator(DETECTION_TIMEOUT_TICKS)?;
        }
        let requested = self.request_case_operation(case);
        // Other commands may be refused, which changes nothing. But a restore or reseed must be
        // accepted, or the service could not recover.
        if matches!(case.operation, Operation::Restore | Operation::Reseed) {
            requested?;
        }
        if let Some(off_at) = off_at {
            while self.tick < off_at {
                self.step_case(case)?;
            }
            self.kill_a_members_host();
        }

        let (start, away_for) = (self.tick, [8, 40, 400][self.pick(3)]);
        // Half of the time, the operator gives up on a host that will return.
        let waits_for_host = case.host_returns && self.chance.once_in(2);
        self.reader.waits_for_hosts = waits_for_host;
        for _ in 0..OPERATION_TIMEOUT_TICKS {
            self.step_case(case)?;
            self.check_writes_remain(cluster)?;
            let stage = self.stored.restore().map(|restore| &restore.stage);
            if let Some(RestoreStage::Failed(why)) = stage.filter(|_| off_at.is_none()) {
                return Err(format!("it has passed its dry run, and fails: {why}"));
            }
            if case.host_returns && self.tick == start + away_for {
                // The loss of one host must not block clients for long. A reseed and a cluster with
                // fewer than three voters, as in a rollback, are exempt: their first members have
                // writes that no other member has.
                if away_for > 40
                    && case.operation != Operation::Reseed
                    && quorum::voter_count(&self.stored) >= 3
                    && !self.serves_clients()
                {
                    return Err("clients wait for one host".into());
                }
                self.power_on_all();
            }
            if self.tick > start + away_for + DETECTION_TIMEOUT_TICKS
                && self.is_converged()
            {
                return self.check_end_state();
            }
        }
        self.run_until(1, |_| false)
    }

    fn prepare_case(&mut self, case: HostAwayCase) -> Result<ClusterId, String> {
        // Turn off the scheduled backups that come with `obeys`, because they would hide the loss
        // of a volume.
        self.obeys = false;
        if case.operation == Operation::CaRotation {
            self.model.target.tls = TlsStage::On;
        }
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| world.is_converged())?;
        self.run_without_operator(15)?;
        if case.operation == Operation::Reseed {
            let [survivor, second, third] =
                [0, 1, 2].map(|pod| self.agent_of(SlotName::of(pod)).unwrap());
            self.kill_host(survivor);
            self.run_without_operator(5)?;
            self.power_on_all();
            self.kill_host(second);
            self.kill_host(third);
            self.run_without_operator(DETECTION_TIMEOUT_TICKS)?;
        }
        Ok(*self.formed.first().unwrap())
    }

    /// Requests the case's operation. Returns the refusal if the command fails its validation,
    /// which is also its dry run.
    fn request_case_operation(&mut self, case: HostAwayCase) -> Result<(), String> {
        let pods = self.stored.slots().names();
        let fenced = pods
            .filter(|pod| {
                self.agent_of(*pod)
                    .is_some_and(|agent| self.agents[agent].is_dead)
            })
            .collect();
        let pod = SlotName::of(0);
        let heartbeat = self.model.target.tuning.heartbeat_interval_ms;
        let command = match case.operation {
            Operation::Restore | Operation::Rollback => Command::Restore {
                backup: "1".into(),
                deletes_old: false,
                without_saving: false,
                fenced,
            },
            Operation::Reseed => Command::Reseed { pod, fenced },
            Operation::Replace => Command::ReplacePod {
                pod,
                how: ReplaceOptions::default(),
            },
            Operation::Restart => Command::RestartPod { pod },
            Operation::CaRotation => Command::TellPlan {
                verb: PlanVerb::Start,
                part: PlanPart::plan(PlanName::RotateCa),
            },
            Operation::Update => {
                self.set_target(3, heartbeat + 50);
                return Ok(());
            }
            Operation::Growth => {
                self.set_target(5, heartbeat);
                return Ok(());
            }
            Operation::Shrink => {
                self.set_target(3, heartbeat);
                return Ok(());
            }
            Operation::TlsSwitch => {
                self.set_tls();
                return Ok(());
            }
        };
        let (event, _) = command
            .validate(&self.model, "alice".into())
            .map_err(|refusal| refusal.to_string())?;
        self.inbox.push(event);
        Ok(())
    }

    fn step_case(&mut self, case: HostAwayCase) -> Result<(), String> {
        let is_restoring = self
            .stored
            .restore()
            .is_some_and(|restore| restore.error.is_none() && restore.number == 1);
        if case.operation == Operation::Rollback
            && is_restoring
            && self.stored.cluster().phase() == MembersPhase::Forming
        {
            self.tell_plan(PlanVerb::Stop, PlanPart::plan(PlanName::Restore));
        }
        self.step()
    }

    fn run_without_operator(&mut self, ticks: u64) -> Result<(), String> {
        self.reader.waits_until = self.tick + ticks + 2;
        (0..ticks).try_for_each(|_| self.step())
    }

    pub(super) fn agent_of(&self, pod: SlotName) -> Option<usize> {
        self.agent_number(&self.stored.slots().get(pod)?.placement()?.agent_id)
    }

    fn kill_a_members_host(&mut self) {
        let agents: Vec<usize> = self
            .stored
            .slots()
            .names()
            .filter_map(|pod| self.agent_of(pod))
            .collect();
        let agent = agents[self.pick(agents.len() as u64)];
        self.hidden.injected_at = Some(self.tick);
        self.kill_host(agent);
    }

    fn power_on_all(&mut self) {
        for agent in 0..self.agents.len() {
            if self.agents[agent].is_dead {
                self.power_on(agent);
            }
        }
    }

    fn serves_clients(&self) -> bool {
        self.current_cluster()
            .is_some_and(crate::etcd::Cluster::accepts_writes)
    }

    /// Checks that each write that `cluster` has acknowledged is still in a new cluster, in a
    /// backup or on a volume, or was on a volume that the operator has released.
    fn check_writes_remain(&self, cluster: ClusterId) -> Result<(), String> {
        let acknowledged = self.etcd.clusters[&cluster].committed;
        let disks = self
            .agents
            .iter()
            .flat_map(|agent| agent.reserved.values())
            .flat_map(|reserved| reserved.volumes.values());
        let surviving_writes = disks
            .flat_map(|disk| disk.wal.iter().chain(&disk.kept))
            .filter(|wal| wal.identity.cluster_id == cluster)
            .map(|wal| wal.log)
            .chain(self.restores.protected_clusters.get(&cluster).copied())
            .chain(self.restores.released_writes.get(&cluster).copied())
            .max();
        if surviving_writes < Some(acknowledged) {
            return Err(format!(
                "{surviving_writes:?} of {acknowledged} acknowledged writes are left"
            ));
        }
        Ok(())
    }
}
