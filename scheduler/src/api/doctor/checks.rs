//! The production check, as a pure function.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use etcd_admin::update_against_bugs;
use etcd_api::codes::DOCTOR_CODES;
use etcd_api::doctor::Severity::{self, Serious, Warning};
use etcd_api::doctor::{DoctorReport, Finding};
use etcd_api::tls::LATE_DAYS;
use etcd_config::{Options, Signer};
use etcd_launch::{EtcdVersion, PodIndex, TlsStage};
use etcd_planner::alarms::megabytes;

use super::scheduler::{self, SchedulerFacts};
use crate::state::published::Published;
use crate::told::history::{Sample, largest_database};

/// Growth over a shorter time is no basis for a forecast.
const FORECAST_NEEDS: Duration = Duration::from_secs(60);
const FORECAST_HORIZON: Duration = Duration::from_secs(100 * 365 * 86_400);

pub(super) struct Facts<'a> {
    pub(super) published: &'a Published,
    /// Current for `backup` and for what only a start changes. All else is read from the target.
    pub(super) options: &'a Options,
    pub(super) is_on_dcos: bool,
    pub(super) samples: &'a [Sample],
    pub(super) has_backup: bool,
    /// The writes of this time would be lost with all members.
    pub(super) unsaved_for: Option<Duration>,
    pub(super) backup_failure: Option<String>,
    pub(super) last_verification: Option<bool>,
    pub(super) ca_expiry: Option<String>,
    pub(super) api_expiry: Option<String>,
    pub(super) scheduler: SchedulerFacts,
}

pub(super) struct Findings(Vec<Finding>);

impl Findings {
    pub(super) fn add(
        &mut self,
        severity: Severity,
        code: &str,
        text: &str,
        command: &str,
    ) {
        debug_assert!(
            DOCTOR_CODES.iter().any(|(known, fixed, _)| *known == code
                && fixed.is_none_or(|fixed| fixed == severity)),
            "{code} is not documented as {severity:?}"
        );
        self.0.push(Finding {
            severity,
            code: code.to_owned(),
            text: text.to_owned(),
            command: command.to_owned(),
        });
    }
}

fn set(options: &str) -> String {
    format!(
        "dcos-etcd update start --set {}",
        options.replace(' ', " --set ")
    )
}

pub(super) fn run(facts: &Facts<'_>) -> DoctorReport {
    let mut found = Findings(Vec::new());
    for check in [
        scheduler::health,
        backups,
        database,
        access,
        certificates,
        availability,
        etcd_bugs,
        scheduler::access,
        scheduler::standbys,
    ] {
        check(facts, &mut found);
    }
    found.0.sort_by_key(|it| it.severity);
    DoctorReport { findings: found.0 }
}

fn backups(facts: &Facts<'_>, found: &mut Findings) {
    let (backup, create) = (&facts.options.backup, "dcos-etcd backup create");
    let off_host = set("backup.store=STORE_URL backup.credentials=CREDENTIALS");
    match &backup.store {
        None => found.add(
            Serious,
            "local_backups",
            "Backups are on the scheduler's disk, and are lost with it.",
            &off_host,
        ),
        Some(url) if url.starts_with("file:") => {
            found.add(Warning, "local_backups", "Backups are lost with the scheduler's host, unless their directory is a network mount.", &off_host);
        }
        Some(_) => {}
    }
    if backup.schedule.is_empty() {
        found.add(
            Serious,
            "no_backup_schedule",
            "No backups are scheduled.",
            &set("backup.schedule=@hourly"),
        );
    }
    if !backup.continuous {
        let now = facts
            .unsaved_for
            .map(|it| format!(": now the last {} s", it.as_secs()));
        found.add(
            Warning,
            "no_continuous_backup",
            &format!(
                "Writes since the newest backup are lost if all members fail{}.",
                now.unwrap_or_default()
            ),
            &set("backup.continuous=true"),
        );
    }
    let verify = if backup.verify {
        ""
    } else {
        " && dcos-etcd backup verify latest"
    };
    if let Some(why) = &facts.backup_failure {
        found.add(
            Serious,
            "backups_fail",
            &format!("{why}. Fix the cause first."),
            &format!("{create}{verify}"),
        );
    } else if !facts.has_backup {
        found.add(Serious, "no_backup", "The store has no backup.", create);
    } else if facts.last_verification == Some(false) {
        found.add(
            Serious,
            "backup_damaged",
            "The backup that was verified last cannot be restored.",
            &format!("{create}{verify}"),
        );
    } else if facts.last_verification.is_none() {
        found.add(
            Serious,
            "no_verified_backup",
            "No backup has been verified by a test restore.",
            "dcos-etcd backup verify latest",
        );
    }
}

fn database(facts: &Facts<'_>, found: &mut Findings) {
    let target = &facts.published.target;
    if target.tuning.auto_compaction.is_none() {
        let forecast = match full_on(facts.samples, target.tuning.quota_backend_bytes) {
            Some(day) => format!("At the current growth, that is on {day}."),
            None => "No growth has been measured yet.".to_owned(),
        };
        let text = format!(
            "Compaction is off, so history fills the quota and writes then fail. {forecast}"
        );
        found.add(
            Serious,
            "no_compaction",
            &text,
            &set("etcd.auto_compaction_period=3600"),
        );
    }
    let (size, memory) = (
        megabytes(largest_database(facts.published)),
        target.needs.mem.0,
    );
    if size > memory {
        let text = format!(
            "The database has {size} MB and a member {memory} MB of memory, so reads wait for the disk and a start takes minutes."
        );
        found.add(
            Warning,
            "database_exceeds_memory",
            &text,
            &set(&format!(
                "node.mem={}",
                (size * 3 / 2).next_multiple_of(256)
            )),
        );
    }
}

/// The day on which the database reaches its quota, by its growth since it last shrank.
fn full_on(samples: &[Sample], quota: u64) -> Option<String> {
    let measured: Vec<_> = samples.iter().filter(|it| it.database_bytes > 0).collect();
    let growing = measured
        .chunk_by(|a, b| a.database_bytes <= b.database_bytes)
        .next_back()?;
    let (first, last) = (growing.first()?, growing.last()?);
    let elapsed = Some(last.at.since(first.at)).filter(|it| *it >= FORECAST_NEEDS)?;
    let periods = quota.saturating_sub(last.database_bytes) as f64
        / (last.database_bytes - first.database_bytes) as f64;
    let left = Duration::try_from_secs_f64(elapsed.as_secs_f64() * periods)
        .ok()?
        .min(FORECAST_HORIZON);
    Some(
        time::OffsetDateTime::from(UNIX_EPOCH + Duration::from_millis(last.at.0) + left)
            .date()
            .to_string(),
    )
}

/// Each step needs the one before it.
fn access(facts: &Facts<'_>, found: &mut Findings) {
    let (Published { target, record, .. }, options) = (facts.published, facts.options);
    let mut with_tls = options.clone();
    with_tls.etcd.tls_enabled = true;
    let lacks_ca_key = with_tls
        .check()
        .0
        .iter()
        .any(|it| it.option == "scheduler.ca_key_file");
    if options.signer() == Signer::Members {
        self_signed(facts, found);
    } else if target.tls == TlsStage::Off {
        let key = match facts.is_on_dcos {
            true => "etcd.tls_ca_key_uri=KEY_URL",
            false => "scheduler.ca_key_file=KEY_FILE",
        };
        let command = match lacks_ca_key {
            true => set_at_start(facts, &format!("etcd.tls_enabled=true {key}")),
            false => set("etcd.tls_enabled=true"),
        };
        found.add(
            Serious,
            "no_tls",
            "Client and peer traffic is not encrypted.",
            &command,
        );
    } else if record
        .seats
        .values()
        .filter_map(|it| it.launched_recipe())
        .any(|it| it.tls != TlsStage::On)
    {
        let text = "Members still accept http. When the plan switch-tls pauses, move all clients to https first.";
        found.add(
            Serious,
            "plaintext_accepted",
            text,
            "dcos-etcd plan resume switch-tls",
        );
    }
    if !target.tuning.client_cert_auth {
        let text = "Anyone who reaches a member can read and write all keys. Enable TLS and give each client a certificate (`tls issue`) first.";
        found.add(
            Serious,
            "no_client_certificates",
            text,
            &set("etcd.client_cert_auth=true"),
        );
    }
    if !target.authentication {
        let text = "Authentication is off, so every client has full access. Require client certificates and give each client a user with a role first.";
        found.add(Warning, "no_auth", text, &set("etcd.auth_enabled=true"));
    }
    if target.user == "root" {
        found.add(
            Warning,
            "runs_as_root",
            "etcd runs as root. Another user replaces every member.",
            &set("service.user=nobody"),
        );
    }
}

/// The CA can change only while no member has certificates.
fn self_signed(facts: &Facts<'_>, found: &mut Findings) {
    let Published { target, record, .. } = facts.published;
    let (step, command) = if target.tls != TlsStage::Off {
        (
            "To change to a CA, disable TLS first.",
            set("etcd.tls_enabled=false"),
        )
    } else if record.recipes().any(|it| it.tls.has_certificates()) {
        (
            "When the plan switch-tls pauses, move all clients to http first.",
            "dcos-etcd plan resume switch-tls".to_owned(),
        )
    } else {
        (
            "TLS is off; change to a CA before you enable it.",
            set_at_start(facts, "etcd.use_auto_tls=false"),
        )
    };
    let text = format!("Self-signed certificates authenticate nobody. {step}");
    found.add(Serious, "self_signed", &text, &command);
}

/// The command for options that only a start of the scheduler changes.
pub(super) fn set_at_start(facts: &Facts<'_>, options: &str) -> String {
    match facts.is_on_dcos {
        true => set(options),
        false => set(options).replace(
            "dcos-etcd update start",
            "etcd-scheduler --options OPTIONS_FILE",
        ),
    }
}

fn certificates(facts: &Facts<'_>, found: &mut Findings) {
    if let Some(text) = &facts.ca_expiry {
        found.add(
            Serious,
            "ca_expires",
            text,
            "dcos-etcd plan start rotate-ca",
        );
    }
    if let Some((text, file)) = facts
        .api_expiry
        .as_ref()
        .zip(facts.options.scheduler.tls_certificate.as_ref())
    {
        found.add(
            Serious,
            "api_certificate_expires",
            text,
            &format!("cp NEW_CERTIFICATE '{}'", file.display()),
        );
    }
    if let Some((pod, port, days)) = facts
        .published
        .days_left()
        .filter(|it| it.2 < LATE_DAYS)
        .min_by_key(|it| it.2)
    {
        let (place, command) = match &facts.published.target.tuning.certificate {
            Some([file, _]) if port == "clients" => (
                " Replace it on the agent.",
                format!("cp NEW_CERTIFICATE '{file}'"),
            ),
            _ => ("", format!("dcos-etcd pod restart {pod}")),
        };
        found.add(
            Serious,
            "certificate_expires",
            &format!(
                "The certificate of {pod} for {port} expires in {days} days.{place}"
            ),
            &command,
        );
    }
}

fn availability(facts: &Facts<'_>, found: &mut Findings) {
    let Published { target, record, .. } = facts.published;
    let mut zones: BTreeMap<Option<&str>, Vec<PodIndex>> = BTreeMap::new();
    for (pod, seat) in record.seats.iter().filter(|it| !it.0.is_leaving()) {
        if let Some(place) = &seat.placement {
            zones
                .entry(place.domain.as_ref().map(|it| it.zone.as_str()))
                .or_default()
                .push(pod);
        }
    }
    if target.members == 1 {
        found.add(
            Serious,
            "one_member",
            "A single member tolerates no failure.",
            &set("node.count=3"),
        );
    } else if let Some((zone, pods)) = zones
        .iter()
        .find(|it| 2 * it.1.len() > target.members.into())
    {
        let text = match zone {
            Some(zone) => format!("{} of {} members are in zone {zone}, so its loss costs the quorum.", pods.len(), target.members),
            None => "The agents have no fault domain (--domain), so all members may be in one zone.".to_owned(),
        };
        let command =
            format!("dcos-etcd pod replace {} --elsewhere", pods[pods.len() - 1]);
        found.add(
            Warning,
            "one_zone",
            &format!("{text} Provide an agent in a zone without a member first."),
            &command,
        );
    }
    if facts.options.scheduler.zookeeper.is_none() {
        let has_own_ca = target.tls.has_certificates()
            && !facts.is_on_dcos
            && facts.options.scheduler.ca_key_file.is_none();
        let key = if has_own_ca {
            " scheduler.ca_key_file=STATE_DIR/certificate-authorities.key"
        } else {
            ""
        };
        let text = "The scheduler's state, including the CAs, is on one disk. A restart with this option moves it to ZooKeeper.";
        found.add(
            Warning,
            "state_on_one_disk",
            text,
            &set_at_start(facts, &format!("scheduler.zookeeper=ZK_URL{key}")),
        );
    }
}

fn etcd_bugs(facts: &Facts<'_>, found: &mut Findings) {
    let answers = facts
        .published
        .probes
        .values()
        .filter_map(|it| it.answer.as_ref().ok());
    for version in answers
        .filter_map(|it| EtcdVersion::parse(&it.version))
        .collect::<BTreeSet<_>>()
    {
        let Some(fixed) = update_against_bugs(version) else {
            continue;
        };
        // An upgrade changes the minor version by one step.
        let (severity, next) = match fixed.minor - version.minor {
            0 => (Serious, fixed.to_string()),
            1 => (Warning, fixed.to_string()),
            _ => (
                Warning,
                format!("{}.{}.NEWEST_PATCH", version.major, version.minor + 1),
            ),
        };
        let text = format!(
            "etcd {version} has known data bugs that {fixed} fixes; `status --verbose` lists them."
        );
        found.add(
            severity,
            "etcd_bugs",
            &text,
            &set(&format!(
                "etcd.version={next} etcd.uri=ARCHIVE_URL etcd.sha256=SHA256"
            )),
        );
    }
}
