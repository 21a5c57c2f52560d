//! Reader tasks: executors that report and export the data on a volume without a member, and never
//! start etcd on it.
//!
//! A reader uses the volume's own reservation. Readers are not in the persisted state, since
//! nothing depends on them: a restarted scheduler kills them like any stray task, and launches new
//! ones where they are still needed.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::volume_jobs::{VolumeReport, VolumeRequest};
use etcd_launch::{
    ClusterId, ClusterStart, ClusterToken, DataHistory, FORMAT, Identity, LaunchSpec,
    LogPosition, MemberId, Phase, PodGeneration, SlotName, TlsStage,
};

use super::export;
use crate::changes::restore::jobs;
use crate::copies::{VOLUME_READ_TIMEOUT, idle};
use crate::model::Model;
use crate::model::effect::{Effect, LaunchOrder, OfferOperation};
use crate::model::event::{TaskStatus, TaskVerdict};
use crate::model::inventory::{Reader, ReaderTask};
use crate::model::observed::TaskState;
use crate::model::offer::{ExecutorId, Offer, ReservationId, TaskId};
use crate::model::state::{Failures, Holds, Placement, Volume, VolumeFault};
use crate::reconcile::draft::Draft;

/// The kill grace period of a reader task. It is short because a reader has no work to finish.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The volumes that need a reader now.
fn volumes_needing_reader(model: &Model) -> Vec<(SlotName, &Volume)> {
    let all_need_reader = idle::need_readers(model);
    let needs_reader = |(_, volume): &(SlotName, &Volume)| {
        let is_compared = model
            .state
            .compared_slot_with_reservation(volume.id())
            .is_some();
        // Keep a reader on the volume until the adoption has chosen its data, because the reader
        // also reports the WAL position and the free space that a reseed or restore needs.
        is_compared
            || volume.contents().is_being_saved()
            || all_need_reader && !model.inventory.has_read(volume.id())
    };
    idle::volumes(&model.state).filter(needs_reader).collect()
}

/// Returns the volumes that need a reader and have no reader task, except those in backoff after a
/// failure.
fn volumes_awaiting_launch(model: &Model) -> Vec<(SlotName, &Volume)> {
    let mut volumes = volumes_needing_reader(model);
    volumes.retain(|(_, volume)| {
        let reader = model.inventory.readers.get(volume.id());
        reader.is_none_or(|reader| {
            reader.task.is_none() && reader.failures.retry_at <= Some(model.clock)
        })
    });
    volumes
}

/// Whether a reader task is waiting for Mesos to offer its volume.
pub(crate) fn wants_offers(draft: &Draft<'_>) -> bool {
    !volumes_awaiting_launch(draft.model).is_empty()
}

/// Launches the readers whose volumes are offered, and periodically resends the job request to each
/// running reader.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    let model = draft.model;
    for (pod, volume) in volumes_awaiting_launch(model) {
        let placement = volume.placement();
        let is_idle = |(_, idle): (SlotName, &Volume)| idle.placement() == placement;
        // Skip the volume if this planner pass has just given it to a member, or an offer is
        // already being accepted for its pod.
        if !idle::volumes(&draft.state).any(is_idle)
            || draft.accepts.contains_key(&pod)
            || draft.accept_in_flight(pod)
        {
            continue;
        }
        let offers = draft.untaken_offers();
        if let Some(offer) = offers
            .iter()
            .find(|offer| offers_reservation(offer, placement))
        {
            let order = launch_order(draft, pod, placement);
            draft.accept(pod, offer, vec![OfferOperation::Launch(Box::new(order))]);
        }
    }

    for (volume, reader) in &model.inventory.readers {
        let Some(task) = reader.task.as_ref().filter(|task| task.is_running) else {
            continue;
        };
        let next = task
            .last_request_at
            .map(|at| at.plus(jobs::JOB_REQUEST_INTERVAL));
        if let Some(next) = next.filter(|next| *next > draft.now()) {
            draft.wake_at(next);
            continue;
        }
        let request = VolumeRequest {
            export: export::job(&draft.state, volume),
            ..VolumeRequest::default()
        };
        draft.effects.push(Effect::AskVolume {
            pod: task.pod,
            agent_id: task.agent_id.clone(),
            executor_id: task.executor_id.clone(),
            request: Box::new(request),
        });
    }
}

fn offers_reservation(offer: &Offer, placement: &Placement) -> bool {
    let reserved = offer.reserved.get(&placement.reservation_id);
    offer.agent_id == placement.agent_id
        && placement.is_in(offer)
        && reserved
            .is_some_and(|reserved| reserved.resources.covers(&placement.amounts()))
}

/// Builds the launch of a reader task. The launch is paused and has no member identity, so even an
/// executor version that does not support readers will not start etcd.
fn launch_order(
    draft: &mut Draft<'_>,
    pod: SlotName,
    placement: &Placement,
) -> LaunchOrder {
    let target = &draft.model.target;
    let service = target.service.trim_start_matches('/').replace('/', ".");
    let name = format!("{service}__{}__{}", pod.reader_name(), draft.names.next());
    let spec = LaunchSpec {
        format: FORMAT,
        pod,
        generation: PodGeneration::of_reader(draft.turn.entropy as u32),
        etcd: target.program.etcd(),
        identity: Identity {
            token: ClusterToken(String::new()),
            cluster_id: ClusterId(0),
            member_id: MemberId(0),
        },
        start: ClusterStart::Existing,
        restore_from: None,
        snapshot_url: None,
        reseed_from: None,
        new_revisions: 0,
        first_raft_index: None,
        restored_bytes: 0,
        history: DataHistory {
            was_started: false,
            superseded: Vec::new(),
            superseded_can_go: false,
            volume_bytes: placement.volume_size().0 << 20,
            reached: None,
        },
        peers: Vec::new(),
        tls: TlsStage::Off,
        service: target.service.clone(),
        certificate_directory: None,
        advertise_host: placement.address.clone(),
        listen_host: None,
        client_port: placement.needs.client_port,
        peer_port: placement.needs.peer_port,
        metrics_port: placement.needs.metrics_port,
        tuning: target.tuning.clone(),
        stop_grace_ms: STOP_GRACE.as_millis() as u64,
        paused: true,
        starts_with_peers: false,
    };
    LaunchOrder {
        task_id: TaskId(name.clone()),
        executor_id: ExecutorId(name),
        placement: placement.clone(),
        spec,
        programs: target.program.clone(),
    }
}

/// Records that a reader was launched, or that a job request was sent to a reader.
pub(crate) fn record_issued(model: &mut Model, effect: &Effect) {
    let (now, readers) = (model.clock, &mut model.inventory.readers);
    if let Some(order) = effect.reader_launch() {
        let volume = order.placement.reservation_id.clone();
        readers.entry(volume).or_default().task = Some(ReaderTask {
            pod: order.spec.pod,
            generation: order.spec.generation,
            task_id: order.task_id.clone(),
            executor_id: order.executor_id.clone(),
            agent_id: order.placement.agent_id.clone(),
            is_running: false,
            last_report_at: now,
            last_request_at: None,
        });
    } else if let Effect::AskVolume {
        executor_id,
        request,
        ..
    } = effect
    {
        for reader in readers.values_mut() {
            if let Some(task) = &mut reader.task
                && task.executor_id == *executor_id
            {
                task.last_request_at = Some(now);
                if request.export.is_some() {
                    // The export sets the volume's data aside and modifies it, so no member may
                    // start from that data again.
                    reader.live_data_member = None;
                }
                break;
            }
        }
    }
}

/// Records a task status if it belongs to a reader task, and returns whether it does.
pub(crate) fn record_status(model: &mut Model, status: &TaskStatus) -> bool {
    let Some(volume) = volume_of_reader(model, |task| task.task_id == status.task_id)
    else {
        return false;
    };
    let slot = model.state.compared_slot_with_reservation(&volume);
    let report = status.report.as_ref();
    match (status.verdict, report.map(|report| &report.phase)) {
        (TaskVerdict::Alive(TaskState::Running), Some(phase)) => {
            if let Some(reader) = model.inventory.readers.get_mut(&volume)
                && let Some(task) = reader.task.as_mut().filter(|task| !task.is_running)
            {
                task.is_running = true;
                let in_place = member_in_guard_file(phase);
                reader.has_listed &= reader.live_data_member == in_place;
                reader.live_data_member = in_place;
                reader.last_pod = match phase {
                    Phase::Holds { last_pod, .. } => *last_pod,
                    _ => None,
                };
            }
        }
        (TaskVerdict::Alive(state), _) if !state.is_out_of_reach() => {}
        (TaskVerdict::Alive(_) | TaskVerdict::Over(_), phase) => {
            if let (Some(slot), Some(Phase::Refused(refusal))) = (slot, phase)
                && let Some(fault) = VolumeFault::from_refusal(
                    refusal,
                    report.and_then(|report| report.fault),
                )
            {
                model.state.set_volume_fault(slot, Some(fault));
            }
            // Forget the task. If it was only unreachable and comes back, it is killed as a stray
            // task.
            forget_task(model, &volume, Some(&status.words));
        }
    }
    true
}

/// Returns the volume whose reader task matches `is_task`.
fn volume_of_reader(
    model: &Model,
    is_task: impl Fn(&ReaderTask) -> bool,
) -> Option<ReservationId> {
    let mut readers = model.inventory.readers.iter();
    let (volume, _) =
        readers.find(|(_, reader)| reader.task.as_ref().is_some_and(&is_task))?;
    Some(volume.clone())
}

/// Returns the slot whose volume this reader task examines for an adoption, or `None` if it is not
/// such a reader.
pub(crate) fn slot_of(
    model: &Model,
    pod: SlotName,
    generation: PodGeneration,
) -> Option<SlotName> {
    let volume = volume_of_reader(model, |task| {
        (task.pod, task.generation) == (pod, generation)
    })?;
    model.state.compared_slot_with_reservation(&volume)
}

fn forget_task(
    model: &mut Model,
    volume: &ReservationId,
    failure: Option<&str>,
) -> Option<ReaderTask> {
    let reader = model.inventory.readers.get_mut(volume)?;
    let task = reader.task.take()?;
    if let Some(why) = failure {
        reader.failures.record(why, model.clock);
    }
    if let Some(slot) = model
        .state
        .slot_with_reservation(volume)
        .filter(|slot| !model.runs(*slot))
    {
        model.update_seen(slot, |seen| seen.disk_space_report = None);
    }
    Some(task)
}

fn stop(model: &mut Model, volume: &ReservationId, failure: Option<&str>) {
    if let Some(task) = forget_task(model, volume, failure) {
        model
            .observed
            .stray_tasks
            .insert(task.task_id, task.agent_id);
    }
}

/// Stops the reader on a slot's volume and forgets its results, so that the volume is read again at
/// once. This implements `pod restart` for a slot that an adoption keeps from starting.
pub(crate) fn reset_reader(model: &mut Model, slot: SlotName) {
    if let Some(volume) = model.state.reservation_of(slot).cloned() {
        stop(model, &volume, None);
        model.inventory.readers.remove(&volume);
    }
}

/// Returns the member and cluster that a reader's executor has found in the guard file of its
/// volume.
fn member_in_guard_file(phase: &Phase) -> Option<(MemberId, Holds)> {
    match *phase {
        Phase::Holds {
            cluster_id,
            member_id,
            started_ms,
            members,
            ..
        } => Some((
            member_id,
            Holds {
                cluster_id,
                started_ms,
                members,
            },
        )),
        _ => None,
    }
}

/// Records a reader's report of the data on its volume.
pub(crate) fn record_report(model: &mut Model, report: VolumeReport) {
    let sender = volume_of_reader(model, |task| {
        task.is_running && (task.pod, task.generation) == (report.pod, report.generation)
    });
    let (Some(volume), Some(mut kept)) = (sender, report.kept) else {
        return;
    };
    kept.retain(|copy| copy.lacks_wal || copy.log_end != LogPosition::default());
    let in_place = model.inventory.readers[&volume].live_data_member;
    let slot = model.state.compared_slot_with_reservation(&volume);
    if let Some(slot) = slot {
        let is_missing = in_place.is_none() && kept.is_empty();
        model
            .state
            .set_volume_fault(slot, is_missing.then_some(VolumeFault::Missing));
        if is_missing {
            // The disk may only be unmounted, so stop this reader and let the next one check again.
            return stop(model, &volume, Some("the volume has no data"));
        }
        // Leave the live data directory out of the recorded copies, because the slot's member may
        // still start from it.
        kept.pop_if(|copy| {
            in_place.is_some_and(|(member, holds)| {
                (copy.owner.cluster_id, copy.owner.member_id)
                    == (holds.cluster_id, member)
            })
        });
    }
    if let Some((_, holds)) = in_place
        && slot.is_none()
        && model.state.cluster().is_identity_unknown()
    {
        // Persist the guard file's contents, because an export sets that file aside, and its start
        // time may be the only evidence that this cluster is the newest.
        model.state.change_volume(&volume, |volume| {
            volume.placement_mut().notes.holds = Some(holds)
        });
    }
    model.state.record_listing(&volume, &kept);
    if let Some(reader) = model.inventory.readers.get_mut(&volume) {
        (reader.has_listed, reader.export, reader.failures) =
            (true, report.export, Failures::default());
        reader.omits_live_data = slot.is_some();
        if let Some(task) = &mut reader.task {
            task.last_report_at = model.clock;
        }
    }
}

/// Stops the readers that are no longer needed or do not respond, and forgets the listings of
/// volumes that a member may have changed since they were read.
pub(crate) fn record_pass(model: &mut Model) {
    if model.inventory.readers.is_empty() && volumes_needing_reader(model).is_empty() {
        return;
    }
    for (volume, reader) in &mut model.inventory.readers {
        if reader.omits_live_data
            && model.state.compared_slot_with_reservation(volume).is_none()
        {
            (
                reader.has_listed,
                reader.omits_live_data,
                reader.needed_since,
            ) = (false, false, model.clock);
        }
    }
    let id_of = |(_, volume): (SlotName, &Volume)| volume.id().clone();
    let idle: BTreeSet<ReservationId> = idle::volumes(&model.state).map(id_of).collect();
    let wanted: BTreeSet<ReservationId> = volumes_needing_reader(model)
        .into_iter()
        .map(id_of)
        .collect();

    let (now, readers) = (model.clock, &mut model.inventory.readers);
    for volume in &wanted {
        readers.entry(volume.clone()).or_insert_with(|| Reader {
            needed_since: now,
            ..Reader::default()
        });
    }
    let tasks = readers.iter().filter_map(|(volume, reader)| {
        Some((volume.clone(), reader.task.as_ref()?.last_report_at))
    });
    for (volume, heard_at) in tasks.collect::<Vec<_>>() {
        if now.since(heard_at) >= VOLUME_READ_TIMEOUT {
            stop(model, &volume, Some("its executor does not answer"));
        } else if !wanted.contains(&volume) {
            stop(model, &volume, None);
        }
    }
    model.inventory.readers.retain(|volume, reader| {
        wanted.contains(volume) || idle.contains(volume) && reader.has_listed
    });
}
