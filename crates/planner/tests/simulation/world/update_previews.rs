//! Runs a dry run before an update or its cancellation, and compares each of the dry run's
//! predictions with what then happens in Mesos and etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write};
use std::mem::discriminant;

use etcd_conditions::Code;
use etcd_launch::{EtcdVersion, MemberId, SlotName};
use etcd_planner::changes::rollout::{
    self, AgentTotals, Misfit, Prerequisite, PreviewContext, Rollout, RolloutOutage,
};
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::{AgentFacts, ReservedFor, TaskId};
use etcd_planner::model::state::TargetId;
use etcd_planner::{Model, Target, restart_order};

pub(crate) use super::update_table::Case;
use super::update_table::STAGE_STRIDE;
use super::{TaskPhase, World};

const UPDATE_TIMEOUT_TICKS: u64 = 1_500;

/// The number of ticks within which `status` must report that an update fits on no agent.
const MISFIT_REPORT_TIMEOUT_TICKS: u64 = 300;

/// A rollout counts as finished once the cluster has looked healthy for this many ticks, which is
/// longer than any pause between two rollout steps.
const QUIET_TICKS: u64 = 8;

/// What really happened during an update, for comparison with its preview.
#[derive(Debug, Default)]
struct ObservedUpdate {
    has_ended: bool,
    voters_before: BTreeMap<SlotName, MemberId>,
    voters_after: BTreeMap<SlotName, MemberId>,
    /// The pods that got new tasks, in the order of their first new task.
    order: Vec<SlotName>,
    /// The members that were launched again with a new task.
    relaunched: BTreeSet<MemberId>,
    /// The tasks of each member during the update, except those that were already stopping at the
    /// time of the preview.
    tasks: BTreeMap<MemberId, BTreeSet<TaskId>>,
    has_lacked_quorum: bool,
    has_taken_backup: bool,
}

fn expect_equal<T: PartialEq + Debug>(
    claim: &str,
    previewed: T,
    actual: T,
) -> Result<(), String> {
    if previewed == actual {
        return Ok(());
    }
    Err(format!(
        "{claim}: the preview had {previewed:?}, and it was {actual:?}"
    ))
}

impl World {
    /// Returns the master's list of agents as a preview gets it, with each agent's total resources.
    /// Unlike `agent_facts`, it includes the unreserved ports.
    pub(crate) fn agents_with_totals(&self) -> (Vec<AgentFacts>, AgentTotals) {
        let (mut agents, mut totals) = (self.agent_facts(), AgentTotals::new());
        for agent in &mut agents {
            let total = self.total_on(self.agent_number(&agent.id).unwrap());
            let unreserved = ReservedFor {
                role: ReservedFor::EVERY_ROLE.to_owned(),
                service: None,
                id: None,
            };
            let ports = agent.reservations.entry(unreserved).or_default();
            ports.all.clone_from(&total.ports);
            totals.insert(agent.id.clone(), total);
        }
        (agents, totals)
    }

    pub(crate) fn compare_previews(&mut self, case: &Case) -> Result<(), String> {
        // Start from 3.5.32, because earlier patch releases cannot be upgraded to 3.6.
        self.model.target.program.version = Some(EtcdVersion::new(3, 5, 32));
        self.roll_out()?;
        let previous = self.model.target.clone();
        let mut target = previous.clone();
        case.apply_to(&mut target);
        let Some(first_stage) = case.cancel_at else {
            let result = self.compare_update(target, true);
            return result.map_err(|error| format!("{}: {error}", case.name()));
        };
        for stage in (first_stage..).step_by(STAGE_STRIDE) {
            self.submit_target(target.clone());
            let has_ended = self.run_to_stage(stage)?;
            self.compare_update(previous.clone(), has_ended)
                .map_err(|error| {
                    format!("cancel of {} at stage {stage}: {error}", case.name())
                })?;
            if has_ended {
                break;
            }
        }
        Ok(())
    }

    /// Sets a new target in one of two ways, chosen at random: by starting a new scheduler, as
    /// DC/OS does, or by a command to the running scheduler.
    fn submit_target(&mut self, target: Target) {
        if self.chance.once_in(2) {
            return self.restart_with_target(target);
        }
        let id = TargetId(format!("t{}-{}", self.tick, self.model.target_id.0));
        let target = Box::new(target);
        self.model.apply(
            Command::ChangeTarget {
                id,
                target,
                options: Default::default(),
                previous: Default::default(),
                from: None,
            }
            .by("alice"),
            self.now,
        );
    }

    /// Runs the simulation until the persisted progress of the member slots has changed `stage`
    /// times. Returns whether the update has finished by then.
    fn run_to_stage(&mut self, stage: usize) -> Result<bool, String> {
        let (mut reached, mut last) = (0, self.progress_fingerprint());
        for _ in 0..UPDATE_TIMEOUT_TICKS {
            self.step()?;
            let current = self.progress_fingerprint();
            reached += usize::from(current != last);
            last = current;
            if self.is_converged() || reached >= stage {
                return Ok(self.is_converged());
            }
        }
        Err(format!("the update does not end:\n{}", self.decide()))
    }

    /// Returns a text that describes the persisted progress of all member slots. It has no
    /// timestamps, so it changes only when the update advances.
    fn progress_fingerprint(&self) -> String {
        let mut text = String::new();
        for (name, slot) in self.stored.slots().iter() {
            let placement = slot.placement();
            let launch = slot.launch();
            let progress = (
                discriminant(slot.replacement()),
                discriminant(slot.membership()),
                slot.generation(),
                slot.update_attempt().is_some(),
                placement.map(|placement| discriminant(&placement.stage)),
                placement.and_then(|placement| {
                    Some(discriminant(&placement.resize.as_ref()?.stage))
                }),
                launch.map(|launch| (launch.stop_asked, launch.end.is_some())),
            );
            write!(text, "{name} {progress:?}").unwrap();
        }
        text
    }

    /// Previews the update to `target` as the scheduler's API does, on a model that lacks the
    /// members' probe results.
    pub(super) fn preview_of(&self, target: &Target) -> Rollout {
        let id = TargetId("previewed".into());
        let mut model = Model::new(id, target.clone(), self.model.state.clone());
        let (agents, totals) = self.agents_with_totals();
        let by_id = agents.into_iter().map(|agent| (agent.id.clone(), agent));
        model.observed.agents = Some(by_id.collect());
        let order = restart_order(&self.model);
        let context = PreviewContext {
            previous_members: self.model.target.members,
            restart_order: order,
            totals,
        };
        rollout::preview(&model, &context)
    }

    fn compare_update(
        &mut self,
        target: Target,
        was_converged: bool,
    ) -> Result<(), String> {
        let preview = self.preview_of(&target);
        self.note(|| format!("preview: {preview:?}"));
        let has_misfit = !preview.misfits.is_empty();
        self.submit_target(target);
        let observed = self.observe_update(if has_misfit {
            MISFIT_REPORT_TIMEOUT_TICKS
        } else {
            UPDATE_TIMEOUT_TICKS
        })?;
        let mut result = self.compare_misfits(&preview, &observed);
        if observed.has_ended {
            result = result
                .and_then(|()| compare_members(&preview, &observed, was_converged))
                .and_then(|()| self.compare_effects(&preview, &observed, was_converged));
        }
        result.map_err(|error| format!("{error}\n{preview:?}\n{observed:?}"))
    }

    /// Returns the voting member of each pod. While a pod has two voters during a replacement, the
    /// old voter is returned.
    pub(super) fn voters_by_pod(&self) -> BTreeMap<SlotName, MemberId> {
        let slots = self.model.state.slots().values();
        let voters = slots.filter(|slot| {
            slot.membership().has_vote() && slot.membership().enrolled().is_some()
        });
        voters
            .filter_map(|slot| Some((slot.pod().slot(), slot.membership().member_id()?)))
            .collect()
    }

    fn has_serving_quorum(&self) -> bool {
        let members = self.current_cluster().unwrap().members.values();
        let voters = members.filter(|member| !member.is_learner).count();
        self.serving_voters() > voters / 2
    }

    fn observe_update(&mut self, ticks: u64) -> Result<ObservedUpdate, String> {
        let mut observed = ObservedUpdate {
            voters_before: self.voters_by_pod(),
            ..ObservedUpdate::default()
        };
        let snapshot = self.stored.pre_upgrade_snapshot().cloned();
        let mut known_tasks: BTreeSet<TaskId> = self.tasks.keys().cloned().collect();
        let mut launched: BTreeSet<MemberId> =
            observed.voters_before.values().copied().collect();
        for (id, task) in &self.tasks {
            let member = task.spec.identity.member_id;
            launched.insert(member);
            if !matches!(task.phase, TaskPhase::Stopping(_)) {
                observed.tasks.entry(member).or_default().insert(id.clone());
            }
        }
        // An outage counts only after the cluster has served once, so that an outage begun by the
        // previous update is not blamed on this one.
        let mut has_served = false;
        let mut quiet_ticks = 0;
        for _ in 0..ticks {
            self.step()?;
            for (id, task) in &self.tasks {
                let (pod, member) = (task.spec.pod, task.spec.identity.member_id);
                if !known_tasks.insert(id.clone()) {
                    continue;
                }
                observed.tasks.entry(member).or_default().insert(id.clone());
                if !launched.insert(member) {
                    observed.relaunched.insert(member);
                }
                if !observed.order.contains(&pod) {
                    observed.order.push(pod);
                }
            }
            observed.has_lacked_quorum |= has_served && !self.has_serving_quorum();
            has_served |= self.has_serving_quorum();
            quiet_ticks = if self.is_converged() {
                quiet_ticks + 1
            } else {
                0
            };
            if quiet_ticks > QUIET_TICKS {
                observed.has_ended = true;
                break;
            }
        }
        observed.voters_after = self.voters_by_pod();
        observed.has_taken_backup =
            self.stored.pre_upgrade_snapshot() != snapshot.as_ref();
        Ok(observed)
    }

    /// Checks that an update gets stuck exactly if the preview warned that it does not fit, and
    /// that `status` confirms a warning about too few agents.
    fn compare_misfits(
        &mut self,
        preview: &Rollout,
        observed: &ObservedUpdate,
    ) -> Result<(), String> {
        let is_about_count =
            |misfit: &Misfit| matches!(misfit, Misfit::TooFewAgents { .. });
        let lacks_agents = preview.misfits.iter().any(is_about_count);
        let lacks_resources = !preview.misfits.iter().all(is_about_count);
        let conditions = self.conditions();
        let is_reported = conditions
            .iter()
            .any(|condition| condition.code == Code::NoSpareAgent);
        expect_equal("too few agents", lacks_agents, is_reported)?;
        let is_stuck = lacks_resources || (lacks_agents && !preview.added.is_empty());
        expect_equal("the update is stuck", is_stuck, !observed.has_ended)
    }

    fn compare_effects(
        &self,
        preview: &Rollout,
        observed: &ObservedUpdate,
        was_converged: bool,
    ) -> Result<(), String> {
        // If a member is already restarting for the previous update, the predicted outage may not
        // happen a second time.
        let may_avoid_outage = !was_converged && preview.outage == RolloutOutage::Certain;
        if preview.outage != RolloutOutage::Possible && !may_avoid_outage {
            expect_equal(
                "outage",
                preview.outage == RolloutOutage::Certain,
                observed.has_lacked_quorum,
            )?;
        }
        let (overrides, target) = (self.stored.overrides(), Some(&self.model.target_id));
        for (prerequisite, has_happened) in [
            (Prerequisite::Backup, observed.has_taken_backup),
            (
                Prerequisite::CanaryApproval,
                overrides.update_approved.as_ref() == target,
            ),
            (
                Prerequisite::ClientApproval,
                overrides.tls_approved.as_ref() == target,
            ),
        ] {
            expect_equal(
                prerequisite.describe(),
                preview.prerequisites.contains(&prerequisite),
                has_happened,
            )?;
        }
        Ok(())
    }
}

fn compare_members(
    preview: &Rollout,
    observed: &ObservedUpdate,
    was_converged: bool,
) -> Result<(), String> {
    let (before, after) = (&observed.voters_before, &observed.voters_after);
    let mut removed: Vec<SlotName> = before.keys().rev().copied().collect();
    removed.retain(|pod| !after.contains_key(pod));
    expect_equal("removed", &preview.removed, &removed)?;
    if was_converged {
        expect_equal("undecided", preview.undecided.as_slice(), &[])?;
    }

    let mut rounds = 0;
    for (pod, member) in after {
        let change = preview.members.iter().find(|change| change.pod == *pod);
        let is_replaced = change.is_some_and(|change| change.is_replaced);
        let is_added = preview.added.contains(pod);
        let is_new = before.get(pod) != Some(member);
        let stops = observed.tasks[member].len() - 1;
        rounds = rounds.max(stops);
        if is_new && preview.undecided.contains(pod) {
            continue;
        }
        let is_undecided_move = is_replaced && preview.undecided.contains(pod);
        if !is_undecided_move {
            expect_equal(
                &format!("{pod} gets a new member"),
                is_added || is_replaced,
                is_new,
            )?;
        }
        if is_added {
            expect_equal(
                &format!("the voter of the added {pod}"),
                None,
                before.get(pod),
            )?;
        }
        // Restarts of replaced members are not compared per pod. Which successor has to restart for
        // another etcd version depends on the order, so the preview predicts only the number of
        // rounds.
        if !is_replaced {
            // A member that the previous update had already stopped is launched again without
            // another stop, which counts as its restart.
            let completes_restart =
                change.is_some() && observed.relaunched.contains(member);
            let restarts = stops > 0 || completes_restart;
            expect_equal(&format!("{pod} restarts"), change.is_some(), restarts)?;
        }
    }

    // The only member of a one-member cluster is the last of each restart round, so one restart may
    // complete several rounds.
    let max_rounds = preview.restart_rounds();
    let min_rounds = if after.len() == 1 {
        max_rounds.min(2)
    } else {
        max_rounds
    };
    // When an update is cancelled midway, a restart that is in progress can already revert the
    // member, which saves one round.
    let min_rounds = min_rounds.saturating_sub(usize::from(!was_converged));
    if !(min_rounds..=max_rounds).contains(&rounds) {
        return Err(format!(
            "the preview had {max_rounds} rounds, and there were {rounds}"
        ));
    }
    if preview.is_order_known {
        let order: Vec<SlotName> =
            preview.members.iter().map(|change| change.pod).collect();
        expect_equal("order", &order, &observed.order)?;
    }
    Ok(())
}
