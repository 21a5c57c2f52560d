use std::collections::BTreeSet;

use etcd_launch::{MemberId, PodGeneration, TlsStage};

use super::*;
use crate::model::offer::{AgentId, ExecutorId, Megabytes, TaskId};
use crate::model::programs::Programs;
use crate::model::state::{EnrolledMember, Launch, Membership};

#[derive(Debug)]
struct TestPermit;

impl UpdatePermit for TestPermit {}

const STAGES: [UpdateStage; 6] = [
    UpdateStage::Idle,
    UpdateStage::Restarting,
    UpdateStage::Moving,
    UpdateStage::Observing,
    UpdateStage::RolledBack,
    UpdateStage::Halted,
];

/// The expected next stage for each input (row) in each stage (column). `-` means that the input is
/// ignored.
const TABLE: &str = "
                 Idle        Restarting  Moving      Observing   RolledBack  Halted
    Restart      Restarting  Restarting  Restarting  Restarting  -           -
    Move         Moving      Moving      Moving      Moving      -           -
    ResetTimeout -           -           Moving      -           -           -
    Withdraw     -           Idle        Idle        -           -           -
    Finish       -           Idle        Idle        Idle        -           -
    RollBackEarlierTarget       -           -           Idle        Idle        -           -
    Reject       RolledBack  Restarting  Moving      Observing   -           -
    RollBack     -           -           RolledBack  RolledBack  -           -
    Halt         -           -           Halted      Halted      -           -
    ClearFailure Idle        Restarting  Moving      Observing   Idle        Idle
";

fn target() -> TargetId {
    TargetId("t2".into())
}

fn launch_config(stop_grace_ms: u64) -> LaunchConfig {
    let binaries = Programs {
        directory: ".".into(),
        checksums: Default::default(),
        archive: None,
        executor: None,
        version: None,
    };
    LaunchConfig {
        tuning: Default::default(),
        program: binaries,
        tls: TlsStage::Off,
        stop_grace_ms,
    }
}

fn restart_input(launch_config: LaunchConfig) -> UpdateInput<'static> {
    UpdateInput::Restart(
        &TestPermit,
        Box::new(UpdateRestart {
            started_at: Timestamp(1),
            launch_config,
            previous_needs: None,
        }),
    )
}

fn inputs() -> [UpdateInput<'static>; 10] {
    [
        restart_input(launch_config(3)),
        UpdateInput::Move(&TestPermit, Timestamp(2)),
        UpdateInput::ResetTimeout(Timestamp(2)),
        UpdateInput::Withdraw,
        UpdateInput::Finish,
        UpdateInput::RollBackEarlierTarget,
        UpdateInput::Reject(FailureCause::Configuration, String::new()),
        UpdateInput::RollBack(String::new()),
        UpdateInput::Halt(String::new()),
        UpdateInput::ClearFailure,
    ]
}

fn variant_name(input: &UpdateInput<'_>) -> String {
    format!("{input:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}

fn launch_member(slot: &mut Slot) {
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

/// Returns the slot of a voter in the given stage of an update from `launch_config(1)` to
/// `launch_config(2)`.
fn slot_in_stage(state: UpdateStage) -> Slot {
    let (mut slot, input) = match state {
        UpdateStage::Idle => {
            let voter = EnrolledMember {
                member_id: MemberId(1),
                peer_url: String::new(),
                launched: true,
                started: true,
            };
            let mut slot = Slot {
                membership: Membership::Voter(voter),
                ..Slot::default()
            };
            slot.launch_config = Some(launch_config(1));
            (slot, None)
        }
        UpdateStage::Restarting => (
            slot_in_stage(UpdateStage::Idle),
            Some(restart_input(launch_config(2))),
        ),
        UpdateStage::Moving => (
            slot_in_stage(UpdateStage::Idle),
            Some(UpdateInput::Move(&TestPermit, Timestamp(1))),
        ),
        UpdateStage::Observing => (slot_in_stage(UpdateStage::Restarting), None),
        UpdateStage::RolledBack => (
            slot_in_stage(UpdateStage::Observing),
            Some(UpdateInput::RollBack("first".into())),
        ),
        UpdateStage::Halted => (
            slot_in_stage(UpdateStage::Observing),
            Some(UpdateInput::Halt("first".into())),
        ),
    };
    match input {
        Some(input) => assert!(slot.apply_update(&target(), input)),
        None => launch_member(&mut slot),
    }
    assert_eq!(slot.update_stage(&target()), state);
    slot
}

#[test]
fn every_state_and_input() {
    let mut rows = vec![STAGES.map(|state| format!("{state:?}")).to_vec()];
    for (row, input) in inputs().iter().enumerate() {
        let cells = STAGES.map(|stage| {
            let next = transition(stage, inputs().into_iter().nth(row).unwrap());
            next.map_or("-".to_owned(), |next| format!("{next:?}"))
        });
        rows.push([variant_name(input)].into_iter().chain(cells).collect());
    }
    let expected = TABLE
        .trim()
        .lines()
        .map(|row| Vec::from_iter(row.split_whitespace()));
    assert_eq!(rows, Vec::from_iter(expected));
}

/// Returns the stage that `input` leads to from `stage`, or `None` if the input is ignored.
fn transition(stage: UpdateStage, input: UpdateInput<'_>) -> Option<UpdateStage> {
    let mut slot = slot_in_stage(stage);
    if slot.apply_update(&target(), input) {
        return Some(slot.update_stage(&target()));
    }
    assert_eq!(slot, slot_in_stage(stage));
    None
}

#[test]
fn a_rollback_skips_a_configuration_that_has_not_proved_healthy() {
    let mut slot = slot_in_stage(UpdateStage::Observing);
    slot.apply_update(&target(), restart_input(launch_config(3)));
    launch_member(&mut slot);
    slot.apply_update(&target(), UpdateInput::RollBack(String::new()));
    assert_eq!(slot.launch_config, Some(launch_config(1)));
    assert_eq!(slot.update_stage(&TargetId("t3".into())), UpdateStage::Idle);
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let design_doc = include_str!(
        "../../../../../../docs/development/design/updates-and-downgrades.md"
    );
    let mut documented = BTreeSet::new();
    for (arrow, inputs) in design_doc
        .lines()
        .filter_map(|line| line.trim().split_once(" : "))
    {
        // Labels in parentheses mark transitions that happen without an input.
        let inputs = inputs.split(", ").filter(|input| !input.starts_with('('));
        documented.extend(inputs.map(|input| format!("{arrow} : {input}")));
    }
    let mut actual = BTreeSet::new();
    for state in STAGES {
        for input in inputs() {
            let name = variant_name(&input);
            if let Some(next) = transition(state, input).filter(|next| *next != state) {
                actual.insert(format!("{state:?} --> {next:?} : {name}"));
            }
        }
    }
    assert_eq!(documented, actual);
}
