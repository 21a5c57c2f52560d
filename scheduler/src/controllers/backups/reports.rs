//! Turns the facts of the backup service into metrics and events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::What;
use etcd_backup::catalog::Warning;
use etcd_backup_service::{BackupFacts, BackupService};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::adapters::members::breaker::Breaker;
use crate::state::clock;
use crate::telemetry::events::{EventLog, NewEvent};
use crate::telemetry::metrics::Metrics;

/// How often the warnings are recomputed even if nothing has changed, since some arise from the
/// passing of time alone.
const RECOMPUTE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the backup service's warnings, plus a warning for each kind of request to etcd that the
/// circuit breaker has suspended.
pub(crate) fn warnings(facts: &BackupFacts, breaker: &Breaker) -> Vec<Warning> {
    let mut warnings = facts.warnings();
    for suspension in breaker.suspensions() {
        warnings.push(Warning::RequestsSuspended(suspension.to_string()));
    }
    warnings
}

pub(crate) struct BackupReporter {
    pub(crate) backups: Arc<BackupService>,
    pub(crate) breaker: Breaker,
    pub(crate) events: Arc<EventLog>,
    pub(crate) metrics: Arc<Metrics>,
    /// The codes of the current warnings, for which no further event is added.
    pub(crate) announced_codes: Mutex<BTreeSet<&'static str>>,
}

impl BackupReporter {
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changes = self.backups.subscribe();
        loop {
            self.publish();
            let _ = timeout(RECOMPUTE_INTERVAL, changes.changed()).await;
        }
    }

    /// Updates the metrics, and adds an event for each new warning.
    pub(crate) fn publish(&self) {
        let facts = self.backups.facts();
        let warnings = warnings(&facts, &self.breaker);
        let newest = facts.catalog.newest_backup();
        self.metrics
            .note_backup(newest.map_or(0, |backup| backup.begun_at_ms));
        self.metrics
            .note_backup_lag(facts.continuous_lag().unwrap_or_default());
        self.metrics.note_backup_troubles(
            warnings
                .iter()
                .map(|warning| (warning.code(), warning.count())),
        );

        let codes = warnings.iter().map(Warning::code).collect();
        let announced = std::mem::replace(&mut *self.announced_codes.lock(), codes);
        for warning in warnings {
            let has_own_event =
                matches!(warning, Warning::Failed(_) | Warning::NotVerified(_));
            if !has_own_event && !announced.contains(warning.code()) {
                let what = What::BackupTrouble {
                    code: warning.code().to_owned(),
                };
                let event = NewEvent::of_service(what).because(Some(warning.to_string()));
                self.events.add(vec![event], clock::now());
            }
        }
    }
}
