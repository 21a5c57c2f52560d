//! Tests the exit code and output of the script `tests/compare-decisions`, in a scratch repository
//! where a shell script stands in for the simulation.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

const FAKE_CARGO_SCRIPT: &str = r#"#!/bin/sh
case "$*" in *--no-run*) exit 0 ;; esac
exec sh simulation >>"$ETCD_SIMULATION_DIGESTS"
"#;

const FAKE_SIMULATION_SCRIPT: &str = "echo suite/0 aa 0 0 0; echo suite/1 bb 0 0 0";

fn git(root: &Path, arguments: &[&str]) {
    let status = Command::new("git")
        .args(["-c", "user.name=test", "-c", "user.email=test@example.com"])
        .args(arguments)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .current_dir(root)
        .status();
    assert!(
        status.is_ok_and(|status| status.success()),
        "git {arguments:?}"
    );
}

#[test]
fn a_panic_a_missing_seed_and_a_difference_fail_the_comparison() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    fs::create_dir(root.join("tests")).unwrap();
    fs::write(
        root.join("tests/compare-decisions"),
        include_str!("../../compare-decisions"),
    )
    .unwrap();
    fs::write(root.join("cargo"), FAKE_CARGO_SCRIPT).unwrap();
    fs::set_permissions(root.join("cargo"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(root.join("simulation"), FAKE_SIMULATION_SCRIPT).unwrap();
    git(root, &["init", "--quiet"]);
    git(root, &["add", "."]);
    git(root, &["commit", "--quiet", "--message", "base"]);

    for (simulation, code, expected) in [
        (FAKE_SIMULATION_SCRIPT, 0, "0 of 2 seeds differ"),
        (
            &format!("{FAKE_SIMULATION_SCRIPT}; exit 101"),
            1,
            "fails in the working tree",
        ),
        ("echo suite/0 aa 0 0 0", 1, "MISSING suite/1"),
        (
            &FAKE_SIMULATION_SCRIPT.replace("bb", "cc"),
            1,
            "differs suite/1",
        ),
        ("exit 101", 2, "has written no digests"),
    ] {
        fs::write(root.join("simulation"), simulation).unwrap();
        let output = Command::new("bash")
            .args(["tests/compare-decisions", "HEAD", "2"])
            .env("CARGO", root.join("cargo"))
            .current_dir(root)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{simulation}: {text}");
        assert!(text.contains(expected), "{simulation}: {text}");
    }
}
