//! Tests that an update with a missing or wrong file, URL or binary restarts no member, even if the
//! same update enables TLS.

use std::fs;
use std::net::SocketAddr;

use etcd_api::ServiceStatus;
use etcd_config::merged;
use etcd_tests::Service;
use etcd_tests::service::task_ids;
use serde_json::{Value, json};

use super::StrictDcos;
use super::faults::assert_contains;
use crate::previous_release::is_well;
use crate::shell::Shell;

const CA_KEY: &str = "a key for the CAs that is long enough to be accepted";

/// Options that contain a mistake, and a text that the resulting error message must contain.
struct Mistake {
    options: Value,
    message: &'static str,
}

fn mistake(options: Value, message: &'static str) -> Mistake {
    Mistake { options, message }
}

/// Starts an HTTP server with a CA encryption key at `/key`, ZooKeeper credentials at `/login`, and
/// invalid content below `/wrong/`. Every other path returns 404.
fn start_server(runtime: &tokio::runtime::Runtime) -> SocketAddr {
    use axum::routing::get;

    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let address = listener.local_addr().unwrap();
    let router = axum::Router::new()
        .route("/key", get(async || CA_KEY))
        .route("/login", get(async || "etcd:password\n"))
        .route("/wrong/{name}", get(async || "wrong"));
    runtime.spawn(async move { axum::serve(listener, router).await });
    address
}

/// Writes the test files: a CA, a certificate for a name that no agent has, the file `wrong` with
/// invalid content, and fake etcd binaries in `no-etcd`.
fn write_files(shell: &Shell) {
    shell.run(
        "echo 'not what is expected' >wrong; mkdir no-etcd
        for name in etcd etcdctl etcdutl; do cp /bin/true no-etcd/$name; done
        key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        openssl req -x509 $key -keyout ca.key -subj /CN=CA -addext keyUsage=critical,keyCertSign -out ca.crt
        openssl req -x509 $key -keyout host.key -subj /CN=db.example.test -CA ca.crt -CAkey ca.key -out host.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:db.example.test \
            -addext extendedKeyUsage=serverAuth,clientAuth",
    );
}

/// Returns the mistakes that apply on both plain Mesos and DC/OS. Each appears once alone, and once
/// in an update that also enables TLS.
fn common_mistakes(shell: &Shell, server: SocketAddr) -> Vec<Mistake> {
    let path = |name: &str| shell.0.join(name);
    let version = shell.run("dcos-etcd status --json | jq -j '.pods[0].etcd_version'");
    let archive = |directory: &str| {
        json!({"etcd": {
            "uri": format!("http://{server}/{directory}/etcd-v{version}-linux-amd64.tar.gz"),
            "sha256": "a".repeat(64),
            "version": version,
        }})
    };
    let store = |name: &str| json!({"backup": {"store": format!("file://{}", path(name).display())}});
    let credentials = |name: &str| json!({"backup": {"credentials": path(name)}});
    with_and_without_tls(vec![
        mistake(archive("missing"), "404"),
        mistake(archive("wrong"), "aaaaaaaa"),
        mistake(store("missing"), "backup.store"),
        mistake(store("wrong"), "backup.store"),
        mistake(credentials("missing"), "backup.credentials"),
        mistake(credentials("wrong"), "backup.credentials"),
        mistake(
            json!({"etcd": {"root_password": path("missing")}}),
            "etcd.root_password",
        ),
    ])
}

fn with_and_without_tls(mistakes: Vec<Mistake>) -> Vec<Mistake> {
    let mut all = Vec::new();
    for without_tls in mistakes {
        let with_tls =
            merged(json!({"etcd": {"tls_enabled": true}}), &without_tls.options);
        all.push(mistake(with_tls, without_tls.message));
        all.push(without_tls);
    }
    all
}

/// Sends the wrong options, and waits until the command or `status` reports the mistake. Returns
/// whether the command accepted the options.
fn send(shell: &Shell, mistake: &Mistake) -> bool {
    fs::write(shell.0.join("mistake.json"), mistake.options.to_string()).unwrap();
    println!("{}", mistake.options);
    let output = shell.output("dcos-etcd update start --options=mistake.json 2>&1");
    if output.status.success() {
        shell.wait_for("dcos-etcd status --json", |status| {
            status.contains(mistake.message)
        });
    } else {
        assert_contains(&String::from_utf8_lossy(&output.stdout), &[mistake.message]);
    }
    output.status.success()
}

#[track_caller]
fn assert_no_restart(shell: &Shell, before: &ServiceStatus) {
    let text = shell.wait_for("dcos-etcd status --json", |text| {
        !text.contains("options_refused")
            && serde_json::from_str(text)
                .is_ok_and(|status: ServiceStatus| is_well(&status))
    });
    let after = serde_json::from_str(&text).unwrap();
    assert_eq!(task_ids(&after), task_ids(before));
}

#[test]
fn they_restart_no_member_on_plain_mesos() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = start_server(&runtime);
    let mut service = runtime.block_on(Service::on_agents(3)).unwrap();
    service.set_option(
        "etcd",
        "tls_ca_key_uri",
        json!(format!("http://{server}/key")),
    );
    let _context = runtime.enter();
    service.start_scheduler(None).unwrap();
    let before = runtime
        .block_on(service.wait_for("all is well", is_well))
        .unwrap();
    let shell = Shell::for_service(&service, "");
    write_files(&shell);

    let directory = |name: &str| json!({"scheduler": {"etcd_dir": shell.0.join(name)}});
    let mut mistakes = common_mistakes(&shell, server);
    mistakes.extend(with_and_without_tls(vec![
        mistake(directory("missing"), "missing"),
        mistake(directory("no-etcd"), "no-etcd"),
    ]));
    for mistake in mistakes {
        if send(&shell, &mistake) {
            shell.run("dcos-etcd update start --set etcd.tls_enabled=false --set etcd.uri= --set etcd.sha256= --set etcd.version=");
        }
        assert_no_restart(&shell, &before);
    }
}

#[test]
fn they_restart_no_member_after_marathon_has_restarted_the_scheduler() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = start_server(&runtime);
    let cluster = StrictDcos::start("etcd-strict-wrong-files", 3);
    let shell = Shell::new(&cluster.machine);
    let valid_options = json!({"etcd": {"tls_enabled": false, "tls_ca_key_uri": format!("http://{server}/key")}});
    shell.install(&valid_options);
    let before = shell.healthy(3);
    write_files(&shell);

    let path = |name: &str| shell.0.join(name);
    let own_files = |certificate: &str, key: &str| {
        json!({"etcd": {
            "tls_enabled": true, "tls_ca_certificate": path("ca.crt"),
            "tls_certificate": path(certificate), "tls_key": path(key),
        }})
    };
    let own_ca = |certificate: &str, key: &str| json!({"etcd": {"tls_enabled": true, "tls_ca_certificate": path(certificate), "tls_ca_key": path(key)}});
    let revert = || {
        shell.wait_for_marathon_deployments();
        shell.send_to_cosmos(&valid_options, true);
        shell.wait_for_marathon_deployments();
    };
    let mut mistakes = common_mistakes(&shell, server);
    mistakes.extend([
        mistake(own_files("missing", "host.key"), "/missing"),
        mistake(own_files("wrong", "host.key"), "/wrong"),
        mistake(own_files("host.crt", "missing"), "/missing"),
        mistake(own_files("host.crt", "wrong"), "/wrong"),
        mistake(own_files("host.crt", "host.key"), "not valid for"),
    ]);
    let ca_key = |path: &str| json!({"etcd": {"tls_ca_key_uri": format!("http://{server}/{path}")}});
    mistakes.extend(with_and_without_tls(vec![mistake(
        ca_key("missing"),
        "etcd.tls_ca_key_uri",
    )]));
    let short_key = merged(json!({"etcd": {"tls_enabled": true}}), &ca_key("wrong/key"));
    mistakes.push(mistake(short_key, "needs at least 32 random characters"));
    let addresses = "$(dcos-etcd status --json | grep -oE '127[.][0-9.]+' | sort -u | sed 's/^/IP:/' | paste -sd,)";
    shell.run(&format!(
        "openssl req -x509 -key host.key -subj /CN=stranger -out stranger.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName={addresses}"
    ));
    mistakes.push(mistake(
        own_files("stranger.crt", "host.key"),
        "UnknownIssuer",
    ));
    for mistake in mistakes {
        if send(&shell, &mistake) {
            revert();
        }
        assert_no_restart(&shell, &before);
    }

    // DC/OS' web form does not ask the running scheduler first, so only the restarted scheduler can
    // refuse these options.
    for (certificate, key) in [
        ("missing", "ca.key"),
        ("wrong", "ca.key"),
        ("ca.crt", "missing"),
        ("ca.crt", "host.key"),
    ] {
        shell.wait_for_marathon_deployments();
        shell.update_through_cosmos(&own_ca(certificate, key));
        shell.wait_for("dcos-etcd status --json", |status| {
            status.contains("options_refused")
        });
        revert();
        assert_no_restart(&shell, &before);
    }
}

#[test]
fn client_certificates_need_a_protected_state_and_protected_backups() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = start_server(&runtime);
    let options = json!({"etcd": {"tls_ca_key_uri": format!("http://{server}/key")}});
    let (_cluster, shell) =
        super::faults::deploy_one_member("etcd-strict-bypass", &options);
    let switch = "dcos-etcd update start --set etcd.tls_enabled=true --set etcd.client_cert_auth=true";
    assert_contains(
        &shell.refused(switch),
        &["scheduler.zookeeper_credentials", "backup.store"],
    );

    shell.run(&format!(
        "mkdir store
        {switch} --set scheduler.zookeeper_credentials=http://{server}/login --set backup.store=file://$PWD/store"
    ));
    shell.wait_for_marathon_deployments();
    assert!(
        !shell
            .run("dcos-etcd status --json")
            .contains("options_refused")
    );
    assert_eq!(shell.target_option("etcd", "client_cert_auth"), true);

    // The restarted scheduler has another sandbox and port, but the history must still attribute
    // the update to its requester and not to DC/OS.
    let history = shell.run("dcos-etcd update history");
    assert!(
        history.contains("client_cert_auth") && !history.contains("DC/OS"),
        "{history}"
    );
}
