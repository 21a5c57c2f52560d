//! What each button of the web UI does, and how it is explained.

use etcd_api::backup_id::{self, UNLEASED_SUFFIX, UserChoice};
use etcd_api::requests::agents::DrainAgent;
use etcd_api::requests::backups::CreateBackup;
use etcd_api::requests::plan_starts::{Defragment, PlanStart, Restore};
use etcd_api::requests::plans::ControlPlan;
use etcd_api::requests::pods::{
    CancelReplacement, PausePod, ReplacePod, ResetPod, RestartPod, ResumePod,
};
use etcd_api::requests::service::StartCluster;
use etcd_api::requests::{ApiRequest, Scope, parameters};
use etcd_conditions::Pod;
use etcd_planner::model::offer::Hostname;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::ReplaceLocation;

use crate::api::plan_starts;
use crate::state::commands::Command;

const OLD_MEMBER_DELETION_RISK: &str =
    "The data of the old member is deleted once the new member votes.";

const RESTORE_FLAGS: &[&str] = &[
    "--fenced POD,POD",
    "--delete-old-data",
    "--without-saving-present-data",
];

/// The action of a button.
pub(super) struct Action {
    pub(super) title: String,
    /// The help text. Its first paragraph states the purpose of the action, and is shown in the
    /// preview.
    pub(super) description: String,
    /// The scope that the action requires, which is that of the equivalent API request.
    pub(super) scope: Scope,
    /// The action's effect on data, which the operator has to confirm. `None` if no confirmation is
    /// needed.
    pub(super) risk: Option<&'static str>,
    /// The command for the event loop. `None` for a backup, which does not go through the event
    /// loop.
    pub(super) command: Option<Command>,
    /// The equivalent CLI command, if it has flags that a preview or a refusal may recommend.
    pub(super) cli: Option<CliCommand>,
}

/// A CLI command, with the flags for which the web UI has no button.
pub(super) struct CliCommand {
    pub(super) command: String,
    pub(super) flags: &'static [&'static str],
}

impl Action {
    /// Returns the action of the button `name`, applied to the pod, agent, plan or backup `object`.
    /// Returns `None` if either is invalid.
    pub(super) fn parse(name: &str, object: &str) -> Option<Self> {
        let pod = || Pod::try_from(object.to_owned()).ok().map(|pod| pod.0);
        let target = (!object.is_empty()).then(|| object.to_owned());
        Some(match name {
            "restart" => Self::from_request::<RestartPod>(
                format!("Restart {object}"),
                Command::RestartPod { pod: pod()? },
            )
            .with_flags(format!("pod restart {object}"), &["--force"]),
            "replace" => Self::from_request::<ReplacePod>(
                format!("Replace {object}"),
                Command::replace(pod()?, ReplaceLocation::Any),
            )
            .with_flags(
                format!("pod replace {object}"),
                &["--to HOST", "--force", "--in-place"],
            )
            .with_risk(OLD_MEMBER_DELETION_RISK),
            "reset" => Self::from_request::<ResetPod>(
                format!("Reset {object}"),
                Command::replace(pod()?, ReplaceLocation::InPlace),
            )
            .with_risk(OLD_MEMBER_DELETION_RISK),
            "keep" => Self::from_request::<CancelReplacement>(
                format!("Keep the old member of {object}"),
                Command::CancelReplace { pod: pod()? },
            ),
            "pause" => Self::from_request::<PausePod>(
                format!("Pause {object}"),
                Command::PausePod { pod: pod()? },
            ),
            "resume" => Self::from_request::<ResumePod>(
                format!("Resume {object}"),
                Command::ResumePod { pod: pod()? },
            ),
            "drain" => {
                let command = Command::DrainAgent {
                    host: Hostname(target?),
                };
                Self::from_request::<DrainAgent>(format!("Drain agent {object}"), command)
                    .with_risk(OLD_MEMBER_DELETION_RISK)
            }
            "start" if object == PlanName::RollingRestart.as_str() => {
                Self::from_plan_verb(
                    "Start",
                    PlanVerb::Start,
                    object,
                    "Restart all members.",
                )?
            }
            "start" => Self::from_plan_verb(
                "Start",
                PlanVerb::Start,
                object,
                "Start a plan. A complete plan starts again.",
            )?,
            "interrupt" => Self::from_plan_verb(
                "Pause",
                PlanVerb::Interrupt,
                object,
                "Pause a plan, a phase or a step. Steps that have begun are finished.",
            )?,
            "continue" => Self::from_plan_verb(
                "Continue",
                PlanVerb::Continue,
                object,
                "Resume after a pause, or approve the next stage of a canary.",
            )?,
            "defragment" => {
                let title =
                    format!("Defragment {}", target.as_deref().unwrap_or("all members"));
                let request = Defragment {
                    pod: target,
                    ..Defragment::default()
                };
                Self::from_plan_start::<Defragment>(
                    title,
                    plan_starts::defragment(&request).ok()?,
                )
            }
            "free-space" => {
                let request = Defragment {
                    free_space: true,
                    ..Defragment::default()
                };
                let command = plan_starts::defragment(&request).ok()?;
                Action {
                    description: "Delete old revisions, defragment all members, and clear the alarm NOSPACE.".to_owned(),
                    risk: Some("Old revisions are deleted. Watches that need one of them fail."),
                    ..Self::from_plan_start::<Defragment>("Free space".to_owned(), command)
                }
            }
            "restore" => {
                let request = Restore {
                    backup: target?,
                    ..Restore::default()
                };
                Self::from_plan_start::<Restore>(format!("Restore backup {object}"), plan_starts::restore(&request).ok()?)
                    .with_flags(restore_command(object), RESTORE_FLAGS)
                    .with_risk("All current data is replaced by that of the backup. Later writes are lost.")
            }
            "start-cluster" => Self::from_request::<StartCluster>(
                "Start the cluster".to_owned(),
                Command::StartCluster,
            ),
            "back-up" => Self::from_request::<CreateBackup>("Back up".to_owned(), None),
            _ => return None,
        })
    }

    fn from_request<R: ApiRequest>(
        title: String,
        command: impl Into<Option<Command>>,
    ) -> Self {
        Action {
            title,
            description: parameters::description::<R>(),
            scope: R::ROUTE.scope,
            risk: None,
            command: command.into(),
            cli: None,
        }
    }

    fn from_plan_start<P: PlanStart>(title: String, command: Command) -> Self {
        Action {
            description: parameters::description::<P>(),
            scope: P::SCOPE,
            ..Self::from_request::<ControlPlan>(title, command)
        }
    }

    fn from_plan_verb(
        label: &str,
        verb: PlanVerb,
        plan: &str,
        description: &str,
    ) -> Option<Self> {
        let part = PlanPart::plan(PlanName::parse(plan)?);
        Some(Action {
            description: description.to_owned(),
            ..Self::from_request::<ControlPlan>(
                format!("{label} plan {plan}"),
                Command::TellPlan { verb, part },
            )
        })
    }

    fn with_flags(self, command: String, flags: &'static [&'static str]) -> Self {
        Action {
            cli: Some(CliCommand { command, flags }),
            ..self
        }
    }

    fn with_risk(self, risk: &'static str) -> Self {
        Action {
            risk: Some(risk),
            ..self
        }
    }
}

/// Returns the CLI command for a restore. `request` is a backup ID with suffixes that encode the
/// operator's choices about users and leases, which become flags.
fn restore_command(request: &str) -> String {
    let (id, users) = backup_id::split_user_choice(request);
    let (id, with_leased) = backup_id::split_with_leased(id);
    let mut command = match id.strip_suffix(UNLEASED_SUFFIX) {
        Some(id) => format!("restore {id} --drop-leased-keys"),
        None if with_leased => format!("restore {id} --with-leased"),
        None => format!("restore {id}"),
    };
    command.push_str(match users {
        Some(UserChoice::Current) => " --users current",
        Some(UserChoice::Backup) => " --users backup",
        None => "",
    });
    command
}
