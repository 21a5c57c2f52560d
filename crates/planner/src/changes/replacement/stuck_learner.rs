//! Learners that make no progress. etcd accepts one learner at a time, so a stuck learner
//! prevents all other members from joining.

use std::time::Duration;

use etcd_launch::{Phase, SlotName};

use crate::health::links;
use crate::health::readings::Readings;
use crate::members::giving_up;
use crate::model::Model;
use crate::model::observed::LearnerProgress;
use crate::model::state::{Membership, ReplaceMethod};
use crate::model::time::Timestamp;
use crate::placement::{fallback, placing};
use crate::reconcile::draft::Draft;

/// A learner without progress for this long is replaced. k3s uses the same time.
const STUCK_AFTER: Duration = Duration::from_secs(300);

/// A learner without progress is replaced after this time if Mesos has lost its agent.
const LOST_AFTER: Duration = Duration::from_secs(60);

/// Records how much of the log each learner has applied, and how much of the database it has received.
pub(crate) fn note_progress(model: &mut Model, now: Timestamp) {
    for (pod, slot) in model.state.slots().iter() {
        let Some(placement) = slot.placement() else {
            continue;
        };
        let Membership::Learner(enrolled) = slot.membership() else {
            continue;
        };
        let applied = model
            .readings(pod)
            .filter(|readings| readings.member_id() == enrolled.member_id)
            .map_or(0, Readings::applied_index);
        let seen = model
            .observed
            .slots
            .entry(placement.reservation_id.clone())
            .or_default();
        let received = seen.disk_space_report.map_or(0, |told| told.data_bytes);
        let before = seen
            .learner
            .filter(|before| before.member_id == enrolled.member_id);
        let stands_still = |before: &LearnerProgress| {
            applied <= before.applied && received <= before.received
        };
        let progress = match before {
            Some(before) if stands_still(&before) => before,
            before => LearnerProgress {
                member_id: enrolled.member_id,
                applied: before.map_or(applied, |before| before.applied.max(applied)),
                received,
                since: now,
            },
        };
        seen.learner = Some(progress);
    }
}

/// Mesos reports an unreachable agent through its tasks. Without a task, only the master's list of agents shows the loss.
fn is_agent_lost(draft: &Draft<'_>, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    if slot.runs() {
        return !draft.is_reachable(pod);
    }
    match (&draft.model.observed.agents, slot.placement()) {
        (Some(agents), Some(placement)) => !agents.contains_key(&placement.agent_id),
        _ => false,
    }
}

/// Whether a learner has made no progress for so long that it is given up, although Mesos reaches its agent.
pub(crate) fn is_stuck(draft: &Draft<'_>, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    let Some(progress) = draft.model.seen(pod).learner else {
        return false;
    };
    let is_current = slot.membership().is_learner()
        && slot.membership().member_id() == Some(progress.member_id);
    is_current
        && slot.paused().is_none()
        && !is_agent_lost(draft, pod)
        && draft.now().since(progress.since) >= STUCK_AFTER
}

/// Replaces a stuck learner: on another agent if there is one, otherwise on its own
/// volume. A learner has never voted, so no data is lost.
pub(crate) fn replace_stuck_learners(draft: &mut Draft<'_>) {
    for (index, progress) in draft.model.seen_by_slot(|seen| seen.learner) {
        let slot = draft.slot(index);
        let is_learner = slot.membership().is_learner()
            && slot.membership().member_id() == Some(progress.member_id);
        if !is_learner || slot.paused().is_some() || slot.is_to_be_replaced() {
            continue;
        }
        let patience = if is_agent_lost(draft, index) {
            LOST_AFTER
        } else {
            STUCK_AFTER
        };
        let due = progress.since.plus(patience);
        if draft.now() < due && !has_outdated_member_list(draft, index) {
            draft.wake_at(due);
            continue;
        }
        let is_known = draft.model.task(index).is_some();
        // Another attempt on the same agent would meet the same closed port.
        let blocked = links::failed_links(draft.model).find(|link| link.to == index);
        let agent = draft
            .slot(index)
            .placement()
            .map(|place| place.agent_id.clone());
        if let Some((link, agent)) = blocked.as_ref().zip(agent) {
            giving_up::avoid(draft, agent, &link.to_string());
        }
        // Whatever else holds it back may be on its host too.
        let tries_elsewhere = draft.now() >= due
            && draft.model.observed.agents.is_some()
            && placing::may_be_elsewhere(draft.model, &draft.state, index, true);
        let how = if is_known
            && draft.has_task_to_stop(index)
            && blocked.is_none()
            && !tries_elsewhere
        {
            ReplaceMethod::InPlace
        } else {
            ReplaceMethod::LeaveFirst
        };
        super::start_repair(draft.slot_mut(index), how);
    }
}

/// A learner's etcd exits unless it is started with exactly the cluster's member list.
fn has_outdated_member_list(draft: &Draft<'_>, index: SlotName) -> bool {
    let changed_at = draft.model.observed.members_changed_at;
    matches!(draft.model.phase(index), Some(Phase::Crashed { .. }))
        && draft
            .slot(index)
            .running()
            .is_some_and(|launch| launch.issued < changed_at)
}

/// Gives members that do not vote yet another place if the target no longer accepts the
/// present one. An operator may have taken back options that failed.
pub(crate) fn leave_unsuitable_places(draft: &mut Draft<'_>) {
    for index in draft.slot_names() {
        let slot = draft.slot(index);
        let place = slot.placement();
        let suits = place.is_none_or(|place| {
            fallback::accepts_reservation(draft.model, &draft.state, index, place)
        });
        let is_formed = draft.state.cluster().is_formed();
        if suits || !is_formed || index.is_leaving() || slot.paused().is_some() {
            continue;
        }
        match slot.membership() {
            Membership::Learner(_) if !slot.is_to_be_replaced() => {
                super::start_repair(draft.slot_mut(index), ReplaceMethod::LeaveFirst);
            }
            Membership::Absent if !slot.runs() && !draft.accept_in_flight(index) => {
                let why = "the options need another reservation";
                giving_up::abandon_placement(draft, index, why);
            }
            _ => {}
        }
    }
}
