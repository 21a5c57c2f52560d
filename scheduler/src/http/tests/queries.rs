//! Tests that an API request that changes something is refused before it reaches its handler if it
//! has an unknown or malformed query parameter.

use std::time::Duration;

use super::*;
use crate::state::commands::Mode;

/// Returns the method, a sample path and the query parameters of each operation in the OpenAPI
/// document other than GET.
fn mutating_operations() -> Vec<(String, String, Vec<Value>)> {
    let document = etcd_api::openapi::document();
    let mut operations = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path
            .replace("{pod}", "etcd-0")
            .replace("{plan}", "restore")
            .replace("{command}", "start")
            .replace(['{', '}'], "");
        for (method, operation) in methods.as_object().unwrap() {
            let mut parameters = operation["parameters"]
                .as_array()
                .cloned()
                .unwrap_or_default();
            parameters.retain(|parameter| parameter["in"] == "query");
            if method != "get" {
                operations.push((method.to_uppercase(), path.clone(), parameters));
            }
        }
    }
    assert!(operations.len() > 30, "{operations:?}");
    operations
}

async fn assert_refused(service: &mut Service, method: &str, target: &str, reason: &str) {
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(header::AUTHORIZATION, WRITE)
        .header(header::HOST, "scheduler")
        .header(header::ORIGIN, "http://scheduler")
        .body(Body::from(r#"{"BACKUP": "latest"}"#))
        .unwrap();
    let response = router(service.state.clone()).oneshot(request);
    let response = tokio::select! {
        response = response => response.unwrap(),
        order = service.commands.recv() => panic!("{method} {target} has sent {order:?}"),
    };
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let body = String::from_utf8_lossy(&body);
    assert!(
        status == 400 && body.contains(reason) && body.contains("Nothing was changed"),
        "{method} {target}: {status} {body}"
    );
}

#[tokio::test]
async fn an_unknown_parameter_is_refused_by_every_operation_that_changes_something() {
    let mut service = healthy();
    for (method, path, parameters) in mutating_operations() {
        let mut queries = vec!["unknown=1", "dryRun=true", "dry-run", "=true"];
        if !parameters
            .iter()
            .any(|parameter| parameter["name"] == "dry_run")
        {
            queries.push("dry_run=true");
        }
        for query in queries {
            let target = format!("{path}?{query}");
            assert_refused(&mut service, &method, &target, "Unknown query parameter")
                .await;
        }
    }
    // The parameter check also applies to a path with a trailing slash, which is removed before the
    // check.
    let target = "/v1/migration/heartbeat/?dry_run=true";
    assert_refused(&mut service, "DELETE", target, "takes none").await;
}

#[tokio::test]
async fn a_switch_is_true_or_false_and_given_once() {
    let mut service = healthy();
    let mut switches = Vec::new();
    for (method, path, parameters) in mutating_operations() {
        for parameter in parameters {
            if parameter["schema"]["type"] != "boolean" {
                continue;
            }
            let name = parameter["name"].as_str().unwrap();
            for value in ["=0", "=1", "=False", "=no", "=", ""] {
                let target = format!("{path}?{name}{value}");
                assert_refused(&mut service, &method, &target, "true or false").await;
            }
            let target = format!("{path}?{name}=true&{name}=false");
            assert_refused(&mut service, &method, &target, "given twice").await;
            switches.push(name.to_owned());
        }
    }
    assert!(switches.contains(&"replace".to_owned()), "{switches:?}");
}

/// GET requests accept unknown parameters, because monitoring tools and browsers add parameters of
/// their own.
#[tokio::test]
async fn a_read_ignores_unknown_parameters() {
    assert_eq!(healthy().get("/v1/status?_=17").await.status, 200);
}

#[tokio::test]
async fn a_dry_run_reaches_the_event_loop_only_as_one() {
    let mut service = healthy();
    for (method, target) in [
        ("POST", "/v1/pod/etcd-0/restart?"),
        ("POST", "/v1/pod/etcd-0/replace?to=h&"),
        ("DELETE", "/v1/pod/etcd-0/replace?"),
        ("POST", "/v1/pod/etcd-0/reset?"),
        ("POST", "/v1/pod/etcd-0/pause?"),
        ("POST", "/v1/pod/etcd-0/resume?"),
        ("POST", "/v1/agents/h/gone?"),
        ("POST", "/v1/agents/h/drain?"),
        ("DELETE", "/v1/kept-data?"),
        ("POST", "/v1/pod/etcd-0/retained-volumes/save?"),
        ("POST", "/v1/uninstall?service=etcd&"),
        ("POST", "/v1/plans/maintenance/start?"),
        ("POST", "/v1/plans/rolling-restart/start?"),
        ("POST", "/v1/plans/recovery/interrupt?"),
        (
            "POST",
            "/v1/plans/decommission/continue?phase=etcd-3&discard_unsaved=true&",
        ),
    ] {
        let request = Request::builder()
            .method(method)
            .uri(format!("{target}dry_run=true"));
        let request = request
            .header(header::AUTHORIZATION, WRITE)
            .body(Body::empty());
        let response = router(service.state.clone()).oneshot(request.unwrap());
        let answer = async {
            let order =
                tokio::time::timeout(Duration::from_secs(30), service.commands.recv());
            let order = order.await.expect(target).unwrap();
            assert_eq!(order.mode, Mode::DryRun, "{target}");
            order.reply.send(Ok(Default::default())).unwrap();
        };
        let (response, ()) = tokio::join!(response, answer);
        let body = to_bytes(response.unwrap().into_body(), usize::MAX)
            .await
            .unwrap();
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(body["dry_run"], true, "{target}: {body}");
    }
    let restore = "/v1/plans/restore/start?dry_run=true";
    assert_refused(&mut service, "POST", restore, "/v1/backups/check").await;
}
