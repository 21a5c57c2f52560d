//! Installs packages from conda-forge, for the long-running tier of tests.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::cache::fill_once;
use crate::commands::run;

const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the installation prefix of a package, and installs it with `micromamba` first if it is
/// not in `cache`.
pub fn ensure(
    cache: &Path,
    package: &str,
    version: &str,
    progress: &dyn Fn(&str),
) -> Result<PathBuf> {
    let root = cache.join(format!("{package}-{version}-conda"));
    fill_once(
        &root,
        &format!("downloads {package} {version}"),
        progress,
        || {
            let mut install = Command::new("micromamba");
            install
                .args(["create", "--yes", "--channel", "conda-forge", "--prefix"])
                .arg(root.join("env"))
                .arg(format!("{package}={version}"));
            let doing = format!("install {package} {version} with micromamba");
            run(install, &doing, INSTALL_TIMEOUT, &root.join("install.log")).map(drop)
        },
    )?;
    Ok(root.join("env"))
}
