//! Test doubles for the backup service's dependencies: the cluster and the host process.

mod cluster;
mod host;

use std::ops::Deref;
use std::sync::Arc;

use etcd_config::{GivenOptions, Options};
use tokio::sync::watch;

pub(crate) use self::cluster::{ABSENT_URL, StandInCluster};
pub(crate) use self::host::{
    AgentFaults, Clock, FileSecrets, StandInHost, StandInStateStore, files_below,
};
use crate::{BackupService, ClusterView, HostSettings};

/// The backup service of one scheduler, together with its test doubles for the cluster and the
/// host.
#[derive(Clone)]
pub(crate) struct Instance {
    service: Arc<BackupService>,
    pub(crate) cluster: Arc<StandInCluster>,
    pub(crate) host: Arc<StandInHost>,
}

impl Instance {
    /// Creates a service from the state in the host's state store, without starting any background
    /// task.
    pub(crate) fn start(
        options: &Options,
        view: &watch::Sender<Arc<ClusterView>>,
        host: StandInHost,
    ) -> Self {
        let settings = HostSettings {
            service_name: options.service.name.as_str().to_owned(),
            state_dir: options.scheduler.state_dir.clone(),
            disk_limit: Some(options.scheduler.disk.0 << 20).filter(|bytes| *bytes > 0),
            sandbox_machine: host.sandbox_machine.clone(),
        };
        let host = Arc::new(host);
        let cluster = Arc::new(StandInCluster::new(view.clone(), Arc::clone(&host)));
        let service = BackupService::new(
            settings,
            &options.backup,
            &GivenOptions::default(),
            host.state.saved(),
            cluster.clone(),
            host.clone(),
        );
        Instance {
            service,
            cluster,
            host,
        }
    }
}

impl Deref for Instance {
    type Target = Arc<BackupService>;

    fn deref(&self) -> &Self::Target {
        &self.service
    }
}
