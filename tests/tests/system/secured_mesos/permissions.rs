//! Denies each permission of the shipped Mesos ACLs in turn. The operation that needs it must name
//! the missing permission, and continue once it is granted.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use super::*;

const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

struct Site {
    service: Service,
    shell: Shell,
    reported_permissions: BTreeSet<String>,
}

impl Site {
    async fn deny_on_master(&mut self, permissions: &[&str]) {
        let cluster = &mut self.service.cluster;
        cluster
            .security()
            .unwrap()
            .write_acls(permissions, &[])
            .unwrap();
        cluster.master().restart().await.unwrap();
        cluster
            .master()
            .wait_until_registered(2, PATIENCE)
            .await
            .unwrap();
    }

    async fn deny_on_agents(&mut self, permissions: &[&str]) {
        let cluster = &mut self.service.cluster;
        cluster
            .security()
            .unwrap()
            .write_acls(&[], permissions)
            .unwrap();
        for agent in cluster.agents() {
            agent.restart().await.unwrap();
        }
        cluster
            .master()
            .wait_until_registered(2, PATIENCE)
            .await
            .unwrap();
    }

    fn restart_scheduler(&mut self) {
        self.service.kill_scheduler().unwrap();
        self.service.start_scheduler(None).unwrap();
    }

    fn assert_reports_permission(&mut self, command: &str, permission: &str) {
        let started = Instant::now();
        let output = self
            .shell
            .wait_for(&format!("dcos-etcd {command} 2>&1"), |output| {
                output.contains(permission) || started.elapsed() > REPORT_TIMEOUT
            });
        println!("{output}");
        assert!(output.contains(permission), "{permission}: {output}");
        assert!(output.lines().all(|line| line.len() < 1000), "{output}");
        self.reported_permissions.insert(permission.to_owned());
    }

    async fn deploy(&mut self) {
        // The shipped ACLs do not allow the default value of `service.user`.
        self.service.remove_option("service", "user");
        self.restart_scheduler();
        self.assert_reports_permission("status", "view_frameworks");
        self.service.set_option("service", "user", json!("nobody"));

        self.deny_on_master(&["register_frameworks"]).await;
        self.restart_scheduler();
        self.assert_reports_permission("status", "register_frameworks");
        for permission in [
            "view_roles",
            "view_frameworks",
            "reserve_resources",
            "create_volumes",
            "run_tasks",
        ] {
            self.deny_on_master(&[permission]).await;
            self.assert_reports_permission("status", permission);
        }
        self.deny_on_master(&[]).await;
        self.shell.healthy(1);
    }

    async fn adopt(&mut self) {
        let before = task_ids(&self.shell.healthy(1));
        self.service.kill_scheduler().unwrap();
        fs::remove_dir_all(self.service.root().join("scheduler")).unwrap();
        for permission in ["view_tasks", "view_executors"] {
            self.deny_on_master(&[permission]).await;
            self.restart_scheduler();
            self.assert_reports_permission("status", permission);
        }
        self.deny_on_master(&[]).await;
        assert_eq!(task_ids(&self.shell.healthy(1)), before);
    }

    async fn use_agents(&mut self) {
        self.deny_on_agents(&["access_sandboxes", "run_tasks"])
            .await;
        self.assert_reports_permission("logs etcd-0", "access_sandboxes");
        self.shell.healthy(1);
        self.shell.run("dcos-etcd pod restart etcd-0");
        self.assert_reports_permission("status", "run_tasks");
        self.deny_on_agents(&[]).await;
        self.shell.healthy(1);
        self.shell.run("dcos-etcd logs etcd-0");
    }

    async fn resize(&mut self) {
        self.deny_on_master(&["resize_volumes"]).await;
        self.shell.healthy(1);
        self.shell.run("dcos-etcd update start --set node.disk=777");
        self.assert_reports_permission("status", "resize_volumes");
        self.deny_on_master(&[]).await;
        // If the scheduler has given up on the resize, it has already restarted the member for it,
        // so it tries again only when the operator asks.
        let retry = "plan force-restart update";
        let plan = self
            .shell
            .run("dcos-etcd plan watch deploy 2>&1 || dcos-etcd status --json");
        if plan.contains(retry) {
            self.shell
                .run(&format!("dcos-etcd {retry}; dcos-etcd plan watch deploy"));
        }
        let agents = call_master(&mut self.service, json!({"type": "GET_AGENTS"}))
            .await
            .to_string();
        assert!(agents.contains(r#""value":777"#), "{agents}");
    }

    async fn leave_for_maintenance(&mut self) {
        self.deny_on_master(&["get_maintenance_schedules"]).await;
        self.shell.healthy(1);
        let address = schedule_maintenance(&mut self.service).await;
        self.assert_reports_permission("status", "get_maintenance_schedules");
        assert!(
            !maintenance_status(&mut self.service)
                .await
                .contains("ACCEPT")
        );
        self.deny_on_master(&[]).await;
        wait_until_member_moved(&mut self.service, address).await;
    }

    async fn uninstall(&mut self) {
        self.deny_on_master(&["destroy_volumes"]).await;
        self.shell.healthy(1);
        self.shell.run("dcos-etcd uninstall etcd");
        self.assert_reports_permission("status", "destroy_volumes");
        self.deny_on_master(&["unreserve_resources"]).await;
        self.assert_reports_permission("status", "unreserve_resources");
        self.deny_on_master(&[]).await;
        wait_until_uninstalled(&mut self.service).await;
    }
}

#[tokio::test]
async fn each_one_is_named_while_it_is_missing() {
    let (mut service, shell) =
        start_secured_mesos(ClusterOptions::with_agents(2), MesosTls::Off).await;
    service.set_option("node", "count", json!(1));
    let mut site = Site {
        service,
        shell,
        reported_permissions: BTreeSet::from(["permissive".to_owned()]),
    };
    site.deploy().await;
    site.use_agents().await;
    site.resize().await;
    site.adopt().await;
    site.leave_for_maintenance().await;
    site.uninstall().await;

    let shipped = [
        include_str!("../../../../config/examples/mesos-master-acls.json"),
        include_str!("../../../../config/examples/mesos-agent-acls.json"),
    ];
    let shipped = shipped
        .into_iter()
        .flat_map(|acls| serde_json::from_str::<serde_json::Map<_, _>>(acls).unwrap());
    assert_eq!(
        site.reported_permissions,
        shipped.map(|(permission, _)| permission).collect()
    );
}
