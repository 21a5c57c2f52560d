//! Disk and memory of a member against what etcd needs of them.

use super::Findings;
use crate::Megabytes;

/// etcd: a log file is made 64,000,000 bytes long before it is written to.
const WAL_SEGMENT_BYTES: u64 = 64_000_000;
/// etcd: five log files are kept (`--max-wals`), and the next one is prepared
/// while the last one fills.
const WAL_SEGMENTS: u64 = 6;
/// Small files beside log and database: state snapshots, the guard file.
const SMALL_FILES: Megabytes = Megabytes(33);

/// What etcd needs on its volume beside the database: 400 MB.
const LOG_SPACE: Megabytes =
    Megabytes((WAL_SEGMENTS * WAL_SEGMENT_BYTES).div_ceil(1 << 20) + SMALL_FILES.0);

/// With less memory, members were killed by clients that write large values.
const SMALL_MEMORY: Megabytes = Megabytes(512);

/// The smallest value of `node.disk`.
pub(crate) const MIN_DISK: Megabytes = Megabytes(512);

/// Both ways out for a `disk` that cannot hold `quota`, each with values that are accepted.
pub(crate) fn small_disk_advice(disk: Megabytes, quota: Megabytes) -> String {
    let least = Megabytes(quota.0.saturating_add(LOG_SPACE.0).max(MIN_DISK.0));
    let disk = disk.0.max(MIN_DISK.0);
    format!(
        "allowed: at least {least}, {quota} for etcd.quota and {LOG_SPACE} for the WAL. Or \
         reduce etcd.quota: node.disk = {disk} works with etcd.quota = {}",
        disk - LOG_SPACE.0
    )
}

impl Findings<'_> {
    /// The volume against the database and the log that it must hold.
    pub(super) fn disk(&mut self) {
        let (node, quota) = (&self.options.node, self.options.etcd.quota);
        let least = Megabytes(quota.0.saturating_add(LOG_SPACE.0));
        let ample = Megabytes(least.0.saturating_add(quota.0));
        if node.disk < least {
            self.refuse(
                "node.disk",
                &["etcd.quota"],
                small_disk_advice(node.disk, quota),
            );
        } else if node.disk < ample {
            self.warn(
                "node.disk",
                format!(
                    "{} hold only one copy of a full database. Defragmentation needs a \
                     second copy: {ample} are enough.",
                    node.disk
                ),
            );
        }
    }

    /// Memory is only warned about: what etcd needs of it depends on the clients, and
    /// the database itself is cache that the kernel can take back.
    pub(super) fn memory(&mut self) {
        let mem = self.options.node.mem;
        if mem < SMALL_MEMORY {
            self.warn(
                "node.mem",
                format!(
                    "{mem} may be too little for clients that write large values. Mesos \
                     kills a member that uses more, and it starts again. The default is \
                     enough."
                ),
            );
        }
    }
}
