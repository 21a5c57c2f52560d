//! A service's options with the binaries that go with them.

use etcd_config::{ChangeClass, GivenOptions, OptionRow, Options};
use etcd_planner::model::programs::Programs;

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
    pub(crate) programs: Programs,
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
        }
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
