//! Mesos clusters as others set them up: default ports, reserved ports, authentication.

use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use etcd_api::status::ServiceStatus;
use etcd_local::Signal;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_local::mesos::DEFAULT_RESOURCES;
use etcd_tests::service::PATIENCE;
use etcd_tests::stranger::{Stranger, StrangerOptions};
use etcd_tests::{Scheduler, Service};
use serde_json::json;
use tempfile::TempDir;

/// An agent as it is without `--resources`: Mesos offers no ports below 31000.
fn with_default_ports() -> Host {
    Host::new().ports([(31000, 32000)])
}

/// A service of one member on these hosts, not started yet.
async fn service_on(options: ClusterOptions) -> Service {
    let mut service = Service::on(options).await.unwrap();
    service.set_option("node", "count", json!(1));
    service
}

/// Waits until a pod's reason has all these words, and gives it.
async fn reason(scheduler: &mut Scheduler, words: &[&str]) -> String {
    let texts = |status: &ServiceStatus| -> Vec<String> {
        let waiting = status.pods.iter().filter_map(|pod| pod.waiting.as_ref());
        waiting.map(|waiting| waiting.text.clone()).collect()
    };
    let says_so = |text: &String| words.iter().all(|word| text.contains(word));
    let status = scheduler
        .wait_for(&format!("{words:?} are told"), |status| {
            texts(status).iter().any(says_so)
        })
        .await
        .unwrap();
    let text = texts(&status).into_iter().find(says_so).unwrap();
    println!("{text}");
    text
}

/// Nobody restarts the scheduler for other ports, as long as no cluster has formed.
#[tokio::test]
async fn ports_that_no_agent_offers_are_exchanged_while_the_service_waits() {
    let options = ClusterOptions::of([with_default_ports()]);
    let mut service = service_on(options).await;
    let mut reserving = service.cluster.next_agent_config();
    reserving.resources =
        "cpus:4;mem:4096;disk:8192;ports:[31000-32000];ports(db):[2379-2380]".to_owned();
    service.cluster.add_agent_with(reserving).unwrap();
    service.start_scheduler(None).unwrap();
    let causes = [
        "port 2379 is missing in `--resources` on",
        "port 2379 is reserved for role db on",
        "offer: 31000 to 32000",
    ];
    reason(&mut service, &causes).await;
    let operator = service.command_line().unwrap();
    let offers = operator.succeed("debug offers").await.unwrap();
    assert!(offers.contains("reserved for role db"), "{offers}");

    let file = service.root().join("ports.json");
    let ports = json!({"etcd": {"client_port": 31001, "peer_port": 31002}});
    fs::write(&file, ports.to_string()).unwrap();
    let words = format!("update start --options={}", file.display());
    operator.succeed(&words).await.unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let url = status.pods[0].client_url.as_ref().unwrap();
    assert!(url.ends_with(":31001"), "{url}");
}

/// Mesos does not know the process that has the port.
#[tokio::test]
async fn an_agent_with_a_busy_port_is_left() {
    // The first one is the better one.
    let hosts = [Host::new().mem(6000), Host::new()];
    let mut service = service_on(ClusterOptions::of(hosts)).await;
    let ip = *service.cluster.agents()[0].config().address.ip();
    let busy = TcpListener::bind((ip, 2379)).unwrap();
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    assert_eq!(service.hosts_of(&status), [1]);
    drop(busy);
}

/// An agent gets etcd's ports as the guide says. Then it is lost while its service is
/// uninstalled, and comes back with the reservations.
#[tokio::test]
async fn ports_are_added_to_an_agent_and_left_over_ones_are_freed() {
    let options = ClusterOptions::of([with_default_ports()]);
    let mut service = service_on(options).await;
    service.start_scheduler(None).unwrap();
    let remedy = "Add ports 2379 and 2380 to the agents' `--resources`";
    reason(&mut service, &[remedy]).await;
    let agent = &mut service.cluster.agents()[0];
    let restarted = agent.restart_with(|config| {
        DEFAULT_RESOURCES.clone_into(&mut config.resources);
        let policy = "--reconfiguration_policy=additive";
        config.extra_flags.push(policy.to_owned());
    });
    restarted.await.unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let host = status.pods[0].host.clone().unwrap();

    service.cluster.agents()[0].host_reboot().unwrap();
    let operator = service.command_line().unwrap();
    let asked = operator.succeed("uninstall etcd --skip-lost-agents").await;
    asked.unwrap();
    let is_removed = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "uninstalled")
    };
    let removed = service.wait_for("the service is uninstalled", is_removed);
    removed.await.unwrap();
    service.kill_scheduler().unwrap();
    service.cluster.agents()[0].start_again().unwrap();

    let directory = service.root().join("second");
    let mut second = Scheduler::new(&service.cluster, &directory, 1).unwrap();
    second.set_option("service", "name", json!("etcd-prod"));
    second.set_option("node", "count", json!(1));
    second.start_scheduler(None).unwrap();
    let left =
        format!("port 2379 is reserved for role etcd-role by service etcd on {host}");
    reason(&mut second, &[&left, "add the ID of its reservation"]).await;
    let operator = second.command_line().unwrap();
    let listed = operator.run("debug reservations").await.unwrap();
    let row = format!("{host}  etcd-role  etcd etcd-0");
    assert!(listed.error.contains(&row), "{listed:?}");
    // Programs find in the output what they found in earlier releases.
    let own: serde_json::Value = serde_json::from_str(&listed.out).unwrap();
    assert_eq!(own, json!({}));
    // The service of another name may only be shut down, although Mesos has removed its framework.
    let freed = operator.run("debug reservations --release --yes").await;
    let freed = freed.unwrap();
    assert_eq!(freed.out.trim(), "Nothing was freed.", "{freed:?}");
    let framework = status.framework_id.unwrap();
    let unconfirmed = format!("debug reservations --release {framework}");
    let refused = operator.run(&unconfirmed).await.unwrap();
    assert!(
        refused.code == 75 && refused.error.contains("--yes"),
        "{refused:?}"
    );

    // The next master does not know that the framework was removed. Its scheduler might be away.
    let master = service.cluster.master();
    master.kill(Signal::KILL).unwrap();
    master.start_again().unwrap();
    master.wait_until_registered(1, PATIENCE).await.unwrap();
    // Without a connection, it may still take over what it finds.
    reason(&mut second, &[&left]).await;
    let freed = operator.run("debug reservations --release --yes").await;
    let freed = freed.unwrap();
    assert_eq!(freed.out.trim(), "Nothing was freed.", "{freed:?}");
    assert!(freed.error.contains(&framework), "{freed:?}");
    let named = format!("debug reservations --release {framework} --yes");
    let freed = operator.succeed(&named).await;
    assert!(freed.unwrap().contains(&row));
    second.wait_until_healthy().await.unwrap();
    // Those of a service that lives belong to somebody.
    let freed = operator.succeed("debug reservations --release --yes").await;
    assert!(freed.unwrap().contains("nothing to free"));
}

/// A service of one member at a master that demands a credential from operators, with the
/// file that holds one.
async fn service_at_strict_master(flags: &[&str]) -> (Service, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("credentials");
    let known = json!({"principal": "etcd-principal", "secret": "known-to-operators"});
    fs::write(&file, json!({"credentials": [known]}).to_string()).unwrap();
    fs::write(directory.path().join("one"), known.to_string()).unwrap();
    let mut options = ClusterOptions::with_agents(1)
        .master_flag(format!("--credentials={}", file.display()));
    for flag in flags {
        options = options.master_flag(*flag);
    }
    (service_on(options).await, directory)
}

/// Only the operator API demands a credential: the scheduler has none, and needs none.
#[tokio::test]
async fn a_credential_for_operators_alone_is_not_needed() {
    let flags = ["--authenticate_http_readwrite"];
    let (mut service, _directory) = service_at_strict_master(&flags).await;
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
}

/// The master lists its agents to nobody without a credential. The service waits, and keeps no
/// offers from others.
#[tokio::test]
async fn a_missing_credential_is_named_and_others_get_offers() {
    let flags = [
        "--authenticate_http_readwrite",
        "--authenticate_http_readonly",
    ];
    let (mut service, directory) = service_at_strict_master(&flags).await;
    service.start_scheduler(None).unwrap();
    let is_named = |status: &ServiceStatus| {
        let waiting = status.waiting.as_ref();
        waiting.is_some_and(|waiting| waiting.code == "agents_not_listed")
    };
    let what = "the missing credential is named";
    service.wait_for(what, is_named).await.unwrap();
    let cluster = &service.cluster;
    let once = StrangerOptions {
        role: "stranger",
        rounds: 1,
        hold_seconds: 0.0,
    };
    let mut stranger =
        Stranger::start(cluster.master_address(), cluster.root(), &once).unwrap();
    stranger.wait_until_says("subscribed").await.unwrap();
    let started = Instant::now();
    stranger.wait_until_says("holds").await.unwrap();
    let took = started.elapsed();
    assert!(took < Duration::from_secs(10), "offers only after {took:?}");

    service.kill_scheduler().unwrap();
    let file = json!(directory.path().join("one"));
    service.set_option("scheduler", "mesos_credential", file);
    service.start_scheduler(None).unwrap();
    service.wait_until_healthy().await.unwrap();
}
