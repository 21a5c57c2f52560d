//! `dcos-etcd`: the `dcos etcd` subcommand, usable by itself.
//!
//! [`commands::Command`] is what can be typed. Most commands send one request of `etcd_api::requests`, and print its
//! response as operators of DC/OS SDK services know it.

mod arguments;
mod called_as;
mod client;
mod commands;
mod failure;
mod other_tools;
mod output;
#[cfg(test)]
#[path = "../tests/fixtures/samples.rs"]
mod samples;

use std::process::ExitCode;

use clap::error::ErrorKind;
use console::Term;

use crate::called_as::Call;
use crate::commands::grammar::help::EXAMPLE_PREFIX;
use crate::commands::grammar::{parse_command_line, suggestions};
use crate::commands::{Context, non_empty_env_var};
use crate::failure::{Failure, exit};
use crate::output::{Output, one_line, wrap};

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // Fails only if it is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let call = Call::new(std::env::args_os());
    let mut output = Output::standard(
        non_empty_env_var("NO_COLOR").as_deref(),
        non_empty_env_var("TERM").as_deref(),
    );
    if let Some(description) = call.self_description() {
        return ended(&call, false, output.print(description));
    }
    let (common, command) = match parse_command_line(&call) {
        Ok(typed) => typed,
        Err(error) => return not_understood(&call, &error, &output),
    };
    output.json = common.json || common.output.as_deref() == Some("json");
    output.verbose = common.verbose;
    let context = Context {
        global_options: &common,
        call: &call,
        output: &output,
    };
    let done = commands::run(command, &context).await;
    ended(&call, output.json, done)
}

/// `--help` and `--version` are answers. Everything else is an error.
fn not_understood(call: &Call, error: &clap::Error, output: &Output) -> ExitCode {
    let text = error
        .to_string()
        .replace(EXAMPLE_PREFIX, &format!("\n  {} ", call.typed()));
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        return ended(call, false, output.prose(&text));
    }
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        // Printed like `--help`, but a script must not take it for a success.
        let _ = output.prose(&text);
        return exit_code(call, Failure::Usage(text).exit_code());
    }
    let words: Vec<_> = call
        .arguments
        .iter()
        .map(|it| it.to_string_lossy())
        .collect();
    // `-o json` may be one word or two.
    let json = [
        "--json",
        "-ojson",
        "-o json",
        "--output=json",
        "--output json",
    ];
    let typed = format!(" {} ", words.join(" "));
    let json = json.iter().any(|it| typed.contains(&format!(" {it} ")));
    let text = suggestions::explain(error, &words)
        .unwrap_or_else(|| text.trim_end().trim_start_matches("error: ").to_owned());
    ended(call, json, Err(Failure::Usage(text)))
}

/// Prints the error and chooses the exit code. Called by `dcos`, all errors end with 1,
/// as with the SDK's CLI.
fn ended(call: &Call, json: bool, done: Result<(), Failure>) -> ExitCode {
    let Err(failure) = done else {
        return ExitCode::SUCCESS;
    };
    if !failure.is_silent() {
        let label = failure.label();
        match (json, call.shows_only_first_line()) {
            (true, _) => eprintln!("{}", failure.to_json()),
            (false, false) => eprintln!(
                "{}",
                wrap::fit_to_terminal(
                    &Term::stderr(),
                    &format!("dcos-etcd: {label}: {failure}")
                )
            ),
            (false, true) => {
                let text = failure.to_string();
                let text = text.replacen("\n- ", " ", 1).replace("\n- ", "; ");
                eprintln!("dcos-etcd: {label}: {}", one_line(&text));
            }
        }
    }
    exit_code(call, failure.exit_code())
}

fn exit_code(call: &Call, code: u8) -> ExitCode {
    match code {
        0 => ExitCode::SUCCESS,
        _ if call.module.is_some() => exit::REFUSED.into(),
        code => code.into(),
    }
}
