//! Requests that show how the scheduler sees offers, plans and reservations.

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiRequest;
use super::route::{Content, Response, Route, Scope, json, problem, response};
use crate::debug::{
    DebugOffers, DebugPlans, InvalidInput, PlanTasks, Reservations, UnusedReservation,
};

/// Show which offers were accepted or refused, and why.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetOffers {}

impl ApiRequest for GetOffers {
    const ROUTE: Route = Route::get("/v2/debug/offers", Scope::Read, OFFERS_RESPONSES);
    type Response = DebugOffers;
}

/// The same as `/v2/debug/offers`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetOffersV1 {}

impl ApiRequest for GetOffersV1 {
    const ROUTE: Route = Route::get("/v1/debug/offers", Scope::Read, OFFERS_RESPONSES);
    type Response = DebugOffers;
}

/// Show the plans and steps that the scheduler is working on.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetDebugPlans {
    /// A plan, for example deploy.
    #[arg(skip)]
    pub plan: Option<String>,
    /// A phase or its id, for example agents.
    #[arg(skip)]
    pub phase: Option<String>,
    /// A step of that phase or its id, for example etcd-0:[node].
    #[arg(skip)]
    pub step: Option<String>,
}

impl ApiRequest for GetDebugPlans {
    const ROUTE: Route = Route::get(
        "/v1/debug/plans",
        Scope::Read,
        &[json_or_invalid_input::<DebugPlans>()],
    );
    type Response = DebugPlans;
}

/// Show the task of each step.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize, JsonSchema)]
pub struct GetTaskStatuses {
    /// A plan, for example deploy.
    #[arg(skip)]
    pub plan: Option<String>,
    /// A phase or its id, for example agents.
    #[arg(skip)]
    pub phase: Option<String>,
    /// A step of that phase or its id, for example etcd-0:[node].
    #[arg(skip)]
    pub step: Option<String>,
}

impl ApiRequest for GetTaskStatuses {
    const ROUTE: Route = Route::get(
        "/v1/debug/taskStatuses",
        Scope::Read,
        &[json_or_invalid_input::<Vec<PlanTasks>>()],
    );
    type Response = Vec<PlanTasks>;
}

/// Show the reservations of the service on each agent.
///
/// The command line also shows those that no service uses.
#[derive(Clone, Debug, Args, Serialize, Deserialize, JsonSchema)]
pub struct ListReservations {}

impl ApiRequest for ListReservations {
    const ROUTE: Route = Route::get(
        "/v1/debug/reservations",
        Scope::Read,
        &[json::<Reservations>("200", "Their ids, by host name.")],
    );
    type Response = Reservations;
}

/// Reservations that a removed service of this name has left on agents.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListUnusedReservations {
    /// Also list reservations that a service may need, including all those of other services.
    #[serde(default)]
    pub in_doubt: bool,
}

impl ApiRequest for ListUnusedReservations {
    const ROUTE: Route = Route::get(
        "/v1/debug/reservations/unused",
        Scope::Read,
        &[
            json::<Vec<UnusedReservation>>("200", "The reservations."),
            MASTER_UNAVAILABLE,
        ],
    );
    type Response = Vec<UnusedReservation>;
}

/// Free an unused reservation. Its volume is deleted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FreeReservation {
    /// The id of the reservation.
    pub id: String,
    /// Also allow a reservation that a service may need, including any of another service.
    #[serde(default)]
    pub in_doubt: bool,
}

impl ApiRequest for FreeReservation {
    const ROUTE: Route = Route::delete(
        "/v1/debug/reservations/{id}",
        Scope::Write,
        &[
            json::<UnusedReservation>("200", "The reservation, which is free now."),
            problem("404", "It does not exist, or a service may need it."),
            problem("409", "This service uses it."),
            MASTER_UNAVAILABLE,
        ],
    );
    type Response = UnusedReservation;
}

const OFFERS_RESPONSES: &[Response] =
    &[json::<DebugOffers>("200", "Counts and outcomes.")];

const MASTER_UNAVAILABLE: Response =
    problem("503", "The Mesos master does not answer, or refuses it.");

/// Describes a response that is either `T` or an error. The DC/OS SDK's debug routes report an
/// invalid query with status 200 too.
const fn json_or_invalid_input<T: JsonSchema>() -> Response {
    let bodies = const { &[Content::json::<T>(), Content::json::<InvalidInput>()] };
    response("200", "The plans, or what is wrong with the query.", bodies)
}
