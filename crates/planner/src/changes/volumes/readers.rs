//! Reader tasks: executors that report and export what is on an idle volume, and never start etcd on it.
//!
//! A reader uses the volume's own reservation. It is not in the state, since nothing depends on it: after a restart of
//! the scheduler it is killed like any stray task, and another one is launched if it is still needed.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_launch::volume_jobs::{VolumeReport, VolumeRequest};
use etcd_launch::{
    ClusterId, ClusterStart, ClusterToken, DataHistory, FORMAT, Identity, LaunchSpec,
    LogPosition, MemberId, Phase, PodGeneration, SlotName, TlsStage,
};

use super::export;
use crate::changes::restore::jobs;
use crate::copies::{READ_WITHIN, idle};
use crate::model::Model;
use crate::model::effect::{Effect, LaunchOrder, Operation};
use crate::model::event::{TaskStatus, TaskVerdict};
use crate::model::inventory::{Reader, ReaderTask};
use crate::model::observed::TaskState;
use crate::model::offer::{ExecutorId, Offer, ReservationId, TaskId};
use crate::model::state::{Failures, Holds, Placement, Volume, VolumeFault};
use crate::turn::draft::Draft;

/// A reader has nothing to finish, so it needs no time to stop.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The volumes that need a reader now.
fn wanted(model: &Model) -> Vec<(SlotName, &Volume)> {
    let are_all_wanted = idle::need_readers(model);
    let is_wanted = |(_, volume): &(SlotName, &Volume)| {
        let is_compared = model.state.compared_slot_with(volume.id()).is_some();
        // Until an adoption has chosen, the reader also reports the WAL and the free space for a reseed or a restore.
        is_compared
            || volume.contents().is_being_saved()
            || are_all_wanted && !model.inventory.has_read(volume.id())
    };
    idle::volumes(&model.state).filter(is_wanted).collect()
}

/// The wanted volumes without a task, unless their readers back off.
fn due(model: &Model) -> Vec<(SlotName, &Volume)> {
    let mut volumes = wanted(model);
    volumes.retain(|(_, volume)| {
        let reader = model.inventory.readers.get(volume.id());
        reader.is_none_or(|reader| {
            reader.task.is_none() && reader.failures.retry_at <= Some(model.clock)
        })
    });
    volumes
}

/// Whether a reader waits for the offer of its volume.
pub(crate) fn wants_offers(draft: &Draft<'_>) -> bool {
    !due(draft.model).is_empty()
}

/// Launches the readers whose volumes are offered, and repeats the requests to those that run.
pub(crate) fn advance(draft: &mut Draft<'_>) {
    let model = draft.model;
    for (pod, volume) in due(model) {
        let placement = volume.placement();
        let is_idle = |(_, idle): (SlotName, &Volume)| idle.placement() == placement;
        // This pass may have given the volume to a member.
        if !idle::volumes(&draft.state).any(is_idle)
            || draft.accepts.contains_key(&pod)
            || draft.accept_in_flight(pod)
        {
            continue;
        }
        let offers = draft.untaken_offers();
        if let Some(offer) = offers.iter().find(|offer| has_all(offer, placement)) {
            let order = launch_order(draft, pod, placement);
            draft.accept(pod, offer, vec![Operation::Launch(Box::new(order))]);
        }
    }

    for (volume, reader) in &model.inventory.readers {
        let Some(task) = reader.task.as_ref().filter(|task| task.is_running) else {
            continue;
        };
        let next = task.asked_at.map(|at| at.plus(jobs::ASK_AGAIN));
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

fn has_all(offer: &Offer, placement: &Placement) -> bool {
    let reserved = offer.reserved.get(&placement.reservation_id);
    offer.agent_id == placement.agent_id
        && placement.is_in(offer)
        && reserved
            .is_some_and(|reserved| reserved.resources.covers(&placement.amounts()))
}

/// A paused launch without an identity. Even an executor that knows no readers starts no etcd with it.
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

/// Notes the launches of readers, and the requests to them.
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
            heard_at: now,
            asked_at: None,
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
                task.asked_at = Some(now);
                if request.export.is_some() {
                    // The export sets the data aside and changes it, so no member may start on it again.
                    reader.in_place = None;
                }
                break;
            }
        }
    }
}

/// Takes in the status of a reader's task, and returns whether it is one.
pub(crate) fn record_status(model: &mut Model, status: &TaskStatus) -> bool {
    let Some(volume) = find(model, |task| task.task_id == status.task_id) else {
        return false;
    };
    let slot = model.state.compared_slot_with(&volume);
    let report = status.report.as_ref();
    match (status.verdict, report.map(|report| &report.phase)) {
        (TaskVerdict::Alive(TaskState::Running), Some(phase)) => {
            if let Some(reader) = model.inventory.readers.get_mut(&volume)
                && let Some(task) = reader.task.as_mut().filter(|task| !task.is_running)
            {
                task.is_running = true;
                let in_place = member_in_place(phase);
                reader.has_listed &= reader.in_place == in_place;
                reader.in_place = in_place;
                reader.last_pod = match phase {
                    Phase::Holds { last_pod, .. } => *last_pod,
                    _ => None,
                };
            }
        }
        (TaskVerdict::Alive(state), _) if !state.is_out_of_reach() => {}
        (TaskVerdict::Alive(_) | TaskVerdict::Over(_), phase) => {
            if let (Some(slot), Some(Phase::Refused(refusal))) = (slot, phase)
                && let Some(fault) =
                    VolumeFault::of(refusal, report.and_then(|report| report.fault))
            {
                model.state.set_volume_fault(slot, Some(fault));
            }
            // A task that returns is then a stray one.
            forget_task(model, &volume, Some(&status.words));
        }
    }
    true
}

/// The volume whose reader has this task.
fn find(model: &Model, is_task: impl Fn(&ReaderTask) -> bool) -> Option<ReservationId> {
    let mut readers = model.inventory.readers.iter();
    let (volume, _) =
        readers.find(|(_, reader)| reader.task.as_ref().is_some_and(&is_task))?;
    Some(volume.clone())
}

/// The slot on whose volume this reader runs for an adoption.
pub(crate) fn slot_of(
    model: &Model,
    pod: SlotName,
    generation: PodGeneration,
) -> Option<SlotName> {
    let volume = find(model, |task| {
        (task.pod, task.generation) == (pod, generation)
    })?;
    model.state.compared_slot_with(&volume)
}

fn forget_task(
    model: &mut Model,
    volume: &ReservationId,
    failure: Option<&str>,
) -> Option<ReaderTask> {
    let reader = model.inventory.readers.get_mut(volume)?;
    let task = reader.task.take()?;
    if let Some(why) = failure {
        reader.failures.note(why, model.clock);
    }
    if let Some(slot) = model
        .state
        .slot_with(volume)
        .filter(|slot| !model.runs(*slot))
    {
        model.see(slot, |seen| seen.disk_room = None);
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

/// `pod restart` has the volume of a slot that an adoption holds back read again at once.
pub(crate) fn read_again(model: &mut Model, slot: SlotName) {
    if let Some(volume) = model.state.reservation_of(slot).cloned() {
        stop(model, &volume, None);
        model.inventory.readers.remove(&volume);
    }
}

/// The member that an executor without an identity has found in its volume's guard file.
fn member_in_place(phase: &Phase) -> Option<(MemberId, Holds)> {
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

/// Takes in what a reader reports of its volume.
pub(crate) fn record_report(model: &mut Model, report: VolumeReport) {
    let sender = find(model, |task| {
        task.is_running && (task.pod, task.generation) == (report.pod, report.generation)
    });
    let (Some(volume), Some(mut kept)) = (sender, report.kept) else {
        return;
    };
    kept.retain(|copy| copy.lacks_wal || copy.log_end != LogPosition::default());
    let in_place = model.inventory.readers[&volume].in_place;
    let slot = model.state.compared_slot_with(&volume);
    if let Some(slot) = slot {
        let is_missing = in_place.is_none() && kept.is_empty();
        model
            .state
            .set_volume_fault(slot, is_missing.then_some(VolumeFault::Missing));
        if is_missing {
            // The disk may only be unmounted, and the next reader looks again.
            return stop(model, &volume, Some("the volume has no data"));
        }
        // The slot's member may yet start on the data in place.
        kept.pop_if(|copy| {
            in_place.is_some_and(|(member, holds)| {
                (copy.owner.cluster_id, copy.owner.member_id)
                    == (holds.cluster_id, member)
            })
        });
    }
    if let Some((_, holds)) = in_place
        && slot.is_none()
        && model.state.cluster().is_unknown()
    {
        // An export sets the guard file aside, and only its time may show that this cluster is the newest.
        model
            .state
            .change_volume(&volume, |row| row.placement_mut().notes.holds = Some(holds));
    }
    model.state.record_listing(&volume, &kept);
    if let Some(reader) = model.inventory.readers.get_mut(&volume) {
        (reader.has_listed, reader.export, reader.failures) =
            (true, report.export, Failures::default());
        reader.omits_in_place = slot.is_some();
        if let Some(task) = &mut reader.task {
            task.heard_at = model.clock;
        }
    }
}

/// Ends the readers that are done or silent, and forgets what a member may have changed since it was read.
pub(crate) fn record_pass(model: &mut Model) {
    if model.inventory.readers.is_empty() && wanted(model).is_empty() {
        return;
    }
    for (volume, reader) in &mut model.inventory.readers {
        if reader.omits_in_place && model.state.compared_slot_with(volume).is_none() {
            (
                reader.has_listed,
                reader.omits_in_place,
                reader.wanted_since,
            ) = (false, false, model.clock);
        }
    }
    let id_of = |(_, volume): (SlotName, &Volume)| volume.id().clone();
    let idle: BTreeSet<ReservationId> = idle::volumes(&model.state).map(id_of).collect();
    let wanted: BTreeSet<ReservationId> = wanted(model).into_iter().map(id_of).collect();

    let (now, readers) = (model.clock, &mut model.inventory.readers);
    for volume in &wanted {
        readers.entry(volume.clone()).or_insert_with(|| Reader {
            wanted_since: now,
            ..Reader::default()
        });
    }
    let tasks = readers.iter().filter_map(|(volume, reader)| {
        Some((volume.clone(), reader.task.as_ref()?.heard_at))
    });
    for (volume, heard_at) in tasks.collect::<Vec<_>>() {
        if now.since(heard_at) >= READ_WITHIN {
            stop(model, &volume, Some("its executor does not answer"));
        } else if !wanted.contains(&volume) {
            stop(model, &volume, None);
        }
    }
    model.inventory.readers.retain(|volume, reader| {
        wanted.contains(volume) || idle.contains(volume) && reader.has_listed
    });
}
