mod servers;

use std::collections::BTreeMap;

use object_store::throttle::{ThrottleConfig, ThrottledStore};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::doubt::Doubt;
use crate::encryption::tests::KEY;
use crate::manifest::FORMAT;
use crate::unpacking::Unpacker;

const NOW: u64 = 1_797_558_000_000;

fn manifest(id: &str) -> Manifest {
    Manifest {
        format: FORMAT,
        id: id.to_owned(),
        service: "team/etcd".into(),
        cluster_id: "c1".into(),
        pod: "etcd-1".into(),
        etcd_version: "3.6.17".into(),
        revision: 7,
        by: "test".into(),
        begun_at_ms: NOW,
        ended_at_ms: NOW,
        ..Manifest::default()
    }
}

async fn write(store: &Store, data: &[u8], at_ms: u64) -> Manifest {
    let mut writing = store.begin("c1", at_ms, data.len() as u64).unwrap();
    for piece in data.chunks(1 << 20) {
        writing.put(piece).await.unwrap();
    }
    writing.finish(manifest(&id(at_ms))).await.unwrap()
}

async fn read(store: &Store, manifest: &Manifest, from: u64) -> Vec<u8> {
    let pieces = store.read(manifest, from).await.unwrap();
    let pieces: Vec<Bytes> = pieces.try_collect().await.unwrap();
    pieces.concat()
}

#[tokio::test]
async fn a_backup_exists_when_it_is_whole() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}/backups", directory.path().display());
    let store = Store::open(&url, [], "/team/etcd").unwrap();
    assert_eq!(store.list().await.unwrap(), []);

    // Random data, so that the archive has several parts.
    let mut data = vec![0; 20 << 20];
    let mut state = 1_u64;
    for byte in &mut data {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        *byte = (state >> 56) as u8;
    }
    let mut half = store.begin("c1", NOW, data.len() as u64).unwrap();
    half.put(&data[..9 << 20]).await.unwrap();
    half.put(&data[9 << 20..18 << 20]).await.unwrap();
    assert_eq!(store.list().await.unwrap(), []);
    half.abort().await;

    let first = write(&store, &data, NOW).await;
    let second = write(&store, b"small", NOW + 1000).await;
    assert_eq!(store.list().await.unwrap(), [first.clone(), second.clone()]);
    let archive = read(&store, &first, 0).await;
    assert_eq!(std::fs::read(store.location(&first)).unwrap(), archive);
    assert_eq!(archive.len() as u64, first.archive_bytes);
    assert_eq!(hex::encode(Sha256::digest(&archive)), first.archive_sha256);
    assert_eq!(read(&store, &first, 1000).await, archive[1000..]);
    let mut unpacker = Unpacker::default();
    assert_eq!(unpacker.unpack(&archive).unwrap(), data);
    unpacker.finish().unwrap();

    store.delete(&first).await.unwrap();
    assert_eq!(store.list().await.unwrap(), std::slice::from_ref(&second));

    // One damaged manifest does not hide the others.
    let damaged = directory
        .path()
        .join("backups/team__etcd/c1/20270101-000000");
    std::fs::create_dir(&damaged).unwrap();
    std::fs::write(damaged.join(MANIFEST), "").unwrap();
    assert_eq!(store.list().await.unwrap(), std::slice::from_ref(&second));
    assert_eq!(store.reload_manifest(&second).await.unwrap(), Some(second));
    assert_eq!(store.reload_manifest(&first).await.unwrap(), None);
}

#[tokio::test]
async fn an_encrypted_archive_needs_its_key() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let setting = ("AGE_SECRET_KEY".to_owned(), KEY.to_owned());
    let store = Store::open(&url, [setting], "etcd").unwrap();
    let data = vec![7; 200_000];
    let written = write(&store, &data, NOW).await;
    assert_eq!(store.list().await.unwrap(), std::slice::from_ref(&written));
    let stored = std::fs::read(store.location(&written)).unwrap();
    assert!(stored.starts_with(b"age-encryption.org/v1"));
    let archive = read(&store, &written, 0).await;
    assert_eq!(
        hex::encode(Sha256::digest(&archive)),
        written.archive_sha256
    );
    assert_eq!(read(&store, &written, 100).await, archive[100..]);
    assert_eq!(Unpacker::default().unpack(&archive).unwrap(), data);
    let without = Store::open(&url, [], "etcd").unwrap();
    let refused = without.read(&written, 0).await.err().unwrap().to_string();
    assert!(refused.contains("AGE_SECRET_KEY is not set"), "{refused}");
    store.delete(&written).await.unwrap();
    assert!(!std::path::Path::new(&store.location(&written)).exists());
}

#[tokio::test]
async fn what_was_broken_off_is_deleted_after_a_day() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let store = Store::open(&url, [], "etcd").unwrap();
    let whole = write(&store, b"whole", NOW).await;
    let half = directory.path().join("etcd/c1/20260101-000000");
    std::fs::create_dir_all(&half).unwrap();
    std::fs::write(half.join(ARCHIVE), "half").unwrap();
    std::fs::write(half.join(format!("{ARCHIVE}#1")), "half").unwrap();
    std::fs::write(half.join(format!("{ARCHIVE}.0a1b.partial")), "half").unwrap();
    // Somebody copies a backup into the store. Its files are old, and the manifest comes last.
    let copied = directory.path().join("etcd/c1/20260102-000000");
    std::fs::create_dir_all(&copied).unwrap();
    std::fs::write(copied.join(ARCHIVE), "whole").unwrap();
    let now = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap();
    let mut seen = BTreeMap::new();
    let mut delete = async |hours: u64| {
        let halves = store.list_with_problems().await.unwrap().unfinished_uploads;
        let now = now + hours * 3_600_000;
        store
            .delete_unfinished_uploads(&halves, now, &mut seen)
            .await
            .len()
    };
    assert_eq!(delete(0).await, 0);
    let text = serde_json::to_vec(&manifest("20260102-000000")).unwrap();
    std::fs::write(copied.join(MANIFEST), text).unwrap();
    assert_eq!(delete(25).await, 2);
    // An archive with its final name may be intact.
    assert!(copied.join(ARCHIVE).exists() && half.join(ARCHIVE).exists());
    assert_eq!(std::fs::read_dir(&half).unwrap().count(), 1);
    assert_eq!(store.list().await.unwrap().len(), 2);
    assert!(store.list().await.unwrap().contains(&whole));
}

#[tokio::test]
async fn a_backup_without_a_usable_manifest_is_listed_until_it_is_repaired_or_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(
        &format!("file://{}", directory.path().display()),
        [],
        "etcd",
    )
    .unwrap();
    let written = write(&store, b"whole", NOW).await;
    let archive = PathBuf::from(store.location(&written));
    let file = archive.with_file_name(MANIFEST);
    let text = std::fs::read(&file).unwrap();
    let listed = async || store.list_with_problems().await.unwrap().manifests;

    std::fs::write(&file, &text[..20]).unwrap();
    let damaged = listed().await.remove(0);
    assert_eq!(
        (&damaged.id, damaged.begun_at_ms / 1000),
        (&written.id, NOW / 1000)
    );
    let expected = format!(
        "its manifest is damaged; `restore FILE` can use its archive, {}",
        archive.display()
    );
    assert_eq!(damaged.verification_error(), Some(&*expected));
    store.update(&damaged).await.unwrap();
    assert_eq!(std::fs::read(&file).unwrap(), text[..20]);
    std::fs::write(&file, text).unwrap();
    assert_eq!(listed().await, [written]);

    std::fs::remove_file(&file).unwrap();
    let missing = listed().await.remove(0);
    assert!(missing.verification_error().unwrap().contains("is missing"));
    store.delete(&missing).await.unwrap();
    assert!(listed().await.is_empty() && !archive.exists());
}

/// A stand-in for S3 with one manifest in Glacier. The answers follow the reference of ListObjectsV2 and GetObject.
#[tokio::test]
async fn a_manifest_in_an_archive_storage_class_fails_no_listing() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    const LIST: &str = "<ListBucketResult><Contents><Key>etcd/c1/20260101-000000/manifest.json</Key><Size>9</Size>\
        <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    const ERROR: &str = "<Error><Code>InvalidObjectState</Code><Message>Not valid for the storage class</Message></Error>";
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for (status, body) in [(200, LIST), (403, ERROR)] {
            let (mut client, _) = listener.accept().await.unwrap();
            assert!(client.read(&mut [0; 8192]).await.unwrap() > 0);
            let answer = format!(
                "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            client.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let settings = [
        ("AWS_ENDPOINT", &*endpoint),
        ("AWS_ACCESS_KEY_ID", "test-id"),
        ("AWS_SECRET_ACCESS_KEY", "test-secret"),
    ];
    let store = Store::open(
        "s3://bucket",
        settings.map(|(name, value)| (name.to_owned(), value.to_owned())),
        "etcd",
    )
    .unwrap();
    let listed = store.list_with_problems().await.unwrap().manifests;
    assert!(
        listed[0]
            .verification_error()
            .unwrap()
            .contains("archive storage class"),
        "{listed:?}"
    );
}

/// As a bucket with locked objects.
#[tokio::test]
async fn what_cannot_be_deleted_can_still_be_restored() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let store = Store::open(&url, [], "etcd").unwrap();
    let written = write(&store, b"data", NOW).await;
    // Only files can be deleted. The manifest is one.
    let archive = PathBuf::from(store.location(&written));
    std::fs::remove_file(&archive).unwrap();
    std::fs::create_dir(&archive).unwrap();
    assert!(store.delete(&written).await.is_err());
    let mut listed = store.list().await.unwrap();
    let fault = listed[0]
        .verified
        .take()
        .and_then(|verified| verified.error);
    assert_eq!(
        fault.as_deref(),
        Some("its archive is missing from the store")
    );
    assert!(std::mem::take(&mut listed[0].is_archive_incomplete));
    assert_eq!(listed, std::slice::from_ref(&written));
    std::fs::remove_dir(&archive).unwrap();
    store.delete(&written).await.unwrap();
    assert_eq!(store.list().await.unwrap(), []);
}

#[tokio::test]
async fn backups_of_an_earlier_store_stay_visible() {
    let directory = tempfile::tempdir().unwrap();
    let open = |name: &str| {
        let folder = directory.path().join(name);
        std::fs::create_dir_all(&folder).unwrap();
        Store::open(&format!("file://{}", folder.display()), [], "etcd").unwrap()
    };
    let old = write(&open("old"), b"old", NOW).await;
    let store = open("new").beside("old", Ok(open("old")));
    let new = write(&store, b"new", NOW + 1000).await;
    let listed = store.list().await.unwrap();
    assert_eq!(listed[1], new);
    assert_eq!(listed[0].id, old.id);
    assert!(store.location(&listed[0]).contains("/old/"));
    let found = &store.reload_manifest(&listed[0]).await.unwrap().unwrap();
    let data = Unpacker::default().unpack(&read(&store, found, 0).await);
    assert_eq!(data.unwrap(), b"old");
    // An interrupted copy to the present store does not hide it.
    let copy = store.location(found).replace("/old/", "/new/");
    std::fs::create_dir_all(std::path::Path::new(&copy).parent().unwrap()).unwrap();
    std::fs::copy(store.location(found), &copy).unwrap();
    assert_eq!(store.list().await.unwrap(), listed);
    std::fs::remove_file(copy).unwrap();
    store.delete(found).await.unwrap();
    assert_eq!(store.list().await.unwrap(), [new]);
}

#[tokio::test]
async fn a_doubt_ends_with_the_better_backup() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let store = Store::open(&url, [], "etcd").unwrap();
    let better = write(&store, b"much", NOW).await;
    let doubt = Doubt {
        better: better.id.clone(),
        why: "it has less".into(),
        begins_anew: false,
    };
    let writing = store.begin("c1", NOW + 1000, 0).unwrap();
    let worse = Manifest {
        doubt: Some(doubt),
        ..manifest(&id(NOW + 1000))
    };
    let worse = writing.finish(worse).await.unwrap();
    assert_eq!(store.list().await.unwrap()[1], worse);
    store.delete(&better).await.unwrap();
    assert_eq!(store.list().await.unwrap()[0].doubt, None);
}

/// A disk that is not mounted is no empty store.
#[tokio::test]
async fn a_directory_must_be_there() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}/nas", directory.path().display());
    let store = Store::open(&url, [], "etcd").unwrap();
    let said = async |has_backups: bool| {
        let found = store
            .look_for_directory(has_backups, STORE_RESPONSE_TIMEOUT)
            .await;
        found.err().map(|why| why.to_string()).unwrap_or_default()
    };
    assert!(
        said(false)
            .await
            .contains("/nas does not exist. Mount its disk")
    );
    std::fs::create_dir(directory.path().join("nas")).unwrap();
    assert_eq!(said(false).await, "");
    assert!(said(true).await.contains("/nas/etcd does not exist"));
}

/// The schedule deletes old backups while somebody lists them.
#[tokio::test]
async fn a_manifest_may_go_while_it_is_read() {
    let directory = tempfile::tempdir().unwrap();
    let program = directory.path().join("rclone");
    // It finds the file, and then has nothing to read.
    let script = r#"#!/bin/sh
        file='"Size": 2, "ModTime": "2026-12-20T00:00:00Z"'
        case "$1 $2" in
            lsjson*) echo "[{\"Path\": \"c1/1/manifest.json\", $file}]" ;;
            *) exit 3 ;;
        esac"#;
    etcd_launch::write_executable(&program, script).unwrap();
    let setting = ("RCLONE".to_owned(), program.display().to_string());
    let store = Store::open("rclone://nas:", [setting], "etcd").unwrap();
    assert_eq!(store.list().await.unwrap(), []);
}

/// What a server on this machine answers.
#[tokio::test]
async fn a_store_that_fails_is_named_with_its_setting() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let body = "<Error><Code>AccessDenied</Code><Message>No, hunter22.</Message></Error>";
    let answer = format!(
        "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    let serving = tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut asked = [0; 4096];
            let _ = client.read(&mut asked).await;
            let _ = client.write_all(answer.as_bytes()).await;
        }
    });
    let said = async |scheme: &str| {
        let settings = [
            ("AWS_ENDPOINT", format!("{scheme}://{address}")),
            ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "hunter22".to_owned()),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), value));
        let store = Store::open("s3://bucket/etcd", settings, "etcd").unwrap();
        store.list().await.unwrap_err().to_string()
    };
    let server = format!("AWS_ENDPOINT=http://{address}");
    let denied = format!("{server} answers: No, *** (AccessDenied)");
    assert_eq!(said("http").await, denied);
    let tls = said("https").await;
    assert!(tls.starts_with("the server does not speak TLS"), "{tls}");
    serving.abort();
    let _ = serving.await;
    let gone = said("http").await;
    assert!(
        gone.starts_with(&format!("no server answers at {server}")),
        "{gone}"
    );
}

#[test]
fn urls() {
    let check = |url: &str, expected: &str| {
        let opened = Store::open(url, [], "etcd");
        let told = opened.map_or_else(|why| why.to_string(), |_| "ok".to_owned());
        assert!(told.contains(expected), "{url}: {told}");
    };
    check("file:///var/backups", "ok");
    check("s3://bucket/folder", "credentials are missing");
    check("ftp://host/x", "Unable to recognise URL");
    check("https://user:secret@host/x", "must not contain a password");
    check("backups", "relative URL");
    check("rclone://nas:x", "ok");
    check("rclone://:webdav,pass=secret:x", "must name a remote");
    check("rclone://nas/etcd", "for example rclone://nas:etcd.");
    check("rclone://./nas:etcd", "must name a remote");
}

#[test]
fn ids_are_times() {
    assert_eq!(id(NOW), "20261218-014000");
}

/// All of it takes much longer than the store may be silent.
#[tokio::test]
async fn ten_thousand_backups_in_a_slow_store() {
    const COUNT: u64 = 10_000;
    const SILENT_FOR: Duration = Duration::from_millis(500);
    let all = object_store::memory::InMemory::new();
    let url = "memory:///";
    let opened = Store::open("file:///", [], "etcd").unwrap();
    let folder = |number: u64| opened.folder("c1", &id(NOW + number * 1000));
    for number in 0..COUNT {
        let manifest = manifest(&id(NOW + number * 1000));
        let folder = folder(number);
        put_manifest(&all, &folder, &manifest).await.unwrap();
    }
    let slow = ThrottleConfig {
        wait_get_per_call: Duration::from_millis(1),
        wait_list_per_call: SILENT_FOR / 2,
        ..ThrottleConfig::default()
    };
    let slow = Arc::new(ThrottledStore::new(all, slow));
    let store = |known: &Arc<ManifestCache>| Store {
        store: Arc::clone(&slow) as Arc<dyn ObjectStore>,
        place: Arc::new(Place::new(url, &Vec::new())),
        ..opened.clone().knowing(known)
    };
    let known = Arc::new(ManifestCache::default());
    let read = async |known: &Arc<ManifestCache>| {
        let before = known.progress_count();
        store(known).refresh_cache(SILENT_FOR).await.unwrap();
        assert_eq!(store(known).cached_manifests(&[]).len() as u64, COUNT);
        known.progress_count() - before - COUNT
    };
    let started = std::time::Instant::now();
    assert_eq!(read(&known).await, COUNT);
    assert!(started.elapsed() > 2 * SILENT_FOR);
    let text = known.to_json_if_changed().unwrap();
    assert_eq!(known.to_json_if_changed(), None);
    // One is new. Another process goes on with what this one has read.
    let known = Arc::new(ManifestCache::from_json(&text));
    let verified = Manifest {
        revision: 8,
        ..manifest(&id(NOW))
    };
    let first = folder(0);
    put_manifest(&*slow, &first, &verified).await.unwrap();
    assert_eq!(read(&known).await, 1);
    assert_eq!(store(&known).cached_manifests(&[])[0].revision, 8);

    let silent = ThrottleConfig {
        wait_list_per_call: 2 * SILENT_FOR,
        ..ThrottleConfig::default()
    };
    slow.config_mut(|config| *config = silent);
    let why = store(&known).refresh_cache(SILENT_FOR).await.err().unwrap();
    let why = why.to_string();
    assert_eq!(why, format!("{url} did not answer within {SILENT_FOR:?}"));
}

#[tokio::test]
async fn reading_many_segments_starts_two_rclone_processes_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let stand_in = directory.path().join("rclone");
    let script =
        "#!/bin/sh\necho 1 >>\"$0.log\"; sleep 0.1; echo -1 >>\"$0.log\"; exit 3\n";
    etcd_launch::write_executable(&stand_in, script).unwrap();
    let settings = [("RCLONE".to_owned(), stand_in.display().to_string())];
    let store = Store::open("rclone://nas:backups", settings, "etcd").unwrap();
    store
        .read_segments("c1", vec![Segment::default(); 8])
        .count()
        .await;
    let log = std::fs::read_to_string(stand_in.with_extension("log")).unwrap();
    assert_eq!(log.lines().count(), 16);
    let mut running = 0;
    for change in log.lines() {
        running += change.parse::<i32>().unwrap();
        assert!(running <= 2, "{log}");
    }
}

#[tokio::test]
async fn no_reader_gets_all_of_another_archive() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(
        &format!("file://{}", directory.path().display()),
        [],
        "etcd",
    )
    .unwrap();
    let own = write(&store, b"monday", NOW).await;
    for other in [&b"friday"[..], b"", b"wednesday, or any later day"] {
        let other = write(&store, other, NOW + 1000).await;
        std::fs::copy(store.location(&other), store.location(&own)).unwrap();
        store.delete(&other).await.unwrap();
        for from in [0, 10] {
            let first = store.read(&own, from).await.unwrap().try_next().await;
            assert!(matches!(first, Err(StoreError::Damaged(_))), "{first:?}");
        }
    }
}

#[tokio::test]
async fn a_damaged_header_is_no_wrong_key() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let store = Store::open(
        &url,
        [("AGE_SECRET_KEY".to_owned(), KEY.to_owned())],
        "etcd",
    )
    .unwrap();
    let written = write(&store, b"data", NOW).await;
    let with_other_key = Store::open(&url, [encryption::generate_key()], "etcd").unwrap();
    assert!(matches!(
        with_other_key.read(&written, 0).await,
        Err(StoreError::Key(_))
    ));

    let mut stored = std::fs::read(store.location(&written)).unwrap();
    // In the recipient's stanza.
    stored[40] = if stored[40] == b'A' { b'B' } else { b'A' };
    std::fs::write(store.location(&written), stored).unwrap();
    assert!(matches!(
        store.read(&written, 0).await,
        Err(StoreError::Damaged(_))
    ));
}

#[tokio::test]
async fn saved_users_are_encrypted_like_backups() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let setting = ("AGE_SECRET_KEY".to_owned(), KEY.to_owned());
    let store = Store::open(&url, [setting], "etcd").unwrap();
    store.put_users(NOW, b"password hashes").await.unwrap();
    let file = directory
        .path()
        .join(format!("etcd@state/users.{NOW}.gz.age"));
    assert!(
        std::fs::read(&file)
            .unwrap()
            .starts_with(b"age-encryption.org/")
    );
    assert_eq!(store.read_users(NOW).await.unwrap(), b"password hashes");
    assert_eq!(store.state_copies().await.unwrap(), []);
    store.delete_users(NOW).await.unwrap();
    assert!(!file.exists());
}
