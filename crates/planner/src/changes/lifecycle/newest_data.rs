//! Finds the volumes with the newest data, if the record and the quorum are both lost.
//!
//! In the middle of a restore or a reseed, some volumes have the data of the old cluster, and some that
//! of the new one. Each could be enough for a quorum. So no etcd starts at first, and executors tell
//! what is on the volumes. The members of the newest cluster that can have a quorum start. The others
//! stay stopped until its quorum says who belongs to it ([`super::adoption::learn_members`]).

use etcd_conditions::{Action, Code, Condition, Pod, Precondition, Remedy};
use std::time::Duration;

use etcd_launch::{ClusterId, Phase, PodIndex};

use super::third_volumes;
use super::transition::{self, Input};
use crate::floor::stopping;
use crate::health::quorum;
use crate::model::observed::TaskState;
use crate::model::record::{
    Holds, Initiator, Paused, Record, Seat, StopCause, VolumeFault,
};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;
use crate::words::WaitingReason;

/// A majority of the volumes is enough after this time. The hosts of the others may be lost.
pub(super) const ALL_WITHIN: Duration = Duration::from_secs(60);

/// The pause of a pod whose volume is compared.
pub(crate) fn pause(since: Timestamp) -> Option<Paused> {
    let by = Initiator::VolumeComparison.as_str().to_owned();
    Some(Paused { by, since })
}

/// Whether only the search itself can end the pause.
pub(crate) fn is_compared(seat: &Seat) -> bool {
    seat.is_paused_by(Initiator::VolumeComparison)
}

/// Why a pod is paused, if it is.
pub(crate) fn why_paused(seat: &Seat) -> Option<WaitingReason> {
    let by = seat.wish.paused.as_ref()?.by.clone();
    Some(match is_compared(seat) {
        true => waits!(
            ComparingVolumes,
            "finding out which volumes have the newest data. The members with it \
             start first"
        ),
        false => paused(seat, &by).into(),
    })
}

/// An operator's pause. A leaving member's task has the same name, so only the ID is safe.
pub(crate) fn paused(seat: &Seat, by: &str) -> Condition {
    let enter = seat.running().filter(|launch| launch.paused).map(|launch| {
        let command = format!("dcos task exec -it {} bash", launch.task_id.0);
        Remedy::command("Enter it with", Action::Shell { command })
    });
    let resume = Action::ResumePod {
        pod: Pod(seat.name()),
    };
    let resume = Remedy::command("When your work in the pod is done, run", resume)
        .only_if(Precondition::WorkDone);
    let cause = format!("{by} has paused the pod, and etcd does not run");
    Condition::new(Code::Paused, seat.name(), cause)
        .with(enter)
        .with([resume])
}

/// Volumes without data are not waited for, and neither are hosts that are gone for good.
pub(super) fn may_have_data(record: &Record, seat: &Seat) -> bool {
    let fault = seat
        .placement
        .as_ref()
        .and_then(|place| record.volume_faults.get(&place.reservation_id));
    fault != Some(&VolumeFault::Missing)
        && seat.membership.enrolled().is_some()
        && !seat.notes().host_gone
}

/// Lets the members of the newest cluster start.
pub(crate) fn choose(draft: &mut Draft<'_>) {
    let making_way = third_volumes::take_turns(draft);
    let pods = draft.seat_names().into_iter();
    let pods = pods.filter(|index| is_compared(draft.seat(*index)));
    let (compared, empty): (Vec<PodIndex>, Vec<PodIndex>) =
        pods.partition(|index| may_have_data(&draft.record, draft.seat(*index)));
    let unknown = draft.record.is_cluster_unknown();
    let Some(since) = draft.record.adopted.filter(|_| unknown) else {
        for index in compared.into_iter().chain(empty) {
            draft.seat_mut(index).wish.paused = None;
        }
        return;
    };
    let told: Vec<(PodIndex, Holds)> = compared
        .iter()
        .filter_map(|index| Some((*index, found(draft, *index)?)))
        .collect();
    ask_again(draft, &compared);
    let chosen = match transition::selected_cluster(&draft.record) {
        Some(cluster_id) => cluster_id,
        None => {
            let wanted = usize::from(draft.model.target.members);
            let thirds = || third_volumes::all(&draft.record);
            let last_turn = thirds().map(|it| it.since).fold(since, Timestamp::max);
            let until = last_turn.plus(ALL_WITHIN);
            let of_thirds = thirds().filter_map(|it| it.placement.notes.holds);
            let all: Vec<Holds> = told.iter().map(|it| it.1).chain(of_thirds).collect();
            let is_enough = all.len() == compared.len() + thirds().count()
                || all.len() + empty.len() >= quorum::majority(wanted)
                    && draft.now() >= until;
            let Some(newest) = newest(&all, wanted) else {
                return;
            };
            if !is_enough || !making_way.is_empty() {
                draft.wake_at(until.max(draft.now().plus(Duration::from_secs(1))));
                return;
            }
            newest
        }
    };
    let staying = told.iter().filter(|(index, _)| !making_way.contains(index));
    for (index, _) in staying.filter(|(_, it)| it.cluster_id == chosen) {
        draft.seat_mut(*index).wish.paused = None;
        stopping::stop_at_once(draft, *index, StopCause::Pause);
    }
    transition::apply(&mut draft.record, Input::Select(chosen));
}

/// The newest cluster whose volumes are enough for a quorum. If there is none, the newest one.
fn newest(told: &[Holds], usual_members: usize) -> Option<ClusterId> {
    let all = || told.iter();
    let last_start = |found: &&Holds| found.started_ms;
    let can_serve = |found: &&Holds| {
        let own = || all().filter(|it| it.cluster_id == found.cluster_id);
        let members = own().max_by_key(last_start).and_then(|it| it.members);
        // One of an even number was leaving.
        let members = members.unwrap_or(usual_members).saturating_sub(1) | 1;
        own().count() >= quorum::majority(members)
    };
    let newest = all().filter(can_serve).max_by_key(last_start);
    let newest = newest.or_else(|| all().max_by_key(last_start));
    newest.map(|found| found.cluster_id)
}

/// What is on a seat's volume, if an executor has told it.
pub(super) fn found(draft: &Draft<'_>, index: PodIndex) -> Option<Holds> {
    if let Some(noted) = draft.seat(index).notes().holds {
        return Some(noted);
    }
    let report = draft.model.task(index)?.report.as_ref()?;
    match report.phase {
        Phase::Holds {
            cluster_id,
            started_ms,
            members,
            ..
        } => Some(Holds {
            cluster_id,
            started_ms,
            members,
        }),
        _ => None,
    }
}

/// Stops an etcd that was just started. Mesos repeats statuses to a new scheduler without what
/// executors have told, so these are asked again, too. New options may name an executor that can
/// tell. Nothing else of them counts before the members serve again.
fn ask_again(draft: &mut Draft<'_>, compared: &[PodIndex]) {
    let executor = &draft.model.target.program.executor;
    for index in compared {
        let recipe = draft.seat_mut(*index).wish.recipe.as_mut();
        let used = recipe.map(|recipe| &mut recipe.program.executor);
        let has_other = used.is_some_and(|used| {
            let differs = used != executor;
            used.clone_from(executor);
            differs
        });
        let task = draft.model.task(*index);
        let is_silent =
            task.is_some_and(|it| it.state == TaskState::Running && it.report.is_none());
        let running = draft.seat(*index).running();
        if running.is_some_and(|launch| is_silent || has_other || !launch.paused) {
            stopping::stop_at_once(draft, *index, StopCause::Pause);
        }
    }
}
