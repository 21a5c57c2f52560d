//! Makes the Mesos programs: fetches the library, builds our `main()` round it, and
//! keeps both in a cache, so that it is done once for each machine and user.
//!
//! What comes out is one program, `mesos-programs`, that is Apache Mesos 1.11.0's
//! master, agent, `mesos-containerizer` and `mesos-io-switchboard`, depending on how
//! it is called; `native/mesos_programs.cpp` explains how.

mod download;
mod openssl;
mod packages;
mod stubs;

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use sha2::{Digest, Sha256};

use crate::cache::{fresh_directory, make_once};
use crate::commands::run;
use crate::error::OrCannot;
pub(crate) use packages::{Need, is_on_path, missing_packages};

const MESOS_VERSION: &str = "1.11.0";
/// SHA-256 of the library inside the package. All that `libmesos.hpp` knows about
/// memory layouts holds for this file alone.
const LIBRARY_SHA256: &str =
    "84d7ee9af27e912636b139de40257df1ee4f56c201de6bba834278aa1e8fd64c";
const LIBRARY_FILE: &str = "libmesos-py.so";
const PROGRAM_FILE: &str = "mesos-programs";

const SOURCES: [(&str, &str); 2] = [
    ("libmesos.hpp", include_str!("../native/libmesos.hpp")),
    (
        "mesos_programs.cpp",
        include_str!("../native/mesos_programs.cpp"),
    ),
];
/// Part of the cache's key: raise it when the way of building changes.
const RECIPE: &str = "1";

/// Compiling takes about ten seconds on a slow machine.
const COMPILE_LIMIT: Duration = Duration::from_secs(300);
const START_LIMIT: Duration = Duration::from_secs(60);

/// The built programs.
#[derive(Debug, Clone)]
pub struct MesosPrograms {
    directory: PathBuf,
}

impl MesosPrograms {
    /// The program that is master or agent by its first argument.
    pub fn program(&self) -> PathBuf {
        self.directory.join(PROGRAM_FILE)
    }

    /// Fills a directory for the agent's `--launcher_dir`. It holds links under the
    /// names by which the agent calls its helpers; `mesos-fetcher` is ours, all others
    /// are Mesos. It belongs to one tree of agents and not to the cache, since each
    /// build of this project has its own `helper`.
    pub fn link_launcher_directory(
        &self,
        directory: &Path,
        helper: &HelperProgram,
    ) -> Result<()> {
        fs::create_dir_all(directory).or_cannot("create", directory)?;
        let program = self.program();
        for name in ["mesos-containerizer", "mesos-io-switchboard"] {
            replace(&directory.join(name), |aside| symlink(&program, aside))?;
        }
        // The agent resolves links before it runs the fetcher, so a symbolic one would
        // be called `etcd-local` and not know what is wanted of it.
        let mut fetcher = directory.join("mesos-fetcher");
        let is_plain = |c: char| c.is_alphanumeric() || "/._-".contains(c);
        if !fetcher.to_string_lossy().chars().all(is_plain) {
            // Mesos passes the resolved path to a shell without quotes.
            let build = Sha256::digest(helper.path().as_os_str().as_encoded_bytes());
            let cached = self
                .directory
                .join(format!("fetcher-{}", hex::encode(&build[..8])));
            fs::create_dir_all(&cached).or_cannot("create", &cached)?;
            let cached = cached.join("mesos-fetcher");
            replace(&fetcher, |aside| symlink(&cached, aside))?;
            fetcher = cached;
        }
        replace(&fetcher, |aside| {
            fs::hard_link(helper.path(), aside)
                .or_else(|_| fs::copy(helper.path(), aside).map(drop))
        })?;
        Ok(())
    }
}

/// The `etcd-local` program, called by agents as `mesos-fetcher` and by us as the
/// guard of the processes that we start.
#[derive(Debug, Clone)]
pub struct HelperProgram(PathBuf);

impl HelperProgram {
    /// A helper at a known path, which is made absolute.
    pub fn at(path: &Path) -> Result<Self> {
        let absolute = fs::canonicalize(path).or_cannot("find", path)?;
        Ok(HelperProgram(absolute))
    }

    /// The running program itself if it is `etcd-local`, else the one in its directory
    /// or above it: Cargo puts test programs into `build/PACKAGE/HASH/out/` below the others.
    pub fn find() -> Result<Self> {
        let own = std::env::current_exe().or_cannot("find", Path::new("self"))?;
        own.ancestors()
            .skip(1)
            .take(5)
            .map(|directory| directory.join("etcd-local"))
            .find(|candidate| candidate.is_file())
            .map(HelperProgram)
            .with_context(|| {
                format!(
                    "no etcd-local binary in or above {}. Run: cargo build -p etcd-local",
                    own.display()
                )
            })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// Gives the Mesos programs, and fetches and builds them first if the cache has none
/// for the present source. `progress` is told each step that takes time. Safe to be
/// called by many processes at once: one builds, the others wait.
///
/// Blocks, for half a minute in the worst usual case; seconds pass only in the first
/// call on a machine.
pub fn ensure(cache: &Path, progress: &dyn Fn(&str)) -> Result<MesosPrograms> {
    let built = MesosPrograms {
        directory: cache.join(format!("mesos-{MESOS_VERSION}-{}", build_key())),
    };
    let build = || {
        let missing: Vec<&str> = missing_packages().map(|need| need.package).collect();
        ensure!(
            missing.is_empty(),
            "Mesos needs more Debian packages. Run: apt-get install {}",
            missing.join(" ")
        );
        // Whoever died here while building held the lock that we hold now.
        let scratch = fresh_directory(&cache.join("mesos-scratch"))?;
        let result = fetch_and_build(cache, &scratch, &built.directory, progress);
        let _ = fs::remove_dir_all(&scratch);
        result
    };
    // Renamed into place when complete, so a look without the lock is enough.
    let is_there = || built.program().is_file();
    let doing = "builds the Mesos binaries";
    make_once(&cache.join("mesos.lock"), doing, progress, is_there, build)?;
    Ok(built)
}

fn fetch_and_build(
    cache: &Path,
    scratch: &Path,
    target: &Path,
    progress: &dyn Fn(&str),
) -> Result<()> {
    let library = cache.join(format!("libmesos-{}.so", &LIBRARY_SHA256[..16]));
    if !library.is_file() {
        progress("downloading Apache Mesos 1.11.0 (27 MB, once)");
        download::download_library(scratch, &library)?;
    }
    progress("building the Mesos binaries (once)");
    let build = fresh_directory(&scratch.join("build"))?;
    build_in(&build, &library)?;
    fs::rename(&build, target).or_cannot("move the build to", target)
}

/// Compiles stubs and programs; `build` has the layout of the finished directory.
fn build_in(build: &Path, library: &Path) -> Result<()> {
    let libraries = fresh_directory(&build.join("lib"))?;
    let linked = libraries.join(LIBRARY_FILE);
    // A hard link costs nothing; a cache that spans file systems needs the copy.
    fs::hard_link(library, &linked)
        .or_else(|_| fs::copy(library, &linked).map(drop))
        .or_cannot("link", &linked)?;

    let sources = fresh_directory(&build.join("source"))?;
    for (name, text) in SOURCES {
        fs::write(sources.join(name), text)?;
    }
    let log = sources.join("command.log");
    let run = |command, doing| run(command, doing, COMPILE_LIMIT, &log);

    let mut command = Command::new("readelf");
    command.args(["-W", "--dyn-syms"]).arg(&linked);
    let symbols = stubs::undefined_symbols(&run(command, "read the library's symbols")?);
    for stub in &stubs::STUB_LIBRARIES {
        let source = sources.join(format!("{}.c", stub.soname));
        let versions = sources.join(format!("{}.map", stub.soname));
        fs::write(&source, stub.source(&symbols))?;
        fs::write(&versions, stub.version_script(&symbols))?;
        let mut command = Command::new("gcc");
        command
            .args(["-w", "-shared", "-fPIC", "-fno-builtin", "-o"])
            .arg(libraries.join(stub.soname))
            .arg(&source)
            .arg(format!("-Wl,-soname,{}", stub.soname))
            .arg(format!("-Wl,--version-script={}", versions.display()));
        run(command, "compile a stub library")?;
    }

    let mut command = Command::new("g++");
    command
        .args(["-std=c++17", "-O1", "-Wall", "-rdynamic", "-o"])
        .arg(build.join(PROGRAM_FILE))
        .arg(sources.join("mesos_programs.cpp"))
        // The library looks for Python's and the stubs' symbols here; those that are
        // never called may stay unresolved, and functions are bound when called.
        .arg("-Wl,--unresolved-symbols=ignore-in-shared-libs")
        .arg("-Wl,-z,lazy")
        // Found next to the program and inherited by the library (RPATH, not RUNPATH).
        .arg("-Wl,--disable-new-dtags,-rpath,$ORIGIN/lib")
        .arg("-L")
        .arg(&libraries)
        .arg("-lmesos-py");
    run(command, "compile the Mesos binaries")?;
    check_that_it_loads(&build.join(PROGRAM_FILE), &log)
}

/// Starts the program without arguments: it must get as far as to its own usage text,
/// which it does only if every shared library was found.
fn check_that_it_loads(program: &Path, log: &Path) -> Result<()> {
    let ended = run(
        Command::new(program),
        "start the Mesos binaries",
        START_LIMIT,
        log,
    );
    match fs::read_to_string(log) {
        Ok(text) if text.contains("mesos-programs master|agent") => Ok(()),
        _ => Err(ended.err().unwrap_or_else(|| anyhow!("it says nothing"))),
    }
}

/// Sixteen hexadecimal digits that change with anything that the build depends on.
fn build_key() -> String {
    let mut hasher = Sha256::new();
    for part in [RECIPE, LIBRARY_SHA256]
        .into_iter()
        .chain(SOURCES.map(|(_, text)| text))
    {
        hasher.update(part.len().to_le_bytes());
        hasher.update(part);
    }
    hex::encode(hasher.finalize())[..16].to_owned()
}

/// Makes a file aside and renames it into place: an agent may be using the old one.
fn replace(path: &Path, make: impl FnOnce(&Path) -> io::Result<()>) -> Result<()> {
    // Threads share the process id.
    static ONE_AT_A_TIME: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _held = ONE_AT_A_TIME.lock();
    let aside = path.with_added_extension(std::process::id().to_string());
    // Left over by a process of the same id that died here, if it is there at all.
    let _ = fs::remove_file(&aside);
    make(&aside)
        .and_then(|()| fs::rename(&aside, path))
        .or_cannot("link", path)
}
