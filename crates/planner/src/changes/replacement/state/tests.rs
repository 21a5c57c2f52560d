use std::collections::BTreeSet;

use super::*;
use crate::model::state::{HowToReplace, ReplaceCause};

const OLD: Timestamp = Timestamp(1);
const NEW: Timestamp = Timestamp(2);

/// A row for each input, and a column for each of `states`. `-` ignores the input, and each `*` is a new time.
const TABLE: &str = "
                  Serve     ServeOn   Replace   Repair    InPlace     JoinFirst   HandOver    Stay
    Request       Replace*  Replace*  Replace*  Replace*  Replace*    Replace*    -           -
    Choose        Repair    Repair    InPlace   Repair    InPlace     InPlace     -           -
    Reconsider    -         -         -         -         Replace     Replace     -           -
    RestartSearch -         -         Replace*  -         -           -           HandOver**  -
    SlotAdded     -         -         -         -         -           HandOver*   -           -
    SlotRemoved   -         -         -         -         -           -           Replace     Serve
    MemberLeft    -         -         Serve     Serve     Serve       Serve       -           -
    Promoted      -         -         -         Serve     -           -           -           -
    Cancel        -         Serve     Serve     Serve     Serve       Serve       Stay        -
    PauseInstead  Serve     Serve     Serve     Serve     Serve       Serve       -           -
    GiveUp        ServeOn   ServeOn   ServeOn   Serve     ServeOn     ServeOn     -           -
";

fn request(since: Timestamp) -> Replace {
    Replace {
        since,
        how: HowToReplace::default(),
        cause: ReplaceCause::Drain,
    }
}

fn states() -> [Duty; 8] {
    [
        Duty::Serve,
        Duty::ServeOn(String::new()),
        Duty::Replace(request(OLD)),
        Duty::Leave(Exchange::InPlace, None),
        Duty::Leave(Exchange::InPlace, Some(request(OLD))),
        Duty::Leave(Exchange::JoinFirst, Some(request(OLD))),
        Duty::HandOver(request(OLD), OLD),
        Duty::Stay(request(OLD)),
    ]
}

/// The match does not compile without a new input.
fn inputs() -> impl Iterator<Item = Input> {
    std::iter::successors(Some(Input::Request(request(NEW))), |input| {
        Some(match input {
            Input::Request(_) => Input::Choose(Exchange::InPlace),
            Input::Choose(_) => Input::Reconsider,
            Input::Reconsider => Input::RestartSearch(NEW),
            Input::RestartSearch(_) => Input::SlotAdded(NEW),
            Input::SlotAdded(_) => Input::SlotRemoved,
            Input::SlotRemoved => Input::MemberLeft,
            Input::MemberLeft => Input::Promoted,
            Input::Promoted => Input::Cancel,
            Input::Cancel => Input::PauseInstead,
            Input::PauseInstead => Input::GiveUp(String::new()),
            Input::GiveUp(_) => return None,
        })
    })
}

fn variant(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}

fn label(state: &Duty) -> String {
    let name = match state {
        Duty::Leave(_, None) => "Repair".to_owned(),
        Duty::Leave(strategy, Some(_)) => variant(strategy),
        Duty::Serve
        | Duty::ServeOn(_)
        | Duty::Replace(_)
        | Duty::HandOver(..)
        | Duty::Stay(_) => variant(state),
    };
    name + &"*".repeat(format!("{state:?}").matches(&format!("{NEW:?}")).count())
}

#[test]
fn every_state_and_input() {
    let mut rows = vec![Vec::from_iter(states().iter().map(label))];
    for input in inputs() {
        let cells = states().map(|state| {
            transition(&state, input.clone()).map_or("-".to_owned(), |next| label(&next))
        });
        rows.push([variant(&input)].into_iter().chain(cells).collect());
    }
    let expected = TABLE
        .trim()
        .lines()
        .map(|row| Vec::from_iter(row.split_whitespace()));
    assert_eq!(rows, Vec::from_iter(expected));
}

#[test]
fn a_slot_and_the_released_method_take_the_same_transition() {
    for mut state in states() {
        let expected = transition(&state, Input::Choose(Exchange::LeaveFirst))
            .unwrap_or(state.clone());
        let mut slot = Slot {
            duty: state.clone(),
            ..Slot::default()
        };
        apply(&mut slot, Input::Choose(Exchange::LeaveFirst));
        state.choose(Exchange::LeaveFirst);
        assert_eq!([&state, &slot.duty], [&expected; 2]);
    }
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let note = include_str!("../../../../../../docs/development/design/member-slots.md");
    let arrows = note
        .lines()
        .filter_map(|line| line.trim().split_once(" : "));
    let drawn: BTreeSet<String> = arrows
        .flat_map(|(arrow, inputs)| {
            inputs
                .split(", ")
                .map(move |input| format!("{arrow} : {input}"))
        })
        .collect();
    let mut actual = BTreeSet::new();
    for state in states() {
        for input in inputs() {
            let next = transition(&state, input.clone()).map(|next| variant(&next));
            if let Some(next) = next.filter(|next| *next != variant(&state)) {
                actual.insert(format!(
                    "{} --> {next} : {}",
                    variant(&state),
                    variant(&input)
                ));
            }
        }
    }
    assert_eq!(drawn, actual);
}
