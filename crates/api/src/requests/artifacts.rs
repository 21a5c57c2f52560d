//! Requests that Mesos agents and executors send. They are authorized by a secret in the path
//! instead of a token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{BINARY, Route, Scope, problem, response};

/// Binaries that agents fetch for a launch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FetchArtifact {
    /// The secret that the scheduler gave to the launch.
    pub path: String,
    /// The file's name.
    pub file: String,
}

impl ApiRequest for FetchArtifact {
    const ROUTE: Route = Route::get(
        "/artifacts/{path}/{file}",
        Scope::Public,
        &[
            response("200", "The file.", &[BINARY]),
            problem("404", "No such file, or its launch is long past."),
        ],
    );
    type Response = ();
}

/// The encrypted database that an executor sends after a restore.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UploadArtifact {
    /// The secret that the executor was given.
    pub path: String,
    /// The file's name.
    pub file: String,
}

impl ApiRequest for UploadArtifact {
    const ROUTE: Route = Route::post(
        "/artifacts/{path}/{file}",
        Scope::Public,
        &[
            response("202", "It was received.", &[]),
            problem("404", "No such upload is expected."),
            response("503", "The backup store does not take it.", &[]),
        ],
    )
    .with_body(BINARY);
    type Response = ();
}
