//! What the Debian package tells systemd, dpkg and operators.

use std::fs;
use std::path::Path;

fn read(name: &str) -> std::io::Result<String> {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    fs::read_to_string(project.join(name))
}

#[test]
fn the_unit_keeps_backups_and_restarts_after_trouble_with_disks() {
    let unit = read("packages/etcd-mesos/etcd-mesos.service").unwrap();
    // Both give the service a /var/tmp of its own, which is deleted at each stop.
    assert!(!unit.contains("PrivateTmp") && !unit.contains("DynamicUser"));
    assert!(unit.contains("\nRestartPreventExitStatus=64 69\n"));
}
