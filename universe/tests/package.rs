//! The files of the package: allowed by DC/OS, and true for the scheduler that they start.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use etcd_config::load::{self, LoadErrors, Sources};
use etcd_config::{Kind, OptionRow, Options};
use etcd_universe::mustache::Cosmos;
use etcd_universe::release::{self, FORMATS, Parts};
use etcd_universe::{Package, render, schema};
use proptest::prelude::*;
use serde_json::{Value, json};

/// A release from programs that are none.
fn package() -> Package {
    package_in(&tempfile::tempdir().unwrap())
}

/// The same, built into `out` of this directory.
fn package_in(directory: &tempfile::TempDir) -> Package {
    let programs = directory.path().join("programs");
    fs::create_dir_all(&programs).unwrap();
    for name in ["etcd-scheduler", "etcd-executor", "dcos-etcd"] {
        fs::write(programs.join(name), name).unwrap();
    }
    let etcd = directory.path().join("etcd-v3.6.6-linux-amd64.tar.gz");
    fs::write(&etcd, "etcd").unwrap();
    let parts = Parts {
        programs,
        etcd: vec![etcd],
        etcd_version: vec!["3.6.6".to_owned()],
        url: "http://10.0.0.1/etcd/".to_owned(),
    };
    let out = directory.path().join("out");
    let package = release::build(&parts, &out).unwrap();
    for format in FORMATS {
        let text = fs::read(out.join(format.file())).unwrap();
        let repository: Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(repository["packages"][0]["version"], release::VERSION);
    }
    package
}

/// A new number in `Cargo.toml` needs its section of the changelog, and the upgrade from the previous release.
#[test]
fn the_package_follows_the_releases_of_the_changelog() {
    let changelog = concat!(env!("CARGO_MANIFEST_DIR"), "/../CHANGELOG.md");
    let changelog = fs::read_to_string(changelog).unwrap();
    let releases = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## "));
    let releases: Vec<&str> = releases.collect();
    let package = package();
    assert_eq!(package.version(), releases[0]);
    assert_eq!(package.0["upgradesFrom"], json!(releases[1..=2]));
    assert_eq!(package.0.get("downgradesTo"), None);
    assert_eq!(
        package.0["releaseVersion"],
        release::release_version(releases[0])
    );
    let growing = [
        "0.3.0", "0.10.0", "1.0.0", "1.0.9", "1.0.10", "1.1.0", "2.0.0",
    ];
    assert!(
        growing
            .map(release::release_version)
            .is_sorted_by(|a, b| a < b)
    );
}

#[test]
fn a_repository_offers_all_releases_of_its_directory() {
    let directory = tempfile::tempdir().unwrap();
    let number = package_in(&directory).0["releaseVersion"].clone();
    // Where all releases up to 0.3.0 have put their files.
    let releases = directory.path().join("out/packages/E/etcd");
    fs::rename(releases.join(number.to_string()), releases.join("0")).unwrap();
    let file = releases.join("0/package.json");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, text.replace(release::VERSION, "1.7.0")).unwrap();
    package_in(&directory);
    for format in FORMATS {
        let text = fs::read(directory.path().join("out").join(format.file())).unwrap();
        let repository: Value = serde_json::from_slice(&text).unwrap();
        let packages = repository["packages"].as_array().unwrap().iter();
        let found = packages.map(|it| json!([it["version"], it["releaseVersion"]]));
        let expected = [json!([release::VERSION, number]), json!(["1.7.0", 0])];
        assert_eq!(found.collect::<Vec<Value>>(), expected);
        let [new, old] = [0, 1].map(|at| Package(repository["packages"][at].clone()));
        let knows_ways = format.file() != "repo-v3.json";
        assert_eq!(old.upgrades_to(&new), knows_ways);
        assert!(!new.downgrades_to(&old));
    }
}

/// What the published schemas of DC/OS packages demand.
#[test]
fn the_schemas_of_dcos_allow_the_package() {
    const REQUIRED: [&str; 6] = [
        "packagingVersion",
        "name",
        "version",
        "maintainer",
        "description",
        "tags",
    ];
    const OPTIONAL: [&str; 17] = [
        "selected",
        "framework",
        "scm",
        "website",
        "preInstallNotes",
        "postInstallNotes",
        "postUninstallNotes",
        "licenses",
        "minDcosReleaseVersion",
        "upgradesFrom",
        "downgradesTo",
        "lastUpdated",
        "hasKnownIssues",
        "releaseVersion",
        "config",
        "resource",
        "marathon",
    ];
    let package = package();
    let keys: Vec<&str> = package
        .0
        .as_object()
        .unwrap()
        .keys()
        .map(String::as_str)
        .collect();
    for key in REQUIRED {
        assert!(keys.contains(&key), "{key} is missing");
    }
    for key in keys {
        let is_known = REQUIRED.contains(&key) || OPTIONAL.contains(&key);
        assert!(is_known, "{key} is unknown");
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    assert!(
        package.version().chars().all(is_plain),
        "{}",
        package.version()
    );
    for tag in package.0["tags"].as_array().unwrap() {
        assert!(
            !tag.as_str().unwrap().contains(char::is_whitespace),
            "{tag}"
        );
    }
    for url in release::urls(package.resource()) {
        assert!(url.starts_with("http://10.0.0.1/etcd/"), "{url}");
    }
    assert!(package.0.to_string().is_ascii() && package.template().is_ascii());
}

#[test]
fn dcos_refuses_other_addresses() {
    for url in ["ftp://x", "http://\u{e4}", "10.0.0.1"] {
        let parts = Parts {
            programs: "/missing".into(),
            etcd: vec!["/missing/etcd.tar.gz".into()],
            etcd_version: vec!["3.6.6".to_owned()],
            url: url.to_owned(),
        };
        let refused = release::build(&parts, std::path::Path::new("/missing"));
        assert!(refused.unwrap_err().to_string().contains(url), "{url}");
    }
}

#[test]
fn a_repository_takes_one_archive_for_each_minor_version() {
    for versions in [&["3.6.6"][..], &["3.6.6", "3.6.18"], &["3.6.6", "3.5"]] {
        let parts = Parts {
            programs: "/missing".into(),
            etcd: vec!["/missing/a.tar.gz".into(), "/missing/b.tar.gz".into()],
            etcd_version: versions.iter().map(ToString::to_string).collect(),
            url: "http://10.0.0.1".to_owned(),
        };
        let refused = release::build(&parts, std::path::Path::new("/missing"));
        assert!(
            matches!(refused, Err(release::ReleaseError::EtcdVersions)),
            "{versions:?}"
        );
    }
}

/// The options that the scheduler gets from an app as a version of Cosmos renders it.
fn through_the_app(
    cosmos: Cosmos,
    package: &Package,
    given: &Value,
) -> Result<Options, LoadErrors> {
    let app = render::app_by(cosmos, package, given, None, "http://10.0.0.1/repo");
    let app = app.unwrap_or_else(|error| panic!("{cosmos:?} {given}: {error}"));
    // Marathon takes only texts there.
    let texts = |name: &str| {
        let fields = app[name].as_object().unwrap().iter();
        let fields = fields
            .map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()));
        fields.collect::<Vec<_>>()
    };
    assert!(!texts("labels").is_empty());
    let environment = texts("env").into_iter();
    load(Sources {
        environment: environment.collect(),
        ..Sources::default()
    })
}

/// The options that the scheduler gets from a file with the same content.
fn directly(package: &Package, given: &Value) -> Result<Options, LoadErrors> {
    let mut options = render::resolved(package, given).unwrap();
    // They are in no options file of an operator.
    let app = render::app(package, given, None, "").unwrap();
    let variable = |name: &str| app["env"][name].clone();
    let scheduler = &mut options["scheduler"];
    scheduler["executor_uri"] = variable("ETCDFW_SCHEDULER__EXECUTOR_URI");
    scheduler["executor_sha256"] = variable("ETCDFW_SCHEDULER__EXECUTOR_SHA256");
    if options["etcd"]["uri"] == "" {
        options["etcd"]["sha256"] = json!("");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), options.to_string()).unwrap();
    load(Sources {
        file: Some(file.path().to_owned()),
        ..Sources::default()
    })
}

fn load(sources: Sources) -> Result<Options, LoadErrors> {
    load::load(&sources).map(|loaded| loaded.options)
}

/// Values that an option takes.
fn samples(row: &OptionRow) -> Vec<Value> {
    match row.kind {
        Kind::Switch => vec![json!(true), json!(false)],
        Kind::Whole { min, max, .. } => vec![json!(min), json!(max), json!(min + 1)],
        Kind::OneOf(numbers) => numbers.iter().map(|number| json!(number)).collect(),
        Kind::Cpus { min, .. } => vec![json!(min.cpus()), json!(2), json!(1.5)],
        Kind::Word(words) => words.iter().map(|word| json!(word)).collect(),
        // One text: Cosmos prints lists in different ways.
        Kind::List(rule)
        | Kind::Text(rule)
        | Kind::OptionalText(rule)
        | Kind::JsonText(rule) => {
            let texts = [
                "a",
                "etcd",
                "team/etcd",
                "k0:v0,k1:v1",
                "3.5.21",
                "http://h/etcd-v3.5.21-linux-amd64.tar.gz",
                r#"[["@zone", "GROUP_BY", "3"]]"#,
                "10.0.0.1:5050",
                "zk://a:1,b:2/c",
                "s3://bucket/folder",
                "0 3 * * *",
                "36h",
                "/a \"b\"\\",
                "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
            ];
            let taken = texts.into_iter().filter(|text| (rule.accepts)(text));
            let is_list = matches!(row.kind, Kind::List(_));
            taken
                .map(|text| {
                    // There is only one place in ZooKeeper.
                    if is_list && !text.starts_with("zk://") {
                        json!(format!("{text},{text}"))
                    } else {
                        json!(text)
                    }
                })
                .collect()
        }
    }
}

fn given(row: &OptionRow, value: &Value) -> Value {
    let (section, key) = row.name.split_once('.').unwrap();
    json!({section: {key: value}})
}

/// Options that an option needs beside it.
fn needed_beside(option: &str) -> Value {
    let key = json!({"tls_enabled": true, "tls_ca_key_uri": "http://10.0.0.1/key"});
    match option {
        "node.disk_profiles" => json!({"node": {"disk_type": "MOUNT"}}),
        "etcd.uri" => json!({"etcd": {"sha256": "0".repeat(64), "version": "3.5.21"}}),
        "etcd.tls_enabled" | "etcd.client_cert_auth" => json!({"etcd": key}),
        "etcd.auth_enabled" => {
            let with_certificates = json!({"etcd": {"client_cert_auth": true}});
            render::merged(json!({"etcd": key}), &with_certificates)
        }
        "etcd.tls_ca" => json!({"service": {"service_account_secret": "etcd/account"}}),
        "etcd.tls_certificate" => {
            json!({"etcd": {"tls_key": "/key", "tls_ca_certificate": "/ca"}})
        }
        "etcd.tls_key" => {
            json!({"etcd": {"tls_certificate": "/certificate", "tls_ca_certificate": "/ca"}})
        }
        "etcd.tls_ca_certificate" => json!({"etcd": {"tls_ca_key": "/key"}}),
        "etcd.tls_ca_key" => json!({"etcd": {"tls_ca_certificate": "/ca"}}),
        _ => json!({}),
    }
}

/// With the defaults, and with each option by itself, every DC/OS makes an app whose options the
/// scheduler accepts.
#[test]
fn every_option_reaches_the_scheduler() {
    let package = package();
    let same = |given: &Value| {
        let expected = directly(&package, given);
        for cosmos in Cosmos::ALL {
            match (&through_the_app(cosmos, &package, given), &expected) {
                (Ok(found), Ok(expected)) => {
                    let [found, expected] =
                        [found, expected].map(|it| serde_json::to_value(it).unwrap());
                    for (section, options) in expected.as_object().unwrap() {
                        assert_eq!(&found[section], options, "{cosmos:?} {given}");
                    }
                }
                // Options that do not go together are refused on both ways.
                (Err(_), Err(_)) => {}
                (found, expected) => panic!("{given}: {found:?}, not {expected:?}"),
            }
        }
        expected.is_ok()
    };
    assert!(same(&json!({})), "the defaults are refused");
    let is_refused = |row: &&OptionRow| {
        let accepted = samples(row).into_iter().filter(|value| {
            let beside = needed_beside(row.name);
            same(&render::merged(beside, &given(row, value)))
        });
        accepted.count() == 0
    };
    let refused: Vec<&str> = schema::scheduler_variables()
        .filter(is_refused)
        .map(|row| row.name)
        .collect();
    assert!(
        refused.is_empty(),
        "no value of these is accepted: {refused:?}"
    );
}

#[test]
fn the_schedulers_constraints_place_its_app() {
    let package = package();
    for cosmos in Cosmos::ALL {
        let app = render::app_by(cosmos, &package, &json!({}), None, "").unwrap();
        assert_eq!(app["constraints"], json!([]));
    }
    let constraints = json!([["hostname", "UNLIKE", r"spot\.\d+"], ["@zone", "IS", "a"]]);
    for written in [constraints.clone(), constraints.to_string().into()] {
        let given =
            schema::for_dcos(&json!({"scheduler": {"placement_constraint": written}}));
        let app = render::app(&package, &given, None, "").unwrap();
        assert_eq!(app["constraints"], constraints);
        let options = through_the_app(Cosmos::V0_6, &package, &given).unwrap();
        assert_eq!(options.node, Options::default().node);
    }
}

/// An options file of plain Mesos may have lists and other spellings.
#[test]
fn an_options_file_becomes_one_for_dcos() {
    let file = json!({"node": {
        "disk_profiles": ["a", "b"], "disk_type": "mount", "mem": 512.0,
        "placement_constraint": [["hostname", "UNIQUE"]],
    }});
    assert_eq!(schema::refused(&schema::schema(), &file).len(), 3);
    let options = schema::for_dcos(&file);
    assert_eq!(schema::refused(&schema::schema(), &options), []);
    assert_eq!(options["node"]["disk_profiles"], "a,b");
    let wrong = json!({"node": {"cuont": 3}});
    assert_eq!(schema::for_dcos(&wrong), wrong);
}

/// DC/OS keeps a whole number as it was typed, and gives it to the scheduler so.
#[test]
fn whole_numbers_may_be_typed_as_real_ones() {
    let package = package();
    for cosmos in Cosmos::ALL {
        let given = json!({"node": {"count": 5.0, "disk": 8192.0}});
        let options = through_the_app(cosmos, &package, &given).unwrap();
        assert_eq!((options.node.count.get(), options.node.disk.0), (5, 8192));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn options_reach_the_scheduler_together(choices in proptest::collection::vec(any::<(prop::sample::Index, prop::sample::Index)>(), 1..12)) {
        static PACKAGE: std::sync::LazyLock<Package> = std::sync::LazyLock::new(package);
        let rows: Vec<&OptionRow> = schema::scheduler_variables().collect();
        let mut all = json!({});
        for (row, value) in choices {
            let row = row.get(&rows);
            all = render::merged(all, &given(row, value.get(&samples(row))));
        }
        for cosmos in Cosmos::ALL {
            let found = through_the_app(cosmos, &PACKAGE, &all);
            let expected = directly(&PACKAGE, &all);
            prop_assert_eq!(found.is_ok(), expected.is_ok());
            if let (Ok(found), Ok(expected)) = (found, expected) {
                prop_assert_eq!(found, expected);
            }
        }
    }
}

/// The examples in the documents of the original package. TLS needs a key in addition.
#[test]
fn options_of_the_original_package() {
    let package = package();
    let check = |given: Value, expected: Option<&str>| {
        let found = through_the_app(Cosmos::V0_6, &package, &given).err();
        let found = found.map(|errors| errors.to_string()).unwrap_or_default();
        assert!(found.contains(expected.unwrap_or_default()), "{found}");
        assert_eq!(found.is_empty(), expected.is_none(), "{found}");
    };
    let node = json!({"count": 5, "cpus": 0.5, "mem": 2048, "disk": 10240, "disk_type": "MOUNT"});
    check(
        json!({"service": {"name": "etcd", "user": "root"}, "node": node}),
        None,
    );
    check(
        json!({"etcd": {"tls_enabled": true, "use_auto_tls": true}}),
        None,
    );
    check(
        json!({"etcd": {"tls_enabled": true}}),
        Some("etcd.tls_ca_key_uri"),
    );
    let with_uri = json!({"tls_enabled": true, "tls_ca_key_uri": "http://10.0.0.1/key"});
    check(json!({"etcd": with_uri}), None);
    let account = json!({"service_account": "etcd-principal", "service_account_secret": "etcd-secret"});
    for service in [account, json!({})] {
        let etcd = json!({"tls_enabled": true, "tls_ca_key_secret": "etcd/key"});
        check(json!({"service": service, "etcd": etcd}), None);
    }
}

#[test]
fn binaries_for_macos_and_windows_fill_their_slots() {
    let directory = tempfile::tempdir().unwrap();
    let slots = [("darwin", "dcos-etcd"), ("windows", "dcos-etcd.exe")];
    for (slot, file) in slots {
        let folder = directory.path().join("programs").join(slot);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(file), slot).unwrap();
    }
    let package = package_in(&directory);
    let published = |slot: &str, kind: &str, file: &str| {
        let binary = &package.0["resource"]["cli"]["binaries"][slot]["x86-64"];
        let path = format!(
            "{}/{file}",
            binary["contentHash"][0]["value"].as_str().unwrap()
        );
        assert_eq!(binary["url"], format!("http://10.0.0.1/etcd/{path}"));
        assert_eq!(binary["kind"], kind);
        fs::File::open(directory.path().join("out").join(path)).unwrap()
    };
    let darwin = published("darwin", "executable", "dcos-etcd");
    assert_eq!(std::io::read_to_string(darwin).unwrap(), "darwin");
    let mut zip =
        zip::ZipArchive::new(published("windows", "zip", "dcos-etcd.zip")).unwrap();
    let windows = zip.by_name("bin/dcos-etcd.exe").unwrap();
    assert_eq!(std::io::read_to_string(windows).unwrap(), "windows");
}

#[test]
fn the_scheduler_can_tell_a_missing_protection_from_false() {
    for cosmos in Cosmos::ALL {
        for (given, expected) in [
            (json!({}), ""),
            (json!({"etcd": {"tls_enabled": false}}), "false"),
        ] {
            let app = render::app_by(cosmos, &package(), &given, None, "").unwrap();
            assert_eq!(app["env"]["ETCDFW_ETCD__TLS_ENABLED"], expected);
        }
    }
}

#[test]
fn the_scheduler_can_tell_a_missing_backup_option_from_an_empty_one() {
    let package = package();
    for cosmos in Cosmos::ALL {
        for (key, value) in [("store", "s3://b/f"), ("credentials", "secret:etcd/backup")]
        {
            let option = format!("backup.{key}");
            for value in [None, Some(""), Some(value)] {
                let given =
                    value.map_or(json!({}), |value| json!({"backup": {key: value}}));
                let app = render::app_by(cosmos, &package, &given, None, "").unwrap();
                let variables = app["env"].as_object().unwrap().iter();
                let environment = variables.map(|(name, text)| {
                    (name.clone(), text.as_str().unwrap().to_owned())
                });
                let sources = Sources {
                    environment: environment.collect(),
                    ..Sources::default()
                };
                let loaded = load::load(&sources).unwrap();
                let is_named =
                    loaded.provenance[option.as_str()] != load::Origin::Default;
                assert_eq!(is_named, value.is_some(), "{cosmos:?} {given}");
            }
        }
    }
}

#[test]
fn the_web_ui_of_dcos_gets_a_check_and_a_link() {
    let app = render::app(&package(), &json!({}), None, "").unwrap();
    assert_eq!(
        app["check"]["http"],
        json!({"portIndex": 0, "path": "/v1/dcos-status"})
    );
    assert_eq!(app["labels"]["DCOS_SERVICE_WEB_PATH"], "/");
    // Only a health check restarts the scheduler.
    assert!(!app["healthChecks"].to_string().contains("dcos-status"));
}

/// In strict mode, Marathon may run tasks only as `nobody`.
#[test]
fn the_manuals_options_for_a_service_account_start_the_scheduler_in_strict_mode() {
    let manual = include_str!("../../docs/getting-started/dcos.md");
    let mut examples = manual
        .split("```json")
        .skip(1)
        .filter_map(|rest| rest.split("```").next());
    let example = examples.find(|example| example.contains("service_account"));
    let options = serde_json::from_str(example.unwrap()).unwrap();
    let app = render::app(&package(), &options, None, "").unwrap();
    assert_eq!(app["user"], "nobody");
}

/// Without `--app`, the Go client takes the source for the last service, and removes `dcos etcd`.
#[test]
fn the_migration_keeps_the_subcommand() {
    let manual = include_str!("../../docs/getting-started/migrate.md");
    let uninstalls: Vec<&str> = manual.split("dcos package uninstall ").skip(1).collect();
    assert!(!uninstalls.is_empty());
    for rest in uninstalls {
        let command = rest.split(['`', '\n']).next().unwrap();
        assert!(command.split(' ').any(|word| word == "--app"), "{command}");
    }
}

#[test]
fn the_scheduler_learns_which_retention_options_were_given() {
    let given = json!({"backup": {"keep_last": 7, "keep_daily": 0}});
    let app = render::app(&package(), &given, None, "").unwrap();
    let environment = app["env"].as_object().unwrap().iter();
    let environment = environment
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
    let sources = Sources {
        environment: environment
            .filter(|(name, _)| name.starts_with("ETCDFW_BACKUP"))
            .collect(),
        ..Sources::default()
    };
    let (loaded, _) = load::load_despite_errors(&sources).unwrap();
    let found = etcd_config::GivenOptions::of(&loaded)
        .only(|row| etcd_config::KEEP_OPTIONS.contains(&row.name));
    assert_eq!(found.to_json(), given);
}
