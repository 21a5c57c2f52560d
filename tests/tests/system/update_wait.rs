//! Tests that etcd's member list and the members' processes are as requested as soon as `update
//! start --wait` returns. The checks do not wait or retry.

mod rows;

use std::collections::BTreeSet;
use std::fs;

use etcd_api::configurations::ChangePreview;
use etcd_tests::{Service, programs};
use serde_json::json;

use self::rows::Expected::{
    Argument, Authentication, Members, Replaced, Restarted, RootPassword,
};
use self::rows::{MEMBERSHIP, RESOURCES, Row, SECURITY, TUNING, VERSIONS};
use crate::shell::Shell;

/// The cluster's state as read from the hosts' processes and from etcd, without asking the
/// scheduler.
struct ObservedCluster {
    pids: BTreeSet<i32>,
    command_lines: Vec<String>,
    member_ids: BTreeSet<String>,
    etcdctl: String,
}

impl ObservedCluster {
    fn read(service: &Service, shell: &Shell) -> Self {
        let processes = service.processes("etcd").unwrap();
        let pids: BTreeSet<i32> = processes
            .iter()
            .map(|(pid, _)| pid.as_raw_nonzero().get())
            .collect();
        let command_lines: Vec<String> = pids
            .iter()
            .map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap())
            .collect();
        let urls: Vec<&str> = command_lines
            .iter()
            .filter_map(|line| {
                line.split('\0').find_map(|argument| {
                    argument.strip_prefix("--advertise-client-urls=")
                })
            })
            .collect();
        let identity = if urls[0].starts_with("https") {
            "--cacert ca.crt --cert root.crt --key root.key"
        } else {
            ""
        };
        let etcdctl = format!("etcdctl --endpoints {} {identity}", urls.join(","));
        let members = shell.run(&format!("{etcdctl} member list"));
        let is_voter =
            |member: &str| member.contains(", started, ") && member.ends_with("false");
        assert!(members.lines().all(is_voter), "{members}");
        assert_eq!(members.lines().count(), pids.len(), "{members}");
        shell.run(&format!("{etcdctl} endpoint health"));
        let member_ids = members
            .lines()
            .filter_map(|member| member.split(',').next())
            .map(str::to_owned)
            .collect();
        ObservedCluster {
            pids,
            command_lines,
            member_ids,
            etcdctl,
        }
    }
}

async fn run_update_cases(rows: &[Row], agents: u8, minor_version: &str) {
    let mut service = Service::on_agents(agents).await.unwrap();
    service.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_of(minor_version).unwrap().dir),
    );
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
    let next_etcd = programs::etcd_of("3.6").unwrap().dir;
    let shell =
        Shell::for_service(&service, &format!("NEXT_ETCD='{}'", next_etcd.display()));
    shell.run("umask 077; printf only-for-this-test >password");
    let mut before = ObservedCluster::read(&service, &shell);
    for (option, value, expected) in rows {
        let settings = value.split(" 2>").next().unwrap();
        let preview: ChangePreview = serde_json::from_str(&shell.run(&format!(
            "dcos-etcd update start --dry-run --json --set {option}={settings}"
        )))
        .unwrap();
        shell.run(&format!(
            "dcos-etcd update start --wait --set {option}={value}"
        ));
        let after = ObservedCluster::read(&service, &shell);
        let is_restarted =
            before.pids.is_disjoint(&after.pids) && before.member_ids == after.member_ids;
        let etcdctl = |arguments| shell.run(&format!("{} {arguments}", after.etcdctl));
        let is_reached = match *expected {
            Restarted => is_restarted,
            Argument(argument) => {
                is_restarted
                    && after
                        .command_lines
                        .iter()
                        .all(|line| line.contains(argument))
            }
            Replaced => {
                before.member_ids.is_disjoint(&after.member_ids)
                    && after.member_ids.len() == 3
            }
            Members(count) => after.member_ids.len() == count,
            Authentication(is_on) => {
                etcdctl("auth status").contains(&format!("Status: {is_on}"))
            }
            RootPassword => {
                etcdctl("--user root:only-for-this-test put key value").contains("OK")
            }
        };
        assert!(
            is_reached,
            "{option}: not {expected:?}: {:?}",
            after.command_lines
        );
        assert_eq!(
            preview.change.restarts_members,
            before.pids.is_disjoint(&after.pids),
            "{preview:?}"
        );
        assert_eq!(
            preview.replaced.len() == 3,
            before.member_ids.is_disjoint(&after.member_ids),
            "{preview:?}"
        );
        before = after;
    }
}

#[tokio::test]
async fn tuning() {
    run_update_cases(TUNING, 3, "3.7").await;
}

#[tokio::test]
async fn resources() {
    run_update_cases(RESOURCES, 3, "3.7").await;
}

#[tokio::test]
async fn membership() {
    run_update_cases(MEMBERSHIP, 5, "3.7").await;
}

#[tokio::test]
async fn security() {
    run_update_cases(SECURITY, 3, "3.7").await;
}

#[tokio::test]
async fn versions() {
    run_update_cases(VERSIONS, 3, "3.5").await;
}
