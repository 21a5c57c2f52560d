//! Certificates that grant more than their holders were given.

use std::collections::BTreeSet;

use etcd_conditions::{Code, Condition, Remedy};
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
    /// Holds if `scheduler.client_ca` has a CA of etcd's clients, or the issuer of one.
    pub(crate) fn shared_client_ca(
        &self,
        numbers: &Authority,
        api: &Tls,
    ) -> Option<Condition> {
        let trusted: BTreeSet<Vec<u8>> =
            api.client_cas().iter().map(|pem| name_of(pem)).collect();
        let is_trusted = |pem: &String| {
            let issuer =
                reading::read(pem, |certificate| certificate.issuer().as_raw().to_vec());
            trusted.contains(&name_of(pem))
                || issuer.is_some_and(|name| trusted.contains(&name))
        };
        if trusted.is_empty()
            || !reading::certificates_in(&self.for_clients(numbers).ok()?)
                .iter()
                .any(is_trusted)
        {
            return None;
        }
        let cause = "scheduler.client_ca trusts the CA of etcd's clients, so each application's certificate has write \
                     access to the API, and can issue one for root";
        let remedy = Remedy::manual(
            "Put a CA that signs only for operators into that file. No restart is needed",
        );
        Some(Condition::of_service(Code::SharedClientCa, cause).with([remedy]))
    }

    pub(crate) fn note_server_name(&self, pod: SlotName, der: &CertificateDer<'_>) {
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

    /// Asks etcd for its users only if a certificate has a name. Without an answer, the last result stays.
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

    pub(crate) fn member_names_user(&self) -> Option<Condition> {
        let names = Vec::from_iter(self.opened().server_users.iter().cloned());
        if names.is_empty() {
            return None;
        }
        let cause = format!(
            "The client port's certificate has the common name of the etcd user {}, so clients of the JSON gateway can \
             act as that user without a password",
            names.join(", ")
        );
        let remedy = Remedy::manual(
            "Replace etcd.tls_certificate with one that has no common name, or delete the user",
        );
        Some(Condition::of_service(Code::MemberNamesUser, cause).with([remedy]))
    }
}
