//! Detects expired or unusable certificates that keep new clients from connecting to a member, even
//! though the member may still take part in Raft.

use etcd_launch::SlotName;
use etcd_launch::health::CertificateError;

use crate::health::{answers, clocks, links, quorum};
use crate::model::Model;

/// Whether clients cannot connect to a member because its certificate has expired.
pub(crate) fn has_expired(model: &Model, pod: SlotName) -> bool {
    let seen = model.seen(pod).certificates.as_ref();
    let certificate = seen.and_then(|seen| seen.clients.as_ref());
    // If the member responds to probes, its certificate must have been renewed since the scheduler
    // last saw it.
    certificate.is_some_and(|certificate| {
        certificate.expires < model.to_calendar(model.clock)
            && !clocks::is_in_future_on_host(model, pod, certificate.expires)
    }) && model.state.slots().get(pod).is_some_and(|slot| slot.runs())
        && answers::current(model, pod).is_none()
}

/// Returns the error that the pod's executor has found in the pre-issued certificate files, if any.
pub(crate) fn file_error(model: &Model, pod: SlotName) -> Option<&CertificateError> {
    let (_, report) = links::health_report(model, pod)?;
    report.diagnostics.certificate_error.as_ref()
}

/// Returns the error that the pod's executor has found in the pre-issued certificate files, unless
/// the member responds to probes, which shows that its certificate works.
pub(crate) fn unusable_files(model: &Model, pod: SlotName) -> Option<&CertificateError> {
    if answers::current(model, pod).is_some() {
        return None;
    }
    file_error(model, pod)
}

/// Returns the first running voter if every running voter has an expired or unusable certificate,
/// so that clients can connect to none of them.
pub(crate) fn first_voter_if_all_unusable(model: &Model) -> Option<SlotName> {
    let mut running = quorum::voters(&model.state);
    running.retain(|pod| !model.is_unreachable(*pod) && model.runs(*pod));
    let is_rejected = |pod: &SlotName| {
        unusable_files(model, *pod).is_some() || has_expired(model, *pod)
    };
    if !running.iter().all(is_rejected) {
        return None;
    }
    running.first().copied()
}
