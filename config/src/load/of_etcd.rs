//! Maps etcd's own settings to the options of this framework. Operators copy those settings from
//! other clusters, as flags, environment variables or lines of etcd's configuration file.

use serde_json::Value as Json;

use super::layers::text_of;
use super::suggest::seconds_in;
use crate::find_option;

/// A group of etcd flags for which this framework has an option with a different name, or no
/// option.
#[derive(Debug)]
pub struct OfEtcd {
    /// The flag names, without leading dashes. A trailing `*` matches any suffix.
    pub flags: &'static [&'static str],
    /// Advice on what to do instead of setting these flags.
    pub here: &'static str,
}

/// The prefix of etcd's environment variables.
const VARIABLE_PREFIX: &str = "ETCD_";
/// The advice for flags that the scheduler does not manage, and that an operator may set in
/// `etcd.extra_flags`.
const USE_EXTRA_FLAGS: &str = "set etcd.extra_flags";
/// The advice for flags that should be omitted. `etcd.extra_flags` refuses them only when a change
/// introduces an unsafe use.
const OMIT_FLAG: &str = "leave it out: the scheduler enables the safeguards, and sizes the memory and the volume";

const QUOTA_FLAG: &str = "quota-backend-bytes";
const RETENTION_FLAG: &str = "auto-compaction-retention";

/// The known etcd flags, with advice for each. A flag is not listed if an option has the same name
/// and unit.
pub const OF_ETCD: [OfEtcd; 31] = [
    OfEtcd {
        flags: &[QUOTA_FLAG],
        here: "set etcd.quota, in MB",
    },
    OfEtcd {
        flags: &["auto-compaction-mode"],
        here: "leave it out: the scheduler compacts history. Only if a client needs a fixed retention, set \
               etcd.auto_compaction_period for periodic, or etcd.auto_compaction_revisions for revision",
    },
    OfEtcd {
        flags: &[RETENTION_FLAG],
        here: "leave it out: the scheduler compacts history. Only if a client needs a fixed retention, set \
               etcd.auto_compaction_period, in seconds. In etcd, 8 means 8 hours",
    },
    OfEtcd {
        flags: &[
            "cert-file",
            "key-file",
            "client-cert-file",
            "client-key-file",
        ],
        here: "set etcd.tls_certificate and etcd.tls_key, or let the scheduler sign",
    },
    OfEtcd {
        flags: &["trusted-ca-file"],
        here: "set etcd.tls_ca_certificate",
    },
    OfEtcd {
        flags: &[
            "peer-cert-file",
            "peer-key-file",
            "peer-trusted-ca-file",
            "peer-client-*",
            "peer-cert-allowed-*",
            "peer-skip-client-san-verification",
        ],
        here: "set etcd.tls_enabled. The scheduler issues the peer certificates",
    },
    OfEtcd {
        flags: &["listen-client-*", "advertise-client-urls"],
        here: "set etcd.client_port. Members listen at the addresses of their agents",
    },
    OfEtcd {
        flags: &["listen-peer-urls", "initial-advertise-peer-urls"],
        here: "set etcd.peer_port. Members listen at the addresses of their agents",
    },
    OfEtcd {
        flags: &[
            "name",
            "initial-cluster",
            "initial-cluster-state",
            "discovery*",
        ],
        here: "set node.count. The scheduler names the members and forms the cluster",
    },
    OfEtcd {
        flags: &["data-dir"],
        here: "set node.disk, the size of the volume. Mesos chooses its location",
    },
    OfEtcd {
        flags: &["wal-dir"],
        here: "the WAL is on the volume, too. For a dedicated disk, set node.disk_type = MOUNT",
    },
    OfEtcd {
        flags: &["listen-metrics-urls"],
        here: "set etcd.metrics_port",
    },
    OfEtcd {
        flags: &["metrics", "log-level", "warning-*"],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &[
            "logger",
            "log-outputs",
            "log-format",
            "log-rotation-*",
            "enable-log-rotation",
        ],
        here: "the executor reads and rotates etcd's log. See `dcos-etcd logs etcd-0`",
    },
    OfEtcd {
        flags: &["auto-tls", "peer-auto-tls", "self-signed-cert-validity"],
        here: "set etcd.tls_enabled and etcd.use_auto_tls",
    },
    OfEtcd {
        flags: &["cipher-suites", "tls-min-version", "tls-max-version"],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &[
            "client-crl-file",
            "peer-crl-file",
            "client-cert-allowed-hostname",
        ],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &["auth-token", "auth-token-ttl", "bcrypt-cost"],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &["cors", "host-whitelist", "enable-grpc-gateway"],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &["force-new-cluster*"],
        here: "use the command `reseed`, which checks first that no other member serves",
    },
    OfEtcd {
        flags: &[
            "strict-reconfig-check",
            "max-learners",
            "pre-vote",
            "initial-election-tick-advance",
            "downgrade-check-time",
        ],
        here: "the scheduler changes members and versions, and chooses the settings that this needs",
    },
    OfEtcd {
        flags: &["unsafe-no-fsync"],
        here: "members always fsync, so that no acknowledged write is lost",
    },
    OfEtcd {
        flags: &["corrupt-check-time", "compact-hash-check-*"],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &["bootstrap-defrag-threshold-megabytes"],
        here: "set etcd.defragment_every and etcd.defragment_from",
    },
    OfEtcd {
        flags: &[
            "initial-corrupt-check",
            "stop-grpc-service-on-defrag",
            "max-snapshots",
            "max-wals",
            "snapshot-catchup-entries",
            "memory-mlock",
        ],
        here: OMIT_FLAG,
    },
    OfEtcd {
        flags: &[
            "backend-*",
            "compaction-batch-limit",
            "compaction-sleep-interval",
            "grpc-keepalive-*",
            "raft-*",
            "socket-*",
            "max-concurrent-streams",
            "watch-progress-notify-interval",
        ],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &[
            "enable-pprof",
            "enable-distributed-tracing",
            "distributed-tracing-*",
        ],
        here: USE_EXTRA_FLAGS,
    },
    OfEtcd {
        flags: &["v2-deprecation"],
        here: "set etcd.enable_v2",
    },
    OfEtcd {
        flags: &["proxy", "proxy-*"],
        here: "each pod is a full member. Run a proxy as a service of its own",
    },
    OfEtcd {
        flags: &["config-file"],
        here: "the scheduler reads an options file in JSON, and gives members their flags",
    },
    OfEtcd {
        flags: &["feature-gates", "experimental-*"],
        here: USE_EXTRA_FLAGS,
    },
];

/// Returns advice on what to use instead of the etcd setting `name`, or `None` if it is not a known
/// setting. If the corresponding option has another unit, the advice includes the converted value.
pub(super) fn meant(name: &str, value: &Json) -> Option<String> {
    let key = name.rsplit_once('.').map_or(name, |(_, key)| key);
    let flag = key.to_ascii_lowercase().replace('_', "-");
    let find = |flag: &str| {
        let matches_flag = |known: &&str| {
            known
                .strip_suffix('*')
                .map_or(*known == flag, |start| flag.starts_with(start))
        };
        OF_ETCD
            .iter()
            .find(|setting| setting.flags.iter().any(matches_flag))
    };
    let found = find(flag.trim_start_matches("experimental-")).or_else(|| find(&flag))?;
    let text = text_of(value).unwrap_or_default();
    let converted = match flag.as_str() {
        QUOTA_FLAG => text.parse().ok().map(|bytes: u64| {
            let megabytes = bytes >> 20;
            format!("set etcd.quota = {megabytes}, in MB")
        }),
        RETENTION_FLAG => {
            let hours = text
                .parse()
                .ok()
                .and_then(|hours: u64| hours.checked_mul(3600));
            hours.or_else(|| seconds_in(&text)).map(|seconds| {
                format!(
                    "leave it out: the scheduler compacts history. Only if a client needs a fixed retention, \
                     set etcd.auto_compaction_period = {seconds}, in seconds. With \
                     auto-compaction-mode=revision, etcd.auto_compaction_revisions is meant"
                )
            })
        }
        _ => None,
    };
    Some(converted.unwrap_or_else(|| found.here.to_owned()))
}

/// Returns what to do instead of a flag that is not allowed in `etcd.extra_flags`, or `None` if the
/// flag is allowed.
pub(crate) fn instead_of_flag(flag: &str, value: &str) -> Option<String> {
    let advice = advice_for_setting(&flag.replace('-', "_"), value)?;
    let is_allowed = [USE_EXTRA_FLAGS, OMIT_FLAG].contains(&advice.as_str());
    if is_allowed {
        return None;
    }
    Some(advice)
}

fn advice_for_setting(name: &str, value: &str) -> Option<String> {
    let option = format!("etcd.{name}");
    match find_option(&option) {
        Some(_) => Some(format!("set {option}")),
        None => meant(name, &value.into()),
    }
}

/// Returns a message with advice if `variable` is an `ETCD_*` environment variable that only etcd
/// itself reads, and `None` for any other variable.
pub(super) fn without_effect(variable: &str, value: &str) -> Option<String> {
    let name = variable.strip_prefix(VARIABLE_PREFIX)?.to_ascii_lowercase();
    let instead = advice_for_setting(&name, value)?;
    Some(format!("{variable} has no effect here: {instead}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_etcd_lead_to_options() {
        #[track_caller]
        fn check(name: &str, value: Json, expected: &str) {
            let found = meant(name, &value).unwrap_or_default();
            assert!(found.starts_with(expected), "{name} = {value}: {found}");
        }
        let period = "leave it out: the scheduler compacts history. Only if a client needs a fixed \
                      retention, set etcd.auto_compaction_period = ";
        check(
            "etcd.auto_compaction_retention",
            8.into(),
            &format!("{period}28800,"),
        );
        check(
            "etcd.auto_compaction_retention",
            "5m".into(),
            &format!("{period}300,"),
        );
        check("auto-compaction-mode", "periodic".into(), "leave it out");
        check(
            "etcd.quota_backend_bytes",
            8_589_934_592_u64.into(),
            "set etcd.quota = 8192,",
        );
        check("etcd.wal_dir", "/wal".into(), "the WAL is on the volume");
        check("etcd.tls_key", "/key".into(), "");
    }

    #[test]
    fn variables_of_etcd_are_named() {
        let check = |variable: &str, expected: Option<&str>| {
            let found = without_effect(variable, "50000");
            assert_eq!(found.as_deref(), expected, "{variable}");
        };
        let message = "ETCD_SNAPSHOT_COUNT has no effect here: set etcd.snapshot_count";
        check("ETCD_SNAPSHOT_COUNT", Some(message));
        check("ETCD_SCHEDULER_FAILPOINT", None);
        check("ETCDCTL_ENDPOINTS", None);
    }

    #[test]
    fn what_is_named_exists() {
        for setting in &OF_ETCD {
            for word in setting
                .here
                .split([' ', ',', '.'])
                .filter(|it| it.contains('_'))
            {
                let is_one = ["etcd", "node"]
                    .iter()
                    .any(|section| find_option(&format!("{section}.{word}")).is_some());
                assert!(is_one, "{word}");
            }
        }
    }
}
