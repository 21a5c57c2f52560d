//! A dry run of the plans `update` and `switch-tls` on a copy of the persisted state, in which every step succeeds.

use std::collections::BTreeMap;

use etcd_launch::PodIndex;

use super::state::{self, Input};
use super::{Method, method};
use crate::changes;
use crate::changes::lifecycle::transition;
use crate::changes::rollout::{MemberChange, Prerequisite, Rollout};
use crate::health::assess;
use crate::members::recipe;
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::record::Seat;
use crate::places::offers_refused;
use crate::words::PortCause;

/// No member needs more steps in one plan.
const MAX_STEPS_PER_MEMBER: usize = 8;

struct DryRun {
    model: Model,
    members: BTreeMap<PodIndex, MemberChange>,
    prerequisites: Vec<Prerequisite>,
}

pub(crate) fn dry_run(model: &Model) -> Rollout {
    let mut run = DryRun::new(model);
    run.complete(PlanName::Update, Prerequisite::CanaryApproval);
    // TLS is switched only in a cluster that has formed.
    if transition::apply(&mut run.model.record, transition::Input::Quorum) {
        run.complete(PlanName::Update, Prerequisite::CanaryApproval);
    }
    run.complete(PlanName::SwitchTls, Prerequisite::ClientApproval);
    run.prerequisites
        .sort_by_key(|prerequisite| *prerequisite as u8);
    run.prerequisites.dedup();
    Rollout {
        members: run.members.into_values().collect(),
        prerequisites: run.prerequisites,
        missing_ports: missing_ports(model),
    }
}

fn missing_ports(model: &Model) -> Vec<u16> {
    let Some(agents) = &model.observed.agents else {
        return Vec::new();
    };
    if agents.is_empty() || !model.target.reserves_ports() {
        return Vec::new();
    }
    let is_missing = |port, agent| {
        offers_refused::why_no_port(model, &model.record, agent, port)
            == Some(PortCause::NotThere)
    };
    let mut ports = model.target.needs.ports();
    ports.retain(|port| agents.keys().all(|agent| is_missing(*port, agent)));
    ports
}

/// A successor that the target does not accept gives way to its old member.
fn staying_slot(model: &Model, pod: PodIndex) -> Option<&Seat> {
    let seat = model.record.seats.get(pod)?;
    match model.record.seats.get(pod.leaving()) {
        Some(old) if !has_suitable_placement(model, seat) => Some(old),
        _ => Some(seat),
    }
}

fn has_suitable_placement(model: &Model, seat: &Seat) -> bool {
    seat.placement
        .as_ref()
        .is_some_and(|placement| model.suits_place(placement))
}

impl DryRun {
    /// Keeps the voters that stay, and takes their steps in progress as finished.
    fn new(original: &Model) -> Self {
        let (record, target) = (&original.record, &original.target);
        let mut run = DryRun {
            model: original.clone(),
            members: BTreeMap::new(),
            prerequisites: Vec::new(),
        };
        run.model.record.seats = Default::default();
        for pod in (0..target.members).map(PodIndex) {
            match staying_slot(original, pod).filter(|seat| seat.launch.is_some()) {
                Some(seat) if seat.votes() => {
                    let mut seat = seat.clone();
                    state::apply(&mut seat, &original.target_id, Input::Finish);
                    run.model.record.seats.insert(pod, seat);
                }
                Some(seat) if !has_suitable_placement(original, seat) => {
                    run.count(pod, Method::Move)
                }
                Some(_) => {}
                None => run.prerequisites.push(Prerequisite::NewMembers),
            }
        }
        if record.cluster.is_formed() && !recipe::has_begun(record, &target.program) {
            run.prerequisites.push(Prerequisite::Backup);
        }
        run
    }

    /// Takes steps until the plan has none left, and gives it the `approval` that it may ask for.
    fn complete(&mut self, plan: PlanName, approval: Prerequisite) {
        let procedure = changes::of(plan);
        for _ in 0..MAX_STEPS_PER_MEMBER * usize::from(self.model.target.members) {
            if procedure
                .awaits(&assess(&self.model), &self.model.record)
                .is_some()
            {
                self.prerequisites.push(approval);
                procedure.approve(&mut self.model);
            }
            let (model, record) = (&self.model, &self.model.record);
            let is_due = |seat: &&Seat| procedure.is_due(model, record, seat);
            let Some(mut seat) = record.seats.values().find(is_due).cloned() else {
                return;
            };
            let method = method(model, &seat).unwrap_or(Method::Restart);
            seat.wish.recipe = procedure.recipe(model, record, &seat);
            if record.cluster.is_formed() {
                // The reservation is as the target needs it from now on, so nothing is left to compare.
                seat.placement = None;
            }
            self.count(seat.pod, method);
            self.model.record.seats.insert(seat.pod, seat);
        }
    }

    fn count(&mut self, pod: PodIndex, method: Method) {
        let unchanged = MemberChange {
            pod,
            is_replaced: false,
            restarts: 0,
        };
        let member = self.members.entry(pod).or_insert(unchanged);
        match method {
            Method::Restart => member.restarts += 1,
            Method::Grow => {
                member.restarts += 1;
                self.prerequisites.push(Prerequisite::Resources);
            }
            Method::Move => {
                member.is_replaced = true;
                self.prerequisites.push(Prerequisite::Volumes);
            }
        }
    }
}
