//! Tests of what the preview of an update predicts, for three healthy members on five agents.

use etcd_launch::TlsStage;
use etcd_planner::changes::rollout::{self, PreviewContext, Rollout, RolloutOutage};
use etcd_planner::model::offer::{Bundle, MilliCpus};
use etcd_planner::restart_order;

use super::lost_hosts::{facts, take_turn};
use super::resizing::Run;
use super::*;

type Change = fn(&mut Target);

/// Returns the preview of the update `change`. The agent of etcd-1 has 2,048 MB of memory, and the
/// others have 4,096 MB.
fn preview(change: Change) -> (Run, Rollout) {
    let mut run = Run::new(change);
    run.model
        .apply(Event::Agents((0..5).map(facts).collect()), run.now);
    let totals = (0..5).map(|agent| {
        let total = Bundle {
            cpus: MilliCpus(4000),
            mem: Megabytes(if agent == 1 { 2048 } else { 4096 }),
            disk: Megabytes(20_000),
            ..Bundle::default()
        };
        (facts(agent).id, total)
    });
    let context = PreviewContext {
        previous_members: 3,
        restart_order: restart_order(&run.model),
        totals: totals.collect(),
    };
    let rollout = rollout::preview(&run.model, &context);
    (run, rollout)
}

fn grow_beyond_the_constraint(target: &mut Target) {
    target.members = 5;
    target.placement = "hostname:LIKE:10.0.0.[012]".parse().unwrap();
}

#[test]
fn what_cannot_fit_gets_one_warning() {
    let table: [(Change, &[&str]); 9] = [
        (|target| target.needs.mem.0 = 2000, &[]),
        (
            |target| target.needs.mem.0 = 100_000,
            &[
                "no allowed agent has",
                "less than 100032 MB of memory (5 agents refused)",
            ],
        ),
        (
            |target| target.needs.cpus.0 = 4000,
            &["no allowed agent has", "fewer than 4.1 cpus"],
        ),
        (
            |target| target.needs.volume.0 = 20_000,
            &["no allowed agent has", "of disk"],
        ),
        (
            |target| (target.members, target.needs.mem.0) = (5, 3000),
            &["the resources for 4 of 5 members"],
        ),
        (
            |target| target.needs.mem.0 = 3000,
            &[
                "agent 10.0.0.1 lacks the resources for etcd-1",
                "service.move_on_resize",
            ],
        ),
        (
            |target| target.placement = "hostname:LIKE:nosuchhost.*".parse().unwrap(),
            &["allows 0 members on the 5 agents", "Widen"],
        ),
        (
            grow_beyond_the_constraint,
            &["2 of 5 pods cannot be placed", "Widen"],
        ),
        (
            |target| target.members = 7,
            &["2 of 7 pods cannot be placed", "Add agents"],
        ),
    ];
    for (change, expected) in table {
        let (run, rollout) = preview(change);
        let describe = |misfit: &rollout::Misfit| misfit.describe(&run.model.target);
        let warnings: Vec<String> = rollout.misfits.iter().map(describe).collect();
        assert_eq!(
            warnings.len(),
            expected.len().min(1),
            "{expected:?}: {warnings:?}"
        );
        for part in expected {
            assert!(warnings[0].contains(part), "{part}: {warnings:?}");
        }
    }
}

#[test]
fn a_member_whose_agent_is_too_small_is_replaced_if_it_may_move() {
    let (_, rollout) =
        preview(|target| (target.needs.mem.0, target.move_on_resize) = (3000, true));
    let replaced = rollout.members.iter().filter(|member| member.is_replaced);
    let replaced: Vec<SlotName> = replaced.map(|member| member.pod).collect();
    assert_eq!(
        (replaced, rollout.misfits),
        (vec![SlotName::of(1)], Vec::new())
    );
}

#[test]
fn the_members_are_those_of_the_whole_change() {
    // Each row has the update; how many members change, join and leave; whether the restart order
    // is known; and the expected outage.
    let table: [(Change, [usize; 3], bool, RolloutOutage); 5] = [
        (
            |target| target.tls = TlsStage::On,
            [3, 0, 0],
            true,
            RolloutOutage::None,
        ),
        (
            |target| target.needs.mem.0 += 100,
            [3, 0, 0],
            false,
            RolloutOutage::None,
        ),
        (
            |target| (target.members, target.tls) = (5, TlsStage::On),
            [5, 2, 0],
            false,
            RolloutOutage::None,
        ),
        (
            |target| (target.members, target.stop_grace_ms) = (5, 1),
            [3, 2, 0],
            false,
            RolloutOutage::None,
        ),
        (
            |target| (target.members, target.stop_grace_ms) = (1, 1),
            [1, 0, 2],
            false,
            RolloutOutage::Possible,
        ),
    ];
    for (change, counts, is_order_known, outage) in table {
        let (_, rollout) = preview(change);
        let actual_counts = [
            rollout.members.len(),
            rollout.added.len(),
            rollout.removed.len(),
        ];
        assert_eq!(
            (actual_counts, rollout.is_order_known, rollout.outage),
            (counts, is_order_known, outage),
            "{rollout:?}"
        );
    }
}

#[test]
fn a_growth_beyond_the_constraint_advises_to_widen_it() {
    let table: [(Change, &str); 2] = [
        (
            grow_beyond_the_constraint,
            "Widen node.placement_constraint",
        ),
        (|target| target.members = 7, "Add an agent"),
    ];
    for (change, expected) in table {
        let (mut run, _) = preview(change);
        take_turn(&mut run);
        let waiting = plan(&run.model, &turn_at(run.now)).waiting;
        let conditions = conditions_with(&run.model, &waiting, None);
        let new_pod_conditions = conditions
            .iter()
            .filter(|condition| condition.pod() == Some(SlotName::of(3)));
        let mut remedies = new_pod_conditions.flat_map(|condition| &condition.remedies);
        assert!(
            remedies.any(|remedy| remedy.text.starts_with(expected)),
            "{conditions:?}"
        );
    }
}
