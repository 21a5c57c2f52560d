//! Launches one task of a scheduler's app: its sandbox, binaries, user and environment.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::net::Ipv4Addr;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use etcd_universe::release::urls;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::limits;
use super::services::{Service, Services};
use crate::fetcher;
use crate::mesos::SchedulerCgroup;
use crate::programs::HelperProgram;

/// How long a download may stall before it fails. All downloads come from this machine.
const DOWNLOAD_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A running scheduler process. It is killed when the gateway exits.
pub(super) struct SchedulerProcess {
    pub(super) process: Child,
    pub(super) sandbox: PathBuf,
    _cgroup: Option<SchedulerCgroup>,
}

/// An entry of `/etc/passwd`.
struct User {
    name: String,
    uid: u32,
    gid: u32,
}

/// Starts the app's command, with its API at `service.port`.
pub(super) async fn launch(
    services: &Services,
    service: &Service,
) -> Result<SchedulerProcess> {
    let layout = &services.layout;
    let mut sandbox = layout.service_directory(service.id());
    if services.strict.is_some() {
        // Each task has a different port, so the port gives each run its own sandbox.
        sandbox = sandbox.join("runs").join(service.port.to_string());
    }
    fs::create_dir_all(&sandbox)?;
    let user = user_to_switch_to(services, service)?;
    fetch(service, &sandbox).await?;
    let mut setpriv_prefix = Vec::new();
    if let Some(User { uid, gid, .. }) = user {
        chown(&sandbox, Some(uid), Some(gid))?;
        // Changing the user clears the parent-death signal that `guard` has set, so set it again.
        setpriv_prefix = vec![
            "setpriv".to_owned(),
            format!("--reuid={uid}"),
            format!("--regid={gid}"),
            "--clear-groups".to_owned(),
            "--pdeathsig=KILL".to_owned(),
        ];
    }
    let log = layout.scheduler_log(service.id());
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    let command = service.app["cmd"].as_str().unwrap_or_default();
    let cgroup = limits::cgroup(layout, service)?;
    let process = Command::new(HelperProgram::find()?.path())
        .args(["guard", "--die-with", &std::process::id().to_string()])
        .arg("--")
        .args(cgroup.iter().flat_map(SchedulerCgroup::enter))
        .args(setpriv_prefix)
        .args(["/bin/sh", "-c", command])
        .current_dir(&sandbox)
        .envs(environment(services, service, &sandbox)?)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("cannot start the scheduler")?;
    Ok(SchedulerProcess {
        process,
        sandbox,
        _cgroup: cgroup,
    })
}

async fn fetch(service: &Service, sandbox: &Path) -> Result<()> {
    for fetch in service.app["fetch"].as_array().into_iter().flatten() {
        let uri = fetch["uri"].as_str().unwrap_or_default();
        if !urls(service.package().resource()).contains(&uri) {
            bail!("the package does not have {uri}");
        }
        let name = uri.rsplit('/').next().unwrap_or_default();
        let target = sandbox.join(Path::new(name).file_name().unwrap_or_default());
        let is_executable = fetch["executable"] == true;
        let source = fetcher::Source::Http(uri);
        let fetched =
            fetcher::put(source, &target, is_executable, DOWNLOAD_IDLE_TIMEOUT).await;
        fetched.with_context(|| format!("cannot fetch {uri}"))?;
    }
    Ok(())
}

/// Returns the app's user if the scheduler should run as that user: the gateway is in strict mode
/// and runs as root, and the user is not root.
fn user_to_switch_to(services: &Services, service: &Service) -> Result<Option<User>> {
    if services.strict.is_none() {
        return Ok(None);
    }
    let name = service.app["user"].as_str().unwrap_or_default();
    let Some(user) = users().into_iter().find(|user| user.name == name) else {
        bail!("Failed to create executor directory: no such user '{name}'");
    };
    let can_switch = rustix::process::geteuid().is_root() && user.uid != 0;
    Ok(can_switch.then_some(user))
}

/// Returns the scheduler's environment: the app's own variables, those that Marathon sets, and
/// overrides for running on one machine instead of DC/OS.
fn environment(
    services: &Services,
    service: &Service,
    sandbox: &Path,
) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (name, value) in service.app["env"].as_object().into_iter().flatten() {
        if let Value::String(value) = value {
            variables.insert(
                name.clone(),
                rewrite_for_local_cluster(services, name, value),
            );
        }
    }
    let host = services.layout.api_address().ip().to_string();
    let port = service.port.to_string();
    let mut set = |name: &str, value: String| variables.insert(name.to_owned(), value);
    set("MARATHON_APP_ID", service.id().to_owned());
    set("MESOS_TASK_ID", service.task_id());
    set("MESOS_SANDBOX", sandbox.display().to_string());
    set("HOST", host.clone());
    set("LIBPROCESS_IP", host.clone());
    // Listen only on the local cluster's address, so that no other machine can connect.
    set("LISTEN_IP", host);
    set("PORT0", port.clone());
    set("PORT_API", port);
    if services.strict.is_none() {
        set("SANDBOX_SURVIVES_RESTARTS", "true".to_owned());
    }
    if !rustix::process::geteuid().is_root() {
        // An agent that is not root cannot become another user.
        set("ETCDFW_SERVICE__USER", current_user_name()?);
    }
    Ok(variables)
}

/// Rewrites the value of a variable that points to Mesos, DC/OS or ZooKeeper. This replaces
/// Mesos-DNS, which resolves the host `master.mesos` in the package's defaults.
///
/// `make up` always uses its own Mesos and gateway, whatever the options say. It has no ZooKeeper,
/// and keeps the state in the sandbox unless the options name a ZooKeeper on this machine. Any
/// other ZooKeeper could hold the state of the production service whose options are being tried
/// out.
fn rewrite_for_local_cluster(services: &Services, variable: &str, value: &str) -> String {
    let layout = &services.layout;
    let has_default_master_host = value.contains("://master.mesos");
    let needs_local_address = has_default_master_host || services.strict.is_none();
    match (variable, services.strict) {
        ("ETCDFW_SCHEDULER__MASTERS", _) if needs_local_address => {
            layout.master_address().to_string()
        }
        ("ETCDFW_SCHEDULER__DCOS_URL", _) if needs_local_address => {
            format!("http://{}", layout.gateway_address())
        }
        ("ETCDFW_SCHEDULER__ZOOKEEPER", Some(strict)) => {
            value.replace("master.mesos:2181", &strict.zookeeper.to_string())
        }
        ("ETCDFW_SCHEDULER__ZOOKEEPER", None) if !is_on_this_machine(value) => {
            String::new()
        }
        _ => value.to_owned(),
    }
}

fn is_on_this_machine(zookeeper: &str) -> bool {
    let servers = zookeeper.trim_start_matches("zk://").split('/').next();
    servers.unwrap_or_default().split(',').all(|server| {
        let host = server.split(':').next().unwrap_or_default();
        host == "localhost"
            || host
                .parse()
                .is_ok_and(|address: Ipv4Addr| address.is_loopback())
    })
}

fn users() -> Vec<User> {
    let text = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let parse = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, ..] = fields[..] else {
            return None;
        };
        Some(User {
            name: name.to_owned(),
            uid: uid.parse().ok()?,
            gid: gid.parse().ok()?,
        })
    };
    text.lines().filter_map(parse).collect()
}

/// Returns the name of the user that this process runs as.
fn current_user_name() -> Result<String> {
    let uid = rustix::process::geteuid().as_raw();
    if let Some(user) = users().into_iter().find(|user| user.uid == uid) {
        return Ok(user.name);
    }
    std::env::var("USER").with_context(|| {
        format!(
            "user {uid} has no name. Set the variable USER to the user that runs etcd."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn make_up_uses_only_a_zookeeper_on_this_machine() {
        for (url, expected) in [
            ("zk://127.0.0.1:2181/etcd", true),
            ("zk://localhost:2181,127.0.0.2:2181", true),
            ("zk://127.0.0.1:2181,10.0.0.1:2181", false),
            ("zk://master.mesos:2181", false),
            ("", false),
        ] {
            assert_eq!(is_on_this_machine(url), expected, "{url}");
        }
    }
}
