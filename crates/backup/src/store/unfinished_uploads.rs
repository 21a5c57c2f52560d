//! Deletes the unfinished uploads that interrupted backups leave behind.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::{self, StreamExt};
use object_store::ObjectMeta;
use object_store::path::Path;

use super::{ARCHIVE, DELETED_AT_ONCE, MANIFEST, Store, StoreError, placeholders};

/// How long an unfinished upload must have been without a manifest before it counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// An unfinished upload of an archive, under a temporary name. An archive that has its final name
/// may be intact, so it never counts as unfinished, even without a manifest.
#[derive(Debug)]
pub struct UnfinishedUpload {
    path: Path,
    bytes: u64,
}

impl UnfinishedUpload {
    /// Returns the ID of the cluster whose folder contains the file.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        self.path.as_ref().rsplit('/').nth(2).unwrap_or_default()
    }

    pub(super) fn all(files: &[ObjectMeta]) -> Vec<UnfinishedUpload> {
        let paths = files.iter().map(|it| &it.location);
        let manifests = paths.filter(|it| it.filename() == Some(MANIFEST));
        let whole: HashSet<Option<Path>> = manifests.map(Path::parent).collect();
        let halves = files.iter().filter(|it| {
            let name = it.location.filename();
            name.is_some_and(|it| it.starts_with(ARCHIVE))
                && !placeholders::is_archive(&it.location)
                && !whole.contains(&it.location.parent())
        });
        let halves = halves.map(|it| UnfinishedUpload {
            path: it.location.clone(),
            bytes: it.size,
        });
        halves.collect()
    }
}

impl Store {
    /// Deletes the unfinished uploads that have been without a manifest for a day, and returns the
    /// result of each deletion.
    ///
    /// The wait is needed because a manifest can arrive after its archive while somebody copies
    /// backups into the store. `seen` records when each upload was first seen without a manifest,
    /// and the caller keeps it between calls.
    pub async fn delete_unfinished_uploads(
        &self,
        halves: &[UnfinishedUpload],
        now_ms: u64,
        seen: &mut BTreeMap<String, u64>,
    ) -> Vec<Result<(), StoreError>> {
        let old = now_ms.saturating_sub(ABANDONED_AFTER.as_millis() as u64);
        // The key includes the file's size, so the wait starts over while an upload is still
        // growing.
        let halves = halves.iter();
        let halves = halves.map(|it| (format!("{} {}", it.path, it.bytes), &it.path));
        let halves: BTreeMap<String, &Path> = halves.collect();
        seen.retain(|half, _| halves.contains_key(half));
        let old_ones = halves.into_iter().filter_map(|(half, path)| {
            let first_seen_ms = *seen.entry(half).or_insert(now_ms);
            (first_seen_ms <= old).then(|| path.clone())
        });
        let old_ones: Vec<Path> = old_ones.collect();
        let parts = self
            .directory
            .iter()
            .map(|it| delete_temporary_files(it, old))
            .sum();
        let deleting = stream::iter(old_ones).map(|path| self.remove(path));
        let deleted = deleting.buffer_unordered(self.concurrency(DELETED_AT_ONCE));
        let of_parts = std::iter::repeat_with(|| Ok(())).take(parts);
        deleted.chain(stream::iter(of_parts)).collect().await
    }
}

/// Deletes the temporary archive files that `object_store` leaves on a local disk when the process
/// is killed, if they were last written before `before_ms`. Its listings omit such files. Returns
/// how many were deleted.
fn delete_temporary_files(service: &std::path::Path, before_ms: u64) -> usize {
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
