//! The files of `init`. Its checks meet real Mesos and ZooKeeper in the system test `runbook::`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::controllers::certificates::api_tls::Tls;
use crate::http::access::Access;

const FIRST: &str = "--masters zk://127.0.0.1:1/mesos --store file:///backups";

/// `init` without its checks.
async fn initialize(directory: &Path, flags: &str) -> Result<Options, InitError> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let init = Init::parse_from(
        format!("init --schedulers 127.0.0.1,127.0.0.2 {flags}").split_whitespace(),
    );
    let file = directory.join("options.json");
    let (options, text) = options::resolve(&init, &file)?;
    let mut files = Files::generate(&init, &options, directory).await?;
    if let Some(text) = text {
        files.replace(file, text);
    }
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

fn changed(before: &BTreeMap<String, String>, directory: &Path) -> Vec<String> {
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
    let options = initialize(directory, &format!("{FIRST} --set node.mem=8192"))
        .await
        .unwrap();
    let scheduler = &options.scheduler;
    assert_eq!(
        (options.node.mem.0, scheduler.zookeeper.as_deref()),
        (8192, Some("zk://127.0.0.1:1"))
    );
    assert!(scheduler.standby && options.etcd.auth_enabled);
    Access::from_file(scheduler.token_file.as_ref().unwrap()).unwrap();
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
        ["api-ca.crt", "api.crt", "options.json"]
    );
}

#[tokio::test]
async fn another_run_changes_only_addresses_and_what_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let refusal =
        async |flags: &str| initialize(directory, flags).await.unwrap_err().to_string();
    assert!(refusal("").await.contains("--masters is missing"));
    initialize(directory, FIRST).await.unwrap();
    let first = contents(directory);
    for flags in [FIRST, ""] {
        initialize(directory, flags).await.unwrap();
    }
    assert!(
        refusal("--store file:///other")
            .await
            .contains("has backup.store =")
    );
    assert_eq!(changed(&first, directory), [""; 0]);

    fs::remove_file(directory.join("api.crt")).unwrap();
    assert!(refusal("").await.contains("api.key exists"));
    fs::remove_file(directory.join("api.key")).unwrap();
    let standby = initialize(directory, "--address 127.0.0.2")
        .await
        .unwrap()
        .scheduler;
    assert_eq!(standby.programs_listen.as_deref(), Some("127.0.0.2:8081"));
    assert_eq!(
        changed(&first, directory),
        ["api.crt", "api.key", "options.json"]
    );
}
