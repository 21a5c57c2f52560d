//! Checks for clock skew between the scheduler and the members' hosts.

use etcd_conditions::{Code, Condition, Remedy};
use etcd_launch::SlotName;

use crate::health::clocks;
use crate::model::Model;
use crate::waiting::ClockSkew;

/// Returns a single condition that blames the scheduler's clock if several hosts report and all
/// have the same skew. Otherwise returns one condition for each host with a skew.
pub(super) fn conditions(model: &Model) -> Vec<Condition> {
    let pods = model.pods();
    let skews: Vec<_> = pods
        .filter(|pod| clocks::is_reported(model, *pod))
        .map(|pod| (pod, clocks::skew(model, pod)))
        .collect();
    if let [(_, Some(first)), others @ ..] = skews.as_slice()
        && !others.is_empty()
        && others
            .iter()
            .all(|(_, skew)| skew.is_some_and(|skew| skew.is_equal_when_rounded(*first)))
    {
        let cause =
            format!("the scheduler's clock is {first} those of the members' hosts");
        let remedy = Remedy::manual("Set the clock of the scheduler's host");
        return vec![
            Condition::of_service(Code::ClockSkew, cause).with_remedies([remedy]),
        ];
    }
    let pod_condition = |(pod, skew): (SlotName, Option<ClockSkew>)| {
        let host = model.state.slots()[pod].hostname()?;
        let cause = format!("the scheduler's clock is {} that of agent {host}", skew?);
        let remedy =
            format!("Synchronize the clocks of agent {host} and of the scheduler's host");
        Some(
            Condition::new(Code::ClockSkew, pod, cause)
                .with_remedies([Remedy::manual(remedy)]),
        )
    };
    skews.into_iter().filter_map(pod_condition).collect()
}
