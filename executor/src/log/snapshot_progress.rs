//! How far a member has come with a snapshot that the leader sends, according to etcd's log.

use std::time::{Duration, Instant};

use super::messages::Finding;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SnapshotProgress {
    /// The leader has not begun to send a snapshot.
    #[default]
    NotBegun,
    Arriving {
        arrival_began: Instant,
    },
    /// The whole file is on the member's disk.
    Saved {
        arrival_began: Instant,
    },
    /// etcd opens the file as its database, and builds the index of its keys.
    Applying {
        arrival_began: Instant,
        since: Instant,
    },
    Applied(AppliedSnapshot),
    /// etcd begins to answer clients. It logs that before its first answer.
    Ready,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AppliedSnapshot {
    pub(crate) arrival_began: Instant,
    pub(crate) apply_duration: Duration,
    pub(crate) applied_at: Instant,
}

impl SnapshotProgress {
    /// Returns the progress after a log line. Each step needs the one before, so that the last
    /// lines about one snapshot cannot hide that the next one is arriving.
    pub(super) fn after_finding(self, finding: Finding, now: Instant) -> Self {
        match (self, finding) {
            (Self::Ready, _) | (_, Finding::Ready) => Self::Ready,
            (_, Finding::SnapshotArriving) => Self::Arriving { arrival_began: now },
            (Self::Arriving { arrival_began }, Finding::SnapshotSaved) => {
                Self::Saved { arrival_began }
            }
            (Self::Saved { arrival_began }, Finding::SnapshotApplying) => {
                Self::Applying {
                    arrival_began,
                    since: now,
                }
            }
            (
                Self::Applying {
                    arrival_began,
                    since,
                },
                Finding::SnapshotApplied,
            ) => Self::Applied(AppliedSnapshot {
                arrival_began,
                apply_duration: now - since,
                applied_at: now,
            }),
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::entry::Entry;

    const ARRIVING: &str = "receiving database snapshot";
    const SAVED: &str = "received and saved database snapshot";
    const APPLYING: &str = "applying snapshot";
    const APPLIED: &str = "applied snapshot";
    const READY: &str = "ready to serve client requests";

    #[test]
    fn a_snapshot_counts_as_applied_only_while_no_other_arrives_and_etcd_is_not_ready() {
        for (messages, is_applied) in [
            (&[ARRIVING, SAVED, APPLYING, APPLIED][..], true),
            (&[ARRIVING, ARRIVING, SAVED, APPLYING, APPLIED], true),
            (&[ARRIVING, SAVED, APPLYING], false),
            (&[ARRIVING, SAVED, APPLYING, APPLIED, ARRIVING], false),
            (&[ARRIVING, SAVED, ARRIVING, APPLYING, APPLIED], false),
            (&[ARRIVING, SAVED, APPLYING, APPLIED, READY], false),
            (&[READY, ARRIVING, SAVED, APPLYING, APPLIED], false),
        ] {
            let mut progress = SnapshotProgress::default();
            for message in messages {
                let finding = Entry::parse(message).finding.unwrap();
                progress = progress.after_finding(finding, Instant::now());
            }
            assert_eq!(
                matches!(progress, SnapshotProgress::Applied(_)),
                is_applied,
                "{messages:?}"
            );
        }
    }
}
