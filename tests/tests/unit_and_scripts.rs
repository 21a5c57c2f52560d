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

/// Ubuntu would choose zstd, which dpkg of Debian 11 cannot unpack.
#[test]
fn packages_are_packed_with_xz() {
    assert!(
        read("packages/build")
            .unwrap()
            .contains("DPKG_DEB_COMPRESSOR_TYPE:-xz}")
    );
}

/// A master that takes the lead does not know the failover timeout (MESOS-4659).
#[test]
fn no_text_promises_that_mesos_ends_the_members() {
    for name in [
        "packages/etcd-mesos/prerm",
        "docs/install.md",
        "docs/uninstall.md",
        "docs/options.md",
    ] {
        let text = read(name).unwrap().replace('\n', " ");
        assert!(text.contains("another master"), "{name}");
    }
}
