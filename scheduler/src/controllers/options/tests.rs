//! Which options hold, start after start and request after request, on a real
//! store.

use etcd_config::load::Origin;
use etcd_config::{GivenOptions, Options};
use etcd_planner::model::programs::{EtcdVersion, ExecutorProgram, Programs};
use etcd_planner::model::state::TargetId;
use etcd_planner::{Model, PersistedState};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::start_options::StartOptions;
use super::startup::{InitialState, begin, preview};
use super::stored::{configuration_of, options_of};
use super::{proposals, rollback, stored, unreadable};
use crate::adapters::store::{Store, StoredTarget};
use crate::options_gate::target::target;
use crate::options_gate::{
    self, Binaries, Configuration, InspectionFindings, TargetPermit, ValidationContext,
    is_service_option,
};
use crate::samples;

/// Asks the gate about a request to a service without members, whose files all work.
fn propose(
    started: &StartOptions,
    present: &StoredTarget,
    sent: &[u8],
    replace: bool,
) -> Result<TargetPermit, String> {
    let current = configuration_of(present)
        .unwrap()
        .with_process_options_of(&started.options);
    let combine = if replace {
        proposals::replace
    } else {
        proposals::merge
    };
    let proposal =
        combine(started, &current, sent).map_err(|errors| errors.to_string())?;
    let facts = ValidationContext {
        platform: started.platform(),
        state: &PersistedState::new(present.id()),
        largest_database_bytes: 0,
        findings: &Binaries::from(current.final_binaries.clone()).into(),
    };
    options_gate::validate(Some(&current), &proposal, &facts)
        .map_err(|refusals| refusals.to_string())
}

/// A target that has not passed the gate, as an earlier release may have stored it.
pub(super) fn stored_target(
    options: &Options,
    given: &GivenOptions,
    programs: Programs,
) -> StoredTarget {
    let configuration = Configuration::new(options, given, programs.clone());
    StoredTarget::new(&configuration, target(&configuration.options, programs))
}

mod every_proposal_kind;
mod exposure;
mod hazardous;
mod new_defaults;
mod other_release;

/// A service whose scheduler is started again and again.
struct Service {
    store: Store,
    _directory: TempDir,
}

/// What a start serves whose files have this in them.
fn served(etcd: &str, version: &str, executor: &str) -> InspectionFindings {
    let sum = |letter: &str| letter.repeat(64).parse().unwrap();
    // From 3.6 on, only etcdutl restores backups.
    let tool = version.starts_with("3.6").then_some("etcdutl");
    let files = ["etcd", "etcdctl"].into_iter().chain(tool);
    InspectionFindings::from(Binaries::from(Programs {
        directory: ".".into(),
        checksums: files.map(|name| (name.to_owned(), sum(etcd))).collect(),
        archive: None,
        executor: Some(ExecutorProgram {
            sha256: sum(executor),
            uri: None,
        }),
        version: EtcdVersion::parse(version),
    }))
}

fn usual() -> InspectionFindings {
    served("a", "3.5.30", "e")
}

/// A start with these options, and with what has no default.
fn started(options: &Value) -> StartOptions {
    let text = options.to_string();
    let given = GivenOptions::parse(text.as_bytes(), &Origin::Stored).unwrap();
    let given = given.onto(&GivenOptions::beside_defaults(&samples::options()));
    StartOptions {
        options: given.applied_to(&samples::options()),
        given: given.only(is_service_option),
        marathon: Default::default(),
    }
}

impl Service {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Service {
            store: Store::open(directory.path()).unwrap(),
            _directory: directory,
        }
    }

    /// Starts the scheduler, which stores its state at once.
    fn start(&self, options: &Value) -> InitialState {
        self.start_with(options, &usual())
    }

    fn start_with(&self, options: &Value, served: &InspectionFindings) -> InitialState {
        let beginning = begin(&self.store, &started(options), served).unwrap();
        if beginning.version == 0 {
            self.store.save(&beginning.model.state, 0).unwrap();
        }
        beginning
    }

    /// What the API and the loop do with a change.
    fn put(&self, start: &Value, sent: &Value, replace: bool) -> Result<String, String> {
        let stored = self.store.load().unwrap().unwrap();
        let present = self.store.target(stored.state.target()).unwrap().unwrap();
        let started = started(start);
        let sent = sent.to_string();
        let permit = propose(&started, &present, sent.as_bytes(), replace)?;
        let id = self.store.put_target(&permit).unwrap();
        let mut state = stored.state;
        let before = Model::new(state.target().clone(), present.target, state.clone());
        let previous = rollback::previous_targets(&self.store, &before, &id).unwrap();
        state.change_target(id, previous, false);
        self.store.save(&state, stored.version).unwrap();
        self.store
            .put_start_options(&started.given.to_json())
            .unwrap();
        let changes = permit.changes().iter().map(|change| change.option);
        Ok(changes.collect::<Vec<_>>().join(" "))
    }
}

/// The members and the heartbeat that are wanted, and the reasons against what the
/// scheduler was started with.
#[track_caller]
fn check(beginning: &InitialState, expected: (u16, u64), errors: &[&str]) {
    let model = &beginning.model;
    let heartbeat = model.target.tuning.heartbeat_interval_ms;
    assert_eq!((model.target.members, heartbeat), expected);
    assert_eq!(model.state.target(), &model.target_id);
    let found = &model.observed.target_errors;
    assert_eq!(found.len(), errors.len(), "{found:?}");
    for (found, expected) in found.iter().zip(errors) {
        assert!(found.starts_with(expected), "{found}");
    }
}

fn file(count: u64, heartbeat: u64) -> Value {
    json!({"node": {"count": count}, "etcd": {"heartbeat_interval": heartbeat}})
}

#[test]
fn nothing_new_is_stored_when_nothing_changed() {
    let service = Service::new();
    let first = service.start(&file(3, 100));
    check(&first, (3, 100), &[]);
    let again = service.start(&file(3, 100));
    check(&again, (3, 100), &[]);
    assert_eq!(first.model.target_id, again.model.target_id);
    assert_eq!(again.version, 1);
    assert_eq!(service.store.targets().unwrap().len(), 1);
}

#[test]
fn another_file_changes_the_target_and_an_old_one_does_not_undo_a_request() {
    let service = Service::new();
    service.start(&file(1, 100));
    check(&service.start(&file(3, 100)), (3, 100), &[]);
    let sent = json!({"etcd": {"heartbeat_interval": 200}});
    let changed = service.put(&file(3, 100), &sent, false).unwrap();
    assert_eq!(changed, "etcd.heartbeat_interval");
    check(&service.start(&file(3, 100)), (3, 200), &[]);
    // Only the process is another: nothing is undone.
    let mut elsewhere = file(3, 100);
    elsewhere["scheduler"] = json!({"listen": "127.0.0.1:9"});
    elsewhere["service"] = json!({"log_level": "DEBUG", "role": "team"});
    let beginning = service.start(&elsewhere);
    check(&beginning, (3, 200), &[]);
    assert_eq!(beginning.options.scheduler.listen.port(), 9);
    assert_eq!(beginning.options.service.role(), "team");
    assert_eq!(beginning.model.observed.set_since.len(), 1);
    // What the file changes counts, and nothing else of it.
    check(&service.start(&file(5, 100)), (5, 200), &[]);
    let beginning = service.start(&file(5, 150));
    check(&beginning, (5, 150), &[]);
    assert_eq!(beginning.model.observed.set_since, Vec::<String>::new());
}

/// An operator has said that clients are ready for TLS. That does not count once the service
/// has wanted something else.
#[test]
fn another_start_forgets_what_clients_were_ready_for() {
    let service = Service::new();
    let start = |tls: bool| service.start(&json!({"etcd": {"tls_enabled": tls}}));
    let mut state = start(true).model.state;
    state.edit_overrides().tls_approved = Some(state.target().clone());
    let version = start(true).version;
    service.store.save(&state, version).unwrap();
    assert!(start(true).model.state.overrides().tls_approved.is_some());
    start(false);
    assert_eq!(start(true).model.state.overrides().tls_approved, None);
}

#[test]
fn what_is_refused_changes_nothing_and_is_said_at_each_start() {
    let service = Service::new();
    service.start(&file(3, 100));
    let mut bad = file(1, 200);
    bad["etcd"]["initial_cluster_token"] = json!("other");
    bad["scheduler"] = json!({"listen": "127.0.0.1:9"});
    let reasons = [
        "Field: 'node.count'; Transition: '3' => '1'; Message: 'expected at least 3",
        "Field: 'etcd.initial_cluster_token'; Transition: '\"dcos\"' => '\"other\"'; ",
    ];
    for _ in 0..2 {
        let beginning = service.start(&bad);
        check(&beginning, (3, 100), &reasons);
        assert_eq!(beginning.options.etcd.initial_cluster_token, "dcos");
        // The process is what it was started as, all the same.
        assert_eq!(beginning.options.scheduler.listen.port(), 9);
    }
    check(&service.start(&file(3, 100)), (3, 100), &[]);
    // Something that is taken overtakes what was refused.
    check(&service.start(&bad), (3, 100), &reasons);
    service
        .put(&bad, &json!({"node": {"cpus": 2}}), false)
        .unwrap();
    let beginning = service.start(&bad);
    check(&beginning, (3, 100), &[]);
    assert_eq!(beginning.options.node.cpus.cpus(), 2.0);
}

#[test]
fn requests() {
    let service = Service::new();
    let start = file(3, 100);
    service.start(&start);
    let check = |sent: Value, replace: bool, expected: Result<&str, &str>| {
        let found = service.put(&start, &sent, replace);
        match (found, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{sent}"),
            (Err(found), Err(expected)) => {
                assert!(found.contains(expected), "{sent}: {found}");
            }
            (found, expected) => panic!("{sent}: {found:?}, expected {expected:?}"),
        }
    };
    check(json!({}), false, Ok(""));
    check(
        json!({"node": {"count": 5, "mem": 2048}}),
        false,
        Ok("node.count node.mem"),
    );
    // Merged: the count stays.
    check(json!({"node": {"mem": 1024}}), false, Ok("node.mem"));
    check(
        json!({"node": {"count": 3}}),
        false,
        Err("set service.allow_scale_in = true"),
    );
    // Replaced: what is not sent goes back to its default.
    check(
        json!({"etcd": {"heartbeat_interval": 150}}),
        true,
        Err("Field: 'node.count'; Transition: '5' => '3'"),
    );
    check(
        json!({"node": {"count": 5}, "etcd": {"heartbeat_interval": 150}}),
        true,
        Ok("etcd.heartbeat_interval"),
    );
    check(
        json!({"node": {"count": 5}}),
        true,
        Ok("etcd.heartbeat_interval"),
    );
    // What is about the process may be sent as it is, also when the rest is replaced.
    let same = json!({"node": {"count": 5}, "scheduler": {"etcd_dir": "/opt/etcd"}});
    check(same, true, Ok(""));
    check(
        json!({"scheduler": {"executor": "/opt/other"}}),
        false,
        Err("restart the scheduler with scheduler.executor = \"/opt/other\""),
    );
    check(
        json!({"node": 3}),
        false,
        Err("node is 3 (request); expected an object"),
    );
    check(
        json!({"node": {"size": 3}}),
        false,
        Err("there is no option node.size"),
    );
}

/// Months later, a smaller number is a mistake again.
#[test]
fn a_permission_to_remove_members_counts_once() {
    let service = Service::new();
    let start = file(9, 100);
    service.start(&start);
    let with_permission = |count: u64| {
        let mut options = file(count, 100);
        options["service"] = json!({"allow_scale_in": true});
        options
    };
    let refused = |found: Result<String, String>| {
        let why = found.unwrap_err();
        assert!(why.contains("in the same request"), "{why}");
    };
    for count in [7, 5] {
        refused(service.put(&start, &json!({"node": {"count": count}}), false));
        let put = service.put(&start, &with_permission(count), false);
        assert_eq!(put.unwrap(), "service.allow_scale_in node.count");
    }
    // An options file still has it at the next change.
    let refusal = "Field: 'node.count'; Transition: '3' => '1'";
    check(&service.start(&with_permission(3)), (3, 100), &[]);
    check(&service.start(&with_permission(1)), (3, 100), &[refusal]);
    // The release before has stored it.
    let stored = service.store.load().unwrap().unwrap();
    let mut state = stored.state;
    let mut target = service.store.target(state.target()).unwrap().unwrap();
    target.options["service"]["allow_scale_in"] = json!(true);
    target.given = Some(with_permission(3));
    target.defaults_revision = 0;
    *state.edit_target() = TargetId("old".into());
    service
        .store
        .put_sample_target(state.target(), &target)
        .unwrap();
    service.store.save(&state, stored.version).unwrap();
    refused(service.put(&start, &json!({"node": {"count": 1}}), false));
}

/// A release that has changed a default leaves a service as it is until somebody
/// changes its options.
#[test]
fn what_somebody_gave_is_known_even_if_nobody_noted_it() {
    let mut options = samples::options();
    options.etcd.heartbeat_interval = etcd_config::Millis(150);
    let stored = StoredTarget {
        target: target(&options, usual().binaries.programs),
        options: serde_json::to_value(&options).unwrap(),
        given: None,
        defaults_revision: 0,
        etcd_choice: None,
    };
    let service = Service::new();
    let store = &service.store;
    store.put_sample_target(&stored.id(), &stored).unwrap();
    let stored = store.target(&stored.id()).unwrap().unwrap();
    let (read, given) = options_of(&stored).unwrap();
    assert_eq!(read, options);
    assert_eq!(
        given.to_json(),
        json!({"etcd": {"heartbeat_interval": 150}, "scheduler": {"etcd_dir": "/opt/etcd"}})
    );
    let other_release = StoredTarget {
        options: json!({"node": {"of": "another release"}}),
        ..stored
    };
    assert!(options_of(&other_release).is_none());
}

#[test]
fn what_a_start_would_change() {
    let service = Service::new();
    service.start(&file(3, 100));
    let preview =
        |options: &Value| match preview(&service.store, &started(options), &usual())
            .unwrap()
        {
            Ok(preview) => {
                let options = preview.changes.iter().map(|change| change.option);
                options.collect::<Vec<_>>().join(" ")
            }
            Err(why) => why.to_string(),
        };
    assert_eq!(preview(&file(3, 100)), "");
    assert_eq!(preview(&file(5, 100)), "node.count");
    let refused = preview(&file(1, 100));
    assert!(refused.starts_with("Field: 'node.count'; "), "{refused}");
    service
        .put(&file(3, 100), &json!({"node": {"count": 5}}), false)
        .unwrap();
    let mut elsewhere = file(3, 100);
    elsewhere["scheduler"] = json!({"listen": "127.0.0.1:9"});
    assert_eq!(preview(&elsewhere), "scheduler.listen");
}

/// The launch configurations of a state, as the letters of etcd and of the executor.
fn launch_configs(state: &PersistedState) -> String {
    let letters = state.launch_configs_in_use().map(|launch_config| {
        let program = &launch_config.program;
        let letter = |sum: &str| sum[..1].to_owned();
        let etcd = letter(program.checksums["etcd"].as_str());
        let executor = program.executor.as_ref();
        etcd + &executor.map_or("-".to_owned(), |it| letter(it.sha256.as_str()))
    });
    letters.collect::<Vec<_>>().join(" ")
}

#[test]
fn programs_change_with_a_start_and_what_is_refused_leaves_all_as_it_was() {
    let service = Service::new();
    let options = file(3, 100);
    let old = served("a", "3.4.23", "e");
    service.start_with(&options, &old);
    #[track_caller]
    fn check_programs(
        beginning: &InitialState,
        served: &InspectionFindings,
        errors: &[&str],
    ) {
        assert_eq!(beginning.model.target.program, served.binaries.programs);
        let found = &beginning.model.observed.target_errors;
        assert_eq!(found.len(), errors.len(), "{found:?}");
        for (found, expected) in found.iter().zip(errors) {
            assert!(found.contains(expected), "{found}");
        }
    }
    // Members run it by now.
    let stored = service.store.load().unwrap().unwrap();
    let mut state = samples::formed_state();
    *state.edit_target() = stored.state.target().clone();
    let launch_config = service
        .start_with(&options, &old)
        .model
        .target
        .launch_config(etcd_launch::TlsStage::Off);
    let pods = state.edit_slots().values_mut();
    pods.for_each(|pod| *pod.edit_launch_config() = Some(launch_config.clone()));
    service.store.save(&state, stored.version).unwrap();

    let skipping = served("c", "3.6.14", "f");
    let beginning = service.start_with(&options, &skipping);
    let transition = "Field: 'etcd.version'; Transition: '\"3.4.23\"' => '\"3.6.14\"'; Message: 'etcd upgrades";
    check_programs(&beginning, &old, &[transition]);
    // As a whole: good options do not come with bad programs.
    let beginning = service.start_with(&file(5, 100), &skipping);
    check_programs(&beginning, &old, &[transition]);
    check(&beginning, (3, 100), &[transition]);
    // Nor good programs with bad options.
    let new = served("b", "3.5.30", "f");
    let beginning = service.start_with(&file(1, 100), &new);
    check_programs(&beginning, &old, &["Field: 'node.count'"]);
    // What is asked for while the programs of this start are refused keeps the others.
    let other_dir = json!({"node": {"count": 3}, "scheduler": {"etcd_dir": "/opt/3.6"}});
    service.start_with(&other_dir, &skipping);
    let sent = json!({"etcd": {"heartbeat_interval": 150}});
    service.put(&other_dir, &sent, false).unwrap();
    let beginning = service.start_with(&other_dir, &skipping);
    check_programs(&beginning, &old, &[transition]);
    check(&beginning, (3, 150), &[transition]);
    assert_eq!(
        beginning.options.scheduler.etcd_dir,
        samples::options().scheduler.etcd_dir
    );

    let beginning = service.start_with(&file(3, 150), &new);
    check_programs(&beginning, &new, &[]);
    assert_eq!(launch_configs(&beginning.model.state), "ae ae ae");
}

#[test]
fn a_first_start_with_what_loses_data_is_none() {
    let service = Service::new();
    let bad = served("a", "3.5.1", "e");
    let error = begin(&service.store, &started(&file(3, 100)), &bad)
        .err()
        .unwrap();
    assert!(
        error.to_string().contains("Use etcd 3.5.5 or later"),
        "{error}"
    );
    assert!(service.store.load().unwrap().is_none());
}

/// What the release before kept of a service whose update to another etcd had failed on
/// one member and was under way on another. This text is frozen: never edit it.
const BEFORE_PROGRAMS_WERE_KEPT: &str =
    include_str!("../../../tests/samples/store-before-programs-were-kept.json");

#[tokio::test]
async fn a_state_from_before_programs_were_kept_opens_and_needs_release_1_7_0_first() {
    let kept: Value = serde_json::from_str(BEFORE_PROGRAMS_WERE_KEPT).unwrap();
    let stored: StoredTarget = serde_json::from_value(kept["target"].clone()).unwrap();
    let Service {
        store,
        _directory: directory,
    } = Service::new();
    let id = TargetId(kept["target_id"].as_str().unwrap().to_owned());
    store.put_sample_target(&id, &stored).unwrap();
    store.put_sample("current", &kept["record"].to_string());

    assert_eq!(
        launch_configs(&store.load().unwrap().unwrap().state),
        "a- a- 9-"
    );
    let (options, _) = options_of(&store.target(&id).unwrap().unwrap()).unwrap();
    assert_eq!(options.etcd.heartbeat_interval.0, 150);
    let obstacle = store.outdated_executors_message(directory.path()).await;
    assert!(
        obstacle
            .unwrap()
            .unwrap()
            .contains("etcd-0, etcd-1, etcd-2")
    );
}

#[test]
fn a_change_says_how_many_backups_stay() {
    let service = Service::new();
    let target = service.start(&json!({})).model.target_id;
    let present = service.store.target(&target).unwrap().unwrap();
    // Elsewhere only a start changes these options.
    let mut on_dcos = started(&json!({}));
    on_dcos.marathon.app = Some("/etcd".to_owned());
    let said = |backup: Value| {
        let sent = json!({"backup": backup}).to_string();
        let proposal = propose(&on_dcos, &present, sent.as_bytes(), false);
        let permit = proposal.unwrap();
        let warning = permit
            .warnings()
            .find(|it| it.option.starts_with("backup."));
        warning.map(|it| it.message.clone())
    };
    assert!(
        said(json!({"store": "s3://b", "keep_last": 5}))
            .unwrap()
            .contains("up to 19 backups")
    );
    for count in [5, 7] {
        let expected = format!("the store keeps the newest {count}");
        assert_eq!(said(json!({"keep_last": count})), Some(expected));
    }
    let only = json!({
        "store": "s3://b", "keep_last": 5, "keep_daily": 0, "keep_weekly": 0, "keep_monthly": 0
    });
    assert_eq!(said(only).unwrap(), "the store keeps the newest 5");
    assert_eq!(said(json!({"verify": false})), None);
}

#[test]
fn cancel_takes_back_the_last_change_also_if_a_start_made_it() {
    let service = Service::new();
    let tuned = json!({"etcd": {"heartbeat_interval": 120}});
    let scheduled =
        etcd_config::merged(tuned.clone(), &json!({"backup": {"schedule": "0 4 * * *"}}));
    service.start(&json!({}));
    service.start(&tuned);
    let state = service.start(&scheduled).model.state;
    let before = service
        .store
        .options_before_last_change(&state)
        .unwrap()
        .unwrap();
    assert_eq!(before["etcd"], tuned["etcd"]);
    assert_eq!(before["backup"]["schedule"], Value::Null);
    let state = service.start(&tuned).model.state;
    assert_eq!(
        service.store.options_before_last_change(&state).unwrap(),
        None
    );
}

#[test]
fn backups_and_etcd_from_a_request_hold_until_the_file_changes_them() {
    let (service, start) = (Service::new(), json!({"backup": {"keep_last": 9}}));
    service.start(&start);
    let etcd = json!({"uri": "http://a/etcd.tar.gz", "sha256": "0".repeat(64), "version": "3.5.30"});
    service
        .put(
            &start,
            &json!({"backup": {"schedule": "60"}, "etcd": etcd}),
            true,
        )
        .unwrap();
    let options = service.start(&start).options;
    assert_eq!(
        (
            options.backup.keep_last,
            &*options.backup.schedule,
            options.scheduler.etcd_dir
        ),
        (9, "60", None)
    );
    let options = service
        .start(&json!({"scheduler": {"etcd_dir": "/new"}}))
        .options;
    assert_eq!(
        (
            options.backup.keep_last,
            &*options.backup.schedule,
            options.etcd.uri
        ),
        (7, "60", None)
    );
}

#[test]
fn backup_options_of_release_1_0_0_count_as_given() {
    let file = json!({"backup": {"schedule": "60"}});
    let options = started(&file).options;
    let mut old = stored_target(
        &options,
        &GivenOptions::default(),
        usual().binaries.programs,
    );
    old.defaults_revision = 0;
    let service = Service::new();
    service.store.put_sample_target(&old.id(), &old).unwrap();
    service
        .store
        .save(&PersistedState::new(old.id()), 0)
        .unwrap();

    service
        .put(&file, &json!({"node": {"count": 5}}), false)
        .unwrap();
    assert_eq!(service.start(&file).options.backup.schedule, "60");
}

#[test]
fn only_false_switches_a_protection_off() {
    let secure = json!({"etcd": {"tls_enabled": true, "client_cert_auth": true, "auth_enabled": true}});
    for app in [None, Some("/etcd".to_owned())] {
        for (etcd, expected, refused) in [
            (json!({}), [true; 3], 3),
            (json!({"tls_enabled": true}), [true; 3], 2),
            (json!({"auth_enabled": false}), [true; 3], 2),
            (
                json!({"tls_enabled": true, "client_cert_auth": true}),
                [true; 3],
                1,
            ),
            (
                json!({"tls_enabled": true, "client_cert_auth": false}),
                [true, false, false],
                0,
            ),
            (json!({"tls_enabled": false}), [false; 3], 0),
        ] {
            let service = Service::new();
            service.start(&secure);
            let mut start = started(&json!({"etcd": etcd}));
            start.marathon.app.clone_from(&app);
            // A refused start must not count as the last one.
            for _ in 0..2 {
                let beginning = begin(&service.store, &start, &usual()).unwrap();
                let held = &beginning.options.etcd;
                assert_eq!(
                    [held.tls_enabled, held.client_cert_auth, held.auth_enabled],
                    expected,
                    "{etcd}"
                );
                assert_eq!(
                    beginning.model.observed.target_errors.len(),
                    refused,
                    "{etcd}"
                );
            }
        }
    }
}

#[test]
fn only_an_empty_value_removes_the_backup_store_or_its_credentials() {
    let both = json!({"backup": {"store": "s3://b/f", "credentials": "/credentials"}});
    for app in [None, Some("/etcd".to_owned())] {
        for (backup, expected, refused) in [
            (json!({}), [true; 2], 2),
            (json!({"store": "s3://b/f"}), [true; 2], 1),
            (json!({"store": ""}), [true; 2], 1),
            (
                json!({"store": "s3://b/f", "credentials": ""}),
                [true, false],
                0,
            ),
            (json!({"store": "", "credentials": ""}), [false; 2], 0),
        ] {
            let service = Service::new();
            service.start(&both);
            let mut start = started(&json!({"backup": backup}));
            start.marathon.app.clone_from(&app);
            let beginning = begin(&service.store, &start, &usual()).unwrap();
            let held = &beginning.options.backup;
            let errors = &beginning.model.observed.target_errors;
            assert_eq!(
                (
                    [held.store.is_some(), held.credentials.is_some()],
                    errors.len()
                ),
                (expected, refused),
                "{backup}"
            );
        }
    }
}

#[test]
fn a_protection_that_a_request_has_set_needs_no_line_in_the_file() {
    let service = Service::new();
    service.start(&file(3, 100));
    service
        .put(
            &file(3, 100),
            &json!({"etcd": {"tls_enabled": true}}),
            false,
        )
        .unwrap();
    let beginning = service.start(&file(3, 120));
    check(&beginning, (3, 120), &[]);
    assert!(beginning.options.etcd.tls_enabled);
}

#[test]
fn a_takeover_is_no_change_of_options() {
    let host = |name: &str, address: &str| {
        json!({"scheduler": {
            "programs_listen": address, "token_file": format!("/{name}/tokens"), "etcd_dir": format!("/{name}/etcd"),
        }})
    };
    let (first, second) = (host("a", "10.0.0.1:8081"), host("b", "10.0.0.2:8081"));
    let service = Service::new();
    service.start(&first);
    service
        .put(&first, &json!({"backup": {"keep_last": 9}}), false)
        .unwrap();
    let changed = service
        .store
        .load()
        .unwrap()
        .unwrap()
        .state
        .target()
        .clone();
    let after = service.start(&second).model.state;
    assert_eq!(
        service
            .store
            .option_changes(&changed, after.target())
            .unwrap(),
        []
    );
    let previous = service
        .store
        .options_before_last_change(&after)
        .unwrap()
        .unwrap();
    assert_eq!(
        service.put(&second, &previous, true).unwrap(),
        "backup.keep_last"
    );
}
