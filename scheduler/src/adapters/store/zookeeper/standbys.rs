//! Standbys wait in the queue of the lock, and describe themselves in ephemeral nodes beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use etcd_api::status::StandbyStatus;
use zookeeper_client::{Client, CreateMode, Error};

use super::election::{Lock, first_holder, holder, lock_of};
use super::{Session, StoreError, Trouble, ZooKeeper, ZooKeeperPlace, acls, within};

pub(super) const NODE: &str = "standbys";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl ZooKeeper {
    pub(crate) fn standbys(&self) -> Vec<StandbyStatus> {
        match &self.session {
            Session::Holder { lock, .. } => lock_of(&lock.0).standbys.clone(),
            Session::Observer(_) => Vec::new(),
        }
    }

    /// Publishes the report of this process for as long as the session lasts.
    pub(crate) fn report_standby(
        &self,
        mut report: StandbyStatus,
    ) -> Result<(), StoreError> {
        report.name = holder();
        let json = serde_json::to_vec(&report).unwrap_or_default();
        let client = self.client();
        let acls = acls(&self.place);
        let parent = format!("{}/{NODE}", self.place.path);
        let path = format!("{parent}/{}", client.session_id());
        let written = self.ask(async move {
            match client.set_data(&path, &json, None).await {
                Err(Error::NoNode) => {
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
        written.map_err(|error| Trouble::of(error).at(&self.place))
    }

    /// The name of the scheduler that holds the lock, if that is another process.
    pub(crate) fn active_scheduler(&self) -> Result<Option<String>, StoreError> {
        let client = self.client();
        let locks = format!("{}/lock", self.place.path);
        let first = self.ask(async move { first_holder(&client, &locks).await });
        match first {
            Ok(name) => Ok((name != holder()).then_some(name)),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(Trouble::of(error).at(&self.place)),
        }
    }
}

/// Keeps the list of standbys current while the store is open.
pub(super) async fn watch(place: ZooKeeperPlace, lock: Arc<Lock>) {
    loop {
        let client = lock.client();
        if let Ok(standbys) = within(list(&client, &place.path)).await {
            lock_of(&lock.0).standbys = standbys;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn list(client: &Client, root: &str) -> Result<Vec<StandbyStatus>, Error> {
    // An earlier session of the same process may still have its nodes.
    let mut waiting =
        BTreeSet::from_iter(children(client, &format!("{root}/lock")).await?);
    waiting.remove(&holder());
    let reports = children(client, &format!("{root}/{NODE}")).await?;
    let reports: Vec<StandbyStatus> = reports
        .iter()
        .filter_map(|json| serde_json::from_str(json).ok())
        .collect();
    let standbys = waiting.into_iter().map(|name| {
        let report = reports.iter().rfind(|report| report.name == name);
        report.cloned().unwrap_or(StandbyStatus {
            name,
            ..StandbyStatus::default()
        })
    });
    Ok(standbys.collect())
}

/// The data of a node's children, the oldest first.
async fn children(client: &Client, parent: &str) -> Result<Vec<String>, Error> {
    let names = match client.list_children(parent).await {
        Err(Error::NoNode | Error::NoAuth) => Vec::new(),
        names => names?,
    };
    let mut by_age = BTreeMap::new();
    for name in names {
        let (data, stat) = match client.get_data(&format!("{parent}/{name}")).await {
            // A standby may have got credentials before this scheduler.
            Err(Error::NoNode | Error::NoAuth) => continue,
            child => child?,
        };
        by_age.insert(stat.czxid, String::from_utf8_lossy(&data).into_owned());
    }
    Ok(by_age.into_values().collect())
}
