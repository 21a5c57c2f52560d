//! Tests the findings of `doctor`. Suggested commands that only set options are applied here. The
//! system tests in `doctor::` run the other commands.

mod triggers;

use std::time::Duration;

use etcd_api::doctor::{DoctorReport, Finding, Severity};
use etcd_conditions::Code;
use etcd_config::load::Origin;
use etcd_config::{Asked, GivenOptions, Options, judge_change};
use etcd_launch::SlotName;
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};
use etcd_planner::model::state::Compaction;
use etcd_planner::status::facts::{ComponentFacts, StandbyFacts};
use etcd_planner::{Model, Timestamp};
use serde_json::json;

use crate::options_gate::target::target;
use crate::samples;

/// Returns the `doctor` findings for a service with these options, a database of 1,500 MB and a
/// verified backup.
fn findings(options: &Options) -> Vec<Finding> {
    findings_with_fault(options, |_, _| {})
}

/// A function that introduces a fault into a healthy model and its facts.
type Fault = fn(&mut Model, &mut ComponentFacts);

fn findings_with_fault(options: &Options, fault: Fault) -> Vec<Finding> {
    let mut model = samples::healthy_model();
    model.target = target(options, model.target.program.clone());
    for slot in model.state.edit_slots().values_mut() {
        *slot.edit_launch_config() = Some(model.target.launch_config(model.target.tls));
    }
    for answer in model.observed.probes_mut().flat_map(|it| &mut it.answer) {
        answer.db_size_bytes = 1500 << 20;
        answer.version = options.etcd.version.clone().unwrap_or("3.5.10".to_owned());
    }
    let scheduler = &options.scheduler;
    let mut facts = ComponentFacts {
        options: options.clone(),
        etcd_bugs: super::etcd_bugs(&samples::published(&model)),
        standbys: vec![StandbyFacts {
            version: Some(env!("CARGO_PKG_VERSION").to_owned()),
            ..StandbyFacts::default()
        }],
        ..ComponentFacts::default()
    };
    facts.process.version = env!("CARGO_PKG_VERSION");
    facts.process.is_on_dcos = scheduler.dcos_url.is_some();
    facts.backups.newest_age = Some(Duration::ZERO);
    facts.backups.last_verification = Some(true);
    facts.access.is_api_open =
        scheduler.token_file.is_none() && scheduler.dcos_url.is_none();
    facts.access.is_state_world_writable =
        scheduler.zookeeper.is_some() && scheduler.zookeeper_credentials.is_none();
    facts.certificates.default_key_file = scheduler.state_dir.join(super::KEY_FILE);
    facts.rebuild.has_encryption_key = scheduler.ca_key_file.is_some()
        || options.etcd.tls_ca_key_uri.is_some()
        || !options.etcd.tls_ca_key_secret.is_empty();
    fault(&mut model, &mut facts);
    DoctorReport::from_conditions(samples::conditions(&model, facts), "dcos-etcd")
        .findings
}

fn with_options_file(options: &Options, file: &str) -> Options {
    GivenOptions::parse(file.as_bytes(), &Origin::Request)
        .unwrap()
        .applied_to(options)
}

#[test]
fn the_compaction_of_etcd_is_reported_where_it_is_set() {
    let finding = |etcd: &str| {
        let options =
            with_options_file(&samples::options(), &format!(r#"{{"etcd": {{{etcd}}}}}"#));
        let mut findings = findings(&options).into_iter();
        findings.find(|finding| finding.code == "unsafe_compaction")
    };
    assert_eq!(finding(""), None);
    for (etcd, fix) in [
        (
            r#""auto_compaction_period": 3600"#,
            "--set etcd.auto_compaction_period=0",
        ),
        (
            r#""auto_compaction_revisions": 9"#,
            "--set etcd.auto_compaction_revisions=0",
        ),
        (
            r#""auto_compaction_period": 60, "reclaim_history": false"#,
            "--set etcd.auto_compaction_period=0 --set etcd.reclaim_history=true",
        ),
    ] {
        let finding = finding(etcd).expect(etcd);
        assert!(format!("{finding:?}").contains("etcd#22376"), "{finding:?}");
        assert!(finding.command.ends_with(fix), "{finding:?}");
    }
}

#[test]
fn each_command_is_accepted_and_removes_its_finding() {
    let file = r#"{"node": {"count": 1}, "etcd": {"tls_enabled": true, "use_auto_tls": true},
        "backup": {"schedule": ""}}"#;
    let mut options = with_options_file(&samples::options(), file);
    let (mut fixed_findings, checksum) = (Vec::new(), "0".repeat(64));
    while let Some(finding) = findings(&options)
        .into_iter()
        .find(|it| it.command.contains("--set"))
    {
        assert!(
            !fixed_findings.contains(&finding),
            "{finding:?} is still there"
        );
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
                "SHA256" => &checksum,
                "3.6.NEWEST_PATCH" => "3.6.18",
                value => value,
            };
            file[section][key] = serde_json::from_str(value).unwrap_or(json!(value));
        }
        let timing = if finding.command.starts_with("dcos-etcd") {
            Asked::WhileRunning
        } else {
            Asked::AtStart
        };
        let changed = with_options_file(&options, &file.to_string());
        judge_change(&options, &changed, timing).unwrap();
        let keeps_ca = changed.signer() == options.signer();
        assert!(
            keeps_ca || !options.etcd.tls_enabled,
            "{finding:?} is refused"
        );
        options = changed;
        fixed_findings.push(finding);
    }
    let codes: std::collections::BTreeSet<_> =
        fixed_findings.iter().map(|it| it.code.as_str()).collect();
    expect_test::expect![[r#"
        database_exceeds_memory
        etcd_bugs
        local_backups
        no_api_tls
        no_auth
        no_backup_schedule
        no_client_certificates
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
fn commands_for_the_package_use_only_its_options() {
    let store = json!({"backup": {"store": "s3://b/f"}});
    let tls = json!({"etcd": {"tls_enabled": true}});
    for file in [
        json!({}),
        store.clone(),
        tls.clone(),
        etcd_config::merged(store, &tls),
    ] {
        let mut options = with_options_file(&samples::options(), &file.to_string());
        options.scheduler.dcos_url = Some("http://127.0.0.1".to_owned());
        for finding in findings(&options) {
            let mut changed = options.clone();
            for setting in finding.command.split(" --set ").skip(1) {
                let (option, _) = setting.split_once('=').unwrap();
                let row = etcd_config::find_option(option).unwrap();
                assert!(!row.is_set_by_package(), "{file}: {finding:?}");
                if option == "etcd.tls_ca_key_uri" {
                    assert!(finding.text.contains("Keep the current key"), "{finding:?}");
                    changed.etcd.tls_ca_key_uri = Some("http://127.0.0.1/key".to_owned());
                } else if option == "scheduler.zookeeper" {
                    changed.scheduler.zookeeper = Some("zk://127.0.0.1:2181".to_owned());
                }
            }
            assert_eq!(changed.check().0, [], "{file}: {finding:?}");
        }
    }
}

#[test]
fn the_production_examples_leave_only_what_depends_on_the_site() {
    for file in [
        include_str!("../../../../config/examples/production-mesos.json"),
        include_str!("../../../../config/examples/production-dcos.json"),
    ] {
        let mut options = with_options_file(&samples::options(), file);
        if options.scheduler.zookeeper.is_none() {
            // Add the defaults that the DC/OS package sets.
            options.scheduler.zookeeper = Some("zk://master.mesos:2181".to_owned());
            options.scheduler.dcos_url = Some("http://master.mesos".to_owned());
        }
        assert_eq!(options.check().0, []);
        let codes: Vec<_> = findings(&options).into_iter().map(|it| it.code).collect();
        assert_eq!(codes, ["etcd_bugs", "one_zone"]);
        options.scheduler.zookeeper_credentials = None;
        let found = findings(&options);
        assert!(found.iter().any(|it| it.code == "open_state"), "{found:?}");
    }
}

#[test]
fn expiring_certificates_are_found_until_they_are_renewed() {
    fn expire_in(model: &mut Model, days: u64) {
        let expires = Timestamp(model.clock.0 + days * 86_400_000);
        let peers = Some(CertificateSeen {
            serial: String::new(),
            authority: None,
            expires,
        });
        model.update_seen(SlotName::of(1), |seen| {
            seen.certificates = Some(CertificatesSeen {
                clients: None,
                peers,
            })
        });
    }
    let commands = |fault| -> Vec<String> {
        let found = findings_with_fault(&samples::options(), fault).into_iter();
        found
            .filter(|finding| finding.code == "certificate_expires")
            .map(|finding| finding.command)
            .collect()
    };
    assert_eq!(
        commands(|model, _| expire_in(model, 2)),
        ["dcos-etcd pod restart etcd-1"]
    );
    assert_eq!(commands(|model, _| expire_in(model, 300)), [""; 0]);
}

#[test]
fn each_fault_of_the_production_example_adds_its_finding() {
    use Severity::{Serious, Warning};
    let example = include_str!("../../../../config/examples/production-mesos.json");
    let mut options = with_options_file(&samples::options(), example);
    let baseline_findings = findings(&options);
    let added_findings = |options: &Options, fault| -> Vec<_> {
        let all = findings_with_fault(options, fault).into_iter();
        all.filter(|finding| !baseline_findings.contains(finding))
            .map(|finding| (finding.code, finding.severity))
            .collect()
    };
    let cases: [(&str, Severity, Fault); 7] = [
        ("ca_unusable", Serious, |_, facts| {
            facts.certificates.ca_failure = Some(String::new())
        }),
        ("open_api", Serious, |_, facts| {
            facts.access.is_api_open = true
        }),
        ("open_state", Serious, |_, facts| {
            facts.access.is_state_world_writable = true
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
        assert_eq!(
            added_findings(&options, fault),
            [(code.to_owned(), severity)]
        );
    }
    options.scheduler.tls_certificate = None;
    assert_eq!(
        added_findings(&options, |_, _| {}),
        [("no_api_tls".to_owned(), Serious)]
    );
}

#[test]
fn stalled_disks_explain_an_outage_if_they_cost_the_quorum() {
    let model = triggers::model_with_silent_members();
    for (fsyncs_ms, advice) in [
        ([6000, 6000], "Stop other work on the disk"),
        ([6000, 200], "Ask a member with"),
    ] {
        let facts = ComponentFacts {
            slow_disks: (0..).map(SlotName::of).zip(fsyncs_ms).collect(),
            ..ComponentFacts::default()
        };
        let conditions = samples::conditions(&model, facts);
        let step = etcd_api::next_step::most_urgent(&conditions).unwrap();
        assert_eq!(step.code, Code::ShutOut);
        assert!(step.remedies[0].text.starts_with(advice), "{step}");
    }
}

/// Returns the cause of each condition of `model` that has `code`.
fn causes(model: &Model, code: Code) -> Vec<String> {
    let conditions = samples::conditions(model, ComponentFacts::default()).into_iter();
    let found = conditions.filter(|condition| condition.code == code);
    found.map(|condition| condition.cause).collect()
}

#[test]
fn an_alarm_is_listed_once() {
    let mut model = samples::healthy_model();
    for answer in model
        .observed
        .probes_mut()
        .flat_map(|probe| &mut probe.answer)
    {
        answer.errors = vec!["memberID:177 alarm:NOSPACE ".into()];
    }
    let leaderless_probe = model
        .seen_mut(SlotName::of(2))
        .unwrap()
        .probe_mut()
        .unwrap();
    leaderless_probe.answer.as_mut().unwrap().errors =
        vec!["etcdserver: no leader".into()];
    let warnings = causes(&model, Code::Alarm);
    let [alarm, leaderless] = warnings.as_slice() else {
        panic!("{warnings:?}");
    };
    let expected_prefix =
        "alarm NOSPACE of member b1 (etcd-1): the database is full, so ";
    assert!(alarm.starts_with(expected_prefix), "{alarm}");
    assert_eq!(leaderless, "etcd-2: etcdserver: no leader");
}

/// Returns a healthy model in which the database of `etcd-1` has this file size and this size in
/// use, both in percent of the quota.
fn model_with_database_size(file_percent: u64, in_use_percent: u64) -> Model {
    let mut model = samples::healthy_model();
    let quota = model.target.tuning.quota_backend_bytes;
    let probe = model
        .seen_mut(SlotName::of(1))
        .unwrap()
        .probe_mut()
        .unwrap();
    let answer = probe.answer.as_mut().unwrap();
    answer.db_size_bytes = (quota * file_percent).div_ceil(100);
    answer.db_size_in_use_bytes = (quota * in_use_percent).div_ceil(100);
    model
}

#[test]
fn status_warns_from_80_percent_of_the_quota_on() {
    assert_eq!(
        causes(&model_with_database_size(79, 79), Code::DatabaseFillsUp),
        [""; 0]
    );
    let warning =
        causes(&model_with_database_size(80, 80), Code::DatabaseFillsUp).concat();
    assert!(
        warning.starts_with("The database of etcd-1 fills 80 %"),
        "{warning}"
    );
}

#[test]
fn a_large_file_with_free_space_is_no_risk_while_history_is_reclaimed() {
    let mut model = model_with_database_size(90, 50);
    assert_eq!(causes(&model, Code::DatabaseFillsUp).len(), 1);

    model.state.edit_maintenance().reclaim.compaction = Some(Compaction {
        revision: 2,
        next_from: 4,
        is_done: true,
        lowest_in_use: None,
    });
    for keeps_history in [false, true] {
        model.target.keeps_history = keeps_history;
        assert_eq!(
            causes(&model, Code::DatabaseFillsUp).len(),
            usize::from(keeps_history)
        );
    }
}
