//! Tests with real Patroni, PostgreSQL, HAProxy and Go clients, which are set up by the code blocks
//! of `docs/operations/connect.md`.

use std::fs;
use std::time::{Duration, Instant};

use etcd_tests::witness::client_urls;
use etcd_tests::{Service, programs};
use serde_json::json;
use tokio::process::Child;

use crate::shell::Shell;

const GUIDE: &str = include_str!("../../../docs/operations/connect.md");
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(60);

/// The part of Patroni's configuration that our guide leaves to Patroni's own manual. Patroni's
/// timeouts keep their defaults.
const POSTGRESQL: &str = "\
bootstrap: {dcs: {postgresql: {use_pg_rewind: true}}, initdb: [data-checksums, no-sync, {locale: C}]}
postgresql:
  parameters: {unix_socket_directories: '', fsync: off, jit: off, dynamic_shared_memory_type: mmap}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
  authentication: {superuser: {username: postgres}, replication: {username: rep}}
";

/// A stand-in for systemd: `systemctl` stops both nodes' Patroni, which the loop in `start_node` starts again.
const SYSTEMCTL: &str = "systemctl() { touch 1.restart 2.restart; while [ -e 1.restart -o -e 2.restart ]; do sleep 0.1; done; }\n";

/// An etcd service, with the shell in which its client applications run.
struct Site {
    service: Service,
    shell: Shell,
    /// Where the load balancer and the applications listen.
    address: String,
}

impl Site {
    /// Returns the first code block of the guide that contains `words`, with the example address
    /// replaced by the test's.
    fn guide_block(&self, words: &str) -> String {
        let block = GUIDE
            .split("```")
            .skip(1)
            .step_by(2)
            .find(|it| it.contains(words))
            .unwrap();
        block
            .split_once('\n')
            .unwrap()
            .1
            .replace("10.0.0.9", &self.address)
    }

    fn run_guide_block(&self, words: &str) {
        self.shell.run(&self.guide_block(words));
    }

    fn configure_patroni(&self, extra_config: &str) {
        fs::write(
            self.shell.0.join("patroni.yml"),
            format!(
                "{POSTGRESQL}{}{extra_config}",
                self.guide_block("scope: pg")
            ),
        )
        .unwrap();
    }

    fn start_node(&self, node: u8) -> Child {
        let host = &self.address;
        self.shell.start(&format!("patroni-{node}"), &format!(
            "export PATRONI_NAME=p{node} PATRONI_POSTGRESQL_DATA_DIR=$PWD/p{node} PATRONI_POSTGRESQL_PGPASS=$PWD/pass{node}
             export PATRONI_RESTAPI_{{LISTEN,CONNECT_ADDRESS}}={host}:801{node} PATRONI_POSTGRESQL_{{LISTEN,CONNECT_ADDRESS}}={host}:544{node}
             for start in 1 2 3; do
                 patroni patroni.yml &
                 until (: </dev/tcp/{host}/801{node}) 2>/dev/null; do sleep 0.2; done; rm -f {node}.restart
                 until [ -e {node}.restart ]; do sleep 0.2; done; kill $!; wait $!
             done"
        ))
    }

    /// Waits for the next PostgreSQL commit, and asserts that no commit has failed and that the
    /// first node is still the primary.
    #[track_caller]
    fn assert_undisturbed(&self, step: &str) {
        let before = self.shell.run("wc -l <committed");
        self.shell.wait_for("wc -l <committed", |now| now != before);
        assert_eq!(
            self.shell
                .run("cat commits.log; ! grep -i demot patroni-?.log"),
            "",
            "{step}"
        );
        assert_eq!(self.shell.run("sql 'select inet_server_port(), timeline_id from pg_control_checkpoint()'"), "5441|1\n", "{step}");
        println!("passed: {step}");
    }

    fn assert_primary_returns(&self, step: &str) {
        let started = Instant::now();
        // Only the Patroni node that holds the leader key writes the status key, so a change shows
        // that there is a leader.
        let before = self.shell.run("etcdctl get /service/pg/status");
        self.shell
            .wait_for("etcdctl get /service/pg/status", |now| {
                !now.is_empty() && now != before
            });
        self.shell
            .wait_for("patronictl -c patroni.yml list -f tsv", |it| {
                it.contains("Leader\trunning")
            });
        self.shell
            .wait_for("sql 'insert into t values (0) returning 1'", |it| {
                it == "1\n"
            });
        assert!(
            started.elapsed() < PRIMARY_TIMEOUT,
            "{step}: {:?}",
            started.elapsed()
        );
        println!("passed: {step}");
    }

    /// Moves all members to new hosts, and checks that a lock holder and a watcher that know only
    /// the gRPC proxy are not disturbed.
    fn replace_all_hosts(&mut self) {
        let before = self.shell.healthy(3);
        let proxy = format!("ETCDCTL_ENDPOINTS={}:23791 etcdctl", self.address);
        let _proxy = self.shell.start(
            "proxy",
            &format!(
                "ETCDCTL_ENDPOINTS={}; {}",
                client_urls(&before).join(","),
                self.guide_block("grpc-proxy")
            ),
        );
        self.shell
            .wait_for(&format!("{proxy} put /event 0"), |it| it == "OK\n");
        let mut lock = self.shell.start("lock", &format!("{proxy} lock /lock"));
        let _watch = self
            .shell
            .start("watch", &format!("{proxy} watch --rev 1 /event"));
        let lock_keys = self
            .shell
            .wait_for("etcdctl get --prefix --keys-only /lock", |it| {
                !it.is_empty()
            });
        let writer = self.shell.start(
            "events",
            "for n in $(seq 9999); do etcdctl put /event $n; sleep 0.5; done",
        );
        for (drained, pod) in before.pods.iter().enumerate() {
            let new_host = self
                .service
                .cluster
                .add_agent()
                .unwrap()
                .config()
                .hostname
                .clone();
            self.shell
                .wait_for(&format!("dcos-etcd agent may-delete {new_host}"), |it| {
                    it.contains("may be deleted")
                });
            let drain = format!("dcos-etcd agent drain {}", pod.host.as_ref().unwrap());
            assert_eq!(
                self.shell
                    .run(&format!("{drain} --dry-run"))
                    .contains("WARNING"),
                drained == 2
            );
            self.shell.run(&format!("{drain} --wait"));
            let agent = self.service.agent_of(&before, &pod.name).unwrap();
            self.service.cluster.agents()[agent].host_reboot().unwrap();
        }
        drop(writer);
        self.shell.wait_for("etcdctl get -w fields /event | grep -x \"\\\"Version\\\" : $(grep -cx PUT watch.log)\"", |it| !it.is_empty());
        assert_eq!(
            self.shell
                .run(&format!("{proxy} get --prefix --keys-only /lock")),
            lock_keys
        );
        assert!(lock.try_wait().unwrap().is_none());
    }

    /// Gives the clients new certificates while `plan` is paused, as the guide describes, and then
    /// resumes the plan.
    fn move_clients(&self, plan: &str) {
        let shell = &self.shell;
        shell.wait_for(&format!("dcos-etcd plan status {plan}"), |it| {
            it.contains(&format!("plan resume {plan}"))
        });
        shell.run(&format!(
            "dcos-etcd tls issue --cn root --out {plan}
             echo export ETCDCTL_ENDPOINTS=https://{}:23790 ETCDCTL_{{CACERT={plan}/ca.crt,CERT={plan}/root.crt,KEY={plan}/root.key}} >client.env",
            self.address
        ));
        self.run_guide_block("--cn patroni");
        self.configure_patroni(&self.guide_block("protocol: https"));
        self.run_guide_block("systemctl restart");
        shell.run(&format!(
            "dcos-etcd plan resume {plan} && dcos-etcd plan watch {plan}"
        ));
        self.assert_undisturbed(plan);
    }

    fn enable_tls_and_auth_and_rotate_ca(&self) {
        let shell = &self.shell;
        let auth = "dcos-etcd update start --set etcd.client_cert_auth=true --set etcd.auth_enabled=true";
        self.run_guide_block("user add patroni");
        shell.run("etcdctl user add forgotten --no-password; dcos-etcd update start --set etcd.tls_enabled=true");
        self.move_clients("switch-tls");
        let names = shell.run(&format!("openssl s_client -connect {}:23790 | openssl x509 -noout -ext subjectAltName", self.address));
        assert!(
            names.contains("-node.etcd.mesos,") && names.contains("etcd.service.consul"),
            "{names}"
        );
        assert!(
            shell
                .run(&format!("{auth} --dry-run"))
                .contains("no role with a permission: forgotten.")
        );
        shell.run(&format!("{auth} --wait"));
        shell.wait_for("etcdctl auth status", |it| it.contains("true"));
        self.assert_undisturbed("authentication");
        shell.run("dcos-etcd plan start rotate-ca");
        self.move_clients("rotate-ca");
    }

    fn restore_after_a_switchover(&self) {
        let shell = &self.shell;
        shell.run("dcos-etcd backup create; patronictl -c patroni.yml switchover --candidate p2 --force");
        assert!(
            shell
                .run("dcos-etcd restore latest --dry-run")
                .contains("/service/pg/leader")
        );
        shell.wait_for("patronictl -c patroni.yml list", |it| {
            it.contains("streaming")
        });
        shell.run("dcos-etcd restore latest --drop-leased-keys --yes --wait");
        self.assert_primary_returns("restore");
    }

    fn reseed(&mut self) {
        let status = self.shell.healthy(3);
        for pod in ["etcd-1", "etcd-2"] {
            let agent = self.service.agent_of(&status, pod).unwrap();
            self.service.cluster.agents()[agent].host_reboot().unwrap();
        }
        self.shell.wait_for(
            "dcos-etcd reseed etcd-0 --fenced etcd-1,etcd-2 --yes",
            |it| it.contains("has started"),
        );
        self.shell
            .wait_for("etcdctl put /reseeded yes", |it| it == "OK\n");
        self.assert_primary_returns("reseed");
    }
}

#[tokio::test]
async fn patroni_and_go_clients_stay_up_through_all_operations() {
    let installed = etcd_local::setup::applications::ensure(
        &etcd_local::cache_directory().unwrap(),
        &|step| println!("{step}"),
    )
    .unwrap();
    let mut service = Service::on_agents(3).await.unwrap();
    service.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_of("3.6").unwrap().dir),
    );
    service.start_scheduler(None).unwrap();
    let address = service.cluster.lease().ip(1).to_string();
    let shell = Shell::for_service(&service, &format!(
        "{installed}{SYSTEMCTL}export ETCDCTL_ENDPOINTS={address}:23790
         sql() {{ psql -qAt 'postgresql://postgres@{address}:5441,{address}:5442?target_session_attrs=read-write' -c \"$1\"; }}"
    ));
    let mut site = Site {
        service,
        shell,
        address,
    };
    site.shell.healthy(3);
    site.configure_patroni("");
    let mut running = vec![site.shell.start(
        "haproxy",
        &format!(
            "echo LISTEN={}:23790 >balancer; '{}' balancer",
            site.address,
            crate::load_balancer::BALANCER
        ),
    )];
    // The balancer listens before it knows the members, and Patroni exits if its first request is dropped.
    site.shell
        .wait_for("etcdctl put /balancer up", |output| output == "OK\n");
    running.push(site.start_node(1));
    site.shell
        .wait_for("patronictl -c patroni.yml list -f tsv", |it| {
            it.contains("Leader\trunning")
        });
    running.push(site.start_node(2));
    site.shell.wait_for("patronictl -c patroni.yml list", |it| {
        it.contains("streaming")
    });
    site.shell
        .run("sql 'create table t (n int)'; touch committed");
    running.push(site.shell.start("commits", "for n in $(seq 99999); do sql \"insert into t values ($n)\" && echo $n >>committed; sleep 0.2; done"));

    site.run_guide_block("tls_extra_names");
    site.assert_undisturbed("rolling update");
    site.shell.run("dcos-etcd pod replace etcd-1 --wait");
    site.assert_undisturbed("pod replace");
    site.replace_all_hosts();
    site.assert_undisturbed("new hosts");
    site.enable_tls_and_auth_and_rotate_ca();
    let newer = programs::etcd_of("3.7").unwrap().dir;
    site.shell.run(&format!(
        "dcos-etcd update start --set 'scheduler.etcd_dir={}' --wait",
        newer.display()
    ));
    assert!(
        site.shell.healthy(3).pods.iter().all(|it| it
            .etcd_version
            .as_ref()
            .unwrap()
            .starts_with("3.7"))
    );
    site.assert_undisturbed("upgrade");
    site.restore_after_a_switchover();
    site.reseed();
    assert_eq!(site.shell.run("sort committed >acknowledged; sql 'select n from t' | sort | comm -13 - acknowledged"), "");
}
