//! An operator's desk: a cluster, a command line, and clients that complain.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use etcd_api::status::Role;
use etcd_api::{EventList, ServiceStatus};
use etcd_client::DeleteOptions;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::command_line::{CommandLine, Ended};
use etcd_tests::service::{PATIENCE, is_healthy};
use etcd_tests::witness::{PREFIX, Witness};
use etcd_tests::{Service, etcd, programs};
use serde_json::{Value, json};

const MEMBERS: usize = 3;

/// Clients may be without an acknowledged write for so long: one election, on a busy machine.
/// `make bench` measures the gaps.
const LONGEST_GAP: Duration = Duration::from_secs(3);

/// What the operator of a service sees and types.
pub(super) struct Desk {
    pub(super) service: Service,
    pub(super) operator: CommandLine,
    /// At first, such as that etcd has a known bug.
    warnings: Vec<String>,
    failed: Vec<String>,
    /// Something went on waiting. Each further journey would only wait for that, too.
    is_stuck: bool,
}

impl Desk {
    pub(super) async fn open() -> Result<Self> {
        // As `make up` gives: room for two volumes on each.
        let host = || Host::new().root_disk(16_384);
        let hosts = ClusterOptions::of([host(), host(), host()]);
        let mut service = Service::on(hosts).await?;
        let etcd = programs::etcd_that_refuses(service.root())?;
        service.set_option("scheduler", "etcd_dir", json!(etcd));
        service.set_option("node", "disk", json!(5120));
        service.start_scheduler(None)?;
        let warnings = service.wait_until_healthy().await?.warnings;
        let operator = service.command_line()?;
        Ok(Desk {
            service,
            operator,
            warnings,
            failed: Vec::new(),
            is_stuck: false,
        })
    }

    /// Goes one way, from rest to rest. One that fails does not keep the others from being
    /// gone, if all came to rest. With `ETCD_JOURNEY` in the environment only those with that word are.
    pub(super) async fn journey(
        &mut self,
        name: &str,
        way: impl AsyncFnOnce(&mut Desk) -> Result<()>,
    ) {
        if std::env::var("ETCD_JOURNEY").is_ok_and(|word| !name.contains(&word)) {
            return;
        }
        if self.is_stuck {
            println!("== {name}: not gone");
            return;
        }
        println!("\n== {name}");
        let started = Instant::now();
        match self.go(way).await {
            Ok(()) => {
                println!("== {name}: {:.1} s", started.elapsed().as_secs_f64());
            }
            Err(error) => {
                println!("== {name} FAILED: {error:#}");
                self.failed.push(format!("{name}: {error:#}"));
            }
        }
    }

    async fn go(&mut self, way: impl AsyncFnOnce(&mut Desk) -> Result<()>) -> Result<()> {
        self.at_rest().await.context("before it began")?;
        way(self).await?;
        self.at_rest().await?;
        Ok(())
    }

    /// The same under clients, which lose nothing and hardly notice. An etcd with clients
    /// takes seven seconds to stop.
    pub(super) async fn journey_under_clients(
        &mut self,
        name: &str,
        way: impl AsyncFnOnce(&mut Desk) -> Result<()>,
    ) {
        let under_clients = async move |desk: &mut Desk| {
            let status = desk.service.status().await?;
            // Each witness begins with no keys.
            let mut client = etcd::client(&status).await?;
            let all = DeleteOptions::new().with_prefix();
            client.delete(PREFIX, Some(all)).await?;
            client.put("journey", "begins", None).await?;
            let witness = Witness::start(&status).await?;
            desk.go(way).await?;
            let testimony = witness.finish().await?;
            println!("{}", testimony.summary());
            testimony.check()?;
            let gap = testimony.longest_gap();
            ensure!(gap < LONGEST_GAP, "{gap:?} without a write");
            Ok(())
        };
        self.journey(name, under_clients).await;
    }

    /// At the end of the day nothing is left behind.
    pub(super) async fn close(mut self) {
        if !self.is_stuck
            && let Err(error) = self.tidy().await
        {
            self.failed.push(format!("left behind: {error:#}"));
        }
        assert!(self.failed.is_empty(), "{:#?}", self.failed);
    }

    /// Waits until three voters are healthy, and nothing waits or is under way.
    pub(super) async fn at_rest(&mut self) -> Result<ServiceStatus> {
        let at_rest = |status: &ServiceStatus| {
            let is_well = is_healthy(status) && status.pods.len() == MEMBERS;
            let mut pods = status.pods.iter();
            let mut plans = status.plans.iter();
            is_well
                && pods.all(|pod| pod.role == Role::Voter && pod.waiting.is_none())
                && plans.all(|plan| match plan.name.as_str() {
                    "deploy" | "recovery" | "update" => plan.status == "COMPLETE",
                    _ => true,
                })
        };
        let found = self.service.wait_for("all is at rest", at_rest).await;
        if found.is_err() {
            self.is_stuck = true;
            self.types("status").await?;
            self.types("update status").await?;
        }
        found
    }

    /// Waits until each agent has one volume, without data that was set aside, and nobody
    /// is warned of anything new.
    pub(super) async fn tidy(&mut self) -> Result<()> {
        self.at_rest().await?;
        let warnings = self.warnings.clone();
        let as_before = |status: &ServiceStatus| status.warnings == warnings;
        self.service.wait_for("no new warnings", as_before).await?;
        let started = Instant::now();
        for agent in 0..MEMBERS {
            while let Some(what) = self.lies_about(agent) {
                ensure!(started.elapsed() < PATIENCE, "agent {agent}: {what}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    fn lies_about(&self, agent: usize) -> Option<String> {
        let entries = match self
            .service
            .volume_on(agent)
            .and_then(|it| Ok(fs::read_dir(it)?))
        {
            Ok(entries) => entries,
            Err(error) => return Some(format!("{error:#}")),
        };
        let mut names = entries
            .flatten()
            .map(|it| it.file_name().to_string_lossy().into_owned());
        names.find(|name| name.starts_with("aside-"))
    }

    /// Where the agents keep the members' volumes.
    pub(super) fn volumes(&self) -> Result<Vec<PathBuf>> {
        (0..MEMBERS)
            .map(|agent| self.service.volume_on(agent))
            .collect()
    }

    /// What has happened since, as the scheduler tells it.
    pub(super) async fn events(&self, since: u64) -> Result<EventList> {
        let path = format!("/v1/events?since={since}");
        let (_, body) = self.service.get(&path).await?;
        Ok(serde_json::from_str(&body)?)
    }

    /// Types a command; it may be refused.
    pub(super) async fn tries(&self, words: &str) -> Result<Ended> {
        let ended = self.operator.run(words).await?;
        println!("$ dcos-etcd {words}\n{}{}", ended.out, ended.error);
        Ok(ended)
    }

    /// Types a command that has to be taken.
    pub(super) async fn types(&self, words: &str) -> Result<String> {
        let ended = self.tries(words).await?;
        ensure!(ended.code == 0, "dcos-etcd {words}: {ended:?}");
        Ok(ended.out)
    }

    /// Types a command again and again, until it says this.
    pub(super) async fn types_until(&self, command: &str, said: &str) -> Result<String> {
        let started = Instant::now();
        let mut last = String::new();
        while started.elapsed() < PATIENCE {
            let ended = self.operator.run(command).await?;
            last = ended.out + &ended.error;
            if last.contains(said) {
                println!("$ dcos-etcd {command}\n{last}");
                return Ok(last);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        bail!("dcos-etcd {command} does not say {said:?}: {last}")
    }

    /// The words that change options.
    pub(super) fn update(&self, options: &Value) -> Result<String> {
        let file = self.service.root().join("options-to-send.json");
        fs::write(&file, options.to_string())?;
        println!("$ cat options-to-send.json\n{options}");
        Ok(format!("update start --options {}", file.display()))
    }

    /// Waits until something is so, and never fewer than two voters are healthy.
    pub(super) async fn wait_with_quorum(
        &mut self,
        what: &str,
        wanted: impl Fn(&ServiceStatus) -> bool,
    ) -> Result<ServiceStatus> {
        let fewest = std::cell::Cell::new(MEMBERS);
        let looked_at = |status: &ServiceStatus| {
            let healthy = status.pods.iter().filter(|pod| pod.healthy).count();
            fewest.set(fewest.get().min(healthy));
            wanted(status)
        };
        let status = self.service.wait_for(what, looked_at).await?;
        ensure!(fewest.get() >= 2, "{} healthy voters", fewest.get());
        Ok(status)
    }
}
