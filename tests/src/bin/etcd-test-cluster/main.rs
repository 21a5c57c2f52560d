//! `make test-cluster`: tests the main operations on an installed, empty service, through its API
//! and etcd's client port. `make test-package` runs the same binary with `--package`.

mod cli;
mod dcos;
mod keys;
mod package;
mod steps;

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::agents::Agent;
use etcd_api::backups::{Backup, BackupList, BackupState};
use etcd_tests::mission::Operator;
use etcd_tests::service::is_healthy;
use serde_json::Value;

use cli::Cli;
use keys::{KeyWriter, PREFIX};
use steps::Steps;

const CLEANUP_HINT: &str = "To clean up after an interrupted test, see docs/getting-started/production-checklist.md#an-installed-service";

struct ClusterTest {
    steps: Steps,
    members: usize,
    heartbeat_ms: u64,
    can_grow: bool,
    /// The IDs of the scheduled backups from before the test.
    earlier_backups: Vec<String>,
}

fn main() -> Result<()> {
    // Install the process-wide TLS provider. The only possible error is that one is already
    // installed.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    match std::env::args().nth(1).as_deref() {
        Some("--package") => return package::run(std::env::args().nth(2).as_deref()),
        Some(flag) if flag.starts_with('-') => {
            println!(
                "Usage: etcd-test-cluster [SERVICE]\n       etcd-test-cluster --package [OPTIONS_FILE]\n\n\
                 Tests the empty service that dcos-etcd finds. Without its name, nothing is changed.\n\
                 With --package, installs services of its own on the DC/OS cluster at DCOS_URL, tests them and uninstalls them."
            );
            return Ok(());
        }
        _ => {}
    }
    let cli = &Cli::default();
    let status: ServiceStatus = cli.json("status")?;
    let service = &status.service;
    eprintln!(
        "While writing keys below {PREFIX}, this test replaces a member of the service {service}, rolls out an option and\n\
         takes it back, grows to five members if the agents have capacity, takes and verifies a backup, and RESTORES it.\n\
         Then it removes its keys, backups and extra members."
    );
    let mut run = ClusterTest::prepare(cli, &status).context("nothing was changed")?;
    let Some(confirmed_name) = std::env::args().nth(1) else {
        eprintln!(
            "The service is empty, and nothing was changed. To start, add CONFIRM={service}"
        );
        return Ok(());
    };
    ensure!(
        confirmed_name == *service,
        "nothing was changed, since the service has another name. It needs CONFIRM={service}"
    );

    eprintln!(
        "{CLEANUP_HINT}. Now node.count is {} and etcd.heartbeat_interval is {}.",
        run.members, run.heartbeat_ms
    );
    let versions = String::from_utf8(cli.output("version")?.stdout)?;
    let result = run.operate(cli);
    println!(
        "{}; {} members\n",
        versions.trim().replace('\n', ", "),
        run.members
    );
    println!("{}", run.steps.table());
    let cleanup_result = run.clean_up(cli).context(
        "the cleanup is incomplete: check `describe`, `backup list` and the keys",
    );
    if let (Err(_), Err(error)) = (&result, &cleanup_result) {
        eprintln!("Error: {error:#}");
    }
    result.and(cleanup_result)?;
    println!("\nThe test has passed, and its keys and backups are removed.");
    Ok(())
}

fn backups(cli: &Cli) -> Result<Vec<Backup>> {
    Ok(cli.json::<BackupList>("backup list")?.backups)
}

fn heartbeat_ms(options: &Value) -> Result<u64> {
    options["etcd"]["heartbeat_interval"]
        .as_u64()
        .context("no etcd.heartbeat_interval")
}

impl ClusterTest {
    fn prepare(cli: &Cli, status: &ServiceStatus) -> Result<Self> {
        ensure!(
            is_healthy(status) && status.plans.iter().all(|plan| !plan.has_work()),
            "the service is not at rest: {}",
            status.headline()
        );
        let (members, options) =
            (status.pods.len(), cli.json::<Value>("describe --all")?);
        ensure!(members >= 3, "the test needs three or more members");
        ensure!(
            options["etcd"]["enable_v2"] != true,
            "a restore would delete the keys of the v2 API"
        );
        ensure!(
            options["etcd"]["use_auto_tls"] != true
                || options["etcd"]["tls_enabled"] != true,
            "self-signed certificates change with each member"
        );
        let mut keys = KeyWriter::connect(cli)?;
        let count = keys.count_all()?;
        ensure!(
            count == 0,
            "the service has keys ({count}). Use an empty one. {CLEANUP_HINT}"
        );
        ensure!(
            options["backup"]["continuous"] != true,
            "the service has a continuous backup. Use one without it"
        );
        // Scheduled backups may exist. The test's own backups do not push them out of retention,
        // and the schedule replaces any that the cleanup deletes.
        let earlier = backups(cli)?;
        ensure!(
            earlier.iter().all(|backup| backup.is_scheduled),
            "the service has backups: see `dcos-etcd backup list`. Use a store without any. {CLEANUP_HINT}"
        );
        let agents: Vec<Agent> = cli.json("agent list")?;
        ensure!(
            agents
                .iter()
                .flat_map(|agent| &agent.volumes)
                .all(|volume| volume.kept_because.is_none()),
            "the service retains volumes of former members"
        );
        let can_grow = members == 3 && cli.can_grow()?;
        Ok(ClusterTest {
            steps: Steps::new(keys),
            members,
            heartbeat_ms: heartbeat_ms(&options)?,
            can_grow,
            earlier_backups: earlier.into_iter().map(|backup| backup.id).collect(),
        })
    }

    fn operate(&mut self, cli: &Cli) -> Result<()> {
        let members = self.members;
        self.steps.step("Replacement", || cli.replace(members))?;
        let update = format!(
            "update start --set etcd.heartbeat_interval={} --wait",
            self.heartbeat_ms - 1
        );
        self.steps
            .step("Rolling update", || cli.roll(members, &update).map(drop))?;
        self.steps.step("Its reversal", || {
            cli.roll(members, "update cancel --wait").map(drop)
        })?;
        let members = if self.can_grow {
            self.steps.step("Growth to five", || cli.grow())?;
            5
        } else {
            self.steps
                .skip("Growth to five", "needs three members and two spare agents");
            members
        };
        let keys_in_backup = self.steps.keys.acknowledged.clone();
        self.steps.step("Backup and verification", || {
            cli.operate("backup create --verify").map(drop)
        })?;
        let backup = backups(cli)?
            .into_iter()
            .rfind(|backup| !backup.is_scheduled);
        let backup = backup.context("the new backup is not listed")?;
        self.steps.keys.delete()?;
        self.steps.keys.validate()?;
        self.steps.step_with_check(
            "Restore",
            || cli.restore(members, &backup.id),
            |keys| {
                // A restore is expected to discard the writes after the backup.
                keys.acknowledged = keys_in_backup;
                keys.validate()
            },
        )
    }

    fn clean_up(&mut self, cli: &Cli) -> Result<()> {
        self.steps.keys.delete()?;
        let options: Value = cli.json("describe --all")?;
        if heartbeat_ms(&options)? != self.heartbeat_ms {
            cli.operate("update cancel --wait")?;
        }
        if self.can_grow && options["node"]["count"] == 5 {
            cli.operate("update start --set node.count=3 --set service.allow_scale_in=true --wait")?;
            cli.wait_until_healthy(3)?;
            cli.operate("plan resume decommission")?;
        }
        let mut created = backups(cli)?;
        created.retain(|backup| !self.earlier_backups.contains(&backup.id));
        for Backup { id, state, .. } in created {
            // Keep a backup with keys of others. The safety backup of the restore may be the only
            // copy of what another client wrote just before it.
            let lines = |arguments: String| {
                anyhow::Ok(
                    cli.output(&arguments)?
                        .stdout
                        .split(|byte| *byte == b'\n')
                        .count(),
                )
            };
            let is_own = state != BackupState::Complete
                || lines(format!("backup keys {id} --json"))?
                    == lines(format!("backup keys {id} {PREFIX} --json"))?;
            ensure!(is_own, "backup {id} has another client's keys, and stays");
            // Retry the deletion, because a verification may still be reading the backup.
            cli::wait_for(|| cli.output(&format!("backup delete {id} --yes")))?;
        }
        Ok(())
    }
}
