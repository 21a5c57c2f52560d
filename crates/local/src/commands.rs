//! Runs external commands with a timeout. Their output goes to a file, so that no command blocks on
//! a full pipe, and error messages can show the last lines.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::error::OrCannot;

/// How many of a failed command's last output lines are shown. The cause is usually among them.
const ERROR_OUTPUT_LINES: usize = 15;
/// The timeout for creating a Python virtual environment, which normally takes seconds.
const VENV_TIMEOUT: Duration = Duration::from_secs(180);
/// How often to check whether a command has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs `command` to completion, and returns its stdout and stderr interleaved. `action` completes
/// the error message "cannot ...".
pub(crate) fn run(
    mut command: Command,
    action: &str,
    timeout: Duration,
    log: &Path,
) -> Result<String> {
    let out = File::create(log).or_cannot("create", log)?;
    let err = out.try_clone()?;
    // The output must be English, since callers search for words in it.
    command
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(err);
    if let Err(why) = spawn_and_wait(&mut command, timeout) {
        let (command, last) = (
            format_command_line(&command),
            last_lines(log, ERROR_OUTPUT_LINES),
        );
        bail!("cannot {action}: {command}: {why:#}\n{last}");
    }
    let output = fs::read(log).or_cannot("read", log)?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

fn spawn_and_wait(command: &mut Command, timeout: Duration) -> Result<()> {
    let mut child = command.spawn().context("cannot start it")?;
    let deadline = Instant::now() + timeout;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => bail!("{status}"),
            None if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            None => {
                // Killing fails only if the process has just exited. `wait()` then returns its
                // status.
                let _ = child.kill();
                let _ = child.wait();
                bail!("not finished within {} s", timeout.as_secs());
            }
        }
    }
}

/// Creates an empty Python virtual environment.
pub(crate) fn create_venv(environment: &Path, log: &Path) -> Result<()> {
    let mut command = Command::new("python3");
    command.args(["-m", "venv"]).arg(environment);
    let action = "create a Python environment";
    run(command, action, VENV_TIMEOUT, log).map(drop)
}

/// Formats the command line for messages.
pub(crate) fn format_command_line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    words.join(" ")
}

/// Returns the last lines of a log file, or an empty string if the file cannot be read.
pub(crate) fn last_lines(log: &Path, count: usize) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}
