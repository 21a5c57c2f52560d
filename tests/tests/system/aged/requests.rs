//! Runs the request table against a service. A new row is either run as it is, or fails until `changes.rs` or
//! the quick tests name it.

use etcd_api::asks::{self, Ask, Given, Sent};
use etcd_api::routes::Method;
use etcd_tests::{Service, etcd};

use super::changes::CHANGES;
use super::{at_rest, run};

pub(super) async fn change_and_undo(service: &mut Service) {
    let file = service.root().join("backup.tar.gz").display().to_string();
    for group in CHANGES {
        let status = at_rest(service).await;
        if group[0].starts_with("restore") {
            etcd::client(&status)
                .await
                .unwrap()
                .delete("/step/0", None)
                .await
                .unwrap();
        }
        for line in group {
            run(service, &line.replace("FILE", &file)).await;
        }
    }
    at_rest(service).await;
}

/// A value for a required argument.
fn example(ask: &Ask, argument: &str) -> &'static str {
    match argument {
        "id" if !ask.path.starts_with("/v1/configurations") => "latest",
        "id" => "target",
        "key" => "/step/0",
        "name" if ask.path.starts_with("/page") => "etcd-0",
        "name" => "api",
        "pod" | "on" => "etcd-0",
        "plan" => "deploy",
        "do" => "restart",
        "file" => "style.css",
        other => panic!("no example for {other} of {}", ask.path),
    }
}

pub(super) async fn read_all(service: &Service, has_tls: bool) {
    // An endless stream, and paths that need something that this service does not have.
    let left_out = [
        "/page/news",
        "/artifacts/",
        "/v1/state/properties/",
        "/v1/agents/",
    ];
    let reads = asks::routes().filter(|it| {
        it.method == Method::Get && !left_out.iter().any(|path| it.path.starts_with(path))
    });
    for ask in reads.filter(|it| has_tls || !it.path.starts_with("/v1/tls/")) {
        let (mut given, mut query) = (Given::to(ask), String::new());
        for argument in ask
            .arguments
            .iter()
            .filter(|it| it.sent == Sent::Url && it.default.is_none())
        {
            if ask.has_in_path(argument) {
                given = given.with(argument.name, example(ask, argument.name));
            } else if argument.is_required
                || ["/page/pod", "/page/ask"].contains(&ask.path)
            {
                query +=
                    &format!("{}={}&", argument.sent_name(), example(ask, argument.name));
            }
        }
        let path = format!("{}?{query}", given.fill(ask.path));
        let response = service.begin_get(&path).await.unwrap();
        let (code, body) = (response.status(), response.text().await.unwrap());
        assert!(
            code.is_success() && !body.contains(r#"{"failed":"#),
            "{path}: {code} {body}"
        );
    }
}
