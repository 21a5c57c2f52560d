//! Builds the previous release from the git history, for the upgrade tests.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};

/// Release 2.0.0.
pub const COMMIT: &str = "f0d8dbfe";

/// The commit of the oldest release whose state the scheduler can still open.
pub const RELEASE_1_7_0: &str = "a8e300e0";

/// The script that builds debug binaries of a release. `$1` is the commit, and `$2` the output
/// directory. To reuse this checkout's compiled dependencies, it copies our Cargo profiles, and
/// also builds a test so that the dependencies get the same features.
const DEBUG_BUILD_SCRIPT: &str = r#"
    unset $(env | sed -n 's/^\(CARGO_\(PKG\|MANIFEST\)_[A-Z_]*\)=.*/\1/p') LD_LIBRARY_PATH
    export CARGO_BUILD_BUILD_DIR="$PWD/target" CARGO_INCREMENTAL=0
    rm -rf "$2.source"; mkdir "$2.source"
    git archive --output "$2.source/source.tar" "$1"
    profiles=$(sed -n '/^\[profile/,$p' Cargo.toml)
    cd "$2.source"; tar -xf source.tar; mkdir built
    sed -i '/^\[profile/,$d' Cargo.toml; printf '%s\n' "$profiles" >>Cargo.toml
    binaries='etcd-scheduler etcd-executor dcos-etcd etcd-universe'
    timeout 1800 cargo build --locked --quiet --target-dir target \
        --workspace --features tokio/test-util --test options_page $(printf -- '--bin %s ' $binaries)
    for name in $binaries; do cp target/*/debug/"$name" built; done
    mv built "$2"; rm -rf "$2.source"
"#;

/// The script that builds the binaries of a release as they were shipped. `$1` is the commit, and
/// `$2` the output directory.
const RELEASE_BUILD_SCRIPT: &str = r#"
    rm -rf "$2.source"; mkdir "$2.source"
    git archive --output "$2.source/source.tar" "$1"
    cd "$2.source"; tar -xf source.tar
    timeout 5400 packages/compile linux-amd64
    mv target/platforms/linux-amd64 "$2"; rm -rf "$2.source"
"#;

/// The directory with the binaries of the previous release. The first call on a machine builds
/// them, which takes minutes.
pub fn binaries() -> Result<PathBuf> {
    binaries_of(COMMIT)
}

/// Returns the directory with the binaries of the release at `commit`, for tests of data that only
/// that release writes.
pub fn binaries_of(commit: &str) -> Result<PathBuf> {
    build(commit, &format!("release-{commit}"), DEBUG_BUILD_SCRIPT)
}

/// The directory with the optimized binaries of the release at `commit`, for benchmarks.
pub fn shipped_binaries_of(commit: &str) -> Result<PathBuf> {
    build(commit, &format!("shipped-{commit}"), RELEASE_BUILD_SCRIPT)
}

fn build(commit: &str, name: &str, script: &str) -> Result<PathBuf> {
    let directory = etcd_local::cache_directory()?.join(name);
    let lock = File::create(directory.with_extension("lock"))?;
    lock.lock()?;
    if !directory.is_dir() {
        let built = Command::new("sh")
            .args(["-euc", script, "sh", commit])
            .arg(&directory)
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
            .output()?;
        ensure!(
            built.status.success(),
            "cannot build {commit} (a shallow clone needs `git fetch --unshallow`): {}",
            String::from_utf8_lossy(&built.stderr)
        );
    }
    Ok(directory)
}
