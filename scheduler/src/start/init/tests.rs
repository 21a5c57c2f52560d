//! Tests of the files that `init` writes. The system tests `runbook::` run its checks against real
//! Mesos and ZooKeeper.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::controllers::certificates::api_ca;
use crate::controllers::certificates::api_tls::Tls;
use crate::http::access::Access;

const FIRST_RUN_FLAGS: &str = "--masters zk://127.0.0.1:1/mesos --store file:///backups";

/// Runs `init` without its checks of ZooKeeper, Mesos and etcd.
async fn initialize(directory: &Path, flags: &str) -> Result<Options, InitError> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let schedulers = if flags.contains("--schedulers") {
        ""
    } else {
        "--schedulers 127.0.0.1,127.0.0.2"
    };
    let init = Init::parse_from(format!("init {schedulers} {flags}").split_whitespace());
    let file = directory.join("options.json");
    let (options, text) = options::resolve(&init, &file)?;
    options::validate_paths(&options)?;
    let mut files = Files::generate(&init, &options, directory).await?;
    earlier_backups::find(&options, &files).await?;
    files.add_options(&file, text);
    files.write(directory)?;
    Ok(options)
}

fn contents(directory: &Path) -> BTreeMap<String, String> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    entries
        .map(|entry| {
            (
                entry.file_name().into_string().unwrap(),
                fs::read_to_string(entry.path()).unwrap(),
            )
        })
        .collect()
}

fn changed_files(before: &BTreeMap<String, String>, directory: &Path) -> Vec<String> {
    contents(directory)
        .into_iter()
        .filter(|(name, text)| before.get(name) != Some(text))
        .map(|(name, _)| name)
        .collect()
}

#[tokio::test]
async fn the_files_are_usable_and_private() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(
        directory.join("options.json"),
        include_str!("../../../../packages/etcd-mesos/options.json"),
    )
    .unwrap();
    let options =
        initialize(directory, &format!("{FIRST_RUN_FLAGS} --set node.mem=8192"))
            .await
            .unwrap();
    let scheduler = &options.scheduler;
    assert_eq!(
        (options.node.mem.0, scheduler.zookeeper.as_deref()),
        (8192, Some("zk://127.0.0.1:1"))
    );
    assert!(scheduler.standby && options.etcd.auth_enabled);
    Access::from_file(
        scheduler.token_file.as_ref().unwrap(),
        RevokedSecrets::default(),
    )
    .unwrap();
    Tls::new(&directory.join("api.crt"), &directory.join("api.key"), None).unwrap();
    assert!(
        contents(directory)["backup-credentials"]
            .contains("AGE_SECRET_KEY=AGE-SECRET-KEY-1")
    );
    let is_public = |name: &String| {
        fs::metadata(directory.join(name))
            .unwrap()
            .permissions()
            .mode()
            & 0o077
            != 0
    };
    assert_eq!(
        Vec::from_iter(contents(directory).into_keys().filter(is_public)),
        ["api-ca.crt", "api.crt"]
    );
}

#[tokio::test]
async fn without_a_store_and_zookeeper_the_installation_is_small_and_closed() {
    for masters in ["127.0.0.1:1", "zk://127.0.0.1:1/mesos"] {
        let directory = tempfile::tempdir().unwrap();
        let flags = format!("--masters {masters} --schedulers 127.0.0.1");
        let options = initialize(directory.path(), &flags).await.unwrap();
        assert!(options.etcd.tls_enabled && options.etcd.client_cert_auth);
        assert_eq!(
            (&options.backup.store, &options.scheduler.zookeeper),
            (&None, &None)
        );
        assert_eq!(options.scheduler.masters, [masters]);
        assert_eq!(
            Vec::from_iter(contents(directory.path()).into_keys()),
            [
                "api-ca.crt",
                "api-ca.key",
                "api.crt",
                "api.key",
                "ca.key",
                "options.json",
                "tokens"
            ]
        );
    }
}

#[tokio::test]
async fn zookeeper_and_standbys_need_a_store() {
    let directory = tempfile::tempdir().unwrap();
    for flags in [
        "--masters 127.0.0.1:1 --schedulers 127.0.0.1,127.0.0.2",
        "--masters 127.0.0.1:1 --schedulers 127.0.0.1 --zookeeper zk://127.0.0.1:1",
    ] {
        let error = initialize(directory.path(), flags).await.unwrap_err();
        assert!(
            error.to_string().starts_with("--store is missing"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn another_run_changes_only_addresses_and_what_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let refusal =
        async |flags: &str| initialize(directory, flags).await.unwrap_err().to_string();
    assert!(refusal("").await.contains("--masters is missing"));
    initialize(directory, FIRST_RUN_FLAGS).await.unwrap();
    let first = contents(directory);
    for flags in [FIRST_RUN_FLAGS, ""] {
        initialize(directory, flags).await.unwrap();
    }
    assert!(
        refusal("--store file:///other")
            .await
            .contains("has backup.store =")
    );
    assert_eq!(changed_files(&first, directory), [""; 0]);

    fs::remove_file(directory.join("api.crt")).unwrap();
    assert!(refusal("").await.contains("api.key exists"));
    fs::remove_file(directory.join("api.key")).unwrap();
    let standby = initialize(directory, "--address 127.0.0.2")
        .await
        .unwrap()
        .scheduler;
    assert_eq!(standby.programs_listen.as_deref(), Some("127.0.0.2:8081"));
    assert_eq!(
        changed_files(&first, directory),
        ["api.crt", "api.key", "options.json"]
    );
}

#[tokio::test]
async fn a_renewal_keeps_the_names_and_changes_nothing_without_the_ca() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    initialize(
        directory,
        &format!("{FIRST_RUN_FLAGS} --api-names etcd.example"),
    )
    .await
    .unwrap();
    let first = contents(directory);
    initialize(directory, "--renew-api-certificate")
        .await
        .unwrap();
    assert_eq!(changed_files(&first, directory), ["api.crt", "api.key"]);
    assert_eq!(
        api_ca::subject_alt_names(&directory.join("api.crt")),
        ["127.0.0.1", "127.0.0.2", "etcd.example"]
    );

    fs::remove_file(directory.join("api-ca.key")).unwrap();
    let renewed = contents(directory);
    initialize(directory, "--renew-api-certificate")
        .await
        .unwrap_err();
    assert_eq!(contents(directory), renewed);
}

#[tokio::test]
async fn slips_are_refused_before_anything_is_written() {
    let [directory, store] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let backup = store.path().join("etcd/1/20260101-000000");
    fs::create_dir_all(&backup).unwrap();
    fs::write(backup.join("etcd_snapshot.tar.gz.age"), "").unwrap();
    for (flags, expected) in [
        (
            FIRST_RUN_FLAGS.replace("/backups", store.path().to_str().unwrap()),
            "a new key would not open",
        ),
        (
            format!("{FIRST_RUN_FLAGS} --set scheduler.mesos_credential=credential"),
            "needs an absolute path",
        ),
    ] {
        let error = initialize(directory.path(), &flags)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(expected) && contents(directory.path()).is_empty(),
            "{error}"
        );
    }
    let mut options = initialize(directory.path(), FIRST_RUN_FLAGS).await.unwrap();
    for (path, is_shared) in [
        ("", false),
        ("/mesos-etcd", false),
        ("/mesos/", true),
        ("/mesos/etcd", true),
    ] {
        options.scheduler.zookeeper = Some(format!("zk://127.0.0.1:1{path}"));
        assert_eq!(
            options::shares_path_with_masters(&options),
            is_shared,
            "{path}"
        );
    }
}

#[test]
fn a_file_behind_a_link_is_replaced_and_the_link_stays() {
    let directory = tempfile::tempdir().unwrap();
    let (file, link) = (directory.path().join("file"), directory.path().join("link"));
    fs::write(&file, "old").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    super::files::replace(&link, "new").unwrap();
    assert!(link.is_symlink());
    assert_eq!(fs::read_to_string(&file).unwrap(), "new");
}
