//! Names the real command for a word or flag that exists, but elsewhere.

use clap::error::{ContextKind, ErrorKind};
use etcd_api::asks::{ASKS, Ask};

use crate::foreign;

/// A better message than clap's, which suggests only by spelling. `words` are the arguments as typed.
pub(crate) fn explain(error: &clap::Error, words: &[impl AsRef<str>]) -> Option<String> {
    if error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg)?.to_string() == "--wait"
    {
        let plan = plan_of(words).unwrap_or("PLAN");
        return Some(format!(
            "this command has no --wait. To follow its plan, run `plan watch {plan}`."
        ));
    }
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let position = words.iter().position(|typed| typed.as_ref() == word)?;
    let advice = foreign::here(&words[..position], &word).map(str::to_owned);
    let advice = advice.or_else(|| commands_named(&word, position == 0))?;
    Some(format!("unrecognized subcommand '{word}'. {advice}"))
}

/// The plan that the typed command starts, if that is always the same one.
fn plan_of(words: &[impl AsRef<str>]) -> Option<&'static str> {
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    let commands = ASKS.iter().filter(|ask| ask.id().is_some());
    // An argument can be the name of another command, as in `plan stop restore`.
    let typed = (0..words.len()).find_map(|start| {
        commands.clone().find(|ask| {
            let command: Vec<&str> = ask.command().0.split(' ').collect();
            words[start..].starts_with(&command)
        })
    })?;
    let is_fixed = !typed.plan.is_empty() && !typed.plan.contains('{');
    is_fixed.then_some(typed.plan)
}

/// After a group, the commands of other groups would mislead: `pod delete` is not `backup delete`.
fn commands_named(word: &str, is_first: bool) -> Option<String> {
    let is_named = |ask: &&Ask| {
        ask.words == word
            || is_first
                && ask.command().1.is_none()
                && ask.words.ends_with(&format!(" {word}"))
    };
    let commands: Vec<String> = ASKS
        .iter()
        .filter(is_named)
        .map(|ask| format!("`{}`", ask.words))
        .collect();
    let position = if is_first { "" } else { ", as the first word" };
    (!commands.is_empty() && !word.is_empty())
        .then(|| format!("Did you mean {}{position}?", commands.join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice(line: &str) -> Option<String> {
        let words: Vec<&str> = line.split(' ').collect();
        let grammar = crate::arguments::grammar().no_binary_name(true);
        explain(&grammar.try_get_matches_from(&words).unwrap_err(), &words)
    }

    #[test]
    fn natural_guesses_name_the_real_command() {
        for (line, expected) in [
            ("replace etcd-2", "Did you mean `pod replace`?"),
            ("drain host", "Did you mean `agent drain`?"),
            ("backup restore latest", "`restore`, as the first word?"),
            ("snapshot restore etcd.db", "`restore`, as the first word?"),
            ("ui", "web UI"),
            ("plan resume switch-tls --wait", "`plan watch PLAN`"),
            ("plan stop restore --wait", "`plan watch PLAN`"),
            (
                "--url h defragment etcd-0 --wait",
                "`plan watch maintenance`",
            ),
            ("reseed etcd-0 --wait", "`plan watch restore`"),
            ("uninstall etcd --wait", "`plan watch deploy`"),
        ] {
            assert!(advice(line).unwrap().contains(expected), "{line}");
        }
        assert_eq!(advice("staus"), None);
        assert_eq!(advice("plan delete"), None);
    }
}
