//! Resolves the options to the executor and etcd binaries that agents download.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_admin::binary;
use etcd_config::{Change, OptionRow, Options, Refusal, Value, find_option};
use etcd_launch::Sha256;
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{EtcdVersion, Programs};
use tracing::warn;

use super::etcd_releases::{self, EtcdHistory, Release, Selection};
use crate::adapters::artifacts::{
    ArtifactError, Artifacts, ETCD_FILES, EXECUTOR_FILE, EtcdSource, ExecutorSource,
    KeptPrograms,
};
use crate::adapters::marathon::PackageEtcd;
use crate::adapters::secrets::Unusable;
use crate::options_gate::etcd::{NO_RESTORE_TOOL_MESSAGE, lacks_restore_tool};
use crate::options_gate::{Binaries, Configuration, Proposal};

/// The text that an error message shows as the value of an option that is not set.
pub(super) const NOT_SET: &str = "not set";

/// Why the executor or etcd binaries that the options name cannot be used, so that the scheduler
/// cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BinaryError {
    #[error(transparent)]
    Unusable(#[from] Unusable),
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
}

fn executor_source(options: &Options) -> Result<ExecutorSource, Unusable> {
    let scheduler = &options.scheduler;
    Ok(
        match (&scheduler.executor_uri, &scheduler.executor_sha256) {
            (Some(uri), Some(sha256)) => ExecutorSource::Uri {
                uri: uri.clone(),
                sha256: parse_checksum("scheduler.executor_sha256", sha256)?,
            },
            _ => ExecutorSource::File(executor_path(options)?),
        },
    )
}

pub(super) fn parse_checksum(
    option: &'static str,
    text: &str,
) -> Result<Sha256, Unusable> {
    let sum = text.parse();
    sum.map_err(|_| Unusable::new(option, text, "it has not 64 hexadecimal digits"))
}

/// Returns the path of the executor binary. Unless `scheduler.executor` is set, that is in the
/// scheduler's own directory, where a package or `cargo build` puts it.
fn executor_path(options: &Options) -> Result<PathBuf, Unusable> {
    if let Some(executor) = &options.scheduler.executor {
        return Ok(executor.clone());
    }
    let scheduler_path = std::env::current_exe().ok();
    let sibling_path =
        scheduler_path.and_then(|path| Some(path.parent()?.join(EXECUTOR_FILE)));
    let why = "agents fetch the executor from the scheduler";
    sibling_path.ok_or_else(|| Unusable::new("scheduler.executor", NOT_SET, why))
}

/// Copies the binaries that this scheduler process serves to agents. Runs the copy of etcd to find
/// out its version.
pub(crate) async fn open(
    options: &Options,
    package_etcds: &[PackageEtcd],
    history: &EtcdHistory,
) -> Result<(Artifacts, Binaries), BinaryError> {
    let executor = executor_source(options)?;
    let selection = etcd_releases::select(options, package_etcds, history).await?;
    let artifacts = Artifacts::open(
        &executor,
        &selection.release.source,
        &options.scheduler.state_dir,
    )?;
    let steps = artifacts.add_etcds(&sources(&selection.steps), false)?;
    let etcd = local_etcd_binary(&selection).and(artifacts.served_etcd());
    let binaries =
        build_binaries(selection, artifacts.served().clone(), steps, etcd).await;
    Ok((artifacts, binaries))
}

/// Describes the binaries that a scheduler started with these options would serve, without copying
/// them. Runs the etcd in `scheduler.etcd_dir` to find out its version.
pub(crate) async fn preview_binaries(
    options: &Options,
    package_etcds: &[PackageEtcd],
    history: &EtcdHistory,
) -> Result<Binaries, BinaryError> {
    let executor = executor_source(options)?;
    let mut selection = etcd_releases::select(options, package_etcds, history).await?;
    selection.refusal = selection
        .refusal
        .or_else(|| missing_copy_refusal(options, &selection.release));
    let programs = Artifacts::preview(&executor, &selection.release.source)?;
    let steps = Artifacts::preview_etcds(&sources(&selection.steps))?;
    let etcd = local_etcd_binary(&selection);
    Ok(build_binaries(selection, programs, steps, etcd).await)
}

/// Returns the binaries for the options that an API request proposes. If the request selects
/// another etcd and is not a dry run, the scheduler keeps a copy of each etcd release that the
/// update needs.
pub(crate) async fn for_proposal(
    current: &Configuration,
    proposal: &Proposal,
    (package_etcds, state): (&[PackageEtcd], &PersistedState),
    artifacts: &Arc<Artifacts>,
    dry_run: bool,
) -> Binaries {
    let chooses_etcd = |change: &Change| {
        find_option(change.option).is_some_and(OptionRow::is_etcd_source)
            || change.option == "etcd.enable_v2" && !state.has_begun()
    };
    let Some(change) = proposal
        .changes(Some(current))
        .into_iter()
        .rfind(chooses_etcd)
    else {
        return Binaries::unchanged(current);
    };
    let history = EtcdHistory::new(Some(current.clone()), state);
    match read_etcds(
        &proposal.options,
        package_etcds,
        &history,
        artifacts,
        dry_run,
    )
    .await
    {
        Ok(mut binaries) => {
            binaries
                .programs
                .executor
                .clone_from(&current.final_binaries.executor);
            binaries
        }
        Err(reason) => {
            let unreadable = Some(Refusal {
                option: change.option,
                from: None,
                to: change.to,
                reason,
            });
            Binaries {
                unavailable_refusal: unreadable,
                ..Binaries::unchanged(current)
            }
        }
    }
}

async fn read_etcds(
    options: &Options,
    package_etcds: &[PackageEtcd],
    history: &EtcdHistory,
    artifacts: &Arc<Artifacts>,
    dry_run: bool,
) -> Result<Binaries, String> {
    let selection = etcd_releases::select(options, package_etcds, history)
        .await
        .map_err(|unusable| unusable.why)?;
    let mut all_sources = sources(&selection.steps);
    all_sources.push(selection.release.source.clone());
    let artifacts = Arc::clone(artifacts);
    let added =
        tokio::task::spawn_blocking(move || artifacts.add_etcds(&all_sources, dry_run))
            .await;
    let mut steps = added
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())?;
    let programs = steps.pop().ok_or("no etcd was read")?;
    let etcd = local_etcd_binary(&selection);
    Ok(build_binaries(selection, programs, steps, etcd).await)
}

fn sources(releases: &[Release]) -> Vec<EtcdSource> {
    releases
        .iter()
        .map(|release| release.source.clone())
        .collect()
}

/// Refuses a release that only the stored state names, if this host has no copies of its binaries.
///
/// The package or `scheduler.etcd_dir` need not contain the etcd that the members run, as long as
/// the scheduler has kept copies of it. A standby may never have made those copies.
fn missing_copy_refusal(options: &Options, release: &Release) -> Option<Refusal> {
    let EtcdSource::Stored(programs) = &release.source else {
        return None;
    };
    if programs
        .checksums
        .values()
        .all(|sha256| KeptPrograms::exists(&options.scheduler.state_dir, sha256))
    {
        return None;
    }
    Some(Refusal {
        option: "etcd.version",
        from: None,
        to: Value::Text(release.version?.to_string()),
        reason: "the members run this etcd, and this host does not have it. Add it to scheduler.etcd_dir".to_owned(),
    })
}

fn local_etcd_binary(selection: &Selection) -> Option<PathBuf> {
    match &selection.release.source {
        EtcdSource::Directory(directory) => Some(directory.join(ETCD_FILES[0])),
        EtcdSource::Archive(_) | EtcdSource::Stored(_) => None,
    }
}

/// Combines the `selection` with the checksums of its final release (`programs`) and of its
/// intermediate upgrade `steps`. If the path `etcd` is given, runs that binary to find out its
/// version.
async fn build_binaries(
    selection: Selection,
    programs: Programs,
    mut steps: Vec<Programs>,
    etcd: Option<PathBuf>,
) -> Binaries {
    let reported = match etcd {
        Some(etcd) => match binary::version_of(&etcd).await {
            Ok(Some(version)) => Some(Ok(version)),
            Ok(None) => Some(Err("it names no version".to_owned())),
            Err(why) => Some(Err(why)),
        },
        None => None,
    };
    for (step, release) in steps.iter_mut().zip(&selection.steps) {
        step.version = release.version;
    }
    Binaries {
        etcd_steps: steps,
        etcd_choice: selection.choice,
        unavailable_refusal: selection.refusal,
        ..with_version(programs, reported, selection.release.version)
    }
}

/// Sets the etcd version of `programs`. The version that the binary has `reported` takes
/// precedence over the version from the options (`configured`), and a mismatch is recorded.
fn with_version(
    programs: Programs,
    reported: Option<Result<EtcdVersion, String>>,
    configured: Option<EtcdVersion>,
) -> Binaries {
    let mut binaries = Binaries::from(programs);
    binaries.programs.version = match reported {
        Some(Ok(found)) => {
            if let Some(configured) = configured
                && configured != found
            {
                binaries.version_mismatch = Some(format!(
                    "scheduler.etcd_dir contains etcd {found}, not {configured}. Change \
                     scheduler.etcd_dir, or leave etcd.version empty"
                ));
            }
            Some(found)
        }
        // This is only a warning, because the agents may be able to run a binary that this machine
        // cannot run.
        Some(Err(why)) => {
            warn!(why, "cannot find out the version of the etcd binary");
            configured
        }
        None => configured,
    };
    if lacks_restore_tool(&binaries.programs) {
        warn!("no backup can be restored: {NO_RESTORE_TOOL_MESSAGE}");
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
            reported: Option<Result<&str, &str>>,
            configured: Option<&str>,
            expected: (Option<&str>, bool),
        ) {
            let reported = reported.map(|reported| {
                let version = reported.map(|text| EtcdVersion::parse(text).unwrap());
                version.map_err(str::to_owned)
            });
            let served = with_version(
                samples::target().program,
                reported,
                configured.and_then(EtcdVersion::parse),
            );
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
