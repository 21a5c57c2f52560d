//! Sends the scheduler a [`HealthReport`] at startup, at regular intervals, when a peer link
//! changes, and on request.

use std::io::Read;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use etcd_launch::health::{
    CertificateError, Diagnostics, HealthReport, LinkState, REPORT_INTERVAL,
};
use etcd_launch::{ExecutorMessage, FORMAT, Identity, LaunchSpec};
use tokio::time::{sleep, timeout};

use crate::log::log_findings::LogFindings;
use crate::process::certificate_check;
use crate::process::process_state;
use crate::supervisor::reporter::MesosReporter;
use crate::volume;

/// The minimum time between two reports, which limits the messages that a flapping peer link
/// causes.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(
    reporter: &MesosReporter,
    spec: Option<&LaunchSpec>,
    data: &Path,
    findings: &LogFindings,
) -> ! {
    let mut changes = reporter.links.subscribe();
    changes.mark_changed();
    let identity = spec.map(|spec| &spec.identity);
    let mut certificate_error = None;
    loop {
        let is_periodic = tokio::select! {
            changed = timeout(REPORT_INTERVAL, changes.changed()) => changed.is_err(),
            () = wait_for_certificate_change(spec, &mut certificate_error) => false,
        };
        // Check for deleted data only after etcd has started, since it may not have created its
        // files before.
        let has_started =
            reporter.seen.borrow().serves || !changes.borrow().outgoing.is_empty();
        let is_data_deleted = has_started
            && (is_data_deleted(data).await || has_other_owner(data, identity).await);
        let process = reporter.seen.borrow().process;
        let mut diagnostics = diagnostics(process, findings).await;
        diagnostics.certificate_error.clone_from(&certificate_error);
        diagnostics.silent_peers = reporter.silent_peers.borrow().clone();
        diagnostics.serving_for_ms = reporter.serving_for_ms();
        let mut links = changes.borrow_and_update().clone();
        for (peer, error) in findings.unreachable_peers(Instant::now()) {
            links
                .outgoing
                .entry(peer)
                .and_modify(|state| *state = LinkState::Down(error));
        }
        let message = ExecutorMessage::Health(HealthReport {
            format: FORMAT,
            pod: reporter.pod,
            generation: reporter.generation,
            links,
            is_data_deleted,
            diagnostics,
        });
        if is_periodic {
            // Forget the rejected peer connection. A peer that is still being rejected will retry,
            // and so be recorded again, before the next report.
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

/// Polls the operator-provided certificate files, and returns when the result of their validation
/// differs from `last_error`, which it updates. Never returns if there are no such files.
async fn wait_for_certificate_change(
    spec: Option<&LaunchSpec>,
    last_error: &mut Option<CertificateError>,
) {
    let spec = spec.filter(|spec| spec.tls.has_certificates());
    while let Some(spec) = spec
        && let Some(files) = spec.tuning.certificate.clone()
    {
        let host = spec.advertise_host.clone();
        let check = tokio::task::spawn_blocking(move || {
            certificate_check::validate(&files, &host).err()
        });
        if let Ok(error) = check.await
            && error != *last_error
        {
            *last_error = error;
            return;
        }
        sleep(CERTIFICATE_CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

async fn diagnostics(process: Option<u32>, findings: &LogFindings) -> Diagnostics {
    let mut diagnostics = Diagnostics::default();
    let state = tokio::task::spawn_blocking(move || process_state::stuck_state(process?));
    diagnostics.process = state.await.ok().flatten();
    diagnostics.exit_reason = findings.exit_reason(Instant::now());
    diagnostics.repeated_error = findings.repeated_error(Instant::now());
    diagnostics.awaits_database_lock = findings.awaits_database_lock(Instant::now());

    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    diagnostics.clock_ms = u64::try_from(since_1970.as_millis()).ok();
    diagnostics
}

/// Whether etcd's database or WAL has been deleted or emptied. etcd replaces its database by a
/// rename, so the file is never absent in normal operation.
async fn is_data_deleted(data: &Path) -> bool {
    let (database, wal) = (data.join(volume::DATABASE), data.join("member/wal"));
    let check = tokio::task::spawn_blocking(move || {
        let lacks_wal = match wal.read_dir() {
            Ok(files) => files
                .flatten()
                .map(|file| file.path())
                .filter(|path| path.extension() == Some("wal".as_ref()))
                .max()
                .is_none_or(|newest| is_wal_truncated(&newest)),
            Err(error) => error.kind() == std::io::ErrorKind::NotFound,
        };
        lacks_wal || matches!(database.try_exists(), Ok(false))
    });
    check.await.unwrap_or(false)
}

/// Whether the volume's guard file names another member. This happens when a disk is mounted over
/// the volume, and hides the files that etcd is writing to.
async fn has_other_owner(data: &Path, identity: Option<&Identity>) -> bool {
    let data = data.to_owned();
    let guard = tokio::task::spawn_blocking(move || volume::read_guard(&data)).await;
    match (guard, identity) {
        (Ok(Ok(Some(guard))), Some(identity)) => {
            !identity.is_unknown() && guard.identity.member_id != identity.member_id
        }
        _ => false,
    }
}

/// Whether a WAL file has been truncated, which shows as zeros at its start.
///
/// etcd gives a file the extension `.wal` only after it has written the first record, which begins
/// with a nonzero length. After a truncation, etcd continues at its old offset, and leaves zeros
/// before it.
fn is_wal_truncated(segment: &Path) -> bool {
    let mut length = [0; 8];
    let read = std::fs::File::open(segment).and_then(|mut file| file.read(&mut length));
    read.is_ok() && length == [0; 8]
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn the_disk_of_another_member_is_noticed() {
        let volume = tempfile::tempdir().unwrap();
        let own = Identity {
            cluster_id: etcd_launch::ClusterId(1),
            member_id: etcd_launch::MemberId(2),
            token: etcd_launch::ClusterToken("token".into()),
        };
        let other = Identity {
            member_id: etcd_launch::MemberId(3),
            ..own.clone()
        };
        for (identity, expected) in [(own.clone(), false), (other, true)] {
            let guard = etcd_launch::Guard {
                format: FORMAT,
                identity,
                wal_seen: true,
                members: None,
            };
            volume::write_guard(volume.path(), &guard).unwrap();
            assert_eq!(has_other_owner(volume.path(), Some(&own)).await, expected);
        }
    }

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
        for emptied in [&b""[..], b"\0\0\0\0\0\0\0\0later records"] {
            fs::write(&files[1], emptied).unwrap();
            assert!(is_data_deleted(volume.path()).await);
        }
    }

    #[tokio::test]
    async fn a_deleted_volume_is_deleted_data() {
        let sandbox = tempfile::tempdir().unwrap();
        assert!(is_data_deleted(&sandbox.path().join("missing")).await);
    }
}
