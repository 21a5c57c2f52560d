//! A changed tunable goes through three members: by the update plan, and by hand with
//! the same waits, by turns.
//!
//! By hand: SIGTERM, start with the new flag, healthy, five seconds more, the next one;
//! the leader last. The plan waits for as long, tries the options beside each member
//! before, and has Mesos launch each member anew. Beside the writer of `gaps.rs`,
//! clients make requests of which each may be retried for one second (`requests.rs`).

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use etcd_api::plans::PlanInfo;
use etcd_tests::service::task_ids;
use etcd_tests::witness::client_urls;
use etcd_tests::{Service, service};
use futures_util::future::try_join_all;

use crate::bare_etcd::{HEARTBEAT_MS, SMALL_QUOTA_MB};
use crate::birth::LOOK_AGAIN;
use crate::by_hand::ByHand;
use crate::gaps::{AT_MOST, Clients, at_rest};
use crate::measurement::{Measurement, Unit};
use crate::median;
use crate::pairs::Pairs;
use crate::requests::{Asked, Requests};
use crate::writer::Writer;

/// A member counts as back once it has been well for so long: etcd's own number.
const STABLE_FOR: Duration = Duration::from_secs(5);

/// The heartbeat that is not the default.
const OTHER_HEARTBEAT_MS: u64 = 150;

/// One update.
struct Update {
    took: Duration,
    /// The longest time between two acknowledged writes meanwhile.
    gap: Duration,
    /// How long a member took no write: the median of the three.
    away: Duration,
    /// What became of other requests.
    asked: Asked,
}

impl std::fmt::Display for Update {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{:.1} s, gap {} ms, away {} ms, requests failed {}",
            self.took.as_secs_f64(),
            self.gap.as_millis(),
            self.away.as_millis(),
            self.asked
        )
    }
}

/// Measures both by turns, on one service and one cluster beside it.
pub(crate) async fn rows(rounds: usize) -> Result<Vec<Measurement>> {
    let mut service = Service::on_agents(3).await?;
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    let mut bare = ByHand::founded(&service, SMALL_QUOTA_MB).await?;
    let mut updates = Vec::new();
    for round in 0..rounds {
        let heartbeat = [OTHER_HEARTBEAT_MS, HEARTBEAT_MS][round % 2];
        let bare_update = Box::pin(measure(
            bare.urls(),
            round,
            bare.update_all(heartbeat, STABLE_FOR),
        ))
        .await?;
        let our_update = update(&mut service, round, heartbeat).await?;

        let round = round + 1;
        eprintln!(
            "rolling updates {round} of {rounds}: by hand {bare_update}; ours {our_update}"
        );
        updates.push((our_update, bare_update));
    }
    Ok(rows_of(&updates))
}

fn rows_of(updates: &[(Update, Update)]) -> Vec<Measurement> {
    let [mut took, mut gaps, mut away] = <[Pairs; 3]>::default();
    let [mut requests, mut by_hand] = <[Asked; 2]>::default();
    for (ours, bare) in updates {
        took.push(ours.took, bare.took);
        gaps.push(ours.gap, bare.gap);
        away.push(ours.away, bare.away);
        requests += ours.asked;
        by_hand += bare.asked;
    }
    let count = |figure: &str, of: fn(Asked) -> usize| {
        Measurement::new(figure, Unit::Count, [of(requests) as f64])
            .with_baseline("by hand", [of(by_hand) as f64])
    };
    let are_gaps_short =
        gaps.ratio() <= 3.0 && updates.iter().all(|(ours, _)| ours.gap < AT_MOST);
    vec![
        took.measurement("Rolling update of three members", "by hand")
            .with_goal_near(1.3),
        away.measurement("A restarted member takes no write", "by hand")
            .with_goal("at most 2 times", away.ratio() <= 2.0),
        gaps.measurement("Longest gap between two writes", "by hand")
            .with_goal("at most 3 times, and every run under 1 s", are_gaps_short),
        count("Requests in all updates", |asked| asked.requests),
        count("Requests that were retried", |asked| asked.again),
        count("Requests that failed after 1 s of retries", |asked| {
            asked.failed
        })
        .with_goal("none", requests.failed == 0),
    ]
}

async fn measure(
    urls: Vec<String>,
    round: usize,
    update: impl Future<Output = Result<()>>,
) -> Result<Update> {
    // What an earlier run has written would be flushed during this one.
    rustix::fs::sync();
    let writers: Vec<Writer> = urls.iter().cloned().map(Writer::through).collect();
    let clients = Clients::start(urls.clone(), round).await?;
    let requests = Requests::start(&urls);
    let started = Instant::now();
    update.await?;
    let took = started.elapsed();
    let asked = requests.finish().await?;
    let away = median(try_join_all(writers.into_iter().map(Writer::finish)).await?);
    let gap = clients.finish(urls).await?;
    Ok(Update {
        took,
        gap,
        away,
        asked,
    })
}

async fn update(service: &mut Service, round: usize, heartbeat: u64) -> Result<Update> {
    let before = at_rest(service).await?;
    let update = async {
        let started = Instant::now();
        let options = format!("{{\"etcd\": {{\"heartbeat_interval\": {heartbeat}}}}}");
        let path = "/v1/configurations/target";
        let (code, body) = service.put(path, None, &options).await?;
        ensure!(code.is_success(), "{code}: {body}");
        let old = task_ids(&before);
        // The plan is complete for a moment more after the change was taken.
        while !is_complete(service, &old).await? {
            if started.elapsed() > service::PATIENCE {
                bail!("the update is not complete\n{}", service.end_of_log());
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(())
    };
    Box::pin(measure(client_urls(&before), round, update)).await
}

/// Whether all was done, and none of these tasks is left.
async fn is_complete(
    service: &Service,
    old: &[(String, Option<String>)],
) -> Result<bool> {
    let (_, body) = service.get("/v1/plans/update").await?;
    let plan: PlanInfo = serde_json::from_str(&body)?;
    ensure!(plan.errors.is_empty(), "{:?}", plan.errors);
    if plan.status != "COMPLETE" {
        return Ok(false);
    }
    let status = service.status().await?;
    Ok(task_ids(&status).iter().all(|task| !old.contains(task)))
}
