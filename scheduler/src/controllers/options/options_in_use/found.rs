//! What a start finds in the store, and whether its own options hold against that. Nothing is
//! written here.

use etcd_config::{Asked, Change, GivenOptions, OptionRow, Options, Refusal};
use etcd_planner::PersistedState;
use etcd_planner::model::programs::Programs;
use serde_json::Value;
use tracing::{info, warn};

use super::scale_in::validate_change;
use super::stored::{options_of, read_given, without_new_programs};
use super::{Started, signer, unreadable};
use crate::adapters::store::{Store, StoreError, StoredState, StoredTarget};
use crate::controllers::options::brought;
use crate::controllers::options::etcd_choice::{self, Served};
use crate::controllers::options::hazards::{self, Setup};

/// What becomes of the options of a start.
#[derive(PartialEq)]
pub(super) enum Verdict {
    /// They hold, and the next start is compared with them.
    Taken,
    /// The last start had the same, so the stored ones hold.
    AsBefore,
    /// The stored options and programs hold, for these reasons.
    Refused(Vec<String>),
}

/// The options that apply, which of them were given, and their programs.
pub(super) struct Held {
    pub(super) options: Options,
    pub(super) given: GivenOptions,
    pub(super) programs: Programs,
    pub(super) verdict: Verdict,
}

/// What a start finds in the store.
pub(super) struct Found {
    /// This start, as it counts.
    pub(super) started: Started,
    /// Whether its options are others than those of the last start.
    pub(super) is_new: bool,
    pub(super) stored: StoredState,
    /// The same state, with what this start knows about its programs.
    pub(super) state: PersistedState,
    /// None if it is lost, and no member was ever launched.
    pub(super) target: Option<StoredTarget>,
    /// The programs of the target.
    pub(super) programs: Programs,
}

/// What a start leads to, unless it is refused.
pub(super) struct Judged {
    pub(super) options: Options,
    pub(super) changes: Vec<Change>,
    pub(super) refusals: Vec<Refusal>,
}

impl Found {
    /// None if the service has never begun.
    pub(super) fn read(
        store: &Store,
        started: &Started,
        served: &Served,
    ) -> Result<Option<Self>, StoreError> {
        let Some(stored) = store.load()? else {
            return Ok(None);
        };
        let (started, is_new) = effective(store, started)?;
        let mut state = stored.state.clone();
        // What a start says of the same programs is no change of them.
        for launch_config in state.launch_configs_mut() {
            launch_config.program.adopt(&served.programs);
        }
        let target = store
            .target(state.target())?
            .or_else(|| unreadable::target_of_members(&state, &started));
        let programs = target.as_ref().map(|it| it.target.program.clone());
        let mut programs = programs.unwrap_or_else(|| served.programs.clone());
        programs.adopt(&served.programs);
        Ok(Some(Found {
            started,
            is_new,
            stored,
            state,
            target,
            programs,
        }))
    }

    /// The stored options, and which of them were given. `None` if they cannot be read.
    ///
    /// An option that still has an earlier release's default gets the value of this start, which is the operator's or
    /// else the new default. The stored options cannot tell these apart, since on DC/OS they have Cosmos' defaults as
    /// given. This also holds if the start is refused: a new option must not act although the upgrade switched it off.
    pub(super) fn stored_options(&self) -> Option<(Options, GivenOptions)> {
        let stored = self.target.as_ref()?;
        let (options, given) = options_of(stored)?;
        let is_outdated = |row: &OptionRow| stored.has_earlier_default(row.name);
        let of_start = self.started.given.only(is_outdated);
        let is_filled_in = |row: &OptionRow| {
            self.started.marathon.app.is_some()
                && stored.may_have_package_default(row)
                && !self.started.given.contains(row.name)
        };
        Some((
            options.with(&self.started.options, is_outdated),
            of_start.onto(&given.only(|row| !is_outdated(row) && !is_filled_in(row))),
        ))
    }

    /// `old` are the stored options. The changes are told from `from` on: these options, or the
    /// same in the process of this start.
    pub(super) fn judge(&self, old: &Options, from: &Options, served: &Served) -> Judged {
        let new = &self.started.options;
        let (options, judged) = if self.is_new {
            (
                new.clone(),
                validate_change(from, new, Asked::AtStart, Some(&self.state)),
            )
        } else {
            // The options of the last start change nothing but the process.
            let options = old.in_process_of(new);
            let changes = etcd_config::changes(from, &options);
            (options, Ok(changes))
        };
        let (changes, mut refusals) = match judged {
            Ok(changes) => (changes, Vec::new()),
            Err(refusals) => (Vec::new(), refusals),
        };
        if self.is_new {
            refusals.extend(self.started.given.validate_protections(old, new));
        }
        if brought::is_touched(&changes) {
            refusals.extend(served.unusable.iter().cloned());
        }
        let (programs, state) = (&self.programs, &self.state);
        refusals.extend(etcd_choice::judge(served, programs, state, &options));
        if !old.backup.continuous {
            refusals.extend(etcd_choice::validate_continuous_backup(
                &served.programs,
                &options,
            ));
        }
        refusals.extend(hazards::introduced(
            &Setup::new(old, programs).with_members(state),
            Setup::new(&options, &served.programs),
        ));
        refusals.extend(signer::judge(old, &options, state));
        Judged {
            options,
            changes,
            refusals,
        }
    }

    /// Which options and programs hold, of those that the stored target was made from and
    /// those of this start.
    pub(super) fn hold(&self, served: &Served) -> Held {
        let started = &self.started;
        let as_started = Held {
            options: started.options.clone(),
            given: started.given.clone(),
            programs: served.programs.clone(),
            verdict: Verdict::Taken,
        };
        let Some((old, old_given)) = self.stored_options() else {
            warn!(
                target = self.state.target().0,
                "the stored options are missing and there is no member yet; the scheduler uses \
                 the options of this start"
            );
            return as_started;
        };
        let in_process = old.in_process_of(&started.options);
        let judged = self.judge(&old, &in_process, served);
        for change in &judged.changes {
            info!(%change, "an option has changed since the last start");
        }
        if !self.is_new && !etcd_config::changes(&in_process, &started.options).is_empty()
        {
            info!(
                "the options of this start are the same as at the last start; changes \
                 made since then stay in force"
            );
        }
        if judged.refusals.is_empty() {
            return match self.is_new {
                true => as_started,
                false => Held {
                    options: judged.options,
                    given: old_given,
                    verdict: Verdict::AsBefore,
                    ..as_started
                },
            };
        }
        let errors: Vec<String> =
            judged.refusals.iter().map(Refusal::to_string).collect();
        for error in &errors {
            warn!(error, "refused an option or a binary of this start");
        }
        warn!("the service keeps its stored options and its binaries");
        Held {
            options: signer::kept(&old, &without_new_programs(&old, &started.options)),
            given: old_given,
            programs: self.programs.clone(),
            verdict: Verdict::Refused(errors),
        }
    }
}

/// A start with the options that requests have set since, and whether it differs from the last start.
pub(crate) fn effective(
    store: &Store,
    started: &Started,
) -> Result<(Started, bool), StoreError> {
    let target = match store.load()? {
        Some(stored) => store.target(stored.state.target())?,
        None => None,
    };
    let last = store.start_options()?;
    let is_new = last.as_ref() != Some(&started.given.to_json());
    let since = target.as_ref().and_then(options_of).map(|(_, given)| given);
    Ok((as_it_counts(started.clone(), last.as_ref(), since), is_new))
}

/// A start changes what differs from the `last` one, and nothing that requests have set `since`. A
/// permission that the last start had does not count again.
///
/// DC/OS gives all options at each start, also those of requests, so they count as they are. Its
/// `update start` takes the permission back.
fn as_it_counts(
    mut started: Started,
    last: Option<&Value>,
    since: Option<GivenOptions>,
) -> Started {
    let Some(last) = last.filter(|_| started.marathon.app.is_none()) else {
        return started;
    };
    if let (Ok(last), Some(since)) = (read_given(last), since) {
        let defaults = Options::default().in_process_of(&started.options);
        started.given = since.changed_by(&last, &started.given);
        started.options = started.given.applied_to(&defaults);
    }
    if last.pointer("/service/allow_scale_in") == Some(&Value::Bool(true)) {
        started.options.service.allow_scale_in = false;
    }
    started
}
