//! An uninstall that removes only the Marathon app. This scheduler opens no state store and never
//! calls Mesos, so it destroys nothing.

use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use etcd_api::{PlanInfo, Problem};
use etcd_config::Options;
use tokio::sync::watch;

use super::listeners::Listeners;
use super::{StartError, stopped};
use crate::adapters::marathon::Marathon;
use crate::controllers::options::start_options::StartOptions;

/// Why an uninstall removes only the Marathon app, and leaves the service's members, volumes and
/// state alone.
#[derive(Clone, Debug)]
pub(super) enum AppOnlyReason {
    /// The ID of the Marathon app does not match the service name in its options.
    AppIdMismatch { message: String },
    /// Options that identify the service, such as `service.name`, are invalid.
    InvalidIdentity { message: String },
}

impl AppOnlyReason {
    /// Returns why only the app may be removed, or `None` if the service can be uninstalled.
    /// `invalid_identity_options` lists the invalid options among those that identify the service.
    pub(super) fn find(
        options: &Options,
        marathon: &Marathon,
        invalid_identity_options: &[&str],
    ) -> Option<Self> {
        if let Some(error) = super::other_app(options, marathon) {
            return Some(AppOnlyReason::AppIdMismatch {
                message: error.to_string(),
            });
        }
        if invalid_identity_options.is_empty() {
            return None;
        }
        let message = format!(
            "The uninstall destroys nothing, because it cannot identify the service without {}. If the service \
             has ever run, its members, volumes and state remain: install it again with its earlier \
             options, and uninstall that",
            invalid_identity_options.join(", ")
        );
        Some(AppOnlyReason::InvalidIdentity { message })
    }

    fn message(&self) -> &str {
        match self {
            AppOnlyReason::AppIdMismatch { message }
            | AppOnlyReason::InvalidIdentity { message } => message,
        }
    }
}

/// Answers Marathon and Cosmos until the scheduler is stopped.
pub(super) async fn serve(
    start_options: &StartOptions,
    reason: AppOnlyReason,
    shutdown: watch::Receiver<bool>,
) -> Result<(), StartError> {
    tracing::warn!("{}", reason.message());
    let prefix = start_options
        .marathon
        .unstripped_prefix()
        .unwrap_or_default();
    let router = Router::new().fallback(async move |uri: Uri| {
        let path = uri.path();
        respond(
            &reason,
            path.strip_prefix(&prefix)
                .filter(|rest| rest.starts_with('/'))
                .unwrap_or(path),
        )
    });
    let listeners = Listeners::open(&start_options.options, None).await?;
    tokio::select! {
        () = listeners.serve_router(router) => {}
        () = stopped(shutdown) => {}
    }
    Ok(())
}

/// Answers one request during an app-only uninstall.
///
/// Admin Router routes by service name, so an app whose ID does not match that name may get the
/// requests for a different, healthy service. That app must never report a complete plan: if the
/// other service is being uninstalled, Cosmos would delete its scheduler before the volumes are
/// released.
fn respond(reason: &AppOnlyReason, path: &str) -> Response {
    let message = reason.message().to_owned();
    let code = match (path, reason) {
        ("/v1/livez", _) => return "ok".into_response(),
        ("/v1/plans/deploy", AppOnlyReason::InvalidIdentity { .. }) => {
            let plan = PlanInfo {
                phases: Vec::new(),
                errors: Vec::new(),
                left_undone: vec![message],
                strategy: "serial".to_owned(),
                status: "COMPLETE".to_owned(),
                waiting: None,
            };
            return Json(plan).into_response();
        }
        (_, AppOnlyReason::InvalidIdentity { .. }) => "not_now",
        (_, AppOnlyReason::AppIdMismatch { .. }) => "other_app",
    };
    let code = code.to_owned();
    (StatusCode::CONFLICT, Json(Problem { code, message })).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(
        app: &str,
        name: &str,
        invalid_identity_options: &[&str],
    ) -> Option<AppOnlyReason> {
        let marathon = Marathon::new(|variable| match variable {
            "MARATHON_APP_ID" => Some(app.to_owned()),
            "ETCDFW_SERVICE__NAME" => Some(name.to_owned()),
            _ => None,
        });
        let mut options = Options::default();
        options.service.name = name.parse().unwrap_or(options.service.name);
        AppOnlyReason::find(&options, &marathon, invalid_identity_options)
    }

    #[test]
    fn only_the_services_own_app_reports_a_complete_uninstall() {
        assert!(reason("/etcd", "etcd", &[]).is_none());
        let long = "e".repeat(64);
        for (app, name, refused, expected) in [
            ("/etcd", "etcd", &["service.role"][..], StatusCode::OK),
            (&long, &long, &["service.name"], StatusCode::OK),
            ("/etcd2", "etcd", &[], StatusCode::CONFLICT),
            ("/etcd2", "etcd", &["service.role"], StatusCode::CONFLICT),
            ("/etcd", "no_name", &["service.name"], StatusCode::CONFLICT),
        ] {
            let reason = reason(app, name, refused).unwrap();
            assert_eq!(
                respond(&reason, "/v1/plans/deploy").status(),
                expected,
                "{app} {name}"
            );
            assert_eq!(respond(&reason, "/v1/livez").status(), StatusCode::OK);
            assert_eq!(
                respond(&reason, "/v1/status").status(),
                StatusCode::CONFLICT
            );
        }
    }
}
