//! Triggers that provoke a condition by changing the options, files or controllers of a scheduler
//! whose cluster is healthy.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use std::time::Duration;

use axum::Router;
use etcd_api::keys::{PartialRestore, PartialState};
use etcd_conditions::{Code, Condition};
use etcd_config::Options;
use etcd_launch::SlotName;
use etcd_planner::Timestamp;
use etcd_planner::model::state::Authority;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};

use super::scenario::{PODS, Scenario};
use crate::adapters::mesos::framework;
use crate::adapters::retired_secrets::RevokedSecrets;
use crate::adapters::store::StandbyReport;
use crate::api::ApiState;
use crate::api::access::Access;
use crate::api::admin_router::AdminRouter;
use crate::api::component_facts::tests::with_options_file;
use crate::controllers::certificates::Certificates;
use crate::controllers::certificates::api_tls::Tls;
use crate::controllers::state_file::StateFileWatcher;
use crate::cycle::effects::{EtcdAccess, FileSource, JOBS_AT_MOST};
use crate::cycle::event_loop::{EventLoop, Wiring};
use crate::http::tests::Service;
use crate::options_gate::target::target;
use crate::samples;
use crate::start::supervisor::Supervisor;
use crate::state::published::Published;
use crate::state::{clock, facts};
use crate::telemetry::events::Journal;

type Trigger = fn(&mut Scheduler);

pub(super) const TRIGGERS: &[(Code, Trigger)] = &[
    // Conditions about options.
    (Code::OneMember, |scheduler| {
        scheduler.apply_options_file(r#"{"node": {"count": 1}}"#)
    }),
    (Code::NoBackupSchedule, |scheduler| {
        let mut options = samples::options().backup;
        options.schedule.clear();
        let backups = &scheduler.state.backups;
        scheduler
            .runtime
            .block_on(backups.reconfigure(&options, &Default::default()));
    }),
    (Code::DebugRequests, |scheduler| {
        scheduler
            .apply_options_file(r#"{"etcd": {"extra_flags": ["--log-level", "debug"]}}"#);
    }),
    (Code::UnsafeFlag, |scheduler| {
        scheduler.apply_options_file(r#"{"etcd": {"extra_flags": ["--max-wals=0"]}}"#);
    }),
    (Code::NoStandby, |scheduler| {
        scheduler.apply_options_file(r#"{"scheduler": {"standby": true}}"#)
    }),
    (Code::PlaintextAccepted, |scheduler| {
        scheduler.apply_options_file(r#"{"etcd": {"tls_enabled": true}}"#)
    }),
    (Code::NoStateCopy, |scheduler| {
        scheduler.apply_options_file(r#"{"etcd": {"tls_enabled": true}}"#)
    }),
    (Code::SelfSigned, |scheduler| {
        scheduler.apply_options_file(
            r#"{"etcd": {"tls_enabled": true, "use_auto_tls": true}}"#,
        );
    }),
    (Code::TaskCrashed, |scheduler| {
        let supervisor = Supervisor::default();
        let mut faults = supervisor.faults().subscribe();
        scheduler.state.crashed_tasks = faults.clone();
        scheduler.runtime.block_on(async {
            supervisor.spawn("faulty", &(), |()| async { panic!("a bug") });
            faults.changed().await.unwrap();
        });
    }),
    (Code::StateDeleted, |scheduler| {
        let state = &scheduler.state;
        state.store.delete().unwrap();
        StateFileWatcher::new(
            state.published.clone(),
            state.findings.clone(),
            Arc::clone(&state.store),
            &state.options,
        )
        .check();
    }),
    // Conditions about the event loop itself.
    (Code::SchedulerStalled, |scheduler| {
        let mut published = Scenario::healthy().plan();
        published.taken -= Duration::from_secs(31);
        scheduler.publish(published);
    }),
    (Code::AgentsNotListed, |scheduler| {
        // On a slow disk, the event loop first reports the pending write of the state, so wait
        // until that report is gone.
        scheduler.run_event_loop(|published| published.store_failure().is_none());
    }),
    (Code::NoStore, |scheduler| {
        // Occupy the only blocking thread, so that the write of the state hangs as it would on a
        // slow disk.
        let (_release, released) = std::sync::mpsc::channel::<()>();
        scheduler.runtime.spawn_blocking(move || released.recv());
        scheduler.run_event_loop(|_| true);
    }),
    // Conditions about access to the API.
    (Code::OpenApi, |scheduler| {
        scheduler.state.access = Arc::new(Access::Open)
    }),
    (Code::TokensUnchecked, |scheduler| {
        let port = scheduler
            .start_mock_server(Router::new().fallback(async || "no login needed"));
        let url = format!("http://127.0.0.1:{port}");
        let access = Access::Dcos(AdminRouter::new(&url, "etcd", None, false).unwrap());
        scheduler.runtime.block_on(access.announce());
        scheduler.state.access = Arc::new(access);
    }),
    (Code::CredentialsUnusable, |scheduler| {
        let file = scheduler.write_file("tokens", "write:0123456789abcdef");
        scheduler.state.access =
            Arc::new(Access::from_file(&file, RevokedSecrets::default()).unwrap());
        scheduler.write_file("tokens", "write:short");
    }),
    // Conditions about certificates.
    (Code::ApiCertificateExpires, |scheduler| {
        scheduler.enable_api_tls(2, None)
    }),
    (Code::CaExpires, |scheduler| {
        let [certificate, key] =
            scheduler.write_certificate(2, IsCa::Ca(BasicConstraints::Unconstrained));
        scheduler.open_cas(|options| {
            options.etcd.tls_ca_certificate = Some(certificate.display().to_string());
            options.etcd.tls_ca_key = Some(key.display().to_string());
        });
    }),
    (Code::SharedClientCa, |scheduler| {
        scheduler.open_cas(|_| {});
        let ca = scheduler
            .state
            .certificates
            .for_clients(&Authority::default());
        let file = scheduler.write_file("clients.crt", &ca.unwrap());
        scheduler.enable_api_tls(365, Some(&file));
    }),
    (Code::RotationWaits, |scheduler| {
        let [old, new] = ["a", "b"].map(|letter| letter.repeat(32));
        let file = scheduler.write_file("key", &old);
        scheduler.open_cas(|options| options.scheduler.ca_key_file = Some(file));
        scheduler.write_file("key", &format!("{old}\n{new}\n"));
        scheduler
            .state
            .certificates
            .sync_with_key_file(&[StandbyReport::default()]);
    }),
    (Code::MemberNamesUser, |scheduler| {
        // The mock etcd answers with a gRPC message that has only an empty header, which means that
        // it has no user but root.
        let headers = [("content-type", "application/grpc"), ("grpc-status", "0")];
        let port = scheduler.start_mock_server(
            Router::new().fallback(async move || (headers, [0_u8, 0, 0, 0, 2, 0x0a, 0])),
        );
        let mut published = Published::clone(&scheduler.state.published());
        *published.state.edit_authentication() = true;
        for slot in published.state.edit_slots().values_mut() {
            let placement = slot.edit_placement();
            placement.address = Ipv4Addr::LOCALHOST.to_string();
            placement.needs.client_port = port;
        }
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "root");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let certificates = &scheduler.state.certificates;
        certificates.record_server_common_name(SlotName::of(0), certificate.der());
        scheduler
            .runtime
            .block_on(certificates.check_server_names(&Default::default(), &published));
    }),
    // Conditions about backups and keys.
    (Code::MigrationIncomplete, |scheduler| {
        let backups = &scheduler.state.backups;
        scheduler
            .runtime
            .block_on(backups.set_migration_incomplete(true));
    }),
    (Code::DatabaseFillsUp, |scheduler| {
        let mut scenario = Scenario::healthy();
        let quota = scenario.model.target.tuning.quota_backend_bytes;
        scenario.repeat_probe_answers(&PODS, |answer| {
            answer.db_size_bytes = quota / 10 * 9;
            answer.db_size_in_use_bytes = answer.db_size_bytes;
        });
        scheduler.publish(scenario.plan());
    }),
    (Code::ComparisonFailed, |scheduler| {
        let mut published = Scenario::healthy().plan();
        // Without probe results, no member can be the source of a snapshot.
        published.probes.clear();
        scheduler.publish(published);
        let round = scheduler
            .state
            .backups
            .compare_members(vec![SlotName::of(0)]);
        scheduler.runtime.block_on(round).unwrap_err();
    }),
    (Code::PartialRestore, |scheduler| {
        let ApiState { backups, store, .. } = &scheduler.state;
        let failed = PartialRestore {
            state: PartialState::Failed,
            ..PartialRestore::default()
        };
        store.put_partial_restore(failed).unwrap();
        backups.resume_prefix_restore(Ok(store.partial_restore().unwrap()));
    }),
];

pub(super) fn conditions_after(trigger: Trigger) -> Vec<Condition> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // `service` has to stay alive, since it owns the directory of the state store.
    let service = Service::showing(Scenario::healthy().plan());
    let mut scheduler = Scheduler {
        state: service.state.clone(),
        runtime: Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(1)
            .build()
            .unwrap(),
        directory: tempfile::tempdir().unwrap(),
    };
    trigger(&mut scheduler);
    scheduler
        .state
        .status_of(&scheduler.state.published())
        .conditions
}

/// The test fixture that the triggers change: the API's state, a runtime and a temporary directory.
pub(super) struct Scheduler {
    state: ApiState,
    runtime: Runtime,
    directory: TempDir,
}

impl Scheduler {
    /// Makes `published` the cluster state that the API sees, and starts a new backup service with
    /// it.
    fn publish(&mut self, published: Published) {
        self.state.backups =
            samples::backups(self.directory.path(), &self.state.store, published.clone());
        self.state.published = watch::channel(Arc::new(published)).1;
    }

    fn apply_options_file(&mut self, file: &str) {
        let options = with_options_file(&samples::options(), file);
        let mut scenario = Scenario::healthy();
        scenario.change_target(|old| *old = target(&options, old.program.clone()));
        self.publish(scenario.plan());
        self.state.options = Arc::new(options);
    }

    fn write_file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// Writes a self-signed certificate and its key, and returns the paths of both files.
    fn write_certificate(&self, days_left: i64, is_ca: IsCa) -> [PathBuf; 2] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = is_ca;
        params.not_after =
            time::OffsetDateTime::now_utc() + time::Duration::days(days_left);
        [
            self.write_file("tls.crt", &params.self_signed(&key).unwrap().pem()),
            self.write_file("tls.key", &key.serialize_pem()),
        ]
    }

    fn enable_api_tls(&mut self, days_left: i64, client_ca: Option<&Path>) {
        let [certificate, key] = self.write_certificate(days_left, IsCa::NoCa);
        self.state.tls = Some(Arc::new(Tls::new(&certificate, &key, client_ca).unwrap()));
    }

    fn open_cas(&mut self, change: impl FnOnce(&mut Options)) {
        let mut options = samples::options_in(self.directory.path());
        change(&mut options);
        let certificates = Certificates::with_secrets(
            Arc::clone(&self.state.store),
            &options,
            None,
            Default::default(),
        );
        certificates.open(&Authority::default()).unwrap();
        self.state.certificates = Arc::new(certificates);
    }

    /// Starts a mock server, and returns its port on the loopback interface.
    fn start_mock_server(&self, router: Router) -> u16 {
        let bound = self
            .runtime
            .block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listener = bound.unwrap();
        let port = listener.local_addr().unwrap().port();
        self.runtime
            .spawn(async move { axum::serve(listener, router).await });
        port
    }

    /// Runs the event loop for a new service whose Mesos master has been silent for a minute, until
    /// the loop publishes a state for which `is_done` is true.
    fn run_event_loop(&mut self, is_done: fn(&Published) -> bool) {
        let mut scenario = Scenario::healthy();
        scenario.clear_state();
        scenario.model.clock = Timestamp(clock::now().0 - 60_000);
        scenario.subscribe();

        let state = &mut self.state;
        let published = watch::Sender::new(state.published());
        state.published = published.subscribe();
        let (fact_sender, facts) = facts::channel();
        let (mesos_jobs, _jobs) = mpsc::channel(JOBS_AT_MOST);
        let wiring = Wiring {
            facts,
            fact_sender,
            unsubscribe: Default::default(),
            fetch_errors: watch::channel(Default::default()).1,
            etcd: EtcdAccess {
                published: state.published.clone(),
                backups: Arc::clone(&state.backups),
                members: state.etcd_client.clone(),
                readers: state.database_readers.clone(),
                secrets: state.secrets.clone(),
            },
            executor_tls: None,
            commands: mpsc::channel(1).1,
            mesos_jobs,
            published,
            journal: Journal::new(Arc::clone(&state.events)),
            offer_history: Arc::clone(&state.offer_history),
            files: FileSource {
                artifacts: Arc::clone(&state.artifacts),
                base_url: String::new(),
            },
            backups: Arc::clone(&state.backups),
            verification: Arc::clone(&state.verification),
            restore_sources: Arc::clone(&state.restore_sources),
            frame: samples::frame(),
            claims: framework::claims(&state.options.service),
            metrics: Arc::clone(&state.metrics),
            certificates: Arc::clone(&state.certificates),
            leaves_nothing: false,
        };
        let event_loop =
            EventLoop::new(scenario.model, Arc::clone(&state.store), 0, wiring);
        let (_stop, stopped) = watch::channel(false);
        let done = async {
            loop {
                state.published.changed().await.unwrap();
                if is_done(&state.published()) {
                    break;
                }
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                ended = Box::pin(event_loop.run(stopped)) => panic!("the event loop has ended: {ended:?}"),
                () = tokio::time::sleep(Duration::from_secs(60)) => panic!("nothing was published"),
                () = done => {}
            }
        });
    }
}
