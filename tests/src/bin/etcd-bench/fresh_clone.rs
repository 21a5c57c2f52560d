//! What the two commands of the README take in a fresh clone of the last commit. Crates, Go's modules
//! and Debian's packages stay as the machine has them; all else is fetched and built anew.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::process::Command;

use crate::spent::{Spent, Stopwatch};
use crate::{Goal, Row};

/// As long as CI may take.
const LIMIT: Duration = Duration::from_secs(90 * 60);

/// It needs the ports of `make up`, so no other may run.
pub(crate) async fn make_up() -> Result<Vec<Row>> {
    let clone = FreshClone::new().await?;
    let measured = async {
        let first = clone.make(&["up"]).await?;
        clone.change_one_line()?;
        anyhow::Ok((first, clone.make(&["up"]).await?))
    };
    let measured = measured.await;
    let ended = clone.make(&["down", "CLEAN=1"]).await;
    let ((first, again), _) = (measured?, ended?);
    let is_quick = first.time.as_secs() < 150 && first.cpu.as_secs() < 280;
    Ok(vec![
        row("`make up`", first, "150 s, 280 s of CPU", is_quick),
        row(
            "`make up` after a change of one line of the scheduler",
            again,
            "10 s",
            again.time.as_secs() < 10,
        ),
    ])
}

pub(crate) async fn make_test() -> Result<Vec<Row>> {
    let clone = FreshClone::new().await?;
    let building = clone.make(&["build-tests"]).await?;
    let built = clone.make(&["test"]).await?;
    let minutes = |spent: Spent| spent.time.as_secs() / 60;
    let all = building + built;
    Ok(vec![
        row("`make test`", all, "20 minutes", minutes(all) < 20),
        row(
            "`make test`, built",
            built,
            "12 minutes",
            minutes(built) < 12,
        ),
    ])
}

fn row(figure: &str, spent: Spent, text: &'static str, met: bool) -> Row {
    Row {
        figure: figure.to_owned(),
        measured: spent.to_string(),
        goal: Some(Goal { text, met }),
    }
}

/// Removed when it is dropped.
struct FreshClone(TempDir);

impl FreshClone {
    async fn new() -> Result<Self> {
        let clone = FreshClone(tempfile::tempdir()?);
        let mut git = Command::new("git");
        git.args(["clone", concat!(env!("CARGO_MANIFEST_DIR"), "/..")]);
        run(git.arg(clone.project())).await?;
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

    fn change_one_line(&self) -> Result<()> {
        const BEFORE: &str = "the pod is ready";
        let file = self.project().join("scheduler/src/cycle/event_loop.rs");
        let text = fs::read_to_string(&file)?;
        ensure!(text.contains(BEFORE), "{BEFORE:?} is not in {file:?}");
        Ok(fs::write(file, text.replace(BEFORE, "the pod is done"))?)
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
