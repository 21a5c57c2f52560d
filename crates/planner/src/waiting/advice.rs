//! The causes and remedies of those waiting reasons that come with advice.

use etcd_conditions::{
    Action, PlanCommand, Pod, Precondition, Remedy, Report, explanation,
};
use etcd_launch::SlotName;

use super::{MemoryShortage, UNKNOWN_ISSUER, WaitingReason, listed};
use crate::model::adoption::AdoptionRefusal;
use crate::model::offer::{Hostname, TaskId};
use crate::model::overrides::PlanName;
use crate::model::state::Initiator;
use crate::model::target::MissingProtection;

impl WaitingReason {
    pub(super) fn explanation(&self) -> String {
        let (cause, remedies) = self.cause_and_remedies();
        let text = explanation(&cause, &remedies);
        match self {
            // The advice to roll back may be wrong here. Only the scheduler knows the previous
            // options, and it corrects the advice only in the conditions of `status`.
            WaitingReason::UpdateFailed { .. } => {
                format!("{text}, or what `status` advises instead")
            }
            _ => text,
        }
    }

    /// Splits the waiting reason into its cause and its remedies. A reason without advice returns
    /// its whole text as the cause.
    pub(crate) fn cause_and_remedies(&self) -> (String, Vec<Remedy>) {
        match self {
            WaitingReason::NotAdopted { why } => {
                let (cause, remedies) = why.cause_and_remedies();
                // Omit the introduction if no earlier service is known to exist. What the master
                // hides may be a service, or nothing at all.
                let introduction = match why {
                    AdoptionRefusal::Hidden { .. } | AdoptionRefusal::StateCopyFound | AdoptionRefusal::StateCopiesUnreadable(_) => "",
                    _ => "an earlier service of this name is not taken over yet: ",
                };
                (format!("{introduction}{cause}"), remedies)
            }
            WaitingReason::BehindOperation { reason, operation } => {
                let (cause, remedies) = reason.cause_and_remedies();
                (format!("{cause}. In the way: {operation}"), remedies)
            }
            WaitingReason::AgentsNotListed => (
                "the Mesos master does not list its agents, which may have an earlier service of this name".to_owned(),
                vec![
                    Remedy::manual("Set scheduler.mesos_credential"),
                    Remedy::manual("If there was no such service, set service.new_cluster").only_if(Precondition::NeverHadData),
                ],
            ),
            WaitingReason::ClusterStopped { by } => (
                format!("{by} has stopped the cluster"),
                vec![Remedy::command("To serve clients again, run", Action::StartCluster)],
            ),
            WaitingReason::Uninstalling { hosts, lost } => uninstalling_advice(hosts, lost),
            WaitingReason::Uninstalled { left_behind } => uninstalled_advice(left_behind),
            WaitingReason::OffersRefused(refused) => {
                let causes = refused.causes();
                let separator = if causes.is_empty() { "" } else { ": " };
                (format!("no offer is suitable{separator}{causes}"), refused.remedies())
            }
            WaitingReason::Interrupted { part, by } => (
                format!("{by} has paused {part}"),
                vec![Remedy::command("Resume the plan with", part.resume_action())],
            ),
            WaitingReason::NotStarted { plan: PlanName::Restore } => (
                "not started".to_owned(),
                vec![Remedy::manual("Start it with `restore ID`")],
            ),
            WaitingReason::NotStarted { plan } => (
                "not started".to_owned(),
                vec![Remedy::command("Start it with", Action::plan(PlanCommand::Start, plan))],
            ),
            WaitingReason::TryingOptions { not_had: None } => (
                "checking on the agent that etcd accepts the new options".to_owned(),
                Vec::new(),
            ),
            WaitingReason::TryingOptions { not_had: Some(why) } => (
                format!("the agent cannot get the new etcd, and the member keeps running: {why}"),
                vec![
                    Remedy::command(
                        "If Mesos' fetcher can, as through a proxy or with a private CA, go on without the trial:",
                        Action::plan(PlanCommand::Resume, PlanName::Update),
                    ),
                    Remedy::manual("Otherwise correct the options with `update start`"),
                ],
            ),
            WaitingReason::AwaitsApproval { part } => (
                "waiting for approval".to_owned(),
                vec![Remedy::command("Continue with", Action::plan(PlanCommand::Resume, part.plan))],
            ),
            WaitingReason::UpdateFailed { why, is_rolled_back } => {
                let rollback = if *is_rolled_back { ". The member runs with its old options" } else { "" };
                let retry = Action::plan(PlanCommand::ForceRestart, PlanName::Update);
                (
                    format!("the update failed: {why}{rollback}"),
                    vec![
                        Remedy::command("Change the options, or retry with", retry),
                        Remedy::command("To roll the options back, run", Action::CancelUpdate),
                    ],
                )
            }
            WaitingReason::NoRoomToGrow { pod, hostname, wanted, lacking } => {
                let replace = Action::ReplacePod { pod: Pod(*pod), elsewhere: true };
                (
                    format!("agent {hostname} lacks capacity: {wanted} more needed, {lacking} missing"),
                    vec![
                        Remedy::command("Free up resources there, or roll back the options with", Action::CancelUpdate),
                        Remedy::command("If another agent has the capacity, set service.move_on_resize, or run", replace)
                            .only_if(Precondition::OtherAgentFits),
                    ],
                )
            }
            WaitingReason::NoAgentLeft { hostname } => {
                let alternative = hostname.as_ref().map(|host| format!(", or bring back {host}"));
                (
                    "waiting for an agent for the new member".to_owned(),
                    vec![Remedy::new(format!("Add an agent{}", alternative.unwrap_or_default()), [Action::AddAgent])],
                )
            }
            WaitingReason::NoBackupToRestore { why } => {
                let restore = Action::Restore { backup: "BACKUP".to_owned(), without_saving: false };
                (
                    format!("no cluster starts without the newest backup, since backup.restore_from is latest: {why}"),
                    vec![
                        Remedy::manual("Check backup.store and backup.credentials. The scheduler tries again by itself"),
                        Remedy::command("To choose a backup of `backup list`, run", restore),
                        Remedy::command("To start with an empty cluster instead, run", Action::set_options(&[("backup.restore_from", "")]))
                            .only_if(Precondition::DataNotNeeded),
                    ],
                )
            }
            WaitingReason::Unprotected { missing } => unprotected_advice(missing),
            WaitingReason::ShutOut { is_served, silent } => shut_out_advice(*is_served, &group_by_error(silent)),
            WaitingReason::RetainedVolume(volume) => volume.cause_and_remedies(),
            WaitingReason::EarlierService { hosts } => (
                format!("an earlier service of this name has reservations on {}", listed(hosts)),
                vec![
                    Remedy::manual("Start with its state store"),
                    Remedy::manual("If its data is not needed, set service.new_cluster").only_if(Precondition::DataNotNeeded),
                ],
            ),
            WaitingReason::Paused { pod, by, task } => paused_advice(*pod, by, task.as_ref()),
            WaitingReason::ClientsSwitch { scheme } => scheme_switch_advice(scheme),
            WaitingReason::ClientsRenew => ca_renewal_advice(),
            WaitingReason::TooLittleMemory(shortage) => memory_shortage_advice(*shortage),
            other => (other.to_string(), Vec::new()),
        }
    }
}

/// Returns the cause and remedies for a bootstrap that is refused because protections are missing.
/// The first remedy adds all of them in one update.
fn unprotected_advice(missing: &[MissingProtection]) -> (String, Vec<Remedy>) {
    const OPEN_ACCESS_CAUSE: &str =
        "everyone who reaches the agents could read and delete all keys";
    let (mut causes, mut settings, mut alternative) = (Vec::new(), Vec::new(), None);
    for protection in missing {
        match protection {
            MissingProtection::Tls => {
                causes.push(OPEN_ACCESS_CAUSE);
                settings.extend([
                    ("etcd.tls_enabled", "true"),
                    ("etcd.client_cert_auth", "true"),
                ]);
                let open = Action::set_options(&[("etcd.tls_enabled", "false")]);
                alternative = Some(Remedy::command(
                    "For a cluster that is open to the network, run",
                    open,
                ));
            }
            MissingProtection::ClientCertificates => {
                causes.push(OPEN_ACCESS_CAUSE);
                settings.push(("etcd.client_cert_auth", "true"));
                let open = Action::set_options(&[("etcd.client_cert_auth", "false")]);
                alternative = Some(Remedy::command(
                    "For a cluster that is open to the network, run",
                    open,
                ));
            }
            MissingProtection::ZooKeeperCredentials => {
                causes.push("any task could switch client certificates off through the state in ZooKeeper");
                settings.push(("scheduler.zookeeper_credentials", "CREDENTIALS_URL"));
            }
            MissingProtection::BackupEncryption => {
                causes.push(
                    "backups would lie unencrypted in the scheduler's sandbox, without backup.store or an AGE_SECRET_KEY in \
                     backup.credentials",
                );
                settings.push(("backup.credentials", "BACKUP_CREDENTIALS_URL"));
            }
        }
    }
    let cause = format!(
        "no cluster is bootstrapped, since {}",
        causes.join(", and ")
    );
    let protect = Remedy::command(
        "To protect the cluster, run",
        Action::set_options(&settings),
    );
    (cause, [protect].into_iter().chain(alternative).collect())
}

/// Returns the cause and remedies for members that do not respond to the scheduler. `has_quorum`
/// comes from an executor's read, which proves a quorum but not that clients can connect.
fn shut_out_advice(has_quorum: bool, members: &str) -> (String, Vec<Remedy>) {
    let check = |introduction: &str| {
        let text = format!(
            "{introduction} the network, the firewall and the certificates between the scheduler and the members"
        );
        Remedy::new(text, [Action::CheckNetwork])
    };
    if !has_quorum {
        let health_check = Action::Shell {
            command: "etcdctl endpoint health".to_owned(),
        };
        return (
            format!(
                "not known whether clients are served: the scheduler gets no answer from {members}"
            ),
            vec![
                Remedy::new(
                    format!(
                        "Ask a member with {health_check} before you restore anything"
                    ),
                    [health_check],
                ),
                check("Then check whether the hosts are up, and"),
            ],
        );
    }
    if members.contains(UNKNOWN_ISSUER) {
        return (
            format!(
                "the members have a quorum, but the scheduler does not know the CA of {members}"
            ),
            vec![Remedy::manual(
                "If the members have pre-issued certificates, add their CA to etcd.tls_ca_certificate",
            )],
        );
    }
    (
        format!(
            "the members have a quorum, but the scheduler gets no answer from {members}"
        ),
        vec![check("Clients may get none either: check")],
    )
}

fn uninstalling_advice(
    hosts: &[Hostname],
    lost_hosts: &[Hostname],
) -> (String, Vec<Remedy>) {
    let mut cause = "the service is being uninstalled".to_owned();
    if !hosts.is_empty() {
        cause += &format!(
            ": waiting for {} to release volumes and resources",
            listed(hosts)
        );
    }
    if lost_hosts.is_empty() {
        return (cause, Vec::new());
    }
    let skip = Action::Uninstall {
        skip_lost_agents: true,
    };
    (
        format!("{cause}. Lost agents: {}", listed(lost_hosts)),
        vec![
            Remedy::command("Bring them back within 10 min, or use", skip)
                .only_if(Precondition::NothingElseHelps),
        ],
    )
}

fn uninstalled_advice(left_behind: &[Hostname]) -> (String, Vec<Remedy>) {
    let mut remedies = vec![Remedy::manual("Stop the scheduler, then delete its state")];
    if !left_behind.is_empty() {
        remedies.push(Remedy::manual(format!(
            "Agents that are lost or have unwritable volumes still have reservations of the service: {}",
            listed(left_behind)
        )));
    }
    ("the service was uninstalled".to_owned(), remedies)
}

/// Returns the cause and remedies for a paused pod. The command to enter the pod uses the task ID,
/// because a leaving member's task has the same name as its successor's.
fn paused_advice(
    pod: SlotName,
    initiator: &Initiator,
    task: Option<&TaskId>,
) -> (String, Vec<Remedy>) {
    let enter = task.map(|task| {
        let command = format!("dcos task exec -it {} bash", task.0);
        Remedy::command("Enter it with", Action::Shell { command })
    });
    let resume = Action::ResumePod { pod: Pod(pod) };
    let resume = Remedy::command("When your work in the pod is done, run", resume)
        .only_if(Precondition::WorkDone);
    (
        format!("{initiator} has paused the pod, and etcd does not run"),
        enter.into_iter().chain([resume]).collect(),
    )
}

fn scheme_switch_advice(scheme: &str) -> (String, Vec<Remedy>) {
    let resume = Action::plan(PlanCommand::Resume, PlanName::SwitchTls);
    let remedy =
        Remedy::command(format!("Move all clients to {scheme}, then run"), resume);
    (
        "members now accept both http and https".to_owned(),
        vec![remedy.only_if(Precondition::ClientsReady)],
    )
}

fn ca_renewal_advice() -> (String, Vec<Remedy>) {
    let show_ca = Action::Show {
        report: Report::Authority,
    };
    let resume = Action::plan(PlanCommand::Resume, PlanName::RotateCa);
    let renew = format!(
        "Give each client the output of {show_ca}, and a new certificate if it has one. Then restart it"
    );
    (
        "clients need the new CA before the old one is dropped".to_owned(),
        vec![
            Remedy::new(renew, [show_ca]),
            Remedy::command("When all clients are ready, run", resume)
                .only_if(Precondition::ClientsReady),
        ],
    )
}

fn memory_shortage_advice(shortage: MemoryShortage) -> (String, Vec<Remedy>) {
    let limit = shortage.limit;
    let cause = match shortage.needed {
        Some(needed) => {
            format!("etcd needs {needed} of memory to replay its WAL, and has {limit}")
        }
        None => format!("killed by its memory limit ({limit})"),
    };
    let raise =
        Action::set_options(&[("node.mem", &shortage.suggested_mem.0.to_string())]);
    (cause, vec![Remedy::command("Run", raise)])
}

/// Formats a list of members with the errors of their probes. Consecutive members with the same
/// error are grouped.
pub(crate) fn group_by_error(silent: &[(SlotName, String)]) -> String {
    let groups = silent
        .chunk_by(|(_, one), (_, other)| one == other)
        .map(|group| {
            let pods: Vec<SlotName> = group.iter().map(|(pod, _)| *pod).collect();
            format!("{} ({})", listed(&pods), group[0].1)
        });
    groups.collect::<Vec<_>>().join(", ")
}
