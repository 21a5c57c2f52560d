//! A service's options with the binaries that go with them.

use etcd_config::{ChangeClass, GivenOptions, OptionRow, Options};
use etcd_planner::Target;
use etcd_planner::model::programs::Programs;
use serde::{Deserialize, Serialize};

use super::target;

/// Lets a change reduce the number of members. It counts for the change that it comes with, and is not stored.
pub(crate) const SCALE_IN_PERMISSION: &str = "service.allow_scale_in";

/// The options that decide who signs certificates.
pub(super) const SIGNER_OPTIONS: [&str; 3] = [
    "etcd.tls_ca",
    "etcd.use_auto_tls",
    "service.service_account_secret",
];

/// Whether a request can change the option. The others describe the scheduler's process, and come from its start.
pub(crate) fn is_service_option(row: &OptionRow) -> bool {
    !row.change.only_at_start
}

/// All that a target is made from.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Configuration {
    pub(crate) options: Options,
    /// The options that an operator has set. The next change is merged into them.
    pub(crate) given: GivenOptions,
    /// The binaries that the members have in the end.
    pub(crate) programs: Programs,
    /// The etcds that the members get before that.
    pub(crate) etcd_steps: Vec<Programs>,
    /// `None` if a release before 2.1.0 has stored the options.
    pub(crate) etcd_choice: Option<EtcdChoice>,
}

/// What decides a service's etcd, beside its options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EtcdChoice {
    #[default]
    ByOptions,
    /// `etcd.enable_v2` has given the new service etcd 3.5. It keeps that until an operator names another etcd.
    V2Release,
    /// The package of an earlier release has ignored this value of `etcd.version`, so it chooses nothing.
    IgnoredVersion(String),
}

impl Configuration {
    /// The configuration to store for these options.
    pub(crate) fn new(
        options: &Options,
        given: &GivenOptions,
        programs: Programs,
    ) -> Self {
        let mut options = options.clone();
        options.service.allow_scale_in = false;
        Configuration {
            options,
            given: given.only(|row| row.name != SCALE_IN_PERMISSION),
            programs,
            etcd_steps: Vec::new(),
            etcd_choice: Some(EtcdChoice::ByOptions),
        }
    }

    /// The target, without the protections that the gate finds missing.
    pub(super) fn target(&self) -> Target {
        target::target(&self.options, self.programs.clone()).through(&self.etcd_steps)
    }

    /// This configuration in a scheduler that was started with the options `start`. The binaries and the signer stay,
    /// since the members depend on them. The login to Mesos does not use the signer's options from here.
    pub(crate) fn in_process_of(&self, start: &Options) -> Self {
        let is_of_process = |row: &OptionRow| {
            row.change.only_at_start
                && row.change.class == ChangeClass::Scheduler
                && !SIGNER_OPTIONS.contains(&row.name)
        };
        Configuration {
            options: self.options.with(start, is_of_process),
            ..self.clone()
        }
    }
}
