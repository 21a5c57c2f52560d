//! `etcd-local up`, `down` and `status`, as `make` calls them, on addresses of their own.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, bail};
use etcd_local::addresses::Lease;

use crate::{admission, programs};

/// What `make up` makes, in a directory and a network of its own. Whatever is left there ends
/// with the test.
pub struct Machine {
    root: PathBuf,
    network: String,
    lease: Lease,
    program: PathBuf,
    etcd: Option<PathBuf>,
}

impl Machine {
    /// Nothing runs yet.
    pub fn new(name: &str) -> Result<Self> {
        admission::wait_for_cpu_capacity();
        let lease = Lease::take()?;
        let [a, b, c, _] = lease.address(1, 0).ip().octets();
        let name = format!("{name}-{}", std::process::id());
        Ok(Machine {
            root: std::env::temp_dir().join(name),
            network: format!("{a}.{b}.{c}"),
            lease,
            program: programs::own_program("etcd-local")?,
            etcd: None,
        })
    }

    /// As with `ISOLATION=linux`.
    #[must_use]
    pub fn isolated(mut self) -> Self {
        self.network = format!("198.18.{}", self.lease.ip(1).octets()[1]);
        self
    }

    /// Runs the scheduler, executor and CLI of another directory, into which `etcd-local` is copied.
    pub fn with_programs_in(mut self, directory: &Path) -> Result<Self> {
        let copy = directory.join("etcd-local");
        etcd_local::write_executable(&copy, std::fs::read(&self.program)?)?;
        self.program = copy;
        Ok(self)
    }

    /// As with `ETCD=DIRECTORY`.
    #[must_use]
    pub fn with_etcd(mut self, directory: PathBuf) -> Self {
        self.etcd = Some(directory);
        self
    }

    /// The directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    fn run(&self, words: &[&str]) -> Result<Output> {
        let mut command = Command::new(&self.program);
        command.args(words).arg("--root").arg(&self.root);
        command.envs(self.etcd.iter().map(|directory| ("ETCD", directory)));
        Ok(command.output()?)
    }

    fn succeed(&self, words: &[&str]) -> Result<String> {
        let output = self.run(words)?;
        let out = String::from_utf8_lossy(&output.stdout);
        let text = format!("{out}{}", String::from_utf8_lossy(&output.stderr));
        if !output.status.success() {
            bail!("{words:?} ended with {}: {text}", output.status);
        }
        Ok(text)
    }

    /// `make up`, with more flags.
    pub fn up(&self, flags: &[&str]) -> Result<String> {
        self.succeed(&[&["up", "--network", &self.network], flags].concat())
    }

    /// `make status`. Fails if a member is not healthy.
    pub fn status(&self) -> Result<String> {
        self.succeed(&["status"])
    }

    /// `make down`, with more flags.
    pub fn down(&self, flags: &[&str]) -> Result<String> {
        self.succeed(&[&["down"], flags].concat())
    }

    /// A variable of the file `env`.
    pub fn variable(&self, name: &str) -> Result<String> {
        let env = std::fs::read_to_string(self.root.join("env"))?;
        let start = format!("export {name}=");
        let value = env.lines().find_map(|line| line.strip_prefix(&start));
        let value = value.with_context(|| format!("{name} is not in {env}"))?;
        Ok(value.to_owned())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if self.root.exists() {
            // The test has failed, or is done: nobody is left to tell.
            let _ = self.run(&["down", "--clean"]);
        }
    }
}
