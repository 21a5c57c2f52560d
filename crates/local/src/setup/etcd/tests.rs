//! With small scripts in place of etcd, and no network.

use std::ffi::OsString;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

fn script(path: &Path, text: &str) {
    etcd_launch::write_executable(path, text).unwrap();
}

/// A server that prints a version, with the client beside it.
fn programs(directory: &Path, version: &str) {
    let says = format!("#!/bin/sh\necho 'etcd Version: {version}'\necho 'Git SHA: x'\n");
    script(&directory.join(SERVER), &says);
    script(&directory.join(CLIENT), "#!/bin/sh\n");
}

fn ensure_scripts(cache: &Path, builds: &AtomicUsize) -> Result<EtcdBinaries> {
    ensure_with(cache, "3.5.30", &|_| {}, |scratch| {
        builds.fetch_add(1, Ordering::Relaxed);
        programs(&scratch.join("usr/bin"), "3.5.30");
        Ok(())
    })
}

#[test]
fn other_binaries_of_the_same_version_get_an_archive_of_their_own() {
    let [cache, directory] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    programs(directory.path(), "3.5.30");
    let etcd = EtcdBinaries {
        dir: directory.path().to_owned(),
        version: "3.5.30".to_owned(),
    };
    let packed_client = || {
        let output = Command::new("tar")
            .arg("-xOzf")
            .arg(archive(&etcd, cache.path()).unwrap())
            .arg("etcd-v3.5.30-linux-amd64/etcdctl")
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    assert_eq!(packed_client(), "#!/bin/sh\n");
    script(&etcd.etcdctl(), "#!/bin/sh\necho patched\n");
    assert_eq!(packed_client(), "#!/bin/sh\necho patched\n");
}

#[test]
fn versions_are_read_from_what_etcd_prints() {
    #[track_caller]
    fn check(output: &str, expected: Option<&str>) {
        let read = version_in(output).map(|(version, _)| version);
        assert_eq!(read.as_deref(), expected, "{output}");
    }
    check("etcd Version: 3.5.30\nGit SHA: x\n", Some("3.5.30"));
    check("etcd Version: 3.8.0-alpha.0\n", Some("3.8.0-alpha.0"));
    check("etcd Version: 3.5\n", None);
    check("etcd Version: 3.5.1/../../x\n", None);
    check("etcdctl version: 3.5.30\n", None);
    check("", None);
}

#[test]
fn what_was_built_is_kept() {
    let cache = tempfile::tempdir().unwrap();
    let builds = AtomicUsize::new(0);
    let first = ensure_scripts(cache.path(), &builds).unwrap();
    assert!(first.dir.ends_with("etcd-3.5.30") && first.etcdctl().is_file());
    assert_eq!(first.etcdutl(), None);
    assert_eq!(ensure_scripts(cache.path(), &builds).unwrap(), first);
    assert_eq!(builds.load(Ordering::Relaxed), 1);
    assert!(!cache.path().join("etcd-scratch").exists());

    // A cache that lost a program is filled again.
    fs::remove_file(first.etcdctl()).unwrap();
    ensure_scripts(cache.path(), &builds).unwrap();
    assert!(first.etcdctl().is_file());
    assert_eq!(builds.load(Ordering::Relaxed), 2);
}

#[test]
fn many_ask_and_one_builds() {
    let cache = tempfile::tempdir().unwrap();
    let builds = AtomicUsize::new(0);
    std::thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| ensure_scripts(cache.path(), &builds).unwrap());
        }
    });
    assert_eq!(builds.load(Ordering::Relaxed), 1);
}

#[test]
fn a_server_that_does_not_run_here_is_not_kept() {
    let cache = tempfile::tempdir().unwrap();
    let result = ensure_with(cache.path(), "3.5.30", &|_| {}, |scratch| {
        let server = scratch.join("usr/bin/etcd");
        script(
            &server,
            "#!/bin/sh\necho 'GLIBC_9.9 not found' >&2\nexit 127\n",
        );
        Ok(())
    });
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains("GLIBC_9.9 not found"), "{error}");
    assert!(!cache.path().join("etcd-3.5.30").exists());
}

#[test]
fn etcd_on_path() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let look = |names: &[&str]| {
        let path: OsString = std::env::join_paths(names.iter().map(|n| at(n))).unwrap();
        on_path(&path, directory.path())
    };
    script(
        &at("server-alone/etcd"),
        "#!/bin/sh\necho 'etcd Version: 3.5.1'\n",
    );
    programs(&at("good"), "3.5.30");
    programs(&at("old"), "3.3.27");
    programs(&at("not-executable"), "3.5.30");
    let mode = fs::Permissions::from_mode(0o644);
    fs::set_permissions(at("not-executable/etcd"), mode).unwrap();

    assert_eq!(look(&["server-alone", "not-executable"]).unwrap(), None);
    let found = look(&["server-alone", "good", "old"]).unwrap().unwrap();
    assert_eq!(
        (found.dir, found.version),
        (at("good"), "3.5.30".to_owned())
    );
    let error = format!("{:#}", look(&["old", "good"]).unwrap_err());
    assert!(
        error.contains("version 3.3.27 is too old, 3.4 or newer is needed"),
        "{error}"
    );
}

#[test]
fn what_can_be_built() {
    for (text, expected) in [("3.6.17", true), ("latest", false), ("3.6", false)] {
        assert_eq!(is_release(text), expected, "{text}");
    }
}
