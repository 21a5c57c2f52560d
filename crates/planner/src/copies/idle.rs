//! Finds idle volumes, which may hold data but have no running member, and decides when reader
//! tasks have to inspect them.

use std::time::Duration;

use etcd_launch::SlotName;

use crate::health::quorum_loss;
use crate::model::Model;
use crate::model::state::{
    DataCopy, Lifecycle, PersistedState, Slot, SwitchStep, Volume,
};

/// How long the cluster must lack a quorum before readers are launched. An election or a scheduler
/// restart takes less time, and should not cause any reader task.
const MIN_OUTAGE_FOR_READERS: Duration = Duration::from_secs(10);

/// Returns the volumes whose contents only a reader task can report, each with its pod: volumes in
/// a slot that has no running member, and volumes that pods have left.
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
    let has_lost_member =
        slot.reservation_flags().was_used && slot.membership().enrolled().is_none();
    (has_lost_member || slot.is_being_compared()) && !slot.runs()
}

/// Whether the next cluster may have to start from an idle volume, because no current voter has the
/// data.
pub(crate) fn may_be_recovery_source(model: &Model) -> bool {
    let state = &model.state;
    match state.lifecycle() {
        _ if state.uninstall().is_some() => false,
        Lifecycle::Adopting | Lifecycle::AwaitingSource(SwitchStep::Stopped) => true,
        Lifecycle::Running => quorum_loss::voters_with_data(state).is_empty(),
        _ => false,
    }
}

/// Returns how long the current cluster has been without a quorum, or `None` if it has one. During
/// an outage, `status` may advise a recovery.
///
/// If the persisted state is out of date, it is wrong about which volumes have the newest writes,
/// and nothing reveals that. So the idle volumes are read before any recovery, even if a voter
/// still has its data.
fn outage_duration(model: &Model) -> Option<Duration> {
    let state = &model.state;
    let is_running = matches!(state.lifecycle(), Lifecycle::Running | Lifecycle::Joining);
    if !is_running || state.uninstall().is_some() {
        return None;
    }
    let since = model.observed.without_quorum_since?;
    Some(model.clock.since(since))
}

/// Whether a known cluster has been without a quorum for longer than an election takes.
pub(crate) fn is_outage_lasting(model: &Model) -> bool {
    outage_duration(model).is_some_and(|outage| outage >= MIN_OUTAGE_FOR_READERS)
}

/// Whether the ranking of copies is incomplete until the idle volumes have been read.
pub(crate) fn must_be_read(model: &Model) -> bool {
    may_be_recovery_source(model) || outage_duration(model).is_some()
}

/// Whether readers are launched on the idle volumes now.
pub(crate) fn need_readers(model: &Model) -> bool {
    may_be_recovery_source(model) || is_outage_lasting(model)
}

/// Whether, during an outage, Mesos lists volumes of this service that the persisted state does not
/// have. If the outage lasts, these become retained volumes and are read.
pub(crate) fn has_untracked_volumes(model: &Model) -> bool {
    model.inventory.has_unknown_volumes && outage_duration(model).is_some()
}
