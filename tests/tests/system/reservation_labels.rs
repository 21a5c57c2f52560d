//! Tests of a service with two kinds of reservations: those of release 2.0.0, which have the DC/OS
//! SDK's label, and newer ones with the framework's own label.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::stranger::{Stranger, StrangerOptions};
use etcd_tests::{Service, etcd, previous_release, programs};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::json;

use crate::adoption::lose_state;
use crate::previous_release::is_well;
use crate::shell::Shell;

/// The commit of release 2.0.0, the last release that labels its reservations as the DC/OS SDK
/// does.
const LAST_COMMIT_WITH_SDK_LABEL: &str = "f0d8dbfe";
const SDK_LABEL: &str = "resource_id";
const OWN_LABEL: &str = "etcd_reservation_id";
const ROLE: &str = "etcd-role";

type Labels = BTreeMap<String, String>;

fn master(service: &Service) -> OperatorClient {
    let address = service.cluster.master_address().to_string();
    OperatorClient::new(address.parse().unwrap(), &Access::default()).unwrap()
}

fn labels_of(resource: &v1::Resource) -> Labels {
    let mut labels = Labels::new();
    if let Some(all) = resource
        .reservations
        .last()
        .and_then(|it| it.labels.as_ref())
    {
        for label in &all.labels {
            labels.insert(label.key.clone(), label.value().to_owned());
        }
    }
    labels
}

/// Returns the labels of each reservation that the Mesos master lists.
pub(crate) async fn reservations(service: &Service) -> BTreeSet<Labels> {
    let agents = master(service).get_agents().await.unwrap().agents;
    let resources = agents.iter().flat_map(|agent| &agent.total_resources);
    resources
        .map(labels_of)
        .filter(|labels| !labels.is_empty())
        .collect()
}

async fn wait_for_reservations(service: &Service, count: usize) -> BTreeSet<Labels> {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let found = reservations(service).await;
        if found.len() == count {
            return found;
        }
        assert!(
            Instant::now() < deadline,
            "Mesos does not list {count} reservations: {found:?}"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn pods_with_label(key: &str, reservations: &BTreeSet<Labels>) -> BTreeSet<String> {
    let matching = reservations
        .iter()
        .filter(|labels| labels.contains_key(key));
    matching.map(|labels| labels["pod"].clone()).collect()
}

/// Deploys release 2.0.0, upgrades it to this build, and moves `etcd-1` to a new reservation.
async fn service_with_both_labels() -> (Service, ServiceStatus) {
    let mut service = Service::on_agents(4).await.unwrap();
    service.use_programs_in(
        &previous_release::binaries_of(LAST_COMMIT_WITH_SDK_LABEL).unwrap(),
    );
    service.start_scheduler(None).unwrap();
    let before = service.wait_for("it is deployed", is_well).await.unwrap();
    etcd::put(&before, "key", "value").await.unwrap();
    let original = reservations(&service).await;
    assert_eq!(pods_with_label(SDK_LABEL, &original).len(), 3);

    service.kill_scheduler().unwrap();
    service.use_programs_in(&programs::own_directory().unwrap());
    service.start_scheduler(None).unwrap();
    let is_upgraded =
        |status: &ServiceStatus| is_well(status) && task_ids(status) != task_ids(&before);
    let upgraded = service
        .wait_for("it is upgraded", is_upgraded)
        .await
        .unwrap();
    assert_eq!(member_ids(&upgraded), member_ids(&before));
    assert_eq!(reservations(&service).await, original);

    Shell::for_service(&service, "")
        .run("dcos-etcd pod replace etcd-1 --elsewhere --wait");
    let mixed = wait_for_reservations(&service, 3).await;
    assert_eq!(
        Vec::from_iter(pods_with_label(SDK_LABEL, &mixed)),
        ["etcd-0", "etcd-2"]
    );
    for key in [OWN_LABEL, "marathon_framework_id"] {
        assert_eq!(Vec::from_iter(pods_with_label(key, &mixed)), ["etcd-1"]);
    }
    let status = service.wait_for("it has moved", is_well).await.unwrap();
    (service, status)
}

/// Simulates the clean-up of a service built on DC/OS SDK 0.57.0 to 0.57.2 that shares this
/// service's role.
///
/// The SDK treats each idle resource as its own if it is reserved for the role and has the label
/// `resource_id`, and destroys those volumes whose ID it does not know. This stand-in knows no IDs,
/// and uses the operator API instead of offers.
async fn run_stand_in_for_sdk_cleanup(master: &OperatorClient) {
    for agent in master.get_agents().await.unwrap().agents {
        let in_use: Vec<Labels> =
            agent.allocated_resources.iter().map(labels_of).collect();
        for resource in agent.total_resources {
            let labels = labels_of(&resource);
            let is_in_role = resource
                .reservations
                .last()
                .is_some_and(|it| it.role() == ROLE);
            let is_volume = resource
                .disk
                .as_ref()
                .is_some_and(|disk| disk.persistence.is_some());
            if !is_in_role
                || !is_volume
                || !labels.contains_key(SDK_LABEL)
                || in_use.contains(&labels)
            {
                continue;
            }
            // The master lists each resource in the old and the new reservation format at once, but
            // accepts only one format in a call.
            let volume = v1::Resource {
                name: resource.name,
                r#type: resource.r#type,
                scalar: resource.scalar,
                disk: resource.disk,
                reservations: resource.reservations,
                ..Default::default()
            };
            let agent_id = agent.agent_info.id.clone().unwrap();
            master
                .destroy_volumes(agent_id, vec![volume])
                .await
                .unwrap();
        }
    }
}

#[tokio::test]
async fn the_sdks_cleanup_destroys_only_volumes_with_its_label() {
    let (mut service, status) = service_with_both_labels().await;
    let neighbour = StrangerOptions {
        role: ROLE,
        rounds: 1,
        hold_seconds: 120.0,
    };
    let stranger =
        Stranger::start(service.cluster.master_address(), service.root(), &neighbour)
            .unwrap();
    Shell::for_service(&service, "").wait_for("dcos-etcd doctor || true", |report| {
        report.contains("pod replace etcd-0 --elsewhere")
            && report.contains("pod replace etcd-2 --elsewhere")
            && !report.contains("pod replace etcd-1 --elsewhere")
    });
    drop(stranger);

    let [sdk_labelled_data, own_labelled_data] = ["etcd-0", "etcd-1"].map(|pod| {
        let agent = service.agent_of(&status, pod).unwrap();
        service.volume_on(agent).unwrap().join("member")
    });
    assert!(sdk_labelled_data.exists() && own_labelled_data.exists());
    service.kill_scheduler().unwrap();
    let master = master(&service);
    let value = status.framework_id.unwrap();
    master.teardown(v1::FrameworkId { value }).await.unwrap();

    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let agents = master.get_agents().await.unwrap().agents;
        let mut in_use = agents.iter().flat_map(|agent| &agent.allocated_resources);
        let are_stopped = in_use.all(|resource| labels_of(resource).is_empty());
        run_stand_in_for_sdk_cleanup(&master).await;
        if are_stopped && !sdk_labelled_data.exists() {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "the stand-in has not destroyed {sdk_labelled_data:?}"
        );
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let agents = master.get_agents().await.unwrap().agents;
    let volumes: Vec<String> = agents
        .iter()
        .flat_map(|agent| &agent.total_resources)
        .filter(|resource| {
            resource
                .disk
                .as_ref()
                .is_some_and(|disk| disk.persistence.is_some())
        })
        .map(|volume| labels_of(volume)["pod"].clone())
        .collect();
    assert_eq!(volumes, ["etcd-1"]);
    assert!(own_labelled_data.exists());
}

#[tokio::test]
async fn a_service_with_both_labels_is_resized_adopted_and_uninstalled() {
    let (mut service, before) = service_with_both_labels().await;
    let labels = reservations(&service).await;
    let shell = Shell::for_service(&service, "");
    shell.run("dcos-etcd update start --set node.mem=320 --wait");
    assert_eq!(reservations(&service).await, labels);

    service.set_option("node", "mem", json!(320));
    lose_state(&mut service);
    let adopted = service.wait_for("it is adopted", is_well).await.unwrap();
    // Each member restarts and unreserves memory, which has to use the label that the scheduler
    // found when it adopted the cluster.
    shell.run("dcos-etcd update start --set node.mem=288 --wait");
    let resized = service.wait_for("it is resized", is_well).await.unwrap();
    assert_ne!(task_ids(&resized), task_ids(&adopted));
    assert_eq!(member_ids(&resized), member_ids(&before));
    assert_eq!(reservations(&service).await, labels);
    assert_eq!(
        etcd::get(&resized, "key").await.unwrap().as_deref(),
        Some("value")
    );

    shell.run("dcos-etcd uninstall etcd");
    wait_for_reservations(&service, 0).await;
}
