//! TLS with certificates of the scheduler's own authorities: from the start, and switched on
//! while clients write.

mod kinds;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Instant;

use etcd_api::backups::Backup;
use etcd_api::status::ServiceStatus;
use etcd_client::{Certificate, Identity, TlsOptions};
use etcd_tests::command_line::CommandLine;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE, TOKEN};
use etcd_tests::service::{has_its_task_of, is_healthy, member_ids};
use etcd_tests::witness::{PREFIX, Witness, client_urls};
use etcd_tests::{Service, programs};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::backups::wait_for_backup;

/// Of etcd's user `root`.
const PASSWORD: &str = "a-password-of-the-test";

/// What a client shows and trusts.
struct Client {
    directory: PathBuf,
    name: &'static str,
}

impl Client {
    /// A client with a new certificate.
    async fn new(operator: &CommandLine, root: &Path, name: &'static str) -> Self {
        let directory = root.join(name);
        let issue = format!("tls issue --cn {name} --out {}", directory.display());
        operator.succeed(&issue).await.unwrap();
        Client { directory, name }
    }

    fn file(&self, ending: &str) -> PathBuf {
        self.directory.join(format!("{}.{ending}", self.name))
    }

    fn tls(&self) -> TlsOptions {
        let read = |path: PathBuf| fs::read(path).unwrap();
        let authority = Certificate::from_pem(read(self.directory.join("ca.crt")));
        let identity = Identity::from_pem(read(self.file("crt")), read(self.file("key")));
        TlsOptions::new()
            .ca_certificate(authority)
            .identity(identity)
    }

    async fn put(&self, urls: &[String], value: &str) -> Output {
        etcdctl(urls, &self.flags(), &["put", "a", value]).await
    }

    fn flags(&self) -> Vec<String> {
        let authority = self.directory.join("ca.crt");
        let files = [
            ("--cacert", authority),
            ("--cert", self.file("crt")),
            ("--key", self.file("key")),
        ];
        let flags = files.map(|(flag, file)| format!("{flag}={}", file.display()));
        flags.to_vec()
    }
}

pub(super) async fn etcdctl(urls: &[String], tls: &[String], words: &[&str]) -> Output {
    let mut command = Command::new(programs::etcd_directory().unwrap().join("etcdctl"));
    command.env("ETCDCTL_API", "3").args(tls).args(words);
    command.args(["--command-timeout", "10s", "--endpoints", &urls.join(",")]);
    command.output().await.unwrap()
}

#[track_caller]
fn assert_refused(output: &Output, why: &str) {
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && error.contains(why), "{error}");
}

/// Waits until a command says this.
async fn wait_for(operator: &CommandLine, words: &str, wanted: &str) {
    let started = Instant::now();
    loop {
        let said = operator.succeed(words).await.unwrap();
        if said.contains(wanted) {
            return;
        }
        assert!(started.elapsed() < PATIENCE, "no `{wanted}` in: {said}");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// No certificate, a client with one, another authority: all of it with members that are
/// replaced and updated. Then the authorities are exchanged while clients write.
#[tokio::test]
async fn members_and_clients_have_certificates() {
    let mut service = Service::on_agents(4).await.unwrap();
    service.set_option("etcd", "tls_enabled", json!(true));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let urls = client_urls(&before);
    assert!(urls.len() == 3 && urls.iter().all(|url| url.starts_with("https:")));
    let operator = service.command_line().unwrap();
    let root = service.root().to_owned();

    let (options, password) = (root.join("update.json"), root.join("password"));
    fs::write(&password, format!("{PASSWORD}\n")).unwrap();
    let users = json!({"client_cert_auth": true, "auth_enabled": true, "root_password": password});
    fs::write(&options, json!({"etcd": users}).to_string()).unwrap();
    let start = format!("update start --options {}", options.display());
    operator.succeed(&start).await.unwrap();
    let restarted = |status: &ServiceStatus| {
        let mut pods = status.pods.iter();
        is_healthy(status) && !pods.any(|pod| has_its_task_of(&before, pod))
    };
    let now = service
        .wait_for("clients need certificates", restarted)
        .await
        .unwrap();
    let urls = client_urls(&now);
    // A name that is no user of etcd has no rights.
    let app = Client::new(&operator, &root, "app").await;
    wait_for(&operator, "events", "authentication is enabled").await;
    assert_refused(&app.put(&urls, "0").await, "permission denied");
    let by_password = [format!("--user=root:{PASSWORD}")];
    let flags = [app.flags(), by_password.to_vec()].concat();
    let written = etcdctl(&urls, &flags, &["put", "a", "0"]).await;
    assert!(written.status.success(), "{written:?}");
    let admin = Client::new(&operator, &root, "root").await;
    let written = admin.put(&urls, "1").await;
    assert!(written.status.success(), "{written:?}");

    speaks_json(&operator, &root, &urls[0]).await;
    // Another text in the same file.
    let next = format!("{PASSWORD}-2");
    fs::write(&password, &next).unwrap();
    let flags = [app.flags(), vec![format!("--user=root:{next}")]].concat();
    let started = Instant::now();
    while !etcdctl(&urls, &flags, &["get", "a"]).await.status.success() {
        assert!(started.elapsed() < PATIENCE, "the new password is refused");
        tokio::time::sleep(LOOK_AGAIN).await;
    }

    // What operators do works with users, too.
    let (code, body) = service.post("/v1/pod/etcd-2/replace").await.unwrap();
    assert_eq!(code.as_u16(), 200, "{body}");
    let old = member_ids(&now);
    let replaced = |status: &ServiceStatus| {
        is_healthy(status) && status.pods.len() == 3 && member_ids(status)[2] != old[2]
    };
    let now = service
        .wait_for("etcd-2 is another member", replaced)
        .await
        .unwrap();
    let urls = client_urls(&now);
    let save = format!("snapshot save {}", root.join("etcd.db").display());
    operator.succeed(&save).await.unwrap();
    let backup = operator.succeed("backup create --json").await.unwrap();
    let backup: Backup = serde_json::from_str(&backup).unwrap();
    let is_verified = |it: &Backup| it.verified.is_some();
    let backup = wait_for_backup(&service, &backup.id, is_verified).await;
    assert_eq!(backup.verified.unwrap().error, None);

    let authority = format!("--cacert={}", app.directory.join("ca.crt").display());
    let without = etcdctl(&urls, &[authority], &["put", "a", "2"]).await;
    assert_refused(&without, "deadline exceeded");
    let stranger = etcdctl(&urls, &[], &["put", "a", "2"]).await;
    assert_refused(&stranger, "deadline exceeded");

    // A scheduler that starts again has the same authorities.
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let witness = Witness::start_at(urls.clone(), Some(admin.tls()))
        .await
        .unwrap();
    operator.succeed("plan start rotate-ca").await.unwrap();
    wait_for(&operator, "plan status rotate-ca", "plan resume rotate-ca").await;
    fs::rename(&admin.directory, root.join("before")).unwrap();
    let renewed = Client::new(&operator, &root, "root").await;
    witness.members_are_at(urls.clone(), Some(renewed.tls()));
    operator.succeed("plan resume rotate-ca").await.unwrap();
    operator
        .succeed("plan watch rotate-ca --for 300")
        .await
        .unwrap();
    let testimony = witness.finish().await.unwrap();
    println!("{}", testimony.summary());
    testimony.check().unwrap();
    assert_eq!(testimony.failed_twice(), 0, "requests failed twice");
    assert_refused(&app.put(&urls, "3").await, "deadline exceeded");
    assert!(renewed.put(&urls, "4").await.status.success());
    let table = operator.succeed("tls status").await.unwrap();
    assert_eq!(table.matches("89 days").count(), 6, "{table}");
    let trusted = operator.succeed("tls authority").await.unwrap();
    let given = fs::read_to_string(renewed.directory.join("ca.crt")).unwrap();
    assert!(given.contains(trusted.trim()) && given.len() > trusted.len());
    assert_no_secrets(&service).await;
    let key = root.join("scheduler/certificate-authorities.key");
    let saved = root.join("saved");
    let save = format!(
        "tls export-ca --key-file {} --out {}",
        key.display(),
        saved.display()
    );
    operator.succeed(&save).await.unwrap();
    let second = fs::read_to_string(saved.join("clients-2.crt")).unwrap();
    assert_eq!(second.trim(), trusted.trim());
}

/// etcd's JSON gateway knows users only by password, and refuses certificates with their names.
async fn speaks_json(operator: &CommandLine, root: &Path, url: &str) {
    let out = root.join("gateway");
    let issue = format!(
        "tls issue --cn gateway --json-gateway --out {}",
        out.display()
    );
    operator.succeed(&issue).await.unwrap();
    let read = |name: &str| fs::read_to_string(out.join(name)).unwrap();
    let identity = read("gateway.crt") + &read("gateway.key");
    let authority = reqwest::Certificate::from_pem(read("ca.crt").as_bytes()).unwrap();
    let client = reqwest::Client::builder()
        .tls_certs_only([authority])
        .identity(reqwest::Identity::from_pem(identity.as_bytes()).unwrap())
        .build()
        .unwrap();
    let ask = async |path: &str, token: &str, body: Value| -> Value {
        let request = client
            .post(format!("{url}/v3/{path}"))
            .body(body.to_string());
        let answer = request.header("Authorization", token).send().await.unwrap();
        let text = answer.text().await.unwrap();
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("{path}: {text}"))
    };
    let root = json!({"name": "root", "password": PASSWORD});
    let login = ask("auth/authenticate", "", root).await;
    let token = login["token"].as_str().unwrap();
    let found = ask("kv/range", token, json!({"key": "YQ=="})).await;
    assert_eq!(found["kvs"][0]["value"], "MQ==", "{found}");
}

/// A running cluster gets TLS while clients write and the scheduler crashes, and no write is
/// lost.
#[tokio::test]
async fn tls_is_switched_on_under_clients() {
    let mut service = Service::on_agents(3).await.unwrap();
    service.start_scheduler(None).unwrap();
    let plain = client_urls(&service.wait_until_healthy().await.unwrap());
    let operator = service.command_line().unwrap();
    let witness = Witness::start_at(plain.clone(), None).await.unwrap();
    let options = service.root().join("tls.json");
    fs::write(&options, r#"{"etcd": {"tls_enabled": true}}"#).unwrap();
    let start = format!("update start --options {}", options.display());
    operator.succeed(&start).await.unwrap();
    // The next member is down each time, and etcd has its new URL or not.
    for failpoint in ["before-change-peer-url", "after-change-peer-url"] {
        service.crash_at(failpoint).await.unwrap();
    }
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    wait_for(
        &operator,
        "plan status switch-tls",
        "plan resume switch-tls",
    )
    .await;
    let both = service.wait_until_healthy().await.unwrap();
    witness.finish().await.unwrap().check().unwrap();
    let app = Client::new(&operator, service.root(), "app").await;
    let secure = client_urls(&both);
    assert!(app.put(&secure, "1").await.status.success());
    assert!(
        etcdctl(&plain, &[], &["put", "a", "2"])
            .await
            .status
            .success()
    );
    operator.succeed("plan resume switch-tls").await.unwrap();
    wait_for(
        &operator,
        "plan status switch-tls",
        "switch-tls (serial strategy) (COMPLETE)",
    )
    .await;
    assert!(app.put(&secure, "3").await.status.success());
    let refused = etcdctl(&plain, &[], &["put", "a", "4"]).await;
    assert_refused(&refused, "deadline exceeded");

    // And back. A witness begins without keys.
    let clean = etcdctl(&secure, &app.flags(), &["del", "--prefix", PREFIX]).await;
    assert!(clean.status.success(), "{clean:?}");
    let witness = Witness::start_at(secure, Some(app.tls())).await.unwrap();
    fs::write(&options, r#"{"etcd": {"tls_enabled": false}}"#).unwrap();
    operator.succeed(&start).await.unwrap();
    service.crash_at("before-change-peer-url").await.unwrap();
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    wait_for(
        &operator,
        "plan status switch-tls",
        "plan resume switch-tls",
    )
    .await;
    witness.finish().await.unwrap().check().unwrap();
    operator.succeed("plan resume switch-tls").await.unwrap();
    wait_for(
        &operator,
        "plan status switch-tls",
        "switch-tls (serial strategy) (COMPLETE)",
    )
    .await;
    let written = etcdctl(&plain, &[], &["put", "a", "5"]).await;
    assert!(written.status.success(), "{written:?}");
}

/// What a service says about itself and its tasks.
const ANSWERS: [&str; 9] = [
    "/v1/status",
    "/v1/diagnostic",
    "/v1/configurations/target",
    "/v1/configurations/target/options",
    "/v1/plans/deploy",
    "/v1/pod/etcd-0/info",
    "/v1/pod/etcd-0/logs",
    "/v1/events",
    "/v1/tls",
];

/// Programs are large, and the same in each sandbox.
const PROGRAMS: [&str; 4] = ["etcd", "etcdctl", "etcdutl", "etcd-executor"];

/// Files of operators and their clients, and the key with which the scheduler calls etcd.
const SECRET_FILES: [&str; 7] = [
    "tokens",
    "password",
    "app.key",
    "gateway.key",
    "root.key",
    "etcd-client.key",
    // It encrypts the authorities in the store.
    "certificate-authorities.key",
];

/// Looks for private keys, the password and the token in answers of the API and in all files:
/// state, logs, sandboxes, and what Mesos keeps of tasks. Members' private keys are in memory,
/// those of the authorities are encrypted.
async fn assert_no_secrets(service: &Service) {
    let answers = service.root().join("answers");
    fs::create_dir(&answers).unwrap();
    for path in ANSWERS {
        let (code, body) = service.get(path).await.unwrap();
        assert!(code.is_success(), "{path}: {code} {body}");
        fs::write(answers.join(path.replace('/', "-")), body).unwrap();
    }
    // In JSON, a backslash follows the first line of a key.
    let secrets = format!(r"PRIVATE KEY-----($|\\)|{PASSWORD}|{TOKEN}");
    let search = Command::new("grep")
        .env("LC_ALL", "C")
        .args(["-rlsE", &secrets])
        .args(PROGRAMS.map(|program| format!("--exclude={program}")))
        .arg(service.root())
        .output()
        .await
        .unwrap();
    let found = String::from_utf8(search.stdout).unwrap();
    let is_named = |file: &str, name: &str| file.ends_with(&format!("/{name}"));
    let (known, others): (Vec<&str>, Vec<&str>) = found
        .lines()
        .partition(|file| SECRET_FILES.iter().any(|name| is_named(file, name)));
    assert!(others.is_empty(), "secrets are in {others:?}");
    // These are always there, so the search works.
    for name in ["tokens", "etcd-client.key"] {
        let is_found = known.iter().any(|file| is_named(file, name));
        assert!(is_found, "{name} is not in {known:?}");
    }
}

/// The authorities are lost with the state store. `status` names the way out.
#[tokio::test]
async fn members_come_back_without_the_state_store() {
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("etcd", "tls_enabled", json!(true));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let operator = service.command_line().unwrap();
    let client = Client::new(&operator, service.root(), "before").await;
    assert!(
        client
            .put(&client_urls(&before), "kept")
            .await
            .status
            .success()
    );

    crate::adoption::lose_state(&mut service);
    let value = before.framework_id.clone().unwrap();
    let names_it = |status: &ServiceStatus| {
        status
            .waiting
            .as_ref()
            .is_some_and(|it| it.text.contains(&format!("frameworkId={value}")))
    };
    service
        .wait_for("the teardown is named", names_it)
        .await
        .unwrap();
    let wrong = operator.run("tls authority").await.unwrap();
    assert_ne!(wrong.code, 0, "no member has this authority: {wrong:?}");
    let master = service.cluster.master_address().to_string();
    let mesos = OperatorClient::new(master.parse().unwrap(), &Access::default()).unwrap();
    mesos.teardown(v1::FrameworkId { value }).await.unwrap();

    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    let client = Client::new(&operator, service.root(), "after").await;
    let read = etcdctl(&client_urls(&after), &client.flags(), &["get", "a"]).await;
    assert_eq!(String::from_utf8_lossy(&read.stdout), "a\nkept\n");
}
