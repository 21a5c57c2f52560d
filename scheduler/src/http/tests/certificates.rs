//! `/v1/tls`.

use etcd_api::tls::{ClientCertificate, ClientRequest, TlsStatus};
use etcd_launch::TlsStage;
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};
use rcgen::{CertificateParams, KeyPair};

use super::*;
use crate::controllers::certificates::api_tls::Tls;

#[tokio::test]
async fn clients_get_certificates_and_operators_see_when_members_expire() {
    let mut model = samples::healthy_model();
    let seen = CertificateSeen {
        serial: "0a".into(),
        authority: Some(0),
        expires: Timestamp(7),
    };
    let seen = CertificatesSeen {
        clients: Some(seen),
        peers: None,
    };
    for pod in [SlotName::of(0), SlotName::of(1)] {
        model.update_seen(pod, |it| it.certificates = Some(seen.clone()));
    }
    // The other one runs without TLS now.
    let launch_config = model.target.launch_config(TlsStage::On);
    *model
        .state
        .edit_slots()
        .get_mut(SlotName::of(1))
        .unwrap()
        .edit_launch_config() = Some(launch_config);
    let service = Service::of(&model);
    let status = service.ask("GET", "/v1/tls", Some(READ)).await;
    let status: TlsStatus = serde_json::from_str(&status.body).unwrap();
    let found = &status.certificates[0];
    assert_eq!((found.pod.as_str(), found.authority), ("etcd-1", Some(1)));

    let key = KeyPair::generate().unwrap();
    let signing_request = CertificateParams::default()
        .serialize_request(&key)
        .unwrap();
    let request = ClientRequest {
        name: "app".into(),
        signing_request: signing_request.pem().unwrap(),
        ..Default::default()
    };
    let issue = async |token: &str| {
        let body = Body::from(serde_json::to_string(&request).unwrap());
        let path = "/v1/tls/certificate";
        service.ask_with("POST", path, Some(token), body).await
    };
    assert_eq!(issue(WRITE).await.status, 404, "there is no authority yet");
    service
        .state
        .certificates
        .open(model.state.ca_state())
        .unwrap();
    assert_eq!(issue(READ).await.status, 403);
    let issued: ClientCertificate =
        serde_json::from_str(&issue(WRITE).await.body).unwrap();
    let authority = service.ask("GET", "/v1/tls/authority", Some(READ)).await;
    assert_eq!(issued.authority, authority.body);
}

/// Stands in for the client port of a member with `--auto-tls`. Returns its port and certificate.
async fn self_signed_member() -> (u16, String) {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let [certificate, key] =
        ["cert.pem", "key.pem"].map(|name| directory.path().join(name));
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, own.cert.pem()).unwrap();
    std::fs::write(&key, own.signing_key.serialize_pem()).unwrap();
    let acceptor = Tls::new(&certificate, &key, None).unwrap().acceptor();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let _ = acceptor.accept(stream).await;
        }
    });
    (port, own.cert.pem())
}

/// Nothing can listen on this port.
const UNREACHABLE: u16 = 0;

/// A scheduler that has just started, and healthy self-signing members on these client ports.
fn restarted_with_members_on(ports: [u16; 3], change: fn(&mut Model)) -> Service {
    let mut model = samples::healthy_model();
    let launch_config = model.target.launch_config(TlsStage::On);
    for (slot, port) in model.state.edit_slots().values_mut().zip(ports) {
        *slot.edit_launch_config() = Some(launch_config.clone());
        let placement = slot.edit_placement();
        placement.address = "127.0.0.1".into();
        placement.needs.client_port = port;
    }
    change(&mut model);
    let mut service = Service::of(&model);
    let mut options = samples::options_in(service._directory.path());
    options.etcd.use_auto_tls = true;
    let store = Arc::clone(&service.state.store);
    service.state.certificates = Arc::new(Certificates::with_secrets(
        store,
        &options,
        None,
        Default::default(),
    ));
    service
}

#[tokio::test]
async fn the_ca_bundle_has_the_self_signed_certificate_of_every_serving_member() {
    let (first, first_pem) = self_signed_member().await;
    let (second, second_pem) = self_signed_member().await;
    let (third, third_pem) = self_signed_member().await;
    let bundle = async |ports, change| {
        let service = restarted_with_members_on(ports, change);
        let answer = service.get("/v1/tls/authority").await;
        (answer.status, answer.body)
    };
    let two = first_pem + &second_pem;
    let all = two.clone() + &third_pem;
    assert_eq!(bundle([first, second, third], |_| {}).await, (200, all));

    let one_missing = [first, second, UNREACHABLE];
    let (status, refusal) = bundle(one_missing, |_| {}).await;
    assert_eq!(status, 409, "{refusal}");
    assert!(refusal.contains("etcd-2"), "{refusal}");
    assert!(!refusal.contains("etcd-1"), "{refusal}");

    // A member that is down does not keep clients from the others.
    let third_is_down =
        |model: &mut Model| model.update_seen(SlotName::of(2), |it| it.set_probe(None));
    assert_eq!(bundle(one_missing, third_is_down).await, (200, two));

    let all_are_down = |model: &mut Model| {
        (0..3).for_each(|pod| {
            model.update_seen(SlotName::of(pod), |it| it.set_probe(None))
        });
    };
    let (status, refusal) = bundle([UNREACHABLE; 3], all_are_down).await;
    assert_eq!(status, 409, "an empty bundle is no answer: {refusal}");

    let without_tls = |model: &mut Model| *model = samples::healthy_model();
    let (status, refusal) = bundle([first, second, third], without_tls).await;
    assert_eq!(status, 404, "{refusal}");
}
