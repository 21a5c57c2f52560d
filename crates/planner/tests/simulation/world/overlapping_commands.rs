//! Previews each command while each other command is running, and compares every prediction with
//! what then happens.

use std::collections::{BTreeMap, BTreeSet};

use etcd_launch::{MemberId, SlotName};
use etcd_planner::changes::rollout::Rollout;
use etcd_planner::commands::operations::{Relation, overlaps};
use etcd_planner::health::member_status;
use etcd_planner::model::command::Command;
use etcd_planner::model::offer::Hostname;
use etcd_planner::model::overrides::{PlanName, PlanPart};
use etcd_planner::model::plan_command::PlanVerb;
use etcd_planner::model::state::{
    Goal, Operation, OperationId, OperationResult, ReplaceLocation, Stage, TargetId,
};
use etcd_planner::{Target, Timestamp};

use super::World;
use crate::chance::by_seed;

const OPERATION_TIMEOUT_TICKS: u64 = 1_500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OverlappedCommand {
    Restart,
    Replace,
    /// A replacement of the member in place.
    Reset,
    Pause,
    Drain,
    Defragment,
    RollingRestart,
    /// An update that restarts the members.
    Tune,
    /// An update that replaces the members.
    Move,
    Grow,
    Shrink,
    Restore,
    /// The command that undoes the first command of the pair.
    Undo,
    Uninstall,
}

impl OverlappedCommand {
    const FIRST_COMMANDS: [OverlappedCommand; 12] = [
        OverlappedCommand::Restart,
        OverlappedCommand::Replace,
        OverlappedCommand::Reset,
        OverlappedCommand::Pause,
        OverlappedCommand::Drain,
        OverlappedCommand::Defragment,
        OverlappedCommand::RollingRestart,
        OverlappedCommand::Tune,
        OverlappedCommand::Move,
        OverlappedCommand::Grow,
        OverlappedCommand::Shrink,
        OverlappedCommand::Restore,
    ];

    /// Returns the pair of commands for `seed`. Any 168 consecutive seeds cover every pair, and the
    /// first few cover every command.
    pub(crate) fn pair(seed: u64) -> [OverlappedCommand; 2] {
        let second = [
            &OverlappedCommand::FIRST_COMMANDS[..],
            &[OverlappedCommand::Undo, OverlappedCommand::Uninstall],
        ]
        .concat();
        [
            by_seed(seed, &OverlappedCommand::FIRST_COMMANDS),
            by_seed(seed / 12 + 5 * (seed % 12), &second),
        ]
    }
}

/// What the second command's preview predicts for the first command's operation, or `None` if it
/// does not mention that operation.
type PredictedRelation = Option<Relation>;

impl World {
    pub(crate) fn compare_overlap_preview(
        &mut self,
        [first, second]: [OverlappedCommand; 2],
    ) -> Result<(), String> {
        self.only_obeys = true;
        self.roll_out()?;
        let original = self.model.target.clone();
        let original_id = self.model.target_id.clone();
        let pod = self.any_pod();
        let command = self.command_of(first, pod);
        let running = self
            .send_command(command, "alice")
            .ok_or("the first command is refused")?;
        self.step()?;
        for _ in 0..by_seed(
            self.chance.below(3),
            &[0, 4, 30].map(|most| self.chance.below(most + 1)),
        ) {
            self.step()?;
        }
        if self.operation(running).end.is_some() {
            return self.finish_with_success(running);
        }

        let other = if self.chance.once_in(2) {
            pod
        } else {
            self.any_pod()
        };
        let command = match second {
            OverlappedCommand::Undo => {
                self.undo_command(first, pod, (original_id, original))
            }
            kind => self.command_of(kind, other),
        };
        let prediction = overlaps(&self.model.state, &self.model.target, &command)
            .iter()
            .find(|overlap| overlap.running.id == running)
            .map(|overlap| overlap.relation);
        self.note(|| format!("the preview of \"{command}\" says {prediction:?}"));
        let (defragmented, voters) =
            (self.defragmentation_end_times(), self.voters_by_pod());
        let rollout = match &command {
            Command::ChangeTarget { target, .. } => Some(self.preview_of(target)),
            _ => None,
        };
        let preview = command
            .clone()
            .validate(&self.model, String::new())
            .ok()
            .and_then(|(_, preview)| preview);
        let Some(second_id) = self.send_command(command.clone(), "bob") else {
            return self.finish_with_success(running);
        };
        // The details of a preview must come true, unless it has named a conflict or a restore
        // gives every pod a new member.
        let has_details = first != OverlappedCommand::Restore;
        if let (Command::ReplacePod { pod, how }, Some(preview)) = (command, preview)
            && has_details
            && first != OverlappedCommand::Pause
            && matches!(prediction, Some(Relation::Continues | Relation::MayFail(_)))
        {
            self.compare_queued_replacement(pod, how, &preview)?;
        }
        self.step()?;
        if self.chance.once_in(3) {
            self.crash();
        }
        self.finish_operations()?;
        if let Some(rollout) = rollout.filter(|_| has_details) {
            let replaced_anyway = matches!(
                first,
                OverlappedCommand::Replace
                    | OverlappedCommand::Reset
                    | OverlappedCommand::Drain
            )
            .then_some(pod);
            compare_members(&rollout, &voters, &self.voters_by_pod(), replaced_anyway)
                .map_err(|error| format!("{error}: {rollout:?}"))?;
        }
        self.check_predicted_relation(prediction, running, second_id, &defragmented)
            .map_err(|error| {
                format!(
                    "{prediction:?} was previewed, but {error}: {:?}",
                    self.stored.operations()
                )
            })
    }

    pub(super) fn any_pod(&mut self) -> SlotName {
        SlotName::of(
            u16::try_from(self.pick(self.model.state.slots().values().count() as u64))
                .unwrap(),
        )
    }

    fn command_of(&mut self, kind: OverlappedCommand, pod: SlotName) -> Command {
        let mut target = self.model.target.clone();
        match kind {
            OverlappedCommand::Restart => return Command::RestartPod { pod },
            OverlappedCommand::Replace => {
                return Command::replace(pod, ReplaceLocation::Any);
            }
            OverlappedCommand::Reset => {
                return Command::replace(pod, ReplaceLocation::InPlace);
            }
            OverlappedCommand::Pause => return Command::PausePod { pod },
            OverlappedCommand::Drain => {
                let task = self.tasks.values().find(|task| task.spec.pod == pod);
                let host =
                    Hostname(self.agents[task.map_or(0, |task| task.agent)].host.clone());
                return Command::DrainAgent { host };
            }
            OverlappedCommand::Defragment => {
                return Command::Maintain {
                    pod: None,
                    keep_revisions: None,
                };
            }
            OverlappedCommand::RollingRestart => {
                return plan_command(PlanVerb::Start, PlanName::RollingRestart);
            }
            OverlappedCommand::Restore => {
                return Command::Restore {
                    backup: "1".to_owned(),
                    deletes_old: false,
                    without_saving: false,
                    fenced: Vec::new(),
                };
            }
            OverlappedCommand::Uninstall | OverlappedCommand::Undo => {
                return Command::Uninstall {
                    service: target.service,
                    skip_lost_agents: false,
                };
            }
            OverlappedCommand::Tune => target.tuning.snapshot_count += 1,
            OverlappedCommand::Move => target.needs.peer_port += 1,
            OverlappedCommand::Grow => target.members += 2,
            OverlappedCommand::Shrink => target.members -= 2,
        }
        self.change_target_command(TargetId(format!("t{}", self.tick)), target)
    }

    fn undo_command(
        &self,
        first: OverlappedCommand,
        pod: SlotName,
        (id, target): (TargetId, Target),
    ) -> Command {
        match first {
            OverlappedCommand::Replace
            | OverlappedCommand::Reset
            | OverlappedCommand::Drain => Command::CancelReplace { pod },
            OverlappedCommand::Pause => Command::ResumePod { pod },
            OverlappedCommand::Defragment => {
                plan_command(PlanVerb::Stop, PlanName::Maintenance)
            }
            OverlappedCommand::RollingRestart => {
                plan_command(PlanVerb::Stop, PlanName::RollingRestart)
            }
            OverlappedCommand::Restore => plan_command(PlanVerb::Stop, PlanName::Restore),
            OverlappedCommand::Tune
            | OverlappedCommand::Move
            | OverlappedCommand::Grow
            | OverlappedCommand::Shrink => self.change_target_command(id, target),
            OverlappedCommand::Restart
            | OverlappedCommand::Undo
            | OverlappedCommand::Uninstall => {
                plan_command(PlanVerb::ForceComplete, PlanName::Recovery)
            }
        }
    }

    pub(super) fn change_target_command(&self, id: TargetId, target: Target) -> Command {
        let current = &self.model.target;
        let options = [
            (
                "etcd.snapshot_count",
                current.tuning.snapshot_count != target.tuning.snapshot_count,
            ),
            (
                "etcd.peer_port",
                current.needs.peer_port != target.needs.peer_port,
            ),
            ("node.count", current.members != target.members),
        ];
        let options = options.iter().filter(|(_, differs)| *differs);
        Command::ChangeTarget {
            options: options.map(|(option, _)| (*option).to_owned()).collect(),
            from: None,
            id,
            target: Box::new(target),
            previous: Default::default(),
        }
    }

    /// Validates and applies `command`. Returns the ID of its operation, or `None` if it is
    /// refused. As in the real event loop, no planner pass runs between the two.
    pub(super) fn send_command(
        &mut self,
        command: Command,
        by: &str,
    ) -> Option<OperationId> {
        let text = command.to_string();
        let validated = command.validate(&self.model, by.to_owned());
        self.note(|| {
            format!(
                "{by}: {text}: {:?}",
                validated.as_ref().map(|(_, preview)| preview)
            )
        });
        self.model.apply(validated.ok()?.0, self.now);
        self.inbox.push(etcd_planner::Event::Tick);
        Some(self.model.state.operations().all().last()?.id)
    }

    pub(super) fn operation(&self, id: OperationId) -> &Operation {
        self.stored.operations().get(id).unwrap()
    }

    /// Runs until all operations have ended. Meanwhile the operator resumes paused pods, which
    /// would hold up other work, and keeps the volumes that may have unsaved data.
    pub(super) fn finish_operations(&mut self) -> Result<(), String> {
        self.run_until(OPERATION_TIMEOUT_TICKS, |world| {
            if world.tick.is_multiple_of(10) {
                world.list_agents();
                world.tell_plan(
                    PlanVerb::Continue,
                    PlanPart::plan(PlanName::Decommission),
                );
            }
            let is_pausing = |operation: &Operation| {
                matches!(
                    operation.goal,
                    Goal::Pod(_, etcd_planner::model::state::PodGoal::Pause)
                )
            };
            if world.tick.is_multiple_of(100)
                && !world.stored.operations().running().any(is_pausing)
            {
                let slots = world.stored.slots().iter();
                let paused: Vec<SlotName> = slots
                    .filter(|(_, slot)| slot.paused().is_some())
                    .map(|(pod, _)| pod)
                    .collect();
                for pod in paused {
                    world.send_command(Command::ResumePod { pod }, "carol");
                }
            }
            world.stored.operations().running().next().is_none()
                && (world.all_members_serve() || world.is_uninstalled())
        })
        .map_err(|error| format!("{error}: {:?}", self.stored.operations()))
    }

    fn all_members_serve(&self) -> bool {
        let slots = self.stored.slots();
        slots
            .names()
            .eq((0..self.model.target.members).map(SlotName::of))
            && slots.iter().all(|(pod, slot)| {
                !slot.is_to_be_replaced()
                    && member_status::of(&self.model, pod).is_serving()
            })
    }

    fn finish_with_success(&mut self, id: OperationId) -> Result<(), String> {
        self.finish_operations()?;
        match self.operation(id) {
            Operation {
                end: Some((_, OperationResult::Succeeded)),
                ..
            } => Ok(()),
            operation => Err(format!("nothing was in the way of {operation:?}")),
        }
    }

    /// Returns when each defragmentation of the latest maintenance round ended.
    fn defragmentation_end_times(&self) -> BTreeSet<Timestamp> {
        let steps = self
            .stored
            .maintenance()
            .round
            .iter()
            .flat_map(|round| round.steps.values());
        steps
            .filter_map(|step| match step.stage {
                Stage::Done { at, .. } => Some(at),
                _ => None,
            })
            .collect()
    }

    fn check_predicted_relation(
        &self,
        prediction: PredictedRelation,
        running: OperationId,
        second_id: OperationId,
        defragmented: &BTreeSet<Timestamp>,
    ) -> Result<(), &'static str> {
        let [(ended_at, first), (_, second)] =
            [running, second_id].map(|id| self.operation(id).end.clone().unwrap());
        let is_correct = match prediction {
            Some(Relation::Cancelled) => {
                matches!(first, OperationResult::Cancelled { .. })
            }
            Some(Relation::Superseded) => {
                matches!(first, OperationResult::Superseded { by, .. } if by == second_id)
            }
            Some(Relation::MayFail(setback) | Relation::Conflicts(setback, _)) => {
                first == OperationResult::Succeeded || self.had_setback(running, setback)
            }
            Some(
                Relation::MayPrevent(_)
                | Relation::RunningGoesFirst
                | Relation::Continues
                | Relation::Merged
                | Relation::Paused,
            )
            | None => first == OperationResult::Succeeded,
        };
        if !is_correct {
            return Err("the running operation has another result");
        }
        let is_excused = match prediction {
            Some(Relation::MayPrevent(setback) | Relation::Conflicts(_, setback)) => {
                self.had_setback(second_id, setback)
            }
            _ => false,
        };
        if second != OperationResult::Succeeded && !is_excused {
            return Err(
                "the new operation has not succeeded, and has not had the setback that was named",
            );
        }
        let has_overtaken = self
            .defragmentation_end_times()
            .difference(defragmented)
            .any(|at| *at < ended_at);
        if prediction == Some(Relation::RunningGoesFirst) && has_overtaken {
            return Err("the new operation has not waited");
        }
        Ok(())
    }
}

pub(super) fn plan_command(verb: PlanVerb, plan: PlanName) -> Command {
    Command::TellPlan {
        verb,
        part: PlanPart::plan(plan),
    }
}

/// Checks that the preview `rollout` was right about which members are added, removed and replaced.
/// Restarts are checked in `update_previews.rs` instead, because the other operation may restart
/// members too.
fn compare_members(
    rollout: &Rollout,
    before: &BTreeMap<SlotName, MemberId>,
    after: &BTreeMap<SlotName, MemberId>,
    replaced_anyway: Option<SlotName>,
) -> Result<(), String> {
    for pod in before.keys().chain(after.keys()) {
        let is_replaced = rollout
            .members
            .iter()
            .any(|change| change.pod == *pod && change.is_replaced);
        let is_undecided =
            rollout.undecided.contains(pod) || replaced_anyway == Some(*pod);
        let is_correct = match (before.get(pod), after.get(pod)) {
            (_, None) => rollout.removed.contains(pod),
            (old, new) if old == new => {
                is_undecided || !is_replaced && !rollout.added.contains(pod)
            }
            _ => is_undecided || is_replaced || rollout.added.contains(pod),
        };
        if !is_correct {
            return Err(format!("the preview was wrong about {pod}"));
        }
    }
    Ok(())
}
