//! Creates a clean Debian root file system with `debootstrap`, in which tests install packages.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::machine;
use crate::cache::{fresh_directory, make_once};
use crate::commands::run;
use crate::error::OrCannot;

const RELEASE: &str = "bookworm";
const DEBOOTSTRAP: &str = "debootstrap";
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1200);
const COPY_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates a minimal Debian root file system in `directory`, which must not exist yet. The first
/// call blocks while it downloads about 60 MB.
pub fn create_root_fs(
    cache: &Path,
    directory: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    create_custom_root_fs(RELEASE, &[], cache, directory, progress)
}

/// Like [`create_root_fs`], but for any Debian release and with additional packages.
pub fn create_custom_root_fs(
    release: &str,
    packages: &[&str],
    cache: &Path,
    directory: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    let cached = cache.join([&["debian", release], packages].concat().join("-"));
    let log = cache.join("debian.log");
    let lock = cache.join("debian.lock");
    let is_cached = || cached.is_dir();
    make_once(&lock, "downloads a Debian", progress, is_cached, || {
        machine::ensure_programs(&[(DEBOOTSTRAP, DEBOOTSTRAP)], cache, progress)?;
        progress("downloading a Debian to test packages in");
        let unfinished = fresh_directory(&cache.join("debian-unfinished"))?;
        let mut debootstrap = Command::new(DEBOOTSTRAP);
        debootstrap.args(
            (!packages.is_empty()).then(|| format!("--include={}", packages.join(","))),
        );
        debootstrap
            .args(["--variant=minbase", release])
            .arg(&unfinished);
        run(debootstrap, "make a Debian", INSTALL_TIMEOUT, &log)?;
        fs::rename(&unfinished, &cached).or_cannot("move", &unfinished)
    })?;
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(&cached).arg(directory);
    run(copy, "copy a Debian", COPY_TIMEOUT, &log).map(drop)
}
