//! Reports the free disk space of the volume, and what etcd does, to the scheduler: at regular
//! intervals, and at once if etcd begins or ends to serve.

use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use etcd_admin::LogEnd;
use etcd_launch::room::{TOLD_EVERY, TOLD_WITHOUT_QUORUM_EVERY};
use etcd_launch::{
    EtcdSigns, ExecutorMessage, FORMAT, LaunchSpec, LogPosition, OpenFiles, RoomReport,
};
use mesos_v1::ExecutorHandle;
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::supervisor::reporter::EtcdSeen;
use crate::volume;
use crate::volume::directories::Directories;
use crate::volume::files::{self, PathContext};

/// A member with a quorum writes more often, unless it has nothing to do.
const QUIET_AFTER: Duration = Duration::from_secs(10);

/// Sends the reports, and never returns.
pub(crate) async fn send_reports(
    handle: ExecutorHandle,
    spec: Option<&LaunchSpec>,
    directories: &Directories,
    mut seen: watch::Receiver<EtcdSeen>,
) {
    let Some(spec) = spec else {
        return std::future::pending().await;
    };
    let mut ticks = tokio::time::interval(TOLD_EVERY);
    // After a disk has hung, missed reports are not sent later.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut log = None;
    loop {
        let has_quorum = seen.borrow().serves;
        tokio::select! {
            _ = ticks.tick() => {}
            Ok(()) = seen.changed() => {}
            () = tokio::time::sleep(TOLD_WITHOUT_QUORUM_EVERY), if !has_quorum => {}
        }
        let now = *seen.borrow_and_update();
        let looked = look(directories, log, now).await;
        let looked = match looked {
            Ok(looked) => {
                log = looked.log;
                looked
            }
            Err(error) => {
                warn!(%error, "cannot read the free disk space of the volume");
                continue;
            }
        };
        let message = ExecutorMessage::Room(RoomReport {
            format: FORMAT,
            pod: spec.pod,
            generation: spec.generation,
            volume_free_bytes: looked.free_bytes,
            snapshot_bytes: Some(looked.snapshot_bytes),
            log_end: log.map(|log| log.end),
            data_bytes: looked.data_bytes,
            set_aside_bytes: looked.set_aside_bytes,
            is_paused: spec.paused,
            etcd: Some(looked.etcd),
        });
        // This is plain data with string keys, so creating the JSON cannot fail.
        let text = serde_json::to_vec(&message).unwrap_or_default();
        if let Err(error) = handle.message(text).await {
            debug!(%error, "a report of the free disk space is lost; the next one follows");
        }
    }
}

/// What is seen at one look.
struct Looked {
    /// How many bytes etcd can still write.
    free_bytes: u64,
    /// How large a snapshot can be that is restored.
    snapshot_bytes: u64,
    log: Option<QuietLog>,
    /// `None` before etcd has files.
    data_bytes: Option<u64>,
    set_aside_bytes: Option<u64>,
    etcd: EtcdSigns,
}

/// Looks on another thread, so that a hanging disk does not block this one.
async fn look(
    directories: &Directories,
    log: Option<QuietLog>,
    seen: EtcdSeen,
) -> io::Result<Looked> {
    let directories = directories.clone();
    let asked = tokio::task::spawn_blocking(move || {
        let copies = copies_of_snapshot(&directories)?;
        let Directories { sandbox, data } = directories;
        // This is measured first, so that data which is deleted meanwhile is never missing from both figures.
        let set_aside_bytes = volume::size_set_aside(&data).ok();
        let free = files::available_bytes(&data)?;
        Ok(Looked {
            free_bytes: free,
            snapshot_bytes: files::available_bytes(&sandbox)?.min(free / copies),
            log: quiet_log(&data, log),
            data_bytes: volume::size_of_member(&data).ok(),
            set_aside_bytes,
            etcd: EtcdSigns {
                serves: seen.serves,
                open_files: seen.process.and_then(open_files),
            },
        })
    });
    asked.await.map_err(io::Error::other)?
}

/// What a process has open. `None` if it has ended, or may have any number.
fn open_files(process: u32) -> Option<OpenFiles> {
    let of_process = Path::new("/proc").join(process.to_string());
    let limits = fs::read_to_string(of_process.join("limits")).ok()?;
    let mut limits = limits.lines();
    let limit = limits.find_map(|line| line.strip_prefix("Max open files"))?;
    Some(OpenFiles {
        used: fs::read_dir(of_process.join("fd")).ok()?.count() as u64,
        limit: limit.split_whitespace().next()?.parse().ok()?,
    })
}

/// A log of etcd to which nothing is written.
#[derive(Clone, Copy, Debug)]
struct QuietLog {
    since: SystemTime,
    end: LogPosition,
}

/// Reads the end of the log only once after each write.
fn quiet_log(data: &Path, last: Option<QuietLog>) -> Option<QuietLog> {
    let files = match fs::read_dir(data.join("member/wal")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (since, end) = (SystemTime::UNIX_EPOCH, LogPosition::default());
            return Some(QuietLog { since, end });
        }
        files => files.ok()?,
    };
    let written = files.filter_map(|file| file.ok()?.metadata().ok()?.modified().ok());
    let since = written.max()?;
    if last.is_some_and(|last| last.since == since) {
        return last;
    }
    if since.elapsed().ok()? < QUIET_AFTER {
        return None;
    }
    let LogEnd { term, index, .. } = etcd_admin::log_end(data).ok()?;
    let end = LogPosition { term, index };
    Some(QuietLog { since, end })
}

/// How many copies of a snapshot are on the volume's disk while `etcdutl` copies it: the new data, and the
/// download if the sandbox is on the same disk.
pub(crate) fn copies_of_snapshot(directories: &Directories) -> io::Result<u64> {
    let disk = |path: &Path| {
        rustix::fs::stat(path)
            .with_path("stat", path)
            .map(|it| it.st_dev)
    };
    let is_shared = disk(&directories.sandbox)? == disk(&directories.data)?;
    Ok(1 + u64::from(is_shared))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_system_tells() {
        let sandbox = tempfile::tempdir().unwrap();
        let directories = Directories::resolve(sandbox.path());
        let seen = EtcdSeen {
            process: Some(std::process::id()),
            serves: true,
        };
        assert!(look(&directories, None, seen).await.is_err());
        std::fs::create_dir(&directories.data).unwrap();
        let looked = look(&directories, None, seen).await.unwrap();
        let files = looked.etcd.open_files.unwrap();
        assert!(
            looked.etcd.serves && (1..files.limit).contains(&files.used),
            "{files:?}"
        );
        let blocks = rustix::fs::statvfs(sandbox.path()).unwrap();
        assert!(looked.free_bytes <= blocks.f_blocks * blocks.f_frsize);
        assert_eq!(looked.log.map(|log| log.end), Some(LogPosition::default()));
        assert!(looked.data_bytes.is_none());
        // The download and the new data are on one disk.
        assert!(looked.snapshot_bytes <= looked.free_bytes / 2);

        let received = directories.data.join("member/snap");
        std::fs::create_dir_all(&received).unwrap();
        std::fs::write(received.join("tmp1"), "a part").unwrap();
        let looked = look(&directories, None, seen).await.unwrap();
        assert_eq!(looked.data_bytes, Some(6));
    }
}
