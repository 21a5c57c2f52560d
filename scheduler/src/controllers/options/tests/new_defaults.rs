//! Tests how changed option defaults are applied at the first start after an upgrade from release
//! 1.7.0, on plain Mesos and on DC/OS.

use etcd_config::{KEEP_OPTIONS, NEW_DEFAULTS, Seconds};

use super::*;

const TWO_WEEKS: u64 = 1_209_600;
const TEN_YEARS: u64 = 315_360_000;
const FAILOVER_TIMEOUT_OPTION: &str = "scheduler.framework_failover_timeout";
/// The Marathon app ID on each platform: none on plain Mesos, and one on DC/OS.
const PLATFORMS: [Option<&str>; 2] = [None, Some("/etcd")];

/// Returns the start options for an operator's `options`. If `app` names a Marathon app (DC/OS),
/// all defaults count as explicitly set, because Cosmos fills them in.
fn start_options_on(app: Option<&str>, options: &Value) -> StartOptions {
    let mut start = started(options);
    start.marathon.app = app.map(str::to_owned);
    if app.is_some() {
        let all = stored::read_given(&start.options.to_json()).unwrap();
        start.given = all.only(is_service_option);
    }
    start
}

/// Returns a service whose state store looks as release 1.7.0 left it after a start with these
/// options.
fn stored_by_1_7_0(app: Option<&str>, options: &Value) -> Service {
    let mut start = start_options_on(app, options);
    start.given = start.given.only(|row| row.name != "etcd.reclaim_history");
    let mut stored =
        stored_target(&start.options, &start.given, usual().binaries.programs);
    stored.defaults_revision = 0;
    let etcd = stored.options["etcd"].as_object_mut().unwrap();
    etcd.remove("reclaim_history");
    let mut start_options = start.given.to_json();
    for new in NEW_DEFAULTS {
        let (section, key) = new.option.split_once('.').unwrap();
        let documents = [&mut stored.options, &mut start_options];
        for document in documents.into_iter().chain(&mut stored.given) {
            if options[section].get(key).is_none()
                && let Some(value) = document.pointer_mut(&format!("/{section}/{key}"))
            {
                *value = new.previous_default.to_json();
            }
        }
    }
    let service = Service::new();
    service
        .store
        .put_sample_target(&stored.id(), &stored)
        .unwrap();
    service
        .store
        .save(&PersistedState::new(stored.id()), 0)
        .unwrap();
    service.store.put_start_options(&start_options).unwrap();
    service
}

impl Service {
    fn upgrade(&self, app: Option<&str>, options: &Value) -> InitialState {
        begin(&self.store, &start_options_on(app, options), &usual()).unwrap()
    }

    fn current_target(&self) -> (TargetId, StoredTarget) {
        let id = self.store.load().unwrap().unwrap().state.target().clone();
        let stored = self.store.target(&id).unwrap().unwrap();
        (id, stored)
    }
}

#[test]
fn the_retention_that_cosmos_filled_in_for_1_7_0_does_not_count() {
    for (backup, expected) in [
        (json!({}), "the newest 3"),
        (json!({"keep_last": 1}), "the newest 3"),
        (json!({"keep_last": 7}), "the newest 7"),
        (json!({"keep_last": 10}), "the newest 10"),
        (
            json!({"store": "s3://b", "keep_last": 5}),
            "up to 19 backups",
        ),
    ] {
        // The service has 5 members, so the start with 3 is refused as a scale-in. The retention
        // must be the same in both cases.
        for (app, members) in PLATFORMS.into_iter().flat_map(|app| [(app, 5), (app, 3)]) {
            let options = |members| {
                etcd_config::merged(file(members, 150), &json!({"backup": backup}))
            };
            let service = stored_by_1_7_0(app, &options(5));
            let by_operator = started(&options(members)).given;
            let mut start = start_options_on(app, &options(members));
            start.given = start.given.only(|row| {
                !KEEP_OPTIONS.contains(&row.name) || by_operator.contains(row.name)
            });
            for _ in 0..2 {
                let initial = begin(&service.store, &start, &usual()).unwrap();
                assert_eq!(
                    initial.model.observed.target_errors.is_empty(),
                    members == 5
                );
                let given = service.current_target().1.given_options();
                let keep = initial
                    .options
                    .backup
                    .keep_counts(|name| given.contains(name));
                assert!(
                    keep.to_string().starts_with(expected),
                    "{backup} {app:?} {members}: {keep}"
                );
            }
        }
    }
}

fn newly_defaulted_options(initial: &InitialState) -> Vec<&str> {
    let changes = initial.new_defaults.iter();
    changes.map(|change| change.option).collect()
}

#[test]
fn new_defaults_apply_once_and_change_no_member() {
    for app in PLATFORMS {
        let service = stored_by_1_7_0(app, &file(3, 150));
        let (old_id, old) = service.current_target();
        let all = Vec::from_iter(NEW_DEFAULTS.iter().map(|new| new.option));
        let previewed = preview(
            &service.store,
            &start_options_on(app, &file(3, 150)),
            &usual(),
        );
        let previewed = previewed.unwrap().unwrap().changes;
        assert_eq!(previewed.len(), all.len(), "{previewed:?}");

        let first = service.upgrade(app, &file(3, 150));
        check(&first, (3, 150), &[]);
        assert_eq!(newly_defaulted_options(&first), all);
        for change in &first.new_defaults {
            let row = etcd_config::find_option(change.option).unwrap();
            assert_eq!(
                (row.value)(&first.options),
                (row.value)(&Options::default())
            );
        }
        let timeout = first.options.scheduler.framework_failover_timeout;
        assert_eq!(timeout, Seconds(TEN_YEARS));
        let (new_id, new) = service.current_target();
        assert!(!new.target.keeps_history);
        assert_eq!(
            new.target.launch_config(new.target.tls),
            old.target.launch_config(old.target.tls)
        );
        assert_eq!(new.target.needs, old.target.needs);
        // The new defaults do not count as changes that an operator has made.
        assert_eq!(service.store.option_changes(&old_id, &new_id).unwrap(), []);

        let second = service.upgrade(app, &file(3, 150));
        assert_eq!(newly_defaulted_options(&second), [""; 0]);
        assert_eq!(second.model.target_id, new_id);
    }
}

#[test]
fn a_value_that_an_operator_has_set_stays() {
    for app in PLATFORMS {
        for timeout in [TWO_WEEKS, 3600] {
            let options = json!({"scheduler": {"framework_failover_timeout": timeout}});
            let first = stored_by_1_7_0(app, &options).upgrade(app, &options);
            let in_force = first.options.scheduler.framework_failover_timeout;
            assert_eq!(in_force, Seconds(timeout));
            assert!(!newly_defaulted_options(&first).contains(&FAILOVER_TIMEOUT_OPTION));
        }
    }
}

#[test]
fn the_upgrade_can_switch_a_new_option_off_even_if_its_other_options_are_refused() {
    for app in PLATFORMS {
        for (count, errors) in [(3, &[][..]), (1, &["Field: 'node.count'"][..])] {
            let service = stored_by_1_7_0(app, &json!({}));
            let options =
                json!({"node": {"count": count}, "etcd": {"reclaim_history": false}});
            for _ in 0..2 {
                let initial = service.upgrade(app, &options);
                check(&initial, (3, 100), errors);
                assert!(initial.model.target.keeps_history);
                assert!(
                    !newly_defaulted_options(&initial).contains(&"etcd.reclaim_history")
                );
            }
        }
    }
}

#[test]
fn the_upgrade_can_switch_a_new_option_off_even_if_the_stored_options_are_unreadable() {
    let service = stored_by_1_7_0(None, &json!({}));
    let (_, mut stored) = service.current_target();
    stored.options = json!("damaged");
    service
        .store
        .put_sample_target(&stored.id(), &stored)
        .unwrap();
    service
        .store
        .save(&PersistedState::new(stored.id()), 1)
        .unwrap();
    let initial = service.upgrade(None, &json!({"etcd": {"reclaim_history": false}}));
    assert!(initial.model.target.keeps_history);
}

#[test]
fn a_later_refused_start_does_not_bring_the_default_back() {
    let app = Some("/etcd");
    let service = stored_by_1_7_0(app, &json!({}));
    service.upgrade(app, &json!({"etcd": {"reclaim_history": false}}));
    let refused = service.upgrade(app, &json!({"node": {"count": 1}}));
    check(&refused, (3, 100), &["Field: 'node.count'"]);
    assert!(refused.model.target.keeps_history);
}

#[test]
fn a_new_service_has_no_earlier_defaults() {
    let service = Service::new();
    for _ in 0..2 {
        assert_eq!(newly_defaulted_options(&service.start(&json!({}))), [""; 0]);
    }
}
