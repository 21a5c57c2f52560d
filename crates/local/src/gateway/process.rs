//! Runs the scheduler of a service as Marathon would: fetches its programs, starts its
//! command, and starts it again when it ends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use etcd_universe::release::urls;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::process::{Child, Command};
use tokio::sync::watch;

use super::services::{Service, Services};
use super::{limits, proxy};
use crate::commands::last_lines;
use crate::fetcher;
use crate::mesos::SchedulerCgroup;
use crate::programs::HelperProgram;

/// First pause before a restart; it doubles.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_AT_MOST: Duration = Duration::from_secs(30);
/// A scheduler that has run for this long did not fail at its start.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// Marathon's default time between SIGTERM and SIGKILL.
const STOP_WITHIN: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// For downloads, which are from this machine.
const SILENT_AT_MOST: Duration = Duration::from_secs(60);

/// Exit codes after which a restart does not help: wrong options (64), or Mesos refuses the
/// framework (69).
const NOT_HEALED_BY_A_RESTART: [i32; 2] = [64, 69];

/// Keeps the scheduler running until its service is removed.
pub(super) async fn supervise(
    services: Arc<Services>,
    mut wanted: watch::Receiver<Service>,
) {
    let mut pause = PAUSE_FIRST;
    loop {
        let service = wanted.borrow_and_update().clone();
        let started = Instant::now();
        let ended = match start(&services, &service).await {
            Ok((mut scheduler, _cgroup)) => {
                services.note_failure(&service, None);
                tokio::select! {
                    ended = scheduler.wait() => ended.map_err(Into::into),
                    error = limits::disk_exceeded(&services.layout, &service) => {
                        let _ = scheduler.kill().await;
                        Err(error)
                    }
                    changed = wanted.changed() => {
                        stop(&mut scheduler).await;
                        match changed {
                            Ok(()) => continue,
                            Err(_) => return,
                        }
                    }
                    never = watch_health(&services, &service) => match never {},
                    () = is_gone(&services, &service), if service.is_removed() => {
                        stop(&mut scheduler).await;
                        services.forget(&service);
                        return;
                    }
                }
            }
            Err(error) => Err(error),
        };
        let (helps, why) = match ended {
            Ok(status) => {
                let code = status.code().unwrap_or_default();
                let log = services.layout.scheduler_log(service.name());
                // The last one says why it ended.
                let why = format!("{status}\n{}", last_lines(&log, 6));
                (!NOT_HEALED_BY_A_RESTART.contains(&code), why)
            }
            Err(error) => {
                // As with Mesos, `dcos task log` has the reason.
                let log = services.layout.scheduler_log(service.name());
                let _ = fs::File::options()
                    .create(true)
                    .append(true)
                    .open(log)
                    .and_then(|mut log| writeln!(log, "{error:#}"));
                (true, format!("{error:#}"))
            }
        };
        eprintln!("the scheduler of {} ended: {why}", service.name());
        services.note_failure(&service, Some(why));
        if started.elapsed() > STEADY_AFTER {
            pause = PAUSE_FIRST;
        }
        tokio::select! {
            changed = wanted.changed() => match changed {
                Ok(()) => pause = PAUSE_FIRST,
                Err(_) => return,
            },
            () = tokio::time::sleep(pause), if helps => {
                pause = (pause * 2).min(PAUSE_AT_MOST);
            }
        }
    }
}

/// Waits until the deploy plan is complete. Cosmos then deletes the app, even if the framework is
/// still registered.
async fn is_gone(services: &Services, service: &Service) {
    wait_for_ok(services, service, "v1/plans/deploy").await;
}

/// Marathon ends a deployment when the new task passes its health check.
async fn watch_health(services: &Services, service: &Service) -> Infallible {
    wait_for_ok(services, service, "v1/livez").await;
    services.note_healthy(service);
    std::future::pending().await
}

async fn wait_for_ok(services: &Services, service: &Service, path: &str) {
    let ask = async || {
        let url = proxy::service_url(services, service, path);
        let token = services.layout.token().unwrap_or_default();
        let answer = services.client.get(url).bearer_auth(token).send().await;
        answer.map(|answer| answer.status().as_u16()).ok()
    };
    while ask().await != Some(200) {
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Starts the scheduler so that it dies with this process.
async fn start(
    services: &Services,
    service: &Service,
) -> Result<(Child, Option<SchedulerCgroup>)> {
    let directory = services.layout.service_directory(service.name());
    fs::create_dir_all(&directory)?;
    let fetches = service.app["fetch"].as_array();
    for fetch in fetches.into_iter().flatten() {
        let uri = fetch["uri"].as_str().unwrap_or_default();
        if !urls(service.package().resource()).contains(&uri) {
            bail!("the package does not have {uri}");
        }
        let name = uri.rsplit('/').next().unwrap_or_default();
        let target = directory.join(Path::new(name).file_name().unwrap_or_default());
        let is_program = fetch["executable"] == true;
        let source = fetcher::Source::Http(uri);
        let fetched = fetcher::put(source, &target, is_program, SILENT_AT_MOST).await;
        fetched.with_context(|| format!("cannot fetch {uri}"))?;
    }
    let log = services.layout.scheduler_log(service.name());
    let log = OpenOptions::new().create(true).append(true).open(log)?;
    let command = service.app["cmd"].as_str().unwrap_or_default();
    let cgroup = limits::cgroup(&services.layout, service)?;
    let scheduler = Command::new(HelperProgram::find()?.path())
        .args(["guard", "--die-with", &std::process::id().to_string()])
        .arg("--")
        .args(cgroup.iter().flat_map(SchedulerCgroup::enter))
        .args(["/bin/sh", "-c", command])
        .current_dir(&directory)
        .envs(environment(services, service, &directory)?)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
        .context("cannot start the scheduler")?;
    Ok((scheduler, cgroup))
}

/// The app's own variables, those of Marathon, and where one machine differs from DC/OS.
fn environment(
    services: &Services,
    service: &Service,
    directory: &Path,
) -> Result<BTreeMap<String, String>> {
    let layout = &services.layout;
    let mut variables = BTreeMap::new();
    for (name, value) in service.app["env"].as_object().into_iter().flatten() {
        if let Value::String(value) = value {
            variables.insert(name.clone(), value.clone());
        }
    }
    let host = layout.api_address().ip().to_string();
    let port = service.port.to_string();
    let mut set = |name: &str, value: String| variables.insert(name.to_owned(), value);
    set("MARATHON_APP_ID", service.id().to_owned());
    set("MESOS_TASK_ID", service.task_id());
    set("MESOS_SANDBOX", directory.display().to_string());
    set("HOST", host.clone());
    set("LIBPROCESS_IP", host.clone());
    // Nobody else on the network may connect.
    set("LISTEN_IP", host);
    set("PORT0", port.clone());
    set("PORT_API", port);
    // There is no Mesos-DNS that knows the masters, and no ZooKeeper. The sandbox stays, so
    // the state can be there.
    set(
        "ETCDFW_SCHEDULER__MASTERS",
        layout.master_address().to_string(),
    );
    set("ETCDFW_SCHEDULER__ZOOKEEPER", String::new());
    let gateway = format!("http://{}", layout.gateway_address());
    set("ETCDFW_SCHEDULER__DCOS_URL", gateway);
    if !rustix::process::geteuid().is_root() {
        // An agent that is not root cannot become another user.
        set("ETCDFW_SERVICE__USER", present_user()?);
    }
    Ok(variables)
}

/// The name of the user who runs this program.
fn present_user() -> Result<String> {
    let id = rustix::process::geteuid().as_raw().to_string();
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    users
        .lines()
        .map(|line| line.split(':').collect::<Vec<_>>())
        .find(|fields| fields.get(2) == Some(&id.as_str()))
        .map(|fields| fields[0].to_owned())
        .or_else(|| std::env::var("USER").ok())
        .with_context(|| {
            format!(
                "user {id} has no name. Set the variable USER to the user that runs etcd."
            )
        })
}

async fn stop(scheduler: &mut Child) {
    let pid = scheduler.id().and_then(|id| i32::try_from(id).ok());
    if let Some(pid) = pid.and_then(Pid::from_raw) {
        // Fails only if it has ended.
        let _ = kill_process(pid, Signal::TERM);
    }
    if tokio::time::timeout(STOP_WITHIN, scheduler.wait())
        .await
        .is_err()
    {
        let _ = scheduler.kill().await;
    }
}
