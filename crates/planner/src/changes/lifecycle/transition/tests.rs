use std::collections::BTreeSet;
use std::fmt::Write;

use etcd_launch::{MemberId, SupersededIdentity};

use super::*;
use crate::model::state::TargetId;

const CLUSTER: ClusterId = ClusterId(7);

fn cluster(cluster_id: ClusterId) -> Incarnation {
    Incarnation {
        token: ClusterToken("token".into()),
        cluster_id,
        since: Timestamp(1),
        first_raft_index: None,
    }
}

fn backup() -> RestoreSource {
    RestoreSource::Backup {
        id: "1".into(),
        path: "/1".into(),
        newer_revisions: 0,
        bytes: 1,
    }
}

fn member() -> RestoreSource {
    RestoreSource::Member {
        pod: SlotName::of(0),
        identity: SupersededIdentity {
            cluster_id: CLUSTER,
            member_id: MemberId(1),
        },
    }
}

/// One of each input, with values that suit this state.
fn inputs(state: &PersistedState) -> Vec<Input> {
    let why = || "a reason".to_owned();
    let next_id = ClusterId(CLUSTER.0 + u64::from(state.restores));
    let all = [
        Input::Bootstrap(cluster(next_id)),
        Input::Quorum,
        Input::Abandon(why()),
        Input::AllStopped,
        Input::VolumesFound(Timestamp(1)),
        Input::Select(CLUSTER),
        Input::MembersNamed(CLUSTER, Timestamp(2)),
        Input::RequestRestore("latest".into(), Request::default()),
        Input::RequestReseed(member(), Request::default()),
        Input::SourceChecked(backup()),
        Input::CheckAgain,
        Input::Fail(why()),
        Input::StopMembers,
        Input::AllJoined,
        Input::Cancel,
        Input::Resume(state.current(), why()),
        Input::RollBack(member(), why()),
    ];
    let earlier = Some(rejection(state, why()))
        .filter(|input| matches!(input, Input::ContinueEarlier(..)));
    // Only a reseed or a rollback has another source to turn to.
    let has_backup = matches!(state.restore_source(), Some(RestoreSource::Backup { .. }));
    let other_source = (!has_backup).then(|| Input::ChangeSource(member()));
    all.into_iter().chain(earlier).chain(other_source).collect()
}

fn name(value: &impl std::fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.split('(').next().unwrap().to_owned()
}

/// Every transition that a new service can reach, as its state, its input and the next state.
///
/// Each is written to the stored fields, read back from JSON and decoded. An input that does not apply changes nothing.
fn explore() -> BTreeSet<(String, String, String)> {
    let mut transitions = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![PersistedState::new(TargetId("t".into()))];
    while let Some(persisted) = open.pop() {
        let state = persisted.lifecycle();
        for input in inputs(&persisted) {
            let context = format!("{state:?} and {input:?}");
            let (input_name, expected) = (name(&input), transition(state, &input));
            let mut next = persisted.clone();
            assert_eq!(apply(&mut next, input), expected.is_some(), "{context}");
            let Some(expected) = expected else {
                assert_eq!(next, persisted, "{context}");
                continue;
            };
            let stored = serde_json::to_string(&next).unwrap();
            let next: PersistedState = serde_json::from_str(&stored).unwrap();
            assert_eq!(next.lifecycle(), expected, "{context}");
            transitions.insert((
                format!("{state:?}"),
                input_name,
                format!("{expected:?}"),
            ));

            // Records in one state differ in what else they remember.
            let restore = next.restore.as_ref();
            let earlier = restore.and_then(|restore| restore.otherwise.as_ref());
            let memory = (
                next.is_cluster_unknown(),
                restore.map(|restore| {
                    (restore.refused.is_some(), restore.source().map(describe))
                }),
                earlier.map(|earlier| {
                    (earlier.refused.is_some(), earlier.source().map(describe))
                }),
            );
            if next.restores <= 3 && seen.insert(format!("{expected:?} {memory:?}")) {
                open.insert(0, next);
            }
        }
    }
    transitions
}

/// An input that a state's block does not list leaves that state unchanged.
#[test]
fn every_state_and_input() {
    let (mut table, mut last_state) = (String::new(), String::new());
    for (state, input, next) in explore() {
        if state != last_state {
            writeln!(table, "{state}").unwrap();
            last_state = state;
        }
        writeln!(table, "    {input:<16} {next}").unwrap();
    }
    expect_test::expect_file!["table.txt"].assert_eq(&table);
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let note =
        include_str!("../../../../../../docs/development/design/cluster-lifecycle.md");
    let mut drawn = BTreeSet::new();
    for line in note.lines() {
        if let Some((arrow, inputs)) = line.trim().split_once(" : ") {
            drawn.extend(inputs.split(", ").map(|input| format!("{arrow} : {input}")));
        }
    }
    // The diagram leaves out the steps within a state.
    let mut actual = BTreeSet::new();
    for (state, input, next) in explore() {
        let [state, next] =
            [state, next].map(|text| text.split('(').next().unwrap().to_owned());
        if state != next {
            actual.insert(format!("{state} --> {next} : {input}"));
        }
    }
    assert_eq!(drawn, actual);
}
