//! Forwarding notes. After a change of `backup.store`, the file `SERVICE@state/moved.CLUSTER.json`
//! in the old store names the store that has the cluster's later backups.

use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::{STORE_RESPONSE_TIMEOUT, Store, StoreError, read_whole};
use crate::Manifest;

const FORMAT: u32 = 1;
/// The maximum size of a forwarding note. A larger file was not written by the scheduler, and is
/// ignored.
const MAX_NOTE_BYTES: u64 = 16 << 10;

#[derive(Serialize, Deserialize)]
struct Forwarding {
    format: u32,
    /// The URL of the store that has the later backups.
    to: String,
    /// When the cluster's last backup in this store began. If the store has a later backup, the
    /// service has returned to this store, and the note is obsolete.
    after_ms: u64,
}

impl Store {
    fn forwarding_path(&self, backup: &Manifest) -> Path {
        self.state_folder()
            .join(format!("moved.{}.json", backup.cluster_id))
    }

    /// Writes a note that the backups after `last_backup` go to the store with the URL
    /// `next_store_url`. The note is not encrypted.
    ///
    /// # Errors
    ///
    /// Fails if the store refuses the write or does not answer.
    pub async fn put_forwarding(
        &self,
        last_backup: &Manifest,
        next_store_url: &str,
    ) -> Result<(), StoreError> {
        (self.fence)()?;
        let note = Forwarding {
            format: FORMAT,
            to: next_store_url.to_owned(),
            after_ms: last_backup.begun_at_ms,
        };
        let content = serde_json::to_vec(&note).unwrap_or_default();
        self.with_response_timeout(
            STORE_RESPONSE_TIMEOUT,
            self.store
                .put(&self.forwarding_path(last_backup), content.into()),
        )
        .await
        .map(drop)
    }

    /// The URL of the store that has the backups after `last_backup`, if a readable note names one.
    pub async fn read_forwarding_url(&self, last_backup: &Manifest) -> Option<String> {
        let path = self.forwarding_path(last_backup);
        let file = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, self.store.get(&path))
            .await
            .ok()?;
        if file.meta.size > MAX_NOTE_BYTES {
            return None;
        }
        let content = self
            .with_response_timeout(STORE_RESPONSE_TIMEOUT, read_whole(file))
            .await
            .ok()?;
        let note: Forwarding = serde_json::from_slice(&content).ok()?;
        let is_obsolete = last_backup.begun_at_ms > note.after_ms;
        if note.format != FORMAT || is_obsolete {
            return None;
        }
        Some(note.to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn format_1_holds_until_a_later_backup() {
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("etcd@state");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(
            folder.join("moved.c1.json"),
            r#"{"format":1,"to":"s3://next","after_ms":5}"#,
        )
        .unwrap();
        let store = Store::open(
            &format!("file://{}", directory.path().display()),
            [],
            "etcd",
        )
        .unwrap();
        for (cluster_id, begun_at_ms, expected) in [
            ("c1", 5, Some("s3://next")),
            ("c1", 6, None),
            ("c2", 5, None),
        ] {
            let last = Manifest {
                cluster_id: cluster_id.to_owned(),
                begun_at_ms,
                ..Manifest::default()
            };
            assert_eq!(store.read_forwarding_url(&last).await.as_deref(), expected);
        }
        assert_eq!(store.state_copies().await.unwrap(), []);
    }
}
