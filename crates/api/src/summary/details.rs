//! The details that the CLI and the web UI show below the status headline.

use std::cmp::Reverse;

use etcd_conditions::{Category, Code, Condition};

use crate::status::{PodStatus, ServiceStatus};

impl ServiceStatus {
    /// Returns the most urgent condition of `pod`. A cause ranks before its symptom.
    #[must_use]
    pub fn condition_of(&self, pod: &PodStatus) -> Option<Condition> {
        let (faults, waits) = self.faults_and_waits();
        let all = &self.conditions;
        let others = all.iter().filter(|condition| condition.is_work_or_health());
        let mut ranked = faults.iter().chain(&waits).chain(others);
        ranked
            .find(|condition| {
                condition
                    .pod()
                    .is_some_and(|index| index.to_string() == pod.name)
            })
            .cloned()
    }

    /// Returns the conditions that the status lists as `warnings`, the most severe first. A warning
    /// that only repeats a fault is omitted.
    #[must_use]
    pub fn notices(&self) -> Vec<Condition> {
        let mut notices = self.conditions.clone();
        let is_alarm_a_fault = notices.iter().any(|condition| {
            [Code::NoSpace, Code::CorruptAlarm].contains(&condition.code)
        });
        // The alarm notice is redundant if a fault already reports the alarm, or if only unhealthy
        // members have alarms. An unhealthy member has its own condition, such as the lack of a
        // leader.
        let is_alarm_redundant = is_alarm_a_fault
            || self
                .pods
                .iter()
                .all(|pod| pod.alarms.is_empty() || !pod.healthy);
        notices.retain(|notice| {
            notice.code.category() == Category::Notice
                && !(is_alarm_redundant && notice.code == Code::Alarm)
        });
        notices.sort_by_key(|notice| Reverse(notice.severity));
        notices
    }

    /// Whether a restore has completed. A backup from before the restore does not count as the
    /// cluster's newest backup.
    #[must_use]
    pub fn was_restored(&self) -> bool {
        self.plans.iter().any(|plan| {
            let was_requested = plan
                .operation
                .as_ref()
                .is_some_and(|requests| requests != "0");
            plan.name == "restore" && plan.status == "COMPLETE" && was_requested
        })
    }
}

/// Formats a notice with its advice. A notice that summarizes several facts is followed by
/// `details` instead, which tells the operator how to list them.
#[must_use]
pub fn notice_text(notice: &Condition, details: &str) -> String {
    if notice.details.is_empty() {
        notice.to_string()
    } else {
        format!("{}. Details: {details}", notice.cause)
    }
}

/// Formats a duration in a single unit, rounded down, such as `5 min`.
#[must_use]
pub fn format_duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
