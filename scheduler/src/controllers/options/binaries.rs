//! Where the options say that agents get the executor and etcd.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_admin::program;
use etcd_config::{OptionRow, Options, Refusal, find_option};
use etcd_launch::Sha256;
use etcd_planner::model::programs::{Archive, EtcdVersion, Programs};
use tracing::warn;

use crate::adapters::artifacts::{
    Artifacts, ETCD_FILES, EXECUTOR_FILE, EtcdSource, ExecutorSource,
};
use crate::adapters::secrets::Unusable;
use crate::options_gate::etcd::{NO_RESTORE_TOOL, lacks_restore_tool};
use crate::options_gate::{Binaries, Configuration, Proposal};

/// In the place of an option's value.
const NOT_SET: &str = "not set";

/// Where agents fetch the executor and etcd.
///
/// # Errors
///
/// When an option is missing, or holds no checksum.
pub(crate) fn sources(
    options: &Options,
) -> Result<(ExecutorSource, EtcdSource), Unusable> {
    let scheduler = &options.scheduler;
    let executor = match (&scheduler.executor_uri, &scheduler.executor_sha256) {
        (Some(uri), Some(sha256)) => ExecutorSource::Uri {
            uri: uri.clone(),
            sha256: checksum("scheduler.executor_sha256", sha256)?,
        },
        _ => ExecutorSource::File(executor_beside_us(options)?),
    };
    let etcd = match (&scheduler.etcd_dir, &options.etcd.uri, &options.etcd.sha256) {
        (Some(directory), _, _) => EtcdSource::Directory(directory.clone()),
        (None, Some(uri), Some(sha256)) => EtcdSource::Archive(Archive {
            uri: uri.clone(),
            sha256: checksum("etcd.sha256", sha256)?,
        }),
        _ => {
            let why = "agents fetch etcd from it";
            return Err(Unusable::new("scheduler.etcd_dir", NOT_SET, why));
        }
    };
    Ok((executor, etcd))
}

fn checksum(option: &'static str, text: &str) -> Result<Sha256, Unusable> {
    let sum = text.parse();
    sum.map_err(|_| Unusable::new(option, text, "it has not 64 hexadecimal digits"))
}

/// Without an option, the executor is where a package or `cargo build` puts
/// it: beside the scheduler.
fn executor_beside_us(options: &Options) -> Result<PathBuf, Unusable> {
    if let Some(executor) = &options.scheduler.executor {
        return Ok(executor.clone());
    }
    let own = std::env::current_exe().ok();
    let beside = own.and_then(|own| Some(own.parent()?.join(EXECUTOR_FILE)));
    let why = "agents fetch the executor from the scheduler";
    beside.ok_or_else(|| Unusable::new("scheduler.executor", NOT_SET, why))
}

/// The binaries that this scheduler serves. Runs its own copy of etcd to learn the version.
pub(crate) async fn served(options: &Options, artifacts: &Artifacts) -> Binaries {
    ask_for_version(artifacts.served().clone(), artifacts.served_etcd(), options).await
}

/// The binaries that a start with these options would serve. Runs the etcd in `scheduler.etcd_dir` to learn the version.
pub(crate) async fn at_source(options: &Options, programs: Programs) -> Binaries {
    let directory = options.scheduler.etcd_dir.as_ref();
    let etcd = directory.map(|directory| directory.join(ETCD_FILES[0]));
    ask_for_version(programs, etcd, options).await
}

/// The binaries that a request names. Unless this is a dry run, the scheduler keeps a copy of another etcd.
pub(crate) async fn requested(
    current: &Configuration,
    proposal: &Proposal,
    artifacts: &Arc<Artifacts>,
    dry_run: bool,
) -> Binaries {
    let unchanged = Binaries::from(current.programs.clone());
    let mut changes = proposal.changes(Some(current)).into_iter();
    let Some(change) = changes.rfind(|change| {
        find_option(change.option).is_some_and(OptionRow::is_etcd_source)
    }) else {
        return unchanged;
    };
    match read_etcd(&proposal.options, artifacts, dry_run).await {
        Ok(etcd) => {
            let executor = current.programs.executor.clone();
            at_source(&proposal.options, Programs { executor, ..etcd }).await
        }
        Err(reason) => {
            let unreadable = Some(Refusal {
                option: change.option,
                from: None,
                to: change.to,
                reason,
            });
            Binaries {
                unreadable,
                ..unchanged
            }
        }
    }
}

async fn read_etcd(
    options: &Options,
    artifacts: &Arc<Artifacts>,
    dry_run: bool,
) -> Result<Programs, String> {
    let (_, source) = sources(options).map_err(|unusable| unusable.why)?;
    let artifacts = Arc::clone(artifacts);
    let added =
        tokio::task::spawn_blocking(move || artifacts.add_etcd(&source, dry_run)).await;
    added
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

async fn ask_for_version(
    programs: Programs,
    etcd: Option<PathBuf>,
    options: &Options,
) -> Binaries {
    let answer = match etcd {
        Some(etcd) => match program::version_of(&etcd).await {
            Ok(Some(version)) => Some(Ok(version)),
            Ok(None) => Some(Err("it names no version".to_owned())),
            Err(why) => Some(Err(why)),
        },
        None => None,
    };
    with_version(programs, answer, options.etcd.version.as_deref())
}

/// The `answer` of the binary counts more than the version that the options have `named`.
fn with_version(
    programs: Programs,
    answer: Option<Result<EtcdVersion, String>>,
    named: Option<&str>,
) -> Binaries {
    let named = named.and_then(EtcdVersion::parse);
    let mut binaries = Binaries::from(programs);
    binaries.programs.version = match answer {
        Some(Ok(found)) => {
            if let Some(named) = named
                && named != found
            {
                binaries.version_mismatch = Some(format!(
                    "scheduler.etcd_dir contains etcd {found}, not {named}. Change \
                     scheduler.etcd_dir, or leave etcd.version empty"
                ));
            }
            Some(found)
        }
        // The agents may run a binary that this machine cannot run.
        Some(Err(why)) => {
            warn!(why, "cannot find out the version of the etcd binary");
            named
        }
        None => named,
    };
    if lacks_restore_tool(&binaries.programs) {
        warn!("no backup can be restored: {NO_RESTORE_TOOL}");
    }
    binaries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn the_program_itself_knows_best() {
        #[track_caller]
        fn check(
            asked: Option<Result<&str, &str>>,
            named: Option<&str>,
            expected: (Option<&str>, bool),
        ) {
            let asked = asked.map(|asked| {
                let version = asked.map(|text| EtcdVersion::parse(text).unwrap());
                version.map_err(str::to_owned)
            });
            let served = with_version(samples::target().program, asked, named);
            let version = served.programs.version.map(|it| it.to_string());
            let found = (version.as_deref(), served.version_mismatch.is_some());
            assert_eq!(found, expected);
        }
        check(Some(Ok("3.5.30")), None, (Some("3.5.30"), false));
        check(Some(Ok("3.5.30")), Some("3.5.30"), (Some("3.5.30"), false));
        check(Some(Ok("3.5.30")), Some("3.5.16"), (Some("3.5.30"), true));
        check(
            Some(Err("no libc")),
            Some("3.5.16"),
            (Some("3.5.16"), false),
        );
        check(Some(Err("no libc")), None, (None, false));
        check(None, Some("3.5.16"), (Some("3.5.16"), false));
    }
}
