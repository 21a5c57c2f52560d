//! Members whose address is not the one that their agent listens on.

use std::net::{Ipv4Addr, SocketAddrV4};

use etcd_api::status::ServiceStatus;
use etcd_local::cluster::{ClusterOptions, Host};
use etcd_tests::Service;
use etcd_tests::service::{is_healthy, pod_on};
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use crate::hidden_faults::wait_for_advice;
use crate::shell::Shell;

/// Forwards one TCP port from `public` to `private`, as a stand-in for a NAT gateway. Like a
/// gateway, it changes the source address.
async fn forward(public: Ipv4Addr, private: Ipv4Addr, port: u16) -> JoinHandle<()> {
    let listener = TcpListener::bind(SocketAddrV4::new(public, port))
        .await
        .unwrap();
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((mut outside, _)) = listener.accept().await {
            connections.spawn(async move {
                let mut inside = TcpStream::connect((private, port)).await?;
                tokio::io::copy_bidirectional(&mut outside, &mut inside).await
            });
        }
    })
}

fn has_no_fault(status: &ServiceStatus) -> bool {
    is_healthy(status) && status.waiting.is_none()
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_nat_with_tls_and_a_closed_peer_port() {
    let options = ClusterOptions::with_agents(2).with_host_networks();
    let mut service = Service::on(options).await.unwrap();
    let public = *service.cluster.master_address().ip();
    let mut agent = service.cluster.next_agent_config();
    let private = *agent.address.ip();
    agent.extra_flags.push(format!("--advertise_ip={public}"));
    forward(public, private, agent.address.port()).await;
    forward(public, private, 2379).await;
    service.cluster.add_agent_with(agent).unwrap();
    service.set_option("etcd", "tls_enabled", json!(true));
    service.start_scheduler(None).unwrap();

    let status = wait_for_advice(&mut service, "to port 2380 of agent").await;
    let reason = status.waiting.unwrap();
    assert_eq!(reason.code, "peer_link_down");
    assert!(
        reason.text.contains(&format!("https://{public}:2380")),
        "{}",
        reason.text
    );
    forward(public, private, 2380).await;
    let status = service
        .wait_for("all links are up", has_no_fault)
        .await
        .unwrap();
    assert!(pod_on(&status, &public.to_string()).is_some());
}

#[tokio::test]
async fn on_ipv6_while_tls_is_enabled() {
    let hosts = [
        Host::new().attribute("etcd_address", "::1"),
        Host::new(),
        Host::new(),
    ];
    let mut service = Service::on(ClusterOptions::of(hosts)).await.unwrap();
    service.start_scheduler(None).unwrap();
    let shell = Shell::for_service(&service, "");
    shell.healthy(3);
    shell.run("etcdctl --endpoints 'http://[::1]:2379' put over ipv6");
    // Each step of the switch to TLS waits until the peers have connected.
    shell.run("dcos-etcd update start --set etcd.tls_enabled=true --wait || true");
    wait_for_advice(&mut service, "`plan resume switch-tls`").await;
    service
        .wait_for("all links are up", has_no_fault)
        .await
        .unwrap();
    shell.run("dcos-etcd tls authority >ca.crt");
    let value =
        shell.run("etcdctl --cacert ca.crt --endpoints 'https://[::1]:2379' get over");
    assert_eq!(value, "over\nipv6\n");
    assert!(shell.run("dcos-etcd endpoints api").contains("[::1]:2379"));
}
