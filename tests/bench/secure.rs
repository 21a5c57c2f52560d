//! What TLS costs: two services on one machine, one with certificates on both sides, are asked
//! by turns. Then the authorities are exchanged while clients write.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use etcd_client::{Client, ConnectOptions};
use etcd_tests::witness::client_urls;
use etcd_tests::{Service, dcos_enterprise, tls};
use serde_json::json;

use crate::gaps::{self, Clients, at_rest};
use crate::{Goal, Row, median, shown};

const PUTS: usize = 3_000;
const CONNECTIONS: usize = 300;
const ROTATIONS: usize = 3;
const PLAN: &str = "/v1/plans/rotate-ca";

/// Measures all of it.
pub(crate) async fn rows() -> Result<Vec<Row>> {
    let mut plain = Service::on_agents(3).await?;
    let mut secure = Service::on_agents(3).await?;
    tls::switch_on(&mut secure);
    plain.start_scheduler(None)?;
    secure.start_scheduler(None)?;
    let mut urls = Vec::new();
    for service in [&mut plain, &mut secure] {
        urls.push(client_urls(&service.wait_until_healthy().await?));
    }
    let (mut puts, mut connections) = ([vec![], vec![]], [vec![], vec![]]);
    let mut clients = [connect(&urls[0]).await?, connect(&urls[1]).await?];
    for number in 0..PUTS {
        for (client, times) in clients.iter_mut().zip(&mut puts) {
            let started = Instant::now();
            client.put("key", number.to_string(), None).await?;
            times.push(started.elapsed());
        }
    }
    for _ in 0..CONNECTIONS {
        for (urls, times) in urls.iter().zip(&mut connections) {
            let started = Instant::now();
            connect(urls).await?.get("key", None).await?;
            times.push(started.elapsed());
        }
    }
    drop(plain);
    let idle = with_clients(&mut secure).await?;
    let renewing = renews_certificates().await?;
    let (mut rolling, mut rotating, mut took) = (vec![], vec![], vec![]);
    for round in 0..ROTATIONS {
        rolling.push(gaps::rolling_restart(&mut secure, round).await?);
        let (gap, time) = rotate(&mut secure, round).await?;
        rotating.push(gap);
        took.push(time);
        eprintln!(
            "exchange {} of {ROTATIONS}: gap {} ms",
            round + 1,
            gap.as_millis()
        );
    }
    let twice = 2 * median(rolling.iter().copied());
    Ok(vec![
        row(
            "a write with certificates on both sides, against plain",
            compared(&mut puts),
        ),
        row(
            "a new connection and one read, the same",
            compared(&mut connections),
        ),
        row(
            "longest gap between two writes: all certificates are renewed every 10 s",
            format!(
                "{} ms, without renewals {} ms",
                renewing.as_millis(),
                idle.as_millis()
            ),
        ),
        row("exchange of the authorities of three members", shown(&took)),
        Row {
            figure: "longest gap between two writes: exchange of the authorities"
                .to_owned(),
            measured: shown(&rotating),
            goal: Some(Goal {
                text: "that of a rolling restart (up to twice)",
                met: median(rotating.iter().copied()) <= twice,
            }),
        },
        row(
            "longest gap between two writes: rolling restart with TLS",
            shown(&rolling),
        ),
    ])
}

/// The longest gap within a minute.
async fn with_clients(service: &mut Service) -> Result<Duration> {
    let urls = client_urls(&at_rest(service).await?);
    let clients = Clients::start(urls.clone(), 0).await?;
    tokio::time::sleep(Duration::from_secs(60)).await;
    clients.finish(urls).await
}

/// The same while members and the scheduler get new certificates again and again.
async fn renews_certificates() -> Result<Duration> {
    let mut service = Service::on_agents(3).await?;
    let account = dcos_enterprise::start(Duration::from_secs(15)).await?;
    service.set_variable("DCOS_SERVICE_ACCOUNT_CREDENTIAL", account);
    service.set_option("service", "service_account_secret", json!("etcd/account"));
    service.set_option("etcd", "tls_enabled", json!(true));
    service.set_option("etcd", "client_cert_auth", json!(true));
    service.start_scheduler(None)?;
    service.wait_until_healthy().await?;
    with_clients(&mut service).await
}

fn row(figure: &str, measured: String) -> Row {
    Row {
        figure: figure.to_owned(),
        measured,
        goal: None,
    }
}

/// The middle and the slowest hundredth, and their ratios.
fn compared([plain, secure]: &mut [Vec<Duration>; 2]) -> String {
    let mut at = |percent: usize| {
        [&mut *plain, &mut *secure].map(|times| {
            times.sort();
            times[times.len() * percent / 100].as_secs_f64() * 1000.0
        })
    };
    let [middle, slow] = [at(50), at(99)];
    format!(
        "{:.2} times ({:.2} ms, plain {:.2} ms); p99 {:.2} times",
        middle[1] / middle[0],
        middle[1],
        middle[0],
        slow[1] / slow[0]
    )
}

async fn connect(urls: &[String]) -> Result<Client> {
    let options = ConnectOptions::new().with_timeout(Duration::from_secs(5));
    let options = tls::with(options, urls);
    let first = urls.first().context("no members")?;
    Ok(Client::connect([first], Some(options)).await?)
}

/// Exchanges the authorities under clients. The one for clients is the same file again.
async fn rotate(service: &mut Service, round: usize) -> Result<(Duration, Duration)> {
    let urls = client_urls(&at_rest(service).await?);
    let clients = Clients::start(urls.clone(), round).await?;
    let started = Instant::now();
    gaps::post(service, &format!("{PLAN}/start")).await?;
    says(service, "plan resume rotate-ca").await?;
    gaps::post(service, &format!("{PLAN}/continue")).await?;
    says(service, "plan start rotate-ca").await?;
    let took = started.elapsed();
    Ok((clients.finish(urls).await?, took))
}

/// Waits until the plan waits for this command.
async fn says(service: &Service, command: &str) -> Result<()> {
    let waits = |plan: &etcd_api::status::PlanSummary| {
        let waiting = plan.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.text.contains(command))
    };
    gaps::until(service, command, |status| status.plans.iter().any(waits)).await?;
    Ok(())
}
