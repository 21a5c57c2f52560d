//! Resources that an administrator has reserved for a role, as DC/OS reserves its
//! public agents.

use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::{Service, etcd};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::json;

/// Three hosts of the administrator's, and one that nobody has reserved.
async fn service() -> Service {
    let public = || Host::new().reserved_for("slave_public");
    let hosts = [public(), public(), Host::new(), public()];
    Service::on(ClusterOptions::of(hosts)).await.unwrap()
}

/// Roles of the reservations of every disk with a volume, the oldest first.
async fn reservations_of_volumes(service: &Service) -> Vec<Vec<String>> {
    let master = service.cluster.master_address().to_string();
    let operator = OperatorClient::new(master.parse().unwrap(), &Access::default());
    let agents = operator.unwrap().get_agents().await.unwrap();
    let is_volume = |resource: &&v1::Resource| {
        let disk = resource.disk.as_ref();
        disk.is_some_and(|disk| disk.persistence.is_some())
    };
    agents
        .agents
        .iter()
        .flat_map(|agent| agent.total_resources.iter().filter(is_volume))
        .map(|volume| {
            let reservations = volume.reservations.iter();
            reservations
                .map(|reservation| reservation.role.clone().unwrap_or_default())
                .collect()
        })
        .collect()
}

#[tokio::test]
async fn members_take_what_was_reserved_for_them() {
    let mut service = service().await;
    service.set_option("service", "pre_reserved_role", json!("slave_public"));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let mut hosts = service.hosts_of(&status);
    hosts.sort_unstable();
    assert_eq!(hosts, [0, 1, 3], "those of the administrator");
    let ours = ["slave_public", "slave_public/etcd-role"];
    assert_eq!(reservations_of_volumes(&service).await, [ours, ours, ours]);
    etcd::put(&status, "role", "slave_public").await.unwrap();
}

#[tokio::test]
async fn what_was_reserved_for_others_is_left_alone() {
    let mut service = service().await;
    service.start_scheduler(None).unwrap();
    let status = service
        .wait_for("too few agents without a reservation are told", |status| {
            let waiting = status.pods.iter().filter_map(|pod| pod.waiting.as_ref());
            waiting.chain(&status.waiting).any(|waiting| {
                ["cannot_be_placed", "no_suitable_offer"].contains(&waiting.code.as_str())
            })
        })
        .await
        .unwrap();
    assert!(status.pods.iter().all(|pod| pod.task_id.is_none()));
}

/// Release 1.6.0 took the role of the scheduler's own task for that of its group. Its service is upgraded through
/// 1.7.0.
#[tokio::test]
async fn members_that_an_earlier_release_has_put_into_another_role_stay_and_are_released()
{
    let oldest = etcd_tests::previous_release::binaries_of("41b2ab45").unwrap();
    let [previous, own] = crate::previous_release::programs_from_1_7_0();
    let mut service = Service::on_agents(4).await.unwrap();
    let operator = service.command_line().unwrap();
    service.set_option("service", "name", json!("team/etcd"));
    for (name, value) in [
        ("MARATHON_APP_ID", "/team/etcd"),
        ("MARATHON_APP_ENFORCE_GROUP_ROLE", "TRUE"),
        ("MESOS_ALLOCATION_ROLE", "slave_public"),
    ] {
        service.set_variable(name, value.to_owned());
    }
    service.use_programs_in(&oldest);
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    assert_eq!(
        reservations_of_volumes(&service).await,
        [["slave_public"]; 3]
    );

    service.kill_scheduler().unwrap();
    service.use_programs_in(&own);
    service.start_scheduler(None).unwrap();
    let refused = service.wait_until_scheduler_ends().await.unwrap();
    let log = std::fs::read_to_string(service.scheduler_log()).unwrap();
    assert_eq!(refused.code(), Some(64), "{log}");
    assert!(log.contains("Run the scheduler of 1.7.0"), "{log}");

    let mut tasks = task_ids(&before);
    for binaries in [previous, own] {
        service.kill_scheduler().unwrap();
        service.use_programs_in(&binaries);
        service.start_scheduler(None).unwrap();
        let is_upgraded = |status: &etcd_api::ServiceStatus| {
            crate::previous_release::is_well(status)
                && task_ids(status).iter().all(|task| !tasks.contains(task))
        };
        let after = service
            .wait_for("it is upgraded", is_upgraded)
            .await
            .unwrap();
        assert_eq!(member_ids(&after), member_ids(&before));
        tasks = task_ids(&after);
    }

    operator.succeed("pod replace etcd-1 --wait").await.unwrap();
    let roles = reservations_of_volumes(&service).await.concat();
    assert!(roles.contains(&"team__etcd-role".to_owned()), "{roles:?}");
    service.kill_scheduler().unwrap();
    service.set_variable("SDK_UNINSTALL", "true".to_owned());
    service.start_scheduler(None).unwrap();
    let is_removed = |status: &etcd_api::ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "uninstalled")
    };
    service.wait_for("it is removed", is_removed).await.unwrap();
    assert!(
        crate::scale::agents_with_reservations(&service)
            .await
            .is_empty()
    );
}
