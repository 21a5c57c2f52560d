//! The quorum guard. A task is killed only with a [`StopPermit`], and a member is removed only with a
//! [`RemovalPermit`]. Only this module can create them.

use etcd_launch::{MemberId, SlotName};

use super::relaunch;
use super::stopping::runs_no_etcd;
use crate::health::certificates;
use crate::health::quorum::VoterCount;
use crate::health::{
    defragmenting, links, member_list, member_status, other_clusters, planned, quorum,
};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::effect::Effect;
use crate::model::member_status::{MemberStatus, ObservationGap, PlannedWork, Symptom};
use crate::model::observed::MemberSeen;
use crate::model::offer::{AgentId, TaskId};
use crate::model::state::{MembersPhase, RestartRequest, Slot, StopCause};
use crate::reconcile::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

/// The reason why the quorum guard permits stopping a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopJustification {
    /// The other serving voters are a majority.
    QuorumKept,
    /// The member is the only voter. An operator who runs a single member accepts an outage during
    /// its restart.
    SoleVoter,
    /// The member is a learner, or has been removed.
    NotVoter,
    /// The task is paused or has ended, or its etcd keeps crashing.
    EtcdNotRunning,
    /// The cluster has no quorum anyway, and a restart may restore it.
    QuorumAlreadyLost,
    /// The cluster has not formed, or an adoption has yet to identify it from the volumes.
    NoCluster,
    /// A restore or another bootstrap replaces the cluster.
    ClusterBeingReplaced,
    Uninstall,
    /// An operator stops the whole cluster, which ends the quorum on purpose.
    Shutdown,
    /// The task's stop was permitted earlier, and is recorded in the persisted state.
    AlreadyStopping,
    /// The task belongs to no pod, and is not a member of any cluster that could be the current
    /// one.
    StrayTask,
}

/// The quorum guard's permission to kill one task in this planner pass.
#[must_use]
pub(super) struct StopPermit {
    pod: Option<SlotName>,
    task_id: TaskId,
    agent_id: AgentId,
    justification: StopJustification,
}

impl StopPermit {
    fn for_pod(
        draft: &Draft<'_>,
        pod: SlotName,
        justification: StopJustification,
    ) -> Option<Self> {
        let launch = draft.slot(pod).launch()?;
        Some(StopPermit {
            pod: Some(pod),
            task_id: launch.task_id.clone(),
            agent_id: launch.agent_id.clone(),
            justification,
        })
    }

    pub(super) fn task_id(&self) -> &TaskId {
        &self.task_id
    }

    /// Converts the permit into an [`Effect::Kill`]. No other code may create that effect.
    pub(super) fn into_effect(self) -> Effect {
        Effect::Kill {
            pod: self.pod,
            task_id: self.task_id,
            agent_id: self.agent_id,
            is_short: self.justification == StopJustification::ClusterBeingReplaced,
        }
    }
}

/// The quorum guard's permission to remove one member in this planner pass. It is granted only if a
/// majority of the voters serves both before and after the removal.
#[must_use]
pub(crate) struct RemovalPermit {
    pod: SlotName,
    member_id: MemberId,
}

impl RemovalPermit {
    /// Converts the permit into an [`Effect::RemoveMember`]. No other code may create that effect.
    pub(crate) fn into_effect(self) -> Effect {
        let RemovalPermit { pod, member_id } = self;
        Effect::RemoveMember { pod, member_id }
    }
}

/// Returns a permit to remove the pod's member, or why the removal is not safe now. Voters are
/// counted from etcd's member list `members`, because a member that the persisted state has as lost
/// may have been only a learner.
pub(crate) fn request_removal_permit(
    draft: &Draft<'_>,
    pod: SlotName,
    members: &[MemberSeen],
) -> Result<RemovalPermit, Cause> {
    let (slots, target) = (draft.state.slots(), &draft.model.target);
    let member_id = slots[pod].membership().member_id();
    let member_id = member_id.ok_or(Cause::NoMemberList)?;
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let others = draft.count_without(pod).serving;
    // A majority must serve both before and after the removal, and checking the stricter case
    // covers both. If the member serves, that is the majority afterwards, since the member votes on
    // its own removal. If it is down, that is the majority before. The last voter is never removed,
    // because `others` is 0.
    let serves = draft.status(pod).is_serving();
    if others < quorum::majority(voters.saturating_sub(serves.into())) {
        return Err(Cause::TooFewHealthyVoters { others, voters });
    }
    // A pod in the middle of a replacement has two voters but will keep only one, so each such pair
    // needs one extra voter in the count.
    let handover_pairs = slots.iter().filter(|(name, old)| {
        name.is_leaving() && old.votes() && draft.status(old.pod().slot()).is_serving()
    });
    if serves
        && !target.wants(pod)
        && others < usize::from(target.members) + handover_pairs.count()
        && let Some(missing) = draft.wanted_pods().find(|pod| {
            !draft.slot(*pod).votes() || quorum::is_going_down(&draft.state, *pod)
        })
    {
        return Err(Cause::TooFewVotersLeft { missing });
    }
    Ok(RemovalPermit { pod, member_id })
}

/// Whose observations the quorum guard accepts as evidence that a member serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Witnesses {
    Scheduler,
    /// The executors' reports count in addition to the scheduler's probes. Used for `pod restart
    /// --force`, and for an update that replaces expired certificates.
    AlsoExecutors,
}

impl Witnesses {
    fn see_unsettled_membership_change(self, model: &Model) -> bool {
        // If a member kept responding until after the last membership change had settled, that
        // change's result has been seen, even though the member no longer responds.
        let settled_at = model
            .observed
            .membership_asked
            .map(|asked| asked.plus(member_list::SETTLED_AFTER));
        let is_result_observed = self == Witnesses::AlsoExecutors
            && !member_list::change_in_flight(model)
            && model
                .observed
                .slots
                .values()
                .any(|seen| seen.silent_since() > settled_at);
        member_list::is_changing(model) && !is_result_observed
    }

    fn see_serving(self, model: &Assessment<'_>, pod: SlotName) -> bool {
        model.status(pod).is_serving()
            || self == Witnesses::AlsoExecutors
                && !model.responds(pod)
                && model.is_seen_serving(pod)
                // Require current reports, because the executor's last report may be from before
                // its host died.
                && links::is_reporting(model, pod)
    }
}

pub(super) fn permits_for_stray_tasks(
    model: &Assessment<'_>,
) -> impl Iterator<Item = StopPermit> {
    let tasks = model.observed.stray_tasks.iter();
    let tasks = tasks
        .filter(|(task_id, _)| !other_clusters::is_protected_stray_task(model, task_id));
    tasks.map(|(task_id, agent_id)| StopPermit {
        pod: None,
        task_id: task_id.clone(),
        agent_id: agent_id.clone(),
        justification: StopJustification::StrayTask,
    })
}

/// Returns a stop permit that does not depend on the other members' health, or `None` if stopping
/// this member needs the quorum check.
pub(super) fn unconditional_permit(
    draft: &Draft<'_>,
    pod: SlotName,
) -> Option<StopPermit> {
    let (state, slot) = (&draft.state, draft.slot(pod));
    let justification = if state.cluster().phase() == MembersPhase::Stopping {
        StopJustification::ClusterBeingReplaced
    } else if state.uninstall().is_some() {
        StopJustification::Uninstall
    } else if state.is_stopped() {
        StopJustification::Shutdown
    } else if slot.is_stop_requested() {
        StopJustification::AlreadyStopping
    } else if slot.running().is_none_or(|launch| launch.paused) {
        StopJustification::EtcdNotRunning
    } else if state.cluster().is_identity_unknown() {
        StopJustification::NoCluster
    } else if slot.runs_as_former_member() || member_list::is_proven_learner(draft, pod) {
        StopJustification::NotVoter
    } else {
        return None;
    };
    StopPermit::for_pod(draft, pod, justification)
}

/// Returns the permit for a voluntary stop, or why the member has to keep running for now.
pub(super) fn request_stop_permit(
    draft: &Draft<'_>,
    pod: SlotName,
    cause: StopCause,
) -> Result<StopPermit, WaitingReason> {
    let (model, state) = (draft.model, &draft.state);
    let has_failed = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_TIMEOUT, draft.now());
    // A failed member may be restarted or replaced even if Mesos has not reported its task yet.
    let is_repair =
        has_failed && matches!(cause, StopCause::Replace | StopCause::Restart);
    if model.task(pod).is_none() && !is_repair {
        return Err(WaitingReason::Reconciling);
    }
    if defragmenting::busy(model, state, draft.now()) == Some(pod)
        && !runs_no_etcd(model, state, pod)
    {
        return Err(WaitingReason::OneAtATime { busy: pod });
    }
    let unresponsive = unresponsive_justification(draft, pod);
    if let Some(reason) = relaunch::obstacle(model, pod, cause, unresponsive.is_some()) {
        return Err(reason);
    }
    let justification =
        if cause == StopCause::Roll && replaces_expired_certificate(draft, pod) {
            quorum_justification(draft, pod, Witnesses::AlsoExecutors)?
        } else if cause != StopCause::Restart {
            quorum_justification(draft, pod, Witnesses::Scheduler)?
        } else if let Some(justification) = unresponsive {
            justification
        } else if has_failed && is_idle_without_quorum(draft, pod) {
            StopJustification::QuorumAlreadyLost
        } else if draft.slot(pod).restart() == Some(RestartRequest::Forced) {
            quorum_justification(draft, pod, Witnesses::AlsoExecutors)?
        } else {
            quorum_justification(draft, pod, Witnesses::Scheduler)?
        };
    StopPermit::for_pod(draft, pod, justification).ok_or(WaitingReason::Reconciling)
}

/// Whether the target replaces the member's expired certificate with other certificate files. The
/// scheduler cannot connect to members with expired certificates, so an update that waited to see
/// them serve would never begin.
fn replaces_expired_certificate(draft: &Draft<'_>, pod: SlotName) -> bool {
    let target_files = &draft.model.target.tuning.certificate;
    let has_other_files = draft
        .slot(pod)
        .launch_config()
        .is_some_and(|config| config.tuning.certificate != *target_files);
    has_other_files && certificates::has_expired(draft.model, pod)
}

/// Returns why the member must not be taken out of service now, for example for a defragmentation,
/// or `None` if that is safe.
pub(crate) fn out_of_service_obstacle(
    draft: &Draft<'_>,
    pod: SlotName,
) -> Option<WaitingReason> {
    quorum_justification(draft, pod, Witnesses::Scheduler).err()
}

/// Checks that the cluster can do without this member, and returns the reason why it can, or what
/// to wait for. Any other member that has been asked to stop counts as down, even if it still runs.
fn quorum_justification(
    draft: &Draft<'_>,
    pod: SlotName,
    witnesses: Witnesses,
) -> Result<StopJustification, WaitingReason> {
    let (model, state) = (draft.model, &draft.state);
    if !state.cluster().is_formed() {
        return Ok(StopJustification::NoCluster);
    }
    if runs_no_etcd(model, state, pod) {
        return Ok(StopJustification::EtcdNotRunning);
    }
    if state.staging().is_some() {
        return Err(WaitingReason::RestoreIsStaging);
    }
    if let Some(busy) =
        defragmenting::busy(model, state, draft.now()).filter(|busy| *busy != pod)
    {
        return Err(WaitingReason::OneAtATime { busy });
    }
    let count = VoterCount::of(model, state, |other| {
        other != pod && witnesses.see_serving(model, other)
    });
    let is_unprobed =
        |pod: &SlotName| model.status(*pod).gap() == Some(ObservationGap::NotProbedYet);
    if count.allows_stop().is_err()
        && let Some(unprobed) = state.slots().names().find(is_unprobed)
    {
        let why = Cause::NotProbedYet(unprobed);
        return Err(WaitingReason::WaitingForOthers { why });
    }
    count.allows_stop()?;
    let mut others = state.slots().iter().filter(|(other, _)| *other != pod);
    if let Some((busy, _)) = others
        .find(|(other, slot)| is_restarting_or_joining(model, *other, slot, witnesses))
    {
        return Err(WaitingReason::OneAtATime { busy });
    }
    if draft.effects.iter().any(Effect::changes_members)
        || witnesses.see_unsettled_membership_change(model)
    {
        return Err(WaitingReason::MembershipUnsettled {
            why: Cause::MembershipChangeNotListed,
        });
    }
    Ok(if count.is_majority() {
        StopJustification::QuorumKept
    } else {
        StopJustification::SoleVoter
    })
}

/// Whether the member is restarting or joining under the scheduler's control, and is expected to
/// serve again without an operator's help.
pub(super) fn returns_by_itself(
    model: &Assessment<'_>,
    pod: SlotName,
    slot: &Slot,
) -> bool {
    is_restarting_or_joining(model, pod, slot, Witnesses::Scheduler)
}

fn is_restarting_or_joining(
    model: &Assessment<'_>,
    pod: SlotName,
    slot: &Slot,
    witnesses: Witnesses,
) -> bool {
    let is_restarting = slot.launch().is_some_and(|launch| {
        let is_relaunch = launch.follows_stop
            && slot.failures().in_a_row == 0
            && !slot.is_to_be_replaced();
        launch.stop_asked.is_some() || is_relaunch && !witnesses.see_serving(model, pod)
    });
    // A member that has failed after its restart no longer counts as restarting. Otherwise two such
    // members would each wait for the other.
    let has_fault_of_its_own = || {
        let status = model.status(pod);
        witnesses == Witnesses::Scheduler
            && planned_work(status).is_none()
            && status.has_failed_for(member_status::DOWN_TIMEOUT, model.clock)
    };
    (is_restarting || slot.membership().is_joining())
        && slot.paused().is_none()
        && !model.is_unreachable(pod)
        && !planned::is_stop_overdue(model, pod)
        && !has_fault_of_its_own()
}

fn planned_work(status: MemberStatus) -> Option<PlannedWork> {
    match status {
        MemberStatus::OutOfService { operation }
        | MemberStatus::Failing {
            symptom: Symptom::Recovering(operation),
            ..
        } => Some(operation),
        _ => None,
    }
}

/// Whether a member responds neither to the scheduler nor to its executor, and stopping it cannot
/// cost a quorum. Restarting such a member may be what all other work is waiting for.
pub(crate) fn is_unresponsive(draft: &Draft<'_>, pod: SlotName) -> bool {
    unresponsive_justification(draft, pod).is_some()
}

fn unresponsive_justification(
    draft: &Draft<'_>,
    pod: SlotName,
) -> Option<StopJustification> {
    let model = draft.model;
    let is_silent = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_TIMEOUT, draft.now())
        && model.finding(pod).is_inactive();
    // Count the members that serve while this member is silent. They evidently do not depend on it,
    // whatever their peer links report.
    let serving = draft.state.slots().iter().filter(|(other, slot)| {
        !slot.is_stop_requested() && draft.status(*other).is_serving()
    });
    if !is_silent {
        None
    } else if serving.count() >= quorum::majority(quorum::voter_count(&draft.state)) {
        Some(StopJustification::QuorumKept)
    } else {
        is_idle_without_quorum(draft, pod).then_some(StopJustification::QuorumAlreadyLost)
    }
}

/// Whether no quorum can exist, and no other member is about to start. If another member were
/// starting, it might form a quorum together with this member, which then must not be stopped.
fn is_idle_without_quorum(draft: &Draft<'_>, pod: SlotName) -> bool {
    let mut others = draft
        .state
        .slots()
        .iter()
        .filter(|(other, _)| *other != pod);
    quorum::possible_quorum(draft.model, &[]).is_empty()
        && others.all(|(other, slot)| {
            let is_stopping = slot.runs()
                && slot.is_stop_requested()
                && !planned::is_stop_overdue(draft.model, other);
            let is_starting =
                planned_work(draft.status(other)) == Some(PlannedWork::Start);
            !(is_stopping || is_starting) || !draft.is_reachable(other)
        })
}
