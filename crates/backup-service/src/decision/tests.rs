use etcd_backup::catalog::{Cluster, Origin, Policy, Service};
use etcd_backup::manifest::Verified;

use super::*;
use crate::pins::{self, HeldPins};

pub(crate) const HOUR_MS: u64 = 3600 * 1000;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;
const KEEP_ONE: Keep = Keep {
    last: 1,
    hourly: 0,
    daily: 0,
    weekly: 0,
    monthly: 0,
};

/// Returns the manifest of a backup at `revision` that started at hour `revision / 10`.
pub(crate) fn backup(id: &str, revision: i64) -> Manifest {
    Manifest {
        id: id.to_owned(),
        cluster_id: "c1".to_owned(),
        revision,
        begun_at_ms: revision.unsigned_abs() / 10 * HOUR_MS,
        etcd_version: "3.5.36".to_owned(),
        ..Manifest::default()
    }
}

/// Returns a catalog with these backups and four segments of five revisions each, which cover
/// revisions 11 to 30. The segments expire once there is a backup of revision 30.
pub(crate) fn catalog(backups: &[Manifest], now_ms: u64) -> Catalog {
    let segments = [11, 16, 21, 26].map(|first| Segment {
        first,
        last: first + 4,
        ..Segment::default()
    });
    let listing = Listing {
        backups: Arc::new(backups.iter().cloned().map(Into::into).collect()),
        segments: Arc::new([(TimelineId::new("c1"), segments.into())].into()),
        has_backups_listed: true,
        has_segments_listed: true,
        ..Listing::default()
    };
    let service = Service {
        cluster: Some(Cluster {
            id: TimelineId::new("c1"),
            started_ms: 0,
            origin: Origin::Empty,
        }),
        is_serving: true,
        ..Service::default()
    };
    Catalog::new(listing, service, Policy::default(), now_ms)
}

pub(crate) fn retention_requests() -> Requests {
    Requests {
        delete: Some(DeleteRequest::Expired {
            keep: KEEP_ONE,
            trigger: Trigger::Request,
        }),
        ..Requests::default()
    }
}

/// Lists what the decision deletes: the IDs of the backups, and then the first revision of each
/// segment.
pub(crate) fn describe_deletions(decision: &Decision) -> String {
    let backups = decision
        .backups_to_delete
        .iter()
        .map(|permit| permit.manifest.id.clone());
    let segments = decision
        .segments_to_delete
        .iter()
        .flat_map(|permit| &permit.segments);
    let names: Vec<String> = backups
        .chain(segments.map(|segment| segment.first.to_string()))
        .collect();
    names.join(" ")
}

pub(crate) fn three_backups() -> [Manifest; 3] {
    [backup("a", 10), backup("b", 20), backup("c", 30)]
}

fn restore_source_pins(id: &str, at_ms: u64, now_ms: u64) -> Pins {
    let mut held = HeldPins::default();
    held.add(pins::restore_source(id, at_ms).unwrap());
    Pins::new(&Listing::default(), &held, now_ms)
}

#[test]
fn a_restores_source_stays_for_a_day_with_the_segments_that_it_needs() {
    let pinned_at = 4 * HOUR_MS;
    for (source, age_ms, expected) in [
        ("a", DAY_MS - 1, "b 11 16 21 26"),
        ("a_r16", DAY_MS - 1, "b 21 26"),
        ("b_r21", DAY_MS - 1, "a 11 16 26"),
        ("a_r16", DAY_MS, "a b 11 16 21 26"),
    ] {
        let pins = restore_source_pins(source, pinned_at, pinned_at + age_ms);
        let decision = decide(
            &catalog(&three_backups(), pinned_at + age_ms),
            &retention_requests(),
            &pins,
        );
        assert_eq!(
            describe_deletions(&decision),
            expected,
            "{source} after {age_ms} ms"
        );
    }
}

#[test]
fn the_newest_verified_backup_stays_until_a_later_one_is_verified() {
    let verified = |backup, error: Option<&str>| Manifest {
        verified: Some(Verified {
            at_ms: 0,
            error: error.map(str::to_owned),
        }),
        ..backup
    };
    let [a, b, c] = three_backups();
    for (newest, expected) in [
        (c.clone(), "b"),
        (verified(c.clone(), Some("bad page")), ""),
        (verified(c, None), "a b"),
    ] {
        let catalog = catalog(&[verified(a.clone(), None), b.clone(), newest], DAY_MS);
        let mut decision = decide(&catalog, &retention_requests(), &Pins::default());
        decision.segments_to_delete.clear();
        assert_eq!(describe_deletions(&decision), expected);
    }
}

/// Creates a backup for each ID in the space-separated `ids`. The first letter sets the trigger:
/// `r` for a request, `s` for a configured schedule, and `d` for the default schedule.
fn backups_with_triggers(ids: &str) -> Vec<Manifest> {
    let backups = ids.split(' ').zip(1..).map(|(id, hour)| Manifest {
        trigger: Some(match &id[..1] {
            "r" => Trigger::Request,
            "s" => Trigger::Schedule,
            _ => Trigger::DefaultSchedule,
        }),
        archive_bytes: 100,
        ..backup(id, hour * 10)
    });
    backups.collect()
}

#[test]
fn the_schedule_never_displaces_a_requested_backup() {
    for (backups, trigger, expected) in [
        ("r1 s1 s2", Trigger::Schedule, "s1 11 16 21 26"),
        ("r1 d1 r2 d2", Trigger::Request, "r1 d1 11 16 21 26"),
        // A backup of the default schedule deletes no other kind of backup, not even an expired
        // one.
        ("r1 s1 d1 r2 d2", Trigger::DefaultSchedule, "d1"),
    ] {
        let requests = Requests {
            delete: Some(DeleteRequest::Expired {
                keep: KEEP_ONE,
                trigger,
            }),
            ..Requests::default()
        };
        let decision = decide(
            &catalog(&backups_with_triggers(backups), DAY_MS),
            &requests,
            &Pins::default(),
        );
        assert_eq!(describe_deletions(&decision), expected, "{backups}");
    }
}

#[test]
fn segments_expire_although_the_default_schedule_takes_all_full_backups() {
    let catalog = catalog(&backups_with_triggers("d1 d2 d3"), DAY_MS)
        .with_change(|_, _, policy| policy.is_continuous = true);
    let requests = Requests {
        delete: Some(DeleteRequest::Expired {
            keep: KEEP_ONE,
            trigger: Trigger::DefaultSchedule,
        }),
        ..Requests::default()
    };
    assert_eq!(
        describe_deletions(&decide(&catalog, &requests, &Pins::default())),
        "d1 d2 11 16 21 26"
    );
}

#[test]
fn what_gives_way_in_a_full_store() {
    let snapshot = SpaceClaim::Snapshot;
    let backups = backups_with_triggers("r0 r1 r2 r3 r4 d1 d2 d3");
    let pins = restore_source_pins("r0", DAY_MS, DAY_MS);
    for (is_default_store, claim, missing_bytes, expected) in [
        (false, snapshot(Trigger::Request), 1, "r1"),
        (false, SpaceClaim::Import, 1, ""),
        (true, snapshot(Trigger::Request), 400, "r1 d1 d2 r2"),
        // All candidates together free only 400 bytes, so nothing is deleted.
        (true, snapshot(Trigger::Request), 401, ""),
        (true, snapshot(Trigger::Schedule), 1, "r1 d1 d2"),
        (true, snapshot(Trigger::DefaultSchedule), 1, "d1 d2"),
        (true, SpaceClaim::Upload, 1, "r1 d1 d2"),
        (true, SpaceClaim::Import, 1, "d1 d2"),
    ] {
        let catalog = catalog(&backups, DAY_MS)
            .with_change(|_, _, policy| policy.is_default_store = is_default_store);
        let keep = Keep {
            last: 3,
            ..KEEP_ONE
        };
        let requests = Requests {
            delete: Some(DeleteRequest::ForSpace {
                keep,
                claim,
                missing_bytes,
            }),
            ..Requests::default()
        };
        assert_eq!(
            describe_deletions(&decide(&catalog, &requests, &pins)),
            expected,
            "{claim:?}"
        );
    }
}

#[test]
fn an_operator_can_delete_a_pinned_backup_but_none_that_is_being_read() {
    let catalog = catalog(&three_backups(), DAY_MS);
    let pins = restore_source_pins("a", DAY_MS, DAY_MS);
    let restored = InUse {
        being_restored: ["a".to_owned()].into(),
        ..InUse::default()
    };
    let verified = InUse {
        being_verified: Some("a".to_owned()),
        ..InUse::default()
    };
    for (in_use, expected) in [(InUse::default(), "a"), (restored, ""), (verified, "")] {
        let requests = Requests {
            delete: Some(DeleteRequest::ByOperator(Box::new(backup("a", 10)))),
            in_use,
            ..Requests::default()
        };
        assert_eq!(
            describe_deletions(&decide(&catalog, &requests, &pins)),
            expected
        );
    }
}

#[test]
fn a_pin_that_is_added_during_retention_revokes_its_permits() {
    let catalog = catalog(&three_backups(), DAY_MS);
    let mut decision = decide(&catalog, &retention_requests(), &Pins::default());
    let (pins, in_use) = (
        restore_source_pins("a_r30", DAY_MS, DAY_MS),
        InUse::default(),
    );
    assert!(
        decision
            .backups_to_delete
            .remove(0)
            .revalidate(&pins, &in_use)
            .is_none()
    );
    assert!(
        decision
            .segments_to_delete
            .remove(0)
            .revalidate(&catalog, &pins, &in_use)
            .is_none()
    );
}

#[test]
fn a_scheduled_backup_is_taken_when_it_is_due_and_its_backoff_has_passed() {
    // An expected delay of `None` means that a backup is taken now.
    for (seconds_after_due, failures, since_last, delay) in [
        (-5, 0, 0, Some(5)),
        (0, 0, 0, None),
        (9999, 0, 0, None),
        (1, 1, 10, Some(50)),
        (61, 1, 60, None),
        (61, 2, 61, Some(59)),
        (9999, 2, 120, None),
        (9999, 1000, 3590, Some(10)),
        (9999, 1000, 3600, None),
    ] {
        let requests = Requests {
            new_backup: Some(TakeRequests {
                scheduled_at_ms: Some(4 * HOUR_MS),
                scheduled_failures: Attempts {
                    count: failures,
                    since_last: Duration::from_secs(since_last),
                },
                ..TakeRequests::default()
            }),
            ..Requests::default()
        };
        let now_ms = (4 * HOUR_MS).saturating_add_signed(seconds_after_due * 1000);
        let decision = decide(
            &catalog(&three_backups(), now_ms),
            &requests,
            &Pins::default(),
        );
        assert_eq!(decision.next_scheduled_in, delay.map(Duration::from_secs));
        assert_eq!(
            decision.take,
            delay.is_none().then_some(BackupReason::Scheduled)
        );
    }
}

#[test]
fn a_new_backup_is_verified_before_a_retry() {
    for (new_backup, failed_seconds_ago, expected) in [
        (Some("c"), 30, Some("c")),
        (Some("deleted"), 30, Some("a")),
        (None, 29, None),
    ] {
        let failures = Attempts {
            count: 1,
            since_last: Duration::from_secs(failed_seconds_ago),
        };
        let requests = Requests {
            verify: Some(VerifyRequests {
                new_backup: new_backup.map(str::to_owned),
                retry: Some(("a".to_owned(), failures)),
            }),
            ..Requests::default()
        };
        let decision = decide(
            &catalog(&three_backups(), DAY_MS),
            &requests,
            &Pins::default(),
        );
        assert_eq!(
            decision
                .backup_to_verify
                .map(|manifest| manifest.id)
                .as_deref(),
            expected
        );
    }
}

#[test]
fn the_advice_for_a_full_store_names_the_oldest_safety_backup_last() {
    let backup_of_100_bytes = |id, revision, kind| Manifest {
        archive_bytes: 100,
        kind: Some(kind),
        ..backup(id, revision)
    };
    let backups = [
        backup_of_100_bytes("a", 10, BackupKind::Safety),
        backup_of_100_bytes("b", 20, BackupKind::Safety),
        backup_of_100_bytes("c", 30, BackupKind::Regular),
    ];
    let catalog = catalog(&backups, 4 * HOUR_MS);
    let keep = Keep {
        last: 3,
        ..Keep::default()
    };
    let advice = |missing_bytes| {
        let advice = advise_deletion(
            &catalog,
            keep,
            missing_bytes,
            &Pins::default(),
            &InUse::default(),
        )?;
        Some((advice.backups.join(" "), advice.irreplaceable.join(" ")))
    };
    let advice_of = |backups: &str, irreplaceable: &str| {
        Some((backups.to_owned(), irreplaceable.to_owned()))
    };
    assert_eq!(advice(0), None);
    assert_eq!(advice(100), advice_of("c", ""));
    assert_eq!(advice(101), advice_of("c b", "b"));
    assert_eq!(advice(300), advice_of("c b a", "b a"));
    assert_eq!(advice(301), None);
}
