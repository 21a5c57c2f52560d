//! Test cases for `update start --wait`: each option that affects the members, and the expected
//! result of changing it.

use self::Expected::{
    Argument, Authentication, Members, Replaced, Restarted, RootPassword,
};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Expected {
    /// Each member has a new process.
    Restarted,
    /// Each member has a new process, whose command line contains this text.
    Argument(&'static str),
    /// Each member has a new ID.
    Replaced,
    /// The cluster has this many members.
    Members(usize),
    /// Authentication is enabled or disabled.
    Authentication(bool),
    /// `root` can log in with the new password.
    RootPassword,
}

/// A test case: an option, its new value followed by any further shell text, and the expected
/// result.
pub(crate) type Row = (&'static str, &'static str, Expected);

pub(crate) const TUNING: &[Row] = &[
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

pub(crate) const RESOURCES: &[Row] = &[
    ("node.cpus", "0.6", Restarted),
    ("node.mem", "600", Restarted),
    ("node.disk", "1500", Restarted),
    ("scheduler.executor_cpus", "0.2", Restarted),
    ("scheduler.executor_mem", "48", Restarted),
    ("scheduler.executor_disk", "300", Restarted),
    ("etcd.client_port", "31379", Argument(":31379")),
    ("etcd.metrics_port", "31381", Argument(":31381")),
];

pub(crate) const MEMBERSHIP: &[Row] = &[
    ("etcd.peer_port", "31380", Replaced),
    ("service.user", "nobody", Replaced),
    ("node.count", "5", Members(5)),
    (
        "node.count",
        "3 --set service.allow_scale_in=true",
        Members(3),
    ),
];

/// The value and follow-up commands for enabling TLS. The first `--wait` exits when the TLS switch
/// pauses, so the script resumes the plan and waits again.
const ENABLE_TLS_AND_RESUME: &str = "true 2>paused && exit 1; grep -i error paused && exit 1; \
    dcos-etcd tls issue --cn root --out .; dcos-etcd plan resume switch-tls; \
    dcos-etcd update start --wait --set etcd.tls_enabled=true";

pub(crate) const SECURITY: &[Row] = &[
    (
        "etcd.tls_enabled",
        ENABLE_TLS_AND_RESUME,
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

/// Test cases that start on etcd 3.5.
pub(crate) const VERSIONS: &[Row] = &[
    ("etcd.enable_v2", "true", Argument("--enable-v2")),
    ("etcd.enable_v2", "false", Restarted),
    ("scheduler.etcd_dir", "$NEXT_ETCD", Restarted),
];
