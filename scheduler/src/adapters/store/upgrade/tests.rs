//! Tests the upgrade with a frozen sample of the state store of release 1.7.0.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::{fs, io};

use etcd_config::load::Origin;
use etcd_config::{GivenOptions, Options};
use etcd_planner::model::state::Membership;
use serde_json::{Value, json};

use crate::adapters::artifacts::KeptPrograms;
use crate::adapters::store::{Store, StoreError, Table};
use crate::controllers::options::start_options::StartOptions;
use crate::controllers::options::startup::InitialState;
use crate::controllers::options::startup::StartupError;
use crate::controllers::options::startup::begin;
use crate::options_gate::{Binaries, InspectionFindings};
use crate::release_1_7_0::{self as release, State};

thread_local! {
    /// How many more writes to the store succeed on this thread. All later writes fail, which
    /// simulates a kill.
    static WRITES_LEFT: Cell<usize> = const { Cell::new(usize::MAX) };
}

pub(in crate::adapters::store) fn count_write(store: &Store) -> Result<(), StoreError> {
    let Some(left) = WRITES_LEFT.get().checked_sub(1) else {
        return Err(StoreError::system("write", &store.path)(io::Error::other(
            "killed",
        )));
    };
    WRITES_LEFT.set(left);
    Ok(())
}

fn entries(store: &Store) -> BTreeMap<String, Value> {
    let mut entries = BTreeMap::new();
    for table in Table::ALL {
        for key in store.names(table).unwrap() {
            let json = store.get(table, &key).unwrap().unwrap();
            entries.insert(key, serde_json::from_slice(&json).unwrap());
        }
    }
    entries
}

/// Runs the scheduler's startup with the options of the sample's last start, merged with `changes`,
/// and with a new executor binary.
fn run_startup(store: &Store, changes: &Value) -> Result<InitialState, StartupError> {
    let last = serde_json::from_slice(&release::read("entries/start-options.json"));
    let file = etcd_config::merged(last.unwrap(), changes).to_string();
    let given = GivenOptions::parse(file.as_bytes(), &Origin::Stored).unwrap();
    let target = store.load()?.unwrap().state.target().clone();
    let process_options = store.options(&target)?.unwrap();
    let start_options = StartOptions {
        options: given.applied_to(&Options::default().in_process_of(&process_options)),
        given,
        marathon: Default::default(),
    };
    let mut binaries = store.target(&target)?.unwrap().target.program;
    binaries.executor.as_mut().unwrap().sha256 = "e".repeat(64).parse().unwrap();
    let findings = InspectionFindings::from(Binaries::from(binaries));
    begin(store, &start_options, &findings)
}

/// A state in which every step of the upgrade has something to write.
fn state_for_all_steps() -> State {
    let state = State::with_entry("entries/partial-restore.running.json");
    let fast_digests = json!([{"digest": "ffab61b68fa3be93", "is_required": false}]);
    let digests =
        json!({"key": "key", "current": {"scheduler.mesos_credential": fast_digests}});
    let entry = json!({"format": 1, "value": digests});
    state
        .open()
        .put_sample("secret-digests", &entry.to_string());
    state
}

#[test]
fn the_next_start_finishes_after_a_kill_before_any_write() {
    let state = state_for_all_steps();
    let store = state.open();
    let expected = run_startup(&store, &json!({})).unwrap().model;
    let converted = entries(&store);
    assert_eq!(converted["current"]["record"]["format"], 6);

    let mut kills_before_commit = 0;
    for writes in 0.. {
        let state = state_for_all_steps();
        let before = entries(&state.open());
        WRITES_LEFT.set(writes);
        let first = run_startup(&state.open(), &json!({}));
        WRITES_LEFT.set(usize::MAX);
        match first {
            Ok(_) => break,
            Err(StartupError::Store(StoreError::System { .. })) => {}
            Err(other) => panic!("{other}"),
        }

        let store = state.open();
        if store.needs_upgrade().unwrap() {
            kills_before_commit += 1;
            // Release 1.7.0 could still start: its state and targets are unchanged, and no entry
            // has a new format.
            for (key, entry) in entries(&store) {
                assert_eq!(entry["format"], before[&key]["format"], "{key}");
                let is_core = key == "current" || entry.get("target").is_some();
                assert!(!is_core || entry == before[&key], "{key}");
            }
        }
        let model = run_startup(&store, &json!({})).unwrap().model;
        // The update's operation records its start time, which differs between runs.
        let without_times = |state: &etcd_planner::PersistedState| {
            let mut stored = json!(state);
            stored["operations"] = state
                .operations()
                .all()
                .iter()
                .map(|operation| json!(operation.goal))
                .collect();
            stored
        };
        assert_eq!(
            without_times(&model.state),
            without_times(&expected.state),
            "after {writes} writes"
        );
        assert_eq!(model.target, expected.target, "after {writes} writes");
        let entries = entries(&store);
        for key in ["partial-restore", "secret-digests", "start-options"] {
            assert_eq!(entries[key], converted[key], "{key} after {writes} writes");
        }
    }
    assert!(kills_before_commit >= 3, "{kills_before_commit}");
}

#[test]
fn a_start_with_refused_options_changes_nothing() {
    let state = state_for_all_steps();
    let store = state.open();
    let before = entries(&store);
    let error = run_startup(&store, &json!({"service": {"name": "other"}}));
    let error = error.err().unwrap();
    assert!(matches!(error, StartupError::NotUpgraded(_)), "{error}");
    assert!(error.to_string().contains("service.name"), "{error}");
    assert_eq!(entries(&store), before);

    // Once the state is converted, refused options do not prevent a start: the scheduler runs with
    // its stored options.
    run_startup(&store, &json!({})).unwrap();
    let refused = run_startup(&store, &json!({"service": {"name": "other"}})).unwrap();
    assert!(!refused.model.observed.target_errors.is_empty());
}

#[test]
fn every_record_of_1_7_0_is_converted_once() {
    for suffix in ["", ".forming", ".replacing", ".saving", ".staging"] {
        let state = State::with_entry(&format!("entries/current{suffix}.json"));
        let store = state.open();
        let before = store.load().unwrap().unwrap();
        assert!(store.needs_upgrade().unwrap(), "{suffix}");
        for _ in 0..2 {
            assert_eq!(store.upgrade().unwrap(), before.version + 1, "{suffix}");
        }
        assert!(!store.needs_upgrade().unwrap(), "{suffix}");
        assert_eq!(store.load().unwrap().unwrap().state, before.state);
    }
}

#[test]
fn a_state_of_format_5_keeps_its_labels_and_gets_the_new_format() {
    let state = State::new();
    let store = state.open();
    store.upgrade().unwrap();
    let expected = store.load().unwrap().unwrap().state;
    let current = entries(&store)["current"].to_string();
    let format_5 = current
        .replace(r#""id_label":"ResourceId","#, "")
        .replace(r#""format":6"#, r#""format":5"#);
    assert!(current.contains("id_label") && !format_5.contains("id_label"));
    store.put_sample("current", &format_5);
    assert!(store.needs_upgrade().unwrap());

    store.upgrade().unwrap();
    assert!(!store.needs_upgrade().unwrap());
    assert_eq!(store.load().unwrap().unwrap().state, expected);
}

#[test]
fn a_damaged_optional_entry_does_not_prevent_the_upgrade() {
    for key in [
        "partial-restore",
        "secret-digests",
        "backup-state",
        "backup-pins",
    ] {
        let state = State::new();
        let store = state.open();
        store.put_sample(key, "{");
        run_startup(&store, &json!({})).unwrap();
        assert!(!store.needs_upgrade().unwrap(), "{key}");
    }
}

#[test]
fn options_are_read_under_their_new_names() {
    let state = State::new();
    let store = state.open();
    let id = store.load().unwrap().unwrap().state.target().clone();
    let mut target = entries(&store)[&id.0].clone();
    let uri = "https://x/etcd.tgz";
    target["options"]["etcd"]
        .as_object_mut()
        .unwrap()
        .remove("uri");
    target["options"]["scheduler"]["etcd_uri"] = json!(uri);
    let json = target.to_string();
    store.put(Table::Targets, &id.0, json.as_bytes()).unwrap();

    let read = store.target(&id).unwrap().unwrap();
    assert_eq!(read.options["scheduler"].get("etcd_uri"), None);
    assert_eq!(read.options["etcd"]["uri"], uri);
    assert_eq!(read.given.unwrap()["etcd"]["uri"], uri);
}

/// Overwrites the executor in the launch configuration of the sample's member, so that it differs
/// from the target's executor.
fn set_executor(store: &Store, executor: Value) {
    let mut entry = entries(store)["current"].clone();
    entry["record"]["pods"]["0"]["recipe"]["program"]["executor"] = executor;
    store.put_sample("current", &entry.to_string());
}

fn set_last_scheduler(store: &Store, version: &str) {
    let start =
        |version| json!({"what": {"kind": "scheduler_started", "version": version}});
    let history = json!({"format": 1, "events": [start("1.5.0"), start(version)]});
    let packed = zstd::bulk::compress(history.to_string().as_bytes(), 0).unwrap();
    store.put_history(&packed).unwrap();
}

#[tokio::test]
async fn executors_from_before_1_7_0_prevent_the_upgrade() {
    let state = State::new();
    let store = state.open();
    let obstacle = async || {
        store
            .outdated_executors_message(state.directory())
            .await
            .unwrap()
    };
    assert_eq!(obstacle().await, None, "without events");
    let history = release::read("state/scheduler.past");
    fs::write(state.directory().join("scheduler.past"), history).unwrap();
    assert_eq!(store.release_of_last_scheduler(), Some((1, 7)));
    assert_eq!(obstacle().await, None);

    set_last_scheduler(&store, "1.6.0");
    let message = obstacle().await.unwrap();
    assert!(
        message.contains("etcd-0. Run the scheduler of 1.7.0"),
        "{message}"
    );

    set_last_scheduler(&store, "1.7.0");
    for unfinished in [json!({"sha256": "a".repeat(64)}), Value::Null] {
        set_executor(&store, unfinished);
        assert!(obstacle().await.is_some());
    }

    // If there is a copy of the executor binary, the version that it prints decides.
    let copies = KeptPrograms::in_state(state.directory()).unwrap();
    let source = state.directory().join("executor");
    for (version, is_outdated) in [("1.6.0", true), ("1.7.0", false), ("1.10.0", false)] {
        let script = format!("#!/bin/sh\necho etcd-executor {version}\n");
        fs::write(&source, script).unwrap();
        let (_, sha256) = copies.keep(&fs::File::open(&source).unwrap()).unwrap();
        set_executor(&store, json!({"sha256": sha256}));
        assert_eq!(obstacle().await.is_some(), is_outdated, "{version}");
    }
}

#[test]
fn members_that_an_earlier_release_has_all_given_up_are_reinstated() {
    let entry: Value =
        serde_json::from_slice(&release::read("entries/current.json")).unwrap();
    let mut stored = entry["record"].clone();
    let intact =
        super::state::convert(&stored, Default::default(), &Default::default(), None)
            .unwrap();
    let cluster_id = stored["cluster"]["Formed"]["cluster_id"].clone();
    for slot in stored["pods"].as_object_mut().unwrap().values_mut() {
        let member_id = slot["launch"]["member_id"].clone();
        slot["membership"] = json!("Absent");
        slot["superseded"] = json!([{"cluster_id": cluster_id, "member_id": member_id}]);
    }

    let repaired =
        super::state::convert(&stored, Default::default(), &Default::default(), None)
            .unwrap();
    assert_eq!(repaired.slots().values().count(), 1);
    for (name, slot) in repaired.slots().iter() {
        let member = intact.slots()[name].membership().enrolled().unwrap();
        assert_eq!(*slot.membership(), Membership::Voter(member.clone()));
        assert!(slot.superseded().is_empty());
    }
}
