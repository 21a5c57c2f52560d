//! Checks for certificates and CAs that have expired, will expire soon, or cannot be used.

use std::fmt;

use etcd_conditions::{
    Action, Code, Condition, PlanCommand, Pod, Remedy, Subject, Verdict,
};
use etcd_launch::SlotName;

use crate::health::certificates;
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::status::facts::{
    CaOwner, ComponentFacts, ExpiringApiCertificate, ExpiringCa, Expiry, RENEWAL_DAYS,
};

const SECONDS_PER_DAY: u64 = 24 * 3600;

/// Returns the fault of a member whose certificate is unusable or expired, so that no new client
/// can connect. `location` is the phrase that says where to put the files, such as "on every agent".
pub(super) fn fault(model: &Model, pod: SlotName, location: &str) -> Option<Condition> {
    let (code, cause, remedy) = if let Some(error) =
        certificates::unusable_files(model, pod)
    {
        let (host, [file, key]) = (&model.placement(pod)?.hostname, error.files.clone());
        let cause = format!(
            "new clients cannot connect: on agent {host}, {}",
            error.cause
        );
        let text = format!(
            "Put the right certificate and key into {file} and {key} {location}. No restart is needed"
        );
        (
            Code::CertificateUnusable,
            cause,
            Remedy::new(text, [Action::ReplaceCertificate { file }]),
        )
    } else if certificates::has_expired(model, pod) {
        let cause = "its certificate has expired, so clients cannot connect to it".into();
        (
            Code::CertificateExpired,
            cause,
            renewal_remedy(model, pod, location),
        )
    } else {
        return None;
    };
    Some(Condition::new(code, pod, cause).with_remedies([remedy]))
}

/// The fault of a cluster in which no running voter has a usable certificate. `pod` is one of those voters.
pub(super) fn outage(model: &Model, pod: SlotName) -> Option<Condition> {
    let mut outage = fault(model, pod, "on every agent")?;
    (outage.subject, outage.impact) = (Subject::Service, Verdict::Down);
    if outage.code == Code::CertificateExpired {
        outage.cause =
            "the members' certificates have expired, so clients cannot connect".into();
    }
    Some(outage)
}

fn renewal_remedy(model: &Model, pod: SlotName, location: &str) -> Remedy {
    let launch_config = model.state.slots()[pod].last_launch_config();
    match launch_config
        .and_then(|launch_config| launch_config.tuning.certificate.as_ref())
    {
        Some([file, _key]) => Remedy::new(
            format!(
                "Put a renewed certificate into {file} {location}. No restart is needed"
            ),
            [Action::ReplaceCertificate { file: file.clone() }],
        ),
        None => Remedy::command(
            "Check the clocks of the hosts, and read why it was not renewed:",
            Action::executor_logs(pod),
        ),
    }
}

/// Warns of the members' certificates that should have been renewed by now.
pub(super) fn renewal_warnings(model: &Model) -> Vec<Condition> {
    let now = model.to_calendar(model.clock);
    let mut conditions = Vec::new();
    for pod in model.pods() {
        let Some(member_certificates) = &model.seen(pod).certificates else {
            continue;
        };
        let restart = Remedy::command(
            "See `tls status`, or run",
            Action::RestartPod { pod: Pod(pod) },
        );
        let replace = match &model.target.tuning.certificate {
            Some([file, _key]) => Remedy::command(
                "Replace it on the agent:",
                Action::ReplaceCertificate { file: file.clone() },
            ),
            None => restart.clone(),
        };
        // An expired certificate of the client port is skipped here, because it is reported as a
        // fault of its own.
        let client_certificate = match &member_certificates.clients {
            Some(_) if certificates::has_expired(model, pod) => None,
            client_certificate => client_certificate.as_ref(),
        };
        for (port, certificate, remedy) in [
            ("clients", client_certificate, replace),
            ("peers", member_certificates.peers.as_ref(), restart),
        ] {
            let Some(certificate) = certificate else {
                continue;
            };
            let state = match certificate.expires.since(now).as_secs() / SECONDS_PER_DAY {
                _ if certificate.expires < now => "has expired".to_owned(),
                days if days < RENEWAL_DAYS => format!("expires in {days} days"),
                _ => continue,
            };
            let cause = format!(
                "{pod} has not renewed its certificate for {port}, which {state}"
            );
            conditions.push(
                Condition::new(Code::CertificateExpires, pod, cause)
                    .with_remedies([remedy]),
            );
        }
    }
    conditions
}

/// Checks the CAs, and the certificate of the scheduler's API.
pub(super) fn scheduler_conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let certificates = &facts.certificates;
    let mut conditions =
        Vec::from_iter(certificates.expiring_ca.as_ref().map(expiring_ca));
    conditions.extend(
        certificates
            .expiring_api
            .as_ref()
            .map(expiring_api_certificate),
    );
    if let Some(why) = &certificates.ca_failure {
        let cause = format!(
            "The scheduler cannot use its CAs: {why}. No member can start or renew its certificates"
        );
        let remedy = facts.options.scheduler.ca_key_file.is_some().then(|| {
            Remedy::command(
                "Put the right key into scheduler.ca_key_file. To use another file, run",
                facts.startup_options_action(&[("scheduler.ca_key_file", "KEY_FILE")]),
            )
        });
        conditions
            .push(Condition::of_service(Code::CaUnusable, cause).with_remedies(remedy));
    }
    conditions
}

fn expiring_ca(ca: &ExpiringCa) -> Condition {
    let rotate = Action::plan(PlanCommand::Start, PlanName::RotateCa);
    let remedies = match ca.owner {
        CaOwner::Dcos => vec![Remedy::manual("The DC/OS CA needs a new certificate")],
        CaOwner::Operator => vec![
            Remedy::manual(
                "Put a new CA into etcd.tls_ca_certificate and etcd.tls_ca_key",
            ),
            Remedy::command("Then run", rotate),
        ],
        CaOwner::Scheduler => vec![Remedy::command("Run", rotate)],
    };
    Condition::of_service(Code::CaExpires, format!("The {}", ca.expiry))
        .with_remedies(remedies)
}

fn expiring_api_certificate(certificate: &ExpiringApiCertificate) -> Condition {
    let replace = Action::ReplaceCertificate {
        file: certificate.file.clone(),
    };
    let remedy = Remedy::new("Put a new one into scheduler.tls_certificate", [replace]);
    let cause = format!("The {}", certificate.expiry);
    Condition::of_service(Code::ApiCertificateExpires, cause).with_remedies([remedy])
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expiry::Expired { name, at } => {
                write!(f, "certificate {name} has expired ({at})")
            }
            Expiry::Soon { name, days } => {
                write!(f, "certificate {name} expires in {days} days")
            }
        }
    }
}

/// Formats the same warning that `status` shows, for `tls status`.
impl fmt::Display for ExpiringCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        expiring_ca(self).fmt(f)
    }
}

/// Formats the same warning that `status` shows, for `tls status`.
impl fmt::Display for ExpiringApiCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        expiring_api_certificate(self).fmt(f)
    }
}
