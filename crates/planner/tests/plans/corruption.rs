//! What is done about data that differs.

use etcd_planner::model::observation::Observation;
use etcd_planner::model::observed::HashSeen;

use super::*;
use crate::observing::ObserveAt;

/// A service of three whose members say this, and have these hashes.
fn with(errors: &str, hashes: &[(u16, u32)]) -> Model {
    let mut model = service(Parallel, 3);
    changes::settle(&mut model);
    for probe in model.observed.probes_mut() {
        let answer = probe.answer.as_mut().unwrap();
        answer.errors = errors.lines().map(str::to_owned).collect();
    }
    let seen = |(index, hash): &(u16, u32)| {
        let seen = HashSeen {
            member_id: member_id(*index),
            hash: *hash,
            compact_revision: 1,
        };
        (SlotName::of(*index), seen)
    };
    model.observe_at(
        Observation::Hashes(7, hashes.iter().map(seen).collect()),
        NOW,
    );
    model
}

#[track_caller]
fn check(model: &Model, expected: &str) {
    let turn = turn_at(NOW);
    let decision = plan(model, &turn);
    let mut found: Vec<String> = decision
        .effects
        .iter()
        .filter(|effect| {
            !matches!(effect.name(), "reconcile" | "reconcile-all" | "revive")
        })
        .map(ToString::to_string)
        .collect();
    found.extend(service_text(model, &decision).map(|why| format!("service: {why}")));
    found.extend(
        decision
            .waiting
            .iter()
            .map(|(pod, why)| format!("{pod}: {}", why.code())),
    );
    assert_eq!(found.join("\n"), expected);
}

const ALL_EQUAL: [(u16, u32); 3] = [(0, 5), (1, 5), (2, 5)];

#[test]
fn a_member_that_etcd_calls_corrupt_begins_anew_where_the_others_agree() {
    let alarm = "memberID:2 alarm:CORRUPT ";
    check(&with(alarm, &ALL_EQUAL), "kill etcd-1\netcd-1: stopping");
    let differs = [(0, 5), (1, 6), (2, 5)];
    check(&with(alarm, &differs), "kill etcd-1\netcd-1: stopping");
    for unproven in [&[][..], &[(0, 5), (1, 5)], &[(0, 5), (1, 5), (2, 6)]] {
        check(&with(alarm, unproven), "etcd-1: data_damaged");
    }
}

#[test]
fn nothing_is_done_where_nobody_knows_who_is_right() {
    check(
        &with("memberID:0 alarm:CORRUPT ", &ALL_EQUAL),
        "service: etcd cannot say which member's data is wrong\netcd-0: not_healthy\n\
         etcd-1: not_healthy\netcd-2: not_healthy",
    );
    check(
        &with("", &[(0, 5), (1, 6), (2, 7)]),
        "service: the members' data differs at revision 7, and no majority agrees. Stop writing, and decide whose data is right",
    );
    check(
        &with("", &[(0, 5), (1, 6), (2, 5)]),
        "service: the data of etcd-1 differs from that of etcd-0 and etcd-2 at revision 7. Reset it: `pod reset etcd-1`",
    );
    check(&with("", &ALL_EQUAL), "");
}

#[test]
fn alarms_of_former_members_are_taken_back() {
    for kind in ["CORRUPT", "NOSPACE"] {
        check(
            &with(&format!("memberID:9 alarm:{kind} "), &ALL_EQUAL),
            &format!("disarm {kind} of member 9"),
        );
    }
    let said = "service: the database is full, and etcd refuses writes: etcd-1 uses 2048 MB of 2048 MB (0 MB of keys and their old revisions). Run `defragment --free-space`, which deletes old revisions. Only if `usage` shows few of them, delete keys, or raise etcd.quota";
    let alarm = "memberID:2 alarm:NOSPACE ";
    let mut full = with(alarm, &ALL_EQUAL);
    full.target.keeps_history = true;
    for probe in full.observed.probes_mut() {
        probe.answer.as_mut().unwrap().db_size_bytes = 2 << 30;
    }
    check(&full, said);
    // With a larger quota, or after room was made, writes are taken again.
    let has_room = with(alarm, &ALL_EQUAL);
    let turn = said.replace("2048 MB of 2048 MB", "0 MB of 2048 MB");
    check(
        &has_room,
        "disarm NOSPACE of member 2\nservice: the NOSPACE alarm is being cleared, since the databases have enough space again",
    );
    // A database can fill between two answers of its member, and another one tells of it first.
    let mut not_asked_since = has_room;
    let probes = not_asked_since.observed.probes_mut();
    for answer in probes.map(|probe| probe.answer.as_mut().unwrap()) {
        if answer.member_id.0 == 2 {
            answer.errors.clear();
        }
    }
    check(&not_asked_since, &turn);
}
