//! The volumes that may have data and no member, and when a reader is needed for them.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::state::{
    DataCopy, Lifecycle, PersistedState, Slot, SwitchStep, Volume,
};

/// An election or a restart of the scheduler has ended after this time, and should not cause any reader task.
const READ_AFTER_OUTAGE_OF: Duration = Duration::from_secs(10);

/// The volumes whose contents only a reader task can report, each with its pod: those that wait in a member slot for
/// the next cluster, and those that pods have left.
pub(crate) fn volumes(
    state: &PersistedState,
) -> impl Iterator<Item = (SlotName, &Volume)> {
    let in_slots = state.slots().values().filter(|slot| is_idle(slot));
    let in_slots = in_slots.filter_map(|slot| Some((slot.name(), slot.volume()?)));
    let left = state.left_volumes().iter().filter(|volume| {
        let contents = volume.contents();
        !volume.is_given_up()
            || contents.is_being_saved()
            || contents.copies.iter().any(DataCopy::is_unsaved)
    });
    in_slots.chain(left.map(|volume| (volume.pod().slot(), volume)))
}

pub(super) fn is_idle(slot: &Slot) -> bool {
    let has_lost_member = slot.notes().was_used && slot.membership().enrolled().is_none();
    (has_lost_member || slot.is_being_compared()) && !slot.runs()
}

/// Whether the next cluster may have to start from an idle volume, since no voter has its data.
pub(crate) fn are_candidates(model: &Model) -> bool {
    let state = &model.state;
    match state.lifecycle() {
        _ if state.uninstall().is_some() => false,
        Lifecycle::Adopting | Lifecycle::AwaitingSource(SwitchStep::Stopped) => true,
        Lifecycle::Running => quorum_loss::voters_with_data(state).is_empty(),
        _ => false,
    }
}

/// For how long a known cluster has had no quorum. A recovery may be advised then.
///
/// A state that is out of date does not know which volumes have the newest writes, and nothing shows that it is. So the
/// idle ones are read before any recovery, even if a voter has its data.
fn outage(model: &Model) -> Option<Duration> {
    let state = &model.state;
    let is_running = matches!(state.lifecycle(), Lifecycle::Running | Lifecycle::Joining);
    let since = model.observed.without_quorum_since;
    let since = since.filter(|_| is_running && state.uninstall().is_none())?;
    Some(model.clock.since(since))
}

/// Whether a known cluster has been without a quorum for longer than an election takes.
pub(crate) fn is_outage_lasting(model: &Model) -> bool {
    outage(model).is_some_and(|outage| outage >= READ_AFTER_OUTAGE_OF)
}

/// Whether the ranking is incomplete until the idle volumes have been read.
pub(crate) fn are_awaited(model: &Model) -> bool {
    are_candidates(model) || outage(model).is_some()
}

/// Whether readers are launched on the idle volumes now.
pub(crate) fn need_readers(model: &Model) -> bool {
    are_candidates(model) || is_outage_lasting(model)
}

/// Whether Mesos lists volumes of this service that the state lacks, and that will be retained and read if the outage lasts.
pub(crate) fn are_some_unknown(model: &Model) -> bool {
    model.inventory.has_unknown_volumes && outage(model).is_some()
}
