//! Requests that the event loop carries out: which command each row of the table becomes. The API
//! and the page both come through here.

use axum::body::Bytes;
use axum::extract::{Extension, Path, Query, State};
use etcd_api::agents::AgentCommandResult;
use etcd_api::asks::{self, Ask, Given, Sent};
use etcd_api::backup_id::UNLEASED;
use etcd_api::routes::Method;
use etcd_api::{Message, PodCommandResult};
use etcd_launch::PodIndex;
use etcd_planner::offer::Hostname;
use etcd_planner::overrides::{PlanName, PlanPart};
use etcd_planner::plan_command::PlanVerb;
use etcd_planner::record::{HowToReplace, NewPlace};

use super::pods::known_pod;
use super::refusal::{Answer, Refusal, Refused};
use super::routes::Routes;
use super::{ApiState, answer, asking};
use crate::state::commands::{Actor, Command, CommandRefusal};

/// The command for a request, or which of its values is wrong.
pub(crate) fn command(given: &Given) -> Result<Command, String> {
    let pod = pod_named(given.text("pod"));
    let host = Hostname(given.text("host").to_owned());
    let fenced = given.get("fenced").into_iter().flat_map(|it| it.split(','));
    let fenced = fenced.map(pod_named).collect::<Result<_, _>>()?;
    let dry_run = given.is("dry-run");
    let tell = |verb| {
        let plan = PlanName::parse(given.text("plan")).ok_or("there is no such plan");
        plan.map(PlanPart::plan)
            .map(|part| Command::TellPlan { verb, part })
    };
    Ok(match given.ask.words {
        "pod restart" => Command::RestartPod { pod: pod? },
        "pod replace" | "pod reset" => Command::ReplacePod {
            pod: pod?,
            how: how_to_replace(given),
            dry_run,
        },
        "pod replace --cancel" => Command::CancelReplace { pod: pod? },
        "debug pod pause" => Command::PausePod { pod: pod? },
        "debug pod resume" => Command::ResumePod { pod: pod? },
        "agent gone" => Command::AgentGone { host, dry_run },
        "agent drain" => Command::DrainAgent { host, dry_run },
        "plan start" => tell(PlanVerb::Start)?,
        "plan pause" => tell(PlanVerb::Interrupt)?,
        "plan resume" => tell(PlanVerb::Continue)?,
        "defragment" | "defragment --free-space" => Command::Maintain {
            pod: given.get("pod").map(pod_named).transpose()?,
            keep_revisions: match given.count("keep-revisions") {
                keep if given.is("free-space") => keep.or(Some(0)),
                Some(_) => return Err("KEEP_REVISIONS needs FREE_SPACE=true".to_owned()),
                None => None,
            },
        },
        "restore" => Command::Restore {
            backup: given.text("backup").to_owned()
                + if given.is("drop-leased-keys") {
                    UNLEASED
                } else {
                    ""
                },
            deletes_old: given.is("delete-old-data"),
            without_saving: given.is("without-saving-present-data"),
            fenced,
        },
        "backup discard-kept-data" => Command::DiscardKeptData,
        "reseed" => Command::Reseed { pod: pod?, fenced },
        "uninstall" => Command::Uninstall {
            service: given.text("service").to_owned(),
            skip_lost_agents: given.is("skip-lost-agents"),
        },
        words => return Err(format!("`{words}` is not a command of the scheduler")),
    })
}

fn how_to_replace(given: &Given) -> HowToReplace {
    let place = match (given.ask.words, given.text("place")) {
        ("pod reset", _) | (_, "in-place") => NewPlace::InPlace,
        (_, "elsewhere") => NewPlace::Elsewhere,
        _ => NewPlace::Any,
    };
    let force = given.is("force");
    HowToReplace { place, force }
}

fn pod_named(name: &str) -> Result<PodIndex, String> {
    let pod = match name.strip_suffix("-leaving") {
        // The status calls the old member of a pod so.
        Some(pod) => pod.parse().map(PodIndex::leaving),
        None => name.parse(),
    };
    pod.map_err(|_| format!("{name:?} is not the name of a pod such as etcd-0"))
}

/// Gives a route to each row that changes something and has no handler of its own.
pub(crate) fn beside(routes: Routes) -> Routes {
    asks::routes().fold(routes, |routes, ask| {
        let handler =
            move |state, by, path, query, body| take(ask, state, by, path, query, body);
        match ask.method {
            _ if routes.known().contains(&(ask.method, ask.path.to_owned())) => routes,
            Method::Post => routes.post(ask.path, handler),
            Method::Delete => routes.delete(ask.path, handler),
            Method::Get | Method::Put => routes,
        }
    })
}

/// The values that a client has sent in the URL of a request.
pub(crate) fn received(
    ask: &'static Ask,
    path: &[(String, String)],
    query: &[(String, String)],
) -> Result<Given, Refused> {
    let mut given = Given::to(ask);
    for argument in ask.arguments.iter().filter(|it| it.sent == Sent::Url) {
        let sent = if ask.has_in_path(argument) {
            path
        } else {
            query
        };
        for (_, text) in sent.iter().filter(|it| it.0 == argument.sent_name()) {
            given
                .receive(argument, text)
                .map_err(Refused::bad_request)?;
        }
    }
    Ok(given)
}

/// Hands a request to the loop, and answers as the SDK does.
async fn take(
    ask: &'static Ask,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    Path(path): Path<Vec<(String, String)>>,
    Query(query): Query<Vec<(String, String)>>,
    body: Bytes,
) -> Answer {
    let given = received(ask, &path, &query)?;
    let pod = given.get("pod").map(|it| known_pod(&state.published(), it));
    let pod = pod.transpose()?;
    if let Some(pod) = pod.filter(|_| ask.argument("tasks").is_some()) {
        check_tasks(pod, &body)?;
    }
    let command = command(&given).map_err(Refused::bad_request)?;
    let message = carry_out(&state, by, command).await?;
    Ok(match (pod, given.get("host")) {
        (Some(pod), _) => answer::ok(&PodCommandResult {
            pod: pod.to_string(),
            tasks: vec![pod.task_name()],
            message,
        }),
        (_, Some(host)) => answer::ok(&AgentCommandResult {
            host: host.to_owned(),
            message: message.unwrap_or_default(),
        }),
        _ => answer::ok(&Message {
            message: message.unwrap_or_else(|| format!("Received cmd: {}", ask.words)),
        }),
    })
}

/// Waits until a command is stored. Returns what the operator should know.
pub(crate) async fn carry_out(
    state: &ApiState,
    by: Actor,
    command: Command,
) -> Result<Option<String>, Refusal> {
    // The exchange of authorities may need files that operators have put somewhere.
    if let Command::TellPlan { part, .. } = &command
        && part.plan == PlanName::RotateCa
        && let Err(why) = state.certificates.look_for_given().await
    {
        return Err(CommandRefusal::NoAuthorities(why.to_string()).into());
    }
    asking::ask_loop(state, by, command).await
}

/// As with the SDK, a body may name the pod's tasks. A pod of ours has one, `node`.
fn check_tasks(pod: PodIndex, tasks: &[u8]) -> Result<(), Refused> {
    if tasks.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = serde_json::from_slice(tasks).map_err(|_| {
        Refused::bad_request("The body must be a JSON list of task names.")
    })?;
    let mut names = names.iter();
    match names.find(|name| **name != "node" && **name != pod.task_name()) {
        Some(name) => Err(Refused::not_found("Task", &format!("{name} of pod {pod}"))),
        None => Ok(()),
    }
}
