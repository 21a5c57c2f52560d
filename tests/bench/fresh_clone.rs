//! Measures the README's two commands, `make up` and `make test`, in fresh clones of the last
//! commit and of the previous release. Crates, Go modules and Debian packages are reused from the
//! machine; everything else is fetched and built from scratch.
//!
//! The two clones build and test concurrently, so that a change in the machine's speed affects both
//! alike.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use etcd_tests::previous_release;
use tempfile::TempDir;
use tokio::process::Command;

use crate::{Goal, Row, process_tree};

/// Runs the benchmark. It uses the ports of `make up`, so no other `make up` cluster may be
/// running.
pub(crate) async fn rows() -> Result<Vec<Row>> {
    const UP_AND_DOWN: &str = "make up; status=$?; make down CLEAN=1 && exit $status";
    let previous = FreshClone::new(previous_release::COMMIT).await?;
    let current = FreshClone::new("HEAD").await?;
    // Use `join!` and not `try_join!`: if the script fails in one clone, it must still finish in
    // the other clone before that directory is removed.
    let run_in_both = async |script| {
        let (previous_cpu, current_cpu) =
            tokio::join!(previous.cpu_time_of(script), current.cpu_time_of(script));
        anyhow::Ok((previous_cpu?, current_cpu?))
    };
    let build = run_in_both("make build").await?;
    // The clones run `make up` one after the other, because both need the same ports.
    let up = (
        previous.cpu_time_of(UP_AND_DOWN).await?,
        current.cpu_time_of(UP_AND_DOWN).await?,
    );
    let test = run_in_both("make test").await?;
    let previous_cpu = (build.0 + up.0 + test.0).as_secs_f64();
    let current_cpu = (build.1 + up.1 + test.1).as_secs_f64();

    let started = Instant::now();
    let cpu = current.cpu_time_of("make test").await?.as_secs_f64();
    let time = started.elapsed();
    Ok(vec![
        Row {
            figure: "`make up` and `make test`".to_owned(),
            measured: format!(
                "{current_cpu:.0} s of CPU; previous release {previous_cpu:.0} s: {:.2} times",
                current_cpu / previous_cpu
            ),
            goal: Some(Goal {
                text: "no more than the previous release",
                met: current_cpu <= previous_cpu,
            }),
        },
        Row {
            figure: "`make test`, built".to_owned(),
            measured: format!("{:.0} s, {cpu:.0} s of CPU", time.as_secs_f64()),
            goal: Some(Goal {
                text: "under 5 minutes",
                met: time < Duration::from_secs(5 * 60),
            }),
        },
    ])
}

/// A temporary clone of the repository at one commit, which is removed on drop.
struct FreshClone {
    directory: TempDir,
    commit: &'static str,
}

impl FreshClone {
    async fn new(commit: &'static str) -> Result<Self> {
        let clone = FreshClone {
            directory: tempfile::tempdir()?,
            commit,
        };
        let mut git = Command::new("git");
        git.args(["clone", concat!(env!("CARGO_MANIFEST_DIR"), "/..")]);
        run(git.arg(clone.project())).await?;
        let mut checkout = Command::new("git");
        checkout.args(["checkout", "--quiet", commit]);
        run(checkout.current_dir(clone.project())).await?;
        Ok(clone)
    }

    fn project(&self) -> PathBuf {
        self.directory.path().join("project")
    }

    async fn cpu_time_of(&self, script: &str) -> Result<Duration> {
        let mut command = process_tree::command(script)?;
        command
            .current_dir(self.project())
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("CARGO_INCREMENTAL")
            .env_remove("MAKEFLAGS")
            .env("ETCD_LOCAL_CACHE", self.directory.path().join("cache"))
            .env("GOCACHE", self.directory.path().join("go"));
        let cpu = process_tree::cpu_time_of(&mut command).await?;
        eprintln!("{}: {} s of CPU for `{script}`", self.commit, cpu.as_secs());
        Ok(cpu)
    }
}

/// Runs a command and fails if it fails. Its stdout is redirected to stderr, because stdout is
/// reserved for the benchmark results.
async fn run(command: &mut Command) -> Result<()> {
    let command = command.stdin(Stdio::null()).stdout(std::io::stderr());
    let status = command.status().await?;
    ensure!(status.success(), "{command:?} ended with {status}");
    Ok(())
}
