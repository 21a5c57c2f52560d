//! Informational conditions about the service, such as its options and leftover volumes, which
//! block no work.

use etcd_conditions::{Action, Code, Condition, PlanCommand, Remedy};
use etcd_launch::SlotName;

use super::{notes, role, waiting};
use crate::changes::replacement;
use crate::changes::undone_steps::{self, UndoneStep};
use crate::changes::volumes::retained;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::offer::ReservationId;
use crate::model::overrides::PlanName;
use crate::model::state::{
    PlacementStage, ReplaceCause, ReplaceLocation, ReplaceOptions, Volume,
};
use crate::placement::{exclusion, placing};
use crate::status::input::Input;
use crate::status::volumes;

pub(super) fn conditions(input: &Input<'_>) -> Vec<Condition> {
    let model = input.model;
    let mut conditions = notes::conditions(model);
    conditions.extend(option_conditions(input));
    conditions.extend(super::open_files::warnings(model));
    conditions.extend(volume_conditions(model));
    conditions.extend(failed_maintenance(model));
    // Do not warn about missing agents for a stopped cluster, whose hosts may be off on purpose.
    if let Some(why) = placing::impossible(model)
        && !model.state.is_stopped()
    {
        let cause =
            format!("{why}. Running members stay. A lost member could not be replaced.");
        conditions.push(Condition::of_service(Code::NoSpareAgent, cause));
    }
    if model.state.uninstall().is_none() {
        conditions.extend(model.pods().filter_map(|pod| excluded_host(model, pod)));
        for plan in PlanName::ALL {
            let undone = undone_steps::steps(model, plan).into_iter();
            conditions
                .extend(undone.map(|step| role::with_quota(input, undone_step(&step))));
        }
    }
    conditions
}

fn undone_step(step: &UndoneStep) -> Condition {
    let code = if step.replacement_failure.is_some() {
        Code::NotReplaced
    } else {
        Code::LeftUndone
    };
    let (cause, remedy) = step.cause_and_remedy();
    Condition::new(code, step.pod, cause).with_remedies(remedy)
}

fn excluded_host(model: &Assessment<'_>, pod: SlotName) -> Option<Condition> {
    let slot = &model.state.slots()[pod];
    if !slot.votes()
        || slot.is_to_be_replaced()
        || pod.is_leaving()
        || !model.target.wants(pod)
    {
        return None;
    }
    let constraint = exclusion::excluding_constraint(model, &model.state, pod)?;
    let cause = format!(
        "{pod} is on {}, which the placement constraint {constraint} excludes",
        slot.hostname()?
    );
    let replace_options = ReplaceOptions::default();
    let remedy = match replacement::validate(
        model,
        pod,
        replace_options,
        ReplaceCause::Operator,
    ) {
        Ok(ReplaceLocation::Elsewhere) => {
            Some(Remedy::command("To move it, run", Action::replace(pod)))
        }
        _ if replacement::can_move_only_by_force(model, pod) => {
            Some(Remedy::manual(format!(
                "To move it, run `pod replace {pod} --force`. The old member has to leave first"
            )))
        }
        Ok(_) | Err(_) => None,
    };
    Some(Condition::new(Code::ExcludedHost, pod, cause).with_remedies(remedy))
}

fn failed_maintenance(model: &Model) -> Option<Condition> {
    let why = model
        .state
        .maintenance()
        .round
        .as_ref()?
        .end
        .as_ref()?
        .why
        .as_ref()?;
    let retry = Action::plan(PlanCommand::ForceRestart, PlanName::Maintenance);
    let condition = Condition::of_service(
        Code::LeftUndone,
        format!("The last maintenance has failed: {why}"),
    );
    Some(condition.with_remedies([Remedy::command("Once that is corrected, run", retry)]))
}

fn option_conditions(input: &Input<'_>) -> Vec<Condition> {
    let model = input.model;
    let (observed, state) = (&model.observed, &model.state);
    let mut conditions = Vec::new();
    for error in &observed.target_errors {
        let cause = format!(
            "The scheduler refused the options that it was started with. It uses the last accepted ones: {}",
            error.trim_end_matches('.')
        );
        conditions.push(Condition::of_service(Code::OptionsRefused, cause));
    }
    // `set_since` was computed from the options file as it was at the scheduler's start. Skip the
    // warning if the file has changed since, because it may have been corrected.
    let components = input.facts.components.as_ref();
    let is_file_unchanged =
        components.is_none_or(|facts| facts.process.changed_files.is_empty());
    if is_file_unchanged {
        for option in &observed.set_since {
            let condition = Condition::of_service(Code::OptionsOverridden, option);
            conditions.push(
                condition.with_remedies([Remedy::manual("Correct the options file")]),
            );
        }
    }
    // Report a refusal only if authentication is wanted or enabled. After a restore, the scheduler
    // disables authentication as a precaution, and that call fails until the members have a leader.
    if let Some((_, why)) = &observed.authentication.last_refusal
        && (model.target.authentication || state.is_authentication_enabled())
    {
        let cause = format!(
            "etcd authentication does not match the options yet; retrying: {why}"
        );
        conditions.push(Condition::of_service(Code::AuthNotApplied, cause));
    }
    let adopted_pods = state
        .slots()
        .iter()
        .filter(|(_, slot)| state.runs_adopted_task(slot));
    let adopted_pods: Vec<String> =
        adopted_pods.map(|(pod, _)| pod.to_string()).collect();
    if !adopted_pods.is_empty() {
        let cause = format!(
            "The scheduler had lost its state, and took over {}. Their options are not known",
            adopted_pods.join(", ")
        );
        let restart = Action::plan(PlanCommand::Start, PlanName::RollingRestart);
        let remedy = Remedy::command("Restart them with the current options:", restart);
        conditions.push(
            Condition::of_service(Code::OptionsUnknown, cause).with_remedies([remedy]),
        );
    }
    conditions
}

/// Lists the reservations that have this service's labels but are not in the persisted state.
/// Offers show them only while the scheduler asks for offers, so the master's list of agents is the
/// fallback.
fn unknown_reservations(model: &Model) -> Vec<String> {
    let offered = &model.observed.unknown_reservations;
    if !offered.is_empty() || !model.state.cluster().is_formed() {
        return offered.iter().cloned().collect();
    }
    let is_known = |id: &ReservationId| {
        model.state.has_reservation(id) || model.inventory.known_reservations.contains(id)
    };
    let mut unknown = Vec::new();
    for agent in model
        .observed
        .agents
        .iter()
        .flat_map(|agents| agents.values())
    {
        let ids = agent
            .reservations
            .keys()
            .filter_map(|owner| owner.id.as_ref());
        unknown.extend(
            ids.filter(|id| !is_known(id))
                .map(|id| format!("{id} on {}", agent.hostname)),
        );
    }
    unknown
}

fn volume_conditions(model: &Model) -> Vec<Condition> {
    let persisted = &model.state;
    let unknown_conditions = unknown_reservations(model).into_iter().map(|reservation| {
        let cause = format!(
            "Reservation {reservation} has the labels of this service, and the scheduler does not know it. Its volume may \
             have writes of an earlier cluster"
        );
        let remedy = Remedy::command("To free it, add its ID to", Action::ReleaseReservations);
        Condition::of_service(Code::UnknownReservation, cause)
            .with_remedies([remedy.only_if(etcd_conditions::Precondition::DataNotNeeded)])
    });
    // Skip volumes that wait for an operator's release, because they have a condition of their own.
    let is_explained = |left_volume: &&Volume| {
        persisted
            .volumes_retained_for_operator()
            .any(|kept| kept == *left_volume)
            && !left_volume.is_unwritable()
    };
    // Skip reservations that Mesos never granted, which are remembered only in case it grants them
    // late. An unconfirmed reservation may still have data, because its host can die before
    // confirming it.
    let was_never_granted = |left_volume: &&Volume| {
        matches!(left_volume.placement().stage, PlacementStage::Requested(_))
            && left_volume.is_given_up()
            && !left_volume.has_unsaved_data()
    };
    let left_conditions = persisted
        .left_volumes()
        .iter()
        .filter(|left_volume| {
            !is_explained(left_volume) && !was_never_granted(left_volume)
        })
        .filter(|left_volume| !volumes::is_destroyed(model, left_volume))
        .map(|left_volume| {
            if let Some(save) = retained::unfinished_save(model, left_volume) {
                return waiting::volume_condition(&save);
            }
            let what_follows = volumes::outlook(model, left_volume);
            let (volume, host) = (
                &left_volume.placement().volume_id,
                &left_volume.placement().hostname,
            );
            let mut cause = format!(
                "{} left its volume {volume} on agent {host} ({}). {what_follows}",
                left_volume.pod(),
                left_volume
                    .departure()
                    .map_or("", |departure| &departure.why)
            );
            if let Some(result) = retained::save_result(model, left_volume) {
                cause += &format!(" It {result}.");
            }
            let release = persisted.is_held_by_restore(left_volume).then(|| {
                retained::release_choice(model, left_volume.pod().slot()).remedy()
            });
            Condition::new(Code::VolumeLeft, left_volume.pod(), cause)
                .with_remedies(release)
        });
    let slot_conditions = persisted.slots().iter().filter_map(|(pod, slot)| {
        let obstacle = volumes::store_obstacle(model, slot.volume()?)?;
        let cause = format!("{pod} has data from before a restore. {obstacle}");
        Some(Condition::new(Code::MemberNote, pod, cause))
    });
    unknown_conditions
        .chain(left_conditions)
        .chain(slot_conditions)
        .collect()
}
