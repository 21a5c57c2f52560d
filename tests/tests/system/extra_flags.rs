//! Tests of `etcd.extra_flags` and other settings that users bring along from other etcd clusters.

use etcd_tests::service::{is_healthy, task_ids};
use etcd_tests::witness::Witness;
use etcd_tests::{Service, tls};
use serde_json::json;

use crate::shell::Shell;

/// Valid extra flags for etcd. The first two are from kubeadm's etcd manifest.
const FLAGS: &str = "--feature-gates=InitialCorruptCheck=true,--watch-progress-notify-interval=5s,\
    --tls-min-version=TLS1.3,--log-level=debug";

#[tokio::test(flavor = "multi_thread")]
async fn they_take_effect_unless_they_are_misspelt_or_lock_us_out() {
    let mut service = Service::on_agents(3).await.unwrap();
    tls::switch_on(&mut service);
    service.start_scheduler(None).unwrap();
    let before = service.wait_until_healthy().await.unwrap();
    let witness = Witness::start(&before).await.unwrap();
    let shell = Shell::for_service(&service, "");
    shell.run("dcos-etcd tls issue --cn root --out .");
    let update = |flags: &str| {
        format!("dcos-etcd update start --wait --set etcd.extra_flags={flags} 2>&1")
    };

    let refused = shell.run(&format!("! {}", update("--log-levle=debug")));
    assert!(refused.contains("not defined: -log-levle"), "{refused}");
    assert_eq!(
        task_ids(&service.status().await.unwrap()),
        task_ids(&before)
    );

    shell.run(&format!("{} --set etcd.metrics_port=31381", update(FLAGS)));
    let tuned = service.wait_until_healthy().await.unwrap();
    for pod in &tuned.pods {
        let (url, address) = (
            pod.client_url.as_ref().unwrap(),
            pod.address.as_ref().unwrap(),
        );
        let identity = "--cacert ca.crt --cert root.crt --key root.key";
        shell.run(&format!("curl -fsS {identity} {url}/version && ! curl -fsS {identity} --tls-max 1.2 {url}/version"));
        shell.run(&format!("grep -m 1 'progress notify' <(timeout 30 etcdctl {identity} --endpoints {url} watch --progress-notify /idle 2>&1)"));
        assert!(
            shell
                .run(&format!("dcos-etcd logs {}", pod.name))
                .contains("debug")
        );
        let pages = shell.run(&format!(
            "curl -fsS --fail-early http://{address}:31381/{{health,readyz,metrics}}"
        ));
        for gate in ["InitialCorruptCheck", "StopGRPCServiceOnDefrag"] {
            assert!(
                pages
                    .lines()
                    .any(|line| line.contains(gate) && line.ends_with(" 1")),
                "{gate}"
            );
        }
    }
    let endpoint = tuned.pods[0].client_url.as_ref().unwrap();
    shell.run(&format!("export ETCDCTL_ENDPOINTS={endpoint} ETCDCTL_CACERT=ca.crt ETCDCTL_CERT=root.crt ETCDCTL_KEY=root.key
        for round in 1 2 3; do seq 150000 | etcdctl put /large; sleep 0.2; done"));
    shell.run(&format!("etcdctl --endpoints {endpoint} --cacert ca.crt --cert root.crt --key root.key put /key sentinel-value"));
    let log = shell.run("dcos-etcd logs etcd-0 --lines 5000");
    assert!(log.contains(r#""raftReq":"[redacted]""#) && !log.contains("sentinel-value"));
    shell.run("dcos-etcd update start --set 'etcd.defragment_schedule=* * * * *' --set etcd.defragment_from=1 --set etcd.defragment_free_percent=1");
    shell.wait_for("dcos-etcd events", |events| events.contains("defragmented"));
    shell.run("dcos-etcd update start --set etcd.defragment_schedule= && dcos-etcd plan watch maintenance");
    witness.finish().await.unwrap().check().unwrap();

    // The first flag locks out the scheduler, and the second locks out the peers. Each update must
    // be rolled back after one member.
    for flag in [
        "--client-cert-allowed-hostname=nobody",
        "--tls-max-version=TLS1.2",
    ] {
        let before = task_ids(&service.wait_until_healthy().await.unwrap());
        let options =
            json!({"service": {"update_timeout": 30}, "etcd": {"extra_flags": [flag]}});
        shell.run(&format!(
            "! echo '{options}' | dcos-etcd update start --wait --options -"
        ));
        let after = task_ids(
            &service
                .wait_for("the member is rolled back", is_healthy)
                .await
                .unwrap(),
        );
        assert_eq!(
            after.iter().filter(|task| !before.contains(task)).count(),
            1,
            "{flag}"
        );
    }
}
