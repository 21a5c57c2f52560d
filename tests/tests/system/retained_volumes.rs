//! Tests of `backup create --retained` on the volumes that a scale-in has left behind, while each
//! step of saving a volume fails in turn.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use etcd_tests::{Service, etcd};
use serde_json::json;

use crate::shell::Shell;

const POD: &str = "etcd-2";
const SAVE_COMMAND: &str = "dcos-etcd backup create --retained etcd-2";

struct Site {
    service: Service,
    shell: Shell,
    volume: PathBuf,
    agent_id: String,
    /// The cluster's directory in the backup store.
    cluster_backup_dir: PathBuf,
}

impl Site {
    /// Deploys three members, writes `/key`, and scales in to one member, which leaves two retained
    /// volumes.
    async fn deploy_and_scale_in() -> Self {
        let mut service = Service::on_agents(3).await.unwrap();
        let shell = Shell::for_service(&service, "");
        let store = service.root().join("store");
        fs::create_dir_all(store.join("etcd")).unwrap();
        let url = format!("file://{}", store.display());
        service.set_option("backup", "store", json!(url));
        service.start_scheduler(None).unwrap();
        let before = service.wait_until_healthy().await.unwrap();
        etcd::put(&before, "/key", "monday").await.unwrap();

        let agent = service.agent_of(&before, POD).unwrap();
        let host = before.pods[2].host.clone().unwrap();
        let cluster = shell.run("dcos-etcd status --json | jq -j .cluster.cluster_id");
        shell.run(
            "dcos-etcd update start --set node.count=1 --set service.allow_scale_in=true --wait",
        );
        shell.wait_for("dcos-etcd status", |status| {
            status.matches("left the cluster").count() == 2
        });
        Site {
            volume: service.volume_on(agent).unwrap(),
            agent_id: service.agent_id(&host).await.unwrap().value,
            cluster_backup_dir: store.join("etcd").join(cluster),
            service,
            shell,
        }
    }

    async fn set_agent_active(&self, is_active: bool) {
        let call = if is_active {
            "reactivate_agent"
        } else {
            "deactivate_agent"
        };
        let body = json!({"type": call.to_uppercase(), call: {"agent_id": {"value": self.agent_id}}});
        let url = format!("http://{}/api/v1", self.service.cluster.master_address());
        let request = reqwest::Client::new()
            .post(url)
            .header("Content-Type", "application/json");
        let answer = request.body(body.to_string()).send().await.unwrap();
        answer.error_for_status().unwrap();
    }

    /// Asserts that saving the volume has failed with `cause`. Then tries to resume the
    /// decommission plan, which must not destroy the unsaved volume.
    #[track_caller]
    fn assert_failed(&self, output: &Output, cause: &str) {
        let error = String::from_utf8_lossy(&output.stderr);
        let error = error.split_whitespace().collect::<Vec<_>>().join(" ");
        println!("{error}");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(
            error.contains("is not saved") && error.contains(cause),
            "{error}"
        );
        let status = self.shell.run("dcos-etcd status --json");
        assert!(status.contains("volume_unread"), "{status}");
        self.shell.output("dcos-etcd plan resume decommission");
    }

    /// Damages the volume's file `name`, asserts that saving the volume fails with `cause`, and
    /// repairs the file. The file is searched for each time, because the save may move it.
    #[track_caller]
    fn assert_fails_with_damaged(&self, name: &str, cause: &str) {
        let original = fs::read(find(&self.volume, name).unwrap()).unwrap();
        fs::write(find(&self.volume, name).unwrap(), "damaged").unwrap();
        self.assert_failed(&self.shell.output(SAVE_COMMAND), cause);
        fs::write(find(&self.volume, name).unwrap(), original).unwrap();
    }

    fn restart_scheduler(service: &mut Service) {
        service.kill_scheduler().unwrap();
        service.start_scheduler(None).unwrap();
    }
}

fn find(directory: &Path, name: &str) -> Option<PathBuf> {
    fs::read_dir(directory).ok()?.find_map(|entry| {
        let path = entry.unwrap().path();
        if path.ends_with(name) {
            Some(path)
        } else {
            find(&path, name)
        }
    })
}

#[tokio::test]
async fn a_save_fails_with_its_cause_or_has_the_keys() {
    let mut site = Site::deploy_and_scale_in().await;

    site.set_agent_active(false).await;
    site.assert_failed(
        &site.shell.output(SAVE_COMMAND),
        "does not offer the volume",
    );
    site.set_agent_active(true).await;

    site.assert_fails_with_damaged("guard.json", "guard.json");
    site.assert_fails_with_damaged("db", "database");
    fs::write(&site.cluster_backup_dir, "no folder").unwrap();
    site.assert_failed(&site.shell.output(SAVE_COMMAND), "Not a directory");
    fs::remove_file(&site.cluster_backup_dir).unwrap();

    let list = site.shell.run("dcos-etcd volume list");
    assert!(
        list.contains("Not a directory") && list.contains("etcd-2 --discard-unsaved"),
        "{list}"
    );

    // A save that is in progress continues after a scheduler restart.
    site.set_agent_active(false).await;
    let (shell, service) = (&site.shell, &mut site.service);
    let resumed = std::thread::scope(|scope| {
        let command =
            scope.spawn(|| shell.output(&format!("{SAVE_COMMAND} --timeout 5")));
        shell.wait_for("dcos-etcd status --json", |status| {
            status.contains("saving_replaced_data")
        });
        Site::restart_scheduler(service);
        command.join().unwrap()
    });
    assert_eq!(resumed.status.code(), Some(75), "{resumed:?}");
    site.set_agent_active(true).await;
    site.shell
        .wait_for("dcos-etcd volume list", |list| list.contains("saved as"));

    let id = site
        .shell
        .run(&format!("{SAVE_COMMAND} --json | jq -j '.[0].id'"));
    let value = site.shell.run(&format!("dcos-etcd backup get {id} /key"));
    assert!(value.contains("monday"), "{value}");
    assert!(site.shell.run(SAVE_COMMAND).contains(&id));
    let saved = format!("is saved as backup {id}");
    let is_saved = |status: &str| status.contains(&saved);
    site.shell.wait_for("dcos-etcd status --json", is_saved);

    // The result of the save survives a scheduler restart.
    Site::restart_scheduler(&mut site.service);
    site.shell.healthy(1);
    site.shell
        .wait_for("dcos-etcd backup list", |list| list.contains(&id));
    site.shell.wait_for("dcos-etcd status --json", is_saved);

    // Delete the backup's archive. The release of the volume must be refused, although no listing
    // of the store has noticed the loss yet.
    fs::remove_file(
        site.cluster_backup_dir
            .join(&id)
            .join("etcd_snapshot.tar.gz"),
    )
    .unwrap();
    let release = site
        .shell
        .output("dcos-etcd plan resume decommission etcd-2");
    assert_eq!(release.status.code(), Some(1), "{release:?}");
    site.shell.wait_for("dcos-etcd status --json", |status| {
        !is_saved(status) && status.contains("volume_unread")
    });
    assert!(!site.shell.run(SAVE_COMMAND).contains(&id));
}
