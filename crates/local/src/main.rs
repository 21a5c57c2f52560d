//! The `etcd-local` program.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Parser, Subcommand};
use etcd_local::{cache_directory, fetcher, gateway, guard, mesos, programs, setup, up};

/// Runs Apache Mesos and an etcd service on this machine.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Do,
}

#[derive(Subcommand)]
enum Do {
    /// Install and download what is missing on this machine.
    Setup {
        /// Also download what the system tests need, and print the directory of their etcd.
        #[arg(long)]
        for_tests: bool,
    },
    /// Start Mesos and the scheduler, and wait for a healthy cluster.
    Up(up::UpArguments),
    /// Stop everything. The data is kept.
    Down(up::DownArguments),
    /// Show the cluster's health. Exit code 1 if it is not healthy.
    Status(up::StatusArguments),
    /// Emulate the parts of DC/OS that the dcos clients talk to. `up` starts it.
    #[command(hide = true)]
    Gateway(gateway::GatewayArguments),
    /// Print the variables for etcdctl. The file `env` runs it.
    #[command(hide = true)]
    ClientEnv {
        #[arg(long)]
        root: PathBuf,
        service: String,
        programs: PathBuf,
    },
    /// Fail, and say why, if agents on this machine cannot enforce limits.
    #[command(hide = true)]
    CanIsolate,
    /// Download and build Apache Mesos, if it is not there yet.
    BuildMesos,
    /// Run another program in its own session. Used by etcd-local itself.
    #[command(hide = true)]
    Guard {
        /// Die when this process, the parent, dies.
        #[arg(long)]
        die_with: Option<i32>,
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
}

fn main() -> ExitCode {
    // Agents call this program by another name, with no arguments.
    let called_as = std::env::args_os().next().unwrap_or_default();
    if std::path::Path::new(&called_as).ends_with(fetcher::CALLED_AS) {
        return fetcher::run_for_agent();
    }
    match run(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("etcd-local: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Do) -> anyhow::Result<()> {
    match command {
        Do::Setup { for_tests } => {
            let say = |step: &str| eprintln!("{step}");
            let cache = cache_directory()?;
            setup::machine::ensure(&cache, &say)?;
            programs::ensure(&cache, &say)?;
            let etcd = setup::etcd::ensure(&cache, None, &say)?;
            // `up` works without it, and says so.
            let _ = setup::python::dcos_client(&cache, &say);
            if for_tests {
                setup::machine::ensure_age(&cache, &say)?;
                if rustix::process::geteuid().is_root() {
                    setup::machine::ensure_networks(&cache, &say)?;
                }
                for release in setup::etcd::RELEASES {
                    setup::etcd::ensure_release(&cache, release, &say)?;
                }
                setup::python::pymesos(&cache, &say)?;
                setup::prometheus::ensure(&cache, &say)?;
                setup::applications::ensure_packages(&cache, &say)?;
                setup::python::dcos_client(&cache, &say)?;
                setup::zookeeper::ensure(&cache, &say)?;
                setup::browser::ensure(&cache, &say)?;
            }
            println!("{}", etcd.dir.display());
            Ok(())
        }
        Do::Up(arguments) => up::up(&arguments),
        Do::Down(arguments) => up::down(&arguments),
        Do::Status(arguments) => up::status(&arguments),
        Do::Gateway(arguments) => gateway::run(&arguments),
        Do::ClientEnv {
            root,
            service,
            programs,
        } => up::print_client_env(&root, &service, &programs),
        Do::CanIsolate => mesos::Isolation::Linux.check(),
        Do::BuildMesos => {
            let cache = cache_directory()?;
            let built = programs::ensure(&cache, &|step| eprintln!("{step}"))?;
            println!("{}", built.program().display());
            Ok(())
        }
        Do::Guard { die_with, command } => {
            let program = command.first().cloned().unwrap_or_default();
            let error = guard::become_guarded(die_with, &command);
            error
                .map(|_| ())
                .with_context(|| format!("cannot start {}", program.display()))
        }
    }
}
