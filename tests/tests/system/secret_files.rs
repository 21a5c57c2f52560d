//! Tests with two schedulers, each of which has its own copy of every credential file.

use std::path::Path;
use std::time::{Duration, Instant};

use etcd_client::{Certificate, Identity, TlsOptions};
use etcd_local::Signal;
use etcd_local::cluster::{ClusterOptions, MesosTls};
use etcd_tests::scheduler::{PATIENCE, TOKEN};
use etcd_tests::service::{member_ids, task_ids};
use etcd_tests::witness::{Witness, client_urls};
use etcd_tests::zookeeper::Release;
use etcd_tests::{Scheduler, Service, ZooKeeper, programs};
use serde_json::json;

use crate::previous_release::{self, VERSIONS, is_well};
use crate::production::site::wait_for_active_scheduler;
use crate::shell::Shell;

/// Each option that names a secret file, with a shell command that changes the file when its path
/// is appended.
const SECRETS: [(&str, &str); 6] = [
    (
        "scheduler.token_file",
        "echo read:$(etcd-scheduler secret) >>",
    ),
    ("scheduler.ca_key_file", "etcd-scheduler secret >>"),
    (
        "scheduler.zookeeper_credentials",
        "echo etcd:$(etcd-scheduler secret) >>",
    ),
    (
        "scheduler.mesos_credential",
        "printf '\\netcd-principal other\\n' >>",
    ),
    (
        "backup.credentials",
        "etcd-scheduler secret --backup-key >>",
    ),
    ("etcd.root_password", "echo $(etcd-scheduler secret) >"),
];

struct Site {
    schedulers: [Scheduler; 2],
    zookeeper: ZooKeeper,
    service: Service,
    /// In the shell's working directory, `0` and `1` hold the secret files of the two schedulers,
    /// and `kept` holds the originals.
    shell: Shell,
}

impl Site {
    async fn start(binaries: &Path) -> Self {
        Site::with_members(binaries, 1).await
    }

    /// Starts both schedulers from `binaries`, with `count` members. The shell uses the CLI from
    /// the same directory.
    async fn with_members(binaries: &Path, count: u8) -> Self {
        let service =
            Service::on(ClusterOptions::with_agents(count).secured(MesosTls::Off))
                .await
                .unwrap();
        let zookeeper = ZooKeeper::start(Release::Debian, service.root())
            .await
            .unwrap();
        let mut schedulers = [0, 1].map(|number| {
            Scheduler::new(
                &service.cluster,
                &service.root().join(format!("host-{number}")),
                number,
            )
            .unwrap()
        });
        let shell = Shell::for_service(
            &service,
            &format!(
                "ETCDFW_URL+=,{} PATH='{}':$PATH",
                schedulers[1].address(),
                binaries.display()
            ),
        );
        let credential = service.cluster.security().unwrap().file("credential");
        shell.run(&format!("mkdir kept store etc; cd kept; cp '{}' scheduler.mesos_credential; echo {TOKEN} >scheduler.token_file", credential.display()));
        // Release 1.3.0 treats this comment line as part of the key.
        shell.run(
            "echo '# a copy of this key is in the vault' >kept/scheduler.ca_key_file",
        );
        for (option, change) in SECRETS
            .iter()
            .filter(|(option, _)| *option != "scheduler.mesos_credential")
        {
            shell.run(&format!("{change}kept/{option}"));
        }
        shell.run("cp -r kept 0; cp -r kept 1");
        for (number, scheduler) in schedulers.iter_mut().enumerate() {
            let mount = format!(
                "mount --bind '{0}/{number}' '{0}/etc' && exec \"$@\"",
                shell.0.display()
            );
            scheduler.run_within(
                ["unshare", "--mount", "sh", "-c", &mount, "sh"]
                    .map(Into::into)
                    .into(),
            );
            for (option, _) in SECRETS {
                let (section, key) = option.split_once('.').unwrap();
                scheduler.set_option(
                    section,
                    key,
                    json!(shell.0.join("etc").join(option)),
                );
            }
            for protection in ["tls_enabled", "client_cert_auth", "auth_enabled"] {
                scheduler.set_option("etcd", protection, json!(true));
            }
            scheduler.set_option("node", "count", json!(count));
            scheduler.set_option("service", "user", json!("nobody"));
            scheduler.set_option(
                "backup",
                "store",
                json!(format!("file://{}/store", shell.0.display())),
            );
            scheduler.set_option("backup", "verify", json!(false));
            scheduler.set_option("scheduler", "zookeeper", json!(zookeeper.place()));
            scheduler.set_option("scheduler", "standby", json!(true));
            scheduler.use_programs_in(binaries);
            scheduler.start_scheduler(None).unwrap();
            shell.healthy(count.into());
        }
        let url = shell
            .healthy(count.into())
            .pods
            .remove(0)
            .client_url
            .unwrap();
        shell.run(&format!("dcos-etcd tls issue --cn root --out .; echo export ETCDCTL_{{ENDPOINTS={url},CACERT=ca.crt,CERT=root.crt,KEY=root.key,DIAL_TIMEOUT=30s}} >client.env"));
        shell.wait_for("etcdctl auth status", |status| status.contains("true"));
        Site {
            schedulers,
            zookeeper,
            service,
            shell,
        }
    }

    async fn stop(&mut self, number: usize) {
        let scheduler = &mut self.schedulers[number];
        self.service
            .signal(scheduler.scheduler_pid().unwrap(), Signal::TERM)
            .unwrap();
        scheduler.wait_until_scheduler_ends().await.unwrap();
    }

    async fn restart(&mut self, number: usize) {
        self.stop(number).await;
        self.schedulers[number].start_scheduler(None).unwrap();
    }

    /// Waits until the standby is ready and the status has no warnings, and returns the index of
    /// the active scheduler.
    async fn wait_until_settled(&mut self) -> usize {
        let active = wait_for_active_scheduler(&mut self.schedulers, PATIENCE).await;
        self.shell.wait_for(
            "dcos-etcd status --json | jq -c '[.warnings, .standbys[].problems]'",
            |text| text == "[[],[]]\n",
        );
        self.schedulers[active]
            .wait_for("all is well", is_well)
            .await
            .unwrap();
        active
    }

    #[track_caller]
    fn assert_warning(&self, expected: &str) {
        let started = Instant::now();
        self.shell
            .wait_for("dcos-etcd status --json | jq .warnings", |warnings| {
                warnings.contains(expected)
            });
        assert!(started.elapsed() < Duration::from_secs(60), "{expected}");
    }

    fn wait_for_password_of(&self, directory: &str) {
        self.shell.wait_for(
            &format!(
                "etcdctl --user root:$(cat {directory}/etcd.root_password) put key value"
            ),
            |answer| answer == "OK\n",
        );
    }
}

#[tokio::test]
async fn each_secret_is_changed_on_one_host_and_taken_back() {
    let mut site = Site::start(&programs::own_directory().unwrap()).await;
    let records = "'/dcos-service-etcd/records'";
    let admin = "kazoo.security.make_digest_acl('admin', 'secret', all=True)";
    let login = site.shell.run("cat kept/scheduler.zookeeper_credentials");
    let grant = format!(
        "client.add_auth('digest', '{}') and client.set_acls({records}, client.get_acls({records})[0] + [{admin}])",
        login.trim()
    );
    assert!(site.zookeeper.evaluate(&grant).unwrap());

    for (option, change) in SECRETS {
        let active = site.wait_until_settled().await;
        let events = format!("dcos-etcd events | grep -c 'secrets in {option} changed'");
        for (host, expected) in [(1 - active, "0\n"), (active, "1\n")] {
            site.shell.run(&format!("{change}{host}/{option}"));
            site.assert_warning(option);
            site.shell.wait_for(&events, |count| count == expected);
            site.shell.run(&format!("cp kept/{option} {host}"));
            site.wait_until_settled().await;
        }
        site.shell.wait_for(&events, |count| count == "2\n");
        site.restart(active).await;
        assert_eq!(site.wait_until_settled().await, 1 - active);
    }
    site.wait_for_password_of("kept");
    site.shell.run("dcos-etcd pod restart etcd-0 --wait; dcos-etcd backup create; dcos-etcd doctor --json | grep digest:admin");
    assert!(site.zookeeper.evaluate(&format!("client.add_auth('digest', 'admin:secret') and client.get_children({records})")).unwrap());

    let active = site.wait_until_settled().await;
    site.shell.run(&format!(
        "echo AWS_REGION=none >{active}/backup.credentials"
    ));
    site.assert_warning("AGE_SECRET_KEY is missing");
    site.shell.run("dcos-etcd backup create; ! grep -arF -e 'PRIVATE KEY' -f <(cat kept/* | grep .) store");
    assert_eq!(
        site.shell.run("find store -name '*.gz'"),
        "",
        "not encrypted"
    );
}

#[tokio::test]
async fn what_is_revoked_on_one_host_stays_revoked() {
    let mut site = Site::start(&programs::own_directory().unwrap()).await;
    // Revoke the secrets first on the active scheduler's host, and then on the standby's.
    for host in [0, 1] {
        let tokens = ["read", "operate", "write"]
            .map(|scope| (scope, format!("leaked-{scope}-token-{host}")));
        for (scope, token) in &tokens {
            site.shell.run(&format!(
                "echo {scope}:{token} | tee -a {{0,1}}/scheduler.token_file"
            ));
            site.shell
                .run(&format!("ETCDFW_TOKEN={token} dcos-etcd pod list"));
        }
        assert_eq!(site.wait_until_settled().await, 0);
        site.shell.run(&format!("sed -i /leaked/d {host}/scheduler.token_file; echo password-{host} >{host}/etcd.root_password"));
        if host == 0 {
            site.wait_for_password_of("0");
        }
        for next_active in [1, 0] {
            site.stop(1 - next_active).await;
            site.shell.healthy(1);
            if next_active != host {
                site.shell.run(&format!("touch {next_active}/*"));
                site.assert_warning("has revoked tokens");
                site.assert_warning("has an earlier password");
                // Toggle authentication, because each toggle sets root's password if the scheduler
                // has one to set. The outdated password must not come back.
                for enabled in [false, true] {
                    site.shell.run(&format!(
                        "dcos-etcd update start --set etcd.auth_enabled={enabled} --wait"
                    ));
                }
            }
            site.wait_for_password_of(&host.to_string());
            for (_, token) in &tokens {
                let url = site.schedulers[next_active].address();
                let code = site.shell.run(&format!("curl -so /dev/null -w '%{{http_code}}' -H 'Authorization: Bearer {token}' {url}/v1/pod"));
                assert_eq!(code, "401");
            }
            site.schedulers[1 - next_active]
                .start_scheduler(None)
                .unwrap();
        }
        site.shell.run(&format!("cp {host}/* {}", 1 - host));
    }

    // If a scheduler's token file has only revoked tokens, nobody can use the API, so the log has
    // to name the file.
    assert_eq!(site.wait_until_settled().await, 0);
    site.shell
        .run("etcd-scheduler secret >0/scheduler.token_file");
    site.stop(0).await;
    let log = format!(
        "grep 'only revoked tokens' '{}'",
        site.schedulers[1].scheduler_log().display()
    );
    site.shell
        .wait_for(&log, |line| line.contains("etc/scheduler.token_file"));
    site.shell.run("! dcos-etcd pod list && cp 0/scheduler.token_file 1 && ETCDFW_TOKEN=$(cat 1/scheduler.token_file) dcos-etcd pod list");
}

#[tokio::test]
async fn a_standby_that_has_missed_a_rotation_does_no_harm() {
    let mut site = Site::start(&programs::own_directory().unwrap()).await;
    assert_eq!(site.wait_until_settled().await, 0);
    site.shell.run("echo newer >0/etcd.root_password; echo etcd-principal wrong >1/scheduler.mesos_credential");
    site.wait_for_password_of("0");
    site.assert_warning("etcd.root_password has a secret that was removed");
    site.assert_warning("accepts no secret");
    site.stop(0).await;
    let status = format!(
        "dcos-etcd status --url {} 2>&1",
        site.schedulers[1].address()
    );
    site.shell.wait_for(&status, |error| {
        error.contains("cannot take over: the Mesos master accepts no secret")
    });

    site.shell.run("cp 0/scheduler.mesos_credential 1");
    site.assert_warning("has an earlier password");
    // The scheduler must not set its outdated root password when it enables authentication again,
    // either.
    site.shell.healthy(1);
    for enabled in [false, true] {
        site.shell.run(&format!(
            "dcos-etcd update start --set etcd.auth_enabled={enabled} --wait"
        ));
    }
    site.shell.healthy(1);
    site.shell
        .run("dcos-etcd backup create; etcdctl --user root:newer get key");
    site.shell.run("cp 0/etcd.root_password 1");
    site.shell.wait_for("dcos-etcd status", |status| {
        status.contains("etcd-0") && !status.contains("earlier password")
    });
    site.shell.run("cp kept/etcd.root_password 1");
    site.wait_for_password_of("kept");
    site.shell
        .run("dcos-etcd events --json | grep 'an earlier secret is in use again'");

    // When Mesos rejects the active scheduler's secret, that scheduler steps down too, and becomes
    // active again once its file has the right secret.
    site.service
        .cluster
        .security()
        .unwrap()
        .set_secret("rotated")
        .unwrap();
    site.service.cluster.master().restart().await.unwrap();
    site.shell
        .wait_for(&status, |error| error.contains("cannot take over"));
    site.shell
        .run("echo etcd-principal rotated >1/scheduler.mesos_credential");
    site.shell.healthy(1);
}

// Shell commands block the test's thread, so the etcd clients need a worker thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_previous_release_is_upgraded_with_its_files_and_loses_no_write() {
    let [previous, current] = previous_release::programs();
    let mut site = Site::with_members(&previous, 3).await;
    let active = site.wait_until_settled().await;
    site.shell.run("etcdctl user add app:secret");
    let backup = site.shell.run("dcos-etcd backup create --json | jq -j .id");
    let state_copies = site
        .shell
        .wait_for("ls store/etcd@state", |names| !names.is_empty());
    let before = site.shell.healthy(3);
    let read = |name: &str| std::fs::read(site.shell.0.join(name)).unwrap();
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")))
        .identity(Identity::from_pem(read("root.crt"), read("root.key")));
    let witness = Witness::start_at(client_urls(&before), Some(tls)).await;
    let witness = witness.unwrap();

    let wait_for_standby = |shell: &Shell, version: &str, problem: &str| {
        let standby =
            "dcos-etcd status --json | jq -c '.standbys[] | [.version, .problems]'";
        shell.wait_for(standby, |text| {
            text.starts_with(&format!("[\"{version}\",[{problem}"))
        });
    };
    site.schedulers[1 - active].use_programs_in(&current);
    site.restart(1 - active).await;
    wait_for_standby(&site.shell, VERSIONS[1], "]");

    // The upgraded standby takes over, and the other host comes back without the upgrade.
    site.stop(active).await;
    site.schedulers[1 - active]
        .wait_until_healthy()
        .await
        .unwrap();
    site.schedulers[active].start_scheduler(None).unwrap();
    wait_for_standby(&site.shell, VERSIONS[0], "\"a newer release wrote");
    let use_current_cli =
        format!("echo \"PATH='{}':\\$PATH\" >>client.env", current.display());
    site.shell.run(&use_current_cli);
    site.shell
        .wait_for("dcos-etcd status", |text| text.contains(", not ready\n"));

    site.schedulers[active].use_programs_in(&current);
    site.restart(active).await;
    wait_for_standby(&site.shell, VERSIONS[1], "]");
    site.wait_until_settled().await;
    let after = site.shell.healthy(3);
    assert_eq!(member_ids(&after), member_ids(&before));
    let tasks = task_ids(&before);
    assert!(task_ids(&after).iter().all(|task| !tasks.contains(task)));
    let observations = witness.finish().await.unwrap();
    println!("{}", observations.summary());
    observations.check().unwrap();

    site.wait_for_password_of("kept");
    site.shell.run("etcdctl user get app");
    let list = site
        .shell
        .run("dcos-etcd backup create >/dev/null; dcos-etcd backup list");
    assert!(list.contains(&backup), "{list}");
    assert!(
        !list.contains(" bad ") && !list.contains("cannot be restored"),
        "{list}"
    );
    assert_eq!(site.shell.run("ls store/etcd@state"), state_copies);
    site.shell.run("diff -r kept 0; diff -r kept 1");
}

#[tokio::test]
async fn a_standby_with_the_masters_of_another_mesos_is_not_ready() {
    let mut site = Site::start(&programs::own_directory().unwrap()).await;
    let other_mesos =
        etcd_local::cluster::LocalCluster::start(ClusterOptions::with_agents(0))
            .await
            .unwrap();
    site.schedulers[1].set_option(
        "scheduler",
        "masters",
        json!(other_mesos.master_address().to_string()),
    );
    site.restart(1).await;
    site.assert_warning("a ZooKeeper path of its own");
}
