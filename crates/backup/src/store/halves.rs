//! Deletes what is left of backups that were broken off.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::{self, StreamExt};
use object_store::ObjectMeta;
use object_store::path::Path;

use super::{ARCHIVE, DELETED_AT_ONCE, MANIFEST, Store, StoreError, placeholders};

/// An archive that has no manifest after this time never will have one.
const HALF_FOR: Duration = Duration::from_secs(24 * 3600);

/// An unfinished upload under a temporary name. An archive with its final name may be intact, and is never one.
#[derive(Debug)]
pub struct Half {
    path: Path,
    bytes: u64,
}

impl Half {
    /// The cluster in whose folder it lies.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.path.as_ref().rsplit('/').nth(2).unwrap_or_default()
    }

    pub(super) fn all(files: &[ObjectMeta]) -> Vec<Half> {
        let paths = files.iter().map(|it| &it.location);
        let manifests = paths.filter(|it| it.filename() == Some(MANIFEST));
        let whole: HashSet<Option<Path>> = manifests.map(Path::parent).collect();
        let halves = files.iter().filter(|it| {
            let name = it.location.filename();
            name.is_some_and(|it| it.starts_with(ARCHIVE))
                && !placeholders::is_archive(&it.location)
                && !whole.contains(&it.location.parent())
        });
        let halves = halves.map(|it| Half {
            path: it.location.clone(),
            bytes: it.size,
        });
        halves.collect()
    }
}

impl Store {
    /// Deletes archives that have had no manifest for a day, as their backups were broken off. While
    /// somebody copies backups into the store, a manifest can come after its archive. So `seen` has
    /// since when each one was without a manifest. Returns what became of those that were old enough.
    pub async fn delete_halves(
        &self,
        halves: &[Half],
        now_ms: u64,
        seen: &mut BTreeMap<String, u64>,
    ) -> Vec<Result<(), StoreError>> {
        let old = now_ms.saturating_sub(HALF_FOR.as_millis() as u64);
        // One that still grows is another one each time.
        let halves = halves.iter();
        let halves = halves.map(|it| (format!("{} {}", it.path, it.bytes), &it.path));
        let halves: BTreeMap<String, &Path> = halves.collect();
        seen.retain(|half, _| halves.contains_key(half));
        let old_ones = halves.into_iter().filter_map(|(half, path)| {
            (*seen.entry(half).or_insert(now_ms) <= old).then(|| path.clone())
        });
        let old_ones: Vec<Path> = old_ones.collect();
        let parts = self.directory.iter().map(|it| delete_parts(it, old)).sum();
        let deleting = stream::iter(old_ones).map(|path| self.remove(path));
        let deleted = deleting.buffer_unordered(self.concurrency(DELETED_AT_ONCE));
        let of_parts = std::iter::repeat_with(|| Ok(())).take(parts);
        deleted.chain(stream::iter(of_parts)).collect().await
    }
}

/// Deletes what `object_store` had written of an archive on a disk when the process was killed. It
/// does not list such files.
fn delete_parts(service: &std::path::Path, before_ms: u64) -> usize {
    let below = |directory: PathBuf| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.path())
    };
    let folders = below(service.to_owned()).flat_map(below);
    let parts = folders.flat_map(below).filter(|path| {
        let name = path.file_name().and_then(|name| name.to_str());
        let is_part =
            name.is_some_and(|name| name.starts_with(ARCHIVE) && name.contains('#'));
        let written = path.metadata().and_then(|it| it.modified()).ok();
        let written = written.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        is_part && written.is_some_and(|at| at.as_millis() < u128::from(before_ms))
    });
    parts
        .filter(|path| std::fs::remove_file(path).is_ok())
        .count()
}
