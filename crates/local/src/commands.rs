//! Runs programs of the machine with a time limit. Their output goes to a file, so that
//! no program blocks on a full pipe, and errors can show its last lines.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::error::OrCannot;

/// Enough lines for the reason, which comes last.
const LINES_SHOWN: usize = 15;
/// Takes seconds; minutes mean that something is stuck.
const ENVIRONMENT_LIMIT: Duration = Duration::from_secs(180);
/// How often it is checked whether a command has ended.
const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// Runs `command` to its end and returns its output, with errors in between.
pub(crate) fn run(
    mut command: Command,
    doing: &str,
    limit: Duration,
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
    if let Err(why) = spawn_and_wait(&mut command, limit) {
        let (command, last) = (shown(&command), last_lines(log, LINES_SHOWN));
        bail!("cannot {doing}: {command}: {why:#}\n{last}");
    }
    let output = fs::read(log).or_cannot("read", log)?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

fn spawn_and_wait(command: &mut Command, limit: Duration) -> Result<()> {
    let mut child = command.spawn().context("cannot start it")?;
    let deadline = Instant::now() + limit;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => bail!("{status}"),
            None if Instant::now() < deadline => std::thread::sleep(BETWEEN_LOOKS),
            None => {
                // Killing fails only if the program has just ended. wait() then returns
                // its status.
                let _ = child.kill();
                let _ = child.wait();
                bail!("not finished within {} s", limit.as_secs());
            }
        }
    }
}

/// Makes an empty Python environment.
pub(crate) fn make_environment(environment: &Path, log: &Path) -> Result<()> {
    let mut command = Command::new("python3");
    command.args(["-m", "venv"]).arg(environment);
    let doing = "create a Python environment";
    run(command, doing, ENVIRONMENT_LIMIT, log).map(drop)
}

/// The command line, for messages.
pub(crate) fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    words.join(" ")
}

/// The last lines of a log. Nothing if there is none.
pub(crate) fn last_lines(log: &Path, shown: usize) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(shown)..].join("\n")
}
