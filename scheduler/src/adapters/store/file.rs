//! The state store in a file of this machine.
//!
//! The file is made so that a half-made one is never taken for an empty one.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use redb::{
    Builder, Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction,
};

use super::error::attempt;
use super::lock::{self, DirectoryLock};
use super::{STORE_FILE, StoreError, Table};

/// The newest layout of the file that this release reads and writes.
const STORE_FORMAT: u64 = 1;

const NUMBERS: TableDefinition<'_, &str, u64> = TableDefinition::new("numbers");
const FORMAT_KEY: &str = "format";

fn definition(table: Table) -> TableDefinition<'static, &'static str, &'static [u8]> {
    TableDefinition::new(table.name())
}

/// redb would take a gigabyte. The whole store is a few hundred kilobytes, and
/// the scheduler is to stay below 20 MB.
const CACHE_BYTES: usize = 1024 * 1024;

/// One process at a time holds it.
pub(super) struct FileStore {
    path: PathBuf,
    database: Database,
    /// The database's file, which stays readable through this handle if its name is lost.
    file: File,
    _lock: DirectoryLock,
}

impl FileStore {
    pub(super) fn open(directory: &Path) -> Result<Self, StoreError> {
        let lock = lock::acquire(directory)?;
        let path = directory.join(STORE_FILE);
        Ok(FileStore {
            database: open_or_create(&path)?,
            file: File::open(&path).map_err(StoreError::system("open", &path))?,
            path,
            _lock: lock,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The descriptor of the open file, if its path no longer leads to it. Reads and writes still succeed then, but the
    /// next scheduler would not find them. A path that cannot be checked proves nothing.
    pub(super) fn unlinked_descriptor(&self) -> Option<RawFd> {
        let open = self.file.metadata().ok()?;
        let is_unlinked = match fs::metadata(&self.path) {
            Ok(named) => (named.dev(), named.ino()) != (open.dev(), open.ino()),
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        is_unlinked.then(|| self.file.as_raw_fd())
    }

    pub(super) fn read(
        &self,
        table: Table,
        key: &str,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        attempt("read", &self.path, || {
            let table = self.database.begin_read()?.open_table(definition(table))?;
            Ok(table.get(key)?.map(|value| value.value().to_vec()))
        })
    }

    pub(super) fn write(
        &self,
        table: Table,
        key: &str,
        value: &[u8],
        check: impl FnOnce(Option<&[u8]>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        attempt("write", &self.path, || {
            let transaction = self.database.begin_write()?;
            let mut table = transaction.open_table(definition(table))?;
            let checked = check(table.get(key)?.as_ref().map(|value| value.value()));
            if checked.is_ok() {
                table.insert(key, value)?;
                drop(table);
                commit(&self.database, transaction)?;
            }
            Ok(checked)
        })?
    }

    pub(super) fn names(&self, table: Table) -> Result<Vec<String>, StoreError> {
        attempt("read", &self.path, || {
            let table = self.database.begin_read()?.open_table(definition(table))?;
            let mut names = Vec::new();
            for entry in table.iter()? {
                names.push(entry?.0.value().to_owned());
            }
            Ok(names)
        })
    }
}

/// Opens the file, or makes it if it is not there. The caller holds the lock of
/// the directory.
fn open_or_create(path: &Path) -> Result<Database, StoreError> {
    let exists = path.try_exists();
    match exists.map_err(StoreError::system("look for", path))? {
        true => open(path),
        false => create(path),
    }
}

fn open(path: &Path) -> Result<Database, StoreError> {
    let (database, is_whole) = attempt("open", path, || {
        let mut database = Builder::new().set_cache_size(CACHE_BYTES).open(path)?;
        // Reads every page, which for so small a file costs a few milliseconds.
        let is_whole = database.check_integrity()?;
        Ok((database, is_whole))
    })?;
    // redb has repaired what could be repaired, which for us is damage like any other:
    // nobody knows what is gone.
    if !is_whole {
        let why = "some pages do not match their checksums";
        return Err(StoreError::damaged(path, why));
    }
    let format = attempt("read", path, || {
        let numbers = database.begin_read()?.open_table(NUMBERS)?;
        Ok(numbers.get(FORMAT_KEY)?.map(|number| number.value()))
    })?;
    let format = format
        .ok_or_else(|| StoreError::damaged(path, "the format number is missing"))?;
    if format != STORE_FORMAT {
        return Err(StoreError::Newer {
            path: path.to_owned(),
            what: "the layout".to_owned(),
            found: format,
            newest: STORE_FORMAT,
        });
    }
    Ok(database)
}

/// Commits, and commits once more with nothing new.
///
/// The file has room for two commits. After a crash redb goes back to the older
/// one, without a word, if the newer one is damaged: it cannot tell damage from
/// a commit that the crash cut short. The older state may not know of a launch
/// that was issued. Like this both are the same state, and redb gives that one
/// or none. (redb's two-phase commit waits for the disk as often, but leaves a
/// bit in the header that brings back the older commit when it flips.)
fn commit(database: &Database, transaction: WriteTransaction) -> Result<(), redb::Error> {
    transaction.commit()?;
    database.begin_write()?.commit()?;
    Ok(())
}

/// Makes the file under another name and renames it when it is complete, so
/// that under its own name there is only ever a whole store: an unreadable file
/// is always damage and never a first start that was cut short.
fn create(path: &Path) -> Result<Database, StoreError> {
    let unfinished = path.with_extension("redb.unfinished");
    let not_created = StoreError::system("create", path);
    match fs::remove_file(&unfinished) {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(not_created(error)),
    }
    let database = attempt("write", path, || {
        let database = Builder::new()
            .set_cache_size(CACHE_BYTES)
            .create(&unfinished)?;
        let transaction = database.begin_write()?;
        let mut numbers = transaction.open_table(NUMBERS)?;
        numbers.insert(FORMAT_KEY, STORE_FORMAT)?;
        drop(numbers);
        for table in Table::ALL {
            transaction.open_table(definition(table))?;
        }
        commit(&database, transaction)?;
        Ok(database)
    })?;
    fs::rename(&unfinished, path).map_err(&not_created)?;
    if let Some(directory) = path.parent() {
        File::open(directory)
            .and_then(|directory| directory.sync_all())
            .map_err(not_created)?;
    }
    Ok(database)
}
