//! Tests the output of `status` in a terminal with 80 columns.

use etcd_api::status::{MemberHealth, MemberState, Waiting};
use etcd_api::summary::bytes;
use etcd_conditions::{Action, Code, Pod, Remedy};
use expect_test::expect;

use super::*;
use crate::output::wrap;
use crate::samples;

const TIMEOUT_ERROR: &str =
    "no connection to etcd: tcp connect error: deadline has elapsed";

/// Renders the status, and asserts that it fits an 80 by 24 terminal together with the next prompt.
#[track_caller]
fn render_in_terminal(service: &ServiceStatus) -> String {
    let text = wrap::wrap(&status(service, Paint::Plain, false, Some(80)), 80, "");
    assert!(text.lines().count() < 24, "{text}");
    assert!(
        text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
    text
}

fn pod_condition(code: Code, number: usize, cause: &str) -> Condition {
    Condition::new(
        code,
        Pod::try_from(format!("etcd-{number}")).unwrap().0,
        cause,
    )
}

fn serving_status() -> ServiceStatus {
    let mut service = samples::status();
    for (number, pod) in service.pods.iter_mut().enumerate() {
        pod.member = Some(MemberHealth {
            state: MemberState::Serving,
            lag_entries: Some(0),
            ..MemberHealth::default()
        });
        pod.host = Some(format!("192.168.100.10{number}"));
    }
    service.newest_backup_at_ms = Some(service.at_ms - 600_000);
    service.recovery_point_ms = Some(service.at_ms - 2000);
    service
}

/// Changes the status so that member `number` has not responded for 45 s.
fn make_unresponsive(service: &mut ServiceStatus, number: usize, state: MemberState) {
    let pod = &mut service.pods[number];
    (pod.healthy, pod.leader, pod.probe_error) =
        (false, false, Some(TIMEOUT_ERROR.to_owned()));
    (pod.etcd_version, pod.db_size_bytes, pod.raft_index) = (None, None, None);
    let member = pod.member.as_mut().unwrap();
    (member.state, member.lag_entries) = (state, None);
    member.since_ms = Some(service.at_ms - 45_000);
    service.plans[1].status = "STARTING".to_owned();
}

#[test]
fn a_healthy_cluster_with_failing_backups() {
    let mut service = serving_status();
    service.conditions = vec![
        Condition::of_service(Code::NoStandby, "no standby runs"),
        Condition::of_service(Code::BackupsFail, "the last backup has failed"),
    ];
    expect![[r#"
        3 of 3 voters healthy; tolerates 1 failure

        POD     ROLE    STATE    HOST             ETCD    DB SIZE  RESTARTS  LAG  CAUSE
        etcd-0  voter   serving  192.168.100.100  3.5.30  1 MB     0         0
        etcd-1  leader  serving  192.168.100.101  3.5.30  1 MB     0         0
        etcd-2  voter   serving  192.168.100.102  3.5.30  1 MB     0         0

        Warnings:
        - [serious] the last backup has failed
        - no standby runs

        etcd (scheduler 0.1.0)
        Mesos: connected since 2023-11-14T21:56:40.000Z, framework f-1
        Cluster: created, id c0
        Newest backup: 2023-11-14T22:03:20.000Z, 10 min ago
        Continuous backup: RPO 2 s (the writes that are lost if all members fail)
    "#]]
    .assert_eq(&render_in_terminal(&service));
}

#[test]
fn one_fault_with_a_long_cause() {
    let mut service = serving_status();
    make_unresponsive(&mut service, 2, MemberState::Failing);
    let member = service.pods[2].member.as_mut().unwrap();
    (member.restarts, member.last_restart_ms) = (5, Some(service.at_ms - 12_000));
    service.pods[2].replaced_from_ms = Some(service.at_ms + 300_000);
    let cause = "does not answer. etcd's last error: failed to open the WAL: open \
                 /var/lib/mesos/slave/volumes/roles/etcd-role/5f0c/etcd-data/member/wal/0.wal: too many open \
                 files in the system; the same error was repeated 14 times since the last start of the member";
    let advice = "If `logs etcd-2 --executor` and `logs etcd-2` show no progress, run `pod restart etcd-2`";
    service.conditions = vec![
        pod_condition(Code::Degraded, 2, cause).with_remedies([Remedy::manual(advice)]),
        pod_condition(Code::NotHealthy, 2, TIMEOUT_ERROR),
    ];
    expect![[r#"
        Degraded: 2 of 3 voters healthy; cannot tolerate another failure
        Next step: If `logs etcd-2 --executor` and `logs etcd-2` show no progress, run
        `pod restart etcd-2`

        POD     ROLE    STATE    HOST             ETCD    DB SIZE  RESTARTS      LAG
        etcd-0  voter   serving  192.168.100.100  3.5.30  1 MB     0             0
        etcd-1  leader  serving  192.168.100.101  3.5.30  1 MB     0             0
        etcd-2  voter   failing  192.168.100.102  -       -        5 (12 s ago)  -
          does not answer. etcd's last error: failed to open the WAL: open
          /var/lib/mesos/slave/volumes/roles/etcd-role/5f0c/etcd-data/member/wal/0.wal:
          too many open files in the system; the same error was repeated 14 times since
          the last start of the member (for 45 s; replacement in 5 min)

        Newest backup: 2023-11-14T22:03:20.000Z, 10 min ago
        Continuous backup: RPO 2 s (the writes that are lost if all members fail)
    "#]]
    .assert_eq(&render_in_terminal(&service));
    let piped = status(&service, Paint::Plain, false, None);
    let row = piped
        .lines()
        .find(|line| line.starts_with("etcd-2"))
        .unwrap();
    assert!(row.contains(cause), "{piped}");
}

#[test]
fn a_refusal_is_in_the_row_and_never_the_next_step() {
    let mut service = serving_status();
    make_unresponsive(&mut service, 1, MemberState::Failing);
    let mut restart = Remedy::manual("Restart the pod");
    restart.refused = Some("Cannot restart etcd-1: its agent is away".to_owned());
    for (remedies, next_step) in [
        (vec![restart.clone()], None),
        (
            vec![Remedy::manual("Read the log"), restart],
            Some("Next step: Read the log"),
        ),
    ] {
        service.conditions =
            vec![pod_condition(Code::Degraded, 1, "hangs").with_remedies(remedies)];
        let text = render_in_terminal(&service);
        assert_eq!(
            text.lines().find(|line| line.starts_with("Next step")),
            next_step
        );
        assert!(text.contains("hangs. Cannot restart etcd-1"), "{text}");
    }
}

#[test]
fn a_lost_quorum() {
    let mut service = serving_status();
    make_unresponsive(&mut service, 1, MemberState::Failing);
    make_unresponsive(&mut service, 2, MemberState::Failing);
    service.leader = None;
    service.pods[0].healthy = false;
    service.pods[0].alarms = vec!["etcdserver: no leader".to_owned()];
    service.pods[0].member.as_mut().unwrap().state = MemberState::Failing;
    let host = |number| format!("192.168.100.10{number}");
    let give_up = |number| {
        Remedy::command(
            "If the host is permanently lost, run",
            Action::AgentGone { host: host(number) },
        )
    };
    let unreachable = |number| {
        let cause = format!(
            "agent {} is unreachable. Its etcd may still run",
            host(number)
        );
        let bring_back = Remedy::manual(format!("Bring back agent {}", host(number)));
        pod_condition(Code::AgentUnreachable, number, &cause)
            .with_remedies([bring_back, give_up(number)])
    };
    let bring_back = Remedy::manual(
        "Bring back 1 of: etcd-1 (agent 192.168.100.101 is unreachable), etcd-2 (agent 192.168.100.102 is \
         unreachable). The cluster then continues by itself",
    );
    service.conditions = vec![
        Condition::of_service(
            Code::NoQuorum,
            "no quorum: 1 of 3 voters are up, and 2 are needed",
        )
        .with_remedies([bring_back, give_up(1), give_up(2)]),
        unreachable(1),
        unreachable(2),
        pod_condition(Code::Degraded, 0, "has no leader"),
        pod_condition(Code::Degraded, 1, "does not answer"),
        pod_condition(Code::Degraded, 2, "does not answer"),
        pod_condition(Code::NotHealthy, 0, "the member has no leader"),
        Condition::of_service(Code::Alarm, "etcd-0: etcdserver: no leader"),
    ];
    expect![[r#"
        Down: no quorum: 1 of 3 voters are up, and 2 are needed
        Next step: Bring back 1 of: etcd-1 (agent 192.168.100.101 is unreachable),
        etcd-2 (agent 192.168.100.102 is unreachable). The cluster then continues by
        itself. If the host is permanently lost, run `agent gone 192.168.100.101`. If
        the host is permanently lost, run `agent gone 192.168.100.102`

        POD     ROLE   STATE    HOST             ETCD    DB SIZE  RESTARTS  LAG
        etcd-0  voter  up       192.168.100.100  3.5.30  1 MB     0         0
          has no leader
        etcd-1  voter  failing  192.168.100.101  -       -        0         -
          agent 192.168.100.101 is unreachable. Its etcd may still run (for 45 s)
        etcd-2  voter  failing  192.168.100.102  -       -        0         -
          agent 192.168.100.102 is unreachable. Its etcd may still run (for 45 s)

        Newest backup: 2023-11-14T22:03:20.000Z, 10 min ago
        Continuous backup: RPO 2 s (the writes that are lost if all members fail)
    "#]]
    .assert_eq(&render_in_terminal(&service));
}

#[test]
fn a_scheduler_that_is_cut_off() {
    let mut service = serving_status();
    service.leader = None;
    let advice = "Ask a member with `etcdctl endpoint health` before you restore anything. Then check whether the \
                  hosts are up, and the network, the firewall and the certificates between the scheduler and the members";
    let mut conditions = vec![
        Condition::of_service(Code::ShutOut, "the scheduler reaches no member (timeout)")
            .with_remedies([Remedy::manual(advice)]),
    ];
    for number in 0..3 {
        make_unresponsive(&mut service, number, MemberState::Unobserved);
        conditions.push(pod_condition(Code::NotHealthy, number, TIMEOUT_ERROR));
    }
    service.conditions = conditions;
    expect![[r#"
        Degraded: the scheduler reaches no member (timeout)
        Next step: Ask a member with `etcdctl endpoint health` before you restore
        anything. Then check whether the hosts are up, and the network, the firewall and
        the certificates between the scheduler and the members

        POD     ROLE   STATE    HOST             ETCD  DB SIZE  RESTARTS  LAG  CAUSE
        etcd-0  voter  unknown  192.168.100.100  -     -        0         -
        etcd-1  voter  unknown  192.168.100.101  -     -        0         -
        etcd-2  voter  unknown  192.168.100.102  -     -        0         -

        Newest backup: 2023-11-14T22:03:20.000Z, 10 min ago
        Continuous backup: RPO 2 s (the writes that are lost if all members fail)
    "#]]
    .assert_eq(&render_in_terminal(&service));
}

#[test]
fn a_scheduler_that_has_just_started_after_a_restore() {
    let mut service = samples::status();
    service.leader = None;
    for pod in &mut service.pods {
        (pod.healthy, pod.leader, pod.probed_at_ms) = (false, false, None);
        (pod.etcd_version, pod.db_size_bytes, pod.raft_index) = (None, None, None);
        pod.member.as_mut().unwrap().state = MemberState::Unobserved;
        pod.waiting = Some(Waiting {
            code: "reconciling".to_owned(),
            text: "waiting for the task's status".to_owned(),
        });
    }
    service.conditions = Vec::from_iter((0..3).map(|number| {
        pod_condition(Code::Reconciling, number, "waiting for the task's status")
    }));
    service
        .conditions
        .push(pod_condition(Code::MemberChanging, 0, "is not healthy"));
    service.plans[0].name = "restore".to_owned();
    service.plans[0].operation = Some("1".to_owned());
    service.plans[1].status = "STARTING".to_owned();
    expect![[r#"
        Changing: the scheduler has just started and is checking the members

        POD     ROLE   STATE  HOST     ETCD  DB SIZE  RESTARTS  LAG
        etcd-0  voter  ?      agent-0  -     -        0         -
          waiting for the task's status
        etcd-1  voter  ?      agent-1  -     -        0         -
          same as etcd-0
        etcd-2  voter  ?      agent-2  -     -        0         -
          same as etcd-0

        Newest backup: none since the restore
    "#]]
    .assert_eq(&render_in_terminal(&service));
}

#[test]
fn several_faults() {
    let mut service = samples::status();
    service.pods[2].healthy = false;
    service.pods[2].member.as_mut().unwrap().state = MemberState::Failing;
    service.pods[2].failures.in_a_row = 2;
    service.pods[2].failures.last = Some("exit\ncode 1".to_owned());
    service.pods[2].failures.retry_at_ms = Some(1_700_000_009_000);
    service.pods[2].down_since_ms = Some(1_700_000_000_000);
    service.pods[2].replaced_from_ms = Some(1_700_000_060_000);
    service.pods[2].waiting = Some(Waiting {
        code: "back_off".to_owned(),
        text: "launches failed".to_owned(),
    });
    let known_bug = "etcd 3.5.30 has a known data bug: etcd#1";
    service.warnings.push(known_bug.to_owned());
    let pod = Pod::try_from("etcd-2".to_owned()).unwrap();
    let mut bugs = Condition::of_service(Code::EtcdBugs, "etcd 3.5.30 has 1 known bug");
    bugs.details.push(known_bug.to_owned());
    service.conditions = vec![
        Condition::new(Code::BackOff, pod.0, "launches failed")
            .with_remedies([Remedy::command("Run", Action::RestartPod { pod })]),
        Condition::new(Code::Degraded, pod.0, "does not run"),
        Condition::of_service(Code::DataDeleted, "etcd-0 runs on deleted files")
            .with_remedies([Remedy::manual("Reset it")]),
        Condition::new(
            Code::Maintenance,
            Subject::Plan("maintenance".to_owned()),
            "it is not its turn",
        ),
        bugs,
    ];
    expect![[r#"
        Degraded: 2 of 3 voters healthy; cannot tolerate another failure
        Next step: Run `pod restart etcd-2`

        POD     ROLE    STATE    HOST     ETCD    DB SIZE  RESTARTS  LAG
        etcd-0  voter   serving  agent-0  3.5.30  1 MB     0         -
        etcd-1  leader  serving  agent-1  3.5.30  1 MB     0         -
        etcd-2  voter   failing  agent-2  3.5.30  1 MB     0         -
          launches failed (next launch in 9 s; replacement in 60 s)

        Faults:
        - [serious] etcd-0 runs on deleted files. Reset it

        Waiting:
        - plan maintenance: it is not its turn

        Warnings:
        - etcd 3.5.30 has 1 known bug. Details: --verbose

        Newest backup: none
    "#]]
    .assert_eq(&render_in_terminal(&service));
    expect![[r#"
        Degraded: 2 of 3 voters healthy; cannot tolerate another failure
        Next step: Run `pod restart etcd-2`

        POD     ROLE    STATE    HOST     ETCD    DB SIZE  RESTARTS  LAG  CAUSE
        etcd-0  voter   serving  agent-0  3.5.30  1 MB     0         -
        etcd-1  leader  serving  agent-1  3.5.30  1 MB     0         -
        etcd-2  voter   failing  agent-2  3.5.30  1 MB     0         -    launches failed (next launch in 9 s; replacement in 60 s)

        PLAN      STATUS    STEPS
        deploy    COMPLETE  3 of 3
        recovery  COMPLETE  0 of 0

        Faults:
        - [warning] etcd-2: launches failed. Run `pod restart etcd-2`
        - [serious] etcd-0 runs on deleted files. Reset it

        Waiting:
        - plan maintenance: it is not its turn

        Failed launches:
        - etcd-2: 2 in a row, last: exit code 1; next launch not before 2023-11-14T22:13:29.000Z

        Down:
        - etcd-2: since 2023-11-14T22:13:20.000Z; if still down at 2023-11-14T22:14:20.000Z, it is replaced

        Warnings:
        - etcd 3.5.30 has a known data bug: etcd#1

        etcd (scheduler 0.1.0)
        Mesos: connected since 2023-11-14T21:56:40.000Z, framework f-1
        Cluster: created, id c0, leader etcd-1 (a1)
        Newest backup: none
    "#]].assert_eq(&status(&service, Paint::Plain, true, None));
}

#[test]
fn a_table_of_members() {
    let mut service = samples::status();
    service.pods[0].member_id = None;
    assert_eq!(
        members(&service, Paint::Plain),
        "\
MEMBER  POD     ROLE    HEALTHY  CLIENT URL            ETCD
a1      etcd-1  leader  yes      http://10.0.0.2:2379  3.5.30
a2      etcd-2  voter   yes      http://10.0.0.3:2379  3.5.30
"
    );
}

#[test]
fn sizes() {
    assert_eq!(bytes(0), "0 MB");
    assert_eq!(bytes(24_576), "1 MB");
    assert_eq!(bytes(2048 << 20), "2048 MB");
}

#[test]
fn the_symptoms_of_a_members_cause_are_not_repeated() {
    let mut service = serving_status();
    make_unresponsive(&mut service, 2, MemberState::Failing);
    let repair = || {
        [Remedy::manual(
            "Correct the failure on agent 192.168.100.102",
        )]
    };
    service.conditions = vec![
        pod_condition(Code::VolumeUnusable, 2, "volume unusable: a torn WAL")
            .with_remedies(repair()),
        pod_condition(Code::BackOff, 2, "3 launches have failed: a torn WAL")
            .with_remedies(repair()),
        pod_condition(Code::Degraded, 2, "does not run: a torn WAL"),
        pod_condition(Code::RepeatedCrashes, 2, "has crashed 3 times: a torn WAL"),
    ];
    let text = render_in_terminal(&service);
    assert_eq!(text.matches("a torn WAL").count(), 1, "{text}");
}
