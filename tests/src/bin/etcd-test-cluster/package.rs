//! `make test-package`: tests the package on a DC/OS cluster, from installation to uninstall. Every
//! command names one of the two services that this test installs, so other services are not
//! touched.

use std::fs;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::backups::{Backup, BackupState};
use etcd_config::load::{Origin, read_document};
use etcd_config::merged;
use etcd_tests::mission::Operator;
use etcd_tests::service::task_ids;
use reqwest::Method;
use serde_json::{Value, json};

use crate::cli::{Cli, TIME_LIMIT, wait_for};
use crate::dcos::Dcos;
use crate::keys::KeyWriter;
use crate::steps::Steps;

/// A service that this test has installed.
struct Installation {
    name: String,
    dcos: Arc<Dcos>,
    cli: Cli,
}

/// Runs the package test. `options_file` has the options that the cluster requires, such as a
/// service account.
pub(crate) fn run(options_file: Option<&str>) -> Result<()> {
    let options = match options_file {
        Some(file) => {
            let text = fs::read(file).with_context(|| format!("cannot read {file}"))?;
            etcd_config::to_package_format(
                &read_document(&text, &Origin::File(file.into()))?.1,
            )
        }
        None => json!({}),
    };
    // Refuse a ZooKeeper path and backup options, because they could point to the state or the
    // backups of another service.
    let zookeeper = options["scheduler"]["zookeeper"]
        .as_str()
        .unwrap_or_default();
    ensure!(
        options.get("backup").is_none() && zookeeper.matches('/').count() <= 2,
        "nothing was changed: the options must have no section `backup`, and no path in scheduler.zookeeper"
    );
    let dcos = Arc::new(Dcos::from_environment()?);
    let name = format!("etcd-test-{:08x}", fastrand::u32(..));
    let name_in_folder = format!("etcd-test/{name}");
    eprintln!(
        "This test installs the services {name} and {name_in_folder}, and uninstalls them.\n\
         If you interrupt it, run: dcos package uninstall etcd --app-id=/NAME"
    );
    with_service(&dcos, &name, &options, 3, |service, steps| {
        service.operate(steps, &options)
    })?;
    with_service(&dcos, &name_in_folder, &options, 1, |service, steps| {
        let update = "update start --set backup.keep_last=9 --wait";
        steps.step("Update in a folder", || {
            service.cli.operate(update).map(drop)
        })
    })?;
    println!("The test has passed, and its services are uninstalled.");
    Ok(())
}

/// Installs a service, runs `test` on it, and uninstalls it even after a failure.
fn with_service(
    dcos: &Arc<Dcos>,
    name: &str,
    options: &Value,
    members: usize,
    test: impl FnOnce(&Installation, &mut Steps) -> Result<()>,
) -> Result<()> {
    let service = Installation {
        name: name.to_owned(),
        dcos: Arc::clone(dcos),
        cli: Cli::of_package(name, dcos),
    };
    ensure!(
        !service.has_app()?,
        "nothing was changed: {name} exists already"
    );
    let started = Instant::now();
    let mut steps = None;
    let test_result = service.install(options, members).and_then(|()| {
        let steps = steps.insert(Steps::new(KeyWriter::connect(&service.cli)?));
        steps.record("Installation", started, &Ok(()));
        test(&service, steps)
    });
    let started = Instant::now();
    let uninstall_result = service
        .uninstall()
        .with_context(|| format!("{name} is not uninstalled"));
    if let Some(steps) = &mut steps {
        steps.record("Uninstall", started, &uninstall_result);
        println!("{name}\n\n{}\n", steps.table());
    }
    if let (Err(_), Err(error)) = (&test_result, &uninstall_result) {
        eprintln!("Error: {error:#}");
    }
    test_result.and(uninstall_result)
}

impl Installation {
    fn install(&self, options: &Value, members: usize) -> Result<()> {
        let own = json!({"service": {"name": self.name}, "node": {"count": members}});
        let file = self.dcos.file("options.json");
        fs::write(&file, merged(options.clone(), &own).to_string())?;
        let options = format!("--options={}", file.display());
        self.dcos
            .run(&["package", "install", "etcd", "--yes", &options])?;
        self.watch("deploy")?;
        self.cli.wait_until_healthy(members)?;
        ensure!(
            self.has_reservations()?,
            "Mesos shows no reservations, so none could be found after the uninstall"
        );
        Ok(())
    }

    fn operate(&self, steps: &mut Steps, options: &Value) -> Result<()> {
        let cli = &self.cli;
        steps.step("Replacement", || cli.replace(3))?;
        let can_grow = cli.can_grow()?;
        steps.step("Two updates without a pause", || self.update_twice())?;
        self.enable_tls(steps, options)?;
        let members = if can_grow {
            steps.step("Growth to five", || cli.grow())?;
            5
        } else {
            steps.skip("Growth to five", "needs two spare agents");
            3
        };
        self.back_up_and_restore(steps, members)
    }

    /// Starts two updates in a row. The second arrives before the scheduler that was restarted for
    /// the first has passed its health check.
    fn update_twice(&self) -> Result<()> {
        let before = task_ids(&self.cli.wait_until_healthy(3)?);
        let first = json!({"etcd": {"heartbeat_interval": 99}});
        let second = json!({"etcd": {"snapshot_count": 9999}});
        let file = self.dcos.file("options.json");
        for (options, flags) in [(&first, ""), (&second, " --wait")] {
            fs::write(&file, options.to_string())?;
            self.cli.operate_with_file(
                &file,
                &format!("update start --options FILE{flags}"),
            )?;
        }
        let target: Value = self.dcos.get(&self.path("configurations/target/options"))?;
        let target_options = &target["options"];
        ensure!(
            merged(target_options.clone(), &merged(first, &second)) == *target_options,
            "the updates are complete, but the scheduler has other options"
        );
        let after = task_ids(&self.cli.wait_until_healthy(3)?);
        ensure!(
            after.iter().all(|task| !before.contains(task)),
            "a member was not restarted"
        );
        Ok(())
    }

    fn enable_tls(&self, steps: &mut Steps, options: &Value) -> Result<()> {
        let mut update = "update start --set etcd.tls_enabled=true".to_owned();
        let has_own_ca = ["tls_ca", "tls_ca_key_secret", "tls_ca_key_uri"]
            .iter()
            .any(|option| options["etcd"].get(option).is_some());
        if !has_own_ca {
            let key = format!("{:032x}{:032x}", fastrand::u128(..), fastrand::u128(..));
            update += &format!(" --set etcd.tls_ca_key_uri={}", self.dcos.serve(key)?);
        }
        let until_pause = || {
            self.cli.operate(&update)?;
            wait_for(|| {
                let status: ServiceStatus = self.cli.json("status")?;
                let mut reasons =
                    status.plans.iter().filter_map(|plan| plan.waiting.as_ref());
                ensure!(
                    reasons.any(|reason| reason.code == "clients_switch"),
                    "{}",
                    status.headline()
                );
                Ok(())
            })
        };
        steps.step_with_check("TLS, until clients move", until_pause, |keys| {
            keys.reconnect()?;
            keys.validate()
        })?;
        steps.step("TLS, without http", || {
            self.cli.operate("plan resume switch-tls")?;
            self.watch("switch-tls")
        })
    }

    /// Takes a backup, updates the service, and restores the backup. The backup store is in the
    /// scheduler's sandbox, so the scheduler that the update starts has to fetch the backup from
    /// its predecessor's sandbox.
    fn back_up_and_restore(&self, steps: &mut Steps, members: usize) -> Result<()> {
        let (keys_in_backup, file) = (
            steps.keys.acknowledged.clone(),
            self.dcos.file("backup.tar.gz"),
        );
        steps.step("Backup through the endpoint, and an update", || {
            let started: Backup = serde_json::from_slice(
                &self.dcos.request(Method::POST, &self.path("backups"))?,
            )?;
            let path = self.path(&format!("backups/{}", started.id));
            let backup = wait_for(|| {
                let backup: Backup = self.dcos.get(&path)?;
                ensure!(
                    backup.state != BackupState::Running,
                    "the backup has not ended"
                );
                Ok(backup)
            })?;
            ensure!(
                backup.state == BackupState::Complete,
                "the backup has failed: {:?}",
                backup.error
            );
            self.cli
                .operate("update start --set backup.keep_last=9 --wait")?;
            fs::write(
                &file,
                self.dcos.request(Method::GET, &format!("{path}/archive"))?,
            )?;
            Ok(())
        })?;
        steps.keys.delete()?;
        let restore = || {
            self.cli
                .operate_with_file(&file, "restore FILE --yes --wait")?;
            self.cli.wait_until_healthy(members).map(drop)
        };
        steps.step_with_check("Restore", restore, |keys| {
            // A restore is expected to discard the writes after the backup.
            keys.acknowledged = keys_in_backup;
            keys.validate()
        })
    }

    fn uninstall(&self) -> Result<()> {
        if !self.has_app()? {
            return Ok(());
        }
        // Wait for the scheduler's first health check. Before it, Marathon would not restart the
        // scheduler for the uninstall.
        let _ = wait_for(|| {
            let app: Value = self
                .dcos
                .get(&format!("/service/marathon/v2/apps/{}", self.name))?;
            ensure!(
                app["app"]["tasksHealthy"] == app["app"]["tasksRunning"],
                "it is starting"
            );
            Ok(())
        });
        let app = format!("--app-id=/{}", self.name);
        self.dcos
            .run(&["package", "uninstall", "etcd", "--yes", &app])?;
        wait_for(|| {
            ensure!(!self.has_app()?, "Marathon still has its app");
            Ok(())
        })?;
        let state: Value = self.dcos.get("/mesos/master/state-summary")?;
        let mut frameworks = state["frameworks"].as_array().into_iter().flatten();
        ensure!(
            frameworks.all(|framework| framework["name"] != self.name),
            "its framework is left"
        );
        ensure!(!self.has_reservations()?, "reservations are left");
        Ok(())
    }

    fn watch(&self, plan: &str) -> Result<()> {
        self.cli
            .operate(&format!("plan watch {plan} --for {}", TIME_LIMIT.as_secs()))
            .map(drop)
    }

    fn path(&self, route: &str) -> String {
        format!("/service/{}/v1/{route}", self.name)
    }

    fn has_app(&self) -> Result<bool> {
        let apps: Value = self.dcos.get("/service/marathon/v2/apps")?;
        let mut apps = apps["apps"]
            .as_array()
            .context("Marathon lists no apps")?
            .iter();
        Ok(apps.any(|app| app["id"] == format!("/{}", self.name)))
    }

    /// Whether any agent has a reservation for this service, recognized by a label with the
    /// service's name.
    fn has_reservations(&self) -> Result<bool> {
        let agents: Value = self.dcos.get("/mesos/master/slaves")?;
        let mut agents = agents["slaves"]
            .as_array()
            .context("Mesos lists no agents")?
            .iter();
        let label = json!(self.name).to_string();
        Ok(agents.any(|agent| {
            agent["reserved_resources_full"]
                .to_string()
                .contains(&label)
        }))
    }
}
