//! Which stores have backups of the service. After a change of `backup.store`, those of the earlier
//! store stay visible.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use etcd_launch::write_private;
use serde::{Deserialize, Serialize};
use tracing::warn;

/// In the state directory.
const FILE: &str = "backup-stores.json";
const FORMAT: u32 = 1;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// An earlier store that cannot be read for so long is forgotten.
const FORGOTTEN_AFTER_MS: u64 = 30 * DAY_MS;

/// What the file has.
#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    /// URLs, and when a backup was seen there, in milliseconds since 1970.
    stores: BTreeMap<String, u64>,
}

/// The stores that had backups.
pub(crate) struct Stores {
    file: PathBuf,
    pub(crate) known: BTreeMap<String, u64>,
}

/// What a look into a store has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreContent {
    Backups,
    Nothing,
    /// It cannot be read.
    Unknown,
}

impl Stores {
    pub(crate) fn read(state: &Path) -> Self {
        let file = state.join(FILE);
        let text = std::fs::read(&file).unwrap_or_default();
        let stored = serde_json::from_slice::<Stored>(&text).ok();
        Stores {
            file,
            known: stored.map(|it| it.stores).unwrap_or_default(),
        }
    }

    pub(crate) fn has(&self, url: &str) -> bool {
        self.known.contains_key(url)
    }

    /// All but the present one.
    pub(crate) fn earlier(&self, present: &str) -> Vec<String> {
        let urls = self.known.keys().filter(|url| *url != present);
        urls.cloned().collect()
    }

    /// Notes what a look has found.
    pub(crate) fn note(&mut self, url: &str, found: StoreContent, now_ms: u64) {
        let seen = self.known.get(url).copied();
        let is_older = |than: u64| seen.is_none_or(|at| at.saturating_add(than) < now_ms);
        match found {
            StoreContent::Backups if is_older(DAY_MS) => {
                self.known.insert(url.to_owned(), now_ms);
            }
            StoreContent::Nothing if seen.is_some() => {
                self.known.remove(url);
            }
            StoreContent::Unknown if seen.is_some() && is_older(FORGOTTEN_AFTER_MS) => {
                self.known.remove(url);
            }
            _ => return,
        }
        let stored = Stored {
            format: FORMAT,
            stores: self.known.clone(),
        };
        // This is plain data, so creating the JSON cannot fail.
        let text = serde_json::to_vec_pretty(&stored).unwrap_or_default();
        if let Err(why) = write_private(&self.file, &text) {
            warn!(%why, "cannot remember where the backups are");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the first release with this file wrote it.
    const FIRST: &str = r#"{"format": 1, "stores": {"file:///old": 5, "s3://new": 7}}"#;

    #[test]
    fn earlier_stores_are_remembered() {
        let state = tempfile::tempdir().unwrap();
        std::fs::write(state.path().join(FILE), FIRST).unwrap();
        let mut stores = Stores::read(state.path());
        assert_eq!(stores.earlier("s3://new"), ["file:///old"]);
        stores.note("file:///old", StoreContent::Unknown, 5 + FORGOTTEN_AFTER_MS);
        assert!(stores.has("file:///old"));
        stores.note("file:///old", StoreContent::Unknown, 6 + FORGOTTEN_AFTER_MS);
        stores.note("s3://new", StoreContent::Nothing, 8);
        stores.note("az://newest", StoreContent::Backups, 9);
        stores.note("gs://empty", StoreContent::Nothing, 9);
        assert_eq!(Stores::read(state.path()).earlier(""), ["az://newest"]);
    }
}
