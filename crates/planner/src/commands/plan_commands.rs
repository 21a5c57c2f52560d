//! The plan commands of the DC/OS SDK: what each command changes in the state, and when
//! it changes nothing.
//!
//! | command | what it does |
//! |---|---|
//! | `interrupt` | begins nothing new in this part |
//! | `continue` | ends the interruption, or approves the next stage of a canary |
//! | `restart` | restarts running pods in place, one at a time and never at the cost of quorum; launches failed pods without back-off; ends the interruption |
//! | `forceComplete` | treats the part's steps as complete (see [`crate::model::overrides`]) |
//! | `start` | `restart` if the plan is complete, then `continue` |
//! | `start` of a plan that changes certificates | begins it, or ends the interruption; only `continue` says that clients are ready |
//! | `start recovery` while most volumes of an earlier service are missing | adopts the remaining ones |
//! | `stop` | `interrupt`, then `restart`: the part begins from the start when it is continued. What is complete stays so |

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use crate::changes;
use crate::changes::lifecycle::adoption;
pub use crate::changes::rotate_ca::next_authorities;
use crate::changes::volumes::{ReleaseError, release};
use crate::health::assess;
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::overrides::{ForcedStep, PlanName, PlanPart};
pub use crate::model::plan_command::PlanRefusal;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::PersistedState;
use crate::model::time::Timestamp;
use crate::plans;
use crate::plans::{PhaseView, PlanView, Status, StepView};

/// Judges a command by the SDK's rules.
///
/// # Errors
///
/// Why the command is refused. Nothing changes then.
pub fn judge(model: &Model, command: &PlanCommand) -> Result<(), PlanRefusal> {
    let model = &assess(model);
    let (state, part) = (&model.state, &command.part);
    let releases = command.verb == PlanVerb::Continue
        && !release::selected_volumes(model, part).is_empty();
    if releases || adoption::requests_minority_adoption(model, command) {
        return Ok(());
    }
    let plan = view(model, part.plan);
    let steps = selected_steps(&plan, part)?;
    let procedure = changes::of(part.plan);
    if let Some(judged) = procedure.validate_plan_command(model, command) {
        return judged;
    }
    let is_complete = steps.iter().all(|step| step.status == Status::Complete);
    let is_interrupted = state.overrides().interruption(part).is_some();
    let something_to_do = match command.verb {
        // `start` does not say that clients are ready. Only `continue` does.
        PlanVerb::Start => {
            !procedure.requires_all_members() || !held_below(state, part).is_empty()
        }
        PlanVerb::ForceComplete if procedure.requires_all_members() => {
            return Err(PlanRefusal::NeedsAll);
        }
        PlanVerb::Stop | PlanVerb::ForceComplete => !is_complete,
        PlanVerb::Interrupt => {
            let waits = part.phase.is_some() && awaits_approval(model, part);
            // Operators can pause recovery before there is anything to recover.
            let is_early = *part == PlanPart::plan(PlanName::Recovery);
            (is_early || !is_complete) && !is_interrupted && !waits
        }
        PlanVerb::Continue => {
            !held_below(state, part).is_empty() || awaits_approval(model, part)
        }
        PlanVerb::Restart => {
            is_interrupted || steps.iter().any(|step| !is_to_be_done(state, step))
        }
    };
    match something_to_do {
        true => Ok(()),
        false => Err(PlanRefusal::NothingToDo),
    }
}

/// Carries out a command that was accepted. The state must be stored before the operator
/// gets an answer.
pub(crate) fn carry_out(model: &mut Model, command: &PlanCommand, now: Timestamp) {
    let part = &command.part;
    if adoption::requests_minority_adoption(model, command) {
        model.state.allow_minority_adoption(now);
        return;
    }
    let plan = view(model, part.plan);
    let Ok(steps) = selected_steps(&plan, part) else {
        // A retained volume on an absent agent has no phase.
        if command.verb == PlanVerb::Continue {
            release::release(model, part);
        }
        return;
    };
    let pods: Vec<SlotName> = steps.iter().map(|step| step.pod).collect();
    let procedure = changes::of(part.plan);
    if procedure.execute_plan_command(model, command) {
        return;
    }
    // The other plans do not repeat steps that are complete.
    let begins_anew = matches!(part.plan, PlanName::Deploy | PlanName::Recovery);
    match command.verb {
        PlanVerb::Interrupt => {
            model
                .state
                .overrides_mut()
                .interrupt(part, &command.by, now)
        }
        PlanVerb::Continue => go_on(model, part),
        PlanVerb::ForceComplete => force(&mut model.state, part.plan, &pods),
        PlanVerb::Restart => {
            restart(&mut model.state, part.plan, &pods);
            model.state.overrides_mut().resume(part);
        }
        PlanVerb::Start if procedure.requires_all_members() => {
            resume(&mut model.state, part);
        }
        PlanVerb::Start => {
            if begins_anew && plan.status == Status::Complete {
                restart(&mut model.state, part.plan, &pods);
            }
            go_on(model, part);
        }
        PlanVerb::Stop => {
            model
                .state
                .overrides_mut()
                .interrupt(part, &command.by, now);
            if begins_anew {
                restart(&mut model.state, part.plan, &pods);
            }
        }
    }
}

fn view(model: &Model, plan: PlanName) -> PlanView {
    let model = &assess(model);
    plans::plan(model, &BTreeMap::new(), plan)
}

/// The steps that a command applies to.
fn selected_steps<'a>(
    plan: &'a PlanView,
    part: &PlanPart,
) -> Result<Vec<&'a StepView>, PlanRefusal> {
    let phases: Vec<&PhaseView> = plan
        .phases
        .iter()
        .filter(|view| part.phase.as_ref().is_none_or(|phase| view.name == phase.0))
        .collect();
    if let (Some(phase), true) = (&part.phase, phases.is_empty()) {
        return Err(PlanRefusal::UnknownPhase(phase.clone()));
    }
    let steps: Vec<&StepView> = phases
        .into_iter()
        .flat_map(|phase| &phase.steps)
        .filter(|view| part.step.is_none_or(|step| view.pod == step))
        .collect();
    match part.step {
        Some(step) if steps.is_empty() => {
            Err(PlanRefusal::UnknownStep(plans::step_name(step)))
        }
        _ => Ok(steps),
    }
}

/// Whether the step will be done from the start anyway, without a back-off after
/// failures.
fn is_to_be_done(state: &PersistedState, step: &StepView) -> bool {
    let failed = state
        .slots()
        .get(step.pod)
        .is_some_and(|slot| slot.failures().in_a_row > 0);
    step.status == Status::Pending && !failed
}

/// The interruption of the part itself. If there is none, the widest interruptions within
/// the part.
fn held_below(state: &PersistedState, part: &PlanPart) -> Vec<PlanPart> {
    let overrides = state.overrides();
    if overrides.interruption(part).is_some() {
        return vec![part.clone()];
    }
    let within = |found: &PlanPart| {
        found.plan == part.plan
            && (part.phase.is_none() || found.phase == part.phase)
            && (part.step.is_none() || found.step == part.step)
    };
    let inside = || {
        let parts = overrides.interruptions.iter().map(|found| &found.at);
        parts.filter(|found| within(found))
    };
    let phases: Vec<PlanPart> = inside()
        .filter(|found| found.step.is_none())
        .cloned()
        .collect();
    if phases.is_empty() {
        inside().cloned().collect()
    } else {
        phases
    }
}

/// Whether this part waits for an operator's approval.
fn awaits_approval(model: &Assessment<'_>, part: &PlanPart) -> bool {
    let awaited = changes::of(part.plan).awaited_approval(model, &model.state);
    part.step.is_none() && awaited.is_some()
}

/// What an operator should know about the volumes that a command releases.
///
/// # Errors
///
/// If it can release none of those that it selects.
pub(crate) fn validate_release(
    model: &Model,
    command: &PlanCommand,
) -> Result<Option<String>, ReleaseError> {
    let part = &command.part;
    if command.verb != PlanVerb::Continue || !held_below(&model.state, part).is_empty() {
        return Ok(None);
    }
    release::validate(model, part)
}

/// Ends the widest interruption of this part. Returns whether there was one.
fn resume(state: &mut PersistedState, part: &PlanPart) -> bool {
    let held = held_below(state, part);
    for part in &held {
        state.overrides_mut().resume(part);
    }
    !held.is_empty()
}

/// Ends the widest interruption of this part. If there is none, approves what waits for
/// approval.
fn go_on(model: &mut Model, part: &PlanPart) {
    if resume(&mut model.state, part) {
        return;
    }
    release::release(model, part);
    if awaits_approval(&assess(model), part) {
        changes::of(part.plan).approve(model);
    }
}

fn force(state: &mut PersistedState, plan: PlanName, pods: &[SlotName]) {
    for pod in pods {
        state
            .overrides_mut()
            .forced
            .insert(ForcedStep { plan, pod: *pod });
        // A forced restart that has not begun is dropped. Maintenance restarts no pod.
        let is_for_restart = plan != PlanName::Maintenance;
        if let Some(slot) = state.slots_mut().get_mut(*pod).filter(|_| is_for_restart)
            && !slot.is_stop_requested()
        {
            slot.clear_restart();
        }
    }
}

fn restart(state: &mut PersistedState, plan: PlanName, pods: &[SlotName]) {
    for pod in pods {
        state
            .overrides_mut()
            .forced
            .remove(&ForcedStep { plan, pod: *pod });
        changes::of(plan).repeat(state.slots_mut(), *pod);
    }
}
