//! Clocks that differ. Certificates then look expired, or are refused, although nothing is wrong with them.

use std::time::Duration;

use etcd_conditions::{Code, Condition, Remedy};
use etcd_launch::SlotName;
use etcd_launch::certificates::MAX_CLOCK_SKEW;

use crate::model::Model;
use crate::model::time::Timestamp;

/// The clock of a pod's host at its executor's last report, and the scheduler's when that came.
fn readings(model: &Model, pod: SlotName) -> Option<(Timestamp, Timestamp)> {
    let (received, report) = model.seen(pod).health.as_ref()?;
    Some((
        Timestamp(report.diagnostics.clock_ms?),
        model.to_calendar(*received),
    ))
}

/// Whether the clock of a pod's host says that this moment is still far off.
pub(crate) fn is_in_future_there(
    model: &Model,
    pod: SlotName,
    moment: Timestamp,
) -> bool {
    readings(model, pod).is_some_and(|(there, _)| moment.since(there) > MAX_CLOCK_SKEW)
}

/// How the scheduler's clock relates to that of a pod's host, such as "70 days ahead of". `None` if they agree.
pub(crate) fn skew(model: &Model, pod: SlotName) -> Option<String> {
    let (there, here) = readings(model, pod)?;
    let difference = Duration::from_millis(here.0.abs_diff(there.0));
    if difference <= MAX_CLOCK_SKEW {
        return None;
    }
    let minutes = (difference.as_secs() + 30) / 60;
    let amount = match minutes / 60 {
        0..2 => format!("{minutes} min"),
        hours @ 2..48 => format!("{hours} h"),
        hours => format!("{} days", hours / 24),
    };
    let direction = if here > there { "ahead of" } else { "behind" };
    Some(format!("{amount} {direction}"))
}

/// One condition if several hosts agree with each other, and otherwise one for each host that differs.
pub(crate) fn conditions(model: &Model) -> Vec<Condition> {
    let pods = model.pods();
    let skews: Vec<_> = pods
        .filter(|pod| readings(model, *pod).is_some())
        .map(|pod| (pod, skew(model, pod)))
        .collect();
    if let [(_, Some(first)), others @ ..] = skews.as_slice()
        && !others.is_empty()
        && others.iter().all(|(_, skew)| skew.as_ref() == Some(first))
    {
        let cause =
            format!("the scheduler's clock is {first} those of the members' hosts");
        let remedy = Remedy::manual("Set the clock of the scheduler's host");
        return vec![Condition::of_service(Code::ClockSkew, cause).with([remedy])];
    }
    let of_pod = |(pod, skew): (SlotName, Option<String>)| {
        let host = model.state.slots()[pod].hostname()?;
        let cause = format!("the scheduler's clock is {} that of agent {host}", skew?);
        let remedy =
            format!("Synchronize the clocks of agent {host} and of the scheduler's host");
        Some(Condition::new(Code::ClockSkew, pod, cause).with([Remedy::manual(remedy)]))
    };
    skews.into_iter().filter_map(of_pod).collect()
}
