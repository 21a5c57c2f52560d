//! Which stores have backups of the service. After a change of `backup.store`, those of the earlier
//! store stay visible.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_backup::store::SILENT_FOR;
use etcd_backup::{BackupError, Known, Store};
use etcd_config::Options;
use etcd_launch::write_private;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{Backups, NoBackup, is_bad, settings};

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
pub(super) struct Stores {
    file: PathBuf,
    pub(super) known: BTreeMap<String, u64>,
}

/// What a look into a store has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Backups,
    Nothing,
    /// It cannot be read.
    Unknown,
}

impl Stores {
    pub(super) fn read(state: &Path) -> Self {
        let file = state.join(FILE);
        let text = std::fs::read(&file).unwrap_or_default();
        let stored = serde_json::from_slice::<Stored>(&text).ok();
        Stores {
            file,
            known: stored.map(|it| it.stores).unwrap_or_default(),
        }
    }

    pub(super) fn has(&self, url: &str) -> bool {
        self.known.contains_key(url)
    }

    /// All but the present one.
    pub(super) fn earlier(&self, present: &str) -> Vec<String> {
        let urls = self.known.keys().filter(|url| *url != present);
        urls.cloned().collect()
    }

    /// Notes what a look has found.
    pub(super) fn note(&mut self, url: &str, found: Found, now_ms: u64) {
        let seen = self.known.get(url).copied();
        let is_older = |than: u64| seen.is_none_or(|at| at.saturating_add(than) < now_ms);
        match found {
            Found::Backups if is_older(DAY_MS) => {
                self.known.insert(url.to_owned(), now_ms);
            }
            Found::Nothing if seen.is_some() => {
                self.known.remove(url);
            }
            Found::Unknown if seen.is_some() && is_older(FORGOTTEN_AFTER_MS) => {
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

/// Checks that this host can list `backup.store` and decrypt its newest backup. Writes nothing.
pub(crate) async fn validate_store(
    options: &Options,
    known: &Arc<Known>,
) -> Result<(), BackupError> {
    let Some(url) = &options.backup.store else {
        return Ok(());
    };
    let settings = settings::read(options.backup.credentials.as_deref()).await;
    let store = Store::open(
        url,
        settings.map_err(BackupError::Setting)?,
        options.service.name.as_str(),
    )?
    .knowing(known);
    store.look_for_directory(false, SILENT_FOR).await?;
    let manifests = store.list().await?;
    let Some(newest) = manifests.iter().rfind(|manifest| !is_bad(manifest)) else {
        return Ok(());
    };
    let opened = tokio::time::timeout(SILENT_FOR, store.read(newest, 0)).await;
    opened
        .map_err(|_| BackupError::Silent(url.clone(), SILENT_FOR))?
        .map(drop)
}

impl Backups {
    /// Opened for each use, so that changed credentials need no restart.
    pub(super) async fn store(&self) -> Result<Store, NoBackup> {
        let wrong = |why| NoBackup::Settings {
            from: self.source_of_settings(),
            why,
        };
        let settings = settings::read(self.config().credentials.as_deref()).await;
        let settings = settings.map_err(wrong)?;
        let open = |url: &str| {
            let fence = self.fence.clone();
            let store = Store::open(url, settings.clone(), &self.service)?;
            Ok(store.fenced(move || {
                fence
                    .check()
                    .map_err(|error| BackupError::Store(error.to_string()))
            }))
        };
        let mut store = open(&self.config().url).map_err(|why| match why {
            BackupError::Setting(why) => wrong(why),
            why => why.into(),
        })?;
        store = store.knowing(&self.read.0);
        let (has_backups, earlier) = {
            let stores = self.stores();
            (
                stores.has(&self.config().url),
                stores.earlier(&self.config().url),
            )
        };
        if let Some(directory) = store.directory().filter(|_| self.config().is_own_disk) {
            let made = DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(directory);
            made.map_err(|source| NoBackup::Disk {
                directory: directory.to_owned(),
                source,
            })?;
        }
        store.look_for_directory(has_backups, SILENT_FOR).await?;
        for url in earlier {
            store = store.beside(&url, open(&url));
        }
        // Its directory exists only while a snapshot is in it.
        Ok(Store::open(&self.cache_url(), settings, &self.service)
            .into_iter()
            .fold(store, Store::with_cache))
    }

    /// A URL may have a password, so it is not repeated.
    fn source_of_settings(&self) -> String {
        match self.config().credentials.as_deref() {
            Some(url) if url.contains("://") => "backup.credentials".to_owned(),
            Some(place) => format!("backup.credentials ({place})"),
            None => "the variables of the scheduler's environment".to_owned(),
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
        stores.note("file:///old", Found::Unknown, 5 + FORGOTTEN_AFTER_MS);
        assert!(stores.has("file:///old"));
        stores.note("file:///old", Found::Unknown, 6 + FORGOTTEN_AFTER_MS);
        stores.note("s3://new", Found::Nothing, 8);
        stores.note("az://newest", Found::Backups, 9);
        stores.note("gs://empty", Found::Nothing, 9);
        assert_eq!(Stores::read(state.path()).earlier(""), ["az://newest"]);
    }
}
