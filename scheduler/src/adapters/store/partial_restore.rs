//! Persists the latest partial restore (a restore of key prefixes), so that it can resume after a
//! restart of the scheduler.

use etcd_api::keys::PartialRestore;
use etcd_keys::restoring::Deletions;
use serde::{Deserialize, Serialize};

use super::{FormatOnly, Store, StoreError, TARGET_LIMIT_BYTES, Table};

pub(super) const KEY: &str = "partial-restore";
const ENTRY_DESCRIPTION: &str = "the partial restore";
const FORMAT: u32 = 3;
/// The size limit of the entry. It is twice the usual limit, because the entry contains etcd keys,
/// and JSON escaping can double their length.
pub(super) const LIMIT_BYTES: usize = 2 * TARGET_LIMIT_BYTES;

#[derive(Serialize, Deserialize)]
struct Entry {
    format: u32,
    restore: PartialRestore,
}

const DELETIONS_KEY: &str = "partial-restore-deletions";
const DELETIONS_DESCRIPTION: &str = "the record of deleted keys";
const DELETIONS_FORMAT: u32 = 1;

/// The deletions that were recorded for a partial restore. They have a separate entry, because they
/// are written concurrently with the task that writes the restore's own entry.
#[derive(Serialize, Deserialize)]
struct DeletionsEntry {
    format: u32,
    /// The start time of the restore that the deletions belong to. It identifies that restore,
    /// since the entry remains after the restore has ended.
    begun_at_ms: u64,
    deletions: Deletions,
}

impl Store {
    /// Returns the key deletions that were recorded before a compaction, for the restore that began
    /// at `begun_at_ms`. An entry that is damaged or from a newer release counts as missing, and
    /// the restore then reports the keys that it cannot decide on.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be read.
    pub(crate) fn partial_restore_deletions(
        &self,
        begun_at_ms: u64,
    ) -> Result<Option<Deletions>, StoreError> {
        match self.value::<DeletionsEntry>(DELETIONS_KEY, DELETIONS_DESCRIPTION) {
            Ok(Some(entry))
                if entry.format == DELETIONS_FORMAT
                    && entry.begun_at_ms == begun_at_ms =>
            {
                Ok(Some(entry.deletions))
            }
            Ok(_) | Err(StoreError::Damaged { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the recorded key deletions of the partial restore.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be written, or if the deletions exceed the size limit of the
    /// entry, which holds about 30,000 separate runs of keys.
    pub(crate) fn put_partial_restore_deletions(
        &self,
        begun_at_ms: u64,
        deletions: Deletions,
    ) -> Result<(), StoreError> {
        let entry = DeletionsEntry {
            format: DELETIONS_FORMAT,
            begun_at_ms,
            deletions,
        };
        self.put_value(DELETIONS_KEY, DELETIONS_DESCRIPTION, &entry, LIMIT_BYTES)
    }

    /// Returns the latest partial restore, or `None` if there has never been one.
    ///
    /// # Errors
    ///
    /// Fails if the entry is damaged or from a newer release.
    pub(crate) fn partial_restore(&self) -> Result<Option<PartialRestore>, StoreError> {
        let Some(json) = self.get(Table::Records, KEY)? else {
            return Ok(None);
        };
        let FormatOnly { format } = self.parse(ENTRY_DESCRIPTION, &json)?;
        self.check_format(ENTRY_DESCRIPTION, format.into(), FORMAT.into())?;
        Ok(Some(self.parse::<Entry>(ENTRY_DESCRIPTION, &json)?.restore))
    }

    /// Stores `restore` in place of the previous partial restore.
    ///
    /// # Errors
    ///
    /// Fails if the store cannot be written.
    pub(crate) fn put_partial_restore(
        &self,
        restore: PartialRestore,
    ) -> Result<(), StoreError> {
        let entry = Entry {
            format: FORMAT,
            restore,
        };
        self.put_value(KEY, ENTRY_DESCRIPTION, &entry, LIMIT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stored partial restore in format 1.
    const FORMAT_1_ENTRY: &str = r#"{"format": 1, "restore": {
        "order": {"backup": "20261218-014000", "prefix": "/app/", "delete_new": true,
            "drop_ended_leases": false, "cluster_id": "c1", "revision": 7},
        "by": "alice", "begun_at_ms": 1797558000000, "state": "running", "why": null,
        "saved_as": "20261218-020000", "writes": 3,
        "keys": {"added": 1, "overwritten": 0, "deleted": 0, "kept": 0, "same": 0,
            "named": [{"why": "changed", "count": 1, "keys": ["/app/a"]}]}}}"#;

    #[test]
    fn a_restore_resumes_with_the_leased_keys_that_it_began_with() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let read = |format: u32, fields: &str| {
            let entry = FORMAT_1_ENTRY
                .replace(r#""format": 1"#, &format!(r#""format": {format}"#))
                .replace(r#""delete_new""#, &format!(r#"{fields} "delete_new""#));
            store.put(Table::Records, KEY, entry.as_bytes()).unwrap();
            store.upgrade_partial_restore().unwrap();
            store.partial_restore().unwrap().unwrap()
        };
        for (format, fields, with_leased) in [
            (1, "", true),
            (2, r#""skip_leased": false,"#, true),
            (2, r#""skip_leased": true,"#, false),
            (3, r#""skip_leased": false, "with_leased": false,"#, false),
            (3, r#""skip_leased": false, "with_leased": true,"#, true),
        ] {
            let restore = read(format, fields);
            assert_eq!(restore.order.with_leased, with_leased, "{fields}");
            store.put_partial_restore(restore.clone()).unwrap();
            assert_eq!(store.partial_restore().unwrap(), Some(restore));
        }
    }

    #[test]
    fn recorded_deletions_count_only_for_their_restore_and_in_a_known_format() {
        const DELETIONS: &str = r#"{"revision":9,"runs":[[0,2],[5,5]],"new_keys":1}"#;
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let read = |begun_at_ms| {
            let deletions = store.partial_restore_deletions(begun_at_ms).unwrap();
            deletions.map(|it| serde_json::to_string(&it).unwrap())
        };
        assert_eq!(read(7), None);
        let entry = format!(r#"{{"format":1,"begun_at_ms":7,"deletions":{DELETIONS}}}"#);
        store.put_sample(DELETIONS_KEY, &entry);
        assert_eq!(read(7).as_deref(), Some(DELETIONS));
        assert_eq!(read(8), None);
        for unusable in [&entry.replace(r#""format":1"#, r#""format":2"#), "{"] {
            store.put_sample(DELETIONS_KEY, unusable);
            assert_eq!(read(7), None, "{unusable}");
        }
    }

    #[test]
    fn the_first_format_is_read_and_a_newer_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        assert_eq!(store.partial_restore().unwrap(), None);
        store
            .put(Table::Records, KEY, FORMAT_1_ENTRY.as_bytes())
            .unwrap();
        let read = store.partial_restore().unwrap().unwrap();
        assert_eq!(read.progress(), "1 of 3 keys written");
        let uncounted = PartialRestore {
            writes: None,
            ..read.clone()
        };
        assert_eq!(uncounted.progress(), "1 key written");
        assert_eq!((read.order.revision, read.order.delete_new), (7, true));
        let second = FORMAT_1_ENTRY
            .replace(r#""format": 1"#, r#""format": 2"#)
            .replace(
                r#""delete_new": true"#,
                r#""delete_new": false, "more_prefixes": ["/b/"], "only_missing": true"#,
            );
        store.put(Table::Records, KEY, second.as_bytes()).unwrap();
        let order = store.partial_restore().unwrap().unwrap().order;
        assert!(order.only_missing && order.more_prefixes == ["/b/"]);
        store.put(Table::Records, KEY, br#"{"format": 4}"#).unwrap();
        let newer = store.partial_restore();
        assert!(matches!(newer, Err(StoreError::Newer { .. })), "{newer:?}");
    }
}
