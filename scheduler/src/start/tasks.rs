//! Every task that the supervisor restarts, by name. `mod.rs` has the essential ones.

use std::sync::Arc;

use super::supervisor::Supervisor;
use crate::adapters::members::breaker::Breaker;
use crate::adapters::members::{hashing, probing, users};
use crate::adapters::store::LockHolder;
use crate::adapters::store::Store;
use crate::api::fault_events;
use crate::api::state_copies::StateOwners;
use crate::controllers::backups::newest::NewestFinder;
use crate::controllers::backups::recorder::Recorder;
use crate::controllers::backups::repository::Repository;
use crate::controllers::backups::restored_users::RestoredUsers;
use crate::controllers::backups::schedule::BackupSchedule;
use crate::controllers::certificates::{self, Certificates};
use crate::controllers::findings::PROBER_TASK;
use crate::controllers::secrets::SecretWatcher;
use crate::controllers::state_copies::StateCopies;
use crate::controllers::state_file::StateFileWatcher;
use crate::controllers::workers::Backups;
use crate::http::ApiState;
use crate::told::past::Keeper;
use crate::told::statsd;

/// What a state store in ZooKeeper needs beside its lock.
pub(super) fn register_store(supervisor: &Supervisor, store: &Store) {
    if let Some(holder) = store.lock_holder() {
        supervisor.spawn("standby-list", &holder, LockHolder::watch_standbys);
        supervisor.spawn("zookeeper-acls", &holder, LockHolder::follow_credentials);
    }
}

pub(crate) fn register_backups(
    supervisor: &Supervisor,
    backups: &Arc<Backups>,
    store: &Arc<Store>,
) {
    let store = Arc::clone(store);
    supervisor.spawn("backup-state", backups, Backups::keep_persisted);
    supervisor.spawn("backup-options", backups, move |backups| {
        backups.follow_options(Arc::clone(&store))
    });
    supervisor.spawn(
        "backup-credentials",
        &backups.repository,
        Repository::watch_settings,
    );
    supervisor.spawn(
        "backup-listing",
        &backups.schedule,
        BackupSchedule::keep_listed,
    );
    supervisor.spawn(
        "backup-pins",
        &backups.repository,
        Repository::keep_pin_files,
    );
    supervisor.spawn(
        "backup-fetch",
        &backups.repository,
        Repository::fetch_sandboxes,
    );
    supervisor.spawn("backup-schedule", &backups.schedule, BackupSchedule::run);
    supervisor.spawn("backup-monitor", backups, |backups| async move {
        backups.monitor.run().await
    });
    supervisor.spawn(
        "continuous-backup",
        &backups.recorder,
        |recorder| async move { recorder.record_changes().await },
    );
    supervisor.spawn("backfill", &backups.recorder, Recorder::backfill_gaps);
    supervisor.spawn("newest-backup", backups, |backups| async move {
        let finder = NewestFinder::new(
            Arc::clone(&backups.repository),
            Arc::clone(&backups.recorder),
        );
        finder.watch_newest().await
    });
    supervisor.spawn(
        "restored-users",
        &backups.restore.users,
        RestoredUsers::watch_unread_sources,
    );
}

/// What a scheduler after this one needs: keys, revoked secrets, copies of the state, and events.
pub(super) fn register_state(
    supervisor: &Supervisor,
    api: &ApiState,
    owners: &StateOwners,
    past: &Keeper,
) {
    supervisor.spawn("ca-key", &api.certificates, Certificates::watch_key);
    supervisor.spawn("secrets", &owners.secrets, SecretWatcher::run);
    supervisor.spawn("state-copies", &owners.copies, StateCopies::run);
    supervisor.spawn("event-store", past, Keeper::keep);
    let state_file = StateFileWatcher::new(
        api.published.clone(),
        api.findings.clone(),
        Arc::clone(&api.store),
        &api.options,
    );
    supervisor.spawn("state-file", &Arc::new(state_file), StateFileWatcher::run);
}

/// What asks the members, and tells the event loop.
pub(super) fn register_members(supervisor: &Supervisor, api: &ApiState) {
    let links = (
        api.members.clone(),
        api.published.clone(),
        api.facts.clone(),
    );
    supervisor.spawn(PROBER_TASK, &links, |(client, published, facts)| {
        probing::probe_members(client, published, facts)
    });
    supervisor.spawn("hash-comparison", &links, |(client, published, facts)| {
        hashing::compare_members(client, published, facts)
    });
    let secrets = api.secrets.clone();
    supervisor.spawn(
        "root-password",
        &links,
        move |(client, published, facts)| {
            users::watch_password(client, secrets.clone(), published, facts)
        },
    );
    let authorities = Arc::clone(&api.certificates);
    supervisor.spawn("certificates", &links, move |(client, published, facts)| {
        certificates::watch_certificates(
            client,
            Arc::clone(&authorities),
            published,
            facts,
        )
    });
    supervisor.spawn("breaker", &api.members.breaker, Breaker::watch);
    supervisor.spawn("snapshot-comparison", &api.backups, |backups| async move {
        backups.comparison.compare_large_databases().await
    });
    supervisor.spawn("revisions", &api.backups, Backups::watch_revisions);
    supervisor.spawn("history", api, |api| {
        api.history.record(api.published, api.members.tls.clone())
    });
    supervisor.spawn("fault-events", api, fault_events::announce);
}

pub(super) fn register_statsd(supervisor: &Supervisor, api: &ApiState) {
    if let Some(address) = api.started.marathon.statsd.clone() {
        supervisor.spawn("statsd", api, move |api| {
            statsd::send(address.clone(), api.metrics, api.published)
        });
    }
}
