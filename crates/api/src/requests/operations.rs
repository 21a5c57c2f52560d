//! Requests about operations, which are the changes that the scheduler has accepted, and their
//! results.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::route::{Route, Scope, json, problem, text};
use super::{ApiRequest, parse_name};
use crate::operations::{Operation, OptionsUpdate};

/// List the last 50 changes that were accepted, each with its author and its progress or result.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListOperations {}

impl ApiRequest for ListOperations {
    const ROUTE: Route = Route::get(
        "/v1/operations",
        Scope::Read,
        &[json::<Vec<Operation>>(
            "200",
            "The operations, the oldest first.",
        )],
    );
    type Response = Vec<Operation>;
}

/// Show the progress or the result of one operation.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetOperation {
    /// Its ID, as `operation list` and the response header `Operation-Id` have it.
    #[arg(value_parser = parse_name)]
    pub id: String,
}

impl ApiRequest for GetOperation {
    const ROUTE: Route = Route::get(
        "/v1/operations/{id}",
        Scope::Read,
        &[
            json::<Operation>("200", "The operation."),
            problem("404", "It is unknown, or no longer kept."),
        ],
    );
    type Response = Operation;
}

/// List the last 20 changes of options, each with its time, author, difference and result.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListUpdates {}

impl ApiRequest for ListUpdates {
    const ROUTE: Route = Route::get(
        "/v1/configurations/history",
        Scope::Read,
        &[json::<Vec<OptionsUpdate>>(
            "200",
            "The changes, the oldest first.",
        )],
    );
    type Response = Vec<OptionsUpdate>;
}

/// Get the operation that rolls out the current options.
///
/// If none is running, one is started that only waits for them. No member is changed for it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AwaitTarget {}

impl ApiRequest for AwaitTarget {
    const ROUTE: Route = Route::post(
        "/v1/configurations/target/operation",
        Scope::Write,
        &[
            json::<Operation>("200", "The operation."),
            problem("409", "The service is being uninstalled."),
        ],
    );
    type Response = Operation;
}

/// Start the operation of an update that DC/OS is about to make, with the sender as its author.
///
/// The operation continues once DC/OS has restarted the scheduler with the new options, and fails if that has not happened
/// within 5 minutes. Nothing else changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AnnounceTarget {
    /// The `target_id` of the update's dry run.
    pub id: String,
    /// The names of the options that change, separated by commas. If omitted, the operation follows
    /// whichever update comes next.
    pub options: Option<String>,
}

impl ApiRequest for AnnounceTarget {
    const ROUTE: Route = Route::post(
        "/v1/configurations/{id}/announcement",
        Scope::Write,
        &[
            json::<Operation>("200", "The operation."),
            text("400", "That is no id."),
            problem("409", "The service is being uninstalled."),
        ],
    );
    type Response = Operation;
}
