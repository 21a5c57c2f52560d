//! Lists and downloads the files of a directory in the Mesos sandbox of an earlier scheduler.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use etcd_backup::sandbox::SandboxFiles;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt};
use mesos_v1::{AgentFiles, OperatorClient, OperatorError};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::agents;
use super::translate;

/// The default port of a Mesos agent, which every DC/OS cluster uses too.
const AGENT_PORT: u16 = 5051;

/// An agent that sends nothing for this long is considered unreachable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// How many directory levels are listed. The files of a backup store are at
/// `SERVICE/CLUSTER/ID/FILE`.
const DIRECTORY_LEVELS: usize = 4;

/// Why a sandbox cannot be read. Each message completes a sentence that begins with "Agent HOST".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("no longer has that sandbox")]
    SandboxDeleted,
    #[error("is not connected to Mesos")]
    AgentNotConnected,
    #[error(
        "demands a credential that it knows. Set service.service_account and its secret, or scheduler.mesos_credential"
    )]
    Unauthenticated,
    #[error(
        "does not let the scheduler read sandboxes. Grant the service account `read` on dcos:mesos:agent:sandbox:app_id, or \
         allow service.principal in the agents' ACL `access_sandboxes`"
    )]
    Forbidden,
    #[error("does not show that sandbox: {0}")]
    Unreadable(String),
}

/// An entry of `/files/browse`.
#[derive(Deserialize)]
struct DirectoryEntry {
    path: String,
    size: u64,
    mode: String,
}

/// Lists all files below a directory on an agent. First waits for `master` to be set, which happens
/// shortly after startup, once the scheduler has logged in.
pub(crate) async fn open_once_logged_in(
    master: &OnceLock<OperatorClient>,
    host: &str,
    directory: &str,
) -> Result<SandboxFiles, SandboxError> {
    let logged_in = async {
        loop {
            match master.get() {
                Some(master) => return master,
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    match timeout(IDLE_TIMEOUT, logged_in).await {
        Ok(master) => open(master, host, directory).await,
        Err(_) => Err(SandboxError::Unreadable(
            "the scheduler has no access to Mesos yet".to_owned(),
        )),
    }
}

async fn open(
    master: &OperatorClient,
    host: &str,
    directory: &str,
) -> Result<SandboxFiles, SandboxError> {
    let address = registered_address(master, host).await;
    let agent = match &address {
        Some(address) => {
            master.set_agent_hostname(address, host);
            master.agent_files(address)
        }
        // An agent serves its files even while it is not registered with a master. No credential is
        // sent, because another machine may have its address by now.
        None => master
            .agent_files(&format!("{host}:{AGENT_PORT}"))
            .anonymous(),
    };
    let sizes = list(&agent, directory).await.map_err(|error| match error {
        OperatorError::Refused { status: 404, .. } => SandboxError::SandboxDeleted,
        OperatorError::Refused { status: 403, .. } => SandboxError::Forbidden,
        _ if address.is_none() => SandboxError::AgentNotConnected,
        OperatorError::Refused { status: 401, .. } => SandboxError::Unauthenticated,
        error => SandboxError::Unreadable(error.to_string()),
    })?;
    let directory = directory.to_owned();
    let download =
        move |file: &str| download(agent.clone(), format!("{directory}/{file}"));
    Ok(SandboxFiles::new(sizes, Arc::new(download)))
}

async fn registered_address(master: &OperatorClient, host: &str) -> Option<String> {
    let listed = timeout(IDLE_TIMEOUT, agents::list(master))
        .await
        .ok()?
        .ok()?;
    let mut agents = translate::agents::agents(&listed, "").into_iter();
    let agent = agents.find(|agent| {
        agent.hostname.0 == host && translate::agents::is_registered(agent)
    })?;
    Some(agent.address)
}

/// Returns the path (relative to `root`) and the size in bytes of each file below `root`.
async fn list(
    agent: &AgentFiles,
    root: &str,
) -> Result<Vec<(String, u64)>, OperatorError> {
    let mut files = Vec::new();
    let mut directories = vec![String::new()];
    for _ in 0..DIRECTORY_LEVELS {
        for directory in std::mem::take(&mut directories) {
            let answer = agent
                .browse(format!("{root}/{directory}").trim_end_matches('/'))
                .await?;
            let entries: Vec<DirectoryEntry> =
                serde_json::from_slice(&answer).map_err(|error| {
                    OperatorError::BadAnswer {
                        server: "the agent".to_owned(),
                        call: "/files/browse",
                        why: error.to_string(),
                    }
                })?;
            for entry in entries {
                let name = entry.path.rsplit('/').next().unwrap_or_default();
                if entry.mode.starts_with('d') {
                    directories.push(format!("{directory}{name}/"));
                } else {
                    files.push((format!("{directory}{name}"), entry.size));
                }
            }
        }
    }
    Ok(files)
}

fn download(agent: AgentFiles, file: String) -> BoxStream<'static, io::Result<Bytes>> {
    let content = async move {
        let response = timeout(IDLE_TIMEOUT, agent.download(&file))
            .await?
            .map_err(io::Error::other)?;
        Ok(stream::try_unfold(response, async |mut response| {
            let chunk = timeout(IDLE_TIMEOUT, response.chunk())
                .await?
                .map_err(io::Error::other)?;
            Ok(chunk.map(|chunk| (chunk, response)))
        }))
    };
    content.try_flatten_stream().boxed()
}
