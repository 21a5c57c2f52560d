//! Checks for known bugs in the members' etcd version, and for unsafe etcd flags.

use etcd_conditions::{Action, Code, Condition, Severity};
use etcd_config::extra_flags::hazards;

use super::fixable_condition;
use crate::model::Model;
use crate::status::facts::{ComponentFacts, EtcdBugs};

pub(super) fn conditions(model: &Model, facts: &ComponentFacts) -> Vec<Condition> {
    let bugs = facts.etcd_bugs.iter().filter_map(known_bugs_condition);
    bugs.chain(debug_flags(model))
        .chain(unsafe_flags(model))
        .collect()
}

fn known_bugs_condition(known_bugs: &EtcdBugs) -> Option<Condition> {
    let EtcdBugs { version, bugs, fix } = known_bugs;
    let (cause, pronoun) = match bugs.len() {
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
        Some((fixed_version, remaining_bugs)) => {
            let (fixes, remaining_bugs) = match remaining_bugs {
                0 => (pronoun.to_owned(), "none".to_owned()),
                remaining_bugs => (
                    format!("all but {remaining_bugs}"),
                    format!("only {remaining_bugs}"),
                ),
            };
            details.push(format!(
                "etcd {version} should be updated: etcd {fixed_version} has {remaining_bugs} of these bugs"
            ));
            // An upgrade can advance only one minor version, so a more distant fix is advised via
            // the next minor version.
            let (severity, next) = match fixed_version.minor - version.minor {
                0 => (Severity::Serious, fixed_version.to_string()),
                1 => (Severity::Warning, fixed_version.to_string()),
                _ => (
                    Severity::Warning,
                    format!("{}.{}.NEWEST_PATCH", version.major, version.minor + 1),
                ),
            };
            let upgrade = Action::set_options(&[
                ("etcd.version", &next),
                ("etcd.uri", "ARCHIVE_URL"),
                ("etcd.sha256", "SHA256"),
            ]);
            fixable_condition(
                Code::EtcdBugs,
                format!("{cause}; etcd {fixed_version} fixes {fixes}"),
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
    let other_flags: Vec<String> = flags
        .iter()
        .filter(|flag| flag.exposure_warning().is_none())
        .map(ToString::to_string)
        .collect();
    let fix = Action::set_options(&[("etcd.extra_flags", &other_flags.join(","))]);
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
    let mut safe_flags = flags.clone();
    safe_flags.retain(|flag| hazards(std::slice::from_ref(flag), &[]).is_empty());
    let fix = Action::set_options(&[("etcd.extra_flags", &safe_flags.join(","))]);
    let hazards = hazards(flags, &[]).into_iter();
    hazards
        .map(|cause| {
            fixable_condition(Code::UnsafeFlag, format!("The flag {cause}"), fix.clone())
        })
        .collect()
}
