//! Where the programs under test are.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use etcd_local::setup::{self, etcd::EtcdBinaries};

/// The directory of this workspace's programs: ours, or the one above, as
/// Cargo puts test programs into `deps/` below the others.
pub fn own_directory() -> Result<PathBuf> {
    let own = std::env::current_exe().context("where this program lies is unknown")?;
    // Cargo leaves a test in `build/PACKAGE/HASH/out` below the directory of the binaries.
    let is_test = own.parent().is_some_and(|parent| parent.ends_with("out"));
    own.ancestors()
        .nth(if is_test { 5 } else { 1 })
        .map(Path::to_owned)
        .context("this program does not lie in a target directory")
}

/// A program of this workspace.
pub fn own_program(name: &str) -> Result<PathBuf> {
    let path = own_directory()?.join(name);
    if path.is_file() {
        Ok(path)
    } else {
        bail!(
            "{} is missing: run cargo build --workspace first",
            path.display()
        )
    }
}

/// The etcd of a minor version such as "3.5".
pub fn etcd_of(minor: &str) -> Result<EtcdBinaries> {
    let cache = etcd_local::cache_directory()?;
    let mut releases = setup::etcd::RELEASES.into_iter();
    let release = releases.find(|release| release.starts_with(minor));
    let release = release.with_context(|| format!("no etcd {minor} is tested"))?;
    let say = |step: &str| eprintln!("{step}");
    setup::etcd::ensure_release(&cache, release, &say)
}

/// The directory with the etcd that members run.
pub fn etcd_directory() -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("ETCD_TEST_BIN_DIR") {
        return Ok(directory.into());
    }
    let cache = etcd_local::cache_directory()?;
    let found = setup::etcd::ensure(&cache, None, &|step| eprintln!("{step}"))?;
    Ok(found.dir)
}

/// Makes an etcd in a new directory, and gives it. With a heartbeat of 14 ms it ends at
/// once, and with one of 13 ms except where it is only tried.
pub fn etcd_that_refuses(directory: &Path) -> Result<PathBuf> {
    let real = etcd_directory()?;
    let directory = directory.join("etcd-that-refuses");
    fs::create_dir(&directory)?;
    for program in ["etcdctl", "etcdutl"] {
        if real.join(program).exists() {
            fs::copy(real.join(program), directory.join(program))?;
        }
    }
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in\n\
         *heartbeat-interval=14*) echo 'no such heartbeat' >&2; exit 3 ;;\n\
         *initial-cluster-token=trial*) ;;\n\
         *heartbeat-interval=13*) echo 'no such heartbeat' >&2; exit 3 ;;\nesac\n\
         exec {} \"$@\"\n",
        real.join("etcd").display()
    );
    let etcd = directory.join("etcd");
    etcd_local::write_executable(&etcd, script)?;
    Ok(directory)
}
