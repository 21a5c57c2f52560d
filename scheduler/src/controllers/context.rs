//! What every worker needs of the scheduler.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use etcd_api::What;
use etcd_config::Options;
use etcd_keys::Scratch;
use etcd_planner::health::alarms::megabytes;
use etcd_planner::model::state::Custody;
use tokio::sync::{mpsc, oneshot, watch};

use crate::adapters::marathon::Sandbox;
use crate::adapters::members::breaker::Initiator;
use crate::adapters::members::client::Client;
use crate::adapters::members::reading::Readers;
use crate::adapters::mesos::sandbox_files::{self, SandboxOpener};
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::Fence;
use crate::controllers::errors::BackupError;
use crate::controllers::jobs::{Job, Jobs};
use crate::state::clock::Clock;
use crate::state::facts::FactSender;
use crate::state::published::PublishedReceiver;
use crate::told::events::{EventLog, NewEvent};
use crate::told::metrics::Metrics;

/// Disk space that a backup leaves free, because the scheduler still writes its state store and
/// program copies.
pub(crate) const STAYS_FREE_BYTES: u64 = 128 << 20;

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) service: String,
    pub(crate) published: PublishedReceiver,
    pub(crate) members: Client,
    pub(crate) secrets: SecretReader,
    /// Whose database is being read whole.
    pub(crate) readers: Readers,
    pub(crate) results: FactSender,
    pub(crate) events: Arc<EventLog>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) fence: Fence,
    pub(crate) clock: Clock,
    pub(crate) jobs: Arc<Jobs>,
    /// Whether a migration has begun and not succeeded. It is persisted.
    pub(crate) is_migration_incomplete: Arc<AtomicBool>,
    /// In the state directory.
    pub(crate) scratch: Scratch,
    /// The Mesos sandbox that has the state directory, if Marathon runs the scheduler.
    pub(crate) sandbox: Option<Sandbox>,
    /// Lists a directory on an agent, from its host name and the path.
    pub(crate) sandbox_opener: SandboxOpener,
    /// `scheduler.disk` in bytes.
    disk_limit: Option<u64>,
    /// To the task that saves the workers' state. Each of its starts puts a new channel here.
    pub(crate) save_requests: watch::Sender<Option<mpsc::Sender<oneshot::Sender<()>>>>,
    /// Puts a stand-in around each backup store.
    #[cfg(test)]
    pub(crate) store_layer:
        Arc<dyn Fn(etcd_backup::Store) -> etcd_backup::Store + Send + Sync>,
}

impl Context {
    pub(crate) fn new(
        options: &Options,
        published: PublishedReceiver,
        members: Client,
        results: FactSender,
        events: Arc<EventLog>,
        metrics: Arc<Metrics>,
    ) -> Self {
        let state = &options.scheduler.state_dir;
        let directory = std::path::absolute(state).unwrap_or_else(|_| state.clone());
        Context {
            service: options.service.name.as_str().to_owned(),
            published,
            members,
            secrets: SecretReader::default(),
            readers: Readers::default(),
            results,
            events,
            metrics,
            fence: Fence::default(),
            clock: Clock::system(),
            jobs: Arc::default(),
            is_migration_incomplete: Arc::default(),
            save_requests: watch::Sender::default(),
            #[cfg(test)]
            store_layer: Arc::new(|store| store),

            sandbox: None,
            sandbox_opener: sandbox_files::opener(Arc::default()),
            scratch: Scratch {
                directory,
                stays_free: STAYS_FREE_BYTES,
            },
            disk_limit: Some(options.scheduler.disk.0 << 20).filter(|bytes| *bytes > 0),
        }
    }

    /// The backups that have data of the volumes that pods have left. Retention must not delete them.
    pub(crate) fn volume_backups(&self) -> BTreeSet<String> {
        let published = self.published.borrow();
        let left = published.volumes.iter().filter(|row| row.slot.is_none());
        let copies = left.flat_map(|row| &row.volume.contents().copies);
        // A former voter's host may never return, and must not pin the safety backup of its cluster without an end.
        copies
            .filter(|copy| {
                copy.found.is_some() || matches!(copy.custody, Custody::Saved(_))
            })
            .filter_map(|copy| copy.backup_id().cloned())
            .collect()
    }

    /// The parent of the jobs for a command that an operator gave at this calendar time.
    pub(crate) fn operator_request(&self, asked_at_ms: u64) -> Job {
        Job::root(Initiator::Operator {
            asked_at: self.clock.to_monotonic(asked_at_ms),
        })
    }

    /// The id of the cluster. Empty before there is one.
    pub(crate) fn cluster_id(&self) -> String {
        let published = self.published.borrow();
        let cluster = published.state.cluster().reported_id();
        cluster.map(|id| id.to_string()).unwrap_or_default()
    }

    pub(crate) fn prepares_restore(&self) -> bool {
        let state = &self.published.borrow().state;
        let restore = state.restore();
        state.staging().is_some() || restore.is_some_and(|it| it.awaits_check())
    }

    /// Waits until the workers' state is saved for the next scheduler, or that has timed out.
    pub(crate) async fn persist(&self) {
        let (request, answer) = oneshot::channel();
        let requests = self.save_requests.borrow().clone();
        if let Some(requests) = requests
            && requests.send(request).await.is_ok()
        {
            let _ = answer.await;
        }
    }

    pub(crate) fn announce(&self, what: What, why: &str) {
        let event = NewEvent::of_service(what).because(Some(why.to_owned()));
        self.events.add(vec![event], self.clock.now());
    }

    /// [`Self::check_space`] on another thread, since a store may be a network mount that hangs.
    pub(crate) async fn check_store_space(
        self: &Arc<Self>,
        directory: &Path,
        bytes: u64,
    ) -> Result<(), BackupError> {
        let (context, directory) = (Arc::clone(self), directory.to_owned());
        let checked =
            tokio::task::spawn_blocking(move || context.check_space(&directory, bytes));
        checked.await.unwrap_or(Err(BackupError::Crashed))
    }

    /// Checks the free space, and within the state directory `scheduler.disk`, beyond which Mesos would
    /// kill the scheduler.
    pub(crate) fn check_space(
        &self,
        directory: &Path,
        bytes: u64,
    ) -> Result<(), BackupError> {
        let state = &self.scratch.directory;
        if let Some(limit) = self.disk_limit
            && directory.starts_with(state)
        {
            let needed = directory_bytes(state) + bytes + STAYS_FREE_BYTES;
            if needed > limit {
                return Err(BackupError::DiskLimit {
                    needed: megabytes(needed),
                    limit: limit >> 20,
                });
            }
        }
        judge_room(directory, bytes)
    }
}

/// As `du` counts it.
fn directory_bytes(directory: &Path) -> u64 {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let sizes = entries.map(|entry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Whether a disk has room for a copy of a database. Asked before anything is read: a disk that
/// fills up takes the state store with it.
fn judge_room(directory: &Path, database_bytes: u64) -> Result<(), BackupError> {
    let disk = |source| BackupError::Disk {
        directory: directory.to_owned(),
        source,
    };
    // A backup has all data of the members, so only we may read it. The directory above belongs to
    // a disk, and is not made here.
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(why) if why.kind() != io::ErrorKind::AlreadyExists => return Err(disk(why)),
        _ => {}
    }
    let statistics = rustix::fs::statvfs(directory).map_err(|why| disk(why.into()))?;
    let free_bytes = statistics.f_bavail.saturating_mul(statistics.f_frsize);
    enough_room(directory, free_bytes, database_bytes)
}

fn enough_room(directory: &Path, free: u64, database: u64) -> Result<(), BackupError> {
    let needed = database.saturating_add(STAYS_FREE_BYTES);
    if free >= needed {
        return Ok(());
    }
    Err(BackupError::NoSpace {
        directory: directory.to_owned(),
        free: free >> 20,
        needed: megabytes(needed),
        database: megabytes(database),
        stays: megabytes(STAYS_FREE_BYTES),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn the_disk_limit_applies_only_to_the_state_directory() {
        let [state, elsewhere] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let backups =
            samples::backups(state.path(), samples::published(&samples::healthy_model()));
        let mut backups = Context::clone(&backups.context);
        backups.disk_limit = Some(130 << 20);
        let own = state.path().join("backups");
        backups.check_space(&own, 2 << 20).unwrap();
        std::fs::write(own.join("archive"), vec![7; 100_000]).unwrap();
        let error = backups.check_space(&own, 2 << 20).unwrap_err();
        assert!(
            matches!(
                error,
                BackupError::DiskLimit {
                    needed: 131,
                    limit: 130
                }
            ),
            "{error}"
        );
        backups.check_space(elsewhere.path(), 3 << 20).unwrap();
    }

    #[test]
    fn a_disk_without_room_is_said_in_numbers() {
        #[track_caller]
        fn check(free_mib: u64, database_mib: u64, expected: &str) {
            let (free, database) = (free_mib << 20, database_mib << 20);
            let judged = enough_room(Path::new("/state/backups"), free, database);
            let told =
                judged.map_or_else(|why| why.to_string(), |()| "enough".to_owned());
            assert_eq!(told, expected);
        }
        check(628, 500, "enough");
        check(
            627,
            500,
            "/state/backups has 627 MB free, but a backup needs 628 MB: 500 MB for the \
             database, and 128 MB that stay free",
        );
        check(128, 0, "enough");
    }
}
