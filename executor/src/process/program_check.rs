//! Checks that programs and ports are as the launch spec says.

use std::fs::File;
use std::io;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use etcd_admin::binary::checksum;
use etcd_launch::spec::bare_host;
use etcd_launch::{EtcdVersion, LaunchSpec, Refusal, Sha256};
use tokio::task::spawn_blocking;

use super::closed_directory;

/// After a member has ended, its ports are free within milliseconds. A port that is in
/// use for longer belongs to another process.
const PORTS_FREE_WITHIN: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Checks that all programs exist, are executable and have the right checksums. Then asks
/// etcd for its version.
pub(crate) async fn check_programs(
    spec: &LaunchSpec,
    sandbox: &Path,
) -> Result<Option<EtcdVersion>, Refusal> {
    let directory = sandbox.join(&spec.etcd.directory);
    for (name, expected) in &spec.etcd.checksums {
        let (path, expected) = (directory.join(name), expected.clone());
        // A checksum takes some tenths of a second, in which the executor supervises etcd or downloads a backup.
        spawn_blocking(move || check_program(&path, Some(&expected)))
            .await
            .map_err(|error| Refusal::ProgramNotExecutable {
                path: directory.join(name).display().to_string(),
                why: error.to_string(),
            })??;
    }
    let etcd = directory.join("etcd");
    check_program(&etcd, None)?;
    // An etcd with an unknown version gets no special flags.
    let version = etcd_admin::binary::version_of(&etcd).await;
    version.map_err(|why| Refusal::ProgramNotExecutable {
        path: etcd.display().to_string(),
        why,
    })
}

/// Links `etcdctl` and `etcdutl` from an unpacked release archive into the sandbox, which is on the
/// `PATH` of `dcos task exec`.
pub(crate) fn link_tools(spec: &LaunchSpec, sandbox: &Path) {
    for tool in ["etcdctl", "etcdutl"] {
        let (target, link) = (
            Path::new(&spec.etcd.directory).join(tool),
            sandbox.join(tool),
        );
        if sandbox.join(&target).is_file()
            && !link.exists()
            && let Err(error) = std::os::unix::fs::symlink(target, link)
        {
            tracing::warn!(%error, tool, "cannot link the tool into the sandbox");
        }
    }
}

/// Checks that this etcd supports the options. With an unknown flag it would end at once,
/// with a less helpful message.
pub(crate) fn check_options(
    spec: &LaunchSpec,
    version: Option<EtcdVersion>,
) -> Result<(), Refusal> {
    match version {
        Some(version) if spec.tuning.enable_v2 && !version.accepts_enable_v2() => {
            Err(Refusal::NotSupported {
                option: "etcd.enable_v2".to_owned(),
                why: format!(
                    "etcd {version} has no v2 API. 3.5 is the last version that has it"
                ),
            })
        }
        _ => Ok(()),
    }
}

/// Checks that a program can be executed and has the right checksum, if one is given.
pub(crate) fn check_program(
    path: &Path,
    expected: Option<&Sha256>,
) -> Result<(), Refusal> {
    let shown = path.display().to_string();
    let unusable = |why: String| Refusal::ProgramNotExecutable {
        path: shown.clone(),
        why,
    };
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let path = shown.clone();
            return Err(Refusal::ProgramMissing { path });
        }
        opened => opened.map_err(|error| match closed_directory::find(path) {
            Some(closed) => unusable(closed.to_string()),
            None => unusable(error.to_string()),
        })?,
    };
    let executable = file.metadata().is_ok_and(|metadata| {
        metadata.is_file() && metadata.permissions().mode() & 0o111 != 0
    });
    if !executable {
        return Err(unusable("it has no permission to be executed".to_owned()));
    }
    let Some(expected) = expected else {
        return Ok(());
    };
    match checksum(&file) {
        Ok(found) if found == *expected => Ok(()),
        Ok(found) => Err(Refusal::WrongChecksum {
            path: shown,
            expected: expected.clone(),
            found,
        }),
        Err(error) => Err(unusable(error.to_string())),
    }
}

/// Where etcd listens if the agent advertises an address that its host does not have, as behind NAT: where
/// the agent listens. Any other missing address is an error, for example that of a host that has moved.
pub(crate) fn listen_host_behind_nat(
    spec: &LaunchSpec,
    agent_host: &str,
) -> Option<String> {
    let is_foreign = |host: &str| {
        TcpListener::bind((host, 0))
            .is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    };
    let is_behind_nat = spec.advertise_host == agent_host && is_foreign(agent_host);
    is_behind_nat.then(|| {
        let of_agent = std::env::var("LIBPROCESS_IP")
            .ok()
            .filter(|host| !is_foreign(host));
        of_agent.unwrap_or_else(|| "0.0.0.0".to_owned())
    })
}

/// Waits until all ports are free.
pub(crate) async fn wait_for_ports(spec: &LaunchSpec) -> Result<(), Refusal> {
    let started = tokio::time::Instant::now();
    for port in [spec.client_port, spec.peer_port]
        .into_iter()
        .chain(spec.metrics_port)
    {
        while let Err(error) = TcpListener::bind((bare_host(spec.bind_host()), port)) {
            if started.elapsed() >= PORTS_FREE_WITHIN {
                let address = format!("{}:{port}", spec.bind_host());
                return Err(refusal_of_bind(address, &error));
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    Ok(())
}

fn refusal_of_bind(address: String, error: &io::Error) -> Refusal {
    match error.kind() {
        io::ErrorKind::AddrInUse => Refusal::PortTaken { address },
        _ => Refusal::AddressUnusable {
            address,
            why: error.to_string(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(enable_v2: bool, version: &str, expected: &str) {
        let spec = serde_json::json!({
            "format": 1, "pod": 1, "generation": 3,
            "etcd": {"directory": ".", "checksums": {}},
            "identity": {"token": "t", "cluster_id": "c1", "member_id": "b1"},
            "start": "New", "history": {"was_started": false, "superseded": []},
            "peers": [], "scheme": "Http", "certificate_directory": null,
            "advertise_host": "10.0.0.2", "client_port": 2379, "peer_port": 2380,
            "tuning": {"heartbeat_interval_ms": 100, "election_timeout_ms": 1000,
                "snapshot_count": 10000, "quota_backend_bytes": 1, "enable_v2": enable_v2},
            "stop_grace_ms": 30000, "paused": false,
        });
        let spec: LaunchSpec = serde_json::from_value(spec).unwrap();
        let refusal = check_options(&spec, EtcdVersion::parse(version)).err();
        let found = refusal.map_or("fine".to_owned(), |refusal| refusal.to_string());
        assert_eq!(found, expected, "{enable_v2} {version}");
    }

    #[test]
    fn the_v2_api_is_asked_for_only_where_it_is() {
        check(true, "3.4.23", "fine");
        check(true, "3.5.30", "fine");
        check(
            true,
            "3.6.1",
            "etcd.enable_v2 is not supported: etcd 3.6.1 has no v2 API. 3.5 is the \
             last version that has it",
        );
        check(false, "3.6.1", "fine");
        check(true, "something else", "fine");
    }
}
