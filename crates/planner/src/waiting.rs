//! Why something waits. Nothing waits without one of these.
//!
//! A sentence that only one place says is written there, with `waits!` or `cause!`. Those here are said
//! in several places, or the code asks for them. The scheduler's `sentences.txt` lists all.

/// A [`WaitingReason`]: its code, then its sentence as for `format!`.
macro_rules! waits {
    ($code:ident, $($text:tt)+) => {
        $crate::waiting::WaitingReason::Said {
            code: etcd_conditions::Code::$code.name(),
            text: format!($($text)+),
        }
    };
}

/// A [`Cause`], as for `format!`.
macro_rules! cause {
    ($($text:tt)+) => {
        $crate::waiting::Cause::Said(format!($($text)+))
    };
}

mod advice;
mod cause;
mod offers_refused;
mod quorum_cost;

use std::collections::BTreeMap;

pub use cause::Cause;
use etcd_conditions::{Code, Condition};
use etcd_launch::SlotName;
pub use offers_refused::{OffersRefused, PortCause};
pub use quorum_cost::{StopWouldCostQuorum, WouldLoseQuorum};
use thiserror::Error;

use crate::model::adoption::NotAdopted;
use crate::model::offer::Hostname;
use crate::model::overrides::{Interruption, PlanName, PlanPart};
use crate::model::refusal::{self, OfferRefusal};
use crate::model::target::MissingProtection;
use crate::model::time::Timestamp;

/// Why a pod, or the whole service, does not go on, in the words that operators read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the sentence says it")]
pub enum WaitingReason {
    #[error("{text}")]
    Said { code: &'static str, text: String },
    // Mesos and its offers.
    #[error("{why}. The members keep running, and nothing is started or stopped")]
    NoStore { why: String },
    #[error("waiting for Mesos to report the task's status")]
    Reconciling,
    #[error("{}", self.explanation())]
    NotAdopted { why: NotAdopted },
    #[error("waiting for an offer: no agent has offered resources yet")]
    NoOffer { since: Timestamp },
    #[error("{}", self.explanation())]
    AgentsNotListed,
    #[error("{} received; waiting briefly for more", counted(.offers, "offer"))]
    CollectingOffers { offers: usize },
    #[error("{}", self.explanation())]
    Uninstalling {
        hosts: Vec<Hostname>,
        lost: Vec<Hostname>,
    },
    #[error("{}", self.explanation())]
    Uninstalled { left_behind: Vec<Hostname> },
    /// The agents of the Mesos cluster can never hold all members.
    #[error("cannot be placed: {why}{}", refusal::after("; ", .refusals))]
    CannotBePlaced {
        why: String,
        refusals: BTreeMap<OfferRefusal, usize>,
    },
    #[error("{}", self.explanation())]
    OffersRefused(OffersRefused),
    #[error("waiting for agent {hostname} to offer the pod's reserved resources")]
    OwnResourcesNotOffered { hostname: Hostname },
    #[error("agent {hostname} is unreachable. Its etcd may still run")]
    AgentUnreachable { hostname: Hostname },
    #[error(
        "agent {hostname} is deactivated in Mesos, and makes no offers. A member can start there when \
         it is active again"
    )]
    AgentDeactivated { hostname: Hostname },

    // What operators have told plans and pods.
    #[error("{}", self.explanation())]
    Interrupted { part: PlanPart, by: String },
    #[error(
        "{by} has paused the pod, and etcd does not run. Resume it with `debug pod resume`"
    )]
    Paused { by: String },
    #[error("{}", self.explanation())]
    NotStarted { plan: PlanName },
    #[error("waiting for the step of {pod}, which comes first")]
    EarlierStep { pod: SlotName },
    #[error("{}", self.explanation())]
    AwaitsApproval { part: PlanPart },

    #[error("the member gets no certificates: {why}")]
    NoCertificates { why: String },

    // Other members.
    #[error("waiting for {busy}: one member at a time")]
    OneAtATime { busy: SlotName },
    #[error("{why}")]
    WaitingForOthers { why: Cause },
    #[error(
        "a stop would leave {healthy_without} of {voters} voters healthy, and {} are needed",
        .voters / 2 + 1
    )]
    StopWouldCostQuorum {
        healthy_without: usize,
        voters: usize,
    },
    #[error("waiting for an agent for {}: all initial members start together", listed(.pods))]
    OtherInitialMembers { pods: Vec<SlotName> },

    // New options.
    #[error("{}", self.explanation())]
    TryingOptions { not_had: Option<String> },
    #[error("{}", self.explanation())]
    UpdateFailed { why: String, is_rolled_back: bool },
    #[error("before the upgrade: {why}")]
    BeforeAnotherEtcd { why: Cause },

    // Other sizes.
    #[error("{}", self.explanation())]
    NoRoomToGrow {
        pod: SlotName,
        hostname: Hostname,
        wanted: String,
        lacking: String,
    },
    #[error(
        "agent {hostname} lacks capacity: {wanted} more needed, {lacking} missing. \
         No other agent is suitable{}",
        .refusals.after(": ")
    )]
    NoPlaceToMove {
        hostname: Hostname,
        wanted: String,
        lacking: String,
        refusals: Box<OffersRefused>,
    },
    #[error("waiting for an offer from agent {hostname}, to see whether it has capacity")]
    RoomUnknown { hostname: Hostname },
    #[error("reserving {wanted} more on agent {hostname}")]
    Growing { hostname: Hostname, wanted: String },

    // Another member in its place.
    #[error(
        "waiting up to {seconds} s for an agent with capacity for the new member{}",
        .refusals.after(": ")
    )]
    LookingElsewhere {
        seconds: u64,
        refusals: OffersRefused,
    },
    #[error("{}", self.explanation())]
    NoAgentLeft { hostname: Option<Hostname> },
    #[error("{why}")]
    MembershipUnsettled { why: Cause },
    #[error("the member cannot be removed yet: {why}")]
    RemovalBlocked { why: Cause },

    // Its own task.
    #[error("starting: {phase}")]
    Launching { phase: String },
    #[error("etcd is stopping")]
    Stopping,
    #[error("etcd is not healthy: {why}")]
    NotHealthy { why: String },
    #[error("failed {}, and is tried again within 5 minutes: {last}", times(.failures))]
    BackOff {
        until: Timestamp,
        failures: u32,
        last: String,
    },
    #[error("data behind the cluster: reset or replace the pod (failed {}: {why})", times(.failures))]
    DataBehind { why: String, failures: u32 },
    #[error("data damaged: reset or replace the pod (failed {}: {why})", times(.failures))]
    DataDamaged { why: String, failures: u32 },

    // The whole cluster.
    #[error("all members stop, and the cluster is re-bootstrapped: {why}")]
    AbandoningBirth { why: String },
    #[error("{}", self.explanation())]
    NoBackupToRestore { why: String },
    #[error("{}", self.explanation())]
    Unprotected { missing: Vec<MissingProtection> },
    #[error("no quorum: {what}")]
    NoQuorum { what: String },
    #[error("{}", self.explanation())]
    ShutOut { is_served: bool, members: String },
    #[error("{why}")]
    DataDiffers { why: Cause },
    #[error("{what}")]
    Maintenance { what: Cause },
    #[error("{what}")]
    NoSpace { what: String },
}

impl WaitingReason {
    /// A short fixed name, for metrics and JSON.
    pub fn code(&self) -> &'static str {
        match self {
            WaitingReason::Said { code, .. } => code,
            _ => self.condition_code().name(),
        }
    }

    /// Its row in the table of conditions.
    pub fn condition_code(&self) -> Code {
        match self {
            WaitingReason::Said { code, .. } => Code::named(code),
            WaitingReason::NoStore { .. } => Code::NoStore,
            WaitingReason::Reconciling => Code::Reconciling,
            WaitingReason::NotAdopted { .. } => Code::NotAdopted,
            WaitingReason::NoOffer { .. } => Code::NoOffer,
            WaitingReason::AgentsNotListed => Code::AgentsNotListed,
            WaitingReason::CollectingOffers { .. } => Code::CollectingOffers,
            WaitingReason::Uninstalling { .. } => Code::Uninstalling,
            WaitingReason::Uninstalled { .. } => Code::Uninstalled,
            WaitingReason::CannotBePlaced { .. } => Code::CannotBePlaced,
            WaitingReason::OffersRefused(_) => Code::NoSuitableOffer,
            WaitingReason::OwnResourcesNotOffered { .. } => Code::OwnResourcesNotOffered,
            WaitingReason::Interrupted { .. } => Code::Interrupted,
            WaitingReason::Paused { .. } => Code::Paused,
            WaitingReason::WaitingForOthers { .. } => Code::OthersNotWell,
            WaitingReason::TryingOptions { .. } => Code::TryingOptions,
            WaitingReason::NoRoomToGrow { .. } => Code::NoRoomToGrow,
            WaitingReason::NoPlaceToMove { .. } => Code::NoPlaceToMove,
            WaitingReason::LookingElsewhere { .. } => Code::LookingElsewhere,
            WaitingReason::NoAgentLeft { .. } => Code::NoAgentLeft,
            WaitingReason::RoomUnknown { .. } => Code::RoomUnknown,
            WaitingReason::Growing { .. } => Code::Growing,
            WaitingReason::UpdateFailed { .. } => Code::UpdateFailed,
            WaitingReason::NotStarted { .. } => Code::NotStarted,
            WaitingReason::EarlierStep { .. } => Code::EarlierStep,
            WaitingReason::AwaitsApproval { .. } => Code::AwaitsApproval,
            WaitingReason::NoCertificates { .. } => Code::NoCertificates,
            WaitingReason::OtherInitialMembers { .. } => Code::OtherFounders,
            WaitingReason::BackOff { .. } => Code::BackOff,
            WaitingReason::DataBehind { .. } => Code::DataBehind,
            WaitingReason::DataDamaged { .. } => Code::DataDamaged,
            WaitingReason::DataDiffers { .. } => Code::DataDiffers,
            WaitingReason::BeforeAnotherEtcd { .. } => Code::BeforeAnotherEtcd,
            WaitingReason::Launching { .. } => Code::Launching,
            WaitingReason::NoBackupToRestore { .. } => Code::NoBackupToRestore,
            WaitingReason::Unprotected { .. } => Code::Unprotected,
            WaitingReason::NoQuorum { .. } => Code::NoQuorum,
            WaitingReason::ShutOut { .. } => Code::ShutOut,
            WaitingReason::NotHealthy { .. } => Code::NotHealthy,
            WaitingReason::AgentUnreachable { .. } => Code::AgentUnreachable,
            WaitingReason::AgentDeactivated { .. } => Code::AgentDeactivated,
            WaitingReason::StopWouldCostQuorum { .. } => Code::StopWouldCostQuorum,
            WaitingReason::OneAtATime { .. } => Code::OneAtATime,
            WaitingReason::Maintenance { .. } => Code::Maintenance,
            WaitingReason::NoSpace { .. } => Code::NoSpace,
            WaitingReason::Stopping => Code::Stopping,
            WaitingReason::AbandoningBirth { .. } => Code::AbandoningBirth,
            WaitingReason::RemovalBlocked { .. } => Code::RemovalBlocked,
            WaitingReason::MembershipUnsettled { .. } => Code::MembershipUnsettled,
        }
    }
}

impl From<Condition> for WaitingReason {
    fn from(condition: Condition) -> Self {
        WaitingReason::Said {
            code: condition.code.name(),
            text: condition.to_string(),
        }
    }
}

impl From<StopWouldCostQuorum> for WaitingReason {
    fn from(cost: StopWouldCostQuorum) -> Self {
        WaitingReason::StopWouldCostQuorum {
            healthy_without: cost.healthy_without,
            voters: cost.voters,
        }
    }
}

impl From<&Interruption> for WaitingReason {
    fn from(found: &Interruption) -> Self {
        WaitingReason::Interrupted {
            part: found.at.clone(),
            by: found.by.clone(),
        }
    }
}

/// For the preview of a change that stops the leader. A new leader does not know how much of a lease has passed
/// (<https://github.com/etcd-io/etcd/issues/20273>).
pub const RENEWS_LEASES: &str =
    "The leader changes, so every lease gets its full time again.";

/// etcd's default tokens are in each member's memory, and no snapshot has them (etcd#13134).
pub const ENDS_PASSWORD_SESSIONS: &str = "Clients that log in with a password must log in again at a new member, unless etcd issues JWTs.";

/// How rustls says that it does not know the CA of a certificate.
pub const UNKNOWN_ISSUER: &str = "UnknownIssuer";

fn counted(number: &usize, thing: &str) -> String {
    let plural = if *number == 1 { "" } else { "s" };
    format!("{number} {thing}{plural}")
}

fn times(failures: &u32) -> String {
    match failures {
        1 => "once".to_owned(),
        failures => format!("{failures} times in a row"),
    }
}

fn listed(items: &[impl ToString]) -> String {
    let names: Vec<String> = items.iter().map(ToString::to_string).collect();
    names.join(", ")
}
