//! Former volumes that only an operator releases.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Pod, Precondition, Remedy};
use etcd_launch::SlotName;

use crate::changes::volumes::release;
use crate::changes::volumes::save::{self, VolumeState};
use crate::model::Model;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::{Volume, VolumeBackup};

pub(crate) fn conditions(model: &Model) -> impl Iterator<Item = Condition> {
    let kept = model.state.kept_for_operator();
    kept.map(|place| of_save(model, place).unwrap_or_else(|| condition(model, place)))
}

/// The progress or the failure of `backup create --retained`, if it has named this volume.
pub(crate) fn of_save(model: &Model, place: &Volume) -> Option<Condition> {
    let (pod, host, state) = (
        place.pod(),
        &place.placement().hostname,
        save::state(model, place),
    );
    let Some(failure) = state.failure() else {
        let progress = save::progress(model, place)?;
        let cause =
            format!("saving the former volume of {pod} on agent {host}: {progress}");
        return Some(Condition::new(Code::SavingReplacedData, pod, cause));
    };
    let cause =
        format!("the former volume of {pod} on agent {host} is not saved: {failure}");
    let is_releasable = release::releasable(model).any(|other| other == place);
    let release = is_releasable.then(|| release_remedy(model, pod.slot()));
    let remedies = save_remedy(model, place).into_iter().chain(release);
    Some(Condition::new(Code::VolumeUnread, pod, cause).with(remedies))
}

/// The result of a save that has succeeded, as the predicate of a sentence about the volume.
pub(crate) fn describe_success(state: &VolumeState) -> Option<String> {
    let describe = |backup: &VolumeBackup| {
        let limit = if backup.is_database_only {
            " (its database alone)"
        } else {
            ""
        };
        format!("backup {}{limit}", backup.id)
    };
    match state {
        VolumeState::Empty => Some("is empty".to_owned()),
        VolumeState::Saved(backups) => {
            let backups: Vec<String> = backups.iter().map(describe).collect();
            Some(format!("is saved as {}", backups.join(" and ")))
        }
        _ => None,
    }
}

fn condition(model: &Model, place: &Volume) -> Condition {
    let (persisted, pod, host) = (&model.state, place.pod(), &place.placement().hostname);
    if place.is_unwritable() {
        let cause = format!(
            "the former volume of {pod} is unwritable, and deleting it would make the Mesos agent exit"
        );
        return Condition::new(Code::VolumeUnwritable, pod, cause)
            .with([release_remedy(model, pod.slot())]);
    }
    if save::has_unsaved_data(model, place) {
        let cause = format!(
            "a former volume of {pod} on agent {host} may have data that is in no backup"
        );
        let remedies = save_remedy(model, place)
            .into_iter()
            .chain([release_remedy(model, pod.slot())]);
        return Condition::new(Code::VolumeUnread, pod, cause).with(remedies);
    }
    let cause = match describe_success(&save::state(model, place)) {
        Some(result) => {
            let release = release_remedy(model, pod.slot()).text;
            format!("its former volume on agent {host} {result}. {release}")
        }
        None => {
            let release = Action::plan(PlanCommand::Resume, PlanName::Decommission);
            let who = if persisted.slots().has(pod.slot()) {
                "its former member "
            } else {
                ""
            };
            format!(
                "{who}left the cluster. Its volume on {host} is kept until you run {release}"
            )
        }
    };
    Condition::new(Code::VolumeKept, pod, cause)
}

/// How to save a volume, unless that is impossible for now.
fn save_remedy(model: &Model, place: &Volume) -> Option<Remedy> {
    let (pod, host) = (place.pod(), &place.placement().hostname);
    if !save::is_agent_listed(model, place) {
        return Some(Remedy::manual(format!(
            "To save it, bring back agent {host} first"
        )));
    }
    if !save::can_be_saved(model, place.id()) {
        return None;
    }
    let save = Action::SaveVolume {
        pod: Pod(pod.slot()),
    };
    Some(match save::state(model, place) {
        VolumeState::Failed(_) => {
            let text = format!("Repair that, then run {save}");
            let repair = Action::RepairHost {
                host: host.0.clone(),
            };
            Remedy::new(text, [repair, save])
        }
        _ => Remedy::command("To save it as a backup, run", save),
    })
}

/// The command releases all retained volumes of the pod, so its advice depends on all of them.
pub(crate) fn release_remedy(model: &Model, pod: SlotName) -> Remedy {
    let plan = PlanName::Decommission;
    let part = PlanPart::phase(plan, PhaseName::of(plan, pod));
    let volumes_of_pod = || release::of_pod(model, pod);
    let unwritable = volumes_of_pod().filter(|place| place.is_unwritable());
    let hosts: Vec<String> = unwritable
        .map(|place| place.placement().hostname.0.clone())
        .collect();
    let volumes = match volumes_of_pod().count() {
        1 => "the volume".to_owned(),
        count => format!("ALL {count} retained volumes of {pod}"),
    };
    let has_failed = |place| save::state(model, place).failure().is_some();
    let is_unsavable =
        volumes_of_pod().any(has_failed) || release::keeps_any(model, &part);
    let needs_save = volumes_of_pod().any(|place| {
        save::state(model, place).is_unsaved() && save::may_have_only_copy(model, place)
    });
    let (action, effect) = if is_unsavable {
        let discard = Action::DiscardVolumes { pod: Pod(pod) };
        (discard, format!("{volumes} without a backup"))
    } else if needs_save {
        (part.resume_action(), format!("{volumes} after a backup"))
    } else {
        (part.resume_action(), volumes)
    };
    let remedy = if hosts.is_empty() {
        Remedy::command(format!("To delete {effect}, run"), action)
    } else {
        let text = format!(
            "Repair the volume on agent {}, then run {action}, which deletes {effect}",
            hosts.join(" and on ")
        );
        let repairs = hosts.into_iter().map(|host| Action::RepairHost { host });
        Remedy::new(text, repairs.chain([action]))
    };
    if is_unsavable {
        remedy.only_if(Precondition::DataNotNeeded)
    } else {
        remedy
    }
}
