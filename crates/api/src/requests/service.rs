//! Requests about the service as a whole: its status, events, endpoints and metrics.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::route::{
    Content, NAME_LIST_RESPONSES, Response, Route, Scope, json, problem, response, text,
};
use super::{ApiRequest, parse_name};
use crate::diagnostic::Diagnostic;
use crate::doctor::DoctorReport;
use crate::{Endpoint, EventList, Health, Message, ScrapeTarget, ServiceStatus};

/// Show the cluster's health, its pods, and what they wait for.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetStatus {}

impl ApiRequest for GetStatus {
    const ROUTE: Route = Route::get(
        "/v1/status",
        Scope::Read,
        &[json::<ServiceStatus>("200", "The service.")],
    );
    type Response = ServiceStatus;
}

/// Check whether the service is fit for production. Exit code 1 for serious findings.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetDoctorReport {}

impl ApiRequest for GetDoctorReport {
    const ROUTE: Route = Route::get(
        "/v1/doctor",
        Scope::Read,
        &[json::<DoctorReport>("200", "The findings.")],
    );
    type Response = DoctorReport;
}

/// The health of the service as an HTTP status code.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetHealth {
    /// Include the reasons.
    #[serde(default)]
    #[schemars(extend("lenient" = true))]
    pub verbose: bool,
}

impl ApiRequest for GetHealth {
    const ROUTE: Route = Route::get(
        "/v1/health",
        Scope::Read,
        &[json::<Health>("default", "The status is the number.")],
    );
    type Response = Health;
}

/// Whether the scheduler sees that a majority of the voters is healthy. For monitors that tell only success from
/// failure.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetQuorum {}

impl ApiRequest for GetQuorum {
    const ROUTE: Route = Route::get(
        "/v1/quorum",
        Scope::Read,
        &[
            text("200", "It does."),
            text(
                "503",
                "It does not. The text is the first line of `status`.",
            ),
        ],
    );
    type Response = ();
}

/// Whether the scheduler passes its liveness check. A standby passes only with `?standby=true`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetLiveness {}

impl ApiRequest for GetLiveness {
    const ROUTE: Route = Route::get(
        "/v1/livez",
        Scope::Public,
        &[
            text("200", "It does."),
            text(
                "503",
                "It stands by, or its event loop hangs and it needs a restart.",
            ),
        ],
    );
    type Response = ();
}

/// The state of the service for DC/OS' list of services. The answer has no body.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetDcosStatus {}

impl ApiRequest for GetDcosStatus {
    const ROUTE: Route = Route::get(
        "/v1/dcos-status",
        Scope::Public,
        &[
            response("200", "Running.", &[]),
            response(
                "202",
                "A deployment, an update or an uninstall is in progress.",
                &[],
            ),
            response("204", "The deployment waits for resources.", &[]),
            response("205", "A member is down, and is being recovered.", &[]),
            response("206", "Degraded, or an update has failed.", &[]),
            response("208", "The deployment needs an operator.", &[]),
            response("318", "The scheduler is starting, or stands by.", &[]),
            response("321", "A backup is being restored.", &[]),
            response("503", "Clients cannot write.", &[]),
        ],
    );
    type Response = ();
}

/// Show where clients connect.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListEndpoints {}

impl ApiRequest for ListEndpoints {
    const ROUTE: Route = Route::get("/v1/endpoints", Scope::Read, NAME_LIST_RESPONSES);
    type Response = Vec<String>;
}

/// Show the addresses of an endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetEndpoint {
    /// The endpoint: api. Without it, the names are listed.
    pub name: String,
}

impl ApiRequest for GetEndpoint {
    const ROUTE: Route = Route::get(
        "/v1/endpoints/{name}",
        Scope::Read,
        &[
            json::<Endpoint>("200", "Addresses and names."),
            text("404", "No such endpoint, or the cluster has not formed."),
        ],
    );
    type Response = Endpoint;
}

/// Show what happened, to which pod, why, and who asked for it.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListEvents {
    /// Show only events of this pod, for example etcd-0.
    #[arg(long, value_parser = parse_name)]
    pub pod: Option<String>,
    /// Show only events after this sequence number. The command line also takes a time, for example 5m.
    #[arg(skip)]
    pub since: Option<u64>,
    /// Show new events as they happen.
    #[arg(skip)]
    #[schemars(extend("lenient" = true))]
    pub follow: Option<bool>,
}

impl ApiRequest for ListEvents {
    const ROUTE: Route = Route::get("/v1/events", Scope::Read, EVENTS_RESPONSES);
    type Response = EventList;
}

/// The current status of all members. Each of them is queried.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetDiagnostic {}

impl ApiRequest for GetDiagnostic {
    const ROUTE: Route = Route::get(
        "/v1/diagnostic",
        Scope::Read,
        &[json::<Diagnostic>("200", "What they answer.")],
    );
    type Response = Diagnostic;
}

/// Remove the service with all its members, data and reservations.
///
/// This cannot be cancelled. `plan status deploy` shows the progress.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct Uninstall {
    /// The name of the service, to confirm.
    #[arg(value_parser = parse_name)]
    pub service: String,
    /// Do not wait for lost agents. Reservations and volumes stay there.
    #[arg(long)]
    #[serde(default)]
    pub skip_lost_agents: bool,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for Uninstall {
    const ROUTE: Route = Route::post(
        "/v1/uninstall",
        Scope::Write,
        &[
            json::<Message>("200", "Accepted. `/v1/plans/deploy` shows the progress."),
            text("400", "`service` is missing."),
            problem("409", "The service has another name."),
        ],
    );
    type Response = Message;
}

/// Stop all members, and keep their data.
///
/// A backup is taken first. The reservations and volumes stay, and nothing is launched or replaced until `start`.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct StopCluster {
    /// Stop even if the backup fails or a voter is down.
    #[arg(long)]
    #[serde(default)]
    pub force: bool,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for StopCluster {
    const ROUTE: Route = Route::post(
        "/v1/cluster/stop",
        Scope::Write,
        &[
            json::<Message>(
                "200",
                "Accepted. The operation fails, and no member stops, if the backup fails.",
            ),
            problem(
                "409",
                "Another operation changes the members, or a voter is down.",
            ),
        ],
    );
    type Response = Message;
}

/// Start the members of a stopped cluster on their own volumes.
///
/// Clients are served once a majority is back. Options that have changed meanwhile are rolled out after that.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct StartCluster {
    /// Show what would be done, and change nothing.
    #[arg(long)]
    #[serde(default)]
    pub dry_run: bool,
}

impl ApiRequest for StartCluster {
    const ROUTE: Route = Route::post(
        "/v1/cluster/start",
        Scope::Operate,
        &[
            json::<Message>(
                "200",
                "Accepted. The message names the hosts that are missing.",
            ),
            problem(
                "409",
                "The scheduler's state is out of date, or the service is being uninstalled.",
            ),
        ],
    );
    type Response = Message;
}

/// Metrics, as Codahale's JSON.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetMetrics {}

impl ApiRequest for GetMetrics {
    const ROUTE: Route = Route::get(
        "/v1/metrics",
        Scope::Read,
        &[json::<Value>("200", "The metrics.")],
    );
    type Response = Value;
}

/// Metrics, as OpenMetrics.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetPrometheusMetrics {}

impl ApiRequest for GetPrometheusMetrics {
    const ROUTE: Route = Route::get(
        "/v1/metrics/prometheus",
        Scope::Read,
        &[response(
            "200",
            "The metrics.",
            &[Content::Other("application/openmetrics-text")],
        )],
    );
    type Response = ();
}

/// The members as Prometheus scrape targets.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListScrapeTargets {}

impl ApiRequest for ListScrapeTargets {
    const ROUTE: Route = Route::get(
        "/v1/metrics/targets",
        Scope::Read,
        &[json::<Vec<ScrapeTarget>>(
            "200",
            "One entry for each voter.",
        )],
    );
    type Response = Vec<ScrapeTarget>;
}

/// This OpenAPI document.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetOpenApi {}

impl ApiRequest for GetOpenApi {
    const ROUTE: Route = Route::get(
        "/v1/openapi.json",
        Scope::Read,
        &[json::<Value>("200", "The document.")],
    );
    type Response = Value;
}

const EVENTS_RESPONSES: &[Response] = &[
    response(
        "200",
        "Events, oldest first. Followed, each is a server-sent event with its \
         sequence as the id and an `Event` as data; an event named `missed` with a \
         `Missed` as data says that some are gone. `Accept: text/event-stream` counts as \
         `follow`, and `Last-Event-ID` in place of `since`.",
        &[
            Content::json::<EventList>(),
            Content::Other("text/event-stream"),
        ],
    ),
    problem("503", "Too many event streams are open."),
];
