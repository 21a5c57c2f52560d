//! Connections are cut, processes are killed and frozen, and operators type commands, all at random and
//! under clients. `make chaos SECONDS=3600` does it for an hour. `ETCD_CHAOS_SEED` repeats the choices.

use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use etcd_api::ServiceStatus;
use etcd_client::DeleteOptions;
use etcd_local::Signal;
use etcd_local::cluster::{ClusterOptions, Isolation};
use etcd_tests::service::is_healthy;
use etcd_tests::witness::{PREFIX, Witness};
use etcd_tests::{Service, ZooKeeper, etcd};
use fastrand::Rng;
use rustix::process::Pid;
use serde_json::json;

use crate::zookeeper::STORE;

const AGENTS: u8 = 4;
/// The host with the scheduler's state, beside those of the agents.
const ZOOKEEPER_HOST: u8 = AGENTS + 4;
/// Of a run by `make test`.
const SECONDS: u64 = 45;
/// Faults of one round overlap. Then all is mended, and the clients are asked what they saw.
const FAULTS_AT_MOST: usize = 4;
const BETWEEN_FAULTS: Duration = Duration::from_secs(4);
const LAST_FAULT_STAYS: Duration = Duration::from_secs(10);

/// What was broken, and can be mended.
enum Broken {
    /// The first address of each pair cannot send to the second one.
    Cut(Vec<(Ipv4Addr, Ipv4Addr)>),
    Frozen(Pid),
    AgentIsDown(usize),
    SchedulerIsDown,
}

/// What happened when.
struct Report {
    started: Instant,
    file: Option<File>,
}

impl Report {
    fn note(&mut self, what: &str) {
        let line = format!("{:8.1} s  {what}", self.started.elapsed().as_secs_f64());
        println!("{line}");
        if let Some(file) = &mut self.file {
            writeln!(file, "{line}").unwrap();
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text}")))
}

#[tokio::test]
async fn nothing_is_lost_and_nothing_stays_open() {
    Isolation::Linux.check().unwrap();
    let seconds = number("ETCD_CHAOS_SECONDS").unwrap_or(SECONDS);
    let seed = number("ETCD_CHAOS_SEED").unwrap_or(1);
    let file = std::env::var_os("ETCD_CHAOS_REPORT").map(PathBuf::from);
    let mut report = Report {
        started: Instant::now(),
        file: file.map(|path| File::create(path).unwrap()),
    };
    report.note(&format!("seed {seed}, for {seconds} s"));
    let mut dice = Rng::with_seed(seed);

    let options = ClusterOptions::with_agents(AGENTS).isolation(Isolation::Linux);
    let mut service = Service::on(options).await.unwrap();
    let address = service.cluster.lease().ip(ZOOKEEPER_HOST);
    let zookeeper = ZooKeeper::beside(&service.cluster, address).await.unwrap();
    service.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
    service.start_scheduler(None).unwrap();
    let mut status = service.wait_until_healthy().await.unwrap();
    while report.started.elapsed() < Duration::from_secs(seconds) {
        let witness = new_witness(&status).await.unwrap();
        let mut broken = Vec::new();
        for _ in 0..dice.usize(1..=FAULTS_AT_MOST) {
            let (what, fault) = break_something(&mut service, &mut dice).await;
            report.note(&what);
            broken.extend(fault);
            tokio::time::sleep(BETWEEN_FAULTS.mul_f64(dice.f64())).await;
        }
        tokio::time::sleep(LAST_FAULT_STAYS.mul_f64(dice.f64())).await;
        report.note("all is mended");
        // A scheduler does not start without its state.
        broken.sort_by_key(|fault| matches!(fault, Broken::SchedulerIsDown));
        for fault in broken {
            mend(&mut service, fault).unwrap();
        }
        let mut done = service.wait_for("all is done", is_done).await;
        if !service.scheduler_runs() {
            // It cannot know what became of a write without an answer. systemd or Marathon start it again.
            let ended = service.wait_until_scheduler_ends().await.unwrap();
            assert_eq!(ended.code(), Some(STORE), "{}", service.end_of_log());
            report.note(
                "the scheduler has ended for a write to ZooKeeper, and is started again",
            );
            service.start_scheduler(None).unwrap();
            done = service.wait_for("all is done", is_done).await;
        }
        status = done.unwrap();
        witness.members_are(&status);
        let testimony = witness.finish().await.unwrap();
        report.note(&testimony.summary());
        testimony.check().unwrap();
    }
}

/// Clients whose keys are not there yet.
async fn new_witness(status: &ServiceStatus) -> Result<Witness> {
    let all = DeleteOptions::new().with_prefix();
    let mut client = etcd::client(status).await?;
    client.delete(PREFIX, Some(all)).await?;
    Witness::start(status).await
}

/// All members are well, and no plan has anything left to do.
fn is_done(status: &ServiceStatus) -> bool {
    is_healthy(status) && !status.plans.iter().any(|plan| plan.has_work())
}

async fn break_something(
    service: &mut Service,
    dice: &mut Rng,
) -> (String, Option<Broken>) {
    let agent = usize::from(dice.u8(..AGENTS));
    let host = *service.cluster.agents()[agent].config().address.ip();
    match dice.u8(..12) {
        0..=4 => cut_something(service, host, dice),
        5 => signal(service, agent, "etcd", Signal::KILL),
        6 => signal(service, agent, "etcd-executor", Signal::KILL),
        7 => signal(service, agent, "etcd", Signal::STOP),
        8 => {
            service.cluster.agents()[agent].kill(Signal::KILL).unwrap();
            let what = format!("the agent on {host} is killed");
            (what, Some(Broken::AgentIsDown(agent)))
        }
        9 => {
            service.kill_scheduler().unwrap();
            let what = "the scheduler is killed".to_owned();
            (what, Some(Broken::SchedulerIsDown))
        }
        _ => {
            let pod = dice.u8(..3);
            let command = match dice.u8(..4) {
                0 => format!("pod restart etcd-{pod}"),
                1 => format!("pod replace etcd-{pod}"),
                2 => "plan start rolling-restart".to_owned(),
                _ => "backup create".to_owned(),
            };
            let line = format!("--timeout 3 {command}");
            let ended = service.command_line().unwrap().run(&line).await.unwrap();
            let said = ended.error.lines().next().unwrap_or("accepted").to_owned();
            (format!("an operator types `{command}`: {said}"), None)
        }
    }
}

/// The master and the clients are on this machine, whose routes stay as they are.
fn cut_something(
    service: &mut Service,
    agent: Ipv4Addr,
    dice: &mut Rng,
) -> (String, Option<Broken>) {
    let scheduler = *service.cluster.scheduler_address(0).ip();
    let zookeeper = service.cluster.lease().ip(ZOOKEEPER_HOST);
    let this_machine = *service.cluster.master_address().ip();
    let agents = service.cluster.agents().iter();
    let mut to: Vec<Ipv4Addr> =
        agents.map(|agent| *agent.config().address.ip()).collect();
    to.extend([scheduler, this_machine]);
    let from = match dice.u8(..5) {
        0 => {
            to.push(zookeeper);
            scheduler
        }
        1 => {
            to = vec![scheduler];
            zookeeper
        }
        _ => agent,
    };
    to.retain(|other| *other != from);
    if dice.bool() {
        // Else to all of them.
        to = vec![to[dice.usize(..to.len())]];
    }
    let both_ways = dice.bool();
    let back = to.iter().filter(|to| both_ways && **to != this_machine);
    let mut cuts: Vec<_> = back.map(|to| (*to, from)).collect();
    cuts.extend(to.iter().map(|to| (from, *to)));
    // It may have been cut off before.
    cuts.retain(|(from, to)| cut(service, *from, *to).is_ok());
    let how = if both_ways {
        "is cut off from"
    } else {
        "cannot send to"
    };
    (format!("{from} {how} {to:?}"), Some(Broken::Cut(cuts)))
}

fn cut(service: &Service, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
    let network = service.cluster.lease().network().context("no network")?;
    network.cut(from, to, service.root())
}

fn signal(
    service: &Service,
    agent: usize,
    program: &str,
    signal: Signal,
) -> (String, Option<Broken>) {
    let host = agent + 2;
    let Ok(pid) = service.process_on(program, agent) else {
        return (format!("no {program} runs on host {host}"), None);
    };
    // It may just have ended.
    let _ = service.signal(pid, signal);
    let what = format!("{program} on host {host} gets {signal:?}");
    (
        what,
        (signal == Signal::STOP).then_some(Broken::Frozen(pid)),
    )
}

fn mend(service: &mut Service, broken: Broken) -> Result<()> {
    match broken {
        Broken::Cut(cuts) => {
            let network = service.cluster.lease().network().context("no network")?;
            cuts.into_iter()
                .try_for_each(|(from, to)| network.mend(from, to, service.root()))
        }
        Broken::Frozen(pid) => {
            let _ = service.signal(pid, Signal::CONT);
            Ok(())
        }
        Broken::AgentIsDown(agent) => service.cluster.agents()[agent].start_again(),
        Broken::SchedulerIsDown if service.scheduler_runs() => Ok(()),
        Broken::SchedulerIsDown => service.start_scheduler(None),
    }
}
