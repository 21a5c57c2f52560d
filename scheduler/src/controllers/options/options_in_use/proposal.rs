//! Options that an operator asks for while the scheduler runs.

use etcd_config::load::{LoadErrors, Origin, validate_limits};
use etcd_config::{
    Asked, Change, GivenOptions, KEEP_OPTIONS, OptionRow, Options, Refusal, Warning,
};
use etcd_planner::PersistedState;
use etcd_planner::health::alarms::megabytes;

use super::scale_in::validate_change;
use super::stored::{
    is_about_the_service, options_of, stored_target, without_new_programs,
};
use super::{Started, etcd_source, lines, signer};
use crate::adapters::store::StoredTarget;
use crate::controllers::options::etcd_choice;
use crate::controllers::options::hazards::{self, Setup};

/// A requested change that is allowed.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    /// The target that it leads to.
    pub(crate) wanted: StoredTarget,
    /// What differs from the present one.
    pub(crate) changes: Vec<Change>,
    /// What the operator should know of the new options.
    pub(crate) warnings: Vec<Warning>,
}

impl Proposal {
    /// All options after the change.
    pub(crate) fn options(&self) -> Result<Options, NotProposed> {
        Ok(options_of(&self.wanted)
            .ok_or(NotProposed::PresentUnknown)?
            .0)
    }
}

/// Why a requested change is refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum NotProposed {
    /// What was sent is not understood.
    #[error("{0}")]
    NotUnderstood(LoadErrors),
    /// It is understood, and refused.
    #[error("{}", lines(.0))]
    Refused(Vec<Refusal>),
    /// The stored options cannot be read.
    #[error("{}", super::unreadable::ADVICE)]
    PresentUnknown,
}

/// How requested options are combined with the current ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Combination {
    /// They are merged into the current options.
    Merge,
    /// They replace the current options.
    Replace,
    /// They are the complete options of an earlier target, so a protection that they lack was off then.
    RollBack,
}

/// Checks requested options, either merged with the current ones or instead of them.
///
/// The members may be known from the `state`.
///
/// # Errors
///
/// Every reason why not.
pub(crate) fn propose_for(
    state: Option<&PersistedState>,
    started: &Started,
    present: &StoredTarget,
    sent: &[u8],
    combination: Combination,
) -> Result<Proposal, NotProposed> {
    let replace = combination != Combination::Merge;
    let (old, old_given) = options_of(present).ok_or(NotProposed::PresentUnknown)?;
    validate_limits(sent, &old).map_err(NotProposed::NotUnderstood)?;
    let sent = GivenOptions::parse(sent, &Origin::Request)
        .map_err(NotProposed::NotUnderstood)?;
    let old = without_new_programs(&old, &started.options);
    let programs = present.target.program.clone();
    let source = etcd_source::resolve(started, &old_given, &sent, replace)
        .map_err(|refusal| NotProposed::Refused(vec![*refusal]))?;
    let old_keep = old.backup.keep_counts(|name| old_given.contains(name));
    let base = match combination {
        Combination::Merge => old_given,
        // Callers that leave out the backup options expect those of the scheduler's file.
        Combination::Replace if started.marathon.app.is_none() => {
            started.given.only(OptionRow::configures_backups)
        }
        Combination::Replace | Combination::RollBack => GivenOptions::default(),
    };
    let given = sent.only(is_about_the_service).onto(&base);
    let given = source.onto(&given.only(|row| !row.is_etcd_source()));
    let defaults = Options::default().in_process_of(&old);
    let new = given.applied_to(&defaults);
    if combination == Combination::Replace {
        let omitted = sent.validate_protections(&old, &new);
        if !omitted.is_empty() {
            return Err(NotProposed::Refused(omitted));
        }
    }
    // What a start alone can change may be sent, if it is what holds already.
    let mut asked = sent.only(|row| !is_about_the_service(row)).applied_to(&new);
    started.marathon.complete(&mut asked);
    let how = match started.marathon.app {
        // DC/OS starts the scheduler again with the new options.
        Some(_) => Asked::AtStart,
        None => Asked::WhileRunning,
    };
    let changes =
        validate_change(&old, &asked, how, state).map_err(NotProposed::Refused)?;
    // Another etcd is validated once its version is known.
    let is_other_source = old.with(&new, OptionRow::is_etcd_source) != old;
    if !is_other_source && let Some(refusal) = etcd_choice::judge_options(&programs, &new)
    {
        return Err(NotProposed::Refused(vec![refusal]));
    }
    if !old.backup.continuous
        && let Some(refusal) = etcd_choice::validate_continuous_backup(&programs, &new)
    {
        return Err(NotProposed::Refused(vec![refusal]));
    }
    let (_, mut warnings) = new.check();
    // These options add up, and whoever sets one may expect just that number.
    let keep = new.backup.keep_counts(|name| given.contains(name));
    let changed = changes
        .iter()
        .map(|change| change.option)
        .find(|option| KEEP_OPTIONS.contains(option));
    // In the default store, it also matters whether a default is given.
    let has_other_effect = keep != old_keep && new.backup.store == old.backup.store;
    if let Some(option) = changed.or(has_other_effect.then_some(KEEP_OPTIONS[0])) {
        warnings.push(Warning {
            option,
            message: format!("the store keeps {keep}"),
        });
    }
    Ok(Proposal {
        wanted: stored_target(&new, &given, programs),
        changes,
        warnings,
    })
}

/// Refuses the hazards that a proposal introduces. It must have the etcd that its options name.
pub(crate) fn validate_hazards(
    present: &StoredTarget,
    proposal: &Proposal,
    state: &PersistedState,
) -> Result<(), NotProposed> {
    let (old, _) = options_of(present).ok_or(NotProposed::PresentUnknown)?;
    let refusals = hazards::introduced(
        &Setup::new(&old, &present.target.program).with_members(state),
        Setup::new(&proposal.options()?, &proposal.wanted.target.program),
    );
    if refusals.is_empty() {
        Ok(())
    } else {
        Err(NotProposed::Refused(refusals))
    }
}

/// Refuses another signer of certificates, as the start would that DC/OS makes of the request.
pub(crate) fn validate_signer(
    present: &StoredTarget,
    sent: &[u8],
    state: &PersistedState,
) -> Result<(), NotProposed> {
    let sent = GivenOptions::parse(sent, &Origin::Request)
        .map_err(NotProposed::NotUnderstood)?;
    let (old, _) = options_of(present).ok_or(NotProposed::PresentUnknown)?;
    match signer::judge(&old, &sent.applied_to(&old), state) {
        Some(refusal) => Err(NotProposed::Refused(vec![refusal])),
        None => Ok(()),
    }
}

/// Refuses a quota that is smaller than a database: after its restart, the member would
/// take no writes. `largest` is the size of the largest known database file in bytes.
///
/// # Errors
///
/// Why not.
pub(crate) fn judge_quota(proposal: &Proposal, largest: u64) -> Result<(), NotProposed> {
    let mut changes = proposal.changes.iter();
    let Some(change) = changes.find(|change| change.option == QUOTA) else {
        return Ok(());
    };
    let quota = proposal.wanted.target.tuning.quota_backend_bytes;
    if largest < quota {
        return Ok(());
    }
    let reason = format!(
        "a database has {} MB, and the quota must be larger. Shrink the database first \
         with `defragment`",
        megabytes(largest)
    );
    Err(NotProposed::Refused(vec![Refusal {
        option: QUOTA,
        from: Some(change.from.clone()),
        to: change.to.clone(),
        reason,
    }]))
}

const QUOTA: &str = "etcd.quota";
