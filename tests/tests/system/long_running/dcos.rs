//! The `dcos` client of DC/OS installs, operates and uninstalls the package on what `make up`
//! gives. The client, Mesos and etcd are real; the gateway plays Cosmos, Marathon and Admin
//! Router.

mod versions;

use std::fs;
use std::time::{Duration, Instant};

use etcd_tests::Machine;
use etcd_tests::command_line::CommandLine;
use etcd_tests::service::PATIENCE;
use serde_json::{Value, json};

struct Operator {
    machine: Machine,
    dcos: CommandLine,
}

impl Operator {
    /// After `make up` with these options.
    fn new(name: &str, options: &Value) -> Self {
        let machine = Machine::new(name).unwrap();
        let file = machine.root().with_extension("json");
        fs::write(&file, options.to_string()).unwrap();
        let started = machine.up(&["--options", file.to_str().unwrap()]);
        fs::remove_file(&file).unwrap();
        started.unwrap();
        let [url, token] =
            ["DCOS_URL", "DCOS_ACS_TOKEN"].map(|name| machine.variable(name).unwrap());
        let home = machine.root().join("home");
        fs::create_dir(&home).unwrap();
        let dcos = CommandLine::dcos(&url, &token, &home).unwrap();
        Operator { machine, dcos }
    }

    #[track_caller]
    fn check(words: &str, out: &str, expected: &[&str]) {
        for part in expected {
            assert!(out.contains(part), "dcos {words}: {part:?} is not in {out}");
        }
    }

    async fn says(&self, words: &str, expected: &[&str]) {
        let ended = self.dcos.run(words).await.unwrap();
        let text = format!("{}{}", ended.out, ended.error);
        println!("dcos {words}");
        assert_eq!(ended.code, 0, "dcos {words}: {text}");
        Self::check(words, &text, expected);
    }

    /// Says it soon: Mesos' lists leave out a service whose scheduler restarts.
    async fn says_soon(&self, words: &str, expected: &str) {
        let started = Instant::now();
        while !self.dcos.succeed(words).await.unwrap().contains(expected) {
            assert!(
                started.elapsed() < PATIENCE,
                "dcos {words} never says {expected:?}"
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn refuses(&self, words: &str, expected: &[&str]) {
        let ended = self.dcos.run(words).await.unwrap();
        let text = format!("{}{}", ended.out, ended.error);
        assert_ne!(ended.code, 0, "dcos {words}: {text}");
        Self::check(words, &text, expected);
    }

    fn file(&self, name: &str, options: &Value) -> String {
        let file = self.machine.root().join(name);
        fs::write(&file, options.to_string()).unwrap();
        file.display().to_string()
    }

    /// Waits until the package is gone, and checks that nothing is left of it.
    async fn wait_until_gone(&self) {
        let started = Instant::now();
        while self
            .dcos
            .succeed("package list --json")
            .await
            .unwrap()
            .trim()
            != "[]"
        {
            assert!(started.elapsed() < PATIENCE, "the package is still there");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let services = self.machine.root().join("services");
        assert_eq!(fs::read_dir(services).unwrap().count(), 0, "files are left");
        let master = self.machine.variable("MESOS_MASTER").unwrap();
        let state = reqwest::get(format!("http://{master}/master/state"))
            .await
            .unwrap();
        let state: Value = serde_json::from_str(&state.text().await.unwrap()).unwrap();
        assert_eq!(state["frameworks"], json!([]), "a framework is left");
        for agent in state["slaves"].as_array().unwrap() {
            assert_eq!(agent["reserved_resources"], json!({}), "{agent}");
        }
    }
}

#[tokio::test]
async fn the_real_client_from_start_to_end() {
    let operator = Operator::new("etcd-dcos-client", &json!({}));
    packages_are_found(&operator).await;

    operator
        .says("package install etcd --yes --cli", &["dcos etcd"])
        .await;
    operator
        .says(
            "etcd plan status deploy",
            &["deploy", "(COMPLETE)", "etcd-2:[node]"],
        )
        .await;
    operator
        .says("etcd pod list", &["etcd-0", "etcd-1", "etcd-2"])
        .await;
    operator
        .says("etcd endpoints api", &["address", ":2379"])
        .await;
    operator
        .says("etcd pod replace etcd-2", &["etcd-2-node"])
        .await;
    operator
        .says("etcd plan watch recovery --for 300", &["COMPLETE"])
        .await;
    let options =
        json!({"etcd": {"heartbeat_interval": 120}, "service": {"log_level": "DEBUG"}});
    let options = operator.file("update.json", &options);
    let start = format!("etcd update start --options={options}");
    operator
        .says(
            &start,
            &["Update started", "restarted in place", "log_level"],
        )
        .await;
    operator.says("etcd update status", &["update"]).await;
    operator
        .says("etcd plan watch update --for 300", &["COMPLETE"])
        .await;
    operator
        .says("etcd describe", &["\"heartbeat_interval\": 120", "DEBUG"])
        .await;
    // DC/OS has started another scheduler for it.
    operator
        .says("etcd events", &["request accepted: replace etcd-2"])
        .await;
    operator
        .says(
            "etcd update cancel",
            &["Update started", "heartbeat_interval"],
        )
        .await;
    operator
        .says("etcd plan watch update --for 100", &["COMPLETE"])
        .await;
    operator
        .says("etcd describe", &["\"heartbeat_interval\": 100", "INFO"])
        .await;
    versions::upgrade_and_downgrade(&operator).await;

    options_that_nobody_checked(&operator).await;

    // The host of the scheduler's API is listed, too.
    let api = operator.machine.variable("DCOS_URL").unwrap();
    let host = api.trim_start_matches("http://").split(':').next().unwrap();
    operator.says_soon("service", host).await;
    operator
        .refuses(
            "etcd --name=team__other plan status deploy",
            &["DC/OS knows no service with the name 'team/other'"],
        )
        .await;
    operator.says("node", &["agent", "master"]).await;
    operator.says("task", &["etcd-0-node", "etcd-2-node"]).await;
    operator
        .says("task log etcd-0-node stderr", &["\"level\":"])
        .await;
    operator
        .says("task exec etcd-0-node echo hello", &["hello"])
        .await;
    operator.says("package list", &["etcd", "/etcd"]).await;

    what_is_refused(&operator).await;
    operator
        .says(
            "package uninstall etcd --yes",
            &["Uninstalled package [etcd]"],
        )
        .await;
    operator.wait_until_gone().await;
}

/// Other clients of Cosmos do not ask the scheduler first. DC/OS then keeps options that the
/// scheduler refuses, and they come again with each later change.
async fn options_that_nobody_checked(operator: &Operator) {
    let [url, token] = ["DCOS_URL", "DCOS_ACS_TOKEN"]
        .map(|name| operator.machine.variable(name).unwrap());
    let media_type = |kind: &str| {
        format!(
            "application/vnd.dcos.service.update-{kind}+json;charset=utf-8;version=v1"
        )
    };
    let body =
        json!({"appId": "/etcd", "options": {"node": {"count": 1}}, "replace": false});
    let answer = reqwest::Client::new()
        .post(format!("{url}/cosmos/service/update"))
        .bearer_auth(&token)
        .header("Content-Type", media_type("request"))
        .header("Accept", media_type("response"))
        .body(body.to_string())
        .send()
        .await
        .unwrap();
    assert!(
        answer.status().is_success(),
        "{}",
        answer.text().await.unwrap()
    );
    let count = "'node.count'; Transition: '3' => '1'";
    operator
        .says("etcd status --verbose", &["refused the options", count])
        .await;
    let other = operator.file("other.json", &json!({"etcd": {"snapshot_count": 20000}}));
    let start = format!("etcd update start --options={other}");
    operator
        .refuses(&start, &["The service was not changed:", "node.count"])
        .await;
    let three = operator.file("three.json", &json!({"node": {"count": 3.0}}));
    let start = format!("etcd update start --options={three}");
    operator.says(&start, &["Nothing changes"]).await;
    operator.says("etcd describe", &["\"count\": 3"]).await;
}

async fn packages_are_found(operator: &Operator) {
    let url = operator.machine.variable("DCOS_URL").unwrap();
    operator.says("package repo list", &["repo.json"]).await;
    let again =
        format!("package repo add --index=0 again {url}/package-files/repo-v4.json");
    operator.says(&again, &[]).await;
    operator.refuses(&again, &["already present"]).await;
    operator.says("package repo remove again", &[]).await;
    let nowhere = "package repo add nowhere http://127.0.0.1:1/repo.json";
    operator
        .refuses(nowhere, &["Could not access data at URI"])
        .await;
    let elsewhere = "package repo add elsewhere http://10.0.0.1/repo.json";
    operator
        .refuses(elsewhere, &["only http and https to this machine"])
        .await;

    operator
        .says("package search", &["etcd", "highly available"])
        .await;
    operator
        .says("package describe etcd", &["\"name\": \"etcd\""])
        .await;
    operator
        .says("package describe etcd --config", &["placement_constraint"])
        .await;
    operator
        .says("package describe etcd --app", &["{{service.name}}"])
        .await;
    let options = operator.file("five.json", &json!({"node": {"count": 5}}));
    let render = format!("package describe etcd --app --render --options={options}");
    operator
        .says(&render, &["\"ETCDFW_NODE__COUNT\": \"5\""])
        .await;
    operator
        .says("package describe etcd --cli", &["sha256"])
        .await;
    let version = env!("CARGO_PKG_VERSION");
    operator
        .says("package describe etcd --package-versions", &[version])
        .await;
    let describe = format!("package describe etcd --package-version={version}");
    operator.says(&describe, &[version]).await;
}

/// Errors that the client shows, and the types of those that it never causes.
async fn what_is_refused(operator: &Operator) {
    operator
        .refuses("package install etcd --yes --app", &["already installed"])
        .await;
    operator
        .refuses("package install nothing --yes", &["[nothing] not found"])
        .await;
    let version = "package install etcd --package-version=9 --yes";
    operator
        .refuses(version, &["Version [9] of package [etcd] not found"])
        .await;
    for (options, expected) in [
        (json!({"node": {"count": "3"}}), "node.count"),
        (json!({"node": {"cuont": 3}}), "did you mean node.count"),
        (json!({"node": {"disk_profiles": ["a"]}}), "type string"),
        (json!({"etcd": {"client_cert_auth": true}}), "tls_enabled"),
        (
            json!({"scheduler": {"listen": "0.0.0.0:1"}}),
            "scheduler.listen",
        ),
    ] {
        let file = operator.file("bad.json", &options);
        let install = format!("package install etcd --options={file} --yes");
        operator.refuses(&install, &[expected]).await;
    }

    let [url, token] = ["DCOS_URL", "DCOS_ACS_TOKEN"]
        .map(|name| operator.machine.variable(name).unwrap());
    // The gateway closes the connection behind a request that is too large.
    let client = reqwest::Client::builder().pool_max_idle_per_host(0);
    let client = client.build().unwrap();
    let media_type = |kind: &str| {
        format!("application/vnd.dcos.package.{kind}+json;charset=utf-8;version=v1")
    };
    let (search, answer) = (media_type("search-request"), media_type("search-response"));
    let large = format!("\"{}\"", "x".repeat(2 << 20));
    for (path, sent, accepted, body, expected) in [
        (
            "package/search",
            &*search,
            &*answer,
            "{",
            (400, "JsonParsingError"),
        ),
        (
            "package/search",
            "text/plain",
            &answer,
            "{}",
            (400, "not_valid"),
        ),
        (
            "package/search",
            &search,
            "text/plain",
            "{}",
            (400, "not_valid"),
        ),
        ("package/search", &search, &answer, &large, (413, "")),
        (
            "package/nothing",
            &media_type("nothing-request"),
            &media_type("nothing-response"),
            "{}",
            (404, ""),
        ),
        (
            "package/describe",
            &media_type("describe-request"),
            &media_type("describe-response").replace("v1", "v3"),
            "{}",
            (400, "packageName is missing"),
        ),
    ] {
        let request = client.post(format!("{url}/{path}")).bearer_auth(&token);
        let request = request
            .header("Content-Type", sent)
            .header("Accept", accepted);
        let answer = request.body(body.to_owned()).send().await.unwrap();
        let status = answer.status().as_u16();
        let text = answer.text().await.unwrap();
        assert!(
            (status, true) == (expected.0, text.contains(expected.1)),
            "{path}: {status} {text}"
        );
    }
    for (path, expected) in [
        ("package/resource?url=http://127.0.0.1:1/x", 403),
        ("package/resource?url=file:///etc/passwd", 403),
        ("package-files/..%2Ftoken", 404),
        ("package-files/..%2F../token", 404),
        ("package-files/%2Fetc%2Fpasswd", 404),
        ("service/unknown/v1/plans", 404),
        ("agent/unknown/state", 404),
    ] {
        let answer = client.get(format!("{url}/{path}")).bearer_auth(&token);
        let status = answer.send().await.unwrap().status().as_u16();
        assert_eq!(status, expected, "{path}");
    }
    let without_token = client.get(format!("{url}/mesos/master/state")).send().await;
    assert_eq!(without_token.unwrap().status().as_u16(), 401);
}

/// Nothing is left behind, however often.
#[tokio::test]
async fn installed_and_uninstalled_ten_times() {
    let operator = Operator::new("etcd-dcos-again", &json!({"node": {"count": 1}}));
    operator
        .says(
            "package uninstall etcd --yes",
            &["Uninstalled package [etcd]"],
        )
        .await;
    operator.wait_until_gone().await;
    let options = json!({"service": {"name": "team/etcd"}, "node": {"count": 1}});
    let options = operator.file("one.json", &options);
    let install = format!("package install etcd --options={options} --yes --app");
    for _ in 0..10 {
        operator.says(&install, &[]).await;
        operator.says("package uninstall etcd --yes", &[]).await;
        operator.wait_until_gone().await;
    }
}

#[tokio::test]
async fn a_service_without_its_secret_can_be_uninstalled() {
    let operator = Operator::new("etcd-dcos-secret", &json!({"node": {"count": 1}}));
    operator.says("package uninstall etcd --yes", &[]).await;
    operator.wait_until_gone().await;
    let options = json!({"service": {"service_account": "etcd", "service_account_secret": "missing"}});
    let options = operator.file("secret.json", &options);
    operator
        .says(
            &format!("package install etcd --options={options} --yes --app"),
            &[],
        )
        .await;
    operator.says("package uninstall etcd --yes", &[]).await;
    operator.wait_until_gone().await;
}
