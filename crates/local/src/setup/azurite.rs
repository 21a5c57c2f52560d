//! Microsoft's emulator of Azure Blob Storage, for tests.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::machine;
use crate::cache::fill_once;
use crate::commands::run;

const PACKAGE: &str = "azurite@3.35.0";
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the path of `azurite-blob`, and downloads it first if it is not in `cache`.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let root = cache.join(PACKAGE);
    fill_once(&root, "downloads Azurite", progress, || {
        machine::ensure_programs(&[("npm", "npm")], &root, progress)?;
        progress("downloading Azurite (once)");
        let mut npm = Command::new("npm");
        npm.args([
            "install",
            "--ignore-scripts",
            "--no-audit",
            PACKAGE,
            "--prefix",
        ])
        .arg(&root);
        run(
            npm,
            "install Azurite",
            INSTALL_TIMEOUT,
            &root.join("install.log"),
        )
        .map(drop)
    })?;
    Ok(root.join("node_modules/.bin/azurite-blob"))
}
