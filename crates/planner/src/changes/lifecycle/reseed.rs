//! Finds the copy of the data that `reseed POD` starts from, and records the request.

use std::time::Duration;

use etcd_launch::health::REPORT_INTERVAL;
use etcd_launch::{SlotName, SupersededIdentity};

use super::selection::SelectionUncertainty;
use super::{choice, slots};
use crate::changes::replacement;
use crate::changes::restore::RestoreRefusal;
use crate::changes::restore::staging::StopVerdict;
use crate::copies::{self, KnownCopy, Ranking, idle};
use crate::health::links;
use crate::model::Model;
use crate::model::state::{
    ClusterInput, MemberData, PersistedState, Restore, RestoreRequest,
};
use crate::reconcile::draft::Draft;

/// How long a reseed waits for the source's executor to report whether its etcd has loaded the
/// data.
const LOAD_REPORT_TIMEOUT: Duration = REPORT_INTERVAL.saturating_mul(3);

/// Returns the newest readable copy on any volume of a pod.
///
/// Returns `None` if there is no such copy, and also while the cluster is known and a voter still
/// has its data. The source of a reseed is then the pod's current member, which is validated
/// separately.
pub(crate) fn source<'r>(
    model: &Model,
    ranking: &'r Ranking,
    pod: SlotName,
) -> Option<&'r KnownCopy> {
    if !idle::may_be_recovery_source(model) || !model.state.slots().has(pod) {
        return None;
    }
    ranking.readable().find(|copy| {
        copy.volume().is_some_and(|volume| volume.pod == pod)
            && copy.position.is_some()
            && !copy.is_empty()
    })
}

/// Whether an adoption is in doubt about which cluster is current, so that the running members may
/// belong to a replaced cluster.
pub(crate) fn is_current_cluster_uncertain(model: &Model) -> bool {
    if !model.state.is_adopting() {
        return false;
    }
    match choice::choose(model, &model.state, &copies::rank(model)).adoption_uncertainty {
        // Only one volume is held back here. Once a cluster is selected, its other volumes have
        // started and the choice is made.
        Some(SelectionUncertainty::TaskElsewhere { .. }) => {
            model.state.cluster().selected_for_adoption().is_none()
        }
        doubt => doubt.is_some(),
    }
}

/// Records an operator's request to start a new cluster from the data of a pod.
pub(crate) fn request(model: &mut Model, pod: SlotName, request: RestoreRequest) {
    let ranking = copies::rank(model);
    let copy = source(model, &ranking, pod);
    let Some(identity) = record_request(&mut model.state, pod, copy, request) else {
        return;
    };
    let Some(volume) = copy.and_then(KnownCopy::volume) else {
        return;
    };
    if volume.is_retained {
        slots::assign_reseed_source(model, pod, &volume.reservation);
    }
    // During an adoption this is unnecessary, because stopping the members marks any data in a slot
    // as a former member's.
    if !model.state.is_adopting()
        && let Some(slot) = model.state.slots_mut().get_mut(pod)
    {
        // Mark the source member as superseded, so that the executor sets its data aside, where the
        // reseed looks for it.
        slot.supersede([identity]);
    }
}

/// Records a reseed from `copy`, or from the pod's current member if there is no copy. Returns the
/// identity of the source member, or `None` if the request was not accepted.
pub(super) fn record_request(
    state: &mut PersistedState,
    pod: SlotName,
    copy: Option<&KnownCopy>,
    request: RestoreRequest,
) -> Option<SupersededIdentity> {
    let identity = copy.and_then(KnownCopy::owner).or(state.ids_of(pod))?;
    let slot = state.slots().get(pod)?.id();
    let source = MemberData { slot, identity };
    if !state
        .cluster_mut()
        .apply(ClusterInput::RequestReseed(pod, source, request))
    {
        return None;
    }
    if pod.is_leaving() {
        replacement::cancel(state, pod.current());
    }
    Some(identity)
}

/// Checks a reseed's source one last time before the members stop. Waits for a short time if the
/// source's etcd may not have loaded the data yet, or its executor has not reported to this
/// scheduler yet.
pub(super) fn validate_source(draft: &Draft<'_>, restore: &Restore) -> StopVerdict {
    let (model, state) = (draft.model, &draft.state);
    let Some(MemberData { slot, identity }) = restore.member() else {
        return StopVerdict::MayStop;
    };
    let Some(pod) = state.slots().name_of(slot) else {
        return StopVerdict::MayStop;
    };
    if state.ids_of(pod) != Some(identity) {
        return StopVerdict::MayStop;
    }
    if state.volume_fault(pod).is_some() || links::is_data_deleted(model, pod) {
        return StopVerdict::Fail(RestoreRefusal::DataUnusable(pod).to_string());
    }

    let report = links::health_report(model, pod);
    let is_loaded = report.is_some_and(|(_, report)| !report.links.outgoing.is_empty());
    let launched = state.slots()[pod].running().map(|launch| launch.issued);
    let since = launched.max(model.session().map(|session| session.since));
    let is_within_timeout =
        since.is_some_and(|since| draft.now().since(since) < LOAD_REPORT_TIMEOUT);
    if is_within_timeout && !is_loaded {
        StopVerdict::Wait
    } else {
        StopVerdict::MayStop
    }
}
