//! The scheduler process: its programs and its network addresses.

use std::net::IpAddr;

use super::Findings;
use crate::{Options, Signer, TlsCa};

impl Findings<'_> {
    /// Where the executor and etcd come from.
    pub(super) fn scheduler_artifacts(&mut self) {
        let Options {
            scheduler, etcd, ..
        } = self.options;
        let sources = [
            (
                ("scheduler.executor", scheduler.executor.is_some()),
                ("scheduler.executor_uri", scheduler.executor_uri.is_some()),
                (
                    "scheduler.executor_sha256",
                    scheduler.executor_sha256.is_some(),
                ),
            ),
            (
                ("scheduler.etcd_dir", scheduler.etcd_dir.is_some()),
                ("etcd.uri", etcd.uri.is_some()),
                ("etcd.sha256", etcd.sha256.is_some()),
            ),
        ];
        for ((local, has_local), (uri, has_uri), (sha256, has_sha256)) in sources {
            if has_local && has_uri {
                self.refuse(
                    uri,
                    &[local],
                    format!("allowed: {local} or {uri}, not both"),
                );
            }
            if has_uri && !has_sha256 {
                self.refuse(
                    sha256,
                    &[uri],
                    format!("allowed: the SHA-256 sum of the file at {uri}"),
                );
            }
            if has_sha256 && !has_uri {
                self.warn(sha256, format!("this option has no effect without {uri}"));
            }
        }
        // The DC/OS package names its executor, and carries etcd too.
        if scheduler.etcd_dir.is_none()
            && etcd.uri.is_none()
            && scheduler.executor_uri.is_none()
        {
            self.refuse(
                "scheduler.etcd_dir",
                &["etcd.uri"],
                "allowed: the directory that contains etcd and etcdctl. Or set etcd.uri, \
                 etcd.sha256 and etcd.version",
            );
        }
    }

    /// TLS for the API.
    pub(super) fn api_tls(&mut self) {
        let scheduler = &self.options.scheduler;
        let [certificate, key] = ["scheduler.tls_certificate", "scheduler.tls_key"];
        let given = [&scheduler.tls_certificate, &scheduler.tls_key].map(Option::is_some);
        self.certificate_and_key([certificate, key], given);
        let given =
            [&scheduler.mesos_certificate, &scheduler.mesos_key].map(Option::is_some);
        self.certificate_and_key(
            ["scheduler.mesos_certificate", "scheduler.mesos_key"],
            given,
        );
        if scheduler.client_ca.is_some() && scheduler.tls_certificate.is_none() {
            let why = "it needs scheduler.tls_certificate";
            self.refuse("scheduler.client_ca", &[certificate], why);
        }
    }

    /// A certificate is of no use without its key.
    fn certificate_and_key(
        &mut self,
        [certificate, key]: [&'static str; 2],
        given: [bool; 2],
    ) {
        match given {
            [true, false] => self.refuse(key, &[certificate], NEEDS_BOTH),
            [false, true] => self.refuse(certificate, &[key], NEEDS_BOTH),
            _ => {}
        }
    }

    /// Certificates that operators bring for the port for clients.
    pub(super) fn own_certificates(&mut self) {
        let etcd = &self.options.etcd;
        let given = [&etcd.tls_certificate, &etcd.tls_key].map(Option::is_some);
        self.certificate_and_key(["etcd.tls_certificate", "etcd.tls_key"], given);
        if etcd.tls_certificate.is_none() || etcd.tls_ca_key.is_some() {
            let names = ["etcd.tls_ca_certificate", "etcd.tls_ca_key"];
            let given = [&etcd.tls_ca_certificate, &etcd.tls_ca_key];
            let given = given.map(Option::is_some);
            self.certificate_and_key(names, given);
        } else if etcd.tls_ca_certificate.is_none() {
            self.refuse(
                "etcd.tls_ca_certificate",
                &["etcd.tls_certificate"],
                "etcd.tls_certificate needs the certificate of the CA that signed it",
            );
        }
    }

    /// Certificates of members and clients. A host that is lost must not take the key of the
    /// certificate authorities with it.
    pub(super) fn authorities(&mut self) {
        let (scheduler, etcd) = (&self.options.scheduler, &self.options.etcd);
        let has_key = scheduler.ca_key_file.is_some()
            || etcd.tls_ca_key_uri.is_some()
            || !etcd.tls_ca_key_secret.is_empty()
            || self.options.signer() != Signer::Scheduler;
        let has_account = !self.options.service.service_account_secret.is_empty();
        let members_sign = etcd.tls_enabled && self.options.signer() == Signer::Members;
        let wrong: [(bool, &'static str, &[&'static str], &str); 7] = [
            (
                etcd.tls_enabled && scheduler.zookeeper.is_some() && !has_key,
                "scheduler.ca_key_file",
                &["etcd.tls_enabled", "scheduler.zookeeper"],
                "it encrypts the CAs in ZooKeeper. On DC/OS, set \
                 etcd.tls_ca_key_secret or etcd.tls_ca_key_uri",
            ),
            (
                etcd.tls_ca == TlsCa::Dcos && !has_account,
                "etcd.tls_ca",
                &["service.service_account_secret"],
                "dcos needs service.service_account_secret",
            ),
            (
                etcd.auth_enabled && !etcd.client_cert_auth,
                "etcd.auth_enabled",
                &["etcd.client_cert_auth"],
                "it needs etcd.client_cert_auth = true",
            ),
            (
                members_sign && etcd.client_cert_auth,
                "etcd.client_cert_auth",
                &["etcd.use_auto_tls"],
                "it needs a CA that signs client certificates. Set etcd.use_auto_tls = false; \
                 a running cluster needs etcd.tls_enabled = false before that",
            ),
            (
                members_sign && etcd.tls_certificate.is_some(),
                "etcd.tls_certificate",
                &["etcd.use_auto_tls"],
                "allowed: no path while etcd.use_auto_tls is on",
            ),
            (
                members_sign && self.options.service.virtual_network_enabled,
                "etcd.use_auto_tls",
                &["service.virtual_network_enabled"],
                "members on a virtual network cannot self-sign a certificate for their address. Set \
                 etcd.use_auto_tls = false; \
                 a running cluster needs etcd.tls_enabled = false before that",
            ),
            (
                etcd.client_cert_auth && !etcd.tls_enabled,
                "etcd.client_cert_auth",
                &["etcd.tls_enabled"],
                "it needs etcd.tls_enabled = true",
            ),
        ];
        for (_, option, beside, why) in wrong.into_iter().filter(|it| it.0) {
            self.refuse(option, beside, why);
        }
    }

    /// An archive does not tell its version, and a program that is served does.
    pub(super) fn etcd_version(&mut self) {
        let etcd = &self.options.etcd;
        let has_patch = |version: &String| version.split('.').count() == 3;
        if etcd.uri.is_some() && !etcd.version.as_ref().is_some_and(has_patch) {
            self.refuse(
                "etcd.version",
                &["etcd.uri"],
                "allowed: the version of the etcd in etcd.uri, such as 3.5.30",
            );
        }
    }

    /// Masters, agents and clients must be able to connect.
    pub(super) fn scheduler_network(&mut self) {
        let scheduler = &self.options.scheduler;
        if scheduler.masters.is_empty() {
            self.refuse(
                "scheduler.masters",
                &[],
                "allowed: at least one Mesos master as host:port",
            );
        }
        if scheduler.standby && scheduler.zookeeper.is_none() {
            self.refuse(
                "scheduler.standby",
                &["scheduler.zookeeper"],
                "it needs scheduler.zookeeper",
            );
        }
        let listens_at = scheduler.listen.ip();
        if listens_at.is_unspecified() && scheduler.advertise_url.is_none() {
            self.refuse(
                "scheduler.advertise_url",
                &["scheduler.listen"],
                format!(
                    "allowed: the URL at which agents reach the scheduler. It is required \
                     while scheduler.listen is {}",
                    scheduler.listen
                ),
            );
        }
        let needs_token = scheduler.token_file.is_some()
            || scheduler.dcos_url.is_some()
            || scheduler.client_ca.is_some();
        if !listens_at.is_loopback() && (!needs_token || scheduler.insecure_api) {
            let danger = format!(
                "anyone who can connect to {} could read and destroy all data",
                scheduler.listen
            );
            if scheduler.insecure_api {
                self.warn("scheduler.insecure_api", danger);
            } else {
                self.refuse(
                    "scheduler.token_file",
                    &["scheduler.listen"],
                    format!("{danger}. Or set scheduler.insecure_api = true"),
                );
            }
        }
        let far_master = scheduler.masters.iter().find(|master| !is_loopback(master));
        if let (true, None, Some(master)) = (
            listens_at.is_loopback(),
            &scheduler.advertise_url,
            far_master,
        ) {
            self.warn(
                "scheduler.listen",
                format!(
                    "only this machine can connect to {}. Agents of the master {master} \
                     cannot fetch the executor.",
                    scheduler.listen
                ),
            );
        }
    }
}

/// Whether `host:port` names this machine.
fn is_loopback(host_and_port: &str) -> bool {
    let host = host_and_port
        .rsplit_once(':')
        .map_or(host_and_port, |(host, _)| host);
    let address: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    host == "localhost" || address.is_some_and(|address| address.is_loopback())
}

const NEEDS_BOTH: &str = "TLS needs a certificate and its key";
