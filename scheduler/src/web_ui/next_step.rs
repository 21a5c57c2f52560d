//! The overview's "Next step": what the operator should do first, in the same words as `dcos-etcd
//! status`.

use etcd_api::requests::Scope;
use etcd_conditions::{
    Action, Candidate, Code, Condition, PlanCommand, Subject, accepted_remedies,
};
use etcd_planner::model::overrides::PlanName;
use maud::{Html, html};

use super::actions::button;
use super::buttons;
use super::remedies::RemedyRenderer;

/// The plans that get no one-click "Continue" button as the next step, because continuing them can
/// lock out clients or delete a volume.
const PLANS_WITHOUT_CONTINUE_BUTTON: [PlanName; 3] = [
    PlanName::SwitchTls,
    PlanName::RotateCa,
    PlanName::Decommission,
];

/// Whether the condition is a loss of quorum, which replaces the overview's usual headline. No
/// voter is healthy without a quorum, so this condition's count of running voters is more useful
/// than the count of healthy ones.
pub(super) fn is_headline(condition: &Condition) -> bool {
    condition.code == Code::NoQuorum && condition.subject == Subject::Service
}

/// Renders the remedies of a condition that the scheduler would accept, with their buttons. The
/// cause is not repeated, since it is in the headline or in the list of conditions.
pub(super) fn render(
    condition: &Condition,
    rendered_remedies: &mut RemedyRenderer,
    scope: Scope,
) -> Html {
    let remedies = accepted_remedies(&condition.remedies);
    let actions = remedies.iter().flat_map(|remedy| &remedy.actions);
    html! {
        div #next-step.next {
            div {
                p.advice { strong { "Next step: " } (rendered_remedies.render(remedies).unwrap_or_default()) }
                (candidates(&condition.candidates))
            }
            @for control in actions.filter_map(|action| remedy_button(action, scope)) { (control) }
        }
    }
}

/// Renders a table of the data copies that the operator can recover from, if there is a choice to
/// make.
fn candidates(rows: &[Candidate]) -> Html {
    html! {
        @if rows.iter().any(|row| row.action.is_some()) {
            table {
                thead { tr { th { "Data" } th { "Cluster" } th { "Last entry" } th { "Command" } } }
                tbody {
                    @for [data, cluster, last_entry, command] in rows.iter().map(Candidate::cells) {
                        tr { td { (data) } td { code { (cluster) } } td { (last_entry) } td { code { (command) } } }
                    }
                }
            }
        }
    }
}

/// Returns a button that leads to the preview of a remedy's command, or a link to the page that
/// shows the same as the command. Commands that discard a member's data get no button, because only
/// the operator knows whether their precondition holds.
fn remedy_button(action: &Action, scope: Scope) -> Option<Html> {
    let (name, object) = match action {
        Action::ShowLogs {
            pod,
            executor: false,
        } => {
            return Some(
                html! { a.button href={ "pod?name=" (pod) "#log" } { "Read the log" } },
            );
        }
        Action::SetOptions { .. } if scope >= Scope::Write => {
            return Some(html! { a.button href="options" { "Change options" } });
        }
        Action::ResumePod { pod } => ("resume", pod.to_string()),
        Action::RestartPod { pod } => ("restart", pod.to_string()),
        Action::StartCluster => ("start-cluster", String::new()),
        Action::FreeSpace => ("free-space", String::new()),
        Action::Plan {
            command: PlanCommand::Resume,
            plan,
            phase: None,
            step: None,
        } if !PLANS_WITHOUT_CONTINUE_BUTTON.contains(&PlanName::parse(plan)?) => {
            ("continue", plan.clone())
        }
        _ => return None,
    };
    let title = buttons::Action::parse(name, &object)?.title;
    Some(button(scope, name, &object, &title))
}

#[cfg(test)]
mod tests {
    use etcd_conditions::Pod;
    use etcd_launch::SlotName;

    use super::*;

    #[test]
    fn only_safe_commands_have_a_button() {
        let pod = Pod(SlotName::of(1));
        let resume = |plan: &str, phase: Option<&str>| Action::Plan {
            command: PlanCommand::Resume,
            plan: plan.to_owned(),
            phase: phase.map(str::to_owned),
            step: None,
        };
        for (action, expected) in [
            (Action::ResumePod { pod }, Some(">Resume etcd-1<")),
            (Action::RestartPod { pod }, Some(">Restart etcd-1<")),
            (resume("update", None), Some(">Continue plan update<")),
            (Action::FreeSpace, Some(">Free space<")),
            (
                Action::ShowLogs {
                    pod,
                    executor: false,
                },
                Some("\"pod?name=etcd-1#log\""),
            ),
            (
                Action::set_options(&[("node.mem", "512")]),
                Some("\"options\""),
            ),
            (
                Action::ShowLogs {
                    pod,
                    executor: true,
                },
                None,
            ),
            (resume("update", Some("agents")), None),
            (resume("switch-tls", None), None),
            (
                Action::ReplacePod {
                    pod,
                    elsewhere: false,
                },
                None,
            ),
            (Action::ResetPod { pod }, None),
            (
                Action::Restore {
                    backup: "latest".to_owned(),
                    without_saving: false,
                },
                None,
            ),
        ] {
            let found = remedy_button(&action, Scope::Write).map(Html::into_string);
            assert_eq!(found.is_some(), expected.is_some(), "{action}");
            let found = found.unwrap_or_default();
            assert!(found.contains(expected.unwrap_or_default()), "{found}");
            let for_readers = remedy_button(&action, Scope::Read).unwrap_or_default();
            assert!(!for_readers.into_string().contains("<form"), "{action}");
        }
    }
}
