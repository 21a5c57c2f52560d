//! Every option, changed in a service that runs: taken, and at what cost to its
//! members, or refused, and why.

use std::path::PathBuf;

use etcd_config::load::Origin;
use etcd_config::{
    Asked, GivenOptions, OptionRow, Options, Refusal, Value, changes, judge_change,
    option_table,
};

/// The options of a service that runs.
fn running() -> Options {
    let mut options = Options::default();
    options.scheduler.masters = vec!["127.0.0.1:5050".to_owned()];
    options.scheduler.etcd_dir = Some(PathBuf::from("/opt/etcd"));
    options
}

fn given(json: &str) -> GivenOptions {
    GivenOptions::parse(json.as_bytes(), &Origin::Request).expect("good options")
}

/// One option as JSON with its section.
fn one(option: &str, value: &str) -> String {
    let (section, key) = option.split_once('.').expect("a dotted name");
    format!("{{\"{section}\": {{\"{key}\": {value}}}}}")
}

/// The class of each change, or every reason against, in one line.
fn verdict(old: &Options, new: &Options, asked: Asked) -> String {
    let shown = |refusal: &Refusal| {
        assert!(
            refusal.to_string().contains(&refusal.reason),
            "{refusal} {refusal:?}"
        );
        format!("{}: {}", refusal.option, refusal.reason)
    };
    match judge_change(old, new, asked) {
        Ok(changes) => changes
            .iter()
            .map(|change| format!("{} {}", change.option, change.class.as_str()))
            .collect::<Vec<_>>()
            .join(", "),
        Err(refusals) => format!(
            "refused {}",
            refusals.iter().map(shown).collect::<Vec<_>>().join("; ")
        ),
    }
}

/// Option, another value, and what becomes of it: where not any value will do.
const ROWS: &[(&str, &str, &str)] = &[
    ("service.name", "\"other\"", "refused: Install a second"),
    ("service.user", "\"etcd\"", "rolling_replace"),
    (
        "service.service_account",
        "\"robot\"",
        "refused: the principal would become",
    ),
    ("service.service_account_secret", "\"a/b\"", "scheduler"),
    ("service.role", "\"team\"", "scheduler"),
    ("service.pre_reserved_role", "\"ssd\"", "scheduler"),
    ("service.region", "\"north\"", "free"),
    (
        "service.principal",
        "\"me\"",
        "refused: a framework cannot change its Mesos principal",
    ),
    ("service.virtual_network_name", "\"calico\"", "free"),
    ("service.virtual_network_plugin_labels", "\"a:b\"", "free"),
    ("service.virtual_network_domain", "\"example.org\"", "free"),
    ("service.log_level", "\"DEBUG\"", "scheduler"),
    ("service.deploy_strategy", "\"serial\"", "free"),
    ("service.update_strategy", "\"parallel\"", "free"),
    ("service.replace_after", "60", "free"),
    ("service.reseed_after", "600", "free"),
    ("service.replace_framework", "\"f-0001\"", "scheduler"),
    ("node.count", "5", "scale"),
    ("node.placement_constraint", "\"@zone:UNIQUE\"", "free"),
    ("node.disk_type", "\"MOUNT\"", "rolling_replace"),
    (
        "node.disk_profiles",
        "[\"fast\"]",
        "refused: Only MOUNT disks",
    ),
    ("etcd.client_port", "2479", "resize"),
    ("etcd.metrics_port", "2381", "resize"),
    ("etcd.tls_ca", "\"managed\"", "free"),
    ("etcd.client_cert_auth", "true", "refused: it needs"),
    ("etcd.auth_enabled", "true", "refused: it needs"),
    (
        "etcd.tls_extra_names",
        "[\"lb.example.org\"]",
        "rolling_restart",
    ),
    ("scheduler.standby", "true", "refused: it needs"),
    ("scheduler.cpus", "1", "scheduler"),
    ("scheduler.mem", "512", "scheduler"),
    ("scheduler.disk", "1024", "scheduler"),
    (
        "scheduler.placement_constraint",
        "\"rack:IS:a\"",
        "scheduler",
    ),
    ("etcd.root_password", "\"/x\"", "free"),
    ("etcd.tls_ca_key_uri", "\"http://x/y\"", "scheduler"),
    ("etcd.tls_ca_key_secret", "\"a/b\"", "scheduler"),
    ("etcd.tls_certificate", "\"/x\"", "refused: TLS needs"),
    ("etcd.tls_key", "\"/x\"", "refused: TLS needs"),
    ("etcd.tls_ca_certificate", "\"/x\"", "refused: TLS needs"),
    ("etcd.tls_ca_key", "\"/x\"", "refused: TLS needs"),
    (
        "etcd.initial_cluster_token",
        "\"x\"",
        "refused: cluster's identity",
    ),
    ("etcd.reclaim_history", "false", "free"),
    ("etcd.defragment_every", "60", "free"),
    ("etcd.defragment_schedule", "\"0 3 * * *\"", "free"),
    (
        "etcd.extra_flags",
        "\"--log-level=debug\"",
        "rolling_restart",
    ),
    ("etcd.uri", "\"http://x/e.tar.gz\"", "refused: not both"),
    ("etcd.sha256", SUM, "rolling_restart"),
    ("etcd.version", "\"3.5.30\"", "rolling_restart"),
    ("backup.restore_from", "\"http://x/y.db\"", "free"),
    ("backup.store", "\"s3://x/y\"", "scheduler"),
    ("backup.credentials", "\"/x\"", "scheduler"),
    ("backup.continuous", "true", "scheduler"),
    ("backup.continuous_window", "\"36h\"", "scheduler"),
    ("backup.take_over", "[\"89f0003e1ba6391a\"]", "scheduler"),
    ("backup.schedule", "\"3600\"", "scheduler"),
    ("scheduler.masters", "\"127.0.0.2:5050\"", "scheduler"),
    ("scheduler.mesos_credential", "\"/x\"", "scheduler"),
    ("scheduler.dcos_url", "\"http://x\"", "scheduler"),
    ("scheduler.tls_certificate", "\"/x\"", "refused: TLS needs"),
    ("scheduler.tls_key", "\"/x\"", "refused: TLS needs"),
    ("scheduler.client_ca", "\"/x\"", "refused: it needs"),
    ("scheduler.programs_listen", "\"127.0.0.1:1\"", "scheduler"),
    ("scheduler.ca_key_file", "\"/x\"", "scheduler"),
    ("scheduler.mesos_ca", "\"/x\"", "scheduler"),
    (
        "scheduler.mesos_certificate",
        "\"/x\"",
        "refused: TLS needs",
    ),
    ("scheduler.mesos_key", "\"/x\"", "refused: TLS needs"),
    ("scheduler.listen", "\"127.0.0.2:80\"", "scheduler"),
    ("scheduler.advertise_url", "\"http://x:80\"", "scheduler"),
    ("scheduler.state_dir", "\"/x\"", "scheduler"),
    ("scheduler.zookeeper", "\"zk://x:1/y\"", "scheduler"),
    ("scheduler.zookeeper_credentials", "\"/x\"", "scheduler"),
    ("scheduler.token_file", "\"/x\"", "scheduler"),
    ("scheduler.executor", "\"/x\"", "rolling_restart"),
    (
        "scheduler.executor_uri",
        "\"http://x/e\"",
        "refused: the SHA-256 sum",
    ),
    ("scheduler.executor_sha256", SUM, "rolling_restart"),
    ("scheduler.etcd_dir", "\"/x\"", "rolling_restart"),
    ("scheduler.log_format", "\"json\"", "scheduler"),
];

const SUM: &str = "\"5feceb66ffc86f38d952786c6d696c79c2dbc239dd4e91b46729d73a27fb57e9\"";

/// A new value for an option, and what becomes of the change. Without a row, any other value will
/// do, and the option table says what becomes of it.
fn change_of(row: &OptionRow) -> (String, &str) {
    if let Some((_, value, expected)) = ROWS.iter().find(|it| it.0 == row.name) {
        return ((*value).to_owned(), *expected);
    }
    let value = match (row.value)(&running()) {
        Value::Switch(on) => (!on).to_string(),
        Value::Whole(number) => (number + 1).to_string(),
        Value::Cpus(_) => "2".to_owned(),
        _ => panic!("{} needs a row", row.name),
    };
    (value, row.change.class.as_str())
}

#[test]
fn every_option_changed_at_a_start() {
    for row in option_table() {
        let (option, (value, expected)) = (row.name, change_of(row));
        let old = running();
        let new = given(&one(option, &value)).applied_to(&old);
        assert_eq!(changes(&old, &new).len(), 1, "{option}");
        let verdict = verdict(&old, &new, Asked::AtStart);
        match expected.strip_prefix("refused: ") {
            Some(words) => {
                assert!(
                    verdict.starts_with("refused ") && verdict.contains(words),
                    "{option}: {verdict}"
                );
            }
            None => assert_eq!(verdict, format!("{option} {expected}")),
        }
    }
}

/// What the process is made of and what it serves is taken at a start alone.
#[test]
fn every_option_changed_while_running() {
    for row in option_table().filter(|row| row.change.only_at_start) {
        let (option, (value, _)) = (row.name, change_of(row));
        let old = running();
        let new = given(&one(option, &value)).applied_to(&old);
        let verdict = verdict(&old, &new, Asked::WhileRunning);
        let expected = format!("restart the scheduler with {option} = ");
        assert!(verdict.contains(&expected), "{option}: {verdict}");
    }
}

#[test]
fn changes_that_depend_on_other_options() {
    #[track_caller]
    fn check(before: &str, change: &str, expected: &str) {
        let old = given(before).applied_to(&running());
        let new = given(change).applied_to(&old);
        let verdict = verdict(&old, &new, Asked::WhileRunning);
        assert!(verdict.contains(expected), "{change}: {verdict}");
    }
    let five = one("node.count", "5");
    check(
        &five,
        &one("node.count", "3"),
        "refused node.count: expected at least 5 members",
    );
    let allowed = r#"{"node": {"count": 3}, "service": {"allow_scale_in": true}}"#;
    check(
        &five,
        allowed,
        "service.allow_scale_in free, node.count scale",
    );
    check(
        &one("service.allow_scale_in", "true"),
        &one("node.count", "1"),
        "scale",
    );
    let network = one("service.virtual_network_enabled", "true");
    let name = one("service.virtual_network_name", "\"calico\"");
    check(
        &network,
        &name,
        "refused service.virtual_network_name: on a virtual network, the old and the new",
    );
    check(
        &network,
        &one("service.user", "\"etcd\""),
        "refused service.user: on a virtual network, the old and the new",
    );
    let off = one("service.virtual_network_enabled", "false");
    check(
        &network,
        &off,
        "service.virtual_network_enabled rolling_replace",
    );
    let domain = one("service.virtual_network_domain", "\"example.org\"");
    check(
        &network,
        &domain,
        "service.virtual_network_domain rolling_replace",
    );
    // The principal is what it was.
    let by_name = one("service.principal", "\"me\"");
    check(
        &by_name,
        &one("service.principal", "\"etcd-principal\""),
        "the principal would become \"etcd-principal\"",
    );
    check(
        "{}",
        &one("service.principal", "\"etcd-principal\""),
        "service.principal free",
    );
    // Every reason is told, and each option once.
    check(
        "{}",
        r#"{"service": {"name": "x"}, "etcd": {"initial_cluster_token": "y",
            "heartbeat_interval": 900}, "node": {"count": 1}}"#,
        "refused service.name: ",
    );
    let many = r#"{"service": {"name": "x"}, "etcd": {"initial_cluster_token": "y",
        "heartbeat_interval": 900}, "node": {"count": 1}}"#;
    let new = given(many).applied_to(&running());
    let refusals = judge_change(&running(), &new, Asked::AtStart).expect_err("refused");
    let options: Vec<&str> = refusals.iter().map(|refusal| refusal.option).collect();
    assert_eq!(
        options,
        [
            "service.name",
            "node.count",
            "etcd.initial_cluster_token",
            "etcd.election_timeout"
        ]
    );
}

#[test]
fn refusals_read_like_the_sdks() {
    let new = given(&one("node.count", "1")).applied_to(&running());
    let refusals = judge_change(&running(), &new, Asked::AtStart).expect_err("refused");
    assert_eq!(
        refusals[0].to_string(),
        "Field: 'node.count'; Transition: '3' => '1'; Message: 'expected at least 3 \
         members. To remove members, set service.allow_scale_in = true in the same \
         request, as in `update start --set node.count=1 --set service.allow_scale_in=true`'; Fatal: false"
    );
    let new = given(&one("etcd.election_timeout", "60")).applied_to(&running());
    let refusals = judge_change(&running(), &new, Asked::AtStart).expect_err("refused");
    let text = refusals[0].to_string();
    assert!(
        text.starts_with("Field: 'etcd.election_timeout'; Value: '60'; Message: '"),
        "{text}"
    );
}

#[test]
fn options_that_were_given_are_merged() {
    #[track_caller]
    fn check(base: &str, change: &str, expected: &str) {
        let merged = given(change).onto(&given(base));
        let expected: serde_json::Value = serde_json::from_str(expected).expect("JSON");
        assert_eq!(merged.to_json(), expected, "{change} onto {base}");
        // What is stored is read back as it was.
        assert_eq!(given(&merged.to_json().to_string()), merged);
    }
    check("{}", "{}", "{}");
    check(
        r#"{"node": {"count": 5, "cpus": 1.5}, "service": {"region": "north"}}"#,
        r#"{"node": {"cpus": 0.5}, "service": {"region": null}, "etcd": {}}"#,
        r#"{"node": {"count": 5, "cpus": 0.5}, "service": {"region": null}}"#,
    );
    check(
        r#"{"node": {"disk_profiles": ["a", "b"], "disk_type": "mount"}}"#,
        r#"{"node": {"disk_profiles": ["c"]}}"#,
        r#"{"node": {"disk_profiles": ["c"], "disk_type": "MOUNT"}}"#,
    );
    // The default, given on purpose, is given.
    check(
        "{}",
        r#"{"node": {"count": 3}}"#,
        r#"{"node": {"count": 3}}"#,
    );
    check(
        "{}",
        r#"{"node": {"placement_constraint": [["hostname", "UNIQUE"]]}}"#,
        r#"{"node": {"placement_constraint": "[[\"hostname\", \"UNIQUE\"]]"}}"#,
    );
}

#[test]
fn bad_documents_are_refused_with_everything_that_is_wrong() {
    let check = |text: &str, expected: &[&str]| {
        let errors = GivenOptions::parse(text.as_bytes(), &Origin::Request)
            .expect_err(text)
            .to_string();
        let lines: Vec<&str> = errors.lines().collect();
        assert_eq!(lines, expected, "{text}");
    };
    check(
        "{",
        &["request:1:1: invalid JSON: EOF while parsing an object"],
    );
    check(
        "[]",
        &[
            "the whole file is [] (request); expected an object of options, like \
          {\"node\": {\"count\": 3}}",
        ],
    );
    check(
        r#"{"node": {"count": 2, "cores": 1}, "etdc": {}, "etcd": {"quota": "1024"}}"#,
        &[
            "etcd.quota = \"1024\" is refused (request); allowed: a whole number of MB \
             from 16 to 102400, without quotes",
            "there is no option etdc (request)",
            "there is no option node.cores (request); did you mean node.count?",
            "node.count = 2 is refused (request); allowed: 1, 3, 5, 7 or 9",
        ],
    );
}

#[test]
fn objects_are_merged_and_lists_are_not() {
    let base = serde_json::json!({"a": {"b": 1, "c": [1, 2]}, "d": 1});
    let over = serde_json::json!({"a": {"c": [3]}, "d": {"e": 1}, "f": null});
    let expected = serde_json::json!({"a": {"b": 1, "c": [3]}, "d": {"e": 1}, "f": null});
    assert_eq!(etcd_config::merged(base, &over), expected);
}

#[test]
fn no_message_has_the_value_of_an_option_that_leads_to_a_secret() {
    use etcd_config::load::Origin;
    use etcd_config::{GivenOptions, HIDDEN, Options, Problem, Refusal};
    use serde_json::json;

    let marked = etcd_config::option_table().filter(|row| row.leads_to_secret);
    let marked: Vec<&str> = marked.map(|row| row.name).collect();
    for option in [
        "backup.credentials",
        "etcd.root_password",
        "etcd.tls_ca_key_uri",
    ] {
        assert!(marked.contains(&option), "{option}");
    }
    for option in marked {
        let (section, key) = option.split_once('.').unwrap();
        let parse = |file: serde_json::Value| {
            GivenOptions::parse(file.to_string().as_bytes(), &Origin::Request)
        };
        let url = "https://vault/s3cr3t";
        let given = parse(json!({section: {key: url}})).unwrap();
        let old = Options::default();
        let change = etcd_config::changes(&old, &given.applied_to(&old)).remove(0);
        let problem = Problem {
            option,
            value: change.to.clone(),
            beside: Vec::new(),
            message: String::new(),
        };
        let refusal = Refusal {
            from: Some(change.to.clone()),
            ..problem.clone().into()
        };
        let errors = [
            json!({section: {key: "s3cr3t\u{0}"}}),
            json!({option: url}),
            json!({section: {key: HIDDEN}}),
        ];
        let errors = errors.map(|file| parse(file).unwrap_err().to_string());
        let messages = [change.to_string(), problem.to_string(), refusal.to_string()];
        for message in messages.iter().chain(&errors) {
            assert!(
                message.contains(HIDDEN) && !message.contains("s3cr3t"),
                "{message}"
            );
        }
    }
}
