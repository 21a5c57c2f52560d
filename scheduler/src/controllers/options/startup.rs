//! Validates the options and binaries when the scheduler starts, and stores the resulting target.
//! Also previews what a start would change.
//!
//! The options and binaries of a start are accepted or refused together. The only exception is an
//! option whose default has changed in this release: the new default, or the value that the
//! operator sets instead, applies even if the start is refused.

mod preview;
mod stored_service;

use etcd_config::{Change, Options};
use etcd_planner::commands::operations::{self, StartupOptionsChange};
use etcd_planner::model::offer::FrameworkId;
use etcd_planner::model::state::{PreviousTargets, TargetId, UpdateGoal};
use etcd_planner::{Model, PersistedState, Target};
use tracing::{info, warn};

pub(crate) use self::preview::{Preview, PreviewError, preview};
use self::stored_service::StoredService;
use super::inspection::InspectionAccess;
use super::start_options::StartOptions;
use super::stored::options_of;
use super::{inspection, rollback, unreadable};
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{Store, StoreError, StoredTarget};
use crate::options_gate::{
    self, ALLOW_SCALE_IN_OPTION, Binaries, InspectionFindings, OptionRefusals, Proposal,
    ProposalKind, TargetPermit, ValidationContext,
};
use crate::state::clock;

/// The model and the options with which the event loop starts.
pub(crate) struct InitialState {
    pub(crate) model: Model,
    /// The version number of the persisted state in the state store.
    pub(crate) version: u64,
    /// The options that are in force.
    pub(crate) options: Options,
    /// The defaults of this release that take effect with this start.
    pub(crate) new_defaults: Vec<Change>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum StartupError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The options of the first start are refused, and there are no stored options to fall back to.
    #[error(transparent)]
    Refused(#[from] OptionRefusals),
    /// The options of the first start after a scheduler upgrade are refused. The scheduler cannot
    /// fall back to the stored options, because that would convert the state, and the operator
    /// could then not return to the earlier release.
    #[error(
        "the upgrade is refused, and the state store is unchanged:\n{}\nThe members keep running. Correct this \
         and start again, or start the previous release",
        .0.join("\n")
    )]
    NotUpgraded(Vec<String>),
}

/// Tests the certificates and secrets that the options of this start name. [`begin`] and
/// [`preview`] need the result.
pub(crate) async fn inspect(
    store: &Store,
    start_options: &StartOptions,
    binaries: Binaries,
    secrets: &SecretReader,
) -> Result<InspectionFindings, StoreError> {
    let access = InspectionAccess {
        secrets,
        fence: &store.fence(),
    };
    let Some(service) = StoredService::read(store, start_options, &binaries)? else {
        return Ok(inspection::inspect(
            None,
            &first_proposal(start_options),
            binaries,
            access,
        )
        .await);
    };
    if service.unreadable_target().is_some() {
        return Ok(binaries.into());
    }
    Ok(inspection::inspect(
        service.current.as_ref(),
        &service.proposal(),
        binaries,
        access,
    )
    .await)
}

/// Decides whether the options of this start or the stored options apply, stores the resulting
/// target, and returns the initial model.
pub(crate) fn begin(
    store: &Store,
    start_options: &StartOptions,
    findings: &InspectionFindings,
) -> Result<InitialState, StartupError> {
    let Some(mut service) =
        StoredService::read(store, start_options, &findings.binaries)?
    else {
        return begin_first_start(store, start_options, findings);
    };
    if let Some(stored) = service.unreadable_target().cloned() {
        upgrade_state(store, &mut service, &[unreadable::ADVICE.to_owned()])?;
        return begin_without_options(store, &service, &stored);
    }
    let (permit, refusals) = match (
        service.validate(findings),
        &service.current,
        &service.target,
    ) {
        (Ok(permit), ..) => (permit, Vec::new()),
        (Err(refusals), Some(current), Some(stored)) => (
            options_gate::permit_for_current_options(
                current,
                &stored.target,
                &start_options.options,
            ),
            refusals.lines(),
        ),
        (Err(refusals), ..) => return Err(refusals.into()),
    };
    log_decision(&permit, &refusals);
    upgrade_state(store, &mut service, &refusals)?;

    let options = permit.configuration().options.clone();
    let id = store.put_target(&permit)?;
    let state = state_with_target(store, &service, &id, &permit, &refusals)?;
    let mut version = service.stored.version;
    if state != service.stored.state {
        version = store.save(&state, version)?;
    }
    let mut model = new_model(id, permit.target().clone(), state);
    if refusals.is_empty() {
        store.put_start_options(&start_options.given.to_json())?;
        model.observed.set_since = overridden_options(start_options, &options);
    } else {
        model.observed.target_errors = refusals;
    }
    let new_defaults = service
        .target
        .map_or_else(Vec::new, |stored| stored.new_defaults_in(&options));
    Ok(InitialState {
        model,
        version,
        options,
        new_defaults,
    })
}

/// Validates the options of a start that finds no options in the state store.
pub(crate) fn validate_first_start(
    start_options: &StartOptions,
    findings: &InspectionFindings,
) -> Result<TargetPermit, OptionRefusals> {
    let state = PersistedState::new(TargetId(String::new()));
    options_gate::validate(
        None,
        &first_proposal(start_options),
        &validation_context(start_options, &state, findings),
    )
}

fn first_proposal(start_options: &StartOptions) -> Proposal {
    let kind = if start_options.marathon.removes_service {
        ProposalKind::Removal
    } else {
        ProposalKind::FirstStart
    };
    Proposal::new(
        kind,
        start_options.options.clone(),
        start_options.given.clone(),
    )
}

fn validation_context<'a>(
    start_options: &StartOptions,
    state: &'a PersistedState,
    findings: &'a InspectionFindings,
) -> ValidationContext<'a> {
    // The size of the largest database is given as 0, because no member has been probed yet.
    ValidationContext {
        platform: start_options.platform(),
        state,
        largest_database_bytes: 0,
        findings,
    }
}

fn log_decision(permit: &TargetPermit, refusals: &[String]) {
    for change in permit
        .changes()
        .iter()
        .filter(|change| !change.is_host_specific())
    {
        info!(%change, "an option has changed since the last start");
    }
    for warning in permit.tolerated() {
        warn!("{warning}");
    }
    for error in refusals {
        warn!(error, "refused an option or a binary of this start");
    }
    if !refusals.is_empty() {
        warn!("the service keeps its stored options and its binaries");
    }
}

/// Returns the stored state, switched to the target `id` that `permit` allows, and with this start
/// recorded in its operations.
fn state_with_target(
    store: &Store,
    service: &StoredService,
    id: &TargetId,
    permit: &TargetPermit,
    refusals: &[String],
) -> Result<PersistedState, StoreError> {
    let (mut state, configuration) = (service.state.clone(), permit.configuration());
    let is_refused = !refusals.is_empty();
    let mut started_with = if is_refused {
        StartupOptionsChange::Refusals(refusals.to_vec())
    } else {
        StartupOptionsChange::SameOptions
    };
    if let Some((stored, current)) = service.target.as_ref().zip(service.current.as_ref())
    {
        state.fill_missing_users(&current.options.service.user);
        let target = service.with_known_sources(&stored.target);
        let model_before = new_model(state.target().clone(), target, state.clone());
        let previous = rollback::previous_targets(store, &model_before, id)?;
        let continues_current_target = (!service.has_changed_options || is_refused)
            && current.final_binaries == configuration.final_binaries;
        if continues_current_target {
            // The target's ID can change even though no update begins, because a target also
            // contains the options of the scheduler process.
            state.rename_target(id, previous);
        } else if state.target() != id {
            let old = options_of(stored)
                .map_or_else(|| current.options.clone(), |(options, _)| options);
            let changes = etcd_config::changes(&old, &configuration.options);
            started_with = StartupOptionsChange::Update(UpdateGoal {
                from: state.target().clone(),
                to: id.clone(),
                options: changes
                    .iter()
                    .filter(|change| change.is_asked_for())
                    .map(|change| change.option.to_owned())
                    .collect(),
            });
            state.change_target(
                id.clone(),
                previous,
                stored.target.tls != permit.target().tls,
            );
        }
    } else if state.target() != id {
        state.change_target(id.clone(), PreviousTargets::default(), true);
    }

    let author = if service.start_options.marathon.app.is_some() {
        "DC/OS"
    } else {
        "the scheduler's options file"
    };
    operations::record_start(&mut state, started_with, author, clock::monotonic());
    let user = &configuration.options.service.user;
    let is_unused = !state.has_begun() && state.placements().next().is_none();
    if is_unused && state.framework_id().is_some() && state.framework_user() != Some(user)
    {
        // Uses a new framework ID for the new user. Mesos' ACLs may have refused the first user,
        // and Mesos refuses a known framework that subscribes with a different user.
        state.change_framework_user(new_framework_id(), user.clone());
    }
    state.fill_missing_users(user);
    Ok(state)
}

/// Converts the state of an earlier release to the current format. Fails instead if this start has
/// `refusals`, unless the service is being uninstalled, which must always be possible.
fn upgrade_state(
    store: &Store,
    service: &mut StoredService,
    refusals: &[String],
) -> Result<(), StartupError> {
    if !store.needs_upgrade()? {
        return Ok(());
    }
    if !refusals.is_empty() && !service.start_options.marathon.removes_service {
        return Err(StartupError::NotUpgraded(refusals.to_vec()));
    }
    service.stored.version = store.upgrade()?;
    Ok(())
}

/// Returns a message for each option whose value in force differs from the options file of this
/// start. Returns none on DC/OS, which has no options file.
fn overridden_options(start_options: &StartOptions, in_force: &Options) -> Vec<String> {
    if start_options.marathon.app.is_some() {
        return Vec::new();
    }
    etcd_config::changes(&start_options.options, in_force)
        .into_iter()
        .filter(|change| change.option != ALLOW_SCALE_IN_OPTION)
        .map(|change| {
            let Change { option, from, to, .. } = change.redacted();
            format!("{option}: {to} (set by `update start`) overrides {from} in the options file")
        })
        .collect()
}

/// Starts with the stored target although its options cannot be read, and refuses the options of
/// this start.
fn begin_without_options(
    store: &Store,
    service: &StoredService,
    stored: &StoredTarget,
) -> Result<InitialState, StartupError> {
    let mut state = service.state.clone();
    warn!(target = state.target().0, "{}", unreadable::ADVICE);
    store.replace_lost_target(state.target(), &stored.target)?;
    let options = unreadable::estimate(stored, &service.start_options).options;
    state.fill_missing_users(&options.service.user);
    let mut version = service.stored.version;
    if state != service.stored.state {
        version = store.save(&state, version)?;
    }
    let mut target = service.with_known_sources(&stored.target);
    if stored.has_earlier_default("etcd.reclaim_history") {
        target.keeps_history = !options.etcd.reclaim_history;
    }
    let mut model = new_model(state.target().clone(), target, state);
    model.observed.target_errors = vec![unreadable::ADVICE.to_owned()];
    Ok(InitialState {
        model,
        version,
        new_defaults: stored.new_defaults_in(&options),
        options,
    })
}

fn begin_first_start(
    store: &Store,
    start_options: &StartOptions,
    findings: &InspectionFindings,
) -> Result<InitialState, StartupError> {
    let permit = validate_first_start(start_options, findings)?;
    log_decision(&permit, &[]);
    let id = store.put_target(&permit)?;
    store.put_start_options(&start_options.given.to_json())?;
    let mut state = PersistedState::new(id.clone());
    state.fill_missing_users(&start_options.options.service.user);
    let mut version = 0;
    if !start_options.marathon.removes_service {
        // The framework ID is stored before it is sent to Mesos, so that a crash cannot leave
        // behind a framework whose ID is unknown.
        state.set_framework(new_framework_id());
        version = store.save(&state, version)?;
    }
    Ok(InitialState {
        model: new_model(id, permit.target().clone(), state),
        version,
        options: start_options.options.clone(),
        new_defaults: Vec::new(),
    })
}

fn new_framework_id() -> FrameworkId {
    FrameworkId(uuid::Uuid::new_v4().to_string())
}

fn new_model(id: TargetId, target: Target, state: PersistedState) -> Model {
    let mut model = Model::new(id, target, state);
    model.next_due = etcd_config::Schedule::next_due;
    model
}
