//! Checks the Mesos credential against the masters without subscribing as a framework.

use std::time::Duration;

use etcd_config::Options;
use mesos_v1::{Access, Credential, Masters, OperatorClient};

use super::{StartError, masters};
use crate::adapters::store::Store;

pub(super) const LOGIN_REJECTED_MESSAGE: &str =
    "the Mesos master accepts no secret of scheduler.mesos_credential";

/// The Mesos masters and the framework ID that the state store has recorded for the service.
pub(super) struct Registration {
    masters: Vec<String>,
    framework_id: String,
}

impl Registration {
    /// Reads the registration from the store, and blocks while doing so. Returns `None` if the
    /// service has not started yet or the store cannot be read.
    pub(super) fn read(store: &Store) -> Option<Self> {
        let state = store
            .load()
            .ok()?
            .map(|stored| stored.state)
            .filter(|state| state.has_begun())?;
        Some(Registration {
            masters: store.options(state.target()).ok()??.scheduler.masters,
            framework_id: state.framework_id()?.0.clone(),
        })
    }
}

#[derive(Clone)]
pub(super) struct MesosLogin {
    masters: Masters,
    pub(super) client: OperatorClient,
}

impl MesosLogin {
    pub(super) fn new(
        options: &Options,
        masters: Masters,
        credential: Option<Credential>,
    ) -> Result<Self, StartError> {
        let access = Access {
            credential,
            certificate_authorities: masters::authorities(options)?,
        };

        Ok(MesosLogin {
            client: OperatorClient::new(masters.clone(), &access)?,
            masters,
        })
    }

    /// Fails if the masters in `options` differ from those that the service was registered with,
    /// and they do not list its framework. The ZooKeeper path then has the state of a service on
    /// another Mesos cluster.
    pub(super) async fn validate_cluster(
        &self,
        options: &Options,
        registration: &Registration,
        timeout: Duration,
    ) -> Result<(), String> {
        if options.scheduler.masters != registration.masters
            && let Ok(Ok(listed)) =
                tokio::time::timeout(timeout, self.client.get_frameworks()).await
            && !listed
                .frameworks
                .iter()
                .filter_map(|framework| framework.framework_info.id.as_ref())
                .any(|id| id.value == registration.framework_id)
        {
            return Err("scheduler.zookeeper has a service that the masters of scheduler.masters do not know. A drill or a second \
                    installation needs a ZooKeeper path of its own".to_owned());
        }
        Ok(())
    }

    /// Returns whether the master accepts the credential. Fails if no master answers within the
    /// timeout.
    pub(super) async fn is_accepted(&self, timeout: Duration) -> Result<bool, String> {
        let attempt = async {
            while self.masters.get().is_empty() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            self.client
                .authenticates_framework()
                .await
                .map_err(|error| error.to_string())
        };
        let answer = tokio::time::timeout(timeout, attempt).await;
        answer.unwrap_or_else(|_| {
            Err("found no master that answers. Check scheduler.masters".to_owned())
        })
    }
}
