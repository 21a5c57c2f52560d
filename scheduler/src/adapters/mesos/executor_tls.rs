//! Passes the CA certificates and the agent's hostname to each executor, so that it can verify the
//! TLS certificate of its agent. Agents do not pass their own TLS settings on to executors.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use etcd_launch::{AGENT_HOSTNAME_VARIABLE, MESOS_CA_VARIABLE};
use etcd_planner::Model;
use mesos_v1::scheduler::Call;
use mesos_v1::v1;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The largest CA bundle that is passed to executors. Linux allows 128 KiB per environment
/// variable, and Mesos passes the whole environment in a single variable. With a larger bundle,
/// executors use the certificate store of their host.
const MAX_CA_BYTES: usize = 48 << 10;

pub(crate) struct ExecutorTls {
    ca_bundle: String,
}

impl ExecutorTls {
    /// Keeps only the certificates in `pem`, since the file may also contain a private key.
    pub(crate) fn new(pem: &[u8]) -> Self {
        let mut ca_bundle = String::new();
        for certificate in CertificateDer::pem_slice_iter(pem).flatten() {
            ca_bundle.extend([
                "-----BEGIN CERTIFICATE-----\n",
                &BASE64.encode(certificate),
                "\n-----END CERTIFICATE-----\n",
            ]);
        }
        if ca_bundle.len() > MAX_CA_BYTES {
            tracing::warn!(
                "scheduler.mesos_ca is too large to pass on, so executors use the CAs of their hosts"
            );
            ca_bundle.clear();
        }
        ExecutorTls { ca_bundle }
    }

    /// Adds the CA bundle and the agent's hostname to the environment of each executor that `call`
    /// launches.
    pub(crate) fn add_to(&self, call: &mut Call, model: &Model) {
        let operations = call
            .accept
            .iter_mut()
            .flat_map(|accept| &mut accept.operations);
        let launches = operations.filter_map(|operation| operation.launch.as_mut());
        for task in launches.flat_map(|launch| &mut launch.task_infos) {
            let Some(command) = task
                .executor
                .as_mut()
                .and_then(|executor| executor.command.as_mut())
            else {
                continue;
            };
            let variables = [
                (MESOS_CA_VARIABLE, self.ca_bundle.as_str()),
                (
                    AGENT_HOSTNAME_VARIABLE,
                    hostname(model, &task.agent_id).unwrap_or_default(),
                ),
            ];
            let variables = variables.map(|(name, value)| v1::environment::Variable {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                ..Default::default()
            });
            command
                .environment
                .get_or_insert_default()
                .variables
                .extend(variables);
        }
    }
}

fn hostname<'a>(model: &'a Model, agent: &v1::AgentId) -> Option<&'a str> {
    let listed = model
        .observed
        .agents
        .iter()
        .flatten()
        .map(|(id, facts)| (id, &facts.hostname));
    let placements = model
        .state
        .slots()
        .values()
        .filter_map(|slot| slot.placement());
    let mut hostnames = listed
        .chain(placements.map(|placement| (&placement.agent_id, &placement.hostname)));
    hostnames
        .find(|(id, _)| id.0 == agent.value)
        .map(|(_, hostname)| hostname.0.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_key_nor_a_huge_bundle_is_passed_on() {
        let certificate =
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
        assert_eq!(
            ExecutorTls::new(format!("{key}{certificate}").as_bytes()).ca_bundle,
            certificate
        );
        assert_eq!(
            ExecutorTls::new(certificate.repeat(2000).as_bytes()).ca_bundle,
            ""
        );
    }
}
