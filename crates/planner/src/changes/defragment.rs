//! Maintenance: defragments databases one member at a time, and makes room in a database
//! that has reached its quota.
//!
//! etcd reuses the room of deleted data, and returns it to the disk only when it is told
//! to defragment. A member does not serve during that. So members are defragmented one by
//! one: followers first, the leader last, after it has handed over the leadership. The
//! next member waits until all are healthy, in sync and stable. Recovery, updates,
//! restarts and membership changes come first, but wait for a defragmentation that has
//! begun.
//!
//! A database that has reached its quota takes no writes. Old revisions are compacted
//! first, since otherwise there would be nothing to free. The alarm is cleared last, when
//! every database is small enough. Otherwise the next write would raise it again
//! (measured with etcd 3.5.30).
//!
//! `reclaim.rs` compacts before it comes to that, and begins such a round without an operator.

use etcd_launch::SlotName;

use crate::health::defragmenting::{DEFRAGMENT_AGAIN_AFTER, UnsafeVersion};
use crate::health::{alarms, defragmenting, quorum};
use crate::model::effect::{CompactionScope, Effect, Outcome};
use crate::model::overrides::PlanName;
use crate::model::state::{Failures, PersistedState, RoundEnd, Stage, Step};
use crate::model::time::Timestamp;
use crate::quorum_guard::{guard, stopping};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

mod asking;
mod disk_room;
mod full_database;
mod obstacles;
mod reclaim;
mod schedule;

pub(crate) use asking::{MaintenancePlan, ask};
pub use asking::{MaintenanceRefusal, judge};
pub(crate) use disk_room::note as note_disk_room;
use full_database::{compact, finish, is_compacted, unsteady_room};
use obstacles::has_to_wait;
pub(crate) use reclaim::record_reading;

/// A round ends after this many failed attempts. OpenShift uses the same number.
const ATTEMPTS: u32 = 3;

/// Does the next step of the present round, or begins the next round.
pub(crate) fn maintain(draft: &mut Draft<'_>) {
    note_sizes(draft);
    reclaim::advance(draft);
    schedule::begin_round(draft);
    if draft.state.maintenance().open().is_none() {
        return;
    }
    follow_voters(draft);
    if let Some(begun) = steps(draft, is_begun).first().copied()
        && defragmenting::is_defragmenting(draft.model, begun)
    {
        wait_for(draft, begun);
        say(draft, begun, defragmenting(draft, begun));
        return;
    }
    let absent = alarms::absent_members(draft.model);
    let mut pending = without_held(draft);
    pending.retain(|pod| !absent.contains(pod));
    if let Some(why) = gave_up(draft) {
        end(draft, Some(why.into()));
    } else if let Some(version) = unsafe_automatic_step(draft) {
        end(draft, Some(version.to_string()));
    } else if !is_compacted(draft) && !steps(draft, is_to_be_done).is_empty() {
        if let Some(first) = choose(draft, &pending) {
            compact(draft, first);
        }
    } else if let Some(next) = choose_with_room(draft, pending) {
        wait_for(draft, next);
        defragment(draft, next);
    } else if steps(draft, is_to_be_done)
        .iter()
        .all(|pod| absent.contains(pod))
    {
        finish(draft, &absent);
    }
}

/// The version of a member that an automatic round has yet to defragment, if that is unsafe. No such round begins, but
/// an earlier release may have begun it, or the member may have changed its version since.
fn unsafe_automatic_step(draft: &Draft<'_>) -> Option<UnsafeVersion> {
    let round = draft.state.maintenance().open()?;
    let automatic = [
        reclaim::AUTOMATIC_REQUESTER,
        schedule::BY_SCHEDULE,
        schedule::BY_CRON,
    ];
    if !automatic.contains(&round.by.as_str()) {
        return None;
    }
    defragmenting::unsafe_version(draft.model, steps(draft, is_to_be_done))
}

/// The next member whose disk has enough room. For the others, reports what is missing.
/// Old revisions are compacted before, which reduces the room needed.
fn choose_with_room(
    draft: &mut Draft<'_>,
    mut pending: Vec<SlotName>,
) -> Option<SlotName> {
    pending.retain(|index| {
        let lacking = disk_room::lacking(draft, *index);
        let Some(lacking) = lacking.filter(|_| !is_begun(&step(draft, *index))) else {
            return true;
        };
        say(draft, *index, lacking);
        false
    });
    choose(draft, &pending)
}

/// Removes members that no longer vote from the round. If space is being freed, adds new
/// voters, since they have copied the whole database.
fn follow_voters(draft: &mut Draft<'_>) {
    let voters = quorum::voters(&draft.state);
    if let Some(round) = draft.state.maintenance_mut().open_mut() {
        round.steps.retain(|index, _| voters.contains(index));
        if round.space.is_some() {
            for voter in voters {
                round.steps.entry(voter).or_default();
            }
        }
    }
}

/// Records the new database sizes, also after the round has ended, since the last size is
/// seen later.
fn note_sizes(draft: &mut Draft<'_>) {
    let model = draft.model;
    let Some(round) = &mut draft.state.maintenance_mut().round else {
        return;
    };
    for (index, step) in &mut round.steps {
        if let Stage::Done { at, size_after, .. } = &mut step.stage
            && size_after.is_none()
        {
            *size_after =
                defragmenting::seen_after(model, *index, *at).map(|it| it.db_size_bytes);
        }
    }
}

/// The pods of the round whose step meets the condition.
fn steps(draft: &Draft<'_>, is_so: impl Fn(&Step) -> bool) -> Vec<SlotName> {
    let round = draft.state.maintenance().open();
    let steps = round.into_iter().flat_map(|round| &round.steps);
    let found = steps.filter(|(index, step)| {
        let is_forced = draft
            .state
            .overrides()
            .is_forced(PlanName::Maintenance, **index);
        // A defragmentation that has begun is always waited for.
        is_so(step) && (!is_forced || is_begun(step))
    });
    found.map(|(index, _)| *index).collect()
}

fn is_begun(step: &Step) -> bool {
    matches!(step.stage, Stage::Begun { .. })
}

fn is_to_be_done(step: &Step) -> bool {
    !matches!(step.stage, Stage::Done { .. })
}

/// Steps that can continue. For the others, reports what they wait for.
fn without_held(draft: &mut Draft<'_>) -> Vec<SlotName> {
    let mut pending = steps(draft, is_to_be_done);
    pending.retain(|index| {
        let overrides = draft.state.overrides();
        let found = overrides.interruption_over(PlanName::Maintenance, *index);
        let Some(found) = found.filter(|_| !is_begun(&step(draft, *index))) else {
            return true;
        };
        let reason = found.into();
        draft.wait(*index, reason);
        false
    });
    pending
}

fn step(draft: &Draft<'_>, index: SlotName) -> Step {
    let round = draft.state.maintenance().open();
    let step = round.and_then(|round| round.steps.get(&index));
    step.cloned().unwrap_or_default()
}

/// Why the round has failed, if it has.
fn gave_up(draft: &Draft<'_>) -> Option<Cause> {
    let round = draft.state.maintenance().open()?;
    let is_final = |failures: &Failures| failures.in_a_row >= ATTEMPTS;
    let last = |failures: &Failures| failures.last.clone().unwrap_or_default();
    if let Some(space) = &round.space
        && is_final(&space.failures)
    {
        let why = last(&space.failures);
        return Some(Cause::CompactionFailed { why });
    }
    let mut pods = steps(draft, is_to_be_done).into_iter();
    let pod = pods.find(|pod| is_final(&step(draft, *pod).failures))?;
    let why = last(&step(draft, pod).failures);
    Some(Cause::DefragmentationFailed { pod, why })
}

/// The next member: one that has begun, then followers, then the leader.
fn choose(draft: &Draft<'_>, pending: &[SlotName]) -> Option<SlotName> {
    pending.iter().copied().min_by_key(|index| {
        let is_begun = is_begun(&step(draft, *index));
        (
            !is_begun,
            quorum::leads(draft.model, &draft.state, *index),
            *index,
        )
    })
}

fn wait_for(draft: &mut Draft<'_>, busy: SlotName) {
    for index in steps(draft, is_to_be_done) {
        if index != busy && !draft.status(index).is_fault() {
            draft.wait(index, WaitingReason::OneAtATime { busy });
        }
    }
}

fn say(draft: &mut Draft<'_>, index: SlotName, what: Cause) {
    draft.wait(index, WaitingReason::Maintenance { what });
}

fn defragmenting(draft: &Draft<'_>, index: SlotName) -> Cause {
    let size = match step(draft, index).stage {
        Stage::Begun { size_before, .. } => alarms::megabytes(size_before),
        Stage::Pending | Stage::Done { .. } => 0,
    };
    Cause::Defragmenting { megabytes: size }
}

/// Defragments a member, unless something is in the way.
fn defragment(draft: &mut Draft<'_>, index: SlotName) {
    let failures = step(draft, index).failures;
    if has_to_wait(draft, index, "defragmentation", &failures) {
        return;
    }
    if let Some(reason) = guard::out_of_service_obstacle(draft, index) {
        draft.poll(index, reason);
        return;
    }
    if let Some(at) = unsteady_room(draft) {
        say(draft, index, Cause::Compacting);
        draft.wake_at(at);
        return;
    }
    if stopping::move_leader_away(draft, index) {
        return;
    }
    let (now, is_alone) = (draft.now(), quorum::voters(&draft.state).len() == 1);
    if quorum::leads(draft.model, &draft.state, index) && !is_alone {
        fail(
            &mut draft.state,
            index,
            "leadership cannot be transferred",
            now,
        );
        draft.wake_in(DEFRAGMENT_AGAIN_AFTER);
        return;
    }
    let member_id = draft.slot(index).membership().member_id();
    let (Some(answer), Some(member_id)) = (draft.model.readings(index), member_id) else {
        return;
    };
    let size_before = answer.db_size_bytes();
    let Some(round) = draft.state.maintenance_mut().open_mut() else {
        return;
    };
    let since = round.since;
    let at = now;
    if let Some(step) = round.steps.get_mut(&index) {
        step.stage = Stage::Begun { at, size_before };
    }
    draft.effects.push(Effect::Defragment {
        pod: index,
        member_id,
        round: since,
        limit: defragmenting::limit(size_before),
    });
    say(draft, index, defragmenting(draft, index));
}

fn end(draft: &mut Draft<'_>, why: Option<String>) {
    let at = draft.now();
    if let Some(round) = draft.state.maintenance_mut().open_mut() {
        round.end = Some(RoundEnd { at, why });
    }
    let overrides = draft.state.overrides_mut();
    overrides.plan_completed(PlanName::Maintenance);
    overrides.forget_forced(PlanName::Maintenance);
}

fn fail(state: &mut PersistedState, index: SlotName, why: &str, now: Timestamp) {
    let Some(round) = state.maintenance_mut().open_mut() else {
        return;
    };
    if let Some(step) = round.steps.get_mut(&index) {
        step.stage = Stage::Pending;
        note_failure(&mut step.failures, why, now);
    }
}

fn note_failure(failures: &mut Failures, why: &str, now: Timestamp) {
    failures.in_a_row += 1;
    failures.last = Some(why.to_owned());
    failures.retry_at = Some(now.plus(DEFRAGMENT_AGAIN_AFTER));
}

/// Records the result of an effect of this module.
pub(crate) fn note_outcome(
    state: &mut PersistedState,
    effect: &Effect,
    outcome: &Outcome,
    now: Timestamp,
) {
    if let Effect::Compact {
        scope: CompactionScope::Before { .. },
    } = effect
    {
        reclaim::record_outcome(&mut state.maintenance_mut().reclaim, outcome, now);
    }
    let Some(open) = state.maintenance_mut().open_mut() else {
        return;
    };
    match (effect, outcome) {
        (Effect::Defragment { pod, round, .. }, Outcome::Done) => {
            // A defragmentation from before the request to free space ran before the
            // compaction, so it is repeated.
            let is_early = *round != open.since && open.space.is_some();
            if let Some(step) = open.steps.get_mut(pod)
                && let Stage::Begun { size_before, .. } = step.stage
            {
                step.failures = Failures::default();
                step.stage = if is_early {
                    Stage::Pending
                } else {
                    Stage::Done {
                        at: now,
                        size_before,
                        size_after: None,
                    }
                };
            }
        }
        (Effect::Defragment { pod, .. }, Outcome::Failed { why }) => {
            fail(state, *pod, why, now);
        }
        (
            Effect::Compact {
                scope: CompactionScope::Round { since, .. },
            },
            outcome,
        ) if *since == open.since => {
            if let Some(space) = &mut open.space {
                match outcome {
                    Outcome::Done => space.compacted = Some(now),
                    Outcome::Failed { why } => {
                        note_failure(&mut space.failures, why, now);
                    }
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_databases_get_time() {
        #[track_caller]
        fn check(db_size: u64, expected_seconds: u64) {
            assert_eq!(defragmenting::limit(db_size).as_secs(), expected_seconds);
        }
        check(0, 60);
        check(1, 120);
        check(1 << 30, 120);
        check((1 << 30) + 1, 180);
        check(8 << 30, 540);
    }
}
