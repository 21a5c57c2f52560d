//! Requests that show, restart, replace and pause pods.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::route::{
    Content, NAME_LIST_RESPONSES, Response, Route, Scope, json, problem, response, text,
    text_or_problem,
};
use super::{ApiRequest, parse_name};
use crate::logs::Log;
use crate::{PodCommandResult, PodInstance, ServicePods, TaskRecord};

/// List the names of the pods.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListPods {}

impl ApiRequest for ListPods {
    const ROUTE: Route = Route::get("/v1/pod", Scope::Read, NAME_LIST_RESPONSES);
    type Response = Vec<String>;
}

/// Show the tasks of pods, with their status.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListPodStatuses {}

impl ApiRequest for ListPodStatuses {
    const ROUTE: Route = Route::get(
        "/v1/pod/status",
        Scope::Read,
        &[json::<ServicePods>("200", "The pods.")],
    );
    type Response = ServicePods;
}

/// Show the tasks of one pod.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPodStatus {
    /// A pod, for example etcd-0.
    pub pod: String,
}

impl ApiRequest for GetPodStatus {
    const ROUTE: Route = Route::get(
        "/v1/pod/{pod}/status",
        Scope::Read,
        &[json::<PodInstance>("200", "The pod."), POD_NOT_FOUND],
    );
    type Response = PodInstance;
}

/// Show a pod's tasks as Mesos describes them.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetPodInfo {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
}

impl ApiRequest for GetPodInfo {
    const ROUTE: Route = Route::get(
        "/v1/pod/{pod}/info",
        Scope::Read,
        &[json::<Vec<TaskRecord>>("200", "The tasks."), POD_NOT_FOUND],
    );
    type Response = Vec<TaskRecord>;
}

/// Restart a pod on the same agent. Refused if the cluster would lose quorum.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct RestartPod {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// If the scheduler cannot reach the members, rely on what their executors report of the quorum.
    #[arg(long)]
    #[serde(default)]
    pub force: bool,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for RestartPod {
    const ROUTE: Route = Route::post(
        "/v1/pod/{pod}/restart",
        Scope::Operate,
        POD_COMMAND_RESPONSES,
    );
    type Response = PodCommandResult;
}

/// Replace a pod's member with a new one.
///
/// If another agent has capacity, the new member joins there. A healthy old member leaves after that. If no other agent
/// has capacity, the old member leaves first, and the new one starts on the same volume.
///
/// The data of the old member is deleted once the new member votes.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct ReplacePod {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Where the new member may be.
    #[arg(skip)]
    pub place: Option<Place>,
    /// Use the agent with this host name or address. If it has no capacity, the old member stays.
    #[arg(long, value_name = "HOST", value_parser = parse_name, conflicts_with = "in_place")]
    pub to: Option<String>,
    /// Let the old member leave before the new one has joined. Until then the cluster has one member less.
    #[arg(long)]
    #[serde(default)]
    pub force: bool,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ReplacePod {
    const ROUTE: Route = Route::post(
        "/v1/pod/{pod}/replace",
        Scope::Operate,
        POD_COMMAND_RESPONSES,
    );
    type Response = PodCommandResult;
}

/// Cancel a replacement. Possible until the old member is being removed.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CancelReplacement {
    /// A pod, for example etcd-0.
    pub pod: String,
    /// Show what would be done, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for CancelReplacement {
    const ROUTE: Route = Route::delete(
        "/v1/pod/{pod}/replace",
        Scope::Operate,
        POD_COMMAND_RESPONSES,
    );
    type Response = PodCommandResult;
}

/// Replace a damaged member on the same volume.
///
/// The same as `pod replace --in-place`.
///
/// The data of the old member is deleted once the new member votes.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ResetPod {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ResetPod {
    const ROUTE: Route =
        Route::post("/v1/pod/{pod}/reset", Scope::Operate, POD_COMMAND_RESPONSES);
    type Response = PodCommandResult;
}

/// Stop a pod's etcd and keep its container, so that you can work inside it.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct PausePod {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for PausePod {
    const ROUTE: Route =
        Route::post("/v1/pod/{pod}/pause", Scope::Operate, POD_COMMAND_RESPONSES);
    type Response = PodCommandResult;
}

/// Start a paused pod's etcd again.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ResumePod {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ResumePod {
    const ROUTE: Route = Route::post(
        "/v1/pod/{pod}/resume",
        Scope::Operate,
        POD_COMMAND_RESPONSES,
    );
    type Response = PodCommandResult;
}

/// Show the log of a pod's etcd, wherever the pod runs.
///
/// Tokens, and the keys of clients, are left out.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetPodLog {
    /// A pod, for example etcd-0.
    #[arg(value_parser = parse_name)]
    pub pod: String,
    /// Show what the executor and Mesos write, in place of etcd. Read this if etcd does not start.
    #[arg(long)]
    #[serde(default)]
    #[schemars(extend("lenient" = true))]
    pub executor: bool,
    /// Start this many lines before the end, at most 4 MB.
    #[arg(
        long,
        short = 'n',
        alias = "tail",
        value_name = "COUNT",
        default_value = "100"
    )]
    pub lines: Option<u64>,
    /// Continue from the position `next` of an earlier response.
    #[arg(skip)]
    pub after: Option<String>,
}

impl ApiRequest for GetPodLog {
    const ROUTE: Route = Route::get("/v1/pod/{pod}/logs", Scope::Read, LOG_RESPONSES);
    type Response = Log;
}

/// The metrics of a pod's etcd, for callers without an etcd client certificate.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPodMetrics {
    /// A pod, for example etcd-0.
    pub pod: String,
}

impl ApiRequest for GetPodMetrics {
    const ROUTE: Route = Route::get(
        "/v1/pod/{pod}/metrics",
        Scope::Read,
        &[
            response("200", "The metrics.", &[Content::Other("text/plain")]),
            POD_NOT_FOUND,
            text("503", "The member does not answer."),
        ],
    );
    type Response = ();
}

const POD_NOT_FOUND: Response = text("404", "There is no such pod.");

const POD_COMMAND_RESPONSES: &[Response] = &[
    json::<PodCommandResult>("200", "Accepted and stored; it is carried out next."),
    text("400", "The query or the list of tasks is wrong."),
    POD_NOT_FOUND,
    problem("409", "Not possible in the pod's current state."),
];

const LOG_RESPONSES: &[Response] = &[
    json::<Log>("200", "A part of the log."),
    text_or_problem("404", "There is no such pod, or its log was deleted."),
    problem("409", "The pod is not launched yet."),
    problem("503", "The agent does not answer, or refuses it."),
];

/// Where the new member of a pod may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    /// On another agent if one has capacity, and otherwise on the same volume.
    Any,
    /// On the same agent and volume.
    InPlace,
    /// On another agent.
    Elsewhere,
}
