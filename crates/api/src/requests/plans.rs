//! Requests that show and control plans, with the paths of the DC/OS SDK.

use std::collections::BTreeMap;

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{
    Content, NAME_LIST_RESPONSES, Response, Route, Scope, json, text, text_or_problem,
};
use crate::{Message, PlanInfo};

/// List the names of the plans.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListPlans {}

impl ApiRequest for ListPlans {
    const ROUTE: Route = Route::get("/v1/plans", Scope::Read, NAME_LIST_RESPONSES);
    type Response = Vec<String>;
}

/// Show a plan with its phases and steps, and what they wait for.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPlan {
    /// A plan, for example deploy. Without it, the command line shows all plans that have work.
    pub plan: String,
}

impl ApiRequest for GetPlan {
    const ROUTE: Route = Route::get("/v1/plans/{plan}", Scope::Read, PLAN_RESPONSES);
    type Response = PlanInfo;
}

/// A command to a plan.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ControlPlan {
    /// A plan, for example deploy.
    pub plan: String,
    /// `start`, `stop`, `continue`, `interrupt`, `forceComplete` or `restart`.
    pub command: String,
    /// A phase or its id, for example agents.
    pub phase: Option<String>,
    /// A step of that phase or its id, for example etcd-0:[node].
    pub step: Option<String>,
    /// With the plan decommission and a pod as its phase: delete the pod's retained volumes without a backup, even if
    /// they have the only copy of a write.
    #[serde(default)]
    pub discard_unsaved: bool,
    /// Show what would be done, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ControlPlan {
    const ROUTE: Route = Route::post(
        "/v1/plans/{plan}/{command}",
        Scope::Operate,
        PLAN_COMMAND_RESPONSES,
    )
    .with_body(VARIABLES_BODY);
    type Response = Message;
}

/// Old name of `/v1/plans/deploy`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetDeployPlan {}

impl ApiRequest for GetDeployPlan {
    const ROUTE: Route = Route::get("/v1/plan", Scope::Read, PLAN_RESPONSES);
    type Response = PlanInfo;
}

/// Old name of `/v1/plans/deploy/{command}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ControlDeployPlan {
    /// `start`, `stop`, `continue`, `interrupt`, `forceComplete` or `restart`.
    pub command: String,
    /// A phase or its id, for example agents.
    pub phase: Option<String>,
    /// A step of that phase or its id, for example etcd-0:[node].
    pub step: Option<String>,
}

impl ApiRequest for ControlDeployPlan {
    const ROUTE: Route =
        Route::post("/v1/plan/{command}", Scope::Operate, PLAN_COMMAND_RESPONSES)
            .with_body(VARIABLES_BODY);
    type Response = Message;
}

const PLAN_RESPONSES: &[Response] = &[
    json::<PlanInfo>("200", "The plan is complete."),
    json::<PlanInfo>("202", "The plan is not complete."),
    text("404", "There is no such plan."),
    json::<PlanInfo>("417", "The plan has errors."),
];

const PLAN_COMMAND_RESPONSES: &[Response] = &[
    json::<Message>("200", "Taken."),
    text("208", "Nothing to do."),
    text("400", "The query or the parameters are wrong."),
    text_or_problem("404", "There is no such plan, phase, step or command."),
    text_or_problem("409", "Not possible for this plan, or not now."),
];

/// The request body of a plan command: a JSON object of environment variables.
const VARIABLES_BODY: Content = Content::json::<BTreeMap<String, String>>();
