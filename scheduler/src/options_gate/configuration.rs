//! A service's options together with the binaries that they select.

use etcd_config::{ChangeClass, GivenOptions, OptionRow, Options};
use etcd_planner::Target;
use etcd_planner::model::programs::Programs;
use serde::{Deserialize, Serialize};

use super::target;

/// The option that allows a change to reduce the number of members. It applies only to the change
/// that sets it, and is not stored.
pub(crate) const ALLOW_SCALE_IN_OPTION: &str = "service.allow_scale_in";

/// The options that decide who signs certificates.
pub(super) const SIGNER_OPTIONS: [&str; 3] = [
    "etcd.tls_ca",
    "etcd.use_auto_tls",
    "service.service_account_secret",
];

/// Whether an API request can change the option. All other options configure the scheduler process,
/// and are read only when it starts.
pub(crate) fn is_service_option(row: &OptionRow) -> bool {
    !row.change.only_at_start
}

/// The options and binaries from which a target is built.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Configuration {
    pub(crate) options: Options,
    /// The options that an operator has set. The next change is merged into them.
    pub(crate) given: GivenOptions,
    /// The binaries that the members run once all upgrade steps are complete.
    pub(crate) final_binaries: Programs,
    /// The intermediate etcd releases that the members are upgraded to before they get `programs`.
    pub(crate) etcd_steps: Vec<Programs>,
    /// How the etcd release was selected. `None` if a release before 2.1.0 stored the options.
    pub(crate) etcd_choice: Option<EtcdChoice>,
}

/// How a service's etcd release was selected: by its options alone, or under a special case that
/// has to be remembered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EtcdChoice {
    #[default]
    ByOptions,
    /// The service got etcd 3.5 because it was installed with `etcd.enable_v2`. It stays on 3.5
    /// until an operator selects another etcd.
    V2Release,
    /// An earlier DC/OS package ignored this value of `etcd.version`, so the value is still
    /// ignored.
    IgnoredVersion(String),
}

impl Configuration {
    /// Creates the configuration to store for these options. `service.allow_scale_in` is cleared,
    /// because it applies to only one change.
    pub(crate) fn new(
        options: &Options,
        given: &GivenOptions,
        programs: Programs,
    ) -> Self {
        let mut options = options.clone();
        options.service.allow_scale_in = false;
        Configuration {
            options,
            given: given.only(|row| row.name != ALLOW_SCALE_IN_OPTION),
            final_binaries: programs,
            etcd_steps: Vec::new(),
            etcd_choice: Some(EtcdChoice::ByOptions),
        }
    }

    /// Builds the target for this configuration. The gate fills in the target's
    /// `missing_protections` afterwards.
    pub(super) fn target(&self) -> Target {
        target::target(&self.options, self.final_binaries.clone())
            .with_intermediate_steps(&self.etcd_steps)
    }

    /// Returns this configuration with the options of the scheduler process taken from
    /// `start_options`.
    ///
    /// The options that select the binaries and the certificate signer are kept, because the
    /// members depend on them. The service account is among the signer's options, but the login to
    /// Mesos does not read it from this configuration.
    pub(crate) fn with_process_options_of(&self, start_options: &Options) -> Self {
        let is_process_option = |row: &OptionRow| {
            row.change.only_at_start
                && row.change.class == ChangeClass::Scheduler
                && !SIGNER_OPTIONS.contains(&row.name)
        };
        Configuration {
            options: self.options.with(start_options, is_process_option),
            ..self.clone()
        }
    }
}
