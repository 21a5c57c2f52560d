//! Suggests the right command when the user types a subcommand or flag that belongs to another
//! command or tool.

use clap::error::{ContextKind, ErrorKind};

use super::grammar;
use crate::other_tools;

/// Returns a more helpful message than clap's, which only suggests similar spellings, or `None` if
/// there is no better advice. `words` are the arguments as typed.
pub(crate) fn explain(error: &clap::Error, words: &[impl AsRef<str>]) -> Option<String> {
    if error.kind() == ErrorKind::UnknownArgument
        && error.get(ContextKind::InvalidArg)?.to_string() == "--wait"
    {
        return Some(
            "this command has no --wait. To follow its plan, run `plan watch PLAN`."
                .to_owned(),
        );
    }
    let word = error.get(ContextKind::InvalidSubcommand)?.to_string();
    let position = words.iter().position(|typed| typed.as_ref() == word)?;
    let advice = other_tools::advice_for(&words[..position], &word).map(str::to_owned);
    let advice = advice.or_else(|| suggest_commands(&word, position == 0))?;
    Some(format!("unrecognized subcommand '{word}'. {advice}"))
}

/// Returns the full name, such as `pod replace`, of every command and command group below `group`.
/// `command_path` is the full name of `group` itself.
fn commands_below(group: &clap::Command, command_path: &str) -> Vec<String> {
    let mut all = Vec::new();
    for command in group.get_subcommands() {
        let command_path = format!("{command_path} {}", command.get_name())
            .trim_start()
            .to_owned();
        all.push(command_path.clone());
        // The subcommands of `debug config` duplicate those of `config`.
        if command_path != "debug config" {
            all.extend(commands_below(command, &command_path));
        }
    }
    all
}

/// Suggests the commands whose name is `word`. Subcommands of a group are suggested only if `word`
/// was the first argument. After a group they would mislead: a user who types `pod delete` does not
/// want `backup delete`.
fn suggest_commands(word: &str, is_first: bool) -> Option<String> {
    let commands: Vec<String> = commands_below(&grammar(), "")
        .into_iter()
        .filter(|words| words == word || is_first && words.ends_with(&format!(" {word}")))
        .map(|words| format!("`{words}`"))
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
        let grammar = grammar().no_binary_name(true);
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
            ("plan pause switch-tls --wait", "`plan watch PLAN`"),
            ("plan force-complete deploy --wait", "`plan watch PLAN`"),
        ] {
            assert!(advice(line).unwrap().contains(expected), "{line}");
        }
        assert_eq!(advice("staus"), None);
        assert_eq!(advice("plan delete"), None);
    }
}
