//! Former volumes that only an operator releases.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Precondition, Remedy};

use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::record::Record;

pub(crate) fn conditions(record: &Record) -> impl Iterator<Item = Condition> {
    record.kept_for_operator().map(|place| {
        let (pod, host) = (place.pod, &place.placement.hostname);
        let plan = PlanName::Decommission;
        let release = PlanPart::phase(plan, PhaseName::of(plan, pod)).resume_action();
        if record.is_unwritable(&place.placement) {
            let cause = format!(
                "the former volume of {pod} is unwritable, and deleting it would make the Mesos agent exit"
            );
            let text = format!("Repair the volume on agent {host}, then run {release}");
            let repair = Action::RepairHost { host: host.0.clone() };
            Condition::new(Code::VolumeUnwritable, pod, cause).with([Remedy::new(text, [repair, release])])
        } else if record.unread_volumes.contains(&place.placement.reservation_id) {
            let cause = format!(
                "a former volume of {pod} on agent {host} may have data from before a restore that is in no backup"
            );
            let save = Remedy::manual(format!(
                "To save the former volume {} on agent {host}, follow \"Retained volumes\" in the manual",
                place.placement.volume_id
            ));
            let remedy = match record.kept_for_operator().filter(|other| other.pod == pod).count() {
                1 => Remedy::command("To delete the volume, run", release),
                count => Remedy::command(format!("To delete ALL {count} retained volumes of {pod}, run"), release),
            };
            Condition::new(Code::VolumeUnread, pod, cause).with([save, remedy.only_if(Precondition::DataNotNeeded)])
        } else {
            let release = Action::plan(PlanCommand::Resume, plan);
            let who = if record.seats.has(pod) { "its former member " } else { "" };
            let cause = format!("{who}left the cluster. Its volume on {host} is kept until you run {release}");
            Condition::new(Code::VolumeKept, pod, cause)
        }
    })
}
