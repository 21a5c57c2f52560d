//! Tests starts with stored options that another release has written, which have unknown keys or
//! cannot be read.

use etcd_config::merged;

use super::*;

impl Service {
    fn current_stored_target(&self) -> StoredTarget {
        let id = self.store.load().unwrap().unwrap().state.target().clone();
        self.store.target(&id).unwrap().unwrap()
    }

    /// Merges `patch` into the options of the stored target, and into the stored options of the
    /// last start.
    fn patch_stored_options(&self, patch: &Value) {
        let mut target = self.current_stored_target();
        target.options = merged(target.options, patch);
        target.given = target.given.map(|given| merged(given, patch));
        self.store.put_sample_target(&target.id(), &target).unwrap();
        let mut stored = self.store.load().unwrap().unwrap();
        *stored.state.edit_target() = target.id();
        self.store.save(&stored.state, stored.version).unwrap();
        let last = self.store.start_options().unwrap().unwrap();
        self.store.put_start_options(&merged(last, patch)).unwrap();
    }
}

fn with_tls(count: u64) -> Value {
    merged(file(count, 100), &json!({"etcd": {"tls_enabled": true}}))
}

#[test]
fn known_keys_stay_in_force_and_unknown_ones_are_dropped() {
    let service = Service::new();
    service.start(&with_tls(5));
    service.put(&with_tls(5), &file(5, 150), false).unwrap();
    service.patch_stored_options(&json!({"etcd": {"later": 1}, "proxy": {"count": 2}}));

    check(
        &service.start(&with_tls(3)),
        (5, 150),
        &["Field: 'node.count'"],
    );
    check(
        &service.start(&file(5, 100)),
        (5, 150),
        &["Field: 'etcd.tls_enabled'"],
    );
    let unsafe_etcd = served("b", "3.5.1", "e");
    check(
        &service.start_with(&with_tls(5), &unsafe_etcd),
        (5, 150),
        &["Field: 'etcd.version'"],
    );
    check(&service.start(&with_tls(5)), (5, 150), &[]);

    service.put(&with_tls(5), &file(5, 200), false).unwrap();
    let after = service.store.load().unwrap().unwrap().state;
    let previous = service
        .store
        .options_before_last_change(&after)
        .unwrap()
        .unwrap();
    service.put(&with_tls(5), &previous, true).unwrap();
    check(&service.start(&with_tls(7)), (7, 150), &[]);

    let stored = service.current_stored_target();
    assert_eq!(stored.options["etcd"].get("later"), None);
    assert_eq!(stored.given.unwrap().get("proxy"), None);
}

#[test]
fn no_start_changes_a_target_whose_options_are_unreadable() {
    let unknown_value = json!({"node": {"disk_type": "LATER"}});
    let tuned = json!({
        "node": {"cpus": 1.5, "mem": 3000, "disk_type": "PATH"},
        "etcd": {"quota": 512, "kill_grace_seconds": 77, "extra_flags": "--metrics=basic"},
    });
    for patch in [Value::Null, json!([]), json!({"node": 1}), unknown_value] {
        let service = Service::new();
        let before = service.start(&merged(with_tls(5), &tuned)).model.target;
        service.patch_stored_options(&patch);
        let stored = service.current_stored_target();
        let initial = service.start_with(&file(3, 200), &served("b", "3.6.17", "f"));
        check(&initial, (5, 100), &[unreadable::ADVICE]);
        assert_eq!(initial.model.target, before);
        assert_eq!(service.current_stored_target(), stored);
        let mut derived = target(&initial.options, usual().binaries.programs);
        derived
            .missing_protections
            .clone_from(&before.missing_protections);
        assert_eq!(derived, before);
    }
}

#[test]
fn members_stay_as_they_are_if_their_target_is_lost() {
    let service = Service::new();
    service.store.save(&samples::formed_state(), 0).unwrap();
    for _ in 0..2 {
        let initial = service.start(&file(1, 200));
        check(&initial, (3, 100), &[unreadable::ADVICE]);
        let keep = initial.options.backup.keep_counts(|_| false);
        assert!(keep.to_string().starts_with("all backups"));
    }
}
