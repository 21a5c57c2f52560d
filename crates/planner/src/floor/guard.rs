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
use crate::model::member_status::{Gap, MemberStatus, Operation, Symptom};
use crate::model::observed::MemberSeen;
use crate::model::offer::{AgentId, TaskId};
use crate::model::state::{MembersPhase, RestartRequest, Slot, StopCause};
use crate::turn::draft::Draft;
use crate::waiting::{Cause, WaitingReason};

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
    /// An operator stops the whole cluster, which ends the quorum on purpose.
    Shutdown,
    /// An earlier permit is in the state.
    AlreadyStopping,
    /// The task is no pod's, and no member of a cluster that may be the current one.
    StrayTask,
}

/// The permission to kill one task in this pass.
#[must_use]
pub(super) struct StopPermit {
    pod: Option<SlotName>,
    task_id: TaskId,
    agent_id: AgentId,
    ground: StopGround,
}

impl StopPermit {
    fn for_pod(draft: &Draft<'_>, pod: SlotName, ground: StopGround) -> Option<Self> {
        let launch = draft.slot(pod).launch()?;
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

/// The permission to remove one member in this pass. Its ground is a serving majority before and after the removal.
#[must_use]
pub(crate) struct RemovalPermit {
    pod: SlotName,
    member_id: MemberId,
}

impl RemovalPermit {
    /// The only way to an [`Effect::RemoveMember`].
    pub(crate) fn into_effect(self) -> Effect {
        let RemovalPermit { pod, member_id } = self;
        Effect::RemoveMember { pod, member_id }
    }
}

/// etcd's list of `members` says who votes, since a lost member may have been a learner.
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
    // A serving member votes on its own removal, so a majority afterwards is one before, too. Of one that is down,
    // the reverse holds. The last voter has no others.
    let serves = draft.status(pod).is_serving();
    if others < quorum::majority(voters.saturating_sub(serves.into())) {
        return Err(Cause::TooFewHealthyVoters { others, voters });
    }
    // A pod's two members become one.
    let pairs = slots.iter().filter(|(name, old)| {
        name.is_leaving() && old.votes() && draft.status(old.pod().slot()).is_serving()
    });
    if serves
        && !target.wants(pod)
        && others < usize::from(target.members) + pairs.count()
        && let Some(missing) = draft.wanted_pods().find(|pod| {
            !draft.slot(*pod).votes() || quorum::is_going_down(&draft.state, *pod)
        })
    {
        return Err(Cause::TooFewVotersLeft { missing });
    }
    Ok(RemovalPermit { pod, member_id })
}

/// Whose word counts that a member serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Witnesses {
    Scheduler,
    /// For `pod restart --force`, and for an update that replaces expired certificates.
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
                .slots
                .values()
                .any(|seen| seen.silent_since() > settled_at);
        member_list::is_changing(model) && !has_shown
    }

    fn see_serving(self, model: &Assessment<'_>, pod: SlotName) -> bool {
        model.status(pod).is_serving()
            || self == Witnesses::AlsoExecutors
                && !model.responds(pod)
                && model.is_seen_serving(pod)
                // Its last word may be from before its host died.
                && links::is_reporting(model, pod)
    }
}

pub(super) fn permits_for_stray_tasks(
    model: &Assessment<'_>,
) -> impl Iterator<Item = StopPermit> {
    let tasks = model.observed.stray_tasks.iter();
    let tasks = tasks.filter(|(task_id, _)| !other_clusters::is_spared(model, task_id));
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
    pod: SlotName,
) -> Option<StopPermit> {
    let (state, slot) = (&draft.state, draft.slot(pod));
    let ground = if state.cluster().phase() == MembersPhase::Stopping {
        StopGround::ClusterEnding
    } else if state.uninstall().is_some() {
        StopGround::Uninstall
    } else if state.is_stopped() {
        StopGround::Shutdown
    } else if slot.is_told_to_stop() {
        StopGround::AlreadyStopping
    } else if slot.running().is_none_or(|launch| launch.paused) {
        StopGround::NoEtcd
    } else if state.cluster().is_unknown() {
        StopGround::NoCluster
    } else if slot.runs_as_former_member() || member_list::is_proven_learner(draft, pod) {
        StopGround::NoVoter
    } else {
        return None;
    };
    StopPermit::for_pod(draft, pod, ground)
}

/// The permit for a voluntary stop, or why the member has to keep running for now.
pub(super) fn request_permit(
    draft: &Draft<'_>,
    pod: SlotName,
    cause: StopCause,
) -> Result<StopPermit, WaitingReason> {
    let (model, state) = (draft.model, &draft.state);
    let has_failed = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_AFTER, draft.now());
    // A failed member is repaired whether or not Mesos reports its task.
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
    let unresponsive = unresponsive_ground(draft, pod);
    if let Some(reason) = relaunch::obstacle(model, pod, cause, unresponsive.is_some()) {
        return Err(reason);
    }
    let ground = if cause == StopCause::Roll && replaces_expired_certificate(draft, pod) {
        quorum_ground(draft, pod, Witnesses::AlsoExecutors)?
    } else if cause != StopCause::Restart {
        quorum_ground(draft, pod, Witnesses::Scheduler)?
    } else if let Some(ground) = unresponsive {
        ground
    } else if has_failed && is_idle_without_quorum(draft, pod) {
        StopGround::NobodyIsServed
    } else if draft.slot(pod).restart() == Some(RestartRequest::Forced) {
        quorum_ground(draft, pod, Witnesses::AlsoExecutors)?
    } else {
        quorum_ground(draft, pod, Witnesses::Scheduler)?
    };
    StopPermit::for_pod(draft, pod, ground).ok_or(WaitingReason::Reconciling)
}

/// Whether the target has other certificate files in place of the member's expired ones. The scheduler cannot see such
/// members serve, so an update that waited for that would never begin.
fn replaces_expired_certificate(draft: &Draft<'_>, pod: SlotName) -> bool {
    let wanted = &draft.model.target.tuning.certificate;
    let has_other_files = draft
        .slot(pod)
        .launch_config()
        .is_some_and(|config| config.tuning.certificate != *wanted);
    has_other_files && certificates::has_expired(draft.model, pod)
}

/// Why a member may not be kept from serving now, as by a defragmentation.
pub(crate) fn obstacle(draft: &Draft<'_>, pod: SlotName) -> Option<WaitingReason> {
    quorum_ground(draft, pod, Witnesses::Scheduler).err()
}

/// A member that was told to stop counts as down from then on.
fn quorum_ground(
    draft: &Draft<'_>,
    pod: SlotName,
    witnesses: Witnesses,
) -> Result<StopGround, WaitingReason> {
    let (model, state) = (draft.model, &draft.state);
    if !state.cluster().is_formed() {
        return Ok(StopGround::NoCluster);
    }
    if runs_no_etcd(model, state, pod) {
        return Ok(StopGround::NoEtcd);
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
        |pod: &SlotName| model.status(*pod).gap() == Some(Gap::NotProbedYet);
    if count.allows_stop().is_err()
        && let Some(unprobed) = state.slots().names().find(is_unprobed)
    {
        let why = Cause::NotAsked(unprobed);
        return Err(WaitingReason::WaitingForOthers { why });
    }
    count.allows_stop()?;
    let mut others = state.slots().iter().filter(|(other, _)| *other != pod);
    if let Some((busy, _)) =
        others.find(|(other, slot)| is_being_worked_on(model, *other, slot, witnesses))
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
    Ok(if count.is_majority() {
        StopGround::QuorumKept
    } else {
        StopGround::SoleVoter
    })
}

/// Whether the scheduler has taken the member out, and will bring it in without help.
pub(super) fn returns_by_itself(
    model: &Assessment<'_>,
    pod: SlotName,
    slot: &Slot,
) -> bool {
    is_being_worked_on(model, pod, slot, Witnesses::Scheduler)
}

fn is_being_worked_on(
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
    // Otherwise two members that fail after their restarts would each wait for the other.
    let has_fault_of_its_own = || {
        let status = model.status(pod);
        witnesses == Witnesses::Scheduler
            && operation(status).is_none()
            && status.has_failed_for(member_status::DOWN_AFTER, model.clock)
    };
    (is_restarting || slot.membership().joins())
        && slot.paused().is_none()
        && !model.is_unreachable(pod)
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
pub(crate) fn is_unresponsive(draft: &Draft<'_>, pod: SlotName) -> bool {
    unresponsive_ground(draft, pod).is_some()
}

fn unresponsive_ground(draft: &Draft<'_>, pod: SlotName) -> Option<StopGround> {
    let model = draft.model;
    let is_silent = draft
        .status(pod)
        .has_failed_for(member_status::DOWN_AFTER, draft.now())
        && model.finding(pod).is_inactive();
    // These serve without it, whatever their links report.
    let serving = draft.state.slots().iter().filter(|(other, slot)| {
        !slot.is_told_to_stop() && draft.status(*other).is_serving()
    });
    if !is_silent {
        None
    } else if serving.count() >= quorum::majority(quorum::voter_count(&draft.state)) {
        Some(StopGround::QuorumKept)
    } else {
        is_idle_without_quorum(draft, pod).then_some(StopGround::NobodyIsServed)
    }
}

/// Whether nobody is served, and no other member is about to start. With that one, this one may make a quorum.
fn is_idle_without_quorum(draft: &Draft<'_>, pod: SlotName) -> bool {
    let mut others = draft
        .state
        .slots()
        .iter()
        .filter(|(other, _)| *other != pod);
    quorum::possible_quorum(draft.model, &[]).is_empty()
        && others.all(|(other, slot)| {
            let is_stopping = slot.runs()
                && slot.is_told_to_stop()
                && !planned::is_stop_overdue(draft.model, other);
            let is_starting = operation(draft.status(other)) == Some(Operation::Start);
            !(is_stopping || is_starting) || !draft.is_reachable(other)
        })
}
