//! The quorum guard. A task is killed only with a [`StopPermit`], and only this module can create one.

use etcd_launch::PodIndex;

use super::relaunch;
use super::stopping::runs_no_etcd;
use crate::health::serving::{self, NobodyIsServed, Serving};
use crate::health::{
    defragmenting, links, member_list, member_status, planned, quorum, tolerance,
};
use crate::model::Model;
use crate::model::effect::Effect;
use crate::model::member_status::{MemberStatus, Operation, Symptom};
use crate::model::offer::{AgentId, TaskId};
use crate::model::record::{Cluster, Record, Seat, StopCause};
use crate::turn::draft::Draft;
use crate::words::{Cause, StopWouldCostQuorum, WaitingReason};

/// Why a stop costs no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopGround {
    /// The other voters that serve are a majority.
    QuorumKept,
    /// Whoever runs one member accepts an outage during its restart.
    SoleVoter,
    /// The member is a learner, or has been removed.
    NoVoter,
    /// The task is paused or has ended, or its etcd keeps crashing.
    NoEtcd,
    /// There is no quorum, and a restart may bring it back.
    NobodyIsServed,
    /// The cluster has not formed, or the volumes have to show which one it is.
    NoCluster,
    /// A restore or another bootstrap replaces the cluster.
    ClusterEnding,
    Uninstall,
    /// An earlier permit is in the record.
    AlreadyStopping,
    /// The task is no pod's.
    StrayTask,
}

/// The permission to kill one task in this pass.
#[must_use]
pub(super) struct StopPermit {
    pod: Option<PodIndex>,
    task_id: TaskId,
    agent_id: AgentId,
    ground: StopGround,
}

impl StopPermit {
    fn for_pod(draft: &Draft<'_>, pod: PodIndex, ground: StopGround) -> Option<Self> {
        let launch = draft.seat(pod).launch.as_ref()?;
        Some(StopPermit {
            pod: Some(pod),
            task_id: launch.task_id.clone(),
            agent_id: launch.agent_id.clone(),
            ground,
        })
    }

    pub(super) fn task_id(&self) -> &TaskId {
        &self.task_id
    }

    /// The only way to an [`Effect::Kill`].
    pub(super) fn into_effect(self) -> Effect {
        Effect::Kill {
            pod: self.pod,
            task_id: self.task_id,
            agent_id: self.agent_id,
            is_short: self.ground == StopGround::ClusterEnding,
        }
    }
}

/// Whose word counts that a member serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Witnesses {
    Scheduler,
    /// For `pod restart --force`.
    AlsoExecutors,
}

impl Witnesses {
    fn see_membership_change(self, model: &Model) -> bool {
        // Members that no longer answer have shown its result while they still did.
        let settled_at = model
            .observed
            .membership_asked
            .map(|asked| asked.plus(member_list::SETTLED_AFTER));
        let has_shown = self == Witnesses::AlsoExecutors
            && !member_list::change_in_flight(model)
            && model
                .observed
                .seats
                .values()
                .any(|seen| seen.silent_since > settled_at);
        member_list::is_changing(model) && !has_shown
    }

    fn see_serving(self, model: &Model, pod: PodIndex) -> bool {
        member_status::of(model, pod).is_serving()
            || self == Witnesses::AlsoExecutors
                && quorum::fresh_answer(model, pod).is_none()
                && matches!(serving::of_member(model, pod), Serving::Seen(_))
                // Its last word may be from before its host died.
                && links::is_reporting(model, pod)
    }
}

pub(super) fn permits_for_stray_tasks(model: &Model) -> impl Iterator<Item = StopPermit> {
    let tasks = model.observed.stray_tasks.iter();
    tasks.map(|(task_id, agent_id)| StopPermit {
        pod: None,
        task_id: task_id.clone(),
        agent_id: agent_id.clone(),
        ground: StopGround::StrayTask,
    })
}

/// A permit that holds whatever state the other members are in.
pub(super) fn unconditional_permit(
    draft: &Draft<'_>,
    pod: PodIndex,
) -> Option<StopPermit> {
    let (record, seat) = (&draft.record, draft.seat(pod));
    let ground = if matches!(record.cluster, Cluster::Abandoning { .. }) {
        StopGround::ClusterEnding
    } else if record.uninstall.is_some() {
        StopGround::Uninstall
    } else if seat.is_told_to_stop() {
        StopGround::AlreadyStopping
    } else if seat.running().is_none_or(|launch| launch.paused) {
        StopGround::NoEtcd
    } else if record.is_cluster_unknown() {
        StopGround::NoCluster
    } else if seat.runs_as_former_member() || member_list::is_proven_learner(draft, pod) {
        StopGround::NoVoter
    } else {
        return None;
    };
    StopPermit::for_pod(draft, pod, ground)
}

/// The permit for a voluntary stop, or why the member has to keep running for now.
pub(super) fn request_permit(
    draft: &Draft<'_>,
    pod: PodIndex,
    cause: StopCause,
) -> Result<StopPermit, WaitingReason> {
    let (model, record) = (draft.model, &draft.record);
    let has_failed = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_AFTER, draft.now());
    // A failed member is repaired whether or not Mesos reports its task.
    let is_repair =
        has_failed && matches!(cause, StopCause::Replace | StopCause::Restart);
    if model.task(pod).is_none() && !is_repair {
        return Err(WaitingReason::Reconciling);
    }
    if defragmenting::busy(model, record, draft.now()) == Some(pod)
        && !runs_no_etcd(model, record, pod)
    {
        return Err(WaitingReason::OneAtATime { busy: pod });
    }
    let unresponsive = unresponsive_ground(draft, pod);
    if let Some(reason) = relaunch::obstacle(model, pod, cause, unresponsive.is_some()) {
        return Err(reason);
    }
    let ground = if cause != StopCause::Restart {
        quorum_ground(draft, pod, Witnesses::Scheduler)?
    } else if let Some(ground) = unresponsive {
        ground
    } else if has_failed && is_idle_without_quorum(draft, pod) {
        StopGround::NobodyIsServed
    } else if draft.seat(pod).wish.restart_forced {
        quorum_ground(draft, pod, Witnesses::AlsoExecutors)?
    } else {
        quorum_ground(draft, pod, Witnesses::Scheduler)?
    };
    StopPermit::for_pod(draft, pod, ground).ok_or(WaitingReason::Reconciling)
}

/// Why a member may not be kept from serving now, as by a defragmentation.
pub(crate) fn obstacle(draft: &Draft<'_>, pod: PodIndex) -> Option<WaitingReason> {
    quorum_ground(draft, pod, Witnesses::Scheduler).err()
}

/// A member that was told to stop counts as down from then on.
fn quorum_ground(
    draft: &Draft<'_>,
    pod: PodIndex,
    witnesses: Witnesses,
) -> Result<StopGround, WaitingReason> {
    let (model, record) = (draft.model, &draft.record);
    if !record.cluster.is_formed() {
        return Ok(StopGround::NoCluster);
    }
    if runs_no_etcd(model, record, pod) {
        return Ok(StopGround::NoEtcd);
    }
    if record.staging.is_some() {
        return Err(waits!(
            RestoreIsStaging,
            "waiting for the restore, whose data the members are staging"
        ));
    }
    if let Some(busy) =
        defragmenting::busy(model, record, draft.now()).filter(|busy| *busy != pod)
    {
        return Err(WaitingReason::OneAtATime { busy });
    }
    let ground = count_other_voters(model, record, pod, witnesses)?;
    let mut others = record.seats.iter().filter(|(other, _)| *other != pod);
    if let Some((busy, _)) =
        others.find(|(other, seat)| is_being_worked_on(model, *other, seat, witnesses))
    {
        return Err(WaitingReason::OneAtATime { busy });
    }
    if draft.effects.iter().any(Effect::changes_members)
        || witnesses.see_membership_change(model)
    {
        return Err(WaitingReason::MembershipUnsettled {
            why: Cause::ChangeNotShown,
        });
    }
    Ok(ground)
}

fn count_other_voters(
    model: &Model,
    record: &Record,
    pod: PodIndex,
    witnesses: Witnesses,
) -> Result<StopGround, StopWouldCostQuorum> {
    let voters = quorum::voter_count(record);
    if voters <= 1 {
        return Ok(StopGround::SoleVoter);
    }
    let mut others = quorum::voters(record);
    others.retain(|other| {
        *other != pod
            && witnesses.see_serving(model, *other)
            && !quorum::is_going_down(record, *other)
    });
    let healthy_without = tolerance::connected_voters(model, &others);
    if healthy_without >= quorum::majority(voters) {
        Ok(StopGround::QuorumKept)
    } else {
        Err(StopWouldCostQuorum {
            healthy_without,
            voters,
        })
    }
}

/// Whether the scheduler has taken the member out, and will bring it in without help.
pub(super) fn returns_by_itself(model: &Model, pod: PodIndex, seat: &Seat) -> bool {
    is_being_worked_on(model, pod, seat, Witnesses::Scheduler)
}

fn is_being_worked_on(
    model: &Model,
    pod: PodIndex,
    seat: &Seat,
    witnesses: Witnesses,
) -> bool {
    let is_lost = model
        .task(pod)
        .is_some_and(|task| task.state.is_out_of_reach());
    let is_restarting = seat.launch.as_ref().is_some_and(|launch| {
        let is_relaunch = launch.follows_stop
            && seat.failures.in_a_row == 0
            && !seat.is_to_be_replaced();
        launch.stop_asked.is_some() || is_relaunch && !witnesses.see_serving(model, pod)
    });
    // Otherwise two members that fail after their restarts would each wait for the other.
    let has_fault_of_its_own = || {
        let status = member_status::of(model, pod);
        witnesses == Witnesses::Scheduler
            && operation(status).is_none()
            && status.has_failed_for(member_status::DOWN_AFTER, model.clock)
    };
    (is_restarting || seat.membership.joins())
        && seat.wish.paused.is_none()
        && !is_lost
        && !planned::is_stop_overdue(model, pod)
        && !has_fault_of_its_own()
}

fn operation(status: MemberStatus) -> Option<Operation> {
    match status {
        MemberStatus::OutOfService { operation }
        | MemberStatus::Failing {
            symptom: Symptom::Recovering(operation),
            ..
        } => Some(operation),
        _ => None,
    }
}

/// Whether neither the scheduler nor its executor gets an answer from a member, and no quorum depends on it.
/// Its restart may be what everything else waits for.
pub(crate) fn is_unresponsive(draft: &Draft<'_>, pod: PodIndex) -> bool {
    unresponsive_ground(draft, pod).is_some()
}

fn unresponsive_ground(draft: &Draft<'_>, pod: PodIndex) -> Option<StopGround> {
    let (model, record) = (draft.model, &draft.record);
    let is_silent = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_AFTER, draft.now())
        && quorum::fresh_answer(model, pod).is_none()
        && matches!(serving::of_member(model, pod), Serving::Absent(_));
    let serving = record.seats.iter().filter(|(other, seat)| {
        !seat.is_told_to_stop() && draft.status(*other).is_serving()
    });
    if !is_silent {
        None
    } else if serving.count() >= quorum::majority(quorum::voter_count(record)) {
        Some(StopGround::QuorumKept)
    } else {
        is_idle_without_quorum(draft, pod).then_some(StopGround::NobodyIsServed)
    }
}

/// Whether nobody is served, and no other member is about to start. With that one, this one may make a quorum.
fn is_idle_without_quorum(draft: &Draft<'_>, pod: PodIndex) -> bool {
    let mut others = draft.record.seats.iter().filter(|(other, _)| *other != pod);
    NobodyIsServed::seen(draft.model, &[]).is_ok()
        && others.all(|(other, seat)| {
            let is_stopping = seat.runs()
                && seat.is_told_to_stop()
                && !planned::is_stop_overdue(draft.model, other);
            let is_starting = operation(draft.status(other)) == Some(Operation::Start);
            !(is_stopping || is_starting) || !draft.is_reachable(other)
        })
}
