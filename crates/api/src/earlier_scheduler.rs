//! Conditions for the status of a scheduler before 1.3.0, which sends none.
//!
//! They have no remedies: the advice stays in the text of each cause.

use std::borrow::Cow;

use etcd_conditions::{Code, Condition, Pod, Subject};

use crate::status::{ClusterState, ServiceStatus, Waiting};

impl ServiceStatus {
    /// All that holds now, the most urgent first, whatever the release of the scheduler.
    #[must_use]
    pub fn all_conditions(&self) -> Cow<'_, [Condition]> {
        self.conditions
            .as_deref()
            .map_or_else(|| Cow::Owned(derive(self)), Cow::Borrowed)
    }
}

fn derive(status: &ServiceStatus) -> Vec<Condition> {
    let waits = |subject, waiting: &Waiting| {
        Condition::new(waiting.condition_code(), subject, &waiting.text)
    };
    let mut conditions = Vec::from_iter(
        status
            .waiting
            .iter()
            .map(|waiting| waits(Subject::Service, waiting)),
    );
    let is_formed = status.cluster.state == ClusterState::Formed;
    for pod in &status.pods {
        let subject =
            Pod::try_from(pod.name.clone()).map_or(Subject::Service, Subject::Pod);
        conditions.extend(
            pod.waiting
                .iter()
                .map(|waiting| waits(subject.clone(), waiting)),
        );
        conditions.extend(pod.slow_disk_condition());
        if !pod.healthy {
            conditions.push(Condition::new(
                Code::MemberChanging,
                subject,
                "is not healthy",
            ));
        }
    }
    for plan in status.plans.iter().filter(|plan| plan.has_work()) {
        conditions.extend(
            plan.waiting
                .iter()
                .map(|waiting| waits(Subject::Plan(plan.name.clone()), waiting)),
        );
    }
    let holds = |conditions: &[Condition], code| {
        conditions.iter().any(|condition| condition.code == code)
    };
    for (alarm, code) in [("NOSPACE", Code::NoSpace), ("CORRUPT", Code::CorruptAlarm)] {
        let mut alarms = status.pods.iter().flat_map(|pod| &pod.alarms);
        if alarms.any(|raised| raised.starts_with(alarm)) && !holds(&conditions, code) {
            conditions.push(Condition::of_service(code, format!("alarm {alarm}")));
        }
    }
    let voters = status.voters();
    let is_explained = [Code::NoQuorum, Code::ShutOut, Code::UsersAreOn]
        .into_iter()
        .any(|code| holds(&conditions, code));
    if !is_formed {
        conditions.push(Condition::of_service(Code::NoCluster, "no cluster yet"));
    } else if !is_explained
        && (voters.healthy + voters.unchecked).max(voters.serving) < voters.needed()
    {
        conditions.push(Condition::of_service(Code::NoQuorum, "no quorum"));
    }
    conditions.sort_by_key(|condition| condition.code);
    conditions
}
