//! Commands to plans, phases and steps, with the SDK's sentences and status codes.
//!
//! Unlike the SDK, `interrupt` and `continue` also accept a `step`.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{Extension, Path, Query, State};
use axum::http::StatusCode;
use etcd_api::asks::{CommandId, Given, Kind, Sent, arg};
use etcd_api::backup_id::{self, UNLEASED};
use etcd_api::routes::Who;
use etcd_api::{DryRun, Message};
use etcd_conditions::Pod;
use etcd_planner::model::overrides::{PhaseName, PlanName, PlanPart};
use etcd_planner::model::plan_command::{PlanRefusal, PlanVerb};
use etcd_planner::view::plans::PlanView;
use serde::Deserialize;

use super::access::judge_scope;
use super::commands::parse::{self, Parser};
use super::plans::{DEPLOY, plan_info};
use super::refusal::{Answer, Refusal, Refused};
use super::{ApiState, answer, asking, commands, deploy_plan};
use crate::state::commands::{Actor, Command, CommandRefusal};
use crate::state::published::Published;

/// The query of a plan command.
#[derive(Debug, Deserialize)]
pub(crate) struct Selection {
    phase: Option<String>,
    step: Option<String>,
    #[serde(default)]
    discard_unsaved: bool,
}

/// What the path names.
#[derive(Debug, Deserialize)]
pub(crate) struct Named {
    #[serde(default = "deploy")]
    plan: String,
    command: String,
}

fn deploy() -> String {
    DEPLOY.to_owned()
}

pub(crate) async fn command(
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Extension(scope): Extension<Who>,
    Path(named): Path<Named>,
    Query(selection): Query<Selection>,
    body: Bytes,
) -> Answer {
    let (mut command, message, is_dry_run) =
        understand(&state.published(), scope, &named, &selection, &body)?;
    if is_dry_run {
        asking::preview(&state, by, command).await?;
        let message =
            "Dry run: the command would be accepted. Nothing was changed.".to_owned();
        return Ok(answer::ok(&DryRun::new(&Message { message })));
    }
    if let Command::TellPlan {
        verb: PlanVerb::Continue,
        part,
    } = &command
        && part.plan == PlanName::Decommission
        && !state.backups.monitor.confirm_saved_volumes().await
    {
        let why = "Nothing is released: the backup of a retained volume has just been found missing or damaged. See `status`";
        return Err(Refused::in_words(StatusCode::CONFLICT, why.to_owned()));
    }
    let mut fetched = None;
    if let Command::Restore { backup, .. } = &mut command
        && backup.contains("://")
    {
        // The URL may have a password, and all can see what is restored.
        let (url, _) = backup_id::split_user_choice(backup);
        let url = url.strip_suffix(UNLEASED).unwrap_or(url);
        state.backups.full.preempt().await;
        let begun = state.backups.full.fetch(url, &by.to_string())?;
        backup.replace_range(..url.len(), fetched.insert(begun.id));
    }
    let answer = send(&state, by, command).await;
    if let Some(id) = fetched.filter(|_| answer.is_err()) {
        // If this fails, there is only a backup more.
        let _ = state.backups.delete(&id).await;
    }
    Ok(match answer? {
        Some(remarks) => {
            answer::ok(&serde_json::json!({"message": message, "remarks": remarks}))
        }
        None => answer::ok(&Message { message }),
    })
}

/// A command to `deploy` may go to two plans, and succeeds if either accepts it.
async fn send(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    let Command::TellPlan { verb, part } = command else {
        return commands::submit(state, by, command).await;
    };
    let mut result = Err(CommandRefusal::Plan(PlanRefusal::NothingToDo).into());
    for plan in deploy_plan::recipients(&state.published(), part.plan) {
        let part = PlanPart {
            plan,
            ..part.clone()
        };
        match commands::submit(state, by.clone(), Command::TellPlan { verb, part }).await
        {
            Ok(remarks) => result = Ok(remarks),
            Err(Refusal::Command(CommandRefusal::Plan(PlanRefusal::NothingToDo))) => {}
            Err(refusal) => return Err(refusal),
        }
    }
    result
}

/// The command, the answer if it is accepted, and whether it is only to be checked.
fn understand(
    published: &Published,
    scope: Who,
    named: &Named,
    selection: &Selection,
    body: &[u8],
) -> Result<(Command, String, bool), Refused> {
    let Some(verb) = PlanVerb::parse(&named.command) else {
        let words = PlanVerb::ALL.map(PlanVerb::as_str).join(", ");
        return Err(Refusal::NoSuchPlanCommand(named.command.clone(), words).into());
    };
    let found = published.plan(&named.plan);
    let found = found.and_then(|view| Some((view, PlanName::parse(view.name)?)));
    let (view, plan) = found.ok_or_else(|| super::plans::no_such_plan(&named.plan))?;
    let part = selected(&published.target.service, view, plan, selection)?;
    let (mut asks_for, mut is_dry_run) = (None, false);
    if selection.discard_unsaved {
        // It gives up data, as `backup discard-kept-data` does.
        judge_scope(scope, Who::Writers)?;
        asks_for = Some(discard_volumes(verb, &part)?);
    }
    let message = match verb {
        PlanVerb::Start => {
            let bad =
                |why| Refused::bad_request(format!("Couldn't parse parameters: {why}"));
            let parameters = read_parameters(body).map_err(bad)?;
            let (given, command) = request_to_start(plan, &parameters).map_err(bad)?;
            asks_for = Some(command);
            is_dry_run = given.is_set(arg::DRY_RUN);
            judge_scope(scope, given.ask.who)?;
            let parameters = serde_json::json!(parameters);
            format!("start {} with parameters: {parameters}", named.plan)
        }
        PlanVerb::Restart | PlanVerb::ForceComplete => {
            format!(
                "{} for Plan: {}, Phase: {}, Step: {}",
                verb.as_str(),
                named.plan,
                selection.phase.as_deref().unwrap_or("null"),
                selection.step.as_deref().unwrap_or("null"),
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
    selection: &Selection,
) -> Result<PlanPart, Refused> {
    let Some(wanted) = &selection.phase else {
        return match &selection.step {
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
    if phase.is_none() && plan == PlanName::Decommission && selection.step.is_none() {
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
        step: selection.step.as_ref().map(pod_of).transpose()?,
    })
}

/// Some requests are sent as the start of a plan, with their arguments as its parameters.
fn request_to_start(
    plan: PlanName,
    parameters: &BTreeMap<String, String>,
) -> Result<(Given, Command), String> {
    let has = |name| parameters.contains_key(name);
    let (id, parse): (CommandId, Parser) = match plan {
        PlanName::Maintenance => (CommandId::Defragment, parse::defragment),
        PlanName::Restore if has("BACKUP") == has("POD") => {
            let why =
                "set BACKUP to the id of a backup, latest or a URL, or POD to a pod";
            return Err(why.to_owned());
        }
        PlanName::Restore if has("BACKUP") => (CommandId::Restore, parse::restore),
        PlanName::Restore => (CommandId::Reseed, parse::reseed),
        _ => (CommandId::PlanStart, parse::start_plan),
    };
    let ask = id.ask();
    let mut given = Given::to(ask).with_value(arg::PLAN, plan.as_str());
    for (name, text) in parameters {
        let mut all = ask.arguments.iter().filter(|it| it.kind != Kind::Pair);
        // To drop parameters in silence would be worse than to refuse them.
        match all.find(|it| it.sent == Sent::Variable && it.sent_name() == *name) {
            Some(argument) => given.receive(argument, text)?,
            None => return Err(format!("this plan has no parameter {name}")),
        }
    }
    let command = parse(&given).map_err(|error| error.to_string())?;
    Ok((given, command))
}

/// The SDK's rule for parameters: a JSON object of environment variables.
fn read_parameters(body: &[u8]) -> Result<BTreeMap<String, String>, String> {
    if body.is_empty() {
        return Ok(BTreeMap::new());
    }
    let parameters: BTreeMap<String, String> =
        serde_json::from_slice(body).map_err(|error| error.to_string())?;
    match parameters.keys().find(|name| !is_variable_name(name)) {
        Some(name) => Err(format!("{name} is not a valid environment variable name")),
        None => Ok(parameters),
    }
}

fn is_variable_name(name: &str) -> bool {
    let may_begin = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    let mut bytes = name.bytes();
    bytes.next().is_some_and(may_begin)
        && bytes.all(|byte| may_begin(byte) || byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use etcd_launch::SlotName;

    use super::*;

    fn start(plan: PlanName, body: &str) -> Result<Command, String> {
        Ok(request_to_start(plan, &read_parameters(body.as_bytes())?)?.1)
    }

    /// `status` calls the old member of a pod so.
    #[test]
    fn leaving_members_may_be_fenced() {
        let body = r#"{"POD": "etcd-0", "FENCED": "etcd-1,etcd-2-leaving"}"#;
        let Ok(Command::Reseed { fenced, .. }) = start(PlanName::Restore, body) else {
            panic!("refused");
        };
        assert_eq!(fenced, [SlotName::of(1), SlotName::of(2).leaving()]);
    }

    #[test]
    fn the_choice_of_users_is_part_of_the_requested_backup() {
        let body = r#"{"BACKUP": "7", "DROP_LEASED_KEYS": "true", "USERS": "current"}"#;
        let command = start(PlanName::Restore, body).unwrap();
        assert_eq!(
            command.to_string(),
            "restore backup 7_unleased_users-current"
        );
        let refused = start(PlanName::Restore, r#"{"BACKUP": "7", "USERS": "all"}"#);
        assert_eq!(
            refused.unwrap_err(),
            "USERS must be current or backup, not \"all\""
        );
    }

    #[test]
    fn parameters() {
        #[track_caller]
        fn check(body: &str, expected: Result<(), &str>) {
            let found = start(PlanName::Deploy, body).map(drop);
            match expected {
                Ok(()) => assert_eq!(found, Ok(()), "{body}"),
                Err(words) => {
                    assert!(found.unwrap_err().contains(words), "{body}");
                }
            }
        }
        check("", Ok(()));
        check("{}", Ok(()));
        check(r#"{"NAME": "x"}"#, Err("this plan has no parameter NAME"));
        check(
            r#"{"1X": "x"}"#,
            Err("1X is not a valid environment variable name"),
        );
        check(r#"{"": "x"}"#, Err("is not a valid"));
        check("[]", Err("invalid type"));
        check("{", Err("EOF"));
    }

    #[test]
    fn parameters_of_maintenance() {
        #[track_caller]
        fn check(body: &str, expected: &str) {
            let found = start(PlanName::Maintenance, body);
            let found = found.map_or_else(|why| why, |command| command.to_string());
            assert_eq!(found, expected, "{body}");
        }
        check("", "defragment all members");
        check(r#"{"POD": "etcd-1"}"#, "defragment etcd-1");
        check(
            r#"{"FREE_SPACE": "true"}"#,
            "compact all history and defragment",
        );
        check(
            r#"{"FREE_SPACE": "true", "KEEP_REVISIONS": "100"}"#,
            "compact all but 100 revisions and defragment",
        );
        check(r#"{"FREE_SPACE": "false"}"#, "defragment all members");
        check(
            r#"{"POD": "1"}"#,
            "\"1\" is not the name of a pod such as etcd-0",
        );
        check(
            r#"{"FREE_SPACE": "yes"}"#,
            "FREE_SPACE must be true or false, not \"yes\"",
        );
        check(
            r#"{"FREE_SPACE": "true", "KEEP_REVISIONS": "-1"}"#,
            "KEEP_REVISIONS must be a whole number, not \"-1\"",
        );
        check(
            r#"{"KEEP_REVISIONS": "1"}"#,
            "KEEP_REVISIONS needs FREE_SPACE=true",
        );
        check(r#"{"FREE": "true"}"#, "this plan has no parameter FREE");
    }
}
