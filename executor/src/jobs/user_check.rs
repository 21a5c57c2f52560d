//! The part of an options trial that checks a new `service.user`.
//!
//! Changing the user replaces each member by a new member with a new executor and sandbox. The old
//! executor can inspect only its own agent. A directory there that the user cannot enter therefore
//! fails the trial only if the new member has to run on the same agent, as that user.

use std::path::Path;

use etcd_launch::TrialRequest;
use mesos_v1::ExecutorHandle;
use tokio::process::Command;

use crate::process::closed_directory;

/// What is known about the new member that will replace this executor's member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Successor {
    /// Whether the new member can join on another agent while the old member keeps serving. In that
    /// case, its start is a safe test of the new user.
    may_use_other_agent: bool,
    /// Whether this agent has `--no-switch_user`, and so runs the new member as the agent's own
    /// user regardless of `service.user`.
    runs_as_agent_user: bool,
}

impl Successor {
    pub(crate) async fn find(request: &TrialRequest, agent: &ExecutorHandle) -> Self {
        let mut flags = None;
        if request.launch_config.user.is_some() && !request.has_spare_agent {
            match agent.agent_flags().await {
                Ok(json) => flags = Some(json),
                Err(error) => {
                    tracing::info!(%error, "assuming that the agent switches users")
                }
            }
        }
        Successor {
            may_use_other_agent: request.has_spare_agent,
            runs_as_agent_user: flags.is_some_and(|json| disables_switch_user(&json)),
        }
    }
}

/// Whether the agent's flags, given as JSON, turn off `switch_user`. The flag is on by default, and
/// Mesos reports each flag's value as a string.
fn disables_switch_user(flags: &[u8]) -> bool {
    let response: serde_json::Value = serde_json::from_slice(flags).unwrap_or_default();
    response["flags"]["switch_user"] == "false"
}

/// Checks that a new member can run as `user`. `host` and `sandbox` are those of this executor.
///
/// # Errors
///
/// Returns a message that tells the operator what to correct.
pub(super) async fn validate(
    user: &str,
    successor: Successor,
    host: &str,
    sandbox: &Path,
) -> Result<(), String> {
    if is_unknown_user(user).await {
        return Err(format!(
            "user {user} does not exist on agent {host}. Create it there"
        ));
    }
    if successor.may_use_other_agent || successor.runs_as_agent_user {
        return Ok(());
    }
    match closed_directory::find_for_user(user, sandbox).await {
        Some(closed) => Err(format!("on agent {host}, {closed}")),
        None => Ok(()),
    }
}

/// Whether `user` does not exist on this agent. This runs `id`, because users can also come from a
/// directory service.
async fn is_unknown_user(user: &str) -> bool {
    let result = Command::new("id").arg("--").arg(user).output().await;
    result.is_ok_and(|output| !output.status.success())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn a_closed_directory_counts_only_if_the_user_has_to_enter_it() {
        let work = tempfile::tempdir().unwrap();
        fs::set_permissions(work.path(), Permissions::from_mode(0o750)).unwrap();
        let sandbox = work.path().join("executors/etcd-0/runs/1");
        fs::create_dir_all(&sandbox).unwrap();
        // Only root can test access as another user, so the check never fails for other users.
        let is_root = rustix::process::geteuid().is_root();
        for (may_use_other_agent, keeps_user_of_agent, is_refused) in [
            (false, false, is_root),
            (true, false, false),
            (false, true, false),
        ] {
            let successor = Successor {
                may_use_other_agent,
                runs_as_agent_user: keeps_user_of_agent,
            };
            let result = validate("nobody", successor, "host", &sandbox).await;
            assert_eq!(result.is_err(), is_refused, "{successor:?}: {result:?}");
        }
    }

    #[test]
    fn only_the_flag_itself_shows_that_users_are_not_switched() {
        assert!(disables_switch_user(
            br#"{"flags": {"switch_user": "false"}}"#
        ));
        assert!(!disables_switch_user(
            br#"{"flags": {"switch_user": "true"}}"#
        ));
        assert!(!disables_switch_user(b"<html>"));
    }
}
