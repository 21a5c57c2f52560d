//! `schemathesis` compares the answers of a running scheduler with `openapi.json`.

use std::fs;

use etcd_tests::Service;
use serde_json::json;

use crate::shell::Shell;

/// A `schemathesis` configuration with the names of existing objects, so that requests do not all
/// end in 404.
const KNOWN_OBJECTS: &str = r#"
[parameters]
"path.pod" = "etcd-0"
"path.plan" = "deploy"
"path.id" = "latest"
"path.backup" = "latest"
"#;

#[tokio::test]
async fn no_answer_is_undocumented() {
    let cache = etcd_local::cache_directory().unwrap();
    let tool =
        etcd_local::setup::python::schemathesis(&cache, &|step| eprintln!("{step}"))
            .unwrap();
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    shell.healthy(1);
    shell.run("dcos-etcd backup create");
    // `/v1/events` and `/page/news` are excluded, because their responses can be endless streams.
    for objects in ["", KNOWN_OBJECTS] {
        fs::write(shell.0.join("schemathesis.toml"), objects).unwrap();
        let report = shell.run(&format!(
            r#"'{}' run http://$ETCDFW_URL/v1/openapi.json --header "Authorization: Bearer $ETCDFW_TOKEN" \
               --checks status_code_conformance,content_type_conformance,response_schema_conformance \
               --phases fuzzing --seed 1 --max-examples 15 --generation-database none --max-redirects 0 \
               --request-timeout 40 --exclude-path /page/news --exclude-path /v1/events --no-shrink --no-color"#,
            tool.display()
        ));
        assert!(report.contains("generated"), "{report}");
    }
}
