//! etcd's command line. It uses flags and no environment variables, since flags are
//! visible in the process list and can be compared as a whole.

use etcd_launch::{ClusterStart, EtcdVersion, LaunchSpec};

/// The file in the certificate directory with the authority of the port for clients.
pub(crate) const CA_FILE: &str = "ca.crt";
/// The file with the authority of the port for peers.
pub(crate) const PEER_CA_FILE: &str = "peer-ca.crt";

/// etcd never renews a certificate that it has signed itself.
const SIGNED_FOR_YEARS: u32 = 10;

/// The arguments for one start. `data_dir` is etcd's data directory. `compares` says
/// whether etcd compares its data with its peers' before it serves.
pub(crate) fn etcd_arguments(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    data_dir: &str,
    compares: bool,
) -> Vec<String> {
    // etcd does not also listen on 127.0.0.1. Several agents on one machine may share
    // that address, and an operator's shell gets the advertised one.
    let for_peers =
        |host: &str| format!("{}://{host}:{}", spec.tls.peer_scheme(), spec.peer_port);
    // While TLS is switched on or off, one port for clients has both schemes.
    let for_clients = |host: &str| {
        let schemes = spec.tls.client_schemes().iter();
        let urls =
            schemes.map(|scheme| format!("{scheme}://{host}:{}", spec.client_port));
        urls.collect::<Vec<String>>().join(",")
    };
    let (bind, advertise) = (spec.bind_host(), spec.advertise_host.as_str());
    let peers = spec.peers.iter();
    let peers = peers.map(|peer| format!("{}={}", peer.name, peer.peer_url));
    let state = match spec.start {
        ClusterStart::New => "new",
        ClusterStart::Existing => "existing",
    };
    let mut arguments = vec![
        format!("--name={}", spec.pod.task_name()),
        format!("--data-dir={data_dir}"),
        format!("--listen-client-urls={}", for_clients(bind)),
        format!("--advertise-client-urls={}", for_clients(advertise)),
        format!("--listen-peer-urls={}", for_peers(bind)),
        format!("--initial-advertise-peer-urls={}", for_peers(advertise)),
        format!("--initial-cluster={}", peers.collect::<Vec<_>>().join(",")),
        format!("--initial-cluster-state={state}"),
        format!("--initial-cluster-token={}", spec.identity.token),
    ];
    arguments.extend(
        spec.metrics_port
            .map(|port| format!("--listen-metrics-urls=http://{bind}:{port}")),
    );
    // Of two equal flags, etcd takes the later one.
    arguments.splice(..0, spec.tuning.extra_flags.clone());
    let flags = spec.tuning.flags().into_iter();
    arguments.extend(flags.map(|(flag, value)| format!("--{flag}={value}")));
    if let Some(version) = version {
        arguments.extend(version.safety_flags(compares));
        arguments.extend(version.json_log_flags());
    }
    if spec.tls.has_certificates() {
        // NAT and second addresses change the source. The CA and the common name identify a peer.
        arguments
            .extend(version.map(|version| version.any_peer_source_flag().to_owned()));
        arguments.extend(match &spec.certificate_directory {
            Some(directory) => with_certificates(spec, version, directory),
            None => signing_its_own(spec, version),
        });
    }
    arguments
}

/// For a member that signs its own certificates.
fn signing_its_own(spec: &LaunchSpec, version: Option<EtcdVersion>) -> Vec<String> {
    let mut arguments = vec!["--peer-auto-tls".to_owned()];
    match &spec.tuning.certificate {
        // Only while options are checked.
        Some([certificate, key]) => {
            arguments.push(format!("--cert-file={certificate}"));
            arguments.push(format!("--key-file={key}"));
        }
        None => arguments.push("--auto-tls".to_owned()),
    }
    if version.is_some_and(EtcdVersion::signs_for_years) {
        arguments.push(format!("--self-signed-cert-validity={SIGNED_FOR_YEARS}"));
    }
    arguments
}

/// For a member with certificates in this directory.
fn with_certificates(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
    directory: &str,
) -> Vec<String> {
    let mut arguments = Vec::new();
    let tuning = &spec.tuning;
    if tuning.client_cert_auth {
        // Without this option, this file alone would make etcd demand certificates.
        arguments.push(format!("--trusted-ca-file={directory}/{CA_FILE}"));
        arguments.push("--client-cert-auth=true".to_owned());
    }
    let own = ["server.crt", "server.key"].map(|it| format!("{directory}/{it}"));
    let [certificate, key] = tuning.certificate.as_ref().unwrap_or(&own);
    arguments.push(format!("--cert-file={certificate}"));
    arguments.push(format!("--key-file={key}"));
    // etcd's JSON gateway shows a certificate to its own member, which may not let in the
    // operator's.
    let has_gateway = version.is_some_and(EtcdVersion::has_gateway_certificate);
    if tuning.certificate.is_some() && has_gateway {
        arguments.push(format!("--client-cert-file={}", own[0]));
        arguments.push(format!("--client-key-file={}", own[1]));
    }
    for (flag, file) in [
        ("peer-cert-file", "peer.crt"),
        ("peer-key-file", "peer.key"),
        ("peer-trusted-ca-file", PEER_CA_FILE),
    ] {
        arguments.push(format!("--{flag}={directory}/{file}"));
    }
    arguments.push("--peer-client-cert-auth=true".to_owned());
    // On DC/OS, other services have certificates of the same authority.
    arguments.push(format!("--peer-cert-allowed-cn={}", spec.service));
    arguments
}

#[cfg(test)]
pub(crate) mod tests {
    use etcd_launch::TlsStage;

    use super::*;

    pub(crate) fn spec() -> LaunchSpec {
        serde_json::from_str(
            r#"{"format":1,"pod":1,"generation":3,"etcd":{"directory":".","checksums":{}},
            "identity":{"token":"dcos-1","cluster_id":"c1","member_id":"b1"},
            "start":"New","history":{"was_started":false,"superseded":[]},
            "peers":[{"name":"etcd-0-node","peer_url":"http://10.0.0.1:2380"},
            {"name":"etcd-1-node","peer_url":"http://10.0.0.2:2380"}],
            "scheme":"Http","certificate_directory":null,"advertise_host":"10.0.0.2",
            "client_port":2379,"peer_port":2380,"tuning":{"heartbeat_interval_ms":100,
            "election_timeout_ms":1000,"snapshot_count":10000,
            "quota_backend_bytes":2147483648},"stop_grace_ms":30000,"paused":false}"#,
        )
        .unwrap()
    }

    #[test]
    fn whole_command_line() {
        let expected = "--name=etcd-1-node --data-dir=etcd-data \
            --listen-client-urls=http://10.0.0.2:2379 \
            --advertise-client-urls=http://10.0.0.2:2379 \
            --listen-peer-urls=http://10.0.0.2:2380 \
            --initial-advertise-peer-urls=http://10.0.0.2:2380 \
            --initial-cluster=etcd-0-node=http://10.0.0.1:2380,etcd-1-node=http://10.0.0.2:2380 \
            --initial-cluster-state=new --initial-cluster-token=dcos-1 \
            --heartbeat-interval=100 --election-timeout=1000 --snapshot-count=10000 \
            --quota-backend-bytes=2147483648";
        assert_eq!(
            etcd_arguments(&spec(), None, "etcd-data", true).join(" "),
            expected
        );
    }

    #[test]
    fn a_formed_cluster_is_joined() {
        let spec = LaunchSpec {
            start: ClusterStart::Existing,
            ..spec()
        };
        let arguments = etcd_arguments(&spec, None, "etcd-data", true);
        assert!(arguments.contains(&"--initial-cluster-state=existing".to_owned()));
    }

    #[test]
    fn a_member_with_a_network_of_its_own_listens_everywhere_in_it() {
        let name = "etcd-1-node.etcd.autoip.dcos.thisdcos.directory";
        let spec = LaunchSpec {
            advertise_host: name.into(),
            listen_host: Some("0.0.0.0".into()),
            ..spec()
        };
        let arguments = etcd_arguments(&spec, None, "etcd-data", true);
        assert_eq!(
            arguments[2..6],
            [
                "--listen-client-urls=http://0.0.0.0:2379".to_owned(),
                format!("--advertise-client-urls=http://{name}:2379"),
                "--listen-peer-urls=http://0.0.0.0:2380".to_owned(),
                format!("--initial-advertise-peer-urls=http://{name}:2380"),
            ]
        );
    }

    #[test]
    fn the_v2_api_is_served_when_asked_for() {
        let mut spec = spec();
        spec.tuning.enable_v2 = true;
        let arguments = etcd_arguments(&spec, None, "etcd-data", true);
        assert!(arguments.contains(&"--enable-v2=true".to_owned()));
    }

    #[test]
    fn stages_of_tls() {
        let arguments = |tls: TlsStage, client_cert_auth: bool| {
            let mut spec = LaunchSpec {
                tls,
                certificate_directory: Some("certificates".into()),
                ..spec()
            };
            spec.tuning.client_cert_auth = client_cert_auth;
            etcd_arguments(&spec, None, "etcd-data", true).join(" ")
        };
        let clients = "--listen-client-urls=http://10.0.0.2:2379,https://10.0.0.2:2379 ";
        let key = "--peer-key-file=certificates/peer.key";
        for (stage, parts) in [
            (
                TlsStage::Prepared,
                [clients, "--listen-peer-urls=http://", key],
            ),
            (
                TlsStage::Peers,
                [clients, "--listen-peer-urls=https://", key],
            ),
            (
                TlsStage::On,
                ["--listen-client-urls=https://10.0.0.2:2379 ", "", key],
            ),
        ] {
            let found = arguments(stage, false);
            assert!(parts.iter().all(|part| found.contains(part)), "{found}");
            assert!(
                !found.contains("--trusted-ca-file"),
                "clients need certificates"
            );
        }
        assert!(!arguments(TlsStage::Off, true).contains("cert"));
        assert!(arguments(TlsStage::On, true).contains("--client-cert-auth=true"));
    }
}
