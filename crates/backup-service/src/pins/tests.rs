use std::sync::Arc;

use etcd_api::backups::{BackupList, BackupOverview};
use etcd_backup::Doubt;
use etcd_backup::catalog::Trigger;

use super::*;
use crate::decision::decide;
use crate::decision::tests::{
    HOUR_MS, backup, catalog, describe_deletions, retention_requests, three_backups,
};

/// A model of one scheduler's pins, with a store in which every write succeeds.
#[derive(Default)]
struct Installation {
    backups: Vec<Manifest>,
    files: BTreeSet<PinFile>,
    held_pins: HeldPins,
    inputs: PinInputs,
    is_default_store: bool,
}

impl Installation {
    fn with_backups(backups: &[Manifest]) -> Self {
        Installation {
            backups: backups.to_vec(),
            ..Installation::default()
        }
    }

    fn catalog(&self, now_ms: u64) -> Catalog {
        catalog(&self.backups, now_ms).with_change(|listing, _, policy| {
            listing.pins = Arc::new(self.files.clone());
            policy.is_default_store = self.is_default_store;
        })
    }

    /// Writes and removes the pin files, and returns the backups and segments that retention would
    /// delete if it keeps only one backup.
    fn sync_and_list_expired(&mut self, now_ms: u64) -> String {
        self.held_pins.update(&self.catalog(now_ms), &self.inputs);
        for pin in self.held_pins.unwritten() {
            self.files
                .insert(PinFile::new(pin.clone(), TimelineId::new("c1")));
        }
        for file in self
            .held_pins
            .obsolete_files(&self.catalog(now_ms), &self.inputs)
        {
            self.files.remove(&file);
        }
        let catalog = self.catalog(now_ms);
        self.held_pins.update(&catalog, &self.inputs);
        assert_eq!(self.held_pins.unwritten().count(), 0);
        let pins = Pins::new(catalog.listing(), &self.held_pins, now_ms);
        describe_deletions(&decide(&catalog, &retention_requests(), &pins))
    }

    fn lose_state(&mut self, now_ms: u64) {
        self.held_pins = HeldPins::default();
        self.inputs = PinInputs {
            adopted_at_ms: Some(now_ms),
            ..PinInputs::default()
        };
    }
}

fn safety_manifest(id: &str, revision: i64) -> Manifest {
    Manifest {
        kind: Some(BackupKind::Safety),
        ..backup(id, revision)
    }
}

#[test]
fn a_safety_backup_stays_for_two_weeks_however_many_follow_it() {
    let backups =
        [1, 2, 3, 4, 5].map(|number| safety_manifest(&format!("s{number}"), number * 10));
    for (is_default_store, now_ms, expected) in [
        (false, TWO_WEEKS_MS, ""),
        (false, TWO_WEEKS_MS + HOUR_MS, "s1"),
        (true, TWO_WEEKS_MS, ""),
        (true, TWO_WEEKS_MS + HOUR_MS, "s1"),
    ] {
        let mut installation = Installation {
            is_default_store,
            ..Installation::with_backups(&backups)
        };
        // Pin all safety backups except the newest.
        for backup in &backups[..4] {
            installation.held_pins.add(safety_backup(backup));
        }
        let expired = installation.sync_and_list_expired(now_ms);
        assert_eq!(expired.trim_end_matches("11 16 21 26").trim(), expected);
    }
}

#[test]
fn the_backup_before_each_upgrade_stays_for_two_weeks() {
    let backups = three_backups();
    for (target, now_ms, expected) in [
        ("t2", DAY_MS, ""),
        // Update `t1` has taken its backup a second time, which supersedes the pin on the first
        // backup.
        ("t1", DAY_MS, "a "),
        ("t2", TWO_WEEKS_MS + HOUR_MS, "a "),
        ("t2", TWO_WEEKS_MS + 2 * HOUR_MS, "a b "),
    ] {
        let mut installation = Installation::with_backups(&backups);
        installation
            .held_pins
            .add(before_upgrade(&backups[0], "t1"));
        installation.sync_and_list_expired(DAY_MS);
        installation
            .held_pins
            .add(before_upgrade(&backups[1], target));
        assert_eq!(
            installation.sync_and_list_expired(now_ms),
            format!("{expected}11 16 21 26"),
            "{target} at {now_ms}"
        );
    }
}

#[test]
fn the_pin_of_a_volume_ends_only_if_this_state_has_seen_the_volume_go() {
    for (is_state_lost, expected) in [(false, "a b"), (true, "b")] {
        let mut installation = Installation::with_backups(&three_backups());
        installation.inputs.volume_backups.insert("a".to_owned());
        assert_eq!(
            installation.sync_and_list_expired(1000 * DAY_MS),
            "b 11 16 21 26"
        );
        installation.inputs.volume_backups.clear();
        if is_state_lost {
            installation.lose_state(0);
        }
        assert_eq!(
            installation.sync_and_list_expired(1000 * DAY_MS),
            format!("{expected} 11 16 21 26")
        );
    }
}

#[test]
fn the_pin_of_another_installation_holds_and_ends_but_is_never_removed() {
    let mut installation = Installation::with_backups(&three_backups());
    let foreign = PinFile::new(restore_source("a", 0).unwrap(), TimelineId::new("drill"));
    installation.files.insert(foreign.clone());
    assert_eq!(
        installation.sync_and_list_expired(DAY_MS - 1),
        "b 11 16 21 26"
    );
    assert_eq!(
        installation.sync_and_list_expired(DAY_MS),
        "a b 11 16 21 26"
    );
    assert_eq!(installation.files, [foreign].into());
}

#[test]
fn an_adoption_pins_the_backups_of_a_release_without_pin_files_once() {
    let volume_backup = |id, revision| Manifest {
        by: "the retained volume on agent-1".to_owned(),
        ..safety_manifest(id, revision)
    };
    let mut installation = Installation::with_backups(&[
        backup("a", 10),
        volume_backup("v", 10),
        backup("b", 20),
        backup("c", 30),
        volume_backup("w", 30),
        backup("d", 40),
        volume_backup("x", 40),
    ]);
    let adopted_at_ms = 2 * HOUR_MS + 1;
    installation.lose_state(adopted_at_ms);
    assert_eq!(installation.sync_and_list_expired(DAY_MS), "c w");
    let catalog = installation.catalog(DAY_MS);
    let pins = Pins::new(catalog.listing(), &installation.held_pins, DAY_MS)
        .for_listed_backups(&catalog);
    assert_eq!(
        BackupOverview::new(BackupList::default(), pins)
            .describe_pins(|at_ms| format!("hour {}", at_ms / HOUR_MS)),
        [
            "v is pinned until you unpin or delete it: it has the data of a retained volume, from before the scheduler \
             lost its state.",
            "2 backups from a to b are pinned until hour 338: they are from before the scheduler lost its state."
        ]
    );

    // An operator unpins backup `b`.
    installation.files.retain(|file| file.pin.backup != "b");
    assert_eq!(
        installation.sync_and_list_expired(adopted_at_ms + TWO_WEEKS_MS - 1),
        "b c w"
    );
    assert_eq!(
        installation.sync_and_list_expired(adopted_at_ms + TWO_WEEKS_MS),
        "a b c w 11 16 21 26"
    );
}

#[test]
fn an_adoption_guesses_no_pin_where_pins_are_files() {
    let mut installation = Installation::with_backups(&three_backups());
    installation.backups[2].trigger = Some(Trigger::Request);
    installation.lose_state(DAY_MS);
    assert_eq!(
        installation.sync_and_list_expired(DAY_MS),
        "a b 11 16 21 26"
    );
}

#[test]
fn the_point_before_a_key_loss_stays_for_at_least_a_day_after_the_warning() {
    let suspect_backup = Manifest {
        doubt: Some(Doubt {
            better: "a".to_owned(),
            why: String::new(),
            begins_anew: false,
        }),
        intact_revision: Some(18),
        ..backup("b", 30)
    };
    let mut installation = Installation::with_backups(&[backup("a", 10), suspect_backup]);
    for now_ms in [100 * DAY_MS, 101 * DAY_MS, 200 * DAY_MS - 1] {
        assert_eq!(installation.sync_and_list_expired(now_ms), "21 26");
        assert_eq!(installation.files.len(), 1);
    }
    installation.backups.push(backup("c", 40));
    assert_eq!(
        installation.sync_and_list_expired(201 * DAY_MS - 1),
        "21 26"
    );
    assert_eq!(
        installation.sync_and_list_expired(201 * DAY_MS),
        "a 11 16 21 26"
    );
}
