//! Previews the effect of an operator's command, without changing or storing anything.

use std::collections::BTreeMap;

use etcd_launch::SlotName;
use etcd_planner::model::overrides::PlanName;
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::waiting::RENEWS_LEASES;
use etcd_planner::{Event, Model, WaitingReason, plan};

use super::{EventLoop, turn_at};
use crate::state::clock;
use crate::state::commands::{Actor, Command, Taken};

impl EventLoop {
    /// Validates a command without applying it. If it would be accepted, the returned text also
    /// describes the impact on clients and what the command would wait for first.
    pub(super) fn preview(&self, command: Command, actor: &Actor) -> Taken {
        let pod = command.pod();
        let is_cancel = matches!(command, Command::CancelReplace { .. });
        let starts_plan = matches!(
            command,
            Command::TellPlan {
                verb: PlanVerb::Start,
                ..
            } | Command::Maintain { .. }
        );
        let impact = match &command {
            // `impact` describes side effects of the command, and what clients must have done
            // before a plan continues.
            Command::TellPlan {
                part,
                verb: PlanVerb::Start,
            } if part.plan == PlanName::RotateCa => Some(
                "Only the command itself checks that the next CA can be used.".to_owned(),
            ),
            Command::TellPlan {
                part,
                verb: PlanVerb::Start,
            } if part.plan == PlanName::RollingRestart => Some(format!(
                "The members restart in place, one at a time. {RENEWS_LEASES}"
            )),
            Command::CancelReplace { .. } => Some(
                "The old member stays. A new one that has begun to join is removed."
                    .to_owned(),
            ),
            Command::TellPlan { part, .. } => {
                let published = self.wiring.published.borrow();
                let waiting = published
                    .plan(part.plan.as_str())
                    .and_then(|it| it.waiting.as_ref());
                waiting
                    .filter(|it| {
                        matches!(
                            it,
                            WaitingReason::ClientsSwitch { .. }
                                | WaitingReason::ClientsRenew
                        )
                    })
                    .map(|it| format!("Before you continue: {it}."))
            }
            Command::RestartPod { pod }
            | Command::ForceRestartPod { pod }
            | Command::PausePod { pod } => {
                let published = self.wiring.published.borrow();
                published.leads(*pod).then(|| RENEWS_LEASES.to_owned())
            }
            _ => None,
        };
        let (event, message) = self.validate_command(command, actor)?;
        let first_wait = match pod {
            // After a cancelled replacement, the pod's waiting reason is about the member that
            // leaves, so it is not shown.
            Some(_) if is_cancel => None,
            Some(pod) => first_waiting_reason(&self.model, event, pod)
                .map(|reason| reason.to_string()),
            None if starts_plan => self.first_new_waiting_reason(event),
            None => None,
        };
        let first_wait = first_wait.map(|reason| format!("What comes first: {reason}."));
        let sentences: Vec<String> = message
            .into_iter()
            .chain(impact)
            .chain(first_wait)
            .collect();
        Ok((!sentences.is_empty()).then(|| sentences.join(" ")))
    }

    /// Returns the first new waiting reason of the plan that `event` would start. Skips pods that
    /// only wait for other pods or earlier steps, as most pods do.
    fn first_new_waiting_reason(&self, event: Event) -> Option<String> {
        let published = self.wiring.published.borrow().clone();
        let mut reasons = waiting_reasons_after(&self.model, event).into_iter();
        let (pod, reason) = reasons.find(|(pod, reason)| {
            !matches!(
                reason,
                WaitingReason::OneAtATime { .. } | WaitingReason::EarlierStep { .. }
            ) && published.facts.waiting.get(pod) != Some(reason)
        })?;
        Some(format!("{pod}: {reason}"))
    }
}

/// Returns what `pod` would wait for in the planner pass that follows `event`.
fn first_waiting_reason(
    model: &Model,
    event: Event,
    pod: SlotName,
) -> Option<WaitingReason> {
    waiting_reasons_after(model, event).remove(&pod)
}

fn waiting_reasons_after(
    model: &Model,
    event: Event,
) -> BTreeMap<SlotName, WaitingReason> {
    let pass_context = turn_at(clock::monotonic().max(model.clock));
    let mut model = model.clone();
    model.apply(event, pass_context.now);
    plan(&model, &pass_context).waiting
}

#[cfg(test)]
mod tests {
    use etcd_planner::model::state::StopCause;

    use super::*;
    use crate::samples;

    #[test]
    fn a_restart_says_what_comes_first() {
        let mut model = samples::healthy_model();
        let now = clock::monotonic();
        model.observed.probes_mut().for_each(|it| it.at = now);
        model.clock = now;
        let pod = SlotName::of(1);
        let first_reason_code = |model: &Model| {
            let reason =
                first_waiting_reason(model, Command::RestartPod { pod }.by("alice"), pod);
            reason.map(|reason| reason.code())
        };
        assert_eq!(first_reason_code(&model), Some("stopping"));
        let other = model.state.edit_slots().get_mut(SlotName::of(2)).unwrap();
        other.edit_launch().as_mut().unwrap().stop_asked = Some(StopCause::Restart);
        // A member that has been asked to stop counts as down.
        assert_eq!(first_reason_code(&model), Some("stop_would_cost_quorum"));
    }
}
