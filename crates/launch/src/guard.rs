//! The guard file: whose data is on a volume.

use serde::{Deserialize, Serialize};

use crate::spec::Identity;

/// Name of the guard file in the data directory.
pub const GUARD_FILE: &str = "guard.json";

/// The content of the guard file. It is on disk before etcd first starts on a volume.
///
/// etcd itself accepts an empty directory for a known member id, and forgets what that
/// member confirmed. The guard file makes such a loss visible.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guard {
    /// See [`crate::FORMAT`].
    pub format: u32,
    /// The member that owns the data.
    pub identity: Identity,
    /// Whether etcd's write-ahead log was seen here. If so, a directory without a log
    /// means lost data. If not, etcd ended before it wrote a log.
    pub wal_seen: bool,
    /// How many members the cluster had when etcd was last started here. Executors of earlier releases
    /// do not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<usize>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::tests::sample;

    /// This format must stay readable, since a volume keeps its guard file for years.
    #[test]
    fn format_1_stays_readable() {
        let frozen = r#"{"format":1,"identity":{"token":"dcos-1","cluster_id":"c1",
            "member_id":"b1"},"wal_seen":true}"#;
        let guard: Guard = serde_json::from_str(frozen).unwrap();
        assert_eq!(guard.identity, sample().identity);
        assert!(guard.wal_seen);
    }
}
