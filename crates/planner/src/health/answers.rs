//! Decides how far a member's response to a probe can be trusted. Any single response may be
//! outdated, or come from a different etcd cluster.

use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::ObservationKind;
use crate::health::{planned, quorum};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::observed::{MemberAnswer, Probe};
use crate::model::time::Timestamp;

/// Returns the latest probe response of a pod's etcd, unless it has expired. Code outside `health`
/// sees only the `Readings` derived from it.
pub(super) fn current(model: &Model, pod: SlotName) -> Option<&MemberAnswer> {
    current_with_time(model, pod).map(|(_, answer)| answer)
}

pub(super) fn current_with_time(
    model: &Model,
    pod: SlotName,
) -> Option<(Timestamp, &MemberAnswer)> {
    let probe = model.seen(pod).last_probe()?;
    if ObservationKind::Probe.has_expired(model.clock.since(probe.at)) {
        return None;
    }
    Some((probe.at, probe.answer.as_ref().ok()?))
}

/// Returns the unexpired probe responses of all members.
pub(super) fn all(
    model: &Model,
) -> impl Iterator<Item = (SlotName, &MemberAnswer)> + Clone {
    model
        .pods()
        .filter_map(|pod| Some((pod, current(model, pod)?)))
}

/// Checks a probe result before it is stored, and turns a response from another cluster into an
/// error. Such a response only shows that the member's address leads to that cluster: its leader,
/// alarms, version and size must not be used, and the member itself may well be serving. Also
/// records whether the member list has changed.
pub(crate) fn validate(model: &mut Model, pod: SlotName, probe: &mut Probe) {
    let expected = model.state.cluster().incarnation();
    let foreign = probe.answer.as_ref().ok().filter(|answer| {
        expected.is_some_and(|expected| expected.cluster_id != answer.cluster_id)
    });
    let error = foreign.map(|answer| {
        format!(
            "member {} of another cluster ({}) answers at its address",
            answer.member_id, answer.cluster_id
        )
    });
    let previous_answer = model
        .seen(pod)
        .last_probe()
        .and_then(|previous| previous.answer.as_ref().ok());
    let has_new_list = probe.answer.as_ref().is_ok_and(|answer| {
        previous_answer.is_none_or(|previous| !have_same_members(previous, answer))
    });
    if let Some(history) = model.history_mut(pod) {
        history.other_cluster_answers = error.is_some();
        history.has_member_list_changed = has_new_list;
    }
    if let Some(error) = error {
        probe.answer = Err(error.into());
    }
}

fn have_same_members(one: &MemberAnswer, other: &MemberAnswer) -> bool {
    // etcd sorts the list by ID.
    let [one, other] = [one, other].map(|answer| {
        answer
            .members
            .iter()
            .map(|member| (member.member_id, member.is_learner))
    });
    one.eq(other)
}

fn lists_member(answer: &MemberAnswer, member_id: MemberId) -> bool {
    answer
        .members
        .iter()
        .any(|member| member.member_id == member_id)
}

/// Whether a second probe response confirms the member list in `answer`: either another member's
/// response, or this member's previous response.
pub(super) fn is_member_list_confirmed(
    model: &Model,
    pod: SlotName,
    answer: &MemberAnswer,
) -> bool {
    !model.history(pod).has_member_list_changed
        || all(model)
            .any(|(other, second)| other != pod && have_same_members(answer, second))
}

/// Returns the pods whose members are missing from the member list in `answer`, although the
/// scheduler is not removing them.
fn unlisted_pods(model: &Model, answer: &MemberAnswer) -> Vec<SlotName> {
    let slots = model.state.slots().iter();
    let missing = slots.filter(|(pod, slot)| {
        slot.membership()
            .enrolled()
            .is_some_and(|own| !lists_member(answer, own.member_id))
            && !planned::is_being_removed(model, *pod)
    });
    missing.map(|(pod, _)| pod).collect()
}

fn is_majority(model: &Model, pods: &[SlotName]) -> bool {
    let voters = pods.iter().filter(|pod| model.state.slots()[**pod].votes());
    voters.count() >= quorum::majority(quorum::voters(&model.state).len())
}

/// Returns the pods whose members the list in `answer` shows as removed by hand, where other
/// evidence does not support that.
///
/// etcd exits when its member is removed, so a member that serves was not removed. If the list
/// lacks a majority of the voters, each missing member is disputed until it has been seen not to
/// serve.
fn disputed_pods(model: &Assessment<'_>, answer: &MemberAnswer) -> Vec<SlotName> {
    let mut pods = unlisted_pods(model, answer);
    let needs_proof = !pods.is_empty() && is_majority(model, &pods);
    pods.retain(|pod| {
        let finding = model.finding(*pod);
        finding.serves() || finding.is_unknown() && needs_proof
    });
    pods
}

/// Whether a probe response comes from this cluster, and has a member list that no other evidence
/// contradicts.
pub(super) fn has_credible_list(model: &Assessment<'_>, answer: &MemberAnswer) -> bool {
    let cluster = model.state.cluster().incarnation();
    cluster.is_some_and(|cluster| cluster.cluster_id == answer.cluster_id)
        && lists_member(answer, answer.member_id)
        && disputed_pods(model, answer).is_empty()
}

/// Finds a member whose member list lacks a majority of the voters. Returns that member, and the
/// missing members that may still serve.
pub(crate) fn disputed_majority(
    model: &Assessment<'_>,
) -> Option<(SlotName, Vec<SlotName>)> {
    model.pods().find_map(|source| {
        let answer = current(model, source).filter(|answer| {
            answer.linearizable
                && !answer.members.is_empty()
                && !model.state.cluster().is_identity_unknown()
        })?;
        let disputed = disputed_pods(model, answer);
        (!disputed.is_empty() && is_majority(model, &unlisted_pods(model, answer)))
            .then_some((source, disputed))
    })
}
