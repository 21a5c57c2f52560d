//! Detects certificates that give their holders more access than intended: etcd client certificates
//! that the scheduler's API accepts too, and member certificates that etcd accepts as a user's
//! login.

use std::collections::BTreeSet;

use etcd_launch::SlotName;
use etcd_planner::model::state::Authority;
use rustls::pki_types::CertificateDer;
use x509_parser::prelude::parse_x509_certificate;

use super::api_tls::Tls;
use super::watching::name_of;
use super::{Certificates, OWN_NAME, reading};
use crate::adapters::members::client::Client;
use crate::state::published::Published;

impl Certificates {
    /// Whether `scheduler.client_ca` contains a CA of etcd's clients, or the issuer of such a CA.
    /// If so, etcd's clients can also authenticate to the scheduler's API.
    pub(crate) fn shares_client_ca(
        &self,
        ca_generations: &Authority,
        api_tls: &Tls,
    ) -> bool {
        let trusted: BTreeSet<Vec<u8>> = api_tls
            .client_cas()
            .iter()
            .map(|pem| name_of(pem))
            .collect();
        let is_trusted = |pem: &String| {
            let issuer =
                reading::read(pem, |certificate| certificate.issuer().as_raw().to_vec());
            trusted.contains(&name_of(pem))
                || issuer.is_some_and(|name| trusted.contains(&name))
        };
        !trusted.is_empty()
            && self
                .for_clients(ca_generations)
                .is_ok_and(|cas| reading::certificates_in(&cas).iter().any(is_trusted))
    }

    pub(crate) fn record_server_common_name(
        &self,
        pod: SlotName,
        der: &CertificateDer<'_>,
    ) {
        let name = parse_x509_certificate(der)
            .ok()
            .and_then(|(_, certificate)| {
                let name = certificate.subject().iter_common_name().next()?;
                name.as_str().ok().map(str::to_owned)
            });
        self.change(|opened| match name {
            Some(name) => opened.server_names.insert(pod, name),
            None => opened.server_names.remove(&pod),
        });
    }

    /// Updates the set of etcd users whose name is the common name of a member's server
    /// certificate.
    ///
    /// Queries etcd for its users only if authentication is enabled and a certificate has a common
    /// name. If the query fails, the previous result is kept.
    pub(crate) async fn check_server_names(
        &self,
        client: &Client,
        published: &Published,
    ) {
        let mut names = self.change(|opened| {
            opened
                .server_names
                .retain(|pod, _| published.state.slots().get(*pod).is_some());
            BTreeSet::from_iter(opened.server_names.values().cloned())
        });
        if !published.state.is_authentication_enabled() {
            names.clear();
        }
        if !names.is_empty() {
            let Some(users) = client.users(published).await else {
                return;
            };
            names.retain(|name| {
                name == OWN_NAME || users.iter().any(|(user, _)| user == name)
            });
        }
        self.change(|opened| opened.server_users = names);
    }

    /// Returns the etcd users whose name is the common name of a member's server certificate.
    pub(crate) fn users_matching_member_certificates(&self) -> BTreeSet<String> {
        self.opened().server_users.clone()
    }
}
