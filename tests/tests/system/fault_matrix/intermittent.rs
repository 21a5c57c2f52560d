//! Tests of intermittent faults, under which a single health check of a member often passes.

use std::time::{Duration, Instant};

use etcd_api::ServiceStatus;
use etcd_conditions::Verdict;

use super::faults::{DROP_PEER_TRAFFIC, Fault};
use super::hosts::Site;

const INTERMITTENT_REPORT_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a member has to fail before `status` advises a next step: see
/// `docs/reference/scheduler.md#health-checks`.
const ADVICE_DELAY: Duration = Duration::from_secs(30);
const OBSERVATION_TIME: Duration = Duration::from_secs(30);

/// Calls `disturb` once a second with the number of that second, and asserts that `status` reports
/// the fault and advises a next step in time.
async fn run(advice_timeout: Duration, disturb: impl Fn(&Site, u64)) {
    let mut site = Site::deploy(Fault::PeerTrafficStops).await;
    let began = Instant::now();
    for second in
        (0..).take_while(|_| began.elapsed() < advice_timeout + OBSERVATION_TIME)
    {
        disturb(&site, second);
        let status = site.service.status().await.unwrap();
        let is_reported = status.verdict >= Verdict::Degraded;
        let is_advised = status.next_step().is_some();
        assert!(
            (is_reported || began.elapsed() < INTERMITTENT_REPORT_TIMEOUT)
                && (is_advised || began.elapsed() < advice_timeout),
            "{}",
            site.shell.run("dcos-etcd status; dcos-etcd events")
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    site.remove_filters();
    let is_healthy = |status: &ServiceStatus| status.verdict == Verdict::Healthy;
    site.service
        .wait_for("the fault clears", is_healthy)
        .await
        .unwrap();
}

#[tokio::test]
async fn peer_traffic_stops_half_of_the_time() {
    Box::pin(run(INTERMITTENT_REPORT_TIMEOUT, |site, second| {
        match second % 10 {
            0 => site
                .member_agents
                .iter()
                .for_each(|agent| site.add_input_rule(*agent, DROP_PEER_TRAFFIC)),
            5 => site.remove_filters(),
            _ => {}
        }
    }))
    .await;
}

#[tokio::test]
async fn half_of_a_members_peer_packets_are_lost() {
    // Packet loss is random, so the member may work for a while and then fail continuously. Allow
    // time for both.
    Box::pin(run(
        INTERMITTENT_REPORT_TIMEOUT + ADVICE_DELAY,
        |site, second| {
            if second == 0 {
                let rule =
                    DROP_PEER_TRAFFIC.replace("drop", "numgen random mod 2 == 0 drop");
                site.add_input_rule(site.member_agents[1], &rule);
            }
        },
    ))
    .await;
}
