//! The DC/OS package: how long an installation takes, how large the package is, and how soon
//! the command line answers.

use std::io::Read;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etcd_api::ServiceStatus;
use etcd_tests::command_line::CommandLine;
use etcd_tests::{Machine, Service, service};

use crate::birth::LOOK_AGAIN;
use crate::{Build, Goal, Row, bare_etcd, median, shown};

const ROUNDS: usize = 5;
const STARTS: usize = 50;

/// All of these figures.
pub(crate) async fn rows(builds: &[Build]) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for build in builds {
        rows.push(first_byte(build)?);
    }
    if let Some(release) = builds.last() {
        rows.push(size(release)?);
    }
    rows.extend(installation().await?);
    Ok(rows)
}

/// What DC/OS downloads of the package for the scheduler, an agent and a client, without
/// etcd.
fn size(release: &Build) -> Result<Row> {
    let mut bytes = 0;
    for program in ["etcd-scheduler", "etcd-executor", "dcos-etcd"] {
        bytes += std::fs::metadata(release.directory.join(program))?.len();
    }
    Ok(Row {
        figure: "size of the package without etcd".to_owned(),
        measured: format!("{:.1} MB", bytes as f64 / 1e6),
        goal: None,
    })
}

/// `dcos package install` until three voters are healthy, against bare etcd.
async fn installation() -> Result<Vec<Row>> {
    let beside = Service::on_agents(0).await?;
    let machine = Machine::new("etcd-bench-package")?;
    machine.up(&[])?;
    let [url, token] = ["DCOS_URL", "DCOS_ACS_TOKEN"].map(|name| machine.variable(name));
    let (url, token) = (url?, token?);
    let dcos = CommandLine::dcos(&url, &token, machine.root())?;
    let (mut ours, mut bare) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        dcos.succeed("package uninstall etcd --yes").await?;
        let started = Instant::now();
        while dcos.succeed("package list --json").await?.trim() != "[]" {
            if started.elapsed() > service::PATIENCE {
                bail!("the package is not uninstalled");
            }
        }
        let by_hand = bare_etcd::birth(&beside, Duration::from_millis(50)).await?;
        bare.push(by_hand.time);
        let started = Instant::now();
        dcos.succeed("package install etcd --yes --app").await?;
        while !is_healthy(&url, &token).await {
            if started.elapsed() > service::PATIENCE {
                bail!("the installed service is not healthy");
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        ours.push(started.elapsed());
        eprintln!(
            "round {round} of {ROUNDS}: {} ms",
            started.elapsed().as_millis()
        );
    }
    let ratio = median(ours.clone()).as_secs_f64() / median(bare.clone()).as_secs_f64();
    Ok(vec![Row {
        figure: "`dcos package install` to three healthy voters".to_owned(),
        measured: format!(
            "{}; {ratio:.1} times bare etcd, {}",
            shown(&ours),
            shown(&bare)
        ),
        goal: None,
    }])
}

async fn is_healthy(url: &str, token: &str) -> bool {
    let ask = async {
        let status = reqwest::Client::new()
            .get(format!("{url}/service/etcd/v1/status"))
            .bearer_auth(token)
            .send()
            .await?;
        let status: ServiceStatus = serde_json::from_slice(&status.bytes().await?)?;
        anyhow::Ok(service::is_healthy(&status))
    };
    ask.await.unwrap_or(false)
}

/// From the start of the command line to its first byte.
fn first_byte(build: &Build) -> Result<Row> {
    let program = build.directory.join("dcos-etcd");
    let mut times = Vec::new();
    for _ in 0..STARTS {
        let started = Instant::now();
        let mut child = Command::new(&program)
            .arg("--help")
            .stdout(Stdio::piped())
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        let mut out = child.stdout.take().context("it has no output")?;
        out.read_exact(&mut [0])?;
        times.push(started.elapsed());
        out.read_to_end(&mut Vec::new())?;
        child.wait()?;
    }
    let time = median(times);
    Ok(Row {
        figure: format!("first byte of dcos-etcd, {}", build.name),
        measured: format!("{:.1} ms", time.as_secs_f64() * 1000.0),
        goal: Some(Goal {
            text: "under 10 ms",
            met: time < Duration::from_millis(10),
        }),
    })
}
