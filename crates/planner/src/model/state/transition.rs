//! The transitions of the cluster's lifecycle.
//!
//! The diagram is in `docs/development/design/cluster-lifecycle.md`, and a test compares it with [`Cluster::apply`].

use etcd_launch::{ClusterId, SlotName};

use super::cluster::{ClusterIdentity, ClusterState, Switch};
use super::restore::Overtaken;
use super::{
    Cluster, Incarnation, Initiator, MemberData, Restore, RestoreSource, RestoreStage,
    SlotId,
};
use crate::model::time::Timestamp;

/// An event or decision that may trigger a transition of the cluster's lifecycle.
#[derive(Clone, Debug)]
pub(crate) enum ClusterInput {
    /// The initial members are chosen, and this is the cluster that they will form.
    Bootstrap(Incarnation),
    /// An initial member has proved a quorum.
    Quorum,
    /// The initial members cannot form their cluster, for this reason.
    Abandon(String),
    /// All members that the scheduler was stopping have stopped.
    AllStopped,

    /// A scheduler without persisted state has found volumes of the service at this time, and
    /// begins an adoption.
    VolumesFound(Timestamp),
    /// An adoption has chosen this cluster, so members may be started on its volumes.
    Select(ClusterId),
    /// During an adoption, a quorum of this cluster has returned its member list at this time.
    MembersNamed(ClusterId, Timestamp),

    /// The restore of a backup is requested, by backup ID or as `latest`.
    RequestRestore(String, RestoreRequest),
    /// A reseed from the data of the member in this slot is requested.
    RequestReseed(SlotName, MemberData, RestoreRequest),
    /// The requested backup has passed its check.
    SourceChecked(RestoreSource),
    /// The requested backup is unusable, for this reason. If the request has interrupted an earlier
    /// restore, that restore continues.
    SourceRejected(String),
    /// The backup was accepted without a full check, and now needs one.
    CheckAgain,
    /// The restore cannot continue, for this reason.
    Fail(String),
    /// The restore is ready to stop the current members, so that they can switch to its data.
    StopMembers,
    /// The source of a reseed or rollback is unusable or outdated, and this member's data is used
    /// instead.
    ChangeSource(MemberData),
    /// All members of the new cluster serve.
    AllJoined,

    /// An operator cancels a restore that has not stopped any member yet.
    Cancel,
    /// The restore is aborted for this reason while the members are stopping, and they start again
    /// on their untouched data.
    Resume(String),
    /// The restore is rolled back for this reason, using this member's data from before the
    /// restore.
    RollBack(MemberData, String),
}

/// Who asks for a restore or reseed, and with which flags.
#[derive(Clone, Debug)]
pub(crate) struct RestoreRequest {
    pub(crate) initiator: Initiator,
    pub(crate) requested_at: Timestamp,
    /// The slots whose hosts the operator has declared to be off.
    pub(crate) fenced: Vec<SlotId>,
    pub(crate) deletes_old_data: bool,
    /// Whether the restore may proceed without first saving the current data.
    pub(crate) without_saving: bool,
}

impl RestoreRequest {
    /// Creates a request with no flags set.
    pub(crate) fn new(by: Initiator, since: Timestamp) -> Self {
        RestoreRequest {
            initiator: by,
            requested_at: since,
            fenced: Vec::new(),
            deletes_old_data: false,
            without_saving: false,
        }
    }

    /// Turns the request into a restore. If it interrupts a restore that is between two clusters
    /// (`interrupted`), it inherits that restore's rollback sources.
    fn into_restore(
        self,
        number: u32,
        description: String,
        stage: RestoreStage,
        interrupted: Option<&Restore>,
    ) -> Restore {
        Restore {
            what: description,
            by: self.initiator,
            since: self.requested_at,
            number,
            stage,
            deletes_old: self.deletes_old_data,
            without_saving: self.without_saving,
            is_saved: interrupted.is_some_and(|interrupted| interrupted.is_saved),
            fenced: self.fenced,
            error: None,
            rollback_sources: interrupted
                .map(|it| it.rollback_sources.clone())
                .unwrap_or_default(),
            unchecked: None,
            saved_newer_data_at: None,
        }
    }
}

impl Cluster {
    /// Applies `input` to the lifecycle state machine. Returns `false` and changes nothing if the
    /// input does not apply in the current state.
    pub(crate) fn apply(&mut self, input: ClusterInput) -> bool {
        let number = self.restores + 1;
        let Some(next) = self.state.clone().next(input, number) else {
            return false;
        };
        self.state = next;
        self.restores = self.restores.max(self.restore().map_or(0, |it| it.number));
        true
    }
}

impl ClusterState {
    /// Returns the next state, or `None` if `input` does not apply. `number` is the number that a
    /// newly requested restore gets.
    fn next(self, input: ClusterInput, number: u32) -> Option<ClusterState> {
        use ClusterIdentity::{Adopting, Known};
        use ClusterInput as Input;
        use ClusterState::{
            AbandoningBootstrap, Absent, Bootstrapping, Formed, Joining, Switching,
        };

        Some(match (self, input) {
            (Absent, Input::Bootstrap(attempt)) => Bootstrapping(attempt),
            (Absent, Input::VolumesFound(since)) => Formed {
                identity: Adopting {
                    since,
                    selected: None,
                },
                restore: None,
            },
            (Absent, Input::RequestRestore(backup, request)) => Switching {
                restore: request.into_restore(
                    number,
                    backup,
                    RestoreStage::Checking(None),
                    None,
                ),
                step: Switch::Stopped,
            },
            (Bootstrapping(cluster), Input::Quorum) => formed_state(cluster, None),
            (Bootstrapping(attempt), Input::Abandon(why)) => {
                AbandoningBootstrap { attempt, why }
            }
            (AbandoningBootstrap { .. }, Input::AllStopped) => Absent,

            (Joining { cluster, restore }, Input::AllJoined) => {
                formed_state(cluster, Some(restore.with_stage(RestoreStage::Complete)))
            }
            (
                Joining { cluster, .. },
                input @ (Input::RequestRestore(..) | Input::RequestReseed(..)),
            ) => next_from_formed(Known(cluster), None, input, number)?,
            (Formed { identity, restore }, input) => {
                next_from_formed(identity, restore, input, number)?
            }
            (Switching { restore, step }, input) => {
                next_from_switching(restore, step, input, number)?
            }
            _ => return None,
        })
    }
}

fn formed_state(cluster: Incarnation, restore: Option<Restore>) -> ClusterState {
    let identity = ClusterIdentity::Known(cluster);
    ClusterState::Formed { identity, restore }
}

/// Returns the next state of a formed cluster, whose members no restore has stopped yet. `None` if
/// `input` does not apply.
fn next_from_formed(
    mut identity: ClusterIdentity,
    restore: Option<Restore>,
    input: ClusterInput,
    number: u32,
) -> Option<ClusterState> {
    use ClusterIdentity::{Adopting, Known};
    use ClusterInput as Input;

    let staged_restore = restore.clone().filter(Restore::is_under_way);
    let restore = match (input, &mut identity) {
        (Input::Select(cluster), Adopting { selected, .. }) => {
            *selected = Some(cluster);
            restore
        }
        (Input::MembersNamed(cluster, now), Adopting { .. }) => {
            identity = Known(Incarnation::adopted(cluster, now));
            // A pending restore fails, since it was requested only because there was no quorum.
            let why = "the cluster has regained its quorum".to_owned();
            match staged_restore {
                Some(staged_restore) => Some(staged_restore.into_failed(why)),
                None => restore,
            }
        }
        (Input::RequestRestore(backup, request), _) => {
            Some(request.into_restore(number, backup, RestoreStage::Checking(None), None))
        }
        (Input::RequestReseed(name, member, request), _) => {
            Some(new_reseed(name, member, request, number, None))
        }
        (Input::SourceChecked(source), _) => {
            Some(staged_restore?.with_checked_source(source)?)
        }
        (Input::SourceRejected(why), _) => {
            match (staged_restore?.reject_source(why)?, &identity) {
                ((restore, true), Known(cluster)) => {
                    let cluster = cluster.clone();
                    return Some(ClusterState::Joining { cluster, restore });
                }
                ((restore, _), _) => Some(restore),
            }
        }
        (Input::CheckAgain, _) => Some(staged_restore?.check_again()?),
        (Input::Fail(why), _) => Some(staged_restore?.into_failed(why)),
        (Input::Cancel, _) => None,
        (Input::StopMembers, _) => return stop_members(identity, staged_restore?),
        _ => return None,
    };
    Some(ClusterState::Formed { identity, restore })
}

/// Returns the next state while a restore is between two clusters, or `None` if `input` does not
/// apply.
fn next_from_switching(
    restore: Restore,
    step: Switch,
    input: ClusterInput,
    number: u32,
) -> Option<ClusterState> {
    use ClusterInput as Input;
    use Switch::{Outdated, Starting, Stopped, Stopping};

    let (restore, step) = match (input, step) {
        (Input::Bootstrap(attempt), Stopped) if restore.source().is_some() => {
            (restore, Starting(attempt))
        }
        (Input::Quorum, Starting(cluster)) => {
            return Some(ClusterState::Joining { cluster, restore });
        }
        // The outdated members have formed a cluster after all. Clients may have written to it, so
        // it is replaced with the same precautions as any other cluster.
        (Input::Quorum, Outdated(cluster)) => {
            return Some(formed_state(cluster, Some(restore)));
        }
        (Input::Abandon(why), Starting(attempt) | Outdated(attempt)) => {
            let identity = ClusterIdentity::Known(attempt);
            (restore, Stopping { identity, why })
        }
        (Input::StopMembers, Outdated(attempt)) => {
            return stop_members(ClusterIdentity::Known(attempt), restore);
        }
        (Input::AllStopped, Stopping { .. }) => (restore, Stopped),
        (Input::Resume(why), Stopping { identity, .. }) => {
            let restore = Some(Restore {
                rollback_sources: Vec::new(),
                ..restore.into_failed(why)
            });
            return Some(ClusterState::Formed { identity, restore });
        }

        (Input::RequestRestore(backup, request), step) => {
            let overtaken = restore.source().is_some().then(|| Overtaken {
                restore: restore.clone(),
                has_started: matches!(step, Starting(_)),
            });
            let stage = RestoreStage::Checking(overtaken.map(Box::new));
            (
                request.into_restore(number, backup, stage, Some(&restore)),
                step.after_source_change(),
            )
        }
        (Input::RequestReseed(name, member, request), Stopped)
            if restore.has_failed() =>
        {
            (
                new_reseed(name, member, request, number, Some(&restore)),
                Stopped,
            )
        }
        (Input::SourceChecked(source), step) => {
            (restore.with_checked_source(source)?, step)
        }
        (Input::SourceRejected(why), step) => match (restore.reject_source(why)?, step) {
            ((restore, true), Outdated(attempt)) => (restore, Starting(attempt)),
            ((restore, _), step) => (restore, step),
        },
        (Input::CheckAgain, Starting(attempt)) => {
            (restore.check_again()?, Outdated(attempt))
        }
        (Input::Fail(why), step) if restore.is_under_way() => {
            (restore.into_failed(why), step.after_source_change())
        }
        (Input::ChangeSource(member), step) => (
            restore.with_source_member(member)?,
            step.after_source_change(),
        ),
        (Input::RollBack(member, why), step) => (
            restore.into_rollback(member, &why),
            step.after_source_change(),
        ),
        _ => return None,
    };
    Some(ClusterState::Switching { restore, step })
}

/// Returns the state in which the members stop for `restore`, or `None` if its source has not been
/// checked yet.
fn stop_members(identity: ClusterIdentity, restore: Restore) -> Option<ClusterState> {
    restore.source()?;
    let why = format!("{} is restored", restore.what);
    let step = Switch::Stopping { identity, why };
    Some(ClusterState::Switching { restore, step })
}

fn new_reseed(
    name: SlotName,
    member: MemberData,
    request: RestoreRequest,
    number: u32,
    interrupted: Option<&Restore>,
) -> Restore {
    let stage = RestoreStage::Restoring(RestoreSource::Reseed(member));
    request.into_restore(number, format!("the data of {name}"), stage, interrupted)
}

impl Switch {
    /// Returns the step after the restore's source has changed. Members that are already starting
    /// have the earlier source's data, so `Starting` becomes `Outdated`.
    fn after_source_change(self) -> Switch {
        match self {
            Switch::Starting(attempt) => Switch::Outdated(attempt),
            step => step,
        }
    }
}

/// The transitions of a restore's stage. A method returns `None` if it does not apply in the
/// current stage.
impl Restore {
    fn with_stage(self, stage: RestoreStage) -> Restore {
        Restore { stage, ..self }
    }

    fn into_failed(self, why: String) -> Restore {
        self.with_stage(RestoreStage::Failed(why))
    }

    fn with_checked_source(mut self, source: RestoreSource) -> Option<Restore> {
        if !self.awaits_check() {
            return None;
        }
        if let RestoreSource::Backup { id, .. } = &source {
            self.what = format!("backup {id}");
        }
        Some(self.with_stage(RestoreStage::Restoring(source)))
    }

    /// Handles the rejection of the requested backup. Returns the restore that remains, which is
    /// the interrupted earlier restore if there is one, and whether the current members were
    /// started with that restore's data.
    fn reject_source(self, why: String) -> Option<(Restore, bool)> {
        let error = self.not_restored(&why);
        match self.stage {
            RestoreStage::Checking(None) => Some((self.into_failed(why), false)),
            RestoreStage::Checking(Some(mut overtaken)) => {
                overtaken.restore.error = Some(error);
                Some((overtaken.restore, overtaken.has_started))
            }
            _ => None,
        }
    }

    fn check_again(mut self) -> Option<Restore> {
        let RestoreSource::Backup { .. } = self.source()? else {
            return None;
        };
        self.what = self.unchecked.take().unwrap_or_default();
        Some(self.with_stage(RestoreStage::Checking(None)))
    }

    fn with_source_member(self, member: MemberData) -> Option<Restore> {
        let source = match self.source()? {
            RestoreSource::Reseed(_) => RestoreSource::Reseed(member),
            RestoreSource::Rollback(_) => RestoreSource::Rollback(member),
            RestoreSource::Backup { .. } => return None,
        };
        Some(self.with_stage(RestoreStage::Restoring(source)))
    }

    fn into_rollback(mut self, member: MemberData, why: &str) -> Restore {
        if !self.is_rollback() {
            self.error = Some(self.not_restored(why));
            self.what = "the data from before".to_owned();
        }
        self.with_stage(RestoreStage::Restoring(RestoreSource::Rollback(member)))
    }
}

#[cfg(test)]
mod tests;
