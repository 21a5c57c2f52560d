//! Requests about Mesos agents, and the volumes on them.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::route::{Response, Route, Scope, json, problem, text, text_or_problem};
use super::{ApiRequest, parse_name};
use crate::Message;
use crate::agents::{Agent, AgentCommandResult};
use crate::retained_volumes::RetainedVolumes;
use crate::volumes::ServiceVolume;

/// List the agents with pods, volumes or reservations of the service.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListAgents {}

impl ApiRequest for ListAgents {
    const ROUTE: Route = Route::get(
        "/v1/agents",
        Scope::Read,
        &[json::<Vec<Agent>>("200", "The agents, by host name.")],
    );
    type Response = Vec<Agent>;
}

/// Mark a host as permanently gone, so that its pods move to other agents.
///
/// If the quorum is lost, too, `reseed` and `restore` then count these pods as fenced.
///
/// The data on this host counts as lost.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct MarkAgentGone {
    /// The agent's host name or address.
    #[arg(value_parser = parse_name)]
    pub host: String,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for MarkAgentGone {
    const ROUTE: Route = Route::post(
        "/v1/agents/{host}/gone",
        Scope::Operate,
        AGENT_COMMAND_RESPONSES,
    );
    type Response = AgentCommandResult;
}

/// Drain an agent before its maintenance, or before its host is deleted. The cluster keeps its quorum.
///
/// Each pod there moves to another agent. If no other agent can hold it, its etcd stops until `debug pod resume`. Only
/// with --wait, exit code 0 means that the host may be deleted.
///
/// The data of the old member is deleted once the new member votes.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct DrainAgent {
    /// The agent's host name or address.
    #[arg(value_parser = parse_name)]
    pub host: String,
    /// Show what would be done, and change nothing.
    #[arg(long, conflicts_with = "wait")]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for DrainAgent {
    const ROUTE: Route = Route::post(
        "/v1/agents/{host}/drain",
        Scope::Operate,
        AGENT_COMMAND_RESPONSES,
    );
    type Response = AgentCommandResult;
}

/// Ask whether a host may be deleted.
///
/// Exit code 0 means yes: nothing of this service is there, and all members are healthy.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct MayDeleteAgent {
    /// The agent's host name or address.
    #[arg(value_parser = parse_name)]
    pub host: String,
}

impl ApiRequest for MayDeleteAgent {
    const ROUTE: Route = Route::get(
        "/v1/agents/{host}/may-delete",
        Scope::Read,
        MAY_DELETE_RESPONSES,
    );
    type Response = AgentCommandResult;
}

/// List each volume with its data, why it stays, and the command that releases it.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListVolumes {}

impl ApiRequest for ListVolumes {
    const ROUTE: Route = Route::get(
        "/v1/volumes",
        Scope::Read,
        &[json::<Vec<ServiceVolume>>(
            "200",
            "The volumes of the members, and then those that pods have left.",
        )],
    );
    type Response = Vec<ServiceVolume>;
}

/// Save the retained volumes of a pod as safety backups, and start no member on them.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SaveRetainedVolumes {
    /// A pod, for example etcd-0.
    pub pod: String,
    /// Show what would be done, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for SaveRetainedVolumes {
    const ROUTE: Route = Route::post(
        "/v1/pod/{pod}/retained-volumes/save",
        Scope::Operate,
        &[
            json::<Message>(
                "200",
                "They are being saved. `GET /v1/pod/{pod}/retained-volumes` has the result.",
            ),
            text("400", "That is no pod's name."),
            text("404", "The pod has no retained volume."),
            text_or_problem("409", "They cannot be saved now."),
        ],
    );
    type Response = Message;
}

/// List the retained volumes of a pod, with the progress or the result of their saves.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListRetainedVolumes {
    /// A pod, for example etcd-0.
    pub pod: String,
}

impl ApiRequest for ListRetainedVolumes {
    const ROUTE: Route = Route::get(
        "/v1/pod/{pod}/retained-volumes",
        Scope::Read,
        &[
            json::<RetainedVolumes>("200", "The volumes, which may be none."),
            text("400", "That is no pod's name."),
        ],
    );
    type Response = RetainedVolumes;
}

const AGENT_COMMAND_RESPONSES: &[Response] = &[
    json::<AgentCommandResult>("200", "Accepted and stored, or what would be done."),
    problem("409", "No pod is there, or it cannot be done now."),
];

const MAY_DELETE_RESPONSES: &[Response] = &[
    json::<AgentCommandResult>("200", "It may be deleted."),
    problem(
        "409",
        "Not now: what is there, or not known. With the code `not_yet`, ask again.",
    ),
];
