//! Measures the API's throughput while 200 clients poll `/v1/status` continuously, in this release
//! and in 1.7.0.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use etcd_tests::scheduler::TOKEN;
use etcd_tests::{Service, previous_release};
use tokio::task::JoinSet;

use crate::Build;
use crate::measurement::{Measurement, Unit};

const CLIENTS: u8 = 200;

/// The number of source addresses that the clients use, because the scheduler limits the
/// connections per address.
const SOURCE_ADDRESSES: u8 = 8;

const ROUNDS: usize = 3;

/// How long the clients poll. This is longer than a member's last probe result stays valid, so
/// probes that the load delays would show as a fault in the status.
const POLL_DURATION: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Default)]
struct PollCounts {
    answers: u32,
    /// The number of responses with the verdict `degraded` or `down`.
    faults: u32,
}

pub(crate) async fn rows(build: &Build) -> Result<Vec<Measurement>> {
    let previous =
        previous_release::shipped_binaries_of(previous_release::RELEASE_1_7_0)?;
    let (mut current_polls, mut previous_polls) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        current_polls.push(measure_round(&build.directory).await?);
        previous_polls.push(measure_round(&previous).await?);
    }
    let rate =
        |polls: &PollCounts| f64::from(polls.answers) / POLL_DURATION.as_secs_f64();
    let faults = |polls: &PollCounts| f64::from(polls.faults);
    let rates = Measurement::new(
        "Answers a second to 200 clients that poll the status",
        Unit::Count,
        current_polls.iter().map(rate),
    )
    .with_baseline("1.7.0", previous_polls.iter().map(rate));
    let is_twice_as_fast = rates.ratio().is_some_and(|ratio| ratio >= 2.0);
    let false_faults = Measurement::new(
        "Of those in 30 s, with a false fault",
        Unit::Count,
        current_polls.iter().map(faults),
    )
    .with_baseline("1.7.0", previous_polls.iter().map(faults));
    Ok(vec![
        rates.with_goal("at least twice those of 1.7.0", is_twice_as_fast),
        false_faults
            .with_goal("none", current_polls.iter().all(|polls| polls.faults == 0)),
    ])
}

async fn measure_round(binaries: &Path) -> Result<PollCounts> {
    let mut service = Service::on_agents(3).await?;
    service.use_programs_in(binaries);
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    let url = format!("http://{}/v1/status", service.address());
    let end = Instant::now() + POLL_DURATION;
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let address =
            IpAddr::from(Ipv4Addr::new(127, 0, 1, 1 + number % SOURCE_ADDRESSES));
        let client = reqwest::Client::builder()
            .no_proxy()
            .tls_certs_only([])
            .local_address(address)
            .timeout(POLL_DURATION);
        clients.spawn(poll(client.build()?, url.clone(), end));
    }
    let mut all = PollCounts::default();
    for polls in clients.join_all().await {
        all.answers += polls.answers;
        all.faults += polls.faults;
    }
    Ok(all)
}

/// Polls the status until `end`, and counts the responses and the faults in them. It searches the
/// body instead of parsing the JSON, because the clients share the CPUs with the scheduler.
async fn poll(client: reqwest::Client, url: String, end: Instant) -> PollCounts {
    let mut polls = PollCounts::default();
    let status = async || {
        client
            .get(&url)
            .bearer_auth(TOKEN)
            .send()
            .await?
            .error_for_status()?
            .text()
            .await
    };
    while Instant::now() < end {
        if let Ok(body) = status().await {
            let has_fault = [r#""verdict": "degraded""#, r#""verdict": "down""#]
                .iter()
                .any(|verdict| body.contains(verdict));
            polls.answers += 1;
            polls.faults += u32::from(has_fault);
        }
    }
    polls
}
