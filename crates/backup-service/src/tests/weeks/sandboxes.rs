//! Restarts the scheduler in a new Mesos sandbox, while one backup file in the previous sandbox
//! cannot be downloaded.

use etcd_backup::catalog::Location;
use etcd_backup::store::ARCHIVE;
use futures_util::TryStreamExt;

use super::*;
use crate::tests::stand_ins::AgentFaults;

#[derive(Clone, Copy, Debug)]
pub(super) enum BackupFile {
    Archive,
    Manifest,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outage {
    /// The download works again before Mesos garbage-collects the old sandbox.
    Temporary,
    Permanent,
}

impl Simulation {
    pub(super) async fn change_sandbox_while_file_fails(
        &mut self,
        file: BackupFile,
        outage: Outage,
    ) {
        // Fill the sandbox with three backups: the source of a restore, the safety backup of that
        // restore, and a newer backup.
        self.restore_prefix(&self.newest_backup(), PREFIXES[0].0)
            .await;
        self.pass_time(5 * HOUR).await;
        let backups_before = self.stored_backups();
        let failing_id = self.rng.choice(&backups_before).unwrap().clone();
        // Pin the failing backup and one other, so that they are among the first to be fetched and
        // retention does not delete them.
        let backups = self.backups();
        let other = backups_before.iter().find(|id| **id != failing_id).unwrap();
        for id in [&failing_id, other] {
            self.run(backups.pin(id, Some(DAY))).await.unwrap();
        }
        self.settle().await;
        let (backups_before, pins) = (self.stored_backups(), backups.repository.pins());

        let path = match file {
            BackupFile::Archive => format!("{failing_id}/{ARCHIVE}"),
            BackupFile::Manifest => format!("{failing_id}/manifest.json"),
        };
        self.set_agent_faults(AgentFaults {
            broken_download: Some(path.clone()),
            ..AgentFaults::default()
        });
        self.run(backups.persist()).await;
        self.kill_scheduler().await;
        let sandbox = self.replace_state_directory();
        self.restart_scheduler().await;
        let backups = self.backups();
        self.run_until("a warning that names the file", || {
            backups
                .warnings()
                .iter()
                .any(|warning| warning.contains(&path))
        })
        .await;
        for _ in 0..self.rng.u8(..10) {
            self.settle().await;
            advance(MINUTE).await;
        }
        self.settle().await;
        assert!(!self.stored_backups().contains(&failing_id));
        assert_eq!(backups.host.lost_backup_events().len(), 0);

        match outage {
            Outage::Temporary => {
                self.set_agent_faults(AgentFaults::default());
                self.finish_fetch().await;
                std::fs::remove_dir_all(sandbox).unwrap();
                assert_eq!(backups.host.lost_backup_events().len(), 0);
                self.assert_fetched(&failing_id).await;
            }
            Outage::Permanent => {
                std::fs::remove_dir_all(sandbox).unwrap();
                self.finish_fetch().await;
                assert_eq!(backups.host.lost_backup_events(), [[failing_id.as_str()]]);
                self.stop_expecting_backup(&failing_id);
            }
        }
        let events = backups.host.events();
        for id in backups_before.iter().filter(|id| **id != failing_id) {
            let has_expired = !pins.has_backup(id)
                && events.contains(&What::BackupDeleted { id: id.clone() });
            if !has_expired {
                self.assert_fetched(id).await;
            }
        }
    }

    /// Returns the IDs of the backups in the current store, without those that lack a usable
    /// manifest.
    fn stored_backups(&self) -> Vec<String> {
        let catalog = self.backups().repository.catalog();
        let all = catalog.listing().backups.iter();
        let stored = all.filter(|entry| {
            entry.location == Location::Current && !entry.manifest.is_placeholder()
        });
        stored.map(|entry| entry.manifest.id.clone()).collect()
    }

    async fn assert_fetched(&self, id: &str) {
        let backups = self.backups();
        let (manifest, chunks) = self
            .run(backups.read(id, 0))
            .await
            .unwrap_or_else(|error| panic!("{id} has not arrived: {error}"));
        assert!(!manifest.is_in_sandbox(), "{id} has not arrived");
        // Read the whole archive: the stream fails unless the archive matches its manifest.
        self.run(chunks.try_collect::<Vec<_>>()).await.unwrap();
    }

    /// Advances the clock minute by minute until the service has removed the previous sandbox from
    /// the list of those to fetch backups from.
    async fn finish_fetch(&mut self) {
        for _ in 0..10 {
            advance(MINUTE).await;
            self.settle().await;
            if self.backups().env.state().sandboxes.fetches.is_empty() {
                return;
            }
        }
        panic!("the fetch does not end: {:?}", self.backups().warnings());
    }
}
