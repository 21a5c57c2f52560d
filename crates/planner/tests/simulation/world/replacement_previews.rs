//! Runs `pod replace` with each flag, and compares every sentence of its dry run with what then
//! happens.

use std::collections::BTreeSet;

use etcd_launch::SlotName;
use etcd_planner::commands::validation::Command;
use etcd_planner::model::offer::{Hostname, VolumeId};
use etcd_planner::model::state::{ReplaceLocation, ReplaceOptions};

use super::World;
use crate::chance::by_seed;

/// The time limit, which is enough for the search for an agent and a whole replacement after it.
const REPLACEMENT_TIMEOUT_TICKS: u64 = 260;

/// How long the service must look converged before a replacement counts as ended. This is longer
/// than any pause between its steps.
const QUIET_TICKS: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpareAgent {
    Missing,
    Free,
    /// A spare agent exists, but has no free resources.
    Full,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Complication {
    Plain,
    ExcludedHost,
    DeadHost,
    /// The operator cancels the replacement at a random point.
    Cancel,
    /// The replacement of another pod has just been accepted, or has begun.
    BehindReplacement,
    /// Two more members are joining.
    BehindGrowth,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplacementCase {
    pub(crate) members: u16,
    how: ReplaceOptions,
    spare: SpareAgent,
    complication: Complication,
    /// Whether `--to` names the last agent without a member.
    has_destination: bool,
}

impl ReplacementCase {
    /// Returns the test case for `seed`. The lengths of the lists are coprime, so any 1,320
    /// consecutive seeds cover every combination.
    pub(crate) fn from_seed(seed: u64) -> Self {
        use Complication::*;
        use SpareAgent::*;
        let (members, force) = by_seed(
            seed,
            &[
                (1, true),
                (3, false),
                (3, true),
                (3, false),
                (5, false),
                (1, false),
                (5, true),
                (3, false),
            ],
        );
        let place = by_seed(
            seed,
            &[
                ReplaceLocation::Any,
                ReplaceLocation::InPlace,
                ReplaceLocation::Elsewhere,
            ],
        );
        ReplacementCase {
            members,
            has_destination: place == ReplaceLocation::Elsewhere && seed % 13 < 7,
            how: ReplaceOptions { place, force },
            spare: by_seed(seed, &[Free, Missing, Full, Free, Missing]),
            complication: by_seed(
                seed,
                &[
                    Plain,
                    ExcludedHost,
                    DeadHost,
                    Cancel,
                    Plain,
                    Cancel,
                    ExcludedHost,
                    BehindReplacement,
                    DeadHost,
                    BehindGrowth,
                    BehindReplacement,
                ],
            ),
        }
    }

    fn is_queued(self) -> bool {
        matches!(
            self.complication,
            Complication::BehindReplacement | Complication::BehindGrowth
        )
    }

    pub(crate) fn spare_agents(self) -> usize {
        let for_growth = if self.complication == Complication::BehindGrowth {
            2
        } else {
            0
        };
        let spare = if self.has_destination { 2 } else { 1 };
        usize::from(self.spare != SpareAgent::Missing) * spare + for_growth
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Location {
    agent: usize,
    volume: VolumeId,
}

/// What actually happened in the simulated etcd and Mesos during a replacement.
#[derive(Debug)]
struct Outcome {
    old: Location,
    /// The new member's agent and volume, or `None` if no new member serves in the end.
    new: Option<Location>,
    is_old_removed: bool,
    /// Whether etcd has listed the old and the new member at the same time.
    were_both_listed: bool,
    have_both_voted: bool,
    is_pending: bool,
    /// Whether a cancellation was accepted.
    is_cancelled: bool,
    /// Whether the old member was the leader at the time of the preview, or may just have
    /// transferred leadership for a restart.
    was_leader: bool,
    /// The other pods that were joining or awaiting replacement when this replacement first changed
    /// the member list.
    overtaken: BTreeSet<SlotName>,
}

impl Outcome {
    fn has_moved(&self) -> bool {
        self.new
            .as_ref()
            .is_some_and(|new| new.agent != self.old.agent)
    }

    fn is_in_place(&self) -> bool {
        self.new.as_ref() == Some(&self.old)
    }

    fn has_old_left_first(&self) -> bool {
        self.is_old_removed && !self.were_both_listed
    }

    fn has_old_stayed(&self) -> bool {
        !self.is_old_removed && self.new.is_none()
    }

    fn compare(&self, preview: &str, case: ReplacementCase) -> Result<(), String> {
        for sentence in preview.trim_end_matches('.').split(". ") {
            match self.confirms_sentence(sentence, case) {
                Some(true) => {}
                Some(false) => {
                    return Err(format!("{sentence:?} was previewed: {self:?}"));
                }
                None => return Err(format!("no check knows {sentence:?}")),
            }
        }
        Ok(())
    }

    /// Returns whether a sentence of the preview has come true, or `None` if this test does not
    /// know the sentence.
    fn confirms_sentence(&self, sentence: &str, case: ReplacementCase) -> Option<bool> {
        // If the replacement is queued, the work ahead of it may take the spare agent or free one,
        // so only the outcome shows whether there was an offer.
        let is_offered = if case.is_queued() {
            self.has_moved()
        } else {
            case.spare == SpareAgent::Free
        };
        let offer = "If another agent offers enough resources within 60 s, ";
        if let Some(claim) = sentence.strip_prefix(offer) {
            return Some(self.confirms_sentence(claim, case)? || !is_offered);
        }
        let has_other_volume =
            !self.has_moved() && self.new.as_ref().is_some_and(|new| *new != self.old);
        if sentence.contains("f its own agent has capacity for the new options, the old member leaves first") {
            return Some(has_other_volume && self.has_old_left_first() || is_offered || self.has_old_stayed());
        }
        if let Some(claim) = sentence.strip_prefix("Otherwise ") {
            return Some(
                self.confirms_sentence(claim, case)?
                    || is_offered
                    || has_other_volume && case.is_queued(),
            );
        }
        Some(match sentence {
            "The member is replaced in place: the old member leaves first"
            | "the member is replaced in place, and the old member leaves first" => {
                self.is_in_place() && self.has_old_left_first()
            }
            "the new member joins there, and the old one leaves after that" => {
                self.has_moved() && self.have_both_voted && self.is_old_removed
            }
            "the old member leaves first, and the new one joins there" => {
                self.has_moved() && self.has_old_left_first()
            }
            "the old member stays" => self.has_old_stayed() && !self.is_pending,
            "The old member does not serve, so it leaves first" => {
                self.has_old_left_first()
            }
            "The new member goes to another agent, if one offers enough resources within 60 s" => {
                self.has_moved() == is_offered
            }
            "The member's host is unreachable, so the replacement waits for an agent" => {
                self.has_old_stayed() && self.is_pending && !is_offered
            }
            "The member's host is unreachable, so a replacement in place waits until it returns" => {
                self.has_old_stayed() && self.is_pending
            }
            "The leader changes, so every lease gets its full time again" => {
                self.was_leader
            }
            "For a moment, both members vote" => {
                self.have_both_voted || self.has_old_stayed()
            }
            _ if let Some(work) = sentence.strip_prefix("It first waits for the ") => {
                let mut named = work
                    .split(' ')
                    .filter_map(|word| word.parse::<SlotName>().ok());
                case.is_queued() && named.all(|pod| !self.overtaken.contains(&pod))
            }
            _ if sentence.starts_with("It may have to wait for the ") => case.is_queued(),
            // `replace_as_previewed` checks this sentence, because it knows the agents.
            _ if sentence.starts_with("Agents that the placement rules allow") => true,
            _ if sentence.starts_with("The constraint ") => {
                case.complication == Complication::ExcludedHost
            }
            _ if sentence.starts_with("Clients: the address ")
                || sentence.starts_with("WARNING: ") =>
            {
                self.has_moved() || !is_offered
            }
            _ if sentence.starts_with("If it stays down, ") => self.is_old_removed,
            // These sentences are not checked, because they are advice or depend on disks or later
            // faults.
            "It first waits until the member's restart has ended"
            | "The old member does not serve at the moment, and the replacement waits to see whether it returns"
            | "Update fixed lists afterwards from `endpoints api`"
            | "Clients with that fixed list lose the cluster"
            | "Give them the output of `endpoints api` first, or a stable address"
            | "After that, it may also take the old volume"
            | "If either host is lost then, the service needs a `reseed`"
            | "Its data is deleted once the new member is a voter"
            | "If the disk cannot hold both copies, the old data is deleted earlier" => {
                true
            }
            _ => return None,
        })
    }
}

impl World {
    pub(crate) fn replace_as_previewed(
        &mut self,
        case: ReplacementCase,
    ) -> Result<(), String> {
        let pod = self.prepare_replacement(case)?;
        let own_agent = self.stored.slots()[pod]
            .placement()
            .and_then(|placement| self.agent_number(&placement.agent_id));
        let used_agents: BTreeSet<usize> =
            self.tasks.values().map(|task| task.agent).collect();
        let free = (0..self.agents.len())
            .filter(|agent| !used_agents.contains(agent) && Some(*agent) != own_agent);
        let destination = free.max().filter(|_| case.has_destination);
        let host = destination.map(|agent| self.agents[agent].host.to_string());
        let command = match host.clone() {
            Some(host) => Command::ReplacePodOn {
                pod,
                host: Hostname(host),
                force: case.how.force,
            },
            None => Command::ReplacePod { pod, how: case.how },
        };
        let (event, preview) = match command.validate(&self.model, "alice".to_owned()) {
            Ok((event, preview)) => (event, preview.unwrap_or_default()),
            Err(_) if may_be_refused(case) => return Ok(()),
            Err(refusal) => return Err(refusal.to_string()),
        };
        let is_behind = self
            .stored
            .slots()
            .iter()
            .any(|(other, slot)| other.current() != pod && slot.is_to_be_replaced());
        if is_behind && !preview.contains(" for the replacement of ") {
            return Err(format!(
                "the preview omits the running replacement: {preview}"
            ));
        }
        self.inbox.push(event);
        let cancel_at = (case.complication == Complication::Cancel).then(|| {
            let latest = if case.spare == SpareAgent::Full {
                80
            } else {
                35
            };
            1 + self.chance.below(latest)
        });
        let outcome = self.watch_replacement(pod, cancel_at)?;
        if outcome.is_cancelled {
            if !outcome.has_old_stayed() || outcome.is_pending {
                return Err(format!("the cancellation was accepted: {outcome:?}"));
            }
            return Ok(());
        }
        if destination.is_some()
            && !outcome.has_old_stayed()
            && outcome.new.as_ref().map(|new| new.agent) != destination
        {
            return Err(format!("--to has named agent {destination:?}: {outcome:?}"));
        }
        let preview = match host {
            Some(host) => {
                preview.replace(&format!("If {host} offers"), "If another agent offers")
            }
            None => preview,
        };
        if let Some(agents_sentence) = preview
            .split(". ")
            .find(|sentence| sentence.starts_with("Agents that "))
            && let Some(new) = outcome
                .new
                .as_ref()
                .filter(|_| outcome.has_moved() && !case.is_queued())
            && !agents_sentence.contains(&self.agents[new.agent].host.to_string())
        {
            return Err(format!("{agents_sentence:?} was previewed: {outcome:?}"));
        }
        if outcome.has_moved() && !preview.contains("address") {
            return Err(format!(
                "the member has moved without a warning for clients: {preview}"
            ));
        }
        if !outcome.overtaken.is_empty() && !case.is_queued() {
            return Err(format!("other members have changed: {outcome:?}"));
        }
        if case.complication == Complication::ExcludedHost
            && case.how.place != ReplaceLocation::InPlace
            && outcome.is_in_place()
        {
            return Err("the new member is on the excluded host".to_owned());
        }
        outcome.compare(&preview, case)
    }

    /// Compares `preview` with the outcome of a replacement that has just been accepted while other
    /// work is running. Assumes that there are spare agents.
    pub(super) fn compare_queued_replacement(
        &mut self,
        pod: SlotName,
        how: ReplaceOptions,
        preview: &str,
    ) -> Result<(), String> {
        if self
            .stored
            .slots()
            .get(pod)
            .is_none_or(|slot| !slot.membership().has_vote())
        {
            return Ok(());
        }
        let case = ReplacementCase {
            members: self.model.target.members,
            how,
            spare: SpareAgent::Free,
            complication: Complication::BehindReplacement,
            has_destination: false,
        };
        self.watch_replacement(pod, None)?.compare(preview, case)
    }

    /// Deploys the service, and returns the pod to replace.
    fn prepare_replacement(&mut self, case: ReplacementCase) -> Result<SlotName, String> {
        self.only_obeys = true;
        self.roll_out()?;
        let pod = SlotName::of(u16::try_from(self.pick(case.members.into())).unwrap());
        let used: BTreeSet<usize> = self.tasks.values().map(|task| task.agent).collect();
        for (number, agent) in self.agents.iter_mut().enumerate() {
            if case.spare == SpareAgent::Full && !used.contains(&number) {
                agent.poor_until = u64::MAX;
            }
        }
        let task = self.tasks.values().find(|task| task.spec.pod == pod);
        let agent = task.unwrap().agent;
        match case.complication {
            Complication::Plain
            | Complication::Cancel
            | Complication::BehindReplacement
            | Complication::BehindGrowth => {}
            Complication::ExcludedHost => {
                let mut target = self.model.target.clone();
                let rules = format!(
                    "hostname:UNIQUE,hostname:IS_NOT:{}",
                    self.agents[agent].host
                );
                target.placement = rules.parse().unwrap();
                self.restart_with_target(target);
            }
            Complication::DeadHost => self.kill_host(agent),
        }
        // Wait until late agents have registered, and a dead host counts as down.
        let until = self.tick + 45;
        self.run_until(45, |world| world.tick >= until)?;
        if case.complication == Complication::BehindReplacement && case.members > 1 {
            let other = SlotName::of((pod.pod().0 + 1) % case.members);
            self.inbox
                .push(Command::replace(other, ReplaceLocation::Any).by("bob"));
        } else if case.complication == Complication::BehindGrowth && case.members > 1 {
            self.set_target(
                case.members + 2,
                self.model.target.tuning.heartbeat_interval_ms,
            );
        }
        if case.is_queued() {
            let until = self.tick + 2 + self.chance.below(12);
            self.run_until(20, |world| world.tick >= until)?;
        }
        Ok(pod)
    }

    fn watch_replacement(
        &mut self,
        pod: SlotName,
        cancel_at: Option<u64>,
    ) -> Result<Outcome, String> {
        let slot = &self.stored.slots()[pod];
        let (old_id, placement) = (
            slot.membership().member_id().unwrap(),
            slot.placement().unwrap(),
        );
        let mut has_begun = false;
        let mut outcome = Outcome {
            old: Location {
                agent: self.agent_number(&placement.agent_id).unwrap(),
                volume: placement.volume_id.clone(),
            },
            new: None,
            is_old_removed: false,
            were_both_listed: false,
            have_both_voted: false,
            is_pending: false,
            is_cancelled: false,
            overtaken: BTreeSet::new(),
            was_leader: self.current_cluster().unwrap().leader == Some(old_id)
                || slot.restart().is_some(),
        };
        let mut quiet_ticks = 0;
        for tick in 0..REPLACEMENT_TIMEOUT_TICKS {
            if Some(tick) == cancel_at
                && let Ok((event, _)) = (Command::CancelReplace { pod })
                    .validate(&self.model, "alice".to_owned())
            {
                // As in the real event loop, no planner pass runs between validating a command and
                // applying its event.
                self.model.apply(event, self.now);
                outcome.is_cancelled = true;
            }
            self.step()?;
            let members = &self.current_cluster().unwrap().members;
            let new_id = self
                .stored
                .slots()
                .get(pod)
                .and_then(|slot| slot.membership().member_id());
            let new = members
                .iter()
                .find(|(id, _)| Some(**id) == new_id && **id != old_id);
            outcome.is_old_removed = !members.contains_key(&old_id);
            if !has_begun && (new.is_some() || outcome.is_old_removed) {
                has_begun = true;
                let others = self
                    .stored
                    .slots()
                    .iter()
                    .filter(|(other, _)| other.current() != pod);
                let busy = others.filter(|(_, slot)| {
                    slot.is_to_be_replaced() || !slot.membership().has_vote()
                });
                outcome.overtaken = busy.map(|(other, _)| other.current()).collect();
            }
            if let Some((_, member)) = new.filter(|_| !outcome.is_old_removed) {
                outcome.were_both_listed = true;
                outcome.have_both_voted |= !member.is_learner;
            }
            let serving =
                new.filter(|(_, member)| !member.is_learner && member.serves(self.tick));
            outcome.new = serving.and_then(|(id, _)| {
                let mut tasks = self.tasks.values();
                let task = tasks.find(|task| task.spec.identity.member_id == *id)?;
                Some(Location {
                    agent: task.agent,
                    volume: task.placement.volume_id.clone(),
                })
            });
            quiet_ticks = if self.is_converged() {
                quiet_ticks + 1
            } else {
                0
            };
            if quiet_ticks > QUIET_TICKS {
                break;
            }
        }
        outcome.is_pending = self
            .stored
            .slots()
            .values()
            .any(|slot| slot.replacement().request().is_some());
        Ok(outcome)
    }
}

/// Whether the manual lists this case among those in which `pod replace` may be refused.
fn may_be_refused(case: ReplacementCase) -> bool {
    let (place, lacks_agent) = (
        case.how.place,
        case.spare == SpareAgent::Missing || case.is_queued(),
    );
    if case.members == 1 {
        return lacks_agent
            || place == ReplaceLocation::InPlace
            || case.complication == Complication::DeadHost;
    }
    let has_to_move = match place {
        ReplaceLocation::Any => case.complication == Complication::ExcludedHost,
        ReplaceLocation::InPlace => false,
        ReplaceLocation::Elsewhere => true,
    };
    has_to_move && lacks_agent
}
