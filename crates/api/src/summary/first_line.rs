//! Builds the first line of `status`: the overall verdict and its reason, without repeating the
//! lines below it.

use std::slice;

use etcd_conditions::{Code, Condition, Subject, Verdict};

use super::{LEAVING, LONGEST_REASON, SAYS_ALL, Summary, shortened};
use crate::next_step::most_urgent;
use crate::status::{ClusterState, ServiceStatus};

/// The first line of `status`, with the condition and the plan that the line already describes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstLine {
    /// The whole line: the verdict and its reason. For a healthy service, this is
    /// [`ServiceStatus::headline`].
    pub text: String,
    /// The reason without the verdict. Empty for a healthy service.
    pub reason: String,
    /// The work in progress, without the reasons why it waits.
    pub activity: Option<String>,
    /// The condition whose complete cause is already part of `text`.
    pub condition: Option<Condition>,
    /// The name of the plan whose progress is already part of `text`.
    pub plan: Option<String>,
}

impl ServiceStatus {
    /// Returns the line with which `status` and the web UI begin.
    #[must_use]
    pub fn first_line(&self) -> FirstLine {
        let conditions = &self.conditions;
        let verdict = Verdict::from_conditions(conditions);
        let Summary {
            health, activity, ..
        } = self.summary();
        let replaced_pod = self
            .slowest()
            .filter(|(pod, waiting)| self.is_being_replaced(pod, waiting));
        let shows_plan = activity.is_some() && replaced_pod.is_none();
        let plan = if shows_plan { self.moving_plan() } else { None };
        // The summary describes a replacement with its causes. Those belong in the rows below the
        // first line, so only the step is shown here.
        let activity = activity.map(|activity| match replaced_pod {
            Some((pod, _)) => {
                let name = pod.name.trim_end_matches(LEAVING);
                let step = self.replacement_step(name);
                format!("{name} is being replaced (step {step} of 4)")
            }
            None => activity,
        });
        let mut line = FirstLine {
            text: String::new(),
            reason: String::new(),
            activity,
            condition: None,
            plan: plan.map(|plan| plan.name.clone()),
        };
        if self.describe_stop().is_some() {
            line.text = health;
            return line;
        }
        let verdict_label = match verdict {
            Verdict::Healthy => {
                line.text = self.headline();
                return line;
            }
            Verdict::Changing => "Changing",
            Verdict::Attention => "Needs attention",
            Verdict::Degraded => "Degraded",
            Verdict::Down => "Down",
        };

        line.condition = outage_condition(conditions).cloned();
        let voters = self.voters();
        let is_down =
            verdict == Verdict::Down && self.cluster.state == ClusterState::Formed;
        let unhealthy_pod = self.pods.iter().find(|pod| !pod.healthy);
        let reason = if let Some(condition) = &line.condition {
            condition.cause.clone()
        } else if let Some(pod) = unhealthy_pod
            && is_down
            && has_no_fault(conditions)
        {
            format!(
                "clients cannot write while {} is out of service for planned work",
                pod.name
            )
        } else if is_down && voters.healthy >= voters.needed() {
            "clients cannot write".to_owned()
        } else if self.has_quorum()
            && voters.healthy == voters.all
            && let Some(fault) = condition_behind_verdict(conditions, verdict)
        {
            format!("{}; {health}", short_label(fault))
        } else {
            let mut health = health;
            if let Some(first) = health.get_mut(..1) {
                first.make_ascii_lowercase();
            }
            health
        };
        line.text = match &line.activity {
            Some(activity) => format!("{verdict_label}: {reason}. {activity}"),
            None => format!("{verdict_label}: {reason}"),
        };
        line.reason = reason;
        line
    }
}

/// Whether planned work explains all conditions, which means that none of them is a fault.
pub(super) fn has_no_fault(conditions: &[Condition]) -> bool {
    !conditions.iter().any(Condition::is_fault)
}

/// Returns the fault that causes `verdict`. If the service needs attention without such a fault,
/// returns the most urgent condition.
fn condition_behind_verdict(
    conditions: &[Condition],
    verdict: Verdict,
) -> Option<&Condition> {
    match deciding_fault(conditions, verdict) {
        None if verdict == Verdict::Attention => most_urgent(conditions),
        fault => fault,
    }
}

/// Returns the most urgent fault that causes `verdict` on its own. `degraded` is the last choice,
/// because it names only a symptom.
fn deciding_fault(conditions: &[Condition], verdict: Verdict) -> Option<&Condition> {
    conditions
        .iter()
        .filter(|condition| {
            condition.is_fault()
                && Verdict::from_conditions(slice::from_ref(condition)) == verdict
        })
        .min_by_key(|fault| fault.code == Code::Degraded)
}

/// Returns a short label for a fault: its name and subject. Its cause is shown below the first
/// line.
fn short_label(fault: &Condition) -> String {
    match (fault.code, &fault.subject) {
        (Code::Degraded, _) => return shortened(&fault.labelled_cause()),
        (Code::Interrupted, plan @ Subject::Plan(_)) => {
            return format!("{plan} is paused");
        }
        _ => {}
    }
    let name = fault.code.name().replace('_', " ");
    match &fault.subject {
        Subject::Service => name,
        subject => format!("{name} ({subject})"),
    }
}

/// Returns a service-wide condition that explains an outage better than the count of healthy voters
/// does. A fault whose cause is too long for the first line is skipped, and appears only in the
/// list of faults.
fn outage_condition(conditions: &[Condition]) -> Option<&Condition> {
    conditions.iter().find(|condition| {
        let is_brief = condition.cause.chars().count() <= LONGEST_REASON;
        let explains_outage =
            condition.impact == Verdict::Down && (is_brief || !condition.is_fault());
        condition.subject == Subject::Service
            && (explains_outage || SAYS_ALL.contains(&condition.code))
    })
}

#[cfg(test)]
mod tests {
    use etcd_conditions::{Pod, Remedy};

    use super::*;
    use crate::status::{Role, Waiting};
    use crate::summary::tests::status;

    #[test]
    fn members_that_are_not_managed_come_before_a_count_of_voters() {
        for code in [Code::NotManaged, Code::OtherCluster] {
            let conditions = [Condition::of_service(code, "they may serve")];
            assert_eq!(outage_condition(&conditions), conditions.first());
        }
    }

    fn pod_condition(code: Code, impact: Verdict) -> Condition {
        let pod = Pod::try_from("etcd-0".to_owned()).unwrap();
        let mut condition = Condition::new(code, pod.0, "the pod's cause");
        condition.impact = impact;
        condition
    }

    fn stop_etcd_0(status: &mut ServiceStatus, impact: Verdict) {
        status.pods[0].healthy = false;
        status.pods[0].waiting = Some(Waiting {
            code: "stopping".to_owned(),
            text: "etcd is stopping".to_owned(),
        });
        status.conditions = vec![pod_condition(Code::MemberChanging, impact)];
    }

    #[test]
    fn the_verdict_comes_first_unless_it_is_healthy() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ServiceStatus), expected: &str) {
            assert_eq!(status(change).first_line().text, expected);
        }
        check(|_| {}, "3 of 3 voters healthy; tolerates 1 failure");
        check(
            |status| {
                stop_etcd_0(status, Verdict::Changing);
                status.pods[0].role = Role::Learner;
            },
            "Changing: 2 of 2 voters healthy; cannot tolerate another failure. \
             etcd-0 is being replaced (step 4 of 4)",
        );
        check(
            |status| {
                status.conditions = vec![pod_condition(Code::Degraded, Verdict::Down)]
            },
            "Down: clients cannot write",
        );
        check(
            |status| {
                let cause = "the database is full; ".repeat(9);
                status.conditions = vec![Condition::of_service(Code::NoSpace, cause)];
            },
            "Down: clients cannot write",
        );
        check(
            |status| {
                status.pods.iter_mut().for_each(|pod| pod.healthy = false);
                let cause = "the only member that answers has no leader";
                let mut shut_out = Condition::of_service(Code::ShutOut, cause);
                shut_out.impact = Verdict::Down;
                status.conditions = vec![shut_out];
            },
            "Down: the only member that answers has no leader",
        );
    }

    #[test]
    fn a_fault_that_the_count_of_voters_hides_is_named() {
        let symptom = pod_condition(Code::Degraded, Verdict::Degraded);
        let flapping = pod_condition(Code::Flapping, Verdict::Degraded);
        let deleted = Condition::of_service(Code::StateDeleted, "it is gone");
        let paused =
            Condition::new(Code::Interrupted, Subject::Plan("recovery".to_owned()), "")
                .with_remedies([Remedy::manual("Resume it")]);
        for (conditions, start) in [
            (vec![paused], "Needs attention: plan recovery is paused"),
            (vec![deleted.clone()], "Needs attention: state deleted"),
            (
                vec![deleted, symptom.clone(), flapping],
                "Degraded: flapping (etcd-0)",
            ),
            (vec![symptom], "Degraded: etcd-0: the pod's cause"),
        ] {
            let status = status(|status| status.conditions = conditions);
            assert_eq!(
                status.first_line().text,
                format!("{start}; 3 of 3 voters healthy; tolerates 1 failure")
            );
        }
    }

    #[test]
    fn a_planned_outage_names_the_work() {
        let status = status(|status| {
            status.pods.truncate(1);
            stop_etcd_0(status, Verdict::Down);
            status.plans[2].status = "IN_PROGRESS".to_owned();
            (status.plans[2].complete_steps, status.plans[2].total_steps) = (0, 1);
        });
        assert_eq!(
            status.first_line().text,
            "Down: clients cannot write while etcd-0 is out of service for planned work. \
             Plan update: 0 of 1 steps complete"
        );
        assert_eq!(
            status.headline(),
            "Clients cannot write; 0 of 1 voters healthy. \
             Plan update: 0 of 1 steps complete (etcd-0: etcd is stopping)"
        );
    }
}
