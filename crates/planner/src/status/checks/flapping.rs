//! Checks for members and agents that keep failing and recovering. The result is only shown to
//! operators, and no planner decision reads it.

use etcd_conditions::{Action, Code, Condition, Remedy, Subject};
use etcd_launch::SlotName;

use super::scheduler_host::has_gaps_only_for_scheduler;
use crate::health::quorum;
use crate::model::assessment::Assessment;

/// Reports flapping members. If most members flap, a single condition blames the cluster, because
/// replacing one member would not help.
pub(super) fn conditions(model: &Assessment<'_>) -> Vec<Condition> {
    let repeated_interruptions =
        |pod| model.history(pod).interruptions.fault_counts(model.clock);
    let mut pods = quorum::voters(&model.state);
    let majority = quorum::majority(pods.len()).max(2);
    pods.retain(|pod| {
        repeated_interruptions(*pod).is_some()
            && !has_gaps_only_for_scheduler(model, *pod)
    });
    pods.sort_by_key(|pod| std::cmp::Reverse(repeated_interruptions(*pod)));
    let mut others = quorum::voters(&model.state)
        .into_iter()
        .filter(|voter| !pods.contains(voter));
    let has_other_fault = others.any(|voter| model.status(voter).is_fault());
    let is_cluster_wide = pods.len() >= majority;
    let condition = |&pod: &SlotName| {
        let ((gaps, elections), placement) =
            repeated_interruptions(pod).zip(model.placement(pod))?;
        let (subject, cause_prefix, hosts) = if is_cluster_wide {
            (
                Subject::Service,
                "the cluster ",
                "the members' agents".to_owned(),
            )
        } else {
            (pod.into(), "", format!("agent {}", placement.hostname))
        };
        let cause = format!(
            "{cause_prefix}keeps failing (gaps in service: {gaps}, elections: {elections}, in 2 minutes)"
        );
        let check =
            format!("Check {hosts} for packet loss, slow disks and CPU load, and read");
        let remedy = Remedy::command(check, Action::logs(pod));
        // While another voter is down, every election interrupts this member's service. This member
        // then gets no remedy, because the other voter is the one to repair.
        let is_explained =
            !is_cluster_wide && model.status(pod).is_serving() && has_other_fault;
        Some(
            Condition::new(Code::Flapping, subject, cause)
                .with_remedies((!is_explained).then_some(remedy)),
        )
    };
    let reported_pods = pods
        .iter()
        .take(if is_cluster_wide { 1 } else { pods.len() });
    reported_pods.filter_map(condition).collect()
}

/// Reports an agent that the Mesos master keeps losing, as one fault that persists while the agent
/// briefly returns. This happens if the master's pings do not reach the agent, while the agent's
/// own requests reach the master.
pub(super) fn agent_condition(
    model: &Assessment<'_>,
    pod: SlotName,
) -> Option<Condition> {
    let (losses, finding) = (&model.history(pod).agent_losses, model.finding(pod));
    let host = &model.placement(pod)?.hostname;
    let etcd_state = if finding.is_up() {
        "serves"
    } else {
        "may still run"
    };
    let cause = if let Some(count) = losses.recurring_agent_losses(model.clock) {
        format!(
            "Mesos keeps losing agent {host} ({count} times in the last minutes). Its etcd {etcd_state}"
        )
    } else {
        // Report a single recent loss only if the member served throughout, which shows that only
        // the agent's connection to the master failed.
        let lost_at = losses.recent_agent_loss(model.clock)?;
        if model.seen(pod).healthy_since()? > lost_at {
            return None;
        }
        format!("Mesos had lost agent {host} until a moment ago. Its etcd {etcd_state}")
    };
    let check = format!(
        "Check that the Mesos master can connect to the port of agent {host}, by default 5051"
    );
    let remedy = Remedy::new(check, [Action::CheckNetwork]);
    Some(Condition::new(Code::AgentUnreachable, pod, cause).with_remedies([remedy]))
}
