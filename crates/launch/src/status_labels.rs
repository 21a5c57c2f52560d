//! Labels of an executor's status updates. Mesos delivers them reliably, and only from the task itself.

/// The public key, in hexadecimal digits, to which snapshots for this task are encrypted.
pub const SNAPSHOT_KEY: &str = "snapshot-key";
/// Why the executor restarts etcd by itself.
pub const RESTART_REASON: &str = "restart-reason";
