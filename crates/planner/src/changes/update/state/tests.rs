use std::collections::BTreeSet;

use etcd_launch::{MemberId, PodGeneration, TlsStage};

use super::*;
use crate::model::offer::{AgentId, ExecutorId, Megabytes, TaskId};
use crate::model::programs::Programs;
use crate::model::state::{Enrolled, Launch, Membership};

const STATES: [State; 6] = [
    State::Idle,
    State::Restarting,
    State::Moving,
    State::Observing,
    State::RolledBack,
    State::Halted,
];

/// A row for each input, and a column for each state. `-` ignores the input.
const TABLE: &str = "
                 Idle        Restarting  Moving      Observing   RolledBack  Halted
    Restart      Restarting  Restarting  Restarting  Restarting  -           -
    Move         Moving      Moving      Moving      Moving      -           -
    ResetTimeout -           -           Moving      -           -           -
    Withdraw     -           Idle        Idle        -           -           -
    Finish       -           Idle        Idle        Idle        -           -
    Revert       -           -           Idle        Idle        -           -
    Reject       RolledBack  Restarting  Moving      Observing   -           -
    RollBack     -           -           RolledBack  RolledBack  -           -
    Halt         -           -           Halted      Halted      -           -
    ClearFailure Idle        Restarting  Moving      Observing   Idle        Idle
";

fn target() -> TargetId {
    TargetId("t2".into())
}

fn launch_config(stop_grace_ms: u64) -> LaunchConfig {
    let program = Programs {
        directory: ".".into(),
        checksums: Default::default(),
        archive: None,
        executor: None,
        version: None,
    };
    LaunchConfig {
        tuning: Default::default(),
        program,
        tls: TlsStage::Off,
        stop_grace_ms,
    }
}

fn restart(launch_config: LaunchConfig) -> Input {
    Input::Restart(
        TrialPermit::FOR_TESTS,
        Box::new(Restart {
            at: Timestamp(1),
            launch_config,
            previous_needs: None,
        }),
    )
}

fn inputs() -> [Input; 10] {
    [
        restart(launch_config(3)),
        Input::Move(TrialPermit::FOR_TESTS, Timestamp(2)),
        Input::ResetTimeout(Timestamp(2)),
        Input::Withdraw,
        Input::Finish,
        Input::Revert,
        Input::Reject(String::new()),
        Input::RollBack(String::new()),
        Input::Halt(String::new()),
        Input::ClearFailure,
    ]
}

fn name(input: &Input) -> String {
    format!("{input:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}

fn launch(slot: &mut Slot) {
    slot.generation = PodGeneration(slot.generation.0 + 1);
    slot.launch = Some(Launch {
        task_id: TaskId("task".into()),
        executor_id: ExecutorId("executor".into()),
        agent_id: AgentId("agent".into()),
        generation: slot.generation,
        issued: Timestamp(1),
        target: target(),
        member_id: None,
        paused: false,
        follows_stop: false,
        seen: true,
        lent_mem: Megabytes(0),
        stop_asked: None,
        end: None,
    });
}

/// A voter that has served with `launch_config(1)`, on its way to `launch_config(2)`.
fn slot_in(state: State) -> Slot {
    let (mut slot, input) = match state {
        State::Idle => {
            let voter = Enrolled {
                member_id: MemberId(1),
                peer_url: String::new(),
                launched: true,
                started: true,
            };
            let mut slot = Slot {
                membership: Membership::Voter(voter),
                ..Slot::default()
            };
            slot.wish.launch_config = Some(launch_config(1));
            (slot, None)
        }
        State::Restarting => (slot_in(State::Idle), Some(restart(launch_config(2)))),
        State::Moving => (
            slot_in(State::Idle),
            Some(Input::Move(TrialPermit::FOR_TESTS, Timestamp(1))),
        ),
        State::Observing => (slot_in(State::Restarting), None),
        State::RolledBack => (
            slot_in(State::Observing),
            Some(Input::RollBack("first".into())),
        ),
        State::Halted => (slot_in(State::Observing), Some(Input::Halt("first".into()))),
    };
    match input {
        Some(input) => apply(&mut slot, &target(), input),
        None => launch(&mut slot),
    }
    assert_eq!(State::of(&slot, &target()), state);
    slot
}

#[test]
fn every_state_and_input() {
    let mut rows = vec![STATES.map(|state| format!("{state:?}")).to_vec()];
    for input in inputs() {
        let cells = STATES.map(|state| {
            transition(state, &input).map_or("-".to_owned(), |next| format!("{next:?}"))
        });
        rows.push([name(&input)].into_iter().chain(cells).collect());
    }
    let expected = TABLE
        .trim()
        .lines()
        .map(|row| Vec::from_iter(row.split_whitespace()));
    assert_eq!(rows, Vec::from_iter(expected));
}

#[test]
fn the_stored_fields_decode_to_the_next_state() {
    for state in STATES {
        for input in inputs() {
            let (context, expected) = (
                format!("{state:?}, {}", name(&input)),
                transition(state, &input),
            );
            let mut slot = slot_in(state);
            apply(&mut slot, &target(), input);
            match expected {
                Some(next) => assert_eq!(State::of(&slot, &target()), next, "{context}"),
                None => assert_eq!(slot, slot_in(state), "{context}"),
            }
        }
    }
}

#[test]
fn a_rollback_skips_a_configuration_that_has_not_proved_healthy() {
    let mut slot = slot_in(State::Observing);
    apply(&mut slot, &target(), restart(launch_config(3)));
    launch(&mut slot);
    apply(&mut slot, &target(), Input::RollBack(String::new()));
    assert_eq!(slot.wish.launch_config, Some(launch_config(1)));
    assert_eq!(State::of(&slot, &TargetId("t3".into())), State::Idle);
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let note = include_str!(
        "../../../../../../docs/development/design/updates-and-downgrades.md"
    );
    let mut drawn = BTreeSet::new();
    for (arrow, inputs) in note
        .lines()
        .filter_map(|line| line.trim().split_once(" : "))
    {
        // The steps in brackets need no input.
        let inputs = inputs.split(", ").filter(|input| !input.starts_with('('));
        drawn.extend(inputs.map(|input| format!("{arrow} : {input}")));
    }
    let mut actual = BTreeSet::new();
    for state in STATES {
        for input in inputs() {
            if let Some(next) = transition(state, &input).filter(|next| *next != state) {
                actual.insert(format!("{state:?} --> {next:?} : {}", name(&input)));
            }
        }
    }
    assert_eq!(drawn, actual);
}
