use std::collections::BTreeSet;
use std::fmt::Write;

use etcd_launch::{ClusterToken, MemberId, SupersededIdentity};

use super::*;
use crate::model::state::Lifecycle;

const CLUSTER: ClusterId = ClusterId(7);

fn incarnation(cluster_id: ClusterId) -> Incarnation {
    Incarnation {
        token: ClusterToken("token".into()),
        cluster_id,
        since: Timestamp(1),
        first_raft_index: None,
    }
}

fn backup_source() -> RestoreSource {
    RestoreSource::Backup {
        id: "1".into(),
        path: "/1".into(),
        newer_revisions: 0,
        bytes: 1,
    }
}

fn member_data() -> MemberData {
    MemberData {
        slot: SlotId::default(),
        identity: SupersededIdentity {
            cluster_id: CLUSTER,
            member_id: MemberId(1),
        },
    }
}

/// Returns one value of each `ClusterInput` variant, with arguments that suit `state`.
fn inputs(state: &Cluster) -> [ClusterInput; 19] {
    use ClusterInput as Input;

    let why = || "a reason".to_owned();
    let request =
        || RestoreRequest::new(Initiator::Operator("alice".into()), Timestamp(1));
    [
        Input::Bootstrap(incarnation(ClusterId(
            CLUSTER.0 + u64::from(state.restores),
        ))),
        Input::Quorum,
        Input::Abandon(why()),
        Input::AllStopped,
        Input::VolumesFound(Timestamp(1)),
        Input::Select(CLUSTER),
        Input::MembersNamed(CLUSTER, Timestamp(2)),
        Input::RequestRestore("latest".into(), request()),
        Input::RequestReseed(SlotName::of(0), member_data(), request()),
        Input::SourceChecked(backup_source()),
        Input::SourceRejected(why()),
        Input::CheckAgain,
        Input::Fail(why()),
        Input::StopMembers,
        Input::ChangeSource(member_data()),
        Input::AllJoined,
        Input::Cancel,
        Input::Resume(why()),
        Input::RollBack(member_data(), why()),
    ]
}

/// Names a state in the transition table. The label is the lifecycle. For `Staging`, it adds
/// whether the current cluster is running or being adopted, and the status of the restore's source.
fn label(cluster: &Cluster) -> String {
    let lifecycle = cluster.lifecycle();
    let Some(restore) = cluster
        .restore()
        .filter(|_| lifecycle == Lifecycle::Staging)
    else {
        return format!("{lifecycle:?}");
    };
    let current = if cluster.is_identity_unknown() {
        "Adopting"
    } else {
        "Running"
    };
    let source = match restore.source() {
        None => "Unchecked",
        Some(RestoreSource::Rollback(_)) => "Previous",
        Some(_) => "Checked",
    };
    format!("Staging({current}, {source})")
}

fn variant_name(value: &impl std::fmt::Debug) -> String {
    let text = format!("{value:?}");
    text.split('(').next().unwrap().to_owned()
}

/// Returns every transition that is reachable from a new service, as (state, input, next state).
///
/// Also asserts that each state survives a JSON round trip, and that a rejected input changes
/// nothing.
fn reachable_transitions() -> BTreeSet<(String, String, String)> {
    let mut transitions = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut queue = vec![Cluster::default()];
    while let Some(state) = queue.pop() {
        for input in inputs(&state) {
            let input_name = variant_name(&input);
            let mut next = state.clone();
            if !next.apply(input) {
                assert_eq!(next, state, "{input_name}");
                continue;
            }
            let stored = serde_json::to_string(&next).unwrap();
            assert_eq!(serde_json::from_str::<Cluster>(&stored).unwrap(), next);
            transitions.insert((label(&state), input_name, label(&next)));

            // States with the same label can differ in the stage of their restore, which includes
            // any earlier restore that it has superseded. So the stage is part of the key.
            let stage = next.restore().map(|restore| &restore.stage);
            let visited_key =
                format!("{} {} {stage:?}", label(&next), next.is_identity_unknown());
            if next.restores <= 3 && visited.insert(visited_key) {
                queue.insert(0, next);
            }
        }
    }
    transitions
}

/// Compares all transitions with `table.txt`. An input that is not listed under a state leaves that
/// state unchanged.
#[test]
fn every_state_and_input() {
    let (mut table, mut last_state) = (String::new(), String::new());
    for (state, input, next) in reachable_transitions() {
        if state != last_state {
            writeln!(table, "{state}").unwrap();
            last_state = state;
        }
        writeln!(table, "    {input:<16} {next}").unwrap();
    }
    expect_test::expect_file!["table.txt"].assert_eq(&table);
}

#[test]
fn a_reseed_stays_a_reseed_if_a_later_restore_fails_its_check() {
    let request =
        || RestoreRequest::new(Initiator::Operator("alice".into()), Timestamp(1));
    let mut state = Cluster::formed(incarnation(CLUSTER));
    for input in [
        ClusterInput::RequestReseed(SlotName::of(0), member_data(), request()),
        ClusterInput::StopMembers,
        ClusterInput::AllStopped,
        ClusterInput::RequestRestore("latest".into(), request()),
        ClusterInput::SourceRejected("it is damaged".into()),
    ] {
        let input_name = variant_name(&input);
        assert!(state.apply(input), "{input_name}");
    }
    let restore = state.restore().unwrap();
    assert_eq!(
        restore.source(),
        Some(&RestoreSource::Reseed(member_data()))
    );
    assert_eq!(
        restore.error.as_deref(),
        Some("latest was not restored: it is damaged")
    );
}

#[test]
fn the_diagram_has_exactly_the_transitions() {
    let design_doc =
        include_str!("../../../../../../docs/development/design/cluster-lifecycle.md");
    let mut documented = BTreeSet::new();
    for line in design_doc.lines() {
        if let Some((arrow, inputs)) = line.trim().split_once(" : ") {
            documented
                .extend(inputs.split(", ").map(|input| format!("{arrow} : {input}")));
        }
    }
    // The diagram omits transitions between substates of the same lifecycle.
    let mut actual = BTreeSet::new();
    for (state, input, next) in reachable_transitions() {
        let [state, next] =
            [state, next].map(|text| text.split('(').next().unwrap().to_owned());
        if state != next {
            actual.insert(format!("{state} --> {next} : {input}"));
        }
    }
    assert_eq!(documented, actual);
}
