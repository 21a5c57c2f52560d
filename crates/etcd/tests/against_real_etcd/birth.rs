//! The ids that we compute are the ids that real servers take, and the log on
//! disk proves them.

use etcd_admin::data_dir::inspect;
use etcd_admin::{DataDir, WalIdentity, static_birth};
use etcd_launch::ClusterToken;

use crate::servers::TestCluster;

async fn born_as_computed(token: &str, members: usize) {
    let mut cluster = TestCluster::prepare(token, members);
    let token = ClusterToken(token.to_owned());
    let (cluster_id, member_ids) = static_birth(&token, &cluster.initial_members());
    cluster.start_all().await;
    for (index, member_id) in member_ids.into_iter().enumerate() {
        let status = cluster.wait_until(index, "answers", |_| true).await;
        println!(
            "{} token {token:?} url {}: cluster {:x} member {:x}",
            status.version,
            cluster.members[index].peer_url,
            status.cluster_id,
            status.member_id,
        );
        assert_eq!(status.cluster_id, cluster_id.0);
        assert_eq!(status.member_id, member_id.0);
        assert_eq!(
            inspect(&cluster.members[index].data_dir).unwrap(),
            DataDir::Wal(WalIdentity {
                cluster_id: cluster_id.0,
                member_id: member_id.0,
            })
        );
    }
}

#[tokio::test]
async fn three_initial_members_get_the_ids_that_were_computed() {
    born_as_computed("dcos-5f0c3a52", 3).await;
}

#[tokio::test]
async fn one_initial_member_with_an_empty_token() {
    born_as_computed("", 1).await;
}

#[tokio::test]
async fn a_log_of_several_files_names_one_owner() {
    let cluster = TestCluster::start("several-files", 1).await;
    let member = &cluster.members[0];
    let mut client = etcd_client::Client::connect([&member.client_url], None)
        .await
        .unwrap();
    // etcd begins a new file after 64 MiB.
    for number in 0..70 {
        client
            .put(format!("filler-{number}"), vec![b'x'; 1 << 20], None)
            .await
            .unwrap();
    }
    let found = inspect(&member.data_dir).unwrap();
    let DataDir::Wal(identity) = found else {
        panic!("expected a log, found {found:?}");
    };
    let status = cluster.wait_until(0, "answers", |_| true).await;
    assert_eq!(identity.cluster_id, status.cluster_id);
    assert_eq!(identity.member_id, status.member_id);
    let files = std::fs::read_dir(member.data_dir.join("member/wal")).unwrap();
    assert!(files.count() >= 2);
}
