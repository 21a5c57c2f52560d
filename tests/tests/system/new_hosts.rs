//! Tests of scripts that replace all hosts one after the other, as for new machine images. The
//! scripts rely on exit codes, and delete a host as soon as its drain command succeeds.

use std::time::Instant;

use etcd_api::ServiceStatus;
use etcd_api::status::PodStatus;
use etcd_tests::UnderClients;
use etcd_tests::service::{is_healthy, member_ids};

/// Returns the agent index and the host name of each host that had a member at the start.
fn old_hosts(service: &mut UnderClients) -> Vec<(usize, String)> {
    let before = service.before.clone();
    let pods = before.pods.iter().map(|pod| {
        let agent = service.agent_of(&before, &pod.name).unwrap();
        (agent, pod.host.clone().unwrap())
    });
    pods.collect()
}

/// Runs the manual's loop for replacing hosts on six hosts, and adds a new host before draining
/// each one.
#[tokio::test]
async fn each_host_is_empty_when_it_is_deleted() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let before = service.before.clone();
    let hosts = (0..6).map(|agent| {
        (
            usize::from(agent),
            service.cluster.lease().ip(agent + 2).to_string(),
        )
    });
    let old: Vec<(usize, String)> = hosts.collect();
    for (agent, host) in &old {
        let new = service
            .cluster
            .add_agent()
            .unwrap()
            .config()
            .hostname
            .clone();
        let may_delete = format!("agent may-delete {new}");
        service
            .wait_until_said(&may_delete, "may be deleted")
            .await
            .unwrap();
        let may_delete = format!("agent may-delete {host}");
        let refused = service.refused(&may_delete).await.unwrap();
        assert!(refused.contains("has its member there"), "{refused}");
        let started = Instant::now();
        let drain = format!("agent drain {host} --wait --timeout 300");
        let printed = service.dcos_etcd(&drain).await.unwrap();
        println!("{host} is empty after {:?}", started.elapsed());
        assert!(printed.contains("may be deleted"), "{printed}");
        service.dcos_etcd(&may_delete).await.unwrap();
        assert!(service.process_on("etcd", *agent).is_err());
        assert!(service.volume_on(*agent).is_err());
        let status = service.status().await.unwrap();
        assert!(is_healthy(&status), "{status:?}");
        service.members_are(&status);
        service.cluster.agents()[*agent].host_reboot().unwrap();
    }
    let (after, observations) = service.testify().await.unwrap();
    assert_eq!(observations.failed_twice(), 0, "{}", observations.summary());
    for pod in &after.pods {
        let host = pod.host.clone().unwrap();
        assert!(old.iter().all(|(_, old)| *old != host), "{host}");
    }
    let (old, new) = (member_ids(&before), member_ids(&after));
    assert!(old.iter().all(|id| !new.contains(id)), "{old:?} {new:?}");
}

/// The script omits `--wait`, so exit code 0 only means that the drain was accepted, not that the
/// host is empty.
#[tokio::test]
async fn a_careless_script_deletes_one_host_and_no_more() {
    let mut service = UnderClients::on_agents(6).await.unwrap();
    let mut deleted = Vec::new();
    for (agent, host) in old_hosts(&mut service) {
        let drain = format!("agent drain {host}");
        let output = service.command_line().unwrap().run(&drain).await.unwrap();
        if output.code == 0 {
            service.cluster.agents()[agent].host_reboot().unwrap();
            deleted.push(Some(host));
        } else {
            let why = "Hosts are drained one at a time";
            assert!(output.error.contains(why), "{output:?}");
        }
    }
    assert_eq!(deleted.len(), 1);
    let has_moved = |status: &ServiceStatus| {
        let is_on_remaining_host = |pod: &PodStatus| !deleted.contains(&pod.host);
        is_healthy(status)
            && status.pods.len() == 3
            && status.pods.iter().all(is_on_remaining_host)
    };
    let what = "the member of the deleted host has moved";
    let status = service.wait_for(what, has_moved).await.unwrap();
    service.members_are(&status);
    service.wait_until_well().await.unwrap();
}
