//! Loading options: what wins, what is said about mistakes, what is shown.

use etcd_config::load::{LoadError, Loaded, Origin, Override, Sources, load};
use etcd_config::{MilliCpus, Options, PlacementConstraints};
use serde_json::{Value, json};

/// What the scheduler cannot do without, as flags.
fn must_have() -> Vec<Override> {
    vec![
        flag("scheduler.masters", "--master", json!("127.0.0.1:5050")),
        flag("scheduler.etcd_dir", "--etcd-dir", json!("/opt/etcd")),
    ]
}

fn flag(option: &str, flag: &str, value: Value) -> Override {
    Override {
        option: option.to_owned(),
        flag: flag.to_owned(),
        value,
    }
}

/// An options file in a directory of its own, and what it and others load to.
struct Scene {
    directory: tempfile::TempDir,
    sources: Sources,
}

impl Scene {
    fn new(file: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("options.json");
        std::fs::write(&path, file).expect("a written options file");
        let sources = Sources {
            file: Some(path),
            overrides: must_have(),
            ..Sources::default()
        };
        Self { directory, sources }
    }

    fn environment(mut self, variables: &[(&str, &str)]) -> Self {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        self.sources.environment = variables.iter().map(owned).collect();
        self
    }

    fn flags(mut self, flags: Vec<Override>) -> Self {
        self.sources.overrides.extend(flags);
        self
    }

    fn load(&self) -> Loaded {
        load(&self.sources).expect("good options")
    }

    /// The errors as an operator sees them, with the directory's name cut off.
    fn errors(&self) -> String {
        let errors = load(&self.sources).expect_err("bad options");
        errors
            .to_string()
            .replace(&format!("{}/", self.directory.path().display()), "")
    }
}

#[track_caller]
fn check(file: &str, expected: &str) {
    assert_eq!(Scene::new(file).errors(), expected, "{file}");
}

#[test]
fn an_empty_file_gives_the_defaults() {
    let loaded = Scene::new("{}").load();
    let mut expected = Options::default();
    expected.scheduler.masters = vec!["127.0.0.1:5050".to_owned()];
    expected.scheduler.etcd_dir = Some("/opt/etcd".into());
    assert_eq!(loaded.options, expected);
    assert_eq!(loaded.provenance["node.count"], Origin::Default);
    assert_eq!(loaded.provenance["scheduler.token_file"], Origin::Default);
    assert_eq!(loaded.warnings, []);
}

#[test]
fn flags_win_over_environment_over_file() {
    let scene = Scene::new(
        r#"{"node": {"count": 5, "cpus": 2, "disk": 8000}, "etcd": {"quota": 1000}}"#,
    )
    .environment(&[
        ("ETCDFW_NODE__CPUS", "0.5"),
        ("ETCDFW_NODE__DISK", "9000"),
        ("ETCDFW_SERVICE__LOG_LEVEL", "debug"),
        ("ETCDFW_OPTIONS_FILE", "not an option"),
        ("ETCD_NODE__CPUS", "seven"),
        ("PATH", "/bin"),
    ])
    .flags(vec![
        flag("node.disk", "--disk", json!(10_000)),
        flag("node.disk", "--set node.disk=", json!("11000")),
    ]);
    let loaded = scene.load();
    assert_eq!(loaded.options.node.count.get(), 5);
    assert_eq!(loaded.options.node.cpus, MilliCpus(500));
    assert_eq!(loaded.options.node.disk.0, 11_000);
    assert_eq!(loaded.options.service.log_level.as_str(), "DEBUG");
    let origins = |name: &str| loaded.provenance[name].to_string();
    assert!(origins("node.count").starts_with("options file "));
    assert_eq!(
        origins("node.cpus"),
        "environment variable ETCDFW_NODE__CPUS"
    );
    assert_eq!(origins("node.disk"), "flag --set node.disk=");
    assert_eq!(origins("node.mem"), "default");
}

#[test]
fn every_kind_is_read_from_text() {
    let loaded = Scene::new("{}")
        .environment(&[
            ("ETCDFW_NODE__COUNT", "5"),
            ("ETCDFW_ETCD__TLS_ENABLED", "false"),
            ("ETCDFW_SERVICE__NAME", "/team-a/etcd"),
            ("ETCDFW_SERVICE__ROLE", ""),
            (
                "ETCDFW_NODE__PLACEMENT_CONSTRAINT",
                "[[\"hostname\", \"UNIQUE\"]]",
            ),
            ("ETCDFW_ETCD__CLIENT_PORT", " 3379 "),
            ("ETCDFW_SCHEDULER__LISTEN", "127.0.0.1:0"),
            ("ETCDFW_SCHEDULER__TOKEN_FILE", "/etc/tokens"),
        ])
        .flags(vec![flag(
            "scheduler.masters",
            "--masters",
            json!("a:5050, b:5050"),
        )])
        .load();
    let options = loaded.options;
    assert_eq!(options.node.count.get(), 5);
    assert_eq!(options.service.name.as_str(), "/team-a/etcd");
    assert_eq!(options.service.role(), "team-a__etcd-role");
    assert_eq!(options.etcd.client_port.get(), 3379);
    assert_eq!(options.scheduler.listen.port(), 0);
    assert_eq!(options.scheduler.token_file, Some("/etc/tokens".into()));
    assert_eq!(options.scheduler.masters, ["a:5050", "b:5050"]);
}

#[test]
fn a_constraint_may_be_json_or_text_with_json() {
    for constraint in [r#"[["hostname", "UNIQUE"]]"#, r#""hostname:UNIQUE""#] {
        let file = format!(r#"{{"node": {{"placement_constraint": {constraint}}}}}"#);
        let loaded = Scene::new(&file).load();
        assert_eq!(
            loaded.options.node.placement_constraint,
            PlacementConstraints::default()
        );
        assert_eq!(loaded.warnings, []);
    }
    let file = r#"{"node": {"placement_constraint": [["@zone", "GROUP"]]}}"#;
    let errors = Scene::new(file).errors();
    assert!(
        errors.starts_with(
            "node.placement_constraint = [[\"@zone\",\"GROUP\"]] is refused (options file \
             options.json); constraint 1, character 11: found \"GROUP\", expected an operator"
        ),
        "{errors:?}"
    );
}

#[test]
fn single_values_are_refused_with_what_is_allowed() {
    let from = "(options file options.json)";
    let counts = "allowed: 1, 3, 5, 7 or 9";
    check(
        r#"{"node": {"count": 0}}"#,
        &format!(
            "node.count = 0 is refused {from}; {counts}. To stop all members, run `stop`"
        ),
    );
    for count in ["2", "-3", "11", "3.5", "\"two\"", "null", "[3]", "true"] {
        check(
            &format!(r#"{{"node": {{"count": {count}}}}}"#),
            &format!("node.count = {count} is refused {from}; {counts}"),
        );
    }
    check(
        r#"{"node": {"count": "3"}}"#,
        &format!("node.count = \"3\" is refused {from}; {counts}, without quotes"),
    );
    check(
        r#"{"node": {"mem": -256}}"#,
        &format!(
            "node.mem = -256 is refused {from}; allowed: a whole number of MB from 128 \
             to 16777216"
        ),
    );
    check(
        r#"{"node": {"cpus": "many"}}"#,
        &format!(
            "node.cpus = \"many\" is refused {from}; allowed: a number of cpus from 0.1 \
             to 1024.0"
        ),
    );
    check(
        r#"{"service": {"log_level": "LOUD"}}"#,
        &format!(
            "service.log_level = \"LOUD\" is refused {from}; allowed: OFF, FATAL, ERROR, \
             WARN, INFO, DEBUG, TRACE or ALL"
        ),
    );
    check(
        r#"{"scheduler": {"masters": ["ftp://a:5050"]}}"#,
        &format!(
            "scheduler.masters = [\"ftp://a:5050\"] is refused {from}; allowed: a \
             list, each item host:port of a Mesos master, like 10.0.0.1:5050, or one ZooKeeper URL, like zk://10.0.0.1:2181,10.0.0.2:2181/mesos, without a user and password"
        ),
    );
    check(
        r#"{"node": {"mem": "1GB"}}"#,
        &format!(
            "node.mem = \"1GB\" is refused {from}; allowed: a whole number of MB from 128 \
             to 16777216; did you mean 1024?"
        ),
    );
}

/// DC/OS accepts a real number for a whole one, and old versions write large ones in a way of
/// their own.
#[test]
fn whole_numbers_may_be_written_as_real_ones() {
    let scene = Scene::new(r#"{"node": {"count": 3.0, "mem": 1024.0, "disk": 5.12e3}}"#)
        .environment(&[
            ("ETCDFW_ETCD__QUOTA", "512.0"),
            ("ETCDFW_ETCD__AUTO_COMPACTION_REVISIONS", "1.0E9"),
        ]);
    let options = scene.load().options;
    let node = &options.node;
    assert_eq!((node.count.get(), node.mem.0, node.disk.0), (3, 1024, 5120));
    assert_eq!(options.etcd.quota.0, 512);
    assert_eq!(options.etcd.auto_compaction_revisions, 1_000_000_000);
    // Within what the option takes.
    let scene = Scene::new("{}").environment(&[("ETCDFW_NODE__MEM", "8.589934592E9")]);
    assert!(scene.errors().contains("allowed: a whole number of MB"));
}

#[test]
fn numbers_may_stand_for_texts() {
    let scene =
        Scene::new(r#"{"backup": {"schedule": 86400}, "service": {"role": 7}}"#).flags(
            vec![flag("service.user", "--set service.user", json!(1000.0))],
        );
    let options = scene.load().options;
    assert_eq!(options.backup.schedule, "86400");
    assert_eq!(options.service.role.as_deref(), Some("7"));
    assert_eq!(options.service.user, "1000");
}

/// By editors of Windows, and by `PowerShell`.
#[test]
fn files_saved_on_windows() {
    let scene = Scene::new("\u{feff}{\r\n  \"node\": { \"count\": 5 }\r\n}\r\n");
    assert_eq!(scene.load().options.node.count.get(), 5);
    let wide: Vec<u8> = "\u{feff}{}\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    std::fs::write(scene.sources.file.as_ref().unwrap(), wide).unwrap();
    assert_eq!(
        scene.errors(),
        "cannot read the options file options.json: line 1 is not UTF-8 text. Save the file as UTF-8"
    );
}

/// `docs/operations/cli.md` has operators set them in their shells.
#[test]
fn variables_of_the_command_line_are_no_options() {
    let scene = Scene::new("{}").environment(&[
        ("ETCDFW_URL", "http://10.0.0.5:8080"),
        ("ETCDFW_TOKEN", "hunter2"),
        ("ETCDFW_CA_FILE", "/ca.crt"),
        ("ETCDFW_CERT_FILE", "/me.pem"),
    ]);
    scene.load();
}

#[test]
fn passwords_in_urls_are_not_printed() {
    let masters = "zk://me:secret@10.0.0.1:2181/mesos";
    let file = json!({"scheduler": {"masters": [masters]}}).to_string();
    let mut scene = Scene::new(&file);
    scene.sources.overrides.remove(0);
    assert!(scene.errors().contains("zk://...@10.0.0.1"));
    scene.sources.overrides[0] = flag("scheduler.masters", "--masters", json!(masters));
    assert!(!scene.errors().contains("secret"));
    for masters in [
        "zk://10.0.0.1:2181,me:secret@10.0.0.2:2181/mesos",
        "me:secret@10.0.0.1:5050",
        "10.0.0.1:5050, zk://me:secret@10.0.0.1:2181/mesos",
    ] {
        scene.sources.overrides[0] =
            flag("scheduler.masters", "--masters", json!(masters));
        let errors = scene.errors();
        assert!(
            errors.contains("without a user") && !errors.contains("secret"),
            "{errors}"
        );
    }

    let url = "http://me:secret@10.0.0.1/backup.db";
    let file = json!({"backup": {"restore_from": url}}).to_string();
    let loaded = Scene::new(&file).load();
    assert_eq!(loaded.options.backup.restore_from.as_deref(), Some(url));
    let printed = loaded.print_config();
    assert!(
        printed.contains("http://...@10.0.0.1/backup.db"),
        "{printed}"
    );
    assert!(!printed.contains("secret@"), "{printed}");
    let changes = etcd_config::changes(&Options::default(), &loaded.options);
    assert!(!format!("{changes:?}").contains("secret@"));
}

#[test]
fn options_are_checked_against_each_other() {
    check(
        r#"{"node": {"disk": 1000}}"#,
        "node.disk = 1000 is refused (options file options.json; etcd.quota: default); \
         allowed: at least 2448 MB, 2048 MB for etcd.quota and 400 MB for the WAL. Or \
         reduce etcd.quota: node.disk = 1000 works with etcd.quota = 600",
    );
    check(
        r#"{"etcd": {"heartbeat_interval": 500}}"#,
        "etcd.election_timeout = 1000 is refused (default; etcd.heartbeat_interval: \
         options file options.json); allowed: at least 2500 ms, which is five times \
         etcd.heartbeat_interval",
    );
    check(
        r#"{"etcd": {"peer_port": 2379}}"#,
        "etcd.client_port = 2379 is refused (default; etcd.peer_port: options file \
         options.json); allowed: a port other than etcd.peer_port",
    );
    check(
        r#"{"scheduler": {"listen": "0.0.0.0:80", "token_file": "/t"}}"#,
        "scheduler.advertise_url is missing (scheduler.listen: options file \
         options.json); allowed: the URL at which agents reach the scheduler. It is \
         required while scheduler.listen is 0.0.0.0:80",
    );
}

#[test]
fn all_errors_are_told_at_once() {
    let scene =
        Scene::new(r#"{"node": {"count": 2, "disk": -1}, "nodes": {}, "etcd": 7}"#)
            .environment(&[
                ("ETCDFW_NODE_COUNT", "3"),
                ("ETCDFW_ETCD__CLIENT_PORT", "70000"),
                ("ETCDFW_ETCD__PEER_PORT", "2379"),
                ("ETCDFW_ETCD__ELECTION_TIMEOUT", "100"),
            ])
            .flags(vec![
                flag("node.cuont", "--set node.cuont=3", json!("3")),
                flag(
                    "scheduler.executor_uri",
                    "--executor-uri",
                    json!("http://h/executor"),
                ),
            ]);
    assert_eq!(
        scene.errors(),
        "etcd is 7 (options file options.json); expected an object of options, like \
         {\"node\": {\"count\": 3}}\n\
         node.count = 2 is refused (options file options.json); allowed: 1, 3, 5, 7 or 9\n\
         node.disk = -1 is refused (options file options.json); allowed: a whole number \
         of MB from 512 to 16777216\n\
         there is no option nodes (options file options.json); did you mean node?\n\
         there is no option node_count (environment variable ETCDFW_NODE_COUNT); did you \
         mean ETCDFW_NODE__COUNT?\n\
         etcd.client_port = \"70000\" is refused (environment variable \
         ETCDFW_ETCD__CLIENT_PORT); allowed: a whole number from 1 to 65535\n\
         there is no option node.cuont (flag --set node.cuont=3); did you mean \
         node.count?\n\
         etcd.election_timeout = 100 is refused (environment variable \
         ETCDFW_ETCD__ELECTION_TIMEOUT; etcd.heartbeat_interval: default); allowed: at \
         least 500 ms, which is five times etcd.heartbeat_interval\n\
         scheduler.executor_sha256 is missing (scheduler.executor_uri: flag \
         --executor-uri); allowed: the SHA-256 sum of the file at \
         scheduler.executor_uri",
        "and nothing about ports or space, which follow from values refused already"
    );
}

#[test]
fn broken_files_are_told_with_line_and_column() {
    check(
        r#"{"node.count": 5}"#,
        r#"there is no option node.count (options file options.json); a file nests it: {"node": {"count": 5}}"#,
    );
    check("", "cannot read the options file options.json: it is empty");
    check(
        "{} {}",
        "options.json:1:4: invalid JSON: trailing characters",
    );
    check(
        "[]",
        "the whole file is [] (options file options.json); expected an object of \
         options, like {\"node\": {\"count\": 3}}",
    );
    check(
        r#"{"node": {"count": 3}, "node": {"count": 5}}"#,
        "node is given twice (options file options.json); keep one of them",
    );
}

#[test]
fn a_missing_file_is_told_beside_other_errors() {
    let sources = Sources {
        file: Some("/no/such/file".into()),
        ..Sources::default()
    };
    let errors = load(&sources).expect_err("bad options").0;
    assert!(matches!(&errors[0], LoadError::Unreadable { origin, .. }
            if *origin == Origin::File("/no/such/file".into())));
    assert_eq!(errors[1..].len(), 2, "no masters, no etcd: {errors:?}");
}

#[test]
fn the_configuration_is_printed_with_its_sources() {
    let scene = Scene::new(r#"{"service": {"name": "kv"}}"#)
        .environment(&[("ETCDFW_NODE__COUNT", "5")]);
    let printed = scene.load().print_config();
    let line = |start: &str| {
        let found = printed.lines().find(|line| line.starts_with(start));
        found
            .expect(start)
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(printed.lines().count(), etcd_config::option_table().count());
    assert_eq!(
        line("node.count"),
        "node.count = 5 # environment variable ETCDFW_NODE__COUNT"
    );
    assert!(line("service.name").starts_with("service.name = \"kv\" # options file /"));
    assert_eq!(line("node.cpus"), "node.cpus = 1.0 # default");
    assert_eq!(line("service.role"), "service.role = null # default");
    assert_eq!(
        line("scheduler.masters"),
        "scheduler.masters = [\"127.0.0.1:5050\"] # flag --master"
    );
}

#[test]
fn how_many_backups_stay_is_said() {
    let said = |backup: Value| {
        let loaded = Scene::new(&json!({"backup": backup}).to_string()).load();
        let mut warnings = loaded.warnings.into_iter();
        warnings
            .find(|it| it.option == "backup.keep_last")
            .map(|it| it.message)
    };
    assert_eq!(said(json!({"keep_last": 5})), None);
    assert_eq!(
        said(json!({"store": "s3://b", "keep_last": 5})).unwrap(),
        "the store keeps up to 19 backups: the newest 5, and one for each of the last 7 days, \
         4 weeks, 6 months. To keep only 5, set these to 0: backup.keep_daily, \
         backup.keep_weekly, backup.keep_monthly"
    );
    let only = |last: u64| json!({"keep_last": last, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0});
    assert_eq!(said(only(5)), None);
    assert!(said(only(0)).unwrap().contains("keeps all backups"));
    let others =
        Scene::new(r#"{"backup": {"interval_hours": 6, "retention": 5}}"#).errors();
    assert!(
        others.contains("set backup.keep_last") && others.contains("set backup.schedule"),
        "{others}"
    );
}

#[test]
fn each_flag_of_a_real_etcd_leads_somewhere() {
    let directory = std::env::var_os("ETCD_TEST_BIN_DIR").unwrap_or_default();
    let mut etcd =
        std::process::Command::new(std::path::Path::new(&directory).join("etcd"));
    let help = etcd
        .arg("--help")
        .output()
        .expect("an etcd in ETCD_TEST_BIN_DIR or PATH");
    let help = String::from_utf8([help.stdout, help.stderr].concat()).unwrap();
    let flags = help
        .lines()
        .filter_map(|line| line.strip_prefix("  --")?.split([' ', '=']).next());
    let flags: Vec<&str> = flags.collect();
    assert!(flags.len() > 50, "{help}");
    for flag in flags {
        let key = flag.replace('-', "_");
        let variable = format!("ETCD_{}", key.to_uppercase());
        let warnings = Scene::new("{}")
            .environment(&[(&variable, "8")])
            .load()
            .warnings;
        assert!(
            warnings.iter().any(|it| it.message.starts_with(&variable)),
            "{flag}"
        );
        let said = Scene::new(&json!({"etcd": {flag: 8}}).to_string()).errors();
        let is_guessed =
            said.contains("did you mean") && !said.ends_with(&format!("etcd.{key}?"));
        assert!(said.contains("; ") && !is_guessed, "{said}");
    }
}

#[test]
fn names_of_etcd_lead_to_the_option_and_its_value() {
    for (key, value, expected) in [
        (
            "auto_compaction_retention",
            "8",
            "etcd.auto_compaction_period = 28800,",
        ),
        (
            "auto_compaction_retention",
            "5m",
            "etcd.auto_compaction_period = 300,",
        ),
        (
            "auto_compaction_mode",
            "periodic",
            "etcd.auto_compaction_period for periodic",
        ),
        (
            "quota_backend_bytes",
            "8589934592",
            "etcd.quota = 8192, in MB",
        ),
        ("quota", "8589934592", "did you mean 8192?"),
        ("wal_dir", "/wal", "node.disk_type = MOUNT"),
        ("data_dir", "/var/lib/etcd", "set node.disk,"),
        (
            "listen_metrics_urls",
            "http://0.0.0.0:2381",
            "set etcd.metrics_port",
        ),
        ("metrics", "extensive", "etcd.extra_flags"),
        ("cert_file", "/server.crt", "set etcd.tls_certificate"),
        ("trusted_ca_file", "/ca.crt", "set etcd.tls_ca_certificate"),
        (
            "heartbeat-interval",
            "250",
            "did you mean etcd.heartbeat_interval?",
        ),
    ] {
        let typed = serde_json::from_str(value).unwrap_or_else(|_| json!(value));
        let set = flag(&format!("etcd.{key}"), "--set", typed);
        let said = Scene::new("{}").flags(vec![set]).errors();
        assert!(said.contains(expected), "{key} = {value}: {said}");
    }
}

#[test]
fn larger_requests_have_limits() {
    let said =
        Scene::new(r#"{"etcd": {"max_request_bytes": 10485761, "max_txn_ops": 10241}}"#)
            .errors();
    assert_eq!(said.matches("is refused").count(), 2, "{said}");
}

#[test]
fn a_warning_names_what_a_repeated_section_drops() {
    let warnings = etcd_config::load::duplicate_warnings(
        r#"{"etcd": {"a": 1}, "etcd": {"b": 1, "b": 2}}"#,
    );
    assert_eq!(
        warnings,
        [
            "etcd appears twice in the options file, which drops etcd.a",
            "etcd.b appears twice in the options file, which drops the earlier value"
        ]
    );
}

#[test]
fn the_refusal_of_a_small_disk_names_accepted_values() {
    let load_with = |disk: u64, quota: u64| {
        let options = json!({"node": {"disk": disk}, "etcd": {"quota": quota}});
        load(&Scene::new(&options.to_string()).sources)
            .map_err(|errors| errors.to_string())
    };
    for (disk, advised_disk, advised_quota) in [(100, 512, 112), (2000, 2000, 1600)] {
        let refusal = load_with(disk, 2048).unwrap_err();
        let advice =
            format!("node.disk = {advised_disk} works with etcd.quota = {advised_quota}");
        assert!(
            refusal.contains("at least 2448 MB") && refusal.contains(&advice),
            "{refusal}"
        );
        assert!(load_with(advised_disk, advised_quota).is_ok());
    }
    assert!(load_with(2448, 2048).is_ok());
}
