//! Tests the two procedures in `docs/operations/upgrade.md` for an upgrade that the new scheduler
//! refuses: rolling back, and continuing with corrected options.

use etcd_api::ServiceStatus;
use serde_json::json;

use super::StrictDcos;
use crate::previous_release::{self, VERSIONS};
use crate::shell::Shell;

fn render_app_command(version: &str, options_file: &str) -> String {
    format!(
        "dcos package describe etcd --package-version={version} --app --render --options={options_file} >app.json"
    )
}

fn wait_until_well(shell: &Shell, version: &str) {
    shell.wait_for("dcos-etcd status --json", |text| {
        serde_json::from_str(text).is_ok_and(|status: ServiceStatus| {
            status.version == version && previous_release::is_well(&status)
        })
    });
}

#[test]
fn a_forced_update_of_the_app_leads_back_or_on() {
    let [previous_version, current_version] = VERSIONS;
    let cluster = StrictDcos::start("etcd-strict-refused", 3);
    let shell = Shell::new(&cluster.machine);
    for binaries in previous_release::programs() {
        previous_release::build_package(&cluster.machine, &binaries);
    }
    // The new scheduler refuses the second set of options, because they would scale the service in
    // to one member.
    let [accepted, refused] = [3, 1].map(|count| json!({"node": {"count": count}}));
    shell.run(&format!(
        "echo '{accepted}' >before-upgrade.json
        echo '{refused}' >refused.json
        dcos package install etcd --yes --app --options=before-upgrade.json --package-version={previous_version}"
    ));
    shell.healthy(3);
    shell.run("etcdctl put key value");

    for version in [previous_version, current_version] {
        shell.wait_for_marathon_deployments();
        shell.run(&render_app_command(current_version, "refused.json"));
        shell.run("dcos marathon app update /etcd <app.json");
        shell.wait_for_app(|app| {
            app.get("lastTaskFailure")
                .is_some_and(|failure| failure["version"] == app["version"])
        });
        shell.run("grep 'the upgrade is refused' .local/services/etcd/scheduler.log");

        shell.run(&render_app_command(version, "before-upgrade.json"));
        let unforced = shell.output("dcos marathon app update /etcd <app.json");
        assert!(!unforced.status.success(), "{unforced:?}");
        shell.run("dcos marathon app update --force /etcd <app.json");
        wait_until_well(&shell, version);
        assert_eq!(shell.run("etcdctl get key --print-value-only"), "value\n");
    }
    assert!(shell.run("dcos marathon app list").contains("/etcd"));
}
