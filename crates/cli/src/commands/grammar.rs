//! Defines and parses the whole command line, and generates the shell completions from that
//! definition.

pub(crate) mod help;
pub(crate) mod suggestions;

use clap::{Args, FromArgMatches, Subcommand};
use clap_complete::Shell;

use super::Command;
use crate::arguments::{Common, recovery_point};
use crate::called_as::Call;

const HELP_FOOTER: &str = "\
Environment: ETCDFW_URL, ETCDFW_TOKEN, ETCDFW_CA_FILE and ETCDFW_CERT_FILE, or SCHEDULER_URL and SCHEDULER_TOKEN. The dcos \
command line sets its own variables.
Exit codes: 0 done, 1 refused or not healthy, 64 wrong arguments, 69 scheduler not reached, \
74 output or file not written, 75 timed out, 76 answer not understood, 77 not permitted. \
Through the dcos command line, every error exits with 1.";

/// Returns the clap definition of all commands and options.
pub(crate) fn grammar() -> clap::Command {
    let root =
        clap::Command::new("dcos-etcd").next_help_heading("Options of all commands");
    let root = Command::augment_subcommands(Common::augment_args(root))
        .subcommand_required(true)
        .arg_required_else_help(true);
    help::with_groups(help::with_examples(root, ""))
        .about("Operates an etcd service on Mesos: plans, pods, members, events")
        .version(env!("CARGO_PKG_VERSION"))
        .after_help(HELP_FOOTER)
}

/// Returns the completion script for a shell.
pub(crate) fn completion(shell: Shell) -> String {
    // If the name contains a hyphen, the generated bash script completes nothing after the first
    // word.
    let name = match shell {
        Shell::Bash => "dcos_etcd",
        _ => "dcos-etcd",
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut grammar(), name, &mut script);
    let script = String::from_utf8_lossy(&script);
    let script = script.replace("-o default dcos_etcd", "-o default dcos-etcd");
    script.replacen("_dcos_etcd() {\n", BASH_FUNCTION_START, 1)
}

/// Replaces the start of the generated bash completion function. The completion of the `dcos`
/// client calls that function for `dcos etcd` without the arguments that bash passes, so this code
/// reconstructs them.
const BASH_FUNCTION_START: &str = r#"_dcos_etcd() {
    if (( $# == 0 )); then
        local COMP_WORDS=("${COMP_WORDS[@]:1}") COMP_CWORD=$((COMP_CWORD - 1))
        set -- "${COMP_WORDS[0]}" "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
    fi
"#;

/// Parses the command line into the global options and the command.
///
/// # Errors
///
/// Returns clap's error for invalid arguments. A request for help is returned as an error too.
pub(crate) fn parse_command_line(call: &Call) -> Result<(Common, Command), clap::Error> {
    let grammar = grammar().no_binary_name(true).bin_name(call.typed());
    let with_latest = recovery_point::with_implied_latest(&grammar, &call.arguments);
    let matches =
        grammar.try_get_matches_from(with_latest.as_ref().unwrap_or(&call.arguments))?;
    let mut command = Command::from_arg_matches(&matches)?;
    if let Command::Restore(args) = &mut command {
        args.is_backup_implied = with_latest.is_some();
    }
    Ok((Common::from_arg_matches(&matches)?, command))
}

#[cfg(test)]
mod manual_tests;
#[cfg(test)]
mod tests;
