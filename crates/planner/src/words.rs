//! Why something waits. Nothing waits without one of these.
//!
//! A sentence that only one place says is written there, with `waits!` or `cause!`. Those here are said
//! in several places, or the code asks for them. The scheduler's `sentences.txt` lists all.

/// A [`WaitingReason`]: its code, then its sentence as for `format!`.
macro_rules! waits {
    ($code:ident, $($text:tt)+) => {
        $crate::words::WaitingReason::Said {
            code: stringify!($code),
            text: format!($($text)+),
        }
    };
}

/// A [`Cause`], as for `format!`.
macro_rules! cause {
    ($($text:tt)+) => {
        $crate::words::Cause::Said(format!($($text)+))
    };
}

mod cause;
mod offers_refused;
mod quorum_cost;

use std::collections::BTreeMap;

use etcd_launch::PodIndex;
use thiserror::Error;

use crate::model::adoption::NotAdopted;
use crate::model::offer::Hostname;
use crate::model::overrides::{Interruption, PlanName, PlanPart};
use crate::model::refusal::{self, OfferRefusal};
use crate::model::time::Timestamp;

pub use cause::Cause;
pub use offers_refused::{OffersRefused, PortCause};
pub use quorum_cost::{StopWouldCostQuorum, WouldLoseQuorum};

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
    #[error("{}{why}", earlier_service(why))]
    NotAdopted { why: NotAdopted },
    #[error("waiting for an offer: no agent has offered resources yet")]
    NoOffer { since: Timestamp },
    #[error(
        "the Mesos master does not list its agents, which may have an earlier service of this \
         name. Set scheduler.mesos_credential. If there was no such service, set \
         service.new_cluster"
    )]
    AgentsNotListed,
    #[error("{} received; waiting briefly for more", counted(.offers, "offer"))]
    CollectingOffers { offers: usize },
    #[error("the service is being uninstalled{}", uninstalling(.hosts, .lost))]
    Uninstalling {
        hosts: Vec<Hostname>,
        lost: Vec<Hostname>,
    },
    #[error(
        "the service was uninstalled. Stop the scheduler, then delete its state{}",
        still_reserved(.left_behind)
    )]
    Uninstalled { left_behind: Vec<Hostname> },
    /// The agents of the Mesos cluster can never hold all members.
    #[error("cannot be placed: {why}{}", refusal::after("; ", .refusals))]
    CannotBePlaced {
        why: String,
        refusals: BTreeMap<OfferRefusal, usize>,
    },
    #[error("no offer is suitable{}", .0.after(": "))]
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
    #[error("{by} has paused {part}. Resume it with `{}`", .part.resume_command())]
    Interrupted { part: PlanPart, by: String },
    #[error(
        "{by} has paused the pod, and etcd does not run. Resume it with `debug pod resume`"
    )]
    Paused { by: String },
    #[error("not started. Start it with `plan start {plan}`")]
    NotStarted { plan: PlanName },
    #[error("waiting for the step of {pod}, which comes first")]
    EarlierStep { pod: PodIndex },
    #[error("waiting for approval. Continue with `{}`", .part.resume_command())]
    AwaitsApproval { part: PlanPart },

    #[error("the member gets no certificates: {why}")]
    NoCertificates { why: String },

    // Other members.
    #[error("waiting for {busy}: one member at a time")]
    OneAtATime { busy: PodIndex },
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
    OtherFounders { pods: Vec<PodIndex> },

    // New options.
    #[error("{}", trial(.not_had.as_deref()))]
    TryingOptions { not_had: Option<String> },
    #[error("the update failed: {why}. {}", advice(.went_back))]
    UpdateFailed { why: String, went_back: bool },
    #[error("before the upgrade: {why}")]
    BeforeAnotherEtcd { why: Cause },

    // Other sizes.
    #[error(
        "agent {hostname} lacks capacity: {wanted} more needed, {lacking} missing. \
         Free up resources there, set service.move_on_resize, or run `pod replace {pod}`"
    )]
    NoRoomToGrow {
        pod: PodIndex,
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
    #[error(
        "waiting for an agent for the new member. Add an agent{}",
        or_bring_back(.hostname.as_ref())
    )]
    NoAgentLeft { hostname: Option<Hostname> },
    #[error("{why}")]
    MembershipUnsettled { why: Cause },
    #[error("the lost member cannot be removed yet: {why}")]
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
    #[error("no quorum: {what}")]
    NoQuorum { what: String },
    #[error("{}", shut_out(*.is_served, .members))]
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
            WaitingReason::NoStore { .. } => "no_store",
            WaitingReason::Reconciling => "reconciling",
            WaitingReason::NotAdopted { .. } => "not_adopted",
            WaitingReason::NoOffer { .. } => "no_offer",
            WaitingReason::AgentsNotListed => "agents_not_listed",
            WaitingReason::CollectingOffers { .. } => "collecting_offers",
            WaitingReason::Uninstalling { .. } => "uninstalling",
            WaitingReason::Uninstalled { .. } => "uninstalled",
            WaitingReason::CannotBePlaced { .. } => "cannot_be_placed",
            WaitingReason::OffersRefused(_) => "no_suitable_offer",
            WaitingReason::OwnResourcesNotOffered { .. } => "own_resources_not_offered",
            WaitingReason::Interrupted { .. } => "interrupted",
            WaitingReason::Paused { .. } => "paused",
            WaitingReason::WaitingForOthers { .. } => "others_not_well",
            WaitingReason::TryingOptions { .. } => "trying_options",
            WaitingReason::NoRoomToGrow { .. } => "no_room_to_grow",
            WaitingReason::NoPlaceToMove { .. } => "no_place_to_move",
            WaitingReason::LookingElsewhere { .. } => "looking_elsewhere",
            WaitingReason::NoAgentLeft { .. } => "no_agent_left",
            WaitingReason::RoomUnknown { .. } => "room_unknown",
            WaitingReason::Growing { .. } => "growing",
            WaitingReason::UpdateFailed { .. } => "update_failed",
            WaitingReason::NotStarted { .. } => "not_started",
            WaitingReason::EarlierStep { .. } => "earlier_step",
            WaitingReason::AwaitsApproval { .. } => "awaits_approval",
            WaitingReason::NoCertificates { .. } => "no_certificates",
            WaitingReason::OtherFounders { .. } => "other_founders",
            WaitingReason::BackOff { .. } => "back_off",
            WaitingReason::DataBehind { .. } => "data_behind",
            WaitingReason::DataDamaged { .. } => "data_damaged",
            WaitingReason::DataDiffers { .. } => "data_differs",
            WaitingReason::BeforeAnotherEtcd { .. } => "before_another_etcd",
            WaitingReason::Launching { .. } => "launching",
            WaitingReason::NoQuorum { .. } => "no_quorum",
            WaitingReason::ShutOut { .. } => "shut_out",
            WaitingReason::NotHealthy { .. } => "not_healthy",
            WaitingReason::AgentUnreachable { .. } => "agent_unreachable",
            WaitingReason::AgentDeactivated { .. } => "agent_deactivated",
            WaitingReason::StopWouldCostQuorum { .. } => "stop_would_cost_quorum",
            WaitingReason::OneAtATime { .. } => "one_at_a_time",
            WaitingReason::Maintenance { .. } => "maintenance",
            WaitingReason::NoSpace { .. } => "no_space",
            WaitingReason::Stopping => "stopping",
            WaitingReason::AbandoningBirth { .. } => "abandoning_birth",
            WaitingReason::RemovalBlocked { .. } => "removal_blocked",
            WaitingReason::MembershipUnsettled { .. } => "membership_unsettled",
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

/// How rustls says that it does not know the CA of a certificate.
pub const UNKNOWN_ISSUER: &str = "UnknownIssuer";

fn shut_out(is_served: bool, members: &str) -> String {
    let check = "the network, the firewall and the certificates between the scheduler and the members";
    match is_served {
        true if members.contains(UNKNOWN_ISSUER) => format!(
            "clients are served, but the scheduler does not know the CA of {members}. If the members \
             have pre-issued certificates, add their CA to etcd.tls_ca_certificate"
        ),
        true => format!(
            "clients are served, but the scheduler gets no answer from {members}. Check {check}"
        ),
        false => format!(
            "not known whether clients are served: the scheduler gets no answer from {members}. Ask a \
             member with `etcdctl endpoint health` before you restore anything. Then check whether the hosts \
             are up, and {check}"
        ),
    }
}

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

/// What the master hides may be a service, or nothing.
fn earlier_service(why: &NotAdopted) -> &'static str {
    match why {
        NotAdopted::Hidden { .. } => "",
        _ => "an earlier service of this name is not taken over yet: ",
    }
}

fn uninstalling(hosts: &[Hostname], lost: &[Hostname]) -> String {
    let mut text = String::new();
    if !hosts.is_empty() {
        let hosts = hosts_listed(hosts);
        text = format!(": waiting for {hosts} to release volumes and resources");
    }
    if !lost.is_empty() {
        let hosts = hosts_listed(lost);
        text += &format!(
            ". Lost agents: {hosts}. Bring them back within 10 min, or use \
             `uninstall --skip-lost-agents`"
        );
    }
    text
}

fn still_reserved(hosts: &[Hostname]) -> String {
    match hosts {
        [] => String::new(),
        hosts => format!(
            ". Agents that are lost or have unwritable volumes still have reservations of the service: {}",
            hosts_listed(hosts)
        ),
    }
}

fn hosts_listed(hosts: &[Hostname]) -> String {
    let hosts: Vec<&str> = hosts.iter().map(|host| host.0.as_str()).collect();
    hosts.join(", ")
}

fn or_bring_back(hostname: Option<&Hostname>) -> String {
    hostname.map_or_else(String::new, |it| format!(", or bring back {it}"))
}

fn listed(pods: &[PodIndex]) -> String {
    let names: Vec<String> = pods.iter().map(PodIndex::to_string).collect();
    names.join(", ")
}

fn trial(not_had: Option<&str>) -> String {
    match not_had {
        None => "checking on the agent that etcd accepts the new options".to_owned(),
        Some(why) => {
            format!(
                "the agent cannot get the new etcd, and the member keeps running: {why}"
            )
        }
    }
}

fn advice(went_back: &bool) -> &'static str {
    if *went_back {
        "The member runs with its old options again. Change the options, or retry with \
         `plan force-restart update`"
    } else {
        "Change the options, or retry with `plan force-restart update`"
    }
}
