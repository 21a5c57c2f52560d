//! `make test-cluster`: the main operations on an installed, empty service, through its API and etcd's client port.

mod cli;
mod keys;

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use etcd_api::ServiceStatus;
use etcd_api::agents::Agent;
use etcd_api::backups::{Backup, BackupList};
use etcd_api::configurations::TargetChange;
use etcd_tests::mission::Operator;
use etcd_tests::service::is_healthy;
use serde_json::Value;

use cli::Cli;
use keys::{Keys, PREFIX};

const CLEANUP_HINT: &str =
    "To clean up after an interrupted test, see docs/getting-started/test-cluster.md";

struct Run {
    keys: Keys,
    members: usize,
    heartbeat_ms: u64,
    can_grow: bool,
    table: Vec<String>,
}

fn main() -> Result<()> {
    if std::env::args()
        .nth(1)
        .is_some_and(|argument| argument.starts_with('-'))
    {
        println!(
            "Usage: etcd-test-cluster [SERVICE]\n\nTests the empty service that dcos-etcd finds. Without its name, nothing is changed."
        );
        return Ok(());
    }
    // A second call in the same process only says that it was done.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let status: ServiceStatus = Cli.json("status")?;
    let service = &status.service;
    eprintln!(
        "While writing keys below {PREFIX}, this test replaces a member of the service {service}, rolls out an option and\n\
         takes it back, grows to five members if the agents have capacity, takes and verifies a backup, and RESTORES it.\n\
         Then it removes its keys, backups and extra members."
    );
    let mut run = Run::prepare(&status).context("nothing was changed")?;
    let Some(confirmed) = std::env::args().nth(1) else {
        eprintln!(
            "The service is empty, and nothing was changed. To start, add CONFIRM={service}"
        );
        return Ok(());
    };
    ensure!(
        confirmed == *service,
        "nothing was changed, since the service has another name. It needs CONFIRM={service}"
    );

    eprintln!(
        "{CLEANUP_HINT}. Now node.count is {} and etcd.heartbeat_interval is {}.",
        run.members, run.heartbeat_ms
    );
    let versions = String::from_utf8(Cli.output("version")?.stdout)?;
    let result = run.operate();
    println!(
        "{}; {} members\n",
        versions.trim().replace('\n', ", "),
        run.members
    );
    println!(
        "| Operation | Result | Time | Longest write gap |\n|---|---|---|---|\n{}",
        run.table.join("\n")
    );
    let cleaned = run.clean_up().context(
        "the cleanup is incomplete: check `describe`, `backup list` and the keys",
    );
    if let (Err(_), Err(error)) = (&result, &cleaned) {
        eprintln!("Error: {error:#}");
    }
    result.and(cleaned)?;
    println!("\nThe test has passed, and its keys and backups are removed.");
    Ok(())
}

fn backups() -> Result<Vec<Backup>> {
    Ok(Cli.json::<BackupList>("backup list")?.backups)
}

fn heartbeat_ms(options: &Value) -> Result<u64> {
    options["etcd"]["heartbeat_interval"]
        .as_u64()
        .context("no etcd.heartbeat_interval")
}

impl Run {
    fn prepare(status: &ServiceStatus) -> Result<Self> {
        ensure!(
            is_healthy(status) && status.plans.iter().all(|plan| !plan.has_work()),
            "the service is not at rest: {}",
            status.headline()
        );
        let (members, options) =
            (status.pods.len(), Cli.json::<Value>("describe --all")?);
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
        let mut keys = Keys::connect()?;
        let count = keys.count_all()?;
        ensure!(
            count == 0,
            "the service has keys ({count}). Use an empty one. {CLEANUP_HINT}"
        );
        ensure!(
            options["backup"]["continuous"] != true,
            "the service has a continuous backup. Use one without it"
        );
        ensure!(
            backups()?.is_empty(),
            "the service has backups: see `dcos-etcd backup list`. Use a store without any. {CLEANUP_HINT}"
        );
        let agents: Vec<Agent> = Cli.json("agent list")?;
        ensure!(
            agents
                .iter()
                .flat_map(|agent| &agent.volumes)
                .all(|volume| volume.kept_because.is_none()),
            "the service retains volumes of former members"
        );
        let can_grow = members == 3 && {
            let preview: TargetChange =
                Cli.json("update start --set node.count=5 --dry-run")?;
            preview.warnings
                == Cli
                    .json::<TargetChange>("update start --set node.count=3 --dry-run")?
                    .warnings
        };
        Ok(Run {
            keys,
            members,
            heartbeat_ms: heartbeat_ms(&options)?,
            can_grow,
            table: Vec::new(),
        })
    }

    fn step(&mut self, name: &str, operation: impl FnOnce() -> Result<()>) -> Result<()> {
        self.step_then(name, operation, Keys::validate)
    }

    fn step_then(
        &mut self,
        name: &str,
        operation: impl FnOnce() -> Result<()>,
        check: impl FnOnce(&mut Keys) -> Result<()>,
    ) -> Result<()> {
        let started = Instant::now();
        let gap = self
            .keys
            .write_during(operation)
            .and_then(|gap| check(&mut self.keys).map(|()| gap));
        let seconds = started.elapsed().as_secs();
        self.table.push(match &gap {
            Ok(gap) => format!(
                "| {name} | passed | {seconds} s | {:.2} s |",
                gap.as_secs_f64()
            ),
            Err(_) => format!("| {name} | FAILED | {seconds} s | |"),
        });
        gap.map(drop)
    }

    fn operate(&mut self) -> Result<()> {
        let members = self.members;
        self.step("Replacement", || Cli.replace(members))?;
        let update = format!(
            "update start --set etcd.heartbeat_interval={} --wait",
            self.heartbeat_ms - 1
        );
        self.step("Rolling update", || Cli.roll(members, &update).map(drop))?;
        self.step("Its reversal", || {
            Cli.roll(members, "update cancel --wait").map(drop)
        })?;
        let members = if self.can_grow {
            self.step("Growth to five", || Cli.grow())?;
            5
        } else {
            self.table.push("| Growth to five | skipped: needs three members and two spare agents | | |".to_owned());
            members
        };
        let saved = self.keys.acknowledged.clone();
        self.step("Backup and verification", || {
            Cli.operate("backup create --verify").map(drop)
        })?;
        let backup: Backup = Cli.json("backup show latest")?;
        self.keys.delete()?;
        self.keys.validate()?;
        self.step_then(
            "Restore",
            || Cli.restore(members, &backup.id),
            |keys| {
                // A restore discards later writes on purpose.
                keys.acknowledged = saved;
                keys.validate()
            },
        )
    }

    fn clean_up(&mut self) -> Result<()> {
        self.keys.delete()?;
        let options: Value = Cli.json("describe --all")?;
        if heartbeat_ms(&options)? != self.heartbeat_ms {
            Cli.operate("update cancel --wait")?;
        }
        if self.can_grow && options["node"]["count"] == 5 {
            Cli.operate("update start --set node.count=3 --set service.allow_scale_in=true --wait")?;
            Cli.wait_until_healthy(3)?;
            Cli.operate("plan resume decommission")?;
        }
        for Backup { id, .. } in backups()? {
            // The safety backup has what another client wrote just before the restore.
            let lines = |arguments: String| {
                anyhow::Ok(
                    Cli.output(&arguments)?
                        .stdout
                        .split(|byte| *byte == b'\n')
                        .count(),
                )
            };
            let is_own = lines(format!("backup keys {id} --json"))?
                == lines(format!("backup keys {id} {PREFIX} --json"))?;
            ensure!(is_own, "backup {id} has another client's keys, and stays");
            // A verification may still read it.
            cli::wait_for(|| Cli.output(&format!("backup delete {id} --yes")))?;
        }
        Ok(())
    }
}
