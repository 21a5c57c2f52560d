//! The commands that only set options are applied here. The system test `doctor::` types the others.

use etcd_api::doctor::Finding;
use etcd_config::load::Origin;
use etcd_config::{Asked, GivenOptions, Options, judge_change};
use etcd_launch::PodIndex;
use etcd_planner::Timestamp;
use etcd_planner::observed::{CertificateSeen, CertificatesSeen};
use serde_json::json;

use super::checks::{Facts, run};
use crate::controllers::options::target::target;
use crate::samples;
use crate::told::history::Sample;

/// The findings for a service with 1,500 MB and a verified backup, once it has these options.
fn findings(options: &Options, samples: &[Sample]) -> Vec<Finding> {
    let mut published = samples::published(&samples::healthy_model());
    published.target = target(options, published.target.program.clone());
    for seat in published.record.seats.values_mut() {
        seat.wish.recipe = Some(published.target.recipe(published.target.tls));
    }
    for answer in published.probes.values_mut().flat_map(|it| &mut it.answer) {
        answer.db_size_bytes = 1500 << 20;
        answer.version = options.etcd.version.clone().unwrap_or("3.5.10".to_owned());
    }
    let facts = Facts {
        published: &published,
        options,
        is_on_dcos: false,
        samples,
        has_backup: true,
        unsaved_for: None,
        backup_failure: None,
        last_verification: Some(true),
        ca_expiry: None,
        api_expiry: None,
    };
    run(&facts).findings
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
    let codes: std::collections::BTreeSet<_> = fixed.iter().map(|it| &it.code).collect();
    assert_eq!(codes.len(), 13, "{codes:?}");
}

#[test]
fn the_production_examples_leave_only_what_depends_on_the_site() {
    for file in [
        include_str!("../../../../config/examples/production-mesos.json"),
        include_str!("../../../../config/examples/production-dcos.json"),
    ] {
        let mut options = with(&samples::options(), file);
        // The DC/OS package has this default.
        options
            .scheduler
            .zookeeper
            .get_or_insert("zk://master.mesos:2181".to_owned());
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
    let mut options = samples::options();
    options.scheduler.tls_certificate = Some("/api.crt".into());
    let commands = |days: u64, expiry: Option<&str>| {
        let mut published = samples::published(&samples::healthy_model());
        let peers = Some(CertificateSeen {
            serial: String::new(),
            authority: None,
            expires: Timestamp(published.at.0 + days * 86_400_000),
        });
        published.certificates.insert(
            PodIndex(1),
            CertificatesSeen {
                clients: None,
                peers,
            },
        );
        let facts = Facts {
            published: &published,
            options: &options,
            is_on_dcos: false,
            samples: &[],
            has_backup: true,
            unsaved_for: None,
            backup_failure: None,
            last_verification: Some(true),
            ca_expiry: expiry.map(str::to_owned),
            api_expiry: expiry.map(str::to_owned),
        };
        let found = run(&facts).findings.into_iter();
        found
            .filter(|it| it.code.ends_with("_expires"))
            .map(|it| it.command)
            .collect::<Vec<_>>()
    };
    let expected = [
        "dcos-etcd plan start rotate-ca",
        "cp NEW_CERTIFICATE '/api.crt'",
        "dcos-etcd pod restart etcd-1",
    ];
    assert_eq!(commands(2, Some("It expires in 2 days")), expected);
    assert_eq!(commands(300, None), [""; 0]);
}
