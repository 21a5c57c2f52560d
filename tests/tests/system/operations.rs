//! Tests that `--wait` reports the result of its own command, also across a scheduler restart and
//! while other commands run.

use etcd_api::operations::{Operation, OperationState, OptionsUpdate};
use etcd_tests::Service;
use etcd_tests::service::pod;

use crate::shell::Shell;

fn operations(shell: &Shell) -> Vec<Operation> {
    serde_json::from_str(&shell.run("dcos-etcd operation list --json")).unwrap()
}

/// Runs `command` with `--wait` in the background, and returns once the scheduler has accepted it.
fn start_waiting(shell: &Shell, command: &str) {
    let before = operations(shell).len();
    shell.run(&format!("rm -f ended; (set +e; dcos-etcd {command} --wait --timeout 120 2>error; echo $? >ended) >/dev/null 2>&1 &"));
    shell.wait_for("dcos-etcd operation list --json", |text| {
        serde_json::from_str(text).is_ok_and(|all: Vec<Operation>| all.len() > before)
    });
}

#[track_caller]
fn assert_ends_with(shell: &Shell, code: &str, cause: &str) {
    let ended = shell.wait_for("cat ended", |text| text.ends_with('\n'));
    let error = shell.run("cat error");
    assert_eq!(ended.trim(), code, "{error}");
    assert!(error.contains(cause), "{error}");
}

#[tokio::test]
async fn each_wait_has_the_result_of_its_own_operation() {
    let mut service = Service::deployed().await.unwrap();
    let shell = Shell::for_service(&service, "");
    let before = shell.healthy(3);
    shell.run("dcos-etcd backup create; dcos-etcd defragment etcd-0 --wait");

    start_waiting(&shell, "pod restart etcd-1");
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
    assert_ends_with(&shell, "0", "");
    let after = shell.status();
    let [old, new] = [&before, &after].map(|status| pod(status, "etcd-1").unwrap());
    assert!(new.healthy && new.task_id != old.task_id, "{new:?}");

    start_waiting(&shell, "plan start rolling-restart");
    shell.run("dcos-etcd plan stop rolling-restart");
    assert_ends_with(&shell, "1", "was stopped by");

    start_waiting(&shell, "update start --set etcd.heartbeat_interval=110");
    shell.run("dcos-etcd update start --set etcd.heartbeat_interval=120 --wait");
    assert_ends_with(
        &shell,
        "1",
        "a later update has set etcd.heartbeat_interval",
    );

    let states: Vec<&str> = operations(&shell)
        .iter()
        .map(|operation| operation.state.as_str())
        .collect();
    let expected =
        "succeeded succeeded succeeded cancelled succeeded superseded succeeded";
    assert_eq!(states.join(" "), expected);
    let history: Vec<OptionsUpdate> =
        serde_json::from_str(&shell.run("dcos-etcd update history --json")).unwrap();
    let [first, second] = &history[..] else {
        panic!("{history:?}");
    };
    assert_eq!(
        first.operation.superseded_by.as_ref(),
        Some(&second.operation.id)
    );
    assert_eq!(second.operation.state, OperationState::Succeeded);
    assert!(
        shell
            .run("dcos-etcd update history")
            .contains("etcd.heartbeat_interval: 110 -> 120")
    );
}
