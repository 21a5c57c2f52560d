//! Measures the CPU time of a script and all its descendant processes, unaffected by other work on
//! the machine.
//!
//! The kernel adds the CPU time of a process to the process that waits for it. Daemons detach from
//! their parent, so this binary runs itself again for each script, as a subreaper that inherits the
//! daemons and waits for them.

use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, WaitOptions, getpid, set_child_subreaper, wait};

use crate::time_spent::TICK;

/// If this flag is the binary's first argument, the binary calls [`run_as_subreaper`] with its
/// second argument as the script.
pub(crate) const SUBREAPER_FLAG: &str = "--cpu-of";

/// The timeout for one script, which equals the time limit of CI.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(90 * 60);

/// Returns the command that [`cpu_time_of`] runs to measure `script`. The script inherits the
/// command's working directory and environment.
pub(crate) fn command(script: &str) -> Result<tokio::process::Command> {
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args([SUBREAPER_FLAG, script]);
    Ok(command)
}

pub(crate) async fn cpu_time_of(
    command: &mut tokio::process::Command,
) -> Result<Duration> {
    let command = command.stdin(Stdio::null()).stdout(Stdio::piped());
    let output = command.kill_on_drop(true).spawn()?.wait_with_output();
    let output = tokio::time::timeout(SCRIPT_TIMEOUT, output).await;
    let output = output.with_context(|| format!("{command:?} takes too long"))??;
    ensure!(output.status.success(), "{command:?} has failed");
    Ok(TICK * String::from_utf8(output.stdout)?.trim().parse::<u32>()?)
}

/// Runs a script, and prints the total CPU time in clock ticks of all its processes that have
/// exited. The script's own output goes to stderr.
pub(crate) fn run_as_subreaper(script: &str) -> Result<()> {
    set_child_subreaper(Some(getpid()))?;
    let mut shell = Command::new("sh");
    let shell = shell.args(["-c", script]).stdout(std::io::stderr());
    let shell = Pid::from_child(&shell.spawn()?);
    let status = loop {
        if let Some((pid, status)) = wait(WaitOptions::empty())?
            && pid == shell
        {
            break status;
        }
    };
    ensure!(status.exit_status() == Some(0), "`{script}` has failed");
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}

    // `cutime` and `cstime` are fields 16 and 17 (proc_pid_stat(5)). Counting starts after field 2,
    // which is the process name in parentheses.
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, after_name) = stat.rsplit_once(") ").context("no process status")?;
    let ticks = after_name
        .split(' ')
        .skip(13)
        .take(2)
        .map(str::parse::<u32>);
    println!("{}", ticks.sum::<Result<u32, _>>()?);
    Ok(())
}
