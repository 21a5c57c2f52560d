//! Tests of the manual's restore and reseed procedures while some hosts are powered off, and of
//! what happens when those hosts return.

use etcd_api::ServiceStatus;
use etcd_conditions::Code;
use etcd_tests::service::member_ids;
use etcd_tests::{Service, etcd};
use serde_json::json;

use crate::adoption::lose_state;
use crate::shell::Shell;

const MANUAL: &str = include_str!("../../../docs/recovery/quorum-loss.md");

const GET_FROM_LAST_BACKUP: &str =
    "dcos-etcd backup get $(dcos-etcd backup list --json | jq -r '.backups[-1].id')";

struct Site {
    service: Service,
    shell: Shell,
    status_before_fault: ServiceStatus,
}

impl Site {
    /// Deploys a cluster in which `/key` is `tuesday`, with a backup in which it is `monday`.
    async fn start(agents: u8) -> Self {
        let mut service = Service::on_agents(agents).await.unwrap();
        let shell = Shell::for_service(&service, "");
        service.set_option("backup", "verify", json!(false));
        service.start_scheduler(None).unwrap();
        let before = service.wait_until_healthy().await.unwrap();
        etcd::put(&before, "/key", "monday").await.unwrap();
        shell.run("dcos-etcd backup create");
        etcd::put(&before, "/key", "tuesday").await.unwrap();
        Site {
            service,
            shell,
            status_before_fault: before,
        }
    }

    fn set_power(&mut self, pods: &[&str], is_on: bool) {
        for pod in pods {
            let number = self
                .service
                .agent_of(&self.status_before_fault, pod)
                .unwrap();
            let agent = &mut self.service.cluster.agents()[number];
            if is_on {
                agent.start_again().unwrap();
            } else {
                agent.host_reboot().unwrap();
            }
        }
    }

    async fn wait_for_conditions(&mut self, code: Code, count: usize) {
        let holds = |status: &ServiceStatus| {
            status
                .conditions
                .iter()
                .filter(|condition| condition.code == code)
                .count()
                == count
        };
        self.service.wait_for(code.name(), holds).await.unwrap();
    }

    async fn value(&self) -> String {
        etcd::get(&self.shell.healthy(3), "/key")
            .await
            .unwrap()
            .unwrap()
    }
}

fn manual_line(prefix: &str) -> &'static str {
    MANUAL
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with(prefix))
        .unwrap()
}

#[tokio::test]
async fn a_fenced_restore_works_at_the_first_attempt() {
    for agents in [3, 4] {
        let mut site = Site::start(agents).await;
        site.set_power(&["etcd-2"], false);
        site.wait_for_conditions(Code::AgentUnreachable, 1).await;
        let restore = manual_line("dcos-etcd restore latest --fenced etcd-2");
        let preview = site.shell.run(&format!("{restore} --dry-run"));
        assert!(!preview.contains("is staged while"), "{preview}");
        site.shell.run(&format!("{restore} --yes"));
        let url = site.status_before_fault.pods[0].client_url.clone().unwrap();
        site.shell
            .wait_for(&format!("etcdctl --endpoints {url} get /key"), |value| {
                value.contains("monday")
            });

        site.set_power(&["etcd-2"], true);
        assert_eq!(site.value().await, "monday");
        site.shell
            .wait_for(&format!("{GET_FROM_LAST_BACKUP} /key"), |value| {
                value.contains("tuesday")
            });
    }
}

#[tokio::test]
async fn hosts_that_are_lost_with_the_state_can_be_given_up() {
    let mut site = Site::start(3).await;
    site.set_power(&["etcd-1", "etcd-2"], false);
    site.wait_for_conditions(Code::AgentUnreachable, 2).await;
    lose_state(&mut site.service);
    let grep_advice = "dcos-etcd status --json | grep -o 'agent gone [^`]\\+' | sort -u";
    site.shell
        .wait_for(grep_advice, |commands| commands.lines().count() == 2);
    for command in site.shell.run(grep_advice).lines() {
        site.shell.run(&format!("dcos-etcd {command} --yes"));
    }
    site.shell
        .wait_for("dcos-etcd reseed etcd-0 --yes", |answer| {
            answer.contains("has started")
        });
    let url = site.status_before_fault.pods[0].client_url.clone().unwrap();
    site.shell
        .wait_for(&format!("etcdctl --endpoints {url} get /key"), |value| {
            value.contains("tuesday")
        });
}

#[tokio::test]
async fn the_newer_data_of_fenced_hosts_outlasts_a_reseed() {
    const FENCED: [&str; 2] = ["etcd-1", "etcd-2"];
    for agents in [3, 5] {
        let mut site = Site::start(agents).await;
        site.set_power(&["etcd-0"], false);
        let url = site.status_before_fault.pods[1].client_url.clone().unwrap();
        site.shell.wait_for(
            &format!("etcdctl --endpoints {url} put /newest wednesday"),
            |answer| answer == "OK\n",
        );
        site.set_power(&FENCED, false);
        site.set_power(&["etcd-0"], true);
        let reseed = manual_line("dcos-etcd reseed etcd-0 --fenced");
        site.shell.wait_for(&format!("{reseed} --yes"), |answer| {
            answer.contains("has started")
        });
        site.service
            .wait_for("the survivor serves", |status| status.pods[0].healthy)
            .await
            .unwrap();

        if agents == 5 {
            site.shell.healthy(3);
            site.shell.wait_for(
                "dcos-etcd plan resume decommission etcd-2 --discard-unsaved && echo accepted",
                |answer| answer.contains("accepted"),
            );
            site.set_power(&FENCED, true);
            site.wait_for_conditions(Code::VolumeUnread, 1).await;
            let save = include_str!("../../../docs/operations/replace.md")
                .lines()
                .find(|line| {
                    line.starts_with("dcos-etcd backup create --retained etcd-1")
                })
                .unwrap();
            site.shell.run(save);
            site.wait_for_conditions(Code::VolumeUnread, 0).await;
            site.shell
                .wait_for(&format!("{GET_FROM_LAST_BACKUP} /newest"), |value| {
                    value.contains("wednesday")
                });
            site.shell.run("dcos-etcd plan resume decommission etcd-1");
            site.shell.wait_for("dcos-etcd events --json", |events| {
                events.contains("is destroyed, since")
            });
        } else {
            site.set_power(&FENCED, true);
            let advice = "dcos-etcd status --json | grep -om1 'restore [0-9-]* --all-keys --only-missing' | head -1";
            site.shell.wait_for(advice, |advice| !advice.is_empty());
            let status = site.shell.healthy(3);
            site.shell.run(&format!("dcos-etcd $({advice}) --yes"));
            assert_eq!(
                etcd::get(&status, "/newest").await.unwrap().as_deref(),
                Some("wednesday")
            );
            site.shell.wait_for(advice, str::is_empty);
        }
    }
}

#[tokio::test]
async fn a_host_that_dies_during_the_switch_does_not_hold_up_the_rollback() {
    let mut site = Site::start(3).await;
    site.service.kill_scheduler().unwrap();
    site.service.start_scheduler(Some("before-kill")).unwrap();
    site.shell.healthy(3);
    site.shell
        .output("timeout 15 dcos-etcd restore latest --yes");
    site.service.wait_until_crash("before-kill").await.unwrap();
    site.set_power(&["etcd-2"], false);
    site.service.start_scheduler(None).unwrap();
    site.shell.wait_for("dcos-etcd status --json", |status| {
        status.contains("`plan stop restore`")
    });

    site.shell.run("dcos-etcd plan stop restore");
    let url = site.status_before_fault.pods[0].client_url.clone().unwrap();
    site.shell
        .wait_for(&format!("etcdctl --endpoints {url} get /key"), |value| {
            value.contains("tuesday")
        });
    site.set_power(&["etcd-2"], true);
    assert_eq!(
        member_ids(&site.shell.healthy(3)),
        member_ids(&site.status_before_fault)
    );
}

#[tokio::test]
async fn a_scheduler_without_state_does_not_start_the_replaced_cluster() {
    const FENCED: [&str; 2] = ["etcd-1", "etcd-2"];
    let mut site = Site::start(5).await;
    site.set_power(&FENCED, false);
    let reseed = manual_line("dcos-etcd reseed etcd-0 --fenced");
    site.shell.wait_for(&format!("{reseed} --yes"), |answer| {
        answer.contains("has started")
    });
    site.shell.run("dcos-etcd plan watch restore");
    let current = site.shell.healthy(3);
    etcd::put(&current, "/key", "wednesday").await.unwrap();
    site.set_power(&FENCED, true);
    site.wait_for_conditions(Code::VolumeUnread, 2).await;

    let replaced = std::mem::replace(&mut site.status_before_fault, current);
    site.set_power(&["etcd-0", "etcd-1", "etcd-2"], false);
    site.wait_for_conditions(Code::AgentUnreachable, 3).await;
    lose_state(&mut site.service);
    let table = site.shell.wait_for("dcos-etcd status", |status| {
        status
            .lines()
            .any(|row| row.contains("retained") && row.contains("index"))
            && status.contains("ran later")
    });
    for status in [&replaced, &site.status_before_fault] {
        assert!(
            table.contains(status.cluster.cluster_id.as_ref().unwrap()),
            "{table}"
        );
    }
    assert_eq!(site.service.processes("etcd").unwrap(), []);

    site.set_power(&["etcd-0", "etcd-1", "etcd-2"], true);
    assert_eq!(site.value().await, "wednesday");
    assert_eq!(
        member_ids(&site.shell.healthy(3)),
        member_ids(&site.status_before_fault)
    );
}

#[tokio::test]
async fn fenced_volumes_take_over_from_a_survivor_that_dies_in_the_reseed() {
    const FENCED: [&str; 2] = ["etcd-1", "etcd-2"];
    let mut site = Site::start(3).await;
    site.service.kill_scheduler().unwrap();
    site.service.start_scheduler(Some("before-launch")).unwrap();
    site.shell.healthy(3);
    site.set_power(&FENCED, false);
    site.wait_for_conditions(Code::AgentUnreachable, 2).await;
    let reseed = manual_line("dcos-etcd reseed etcd-0 --fenced");
    site.shell
        .wait_for(&format!("{reseed} --yes 2>&1"), |answer| {
            !answer.contains("Cannot restore")
        });
    site.service
        .wait_until_crash("before-launch")
        .await
        .unwrap();
    site.set_power(&["etcd-0"], false);
    site.service.start_scheduler(None).unwrap();

    site.set_power(&FENCED, true);
    let host = site.status_before_fault.pods[0].host.clone().unwrap();
    let gone = manual_line("dcos-etcd agent gone HOST").replace("HOST", &host);
    site.shell.wait_for("dcos-etcd status --json", |status| {
        status.contains(&format!("`agent gone {host}`"))
    });
    site.shell.run(&format!("{gone} --yes"));
    let status = site
        .shell
        .wait_for("dcos-etcd status", |status| status.contains("`reseed"));
    let health = site.shell.run("! dcos-etcd health 2>&1");
    assert!(
        !format!("{status}{health}")
            .to_lowercase()
            .contains("no cluster yet"),
        "{status}{health}"
    );
    let advised = status
        .split('`')
        .find(|text| text.starts_with("reseed"))
        .unwrap();
    let advised: Vec<&str> = advised.split_whitespace().collect();
    site.shell
        .run(&format!("dcos-etcd {} --yes", advised.join(" ")));
    let urls = [1, 2].map(|pod| {
        site.status_before_fault.pods[pod]
            .client_url
            .clone()
            .unwrap()
    });
    site.shell.wait_for(
        &format!("etcdctl --endpoints {} get /key", urls.join(",")),
        |value| value.contains("tuesday"),
    );
}
