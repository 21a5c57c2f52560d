//! Tests that only clients with write access can see the values of options that give access to a
//! secret, such as signed URLs.

use etcd_config::HIDDEN;

use super::*;

const SIGNATURE: &str = "s3cr3t";

/// Returns a service that has two options with a secret in their URL, one of them set by the last
/// change. Also returns the ID of the target before that change.
async fn service_with_secrets() -> (Changing, String) {
    let service = Changing::with_target(None, |stored| {
        let key =
            json!({"etcd": {"tls_ca_key_uri": format!("https://keys/{SIGNATURE}")}});
        stored.options = etcd_config::merged(stored.options.clone(), &key);
    })
    .without_tasks();
    let previous_target_id = service.model.lock().unwrap().target_id.0.clone();
    let url = format!("https://backups/etcd.db?signature={SIGNATURE}");
    let answer = service
        .put("", None, &json!({"backup": {"restore_from": url}}))
        .await;
    assert_eq!(answer.json()["changes"][0]["to"], url, "{}", answer.body);
    (service, previous_target_id)
}

async fn read_as(service: &Changing, token: &str, path: &str) -> String {
    let request = Request::get(path).header(header::AUTHORIZATION, token);
    let response = router(service.state.clone())
        .oneshot(request.body(Body::empty()).unwrap())
        .await
        .unwrap();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    String::from_utf8_lossy(&body).into_owned()
}

#[tokio::test]
async fn no_route_shows_a_reader_the_value() {
    let (service, previous_target_id) = service_with_secrets().await;
    let paths_with_values = [
        format!("{TARGET}/options"),
        format!("/v1/configurations/{previous_target_id}/diff/target"),
    ];
    for path in &paths_with_values {
        assert!(read_as(&service, WRITE, path).await.contains(SIGNATURE));
        assert!(read_as(&service, READ, path).await.contains(HIDDEN));
    }
    let events = read_as(&service, WRITE, "/v1/events").await;
    assert!(events.contains(HIDDEN) && !events.contains(SIGNATURE));

    let routes = etcd_api::requests::catalog::all()
        .iter()
        .map(|request| request.route)
        .filter(|route| {
            let is_endless = route.path == "/page/news";
            route.method == etcd_api::requests::Method::Get
                && !route.path.contains('{')
                && !is_endless
        });
    let paths = routes.map(|route| route.path.to_owned());
    for path in paths.chain(paths_with_values) {
        let body = read_as(&service, READ, &path).await;
        assert!(!body.contains(SIGNATURE), "{path}: {body}");
    }
}

#[tokio::test]
async fn what_a_reader_gets_cannot_be_stored() {
    let (service, _) = service_with_secrets().await;
    let before = service.model.lock().unwrap().target_id.clone();
    let redacted = read_as(&service, READ, &format!("{TARGET}/options")).await;
    let given = &serde_json::from_str::<Value>(&redacted).unwrap()["given"];
    for query in ["", "?replace=true"] {
        let answer = service.put(query, None, given).await;
        assert_eq!(answer.status, 400);
        assert!(
            answer.body.contains("copied from output"),
            "{}",
            answer.body
        );
    }
    assert_eq!(service.model.lock().unwrap().target_id, before);
}
