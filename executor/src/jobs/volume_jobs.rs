//! Runs the staging and export jobs of [`etcd_launch::volume_jobs`] beside the member, and reports
//! their progress to the scheduler.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};

use etcd_launch::room::TOLD_EVERY;
use etcd_launch::volume_jobs::{
    DATABASE_ONLY_REVISION, Export, Job, JobState, KeptData, Stage, VolumeReport,
    VolumeRequest,
};
use etcd_launch::{ExecutorMessage, FORMAT, LaunchSpec};
use mesos_v1::ExecutorHandle;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::{debug, info, warn};

use crate::jobs::error::JobError;
use crate::jobs::upload::upload;
use crate::jobs::{download, headroom, restoring};
use crate::process::program_check;
use crate::volume::directories::Directories;
use crate::volume::{self, aside_removal, kept_data, wal_reserve};

/// The observable state of the current staging job or the current export job. It holds `None` while
/// there is no job.
#[derive(Clone, Default)]
struct Progress(watch::Sender<Option<Job>>);

impl Progress {
    fn set(&self, state: JobState) {
        self.0.send_if_modified(|job| {
            job.as_mut()
                .is_some_and(|job| std::mem::replace(&mut job.state, state) != job.state)
        });
    }

    /// Updates the transfer percentage of a running job. The connection of a refused upload may
    /// keep sending after its job has failed, and that progress must not revive the job.
    fn set_transferred(&self, bytes: u64, total: u64) {
        let is_running = |job: &Job| {
            matches!(
                job.state,
                JobState::Processing | JobState::Transferring { .. }
            )
        };
        let percent = (bytes * 100 / total.max(1)).min(100) as u8;
        let state = JobState::Transferring { percent };
        self.0.send_if_modified(|job| {
            let running = job.as_mut().filter(|job| is_running(job));
            running
                .is_some_and(|job| std::mem::replace(&mut job.state, state) != job.state)
        });
    }
}

struct Worker<'a> {
    spec: &'a LaunchSpec,
    directories: &'a Directories,
    stage_progress: Progress,
    export_progress: Progress,
    /// The set-aside directory whose WAL has already been applied to its database, and the
    /// resulting revision. A retry of the export then only has to upload.
    applied_wal: Cell<Option<(PathBuf, i64)>>,
}

/// Runs the jobs that the scheduler requests, and reports on the volume, for as long as the task
/// lives.
///
/// This must be awaited on the main thread, because etcd is killed when the thread that started it
/// exits. See [`crate::etcd_process`].
pub(crate) async fn run(
    handle: ExecutorHandle,
    spec: Option<&LaunchSpec>,
    directories: &Directories,
    requests: watch::Receiver<VolumeRequest>,
) -> ! {
    let Some(spec) = spec else {
        std::future::pending::<!>().await
    };
    let worker = Worker {
        spec,
        directories,
        stage_progress: Progress::default(),
        export_progress: Progress::default(),
        applied_wal: Cell::default(),
    };
    let stages = run_requested_jobs(
        requests.clone(),
        |it| it.stage.clone().map(|job| (job.id.clone(), job)),
        &worker.stage_progress,
        async |job| worker.stage(job).await,
        async || worker.remove_staged().await,
    );
    let exports = run_requested_jobs(
        requests.clone(),
        |it| it.export.clone().map(|job| (job.id.clone(), job)),
        &worker.export_progress,
        async |job| worker.export(job).await,
        async || {},
    );
    tokio::select! {
        never = Box::pin(stages) => never,
        never = Box::pin(exports) => never,
        never = worker.send_volume_reports(&handle, requests) => never,
    }
}

/// Runs the job that `pick` selects from the scheduler's latest request, once for each job ID. A
/// running job is cancelled when the request names another job or none.
async fn run_requested_jobs<Request>(
    mut requests: watch::Receiver<VolumeRequest>,
    pick: impl Fn(&VolumeRequest) -> Option<(String, Request)>,
    progress: &Progress,
    work: impl AsyncFn(Request) -> Result<(), JobState>,
    clean_up: impl AsyncFn(),
) -> ! {
    loop {
        let requested = pick(&requests.borrow_and_update());
        let id = requested.as_ref().map(|(id, _)| id.clone());
        let attempt = async {
            match requested {
                Some((id, job)) => {
                    progress.0.send_replace(Some(Job {
                        id,
                        state: JobState::Processing,
                    }));
                    let ended = work(job).await;
                    info!(?ended, "a job on the volume has ended");
                    if ended.is_err() {
                        clean_up().await;
                    }
                    progress.set(ended.err().unwrap_or(JobState::Done));
                }
                None if progress.0.borrow().is_some() => {
                    clean_up().await;
                    progress.0.send_replace(None);
                }
                None => {}
            }
            std::future::pending::<!>().await
        };
        let names_other_job =
            |request: &VolumeRequest| pick(request).map(|(id, _)| id) != id;
        let replaced = async { requests.wait_for(names_other_job).await.is_ok() };
        tokio::select! {
            never = attempt => match never {},
            true = replaced => {}
        }
    }
}

impl Worker<'_> {
    async fn stage(&self, job: Stage) -> Result<(), JobState> {
        // Switch to `Transferring` before the first report, because for a staging job `Processing`
        // means that `etcdutl` is running.
        self.stage_progress.set_transferred(0, job.bytes);
        let next_spec = Box::new(LaunchSpec {
            identity: job.identity,
            peers: job.peers,
            snapshot_url: Some(job.url.clone()),
            restored_bytes: job.bytes,
            reseed_from: None,
            new_revisions: job.new_revisions,
            first_raft_index: job.first_raft_index,
            ..self.spec.clone()
        });
        if volume::staged(&self.directories.data, &next_spec.identity).is_dir() {
            return Ok(());
        }
        self.remove_staged().await;
        let Directories { sandbox, data } = self.directories;
        let version = program_check::check_programs(self.spec, sandbox)
            .await
            .map_err(|refusal| headroom::failed_state(refusal.into()))?;
        let fits = restoring::fits_on_volume(&next_spec, version, data)
            .map_err(|error| headroom::failed_state(error.into()))?;
        if !fits {
            return Err(JobState::NoCapacity(
                "the volume has no space for the backup beside the current data"
                    .to_owned(),
            ));
        }
        let staging = async {
            let progress = |bytes| self.stage_progress.set_transferred(bytes, job.bytes);
            let download =
                restoring::download_to_volume(&job.url, data, progress).await?;
            self.stage_progress.set(JobState::Processing);
            restoring::restore_download(&next_spec, version, self.directories, download)
                .await?;
            Ok(volume::finish_staging(data, &next_spec.identity)?)
        };
        headroom::run_within_limits(
            Box::pin(staging),
            data,
            self.spec.history.volume_bytes,
        )
        .await
    }

    async fn remove_staged(&self) {
        let data = self.directories.data.clone();
        if let Ok(Err(error)) = spawn_blocking(move || volume::remove_staged(&data)).await
        {
            warn!(%error, "cannot delete staged data");
        }
    }

    async fn export(&self, job: Export) -> Result<(), JobState> {
        if let Some(copy) = job.copy
            && self.spec.generation.is_reader()
        {
            let (spec, data) = (self.spec.clone(), self.directories.data.clone());
            spawn_blocking(move || kept_data::set_aside_for_export(&spec, &data, &copy))
                .await
                .map_err(io::Error::other)
                .flatten()
                .map_err(|error| headroom::failed_state(error.into()))?;
        }
        let set_aside_dir = match &job.copy {
            Some(copy) => kept_data::find(&self.directories.data, copy),
            None => volume::data_of(&self.directories.data, &job.owner),
        };
        let set_aside_dir = set_aside_dir.ok_or_else(|| {
            JobState::Failed("the volume no longer has the data".to_owned())
        })?;
        if volume::shares_live_database(&self.directories.data, &set_aside_dir) {
            let why = "a reseed has reused its database for the running member";
            return Err(JobState::Failed(why.to_owned()));
        }
        let revision = match self.applied_wal.take() {
            Some((directory, revision)) if directory == set_aside_dir => revision,
            // The WAL has no entries that the database lacks, so the database is exported as it is.
            _ if kept_data::is_database_only(&set_aside_dir) => DATABASE_ONLY_REVISION,
            _ => {
                let applying = self.apply_wal(&set_aside_dir);
                let applied = headroom::run_within_limits(
                    Box::pin(applying),
                    &self.directories.data,
                    self.spec.history.volume_bytes,
                )
                .await;
                wal_reserve::remove_spare_files(&set_aside_dir);
                applied?
            }
        };
        self.applied_wal
            .set(Some((set_aside_dir.clone(), revision)));
        let (url, progress) = (
            format!("{}/{revision}", job.url),
            self.export_progress.clone(),
        );
        let database = set_aside_dir.join(volume::DATABASE);
        let sent = upload(&url, &database, move |bytes, total| {
            progress.set_transferred(bytes, total)
        })
        .await;
        sent.map_err(|why| JobState::Failed(format!("cannot upload the data: {why:#}")))
    }

    /// Applies the WAL in `set_aside_dir` to its database, and returns the
    /// database's revision.
    ///
    /// etcd refuses to run on the WAL of a member that knows that it was removed. In that case, a
    /// reader task (which saves a retained volume) exports the database without the WAL, and the
    /// result reports that. For the safety backup of a restore this is an error instead, since that
    /// backup allows other copies to be deleted.
    async fn apply_wal(&self, set_aside_dir: &Path) -> Result<i64, JobError> {
        match restoring::finish(self.spec, set_aside_dir, &self.directories.sandbox).await
        {
            Err(error)
                if error.is_removed_member_error()
                    && self.spec.generation.is_reader() =>
            {
                warn!(%error, "the member was removed from its cluster; exporting its database alone");
                Ok(DATABASE_ONLY_REVISION)
            }
            applied => applied,
        }
    }

    /// Sends the scheduler a volume report after each request and each change of a job. The report
    /// is also repeated periodically while staged or set-aside data takes up space on the volume.
    async fn send_volume_reports(
        &self,
        handle: &ExecutorHandle,
        mut requests: watch::Receiver<VolumeRequest>,
    ) -> ! {
        let (mut stages, mut exports) = (
            self.stage_progress.0.subscribe(),
            self.export_progress.0.subscribe(),
        );
        loop {
            let is_periodic = tokio::select! {
                Ok(()) = requests.changed() => false,
                Ok(()) = stages.changed() => false,
                Ok(()) = exports.changed() => false,
                () = tokio::time::sleep(TOLD_EVERY) => true,
            };
            let (data, request) =
                (self.directories.data.clone(), requests.borrow().clone());
            let own_identity = self.spec.identity.clone();
            let reader = self.spec.generation.is_reader().then(|| self.spec.clone());
            let kept = spawn_blocking(move || {
                if let Some(spec) = reader {
                    // Read the live directory before the set-aside ones, so that a copy which is
                    // being moved right now is never missed.
                    let in_place = kept_data::describe_current_data(&spec, &data)?;
                    let mut all = release_and_list(&data, &request)?;
                    all.extend(in_place.filter(|in_place| !all.contains(in_place)));
                    return Ok(Some(all));
                }
                // List set-aside data only once the guard file names this member, which shows that
                // all former data has been moved aside.
                let guard = volume::read_guard(&data)?;
                let is_settled = guard.is_some_and(|it| {
                    own_identity.is_unknown()
                        || it.identity.member_id == own_identity.member_id
                });
                if is_settled {
                    release_and_list(&data, &request).map(Some)
                } else {
                    Ok(None)
                }
            });
            let kept = kept
                .await
                .map_err(io::Error::other)
                .flatten()
                .unwrap_or_else(|error| {
                    warn!(%error, "cannot read which data the volume keeps");
                    None
                });
            let report = VolumeReport {
                format: FORMAT,
                pod: self.spec.pod,
                generation: self.spec.generation,
                snapshot_key: download::public_key(),
                kept,
                stage: stages.borrow_and_update().clone(),
                export: exports.borrow_and_update().clone(),
            };
            if is_periodic
                && report.stage.is_none()
                && report.kept.as_ref().is_none_or(Vec::is_empty)
            {
                continue;
            }
            // Serialization cannot fail, since the report is plain data with string keys.
            let text =
                serde_json::to_vec(&ExecutorMessage::Volume(report)).unwrap_or_default();
            if let Err(error) = handle.message(text).await {
                debug!(%error, "a report of the volume is lost; the scheduler asks again");
            }
        }
    }
}

/// Releases the set-aside data that `request` covers, and returns the data that remains.
fn release_and_list(data: &Path, request: &VolumeRequest) -> io::Result<Vec<KeptData>> {
    let mut remaining = Vec::new();
    for directory in volume::directories_set_aside(data)? {
        match kept_data::read_marker(&directory)? {
            Some(kept) if request.allows_deleting(&kept) => {
                kept_data::release(&directory)?;
                if request.needs_space {
                    aside_removal::delete(&[directory]);
                }
            }
            kept => remaining.extend(kept),
        }
    }
    Ok(remaining)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_data_is_deleted_at_once_only_if_its_space_is_needed() {
        use etcd_launch::volume_jobs::Release;
        use etcd_launch::{ClusterId, LogPosition, MemberId, SupersededIdentity};

        let copy = |cluster| KeptData {
            owner: SupersededIdentity {
                cluster_id: ClusterId(cluster),
                member_id: MemberId(1),
            },
            log_end: LogPosition { term: 2, index: 9 },
            lacks_wal: false,
        };
        for needs_space in [false, true] {
            let data = tempfile::tempdir().unwrap();
            let [released, kept] = [copy(1), copy(2)].map(|copy| {
                volume::set_aside(data.path(), &copy.owner, Some(copy)).unwrap()
            });
            let request = VolumeRequest {
                releases: vec![Release::Copy(copy(1))],
                needs_space,
                ..VolumeRequest::default()
            };
            assert_eq!(release_and_list(data.path(), &request).unwrap(), [copy(2)]);
            assert_eq!((released.exists(), kept.exists()), (!needs_space, true));
        }
    }

    #[test]
    fn late_progress_does_not_revive_a_failed_job() {
        let progress = Progress::default();
        progress.0.send_replace(Some(Job {
            id: "1".to_owned(),
            state: JobState::Processing,
        }));
        let state = || progress.0.borrow().clone().unwrap().state;
        progress.set_transferred(1, 2);
        assert_eq!(state(), JobState::Transferring { percent: 50 });

        let failed = JobState::Failed("404".to_owned());
        progress.set(failed.clone());
        progress.set_transferred(2, 2);
        assert_eq!(state(), failed);
    }
}
