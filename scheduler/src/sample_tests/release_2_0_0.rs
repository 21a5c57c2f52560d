//! Tests that the data that release 2.0.0 has stored is read without loss. The controllers' entries
//! are tested in the `sample_tests.rs` of their modules.

use std::sync::Arc;

use etcd_api::backups::PinReason;
use etcd_api::sealed;
use etcd_backup::ManifestCache;
use etcd_keys::changes::Batch;
use etcd_planner::Timestamp;
use etcd_planner::model::state::{STATE_FORMAT, TargetId};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::Value;

use super::coverage::files_below;
use crate::adapters::store::Store;
use crate::controllers::options::stored::configuration_of;
use crate::controllers::state_copies::newest_readable_copies;
use crate::release_2_0_0::{self as release, STATE_FILE_NAMES, assert_no_value_lost};
use crate::telemetry::persisted_history::PersistedHistory;

const STORE: &str = "file:///srv/etcd-mesos/backups";
const FIRST_CLUSTER: &str = "77f8de9a41df50af";
const USERS_SAVED_AT_MS: u64 = 1_799_520_681_817;

#[test]
fn the_state_and_its_targets_open_whole() {
    for sample_name in STATE_FILE_NAMES {
        let directory = release::state_directory(sample_name);
        let store = Store::open(directory.path()).unwrap();
        assert!(store.needs_upgrade().unwrap());
        store.upgrade().unwrap();
        let mut records = release::entries(sample_name, "records");
        records.get_mut("current").unwrap()["record"]["format"] = STATE_FORMAT.into();
        let operations = &mut records.get_mut("current").unwrap()["record"]["operations"];
        for operation in operations.as_array_mut().unwrap() {
            let goal = &mut operation["goal"];
            if goal == "PartialRestore" {
                *goal = serde_json::json!({"PrefixRestore": {"begun_at_ms": null}});
            } else if goal.get("Announcement").is_some() {
                *goal = "Stored".into();
            }
        }
        let state = store.load().unwrap().unwrap().state;
        assert_no_value_lost(&records["current"]["record"], &state, sample_name);
        assert_no_value_lost(
            &records["start-options"],
            &store.start_options().unwrap(),
            sample_name,
        );
        assert_eq!(state.is_restoring(), sample_name == "restoring");

        let targets = release::entries(sample_name, "targets");
        assert!(targets.contains_key(&state.target().0));
        for (id, mut entry) in targets {
            let target = store.target(&TargetId(id.clone())).unwrap().unwrap();
            entry.as_object_mut().unwrap().remove("format");
            assert_no_value_lost(&entry, &target, &id);
            assert_eq!(target.id().0, id);
            assert!(configuration_of(&target).unwrap().options.etcd.auth_enabled);
        }
    }
}

#[test]
fn each_entry_has_a_test() {
    let keys = Vec::from_iter(release::entries("in-sandbox", "records").into_keys());
    let expected = [
        "backup-state",
        "certificate-authorities",
        "certificate-authorities-by-key",
        "current",
        "installation",
        "partial-restore",
        "secret-digests",
        "start-options",
    ];
    assert_eq!(keys, expected);
}

#[tokio::test]
async fn the_cas_the_prefix_restore_and_the_events_open() {
    let directory = release::state_directory("at-rest");
    let store = Arc::new(Store::open(directory.path()).unwrap());
    let keys = [release::read("throwaway-ca.key")];
    let cas = sealed::open(&store.encrypted_cas().unwrap()[0], &keys[0]).unwrap();
    let (copies, all) = newest_readable_copies(&release::backup_store(), &keys, None)
        .await
        .unwrap();
    assert_eq!(all.len(), 4);
    assert!(copies[0].state.cas == cas);
    assert_eq!(copies[0].state.options["node"]["count"], 1);

    let restore = store.partial_restore().unwrap().unwrap();
    assert_eq!(
        (restore.order.prefix.as_str(), restore.state),
        ("/app/", etcd_api::keys::PartialState::Complete)
    );

    let (events, _) = PersistedHistory::read(&store)
        .await
        .unwrap()
        .into_event_log_and_history("next", Timestamp(1_799_521_000_000));
    assert_eq!(events.after(None, usize::MAX).events.len(), 168);
}

#[tokio::test]
async fn every_file_of_the_backup_store_is_listed_and_read() {
    let cached = release::read("state/backup-manifests.json");
    let manifest_cache = Arc::new(ManifestCache::from_json(&cached));
    let store = release::backup_store().knowing(&manifest_cache);
    let listed = store.list_with_problems().await.unwrap();
    let cache: Value =
        serde_json::from_slice(&manifest_cache.to_json_if_changed().unwrap()).unwrap();
    assert_eq!(listed.manifests.len(), 6);
    for manifest in &listed.manifests {
        let file = format!("etcd/{}/{}/manifest.json", manifest.cluster_id, manifest.id);
        let stored =
            serde_json::from_slice(&release::read(&format!("backups/{file}"))).unwrap();
        assert_no_value_lost(&stored, manifest, &file);
        assert_eq!(cache[STORE][&file]["manifest"], stored);
        // The stream fails unless the archive matches its manifest.
        let archive: Vec<_> = store
            .read(manifest, 0)
            .await
            .unwrap()
            .try_collect()
            .await
            .unwrap();
        assert!(!archive.is_empty());
    }

    let pins = listed.pins.iter().map(|file| {
        (
            file.pin.backup.as_str(),
            file.pin.reason,
            file.pin.ends_at_ms,
        )
    });
    let pins = Vec::from_iter(pins);
    for expected in [
        ("20270109-185049", PinReason::Operator, None),
        (
            "20270109-185049",
            PinReason::RestoreSource,
            Some(1_799_607_082_088),
        ),
        (
            "20270109-185126",
            PinReason::SafetyBackup,
            Some(1_800_730_286_996),
        ),
        ("20270109-185231", PinReason::RetainedVolume, None),
    ] {
        assert!(pins.contains(&expected), "{pins:?}");
    }

    let segments = store
        .segments()
        .await
        .unwrap()
        .remove(FIRST_CLUSTER)
        .unwrap();
    let mut revisions = Vec::new();
    for (segment, content) in store
        .read_segments(FIRST_CLUSTER, segments)
        .collect::<Vec<_>>()
        .await
    {
        revisions.push(
            Batch::read(&content.unwrap(), segment.first, segment.last)
                .unwrap()
                .changes
                .len(),
        );
    }
    assert_eq!(revisions, [3, 2, 1]);

    let users = store.read_users(USERS_SAVED_AT_MS).await.unwrap();
    etcd_keys::auth::AuthData::from_bytes(&users).unwrap();
    assert!(String::from_utf8_lossy(&users).contains("later"));

    // Each backup has two files. There are also the pins, three segments, four copies of the state, and the users.
    assert_eq!(
        files_below(&release::path("backups")).len(),
        2 * 6 + pins.len() + 3 + 4 + 1
    );
}
