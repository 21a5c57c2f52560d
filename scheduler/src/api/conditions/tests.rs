//! The commands that only set options are applied here. The system test `doctor::` types the others.

use std::time::Duration;

use etcd_api::doctor::{DoctorReport, Finding, Severity};
use etcd_api::status::StandbyStatus;
use etcd_backup::catalog::Warning;
use etcd_conditions::Code;
use etcd_config::load::Origin;
use etcd_config::{Asked, GivenOptions, Options, judge_change};
use etcd_launch::{EtcdSigns, OpenFiles, PodIndex};
use etcd_planner::observed::{CertificateSeen, CertificatesSeen, DiskRoom, MemberAnswer};
use etcd_planner::{Model, Timestamp};
use serde_json::json;

use super::{Facts, SchedulerFacts, evaluate};
use crate::controllers::options::target::target;
use crate::samples;
use crate::state::published::Published;
use crate::told::history::Sample;

/// The findings for a service with 1,500 MB and a verified backup, once it has these options.
fn findings(options: &Options, samples: &[Sample]) -> Vec<Finding> {
    findings_after(options, samples, |_, _| {})
}

type Fault = fn(&mut Published, &mut SchedulerFacts);

fn findings_after(options: &Options, samples: &[Sample], fault: Fault) -> Vec<Finding> {
    let mut published = samples::published(&samples::healthy_model());
    published.target = target(options, published.target.program.clone());
    for seat in published.record.seats.values_mut() {
        seat.wish.recipe = Some(published.target.recipe(published.target.tls));
    }
    for answer in published.probes.values_mut().flat_map(|it| &mut it.answer) {
        answer.db_size_bytes = 1500 << 20;
        answer.version = options.etcd.version.clone().unwrap_or("3.5.10".to_owned());
    }
    let mut scheduler = SchedulerFacts {
        is_on_dcos: options.scheduler.dcos_url.is_some(),
        backup_age: Some(Duration::ZERO),
        last_verification: Some(true),
        is_api_open: options.scheduler.token_file.is_none()
            && options.scheduler.dcos_url.is_none(),
        is_state_world_writable: options.scheduler.zookeeper.is_some()
            && options.scheduler.zookeeper_credentials.is_none(),
        standbys: vec![StandbyStatus {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            ..StandbyStatus::default()
        }],
        ..SchedulerFacts::default()
    };
    fault(&mut published, &mut scheduler);
    let conditions = evaluate(&Facts {
        published: &published,
        options,
        samples,
        scheduler,
    });
    DoctorReport::of(conditions, "dcos-etcd").findings
}

fn with(options: &Options, file: &str) -> Options {
    GivenOptions::parse(file.as_bytes(), &Origin::Request)
        .unwrap()
        .applied_to(options)
}

#[test]
fn each_command_is_accepted_and_removes_its_finding() {
    let file =
        r#"{"node": {"count": 1}, "etcd": {"tls_enabled": true, "use_auto_tls": true}}"#;
    let mut options = with(&samples::options(), file);
    let (mut fixed, sum) = (Vec::new(), "0".repeat(64));
    while let Some(finding) = findings(&options, &[])
        .into_iter()
        .find(|it| it.command.contains("--set"))
    {
        assert!(!fixed.contains(&finding), "{finding:?} is still there");
        let mut file = json!({});
        for setting in finding.command.split(" --set ").skip(1) {
            let (option, value) = setting.split_once('=').unwrap();
            let (section, key) = option.split_once('.').unwrap();
            let value = match value {
                "STORE_URL" => "s3://b/f",
                "CREDENTIALS" => "/credentials",
                "ZK_URL" => "zk://a:1/b",
                "ARCHIVE_URL" => {
                    file["scheduler"]["etcd_dir"] = json!("");
                    "http://a/etcd.tar.gz"
                }
                "SHA256" => &sum,
                "3.6.NEWEST_PATCH" => "3.6.17",
                value => value,
            };
            file[section][key] = serde_json::from_str(value).unwrap_or(json!(value));
        }
        let asked = if finding.command.starts_with("dcos-etcd") {
            Asked::WhileRunning
        } else {
            Asked::AtStart
        };
        let changed = with(&options, &file.to_string());
        judge_change(&options, &changed, asked).unwrap();
        let keeps_ca = changed.signer() == options.signer();
        assert!(
            keeps_ca || !options.etcd.tls_enabled,
            "{finding:?} is refused"
        );
        options = changed;
        fixed.push(finding);
    }
    let codes: std::collections::BTreeSet<_> =
        fixed.iter().map(|it| it.code.as_str()).collect();
    expect_test::expect![[r#"
        database_exceeds_memory
        etcd_bugs
        local_backups
        no_api_tls
        no_auth
        no_backup_schedule
        no_client_certificates
        no_compaction
        no_continuous_backup
        no_tls
        one_member
        open_api
        open_state
        runs_as_root
        self_signed
        state_on_one_disk"#]]
    .assert_eq(&Vec::from_iter(codes).join("\n"));
}

#[test]
fn the_production_examples_leave_only_what_depends_on_the_site() {
    for file in [
        include_str!("../../../../config/examples/production-mesos.json"),
        include_str!("../../../../config/examples/production-dcos.json"),
    ] {
        let mut options = with(&samples::options(), file);
        if options.scheduler.zookeeper.is_none() {
            // The DC/OS package has these defaults.
            options.scheduler.zookeeper = Some("zk://master.mesos:2181".to_owned());
            options.scheduler.dcos_url = Some("http://master.mesos".to_owned());
        }
        assert_eq!(options.check().0, []);
        let codes: Vec<_> = findings(&options, &[])
            .into_iter()
            .map(|it| it.code)
            .collect();
        assert_eq!(codes, ["etcd_bugs", "one_zone"]);
    }
}

#[test]
fn the_forecast_uses_the_growth_since_the_last_defragmentation() {
    let sample = |(day, megabytes): (u64, u64)| Sample {
        at: Timestamp(day * 86_400_000),
        healthy: 3,
        database_bytes: megabytes << 20,
        log_write_us: None,
        requests_per_s: None,
    };
    let found = findings(
        &samples::options(),
        &[(0, 2000), (1, 948), (2, 1048)].map(sample),
    );
    assert!(
        found.iter().any(|it| it.text.ends_with("on 1970-01-13.")),
        "{found:?}"
    );
}

#[test]
fn expiring_certificates_are_found_until_they_are_renewed() {
    fn expire_in(published: &mut Published, days: u64) {
        let expires = Timestamp(published.at.0 + days * 86_400_000);
        let peers = Some(CertificateSeen {
            serial: String::new(),
            authority: None,
            expires,
        });
        published.certificates.insert(
            PodIndex(1),
            CertificatesSeen {
                clients: None,
                peers,
            },
        );
    }
    let commands = |fault| -> Vec<String> {
        let found = findings_after(&samples::options(), &[], fault).into_iter();
        found
            .filter(|finding| finding.code == "certificate_expires")
            .map(|finding| finding.command)
            .collect()
    };
    assert_eq!(
        commands(|published, _| expire_in(published, 2)),
        ["dcos-etcd pod restart etcd-1"]
    );
    assert_eq!(commands(|published, _| expire_in(published, 300)), [""; 0]);
}

#[test]
fn each_fault_of_the_production_example_adds_its_finding() {
    use Severity::{Serious, Warning};
    let example = include_str!("../../../../config/examples/production-mesos.json");
    let mut options = with(&samples::options(), example);
    let usual = findings(&options, &[]);
    let added = |options: &Options, fault| -> Vec<_> {
        let all = findings_after(options, &[], fault).into_iter();
        all.filter(|finding| !usual.contains(finding))
            .map(|finding| (finding.code, finding.severity))
            .collect()
    };
    let cases: [(&str, Severity, Fault); 7] = [
        ("ca_unusable", Serious, |_, facts| {
            facts.ca_failure = Some(String::new())
        }),
        ("open_api", Serious, |_, facts| facts.is_api_open = true),
        ("open_state", Serious, |_, facts| {
            facts.is_state_world_writable = true
        }),
        ("no_standby", Warning, |_, facts| facts.standbys.clear()),
        ("standby_not_validated", Warning, |_, facts| {
            facts.standbys[0].version = None
        }),
        ("standby_differs", Warning, |_, facts| {
            facts.standbys[0].version = Some("9.0.0".to_owned())
        }),
        ("standby_not_ready", Serious, |_, facts| {
            facts.standbys[0].problems.push(String::new())
        }),
    ];
    for (code, severity, fault) in cases {
        assert_eq!(added(&options, fault), [(code.to_owned(), severity)]);
    }
    options.scheduler.tls_certificate = None;
    assert_eq!(
        added(&options, |_, _| {}),
        [("no_api_tls".to_owned(), Serious)]
    );
}

/// Codes that neither the simulation nor this file triggers, each with a test that does.
#[rustfmt::skip]
const TRIGGERED_BY: &[(Code, &str)] = &[
    (Code::TooLittleMemory, "crates/planner/tests/plans/lent_memory.rs the_command_helps_all_killed_members_at_once"),
    (Code::NoStore, "tests/tests/system/zookeeper.rs the_state_outlives_the_schedulers_host"),
    (Code::NotAdopted, "tests/tests/system/zookeeper.rs the_state_outlives_the_schedulers_host"),
    (Code::NoSpace, "scheduler/src/http/tests/page/parts.rs the_next_step_follows_the_headline"),
    (Code::DataDiffers, "crates/planner/tests/plans/corruption.rs nothing_is_done_where_nobody_knows_who_is_right"),
    (Code::DataBehind, "crates/planner/tests/reached.rs data_that_is_older"),
    (Code::AgentDrained, "crates/planner/tests/plans/planned_maintenance.rs the_reason_names_a_drained_agent"),
    (Code::AgentDeactivated, "crates/planner/tests/plans/planned_maintenance.rs nothing_restarts_on_a_deactivated_agent"),
    (Code::EarlierService, "crates/planner/tests/placing/main.rs nothing_is_founded_beside_an_earlier_service"),
    (Code::AgentsNotListed, "tests/tests/system/plain_mesos.rs a_missing_credential_is_named_and_others_get_offers"),
    (Code::CannotBePlaced, "tests/tests/system/placement.rs places_that_cannot_be_are_told_at_once"),
    (Code::NoSpareAgent, "crates/planner/tests/plans/conditions.rs too_few_agents_are_a_warning"),
    (Code::NoCertificates, "crates/planner/tests/plans/tls.rs members_run_on_while_the_scheduler_cannot_sign"),
    (Code::ProgramMissing, "crates/planner/tests/plans/conditions.rs a_binary_is_missing"),
    (Code::EtcdRefused, "crates/planner/tests/plans/another_etcd.rs what_members_run_decides_and_not_what_they_were_given"),
    (Code::GrowthRefused, "crates/planner/tests/plans/resizing.rs a_reservation_that_is_dropped"),
    (Code::VolumeUnread, "crates/planner/tests/plans/conditions.rs a_former_volume_needs_an_operator"),
    (Code::VolumeUnwritable, "crates/planner/tests/plans/conditions.rs a_former_volume_needs_an_operator"),
    (Code::ClientsRenew, "tests/tests/system/tls/kinds.rs operators_bring_certificates"),
    (Code::CollectingOffers, "crates/planner/tests/placing/main.rs offers_are_collected_for_a_moment"),
    (Code::RestoreIsStaging, "crates/planner/tests/plans/staged_restore.rs no_other_plan_stops_a_member_that_stages"),
    (Code::ZoneLost, "crates/planner/tests/plans/moved_hosts.rs a_lost_zone_is_named_with_the_option_that_holds_its_pod"),
    (Code::CaExpires, "scheduler/src/controllers/certificates/tests.rs an_expiring_authority_is_a_condition"),
    (Code::ApiCertificateExpires, "scheduler/src/controllers/certificates/api_tls.rs an_expired_certificate_is_a_condition"),
    (Code::CredentialsUnusable, "scheduler/src/api/access.rs changes_of_the_token_file_apply_at_once"),
    (Code::RotationWaits, "scheduler/src/controllers/certificates/tests.rs the_encryption_key_changes_once_every_standby_has_the_new_one"),
    (Code::SharedClientCa, "scheduler/src/controllers/certificates/tests.rs the_api_must_not_trust_the_ca_of_clients"),
    (Code::MemberNamesUser, "tests/tests/system/secrets.rs a_user_with_the_name_of_a_members_certificate_is_reported"),
    (Code::MigrationIncomplete, "tests/tests/system/migrate.rs from_diverged_members_of_etcd_3_3"),
    (Code::TokensUnchecked, "scheduler/src/api/admin_router.rs a_cluster_without_logins_is_noticed"),
    (Code::DatabaseFillsUp, "scheduler/src/controllers/keyspace/usage.rs from_80_percent_on_a_prefix_is_named_but_never_a_key"),
    (Code::ComparisonFailed, "scheduler/src/controllers/keyspace/comparing.rs a_failed_round_is_reported"),
    (Code::PartialRestore, "scheduler/src/controllers/prefix_restore/mod.rs one_runs_at_a_time_until_it_is_stopped_for_good"),
];

fn codes_of(
    options: &Options,
    change: impl FnOnce(&mut Model, &mut SchedulerFacts),
) -> Vec<Code> {
    let (mut model, mut scheduler) =
        (samples::healthy_model(), SchedulerFacts::default());
    model.target = target(options, model.target.program.clone());
    change(&mut model, &mut scheduler);
    let published = samples::published(&model);
    let conditions = evaluate(&Facts {
        published: &published,
        options,
        samples: &[],
        scheduler,
    });
    conditions.iter().map(|condition| condition.code).collect()
}

#[test]
fn every_code_has_a_trigger() {
    type Change = fn(&mut Model, &mut SchedulerFacts);
    fn answer(model: &mut Model) -> &mut MemberAnswer {
        model
            .observed
            .probes_mut()
            .next()
            .unwrap()
            .answer
            .as_mut()
            .unwrap()
    }
    fn standby(version: Option<&str>, problems: &[&str]) -> Vec<StandbyStatus> {
        let problems = problems.iter().map(ToString::to_string).collect();
        vec![StandbyStatus {
            version: version.map(str::to_owned),
            problems,
            ..StandbyStatus::default()
        }]
    }
    let of_state: &[(Code, Change)] = &[
        (Code::Alarm, |model, _| {
            answer(model).errors.push("etcdserver: no leader".into())
        }),
        (Code::CorruptAlarm, |model, _| {
            answer(model)
                .errors
                .push("memberID:177 alarm:CORRUPT ".into())
        }),
        (Code::EtcdBugs, |model, _| {
            answer(model).version = "3.5.10".into()
        }),
        (Code::DatabaseExceedsMemory, |model, _| {
            answer(model).db_size_bytes = 1500 << 20
        }),
        (Code::OptionsRefused, |model, _| {
            model.observed.target_errors.push("wrong".into())
        }),
        (Code::OptionsOverridden, |model, _| {
            model.observed.set_since.push("node.mem".into())
        }),
        (Code::AuthNotApplied, |model, _| {
            model.observed.authentication_refused = Some((model.clock, "no".into()))
        }),
        (Code::UnknownReservation, |model, _| {
            model.observed.unknown_reservations = ["r".to_owned()].into()
        }),
        (Code::CertificateExpires, |model, _| {
            let peers = Some(CertificateSeen {
                serial: String::new(),
                authority: None,
                expires: model.clock,
            });
            model.seen_mut(PodIndex(0)).unwrap().certificates = Some(CertificatesSeen {
                clients: None,
                peers,
            });
        }),
        (Code::ManyOpenFiles, |model, _| {
            let open_files = Some(OpenFiles {
                used: 900,
                limit: 1024,
            });
            let at = model.clock;
            model.seen_mut(PodIndex(0)).unwrap().disk_room = Some(DiskRoom {
                at,
                free_bytes: 0,
                snapshot_bytes: 0,
                log_end: None,
                has_no_log: false,
                log_since: at,
                data_bytes: 0,
                etcd: Some(EtcdSigns {
                    serves: true,
                    open_files,
                }),
            });
        }),
        (Code::SlowDisk, |_, facts| {
            facts.slow_disks.push((PodIndex(0), 900))
        }),
        (Code::CaUnusable, |_, facts| {
            facts.ca_failure = Some("no key".into())
        }),
        (Code::OpenApi, |_, facts| facts.is_api_open = true),
        (Code::RestartNeeded, |_, facts| {
            facts.changed_here.push("options.json".into())
        }),
        (Code::OpenState, |_, facts| {
            facts.is_state_world_writable = true
        }),
        (Code::StandbyNotValidated, |_, facts| {
            facts.standbys = standby(None, &[])
        }),
        (Code::StandbyDiffers, |_, facts| {
            facts.standbys = standby(Some("9.0.0"), &[])
        }),
        (Code::StandbyNotReady, |_, facts| {
            facts.standbys = standby(None, &["no key"])
        }),
        (Code::BackupsFail, |_, facts| {
            facts.backup_warnings.push(Warning::Late(9))
        }),
        (Code::BackupTrouble, |_, facts| {
            facts
                .backup_warnings
                .push(Warning::NotVerified("no".into()))
        }),
        (Code::BackupStoreChanged, |_, facts| {
            facts.backup_warnings.push(Warning::StoreChanged {
                url: "u".into(),
                count: 1,
            })
        }),
        (Code::NoVerifiedBackup, |_, facts| {
            facts.backup_age = Some(Duration::ZERO)
        }),
        (Code::BackupDamaged, |_, facts| {
            (facts.backup_age, facts.last_verification) =
                (Some(Duration::ZERO), Some(false))
        }),
    ];
    let of_options = [
        (Code::OneMember, r#"{"node": {"count": 1}}"#),
        (
            Code::UnsafeFlag,
            r#"{"etcd": {"extra_flags": ["--max-wals=0"]}}"#,
        ),
        (Code::NoStandby, r#"{"scheduler": {"standby": true}}"#),
        (
            Code::PlaintextAccepted,
            r#"{"etcd": {"tls_enabled": true}}"#,
        ),
        (
            Code::SelfSigned,
            r#"{"etcd": {"tls_enabled": true, "use_auto_tls": true}}"#,
        ),
    ];
    let defaults = samples::options();
    let mut triggered = codes_of(&defaults, |_, _| {});
    for (code, change) in of_state {
        assert!(codes_of(&defaults, change).contains(code), "{code}");
        triggered.push(*code);
    }
    for (code, file) in of_options {
        assert!(
            codes_of(&with(&defaults, file), |_, _| {}).contains(&code),
            "{code}"
        );
        triggered.push(code);
    }
    let simulated = include_str!("../../../../crates/planner/tests/simulation/codes.txt");
    triggered.extend(simulated.lines().map(Code::named));
    for (code, test) in TRIGGERED_BY {
        let (file, name) = test.split_once(' ').unwrap();
        let source =
            std::fs::read_to_string(format!("{}/../{file}", env!("CARGO_MANIFEST_DIR")))
                .unwrap();
        assert!(
            source.contains(&format!("fn {name}(")),
            "{code}: there is no {test}"
        );
        triggered.push(*code);
    }
    let missing: Vec<_> = Code::ALL
        .iter()
        .filter(|code| !triggered.contains(code))
        .collect();
    assert!(missing.is_empty(), "no test triggers {missing:?}");
}
