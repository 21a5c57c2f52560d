//! Task statuses as the planner sees them.

use etcd_launch::{FORMAT, Report};
use etcd_planner::model::event::{TaskStatus, TaskVerdict};
use etcd_planner::model::observed::{TaskEnd, TaskState};
use etcd_planner::model::offer::{AgentId, TaskId};
use mesos_v1::v1;

/// Translates a status; none for a state that this release does not know.
pub(crate) fn status(status: &v1::TaskStatus) -> Option<TaskStatus> {
    let state = v1::TaskState::try_from(status.state).ok()?;
    let of_memory = v1::task_status::Reason::ContainerLimitationMemory as i32;
    let is_at_own_limit = status.reason == Some(of_memory)
        && !MemoryUse::parse(status.message()).is_some_and(MemoryUse::is_far_below_limit);
    Some(TaskStatus {
        task_id: TaskId(status.task_id.value.clone()),
        agent_id: status.agent_id.as_ref().map(|id| AgentId(id.value.clone())),
        verdict: match verdict(state) {
            TaskVerdict::Over(_) if is_at_own_limit => {
                TaskVerdict::Over(TaskEnd::OutOfMemory)
            }
            TaskVerdict::Alive(TaskState::Running) if is_not_ready(status) => {
                TaskVerdict::Alive(TaskState::Starting)
            }
            verdict => verdict,
        },
        words: words(status, state),
        report: report(status),
    })
}

/// Whether etcd has been started and has not answered yet.
pub(super) fn is_not_ready(status: &v1::TaskStatus) -> bool {
    let check = status
        .check_status
        .as_ref()
        .and_then(|it| it.command.as_ref());
    check.is_some_and(|it| it.exit_code() != 0)
}

/// The value of a label that the executor has set.
pub(crate) fn label<'s>(status: &'s v1::TaskStatus, key: &str) -> Option<&'s str> {
    status
        .labels
        .as_ref()?
        .labels
        .iter()
        .find(|it| it.key == key)?
        .value
        .as_deref()
}

pub(super) fn verdict(state: v1::TaskState) -> TaskVerdict {
    use v1::TaskState as S;
    match state {
        S::TaskStaging => TaskVerdict::Alive(TaskState::Staging),
        S::TaskStarting => TaskVerdict::Alive(TaskState::Starting),
        S::TaskRunning => TaskVerdict::Alive(TaskState::Running),
        S::TaskKilling => TaskVerdict::Alive(TaskState::Killing),
        S::TaskUnreachable => TaskVerdict::Alive(TaskState::Unreachable),
        S::TaskUnknown => TaskVerdict::Alive(TaskState::Unknown),
        S::TaskFinished | S::TaskFailed | S::TaskError => {
            TaskVerdict::Over(TaskEnd::Failed)
        }
        S::TaskKilled => TaskVerdict::Over(TaskEnd::Killed),
        S::TaskGone | S::TaskLost | S::TaskDropped => TaskVerdict::Over(TaskEnd::Gone),
        S::TaskGoneByOperator => TaskVerdict::Over(TaskEnd::GoneByOperator),
    }
}

/// `TASK_FAILED, REASON_EXECUTOR_TERMINATED: the executor's words`.
fn words(status: &v1::TaskStatus, state: v1::TaskState) -> String {
    let reason = status
        .reason
        .and_then(|reason| v1::task_status::Reason::try_from(reason).ok());
    if reason == Some(v1::task_status::Reason::ContainerLimitationMemory) {
        return beyond_memory(status.message.as_deref().unwrap_or_default());
    }
    let mut words = state.as_str_name().to_owned();
    if let Some(reason) = reason {
        words.push_str(", ");
        words.push_str(reason.as_str_name());
    }
    // An agent's refusal has the whole TaskInfo.
    if let Some(message) = status.message.as_deref().filter(|text| !text.is_empty())
        && reason != Some(v1::task_status::Reason::TaskUnauthorized)
    {
        words.push_str(": ");
        words.push_str(&without_reservations(message));
    }
    words.push_str(match reason {
        Some(v1::task_status::Reason::TaskUnauthorized) => {
            ". The principal needs the permission run_tasks on masters and agents"
        }
        Some(v1::task_status::Reason::ExecutorRegistrationTimeout) => {
            ". `logs POD --executor` shows why it cannot connect to its agent"
        }
        _ => "",
    });
    words
}

/// Mesos prints each resource with all labels of its reservation, which hides the cause in over 1,000 characters.
fn without_reservations(message: &str) -> String {
    let mut kept = String::new();
    let mut rest = message;
    while let Some((before, reservations)) = rest.split_once("(reservations: [")
        && let Some((_, after)) = reservations.split_once(")])")
    {
        kept.push_str(before);
        kept.push_str("(reserved)");
        rest = after;
    }
    kept + rest
}

fn beyond_memory(message: &str) -> String {
    match MemoryUse::parse(message) {
        Some(used) if used.is_far_below_limit() => format!(
            "killed because its host ran out of memory; it had used at most {} MB of its {} MB",
            used.peak_mb, used.limit_mb
        ),
        Some(used) => format!(
            "killed at its memory limit of {} MB; raise node.mem",
            used.limit_mb
        ),
        None => "killed at its memory limit; raise node.mem".to_owned(),
    }
}

/// Mesos gives the same reason for a kill at the limit of the task, of a cgroup above it, and of the machine.
#[derive(Clone, Copy)]
struct MemoryUse {
    limit_mb: u64,
    /// With cached files, so it is close to the limit if the task has reached that.
    peak_mb: u64,
}

impl MemoryUse {
    /// Reads `Memory limit exceeded: Requested: 288MB Maximum Used: 294980KB`, which a page of statistics follows.
    fn parse(message: &str) -> Option<Self> {
        let megabytes_after = |label: &str| {
            let amount = message.split_once(label)?.1.split_whitespace().next()?;
            let (number, unit) = amount.split_at(amount.find(char::is_alphabetic)?);
            let power = ["B", "KB", "MB", "GB", "TB"]
                .iter()
                .position(|known| *known == unit)?;
            Some(number.parse::<u64>().ok()?.checked_mul(1 << (10 * power))? >> 20)
        };
        Some(MemoryUse {
            limit_mb: megabytes_after("Requested: ")?,
            peak_mb: megabytes_after("Maximum Used: ")?,
        })
    }

    fn is_far_below_limit(self) -> bool {
        self.peak_mb < self.limit_mb / 4 * 3
    }
}

/// The executor's report. One of a later format is not guessed at.
fn report(status: &v1::TaskStatus) -> Option<Report> {
    let report: Report = serde_json::from_slice(status.data.as_ref()?).ok()?;
    (report.format <= FORMAT).then_some(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_launch_names_resources_without_their_reservations() {
        let reserved = "(reservations: [(DYNAMIC,r,p,{resource_id: 1, pod: etcd-0})])";
        for (message, expected) in [
            (
                format!(
                    "cpus(allocated: r){reserved}:1; disk{reserved}[v:data]:600 is too much"
                ),
                "cpus(allocated: r)(reserved):1; disk(reserved)[v:data]:600 is too much",
            ),
            (
                "cpus(reservations: [(DYN".to_owned(),
                "cpus(reservations: [(DYN",
            ),
        ] {
            let status = v1::TaskStatus {
                message: Some(message),
                ..v1::TaskStatus::default()
            };
            assert_eq!(
                words(&status, v1::TaskState::TaskError),
                format!("TASK_ERROR: {expected}")
            );
        }
    }

    #[test]
    fn a_member_beyond_its_memory_is_told_in_a_sentence() {
        let of_mesos = "Memory limit exceeded: Requested: 288MB Maximum Used: 294980KB\n\n\
                        MEMORY STATISTICS: \ncache 4096\nrss 301977600\n";
        for (message, expected) in [
            (
                Some(of_mesos),
                "killed at its memory limit of 288 MB; raise node.mem",
            ),
            (
                Some("other words"),
                "killed at its memory limit; raise node.mem",
            ),
            (None, "killed at its memory limit; raise node.mem"),
        ] {
            let status = v1::TaskStatus {
                state: v1::TaskState::TaskFailed as i32,
                message: message.map(str::to_owned),
                reason: Some(v1::task_status::Reason::ContainerLimitationMemory as i32),
                ..Default::default()
            };
            let told = super::status(&status).unwrap();
            assert_eq!(told.words, expected);
            assert_eq!(told.verdict, TaskVerdict::Over(TaskEnd::OutOfMemory));
        }
    }

    #[test]
    fn a_kill_far_below_the_limit_is_the_hosts_fault() {
        for (amounts, expected) in [
            ("1056MB Maximum Used: 27144KB", "26 MB of its 1056 MB"),
            ("2GB Maximum Used: 7602177B", "7 MB of its 2048 MB"),
        ] {
            let killed = v1::TaskStatus {
                state: v1::TaskState::TaskFailed as i32,
                message: Some(format!(
                    "Memory limit exceeded: Requested: {amounts}\n\nMEMORY STATISTICS:"
                )),
                reason: Some(v1::task_status::Reason::ContainerLimitationMemory as i32),
                ..Default::default()
            };
            let translated = status(&killed).unwrap();
            assert_eq!(translated.verdict, TaskVerdict::Over(TaskEnd::Failed));
            assert!(translated.words.contains("its host ran out of memory"));
            assert!(translated.words.ends_with(expected), "{}", translated.words);
        }
    }

    #[test]
    fn a_running_task_whose_etcd_has_not_answered_is_starting() {
        let mut told = v1::TaskStatus {
            state: v1::TaskState::TaskRunning.into(),
            ..Default::default()
        };
        assert_eq!(
            status(&told).unwrap().verdict,
            TaskVerdict::Alive(TaskState::Running)
        );
        told.check_status
            .get_or_insert_default()
            .command
            .get_or_insert_default()
            .exit_code = Some(1);
        assert_eq!(
            status(&told).unwrap().verdict,
            TaskVerdict::Alive(TaskState::Starting)
        );
    }
}
