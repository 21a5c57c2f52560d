//! `snapshot save`: writes a snapshot to a file, which appears when it is complete.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use etcd_api::requests::backups::TakeSnapshot;
use etcd_api::snapshot::{MEMBER_HEADER, POD_HEADER, REVISION_HEADER, VERSION_HEADER};
use serde::Serialize;
use sha2::{Digest, Sha256};
use tempfile::TempPath;

use super::Context;
use crate::arguments::flags::OutputFile;
use crate::client::Download;
use crate::client::request::Request;
use crate::commands::output_file::{REGULAR_FILE_HINT, resolve_target};
use crate::failure::Failure;

/// etcd appends the database's SHA-256, so many bytes.
const SUM_LENGTH: usize = 32;

/// The database consists of pages. None is smaller than this, in bytes.
const SMALLEST_PAGE: u64 = 512;

/// The result of `snapshot save`.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Saved {
    file: String,
    /// The snapshot holds this revision, and perhaps newer ones.
    revision: Option<i64>,
    /// Size of the file, in bytes.
    size: u64,
    /// Checksum of the file, as `sha256sum` prints it.
    sha256: String,
    /// The member that the snapshot is from.
    member: Option<String>,
    pod: Option<String>,
    /// The etcd version of that member.
    version: Option<String>,
}

/// Takes a snapshot and saves it.
///
/// # Errors
///
/// If the file exists or cannot be written, or the snapshot is incomplete. Then no part of
/// it is left.
pub(crate) async fn save(to: &OutputFile, context: &Context<'_>) -> Result<(), Failure> {
    let part = Part::of(to)?;
    let request = Request::of(&TakeSnapshot {});
    let saved = receive(context.client()?.download(&request).await?, part).await?;
    context.output.data(&saved, drawn)
}

async fn receive(mut download: Download, mut part: Part<'_>) -> Result<Saved, Failure> {
    let mut sums = Sums::default();
    while let Some(piece) = download.piece().await? {
        sums.feed(piece.as_ref());
        part.write(piece.as_ref())?;
    }
    let url = download.url();
    let (size, sha256) = sums
        .finish()
        .map_err(|why| Failure::NotUnderstood { url, why })?;
    Ok(Saved {
        file: part.put_in_place()?,
        revision: download
            .header(REVISION_HEADER)
            .and_then(|text| text.parse().ok()),
        size,
        sha256,
        member: download.header(MEMBER_HEADER),
        pod: download.header(POD_HEADER),
        version: download.header(VERSION_HEADER),
    })
}

fn drawn(saved: &Saved) -> String {
    let known = |value: &Option<String>| value.clone().unwrap_or("?".to_owned());
    let revision = saved.revision.map(|revision| revision.to_string());
    format!(
        "snapshot saved: {}\n\
         revision: {} or later\n\
         size: {} bytes\n\
         sha256: {}\n\
         from: {}, member {}, etcd {}",
        saved.file,
        known(&revision),
        saved.size,
        saved.sha256,
        known(&saved.pod),
        known(&saved.member),
        known(&saved.version),
    )
}

fn exists(target: &Path) -> Failure {
    let target = target.display();
    Failure::Usage(format!("{target} exists. Use --force to replace it."))
}

pub(crate) fn cannot_write(target: &Path, why: io::Error) -> Failure {
    let file = target.display().to_string();
    Failure::File { file, why }
}

/// An unfinished file next to its target. Deleted when dropped.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    /// The path that the user has given, for messages.
    name: &'a Path,
    /// The path of the finished file, with symbolic links followed.
    target: PathBuf,
    may_replace: bool,
    pub(crate) file: File,
    path: TempPath,
}

impl<'a> Part<'a> {
    /// Fails if the target exists, before gigabytes are sent.
    pub(crate) fn of(to: &'a OutputFile) -> Result<Self, Failure> {
        let name = to.file.as_path();
        if name == Path::new("-") {
            return Err(Failure::Usage(format!(
                "cannot write to stdout. {REGULAR_FILE_HINT}"
            )));
        }
        Self::create(name, to.force, 0o600)
    }

    /// `mode` has the permissions on Unix. Elsewhere, a file inherits those of its directory.
    pub(crate) fn create(
        name: &'a Path,
        may_replace: bool,
        mode: u32,
    ) -> Result<Self, Failure> {
        let target = resolve_target(name)?;
        if !may_replace && fs::symlink_metadata(&target).is_ok() {
            return Err(exists(name));
        }
        let Some(file_name) = target.file_name() else {
            let target = target.display();
            return Err(Failure::Usage(format!("{target} is not a file name")));
        };
        let mut hidden = OsString::from(".");
        hidden.push(file_name);
        hidden.push(format!(".{}.part", std::process::id()));
        let mut builder = tempfile::Builder::new();
        builder.prefix(&hidden).rand_bytes(0);
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(mode));
        #[cfg(not(unix))]
        let _ = mode;
        let (file, path) = builder
            .tempfile_in(directory_of(&target))
            .map_err(|why| cannot_write(name, why))?
            .into_parts();
        Ok(Part {
            name,
            target,
            may_replace,
            file,
            path,
        })
    }

    pub(crate) fn write(&mut self, piece: &[u8]) -> Result<(), Failure> {
        let written = self.file.write_all(piece);
        written.map_err(|why| cannot_write(self.name, why))
    }

    /// Renames the file to its target, after it is safely on the disk. Returns the target's name.
    pub(crate) fn put_in_place(self) -> Result<String, Failure> {
        let (name, target, force) = (self.name, self.target.as_path(), self.may_replace);
        let cannot = |why: io::Error| cannot_write(name, why);
        self.file.sync_all().map_err(cannot)?;
        drop(self.file);
        let renamed = if force {
            self.path.persist(target)
        } else {
            self.path.persist_noclobber(target)
        };
        match renamed {
            Ok(()) => {}
            // Another process created the file meanwhile.
            Err(_) if !force && fs::symlink_metadata(target).is_ok() => {
                return Err(exists(name));
            }
            // Some file systems cannot check and rename in one step.
            Err(failed) => failed
                .path
                .persist(target)
                .map_err(|failed| cannot(failed.error))?,
        }
        #[cfg(unix)]
        File::open(directory_of(target))
            .and_then(|directory| directory.sync_all())
            .map_err(cannot)?;
        Ok(name.display().to_string())
    }
}

fn directory_of(file: &Path) -> &Path {
    file.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Checksums of the database and of the whole file. Checked here, because data can be
/// damaged on its way from the scheduler.
#[derive(Debug, Default)]
pub(crate) struct Sums {
    database: Sha256,
    tail: Vec<u8>,
    length: u64,
}

impl Sums {
    pub(crate) fn feed(&mut self, piece: &[u8]) {
        self.length += piece.len() as u64;
        self.tail.extend_from_slice(piece);
        if let Some(surely_data) = self.tail.len().checked_sub(SUM_LENGTH) {
            self.database.update(&self.tail[..surely_data]);
            self.tail.drain(..surely_data);
        }
    }

    /// Size and SHA-256 of a complete snapshot, or what is wrong with it.
    pub(crate) fn finish(self) -> Result<(u64, String), String> {
        let database = self.length.saturating_sub(SUM_LENGTH as u64);
        if database == 0 || !database.is_multiple_of(SMALLEST_PAGE) {
            return Err(format!("the snapshot is incomplete: {} bytes", self.length));
        }
        let whole = self.database.clone().chain_update(&self.tail);
        if self.tail != self.database.finalize().as_slice() {
            return Err("the snapshot is damaged: wrong checksum".to_owned());
        }
        Ok((self.length, hex::encode(whole.finalize())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<u8> {
        let database = vec![7; 1024];
        let sum = Sha256::digest(&database);
        [database.as_slice(), sum.as_slice()].concat()
    }

    fn judge(snapshot: &[u8], size: usize) -> Result<(u64, String), String> {
        let mut sums = Sums::default();
        for piece in snapshot.chunks(size) {
            sums.feed(piece);
        }
        sums.finish()
    }

    #[test]
    fn only_a_whole_snapshot_is_one() {
        let whole = sample();
        let sha256 = hex::encode(Sha256::digest(&whole));
        for size in [1, 7, 31, 32, 33, 512, 5000] {
            assert_eq!(judge(&whole, size), Ok((1056, sha256.clone())), "{size}");
        }
        for length in 0..whole.len() {
            assert!(judge(&whole[..length], 100).is_err(), "{length}");
        }
        for place in [0, 1023, 1024, 1055] {
            let mut other = whole.clone();
            other[place] ^= 1;
            let expected = "the snapshot is damaged: wrong checksum";
            assert_eq!(judge(&other, 100), Err(expected.into()), "{place}");
        }
    }
}
