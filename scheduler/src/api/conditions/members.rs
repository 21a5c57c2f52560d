//! What the scheduler knows of members beyond the model's conditions.

use std::collections::BTreeSet;

use etcd_admin::{known_data_bugs, update_against_bugs};
use etcd_api::next_step::slow_disk;
use etcd_api::tls::LATE_DAYS;
use etcd_conditions::{Action, Code, Condition, Pod, Remedy, Severity};
use etcd_config::extra_flags::hazards;
use etcd_launch::EtcdVersion;
use etcd_planner::health::quorum;

use super::{Facts, risk};
use crate::api::alarms;

pub(super) fn alarms(facts: &Facts<'_>) -> Vec<Condition> {
    let warnings = alarms::warnings(facts.published).into_iter();
    warnings
        .map(|warning| Condition::of_service(Code::Alarm, warning))
        .collect()
}

/// Disks explain an outage if so many take longer than a probe waits that the other members have no quorum.
pub(super) fn explain_outage(facts: &Facts<'_>, conditions: &mut [Condition]) {
    const STALLED_MS: u64 = 1000;
    let mut stalled = slow_disks(facts);
    stalled.retain(|disk| {
        facts
            .scheduler
            .slow_disks
            .iter()
            .any(|(pod, fsync_ms)| disk.pod() == Some(*pod) && *fsync_ms >= STALLED_MS)
    });
    let voters = quorum::voter_count(&facts.published.state);
    let costs_quorum = stalled.len() + quorum::majority(voters) > voters;
    for outage in conditions {
        if let Some(disk) = stalled.first().filter(|_| costs_quorum)
            && [Code::ShutOut, Code::NoQuorum, Code::ClientCheckFailed]
                .contains(&outage.code)
        {
            outage.cause = format!("{}. {}", outage.cause, disk.cause);
            outage.remedies.splice(..0, disk.remedies.clone());
        }
    }
}

pub(super) fn slow_disks(facts: &Facts<'_>) -> Vec<Condition> {
    let slots = facts.published.state.slots();
    let slow = facts.scheduler.slow_disks.iter();
    slow.filter_map(|(pod, fsync_ms)| {
        Some(slow_disk(
            Pod(*pod),
            &slots.get(*pod)?.placement()?.hostname.0,
            *fsync_ms,
        ))
    })
    .collect()
}

pub(super) fn certificates(facts: &Facts<'_>) -> Vec<Condition> {
    let published = facts.published;
    let late = published
        .days_left()
        .filter(|(_, _, days)| *days < LATE_DAYS);
    late.filter_map(|(pod, port, days)| {
        let is_for_clients = port == "clients";
        let is_reported = published.conditions.iter().any(|condition| {
            condition.code == Code::CertificateExpired
                && condition.pod().is_none_or(|expired| expired == pod)
        });
        let seen = &published.certificates[&pod];
        let certificate = if is_for_clients {
            &seen.clients
        } else {
            &seen.peers
        };
        let state = if certificate.as_ref()?.expires < published.at {
            "has expired".to_owned()
        } else {
            format!("expires in {days} days")
        };
        let remedy = match &published.target.tuning.certificate {
            Some([file, _key]) if is_for_clients => Remedy::command(
                "Replace it on the agent:",
                Action::ReplaceCertificate { file: file.clone() },
            ),
            _ => Remedy::command(
                "See `tls status`, or run",
                Action::RestartPod { pod: Pod(pod) },
            ),
        };
        let cause =
            format!("{pod} has not renewed its certificate for {port}, which {state}");
        (!(is_for_clients && is_reported))
            .then(|| Condition::new(Code::CertificateExpires, pod, cause).with([remedy]))
    })
    .collect()
}

pub(super) fn etcd_bugs(facts: &Facts<'_>) -> Vec<Condition> {
    let answers = facts
        .published
        .probes
        .values()
        .filter_map(|probe| probe.answer.as_ref().ok());
    let versions: BTreeSet<_> = answers
        .filter_map(|answer| EtcdVersion::parse(&answer.version))
        .collect();
    versions.into_iter().filter_map(bugs_of).collect()
}

fn bugs_of(version: EtcdVersion) -> Option<Condition> {
    let bugs = known_data_bugs(version);
    let (cause, them) = match bugs.len() {
        0 => return None,
        1 => (format!("etcd {version} has 1 known bug"), "it"),
        count => (format!("etcd {version} has {count} known bugs"), "them"),
    };
    let mut details: Vec<String> = bugs
        .iter()
        .map(|bug| format!("etcd {version} has a known data bug: {bug}"))
        .collect();
    let mut condition = match update_against_bugs(version) {
        None => {
            Condition::of_service(Code::EtcdBugs, cause).with_severity(Severity::Info)
        }
        Some(fixed) => {
            let (fixes, left) = match known_data_bugs(fixed).len() {
                0 => (them.to_owned(), "none".to_owned()),
                left => (format!("all but {left}"), format!("only {left}")),
            };
            details.push(format!(
                "etcd {version} should be updated: etcd {fixed} has {left} of these bugs"
            ));
            // An upgrade changes the minor version by one step.
            let (severity, next) = match fixed.minor - version.minor {
                0 => (Severity::Serious, fixed.to_string()),
                1 => (Severity::Warning, fixed.to_string()),
                _ => (
                    Severity::Warning,
                    format!("{}.{}.NEWEST_PATCH", version.major, version.minor + 1),
                ),
            };
            let upgrade = Action::set(&[
                ("etcd.version", &next),
                ("etcd.uri", "ARCHIVE_URL"),
                ("etcd.sha256", "SHA256"),
            ]);
            risk(
                Code::EtcdBugs,
                format!("{cause}; etcd {fixed} fixes {fixes}"),
                upgrade,
            )
            .with_severity(severity)
        }
    };
    condition.details = details;
    Some(condition)
}

pub(super) fn debug_flags(facts: &Facts<'_>) -> Vec<Condition> {
    let flags =
        etcd_config::extra_flags::parse(&facts.published.target.tuning.extra_flags);
    let others: Vec<String> = flags
        .iter()
        .filter(|flag| flag.disclosure().is_none())
        .map(ToString::to_string)
        .collect();
    let fix = Action::set(&[("etcd.extra_flags", &others.join(","))]);
    flags
        .iter()
        .filter_map(|flag| {
            Some(risk(Code::DebugRequests, flag.disclosure()?, fix.clone()))
        })
        .collect()
}

pub(super) fn unsafe_flags(facts: &Facts<'_>) -> Vec<Condition> {
    let flags = &facts.published.target.tuning.extra_flags;
    let mut safe = flags.clone();
    safe.retain(|flag| hazards(std::slice::from_ref(flag), &[]).is_empty());
    let fix = Action::set(&[("etcd.extra_flags", &safe.join(","))]);
    let hazards = hazards(flags, &[]).into_iter();
    hazards
        .map(|cause| {
            super::risk(Code::UnsafeFlag, format!("The flag {cause}"), fix.clone())
        })
        .collect()
}
