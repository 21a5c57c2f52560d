//! What `init` checks before it writes anything.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use etcd_backup::store::STORE_RESPONSE_TIMEOUT;
use etcd_config::{GivenOptions, Options};
use mesos_v1::master::response::get_agents::Agent;
use mesos_v1::v1;

use super::earlier_backups::{self, EarlierBackups};
use super::files::Files;
use super::options::shares_path_with_masters;
use super::{InitError, print_line};
use crate::adapters::mesos::translate::offers;
use crate::adapters::secrets::SecretReader;
use crate::adapters::store::{
    StateAccess, Store, ZOOKEEPER_REFUSES, ZooKeeper, ZooKeeperPlace,
};
use crate::controllers::options::binaries::preview_binaries;
use crate::controllers::options::etcd_releases::EtcdHistory;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::{startup, zookeeper_location};
use crate::start::masters;
use crate::start::mesos_login::{LOGIN_REJECTED_MESSAGE, MesosLogin, Registration};
use crate::start::supervisor::Supervisor;

const MASTERS_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of one check, as a message for the operator.
type Outcome = Result<String, String>;

pub(super) struct CheckResults {
    pub(super) all_passed: bool,
    pub(super) installation: InstallationStatus,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InstallationStatus {
    New,
    /// ZooKeeper already has the state of this service.
    Existing,
    /// ZooKeeper has no state of this service, but the backup store has a copy of it.
    Lost,
}

/// Checks ZooKeeper, Mesos, the backup store and the etcd binaries, and prints the outcome of each
/// check.
pub(super) async fn run(
    options: &Options,
    files: &Files,
) -> Result<CheckResults, InitError> {
    let (state, registration) = match read_state_store(options).await {
        Ok((access, registration)) => (Ok(access), registration),
        Err(error) => (Err(error), None),
    };
    let is_installed =
        matches!(state, Ok(Some(StateAccess::Granted | StateAccess::Refused)));
    if is_installed && files.has_new_secrets() {
        return Err(InitError::Usage(format!(
            "ZooKeeper already has the service {}, so new secrets would be of no use. Copy {} from its scheduler, or \
             from where you keep them. For a second service, add --set service.name=NAME",
            options.service.name,
            files.new_irreplaceable_paths().join(", ")
        )));
    }
    let zookeeper = state.and_then(|state| match state {
        None => Ok("it is not used".to_owned()),
        Some(StateAccess::NoState) if shares_path_with_masters(options) => {
            Err("that path belongs to the Mesos masters. Leave it out of \
                 --zookeeper, or choose another"
                .to_owned())
        }
        Some(StateAccess::NoState) => {
            Ok("it answers, and has no service of this name yet".to_owned())
        }
        Some(StateAccess::Granted) => {
            Ok("the credentials open the service's state".to_owned())
        }
        Some(StateAccess::Refused) => Err(ZOOKEEPER_REFUSES.to_owned()),
    });
    let mut backups = check_backup_store(options, files).await;
    let mut installation = if is_installed {
        InstallationStatus::Existing
    } else {
        InstallationStatus::New
    };
    if registration.is_none() && (backups.is_ok() || files.has_new_backup_key) {
        match earlier_backups::find(options, files).await? {
            EarlierBackups::NothingToRestore => {}
            EarlierBackups::StateCopy => {
                installation = InstallationStatus::Lost;
                backups = backups.map(|_| {
                    "it has this service's CAs and options, and the key opens them"
                        .to_owned()
                });
            }
            EarlierBackups::Unreadable(why) => backups = Err(why.to_owned()),
            EarlierBackups::Moved(moved) => backups = Err(moved.to_string()),
        }
    }
    let passed = [
        print_outcome("ZooKeeper", zookeeper),
        print_outcome(
            "Mesos",
            check_mesos(options, is_installed, registration).await,
        ),
        print_outcome("backup store", backups),
        print_outcome("etcd", check_binaries(options).await),
    ];
    Ok(CheckResults {
        all_passed: !passed.contains(&false),
        installation,
    })
}

fn print_outcome(name: &str, outcome: Outcome) -> bool {
    match &outcome {
        Ok(found) => print_line(&format!("ok       {name}: {found}")),
        Err(why) => print_line(&format!("FAILED   {name}: {why}")),
    }
    outcome.is_ok()
}

async fn read_state_store(
    options: &Options,
) -> Result<(Option<StateAccess>, Option<Registration>), String> {
    let Some(url) = &options.scheduler.zookeeper else {
        return Ok((None, None));
    };
    let credentials = options.scheduler.zookeeper_credentials_file();
    // Connect without credentials if their file is missing, because `init` may be about to create
    // it.
    let location = if credentials.is_some_and(|file| !file.exists()) {
        ZooKeeperPlace::new(url, None, options.service.name.as_str()).map(Some)
    } else {
        zookeeper_location::resolve_location(options, &SecretReader::without_account())
            .await
    };
    let Some(location) = location.map_err(|error| error.to_string())? else {
        return Ok((None, None));
    };
    let access = tokio::task::spawn_blocking(move || {
        let store = Store::observe(&location)?;
        let access = store.zookeeper().map(ZooKeeper::state_access).transpose();
        access.map(|access| (access, Registration::read(&store)))
    });
    access
        .await
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

async fn check_mesos(
    options: &Options,
    is_installed: bool,
    registration: Option<Registration>,
) -> Outcome {
    let scheduler = &options.scheduler;
    let credential = scheduler
        .mesos_credential
        .as_ref()
        .map(|file| masters::credential(file, &options.service.principal()));
    let credential = credential.transpose().map_err(|error| error.to_string())?;
    // The supervisor runs the task that tracks the masters in ZooKeeper, until this check returns.
    let supervisor = Supervisor::default();
    let masters =
        masters::of_options(options, &supervisor).map_err(|error| error.to_string())?;
    let login = MesosLogin::new(options, masters, credential)
        .map_err(|error| error.to_string())?;
    if !login.is_accepted(MASTERS_TIMEOUT).await? {
        let missing =
            "the master requires a credential. Add --set scheduler.mesos_credential=FILE";
        return Err(scheduler
            .mesos_credential
            .as_ref()
            .map_or(missing, |_| LOGIN_REJECTED_MESSAGE)
            .to_owned());
    }
    if let Some(registration) = registration {
        login
            .validate_cluster(options, &registration, MASTERS_TIMEOUT)
            .await?;
    }
    match login.client.get_agents().await {
        // Skip the capacity check for an installed service, because its own members already use the
        // resources that would be counted.
        Ok(answer) if is_installed => {
            Ok(format!("the master lists {} agents", answer.agents.len()))
        }
        Ok(answer) => check_capacity(options, &answer.agents),
        Err(error) if error.is_forbidden() => Err(format!(
            "{error}. Add --set scheduler.mesos_credential=FILE"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// Checks that enough agents have the ports and the free resources for a member. Placement
/// constraints and disk profiles are not considered here; the scheduler applies them.
fn check_capacity(options: &Options, agents: &[Agent]) -> Outcome {
    let agents: Vec<&Agent> = agents.iter().filter(|agent| agent.active).collect();
    let is_own =
        |resource| offers::reserved(resource, options.service.name.as_str()).is_some();
    let agents_with_reservations = agents
        .iter()
        .filter(|agent| agent.total_resources.iter().any(is_own))
        .count();
    if agents_with_reservations > 0 {
        return Ok(format!(
            "{agents_with_reservations} of {} agents have members or volumes of this service. See recovery/scheduler-loss.md in the manual",
            agents.len()
        ));
    }
    let shortages = agents.iter().filter_map(|agent| {
        Some(format!(
            "{} lacks {}",
            agent.agent_info.hostname,
            missing_resources(options, agent)?
        ))
    });
    let shortages: Vec<String> = shortages.collect();
    let (suitable, needed) = (
        agents.len() - shortages.len(),
        options.node.count.get() as usize,
    );
    let summary = format!(
        "{suitable} of {} agents have the ports and the free capacity for a member",
        agents.len()
    );
    if suitable >= needed {
        return Ok(summary);
    }
    if agents.len() < needed && shortages.is_empty() {
        return Err(format!(
            "{summary}, and {needed} are needed. Wait until more agents have registered, which takes minutes after a restart of \
             the masters or ZooKeeper, or add agents"
        ));
    }
    let examples: String = shortages
        .iter()
        .take(5)
        .map(|line| format!("\n           {line}"))
        .collect();
    Err(format!(
        "{summary}, and {needed} are needed. Change the agents' --resources, or use --set for node.cpus, node.mem, \
         node.disk, etcd.client_port and etcd.peer_port{examples}"
    ))
}

fn missing_resources(options: &Options, agent: &Agent) -> Option<String> {
    let Options {
        node,
        etcd,
        scheduler,
        service,
        ..
    } = options;
    let roles = [Some(service.role()), service.pre_reserved_role.clone()];
    let is_usable = |resource: &&v1::Resource| {
        resource
            .reservations
            .last()
            .is_none_or(|top| roles.contains(&top.role))
    };
    let sum = |resources: &[v1::Resource], name: &str| -> f64 {
        let matching = resources
            .iter()
            .filter(is_usable)
            .filter(|resource| resource.name == name);
        matching
            .filter_map(|resource| resource.scalar.as_ref())
            .map(|scalar| scalar.value)
            .sum()
    };
    let has_port = |resources: &[v1::Resource], port: u64| {
        let ports = resources
            .iter()
            .filter(is_usable)
            .filter(|resource| resource.name == "ports");
        ports
            .flat_map(|resource| &resource.ranges)
            .flat_map(|ranges| &ranges.range)
            .any(|range| (range.begin..=range.end).contains(&port))
    };
    let (total, allocated) = (&agent.total_resources, &agent.allocated_resources);
    let amounts = [
        (
            "cpus",
            "CPUs",
            node.cpus.cpus() + scheduler.executor_cpus.cpus(),
        ),
        (
            "mem",
            "MB of memory",
            (node.mem.0 + scheduler.executor_mem.0) as f64,
        ),
        (
            "disk",
            "MB of disk",
            (node.disk.0 + scheduler.executor_disk.0) as f64,
        ),
    ];
    let amounts = amounts.into_iter().filter_map(|(name, unit, needed)| {
        let missing = ((needed - sum(total, name) + sum(allocated, name)) * 1000.0)
            .round()
            / 1000.0;
        (missing > 0.0).then(|| format!("{missing} {unit}"))
    });
    let uses_host_ports =
        !service.virtual_network_enabled || service.virtual_network_maps_ports();
    let ports = [
        etcd.client_port.0.into(),
        etcd.peer_port.0.into(),
        etcd.metrics_port,
    ]
    .into_iter();
    let ports = ports.filter(|port| {
        uses_host_ports
            && *port != 0
            && (!has_port(total, *port) || has_port(allocated, *port))
    });
    let missing: Vec<String> = ports
        .map(|port| format!("port {port}"))
        .chain(amounts)
        .collect();
    (!missing.is_empty()).then(|| missing.join(", "))
}

async fn check_backup_store(options: &Options, files: &Files) -> Outcome {
    let Some(url) = &options.backup.store else {
        return Ok("it is not used".to_owned());
    };
    let referenced_paths = files
        .store_settings
        .iter()
        .map(|(_, value)| Path::new(value));
    if let Some(file) = referenced_paths
        .filter(|path| path.is_absolute() && path.is_file())
        .find(|file| is_unreadable_for(file, &options.scheduler.state_dir))
    {
        return Err(format!(
            "the scheduler's user cannot read {0}. Run `chown --reference={1} {0}`, and check its directories",
            file.display(),
            options.scheduler.state_dir.display()
        ));
    }
    let open_and_probe = async {
        let store = etcd_backup::Store::open(
            url,
            files.store_settings.clone(),
            options.service.name.as_str(),
        )?;
        store
            .look_for_directory(false, STORE_RESPONSE_TIMEOUT)
            .await?;
        store.probe().await.map(|()| store)
    };
    let store = open_and_probe.await.map_err(|error| error.to_string())?;
    match store.directory().and_then(Path::parent) {
        Some(directory) if is_unwritable_for(directory, &options.scheduler.state_dir) => {
            Err(format!(
                "the scheduler's user cannot write to {0}. Run `chown --reference={1} {0}`",
                directory.display(),
                options.scheduler.state_dir.display()
            ))
        }
        _ => Ok(
            "it can be listed; `backup create` shows whether it can be written"
                .to_owned(),
        ),
    }
}

/// Whether the scheduler's user, who owns `state_dir`, certainly cannot write to `directory`.
fn is_unwritable_for(directory: &Path, state_dir: &Path) -> bool {
    let (Ok(directory), Ok(owner)) = (directory.metadata(), state_dir.metadata()) else {
        return false;
    };
    owner.uid() != 0 && directory.uid() != owner.uid() && directory.mode() & 0o022 == 0
}

/// Whether the scheduler's user, who owns `state_dir`, certainly cannot read `file`, such as the
/// key of a service account.
fn is_unreadable_for(file: &Path, state_dir: &Path) -> bool {
    let Some(owner) = state_dir.metadata().ok().filter(|owner| owner.uid() != 0) else {
        return false;
    };
    file.ancestors()
        .filter_map(|path| path.metadata().ok())
        .any(|entry| {
            let for_others = if entry.is_dir() { 0o1 } else { 0o4 };
            let for_group = if entry.gid() == 0 { 0 } else { for_others << 3 };
            entry.uid() != owner.uid() && entry.mode() & (for_group | for_others) == 0
        })
}

async fn check_binaries(options: &Options) -> Outcome {
    let served_binaries = preview_binaries(options, &[], &EtcdHistory::default())
        .await
        .map_err(|error| error.to_string())?;
    let version = served_binaries.programs.version;
    let start_options = StartOptions {
        options: options.clone(),
        given: GivenOptions::default(),
        marathon: Default::default(),
    };
    match startup::validate_first_start(&start_options, &served_binaries.into()) {
        Ok(_) => Ok(
            version.map_or("its version is unknown".to_owned(), |version| {
                format!("version {version}")
            }),
        ),
        Err(refusals) => {
            let reasons = refusals
                .0
                .iter()
                .map(|(_, refusal)| format!("{}: {}", refusal.option, refusal.reason));
            Err(Vec::from_iter(reasons).join("; "))
        }
    }
}
