//! Labels of an executor's status updates. Mesos delivers them reliably, and only from the task itself.

/// The label with the hex-encoded public key for which snapshots for this task are encrypted.
pub const SNAPSHOT_KEY: &str = "snapshot-key";
/// The label with the reason why the executor restarts etcd on its own.
pub const RESTART_REASON: &str = "restart-reason";
