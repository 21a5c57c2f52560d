//! The commands that only set options are applied here. The system test `doctor::` types the others.

mod triggers;

use std::time::Duration;

use etcd_api::doctor::{DoctorReport, Finding, Severity};
use etcd_api::status::StandbyStatus;
use etcd_config::load::Origin;
use etcd_config::{Asked, GivenOptions, Options, judge_change};
use etcd_launch::SlotName;
use etcd_planner::Timestamp;
use etcd_planner::model::observed::{CertificateSeen, CertificatesSeen};
use serde_json::json;

use super::{Facts, SchedulerFacts, evaluate};
use crate::adapters::store::StandbyReport;
use crate::options_gate::target::target;
use crate::samples;
use crate::state::published::Published;

/// The findings for a service with 1,500 MB and a verified backup, once it has these options.
fn findings(options: &Options) -> Vec<Finding> {
    findings_after(options, |_, _| {})
}

type Fault = fn(&mut Published, &mut SchedulerFacts);

fn findings_after(options: &Options, fault: Fault) -> Vec<Finding> {
    let mut published = samples::published(&samples::healthy_model());
    published.target = target(options, published.target.program.clone());
    for slot in published.state.edit_slots().values_mut() {
        *slot.edit_launch_config() =
            Some(published.target.launch_config(published.target.tls));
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
        standbys: vec![StandbyReport {
            status: StandbyStatus {
                version: Some(env!("CARGO_PKG_VERSION").to_owned()),
                ..StandbyStatus::default()
            },
            ..StandbyReport::default()
        }],
        ..SchedulerFacts::default()
    };
    scheduler.rebuild.has_key = options.scheduler.ca_key_file.is_some()
        || options.etcd.tls_ca_key_uri.is_some()
        || !options.etcd.tls_ca_key_secret.is_empty();
    fault(&mut published, &mut scheduler);
    let conditions = evaluate(&Facts {
        published: &published,
        options,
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
fn the_compaction_of_etcd_is_reported_where_it_is_set() {
    let finding = |etcd: &str| {
        let options = with(&samples::options(), &format!(r#"{{"etcd": {{{etcd}}}}}"#));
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
    let mut options = with(&samples::options(), file);
    let (mut fixed, sum) = (Vec::new(), "0".repeat(64));
    while let Some(finding) = findings(&options)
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
                "3.6.NEWEST_PATCH" => "3.6.18",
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
        let mut options = with(&samples::options(), &file.to_string());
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
        let mut options = with(&samples::options(), file);
        if options.scheduler.zookeeper.is_none() {
            // The DC/OS package has these defaults.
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
    fn expire_in(published: &mut Published, days: u64) {
        let expires = Timestamp(published.at.0 + days * 86_400_000);
        let peers = Some(CertificateSeen {
            serial: String::new(),
            authority: None,
            expires,
        });
        published.certificates.insert(
            SlotName::of(1),
            CertificatesSeen {
                clients: None,
                peers,
            },
        );
    }
    let commands = |fault| -> Vec<String> {
        let found = findings_after(&samples::options(), fault).into_iter();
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
    let usual = findings(&options);
    let added = |options: &Options, fault| -> Vec<_> {
        let all = findings_after(options, fault).into_iter();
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
            facts.standbys[0].status.version = None
        }),
        ("standby_differs", Warning, |_, facts| {
            facts.standbys[0].status.version = Some("9.0.0".to_owned())
        }),
        ("standby_not_ready", Serious, |_, facts| {
            facts.standbys[0].status.problems.push(String::new())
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

#[test]
fn stalled_disks_explain_an_outage_if_they_cost_the_quorum() {
    use etcd_conditions::{Code, Condition, Remedy};

    let mut published = samples::published(&samples::healthy_model());
    published.conditions = vec![
        Condition::of_service(Code::ShutOut, "no answer")
            .with([Remedy::manual("Check the network")]),
    ];
    for (fsyncs_ms, advice) in [
        ([6000, 6000], "Stop other work on the disk"),
        ([6000, 200], "Check the network"),
    ] {
        let slow_disks = (0..).map(SlotName::of).zip(fsyncs_ms).collect();
        let scheduler = SchedulerFacts {
            slow_disks,
            ..SchedulerFacts::default()
        };
        let conditions = evaluate(&Facts {
            published: &published,
            options: &Options::default(),
            scheduler,
        });
        let step = etcd_api::next_step::most_urgent(&conditions).unwrap();
        assert!(step.remedies[0].text.starts_with(advice), "{step}");
    }
}
