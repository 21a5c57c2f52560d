//! Tests the auth revision of a restored cluster, which determines whether etcd rejects earlier
//! JWTs.

use etcd_api::backup_id::{UserChoice, with_user_choice};
use etcd_keys::ReadFilter;

use super::*;

#[tokio::test]
async fn the_users_of_a_backup_get_a_revision_above_that_of_all_jwts() {
    let (etcd, store) = (Etcd::start("ours").await, tempfile::tempdir().unwrap());
    let service = TestService::new(&etcd, &store, Duration::ZERO).await;
    let backups = &service.backups;
    etcdctl(&etcd, &["user", "add", "early:password"]);
    let backup = backups.full.submit(BackupRequest::regular("alice"));
    let backup = backup.unwrap().result().await.unwrap().manifest.id;
    etcdctl(&etcd, &["user", "add", "late:password"]);
    let job = Job::default();
    let current = backups.restore.users.read_current(&job).await.unwrap();

    let restored_users = async |choice| {
        let request = with_user_choice(&backup, choice);
        let source = backups.prepare_restore(&request, false, false, &|_| {});
        let id = Box::pin(source).await.unwrap().id;
        let filter = ReadFilter::default();
        let database = backups.snapshots.read_backup_keys(&id, &filter, &job).await;
        let users = database.unwrap().auth;
        (
            users.user_names().join(" "),
            users.revision().cmp(&current.revision()),
        )
    };
    // If the cluster issues no JWTs, the backup is restored with its own auth revision.
    let (names, revision) = restored_users(Some(UserChoice::Backup)).await;
    assert!(names == "early" && revision.is_lt(), "{names} {revision:?}");

    backups
        .cluster
        .edit_view(|view| view.etcd.issues_jwts = true);
    for choice in [Some(UserChoice::Backup), None] {
        let (names, revision) = restored_users(choice).await;
        assert!(names == "early" && revision.is_gt(), "{names} {revision:?}");
    }
    let (names, revision) = restored_users(Some(UserChoice::Current)).await;
    assert!(
        names == "early late" && revision.is_eq(),
        "{names} {revision:?}"
    );
}
