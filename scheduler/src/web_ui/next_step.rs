//! What an operator should do first, in the words of `dcos-etcd status`.

use etcd_api::asks::{self, Given};
use etcd_api::next_step::NextStep;
use etcd_api::routes::Who;
use maud::{Markup, html};

use super::actions::button;
use super::quantities::with_code;

/// Commands that get a button. Those that give up the data of a member get none: the advice has a
/// condition for them that only the operator can judge.
const SAFE: [&str; 4] = [
    "debug pod resume",
    "pod restart",
    "plan resume",
    "defragment --free-space",
];

/// If these plans continue, they shut out clients or delete a volume.
const NEED_A_DECISION: [&str; 3] = ["switch-tls", "rotate-ca", "decommission"];

pub(super) fn shown(step: &NextStep, scope: Who) -> Markup {
    let commands = step.advice.split('`').skip(1).step_by(2);
    // What follows the first sentence is advice, too.
    let cause = step.cause.split(". ").next().unwrap_or_default();
    html! {
        div #next-step.next {
            div {
                p.advice { strong { "Next step: " } (with_code(&step.advice)) }
                p.faint { (with_code(cause)) }
            }
            @for way in commands.filter_map(|it| way_to(it, scope)) { (way) }
        }
    }
}

/// A button that leads to the preview of a command, or a link to what the command shows.
fn way_to(command: &str, scope: Who) -> Option<Markup> {
    let words: Vec<&str> = command.split(' ').collect();
    match words[..] {
        ["logs", pod] => {
            return Some(
                html! { a.button href={ "pod?name=" (pod) "#log" } { "Read the log" } },
            );
        }
        ["update", "start", ..] if scope >= Who::Writers => {
            return Some(html! { a.button href="options" { "Change options" } });
        }
        _ => {}
    }
    let (ask, on) = SAFE.iter().find_map(|words| {
        Some((asks::named(words), command.strip_prefix(words)?.trim()))
    })?;
    let (action, title) = ask.button?;
    let first = ask.arguments.first()?;
    // A button has one argument. Without the others it would do more than the command.
    let is_the_same = !on.contains(' ') && on.is_empty() != first.is_required;
    let title = Given::to(ask).with(first.name, on).fill(title);
    (is_the_same && !NEED_A_DECISION.contains(&on))
        .then(|| button(scope, action, on, &title))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_commands_have_a_button() {
        for (command, expected) in [
            ("debug pod resume etcd-1", Some(">Resume etcd-1<")),
            ("pod restart etcd-1", Some(">Restart etcd-1<")),
            ("plan resume update", Some(">Continue plan update<")),
            ("defragment --free-space", Some(">Free space<")),
            ("logs etcd-1", Some("\"pod?name=etcd-1#log\"")),
            ("update start --set node.mem=512", Some("\"options\"")),
            ("logs etcd-1 --executor", None),
            ("debug pod resume", None),
            ("plan resume update agents", None),
            ("plan resume switch-tls", None),
            ("pod replace etcd-1", None),
            ("pod reset etcd-1", None),
            ("restore latest", None),
        ] {
            let found = way_to(command, Who::Writers).map(Markup::into_string);
            assert_eq!(found.is_some(), expected.is_some(), "{command}");
            let found = found.unwrap_or_default();
            assert!(found.contains(expected.unwrap_or_default()), "{found}");
            let for_readers = way_to(command, Who::Readers).unwrap_or_default();
            assert!(!for_readers.0.contains("<form"), "{command}");
        }
    }
}
