//! How long the replacement of a follower takes, from the call until the new member votes
//! and serves: ours, and by hand with etcdctl and a bare etcd.
//!
//! | the follower | the new member goes to |
//! |---|---|
//! | dead by SIGKILL, for so long that Mesos and etcd know | a spare host, there for long |
//! | healthy, on one of exactly three hosts | the same place: the old member leaves first |
//!
//! Both clusters run at the same time, and their replacements alternate.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etcd_api::status::ServiceStatus;
use etcd_client::{Client, ConnectOptions};
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::service::is_healthy;
use etcd_tests::witness::client_urls;
use etcd_tests::{Service, service};
use serde_json::json;

use crate::backups::wait_until_idle;
use crate::bare_etcd::SMALL_QUOTA_MB;
use crate::birth::LOOK_AGAIN;
use crate::by_hand::{self, ByHand, Replaced};
use crate::data::{FillValueKind, fill, trim_log, write_slowly};
use crate::gaps::{REST, post};
use crate::measurement::{Measurement, seconds};
use crate::median;

/// Which follower is replaced, and where its successor goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    /// A dead one, by a member on a spare host.
    DeadToSpare,
    /// A healthy one, by a member in the same place.
    InPlace,
}

/// The times have two modes, since a learner either misses its announcement or does not.
const ROUNDS: u8 = 10;

/// Without those that are to spare.
const MEMBERS: u8 = 3;

/// A follower is dead for so long before it is replaced by hand. Mesos needs as long
/// to be sure.
pub(crate) const DOWN_FOR: Duration = Duration::from_secs(3);

/// What ours may take: in words, and from the time by hand.
type Allowed = (&'static str, fn(Duration) -> Duration);

const SMALL_ALLOWED: Allowed = ("at most by hand + 2 s", |by_hand| {
    by_hand + Duration::from_secs(2)
});
const LARGE_ALLOWED: Allowed =
    ("at most 1.7 times by hand", |by_hand| by_hand.mul_f64(1.7));

const LARGE_MB: u64 = 1024;
pub(crate) const LARGE_QUOTA_MB: u64 = 2048;
pub(crate) const LARGE_VOLUME_MB: u32 = 6000;

/// Both databases, both ways.
pub(crate) async fn rows() -> Result<Vec<Measurement>> {
    let mut rows = Vec::new();
    for way in [Way::DeadToSpare, Way::InPlace] {
        rows.extend(small(way).await?);
        rows.extend(large(way).await?);
    }
    Ok(rows)
}

/// A small database, whose leader has trimmed its log.
pub(crate) async fn small(way: Way) -> Result<Vec<Measurement>> {
    let mut service = Service::on_agents(way.hosts(ROUNDS)).await?;
    service.start_scheduler(None)?;
    let status = service.wait_until_healthy().await?;
    let mut bare = ByHand::founded(&service, SMALL_QUOTA_MB).await?;
    for urls in [client_urls(&status), bare.urls()] {
        trim_log(&urls[0]).await?;
    }
    let (mut ours, mut by_hand) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        by_hand.push(bare.replace_a_follower(way).await?);
        ours.push(replace_by_service(&mut service, way).await?);
        told("small", &ours, &by_hand);
    }
    let what = format!("{}, small database", way.name());
    Ok(rows_of(&what, &ours, &by_hand, SMALL_ALLOWED))
}

/// A database of 1 GB.
pub(crate) async fn large(way: Way) -> Result<Vec<Measurement>> {
    let host = Host::new().root_disk(LARGE_VOLUME_MB + 2048);
    let hosts = std::iter::repeat_n(host, usize::from(way.hosts(ROUNDS)));
    let mut service = Service::on(ClusterOptions::of(hosts)).await?;
    let (mut ours, mut by_hand) = (Vec::new(), Vec::new());
    let mut bare = ByHand::founded(&service, LARGE_QUOTA_MB).await?;
    fill(&bare.urls(), FillValueKind::Json, LARGE_MB).await?;
    start_large(&mut service, FillValueKind::Json).await?;
    wait_until_idle(&service).await?;
    for _ in 0..ROUNDS {
        // What the other side has written would be flushed during this run.
        rustix::fs::sync();
        by_hand.push(bare.replace_a_follower(way).await?);
        rustix::fs::sync();
        ours.push(replace_by_service(&mut service, way).await?);
        told("large", &ours, &by_hand);
    }
    let what = format!("{}, 1.2 GB", way.name());
    Ok(rows_of(&what, &ours, &by_hand, LARGE_ALLOWED))
}

/// Starts a service, and gives it a database of 1 GB.
pub(crate) async fn start_large(
    service: &mut Service,
    values: FillValueKind,
) -> Result<()> {
    service.set_option("etcd", "quota", json!(LARGE_QUOTA_MB));
    service.set_option("node", "disk", json!(LARGE_VOLUME_MB));
    service.set_option("node", "mem", json!(2048));
    service.start_scheduler(None)?;
    let status = service.wait_until_healthy().await?;
    fill(&client_urls(&status), values, LARGE_MB).await
}

impl Way {
    /// As the table calls it.
    fn name(self) -> &'static str {
        match self {
            Way::DeadToSpare => "Dead follower replaced",
            Way::InPlace => "Follower replaced in place",
        }
    }

    /// A dead follower's host does not come back: each round needs another one.
    fn hosts(self, rounds: u8) -> u8 {
        match self {
            Way::DeadToSpare => MEMBERS + rounds,
            Way::InPlace => MEMBERS,
        }
    }
}

fn rows_of(
    what: &str,
    ours: &[Replaced],
    by_hand: &[Replaced],
    (text, allowed): Allowed,
) -> Vec<Measurement> {
    let compared = |until: &str, time: fn(&Replaced) -> Duration| {
        let times = |all: &[Replaced]| all.iter().map(time).collect::<Vec<_>>();
        let (ours, by_hand) = (times(ours), times(by_hand));
        let [our_median, median_by_hand] =
            [&ours, &by_hand].map(|all| median(all.iter().copied()));
        Measurement::from_durations(
            format!("{what}, until the new member {until}"),
            &ours,
        )
        .with_baseline("by hand", seconds(&by_hand))
        .with_means()
        .with_goal(text, our_median <= allowed(median_by_hand))
    };
    vec![
        compared("votes", |replaced| replaced.votes),
        compared("serves", |replaced| replaced.healthy),
    ]
}

fn told(what: &str, ours: &[Replaced], by_hand: &[Replaced]) {
    let newest = |times: &[Replaced]| {
        let newest = times.last().map(|it| [it.votes, it.healthy]);
        newest.map(|times| times.map(|time| time.as_millis()))
    };
    eprintln!(
        "replacement, {what}, ms until vote and health: by hand {:?}, ours {:?}",
        newest(by_hand),
        newest(ours)
    );
}

/// Replaces a follower when all members have been at rest. One that is to be dead loses
/// its host for good before, and Mesos has given the host up.
async fn replace_by_service(service: &mut Service, way: Way) -> Result<Replaced> {
    let rests = |status: &ServiceStatus| is_healthy(status) && status.leader.is_some();
    service.wait_for("all are well and led", rests).await?;
    tokio::time::sleep(REST).await;
    let before = service.wait_for("they are at rest", rests).await?;
    let follower = before.pods.iter().find(|pod| !pod.leader);
    let name = &follower.context("no follower")?.name;
    if way == Way::DeadToSpare {
        lose_host(service, &before, name).await?;
    }
    let survivor = before.pods.iter().find(|pod| pod.name != *name);
    let survivor = survivor.and_then(|pod| pod.client_url.clone());
    let survivor = survivor.context("no client URL")?;
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(5));
    let mut client = Client::connect([&survivor], Some(options)).await?;
    let _writer = write_slowly(&survivor).await?;
    let list = client.member_list().await?;
    let old: Vec<u64> = list.members().iter().map(|member| member.id()).collect();

    let started = Instant::now();
    post(service, &format!("/v1/pod/{name}/replace")).await?;
    let peer_url = loop {
        if let Ok(list) = client.member_list().await
            && let mut members = list.members().iter()
            && let Some(new) =
                members.find(|it| !it.is_learner() && !old.contains(&it.id()))
        {
            break new.peer_urls()[0].clone();
        }
        if started.elapsed() > service::PATIENCE {
            bail!("it was not replaced\n{}", service.end_of_log());
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    };
    let votes = started.elapsed();
    let host = peer_url.strip_prefix("http://");
    let host = host.and_then(|host| host.strip_suffix(":2380"));
    let host = host.context("an unexpected peer URL")?.parse()?;
    by_hand::wait_until_healthy(&reqwest::Client::new(), host).await?;
    let healthy = started.elapsed();
    Ok(Replaced { votes, healthy })
}

/// Kills a pod's host with its data, and waits until Mesos has given the host up.
async fn lose_host(
    service: &mut Service,
    before: &ServiceStatus,
    name: &str,
) -> Result<()> {
    let agent = service.agent_of(before, name)?;
    service.cluster.agents()[agent].host_reboot()?;
    let given_up = |status: &ServiceStatus| {
        service::pod(status, name).is_ok_and(|pod| {
            let waiting = pod.waiting.as_ref();
            waiting.is_some_and(|waiting| waiting.code == "agent_unreachable")
        })
    };
    service.wait_for("its agent is given up", given_up).await?;
    let lost = service.root().join(format!("mesos-agent-{}", agent + 1));
    fs::remove_dir_all(lost)?;
    Ok(())
}
