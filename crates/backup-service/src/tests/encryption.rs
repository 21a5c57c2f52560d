//! Tests of credentials from which the encryption key has disappeared, both in a running scheduler
//! and in a new one.

use std::fs;

use etcd_admin::pages::sample::database;
use futures_util::{StreamExt, stream};

use super::*;

const CREDENTIALS_WITHOUT_KEY: &str = "USE_HOST_IDENTITY=false";
const ALLOW_UNENCRYPTED_SETTING: &str = "ALLOW_UNENCRYPTED_BACKUPS=true";

/// Starts a service without any persisted state, which reads its credentials from a file in the
/// store's directory.
async fn start(etcd: &Etcd, store: &TempDir, minutes: u32) -> TestService {
    let mut service = TestService::new(etcd, store, minutes * MINUTE).await;
    service.options.backup.credentials =
        Some(store.path().join("credentials").display().to_string());
    service.options.backup.verify = false;
    service
        .backups
        .reconfigure(&service.options.backup, &Default::default())
        .await;
    service
}

async fn is_new_backup_encrypted(service: &TestService) -> Result<bool, BackupError> {
    let running = service
        .backups
        .full
        .submit(BackupRequest::regular("alice"))?;
    Ok(running.result().await?.manifest.is_encrypted)
}

#[tokio::test]
async fn encryption_is_only_switched_off_by_name() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let write = |text: &str| fs::write(store.path().join("credentials"), text).unwrap();
    let (name, key) = etcd_backup::generate_key();
    write(&format!("{name}={key}"));
    let first = start(&etcd, &store, 1).await;
    assert!(is_new_backup_encrypted(&first).await.unwrap());
    write(CREDENTIALS_WITHOUT_KEY);
    assert!(
        is_new_backup_encrypted(&first).await.unwrap(),
        "it remembers the key"
    );

    let second = start(&etcd, &store, 2).await;
    let upload = Upload {
        data: stream::iter([Ok(Bytes::from(database(30, 10, false)))]).boxed(),
        length: None,
    };
    let errors = [
        Box::pin(second.backups.full.import(upload, "alice", false))
            .await
            .unwrap_err(),
        is_new_backup_encrypted(&second).await.unwrap_err(),
        Box::pin(second.backups.restore.check_can_save(None, true))
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert!(
            error.to_string().contains(ALLOW_UNENCRYPTED_SETTING),
            "{error}"
        );
    }
    assert_eq!(second.backup_ids(), first.backup_ids());

    write(ALLOW_UNENCRYPTED_SETTING);
    assert!(!is_new_backup_encrypted(&second).await.unwrap());
    assert!(!is_new_backup_encrypted(&first).await.unwrap());
}

#[tokio::test]
async fn a_new_store_needs_the_key_too_unless_the_credentials_are_cleared() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let (name, key) = etcd_backup::generate_key();
    fs::write(store.path().join("credentials"), format!("{name}={key}")).unwrap();
    let mut service = start(&etcd, &store, 1).await;
    assert!(is_new_backup_encrypted(&service).await.unwrap());

    let next = tempfile::tempdir().unwrap();
    let credentials = next.path().join("credentials");
    fs::write(&credentials, CREDENTIALS_WITHOUT_KEY).unwrap();
    service.options.backup.store = file_url(&next);
    service.options.backup.credentials = Some(credentials.display().to_string());
    service
        .backups
        .reconfigure(&service.options.backup, &Default::default())
        .await;
    let error = is_new_backup_encrypted(&service).await.unwrap_err();
    assert!(
        error.to_string().contains(ALLOW_UNENCRYPTED_SETTING),
        "{error}"
    );

    service.options.backup.credentials = None;
    service
        .backups
        .reconfigure(&service.options.backup, &Default::default())
        .await;
    assert!(!is_new_backup_encrypted(&service).await.unwrap());
}
