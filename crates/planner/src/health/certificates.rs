//! Certificates with which no new client connects, while their members may well take part in Raft.

use etcd_conditions::{Action, Code, Condition, Remedy, Subject, Verdict};
use etcd_launch::SlotName;
use etcd_launch::health::CertificateError;

use crate::health::{answers, clocks, links, quorum};
use crate::model::Model;

/// Whether clients cannot connect to a member because its certificate has expired.
pub(crate) fn has_expired(model: &Model, pod: SlotName) -> bool {
    let seen = model.seen(pod).certificates.as_ref();
    let certificate = seen.and_then(|seen| seen.clients.as_ref());
    // An answer shows that it has been renewed since it was seen.
    certificate.is_some_and(|certificate| {
        certificate.expires < model.to_calendar(model.clock)
            && !clocks::is_in_future_there(model, pod, certificate.expires)
    }) && model.state.slots().get(pod).is_some_and(|slot| slot.runs())
        && answers::current(model, pod).is_none()
}

/// What the executor has found in the pre-issued files.
pub(crate) fn file_error(model: &Model, pod: SlotName) -> Option<&CertificateError> {
    let (_, report) = links::report(model, pod)?;
    report.diagnostics.certificate_error.as_ref()
}

pub(crate) fn fault(model: &Model, pod: SlotName, place: &str) -> Option<Condition> {
    // An answer refutes the executor's finding.
    let (code, cause, remedy) = if let Some(error) = file_error(model, pod)
        && answers::current(model, pod).is_none()
    {
        let (host, [file, key]) = (&model.placement(pod)?.hostname, error.files.clone());
        let cause = format!(
            "new clients cannot connect: on agent {host}, {}",
            error.cause
        );
        let text = format!(
            "Put the right certificate and key into {file} and {key} {place}. No restart is needed"
        );
        (
            Code::CertificateUnusable,
            cause,
            Remedy::new(text, [Action::ReplaceCertificate { file }]),
        )
    } else if has_expired(model, pod) {
        let cause = "its certificate has expired, so clients cannot connect to it".into();
        (Code::CertificateExpired, cause, renewal(model, pod, place))
    } else {
        return None;
    };
    Some(Condition::new(code, pod, cause).with([remedy]))
}

/// Holds if no running voter has a valid certificate.
pub(crate) fn outage(model: &Model) -> Option<Condition> {
    let mut running = quorum::voters(&model.state);
    running.retain(|pod| !model.is_unreachable(*pod) && model.runs(*pod));
    let faults = running
        .iter()
        .map(|pod| fault(model, *pod, "on every agent"));
    let mut outage = faults.collect::<Option<Vec<_>>>()?.into_iter().next()?;
    (outage.subject, outage.impact) = (Subject::Service, Verdict::Down);
    if outage.code == Code::CertificateExpired {
        outage.cause =
            "the members' certificates have expired, so clients cannot connect".into();
    }
    Some(outage)
}

fn renewal(model: &Model, pod: SlotName, place: &str) -> Remedy {
    let launch_config = model.state.slots()[pod].last_launch_config();
    match launch_config
        .and_then(|launch_config| launch_config.tuning.certificate.as_ref())
    {
        Some([file, _key]) => Remedy::new(
            format!(
                "Put a renewed certificate into {file} {place}. No restart is needed"
            ),
            [Action::ReplaceCertificate { file: file.clone() }],
        ),
        None => Remedy::command(
            "Check the clocks of the hosts, and read why it was not renewed:",
            Action::executor_logs(pod),
        ),
    }
}
