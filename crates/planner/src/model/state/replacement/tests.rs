use std::collections::BTreeSet;

use etcd_launch::{PodIndex, SlotName};

use super::*;
use crate::model::state::{ReplaceCause, ReplaceOptions, Slots};

const POD: PodIndex = PodIndex(1);
const OLD_TIME: Timestamp = Timestamp(1);
const NEW_TIME: Timestamp = Timestamp(2);

/// The expected next state for each input (row) and each of `states()` (column). `-` means that the
/// input is ignored, and each `*` stands for one timestamp that the transition has updated.
const TABLE: &str = "
                  Idle        GivenUp     Requested   Repair      InPlace     JoinFirst     HandingOver    Cancelling
    Request       Requested*  Requested*  Requested*  Requested*  Requested*  Requested*    -              -
    Choose        Repair      Repair      InPlace     Repair      InPlace     InPlace       -              -
    Reconsider    -           -           -           -           Requested   Requested     -              -
    RestartSearch -           -           Requested*  -           -           -             HandingOver**  -
    MemberLeft    -           -           Idle        Idle        Idle        Idle          -              -
    Promoted      -           -           -           Idle        -           -             -              -
    Cancel        -           Idle        Idle        Idle        Idle        Idle          Cancelling      -
    PauseInstead  Idle        Idle        Idle        Idle        Idle        Idle          -              -
    GiveUp        GivenUp     GivenUp     GivenUp     Idle        GivenUp     GivenUp       -              -
    SlotAdded     -           -           -           -           -           HandingOver*  -              -
    SlotRemoved   -           -           -           -           -           -             Requested      Idle
";

fn request(since: Timestamp) -> ReplaceRequest {
    ReplaceRequest {
        since,
        how: ReplaceOptions::default(),
        cause: ReplaceCause::Drain,
    }
}

fn states() -> [Replacement; 8] {
    [
        Replacement::Idle,
        Replacement::GivenUp(String::new()),
        Replacement::Requested(request(OLD_TIME)),
        Replacement::MethodChosen(ReplaceMethod::InPlace, None),
        Replacement::MethodChosen(ReplaceMethod::InPlace, Some(request(OLD_TIME))),
        Replacement::MethodChosen(ReplaceMethod::JoinFirst, Some(request(OLD_TIME))),
        Replacement::HandingOver(request(OLD_TIME), OLD_TIME),
        Replacement::Cancelling(request(OLD_TIME)),
    ]
}

/// Returns one input of each kind. The `match` makes compilation fail if a new kind of input is
/// missing here.
fn inputs() -> impl Iterator<Item = ReplaceInput> {
    std::iter::successors(Some(ReplaceInput::Request(request(NEW_TIME))), |input| {
        Some(match input {
            ReplaceInput::Request(_) => ReplaceInput::Choose(ReplaceMethod::InPlace),
            ReplaceInput::Choose(_) => ReplaceInput::Reconsider,
            ReplaceInput::Reconsider => ReplaceInput::RestartSearch(NEW_TIME),
            ReplaceInput::RestartSearch(_) => ReplaceInput::MemberLeft,
            ReplaceInput::MemberLeft => ReplaceInput::Promoted,
            ReplaceInput::Promoted => ReplaceInput::Cancel,
            ReplaceInput::Cancel => ReplaceInput::PauseInstead,
            ReplaceInput::PauseInstead => ReplaceInput::GiveUp(String::new()),
            ReplaceInput::GiveUp(_) => return None,
        })
    })
}

fn variant_name(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}

fn state_label(state: &Replacement) -> String {
    let name = match state {
        Replacement::MethodChosen(_, None) => "Repair".to_owned(),
        Replacement::MethodChosen(strategy, Some(_)) => variant_name(strategy),
        Replacement::Idle
        | Replacement::GivenUp(_)
        | Replacement::Requested(_)
        | Replacement::HandingOver(..)
        | Replacement::Cancelling(_) => variant_name(state),
    };
    name + &"*".repeat(
        format!("{state:?}")
            .matches(&format!("{NEW_TIME:?}"))
            .count(),
    )
}

/// Builds the slots of a pod whose oldest slot has the replacement state `state`.
fn slots_in_state(state: &Replacement) -> Slots {
    let mut slots = Slots::default();
    slots.insert(POD, Slot::default());
    slots.insert(
        POD,
        Slot {
            replacement: state.clone(),
            ..Slot::default()
        },
    );
    slots
}

/// Returns the name of each input, with the state that it leads to from `state`, or `None` if it
/// does not apply.
fn transitions(state: &Replacement) -> Vec<(String, Option<Replacement>)> {
    let mut results: Vec<_> = inputs()
        .map(|input| (variant_name(&input), state.next(input)))
        .collect();

    let (mut added, mut removed) = (slots_in_state(state), slots_in_state(state));
    added.add_successor(POD, NEW_TIME);
    removed.remove_successor(POD);
    for (input, slots) in [("SlotAdded", added), ("SlotRemoved", removed)] {
        let oldest = slots.values().next_back().unwrap();
        let next = (slots != slots_in_state(state)).then(|| oldest.replacement.clone());
        results.push((input.to_owned(), next));
    }
    results
}

#[test]
fn a_slot_keeps_its_id_when_it_is_renamed() {
    let mut slots = slots_in_state(&Replacement::MethodChosen(
        ReplaceMethod::JoinFirst,
        Some(request(OLD_TIME)),
    ));
    let old = slots[POD.slot()].id();
    slots.add_successor(POD, NEW_TIME);
    let new = slots[POD.slot()].id();
    assert_eq!(slots.name_of(old), Some(SlotName::Leaving(POD)));

    slots.remove_successor(POD);
    assert_eq!(slots.name_of(old), Some(POD.slot()));
    assert_eq!(slots.name_of(new), None);
}

#[test]
fn every_state_and_input() {
    let mut rows = vec![Vec::from_iter(states().iter().map(state_label))];
    let columns = states().map(|state| transitions(&state));
    for (row, (input, _)) in columns[0].iter().enumerate() {
        let cells = columns
            .iter()
            .map(|column| column[row].1.as_ref().map_or("-".to_owned(), state_label));
        rows.push([input.clone()].into_iter().chain(cells).collect());
    }
    let expected = TABLE
        .trim()
        .lines()
        .map(|row| Vec::from_iter(row.split_whitespace()));
    assert_eq!(rows, Vec::from_iter(expected));
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let design_doc =
        include_str!("../../../../../../docs/development/design/member-slots.md");
    let arrows = design_doc
        .lines()
        .filter_map(|line| line.trim().split_once(" : "));
    let documented: BTreeSet<String> = arrows
        .flat_map(|(arrow, inputs)| {
            inputs
                .split(", ")
                .map(move |input| format!("{arrow} : {input}"))
        })
        .collect();
    let mut actual = BTreeSet::new();
    for state in states() {
        for (input, next) in transitions(&state) {
            let next = next.map(|next| variant_name(&next));
            if let Some(next) = next.filter(|next| *next != variant_name(&state)) {
                actual.insert(format!("{} --> {next} : {input}", variant_name(&state)));
            }
        }
    }
    assert_eq!(documented, actual);
}
