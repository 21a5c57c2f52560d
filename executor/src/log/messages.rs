//! What the messages of etcd and `etcdutl` mean. `samples/` has lines of each minor version.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    Serving,
    StreamUp,
    StreamLost,
    ProbeFailed,

    PeerRemoved,
    PeerRejected,
    Rejected,
    /// etcd logs this once, and nothing more until it has the lock.
    DatabaseLocked,
    HostError,
    /// The leader knows of acknowledged entries that the WAL lacks.
    Behind,
    /// The data is of a member that has been removed from its cluster, and etcd does not run on it.
    MemberRemoved,
    /// Another member has other data at the same revision.
    Differs,
    /// The content of the database is wrong, wherever it is read.
    WrongDatabase,
    Damaged,

    SnapshotArriving,
    SnapshotSaved,
    SnapshotApplying,
    SnapshotApplied,
    /// The member has applied its own announcement, and opens its client port next.
    Ready,
}

/// The first row that matches counts, so an error of the host explains the message that wraps it.
const MESSAGES: &[(Finding, &[&str])] = &[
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
    (Finding::MemberRemoved, MEMBER_REMOVED),
    (Finding::Differs, &["found data inconsistency with peers"]),
    (Finding::WrongDatabase, WRONG_DATABASE),
    (Finding::Damaged, DAMAGED),
    (Finding::SnapshotArriving, &["receiving database snapshot"]),
    (
        Finding::SnapshotSaved,
        &["received and saved database snapshot"],
    ),
    (Finding::SnapshotApplying, &["applying snapshot"]),
    (Finding::SnapshotApplied, &["applied snapshot"]),
    (Finding::Ready, &["ready to serve client requests"]),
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

const MEMBER_REMOVED: &[&str] = &[
    // raft, when `--force-new-cluster` removes the other members and cannot add this one again.
    "removed all voters",
    "the member has been permanently removed from the cluster",
];

const WRONG_DATABASE: &[&str] = &[
    // bbolt, when it opens the file and when it walks its pages.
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
    // mvcc: the index names a revision that the database lacks.
    "range failed to find revision pair",
    // mvcc: the record of a key cannot be decoded.
    "failed to unmarshal mvccpb.KeyValue",
    // `etcdutl snapshot status`, in the same case.
    "cannot unmarshal value",
];

const DAMAGED: &[&str] = &[
    // wal: every error about the content of a file.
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
    // raft, at the start: the log is shorter than its own state says, or than what the
    // database has applied.
    " is out of range [",
    "unexpected committed entry index",
    "isn't equal to snapshot index",
    "is older than snapshot index",
    // snap: the newest snapshot in the log has no file.
    "failed to recover from snapshot",
    "failed to recover v3 backend from snapshot",
    "failed to find database snapshot file",
    "snap: crc mismatch",
    // A truncated file or a bad disk under the database, which etcd maps.
    "fatal error: fault",
    "failed to recover store from backend",
];

pub(super) fn classify(text: &str) -> Option<Finding> {
    let matches = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    let row = MESSAGES.iter().find(|(_, phrases)| matches(phrases));
    row.map(|(finding, _)| *finding)
}

#[cfg(test)]
mod tests {
    use super::Finding::*;
    use crate::log::entry::Entry;

    /// Each line of a sample is the expected finding, and what that version has logged, without its stack trace.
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
                    | SnapshotApplying | SnapshotApplied | Ready,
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
