//! Verifies a backup: restores it into an etcd of its own, on loopback ports, and looks at the
//! data there.

use std::io::ErrorKind;
use std::path::Path;

use etcd_admin::MemberClient;
use etcd_launch::SNAPSHOT_FILE;
use etcd_launch::fault::Fault;
use mesos_v1::v1::TaskState::{TaskFailed, TaskFinished, TaskRunning};
use serde_json::json;

use etcd_launch::verification::{DataSeen, VerificationFailure, Verified, VerifyBackup};
use mesos_v1::{ExecutorEvent, ExecutorHandle, v1};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::error::JobError;
use crate::jobs::download::{download, key_label};
use crate::jobs::lone_etcd::LoneEtcd;
use crate::jobs::restoring;
use crate::process::program_check::check_program;

/// For the data of the backup, below the sandbox.
const DIRECTORY: &str = "verification";
/// Only the member itself knows it. `etcdutl` and etcd have to agree.
const PEER_URL: &str = "http://127.0.0.1:2380";

/// Verifies it, and reports the result as the end of the task.
///
/// Must be awaited on the main thread, see [`crate::etcd_process`].
pub(crate) async fn run(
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
        TaskRunning,
        format!("restoring backup {}", request.backup),
    ));
    let verified = tokio::select! {
        verified = verify(request, sandbox) => verified,
        () = asked_to_stop(events) => Err(anyhow::anyhow!("it was asked to stop").into()),
    };
    remove_data(sandbox).await;
    let (state, why) = match &verified {
        Ok(_) => (TaskFinished, "the backup was restored".to_owned()),
        Err(error) if error.fault() == Fault::Data => (TaskFinished, error.to_string()),
        Err(error) => (TaskFailed, error.to_string()),
    };
    let data = match verified.map_err(|error| error.fault()) {
        Ok(seen) => json!(Verified::Restored(seen)),
        Err(Fault::Data) => json!(Verified::Damaged { why: why.clone() }),
        Err(fault) => json!(VerificationFailure { fault }),
    };
    report(v1::TaskStatus {
        data: Some(data.to_string().into()),
        ..status(state, why)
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

async fn verify(request: &VerifyBackup, sandbox: &Path) -> Result<DataSeen, JobError> {
    let programs = sandbox.join(&request.etcd.directory);
    for (name, checksum) in &request.etcd.checksums {
        check_program(&programs.join(name), Some(checksum))?;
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
    let file = sandbox.join(SNAPSHOT_FILE);
    let downloaded = download(&request.snapshot_url, &file).await;
    downloaded.map_err(JobError::Download)?;
    restoring::run(&tool, &arguments, sandbox).await?;
    if !sandbox.join(DIRECTORY).exists() {
        return Err(JobError::MissingEtcdutl);
    }

    let (mut etcd, revision) = LoneEtcd::start(&programs, &of_member, sandbox, 0).await?;
    let client = MemberClient::connect(&etcd.url, None).await?;
    let content = client.content(request.revision).await;
    if let Err(why) = &content {
        warn!(%why, "the keys are not counted");
    }
    etcd.process.kill();
    etcd.process.ended().await;
    let content = content.ok();
    Ok(DataSeen { revision, content })
}
