//! The transitions of the cluster's life, and how each is written to the stored fields.
//!
//! The diagram is in `docs/development/design/cluster-lifecycle.md`, and a test compares it with [`transition`].

use etcd_launch::{ClusterId, ClusterToken, SlotName};

use crate::model::state::{
    Cluster, Current, Incarnation, Lifecycle, PersistedState, Restore, RestoreSource,
    RestoreStage, Source, SwitchStep,
};
use crate::model::time::Timestamp;

/// Only the members know an adopted cluster's real token, so the stored one names the cluster's ID instead.
const ADOPTED_TOKEN_PREFIX: &str = "adopted-";

/// The stored ID of a cluster that is being adopted. etcd uses no ID 0.
const UNKNOWN_CLUSTER: ClusterId = ClusterId(0);

/// What has happened, or what has been decided.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The initial members are chosen, and this is the cluster that they will form.
    Bootstrap(Incarnation),
    /// An initial member has proved a quorum.
    Quorum,
    /// The initial members cannot form their cluster, for this reason.
    Abandon(String),
    /// No member that was told to stop runs any more.
    AllStopped,

    /// A scheduler without state has found volumes of the service at this time.
    VolumesFound(Timestamp),
    /// The volumes of this cluster are the ones that may start.
    Select(ClusterId),
    /// A quorum of this cluster has named its members at this time.
    MembersNamed(ClusterId, Timestamp),

    /// An operator or `service.reseed_after` asks for a backup, by its ID or as `latest`.
    RequestRestore(String, Request),
    /// An operator or `service.reseed_after` asks for the data of a member.
    RequestReseed(RestoreSource, Request),
    /// The requested backup has passed its check.
    SourceChecked(RestoreSource),
    /// The backup was accepted without a full check, and now needs one.
    CheckAgain,
    /// The requested backup is unusable, so the restore that it was to overtake continues in this state.
    ContinueEarlier(Lifecycle, String),
    /// The restore cannot continue, for this reason.
    Fail(String),
    /// Nothing keeps the members from stopping for other data.
    StopMembers,
    /// The source of a reseed or rollback is unusable or outdated, and this one takes its place.
    ChangeSource(RestoreSource),
    /// All members of the new cluster serve.
    AllJoined,

    /// An operator withdraws a restore that has stopped no member.
    Cancel,
    /// The members that are stopping start again on their untouched data, for this reason.
    Resume(Current, String),
    /// The data from before the restore comes back from this source, for this reason.
    RollBack(RestoreSource, String),
}

/// Who asks for a restore or reseed, and with which flags.
#[derive(Clone, Debug, Default)]
pub(crate) struct Request {
    pub(crate) by: String,
    pub(crate) since: Timestamp,
    pub(crate) fenced: Vec<SlotName>,
    pub(crate) deletes_old: bool,
    pub(crate) without_saving: bool,
}

/// The next state, or `None` if the input does not apply to this one.
pub(super) fn transition(state: Lifecycle, input: &Input) -> Option<Lifecycle> {
    use Lifecycle::{
        AbandoningBootstrap, Absent, Adopting, AwaitingSource, Bootstrapping,
        CheckingSource, Joining, RollingBack, Running, Staging, Switching,
    };
    use Source::{Checked, Previous, Unchecked};
    use SwitchStep::{Outdated, Starting, Stopped, Stopping};

    // Members that are starting have the data that was chosen before this input.
    let after_new_choice = |step| if step == Starting { Outdated } else { step };

    let next = match (input, state) {
        (Input::Bootstrap(_), Absent) => Bootstrapping,
        (Input::Bootstrap(_), Switching(Stopped)) => Switching(Starting),
        (Input::Bootstrap(_), RollingBack(Stopped)) => RollingBack(Starting),
        (Input::Bootstrap(_), _) => return None,

        (Input::Quorum, Bootstrapping | AwaitingSource(Outdated)) => Running,
        (Input::Quorum, Switching(Starting) | RollingBack(Starting)) => Joining,
        // Clients may have written to it, so it is replaced with the care of any other cluster.
        (Input::Quorum, Switching(Outdated)) => Staging(Current::Running, Checked),
        (Input::Quorum, RollingBack(Outdated)) => Staging(Current::Running, Previous),
        (Input::Quorum, CheckingSource(Outdated)) => Staging(Current::Running, Unchecked),
        (Input::Quorum, _) => return None,

        (Input::Abandon(_), Bootstrapping) => AbandoningBootstrap,
        (Input::Abandon(_), Switching(Starting | Outdated)) => Switching(Stopping),
        (Input::Abandon(_), RollingBack(Starting | Outdated)) => RollingBack(Stopping),
        (Input::Abandon(_), AwaitingSource(Outdated)) => AwaitingSource(Stopping),
        (Input::Abandon(_), CheckingSource(Outdated)) => CheckingSource(Stopping),
        (Input::Abandon(_), _) => return None,

        (Input::AllStopped, AbandoningBootstrap) => Absent,
        (Input::AllStopped, Switching(Stopping)) => Switching(Stopped),
        (Input::AllStopped, RollingBack(Stopping)) => RollingBack(Stopped),
        (Input::AllStopped, AwaitingSource(Stopping)) => AwaitingSource(Stopped),
        (Input::AllStopped, CheckingSource(Stopping)) => CheckingSource(Stopped),
        (Input::AllStopped, _) => return None,

        (Input::VolumesFound(_), Absent) => Adopting,
        (Input::VolumesFound(_), _) => return None,

        (Input::Select(_), Adopting | Staging(Current::Adopting, _)) => state,
        (Input::Select(_), _) => return None,

        // A restore was asked for because there was no quorum, so it fails.
        (Input::MembersNamed(..), Adopting | Staging(Current::Adopting, _)) => Running,
        (Input::MembersNamed(..), _) => return None,

        (Input::RequestRestore(..), Absent) => CheckingSource(Stopped),
        (Input::RequestRestore(..), Adopting) => Staging(Current::Adopting, Unchecked),
        (Input::RequestRestore(..), Running | Joining) => {
            Staging(Current::Running, Unchecked)
        }
        (Input::RequestRestore(..), Staging(current, _)) => Staging(current, Unchecked),
        (
            Input::RequestRestore(..),
            Switching(step) | RollingBack(step) | AwaitingSource(step)
            | CheckingSource(step),
        ) => CheckingSource(after_new_choice(step)),
        (Input::RequestRestore(..), _) => return None,

        (Input::RequestReseed(..), Adopting) => Staging(Current::Adopting, Checked),
        (Input::RequestReseed(..), Running | Joining) => {
            Staging(Current::Running, Checked)
        }
        (Input::RequestReseed(..), Staging(current, _)) => Staging(current, Checked),
        (Input::RequestReseed(..), AwaitingSource(Stopped)) => Switching(Stopped),
        (Input::RequestReseed(..), _) => return None,

        (Input::SourceChecked(_), Staging(current, Unchecked)) => {
            Staging(current, Checked)
        }
        (Input::SourceChecked(_), CheckingSource(step)) => Switching(step),
        (Input::SourceChecked(_), _) => return None,

        (Input::CheckAgain, Staging(current, Checked)) => Staging(current, Unchecked),
        (Input::CheckAgain, Switching(Starting)) => CheckingSource(Outdated),
        (Input::CheckAgain, _) => return None,

        (
            Input::ContinueEarlier(earlier, _),
            CheckingSource(_) | Staging(Current::Running, Unchecked),
        ) => *earlier,
        (Input::ContinueEarlier(..), _) => return None,

        (Input::Fail(_), Staging(current, _)) => current.into(),
        (Input::Fail(_), Switching(step) | RollingBack(step) | CheckingSource(step)) => {
            AwaitingSource(after_new_choice(step))
        }
        (Input::Fail(_), _) => return None,

        (Input::StopMembers, Staging(_, Checked) | Switching(Outdated)) => {
            Switching(Stopping)
        }
        (Input::StopMembers, Staging(_, Previous) | RollingBack(Outdated)) => {
            RollingBack(Stopping)
        }
        (Input::StopMembers, _) => return None,

        (Input::ChangeSource(_), Switching(step)) => Switching(after_new_choice(step)),
        (Input::ChangeSource(_), RollingBack(step)) => {
            RollingBack(after_new_choice(step))
        }
        (Input::ChangeSource(_), _) => return None,

        (Input::AllJoined, Joining) => Running,
        (Input::AllJoined, _) => return None,

        (Input::Cancel, Adopting | Running) => state,
        (Input::Cancel, Staging(current, _)) => current.into(),
        (Input::Cancel, _) => return None,

        (
            Input::Resume(current, _),
            Switching(Stopping)
            | RollingBack(Stopping)
            | AwaitingSource(Stopping)
            | CheckingSource(Stopping),
        ) => (*current).into(),
        (Input::Resume(..), _) => return None,

        (
            Input::RollBack(..),
            Switching(step) | RollingBack(step) | AwaitingSource(step)
            | CheckingSource(step),
        ) => RollingBack(after_new_choice(step)),
        (Input::RollBack(..), _) => return None,
    };
    Some(next)
}

/// Takes an input, and returns whether it applied to the current state. If not, nothing is changed.
pub(crate) fn apply(state: &mut PersistedState, input: Input) -> bool {
    let Some(next) = transition(state.lifecycle(), &input) else {
        return false;
    };
    write(state, input);
    debug_assert_eq!(state.lifecycle(), next);
    true
}

/// The cluster whose volumes may start, once an adoption has selected one.
pub(crate) fn selected_cluster(state: &PersistedState) -> Option<ClusterId> {
    let token = &state.cluster.incarnation()?.token;
    let id: ClusterId = token.0.strip_prefix(ADOPTED_TOKEN_PREFIX)?.parse().ok()?;
    (id != UNKNOWN_CLUSTER).then_some(id)
}

/// The input for a backup that has failed its check, for this reason.
pub(super) fn rejection(state: &PersistedState, why: String) -> Input {
    let overtaken = state
        .restore
        .as_ref()
        .is_some_and(|restore| restore.otherwise.is_some());
    if !overtaken {
        return Input::Fail(why);
    }
    let mut continued = state.clone();
    continue_earlier(&mut continued, &why);
    Input::ContinueEarlier(continued.lifecycle(), why)
}

/// The error of the plan `restore`.
pub(crate) fn not_restored(what: &str, why: &str) -> String {
    format!("{what} was not restored: {why}")
}

fn write(state: &mut PersistedState, input: Input) {
    let incarnation = state.cluster.incarnation().cloned();
    let replaces = incarnation.as_ref().map(|cluster| cluster.cluster_id);
    let formed = || incarnation.clone().map_or(Cluster::Unborn, Cluster::Formed);
    let stopping = |why| match incarnation.clone() {
        Some(incarnation) => Cluster::Abandoning { incarnation, why },
        None => Cluster::Unborn,
    };

    match input {
        Input::Bootstrap(incarnation) => state.cluster = Cluster::Forming(incarnation),
        Input::Quorum => state.cluster = formed(),
        Input::Abandon(why) => state.cluster = stopping(why),
        Input::AllStopped => state.cluster = Cluster::Unborn,

        Input::VolumesFound(now) => {
            state.cluster = adopted(UNKNOWN_CLUSTER, UNKNOWN_CLUSTER, now)
        }
        Input::Select(selected) => {
            let since = incarnation.map(|cluster| cluster.since).unwrap_or_default();
            state.cluster = adopted(UNKNOWN_CLUSTER, selected, since);
        }
        Input::MembersNamed(id, now) => {
            state.cluster = adopted(id, id, now);
            if state.is_restoring() {
                fail(state, "the cluster has regained its quorum".to_owned());
            }
        }

        Input::RequestRestore(backup, request) => {
            begin_restore(state, backup, RestoreStage::Preparing, request)
        }
        Input::RequestReseed(from, request) => {
            let what = describe(&from);
            let stage = RestoreStage::Restoring { replaces, from };
            begin_restore(state, what, stage, request);
        }
        Input::SourceChecked(from) => change_restore(state, |restore| {
            if matches!(from, RestoreSource::Backup { .. }) {
                restore.what = describe(&from);
            }
            restore.stage = RestoreStage::Restoring { replaces, from };
            restore.otherwise = None;
        }),
        Input::CheckAgain => change_restore(state, |restore| {
            restore.what = restore.unchecked.take().unwrap_or_default();
            restore.stage = RestoreStage::Preparing;
        }),
        Input::ContinueEarlier(_, why) => continue_earlier(state, &why),
        Input::Fail(why) => fail(state, why),
        Input::StopMembers => {
            let what = state.restore.as_ref().map(|restore| restore.what.as_str());
            state.cluster = stopping(format!("{} is restored", what.unwrap_or_default()));
        }
        Input::ChangeSource(from) => change_restore(state, |restore| {
            restore.stage = RestoreStage::Restoring { replaces, from };
        }),
        Input::AllJoined => {
            change_restore(state, |restore| restore.stage = RestoreStage::Complete)
        }

        Input::Cancel => state.restore = None,
        Input::Resume(_, why) => {
            state.cluster = formed();
            fail(state, why);
            change_restore(state, |restore| restore.before.clear());
        }
        Input::RollBack(from, why) => change_restore(state, |restore| {
            if !restore.is_rollback() {
                restore.refused = Some(not_restored(&restore.what, &why));
                restore.what = "the data from before".to_owned();
            }
            restore.stage = RestoreStage::Restoring { replaces, from };
            restore.otherwise = None;
        }),
    }
}

fn adopted(cluster_id: ClusterId, selected: ClusterId, since: Timestamp) -> Cluster {
    Cluster::Formed(Incarnation {
        token: ClusterToken(format!("{ADOPTED_TOKEN_PREFIX}{selected}")),
        cluster_id,
        since,
        first_raft_index: None,
    })
}

fn describe(source: &RestoreSource) -> String {
    match source {
        RestoreSource::Backup { id, .. } => format!("backup {id}"),
        RestoreSource::Member { pod, .. } => format!("the data of {pod}"),
    }
}

/// A request between two clusters inherits the way back of the restore that it overtakes.
fn begin_restore(
    state: &mut PersistedState,
    what: String,
    stage: RestoreStage,
    request: Request,
) {
    let is_between_clusters = !state.cluster.is_formed();
    let overtaken = state.restore.take().filter(|_| is_between_clusters);
    let (before, is_saved) = match &overtaken {
        Some(overtaken) => (overtaken.before.clone(), overtaken.is_saved),
        None => (Vec::new(), false),
    };
    state.restores += 1;
    state.restore = Some(Restore {
        what,
        by: request.by,
        number: state.restores,
        deletes_old: request.deletes_old,
        without_saving: request.without_saving,
        is_saved,
        fenced: request.fenced,
        refused: None,
        since: request.since,
        stage,
        before,
        otherwise: overtaken
            .filter(|overtaken| overtaken.source().is_some())
            .map(Box::new),
        unchecked: None,
        saved_newer_data_at: None,
    });
}

fn continue_earlier(state: &mut PersistedState, why: &str) {
    change_restore(state, |restore| {
        if let Some(earlier) = restore.otherwise.take() {
            *restore = Restore {
                refused: Some(not_restored(&restore.what, why)),
                ..*earlier
            };
        }
    });
}

fn fail(state: &mut PersistedState, why: String) {
    change_restore(state, |restore| {
        restore.stage = RestoreStage::Failed { why };
        restore.otherwise = None;
    });
}

fn change_restore(state: &mut PersistedState, change: impl FnOnce(&mut Restore)) {
    if let Some(restore) = &mut state.restore {
        change(restore);
    }
}

#[cfg(test)]
mod tests;
