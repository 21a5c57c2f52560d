//! The record of a pod: its member, its recipe and its launches.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_config::Megabytes;
use serde::{Deserialize, Serialize};

use etcd_launch::{LogPosition, MemberId, PodGeneration, SupersededIdentity};

use super::{Placement, TargetId};
use crate::model::offer::{AgentId, ExecutorId, Hostname, TaskId};
use crate::model::target::{Needs, Recipe};
use crate::model::time::Timestamp;

/// One pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pod {
    /// Incremented with every new place and every launch.
    pub generation: PodGeneration,
    /// The pod's place.
    pub placement: Option<Placement>,
    /// Whether etcd may have been started there as a voter, with any member id. Then the
    /// volume may have important data even if the present member has never started.
    #[serde(default)]
    pub place_was_used: bool,
    /// The pod's member in the cluster.
    pub membership: Membership,
    /// Its newest launch.
    pub launch: Option<Launch>,
    /// Its recent failures.
    pub failures: Failures,
    /// The former members of this pod. Their ids are never used again, and their data on
    /// the volume may be set aside.
    pub superseded: BTreeSet<SupersededIdentity>,
    /// An operator asked for a restart, which is not done yet.
    pub restart_asked: bool,
    /// The request to replace the member. It is kept until the old member's removal is
    /// recorded, or the new member has joined.
    #[serde(default)]
    pub replace: Option<Replace>,
    /// Why the last replacement was given up.
    #[serde(default)]
    pub not_replaced: Option<String>,
    /// How the member is being replaced, once that is decided. The present member has not
    /// begun to leave yet.
    #[serde(default)]
    pub exchange_asked: Option<Exchange>,
    /// The member that left for a new one on this volume, until etcd has removed it. Its data
    /// is untouched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_return: Option<Enrolled>,
    /// An operator has paused it.
    #[serde(default)]
    pub paused: Option<Paused>,
    /// The recipe for launches. `None` in records of older releases.
    #[serde(default)]
    pub recipe: Option<Recipe>,
    /// The update of this pod, if one is under way.
    #[serde(default)]
    pub updating: Option<Updating>,
    /// The target that failed on this pod.
    #[serde(default)]
    pub kept_back: Option<KeptBack>,
    /// Since when the member waits for its successor before it leaves.
    #[serde(default)]
    pub leaving_since: Option<Timestamp>,
    /// The replacement was cancelled: this member stays, and its successor leaves.
    #[serde(default)]
    pub stays: bool,
    /// An operator has said that the host of its place is gone for good.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub host_gone: bool,
    /// The planned maintenance of its agent for which the pod was moved or stopped: when that
    /// begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_for: Option<Timestamp>,
    /// Since when the member is known to be down.
    #[serde(default)]
    pub down_since: Option<Timestamp>,
    /// Whether the pod's step of the deploy plan is complete: its member was a healthy
    /// voter. An operator can restart the step. After it is complete, the recovery plan
    /// takes care of the pod.
    #[serde(default)]
    pub deployed: bool,
    /// How far the log of its member is known to have come.
    #[serde(default)]
    pub reached: Option<Reached>,
}

impl Pod {
    /// Whether its member is a voter that has its data. [`Membership::has_vote`] also counts
    /// lost members.
    pub(crate) fn votes(&self) -> bool {
        self.membership.has_vote() && !self.membership.is_lost()
    }

    /// Whether the host of the pod's member has another address than the other members know.
    pub fn has_moved(&self) -> bool {
        let known = self.membership.enrolled().and_then(|enrolled| {
            let (_, known) = enrolled.peer_url.split_once("://")?;
            Some(known.rsplit_once(':')?.0)
        });
        let address = self.placement.as_ref().map(|it| it.address.as_str());
        let address = address.filter(|address| !address.is_empty());
        known.zip(address).is_some_and(|(known, now)| known != now)
    }

    /// The newest launch, if its task runs. Its etcd may be paused, or may have crashed.
    pub fn running(&self) -> Option<&Launch> {
        self.launch.as_ref().filter(|launch| launch.end.is_none())
    }

    /// Whether its task runs, as far as Mesos has reported.
    pub fn runs(&self) -> bool {
        self.running().is_some()
    }

    /// Whether the scheduler has told the newest task to stop. It may have ended since.
    pub(crate) fn is_told_to_stop(&self) -> bool {
        let launch = self.launch.as_ref();
        launch.is_some_and(|launch| launch.stop_asked.is_some())
    }

    /// How the newest launch has ended. `None` while it runs.
    pub(crate) fn last_end(&self) -> Option<&LaunchEnd> {
        self.launch.as_ref()?.end.as_ref()
    }

    /// Whether the member is to be replaced and has not begun to leave.
    pub(crate) fn is_to_be_replaced(&self) -> bool {
        self.replace.is_some() || self.exchange_asked.is_some()
    }

    /// This target is not tried on the pod again.
    pub(crate) fn keep_back(&mut self, target: &TargetId, why: String, went_back: bool) {
        let target = target.clone();
        self.kept_back = Some(KeptBack {
            target,
            why,
            went_back,
        });
    }

    /// Records the request to replace its member.
    pub(crate) fn ask_to_replace(
        &mut self,
        how: HowToReplace,
        cause: ReplaceCause,
        since: Timestamp,
    ) {
        self.not_replaced = None;
        self.replace = Some(Replace { since, how, cause });
    }

    /// The host of its place.
    pub(crate) fn hostname(&self) -> Option<Hostname> {
        let placement = self.placement.as_ref()?;
        Some(placement.hostname.clone())
    }

    /// How far the log of the pod's present member is known to have come.
    pub fn reached(&self) -> Option<LogPosition> {
        let reached = self.reached.as_ref()?;
        let member_id = self.membership.member_id()?;
        (reached.member_id == member_id).then_some(reached.position)
    }

    /// The recipe of the last launch. `recipe` may already be the one for the next
    /// launch.
    pub fn launched_recipe(&self) -> Option<&Recipe> {
        let updating = self.updating.as_ref().filter(|updating| {
            let launch = self.launch.as_ref();
            launch.is_none_or(|launch| launch.generation <= updating.generation)
        });
        updating.map_or(self.recipe.as_ref(), |it| it.from.as_ref())
    }
}

/// How far a member's log is known to have come on its disk. etcd itself does not notice
/// an older copy of its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The member. The position says nothing about other members.
    pub member_id: MemberId,
    /// The position in the log.
    pub position: LogPosition,
    /// When it was recorded.
    pub at: Timestamp,
}

impl Pod {
    /// Records that etcd was started on the pod's volume, or may have been.
    pub(crate) fn note_started(&mut self) {
        if let Some(enrolled) = self.membership.enrolled_mut() {
            enrolled.started = true;
            self.place_was_used |= !self.membership.is_learner();
        }
    }
}

/// An update of one pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Updating {
    /// Since when the new recipe applies.
    pub since: Timestamp,
    /// The pod's generation at that time. Later launches use the new recipe.
    pub generation: PodGeneration,
    /// The recipe before. `None` if it is not known.
    pub from: Option<Recipe>,
    /// The amounts of resources before, if they change in place.
    #[serde(default)]
    pub needs: Option<Needs>,
}

/// A target that failed on a pod and is not tried there again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptBack {
    /// The target.
    pub target: TargetId,
    /// What failed.
    pub why: String,
    /// Whether the pod has its old recipe: it returned to that, or has never left it.
    pub went_back: bool,
}

/// An operator's pause of a pod: its container and volume stay, and etcd does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    /// The operator.
    pub by: String,
    /// Since when.
    pub since: Timestamp,
}

/// A request to replace a pod's member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replace {
    /// When it was made.
    pub since: Timestamp,
    /// Where the new member may be, and who leaves first.
    pub how: HowToReplace,
    /// Why the member is replaced.
    pub cause: ReplaceCause,
}

/// Why a member is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplaceCause {
    /// An operator asked for it.
    Operator,
    /// It was down for longer than `service.replace_after`.
    Policy,
    /// The target needs a place that the present one cannot be changed to.
    Update,
    /// An operator drains its agent. If no other agent has room, the member stops.
    Drain,
    /// Mesos wants its agent to be empty.
    Maintenance,
}

impl ReplaceCause {
    /// The reason as operators see it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ReplaceCause::Operator => "an operator asked for another member",
            ReplaceCause::Policy => "it was down for longer than service.replace_after",
            ReplaceCause::Update => "the new options need another place",
            ReplaceCause::Drain => "an operator drains its agent",
            ReplaceCause::Maintenance => "Mesos wants its agent to be empty",
        }
    }
}

/// An operator's choices for a replacement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HowToReplace {
    /// Where the new member may be placed.
    pub place: NewPlace,
    /// Whether the old member leaves before the new one has joined.
    pub force: bool,
}

/// Where a new member may be placed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewPlace {
    /// On another agent, or in place if no other agent is suitable.
    #[default]
    Any,
    /// On the same volume.
    InPlace,
    /// Only on another agent.
    Elsewhere,
}

/// How a pod's member is exchanged for a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exchange {
    /// Replace on another agent. The old member leaves after its successor has joined. If
    /// it is down, it leaves first.
    JoinFirst,
    /// Replace on another agent. The old member leaves before its successor has joined.
    LeaveFirst,
    /// Reset: on the same volume. The old member's data there is set aside.
    InPlace,
}

/// A pod's member in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    /// The pod has no member.
    #[default]
    Absent,
    /// A founder, which is a voter from the start.
    Founder(Enrolled),
    /// The scheduler is adding a learner with this peer URL. Whether etcd has added it is
    /// not known yet. This is stored before the call to etcd.
    Adding {
        /// The member's peer URL.
        peer_url: String,
    },
    /// A learner that is not promoted yet.
    Learner(Enrolled),
    /// A voter that joined the formed cluster.
    Voter(Enrolled),
    /// A member whose data is gone for good. It must be removed from the cluster, and
    /// never be started with this id again.
    Lost {
        /// The id to remove.
        member_id: MemberId,
        /// Why it is lost, for operators.
        why: String,
    },
}

/// A member id, and whether it was launched and started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolled {
    /// The member's id in etcd.
    pub member_id: MemberId,
    /// Its peer URL in etcd's member list.
    pub peer_url: String,
    /// Whether a launch with this id was issued. Stored before the launch.
    pub launched: bool,
    /// Whether etcd was reported as started with this id. From then on an empty directory
    /// means lost data.
    pub started: bool,
}

impl Membership {
    /// The member id. `None` if the pod has none yet.
    pub fn member_id(&self) -> Option<MemberId> {
        match self {
            Membership::Absent | Membership::Adding { .. } => None,
            Membership::Founder(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled.member_id),
            Membership::Lost { member_id, .. } => Some(*member_id),
        }
    }

    /// The member id and its use, if the pod may be launched with it.
    pub fn enrolled(&self) -> Option<&Enrolled> {
        match self {
            Membership::Founder(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    /// The same, mutable.
    pub fn enrolled_mut(&mut self) -> Option<&mut Enrolled> {
        match self {
            Membership::Founder(enrolled)
            | Membership::Learner(enrolled)
            | Membership::Voter(enrolled) => Some(enrolled),
            Membership::Absent | Membership::Adding { .. } | Membership::Lost { .. } => {
                None
            }
        }
    }

    /// Whether the member counts for the quorum. A lost one does until it is removed.
    pub fn has_vote(&self) -> bool {
        matches!(
            self,
            Membership::Founder(_) | Membership::Voter(_) | Membership::Lost { .. }
        )
    }

    /// Whether the member's data is gone for good.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Membership::Lost { .. })
    }

    /// Whether the member was added and has no vote yet.
    pub(crate) fn is_learner(&self) -> bool {
        matches!(self, Membership::Learner(_))
    }

    /// Whether the member is on its way to a vote.
    pub(crate) fn joins(&self) -> bool {
        matches!(self, Membership::Adding { .. } | Membership::Learner(_))
    }
}

/// One launch of a pod's task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Launch {
    /// The task.
    pub task_id: TaskId,
    /// Its executor.
    pub executor_id: ExecutorId,
    /// The agent.
    pub agent_id: AgentId,
    /// The pod's generation at the launch.
    pub generation: PodGeneration,
    /// When it was issued.
    pub issued: Timestamp,
    /// The target that it was made from.
    pub target: TargetId,
    /// The member that it was made for. `None` in records of older releases.
    #[serde(default)]
    pub member_id: Option<MemberId>,
    /// Whether the task runs without etcd.
    #[serde(default)]
    pub paused: bool,
    /// Whether the scheduler stopped the task before. Then the member counts as stopped
    /// by the scheduler until it is healthy.
    #[serde(default)]
    pub follows_stop: bool,
    /// Whether its agent or executor has ever reported it. If not, the launch may never
    /// have reached the agent.
    #[serde(default)]
    pub seen: bool,
    /// The memory that it has beyond that of its place.
    #[serde(default)]
    pub lent_mem: Megabytes,
    /// Why the scheduler is stopping it. Stored before the first KILL.
    pub stop_asked: Option<StopCause>,
    /// How it ended.
    pub end: Option<LaunchEnd>,
}

/// Why the scheduler stops a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopCause {
    /// An operator asked for a restart.
    Restart,
    /// A rolling restart or an update restarts it.
    Roll,
    /// An operator paused or resumed it.
    Pause,
    /// Its member is being replaced, elsewhere or on the same volume.
    Replace,
    /// A founder was lost before the cluster formed, so all founders start again.
    AbandonedBirth,
    /// The service is being uninstalled.
    Uninstall,
}

/// How a launch ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchEnd {
    /// When the scheduler learned of it.
    pub at: Timestamp,
    /// What it means for the pod.
    pub kind: EndKind,
    /// The reason, as reported by Mesos or the executor.
    pub why: String,
}

/// What the end of a launch means for the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndKind {
    /// The scheduler had stopped it.
    Asked,
    /// It failed. It is launched again on the same volume, with growing delays.
    Failed,
    /// Mesos lost it. It is launched again if its volume is still there.
    Gone,
    /// The executor found no data of the member, so the member is lost.
    DataMissing,
    /// The executor cannot use the volume, and etcd was never started there. The pod gets
    /// another place.
    PlaceUnusable,
    /// The data on the volume is older than the member's last known state.
    DataBehind,
    /// etcd cannot continue with the data on the volume.
    DataDamaged,
    /// etcd has reached the container's limit of memory, or would reach it.
    TooLittleMemory {
        /// What is enough for a start, if the executor has told.
        needed: Option<Megabytes>,
    },
    /// An operator marked the agent as gone, with everything on it.
    AgentGivenUp,
}

/// A pod's failures, for the delay between launches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// Failed launches in a row.
    pub in_a_row: u32,
    /// The newest reason.
    pub last: Option<String>,
    /// When the next launch is allowed.
    pub retry_at: Option<Timestamp>,
}

/// Delay after the first failed launch. It doubles with every further failure.
const BACK_OFF_FIRST: Duration = Duration::from_secs(1);

/// Longest delay between launches, as in the SDK. A repaired agent is in use again within
/// minutes.
const BACK_OFF_AT_MOST: Duration = Duration::from_secs(300);

/// The delay before the next launch, given the number of failures before the newest one.
pub(crate) fn back_off(failures_before: u32) -> Duration {
    BACK_OFF_FIRST
        .saturating_mul(1 << failures_before.min(16))
        .min(BACK_OFF_AT_MOST)
}

impl Failures {
    /// Notes a failed launch.
    pub(crate) fn note(&mut self, why: &str, now: Timestamp) {
        self.retry_at = Some(now.plus(back_off(self.in_a_row)));
        self.in_a_row += 1;
        self.last = Some(why.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_off_doubles_to_a_limit() {
        let seconds: Vec<u64> = (0..11).map(|n| back_off(n).as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        assert_eq!(back_off(u32::MAX), BACK_OFF_AT_MOST);
    }
}
