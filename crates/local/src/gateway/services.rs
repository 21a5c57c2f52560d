//! The installed services: what is kept of them, and what Marathon knows of their tasks.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use anyhow::{Context, Result};
use etcd_universe::Package;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::process;
use super::strict::StrictSettings;
use crate::error::OrCannot;
use crate::layout::Layout;

/// By this variable, DC/OS tells a scheduler to remove its service.
const UNINSTALL: &str = "SDK_UNINSTALL";

/// A service, as it was installed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Service {
    package: Value,
    pub(super) source: String,
    /// What the operator gave.
    pub(crate) options: Value,
    /// The Marathon app.
    pub(crate) app: Value,
    /// The port of its API.
    pub(crate) port: u16,
    /// When the app was last changed or restarted, which is how Marathon names its versions.
    #[serde(default = "new_version")]
    pub(super) version: String,
}

fn new_version() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

/// What Marathon knows of an app's single instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Instance {
    pub(super) task: Option<Task>,
    /// Marathon keeps it when a later task runs.
    pub(super) last_failure: Option<TaskFailure>,
    /// Whether no task has passed its health check since the app changed.
    pub(super) is_deploying: bool,
}

/// One launch of a scheduler.
#[derive(Clone, Debug)]
pub(super) struct Task {
    /// The version of the app from which it was launched.
    pub(super) version: String,
    pub(super) port: u16,
    pub(super) state: TaskState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TaskState {
    /// Its binaries are being fetched.
    Staging,
    Running,
    /// It runs, and has passed its health check.
    Healthy,
    /// It could not be launched. Marathon lists it until the next attempt.
    Dropped,
}

#[derive(Clone, Debug)]
pub(super) struct TaskFailure {
    pub(super) task_id: String,
    pub(super) message: String,
    /// The version of the app from which the task was launched.
    pub(super) version: String,
}

impl Instance {
    pub(super) fn is_healthy(&self) -> bool {
        self.task
            .as_ref()
            .is_some_and(|task| task.state == TaskState::Healthy)
    }

    pub(super) fn running_task(&self) -> Option<&Task> {
        self.task
            .as_ref()
            .filter(|task| matches!(task.state, TaskState::Running | TaskState::Healthy))
    }
}

/// Where packages are.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Repository {
    pub(super) name: String,
    pub(super) uri: String,
}

/// What survives a restart of the gateway.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Kept {
    repositories: Vec<Repository>,
    /// By the id of the app.
    pub(crate) services: BTreeMap<String, Service>,
}

/// `/etcd` for `etcd`, as Cosmos and Marathon do.
pub(super) fn app_id(name: &str) -> String {
    format!("/{}", name.trim_matches('/'))
}

impl Service {
    pub(super) fn new(
        package: Package,
        source: String,
        options: Value,
        app: Value,
    ) -> Self {
        Service {
            package: package.0,
            source,
            options,
            app,
            port: 0,
            version: new_version(),
        }
    }

    pub(super) fn package(&self) -> Package {
        Package(self.package.clone())
    }

    /// The id of the app.
    pub(super) fn id(&self) -> &str {
        self.app["id"].as_str().unwrap_or_default()
    }

    /// The name of the service on DC/OS, without slashes around it.
    pub(crate) fn name(&self) -> &str {
        self.app["labels"]["DCOS_SERVICE_NAME"]
            .as_str()
            .unwrap_or_default()
            .trim_matches('/')
    }

    /// An option with a number, as the scheduler gets it.
    pub(crate) fn number(&self, variable: &str) -> Option<u16> {
        self.app["env"][variable].as_str()?.parse().ok()
    }

    /// The task that runs the scheduler.
    pub(super) fn task_id(&self) -> String {
        format!(
            "{}.scheduler",
            self.id().trim_matches('/').replace('/', "_")
        )
    }

    pub(super) fn deployment_id(&self) -> String {
        format!("{}-{}", self.task_id(), self.version)
    }

    pub(super) fn remove(&mut self) {
        self.app["env"][UNINSTALL] = json!("true");
    }

    pub(super) fn is_removed(&self) -> bool {
        self.app["env"].get(UNINSTALL).is_some()
    }
}

/// All services, each with a task that runs its scheduler.
pub(super) struct Services {
    pub(super) layout: Arc<Layout>,
    pub(super) client: reqwest::Client,
    pub(super) strict: Option<StrictSettings>,
    kept: Mutex<Kept>,
    running: Mutex<BTreeMap<String, Supervised>>,
    /// By the ID of the app.
    instances: Mutex<BTreeMap<String, Instance>>,
    /// The ports that tasks of a strict gateway have had.
    used_ports: Mutex<Vec<u16>>,
}

/// The task that runs a scheduler, and how it hears of changes.
type Supervised = (watch::Sender<Service>, JoinHandle<()>);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Kept {
    /// What was kept in this directory. Nothing if nothing was installed yet.
    pub(crate) fn read(layout: &Layout) -> Result<Self> {
        let file = layout.gateway_file();
        if !file.exists() {
            return Ok(Kept::default());
        }
        let text = fs::read(&file).or_cannot("read", &file)?;
        serde_json::from_slice(&text)
            .with_context(|| format!("{} is damaged", file.display()))
    }
}

impl Services {
    /// Starts the schedulers of all services that were installed before.
    pub(super) fn open(
        layout: Arc<Layout>,
        client: reqwest::Client,
    ) -> Result<Arc<Self>> {
        let mut kept = Kept::read(&layout)?;
        if kept.repositories.is_empty() {
            kept.repositories.push(Repository {
                name: "etcd".to_owned(),
                uri: format!("{}/repo.json", layout.files_url()),
            });
        }
        let services = Arc::new(Services {
            strict: StrictSettings::read(&layout)?,
            layout,
            client,
            kept: Mutex::new(kept),
            running: Mutex::default(),
            instances: Mutex::default(),
            used_ports: Mutex::default(),
        });
        for service in services.all() {
            services.run(service);
        }
        Ok(services)
    }

    pub(super) fn all(&self) -> Vec<Service> {
        lock(&self.kept).services.values().cloned().collect()
    }

    pub(super) fn find(&self, id: &str) -> Option<Service> {
        lock(&self.kept).services.get(id).cloned()
    }

    pub(super) fn repositories(&self) -> Vec<Repository> {
        lock(&self.kept).repositories.clone()
    }

    pub(super) fn change_repositories(&self, change: impl FnOnce(&mut Vec<Repository>)) {
        let mut kept = lock(&self.kept);
        change(&mut kept.repositories);
        self.keep(&kept);
    }

    fn keep(&self, kept: &Kept) {
        let text = serde_json::to_string_pretty(kept).unwrap_or_default();
        let file = self.layout.gateway_file();
        if let Err(error) = self.layout.write_private(&file, &text) {
            eprintln!("{error:#}");
        }
    }

    /// Starts a new service, unless there is one with its id. `make up` also refuses a second one with its name.
    pub(super) fn add(self: &Arc<Self>, mut service: Service) -> bool {
        {
            let mut kept = lock(&self.kept);
            let mut present = kept.services.values();
            let conflicts = |other: &Service| {
                let has_same_name = other.name() == service.name();
                other.id() == service.id() || (has_same_name && self.strict.is_none())
            };
            if present.any(conflicts) {
                return false;
            }
            let taken: Vec<u16> = kept.services.values().map(|it| it.port).collect();
            service.port = free_port(self.layout.api_address().into(), &taken);
            kept.services
                .insert(service.id().to_owned(), service.clone());
            self.keep(&kept);
        }
        self.run(service);
        true
    }

    /// Deploys the app of a service again, if it has changed. `make up` does not take a removal
    /// back: then nothing changes, and the answer is `false`.
    pub(super) fn change(self: &Arc<Self>, mut service: Service) -> bool {
        let Some(before) = self.find(service.id()) else {
            return false;
        };
        if before.is_removed() && self.strict.is_none() {
            return false;
        }
        service.port = before.port;
        service.version = if before.app == service.app {
            before.version
        } else {
            new_version()
        };
        self.replace(service);
        true
    }

    /// Deploys the app as it is, under a new version.
    pub(super) fn restart(self: &Arc<Self>, service: &Service) {
        self.replace(Service {
            version: new_version(),
            ..service.clone()
        });
    }

    fn replace(self: &Arc<Self>, service: Service) {
        {
            let mut kept = lock(&self.kept);
            kept.services
                .insert(service.id().to_owned(), service.clone());
            self.keep(&kept);
        }
        self.run(service);
    }

    /// Removes the app, which stops its scheduler. Its files stay.
    pub(super) fn forget(&self, service: &Service) {
        let mut kept = lock(&self.kept);
        kept.services.remove(service.id());
        self.keep(&kept);
        lock(&self.running).remove(service.id());
        lock(&self.instances).remove(service.id());
    }

    /// Ends an uninstall. A strict gateway keeps the sandboxes, as Mesos does for a while.
    pub(super) fn delete(&self, service: &Service) {
        let directory = self.layout.service_directory(service.id());
        if self.strict.is_none()
            && let Err(error) = fs::remove_dir_all(&directory)
        {
            eprintln!("cannot delete {}: {error}", directory.display());
        }
        self.forget(service);
    }

    fn run(self: &Arc<Self>, service: Service) {
        let mut running = lock(&self.running);
        let begin_deployment = |service: &Service| {
            let mut instances = lock(&self.instances);
            instances
                .entry(service.id().to_owned())
                .or_default()
                .is_deploying = true;
        };
        if let Some((wanted, _)) = running.get(service.id()) {
            wanted.send_if_modified(|present| {
                let changes = present.version != service.version;
                if changes {
                    begin_deployment(&service);
                }
                *present = service;
                changes
            });
            return;
        }
        let id = service.id().to_owned();
        begin_deployment(&service);
        let (sender, wanted) = watch::channel(service);
        let task = tokio::spawn(process::supervise(Arc::clone(self), wanted));
        running.insert(id, (sender, task));
    }

    /// A strict gateway gives each task a new port, as Mesos does.
    pub(super) fn port_of_next_task(&self, service: &Service) -> u16 {
        if self.strict.is_none() {
            return service.port;
        }
        let mut used = lock(&self.used_ports);
        let port = free_port(self.layout.api_address().into(), &used);
        used.push(port);
        port
    }

    /// The URL of the scheduler with this port.
    pub(super) fn api_url(&self, port: u16) -> String {
        format!("http://{}:{port}", self.layout.api_address().ip())
    }

    pub(super) fn instance(&self, service: &Service) -> Instance {
        lock(&self.instances)
            .get(service.id())
            .cloned()
            .unwrap_or_default()
    }

    pub(super) fn update_instance(
        &self,
        service: &Service,
        update: impl FnOnce(&mut Instance),
    ) {
        if let Some(instance) = lock(&self.instances).get_mut(service.id()) {
            update(instance);
        }
    }

    /// Ends the app's deployment, unless the app has changed since `service` was started.
    pub(super) fn note_healthy(&self, service: &Service) {
        let running = lock(&self.running);
        let wanted = running.get(service.id());
        let is_current =
            wanted.is_some_and(|(wanted, _)| wanted.borrow().version == service.version);
        self.update_instance(service, |instance| {
            instance.is_deploying &= !is_current;
            if let Some(task) = &mut instance.task {
                task.state = TaskState::Healthy;
            }
        });
    }

    /// Stops all schedulers, and waits until they have ended.
    pub(super) async fn stop_all(&self) {
        let running = std::mem::take(&mut *lock(&self.running));
        let tasks = running.into_values().map(|(_, task)| task);
        for task in tasks.collect::<Vec<_>>() {
            // Fails only if the task has panicked, and then its scheduler dies with us.
            let _ = task.await;
        }
    }
}

/// The first port from the usual one on that no program uses.
fn free_port(usual: SocketAddr, taken: &[u16]) -> u16 {
    let mut ports = usual.port()..=u16::MAX;
    let is_free = |port: &u16| {
        !taken.contains(port) && TcpListener::bind((usual.ip(), *port)).is_ok()
    };
    ports.find(is_free).unwrap_or(usual.port())
}
