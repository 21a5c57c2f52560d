//! Makes each background task of the scheduler panic. For an essential task the process must exit,
//! and any other task must be restarted and work again.

use std::collections::BTreeSet;
use std::fs;
use std::net::UdpSocket;
use std::path::PathBuf;

use etcd_local::Signal;
use etcd_local::cluster::{ClusterOptions, MesosTls};
use etcd_tests::scheduler::PATIENCE;
use etcd_tests::service::member_ids;
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper};
use serde_json::json;

use crate::shell::Shell;

const ESSENTIAL_TASKS: [&str; 4] = ["event-loop", "http-server", "lock", "mesos-session"];

/// The exit code of a Rust process whose main thread has panicked.
const EXIT_PANIC: i32 = 101;

/// A directory in which each running scheduler task has a file. Deleting a file makes its task
/// panic.
struct TaskFiles(PathBuf);

impl TaskFiles {
    fn for_next_start(service: &mut Service) -> Self {
        let directory = service.root().join("tasks");
        fs::create_dir(&directory).unwrap();
        service
            .set_variable("ETCD_SCHEDULER_TASK_FILES", directory.display().to_string());
        TaskFiles(directory)
    }

    fn restartable(&self) -> BTreeSet<String> {
        let files = fs::read_dir(&self.0).unwrap();
        let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
        names
            .filter(|name| !ESSENTIAL_TASKS.contains(&name.as_str()))
            .collect()
    }

    /// Makes `tasks` panic, and waits until `status` has reported each of them and all are running
    /// again.
    fn panic(&self, shell: &Shell, tasks: &BTreeSet<String>) {
        for task in tasks {
            fs::remove_file(self.0.join(task)).unwrap();
        }
        shell.wait_for("dcos-etcd status --json", |status| {
            tasks.iter().all(|task| {
                status.contains(&format!("task {task} has ended"))
                    && self.0.join(task).exists()
            })
        });
    }
}

#[tokio::test]
async fn an_essential_task_ends_the_process_and_a_deleted_state_can_be_copied_back() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option("node", "count", json!(1));
    let tasks = TaskFiles::for_next_start(&mut service);
    let shell = Shell::for_service(&service, "");
    for task in ESSENTIAL_TASKS {
        service.start_scheduler(None).unwrap();
        service.wait_until_healthy().await.unwrap();
        fs::remove_file(tasks.0.join(task)).unwrap();
        let exit = service.wait_until_scheduler_ends().await.unwrap();
        assert_eq!(exit.code(), Some(EXIT_PANIC), "{task}");
    }

    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    tasks.panic(&shell, &["state-file".to_owned()].into());
    fs::remove_dir_all(service.root().join("scheduler")).unwrap();
    let advice = shell.wait_for(
        r#"dcos-etcd status --json | jq -r '.conditions[] | select(.code == "state_deleted") | .remedies[0].text'"#,
        |advice| advice.contains('`'),
    );
    shell.run(advice.split('`').nth(1).unwrap());
    service.wait_until_scheduler_ends().await.unwrap();
    service.start_scheduler(None).unwrap();
    let after = service.wait_until_healthy().await.unwrap();
    assert_eq!(member_ids(&after), member_ids(&before));
    assert!(
        !fs::read_to_string(service.scheduler_log())
            .unwrap()
            .contains("without its persisted state")
    );
}

/// Pairs of a task and a command that prints a counter, which only that task increases while the
/// service is idle. The metrics are read from `$LEADER`, because backups do not take their
/// snapshots from the leader.
const COUNTERS: [(&str, &str); 5] = [
    ("agent-list", "cat $MASTER_LOG | grep -c 'call GET_AGENTS'"),
    (
        "mesos-role",
        "cat $MASTER_LOG | grep -c 'GET for /master/roles'",
    ),
    (
        "hash-comparison",
        "metric etcd_mvcc_hash_rev_duration_seconds_count",
    ),
    (
        "history",
        "metric 'promhttp_metric_handler_requests_total{code=\"200\"}' | minus_own_requests",
    ),
    (
        "event-store",
        "grep -c 'events and samples are written' $LOG",
    ),
];

/// Each row has a task, a command that gives it work, and a command that succeeds once the work is
/// done. The rows run in this order.
const WORK_CHECKS: [(&str, &str, &str); 20] = [
    (
        "fault-events",
        "",
        "dcos-etcd events | grep 'has ended unexpectedly'",
    ),
    (
        "sighup",
        "kill -HUP $PID",
        "grep 'reloading the credential files' $LOG",
    ),
    (
        "credential-files",
        "",
        "grep credential-file /proc/$PID/task/*/comm",
    ),
    (
        "certificates",
        "",
        "! cmp -s $STATE/etcd-client.crt earlier.crt",
    ),
    (
        "ca-key",
        "etcd-scheduler secret >>ca.key.file",
        "grep 'encrypted the CAs with each key.*keys=2' $LOG",
    ),
    (
        "secrets",
        "",
        "dcos-etcd events | grep 'secrets in scheduler.ca_key_file changed'",
    ),
    (
        "state-copies",
        "",
        "[ $(ls store/etcd@state | wc -l) -gt $(cat earlier.copies) ]",
    ),
    (
        "root-password",
        "echo second-password >password",
        "etcdctl --user root:second-password put key value",
    ),
    (
        "mesos-credential",
        "cp credential right; echo etcd-principal wrong >credential",
        "grep 'does not list its agents' $LOG && cp right credential",
    ),
    (
        "prober",
        "dcos-etcd pod restart $FOLLOWER --wait",
        "dcos-etcd health --json | grep -v unknown",
    ),
    (
        "backup-credentials",
        "cp backup.env right; echo nonsense >backup.env",
        "dcos-etcd status | grep 'previous credentials' && cp right backup.env",
    ),
    (
        "backup-options",
        "dcos-etcd update start --set backup.continuous=true --set backup.keep_last=5",
        "dcos-etcd backup list | grep 'newest 5'",
    ),
    (
        "backup-schedule",
        "",
        "dcos-etcd backup list | grep 'complete.*the continuous backup'",
    ),
    (
        "backup-pins",
        "etcdctl del key; dcos-etcd restore latest --prefix key --yes",
        "ls store/*/*/*/pin.restore_source.*",
    ),
    (
        "backup-monitor",
        "",
        "api metrics/prometheus | grep 'newest_backup_timestamp_seconds [1-9]'",
    ),
    (
        "continuous-backup",
        "etcdctl put recorded 1",
        "dcos-etcd backup history recorded | grep recorded",
    ),
    (
        "backup-listing",
        "mv store away; dcos-etcd update start --set backup.keep_last=6",
        "grep 'cannot list the backups' $LOG",
    ),
    (
        "snapshot-comparison",
        "for key in $(seq 80); do head -c 750000 /dev/urandom | base64 -w 0 | etcdctl put /large/$key; \
         [ $(etcdctl endpoint status -w json | jq '.[0].Status.dbSize') -lt 85000000 ] || break; done",
        "[ $(metric 'grpc_server_started_total{grpc_method=\"Snapshot\"') -gt 0 ]",
    ),
    (
        "backfill",
        "mv away store",
        "grep 'closed the gap of the continuous backup' $LOG",
    ),
    (
        "breaker",
        "api snapshot --limit-rate 100k -o slow.db >/dev/null 2>&1 & timeout 60 sh -c 'until [ -s slow.db ]; do sleep 0.1; done'; kill -KILL $(followers)",
        "dcos-etcd status --json | grep 'such requests are suspended'",
    ),
];

/// Tasks that are not in the tables above, because checking their work needs more than a shell
/// command, or a second scheduler. The task that logs in to DC/OS has a unit test instead.
const TASKS_CHECKED_SEPARATELY: [&str; 10] = [
    "backup-fetch",
    "backup-state",
    "master-discovery",
    "newest-backup",
    "restored-users",
    "revisions",
    "standby-list",
    "state-file",
    "statsd",
    "zookeeper-acls",
];

const SHELL_FUNCTIONS: &str = r#"
api() { path=$1; shift; curl -fsS -m 120 -H "Authorization: Bearer $ETCDFW_TOKEN" "$@" "$ETCDFW_URL/v1/$path"; }
metric() { echo >>requests; api pod/$LEADER/metrics | grep -F "$1" | grep -v '^#' | awk '{ sum += $2 } END { print sum + 0 }'; }
minus_own_requests() { read -r count; echo $((1000 + count - $(wc -l <requests))); }
followers() {
    for pid in $(grep -lxF etcd /proc/[0-9]*/comm | cut -d / -f 3); do
        if readlink /proc/$pid/cwd | grep -q "^$ROOT/" && ! grep -qa -e "--name=$LEADER" /proc/$pid/cmdline; then echo $pid; fi
    done
}
"#;

#[tokio::test]
async fn each_other_task_is_restarted_and_does_its_work_again() {
    let directory = tempfile::tempdir().unwrap();
    let zookeeper = ZooKeeper::start(Release::Debian, directory.path())
        .await
        .unwrap();
    let cluster = ClusterOptions::with_agents(3)
        .secured(MesosTls::Off)
        .masters_in(zookeeper.url("mesos"));
    let mut service = Service::on(cluster).await.unwrap();
    let mut standby =
        Scheduler::new(&service.cluster, &service.root().join("standby"), 1).unwrap();
    let shell = Shell::for_service(&service, SHELL_FUNCTIONS);
    let credential = service.cluster.security().unwrap().file("credential");
    shell.run(&format!(
        "mkdir store; cp '{}' credential; echo first-password >password; etcd-scheduler secret >ca.key.file; \
         echo etcd:first >zookeeper; echo AWS_REGION=none >backup.env",
        credential.display()
    ));
    for scheduler in [&mut *service, &mut standby] {
        configure(scheduler, &shell, &zookeeper);
    }
    let statsd = UdpSocket::bind("127.0.0.1:0").unwrap();
    service.set_variable("STATSD_UDP_HOST", "127.0.0.1".to_owned());
    service.set_variable(
        "STATSD_UDP_PORT",
        statsd.local_addr().unwrap().port().to_string(),
    );
    let tasks = TaskFiles::for_next_start(&mut service);
    service.start_scheduler(None).unwrap();
    prepare_shell(&shell, &service);

    let restartable_tasks = tasks.restartable();
    let checked = COUNTERS
        .iter()
        .map(|row| row.0)
        .chain(WORK_CHECKS.iter().map(|row| row.0))
        .chain(TASKS_CHECKED_SEPARATELY);
    assert_eq!(
        restartable_tasks,
        checked.map(str::to_owned).collect(),
        "each task needs a check of its work"
    );
    let read = |counter: &str| {
        shell
            .run(&format!("{counter} || true"))
            .trim()
            .parse::<u64>()
            .unwrap()
    };
    let counts_before = COUNTERS.map(|(_, counter)| read(counter));
    tasks.panic(&shell, &restartable_tasks);
    statsd.set_nonblocking(true).unwrap();
    while statsd.recv(&mut [0; 512]).is_ok() {}

    for ((task, counter), before) in COUNTERS.into_iter().zip(counts_before) {
        println!("{task}");
        shell.wait_for(counter, |count| {
            count.trim().parse().is_ok_and(|count: u64| count > before)
        });
    }
    for (task, give_work, is_done) in WORK_CHECKS {
        println!("{task}");
        shell.run(give_work);
        shell.wait_for(&format!("{is_done} && echo done"), |output| {
            output.ends_with("done\n")
        });
    }

    statsd.set_nonblocking(false).unwrap();
    statsd.set_read_timeout(Some(PATIENCE)).unwrap();
    statsd.recv(&mut [0; 512]).unwrap();

    let master = r#"b'{"address": {"ip": "127.0.0.1", "port": 1}}'"#;
    zookeeper
        .evaluate(&format!(
            "client.create('/mesos/json.info_9999999999', {master})"
        ))
        .unwrap();
    shell.wait_for("grep 'found the Mesos masters' $LOG", |lines| {
        lines.contains("127.0.0.1:1")
    });

    standby.start_scheduler(None).unwrap();
    service
        .wait_for("a standby is listed", |status| !status.standbys.is_empty())
        .await
        .unwrap();
    standby.kill_scheduler().unwrap();

    shell.run("echo etcd:second >>zookeeper");
    // This read checks two restarted tasks. It succeeds only if `zookeeper-acls` has granted the
    // new credentials. It finds a skipped range only if `backup-state` has saved it, since the
    // continuous backup skipped changes only after the restart.
    let has_saved = "client.add_auth('digest', 'etcd:second') and b'\"skip\":{' in client.get('/dcos-service-etcd/records/backup-state')[0]";
    shell.wait_for("true", |_| zookeeper.evaluate(has_saved).unwrap_or(false));

    shell.wait_for("dcos-etcd status --json", |status| {
        !status.contains("task_crashed")
    });
    shell.healthy(3);
    for (pid, _) in service.processes("etcd").unwrap().into_iter().skip(1) {
        service.signal(pid, Signal::STOP).unwrap();
    }
    shell.wait_for(
        "dcos-etcd status --json | jq -c '[.conditions[].candidates[]?]'",
        |copies| copies.contains("backup"),
    );
}

fn configure(scheduler: &mut Scheduler, shell: &Shell, zookeeper: &ZooKeeper) {
    let file = |name: &str| json!(shell.0.join(name));
    for (section, option, value) in [
        ("service", "user", json!("nobody")),
        ("service", "log_level", json!("DEBUG")),
        ("etcd", "quota", json!(96)),
        // The `backfill` task needs the history, which the scheduler would otherwise compact in a
        // nearly full database.
        ("etcd", "reclaim_history", json!(false)),
        ("etcd", "tls_enabled", json!(true)),
        ("etcd", "client_cert_auth", json!(true)),
        ("etcd", "auth_enabled", json!(true)),
        ("etcd", "root_password", file("password")),
        (
            "backup",
            "store",
            json!(format!("file://{}/store", shell.0.display())),
        ),
        ("backup", "credentials", file("backup.env")),
        ("backup", "verify", json!(false)),
        ("scheduler", "masters", json!([zookeeper.url("mesos")])),
        ("scheduler", "mesos_credential", file("credential")),
        ("scheduler", "ca_key_file", file("ca.key.file")),
        ("scheduler", "zookeeper", json!(zookeeper.place())),
        ("scheduler", "zookeeper_credentials", file("zookeeper")),
        ("scheduler", "standby", json!(true)),
    ] {
        scheduler.set_option(section, option, value);
    }
}

/// Defines the shell variables that `COUNTERS` and `WORK_CHECKS` use, and records what the tasks have
/// written so far, for later comparison.
fn prepare_shell(shell: &Shell, service: &Service) {
    let status = shell.healthy(3);
    let pod = |leads: bool| status.pods.iter().find(|pod| pod.leader == leads).unwrap();
    let (root, log) = (service.root().display(), service.scheduler_log());
    let variables = format!(
        "export ETCDCTL_{{ENDPOINTS={},CACERT=ca.crt,CERT=root.crt,KEY=root.key,DIAL_TIMEOUT=30s,COMMAND_TIMEOUT=30s}}\n\
         LEADER={} FOLLOWER={} PID={} ROOT={root} STATE={root}/scheduler LOG={} MASTER_LOG='{root}/master*/*.log'",
        pod(true).client_url.as_ref().unwrap(),
        pod(true).name,
        pod(false).name,
        service.scheduler_pid().unwrap().as_raw_nonzero(),
        log.display(),
    );
    fs::write(shell.0.join("client.env"), variables).unwrap();
    shell.run("dcos-etcd tls issue --cn root --out .");
    shell.wait_for("etcdctl auth status", |status| status.contains("true"));
    shell.wait_for(
        "ls store/etcd@state | wc -l | tee earlier.copies",
        |count| count != "0\n",
    );
    shell.run("cp $STATE/etcd-client.crt earlier.crt");
}
