//! Tests that every condition code can really occur: either in the planner's simulation, or after a
//! trigger (a function that provokes it) from one of these files.
//!
//! | file | what its triggers change |
//! |---|---|
//! | `model.rs` | the planner's model, through events and time |
//! | `scheduler.rs` | the options, files and controllers of a scheduler |
//! | `facts.rs` | the facts about ZooKeeper, the backup store and other parts that these tests do not start |

mod facts;
mod model;
mod scenario;
mod scheduler;

use std::collections::BTreeSet;

use etcd_conditions::{Code, Condition};
use etcd_planner::Event;
use etcd_planner::model::observation::Observation;

/// The condition codes that occur in the planner's simulation, one per line. A simulation test
/// keeps the file up to date.
const SIMULATED_CODES: &str =
    include_str!("../../../../../../crates/planner/tests/simulation/codes.txt");

#[test]
fn every_code_has_a_trigger() {
    let mut covered_codes = BTreeSet::from_iter(SIMULATED_CODES.lines().map(Code::named));
    // Some codes need no trigger, since the default options already fail some of the `doctor`
    // checks.
    covered_codes.extend(codes(&scheduler::conditions_after(|_| {})));

    let failures = [
        run_triggers(
            model::TRIGGERS,
            |_| {},
            model::conditions_after,
            &mut covered_codes,
        ),
        run_triggers(
            scheduler::TRIGGERS,
            |_| {},
            scheduler::conditions_after,
            &mut covered_codes,
        ),
        run_triggers(
            facts::TRIGGERS,
            |_| {},
            facts::conditions_after,
            &mut covered_codes,
        ),
    ]
    .concat();
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let missing = Vec::from_iter(
        Code::ALL
            .iter()
            .filter(|code| !covered_codes.contains(code)),
    );
    assert!(missing.is_empty(), "no trigger for {missing:?}");
}

/// Runs each trigger, and adds its code to `covered_codes` if the code appears. Returns an error
/// message for each trigger that does not cause its code.
fn run_triggers<Trigger: Copy>(
    rows: &[(Code, Trigger)],
    no_change: Trigger,
    conditions_after: fn(Trigger) -> Vec<Condition>,
    covered_codes: &mut BTreeSet<Code>,
) -> Vec<String> {
    let before = codes(&conditions_after(no_change));
    let mut failures = Vec::new();
    for (code, trigger) in rows {
        let added = &codes(&conditions_after(*trigger)) - &before;
        if added.contains(code) {
            covered_codes.insert(*code);
        } else {
            failures.push(format!("the trigger of {code} adds only {added:?}"));
        }
    }
    failures
}

fn codes(conditions: &[Condition]) -> BTreeSet<Code> {
    conditions.iter().map(|condition| condition.code).collect()
}

/// Returns a model whose members have not answered the scheduler's probes for a minute, although
/// their tasks are running.
pub(super) fn model_with_silent_members() -> etcd_planner::Model {
    let mut scenario = scenario::Scenario::healthy();
    for _ in 0..60 {
        scenario.advance(1);
        scenario.apply(Event::MasterHeard);
        for pod in scenario::PODS {
            scenario.observe(Observation::Probe(pod, Err("timeout".into())));
        }
        scenario.plan();
    }
    scenario.model
}
