//! Tracks the standby schedulers. Each waits in the queue of the leader lock, and publishes a
//! report about itself in an ephemeral ZooKeeper node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_api::status::StandbyStatus;
use etcd_planner::status::facts::CredentialProblem;
use serde::{Deserialize, Serialize};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use super::election::{Lock, lock_holder_name, own_holder_name};
use super::{StoreError, Trouble, ZooKeeper, ZooKeeperPlace, acl, within};
use crate::adapters::credential_file::Fingerprint;

pub(super) const STANDBYS_NODE: &str = "standbys";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The report that a standby publishes in its ZooKeeper node. Standbys are upgraded first, so the
/// previous release must be able to read it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StandbyReport {
    #[serde(flatten)]
    pub(crate) status: StandbyStatus,
    /// The fingerprints of the standby's ZooKeeper passwords and CA encryption keys.
    #[serde(default)]
    pub(crate) secrets: Vec<Fingerprint>,
    /// The paths of the standby's options file and binary, if they have changed since it started.
    #[serde(default)]
    pub(crate) changed_files: Vec<String>,
    /// The options whose secret files differ from those of the active scheduler, in a way that does
    /// not prevent a takeover.
    #[serde(default)]
    pub(crate) other_secrets: Vec<String>,
    /// Whether one of the standby's problems is a failing backup store, which may affect all
    /// schedulers.
    #[serde(default)]
    pub(crate) is_store_failing: bool,
}

impl StandbyReport {
    /// Returns a problem if one of `standbys` does not have `secret`, the new secret in the file of
    /// `option`.
    pub(crate) fn missing_secret_problem(
        standbys: &[Self],
        secret: &Fingerprint,
        option: &str,
    ) -> Option<CredentialProblem> {
        let standby = standbys
            .iter()
            .find(|standby| !standby.secrets.contains(secret))?;
        Some(CredentialProblem::StandbyLacksSecret {
            standby: standby.status.label().to_owned(),
            option: option.to_owned(),
        })
    }
}

impl ZooKeeper {
    /// Returns the reports of the standbys, or `None` until they have been listed for the first
    /// time.
    pub(crate) fn standby_reports(&self) -> Option<Vec<StandbyReport>> {
        self.lock().ok()?.0.lock().standbys.clone()
    }

    /// Publishes this scheduler's report in an ephemeral node, which lasts as long as the ZooKeeper
    /// session.
    pub(crate) fn report_standby(
        &self,
        mut report: StandbyReport,
    ) -> Result<(), StoreError> {
        report.status.name = own_holder_name();
        let json = serde_json::to_vec(&report).unwrap_or_default();
        let client = self.client();
        let queue_path = format!("{}/lock", self.place.path);
        let parent = format!("{}/{STANDBYS_NODE}", self.place.path);
        let path = format!("{parent}/{}", client.session_id());
        let written = self.ask(async move {
            match client.set_data(&path, &json, None).await {
                Err(Error::NoNode) => {
                    let acl = acl::read_acl(&client, &queue_path).await?;
                    let acls = Acls::new(&acl);
                    client
                        .mkdir(&parent, &CreateMode::Persistent.with_acls(acls))
                        .await?;
                    client
                        .create(&path, &json, &CreateMode::Ephemeral.with_acls(acls))
                        .await
                        .map(drop)
                }
                result => result.map(drop),
            }
        });
        written.map_err(|error| Trouble::from(error).at(&self.place))
    }

    /// The name of the scheduler that holds the lock, if that is another process.
    pub(crate) fn active_scheduler(&self) -> Result<Option<String>, StoreError> {
        let client = self.client();
        let queue_path = format!("{}/lock", self.place.path);
        let first = self.ask(async move { lock_holder_name(&client, &queue_path).await });
        match first {
            Ok(name) => Ok((name != own_holder_name()).then_some(name)),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(Trouble::from(error).at(&self.place)),
        }
    }
}

/// Keeps the list of standbys current while the store is open.
pub(super) async fn watch(location: ZooKeeperPlace, lock: Arc<Lock>) {
    loop {
        let client = lock.client();
        if let Ok(standbys) = within(list(&client, &location.path)).await {
            lock.0.lock().standbys = Some(standbys);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn list(
    client: &Client,
    root: &str,
) -> Result<Vec<StandbyReport>, Error> {
    // The queue may still have nodes from an earlier session of the same process, so duplicates and
    // this process itself are removed.
    let mut waiting =
        BTreeSet::from_iter(children_data(client, &format!("{root}/lock")).await?);
    waiting.remove(&own_holder_name());
    let reports = children_data(client, &format!("{root}/{STANDBYS_NODE}")).await?;
    let reports: Vec<StandbyReport> = reports
        .iter()
        .filter_map(|json| serde_json::from_str(json).ok())
        .collect();
    let standbys = waiting.into_iter().map(|name| {
        let report = reports.iter().rfind(|report| report.status.name == name);
        let status = StandbyStatus {
            name,
            ..StandbyStatus::default()
        };
        report.cloned().unwrap_or(StandbyReport {
            status,
            ..StandbyReport::default()
        })
    });
    Ok(standbys.collect())
}

/// Returns the data of each child of the node `parent`, oldest child first.
async fn children_data(client: &Client, parent: &str) -> Result<Vec<String>, Error> {
    let names = match client.list_children(parent).await {
        Err(Error::NoNode | Error::NoAuth) => Vec::new(),
        names => names?,
    };
    let mut by_age = BTreeMap::new();
    for name in names {
        let (data, stat) = match client.get_data(&format!("{parent}/{name}")).await {
            // The node may be unreadable if its standby was given credentials before this
            // scheduler.
            Err(Error::NoNode | Error::NoAuth) => continue,
            child => child?,
        };
        by_age.insert(stat.czxid, String::from_utf8_lossy(&data).into_owned());
    }
    Ok(by_age.into_values().collect())
}
