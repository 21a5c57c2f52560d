//! Loads the options with which DC/OS starts the scheduler for an uninstall.
//!
//! Cosmos checks only the schema, so it can install options with which the scheduler never starts.
//! Cosmos also deletes the app only after the scheduler has reported a complete uninstall. A start
//! for an uninstall must therefore not fail on invalid options, or the package could be neither
//! used nor removed.

use etcd_config::load::{self, LoadError, LoadErrors, Loaded, Sources};
use etcd_config::{OptionRow, Options, PACKAGE_DCOS_URL, Warning};

use super::command_line::CommandLine;
use super::masters;
use crate::adapters::marathon::Marathon;

/// The options that determine which state and which reservations belong to the service.
///
/// If one of them is invalid, the uninstall destroys nothing, because the default value could point
/// to the state or the reservations of another service. `scheduler.mesos_ca` is included because,
/// without that CA, the scheduler cannot distinguish the masters from an impostor that wants its
/// credential.
const IDENTITY_OPTIONS: [&str; 8] = [
    "service.name",
    "service.role",
    "service.pre_reserved_role",
    "service.principal",
    "service.service_account",
    "scheduler.masters",
    "scheduler.zookeeper",
    MESOS_CA_OPTION,
];

const MESOS_CA_OPTION: &str = "scheduler.mesos_ca";

/// The options of a scheduler that is started for an uninstall.
#[derive(Debug)]
pub(crate) struct UninstallOptions {
    /// The options, with a warning for each invalid one. They need not be consistent with each
    /// other, because an uninstall launches no member.
    pub(crate) loaded: Loaded,
    /// The invalid options among those that identify the service. If there are any, only the
    /// Marathon app is removed.
    pub(crate) invalid_identity_options: Vec<&'static str>,
}

impl UninstallOptions {
    /// Loads the options from all sources.
    ///
    /// # Errors
    ///
    /// If the values cannot be merged, which no options of the package cause.
    pub(crate) fn load(
        command_line: &CommandLine,
        marathon: &Marathon,
    ) -> Result<Self, LoadErrors> {
        Self::from_sources(&command_line.sources(), marathon)
    }

    fn from_sources(sources: &Sources, marathon: &Marathon) -> Result<Self, LoadErrors> {
        let (mut loaded, errors) = load::load_despite_errors(sources)?;
        let mut invalid_options: Vec<&str> =
            errors.iter().filter_map(LoadError::about).collect();
        let mut ignored_errors: Vec<String> =
            errors.iter().map(ToString::to_string).collect();
        use_package_etcd(&mut loaded.options, marathon);
        require_authentication(&mut loaded.options);
        if let Err(error) = masters::authorities(&loaded.options) {
            ignored_errors.push(error.to_string());
            loaded.options.scheduler.mesos_ca = None;
            invalid_options.push(MESOS_CA_OPTION);
        }
        let invalid_identity_options = IDENTITY_OPTIONS
            .into_iter()
            .filter(|option| invalid_options.contains(option))
            .collect();
        loaded
            .warnings
            .extend(ignored_errors.into_iter().map(|message| Warning {
                option: "uninstall",
                message,
            }));
        Ok(UninstallOptions {
            loaded,
            invalid_identity_options,
        })
    }
}

/// Resets incomplete options for the etcd download to their defaults, which select the package's
/// etcd. Every start needs an etcd binary, even an uninstall that launches no member.
fn use_package_etcd(options: &mut Options, marathon: &Marathon) {
    let etcd = &options.etcd;
    let is_complete =
        etcd.uri.is_some() && etcd.sha256.is_some() && etcd.version.is_some();
    if !is_complete && !marathon.package_etcds.is_empty() {
        *options = options.with(&Options::default(), OptionRow::is_etcd_source);
    }
}

/// Falls back to DC/OS authentication if the API would otherwise listen beyond loopback without it,
/// unless the operator has set `scheduler.insecure_api`.
fn require_authentication(options: &mut Options) {
    let scheduler = &mut options.scheduler;
    let is_exposed = !scheduler.listen.ip().is_loopback();
    if is_exposed && !scheduler.insecure_api && scheduler.dcos_url.is_none() {
        scheduler.dcos_url = Some(PACKAGE_DCOS_URL.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use etcd_config::load::variable_of;

    use super::*;

    const PACKAGE_ETCD: &str = "http://127.0.0.1/etcd.tar.gz";

    fn load(option: &str, value: &str) -> UninstallOptions {
        let sum = "a".repeat(64);
        let marathon = Marathon::new(|name| {
            (name == "PACKAGE_ETCD_RELEASES")
                .then(|| format!("3.6.17 {sum} {PACKAGE_ETCD}"))
        });
        let options = [
            ("scheduler.masters", "127.0.0.1:5050"),
            ("scheduler.zookeeper", "zk://127.0.0.1:2181"),
            ("scheduler.listen", "0.0.0.0:8080"),
            ("scheduler.executor_uri", "http://127.0.0.1/etcd-executor"),
            ("scheduler.executor_sha256", &sum),
            (option, value),
        ];
        let environment =
            options.map(|(option, value)| (variable_of(option), value.to_owned()));
        let sources = Sources {
            environment: environment.into(),
            ..Sources::default()
        };
        UninstallOptions::from_sources(&sources, &marathon).unwrap()
    }

    #[test]
    fn only_a_refused_identity_keeps_the_service() {
        for (option, value, keeps_service) in [
            ("etcd.tls_enabled", "true", false),
            ("etcd.quota", "8192", false),
            ("etcd.uri", "http://127.0.0.1/other.tar.gz", false),
            ("backup.store", "nowhere", false),
            ("scheduler.mesos_ca", "/no/such/file", true),
            ("service.name", "no_name", true),
            ("service.role", "*", true),
            ("scheduler.masters", "", true),
            ("scheduler.zookeeper", "127.0.0.1:2181/etcd", true),
        ] {
            let UninstallOptions {
                loaded,
                invalid_identity_options: refused_identity,
            } = load(option, value);
            assert_eq!(
                refused_identity,
                Vec::from_iter(keeps_service.then_some(option))
            );
            assert!(loaded.options.scheduler.zookeeper.is_some(), "{option}");
            assert_eq!(loaded.options.etcd.uri, None, "{option}");
            assert_eq!(loaded.options.scheduler.mesos_ca, None);
        }
    }

    #[test]
    fn a_refused_address_of_dcos_does_not_open_the_api() {
        let scheduler = load("scheduler.dcos_url", "no url")
            .loaded
            .options
            .scheduler;
        assert_eq!(scheduler.dcos_url.as_deref(), Some(PACKAGE_DCOS_URL));
    }
}
