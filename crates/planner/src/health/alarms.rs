//! etcd's alarms. Each member's status lists all alarms of the cluster.

use etcd_launch::{MemberId, SlotName};

use crate::health::{answers, member_list, quorum};
use crate::model::Model;
use crate::model::alarm::{Alarm, AlarmKind};
use crate::model::assessment::Assessment;
use crate::model::effect::Effect;
use crate::model::observed::MemberAnswer;
use crate::model::retries::Call;
use crate::model::state::{PersistedState, Slot};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;

/// Whether a member reports its own data as corrupt, or corrupt data of an unknown
/// member.
pub(crate) fn is_corrupt(answer: &MemberAnswer) -> bool {
    answer.errors.iter().any(|error| match Alarm::parse(error) {
        Some(alarm) => {
            let is_its_own = [answer.member_id, MemberId(0)].contains(&alarm.member_id);
            alarm.kind == AlarmKind::Corrupt && is_its_own
        }
        None => error.contains("CORRUPT"),
    })
}

/// The alarms that the members report.
pub(crate) fn raised(model: &Model) -> Vec<Alarm> {
    reported_by(model, |_| true)
}

/// The same, but only from members that were asked after the last change by the
/// scheduler.
fn still_raised(model: &Model) -> Vec<Alarm> {
    let asked = model.observed.membership_asked;
    reported_by(model, |at| asked.is_none_or(|asked| at > asked))
}

fn reported_by(model: &Model, asked_at: impl Fn(Timestamp) -> bool) -> Vec<Alarm> {
    let mut alarms: Vec<Alarm> = model
        .pods()
        .filter_map(|index| answers::current_with_time(model, index))
        .filter(|(at, _)| asked_at(*at))
        .flat_map(|(_, answer)| &answer.errors)
        .filter_map(|error| Alarm::parse(error))
        .collect();
    alarms.sort_unstable();
    alarms.dedup();
    alarms
}

/// Clears alarms of removed members, which would block writes for ever. An operator has
/// to resolve all other alarms first.
pub(crate) fn disarm_those_of_former_members(draft: &mut Draft<'_>) {
    let Some(members) = member_list::members_now(draft.model) else {
        return;
    };
    let mut gone = still_raised(draft.model);
    gone.retain(|alarm| {
        let is_member = members.iter().any(|it| it.member_id == alarm.member_id);
        let is_known = !matches!(alarm.kind, AlarmKind::Other(_));
        is_known && alarm.member_id != MemberId(0) && !is_member
    });
    disarm(draft, gone);
}

/// Clears the first of these alarms. Does so one at a time, and waits after a refusal.
pub(crate) fn disarm(draft: &mut Draft<'_>, alarms: Vec<Alarm>) {
    let is_disarm = |effect: &Effect| matches!(effect, Effect::Disarm { .. });
    let is_in_flight =
        draft.model.is_in_flight(is_disarm) || draft.effects.iter().any(is_disarm);
    if draft.backs_off(Call::DisarmAlarm).is_some() {
        return;
    }
    if let Some(alarm) = alarms.into_iter().next().filter(|_| !is_in_flight) {
        draft.effects.push(Effect::Disarm { alarm });
    }
}

/// Alarms of this kind for present members, reported after the scheduler's last change.
pub(crate) fn of_members(model: &Model, kind: &AlarmKind) -> Vec<Alarm> {
    let mut alarms = still_raised(model);
    alarms.retain(|alarm| alarm.kind == *kind && pod_of(model, alarm).is_some());
    alarms
}

pub(crate) fn pod_of(model: &Model, alarm: &Alarm) -> Option<SlotName> {
    let mut slots = model.state.slots().iter();
    slots
        .find(|(_, slot)| slot.membership().member_id() == Some(alarm.member_id))
        .map(|(index, _)| index)
}

/// Clears NOSPACE alarms once every member has room again, because an operator set a
/// larger quota or made room. Writes do not wait for the rest of a round that frees space.
pub(crate) fn disarm_where_there_is_room(draft: &mut Draft<'_>) {
    let full = of_members(draft.model, &AlarmKind::NoSpace);
    if full.is_empty() {
        return;
    }
    let asked = draft.model.observed.membership_asked.unwrap_or_default();
    let has_room = |index: SlotName| {
        seen_with_space(draft.model, &draft.state, index).is_some_and(|at| at > asked)
    };
    let all_have_room = quorum::voters(&draft.state).into_iter().all(has_room);
    if all_have_room && full.iter().all(|it| is_told_by_its_member(draft.model, it)) {
        disarm(draft, full);
    }
}

/// The time of a member's current answer, if its database has enough space under its quota for NOSPACE to be cleared.
pub(crate) fn seen_with_space(
    model: &Model,
    state: &PersistedState,
    pod: SlotName,
) -> Option<Timestamp> {
    let (at, answer) = answers::current_with_time(model, pod)?;
    let launch_config = state.slots().get(pod)?.last_launch_config()?;
    let limit = launch_config.tuning.quota_backend_bytes / 100 * ROOMY_BELOW_PERCENT;
    (answer.db_size_bytes <= limit).then_some(at)
}

/// Whether the current maintenance round frees space.
pub(crate) fn is_freeing_space(state: &PersistedState) -> bool {
    let open = state.maintenance().open();
    open.is_some_and(|round| round.space.is_some())
}

/// Otherwise the size that is known of that member is from before the alarm.
fn is_told_by_its_member(model: &Model, alarm: &Alarm) -> bool {
    let answer = pod_of(model, alarm).and_then(|it| answers::current(model, it));
    let mut errors = answer.into_iter().flat_map(|answer| &answer.errors);
    errors.any(|error| Alarm::parse(error).as_ref() == Some(alarm))
}

/// A database that uses more than this share of its quota, in percent, would soon raise
/// the alarm again.
pub(crate) const ROOMY_BELOW_PERCENT: u64 = 90;

/// The data in use at which history is compacted, as a share of the quota.
pub const COMPACT_FROM_PERCENT: u64 = 75;

/// While a full database is being repaired: the members that will not serve soon. Clients cannot wait for them.
pub(crate) fn absent_members(model: &Assessment<'_>) -> Vec<SlotName> {
    if !is_freeing_space(&model.state)
        || raised(model)
            .iter()
            .all(|alarm| alarm.kind != AlarmKind::NoSpace)
    {
        return Vec::new();
    }
    let absent = model.state.slots().iter().filter(|(pod, slot)| {
        model.status(*pod).is_fault()
            || slot.paused().is_some()
            || slot.placement().is_none()
    });
    absent.map(|(pod, _)| pod).collect()
}

/// One of those, if no other voter can be defragmented without them.
pub(crate) fn blocking_member(model: &Assessment<'_>) -> Option<SlotName> {
    let absent = absent_members(model);
    let voters = quorum::voters(&model.state);
    let present = voters
        .iter()
        .filter(|voter| !absent.contains(voter))
        .count();
    let count = quorum::voter_count(&model.state);
    let can_spare_one = present > quorum::majority(count) || (present, count) == (1, 1);
    // No new member joins while a voter is down.
    absent
        .into_iter()
        .min_by_key(|pod| !voters.contains(pod))
        .filter(|_| !can_spare_one)
}

/// Whether NOSPACE is about to be cleared, or only answers from before that still report it.
pub(crate) fn is_being_cleared(model: &Assessment<'_>, state: &PersistedState) -> bool {
    let absent = absent_members(model);
    let mut voters = quorum::voters(state);
    voters.retain(|voter| !absent.contains(voter));
    let has_space = |pod: &SlotName| seen_with_space(model, state, *pod).is_some();
    let is_confirmed = |alarm: &Alarm| {
        let is_of_absent = pod_of(model, alarm).is_some_and(|pod| absent.contains(&pod));
        is_of_absent || is_told_by_its_member(model, alarm)
    };
    voters.iter().all(has_space)
        && of_members(model, &AlarmKind::NoSpace)
            .iter()
            .all(is_confirmed)
}

/// The quota in bytes that a pod's member runs with.
pub fn quota(slot: &Slot) -> Option<u64> {
    let launch_config = slot.launch_config()?;
    Some(launch_config.tuning.quota_backend_bytes)
}

/// How full a member's database is, as text for operators.
pub fn fullness(index: SlotName, size: u64, in_use: u64, quota: u64) -> String {
    format!(
        "{index} uses {} MB of {} MB ({} MB of keys and their old revisions)",
        megabytes(size),
        megabytes(quota),
        megabytes(in_use)
    )
}

/// Bytes in the unit of options, 2^20 bytes, rounded up.
pub fn megabytes(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

/// The pods whose members have raised NOSPACE. The alarm holds also while the scheduler waits for answers that show a
/// membership change.
pub(crate) fn full_members(model: &Model) -> Vec<SlotName> {
    let mut full = raised(model);
    full.retain(|alarm| alarm.kind == AlarmKind::NoSpace);
    full.iter()
        .filter_map(|alarm| pod_of(model, alarm))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_status_says() {
        let check = |error: &str, expected: Option<(&str, u64)>| {
            let alarm = Alarm::parse(error);
            let found = alarm
                .as_ref()
                .map(|alarm| (alarm.kind.as_str(), alarm.member_id.0));
            assert_eq!(found, expected, "{error}");
        };
        check("memberID:7 alarm:NOSPACE ", Some(("NOSPACE", 7)));
        check("memberID:0 alarm:CORRUPT", Some(("CORRUPT", 0)));
        check("memberID:7 alarm:NEW", Some(("NEW", 7)));
        check("etcdserver: no leader", None);
        check("memberID:7 alarm:NOSPACE more", None);
    }
}
