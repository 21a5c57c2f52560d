//! The work of a standby scheduler while it waits for the lock: it checks whether a takeover would
//! succeed, and reports the result.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_api::status::StandbyStatus;
use etcd_backup::ManifestCache;
use etcd_config::{Change, Options};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};

use super::credentials::{self, Credentials};
use super::listeners::Listeners;
use super::mesos_login::{LOGIN_REJECTED_MESSAGE, MesosLogin, Registration};
use super::{StartError, masters, plan_update};
use crate::adapters::credential_file::FilesVersion;
use crate::adapters::secrets::SecretReader;
use crate::adapters::start_files;
use crate::adapters::store::{
    Readiness, StandbyReport, StateAccess, Store, StoreError, ZOOKEEPER_REFUSES,
    ZooKeeperPlace,
};
use crate::controllers::certificates;
use crate::controllers::options::etcd_releases::EtcdHistory;
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::{self, PreviewError};
use crate::controllers::options::{binaries, inspection};
use crate::controllers::secrets::ActiveSecrets;

use crate::http::standby::{self, LockState};
use crate::options_gate::Binaries;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a ready standby repeats its validation. This is infrequent, because a validation reads
/// all binaries and lists the backups.
const VALIDATE_INTERVAL: Duration = Duration::from_secs(60);
const LOGIN_INTERVAL: Duration = Duration::from_secs(10);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Checks the Mesos CA file and the state directory, which do not depend on the stored options.
/// Fails with the error that a takeover would fail with.
pub(super) fn validate_files(options: &Options) -> Result<(), StartError> {
    masters::authorities(options)?;
    Ok(Store::check_directory(&options.scheduler.state_dir)?)
}

/// Serves the standby's API and reports its readiness, until the future is dropped.
pub(super) async fn serve(
    start_options: &StartOptions,
    credentials: &Credentials,
    zookeeper_location: ZooKeeperPlace,
    login: Option<MesosLogin>,
    readiness: watch::Sender<Readiness>,
) -> Result<!, StartError> {
    let (listeners, url) =
        match Listeners::open(&start_options.options, credentials.tls.clone()).await {
            Ok(listeners) => {
                let url = listeners.web_url.clone();
                (Some(listeners), Ok(url))
            }
            // A port that is in use is not fatal, because the active scheduler may run on the same
            // host.
            Err(StartError::Listen { address, source })
                if source.kind() == ErrorKind::AddrInUse =>
            {
                (
                    None,
                    Err(format!("its address {address} was in use when it started")),
                )
            }
            Err(error) => return Err(error),
        };
    let (lock, lock_receiver) = watch::channel(LockState::Pending);
    let router = standby::router(Arc::clone(&credentials.access), lock_receiver);
    let reporter = ReadinessReporter {
        start_options: start_options.clone(),
        credentials: credentials.clone(),
        zookeeper_location,
        login,
        url,
        lock,
        readiness,
        manifests: Arc::default(),
        runtime: Handle::current(),
        logged_problems: None,
    };
    tokio::task::spawn_blocking(move || reporter.run());
    if let Some(listeners) = listeners {
        listeners.serve_router(router).await;
    }
    std::future::pending().await
}

/// Validates the standby's setup periodically, and publishes the result in ZooKeeper. Its methods
/// block, so it runs on a thread of its own.
struct ReadinessReporter {
    start_options: StartOptions,
    credentials: Credentials,
    zookeeper_location: ZooKeeperPlace,
    login: Option<MesosLogin>,
    readiness: watch::Sender<Readiness>,
    /// The URL of this standby, or the reason why it does not listen.
    url: Result<String, String>,
    lock: watch::Sender<LockState>,
    manifests: Arc<ManifestCache>,
    runtime: Handle,
    logged_problems: Option<Vec<String>>,
}

impl ReadinessReporter {
    fn run(mut self) {
        while self.wait_for_next_poll() {
            if let Err(error) = Store::observe(&self.zookeeper_location)
                .and_then(|store| self.validate_and_report(&store))
            {
                self.lock
                    .send_replace(LockState::Unknown(error.to_string()));
                if self.logged_problems.is_none() {
                    let mut report = StandbyReport::default();
                    self.validate_options(
                        &self.start_options.options,
                        &[],
                        &EtcdHistory::default(),
                        &mut report,
                    );
                    self.log_changed_problems(&report.status.problems);
                }
            }
        }
    }

    /// Sleeps for one poll interval, and returns whether this scheduler is still a standby.
    fn wait_for_next_poll(&self) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        !self.lock.is_closed()
    }

    /// Keeps validating and reporting until the ZooKeeper session fails or this scheduler takes
    /// over.
    fn validate_and_report(&mut self, store: &Store) -> Result<(), StoreError> {
        let mut next_validation_at = Instant::now();
        let (mut validated_inputs, mut files) =
            (None, credentials::paths(&self.start_options.options));
        let (mut next_login_at, mut is_login_rejected) = (
            next_validation_at,
            *self.readiness.borrow() == Readiness::Rejected,
        );
        while let Some(zookeeper) = store.zookeeper() {
            if let Some(login) = &self.login
                && Instant::now() >= next_login_at
            {
                if let Ok(is_accepted) =
                    self.runtime.block_on(login.is_accepted(LOGIN_TIMEOUT))
                {
                    is_login_rejected = !is_accepted;
                }
                next_login_at = Instant::now() + LOGIN_INTERVAL;
            }
            let state = match zookeeper.active_scheduler() {
                Ok(None) if is_login_rejected => {
                    LockState::Declined(LOGIN_REJECTED_MESSAGE)
                }
                Ok(active) => active.map_or(LockState::Pending, LockState::HeldBy),
                Err(_) if zookeeper.state_access()? == StateAccess::Refused => {
                    LockState::CredentialsRejected
                }
                Err(error) => return Err(error),
            };
            let is_zookeeper_refused = matches!(state, LockState::CredentialsRejected);
            let active = match &state {
                LockState::HeldBy(active) => Some(active.as_str()),
                _ => None,
            };
            let secrets = ActiveSecrets::read(store, active);
            self.lock.send_replace(state);
            let target = store
                .load()
                .ok()
                .flatten()
                .map(|stored| stored.state.target().clone());
            let inputs = Some((
                target,
                FilesVersion::of(&files),
                start_files::changed(),
                is_login_rejected,
                secrets.clone(),
            ));
            if !is_zookeeper_refused
                && (Instant::now() >= next_validation_at || inputs != validated_inputs)
            {
                let mut report = self.local_report();
                let problems = &mut report.status.problems;
                problems
                    .extend(is_login_rejected.then(|| LOGIN_REJECTED_MESSAGE.to_owned()));
                if zookeeper.state_access()? == StateAccess::Refused {
                    problems
                        .push(format!("after a restart it would be {ZOOKEEPER_REFUSES}"));
                }
                match self.validate(store, &secrets, &mut report) {
                    Ok(options) => files = credentials::paths(&options),
                    Err(error) => report.status.problems.push(error.to_string()),
                }
                self.log_changed_problems(&report.status.problems);
                let (readiness, interval) = if report.status.is_ready() {
                    (Readiness::Ready, VALIDATE_INTERVAL)
                } else if is_login_rejected {
                    (Readiness::Rejected, RETRY_INTERVAL)
                } else {
                    (Readiness::NotReady, RETRY_INTERVAL)
                };
                self.readiness.send_modify(|state| {
                    if *state != Readiness::Stopping {
                        *state = readiness;
                    }
                });
                (next_validation_at, validated_inputs) =
                    (Instant::now() + interval, inputs);
                zookeeper.report_standby(report)?;
            }
            if !self.wait_for_next_poll() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the part of the standby's report that is known without contacting any server.
    fn local_report(&self) -> StandbyReport {
        let problems = self
            .url
            .clone()
            .err()
            .into_iter()
            .chain(self.credentials.failures())
            .chain(self.zookeeper_location.credentials_failure());
        StandbyReport {
            status: StandbyStatus {
                url: self.url.clone().ok(),
                version: Some(env!("CARGO_PKG_VERSION").to_owned()),
                problems: problems.collect(),
                ..StandbyStatus::default()
            },
            secrets: self.zookeeper_location.fingerprints(),
            changed_files: start_files::changed(),
            ..StandbyReport::default()
        }
    }

    /// Checks everything that a takeover needs, and adds the problems to `report`. Returns the
    /// options that a takeover would start with.
    fn validate(
        &self,
        store: &Store,
        secrets: &ActiveSecrets,
        report: &mut StandbyReport,
    ) -> Result<Options, StartError> {
        let options = self.start_options.effective(store)?.options;
        if let Some((login, registration)) =
            self.login.as_ref().zip(Registration::read(store))
        {
            report.status.problems.extend(
                self.runtime
                    .block_on(login.validate_cluster(
                        &options,
                        &registration,
                        LOGIN_TIMEOUT,
                    ))
                    .err(),
            );
        }
        let executors = store.outdated_executors_message(&options.scheduler.state_dir);
        report
            .status
            .problems
            .extend(self.runtime.block_on(executors)?);
        let comparison = secrets.compare(&options);
        report.status.problems.extend(comparison.problems);
        report.other_secrets = comparison.differences;
        if let Some(served_binaries) = self.validate_options(
            &options,
            &store.encrypted_cas()?,
            &EtcdHistory::read(store)?,
            report,
        ) {
            let report = &mut report.status;
            match startup::preview(store, &self.start_options, &served_binaries.into())? {
                Ok(preview) => {
                    let changes = preview
                        .changes
                        .iter()
                        .filter(|change| !change.is_host_specific());
                    report.differences.extend(changes.map(Change::to_string));
                    report.differences.extend(plan_update::other_programs(
                        &preview.current_binaries,
                        &preview.new_binaries,
                    ));
                }
                Err(PreviewError::NoStoredOptions) => {}
                Err(error) => report.problems.push(error.to_string()),
            }
        }
        validate_files(&self.start_options.options).map(|()| options)
    }

    /// Checks the CA key, the backup store, the certificates and the binaries, and adds the
    /// problems to `report`. Returns the binaries if they are usable.
    fn validate_options(
        &self,
        options: &Options,
        sealed_cas: &[String],
        history: &EtcdHistory,
        report: &mut StandbyReport,
    ) -> Option<Binaries> {
        let problems = &mut report.status.problems;
        // A DC/OS service account logs in only once the scheduler is active.
        let secrets = &SecretReader::without_account();
        self.runtime.block_on(async {
            match certificates::validate_key(options, secrets, sealed_cas).await {
                Ok(keys) => report.secrets.extend(keys),
                Err(error) => problems.push(format!("it cannot use the CAs: {error}")),
            }
            if let Err(error) =
                etcd_backup_service::validate_store(options, secrets, &self.manifests)
                    .await
            {
                report.is_store_failing = matches!(
                    error,
                    etcd_backup::StoreError::Store(_)
                        | etcd_backup::StoreError::Silent(..)
                );
                problems.push(format!("it cannot read the backups: {error}"));
            }
            problems.extend(
                inspection::unusable_certificates(options, secrets)
                    .await
                    .iter()
                    .map(ToString::to_string),
            );
            match binaries::preview_binaries(options, &[], history).await {
                Ok(binaries) => Some(binaries),
                Err(error) => {
                    problems.push(error.to_string());
                    None
                }
            }
        })
    }

    fn log_changed_problems(&mut self, problems: &[String]) {
        if self.logged_problems.replace(problems.to_vec()).as_deref() == Some(problems) {
            return;
        }
        for problem in problems {
            warn!("this standby is not ready: {problem}");
        }
        if problems.is_empty() {
            info!("this standby has validated its setup");
        }
    }
}
