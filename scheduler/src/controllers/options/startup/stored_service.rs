//! Reads the service from the state store when the scheduler starts, and builds the proposal for
//! that start. This module writes nothing.

use etcd_config::{OptionRow, Options};
use etcd_planner::PersistedState;
use etcd_planner::Target;
use etcd_planner::model::programs::Programs;

use super::{first_proposal, new_model, validation_context};
use crate::adapters::store::{Store, StoreError, StoredState, StoredTarget};
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::stored::options_of;
use crate::controllers::options::{rollback, unreadable};
use crate::options_gate::{
    self, Binaries, Configuration, InspectionFindings, OptionRefusals, Proposal,
    ProposalKind, TargetPermit,
};

pub(super) struct StoredService {
    /// The options of this start, combined with the changes that API requests have made since the
    /// previous start.
    pub(super) start_options: StartOptions,
    /// Whether the service options of this start differ from those of the previous start.
    pub(super) has_changed_options: bool,
    /// The state exactly as the state store has it, with its version number.
    pub(super) stored: StoredState,
    /// The stored state, in which the members' binaries have the download URLs and etcd versions
    /// that this start knows for them.
    pub(super) state: PersistedState,
    /// The current target. `None` if the state store has lost it and no member was ever launched.
    pub(super) target: Option<StoredTarget>,
    /// The binaries of the current target.
    pub(super) binaries: Programs,
    /// The configuration of the current target. `None` if the target is lost or its options cannot
    /// be read.
    pub(super) current: Option<Configuration>,
    /// The last options that all members ran. Set only on DC/OS, if this start changes options
    /// while an update is running or has failed.
    before_update: Option<Options>,
}

impl StoredService {
    /// Returns `None` if the state store has no state. `binaries` are the binaries that this
    /// scheduler process serves.
    pub(super) fn read(
        store: &Store,
        start: &StartOptions,
        binaries: &Binaries,
    ) -> Result<Option<Self>, StoreError> {
        let Some(stored) = store.load()? else {
            return Ok(None);
        };
        let served = &binaries.programs;
        let has_other_options = store.start_options()? != Some(start.given.to_json());
        let start = start.effective(store)?;
        let mut state = stored.state.clone();
        // Updates the download URLs of unchanged binaries, so that a new location does not count as
        // a change.
        for launch_config in state.launch_configs_mut() {
            for programs in binaries.all() {
                launch_config.program.adopt(programs);
            }
        }
        let target = store
            .target(state.target())?
            .or_else(|| unreadable::target_of_members(&state, &start));
        let mut programs = target
            .as_ref()
            .map_or(served, |stored| stored.target.final_binaries())
            .clone();
        programs.adopt(served);
        let current = target
            .as_ref()
            .and_then(|target| with_new_defaults(target, &start, &programs));
        let mut before_update = None;
        if start.marathon.app.is_some()
            && has_other_options
            && let Some(stored) = &target
        {
            let model =
                new_model(state.target().clone(), stored.target.clone(), state.clone());
            before_update = rollback::options_before_update(store, &model)?;
        }
        Ok(Some(StoredService {
            start_options: start,
            has_changed_options: has_other_options,
            stored,
            state,
            target,
            binaries: programs,
            current,
            before_update,
        }))
    }

    /// Returns the `stored` target with the download URLs and the etcd version that this start
    /// knows for its binaries.
    pub(super) fn with_known_sources(&self, stored: &Target) -> Target {
        let target = Target {
            program: self.binaries.clone(),
            later_programs: Vec::new(),
            ..stored.clone()
        };
        target.with_intermediate_steps(&stored.intermediate_binaries())
    }

    /// Returns the current target if its options cannot be read, and `None` otherwise.
    pub(super) fn unreadable_target(&self) -> Option<&StoredTarget> {
        let are_options_readable = self.current.is_some();
        if are_options_readable {
            return None;
        }
        self.target.as_ref()
    }

    pub(super) fn proposal(&self) -> Proposal {
        let start = &self.start_options;
        match &self.current {
            None => first_proposal(start),
            Some(_) if self.has_changed_options => Proposal {
                before_update: self.before_update.clone(),
                ..Proposal::new(
                    ProposalKind::Start,
                    start.options.clone(),
                    start.given.clone(),
                )
            },
            Some(current) => Proposal::new(
                ProposalKind::Restart,
                current.options.in_process_of(&start.options),
                current.given.clone(),
            ),
        }
    }

    pub(super) fn validate(
        &self,
        findings: &InspectionFindings,
    ) -> Result<TargetPermit, OptionRefusals> {
        options_gate::validate(
            self.current.as_ref(),
            &self.proposal(),
            &validation_context(&self.start_options, &self.state, findings),
        )
    }
}

/// Returns the configuration of a stored target, in which each option that still has an earlier
/// release's default gets its value from this start. That value is the operator's setting, or
/// otherwise the new default.
///
/// The stored options cannot distinguish a default from an operator's setting, because on DC/OS
/// they include Cosmos' defaults as if the operator had set them. The value from this start applies
/// even if the start is refused, so that a new option does not take effect when the operator has
/// switched it off in the upgrade.
fn with_new_defaults(
    stored: &StoredTarget,
    start: &StartOptions,
    programs: &Programs,
) -> Option<Configuration> {
    let (options, given) = options_of(stored)?;
    let is_outdated = |row: &OptionRow| stored.has_earlier_default(row.name);
    let is_filled_in = |row: &OptionRow| {
        start.marathon.app.is_some()
            && stored.may_have_package_default(row)
            && !start.given.contains(row.name)
    };
    let still_given = given.only(|row| !is_outdated(row) && !is_filled_in(row));
    Some(Configuration {
        options: options.with(&start.options, is_outdated),
        given: start.given.only(is_outdated).onto(&still_given),
        final_binaries: programs.clone(),
        etcd_steps: stored.target.intermediate_binaries(),
        etcd_choice: stored.etcd_choice.clone(),
    })
}
