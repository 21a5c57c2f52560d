//! The options that the DC/OS package keeps to itself.

use crate::OptionRow;

/// Options that the Marathon app sets: an operator cannot know them before the scheduler
/// runs.
const SET_BY_THE_APP: [&str; 18] = [
    "scheduler.client_ca",
    // Files of the operator do not follow the scheduler to another host.
    "scheduler.ca_key_file",
    // Admin Router speaks to the scheduler inside the cluster.
    "scheduler.tls_certificate",
    "scheduler.tls_key",
    "scheduler.programs_listen",
    "scheduler.listen",
    "scheduler.advertise_url",
    "scheduler.state_dir",
    "scheduler.token_file",
    // Marathon starts another scheduler by itself.
    "scheduler.standby",
    "scheduler.zookeeper_credentials",
    "scheduler.mesos_credential",
    "scheduler.mesos_certificate",
    "scheduler.mesos_key",
    "scheduler.executor",
    "scheduler.executor_uri",
    "scheduler.executor_sha256",
    "scheduler.etcd_dir",
];

/// The package's default of `scheduler.dcos_url`: Admin Router, as agents reach it.
pub const PACKAGE_DCOS_URL: &str = "http://master.mesos";

impl OptionRow {
    /// Whether an operator of the DC/OS package cannot set it.
    #[must_use]
    pub fn is_set_by_package(&self) -> bool {
        SET_BY_THE_APP.contains(&self.name)
    }
}
