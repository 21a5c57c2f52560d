//! A dry run of the plans `update` and `switch-tls` on a copy of the persisted state, in which every step succeeds.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{MemberId, SlotName};

use super::{Method, method};
use crate::changes::rollout::{
    MemberChange, Misfit, Prerequisite, PreviewContext, Rollout, RolloutOutage,
};
use crate::changes::{self, decommission};
use crate::health::assess;
use crate::members::{launch_choice, launch_config};
use crate::model::Model;
use crate::model::overrides::PlanName;
use crate::model::state::{ClusterInput, EnrolledMember, Membership, Slot};
use crate::model::target::LaunchConfig;
use crate::placement::placing::fit;

/// An upper bound for the steps that one member needs in one plan. It limits the loop of the dry
/// run.
const MAX_STEPS_PER_MEMBER: usize = 8;

struct DryRun<'a> {
    model: Model,
    context: &'a PreviewContext,
    members: BTreeMap<SlotName, MemberChange>,
    added: Vec<SlotName>,
    prerequisites: Vec<Prerequisite>,
    misfits: Vec<Misfit>,
    /// How many pods needed a change when the dry run took its first step.
    first_round_size: Option<usize>,
}

pub(crate) fn dry_run(model: &Model, context: &PreviewContext) -> Rollout {
    let mut run = DryRun::new(model, context);
    run.simulate_plan(PlanName::Update, Prerequisite::CanaryApproval);
    // Treat a cluster that is still forming as formed from here on, because TLS is only switched in
    // a formed cluster.
    if run.model.state.cluster_mut().apply(ClusterInput::Quorum) {
        run.simulate_plan(PlanName::Update, Prerequisite::CanaryApproval);
    }
    while run.model.target.begin_next_step() {
        run.prerequisites.push(Prerequisite::Backup);
        run.simulate_plan(PlanName::Update, Prerequisite::CanaryApproval);
    }
    run.simulate_plan(PlanName::SwitchTls, Prerequisite::ClientApproval);
    run.finish(model)
}

/// Returns the slot whose member the pod will keep. That is the old member if it still votes and
/// the successor's reservation does not suit the target, and otherwise the pod's current slot.
fn staying_slot(model: &Model, pod: SlotName) -> Option<&Slot> {
    let slot = model.state.slots().get(pod)?;
    match model.state.slots().get(pod.leaving()) {
        Some(old) if old.votes() && !has_suitable_placement(model, slot) => Some(old),
        _ => Some(slot),
    }
}

fn has_suitable_placement(model: &Model, slot: &Slot) -> bool {
    slot.placement()
        .is_some_and(|placement| model.suits_place(placement))
}

/// Returns the target's pods whose voter may be removed at any moment, either for a replacement or
/// because the previous target scaled the cluster in.
fn undecided_pods(model: &Model, context: &PreviewContext) -> Vec<SlotName> {
    let mut pods = BTreeSet::new();
    let voters = || model.state.slots().values().filter(|slot| slot.votes());
    let replaced = voters()
        .filter(|slot| slot.is_to_be_replaced() || slot.replacement().has_successor());
    pods.extend(replaced.map(|slot| slot.pod()));
    // A scale-in removes the highest pod first.
    let highest = voters().map(|slot| slot.pod()).max();
    pods.extend(highest.filter(|pod| pod.0 >= context.previous_members));
    pods.into_iter()
        .map(SlotName::Current)
        .filter(|pod| model.target.wants(*pod))
        .collect()
}

impl<'a> DryRun<'a> {
    /// Sets up the state from which the rollout will start: the steps in progress have finished,
    /// and every pod of the target has a voter.
    fn new(original: &Model, preview_context: &'a PreviewContext) -> Self {
        let (state, target) = (&original.state, &original.target);
        let mut run = DryRun {
            model: original.clone(),
            context: preview_context,
            members: BTreeMap::new(),
            added: Vec::new(),
            prerequisites: Vec::new(),
            misfits: fit::misfits(original, &preview_context.totals),
            first_round_size: None,
        };
        *run.model.state.slots_mut() = Default::default();
        let mut joining = Vec::new();
        for pod in (0..target.members).map(SlotName::of) {
            match staying_slot(original, pod).filter(|slot| slot.launch().is_some()) {
                Some(slot) if slot.votes() => run.copy_voter(slot),
                Some(slot) if !has_suitable_placement(original, slot) => {
                    run.record_change(pod, Method::Move);
                    joining.push((pod, None));
                }
                Some(slot) => {
                    run.added.push(pod);
                    joining.push((
                        pod,
                        Some(slot).filter(|slot| slot.membership().is_learner()),
                    ));
                }
                None => {
                    run.prerequisites.push(Prerequisite::NewMembers);
                    run.added.push(pod);
                    joining.push((pod, None));
                }
            }
        }
        if state.cluster().is_formed() {
            for (pod, learner) in joining {
                run.join(pod, learner);
            }
            if !launch_config::any_voter_has_etcd(state, &target.program) {
                run.prerequisites.push(Prerequisite::Backup);
            }
        } else {
            // The cluster has not formed yet, so these pods bootstrap it together and are not added
            // to it.
            run.added.clear();
        }
        run
    }

    /// Copies a voter's slot into the dry run, with only the fields that the plans read. A
    /// replacement in progress is left out.
    fn copy_voter(&mut self, slot: &Slot) {
        self.model
            .state
            .slots_mut()
            .insert(slot.pod(), slot.clone().for_preview());
    }

    /// Simulates that the pod gets a voter: the promoted `learner` if there is one, or else a new
    /// member.
    fn join(&mut self, pod: SlotName, learner: Option<&Slot>) {
        // A placeholder identity is enough, because the plans only check whether a member votes and
        // has been launched.
        let mut slot = learner.cloned().unwrap_or_else(|| {
            let mut slots = self.model.state.slots().values();
            let launch = slots.find_map(|slot| slot.launch().cloned());
            Slot::adopted(Default::default(), Membership::Absent, None, launch)
        });
        if learner.is_none() {
            self.model.state.slots_mut().insert(pod.pod(), slot.clone());
            slot.set_launch_config(Some(launch_choice::choose(
                &self.model,
                &self.model.state,
                pod,
            )));
        }
        slot.observe_membership(Membership::Voter(EnrolledMember {
            member_id: MemberId(0),
            peer_url: String::new(),
            launched: true,
            started: true,
        }));
        self.model
            .state
            .slots_mut()
            .insert(pod.pod(), slot.for_preview());
    }

    /// Returns the launch configuration that a new member would start with. It can lack the
    /// target's etcd version and TLS setting, in which case the new member has to restart later
    /// too.
    fn launch_config_of_new_member(&self, pod: SlotName) -> LaunchConfig {
        let state = &self.model.state;
        let config = launch_config::launch_config_of_new_members(&self.model, state);
        launch_config::with_compatible_etcd_version(state, pod, config)
    }

    /// Simulates the plan's steps until none is left. If the plan waits for an operator's approval,
    /// grants it and records `approval` as a prerequisite.
    fn simulate_plan(&mut self, plan: PlanName, approval: Prerequisite) {
        let procedure = changes::of(plan);
        for _ in 0..MAX_STEPS_PER_MEMBER * usize::from(self.model.target.members) {
            if procedure
                .awaited_approval(&assess(&self.model), &self.model.state)
                .is_some()
            {
                self.prerequisites.push(approval);
                procedure.approve(&mut self.model);
            }
            let (model, state) = (&self.model, &self.model.state);
            let mut due: Vec<&Slot> = state.slots().values().collect();
            due.retain(|slot| procedure.is_due(model, state, slot));
            let Some(next) = due
                .iter()
                .min_by_key(|slot| self.restart_position(slot.pod().slot()))
            else {
                return;
            };
            let mut slot = Slot::clone(next);
            self.first_round_size.get_or_insert(due.len());

            let method = self.choose_method(&slot);
            let (model, state) = (&self.model, &self.model.state);
            let config = match method {
                Method::Move => Some(self.launch_config_of_new_member(slot.pod().slot())),
                Method::Restart | Method::Grow => {
                    procedure.launch_config(model, state, &slot)
                }
            };
            slot.set_launch_config(config);
            if state.cluster().is_formed() {
                // Drop the simulated reservation, so that it is not compared with the target again.
                // After this step it would match the target.
                slot.take_volume();
            }
            self.record_change(slot.pod().slot(), method);
            self.model.state.slots_mut().insert(slot.pod(), slot);
        }
    }

    /// Returns the pod's position in the restart order. Pods without a member come last.
    fn restart_position(&self, pod: SlotName) -> usize {
        let order = &self.context.restart_order;
        let position = order.iter().position(|other| *other == pod);
        position.unwrap_or(order.len())
    }

    /// Returns how the member is updated. A member that needs more resources than its agent has
    /// moves if the target allows that. Otherwise the shortage is recorded in `misfits`.
    fn choose_method(&mut self, slot: &Slot) -> Method {
        let method = method(&self.model, slot).unwrap_or(Method::Restart);
        let (Method::Grow, Some(placement)) = (method, slot.placement()) else {
            return method;
        };
        let totals = &self.context.totals;
        let Some(misfit) =
            fit::own_agent_misfit(&self.model, totals, slot.pod().slot(), placement)
        else {
            return method;
        };
        if self.model.target.move_on_resize {
            return Method::Move;
        }
        let applies_to_all_agents =
            |known: &Misfit| matches!(known, Misfit::AgentsTooSmall { .. });
        if !self.misfits.iter().any(applies_to_all_agents) {
            self.misfits.push(misfit);
        }
        method
    }

    fn record_change(&mut self, pod: SlotName, method: Method) {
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

    fn finish(mut self, original: &Model) -> Rollout {
        let (state, target) = (&original.state, &original.target);
        self.prerequisites
            .sort_by_key(|prerequisite| *prerequisite as u8);
        self.prerequisites.dedup();
        let mut members: Vec<MemberChange> = self.members.values().copied().collect();
        members.sort_by_key(|member| self.restart_position(member.pod));
        let mut removed = decommission::surplus(state, target);
        removed.retain(|pod| state.slots()[*pod].votes());
        let mut removed: Vec<SlotName> =
            removed.iter().map(|pod| pod.current()).collect();
        removed.sort_by(|one, other| other.cmp(one));
        removed.dedup();
        let undecided = undecided_pods(original, self.context);

        let changes_membership =
            !self.added.is_empty() || !removed.is_empty() || !undecided.is_empty();
        let has_step_in_progress = state
            .slots()
            .values()
            .any(|slot| slot.update_attempt().is_some());
        let depends_on_offers = self.prerequisites.contains(&Prerequisite::Resources);
        // If only some members need the change, the previous update is still in progress and may be
        // transferring leadership, which would change the order.
        let begins_with_all = self.first_round_size == Some(usize::from(target.members));
        let is_order_known = begins_with_all
            && !(changes_membership || has_step_in_progress || depends_on_offers);

        let restarts_sole_member =
            target.members == 1 && members.iter().any(|member| member.restarts > 0);
        let outage = match (restarts_sole_member, changes_membership) {
            (false, _) => RolloutOutage::None,
            (true, true) => RolloutOutage::Possible,
            (true, false) => RolloutOutage::Certain,
        };
        Rollout {
            members,
            prerequisites: self.prerequisites,
            missing_ports: fit::missing_ports(original),
            added: self.added,
            removed,
            undecided,
            is_order_known,
            outage,
            misfits: self.misfits,
        }
    }
}
