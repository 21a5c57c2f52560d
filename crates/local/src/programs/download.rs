//! Gets the Mesos library out of a package registry.
//!
//! The package is a binary archive without a `setup.py`, so pip refuses to build it,
//! but only after it has downloaded and unpacked it; `--no-clean` keeps what it
//! unpacked. The version is not one of PEP 440, which pip takes only before 24.1:
//! hence a pip of our own in a private virtual environment.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use sha2::{Digest, Sha256};

use super::LIBRARY_SHA256;
use crate::cache::fresh_directory;
use crate::commands::{create_venv, run};
use crate::error::OrCannot;

const PACKAGE: &str = "mesos.scheduler===1.11.0.linux-x86_64";
const FILE_IN_PACKAGE: &str = "_scheduler.so";
const PIP: &str = "pip<24.1";

/// Takes seconds; minutes mean that something is stuck.
const INSTALL_LIMIT: Duration = Duration::from_secs(180);
/// 27 MB; at 50 KB/s still within the limit.
const DOWNLOAD_LIMIT: Duration = Duration::from_secs(600);
/// The archive has the whole path of an installation, some ten directories deep.
const SEARCH_DEPTH: usize = 20;

/// Downloads the library to `target`, which appears whole or not at all.
/// `scratch` must exist, and may be thrown away afterwards.
pub(super) fn download_library(scratch: &Path, target: &Path) -> Result<()> {
    let log = scratch.join("command.log");
    let environment = scratch.join("venv");
    create_venv(&environment, &log)?;
    let pip = environment.join("bin/pip");
    let mut command = Command::new(&pip);
    command.args(["install", "--quiet", PIP]);
    run(command, "install an older pip", INSTALL_LIMIT, &log)?;

    let unpacked = fresh_directory(&scratch.join("unpacked"))?;
    let mut command = Command::new(&pip);
    command
        .args([
            "download",
            "--no-clean",
            "--no-deps",
            "--no-binary",
            ":all:",
            PACKAGE,
        ])
        .current_dir(&unpacked)
        .env("TMPDIR", &unpacked);
    let ended = run(command, "download the Mesos library", DOWNLOAD_LIMIT, &log);
    let Some(library) = find_file(&unpacked, FILE_IN_PACKAGE, SEARCH_DEPTH) else {
        ended?;
        bail!("the package {PACKAGE} has no {FILE_IN_PACKAGE}");
    };
    let found = hex::encode(Sha256::digest(fs::read(&library)?));
    ensure!(
        found == LIBRARY_SHA256,
        "the Mesos library has the wrong SHA-256: {found}, expected {LIBRARY_SHA256}. Delete \
         the cache, and check the package registry."
    );
    fs::rename(&library, target).or_cannot("move the library to", target)
}

fn find_file(directory: &Path, name: &str, depth: usize) -> Option<PathBuf> {
    let mut below = Vec::new();
    for entry in fs::read_dir(directory).ok()?.flatten() {
        if entry.file_name() == name {
            return Some(entry.path());
        }
        // Not through symbolic links: they could lead round in circles.
        if depth > 0 && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            below.push(entry.path());
        }
    }
    below
        .iter()
        .find_map(|directory| find_file(directory, name, depth - 1))
}
