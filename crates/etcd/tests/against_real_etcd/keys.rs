//! Tests the database file reader and the restore of a prefix against the responses of a real etcd.

use std::io;

use etcd_client::{
    Client, CompactionOptions, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp,
};
use etcd_keys::report::{KeyRemark, PrefixOrder, Tally};
use etcd_keys::restoring::{Restore, Write};
use etcd_keys::{Database, ReadFilter, Scratch};
use fastrand::Rng;
use tokio::runtime::Handle;

use crate::copies::copied;
use crate::servers::TestCluster;

pub(crate) async fn start() -> (TestCluster, Client) {
    let mut cluster = TestCluster::prepare("keys", 1);
    // A small batch limit causes many commits, which leave many free pages that still contain old
    // keys.
    let flags = [
        "--backend-batch-limit=5",
        "--unsafe-no-fsync",
        "--bcrypt-cost=4",
    ];
    cluster.members[0].extra_flags = flags.map(str::to_owned).into();
    cluster.start_all().await;
    let client = Client::connect([&cluster.members[0].client_url], None).await;
    (cluster, client.unwrap())
}

async fn read_database(cluster: &TestCluster, prefix: &str) -> Database {
    let filter = ReadFilter {
        prefix: prefix.into(),
        keeps_values: true,
        ..ReadFilter::default()
    };
    let scratch = Scratch {
        directory: cluster.directory.path().to_owned(),
        min_free_bytes: 0,
    };
    Database::read(&mut &copied(cluster).await[..], &filter, &scratch).unwrap()
}

pub(crate) async fn revision(client: &mut Client) -> i64 {
    client
        .get("x", None)
        .await
        .unwrap()
        .header()
        .unwrap()
        .revision()
}

pub(crate) fn lease_options(lease: i64) -> Option<PutOptions> {
    Some(PutOptions::new().with_lease(lease))
}

/// Applies random operations to etcd, and tracks the resulting leases and the compacted revision.
#[derive(Default)]
pub(crate) struct RandomHistory {
    leases: Vec<(i64, i64)>,
    pub(crate) compacted: i64,
}

impl RandomHistory {
    pub(crate) async fn step(&mut self, client: &mut Client, rng: &mut Rng) {
        let key = vec![b'/', rng.u8(..12), b'/', rng.u8(240..)];
        let max_value_bytes = rng.choice([1, 50, 50, 900, 5000, 40_000]).unwrap();
        let mut value = vec![0; rng.usize(..max_value_bytes)];
        rng.fill(&mut value);
        match rng.u8(..100) {
            0..45 => drop(client.put(key, value, None).await.unwrap()),
            45..55 => {
                let lease = rng.choice(&self.leases).map_or(0, |it| it.0);
                client.put(key, value, lease_options(lease)).await.unwrap();
            }
            55..65 => drop(client.delete(key, None).await.unwrap()),
            65..68 => {
                let all = DeleteOptions::new().with_prefix();
                client
                    .delete(&key[..rng.usize(1..4)], Some(all))
                    .await
                    .unwrap();
            }
            68..80 => {
                let operations = (0..rng.u8(1..30)).map(|last| {
                    let key = [&key[..3], &[last]].concat();
                    match rng.bool() {
                        true => TxnOp::put(key, &value[..value.len() / 20], None),
                        false => TxnOp::delete(key, None),
                    }
                });
                client
                    .txn(Txn::new().and_then(operations.collect::<Vec<_>>()))
                    .await
                    .unwrap();
            }
            80..92 => {
                let lease = client.lease_grant(rng.i64(3000..9000), None).await.unwrap();
                self.leases.push((lease.id(), lease.ttl()));
            }
            92..96 if !self.leases.is_empty() => {
                let (id, _) = self.leases.remove(rng.usize(..self.leases.len()));
                client.lease_revoke(id).await.unwrap();
            }
            96 => drop(client.defragment().await.unwrap()),
            _ => {
                let compact_revision =
                    revision(client).await - rng.choice([0, 5, 40]).unwrap();
                if compact_revision > self.compacted {
                    let options =
                        rng.bool().then(|| CompactionOptions::new().with_physical());
                    client.compact(compact_revision, options).await.unwrap();
                    self.compacted = compact_revision;
                }
            }
        }
    }
}

/// A key, its metadata (create revision, mod revision, version and lease), and its value.
pub(crate) type Record = (Vec<u8>, [i64; 4], Vec<u8>);

/// Returns the keys that the database file reader finds at revision `at_revision`.
pub(crate) fn keys_in_file(database: &Database, at_revision: i64) -> Vec<Record> {
    let mut seen = Vec::new();
    let result = database.for_each_key(at_revision, &mut |name, key| {
        assert!(at_revision < database.revision || key.current == key.at_revision);
        if let Some(it) = key.at_revision {
            let numbers = [it.create_revision, it.mod_revision, it.version, it.lease];
            seen.push((name.to_vec(), numbers, database.value(&it)?.unwrap()));
        }
        Ok(())
    });
    result.unwrap();
    seen
}

/// Returns the keys that etcd itself returns at revision `at_revision`.
pub(crate) async fn keys_in_etcd(client: &Client, at_revision: i64) -> Vec<Record> {
    let all = GetOptions::new().with_all_keys().with_revision(at_revision);
    let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
    let answer = kv.get("", Some(all)).await.unwrap();
    let records = answer.kvs().iter().map(|it| {
        let numbers = [
            it.create_revision(),
            it.mod_revision(),
            it.version(),
            it.lease(),
        ];
        (it.key().to_vec(), numbers, it.value().to_vec())
    });
    records.collect()
}

#[tokio::test]
async fn the_reader_sees_what_etcd_gives_after_random_histories() {
    let seeds = std::env::var("ETCD_HISTORY_SEEDS").map_or(2, |it| it.parse().unwrap());
    for seed in 0..seeds {
        let (cluster, mut client) = start().await;
        let (mut history, mut rng) = (RandomHistory::default(), Rng::with_seed(seed));
        for round in 0..40 {
            for _ in 0..round {
                history.step(&mut client, &mut rng).await;
            }
            let (database, context) = (
                read_database(&cluster, "").await,
                format!("seed {seed}, round {round}"),
            );
            let newest = revision(&mut client).await;
            assert_eq!(
                (database.revision, database.compacted),
                (newest, history.compacted),
                "{context}"
            );
            history.leases.sort_unstable();
            assert_eq!(database.leases, history.leases, "{context}");
            for at in [newest, rng.i64(history.compacted.max(1)..=newest)] {
                assert!(
                    keys_in_file(&database, at) == keys_in_etcd(&client, at).await,
                    "{context}, at {at}"
                );
            }
        }
        // Test both layouts of the users' bucket: with few users it is inline in the root page, and
        // with many it has its own pages. The user names are shaped like etcd's revision keys, and
        // must not be mistaken for them.
        client.role_add("reader").await.unwrap();
        for numbers in [0..1, 1..50] {
            for name in numbers.map(|it| format!("somebody_{it:08}t")) {
                client.user_add(&*name, "secret", None).await.unwrap();
                client.user_grant_role(name, "reader").await.unwrap();
            }
            let users = read_database(&cluster, "").await.users;
            assert!(users.iter().all(|it| it.roles == ["reader"]));
            let names: Vec<_> = users.into_iter().map(|it| it.name).collect();
            assert_eq!(names, client.user_list().await.unwrap().users());
        }
    }
}

/// Runs one pass of a prefix restore. To simulate a crash, transaction number
/// `crash_at_transaction` is applied but its response is lost. With 0, there is no crash.
async fn run_restore_pass(
    cluster: &TestCluster,
    order: &PrefixOrder,
    [backup, current]: [&Database; 2],
    crash_at_transaction: usize,
) -> io::Result<Tally> {
    let (member, mut sent) = (cluster.members[0].client().await, 0);
    let mut transact = |writes: &[Write]| {
        let answer = Handle::current()
            .block_on(member.write_if_unchanged(writes))
            .unwrap();
        sent += 1;
        (sent != crash_at_transaction)
            .then_some(answer)
            .ok_or(io::Error::other("killed"))
    };
    let restore = Restore {
        order,
        backup,
        cluster: current,
        deletions: None,
    };
    tokio::task::block_in_place(|| restore.write_to_cluster(&mut transact, &mut |_| {}))
}

fn keys_with_remark(tally: &Tally, why: KeyRemark) -> String {
    let matching = tally
        .named
        .iter()
        .chain(&tally.listed)
        .filter(|it| it.why == why);
    let mut keys: Vec<_> = matching.flat_map(|it| it.keys.clone()).collect();
    keys.sort();
    keys.join(" ")
}

/// Returns all keys as `key=value` pairs. A `*` marks a key with a lease.
async fn format_all_keys(client: &mut Client) -> String {
    let answer = client
        .get("", Some(GetOptions::new().with_all_keys()))
        .await
        .unwrap();
    let pairs = answer.kvs().iter().map(|it| {
        let star = if it.lease() == 0 { "" } else { "*" };
        format!(
            "{}={}{star}",
            it.key_str().unwrap(),
            it.value_str().unwrap()
        )
    });
    pairs.collect::<Vec<_>>().join(" ")
}

async fn delete_prefix(client: &mut Client, prefix: &str) {
    client
        .delete(prefix, Some(DeleteOptions::new().with_prefix()))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_minds_leases_and_other_writers() {
    let (cluster, mut client) = start().await;
    for deletes_and_drops in [false, true] {
        delete_prefix(&mut client, "/").await;
        for key in [
            "/changed", "/d-early", "/d-late", "/d-plain", "/same", "/went", "out",
        ] {
            client.put(key, "old", None).await.unwrap();
        }
        // etcd accepts a plain put of this size, but not the conditional transaction that a restore
        // uses.
        let long = format!("/d-{}", "l".repeat(2000));
        client.put(&*long, vec![0; 1_570_000], None).await.unwrap();
        let mut leases = Vec::new();
        for key in ["/d-ended", "/d-ends", "/d-lives"] {
            let lease = client.lease_grant(3000, None).await.unwrap().id();
            client.put(key, "old", lease_options(lease)).await.unwrap();
            leases.push(lease);
        }
        let backup = read_database(&cluster, "/").await;
        delete_prefix(&mut client, "/d-").await;
        client.lease_revoke(leases[0]).await.unwrap();
        for key in ["/changed", "/new", "out"] {
            client.put(key, "new", None).await.unwrap();
        }
        let order = PrefixOrder {
            delete_new: deletes_and_drops,
            with_leased: true,
            drop_ended_leases: deletes_and_drops,
            revision: revision(&mut client).await,
            ..PrefixOrder::default()
        };
        client.put("/d-early", "theirs", None).await.unwrap();
        client.delete("/went", None).await.unwrap();
        let current = read_database(&cluster, "/").await;
        client.put("/d-late", "theirs", None).await.unwrap();
        client.lease_revoke(leases[1]).await.unwrap();

        let tally = run_restore_pass(&cluster, &order, [&backup, &current], 0)
            .await
            .unwrap();
        let (ended, new, remark, counts) = match deletes_and_drops {
            true => (
                " /d-ended=old /d-ends=old",
                "",
                KeyRemark::LeaseDropped,
                [4, 1, 1, 0, 1],
            ),
            false => ("", " /new=new", KeyRemark::LeaseEnded, [2, 1, 0, 1, 1]),
        };
        let expected = format!(
            "/changed=old /d-early=theirs{ended} /d-late=theirs /d-lives=old* /d-plain=old{new} \
             /same=old out=new"
        );
        assert_eq!(format_all_keys(&mut client).await, expected);
        assert_eq!(
            [
                tally.added,
                tally.overwritten,
                tally.deleted,
                tally.kept,
                tally.same
            ],
            counts
        );
        assert_eq!(keys_with_remark(&tally, remark), "/d-ended /d-ends");
        assert_eq!(
            keys_with_remark(&tally, KeyRemark::Changed),
            "/d-early /d-late /went"
        );
        assert_eq!(keys_with_remark(&tally, KeyRemark::TooLarge), long);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_dies_after_any_transaction_writes_nothing_twice() {
    let (cluster, mut client) = start().await;
    for number in 0..250 {
        client
            .put(format!("/{number:03}"), "old", None)
            .await
            .unwrap();
    }
    let backup = read_database(&cluster, "/").await;
    for (crash_at_transaction, compacts) in
        [(1, false), (2, false), (3, false), (2, true)]
    {
        delete_prefix(&mut client, "/").await;
        let current = read_database(&cluster, "/").await;
        let order = PrefixOrder {
            revision: current.revision,
            ..PrefixOrder::default()
        };
        run_restore_pass(&cluster, &order, [&backup, &current], crash_at_transaction)
            .await
            .unwrap_err();
        assert_eq!(client.delete("/000", None).await.unwrap().deleted(), 1);
        client.put("/001", "theirs", None).await.unwrap();
        if compacts {
            let (newest, physical) = (
                revision(&mut client).await,
                CompactionOptions::new().with_physical(),
            );
            client.compact(newest, Some(physical)).await.unwrap();
        }
        let current = read_database(&cluster, "/").await;
        let tally = run_restore_pass(&cluster, &order, [&backup, &current], 0)
            .await
            .unwrap();
        let expected = if compacts {
            (198, 51, "/001")
        } else {
            (248, 0, "/000 /001")
        };
        assert_eq!(
            (
                tally.added,
                tally.missing(),
                &*keys_with_remark(&tally, KeyRemark::Changed)
            ),
            expected
        );
        let all = format_all_keys(&mut client).await;
        assert!(all.starts_with("/001=theirs /002=old"), "{all}");
        assert_eq!(all.matches("=old").count() as u64, tally.added);
        assert_eq!(
            client.get("/002", None).await.unwrap().kvs()[0].version(),
            1
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_stays_with_its_owner_unless_a_flag_says_otherwise() {
    let (cluster, mut client) = start().await;
    let former = client.lease_grant(3000, None).await.unwrap().id();
    let owner = client.lease_grant(3000, None).await.unwrap().id();
    for (key, lease) in [("/data", 0), ("/leader", former), ("/released", former)] {
        client.put(key, "old", lease_options(lease)).await.unwrap();
    }
    let backup = read_database(&cluster, "/").await;
    for (flag, expected, remark, keys) in [
        (
            "with",
            "/data=old /leader=new* /lock=new* /released=old*",
            KeyRemark::Leased,
            "/released",
        ),
        (
            "delete",
            "/data=old /leader=new* /lock=new* /released=old*",
            KeyRemark::HeldByOtherLease,
            "/leader /lock",
        ),
        (
            "",
            "/data=old /leader=new* /lock=new*",
            KeyRemark::LeaseSkipped,
            "/released",
        ),
        (
            "missing",
            "/data=new /leader=new* /lock=new* /released=old*",
            KeyRemark::Exists,
            "/data",
        ),
        (
            "overwrite",
            "/data=old /leader=old* /lock=new* /released=old*",
            KeyRemark::TakenFromLease,
            "/leader",
        ),
    ] {
        delete_prefix(&mut client, "/").await;
        for (key, lease) in [("/data", 0), ("/leader", owner), ("/lock", owner)] {
            client.put(key, "new", lease_options(lease)).await.unwrap();
        }
        let current = read_database(&cluster, "/").await;
        let order = PrefixOrder {
            delete_new: flag == "delete",
            with_leased: !flag.is_empty(),
            only_missing: flag == "missing",
            overwrite_leased: flag == "overwrite",
            revision: current.revision,
            ..PrefixOrder::default()
        };
        let tally = run_restore_pass(&cluster, &order, [&backup, &current], 0)
            .await
            .unwrap();
        assert_eq!(format_all_keys(&mut client).await, expected, "{flag}");
        assert_eq!(keys_with_remark(&tally, remark), keys, "{flag}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_preview_predicts_the_growth_of_the_database() {
    let (cluster, mut client) = start().await;
    for (size, count) in [
        (10, 4000),
        (1300, 400),
        (1900, 300),
        (2048, 300),
        (5000, 100),
        (30_000, 100),
    ] {
        let prefix = format!("/{size}/");
        for first in (0..count).step_by(20) {
            let put = |key| TxnOp::put(format!("{prefix}{key}"), vec![7; size], None);
            let puts: Vec<_> = (first..first + 20).map(put).collect();
            client.txn(Txn::new().and_then(puts)).await.unwrap();
        }
        let backup = read_database(&cluster, &prefix).await;
        delete_prefix(&mut client, &prefix).await;
        let current = read_database(&cluster, &prefix).await;
        let order = PrefixOrder {
            revision: current.revision,
            ..PrefixOrder::default()
        };
        let restore = Restore {
            order: &order,
            backup: &backup,
            cluster: &current,
            deletions: None,
        };
        let (_, predicted) = restore.preview().unwrap();
        run_restore_pass(&cluster, &order, [&backup, &current], 0)
            .await
            .unwrap();
        let grown =
            read_database(&cluster, &prefix).await.live_bytes() - current.live_bytes();
        assert!(
            predicted.abs_diff(grown) < grown / 20,
            "values of {size} bytes: {predicted} predicted, {grown} used"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_deletions_keep_the_tally_through_compactions() {
    let (cluster, mut client) = start().await;
    for key in ["/added", "/overwritten", "/same", "/theirs"] {
        client.put(key, "old", None).await.unwrap();
    }
    let backup = read_database(&cluster, "/").await;
    client.delete("/added", None).await.unwrap();
    for key in ["/new-1", "/new-2", "/overwritten"] {
        client.put(key, "new", None).await.unwrap();
    }
    let order = PrefixOrder {
        delete_new: true,
        revision: revision(&mut client).await,
        ..PrefixOrder::default()
    };
    client.delete("/theirs", None).await.unwrap();
    let mut current = read_database(&cluster, "/").await;
    run_restore_pass(&cluster, &order, [&backup, &current], 0)
        .await
        .unwrap();
    client.put("outside", "1", None).await.unwrap();

    // The first compaction keeps the tombstones that the restore has written, and the second one
    // removes them.
    let mut deletions = None;
    for compacted in [order.revision + 1, revision(&mut client).await] {
        current = read_database(&cluster, "/").await;
        let before = Restore {
            order: &order,
            backup: &backup,
            cluster: &current,
            deletions: deletions.as_ref(),
        };
        deletions = before.record_deletions().unwrap();
        let physical = CompactionOptions::new().with_physical();
        client.compact(compacted, Some(physical)).await.unwrap();

        current = read_database(&cluster, "/").await;
        let after = Restore {
            order: &order,
            backup: &backup,
            cluster: &current,
            deletions: deletions.as_ref(),
        };
        let (tally, _) = after.preview().unwrap();
        let counts = [tally.added, tally.overwritten, tally.deleted, tally.same];
        assert_eq!(counts, [1, 1, 2, 1], "{compacted}");
        assert_eq!(keys_with_remark(&tally, KeyRemark::Changed), "/theirs");
    }
}
