//! Tests comparing a snapshot's users and roles with the cluster's current ones, and replacing them
//! in the snapshot.

use std::fs;
use std::io::{Read, Seek, Write};

use etcd_client::{Client, ConnectOptions, Permission};
use etcd_keys::auth::AuthData;
use etcd_keys::rewriting::{Leases, rewrite};
use etcd_keys::{Database, ReadFilter, Scratch};
use sha2::{Digest, Sha256};
use tokio::time::{sleep, timeout};

use crate::keys::start;
use crate::servers::START_LIMIT;

async fn log_in(
    url: &str,
    user: &str,
    password: &str,
) -> Result<Client, etcd_client::Error> {
    Client::connect([url], Some(ConnectOptions::new().with_user(user, password))).await
}

async fn snapshot(client: &mut Client) -> Vec<u8> {
    let (mut stream, mut data) = (client.snapshot().await.unwrap(), Vec::new());
    while let Some(piece) = stream.message().await.unwrap() {
        data.extend(piece.blob());
    }
    data
}

fn users_of(snapshot: &[u8], scratch: &Scratch) -> AuthData {
    Database::read(&mut &snapshot[..], &ReadFilter::default(), scratch)
        .unwrap()
        .auth
}

fn extra_access(
    backup: &AuthData,
    current: &AuthData,
    compares_root: bool,
) -> Vec<String> {
    let extra = backup.access_beyond(current, compares_root).unwrap();
    extra.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn revoked_access_is_named_and_stays_revoked_in_a_rewritten_snapshot() {
    let (mut cluster, mut client) = start().await;
    let url = cluster.members[0].client_url.clone();
    let scratch = Scratch {
        directory: cluster.directory.path().to_owned(),
        min_free_bytes: 0,
    };
    let read = |prefix| Permission::read(prefix).with_prefix();
    // Add enough users that their bbolt bucket gets its own pages.
    let others = (0..60).map(|number| format!("user-{number}"));
    for name in [
        "root", "leaver", "rotated", "demoted", "narrowed", "widened",
    ]
    .map(String::from)
    .into_iter()
    .chain(others)
    {
        client.user_add(&*name, "old", None).await.unwrap();
        client.role_add(&*name).await.unwrap();
        client.user_grant_role(&*name, &*name).await.unwrap();
        client
            .role_grant_permission(&*name, read("/app/"))
            .await
            .unwrap();
    }
    client.put("/app/key", "old", None).await.unwrap();
    let auth_disabled = users_of(&snapshot(&mut client).await, &scratch);
    client.auth_enable().await.unwrap();
    let mut root = log_in(&url, "root", "old").await.unwrap();
    let backup = snapshot(&mut root).await;
    let backup_users = users_of(&backup, &scratch);
    assert_eq!(backup_users.user_names().len(), 66);
    assert_eq!(extra_access(&backup_users, &backup_users, true), [""; 0]);
    assert_eq!(
        extra_access(&auth_disabled, &backup_users, true),
        ["full access for every client until authentication is enabled again"]
    );

    root.put("/app/key", "new", None).await.unwrap();
    root.user_delete("leaver").await.unwrap();
    root.user_add("newcomer", "new", None).await.unwrap();
    root.user_change_password("rotated", "new").await.unwrap();
    root.user_revoke_role("demoted", "demoted").await.unwrap();
    for (role, prefix) in [("narrowed", "/app/public/"), ("widened", "/")] {
        let range = etcd_client::RoleRevokePermissionOptions::new().with_prefix();
        root.role_revoke_permission(role, "/app/", Some(range))
            .await
            .unwrap();
        root.role_grant_permission(role, read(prefix))
            .await
            .unwrap();
    }
    root.user_change_password("root", "new").await.unwrap();
    let mut root = log_in(&url, "root", "new").await.unwrap();
    let current = users_of(&snapshot(&mut root).await, &scratch);
    let mut expected = vec![
        "role demoted for user demoted",
        "user leaver",
        "another password of user root",
        "another password of user rotated",
        "more permissions of role narrowed",
    ];
    assert_eq!(extra_access(&backup_users, &current, true), expected);
    expected.remove(2);
    assert_eq!(extra_access(&backup_users, &current, false), expected);

    let mut file = scratch.file().unwrap();
    file.write_all(&backup).unwrap();
    let kept = AuthData::from_bytes(&current.to_bytes()).unwrap();
    let mut file = rewrite(&file, None, Leases::Keep, Some(&kept), &scratch)
        .unwrap()
        .file;
    let mut rewritten = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut rewritten).unwrap();
    rewritten.extend(Sha256::digest(&rewritten));
    assert!(users_of(&rewritten, &scratch) == current);

    let path = cluster.directory.path().join("rewritten");
    fs::write(&path, rewritten).unwrap();
    cluster.restore_first(&path).await;
    // With authentication enabled, the status call needs a user, so wait for a successful login
    // instead.
    let initial_cluster = cluster.initial_cluster();
    cluster.members[0].start("keys", &initial_cluster, "new");
    let serves = async {
        while log_in(&url, "root", "new").await.is_err() {
            sleep(START_LIMIT / 600).await;
        }
    };
    timeout(START_LIMIT, serves)
        .await
        .expect("root cannot log in");
    for (user, password, logs_in, reads) in [
        ("leaver", "old", false, false),
        ("rotated", "old", false, false),
        ("root", "old", false, false),
        ("demoted", "old", true, false),
        ("narrowed", "old", true, false),
        ("newcomer", "new", true, false),
        ("rotated", "new", true, true),
        ("user-59", "old", true, true),
    ] {
        let client = log_in(&url, user, password).await;
        assert_eq!(client.is_ok(), logs_in, "{user}:{password}");
        if let Ok(mut client) = client {
            let value = client.get("/app/key", None).await.ok();
            let value = value.map(|found| found.kvs()[0].value().to_vec());
            assert_eq!(value, reads.then(|| b"old".to_vec()), "{user}");
        }
    }
}
