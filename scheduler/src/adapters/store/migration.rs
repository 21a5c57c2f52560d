//! Moves the state from the file to ZooKeeper when `scheduler.zookeeper` is first set.

use std::fs;
use std::path::Path;

use super::{Backend, STATE_KEY, STORE_FILE, Store, StoreError, Table};

impl Store {
    /// Copies the state from the file store in `directory` to ZooKeeper, if that file exists and
    /// ZooKeeper has no state yet.
    pub(crate) fn migrate_from(
        self,
        directory: &Path,
        service: &str,
    ) -> Result<Self, StoreError> {
        let path = directory.join(STORE_FILE);
        if matches!(self.backend, Backend::File(_)) || !path.exists() {
            return Ok(self);
        }
        let is_empty = self.load()?.is_none();
        let file = match Store::open(directory) {
            Err(_) if !is_empty => return Ok(self),
            file => file?,
        };
        let target = file
            .load()?
            .map(|it| file.target(it.state.target()))
            .transpose()?;
        if target
            .flatten()
            .is_none_or(|it| it.target.service != service)
        {
            return Ok(self);
        }
        if is_empty {
            // The persisted state is copied last, so that an interrupted copy starts over.
            for table in [Table::Targets, Table::Records] {
                let mut keys = file.names(table)?;
                keys.sort_by_key(|key| key == STATE_KEY);
                for key in keys {
                    if let Some(value) = file.get(table, &key)? {
                        self.put(table, &key, &value)?;
                    }
                }
            }
            tracing::info!(from = %path.display(), "moved the state store to ZooKeeper");
        }
        // The file is stale from here on. Rename it, so that it is not copied again if ZooKeeper
        // loses its data.
        fs::rename(&path, path.with_extension("moved"))
            .map_err(StoreError::system("rename", &path))?;
        Ok(self)
    }
}
