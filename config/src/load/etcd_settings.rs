//! Maps etcd's own settings to the options of this framework. Operators copy those settings from
//! other clusters, as flags, environment variables or lines of etcd's configuration file.

use serde_json::Value as Json;

use super::layers::text_of;
use super::suggest::seconds_in;
use crate::find_option;

/// A group of etcd flags for which this framework has an option with a different name, or no
/// option.
#[derive(Debug)]
pub struct EtcdFlagAdvice {
    /// The flag names, without leading dashes. A trailing `*` matches any suffix.
    pub flags: &'static [&'static str],
    /// Advice on what to do instead of setting these flags.
    pub advice: &'static str,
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
pub const ETCD_FLAG_ADVICE: [EtcdFlagAdvice; 31] = [
    EtcdFlagAdvice {
        flags: &[QUOTA_FLAG],
        advice: "set etcd.quota, in MB",
    },
    EtcdFlagAdvice {
        flags: &["auto-compaction-mode"],
        advice: "leave it out: the scheduler compacts history. Only if a client needs a fixed retention, set \
               etcd.auto_compaction_period for periodic, or etcd.auto_compaction_revisions for revision",
    },
    EtcdFlagAdvice {
        flags: &[RETENTION_FLAG],
        advice: "leave it out: the scheduler compacts history. Only if a client needs a fixed retention, set \
               etcd.auto_compaction_period, in seconds. In etcd, 8 means 8 hours",
    },
    EtcdFlagAdvice {
        flags: &[
            "cert-file",
            "key-file",
            "client-cert-file",
            "client-key-file",
        ],
        advice: "set etcd.tls_certificate and etcd.tls_key, or let the scheduler sign",
    },
    EtcdFlagAdvice {
        flags: &["trusted-ca-file"],
        advice: "set etcd.tls_ca_certificate",
    },
    EtcdFlagAdvice {
        flags: &[
            "peer-cert-file",
            "peer-key-file",
            "peer-trusted-ca-file",
            "peer-client-*",
            "peer-cert-allowed-*",
            "peer-skip-client-san-verification",
        ],
        advice: "set etcd.tls_enabled. The scheduler issues the peer certificates",
    },
    EtcdFlagAdvice {
        flags: &["listen-client-*", "advertise-client-urls"],
        advice: "set etcd.client_port. Members listen at the addresses of their agents",
    },
    EtcdFlagAdvice {
        flags: &["listen-peer-urls", "initial-advertise-peer-urls"],
        advice: "set etcd.peer_port. Members listen at the addresses of their agents",
    },
    EtcdFlagAdvice {
        flags: &[
            "name",
            "initial-cluster",
            "initial-cluster-state",
            "discovery*",
        ],
        advice: "set node.count. The scheduler names the members and forms the cluster",
    },
    EtcdFlagAdvice {
        flags: &["data-dir"],
        advice: "set node.disk, the size of the volume. Mesos chooses its location",
    },
    EtcdFlagAdvice {
        flags: &["wal-dir"],
        advice: "the WAL is on the volume, too. For a dedicated disk, set node.disk_type = MOUNT",
    },
    EtcdFlagAdvice {
        flags: &["listen-metrics-urls"],
        advice: "set etcd.metrics_port",
    },
    EtcdFlagAdvice {
        flags: &["metrics", "log-level", "warning-*"],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &[
            "logger",
            "log-outputs",
            "log-format",
            "log-rotation-*",
            "enable-log-rotation",
        ],
        advice: "the executor reads and rotates etcd's log. See `dcos-etcd logs etcd-0`",
    },
    EtcdFlagAdvice {
        flags: &["auto-tls", "peer-auto-tls", "self-signed-cert-validity"],
        advice: "set etcd.tls_enabled and etcd.use_auto_tls",
    },
    EtcdFlagAdvice {
        flags: &["cipher-suites", "tls-min-version", "tls-max-version"],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &[
            "client-crl-file",
            "peer-crl-file",
            "client-cert-allowed-hostname",
        ],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &["auth-token", "auth-token-ttl", "bcrypt-cost"],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &["cors", "host-whitelist", "enable-grpc-gateway"],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &["force-new-cluster*"],
        advice: "use the command `reseed`, which checks first that no other member serves",
    },
    EtcdFlagAdvice {
        flags: &[
            "strict-reconfig-check",
            "max-learners",
            "pre-vote",
            "initial-election-tick-advance",
            "downgrade-check-time",
        ],
        advice: "the scheduler changes members and versions, and chooses the settings that this needs",
    },
    EtcdFlagAdvice {
        flags: &["unsafe-no-fsync"],
        advice: "members always fsync, so that no acknowledged write is lost",
    },
    EtcdFlagAdvice {
        flags: &["corrupt-check-time", "compact-hash-check-*"],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &["bootstrap-defrag-threshold-megabytes"],
        advice: "set etcd.defragment_every and etcd.defragment_from",
    },
    EtcdFlagAdvice {
        flags: &[
            "initial-corrupt-check",
            "stop-grpc-service-on-defrag",
            "max-snapshots",
            "max-wals",
            "snapshot-catchup-entries",
            "memory-mlock",
        ],
        advice: OMIT_FLAG,
    },
    EtcdFlagAdvice {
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
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &[
            "enable-pprof",
            "enable-distributed-tracing",
            "distributed-tracing-*",
        ],
        advice: USE_EXTRA_FLAGS,
    },
    EtcdFlagAdvice {
        flags: &["v2-deprecation"],
        advice: "set etcd.enable_v2",
    },
    EtcdFlagAdvice {
        flags: &["proxy", "proxy-*"],
        advice: "each pod is a full member. Run a proxy as a service of its own",
    },
    EtcdFlagAdvice {
        flags: &["config-file"],
        advice: "the scheduler reads an options file in JSON, and gives members their flags",
    },
    EtcdFlagAdvice {
        flags: &["feature-gates", "experimental-*"],
        advice: USE_EXTRA_FLAGS,
    },
];

/// Returns advice on what to use instead of the etcd setting `name`, or `None` if it is not a known
/// setting. If the corresponding option has another unit, the advice includes the converted value.
pub(super) fn suggest_replacement(name: &str, value: &Json) -> Option<String> {
    let key = name.rsplit_once('.').map_or(name, |(_, key)| key);
    let flag = key.to_ascii_lowercase().replace('_', "-");
    let find = |flag: &str| {
        let matches_flag = |pattern: &&str| {
            pattern
                .strip_suffix('*')
                .map_or(*pattern == flag, |start| flag.starts_with(start))
        };
        ETCD_FLAG_ADVICE
            .iter()
            .find(|setting| setting.flags.iter().any(matches_flag))
    };
    let flag_advice =
        find(flag.trim_start_matches("experimental-")).or_else(|| find(&flag))?;
    let text = text_of(value).unwrap_or_default();
    let converted_advice = match flag.as_str() {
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
    Some(converted_advice.unwrap_or_else(|| flag_advice.advice.to_owned()))
}

/// Returns what to do instead of a flag that is not allowed in `etcd.extra_flags`, or `None` if the
/// flag is allowed.
pub(crate) fn advice_for_refused_flag(flag: &str, value: &str) -> Option<String> {
    let advice = advice_for_setting(&flag.replace('-', "_"), value)?;
    let is_allowed = [USE_EXTRA_FLAGS, OMIT_FLAG].contains(&advice.as_str());
    if is_allowed {
        return None;
    }
    Some(advice)
}

/// Returns which option to set instead of the etcd setting `name`, or other advice if no option has
/// that name.
fn advice_for_setting(name: &str, value: &str) -> Option<String> {
    let option = format!("etcd.{name}");
    match find_option(&option) {
        Some(_) => Some(format!("set {option}")),
        None => suggest_replacement(name, &value.into()),
    }
}

/// Returns a message with advice if `variable` is an `ETCD_*` environment variable that only etcd
/// itself reads, and `None` for any other variable.
pub(super) fn ignored_variable_message(variable: &str, value: &str) -> Option<String> {
    let name = variable.strip_prefix(VARIABLE_PREFIX)?.to_ascii_lowercase();
    let advice = advice_for_setting(&name, value)?;
    Some(format!("{variable} has no effect here: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_etcd_lead_to_options() {
        #[track_caller]
        fn check(name: &str, value: Json, expected: &str) {
            let found = suggest_replacement(name, &value).unwrap_or_default();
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
            let found = ignored_variable_message(variable, "50000");
            assert_eq!(found.as_deref(), expected, "{variable}");
        };
        let message = "ETCD_SNAPSHOT_COUNT has no effect here: set etcd.snapshot_count";
        check("ETCD_SNAPSHOT_COUNT", Some(message));
        check("ETCD_SCHEDULER_FAILPOINT", None);
        check("ETCDCTL_ENDPOINTS", None);
    }

    #[test]
    fn what_is_named_exists() {
        for setting in &ETCD_FLAG_ADVICE {
            for word in setting
                .advice
                .split([' ', ',', '.'])
                .filter(|it| it.contains('_'))
            {
                let is_option = ["etcd", "node"]
                    .iter()
                    .any(|section| find_option(&format!("{section}.{word}")).is_some());
                assert!(is_option, "{word}");
            }
        }
    }
}
