//! Tests that values, passwords and tokens do not leak into logs or diagnostics, and that `doctor`
//! reports a member's certificate that could act as an etcd user.

use std::fs;
use std::path::PathBuf;

use etcd_tests::scheduler::TOKEN;
use etcd_tests::{Service, programs, tls};
use serde_json::json;
use zip::ZipArchive;

use crate::shell::Shell;

const VALUE: &str = "sentinel-value";
const PASSWORD: &str = "sentinel-password";

/// Starts one member with authentication, and returns a shell whose `etcdctl` is authenticated as
/// root.
async fn start(configure: impl FnOnce(&mut Service)) -> (Service, Shell) {
    let mut service = Service::on_agents(1).await.unwrap();
    tls::switch_on(&mut service);
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "auth_enabled", json!(true));
    configure(&mut service);
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let url = status.pods[0].client_url.as_ref().unwrap();
    let variables = format!(
        "export ETCDCTL_{{ENDPOINTS={url},CACERT=ca.crt,CERT=root.crt,KEY=root.key,DIAL_TIMEOUT=30s}}"
    );
    let shell = Shell::for_service(&service, &variables);
    shell.run("dcos-etcd tls issue --cn root --out .");
    shell.wait_for("etcdctl auth status", |status| status.contains("true"));
    (service, shell)
}

async fn nothing_leaks(etcd_version: &str) {
    let (service, shell) = start(|service| {
        let password = service.root().join("root-password");
        fs::write(&password, format!("{PASSWORD}-of-root")).unwrap();
        service.set_option("etcd", "root_password", json!(password));
        service.set_option("etcd", "extra_flags", json!(["--log-level=debug"]));
        service.set_option("service", "log_level", json!("ALL"));
        service.set_option("backup", "continuous", json!(true));
        service.set_option(
            "scheduler",
            "etcd_dir",
            json!(programs::etcd_of(etcd_version).unwrap().dir),
        );
    })
    .await;
    let gateway = "curl -sS --cacert ca.crt --cert gateway.crt --key gateway.key";
    let auth_token = shell.run(&format!(
        r#"etcdctl user add app:{PASSWORD} >&2; etcdctl user grant-role app root >&2
        etcdctl --user app:{PASSWORD} put /key {VALUE} >&2; etcdctl put /private-name/x y >&2
        printf 'value("/key") = "{VALUE}"\n\nput /txn {VALUE}\n\n\n' | etcdctl txn >&2
        ! etcdctl --user app:{PASSWORD}-wrong get /key
        dcos-etcd tls issue --cn gateway --json-gateway --out . >&2
        {gateway} $ETCDCTL_ENDPOINTS/v3/auth/authenticate -d '{{"name": "app", "password": "{PASSWORD}"}}' | jq -j .token"#
    ));
    assert!(auth_token.len() > 16, "{auth_token}");
    // Send this request twice. The second time, a password change has revoked its token, and etcd
    // logs a revoked token at any log level.
    let range = format!(
        r#"{gateway} -H 'Authorization: {auth_token}' $ETCDCTL_ENDPOINTS/v3/kv/range -d '{{"key": "L2tleQ=="}}'"#
    );
    let encoded_value = shell.run(&format!("printf {VALUE} | base64 | cut -c 1-16"));
    assert!(shell.run(&range).contains(encoded_value.trim()));
    shell.run(&format!(
        "echo {PASSWORD}-2 | etcdctl user passwd app --interactive=false; {range}"
    ));
    shell.run("dcos-etcd backup create; ! ETCDFW_TOKEN=sentinel-token-that-is-wrong dcos-etcd status");

    shell.run(&format!(
        "mkdir seen; cd seen; dcos-etcd diagnostic all.zip; dcos-etcd events --json >events
        dcos-etcd logs etcd-0 --lines 5000 >log; grep -q debug log
        for page in '' 'pod?name=etcd-0' events backups usage options; do
            curl -fsS -H 'Authorization: Bearer {TOKEN}' $ETCDFW_URL/page/$page >>pages
        done"
    ));
    let output_dir = PathBuf::from(shell.run("cd seen; pwd").trim());
    let archive = fs::File::open(output_dir.join("all.zip")).unwrap();
    ZipArchive::new(archive)
        .unwrap()
        .extract(output_dir)
        .unwrap();
    shell.run("grep -r private-name seen/etcd-diagnostic && exit 1; [ $? = 1 ]");
    let hex_value = shell.run(&format!("printf {VALUE} | od -An -tx1 | tr -d ' '"));
    let (auth_token, _) = auth_token.split_once('.').unwrap();
    let patterns = [
        "sentinel",
        TOKEN,
        auth_token,
        encoded_value.trim(),
        hex_value.trim(),
        "$2a$",
    ];
    // The search skips etcd's data, because `grep -r` does not follow the sandbox's symlink to the
    // volume.
    let found = shell.run(&format!(
        "grep -rIF -e '{}' seen '{}' ../mesos-agent-1/work/slaves >found || [ $? = 1 ]; cut -c 1-900 found",
        patterns.join("' -e '"),
        service.scheduler_log().display()
    ));
    assert_eq!(found, "");
}

#[tokio::test]
async fn no_value_password_or_token_is_shown_with_etcd_3_5() {
    nothing_leaks("3.5").await;
}

#[tokio::test]
async fn no_value_password_or_token_is_shown_with_etcd_3_6() {
    nothing_leaks("3.6").await;
}

#[tokio::test]
async fn no_value_password_or_token_is_shown_with_etcd_3_7() {
    nothing_leaks("3.7").await;
}

#[tokio::test]
async fn a_user_with_the_name_of_a_members_certificate_is_reported() {
    let (_service, shell) = start(|service| {
        let address = service.cluster.agents()[0]
            .config()
            .address
            .ip()
            .to_string();
        let mut params = rcgen::CertificateParams::new([
            address,
            "localhost".to_owned(),
            "127.0.0.1".to_owned(),
        ])
        .unwrap();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "app");
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params
            .signed_by(&key, &tls::authority().unwrap().1)
            .unwrap();
        for (option, text) in [
            ("tls_certificate", certificate.pem()),
            ("tls_key", key.serialize_pem()),
        ] {
            let file = service.root().join(option);
            fs::write(&file, text).unwrap();
            service.set_option("etcd", option, json!(file));
        }
    })
    .await;
    let is_reported = |report: &str| report.contains("member_names_user");
    assert!(!is_reported(
        &shell.wait_for("dcos-etcd doctor --json", |report| !report.is_empty())
    ));
    shell.run("etcdctl user add app --no-password");
    shell.wait_for("dcos-etcd doctor --json", is_reported);
}
