//! What the CLI and the web UI show below the headline.

use std::cmp::Reverse;

use etcd_conditions::{Category, Code, Condition};

use crate::status::{PodStatus, ServiceStatus};

impl ServiceStatus {
    /// The most urgent condition of a pod. A cause comes before its symptom.
    #[must_use]
    pub fn condition_of(&self, pod: &PodStatus) -> Option<Condition> {
        let (faults, waits) = self.faults_and_waits();
        let all = &self.conditions;
        let others = all.iter().filter(|condition| condition.is_current());
        let mut ranked = faults.iter().chain(&waits).chain(others);
        ranked
            .find(|condition| {
                condition
                    .pod()
                    .is_some_and(|index| index.to_string() == pod.name)
            })
            .cloned()
    }

    /// The conditions behind `warnings`, the most severe first, without those that repeat a fault.
    #[must_use]
    pub fn notices(&self) -> Vec<Condition> {
        let mut notices = self.conditions.clone();
        let is_alarm_a_fault = notices.iter().any(|condition| {
            [Code::NoSpace, Code::CorruptAlarm].contains(&condition.code)
        });
        // An unhealthy member has a cause of its own, such as its lack of a leader.
        let repeats = is_alarm_a_fault
            || self
                .pods
                .iter()
                .all(|pod| pod.alarms.is_empty() || !pod.healthy);
        notices.retain(|notice| {
            notice.code.category() == Category::Notice
                && !(repeats && notice.code == Code::Alarm)
        });
        notices.sort_by_key(|notice| Reverse(notice.severity));
        notices
    }

    /// Whether a restore has completed. Backups from before it do not count as the newest.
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

/// A notice with its advice. If it sums up several facts, `details` says how to see them.
#[must_use]
pub fn notice_text(notice: &Condition, details: &str) -> String {
    if notice.details.is_empty() {
        notice.to_string()
    } else {
        format!("{}. Details: {details}", notice.cause)
    }
}

/// A duration in one unit, rounded down.
#[must_use]
pub fn duration(milliseconds: u64) -> String {
    let seconds = milliseconds / 1000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}
