//! The commands of the CLI. Each command group has a module with its arguments, its implementation
//! and its output.
//!
//! The help text of a command is the doc comment of its enum variant. If the variant has none, it
//! is the doc comment of the request that the variant holds.

mod accepted;
mod agents;
mod backup;
mod config;
mod context;
mod cosmos;
mod debug;
mod defragment;
mod deployment;
mod describe;
mod diagnostic;
mod doctor;
mod endpoints;
mod events;
pub(crate) mod grammar;
mod health;
mod history;
mod key_lines;
mod keys;
mod logs;
mod migrate;
mod operations;
mod output_file;
mod partial_restore;
mod plans;
mod pods;
mod reseed;
mod reservations;
mod restore;
mod shutdown;
mod snapshot;
mod state;
mod status;
mod tls;
mod uninstall;
mod update;
mod usage;
mod version;
mod volumes;
mod wait;
mod watch;

use std::fs;
use std::path::PathBuf;

use clap::Subcommand;
use clap_complete::Shell;
use etcd_api::requests::agents::ListVolumes;
use etcd_api::requests::keys::GetUsage;
use etcd_api::requests::service::{GetDoctorReport, GetStatus};

pub(crate) use self::context::{Context, non_empty_env_var};
use self::grammar::{completion, grammar};
use self::output_file::interruptible;
use self::snapshot::cannot_write;
use crate::arguments::flags::OutputFile;
use crate::failure::Failure;
use crate::output::overview;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Status {
        #[command(flatten)]
        request: GetStatus,
        /// Keep showing the status. A terminal is redrawn every second; a pipe gets the status again after each change.
        /// Stop with Ctrl-C.
        #[arg(long)]
        watch: bool,
    },
    /// Check each member and the cluster. Exit code 1 if not healthy.
    Health,
    Doctor(GetDoctorReport),
    /// Show and control plans: deploy, recovery, update and others.
    #[command(subcommand, alias = "plans")]
    Plan(plans::PlanCommand),
    /// Show, restart and replace pods.
    #[command(subcommand, alias = "pods")]
    Pod(pods::PodCommand),
    /// Show what is on each agent, drain agents, or mark them as gone.
    #[command(subcommand, alias = "agents")]
    Agent(agents::AgentCommand),
    /// Show the service's volumes and the data on them.
    #[command(subcommand, alias = "volumes")]
    Volume(VolumeCommand),
    /// Show the changes that were accepted, with their progress and results.
    #[command(subcommand, alias = "operations")]
    Operation(operations::OperationCommand),
    /// Show the members of the cluster.
    #[command(subcommand, alias = "members")]
    Member(MemberCommand),
    #[command(alias = "endpoint")]
    Endpoints(endpoints::EndpointsArgs),
    /// Show member certificates, and issue client certificates.
    #[command(subcommand)]
    Tls(tls::TlsCommand),
    Events(events::EventsArgs),
    #[command(alias = "log")]
    Logs(logs::LogsArgs),
    /// Take, show and download backups in the service's store, and inspect them.
    #[command(subcommand, alias = "backups")]
    Backup(backup::BackupCommand),
    Restore(restore::RestoreArgs),
    Migrate(migrate::MigrateArgs),
    /// Show or stop what `restore --prefix` does.
    #[command(subcommand)]
    PartialRestore(partial_restore::PartialRestoreCommand),
    Reseed(reseed::ReseedArgs),
    /// Save a snapshot of the cluster's data.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Show current and earlier configurations of the service.
    #[command(subcommand, alias = "configs")]
    Config(config::ConfigCommand),
    Describe(describe::DescribeArgs),
    /// Change options of the service, and control the update.
    #[command(subcommand)]
    Update(update::UpdateCommand),
    Usage(GetUsage),
    Defragment(defragment::DefragmentArgs),
    /// Recover the scheduler's CAs and options.
    #[command(subcommand)]
    State(state::StateCommand),
    /// Save the state of the service in one archive, for example to send it to support.
    ///
    /// Keys and values of clients are not in it. Options that are secret are left out.
    Diagnostic(OutputFile),
    Stop(shutdown::StopArgs),
    Start(shutdown::StartArgs),
    Uninstall(uninstall::UninstallArgs),
    /// Pause pods, and show what the scheduler stores and decides.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Show the versions of this CLI, the scheduler and etcd.
    Version,
    /// Print the completion for a shell: bash, zsh or fish.
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Write the manual pages.
    Manual {
        /// Directory for the pages. It is made if it is missing.
        directory: PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    List(ListVolumes),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List all members: id, pod, role, URL, version.
    List,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Take a snapshot from a follower, check it and save it to a file.
    ///
    /// The file appears only when the snapshot is complete and correct. It contains all data of the cluster, so only its
    /// owner may read it.
    Save(OutputFile),
}

pub(crate) async fn run(command: Command, context: &Context<'_>) -> Result<(), Failure> {
    let output = context.output;
    match command {
        Command::Status { watch: true, .. } => {
            status::watch(&context.client()?, output).await
        }
        Command::Status { .. } => status::show(&context.client()?, output).await,
        Command::Health => health::show(context).await,
        Command::Doctor(request) => doctor::run(&request, context).await,
        Command::Plan(command) => plans::run(command, context).await,
        Command::Pod(command) => pods::run(command, context).await,
        Command::Agent(command) => agents::run(command, context).await,
        Command::Volume(VolumeCommand::List(request)) => {
            context
                .show(&request, |list| volumes::format(&list, output.paint))
                .await
        }
        Command::Operation(command) => operations::run(command, context).await,
        Command::Member(MemberCommand::List) => {
            let status = context.client()?.call(&GetStatus {}).await?;
            let table = |_: &_| overview::members(&status, output.paint);
            output.data(&overview::member_list(&status), table)
        }
        Command::Endpoints(args) => endpoints::run(args, context).await,
        Command::Tls(command) => tls::run(command, context).await,
        Command::Events(args) if args.follow => {
            events::follow(&context.client()?, &args, output).await
        }
        Command::Events(args) => events::list(&context.client()?, &args, output).await,
        Command::Logs(args) => logs::show(&context.client()?, &args, output).await,
        Command::Backup(command) => Box::pin(backup::run(command, context)).await,
        Command::Restore(args) => Box::pin(restore::run(args, context)).await,
        Command::Migrate(args) => {
            let wait_settings = context.wait_settings("restore");
            Box::pin(migrate::run(
                &context.client()?,
                &args,
                wait_settings,
                output,
            ))
            .await
        }
        Command::PartialRestore(command) => partial_restore::run(command, context).await,
        Command::Reseed(args) => reseed::run(&args, context).await,
        Command::Snapshot(SnapshotCommand::Save(output_file)) => {
            interruptible("snapshot", Box::pin(snapshot::save(&output_file, context)))
                .await
        }
        Command::Config(command) => config::run(command, context).await,
        Command::Describe(args) => describe::run(&context.client()?, &args, output).await,
        Command::Update(command) => Box::pin(update::run(command, context)).await,
        Command::Usage(request) => {
            usage::show(&context.client()?, &request, output).await
        }
        Command::Defragment(args) => defragment::run(&args, context).await,
        Command::State(command) => state::run(command, context).await,
        Command::Diagnostic(output_file) => {
            interruptible(
                "file",
                Box::pin(diagnostic::save(&context.client()?, &output_file, output)),
            )
            .await
        }
        Command::Stop(args) => shutdown::stop(&args, context).await,
        Command::Start(args) => shutdown::start(&args, context).await,
        Command::Uninstall(args) => uninstall::run(&args, context).await,
        Command::Debug(command) => debug::run(command, context).await,
        Command::Version => version::show(context.client(), output).await,
        Command::Completion { shell } => output.print(&completion(shell)),
        Command::Manual { directory } => fs::create_dir_all(&directory)
            .and_then(|()| clap_mangen::generate_to(grammar(), &directory))
            .map_err(|why| cannot_write(&directory, why)),
    }
}
