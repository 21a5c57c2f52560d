//! Spawns all tasks that the supervisor restarts after a failure. The essential tasks, whose
//! failure ends the process, are in `mod.rs`.

use std::sync::Arc;

use super::supervisor::Supervisor;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::{hashing, probing, users};
use crate::adapters::store::LockHolder;
use crate::adapters::store::Store;
use crate::api::fault_events;
use crate::api::state_copies::StateControllers;
use crate::controllers::backups::newest::BackupPositionReporter;
use crate::controllers::backups::options::{self, BackupOptionsWatcher};
use crate::controllers::backups::proofs::ProofReporter;
use crate::controllers::backups::reports::BackupReporter;
use crate::controllers::backups::{comparison, revisions};
use crate::controllers::certificates::{self, Certificates};
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::StateCopies;
use crate::controllers::state_file::StateFileWatcher;
use crate::http::ApiState;
use crate::telemetry::persisted_history::HistoryWriter;
use crate::telemetry::statsd;
use etcd_backup_service::BackgroundTask;
use etcd_planner::status::facts::PROBER_TASK;

/// Spawns the tasks that a state store in ZooKeeper needs besides its lock.
pub(super) fn register_store(supervisor: &Supervisor, store: &Store) {
    if let Some(holder) = store.lock_holder() {
        supervisor.spawn("standby-list", &holder, LockHolder::watch_standbys);
        supervisor.spawn("zookeeper-acls", &holder, LockHolder::follow_credentials);
    }
}

/// Spawns the tasks of the backup service, and those that connect it to the planner, the events and
/// the metrics.
pub(super) fn register_backups(supervisor: &Supervisor, api: &ApiState) {
    let (backups, published, facts) = (&api.backups, &api.published, &api.fact_sender);
    for (name, task) in BackgroundTask::ALL {
        supervisor.spawn(name, backups, move |backups| backups.run(task));
    }
    let options_watcher = BackupOptionsWatcher {
        backups: Arc::clone(backups),
        published: published.clone(),
        store: Arc::clone(&api.store),
        applied_target: published.borrow().target_id.clone().into(),
    };
    supervisor.spawn(
        "backup-options",
        &Arc::new(options_watcher),
        BackupOptionsWatcher::run,
    );
    supervisor.spawn("backup-credentials", backups, options::watch_credentials);
    let reporter = BackupReporter {
        backups: Arc::clone(backups),
        breaker: api.etcd_client.breaker.clone(),
        events: Arc::clone(&api.events),
        metrics: Arc::clone(&api.metrics),
        announced_codes: Default::default(),
    };
    supervisor.spawn("backup-monitor", &Arc::new(reporter), BackupReporter::run);
    let proofs = ProofReporter {
        backups: Arc::clone(backups),
        published: published.clone(),
        facts: facts.clone(),
    };
    supervisor.spawn("backup-proofs", &proofs, ProofReporter::run);
    let task_inputs = (Arc::clone(backups), published.clone(), facts.clone());
    supervisor.spawn(
        "newest-backup",
        &task_inputs,
        |(backups, published, facts)| async move {
            BackupPositionReporter::new(backups, published, facts)
                .watch_newest()
                .await
        },
    );
}

/// Spawns the tasks that maintain what a later scheduler needs: the CA key, revoked secrets, copies
/// of the state, and events.
pub(super) fn register_state(
    supervisor: &Supervisor,
    api: &ApiState,
    state_controllers: &StateControllers,
    history_writer: &HistoryWriter,
) {
    supervisor.spawn("ca-key", &api.certificates, Certificates::watch_key);
    supervisor.spawn("secrets", &state_controllers.secrets, SecretWatcher::run);
    supervisor.spawn("state-copies", &state_controllers.copies, StateCopies::run);
    supervisor.spawn(
        "event-store",
        history_writer,
        HistoryWriter::write_periodically,
    );
    let state_file = StateFileWatcher::new(
        api.published.clone(),
        api.findings.clone(),
        Arc::clone(&api.store),
        &api.options,
    );
    supervisor.spawn("state-file", &Arc::new(state_file), StateFileWatcher::run);
}

/// Spawns the tasks that query the etcd members and report to the event loop.
pub(super) fn register_members(supervisor: &Supervisor, api: &ApiState) {
    let task_inputs = (
        api.etcd_client.clone(),
        api.published.clone(),
        api.fact_sender.clone(),
    );
    supervisor.spawn(PROBER_TASK, &task_inputs, |(client, published, facts)| {
        probing::probe_members(client, published, facts)
    });
    supervisor.spawn(
        "hash-comparison",
        &task_inputs,
        |(client, published, facts)| hashing::compare_members(client, published, facts),
    );
    let secrets = api.secrets.clone();
    supervisor.spawn(
        "root-password",
        &task_inputs,
        move |(client, published, facts)| {
            users::watch_password(client, secrets.clone(), published, facts)
        },
    );
    let ca_controller = Arc::clone(&api.certificates);
    supervisor.spawn(
        "certificates",
        &task_inputs,
        move |(client, published, facts)| {
            certificates::watch_certificates(
                client,
                Arc::clone(&ca_controller),
                published,
                facts,
            )
        },
    );
    supervisor.spawn("breaker", &api.etcd_client.breaker, Breaker::watch);
    let (backups, fence) = (Arc::clone(&api.backups), api.store.fence());
    supervisor.spawn(
        "snapshot-comparison",
        &task_inputs,
        move |(_, published, facts)| {
            comparison::compare_large_databases(
                Arc::clone(&backups),
                published,
                facts,
                fence.clone(),
            )
        },
    );
    let backups = Arc::clone(&api.backups);
    supervisor.spawn("revisions", &task_inputs, move |(client, published, _)| {
        revisions::watch_revisions(Arc::clone(&backups), client, published)
    });
    supervisor.spawn("history", api, |api| {
        api.history
            .run_sampler(api.published, api.etcd_client.tls.clone())
    });
    supervisor.spawn("fault-events", api, fault_events::log_component_faults);
}

pub(super) fn register_statsd(supervisor: &Supervisor, api: &ApiState) {
    if let Some(address) = api.start_options.marathon.statsd.clone() {
        supervisor.spawn("statsd", api, move |api| {
            statsd::send(address.clone(), api.metrics, api.published)
        });
    }
}
