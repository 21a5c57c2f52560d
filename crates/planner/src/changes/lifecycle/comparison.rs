//! Carries out the [`selection`] of an adoption: has the volumes in member slots read, and starts
//! the selected ones.
//!
//! No member is launched on a volume until that volume is selected. [Reader
//! tasks](crate::changes::volumes::readers) report what each volume contains.

use etcd_launch::{ClusterId, SlotName};

use super::choice::{self, ChoiceStep};
use super::{adoption, selection, slots};
use crate::copies::{self, CopyVolume, KnownCopy, Ranking};
use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::finding::Reason;
use crate::model::state::{ClusterInput, Holds, Initiator, Slot, StopCause};
use crate::quorum_guard::stopping;
use crate::reconcile::draft::Draft;

/// During an adoption, records which cluster's data each slot's volume holds, as reported by its
/// executor or its etcd.
///
/// The record outlasts the task, and keeps the time at which etcd last started before this
/// adoption.
pub(crate) fn record_clusters(model: &mut Model) {
    if !model.state.is_adopting() {
        return;
    }
    for pod in model.pods().collect::<Vec<_>>() {
        let Some(volume) = model.state.reservation_of(pod) else {
            continue;
        };
        let reported = model.inventory.member_on(volume);
        if model.state.slots()[pod].is_being_compared()
            && model.inventory.has_read(volume)
            && reported.is_none()
        {
            // The volume has only data that was set aside, so it belongs to no member.
            slots::empty_slot(&mut model.state, pod, model.clock);
            continue;
        }
        let recorded_cluster = model.state.slots()[pod].found_cluster_id();
        let from_probe = match (model.readings(pod), model.running(pod)) {
            (Some(answer), Some(launch))
                if recorded_cluster != Some(answer.cluster_id()) =>
            {
                Some(Holds {
                    cluster_id: answer.cluster_id(),
                    started_ms: model.to_calendar(launch.issued).0,
                    members: None,
                })
            }
            _ => None,
        };
        let holds = match reported {
            Some((_, holds)) => Some(holds),
            None => from_probe,
        };
        if let Some(slot) = model.state.slots_mut().get_mut(pod)
            && holds.is_some()
        {
            slot.update_reservation_flags(|notes| notes.holds = holds);
        }
    }
}

/// Takes the next step of an adoption without a quorum.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    if !draft.state.is_adopting() {
        return;
    }
    let ranking = copies::rank(draft.model);
    for pod in draft.slot_names() {
        let slot = draft.slot(pod);
        // A lost member that still has a volume is left over from a reseed that chose this volume
        // and was then cancelled.
        if slot.membership().is_lost()
            && slot.placement().is_some()
            && !draft.state.is_restoring()
        {
            slots::retain_slot_volume(draft, pod);
            continue;
        }
        slots::complete_peer_url(draft, pod);
        if needs_reading(draft, &ranking, pod) {
            let now = draft.now();
            draft.slot_mut(pod).pause(Initiator::VolumeComparison, now);
        }
        if draft.slot(pod).is_being_compared() && draft.slot(pod).runs() {
            stopping::stop_at_once(draft, pod, StopCause::Pause);
        }
    }
    match choice::choose(draft.model, &draft.model.state, &ranking).step {
        ChoiceStep::Wait if selection::deadline(draft.model) > draft.now() => {
            draft.wake_at(selection::deadline(draft.model))
        }
        ChoiceStep::Wait | ChoiceStep::StartFrom(_) | ChoiceStep::Recover { .. } => {}
        ChoiceStep::Start {
            cluster,
            pod_count,
            volumes,
        } => {
            adoption::add_missing_slots(&mut draft.state, pod_count);
            draft
                .state
                .cluster_mut()
                .apply(ClusterInput::Select(cluster));
            let pods = draft.slot_names().into_iter();
            for pod in pods.filter(|pod| !pod.is_leaving()) {
                let own = volumes.iter().filter(|volume| volume.pod.current() == pod);
                start_pod(draft, pod, cluster, own.collect());
            }
        }
    }
}

/// Whether a member whose task was found during the adoption has to be paused after all, so that
/// its volume can be read.
fn needs_reading(draft: &Draft<'_>, ranking: &Ranking, pod: SlotName) -> bool {
    let slot = draft.slot(pod);
    let is_adopted_launch = slot.launch().is_some_and(|launch| {
        !launch.paused && Some(launch.issued) <= draft.state.adopted_at()
    });
    if !is_adopted_launch || slot.paused().is_some() {
        return false;
    }
    // The task has ended. Its host may have been off since before a restore, so its data may be of
    // a replaced cluster.
    if !slot.runs() {
        return true;
    }
    // An etcd that was started without a quorum never reports its cluster ID. It serves no clients
    // either, so stopping it costs nothing.
    let mut readable = ranking.readable();
    let has_identified_volume =
        readable.any(|copy| copy.cluster.is_some() && copy.volume().is_some());
    // Only this member's data can show whether a pod beyond `node.count` still has a member.
    let has_surplus_volume = ranking
        .readable()
        .filter_map(KnownCopy::live_data_volume)
        .any(|volume| !draft.state.slots().has(volume.pod));
    has_identified_volume
        && (slot.reservation_flags().holds.is_none() || has_surplus_volume)
        && draft.model.finding(pod).reason == Reason::Unresponsive
}

/// Starts the selected volumes of one pod. During a replacement a pod has two members, and both may
/// be needed for a quorum.
fn start_pod(
    draft: &mut Draft<'_>,
    pod: SlotName,
    cluster: ClusterId,
    selected: Vec<&CopyVolume>,
) {
    let selected = &selected[..selected.len().min(2)];
    let is_selected = |name| {
        selected
            .iter()
            .any(|volume| !volume.is_retained && volume.pod == name)
    };
    let retained_volumes: Vec<&CopyVolume> = selected
        .iter()
        .copied()
        .filter(|volume| volume.is_retained)
        .collect();

    for name in [pod, pod.leaving()] {
        let Some(slot) = draft
            .state
            .slots()
            .get(name)
            .filter(|slot| slot.is_being_compared())
        else {
            continue;
        };
        let is_of_other_cluster = slot.found_cluster_id().is_some_and(|it| it != cluster);
        if is_selected(name) {
            let executor = &draft.model.target.program.executor;
            let slot = draft.slot_mut(name);
            // Take only the executor from the current target, as the reader task did: new options
            // may name one that agents can fetch. The other new options do not apply yet.
            for config in slot.launch_configs_mut() {
                config.program.executor.clone_from(executor);
            }
            slot.resume();
            if !slot.runs() {
                // The task that the adoption found has ended, and its volume has been read since.
                slot.forget_launch();
            }
            slot.update_reservation_flags(|notes| notes.host_gone = false);
        } else if is_of_other_cluster
            || !retained_volumes.is_empty() && !is_being_read(draft, slot)
        {
            vacate(draft, name);
        }
    }
    // Use the pod's second slot only once its first slot has a member of this cluster.
    if draft.slot(pod).is_being_compared() {
        return;
    }
    for volume in retained_volumes {
        slots::assign_retained_volume(draft, pod, &volume.reservation);
    }
}

/// Whether a task on a reachable host is about to report the contents of this slot's volume.
fn is_being_read(draft: &Draft<'_>, slot: &Slot) -> bool {
    let inventory = &draft.model.inventory;
    let is_unread =
        |id| (slot.runs() || inventory.has_reader_task(id)) && !inventory.has_read(id);
    slot.volume().is_some_and(|volume| is_unread(volume.id()))
        && !quorum_loss::is_host_away(draft.model, slot.name())
}

/// Stops a slot's task, and then retains its volume, which no longer counts as a voter's. A task on
/// an unreachable agent is not waited for, and is killed if it returns.
fn vacate(draft: &mut Draft<'_>, slot: SlotName) {
    if draft.has_task_to_stop(slot) || draft.accept_in_flight(slot) {
        stopping::stop_at_once(draft, slot, StopCause::Pause);
    } else {
        slots::retain_slot_volume(draft, slot);
    }
}
