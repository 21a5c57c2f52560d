//! The health of the members, as operators see it.
//!
//! The event loop runs no planner pass while it waits for the state store or is suspended. Its last
//! assessment would then show members as healthy that may have failed long ago. So the age of each
//! probe response is checked again when the status is computed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::AnswerAge;
use crate::health::serving::{self, Serving};
use crate::health::{member_status, quorum, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::member_status::{MemberStatus, ObservationGap};

/// The text shown for a member whose last probe response has expired since the last planner pass.
pub(super) const NOT_CHECKED_MESSAGE: &str = "has not been checked lately";

/// The current health of the members and of their quorum.
#[derive(Clone, Debug)]
pub struct Health {
    pub members: BTreeMap<SlotName, MemberStatus>,
    /// For each responding member, the number of committed entries that it has not applied yet.
    pub lag: BTreeMap<SlotName, u64>,
    /// The pods whose members were recently seen to be healthy voters.
    pub healthy: BTreeSet<SlotName>,
    /// For each voter, what is known about whether it serves clients.
    pub serving: BTreeMap<SlotName, Serving>,
    /// How many more voter failures the cluster tolerates.
    pub tolerated_failures: usize,
    /// The current leader, as the members report it.
    pub leader: Option<MemberId>,
    /// The manually added members (those without a pod) to which all healthy voters are connected.
    pub connected_unmanaged: BTreeSet<MemberId>,
}

impl Health {
    /// Computes the members' health. `age` is the time since the last planner pass.
    pub(super) fn compute(model: &Assessment<'_>, age: Duration) -> Self {
        let unmanaged = model.state.unmanaged_members().iter();
        let connected = unmanaged.filter(|member| tolerance::is_connected(model, member));
        let voters = quorum::voters(&model.state).into_iter();
        let mut health = Health {
            members: model.pods().map(|pod| (pod, model.status(pod))).collect(),
            lag: model
                .pods()
                .filter_map(|pod| Some((pod, member_status::lag(model, pod)?)))
                .collect(),
            healthy: model
                .pods()
                .filter(|pod| model.status(*pod).is_serving())
                .collect(),
            serving: voters
                .map(|pod| (pod, serving::of_member(model, pod)))
                .collect(),
            tolerated_failures: tolerance::tolerated_failures(model),
            leader: quorum::leader(model),
            connected_unmanaged: connected.map(|member| member.member_id).collect(),
        };
        for pod in pods_with_expired_probes(model, age) {
            health.set_unknown(model, pod);
        }
        health
    }

    fn set_unknown(&mut self, model: &Model, pod: SlotName) {
        let status = MemberStatus::Unobserved {
            gap: ObservationGap::MissedProbe,
            since: model.clock,
        };
        self.members.insert(pod, status);
        self.lag.remove(&pod);
        if let Some(serving) = self.serving.get_mut(&pod) {
            *serving = Serving::Unknown(NOT_CHECKED_MESSAGE.to_owned());
        }
        if self.healthy.remove(&pod) {
            self.tolerated_failures = self.tolerated_failures.saturating_sub(1);
        }
        if self.healthy.is_empty() {
            self.leader = None;
            self.connected_unmanaged.clear();
        }
    }
}

/// Returns the pods whose probe responses were still valid in the last planner pass, but have
/// expired now that the pass is `age` old.
pub fn pods_with_expired_probes(
    model: &Model,
    age: Duration,
) -> impl Iterator<Item = SlotName> {
    model.pods().filter(move |pod| {
        AnswerAge::of(model, *pod).is_some_and(|answer| answer.has_expired_after(age))
    })
}
