//! Runs the real scheduler with random options that the package's schema accepts, rendered as
//! Cosmos would. The scheduler must either load them or name the invalid option, and its uninstall
//! must complete in both cases.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use etcd_api::PlanInfo;
use etcd_config::{Kind, OptionRow, merged};
use etcd_local::addresses::Lease;
use etcd_tests::programs::own_program;
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_universe::release::{self, Parts};
use etcd_universe::{Package, render, schema};
use serde_json::{Value, json};
use tokio::process::Command;

const RANDOM_CASES: usize = 25;

/// A URL at which nothing listens. No value in `TEXTS` names any other host.
const UNREACHABLE_URL: &str = "http://127.0.0.1:1";

const TEXTS: [&str; 10] = [
    "",
    "a",
    "no word",
    "*",
    "/no/such/file",
    "3.5.21",
    "0 3 * * *",
    "file:///no/such/directory",
    "http://127.0.0.1:1/a",
    "[[",
];

fn random_value(rng: &mut fastrand::Rng, row: &OptionRow) -> Value {
    match row.kind {
        // Use only valid app IDs as names. Marathon refuses the other values of `TEXTS`, so Cosmos
        // would not install the package.
        _ if row.name == "service.name" => {
            json!(rng.choice(["a", "team/etcd", "3.5.21"]))
        }
        Kind::Switch => json!(rng.bool()),
        Kind::Whole { min, max, .. } => {
            json!(rng.choice([min, max, min.midpoint(max)]))
        }
        Kind::OneOf(numbers) => json!(rng.choice(numbers)),
        Kind::Cpus { min, max } => json!(rng.choice([min.cpus(), max.cpus()])),
        Kind::Word(words) => json!(rng.choice(words)),
        Kind::Text(_) | Kind::OptionalText(_) | Kind::JsonText(_) | Kind::List(_) => {
            json!(rng.choice(TEXTS))
        }
    }
}

fn cases() -> Vec<Value> {
    let mut cases = vec![
        json!({"etcd": {"client_cert_auth": true}}),
        json!({"etcd": {"quota": 8192}}),
        json!({"etcd": {"heartbeat_interval": 500}}),
        json!({"etcd": {"uri": format!("{UNREACHABLE_URL}/etcd.tar.gz")}}),
        json!({"scheduler": {"mesos_ca": "/no/such/file"}}),
        json!({"scheduler": {"zookeeper": "no word"}}),
        json!({"service": {"role": "*"}}),
        json!({"service": {"name": "e".repeat(64)}}),
    ];
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut rng, rows) = (
        fastrand::Rng::with_seed(seed),
        Vec::from_iter(schema::scheduler_variables()),
    );
    for _ in 0..RANDOM_CASES {
        let mut options = json!({});
        for _ in 0..rng.usize(1..12) {
            let row = *rng.choice(&rows).unwrap();
            let (section, key) = row.name.split_once('.').unwrap();
            options[section][key] = random_value(&mut rng, row);
        }
        cases.push(options);
    }
    cases
}

/// Builds the real DC/OS package, with placeholder files instead of the binaries.
fn package(directory: &Path) -> Package {
    let etcd = directory.join("etcd-v3.6.17-linux-amd64.tar.gz");
    for file in ["etcd-scheduler", "etcd-executor", "dcos-etcd"]
        .map(|name| directory.join(name))
        .iter()
        .chain([&etcd])
    {
        fs::write(file, "a stand-in").unwrap();
    }
    let parts = Parts {
        programs: directory.to_owned(),
        etcd: vec![etcd],
        etcd_version: vec!["3.6.17".to_owned()],
        url: UNREACHABLE_URL.to_owned(),
    };
    release::build(&parts, &directory.join("repository")).unwrap()
}

fn scheduler(app: &Value, address: SocketAddr, sandbox: &Path) -> Command {
    let variables: BTreeMap<String, String> =
        serde_json::from_value(app["env"].clone()).unwrap();
    let mut command = Command::new(own_program("etcd-scheduler").unwrap());
    command
        .env_clear()
        .envs(variables)
        .env("MARATHON_APP_ID", app["id"].as_str().unwrap())
        .args(["--listen", &address.to_string(), "--state-dir"])
        .arg(sandbox.join("state"))
        .kill_on_drop(true);
    command
}

#[tokio::test]
async fn any_options_of_the_schema_are_loaded_or_named_and_can_be_uninstalled() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let (directory, lease) = (tempfile::tempdir().unwrap(), Lease::take().unwrap());
    let package = package(directory.path());
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .build()
        .unwrap();
    let local_options = json!({"scheduler": {"masters": "127.0.0.1:1", "zookeeper": "", "dcos_url": UNREACHABLE_URL}});
    for (port, options) in (8080..).zip(cases()) {
        let merged_options = merged(local_options.clone(), &options);
        let app = render::app_by_schema(&package, &merged_options, None, "").unwrap();
        let (address, sandbox) = (
            SocketAddr::from((lease.ip(1), port)),
            tempfile::tempdir().unwrap(),
        );

        let start = scheduler(&app, address, sandbox.path())
            .arg("--print-config")
            .output()
            .await
            .unwrap();
        let errors = String::from_utf8_lossy(&start.stderr);
        let mut given_options = schema::options().filter(|row| {
            options
                .pointer(&format!("/{}", row.name.replace('.', "/")))
                .is_some()
        });
        assert!(
            start.status.success() || given_options.any(|row| errors.contains(row.name)),
            "{options}: {errors}"
        );

        let log = sandbox.path().join("log");
        let mut uninstall = scheduler(&app, address, sandbox.path());
        uninstall
            .env("SDK_UNINSTALL", "true")
            .stderr(File::create(&log).unwrap());
        let (mut process, started) = (uninstall.spawn().unwrap(), Instant::now());
        let plan: PlanInfo = loop {
            match client
                .get(format!("http://{address}/v1/plans/deploy"))
                .send()
                .await
            {
                Ok(response) if response.status() == 200 => {
                    break serde_json::from_slice(&response.bytes().await.unwrap())
                        .unwrap();
                }
                _ => tokio::time::sleep(LOOK_AGAIN).await,
            }
            let is_waiting =
                process.try_wait().unwrap().is_none() && started.elapsed() < PATIENCE;
            assert!(
                is_waiting,
                "{options}: {}",
                fs::read_to_string(&log).unwrap()
            );
        };
        let refuses = |option: &&str| {
            errors.lines().any(|line| {
                line.contains(&format!("{option} = ")) && line.contains("is refused")
            })
        };
        let identity = ["service.name", "service.role", "scheduler.zookeeper"];
        if let Some(option) = identity.into_iter().find(refuses) {
            assert!(
                plan.left_undone.concat().contains(option),
                "{options}: {plan:?}"
            );
            assert!(
                !sandbox.path().join("state").exists(),
                "{options}: it has opened a store"
            );
        }
    }
}
