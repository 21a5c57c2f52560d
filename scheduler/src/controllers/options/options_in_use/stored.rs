//! Options as the store has them.

use etcd_config::load::{LoadErrors, Origin};
use etcd_config::{ChangeClass, DEFAULTS_REVISION, GivenOptions, OptionRow, Options};
use etcd_planner::model::programs::Programs;
use etcd_planner::model::state::TargetId;
use serde_json::Value;

use crate::adapters::store::{Store, StoreError, StoredTarget, option_keys};
use crate::controllers::options::target::target;

/// The others are about the process, and always come from its start.
pub(super) fn is_about_the_service(row: &OptionRow) -> bool {
    !row.change.only_at_start
}

/// Lets a change reduce the number of members. It counts for the change that it comes with, and
/// is not stored.
pub(super) const PERMISSION: &str = "service.allow_scale_in";

fn without_permission(
    mut options: Options,
    given: &GivenOptions,
) -> (Options, GivenOptions) {
    options.service.allow_scale_in = false;
    (options, given.only(|row| row.name != PERMISSION))
}

/// Stored options in a process that was started with others, with the programs that
/// go with the stored ones.
pub(super) fn without_new_programs(stored: &Options, started: &Options) -> Options {
    stored.with(started, |row| {
        row.change.only_at_start && row.change.class == ChangeClass::Scheduler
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

pub(super) fn stored_target(
    options: &Options,
    given: &GivenOptions,
    programs: Programs,
) -> StoredTarget {
    let (options, given) = without_permission(options.clone(), given);
    StoredTarget {
        target: target(&options, programs),
        options: options.to_json(),
        given: Some(given.to_json()),
        defaults_revision: DEFAULTS_REVISION,
    }
}

pub(super) fn store_target(
    store: &Store,
    options: &Options,
    given: &GivenOptions,
    programs: Programs,
) -> Result<(TargetId, StoredTarget), StoreError> {
    let stored = stored_target(options, given, programs);
    let id = stored.id();
    store.put_target(&id, &stored)?;
    Ok((id, stored))
}
