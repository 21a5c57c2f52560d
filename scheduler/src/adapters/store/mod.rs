//! The state store: what must survive a crash, in a file or in ZooKeeper.
//!
//! ## What is stored
//!
//! * the state ([`etcd_planner::PersistedState`]), replaced as a whole by
//!   compare-and-swap on a version number;
//! * targets, which are immutable and written before a state points to them;
//! * the options of the newest start, to see whether those of the next one differ;
//! * the options before the last change, for the way back;
//! * the newest partial restore, which the next scheduler goes on with;
//! * what controllers keep for the next scheduler (`entry.rs`);
//! * events and samples, beside all this: losing them costs nothing else.
//!
//! A write has reached the disk when it returns. Reads come from the same file,
//! so a scheduler that starts sees exactly what the last one was promised.
//!
//! ## What is never done
//!
//! A file that cannot be read is never replaced by an empty one: an empty
//! record would make a scheduler found a second cluster beside the first. Every
//! value is sealed with a checksum of its own, the file is checked as a whole
//! when it is opened, and whatever is wrong ends in a [`StoreError`] that names
//! the file.

mod authorities;
mod entry;
mod error;
pub(crate) mod fence;
mod file;
mod guarded;
mod last_change;
mod lock;
mod migration;
pub(crate) mod option_keys;
mod partial_restore;
mod stored_history;

mod sealed;
pub(crate) mod stable_uuid;
mod upgrade;
mod zookeeper;

use std::path::{Path, PathBuf};

pub(crate) use entry::Entry;
pub(crate) use error::StoreError;
use etcd_api::status::StandbyStatus;
use etcd_planner::model::offer::FrameworkId;
use etcd_planner::model::state::{STATE_FORMAT, STATE_LIMIT_BYTES, TargetId};
use etcd_planner::{PersistedState, Target};
pub(crate) use fence::Fence;
use file::FileStore;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
pub(crate) use stored_history::HISTORY_LIMIT_BYTES;
pub(crate) use zookeeper::election::{Readiness, own_holder_name as this_scheduler};
pub(crate) use zookeeper::servers::resolve as resolve_zookeeper;
pub(crate) use zookeeper::standbys::StandbyReport;
pub(crate) use zookeeper::{
    LockHolder, REFUSES as ZOOKEEPER_REFUSES, StateAccess, ZooKeeper, ZooKeeperPlace,
};

use crate::options_gate::EtcdChoice;
use crate::options_gate::{Configuration, TargetPermit};

/// Name of the store's file in the state directory.
pub(crate) const STORE_FILE: &str = "scheduler.redb";

/// A target is a page of numbers and its options a page of text; the bound only
/// keeps a slip (a whole file as an option) out of the store.
const TARGET_LIMIT_BYTES: usize = 256 * 1024;

const STATE_KEY: &str = "current";
const START_OPTIONS_KEY: &str = "start-options";
const REMOVED_FRAMEWORK_KEY: &str = "removed-framework";
const AUTHORITIES_KEY: &str = "certificate-authorities";

/// What belongs together.
#[derive(Clone, Copy)]
enum Table {
    Records,
    Targets,
}

impl Table {
    const ALL: [Table; 2] = [Table::Records, Table::Targets];

    fn name(self) -> &'static str {
        match self {
            Table::Records => "records",
            Table::Targets => "targets",
        }
    }
}

enum Backend {
    File(FileStore),
    ZooKeeper(ZooKeeper),
}

/// The open store. One process at a time holds it; dropping it lets go.
pub(crate) struct Store {
    /// The file, or the place in ZooKeeper, for messages.
    path: PathBuf,
    backend: Backend,
}

/// The state as it is stored. The version belongs to it: the two must never be torn apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredState {
    /// Raised by one with every [`Store::save`].
    pub(crate) version: u64,
    /// Earlier releases look for the format under this key, and then refuse the entry.
    #[serde(rename = "record")]
    pub(crate) state: PersistedState,
}

/// A stored target.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StoredTarget {
    /// What plans are made from.
    pub(crate) target: Target,
    /// All options that it was made from.
    pub(crate) options: serde_json::Value,
    /// Those of them that somebody gave, as an options file holds them: what the
    /// next change is merged onto. None if the options are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) given: Option<serde_json::Value>,
    /// The [`etcd_config::DEFAULTS_REVISION`] of the release that stored it. 0 before release 2.0.0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) defaults_revision: u32,
    /// `None` before release 2.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etcd_choice: Option<EtcdChoice>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl StoredTarget {
    pub(crate) fn new(configuration: &Configuration, target: Target) -> Self {
        StoredTarget {
            target,
            options: configuration.options.to_json(),
            given: Some(configuration.given.to_json()),
            etcd_choice: configuration.etcd_choice.clone(),
            defaults_revision: etcd_config::DEFAULTS_REVISION,
        }
    }

    pub(crate) fn without_options(target: Target) -> Self {
        StoredTarget {
            target,
            options: serde_json::Value::Null,
            given: None,
            etcd_choice: Some(EtcdChoice::ByOptions),
            defaults_revision: etcd_config::DEFAULTS_REVISION,
        }
    }

    /// The id: a UUID made from the content, so that the same options give the
    /// same id and a restart with nothing changed stores nothing new.
    #[must_use]
    pub(crate) fn id(&self) -> TargetId {
        let mut hash = Sha256::new();
        // All is plain data with string keys; turning it into JSON cannot fail.
        hash.update(serde_json::to_vec(&self.target).unwrap_or_default());
        hash.update([0]);
        hash.update(serde_json::to_vec(&self.options).unwrap_or_default());
        if let Some(given) = &self.given {
            hash.update([0]);
            hash.update(serde_json::to_vec(given).unwrap_or_default());
        }
        if self.defaults_revision > 0 {
            hash.update([0]);
            hash.update(self.defaults_revision.to_be_bytes());
        }
        if let Some(choice) = &self.etcd_choice {
            hash.update([0]);
            hash.update(serde_json::to_vec(choice).unwrap_or_default());
        }
        TargetId(stable_uuid::from_digest(&hash.finalize().into()))
    }
}

/// Read first, and alone: an entry of a newer format may not be readable as
/// anything else.
#[derive(Deserialize)]
struct FormatOfStateEntry {
    #[serde(rename = "record")]
    state: FormatOnly,
}

/// The write that commits an upgrade replaces a state of an earlier format.
#[derive(Deserialize)]
struct VersionOnly {
    version: u64,
}

#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

#[derive(Serialize)]
struct TargetEntry<'a> {
    format: u32,
    #[serde(flatten)]
    stored: &'a StoredTarget,
}

/// See [`TargetEntry`]; raised when its meaning changes.
const TARGET_FORMAT: u32 = 1;

impl Store {
    /// Opens the store in a state directory; makes both if there is neither.
    ///
    /// # Errors
    ///
    /// When another scheduler holds the directory, when the file is damaged or
    /// of a newer release, and when the system refuses to read or write it.
    pub(crate) fn open(directory: &Path) -> Result<Self, StoreError> {
        let path = directory.join(STORE_FILE);
        guarded::against_panics(&path, || {
            let file = FileStore::open(directory)?;
            Self::read_whole(file.path().to_owned(), Backend::File(file))
        })
    }

    /// Runs the tasks of [`Store::lock_holder`] until the store is dropped, for callers that have no supervisor.
    pub(crate) fn with_unsupervised_tasks(self) -> Self {
        if let Some(zookeeper) = self.zookeeper() {
            zookeeper.spawn_holder_tasks();
        }
        self
    }

    /// `None` unless this scheduler holds a lock in ZooKeeper.
    pub(crate) fn lock_holder(&self) -> Option<LockHolder> {
        self.zookeeper()?.lock_holder()
    }

    /// Opens the store in ZooKeeper; makes it if there is none. Waits for a scheduler that has just ended: ZooKeeper
    /// notices that only when its session expires. With its readiness, a standby waits without a time limit.
    pub(crate) fn open_when_ready(
        place: &ZooKeeperPlace,
        standby: Option<tokio::sync::watch::Receiver<Readiness>>,
    ) -> Result<Self, StoreError> {
        let zookeeper = ZooKeeper::open(place, standby)?;
        Self::read_whole(place.shown(), Backend::ZooKeeper(zookeeper))
    }

    /// Opens the store in ZooKeeper read-only, without the lock.
    pub(crate) fn observe(place: &ZooKeeperPlace) -> Result<Self, StoreError> {
        Ok(Store {
            path: place.shown(),
            backend: Backend::ZooKeeper(ZooKeeper::observe(place)?),
        })
    }

    pub(crate) fn zookeeper(&self) -> Option<&ZooKeeper> {
        match &self.backend {
            Backend::ZooKeeper(zookeeper) => Some(zookeeper),
            Backend::File(_) => None,
        }
    }

    /// The path of a state file that was deleted or replaced, and the descriptor that still reads it. It blocks.
    pub(crate) fn unlinked_file(&self) -> Option<(&Path, std::os::fd::RawFd)> {
        match &self.backend {
            Backend::File(file) => Some((&self.path, file.unlinked_descriptor()?)),
            Backend::ZooKeeper(_) => None,
        }
    }

    pub(crate) fn fence(&self) -> Fence {
        self.zookeeper().map(ZooKeeper::fence).unwrap_or_default()
    }

    /// Fails when this scheduler has to stand by again. It does not block.
    pub(crate) fn check_term(&self) -> Result<(), StoreError> {
        self.zookeeper().map_or(Ok(()), ZooKeeper::check_term)
    }

    /// The schedulers that wait for the lock. It does not block.
    pub(crate) fn standbys(&self) -> Vec<StandbyStatus> {
        self.standby_reports()
            .into_iter()
            .flatten()
            .map(|report| report.status)
            .collect()
    }

    /// `None` until they have been listed.
    pub(crate) fn standby_reports(&self) -> Option<Vec<StandbyReport>> {
        self.zookeeper()
            .map_or(Some(Vec::new()), ZooKeeper::standby_reports)
    }

    /// Gives up the lock in ZooKeeper. Nothing can be written afterwards.
    pub(crate) fn release(&self) {
        if let Some(zookeeper) = self.zookeeper() {
            zookeeper.release();
        }
    }

    /// A store that cannot be read must be known before Mesos is told that the framework
    /// is back.
    fn read_whole(path: PathBuf, backend: Backend) -> Result<Self, StoreError> {
        let store = Store { path, backend };
        store.load()?;
        store.start_options()?;
        for id in store.targets()? {
            store.target(&id)?;
        }
        Ok(store)
    }

    /// Makes sure that this scheduler still holds the store, before it does anything.
    /// `version` is that of the newest record that it knows.
    ///
    /// # Errors
    ///
    /// See [`StoreError::passes_by`].
    pub(crate) fn confirm(&self, version: u64) -> Result<(), StoreError> {
        let Backend::ZooKeeper(zookeeper) = &self.backend else {
            // The kernel holds the lock of the directory for us.
            return Ok(());
        };
        if zookeeper.has_always_been_held()? {
            return Ok(());
        }
        // Before the state is read, so that no loss in between is overlooked.
        zookeeper.note_loss(false);
        let stored = self.load().inspect_err(|_| zookeeper.note_loss(true))?;
        let stored = stored.map_or(0, |stored| stored.version);
        if stored != version {
            zookeeper.note_loss(true);
            return Err(StoreError::Conflict {
                expected: version,
                stored,
            });
        }
        Ok(())
    }

    /// Deletes everything that is stored. After that, the store is empty and takes nothing.
    ///
    /// # Errors
    ///
    /// When the file cannot be deleted, or ZooKeeper does not answer.
    pub(crate) fn delete(&self) -> Result<(), StoreError> {
        match &self.backend {
            Backend::File(_) => {
                // It may not be there.
                let _ = std::fs::remove_file(self.history_file());
                std::fs::remove_file(&self.path)
                    .map_err(StoreError::system("delete", &self.path))
            }
            Backend::ZooKeeper(zookeeper) => zookeeper.delete(),
        }
    }

    /// The newest state, if one was ever saved. One of an earlier release is converted, but only in memory.
    ///
    /// # Errors
    ///
    /// When it is damaged or of a newer release.
    pub(crate) fn load(&self) -> Result<Option<StoredState>, StoreError> {
        let Some(json) = self.get(Table::Records, STATE_KEY)? else {
            return Ok(None);
        };
        let what = "the persisted state";
        let FormatOfStateEntry { state } = self.parse(what, &json)?;
        self.check_format(what, state.format.into(), STATE_FORMAT.into())?;
        if state.format < STATE_FORMAT {
            return self.convert_state(&json).map(Some);
        }
        self.parse(what, &json).map(Some)
    }

    /// Replaces the state if the stored one still has `expected_version`
    /// (0: none was saved yet), and returns the new version.
    ///
    /// # Errors
    ///
    /// [`StoreError::Conflict`] when somebody else saved meanwhile,
    /// [`StoreError::TooLarge`], and whatever the disk says. After an error of
    /// the disk nobody knows whether the state was saved: the process has to
    /// start again and load.
    pub(crate) fn save(
        &self,
        state: &PersistedState,
        expected_version: u64,
    ) -> Result<u64, StoreError> {
        let entry = StoredState {
            version: expected_version + 1,
            state: state.clone(),
        };
        let json = self.encode("the persisted state", &entry, STATE_LIMIT_BYTES)?;
        self.write(Table::Records, STATE_KEY, &json, |sealed| {
            let stored = match sealed {
                None => 0,
                Some(sealed) => {
                    let json = self.unseal("the persisted state", sealed)?;
                    let entry: VersionOnly = self.parse("the persisted state", &json)?;
                    entry.version
                }
            };
            if stored == expected_version {
                return Ok(());
            }
            Err(StoreError::Conflict {
                expected: expected_version,
                stored,
            })
        })?;
        Ok(entry.version)
    }

    /// Stores the target that the options gate has permitted, and returns its ID. Storing it again changes nothing.
    pub(crate) fn put_target(
        &self,
        permit: &TargetPermit,
    ) -> Result<TargetId, StoreError> {
        let target = StoredTarget::new(permit.configuration(), permit.target().clone());
        let id = target.id();
        self.write_target(&id, &target)?;
        Ok(id)
    }

    /// Stores a stand-in for the target `id`, if the store has lost that. The stand-in has no options, so it changes none.
    pub(crate) fn replace_lost_target(
        &self,
        id: &TargetId,
        target: &Target,
    ) -> Result<(), StoreError> {
        if self.target(id)?.is_some() {
            return Ok(());
        }
        self.write_target(id, &StoredTarget::without_options(target.clone()))
    }

    /// Stores a target as an earlier release or a damaged store may have it.
    #[cfg(test)]
    pub(crate) fn put_sample_target(
        &self,
        id: &TargetId,
        target: &StoredTarget,
    ) -> Result<(), StoreError> {
        self.write_target(id, target)
    }

    fn write_target(
        &self,
        id: &TargetId,
        wanted: &StoredTarget,
    ) -> Result<(), StoreError> {
        match self.target(id)? {
            Some(stored) if stored == *wanted => return Ok(()),
            Some(_) => return Err(StoreError::TargetExists { id: id.0.clone() }),
            None => {}
        }
        let entry = TargetEntry {
            format: TARGET_FORMAT,
            stored: wanted,
        };
        let json = self.encode("the target", &entry, TARGET_LIMIT_BYTES)?;
        self.put(Table::Targets, &id.0, &json)
    }

    /// A stored target.
    ///
    /// # Errors
    ///
    /// When it is damaged or of a newer release.
    pub(crate) fn target(
        &self,
        id: &TargetId,
    ) -> Result<Option<StoredTarget>, StoreError> {
        let Some(json) = self.get(Table::Targets, &id.0)? else {
            return Ok(None);
        };
        let what = format!("target {}", id.0);
        let FormatOnly { format } = self.parse(&what, &json)?;
        self.check_format(&what, format.into(), TARGET_FORMAT.into())?;
        Ok(Some(upgrade::convert_target(self.parse(&what, &json)?)))
    }

    /// The options of the newest start that counted, as an options file holds
    /// them; none if there was none yet.
    ///
    /// # Errors
    ///
    /// When they are damaged.
    pub(crate) fn start_options(&self) -> Result<Option<serde_json::Value>, StoreError> {
        self.value(START_OPTIONS_KEY, "the start options")
    }

    /// Notes the options of a start that counts.
    ///
    /// # Errors
    ///
    /// When they are too large or cannot be written.
    pub(crate) fn put_start_options(
        &self,
        given: &serde_json::Value,
    ) -> Result<(), StoreError> {
        if self.start_options()?.as_ref() == Some(given) {
            return Ok(());
        }
        let what = "the start options";
        self.put_value(START_OPTIONS_KEY, what, given, TARGET_LIMIT_BYTES)
    }

    /// The last framework of which Mesos said that it was removed.
    pub(crate) fn removed_framework(&self) -> Result<Option<FrameworkId>, StoreError> {
        self.value(REMOVED_FRAMEWORK_KEY, "the removed framework")
    }

    pub(crate) fn put_removed_framework(
        &self,
        id: &FrameworkId,
    ) -> Result<(), StoreError> {
        self.put_value(
            REMOVED_FRAMEWORK_KEY,
            "the removed framework",
            id,
            TARGET_LIMIT_BYTES,
        )
    }

    /// The certificate authorities, encrypted. `None` if there are none yet.
    ///
    /// # Errors
    ///
    /// When they are damaged.
    pub(crate) fn authorities(&self) -> Result<Option<String>, StoreError> {
        self.value(AUTHORITIES_KEY, "the CAs")
    }

    /// Stores the certificate authorities, encrypted.
    ///
    /// # Errors
    ///
    /// When they cannot be written.
    pub(crate) fn put_authorities(&self, encrypted: &str) -> Result<(), StoreError> {
        let what = "the CAs";
        self.put_value(AUTHORITIES_KEY, what, &encrypted, TARGET_LIMIT_BYTES)
    }

    /// The ids of all stored targets, sorted.
    ///
    /// # Errors
    ///
    /// When the file cannot be read.
    pub(crate) fn targets(&self) -> Result<Vec<TargetId>, StoreError> {
        let names = self.names(Table::Targets)?;
        Ok(names.into_iter().map(TargetId).collect())
    }

    /// A value that stands beside the state.
    fn value<T: DeserializeOwned>(
        &self,
        key: &str,
        what: &str,
    ) -> Result<Option<T>, StoreError> {
        let json = self.get(Table::Records, key)?;
        json.map(|json| self.parse(what, &json)).transpose()
    }

    fn put_value(
        &self,
        key: &str,
        what: &str,
        value: &impl Serialize,
        limit: usize,
    ) -> Result<(), StoreError> {
        let json = self.encode(what, value, limit)?;
        self.put(Table::Records, key, &json)
    }

    fn get(&self, table: Table, key: &str) -> Result<Option<Vec<u8>>, StoreError> {
        let sealed = match &self.backend {
            Backend::File(file) => file.read(table, key)?,
            Backend::ZooKeeper(zookeeper) => zookeeper.read(table, key)?,
        };
        sealed.map(|sealed| self.unseal(key, &sealed)).transpose()
    }

    fn put(&self, table: Table, key: &str, json: &[u8]) -> Result<(), StoreError> {
        self.write(table, key, json, |_| Ok(()))
    }

    /// Writes a value if the present one passes the check.
    fn write(
        &self,
        table: Table,
        key: &str,
        json: &[u8],
        check: impl FnOnce(Option<&[u8]>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        #[cfg(test)]
        upgrade::tests::count_write(self)?;
        let sealed = sealed::seal(json);
        match &self.backend {
            Backend::File(file) => file.write(table, key, &sealed, check),
            Backend::ZooKeeper(zookeeper) => zookeeper.write(table, key, &sealed, check),
        }
    }

    fn names(&self, table: Table) -> Result<Vec<String>, StoreError> {
        match &self.backend {
            Backend::File(file) => file.names(table),
            Backend::ZooKeeper(zookeeper) => zookeeper.names(table),
        }
    }

    fn unseal(&self, what: &str, sealed: &[u8]) -> Result<Vec<u8>, StoreError> {
        match sealed::unseal(sealed) {
            Some(json) => Ok(json.to_vec()),
            None => Err(self.damaged(format!("the checksum of {what} does not match"))),
        }
    }

    fn parse<T: DeserializeOwned>(
        &self,
        what: &str,
        json: &[u8],
    ) -> Result<T, StoreError> {
        serde_json::from_slice(json)
            .map_err(|error| self.damaged(format!("{what} cannot be parsed: {error}")))
    }

    fn damaged(&self, why: String) -> StoreError {
        StoreError::damaged(&self.path, why)
    }

    fn check_format(
        &self,
        what: &str,
        found: u64,
        newest: u64,
    ) -> Result<(), StoreError> {
        if found <= newest {
            return Ok(());
        }
        Err(StoreError::Newer {
            path: self.path.clone(),
            what: what.to_owned(),
            found,
            newest,
        })
    }

    fn encode<T: Serialize>(
        &self,
        what: &str,
        value: &T,
        limit: usize,
    ) -> Result<Vec<u8>, StoreError> {
        let json = serde_json::to_vec(value)
            .map_err(|error| StoreError::system("write", &self.path)(error.into()))?;
        if json.len() > limit {
            return Err(StoreError::TooLarge {
                what: what.to_owned(),
                bytes: json.len(),
                limit,
            });
        }
        Ok(json)
    }
}

#[cfg(test)]
mod tests;
