//! A chaos test of the production example, with resource limits enforced. At random, connections
//! are cut, processes are killed and frozen, clients write bursts, and operator commands are run,
//! while other clients check etcd's answers.
//!
//! `make chaos SECONDS=3600` runs it for an hour. `ETCD_CHAOS_SEED` reproduces the random choices.

mod load;

use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use etcd_client::{Client, DeleteOptions};
use etcd_local::Signal;
use etcd_local::cluster::Isolation;
use etcd_tests::witness::{PREFIX, Witness, client_urls};
use etcd_tests::{Service, programs};
use fastrand::Rng;
use rustix::process::Pid;

use crate::keys::retry_until_ok;
use crate::production::site::{
    SCHEDULER_HOSTS, Site, ZOOKEEPER_HOST, connect, wait_for_active_scheduler,
};

const AGENTS: u8 = 4;
/// The duration of the test unless `ETCD_CHAOS_SECONDS` is set.
const DEFAULT_SECONDS: u64 = 45;
/// The maximum number of overlapping faults in one round. After each round, all faults are repaired
/// and the clients' observations are checked.
const MAX_FAULTS_PER_ROUND: usize = 4;
const MAX_WAIT_BETWEEN_FAULTS: Duration = Duration::from_secs(4);
/// The upper bound of the random wait after a round's last fault, chosen so that the wait often
/// exceeds the ZooKeeper session timeout.
const MAX_WAIT_BEFORE_REPAIR: Duration = Duration::from_secs(25);
const ACTIVE_SCHEDULER_TIMEOUT: Duration = Duration::from_secs(60);
/// A command that searches for the messages that an executor logs before it preempts an OOM kill,
/// and that an agent logs after one.
const GREP_MEMORY_RESTARTS: &str = "grep -rsE 'fills the memory|Memory limit exceeded' ../mesos-agent-* \
    --include '*log' --include 'stderr*' || true";

/// An injected fault, which is repaired at the end of the round.
enum InjectedFault {
    /// The first address of each pair cannot send to the second one.
    Cut(Vec<(Ipv4Addr, Ipv4Addr)>),
    Frozen(Pid),
    AgentIsDown(usize),
    SchedulerIsDown(usize),
}

/// A timestamped log of the test, printed to stdout and optionally written to a file.
struct Report {
    started: Instant,
    file: Option<File>,
}

impl Report {
    fn log(&mut self, what: &str) {
        let line = format!("{:8.1} s  {what}", self.started.elapsed().as_secs_f64());
        println!("{line}");
        if let Some(file) = &mut self.file {
            writeln!(file, "{line}").unwrap();
        }
    }
}

fn number_from_env(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text}")))
}

// Shell commands block the test's thread, so the clients need a worker thread of their own.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nothing_is_lost_and_nothing_stays_open() {
    Isolation::Linux.check().unwrap();
    let seconds = number_from_env("ETCD_CHAOS_SECONDS").unwrap_or(DEFAULT_SECONDS);
    let seed = number_from_env("ETCD_CHAOS_SEED").unwrap_or(1);
    let file = std::env::var_os("ETCD_CHAOS_REPORT").map(PathBuf::from);
    let mut report = Report {
        started: Instant::now(),
        file: file.map(|path| File::create(path).unwrap()),
    };
    report.log(&format!("seed {seed}, for {seconds} s"));
    let mut rng = Rng::with_seed(seed);

    let mut site = Site::start(
        AGENTS,
        Isolation::Linux,
        &programs::etcd_directory().unwrap(),
    )
    .await;
    let mut status = site.wait_until_settled().await;
    let tls = site.issue_certificate();
    while report.started.elapsed() < Duration::from_secs(seconds) {
        let client = connect(&status, &tls).await;
        delete_keys_and_compact(&client).await;
        let witness = Witness::start_at(client_urls(&status), Some(tls.clone()))
            .await
            .unwrap();
        let mut faults = Vec::new();
        for _ in 0..rng.usize(1..=MAX_FAULTS_PER_ROUND) {
            let (what, fault) = inject_random_fault(&mut site, &client, &mut rng).await;
            report.log(&what);
            faults.extend(fault);
            tokio::time::sleep(MAX_WAIT_BETWEEN_FAULTS.mul_f64(rng.f64())).await;
        }
        tokio::time::sleep(MAX_WAIT_BEFORE_REPAIR.mul_f64(rng.f64())).await;
        report.log("all is mended");
        for fault in faults {
            repair(&mut site, fault).unwrap();
        }
        let active =
            wait_for_active_scheduler(&mut site.schedulers, ACTIVE_SCHEDULER_TIMEOUT)
                .await;
        report.log(&format!(
            "scheduler {active} is active, and the other stands by"
        ));
        status = site.wait_until_settled().await;
        witness.members_are_at(client_urls(&status), Some(tls.clone()));
        let observations = witness.finish().await.unwrap();
        report.log(&observations.summary());
        observations.check().unwrap();
        assert_eq!(site.shell.run(GREP_MEMORY_RESTARTS), "");
    }
    // Retry both commands, since each is refused while an automatic backup or verification runs.
    // `verify` also compares the continuous backup's segments with the cluster.
    for command in ["create", "verify latest"] {
        site.shell
            .wait_for(&format!("dcos-etcd backup {command}"), |text| {
                !text.is_empty()
            });
    }
    report.log(&site.shell.run("dcos-etcd backup list"));
    assert_eq!(site.shell.run(GREP_MEMORY_RESTARTS), "");
}

/// Deletes the keys that the previous round's checking clients wrote, and compacts the history once
/// it is large.
async fn delete_keys_and_compact(client: &Client) {
    const HISTORY_BYTES: i64 = 400 << 20;
    let all = || Some(DeleteOptions::new().with_prefix());
    let deleted =
        retry_until_ok(async || client.kv_client().delete(PREFIX, all()).await).await;
    let status =
        retry_until_ok(async || client.maintenance_client().status().await).await;
    if status.raft_used_db_size() > HISTORY_BYTES {
        // Ignore a failed compaction, because the next round tries again.
        let _ = client
            .kv_client()
            .compact(deleted.header().unwrap().revision(), None)
            .await;
    }
}

async fn inject_random_fault(
    site: &mut Site,
    client: &Client,
    rng: &mut Rng,
) -> (String, Option<InjectedFault>) {
    let scheduler = rng.usize(..2);
    let freeze = |name: String, pid: Option<Pid>| {
        let frozen = pid.filter(|pid| site.service.signal(*pid, Signal::STOP).is_ok());
        (
            format!("{name} is frozen"),
            frozen.map(InjectedFault::Frozen),
        )
    };
    match rng.u8(..20) {
        0 => freeze(
            format!("scheduler {scheduler}"),
            site.schedulers[scheduler].scheduler_pid(),
        ),
        1 => {
            site.schedulers[scheduler].kill_scheduler().unwrap();
            (
                format!("scheduler {scheduler} is killed"),
                Some(InjectedFault::SchedulerIsDown(scheduler)),
            )
        }
        2 => freeze("the store".to_owned(), Some(site.s3.pid())),
        3 => {
            let (outage, fault) = freeze("the store".to_owned(), Some(site.s3.pid()));
            (
                format!("{outage}, and {}", load::write_burst(client, 500).await),
                fault,
            )
        }
        4 => (load::write_burst(client, rng.usize(1..200)).await, None),
        5 => (
            load::range_delete(client, rng.usize(1_000..60_000)).await,
            None,
        ),
        _ => inject_cluster_fault(site, scheduler, rng),
    }
}

fn inject_cluster_fault(
    site: &mut Site,
    scheduler: usize,
    rng: &mut Rng,
) -> (String, Option<InjectedFault>) {
    let service = &mut site.service;
    let agent = usize::from(rng.u8(..AGENTS));
    let host = *service.cluster.agents()[agent].config().address.ip();
    let lease = service.cluster.lease();
    match rng.u8(..14) {
        0..=2 => cut_random_links(service, host, rng),
        3 | 4 => cut_random_links(service, lease.ip(ZOOKEEPER_HOST), rng),
        5 => signal(service, agent, "etcd", Signal::KILL),
        6 => signal(service, agent, "etcd-executor", Signal::KILL),
        7 => signal(service, agent, "etcd", Signal::STOP),
        8 => {
            service.cluster.agents()[agent].kill(Signal::KILL).unwrap();
            let what = format!("the agent on {host} is killed");
            (what, Some(InjectedFault::AgentIsDown(agent)))
        }
        9..=11 => cut_random_links(service, lease.ip(SCHEDULER_HOSTS[scheduler]), rng),
        _ => {
            let pod = rng.u8(..3);
            let command = match rng.u8(..4) {
                0 => format!("pod restart etcd-{pod}"),
                1 => format!("pod replace etcd-{pod}"),
                2 => "plan start rolling-restart".to_owned(),
                _ => "backup create".to_owned(),
            };
            let output = site
                .shell
                .output(&format!("timeout 10 dcos-etcd --timeout 3 {command}"));
            let error = String::from_utf8_lossy(&output.stderr);
            let outcome = error.lines().next().unwrap_or("accepted");
            (format!("an operator types `{command}`: {outcome}"), None)
        }
    }
}

/// Cuts the network from the host `from` to one or all of the hosts that it talks to, in one or
/// both directions. Traffic from the test machine, which runs the master, the backup store and the
/// clients, is never cut, so that its routes stay unchanged.
fn cut_random_links(
    service: &mut Service,
    from: Ipv4Addr,
    rng: &mut Rng,
) -> (String, Option<InjectedFault>) {
    let schedulers = SCHEDULER_HOSTS.map(|host| service.cluster.lease().ip(host));
    let zookeeper = service.cluster.lease().ip(ZOOKEEPER_HOST);
    let this_machine = *service.cluster.master_address().ip();
    let agents = service.cluster.agents().iter();
    let mut to: Vec<Ipv4Addr> =
        agents.map(|agent| *agent.config().address.ip()).collect();
    to.push(this_machine);
    if from == zookeeper {
        to = schedulers.to_vec();
    } else if schedulers.contains(&from) {
        to.push(zookeeper);
    } else {
        to.extend(schedulers);
    }
    to.retain(|other| *other != from);
    if rng.bool() {
        // In half of the cases, cut the link to only one host instead of all.
        to = vec![to[rng.usize(..to.len())]];
    }
    let both_ways = rng.bool();
    let reverse_links = to.iter().filter(|to| both_ways && **to != this_machine);
    let mut cuts: Vec<_> = reverse_links.map(|to| (*to, from)).collect();
    cuts.extend(to.iter().map(|to| (from, *to)));
    // Keep only the cuts that succeed. An earlier fault of this round may already have cut a link.
    cuts.retain(|(from, to)| cut(service, *from, *to).is_ok());
    let how = if both_ways {
        "is cut off from"
    } else {
        "cannot send to"
    };
    (
        format!("{from} {how} {to:?}"),
        Some(InjectedFault::Cut(cuts)),
    )
}

fn cut(service: &Service, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
    let network = service.cluster.lease().network().context("no network")?;
    network.add_blackhole(from, to, service.root())
}

fn signal(
    service: &Service,
    agent: usize,
    binary: &str,
    signal: Signal,
) -> (String, Option<InjectedFault>) {
    let host = agent + 2;
    let Ok(pid) = service.process_on(binary, agent) else {
        return (format!("no {binary} runs on host {host}"), None);
    };
    // Ignore errors, because the process may just have exited.
    let _ = service.signal(pid, signal);
    let what = format!("{binary} on host {host} gets {signal:?}");
    (
        what,
        (signal == Signal::STOP).then_some(InjectedFault::Frozen(pid)),
    )
}

fn repair(site: &mut Site, fault: InjectedFault) -> Result<()> {
    let service = &mut site.service;
    match fault {
        InjectedFault::Cut(cuts) => {
            let network = service.cluster.lease().network().context("no network")?;
            cuts.into_iter().try_for_each(|(from, to)| {
                network.remove_blackhole(from, to, service.root())
            })
        }
        InjectedFault::Frozen(pid) => {
            let _ = service.signal(pid, Signal::CONT);
            Ok(())
        }
        InjectedFault::AgentIsDown(agent) => {
            service.cluster.agents()[agent].start_again()
        }
        InjectedFault::SchedulerIsDown(number)
            if site.schedulers[number].scheduler_runs() =>
        {
            Ok(())
        }
        InjectedFault::SchedulerIsDown(number) => {
            site.schedulers[number].start_scheduler(None)
        }
    }
}
