//! Stand-ins for all that surrounds the service.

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

/// The service of one scheduler, with its stand-ins.
#[derive(Clone)]
pub(crate) struct Instance {
    service: Arc<BackupService>,
    pub(crate) cluster: Arc<StandInCluster>,
    pub(crate) host: Arc<StandInHost>,
}

impl Instance {
    /// Starts from what the host's state store has. None of the background tasks runs.
    pub(crate) fn start(
        options: &Options,
        view: &watch::Sender<Arc<ClusterView>>,
        host: StandInHost,
    ) -> Self {
        let settings = HostSettings {
            service: options.service.name.as_str().to_owned(),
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
