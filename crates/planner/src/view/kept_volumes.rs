//! Former volumes that only an operator releases.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Precondition, Remedy};
use etcd_launch::PodIndex;

use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::record::{AbandonedPlacement, Record};

pub(crate) fn conditions(record: &Record) -> impl Iterator<Item = Condition> {
    record
        .kept_for_operator()
        .map(|place| condition(record, place))
}

fn condition(record: &Record, place: &AbandonedPlacement) -> Condition {
    let (pod, host) = (place.pod, &place.placement.hostname);
    let is_unread = is_unread(record, place);
    let save = is_unread.then(|| Remedy::manual(format!(
        "To save the former volume {} on agent {host}, follow \"Retained volumes\" in the manual",
        place.placement.volume_id
    )));
    let (code, cause) = if record.is_unwritable(&place.placement) {
        (
            Code::VolumeUnwritable,
            format!(
                "the former volume of {pod} is unwritable, and deleting it would make the Mesos agent exit"
            ),
        )
    } else if is_unread {
        (
            Code::VolumeUnread,
            format!(
                "a former volume of {pod} on agent {host} may have data from before a restore that is in no backup"
            ),
        )
    } else {
        let release = Action::plan(PlanCommand::Resume, PlanName::Decommission);
        let who = if record.seats.has(pod) {
            "its former member "
        } else {
            ""
        };
        let cause = format!(
            "{who}left the cluster. Its volume on {host} is kept until you run {release}"
        );
        return Condition::new(Code::VolumeKept, pod, cause);
    };
    Condition::new(code, pod, cause)
        .with(save.into_iter().chain([release_remedy(record, pod)]))
}

/// The command releases all retained volumes of the pod, so its advice depends on all of them.
fn release_remedy(record: &Record, pod: PodIndex) -> Remedy {
    let plan = PlanName::Decommission;
    let release = PlanPart::phase(plan, PhaseName::of(plan, pod)).resume_action();
    let retained = || record.kept_for_operator().filter(|place| place.pod == pod);
    let unwritable = retained().filter(|place| record.is_unwritable(&place.placement));
    let hosts: Vec<String> = unwritable
        .map(|place| place.placement.hostname.0.clone())
        .collect();
    let volumes = match retained().count() {
        1 => "the volume".to_owned(),
        count => format!("ALL {count} retained volumes of {pod}"),
    };
    let remedy = if hosts.is_empty() {
        Remedy::command(format!("To delete {volumes}, run"), release)
    } else {
        let text = format!(
            "Repair the volume on agent {}, then run {release}, which deletes {volumes}",
            hosts.join(" and on ")
        );
        let repairs = hosts.into_iter().map(|host| Action::RepairHost { host });
        Remedy::new(text, repairs.chain([release]))
    };
    if retained().any(|place| is_unread(record, place)) {
        remedy.only_if(Precondition::DataNotNeeded)
    } else {
        remedy
    }
}

fn is_unread(record: &Record, place: &AbandonedPlacement) -> bool {
    record.is_unread(&place.placement.reservation_id)
}
