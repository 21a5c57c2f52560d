use super::*;
use crate::health::witness_table::WitnessReport;
use crate::model::time::Timestamp;

const FRESH: Duration = Duration::from_secs(1);
const EXPIRED: Duration = Duration::from_secs(3600);

const SERVES: ProbeAnswer = ProbeAnswer::Response {
    has_quorum: true,
    symptom: None,
};
const NO_LEADER: ProbeAnswer = ProbeAnswer::Response {
    has_quorum: false,
    symptom: Some(Symptom::NoLeader),
};
const AGENT_UNREACHABLE: MesosAnswer = MesosAnswer::Unreachable { is_credible: true };

/// Returns every value that a witness's entry can have: each of `answers` once fresh and once
/// expired, and `None`.
fn statements<T: Copy>(answers: &[T]) -> Vec<Option<WitnessReport<T>>> {
    let present = answers.iter().flat_map(|answer| {
        [FRESH, EXPIRED].map(|age| {
            Some(WitnessReport {
                answer: *answer,
                age,
            })
        })
    });
    present.chain([None]).collect()
}

fn all_tables() -> Vec<WitnessTable> {
    use {ExecutorAnswer as Executor, MesosAnswer as Mesos, PeersAnswer as Peers};
    let probes = statements(&[
        SERVES,
        NO_LEADER,
        ProbeAnswer::Rejected,
        ProbeAnswer::OtherMember,
        ProbeAnswer::Failed,
        ProbeAnswer::Due,
    ]);
    let executors =
        statements(&[Executor::Served, Executor::Failed, Executor::FailedAndIdle]);
    let peers = statements(&[
        Peers::FollowAsLeader,
        Peers::Connected,
        Peers::LinksOpen,
        Peers::CannotReachMember,
    ]);
    let mesos_answers = statements(&[
        Mesos::Stopped(StopReason::NotRunning),
        Mesos::Stopped(StopReason::HostGone),
        AGENT_UNREACHABLE,
        Mesos::Unreachable { is_credible: false },
        Mesos::WithoutEtcd,
        Mesos::EtcdStarted,
        Mesos::Running,
    ]);
    let ages = [None, Some(FRESH), Some(EXPIRED)];
    let mut tables = vec![empty_table()];
    vary(&mut tables, &probes, |table, value| table.probe = value);
    vary(&mut tables, &executors, |table, value| {
        table.executor = value
    });
    vary(&mut tables, &ages, |table, value| {
        table.uninterrupted_report_age = value
    });
    vary(&mut tables, &peers, |table, value| table.peers = value);
    vary(&mut tables, &mesos_answers, |table, value| {
        table.mesos = value
    });
    vary(&mut tables, &ages, |table, value| {
        table.agent_returned_ago = value
    });
    vary(&mut tables, &ages, |table, value| {
        table.unregistered_list_age = value
    });
    tables
}

fn vary<V: Copy>(
    tables: &mut Vec<WitnessTable>,
    values: &[V],
    set: fn(&mut WitnessTable, V),
) {
    let varied = tables.iter().flat_map(|table| {
        values.iter().map(move |value| {
            let mut table = *table;
            set(&mut table, *value);
            table
        })
    });
    *tables = varied.collect();
}

fn empty_table() -> WitnessTable {
    WitnessTable {
        probe: None,
        executor: None,
        uninterrupted_report_age: None,
        peers: None,
        mesos: None,
        agent_returned_ago: None,
        unregistered_list_age: None,
        unavailable_since: Timestamp(7),
    }
}

fn fresh<T>(statement: Option<WitnessReport<T>>) -> Option<T> {
    statement
        .filter(|statement| statement.age == FRESH)
        .map(|statement| statement.answer)
}

#[test]
fn an_expired_answer_is_the_same_as_none() {
    for table in all_tables() {
        let without_expired = WitnessTable {
            probe: table.probe.filter(|statement| statement.age == FRESH),
            executor: table.executor.filter(|statement| statement.age == FRESH),
            uninterrupted_report_age: table
                .uninterrupted_report_age
                .filter(|age| *age == FRESH),
            peers: table.peers.filter(|statement| statement.age == FRESH),
            // Mesos reports only changes, so its answer never expires.
            mesos: table.mesos.map(|statement| WitnessReport {
                age: FRESH,
                ..statement
            }),
            agent_returned_ago: table.agent_returned_ago.filter(|age| *age == FRESH),
            unregistered_list_age: table
                .unregistered_list_age
                .filter(|age| *age == FRESH),
            unavailable_since: table.unavailable_since,
        };
        let (finding, expected) = (derive(&table), derive(&without_expired));
        assert_eq!(
            (finding.reason, finding.liveness),
            (expected.reason, expected.liveness),
            "{table:?}"
        );
        assert_eq!(
            finding.probe == ProbeResult::Healthy,
            fresh(table.probe) == Some(SERVES)
        );
    }
}

/// Returns the first design rule that `finding` violates for `table`, if any. The rules are stated
/// independently of the row order of the decision tables in `health/finding.rs`.
fn violated_rule(table: &WitnessTable, finding: Finding) -> Option<&'static str> {
    let (probe, executor, peers) = (
        fresh(table.probe),
        fresh(table.executor),
        fresh(table.peers),
    );
    let mesos = table.mesos.map(|statement| statement.answer);
    let is_stopped = matches!(mesos, Some(MesosAnswer::Stopped(_)));
    let is_down = finding.down_since().is_some();
    let serves_probe = matches!(probe, Some(SERVES | ProbeAnswer::Rejected));
    let has_served_read = serves_probe || executor == Some(ExecutorAnswer::Served);
    let is_seen_by_others = peers == Some(PeersAnswer::FollowAsLeader)
        || table.uninterrupted_report_age == Some(FRESH);
    let executor_fails = matches!(
        executor,
        Some(ExecutorAnswer::Failed | ExecutorAnswer::FailedAndIdle)
    );
    let is_seen_not_to_serve = is_stopped
        || probe == Some(NO_LEADER)
        || executor == Some(ExecutorAnswer::FailedAndIdle)
        || matches!(
            mesos,
            Some(MesosAnswer::WithoutEtcd | MesosAnswer::EtcdStarted)
        );
    let is_reported_down = is_seen_not_to_serve
        || executor_fails
        || peers == Some(PeersAnswer::CannotReachMember);
    let has_reason_for_doubt = has_served_read
        || is_seen_by_others
        || table.unregistered_list_age == Some(FRESH)
        || probe == Some(ProbeAnswer::Due)
        || table.agent_returned_ago == Some(FRESH);
    let is_host_gone = mesos == Some(MesosAnswer::Stopped(StopReason::HostGone));
    let rules = [
        (
            is_down && !is_host_gone && table.unregistered_list_age == Some(FRESH),
            "a host may be late after the master's restart",
        ),
        (is_host_gone && !is_down, "an operator's word counts"),
        (
            finding.serves() && !has_served_read,
            "only a read proves that a member serves",
        ),
        (
            finding.is_up() && !has_served_read && !is_seen_by_others,
            "an open peer link is not serving",
        ),
        (
            finding.is_known_not_serving() && !is_seen_not_to_serve,
            "silence is no proof",
        ),
        (
            !is_stopped && serves_probe && !finding.serves(),
            "a confirmed read counts",
        ),
        (
            !is_stopped && is_seen_by_others && !finding.is_up(),
            "a member that a witness sees serve is up",
        ),
        (
            is_down && !is_reported_down && mesos != Some(AGENT_UNREACHABLE),
            "downtime needs a witness",
        ),
        (
            is_down && !is_reported_down && peers.is_some(),
            "the peers know better than Mesos",
        ),
        (
            is_reported_down && !has_reason_for_doubt && !is_down,
            "a witness is enough",
        ),
        (
            mesos == Some(AGENT_UNREACHABLE)
                && peers.is_none()
                && !has_reason_for_doubt
                && !is_down,
            "without peers, Mesos is a witness",
        ),
        (
            is_down && !is_stopped && table.agent_returned_ago == Some(FRESH),
            "a member gets time after its agent's return",
        ),
        (
            finding
                .down_since()
                .is_some_and(|since| since != table.unavailable_since),
            "downtime begins with the gap",
        ),
    ];
    rules
        .into_iter()
        .find_map(|(is_broken, rule)| is_broken.then_some(rule))
}

#[test]
fn every_combination_of_witnesses_keeps_the_rules() {
    for table in all_tables() {
        let finding = derive(&table);
        assert_eq!(
            violated_rule(&table, finding),
            None,
            "{finding:?} for {table:#?}"
        );
    }
}
