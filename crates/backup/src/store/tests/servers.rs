//! Tests of the behaviour that differs between kinds of stores, and between versions of `rclone`.

use std::fs;

use tempfile::TempDir;

use super::*;

/// A shell script that imitates `rclone` on a local disk. Like rclone 1.60, it has no special exit
/// code for a missing file. Like rclone 1.68, it logs a failed upload only as a notice.
const FAKE_RCLONE_SCRIPT: &str = r#"#!/bin/sh
for last; do :; done
root=$(dirname "$0")
path=$root/${last#nas:}
case $1 in
rcat)
    if [ -e "$root/full" ]; then
        case "$*" in *--quiet*) ;; *) echo 'NOTICE: Failed to rcat: 507 Insufficient Storage' >&2 ;; esac
        exit 1
    fi
    mkdir -p "${path%/*}" && exec cat >"$path" ;;
cat) exec cat "$path" ;;
deletefile) exec rm "$path" ;;
rmdir) exec rmdir "$path" ;;
lsf) exec find "$path" -mindepth 1 -maxdepth 2 -type d -printf '%P/\n' ;;
lsjson)
    [ -d "$path" ] || exit 3
    exec find "$path" -type f -printf '{"Path": "%P", "Size": %s, "ModTime": "2026-12-20T00:00:00Z"}\n' ;;
esac"#;

fn disk_store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    (directory, Store::open(&url, [], "etcd").unwrap())
}

fn rclone_store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let binary = directory.path().join("rclone");
    etcd_launch::write_executable(&binary, FAKE_RCLONE_SCRIPT).unwrap();
    let setting = ("RCLONE".to_owned(), binary.display().to_string());
    (
        directory,
        Store::open("rclone://nas:", [setting], "etcd").unwrap(),
    )
}

fn backup_folder_names(directory: &TempDir) -> Vec<String> {
    let entries = fs::read_dir(directory.path().join("etcd/c1")).unwrap();
    let mut names: Vec<String> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn a_folder_goes_with_its_backup_even_if_the_archive_is_gone() {
    for (directory, store) in [disk_store(), rclone_store()] {
        let first = write(&store, b"first", NOW).await;
        let second = write(&store, b"second", NOW + 1000).await;
        store.delete(&first).await.unwrap();
        assert_eq!(backup_folder_names(&directory), [second.id.as_str()]);

        fs::remove_file(
            directory
                .path()
                .join("etcd/c1")
                .join(&second.id)
                .join(ARCHIVE),
        )
        .unwrap();
        store.delete(&second).await.unwrap();
        assert_eq!(backup_folder_names(&directory), [""; 0]);
    }
}

#[tokio::test]
async fn small_files_are_read_back() {
    for (_directory, store) in [disk_store(), rclone_store()] {
        let written = write(&store, b"data", NOW).await;
        let listed = store.list().await.unwrap();
        assert_eq!(listed, std::slice::from_ref(&written));

        store.put_forwarding(&written, "s3://next").await.unwrap();
        assert_eq!(
            store.read_forwarding_url(&written).await.unwrap(),
            "s3://next"
        );

        let id = StateCopyId {
            installation: "i1".to_owned(),
            number: 1,
        };
        store.put_state_copy(&id, b"state".into()).await.unwrap();
        assert_eq!(store.read_state_copy(&id).await.unwrap(), b"state");
    }
}

#[tokio::test]
async fn only_old_and_empty_folders_of_backups_are_removed() {
    for (directory, store) in [disk_store(), rclone_store()] {
        let cluster = directory.path().join("etcd/c1");
        let (with_file, running) = ("20200102-000000", id(NOW));
        for name in ["20200101-000000", with_file, &running, "notes"] {
            fs::create_dir_all(cluster.join(name)).unwrap();
        }
        fs::write(cluster.join(with_file).join("other"), "").unwrap();
        assert!(!store.remove_empty_folders(NOW + 1000).await.unwrap());
        assert_eq!(
            backup_folder_names(&directory),
            [with_file, &running, "notes"]
        );
    }
}

#[tokio::test]
async fn an_aborted_upload_leaves_nothing() {
    let mut data = vec![0; 12 << 20];
    aws_lc_rs::rand::fill(&mut data).unwrap();
    for (directory, store) in [disk_store(), rclone_store()] {
        let mut writing = store.begin("c1", NOW, 20 << 20).unwrap();
        writing.put(&data).await.unwrap();
        let folder = directory.path().join("etcd/c1").join(id(NOW));
        let begun = async {
            while fs::read_dir(&folder).map_or(0, Iterator::count) == 0 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), begun).await.unwrap();
        writing.abort().await;
        assert_eq!(backup_folder_names(&directory), [""; 0]);
    }
}

#[tokio::test]
async fn a_refused_upload_has_its_cause_and_spares_the_earlier_file() {
    let (directory, store) = rclone_store();
    let written = write(&store, b"data", NOW).await;
    fs::write(directory.path().join("full"), "").unwrap();
    let error = store.update(&written).await.unwrap_err().to_string();
    assert!(error.contains("507 Insufficient Storage"), "{error}");
    assert!(
        directory
            .path()
            .join("etcd/c1")
            .join(&written.id)
            .join(MANIFEST)
            .exists()
    );
}

/// Deletes a backup from a store that points at a mock server, and returns the first 25 bytes of
/// the HTTP request. `settings` builds the store's settings from the mock server's URL.
async fn request_of_a_deletion<const N: usize>(
    url: &str,
    settings: impl Fn(String) -> [(&'static str, String); N],
) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings(format!("http://{}", listener.local_addr().unwrap()));
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    let store = Store::open(url, settings, "etcd").unwrap();
    let deleting = tokio::spawn(async move { store.delete(&manifest("1")).await });
    let accepted = timeout(Duration::from_secs(60), listener.accept()).await;
    let mut start = [0; 25];
    let (mut connection, _) = accepted.unwrap().unwrap();
    connection.read_exact(&mut start).await.unwrap();
    deleting.abort();
    String::from_utf8_lossy(&start).into_owned()
}

#[tokio::test]
async fn s3_deletes_without_delete_objects() {
    let request = request_of_a_deletion("s3://bucket", |server| {
        [
            ("AWS_ENDPOINT", server),
            ("AWS_ACCESS_KEY_ID", "tester".to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "hunter22".to_owned()),
        ]
    });
    assert_eq!(request.await, "DELETE /bucket/etcd/c1/1/");
}

#[tokio::test]
async fn google_cloud_storage_deletes_without_a_batch() {
    let request = request_of_a_deletion("gs://bucket", |server| {
        let account = serde_json::json!({
            "private_key": "none", "private_key_id": "none", "client_email": "none",
            "disable_oauth": true, "gcs_base_url": server,
        });
        [
            ("GOOGLE_SERVICE_ACCOUNT_KEY", account.to_string()),
            ("GOOGLE_ALLOW_HTTP", "true".to_owned()),
        ]
    });
    assert_eq!(request.await, "DELETE /bucket/etcd%2Fc1%");
}

#[test]
fn a_full_store_is_named_whatever_its_code() {
    let body = "<Error><Code>NoSpace</Code><Message>No space.</Message></Error>";
    let status = reqwest::StatusCode::INSUFFICIENT_STORAGE;
    let error = object_store::Error::Generic {
        store: "S3",
        source: format!("Server returned non-2xx status code: {status}: {body}").into(),
    };
    assert_eq!(
        Place::new("s3://bucket", &Vec::new())
            .explain(error)
            .to_string(),
        "s3://bucket answers: No space (NoSpace, 507 Insufficient Storage)"
    );
}

#[test]
fn the_page_of_a_proxy_that_limits_requests_is_not_quoted() {
    let status = reqwest::StatusCode::PAYLOAD_TOO_LARGE;
    let error = object_store::Error::Generic {
        store: "S3",
        source: format!("Server returned non-2xx status code: {status}: <html></html>")
            .into(),
    };
    assert_eq!(
        Place::new("s3://bucket", &Vec::new())
            .explain(error)
            .to_string(),
        "s3://bucket, or a proxy before it, refuses requests of 8 MiB. Raise its limit"
    );
}

#[tokio::test]
async fn a_trial_leaves_nothing_behind() {
    for (directory, store) in [disk_store(), rclone_store()] {
        store.test_write_and_read().await.unwrap();
        assert!(!directory.path().join("etcd").exists());
    }
}

#[tokio::test]
async fn a_trial_needs_a_write_a_listing_and_a_read_but_no_deletion() {
    for (command, replacement, expected) in [
        ("rcat)", "rcat) exit 1 ;;", Some("rclone")),
        ("lsjson)", "lsjson) exit 0 ;;", Some("does not list it")),
        (
            "cat)",
            "cat) exec echo other ;;",
            Some("returns other content"),
        ),
        ("deletefile)", "deletefile) exit 1 ;;", None),
    ] {
        let (directory, store) = rclone_store();
        let script = FAKE_RCLONE_SCRIPT.replace(
            &format!("\n{command}"),
            &format!("\n{replacement}\nunused)"),
        );
        etcd_launch::write_executable(&directory.path().join("rclone"), &script).unwrap();
        let error = store
            .test_write_and_read()
            .await
            .err()
            .map(|error| error.to_string());
        assert_eq!(error.is_some(), expected.is_some(), "{command} {error:?}");
        assert!(
            error
                .unwrap_or_default()
                .contains(expected.unwrap_or_default()),
            "{command}"
        );
    }
}
