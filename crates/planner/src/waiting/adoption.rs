//! The messages that explain why an earlier service is not adopted, and what an operator can do
//! about it.

use std::fmt;

use etcd_conditions::{Action, PlanCommand, Precondition, Remedy, explanation};

use crate::model::adoption::AdoptionRefusal;
use crate::model::offer::FrameworkId;

impl fmt::Display for AdoptionRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cause, remedies) = self.cause_and_remedies();
        f.write_str(&explanation(&cause, &remedies))
    }
}

impl std::error::Error for AdoptionRefusal {}

impl AdoptionRefusal {
    /// Returns why the service is not adopted, with the remedies. If a remedy has a shell command,
    /// a hint for a secured Mesos follows.
    pub(crate) fn cause_and_remedies(&self) -> (String, Vec<Remedy>) {
        let (cause, mut remedies) = self.cause_and_specific_remedies();
        if remedies
            .iter()
            .flat_map(|remedy| &remedy.actions)
            .any(|action| matches!(action, Action::Shell { .. }))
        {
            remedies.push(Remedy::manual("On a secured Mesos, use https:// and add `--cacert CA_FILE -u PRINCIPAL`"));
        }
        (cause, remedies)
    }

    /// Returns the cause and the remedies that are specific to this variant, without general hints.
    fn cause_and_specific_remedies(&self) -> (String, Vec<Remedy>) {
        let manual = |text: &str| vec![Remedy::manual(text)];
        match self {
            AdoptionRefusal::HasScheduler(framework) => (
                format!("its scheduler is connected to Mesos as framework {framework}"),
                manual(
                    "To take the service over, stop that scheduler. If its host is dead, restart the leading Mesos master, which \
                     stops no task, or wait up to 20 minutes. A drill needs another Mesos",
                ),
            ),
            AdoptionRefusal::SeveralFrameworks(frameworks) => (
                format!("several frameworks have its name and tasks: {frameworks}"),
                vec![Remedy::command("Stop the wrong one with", teardown("ID"))],
            ),
            AdoptionRefusal::AgentsNotRegistered(agents) => (
                format!("agents {agents} are not connected to the new Mesos master yet"),
                manual(&format!(
                    "Bring back agents {agents}, or wait until the Mesos master marks them unreachable, by default 10 minutes \
                     after its election. Until then, `agent list` and `agent gone` know no host"
                )),
            ),
            AdoptionRefusal::VolumesMissing { volumes, running } => {
                let stop = running.as_ref().map(|framework| teardown(&framework.0));
                let stop_instruction = stop
                    .as_ref()
                    .map(|stop| format!("stop the last members with {stop}, and then "));
                let release = Action::ReleaseReservations;
                let compare_volumes = Remedy::command(
                    "If they are permanently lost, have the remaining volumes compared with the backups, which starts no member:",
                    Action::plan(PlanCommand::Start, "recovery"),
                );
                let text = format!(
                    "To delete those volumes instead, with any writes that no backup has, {}run {release}",
                    stop_instruction.unwrap_or_default()
                );
                (
                    format!(
                        "it has no quorum, and no agent shows the volume of {volumes}"
                    ),
                    vec![
                        Remedy::manual("Bring back the agents"),
                        compare_volumes.only_if(Precondition::NothingElseHelps),
                        Remedy::new(text, stop.into_iter().chain([release]))
                            .only_if(Precondition::DataNotNeeded),
                    ],
                )
            }
            AdoptionRefusal::Hidden { what, principal } => (
                format!(
                    "the Mesos master does not show all {what} to principal {principal}, so members may run unseen"
                ),
                manual(&format!(
                    "Give this principal the Mesos permission view_{what}{}",
                    if *what == "frameworks" {
                        " for service.user, or change that option and restart the scheduler"
                    } else {
                        ""
                    }
                )),
            ),
            AdoptionRefusal::MemberVolumesUnknown => (
                "the Mesos master does not show which volume each member uses".to_owned(),
                Vec::new(),
            ),
            AdoptionRefusal::SeveralClusters => (
                "its members belong to several clusters".to_owned(),
                manual("Stop the wrong ones"),
            ),
            AdoptionRefusal::CasMissing(framework) => {
                let stop = teardown(&framework.0);
                let text = format!(
                    "Or stop the members with {stop}. They start again with their data and this scheduler's CAs. Unless \
                     you have restored those, all clients are locked out until they have new certificates"
                );
                (
                    "its members use TLS, and the lost state store had the CAs"
                        .to_owned(),
                    vec![
                        state_location_remedy(),
                        Remedy::command(
                            "If the backup store has a copy, start with the kept ca.key and backup options, and run",
                            Action::RestoreState,
                        ),
                        Remedy::new(text, [stop]).only_if(Precondition::NothingElseHelps),
                    ],
                )
            }
            AdoptionRefusal::StateCopyFound => (
                "this scheduler has no state, and the backup store has the CAs and \
                 options of an earlier installation"
                    .to_owned(),
                vec![
                    state_location_remedy(),
                    Remedy::command(
                        "To review and restore them, run",
                        Action::RestoreState,
                    ),
                    ignore_state_remedy(),
                ],
            ),
            AdoptionRefusal::StateCopiesUnreadable(why) => (
                format!(
                    "this scheduler has no state, and cannot read the state's copies in the backup store: {why}"
                ),
                vec![
                    Remedy::manual("Correct that, and the scheduler continues by itself"),
                    ignore_state_remedy(),
                ],
            ),
            AdoptionRefusal::MoreMembers(count) => (
                "it has more members than node.count".to_owned(),
                manual(&format!("Start with node.count = {count}")),
            ),
            AdoptionRefusal::OtherEtcd { running, ours } => (
                format!("its members run etcd {running}, and this scheduler has {ours}"),
                manual(&format!("Start with etcd {}", running.minor_version())),
            ),
        }
    }
}

/// Returns the cause and remedies that replace those of [`AdoptionRefusal::CasMissing`] once `state
/// restore` has restored the CAs and the members still do not respond.
pub(crate) fn restored_cas_cause_and_remedies(
    framework: &FrameworkId,
) -> (String, Vec<Remedy>) {
    let cause = "the CAs are restored, but no member answers, although Mesos lists most of them as running. They \
                 may have lost their quorum, or use a CA from after the restored copy";
    let stop = teardown(&framework.0);
    let text = format!(
        "Otherwise stop the members with {stop}. They start again with their data and the restored CAs, so only \
         clients of a later CA are locked out"
    );
    let remedies = vec![
        Remedy::manual(
            "If hosts are off, wait until Mesos has noticed that, and the scheduler continues by itself",
        ),
        Remedy::new(text, [stop]).only_if(Precondition::NothingElseHelps),
    ];
    (cause.to_owned(), remedies)
}

/// Advises reverting `scheduler.zookeeper`. A persisted state that seems lost may only be at
/// another path, and reverting the path costs nothing.
fn state_location_remedy() -> Remedy {
    Remedy::manual("If scheduler.zookeeper has changed, set it back")
}

/// Returns the shell command that tears down a Mesos framework and its tasks.
fn teardown(id: &str) -> Action {
    Action::Shell {
        command: format!("curl -d frameworkId={id} http://MASTER:5050/master/teardown"),
    }
}

fn ignore_state_remedy() -> Remedy {
    let text = "For a drill or a new installation, whose new CAs lock out all earlier clients, run";
    Remedy::command(text, Action::IgnoreState).only_if(Precondition::DataNotNeeded)
}
