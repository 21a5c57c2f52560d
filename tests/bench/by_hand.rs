//! A cluster of bare etcds, looked after as an operator's script would: with etcdctl
//! and signals, each step as soon as etcd takes it.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use etcd_client::{Client, ConnectOptions};
use etcd_tests::{Service, programs, service};
use rustix::process::{Pid, Signal};
use tokio::task::block_in_place;

use crate::bare_etcd::{self, ClusterStart, HEARTBEAT_MS, Running};
use crate::birth::LOOK_AGAIN;
use crate::data::write_slowly;
use crate::gaps::REST;
use crate::replacement::{DOWN_FOR, Way};

/// Addresses of the lease that neither master nor agents use: for three, and one more.
const HOSTS: [u8; 4] = [101, 102, 103, 104];

const FOUNDERS: usize = 3;

/// Where a restore leaves the previous data and its temporary files.
const REPLACED: &str = "replaced";

/// What a restore starts from.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// One file, which all members read.
    Snapshot(&'a Path),
    /// An archive that each member unpacks with Python's `tarfile`, as DC/OS' `dcos-etcdctl restore` does.
    Archive(&'a Path),
}

/// Its processes are killed and its data is removed when it is dropped.
pub(crate) struct ByHand {
    hosts: [Ipv4Addr; 4],
    directory: PathBuf,
    binaries: PathBuf,
    quota_mb: u64,
    heartbeat_ms: u64,
    client: reqwest::Client,
    running: BTreeMap<usize, Running>,
}

impl Drop for ByHand {
    fn drop(&mut self) {
        self.running.clear();
        // What is left of it goes with the service's directory.
        let _ = fs::remove_dir_all(&self.directory);
    }
}

impl ByHand {
    /// Three healthy members, on the disk of the service and beside its Mesos.
    pub(crate) async fn founded(service: &Service, quota_mb: u64) -> Result<Self> {
        let mut cluster = Self::prepared(service, quota_mb)?;
        cluster.found().await?;
        Ok(cluster)
    }

    /// Stops all members at once, restores the data for each of them in parallel, and starts them as another cluster.
    pub(crate) async fn restore(&mut self, source: Source<'_>) -> Result<()> {
        // On SIGTERM, the leader would spend seconds looking for a successor.
        self.running.clear();
        let replaced = self.directory.join(REPLACED);
        fs::create_dir(&replaced)?;
        for number in 0..FOUNDERS {
            let data = format!("data-{number}");
            fs::rename(self.directory.join(&data), replaced.join(data))?;
        }
        let (this, token) = (&*self, fastrand::u64(..));
        block_in_place(|| {
            std::thread::scope(|scope| {
                let members: [_; FOUNDERS] = std::array::from_fn(|number| {
                    scope.spawn(move || this.restore_member(number, source, token))
                });
                members.into_iter().try_for_each(|member| {
                    member.join().ok().context("a restore has panicked")?
                })
            })
        })?;
        self.found().await
    }

    fn restore_member(
        &self,
        number: usize,
        source: Source<'_>,
        token: u64,
    ) -> Result<()> {
        let snapshot = match source {
            Source::Snapshot(snapshot) => snapshot.to_owned(),
            Source::Archive(archive) => {
                let unpacked =
                    self.directory.join(format!("{REPLACED}/unpacked-{number}"));
                let status = Command::new("python3")
                    .args(["-W", "ignore", "-m", "tarfile", "--extract"])
                    .args([archive, &unpacked])
                    .status()?;
                ensure!(status.success(), "python3: {status}");
                unpacked.join("etcd_snapshot.db")
            }
        };
        let peer_url = |number: usize| format!("http://{}:2380", self.hosts[number]);
        let peers =
            (0..FOUNDERS).map(|number| format!("bare-{number}={}", peer_url(number)));
        let peers = peers.collect::<Vec<String>>().join(",");
        let status = Command::new(self.binaries.join("etcdutl"))
            .args(["snapshot", "restore"])
            .arg(snapshot)
            .arg(format!("--data-dir=data-{number}"))
            .arg(format!("--name=bare-{number}"))
            .arg(format!("--initial-cluster={peers}"))
            .arg(format!(
                "--initial-advertise-peer-urls={}",
                peer_url(number)
            ))
            .arg(format!("--initial-cluster-token={token}"))
            .current_dir(&self.directory)
            .stderr(Stdio::null())
            .status()?;
        ensure!(status.success(), "etcdutl: {status}");
        Ok(())
    }

    /// Deletes what the last restore has left, which the next one requires.
    pub(crate) fn delete_replaced_data(&self) -> Result<()> {
        Ok(fs::remove_dir_all(self.directory.join(REPLACED))?)
    }

    pub(crate) async fn leader_url(&self) -> Result<String> {
        let leader = self.leader_last().await?.pop();
        Ok(self.url(leader.context("no member runs")?))
    }

    fn prepared(service: &Service, quota_mb: u64) -> Result<Self> {
        let directory = service.root().join("bare");
        fs::create_dir(&directory)?;
        // An isolated cluster's addresses exist only in the namespaces of its hosts.
        let on_loopback = |address: Ipv4Addr| {
            let [_, second, third, host] = address.octets();
            Ipv4Addr::new(127, second, third, host)
        };
        Ok(ByHand {
            hosts: HOSTS.map(|host| on_loopback(service.cluster.lease().ip(host))),
            directory,
            binaries: programs::etcd_directory()?,
            quota_mb,
            heartbeat_ms: HEARTBEAT_MS,
            client: reqwest::Client::builder()
                .timeout(Duration::from_secs(5))
                .build()?,
            running: BTreeMap::new(),
        })
    }

    async fn found(&mut self) -> Result<()> {
        for number in 0..FOUNDERS {
            self.start(number, (0..FOUNDERS).collect(), "new")?;
        }
        for number in 0..FOUNDERS {
            wait_until_healthy(&self.client, self.hosts[number]).await?;
        }
        Ok(())
    }

    fn start(
        &mut self,
        number: usize,
        members: Vec<usize>,
        state: &'static str,
    ) -> Result<()> {
        let cluster = ClusterStart {
            members,
            state,
            quota_mb: self.quota_mb,
            heartbeat_ms: self.heartbeat_ms,
        };
        let etcd = self.binaries.join("etcd");
        let child =
            bare_etcd::start(&etcd, number, &self.hosts, &cluster, &self.directory)?;
        self.running.insert(number, Running(vec![child]));
        Ok(())
    }

    fn url(&self, number: usize) -> String {
        format!("http://{}:2379", self.hosts[number])
    }

    /// Where the members are that run.
    pub(crate) fn urls(&self) -> Vec<String> {
        self.running
            .keys()
            .map(|number| self.url(*number))
            .collect()
    }

    /// The members that run, the leader last.
    pub(crate) async fn leader_last(&self) -> Result<Vec<usize>> {
        let (mut members, mut leader) = (Vec::new(), None);
        for number in self.running.keys().copied() {
            let found = status_of(&self.url(number)).await?;
            match found.leads {
                true => leader = Some(number),
                false => members.push(number),
            }
        }
        members.push(leader.context("the bare cluster has no leader")?);
        Ok(members)
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self, number: usize) {
        self.running.remove(&number);
    }

    /// Starts a member on the data that it has, and waits until it is healthy.
    pub(crate) async fn start_again(&mut self, number: usize) -> Result<()> {
        let mut members: Vec<usize> = self.running.keys().copied().collect();
        members.push(number);
        self.start(number, members, "existing")?;
        wait_until_healthy(&self.client, self.hosts[number]).await
    }

    /// Restarts all members with SIGTERM, the leader last.
    pub(crate) async fn restart_all(&mut self) -> Result<()> {
        for number in self.leader_last().await? {
            self.terminate(number).await?;
            self.start_again(number).await?;
        }
        Ok(())
    }

    /// Restarts all members with another heartbeat, the leader last: the next one when
    /// the last has been healthy for so long.
    pub(crate) async fn update_all(
        &mut self,
        heartbeat_ms: u64,
        stable_for: Duration,
    ) -> Result<()> {
        self.heartbeat_ms = heartbeat_ms;
        for number in self.leader_last().await? {
            self.terminate(number).await?;
            self.start_again(number).await?;
            tokio::time::sleep(stable_for).await;
        }
        Ok(())
    }

    async fn terminate(&mut self, number: usize) -> Result<()> {
        let mut running = self.running.remove(&number).context("it does not run")?;
        let child = running.0.first_mut().context("it has a process")?;
        rustix::process::kill_process(Pid::from_child(child), Signal::TERM)?;
        let told = Instant::now();
        while child.try_wait()?.is_none() {
            if told.elapsed() > service::PATIENCE {
                bail!("etcd does not end on SIGTERM");
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    /// Replaces a follower when all members have been at rest.
    pub(crate) async fn replace_a_follower(&mut self, way: Way) -> Result<Replaced> {
        tokio::time::sleep(REST).await;
        let members = self.leader_last().await?;
        let (old, endpoint) = (members[0], self.hosts[members[1]]);
        let old_id = status_of(&self.url(old)).await?.member_id;
        let old_data = self.directory.join(format!("data-{old}"));
        if way == Way::DeadToSpare {
            self.kill(old);
            fs::remove_dir_all(&old_data)?;
            tokio::time::sleep(DOWN_FOR).await;
        }

        let _writer = write_slowly(&self.url(members[1])).await?;
        let started = Instant::now();
        let remove = ["member", "remove", &format!("{old_id:x}")];
        until_taken(&self.binaries, endpoint, &remove).await?;
        let new = match way {
            Way::DeadToSpare => (0..self.hosts.len())
                .find(|number| !members.contains(number))
                .context("no spare host")?,
            Way::InPlace => {
                self.terminate(old).await?;
                fs::remove_dir_all(&old_data)?;
                old
            }
        };
        let name = format!("bare-{new}");
        let peer_url = format!("--peer-urls=http://{}:2380", self.hosts[new]);
        let add = ["member", "add", &name, "--learner", &peer_url, "-w=json"];
        let added = until_taken(&self.binaries, endpoint, &add).await?;
        let answer: serde_json::Value = serde_json::from_slice(&added.stdout)?;
        let id = answer["member"]["ID"].as_u64().context("no member id")?;
        let mut members: Vec<usize> = self.running.keys().copied().collect();
        members.push(new);
        self.start(new, members, "existing")?;
        let promote = ["member", "promote", &format!("{id:x}")];
        until_taken(&self.binaries, endpoint, &promote).await?;
        let votes = started.elapsed();
        wait_until_healthy(&self.client, self.hosts[new]).await?;
        let healthy = started.elapsed();
        Ok(Replaced { votes, healthy })
    }
}

/// How long a replacement took, from the call on.
#[derive(Clone, Copy)]
pub(crate) struct Replaced {
    /// Until the new member had a vote. etcd gives one to a learner that was sent
    /// everything and has not opened it yet.
    pub(crate) votes: Duration,
    /// Until it served as well.
    pub(crate) healthy: Duration,
}

struct MemberStatus {
    member_id: u64,
    leads: bool,
}

async fn status_of(url: &str) -> Result<MemberStatus> {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(5));
    let mut client = Client::connect([url], Some(options)).await?;
    let status = client.status().await?;
    let header = status.header().context("a status without header")?;
    Ok(MemberStatus {
        member_id: header.member_id(),
        leads: header.member_id() == status.leader(),
    })
}

pub(crate) async fn wait_until_healthy(
    client: &reqwest::Client,
    host: Ipv4Addr,
) -> Result<()> {
    let started = Instant::now();
    let url = format!("http://{host}:2379/health");
    while !bare_etcd::is_healthy(client, &url).await {
        if started.elapsed() > service::PATIENCE {
            bail!("the bare etcd on {host} is not healthy");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    Ok(())
}

/// Calls etcdctl until it succeeds.
pub(crate) async fn until_taken(
    binaries: &Path,
    endpoint: Ipv4Addr,
    arguments: &[&str],
) -> Result<Output> {
    let started = Instant::now();
    loop {
        let output = Command::new(binaries.join("etcdctl"))
            .env("ETCDCTL_API", "3")
            .arg(format!("--endpoints=http://{endpoint}:2379"))
            .args(arguments)
            .output()?;
        if output.status.success() {
            return Ok(output);
        }
        if started.elapsed() > service::PATIENCE {
            let why = String::from_utf8_lossy(&output.stderr).into_owned();
            bail!("etcdctl {arguments:?} is still refused: {why}");
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
