//! The checks of the scheduler itself, and of its standbys.

use etcd_conditions::{Action, Code, Condition, Remedy, Severity};

use super::{Facts, risk};
use crate::adapters::store::this_scheduler;

pub(super) fn authorities(facts: &Facts<'_>) -> Vec<Condition> {
    let failures = facts.scheduler.ca_failure.iter();
    failures
        .map(|why| {
            let cause = format!("The scheduler cannot use its CAs: {why}. No member can start or renew its certificates");
            let remedy = facts.options.scheduler.ca_key_file.as_ref().map(|_| {
                Remedy::command("Put the right key into scheduler.ca_key_file. To use another file, run", facts.set_at_start(&[("scheduler.ca_key_file", "KEY_FILE")]))
            });
            Condition::of_service(Code::CaUnusable, cause).with(remedy)
        })
        .collect()
}

pub(super) fn access(facts: &Facts<'_>) -> Vec<Condition> {
    let options = &facts.options.scheduler;
    let is_exposed = !options.listen.ip().is_loopback() || options.insecure_api;
    let severity = if is_exposed {
        Severity::Serious
    } else {
        Severity::Warning
    };
    let mut conditions = Vec::new();
    if facts.scheduler.is_api_open {
        let fix = if facts.scheduler.is_on_dcos {
            ("scheduler.insecure_api", "false")
        } else {
            ("scheduler.token_file", "TOKEN_FILE")
        };
        let cause = "Anyone who reaches the scheduler's API can read and delete all data";
        conditions.push(
            risk(Code::OpenApi, cause, facts.set_at_start(&[fix]))
                .with_severity(severity),
        );
    }
    // On DC/OS, Admin Router terminates TLS.
    if options.tls_certificate.is_none() && !facts.scheduler.is_on_dcos {
        let cause = "The API has no TLS, so tokens and backups travel in plaintext";
        let fix = [
            ("scheduler.tls_certificate", "CERTIFICATE_FILE"),
            ("scheduler.tls_key", "KEY_FILE"),
        ];
        conditions.push(
            risk(Code::NoApiTls, cause, facts.set_at_start(&fix)).with_severity(severity),
        );
    }
    if facts.scheduler.is_state_world_writable {
        let (step, placeholder) = if facts.scheduler.is_on_dcos {
            (
                "Put USER:PASSWORD behind a URL, or into a secret, whose place is secret:PATH",
                "CREDENTIALS_URL",
            )
        } else {
            (
                "Give all schedulers the same credentials, the standbys first",
                "CREDENTIALS",
            )
        };
        let cause = format!(
            "Anyone who reaches ZooKeeper can change the scheduler's state. {step}"
        );
        let fix = facts.set_at_start(&[("scheduler.zookeeper_credentials", placeholder)]);
        conditions.push(risk(Code::OpenState, cause, fix));
    }
    let users = Vec::from_iter(facts.scheduler.other_state_users.iter().cloned());
    if !users.is_empty() {
        let cause = format!(
            "Other ZooKeeper users have rights on the scheduler's state: {}",
            users.join(", ")
        );
        let remedy = Remedy::manual(
            "Remove those that you do not need with `setAcl` in ZooKeeper's CLI",
        );
        conditions.push(Condition::of_service(Code::SharedState, cause).with([remedy]));
    }
    conditions
}

fn on_its_host(code: Code, cause: String, step: &str) -> Condition {
    let restart = Action::Shell {
        command: "systemctl restart etcd-mesos".to_owned(),
    };
    Condition::of_service(code, cause)
        .with([Remedy::manual(step), Remedy::command("There, run", restart)])
}

/// The standbys come first, since the one that takes over applies the files that it has read.
pub(super) fn restarts(facts: &Facts<'_>) -> Vec<Condition> {
    let scheduler = &facts.scheduler;
    let standbys = scheduler.standbys.iter().map(|standby| {
        (
            format!("the standby ({})", standby.status.label()),
            &standby.changed_files,
            "Restart it before the active scheduler",
        )
    });
    let step = if scheduler.standbys.is_empty() {
        "Restart it to apply the change"
    } else {
        "Make the same change on the standbys and restart them. When they are ready, restart this one"
    };
    let all = standbys.chain([(
        format!("{}, which is active,", this_scheduler()),
        &scheduler.changed_here,
        step,
    )]);
    all.filter(|(_, files, _)| !files.is_empty() && !scheduler.is_on_dcos)
        .map(|(name, files, step)| {
            on_its_host(
                Code::RestartNeeded,
                format!("Changed since {name} started: {}", files.join(", ")),
                step,
            )
        })
        .collect()
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn is_newer(version: &str, than: &str) -> bool {
    let numbers = |version: &str| -> Vec<u64> {
        version
            .split('.')
            .map_while(|part| part.parse().ok())
            .collect()
    };
    numbers(version) > numbers(than)
}

pub(super) fn standbys(facts: &Facts<'_>) -> Vec<Condition> {
    let standbys = &facts.scheduler.standbys;
    let mut conditions = Vec::new();
    let mut add =
        |code, cause: String, step: &str| conditions.push(on_its_host(code, cause, step));
    if facts.options.scheduler.standby && standbys.is_empty() {
        let cause = "scheduler.standby is set, but no other scheduler stands by";
        add(
            Code::NoStandby,
            cause.to_owned(),
            "Start one on another host",
        );
    }
    for standby in standbys.iter().map(|report| &report.status) {
        let label = standby.label();
        let mut differences = standby.differences.clone();
        match standby.version.as_deref() {
            None => {
                let cause =
                    format!("The standby ({label}) has not validated its setup yet");
                add(
                    Code::StandbyNotValidated,
                    cause,
                    "If that lasts, check its log and its version",
                );
            }
            Some(VERSION) => {}
            Some(other) => {
                differences.insert(0, format!("the scheduler: {VERSION} => {other}"))
            }
        }

        if !differences.is_empty() {
            let cause = format!(
                "A takeover by the standby ({label}) would change {}",
                differences.join("; ")
            );
            let step = if standby
                .version
                .as_deref()
                .is_some_and(|other| is_newer(other, VERSION))
            {
                format!("Upgrade {} too", this_scheduler())
            } else if facts.scheduler.changed_here.is_empty() {
                "Give it the same options and binaries".to_owned()
            } else {
                format!("To apply that, restart {}", this_scheduler())
            };
            add(Code::StandbyDiffers, cause, &step);
        }
    }
    conditions
}

pub(super) fn standby_files(facts: &Facts<'_>) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for report in &facts.scheduler.standbys {
        let (label, problems) = (report.status.label(), &report.status.problems);
        if !problems.is_empty() {
            let cause = format!(
                "The standby ({label}) is not ready: {}",
                problems.join("; ")
            );
            let version = report.status.version.as_deref();
            let is_older = version.is_some_and(|it| is_newer(VERSION, it));
            let remedy = if is_older {
                "Upgrade it"
            } else if report.is_store_failing && problems.len() == 1 {
                "If `backup list` fails too, repair the backup store. Otherwise check the standby's backup.credentials and network"
            } else {
                "Give both hosts the right files. Credential files are read again by themselves; other changes need a restart"
            };
            conditions.push(
                Condition::of_service(Code::StandbyNotReady, cause)
                    .with([Remedy::manual(remedy)]),
            );
        }
        if !report.other_secrets.is_empty() {
            let cause = format!(
                "The standby ({label}) has other secrets in {}",
                report.other_secrets.join(", ")
            );
            conditions.push(
                Condition::of_service(Code::SecretsDiffer, cause)
                    .with([Remedy::manual("Copy the right file to the other host")]),
            );
        }
    }
    conditions
}

/// The event loop publishes at least every 5 s, also while it waits for its store.
const PUBLISHED_EXPIRES_AFTER: std::time::Duration = std::time::Duration::from_secs(30);

pub(super) fn stalled(facts: &Facts<'_>) -> Vec<Condition> {
    let published = facts.published;
    // Before its first subscription, the loop may not have begun.
    let is_connected = matches!(
        published.mesos,
        etcd_planner::model::observed::MesosLink::Connected(_)
    );
    if !is_connected || published.taken.elapsed() < PUBLISHED_EXPIRES_AFTER {
        return Vec::new();
    }
    let cause = "the scheduler's event loop hangs, so all else here is outdated";
    let remedy = Remedy::manual("Restart the scheduler. The members keep running");
    vec![Condition::of_service(Code::SchedulerStalled, cause).with([remedy])]
}
