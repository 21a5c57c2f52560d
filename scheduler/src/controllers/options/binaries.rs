//! Where the options say that agents get the executor and etcd.

use std::path::PathBuf;
use std::sync::Arc;

use etcd_config::{OptionRow, Options, Refusal, find_option};
use etcd_launch::Sha256;
use etcd_planner::PersistedState;
use etcd_planner::model::programs::{Archive, Programs};

use super::etcd_choice::{self, Served};
use super::options_in_use::{NotProposed, Proposal};
use crate::adapters::artifacts::{Artifacts, EXECUTOR_FILE, EtcdSource, ExecutorSource};
use crate::adapters::secrets::Unusable;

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

/// Gives a proposal the etcd that its options name, after the checks of a start.
pub(crate) async fn change_etcd(
    proposal: &mut Proposal,
    artifacts: &Arc<Artifacts>,
    state: &PersistedState,
    dry_run: bool,
) -> Result<(), NotProposed> {
    let mut changes = proposal.changes.iter();
    let Some(change) =
        changes.rfind(|it| find_option(it.option).is_some_and(OptionRow::is_etcd_source))
    else {
        return Ok(());
    };
    let refused = |reason: String| {
        NotProposed::Refused(vec![Refusal {
            option: change.option,
            from: None,
            to: change.to.clone(),
            reason,
        }])
    };
    let options = proposal.options()?;
    let (_, source) = sources(&options).map_err(|it| refused(it.why))?;
    let artifacts = Arc::clone(artifacts);
    let added =
        tokio::task::spawn_blocking(move || artifacts.add_etcd(&source, dry_run)).await;
    let etcd = added
        .map_err(|why| refused(why.to_string()))?
        .map_err(|why| refused(why.to_string()))?;
    let present = &mut proposal.wanted.target.program;
    let served = Served::preview(
        &options,
        Programs {
            executor: present.executor.clone(),
            ..etcd
        },
    )
    .await;
    let refusals = etcd_choice::judge(&served, present, state, &options);
    if !refusals.is_empty() {
        return Err(NotProposed::Refused(refusals));
    }
    *present = served.programs;
    Ok(())
}
