//! Tests of `stop`, `start` and the selection of the etcd version, on a service installed as a
//! DC/OS package.

use etcd_tests::service::member_ids;
use serde_json::json;

use super::StrictDcos;
use crate::etcd_versions::all_run;
use crate::shell::Shell;

#[test]
fn the_v2_api_alone_chooses_an_etcd_that_outlasts_a_stop_and_other_options() {
    let cluster = StrictDcos::start_with("etcd-strict-chores", 3, &["--releases=3.5"]);
    let shell = Shell::new(&cluster.machine);
    shell.install(&json!({"etcd": {"enable_v2": true}}));
    let before = shell.healthy(3);
    let version_with_v2 = etcd_local::setup::etcd::RELEASES[0];
    assert!(all_run(&before, version_with_v2), "{before:?}");
    let key = format!(
        "{}/v2/keys/hello",
        before.pods[0].client_url.as_ref().unwrap()
    );
    shell.run(&format!("curl -fsS -X PUT {key} -d value=world"));
    assert!(
        shell
            .run(&format!("curl -fsS {key}"))
            .contains(r#""value":"world""#)
    );

    // The writer runs until the members stop, and records each acknowledged write in the file
    // `acknowledged`.
    let etcdctl = format!(
        "env -u ETCDCTL_ENDPOINTS etcdctl --command-timeout=3s --endpoints={}",
        before.pods[0].client_url.as_ref().unwrap()
    );
    shell.run(&format!(
        "{etcdctl} put written/0 x; echo written/0 >acknowledged
         for i in $(seq 5000); do {etcdctl} put written/$i x || break; echo written/$i >>acknowledged; done &
         dcos-etcd stop --yes --wait; wait"
    ));
    // While the cluster is stopped, the scheduler keeps running, and Marathon restarts it when the
    // options change.
    shell.run("echo '{}' >options.json; dcos-etcd update start --replace --options=options.json");
    shell.wait_for("dcos-etcd describe --all", |text| {
        text.contains(r#""enable_v2": false"#)
    });
    shell.wait_for("dcos-etcd status", |text| {
        text.starts_with("Stopped since ")
    });
    shell.run("dcos-etcd start --wait");
    shell.run("dcos-etcd plan watch update --for 180");
    let after = shell.healthy(3);
    assert_eq!(member_ids(&after), member_ids(&before));
    assert_eq!(after.cluster.cluster_id, before.cluster.cluster_id);
    let keys = shell.run(&format!("{etcdctl} get --prefix --keys-only written/"));
    for key in shell.run("cat acknowledged").lines() {
        assert!(keys.lines().any(|line| line == key), "{key} is lost");
    }
    assert!(all_run(&after, version_with_v2), "{after:?}");

    let refused = shell.output("dcos-etcd update start --set etcd.version=3.4");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("The package carries etcd 3.5"),
        "{refused:?}"
    );
    shell.run("dcos-etcd stop --yes --wait");
    shell.run("dcos package uninstall etcd --yes --app");
    shell.wait_for("dcos marathon app list --json", |text| text.trim() == "[]");
    assert!(!cluster.has_state_of_any_service());
}
