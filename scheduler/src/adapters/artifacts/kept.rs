//! Copies of programs, by checksum, in the state directory.
//!
//! A package update may replace the programs while some members still need the old
//! ones. So agents get copies, and a copy stays until no launch configuration names it.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use etcd_admin::binary::{checksum, copy_and_checksum};
use etcd_launch::Sha256;

/// The directory of the copies, in the state directory.
const KEPT_DIRECTORY: &str = "programs";

/// What a copy is called until it is whole. Earlier releases put its checksum before that.
const UNFINISHED: &str = ".unfinished";

/// Large enough to keep a disk busy, small enough to hold in memory for each of
/// a handful of fetches at once.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;

/// The copies.
#[derive(Debug)]
pub(crate) struct KeptPrograms {
    directory: PathBuf,
}

impl KeptPrograms {
    /// Those in a state directory.
    ///
    /// # Errors
    ///
    /// When the system refuses to make the directory.
    pub(crate) fn in_state(state: &Path) -> io::Result<Self> {
        let directory = state.join(KEPT_DIRECTORY);
        fs::create_dir_all(&directory)?;
        Ok(KeptPrograms { directory })
    }

    /// Whether a state directory has a copy with this checksum. Nothing is created or read.
    pub(crate) fn exists(state: &Path, sha256: &Sha256) -> bool {
        state.join(KEPT_DIRECTORY).join(sha256.as_str()).is_file()
    }

    /// Where the copies are.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Where the copy of a program is, if there is one.
    pub(crate) fn path(&self, sha256: &Sha256) -> PathBuf {
        self.directory.join(sha256.as_str())
    }

    /// Opens a copy, if there is one and it is what it is called. One that is not is
    /// as good as none: the agents would refuse it.
    pub(crate) fn open(&self, sha256: &Sha256) -> io::Result<File> {
        let file = File::open(self.path(sha256))?;
        if checksum(&file)? == *sha256 {
            Ok(file)
        } else {
            Err(io::Error::other("the copy is damaged"))
        }
    }

    /// Keeps a copy of what this file holds, and opens it. Returns also its checksum. That is
    /// computed only once, since it takes most of a scheduler's start.
    ///
    /// # Errors
    ///
    /// When the system refuses, or the file changes meanwhile.
    pub(crate) fn keep(&self, source: &File) -> io::Result<(File, Sha256)> {
        if let Some(kept) = self.copy_of(source)? {
            return Ok(kept);
        }
        let unfinished = self.directory.join(UNFINISHED);
        let mut copy = OpenOptions::new()
            .create(true)
            .truncate(true)
            .write(true)
            // The scheduler itself asks etcd for its version.
            .mode(0o755)
            .open(&unfinished)?;
        let sha256 = copy_and_checksum(source, &mut copy)?;
        copy.sync_all()?;
        let copy = File::open(&unfinished)?;
        if !have_same_content(source, &copy)? {
            return Err(io::Error::other("the file changed while it was copied"));
        }
        fs::rename(&unfinished, self.path(&sha256))?;
        File::open(&self.directory)?.sync_all()?;
        Ok((copy, sha256))
    }

    /// The undamaged copy with the same content, if there is one.
    fn copy_of(&self, source: &File) -> io::Result<Option<(File, Sha256)>> {
        let mut entries = fs::read_dir(&self.directory)?.flatten();
        Ok(entries.find_map(|entry| {
            let sha256: Sha256 = entry.file_name().to_str()?.parse().ok()?;
            let copy = File::open(self.path(&sha256)).ok()?;
            let is_copy =
                have_same_content(source, &copy).ok()? && checksum(&copy).ok()? == sha256;
            is_copy.then_some((copy, sha256))
        }))
    }

    /// Removes unused copies and returns their names.
    ///
    /// # Errors
    ///
    /// When the directory cannot be read, or a copy not be removed.
    pub(crate) fn remove_all_but(
        &self,
        needed: &BTreeSet<Sha256>,
    ) -> io::Result<Vec<String>> {
        let mut removed = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // Whatever else an administrator has put there is not ours to remove.
            let sum = name.strip_suffix(UNFINISHED).unwrap_or(&name);
            let is_needed = match sum.parse::<Sha256>() {
                Ok(sum) => name == sum.as_str() && needed.contains(&sum),
                Err(_) => name != UNFINISHED,
            };
            if !is_needed {
                fs::remove_file(entry.path())?;
                removed.push(name);
            }
        }
        removed.sort_unstable();
        Ok(removed)
    }
}

fn have_same_content(one: &File, other: &File) -> io::Result<bool> {
    let length = one.metadata()?.len();
    if other.metadata()?.len() != length {
        return Ok(false);
    }
    let mut chunks = [vec![0; CHUNK_BYTES], vec![0; CHUNK_BYTES]];
    for offset in (0..length).step_by(CHUNK_BYTES) {
        let left = usize::try_from(length - offset).unwrap_or(usize::MAX);
        for (file, chunk) in [one, other].into_iter().zip(&mut chunks) {
            chunk.truncate(left);
            file.read_exact_at(chunk, offset)?;
        }
        if chunks[0] != chunks[1] {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn kept() -> (tempfile::TempDir, KeptPrograms) {
        let directory = tempfile::tempdir().unwrap();
        let kept = KeptPrograms::in_state(directory.path()).unwrap();
        (directory, kept)
    }

    fn source(directory: &Path, content: &str) -> (File, Sha256) {
        let path = directory.join("source");
        fs::write(&path, content).unwrap();
        let file = File::open(path).unwrap();
        let sum = checksum(&file).unwrap();
        (file, sum)
    }

    #[test]
    fn copies_outlive_their_sources() {
        let (directory, kept) = kept();
        let (file, sum) = source(directory.path(), "one");
        assert_eq!(kept.keep(&file).unwrap().1, sum);
        let written = || fs::metadata(kept.path(&sum)).unwrap().ino();
        let first = written();
        assert_eq!(kept.keep(&file).unwrap().1, sum);
        assert_eq!(written(), first, "it was copied again");
        fs::remove_file(directory.path().join("source")).unwrap();
        assert_eq!(checksum(&kept.open(&sum).unwrap()).unwrap(), sum);
        assert_eq!(fs::read(kept.path(&sum)).unwrap(), b"one");
    }

    #[test]
    fn damaged_copies_are_none_and_are_made_anew() {
        let (directory, kept) = kept();
        let (file, sum) = source(directory.path(), "one");
        kept.keep(&file).unwrap();
        fs::write(kept.path(&sum), "onf").unwrap();
        let error = kept.open(&sum).unwrap_err();
        assert_eq!(error.to_string(), "the copy is damaged");
        kept.keep(&file).unwrap();
        assert!(kept.open(&sum).is_ok());
    }

    #[test]
    fn a_source_that_changes_is_not_kept() {
        let (_directory, kept) = kept();
        // Its length is 0, and its copy is longer: as if it was emptied meanwhile.
        let file = File::open("/proc/sys/kernel/random/uuid").unwrap();
        let error = kept.keep(&file).unwrap_err();
        assert_eq!(error.to_string(), "the file changed while it was copied");
        let left = kept.remove_all_but(&BTreeSet::new()).unwrap();
        assert_eq!(left, [UNFINISHED]);
    }

    #[test]
    fn a_new_program_that_was_written_over_a_copy_gets_its_own_checksum() {
        let (directory, kept) = kept();
        let (file, one) = source(directory.path(), "one");
        kept.keep(&file).unwrap();
        fs::write(kept.path(&one), "two").unwrap();
        let (file, two) = source(directory.path(), "two");
        assert_eq!(kept.keep(&file).unwrap().1, two);
    }

    #[test]
    fn what_nobody_needs_goes() {
        let (directory, kept) = kept();
        let (file, one) = source(directory.path(), "one");
        kept.keep(&file).unwrap();
        let (file, two) = source(directory.path(), "two");
        kept.keep(&file).unwrap();
        let unfinished = format!("{one}{UNFINISHED}");
        fs::write(kept.directory.join(&unfinished), "o").unwrap();
        fs::write(kept.directory.join("README"), "x").unwrap();
        let removed = kept.remove_all_but(&[two.clone()].into()).unwrap();
        let mut expected = vec![one.to_string(), unfinished];
        expected.sort_unstable();
        assert_eq!(removed, expected);
        assert!(kept.open(&two).is_ok() && kept.open(&one).is_err());
    }
}
