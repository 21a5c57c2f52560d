//! Tests that a restore does not reinstate deleted users or old passwords unless the operator asks
//! for it.

use std::fs;

use etcd_tests::{Service, tls};
use serde_json::json;

use crate::shell::Shell;

/// Starts one member with authentication, and returns a shell whose `etcdctl` is authenticated as
/// root.
async fn start(configure: impl FnOnce(&mut Service)) -> (Service, Shell) {
    let mut service = Service::on_agents(1).await.unwrap();
    tls::switch_on(&mut service);
    service.set_option("node", "count", json!(1));
    service.set_option("etcd", "auth_enabled", json!(true));
    service.set_option("backup", "verify", json!(false));
    service.set_option("backup", "keep_last", json!(20));
    configure(&mut service);
    service.start_scheduler(None).unwrap();
    let status = service.wait_until_healthy().await.unwrap();
    let url = status.pods[0].client_url.as_ref().unwrap();
    let variables = format!(
        "export ETCDCTL_{{ENDPOINTS={url},CACERT=ca.crt,CERT=root.crt,KEY=root.key,DIAL_TIMEOUT=30s}}"
    );
    let shell = Shell::for_service(&service, &variables);
    shell.run("dcos-etcd tls issue --cn root --out .");
    shell.wait_for("etcdctl auth status", |status| status.contains("true"));
    (service, shell)
}

fn back_up(shell: &Shell) -> String {
    shell.run("dcos-etcd backup create");
    let id = shell.run("dcos-etcd backup show latest --json | jq -r .id");
    id.trim().to_owned()
}

fn users(shell: &Shell) -> String {
    shell.run("etcdctl user list").trim().replace('\n', " ")
}

fn restore(shell: &Shell, arguments: &str) -> String {
    let printed = shell.run(&format!("dcos-etcd restore {arguments} --yes --wait 2>&1"));
    shell.healthy(1);
    printed
}

#[tokio::test]
async fn a_restore_that_would_let_somebody_in_needs_a_choice() {
    let mut password = std::path::PathBuf::new();
    let (_service, shell) = start(|service| {
        password = service.root().join("root-password");
        fs::write(&password, "first-of-root").unwrap();
        service.set_option("etcd", "root_password", json!(password));
    })
    .await;
    shell.run(
        "for user in leaver app; do etcdctl user add $user:old; etcdctl user grant-role $user root; done
        etcdctl put /key old",
    );
    let id = back_up(&shell);
    shell.run(&format!("dcos-etcd backup download {id} saved.db"));
    fs::write(&password, "second-of-root").unwrap();
    shell.wait_for("etcdctl --user root:second-of-root get /key", |value| {
        value.contains("old")
    });
    let preview = shell.run(&format!("dcos-etcd restore {id} --dry-run"));
    assert!(preview.contains("roles: app, leaver, root."), "{preview}");

    shell.run("etcdctl user delete leaver; echo new | etcdctl user passwd app --interactive=false; etcdctl put /key new");
    let cluster_id = shell.status().cluster.cluster_id;
    for command in [
        format!("! dcos-etcd restore {id} --dry-run"),
        "! dcos-etcd restore ./saved.db --dry-run".to_owned(),
        format!("! dcos-etcd restore {id} --yes --wait"),
        "! dcos-etcd restore ./saved.db --yes --wait".to_owned(),
    ] {
        let printed = shell.run(&format!("{command} 2>&1"));
        let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        let expected = "now: another password of user app, user leaver. Restore with --users=current";
        assert!(
            printed.contains(expected) && !printed.contains("$2a$"),
            "{command}: {printed}"
        );
    }
    shell.run(&format!("dcos-etcd plan start restore -p BACKUP={id}"));
    shell.wait_for("dcos-etcd plan status restore --json || true", |plan| {
        plan.contains(&id) && plan.contains("user leaver")
    });
    assert_eq!(shell.status().cluster.cluster_id, cluster_id);

    shell.run(&format!("dcos-etcd restore {id} --users=current --dry-run"));
    restore(&shell, &format!("{id} --users=current --drop-leased-keys"));
    assert_eq!(users(&shell), "app root");
    assert_eq!(
        shell.run("etcdctl --user app:new get /key --print-value-only"),
        "old\n"
    );
    shell.run("! etcdctl --user app:old get /key");

    // Undoing a restore reinstates the users of the safety backup, and needs no `--users` flag.
    shell.run("etcdctl user add newcomer:new; etcdctl user delete app");
    let safety_backup = shell.run(
        r#"dcos-etcd backup list --json | jq -r '.backups[] | select(.by | startswith("the restore of")) | .id'"#,
    );
    let printed = restore(&shell, safety_backup.trim());
    assert!(printed.contains("roles: app, root"), "{printed}");
    assert_eq!(users(&shell), "app root");

    let printed = restore(&shell, &format!("{id} --users=backup"));
    assert!(printed.contains("roles: app, leaver, root"), "{printed}");
    assert_eq!(users(&shell), "app leaver root");

    // The restore is also refused after the last user other than root has been deleted, if the
    // backup is the cluster's own or a client role remains.
    shell.run("etcdctl user delete app; etcdctl user delete leaver");
    let printed = shell.run(&format!("! dcos-etcd restore {id} --dry-run 2>&1"));
    assert!(printed.contains("user leaver"), "{printed}");
    shell.run("etcdctl role add app; ! dcos-etcd restore ./saved.db --dry-run; etcdctl role delete app");

    // Otherwise, a cluster whose only user is root counts as being rebuilt, and the restore needs
    // no `--users` flag.
    let printed = restore(&shell, "./saved.db");
    assert!(printed.contains("roles: app, leaver, root"), "{printed}");

    // An imported backup needs no `--users` flag while `migrate` is running, which the scheduler
    // knows from its heartbeats.
    shell.run("etcdctl user delete leaver");
    let import = shell.run("dcos-etcd backup import saved.db --json | jq -r .id");
    let check = format!("dcos-etcd restore {} --dry-run", import.trim());
    shell.run(&format!("! {check}"));
    shell.run(r#"curl -fsS -X POST -H "Authorization: Bearer $ETCDFW_TOKEN" $ETCDFW_URL/v1/migration/heartbeat"#);
    shell.run(&check);

    let (_new_service, new_shell) = start(|service| {
        service.set_option("backup", "restore_from", json!(shell.0.join("saved.db")));
    })
    .await;
    new_shell.wait_for("dcos-etcd events", |events| {
        events.contains("roles: app, leaver")
    });
}

/// The scheduler crashes during a restore with `--users=current`. Its successor has to rebuild the
/// snapshot from the users that were saved in the backup store, since they exist nowhere else.
#[tokio::test]
async fn the_next_scheduler_builds_the_same_snapshot_with_the_kept_users() {
    let (mut service, shell) = start(|_| {}).await;
    shell.run("etcdctl user add leaver:old; etcdctl user add app:old");
    let id = back_up(&shell);
    shell.run("etcdctl user delete leaver");
    let cluster_id = shell.status().cluster.cluster_id;
    service.kill_scheduler().unwrap();
    service.start_scheduler(Some("after-kill")).unwrap();
    shell.healthy(1);
    shell.run(&format!(
        "dcos-etcd plan start restore -p BACKUP={id} -p USERS=current"
    ));
    service.wait_until_crash("after-kill").await.unwrap();
    service.start_scheduler(None).unwrap();
    shell.wait_for("dcos-etcd plan watch restore && echo complete", |printed| {
        printed.ends_with("complete\n")
    });
    assert_ne!(shell.healthy(1).cluster.cluster_id, cluster_id);
    assert_eq!(users(&shell), "app root");
    // The member staged its copy before the crash, so the new scheduler may not have built the
    // snapshot yet. Reading its users makes it do so.
    let source = shell.run(
        r#"dcos-etcd backup list --json | jq -r '.backups[].by | select(startswith("the restore of")) | split(" ")[-1]'"#,
    );
    assert_eq!(source.trim(), id);
    let store = service.root().join("scheduler/backups/etcd@state");
    let saved_at = shell.run(&format!("basename {}/users.*.gz .gz", store.display()));
    let users = shell.run(&format!(
        "dcos-etcd backup keys {id}_users-{} --limit 0 --json | jq -c '.contents.users // empty | map(.name)'",
        saved_at.trim().trim_start_matches("users.")
    ));
    assert_eq!(users.trim(), r#"["app","root"]"#);
}
