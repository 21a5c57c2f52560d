//! The commands and manual tasks that remedies consist of.

use std::fmt;

use etcd_launch::SlotName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Pod;

/// A command to a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlanCommand {
    /// `plan start`
    Start,
    /// `plan resume`
    Resume,
    /// `plan force-restart`
    ForceRestart,
    /// `plan stop`
    Stop,
    /// A plan command of a later release. The scheduler never sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A read-only command that shows information.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// `status`
    Status,
    /// `debug offers`
    Offers,
    /// `tls status`
    Certificates,
    /// `tls authority`
    Authority,
    /// `usage`
    Usage,
    /// A report of a later release. The scheduler never sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A command or a manual task with which an operator applies a remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Action {
    /// `pod restart`
    RestartPod { pod: Pod },
    /// `pod replace`, on any agent or only on another one.
    ReplacePod { pod: Pod, elsewhere: bool },
    /// `pod restart --force`
    ForceRestartPod { pod: Pod },
    /// `pod replace --cancel`
    CancelReplacement { pod: Pod },
    /// `pod reset`
    ResetPod { pod: Pod },
    /// `debug pod resume`
    ResumePod { pod: Pod },
    /// `logs`, of etcd or of its executor.
    ShowLogs { pod: Pod, executor: bool },
    /// Another command that changes nothing.
    Show { report: Report },
    /// `agent gone`
    AgentGone { host: String },
    /// `reseed`
    Reseed { pod: Pod },
    /// `restore`
    Restore {
        backup: String,
        without_saving: bool,
    },
    /// `backup create`
    CreateBackup,
    /// `backup verify latest`
    VerifyBackup,
    /// `backup discard-kept-data`
    DiscardKeptData,
    /// `defragment --free-space`
    FreeSpace,
    /// A command to a plan, or to one of its phases or steps.
    Plan {
        command: PlanCommand,
        plan: String,
        phase: Option<String>,
        step: Option<Pod>,
    },
    /// `update start`. Words in capitals are placeholders.
    SetOptions { options: Vec<(String, String)> },
    /// `update cancel`
    CancelUpdate,
    /// `debug reservations --release`
    ReleaseReservations,
    /// `uninstall`
    Uninstall { skip_lost_agents: bool },

    /// `state restore`
    RestoreState,
    /// `state ignore`
    IgnoreState,
    /// `state kept`
    MarkFilesKept,

    /// A restart of the scheduler, to set options that it reads only when it starts.
    RestartScheduler { options: Vec<(String, String)> },
    /// `etcdctl member remove`
    RemoveMember { member_id: String },
    /// `etcdctl auth disable`
    DisableAuthentication,
    /// Replaces this file with a renewed certificate.
    ReplaceCertificate { file: String },
    /// Any other command line.
    Shell { command: String },

    /// Mounts the disk, repairs the volume, or corrects another failure on a host.
    RepairHost { host: String },
    /// Lets one host connect to the peer port of another.
    OpenPeerPort { from: String, to: String },
    /// Checks the network between the scheduler and the members.
    CheckNetwork,
    /// Adds a Mesos agent.
    AddAgent,
    /// `backup create --retained`
    SaveVolume { pod: Pod },
    /// `plan resume decommission --discard-unsaved`
    DiscardVolumes { pod: Pod },
    /// `start`
    StartCluster,
    /// An action of another release, which this one does not know.
    #[serde(other)]
    Unknown,
}

/// How an operator runs an action: with this project's CLI, with another command line, or by hand.
enum Syntax {
    /// The arguments for `dcos-etcd`.
    Cli(String),
    Other(String),
    Manual,
}

impl Action {
    /// Returns the action that shows the log of a pod's etcd.
    #[must_use]
    pub fn logs(pod: SlotName) -> Self {
        let (pod, executor) = (Pod(pod), false);
        Action::ShowLogs { pod, executor }
    }

    /// Returns the action that shows the log of a pod's executor.
    #[must_use]
    pub fn executor_logs(pod: SlotName) -> Self {
        let (pod, executor) = (Pod(pod), true);
        Action::ShowLogs { pod, executor }
    }

    /// Returns the action that replaces a pod's member, on any agent.
    #[must_use]
    pub fn replace(pod: SlotName) -> Self {
        let (pod, elsewhere) = (Pod(pod), false);
        Action::ReplacePod { pod, elsewhere }
    }

    /// Returns the action that sends `command` to a whole plan, rather than to a phase or step.
    pub fn plan(command: PlanCommand, plan: impl fmt::Display) -> Self {
        Action::Plan {
            command,
            plan: plan.to_string(),
            phase: None,
            step: None,
        }
    }

    /// Returns the action that sets these options with `update start`.
    #[must_use]
    pub fn set_options(options: &[(&str, &str)]) -> Self {
        let owned =
            |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Action::SetOptions {
            options: options.iter().map(owned).collect(),
        }
    }

    /// Returns the full command line, or `None` for a manual task. `cli` is the name by which the
    /// CLI is invoked, such as `dcos etcd`.
    #[must_use]
    pub fn command_line(&self, cli: &str) -> Option<String> {
        match self.syntax() {
            Syntax::Cli(arguments) => Some(format!("{cli} {arguments}")),
            Syntax::Other(line) => Some(line),
            Syntax::Manual => None,
        }
    }

    fn syntax(&self) -> Syntax {
        use Syntax::{Cli, Manual, Other};
        let flag = |is_set: bool, flag: &str| {
            if is_set {
                format!(" {flag}")
            } else {
                String::new()
            }
        };
        let settings = |options: &[(String, String)]| -> String {
            options
                .iter()
                .map(|(name, value)| format!(" --set {name}={value}"))
                .collect()
        };
        match self {
            Action::RestartPod { pod } => Cli(format!("pod restart {pod}")),
            Action::ReplacePod { pod, elsewhere } => Cli(format!(
                "pod replace {pod}{}",
                flag(*elsewhere, "--elsewhere")
            )),
            Action::ForceRestartPod { pod } => Cli(format!("pod restart {pod} --force")),
            Action::CancelReplacement { pod } => {
                Cli(format!("pod replace {pod} --cancel"))
            }
            Action::ResetPod { pod } => Cli(format!("pod reset {pod}")),
            Action::ResumePod { pod } => Cli(format!("debug pod resume {pod}")),
            Action::ShowLogs { pod, executor } => {
                Cli(format!("logs {pod}{}", flag(*executor, "--executor")))
            }
            Action::Show { report } => Cli(match report {
                Report::Status => "status",
                Report::Offers => "debug offers",
                Report::Certificates => "tls status",
                Report::Authority => "tls authority",
                Report::Usage => "usage",
                Report::Unknown => return Manual,
            }
            .to_owned()),
            Action::AgentGone { host } => Cli(format!("agent gone {host}")),
            Action::Reseed { pod } => Cli(format!("reseed {pod}")),
            Action::Restore {
                backup,
                without_saving,
            } => {
                let unsaved = flag(*without_saving, "--without-saving-present-data");
                Cli(format!("restore {backup}{unsaved}"))
            }
            Action::CreateBackup => Cli("backup create".to_owned()),
            Action::VerifyBackup => Cli("backup verify latest".to_owned()),
            Action::DiscardKeptData => Cli("backup discard-kept-data".to_owned()),
            Action::SaveVolume { pod } => Cli(format!("backup create --retained {pod}")),
            Action::DiscardVolumes { pod } => {
                Cli(format!("plan resume decommission {pod} --discard-unsaved"))
            }
            Action::FreeSpace => Cli("defragment --free-space".to_owned()),
            Action::Plan {
                command,
                plan,
                phase,
                step,
            } => {
                let verb = match command {
                    PlanCommand::Start => "start",
                    PlanCommand::Resume => "resume",
                    PlanCommand::ForceRestart => "force-restart",
                    PlanCommand::Stop => "stop",
                    PlanCommand::Unknown => return Manual,
                };
                let phase = phase.iter().map(|phase| format!(" {phase}"));
                let step = step.iter().map(|pod| format!(" {pod}:[node]"));
                Cli(format!(
                    "plan {verb} {plan}{}",
                    phase.chain(step).collect::<String>()
                ))
            }
            Action::SetOptions { options } => {
                Cli(format!("update start{}", settings(options)))
            }
            Action::StartCluster => Cli("start".to_owned()),
            Action::RestoreState => Cli("state restore".to_owned()),
            Action::IgnoreState => Cli("state ignore".to_owned()),
            Action::MarkFilesKept => Cli("state kept".to_owned()),
            Action::CancelUpdate => Cli("update cancel".to_owned()),
            Action::ReleaseReservations => Cli("debug reservations --release".to_owned()),
            Action::Uninstall { skip_lost_agents } => Cli(format!(
                "uninstall{}",
                flag(*skip_lost_agents, "--skip-lost-agents")
            )),
            Action::RestartScheduler { options } => Other(format!(
                "etcd-scheduler --options OPTIONS_FILE{}",
                settings(options)
            )),
            Action::RemoveMember { member_id } => {
                Other(format!("etcdctl member remove {member_id}"))
            }
            Action::DisableAuthentication => {
                Other("etcdctl --user root auth disable".to_owned())
            }
            Action::ReplaceCertificate { file } => {
                Other(format!("cp NEW_CERTIFICATE '{file}'"))
            }
            Action::Shell { command } => Other(command.clone()),
            Action::RepairHost { .. }
            | Action::OpenPeerPort { .. }
            | Action::CheckNetwork
            | Action::AddAgent
            | Action::Unknown => Manual,
        }
    }
}

/// Writes the action's command in backticks, without the name of the CLI. Writes nothing for a
/// manual task.
impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.syntax() {
            Syntax::Cli(line) | Syntax::Other(line) => write!(formatter, "`{line}`"),
            Syntax::Manual => Ok(()),
        }
    }
}
