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
const PROGRAMS: [(&str, &str); 3] = [
    ("chromium", "chromium"),
    ("chromedriver", "chromium-driver"),
    ("npm", "npm"),
];
const RULES: &str = "axe-core@4.14.1";
const DIRECTORY: &str = "axe-core-4.14.1";
const INSTALL_LIMIT: Duration = Duration::from_secs(600);

/// Returns the path of the axe-core script. Installs the browser and axe-core first if they are
/// missing.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<PathBuf> {
    let directory = cache.join(DIRECTORY);
    let rules = directory.join("node_modules/axe-core/axe.min.js");
    let lock = cache.join("browser.lock");
    make_once(
        &lock,
        "installs a browser",
        progress,
        || false,
        || {
            machine::ensure_programs(&PROGRAMS, cache, progress)?;
            if rules.is_file() {
                return Ok(());
            }
            progress("downloading axe-core, which checks the web UI");
            fresh_directory(&directory)?;
            let mut command = Command::new("npm");
            command.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
            command.arg("--prefix").arg(&directory).arg(RULES);
            let log = cache.join("axe-core.log");
            run(command, "download axe-core", INSTALL_LIMIT, &log).map(drop)
        },
    )?;
    fs::canonicalize(&rules).or_cannot("find", &rules)
}
