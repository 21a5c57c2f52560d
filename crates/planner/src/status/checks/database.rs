//! Checks for full or nearly full databases, and for etcd alarms.

use std::collections::BTreeSet;

use etcd_conditions::{Action, Code, Condition, Precondition, Remedy, Report};
use etcd_launch::{MemberId, SlotName};

use crate::health::alarms::{self, COMPACT_FROM_PERCENT, megabytes};
use crate::health::{defragmenting, quorum};
use crate::model::Model;
use crate::model::alarm::{Alarm, AlarmKind};
use crate::model::assessment::Assessment;

/// `status` warns once a database has reached this percentage of its quota.
const WARNING_PERCENT: u64 = 80;

/// The ID of a nonexistent member, for which restores by earlier releases raised an alarm to block
/// client writes. Snapshots from those releases can still contain the alarm. The ID spells
/// "restore" in ASCII.
const RESTORE_ALARM_MEMBER: MemberId = MemberId(0x0072_6573_746f_7265);

pub(super) fn no_space_condition(model: &Assessment<'_>) -> Option<Condition> {
    let state = &model.state;
    let pods = alarms::full_members(model).into_iter();
    let usages: Vec<String> = pods.map(|pod| describe_usage(model, pod)).collect();
    if usages.is_empty() {
        return None;
    }
    let cause = format!(
        "the database is full, and etcd refuses writes: {}",
        usages.join(", ")
    );
    let is_being_freed = alarms::is_freeing_space(state);
    if let Some(pod) = alarms::blocking_member(model)
        && is_being_freed
    {
        let cause = format!("{cause}. Space cannot be freed while {pod} does not serve");
        let slot = &model.state.slots()[pod];
        if !slot.votes() || slot.is_to_be_replaced() || slot.paused().is_some() {
            return Some(Condition::of_service(Code::NoSpace, cause));
        }
        let remedy = if model.finding(pod).is_only_cut_off() {
            let check = format!(
                "Writes depend on {pod}: check the network between it and the scheduler"
            );
            Remedy::new(check, [Action::CheckNetwork])
        } else {
            Remedy::command(
                format!("Writes depend on {pod}: bring it back, or run"),
                Action::replace(pod),
            )
        };
        return Some(Condition::of_service(Code::NoSpace, cause).with_remedies([remedy]));
    }
    if alarms::is_being_cleared(model, state) {
        let cause = "the NOSPACE alarm is being cleared, since the databases have enough space again";
        return Some(Condition::of_service(Code::NoSpace, cause));
    }
    if is_being_freed {
        let cause =
            format!("{cause}. Space is being freed, see `plan status maintenance`");
        return Some(Condition::of_service(Code::NoSpace, cause));
    }
    let (free_space, show_usage) = (
        Action::FreeSpace,
        Action::Show {
            report: Report::Usage,
        },
    );
    let (cause, advice) = match defragmenting::unsafe_version(
        model,
        quorum::voters(state),
    ) {
        None => (
            cause,
            format!("Run {free_space}, which deletes old revisions"),
        ),
        Some(version) => (
            format!("{cause}. {version}"),
            format!(
                "Stop the clients that delete keys or hold leases, and run {free_space}, which deletes old revisions. Then \
                 upgrade to etcd {} or later",
                version.fixed_in
            ),
        ),
    };
    Some(
        Condition::of_service(Code::NoSpace, cause).with_remedies([
            Remedy::new(advice, [free_space]),
            Remedy::new(
                format!(
                    "Only if {show_usage} shows few of them, delete keys, or raise etcd.quota"
                ),
                [show_usage],
            )
            .only_if(Precondition::NothingElseHelps),
        ]),
    )
}

fn describe_usage(model: &Model, pod: SlotName) -> String {
    let quota = alarms::quota(&model.state.slots()[pod]).unwrap_or_default();
    match model.readings(pod) {
        Some(readings) => alarms::fullness(
            pod,
            readings.db_size_bytes(),
            readings.db_size_in_use_bytes(),
            quota,
        ),
        None => format!("{pod} has raised the alarm and does not answer"),
    }
}

/// Warns about the member whose database is closest to its quota. The warning names no key or
/// prefix, because everyone who may read the status sees it.
pub(super) fn near_quota(model: &Model) -> Option<Condition> {
    // An automatic compaction leaves a large file whose free space etcd reuses. After one, a large
    // file alone is no reason to warn.
    let has_compacted = !model.target.keeps_history
        && model.state.maintenance().reclaim.compaction.is_some();
    let usage = model.last_answers().filter_map(|(pod, answer)| {
        let quota = alarms::quota(&model.state.slots()[pod])?;
        let in_use = answer.db_size_in_use_bytes;
        if has_compacted && in_use * 100 < quota * COMPACT_FROM_PERCENT {
            return None;
        }
        Some((
            answer.db_size_bytes * 100 / quota.max(1),
            pod,
            quota,
            in_use,
        ))
    });
    let (percent, pod, quota, in_use) = usage.max()?;
    if percent < WARNING_PERCENT {
        return None;
    }
    let cause = format!(
        "The database of {pod} fills {percent} % of etcd.quota ({} MB, {} MB in use). `usage` shows what fills it",
        megabytes(quota),
        megabytes(in_use),
    );
    Some(Condition::of_service(Code::DatabaseFillsUp, cause))
}

/// Lists the errors that members report. Every member reports the same alarms, so each alarm is listed once.
pub(super) fn reported_errors(model: &Model) -> Vec<Condition> {
    let mut raised_alarms = BTreeSet::new();
    let mut other_errors = Vec::new();
    for (pod, answer) in model.last_answers() {
        for error in &answer.errors {
            match Alarm::parse(error) {
                Some(alarm) => {
                    raised_alarms.insert(alarm);
                }
                None => other_errors.push(format!("{pod}: {}", error.trim())),
            }
        }
    }
    let causes = raised_alarms
        .iter()
        .map(|alarm| describe_alarm(model, alarm))
        .chain(other_errors);
    causes
        .map(|cause| Condition::of_service(Code::Alarm, cause))
        .collect()
}

fn describe_alarm(model: &Model, alarm: &Alarm) -> String {
    let Alarm { kind, member_id } = alarm;
    let pod = match alarms::pod_of(model, alarm) {
        Some(pod) => pod.to_string(),
        None => "not a member of this service".to_owned(),
    };
    let advice = match kind {
        AlarmKind::NoSpace => {
            ": the database is full, so etcd refuses writes. Free space with `defragment --free-space`."
        }
        _ if *member_id == RESTORE_ALARM_MEMBER => {
            ": a restore by release 1.0.0 has blocked writes. The scheduler clears the alarm."
        }
        _ => "",
    };
    format!(
        "alarm {} of member {member_id} ({pod}){advice}",
        kind.as_str()
    )
}
