//! Decides which options apply: the stored ones, those of this start, or those of a
//! request.
//!
//! Options of the scheduler process always come from the start. All others are stored
//! with the target, and a start changes only those that differ from the last start.
//! So a restart with an old file, or with one other line in it, undoes no request.
//!
//! Options and programs of a start are accepted or refused together. Only a new default, or the value that an operator
//! gives in its place, applies in both cases.
//!
//! | question | file |
//! |---|---|
//! | what does a start write into the store? | this one |
//! | do the options of a start hold, or the stored ones? | `found.rs`, `signer.rs` |
//! | what would a start change? | `preview.rs` |
//! | what does a request change, and may it? | `proposal.rs`, `etcd_source.rs`, `state_location.rs` |
//! | how is a failed update undone? | `rollback.rs` |
//! | how are options stored? | `stored.rs` |
//! | what applies if the stored options cannot be read? | `unreadable.rs` |

use crate::state::clock;
use etcd_config::load::Loaded;
use etcd_config::{Change, GivenOptions, Options, Refusal};
use etcd_planner::commands::operations;
use etcd_planner::model::offer::FrameworkId;
use etcd_planner::model::state::UpdateGoal;
use etcd_planner::model::state::{PreviousTargets, TargetId};
use etcd_planner::{Model, PersistedState};

use crate::adapters::store::{Store, StoreError, StoredTarget};
use crate::controllers::options::etcd_choice::{self, Served};
use crate::controllers::options::marathon::Marathon;

mod etcd_source;
mod found;
mod preview;
mod proposal;
mod restored;
pub(crate) mod rollback;
mod scale_in;
mod signer;
pub(crate) mod state_location;
mod stored;
mod unreadable;

pub(crate) use found::effective;
use found::{Found, Verdict};
pub(crate) use preview::{Preview, preview};
pub(crate) use proposal::{
    Combination, NotProposed, Proposal, judge_quota, propose_for, validate_hazards,
    validate_signer,
};
pub(crate) use restored::propose_restored;
pub(crate) use stored::in_full;
use stored::{PERMISSION, is_about_the_service, options_of, store_target};
pub(crate) use unreadable::with_estimated_options;

/// How this scheduler was started.
#[derive(Clone, Debug)]
pub(crate) struct Started {
    /// With which options.
    pub(crate) options: Options,
    /// The options of the service that are not defaults.
    pub(crate) given: GivenOptions,
    /// What Marathon said, if it runs the scheduler.
    pub(crate) marathon: Marathon,
}

impl Started {
    /// From loaded options, and from what Marathon said.
    #[must_use]
    pub(crate) fn with(loaded: &Loaded, marathon: Marathon) -> Self {
        Started {
            options: loaded.options.clone(),
            given: GivenOptions::of(loaded).only(is_about_the_service),
            marathon,
        }
    }
}

/// What the scheduler begins with.
pub(crate) struct Beginning {
    /// What is stored, under the target that applies.
    pub(crate) model: Model,
    /// The stored state's version.
    pub(crate) version: u64,
    /// The options that hold.
    pub(crate) options: Options,
    /// The defaults of this release that take effect with this start.
    pub(crate) new_defaults: Vec<Change>,
}

/// Why a scheduler does not begin.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BeginError {
    /// The store cannot be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// What the first start wants is refused, and there is nothing else to go on with.
    #[error("{}", lines(.0))]
    Refused(Vec<Refusal>),
    /// The first start after an upgrade is refused. It cannot run with the stored options instead, since that would
    /// convert the state, and the operator could not return to the earlier release.
    #[error(
        "the upgrade is refused, and the state store is unchanged:\n{}\nThe members keep running. Correct this \
         and start again, or start release 1.7.0",
        .0.join("\n")
    )]
    NotUpgraded(Vec<String>),
}

fn lines(refusals: &[Refusal]) -> String {
    let lines: Vec<String> = refusals.iter().map(Refusal::to_string).collect();
    lines.join("\n")
}

/// Decides which options apply, stores their target and returns the model.
///
/// # Errors
///
/// When the store cannot be read or written, and when the first start of a service or of an upgrade is refused.
pub(crate) fn begin(
    store: &Store,
    started: &Started,
    served: &Served,
) -> Result<Beginning, BeginError> {
    let Some(mut found) = Found::read(store, started, served)? else {
        return begin_first(store, started, served);
    };
    if let Some(stored) = found.target.clone()
        && options_of(&stored).is_none()
    {
        upgrade_state(store, &mut found, &[unreadable::ADVICE.to_owned()])?;
        return begin_without_options(store, &found, &stored);
    }
    let held = found.hold(served);
    match &held.verdict {
        Verdict::Refused(errors) => upgrade_state(store, &mut found, errors)?,
        Verdict::Taken | Verdict::AsBefore => upgrade_state(store, &mut found, &[])?,
    }
    let (mut state, so_far) = (found.state, found.target);
    if let Some(so_far) = &so_far
        && let Some((options, _)) = options_of(so_far)
    {
        state.fill_missing_users(&options.service.user);
    }
    let new_defaults = match &so_far {
        Some(so_far) => so_far.new_defaults_in(&held.options),
        None => Vec::new(),
    };
    // This release may write more of it down than the one before.
    let is_as_before = (!found.is_new || matches!(held.verdict, Verdict::Refused(_)))
        && so_far.is_some()
        && found.programs == held.programs;
    let (id, wanted) = store_target(store, &held.options, &held.given, held.programs)?;
    let mut previous = PreviousTargets::default();
    if let Some(so_far) = &so_far {
        let mut target = so_far.target.clone();
        target.program = found.programs.clone();
        let before = new_model(state.target().clone(), target, state.clone());
        previous = rollback::previous_targets(store, &before, &id)?;
    }
    let mut update = None;
    if is_as_before {
        state.rename_target(&id, previous);
    } else if *state.target() != id {
        if let Some((old, _)) = so_far.as_ref().and_then(options_of) {
            let changes = etcd_config::changes(&old, &held.options);
            update = Some(UpdateGoal {
                from: state.target().clone(),
                to: id.clone(),
                options: changes
                    .iter()
                    .map(|change| change.option.to_owned())
                    .collect(),
            });
        }
        let tls_so_far = so_far.map(|it| it.target.tls);
        let switches_tls = tls_so_far != Some(wanted.target.tls);
        state.change_target(id.clone(), previous, switches_tls);
    }
    let author = if started.marathon.app.is_some() {
        "DC/OS"
    } else {
        "the scheduler's options file"
    };
    operations::record_start(&mut state, update, author, clock::monotonic());
    let user = &held.options.service.user;
    let is_unused = !state.has_begun() && state.placements().next().is_none();
    if is_unused && state.framework_id().is_some() && state.framework_user() != Some(user)
    {
        // ACLs may refuse the first user, and Mesos refuses a known framework with another one.
        let id = FrameworkId(uuid::Uuid::new_v4().to_string());
        state.change_framework_user(id, user.clone());
    }
    // For states that name no user yet.
    state.fill_missing_users(&held.options.service.user);

    let version = match state == found.stored.state {
        true => found.stored.version,
        false => store.save(&state, found.stored.version)?,
    };
    if !matches!(held.verdict, Verdict::Refused(_)) {
        store.put_start_options(&started.given.to_json())?;
    }
    let mut model = new_model(id, wanted.target, state);
    match held.verdict {
        Verdict::Refused(errors) => model.observed.target_errors = errors,
        _ => model.observed.set_since = set_since(started, &held.options),
    }
    Ok(Beginning {
        model,
        version,
        options: held.options,
        new_defaults,
    })
}

/// Converts the state of an earlier release, unless this start is refused. A service can always be uninstalled.
fn upgrade_state(
    store: &Store,
    found: &mut Found,
    refusals: &[String],
) -> Result<(), BeginError> {
    if !store.needs_upgrade()? {
        return Ok(());
    }
    if !refusals.is_empty() && !found.started.marathon.removes_service {
        return Err(BeginError::NotUpgraded(refusals.to_vec()));
    }
    found.stored.version = store.upgrade()?;
    Ok(())
}

/// Which options differ from the file of this start, in words for operators. DC/OS has no such file.
fn set_since(started: &Started, held: &Options) -> Vec<String> {
    if started.marathon.app.is_some() {
        return Vec::new();
    }
    let changes = etcd_config::changes(&started.options, held).into_iter();
    let changes = changes.filter(|change| change.option != PERMISSION);
    let told = changes.map(|change| {
        let Change {
            option, from, to, ..
        } = change.redacted();
        format!(
            "{option}: {to} (set by `update start`) overrides {from} in the options file"
        )
    });
    told.collect()
}

/// Keeps the stored target, whose options cannot be read, and refuses those of this start.
fn begin_without_options(
    store: &Store,
    found: &Found,
    stored: &StoredTarget,
) -> Result<Beginning, BeginError> {
    let mut state = found.state.clone();
    tracing::warn!(target = state.target().0, "{}", unreadable::ADVICE);
    // This writes only a target that was lost.
    store.put_target(state.target(), stored)?;
    let options = unreadable::estimate(stored, &found.started);
    state.fill_missing_users(&options.service.user);
    let mut version = found.stored.version;
    if state != found.stored.state {
        version = store.save(&state, version)?;
    }
    let mut target = stored.target.clone();
    target.program = found.programs.clone();
    if stored.has_earlier_default("etcd.reclaim_history") {
        target.keeps_history = !options.etcd.reclaim_history;
    }
    let mut model = new_model(state.target().clone(), target, state);
    model.observed.target_errors = vec![unreadable::ADVICE.to_owned()];
    Ok(Beginning {
        model,
        version,
        new_defaults: stored.new_defaults_in(&options),
        options,
    })
}

fn begin_first(
    store: &Store,
    started: &Started,
    served: &Served,
) -> Result<Beginning, BeginError> {
    let refusals = etcd_choice::judge_first(served, &started.options);
    // A service that never began can be removed, too.
    if !refusals.is_empty() && !started.marathon.removes_service {
        return Err(BeginError::Refused(refusals));
    }
    let programs = served.programs.clone();
    let (id, first) = store_target(store, &started.options, &started.given, programs)?;
    store.put_start_options(&started.given.to_json())?;
    let mut state = PersistedState::new(id.clone());
    state.fill_missing_users(&started.options.service.user);
    let mut version = 0;
    if !started.marathon.removes_service {
        // Stored before Mesos hears of it. So a crash leaves no framework behind that
        // nobody knows.
        let framework_id = uuid::Uuid::new_v4().to_string();
        state.set_framework(FrameworkId(framework_id));
        version = store.save(&state, version)?;
    }
    Ok(Beginning {
        model: new_model(id, first.target, state),
        version,
        options: started.options.clone(),
        new_defaults: Vec::new(),
    })
}
fn new_model(id: TargetId, target: etcd_planner::Target, state: PersistedState) -> Model {
    let mut model = Model::new(id, target, state);
    model.next_due = etcd_config::Schedule::next_due;
    model
}

#[cfg(test)]
mod tests;
