//! The programs that agents fetch: the executor, and etcd with its tools.
//!
//! Mesos' fetcher sends no token, and everyone who may read the master's state sees the
//! URIs. So each launch gets a secret path that expires, and the agent checks the
//! checksums.
//!
//! Agents get copies ([`kept`]), so that members can be launched again with older
//! programs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use etcd_launch::sealed_snapshot::{SchedulerKey, SealError};
use etcd_launch::{SNAPSHOT_FILE, Sha256};
use etcd_planner::model::programs::{Archive, ExecutorProgram, Programs};
use sha2::Digest;

pub(crate) mod broadcast;
mod kept;
mod program;
mod recipients;
pub(crate) mod reuse;
pub(crate) mod source;

pub(crate) use kept::KeptPrograms;
pub(crate) use program::Program;

/// First part of the path under which programs are served.
pub(crate) const ARTIFACT_PATH: &str = "/artifacts/";

/// The executor's name in the sandbox.
pub(crate) const EXECUTOR_FILE: &str = "etcd-executor";

/// What an etcd directory must hold; the first is what members run.
pub(crate) const ETCD_FILES: [&str; 2] = ["etcd", "etcdctl"];

/// What it may hold: etcd has it since 3.5.
const OPTIONAL_ETCD_FILE: &str = "etcdutl";

/// How long the path of one launch is valid.
///
/// A master keeps a launch for up to ten minutes until a lost agent is back
/// (`--agent_reregister_timeout`), and only then the agent fetches. Fetches that have
/// begun may take longer.
pub(crate) const PATH_LIFETIME: Duration = Duration::from_secs(15 * 60);

/// Where agents get the executor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExecutorSource {
    /// From us: this file.
    File(PathBuf),
    /// From elsewhere.
    Uri {
        /// What the fetcher is given.
        uri: String,
        /// Its checksum.
        sha256: Sha256,
    },
}

/// Where agents get etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EtcdSource {
    /// From us: the programs in this directory.
    Directory(PathBuf),
    /// From elsewhere: a release archive, which Mesos' fetcher unpacks.
    Archive(Archive),
    /// From where the service has this etcd already.
    Stored(Box<Programs>),
}

/// What an agent fetches for one launch, and how it knows that it is the right thing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fetch {
    /// What Mesos' fetcher is given.
    pub(crate) uris: Vec<FetchUri>,
    /// Files that the launch command checks, with their checksums. The executor checks
    /// etcd's programs itself, unless they come in an archive.
    pub(crate) checks: Vec<(String, Sha256)>,
}

/// One thing for Mesos' fetcher to fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FetchUri {
    /// From where.
    pub(crate) uri: String,
    /// Its name in the sandbox.
    pub(crate) output_file: String,
    /// Whether to set the executable bits.
    pub(crate) executable: bool,
    /// Whether to unpack it.
    pub(crate) extract: bool,
}

impl FetchUri {
    /// The snapshot that a new cluster begins with.
    pub(crate) fn snapshot(uri: &str) -> Self {
        let archive = archive_names(uri).map(|(archive, _)| archive);
        FetchUri {
            uri: uri.to_owned(),
            extract: archive.is_some(),
            output_file: archive.unwrap_or(SNAPSHOT_FILE.to_owned()),
            executable: false,
        }
    }
}

/// A program cannot be served.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArtifactError {
    /// It is not there, or cannot be read.
    #[error("cannot read {what} {} ({hint})", .path.display())]
    Unreadable {
        /// Which program.
        what: String,
        /// Where it was looked for.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
        /// Which option says where it is.
        hint: &'static str,
    },
    /// It is there, but not a program.
    #[error("{what} {} {why} ({hint})", .path.display())]
    NotAProgram {
        /// Which program.
        what: String,
        /// Where it is.
        path: PathBuf,
        /// What is wrong.
        why: &'static str,
        /// Which option says where it is.
        hint: &'static str,
    },
    /// A copy of it cannot be made.
    #[error("cannot copy {what} to {} (option scheduler.state_dir)", .path.display())]
    NotKept {
        /// Which program.
        what: String,
        /// Where the copy was to be.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// There is no key for snapshots.
    #[error("cannot generate a key")]
    NoKey(#[from] SealError),
    /// An archive's URI does not name one.
    #[error(
        "etcd.uri must end in the name of a release archive, such as \
         etcd-v3.5.30-linux-amd64.tar.gz, not {uri}"
    )]
    NotAnArchive {
        /// The URI.
        uri: String,
    },
}

/// Why agents cannot fetch the programs of a launch configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct NotAtHand(String);

const EXECUTOR_HINT: &str = "option scheduler.executor";
const ETCD_HINT: &str = "option scheduler.etcd_dir";

/// The programs, and who may fetch them now.
#[derive(Debug)]
pub(crate) struct Artifacts {
    /// What this start serves.
    served: Programs,
    /// The etcds that an update has added last. No target may name them yet.
    added: Mutex<Vec<Programs>>,
    kept: KeptPrograms,
    /// Open copies.
    open: Mutex<BTreeMap<Sha256, Arc<Program>>>,
    /// By the checksum of their random part, not by that part itself: how long
    /// a look-up takes then tells nothing about valid paths.
    paths: Mutex<BTreeMap<[u8; 32], LaunchPath>>,
    /// Snapshots are asked for with it.
    pub(crate) key: SchedulerKey,
    pub(crate) recipients: recipients::Recipients,
    pub(crate) reusable: reuse::ReusableBinaryOffers,
    pub(crate) broadcaster: broadcast::Broadcaster,
}

/// What may be fetched under one path.
#[derive(Debug)]
struct LaunchPath {
    until: Instant,
    files: BTreeMap<String, Arc<Program>>,
}

impl Artifacts {
    /// Opens the programs, computes their checksums and copies new ones into the state
    /// directory. This takes part of a second, so call it early.
    ///
    /// # Errors
    ///
    /// When a program is missing, unreadable or not executable, and when it cannot be
    /// copied.
    pub(crate) fn open(
        executor: &ExecutorSource,
        etcd: &EtcdSource,
        state: &Path,
    ) -> Result<Self, ArtifactError> {
        let kept =
            KeptPrograms::in_state(state).map_err(|source| ArtifactError::NotKept {
                what: "binaries".to_owned(),
                path: state.to_owned(),
                source,
            })?;
        let mut open = BTreeMap::new();
        let mut keep = |what: &str, path: &Path, hint| {
            let (program, sha256) = Program::keep(what, path, hint, &kept)?;
            open.insert(sha256.clone(), Arc::new(program));
            Ok::<Sha256, ArtifactError>(sha256)
        };
        let served = programs_of(executor, etcd, &mut keep)?;
        Ok(Artifacts {
            served,
            added: Mutex::default(),
            kept,
            open: Mutex::new(open),
            paths: Mutex::default(),
            key: SchedulerKey::new()?,
            recipients: Default::default(),
            reusable: Default::default(),
            broadcaster: Default::default(),
        })
    }

    /// The programs that a start would use. Copies nothing and fetches nothing, so the
    /// version of an archive is the one that the options name.
    ///
    /// # Errors
    ///
    /// When a program is missing, unreadable or not executable.
    pub(crate) fn preview(
        executor: &ExecutorSource,
        etcd: &EtcdSource,
    ) -> Result<Programs, ArtifactError> {
        programs_of(executor, etcd, &mut Program::checksum)
    }

    /// Makes other etcds available to agents. A dry run only computes their checksums.
    pub(crate) fn add_etcds(
        &self,
        etcds: &[EtcdSource],
        dry_run: bool,
    ) -> Result<Vec<Programs>, ArtifactError> {
        if dry_run {
            return Self::preview_etcds(etcds);
        }
        let mut added = self.added.lock().unwrap_or_else(PoisonError::into_inner);
        let mut keep = |what: &str, path: &Path, hint| {
            let (program, sha256) = Program::keep(what, path, hint, &self.kept)?;
            let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
            open.insert(sha256.clone(), Arc::new(program));
            Ok(sha256)
        };
        *added = etcds
            .iter()
            .map(|etcd| etcd_of(etcd, &mut keep))
            .collect::<Result<_, _>>()?;
        Ok(added.clone())
    }

    /// The programs of these etcds, without an executor. Nothing is copied.
    pub(crate) fn preview_etcds(
        etcds: &[EtcdSource],
    ) -> Result<Vec<Programs>, ArtifactError> {
        etcds
            .iter()
            .map(|etcd| etcd_of(etcd, &mut Program::checksum))
            .collect()
    }

    /// The programs that this start serves.
    pub(crate) fn served(&self) -> &Programs {
        &self.served
    }

    /// The copy of the etcd that this start serves, unless it comes from elsewhere.
    pub(crate) fn served_etcd(&self) -> Option<PathBuf> {
        let sha256 = self.served.checksums.get(ETCD_FILES[0])?;
        Some(self.kept.path(sha256))
    }

    /// What an agent fetches for a member with these programs. The new path is valid
    /// for [`PATH_LIFETIME`] from `now`. `base_url` is the URL of the API for agents,
    /// without a path. Programs need no key.
    ///
    /// # Errors
    ///
    /// When a program is missing.
    pub(crate) fn fetch(
        &self,
        programs: &Programs,
        base_url: &str,
        now: Instant,
    ) -> Result<Fetch, NotAtHand> {
        let files = self.files(programs)?;
        let executor = self.executor_of(programs);
        let base = format!(
            "{}{ARTIFACT_PATH}{}",
            self.key.remove_from(base_url).trim_end_matches('/'),
            self.new_path(files, now)
        );
        let mut fetch = Fetch::default();
        if let Some(ExecutorProgram { sha256, uri }) = executor {
            let uri = uri.unwrap_or_else(|| format!("{base}/{EXECUTOR_FILE}"));
            fetch.uris.push(fetch_program(EXECUTOR_FILE, uri));
            fetch.checks.push((EXECUTOR_FILE.to_owned(), sha256));
        }
        let etcd = programs.checksums.keys();
        let uris = etcd.map(|name| fetch_program(name, format!("{base}/{name}")));
        fetch.uris.extend(uris);
        if let Some(Archive { uri, sha256 }) = &programs.archive
            && let Some((archive, _)) = archive_names(uri)
        {
            fetch.uris.push(FetchUri {
                uri: uri.clone(),
                output_file: archive.clone(),
                executable: false,
                extract: true,
            });
            fetch.checks.push((archive, sha256.clone()));
        }
        Ok(fetch)
    }

    /// Why agents cannot fetch these programs, if they cannot.
    ///
    /// # Errors
    ///
    /// What is missing.
    pub(crate) fn look_for(&self, programs: &Programs) -> Result<(), NotAtHand> {
        self.files(programs).map(drop)
    }

    /// Records of earlier releases do not tell which executor it was.
    fn executor_of(&self, programs: &Programs) -> Option<ExecutorProgram> {
        let known = programs.executor.as_ref();
        known.or(self.served.executor.as_ref()).cloned()
    }

    /// What we have to serve for these programs, by its name in the sandbox.
    fn files(
        &self,
        programs: &Programs,
    ) -> Result<BTreeMap<String, Arc<Program>>, NotAtHand> {
        if programs.checksums.is_empty() && programs.archive.is_none() {
            // Records of earlier releases do not name the source.
            return Err(NotAtHand(format!(
                "the scheduler does not know from where {} was fetched. Restart the scheduler \
                 with the etcd.uri of that release",
                programs.directory
            )));
        }
        let mut files = BTreeMap::new();
        let executor = self.executor_of(programs).filter(|it| it.uri.is_none());
        if let Some(executor) = executor {
            let program =
                self.program(EXECUTOR_FILE, &executor.sha256, "scheduler.executor")?;
            files.insert(EXECUTOR_FILE.to_owned(), program);
        }
        for (name, sha256) in &programs.checksums {
            let program = self.program(name, sha256, "scheduler.etcd_dir")?;
            files.insert(name.clone(), program);
        }
        Ok(files)
    }

    fn program(
        &self,
        what: &str,
        sha256: &Sha256,
        option: &str,
    ) -> Result<Arc<Program>, NotAtHand> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(program) = open.get(sha256) {
            return Ok(Arc::clone(program));
        }
        let program = Program::kept(&self.kept, sha256).map_err(|why| {
            let directory = self.kept.directory().display();
            NotAtHand(format!(
                "no copy of {what} (SHA-256 {sha256}) in {directory}: {why}. Restart the \
                 scheduler with the {option} that contains it"
            ))
        })?;
        let program = Arc::new(program);
        open.insert(sha256.clone(), Arc::clone(&program));
        Ok(program)
    }

    /// Removes all copies but those of programs that are needed, and of those that
    /// this start serves.
    pub(crate) fn forget_all_but<'p>(
        &'p self,
        needed: impl Iterator<Item = &'p Programs>,
    ) {
        let added = self.added.lock().unwrap_or_else(PoisonError::into_inner);
        let needed: BTreeSet<Sha256> = needed
            .chain([&self.served])
            .flat_map(Programs::served)
            .cloned()
            .chain(added.iter().flat_map(Programs::served).cloned())
            .collect();
        self.open
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|sha256, _| needed.contains(sha256));
        match self.kept.remove_all_but(&needed) {
            Ok(removed) if removed.is_empty() => {}
            Ok(removed) => tracing::info!(?removed, "removed unused copies of binaries"),
            // The next one to be removed takes them along.
            Err(error) => {
                tracing::warn!(%error, "cannot remove unused copies of binaries")
            }
        }
    }

    /// A new valid path; those that have expired are forgotten.
    fn new_path(&self, files: BTreeMap<String, Arc<Program>>, now: Instant) -> String {
        // 122 random bits from the system's generator: more than anyone can try
        // in the quarter of an hour for which one is valid.
        let path = uuid::Uuid::new_v4().simple().to_string();
        let mut paths = self.paths.lock().unwrap_or_else(PoisonError::into_inner);
        paths.retain(|_, path| path.until > now);
        let until = now + PATH_LIFETIME;
        paths.insert(digest(&path), LaunchPath { until, files });
        path
    }

    /// The program for a path and a file name, if the path is valid at `now`. The file
    /// name never becomes part of a path on disk.
    pub(crate) fn find(
        &self,
        path: &str,
        file: &str,
        now: Instant,
    ) -> Option<Arc<Program>> {
        let paths = self.paths.lock().unwrap_or_else(PoisonError::into_inner);
        let path = paths.get(&digest(path)).filter(|path| path.until > now)?;
        path.files.get(file).cloned()
    }
}

/// What these sources hold, with the checksums that `take` gives for the name of a
/// program, its path, and the option that names that.
fn programs_of(
    executor: &ExecutorSource,
    etcd: &EtcdSource,
    take: &mut impl FnMut(&str, &Path, &'static str) -> Result<Sha256, ArtifactError>,
) -> Result<Programs, ArtifactError> {
    let executor = match executor {
        ExecutorSource::File(path) => ExecutorProgram {
            sha256: take("the executor", path, EXECUTOR_HINT)?,
            uri: None,
        },
        ExecutorSource::Uri { uri, sha256 } => ExecutorProgram {
            sha256: sha256.clone(),
            uri: Some(uri.clone()),
        },
    };
    Ok(Programs {
        executor: Some(executor),
        ..etcd_of(etcd, take)?
    })
}

/// The same without an executor.
fn etcd_of(
    etcd: &EtcdSource,
    take: &mut impl FnMut(&str, &Path, &'static str) -> Result<Sha256, ArtifactError>,
) -> Result<Programs, ArtifactError> {
    let mut checksums = BTreeMap::new();
    let (directory, archive) = match etcd {
        EtcdSource::Directory(directory) => {
            let optional = directory.join(OPTIONAL_ETCD_FILE);
            let optional = optional.exists().then_some(OPTIONAL_ETCD_FILE);
            for name in ETCD_FILES.into_iter().chain(optional) {
                let sha256 = take(name, &directory.join(name), ETCD_HINT)?;
                checksums.insert(name.to_owned(), sha256);
            }
            (".".to_owned(), None)
        }
        EtcdSource::Stored(programs) => {
            return Ok(Programs {
                executor: None,
                ..Programs::clone(programs)
            });
        }
        EtcdSource::Archive(archive) => {
            let names = archive_names(&archive.uri);
            let uri = etcd_config::hide_url_secrets(&archive.uri);
            let (_, directory) = names.ok_or(ArtifactError::NotAnArchive { uri })?;
            (directory, Some(archive.clone()))
        }
    };
    Ok(Programs {
        directory,
        checksums,
        archive,
        executor: None,
        version: None,
    })
}

fn fetch_program(name: &str, uri: String) -> FetchUri {
    FetchUri {
        uri,
        output_file: name.to_owned(),
        executable: true,
        extract: false,
    }
}

/// The archive's file name, and the directory that a release of etcd has
/// inside, which is the name without its endings.
fn archive_names(uri: &str) -> Option<(String, String)> {
    let without_query = uri.split(['?', '#']).next()?;
    let archive = without_query.rsplit('/').next()?;
    let directory = [".tar.gz", ".tgz", ".tar.xz", ".tar", ".zip"]
        .iter()
        .find_map(|ending| archive.strip_suffix(ending))?;
    (!directory.is_empty()).then(|| (archive.to_owned(), directory.to_owned()))
}

fn digest(text: &str) -> [u8; 32] {
    sha2::Sha256::digest(text.as_bytes()).into()
}

#[cfg(test)]
mod tests;
