//! Reads the sample backup store of release 1.7.0, and the cache of its manifests in the state
//! directory.

use std::sync::Arc;

use etcd_backup::catalog::{BackupKind, Origin, TimelineId};
use etcd_backup::unpacking::Unpacked;
use etcd_backup::{Manifest, ManifestCache};
use etcd_keys::changes::Batch;
use etcd_keys::{Database, ReadFilter, Scratch};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::Value;

use super::coverage::files_below;
use crate::release_1_7_0::{
    self as release, BACKUP, BACKUP_OF_VOLUME, FIRST_CLUSTER, FIRST_STORE, LAST_BACKUP,
    NEXT_STORE, RESTORED_CLUSTER,
};

async fn manifest(id: &str) -> Manifest {
    let manifests = release::backup_store().list().await.unwrap();
    manifests.into_iter().find(|found| found.id == id).unwrap()
}

#[tokio::test]
async fn each_file_is_listed() {
    let store = release::backup_store();
    let backups = store.list().await.unwrap().len();
    let segments: usize = store.segments().await.unwrap().values().map(Vec::len).sum();
    let copies = store.state_copies().await.unwrap().len();
    assert_eq!((backups, segments, copies), (3, 1, 1));
    // Each backup has two files. The one extra file is the forwarding note that names the next
    // backup store.
    let files = files_below(&release::path("backups"));
    assert_eq!(files.len(), 2 * backups + segments + copies + 1);
}

#[tokio::test]
async fn the_manifest_of_a_verified_backup() {
    let manifest = manifest(BACKUP).await;
    assert_eq!(manifest.cluster_id, FIRST_CLUSTER);
    assert_eq!(manifest.etcd_version, "3.6.17");
    assert_eq!(manifest.revision, 4);
    assert_eq!(BackupKind::of(&manifest), BackupKind::Regular);
    assert_eq!(manifest.key_id, release::backup_store().key_ids().pop());
    assert!(manifest.is_encrypted);
    assert_eq!(manifest.content.unwrap().keys, 3);
    assert_eq!(manifest.verified.unwrap().error, None);
    assert!(manifest.auth.unwrap().is_enabled);
    assert_eq!(manifest.timeline.unwrap().origin, Origin::Empty);
}

#[tokio::test]
async fn the_manifest_of_a_retained_volume() {
    let manifest = manifest(BACKUP_OF_VOLUME).await;
    assert_eq!(manifest.cluster_id, RESTORED_CLUSTER);
    assert_eq!(BackupKind::of(&manifest), BackupKind::Safety);
    assert_eq!(
        manifest.timeline.unwrap().origin,
        Origin::Restored(Some(TimelineId::new(FIRST_CLUSTER)))
    );
}

#[tokio::test]
async fn the_archives_have_the_keys_the_lease_and_the_user() {
    let store = release::backup_store();
    let directory = tempfile::tempdir().unwrap();
    let scratch = Scratch {
        directory: directory.path().to_owned(),
        min_free_bytes: 0,
    };
    let all = ["/app/a=first", "/app/b=second", "/app/lock=owner"];
    for (id, expected) in [
        (BACKUP, &all[..]),
        (LAST_BACKUP, &all[..2]),
        (BACKUP_OF_VOLUME, &all[..2]),
    ] {
        let stream = store.read(&manifest(id).await, 0).await.unwrap();
        let chunks: Vec<bytes::Bytes> = stream.try_collect().await.unwrap();
        let archive = chunks.concat();
        let mut snapshot = Unpacked::new(&archive[..]);
        let filter = ReadFilter::for_prefix_or_key("", None, true);
        let database = Database::read(&mut snapshot, &filter, &scratch).unwrap();

        let mut keys = Vec::new();
        let mut collect = |name: &[u8], key: etcd_keys::Key| {
            let value = database.value(&key.current.unwrap())?.unwrap();
            keys.push(String::from_utf8([name, b"=", &value].concat()).unwrap());
            Ok(())
        };
        database.for_each_key(0, &mut collect).unwrap();
        assert_eq!(keys, expected, "{id}");
        // Every backup has the lease, because it was granted before the backup that was later
        // restored was taken.
        assert_eq!(database.leases.len(), 1, "{id}");
        assert!(database.has_auth());
        assert_eq!(database.users[0].name, "root");
    }
}

#[tokio::test]
async fn the_segment_continues_the_backup() {
    let store = release::backup_store();
    let segments = store
        .segments()
        .await
        .unwrap()
        .remove(FIRST_CLUSTER)
        .unwrap();
    let read: Vec<_> = store.read_segments(FIRST_CLUSTER, segments).collect().await;
    let (segment, content) = read.into_iter().next().unwrap();
    assert_eq!((segment.first, segment.last), (5, 7));
    assert_eq!(segment.key_id, store.key_ids().pop());
    assert!(segment.is_encrypted && !segment.is_damaged);

    let batch = Batch::read(&content.unwrap(), segment.first, segment.last).unwrap();
    let filter = ReadFilter::for_prefix_or_key("", None, true);
    let mut changes = Vec::new();
    for change in &batch.changes {
        assert!((segment.from_ms..=segment.until_ms).contains(&change.seen_ms));
        for key in change.key_changes(&filter) {
            let value = key.value.as_deref().unwrap_or("deleted");
            changes.push(format!("{} {} {value}", key.revision, key.key));
        }
    }
    assert_eq!(
        changes,
        [
            "5 /app/a changed",
            "6 /app/b deleted",
            "7 /app/session open"
        ]
    );
    assert_eq!(batch.leases.into_values().collect::<Vec<_>>(), [3600]);
    assert!(batch.raft_term > 1 && batch.raft_index > 7);
}

#[tokio::test]
async fn the_note_leads_to_the_next_store() {
    let store = release::backup_store();
    let next = store
        .read_forwarding_url(&manifest(LAST_BACKUP).await)
        .await;
    assert_eq!(next.as_deref(), Some(NEXT_STORE));
    assert_eq!(
        store.read_forwarding_url(&manifest(BACKUP).await).await,
        None
    );
}

#[tokio::test]
async fn the_cache_has_the_manifests_of_the_store() {
    let cached = release::read("state/backup-manifests.json");
    let manifest_cache = Arc::new(ManifestCache::from_json(&cached));
    // The cache returns its content only after a change. Listing the sample store causes a change,
    // because its URL is not the cached one.
    release::backup_store()
        .knowing(&manifest_cache)
        .list()
        .await
        .unwrap();
    let cache: Value =
        serde_json::from_slice(&manifest_cache.to_json_if_changed().unwrap()).unwrap();
    let file = format!("etcd/{FIRST_CLUSTER}/{BACKUP}/manifest.json");
    let cached: Manifest =
        serde_json::from_value(cache[FIRST_STORE][file]["manifest"].clone()).unwrap();
    assert_eq!(cached, manifest(BACKUP).await);
}
