//! The options that the scheduler process was started with.
//!
//! The options of the process itself always come from its start. All other options are stored with
//! the target, and a start changes only those that differ from the previous start. So a restart
//! with an old options file, or with one edited line in that file, does not undo changes that were
//! made through the API.

use etcd_config::load::Loaded;
use etcd_config::{GivenOptions, Options};
use serde_json::Value;

use super::stored::{options_of, read_given};
use crate::adapters::marathon::Marathon;
use crate::adapters::store::{Store, StoreError};
use crate::options_gate::{Platform, is_service_option};

#[derive(Clone, Debug)]
pub(crate) struct StartOptions {
    pub(crate) options: Options,
    /// The service options that were set explicitly.
    pub(crate) given: GivenOptions,
    /// The settings that Marathon has passed to the scheduler. Empty if the scheduler does not run
    /// under Marathon.
    pub(crate) marathon: Marathon,
}

impl StartOptions {
    pub(crate) fn new(loaded: &Loaded, marathon: Marathon) -> Self {
        StartOptions {
            options: loaded.options.clone(),
            given: GivenOptions::of(loaded).only(is_service_option),
            marathon,
        }
    }

    pub(crate) fn platform(&self) -> Platform {
        if self.marathon.app.is_none() {
            return Platform::Mesos;
        }
        match self.marathon.sandbox_with_state(&self.options) {
            Some(sandbox) if sandbox.is_temporary => Platform::Dcos,
            _ => Platform::LocalDcos,
        }
    }

    /// Returns the options of this start, combined with the changes that API requests have made
    /// since the previous start.
    ///
    /// DC/OS passes all options at each start, including those changed by requests, so on DC/OS the
    /// options are returned unchanged.
    pub(crate) fn effective(&self, store: &Store) -> Result<Self, StoreError> {
        let target = match store.load()? {
            Some(stored) => store.target(stored.state.target())?,
            None => None,
        };
        let mut effective = self.clone();
        let Some(previous_start) = store.start_options()? else {
            return Ok(effective);
        };
        let is_on_dcos = self.marathon.app.is_some();
        if is_on_dcos {
            return Ok(effective);
        }
        if let (Ok(previous_start), Some((_, stored))) = (
            read_given(&previous_start),
            target.as_ref().and_then(options_of),
        ) {
            let defaults = Options::default().in_process_of(&self.options);
            effective.given = stored.changed_by(&previous_start, &self.given);
            effective.options = effective.given.applied_to(&defaults);
        }
        // `service.allow_scale_in` counts only once, so it is ignored if the previous start had it
        // too. On DC/OS, the CLI's `update start` resets the option instead.
        if previous_start.pointer("/service/allow_scale_in") == Some(&Value::Bool(true)) {
            effective.options.service.allow_scale_in = false;
        }
        Ok(effective)
    }
}
