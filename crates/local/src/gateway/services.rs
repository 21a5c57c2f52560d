//! The installed services: what is kept of them, and what Marathon would tell of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use etcd_universe::Package;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Gateway, process};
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
    kept: Mutex<Kept>,
    running: Mutex<BTreeMap<String, Supervised>>,
    /// Why a scheduler exited, until it is started again.
    failures: Mutex<BTreeMap<String, String>>,
    /// The apps whose scheduler has not passed its health check since they changed.
    deploying: Mutex<BTreeSet<String>>,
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
            layout,
            client,
            kept: Mutex::new(kept),
            running: Mutex::default(),
            failures: Mutex::default(),
            deploying: Mutex::default(),
        });
        for service in services.all() {
            services.run(service);
        }
        Ok(services)
    }

    pub(super) fn all(&self) -> Vec<Service> {
        lock(&self.kept).services.values().cloned().collect()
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

    /// Starts a new service, unless there is one with its id or name.
    pub(super) fn add(self: &Arc<Self>, mut service: Service) -> bool {
        {
            let mut kept = lock(&self.kept);
            let mut present = kept.services.values();
            if present.any(|it| it.id() == service.id() || it.name() == service.name()) {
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

    /// Starts the scheduler of a service again, if its app has changed. A removal is not taken
    /// back: then nothing changes, and the answer is `false`.
    pub(super) fn change(self: &Arc<Self>, mut service: Service) -> bool {
        {
            let mut kept = lock(&self.kept);
            let Some(before) = kept.services.get_mut(service.id()) else {
                return false;
            };
            if before.is_removed() {
                return false;
            }
            service.port = before.port;
            *before = service.clone();
            self.keep(&kept);
        }
        self.run(service);
        true
    }

    /// Forgets a service and deletes its files.
    pub(super) fn forget(&self, service: &Service) {
        let directory = self.layout.service_directory(service.name());
        if let Err(error) = fs::remove_dir_all(&directory) {
            eprintln!("cannot delete {}: {error}", directory.display());
        }
        let mut kept = lock(&self.kept);
        kept.services.remove(service.id());
        self.keep(&kept);
        lock(&self.running).remove(service.id());
    }

    fn run(self: &Arc<Self>, service: Service) {
        let mut running = lock(&self.running);
        if let Some((wanted, _)) = running.get(service.id()) {
            wanted.send_if_modified(|present| {
                let changes = present.app != service.app;
                if changes {
                    self.note_failure(&service, None);
                    lock(&self.deploying).insert(service.id().to_owned());
                }
                *present = service;
                changes
            });
            return;
        }
        let id = service.id().to_owned();
        lock(&self.deploying).insert(id.clone());
        let (sender, wanted) = watch::channel(service);
        let task = tokio::spawn(process::supervise(Arc::clone(self), wanted));
        running.insert(id, (sender, task));
    }

    /// Notes why a scheduler ended. `None` when it starts again.
    pub(super) fn note_failure(&self, service: &Service, why: Option<String>) {
        let mut failures = lock(&self.failures);
        match why {
            Some(why) => failures.insert(service.id().to_owned(), why),
            None => failures.remove(service.id()),
        };
    }

    /// Ends the app's deployment, unless the app has changed since `service` was started.
    pub(super) fn note_healthy(&self, service: &Service) {
        let running = lock(&self.running);
        let wanted = running.get(service.id());
        if wanted.is_some_and(|(wanted, _)| wanted.borrow().app == service.app) {
            lock(&self.deploying).remove(service.id());
        }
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

    fn marathon_app(&self, service: &Service) -> Value {
        let mut app = service.app.clone();
        app["tasks"] = json!([{
            "id": service.task_id(), "appId": service.id(), "state": "TASK_RUNNING",
            "host": self.layout.api_address().ip(), "ports": [service.port],
        }]);
        app["deployments"] = if lock(&self.deploying).contains(service.id()) {
            json!([{"id": service.task_id()}])
        } else {
            json!([])
        };
        if let Some(why) = lock(&self.failures).get(service.id()) {
            app["lastTaskFailure"] = json!({"appId": service.id(), "message": why});
        }
        app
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

/// What Marathon would tell of its apps.
pub(super) async fn marathon(
    State(gateway): State<Gateway>,
    Path(what): Path<String>,
) -> Response {
    let services = gateway.services.all();
    let mut apps = services.iter().map(|it| gateway.services.marathon_app(it));
    let answer = match what.trim_end_matches('/').split_once('/') {
        None if what == "apps" => json!({"apps": apps.collect::<Vec<Value>>()}),
        None if what == "deployments" => json!([]),
        None if what == "info" => json!({"name": "marathon"}),
        Some(("apps", id)) => {
            let id = app_id(id);
            match apps.find(|app| app["id"] == *id) {
                Some(app) => json!({"app": app}),
                None => return StatusCode::NOT_FOUND.into_response(),
            }
        }
        _ => return StatusCode::NOT_FOUND.into_response(),
    };
    axum::Json(answer).into_response()
}
