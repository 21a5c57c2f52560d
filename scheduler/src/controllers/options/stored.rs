//! Options as the store has them.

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
        programs: stored.target.final_programs().clone(),
        etcd_steps: stored.target.intermediate_programs(),
        etcd_choice: stored.etcd_choice.clone(),
    })
}

/// The options of a stored target, and which of them were given. None if this release
/// cannot read them.
pub(super) fn options_of(stored: &StoredTarget) -> Option<(Options, GivenOptions)> {
    let options = option_keys::read(&stored.options).ok()?;
    let given = read_given(stored.given.as_ref()?).ok()?;
    Some((options, given))
}

/// Reads the keys that this release knows.
pub(super) fn read_given(given: &Value) -> Result<GivenOptions, LoadErrors> {
    GivenOptions::parse(
        option_keys::known(given).to_string().as_bytes(),
        &Origin::Stored,
    )
}

/// Stored options, with the defaults of those that did not exist when they were stored.
#[must_use]
pub(crate) fn in_full(stored: &Value) -> Value {
    etcd_config::merged(Options::default().to_json(), stored)
}
