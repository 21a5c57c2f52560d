//! Regression tests for faults that lenient stand-ins for DC/OS do not reveal. Each service has one
//! member, which is enough for these faults.

use std::fs;

use etcd_config::merged;
use etcd_tests::service::task_ids;
use serde_json::{Value, json};

use super::StrictDcos;
use crate::shell::Shell;

fn one_member(options: &Value) -> Value {
    merged(json!({"node": {"count": 1}}), options)
}

pub(super) fn deploy_one_member(name: &str, options: &Value) -> (StrictDcos, Shell) {
    let cluster = StrictDcos::start(name, 1);
    let shell = Shell::new(&cluster.machine);
    shell.install(&one_member(options));
    shell.healthy(1);
    (cluster, shell)
}

#[track_caller]
pub(super) fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in: {text}");
    }
}

/// Returns the first command between backticks in `text` that begins with `prefix`.
#[track_caller]
fn advised_command<'t>(text: &'t str, prefix: &str) -> &'t str {
    let command = text.split('`').find(|part| part.starts_with(prefix));
    command.unwrap_or_else(|| panic!("no `{prefix}` in: {text}"))
}

impl Shell {
    /// Runs a command that must fail, and returns its stdout and stderr.
    #[track_caller]
    pub(super) fn refused(&self, line: &str) -> String {
        let output = self.output(&format!("{line} 2>&1"));
        assert!(!output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Updates the options through Cosmos as DC/OS' web form does, without asking the scheduler or
    /// Marathon first.
    pub(super) fn update_through_cosmos(&self, options: &Value) {
        self.send_to_cosmos(options, false);
    }

    pub(super) fn send_to_cosmos(&self, options: &Value, replace: bool) {
        let media_type = |kind| {
            format!(
                "application/vnd.dcos.service.update-{kind}+json;charset=utf-8;version=v1"
            )
        };
        let body = json!({"appId": "/etcd", "options": options, "replace": replace});
        self.run(&format!(
            r#"curl -fsS -H "Authorization: token=$DCOS_ACS_TOKEN" -H 'Content-Type: {}' -H 'Accept: {}' -d '{body}' $DCOS_URL/cosmos/service/update"#,
            media_type("request"),
            media_type("response"),
        ));
    }

    pub(super) fn wait_for_app(&self, is_expected: impl Fn(&Value) -> bool) -> Value {
        let line = r#"curl -sS -H "Authorization: token=$DCOS_ACS_TOKEN" $DCOS_URL/marathon/v2/apps/etcd"#;
        let app = |text: &str| {
            serde_json::from_str::<Value>(text).unwrap_or_default()["app"].take()
        };
        app(&self.wait_for(line, |text| is_expected(&app(text))))
    }

    pub(super) fn wait_for_marathon_deployments(&self) -> Value {
        self.wait_for_app(|app| app["deployments"] == json!([]))
    }

    fn uninstall(&self) {
        self.run("dcos package uninstall etcd --yes");
        let line = r#"curl -sS -H "Authorization: token=$DCOS_ACS_TOKEN" $DCOS_URL/marathon/v2/apps"#;
        self.wait_for(line, |apps| apps == r#"{"apps":[]}"#);
    }

    /// Returns the value of an option in the scheduler's target configuration. `describe` would
    /// show the value that DC/OS has stored instead.
    pub(super) fn target_option(&self, section: &str, key: &str) -> Value {
        let line = r#"curl -fsS -H "Authorization: token=$DCOS_ACS_TOKEN" $DCOS_URL/service/etcd/v1/configurations/target/options"#;
        serde_json::from_str::<Value>(&self.run(line)).unwrap()["options"][section][key]
            .take()
    }
}

#[test]
fn plan_watch_waits_for_the_route_also_in_a_folder() {
    let cluster = StrictDcos::start("etcd-strict-watch", 1);
    let shell = Shell::new(&cluster.machine);
    shell.install(&one_member(&json!({"service": {"name": "team/etcd"}})));
    shell.run("dcos-etcd --name=team/etcd plan watch deploy");
    let page = r#"curl -fsSL -H "Authorization: token=$DCOS_ACS_TOKEN" $DCOS_URL/service/team/etcd"#;
    assert_contains(&shell.run(page), &["etcd-0"]);
}

#[test]
fn refused_options_can_be_uninstalled_or_repaired() {
    let cluster = StrictDcos::start("etcd-strict-refused", 1);
    let shell = Shell::new(&cluster.machine);
    shell.install(&json!({"etcd": {"tls_enabled": true}}));
    let status = shell.refused("dcos-etcd status");
    assert_contains(
        &status,
        &[
            "does not start",
            "dcos task log --all --lines=50 etcd.",
            "update start",
        ],
    );
    shell.uninstall();
    assert!(!cluster.has_state_of_any_service());

    shell.install(&one_member(&json!({"service": {"user": "nobdy"}})));
    assert_contains(
        &shell.run("dcos-etcd update start --set service.user=root --wait"),
        &["not checked"],
    );
    shell.healthy(1);
}

#[test]
fn an_uninstall_that_cannot_identify_its_service_destroys_nothing() {
    let (cluster, shell) = deploy_one_member("etcd-strict-identity", &json!({}));
    shell.run("etcdctl put key kept");
    shell.wait_for_marathon_deployments();
    shell.update_through_cosmos(&json!({"service": {"role": "*"}}));
    shell.wait_for_app(|app| app["lastTaskFailure"].is_object());
    shell.uninstall();
    let log =
        fs::read_to_string(cluster.machine.root().join("services/etcd/scheduler.log"))
            .unwrap();
    assert_contains(&log, &["destroys nothing", "service.role", "remain"]);
    assert_contains(&shell.run("etcdctl get key"), &["kept"]);

    // Install the service again with its original role and uninstall that, as the log advises.
    shell.install(&one_member(&json!({})));
    shell.healthy(1);
    shell.wait_for_marathon_deployments();
    shell.uninstall();
    assert!(!cluster.has_state_of_any_service());

    shell.install(&json!({"service": {"name": "team/b"}}));
    let log = "cat .local/services/team__b/scheduler.log";
    shell.wait_for(log, |log| log.contains("last part has one character"));
    shell.uninstall();
    assert!(!cluster.has_state_of_any_service());
}

#[test]
fn a_second_update_is_applied_or_else_not_complete() {
    let (_cluster, shell) = deploy_one_member("etcd-strict-updates", &json!({}));
    shell.wait_for_marathon_deployments();
    for count in [12, 13] {
        shell.run(&format!(
            "dcos-etcd update start --set backup.keep_last={count} --wait"
        ));
    }
    assert_eq!(shell.target_option("backup", "keep_last"), 13);

    // Simulate another Cosmos client, which sends a second update without waiting for Marathon's
    // health check.
    shell.wait_for_marathon_deployments();
    shell.update_through_cosmos(&json!({"backup": {"keep_last": 14}}));
    shell.wait_for_app(|app| app["tasks"][0]["version"] == app["version"]);
    shell.update_through_cosmos(&json!({"backup": {"keep_last": 15}}));
    shell.wait_for_app(|app| app["tasksHealthy"] == 1);
    assert_contains(
        &shell.refused("dcos-etcd plan watch update --for 2"),
        &["has not received"],
    );
    shell.run(advised_command(
        &shell.run("dcos-etcd status"),
        "dcos marathon app restart",
    ));
    shell.run("dcos-etcd plan watch update");
    assert_eq!(shell.target_option("backup", "keep_last"), 15);
}

#[test]
fn another_zookeeper_path_is_refused_and_can_be_set_back() {
    let cluster = StrictDcos::start("etcd-strict-zookeeper", 1);
    let shell = Shell::new(&cluster.machine);
    // Any file that the gateway serves will do as the CA encryption key.
    let key = format!(
        "{}/dcos-metadata/dcos-version.json",
        cluster.machine.variable("DCOS_URL").unwrap()
    );
    shell.install(&one_member(
        &json!({"etcd": {"tls_enabled": true, "tls_ca_key_uri": key}}),
    ));
    let before = shell.healthy(1);
    let (original_url, other_url) =
        (cluster.zookeeper.place(), cluster.zookeeper.url("moved"));
    for value in [other_url.as_str(), ""] {
        let refusal = shell.refused(&format!(
            "dcos-etcd update start --set scheduler.zookeeper={value}"
        ));
        assert_contains(&refusal, &["/dcos-service-etcd", "would start without it"]);
    }

    shell.update_through_cosmos(&json!({"scheduler": {"zookeeper": other_url}}));
    shell.wait_for("dcos-etcd status", |status| {
        status.contains("scheduler.zookeeper has changed")
    });
    shell.run(&format!(
        "dcos-etcd update start --set scheduler.zookeeper={original_url} --wait"
    ));
    assert_eq!(task_ids(&shell.healthy(1)), task_ids(&before));
}

#[test]
fn a_second_app_never_speaks_for_the_service() {
    let (_cluster, shell) = deploy_one_member("etcd-strict-second-app", &json!({}));
    let before = shell.status();
    let media_type = |kind, version| {
        format!(
            "application/vnd.dcos.package.install-{kind}+json;charset=utf-8;version=v{version}"
        )
    };
    // Install a second app with the request that the Go `dcos` client sends for `--app-id`.
    shell.run(&format!(
        r#"curl -fsS -H "Authorization: token=$DCOS_ACS_TOKEN" -H 'Content-Type: {}' -H 'Accept: {}' -d '{{"packageName": "etcd", "appId": "/etcd2"}}' $DCOS_URL/package/install"#,
        media_type("request", 1),
        media_type("response", 2),
    ));
    shell.run("dcos package uninstall etcd --app-id=/etcd2 --yes");
    let status = shell.wait_for("dcos-etcd status 2>&1", |status| {
        status.contains("/etcd2") || status.contains("uninstalled")
    });
    assert!(!status.contains("uninstalled"), "{status}");
    shell.run(advised_command(&status, "dcos marathon app remove"));
    assert_eq!(task_ids(&shell.healthy(1)), task_ids(&before));
}

#[test]
fn the_backup_store_is_only_removed_by_name() {
    let (_cluster, shell) = deploy_one_member("etcd-strict-protections", &json!({}));
    shell.run("mkdir -m 777 store");
    let store = format!("file://{}/store", shell.0.display());
    let set_store = format!("dcos-etcd update start --set backup.store={store} --wait");
    shell.run(&set_store);
    let refusal = shell.refused("dcos-etcd update cancel --wait");
    assert_contains(
        &refusal,
        &[
            "undoes the completed change of backup.store",
            "--set backup.store=",
        ],
    );

    for flag in ["--dry-run", "--wait"] {
        let refusal = shell.refused(&format!(
            "dcos-etcd update start --replace --options options.json {flag}"
        ));
        assert_contains(&refusal, &["backup.store", "only switched off by name"]);
    }
    shell.wait_for_marathon_deployments();
    shell.send_to_cosmos(&one_member(&json!({})), true);
    shell.wait_for("dcos-etcd status || true", |status| {
        status.contains("backup.store") && status.contains("missing")
    });
    assert_eq!(shell.target_option("backup", "store"), store);

    shell.run("dcos-etcd update start --set backup.store= --wait");
    assert_eq!(shell.target_option("backup", "store"), Value::Null);
}

#[test]
fn zookeeper_credentials_from_a_url_close_the_state() {
    let (cluster, shell) = deploy_one_member("etcd-strict-credentials", &json!({}));
    let before = shell.status();
    let doctor = || shell.run("dcos-etcd doctor --json || true");
    let read_state = || {
        cluster
            .zookeeper
            .evaluate("client.get('/dcos-service-etcd/records/current')")
    };
    assert!(read_state().unwrap());
    assert_contains(&doctor(), &["open_state"]);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let address = listener.local_addr().unwrap();
    let router = axum::Router::new()
        .route("/login", axum::routing::get(async || "etcd:password\n"));
    runtime.spawn(async move { axum::serve(listener, router).await });
    let update = |path: &str| {
        format!(
            "dcos-etcd update start --set 'scheduler.zookeeper_credentials=http://{address}/{path}?signature=s3cr3t' --wait"
        )
    };
    assert_contains(&shell.refused(&update("missing")), &["404"]);
    shell.run(&update("login"));
    assert_eq!(task_ids(&shell.healthy(1)), task_ids(&before));
    assert_contains(&read_state().unwrap_err().to_string(), &["NoAuth"]);
    assert!(!doctor().contains("open_state"));
    let events = shell.run("dcos-etcd events --json");
    assert!(events.contains("zookeeper_credentials") && !events.contains("s3cr3t"));

    let removal = "dcos-etcd update start --set scheduler.zookeeper_credentials=";
    assert_contains(&shell.refused(removal), &["could not start"]);
    shell.wait_for_marathon_deployments();
    shell.uninstall();
}
