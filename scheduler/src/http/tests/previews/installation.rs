//! A simulated service whose option changes go through the scheduler's real code: through the API
//! on plain Mesos, and through the package's template and a scheduler restart on DC/OS.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use etcd_api::configurations::ChangePreview;
use etcd_config::load::{Sources, cleared, load};
use etcd_config::{DeployStrategy, merged};
use etcd_launch::write_executable;
use etcd_planner::Model;
use etcd_universe::{Package, release, render};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::adapters::marathon::Marathon;
use crate::adapters::mesos::agents::AgentList;
use crate::controllers::options::binaries;
use crate::controllers::options::etcd_releases::EtcdHistory;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::begin;
use crate::http::tests::{Answer, Orders, Service, WRITE, healthy};
use crate::simulation::world::{self, Faults, World};
use crate::state::published::Published;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Platform {
    Mesos,
    Dcos,
}

impl Platform {
    pub(super) const ALL: [Platform; 2] = [Platform::Mesos, Platform::Dcos];
}

pub(super) struct Installation {
    pub(super) platform: Platform,
    pub(super) simulation: Box<World>,
    service: Box<Service>,
    package: Package,
    /// The package options that DC/OS (Cosmos) stores for the service. Empty on plain Mesos.
    cosmos_options: Value,
    root: TempDir,
}

/// The etcd versions in the test package. The first one is the default.
const VERSIONS: [&str; 3] = ["3.5.32", "3.6.17", "3.7.5"];

/// Writes fake binaries into `root`, and builds a real DC/OS package from them.
fn build_package(root: &Path) -> Package {
    for version in VERSIONS {
        fs::create_dir(root.join(version)).unwrap();
        for name in ["etcd", "etcdctl", "etcdutl"] {
            write_executable(
                &root.join(version).join(name),
                format!("#!/bin/sh\necho etcd Version: {version}\n"),
            )
            .unwrap();
        }
    }
    let archives = VERSIONS.map(|version| format!("etcd-v{version}-linux-amd64.tar.gz"));
    let binaries = ["etcd-scheduler", "etcd-executor", "dcos-etcd"].map(str::to_owned);
    for name in binaries.iter().chain(&archives) {
        write_executable(&root.join(name), name).unwrap();
    }
    let parts = release::Parts {
        programs: root.to_owned(),
        etcd: archives.map(|archive| root.join(archive)).into(),
        etcd_version: VERSIONS.map(str::to_owned).into(),
        url: "http://127.0.0.1/package".to_owned(),
    };
    release::build(&parts, &root.join("package")).unwrap()
}

impl Installation {
    pub(super) async fn deploy(platform: Platform, options: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let cluster = world::Service {
            members: 3,
            agents: 6,
            strategy: DeployStrategy::Parallel,
            replace_after_ms: None,
            zoned: false,
        };
        let mut installation = Installation {
            platform,
            simulation: Box::new(World::new(1, cluster, Faults::NONE)),
            service: Box::new(healthy()),
            package: build_package(root.path()),
            cosmos_options: json!({}),
            root,
        };
        let mut document = installation.options_document(options);
        if platform == Platform::Mesos {
            let unprotected =
                json!({"etcd": {"tls_enabled": false, "client_cert_auth": false}});
            document = etcd_config::merged(unprotected, &document);
        }
        fs::write(installation.options_file(), document.to_string()).unwrap();
        if platform == Platform::Dcos {
            installation.cosmos_options = document;
        }
        let mut model = installation.load_initial_model().await;
        // Clears the framework ID, because the simulated master assigns one.
        *model.state.edit_framework_id() = None;
        installation.restart_with(model);
        installation.simulation.roll_out().unwrap();
        installation
    }

    fn options_file(&self) -> PathBuf {
        self.root.path().join("options.json")
    }

    fn environment(&self) -> BTreeMap<String, String> {
        let root = self.root.path();
        let variables = match self.platform {
            Platform::Mesos => json!({
                "ETCDFW_SCHEDULER__ETCD_DIR": root.join("3.5.32"),
                "ETCDFW_SCHEDULER__EXECUTOR": root.join("etcd-executor"),
            }),
            Platform::Dcos => {
                let mut app =
                    render::app(&self.package, &self.cosmos_options, None, "").unwrap();
                merged(
                    app["env"].take(),
                    &json!({"MARATHON_APP_ID": "/etcd", "ETCDFW_SCHEDULER__ZOOKEEPER": ""}),
                )
            }
        };
        serde_json::from_value(merged(
            variables,
            &json!({"ETCDFW_SCHEDULER__MASTERS": "127.0.0.1:5050"}),
        ))
        .unwrap()
    }

    /// Loads and validates the options as a starting scheduler does, and returns the initial model.
    async fn load_initial_model(&mut self) -> Model {
        let environment = self.environment();
        let marathon = Marathon::new(|name| environment.get(name).cloned());
        let loaded = load(&Sources {
            file: (self.platform == Platform::Mesos).then(|| self.options_file()),
            environment: environment.into_iter().collect(),
            ..Sources::default()
        })
        .unwrap();
        let state = &mut self.service.state;
        state.start_options = Arc::new(StartOptions::new(&loaded, marathon));
        let options = state.start_options.effective(&state.store).unwrap().options;
        let history = EtcdHistory::read(&state.store).unwrap();
        let served = binaries::preview_binaries(
            &options,
            &state.start_options.marathon.package_etcds,
            &history,
        )
        .await
        .unwrap();
        let model = begin(&state.store, &state.start_options, &served.into())
            .unwrap()
            .model;
        assert_eq!(model.observed.target_errors, [""; 0]);
        model
    }

    fn restart_with(&mut self, model: Model) {
        (self.simulation.stored, self.simulation.model) = (model.state.clone(), model);
        self.simulation.crash();
    }

    /// Returns the options document that the CLI would send for `line`, a space-separated list of
    /// `OPTION=VALUE`.
    fn options_document(&self, line: &str) -> Value {
        let mut document = if line.contains("--replace") {
            json!({})
        } else {
            self.cosmos_options.clone()
        };
        let line = line
            .replace("SUM", &"a".repeat(64))
            .replace("ROOT", self.root.path().to_str().unwrap());
        for (option, text) in line.split(' ').filter_map(|word| word.split_once('=')) {
            let (section, key) = option.split_once('.').unwrap();
            document[section][key] = match text {
                "" => cleared(option),
                _ if option == "etcd.version" => text.into(),
                _ => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
            };
        }
        document
    }

    pub(super) async fn put(&mut self, line: &str, dry_run: bool) -> Answer {
        let path = format!(
            "/v1/configurations/target?dry_run={dry_run}&replace={}",
            line.contains("--replace")
        );
        self.send_request("PUT", &path, self.options_document(line).to_string())
            .await
    }

    async fn send_request(&mut self, method: &str, path: &str, body: String) -> Answer {
        let (world, (sender, mut commands)) = (&mut self.simulation, Orders::channel());
        self.service.state.commands = sender;
        let published = Published::of(&world.model, Default::default(), world.now);
        let (agents, totals) = world.agents_with_totals();
        let list = AgentList { agents, totals };
        self.service.state.agent_list.set_latest(list);
        self.service.publisher.send_replace(Arc::new(published));
        let event_loop = async {
            while let Some(order) = commands.recv().await {
                let (event, _) = order
                    .command
                    .validate(&world.model, "alice".into())
                    .unwrap();
                world.model.apply(event, world.now);
                order.reply.send(Ok(Default::default())).unwrap();
            }
        };
        tokio::select! {
            answer = self.service.ask_with(method, path, Some(WRITE), body.into()) => answer,
            () = event_loop => unreachable!("the service has a sender"),
        }
    }

    pub(super) async fn preview(&mut self, line: &str) -> Result<ChangePreview, String> {
        let answer = self.put(line, true).await;
        serde_json::from_str(&answer.body).map_err(|_| answer.body)
    }

    fn save_state(&self) {
        let store = &self.service.state.store;
        store
            .save(
                &self.simulation.stored,
                store.load().unwrap().unwrap().version,
            )
            .unwrap();
    }

    pub(super) async fn restart_scheduler(&mut self) {
        self.save_state();
        let model = self.load_initial_model().await;
        self.restart_with(model);
    }

    /// Runs `update cancel`. On DC/OS, this replaces the options that Cosmos stores, as the CLI
    /// does, and restarts the scheduler.
    pub(super) async fn cancel(&mut self) {
        self.save_state();
        if self.platform == Platform::Mesos {
            let answer = self
                .send_request(
                    "PUT",
                    "/v1/configurations/target?previous=true",
                    String::new(),
                )
                .await;
            return assert_eq!(answer.status, 200, "{}", answer.body);
        }
        let published = Published::of(
            &self.simulation.model,
            Default::default(),
            self.simulation.now,
        );
        let Ok(options) = crate::api::configurations::cancel::previous_options(
            &self.service.state,
            &published,
        )
        .await
        else {
            panic!("the cancel is refused");
        };
        self.cosmos_options = etcd_config::to_package_format(&options);
        self.restart_scheduler().await;
    }

    pub(super) async fn apply(&mut self, line: &str) {
        self.save_state();
        if self.platform == Platform::Mesos {
            let answer = self.put(line, false).await;
            assert_eq!(answer.status, 200, "{line}: {}", answer.body);
        } else {
            self.cosmos_options = self.options_document(line);
            let model = self.load_initial_model().await;
            self.restart_with(model);
        }
    }
}
