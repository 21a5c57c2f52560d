//! Certificates that have expired. A member's executor does not notice that, since it
//! does not verify the certificate of its own etcd.

use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Verdict};
use etcd_launch::PodIndex;

use crate::health::{clocks, quorum};
use crate::model::Model;

/// Whether clients cannot connect to a member because its certificate has expired.
pub(crate) fn has_expired(model: &Model, pod: PodIndex) -> bool {
    let seen = model.seen(pod).certificates.as_ref();
    let certificate = seen.and_then(|seen| seen.clients.as_ref());
    // An answer shows that it has been renewed since it was seen.
    certificate.is_some_and(|certificate| {
        certificate.expires < model.to_calendar(model.clock)
            && !clocks::is_in_future_there(model, pod, certificate.expires)
    }) && model.record.seats.get(pod).is_some_and(|seat| seat.runs())
        && quorum::fresh_answer(model, pod).is_none()
}

pub(crate) fn expired(model: &Model, pod: PodIndex) -> Condition {
    let cause = "its certificate has expired, so clients cannot connect to it";
    Condition::new(Code::CertificateExpired, pod, cause).with([renewal(
        model,
        pod,
        "on its agent",
    )])
}

/// Holds if no running voter has a valid certificate.
pub(crate) fn outage(model: &Model) -> Option<Condition> {
    let mut running = quorum::voters(&model.record);
    running.retain(|pod| {
        let is_lost = model.is_unreachable(*pod);
        !is_lost && model.record.seats[*pod].runs()
    });
    let first = *running.first()?;
    running.iter().all(|pod| has_expired(model, *pod)).then(|| {
        let cause = "the members' certificates have expired, so clients cannot connect";
        let mut condition = Condition::of_service(Code::CertificateExpired, cause);
        condition.impact = Verdict::Down;
        condition.with([renewal(model, first, "on every agent")])
    })
}

fn renewal(model: &Model, pod: PodIndex, place: &str) -> Remedy {
    let recipe = model.record.seats[pod].launched_recipe();
    match recipe.and_then(|recipe| recipe.tuning.certificate.as_ref()) {
        Some([file, _key]) => Remedy::new(
            format!(
                "Put a renewed certificate into {file} {place}. No restart is needed"
            ),
            [Action::ReplaceCertificate { file: file.clone() }],
        ),
        None => Remedy::command(
            "Check the clocks of the hosts, and read why it was not renewed:",
            Action::ShowLogs {
                pod: Pod(pod),
                executor: true,
            },
        ),
    }
}
