//! Starts etcd in such a way that it ends together with its executor.
//!
//! etcd must not run without its executor, which restarts it, stops it, and knows that it
//! uses the volume. So the executor starts itself again as `run-etcd`. That process asks
//! the kernel for SIGKILL at the death of its parent, checks that the parent still lives,
//! and then becomes etcd. The request survives `exec`, since etcd is not setuid.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

/// Becomes etcd. Returns only if that fails, with the reason.
pub(crate) fn become_etcd(
    parent: i32,
    program: &OsString,
    arguments: &[OsString],
) -> String {
    if let Err(error) = set_parent_process_death_signal(Some(Signal::KILL)) {
        return format!("cannot make etcd exit with its executor: {error}");
    }
    // The executor may have died before the request to the kernel.
    if getppid().map(Pid::as_raw_nonzero).map(i32::from) != Some(parent) {
        return "the executor has died".to_owned();
    }
    let mut command = Command::new(program);
    command.args(arguments);
    // etcd reads ETCD_* variables as flags, and refuses some of them beside flags.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD_") {
            command.env_remove(name);
        }
    }
    let error = command.exec();
    format!("{} cannot be executed: {error}", program.to_string_lossy())
}
