//! Tests of the commands that work on keys: inspecting backups, restoring a prefix while other
//! clients write or processes crash, and finding out which prefixes fill the database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use etcd_api::backups::{Backup, BackupList};
use etcd_api::keys::{
    KeyRemark, PartialRestore, PartialState, PrefixPreview, Tally, Usage,
};
use etcd_api::status::ServiceStatus;
use etcd_client::{
    Client, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp, WatchOptions,
};
use etcd_tests::command_line::CommandLine;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::{Service, etcd, programs};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Child;
use tokio::time::{sleep, timeout};

const KEYS: usize = 10_000;

fn key(number: usize) -> String {
    format!("/app/{number:05}")
}

/// Retries an etcd request until it succeeds, for up to `PATIENCE`, because members may be
/// restarting or the machine may be slow.
pub(crate) async fn retry_until_ok<T>(
    mut call: impl AsyncFnMut() -> Result<T, etcd_client::Error>,
) -> T {
    let started = Instant::now();
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(why) => assert!(started.elapsed() < PATIENCE, "{why}"),
        }
        sleep(LOOK_AGAIN).await;
    }
}

async fn put(client: &Client, key: &str, value: &str) {
    retry_until_ok(async || client.kv_client().put(key, value, None).await).await;
}

async fn delete(client: &Client, prefix: &str) {
    let all = || Some(DeleteOptions::new().with_prefix());
    retry_until_ok(async || client.kv_client().delete(prefix, all()).await).await;
}

/// Returns each key below `prefix` with its value and its etcd version, which counts the writes to
/// the key.
async fn get_prefix(client: &Client, prefix: &str) -> BTreeMap<String, (String, i64)> {
    let all = || Some(GetOptions::new().with_prefix());
    let answer =
        retry_until_ok(async || client.kv_client().get(prefix, all()).await).await;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs = answer.kvs().iter();
    let pairs = pairs.map(|it| (text(it.key()), (text(it.value()), it.version())));
    pairs.collect()
}

pub(crate) async fn json<T: DeserializeOwned>(
    operator: &CommandLine,
    command: &str,
) -> T {
    let text = operator
        .succeed(&format!("{command} --json"))
        .await
        .unwrap();
    serde_json::from_str(&text).unwrap()
}

pub(crate) async fn assert_refused(
    operator: &CommandLine,
    command: &str,
    expected: &str,
) {
    let output = operator.run(command).await.unwrap();
    assert!(
        output.code != 0 && output.error.contains(expected),
        "{output:?}"
    );
}

fn keys_with_remark(keys: &Tally, remark: KeyRemark) -> BTreeSet<String> {
    let groups = keys.named.iter().filter(|it| it.why == remark);
    groups.flat_map(|it| it.keys.clone()).collect()
}

/// Deploys three members, writes `KEYS` keys, and takes a backup of them.
async fn service_with_backup() -> (Service, Client, CommandLine) {
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let client = etcd::client(&status).await.unwrap();
    for first in (0..KEYS).step_by(100) {
        let puts =
            (first..first + 100).map(|it| TxnOp::put(key(it), format!("old-{it}"), None));
        let puts = Txn::new().and_then(puts.collect::<Vec<_>>());
        retry_until_ok(async || client.kv_client().txn(puts.clone()).await).await;
    }
    let operator = service.command_line().unwrap();
    operator.succeed("backup create").await.unwrap();
    (service, client, operator)
}

#[tokio::test]
async fn deleted_keys_come_back_beside_other_clients_and_through_crashes() {
    let (mut service, client, operator) = service_with_backup().await;
    delete(&client, "/app/").await;
    restore_while_client_writes(&client, &operator).await;
    the_scheduler_is_killed(&mut service, &client, &operator).await;
    members_are_killed(&mut service, &client, &operator).await;
}

/// Writes new keys and some of the deleted ones until `should_stop` is set. Returns all keys that
/// it has written.
async fn write(client: Client, should_stop: &AtomicBool) -> BTreeSet<String> {
    let (mut written, started) = (BTreeSet::new(), Instant::now());
    for number in 0.. {
        assert!(started.elapsed() < 2 * PATIENCE, "the restore does not end");
        let mut keys = vec![format!("/app/new/{number}"), format!("/other/{number}")];
        keys.extend((number < 1000).then(|| key(number * 7919 % KEYS)));
        for key in keys {
            put(&client, &key, "theirs").await;
            written.insert(key);
        }
        if should_stop.load(Ordering::Relaxed) {
            break;
        }
        sleep(Duration::from_millis(10)).await;
    }
    written
}

async fn restore_while_client_writes(client: &Client, operator: &CommandLine) {
    let command = "restore latest --prefix /app/";
    let preview: PrefixPreview = json(operator, &format!("{command} --dry-run")).await;
    assert_eq!(
        (preview.keys.added, preview.keys.writes()),
        (10_000, 10_000)
    );
    assert!(get_prefix(client, "/app/").await.is_empty());

    put(client, &key(1), "theirs").await;
    let should_stop = Arc::new(AtomicBool::new(false));
    let restoring = async {
        let command = format!("{command} --revision {} --yes", preview.order.revision);
        let restore: PartialRestore = json(operator, &command).await;
        should_stop.store(true, Ordering::Relaxed);
        restore
    };
    let (restore, mut written) =
        tokio::join!(restoring, write(client.clone(), &should_stop));
    written.insert(key(1));

    let (now, named) = (
        get_prefix(client, "/").await,
        keys_with_remark(&restore.keys, KeyRemark::Changed),
    );
    for key in &written {
        assert_eq!(now[key].0, "theirs", "{key}");
    }
    for (number, key) in (0..KEYS).map(|it| (it, key(it))) {
        match written.contains(&key) {
            // The restore has either skipped and reported the key, or written it before the other
            // client did.
            true => assert!(named.contains(&key) || now[&key].1 > 1, "{key}"),
            false => assert_eq!(now[&key], (format!("old-{number}"), 1)),
        }
    }
    assert!(
        named.contains(&key(1)) && named.is_subset(&written),
        "{named:?}"
    );
    assert_eq!(restore.keys.added as usize + named.len(), KEYS);
}

/// Deletes `/app/`, starts the restore of that prefix, and returns the running CLI process as soon
/// as the first key is restored.
async fn start_restore_until_first_key(client: &Client, operator: &CommandLine) -> Child {
    delete(client, "/app/").await;
    let revision = retry_until_ok(async || client.kv_client().get("x", None).await).await;
    let next = revision.header().unwrap().revision() + 1;
    let from = || Some(WatchOptions::new().with_start_revision(next));
    let watch = async || client.watch_client().watch(key(0), from()).await;
    let mut changes = retry_until_ok(watch).await;
    let command = operator.start("restore latest --prefix /app/ --yes --json");
    let is_back = async {
        while changes
            .message()
            .await
            .unwrap()
            .unwrap()
            .events()
            .is_empty()
        {}
    };
    timeout(PATIENCE, is_back).await.expect("no key comes back");
    command.unwrap()
}

/// Waits for the restore command to succeed, and asserts that it has written each key exactly once,
/// except for the keys in `other_clients_keys`, which another client has changed. Returns the keys
/// that the restore has skipped as changed.
async fn assert_restore_completes(
    command: Child,
    client: &Client,
    other_clients_keys: &[String],
) -> BTreeSet<String> {
    let output = timeout(PATIENCE, command.wait_with_output()).await;
    let output = output.expect("the restore does not end").unwrap();
    assert!(output.status.success(), "{output:?}");
    let restore: PartialRestore = serde_json::from_slice(&output.stdout).unwrap();
    let current = get_prefix(client, "/app/").await;
    for number in (0..KEYS).filter(|it| !other_clients_keys.contains(&key(*it))) {
        assert_eq!(current[&key(number)], (format!("old-{number}"), 1));
    }
    assert_eq!(restore.keys.added as usize, KEYS - other_clients_keys.len());
    keys_with_remark(&restore.keys, KeyRemark::Changed)
}

/// How often a test tries to interrupt a restore. On a slow machine, the interruption may come too
/// late.
const TRIES: usize = 5;

async fn the_scheduler_is_killed(
    service: &mut Service,
    client: &Client,
    operator: &CommandLine,
) {
    for _ in 0..TRIES {
        let command = start_restore_until_first_key(client, operator).await;
        service.kill_scheduler().unwrap();
        let was_in_time = get_prefix(client, "/app/").await.len() < KEYS / 2;
        // Change two keys that the restore has already written, and one that it has not reached
        // yet.
        let other_clients_keys = [0, 1, KEYS - 1].map(key);
        put(client, &other_clients_keys[0], "theirs").await;
        delete(client, &other_clients_keys[1]).await;
        put(client, &other_clients_keys[2], "theirs").await;
        service.start_scheduler(None).unwrap();
        if !was_in_time {
            command.wait_with_output().await.unwrap();
            service.wait_until_healthy().await.unwrap();
            continue;
        }
        assert_eq!(
            assert_restore_completes(command, client, &other_clients_keys).await,
            other_clients_keys.clone().into()
        );
        let now = get_prefix(client, "/app/").await;
        let values = other_clients_keys.map(|key| now.get(&key).map(|it| it.0.as_str()));
        assert_eq!(values, [Some("theirs"), None, Some("theirs")]);
        return;
    }
    panic!("the scheduler was never killed in time");
}

/// Kills both followers during a restore of a prefix. One of them is the member that the restore
/// writes to, and killing the other also loses the quorum.
async fn members_are_killed(
    service: &mut Service,
    client: &Client,
    operator: &CommandLine,
) {
    for _ in 0..TRIES {
        let status = service.wait_until_healthy().await.unwrap();
        let mut followers = Vec::new();
        for pod in status.pods.iter().filter(|pod| !pod.leader) {
            let agent = service.agent_of(&status, &pod.name).unwrap();
            followers.push(service.process_on("etcd", agent).unwrap());
        }
        let count_retries = |service: &Service| {
            let log = std::fs::read_to_string(service.scheduler_log()).unwrap();
            log.matches("the partial restore is tried again").count()
        };
        let before = count_retries(service);
        let command = start_restore_until_first_key(client, operator).await;
        for pid in followers {
            service.signal(pid, Signal::KILL).unwrap();
        }
        assert_eq!(
            assert_restore_completes(command, client, &[]).await,
            [].into()
        );
        if count_retries(service) > before {
            return;
        }
    }
    panic!("the members were never killed in time");
}

#[tokio::test]
async fn an_operator_looks_into_backups_and_finds_who_fills_the_database() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "quota", json!(16));
    service.set_option("etcd", "reclaim_history", json!(false));
    service.set_option("backup", "verify", json!(false));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let mut client = etcd::client(&status).await.unwrap();
    let operator = service.command_line().unwrap();
    assert_refused(
        &operator,
        "partial-restore status",
        "there was no partial restore",
    )
    .await;
    assert_refused(
        &operator,
        "backup keys latest",
        "there is no complete backup",
    )
    .await;

    for key in ["/app/changed", "/app/deleted", "/app/same", "/other"] {
        put(&client, key, "secret").await;
    }
    let mut leases = Vec::new();
    for key in ["/app/lease/ends", "/app/lease/lives"] {
        let lease = client.lease_grant(9000, None).await.unwrap().id();
        let leased = PutOptions::new().with_lease(lease);
        client.put(key, "secret", Some(leased)).await.unwrap();
        leases.push(lease);
    }
    let backup: Backup = json(&operator, "backup create").await;
    client.lease_revoke(leases[0]).await.unwrap();
    delete(&client, "/app/lease/").await;
    delete(&client, "/app/deleted").await;
    for key in ["/app/added", "/app/changed", "/other"] {
        put(&client, key, "new").await;
    }
    inspect_backups(&service, &operator).await;
    restore_prefix_and_undo(&client, &operator, leases[1]).await;
    fill_database_and_check_usage(&mut service, &client, &operator).await;
    check_failed_restore_is_reported(&mut service, &operator, &backup).await;
}

/// Checks that `backup keys`, `get` and `diff` give the same results for a backup in the store, for
/// a downloaded file, and for a file without access to any cluster.
async fn inspect_backups(service: &Service, operator: &CommandLine) {
    let run_cli = async |words: &str| operator.succeed(words).await.unwrap();
    let keys = run_cli("backup keys latest /app/").await;
    assert!(
        keys.starts_with("Keys: 5. Revision: 7. Leases: 2."),
        "{keys}"
    );
    assert!(
        keys.contains("\n/app/same  (6 B") && !keys.contains("secret"),
        "{keys}"
    );
    assert_eq!(
        run_cli("backup keys latest --limit 0")
            .await
            .lines()
            .count(),
        1
    );
    assert_eq!(run_cli("backup get latest /app/deleted").await, "secret");
    assert_refused(operator, "backup get latest /app/", "has no key /app/").await;
    let diff = run_cli("backup diff latest /app/ --values").await;
    let counts = "1 added, 1 changed, 3 deleted, 1 the same.\nadded    /app/added";
    assert!(
        diff.contains(counts) && diff.contains("\n    secret\n    new\n"),
        "{diff}"
    );
    assert!(
        run_cli("backup diff latest latest")
            .await
            .ends_with("0 deleted, 6 the same.\n")
    );

    let [old, new] = ["old.tar.gz", "new.db"].map(|it| service.root().join(it));
    let [old, new] = [&old, &new].map(|it| it.to_str().unwrap());
    run_cli(&format!("backup download latest {old}")).await;
    run_cli(&format!("snapshot save {new}")).await;
    assert_eq!(
        run_cli(&format!("backup diff {old} now /app/ --values")).await,
        diff
    );
    assert_eq!(
        run_cli(&format!("backup diff latest {new} /app/ --values")).await,
        diff
    );
    let run_offline = |words: &[&str]| {
        let mut command =
            std::process::Command::new(programs::own_program("dcos-etcd").unwrap());
        let ended = command.env_clear().args(words).output().unwrap();
        String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
    };
    assert_eq!(run_offline(&["backup", "keys", old, "/app/"]), keys);
    assert_eq!(run_offline(&["backup", "get", new, "/other"]), "new");
    assert_eq!(
        run_offline(&["backup", "diff", old, new, "/app/", "--values"]),
        diff
    );
    let whole = std::fs::read(new).unwrap();
    std::fs::write(new, &whole[..2 * 4096]).unwrap();
    let damaged = run_offline(&["backup", "keys", new]);
    assert!(damaged.contains("of its database, at byte"), "{damaged}");
}

/// Restores a prefix, and then undoes that by restoring the backup which the first restore took
/// beforehand.
async fn restore_prefix_and_undo(client: &Client, operator: &CommandLine, lease: i64) {
    let values = async || {
        let all = get_prefix(client, "/").await.into_iter();
        all.map(|(key, (value, _))| format!("{key}={value} "))
            .collect::<String>()
    };
    let before = values().await;
    let preview = "restore latest --prefix /app/ --dry-run";
    let preview = operator.succeed(preview).await.unwrap();
    let words = preview.split_whitespace().collect::<Vec<_>>().join(" ");
    let ended = "1 left out, because their lease has expired (--drop-ended-leases writes them): \
                 /app/lease/ends";
    let leased = "1 left out, because they had a lease (--with-leased restores them): \
                  /app/lease/lives";
    assert!(
        words.contains("1 added /app/deleted 1 overwritten /app/changed 0 deleted")
            && words.contains(ended)
            && words.contains(leased),
        "{preview}"
    );
    let preview = "restore latest --prefix /app/ --with-leased --dry-run";
    let preview = operator.succeed(preview).await.unwrap();
    assert!(preview.contains("2 added"), "{preview}");
    assert_refused(operator, "restore latest --prefix /app/", "--yes").await;
    assert_refused(
        operator,
        "restore latest --prefix /app/ --revision 99 --yes",
        "in the future",
    )
    .await;
    assert_eq!(values().await, before);

    let command = "restore latest --prefix /app/ --delete-new --drop-ended-leases --yes";
    let restore: PartialRestore = json(operator, command).await;
    let expected = "/app/changed=secret /app/deleted=secret /app/lease/ends=secret \
                    /app/lease/lives=secret /app/same=secret /other=new ";
    assert_eq!(values().await, expected);
    let leased = Some(GetOptions::new().with_prefix());
    let leased = client.kv_client().get("/app/lease/", leased).await.unwrap();
    assert!(leased.kvs().iter().map(|it| it.lease()).eq([0, lease]));
    assert_eq!(
        json::<PartialRestore>(operator, "partial-restore status").await,
        restore
    );

    let safety_backup = restore.saved_as.unwrap();
    let undo_command = format!(
        "restore {safety_backup} --prefix /app/ --delete-new --overwrite-leased --yes"
    );
    operator.succeed(&undo_command).await.unwrap();
    assert_eq!(values().await, before);
    let again = operator.succeed(&undo_command).await.unwrap();
    assert!(again.ends_with("Nothing was changed.\n"), "{again}");
    assert_eq!(
        json::<BackupList>(operator, "backup list")
            .await
            .backups
            .len(),
        3
    );
}

async fn fill_database_and_check_usage(
    service: &mut Service,
    client: &Client,
    operator: &CommandLine,
) {
    let value = "secret".repeat(5_000);
    // The values alone are 81 % of the quota.
    for number in 0..456 {
        put(client, &format!("/logs/web/{}", number % 300), &value).await;
    }
    let warns = |status: &ServiceStatus| {
        let mut warnings = status.warnings.iter();
        warnings.any(|it| it.contains("`usage` shows what fills it"))
    };
    service
        .wait_for("the nearly full database is reported", warns)
        .await
        .unwrap();

    let usage: Usage = json(operator, "usage").await;
    let largest = &usage.prefixes[0];
    let values = [largest.bytes, largest.old_bytes].map(|it| it / value.len() as u64);
    assert_eq!(
        (&*largest.prefix, largest.keys, values),
        ("/logs/web/", 300, [300, 156])
    );
    // A token with the `read:` scope may fetch these paths, so they must not reveal key names.
    for path in ["/v1/status", "/v1/diagnostic", "/v1/events"] {
        let (code, body) = service.get(path).await.unwrap();
        assert_eq!(code, 200, "{path}");
        assert!(!body.contains("/logs/"), "{path}: {body}");
    }
    let below = operator.succeed("usage /app/ --depth 1").await.unwrap();
    assert!(
        below.contains("\n/app/lease/ ") && !below.contains("/logs/"),
        "{below}"
    );
    assert_refused(operator, "usage --depth 0", "depth must be").await;

    let started = Instant::now();
    let page = loop {
        let (_, page) = service.get("/page/usage").await.unwrap();
        if page.contains("<code>/logs/web/</code>") {
            break page;
        }
        assert!(started.elapsed() < PATIENCE, "{page}");
        sleep(LOOK_AGAIN).await;
    };
    assert!(
        page.contains("300 keys") && !page.contains("secret"),
        "{page}"
    );

    // After the deletion, the old revisions still take up the space, so the restore does not fit
    // into the quota.
    operator.succeed("backup create").await.unwrap();
    delete(client, "/logs/").await;
    assert_refused(
        operator,
        "restore latest --prefix /logs/ --yes",
        "Raise etcd.quota",
    )
    .await;

    // `usage` must also work while etcd refuses writes, when operators need it most.
    let mut kv = client.kv_client();
    for _ in 0..1000 {
        if kv.put("/more/1", &*value, None).await.is_err() {
            break;
        }
    }
    let is_full =
        |status: &ServiceStatus| status.warnings.iter().any(|it| it.contains("NOSPACE"));
    service.wait_for("the alarm", is_full).await.unwrap();
    let usage: Usage = json(operator, "usage").await;
    assert!(usage.prefixes.iter().any(|it| it.prefix == "/more/"));
}

/// Checks that `status` reports a failed partial restore, whose archive is damaged between the
/// preview and the start.
async fn check_failed_restore_is_reported(
    service: &mut Service,
    operator: &CommandLine,
    old: &Backup,
) {
    let location = &old.content.as_ref().unwrap().location;
    let mut archive = std::fs::read(location).unwrap();
    // Damage the archive so that only the checksum at its end reveals it.
    *archive.iter_mut().nth_back(5).unwrap() ^= 1;
    std::fs::write(location, archive).unwrap();
    let start = async |query: &str| {
        let path = format!("/v1/backups/{}/restore?{query}", old.id);
        service.post(&path).await.unwrap().0.as_u16()
    };
    assert_eq!(start("prefix=/app/").await, 400);
    assert_eq!(start("prefix=&revision=7").await, 400);
    assert_eq!(start("prefix=/app/&revision=7&cluster_id=c1").await, 409);
    assert_eq!(start("prefix=/app/&revision=7").await, 202);
    let warns = |status: &ServiceStatus| {
        let mut warnings = status.warnings.iter();
        warnings.any(|it| {
            it.contains("has failed: 0 keys written") && it.contains("another checksum")
        })
    };
    service
        .wait_for("the failure is told", warns)
        .await
        .unwrap();
    let stopped: PartialRestore = json(operator, "partial-restore stop").await;
    assert_eq!(
        (stopped.state, stopped.saved_as),
        (PartialState::Stopped, None)
    );
    assert!(!warns(&service.status().await.unwrap()));
}
