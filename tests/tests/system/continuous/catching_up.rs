//! Tests of how the continuous backup catches up after an outage without overloading a member, and
//! of how it records the TTLs of leases.

use std::fs::File;

use etcd_backup::Store;
use etcd_client::{DeleteOptions, PutOptions};
use etcd_keys::changes::Batch;
use etcd_keys::{Database, ReadFilter, Scratch};
use futures_util::{StreamExt, stream};

use super::{ContinuousBackupSite, KEY};
use crate::keys::{assert_refused, retry_until_ok};

const DAY_SECONDS: i64 = 86_400;

impl ContinuousBackupSite {
    /// Writes `count` keys, each with a lease of its own, and returns the revision of a final
    /// write.
    async fn put_leased(&self, count: usize) -> i64 {
        let put = async |number: usize| {
            let lease = retry_until_ok(async || {
                self.client.lease_client().grant(DAY_SECONDS, None).await
            })
            .await;
            let options = || Some(PutOptions::new().with_lease(lease.id()));
            retry_until_ok(async || {
                self.client
                    .kv_client()
                    .put(format!("leased/{number}"), "", options())
                    .await
            })
            .await;
        };
        stream::iter(0..count).for_each_concurrent(64, put).await;
        self.put("leased", "all").await
    }

    async fn ttls_at(&self, revision: i64) -> Vec<i64> {
        let directory = self.service.root().to_owned();
        let file = directory.join(format!("{revision}.db"));
        self.run_cli(&format!(
            "backup download {} --revision {revision}",
            file.display()
        ))
        .await;
        let scratch = Scratch {
            directory,
            min_free_bytes: 0,
        };
        let database = Database::read(
            &mut File::open(file).unwrap(),
            &ReadFilter::default(),
            &scratch,
        );
        database
            .unwrap()
            .leases
            .into_iter()
            .map(|(_, ttl)| ttl)
            .collect()
    }

    /// Rewrites all stored segments without lease TTLs. Release 1.1.0 stored some segments that
    /// way.
    async fn drop_recorded_ttls(&self) {
        let settings = [("AGE_SECRET_KEY".to_owned(), KEY.to_owned())];
        let store = Store::open(
            &format!("file://{}", self.store.display()),
            settings,
            "etcd",
        )
        .unwrap();
        let (cluster, segments) = store.segments().await.unwrap().pop_first().unwrap();
        let contents: Vec<_> = store.read_segments(&cluster, segments).collect().await;
        for (segment, content) in contents {
            let mut batch =
                Batch::read(&content.unwrap(), segment.first, segment.last).unwrap();
            batch.leases.clear();
            let mut encoded = Vec::new();
            batch.append_to(&mut encoded);
            store.delete_segment(&cluster, &segment).await.unwrap();
            let packed = store.pack_segment(segment, &[&encoded]).await.unwrap();
            store.put_segment(&cluster, &packed).await.unwrap();
        }
    }

    fn count_in_log(&self, text: &str) -> usize {
        std::fs::read_to_string(self.service.scheduler_log())
            .unwrap()
            .matches(text)
            .count()
    }
}

#[tokio::test]
async fn leases_keep_their_ttls_and_a_missing_one_is_reported() {
    const LEASES: usize = 6_000;
    let mut site = ContinuousBackupSite::with_members(1).await;
    site.service.kill_scheduler().unwrap();
    let last = site.put_leased(LEASES).await;
    site.restart_scheduler().await;
    site.wait_until_stored(last).await;
    assert!(site.ttls_at(last).await == [DAY_SECONDS; LEASES]);

    site.service.kill_scheduler().unwrap();
    site.drop_recorded_ttls().await;
    site.restart_scheduler().await;
    let preview = site
        .run_cli(&format!("restore --revision {last} --dry-run"))
        .await;
    assert!(preview.contains("no recorded TTL (6000)"), "{preview}");
    assert_refused(
        &site.operator,
        "backup verify latest",
        "TTLs of 6000 leases",
    )
    .await;
    site.service.kill_scheduler().unwrap();
    site.restart_scheduler().await;
    assert!(site.run_cli("status").await.contains("TTLs of 6000 leases"));
}

#[tokio::test]
async fn a_backlog_comes_from_a_full_backup_and_a_mass_delete_is_requested_once() {
    let mut site = ContinuousBackupSite::with_members(1).await;
    site.service.kill_scheduler().unwrap();
    let leased = site.put_leased(3).await;
    // Build a backlog of 20 MB. That exceeds the catch-up budget, which is 16 MB for a member with
    // 256 MB of memory.
    let mut last = 0;
    for number in 0..400 {
        last = site.put(&format!("long/{number:050000}"), "").await;
    }
    site.restart_scheduler().await;
    site.wait_until_gapless(last).await;
    assert_eq!(site.count_in_log("may take 16 MB of a member's memory"), 1);
    assert_eq!(site.ttls_at(leased).await, [DAY_SECONDS; 3]);

    // The database is larger than the catch-up budget, but etcd's counters show that this small
    // backlog is not, so no second gap arises.
    site.service.kill_scheduler().unwrap();
    let missed = site.put("key", "missed").await;
    site.restart_scheduler().await;
    site.wait_until_stored(missed).await;
    assert_eq!(site.count_in_log("has a gap"), 1);

    let all = || Some(DeleteOptions::new().with_prefix());
    retry_until_ok(async || site.client.kv_client().delete("long/", all()).await).await;
    site.wait_until_stored(missed + 1).await;
    site.service.kill_scheduler().unwrap();
    site.restart_scheduler().await;
    site.wait_until_stored(site.put("key", "later").await).await;
    assert_eq!(site.count_in_log("too large for a watch"), 1);
    assert_eq!(
        site.run_cli(&format!("backup get key --revision {missed}"))
            .await,
        "missed"
    );
}
