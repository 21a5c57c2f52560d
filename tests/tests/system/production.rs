//! Takes the production example through all routine operations while clients write.

pub(crate) mod site;

use etcd_api::ServiceStatus;
use etcd_client::TlsOptions;
use etcd_local::cluster::Isolation;
use etcd_tests::programs;
use etcd_tests::scheduler::PATIENCE;
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::witness::{PREFIX, Witness, client_urls};

use crate::keys::retry_until_ok;
use site::{Site, connect, wait_for_active_scheduler};

struct SiteWithClients {
    site: Site,
    witness: Witness,
    tls: TlsOptions,
}

impl SiteWithClients {
    async fn run(&mut self, command: &str) -> ServiceStatus {
        self.site.shell.run(command);
        let status = self.site.wait_until_settled().await;
        self.witness
            .members_are_at(client_urls(&status), Some(self.tls.clone()));
        status
    }

    fn wait_until_paused(&self, plan: &str) {
        self.site
            .shell
            .wait_for(&format!("dcos-etcd plan status {plan}"), |text| {
                text.contains(&format!("plan resume {plan}"))
            });
    }

    async fn scale_out_and_in(&mut self) {
        let grown = self
            .run("dcos-etcd update start --set node.count=5 --wait")
            .await;
        assert_eq!(grown.pods.len(), 5);
        self.site.shell.run(
            "dcos-etcd update start --set node.count=3 --set service.allow_scale_in=true",
        );
        self.site.shell.healthy(3);
        self.wait_until_paused("decommission");
        let shrunk = self.run("dcos-etcd plan resume decommission").await;
        assert_eq!(member_ids(&shrunk), member_ids(&grown)[..3]);
    }

    async fn rotate_ca(&mut self, status: &ServiceStatus) {
        let old_ca = self.site.shell.run("dcos-etcd tls authority");
        self.site.shell.run("dcos-etcd plan start rotate-ca");
        self.wait_until_paused("rotate-ca");
        self.tls = self.site.issue_certificate();
        self.witness
            .members_are_at(client_urls(status), Some(self.tls.clone()));
        self.run("dcos-etcd plan resume rotate-ca && dcos-etcd plan watch rotate-ca")
            .await;
        assert!(
            !self
                .site
                .shell
                .run("dcos-etcd tls authority")
                .contains(&old_ca)
        );
    }

    async fn fail_over_to_standby(&mut self) {
        let before = self.site.wait_until_settled().await;
        let schedulers = &mut self.site.schedulers;
        let active = wait_for_active_scheduler(schedulers, PATIENCE).await;
        schedulers[active].kill_scheduler().unwrap();
        schedulers[active].start_scheduler(None).unwrap();
        assert_ne!(
            wait_for_active_scheduler(schedulers, PATIENCE).await,
            active
        );
        assert_eq!(
            task_ids(&self.site.wait_until_settled().await),
            task_ids(&before)
        );
    }
}

/// Deletes a prefix, and undoes that by restoring the revision before the deletion, while a client
/// keeps writing.
async fn restore_to_a_revision(site: &mut Site, tls: &TlsOptions) {
    let status = site.wait_until_settled().await;
    let etcdctl = format!("etcdctl --endpoints {}", client_urls(&status).join(","));
    let writer =
        format!("for n in $(seq 9999); do {etcdctl} put writer/$n x; sleep 0.5; done");
    let _writer = site.shell.start("writer", &writer);
    site.shell
        .wait_for("cat writer.log", |log| log.contains("OK"));
    let client = connect(&status, tls).await;
    let last = retry_until_ok(async || {
        client
            .kv_client()
            .put(format!("{PREFIX}last"), "", None)
            .await
    })
    .await;
    let revision = last.header().unwrap().revision();
    let dump = format!(
        "{etcdctl} get --prefix {PREFIX} -w fields | grep -E 'Key|Value|ModRevision'"
    );
    let expected = site.shell.wait_for(&dump, |keys| !keys.is_empty());
    site.shell
        .wait_for(&format!("{etcdctl} del --prefix {PREFIX}"), |count| {
            !count.is_empty()
        });
    site.shell.wait_for(
        &format!("dcos-etcd backup show --revision {revision}"),
        |text| !text.is_empty(),
    );
    site.shell.run(&format!(
        "dcos-etcd restore --revision {revision} --yes --wait"
    ));
    assert_ne!(
        site.wait_until_settled().await.cluster.cluster_id,
        status.cluster.cluster_id
    );
    assert_eq!(
        site.shell.wait_for(&dump, |keys| !keys.is_empty()),
        expected
    );
    site.shell
        .wait_for(&format!("{etcdctl} auth status"), |text| {
            text.contains("true")
        });
}

// Shell commands block the test's thread, so the etcd clients need a worker thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_example_loses_no_write_in_any_routine_operation() {
    let mut site =
        Site::start(5, Isolation::Posix, &programs::etcd_of("3.6").unwrap().dir).await;
    let deployed = site.wait_until_settled().await;
    let tls = site.issue_certificate();
    let witness = Witness::start_at(client_urls(&deployed), Some(tls.clone()))
        .await
        .unwrap();
    let mut service = SiteWithClients { site, witness, tls };

    let replaced = service.run("dcos-etcd pod replace etcd-2 --wait").await;
    assert_ne!(member_ids(&replaced)[2], member_ids(&deployed)[2]);
    service.scale_out_and_in().await;
    let updated = service
        .run("dcos-etcd update start --set etcd.heartbeat_interval=150 --wait")
        .await;
    assert!(
        task_ids(&updated)
            .iter()
            .all(|task| !task_ids(&replaced).contains(task))
    );
    service.rotate_ca(&updated).await;
    let newer = programs::etcd_of("3.7").unwrap().dir;
    let upgraded = service
        .run(&format!(
            "dcos-etcd update start --set 'scheduler.etcd_dir={}' --wait",
            newer.display()
        ))
        .await;
    assert!(
        upgraded.pods.iter().all(|pod| pod
            .etcd_version
            .as_ref()
            .unwrap()
            .starts_with("3.7"))
    );
    service.fail_over_to_standby().await;

    let SiteWithClients {
        mut site,
        witness,
        tls,
    } = service;
    let observations = witness.finish().await.unwrap();
    println!("{}", observations.summary());
    observations.check().unwrap();
    restore_to_a_revision(&mut site, &tls).await;
    // One warning remains, because the agents have no zones.
    site.shell.wait_for("dcos-etcd doctor", |text| {
        text.ends_with("Serious: 0. Warnings: 1.\n")
    });
    assert_eq!(
        site.shell.run("find ../s3 -name '*.gz'"),
        "",
        "not encrypted"
    );
}
