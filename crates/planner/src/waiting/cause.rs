//! What a procedure waits for, and why it went no further: the second half of many
//! waiting reasons. Here are those that several places give.

use etcd_launch::SlotName;
use thiserror::Error;

/// One cause. Where an operator can help, it names the command.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the sentence says it")]
pub enum Cause {
    #[error("{0}")]
    Said(String),
    // A member has to be somewhere first.
    #[error("waiting for {0} to be healthy")]
    NotHealthy(SlotName),
    #[error("waiting until {0} has been healthy for 10 s without a break")]
    Unproved(SlotName),
    #[error("waiting for {0} to become a voter")]
    NotVoter(SlotName),
    #[error("waiting for the first answer of {0}")]
    NotAsked(SlotName),
    #[error("{0}")]
    Silent(String),
    #[error("{0} is paused. Resume it: `debug pod resume {0}`")]
    Paused(SlotName),

    // Another procedure is under way.
    #[error("waiting until {0} has been restarted or replaced")]
    Restarting(SlotName),
    #[error("waiting until {0} has joined or left the cluster")]
    JoiningOrLeaving(SlotName),
    #[error("waiting until {0} has left the cluster")]
    Leaving(SlotName),
    #[error(
        "waiting until the last replacement is finished, and its old volume may be deleted. See `volume list`"
    )]
    LastReplacement,

    // The member list.
    #[error("waiting for the member list to show the last change")]
    ChangeNotShown,
    #[error("waiting for the current member list")]
    NoMemberList,
    #[error("waiting for the other members to form the cluster")]
    ClusterIsForming,

    // Another etcd.
    #[error("taking a snapshot of all data")]
    TakingSnapshot,
    #[error("asking etcd to {0}")]
    AskingEtcd(String),

    // Databases.
    #[error("compacting old revisions")]
    Compacting,

    // A place that is lost.
    #[error("the pod's reservation is gone")]
    PlaceGone,
    #[error("the pod keeps its old member")]
    OldMemberStays,
}

impl From<Cause> for String {
    fn from(cause: Cause) -> Self {
        cause.to_string()
    }
}
