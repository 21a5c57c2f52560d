use std::fs;
use std::path::Path;

use etcd_api::keys::{KeyChange, KeyLine};
use etcd_backup::catalog::{Trigger, View};
use etcd_backup::store::Segment;
use etcd_backup::{Keep, Manifest};
use etcd_keys::ReadFilter;
use tokio::sync::mpsc;

use super::*;
use crate::BackupService;
use crate::jobs::Job;
use crate::tests::samples;
use crate::tests::stand_ins::Instance;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// A segment in format 1, as hex. Revision 5 puts `k=v` with lease 7 (TTL 30 s) and has no exact
/// time. Revision 6 deletes the key.
const FORMAT_1_SEGMENT_HEX: &str = "1f8b08000000000002031392e060158892485160d4e2e362cc16609560053219cb0cd885f838\
    d804f2244e306ab1022524d81498348c3818a55838d805e400dd784ef536000000";
const FORMAT_1_SEGMENT_NAME: &str = "0000000000000000005-6-90-200-71.gz";

fn backups(state: &Path) -> Instance {
    samples::backups(state, samples::healthy_view())
}

async fn history(backups: &Arc<BackupService>) -> Vec<KeyLine> {
    let (sender, mut lines) = mpsc::channel(100);
    let filter = ReadFilter::for_prefix_or_key("", Some("k"), true);
    backups
        .snapshots
        .history(&filter, 0, &Job::default(), sender)
        .await
        .unwrap();
    let end = lines.try_recv().unwrap();
    assert!(
        matches!(&end, KeyLine::Gap(gap) if gap.ends_with("backup.continuous is off")),
        "{end:?}"
    );
    std::iter::from_fn(|| lines.try_recv().ok()).collect()
}

#[tokio::test]
async fn a_segment_of_format_1_is_read_unless_it_is_partial_or_damaged() {
    let state = tempfile::tempdir().unwrap();
    let (first, segment_bytes) = (
        backups(state.path()),
        hex::decode(FORMAT_1_SEGMENT_HEX).unwrap(),
    );
    let directory = first
        .repository
        .store()
        .await
        .unwrap()
        .segment_directory()
        .unwrap();
    let file = directory
        .join(first.env.cluster_id())
        .join(FORMAT_1_SEGMENT_NAME);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, &segment_bytes).unwrap();
    let change = |revision, version, at_ms, after_ms, value: Option<&str>| {
        KeyLine::History(KeyChange {
            key: "k".to_owned(),
            revision,
            version,
            at_ms,
            after_ms,
            value: value.map(str::to_owned),
        })
    };
    let expected = [
        change(6, 0, 200, None, None),
        change(5, 1, 100, Some(90), Some("v")),
    ];
    assert_eq!(history(&first).await, expected);

    let mut flipped = segment_bytes.clone();
    flipped[30] ^= 1;
    for content in [&segment_bytes[..segment_bytes.len() - 1], &flipped] {
        fs::write(&file, content).unwrap();
        let again = backups(state.path());
        let [KeyLine::Gap(gap)] = &history(&again).await[..] else {
            panic!("a damaged segment counts");
        };
        let cost = "5 to 6, from 1970-01-01T00:00:00.090Z to 1970-01-01T00:00:00.200Z";
        assert!(
            gap.contains(cost) && gap.contains(FORMAT_1_SEGMENT_NAME),
            "{gap}"
        );
        again
            .repository
            .list_segments(Duration::ZERO)
            .await
            .unwrap();
        assert!(
            again
                .repository
                .catalog()
                .timeline(&again.env.cluster_id(), View::Stored)
                .segments[0]
                .is_damaged
        );
    }
}

#[tokio::test]
async fn the_retention_keeps_what_the_window_needs() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path());
    let (store, cluster_id) = (
        backups.repository.store().await.unwrap(),
        backups.env.cluster_id(),
    );
    // Revision N was written on day N, and today is day 12.
    let time = |day: i64| {
        samples::system_time_ms() - (12 - day).unsigned_abs() * DAY_MS - 60_000
    };
    for day in 1..=11 {
        let segment = Segment {
            first: day + 1,
            last: day + 1,
            from_ms: time(day),
            until_ms: time(day + 1),
            ..Segment::default()
        };
        let packed = store.pack_segment(segment, &[]).await.unwrap();
        store.put_segment(&cluster_id, &packed).await.unwrap();
        if day % 3 == 1 {
            let manifest = Manifest {
                id: etcd_backup::store::id(segment.from_ms),
                cluster_id: cluster_id.clone(),
                revision: day,
                begun_at_ms: segment.from_ms,
                ..Manifest::default()
            };
            let writing = store.begin_for(&manifest).unwrap();
            writing.finish(manifest).await.unwrap();
        }
    }
    backups.repository.edit_config(|config| {
        config.keep = Keep {
            last: 1,
            ..Keep::default()
        }
    });
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    let left = store.list().await.unwrap();
    assert_eq!(
        left.iter().map(|it| it.revision).collect::<Vec<_>>(),
        [4, 7, 10]
    );
    assert_eq!(store.segments().await.unwrap()[&cluster_id][0].first, 5);
    let ranges = backups.repository.catalog().ranges();
    let ranges = ranges
        .iter()
        .map(|it| (it.first_revision, it.last_revision));
    assert_eq!(ranges.collect::<Vec<_>>(), [(4, 12)]);
}
