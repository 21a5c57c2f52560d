//! Operators' commands to plans.
//!
//! Plans are computed from the model in every turn. Operators' commands cannot be
//! computed, so they are recorded here and survive a restart of the scheduler. (The SDK
//! kept them in memory and forgot them.)
//!
//! * *Interrupted*: nothing new begins in this part. What has begun is finished, since a
//!   learner left behind would keep all others from joining.
//! * *Approved*: how many times an operator let the canary of the deploy plan continue.
//! * *Forced to complete*: no other step waits for this one any more. Nothing else
//!   changes: the recovery plan starts the pod as soon as possible, and every rule about
//!   quorum and membership still holds.

use std::collections::BTreeSet;
use std::fmt;

use etcd_launch::SlotName;
use serde::{Deserialize, Serialize};

use crate::model::state::TargetId;
use crate::model::time::Timestamp;

named! {
    /// The plans of the service, in the order in which operators see them. If several have to
    /// restart a member, the first one comes first.
    #[derive(
        Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize,
    )]
    pub PlanName {
        /// Starts every member for the first time.
        Deploy = "deploy",
        /// Brings back members that were healthy once.
        Recovery = "recovery",
        /// Restarts members whose options or programs differ from the target.
        Update = "update",
        /// Restarts every member.
        RollingRestart = "rolling-restart",
        /// Removes members that the target does not want.
        Decommission = "decommission",
        /// Defragments databases.
        Maintenance = "maintenance",
        /// Switches TLS on or off.
        SwitchTls = "switch-tls",
        /// Exchanges the certificate authorities.
        RotateCa = "rotate-ca",
        /// Brings the data of a backup back.
        Restore = "restore",
    }
}

impl PlanName {
    /// Whether the plan goes through all members, one after the other.
    pub(crate) fn is_for_all(self) -> bool {
        !matches!(
            self,
            PlanName::Deploy
                | PlanName::Recovery
                | PlanName::Decommission
                | PlanName::Maintenance
        )
    }
}

impl fmt::Display for PlanName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The name of a phase: `agents`, or a pod's name if each pod has its own phase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PhaseName(pub String);

impl PhaseName {
    /// The only phase of plans that go through all members.
    pub fn agents() -> Self {
        PhaseName("agents".to_owned())
    }

    /// The phase of a plan that contains the pod's step.
    pub fn of(plan: PlanName, pod: SlotName) -> Self {
        match plan {
            PlanName::Recovery | PlanName::Decommission => PhaseName(pod.to_string()),
            _ => PhaseName::agents(),
        }
    }
}

impl fmt::Display for PhaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A plan, a phase of one, or a step of a phase.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PlanPart {
    /// The plan.
    pub plan: PlanName,
    /// The phase. `None` for the whole plan.
    pub phase: Option<PhaseName>,
    /// The step, named by its pod. `None` for the whole phase.
    pub step: Option<SlotName>,
}

impl PlanPart {
    /// A whole plan.
    pub const fn plan(plan: PlanName) -> Self {
        PlanPart {
            plan,
            phase: None,
            step: None,
        }
    }

    /// A whole phase.
    pub const fn phase(plan: PlanName, phase: PhaseName) -> Self {
        PlanPart {
            plan,
            phase: Some(phase),
            step: None,
        }
    }

    /// One step.
    pub fn step(plan: PlanName, pod: SlotName) -> Self {
        PlanPart {
            plan,
            phase: Some(PhaseName::of(plan, pod)),
            step: Some(pod),
        }
    }

    /// Whether this part contains the pod's step.
    pub fn contains(&self, plan: PlanName, pod: SlotName) -> bool {
        self.plan == plan
            && self
                .phase
                .as_ref()
                .is_none_or(|phase| *phase == PhaseName::of(plan, pod))
            && self.step.is_none_or(|step| step == pod)
    }
}

impl PlanPart {
    /// The command with which an operator resumes this part.
    pub(crate) fn resume_action(&self) -> etcd_conditions::Action {
        etcd_conditions::Action::Plan {
            command: etcd_conditions::PlanCommand::Resume,
            plan: self.plan.to_string(),
            phase: self.phase.as_ref().map(PhaseName::to_string),
            step: self.step.map(etcd_conditions::Pod),
        }
    }
}

impl fmt::Display for PlanPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plan = self.plan;
        match (&self.phase, self.step) {
            (None, _) => write!(f, "plan {plan}"),
            (Some(phase), None) => write!(f, "phase {phase} of plan {plan}"),
            (Some(_), Some(step)) => write!(f, "step {step} of plan {plan}"),
        }
    }
}

/// An operator has paused a part of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interruption {
    /// The part.
    pub at: PlanPart,
    /// The operator.
    pub by: String,
    /// Since when.
    pub since: Timestamp,
}

/// A step that an operator forced to complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForcedStep {
    /// The plan.
    pub plan: PlanName,
    /// The pod of the step.
    pub pod: SlotName,
}

/// How far an operator has approved the canary of the deploy plan.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize,
)]
pub enum Approval {
    /// Nothing is approved.
    #[default]
    Nothing,
    /// The first member may start.
    First,
    /// All members may start.
    All,
}

/// All recorded commands of operators to plans.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overrides {
    /// Paused parts: at most one entry for each part, the newest last.
    pub interruptions: Vec<Interruption>,
    /// How far the deploy plan's canary may go. Unused without a canary.
    #[serde(default)]
    pub approved: Approval,
    /// The target that may go to the other members after the first one.
    #[serde(default)]
    pub update_approved: Option<TargetId>,
    /// The target whose change of TLS clients are ready for.
    #[serde(default)]
    pub tls_approved: Option<TargetId>,
    /// Steps that were forced to complete.
    #[serde(default)]
    pub forced: BTreeSet<ForcedStep>,
}

impl Overrides {
    /// The pause of exactly this part.
    pub fn interruption(&self, at: &PlanPart) -> Option<&Interruption> {
        self.interruptions.iter().find(|found| found.at == *at)
    }

    /// The pause that holds back a pod's step: the widest one that contains the step.
    pub fn interruption_over(
        &self,
        plan: PlanName,
        pod: SlotName,
    ) -> Option<&Interruption> {
        self.interruptions
            .iter()
            .filter(|found| found.at.contains(plan, pod))
            .min_by_key(|found| &found.at)
    }

    /// Whether an operator forced this step to complete.
    pub fn is_forced(&self, plan: PlanName, pod: SlotName) -> bool {
        self.forced.contains(&ForcedStep { plan, pod })
    }

    /// Pauses a part, unless it is paused already.
    pub(crate) fn interrupt(&mut self, at: &PlanPart, by: &str, since: Timestamp) {
        if self.interruption(at).is_none() {
            self.interruptions.push(Interruption {
                at: at.clone(),
                by: by.to_owned(),
                since,
            });
        }
    }

    /// Ends the pause of exactly this part.
    pub(crate) fn resume(&mut self, at: &PlanPart) {
        self.interruptions.retain(|found| found.at != *at);
    }

    /// A step has completed. Forgets the commands for it.
    pub(crate) fn step_completed(&mut self, plan: PlanName, pod: SlotName) {
        self.forced.remove(&ForcedStep { plan, pod });
        self.resume(&PlanPart::step(plan, pod));
        if PhaseName::of(plan, pod) != PhaseName::agents() {
            // Here the phase has only this step.
            self.resume(&PlanPart::phase(plan, PhaseName::of(plan, pod)));
        }
    }

    /// Forgets which steps of a plan were forced to complete.
    pub(crate) fn forget_forced(&mut self, plan: PlanName) {
        self.forced.retain(|step| step.plan != plan);
    }

    /// A whole plan has completed. Forgets its pauses.
    pub(crate) fn plan_completed(&mut self, plan: PlanName) {
        self.interruptions.retain(|found| found.at.plan != plan);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_contain_steps() {
        #[track_caller]
        fn check(part: &PlanPart, expected: &str) {
            let mut found = String::new();
            for plan in PlanName::ALL {
                for pod in [SlotName::of(0), SlotName::of(1)] {
                    if part.contains(plan, pod) {
                        found.push_str(&format!("{plan} {pod}, "));
                    }
                }
            }
            assert_eq!(found.trim_end_matches(", "), expected, "{part}");
        }
        use PlanName::{Deploy, Recovery};
        check(&PlanPart::plan(Deploy), "deploy etcd-0, deploy etcd-1");
        let agents = PlanPart::phase(Deploy, PhaseName::agents());
        check(&agents, "deploy etcd-0, deploy etcd-1");
        check(&PlanPart::step(Deploy, SlotName::of(1)), "deploy etcd-1");
        check(
            &PlanPart::plan(Recovery),
            "recovery etcd-0, recovery etcd-1",
        );
        let phase = PlanPart::phase(Recovery, PhaseName("etcd-0".into()));
        check(&phase, "recovery etcd-0");
        check(&PlanPart::phase(Recovery, PhaseName::agents()), "");
    }

    #[test]
    fn the_widest_interruption_is_the_reason() {
        let mut overrides = Overrides::default();
        let step = PlanPart::step(PlanName::Deploy, SlotName::of(1));
        let plan = PlanPart::plan(PlanName::Deploy);
        overrides.interrupt(&step, "alice", Timestamp(1));
        overrides.interrupt(&plan, "bob", Timestamp(2));
        overrides.interrupt(&plan, "carol", Timestamp(3));
        let over = |overrides: &Overrides, pod| {
            overrides
                .interruption_over(PlanName::Deploy, SlotName::of(pod))
                .map(|found| found.by.clone())
        };
        assert_eq!(over(&overrides, 0).as_deref(), Some("bob"));
        assert_eq!(over(&overrides, 1).as_deref(), Some("bob"));
        overrides.resume(&plan);
        assert_eq!(over(&overrides, 0), None);
        assert_eq!(over(&overrides, 1).as_deref(), Some("alice"));
        overrides.step_completed(PlanName::Deploy, SlotName::of(1));
        assert_eq!(overrides, Overrides::default());
    }
}
