//! Reads the options that are stored with a target in the state store.

use etcd_config::load::{LoadErrors, Origin};
use etcd_config::{GivenOptions, Options};
use serde_json::Value;

use crate::adapters::store::{StoredTarget, option_keys};
use crate::options_gate::Configuration;

/// The configuration of a stored target. `None` if this release cannot read its options.
pub(crate) fn configuration_of(stored: &StoredTarget) -> Option<Configuration> {
    let (options, given) = options_of(stored)?;
    Some(Configuration {
        options,
        given,
        final_binaries: stored.target.final_binaries().clone(),
        etcd_steps: stored.target.intermediate_binaries(),
        etcd_choice: stored.etcd_choice.clone(),
    })
}

/// Returns all options of a stored target, and the subset that an operator has set explicitly.
/// Returns `None` if this release cannot read them.
pub(super) fn options_of(stored: &StoredTarget) -> Option<(Options, GivenOptions)> {
    let options = option_keys::read(&stored.options).ok()?;
    let given = read_given(stored.given.as_ref()?).ok()?;
    Some((options, given))
}

/// Parses stored options that an operator has set, and ignores the keys that this release does not
/// know.
pub(super) fn read_given(given: &Value) -> Result<GivenOptions, LoadErrors> {
    GivenOptions::parse(
        option_keys::without_unknown_keys(given)
            .to_string()
            .as_bytes(),
        &Origin::Stored,
    )
}

/// Returns the `stored` options, completed with the defaults of the options that did not exist when
/// they were stored.
#[must_use]
pub(crate) fn with_missing_defaults(stored: &Value) -> Value {
    etcd_config::merged(Options::default().to_json(), stored)
}
