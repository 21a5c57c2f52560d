//! Deletes the unfinished uploads that interrupted backups leave behind.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::stream::{self, StreamExt};
use object_store::ObjectMeta;
use object_store::path::Path;

use super::{ARCHIVE, DELETED_AT_ONCE, MANIFEST, Store, StoreError, placeholders};

/// How long an unfinished upload must have been without a manifest before it counts as abandoned.
const ABANDONED_UPLOAD_AGE: Duration = Duration::from_secs(24 * 3600);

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

    pub(super) fn find_all(files: &[ObjectMeta]) -> Vec<UnfinishedUpload> {
        let paths = files.iter().map(|it| &it.location);
        let manifests = paths.filter(|it| it.filename() == Some(MANIFEST));
        let folders_with_manifest: HashSet<Option<Path>> =
            manifests.map(Path::parent).collect();
        let uploads = files.iter().filter(|it| {
            let name = it.location.filename();
            name.is_some_and(|it| it.starts_with(ARCHIVE))
                && !placeholders::is_archive(&it.location)
                && !folders_with_manifest.contains(&it.location.parent())
        });
        let uploads = uploads.map(|it| UnfinishedUpload {
            path: it.location.clone(),
            bytes: it.size,
        });
        uploads.collect()
    }
}

impl Store {
    /// Deletes the unfinished uploads that have been without a manifest for a day, and returns the
    /// result of each deletion.
    ///
    /// The wait is needed because a manifest can arrive after its archive while somebody copies
    /// backups into the store. `first_seen` records when each upload was first seen without a
    /// manifest, and the caller keeps it between calls.
    pub async fn delete_unfinished_uploads(
        &self,
        uploads: &[UnfinishedUpload],
        now_ms: u64,
        first_seen: &mut BTreeMap<String, u64>,
    ) -> Vec<Result<(), StoreError>> {
        let cutoff_ms = now_ms.saturating_sub(ABANDONED_UPLOAD_AGE.as_millis() as u64);
        // The key includes the file's size, so the wait starts over while an upload is still
        // growing.
        let uploads = uploads.iter();
        let uploads = uploads.map(|it| (format!("{} {}", it.path, it.bytes), &it.path));
        let uploads: BTreeMap<String, &Path> = uploads.collect();
        first_seen.retain(|key, _| uploads.contains_key(key));
        let abandoned = uploads.into_iter().filter_map(|(key, path)| {
            let first_seen_ms = *first_seen.entry(key).or_insert(now_ms);
            (first_seen_ms <= cutoff_ms).then(|| path.clone())
        });
        let abandoned: Vec<Path> = abandoned.collect();
        let deleted_temporary_files = self
            .directory
            .iter()
            .map(|it| delete_temporary_files(it, cutoff_ms))
            .sum();
        let deleting = stream::iter(abandoned).map(|path| self.remove(path));
        let deleted = deleting.buffer_unordered(self.concurrency(DELETED_AT_ONCE));
        let temporary_file_results =
            std::iter::repeat_with(|| Ok(())).take(deleted_temporary_files);
        deleted
            .chain(stream::iter(temporary_file_results))
            .collect()
            .await
    }
}

/// Deletes the temporary archive files that `object_store` leaves on a local disk when the process
/// is killed, if they were last written before `before_ms`. Its listings omit such files. Returns
/// how many were deleted.
fn delete_temporary_files(service_dir: &std::path::Path, before_ms: u64) -> usize {
    let entries_in = |directory: PathBuf| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.path())
    };
    let folders = entries_in(service_dir.to_owned()).flat_map(entries_in);
    let temporary_files = folders.flat_map(entries_in).filter(|path| {
        let name = path.file_name().and_then(|name| name.to_str());
        let is_temporary =
            name.is_some_and(|name| name.starts_with(ARCHIVE) && name.contains('#'));
        let written = path.metadata().and_then(|it| it.modified()).ok();
        let written = written.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        is_temporary && written.is_some_and(|at| at.as_millis() < u128::from(before_ms))
    });
    temporary_files
        .filter(|path| std::fs::remove_file(path).is_ok())
        .count()
}
