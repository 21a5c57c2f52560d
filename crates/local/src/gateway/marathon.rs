//! Emulates Marathon's API: listing apps with their tasks and deployments, and updating, removing
//! and restarting an app.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Value, json};

use super::services::{Service, Services, TaskState, app_id};
use super::{Gateway, cosmos};

#[derive(Deserialize)]
pub(super) struct UpdateQuery {
    /// Overrides a running deployment, as in Marathon's REST API reference.
    #[serde(default)]
    force: bool,
}

/// Handles all requests to `/marathon/v2/...`.
pub(super) async fn handle_request(
    State(gateway): State<Gateway>,
    method: Method,
    Path(path): Path<String>,
    Query(query): Query<UpdateQuery>,
    body: Bytes,
) -> Response {
    let services = &gateway.services;
    let path = path.trim_end_matches('/');
    if let Some(app) = path.strip_prefix("apps/") {
        return handle_app_request(&gateway, &method, app, query.force, &body).await;
    }
    let all_services = services.all();
    let body = match (method, path) {
        (Method::GET, "apps") => {
            let apps: Vec<Value> = all_services
                .iter()
                .map(|service| app_json(services, service))
                .collect();
            json!({"apps": apps})
        }
        (Method::GET, "deployments") => all_services
            .iter()
            .filter_map(|service| deployment_json(services, service))
            .collect(),
        // The launch queue is always empty, because no app waits for offers here.
        (Method::GET, "queue") => json!({"queue": []}),
        (Method::GET, "info") => json!({"name": "marathon", "version": "1.11.0"}),
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    Json(body).into_response()
}

async fn handle_app_request(
    gateway: &Gateway,
    method: &Method,
    path: &str,
    force: bool,
    body: &[u8],
) -> Response {
    let services = &gateway.services;
    let restart_path = path.strip_suffix("/restart");
    let id = app_id(restart_path.unwrap_or(path));
    let Some(service) = services.find(&id) else {
        let body = json!({"message": format!("App '{id}' does not exist")});
        return (StatusCode::NOT_FOUND, Json(body)).into_response();
    };
    match (method, restart_path) {
        (&Method::GET, None) => {
            return Json(json!({"app": app_json(services, &service)})).into_response();
        }
        (&Method::PUT, None) => return update(gateway, &service, force, body).await,
        (&Method::DELETE, None) => services.forget(&service),
        (&Method::POST, Some(_)) => services.restart(&service),
        _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    }
    Json(json!({"deploymentId": service.deployment_id(), "version": service.version}))
        .into_response()
}

/// Handles the `PUT` of an app. Accepts only the complete app definition of a package, which is
/// what an upgrade on open DC/OS sends. The real Marathon also accepts partial updates.
async fn update(
    gateway: &Gateway,
    current: &Service,
    force: bool,
    body: &[u8],
) -> Response {
    let app = serde_json::from_slice(body).unwrap_or_default();
    let updated = cosmos::service_from_labels(gateway, app).await;
    let Some(updated) = updated.filter(|updated| updated.id() == current.id()) else {
        let body = json!({"message": "Object is not valid"});
        return (StatusCode::UNPROCESSABLE_ENTITY, Json(body)).into_response();
    };
    let body =
        json!({"deploymentId": updated.deployment_id(), "version": updated.version});
    let is_locked = !force && gateway.services.instance(current).is_deploying;
    if is_locked || !gateway.services.change(updated) {
        let body = json!({"message": "App is locked by one or more deployments."});
        return (StatusCode::CONFLICT, Json(body)).into_response();
    }
    Json(body).into_response()
}

fn deployment_json(services: &Services, service: &Service) -> Option<Value> {
    let is_deploying = services.instance(service).is_deploying;
    is_deploying
        .then(|| json!({"id": service.deployment_id(), "affectedApps": [service.id()]}))
}

fn app_json(services: &Services, service: &Service) -> Value {
    let instance = services.instance(service);
    let tasks: Vec<Value> = instance
        .task
        .iter()
        .map(|task| {
            let (state, version) = match task.state {
                TaskState::Staging => ("TASK_STAGING", Some(&task.version)),
                TaskState::Running | TaskState::Healthy => {
                    ("TASK_RUNNING", Some(&task.version))
                }
                TaskState::Dropped => ("TASK_DROPPED", None),
            };
            let mut task_json = json!({
                "id": service.task_id(), "appId": service.id(), "state": state,
                "host": services.layout.api_address().ip(), "ports": [task.port],
            });
            if let Some(version) = version {
                task_json["version"] = json!(version);
            }
            task_json
        })
        .collect();
    let mut app = service.app.clone();
    app["version"] = json!(service.version);
    app["versionInfo"] = json!({"lastConfigChangeAt": service.version});
    app["tasksRunning"] = json!(instance.running_task().iter().count());
    app["tasksHealthy"] = json!(u8::from(instance.is_healthy()));
    app["tasks"] = json!(tasks);
    app["deployments"] = deployment_json(services, service).into_iter().collect();
    if let Some(failure) = instance.last_failure {
        app["lastTaskFailure"] = json!({
            "appId": service.id(), "taskId": failure.task_id,
            "message": failure.message, "version": failure.version,
        });
    }
    app
}

/// Checks an app ID against the rules of Marathon's `PathId`. The error is the reason why Marathon
/// would reject it.
pub(super) fn validate_id(id: &str) -> Result<(), &'static str> {
    let is_lowercase_or_digit =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_label = |label: &str| {
        label.starts_with(is_lowercase_or_digit)
            && label.ends_with(is_lowercase_or_digit)
            && label
                .chars()
                .all(|letter| is_lowercase_or_digit(letter) || letter == '-')
    };
    if !id.trim_start_matches('/').split(['/', '.']).all(is_label) {
        return Err("must consist of lower-case letters, digits, dots and inner dashes");
    }
    if matches!(
        id.rsplit('/').next(),
        Some("restart" | "tasks" | "versions")
    ) {
        return Err("must not end with a reserved keyword");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn app_ids_are_validated() {
        for id in ["/etcd", "/team/b", "/a.b/c-1", "/tasks/etcd"] {
            assert_eq!(validate_id(id), Ok(()), "{id}");
        }
        for id in ["/", "/Etcd", "/a_b", "/a-", "/a//b", "/team/restart"] {
            assert!(validate_id(id).is_err(), "{id}");
        }
    }
}
