//! What a standby does while it waits for the lock: it rehearses a takeover, and reports the result.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_api::status::StandbyStatus;
use etcd_backup::Known;
use etcd_config::{Change, Options, Value, find_option};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tracing::{info, warn};

use super::doors::{self, Doors};
use super::{StartError, access, masters, plan_update, sources};
use crate::adapters::artifacts::Artifacts;
use crate::adapters::store::{Store, StoreError, ZooKeeperPlace};
use crate::controllers::certificates;
use crate::controllers::options::brought;
use crate::controllers::options::etcd_choice::Served;
use crate::controllers::options::options_in_use::{self, NotProposed, Started};
use crate::controllers::workers;
use crate::http::standby::{self, LockState};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A validation reads all binaries and lists the backups.
const VALIDATE_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const OWN_ADDRESSES: [&str; 3] = [
    "scheduler.listen",
    "scheduler.advertise_url",
    "scheduler.programs_listen",
];

/// Fails as a takeover would, for the files that do not depend on the stored options.
pub(super) fn validate_files(started: &Started) -> Result<(), StartError> {
    let options = &started.options;
    access(options, &started.marathon)?;
    doors::tls(options)?;
    masters::authorities(options)?;
    if let Some(file) = &options.scheduler.mesos_credential {
        masters::credential(file, &options.service.principal())?;
    }
    Ok(Store::check_directory(&options.scheduler.state_dir)?)
}

/// Serves and reports until it is dropped.
pub(super) async fn serve(
    started: &Started,
    place: ZooKeeperPlace,
) -> Result<Infallible, StartError> {
    let (doors, url) = match Doors::open(&started.options).await {
        Ok(doors) => {
            let url = doors.web_url.clone();
            (Some(doors), Ok(url))
        }
        // The active scheduler may be on the same host.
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
    let router =
        standby::router(access(&started.options, &started.marathon)?, lock_receiver);
    let reporter = Reporter {
        started: started.clone(),
        url,
        lock,
        manifests: Arc::default(),
        runtime: Handle::current(),
        logged: None,
    };
    tokio::task::spawn_blocking(move || reporter.run(&place));
    if let Some(doors) = doors {
        doors.serve_router(router).await;
    }
    std::future::pending().await
}

/// Its methods block.
struct Reporter {
    started: Started,
    /// Or why the standby does not listen.
    url: Result<String, String>,
    lock: watch::Sender<LockState>,
    manifests: Arc<Known>,
    runtime: Handle,
    logged: Option<Vec<String>>,
}

impl Reporter {
    fn run(mut self, place: &ZooKeeperPlace) {
        while self.pause() {
            if let Err(error) =
                Store::observe(place).and_then(|store| self.observe(&store))
            {
                self.lock
                    .send_replace(LockState::Unknown(error.to_string()));
                if self.logged.is_none() {
                    let mut problems = Vec::new();
                    self.validate_options(&self.started.options, None, &mut problems);
                    self.log(&problems);
                }
            }
        }
    }

    /// Returns whether the scheduler still stands by.
    fn pause(&self) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        !self.lock.is_closed()
    }

    /// Reports until the session fails or the scheduler takes over.
    fn observe(&mut self, store: &Store) -> Result<(), StoreError> {
        let mut due = Instant::now();
        let mut validated_target = None;
        while let Some(zookeeper) = store.zookeeper() {
            self.lock.send_replace(
                zookeeper
                    .active_scheduler()?
                    .map_or(LockState::Pending, LockState::HeldBy),
            );
            let target = store
                .load()
                .ok()
                .flatten()
                .map(|stored| stored.record.target);
            if Instant::now() >= due || target != validated_target {
                let mut report = StandbyStatus {
                    url: self.url.clone().ok(),
                    version: Some(env!("CARGO_PKG_VERSION").to_owned()),
                    problems: Vec::from_iter(self.url.clone().err()),
                    ..StandbyStatus::default()
                };
                if let Err(error) = self.validate(store, &mut report) {
                    report.problems.push(error.to_string());
                }
                self.log(&report.problems);
                due = Instant::now()
                    + if report.is_ready() {
                        VALIDATE_INTERVAL
                    } else {
                        RETRY_INTERVAL
                    };
                validated_target = target;
                zookeeper.report_standby(report)?;
            }
            if !self.pause() {
                break;
            }
        }
        Ok(())
    }

    fn validate(
        &self,
        store: &Store,
        report: &mut StandbyStatus,
    ) -> Result<(), StartError> {
        let options = options_in_use::effective(store, &self.started)?.0.options;
        if let Some(served) =
            self.validate_options(&options, store.authorities()?, &mut report.problems)
        {
            match options_in_use::preview(store, &self.started, &served)? {
                Ok(preview) => {
                    let changes = preview
                        .changes
                        .iter()
                        .filter(|change| !is_host_specific(change));
                    report.differences.extend(changes.map(Change::to_string));
                    report.differences.extend(plan_update::other_programs(
                        &preview.present,
                        &preview.wanted,
                    ));
                }
                Err(NotProposed::PresentUnknown) => {}
                Err(error) => report.problems.push(error.to_string()),
            }
        }
        validate_files(&self.started)
    }

    /// Returns the binaries, if they can be used.
    fn validate_options(
        &self,
        options: &Options,
        sealed_cas: Option<String>,
        problems: &mut Vec<String>,
    ) -> Option<Served> {
        self.runtime.block_on(async {
            if let Err(error) =
                certificates::validate_key(options, sealed_cas.as_deref()).await
            {
                problems.push(format!("it cannot use the CAs: {error}"));
            }
            if let Err(error) = workers::validate_store(options, &self.manifests).await {
                problems.push(format!("it cannot read the backups: {error}"));
            }
            problems.extend(
                brought::judge(options)
                    .await
                    .iter()
                    .map(ToString::to_string),
            );
            let binaries = sources(options)
                .map_err(StartError::from)
                .and_then(|(executor, etcd)| Ok(Artifacts::preview(&executor, &etcd)?));
            let binaries = binaries
                .map_err(|error| problems.push(error.to_string()))
                .ok()?;
            Some(Served::preview(options, binaries).await)
        })
    }

    fn log(&mut self, problems: &[String]) {
        if self.logged.replace(problems.to_vec()).as_deref() == Some(problems) {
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

/// Each host has its own addresses, and may keep the same files at other paths.
fn is_host_specific(change: &Change) -> bool {
    let is_path =
        find_option(change.option).is_some_and(|row| row.kind.type_name() == "path");
    let is_moved = is_path
        && change.option.starts_with("scheduler.")
        && change.from != Value::Unset
        && change.to != Value::Unset;
    is_moved || OWN_ADDRESSES.contains(&change.option)
}
