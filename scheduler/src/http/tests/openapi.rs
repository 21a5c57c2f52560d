//! The OpenAPI document and the router say the same.

use std::collections::BTreeSet;

use etcd_api::requests::{Method, Scope, catalog};

use super::*;

#[test]
fn every_route_is_described_and_every_description_has_a_route() {
    let described: BTreeSet<(Method, &str)> = catalog::all()
        .iter()
        .map(|request| request.route)
        .map(|route| (route.method, route.path))
        .collect();
    let routes = routes();
    let known: BTreeSet<(Method, &str)> = routes.known().iter().cloned().collect();
    assert_eq!(known.len(), routes.known().len(), "a route is there twice");
    let undescribed: Vec<_> = known.difference(&described).collect();
    assert!(
        undescribed.is_empty(),
        "not in etcd_api::requests::catalog: {undescribed:?}"
    );
    let without_route: Vec<_> = described.difference(&known).collect();
    assert!(without_route.is_empty(), "no such route: {without_route:?}");
}

/// Each route needs the scope that its request names.
#[tokio::test]
async fn whom_routes_answer() {
    let service = healthy();
    for route in catalog::all().iter().map(|request| request.route) {
        let method = route.method.as_str().to_uppercase();
        let path = route.path.replace(['{', '}'], "");
        let nobody = service.ask(&method, &path, None).await;
        assert_eq!(nobody.status == 401, route.scope != Scope::Public, "{path}");
        if route.scope > Scope::Read {
            let reader = service.ask(&method, &path, Some(READ)).await;
            assert_eq!(reader.status, 403, "{path}");
        }
    }
}

#[tokio::test]
async fn the_document_is_served() {
    let answer = healthy().get("/v1/openapi.json").await;
    assert_eq!(answer.header(header::CONTENT_TYPE), "application/json");
    let document = answer.json();
    assert_eq!(document, etcd_api::openapi::document());
    let restart = &document["paths"]["/v1/pod/{pod}/restart"]["post"];
    assert_eq!(restart["operationId"], "post_v1_pod_pod_restart");
    assert_eq!(
        restart["responses"]["200"]["content"]["application/json"]["schema"]["$ref"],
        "#/components/schemas/PodCommandResult"
    );
}

#[tokio::test]
async fn a_wrong_query_of_our_own_paths_gets_the_json_error() {
    let service = healthy();
    for (method, path) in [
        ("POST", "/v1/backups/import?plain_copy=nope"),
        ("GET", "/v1/backups/latest/archive?format=a&format=b"),
        ("POST", "/v1/agents/host/drain?dry_run=nope"),
    ] {
        let answer = service.ask(method, path, Some(WRITE)).await;
        assert_eq!(
            (answer.status, &answer.json()["code"]),
            (400, &json!("bad_query")),
            "{path}"
        );
    }
}
