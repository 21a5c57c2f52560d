//! Tests of the release files that `make dist` builds, on each platform that can be run or emulated
//! on the test machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd_tests::machine::Machine;
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::{Service, etcd};
use serde_json::json;

use crate::shell::Shell;

const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/dist");
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A script that runs an arm64 binary in a user namespace in which QEMU is registered with
/// `binfmt_misc` (needs Linux 6.7). Calling QEMU directly is not enough, because the executor
/// executes its own binary again.
const EMULATION_WRAPPER: &str = r#"#!/bin/sh
exec unshare --user --map-root-user --mount sh -euc '
    mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
    printf %s ":arm64:M:18:\xb7\x00::/usr/bin/qemu-aarch64:P" >/proc/sys/fs/binfmt_misc/register
    exec "$0" "$@"' BINARY "$@"
"#;

/// Commands that build a stand-in for `bcryptprimitives.dll` of Windows 10, which Wine 8 lacks. The
/// stand-in forwards `ProcessPrng` to the older random number function of `advapi32`.
const BUILD_STAND_IN_DLL: &str =
    "echo 'EXPORTS ProcessPrng = advapi32.SystemFunction036' >forward.def
    ld -m i386pep --shared --entry 0 -o bcryptprimitives.dll forward.def";

/// Returns the path of a release file, after checking the file against `SHA256SUMS`.
pub(crate) fn verified_release_file(name: &str) -> PathBuf {
    let check = format!("grep -F ' {name}' SHA256SUMS | sha256sum --check --quiet");
    let checked = Command::new("sh")
        .args(["-c", &check])
        .current_dir(DIST)
        .status();
    assert!(checked.expect("run make dist").success(), "{name}");
    Path::new(DIST).join(name)
}

fn unpack(platform: &str, destination: &Path) -> PathBuf {
    let name = format!("etcd-mesos-{VERSION}-{platform}");
    assert!(
        Command::new("tar")
            .arg("-xf")
            .arg(verified_release_file(&format!("{name}.tar.gz")))
            .current_dir(destination)
            .status()
            .unwrap()
            .success()
    );
    destination.join(name)
}

fn install_emulators() {
    etcd_local::setup::machine::ensure_emulators(
        &etcd_local::cache_directory().unwrap(),
        &|step| eprintln!("{step}"),
    )
    .unwrap();
}

#[test]
fn the_mission_with_the_release_binaries() {
    let directory = tempfile::tempdir().unwrap();
    let binaries = unpack("linux-amd64", directory.path());
    crate::mission::run_on(
        &Machine::new("etcd release")
            .unwrap()
            .with_programs_in(&binaries)
            .unwrap(),
    );
}

#[test]
fn the_first_name_server_decides() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net", "--mount", "python3"])
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/name_servers/run.py"))
        .arg(unpack("linux-amd64", directory.path()))
        .arg(etcd_tests::programs::etcd_directory().unwrap())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn the_cli_resolves_what_glibc_resolves() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--net", "--mount", "python3"])
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/name_servers/compare.py"
        ))
        .arg(unpack("linux-amd64", directory.path()).join("dcos-etcd"))
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[tokio::test]
async fn arm64_deploys_backs_up_and_restores_under_qemu() {
    install_emulators();
    let mut service = Service::on_agents(1).await.unwrap();
    let arm64 = unpack("linux-arm64", service.root());
    let emulated = service.root().join("emulated");
    fs::create_dir(&emulated).unwrap();
    for name in ["etcd-scheduler", "etcd-executor", "dcos-etcd"] {
        etcd_local::write_executable(
            &emulated.join(name),
            EMULATION_WRAPPER.replace("BINARY", arm64.join(name).to_str().unwrap()),
        )
        .unwrap();
    }
    service.use_programs_in(&emulated);
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    let shell =
        Shell::for_service(&service, &format!("PATH={}:$PATH", emulated.display()));
    let status = shell.healthy(1);
    etcd::put(&status, "key", "saved").await.unwrap();
    shell.run("dcos-etcd backup save backup.db");
    assert_eq!(shell.run("dcos-etcd backup get backup.db key"), "saved");
    etcd::put(&status, "key", "replaced").await.unwrap();
    shell.run("dcos-etcd restore latest --yes --wait");
    assert_eq!(
        etcd::get(&shell.healthy(1), "key").await.unwrap().unwrap(),
        "saved"
    );
}

#[tokio::test]
async fn an_agent_of_another_architecture_is_named() {
    let mut service = Service::on_agents(1).await.unwrap();
    let executor = unpack("linux-arm64", service.root()).join("etcd-executor");
    // Set the ELF header's machine type to an architecture for which no host has an emulator.
    let mut binary = fs::read(&executor).unwrap();
    binary[18] = 1;
    fs::write(&executor, binary).unwrap();
    service.set_option("scheduler", "executor", json!(executor));
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    Shell::for_service(&service, "").wait_for("dcos-etcd status", |status| {
        status.contains("another CPU architecture")
    });
}

#[tokio::test]
async fn the_windows_cli_of_the_repository_operates_a_cluster_under_wine() {
    install_emulators();
    let service = Service::deployed().await.unwrap();
    let repository = unpack("dcos", service.root());
    let shell = Shell::for_service(
        &service,
        r#"export WINEDEBUG=-all WINEDLLOVERRIDES=bcryptprimitives=b,n; windows() { wine dcos-etcd.exe "$@"; }"#,
    );
    let hash_path = ".packages[0].resource.cli.binaries.windows[].contentHash[0].value";
    shell.run(&format!(
        "cd {}; python3 -m zipfile -e $(jq -r '{hash_path}' repo-v5.json)/dcos-etcd.zip ~; mv ~/bin/dcos-etcd.exe ~",
        repository.display()
    ));
    shell.run(BUILD_STAND_IN_DLL);
    let before = shell.healthy(3);
    assert!(
        shell
            .run("windows status")
            .contains("3 of 3 voters healthy")
    );
    shell.run("windows pod replace etcd-2 --wait");
    let replaced = shell.healthy(3);
    assert_ne!(member_ids(&replaced)[2], member_ids(&before)[2]);
    fs::write(
        shell.0.join("options.json"),
        "\u{feff}{\"etcd\": {\"heartbeat_interval\": 120}}\r\n",
    )
    .unwrap();
    shell.run(r"windows update start --options '.\options.json' --wait");
    assert!(
        task_ids(&shell.healthy(3))
            .iter()
            .all(|task| !task_ids(&replaced).contains(task))
    );
    assert!(
        shell
            .run("windows snapshot save a.db && windows backup keys a.db")
            .contains("Keys: 0")
    );
}
