//! Commands to plans, phases and steps, with the SDK's sentences and status codes.
//!
//! Unlike the SDK, `interrupt` and `continue` also accept a `step`.

use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use etcd_api::backup_id::{self, UNLEASED_SUFFIX};
use etcd_api::requests::Scope;
use etcd_api::requests::plans::{ControlDeployPlan, ControlPlan};
use etcd_api::{DryRun, Message};
use etcd_conditions::Pod;
use etcd_planner::model::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::model::plan_command::{PlanRefusal, PlanVerb};
use etcd_planner::plans::PlanView;

use super::access::judge_scope;
use super::plans::{DEPLOY, plan_info};
use super::refusal::{Answer, Refusal, Refused};
use super::{ApiState, Authorized, answer, asking, commands, deploy_plan, plan_starts};
use crate::state::commands::{Accepted, Actor, Command, CommandRefusal};
use crate::state::published::Published;

pub(crate) async fn control_plan(
    Authorized(request): Authorized<ControlPlan>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    body: Bytes,
) -> Answer {
    control(state, by, scope, &request, &body).await
}

pub(crate) async fn control_deploy_plan(
    Authorized(request): Authorized<ControlDeployPlan>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Extension(scope): Extension<Scope>,
    body: Bytes,
) -> Answer {
    let request = ControlPlan {
        plan: DEPLOY.to_owned(),
        command: request.command,
        phase: request.phase,
        step: request.step,
        discard_unsaved: false,
        dry_run: false,
    };
    control(state, by, scope, &request, &body).await
}

async fn control(
    state: ApiState,
    by: Actor,
    scope: Scope,
    request: &ControlPlan,
    body: &[u8],
) -> Answer {
    let (mut command, message, is_dry_run) =
        understand(&state.published(), scope, request, body)?;
    if is_dry_run {
        let (_, mut sentences) = asking::preview_in_parts(&state, by, command).await?;
        sentences.push(
            "Dry run: the command would be accepted. Nothing was changed.".to_owned(),
        );
        let message = sentences.join(" ");
        return Ok(answer::ok(&DryRun::new(&Message { message })));
    }
    if let Command::TellPlan {
        verb: PlanVerb::Continue,
        part,
    } = &command
        && part.plan == PlanName::Decommission
        && !state.confirm_saved_volumes().await
    {
        let why = "Nothing is released: the backup of a retained volume has just been found missing or damaged, or its store cannot be listed. See `status`";
        return Err(Refused::in_words(StatusCode::CONFLICT, why.to_owned()));
    }
    if request.dry_run {
        return dry_run(&state, by, command).await;
    }
    let mut fetched = None;
    if let Command::Restore { backup, .. } = &mut command
        && backup.contains("://")
    {
        // The URL may have a password, and all can see what is restored.
        let (url, _) = backup_id::split_user_choice(backup);
        let (url, _) = backup_id::split_with_leased(url);
        let url = url.strip_suffix(UNLEASED_SUFFIX).unwrap_or(url);

        let begun = state.backups.import_from_url(url, &by.to_string()).await?;
        backup.replace_range(..url.len(), fetched.insert(begun.id));
    }
    let answer = send(&state, by, command, false).await;
    if let Some(id) = fetched.filter(|_| answer.is_err()) {
        // If this fails, there is only a backup more.
        let _ = state.backups.delete(&id).await;
    }
    let accepted = answer?;
    let response = match accepted.remarks {
        Some(remarks) => {
            answer::ok(&serde_json::json!({"message": message, "remarks": remarks}))
        }
        None => answer::ok(&Message { message }),
    };
    Ok(answer::with_operation(response, accepted.operation))
}

async fn dry_run(state: &ApiState, by: Actor, command: Command) -> Answer {
    // The planner alone would accept a backup that is damaged, or does not exist.
    if matches!(command, Command::Restore { .. }) {
        return Err(Refused::bad_request(
            "A restore is previewed by `restore --dry-run`, or by POST /v1/backups/check. Nothing was changed.",
        ));
    }
    let mut message = format!("This would be accepted: {command}.");
    if let Some(remarks) = send(state, by, command, true).await?.remarks {
        message = format!("{message} {remarks}");
    }
    Ok(answer::result(&Message { message }, true))
}

/// A command to `deploy` may go to two plans, and succeeds if either accepts it.
async fn send(
    state: &ApiState,
    by: Actor,
    command: Command,
    is_dry_run: bool,
) -> Result<Accepted, Refusal> {
    let Command::TellPlan { verb, part } = command else {
        return commands::submit_or_dry_run(state, by, command, is_dry_run).await;
    };
    let mut result = Err(CommandRefusal::Plan(PlanRefusal::NothingToDo).into());
    for plan in deploy_plan::recipients(&state.published(), part.plan) {
        let part = PlanPart {
            plan,
            ..part.clone()
        };
        match commands::submit_or_dry_run(
            state,
            by.clone(),
            Command::TellPlan { verb, part },
            is_dry_run,
        )
        .await
        {
            Ok(accepted) => result = Ok(accepted),
            Err(Refusal::Command(CommandRefusal::Plan(PlanRefusal::NothingToDo))) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    result
}

/// The command, the answer if it is accepted, and whether it is only to be checked.
fn understand(
    published: &Published,
    scope: Scope,
    request: &ControlPlan,
    body: &[u8],
) -> Result<(Command, String, bool), Refused> {
    let Some(verb) = PlanVerb::parse(&request.command) else {
        let words = PlanVerb::ALL.map(PlanVerb::as_str).join(", ");
        return Err(Refusal::NoSuchPlanCommand(request.command.clone(), words).into());
    };
    let found = published.plan(&request.plan);
    let found = found.and_then(|view| Some((view, PlanName::parse(view.name)?)));
    let (view, plan) = found.ok_or_else(|| super::plans::no_such_plan(&request.plan))?;
    let part = selected(&published.target.service, view, plan, request)?;
    let (mut asks_for, mut is_dry_run) = (None, false);
    if request.discard_unsaved {
        // It gives up data, as `backup discard-kept-data` does.
        judge_scope(scope, Scope::Write)?;
        asks_for = Some(discard_volumes(verb, &part)?);
    }
    let message = match verb {
        PlanVerb::Start => {
            let bad =
                |why| Refused::bad_request(format!("Couldn't parse parameters: {why}"));
            let parameters = plan_starts::read_parameters(body).map_err(bad)?;
            let start = plan_starts::parse(plan, &parameters).map_err(bad)?;
            judge_scope(scope, start.scope)?;
            (asks_for, is_dry_run) = (Some(start.command), start.is_dry_run);
            let parameters = serde_json::json!(parameters);
            format!("start {} with parameters: {parameters}", request.plan)
        }
        PlanVerb::Restart | PlanVerb::ForceComplete => {
            format!(
                "{} for Plan: {}, Phase: {}, Step: {}",
                verb.as_str(),
                request.plan,
                request.phase.as_deref().unwrap_or("null"),
                request.step.as_deref().unwrap_or("null"),
            )
        }
        PlanVerb::Stop | PlanVerb::Continue | PlanVerb::Interrupt => {
            verb.as_str().to_owned()
        }
    };
    // The SDK stops whole plans.
    let part = match verb {
        PlanVerb::Stop => PlanPart::plan(plan),
        _ => part,
    };
    let command = asks_for.unwrap_or(Command::TellPlan { verb, part });
    Ok((command, format!("Received cmd: {message}"), is_dry_run))
}

/// The command that `discard_unsaved` stands for.
fn discard_volumes(verb: PlanVerb, part: &PlanPart) -> Result<Command, Refused> {
    let is_release = verb == PlanVerb::Continue && part.plan == PlanName::Decommission;
    let Some(phase) = part.phase.as_ref().filter(|_| is_release) else {
        return Err(Refused::bad_request(
            "discard_unsaved needs the command continue, the plan decommission and a pod as its phase",
        ));
    };
    let Pod(pod) = Pod::try_from(phase.0.clone()).map_err(Refused::bad_request)?;
    Ok(Command::DiscardVolumes { pod })
}

/// The part of a plan that phase and step name, by name or by id.
fn selected(
    service: &str,
    view: &PlanView,
    plan: PlanName,
    request: &ControlPlan,
) -> Result<PlanPart, Refused> {
    let Some(wanted) = &request.phase else {
        return match &request.step {
            None => Ok(PlanPart::plan(plan)),
            Some(_) => Err(Refused::bad_request("Missing phase")),
        };
    };
    let info = plan_info(service, view);
    let mut phases = info.phases.iter().zip(&view.phases);
    // The SDK names a phase of `recovery` like its step.
    let name = wanted.strip_suffix(":[node]").unwrap_or(wanted);
    let phase = phases.find(|(phase, _)| phase.name == name || phase.id == *wanted);
    // A volume on an absent agent has no phase, and the planner knows whether its pod has one to release.
    if phase.is_none() && plan == PlanName::Decommission && request.step.is_none() {
        return Ok(PlanPart::phase(plan, PhaseName(wanted.clone())));
    }
    let (phase, steps) = phase.ok_or_else(|| Refused::not_found("Phase", wanted))?;
    let pod_of = |wanted: &String| {
        let mut steps = phase.steps.iter().zip(&steps.steps);
        let step = steps.find(|(step, _)| step.name == *wanted || step.id == *wanted);
        let pod = step.map(|(_, step)| step.pod);
        pod.ok_or_else(|| Refused::not_found("Step", wanted))
    };
    Ok(PlanPart {
        plan,
        phase: Some(PhaseName(phase.name.clone())),
        step: request.step.as_ref().map(pod_of).transpose()?,
    })
}
