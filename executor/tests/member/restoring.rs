//! A new cluster that begins with a snapshot.

use std::fs;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::thread::sleep;
use std::time::Duration;

use etcd_launch::{Refusal, SNAPSHOT_FILE};

use crate::etcd_program::etcd_directory;
use crate::executor::Executor;
use crate::sandbox::{Sandbox, superseded};

#[test]
fn a_new_cluster_has_the_data_of_the_snapshot() {
    let old = Sandbox::new();
    let executor = Executor::answering(&old, &old.spec("restoring-1"));
    old.put("owner", "alice");
    let snapshot = old.path().join("old.db");
    old.save_snapshot(&snapshot);
    executor.stop();

    let new = Sandbox::new();
    let mut spec = new.spec("restoring-2");
    spec.restore_from = Some("http://example.org/old.db".into());
    let whole = fs::read(&snapshot).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    // An archive may lack the file.
    for bad in [None, Some(&damaged[..]), Some(&whole[..whole.len() / 2])] {
        let file = new.path().join(SNAPSHOT_FILE);
        let _ = fs::remove_file(&file);
        if let Some(bad) = bad {
            fs::write(&file, bad).unwrap();
        }
        let refusal = Executor::start(&new, &spec).refusal();
        assert!(matches!(refusal, Refusal::NotRestored { .. }), "{refusal}");
        assert!(!new.data().join("member").exists());
        assert!(!file.exists());
    }
    fs::write(new.path().join(SNAPSHOT_FILE), &whole).unwrap();
    let executor = Executor::answering(&new, &spec);
    let phases = ["preparing", "restoring", "etcd started", "answering"];
    assert_eq!(executor.phases(), phases);
    assert_eq!(new.get("owner"), "alice");
    new.put("owner", "bob");
    executor.stop();
    // The next launch of an initial member may still name the snapshot.
    let executor = Executor::answering(&new, &spec);
    assert_eq!(new.get("owner"), "bob");
    executor.stop();
}

/// etcd writes its database later than its log.
#[test]
fn a_reseeded_cluster_has_all_that_the_log_has() {
    let sandbox = Sandbox::new();
    let old = sandbox.spec("reseeding-1");
    let executor = Executor::answering(&sandbox, &old);
    sandbox.put("owner", "alice");
    executor.kill();
    let mut new = sandbox.spec("reseeding-2");
    let former = superseded(&old.identity);
    new.history.superseded = vec![former];
    new.reseed_from = Some(former);
    let executor = Executor::answering(&sandbox, &new);
    assert_eq!(sandbox.get("owner"), "alice");
    executor.stop();
}

#[test]
fn a_rollback_needs_no_space_for_a_copy() {
    let sandbox = Sandbox::new();
    let mut old = sandbox.spec("in-place-0");
    let mut executor = Executor::answering(&sandbox, &old);
    // Several leaves below a branch.
    let value = "x".repeat(1500);
    (0..12).for_each(|number| sandbox.put(&format!("key-{number}"), &value));
    let database = sandbox.data().join("member/snap/db");
    let inode = fs::metadata(&database).unwrap().ino();

    for round in 1..=2 {
        sandbox.put("round", &round.to_string());
        executor.kill();
        let mut new = sandbox.spec(&format!("in-place-{round}"));
        let former = superseded(&old.identity);
        (new.history.superseded, new.reseed_from) = (vec![former], Some(former));
        new.history.volume_bytes = 1;
        executor = Executor::answering(&sandbox, &new);
        assert_eq!(fs::metadata(&database).unwrap().ino(), inode);
        assert_eq!(sandbox.get("round"), round.to_string());
        assert!((0..12).all(|number| sandbox.get(&format!("key-{number}")) == value));
        assert!(sandbox.revision() > round * etcd_launch::NEW_REVISIONS);
        let log = executor.log();
        assert!(!log.contains("readiness notification"), "{log}");
        old = new;
    }
    executor.stop();
}

/// The temporary etcd has applied the log, and ends before it has committed that to the database.
#[test]
fn a_reseed_deletes_no_log_that_the_database_lacks() {
    let sandbox = Sandbox::new();
    let old = sandbox.spec("unfinished-1");
    Executor::answering(&sandbox, &old).stop();

    let etcd = etcd_directory().join("etcd");
    let etcd = etcd.display();
    let loses_its_last_commit = format!(
        r#"#!/bin/sh
        case "$*" in
        --version) exec {etcd} "$@" ;;
        *--force-new-cluster*)
            {etcd} "$@" --backend-batch-interval=1h &
            trap 'kill -9 $! $$' TERM
            wait ;;
        *) exec {etcd} "$@" --backend-batch-interval=1h ;;
        esac"#
    );
    sandbox.replace_program("etcd", loses_its_last_commit.as_bytes());
    let executor = Executor::answering(&sandbox, &old);
    sandbox.put("owner", "alice");
    executor.kill();

    let mut new = sandbox.spec("unfinished-2");
    let former = superseded(&old.identity);
    (new.history.superseded, new.reseed_from) = (vec![former], Some(former));
    new.history.volume_bytes = 1;
    let refusal = Executor::start(&sandbox, &new).refusal();
    assert!(
        refusal.to_string().contains("may lack the end"),
        "{refusal}"
    );

    sandbox.replace_program("etcd", format!("#!/bin/sh\nexec {etcd} \"$@\"").as_bytes());
    let executor = Executor::answering(&sandbox, &new);
    assert_eq!(sandbox.get("owner"), "alice");
    executor.stop();
}

/// A stand-in around the real etcd widens the moment in which it serves, and has no handler for SIGTERM yet.
#[test]
fn a_reseed_stops_its_temporary_etcd_only_once_that_handles_sigterm() {
    let sandbox = Sandbox::new();
    let old = sandbox.spec("late-handler-1");
    Executor::answering(&sandbox, &old).stop();

    let relay = UnixDatagram::bind(sandbox.path().join("relay")).unwrap();
    relay
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let etcd = etcd_directory().join("etcd");
    let (etcd, directory) = (etcd.display(), sandbox.path().display());
    let has_a_late_handler = format!(
        r#"#!/bin/sh
        case "$*" in
        --version) exec {etcd} "$@" ;;
        *--force-new-cluster*)
            printf %s "$NOTIFY_SOCKET" >{directory}/notify-socket
            trap 'if [ -e {directory}/handler ]; then kill $!; else kill -9 $!; fi; wait' TERM
            NOTIFY_SOCKET={directory}/relay {etcd} "$@" --backend-batch-interval=1h &
            wait ;;
        *) exec {etcd} "$@" --backend-batch-interval=1h ;;
        esac"#
    );
    sandbox.replace_program("etcd", has_a_late_handler.as_bytes());
    let executor = Executor::answering(&sandbox, &old);
    sandbox.put("owner", "alice");
    executor.kill();

    let mut new = sandbox.spec("late-handler-2");
    let former = superseded(&old.identity);
    (new.history.superseded, new.reseed_from) = (vec![former], Some(former));
    let mut executor = Executor::start(&sandbox, &new);
    let mut notification = [0; 64];
    let length = relay.recv(&mut notification).unwrap();
    // The length of the injected delay: the executor reads etcd's metrics every 100 ms.
    sleep(Duration::from_secs(1));
    fs::write(sandbox.path().join("handler"), "").unwrap();
    let socket = fs::read_to_string(sandbox.path().join("notify-socket")).unwrap();
    let relayed = SocketAddr::from_abstract_name(socket.trim_start_matches('@'))
        .and_then(|address| relay.send_to_addr(&notification[..length], &address));

    executor.wait_until_answering();
    relayed.unwrap();
    assert_eq!(sandbox.get("owner"), "alice");
    executor.stop();
}
