//! Finds the members whose executor is older than release 1.7.0, which this release cannot work
//! with.
//!
//! The state records only the checksum of an executor. If the state directory has a copy of that
//! binary, the copy is run to get its version. There is no copy on DC/OS, or on a host whose
//! scheduler was never active. In that case an executor counts as outdated if the previous
//! scheduler was older than 1.7.0, or had not yet replaced the executor with its own.

use std::collections::BTreeSet;
use std::io::{BufReader, ErrorKind, Read};
use std::path::Path;
use std::time::Duration;

use etcd_launch::{Sha256, SlotName};
use serde_json::Value;

use crate::adapters::artifacts::KeptPrograms;
use crate::adapters::store::{Store, StoreError};

/// A major and a minor version.
type Release = (u64, u64);

const OLDEST_SUPPORTED: Release = (1, 7);
const VERSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for decompressing the stored events and samples. No release has stored more than this.
const MAX_HISTORY_BYTES: u64 = 16 * 1024 * 1024;

impl Store {
    /// Returns a message for the operator if outdated executors prevent the upgrade. Returns `None`
    /// if no executor is outdated, or if the state has already been upgraded.
    pub(crate) async fn outdated_executors_message(
        &self,
        state_dir: &Path,
    ) -> Result<Option<String>, StoreError> {
        if !self.has_format_before(super::FORMAT_OF_2_0_0)? {
            return Ok(None);
        }
        let pods = self.pods_with_outdated_executors(state_dir).await?;
        if pods.is_empty() {
            return Ok(None);
        }
        let pods: Vec<String> = pods.iter().map(SlotName::to_string).collect();
        Ok(Some(format!(
            "the executor of release 1.7.0 has not reached {}. Run the scheduler of 1.7.0 until \
             `plan status update` is complete, and then upgrade",
            pods.join(", ")
        )))
    }

    async fn pods_with_outdated_executors(
        &self,
        state_dir: &Path,
    ) -> Result<BTreeSet<SlotName>, StoreError> {
        let mut pods = BTreeSet::new();
        let Some(stored) = self.load()? else {
            return Ok(pods);
        };
        let target = self.target(stored.state.target())?;
        let target_executor = target.and_then(|stored| stored.target.program.executor);
        let is_scheduler_outdated = self
            .release_of_last_scheduler()
            .is_some_and(|release| release < OLDEST_SUPPORTED);
        for slot in stored.state.slots().values() {
            // The previous launch configuration counts too, since a member that fails during an
            // update returns to it.
            let previous = slot
                .update_attempt()
                .into_iter()
                .filter_map(|it| it.previous_config.as_ref());
            for launch_config in slot.launch_config().into_iter().chain(previous) {
                let Some(executor) = &launch_config.program.executor else {
                    pods.insert(slot.pod().slot());
                    continue;
                };
                let is_being_replaced = target_executor
                    .as_ref()
                    .is_some_and(|it| it.sha256 != executor.sha256);
                let is_outdated = match release_of_copy(state_dir, &executor.sha256).await
                {
                    Some(release) => release < OLDEST_SUPPORTED,
                    None => is_scheduler_outdated || is_being_replaced,
                };
                if is_outdated {
                    pods.insert(slot.pod().slot());
                }
            }
        }
        Ok(pods)
    }

    /// Returns the release of the previous scheduler, from the last `scheduler_started` event.
    /// Returns `None` if the stored events are lost or contain no such event.
    pub(super) fn release_of_last_scheduler(&self) -> Option<Release> {
        let packed = self.stored_history().ok()??;
        let json = zstd::Decoder::new(&packed[..])
            .ok()?
            .take(MAX_HISTORY_BYTES);
        let history: Value = serde_json::from_reader(BufReader::new(json)).ok()?;
        let mut events = history["events"].as_array()?.iter();
        let start = events.rfind(|event| event["what"]["kind"] == "scheduler_started")?;
        parse_release(start["what"]["version"].as_str()?)
    }
}

/// Runs the stored copy of an executor binary with `--version`, and returns its release. Returns
/// `None` if there is no intact copy, or if this host cannot run it.
async fn release_of_copy(state_dir: &Path, sha256: &Sha256) -> Option<Release> {
    let copies = KeptPrograms::in_state(state_dir).ok()?;
    copies.open(sha256).ok()?;
    let mut command = tokio::process::Command::new(copies.path(sha256));
    command.arg("--version").env_clear().kill_on_drop(true);
    let output = async {
        loop {
            match command.output().await {
                // A child process that was forked while the copy was being written briefly keeps
                // the file open for writing.
                Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                output => return output,
            }
        }
    };
    let output = tokio::time::timeout(VERSION_TIMEOUT, output).await;
    let text = String::from_utf8(output.ok()?.ok()?.stdout).ok()?;
    parse_release(text.strip_prefix("etcd-executor ")?)
}

fn parse_release(version: &str) -> Option<Release> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
