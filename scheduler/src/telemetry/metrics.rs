//! Metrics: counters that the loop raises, and gauges that are read off the
//! published picture at the moment when somebody asks.
//!
//! Names are those of the DC/OS SDK where it has one, with `etcd_scheduler_`
//! before them.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use etcd_conditions::Condition;
use etcd_planner::model::alarm::{Alarm, AlarmKind};
use etcd_planner::model::effect::OfferOperation;
use etcd_planner::model::observed::{MesosLink, OfferStream};
use etcd_planner::plans::Status;
use etcd_planner::{Effect, Outcome};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use crate::state::published::Published;

/// What every metric's name begins with.
const PREFIX: &str = "etcd_scheduler";

/// Declines for longer than this count as long ones, as in the SDK, whose short
/// ones last 5 seconds and whose long ones two weeks.
const LONG_DECLINE: Duration = Duration::from_secs(60);

/// A turn takes well under a millisecond; one that takes a second holds up
/// everything.
const TURN_BUCKETS: [f64; 8] = [0.0001, 0.0005, 0.001, 0.005, 0.02, 0.1, 0.5, 2.0];

/// Gauges hold counts, and -1 for a plan with errors.
type Level = Gauge<i64, AtomicI64>;
type One = [(&'static str, String); 1];
type Two = [(&'static str, String); 2];

/// The counters. Cheap to share; raising one takes no lock that anyone holds
/// for long.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    offers_received: Counter,
    offers_processed: Counter,
    revives: Counter,
    suppresses: Counter,
    declines_short: Counter,
    declines_long: Counter,
    operations: Family<One, Counter>,
    task_statuses: Family<One, Counter>,
    mesos_calls: Family<One, Counter>,
    effects: Family<Two, Counter>,
    turns: Histogram,
    store_writes: Counter,
    api_requests: Family<Two, Counter>,
    newest_backup: Level,
    backup_lag: Level,
    failed_backups: Counter,
    backup_troubles: Family<One, Level>,
    active: Level,
    standby_enabled: Level,
    ready_standbys: Level,
    ca_unusable: Level,
    async_tasks: Level,
}

/// The state of the process that the event loop does not publish.
pub(crate) struct SchedulerGauges {
    pub(crate) is_active: bool,
    pub(crate) is_standby_enabled: bool,
    pub(crate) ready_standbys: usize,
    pub(crate) is_ca_unusable: bool,
    pub(crate) async_tasks: usize,
}

fn register_active(registry: &mut Registry) -> Level {
    new(
        registry,
        "active",
        "Whether this scheduler holds the lock. A standby has only this metric",
    )
}

/// The OpenMetrics page of a standby.
pub(crate) fn standby_page() -> String {
    let mut registry = Registry::with_prefix(PREFIX);
    register_active(&mut registry);
    let mut page = String::new();
    // Writing to a string cannot fail.
    let _ = text::encode(&mut page, &registry);
    page
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::default();
        let ours = registry.sub_registry_with_prefix(PREFIX);
        let turns = Histogram::new(TURN_BUCKETS);
        let help = "Time for one iteration of the event loop, including writes to the state store";
        ours.register("turn_duration_seconds", help, turns.clone());
        Metrics {
            offers_received: new(ours, "offers_received", "Offers received from Mesos"),
            offers_processed: new(
                ours,
                "offers_processed",
                "Offers accepted or declined",
            ),
            revives: new(ours, "revives", "Requests to Mesos for new offers"),
            suppresses: new(ours, "suppresses", "Requests to Mesos to send no offers"),
            declines_short: new(
                ours,
                "declines_short",
                "Offers declined for a minute or less",
            ),
            declines_long: new(
                ours,
                "declines_long",
                "Offers declined for more than a minute",
            ),
            operations: new(ours, "operation", "Operations on offers, by kind"),
            task_statuses: new(ours, "task_status", "Task statuses from Mesos, by state"),
            mesos_calls: new(ours, "mesos_calls", "Calls sent to Mesos, by type"),
            effects: new(ours, "effects", "Effects, by name and outcome"),
            turns,
            store_writes: new(ours, "store_writes", "Writes to the state store"),
            api_requests: new(
                ours,
                "api_requests",
                "Requests to the API, by method and status",
            ),
            newest_backup: new(
                ours,
                "newest_backup_timestamp_seconds",
                "When the newest complete backup was started. 0 if there is none",
            ),
            backup_lag: new(
                ours,
                "continuous_backup_lag_seconds",
                "RPO: the writes of this time are lost if all members fail. 0 without `backup.continuous`",
            ),
            failed_backups: new(ours, "failed_backups", "Backups that failed"),
            backup_troubles: new(
                ours,
                "backup_trouble",
                "What is wrong with the backups, by kind. `not_deleted` counts backups that the \
                 store does not delete",
            ),
            active: register_active(ours),
            standby_enabled: new(
                ours,
                "standby_enabled",
                "Whether `scheduler.standby` is set",
            ),
            ready_standbys: new(
                ours,
                "ready_standbys",
                "Standbys that have validated their setup and found no problem",
            ),
            ca_unusable: new(
                ours,
                "ca_unusable",
                "Whether members need certificates that the scheduler cannot sign",
            ),
            async_tasks: new(
                ours,
                "async_tasks",
                "Tasks of the scheduler's async runtime, including those of connections. Steady growth is a leak",
            ),
            registry,
        }
    }
}

impl Metrics {
    pub(crate) fn set_scheduler(&self, gauges: &SchedulerGauges) {
        self.active.set(gauges.is_active.into());
        self.standby_enabled.set(gauges.is_standby_enabled.into());
        self.ready_standbys
            .set(gauges.ready_standbys.try_into().unwrap_or(i64::MAX));
        self.ca_unusable.set(gauges.is_ca_unusable.into());
        self.async_tasks
            .set(gauges.async_tasks.try_into().unwrap_or(i64::MAX));
    }

    /// When the newest complete backup was begun, in milliseconds since 1970.
    pub(crate) fn note_backup(&self, begun_at_ms: u64) {
        let seconds = i64::try_from(begun_at_ms / 1000).unwrap_or(i64::MAX);
        self.newest_backup.set(seconds);
    }

    /// How far the continuous backup is behind.
    pub(crate) fn note_backup_lag(&self, lag: Duration) {
        self.backup_lag
            .set(i64::try_from(lag.as_secs()).unwrap_or(i64::MAX));
    }

    /// A backup failed.
    pub(crate) fn note_failed_backup(&self) {
        self.failed_backups.inc();
    }

    /// What is wrong with the backups now, and how many it is about. What is over is gone.
    pub(crate) fn note_backup_troubles(
        &self,
        troubles: impl IntoIterator<Item = (&'static str, usize)>,
    ) {
        self.backup_troubles.clear();
        for (kind, about) in troubles {
            let about = i64::try_from(about).unwrap_or(i64::MAX);
            self.backup_troubles
                .get_or_create(&one("kind", kind))
                .inc_by(about);
        }
    }

    /// Mesos made offers.
    pub(crate) fn note_offers(&self, offers: usize) {
        self.offers_received.inc_by(count(offers));
    }

    /// A call was sent to Mesos, for example `ACCEPT`.
    pub(crate) fn note_mesos_call(&self, kind: &str) {
        self.mesos_calls.get_or_create(&one("type", kind)).inc();
    }

    /// Mesos told a task's state, for example `TASK_RUNNING`.
    pub(crate) fn note_task_status(&self, state: &str) {
        let state = state.to_ascii_lowercase();
        self.task_statuses
            .get_or_create(&one("state", &state))
            .inc();
    }

    /// An effect is issued.
    pub(crate) fn note_effect_issued(&self, effect: &Effect) {
        self.effect(effect.name(), "issued");
        match effect {
            Effect::Accept { operations, .. } => {
                self.offers_processed.inc();
                for operation in operations {
                    let kind = operation_name(operation);
                    self.operations.get_or_create(&one("kind", kind)).inc();
                }
            }
            Effect::Decline { offers, refuse } => {
                let offers = count(offers.len());
                self.offers_processed.inc_by(offers);
                if *refuse > LONG_DECLINE {
                    self.declines_long.inc_by(offers);
                } else {
                    self.declines_short.inc_by(offers);
                }
            }
            Effect::Suppress => {
                self.suppresses.inc();
            }
            Effect::Revive => {
                self.revives.inc();
            }
            _ => {}
        }
    }

    /// An effect was carried out, or not.
    pub(crate) fn note_effect_done(&self, name: &'static str, outcome: &Outcome) {
        let outcome = match outcome {
            Outcome::Done => "done",
            Outcome::Failed { .. } => "failed",
        };
        self.effect(name, outcome);
    }

    fn effect(&self, name: &str, outcome: &str) {
        let labels = [("name", name.to_owned()), ("outcome", outcome.to_owned())];
        self.effects.get_or_create(&labels).inc();
    }

    /// The loop has turned once.
    pub(crate) fn note_turn(&self, took: Duration) {
        self.turns.observe(took.as_secs_f64());
    }

    /// The state was stored.
    pub(crate) fn note_store_write(&self) {
        self.store_writes.inc();
    }

    /// The API answered a request.
    pub(crate) fn note_api_request(&self, method: &str, status: u16) {
        let (method, status) = (method.to_owned(), status.to_string());
        let labels = [("method", method), ("status", status)];
        self.api_requests.get_or_create(&labels).inc();
    }

    /// Everything in the text form of OpenMetrics, which Prometheus reads.
    ///
    /// # Errors
    ///
    /// Never in practice: writing to a string cannot fail.
    pub(crate) fn page(
        &self,
        published: &Published,
        conditions: &[Condition],
    ) -> Result<String, std::fmt::Error> {
        let mut page = String::new();
        text::encode_registry(&mut page, &self.registry)?;
        text::encode_registry(&mut page, &gauges(published))?;
        text::encode_registry(&mut page, &condition_gauges(conditions))?;
        text::encode_eof(&mut page)?;
        Ok(page)
    }

    /// The SDK's counters by the SDK's names.
    pub(crate) fn sdk_counters(&self) -> BTreeMap<String, u64> {
        let mut counters = BTreeMap::new();
        for (name, counter) in [
            ("offers.received", &self.offers_received),
            ("offers.processed", &self.offers_processed),
            ("revives", &self.revives),
            ("suppresses", &self.suppresses),
            ("declines.short", &self.declines_short),
            ("declines.long", &self.declines_long),
        ] {
            counters.insert(name.to_owned(), counter.get());
        }
        for kind in SDK_OPERATIONS {
            if let Some(counter) = self.operations.get(&one("kind", kind)) {
                counters.insert(format!("operation.{kind}"), counter.get());
            }
        }
        for state in SDK_TASK_STATES {
            if let Some(counter) = self.task_statuses.get(&one("state", state)) {
                counters.insert(format!("task_status.{state}"), counter.get());
            }
        }
        counters
    }
}

/// A launch is a LAUNCH_GROUP to the SDK's dashboards, whatever Mesos' call is.
const SDK_OPERATIONS: [&str; 3] = ["reserve", "create", "launch_group"];

const SDK_TASK_STATES: [&str; 14] = [
    "task_staging",
    "task_starting",
    "task_running",
    "task_killing",
    "task_finished",
    "task_failed",
    "task_killed",
    "task_error",
    "task_lost",
    "task_dropped",
    "task_unreachable",
    "task_gone",
    "task_gone_by_operator",
    "task_unknown",
];

fn operation_name(operation: &OfferOperation) -> &'static str {
    match operation {
        OfferOperation::Reserve(_) | OfferOperation::ReserveMore { .. } => {
            SDK_OPERATIONS[0]
        }
        OfferOperation::UnreserveSurplus { .. } => "unreserve",
        OfferOperation::ResizeVolume { .. } => "resize_volume",
        OfferOperation::CreateVolume(_) => SDK_OPERATIONS[1],
        OfferOperation::Launch(_) => SDK_OPERATIONS[2],
    }
}

fn new<M: Metric + Clone + Default>(ours: &mut Registry, name: &str, help: &str) -> M {
    let metric = M::default();
    ours.register(name, help, metric.clone());
    metric
}

fn one(key: &'static str, value: &str) -> One {
    [(key, value.to_owned())]
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

fn condition_gauges(conditions: &[Condition]) -> Registry {
    let gauges = Family::<[(&str, String); 4], Level>::default();
    for condition in conditions {
        let labels = [
            ("reason", condition.code.to_string()),
            ("severity", condition.severity.name().to_owned()),
            ("category", condition.code.category().name().to_owned()),
            ("subject", condition.subject.to_string()),
        ];
        gauges.get_or_create(&labels).set(1);
    }
    let mut registry = Registry::with_prefix(PREFIX);
    registry.register("condition", "1 for each condition that holds", gauges);
    registry
}

/// What the picture shows, as gauges. Made anew each time, so that a waiting
/// reason that is over is gone and not left at its last value.
fn gauges(published: &Published) -> Registry {
    let mut registry = Registry::with_prefix(PREFIX);
    let mut level = |name: &str, help: &str, value: usize| {
        let gauge = Level::default();
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        registry.register(name, help, gauge);
    };
    level(
        "members",
        "Members that node.count asks for",
        published.target.members.into(),
    );
    level(
        "healthy_voters",
        "Healthy voters",
        published.status.health.healthy.len(),
    );
    level(
        "stopped",
        "Whether an operator has stopped the cluster",
        published.state.is_stopped().into(),
    );
    level(
        "has_leader",
        "Whether the cluster has a leader",
        published.status.health.leader.is_some().into(),
    );
    level(
        "connected",
        "Whether the scheduler is connected to a Mesos master",
        matches!(published.mesos, MesosLink::Connected(_)).into(),
    );
    level(
        "is_suppressed",
        "Whether the scheduler asked Mesos to send no offers",
        is_suppressed(published).into(),
    );
    level(
        "unknown_reservations",
        "Reservations with the service's labels that the scheduler does not know",
        published.unknown_reservations.len(),
    );

    let plan_status = Family::<One, Level>::default();
    for plan in &published.status.plans {
        plan_status
            .get_or_create(&one("plan", plan.name))
            .set(plan_status_number(plan.status));
    }
    registry.register(
        "plan_status",
        "-1 error, 0 complete, 1 waiting or pending, 2 active",
        plan_status,
    );

    let certificates = Family::<Two, Level>::default();
    for (pod, port, days) in published.days_left() {
        let labels = [("pod", pod.to_string()), ("port", port.to_owned())];
        let days = i64::try_from(days).unwrap_or(i64::MAX);
        certificates.get_or_create(&labels).set(days);
    }
    registry.register(
        "certificate_valid_days",
        "Days until the certificate of a member's port expires",
        certificates,
    );

    let alarms = Family::<One, Level>::default();
    let answers = published.probes.values().flat_map(|probe| &probe.answer);
    let raised: Vec<_> = answers
        .flat_map(|it| &it.errors)
        .filter_map(|it| Alarm::parse(it))
        .collect();
    for kind in [AlarmKind::NoSpace, AlarmKind::Corrupt] {
        let is_raised = raised.iter().any(|it| it.kind == kind);
        alarms
            .get_or_create(&one("kind", kind.as_str()))
            .set(is_raised.into());
    }
    registry.register(
        "alarm",
        "Whether etcd has raised the alarm NOSPACE or CORRUPT, and refuses writes",
        alarms,
    );

    let waiting = Family::<One, Level>::default();
    let reasons = published
        .facts
        .waiting
        .values()
        .chain(&published.facts.service_waiting);
    for reason in reasons {
        waiting.get_or_create(&one("reason", reason.code())).inc();
    }
    registry.register(
        "waiting",
        "Waiting pods, and the service if it waits, by reason",
        waiting,
    );
    registry
}

/// Whether Mesos was told to send no offers.
pub(crate) fn is_suppressed(published: &Published) -> bool {
    match &published.mesos {
        MesosLink::Connected(session) => session.offers == OfferStream::Suppressed,
        MesosLink::Disconnected { .. } => false,
    }
}

/// The SDK's numbers. A delayed plan waits, which the SDK forgot to say.
pub(crate) fn plan_status_number(status: Status) -> i64 {
    match status {
        Status::Error => -1,
        Status::Complete => 0,
        Status::Waiting | Status::Pending | Status::Delayed => 1,
        Status::Prepared | Status::Starting | Status::Started | Status::InProgress => 2,
    }
}

#[cfg(test)]
mod tests {
    use etcd_launch::SlotName;
    use etcd_planner::WaitingReason;
    use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};

    use super::*;
    use crate::samples;

    /// A family without a sample is not encoded, so each gets one.
    fn all_metrics() -> String {
        let metrics = Metrics::default();
        metrics.note_backup_troubles([("late", 1)]);
        metrics.note_mesos_call("kill");
        metrics.note_task_status("TASK_RUNNING");
        metrics.note_effect_issued(&Effect::Revive);
        metrics.note_api_request("GET", 200);
        metrics
            .operations
            .get_or_create(&one("kind", "reserve"))
            .inc();
        let mut published = samples::published(&samples::healthy_model());
        published.facts.service_waiting = Some(WaitingReason::Reconciling);
        let clients = Some(CertificateSeen {
            serial: String::new(),
            authority: None,
            expires: published.at,
        });
        published.certificates.insert(
            SlotName::of(0),
            CertificatesSeen {
                clients,
                peers: None,
            },
        );
        let answer = &mut published.probes.get_mut(&SlotName::of(0)).unwrap().answer;
        answer
            .as_mut()
            .unwrap()
            .errors
            .push("memberID:1 alarm:NOSPACE".into());
        let conditions = [Condition::of_service(etcd_conditions::Code::NoTls, "")];
        metrics.page(&published, &conditions).unwrap()
    }

    #[test]
    fn alarms_are_exported() {
        let page = all_metrics();
        assert!(
            page.contains("_alarm{kind=\"NOSPACE\"} 1")
                && page.contains("_alarm{kind=\"CORRUPT\"} 0"),
            "{page}"
        );
    }

    #[test]
    fn the_reference_lists_every_metric() {
        let mut page = "# Metrics reference\n\n<!-- Generated from the registry: run `UPDATE_EXPECT=1 make test`. -->\n\n\
            The scheduler serves these at `/v1/metrics/prometheus`. [Monitoring](../operations/monitoring.md) \
            covers scraping, etcd's own metrics and alerts.\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
        for family in all_metrics().split("# HELP ").skip(1) {
            let lines: Vec<&str> = family.lines().collect();
            let (name, help) = lines[0].split_once(' ').unwrap();
            let kind = lines[1].rsplit(' ').next().unwrap();
            let suffix = if kind == "counter" { "_total" } else { "" };
            let labels = lines[2]
                .split(['{', ','])
                .filter_map(|it| it.split_once('='));
            let labels: Vec<&str> = labels.map(|(label, _)| label).collect();
            page += &format!(
                "| `{name}{suffix}` | {kind} | {} | {help} |\n",
                labels.join(", ")
            );
        }
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
        expect_test::expect_file![path].assert_eq(&page);
    }
}
