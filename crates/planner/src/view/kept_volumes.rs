//! Former volumes that only an operator releases.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Pod, Precondition, Remedy};
use etcd_launch::PodIndex;

use crate::changes::restore::retained::{self, SaveError};
use crate::model::Model;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::record::{AbandonedPlacement, Record};

pub(crate) fn conditions(model: &Model) -> impl Iterator<Item = Condition> {
    let kept = model.record.kept_for_operator();
    kept.map(|place| being_saved(model, place).unwrap_or_else(|| condition(model, place)))
}

/// The progress of `backup create --retained`, if it has named this volume.
pub(crate) fn being_saved(
    model: &Model,
    place: &AbandonedPlacement,
) -> Option<Condition> {
    let volume = &place.placement.reservation_id;
    if !model.inventory.to_save.contains(volume) {
        return None;
    }
    let (pod, host) = (place.pod, &place.placement.hostname);
    let reader = model.inventory.readers.get(volume);
    let progress = match reader.and_then(|reader| reader.failures.last.as_ref()) {
        Some(why) => format!("its reader has failed, and is launched again: {why}"),
        None if reader.is_some_and(|reader| reader.task.is_some()) => {
            "a reader task exports it".to_owned()
        }
        None => "waiting for the agent to offer it with its resources".to_owned(),
    };
    let cause = format!("saving the former volume of {pod} on agent {host}: {progress}");
    Some(Condition::new(Code::SavingReplacedData, pod, cause))
}

fn condition(model: &Model, place: &AbandonedPlacement) -> Condition {
    let (record, pod, host) = (&model.record, place.pod, &place.placement.hostname);
    let is_unread = is_unread(record, place);
    let bring_back = Remedy::manual(format!("To save it, bring back agent {host} first"));
    let save = match retained::validate(model, pod) {
        _ if !is_unread || record.is_unwritable(&place.placement) => None,
        Ok(volumes)
            if volumes
                .iter()
                .all(|(volume, _)| *volume != place.placement.reservation_id) =>
        {
            Some(bring_back)
        }
        Ok(_)
            if let Some(why) = model
                .inventory
                .not_saved
                .get(&place.placement.reservation_id) =>
        {
            let (repair, save) = (
                Action::RepairHost {
                    host: host.0.clone(),
                },
                Action::SaveVolume { pod: Pod(pod) },
            );
            let text =
                format!("Saving it has failed: {why}. Repair that, then run {save}");
            Some(Remedy::new(text, [repair, save]))
        }
        Ok(_) => Some(Remedy::command(
            "To save it as a backup, run",
            Action::SaveVolume { pod: Pod(pod) },
        )),
        Err(SaveError::AgentAway(_)) => Some(bring_back),
        Err(_) => None,
    };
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
    } else if retained::is_saved(record, &place.placement.reservation_id) {
        let cause =
            format!("its former volume on agent {host} is saved: see `backup list`");
        return Condition::new(
            Code::VolumeKept,
            pod,
            format!("{cause}. {}", release_remedy(record, pod).text),
        );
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
    let volumes_of_pod = || record.releasable().filter(|place| place.pod == pod);
    let unwritable =
        volumes_of_pod().filter(|place| record.is_unwritable(&place.placement));
    let hosts: Vec<String> = unwritable
        .map(|place| place.placement.hostname.0.clone())
        .collect();
    let volumes = match volumes_of_pod().count() {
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
    if volumes_of_pod().any(|place| is_unread(record, place)) {
        remedy.only_if(Precondition::DataNotNeeded)
    } else {
        remedy
    }
}

fn is_unread(record: &Record, place: &AbandonedPlacement) -> bool {
    record.is_unread(&place.placement.reservation_id)
}
