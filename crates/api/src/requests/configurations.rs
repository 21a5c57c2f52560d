//! Requests that show and change the options of the service.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::route::{
    Content, NAME_LIST_RESPONSES, Response, Route, SINGLE_ITEM_LIST_RESPONSE, Scope,
    json, problem, text,
};
use super::{ApiRequest, parse_name};
use crate::configurations::{
    ChangePreview, ChangeRefused, ConfigurationDiff, ConfigurationOptions, ServiceSpec,
};

/// List the ids of all configurations.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListConfigurations {}

impl ApiRequest for ListConfigurations {
    const ROUTE: Route =
        Route::get("/v1/configurations", Scope::Read, NAME_LIST_RESPONSES);
    type Response = Vec<String>;
}

/// Show a configuration.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetConfiguration {
    /// Id of the configuration.
    #[arg(value_parser = parse_name)]
    pub id: String,
}

impl ApiRequest for GetConfiguration {
    const ROUTE: Route = Route::get(
        "/v1/configurations/{id}",
        Scope::Read,
        CONFIGURATION_RESPONSES,
    );
    type Response = ServiceSpec;
}

/// Show the target: the configuration that the service is being brought to.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetTarget {}

impl ApiRequest for GetTarget {
    const ROUTE: Route = Route::get(
        "/v1/configurations/target",
        Scope::Read,
        &[CONFIGURATION_FOUND],
    );
    type Response = ServiceSpec;
}

/// Show the id of the target.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetTargetId {}

impl ApiRequest for GetTargetId {
    const ROUTE: Route = Route::get(
        "/v1/configurations/targetId",
        Scope::Read,
        &[SINGLE_ITEM_LIST_RESPONSE],
    );
    type Response = Vec<String>;
}

/// Compare two configurations, and show what each difference means for members.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct DiffConfigurations {
    /// Id of a configuration, or target.
    #[arg(value_name = "FROM", value_parser = parse_name)]
    pub id: String,
    /// Id of the other configuration, or target.
    #[arg(value_name = "TO", default_value = "target", value_parser = parse_name)]
    pub other: String,
}

impl ApiRequest for DiffConfigurations {
    const ROUTE: Route = Route::get(
        "/v1/configurations/{id}/diff/{other}",
        Scope::Read,
        &[
            json::<ConfigurationDiff>("200", "What differs."),
            text("400", "That is no id."),
            text("404", "There is no such configuration."),
            problem(
                "409",
                "A configuration of another release, which this one cannot read.",
            ),
        ],
    );
    type Response = ConfigurationDiff;
}

/// Show the options that were set. `update start` merges new options into these.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetOptions {}

impl ApiRequest for GetOptions {
    const ROUTE: Route = Route::get(
        "/v1/configurations/target/options",
        Scope::Read,
        &[json::<ConfigurationOptions>(
            "200",
            "All options, and those that were set explicitly.",
        )],
    );
    type Response = ConfigurationOptions;
}

/// Change options of the service.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChangeOptions {
    /// Replace all options that were set before. Without it, new options are merged into them. On plain Mesos, the etcd
    /// version and the backup options of the scheduler's file stay.
    #[serde(default)]
    pub replace: bool,
    /// Return to the options from before the last change. A body is ignored.
    #[serde(default)]
    pub previous: bool,
    /// Show what would be done, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ChangeOptions {
    const ROUTE: Route = Route::put(
        "/v1/configurations/target",
        Scope::Write,
        CHANGE_OPTIONS_RESPONSES,
    )
    .with_body(Content::json::<Value>());
    type Response = ChangePreview;
}

const CONFIGURATION_FOUND: Response = json::<ServiceSpec>("200", "The configuration.");

const CONFIGURATION_RESPONSES: &[Response] = &[
    CONFIGURATION_FOUND,
    text("400", "That is no id."),
    text("404", "There is no such configuration."),
];

const CHANGE_OPTIONS_RESPONSES: &[Response] = &[
    json::<ChangePreview>(
        "200",
        "Accepted and stored, or what would be. The header `ETag` is the target's id; \
         `If-Match` with an id makes sure that nobody else has changed it meanwhile.",
    ),
    json::<ChangeRefused>("400", "The options cannot be parsed, or are invalid."),
    json::<ChangeRefused>(
        "409",
        "The change is refused, or the options are managed elsewhere.",
    ),
    problem(
        "412",
        "`If-Match` names another target than the current one.",
    ),
    problem("413", "More than 1 MB."),
];
