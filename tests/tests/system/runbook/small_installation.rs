//! Runs the manual's commands for the small installation on one host with real systemd.

use etcd_local::cluster::{self, ClusterOptions};
use etcd_tests::Service;

use super::host::Host;
use super::{INSTALLATION_GUIDE, prepare_packages, shell_block};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn it_takes_four_commands_and_admits_no_client_without_credentials() {
    let options = ClusterOptions::of(vec![cluster::Host::new().root_disk(32_000); 3])
        .with_host_networks();
    let service = Service::on(options).await.unwrap();
    let host = Host::boot(&service.cluster, 16);
    prepare_packages(&host);
    let masters = format!("{} --set node.mem=512", service.cluster.master_address());
    let block = |words: &str| {
        shell_block(INSTALLATION_GUIDE, words)
            .replace("10.0.1.1:5050", &masters)
            .replace("10.0.0.1", &host.address.to_string())
    };

    let commands = [block("apt install"), block("10.0.1.1:5050")].join("\n");
    assert!(
        commands.lines().count() <= 4 && !commands.contains(['&', ';']),
        "{commands}"
    );
    host.run(&commands);
    host.run(&block("put hello world"));

    let without_certificate = "env -u ETCDCTL_CERT -u ETCDCTL_KEY";
    let in_plaintext = format!(
        "{without_certificate} -u ETCDCTL_CACERT ETCDCTL_ENDPOINTS=${{ETCDCTL_ENDPOINTS//https/http}}"
    );
    for client in [without_certificate, &in_plaintext] {
        for command in ["get hello", "put hello stranger"] {
            let output =
                host.output(&format!("{client} etcdctl --command-timeout=2s {command}"));
            assert!(
                !output.status.success() && output.stdout.is_empty(),
                "{output:?}"
            );
        }
    }

    let address = host.address;
    let curl =
        "curl -s -o /dev/null -w '%{http_code}' --cacert /etc/etcd-mesos/api-ca.crt";
    for (method, path) in [
        ("GET", "snapshot"),
        ("PUT", "configurations/target"),
        ("POST", "pod/etcd-0/replace"),
    ] {
        let status = host.run(&format!(
            "{curl} -X {method} https://{address}:8080/v1/{path}"
        ));
        assert_eq!(status, "401", "{path}");
    }
    host.run(&format!("! curl -fs -H \"Authorization: Bearer $ETCDFW_TOKEN\" http://{address}:8080/v1/status"));
    // Port 8081 serves the agents' downloads in plaintext, and must serve no other route.
    let snapshot = format!("{curl} http://{address}:8081/v1/snapshot");
    assert_eq!(host.run(&snapshot), "401");
    let with_token = format!("{snapshot} -H \"Authorization: Bearer $ETCDFW_TOKEN\"");
    assert_eq!(host.run(&with_token), "404");

    assert_eq!(host.run("etcdctl get hello --print-value-only"), "world\n");
    host.run("dcos-etcd health");
}
