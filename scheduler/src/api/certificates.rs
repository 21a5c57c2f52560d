//! `/v1/tls`: certificates of members and of their clients.

use axum::body::Bytes;
use axum::extract::{Extension, State};
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::requests::tls::{
    ExportCas, GetCaCertificates, GetTlsStatus, IssueCertificate,
};
use etcd_api::tls::{Certificate, ClientCertificate, ClientRequest, TlsStatus};
use etcd_launch::SlotName;
use etcd_planner::WaitingReason;
use etcd_planner::model::observed::CertificateSeen;
use etcd_planner::model::state::{Authority, Slot};
use tracing::info;

use super::refusal::Answer;
use super::{ApiState, Authorized, Refusal, answer, from_store};
use crate::state::commands::Actor;
use crate::state::published::Published;

/// The certificates that members use.
pub(crate) fn all(published: &Published) -> Vec<Certificate> {
    let row = |pod: &SlotName, port: &str, seen: &CertificateSeen| Certificate {
        pod: pod.to_string(),
        port: port.to_owned(),
        serial: seen.serial.clone(),
        authority: seen.authority.map(|number| number + 1),
        expires_at_ms: seen.expires.0,
    };
    // A member that was restarted without TLS has none any more.
    let has_some = |pod: &SlotName| {
        let pod = published.state.slots().get(*pod);
        let launch_config = pod.and_then(Slot::last_launch_config);
        launch_config.is_some_and(|it| it.tls.has_certificates())
    };
    let seen = published.certificates.iter().filter(|it| has_some(it.0));
    let rows = seen.flat_map(|(pod, seen)| {
        let clients = seen.clients.iter().map(|it| row(pod, "clients", it));
        clients.chain(seen.peers.iter().map(|it| row(pod, "peers", it)))
    });
    rows.collect()
}

/// Certificates that operators have to renew soon.
pub(crate) fn warnings(state: &ApiState, published: &Published) -> Vec<String> {
    let authority = state.certificates.warning(published.state.ca_state());
    let api = state.tls.as_ref().and_then(|tls| tls.warning());
    authority.into_iter().chain(api).collect()
}

/// Which certificates members use.
pub(crate) async fn status(
    _: Authorized<GetTlsStatus>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    answer::ok(&TlsStatus {
        enabled: published.target.tls.has_certificates(),
        clients_need_certificates: published.target.tuning.client_cert_auth,
        authority: published.state.ca_state().number + 1,
        problem: state.certificates.failure(),
        warnings: warnings(&state, &published),
        certificates: all(&published),
    })
}

/// The authorities of the members. Those of an earlier service have others than this scheduler has made.
fn in_use(published: &Published) -> Result<Authority, Refusal> {
    match &published.facts.service_waiting {
        Some(why @ WaitingReason::NotAdopted { .. }) => {
            Err(Refusal::NoCertificate(why.to_string()))
        }
        _ => Ok(published.state.ca_state().clone()),
    }
}

/// What clients need to trust the members.
pub(crate) async fn authority(
    _: Authorized<GetCaCertificates>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let numbers = &in_use(&published)?;
    state
        .certificates
        .collect_self_signed_certificates(&published)
        .await?;
    let certificates = state.certificates.for_clients(numbers)?;
    Ok(answer::text(StatusCode::OK, certificates))
}

/// The authorities with their keys, encrypted, for an operator who wants to keep them.
pub(crate) async fn sealed(
    Authorized(request): Authorized<ExportCas>,
    State(state): State<ApiState>,
) -> Answer {
    let mut lines = from_store(&state, |store| store.encrypted_cas()).await?;
    if lines.is_empty() {
        return Err(Refusal::NoTls.into());
    }
    if !request.each_key {
        lines.truncate(1);
    }
    Ok(answer::text(StatusCode::OK, lines.join("\n")))
}

/// Signs the key of a client.
pub(crate) async fn issue(
    _: Authorized<IssueCertificate>,
    State(state): State<ApiState>,
    Extension(by): Extension<Actor>,
    body: Bytes,
) -> Answer {
    let request = serde_json::from_slice(&body);
    let request: ClientRequest =
        request.map_err(|error| Refusal::BadBody(error.to_string()))?;
    let numbers = &in_use(&state.published())?;
    let certificate = state.certificates.issue(numbers, &request).await?;
    let authority = state.certificates.for_clients(numbers)?;
    info!(%by, name = request.name, "issued a client certificate");
    Ok(answer::ok(&ClientCertificate {
        certificate,
        authority,
    }))
}
