//! Requests about the scheduler's own state.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::route::{
    NAME_LIST_RESPONSES, Route, SINGLE_ITEM_LIST_RESPONSE, Scope, json, problem, text,
};
use super::{ApiRequest, parse_name};
use crate::Message;
use crate::state_copy::StateRestore;

/// Give a scheduler without state the CAs and options of the lost installation.
///
/// They come from the backup store, and need its CA encryption key. The command line shows the options first. With
/// --wait it ends when `health` passes, or says why it cannot.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct RestoreState {
    /// The ID of a state copy. By default, the newest copy of the lost installation.
    #[arg(value_name = "COPY", value_parser = parse_name)]
    pub id: Option<String>,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for RestoreState {
    const ROUTE: Route = Route::post(
        "/v1/state/restore",
        Scope::Write,
        &[
            json::<StateRestore>("200", "What is restored."),
            problem("409", "The scheduler has a state, or no copy can be used."),
        ],
    );
    type Response = StateRestore;
}

/// Let a scheduler without state start with new CAs, although the backup store has a copy.
///
/// For a drill or a new installation. Clients of the earlier one are locked out. The copy stays.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct IgnoreStateCopy {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for IgnoreStateCopy {
    const ROUTE: Route = Route::post(
        "/v1/state/ignore",
        Scope::Write,
        &[
            json::<Message>("200", "The scheduler continues."),
            problem("409", "It has a state."),
        ],
    );
    type Response = Message;
}

/// Confirm that your off-host copy of the scheduler's credential files is current.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ConfirmCredentialsKept {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for ConfirmCredentialsKept {
    const ROUTE: Route = Route::post(
        "/v1/state/kept",
        Scope::Write,
        &[json::<Message>(
            "200",
            "`doctor` warns again after the next change.",
        )],
    );
    type Response = Message;
}

/// Show the id of the service's Mesos framework.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetFrameworkId {}

impl ApiRequest for GetFrameworkId {
    const ROUTE: Route = Route::get(
        "/v1/state/frameworkId",
        Scope::Read,
        &[
            SINGLE_ITEM_LIST_RESPONSE,
            text("404", "Mesos has given no id yet."),
        ],
    );
    type Response = Vec<String>;
}

/// List the names of the stored properties.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListProperties {}

impl ApiRequest for ListProperties {
    const ROUTE: Route =
        Route::get("/v1/state/properties", Scope::Read, NAME_LIST_RESPONSES);
    type Response = Vec<String>;
}

/// Show one property.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetProperty {
    /// Name of the property.
    #[arg(value_parser = parse_name)]
    pub key: String,
}

impl ApiRequest for GetProperty {
    const ROUTE: Route = Route::get(
        "/v1/state/properties/{key}",
        Scope::Read,
        &[
            json::<Value>("200", "Its value."),
            text("404", "There is no such property."),
        ],
    );
    type Response = Value;
}

/// For tools of the DC/OS SDK. There is no cache to refresh.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RefreshCache {}

impl ApiRequest for RefreshCache {
    const ROUTE: Route = Route::put(
        "/v1/state/refresh",
        Scope::Operate,
        &[json::<Message>("200", "Nothing was done.")],
    );
    type Response = Message;
}
