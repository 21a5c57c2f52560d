//! The recipes that members are launched with.

use etcd_launch::{Phase, PodIndex, TlsStage};

use crate::health::links;
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::programs::Programs;
use crate::model::record::{EndKind, KeptBack, Record, Seat};
use crate::model::target::Recipe;
use crate::turn::draft::Draft;
use crate::words::Cause;

/// After this many failed starts in a row a recipe counts as failed, before its time limit.
pub(crate) const FAILED_STARTS: u32 = 3;

/// Why a pod does not get the present target, because an update to it has failed there.
pub(crate) fn kept_back<'r>(model: &Model, seat: &'r Seat) -> Option<&'r KeptBack> {
    let kept = seat.wish.kept_back.as_ref()?;
    (kept.target == model.target_id).then_some(kept)
}

/// Why a member cannot run with its recipe, if that shows before the time limit.
pub(crate) fn failing(draft: &Draft<'_>, index: PodIndex) -> Option<Cause> {
    let seat = draft.seat(index);
    let report = draft
        .model
        .task(index)
        .and_then(|seen| seen.report.as_ref());
    // A task that Mesos lost does not speak against the recipe. The time limit still holds.
    let has_failed = seat.last_end().is_some_and(|end| end.kind != EndKind::Gone);
    match report.map(|report| &report.phase) {
        Some(Phase::Crashed { exit, crashes, .. }) if *crashes >= FAILED_STARTS => {
            let health = links::report(draft.model, index);
            let fatal =
                health.and_then(|(_, report)| report.diagnostics.exit_reason.as_ref());
            let quote = fatal
                .map(|line| format!(", after \"{line}\""))
                .unwrap_or_default();
            Some(cause!(
                "etcd exited {crashes} times in a row: {exit}{quote}"
            ))
        }
        _ if seat.failures.in_a_row >= FAILED_STARTS && has_failed => Some(cause!(
            "{} launches failed in a row: {}",
            seat.failures.in_a_row,
            seat.failures.last.clone().unwrap_or_default()
        )),
        _ => None,
    }
}

/// Whether a pod is being restarted to switch TLS, and not for other options.
pub(crate) fn is_switching_tls(seat: &Seat) -> bool {
    let from = seat.wish.updating.as_ref().and_then(|it| it.from.as_ref());
    let stages = from.zip(seat.wish.recipe.as_ref());
    stages.is_some_and(|(from, own)| from.tls != own.tls)
}

/// The newest recipe with which a member has served, if that is known.
pub(crate) fn proven(seat: &Seat) -> Option<&Recipe> {
    let has_failed = seat
        .wish
        .kept_back
        .as_ref()
        .is_some_and(|kept| !kept.went_back);
    match &seat.wish.updating {
        Some(updating) => updating.from.as_ref(),
        None => seat.wish.recipe.as_ref().filter(|_| !has_failed),
    }
}

/// What etcd gets with a new recipe, for a message. `None` if that stays the same.
pub(crate) fn describe_change(old: &Recipe, new: &Recipe) -> Option<String> {
    let mut flags = new.tuning.extra_flags.clone();
    flags.retain(|flag| !old.tuning.extra_flags.contains(flag));
    if !flags.is_empty() {
        Some(flags.join(" "))
    } else if !old.program.has_same_etcd(&new.program) {
        Some("another etcd".to_owned())
    } else {
        (old.tuning != new.tuning).then(|| "the new options".to_owned())
    }
}

/// The recipe of a voter with the same resources, for a member that got less than the target has.
fn of_same_size(draft: &Draft<'_>, index: PodIndex) -> Option<Recipe> {
    let needs = draft.seat(index).placement.as_ref()?.needs;
    let mut voters = draft
        .record
        .seats
        .values()
        .filter(|seat| seat.votes() && needs != draft.model.target.needs);
    let voter = voters.find(|seat| {
        seat.placement
            .as_ref()
            .is_some_and(|place| place.needs == needs)
    })?;
    let tls = tls_of_new_members(draft.model, &draft.record);
    Some(Recipe {
        tls,
        ..proven(voter)?.clone()
    })
}

/// The recipe for a new member while the update is stopped: the one that the failed member has returned to.
fn before_failed_update(draft: &Draft<'_>, pod: PodIndex) -> Option<Recipe> {
    let (failed_pod, _) = failed(draft.model, &draft.record)?;
    if draft.seat(pod).wish.updating.is_some() || !draft.record.cluster.is_formed() {
        return None;
    }
    let tls = tls_of_new_members(draft.model, &draft.record);
    Some(Recipe {
        tls,
        ..proven(draft.seat(failed_pod))?.clone()
    })
}

/// Chooses the recipe for a launch. A member that has run keeps its recipe. A member that
/// has never run gets the recipe of new members. If the target has failed on another
/// member, it is not tried on new ones.
pub(crate) fn choose_recipe(draft: &mut Draft<'_>, index: PodIndex) {
    let wanted = of_same_size(draft, index)
        .filter(|_| draft.record.cluster.is_formed())
        .unwrap_or_else(|| recipe_of_new_members(draft.model, &draft.record));
    let target_fails = failed(draft.model, &draft.record).is_some();
    let seat = draft.seat(index);
    let has_run = seat.membership.enrolled().is_some_and(|it| it.started);
    // Members that restore the same backup must not differ.
    let restores = !has_run && draft.record.restore_source().is_some();
    let seats = || draft.record.seats.values();
    let first = seats()
        .find_map(proven)
        .or_else(|| seats().find_map(|seat| seat.wish.recipe.as_ref()))
        .cloned();
    let own = if restores {
        first
    } else if !has_run && let Some(previous) = before_failed_update(draft, index) {
        Some(previous)
    } else {
        seat.wish.recipe.clone()
    };
    let recipe = match own {
        Some(own) if has_run => own,
        Some(own) if target_fails => not_older_than_others(&draft.record, index, own),
        _ => not_older_than_others(&draft.record, index, wanted),
    };
    let url = seat.membership.enrolled().map(|it| it.peer_url.as_str());
    let url = url.filter(|_| !has_run);
    let tls = url.map_or(recipe.tls, |url| recipe.tls.at_peer_url(url));
    draft.seat_mut(index).wish.recipe = Some(Recipe { tls, ..recipe });
}

/// The pod on which the update has failed, and why.
pub(crate) fn failed<'r>(
    model: &Model,
    record: &'r Record,
) -> Option<(PodIndex, &'r str)> {
    let seats = record.seats.iter();
    seats
        .filter(|(_, seat)| !record.overrides.is_forced(PlanName::Update, seat.pod))
        .find_map(|(index, seat)| Some((index, kept_back(model, seat)?.why.as_str())))
}

/// Whether the update to the current target has failed, and waits for an operator.
#[must_use]
pub fn has_failed_update(model: &Model) -> bool {
    failed(model, &model.record).is_some()
}

/// Whether a voter has this etcd already.
pub(crate) fn has_begun(record: &Record, etcd: &Programs) -> bool {
    with_recipes(record).any(|(_, recipe)| recipe.program.has_same_etcd(etcd))
}

/// The voters with known recipes.
pub(crate) fn with_recipes(record: &Record) -> impl Iterator<Item = (PodIndex, &Recipe)> {
    let voters = record.seats.iter().filter(|(_, seat)| seat.votes());
    voters.filter_map(|(index, seat)| Some((index, seat.wish.recipe.as_ref()?)))
}

/// The recipe for a member that has never run. Its etcd's minor version must not be older
/// than that of all other voters. The cluster may have switched to the newer version when
/// its last older member left. If it is older, the member gets the recipe of another
/// voter.
pub(crate) fn not_older_than_others(
    record: &Record,
    index: PodIndex,
    recipe: Recipe,
) -> Recipe {
    let minor = |recipe: &Recipe| {
        let version = recipe.program.version;
        version.map(|version| (version.major, version.minor))
    };
    let others = with_recipes(record).filter(|(other, _)| *other != index);
    let oldest = others
        .map(|(_, recipe)| recipe)
        .filter(|recipe| minor(recipe).is_some())
        .min_by_key(|recipe| recipe.program.version);
    let is_formed = record.cluster.is_formed();
    match oldest {
        Some(oldest) if is_formed && minor(&recipe) < minor(oldest) => oldest.clone(),
        _ => recipe,
    }
}

/// The stage of TLS that the foremost voter has reached, on the way to the target's. All
/// voters have this stage or the one before it, and new members join with it.
pub(crate) fn tls_of_new_members(model: &Model, record: &Record) -> TlsStage {
    let goal = model.target.tls;
    let stages = with_recipes(record).map(|(_, recipe)| recipe.tls);
    let foremost = match goal {
        TlsStage::Off => stages.min(),
        _ => stages.max(),
    };
    foremost.unwrap_or(goal)
}

/// The recipe for members that have never run: the target's, or the others' recipe as
/// long as no voter has the target's etcd.
pub(crate) fn recipe_of_new_members(model: &Model, record: &Record) -> Recipe {
    let wanted = model.target.recipe(tls_of_new_members(model, record));
    let is_born = record.cluster.is_formed();
    let others = with_recipes(record).map(|(_, recipe)| recipe);
    match others.min_by_key(|recipe| recipe.program.version) {
        Some(others) if is_born && !has_begun(record, &wanted.program) => others.clone(),
        _ => wanted,
    }
}
