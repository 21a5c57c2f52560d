//! What the end of etcd's log says about its data.
//!
//! On damaged data etcd ends with the same message at every start, and an executor that
//! only restarts it would do so for ever.

use super::entry::Entry;
use super::messages::Finding;

/// A problem with the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DataSign {
    /// The leader knows that the member has confirmed entries which its log lacks. After
    /// a change of the leader no member would know that any more, so etcd must not be
    /// started on this data again.
    Behind {
        /// Index of the newest entry that the member had confirmed.
        acknowledged: u64,
        /// Index of the last entry in its log.
        last: u64,
    },
    /// etcd cannot read its data, or its parts contradict each other.
    Damaged {
        /// etcd's message.
        words: String,
    },
}

/// Resetting the wrong member would keep the bad copy.
const WHO_IS_WRONG: &str =
    " (either may be the damaged one: compare the hashes of all members first)";

pub(crate) fn of(entry: &Entry) -> Option<DataSign> {
    let words = match entry.finding.filter(|_| entry.is_fatal)? {
        Finding::Behind if let Some(sign) = behind(&entry.message) => return Some(sign),
        Finding::Differs => entry.quote() + WHO_IS_WRONG,
        Finding::Behind | Finding::Damaged | Finding::WrongDatabase => entry.quote(),
        _ => return None,
    };
    Some(DataSign::Damaged { words })
}

/// Parses `tocommit(107) is out of range [lastIndex(84)]`. In a heartbeat a leader never
/// names more than the member has confirmed to it.
fn behind(line: &str) -> Option<DataSign> {
    let (_, rest) = line.split_once("tocommit(")?;
    let (acknowledged, rest) = rest.split_once(") is out of range [lastIndex(")?;
    let (last, _) = rest.split_once(')')?;
    Some(DataSign::Behind {
        acknowledged: acknowledged.parse().ok()?,
        last: last.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(lines: &[&str], expected: &str) {
        let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        let text = match lines.iter().find_map(|line| of(&Entry::parse(line))) {
            None => "nothing".to_owned(),
            Some(DataSign::Behind { acknowledged, last }) => {
                format!("behind: {last} of {acknowledged}")
            }
            Some(DataSign::Damaged { words }) => format!("damaged: {words}"),
        };
        assert_eq!(text, expected, "{lines:?}");
    }

    #[test]
    fn a_log_that_lacks_what_was_acknowledged() {
        let panic = "tocommit(107) is out of range [lastIndex(84)]. Was the raft log \
            corrupted, truncated, or lost?";
        check(&[&format!("panic: {panic}")], "behind: 84 of 107");
        let json = format!(
            r#"{{"level":"panic","ts":"x","caller":"raft/log.go:237","msg":"{panic}","stacktrace":"go.etcd.io"}}"#
        );
        check(&["before", &json, "goroutine 1"], "behind: 84 of 107");
        check(
            &["panic: tocommit(99999999999999999999) is out of range [lastIndex(1)]"],
            "damaged: panic: tocommit(99999999999999999999) is out of range \
                [lastIndex(1)]",
        );
    }

    #[test]
    fn damaged_data() {
        check(
            &[
                r#"{"level":"fatal","caller":"etcdserver/storage.go:105","msg":"failed to read WAL, cannot be repaired","error":"wal: crc mismatch","stacktrace":"x"}"#,
            ],
            "damaged: failed to read WAL, cannot be repaired: wal: crc mismatch",
        );
        check(
            &[
                r#"{"level":"panic","msg":"failed to open database","path":"/d","error":"invalid database","stack"#,
            ],
            "damaged: failed to open database: invalid database",
        );
        check(
            &["unexpected fault address 0x7f", "fatal error: fault"],
            "damaged: fatal error: fault",
        );
        check(
            &[
                r#"{"level":"fatal","caller":"etcdmain/etcd.go:181","msg":"discovery failed","error":"8211f1d0f64f3269 found data inconsistency with peers"}"#,
            ],
            "damaged: discovery failed: 8211f1d0f64f3269 found data inconsistency with \
                peers (either may be the damaged one: compare the hashes of all \
                members first)",
        );
        let long = format!("panic: snap: crc mismatch {}", "x".repeat(500));
        check(
            &[&long],
            &format!("damaged: {} ... {}", &long[..100], "x".repeat(100)),
        );
    }

    #[test]
    fn what_says_nothing_of_the_data() {
        check(&[], "nothing");
        check(&["panic: runtime error: index out of range"], "nothing");
        check(
            &[
                r#"{"level":"fatal","msg":"failed to open WAL","error":"open /d/member/wal: permission denied"}"#,
                r#"{"level":"panic","msg":"failed to open database","error":"open /d/db: permission denied"}"#,
            ],
            "nothing",
        );
        check(
            &[
                r#"{"level":"panic","msg":"failed to recover v3 backend from snapshot","error":"open /d/snap: too many open files"}"#,
            ],
            "nothing",
        );
        // A warning of etcd is not the reason why it ended.
        check(
            &[
                r#"{"level":"warn","msg":"failed to read a snap file","error":"snap: crc mismatch"}"#,
            ],
            "nothing",
        );
        // A line can contain text from a client, but cannot begin with it.
        check(&["a key named panic: wal: crc mismatch"], "nothing");
    }
}
