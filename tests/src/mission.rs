//! The operations that the end-to-end test `mission` and `make test-cluster` share. Each one checks
//! its own result.

use anyhow::{Result, ensure};
use etcd_api::ServiceStatus;

use crate::service::{member_ids, task_ids};

/// Operates a service through the CLI.
pub trait Operator {
    /// Runs the CLI with these arguments, and returns its progress lines.
    fn operate(&self, arguments: &str) -> Result<String>;

    /// Waits until the service has exactly `members` members, all of them healthy.
    fn wait_until_healthy(&self, members: usize) -> Result<ServiceStatus>;

    /// Replaces the last member.
    fn replace(&self, members: usize) -> Result<()> {
        let (before, last) =
            (member_ids(&self.wait_until_healthy(members)?), members - 1);
        self.operate(&format!("pod replace etcd-{last} --wait"))?;
        let after = member_ids(&self.wait_until_healthy(members)?);
        ensure!(
            after[..last] == before[..last] && after[last] != before[last],
            "the members {before:?} became {after:?}"
        );
        Ok(())
    }

    /// Runs a command that has to restart every member in place, and returns its progress lines.
    fn roll(&self, members: usize, arguments: &str) -> Result<String> {
        let before = self.wait_until_healthy(members)?;
        let progress = self.operate(arguments)?;
        let after = self.wait_until_healthy(members)?;
        ensure!(
            member_ids(&after) == member_ids(&before),
            "a member was replaced"
        );
        ensure!(
            task_ids(&after)
                .iter()
                .all(|task| !task_ids(&before).contains(task)),
            "a member was not restarted"
        );
        Ok(progress)
    }

    /// Grows to five members.
    fn grow(&self) -> Result<()> {
        self.operate("update start --set node.count=5 --wait")?;
        self.wait_until_healthy(5).map(drop)
    }

    /// Restores the cluster from a backup.
    fn restore(&self, members: usize, backup: &str) -> Result<()> {
        let before = self.wait_until_healthy(members)?.cluster.cluster_id;
        self.operate(&format!("restore {backup} --yes --wait"))?;
        ensure!(
            self.wait_until_healthy(members)?.cluster.cluster_id != before,
            "the cluster was not replaced"
        );
        Ok(())
    }
}
