//! Runs every API request against a service. A new GET request is included automatically. A new
//! state-changing command fails the quick test `coverage` until it is listed there or in
//! `changes.rs`.

use etcd_api::requests::{Method, Route, catalog};
use etcd_tests::{Service, etcd};

use super::changes::CHANGES;
use super::{run_cli, wait_until_idle};

pub(super) async fn change_and_undo(service: &mut Service) {
    let file = service.root().join("backup.tar.gz").display().to_string();
    for group in CHANGES {
        let status = wait_until_idle(service).await;
        if group[0].starts_with("restore") {
            etcd::client(&status)
                .await
                .unwrap()
                .delete("/step/0", None)
                .await
                .unwrap();
        }
        for line in group {
            run_cli(service, &line.replace("FILE", &file)).await;
        }
    }
    wait_until_idle(service).await;
}

/// Returns a valid value for a required parameter of a route.
fn example<'a>(route: &Route, argument: &str, operation: &'a str) -> &'a str {
    match argument {
        "id" if route.path.starts_with("/v1/operations") => operation,
        "id" if !route.path.starts_with("/v1/configurations") => "latest",
        "id" | "other" => "target",
        "key" => "/step/0",
        "name" if route.path.starts_with("/page") => "etcd-0",
        "name" => "api",
        "pod" | "on" => "etcd-0",
        "plan" => "deploy",
        "do" => "restart",
        "file" => "style.css",
        other => panic!("no example for {other} of {}", route.path),
    }
}

pub(super) async fn read_all(service: &Service, has_tls: bool) {
    // Skip an endless stream, and the paths that need an object that this service does not have.
    let skipped_paths = [
        "/page/news",
        "/artifacts/",
        "/v1/state/properties/",
        "/v1/agents/",
    ];
    let (_, operations) = service.get("/v1/operations").await.unwrap();
    let operations: serde_json::Value = serde_json::from_str(&operations).unwrap();
    let operation = operations[0]["id"].as_str().unwrap();
    for request in catalog::all() {
        let route = &request.route;
        let is_skipped = skipped_paths
            .iter()
            .any(|path| route.path.starts_with(path))
            || !has_tls && route.path.starts_with("/v1/tls/");
        if route.method != Method::Get || is_skipped {
            continue;
        }
        let (mut path, mut query) = (route.path.to_owned(), String::new());
        for field in &request.parameters {
            let name = field.name;
            if route.has_path_parameter(name) {
                path =
                    path.replace(&format!("{{{name}}}"), example(route, name, operation));
            } else if field.is_required || ["key", "on"].contains(&name) {
                query += &format!("{name}={}&", example(route, name, operation));
            }
        }
        let path = format!("{path}?{query}");
        let response = service.begin_get(&path).await.unwrap();
        let (code, body) = (response.status(), response.text().await.unwrap());
        assert!(
            code.is_success() && !body.contains(r#"{"failed":"#),
            "{path}: {code} {body}"
        );
    }
}
