//! Tests that routine operations, such as a replacement, an update, a drain or a restore, raise no
//! fault events.

use etcd_api::{EventList, What};
use etcd_conditions::Code;
use etcd_tests::Service;

use crate::shell::Shell;

#[tokio::test]
async fn no_event_reports_a_fault() {
    let mut service = Service::on_agents(4).await.unwrap();
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    shell.healthy(3);
    shell.run("dcos-etcd pod replace etcd-1 --elsewhere --wait");
    shell.run("dcos-etcd update start --set etcd.snapshot_count=5000 --wait");
    let host = shell.healthy(3).pods[2].host.clone().unwrap();
    shell.run(&format!("dcos-etcd agent drain {host} --wait"));
    shell.run("dcos-etcd backup create && dcos-etcd restore latest --yes --wait");
    shell.healthy(3);

    let list: EventList =
        serde_json::from_str(&shell.run("dcos-etcd events --json")).unwrap();
    assert!(!list.missed);
    let faults: Vec<_> = list
        .events
        .iter()
        .filter(|event| match &event.what {
            What::FaultBegan { code, .. } | What::WaitingChanged { code: Some(code) } => {
                Code::named(code).is_fault()
            }
            What::TaskStatus {
                state, reported, ..
            } => {
                state == "TASK_FAILED"
                    || reported
                        .as_ref()
                        .is_some_and(|phase| phase.contains("crash"))
            }
            what => matches!(
                what,
                What::MemberLost { .. }
                    | What::ReservationFailed { .. }
                    | What::SubscriptionLost
            ),
        })
        .collect();
    assert!(faults.is_empty(), "{faults:#?}");
    let lacks_request = |event: &&etcd_api::Event| {
        matches!(event.what, What::WaitingChanged { code: Some(_) })
            && event.follows.is_none()
    };
    let waits_without_request: Vec<_> =
        list.events.iter().filter(lacks_request).collect();
    assert!(
        waits_without_request.is_empty(),
        "routine waiting belongs to its request: {waits_without_request:#?}"
    );
}
