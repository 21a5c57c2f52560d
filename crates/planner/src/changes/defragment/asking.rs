//! Requests for maintenance, and what plan commands change in a round.

use std::collections::BTreeMap;

use etcd_launch::SlotName;

use super::is_begun;
use crate::health::quorum;
use crate::model::Model;
use crate::model::overrides::{ForcedStep, PlanName, PlanPart};
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::{
    Failures, FreeSpace, MaintenanceRequest, PersistedState, Round, Stage, Step,
};
use crate::model::time::Timestamp;
use crate::procedure::Procedure;

pub(crate) struct MaintenancePlan;

impl Procedure for MaintenancePlan {
    fn is_idle(&self, state: &PersistedState) -> bool {
        state.maintenance().round.is_none()
    }

    /// It restarts no pod.
    fn execute_plan_command(&self, model: &mut Model, command: &PlanCommand) -> bool {
        let (state, now) = (&mut model.state, model.clock);
        let (part, by) = (&command.part, &command.by);
        match command.verb {
            PlanVerb::Restart => {
                begin_anew(state, part, by, now);
                state.overrides_mut().resume(part);
            }
            PlanVerb::Start => {
                let request = MaintenanceRequest {
                    pod: None,
                    keep_revisions: None,
                    by: by.clone(),
                };
                ask(state, &request, now);
                state.overrides_mut().plan_completed(part.plan);
            }
            PlanVerb::Stop => stop(state),
            PlanVerb::ForceComplete if part.step.is_none() => {
                stop(state);
                return false;
            }
            PlanVerb::ForceComplete | PlanVerb::Interrupt | PlanVerb::Continue => {
                return false;
            }
        }
        true
    }

    /// Why the newest round has failed.
    fn errors(&self, model: &Model) -> Vec<String> {
        let round = model.state.maintenance().round.as_ref();
        let end = round.and_then(|round| round.end.as_ref());
        end.and_then(|end| end.why.clone()).into_iter().collect()
    }
}

/// Why a request for maintenance is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MaintenanceRefusal {
    /// There is no cluster yet.
    #[error("the cluster has not formed yet")]
    NotFormed,
    /// The pod has no member, or its member does not vote.
    #[error("{0} is not a voter")]
    NoVoter(SlotName),
    /// The alarm can be cleared only when every database has room.
    #[error("space is freed in all members at once. Leave out the pod")]
    SpaceIsOfAll,
}

/// Whether a round may be requested now.
///
/// # Errors
///
/// Why the request is refused.
pub fn judge(
    model: &Model,
    request: &MaintenanceRequest,
) -> Result<(), MaintenanceRefusal> {
    if !model.state.cluster().is_formed() {
        return Err(MaintenanceRefusal::NotFormed);
    }
    match request.pod {
        Some(_) if request.keep_revisions.is_some() => {
            Err(MaintenanceRefusal::SpaceIsOfAll)
        }
        Some(pod) if !quorum::voters(&model.state).contains(&pod) => {
            Err(MaintenanceRefusal::NoVoter(pod))
        }
        _ => Ok(()),
    }
}

/// Begins a round, or adds to the present one. A defragmentation that has begun is always
/// finished.
pub(crate) fn ask(
    state: &mut PersistedState,
    request: &MaintenanceRequest,
    now: Timestamp,
) {
    let voters = quorum::voters(state);
    let asked = voters
        .into_iter()
        .filter(|voter| request.pod.is_none_or(|pod| pod == *voter));
    let mut steps: BTreeMap<SlotName, Step> =
        asked.map(|index| (index, Step::default())).collect();
    let mut space = request.keep_revisions.map(|keep_revisions| FreeSpace {
        keep_revisions,
        compacted: None,
        failures: Failures::default(),
    });
    for index in steps.keys() {
        state.overrides_mut().forced.remove(&ForcedStep {
            plan: PlanName::Maintenance,
            pod: *index,
        });
    }
    if let Some(open) = state.maintenance_mut().round.take() {
        // The last round may have failed while etcd was still defragmenting.
        let is_open = open.end.is_none();
        for (index, step) in open.steps {
            if is_begun(&step) {
                steps.insert(index, step);
            } else if is_open {
                steps.entry(index).or_insert(step);
            }
        }
        space = space.or(open.space.filter(|_| is_open));
    }
    state.maintenance_mut().round = Some(Round {
        since: now,
        by: request.by.clone(),
        space,
        steps,
        end: None,
    });
}

/// Repeats the newest round, or a part of it.
fn begin_anew(state: &mut PersistedState, part: &PlanPart, by: &str, now: Timestamp) {
    let last = state.maintenance().round.as_ref();
    let keep_revisions = last
        .and_then(|round| round.space.as_ref())
        .map(|space| space.keep_revisions)
        .filter(|_| part.step.is_none());
    let whole_round = last.filter(|_| part.step.is_none());
    let only: Option<Vec<SlotName>> =
        whole_round.map(|round| round.steps.keys().copied().collect());
    let request = MaintenanceRequest {
        pod: part.step,
        keep_revisions,
        by: by.to_owned(),
    };
    ask(state, &request, now);
    if let (Some(only), Some(round)) = (only, &mut state.maintenance_mut().round) {
        round.steps.retain(|index, _| only.contains(index));
    }
}

/// Ends the round after the member that is being defragmented. The other steps are skipped, and stay in the round as
/// its state of what was left undone.
fn stop(state: &mut PersistedState) {
    let Some(round) = state.maintenance_mut().open_mut() else {
        return;
    };
    round.space = None;
    let pending = round
        .steps
        .iter()
        .filter(|(_, step)| step.stage == Stage::Pending);
    let plan = PlanName::Maintenance;
    let skipped: Vec<_> = pending.map(|(&pod, _)| ForcedStep { plan, pod }).collect();
    state.overrides_mut().forced.extend(skipped);
}
