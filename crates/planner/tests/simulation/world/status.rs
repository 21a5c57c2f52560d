//! Checks that `status` describes the simulated cluster correctly, and simulates an operator who
//! follows its advice until the cluster is healthy.

use std::collections::BTreeMap;

use etcd_api::next_step::most_urgent;
use etcd_conditions::{Code, Condition, Verdict};
use etcd_planner::Decision;
use etcd_planner::WaitingReason;
use etcd_planner::health::tolerance;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::status::facts::ComponentFacts;
use etcd_planner::status::{SchedulerFacts, StatusReport, status};

use super::World;
use super::hidden_faults::DETECTION_TIMEOUT_TICKS;
use super::injected::InjectedFault;
use super::sources::Source;

const READ_INTERVAL_TICKS: u64 = 10;
const CHECK_INTERVAL_TICKS: u64 = 7;

/// The number of consecutive checks within which the scheduler must have noticed a lower fault
/// tolerance, provided that all reports reach it.
const MAX_OVERSTATED_CHECKS: u32 = 3;

/// The number of consecutive checks within which an injected fault must have a condition. This is
/// generous because a peer link counts as failed only after half a minute.
const MAX_MISSED_CHECKS: u32 = 7;

#[derive(Default)]
pub(super) struct StatusReader {
    /// The epoch of the scheduler's Mesos subscription at the last check. A new epoch resets the
    /// counters.
    epoch: u64,
    /// The number of consecutive checks in which `status` claimed to tolerate more failures than
    /// the cluster really does.
    overstated_checks: u32,
    /// For each injected fault, the number of consecutive checks in which no condition reported it.
    missed_checks: BTreeMap<InjectedFault, u32>,
    /// The tick until which the operator waits for the last command to take effect.
    pub(super) waits_until: u64,
    /// Whether the operator expects the hosts that are switched off to return.
    pub(super) waits_for_hosts: bool,
}

impl World {
    pub(crate) fn follows_status(&self) -> bool {
        self.faults.follows_status()
    }

    pub(crate) fn conditions(&mut self) -> Vec<Condition> {
        let decision = self.decide();
        self.status_after(&decision).conditions
    }

    /// Returns the status that the API would show after this decision.
    pub(super) fn status_after(&self, decision: &Decision) -> StatusReport {
        let mut components = ComponentFacts {
            backups: self.store_facts(),
            ..ComponentFacts::default()
        };
        components.process.has_temporary_sandbox = self.faults.is_store_in_sandbox;
        if !self.faults.is_store_in_sandbox {
            components.options.backup.store = Some("s3://backups".to_owned());
        }
        let facts = SchedulerFacts {
            components: Some(components),
            ..SchedulerFacts::from_decision(decision)
        };
        status(&self.model, &facts)
    }

    /// Records the status after one planner pass. In a run with only planned maintenance and no
    /// faults, fails if the status reports a fault.
    pub(super) fn check_planner_pass(
        &mut self,
        facts: &SchedulerFacts,
    ) -> Result<(), String> {
        let StatusReport {
            conditions, plans, ..
        } = status(&self.model, facts);
        if let Some(digest) = &mut self.digest {
            digest.add_waiting(&facts.waiting, facts.service_waiting.as_ref());
            digest.add_status(self.tick, &conditions);
            digest.add_plans(&plans);
        }
        if let Some(codes) = &mut self.codes {
            codes.extend(conditions.iter().map(|condition| condition.code));
        }
        match conditions
            .iter()
            .find(|condition| condition.is_fault() && self.faults.planned_until > 0)
        {
            Some(fault) => Err(format!(
                "false alarm: {} of {}: {fault}",
                fault.code, fault.subject
            )),
            None => Ok(()),
        }
    }

    pub(super) fn check_status(&mut self) -> Result<(), String> {
        if !self.tick.is_multiple_of(CHECK_INTERVAL_TICKS) {
            return Ok(());
        }
        let decision = self.decide();
        if let Some(WaitingReason::NotAdopted { why }) = &decision.service_waiting
            && self.model.state.has_begun()
        {
            self.follow_adoption_advice(why);
        }
        if decision.state != self.model.state {
            // The scheduler publishes a decision's waiting reasons only together with its new
            // state, so no operator would see them with the current state.
            return Ok(());
        }
        for pod in decision.waiting.keys() {
            self.check_refusals(etcd_conditions::Pod(*pod))?;
        }
        let conditions = self.status_after(&decision).conditions;
        self.check_symptoms(&conditions)?;
        self.check_deadlines(&conditions)?;
        // If probes are faulty, the other sources need time to reveal a problem, so the verdict may
        // lag. `check_symptoms` limits that delay.
        let is_informed = self
            .sources
            .fault
            .is_none_or(|fault| fault.source != Source::Probe);
        if Verdict::from_conditions(&conditions) == Verdict::Healthy
            && is_informed
            && !self.serves_with_all_voters()
        {
            return Err(format!(
                "the verdict is healthy, and etcd is not: {conditions:?}"
            ));
        }
        self.check_advice(&conditions)
    }

    fn serves_with_all_voters(&self) -> bool {
        let id = self.model.state.cluster().reported_id();
        let cluster = id.and_then(|id| self.etcd.clusters.get(&id));
        cluster.is_some_and(|cluster| cluster.is_fully_available(self.tick))
            && !self.has_expired_certificate()
    }

    /// Checks that each lasting injected fault is reported by a condition, and that `status` does
    /// not overstate how many failures the cluster tolerates.
    pub(super) fn check_faults(&mut self) -> Result<(), String> {
        if !self.tick.is_multiple_of(READ_INTERVAL_TICKS) {
            return Ok(());
        }
        let is_same_scheduler =
            std::mem::replace(&mut self.reader.epoch, self.epoch) == self.epoch;
        let receives_all_reports = is_same_scheduler
            && self.sources.fault.is_none()
            && self
                .agents
                .iter()
                .all(|agent| agent.is_dead || agent.down_until <= self.tick);
        let conditions = self.conditions();

        let claimed = u32::try_from(tolerance::tolerated_failures(&self.model)).unwrap();
        let cluster = self
            .formed
            .first()
            .and_then(|id| self.etcd.clusters.get(id));
        let is_overstated = claimed > 0
            && Verdict::from_conditions(&conditions) != Verdict::Down
            && cluster.is_some_and(|cluster| {
                !cluster.tolerates(claimed, &self.etcd.blocks, self.tick)
            });
        // A peer link counts as failed only some seconds after both of its members have started, so
        // recent starts get a grace period.
        let started_at = cluster.and_then(|cluster| {
            cluster
                .members
                .values()
                .map(|member| member.started_at)
                .max()
        });
        let is_settled =
            started_at.is_none_or(|at| self.tick > at + DETECTION_TIMEOUT_TICKS);
        self.reader.overstated_checks = if is_overstated && receives_all_reports {
            self.reader.overstated_checks + u32::from(is_settled)
        } else {
            0
        };
        if self.reader.overstated_checks >= MAX_OVERSTATED_CHECKS {
            return Err(format!("not true of etcd: tolerates {claimed} failures"));
        }

        let previously_missed = std::mem::take(&mut self.reader.missed_checks);
        // An outdated state describes other pods than the serving ones, so it cannot be expected to
        // report their faults.
        let receives_all_reports =
            receives_all_reports && !self.lineage.is_state_outdated;
        for fault in self
            .injected_faults()
            .into_iter()
            .filter(|_| receives_all_reports)
        {
            if conditions
                .iter()
                .any(|condition| fault.is_reported_by(condition))
            {
                continue;
            }
            let missed_checks = previously_missed
                .get(&fault)
                .map_or(1, |missed_checks| missed_checks + 1);
            if missed_checks >= MAX_MISSED_CHECKS {
                let codes: Vec<_> = conditions
                    .iter()
                    .map(|condition| (condition.code, condition.subject.to_string()))
                    .collect();
                return Err(format!("missed fault: {fault:?} is not in {codes:?}"));
            }
            self.reader.missed_checks.insert(fault, missed_checks);
        }
        Ok(())
    }

    /// Simulates an operator who reads `status` and follows its most urgent advice. While faults
    /// are injected, the operator reads it only occasionally, so that faults accumulate.
    pub(super) fn follow_status(&mut self) {
        // The operator reads `status` one tick after the executors have sent their periodic
        // reports.
        if self.tick % READ_INTERVAL_TICKS != 1
            || self.tick < self.reader.waits_until
            || self.faulty() && !self.chance.once_in(8)
        {
            return;
        }
        let conditions = self.conditions();
        let next_step = most_urgent(&conditions);
        self.note(|| {
            format!(
                "{:?}, next step: {:?}",
                Verdict::from_conditions(&conditions),
                next_step.map(ToString::to_string)
            )
        });
        // A retained volume only takes up space, so `status` does not name it as the next step. The
        // operator releases it once the cluster is healthy.
        if conditions
            .iter()
            .any(|condition| condition.code == Code::VolumeKept)
            && Verdict::from_conditions(&conditions) == Verdict::Healthy
        {
            self.tell_plan(PlanVerb::Continue, PlanPart::plan(PlanName::Decommission));
        }
        let warnings = conditions.iter().filter(|condition| {
            [Code::UnsavedData, Code::MemberNote, Code::ZoneLost]
                .contains(&condition.code)
        });
        if next_step
            .into_iter()
            .chain(warnings)
            .any(|condition| self.follow_advice(condition))
        {
            self.reader.waits_until = self.tick + 2 * READ_INTERVAL_TICKS;
        }
    }
}
