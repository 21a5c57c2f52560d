//! Checks on an agent that etcd accepts the new options, before the member there is
//! restarted with them.
//!
//! The executor of the running member starts a second etcd for the check
//! ([`etcd_launch::trial`]). Its messages can be lost, and are not recorded. After a
//! restart the scheduler asks again.

use std::time::Duration;

use etcd_config::hide_url_passwords;
use etcd_launch::{SlotName, TrialAnswer, TrialVerdict};

use super::UpdatePlan;
use super::rolling::PendingRestart;
use crate::health::assess;
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::finding::Liveness;
use crate::model::observed::{TaskState, Trial};
use crate::model::overrides::PlanName;
use crate::model::plan_command::{PlanCommand, PlanVerb};
use crate::model::state::{Slot, UpdatePermit};
use crate::model::target::LaunchConfig;
use crate::model::time::Timestamp;
use crate::procedure::Procedure;
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;
use crate::waiting::WaitingReason;

/// A check takes seconds, mostly to download another etcd.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// If an executor does not answer for this long, the update continues without the check.
/// It would still stop at its first failed member.
const GO_ON_AFTER: Duration = Duration::from_secs(180);

/// How long a refusal is valid. After that, an operator who tries again gets a new check.
const REFUSAL_HOLDS_FOR: Duration = Duration::from_secs(30);

/// The permission to change one member in this pass. Only this module can create it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrialPermit(());

impl UpdatePermit for TrialPermit {}

/// Whether a member may be restarted with the target's launch configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tried {
    /// The check passed, or is not possible.
    GoOn(TrialPermit),
    /// The agent has not answered yet.
    Waits,
    /// The member could not get certificates, so no agent is asked.
    LacksCertificates,
    /// etcd ended with an error during the check.
    Refused(String),
}

/// Has the executor of a running member check what the member will start with: this launch configuration, or
/// its own.
pub(crate) fn run_trial(
    draft: &mut Draft<'_>,
    index: SlotName,
    plan: PlanName,
    launch_config: Option<&LaunchConfig>,
) -> Tried {
    let Some(launch_config) =
        launch_config.or(draft.slot(index).launch_config()).cloned()
    else {
        return Tried::GoOn(TrialPermit(()));
    };
    let cannot_sign = draft.model.observed.cannot_sign.as_ref();
    let needs_some =
        launch_config.tls.has_certificates() && !draft.model.target.members_sign;
    if let Some(why) = cannot_sign.filter(|_| needs_some).cloned() {
        // The member could not start again.
        draft.wait(index, WaitingReason::NoCertificates { why });
        return Tried::LacksCertificates;
    }
    let Some(request) = request(draft, index, plan, launch_config) else {
        return Tried::GoOn(TrialPermit(()));
    };
    let now = draft.now();
    let known = draft.model.seen(index).trial.as_ref();
    let known = known.filter(|known| known.id == request.id).cloned();
    let ask_again_at = match &known {
        None => now,
        Some(trial) if allows_change(draft.model, trial, now) => {
            return Tried::GoOn(TrialPermit(()));
        }
        Some(trial) => {
            let holds = now.since(trial.last_asked) < REFUSAL_HOLDS_FOR;
            match &trial.verdict {
                Some(TrialVerdict::Refused { why }) if holds => {
                    return Tried::Refused(why.clone());
                }
                Some(TrialVerdict::Refused { .. }) => now,
                _ => trial.last_asked.plus(ASK_AGAIN_AFTER),
            }
        }
    };
    let not_had = known.and_then(|trial| match trial.verdict {
        Some(TrialVerdict::NotHad { why }) => {
            // A query may have a signature.
            Some(match &draft.model.target.program.archive {
                Some(archive) => {
                    format!(
                        "etcd.uri {}: {why}",
                        hide_url_passwords(
                            archive.uri.split('?').next().unwrap_or_default()
                        )
                    )
                }
                None => why,
            })
        }
        _ => None,
    });
    draft.wait(index, WaitingReason::TryingOptions { not_had });
    draft.wake_at(ask_again_at.max(now.plus(Duration::from_secs(1))));
    if ask_again_at <= now {
        draft.effects.push(request.effect);
    }
    Tried::Waits
}

/// Has the members other than `next` try the target's certificate files, unless they use them already. Each agent has
/// files of its own, so one that passes says nothing about the others.
///
/// Returns a member that has refused the files or, failing that, one that has not answered yet.
pub(super) fn try_certificates_of_others(
    draft: &mut Draft<'_>,
    next: SlotName,
    due: &[PendingRestart],
) -> Option<(SlotName, Tried)> {
    let target = &draft.model.target;
    let files = target
        .tuning
        .certificate
        .as_ref()
        .filter(|_| target.tls.has_certificates())?;
    // The restart of a member that is down costs nothing, and may be its repair.
    if !draft.status(next).is_serving() {
        return None;
    }
    let mut obstacle = None;
    for other in due.iter().filter(|other| other.pod != next) {
        let slot = draft.slot(other.pod);
        let uses_files = slot.launch_config().is_some_and(|own| {
            own.tls.has_certificates() && own.tuning.certificate.as_ref() == Some(files)
        });
        if uses_files {
            continue;
        }
        let launch_config =
            other
                .procedure
                .launch_config(draft.model, &draft.state, slot);
        match run_trial(draft, other.pod, other.plan, launch_config.as_ref()) {
            Tried::GoOn(_) => {}
            refused @ Tried::Refused(_) => return Some((other.pod, refused)),
            waits => obstacle = obstacle.or(Some((other.pod, waits))),
        }
    }
    obstacle
}

/// Whether the member's executor may be able to run a trial.
///
/// A task state that Mesos has not reported, or cannot know, does not prove a trial impossible. The member may serve,
/// so an update asks its executor anyway, and goes on only after the timeout.
fn is_possible(draft: &Draft<'_>, pod: SlotName, plan: PlanName) -> bool {
    if stopping::runs_no_etcd(draft.model, &draft.state, pod) {
        return false;
    }
    let state = draft.model.task(pod).map(|task| task.state);
    if state == Some(TaskState::Running) {
        return true;
    }
    let may_serve = match draft.model.finding(pod).liveness {
        Liveness::Up(_) => true,
        Liveness::Unconfirmed(_) => state.is_none_or(TaskState::is_out_of_reach),
        Liveness::Down(_) => false,
    };
    may_serve && plan == PlanName::Update
}

/// Whether the update needs a trial on this member that has neither passed nor timed out.
pub(super) fn is_outstanding(draft: &Draft<'_>, pod: SlotName) -> bool {
    let launch_config = draft.model.target.launch_config_for(draft.slot(pod));
    let Some(request) = request(draft, pod, PlanName::Update, launch_config) else {
        return false;
    };
    let trial = draft.model.seen(pod).trial.as_ref();
    !trial.is_some_and(|trial| {
        trial.id == request.id && allows_change(draft.model, trial, draft.now())
    })
}

fn allows_change(model: &Model, trial: &Trial, now: Timestamp) -> bool {
    match trial.verdict {
        Some(TrialVerdict::Taken | TrialVerdict::NotTried { .. }) => true,
        None => now.since(trial.first_asked) >= GO_ON_AFTER,
        // Mesos' fetcher may fail too, but it has the agent's proxy and CAs. Only an operator knows.
        Some(TrialVerdict::NotHad { .. }) => is_waived(model),
        Some(TrialVerdict::Refused { .. }) => false,
    }
}

fn is_waived(model: &Model) -> bool {
    model.inventory.trial_waived_for.as_ref() == Some(&model.target_id)
}

/// Whether this command lets the update go on although an executor cannot get the new etcd for its trial. The end of a
/// pause and the approval of a canary come first.
pub(super) fn is_waiver(model: &Model, command: &PlanCommand) -> bool {
    let lacks_etcd = |(pod, slot): (SlotName, &Slot)| {
        let trial = model.seen(pod).trial.as_ref();
        super::differs(model, slot)
            && trial.is_some_and(|trial| {
                trial.id == trial_id(model, slot)
                    && matches!(trial.verdict, Some(TrialVerdict::NotHad { .. }))
            })
    };
    let mut pauses = model.state.overrides().interruptions.iter();
    command.verb == PlanVerb::Continue
        && !is_waived(model)
        && pauses.all(|pause| pause.at.plan != PlanName::Update)
        && model.state.slots().iter().any(lacks_etcd)
        && UpdatePlan
            .awaited_approval(&assess(model), &model.state)
            .is_none()
}

fn trial_id(model: &Model, slot: &Slot) -> String {
    format!("{}/{}", model.target_id.0, slot.generation().0)
}

/// An operator who retries may have corrected the cause of a refusal.
pub(super) fn forget_refusals(model: &mut Model) {
    for seen in model.observed.slots.values_mut() {
        seen.trial
            .take_if(|trial| matches!(trial.verdict, Some(TrialVerdict::Refused { .. })));
    }
}

/// Holds for all members, until the target changes or the scheduler restarts.
pub(super) fn waive(model: &mut Model) {
    model.inventory.trial_waived_for = Some(model.target_id.clone());
}

struct Request {
    id: String,
    effect: Effect,
}

/// The check to request. `None` if nothing has changed, or no executor can do it.
fn request(
    draft: &Draft<'_>,
    index: SlotName,
    plan: PlanName,
    mut launch_config: LaunchConfig,
) -> Option<Request> {
    let slot = draft.slot(index);
    // The files are tried before the first round of a TLS switch, although only a later round uses them.
    if !launch_config.tls.has_certificates() && !draft.model.target.tls.has_certificates()
    {
        launch_config.tuning.certificate = None;
    }
    let running = slot.running();
    let launch = running.filter(|it| it.stop_asked.is_none() && !it.paused)?;

    let present = slot.launch_config();
    let is_same_etcd =
        present.is_some_and(|it| it.program.has_same_etcd(&launch_config.program));
    let is_same_tuning = present.is_some_and(|it| it.tuning == launch_config.tuning);
    // An operator may have put other files in their place.
    let has_files = launch_config.tuning.certificate.is_some();
    // A member with another user is a new one, and the old one may have to leave first.
    let wanted = &draft.model.target.user;
    let placement = slot.placement();
    let owner = placement.and_then(|placement| placement.user.as_ref());
    let is_other = owner.is_some_and(|owner| owner != wanted) && !wanted.is_empty();
    let user = (plan == PlanName::Update && is_other).then(|| wanted.clone());
    let is_new = plan == PlanName::Update && (!is_same_etcd || !is_same_tuning);
    let is_new = is_new || user.is_some();
    let is_new = is_new || has_files;
    if !is_new || !is_possible(draft, index, plan) {
        return None;
    }
    let mut id = trial_id(draft.model, slot);
    if plan != PlanName::Update {
        id += "/certificate";
    }
    let effect = Effect::RunTrial {
        pod: index,
        agent_id: launch.agent_id.clone(),
        executor_id: launch.executor_id.clone(),
        id: id.clone(),
        program: (!is_same_etcd).then_some(launch_config.program),
        tuning: launch_config.tuning,
        user,
    };
    Some(Request { id, effect })
}

/// Records that a check is being requested.
pub(crate) fn note_asked(model: &mut Model, index: SlotName, id: &str, now: Timestamp) {
    let known = model.seen(index).trial.clone();
    let trial = match known.filter(|trial| trial.id == id) {
        // After a refusal, this is a new trial. With the old time it would count as timed out before its answer.
        Some(trial) if !matches!(trial.verdict, Some(TrialVerdict::Refused { .. })) => {
            Trial {
                last_asked: now,
                verdict: trial
                    .verdict
                    .filter(|verdict| matches!(verdict, TrialVerdict::NotHad { .. })),
                ..trial
            }
        }
        _ => Trial {
            id: id.to_owned(),
            first_asked: now,
            last_asked: now,
            verdict: None,
        },
    };
    model.update_seen(index, |it| it.trial = Some(trial));
}

/// Records the result of a check. Ignores results of an earlier request.
pub(crate) fn note_answer(model: &mut Model, answer: TrialAnswer) {
    if let Some(index) = model.state.slot_of_executor(answer.pod, answer.generation) {
        model.update_seen(index, |seen| {
            if let Some(trial) = seen.trial.as_mut().filter(|it| it.id == answer.id) {
                trial.verdict = Some(answer.verdict);
            }
        });
    }
}
