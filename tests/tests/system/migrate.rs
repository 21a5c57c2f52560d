//! Tests of `migrate` from real etcd clusters. The tests compare source and destination
//! independently, with `etcdctl`.

use etcd_tests::{Service, programs, tls};
use serde_json::{Value, json};

use crate::shell::Shell;
use crate::stores::Server;

/// A script that fills the source cluster. The shell functions `old` and `new` run `etcdctl`
/// against the source and the destination.
const FILL_SOURCE: &str = "
    old put /app/a 1; old put /app/a 2; old put /gone x; old del /gone
    old put /lock held --lease $(old lease grant 3600 | cut -d ' ' -f 2)
    old role add reader; old role grant-permission reader read /app/ --prefix
    old user add alice:secret; old user grant-role alice reader";

/// Runs the migration `command`, and runs `write` on the source as soon as the snapshot has been
/// imported. Asserts that the migration exits with 1, and returns its JSON report.
fn migrate_with_late_write(shell: &Shell, command: &str, write: &str) -> Value {
    let script = format!(
        "({command} --json >report && echo 0 || echo $?) >code &
        until dcos-etcd backup list | grep -q 'complete.*import' || [ -s code ]; do sleep 0.05; done
        {{ {write}; }} >/dev/null; wait; grep -qx 1 code; cat report"
    );
    serde_json::from_str(&shell.run(&script)).unwrap()
}

fn assert_equal(shell: &Shell) {
    for query in [
        "get --prefix / -w json | jq -c .kvs",
        "lease list",
        "user get alice",
        "role get reader",
    ] {
        assert_eq!(
            shell.run(&format!("new {query}")),
            shell.run(&format!("old {query}")),
            "{query}"
        );
    }
}

async fn start(mut service: Service) -> (Service, String) {
    service.set_option("node", "count", json!(1));
    service.start_scheduler(None).unwrap();
    let url = service.wait_until_healthy().await.unwrap().pods[0]
        .client_url
        .clone()
        .unwrap();
    (service, url)
}

/// Starts a standalone etcd as the source of a migration, and returns it with its client URL.
async fn start_source_etcd(
    service: &Service,
    etcd: &std::path::Path,
    scheme: &str,
    flags: &str,
) -> (Server, String) {
    let address = service.cluster.lease().address(101, 2379);
    let url = format!("{scheme}://{address}");
    let flags = format!(
        "--data-dir={}/source --listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls=http://{}:2380 {flags}",
        service.root().display(),
        address.ip()
    );
    (
        Server::start(
            etcd.join("etcd"),
            &flags.split_whitespace().collect::<Vec<_>>(),
            address.into(),
        )
        .await,
        url,
    )
}

#[tokio::test]
async fn from_etcd_3_3_with_v2_keys() {
    let mut service = Service::on_agents(1).await.unwrap();
    service.set_option(
        "scheduler",
        "etcd_dir",
        json!(programs::etcd_of("3.5").unwrap().dir),
    );
    let (service, destination_url) = start(service).await;
    let etcd_3_3_dir = etcd_local::setup::original_etcd::ensure(
        &etcd_local::cache_directory().unwrap(),
        &|step| eprintln!("{step}"),
    )
    .unwrap();
    let (_source, source_url) =
        start_source_etcd(&service, &etcd_3_3_dir, "http", "").await;
    let shell = Shell::for_service(
        &service,
        &format!(
            r#"old() {{ etcdctl --endpoints {source_url} "$@"; }}; new() {{ etcdctl --endpoints {destination_url} "$@"; }}"#
        ),
    );
    shell.run(FILL_SOURCE);
    let put_v2 = |key: &str, form: &str| {
        format!("curl -fsS -X PUT {source_url}/v2/keys/{key} -d '{form}'")
    };
    for (key, form) in [
        ("dir", "dir=true&ttl=3600"),
        ("dir/a%20b", "value=x%26y"),
        ("empty", "dir=true"),
        ("plain", "value="),
    ] {
        shell.run(&put_v2(key, form));
    }

    // Pass a URL with a path, as the configuration of a v2 client has it.
    let migrate = format!("dcos-etcd migrate --yes --from {source_url}/v2/keys");
    let preview = shell.run(&format!("! {migrate} --dry-run"));
    for fact in [
        "etcd 3.3.12",
        "Keys: 2 (1 leased)",
        "Leases: 1",
        "Users: 1",
        "v2 keys: 2, and this service has no v2 API",
        "--v2-prefix",
    ] {
        assert!(preview.contains(fact), "{preview}");
    }
    assert!(
        shell
            .run(&format!("! {migrate} 2>&1"))
            .contains("--skip-v2")
    );

    shell.run(&format!("head -c 2000000 /dev/zero | tr '\\0' x | curl -fsS -X PUT {source_url}/v2/keys/large --data-urlencode value@- >/dev/null"));
    let refusal = shell.run(&format!("! {migrate} --v2-prefix /v2 2>&1"));
    assert!(
        refusal.contains("which the v2 key /large needs"),
        "{refusal}"
    );
    shell.run(&format!("curl -fsS -X DELETE {source_url}/v2/keys/large >/dev/null; [ -z \"$(new get --prefix /)\" ]"));

    let lease = shell.run("lease=$(old lease grant 3600 | cut -d ' ' -f 2); old put /session x --lease $lease >&2; echo -n $lease");
    let writes = format!(
        "old put /late x; old lease revoke {lease}; old role add late; {}",
        put_v2("late", "value=x")
    );
    let report =
        migrate_with_late_write(&shell, &format!("{migrate} --v2-prefix /v2"), &writes);
    assert_eq!(
        report["late"]["names"],
        json!(["/late", "/late (v2)", "role late"])
    );
    assert_eq!([&report["expired"], &report["different"]["count"]], [1, 0]);
    shell.run("new get '/v2/dir/a b' -w json | jq -e '.kvs[0] | .lease > 0 and (.value | @base64d) == \"x&y\"'");

    shell.run("dcos-etcd update start --set etcd.enable_v2=true --wait");
    // Enable authentication on the source for the v2 API only.
    let v2_etcdctl = format!(
        "env -i {}/etcdctl --endpoints {source_url}",
        etcd_3_3_dir.display()
    );
    shell.run(&format!("{v2_etcdctl} user add root:secret; {v2_etcdctl} auth enable; {v2_etcdctl} -u root:secret role remove guest"));
    assert!(
        shell
            .run(&format!("! {migrate} 2>&1"))
            .contains("with --user")
    );
    let report = shell.run(&format!("{migrate} --user root:secret 2>&1"));
    shell.run(&format!("{v2_etcdctl} -u root:secret auth disable"));
    for fact in [
        &format!("Endpoints: {destination_url}"),
        "KEYS WILL BE REPLACED",
        "former data: 20",
    ] {
        assert!(report.contains(fact), "{report}");
    }
    assert_equal(&shell);
    let tree = |url| {
        shell.run(&format!("curl -fsS '{url}/v2/keys?recursive=true' | jq -c '[.. | objects | [.key, .value, .dir, .ttl > 3000]] | sort'"))
    };
    assert_eq!(tree(&destination_url), tree(&source_url));
}

/// The source's members diverge through etcd issue 11651: after a restart, an etcd 3.3.12 member
/// applies the last change of a role again, and from then on drops the writes made through other
/// members.
#[tokio::test]
async fn from_diverged_members_of_etcd_3_3() {
    let (service, destination_url) = start(Service::on_agents(1).await.unwrap()).await;
    let cache = etcd_local::cache_directory().unwrap();
    let etcd_3_3_dir =
        etcd_local::setup::original_etcd::ensure(&cache, &|step| eprintln!("{step}"))
            .unwrap();
    let hosts = [101, 102, 103].map(|number| service.cluster.lease().ip(number));
    let [first, second, third] = hosts;
    let start_member = async |index: usize| {
        let host = hosts[index];
        let flags = format!(
            "--name=s{index} --data-dir={}/s{index} --listen-client-urls=http://{host}:2379 --advertise-client-urls=http://{host}:2379 \
             --listen-peer-urls=http://{host}:2380 --initial-advertise-peer-urls=http://{host}:2380 \
             --initial-cluster=s0=http://{first}:2380,s1=http://{second}:2380,s2=http://{third}:2380",
            service.root().display()
        );
        Server::start(
            etcd_3_3_dir.join("etcd"),
            &flags.split(' ').collect::<Vec<_>>(),
            (host, 2379).into(),
        )
        .await
    };
    let (restarted, _stays, stopped) =
        tokio::join!(start_member(0), start_member(1), start_member(2));
    let shell = Shell::for_service(
        &service,
        &format!(
            r#"at() {{ env -i ETCDCTL_API=3 {}/etcdctl --endpoints http://$1:2379 "${{@:2}}"; }}; new() {{ etcdctl --endpoints {destination_url} "$@"; }}"#,
            etcd_3_3_dir.display()
        ),
    );
    let is_ok = |output: &str| output.contains("OK");
    shell.wait_for(&format!("at {first} put /first v"), is_ok);
    let migrate = format!("dcos-etcd migrate --yes --from {first}:2379");
    assert!(
        shell
            .run(&format!("{migrate} --dry-run"))
            .contains("3 equal (s0, s1, s2)")
    );

    let as_root = format!("at {first} --user root:test");
    shell.run(&format!(
        "at {first} user add root:test; at {first} user grant-role root root; at {first} role add app; at {first} auth enable
        {as_root} put /first w; {as_root} role grant-permission app readwrite /app/ --prefix; sleep 1"
    ));
    drop(restarted);
    shell.wait_for(
        &format!("(: </dev/tcp/{first}/2379) 2>/dev/null || echo closed"),
        |state| state.contains("closed"),
    );
    let _restarted = start_member(0).await;
    shell.wait_for(&format!("{as_root} get /first"), |output| {
        output.contains("/first")
    });
    shell.run(&format!(
        "for i in $(seq 20); do at {second} --user root:test put /app/$i v; done"
    ));
    shell.wait_for(&format!("{as_root} auth disable"), |output| {
        output.contains("Disabled")
    });
    shell.run(&format!("at {second} --user root:test auth disable || true; [ -z \"$(at {first} get --prefix /app/)\" ]"));

    for flags in ["", "--dry-run"] {
        let refusal = shell.run(&format!("! {migrate} {flags} 2>&1"));
        assert!(
            refusal.contains("Member s1 differs from s0: revision 23 instead of 3"),
            "{refusal}"
        );
    }
    drop(stopped);
    let migrate = format!("{migrate},{second}:2379 --skip-members s0");
    // If s2 was the leader, the others are electing one now.
    let refusal = shell.run(&format!("! {migrate} --dry-run 2>&1"));
    assert!(refusal.contains("Member s2 was not compared"), "{refusal}");

    let migrate = format!("{migrate},s2");
    let interrupted = shell.run(&format!(
        "env --default-signal=INT {migrate} >said 2>&1 &
        for _ in $(seq 1000); do dcos-etcd status --json | grep -q migration_incomplete && break; sleep 0.02; done
        kill -INT $!; wait $! || [ $? = 75 ]; cat said"
    ));
    assert!(interrupted.contains("repeat the command"), "{interrupted}");
    shell.run(
        "dcos-etcd plan watch restore || true; dcos-etcd status | grep 'A migration is'",
    );
    shell.run(&format!(
        "{migrate}; ! dcos-etcd status | grep 'A migration is'"
    ));
    assert_eq!(
        shell.run("new get --prefix /app/ --keys-only | grep -c ."),
        "20\n"
    );
}

#[tokio::test]
async fn from_the_current_etcd_with_mtls_and_users() {
    let mut service = Service::on_agents(1).await.unwrap();
    tls::switch_on(&mut service);
    service.set_option("etcd", "auth_enabled", json!(true));
    let (service, destination_url) = start(service).await;
    let (ca, issuer) = tls::authority().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new([service.cluster.lease().ip(101).to_string()])
            .unwrap()
            .signed_by(&key, &issuer)
            .unwrap();
    let [ca, pem] = [
        ("ca.crt", ca),
        ("source.pem", certificate.pem() + &key.serialize_pem()),
    ]
    .map(|(name, text)| {
        std::fs::write(service.root().join(name), text).unwrap();
        service.root().join(name).display().to_string()
    });
    let flags = format!(
        "--client-cert-auth --trusted-ca-file={ca} --cert-file={pem} --key-file={pem}"
    );
    let (_source, source_url) = start_source_etcd(
        &service,
        &programs::etcd_directory().unwrap(),
        "https",
        &flags,
    )
    .await;
    let etcdctl = format!(
        "etcdctl --cacert {ca} {} --endpoints",
        tls::flags().join(" ")
    );
    let shell = Shell::for_service(
        &service,
        &format!(
            r#"old() {{ {etcdctl} {source_url} "$@"; }}; new() {{ {etcdctl} {destination_url} "$@"; }}"#
        ),
    );
    shell.run(FILL_SOURCE);
    shell.run("old user add root:secret; old auth enable");

    // This client certificate names no etcd user, so the command needs `--user` too.
    let migrate = format!(
        "dcos-etcd migrate --yes --from {source_url} --cert {pem} --key {pem} --user root:secret"
    );
    shell.run(&format!(
        "! {migrate} --dry-run && {migrate} --dry-run --insecure-skip-tls-verify"
    ));
    let migrate = format!("{migrate} --cacert {ca}");
    shell.run("dcos-etcd update start --set etcd.auth_enabled=false --wait");
    assert!(
        shell
            .run(&format!("! {migrate} 2>&1"))
            .contains("Set etcd.auth_enabled")
    );
    shell.run("dcos-etcd update start --set etcd.auth_enabled=true --wait");
    let lease = shell.run("old lease list | tail -n 1");
    let writes = format!(
        "old del /lock; while [ ! -s code ]; do old lease keep-alive --once {}; sleep 0.3; done",
        lease.trim()
    );
    let report = migrate_with_late_write(&shell, &migrate, &writes);
    assert_eq!(
        report["late"]["names"],
        json!([
            "/lock",
            format!("lease {}", lease.trim().trim_start_matches('0'))
        ])
    );
    shell.run(&migrate);
    assert_equal(&shell);
    shell.run(
        "new --user alice:secret get /app/a && ! new --user alice:secret put /app/a 3",
    );
    let refusal = shell.run(&format!(
        "! dcos-etcd migrate --yes --from {destination_url} --cacert {ca} {} 2>&1",
        tls::flags().join(" ")
    ));
    assert!(refusal.contains("a member of this service"), "{refusal}");
}
