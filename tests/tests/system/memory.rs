//! Tests of members on agents that enforce memory, CPU and disk limits.

use std::fs;
use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_client::{DeleteOptions, GetOptions, Txn, TxnOp};
use etcd_local::cluster::{ClusterOptions, Isolation};
use etcd_tests::scheduler::memory_kb;
use etcd_tests::service::{PATIENCE, is_healthy, task_ids};
use etcd_tests::{Machine, Service, etcd};
use serde_json::json;
use tokio::task::JoinSet;

use crate::shell::Shell;

/// A write load of `count` values with `value` bytes each.
struct Load {
    value_bytes: usize,
    count: usize,
}

/// How long a failed write is retried, because a member may be starting.
const WRITE_RETRY_LIMIT: Duration = Duration::from_secs(60);

async fn write(status: &ServiceStatus, load: &Load) {
    let value = "x".repeat(load.value_bytes);
    let mut client = etcd::client(status).await.unwrap();
    let started = Instant::now();
    for number in 0..load.count {
        let begun = Instant::now();
        let key = format!("filling/{number}");
        while let Err(error) = client.put(key.as_str(), value.as_str(), None).await {
            let waited = begun.elapsed();
            assert!(
                waited < WRITE_RETRY_LIMIT,
                "{key} after {waited:?}: {error}"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let (count, size) = (load.count, load.value_bytes);
    println!("{count} values of {size} bytes in {:?}", started.elapsed());
}

/// Runs 20 concurrent clients that write `writes_per_client` values apiece, and returns the
/// duration of the slowest write.
async fn slowest_write(status: &ServiceStatus, writes_per_client: u32) -> Duration {
    const CLIENTS: u32 = 20;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let mut client = etcd::client(status).await.unwrap();
        clients.spawn(async move {
            let mut slowest = Duration::ZERO;
            for _ in 0..writes_per_client {
                let begun = Instant::now();
                let put = client.put(format!("load/{number}"), "x".repeat(1_000), None);
                put.await.unwrap();
                slowest = slowest.max(begun.elapsed());
            }
            slowest
        });
    }
    clients.join_all().await.into_iter().max().unwrap()
}

/// Returns a service, not started yet, whose members have `megabytes` of memory on agents that
/// enforce limits.
async fn service_with_memory(megabytes: u32) -> Service {
    Isolation::Linux.check().unwrap();
    let options = ClusterOptions::with_agents(3).isolation(Isolation::Linux);
    let mut service = Service::on(options).await.unwrap();
    service.set_option("node", "mem", json!(megabytes));
    service.set_option("node", "disk", json!(6_000));
    service.set_option("etcd", "quota", json!(2_048));
    service.set_option("etcd", "reclaim_history", json!(false));
    service
}

/// Writes values of `value_bytes` bytes until the database has `target_bytes` bytes or is full.
/// Small values are batched in transactions, because there are millions of them.
///
/// Returns the peak memory of any etcd process in MB, without the page cache.
async fn fill(
    service: &Service,
    status: &ServiceStatus,
    value_bytes: usize,
    target_bytes: i64,
) -> u64 {
    let mut client = etcd::client(status).await.unwrap();
    let (mut last_write, mut peak_mb) = (Instant::now(), 0);
    for number in 0..target_bytes {
        let key = |part| format!("filling/{target_bytes}/{number:06}/{part:02}");
        let put = |part| TxnOp::put(key(part), vec![b'x'; value_bytes], None);
        let puts: Vec<TxnOp> =
            (0..100_000_usize.div_ceil(value_bytes)).map(put).collect();
        match client.txn(Txn::new().and_then(puts)).await {
            Ok(_) => last_write = Instant::now(),
            Err(error) if error.to_string().contains("space exceeded") => break,
            Err(error) => {
                assert!(
                    last_write.elapsed() < WRITE_RETRY_LIMIT,
                    "{}: {error}",
                    key(0)
                );
                tokio::time::sleep(Duration::from_millis(100)).await;
                // Reconnect to the healthy members only, because a starting etcd accepts
                // connections but does not answer them.
                let mut serving = service.status().await.unwrap();
                serving.pods.retain(|pod| pod.healthy);
                client = etcd::client(&serving).await.unwrap_or(client);
            }
        }
        if number % 20 == 0 {
            for (etcd, _) in service.processes("etcd").unwrap() {
                peak_mb = peak_mb.max(memory_kb(etcd, "RssAnon:").unwrap_or(0) >> 10);
            }
            if client
                .status()
                .await
                .is_ok_and(|it| it.db_size() >= target_bytes)
            {
                break;
            }
        }
    }
    peak_mb
}

/// Fills the quota in three parts, each with another value size. Set `ETCD_VALUE=1000` to fill all
/// of it with values of 1,000 bytes.
#[tokio::test]
async fn a_full_database_kills_no_member() {
    let mut service = service_with_memory(1_024).await;
    service.start_scheduler(None).unwrap();
    let command_line = service.command_line().unwrap();
    let value_override = std::env::var("ETCD_VALUE").map(|it| it.parse().unwrap());
    let parts = [
        (1_500_000, 1_000 << 20),
        (100_000, 1_700 << 20),
        (1_000, 4_096 << 20),
    ];
    let all_serve = |status: &ServiceStatus| status.pods.iter().all(|pod| pod.healthy);
    let mut before = service.wait_until_healthy().await.unwrap();
    for (pod, (value_bytes, target_bytes)) in parts.into_iter().enumerate() {
        let value_bytes = value_override.clone().unwrap_or(value_bytes);
        let peak_mb = fill(&service, &before, value_bytes, target_bytes).await;
        println!("at most {peak_mb} MB of memory with values of {value_bytes} bytes");
        let after = service.wait_for("all serve", all_serve).await.unwrap();
        assert_eq!(task_ids(&after), task_ids(&before), "{after:#?}");

        let restarted = Instant::now();
        command_line
            .succeed(&format!("pod restart etcd-{pod}"))
            .await
            .unwrap();
        let is_back =
            |it: &ServiceStatus| all_serve(it) && task_ids(it) != task_ids(&after);
        before = service.wait_for("it is back", is_back).await.unwrap();
        println!("etcd-{pod} is back after {:?}", restarted.elapsed());
    }
    assert_eq!(before.waiting.unwrap().code, "no_space");
    let events = command_line.succeed("events --json").await.unwrap();
    assert!(!events.contains("memory limit"), "{events}");
    // The initial corruption check must be off for a database this large. It would have made the
    // other members hash their databases, and answer no client meanwhile.
    for (etcd, _) in service.processes("etcd").unwrap() {
        let line = fs::read_to_string(format!("/proc/{}/cmdline", etcd.as_raw_nonzero()));
        assert!(line.unwrap().contains("InitialCorruptCheck=false"));
    }
}

/// The WAL is written with 2 GB of memory, which allows more entries between two snapshots. After
/// `node.mem` is lowered, the member needs extra memory once to replay that WAL.
#[tokio::test]
async fn a_start_gets_the_memory_that_its_log_needs() {
    let mut service = service_with_memory(2_048).await;
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let load = Load {
        value_bytes: 1_500_000,
        count: 220,
    };
    write(&before, &load).await;
    let command_line = service.command_line().unwrap();
    command_line
        .succeed("update start --set node.mem=256 --wait")
        .await
        .unwrap();
    let printed = command_line.succeed("status").await.unwrap();
    assert!(
        printed.contains("etcd-0 got 512 MB more memory"),
        "{printed}"
    );
    let events = command_line.succeed("events --json").await.unwrap();
    assert!(!events.contains("memory limit"), "{events}");

    command_line
        .succeed("pod restart etcd-0 --wait")
        .await
        .unwrap();
    let printed = command_line.succeed("status").await.unwrap();
    assert!(!printed.contains("more memory"), "{printed}");
    let last = etcd::get(&before, "filling/219").await.unwrap();
    assert_eq!(last.map(|value| value.len()), Some(load.value_bytes));
}

/// Members with little memory may be killed while clients write large values at full speed, but
/// they must recover without an operator.
#[tokio::test]
async fn small_members_outlive_large_values() {
    let mut service = service_with_memory(256).await;
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let load = Load {
        value_bytes: 1_000_000,
        count: 400,
    };
    write(&before, &load).await;
    service.wait_until_healthy().await.unwrap();
    let last = etcd::get(&before, "filling/399").await.unwrap();
    assert_eq!(last.map(|value| value.len()), Some(load.value_bytes));
}

/// Guards against a watch from the compaction's revision, which would make a member load all
/// retained history into memory.
#[tokio::test]
async fn more_kept_history_than_memory_kills_no_member() {
    let mut service = service_with_memory(256).await;
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    // Write about 3,500 revisions of 100 kB each.
    fill(&service, &status, 3_500, 420 << 20).await;
    let before = service.wait_until_healthy().await.unwrap();
    let mut client = etcd::client(&before).await.unwrap();
    // The last revision deletes a key and puts it again (etcd#22376).
    client.put("rewritten", "old", None).await.unwrap();
    let from_key = Some(DeleteOptions::new().with_from_key());
    let rewrite = [
        TxnOp::delete("rewritten", from_key),
        TxnOp::put("rewritten", "new", None),
    ];
    let written = client.txn(Txn::new().and_then(rewrite)).await.unwrap();
    let revisions = written.header().unwrap().revision();

    let shell = Shell::for_service(&service, "");
    for keep in [revisions - 10, 0] {
        shell.run(&format!(
            "dcos-etcd defragment --free-space --keep-revisions {keep} && dcos-etcd plan watch maintenance"
        ));
        let after = service.wait_until_healthy().await.unwrap();
        assert_eq!(task_ids(&after), task_ids(&before));
        assert_eq!(
            etcd::get(&after, "rewritten").await.unwrap().as_deref(),
            Some("new")
        );
    }
    let first = Some(GetOptions::new().with_revision(revisions - 2));
    assert!(
        client.get("rewritten", first).await.is_err(),
        "nothing was compacted"
    );
}

/// The kernel throttles a member with half a CPU many times a second, which must not cause a leader
/// election. Set `ETCD_CPUS=1`, for example, to try another limit.
#[tokio::test]
async fn half_a_processor_keeps_its_leader() {
    let cpus = std::env::var("ETCD_CPUS").unwrap_or("0.5".to_owned());
    let mut service = service_with_memory(512).await;
    service.set_option("node", "cpus", json!(cpus.parse::<f64>().unwrap()));
    service.start_scheduler(None).unwrap();
    let has_leader =
        |status: &ServiceStatus| is_healthy(status) && status.leader.is_some();
    let before = service.wait_for("one leads", has_leader).await.unwrap();
    let slowest = slowest_write(&before, 500).await;
    println!("slowest of 10,000 writes with {cpus} processors: {slowest:?}");
    let after = service.wait_for("one leads", has_leader).await.unwrap();
    assert_eq!(after.leader, before.leader);
}

/// Mesos counts all files in a volume and in a sandbox against their disk limits, and kills a
/// container that exceeds one. Backups and replacements must not trigger that.
#[tokio::test]
async fn copies_beside_the_database_stay_within_the_disk() {
    let mut service = service_with_memory(1_024).await;
    service.set_option("node", "disk", json!(1_200));
    service.set_option("etcd", "quota", json!(512));
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let load = Load {
        value_bytes: 1_000_000,
        count: 400,
    };
    write(&before, &load).await;
    let command_line = service.command_line().unwrap();
    for words in ["backup create", "pod replace etcd-0 --wait"] {
        // Wait for health before each command, because large values make the executors restart
        // etcd.
        service.wait_until_healthy().await.unwrap();
        command_line.succeed(words).await.unwrap();
    }
    let verified = async || {
        let backups = command_line.succeed("backup list").await.unwrap();
        (backups.contains("  yes  "), backups)
    };
    let started = Instant::now();
    while let (false, backups) = verified().await {
        assert!(started.elapsed() < PATIENCE, "{backups}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let events = command_line.succeed("events --json").await.unwrap();
    assert!(!events.contains("LIMITATION"), "{events}");
    service.wait_until_healthy().await.unwrap();
}

#[test]
fn the_scheduler_has_the_limits_of_its_package_options() {
    let machine = Machine::new("etcd-scheduler-limits").unwrap().isolated();
    machine.up(&["--no-install", "--agents", "1"]).unwrap();
    let shell = Shell::new(&machine);
    let options = json!({"node": {"count": 1}, "scheduler": {"cpus": 0.5, "mem": 192, "disk": 400}});
    shell.run(&format!("echo '{options}' >options.json"));
    shell.run("dcos package install etcd --yes --options=options.json");
    shell.healthy(1);
    let pid = shell.run("cat .local/services/etcd/state/scheduler.lock");
    let limit = |controller: &str, file: &str| {
        let group = format!(
            "$(grep -w {controller} /proc/{}/cgroup | cut -d: -f3)",
            pid.trim()
        );
        shell.run(&format!(
            "cat /sys/fs/cgroup/{controller}/{group}/{controller}.{file}"
        ))
    };
    assert_eq!(
        limit("memory", "limit_in_bytes"),
        format!("{}\n", 192 << 20)
    );
    assert_eq!(limit("cpu", "cfs_quota_us"), "50000\n");
    shell.run("fallocate -l 400M .local/services/etcd/filler");
    shell.wait_for("cat .local/log/gateway.log", |log| {
        log.contains("scheduler.disk is 400 MB")
    });
}
