//! Turns successive states of a plan into lines that report only what has changed.

use std::collections::BTreeSet;

use etcd_api::PlanInfo;

use crate::output::one_line;

/// The statuses between which a plan, phase or step alternates while it waits for an offer.
const OFFER_WAIT_STATUSES: [&str; 3] = ["PENDING", "PREPARED", "IN_PROGRESS"];

/// Tracks the last seen state of a plan, and the lines that were printed since it last made
/// progress.
#[derive(Debug, Default)]
pub(crate) struct PlanChanges {
    last_states: ElementStates,
    printed: PrintedLines,
}

impl PlanChanges {
    /// Returns a line for the plan and for each phase or step that has changed since the last call.
    /// While a step only alternates between the statuses of waiting for an offer, each line is
    /// returned just once.
    pub(crate) fn new_lines(&mut self, name: &str, plan: &PlanInfo) -> Vec<String> {
        let current = element_states(name, plan);
        if has_progressed(&self.last_states, &current) {
            self.printed = PrintedLines::default();
        }
        let mut lines = changes(&self.last_states, &current);
        lines.retain(|line| self.printed.insert_if_new(line));
        self.last_states = current;
        lines
    }
}

/// The lines that were already printed, so that repetitions can be suppressed.
#[derive(Debug, Default)]
pub(crate) struct PrintedLines(BTreeSet<String>);

impl PrintedLines {
    /// Records the line, and returns whether it differs from all earlier lines in more than its
    /// numbers. The numbers in a count such as `2 of 3` do make a line new.
    pub(crate) fn insert_if_new(&mut self, line: &str) -> bool {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_of = |index: usize| words.get(index) == Some(&"of");
        let significant_words = words.iter().enumerate().filter(|(index, word)| {
            let is_part_of_count = is_of(index + 1) || is_of(index.wrapping_sub(1));
            is_part_of_count || !is_number(word)
        });
        let significant_words: Vec<&str> =
            significant_words.map(|(_, word)| *word).collect();
        self.0.insert(significant_words.join(" "))
    }
}

/// Whether the word is a number, ignoring surrounding punctuation. Names such as etcd-1 and
/// 10.0.0.1 are not numbers.
fn is_number(word: &str) -> bool {
    let word = word.trim_matches(|letter: char| !letter.is_alphanumeric());
    !word.is_empty() && word.bytes().all(|letter| letter.is_ascii_digit())
}

/// Removes the waiting reasons of all steps, except of those that wait for an operator or a
/// suitable offer, or have failed.
pub(crate) fn without_routine_reasons(mut plan: PlanInfo) -> PlanInfo {
    for step in plan.phases.iter_mut().flat_map(|phase| &mut phase.steps) {
        let needs_attention = matches!(
            step.status.as_str(),
            "WAITING" | "ERROR" | "DELAYED" | "PREPARED"
        );
        if !needs_attention {
            step.waiting = None;
        }
    }
    plan
}
/// The path and the state (status and waiting reason) of a plan and of each of its phases and
/// steps, in the plan's order.
type ElementStates = Vec<(String, String)>;

fn element_states(name: &str, plan: &PlanInfo) -> ElementStates {
    let state = |status: &str, waiting: &Option<String>| match waiting {
        Some(reason) => format!("{status}: {}", one_line(reason)),
        None => status.to_owned(),
    };
    let mut parts = vec![(name.to_owned(), state(&plan.status, &plan.waiting))];
    for phase in &plan.phases {
        let path = format!("{name} {}", phase.name);
        parts.push((path.clone(), state(&phase.status, &phase.waiting)));
        let steps = phase.steps.iter().map(|step| {
            let path = format!("{path} {}", step.name);
            (path, state(&step.status, &step.waiting))
        });
        parts.extend(steps);
    }
    let errors = plan.errors.iter().map(|error| one_line(error));
    parts.extend(errors.map(|error| (format!("{name} error"), error)));
    parts
}

/// Returns a line for each new or changed part of the plan, followed by a line for each removed
/// part.
fn changes(before: &ElementStates, current: &ElementStates) -> Vec<String> {
    let new = current.iter().filter(|part| !before.contains(part));
    let new = new.map(|(part, state)| format!("{part}: {state}"));
    let gone = before.iter().map(|(part, _)| part);
    let gone = gone.filter(|part| current.iter().all(|(it, _)| it != *part));
    new.chain(gone.map(|part| format!("{part}: removed from the plan")))
        .collect()
}

/// Whether the plan has made progress: some part has changed to a status that is not in
/// `OFFER_WAIT_STATUSES`.
fn has_progressed(before: &ElementStates, current: &ElementStates) -> bool {
    let statuses = |parts: &ElementStates| {
        let parts = parts.iter().map(|(part, state)| {
            let status = state.split(':').next().unwrap_or_default();
            (part.clone(), status.to_owned())
        });
        parts.collect::<Vec<_>>()
    };
    let before = statuses(before);
    let mut changed = statuses(current)
        .into_iter()
        .filter(|it| !before.contains(it));
    changed.any(|(_, status)| !OFFER_WAIT_STATUSES.contains(&status.as_str()))
}

#[cfg(test)]
mod tests {
    use etcd_api::{PhaseInfo, StepInfo};

    use super::*;

    fn plan_of(status: &str, steps: &[(&str, &str, Option<&str>)]) -> PlanInfo {
        let step = |(name, status, waiting): &(&str, &str, Option<&str>)| StepInfo {
            id: String::new(),
            status: (*status).to_owned(),
            name: (*name).to_owned(),
            message: String::new(),
            waiting: waiting.map(str::to_owned),
        };
        let phase = PhaseInfo {
            id: String::new(),
            name: "agents".to_owned(),
            steps: steps.iter().map(step).collect(),
            strategy: "parallel".to_owned(),
            status: status.to_owned(),
            waiting: None,
        };
        PlanInfo {
            phases: if steps.is_empty() {
                vec![]
            } else {
                vec![phase]
            },
            errors: Vec::new(),
            left_undone: Vec::new(),
            strategy: "serial".to_owned(),
            status: status.to_owned(),
            waiting: None,
        }
    }

    #[test]
    fn only_changes_are_told() {
        #[track_caller]
        fn check(before: Option<PlanInfo>, now: &PlanInfo, expected: &[&str]) {
            let before =
                before.map_or_else(ElementStates::new, |plan| element_states("p", &plan));
            assert_eq!(changes(&before, &element_states("p", now)), expected);
        }
        let begun = plan_of(
            "IN_PROGRESS",
            &[("a", "COMPLETE", None), ("b", "PENDING", Some("no offer"))],
        );
        check(
            None,
            &begun,
            &[
                "p: IN_PROGRESS",
                "p agents: IN_PROGRESS",
                "p agents a: COMPLETE",
                "p agents b: PENDING: no offer",
            ],
        );
        check(Some(begun.clone()), &begun, &[]);
        let further = plan_of(
            "IN_PROGRESS",
            &[("a", "COMPLETE", None), ("b", "STARTING", None)],
        );
        check(Some(begun), &further, &["p agents b: STARTING"]);
        let done = plan_of("COMPLETE", &[]);
        check(
            Some(further),
            &done,
            &[
                "p: COMPLETE",
                "p agents: removed from the plan",
                "p agents a: removed from the plan",
                "p agents b: removed from the plan",
            ],
        );
        let mut wrong = plan_of("ERROR", &[]);
        wrong.errors.push("bad\nconfig".to_owned());
        check(None, &wrong, &["p: ERROR", "p error: bad config"]);
    }

    #[test]
    fn what_comes_and_goes_is_told_once() {
        let waits = |status, why| plan_of("PENDING", &[("a", status, Some(why))]);
        let received = waits("PENDING", "3 offers received");
        let refused = waits("PREPARED", "no offer is suitable (2 agents refused)");
        let mut plan_changes = PlanChanges::default();
        assert_eq!(plan_changes.new_lines("p", &received).len(), 3);
        assert_eq!(plan_changes.new_lines("p", &refused).len(), 1);
        for _ in 0..2 {
            let fewer = waits("PENDING", "2 offers received");
            assert_eq!(plan_changes.new_lines("p", &fewer), [""; 0]);
            assert_eq!(plan_changes.new_lines("p", &refused), [""; 0]);
        }
        let other = waits("PREPARED", "no offer is suitable (port 2379 is in use)");
        assert_eq!(plan_changes.new_lines("p", &other).len(), 1);
        // After a launch, a line that was suppressed before is reported again.
        assert_eq!(
            plan_changes
                .new_lines("p", &waits("STARTING", "starting etcd"))
                .len(),
            1
        );
        assert_eq!(plan_changes.new_lines("p", &received).len(), 1);
    }

    #[test]
    fn numbers_are_no_news() {
        let mut printed = PrintedLines::default();
        for (line, is_new) in [
            ("1 of 3 steps complete (etcd-1 is down for 9 s)", true),
            ("1 of 3 steps complete (etcd-1 is down for 10 s)", false),
            ("2 of 3 steps complete (etcd-1 is down for 10 s)", true),
            ("2 of 3 steps complete (etcd-2 is down for 10 s)", true),
        ] {
            assert_eq!(printed.insert_if_new(line), is_new, "{line}");
        }
    }
}
