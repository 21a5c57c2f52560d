//! Names that follow from the options.

use std::net::SocketAddr;

use crate::{Options, SchedulerOptions, ServiceOptions, TlsCa};

/// DC/OS: names below this domain resolve to virtual addresses that balance load.
const VIP_DOMAIN: &str = "l4lb.thisdcos.directory";

/// Who signs the certificates of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    /// The authorities of the scheduler.
    Scheduler,
    /// The authority of DC/OS Enterprise.
    Dcos,
    /// Each member signs its own. Nobody can check it.
    Members,
}

impl ServiceOptions {
    /// The Mesos role of the service's reservations.
    #[must_use]
    pub fn role(&self) -> String {
        self.role
            .clone()
            .unwrap_or_else(|| format!("{}-role", self.name.folders_joined()))
    }

    /// The Mesos principal of the service.
    #[must_use]
    pub fn principal(&self) -> String {
        match &self.principal {
            Some(principal) => principal.clone(),
            None if !self.service_account.is_empty() => self.service_account.clone(),
            None => format!("{}-principal", self.name),
        }
    }
}

impl Options {
    /// Who signs the certificates of members.
    #[must_use]
    pub fn signer(&self) -> Signer {
        match self.etcd.tls_ca {
            TlsCa::Auto if !self.service.service_account_secret.is_empty() => {
                Signer::Dcos
            }
            TlsCa::Auto if self.etcd.use_auto_tls => Signer::Members,
            TlsCa::Auto | TlsCa::Managed => Signer::Scheduler,
            TlsCa::Dcos => Signer::Dcos,
        }
    }

    /// The DNS name of the virtual address that clients on DC/OS use.
    #[must_use]
    pub fn vip_dns_name(&self) -> String {
        format!("api.{}.{VIP_DOMAIN}", self.service.name.without_slashes())
    }
}

impl SchedulerOptions {
    /// The URL under which agents reach the API, without a slash at its end.
    /// `bound` is the address that the API really listens on: it differs from
    /// `listen` where that asks for port 0.
    #[must_use]
    pub fn advertised_url(&self, bound: SocketAddr) -> String {
        match &self.advertise_url {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => format!("http://{bound}"),
        }
    }
}

/// The servers and the path of the state that `scheduler.zookeeper` means for this service.
#[must_use]
pub fn split_zookeeper_url<'u>(url: &'u str, service: &str) -> (&'u str, String) {
    let place = url
        .strip_prefix("zk://")
        .unwrap_or(url)
        .trim_end_matches('/');
    match place.split_once('/') {
        Some((servers, path)) => (servers, format!("/{path}")),
        None => {
            let name = service.trim_start_matches('/').replace('/', "__");
            (place, format!("/dcos-service-{name}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_the_sdk() {
        let mut options = Options::default();
        assert_eq!(options.service.role(), "etcd-role");
        assert_eq!(options.service.principal(), "etcd-principal");
        assert_eq!(options.vip_dns_name(), "api.etcd.l4lb.thisdcos.directory");

        options.service.name = "/team.a/etcd".parse().expect("a good name");
        options.service.service_account = "etcd-account".to_owned();
        assert_eq!(options.service.role(), "team.a__etcd-role");
        assert_eq!(options.service.principal(), "etcd-account");
        assert_eq!(
            options.vip_dns_name(),
            "api.team.aetcd.l4lb.thisdcos.directory"
        );

        options.service.role = Some("slave_public".to_owned());
        options.service.principal = Some("me".to_owned());
        assert_eq!(options.service.role(), "slave_public");
        assert_eq!(options.service.principal(), "me");
    }
}
