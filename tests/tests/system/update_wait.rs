//! At the moment at which `update start --wait` returns, etcd's member list and the members' processes are as
//! requested. Nothing here waits a second time.

use std::collections::BTreeSet;
use std::fs;

use etcd_config::ChangeClass;
use etcd_tests::{Service, programs};
use serde_json::json;

use self::Expected::{
    Argument, Authentication, Members, Replaced, Restarted, RootPassword,
};
use crate::shell::Shell;

#[derive(Clone, Copy, Debug)]
enum Expected {
    /// Each member has a new process.
    Restarted,
    /// The same, and its command line has this.
    Argument(&'static str),
    /// Each member has a new ID.
    Replaced,
    Members(usize),
    Authentication(bool),
    RootPassword,
}

/// An option, its new value with any further arguments, and what follows.
type Row = (&'static str, &'static str, Expected);

const TUNING: &[Row] = &[
    (
        "etcd.heartbeat_interval",
        "110",
        Argument("--heartbeat-interval=110"),
    ),
    (
        "etcd.election_timeout",
        "1200",
        Argument("--election-timeout=1200"),
    ),
    (
        "etcd.snapshot_count",
        "7000",
        Argument("--snapshot-count=7000"),
    ),
    (
        "etcd.quota",
        "32",
        Argument("--quota-backend-bytes=33554432"),
    ),
    (
        "etcd.max_request_bytes",
        "2000000",
        Argument("--max-request-bytes=2000000"),
    ),
    ("etcd.max_txn_ops", "256", Argument("--max-txn-ops=256")),
    (
        "etcd.auto_compaction_period",
        "77",
        Argument("--auto-compaction-retention=77"),
    ),
    (
        "etcd.auto_compaction_revisions",
        "900 --set etcd.auto_compaction_period=0",
        Argument("--auto-compaction-retention=900"),
    ),
    (
        "etcd.extra_flags",
        "--max-concurrent-streams=5000",
        Argument("--max-concurrent-streams=5000"),
    ),
    ("etcd.kill_grace_seconds", "17", Restarted),
];

const RESOURCES: &[Row] = &[
    ("node.cpus", "0.6", Restarted),
    ("node.mem", "600", Restarted),
    ("node.disk", "1500", Restarted),
    ("scheduler.executor_cpus", "0.2", Restarted),
    ("scheduler.executor_mem", "48", Restarted),
    ("scheduler.executor_disk", "300", Restarted),
    ("etcd.client_port", "31379", Argument(":31379")),
    ("etcd.metrics_port", "31381", Argument(":31381")),
];

const MEMBERSHIP: &[Row] = &[
    ("etcd.peer_port", "31380", Replaced),
    ("service.user", "nobody", Replaced),
    ("node.count", "5", Members(5)),
    (
        "node.count",
        "3 --set service.allow_scale_in=true",
        Members(3),
    ),
];

/// The first wait ends at the pause.
const AFTER_THE_PAUSE: &str = "true 2>paused && exit 1; grep -i error paused && exit 1; \
    dcos-etcd tls issue --cn root --out .; dcos-etcd plan resume switch-tls; \
    dcos-etcd update start --wait --set etcd.tls_enabled=true";

const SECURITY: &[Row] = &[
    (
        "etcd.tls_enabled",
        AFTER_THE_PAUSE,
        Argument("--initial-advertise-peer-urls=https:"),
    ),
    ("etcd.tls_extra_names", "etcd.example.com", Restarted),
    (
        "etcd.client_cert_auth",
        "true",
        Argument("--client-cert-auth"),
    ),
    ("etcd.auth_enabled", "true", Authentication(true)),
    ("etcd.root_password", "$PWD/password", RootPassword),
    (
        "etcd.auth_enabled",
        "false --set etcd.root_password=",
        Authentication(false),
    ),
];

/// From etcd 3.5.
const VERSIONS: &[Row] = &[
    ("etcd.enable_v2", "true", Argument("--enable-v2")),
    ("etcd.enable_v2", "false", Restarted),
    ("scheduler.etcd_dir", "$NEXT_ETCD", Restarted),
];

/// These need special agents or files. Each shares its change rule, and so its plan, with a row above.
const WITHOUT_A_ROW: &[&str] = &[
    "service.virtual_network_enabled",
    "service.virtual_network_name",
    "service.virtual_network_plugin_labels",
    "service.virtual_network_domain",
    "node.disk_type",
    "node.disk_profiles",
    "etcd.tls_certificate",
    "etcd.tls_key",
    "etcd.uri",
    "etcd.sha256",
    "etcd.version",
];

/// What the hosts and etcd show, without the scheduler.
struct Cluster {
    pids: BTreeSet<i32>,
    command_lines: Vec<String>,
    member_ids: BTreeSet<String>,
    etcdctl: String,
}

impl Cluster {
    fn read(service: &Service, shell: &Shell) -> Self {
        let processes = service.processes("etcd").unwrap();
        let pids: BTreeSet<i32> = processes
            .iter()
            .map(|(pid, _)| pid.as_raw_nonzero().get())
            .collect();
        let command_lines: Vec<String> = pids
            .iter()
            .map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap())
            .collect();
        let urls: Vec<&str> = command_lines
            .iter()
            .filter_map(|line| {
                line.split('\0').find_map(|argument| {
                    argument.strip_prefix("--advertise-client-urls=")
                })
            })
            .collect();
        let identity = if urls[0].starts_with("https") {
            "--cacert ca.crt --cert root.crt --key root.key"
        } else {
            ""
        };
        let etcdctl = format!("etcdctl --endpoints {} {identity}", urls.join(","));
        let members = shell.run(&format!("{etcdctl} member list"));
        let is_voter =
            |member: &str| member.contains(", started, ") && member.ends_with("false");
        assert!(members.lines().all(is_voter), "{members}");
        assert_eq!(members.lines().count(), pids.len(), "{members}");
        shell.run(&format!("{etcdctl} endpoint health"));
        let member_ids = members
            .lines()
            .filter_map(|member| member.split(',').next())
            .map(str::to_owned)
            .collect();
        Cluster {
            pids,
            command_lines,
            member_ids,
            etcdctl,
        }
    }
}

async fn check(rows: &[Row], agents: u8, minor_version: &str) {
    let mut service = Service::on_agents(agents).await.unwrap();
    service.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_of(minor_version).unwrap().dir),
    );
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let next_etcd = programs::etcd_of("3.6").unwrap().dir;
    let shell =
        Shell::for_service(&service, &format!("NEXT_ETCD='{}'", next_etcd.display()));
    shell.run("umask 077; printf only-for-this-test >password");
    let mut before = Cluster::read(&service, &shell);
    for (option, value, expected) in rows {
        shell.run(&format!(
            "dcos-etcd update start --wait --set {option}={value}"
        ));
        let after = Cluster::read(&service, &shell);
        let is_restarted =
            before.pids.is_disjoint(&after.pids) && before.member_ids == after.member_ids;
        let etcdctl = |arguments| shell.run(&format!("{} {arguments}", after.etcdctl));
        let is_reached = match *expected {
            Restarted => is_restarted,
            Argument(argument) => {
                is_restarted
                    && after
                        .command_lines
                        .iter()
                        .all(|line| line.contains(argument))
            }
            Replaced => {
                before.member_ids.is_disjoint(&after.member_ids)
                    && after.member_ids.len() == 3
            }
            Members(count) => after.member_ids.len() == count,
            Authentication(is_on) => {
                etcdctl("auth status").contains(&format!("Status: {is_on}"))
            }
            RootPassword => {
                etcdctl("--user root:only-for-this-test put key value").contains("OK")
            }
        };
        assert!(
            is_reached,
            "{option}: not {expected:?}: {:?}",
            after.command_lines
        );
        before = after;
    }
}

#[tokio::test]
async fn tuning() {
    check(TUNING, 3, "3.7").await;
}

#[tokio::test]
async fn resources() {
    check(RESOURCES, 3, "3.7").await;
}

#[tokio::test]
async fn membership() {
    check(MEMBERSHIP, 5, "3.7").await;
}

#[tokio::test]
async fn security() {
    check(SECURITY, 3, "3.7").await;
}

#[tokio::test]
async fn versions() {
    check(VERSIONS, 3, "3.5").await;
}

#[test]
fn no_option_is_forgotten() {
    let rows = [TUNING, RESOURCES, MEMBERSHIP, SECURITY, VERSIONS].concat();
    let forgotten: Vec<&str> = etcd_config::option_table()
        .filter(|option| {
            option.change.class.restarts_members()
                || option.change.class == ChangeClass::Scale
        })
        .filter(|option| !option.change.only_at_start)
        .map(|option| option.name)
        .filter(|name| {
            !WITHOUT_A_ROW.contains(name) && rows.iter().all(|row| row.0 != *name)
        })
        .collect();
    assert!(forgotten.is_empty(), "{forgotten:?}");
}
