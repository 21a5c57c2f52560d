//! Implements `service.reseed_after`, the only case in which the scheduler abandons a formed
//! cluster without an operator's command.

use std::time::Duration;

use etcd_launch::SlotName;

use super::choice::{self, ChoiceStep};
use super::selection::SelectionUncertainty;
use super::{reseed, switching};
use crate::changes::restore::{validate_reseed, validate_restore_without_saving};
use crate::copies::{self, Access, KnownCopy, Location};
use crate::health::{other_clusters, quorum};
use crate::model::Model;
use crate::model::state::{Initiator, PersistedState, RestoreRequest, Slot, VolumeFault};
use crate::model::time::Timestamp;
use crate::reconcile::draft::Draft;

/// Requests a recovery from the newest remaining data, if `service.reseed_after` allows it. The
/// voters that may still have their data must be too few for a quorum, and the survivor's WAL must
/// not have grown during the configured delay.
pub(super) fn request_if_due(draft: &mut Draft<'_>) {
    let (model, now) = (draft.model, draft.now());
    let Some(delay) = model.target.reseed_after_ms.map(Duration::from_millis) else {
        return;
    };
    let has_delay_passed =
        |since: Option<Timestamp>| since.is_some_and(|since| now >= since.plus(delay));
    // After the cluster was stopped, disks that are mounted late look like lost data. So the policy
    // is suspended until the cluster has had a quorum again.
    if draft.state.cluster().shutdown().is_some() {
        return;
    }
    if quorum_may_return(&draft.state)
        || !has_delay_passed(model.observed.without_quorum_since)
    {
        return;
    }
    if other_clusters::launch_hold(model).is_some() {
        return;
    }
    let ranking = copies::rank(model);
    let choice = choice::choose(model, &model.state, &ranking);
    // Ignore `choice.absent`: by setting this policy, the operator has chosen not to wait for
    // unreachable hosts.
    let (
        ChoiceStep::Recover {
            newest: Some(newest),
            uncertainty: None,
        },
        None | Some(SelectionUncertainty::Minority { .. }),
    ) = (choice.step, choice.adoption_uncertainty)
    else {
        return;
    };
    let surviving_pod = |copy: &KnownCopy| {
        let pod = copy
            .live_data_volume()
            .filter(|volume| !volume.is_retained)?
            .pod;
        let qualifies = copy.access == Access::Readable
            && copy.cluster == newest.cluster
            && has_delay_passed(stable_since(model, pod))
            && validate_reseed(model, pod, &[]).is_ok();
        qualifies.then_some(pod)
    };

    let request = RestoreRequest::new(Initiator::ReseedPolicy, now);
    let mut equally_new_copies = ranking.iter().filter(|copy| {
        *copy == newest
            || newest.volume().is_some() && !ranking.may_be_newer(newest, copy)
    });
    if let Some((pod, copy)) =
        equally_new_copies.find_map(|copy| Some((surviving_pod(copy)?, copy)))
    {
        reseed::record_request(&mut draft.state, pod, Some(copy), request);
    } else if let Location::Backup(id) = &newest.location
        && ranking.iter().any(|copy| surviving_pod(copy).is_some())
        && !has_failed_or_unchecked_restore(&draft.state)
        && validate_restore_without_saving(model, &[]).is_ok()
    {
        let request = RestoreRequest {
            without_saving: true,
            ..request
        };
        switching::request_restore(&mut draft.state, id.clone(), request);
    }
}

/// Whether a majority of the voters may still have their data. Those members may come back with
/// newer writes.
fn quorum_may_return(state: &PersistedState) -> bool {
    let has_data = |slot: &&Slot| {
        slot.votes()
            && !slot.reservation_flags().host_gone
            && state.volume_fault(slot.name()) != Some(VolumeFault::Missing)
    };
    let with_data = state.slots().values().filter(has_data).count();
    with_data >= quorum::majority(quorum::voters(state).len())
}

/// Returns since when a surviving member has been answering without a break. An etcd that was
/// started without a quorum never answers, so this falls back to the time since which its WAL has
/// not grown.
fn stable_since(model: &Model, pod: SlotName) -> Option<Timestamp> {
    let seen = model.seen(pod);
    let with_wal = seen
        .disk_space_report
        .filter(|report| report.log_end.is_some());
    seen.answering_since()
        .or(with_wal.map(|report| report.log_since))
}

/// Whether a restore that this policy requested has failed or is awaiting its check. The policy
/// does not retry after a failure, which an operator has to investigate.
fn has_failed_or_unchecked_restore(state: &PersistedState) -> bool {
    state.restore().is_some_and(|restore| {
        (restore.awaits_check() || restore.has_failed())
            && restore.by == Initiator::ReseedPolicy
    })
}
