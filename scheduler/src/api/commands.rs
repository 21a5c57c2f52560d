//! The handlers that turn API requests into commands for the event loop. Commands that control
//! plans are in `plan_commands.rs`.

use axum::body::Bytes;
use axum::extract::{Extension, State};
use etcd_api::agents::AgentCommandResult;
use etcd_api::requests::agents::{DrainAgent, MarkAgentGone};
use etcd_api::requests::pods::{
    CancelReplacement, PausePod, Place, ReplacePod, ResetPod, RestartPod, ResumePod,
};
use etcd_api::requests::restores::DiscardKeptData;
use etcd_api::requests::service::Uninstall;
use etcd_api::{Message, PodCommandResult};
use etcd_launch::SlotName;
use etcd_planner::model::offer::Hostname;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::state::{ReplaceLocation, ReplaceOptions};

use super::pods::known_pod;
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, Authorized, answer, asking};
use crate::state::commands::{Accepted, Actor, Command, CommandRefusal};

pub(crate) fn routes() -> Routes {
    Routes::new()
        .add(restart_pod)
        .add(replace_pod)
        .add(cancel_replacement)
        .add(reset_pod)
        .add(pause_pod)
        .add(resume_pod)
        .add(mark_agent_gone)
        .add(drain_agent)
        .add(discard_kept_data)
        .add(uninstall)
}

async fn restart_pod(
    Authorized(request): Authorized<RestartPod>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    let command = if request.force {
        Command::ForceRestartPod { pod }
    } else {
        Command::RestartPod { pod }
    };
    submit_for_pod(&state, by, pod, command, request.dry_run).await
}

async fn replace_pod(
    Authorized(request): Authorized<ReplacePod>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    let place = match request.place {
        None | Some(Place::Any) => ReplaceLocation::Any,
        Some(Place::InPlace) => ReplaceLocation::InPlace,
        Some(Place::Elsewhere) => ReplaceLocation::Elsewhere,
    };
    let force = request.force;
    let command = match request.to {
        None => Command::ReplacePod {
            pod,
            how: ReplaceOptions { place, force },
        },
        Some(host) if host.is_empty() || place == ReplaceLocation::InPlace => {
            return Err(Refused::bad_request(
                "to needs a host, and excludes place=in-place. Nothing was changed.",
            ));
        }
        Some(host) => Command::ReplacePodOn {
            pod,
            host: Hostname(host),
            force,
        },
    };
    submit_for_pod(&state, by, pod, command, request.dry_run).await
}

async fn cancel_replacement(
    Authorized(request): Authorized<CancelReplacement>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    submit_for_pod(
        &state,
        by,
        pod,
        Command::CancelReplace { pod },
        request.dry_run,
    )
    .await
}

async fn reset_pod(
    Authorized(request): Authorized<ResetPod>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    submit_for_pod(
        &state,
        by,
        pod,
        Command::replace(pod, ReplaceLocation::InPlace),
        request.dry_run,
    )
    .await
}

async fn pause_pod(
    Authorized(request): Authorized<PausePod>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    tasks: Bytes,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    validate_tasks(pod, &tasks)?;
    submit_for_pod(&state, by, pod, Command::PausePod { pod }, request.dry_run).await
}

async fn resume_pod(
    Authorized(request): Authorized<ResumePod>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    tasks: Bytes,
) -> Answer {
    let pod = known_pod(&state.published(), &request.pod)?;
    validate_tasks(pod, &tasks)?;
    submit_for_pod(&state, by, pod, Command::ResumePod { pod }, request.dry_run).await
}

async fn mark_agent_gone(
    Authorized(MarkAgentGone { host, dry_run }): Authorized<MarkAgentGone>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let command = Command::AgentGone {
        host: Hostname(host.clone()),
    };
    submit_for_agent(&state, by, host, command, dry_run).await
}

async fn drain_agent(
    Authorized(DrainAgent { host, dry_run }): Authorized<DrainAgent>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let command = Command::DrainAgent {
        host: Hostname(host.clone()),
    };
    submit_for_agent(&state, by, host, command, dry_run).await
}

async fn discard_kept_data(
    Authorized(DiscardKeptData { dry_run }): Authorized<DiscardKeptData>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let accepted =
        submit_or_dry_run(&state, by, Command::DiscardKeptData, dry_run).await?;
    let message = accepted.remarks.unwrap_or_default();
    Ok(answer::with_operation(
        answer::result(&Message { message }, dry_run),
        accepted.operation,
    ))
}

async fn uninstall(
    Authorized(request): Authorized<Uninstall>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
) -> Answer {
    let command = Command::Uninstall {
        service: request.service,
        skip_lost_agents: request.skip_lost_agents,
    };
    let accepted = submit_or_dry_run(&state, by, command, request.dry_run).await?;
    let message = if request.dry_run {
        "All members would stop, and their data and reservations would be deleted."
    } else {
        "Received cmd: uninstall"
    };
    let message = match &accepted.remarks {
        Some(remarks) => format!("{message} {remarks}"),
        None => message.to_owned(),
    };
    let response = answer::result(&Message { message }, request.dry_run);
    Ok(answer::with_operation(response, accepted.operation))
}

async fn submit_for_pod(
    state: &ApiState,
    by: Actor,
    pod: SlotName,
    command: Command,
    is_dry_run: bool,
) -> Answer {
    let accepted = submit_or_dry_run(state, by, command, is_dry_run).await?;
    let result = PodCommandResult {
        pod: pod.to_string(),
        tasks: vec![pod.task_name()],
        message: accepted.remarks,
    };
    Ok(answer::with_operation(
        answer::result(&result, is_dry_run),
        accepted.operation,
    ))
}

async fn submit_for_agent(
    state: &ApiState,
    by: Actor,
    host: String,
    command: Command,
    is_dry_run: bool,
) -> Answer {
    let accepted = submit_or_dry_run(state, by, command, is_dry_run).await?;
    let message = accepted.remarks.unwrap_or_default();
    let response = answer::result(&AgentCommandResult { host, message }, is_dry_run);
    Ok(answer::with_operation(response, accepted.operation))
}

pub(super) async fn submit_or_dry_run(
    state: &ApiState,
    by: Actor,
    command: Command,
    is_dry_run: bool,
) -> Result<Accepted, Refusal> {
    if is_dry_run {
        asking::dry_run(state, by, command).await
    } else {
        submit(state, by, command).await
    }
}

/// Sends a command to the event loop, and waits until it is persisted. The result has the
/// operation's ID and any remarks for the operator.
pub(crate) async fn submit(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Accepted, Refusal> {
    // A CA rotation may need files that the operator has only just provided.
    if let Command::TellPlan { part, .. } = &command
        && part.plan == PlanName::RotateCa
        && let Err(error) = state.certificates.look_for_given().await
    {
        return Err(CommandRefusal::CertificatesUnavailable(error.to_string()).into());
    }
    asking::ask_loop(state, by, command).await
}

/// Validates the optional list of task names in the request body, which the DC/OS SDK's API allows.
/// Each pod has a single task, `node`.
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
