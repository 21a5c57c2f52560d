//! The process: its command line, runtime, signals and exit code.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

use crate::adapters::marathon::Marathon;
use crate::controllers::options::start_options::StartOptions;
use crate::cycle::failpoint;
use crate::start;
use crate::start::command_line::{CommandLine, PlanUpdate, Task};
use crate::start::logging;
use crate::start::plan_update;
use crate::start::{EXIT_OPTIONS, EXIT_SYSTEM, StartError, UninstallOptions};
use clap::Parser;
use etcd_config::load::options_file_warnings;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Runs the scheduler, or one of its other commands, with the arguments of this process.
pub fn main() -> ExitCode {
    let command_line = CommandLine::parse();
    match &command_line.task {
        Some(Task::Secret(secret)) => return secret.run(),
        Some(Task::Init(init)) => return init.run(command_line.options.as_deref()),
        Some(Task::PlanUpdate(_)) | None => {}
    }
    if command_line.list_failpoints {
        let names: Vec<String> = failpoint::names().collect();
        // Ignore write errors, because a reader such as `head` may close the pipe early.
        let _ = writeln!(std::io::stdout(), "{}", names.join("\n"));
        return ExitCode::SUCCESS;
    }
    if let Some(Task::PlanUpdate(arguments)) = &command_line.task {
        return plan_update(&command_line, arguments);
    }
    start::record_startup_files(command_line.options.as_deref());
    let marathon = Marathon::new(|name| std::env::var(name).ok());
    let loaded = match marathon.removes_service {
        true => UninstallOptions::load(&command_line, &marathon)
            .map(|uninstall| (uninstall.loaded, uninstall.invalid_identity_options)),
        false => command_line.load().map(|loaded| (loaded, Vec::new())),
    };
    let (loaded, invalid_identity_options) = match loaded {
        Ok((mut loaded, invalid_identity_options)) => {
            marathon.complete(&mut loaded.options);
            (loaded, invalid_identity_options)
        }
        Err(errors) => {
            eprintln!("{errors}");
            return ExitCode::from(EXIT_OPTIONS);
        }
    };
    // Read the options again only from a regular file, because a pipe cannot be read twice.
    let file = command_line.options.as_ref().filter(|path| path.is_file());
    let file_warnings = options_file_warnings(
        &file
            .and_then(|path| std::fs::read(path).ok())
            .unwrap_or_default(),
    );
    if command_line.print_config {
        let _ = write!(std::io::stdout(), "{}", loaded.print_config());
        loaded
            .warnings
            .iter()
            .for_each(|it| eprintln!("warning: {it}"));
        for warning in &file_warnings {
            eprintln!("{warning}");
        }
        return ExitCode::SUCCESS;
    }
    let options = &loaded.options;
    logging::start(options.service.log_level, options.scheduler.log_format);
    for warning in &file_warnings {
        tracing::info!("{warning}");
    }
    for warning in &loaded.warnings {
        tracing::warn!("{warning}");
    }
    if let Err(error) =
        failpoint::switch_on(std::env::var(failpoint::VARIABLE).ok().as_deref())
    {
        eprintln!("{error}");
        return ExitCode::from(EXIT_OPTIONS);
    }
    // Install the process-wide TLS provider. The only possible error is that one is already
    // installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // Get the binary's path now. After a package upgrade, the kernel would return the path of the
    // deleted file.
    let binary = std::env::current_exe();
    match run(
        StartOptions::new(&loaded, marathon),
        &invalid_identity_options,
    ) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if options.scheduler.standby && error.is_lock_lost() => {
            tracing::warn!("standing by again: {}", error_chain(&error));
            let error = binary.map_or_else(|error| error, restart);
            tracing::error!(%error, "cannot restart as a standby");
            ExitCode::from(EXIT_SYSTEM)
        }
        Err(error) => {
            tracing::error!("{}", error_chain(&error));
            ExitCode::from(error.exit_code())
        }
    }
}

/// Re-executes the scheduler, so that no thread, connection or cached state survives the loss of
/// the lock. Returns only if that fails.
fn restart(binary: PathBuf) -> std::io::Error {
    Command::new(binary)
        .args(std::env::args_os().skip(1))
        .exec()
}

/// Runs `plan-update`, which prints what new options would change. If the options are refused, the
/// reasons go to stderr.
fn plan_update(command_line: &CommandLine, arguments: &PlanUpdate) -> ExitCode {
    match preview_update(command_line, arguments) {
        Ok(text) => {
            // Ignore write errors, because a reader such as `head` may close the pipe early.
            let _ = write!(std::io::stdout(), "{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_OPTIONS)
        }
    }
}

fn preview_update(
    command_line: &CommandLine,
    arguments: &PlanUpdate,
) -> Result<String, Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let Some(url) = &arguments.url else {
        let loaded = command_line.load()?;
        return Ok(runtime.block_on(plan_update::from_store(&loaded))?);
    };
    let Some(options) = &command_line.options else {
        return Err("--url needs --options FILE".into());
    };
    // Install the process-wide TLS provider. The only possible error is that one is already
    // installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let token_file = arguments.api_token_file.as_deref();
    let preview = plan_update::from_scheduler(url, token_file, options);
    Ok(runtime.block_on(preview)?)
}

/// How long the process waits for the runtime's tasks at exit. They take longer only if a disk
/// hangs.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long an idle thread of the blocking pool lives. Each holds about 2 MB of the allocator's pages until it ends. Tokio
/// wakes its threads in turn, so with its default of 10 s, a few polling clients keep all threads of the largest burst alive.
const IDLE_THREAD_LIFETIME: Duration = Duration::from_millis(100);

fn run(
    start_options: StartOptions,
    invalid_identity_options: &[&str],
) -> Result<(), StartError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_keep_alive(IDLE_THREAD_LIFETIME)
        .enable_all()
        .build()
        .map_err(StartError::Runtime)?;
    let result = runtime.block_on(async {
        let (stop, shutdown) = watch::channel(false);
        let mut signals = JoinSet::new();
        signals.spawn(async move {
            if let (Ok(mut terminate), Ok(mut interrupt)) = (
                signal(SignalKind::terminate()),
                signal(SignalKind::interrupt()),
            ) {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
                tracing::info!("the scheduler is stopping; members keep running");
                stop.send_replace(true);
            }
        });
        let running =
            start::run(start_options, invalid_identity_options, shutdown.clone());
        match Box::pin(running).await {
            Err(error) if error.is_lock_lost() && *shutdown.borrow() => Ok(()),
            result => result,
        }
    });
    // All tasks belong to the runtime, and end with it.
    runtime.shutdown_timeout(TASK_SHUTDOWN_TIMEOUT);
    result
}

/// Formats an error and all its sources as one line.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        if !text.contains(&cause.to_string()) {
            text = format!("{text}: {cause}");
        }
        source = cause.source();
    }
    text
}
