//! What the two commands of the README take in a fresh clone of the last commit, and of the previous release.
//! Crates, Go's modules and Debian's packages stay as the machine has them; all else is fetched and built from scratch.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use etcd_tests::previous_release;
use tempfile::TempDir;
use tokio::process::Command;

use crate::spent::{Spent, Stopwatch};
use crate::{Goal, Row};

/// As long as CI may take.
const LIMIT: Duration = Duration::from_secs(90 * 60);

/// It needs the ports of `make up`, so no other may run.
pub(crate) async fn rows() -> Result<Vec<Row>> {
    let before = FreshClone::new(previous_release::COMMIT)
        .await?
        .first_use()
        .await?;
    let clone = FreshClone::new("HEAD").await?;
    let now = clone.first_use().await?;
    let built = clone.make(&["test"]).await?;
    let ratio = now.cpu.div_duration_f64(before.cpu);
    Ok(vec![
        Row {
            figure: "`make up` and `make test`".to_owned(),
            measured: format!(
                "{now}; previous release {before}: {ratio:.2} times the CPU"
            ),
            goal: Some(Goal {
                text: "at most 1.05 times",
                met: ratio <= 1.05,
            }),
        },
        Row {
            figure: "`make test`, built".to_owned(),
            measured: built.to_string(),
            goal: Some(Goal {
                text: "under 5 minutes",
                met: built.time < Duration::from_secs(5 * 60),
            }),
        },
    ])
}

/// Removed when it is dropped.
struct FreshClone(TempDir);

impl FreshClone {
    async fn new(commit: &str) -> Result<Self> {
        let clone = FreshClone(tempfile::tempdir()?);
        let mut git = Command::new("git");
        git.args(["clone", concat!(env!("CARGO_MANIFEST_DIR"), "/..")]);
        run(git.arg(clone.project())).await?;
        let mut checkout = Command::new("git");
        checkout.args(["checkout", "--quiet", commit]);
        run(checkout.current_dir(clone.project())).await?;
        Ok(clone)
    }

    fn project(&self) -> PathBuf {
        self.0.path().join("project")
    }

    async fn make(&self, words: &[&str]) -> Result<Spent> {
        let mut make = Command::new("make");
        make.args(words)
            .current_dir(self.project())
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("MAKEFLAGS")
            .env("ETCD_LOCAL_CACHE", self.0.path().join("cache"))
            .env("GOCACHE", self.0.path().join("go"));
        let stopwatch = Stopwatch::start()?;
        run(&mut make).await?;
        stopwatch.spent()
    }

    async fn first_use(&self) -> Result<Spent> {
        let up = self.make(&["up"]).await;
        let down = self.make(&["down", "CLEAN=1"]).await;
        let (up, _) = (up?, down?);
        Ok(up + self.make(&["test"]).await?)
    }
}

/// What it says goes to standard error, since the figures go to standard output.
async fn run(command: &mut Command) -> Result<()> {
    let command = command.stdin(Stdio::null()).stdout(std::io::stderr());
    let ended = tokio::time::timeout(LIMIT, command.kill_on_drop(true).status()).await;
    let ended = ended.with_context(|| format!("{command:?} takes too long"))??;
    ensure!(ended.success(), "{command:?} ended with {ended}");
    Ok(())
}
