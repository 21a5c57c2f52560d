//! The system tests that `make test` runs. They are a separate test binary, so that `make test`
//! need not compile the other system tests.

mod compare_decisions;
mod coverage;
#[path = "../system/mission.rs"]
mod mission;
#[path = "../system/shell.rs"]
#[expect(dead_code, reason = "shared with the other system tests")]
mod shell;
mod uninstall_options;

use std::fs;
use std::process::Command;

use etcd_tests::Machine;
use etcd_tests::programs::own_program;

#[test]
fn mission_install_replace_update_tls_scale_backup_restore() {
    mission::run_on(&Machine::new("etcd mission").unwrap());
}

#[test]
fn up_shows_the_error_of_a_scheduler_that_exits() {
    let machine = Machine::new("etcd-failing-scheduler").unwrap();
    machine.up(&["--no-install", "--agents", "1"]).unwrap();
    let sandbox = machine.root().join("services/etcd");
    fs::create_dir_all(&sandbox).unwrap();
    fs::write(sandbox.join("state"), "a file in place of the directory").unwrap();
    let error = machine.up(&["--agents", "1"]).unwrap_err().to_string();
    assert!(
        error.contains("the scheduler exited") && error.contains("etcd/state"),
        "{error}"
    );
}

#[test]
fn scheduler_notes_comments_in_its_options_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (text, has_note) in [
        (r#"{"node": {"count": 5}}"#, false),
        (r#"{"node": {"count": 5,}} // two may fail"#, true),
    ] {
        fs::write(&file, text).unwrap();
        let output = Command::new(own_program("etcd-scheduler").unwrap())
            .env_clear()
            .args(["--masters", "127.0.0.1:1", "--etcd-dir", "/opt/etcd"])
            .args(["--print-config", "--options"])
            .arg(file.path())
            .output()
            .unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stdout.contains("node.count = 5"), "{text}: {stderr}");
        assert_eq!(stderr.contains("dcos package install"), has_note, "{text}");
    }
}
