//! Tests that a full restore does not bring back a released lock unless the operator asks for it.

use std::fs;

use etcd_tests::Service;
use etcd_tests::scheduler::TOKEN;
use serde_json::json;

use crate::shell::Shell;

const READ_TOKEN: &str = "a-token-that-may-only-read-0123456789";

/// Starts one member with the continuous backup enabled, and returns a shell whose `etcdctl`
/// connects to it.
async fn start() -> (Service, Shell) {
    let mut service = Service::on_agents(1).await.unwrap();
    let tokens = service.root().join("tokens");
    fs::write(&tokens, format!("write:{TOKEN}\nread:{READ_TOKEN}\n")).unwrap();
    service.set_option("scheduler", "token_file", json!(tokens));
    service.set_option("node", "count", json!(1));
    service.set_option("backup", "continuous", json!(true));
    service.set_option("backup", "verify", json!(false));
    service.set_option("backup", "keep_last", json!(20));
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let url = status.pods[0].client_url.as_ref().unwrap();
    let shell = Shell::for_service(&service, &format!("export ETCDCTL_ENDPOINTS={url}"));
    (service, shell)
}

fn grant_lease(shell: &Shell) -> String {
    let lease = shell.run("etcdctl lease grant 3600 | cut -d ' ' -f 2");
    lease.trim().to_owned()
}

fn back_up(shell: &Shell) -> String {
    let id = shell.run("dcos-etcd backup create | sed -n 's/^backup: //p'");
    id.trim().to_owned()
}

/// Runs a `restore` that must fail, and returns its output as a single line.
fn refusal(shell: &Shell, arguments: &str) -> String {
    let printed = shell.run(&format!("! dcos-etcd restore {arguments} 2>&1"));
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Restores a backup, and returns the keys below `/app/`, separated by spaces.
fn restore(shell: &Shell, arguments: &str) -> String {
    shell.run(&format!("dcos-etcd restore {arguments} --dry-run"));
    shell.run(&format!("dcos-etcd restore {arguments} --yes --wait"));
    shell.healthy(1);
    let keys = shell.run("etcdctl get --prefix /app/ --keys-only");
    keys.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_restore_that_would_revive_a_released_lock_needs_a_choice() {
    let (_service, shell) = start().await;
    let [owner_lease, successor_lease, revoked_lease] =
        [(); 3].map(|()| grant_lease(&shell));
    // The keys below `/a/` stay held. They sort before the released ones, and checking them takes
    // more than one request.
    shell.run(&format!(
        "for n in $(seq 110); do etcdctl put /a/$n '' --lease {owner_lease}; done
        for key in early held leader lock; do etcdctl put /app/$key '' --lease {owner_lease}; done
        etcdctl del /app/early; etcdctl put /app/ended '' --lease {revoked_lease}; etcdctl put /app/plain ''"
    ));
    let id = back_up(&shell);
    shell.run(&format!("dcos-etcd backup download {id} saved.db"));
    let revision = shell.run("etcdctl put /later '' -w json | jq .header.revision");
    let recovery_point = format!("--at-revision {}", revision.trim());

    shell.run(&format!(
        "etcdctl lease revoke {revoked_lease}; etcdctl del /app/plain"
    ));
    shell.run(&format!("dcos-etcd restore {id} --dry-run"));

    shell.run(&format!(
        "etcdctl del /app/lock; etcdctl put /app/leader '' --lease {successor_lease}"
    ));
    shell.wait_for(
        &format!(
            "dcos-etcd backup keys {}",
            recovery_point.replace("at-", "")
        ),
        |keys| keys.contains("/later"),
    );
    let cluster_id = shell.status().cluster.cluster_id;
    for source in [id.as_str(), "./saved.db", recovery_point.as_str()] {
        for flags in ["--dry-run", "--yes --wait"] {
            let printed = refusal(&shell, &format!("{source} {flags}"));
            let expected =
                "expire: /app/leader, /app/lock. Restore with --drop-leased-keys";
            assert!(printed.contains(expected), "{source} {flags}: {printed}");
        }
    }
    // The web UI sends the same command as this one.
    shell.run(&format!("dcos-etcd plan start restore -p BACKUP={id}"));
    shell.wait_for("dcos-etcd plan status restore --json || true", |plan| {
        plan.contains(&format!("{id} was not restored")) && plan.contains("--with-leased")
    });
    assert_eq!(shell.status().cluster.cluster_id, cluster_id);

    let read_responses = shell.run(&format!(
        r#"last=$(dcos-etcd operation list --json | jq -r 'map(.id | tonumber) | max')
        for path in status events diagnostic plans/restore operations operations/$last; do
            curl -sS -H "Authorization: Bearer {READ_TOKEN}" $ETCDFW_URL/v1/$path
        done"#
    ));
    assert!(read_responses.contains("--with-leased"), "{read_responses}");
    assert!(!read_responses.contains("/app/"), "{read_responses}");

    refusal(
        &shell,
        &format!("{id} --with-leased --drop-leased-keys --yes"),
    );
    let all_keys = "/app/ended /app/held /app/leader /app/lock /app/plain";
    assert_eq!(restore(&shell, "./saved.db --with-leased"), all_keys);

    shell.run("etcdctl del --prefix /a/");
    let printed = refusal(&shell, &format!("{id} --dry-run"));
    assert!(
        printed.contains("/a/1, /a/10, ") && printed.contains(", and more. "),
        "{printed}"
    );
    assert_eq!(
        restore(&shell, &format!("{id} --drop-leased-keys")),
        "/app/plain"
    );

    // The backup's leases no longer exist in the cluster, and an unrelated live lease must not
    // block the restore.
    grant_lease(&shell);
    assert_eq!(restore(&shell, &id), all_keys);
}
