//! Tests of the Debian package's systemd unit, and of the error messages of the release and setup
//! scripts.

use std::fs;
use std::path::Path;
use std::process::Command;

fn read(name: &str) -> std::io::Result<String> {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(project.join(name))
}

#[test]
fn the_unit_keeps_backups_and_restarts_after_trouble_with_disks() {
    let unit = read("packages/etcd-mesos/etcd-mesos.service").unwrap();
    // Either setting would give the service a private /var/tmp, which systemd deletes with any
    // backups in it at each stop.
    assert!(!unit.contains("PrivateTmp") && !unit.contains("DynamicUser"));
    assert!(unit.contains("\nRestartPreventExitStatus=64 69\n"));
}

#[test]
fn a_release_needs_an_etcd_archive_with_its_checksum() {
    let directory = tempfile::tempdir().unwrap();
    let archive = "etcd-v3.7.5-linux-amd64.tar.gz";
    fs::write(directory.path().join(archive), "").unwrap();
    for (name, checksum, expected) in [
        (archive, "", "and its ETCD_SHA256"),
        (archive, "abc", "does not have the SHA-256"),
        ("etcd.tar.gz", "abc", "under that name"),
        ("etcd-v3.6.0-linux-amd64.tar.gz", "abc", "does not exist"),
    ] {
        let output =
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../packages/dist"))
                .env("ETCD_ARCHIVE", directory.path().join(name))
                .env("ETCD_SHA256", checksum)
                .output()
                .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && error.contains(expected),
            "{error}"
        );
    }
}

#[test]
fn the_preflight_names_all_missing_packages_at_once() {
    let path = tempfile::tempdir().unwrap();
    let last_line = || {
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../crates/local/install-packages"
        );
        let output = Command::new(script)
            .env_clear()
            .env("PATH", path.path())
            .output()
            .unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && error.contains("missing: readelf"),
            "{error}"
        );
        error.lines().last().unwrap().to_owned()
    };
    let all = "protobuf-compiler libprotobuf-dev g++ gcc binutils python3-venv";
    assert!(last_line().contains(&format!("Debian calls them: {all}")));
    for stand_in in ["apt-get", "id"] {
        etcd_local::write_executable(&path.path().join(stand_in), "#!/bin/sh\necho 1000")
            .unwrap();
    }
    assert!(last_line().contains(&format!(
        "sudo apt-get install -y --no-install-recommends {all}"
    )));
}
