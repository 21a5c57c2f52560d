use std::fs;
use std::io::{Read, Seek, Write};
use std::time::Duration;

use etcd_admin::pages::Pages;
use etcd_admin::pages::sample::{PAGE, database, write_buckets};
use etcd_backup::catalog::BackupKind;
use etcd_launch::EtcdVersion;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::*;
use crate::BackupService;
use crate::ClusterView;
use crate::tests::samples;

/// The other backup may be a scheduled one, for example.
#[tokio::test]
async fn a_restore_waits_for_the_end_of_another_backup() {
    let state = tempfile::tempdir().unwrap();
    let view = samples::healthy_view();
    let backups = samples::backups(state.path(), view);
    let running = backups
        .full
        .reserve("the schedule", &Job::default())
        .unwrap()
        .backup;
    let mut next = std::pin::pin!(
        backups
            .full
            .start_when_idle(|| backups.full.reserve("a restore", &Job::default()))
    );
    let early = timeout(Duration::from_millis(50), &mut next).await;
    assert!(early.is_err(), "{early:?}");
    backups.full.clear_attempt(&running.id);
    assert_eq!(next.await.unwrap().backup.by, "a restore");
}

/// The restore is refused during its check, before any member is stopped or asked to do anything.
#[tokio::test]
async fn damaged_and_strange_archives_are_refused() {
    let state = tempfile::tempdir().unwrap();
    let mut view = samples::healthy_view();
    view.etcd.version = EtcdVersion::parse("3.6.1");
    let backups = samples::backups(state.path(), view);
    let mut snapshot = vec![7; 5000 * 512];
    snapshot.extend(Sha256::digest(&snapshot));
    let length = Some(snapshot.len() as u64);
    let data = stream::iter([Ok(snapshot.into())]).boxed();
    let imported = backups
        .full
        .import(Upload { data, length }, "alice", false)
        .await;
    let id = imported.unwrap().id;
    let store = backups.repository.store().await.unwrap();
    let manifest = backups
        .snapshots
        .find_or_build(&id, &Job::default())
        .await
        .unwrap();
    let file = store.location(&manifest);
    let archive = fs::read(&file).unwrap();
    let check = async |archive: &[u8], expected: &str| {
        fs::write(&file, archive).unwrap();
        let refused = backups.prepare_restore(&id, false, false, &|_| {}).await;
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(expected), "{refused}");
    };
    check(&archive[..archive.len() - 20], "incomplete").await;
    let mut flipped = archive.clone();
    flipped[archive.len() / 2] ^= 1;
    check(&flipped, "cannot be restored").await;
    let packed = |name: &str, length: usize| {
        let mut header = vec![0; 512];
        header[..name.len()].copy_from_slice(name.as_bytes());
        header[124..136].copy_from_slice(format!("{length:011o}\0").as_bytes());
        header[156] = b'0';
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        gzip.write_all(&header).unwrap();
        gzip.write_all(&vec![0; length]).unwrap();
        gzip.finish().unwrap()
    };
    let escaping_archive = packed("../etcd_snapshot.db", 9);
    check(&escaping_archive, "checksum").await;
    let mut unpacker = etcd_backup::unpacking::Unpacker::for_agents();
    let unpacked = unpacker
        .unpack(&escaping_archive)
        .and_then(|_| unpacker.finish());
    assert!(unpacked.unwrap_err().to_string().contains("begins with"));
    // A small archive that decompresses to 100 MB.
    check(&packed("etcd_snapshot.db", 100 << 20), "checksum").await;
    let newer = Manifest {
        etcd_version: "99.0.0".into(),
        ..manifest.clone()
    };
    store.update(&newer).await.unwrap();
    check(&archive, "it is from etcd 99.0").await;
}

/// The snapshot's checksum is correct, because the pages were already damaged on the member that
/// sent it.
#[tokio::test]
async fn damaged_pages_stop_no_serving_cluster() {
    let mut snapshot = database(9, 0, false);
    snapshot[4 * PAGE..5 * PAGE].fill(0);
    snapshot.extend(Sha256::digest(&snapshot));
    let upload = || Upload {
        data: stream::iter([Ok(snapshot.clone().into())]).boxed(),
        length: Some(snapshot.len() as u64),
    };
    // Damaged pages also make the leased keys unreadable, so skip the check of released keys.
    let with_leased = RestoreChoices {
        users: None,
        has_chosen_leases: true,
    };
    let serving = samples::healthy_view();
    for (view, is_refused) in [(serving, true), (view_without_data(), false)] {
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), view);
        let uploaded = backups.restore.check_upload(upload(), with_leased).await;
        let id = backups
            .full
            .import(upload(), "alice", false)
            .await
            .unwrap()
            .id;
        let stored = backups.restore.check_stored(&id, with_leased).await;
        let refusals = [
            uploaded.err().map(|why| why.to_string()),
            stored.err().map(|why| why.to_string()),
        ];
        for refusal in refusals {
            assert_eq!(refusal.is_some(), is_refused, "{refusal:?}");
            assert!(refusal.is_none_or(|why| why.contains("page 4 of its database")));
        }

        let manifest = backups
            .snapshots
            .find_or_build(&id, &Job::default())
            .await
            .unwrap();
        let failure = Some("etcdutl has panicked".to_owned());
        backups
            .repository
            .record_verification_result(manifest.clone(), failure)
            .await;
        let after_failure = backups.restore.check_stored(&id, with_leased).await;
        assert_eq!(after_failure.is_err(), is_refused, "{after_failure:?}");
        backups
            .repository
            .record_verification_result(manifest, None)
            .await;
        backups
            .restore
            .check_stored(&id, with_leased)
            .await
            .unwrap();
    }
}

/// Such data is refused before any member is stopped, and each error message names the option to
/// change.
#[test]
fn data_that_the_service_cannot_use() {
    let contents = |data: Vec<u8>| {
        let mut pages = Pages::default();
        pages.feed(&data);
        pages.finish().unwrap()
    };
    let pages_of_mb = |mb: usize| (mb << 20) / PAGE;
    let (small, large) = (pages_of_mb(10), pages_of_mb(200));
    let with_quota = |mb: u64| EtcdSettings {
        quota_bytes: mb << 20,
        ..EtcdSettings::default()
    };
    let check = |data: Vec<u8>, etcd: &EtcdSettings, expected: &[&str]| {
        let error = validate_contents(&contents(data), etcd)
            .err()
            .unwrap_or_default();
        assert_eq!(error.is_empty(), expected.is_empty(), "{error}");
        assert!(expected.iter().all(|it| error.contains(it)), "{error}");
    };
    let quota_hints = ["200 MB", "100 MB", "Set etcd.quota to more than 200"];
    check(database(large, 0, false), &with_quota(100), &quota_hints);
    check(database(large, 0, false), &with_quota(201), &[]);
    // Free pages do not count against the quota, because a defragmentation removes them.
    check(database(small, large - small, false), &with_quota(100), &[]);

    let mut secure = with_quota(100);
    let users = ["etcd.auth_enabled", "etcd.client_cert_auth"];
    check(database(small, 0, true), &secure, &users);
    secure.has_certificates = true;
    check(database(small, 0, true), &secure, &users);
    secure.requires_client_certificates = true;
    check(database(small, 0, true), &secure, &[]);
    // A backup without authentication is accepted, because the planner enables authentication after
    // the restore.
    secure.is_auth_configured = true;
    check(database(small, 0, false), &secure, &[]);
}

#[tokio::test]
async fn binaries_that_cannot_restore_are_refused() {
    let state = tempfile::tempdir().unwrap();
    let mut view = view_without_data();
    view.etcd.restore_obstacle = Some("etcdutl is missing");
    let backups = samples::backups(state.path(), view);
    let id = write_good_backups(&backups, 1).await.remove(0).id;
    let refusal = backups
        .check_restore(&id, RestoreChoices::default())
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("etcdutl is missing"), "{refusal}");
}

/// Returns the view of a cluster whose members have lost all data, so that a restore neither waits
/// for members nor takes a safety backup.
fn view_without_data() -> ClusterView {
    let mut view = samples::unhealthy_view();
    view.members.databases.clear();
    (view.members.used_bytes, view.members.file_bytes) = (0, 0);
    view
}

/// Writes `count` intact backups, and returns their manifests from oldest to newest.
async fn write_good_backups(backups: &Arc<BackupService>, count: u64) -> Vec<Manifest> {
    let store = backups.repository.store().await.unwrap();
    let mut snapshot = database(9, 0, false);
    snapshot.extend(Sha256::digest(&snapshot));
    for second in 0..count {
        let begun_at_ms = samples::NOW_MS + second * 1000;
        let length = snapshot.len() as u64;
        let mut writing = store.begin("c1", begun_at_ms, length).unwrap();
        writing.put(&snapshot).await.unwrap();
        let manifest = Manifest {
            id: etcd_backup::store::id(begun_at_ms),
            cluster_id: "c1".to_owned(),
            begun_at_ms,
            ..Manifest::default()
        };
        writing.finish(manifest).await.unwrap();
    }
    backups.repository.manifests().await
}

/// Checks, with or without encryption, that a restore marks each damaged backup. Only `latest`
/// falls back to an older backup; an explicit ID is refused.
async fn check_fallback_from_damaged_backups(credentials: &str) {
    let state = tempfile::tempdir().unwrap();
    let backups = samples::backups(state.path(), view_without_data());
    if !credentials.is_empty() {
        let file = state.path().join("credentials");
        fs::write(&file, credentials).unwrap();
        backups.repository.edit_config(|settings| {
            settings.credentials = Some(file.display().to_string())
        });
    }
    let manifests = write_good_backups(&backups, 4).await;
    let store = backups.repository.store().await.unwrap();
    let file = |damaged: &Manifest| store.location(damaged);
    fs::remove_file(file(&manifests[1])).unwrap();
    for damaged in &manifests[2..] {
        let archive = fs::read(file(damaged)).unwrap();
        fs::write(file(damaged), &archive[..archive.len() / 2]).unwrap();
    }
    let refused = backups
        .prepare_restore(&manifests[3].id, false, false, &|_| {})
        .await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains(&manifests[3].id), "{refused}");
    // The two preceding backups are damaged too. The error names the newest intact backup, so that
    // the operator need not try them one by one.
    let next = format!("To restore it, type `restore {}`", manifests[0].id);
    assert!(refused.ends_with(&next), "{refused}");
    let begins = What::RestoreBegins {
        id: manifests[0].id.clone(),
    };
    let is_announced = || backups.host.events().contains(&begins);
    assert!(!is_announced());
    let source = backups
        .prepare_restore(LATEST, false, false, &|_| {})
        .await
        .unwrap();
    assert_eq!(source.id, manifests[0].id);
    assert!(is_announced());
    // A warning shows the damage to operators.
    let warnings = backups.warnings().join("; ");
    assert!(warnings.contains("cannot be restored"), "{warnings}");
    let marked = backups.repository.manifests().await;
    let marked = marked
        .iter()
        .map(|backup| backup.verification_error().is_some());
    assert_eq!(marked.collect::<Vec<_>>(), [false, true, true, true]);
    // A verification task sees only that its download breaks off, so the scheduler has to check the
    // archive itself.
    assert!(
        !backups
            .repository
            .is_damaged(&manifests[0], &Job::default())
            .await
    );
    assert!(
        backups
            .repository
            .is_damaged(&manifests[3], &Job::default())
            .await
    );
}

#[tokio::test]
async fn a_damaged_archive_gives_way_to_the_one_before() {
    check_fallback_from_damaged_backups("").await;
}

#[tokio::test]
async fn an_encrypted_one_does_so_too() {
    let key =
        "AGE-SECRET-KEY-1JGDHT7UJTS2FCH5FZUDPS43G4PNN8TMDFX9SK6Z42R2CNVQK8ZRS28NPC0";
    check_fallback_from_damaged_backups(&format!("AGE_SECRET_KEY={key}")).await;
}

/// If the safety backup cannot be written, the old data stays on the members' volumes. That is
/// impossible with `--delete-old-data`.
#[tokio::test]
async fn a_store_that_takes_no_writes_prevents_only_a_restore_that_deletes_old_data() {
    let state = tempfile::tempdir().unwrap();
    let backups = samples::backups(state.path(), view_without_data());
    let all = write_good_backups(&backups, 1).await;
    backups
        .prepare_restore(&all[0].id, true, false, &|_| {})
        .await
        .unwrap();
    let store = backups.repository.store().await.unwrap();
    // A directory in the way makes the store's write test fail, even for root.
    fs::create_dir_all(store.directory().unwrap().join("write-test/in-the-way")).unwrap();
    backups
        .prepare_restore(&all[0].id, false, false, &|_| {})
        .await
        .unwrap();
    let refused = backups
        .prepare_restore(&all[0].id, true, false, &|_| {})
        .await;
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.ends_with("restore without --delete-old-data"),
        "{refused}"
    );
}

/// Only a serving cluster has current users to protect. It needs the operator's choice even if the
/// scheduler cannot read those users.
#[tokio::test]
async fn unreadable_users_need_a_choice_unless_the_quorum_is_lost() {
    for (is_serving, choice, is_accepted) in [
        (false, None, true),
        (false, Some(UserChoice::Current), false),
        (true, None, false),
        (true, Some(UserChoice::Backup), true),
    ] {
        let mut view = view_without_data();
        view.etcd.may_have_authentication = true;
        view.members.is_any_serving = is_serving;
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), view);
        let id = write_good_backups(&backups, 1).await.remove(0).id;
        let request = backup_id::with_user_choice(&id, choice);
        let choices = RestoreChoices {
            users: choice,
            ..RestoreChoices::default()
        };
        let dry_run = backups.restore.check_stored(&id, choices).await.map(drop);
        let real_run = backups
            .prepare_restore(&request, false, false, &|_| {})
            .await
            .map(drop);
        for result in [dry_run, real_run] {
            match result {
                Ok(()) => assert!(is_accepted, "{is_serving} {choice:?}"),
                Err(BackupError::UsersUnknown(..)) => {
                    assert!(!is_accepted, "{is_serving} {choice:?}")
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// The members in the sample view do not exist, so their leases cannot be read.
#[tokio::test]
async fn unreadable_leases_need_a_choice_unless_the_quorum_is_lost() {
    let mut file = tempfile::tempfile().unwrap();
    // The lease's protobuf record contains only the ID 7.
    let lease = (7_i64.to_be_bytes().to_vec(), vec![8, 7]);
    let buckets = [("lease".to_owned(), [lease].into())].into();
    write_buckets(file.try_clone().unwrap(), &buckets, PAGE).unwrap();
    let mut snapshot = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut snapshot).unwrap();
    snapshot.extend(Sha256::digest(&snapshot));
    let upload = || Upload {
        data: stream::iter([Ok(snapshot.clone().into())]).boxed(),
        length: Some(snapshot.len() as u64),
    };
    for (is_serving, has_chosen_leases, is_accepted) in [
        (true, false, false),
        (true, true, true),
        (false, false, true),
    ] {
        let mut view = view_without_data();
        view.members.is_any_serving = is_serving;
        let state = tempfile::tempdir().unwrap();
        let backups = samples::backups(state.path(), view);
        let id = backups
            .full
            .import(upload(), "alice", false)
            .await
            .unwrap()
            .id;
        let suffix = if has_chosen_leases {
            backup_id::WITH_LEASED_SUFFIX
        } else {
            ""
        };
        let request = format!("{id}{suffix}");
        let choices = RestoreChoices {
            users: None,
            has_chosen_leases,
        };
        let (upload_check, dry_run, real_run) = tokio::join!(
            backups.restore.check_upload(upload(), choices),
            backups.restore.check_stored(&id, choices),
            backups.prepare_restore(&request, false, false, &|_| {}),
        );
        for refusal in [
            upload_check.err().map(|why| why.to_string()),
            dry_run.err().map(|why| why.to_string()),
            real_run.err().map(|why| why.to_string()),
        ] {
            assert_eq!(refusal.is_none(), is_accepted, "{is_serving}: {refusal:?}");
            assert!(refusal.is_none_or(|why| why.contains("--with-leased")));
        }
    }
}

#[test]
fn only_the_safety_backup_of_a_full_restore_is_an_undo() {
    for (kind, by, expected) in [
        (BackupKind::Safety, "the restore of 20261218-014000", true),
        (
            BackupKind::Safety,
            "the restore of a prefix of 20261218-014000",
            false,
        ),
        (BackupKind::Safety, "the retained volume on host", false),
        (BackupKind::Regular, "the restore of 20261218-014000", false),
    ] {
        let manifest = Manifest {
            kind: Some(kind),
            by: by.to_owned(),
            ..Manifest::default()
        };
        assert_eq!(
            BackupKind::holds_replaced_cluster_data(&manifest),
            expected,
            "{by}"
        );
    }
}
