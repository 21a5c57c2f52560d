//! Tests a volume with directories that the member's user cannot access, such as ext4's
//! `lost+found`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use etcd_launch::{LaunchSpec, Refusal};

use crate::executor::Executor;
use crate::sandbox::{Sandbox, superseded};

/// A directory with restricted permissions. Dropping it makes the directory accessible again, so
/// that the sandbox can be deleted.
struct RestrictedDirectory(PathBuf);

impl RestrictedDirectory {
    fn new(directory: &Path, mode: u32) -> Self {
        fs::create_dir_all(directory).unwrap();
        fs::set_permissions(directory, Permissions::from_mode(mode)).unwrap();
        RestrictedDirectory(directory.to_owned())
    }
}

impl Drop for RestrictedDirectory {
    fn drop(&mut self) {
        let _ = fs::set_permissions(&self.0, Permissions::from_mode(0o700));
    }
}

/// Starts an executor that is subject to file permissions, even if the test runs as root.
fn start_unprivileged(sandbox: &Sandbox, spec: &LaunchSpec) -> Executor {
    if !rustix::process::geteuid().is_root() {
        return Executor::start(sandbox, spec);
    }
    let dropped_caps = "-dac_override,-dac_read_search";
    let script = format!(
        "#!/bin/sh\nexec setpriv --inh-caps={dropped_caps} --bounding-set={dropped_caps} '{}' \"$@\"",
        env!("CARGO_BIN_EXE_etcd-executor")
    );
    let wrapper = sandbox.path().join("unprivileged");
    etcd_launch::write_executable(&wrapper, script).unwrap();
    let log = sandbox.path().join("stderr");
    fs::File::create(&log).unwrap();
    Executor::start_with(sandbox, spec, &wrapper, &log)
}

#[test]
fn unreadable_directories_do_not_fail_a_reseed() {
    let sandbox = Sandbox::new();
    let old = sandbox.spec("foreign-1");
    let executor = Executor::answering(&sandbox, &old);
    sandbox.put("owner", "alice");
    executor.stop();
    let _unreadable = ["lost+found", "copies/of-root"]
        .map(|name| RestrictedDirectory::new(&sandbox.data().join(name), 0o000));

    let mut new = sandbox.spec("foreign-2");
    let former = superseded(&old.identity);
    new.history.superseded = vec![former];
    new.history.superseded_can_go = true;
    new.history.volume_bytes = 1 << 30;
    new.reseed_from = Some(former);
    let mut executor = start_unprivileged(&sandbox, &new);
    executor.wait_until_answering();
    assert_eq!(sandbox.get("owner"), "alice");
    executor.stop();
}

#[test]
fn the_error_of_an_unwritable_volume_names_the_file() {
    let sandbox = Sandbox::new();
    let _read_only = RestrictedDirectory::new(&sandbox.data(), 0o500);
    let refusal = start_unprivileged(&sandbox, &sandbox.spec("foreign-3")).refusal();
    let Refusal::VolumeUnusable { why, .. } = refusal else {
        panic!("{refusal:?}")
    };
    let file = format!(
        "{}/{}",
        etcd_launch::DATA_DIRECTORY,
        etcd_launch::guard::GUARD_FILE
    );
    assert!(
        why.contains(&file) && why.contains("Permission denied"),
        "{why}"
    );
}
