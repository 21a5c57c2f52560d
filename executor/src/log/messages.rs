//! Classifies the log messages of etcd and `etcdutl`. `samples/` has real log lines from each minor
//! version of etcd.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Serving,
    /// A Raft stream between this member and a peer has been established.
    StreamUp,
    StreamLost,
    ProbeFailed,

    PeerRemoved,
    /// etcd has rejected a connection to its peer port.
    PeerRejected,
    /// etcd has rejected a connection, and the message does not name the peer port.
    Rejected,
    /// etcd is waiting for the file lock on its database. It logs this once, and nothing more until
    /// it has the lock.
    DatabaseLocked,
    HostError,
    /// The member's WAL lacks entries that, according to the leader, the member has acknowledged.
    Behind,
    /// The data belongs to a member that was removed from its cluster, so etcd refuses to run with
    /// it.
    MemberRemoved,
    /// The member's data differs from a peer's data at the same revision.
    Differs,
    /// The content of the database file is corrupt, so reading it would fail on any host.
    WrongDatabase,
    /// The WAL, a snapshot file or the database is missing or unreadable.
    Damaged,

    SnapshotArriving,
    SnapshotSaved,
    SnapshotApplying,
    SnapshotApplied,
    /// The member has published its name and URLs through Raft, and is about to serve on its client
    /// port.
    Ready,
    /// etcd shuts down, and has closed its WAL and its database.
    DataClosed,
    /// Raft names the voters and learners that it knows from now on.
    Configuration,
}

/// The phrases that identify each finding. The first matching row wins, so a message about damaged
/// data that wraps an error such as "permission denied" is classified as a `HostError`.
const FINDING_PHRASES: &[(Finding, &[&str])] = &[
    (Finding::Serving, &["serving client traffic"]),
    (Finding::StreamUp, &["established TCP streaming"]),
    (Finding::StreamLost, &["lost TCP streaming"]),
    (Finding::ProbeFailed, &["prober detected unhealthy status"]),
    (Finding::PeerRemoved, &["removed remote peer"]),
    (Finding::PeerRejected, &["rejected connection on peer"]),
    (Finding::Rejected, &["rejected connection"]),
    (Finding::DatabaseLocked, &["db file is flocked"]),
    (Finding::HostError, HOST_ERRORS),
    (Finding::Behind, &[") is out of range [lastIndex("]),
    (Finding::MemberRemoved, MEMBER_REMOVED_PHRASES),
    (Finding::Differs, &["found data inconsistency with peers"]),
    (Finding::WrongDatabase, CORRUPT_DATABASE_PHRASES),
    (Finding::Damaged, DAMAGED_PHRASES),
    (Finding::SnapshotArriving, &["receiving database snapshot"]),
    (
        Finding::SnapshotSaved,
        &["received and saved database snapshot"],
    ),
    (Finding::SnapshotApplying, &["applying snapshot"]),
    (Finding::SnapshotApplied, &["applied snapshot"]),
    (Finding::Ready, &["ready to serve client requests"]),
    (Finding::DataClosed, &["stopping serving peer traffic"]),
    (Finding::Configuration, &[" switched to configuration "]),
];

const HOST_ERRORS: &[&str] = &[
    "too many open files",
    "cannot allocate memory",
    "no space left on device",
    "disk quota exceeded",
    "permission denied",
    "input/output error",
    "read-only file system",
    "out of memory",
];

const MEMBER_REMOVED_PHRASES: &[&str] = &[
    // Logged by raft when `--force-new-cluster` removes the other members and cannot add the local
    // member back.
    "removed all voters",
    "the member has been permanently removed from the cluster",
];

const CORRUPT_DATABASE_PHRASES: &[&str] = &[
    // Errors that bbolt reports when it opens the database file or walks its pages.
    "invalid database",
    "checksum error",
    "file size too small",
    "invalid freelist page",
    "invalid meta pages",
    "invalid page type: ",
    "Page expected to be: ",
    " has unexpected type/flags: ",
    " above high water mark (",
    " already freed",
    "detected duplicated free",
    "pgids not sorted",
    "freepages: failed to get all reachable pages",
    // Logged by mvcc when its index refers to a revision that the database lacks.
    "range failed to find revision pair",
    // Logged by mvcc when it cannot decode the record of a key.
    "failed to unmarshal mvccpb.KeyValue",
    // Printed by `etcdutl snapshot status` when it cannot decode the record of a key.
    "cannot unmarshal value",
];

const DAMAGED_PHRASES: &[&str] = &[
    // All errors of etcd's `wal` package about the content of a WAL file.
    "wal: crc mismatch",
    "walpb: crc mismatch",
    "wal: file not found",
    "wal: snapshot not found",
    "wal: slice bounds out of range",
    "wal: conflicting metadata found",
    "wal: max entry size limit exceeded",
    "[wal] max entry size limit exceeded",
    "failed to read WAL, cannot be repaired",
    "failed to repair WAL",
    // Logged by raft at startup when the WAL ends before the index that its own state records, or
    // before the index that the database has applied.
    " is out of range [",
    "unexpected committed entry index",
    "isn't equal to snapshot index",
    "is older than snapshot index",
    // Logged when the file of the newest snapshot that the WAL refers to is missing or corrupt.
    "failed to recover from snapshot",
    "failed to recover v3 backend from snapshot",
    "failed to find database snapshot file",
    "snap: crc mismatch",
    // etcd memory-maps its database, so a truncated file or a bad disk causes a memory fault.
    "fatal error: fault",
    "failed to recover store from backend",
];

pub(super) fn classify(text: &str) -> Option<Finding> {
    let matches = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    let row = FINDING_PHRASES.iter().find(|(_, phrases)| matches(phrases));
    row.map(|(finding, _)| *finding)
}

#[cfg(test)]
mod tests {
    use super::Finding::*;
    use crate::log::entry::Entry;

    /// Each line of a sample file consists of the expected finding and a line that this etcd
    /// version has really logged, without its stack trace.
    #[test]
    fn real_lines_of_each_minor_version() {
        let samples = [
            include_str!("samples/3.4.txt"),
            include_str!("samples/3.5.txt"),
            include_str!("samples/3.6.txt"),
            include_str!("samples/3.7.txt"),
        ];
        for sample in samples.into_iter().flat_map(str::lines) {
            let (expected, line) = sample.split_once(' ').unwrap();
            let entry = Entry::parse(line);
            let name = entry
                .finding
                .map_or("None".to_owned(), |finding| format!("{finding:?}"));
            assert_eq!(name, expected, "{line}");
            let has_its_fields = match entry.finding {
                Some(StreamUp | StreamLost) => entry.peer.is_some() && entry.is_outgoing,
                Some(ProbeFailed | PeerRemoved) => entry.peer.is_some(),
                Some(Rejected | PeerRejected) => {
                    entry.client.is_some() && !entry.error.is_empty()
                }
                Some(
                    Behind | Damaged | Differs | HostError | MemberRemoved
                    | WrongDatabase,
                ) => entry.is_fatal,
                Some(
                    Serving | DatabaseLocked | SnapshotArriving | SnapshotSaved
                    | SnapshotApplying | SnapshotApplied | Ready | DataClosed
                    | Configuration,
                )
                | None => !entry.is_fatal,
            };
            assert!(has_its_fields, "{entry:?}");
        }
    }

    #[test]
    fn an_error_of_the_host_is_no_damage() {
        for error in super::HOST_ERRORS {
            let line = format!(
                r#"{{"level":"fatal","msg":"failed to read WAL, cannot be repaired","error":"read 0.wal: {error}"}}"#
            );
            assert_eq!(crate::log::data_signs::of(&Entry::parse(&line)), None);
        }
    }

    #[test]
    fn the_name_of_a_key_is_no_finding() {
        let line = r#"{"level":"panic","msg":"failed to apply","request":"key:\"invalid database\""}"#;
        assert_eq!(Entry::parse(line).finding, None);
    }
}
