//! Tests that no API request changes anything if it is a dry run or has an unknown parameter.

use std::fs;

use etcd_tests::service::task_ids;
use etcd_tests::{Service, etcd};
use serde_json::{Value, json};

use crate::shell::Shell;

/// Returns the query prefix and the body with which a request to `path` would be valid and take
/// effect.
fn valid_input(path: &str, service: &str, revision: i64) -> (String, &'static str) {
    match path {
        "/v1/plans/{plan}/{command}" => (String::new(), r#"{"BACKUP": "latest"}"#),
        "/v1/configurations/target" => {
            (String::new(), r#"{"etcd": {"heartbeat_interval": 150}}"#)
        }
        "/v1/backups/{backup}/restore" => (format!("prefix=/&revision={revision}&"), ""),
        "/v1/backups/import" => (String::new(), "@saved.db"),
        "/v1/uninstall" => (format!("service={service}&"), ""),
        "/page/do" => (String::new(), "do=restore&on=latest&sure=yes"),
        _ => (String::new(), ""),
    }
}

/// Returns a dump of all scheduler state that a request could change, with the checksums of the
/// files in the backup store.
fn stored_state(shell: &Shell) -> String {
    shell.run(
        r#"dcos-etcd config list --json; dcos-etcd config target_id --json; dcos-etcd describe --all --json
        for plan in $(dcos-etcd plan list --json | jq -r '.[]'); do dcos-etcd plan status $plan --json; done
        dcos-etcd status --json | jq -c '[.cluster.cluster_id, [.conditions[].code]]'
        ! dcos-etcd partial-restore status 2>&1
        find ../store -type f | sort | xargs sha256sum"#,
    )
}

#[tokio::test]
async fn no_operation_changes_anything_for_a_dry_run_or_an_unknown_parameter() {
    let mut service = Service::on_agents(4).await.unwrap();
    let store = service.root().join("store");
    fs::create_dir(&store).unwrap();
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}", store.display())),
    );
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let host = before.pods[0].host.as_ref().unwrap();
    let shell = Shell::for_service(
        &service,
        &format!(
            "export ETCDCTL_ENDPOINTS={}",
            before.pods[0].client_url.as_ref().unwrap()
        ),
    );
    etcd::put(&before, "/key", "old").await.unwrap();
    shell.run("dcos-etcd backup create; dcos-etcd backup download latest saved.db");
    etcd::put(&before, "/key", "new").await.unwrap();
    let keys = || {
        shell.run("etcdctl get --prefix '' -w json | jq -c '[.header.revision, .kvs]'")
    };
    let (keys_before, stored_before) = (keys(), stored_state(&shell));
    let revision = serde_json::from_str::<Value>(&keys_before).unwrap()[0]
        .as_i64()
        .unwrap();

    let document: Value =
        serde_json::from_str(include_str!("../../../docs/openapi.json")).unwrap();
    let mut previews = 0;
    for (template, methods) in document["paths"].as_object().unwrap() {
        let path = template
            .replace("{pod}", "etcd-0")
            .replace("{host}", host)
            .replace("{plan}", "restore")
            .replace("{command}", "start")
            .replace("{id}", "latest")
            .replace("{backup}", "latest")
            .replace(['{', '}'], "");
        let (query, body) = valid_input(template, &before.service, revision);
        let operations = methods.as_object().unwrap().iter();
        for (method, operation) in operations.filter(|(method, _)| *method != "get") {
            let send = |parameter: &str| {
                shell.run(&format!(
                    r#"curl -sS -m 60 -o /dev/null -w '%{{http_code}}' -X {} --data-binary '{body}' -H "Origin: http://$ETCDFW_URL" \
                       -H "Authorization: Bearer $ETCDFW_TOKEN" "http://$ETCDFW_URL{path}?{query}{parameter}""#,
                    method.to_uppercase()
                ))
            };
            assert_eq!(send("unknown=true"), "400", "{method} {path}");
            let mut parameters = operation["parameters"].as_array().into_iter().flatten();
            let has_dry_run = parameters.any(|parameter| parameter["name"] == "dry_run");
            let status = send("dry_run=true");
            // The restore plan is the only plan that rejects `dry_run`, because its preview has
            // another path.
            let is_accepted = has_dry_run && path != "/v1/plans/restore/start";
            assert_eq!(status != "400", is_accepted, "{method} {path}: {status}");
            previews += usize::from(status == "200");
        }
    }
    assert!(previews >= 4, "only {previews} dry runs were accepted");

    // The scheduler persists a command before it responds, so any plan that a request had started
    // would be visible by now.
    assert_eq!(stored_state(&shell), stored_before);
    assert_eq!(keys(), keys_before);
    assert_eq!(task_ids(&shell.status()), task_ids(&before));
}
