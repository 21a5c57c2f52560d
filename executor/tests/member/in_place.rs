//! Tests the in-place restore, which turns the downloaded snapshot into the member's database
//! without copying it.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::Command;

use etcd_admin::pages::in_place::PAGE_SIZES;
use etcd_admin::pages::sample::read_buckets;
use etcd_client::{AlarmAction, AlarmType};
use etcd_launch::{LaunchSpec, NEW_REVISIONS, Refusal};
use fastrand::Rng;
use flate2::read::GzDecoder;
use memchr::memmem;

use crate::etcd_program::{etcd_directory, etcd_of_minor};
use crate::executor::{Executor, wait_until};
use crate::sandbox::{Sandbox, superseded, three_members};
use crate::snapshots::{self, with_client};

const DATABASE: &str = "member/snap/db";

/// Returns a random generator with the seed of all property tests, which `.cargo/config.toml` sets.
fn seeded_rng() -> Rng {
    Rng::with_seed(std::env::var("PROPTEST_RNG_SEED").unwrap().parse().unwrap())
}

#[test]
fn etcd_3_5_gets_the_database_that_etcdutl_makes() {
    // This snapshot was made by `snapshots::random` with etcd 3.4. It is checked in because only
    // the long test tier installs that version.
    let mut snapshot_3_4 = Vec::new();
    let mut packed = GzDecoder::new(&include_bytes!("snapshot-of-3.4.db.gz")[..]);
    packed.read_to_end(&mut snapshot_3_4).unwrap();
    compare_each_source(5, |_| snapshot_3_4);
}

#[test]
fn etcd_3_6_gets_the_database_that_etcdutl_makes() {
    compare_each_source(6, |rng| {
        snapshots::random_snapshot(&etcd_of_minor(5), 4096, rng)
    });
}

#[test]
fn etcd_3_7_gets_the_database_that_etcdutl_makes() {
    compare_each_source(7, |rng| {
        snapshots::random_snapshot(&etcd_of_minor(6), 4096, rng)
    });
}

fn compare_each_source(
    minor: u16,
    snapshot_of_previous_minor: impl FnOnce(&mut Rng) -> Vec<u8>,
) {
    let (binaries, mut rng) = (etcd_of_minor(minor), seeded_rng());
    rng.seed(rng.get_seed() * 10 + u64::from(minor));
    compare_with_etcdutl_restore(
        &binaries,
        &snapshot_of_previous_minor(&mut rng),
        &mut rng,
    );
    for page_size in PAGE_SIZES {
        let snapshot = snapshots::random_snapshot(&binaries, page_size, &mut rng);
        compare_with_etcdutl_restore(&binaries, &snapshot, &mut rng);
    }
}

/// Restores the snapshot on three members, checks that each database equals the result of a plain
/// `etcdutl` restore, and checks that the cluster then accepts writes.
fn compare_with_etcdutl_restore(binaries: &Path, snapshot: &[u8], rng: &mut Rng) {
    let sandboxes = [(); 3].map(|()| Sandbox::with_etcd(binaries));
    let mut specs = three_members(&sandboxes, "in-place");
    let url = snapshots::serve(snapshot.to_vec());
    let new_revisions = NEW_REVISIONS + rng.u64(..1 << 40);
    let first_raft_index = rng.bool().then(|| rng.u64(1 << 20..1 << 50));
    let mut executors = Vec::new();
    for (sandbox, spec) in sandboxes.iter().zip(&mut specs) {
        set_restore_url(spec, &url);
        (spec.new_revisions, spec.first_raft_index) = (new_revisions, first_raft_index);
        capture_restored_database(sandbox, binaries);
        executors.push(Executor::start(sandbox, spec));
    }
    executors
        .iter_mut()
        .for_each(Executor::wait_until_answering);

    for ((sandbox, spec), executor) in sandboxes.iter().zip(&specs).zip(&executors) {
        assert!(was_merged(executor), "{}", executor.log());
        let by_hand = sandbox.path().join("by-hand");
        restore_with_etcdutl(binaries, snapshot, spec, &by_hand);
        let files = [sandbox.path().join("first.db"), by_hand.join(DATABASE)];
        let [merged, expected] = files
            .each_ref()
            .map(|file| read_buckets(&File::open(file).unwrap()).unwrap());
        assert!(merged.keys().eq(expected.keys()), "{:?}", merged.keys());
        for (bucket, entries) in &expected {
            assert!(merged[bucket] == *entries, "the bucket {bucket} differs");
        }
        for bucket in ["alarm", "authRoles", "authUsers", "lease"] {
            assert!(!merged[bucket].is_empty(), "the source has no {bucket}");
        }
        assert_eq!(merged["members"].len(), 3);
        let index = first_raft_index.unwrap_or(3).to_be_bytes();
        assert_eq!(merged["meta"][&b"consistent_index"[..]], index);
        // Also compare the hashes from `etcdutl`, which cover each bucket, key and value, and do
        // not depend on this project's database reader.
        let [merged, expected] =
            files.each_ref().map(|file| snapshot_status(binaries, file));
        assert_eq!(merged, expected);
        assert!(merged.revision > new_revisions);
    }

    with_client(&sandboxes[0], async |mut client| {
        let disarmed = client.alarm(AlarmAction::Deactivate, AlarmType::Nospace, None);
        disarmed.await.unwrap();
    });
    for (number, sandbox) in sandboxes.iter().enumerate() {
        sandbox.put(&format!("after/{number}"), &"x".repeat(20_000));
    }
    let revision = sandboxes[0].revision();
    // The hashes may differ at first, because the members compact the restored history in the
    // background.
    wait_until("the members have the same hash", || {
        let hashes = sandboxes
            .each_ref()
            .map(|sandbox| kv_hash(sandbox, revision));
        hashes[0].is_some() && hashes.iter().all(|hash| *hash == hashes[0])
    });
    for (sandbox, executor) in sandboxes.iter().zip(executors) {
        let file = sandbox.path().join("after.db");
        sandbox.save_snapshot(&file);
        assert_eq!(snapshot_status(binaries, &file).revision, revision);
        executor.kill();
    }
}

fn set_restore_url(spec: &mut LaunchSpec, url: &str) {
    spec.restore_from = Some(url.to_owned());
    spec.snapshot_url = Some(url.to_owned());
}

fn was_merged(executor: &Executor) -> bool {
    executor.log().contains("restoring-skeleton.db")
}

/// Wraps the `etcd` binary in a script that copies the restored database to `first.db` before etcd
/// can change it.
fn capture_restored_database(sandbox: &Sandbox, binaries: &Path) {
    let database = sandbox.data().join(DATABASE);
    let script = format!(
        "#!/bin/sh\n[ ! -e {0} ] || cp -n {0} {1}/first.db\nexec {2}/etcd \"$@\"",
        database.display(),
        sandbox.path().display(),
        binaries.display(),
    );
    sandbox.replace_program("etcd", script.as_bytes());
}

fn restore_with_etcdutl(
    binaries: &Path,
    snapshot: &[u8],
    spec: &LaunchSpec,
    data: &Path,
) {
    let file = data.with_extension("db");
    fs::write(&file, snapshot).unwrap();
    let member = &spec.peers[usize::from(spec.pod.pod().0)];
    let peers: Vec<String> = spec
        .peers
        .iter()
        .map(|peer| format!("{}={}", peer.name, peer.peer_url))
        .collect();
    etcdutl(
        binaries,
        &[
            "restore",
            file.to_str().unwrap(),
            &format!("--data-dir={}", data.display()),
            &format!("--name={}", member.name),
            &format!("--initial-advertise-peer-urls={}", member.peer_url),
            &format!("--initial-cluster={}", peers.join(",")),
            &format!("--initial-cluster-token={}", spec.identity.token.0),
            &format!("--bump-revision={}", spec.new_revisions),
            "--mark-compacted",
        ],
    );
    if let Some(index) = spec.first_raft_index {
        etcd_admin::advance_raft_index(data, index).unwrap();
    }
}

#[derive(Debug, PartialEq)]
struct SnapshotStatus {
    hash: u64,
    revision: u64,
    keys: u64,
}

/// Runs `etcdutl snapshot status` on a database. Panics if bbolt finds a corrupt page.
fn snapshot_status(binaries: &Path, database: &Path) -> SnapshotStatus {
    let arguments = ["status", database.to_str().unwrap(), "--write-out=json"];
    let status: serde_json::Value =
        serde_json::from_slice(&etcdutl(binaries, &arguments)).unwrap();
    let [hash, revision, keys] =
        ["hash", "revision", "totalKey"].map(|field| status[field].as_u64().unwrap());
    SnapshotStatus {
        hash,
        revision,
        keys,
    }
}

fn etcdutl(binaries: &Path, arguments: &[&str]) -> Vec<u8> {
    let mut command = Command::new(binaries.join("etcdutl"));
    let output = command.arg("snapshot").args(arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {errors}");
    output.stdout
}

/// Returns the member's key-value hash at `revision` and its compaction revision, or `None` if the
/// member does not have that revision yet.
fn kv_hash(sandbox: &Sandbox, revision: u64) -> Option<(u32, i64)> {
    with_client(sandbox, async |mut client| {
        let response = client.hash_kv(revision.cast_signed()).await.ok()?;
        Some((response.hash(), response.compact_version()))
    })
}

const SECRET_VALUE: &str = "a-value-of-a-client";

/// Returns a small snapshot whose key `owner` is in a leaf page that the in-place restore's merge
/// does not read.
fn small_snapshot() -> Vec<u8> {
    let sandbox = Sandbox::new();
    let executor = Executor::answering(&sandbox, &sandbox.spec("small"));
    with_client(&sandbox, async |mut client| {
        client.put("owner", SECRET_VALUE, None).await.unwrap();
        for number in 0..20 {
            let key = format!("key-{number}");
            client.put(key, vec![b'x'; 2000], None).await.unwrap();
        }
    });
    let file = sandbox.path().join("snapshot.db");
    sandbox.save_snapshot(&file);
    executor.kill();
    fs::read(file).unwrap()
}

/// Returns a sandbox whose volume has a former member's data, that member's launch spec, and the
/// launch spec of the member that replaces it in a restore.
fn sandbox_before_restore() -> (Sandbox, LaunchSpec, LaunchSpec) {
    let sandbox = Sandbox::new();
    let former = sandbox.spec("former");
    let executor = Executor::answering(&sandbox, &former);
    sandbox.put("owner", "former");
    executor.stop();
    let mut spec = sandbox.spec("restored");
    spec.history.superseded = vec![superseded(&former.identity)];
    (sandbox, former, spec)
}

fn names_on_volume(sandbox: &Sandbox) -> Vec<String> {
    let entries = fs::read_dir(sandbox.data()).unwrap();
    entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Kills the executor before and after each call of `etcdutl`. Interruptions within the merge
/// itself are tested in `etcd_keys::pages::in_place`.
#[test]
fn a_kill_at_each_step_leaves_nothing_to_start_on() {
    let (sandbox, former, mut spec) = sandbox_before_restore();
    set_restore_url(&mut spec, &snapshots::serve(small_snapshot()));
    let real = format!("{}/etcdutl \"$@\"", etcd_directory().display());
    let kill = "kill -9 $PPID; exit 1";
    for command in ["restore", "status"] {
        for steps in [kill.to_owned(), format!("{real}; {kill}")] {
            let script = format!(
                "#!/bin/sh\nif [ $2 = {command} ]; then {steps}; fi\nexec {real}"
            );
            sandbox.replace_program("etcdutl", script.as_bytes());
            assert!(
                !Executor::start(&sandbox, &spec)
                    .wait_until_ended()
                    .success()
            );

            assert_eq!(sandbox.guard().unwrap().identity, former.identity);
            let names = names_on_volume(&sandbox);
            assert!(names.iter().any(|name| name == "restoring.db"), "{names:?}");
            assert!(
                !names.iter().any(|name| name.starts_with("staged")),
                "{names:?}"
            );
        }
    }

    sandbox.replace_program("etcdutl", format!("#!/bin/sh\nexec {real}").as_bytes());
    let executor = Executor::answering(&sandbox, &spec);
    assert_eq!(sandbox.get("owner"), SECRET_VALUE);
    let names = names_on_volume(&sandbox);
    assert!(
        !names.iter().any(|name| name.starts_with("restoring")),
        "{names:?}"
    );
    executor.stop();
}

#[test]
fn a_damaged_snapshot_is_refused_and_changes_nothing() {
    const PAGE: usize = 4096;
    let snapshot = small_snapshot();
    // Find every occurrence of the value, since free pages can hold earlier copies of it.
    let values: Vec<usize> = memmem::find_iter(&snapshot, SECRET_VALUE).collect();
    let at_source = |damage: fn(&mut [u8], usize)| {
        snapshots::damaged_at_source(&snapshot, |database| {
            values.iter().for_each(|value| damage(database, *value));
        })
    };
    let mut flipped = snapshot.clone();
    flipped[values[0]] ^= 1;
    let cases = [
        ("a bit is flipped in transit", flipped),
        (
            "it is truncated",
            snapshot[..snapshot.len() - PAGE].to_vec(),
        ),
        (
            "it has no meta page",
            at_source(|database, _| database[..2 * PAGE].fill(0)),
        ),
        (
            "a leaf is lost",
            at_source(|database, value| database[value / PAGE * PAGE..][..PAGE].fill(0)),
        ),
        (
            "the length of a value exceeds its record",
            at_source(|database, value| database[value - 1] = 0x7f),
        ),
    ];

    let (sandbox, former, mut spec) = sandbox_before_restore();
    let names = names_on_volume(&sandbox);
    for (case, snapshot) in cases {
        set_restore_url(&mut spec, &snapshots::serve(snapshot));
        let refusal = Executor::start(&sandbox, &spec).refusal();
        assert!(
            matches!(refusal, Refusal::NotRestored { .. }),
            "{case}: {refusal}"
        );
        let log = fs::read_to_string(sandbox.path().join("stderr")).unwrap();
        assert!(
            !format!("{refusal} {log}").contains(SECRET_VALUE),
            "{case}: {log}"
        );
        let left = names_on_volume(&sandbox);
        assert!(
            left.iter().all(|name| names.contains(name)),
            "{case}: {left:?}"
        );
    }
    let executor = Executor::answering(&sandbox, &former);
    assert_eq!(sandbox.get("owner"), "former");
    executor.stop();
}

#[test]
fn an_untested_version_keeps_the_copy_of_etcdutl() {
    let sandbox = Sandbox::new();
    let later = format!(
        "#!/bin/sh\n[ \"$1\" != --version ] || exec echo 'etcd Version: 3.8.0'\nexec {}/etcd \"$@\"",
        etcd_directory().display()
    );
    sandbox.replace_program("etcd", later.as_bytes());
    let mut spec = sandbox.spec("untested");
    set_restore_url(&mut spec, &snapshots::serve(small_snapshot()));
    let executor = Executor::answering(&sandbox, &spec);
    assert!(!was_merged(&executor));
    assert_eq!(sandbox.get("owner"), SECRET_VALUE);
    executor.stop();
}
