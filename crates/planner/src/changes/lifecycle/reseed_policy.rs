//! `service.reseed_after`: the one case in which the scheduler gives up a formed cluster unasked.

use crate::model::state::RestoreRequest;
use std::time::Duration;

use etcd_launch::SlotName;

use super::selection::{self, Doubt, Selection};
use super::{advice, backup_comparison, reseed, switching};
use crate::changes::restore::{judge_member, judge_unsaved};
use crate::copies::{self, Access, KnownCopy, Location, Ranking, idle};
use crate::health::{other_clusters, quorum};
use crate::model::Model;
use crate::model::state::{Initiator, PersistedState, Slot, VolumeFault};
use crate::model::time::Timestamp;
use crate::turn::draft::Draft;

/// Requests a recovery from the newest remaining data, if `service.reseed_after` allows it. Most members must have
/// permanently lost their data, and the survivor's log must not have grown during that wait.
pub(super) fn request_if_due(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let Some(delay) = model.target.reseed_after_ms.map(Duration::from_millis) else {
        return;
    };
    let is_over =
        |since: Option<Timestamp>| since.is_some_and(|since| now >= since.plus(delay));
    if quorum_may_return(&draft.state) || !is_over(model.observed.without_quorum_since) {
        return;
    }
    if other_clusters::hold(model).is_some() {
        return;
    }
    let ranking = copies::rank(model);
    if model.state.is_adopting() {
        let selection = selection::select(model, &ranking);
        let has_one_choice = matches!(
            selection,
            Selection::Start {
                held_back: None,
                ..
            } | Selection::Doubt(Doubt::Minority { .. })
        );
        if !has_one_choice {
            return;
        }
    }

    let survivor = |copy: &KnownCopy| {
        let pod = copy.in_place().filter(|volume| !volume.is_retained)?.pod;
        let qualifies = copy.access == Access::Readable
            && is_over(standing_since(model, pod))
            && judge_member(model, pod, &[]).is_ok();
        qualifies.then_some(pod)
    };
    let Some((pod, copy)) = ranking
        .iter()
        .find_map(|copy| Some((survivor(copy)?, copy)))
    else {
        return;
    };
    if advice::awaits_end_of_wal(model, &ranking, copy)
        || may_miss_writes(model, &ranking, copy)
        || backup_comparison::validate(model, Some(copy)).is_err()
    {
        return;
    }

    let request = RestoreRequest::new(Initiator::ReseedPolicy, now);
    let mut newer = ranking.iter().take_while(|other| *other != copy);
    let newer_backup = newer.find_map(|other| match &other.location {
        Location::Backup(id) if other.cluster == copy.cluster => Some(id.clone()),
        _ => None,
    });
    match newer_backup {
        None => {
            reseed::record_request(&mut draft.state, pod, Some(copy), request);
        }
        Some(id) if !has_failed(&draft.state) && judge_unsaved(model, &[]).is_ok() => {
            let request = RestoreRequest {
                without_saving: true,
                ..request
            };
            switching::request_restore(&mut draft.state, id, request);
        }
        Some(_) => {}
    }
}

/// Whether a volume without a member has yet to be read, or has newer data of the cluster than the survivor.
fn may_miss_writes(model: &Model, ranking: &Ranking, survivor: &KnownCopy) -> bool {
    let is_retained =
        |copy: &&KnownCopy| copy.volume().is_some_and(|volume| volume.is_retained);
    let is_in_the_way = |copy: &KnownCopy| match copy.access {
        Access::Reading => true,
        Access::Readable => {
            copy.cluster == survivor.cluster
                && ranking.may_be_newer(copy, survivor)
                && !advice::is_spent(model, copy)
        }
        _ => false,
    };
    model.state.known_cluster().is_some()
        && (idle::are_some_unknown(model)
            || ranking.iter().filter(is_retained).any(is_in_the_way))
}

/// Whether a majority may still have its data. Those members may come back with newer writes.
fn quorum_may_return(state: &PersistedState) -> bool {
    let has_data = |slot: &&Slot| {
        slot.votes()
            && !slot.notes().host_gone
            && state.volume_fault(slot.name()) != Some(VolumeFault::Missing)
    };
    let with_data = state.slots().values().filter(has_data).count();
    with_data >= quorum::majority(quorum::voters(state).len())
}

/// An etcd that was started without a quorum never answers, but its WAL shows that it stands still.
fn standing_since(model: &Model, pod: SlotName) -> Option<Timestamp> {
    let seen = model.seen(pod);
    let with_wal = seen.disk_room.filter(|report| report.log_end.is_some());
    seen.answering_since()
        .or(with_wal.map(|report| report.log_since))
}

/// After the policy's own restore has failed, an operator has to look.
fn has_failed(state: &PersistedState) -> bool {
    state.restore().is_some_and(|restore| {
        (restore.awaits_check() || restore.has_failed())
            && restore.by == Initiator::ReseedPolicy
    })
}
