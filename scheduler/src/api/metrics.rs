//! `/v1/metrics`: for Prometheus, and as the SDK's Codahale JSON.

use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use etcd_api::requests::pods::GetPodMetrics;
use etcd_api::requests::service::{GetMetrics, GetPrometheusMetrics};
use serde_json::{Map, Value, json};

use super::pods::known_pod;
use super::refusal::{Answer, Refused};
use super::{ApiState, Authorized, answer};
use crate::adapters::members::client;
use crate::adapters::members::probing::running_members;
use crate::telemetry::metrics::{SchedulerGauges, is_suppressed, plan_status_number};

pub(crate) const OPENMETRICS: &str =
    "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Prometheus waits for 10 seconds.
const MEMBER_ANSWERS_WITHIN: Duration = Duration::from_secs(8);

/// What a member's etcd measures. Without its own users, etcd lets each certificate read and write all
/// keys. So only this way leads to metrics and to nothing else.
pub(crate) async fn of_member(
    Authorized(GetPodMetrics { pod }): Authorized<GetPodMetrics>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let pod = known_pod(&published, &pod)?;
    let mut members = running_members(&published).into_iter();
    let page = match members.find(|(index, _)| *index == pod) {
        Some((_, url)) => {
            client::metrics(&state.etcd_client.tls, &url, MEMBER_ANSWERS_WITHIN).await
        }
        None => None,
    };
    let silent = || {
        let why = format!("The etcd of {pod} does not answer. `status` says why.");
        Refused::in_words(StatusCode::SERVICE_UNAVAILABLE, why)
    };
    Ok(answer::text(StatusCode::OK, page.ok_or_else(silent)?))
}

pub(crate) async fn openmetrics(
    _: Authorized<GetPrometheusMetrics>,
    State(state): State<ApiState>,
) -> Response {
    state.metrics.set_scheduler(&SchedulerGauges {
        is_active: state.store.fence().check().is_ok(),
        is_standby_enabled: state.options.scheduler.standby,
        ready_standbys: state
            .store
            .standbys()
            .iter()
            .filter(|standby| standby.is_ready())
            .count(),
        is_ca_unusable: state.ca_failure().is_some(),
        async_tasks: tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks(),
    });
    let published = state.published();
    match state
        .metrics
        .page(&published, &state.status_of(&published).conditions)
    {
        Ok(page) => ([(header::CONTENT_TYPE, OPENMETRICS)], page).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

pub(crate) async fn codahale(
    _: Authorized<GetMetrics>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    let mut gauges = Map::new();
    gauges.insert(
        "is_suppressed".to_owned(),
        json!({"value": is_suppressed(&published)}),
    );
    for plan in &published.status.plans {
        gauges.insert(
            format!("plan_status.{}", plan.name),
            json!({"value": plan_status_number(plan.status)}),
        );
    }
    let counters: Map<String, Value> = state
        .metrics
        .sdk_counters()
        .into_iter()
        .map(|(name, count)| (name, json!({"count": count})))
        .collect();
    answer::ok(&json!({
        // The version of Codahale's JSON form, not ours.
        "version": "4.0.0",
        "gauges": gauges,
        "counters": counters,
        "histograms": {},
        "meters": {},
        "timers": {},
    }))
}
