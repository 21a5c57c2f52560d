//! Verifies a backup: restores it into an etcd of its own, on loopback ports, and looks at the
//! data there.

use std::io::ErrorKind;
use std::path::Path;

use etcd_launch::SNAPSHOT_FILE;
use etcd_launch::verification::{DataSeen, Verified, VerifyBackup};
use mesos_v1::{ExecutorEvent, ExecutorHandle, v1};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::jobs::download::{download, key_label};
use crate::jobs::lone_etcd::LoneEtcd;
use crate::jobs::restoring;
use crate::log::data_signs::shows_wrong_database;
use crate::process::program_check::check_program;

/// For the data of the backup, below the sandbox.
const DIRECTORY: &str = "verification";
/// Only the member itself knows it. `etcdutl` and etcd have to agree.
const PEER_URL: &str = "http://127.0.0.1:2380";

/// Verifies it, and reports the result as the end of the task.
///
/// Must be awaited on the main thread, see [`crate::etcd_process`].
pub async fn run(
    request: &VerifyBackup,
    task_id: v1::TaskId,
    handle: &ExecutorHandle,
    events: &mut mpsc::Receiver<ExecutorEvent>,
    sandbox: &Path,
) {
    let status = |state: v1::TaskState, message: String| v1::TaskStatus {
        task_id: task_id.clone(),
        state: state.into(),
        message: Some(message),
        labels: Some(key_label()),
        ..Default::default()
    };
    let report = |status: v1::TaskStatus| {
        info!(message = status.message(), "reported");
        if handle.update(status).is_err() {
            warn!("the session with the agent is over; the report is lost");
        }
    };
    report(status(
        v1::TaskState::TaskRunning,
        format!("restoring backup {}", request.backup),
    ));
    let verified = tokio::select! {
        verified = verify(request, sandbox) => verified,
        () = asked_to_stop(events) => Err("it was asked to stop".to_owned()),
    };
    remove_data(sandbox).await;
    report(match verified {
        Ok(verified) => v1::TaskStatus {
            // This is plain data, so creating the JSON cannot fail.
            data: serde_json::to_vec(&verified).ok().map(Into::into),
            ..status(
                v1::TaskState::TaskFinished,
                match verified {
                    Verified::Restored(_) => "the backup was restored".to_owned(),
                    Verified::Damaged { why } => why,
                },
            )
        },
        Err(why) => status(v1::TaskState::TaskFailed, why),
    });
}

/// The data is not encrypted, and Mesos keeps a sandbox for a week.
async fn remove_data(sandbox: &Path) {
    let removed = [
        tokio::fs::remove_file(sandbox.join(SNAPSHOT_FILE)).await,
        tokio::fs::remove_dir_all(sandbox.join(DIRECTORY)).await,
    ];
    for error in removed.into_iter().filter_map(Result::err) {
        if error.kind() != ErrorKind::NotFound {
            warn!(%error, "cannot delete the data of the verification");
        }
    }
}

async fn asked_to_stop(events: &mut mpsc::Receiver<ExecutorEvent>) {
    loop {
        match events.recv().await {
            Some(ExecutorEvent::Kill { .. } | ExecutorEvent::Shutdown) | None => return,
            Some(_) => {}
        }
    }
}

/// The error says why nothing is known of the backup.
async fn verify(request: &VerifyBackup, sandbox: &Path) -> Result<Verified, String> {
    let programs = sandbox.join(&request.etcd.directory);
    for (name, checksum) in &request.etcd.checksums {
        check_program(&programs.join(name), Some(checksum))
            .map_err(|it| it.to_string())?;
    }
    let of_member = [
        "--name=verification".to_owned(),
        format!("--data-dir={DIRECTORY}"),
        format!("--initial-cluster=verification={PEER_URL}"),
        format!("--initial-advertise-peer-urls={PEER_URL}"),
    ];
    let mut arguments = ["snapshot", "restore", SNAPSHOT_FILE]
        .map(str::to_owned)
        .to_vec();
    arguments.extend(of_member.clone());
    let tool = restoring::tool(&programs)?;
    let downloaded = download(&request.snapshot_url, &sandbox.join(SNAPSHOT_FILE)).await;
    downloaded.map_err(|why| format!("cannot download the snapshot: {why}"))?;
    if let Err(why) = restoring::run(&tool, &arguments, sandbox).await {
        return damaged(why);
    }
    if !sandbox.join(DIRECTORY).exists() {
        return Err(restoring::MISSING_TOOL.to_owned());
    }

    let mut etcd = LoneEtcd::start(&programs, of_member.to_vec(), sandbox)?;
    let revision = match etcd.ready(0).await {
        Ok(revision) => revision,
        Err(why) => return damaged(why),
    };
    let content = etcd.client().await?.content(request.revision).await;
    if let Err(why) = &content {
        warn!(%why, "the keys are not counted");
    }
    etcd.process.kill();
    etcd.process.ended().await;
    Ok(Verified::Restored(DataSeen {
        revision,
        content: content.ok(),
    }))
}

/// Only a proof condemns a backup. A wrong checksum may be the agent's fault, so the scheduler compares that
/// itself after any other failure.
fn damaged(why: String) -> Result<Verified, String> {
    if shows_wrong_database(&why) {
        Ok(Verified::Damaged { why })
    } else {
        Err(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wrong_content_is_damage() {
        for (message, is_damage) in [
            ("Error: invalid database", true),
            (
                "panic: freepages: failed to get all reachable pages (page 7: out of bounds: 5)",
                true,
            ),
            (
                "Error: open member/snap/db: too many open files in system",
                false,
            ),
            ("Error: expected sha256 [1 2], got [3 4]", false),
            ("runtime: failed to create new OS thread", false),
            (
                "etcd exited with 1: listen tcp 127.0.0.1:4711: bind: address already in use",
                false,
            ),
            ("fatal error: fault", false),
            ("etcdutl failed without output", false),
        ] {
            assert_eq!(damaged(message.to_owned()).is_ok(), is_damage, "{message}");
        }
    }
}
