//! A new learner whose announcement arrives inside the leader's snapshot.

use std::path::Path;
use std::time::Duration;

use etcd_client::{Client, GetOptions};
use etcd_launch::LaunchSpec;
use futures_util::future::join_all;
use tokio::runtime::Runtime;

use crate::etcd_program::{etcd_directory, etcd_of_minor};
use crate::executor::{Executor, wait_until};
use crate::sandbox::{CLIENT_PORT, Sandbox};
use crate::snapshot_proxy::SnapshotProxy;

/// etcd keeps 5,000 entries for followers, so a learner needs a snapshot after more writes.
const WRITERS: i64 = 60;
const KEYS_PER_WRITER: i64 = 100;

const RESTART_MESSAGE: &str = "restarting the learner";

/// A cluster of one member with a trimmed log, and a learner that has been added but not started.
struct Cluster {
    // The executor comes first, since it has to end before its sandbox is removed.
    _leader_executor: Executor,
    leader: Sandbox,
    learner: Sandbox,
    learner_spec: LaunchSpec,
    proxy: SnapshotProxy,
    runtime: Runtime,
}

impl Cluster {
    fn new(binaries: &Path) -> Self {
        let [leader, learner, proxy_sandbox] =
            [(); 3].map(|()| Sandbox::with_etcd(binaries));
        let mut spec = leader.spec("late-learner");
        spec.tuning.snapshot_count = 100;
        let leader_executor = Executor::answering(&leader, &spec);
        let runtime = Runtime::new().unwrap();
        runtime.block_on(fill_with_keys(&leader));

        let mut learner_spec = leader.add_member(&spec, &proxy_sandbox, true);
        learner_spec.listen_host = Some(learner.host().to_string());
        let proxy = SnapshotProxy::start(&runtime, proxy_sandbox.host(), learner.host());
        Cluster {
            _leader_executor: leader_executor,
            leader,
            learner,
            learner_spec,
            proxy,
            runtime,
        }
    }

    /// Starts the learner, and lets a snapshot through only once that has its announcement.
    fn start_late_learner(&self, transfer_duration: Duration) -> Executor {
        let executor = Executor::start(&self.learner, &self.learner_spec);
        let name = self.learner_spec.pod.task_name();
        wait_until("the leader has applied the learner's announcement", || {
            self.runtime.block_on(async {
                let list = connect(&self.leader).await.member_list().await.unwrap();
                list.members().iter().any(|member| member.name() == name)
            })
        });
        self.proxy.allow_snapshots(transfer_duration);
        executor
    }

    /// Gives the learner a request timeout of 25 s, so that a restart is quicker on a busy machine too.
    fn with_long_timeout(mut self) -> Self {
        self.learner_spec.tuning.election_timeout_ms = 10_000;
        self
    }

    fn assert_learner_votes_with_all_data(&self) {
        wait_until("the learner is promoted", || {
            self.leader.promote(self.learner_spec.identity.member_id)
        });
        self.leader.put("after", "the promotion");
        assert_eq!(self.learner.get("after"), "the promotion");
        let count = self.runtime.block_on(async {
            let options = GetOptions::new().with_prefix().with_count_only();
            let mut client = connect(&self.learner).await;
            client.get("fill/", Some(options)).await.unwrap().count()
        });
        assert_eq!(count, WRITERS * KEYS_PER_WRITER);
    }
}

async fn connect(sandbox: &Sandbox) -> Client {
    let url = format!("http://{}:{CLIENT_PORT}", sandbox.host());
    Client::connect([url], None).await.unwrap()
}

async fn fill_with_keys(sandbox: &Sandbox) {
    let client = connect(sandbox).await;
    let write = async |writer| {
        let mut client = client.clone();
        for key in 0..KEYS_PER_WRITER {
            let key = format!("fill/{writer}/{key}");
            client.put(key, [b'v'; 300], None).await.unwrap();
        }
    };
    join_all((0..WRITERS).map(write)).await;
}

/// The command lines with which the executor has started etcd.
fn etcd_command_lines(executor: &Executor) -> Vec<String> {
    let log = executor.log();
    let lines = log
        .lines()
        .filter(|line| line.contains("starting etcd command="));
    lines.map(str::to_owned).collect()
}

fn assert_restarted_once_and_serves(minor: u16) {
    let cluster = Cluster::new(&etcd_of_minor(minor)).with_long_timeout();
    let mut executor = cluster.start_late_learner(Duration::ZERO);
    executor.wait_until_answering();

    assert_eq!(
        executor.phases(),
        ["preparing", "etcd started", "etcd started", "answering"]
    );
    let log = executor.log();
    assert_eq!(log.matches(RESTART_MESSAGE).count(), 1, "{log}");
    assert!(!log.contains("failed to publish local member"), "{log}");
    let checks_data = |start: &String| {
        start.contains("InitialCorruptCheck=true") || start.contains("corrupt-check=true")
    };
    assert_eq!(
        Vec::from_iter(etcd_command_lines(&executor).iter().map(checks_data)),
        [true, false]
    );
    cluster.assert_learner_votes_with_all_data();

    // Only that one start skips the check.
    executor.etcd().kill();
    executor.wait_until_answering();
    assert!(checks_data(&etcd_command_lines(&executor)[2]));
}

/// The executor dies when it has killed etcd, or when the second etcd has started.
fn assert_survives_kill_during_restart(minor: u16) {
    for starts_before_kill in [1, 2] {
        let mut cluster = Cluster::new(&etcd_of_minor(minor)).with_long_timeout();
        let executor = cluster.start_late_learner(Duration::ZERO);
        wait_until("the restart has begun", || {
            executor.log().contains(RESTART_MESSAGE)
                && etcd_command_lines(&executor).len() >= starts_before_kill
        });
        executor.kill();

        cluster.learner_spec.history.was_started = true;
        let executor = Executor::answering(&cluster.learner, &cluster.learner_spec);
        assert_eq!(etcd_command_lines(&executor).len(), 1);
        cluster.assert_learner_votes_with_all_data();
    }
}

#[test]
fn etcd_3_5_is_restarted_once_and_serves() {
    assert_restarted_once_and_serves(5);
}

#[test]
fn etcd_3_6_is_restarted_once_and_serves() {
    assert_restarted_once_and_serves(6);
}

#[test]
fn etcd_3_7_is_restarted_once_and_serves() {
    assert_restarted_once_and_serves(7);
}

#[test]
fn etcd_3_5_survives_a_kill_during_the_restart() {
    assert_survives_kill_during_restart(5);
}

#[test]
fn etcd_3_6_survives_a_kill_during_the_restart() {
    assert_survives_kill_during_restart(6);
}

#[test]
fn etcd_3_7_survives_a_kill_during_the_restart() {
    assert_survives_kill_during_restart(7);
}

#[test]
fn a_learner_with_a_slow_transfer_is_not_restarted() {
    let cluster = Cluster::new(etcd_directory());
    // The transfer outlasts etcd's request timeout of 7 s.
    let mut executor = cluster.start_late_learner(Duration::from_secs(8));
    executor.wait_until_answering();

    assert!(executor.log().contains("failed to publish local member"));
    assert_eq!(
        executor.phases(),
        ["preparing", "etcd started", "answering"]
    );
    cluster.assert_learner_votes_with_all_data();
}
