//! Selects what an operator should do first. `dcos-etcd status` and the web UI show this advice
//! below the headline.

use etcd_conditions::{Condition, accepted_remedies, advice};

use crate::status::ServiceStatus;

/// The most urgent problem, and what to do about it. Commands in the texts are enclosed in
/// backticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NextStep {
    pub advice: String,
    pub cause: String,
}

impl NextStep {
    fn from_condition(condition: &Condition) -> Self {
        NextStep {
            advice: advice(accepted_remedies(&condition.remedies)),
            cause: condition.statement(),
        }
    }
}

impl ServiceStatus {
    /// Returns what an operator should do first, or `None` if no condition has a remedy to follow
    /// now.
    pub fn next_step(&self) -> Option<NextStep> {
        most_urgent(&self.conditions).map(NextStep::from_condition)
    }
}

/// Returns the condition whose remedies an operator should follow first.
///
/// Faults rank before planned work. Among faults, those of a pod that determines the service's
/// verdict rank before those of other pods.
#[must_use]
pub fn most_urgent(conditions: &[Condition]) -> Option<&Condition> {
    let faults = || conditions.iter().filter(|condition| condition.is_fault());
    let worst_impact = faults().map(|fault| fault.impact).max();
    let is_decisive = |condition: &Condition| {
        let mut deciding_faults =
            faults().filter(|fault| Some(fault.impact) == worst_impact);
        condition.pod().is_none_or(|pod| {
            deciding_faults
                .any(|fault| fault.pod().is_none_or(|faulty_pod| faulty_pod == pod))
        })
    };
    let candidates = conditions
        .iter()
        .filter(|condition| condition.has_next_step());
    candidates.min_by_key(|condition| {
        (
            !condition.is_fault(),
            condition.is_fault() && !is_decisive(condition),
            condition.code,
        )
    })
}

#[cfg(test)]
mod tests {
    use etcd_conditions::{Code, Remedy};

    use super::*;
    use crate::summary::tests::status;

    #[test]
    fn each_worse_trouble_comes_first() {
        let mut conditions = vec![
            Condition::of_service(Code::NoTls, "")
                .with_remedies([Remedy::manual("no step")]),
        ];
        let next = |conditions: &[Condition]| {
            status(|status| status.conditions = conditions.to_vec()).next_step()
        };
        assert_eq!(next(&conditions), None);
        for code in [
            Code::Interrupted,
            Code::Paused,
            Code::DataDeleted,
            Code::Degraded,
            Code::SlowDisk,
            Code::AgentUnreachable,
            Code::NoSpace,
            Code::NoQuorum,
            Code::TooLittleMemory,
        ] {
            conditions.push(
                Condition::of_service(code, "")
                    .with_remedies([Remedy::manual(code.name())]),
            );
            assert_eq!(next(&conditions).unwrap().advice, code.name());
        }
    }

    #[test]
    fn a_command_that_would_be_refused_is_not_advised() {
        let mut replace = Remedy::manual("Or replace the pod");
        replace.refused = Some("Resume the plan first".to_owned());
        let condition = Condition::of_service(Code::AgentUnreachable, "")
            .with_remedies([Remedy::manual("Bring back agent b"), replace.clone()]);
        assert_eq!(
            NextStep::from_condition(&condition).advice,
            "Bring back agent b"
        );

        let refused = Condition::of_service(Code::NoQuorum, "").with_remedies([replace]);
        let both = [refused, condition];
        assert_eq!(most_urgent(&both[..1]), None);
        assert_eq!(most_urgent(&both), Some(&both[1]));
    }
}
