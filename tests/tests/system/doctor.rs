//! Takes a service from the default options to passing the production check, by running only the
//! commands that `doctor` prints.

use etcd_api::doctor::DoctorReport;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::Service;
use etcd_tests::scheduler::PATIENCE;
use serde_json::json;

use crate::shell::Shell;

#[tokio::test]
async fn each_finding_disappears_with_its_command() {
    let host = |zone| Host::new().zone("r", zone);
    let mut service =
        Service::on(ClusterOptions::of(["a", "a", "b"].map(host)).region("r"))
            .await
            .unwrap();
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    shell.healthy(3);
    shell.run("mkdir store; echo AWS_REGION=unused >credentials");
    assert_eq!(shell.output("dcos-etcd doctor").status.code(), Some(1));

    let findings =
        |json: &str| serde_json::from_str::<DoctorReport>(json).unwrap().findings;
    for code in [
        "local_backups",
        "no_backup",
        "no_verified_backup",
        "backup_damaged",
        "backups_fail",
        "no_backup_schedule",
        "no_continuous_backup",
        "one_zone",
        "runs_as_root",
        "no_tls",
        "plaintext_accepted",
        "no_client_certificates",
        "no_auth",
    ] {
        match code {
            "backup_damaged" => {
                shell.run("dcos-etcd backup create");
                shell.run("shred --exact $(find store -name '*.gz' | sort | tail -n 1)");
                shell.run("! dcos-etcd backup verify latest");
            }
            "backups_fail" => {
                drop(shell.run("mv store away; ! dcos-etcd backup create; mv away store"))
            }
            "plaintext_accepted" => {
                drop(shell.wait_for("dcos-etcd plan status switch-tls", |it| {
                    it.contains("plan resume")
                }))
            }
            // Add only one agent. When every member has to move, the agent that one member has left
            // is the best choice for the next member.
            "one_zone" | "runs_as_root" => {
                let (zone, agents) = if code == "one_zone" {
                    ("c", 4)
                } else {
                    ("d", 5)
                };
                service.cluster.add_host(&host(zone)).unwrap();
                let master = service.cluster.master();
                master
                    .wait_until_registered(agents, PATIENCE)
                    .await
                    .unwrap();
                shell.healthy(3);
            }
            _ => {}
        }
        let all = findings(&shell.run("dcos-etcd doctor --json || true"));
        let finding = all
            .iter()
            .find(|it| it.code == code)
            .unwrap_or_else(|| panic!("no {code} in {all:?}"));
        shell.run(
            &finding
                .command
                .replace("STORE_URL", "file://$PWD/store")
                .replace("CREDENTIALS", "$PWD/credentials"),
        );
        shell.wait_for("dcos-etcd doctor --json", |json| {
            !findings(json).contains(finding)
        });
        shell.run("dcos-etcd plan watch recovery; dcos-etcd plan watch update");
    }
    let remaining_codes: Vec<_> = findings(&shell.run("dcos-etcd doctor --json"))
        .into_iter()
        .map(|it| it.code)
        .collect();
    // These findings remain. `local_backups` stays because a directory store is only as safe as its
    // disk. The `standby` tests cover moving the state, and the `production` tests cover API TLS.
    assert_eq!(
        remaining_codes,
        [
            "local_backups",
            "state_on_one_disk",
            "no_state_copy",
            "no_api_tls"
        ]
    );
}
