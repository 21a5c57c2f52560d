//! etcd 3.3.12, the version of the original package, as the source of a migration in tests.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::cache::fill_once;
use crate::commands::run;

const INSTALL_LIMIT: Duration = Duration::from_secs(600);

/// Returns the directory with `etcd` and `etcdctl`, and installs them from conda-forge first if `cache` has none.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let root = cache.join("etcd-3.3.12-conda");
    fill_once(&root, "downloads etcd 3.3.12", progress, || {
        let mut install = Command::new("micromamba");
        install
            .args([
                "create",
                "--yes",
                "--channel",
                "conda-forge",
                "etcd=3.3.12",
                "--prefix",
            ])
            .arg(root.join("env"));
        run(
            install,
            "install etcd 3.3.12 with micromamba",
            INSTALL_LIMIT,
            &root.join("install.log"),
        )
        .map(drop)
    })?;
    Ok(root.join("env/bin"))
}
