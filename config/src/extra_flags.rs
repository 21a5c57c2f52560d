//! Parses `etcd.extra_flags` in the notations that operators commonly use, and refuses the flags
//! that the scheduler manages itself.

use std::fmt;

use crate::load::etcd_settings::advice_for_refused_flag;

/// The etcd flags whose values contain commas. DC/OS and environment variables split a list at
/// commas, so the parser has to join the parts of these values again.
const LIST_VALUED_FLAGS: [&str; 6] = [
    "auth-token",
    "cipher-suites",
    "client-cert-allowed-hostname",
    "cors",
    "feature-gates",
    "host-whitelist",
];

/// The etcd safety features that are always enabled, by their flag names in etcd 3.5 and by their
/// feature gate names in later versions.
const SAFEGUARDS: [&str; 4] = [
    "initial-corrupt-check",
    "stop-grpc-service-on-defrag",
    "InitialCorruptCheck",
    "StopGRPCServiceOnDefrag",
];

/// One etcd flag with its value. It is displayed as the single argument `--name=value`, so etcd
/// cannot mistake the next argument for its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flag {
    name: String,
    value: String,
}

impl fmt::Display for Flag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "--{}={}", self.name, self.value)
    }
}

/// Parses the items of `etcd.extra_flags`. Accepts `--name=value`, `--name value` as one item or
/// two, `name=value` and `ETCD_NAME=value`.
#[must_use]
pub fn parse(items: &[String]) -> Vec<Flag> {
    let mut flags = Vec::<Flag>::new();
    let lines = items.join("\n").replace(" --", "\n--");
    let mut items = lines
        .lines()
        .map(str::trim)
        .filter(|item| !item.is_empty())
        .peekable();
    while let Some(item) = items.next() {
        if let Some(last) = flags.last_mut()
            && last.continues_with(item)
        {
            last.value.push(',');
            last.value.push_str(item);
            continue;
        }
        let (name, value) = item.split_once(['=', ' ']).unwrap_or_else(|| {
            (
                item,
                items
                    .next_if(|next| is_value_of(item, next))
                    .unwrap_or("true"),
            )
        });
        let name = name.trim_start_matches('-').trim_start_matches("ETCD_");
        flags.push(Flag {
            name: name.to_ascii_lowercase().replace('_', "-"),
            value: value.to_owned(),
        });
    }
    flags
}

/// Whether any flag has a value with commas. Such a value may have been split into several list
/// items.
#[must_use]
pub fn has_split_value(items: &[String]) -> bool {
    parse(items).iter().any(|flag| flag.value.contains(','))
}

/// Whether `item` is the value of the preceding `flag`, as in `["--log-level", "debug"]`, rather
/// than another flag written without dashes.
fn is_value_of(flag: &str, item: &str) -> bool {
    let name = item.split(['=', ' ']).next().unwrap_or(item);
    let is_name = name
        .chars()
        .all(|letter| letter.is_ascii_lowercase() || letter == '-')
        && (name.contains('-') || name != item);
    flag.starts_with('-')
        && !item.starts_with('-')
        && !item.starts_with("ETCD_")
        && (!is_name || LIST_VALUED_FLAGS.contains(&flag.trim_start_matches('-')))
}

/// Returns a warning for each flag in `items` that is unsafe, although release 1.2.0 accepted it.
/// Flags that are also in `running` are skipped, because only a new use of an unsafe flag is
/// refused.
#[must_use]
pub fn hazards(items: &[String], running: &[String]) -> Vec<String> {
    let running = parse(running);
    let new = parse(items)
        .into_iter()
        .filter(|flag| !running.contains(flag));
    new.filter_map(|flag| Some(format!("{flag} {}", flag.hazard()?)))
        .collect()
}

/// Whether `--cipher-suites` allows no TLS 1.2 suite for `key_type`, which is `ECDSA` or `RSA`.
#[must_use]
pub fn excludes_key_type(flags: &[Flag], key_type: &str) -> bool {
    cipher_suites(flags).is_some_and(|suites| !suites.contains(&format!("_{key_type}_")))
}

/// Whether `--cipher-suites` rules out HTTP/2, which requires at least one of two specific suites.
#[must_use]
pub fn excludes_http2(flags: &[Flag]) -> bool {
    cipher_suites(flags).is_some_and(|suites| {
        !suites.contains("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")
            && !suites.contains("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256")
    })
}

/// Returns the value of `--cipher-suites`, or `None` if etcd uses Go's default list.
fn cipher_suites(flags: &[Flag]) -> Option<&str> {
    // If a flag is given twice, etcd uses the last value.
    let flag = flags.iter().rfind(|flag| flag.name == "cipher-suites")?;
    if flag.value.is_empty() {
        return None;
    }
    Some(flag.value.as_str())
}

impl Flag {
    /// Returns a warning if this flag enables debug logging, with which etcd exposes recent values
    /// without authentication. `--debug` is the flag of etcd 3.4 for this.
    #[must_use]
    pub fn exposure_warning(&self) -> Option<String> {
        let value = self.value.to_ascii_lowercase();
        let is_debug = matches!(
            (&*self.name, &*value),
            ("log-level", "debug") | ("debug", "true" | "t" | "1")
        );
        is_debug.then(|| format!("{self} makes etcd serve recent values at /debug/requests, without authentication"))
    }

    /// Whether this flag names a safety feature that the executor always enables. From etcd 3.6 on,
    /// the executor enables it as a feature gate.
    #[must_use]
    pub fn is_safeguard(&self) -> bool {
        SAFEGUARDS.contains(&self.name.trim_start_matches("experimental-"))
    }

    /// Returns why this flag is unsafe, as a phrase that follows the flag in a warning.
    fn hazard(&self) -> Option<&'static str> {
        match self.name.trim_start_matches("experimental-") {
            "memory-mlock"
                if !["false", "f", "0"].contains(&&*self.value.to_ascii_lowercase()) =>
            {
                Some(
                    "locks the whole database in memory, so all members die together when it grows",
                )
            }
            // The value 0 keeps all files. The validation of `node.disk` assumes etcd's default of
            // 5.
            "max-wals" | "max-snapshots"
                if !matches!(self.value.parse(), Ok(1..=5_u64)) =>
            {
                Some(
                    "keeps more than the 5 files that node.disk allows for, so all volumes fill up together",
                )
            }
            "snapshot-catchup-entries" => {
                Some("is overridden by the executor, which derives it from node.mem")
            }
            "enable-v2v3" if !self.value.is_empty() => {
                Some("hides the keys of the v2 API")
            }
            _ => None,
        }
    }

    /// Whether `item` is the next part of this flag's comma-separated value, and not a new flag.
    fn continues_with(&self, item: &str) -> bool {
        if !LIST_VALUED_FLAGS.contains(&self.name.as_str())
            || item.starts_with('-')
            || item.starts_with("ETCD_")
        {
            return false;
        }
        item.split_once('=')
            .is_none_or(|(key, _)| match self.name.as_str() {
                "auth-token" => {
                    ["pub-key", "priv-key", "sign-method", "ttl"].contains(&key)
                }
                "feature-gates" => key.starts_with(char::is_uppercase),
                _ => false,
            })
    }

    /// Checks that this flag may be passed to etcd. The error explains why it is refused, and what
    /// to do instead.
    pub(crate) fn validate(&self) -> Result<(), String> {
        let name = self.name.trim_start_matches("experimental-");
        if name.is_empty()
            || !name
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
        {
            return Err(format!(
                "{:?} is not the name of a flag. Write --name=value",
                self.name
            ));
        }
        let gates = self
            .value
            .split(',')
            .filter(|_| name == "feature-gates")
            .filter_map(|gate| gate.split_once('='));
        let mut switches = gates.chain([(name, self.value.as_str())]);
        if let Some((safeguard, _)) = switches.find(|(switch, value)| {
            SAFEGUARDS.contains(&switch.trim()) && value.trim() != "true"
        }) {
            return Err(format!(
                "{safeguard} protects the data and the clients, and cannot be disabled"
            ));
        }
        match advice_for_refused_flag(name, &self.value) {
            Some(advice) => Err(format!("--{} cannot be passed on: {advice}", self.name)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_means_the_same_after_it_was_split_at_commas() {
        let items = [
            "cipher-suites=A,B",
            "log-level debug",
            "--feature-gates=InitialCorruptCheck=true,X=false --enable-pprof",
            "ETCD_AUTH_TOKEN=jwt,ttl=5m",
            "cors=$(id)",
        ];
        let expected = [
            "--cipher-suites=A,B",
            "--log-level=debug",
            "--feature-gates=InitialCorruptCheck=true,X=false",
            "--enable-pprof=true",
            "--auth-token=jwt,ttl=5m",
            "--cors=$(id)",
        ];
        let items = items
            .map(|item| item.replace("log-level", "-log-level"))
            .to_vec();
        for items in [
            items.join(",").split(',').map(str::to_owned).collect(),
            items,
        ] {
            let flags = parse(&items);
            assert_eq!(
                flags.iter().map(Flag::to_string).collect::<Vec<_>>(),
                expected
            );
            assert_eq!(flags.iter().try_for_each(Flag::validate), Ok(()));
        }
    }

    fn items(text: &str) -> Vec<String> {
        text.split('|').map(str::to_owned).collect()
    }

    #[test]
    fn a_list_may_have_the_form_of_argv() {
        for (list, expected) in [
            (
                "--log-level|debug|--enable-pprof",
                "--log-level=debug|--enable-pprof=true",
            ),
            ("--cors|http://a|http://b", "--cors=http://a,http://b"),
            ("--host-whitelist|my-host", "--host-whitelist=my-host"),
            (
                "--feature-gates|X=true|--auth-token-ttl|300",
                "--feature-gates=X=true|--auth-token-ttl=300",
            ),
            (
                "--enable-pprof|metrics=basic",
                "--enable-pprof=true|--metrics=basic",
            ),
            (
                "--enable-pprof|socket-reuse-port",
                "--enable-pprof=true|--socket-reuse-port=true",
            ),
        ] {
            let flags: Vec<_> = parse(&items(list)).iter().map(Flag::to_string).collect();
            assert_eq!(flags, items(expected));
        }
    }

    #[test]
    fn only_the_new_use_of_an_unsafe_flag_is_refused() {
        use crate::{Asked, Options, judge_change};
        let options_with_flags = |list: &str| {
            let mut options = Options::default();
            options.etcd.extra_flags = items(list);
            options
        };
        let is_refused = |old: &str, new: &str| {
            let refusals = judge_change(
                &options_with_flags(old),
                &options_with_flags(new),
                Asked::WhileRunning,
            )
            .err();
            refusals
                .iter()
                .flatten()
                .any(|refusal| refusal.option == "etcd.extra_flags")
        };
        for flag in [
            "--memory-mlock",
            "--experimental-memory-mlock=true",
            "--max-wals=0",
            "ETCD_MAX_SNAPSHOTS=500",
            "--snapshot-catchup-entries=777",
            "--experimental-enable-v2v3=/v2",
        ] {
            assert!(is_refused("", flag), "{flag}");
            assert!(
                !is_refused(flag, &format!("{flag}|--enable-pprof")),
                "{flag}"
            );
        }
        assert!(!is_refused("", "--max-wals=3|--memory-mlock=false"));
    }

    #[test]
    fn flags_that_the_scheduler_owns_are_refused_in_every_spelling() {
        for (name, advice) in [
            ("name", "node.count"),
            ("listen-peer-urls", "etcd.peer_port"),
            ("listen-metrics-urls", "etcd.metrics_port"),
            ("data-dir", "node.disk"),
            ("wal-dir", "MOUNT"),
            ("initial-cluster-token", "etcd.initial_cluster_token"),
            ("snapshot-count", "etcd.snapshot_count"),
            ("client-cert-auth", "etcd.client_cert_auth"),
            ("unsafe-no-fsync", "fsync"),
            ("force-new-cluster", "reseed"),
            ("config-file", "options file"),
            ("log-outputs", "executor"),
            ("initial-corrupt-check", "cannot be disabled"),
        ] {
            let variable = format!("ETCD_{}=0", name.to_uppercase().replace('-', "_"));
            for item in [
                variable,
                format!("{name}=0"),
                format!("-{name} 0"),
                format!("--experimental-{name}=0"),
                format!("--metrics=basic --{name}=0"),
            ] {
                let error = parse(&[item])
                    .iter()
                    .try_for_each(Flag::validate)
                    .unwrap_err();
                assert!(error.contains(advice), "{error}");
            }
        }
        for item in ["--", "feature-gates=X=true,InitialCorruptCheck=false"] {
            assert!(parse(&[item.to_owned()])[0].validate().is_err(), "{item}");
        }
    }

    #[test]
    fn each_refused_flag_of_a_change_is_explained_and_shown_as_it_was_given() {
        let flags = [
            "quota-backend-bytes=1",
            r#"log-rotation-config-json={"maxsize": 20, "maxbackups": 3}"#,
        ];
        let file = crate::to_package_format(
            &serde_json::json!({"etcd": {"extra_flags": flags}}),
        );
        let given = crate::GivenOptions::parse(
            file.to_string().as_bytes(),
            &crate::load::Origin::Request,
        )
        .unwrap();
        let old = crate::Options::default();
        let new = given.applied_to(&old);
        assert_eq!(new.etcd.extra_flags, flags);
        let refusals =
            crate::judge_change(&old, &new, crate::Asked::AtStart).unwrap_err();
        let flag_refusals = refusals
            .iter()
            .filter(|refusal| refusal.option == "etcd.extra_flags");
        assert_eq!(flag_refusals.count(), 2, "{refusals:?}");
    }
}
