//! `make bench`: the figures of `docs/reference/benchmarks.md`, measured on this machine, printed as a Markdown
//! table and [published](report). `make bench B=growth` measures one of the [`GROUPS`]; `B='rolling-update 2'` in so many rounds.
//! With `ETCD_BENCH_MB=100`, large databases have only that size, to try a change of this code. Nothing is published then.
//!
//! | figure | file |
//! |---|---|
//! | from the scheduler's start to three healthy voters | `birth.rs` |
//! | three bare etcd processes, to compare with | `bare_etcd.rs` |
//! | growth from one member to three, and by hand | `growth.rs` |
//! | replacement of a dead member and in place, and by hand | `replacement.rs` |
//! | the longest time without a write while members change | `gaps.rs`, `writer.rs` |
//! | an update that goes through three members, and by hand | `rolling_update.rs` |
//! | requests that fail meanwhile although they are tried again | `requests.rs` |
//! | a cluster that is looked after by hand, to compare with | `by_hand.rs` |
//! | where the time of a birth goes | `timeline.rs` |
//! | memory at rest, sizes of programs | `footprint.rs` |
//! | the DC/OS package and the command line | `package.rs` |
//! | what backups cost, and by hand | `backups.rs` |
//! | the fetch of an earlier sandbox's backups | `fetch.rs` |
//! | a restore, and by hand | `restore.rs` |
//! | a lost cluster and its backup, with the shipped limits and without | `recovery.rs`, `data.rs` |
//! | a migration, and by hand | `migration.rs` |
//! | the continuous backup, and a replay into etcd | `continuous.rs` |
//! | `usage` and `backup diff` of one million keys | `keys.rs` |
//! | what TLS costs, and the exchange of the authorities | `secure.rs` |
//! | the scheduler at rest, at its start and on a slow disk | `scheduler.rs` |
//! | its cost with many agents and members | `scale.rs`, `offers.rs` |
//! | many clients that poll the status | `readers.rs` |
//! | a clean stop with a standby | `handover.rs` |
//! | leaks of the scheduler in half an hour of routine work | `soak.rs` |
//! | speed of the simulation | `simulation.rs` |
//! | `make up` and `make test` in a fresh clone | `fresh_clone.rs` |
//! | seconds of CPU | `time_spent.rs`, `process_tree.rs` |

mod backups;
mod bare_etcd;
mod birth;
mod by_hand;
mod continuous;
mod data;
mod fetch;
mod footprint;
mod fresh_clone;
mod gaps;
mod growth;
mod handover;
mod keys;
mod measurement;
mod migration;
mod offers;
mod package;
mod pairs;
mod process_tree;
mod readers;
mod recovery;
mod replacement;
mod report;
mod requests;
mod restore;
mod rolling_update;
mod scale;
mod scheduler;
mod secure;
mod simulation;
mod soak;
mod time_spent;
mod timeline;
mod writer;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use etcd_tests::programs;

use crate::measurement::Measurement;
use crate::replacement::Way;

/// One build of our programs.
pub(crate) struct Build {
    /// As the table calls it.
    pub(crate) name: &'static str,
    /// Where scheduler and executor lie.
    pub(crate) directory: PathBuf,
    /// What its scheduler should need at rest: percent of a core, and how that is said.
    pub(crate) core: (f64, &'static str),
}

/// The groups that an error message lists.
const GROUPS: [&str; 23] = [
    "start",
    "handover",
    "memory",
    "scale",
    "readers",
    "scheduler",
    "sizes",
    "package",
    "growth",
    "replacement",
    "gaps",
    "rolling-update",
    "backups",
    "fetch",
    "restore",
    "migration",
    "recovery",
    "continuous",
    "keys",
    "tls",
    "soak",
    "simulation",
    "first-use",
];

/// The groups of `docs/reference/benchmarks.md`, which run if none is named.
const DOCUMENTED: [&str; 15] = [
    "start",
    "handover",
    "memory",
    "scale",
    "readers",
    "sizes",
    "replacement-small",
    "replacement-large",
    "rolling-update",
    "backups",
    "restore",
    "migration",
    "recovery",
    "continuous",
    "soak",
];

#[tokio::main]
async fn main() -> Result<()> {
    if let [_, mode, script] = &std::env::args().collect::<Vec<_>>()[..]
        && mode == process_tree::SUBREAPER_FLAG
    {
        return process_tree::run_as_subreaper(script);
    }
    // A second call in the same process only says that it was done.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let builds = builds()?;
    let alone = std::env::args().nth(1);
    let groups = match &alone {
        Some(group) => &[group.as_str()][..],
        None => &DOCUMENTED,
    };
    println!("| figure | measured | goal | |\n|---|---|---|---|");
    let mut missed = Vec::new();
    for group in groups {
        let (rows, measurements) = match Box::pin(sample(group, &builds)).await? {
            Some(all) => (all.iter().map(Measurement::row).collect(), all),
            None => (Box::pin(measure(group, &builds)).await?, Vec::new()),
        };
        rows.iter().for_each(|row| println!("{row}"));
        if DOCUMENTED.contains(group)
            && builds.iter().all(|build| build.name == "release")
            && data::size_override_mb().is_none()
        {
            report::publish(group, measurements)?;
        }
        missed.extend(
            rows.into_iter()
                .filter(|row| row.goal.as_ref().is_some_and(|goal| !goal.met))
                .map(|row| row.figure),
        );
    }
    println!("\n{}", machine()?);
    anyhow::ensure!(missed.is_empty(), "not met: {}", missed.join("; "));
    Ok(())
}

/// `None` for a group that keeps no samples.
async fn sample(group: &str, builds: &[Build]) -> Result<Option<Vec<Measurement>>> {
    let build = builds.last().context("there is no build")?;
    let measurements = match group {
        "start" => birth::rows(builds).await,
        "handover" => handover::rows(build).await,
        "memory" => footprint::memory_at_rest(build).await,
        "scale" => scale::rows(build).await,
        "readers" => readers::rows(build).await,
        "sizes" => footprint::sizes(build),
        "replacement" => replacement::rows().await,
        "replacement-small" => replacement::small(Way::DeadToSpare).await,
        "replacement-large" => replacement::large(Way::DeadToSpare).await,
        "in-place-small" => replacement::small(Way::InPlace).await,
        "in-place-large" => replacement::large(Way::InPlace).await,
        "rolling-update" => {
            Box::pin(rolling_update::rows(rounds(pairs::SHORT_OPERATION_RUNS)?)).await
        }
        "backups" => backups::rows(build).await,
        "fetch" => Box::pin(fetch::rows(build)).await,
        "recovery" => recovery::rows(build, rounds(pairs::LONG_OPERATION_RUNS)?).await,
        "restore" => restore::rows(build, rounds(pairs::SHORT_OPERATION_RUNS)?).await,
        "migration" => migration::rows(build).await,
        "continuous" => Box::pin(continuous::rows(build)).await,
        "soak" => Box::pin(soak::rows(build)).await,
        _ => return Ok(None),
    };
    measurements.map(Some)
}

async fn measure(group: &str, builds: &[Build]) -> Result<Vec<Row>> {
    match group {
        "scheduler" => of_each(builds, scheduler::rows).await,
        "package" => package::rows(builds).await,
        "growth" => growth::rows().await,
        "gaps" => Box::pin(gaps::rows()).await,
        "keys" => Box::pin(keys::rows()).await,
        "tls" => Box::pin(secure::rows()).await,
        "simulation" => simulation::rows().await,
        "first-use" => fresh_clone::rows().await,
        other => bail!(
            "{other} is not one of {}, replacement-small, replacement-large, in-place-small, \
             in-place-large",
            GROUPS.join(", ")
        ),
    }
}

async fn of_each(
    builds: &[Build],
    measure: impl AsyncFn(&Build) -> Result<Vec<Row>>,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for build in builds {
        rows.extend(measure(build).await?);
    }
    Ok(rows)
}

/// How many rounds are asked for, of what is measured alone.
fn rounds(default: usize) -> Result<usize> {
    let Some(given) = std::env::args().nth(2) else {
        return Ok(default);
    };
    let rounds = given.parse().ok().filter(|rounds| *rounds > 0);
    rounds.with_context(|| format!("{given:?} is no number of rounds"))
}

/// The binaries beside this one.
fn builds() -> Result<Vec<Build>> {
    let directory = programs::own_directory()?;
    let name = if directory.ends_with("release") {
        "release"
    } else {
        "dev"
    };
    Ok(vec![Build {
        name,
        directory,
        core: (0.2, "at most 0.2 %"),
    }])
}

fn machine() -> Result<String> {
    let cores = std::thread::available_parallelism()?;
    let loads = std::fs::read_to_string("/proc/loadavg")?;
    let load = loads.split(' ').nth(1).unwrap_or("unknown");
    Ok(format!(
        "{cores} cores; load over the last five minutes, this run included: {load}."
    ))
}

/// A line of the table.
pub(crate) struct Row {
    pub(crate) figure: String,
    pub(crate) measured: String,
    pub(crate) goal: Option<Goal>,
}

/// What a figure should be, and whether it is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goal {
    pub(crate) text: &'static str,
    pub(crate) met: bool,
}

impl Goal {
    /// For a figure where lower is better. Timings are noisy, hence the margin. `published` is from the benchmarks
    /// page of this or an earlier release: it follows neither a regression nor a faster machine.
    pub(crate) fn near(published: f64, measured: f64) -> Self {
        Goal {
            text: "at most 1.5 times the reference figure",
            met: measured <= 1.5 * published,
        }
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (goal, verdict) = match &self.goal {
            Some(goal) if goal.met => (goal.text, "met"),
            Some(goal) => (goal.text, "**not met**"),
            None => ("", ""),
        };
        let (figure, measured) = (&self.figure, &self.measured);
        write!(f, "| {figure} | {measured} | {goal} | {verdict} |")
    }
}

/// The middle of the times; of an even number, the mean of the middle two.
pub(crate) fn median(times: impl IntoIterator<Item = Duration>) -> Duration {
    let mut times: Vec<Duration> = times.into_iter().collect();
    times.sort();
    match times.len() {
        0 => Duration::ZERO,
        n if n % 2 == 1 => times[n / 2],
        n => (times[n / 2 - 1] + times[n / 2]) / 2,
    }
}

/// The median of times, and the range that they are in.
pub(crate) fn shown(times: &[Duration]) -> String {
    let median = median(times.iter().copied());
    let least = times.iter().min().copied().unwrap_or_default();
    let most = times.iter().max().copied().unwrap_or_default();
    format!(
        "{:.2} s (median of {}; {:.2} to {:.2})",
        median.as_secs_f64(),
        times.len(),
        least.as_secs_f64(),
        most.as_secs_f64()
    )
}
