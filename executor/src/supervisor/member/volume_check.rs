//! Checks and prepares the member's volume before each start of etcd.

use std::io;
use std::path::Path;
use std::time::Duration;

use etcd_admin::data_dir;
use etcd_launch::volume_jobs::{NEW_WAL_BYTES, required_restore_bytes};
use etcd_launch::{
    ClusterStart, DataHistory, FORMAT, Guard, LogPosition, Phase, Refusal,
    SupersededIdentity,
};

use super::{Member, MemberError};
use crate::jobs::error::JobError;
use crate::jobs::restoring;
use crate::process::log_in_memory;
use crate::supervisor::reporter::Reporter;
use crate::supervisor::{peer_comparison, volume_room};
use crate::volume::data_gate::{self, Gate};
use crate::volume::{self, kept_data, wal_reserve};

/// How often the data directory is checked at most before one start. Each round can set aside the
/// data of one former member. If the directory is still unusable after this many rounds, moving
/// more data would not help.
const MAX_CHECK_ROUNDS: usize = 16;

/// How often a restore that lacks disk space checks whether protected data of a replaced cluster
/// has been released for deletion.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(200);

impl<R: Reporter> Member<'_, R> {
    /// Returns what is currently known about the history of the volume. The launch spec only
    /// describes the time before the launch, so its history is adjusted once etcd has been started.
    fn current_history(&self) -> DataHistory {
        let at_launch = self.spec.history.clone();
        DataHistory {
            was_started: at_launch.was_started || self.has_started,
            superseded_can_go: at_launch.superseded_can_go && !self.has_started,
            ..at_launch
        }
    }

    /// Prepares the data directory for a start of etcd, or returns an error if etcd must not start
    /// with it. Returns `false` if a stop was requested in the meantime.
    pub(super) async fn prepare_data_directory(&mut self) -> Result<bool, MemberError> {
        let history = self.current_history();
        // Free the disk space that was reserved for etcd's next WAL file. During the restore of a
        // backup the space stays reserved, because a rollback would need it.
        if self.spec.restore_from.is_none() {
            wal_reserve::release(self.data());
        }
        let may_start = self.check_and_prepare_volume(&history).await?;
        self.has_started |= may_start;
        Ok(may_start)
    }

    async fn check_and_prepare_volume(
        &mut self,
        history: &DataHistory,
    ) -> Result<bool, MemberError> {
        for _ in 0..MAX_CHECK_ROUNDS {
            let guard = volume::read_guard(self.data())?;
            let found = data_dir::inspect(self.data())?;
            let identity = &self.spec.identity;
            match data_gate::decide(identity, history, guard.as_ref(), &found) {
                Gate::Refuse(Refusal::DataMissing { what }) => {
                    let what = what + &describe_former_data(self.data());
                    return Err(Refusal::DataMissing { what }.into());
                }
                Gate::Refuse(refusal) => return Err(refusal.into()),
                Gate::SetAside(owner) => {
                    if !self.stage_backup().await? {
                        return Ok(false);
                    }
                    let marker =
                        kept_data::required_marker(self.spec, self.data(), owner)?;
                    let aside = volume::set_aside(self.data(), &owner, marker)?;
                    tracing::warn!(aside = %aside.display(), "set aside the data of a former member");
                    wal_reserve::remove_spare_files(&aside);
                    let is_failed_restore = self.spec.reseed_from.is_some_and(|source| {
                        source != SupersededIdentity::ANY
                            && source.cluster_id != owner.cluster_id
                    });
                    if is_failed_restore
                        && marker.is_none()
                        && !volume::is_marked_initialized(&aside)
                    {
                        // Delete the data of a failed restore. Its cluster never had a leader or a
                        // client, and the rollback may need the space.
                        volume::delete_set_aside(&aside)?;
                    }
                }
                Gate::Resume => return self.prepare_resume(history).await,
                Gate::StartFresh => return self.prepare_fresh_start(history).await,
            }
        }
        Err(
            io::Error::other("old data is still in the way after it was set aside")
                .into(),
        )
    }

    /// Downloads, verifies and stages the backup to restore, if the volume can hold it beside the
    /// former member's data. That data then stays in place until the backup is known to be good.
    /// Returns `false` if a stop was requested in the meantime.
    async fn stage_backup(&self) -> Result<bool, MemberError> {
        if self.has_started || volume::staged(self.data(), &self.spec.identity).is_dir() {
            return Ok(true);
        }
        self.remove_stale_staged_data();
        if self.spec.restore_from.is_none()
            || !restoring::fits_on_volume(self.spec, self.version, self.data())?
        {
            return Ok(true);
        }
        self.reporter.report(Phase::Restoring);
        let prepared = restoring::prepare(self.spec, self.version, self.directories);
        let Some(prepared) = self.unless_stopped(Box::pin(prepared)).await else {
            return Ok(false);
        };
        prepared.map_err(|why| self.fail_restore(why))?;
        volume::finish_staging(self.data(), &self.spec.identity)?;
        Ok(true)
    }

    /// Prepares a start of etcd with the member's existing data. Returns `false` if a stop was
    /// requested in the meantime.
    async fn prepare_resume(
        &mut self,
        history: &DataHistory,
    ) -> Result<bool, MemberError> {
        self.remove_stale_staged_data();
        let Some(log) = self.unless_stopped(self.check_wal()).await else {
            return Ok(false);
        };
        let Some(reached) = log? else {
            tracing::warn!("etcd exited during its first start; bootstrapping it again");
            // Reset the guard file before deleting the data. After a crash in between, a guard file
            // that still records a WAL would make the empty volume look like data loss.
            self.write_guard(false)?;
            volume::remove_member(self.data())?;
            return self.prepare_fresh_start(history).await;
        };
        self.reached = Some(reached);
        self.compares = false;
        // Members that start together skip etcd's initial corruption check. With TLS, each of them
        // would wait 14 s for the hashes of the others.
        if !std::mem::take(&mut self.skips_comparison) {
            let is_possible = peer_comparison::is_possible(self.spec, self.data());
            let Some(is_possible) = self.unless_stopped(is_possible).await else {
                return Ok(false);
            };
            self.compares = is_possible;
        }
        self.write_guard(true)?;
        self.reporter.report(Phase::EtcdStarted);
        Ok(true)
    }

    /// Prepares a start of etcd with an empty data directory, or with restored data. Returns
    /// `false` if a stop was requested in the meantime.
    async fn prepare_fresh_start(
        &mut self,
        history: &DataHistory,
    ) -> Result<bool, MemberError> {
        let is_restored =
            self.spec.restore_from.is_some() || self.spec.reseed_from.is_some();
        let is_staged =
            is_restored && volume::staged(self.data(), &self.spec.identity).is_dir();
        if !is_staged {
            self.remove_stale_staged_data();
            self.reclaim_space(history)?;
        }
        self.write_guard(false)?;
        if is_restored && !volume::use_staged(self.data(), &self.spec.identity)? {
            self.reporter.report(Phase::Restoring);
            let restored = async {
                while self.reclaim_space(history)? {
                    tokio::time::sleep(SPACE_POLL_INTERVAL).await;
                }
                let restored =
                    restoring::prepare(self.spec, self.version, self.directories);
                restored.await.map_err(|why| self.fail_restore(why))
            };
            let Some(restored) = self.unless_stopped(restored).await else {
                return Ok(false);
            };
            restored?;
            volume::put_in_place(self.data(), &self.data().join(volume::UNFINISHED))?;
        }
        // Skip etcd's initial corruption check after a restore: all members have the same data, and
        // none of them can answer before the others.
        self.compares &= !is_restored;
        self.is_first_join = self.spec.start == ClusterStart::Existing && !is_restored;
        self.reporter.report(Phase::EtcdStarted);
        // Once etcd runs, an empty volume means data loss, which must be detected. So wait until
        // the agent has stored the `EtcdStarted` report, before etcd can acknowledge any write.
        let settled = self.unless_stopped(self.reporter.settled());
        Ok(settled.await.is_some())
    }

    /// Deletes the temporary files of a failed restore, and returns the error to report: `DiskFull`
    /// if the disk has too little free space for a new WAL.
    fn fail_restore(&self, source: JobError) -> MemberError {
        self.remove_stale_staged_data();
        match volume::free_space(self.data(), 0, 1) {
            Ok(free) if free < NEW_WAL_BYTES => MemberError::DiskFull { free, source },
            _ => MemberError::Restore(source),
        }
    }

    /// Deletes set-aside data of former members if its space is needed and the launch spec allows
    /// it. Returns `true` if the restore still lacks space while protected data (see `kept_data`)
    /// is on the volume, so that the caller must wait for its release.
    fn reclaim_space(&self, history: &DataHistory) -> io::Result<bool> {
        if !history.superseded_can_go {
            return Ok(false);
        }
        let (data, limit) = (self.data(), history.volume_bytes);
        let needed_on_volume = match self.spec.restored_bytes {
            0 => 0,
            database => required_restore_bytes(database, 1, true),
        };

        let largest_in_place = restoring::largest_in_place(self.spec, self.version);
        let copies = if self.spec.restored_bytes <= largest_in_place {
            1
        } else {
            volume_room::copies_of_snapshot(self.directories)?
        };
        let has_protected_data = volume::directories_set_aside(data)?
            .iter()
            .any(|it| kept_data::has_marker(it));
        volume::make_room(data, limit, needed_on_volume, copies)?;
        if !has_protected_data {
            wal_reserve::release(data);
        }
        let needed_on_disk =
            required_restore_bytes(self.spec.restored_bytes, copies, true);
        let is_short = volume::free_space(data, limit, 1)? < needed_on_volume
            || volume::free_space(data, 0, 1)? < needed_on_disk;
        Ok(has_protected_data && needed_on_volume > 0 && is_short)
    }

    /// Deletes the restore data that an earlier executor has staged. Does nothing once etcd has
    /// been started, because this executor may then be staging a restore itself.
    fn remove_stale_staged_data(&self) {
        if !self.has_started
            && let Err(error) = volume::remove_staged(self.data())
        {
            tracing::warn!(%error, "cannot delete staged data");
        }
    }

    /// Checks that the WAL on the volume has every entry that the member is known to have had.
    /// Returns the newest known log position, or `None` if etcd exited during its first start,
    /// before it stored anything in the WAL.
    async fn check_wal(&self) -> Result<Option<LogPosition>, MemberError> {
        let data = self.data().to_owned();
        // Finding the end of the WAL reads about 64 MiB. It runs on another thread, so that a stop
        // request is not delayed.
        let read = tokio::task::spawn_blocking(move || etcd_admin::log_end(&data));
        let end = read.await.map_err(io::Error::from)??;
        if let Some(damage) = &end.damage {
            let (file, problem) = (damage.file.display(), &damage.problem);
            tracing::warn!(%file, problem, "etcd's WAL cannot be read to its end");
        }
        data_gate::check_age(self.reached, &end)?;
        let has_answered = volume::is_marked_initialized(self.data());
        if data_gate::is_unused(self.spec.start, has_answered, &end)? {
            return Ok(None);
        }
        let data = self.data().to_owned();
        let fits = tokio::task::spawn_blocking(move || {
            log_in_memory::check_wal_fits_in_memory(&data)
        });
        fits.await.map_err(io::Error::from)??;
        let proven = data_gate::proven_by(&end);
        Ok(Some(self.reached.unwrap_or_default().or_later(proven)))
    }

    pub(super) fn write_guard(&self, wal_seen: bool) -> io::Result<()> {
        let guard = Guard {
            format: FORMAT,
            identity: self.spec.identity.clone(),
            wal_seen,
            members: Some(self.spec.peers.len()),
        };
        volume::write_guard(self.data(), &guard)
    }
}

/// Returns a suffix for the "data missing" error that lists the set-aside data of former members on
/// the volume, or an empty string if there is none. A volume can have only such data after its disk
/// was rolled back to a time before a restore.
fn describe_former_data(data: &Path) -> String {
    let directories = volume::directories_set_aside(data).unwrap_or_default();
    let names: Vec<_> = directories
        .iter()
        .filter_map(|directory| directory.file_name()?.to_str())
        .collect();
    if names.is_empty() {
        return String::new();
    }
    format!(
        "; the volume has only a former member's data, in {}",
        names.join(", ")
    )
}
