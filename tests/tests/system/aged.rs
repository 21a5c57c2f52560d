//! Takes one service through all major operations in a seeded random order, and checks after each
//! of them that every API request still works. `ETCD_AGED_SEED=n` chooses another order.

mod changes;
mod requests;

use std::time::Instant;

use etcd_api::ServiceStatus;
use etcd_client::{Client, ConnectOptions};
use etcd_tests::scheduler::{LOOK_AGAIN, PATIENCE};
use etcd_tests::service::is_healthy;
use etcd_tests::witness::client_urls;
use etcd_tests::{Service, etcd, programs, tls};
use mesos_v1::{Access, OperatorClient, v1};
use serde_json::json;

const PASSWORD: &str = "password-of-the-aged-cluster";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Tls,
    Auth,
    Replace,
    Upgrade,
    Restore,
    Reseed,
    StateLoss,
}

async fn run_cli(service: &Service, line: &str) -> String {
    service.command_line().unwrap().succeed(line).await.unwrap()
}

async fn wait_until_idle(service: &mut Service) -> ServiceStatus {
    let is_idle = |it: &ServiceStatus| {
        is_healthy(it) && it.plans.iter().all(|plan| !plan.has_work())
    };
    service
        .wait_for("the service is at rest", is_idle)
        .await
        .unwrap()
}

fn restart_scheduler(service: &mut Service) {
    service.kill_scheduler().unwrap();
    service.start_scheduler(None).unwrap();
}

/// Waits until the status recommends a command that begins with `prefix`, and runs it with `flags`
/// appended.
pub(crate) async fn run_advised_command(
    service: &mut Service,
    prefix: &str,
    flags: &str,
) {
    let advised_command = |status: &ServiceStatus| {
        let advice = status.next_step()?.advice;
        advice
            .split('`')
            .find(|it| it.starts_with(prefix))
            .map(str::to_owned)
    };
    let status = service
        .wait_for(prefix, |it| advised_command(it).is_some())
        .await
        .unwrap();
    run_cli(
        service,
        &format!("{} {flags}", advised_command(&status).unwrap()),
    )
    .await;
}

/// Powers off the hosts of etcd-1 and etcd-2, marks their agents as gone in Mesos, and adds two new
/// agents.
pub(crate) async fn lose_two_hosts(service: &mut Service, status: &ServiceStatus) {
    let mut ids = Vec::new();
    for pod in &status.pods[1..] {
        ids.push(
            service
                .agent_id(pod.host.as_deref().unwrap())
                .await
                .unwrap(),
        );
        let agent = service.agent_of(status, &pod.name).unwrap();
        service.cluster.agents()[agent].host_reboot().unwrap();
    }
    for id in ids {
        service.mark_gone(id).await.unwrap();
        service.cluster.add_agent().unwrap();
    }
}

/// Returns a client of etcd-0 that has logged in as `root`, and so holds an auth token.
async fn log_in(status: &ServiceStatus) -> Client {
    let (urls, started) = (&client_urls(status)[..1], Instant::now());
    loop {
        let options = tls::with(ConnectOptions::new().with_user("root", PASSWORD), urls);
        match Client::connect(urls, Some(options.with_timeout(PATIENCE / 10))).await {
            Ok(client) => return client,
            Err(error) => assert!(started.elapsed() < PATIENCE, "{error}"),
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

async fn run_step(step: Step, service: &mut Service, before: &ServiceStatus) {
    match step {
        Step::Tls => {
            tls::switch_on(service);
            restart_scheduler(service);
            run_advised_command(service, "plan resume switch-tls", "").await;
        }
        Step::Auth => {
            let file = service.root().join("password");
            std::fs::write(&file, PASSWORD).unwrap();
            service.set_option("etcd", "root_password", json!(file));
            service.set_option("etcd", "auth_enabled", json!(true));
            restart_scheduler(service);
            log_in(before).await;
        }
        Step::Replace => drop(run_cli(service, "pod replace etcd-1 --wait").await),
        Step::Upgrade => {
            let etcd = programs::etcd_of("3.7").unwrap();
            service.set_option("scheduler", "etcd_dir", json!(etcd.dir));
            restart_scheduler(service);
            let version = Some(etcd.version);
            service
                .wait_for("all are upgraded", |it| {
                    it.pods.iter().all(|pod| pod.etcd_version == version)
                })
                .await
                .unwrap();
        }
        Step::Restore => {
            run_cli(service, "backup create").await;
            run_cli(service, "restore latest --yes --wait").await;
        }
        Step::Reseed => {
            lose_two_hosts(service, before).await;
            run_advised_command(service, "reseed", "--yes").await;
        }
        Step::StateLoss => {
            crate::adoption::lose_state(service);
            if tls::of(&client_urls(before)).is_some() {
                let advises_teardown = |it: &ServiceStatus| {
                    it.waiting
                        .as_ref()
                        .is_some_and(|it| it.text.contains("teardown"))
                };
                service
                    .wait_for("the teardown is advised", advises_teardown)
                    .await
                    .unwrap();
                let master = service
                    .cluster
                    .master_address()
                    .to_string()
                    .parse()
                    .unwrap();
                let value = before.framework_id.clone().unwrap();
                OperatorClient::new(master, &Access::default())
                    .unwrap()
                    .teardown(v1::FrameworkId { value })
                    .await
                    .unwrap();
            } else {
                // Adopted members get the configured options only with a rolling restart, as
                // `status` advises.
                wait_until_idle(service).await;
                run_cli(service, "plan start rolling-restart").await;
                run_cli(service, "plan watch rolling-restart").await;
            }
        }
    }
}

#[tokio::test]
async fn every_request_works_after_every_operation() {
    let seed = std::env::var("ETCD_AGED_SEED").map_or(1, |it| it.parse().unwrap());
    let mut steps = vec![
        Step::Tls,
        Step::Replace,
        Step::Upgrade,
        Step::Restore,
        Step::Reseed,
        Step::StateLoss,
    ];
    fastrand::Rng::with_seed(seed).shuffle(&mut steps);
    // Enable authentication right after TLS, which it requires. Authentication matters most during
    // a restore, so one more restore comes last.
    steps.insert(
        steps.iter().position(|it| *it == Step::Tls).unwrap() + 1,
        Step::Auth,
    );
    steps.push(Step::Restore);

    let mut service = Service::on_agents(3).await.unwrap();
    let store = service.root().join("backups");
    std::fs::create_dir(&store).unwrap();
    service.set_option(
        "backup",
        "store",
        json!(format!("file://{}", store.display())),
    );
    service.set_option("backup", "verify", json!(false));
    service.set_option("backup", "continuous", json!(true));
    service.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_of("3.6").unwrap().dir),
    );
    service.start_scheduler(None).unwrap();
    let mut status = wait_until_idle(&mut service).await;
    for (number, step) in steps.iter().enumerate() {
        println!("seed {seed}: {:?}", &steps[..=number]);
        etcd::put(&status, &format!("/step/{number}"), "kept")
            .await
            .unwrap();
        let loses_tokens = steps[..number].contains(&Step::Auth)
            && matches!(step, Step::Restore | Step::Reseed);
        let logged_in = if loses_tokens {
            Some(log_in(&status).await)
        } else {
            None
        };
        run_step(*step, &mut service, &status).await;
        status = wait_until_idle(&mut service).await;
        if let Some(mut client) = logged_in {
            let error = client.get("key", None).await.unwrap_err().to_string();
            assert!(error.contains("invalid auth token"), "{error}");
        }
        requests::change_and_undo(&mut service).await;
        let get_from_backup = format!("backup get /step/{number} --at 0s");
        assert_eq!(run_cli(&service, &get_from_backup).await.trim(), "kept");
        requests::read_all(&service, steps[..=number].contains(&Step::Tls)).await;
        for earlier in 0..=number {
            assert!(
                etcd::get(&status, &format!("/step/{earlier}"))
                    .await
                    .unwrap()
                    .is_some(),
                "{earlier}"
            );
        }
    }
}
