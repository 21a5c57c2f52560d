//! The routes whose requests are commands to the event loop. Those to plans are in `plan_commands.rs`.

pub(crate) mod parse;

use axum::body::Bytes;
use axum::extract::{Extension, FromRequest, Path, Query, Request};
use axum::response::Response;
use etcd_api::agents::AgentCommandResult;
use etcd_api::asks::{CommandId, Given, arg};
use etcd_api::{Message, PodCommandResult};
use etcd_launch::SlotName;
use etcd_planner::model::overrides::PlanName;

use self::parse::Parser;
use super::pods::known_pod;
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, answer, arguments, asking};
use crate::state::commands::{Actor, Command, CommandRefusal};

pub(crate) fn routes() -> Routes {
    Routes::new()
        .post("/v1/pod/{pod}/restart", restart_pod)
        .post("/v1/pod/{pod}/replace", replace_pod)
        .delete("/v1/pod/{pod}/replace", cancel_replacement)
        .post("/v1/pod/{pod}/reset", reset_pod)
        .post("/v1/pod/{pod}/pause", pause_pod)
        .post("/v1/pod/{pod}/resume", resume_pod)
        .post("/v1/agents/{host}/gone", mark_agent_gone)
        .post("/v1/agents/{host}/drain", drain_agent)
        .delete("/v1/kept-data", discard_kept_data)
        .post("/v1/uninstall", uninstall)
}

async fn restart_pod(request: CommandRequest) -> Answer {
    pod_command(request, CommandId::PodRestart, parse::restart_pod).await
}

async fn replace_pod(request: CommandRequest) -> Answer {
    pod_command(request, CommandId::PodReplace, parse::replace_pod).await
}

async fn cancel_replacement(request: CommandRequest) -> Answer {
    let id = CommandId::PodReplaceCancel;
    pod_command(request, id, parse::cancel_replacement).await
}

async fn reset_pod(request: CommandRequest) -> Answer {
    pod_command(request, CommandId::PodReset, parse::reset_pod).await
}

async fn pause_pod(request: CommandRequest) -> Answer {
    pod_command(request, CommandId::DebugPodPause, parse::pause_pod).await
}

async fn resume_pod(request: CommandRequest) -> Answer {
    pod_command(request, CommandId::DebugPodResume, parse::resume_pod).await
}

async fn mark_agent_gone(request: CommandRequest) -> Answer {
    agent_command(request, CommandId::AgentGone, parse::mark_agent_gone).await
}

async fn drain_agent(request: CommandRequest) -> Answer {
    agent_command(request, CommandId::AgentDrain, parse::drain_agent).await
}

async fn discard_kept_data(request: CommandRequest) -> Answer {
    let id = CommandId::BackupDiscardKeptData;
    service_command(request, id, Command::DiscardKeptData).await
}

async fn uninstall(request: CommandRequest) -> Answer {
    let id = CommandId::Uninstall;
    let command = parse::uninstall(&request.arguments(id)?)?;
    service_command(request, id, command).await
}

async fn pod_command(request: CommandRequest, id: CommandId, parse: Parser) -> Answer {
    let given = request.arguments(id)?;
    let pod = known_pod(&request.state.published(), given.try_required(arg::POD)?)?;
    if given.ask.argument("tasks").is_some() {
        validate_tasks(pod, &request.body)?;
    }
    let command = parse(&given)?;
    let is_dry_run = command.is_dry_run();
    let message = submit(&request.state, request.by, command).await?;
    let result = PodCommandResult {
        pod: pod.to_string(),
        tasks: vec![pod.task_name()],
        message,
    };
    Ok(answer::result(&result, is_dry_run))
}

async fn agent_command(request: CommandRequest, id: CommandId, parse: Parser) -> Answer {
    let given = request.arguments(id)?;
    let command = parse(&given)?;
    let is_dry_run = command.is_dry_run();
    let message = submit(&request.state, request.by, command).await?;
    let result = AgentCommandResult {
        host: given.try_required(arg::HOST)?.to_owned(),
        message: message.unwrap_or_default(),
    };
    Ok(answer::result(&result, is_dry_run))
}

async fn service_command(
    request: CommandRequest,
    id: CommandId,
    command: Command,
) -> Answer {
    let message = submit(&request.state, request.by, command).await?;
    Ok(answer::ok(&Message {
        message: message.unwrap_or_else(|| format!("Received cmd: {}", id.ask().words)),
    }))
}

/// Sends a command to the event loop, and waits until it is persisted. Returns what the operator should know.
pub(crate) async fn submit(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    // A CA rotation may need files that the operator has only just provided.
    if let Command::TellPlan { part, .. } = &command
        && part.plan == PlanName::RotateCa
        && let Err(error) = state.certificates.look_for_given().await
    {
        return Err(CommandRefusal::NoAuthorities(error.to_string()).into());
    }
    asking::ask_loop(state, by, command).await
}

/// As with the SDK, the body may name the pod's tasks. Our pods have one, `node`.
fn validate_tasks(pod: SlotName, body: &[u8]) -> Result<(), Refused> {
    if body.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = serde_json::from_slice(body).map_err(|_| {
        Refused::bad_request("The body must be a JSON list of task names.")
    })?;
    for name in names {
        if name != "node" && name != pod.task_name() {
            return Err(Refused::not_found("Task", &format!("{name} of pod {pod}")));
        }
    }
    Ok(())
}

/// The parts of a request that the handlers of this module need.
struct CommandRequest {
    state: ApiState,
    by: Actor,
    path: Vec<(String, String)>,
    query: Vec<(String, String)>,
    body: Bytes,
}

impl CommandRequest {
    fn arguments(&self, id: CommandId) -> Result<Given, Refused> {
        arguments::from_url(id, &self.path, &self.query)
    }
}

impl FromRequest<ApiState> for CommandRequest {
    type Rejection = Response;

    async fn from_request(request: Request, state: &ApiState) -> Result<Self, Response> {
        let (Extension(by), Path(path), Query(query), body) =
            <(Extension<_>, Path<_>, Query<_>, Bytes)>::from_request(request, state)
                .await?;
        Ok(CommandRequest {
            state: state.clone(),
            by,
            path,
            query,
            body,
        })
    }
}
