use std::io::Write;
use std::sync::Mutex;

use etcd_api::What;
use etcd_api::backup_id::LATEST;
use etcd_api::backups::BackupState;
use etcd_backup::catalog::Trigger;
use etcd_backup::{Keep, Manifest, Store, store};

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};

use super::import::Upload;
use super::*;
use crate::BackupService;
use crate::config::DEFAULT_STORE_DIRECTORY;
use crate::error::BackupError;
use crate::jobs::Job;
use crate::tests::samples;
use crate::tests::samples::backups;

#[tokio::test]
async fn nobody_gives_a_snapshot() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::unhealthy_view();
    let backups = backups(state.path(), view);
    let why = backups.create_before_upgrade("t").await;
    assert_eq!(why.err().unwrap().to_string(), "no follower is healthy");
    let list = backups.backup_list().await.unwrap();
    assert!(list.is_own_disk);
    assert_eq!(list.backups[0].state, BackupState::Failed);
    let warnings = backups.warnings();
    assert_eq!(warnings, ["The last backup failed: no follower is healthy"]);
    let id = list.backups[0].id.clone();
    assert_eq!(backups.host.events(), [What::BackupFailed { id }]);
}

#[tokio::test]
async fn a_backup_of_a_killed_scheduler_has_its_cause_at_once() {
    let state = tempfile::tempdir().unwrap();
    let (options, state_store) = (samples::options_in(state.path()), Arc::default());
    let start =
        || samples::backups_with_state(&options, samples::healthy_view(), &state_store);
    let first = start();
    let running = first.full.reserve("one", &Job::default()).unwrap().backup;
    first.persist().await;
    let next = start();
    let why = next.show(&running.id).await.unwrap_err().to_string();
    assert!(why.contains("the scheduler restarted"), "{why}");
}

#[tokio::test]
async fn never_two_at_once() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let first = backups.full.reserve("one", &Job::default()).unwrap().backup;
    let why = backups
        .full
        .reserve("two", &Job::default())
        .unwrap_err()
        .to_string();
    assert_eq!(why, format!("backup {} is in progress", first.id));
    assert_eq!(backups.show(&first.id).await.unwrap().by, "one");
    let why = backups.show("latest").await.unwrap_err().to_string();
    assert!(why.contains("there is no complete backup latest"), "{why}");
}

#[tokio::test]
async fn an_upload_waits_for_the_running_backup() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    backups.full.reserve("one", &Job::default()).unwrap();
    let upload = Upload {
        data: stream::empty().boxed(),
        length: None,
    };
    let mut import = Box::pin(backups.full.import(upload, "two", false));
    assert!(futures_util::FutureExt::now_or_never(&mut import).is_none());
    backups.env.update(|state| state.attempt.backup = None);
    let error = import.await.unwrap_err();
    assert!(!matches!(error, BackupError::Busy(_)), "{error}");
}

#[tokio::test]
async fn a_backup_that_was_missed_is_taken_at_once() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::unhealthy_view();
    let backups = backups(state.path(), view);
    backups.repository.set_schedule("");
    assert!(!backups.schedule.take_if_due().await.is_zero());
    assert!(backups.full.attempt().is_none(), "it has no schedule");
    // The cluster has formed long ago.
    backups.repository.set_schedule("3600");
    assert!(!backups.schedule.take_if_due().await.is_zero());
    assert_eq!(backups.full.attempt().unwrap().by, "the schedule");
    let failed = backups.full.attempt();
    backups.schedule.take_if_due().await;
    assert_eq!(backups.full.attempt(), failed, "the next try comes later");

    // For a scheduler without failures, one that was just taken is enough.
    put_backup(&backups, "c1", 0).await;
    let backups = samples::backups(state.path(), samples::healthy_view());
    backups.repository.set_schedule("3600");
    backups.schedule.take_if_due().await;
    assert!(backups.full.attempt().is_none());
}

/// Writes an empty backup that was begun in this second.
pub(crate) async fn write(store: &Store, second: u64, manifest: Manifest) {
    let begun_at_ms = samples::NOW_MS + second * 1000;
    let writing = store.begin(&manifest.cluster_id, begun_at_ms, 0).unwrap();
    let manifest = Manifest {
        id: etcd_backup::store::id(begun_at_ms),
        begun_at_ms,
        ..manifest
    };
    writing.finish(manifest).await.unwrap();
}

/// A library of a store may have a defect, too.
#[tokio::test]
async fn a_panic_is_the_end_of_a_backup() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let begun = backups.full.reserve("alice", &Job::default()).unwrap();
    let ended = backups
        .full
        .supervise(begun, |_, _| async { panic!("a defect") })
        .await;
    assert!(matches!(ended, Err(BackupError::Crashed)));
    assert!(backups.warnings()[0].contains("an internal error"));
    backups
        .full
        .reserve("the next one", &Job::default())
        .unwrap();
}

/// The code and the count of each warning, as the metrics get them.
fn troubles(backups: &BackupService) -> String {
    let warnings = backups.facts().warnings();
    let troubles = warnings
        .iter()
        .map(|warning| format!("{} {}", warning.code(), warning.count()));
    troubles.collect::<Vec<_>>().join(", ")
}

#[tokio::test]
async fn a_refused_delete_does_not_stop_the_others() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let store = backups.repository.store().await.unwrap();
    for second in 0..4 {
        write(&store, second, Manifest::default()).await;
    }
    // Only files can be deleted.
    let oldest = store.location(&store.list().await.unwrap()[0]);
    std::fs::remove_file(&oldest).unwrap();
    std::fs::create_dir(&oldest).unwrap();
    // As after an interrupted deletion.
    std::fs::remove_file(store.location(&store.list().await.unwrap()[1])).unwrap();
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
    assert_eq!(store.list().await.unwrap().len(), 2);
    let warnings = backups.warnings();
    assert!(warnings[0].starts_with("Old backups cannot be deleted (1): "));
    assert_eq!(troubles(&backups), "not_deleted 1");

    // The store takes it now.
    std::fs::remove_dir(&oldest).unwrap();
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    assert_eq!(store.list().await.unwrap().len(), 1);
    assert_eq!(
        (backups.warnings(), troubles(&backups)),
        (vec![], String::new())
    );
}

#[tokio::test]
async fn five_are_kept_and_the_list_says_which_go_next() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let manifest = Manifest {
        cluster_id: view.id.unwrap().to_string(),
        ..Manifest::default()
    };
    let backups = backups(state.path(), view);
    backups
        .repository
        .edit_config(|own| (own.is_default_store, own.keep.last) = (false, 5));
    std::fs::create_dir(state.path().join(DEFAULT_STORE_DIRECTORY)).unwrap();
    let store = backups.repository.store().await.unwrap();
    for day in 0..6 {
        write(&store, day * 86_400, manifest.clone()).await;
    }
    let before = backups.backup_list().await.unwrap();
    write(&store, 6 * 86_400, manifest).await;
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    let left = store.list().await.unwrap();
    let ids = before.backups.into_iter().map(|it| it.id);
    let gone: Vec<String> = ids
        .filter(|id| left.iter().all(|it| it.id != *id))
        .collect();
    assert_eq!((left.len(), gone), (5, before.deleted_next));
}

/// All volumes were emptied, and the schedule goes on.
#[tokio::test]
async fn a_worse_backup_displaces_no_good_one() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    let store = backups.repository.store().await.unwrap();
    let at = |revision: i64| Manifest {
        revision,
        cluster_id: "c1".to_owned(),
        ..Manifest::default()
    };
    write(&store, 0, at(20_000)).await;
    for (second, revision) in (1..).zip([5, 6, 30_000, 30_001]) {
        backups.repository.list().await.unwrap();
        let new = at(revision);
        let doubt = backups.repository.catalog().suspect_data_loss(&new);
        write(&store, second, Manifest { doubt, ..new }).await;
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
        [20_000, 30_001]
    );
    let best = &left[0].id;
    assert_eq!(&backups.show(LATEST).await.unwrap().id, best);
    let warning = &backups.warnings()[0];
    assert!(
        warning.contains(&format!("type `restore {best}`")),
        "{warning}"
    );
    assert_eq!(troubles(&backups), "worse 1");
    // The operator agrees.
    backups.delete(best).await.unwrap();
    assert_eq!(backups.warnings(), [""; 0]);
    assert_eq!(backups.show(LATEST).await.unwrap().id, left[1].id);
    assert_eq!(
        backups.repository.catalog().suspect_data_loss(&at(30_002)),
        None
    );
}

#[tokio::test]
async fn a_store_that_was_changed_or_is_not_mounted() {
    let state = tempfile::tempdir().unwrap();
    let open = |url: Option<String>| {
        let view = samples::healthy_view();
        let backups = backups(state.path(), view);
        if let Some(url) = url {
            backups.repository.edit_config(|settings| {
                (settings.url, settings.is_default_store) = (url, false)
            });
        }
        backups
    };
    let first = open(None);
    let now = (samples::system_time_ms() - samples::NOW_MS) / 1000;
    write(
        &first.repository.store().await.unwrap(),
        now,
        Manifest::default(),
    )
    .await;
    first.repository.list().await.unwrap();
    let nas = state.path().join("nas");
    let second = open(Some(format!("file://{}", nas.display())));
    let why = second.repository.list().await.unwrap_err().to_string();
    assert!(why.contains("/nas does not exist. Mount its disk"), "{why}");
    assert!(!nas.exists());
    assert_eq!(
        second.warnings(),
        [format!("The scheduler cannot read the backups: {why}")]
    );
    std::fs::create_dir(&nas).unwrap();
    second.repository.list().await.unwrap();
    let old = &second.backup_list().await.unwrap().backups[0];
    assert_eq!(
        old.earlier_store.as_ref(),
        Some(&first.repository.config().url)
    );
    assert!(
        second.warnings()[0].starts_with("backup.store was changed. Older backups (1)")
    );
    // It is restored as any other.
    let (_, mut archive) = second.read(LATEST, 0).await.unwrap();
    assert!(archive.next().await.unwrap().is_ok());
    // Once there are backups, an empty directory is a mount point without its disk.
    write(
        &second.repository.store().await.unwrap(),
        now + 1,
        Manifest::default(),
    )
    .await;
    second.repository.list().await.unwrap();
    std::fs::rename(nas.join("etcd"), nas.join("away")).unwrap();
    assert!(second.repository.list().await.is_err());
}

/// A small archive of 32 MB of zeros. Its header says another length.
fn bomb(said: u64) -> Vec<u8> {
    let mut header = [0; 512];
    header[..16].copy_from_slice(b"etcd_snapshot.db");
    // tar: this bit means that the length is binary.
    header[124] = 0x80;
    header[128..136].copy_from_slice(&said.to_be_bytes());
    header[156] = b'0';
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(&header).unwrap();
    gzip.write_all(&vec![0; 32 << 20]).unwrap();
    gzip.finish().unwrap()
}

#[tokio::test]
async fn a_zip_bomb_does_not_fill_the_store() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = backups(state.path(), view);
    // Gives also how many pieces were read, and how many bytes were copied before the last one.
    let import = async |said: u64| {
        let seen = Arc::new(Mutex::new((0, 0)));
        let (this, noted) = (Arc::clone(&backups), Arc::clone(&seen));
        let archive = bomb(said);
        let pieces = archive.chunks(1000).map(|it| Ok(it.to_vec().into()));
        let pieces: Vec<_> = pieces.collect();
        let data = stream::iter(pieces).inspect(move |_| {
            let attempt = this.full.attempt().unwrap_or_default();
            let mut noted = noted.lock().unwrap();
            *noted = (noted.0 + 1, attempt.copied_bytes);
        });
        let upload = Upload {
            data: data.boxed(),
            length: None,
        };
        let why = backups
            .full
            .import(upload, "alice", false)
            .await
            .unwrap_err();
        let (read, copied) = *seen.lock().unwrap();
        (why, read, copied)
    };
    let (why, read, _) = import(1 << 60).await;
    assert!(matches!(why, BackupError::NoSpace { .. }), "{why}");
    assert!(read < 5, "{read}");
    let (why, read, copied) = import(1 << 10).await;
    assert!(matches!(why, BackupError::NotImported(_)), "{why}");
    assert!(copied <= 1 << 10 && read < 30, "{copied} {read}");
    assert_eq!(backups.backup_list().await.unwrap().backups, []);
}

/// The clock of a host was ahead, and was corrected.
#[tokio::test]
async fn a_backup_from_the_future_leads_nothing_astray() {
    const MINUTE: u64 = 60;
    let state = tempfile::tempdir().unwrap();
    let view = samples::unhealthy_view();
    let backups = backups(state.path(), view);
    backups.repository.set_schedule("60");
    let store = backups.repository.store().await.unwrap();
    let now = (samples::system_time_ms() - samples::NOW_MS) / 1000;
    let ten_years = now + 10 * 365 * 24 * 60 * MINUTE;
    let at = |revision: i64| Manifest {
        revision,
        cluster_id: "c1".to_owned(),
        ..Manifest::default()
    };
    write(&store, now - 20 * MINUTE, at(5)).await;
    write(&store, ten_years, at(6)).await;
    // As long as nothing else has its data, it is needed.
    backups.repository.list().await.unwrap();
    let ids = |manifests: &[Manifest]| -> Vec<i64> {
        manifests.iter().map(|it| it.revision).collect()
    };
    assert_eq!(
        backups
            .show(LATEST)
            .await
            .unwrap()
            .content
            .unwrap()
            .revision,
        6
    );
    let codes = |backups: &BackupService| troubles(backups).matches("ahead").count();

    assert_eq!(codes(&backups), 0);

    write(&store, now - 15 * MINUTE, at(7)).await;
    let all = backups.repository.manifests().await;
    assert_eq!(ids(&all), [5, 6, 7]);
    assert_eq!(backups.show(LATEST).await.unwrap().id, all[2].id);
    assert_eq!(
        backups.facts().newest_backup_at_ms(),
        Some(all[2].begun_at_ms)
    );

    assert_eq!(codes(&backups), 1);
    assert_eq!(
        backups.facts().catalog.newest_backup().unwrap().id,
        all[2].id
    );
    let warnings = backups.warnings().join("; ");
    let advice = format!("type `backup delete {}`", all[1].id);
    assert!(warnings.contains(&advice), "{warnings}");
    assert!(warnings.contains("was due 14 minutes ago"), "{warnings}");

    // The next backup is taken in time, with a true id, also if the clock was corrected only now.
    backups
        .env
        .update(|state| state.attempt.begun_at_ms = all[1].begun_at_ms);
    backups.schedule.take_if_due().await;
    let taken = backups.full.attempt().unwrap();
    assert_eq!(taken.by, "the schedule");
    assert!(
        taken.begun_at_ms.abs_diff(samples::system_time_ms()) < 10_000,
        "{taken:?}"
    );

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
    assert_eq!(ids(&store.list().await.unwrap()), [7, 6]);
    backups.delete(&all[1].id).await.unwrap();

    assert_eq!(codes(&backups), 0);
}

async fn put_backup(
    backups: &BackupService,
    cluster_id: &str,
    minutes_ago: u64,
) -> Manifest {
    let begun_at_ms = samples::system_time_ms() - minutes_ago * 60_000;
    let store = backups.repository.store().await.unwrap();
    let mut writing = store.begin(cluster_id, begun_at_ms, 4).unwrap();
    writing.put(b"data").await.unwrap();
    let manifest = Manifest {
        id: store::id(begun_at_ms),
        cluster_id: cluster_id.to_owned(),
        begun_at_ms,
        ..Manifest::default()
    };
    writing.finish(manifest).await.unwrap()
}

#[tokio::test]
async fn backups_of_another_installation_stay_until_they_are_taken_over() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    let old = put_backup(&backups, &backups.env.cluster_id(), 9).await;
    let own = put_backup(&backups, &backups.env.cluster_id(), 8).await;
    for minutes_ago in [2, 1] {
        put_backup(&backups, "aa", minutes_ago).await;
    }
    backups
        .repository
        .edit_config(|it| it.is_default_store = false);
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
    assert_eq!(backups.repository.manifests().await.len(), 3);
    assert_eq!(backups.host.events()[0], What::BackupDeleted { id: old.id });
    assert_eq!(backups.show(LATEST).await.unwrap().id, own.id);
    assert_eq!(backups.facts().newest_backup_at_ms(), Some(own.begun_at_ms));

    backups
        .repository
        .edit_config(|it| it.taken_over_clusters = vec!["aa".into()]);
    backups
        .retention
        .delete_expired(Trigger::Request, &Job::default())
        .await;
    assert_eq!(backups.repository.manifests().await.len(), 2);
}

#[tokio::test]
async fn taking_over_an_old_cluster_does_not_hide_newer_backups() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    put_backup(&backups, "aa", 9).await;
    let newest = put_backup(&backups, "bb", 1).await;
    backups.repository.edit_config(|settings| {
        (settings.is_default_store, settings.taken_over_clusters) =
            (false, vec!["aa".into()])
    });
    assert_eq!(backups.show(LATEST).await.unwrap().id, newest.id);
}

#[tokio::test]
async fn list_and_status_follow_the_store() {
    let state = tempfile::tempdir().unwrap();
    let backups = backups(state.path(), samples::healthy_view());
    let older = put_backup(&backups, "c1", 2).await;
    let newest = put_backup(&backups, "c1", 1).await;
    backups
        .repository
        .record_verification_result(newest.clone(), None)
        .await;
    std::fs::remove_file(backups.repository.store().await.unwrap().location(&newest))
        .unwrap();
    let listed = backups.backup_list().await.unwrap().backups.pop().unwrap();
    for backup in [listed, backups.show(&newest.id).await.unwrap()] {
        assert!(backup.verified.unwrap().error.unwrap().contains("missing"));
    }
    assert!(backups.warnings()[0].contains("missing"));
    assert_eq!(
        backups.facts().newest_backup_at_ms(),
        Some(older.begun_at_ms)
    );
    let latest = backups.show(LATEST).await.unwrap();
    assert_eq!(latest.id, older.id);
    assert!(latest.notes[0].starts_with(&newest.id), "{latest:?}");
    assert!(
        latest.skips_recoverable_data,
        "a restore must fail, and not take older data silently"
    );

    backups
        .repository
        .record_verification_result(newest.clone(), Some("damaged".into()))
        .await;
    assert_eq!(backups.show(LATEST).await.unwrap().id, older.id);
    backups.delete(&newest.id).await.unwrap();
    assert_eq!(backups.warnings(), [""; 0]);
}
