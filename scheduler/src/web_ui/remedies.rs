//! Shows each remedy once on a page, with commands that can be pasted.

use std::collections::BTreeSet;

use etcd_conditions::{Code, Condition, Remedy};
use maud::{Html, html};

use super::quantities::{with_code, with_commands};
use crate::api::doctor::CLI_NAME;

/// Renders the remedies of one page, and remembers them so that none is shown twice.
#[derive(Default)]
pub(super) struct RemedyRenderer {
    /// The commands of each remedy rendered so far, or its text if it has no command or is refused.
    rendered_keys: BTreeSet<String>,
}

impl RemedyRenderer {
    /// Renders remedies like [`etcd_conditions::advice`], but skips those that the page already
    /// shows. Returns `None` if none is left.
    pub(super) fn render(&mut self, remedies: &[Remedy]) -> Option<Html> {
        let mut sentences = Vec::new();
        for remedy in remedies {
            if let Some(refusal) = &remedy.refused {
                if self.rendered_keys.insert(refusal.clone()) {
                    sentences.push(with_code(refusal));
                }
                break;
            }
            let commands: String =
                remedy.actions.iter().map(ToString::to_string).collect();
            // Compare remedies by their commands, since different conditions may describe the same
            // commands in different words.
            let key = if commands.is_empty() {
                remedy.text.clone()
            } else {
                commands
            };
            if self.rendered_keys.insert(key) {
                sentences.push(with_command_lines(remedy));
            }
        }
        let (first, rest) = sentences.split_first()?;
        Some(html! { (first) @for sentence in rest { ". " (sentence) } })
    }
}

fn with_command_lines(remedy: &Remedy) -> Html {
    with_commands(&remedy.text, |code| {
        let mut actions = remedy.actions.iter();
        actions
            .find(|action| action.to_string() == format!("`{code}`"))?
            .command_line(CLI_NAME)
    })
}

/// Renders the waiting reason of a pod or plan, or returns `None` if the list of conditions already
/// shows it.
pub(super) fn unlisted_reason(
    conditions: &[Condition],
    subject: &str,
    code: Code,
    reason: &str,
) -> Option<Html> {
    let is_listed = conditions.iter().any(|condition| {
        condition.code == code
            && condition.is_work_or_health()
            && condition.subject.to_string() == subject
    });
    (!is_listed).then(|| with_code(reason))
}
