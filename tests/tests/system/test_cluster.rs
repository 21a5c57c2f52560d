//! Runs `make test-cluster` on the local cluster that `make up` starts. The `runbook` tests run it
//! on a secured Mesos.

use etcd_tests::Machine;

use crate::shell::Shell;

#[test]
fn it_passes_through_the_gateway_and_leaves_nothing() {
    let machine = Machine::new("etcd-test-cluster").unwrap();
    machine.up(&["--agents", "5"]).unwrap();
    let shell = Shell::new(&machine);
    let table = shell.run("etcd-test-cluster etcd");
    println!("{table}");
    assert_eq!(table.matches("| passed |").count(), 6, "{table}");
    shell.healthy(3);
    // The tool refuses a service with keys, unscheduled backups or retained volumes before it asks
    // for confirmation. So the prompt proves that the first run has left none behind.
    shell.wait_for("etcd-test-cluster 2>&1", |error| {
        error.contains("CONFIRM=etcd")
    });
}

/// The default schedule takes a backup after the first run's restore, and that backup must not
/// block the second run.
#[test]
fn it_passes_twice_on_a_default_installation() {
    let machine = Machine::new("etcd-test-cluster-twice").unwrap();
    machine.up(&[]).unwrap();
    let shell = Shell::new(&machine);
    for _ in 0..2 {
        shell.wait_for("etcd-test-cluster 2>&1", |error| {
            error.contains("CONFIRM=etcd")
        });
        shell.run("etcd-test-cluster etcd");
        shell.wait_for("dcos-etcd backup list", |list| {
            list.contains("the schedule")
        });
        shell.healthy(3);
    }
}

#[test]
fn it_refuses_a_service_with_data_and_notices_a_lost_write() {
    let machine = Machine::new("etcd-test-cluster-refusals").unwrap();
    machine.up(&[]).unwrap();
    let shell = Shell::new(&machine);
    let wait_for_writes =
        "until etcdctl get /etcd-test-cluster/20 | grep -q .; do sleep 0.2; done";
    for (script, expected) in [
        (
            "unset DCOS_URL; etcd-test-cluster".to_owned(),
            "--json: no scheduler address",
        ),
        ("etcd-test-cluster other".to_owned(), "CONFIRM=etcd"),
        (
            "etcdctl put key value; etcd-test-cluster etcd".to_owned(),
            "has keys",
        ),
        (
            "etcdctl del key; dcos-etcd backup create --verify; etcd-test-cluster etcd"
                .to_owned(),
            "has backups",
        ),
        (
            format!(
                "dcos-etcd backup delete latest --yes; etcd-test-cluster etcd & {wait_for_writes}; etcdctl del --prefix /; wait $!"
            ),
            "are LOST",
        ),
    ] {
        let output = shell.output(&script);
        assert!(
            !output.status.success()
                && String::from_utf8_lossy(&output.stderr).contains(expected),
            "{script}: {output:?}"
        );
    }
}
