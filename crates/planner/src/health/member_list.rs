//! What is known of etcd's member list, and whether etcd would accept a change of it.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::{alarms, answers, defragmenting, quorum};
use crate::model::Model;
use crate::model::alarm::AlarmKind;
use crate::model::assessment::Assessment;
use crate::model::effect::Effect;
use crate::model::observed::MemberSeen;
use crate::model::state::Membership;
use crate::reconcile::draft::Draft;
use crate::waiting::Cause;

/// etcd refuses a membership change unless its peers have been connected for five seconds
/// (`HealthInterval`). An earlier request would only fill its log.
pub(crate) const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// A learner is in sync if it is behind the leader by no more than this many entries.
/// etcd itself would allow a tenth of the log, which can be a million entries. It keeps
/// 5000 entries in memory for slow followers.
pub(crate) const IN_SYNC_WITHIN: u64 = 5_000;

/// etcd's member list, as a quorum confirmed it.
#[derive(Clone, Copy)]
pub(crate) struct MemberList<'m> {
    pub(crate) members: &'m [MemberSeen],
    /// A second answer has the same list. Without that, nobody is taken to have left.
    pub(crate) is_repeated: bool,
    /// The list is repeated, and newer than the scheduler's last change. So a difference from the
    /// record was made by somebody else.
    pub(crate) shows_last_change: bool,
}

/// The member list from a member that has just confirmed it with a quorum.
pub(crate) fn member_list<'m>(model: &'m Assessment<'_>) -> Option<MemberList<'m>> {
    let asked = model.observed.membership_asked;
    let answers = model.pods().filter_map(|index| {
        let at = model.seen(index).last_probe()?.at;
        Some((index, at, answers::current(model, index)?))
    });
    let (index, at, answer) = answers
        .filter(|(_, _, answer)| {
            answer.linearizable && answers::has_credible_list(model, answer)
        })
        .max_by_key(|(_, _, answer)| (answer.raft_applied_index, answer.member_id))?;
    let is_repeated = answers::is_member_list_confirmed(model, index, answer);
    Some(MemberList {
        members: &answer.members,
        is_repeated,
        shows_last_change: is_repeated
            && asked.is_none_or(|asked| at > asked)
            && !change_in_flight(model),
    })
}

/// Whether a member has just confirmed its list with a quorum, even if the state does not know its cluster.
pub(crate) fn is_any_confirmed(model: &Model) -> bool {
    answers::all(model).any(|(_, answer)| answer.linearizable)
}

/// The members, from a list that is newer than the scheduler's last change.
pub(crate) fn members_now<'m>(model: &'m Assessment<'_>) -> Option<&'m [MemberSeen]> {
    let list = member_list(model).filter(|list| list.shows_last_change)?;
    Some(list.members)
}

/// The newest member list that any member has. Members know it without a quorum, too.
pub(crate) fn unconfirmed<'m>(draft: &Draft<'m>) -> Option<&'m [MemberSeen]> {
    let (_, newest) = answers::all(draft.model)
        .filter(|(_, answer)| answers::has_credible_list(draft.model, answer))
        .max_by_key(|(_, answer)| answer.raft_applied_index)?;
    Some(&newest.members)
}

/// Whether members have answered since the last change. Earlier answers do not show its
/// result.
pub(crate) fn last_change_has_shown(model: &Model) -> bool {
    let answered = model
        .observed
        .slots
        .values()
        .filter_map(|seen| seen.last_probe())
        .filter(|probe| probe.answer.is_ok())
        .map(|probe| probe.at)
        .max();
    model
        .observed
        .membership_asked
        .is_none_or(|asked| answered.is_some_and(|answered| answered > asked))
}

/// Whether a membership change is in flight, or its result has not been seen yet. Until
/// then it is not certain who votes.
pub(crate) fn is_changing(model: &Model) -> bool {
    change_in_flight(model) || !last_change_has_shown(model)
}

pub(crate) fn is_being_removed(model: &Model, index: etcd_launch::SlotName) -> bool {
    model.is_in_flight(
        |it| matches!(it, Effect::RemoveMember { pod, .. } if *pod == index),
    )
}

pub(crate) fn change_in_flight(model: &Model) -> bool {
    model.is_in_flight(Effect::changes_members)
}

/// What must happen before a member can be added.
pub(crate) fn unsettled(draft: &Draft<'_>) -> Option<Cause> {
    if let Some(busy) = defragmenting::busy(draft.model, &draft.state, draft.now()) {
        return Some(Cause::BeingDefragmented { busy });
    }
    not_settled(draft)
}

/// The same, without regard to maintenance.
pub(crate) fn not_settled(draft: &Draft<'_>) -> Option<Cause> {
    if let Some(why) = unfinished(draft.model) {
        return Some(why);
    }
    let mut alarms = alarms::raised(draft.model).into_iter();
    if let Some(alarm) = alarms.find(|alarm| alarm.kind == AlarmKind::Corrupt) {
        return Some(Cause::CorruptMember {
            member_id: alarm.member_id,
        });
    }
    let voters = quorum::voters(&draft.state);
    // A single voter has no peers that must be connected.
    let has_peers = voters.len() > 1;
    for voter in voters {
        if !draft.status(voter).is_serving() {
            let is_paused = draft.slot(voter).paused().is_some();
            return Some(match is_paused {
                true => Cause::Paused(voter),
                false => Cause::NotHealthy(voter),
            });
        }
        let has_settled = quorum::settling_since(draft.model, voter)
            .is_some_and(|since| draft.now().since(since) >= SETTLED_AFTER);
        if has_peers && !has_settled {
            return Some(Cause::JustHealthy { voter });
        }
    }
    None
}

/// Whether etcd itself lists a pod's member as a learner. The state alone does not prove
/// that: the member may have been promoted since, or is being promoted, and the others may need
/// its vote.
pub(crate) fn is_proven_learner(draft: &Draft<'_>, index: SlotName) -> bool {
    let model = draft.model;
    let pod = model.state.slots().get(index);
    let member_id = pod.and_then(|slot| slot.membership().member_id());
    let is_promotion =
        |effect: &Effect| matches!(effect, Effect::Promote { pod, .. } if *pod == index);
    if model.is_in_flight(is_promotion) || draft.effects.iter().any(is_promotion) {
        return false;
    }
    members_now(model).is_some_and(|members| {
        let mut members = members.iter();
        members.any(|member| Some(member.member_id) == member_id && member.is_learner)
    })
}

/// Whether a pod's member is a healthy voter, and has been one for long enough for etcd
/// to accept membership changes.
pub(crate) fn is_settled(draft: &Draft<'_>, index: SlotName) -> bool {
    draft.status(index).is_serving()
        && quorum::has_answered_for(draft, index, SETTLED_AFTER)
}

/// The voter that is furthest behind, if it is too far behind the others.
pub(crate) fn lagging(model: &Model) -> Option<Cause> {
    let answers = answers::all(model)
        .filter(|(pod, _)| model.state.slots()[*pod].membership().has_vote())
        .map(|(pod, answer)| (pod, answer.raft_applied_index));
    let newest = answers.clone().map(|(_, applied)| applied).max()?;
    let (pod, applied) = answers.min_by_key(|(_, applied)| *applied)?;
    let entries = newest - applied;
    (entries > IN_SYNC_WITHIN).then_some(Cause::CatchingUp { pod, entries })
}

/// A member that belongs to no pod and keeps etcd from adding others. Its owner may be
/// about to start it, so only an operator may remove it.
pub(crate) fn unfinished(model: &Assessment<'_>) -> Option<Cause> {
    let slots = model.state.slots().values();
    let is_ours = |member: &MemberSeen| {
        slots.clone().any(|slot| match slot.membership() {
            Membership::Adding { peer_url } => member.peer_urls.contains(peer_url),
            known => known.member_id() == Some(member.member_id),
        })
    };
    let members = member_list(model)?.members.iter();
    let mut hindering =
        members.filter(|member| member.is_learner || member.name.is_empty());
    let member = hindering.find(|member| !is_ours(member))?;
    Some(Cause::ManualMemberBlocks {
        member_id: member.member_id,
        peer_urls: member.peer_urls.clone(),
    })
}
