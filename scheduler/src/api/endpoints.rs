//! `/v1/endpoints`: where clients reach the cluster.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use etcd_api::requests::service::{GetEndpoint, ListEndpoints, ListScrapeTargets};
use etcd_api::{Endpoint, ScrapeTarget};
use etcd_config::Options;
use etcd_planner::commands::operations::blocking;
use etcd_planner::model::state::{Membership, Slot};
use etcd_planner::model::target::Network;

use super::refusal::{Answer, Refused};
use super::{ApiState, Authorized, answer};
use crate::adapters::mesos::framework::mesos_dns_name;
use crate::options_gate::target::dns_domain;
use crate::state::published::Published;

/// The one endpoint.
const API: &str = "api";

pub(crate) async fn list(
    _: Authorized<ListEndpoints>,
    State(state): State<ApiState>,
) -> Response {
    let is_there = state.published().state.cluster().is_formed();
    answer::ok(&Vec::from_iter(is_there.then_some(API)))
}

pub(crate) async fn show(
    Authorized(GetEndpoint { name }): Authorized<GetEndpoint>,
    State(state): State<ApiState>,
) -> Answer {
    let published = state.published();
    let refused = |text: &str| Err(Refused::in_words(StatusCode::NOT_FOUND, text));
    if name != API {
        let text = format!("Endpoint {name} not found. The only endpoint is `{API}`.");
        return refused(&text);
    }
    if !published.state.cluster().is_formed() {
        // Until then the birth may still be given up, and whatever was written
        // would go with it.
        if let Some(restore) = blocking::restore(&published.state) {
            return refused(&format!("No member serves clients now: {restore}."));
        }
        return refused(
            "The cluster has not formed yet. `plan status deploy` shows the reason.",
        );
    }
    Ok(answer::ok(&endpoint(&published, &state.options)))
}

/// Every voter, for Prometheus.
pub(crate) async fn scraped(
    _: Authorized<ListScrapeTargets>,
    State(state): State<ApiState>,
) -> Response {
    let published = state.published();
    let voters = published.state.slots().iter().filter(|(_, pod)| votes(pod));
    let targets = voters.filter_map(|(index, pod)| {
        let placement = pod.placement()?;
        let port = placement.needs.client_port;
        let labels = [
            ("__scheme__", published.client_scheme(pod).to_owned()),
            ("pod", index.to_string()),
            ("service", published.target.service.clone()),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value));
        Some(ScrapeTarget {
            targets: vec![format!("{}:{port}", placement.address)],
            labels: labels.into(),
        })
    });
    answer::ok(&targets.collect::<Vec<_>>())
}

fn votes(pod: &Slot) -> bool {
    let membership = pod.membership();
    matches!(
        membership,
        Membership::InitialMember(_) | Membership::Voter(_)
    )
}

/// Every voter, whether it answers just now or not: clients try one after the
/// other, and a list that changed with each restart would be useless in files.
pub(crate) fn endpoint(published: &Published, options: &Options) -> Endpoint {
    let domain_of_hosts = dns_domain(options);
    let mut endpoint = Endpoint {
        address: Vec::new(),
        dns: Vec::new(),
        mesos_dns: Vec::new(),
        vip: format!(
            "{}:{}",
            options.vip_dns_name(),
            published.target.needs.client_port
        ),
    };
    for (index, pod) in published.state.slots().iter() {
        if let (true, Some(placement)) = (votes(pod), pod.placement()) {
            let port = placement.needs.client_port;
            let domain = match &placement.network {
                Some(Network::Virtual(network)) => &network.dns_domain,
                _ => &domain_of_hosts,
            };
            endpoint
                .address
                .push(format!("{}:{port}", placement.address));
            endpoint
                .dns
                .push(format!("{}.{domain}:{port}", index.task_name()));
            let name = format!(
                "{}:{port}",
                mesos_dns_name(&published.target.service, index)
            );
            if !endpoint.mesos_dns.contains(&name) {
                endpoint.mesos_dns.push(name);
            }
        }
    }
    endpoint
}
