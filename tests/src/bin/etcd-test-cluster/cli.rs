//! Runs the `dcos-etcd` CLI, which finds the service through its usual environment variables.

use std::fs;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::configurations::TargetChange;
use etcd_client::{Certificate, Identity, TlsOptions};
use etcd_tests::mission::Operator;
use etcd_tests::programs;
use etcd_tests::service::{is_healthy, summary};
use serde::de::DeserializeOwned;

use crate::dcos::Dcos;

pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(900);

#[derive(Clone, Default)]
pub(crate) struct Cli {
    /// In a package test, the service name and the `dcos` client that runs the operator's commands.
    package: Option<(String, Arc<Dcos>)>,
}

impl Cli {
    pub(crate) fn of_package(service: &str, dcos: &Arc<Dcos>) -> Self {
        Cli {
            package: Some((service.to_owned(), Arc::clone(dcos))),
        }
    }

    pub(crate) fn output(&self, arguments: &str) -> Result<Output> {
        self.output_with_file(".".as_ref(), arguments)
    }

    /// Runs `dcos-etcd`, with `file` substituted for the word `FILE` in `arguments`.
    fn output_with_file(
        &self,
        file: &std::path::Path,
        arguments: &str,
    ) -> Result<Output> {
        self.run(
            Command::new(programs::own_program("dcos-etcd")?),
            file,
            arguments,
        )
    }

    /// Prints and runs an operator's command, through `dcos etcd` in a package test. `file` is
    /// substituted for the word `FILE` in `arguments`.
    pub(crate) fn operate_with_file(
        &self,
        file: &std::path::Path,
        arguments: &str,
    ) -> Result<Output> {
        let Some((_, dcos)) = &self.package else {
            eprintln!("$ dcos-etcd {arguments}");
            return self.output_with_file(file, arguments);
        };
        eprintln!("$ dcos etcd {arguments}");
        let mut command = dcos.command();
        command.arg("etcd");
        self.run(command, file, arguments)
    }

    fn run(
        &self,
        mut command: Command,
        file: &std::path::Path,
        arguments: &str,
    ) -> Result<Output> {
        let output = command
            .args(
                self.package
                    .iter()
                    .map(|(service, _)| format!("--name={service}")),
            )
            .args(arguments.split(' ').map(|word| {
                if word == "FILE" {
                    file.as_os_str()
                } else {
                    word.as_ref()
                }
            }))
            .args(
                arguments
                    .ends_with("--wait")
                    .then(|| format!("--timeout={}", TIME_LIMIT.as_secs())),
            )
            .stdin(Stdio::null())
            .output()?;
        ensure!(
            output.status.success(),
            "dcos-etcd {arguments}: {}",
            error_message(&output.stderr)
        );
        Ok(output)
    }

    pub(crate) fn json<T: DeserializeOwned>(&self, arguments: &str) -> Result<T> {
        serde_json::from_slice(&self.output(&format!("{arguments} --json"))?.stdout)
            .with_context(|| format!("dcos-etcd {arguments}"))
    }

    /// Returns the TLS options for an etcd client, or `None` if TLS is disabled. If mTLS is
    /// required, this issues a client certificate for `root`, and does not leave its key on disk.
    pub(crate) fn tls(&self) -> Result<Option<TlsOptions>> {
        let status: etcd_api::tls::TlsStatus = self.json("tls status")?;
        if !status.enabled {
            return Ok(None);
        }
        let tls = TlsOptions::new()
            .ca_certificate(Certificate::from_pem(self.output("tls authority")?.stdout));
        if !status.clients_need_certificates {
            return Ok(Some(tls));
        }
        let directory = tempfile::tempdir()?;
        self.output_with_file(directory.path(), "tls issue --cn root --out FILE")?;
        let read = |name| fs::read(directory.path().join(name));
        Ok(Some(tls.identity(Identity::from_pem(
            read("root.crt")?,
            read("root.key")?,
        ))))
    }

    /// Whether the agents have capacity for five members. The service must currently have three
    /// members.
    pub(crate) fn can_grow(&self) -> Result<bool> {
        let warnings = |count: u8| {
            let arguments = format!("update start --set node.count={count} --dry-run");
            self.json::<TargetChange>(&arguments)
                .map(|preview| preview.warnings)
        };
        Ok(warnings(5)? == warnings(3)?)
    }
}

/// Extracts the error message from the CLI's stderr, which is JSON if the command had `--json`.
fn error_message(stderr: &[u8]) -> String {
    let error: serde_json::Value = serde_json::from_slice(stderr).unwrap_or_default();
    let text = String::from_utf8_lossy(stderr);
    error["message"].as_str().unwrap_or(text.trim()).to_owned()
}

/// Retries `check` until it succeeds or `TIME_LIMIT` has passed.
pub(crate) fn wait_for<T>(check: impl Fn() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match check() {
            Err(_) if started.elapsed() < TIME_LIMIT => {
                std::thread::sleep(Duration::from_millis(500))
            }
            result => return result,
        }
    }
}

impl Operator for Cli {
    fn operate(&self, arguments: &str) -> Result<String> {
        let output = self.operate_with_file(".".as_ref(), arguments)?;
        Ok(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    fn wait_until_healthy(&self, members: usize) -> Result<ServiceStatus> {
        wait_for(|| {
            let status: ServiceStatus = self.json("status")?;
            ensure!(
                is_healthy(&status) && status.pods.len() == members,
                "not {members} healthy members: {}",
                summary(&status)
            );
            Ok(status)
        })
    }
}
