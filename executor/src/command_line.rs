//! The executor's command line, and the entry point of each of its modes.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand};
use etcd_launch::{LaunchSpec, Phase, TrialAnswer, TrialRequest};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::jobs::trial;
use crate::process::run_etcd;
use crate::supervisor::member::{self, StopAsked};
use crate::supervisor::reporter::{LineReporter, Reporter};
use crate::task::mesos_task;
use crate::task::spec_reading::read_spec;

/// Runs one etcd member under a Mesos agent, which starts it without
/// arguments.
#[derive(Debug, Parser)]
#[command(name = "etcd-executor", version)]
struct CommandLine {
    #[command(subcommand)]
    mode: Option<Mode>,
}

#[derive(Debug, Subcommand)]
enum Mode {
    /// Becomes etcd, and exits together with the executor.
    #[command(hide = true)]
    RunEtcd {
        /// The process id of the executor.
        #[arg(long)]
        parent_pid: i32,
        /// The binary and its arguments.
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Runs a member in the current directory, without Mesos. Reports go to standard
    /// output. SIGTERM stops the member, and a second SIGTERM stops it at once.
    #[command(hide = true)]
    RunMember {
        /// The launch spec, as JSON.
        #[arg(long)]
        spec: PathBuf,
    },
    /// Checks options in the current directory, without Mesos, beside the member of a
    /// launch spec. The answer goes to standard output.
    #[command(hide = true)]
    TryOptions {
        /// The launch spec, as JSON.
        #[arg(long)]
        spec: PathBuf,
        /// The request, as JSON.
        #[arg(long)]
        request: PathBuf,
    },
}

/// Parses the process's arguments, and runs the mode that they select.
pub fn run() -> ExitCode {
    let command_line = CommandLine::parse();
    let result = match command_line.mode {
        Some(Mode::RunEtcd {
            parent_pid,
            command,
        }) => {
            let Some((binary, arguments)) = command.split_first() else {
                return ExitCode::from(64);
            };
            print_error(&run_etcd::become_etcd(parent_pid, binary, arguments));
            return ExitCode::from(71);
        }
        Some(Mode::RunMember { spec }) => run_on_main_thread(run_member(spec)),
        Some(Mode::TryOptions { spec, request }) => {
            run_on_main_thread(try_options(spec, request))
        }
        None => run_on_main_thread(mesos_task::run()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints an error message to stderr. Unlike `eprintln!`, this does not panic if stderr cannot be
/// written.
fn print_error(message: &str) {
    let _ = writeln!(std::io::stderr(), "etcd-executor: {message}");
}

/// Sets up logging and TLS, and runs `work` on a single-threaded runtime on the main thread.
///
/// etcd gets SIGKILL when the thread that started it exits, so it must be started from the main
/// thread, which exits last. One thread is enough for an executor.
fn run_on_main_thread(
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .with_target(false)
        // Ignore errors in writing the log, so that the executor and etcd keep running if the log's
        // disk is full.
        .log_internal_errors(false)
        .init();
    // Install one TLS crypto provider for the whole process. The call fails harmlessly if one is
    // already installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(work)
}

async fn run_member(spec: PathBuf) -> anyhow::Result<()> {
    let text = std::fs::read(&spec).with_context(|| spec.display().to_string())?;
    let spec = match read_spec(&text, "") {
        Ok(spec) => spec,
        Err(unreadable) => {
            let (pod, generation) = (unreadable.pod, unreadable.generation);
            LineReporter { pod, generation }.report(Phase::Refused(unreadable.refusal));
            return Ok(());
        }
    };
    let sandbox = std::env::current_dir()?;
    let (stop_sender, stop) = watch::channel(None);
    let mut terminate = signal(SignalKind::terminate())?;
    let grace = Duration::from_millis(spec.stop_grace_ms);
    tokio::spawn(async move {
        let mut grace = grace;
        while terminate.recv().await.is_some() {
            stop_sender.send_replace(Some(StopAsked { grace }));
            grace = Duration::ZERO;
        }
    });
    let reporter = LineReporter {
        pod: spec.pod,
        generation: spec.generation,
    };
    Box::pin(member::run(&spec, &sandbox, &reporter, stop)).await;
    Ok(())
}

async fn try_options(spec: PathBuf, request: PathBuf) -> anyhow::Result<()> {
    let read =
        |path: &PathBuf| std::fs::read(path).with_context(|| path.display().to_string());
    let spec: LaunchSpec = serde_json::from_slice(&read(&spec)?)?;
    let request: TrialRequest = serde_json::from_slice(&read(&request)?)?;
    let sandbox = std::env::current_dir()?;
    let verdict = trial::try_options(&request, &spec, &sandbox).await;
    let answer = TrialAnswer::to(&request, &spec, verdict);
    println!("{}", serde_json::to_string(&answer)?);
    Ok(())
}
