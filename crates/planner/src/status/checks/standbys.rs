//! Checks whether a standby scheduler could take over, and whether any scheduler needs a restart.

use etcd_conditions::{Action, Code, Condition, Remedy};

use crate::status::facts::ComponentFacts;

pub(super) fn conditions(facts: &ComponentFacts) -> Vec<Condition> {
    [
        needed_restarts(facts),
        standby_readiness_conditions(facts),
        takeover_conditions(facts),
    ]
    .concat()
}

fn restart_condition(code: Code, cause: String, instruction: &str) -> Condition {
    let restart = Action::Shell {
        command: "systemctl restart etcd-mesos".to_owned(),
    };
    Condition::of_service(code, cause).with_remedies([
        Remedy::manual(instruction),
        Remedy::command("There, run", restart),
    ])
}

/// Reports the schedulers whose options file or binary has changed since they started. Standbys are
/// listed, and should be restarted, first, because the standby that takes over applies the files
/// that it read at its start.
fn needed_restarts(facts: &ComponentFacts) -> Vec<Condition> {
    let standbys = facts.standbys.iter().map(|standby| {
        (
            format!("the standby ({})", standby.label),
            &standby.changed_files,
            "Restart it before the active scheduler",
        )
    });
    let instruction = if facts.standbys.is_empty() {
        "Restart it to apply the change"
    } else {
        "Make the same change on the standbys and restart them. When they are ready, restart this one"
    };
    let schedulers = standbys.chain([(
        format!("{}, which is active,", facts.process.name),
        &facts.process.changed_files,
        instruction,
    )]);
    schedulers
        .filter(|(_, files, _)| !files.is_empty() && !facts.process.is_on_dcos)
        .map(|(name, files, instruction)| {
            restart_condition(
                Code::RestartNeeded,
                format!("Changed since {name} started: {}", files.join(", ")),
                instruction,
            )
        })
        .collect()
}

fn is_newer(version: &str, than: &str) -> bool {
    let numbers = |version: &str| -> Vec<u64> {
        version
            .split('.')
            .map_while(|part| part.parse().ok())
            .collect()
    };
    numbers(version) > numbers(than)
}

fn takeover_conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let (standbys, own_version) = (&facts.standbys, facts.process.version);
    let mut conditions = Vec::new();
    let mut add = |code, cause: String, instruction: &str| {
        conditions.push(restart_condition(code, cause, instruction))
    };
    if facts.options.scheduler.standby && standbys.is_empty() {
        let cause = "scheduler.standby is set, but no other scheduler stands by";
        add(
            Code::NoStandby,
            cause.to_owned(),
            "Start one on another host",
        );
    }
    for standby in standbys {
        let label = &standby.label;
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
            Some(same) if same == own_version => {}
            Some(other) => {
                differences.insert(0, format!("the scheduler: {own_version} => {other}"))
            }
        }

        if !differences.is_empty() {
            let cause = format!(
                "A takeover by the standby ({label}) would change {}",
                differences.join("; ")
            );
            let instruction = if standby
                .version
                .as_deref()
                .is_some_and(|other| is_newer(other, own_version))
            {
                format!("Upgrade {} too", facts.process.name)
            } else if facts.process.changed_files.is_empty() {
                "Give it the same options and binaries".to_owned()
            } else {
                format!("To apply that, restart {}", facts.process.name)
            };
            add(Code::StandbyDiffers, cause, &instruction);
        }
    }
    conditions
}

fn standby_readiness_conditions(facts: &ComponentFacts) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for report in &facts.standbys {
        let (label, problems) = (&report.label, &report.problems);
        if !problems.is_empty() {
            let cause = format!(
                "The standby ({label}) is not ready: {}",
                problems.join("; ")
            );
            let version = report.version.as_deref();
            let is_older = version.is_some_and(|it| is_newer(facts.process.version, it));
            let remedy = if is_older {
                "Upgrade it"
            } else if report.is_store_failing && problems.len() == 1 {
                "If `backup list` fails too, repair the backup store. Otherwise check the standby's backup.credentials and network"
            } else {
                "Give both hosts the right files. Credential files are read again by themselves; other changes need a restart"
            };
            conditions.push(
                Condition::of_service(Code::StandbyNotReady, cause)
                    .with_remedies([Remedy::manual(remedy)]),
            );
        }
        if !report.differing_secrets.is_empty() {
            let cause = format!(
                "The standby ({label}) has other secrets in {}",
                report.differing_secrets.join(", ")
            );
            conditions.push(
                Condition::of_service(Code::SecretsDiffer, cause).with_remedies([
                    Remedy::manual("Copy the right file to the other host"),
                ]),
            );
        }
    }
    conditions
}
