//! `/v1/tls`.

use etcd_api::tls::{ClientCertificate, ClientRequest, TlsStatus};
use etcd_launch::TlsStage;
use etcd_planner::observed::{CertificateSeen, CertificatesSeen};
use rcgen::{CertificateParams, KeyPair};

use super::*;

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
    for pod in [PodIndex(0), PodIndex(1)] {
        model.see(pod, |it| it.certificates = Some(seen.clone()));
    }
    // The other one runs without TLS now.
    let recipe = model.target.recipe(TlsStage::On);
    model.record.seats.get_mut(PodIndex(1)).unwrap().wish.recipe = Some(recipe);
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
        .open(&model.record.authority)
        .unwrap();
    assert_eq!(issue(READ).await.status, 403);
    let issued: ClientCertificate =
        serde_json::from_str(&issue(WRITE).await.body).unwrap();
    let authority = service.ask("GET", "/v1/tls/authority", Some(READ)).await;
    assert_eq!(issued.authority, authority.body);
}
