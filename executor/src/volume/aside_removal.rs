//! Deletes data that was set aside, as soon as this member votes.
//!
//! Until then it may be the newest copy of something, and an operator may need it. A
//! member that votes and has caught up has everything that its cluster has committed. Data of
//! another cluster also waits until the scheduler releases it (`kept_data.rs`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use etcd_admin::member::{MemberClient, MemberStatus};

use crate::volume::{self, kept_data};

/// Delay between two checks whether the member votes. The check is not urgent, and a
/// member may stay a learner for long.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// Deletes data that was set aside on this volume, as soon as the member votes. Returns
/// when nothing is left to do, which may be at once.
///
/// Must only be called after etcd has answered with its own ids. If something cannot be
/// deleted, the next start tries again. Until then it only uses disk space.
pub(crate) async fn once_it_votes(data: &Path, client: &MemberClient) {
    let mut aside = match volume::directories_set_aside(data) {
        Ok(aside) if aside.is_empty() => return,
        Ok(aside) => aside,
        Err(error) => {
            tracing::warn!(%error, "the volume cannot be searched for data set aside");
            return;
        }
    };
    let directories = aside.len();
    tracing::info!(
        directories,
        "data set aside is kept until this member votes"
    );
    // The client limits the time of each call.
    while !client.status().await.as_ref().is_ok_and(votes)
        // A member may vote before it has all data. This read waits until it has.
        || client.linearizable_read().await.is_err()
    {
        tokio::time::sleep(ASK_AGAIN).await;
    }
    loop {
        let released: Vec<PathBuf> = aside
            .extract_if(.., |it| !kept_data::has_marker(it))
            .collect();
        // Deleting large files takes time. It runs on another thread, so that a stop does not
        // have to wait.
        let deleted = tokio::task::spawn_blocking(move || delete(&released)).await;
        if let Err(error) = deleted {
            tracing::warn!(%error, "data set aside could not be deleted");
        }
        if aside.is_empty() {
            return;
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

/// A member learns from committed entries that it is a voter. If it also has a leader, it
/// is part of its cluster now.
fn votes(status: &MemberStatus) -> bool {
    !status.is_learner && status.leader.is_some()
}

/// Deletes those of these directories that still exist.
pub(crate) fn delete(aside: &[PathBuf]) {
    for directory in aside.iter().filter(|directory| directory.exists()) {
        let shown = directory.display();
        match volume::delete_set_aside(directory) {
            Ok(()) => tracing::info!(%shown, "data set aside is deleted"),
            Err(error) => {
                tracing::warn!(%error, %shown, "data set aside could not be deleted");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_votes() {
        #[track_caller]
        fn check(is_learner: bool, leader: Option<u64>, expected: bool) {
            let status = MemberStatus {
                cluster_id: 1,
                member_id: 2,
                version: "3.5.30".into(),
                storage_version: None,
                downgrade_to: None,
                db_size: 0,
                db_size_in_use: 0,
                leader,
                raft_term: 2,
                raft_index: 9,
                raft_applied_index: 9,
                revision: 1,
                is_learner,
                errors: vec![],
            };
            assert_eq!(votes(&status), expected, "{is_learner} {leader:?}");
        }
        check(false, Some(2), true);
        check(false, Some(3), true);
        check(false, None, false);
        check(true, Some(3), false);
        check(true, None, false);
    }

    #[test]
    fn one_failure_does_not_keep_the_rest() {
        let directory = tempfile::tempdir().unwrap();
        let there = directory.path().join("aside-1-2-1");
        std::fs::create_dir(&there).unwrap();
        delete(&[directory.path().join("aside-1-1-1"), there.clone()]);
        assert!(!there.exists());
    }
}
