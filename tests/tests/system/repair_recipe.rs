//! Runs the manual repair procedure of `replace.md` through the real `dcos task exec`, on a cluster
//! with a spare agent.

use std::fs;

use etcd_tests::Machine;
use etcd_tests::service::member_ids;
use serde_json::{Value, json};

use crate::shell::Shell;

const MANUAL: &str = include_str!("../../../docs/operations/replace.md");

/// Returns the manual's code block that the operator runs inside the member's container.
fn repair_commands() -> &'static str {
    MANUAL
        .split("```sh")
        .filter_map(|block| Some(block.split_once("```")?.0))
        .find(|block| block.contains("member add"))
        .unwrap()
}

fn repair_by_hand(name: &str, etcd_options: &Value) {
    let machine = Machine::new(name).unwrap();
    let options = tempfile::NamedTempFile::new().unwrap();
    fs::write(&options, json!({"etcd": etcd_options}).to_string()).unwrap();
    machine
        .up(&[
            "--agents",
            "4",
            "--options",
            options.path().to_str().unwrap(),
        ])
        .unwrap();
    let shell = Shell::new(&machine);
    let before = shell.healthy(3);

    // Use a single script and avoid the slow `dcos` client, because the new member has to be paused
    // before it is promoted.
    shell.run(
        "dcos-etcd pod replace etcd-2 --elsewhere
         until dcos-etcd pod list | grep -q leaving; do sleep 0.05; done
         dcos-etcd debug pod pause etcd-2",
    );
    let status =
        shell.wait_for("dcos etcd status", |status| status.contains("task exec"));
    let (_, command) = status.split_once("dcos task exec -it ").unwrap();
    let task_id = command.split_whitespace().next().unwrap();
    shell.wait_for("dcos etcd pod status etcd-2", |tree| {
        tree.contains("PAUSED")
    });

    fs::write(shell.0.join("repair.sh"), repair_commands()).unwrap();
    let output = shell.run(&format!(
        r#"dcos task exec {task_id} bash -ec "$(cat repair.sh)" 2>&1"#
    ));
    assert!(!output.contains("\"warn\""), "{output}");
    let added_member_id = output
        .lines()
        .find(|line| line.contains(" added "))
        .unwrap();
    let added_member_id = added_member_id.split_whitespace().nth(1).unwrap();

    shell.run("dcos etcd debug pod resume etcd-2");
    let after = shell.healthy(3);
    assert_eq!(member_ids(&after)[..2], member_ids(&before)[..2]);
    let member_id = after.pods[2].member_id.as_deref().unwrap();
    assert_eq!(member_id.trim_start_matches('0'), added_member_id);
}

#[test]
fn without_tls() {
    repair_by_hand("etcd-repair", &json!({}));
}

#[test]
fn with_auto_tls() {
    repair_by_hand(
        "etcd-repair-auto",
        &json!({"tls_enabled": true, "use_auto_tls": true}),
    );
}

#[test]
fn with_mtls() {
    repair_by_hand(
        "etcd-repair-mtls",
        &json!({"tls_enabled": true, "client_cert_auth": true}),
    );
}
