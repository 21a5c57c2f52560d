//! etcd's programs: builds releases from etcd's published Go modules, and keeps them in the
//! cache, in a directory `etcd-<version>` each.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use etcd_launch::EtcdVersion;
use sha2::{Digest, Sha256};

use crate::cache::{fresh_directory, make_once};
use crate::commands::run;
use crate::error::OrCannot;

/// The newest patch of each minor version that etcd supports. `make up` runs the last one.
pub const RELEASES: [&str; 3] = ["3.5.37", "3.6.18", "3.7.5"];
/// Names the etcd of `make up`: a version, or a directory with the programs.
const CHOICE_VARIABLE: &str = "ETCD";

const SERVER: &str = "etcd";
const CLIENT: &str = "etcdctl";
/// Part of etcd since 3.5.
const OFFLINE_TOOL: &str = "etcdutl";
/// The oldest etcd that the product runs.
const OLDEST: EtcdVersion = EtcdVersion::new(3, 4, 0);

/// The time limit for `etcd --version`, which needs some milliseconds.
const ASK_LIMIT: Duration = Duration::from_secs(20);
/// The time limit for packing etcd, which needs 2 seconds.
const ARCHIVE_LIMIT: Duration = Duration::from_secs(120);
/// The time limit for building etcd, which needs 90 seconds on two idle cores.
const BUILD_LIMIT: Duration = Duration::from_secs(1200);

/// etcd's programs of one version in one directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdBinaries {
    /// The directory of `etcd`, `etcdctl` and perhaps `etcdutl`.
    pub dir: PathBuf,
    /// The version, for example `3.5.30`.
    pub version: String,
}

impl EtcdBinaries {
    /// The server.
    pub fn etcd(&self) -> PathBuf {
        self.dir.join(SERVER)
    }

    /// The client for operators.
    pub fn etcdctl(&self) -> PathBuf {
        self.dir.join(CLIENT)
    }

    /// The tool for data directories and snapshots. etcd 3.4 has none.
    pub fn etcdutl(&self) -> Option<PathBuf> {
        Some(self.dir.join(OFFLINE_TOOL)).filter(|path| path.is_file())
    }
}

/// A minor version stands for its tested release. Any other text stands for itself.
pub(crate) fn release_of(text: &str) -> &str {
    let is_of_minor = |release: &&str| {
        release
            .rsplit_once('.')
            .is_some_and(|(minor, _)| minor == text)
    };
    RELEASES.into_iter().find(is_of_minor).unwrap_or(text)
}

/// Whether a release has been built.
pub(crate) fn is_cached(cache: &Path, release: &str) -> bool {
    cache.join(format!("etcd-{release}")).is_dir()
}

/// Returns the etcd that the variable `ETCD` names. Without it, returns the release `kept`, or
/// else the newest one. If that cannot be built, returns the etcd on PATH.
pub fn ensure(
    cache: &Path,
    kept: Option<&str>,
    progress: &dyn Fn(&str),
) -> Result<EtcdBinaries> {
    let choice = std::env::var_os(CHOICE_VARIABLE).filter(|choice| !choice.is_empty());
    if let Some(choice) = choice {
        let text = choice.to_string_lossy();
        let text = release_of(&text);
        return match text.contains('/') {
            true => on_path(&choice, &std::env::temp_dir())?,
            false if is_release(text) => Some(ensure_release(cache, text, progress)?),
            false => None,
        }
        .with_context(|| {
            format!(
                "ETCD={text} names no etcd. Set it to a version such as 3.6.18, or to a \
                 directory with etcd and etcdctl"
            )
        });
    }
    let release = kept.unwrap_or(RELEASES[RELEASES.len() - 1]);
    match ensure_release(cache, release, progress) {
        Err(error) => {
            let path = std::env::var_os("PATH").unwrap_or_default();
            let found = on_path(&path, &std::env::temp_dir()).ok().flatten();
            progress(&format!("looking for an etcd on PATH instead: {error:#}"));
            found.ok_or(error)
        }
        built => built,
    }
}

/// Returns a release of etcd, and builds it first if `cache` has none, which takes one or two
/// minutes. Several processes may call this at once.
pub fn ensure_release(
    cache: &Path,
    release: &str,
    progress: &dyn Fn(&str),
) -> Result<EtcdBinaries> {
    ensure_with(cache, release, progress, |scratch| {
        progress(&format!("building etcd {release} (2 minutes, once)"));
        let mut command = Command::new("sh");
        command
            .args(["-euc", include_str!("etcd/from_modules.sh"), "sh", release])
            .current_dir(scratch);
        let log = scratch.join("command.log");
        run(command, "build etcd", BUILD_LIMIT, &log).map(drop)
    })
}

/// Returns the programs of a release. If the cache has none, `build` puts them into `usr/bin`
/// of a temporary directory, and they are moved into the cache.
fn ensure_with(
    cache: &Path,
    release: &str,
    progress: &dyn Fn(&str),
    build: impl FnOnce(&Path) -> Result<()>,
) -> Result<EtcdBinaries> {
    let programs = EtcdBinaries {
        dir: cache.join(format!("etcd-{release}")),
        version: release.to_owned(),
    };
    // The directory is moved into place as a whole, so it can be read without the lock.
    let is_there = || programs.etcd().is_file() && programs.etcdctl().is_file();
    let lock = cache.join("etcd.lock");
    make_once(&lock, "builds etcd", progress, is_there, || {
        // We hold the lock, so this directory is left over from a process that was killed.
        let scratch = fresh_directory(&cache.join("etcd-scratch"))?;
        let built = scratch.join("usr/bin");
        let result = build(&scratch).and_then(|()| {
            usable_version(&built.join(SERVER), &scratch)?;
            let _ = fs::remove_dir_all(&programs.dir);
            fs::rename(&built, &programs.dir).or_cannot("move etcd to", &programs.dir)
        });
        let _ = fs::remove_dir_all(&scratch);
        result
    })?;
    Ok(programs)
}

/// Returns etcd's programs as a release archive, and makes it first if `cache` has none.
pub fn archive(etcd: &EtcdBinaries, cache: &Path) -> Result<PathBuf> {
    let name = format!("etcd-v{}-linux-amd64", etcd.version);
    // Two directories can have different binaries of one version.
    let mut digest = Sha256::new();
    for binary in [etcd.etcd(), etcd.etcdctl()]
        .into_iter()
        .chain(etcd.etcdutl())
    {
        digest.update(fs::read(&binary).or_cannot("read", &binary)?);
    }
    let directory =
        cache.join(format!("packed-{}", hex::encode(&digest.finalize()[..8])));
    let archive = directory.join(format!("{name}.tar.gz"));
    if archive.is_file() {
        return Ok(archive);
    }
    fs::create_dir_all(&directory).or_cannot("create", &directory)?;
    let partial = cache.join(format!("{name}.{}.partial", std::process::id()));
    let mut command = Command::new("tar");
    command
        .args([
            "--use-compress-program=gzip -1",
            "--dereference",
            "--create",
        ])
        .arg(format!("--transform=s,^,{name}/,"))
        .arg("--file")
        .arg(&partial)
        .arg("--directory")
        .arg(&etcd.dir)
        .args([SERVER, CLIENT])
        .args(etcd.etcdutl().map(|_| OFFLINE_TOOL));
    let log = cache.join("etcd-archive.log");
    run(command, "pack etcd", ARCHIVE_LIMIT, &log)?;
    fs::rename(&partial, &archive).or_cannot("write", &archive)?;
    Ok(archive)
}

/// The first directory of `path` with both server and client. An unusable server is an
/// error, since a shell would start the same one.
fn on_path(path: &OsStr, scratch: &Path) -> Result<Option<EtcdBinaries>> {
    let directory = std::env::split_paths(path).find(|directory| {
        directory.is_absolute()
            && is_executable(&directory.join(SERVER))
            && is_executable(&directory.join(CLIENT))
    });
    let Some(dir) = directory else {
        return Ok(None);
    };
    let version = usable_version(&dir.join(SERVER), scratch)?;
    Ok(Some(EtcdBinaries { dir, version }))
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path)
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

/// Runs a server to read its version. This also shows that it runs on this machine.
fn usable_version(program: &Path, scratch: &Path) -> Result<String> {
    let log = scratch.join(format!("etcd-version-{}.log", std::process::id()));
    let mut command = Command::new(program);
    command.arg("--version");
    let output = run(command, "ask etcd for its version", ASK_LIMIT, &log);
    let _ = fs::remove_file(&log);
    let output = output.or_cannot("use", program)?;
    let (version, numbers) = version_in(&output)
        .with_context(|| format!("no version in its output {output:?}"))
        .or_cannot("use", program)?;
    ensure!(
        numbers >= OLDEST,
        "cannot use {}: version {version} is too old, 3.4 or newer is needed",
        program.display()
    );
    Ok(version)
}

/// The version as text and as numbers. The text becomes part of a path, so only letters,
/// digits and `.-+` are allowed.
fn version_in(output: &str) -> Option<(String, EtcdVersion)> {
    let version = output
        .lines()
        .find_map(|line| line.strip_prefix("etcd Version:"))?
        .trim();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-+".contains(c);
    let numbers = EtcdVersion::parse(version).filter(|_| version.chars().all(is_plain));
    Some((version.to_owned(), numbers?))
}

/// Whether this is a version that can be built, such as 3.6.18 or 3.8.0-alpha.0.
fn is_release(text: &str) -> bool {
    version_in(&format!("etcd Version: {text}")).is_some()
}

#[cfg(test)]
mod tests;
