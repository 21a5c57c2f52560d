//! `dcos-etcd` and the `dcos` client, as an operator types them.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::process::{Child, Command};

use crate::programs;

/// For one command. It is longer than any bound that a test gives to a command itself.
const PATIENCE: Duration = Duration::from_secs(330);

/// The command line, at work for one scheduler or cluster.
pub struct CommandLine {
    program: PathBuf,
    variables: Vec<(&'static str, String)>,
}

/// How a command ended.
#[derive(Debug)]
pub struct Ended {
    /// The exit code.
    pub code: i32,
    /// The standard output.
    pub out: String,
    /// The error output.
    pub error: String,
}

impl CommandLine {
    /// For the scheduler whose API is there.
    pub(crate) fn new(url: &str, token: &str) -> Result<Self> {
        let variables = [("ETCDFW_URL", url), ("ETCDFW_TOKEN", token)];
        Ok(CommandLine {
            program: programs::own_program("dcos-etcd")?,
            variables: variables
                .map(|(name, value)| (name, value.to_owned()))
                .into(),
        })
    }

    /// Uses the CLI in this directory, since ours sends no changes to the scheduler of an earlier release.
    #[must_use]
    pub fn of_release(mut self, binaries: &Path) -> Self {
        self.program = binaries.join("dcos-etcd");
        self
    }

    /// The `dcos` client of DC/OS with a home of its own.
    pub fn dcos(url: &str, token: &str, home: &Path) -> Result<Self> {
        let cache = etcd_local::cache_directory()?;
        let program = etcd_local::setup::python::dcos_client(&cache, &|step| {
            eprintln!("{step}");
        })?;
        let variables = [
            ("DCOS_URL", url.to_owned()),
            ("DCOS_ACS_TOKEN", token.to_owned()),
            ("HOME", home.display().to_string()),
            ("PATH", std::env::var("PATH")?),
            ("LANG", "C.UTF-8".to_owned()),
            // Its libraries are older than this Python.
            ("PYTHONWARNINGS", "ignore".to_owned()),
        ];
        Ok(CommandLine {
            program,
            variables: variables.into(),
        })
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(words.split_whitespace())
            .env_clear()
            .envs(self.variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    /// Runs a command to its end.
    pub async fn run(&self, words: &str) -> Result<Ended> {
        let running = self.command(words).output();
        let Ok(output) = tokio::time::timeout(PATIENCE, running).await else {
            bail!("{words} did not end within {PATIENCE:?}");
        };
        ended(output.with_context(|| words.to_owned())?)
    }

    /// Runs a command that has to succeed, for its output.
    pub async fn succeed(&self, words: &str) -> Result<String> {
        let ended = self.run(words).await?;
        if ended.code != 0 {
            bail!("{words}: {ended:?}");
        }
        Ok(ended.out)
    }

    /// Starts a command that goes on until it is ended.
    pub fn start(&self, words: &str) -> Result<Child> {
        Ok(self.command(words).spawn()?)
    }
}

/// Ends a command that goes on, and gives what it wrote.
pub async fn end(mut child: Child) -> Result<String> {
    child.start_kill()?;
    let output = child.wait_with_output().await?;
    Ok(String::from_utf8(output.stdout)?)
}

fn ended(output: Output) -> Result<Ended> {
    Ok(Ended {
        code: output.status.code().context("ended by a signal")?,
        out: String::from_utf8(output.stdout)?,
        error: String::from_utf8(output.stderr)?,
    })
}
