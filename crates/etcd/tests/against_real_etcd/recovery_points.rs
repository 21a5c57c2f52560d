//! Tests point-in-time recovery: a snapshot plus the later watch events must reproduce the data
//! that etcd returned at any later revision.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek, Write};
use std::time::Duration;

use etcd_admin::watching::{Watch, WatchError};
use etcd_admin::{EtcdError, MemberClient};
use etcd_client::{Client, DeleteOptions, Txn, TxnOp};
use etcd_keys::changes::{Batch, Change, ChangeLog};
use etcd_keys::rewriting::{Leases, rewrite_to_revision};
use etcd_keys::{Database, ReadFilter, Scratch};
use fastrand::Rng;
use tokio::time::timeout;

use crate::copies::copied;
use crate::keys::{
    RandomHistory, Record, keys_in_etcd, keys_in_file, lease_options, revision, start,
};
use crate::servers::START_LIMIT;

const BULK_KEY_COUNT: usize = 100_000;

struct Recording {
    member: MemberClient,
    watch: Watch,
    last_revision: i64,
    changes: Vec<Change>,
    ttls: BTreeMap<i64, i64>,
    /// The keys that etcd returned at the sampled revisions.
    expected: BTreeMap<i64, Vec<Record>>,
}

impl Recording {
    async fn receive(&mut self) {
        let revisions = timeout(START_LIMIT, self.watch.next()).await.unwrap();
        for (revision, records) in revisions.unwrap() {
            assert_eq!(revision, self.last_revision + 1);
            let change = Change {
                revision,
                records,
                ..Change::default()
            };
            for lease in change.leases() {
                let ttl = self.member.granted_ttl(lease).await.unwrap();
                self.ttls.extend(ttl.map(|ttl| (lease, ttl)));
            }
            self.last_revision = revision;
            self.changes.push(change);
        }
    }

    async fn catch_up(&mut self, client: &mut Client) {
        let newest = revision(client).await;
        while self.last_revision < newest {
            self.receive().await;
        }
    }

    async fn record_expected_keys(&mut self, client: &mut Client) {
        self.catch_up(client).await;
        self.expected.insert(
            self.last_revision,
            keys_in_etcd(client, self.last_revision).await,
        );
    }

    fn build_database_at(&self, base: &File, target: i64, scratch: &Scratch) -> File {
        let mut log = ChangeLog::new(target, scratch).unwrap();
        // The batches overlap on purpose, and `ChangeLog` has to drop the duplicates.
        for first in (0..self.changes.len()).step_by(70) {
            let changes = self.changes[first..].iter().take(90);
            let batch = Batch {
                changes: changes
                    .take_while(|it| it.revision <= target + 5)
                    .cloned()
                    .collect(),
                leases: self.ttls.clone(),
                ..Batch::default()
            };
            log.add(batch).unwrap();
        }
        let mut built = rewrite_to_revision(base, &log, Leases::Keep, scratch).unwrap();
        built.rewind().unwrap();
        built
    }
}

#[tokio::test]
async fn each_revision_is_rebuilt_as_etcd_answered_it() {
    let (mut cluster, mut client) = start().await;
    let scratch = Scratch {
        directory: cluster.directory.path().to_owned(),
        min_free_bytes: 0,
    };
    let (mut history, mut rng) = (RandomHistory::default(), Rng::with_seed(55));
    let member = cluster.members[0].client().await;
    let mut recording = Recording {
        watch: member.watch_all(2, 50),
        member,
        last_revision: 1,
        changes: Vec::new(),
        ttls: BTreeMap::new(),
        expected: BTreeMap::new(),
    };
    for _ in 0..100 {
        history.step(&mut client, &mut rng).await;
        recording.catch_up(&mut client).await;
    }
    let mut base = scratch.file().unwrap();
    base.write_all(&copied(&cluster).await).unwrap();
    let short_lease = client.lease_grant(2, None).await.unwrap().id();
    client
        .put("expires", "soon", lease_options(short_lease))
        .await
        .unwrap();
    while recording.expected.len() < 47 {
        history.step(&mut client, &mut rng).await;
        match rng.u8(..8) {
            0 => recording.record_expected_keys(&mut client).await,
            _ => recording.catch_up(&mut client).await,
        }
    }
    for first in (0..BULK_KEY_COUNT).step_by(125) {
        let puts =
            (first..first + 125).map(|it| TxnOp::put(format!("many/{it:012}"), "", None));
        client
            .txn(Txn::new().and_then(puts.collect::<Vec<_>>()))
            .await
            .unwrap();
    }
    recording.record_expected_keys(&mut client).await;
    let all = Some(DeleteOptions::new().with_prefix());
    assert_eq!(
        client.delete("many/", all).await.unwrap().deleted(),
        BULK_KEY_COUNT as i64
    );
    recording.record_expected_keys(&mut client).await;
    timeout(START_LIMIT, async {
        while client.get("expires", None).await.unwrap().count() > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
    .unwrap();
    // A watch that starts before these large puts gets a response above the size limit, and has to
    // switch to fragments.
    for _ in 0..10 {
        client.put("large", vec![7; 1 << 20], None).await.unwrap();
    }
    recording.watch = recording.member.watch_all(recording.last_revision + 1, 0);
    let lease = client.lease_grant(7777, None).await.unwrap().id();
    client
        .put("lock", "mine", lease_options(lease))
        .await
        .unwrap();
    recording.record_expected_keys(&mut client).await;
    assert!(
        recording.expected.len() == 50
            && history.compacted > recording.changes[100].revision
    );

    let filter = ReadFilter::for_prefix_or_key("", None, true);
    for (at, expected) in &recording.expected {
        let mut built = recording.build_database_at(&base, *at, &scratch);
        let database = Database::read(&mut built, &filter, &scratch).unwrap();
        assert_eq!(database.revision, *at);
        assert!(keys_in_file(&database, *at) == *expected, "revision {at}");
        let mut leases = expected.iter().map(|it| it.1[3]);
        assert!(
            leases.all(|it| it == 0 || database.lease_ttl(it).is_some()),
            "revision {at}"
        );
    }

    let mut compacted_watch = recording.member.watch_all(2, 0);
    let ended = timeout(START_LIMIT, async {
        loop {
            if let Err(why) = compacted_watch.next().await {
                return why;
            }
        }
    });
    assert!(matches!(
        ended.await.unwrap(),
        WatchError::Member(EtcdError::Compacted)
    ));

    let (file, last) = (scratch.directory.join("moment.db"), recording.last_revision);
    let mut built = recording.build_database_at(&base, last, &scratch);
    io::copy(&mut built, &mut File::create(&file).unwrap()).unwrap();
    cluster.restore_first(&file).await;
    cluster.start_all().await;
    let member = &cluster.members[0];
    let mut client = Client::connect([&member.client_url], None).await.unwrap();
    assert_eq!(revision(&mut client).await, last);
    assert!(keys_in_etcd(&client, last).await == recording.expected[&last]);
    assert_eq!(
        member.client().await.granted_ttl(lease).await.unwrap(),
        Some(7777)
    );
}
