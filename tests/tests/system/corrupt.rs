//! A member that etcd itself calls corrupt, on real Mesos with real etcd.

use etcd_client::{AlarmAction, AlarmOptions, AlarmType};
use etcd_tests::service::pod;
use etcd_tests::under_clients::has_another_member;
use etcd_tests::{UnderClients, etcd};

/// Nobody can write while etcd calls a member corrupt. It begins anew by itself, since
/// the others have the same data, and its alarm is taken back.
#[tokio::test]
async fn a_member_that_etcd_calls_corrupt() {
    let mut service = UnderClients::on_agents(3).await.unwrap();
    let before = service.before.clone();
    let member_id = pod(&before, "etcd-1").unwrap().member_id.clone().unwrap();
    let mut client = etcd::client(&before).await.unwrap();
    let mut options = AlarmOptions::new();
    options.with_member(u64::from_str_radix(&member_id, 16).unwrap());
    client
        .alarm(AlarmAction::Activate, AlarmType::Corrupt, Some(options))
        .await
        .unwrap();
    let begun_anew = |status: &_| has_another_member(status, "etcd-1", &before);
    let what = "etcd-1 is another member";
    let after = service.wait_for(what, begun_anew).await.unwrap();
    let alarms = after
        .warnings
        .iter()
        .filter(|warning| warning.contains("alarm"));
    assert_eq!(alarms.count(), 0, "{:?}", after.warnings);
    etcd::put(&after, "after", "the alarm").await.unwrap();
    service.wait_until_well().await.unwrap();
    let events = service.dcos_etcd("events").await.unwrap();
    let removal = format!("member {member_id} of etcd-1 left the cluster");
    assert!(events.contains(&removal), "{events}");
}
