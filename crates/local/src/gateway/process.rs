//! Runs the scheduler of a service as Marathon would: starts it, checks its health, replaces it
//! when its app changes, and starts it again when it ends.

use std::fs;
use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::sync::watch;

use super::launch::launch;
use super::limits;
use super::services::{Service, Services, Task, TaskFailure, TaskState};
use super::strict::HEALTH_CHECK_DELAY;
use crate::commands::last_lines;

const MARATHON_BACKOFF_FACTOR: f64 = 1.15;
/// First pause before a restart; it grows.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_AT_MOST: Duration = Duration::from_secs(30);
/// A scheduler that has run for this long did not fail at its start.
const STEADY_AFTER: Duration = Duration::from_secs(60);
/// Marathon's default time between SIGTERM and SIGKILL.
const STOP_WITHIN: Duration = Duration::from_secs(3);
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// Exit codes after which a restart does not help: wrong options (64), or Mesos refuses the
/// framework (69). Marathon restarts after these too.
const NOT_HEALED_BY_A_RESTART: [i32; 2] = [64, 69];

/// How a task has ended.
enum TaskEnd {
    /// Its app has changed.
    Replaced,
    /// Its app is gone, or the gateway stops.
    Removed,
    /// The scheduler has finished its uninstall.
    Uninstalled,
    Exited(std::process::ExitStatus),
}

/// Keeps the scheduler running until its service is removed.
pub(super) async fn supervise(
    services: Arc<Services>,
    mut wanted: watch::Receiver<Service>,
) {
    let mut pause = PAUSE_FIRST;
    let backoff_factor = if services.strict.is_some() {
        MARATHON_BACKOFF_FACTOR
    } else {
        2.0
    };
    for launches in 1_u64.. {
        let mut service = wanted.borrow_and_update().clone();
        service.port = services.port_of_next_task(&service);
        let started = Instant::now();
        let ended = run_task(&services, &service, &mut wanted).await;
        let log = services.layout.scheduler_log(service.id());
        let (restarts, message) = match ended {
            Ok(TaskEnd::Replaced) => {
                services.update_instance(&service, |instance| instance.task = None);
                continue;
            }
            Ok(TaskEnd::Removed) => return,
            Ok(TaskEnd::Uninstalled) => return services.delete(&service),
            Ok(TaskEnd::Exited(status)) => {
                let code = status.code().unwrap_or_default();
                if services.strict.is_some() {
                    (true, format!("Command exited with status {code}"))
                } else {
                    // The last one says why it ended.
                    let message = format!("{status}\n{}", last_lines(&log, 6));
                    (!NOT_HEALED_BY_A_RESTART.contains(&code), message)
                }
            }
            Err(error) => {
                // As with Mesos, `dcos task log` has the reason.
                let _ = fs::File::options()
                    .create(true)
                    .append(true)
                    .open(log)
                    .and_then(|mut log| writeln!(log, "{error:#}"));
                (true, format!("{error:#}"))
            }
        };
        eprintln!("the scheduler of {} ended: {message}", service.name());
        services.update_instance(&service, |instance| {
            instance
                .task
                .take_if(|task| task.state != TaskState::Dropped);
            instance.last_failure = Some(TaskFailure {
                task_id: format!("{}.{launches}", service.task_id()),
                message,
                version: service.version.clone(),
            });
        });
        let is_outdated = wanted.borrow().version != service.version;
        if is_outdated || started.elapsed() > STEADY_AFTER {
            pause = PAUSE_FIRST;
        }
        tokio::select! {
            changed = wanted.changed() => match changed {
                Ok(()) => pause = PAUSE_FIRST,
                Err(_) => return,
            },
            () = tokio::time::sleep(pause), if restarts => {
                pause = pause.mul_f64(backoff_factor).min(PAUSE_AT_MOST);
            }
        }
    }
}

async fn run_task(
    services: &Services,
    service: &Service,
    wanted: &mut watch::Receiver<Service>,
) -> Result<TaskEnd> {
    let set_state = |state| {
        let task = Task {
            version: service.version.clone(),
            port: service.port,
            state,
        };
        services.update_instance(service, |instance| instance.task = Some(task));
    };
    set_state(TaskState::Staging);
    let launched = launch(services, service).await;
    let mut task = launched.inspect_err(|_| set_state(TaskState::Dropped))?;
    set_state(TaskState::Running);
    let end = tokio::select! {
        status = task.process.wait() => return Ok(TaskEnd::Exited(status?)),
        error = limits::watch_disk_limit(&services.layout, service, &task.sandbox) => {
            let _ = task.process.kill().await;
            return Err(error);
        }
        end = wait_for_change(services, service, wanted) => end,
        () = follow_deployment(services, service) => TaskEnd::Uninstalled,
    };
    stop(&mut task.process).await;
    Ok(end)
}

/// Waits for a change of the app that ends the task.
///
/// From 1.10 on, a deployment of Marathon kills only tasks that are healthy when it begins
/// (`TaskReplaceActor`). With `maximumOverCapacity` 0, any other task keeps running with its old app.
async fn wait_for_change(
    services: &Services,
    service: &Service,
    wanted: &mut watch::Receiver<Service>,
) -> TaskEnd {
    while wanted.changed().await.is_ok() {
        if services.strict.is_none() || services.instance(service).is_healthy() {
            return TaskEnd::Replaced;
        }
    }
    TaskEnd::Removed
}

/// Ends the deployment when the task passes its health check. Returns only when Cosmos would delete
/// the app: during an uninstall, once the deploy plan is complete.
async fn follow_deployment(services: &Services, service: &Service) {
    if services.strict.is_some() {
        tokio::time::sleep(HEALTH_CHECK_DELAY).await;
    }
    let path = service.app["healthChecks"][0]["path"]
        .as_str()
        .unwrap_or_default();
    wait_for_ok(
        services,
        &format!("{}{path}", services.api_url(service.port)),
    )
    .await;
    services.note_healthy(service);
    if !service.is_removed() {
        return std::future::pending().await;
    }
    // Cosmos asks Admin Router, and by the ID of the app.
    let gateway = services.layout.gateway_address();
    wait_for_ok(
        services,
        &format!("http://{gateway}/service{}/v1/plans/deploy", service.id()),
    )
    .await;
}

async fn wait_for_ok(services: &Services, url: &str) {
    let ask = async || {
        let token = services.layout.token().unwrap_or_default();
        let answer = services.client.get(url).bearer_auth(token).send().await;
        answer.map(|answer| answer.status().as_u16()).ok()
    };
    while ask().await != Some(200) {
        tokio::time::sleep(LOOK_AGAIN).await;
    }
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
