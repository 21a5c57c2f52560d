//! Sends the scheduler a [`HealthReport`] at regular intervals, and when a link changes.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use etcd_launch::health::{HealthReport, REPORT_INTERVAL};
use etcd_launch::{DATA_DIRECTORY, ExecutorMessage, FORMAT};
use tokio::time::{sleep, timeout};

use crate::reporter::MesosReporter;
use crate::volume;

/// Limits the messages about a link that flaps.
const MIN_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn run(reporter: &MesosReporter, sandbox: &Path) -> Infallible {
    let mut changes = reporter.links.subscribe();
    let data = sandbox.join(DATA_DIRECTORY);
    loop {
        let is_periodic = timeout(REPORT_INTERVAL, changes.changed()).await.is_err();
        // A starting etcd may not have created its files yet.
        let has_started =
            reporter.seen.borrow().serves || !changes.borrow().outgoing.is_empty();
        let is_data_deleted = has_started && is_data_deleted(&data).await;
        let message = ExecutorMessage::Health(HealthReport {
            format: FORMAT,
            pod: reporter.pod,
            generation: reporter.generation,
            links: changes.borrow_and_update().clone(),
            is_data_deleted,
        });
        if is_periodic {
            // A peer that is still rejected tries again before the next report.
            reporter.links.send_if_modified(|links| {
                links.rejected = None;
                false
            });
        }
        let json = serde_json::to_vec(&message).unwrap_or_default();
        if let Err(error) = reporter.handle.message(json).await {
            tracing::debug!(%error, "a health report is lost; the next one follows");
        }
        sleep(MIN_INTERVAL).await;
    }
}

/// etcd replaces its database by a rename, so the file is never absent.
async fn is_data_deleted(data: &Path) -> bool {
    let (database, wal) = (data.join(volume::DATABASE), data.join("member/wal"));
    let check = tokio::task::spawn_blocking(move || {
        let lacks_wal = match wal.read_dir() {
            Ok(files) => !files
                .flatten()
                .any(|file| file.path().extension() == Some("wal".as_ref())),
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        };
        lacks_wal || matches!(database.try_exists(), Ok(false))
    });
    check.await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn a_deleted_database_or_wal_is_noticed() {
        let volume = tempfile::tempdir().unwrap();
        let files =
            [volume::DATABASE, "member/wal/0-0.wal"].map(|file| volume.path().join(file));
        for deleted in &files {
            for file in &files {
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, "data").unwrap();
            }
            assert!(!is_data_deleted(volume.path()).await);
            fs::remove_file(deleted).unwrap();
            assert!(is_data_deleted(volume.path()).await);
        }
    }
}
