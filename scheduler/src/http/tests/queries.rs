//! No request with a parameter that its operation does not know reaches a handler.

use super::*;

/// The method, a path and the query parameters of each operation of the OpenAPI document that is no read.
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
        if !parameters.iter().any(|known| known["name"] == "dry_run") {
            queries.push("dry_run=true");
        }
        for query in queries {
            let target = format!("{path}?{query}");
            assert_refused(&mut service, &method, &target, "Unknown query parameter")
                .await;
        }
    }
    // The trailing slash is removed before the check.
    let target = "/v1/kept-data/?dry_run=true";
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

/// Monitors and browsers add parameters of their own.
#[tokio::test]
async fn a_read_ignores_unknown_parameters() {
    assert_eq!(healthy().get("/v1/status?_=17").await.status, 200);
}
