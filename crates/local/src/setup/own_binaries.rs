//! Finds the scheduler, executor and CLI binaries next to `etcd-local`, or builds them from source.
//!
//! `cargo install --git URL etcd-local` installs only `etcd-local`, but Cargo keeps the source
//! checkout.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::make_once;

const BINARIES: [&str; 3] = ["etcd-scheduler", "etcd-executor", "dcos-etcd"];

/// The root of the workspace from which `etcd-local` was built.
const WORKSPACE_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The output directory below Cargo's target directory, given the workspace's Cargo settings.
const OUTPUT_DIRECTORY: &str = "x86_64-unknown-linux-gnu/debug";

/// Returns the directory with the scheduler, executor and CLI. Builds them first unless they are
/// all in `install_dir`, the directory of `etcd-local`.
pub(crate) fn ensure(
    install_dir: &Path,
    cache: &Path,
    progress: &dyn Fn(&str),
) -> Result<PathBuf> {
    if has_all_binaries(install_dir) {
        return Ok(install_dir.to_owned());
    }
    let source = Path::new(WORKSPACE_ROOT);
    ensure!(
        source.join("Cargo.lock").is_file(),
        "the source of etcd-local is gone, and the scheduler is built from it. Install etcd-local \
         again with `cargo install --force`"
    );
    // Cargo checks out each Git revision into its own directory, whose name identifies the
    // revision.
    let revision = source.components().rev().nth(4);
    let revision = revision.context("the source has no directory")?.as_os_str();
    let target = cache.join("own-programs").join(revision);
    let output_dir = target.join(OUTPUT_DIRECTORY);
    let build = || {
        progress("building scheduler, executor and command line (about 4 minutes, once)");
        run(
            source,
            Command::new(source.join("crates/local/install-packages")),
        )?;
        let mut cargo = Command::new("cargo");
        cargo
            .args(["build", "--locked", "--workspace", "--target-dir"])
            .arg(&target)
            .args(BINARIES.iter().flat_map(|binary| ["--bin", binary]));
        run(source, cargo)
    };
    let lock = cache.join("own-programs.lock");
    make_once(
        &lock,
        "builds the scheduler",
        progress,
        || has_all_binaries(&output_dir),
        build,
    )?;
    Ok(output_dir)
}

fn has_all_binaries(directory: &Path) -> bool {
    let mut binaries = BINARIES.iter();
    binaries.all(|binary| directory.join(binary).is_file())
}

/// Runs a command in the source directory. Its output is shown to the user, because a build takes
/// minutes.
fn run(source: &Path, mut command: Command) -> Result<()> {
    let binary = command.get_program().to_owned();
    let status = command.current_dir(source).status();
    let status = status.with_context(|| format!("cannot start {}", binary.display()))?;
    ensure!(status.success(), "{} ended with {status}", binary.display());
    Ok(())
}
