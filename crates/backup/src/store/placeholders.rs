//! Placeholder manifests for backups whose real manifest is missing or unusable. A placeholder has
//! only the information that the backup's path gives, and a defect that may be repairable.

use std::collections::BTreeMap;

use object_store::ObjectMeta;
use object_store::path::Path;

use super::{ID_FORMAT, MANIFEST, archive_name};
use crate::Manifest;

/// Whether a file has the name of a completely uploaded archive. Stores give unfinished uploads
/// other names.
pub(super) fn is_archive(path: &Path) -> bool {
    [false, true]
        .iter()
        .any(|is_encrypted| path.filename() == Some(&archive_name(*is_encrypted)))
}

/// Returns a placeholder for each backup folder that has an unusable manifest, or an archive
/// without a manifest. `fault` returns what is wrong with a manifest file, if anything, and
/// `archive_location` returns the location of a backup's archive.
pub(super) fn find(
    files: &[ObjectMeta],
    fault: impl Fn(&Path) -> Option<&'static str>,
    archive_location: impl Fn(&Manifest) -> String,
) -> Vec<Manifest> {
    let mut folders = BTreeMap::<Path, (Option<&ObjectMeta>, Option<&ObjectMeta>)>::new();
    for file in files {
        let (manifest, archive) = folders
            .entry(file.location.parent().unwrap_or_default())
            .or_default();
        if file.location.filename() == Some(MANIFEST) {
            *manifest = Some(file);
        } else if is_archive(&file.location) {
            *archive = Some(file);
        }
    }
    let placeholders = folders
        .into_iter()
        .filter_map(|(folder, (manifest, archive))| {
            let file = archive.or(manifest)?;
            let fault = manifest
                .map_or(Some("is missing"), |manifest| fault(&manifest.location))?;
            let mut names = folder.as_ref().rsplit('/');
            let (id, cluster_id) = (names.next()?, names.next()?);
            let begun_at_ms = crate::utc::parse_ms(ID_FORMAT, id)
                .or_else(|| file.last_modified.timestamp_millis().try_into().ok())?;
            let placeholder = |why| Manifest {
                is_encrypted: file.location.filename() == Some(&archive_name(true)),
                archive_bytes: archive.map_or(0, |archive| archive.size),
                ..Manifest::placeholder(id, cluster_id, begun_at_ms, why)
            };
            let remedy = archive.map_or("it has no archive".to_owned(), |_| {
                format!(
                    "`restore FILE` can use its archive, {}",
                    archive_location(&placeholder(String::new()))
                )
            });
            Some(placeholder(format!("its manifest {fault}; {remedy}")))
        });
    placeholders.collect()
}
