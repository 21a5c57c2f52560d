//! A launch order as Mesos wants it.

use etcd_launch::certificates::SELF_SIGNED_FILE;
use etcd_launch::verification::VerifyBackup;
use etcd_launch::{EtcdProgram, FORMAT, LaunchSpec};
use etcd_planner::model::effect::LaunchOrder;
use etcd_planner::model::observed::Verification;
use etcd_planner::model::offer::AgentId;
use mesos_v1::v1;
use reqwest::Url;

use super::network;
use super::reservations::Reserver;
use crate::adapters::artifacts::reuse::SANDBOX_DELETED;
use crate::adapters::artifacts::{EXECUTOR_FILE, Fetch, FetchUri};

/// What every launch of this scheduler has in common.
#[derive(Clone, Debug)]
pub(crate) struct LaunchFrame {
    /// Who reserves and launches.
    pub(crate) reserver: Reserver,
    /// What follows a task's name in its DNS name.
    pub(crate) framework_host: String,
    /// What follows an endpoint's name in the name of its virtual address.
    pub(crate) framework_vip_host: String,
}

/// The TaskInfo of a launch, or why the spec cannot be written.
pub(crate) fn task_info(
    frame: &LaunchFrame,
    order: &LaunchOrder,
    fetch: &Fetch,
) -> Result<v1::TaskInfo, serde_json::Error> {
    let pod = order.spec.pod;
    let placement = &order.placement;
    let is_reader = order.spec.generation.is_reader();
    Ok(v1::TaskInfo {
        name: if is_reader {
            pod.reader_name()
        } else {
            pod.task_name()
        },
        task_id: v1::TaskId {
            value: order.task_id.0.clone(),
        },
        agent_id: v1::AgentId {
            value: placement.agent_id.0.clone(),
        },
        resources: frame.reserver.of_task(pod, placement),
        executor: Some(executor_info(frame, order, fetch)),
        data: Some(serde_json::to_vec(&order.spec)?.into()),
        discovery: (!is_reader).then(|| network::discovery(pod, order)),
        labels: cluster_label(&order.spec),
        ..Default::default()
    })
}

/// The label with the ID of a member's cluster.
///
/// The master keeps a task's labels while its agent is unreachable, but not its data. A scheduler that has lost its
/// state learns from it which cluster ran last.
pub(super) const CLUSTER_LABEL: &str = "etcd_cluster_id";

fn cluster_label(spec: &LaunchSpec) -> Option<v1::Labels> {
    if spec.identity.is_unknown() {
        return None;
    }
    let label = v1::Label {
        key: CLUSTER_LABEL.to_owned(),
        value: Some(spec.identity.cluster_id.to_string()),
    };
    Some(v1::Labels {
        labels: vec![label],
    })
}

pub(crate) fn prepend_command(task: &mut v1::TaskInfo, prelude: &str) {
    let command = task
        .executor
        .as_mut()
        .and_then(|executor| executor.command.as_mut()?.value.as_mut());
    if let Some(command) = command {
        command.insert_str(0, prelude);
    }
}

fn executor_info(
    frame: &LaunchFrame,
    order: &LaunchOrder,
    fetch: &Fetch,
) -> v1::ExecutorInfo {
    let command = v1::CommandInfo {
        environment: Some(environment(frame, order)),
        // The user who owns the data on the volume, or the user of the framework.
        user: order.placement.user.clone(),
        ..command(fetch)
    };
    v1::ExecutorInfo {
        container: network::container(order),
        resources: frame.reserver.of_executor(order.spec.pod, &order.placement),
        // The executor stops etcd gracefully within this time.
        shutdown_grace_period: Some(v1::DurationInfo {
            nanoseconds: i64::try_from(order.spec.stop_grace_ms.saturating_add(5_000))
                .unwrap_or(i64::MAX / 1_000_000)
                .saturating_mul(1_000_000),
        }),
        ..executor(frame, "etcd", &order.executor_id.0, command)
    }
}

fn executor(
    frame: &LaunchFrame,
    name: &str,
    id: &str,
    command: v1::CommandInfo,
) -> v1::ExecutorInfo {
    v1::ExecutorInfo {
        r#type: Some(v1::executor_info::Type::Custom.into()),
        executor_id: v1::ExecutorId {
            value: id.to_owned(),
        },
        framework_id: Some(v1::FrameworkId {
            value: frame.reserver.framework_id.clone(),
        }),
        name: Some(name.to_owned()),
        command: Some(command),
        ..Default::default()
    }
}

/// The launch command's exit code if the agent cannot run the executor, and its message.
const WRONG_ARCHITECTURE: (i32, &str) = (
    71,
    "the agent has another CPU architecture than the executor. \
     Exclude such agents with node.placement_constraint, or install the release for their architecture",
);

const NO_SHA256SUM: (i32, &str) = (
    72,
    "sha256sum is missing on the agent, or in its default container image",
);

/// Why the launch command has ended with this status of `waitpid`, if it was before the executor began.
pub(crate) fn launch_error(status: i32) -> Option<&'static str> {
    let mut known = [WRONG_ARCHITECTURE, NO_SHA256SUM, SANDBOX_DELETED].into_iter();
    known
        .find(|(code, _)| code << 8 == status)
        .map(|(_, message)| message)
}

/// Byte 18 of an ELF file is its machine. An agent may still have an emulator for another one.
fn architecture_check() -> String {
    let (code, message) = WRONG_ARCHITECTURE;
    format!(
        "machine() {{ od -An -j18 -N1 \"$1\"; }}; \
         [ \"$(machine {EXECUTOR_FILE})\" = \"$(machine /bin/sh)\" ] || \
         [ \"$(head -c 4 {EXECUTOR_FILE} | tail -c 3)\" != ELF ] || \
         ./{EXECUTOR_FILE} --version >/dev/null 2>&1 || {{ echo '{message}' >&2; exit {code}; }}; "
    )
}

/// The shell is Mesos' own way to start anything; it only checks that what was
/// fetched is what we meant, and then becomes the executor.
fn command(fetch: &Fetch) -> v1::CommandInfo {
    let checks: String = fetch
        .checks
        .iter()
        .map(|(file, checksum)| {
            format!(
                "case $(sha256sum < '{file}') in {checksum}*) ;; *) \
                 echo 'the fetched {file} has a wrong SHA-256 sum' >&2; exit 70 ;; esac; "
            )
        })
        .collect();
    let (code, message) = NO_SHA256SUM;
    v1::CommandInfo {
        uris: fetch.uris.iter().map(fetcher_uri).collect(),
        shell: Some(true),
        value: Some(format!(
            "command -v sha256sum >/dev/null || {{ echo '{message}' >&2; exit {code}; }}; \
             {checks}{}exec ./{EXECUTOR_FILE}",
            architecture_check()
        )),
        ..Default::default()
    }
}

/// The TaskInfo that verifies a backup on an agent. The resources are those of the task and of its
/// executor.
pub(crate) fn verification(
    frame: &LaunchFrame,
    agent_id: &AgentId,
    verification: &Verification,
    snapshot_url: String,
    etcd: EtcdProgram,
    [for_task, for_executor]: [Vec<v1::Resource>; 2],
    fetch: &Fetch,
) -> Result<v1::TaskInfo, serde_json::Error> {
    let request = VerifyBackup {
        format: FORMAT,
        backup: verification.backup.clone(),
        snapshot_url,
        etcd,
        revision: verification.revision,
    };
    let name = "verification";
    let id = &verification.task_id.0;
    Ok(v1::TaskInfo {
        name: name.to_owned(),
        task_id: v1::TaskId { value: id.clone() },
        agent_id: v1::AgentId {
            value: agent_id.0.clone(),
        },
        resources: for_task,
        executor: Some(v1::ExecutorInfo {
            resources: for_executor,
            ..executor(frame, name, id, command(fetch))
        }),
        data: Some(serde_json::to_vec(&request)?.into()),
        ..Default::default()
    })
}

fn fetcher_uri(file: &FetchUri) -> v1::command_info::Uri {
    v1::command_info::Uri {
        value: file.uri.clone(),
        executable: Some(file.executable),
        extract: Some(file.extract),
        cache: Some(false),
        output_file: Some(file.output_file.clone()),
    }
}

/// The pod's own member, or the others while it is paused.
fn etcdctl_endpoints(spec: &LaunchSpec) -> String {
    let mut hosts: Vec<String> = spec
        .peers
        .iter()
        .filter(|peer| spec.paused && peer.name != spec.pod.task_name())
        .filter_map(|peer| Some(Url::parse(&peer.peer_url).ok()?.host_str()?.to_owned()))
        .collect();
    if hosts.is_empty() {
        hosts.push(spec.advertise_host.clone());
    }
    let (scheme, port) = (spec.tls.client_scheme(), spec.client_port);
    let urls: Vec<String> = hosts
        .iter()
        .map(|host| format!("{scheme}://{host}:{port}"))
        .collect();
    urls.join(",")
}

/// The names that tasks of the SDK find in their environment, and what an
/// operator's shell in the container needs to use etcdctl at once.
fn environment(frame: &LaunchFrame, order: &LaunchOrder) -> v1::Environment {
    let spec = &order.spec;
    let variables = [
        // The sandbox first; its absolute path is not known before the launch.
        (
            "PATH",
            ".:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin".to_owned(),
        ),
        ("ETCDCTL_ENDPOINTS", etcdctl_endpoints(spec)),
        ("POD_INSTANCE_INDEX", spec.pod.pod().0.to_string()),
        ("TASK_NAME", spec.pod.task_name()),
        ("FRAMEWORK_NAME", frame.reserver.service.clone()),
        ("FRAMEWORK_HOST", frame.framework_host.clone()),
        ("FRAMEWORK_VIP_HOST", frame.framework_vip_host.clone()),
        ("PORT_CLIENT", spec.client_port.to_string()),
        ("PORT_PEER", spec.peer_port.to_string()),
        (
            "PEER_URL",
            format!(
                "{}://{}:{}",
                spec.tls.peer_scheme(),
                spec.advertise_host,
                spec.peer_port
            ),
        ),
    ];
    let certificates = match &spec.certificate_directory {
        Some(directory) => [
            ("ETCDCTL_CACERT", "ca.crt"),
            ("ETCDCTL_CERT", "client.crt"),
            ("ETCDCTL_KEY", "server.key"),
        ]
        .map(|(name, file)| (name, format!("{directory}/{file}")))
        .to_vec(),
        // The other members' self-signed certificates are not in this container.
        None if spec.tls.has_certificates() && spec.paused => {
            vec![("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", "true".to_owned())]
        }
        None if spec.tls.has_certificates() => {
            vec![("ETCDCTL_CACERT", SELF_SIGNED_FILE.to_owned())]
        }
        None => Vec::new(),
    };
    let domain = order.placement.domain.iter();
    let domain = domain.flat_map(|domain| {
        [
            ("REGION", domain.region.clone()),
            ("ZONE", domain.zone.clone()),
        ]
    });
    v1::Environment {
        variables: variables
            .into_iter()
            .chain(domain)
            .chain(certificates)
            .map(|(name, value)| v1::environment::Variable {
                name: name.to_owned(),
                r#type: Some(v1::environment::variable::Type::Value.into()),
                value: Some(value),
                ..Default::default()
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn a_missing_program_is_not_called_a_wrong_sum() {
        let fetch = Fetch {
            uris: Vec::new(),
            checks: [("/dev/null".into(), "0".repeat(64).parse().unwrap())].into(),
        };
        for (path, expected, named) in [
            ("/nonexistent", NO_SHA256SUM.1, Some(NO_SHA256SUM.1)),
            ("/usr/bin:/bin", "wrong SHA-256", None),
        ] {
            let output = std::process::Command::new("/bin/sh")
                .args(["-c", command(&fetch).value()])
                .env("PATH", path)
                .output()
                .unwrap();
            assert!(
                String::from_utf8_lossy(&output.stderr).contains(expected),
                "{output:?}"
            );
            assert_eq!(launch_error(output.status.into_raw()), named);
        }
    }

    #[test]
    fn a_deleted_previous_sandbox_is_named() {
        let sandbox = tempfile::tempdir().unwrap();
        let reusable = crate::adapters::artifacts::reuse::ReusableBinaryOffers::default();
        let any = crate::adapters::artifacts::reuse::LaunchKind::Any;
        let reservation = etcd_planner::model::offer::ReservationId("r".into());
        let now = std::time::Instant::now();
        let launch = |end: &str| {
            let mut fetch = Fetch {
                uris: Vec::new(),
                checks: Vec::new(),
            };
            let mut etcd = EtcdProgram {
                directory: "v3".into(),
                checksums: Default::default(),
            };
            let prelude = reusable.launch_command_prefix(
                &reservation,
                &mut fetch,
                &mut etcd,
                any,
                now,
            );
            std::process::Command::new("/bin/sh")
                .args(["-c", &format!("{prelude}{end}")])
                .current_dir(&sandbox)
                .output()
                .unwrap()
        };
        let id = launch(&format!("printf ${}", etcd_launch::reuse::ID_VARIABLE)).stdout;
        let offer = etcd_launch::reuse::ReusableBinaries {
            id: String::from_utf8(id).unwrap(),
            sandbox: sandbox.path().join("deleted").display().to_string(),
            ..Default::default()
        };
        reusable.offer(reservation.clone(), offer, any, now);

        let output = launch("true");
        let error = launch_error(output.status.into_raw());
        assert!(
            error.is_some_and(|error| error.contains("deleted the previous sandbox")),
            "{output:?}"
        );
    }
}
