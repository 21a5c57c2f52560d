//! Installs Chromium and the accessibility checker axe-core, for tests of the web UI.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::machine;
use crate::cache::{fresh_directory, make_once};
use crate::commands::run;
use crate::error::OrCannot;

/// The required binaries, each with its Debian package.
const REQUIRED_BINARIES: [(&str, &str); 3] = [
    ("chromium", "chromium"),
    ("chromedriver", "chromium-driver"),
    ("npm", "npm"),
];
const AXE_PACKAGE: &str = "axe-core@4.14.1";
const AXE_DIRECTORY: &str = "axe-core-4.14.1";
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the path of the axe-core script. Installs the browser and axe-core first if they are
/// missing.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let directory = cache.join(AXE_DIRECTORY);
    let axe_script = directory.join("node_modules/axe-core/axe.min.js");
    let lock = cache.join("browser.lock");
    make_once(
        &lock,
        "installs a browser",
        progress,
        || false,
        || {
            machine::ensure_programs(&REQUIRED_BINARIES, cache, progress)?;
            if axe_script.is_file() {
                return Ok(());
            }
            progress("downloading axe-core, which checks the web UI");
            fresh_directory(&directory)?;
            let mut command = Command::new("npm");
            command.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
            command.arg("--prefix").arg(&directory).arg(AXE_PACKAGE);
            let log = cache.join("axe-core.log");
            run(command, "download axe-core", INSTALL_TIMEOUT, &log).map(drop)
        },
    )?;
    fs::canonicalize(&axe_script).or_cannot("find", &axe_script)
}
