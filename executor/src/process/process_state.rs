//! Detects whether a process is suspended or blocked on I/O, which the process cannot report in its
//! own log.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use etcd_launch::health::ProcessState;

/// The delay between the two samples of the threads' states. A thread that waits for a healthy disk
/// is running again after this time.
const RESAMPLE_DELAY: Duration = Duration::from_millis(500);

/// Returns why the process is stuck, or `None` if it is running or has exited. If a thread looks
/// stuck, this blocks for `RESAMPLE_DELAY` to confirm it.
pub(crate) fn stuck_state(pid: u32) -> Option<ProcessState> {
    let first_sample = blocked_threads(pid);
    if first_sample.is_empty() {
        return None;
    }
    std::thread::sleep(RESAMPLE_DELAY);
    blocked_threads(pid)
        .into_iter()
        .find_map(|(thread, state)| {
            (first_sample.get(&thread) == Some(&state)).then_some(state)
        })
}

fn blocked_threads(pid: u32) -> BTreeMap<OsString, ProcessState> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    let blocked = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        // proc_pid_stat(5): the state follows the name, which is in parentheses.
        let (_, after_name) = stat.rsplit_once(") ")?;
        let state = match after_name.chars().next()? {
            'D' => ProcessState::BlockedOnIo,
            'T' | 't' => ProcessState::Suspended,
            _ => return None,
        };
        Some((thread.file_name(), state))
    };
    threads
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(blocked)
        .collect()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

    use super::*;

    #[test]
    fn a_suspended_process_is_recognized() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let pid = Pid::from_child(&child);
        kill_process(pid, Signal::STOP).unwrap();
        waitpid(Some(pid), WaitOptions::UNTRACED).unwrap();
        let suspended = stuck_state(child.id());
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(suspended, Some(ProcessState::Suspended));
        assert_eq!(stuck_state(child.id()), None);
    }
}
