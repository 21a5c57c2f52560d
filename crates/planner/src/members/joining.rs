//! How a formed cluster changes its members: one step of one member at a time, as a
//! learner first. Members are matched by id and peer URL, never by name.

use std::cmp::Reverse;
use std::time::Duration;

use etcd_launch::{MemberId, SlotName, SupersededIdentity};

use crate::health::{member_list, quorum, quorum_loss};
use crate::members::peer_url::{self, is_same_address};
use crate::members::removal::DueRemovals;
use crate::members::{by_hand, removal};
use crate::model::effect::Effect;
use crate::model::observed::MemberSeen;
use crate::model::overrides::PlanName;
use crate::model::retries::Call;
use crate::model::state::{EnrolledMember, Membership, PlacementStage};
use crate::placement::placing;
use crate::quorum_guard::plan_order;
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// The agent of a pod that waits to join offers its volume again every few seconds.
const OFFERED_WITHIN: Duration = Duration::from_secs(10);

/// Does the next step of the present membership change, or the first step of the next
/// one.
pub(crate) fn change_one_member(draft: &mut Draft<'_>, mut due: DueRemovals) {
    if !draft.state.cluster().is_formed() {
        return;
    }
    let Some(list) = member_list::member_list(draft.model) else {
        wait_for_member_list(draft);
        return;
    };
    let members = list.members;
    for index in draft.slot_names() {
        take_note_of_member_list(draft, index, list);
        if list.shows_last_change {
            by_hand::take_note(draft, index, members);
        }
    }
    let pods = draft.state.slots().names();
    let surplus = pods.filter(|pod| !draft.model.target.wants(*pod));
    due.extend(surplus.map(|pod| (pod, removal::DECOMMISSIONED.to_owned())));
    // An only voter gets its new URL first, since the members that it waits for have to call it.
    due.retain(|pod, _| {
        quorum::voters(&draft.state) != [*pod] || !peer_url::is_due(draft, *pod)
    });
    let pods = pods_to_change(draft, &due);
    let Some((&index, others)) = pods.split_first() else {
        return;
    };
    for other in others {
        draft.wait(*other, WaitingReason::OneAtATime { busy: index });
    }
    if member_list::change_in_flight(draft.model) {
        return;
    }
    if !member_list::last_change_has_shown(draft.model) || !list.is_repeated {
        let why = Cause::MembershipChangeNotListed;
        draft.wait(index, WaitingReason::MembershipUnsettled { why });
        return;
    }
    if let Some(why) = draft.backs_off(Call::ChangeMembership) {
        let why = Cause::MembershipChangeRefused {
            why: why.to_owned(),
        };
        draft.wait(index, WaitingReason::MembershipUnsettled { why });
        return;
    }
    match draft.slot(index).membership().clone() {
        Membership::Lost { why, .. } => {
            removal::remove(draft, index, &why.to_string(), members)
        }
        Membership::InitialMember(_) | Membership::Voter(_) | Membership::Learner(_)
            if let Some(why) = due.get(&index) =>
        {
            removal::remove(draft, index, why, members)
        }
        Membership::Learner(_) if peer_url::is_due(draft, index) => {
            peer_url::change(draft, index);
        }
        Membership::Learner(enrolled) => promote(draft, index, &enrolled),
        Membership::Adding { peer_url } => add(draft, index, peer_url),
        Membership::Absent => begin_adding(draft, index),
        Membership::InitialMember(_) | Membership::Voter(_) => {
            peer_url::change(draft, index)
        }
    }
}

fn wait_for_member_list(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        if !is_held(draft, index)
            && !matches!(
                draft.slot(index).membership(),
                Membership::InitialMember(_) | Membership::Voter(_)
            )
        {
            let why = Cause::NoMemberList;
            draft.wait(index, WaitingReason::MembershipUnsettled { why });
        }
    }
}

/// The membership change that a pod needs, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MembershipChange {
    /// etcd accepts no new member while a voter is missing.
    RemoveLost,
    /// A learner is promoted or removed, or a member gets its new peer URL.
    Finish,
    /// A voter that is no longer needed and is down, the highest first. It keeps others from being added.
    RemoveDown(Reverse<SlotName>),
    /// The state says already that it is being added.
    ContinueAdding,
    Add,
    /// Any other voter that is no longer needed, the highest first.
    RemoveVoter(Reverse<SlotName>),
}

/// The pods whose membership must change, the next one first.
fn pods_to_change(draft: &Draft<'_>, due: &DueRemovals) -> Vec<SlotName> {
    let mut changes: Vec<(MembershipChange, SlotName)> = draft
        .state
        .slots()
        .names()
        .filter(|pod| !is_held(draft, *pod))
        .filter_map(|pod| Some((needed_change(draft, pod, due)?, pod)))
        .collect();
    changes.sort_unstable();
    changes.into_iter().map(|(_, pod)| pod).collect()
}

fn needed_change(
    draft: &Draft<'_>,
    pod: SlotName,
    due: &DueRemovals,
) -> Option<MembershipChange> {
    let slot = draft.slot(pod);
    let is_placed = slot
        .placement()
        .is_some_and(|placement| placement.stage == PlacementStage::Confirmed);
    // The task of a former member has to end first.
    let is_vacant = slot.running().is_none_or(|launch| launch.paused);
    // A member that has left does not join again.
    let is_wanted = !pod.is_leaving() && draft.model.target.wants(pod);
    match slot.membership() {
        Membership::InitialMember(_) | Membership::Voter(_) if due.contains_key(&pod) => {
            if removal::is_out(draft, pod) {
                Some(MembershipChange::RemoveDown(Reverse(pod)))
            } else {
                Some(MembershipChange::RemoveVoter(Reverse(pod)))
            }
        }
        Membership::InitialMember(_) | Membership::Voter(_) => {
            peer_url::is_due(draft, pod).then_some(MembershipChange::Finish)
        }
        Membership::Lost { .. } => Some(MembershipChange::RemoveLost),
        Membership::Learner(_) => Some(MembershipChange::Finish),
        Membership::Adding { .. } => {
            is_vacant.then_some(MembershipChange::ContinueAdding)
        }
        Membership::Absent => {
            let is_due =
                is_placed && is_vacant && is_wanted && !is_agent_away(draft, pod);
            is_due.then_some(MembershipChange::Add)
        }
    }
}

/// etcd accepts one learner at a time, so one that cannot start would keep all others out. An offer is proof of the
/// agent's presence, and may be newer than the list of agents.
fn is_agent_away(draft: &Draft<'_>, pod: SlotName) -> bool {
    let is_offered = draft.volume_seen(pod).is_some_and(|volume| {
        volume.present && draft.now().since(volume.newest) < OFFERED_WITHIN
    });
    !is_offered && quorum_loss::is_host_away(draft.model, pod)
}

/// Whether a paused plan or the order of pods holds back the change that this pod needs.
/// A change that has begun is finished, since a learner left behind would keep all others
/// from joining.
fn is_held(draft: &Draft<'_>, index: SlotName) -> bool {
    let (state, target) = (&draft.state, &draft.model.target);
    match draft.slot(index).membership() {
        // The operator in a paused container may be about to add it by hand. A pod that has no
        // container yet gets one only as a member.
        Membership::Absent
            if draft.slot(index).paused().is_some() && draft.slot(index).runs() =>
        {
            true
        }
        // The old member stays, so the pod needs no new one.
        Membership::Absent
            if state
                .slots()
                .get(index.leaving())
                .is_some_and(|old| old.replacement().is_cancelled()) =>
        {
            true
        }
        Membership::Absent => plan_order::obstacle(state, target, index).is_some(),
        Membership::Lost { .. } => plan_order::obstacle_to_repair(state, index).is_some(),
        Membership::InitialMember(_)
        | Membership::Adding { .. }
        | Membership::Learner(_)
        | Membership::Voter(_) => false,
    }
}

/// Updates the state from etcd's member list, whether or not the answer to the
/// scheduler's call has arrived.
fn take_note_of_member_list(
    draft: &mut Draft<'_>,
    index: SlotName,
    list: member_list::MemberList<'_>,
) {
    let members = list.members;
    match draft.slot(index).membership().clone() {
        Membership::Adding { peer_url } => {
            if let Some(membership) = after_adding(draft, index, members, peer_url) {
                draft.slot_mut(index).observe_membership(membership);
            }
        }
        Membership::Learner(enrolled) => {
            let promoted = members.iter().any(|member| {
                member.member_id == enrolled.member_id && !member.is_learner
            });
            if promoted {
                draft.slot_mut(index).promote();
            }
        }
        Membership::Lost { member_id, .. } => {
            let removed = list.is_repeated
                && members.iter().all(|member| member.member_id != member_id);
            let identity = draft.state.ids_of(index);
            let is_adopted = draft.state.adopted_at().is_some();
            if let Some(identity) = identity.filter(|_| removed) {
                // Offers of its agent were declined while the member was being removed,
                // so they are requested again.
                draft.wants_declined_offers = true;
                let slot = draft.slot_mut(index);
                slot.retire_member(identity.cluster_id);
                // Nobody knows who else was on the volume before the state was lost.
                slot.supersede(is_adopted.then_some(SupersededIdentity::ANY));

                // A task that does not stop still has the volume.
                if !(slot.runs() && slot.is_stop_requested()) {
                    slot.forget_launch();
                }
            }
        }
        Membership::InitialMember(_) | Membership::Voter(_) | Membership::Absent => {}
    }
    // The URL of a member changes with TLS, and with the address of its host.
    if let Some(enrolled) = draft.slot(index).membership().enrolled()
        && let Some(seen) = members
            .iter()
            .find(|seen| seen.member_id == enrolled.member_id)
        && let [url] = seen.peer_urls.as_slice()
        && *url != enrolled.peer_url
        && (is_same_address(url, &enrolled.peer_url)
            || draft.peer_url(index).as_ref() == Some(url))
    {
        draft.slot_mut(index).observe_peer_url(url.clone());
    }
}

/// What became of a member that was being added. `None` if that is not known yet.
fn after_adding(
    draft: &mut Draft<'_>,
    index: SlotName,
    members: &[MemberSeen],
    peer_url: String,
) -> Option<Membership> {
    let own_url = draft.peer_url(index).unwrap_or_default();
    let is_at_its_place = is_same_address(&own_url, &peer_url);
    let is_needed = is_at_its_place && draft.model.target.wants(index);
    match new_member_at(draft, index, members, &peer_url) {
        Some(seen) if is_at_its_place => {
            // Offers of its agent were declined while it could not be launched, so they are
            // requested again.
            draft.wants_declined_offers = true;
            Some(Membership::Learner(EnrolledMember {
                member_id: seen.member_id,
                peer_url,
                launched: false,
                started: false,
            }))
        }
        // The place was lost while the member was added, so the member can never start
        // there.
        Some(seen) => Some(Membership::lost(
            seen.member_id,
            Cause::ReservationLostWhileAdding,
        )),
        None => {
            let has_answer = !member_list::is_changing(draft.model);
            (has_answer && !is_needed).then_some(Membership::Absent)
        }
    }
}

/// The member at a pod's peer URL. Members that the pod had before are ignored, since an
/// older list may still show them.
pub(crate) fn new_member_at<'m>(
    draft: &Draft<'_>,
    index: SlotName,
    members: &'m [MemberSeen],
    peer_url: &String,
) -> Option<&'m MemberSeen> {
    let superseded = draft.slot(index).superseded();
    let is_old = |id: MemberId| superseded.iter().any(|old| old.member_id == id);
    members
        .iter()
        .find(|member| member.peer_urls.contains(peer_url) && !is_old(member.member_id))
}

/// The pod without which a growing cluster would stay at two voters.
fn missing_third(draft: &Draft<'_>, index: SlotName) -> Option<SlotName> {
    let state = &draft.state;
    // The third may need the agent of an old volume, which is released only after the growth.
    let grows = !draft.slot(index).is_deployed()
        && state
            .left_volumes()
            .iter()
            .all(|old| !old.awaits_replacement())
        && quorum::voter_count(state) == 1
        && !state.slots().names().any(SlotName::is_leaving);
    let mut others = draft
        .wanted_pods()
        .filter(|pod| grows && *pod != index && !draft.slot(*pod).votes());
    let third = others.next()?;
    let is_coming = |pod: SlotName| {
        // A serial plan places it only after this one.
        let is_later = plan_order::obstacle(state, &draft.model.target, pod).is_some()
            && placing::impossible(draft.model).is_none();
        draft.slot(pod).placement().is_some()
            || is_later
            || state.overrides().is_forced(PlanName::Deploy, pod)
    };
    (!is_coming(third) && !others.any(is_coming)).then_some(third)
}

/// Begins to add a member as soon as etcd would accept it. The state says so before the
/// call is sent.
fn begin_adding(draft: &mut Draft<'_>, index: SlotName) {
    if let Some(third) = missing_third(draft, index) {
        let why = Cause::ThirdMemberNeedsAgent { third };
        return draft.wait(index, WaitingReason::MembershipUnsettled { why });
    }
    if let Some(why) = member_list::unsettled(draft) {
        draft.poll(index, WaitingReason::MembershipUnsettled { why });
        return;
    }
    let Some(peer_url) = draft.peer_url(index) else {
        return;
    };
    draft.slot_mut(index).begin_adding(peer_url.clone());
    add(draft, index, peer_url);
}

fn add(draft: &mut Draft<'_>, index: SlotName, peer_url: String) {
    if let Some(why) = member_list::unfinished(draft.model) {
        draft.wait(index, WaitingReason::MembershipUnsettled { why });
        return;
    }
    let why = Cause::AddingLearner;
    draft.wait(index, WaitingReason::MembershipUnsettled { why });
    draft.effects.push(Effect::AddLearner {
        pod: index,
        peer_url,
    });
}

/// Makes a learner a voter once it reports that it has caught up. etcd's own check asks for 90% of the
/// Raft index, which says little when the index is high, as after a restore.
fn promote(draft: &mut Draft<'_>, index: SlotName, enrolled: &EnrolledMember) {
    if draft.slot(index).is_stop_requested() {
        // The others would need the vote of a member that goes down.
        return;
    }
    let effect = Effect::Promote {
        pod: index,
        member_id: enrolled.member_id,
    };
    let Some(answer) = draft.model.readings(index) else {
        return;
    };
    if answer.member_id() != enrolled.member_id {
        return;
    }
    let leader_index = draft
        .model
        .all_readings()
        .filter(|(_, answer)| !answer.is_learner())
        .map(|(_, answer)| answer.committed().index)
        .max()
        .unwrap_or(u64::MAX);
    let behind = leader_index.saturating_sub(answer.applied_index());
    draft.wait(index, WaitingReason::LearnerCatchingUp { behind });
    // A voter that was told to stop cannot be missed once there is one voter more.
    let others = draft.count_without(index);
    let keeps_quorum = others.serving + 1 >= quorum::majority(others.voters + 1);
    if behind <= member_list::IN_SYNC_WITHIN && keeps_quorum {
        draft.effects.push(effect);
    }
}
