//! The waiting reason for a retained volume, which waits to be backed up or to be released by an
//! operator.

use std::fmt;

use etcd_conditions::{Action, Code, PlanCommand, Pod, Precondition, Remedy};
use etcd_launch::SlotName;

use crate::model::offer::Hostname;
use crate::model::overrides::{PhaseName, PlanName, PlanPart};
use crate::model::state::VolumeBackup;

/// A volume that its member has left, and what an operator can do with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedVolume {
    pub pod: SlotName,
    pub host: Hostname,
    pub state: RetainedState,
    /// How an operator can back up the volume. `None` if a backup is not needed or not possible.
    pub save: Option<SaveChoice>,
    /// How an operator can release the volume. `None` if that is not possible now.
    pub release: Option<ReleaseChoice>,
}

/// What is known of the data on a retained volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RetainedState {
    /// The volume is being backed up. The string describes the progress.
    Saving(String),
    /// Backing up the volume has failed for the given reason.
    SaveFailed(String),
    /// The volume has been backed up.
    Saved(SaveResult),
    /// The agent cannot write to the volume, so it cannot delete it either.
    Unwritable,
    /// The volume may have data that is in no backup.
    Unsaved,
    /// The volume's pod is part of the target again, but has no reservation yet.
    AwaitsPod,
    /// The member has left the cluster, which has all its writes.
    Redundant {
        /// Whether the pod has another member now.
        has_successor: bool,
    },
}

/// The result of successfully backing up a volume. It is displayed as the predicate of a sentence
/// about the volume, such as "is empty".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SaveResult {
    /// The volume has no data that a client could have written.
    Empty,
    /// These backups have the volume's data.
    Backups(Vec<VolumeBackup>),
}

/// What an operator has to do to back up a retained volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveChoice {
    /// Running `backup create --retained` is enough.
    Possible,
    /// The cause of the last failure has to be repaired first.
    AfterRepair,
    /// The volume's agent has to return first.
    AfterAgentReturns,
}

/// What releasing a pod's retained volumes would do. One command releases all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseChoice {
    pub pod: SlotName,
    /// The number of the pod's retained volumes.
    pub volume_count: usize,
    /// The agents on which a volume has to be repaired first.
    pub unwritable_hosts: Vec<Hostname>,
    /// Whether one of the volumes cannot be backed up, so that it can be deleted only by discarding
    /// its data.
    pub is_unsavable: bool,
    /// Whether the release first backs up one of the volumes.
    pub needs_save: bool,
}

impl RetainedVolume {
    pub(crate) fn code(&self) -> Code {
        match self.state {
            RetainedState::Saving(_) => Code::SavingReplacedData,
            RetainedState::SaveFailed(_) | RetainedState::Unsaved => Code::VolumeUnread,
            RetainedState::Unwritable => Code::VolumeUnwritable,
            RetainedState::Saved(_)
            | RetainedState::Redundant { .. }
            | RetainedState::AwaitsPod => Code::VolumeKept,
        }
    }

    /// Returns the cause and remedies for the retained volume. A volume that is already backed up
    /// gets no remedies, since nobody has to act. Its cause names the release command instead.
    pub(crate) fn cause_and_remedies(&self) -> (String, Vec<Remedy>) {
        let RetainedVolume { pod, host, .. } = self;
        let release = self.release.as_ref().map(ReleaseChoice::remedy);
        let cause = match &self.state {
            RetainedState::Saving(progress) => {
                format!("saving the former volume of {pod} on agent {host}: {progress}")
            }
            RetainedState::SaveFailed(failure) => {
                format!(
                    "the former volume of {pod} on agent {host} is not saved: {failure}"
                )
            }
            RetainedState::Unwritable => format!(
                "the former volume of {pod} is unwritable, and deleting it would make the Mesos agent exit"
            ),
            RetainedState::Unsaved => format!(
                "a former volume of {pod} on agent {host} may have data that is in no backup"
            ),
            RetainedState::AwaitsPod => format!(
                "waits for a place, and reuses its former volume on agent {host} if no other agent fits"
            ),
            RetainedState::Saved(result) => {
                let cause = format!("its former volume on agent {host} {result}");
                let text = etcd_conditions::explanation(&cause, release.as_slice());
                return (text, Vec::new());
            }
            RetainedState::Redundant { has_successor } => {
                let release = Action::plan(PlanCommand::Resume, PlanName::Decommission);
                let subject = if *has_successor {
                    "its former member "
                } else {
                    ""
                };
                format!(
                    "{subject}left the cluster. Its volume on {host} is kept until you run {release}"
                )
            }
        };
        let save = self.save.map(|choice| self.save_remedy(choice));
        (cause, save.into_iter().chain(release).collect())
    }

    fn save_remedy(&self, choice: SaveChoice) -> Remedy {
        let save = Action::SaveVolume { pod: Pod(self.pod) };
        match choice {
            SaveChoice::Possible => Remedy::command("To save it as a backup, run", save),
            SaveChoice::AfterRepair => {
                let repair = Action::RepairHost {
                    host: self.host.0.clone(),
                };
                Remedy::new(format!("Repair that, then run {save}"), [repair, save])
            }
            SaveChoice::AfterAgentReturns => Remedy::manual(format!(
                "To save it, bring back agent {} first",
                self.host
            )),
        }
    }
}

impl ReleaseChoice {
    pub(crate) fn remedy(&self) -> Remedy {
        let (pod, plan) = (self.pod, PlanName::Decommission);
        let resume = PlanPart::phase(plan, PhaseName::of(plan, pod)).resume_action();
        let volumes = match self.volume_count {
            1 => "the volume".to_owned(),
            count => format!("ALL {count} retained volumes of {pod}"),
        };
        let (action, effect) = if self.is_unsavable {
            let discard = Action::DiscardVolumes { pod: Pod(pod) };
            (discard, format!("{volumes} without a backup"))
        } else if self.needs_save {
            (resume, format!("{volumes} after a backup"))
        } else {
            (resume, volumes)
        };
        let hosts: Vec<String> = self
            .unwritable_hosts
            .iter()
            .map(|host| host.0.clone())
            .collect();
        let remedy = if hosts.is_empty() {
            Remedy::command(format!("To delete {effect}, run"), action)
        } else {
            let text = format!(
                "Repair the volume on agent {}, then run {action}, which deletes {effect}",
                hosts.join(" and on ")
            );
            let repairs = hosts.into_iter().map(|host| Action::RepairHost { host });
            Remedy::new(text, repairs.chain([action]))
        };
        if self.is_unsavable {
            remedy.only_if(Precondition::DataNotNeeded)
        } else {
            remedy
        }
    }
}

impl fmt::Display for SaveResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SaveResult::Backups(backups) = self else {
            return f.write_str("is empty");
        };
        let describe = |backup: &VolumeBackup| {
            let qualifier = if backup.is_database_only {
                " (its database alone)"
            } else {
                ""
            };
            format!("backup {}{qualifier}", backup.id)
        };
        let backups: Vec<String> = backups.iter().map(describe).collect();
        write!(f, "is saved as {}", backups.join(" and "))
    }
}
