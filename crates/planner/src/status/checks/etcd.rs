//! Checks for known bugs in the members' etcd version, and for unsafe etcd flags.

use etcd_conditions::{Action, Code, Condition, Severity};
use etcd_config::extra_flags::hazards;

use super::fixable_condition;
use crate::model::Model;
use crate::status::facts::{ComponentFacts, EtcdBugs};

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let bugs = facts.etcd_bugs.iter().filter_map(bugs_of);
    bugs.chain(debug_flags(model))
        .chain(unsafe_flags(model))
        .collect()
}

fn bugs_of(known: &EtcdBugs) -> Option<Condition> {
    let EtcdBugs { version, bugs, fix } = known;
    let (cause, them) = match bugs.len() {
        0 => return None,
        1 => (format!("etcd {version} has 1 known bug"), "it"),
        count => (format!("etcd {version} has {count} known bugs"), "them"),
    };
    let mut details: Vec<String> = bugs
        .iter()
        .map(|bug| format!("etcd {version} has a known data bug: {bug}"))
        .collect();
    let mut condition = match *fix {
        None => {
            Condition::of_service(Code::EtcdBugs, cause).with_severity(Severity::Info)
        }
        Some((fixed, left)) => {
            let (fixes, left) = match left {
                0 => (them.to_owned(), "none".to_owned()),
                left => (format!("all but {left}"), format!("only {left}")),
            };
            details.push(format!(
                "etcd {version} should be updated: etcd {fixed} has {left} of these bugs"
            ));
            // An upgrade can advance only one minor version, so a more distant fix is advised via
            // the next minor version.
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
            fixable_condition(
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

fn debug_flags(model: &Model) -> Vec<Condition> {
    let flags = etcd_config::extra_flags::parse(&model.target.tuning.extra_flags);
    let others: Vec<String> = flags
        .iter()
        .filter(|flag| flag.exposure_warning().is_none())
        .map(ToString::to_string)
        .collect();
    let fix = Action::set(&[("etcd.extra_flags", &others.join(","))]);
    flags
        .iter()
        .filter_map(|flag| {
            Some(fixable_condition(
                Code::DebugRequests,
                flag.exposure_warning()?,
                fix.clone(),
            ))
        })
        .collect()
}

fn unsafe_flags(model: &Model) -> Vec<Condition> {
    let flags = &model.target.tuning.extra_flags;
    let mut safe = flags.clone();
    safe.retain(|flag| hazards(std::slice::from_ref(flag), &[]).is_empty());
    let fix = Action::set(&[("etcd.extra_flags", &safe.join(","))]);
    let hazards = hazards(flags, &[]).into_iter();
    hazards
        .map(|cause| {
            fixable_condition(Code::UnsafeFlag, format!("The flag {cause}"), fix.clone())
        })
        .collect()
}
