//! Tests of updates whose errors show only when a task is launched, and of the messages that
//! explain those errors.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use etcd_tests::Service;

use crate::shell::Shell;

/// Nothing listens on the port of `etcd.uri`, so the download fails twice: in the trial run of the
/// new options, and in the Mesos fetcher after the operator has resumed the update.
#[tokio::test]
async fn an_operator_goes_on_without_the_trial_and_learns_which_option_is_wrong() {
    const URL: &str = "http://127.0.0.1:9/etcd-v3.7.4-linux-amd64.tar.gz";
    let service = Service::deployed().await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run(&format!(
        "dcos-etcd update start --set etcd.uri={URL} --set etcd.sha256={} \
         --set etcd.version=$(dcos-etcd status --json | jq -r '.pods[0].etcd_version')",
        "a".repeat(64)
    ));
    let status = shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("cannot get the new etcd")
    });
    for part in [URL, "Connection refused", "`plan resume update`"] {
        assert!(status.contains(part), "{part} is not in {status}");
    }

    shell.run("dcos-etcd plan resume update");
    let status = shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("update_failed")
    });
    assert!(
        status.contains(&format!("{URL}, of the option etcd.uri")),
        "{status}"
    );
    shell.run("dcos-etcd update start --set etcd.uri= --set etcd.sha256= --set etcd.version= --wait");
    shell.healthy(3);
}

/// The test sets mode 0750 on a directory above the sandboxes, as an agent with umask 027 does for
/// each of them.
#[tokio::test]
async fn the_trial_names_the_directory_that_a_new_user_cannot_enter() {
    let service = Service::deployed().await.unwrap();
    let shell = Shell::for_service(&service, "");
    let before = shell.healthy(3);
    for agent in 1..=3 {
        let directory = service
            .root()
            .join(format!("mesos-agent-{agent}/work/slaves"));
        fs::set_permissions(directory, Permissions::from_mode(0o750)).unwrap();
    }
    let output = shell.output("dcos-etcd update start --set service.user=nobody --wait");
    assert!(!output.status.success(), "{output:?}");
    let status = shell.run("dcos-etcd status --json");
    assert!(
        status.contains("/work/slaves. Start the Mesos agent with umask 022"),
        "{status}"
    );
    let task_ids = etcd_tests::service::task_ids;
    assert_eq!(task_ids(&shell.status()), task_ids(&before));
}
