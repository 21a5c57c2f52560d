//! Who gets which certificate, and how the authorities are kept.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_launch::certificates::CertificateRequest;
use etcd_launch::{PodGeneration, SlotName};
use etcd_planner::Timestamp;
use etcd_planner::model::state::{Rotation, RotationStage};
use rcgen::{CertificateSigningRequestParams, DnType, DnValue};
use serde_json::{Value, json};

use super::*;
use crate::adapters::credential_file::Fingerprint;
use crate::adapters::store::StandbyReport;
use crate::samples;
use crate::state::clock;

fn certificates(directory: &Path, change: impl FnOnce(&mut Options)) -> Certificates {
    let mut options = Options::default();
    options.scheduler.state_dir = directory.to_owned();
    change(&mut options);
    Certificates::with_secrets(
        Arc::new(Store::open(directory).unwrap()),
        &options,
        None,
        Default::default(),
    )
}

fn open(
    directory: &Path,
    change: impl FnOnce(&mut Options),
) -> Result<Certificates, CertificateError> {
    let certificates = certificates(directory, change);
    certificates.open(&Numbers::default())?;
    Ok(certificates)
}

fn rotating(number: u32, stage: RotationStage) -> Numbers {
    Numbers {
        number,
        rotation: Some(Rotation {
            by: "alice".into(),
            since: Timestamp(0),
            stage,
        }),
    }
}

fn key_request() -> String {
    authorities::request(&KeyPair::generate().unwrap()).unwrap()
}

#[test]
fn authorities_are_kept_and_need_their_key() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let key = directory.join("key");
    let with_key =
        |options: &mut Options| options.scheduler.ca_key_file = Some(key.clone());
    let trusted = |it: &Certificates| it.for_clients(&Numbers::default()).unwrap();
    fs::write(&key, "short").unwrap();
    assert!(matches!(
        open(directory, with_key),
        Err(CertificateError::ShortKey(_))
    ));
    fs::write(&key, "0123456789abcdef0123456789abcdef\n").unwrap();
    let first = trusted(&open(directory, with_key).unwrap());
    assert_eq!(trusted(&open(directory, with_key).unwrap()), first);
    let stored = Store::open(directory)
        .unwrap()
        .authorities()
        .unwrap()
        .unwrap();
    assert!(!stored.contains("PRIVATE KEY"));

    // A new key could not decrypt them, so none is made.
    let without = open(directory, |_| {});
    assert!(matches!(without, Err(CertificateError::File { .. })));
    fs::write(&key, "fedcba9876543210fedcba9876543210\n").unwrap();
    let closed = certificates(directory, with_key);
    let opened = closed.open(&Numbers::default());
    assert!(matches!(opened, Err(CertificateError::OtherKey)));
    let said = closed.for_clients(&Numbers::default()).unwrap_err();
    assert!(said.to_string().contains("does not decrypt"), "{said}");
    fs::write(&key, "0123456789abcdef0123456789abcdef\n").unwrap();
    closed.open(&Numbers::default()).unwrap();
    assert_eq!((trusted(&closed), closed.failure()), (first, None));
}

#[test]
fn a_key_is_made_if_an_operator_gives_none() {
    let directory = tempfile::tempdir().unwrap();
    let trusted = |it: Certificates| it.for_clients(&Numbers::default()).unwrap();
    let first = trusted(open(directory.path(), |_| {}).unwrap());
    assert_eq!(trusted(open(directory.path(), |_| {}).unwrap()), first);
}

#[test]
fn an_operators_authority_signs_for_clients() {
    let directory = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    let path = |file: &str| directory.path().join(file).display().to_string();
    let [certificate, key] = ["ca.crt", "ca.key"].map(path);
    let own = authorities::create("our company").unwrap();
    fs::write(&certificate, &own.certificate).unwrap();
    fs::write(&key, &own.key).unwrap();
    let given = |key: String| {
        let certificate = certificate.clone();
        move |options: &mut Options| {
            options.etcd.tls_ca_certificate = Some(certificate);
            options.etcd.tls_ca_key = Some(key);
        }
    };
    let other_key = path("other.key");
    fs::write(&other_key, authorities::create("other").unwrap().key).unwrap();
    for wrong in [certificate.clone(), other_key] {
        let wrong = open(other.path(), given(wrong));
        assert!(matches!(wrong, Err(CertificateError::OwnAuthority(_))));
    }
    // Everybody gets the certificate, and nobody the key beside it.
    fs::write(&certificate, own.certificate.clone() + &own.key).unwrap();
    let opened = open(other.path(), given(key)).unwrap();
    let trusted = opened.for_clients(&Numbers::default()).unwrap();
    assert_eq!(trusted, own.certificate);
}

/// A company's root, and the authority of a team below it, with its key.
fn root_and_team() -> (String, String, String) {
    let root = authorities::create("root").unwrap();
    let key = KeyPair::from_pem(&root.key).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&root.certificate, key).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut team = rcgen::CertificateParams::default();
    team.distinguished_name
        .push(rcgen::DnType::CommonName, "team");
    team.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    let team = team.signed_by(&key, &issuer).unwrap().pem();
    (root.certificate, team, key.serialize_pem())
}

/// Below the same root, other teams can have a certificate for any name.
#[tokio::test]
async fn members_trust_only_the_authority_that_signs() {
    let directory = tempfile::tempdir().unwrap();
    let path = |file: &str| directory.path().join(file).display().to_string();
    let (root, team, key) = root_and_team();
    fs::write(path("ca.crt"), root.clone() + &team).unwrap();
    fs::write(path("ca.key"), key).unwrap();
    let certificates = open(directory.path(), |options| {
        options.etcd.tls_ca_certificate = Some(path("ca.crt"));
        options.etcd.tls_ca_key = Some(path("ca.key"));
    });
    let certificates = certificates.unwrap();
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let signed = certificates.sign(&wanted).await.unwrap().unwrap();
    assert_eq!(signed.client_authority, team);
    // Clients that know only the root can check members, and the other way round.
    for sent in [&signed.server, &signed.client] {
        assert!(sent.ends_with(&team) && sent.len() > team.len());
    }
    let for_clients = certificates.for_clients(&Numbers::default()).unwrap();
    assert_eq!(for_clients, team + &root);
}

/// Some companies let a team sign only for names of its own.
#[tokio::test]
async fn certificates_that_clients_would_refuse_are_not_given_to_members() {
    let directory = tempfile::tempdir().unwrap();
    let path = |file: &str| directory.path().join(file).display().to_string();
    let key = KeyPair::generate().unwrap();
    let mut limited = rcgen::CertificateParams::default();
    limited.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    limited.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![rcgen::GeneralSubtree::DnsName("example.com".into())],
        excluded_subtrees: Vec::new(),
    });
    fs::write(path("ca.crt"), limited.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(path("ca.key"), key.serialize_pem()).unwrap();
    let certificates = open(directory.path(), |options| {
        options.etcd.tls_ca_certificate = Some(path("ca.crt"));
        options.etcd.tls_ca_key = Some(path("ca.key"));
    });
    let certificates = certificates.unwrap();
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let refused = certificates.sign(&wanted).await.unwrap().unwrap_err();
    assert!(refused.to_string().contains("would refuse"), "{refused}");
    // Members that run are not stopped for such certificates.
    let mut tried = issuance_check::IssuanceCheck::default();
    let state = samples::formed_state();
    tried
        .refresh_if_outdated(&certificates, &state, false)
        .await;
    assert_eq!(tried.failure, Some(refused.to_string()));
    let own = open(tempfile::tempdir().unwrap().path(), |_| {}).unwrap();
    tried.refresh_if_outdated(&own, &state, true).await;
    assert_eq!(tried.failure, None);
}

/// Operators bring finished certificates, and the file with which clients check them.
#[tokio::test]
async fn members_trust_only_the_authority_of_a_finished_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ca.crt");
    let (root, team, _) = root_and_team();
    fs::write(&path, root.clone() + &team).unwrap();
    let certificates = open(directory.path(), |options| {
        let etcd = &mut options.etcd;
        etcd.tls_ca_certificate = Some(path.display().to_string());
        etcd.tls_certificate = Some("/etc/etcd/server.crt".into());
        etcd.tls_key = Some("/etc/etcd/server.key".into());
    });
    let certificates = certificates.unwrap();
    let ours = certificates.pair(0).unwrap().clients.certificate.clone();
    let all = ours.clone() + &root + &team;
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let signed = certificates.sign(&wanted).await.unwrap().unwrap();
    assert_eq!(signed.client_authority, ours + &team);
    assert_eq!(signed.server_authority.as_ref(), Some(&all));
    let for_clients = certificates.for_clients(&Numbers::default()).unwrap();
    assert_eq!(for_clients, all);
}

#[test]
fn members_trust_what_the_others_have_in_each_stage() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = open(directory.path(), |_| {}).unwrap();
    let first = certificates.for_clients(&Numbers::default()).unwrap();
    let mut names = Vec::new();
    for stage in [
        RotationStage::Trust,
        RotationStage::Renew,
        RotationStage::Forget,
    ] {
        let numbers = rotating(0, stage);
        certificates.open(&numbers).unwrap();
        let both = certificates.for_clients(&numbers).unwrap();
        assert!(both.starts_with(&first) && both.len() > first.len());
        names.push(certificates.trusted(&numbers.trusted()).unwrap()[1] == both);
    }
    assert_eq!(names, [true, true, false]);
    // The old one is gone once it is not needed any more.
    let numbers = Numbers {
        number: 1,
        rotation: None,
    };
    certificates.open(&numbers).unwrap();
    assert!(!certificates.for_clients(&numbers).unwrap().contains(&first));
    assert!(certificates.for_clients(&Numbers::default()).is_err());
}

fn request() -> CertificateRequest {
    CertificateRequest {
        format: FORMAT,
        pod: SlotName::of(1),
        generation: PodGeneration(2),
        now_ms: clock::now().0,
        signing_request: key_request(),
    }
}

/// What the executor of a pod of the sample service gets.
fn ask(
    agent: &str,
    executor: &str,
    request: CertificateRequest,
) -> Result<Wanted, NoCertificates> {
    let (state, frame) = (samples::formed_state(), samples::frame());
    Certificates::judge(&state, &frame, (agent, executor), request)
}

fn has(certificate: &str, part: &[u8]) -> bool {
    let lines = certificate
        .lines()
        .take_while(|line| !line.starts_with("-----END"));
    let lines = lines.filter(|line| !line.starts_with('-'));
    let issued = BASE64.decode(lines.collect::<String>()).unwrap();
    issued.windows(part.len()).any(|found| found == part)
}

#[tokio::test]
async fn only_the_pods_own_executor_gets_its_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = open(directory.path(), |_| {}).unwrap();
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let signed = certificates.sign(&wanted).await.unwrap().unwrap();
    assert_ne!(signed.client_authority, signed.peer_authority);
    assert!(has(&signed.server, b"etcd-1-node.etcd"));
    assert!(has(&signed.server, &[127, 0, 0, 3]));

    let of = |pod: u16, generation: u64| CertificateRequest {
        pod: SlotName::of(pod),
        generation: PodGeneration(generation),
        ..request()
    };
    for (agent, executor, request) in [
        ("agent-0", "etcd__etcd__1", of(1, 2)),
        ("agent-1", "etcd__etcd__0", of(1, 2)),
        ("agent-1", "etcd__etcd__1", of(1, 1)),
        ("agent-1", "etcd__etcd__1", of(0, 2)),
        ("agent-1", "etcd__etcd__1", of(9, 2)),
    ] {
        let refused = ask(agent, executor, request);
        assert!(matches!(refused, Err(NoCertificates::NotItsPod)));
    }
    let late = CertificateRequest {
        now_ms: clock::now().0 - 40 * 24 * 3_600_000,
        ..request()
    };
    let refused = ask("agent-1", "etcd__etcd__1", late).err().unwrap();
    assert!(refused.to_string().contains("differ by 40 days"));
    let unreadable = CertificateRequest {
        signing_request: "nothing".to_owned(),
        ..request()
    };
    let wanted = ask("agent-1", "etcd__etcd__1", unreadable).unwrap();
    let refused = certificates.sign(&wanted).await.unwrap().unwrap_err();
    assert!(
        refused
            .to_string()
            .starts_with("cannot issue a certificate")
    );
}

/// A replacement can wait for an agent for longer than certificates are valid.
#[test]
fn a_member_that_is_being_replaced_gets_new_certificates() {
    let (mut state, frame) = (samples::formed_state(), samples::frame());
    state.edit_slots().hand_over(SlotName::of(1), samples::NOW);
    state
        .edit_slots()
        .insert(etcd_launch::PodIndex(1), Default::default());
    let executor = ("agent-1", "etcd__etcd__1");
    let wanted = Certificates::judge(&state, &frame, executor, request()).unwrap();
    assert!(wanted.reached_at.contains(&"127.0.0.3".to_owned()));
}

#[test]
fn a_request_that_names_another_pod_is_refused() {
    let ask_for = |name: &str| {
        let names = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        let key = KeyPair::generate().unwrap();
        let signing_request = names.serialize_request(&key).unwrap().pem().unwrap();
        let request = CertificateRequest {
            signing_request,
            ..request()
        };
        ask("agent-1", "etcd__etcd__1", request).map(drop)
    };
    assert!(ask_for("etcd-1-node").is_ok());
    let refused = ask_for("etcd-2-node");
    assert!(matches!(refused, Err(NoCertificates::NamesAnotherPod)));
}

/// The clocks of agents may be behind by less than that.
#[tokio::test]
async fn certificates_are_valid_from_ten_minutes_before() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = open(directory.path(), |_| {}).unwrap();
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let signed = certificates.sign(&wanted).await.unwrap().unwrap();
    let now = i64::try_from(clock::now().0 / 1000).unwrap();
    for pem in [signed.server, signed.client, signed.peer_authority] {
        let from = reading::read(&pem, |it| it.validity().not_before.timestamp());
        let before = now - from.unwrap();
        assert!((590..660).contains(&before), "{before} s");
    }
}

/// Clients find an authority by its name, and both may be in one file.
#[test]
fn services_of_one_name_have_authorities_of_other_names() {
    let names = [(); 2].map(|()| {
        let directory = tempfile::tempdir().unwrap();
        let certificates = open(directory.path(), |_| {}).unwrap();
        let pair = certificates.pair(0).unwrap();
        [pair.peers.name.clone(), pair.clients.name.clone()]
    });
    assert_eq!(names.concat().iter().collect::<BTreeSet<_>>().len(), 4);
}

/// With users, etcd refuses certificates with a common name at its JSON gateway.
#[tokio::test]
async fn clients_of_the_json_gateway_have_no_common_name() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = open(directory.path(), |_| {}).unwrap();
    for (for_json_gateway, expected) in [(false, "CN=app"), (true, "OU=app")] {
        let request = ClientRequest {
            name: "app".into(),
            signing_request: key_request(),
            for_json_gateway,
        };
        let issued = certificates.issue(&Numbers::default(), &request).await;
        let subject = reading::read(&issued.unwrap(), |it| it.subject().to_string());
        assert_eq!(subject.as_deref(), Some(expected));
    }
}

/// DC/OS signs with CFSSL, which takes the common name of the request if the subject has none.
fn as_cfssl_does(subject: &Value, request: &str) -> Leaf {
    let name = subject["CN"].as_str().filter(|name| !name.is_empty());
    let request = CertificateSigningRequestParams::from_pem(request).unwrap();
    let of_request = request.params.distinguished_name;
    let of_request = of_request.iter().find(|it| *it.0 == DnType::CommonName);
    if let Some(name) = name {
        return Leaf::member(name, Vec::new());
    }
    if let Some((_, DnValue::Utf8String(name))) = of_request {
        return Leaf::member(name, Vec::new());
    }
    let mut leaf = Leaf::member(subject["names"][0]["OU"].as_str().unwrap(), Vec::new());
    leaf.names_user = false;
    leaf
}

/// Stands in for DC/OS: gives tokens, and signs with a real authority.
async fn dcos(is_away: Arc<AtomicBool>) -> ServiceAccount {
    let authority = authorities::create("DC/OS root").unwrap();
    let root = authority.certificate.clone();
    let authority = Arc::new(Authority::own(&authority).unwrap());
    let sign = move |headers: HeaderMap, Json(asked): Json<Value>| {
        let (authority, is_away) = (Arc::clone(&authority), Arc::clone(&is_away));
        async move {
            if is_away.load(Ordering::SeqCst) {
                return (StatusCode::BAD_GATEWAY, Json(json!({})));
            }
            assert!(
                headers["authorization"]
                    .to_str()
                    .unwrap()
                    .starts_with("token=")
            );
            let hosts = asked["hosts"].as_array().unwrap().iter();
            let hosts = hosts.map(|host| host.as_str().unwrap().to_owned());
            let request = asked["certificate_request"].as_str().unwrap();
            let mut leaf = as_cfssl_does(&asked["subject"], request);
            leaf.reached_at = hosts.collect();
            let signed = authority.sign(request, &leaf).await.unwrap();
            (
                StatusCode::OK,
                Json(json!({"result": {"certificate": signed}})),
            )
        }
    };
    let bundle = async move |Json(asked): Json<Value>| {
        Json(json!({"result": {"bundle": asked["certificate"], "root": root}}))
    };
    let router = axum::Router::new()
        .route("/ca/api/v2/sign", post(sign))
        .route("/ca/api/v2/bundle", post(bundle));
    crate::adapters::service_account::tests::account("etcd-principal", router)
        .await
        .0
}

#[tokio::test]
async fn dcos_signs_for_a_service_account() {
    let directory = tempfile::tempdir().unwrap();
    let is_away = Arc::new(AtomicBool::new(true));
    let account = dcos(Arc::clone(&is_away)).await;
    let mut options = Options::default();
    options.scheduler.state_dir = directory.path().to_owned();
    options.etcd.tls_ca = etcd_config::TlsCa::Dcos;
    let store = Arc::new(Store::open(directory.path()).unwrap());
    // Without its account, the scheduler makes no authorities of its own.
    let without = Certificates::with_secrets(
        Arc::clone(&store),
        &options,
        None,
        Default::default(),
    );
    without.prepare().await;
    let why = without.open(&Numbers::default()).unwrap_err().to_string();
    assert!(why.contains("service.service_account_secret"), "{why}");
    assert_eq!(store.authorities().unwrap(), None);
    let certificates =
        Certificates::with_secrets(store, &options, Some(account), Default::default());
    certificates.prepare().await;
    let why = certificates
        .open(&Numbers::default())
        .unwrap_err()
        .to_string();
    assert!(
        why.contains("DC/OS CA did not sign: sign answers 502"),
        "{why}"
    );
    is_away.store(false, Ordering::SeqCst);
    certificates.prepare().await;
    certificates.open(&Numbers::default()).unwrap();
    certificates.renew_own(&Numbers::default()).await.unwrap();
    let wanted = ask("agent-1", "etcd__etcd__1", request()).unwrap();
    let signed = certificates.sign(&wanted).await.unwrap().unwrap();
    assert!(signed.client_authority.contains("BEGIN CERTIFICATE"));
    assert_eq!(signed.client_authority, signed.peer_authority);
    assert!(
        has(&signed.server, b"etcd-1-node.etcd")
            && !has(&signed.peer, b"etcd-1-node\x31")
    );
    let (numbers, request) = (Numbers::default(), request());
    let member = ClientRequest {
        name: "etcd".into(),
        signing_request: request.signing_request,
        ..Default::default()
    };
    let member = certificates.issue(&numbers, &member).await;
    assert!(matches!(member, Err(CertificateError::NameOfMembers(_))));
    let gateway = |signing_request| ClientRequest {
        name: "app".into(),
        signing_request,
        for_json_gateway: true,
    };
    // As earlier releases of the CLI ask.
    let named = certificates.issue(&numbers, &gateway(key_request())).await;
    assert!(matches!(named, Err(CertificateError::NamedForGateway)));
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let request = params.serialize_request(&KeyPair::generate().unwrap());
    let request = gateway(request.unwrap().pem().unwrap());
    let issued = certificates.issue(&numbers, &request).await.unwrap();
    let subject = reading::read(&issued, |it| it.subject().to_string());
    assert_eq!(subject.as_deref(), Some("OU=app"));
    assert!(!certificates.are_own());
    assert_eq!(certificates.store.authorities().unwrap(), None);
}

#[tokio::test]
async fn a_key_that_cannot_be_fetched_is_explained_without_its_url() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = certificates(directory.path(), |options| {
        // Nothing listens on this port.
        let url = "http://127.0.0.1:1/key?token=hunter2".to_owned();
        options.etcd.tls_ca_key_uri = Some(url);
    });
    certificates.prepare().await;
    let why = certificates
        .open(&Numbers::default())
        .unwrap_err()
        .to_string();
    assert!(
        why.contains("tls_ca_key_uri") && !why.contains("hunter2"),
        "{why}"
    );
}

/// As with the secret store of DC/OS, nothing is known before somebody has asked.
#[tokio::test]
async fn an_operators_authority_can_be_elsewhere() {
    let own = authorities::create("our company").unwrap();
    let [certificate, key] = [own.certificate.clone(), own.key]
        .map(|text| axum::routing::get(async move || text));
    let router = axum::Router::new()
        .route("/crt", certificate)
        .route("/key", key);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let directory = tempfile::tempdir().unwrap();
    let certificates = certificates(directory.path(), |options| {
        options.etcd.tls_ca_certificate = Some(format!("{url}/crt"));
        options.etcd.tls_ca_key = Some(format!("{url}/key"));
    });
    let numbers = Numbers::default();
    let early = certificates.open(&numbers);
    assert!(matches!(early, Err(CertificateError::OwnAuthority(_))));
    certificates.prepare().await;
    certificates.open(&numbers).unwrap();
    assert_eq!(certificates.for_clients(&numbers).unwrap(), own.certificate);
}

/// The URL first has another service's web page, then a wrong key, then the right one.
#[tokio::test]
async fn a_key_that_was_corrected_at_its_url_is_used() {
    let answer = Arc::new(Mutex::new("<html>".repeat(10)));
    let shown = Arc::clone(&answer);
    let router = axum::Router::new().route(
        "/key",
        axum::routing::get(async move || shown.lock().unwrap().clone()),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/key", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let directory = tempfile::tempdir().unwrap();
    let new = || {
        certificates(directory.path(), |options| {
            options.etcd.tls_ca_key_uri = Some(url.clone());
        })
    };
    let open = async |it: &Certificates, key: &str| {
        *answer.lock().unwrap() = key.repeat(40);
        it.prepare().await;
        it.open(&Numbers::default())
    };
    let first = new();
    let page = open(&first, "<p>").await;
    assert!(matches!(page, Err(CertificateError::NoKey(_))));
    open(&first, "k").await.unwrap();
    drop(first);
    let second = new();
    let wrong = open(&second, "x").await;
    assert!(matches!(wrong, Err(CertificateError::OtherKey)));
    open(&second, "k").await.unwrap();
}

#[test]
fn an_expiring_authority_is_a_condition() {
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] = ["ca.crt", "ca.key"]
        .map(|file| directory.path().join(file).display().to_string());
    let (pair, mut params) = (
        rcgen::KeyPair::generate().unwrap(),
        rcgen::CertificateParams::default(),
    );
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = time::OffsetDateTime::now_utc() + time::Duration::days(2);
    fs::write(&key, pair.serialize_pem()).unwrap();
    fs::write(&certificate, params.self_signed(&pair).unwrap().pem()).unwrap();
    let opened = open(directory.path(), |options| {
        options.etcd.tls_ca_certificate = Some(certificate);
        options.etcd.tls_ca_key = Some(key);
    });
    let expiring = opened.unwrap().expiry(&Numbers::default()).unwrap();
    assert_eq!(expiring.owner, CaOwner::Operator);
    assert!(
        expiring
            .to_string()
            .ends_with("Then run `plan start rotate-ca`"),
        "{expiring}"
    );
}

#[test]
fn the_api_must_not_trust_the_ca_of_clients() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let certificates = open(directory.path(), |_| {}).unwrap();
    let [certificate, key, client_ca] =
        ["api.crt", "api.key", "clients.crt"].map(|name| directory.path().join(name));
    let api = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(&certificate, api.cert.pem()).unwrap();
    fs::write(&key, api.signing_key.serialize_pem()).unwrap();
    let operators = authorities::create("operators").unwrap().certificate;
    let numbers = Numbers::default();
    fs::write(
        &client_ca,
        operators.clone() + &certificates.for_clients(&numbers).unwrap(),
    )
    .unwrap();
    let tls = api_tls::Tls::new(&certificate, &key, Some(&client_ca)).unwrap();
    assert!(certificates.shares_client_ca(&numbers, &tls));
    fs::write(&client_ca, operators).unwrap();
    assert!(!certificates.shares_client_ca(&numbers, &tls));
}

#[tokio::test]
async fn only_the_peer_certificate_of_a_member_has_a_common_name() {
    let directory = tempfile::tempdir().unwrap();
    let wanted = Wanted {
        numbers: Numbers::default(),
        reached_at: vec!["localhost".to_owned()],
        extra_names: Vec::new(),
        executor: String::new(),
        request: CertificateRequest {
            format: FORMAT,
            pod: SlotName::of(0),
            generation: PodGeneration(0),
            now_ms: 0,
            signing_request: key_request(),
        },
    };
    let certificates = open(directory.path(), |_| {}).unwrap();
    let signed = certificates.certificates_for(&wanted).await.unwrap();
    let names = |pem| {
        reading::read(pem, |certificate| {
            certificate.subject().iter_common_name().count()
        })
    };
    assert_eq!(
        (names(&signed.server), names(&signed.peer)),
        (Some(0), Some(1))
    );
}

const OLD_KEY: &str = "0123456789abcdef0123456789abcdef";
const NEW_KEY: &str = "fedcba9876543210fedcba9876543210";

#[test]
fn the_cas_follow_the_key_file_and_stay_readable_for_standbys() {
    let generated = KeyPair::generate().unwrap().serialize_pem();
    for old in [OLD_KEY, generated.trim()] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("key");
        let with_key =
            |options: &mut Options| options.scheduler.ca_key_file = Some(file.clone());
        fs::write(&file, old).unwrap();
        let certificates = open(directory.path(), with_key).unwrap();
        let trusted = certificates.for_clients(&Numbers::default()).unwrap();
        let follow = |text: &str, standby: &str| {
            fs::write(&file, text).unwrap();
            let secrets = etcd_api::sealed::candidate_keys(standby.as_bytes());
            let report = StandbyReport {
                secrets: secrets.into_iter().map(Fingerprint::of).collect(),
                ..StandbyReport::default()
            };
            certificates.sync_with_key_file(&[report]);
            certificates.key_problem()
        };
        let opens = |key: &str| {
            let all = certificates.store.encrypted_cas().unwrap();
            all.iter()
                .any(|sealed| etcd_api::sealed::open(sealed, key.as_bytes()).is_some())
        };
        let both = format!("{old}\r\n{NEW_KEY}\n");
        for unusable in [NEW_KEY, "", &format!("{old}\nshort")] {
            assert!(
                matches!(
                    follow(unusable, NEW_KEY),
                    Some(CredentialProblem::Unusable(_))
                ),
                "{unusable}"
            );
            certificates.open(&Numbers::default()).unwrap();
        }
        let waits = |problem| {
            matches!(problem, Some(CredentialProblem::StandbyLacksSecret { .. }))
        };
        assert!(waits(follow(&both, old)));
        assert!(waits(follow(NEW_KEY, old)), "removed too early");
        assert!(opens(old));
        // Each step of the rotation is undone once.
        for text in [&both, old, &both, NEW_KEY, old, &both, NEW_KEY] {
            assert_eq!(follow(text, &both), None);
            assert_eq!(
                [old, NEW_KEY].map(opens),
                [old, NEW_KEY].map(|key| text.contains(key))
            );
        }
        // The old key alone comes back while no scheduler runs.
        assert_eq!(follow(&both, &both), None);
        fs::write(&file, old).unwrap();
        drop(certificates);
        let restarted = open(directory.path(), with_key).unwrap();
        assert_eq!(restarted.for_clients(&Numbers::default()).unwrap(), trusted);
        restarted.sync_with_key_file(&[]);
        assert_eq!(restarted.store.encrypted_cas().unwrap().len(), 1);
    }
}
