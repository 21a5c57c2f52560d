//! The health of the members, as operators see it.
//!
//! The event loop makes no pass while it waits for its store or is suspended. Its last assessment would then call
//! members healthy that may have failed long ago, so each answer expires when the status is computed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_launch::{MemberId, SlotName};

use crate::health::expiry::AnswerAge;
use crate::health::serving::{self, Serving};
use crate::health::{member_status, quorum, tolerance};
use crate::model::Model;
use crate::model::assessment::Assessment;
use crate::model::member_status::{Gap, MemberStatus};

/// What is said of a member whose last answer has expired since the last pass.
pub(super) const NOT_CHECKED: &str = "has not been checked lately";

/// What is known of the members now.
#[derive(Clone, Debug)]
pub struct Health {
    /// The status of each pod's member.
    pub members: BTreeMap<SlotName, MemberStatus>,
    /// The committed entries that each answering member has not applied.
    pub lag: BTreeMap<SlotName, u64>,
    /// The pods whose members were just seen to be voters in good health.
    pub healthy: BTreeSet<SlotName>,
    /// How well it is known whether each voter serves clients.
    pub serving: BTreeMap<SlotName, Serving>,
    /// How many more voters may fail.
    pub tolerated_failures: usize,
    /// The member that leads, as far as members say.
    pub leader: Option<MemberId>,
    /// The members without a pod that all healthy voters are connected to.
    pub connected_unmanaged: BTreeSet<MemberId>,
}

impl Health {
    /// `age` is the time since the model's last pass.
    pub(super) fn of(model: &Assessment<'_>, age: Duration) -> Self {
        let unmanaged = model.state.unmanaged().iter();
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
        for pod in expired(model, age) {
            health.set_unknown(model, pod);
        }
        health
    }

    fn set_unknown(&mut self, model: &Model, pod: SlotName) {
        let status = MemberStatus::Unobserved {
            gap: Gap::MissedProbe,
            since: model.clock,
        };
        self.members.insert(pod, status);
        self.lag.remove(&pod);
        if let Some(serving) = self.serving.get_mut(&pod) {
            *serving = Serving::NotKnown(NOT_CHECKED.to_owned());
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

/// The pods whose answers counted in the model's last pass, and no longer do at this age of that pass.
pub fn expired(model: &Model, age: Duration) -> impl Iterator<Item = SlotName> {
    model.pods().filter(move |pod| {
        AnswerAge::of(model, *pod).is_some_and(|answer| answer.has_expired_after(age))
    })
}
