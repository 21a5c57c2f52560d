//! One service with each kind of certificates. It grows, its etcd crashes, a member is replaced,
//! and all members get another etcd.

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use etcd_api::status::{PodStatus, ServiceStatus};
use etcd_api::tls::TlsStatus;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::{is_healthy, member_ids};
use etcd_tests::witness::{Witness, client_urls};
use etcd_tests::{Service, dcos_enterprise, programs, tls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair,
};
use rustix::process::Signal;
use serde_json::json;

use super::{assert_no_secrets, etcdctl};
use crate::etcd_versions::all_run;
use crate::hidden_faults::wait_for_advice;

#[tokio::test]
async fn the_scheduler_signs() {
    let mut service = Service::on_agents(4).await.unwrap();
    lives(&mut service).await;
}

#[tokio::test]
async fn members_sign_their_own() {
    let mut service = Service::on_agents(4).await.unwrap();
    service.set_option("etcd", "use_auto_tls", json!(true));
    lives(&mut service).await;
}

/// Every certificate is renewed several times meanwhile.
#[tokio::test]
async fn the_authority_of_dcos_signs() {
    let mut service = Service::on_agents(4).await.unwrap();
    let valid_for = Duration::from_secs(45);
    let account = dcos_enterprise::start(valid_for).await.unwrap();
    service.set_variable("DCOS_SERVICE_ACCOUNT_CREDENTIAL", account);
    service.set_option("service", "service_account_secret", json!("etcd/account"));
    service.set_option("etcd", "client_cert_auth", json!(true));
    let status = lives(&mut service).await;

    // Everyone on DC/OS has certificates of the same authority.
    let (hour, now) = (Duration::from_secs(3600), SystemTime::now());
    let (_, ours) = tls::authority().unwrap();
    let theirs = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
    let strangers = [
        ("signed by unknown authority", &theirs, "etcd", now + hour),
        (
            "client certificate authentication failed",
            &ours,
            "another-service",
            now + hour,
        ),
        ("certificate has expired", &ours, "etcd", now - hour),
    ];
    let strangers = strangers.map(|(why, authority, name, expires)| {
        (why, client(Some(identity(authority, name, expires))))
    });
    let member = identity(&ours, "etcd", now + hour);
    let port = format!("https://{}:2380/version", address(&status.pods[0]));
    for _ in 0..3 {
        are_refused(&strangers, &port).await;
    }
    are_renewed_under_clients(&status, &member).await;
    // Some reasons have the time.
    are_refused(&strangers, &port).await;
    let nobody = [("provide a certificate", client(None))];
    are_refused(&nobody, &port).await;

    let agent = service.agent_of(&status, "etcd-0").unwrap();
    let executor = service.process_on("etcd-executor", agent).unwrap();
    let log = format!("/proc/{}/cwd/stderr", executor.as_raw_nonzero());
    let told = |why: &str| {
        let log = fs::read_to_string(&log).unwrap();
        let refusals = log.lines().filter(|line| {
            line.contains("rejected connection")
                && line.contains(r#""remote-addr":"127.0.0.1:"#)
                && line.contains(why)
        });
        refusals.count()
    };
    // The last refusal is in the log after all others.
    let started = Instant::now();
    while told(nobody[0].0) == 0 {
        assert!(started.elapsed() < PATIENCE, "no refusal is in the log");
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    for (why, _) in &strangers {
        assert_eq!(told(why), 1, "how often the log says {why:?}");
    }
    assert_no_secrets(&service).await;
}

fn address(pod: &PodStatus) -> &str {
    pod.address.as_deref().unwrap()
}

/// A certificate that has this name and expires then.
fn identity(
    authority: &Issuer<'_, KeyPair>,
    name: &str,
    expires: SystemTime,
) -> reqwest::Identity {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.not_after = expires.into();
    let certificate = params.signed_by(&key, authority).unwrap().pem();
    let both = certificate + &key.serialize_pem();
    reqwest::Identity::from_pem(both.as_bytes()).unwrap()
}

/// Makes a new connection for each request.
fn client(identity: Option<reqwest::Identity>) -> reqwest::Client {
    let (authority, _) = tls::authority().unwrap();
    let authority = reqwest::Certificate::from_pem(authority.as_bytes()).unwrap();
    let mut client = reqwest::Client::builder()
        .tls_certs_only([authority])
        .tls_info(true)
        // The port for peers offers HTTP/2, and does not speak it.
        .http1_only()
        .timeout(Duration::from_secs(10))
        .pool_max_idle_per_host(0);
    if let Some(identity) = identity {
        client = client.identity(identity);
    }
    client.build().unwrap()
}

async fn are_refused(strangers: &[(&str, reqwest::Client)], url: &str) {
    for (why, stranger) in strangers {
        let answer = stranger.get(url).send().await;
        assert!(answer.is_err(), "{why}: {answer:?}");
    }
}

/// Clients write until all ports have other certificates. No request fails twice, whether its
/// connection is old or new.
async fn are_renewed_under_clients(status: &ServiceStatus, member: &reqwest::Identity) {
    let witness = Witness::start(status).await.unwrap();
    let ports = status.pods.iter().flat_map(|pod| {
        [2379, 2380].map(|port| format!("https://{}:{port}/version", address(pod)))
    });
    let mut before = Vec::new();
    for port in ports {
        before.push((certificate_of(&port, member).await, port));
    }
    let started = Instant::now();
    for (certificate, port) in before {
        while certificate_of(&port, member).await == certificate {
            assert!(
                started.elapsed() < PATIENCE,
                "{port} still has its old certificate"
            );
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    let testimony = witness.finish().await.unwrap();
    println!("{}", testimony.summary());
    testimony.check().unwrap();
    assert_eq!(testimony.failed_twice(), 0, "requests failed twice");
}

/// What a port shows to a member. A client that resumes a session gets no new certificate.
async fn certificate_of(url: &str, member: &reqwest::Identity) -> Vec<u8> {
    let ask = async || client(Some(member.clone())).get(url).send().await;
    let answer = match ask().await {
        Ok(answer) => answer,
        Err(_) => ask().await.unwrap(),
    };
    let tls = answer.extensions().get::<reqwest::tls::TlsInfo>();
    tls.unwrap().peer_certificate().unwrap().to_vec()
}

/// An authority, and its certificate.
fn authority(
    name: &str,
    signed_by: Option<&Issuer<'_, KeyPair>>,
) -> (String, Issuer<'static, KeyPair>) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let signed = match signed_by {
        Some(issuer) => params.signed_by(&key, issuer).unwrap(),
        None => params.self_signed(&key).unwrap(),
    };
    (signed.pem(), Issuer::new(params, key))
}

/// A company's root has signed the authorities of two teams. Whoever has a certificate of the other
/// one is no client here, whatever the name in it.
#[tokio::test]
async fn operators_bring_certificates() {
    let mut service = Service::on_agents(4).await.unwrap();
    let (root, root_issuer) = authority("root", None);
    let (team, issuer) = authority("team", Some(&root_issuer));
    let (other, other_issuer) = authority("other", Some(&root_issuer));
    let key = KeyPair::generate().unwrap();
    let agents = service.cluster.agents().iter();
    let addresses = agents.map(|agent| agent.config().address.ip().to_string());
    let member = CertificateParams::new(addresses.collect::<Vec<String>>()).unwrap();
    let signed = member.signed_by(&key, &issuer).unwrap().pem();
    let files = [
        ("tls_ca_certificate", format!("{team}{root}")),
        ("tls_certificate", signed + &team),
        ("tls_key", key.serialize_pem()),
    ];
    for (option, text) in files {
        let file = service.root().join(option);
        fs::write(&file, text).unwrap();
        service.set_option("etcd", option, json!(file));
    }
    service.set_option("etcd", "client_cert_auth", json!(true));
    let status = lives(&mut service).await;

    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "root");
    let signed = params.signed_by(&key, &other_issuer).unwrap().pem();
    let identity = signed + &other + &key.serialize_pem();
    let stranger = reqwest::Client::builder()
        .tls_certs_only([reqwest::Certificate::from_pem(root.as_bytes()).unwrap()])
        .identity(reqwest::Identity::from_pem(identity.as_bytes()).unwrap())
        .pool_max_idle_per_host(0)
        .build()
        .unwrap();
    let url = format!("https://{}:2379/version", address(&status.pods[0]));
    let strangers = [("another team", stranger)];
    are_refused(&strangers, &url).await;
    let operator = service.command_line().unwrap();
    operator.succeed("plan start rotate-ca").await.unwrap();
    super::wait_for(&operator, "plan status rotate-ca", "plan resume rotate-ca").await;
    operator.succeed("plan resume rotate-ca").await.unwrap();
    let watched = operator.succeed("plan watch rotate-ca --for 300").await;
    watched.unwrap();
    are_refused(&strangers, &url).await;
    uses(&service, &status, &["get", "a"]).await;

    // The certificate is renewed by a CA that the scheduler does not know yet.
    let (new_root, new_issuer) = authority("new", None);
    let file = |option: &str| service.root().join(option);
    let key = KeyPair::from_pem(&fs::read_to_string(file("tls_key")).unwrap()).unwrap();
    let (renewed, trusted) = (
        member.signed_by(&key, &new_issuer).unwrap(),
        file("tls_ca_certificate"),
    );
    fs::write(file("tls_certificate"), renewed.pem()).unwrap();
    // It is given only while the executors see their members serve.
    wait_for_advice(&mut service, "add their CA to etcd.tls_ca_certificate").await;
    fs::write(trusted, format!("{team}{root}{new_root}")).unwrap();
    service.wait_until_healthy().await.unwrap();
}

async fn lives(service: &mut Service) -> ServiceStatus {
    let [old, new] = ["3.5", "3.6"].map(|it| programs::etcd_of(it).unwrap());
    service.set_option("etcd", "tls_enabled", json!(true));
    service.set_option("node", "count", json!(1));
    service.set_option("scheduler", "etcd_dir", json!(old.dir));
    service.start_scheduler(None).unwrap();
    let first = service.wait_until_healthy().await.unwrap();
    uses(service, &first, &["put", "a", "from the beginning"]).await;

    let operator = service.command_line().unwrap();
    let options = service.root().join("update.json");
    fs::write(&options, r#"{"node": {"count": 3}}"#).unwrap();
    let start = format!("update start --options {}", options.display());
    operator.succeed(&start).await.unwrap();
    let has_grown = |status: &ServiceStatus| is_healthy(status) && status.pods.len() == 3;
    let grown = service.wait_for("three voters", has_grown).await.unwrap();

    let agent = service.agent_of(&grown, "etcd-0").unwrap();
    let crashed = service.process_on("etcd", agent).unwrap();
    service.signal(crashed, Signal::KILL).unwrap();
    // Its status may be as before in less than 2 s.
    super::wait_for(&operator, "events --pod etcd-0", "crash 1 in a row").await;
    service.wait_for("etcd-0 is back", has_grown).await.unwrap();

    operator.succeed("pod replace etcd-1").await.unwrap();
    let before = member_ids(&grown);
    let is_replaced =
        |status: &ServiceStatus| has_grown(status) && member_ids(status)[1] != before[1];
    service
        .wait_for("etcd-1 is another member", is_replaced)
        .await
        .unwrap();

    service.kill_scheduler().unwrap();
    service.set_option("scheduler", "etcd_dir", json!(new.dir));
    service.start_scheduler(None).unwrap();
    let is_new = |status: &ServiceStatus| all_run(status, &new.version);
    let last = service
        .wait_for("all run another etcd", is_new)
        .await
        .unwrap();
    assert_eq!(last.pods.len(), 3);
    let found = uses(service, &last, &["get", "a", "--print-value-only"]).await;
    assert_eq!(found.trim(), "from the beginning");
    last
}

/// What `etcdctl` says with the authority that the service tells, and with a certificate if
/// clients need one.
async fn uses(service: &Service, status: &ServiceStatus, words: &[&str]) -> String {
    let urls = client_urls(status);
    assert!(
        urls.iter().all(|url| url.starts_with("https://")),
        "{urls:?}"
    );
    let operator = service.command_line().unwrap();
    let authority = operator.succeed("tls authority").await.unwrap();
    let file = service.root().join("authority.crt");
    fs::write(&file, authority).unwrap();
    let mut flags = vec![format!("--cacert={}", file.display())];
    let (_, answer) = service.get("/v1/tls").await.unwrap();
    let needs: TlsStatus = serde_json::from_str(&answer).unwrap();
    if needs.clients_need_certificates {
        let directory = service.root().join("client");
        let _ = fs::remove_dir_all(&directory);
        let out = directory.display();
        let issue = format!("tls issue --cn root --out {out}");
        operator.succeed(&issue).await.unwrap();
        flags.push(format!("--cert={out}/root.crt"));
        flags.push(format!("--key={out}/root.key"));
    }
    let output = etcdctl(&urls, &flags, words).await;
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}
