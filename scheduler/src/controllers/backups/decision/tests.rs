use etcd_api::backups::{BackupList, BackupOverview, PinReason};
use etcd_backup::Doubt;
use etcd_backup::catalog::{BackupKind, Cluster, Origin, Policy, Service};
use etcd_planner::Timestamp;
use etcd_planner::record::TargetId;

use super::*;

const HOUR_MS: u64 = 3600 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;
const KEEP_ONE: Keep = Keep {
    last: 1,
    hourly: 0,
    daily: 0,
    weekly: 0,
    monthly: 0,
};

/// A backup of the hour `revision / 10`.
fn backup(id: &str, revision: i64) -> Manifest {
    Manifest {
        id: id.to_owned(),
        cluster_id: "c1".to_owned(),
        revision,
        begun_at_ms: revision.unsigned_abs() / 10 * HOUR_MS,
        etcd_version: "3.5.36".to_owned(),
        ..Manifest::default()
    }
}

/// With segments of five revisions, from 11 to 30, that the window no longer needs once there is a backup of revision 30.
fn catalog(backups: &[Manifest], now_ms: u64) -> Catalog {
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

fn retention() -> Requests {
    Requests {
        delete: Some(DeleteRequest::Expired(KEEP_ONE)),
        ..Requests::default()
    }
}

/// The IDs of the backups, and the first revisions of the segments.
fn deleted(decision: &Decision) -> String {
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

fn three_backups() -> [Manifest; 3] {
    [backup("a", 10), backup("b", 20), backup("c", 30)]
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
        let mut pins = Pins::default();
        pins.add_restore_source(source, pinned_at);
        let decision = decide(
            &catalog(&three_backups(), pinned_at + age_ms),
            &retention(),
            &pins,
        );
        assert_eq!(deleted(&decision), expected, "{source} after {age_ms} ms");
    }
}

#[test]
fn the_backup_before_each_upgrade_stays_for_two_weeks() {
    let upgrade = |id: &str, target: &str| Requests {
        upgrade: Some(SnapshotTaken {
            target: TargetId(target.to_owned()),
            path: format!("s3://bucket/etcd/c1/{id}/etcd_snapshot.tar.gz"),
            revision: 0,
            bytes: 0,
            at: Timestamp::default(),
        }),
        ..retention()
    };
    let today = catalog(&three_backups(), DAY_MS);
    let first = decide(&today, &upgrade("a", "t1"), &Pins::default()).pins;
    assert_eq!(
        first.listed(&today)[0].etcd_version.as_deref(),
        Some("3.5.36")
    );
    for (target, now_ms, expected) in [
        ("t2", DAY_MS, ""),
        // The same update has repeated its backup.
        ("t1", DAY_MS, "a "),
        ("t2", 14 * DAY_MS + HOUR_MS, "a "),
        ("t2", 14 * DAY_MS + 2 * HOUR_MS, "a b "),
    ] {
        let decision = decide(
            &catalog(&three_backups(), now_ms),
            &upgrade("b", target),
            &first,
        );
        assert_eq!(
            deleted(&decision),
            format!("{expected}11 16 21 26"),
            "{target} at {now_ms}"
        );
    }
}

#[test]
fn the_backup_of_a_volume_stays_as_long_as_that_is_retained() {
    let catalog = catalog(&three_backups(), 1000 * DAY_MS);
    let requests = Requests {
        of_retained_volumes: ["a".to_owned()].into(),
        ..retention()
    };
    let retained = decide(&catalog, &requests, &Pins::default());
    assert_eq!(deleted(&retained), "b 11 16 21 26");
    let released = decide(&catalog, &retention(), &retained.pins);
    assert_eq!(deleted(&released), "a b 11 16 21 26");
}

#[test]
fn what_the_store_had_at_an_adoption_stays_for_two_weeks_and_a_volumes_backup_for_good() {
    let of_volume = |id, revision| Manifest {
        kind: Some(BackupKind::Safety),
        by: "the retained volume on agent-1".to_owned(),
        ..backup(id, revision)
    };
    let backups = [
        backup("a", 10),
        of_volume("v", 10),
        backup("b", 20),
        backup("c", 30),
        of_volume("w", 30),
        backup("d", 40),
        of_volume("x", 40),
    ];
    let adopted_at_ms = 2 * HOUR_MS + 1;
    let requests = Requests {
        adopted_at_ms: Some(adopted_at_ms),
        ..retention()
    };
    let of_volume = "v is pinned until you delete it: it has the data of a retained volume, from before the scheduler \
        lost its state.";
    let of_others = "2 backups from a to b are pinned until hour 338: they are from before the scheduler lost its state.";
    for (age_ms, expected, sentences) in [
        (14 * DAY_MS - 1, "c w", &[of_volume, of_others][..]),
        (14 * DAY_MS, "a b c w 11 16 21 26", &[of_volume]),
    ] {
        let catalog = catalog(&backups, adopted_at_ms + age_ms);
        // No stored pin is needed, so a restart changes nothing.
        let decision = decide(&catalog, &requests, &Pins::default());
        assert_eq!(deleted(&decision), expected);
        assert_eq!(serde_json::to_string(&decision.pins).unwrap(), "[]");
        let overview =
            BackupOverview::new(BackupList::default(), decision.pins.listed(&catalog));
        assert_eq!(
            overview.describe_pins(|at_ms| format!("hour {}", at_ms / HOUR_MS)),
            sentences
        );
    }
}

#[test]
fn in_a_full_store_only_the_pins_of_a_state_loss_yield_the_oldest_first() {
    let sized = |id, revision| Manifest {
        archive_bytes: 100,
        ..backup(id, revision)
    };
    let of_volume = |id, revision| Manifest {
        kind: Some(BackupKind::Safety),
        by: "the retained volume on agent-1".to_owned(),
        ..sized(id, revision)
    };
    let backups = [
        of_volume("v", 0),
        sized("source", 0),
        sized("a", 10),
        sized("b", 20),
        of_volume("w", 30),
        sized("c", 30),
    ];
    let mut catalog = catalog(&backups, DAY_MS).with(|listing, _, _| {
        for segment in Arc::make_mut(&mut listing.segments).values_mut().flatten() {
            segment.until_ms = segment.first.unsigned_abs() / 10 * HOUR_MS;
        }
    });
    let mut pins = Pins::default();
    pins.add_restore_source("source", DAY_MS);
    let lacking = |missing_bytes| Requests {
        delete: Some(DeleteRequest::ForSpace {
            keep: KEEP_ONE,
            missing_bytes,
        }),
        adopted_at_ms: Some(4 * HOUR_MS),
        ..Requests::default()
    };
    assert_eq!(
        deleted(&decide(&catalog, &lacking(201), &pins)),
        "",
        "it would not help"
    );
    let never_adopted = Requests {
        adopted_at_ms: None,
        ..lacking(1)
    };
    assert_eq!(deleted(&decide(&catalog, &never_adopted, &pins)), "");
    for expected in ["a 11 16", "b 21 26", ""] {
        let decision = decide(&catalog, &lacking(1), &pins);
        assert_eq!(deleted(&decision), expected);
        catalog = decision.applied_to(&catalog);
    }
}

#[test]
fn what_had_expired_before_the_adoption_yields_last() {
    let keep = Keep {
        last: 2,
        ..KEEP_ONE
    };
    let backups = [
        backup("pinned", 10),
        backup("a", 20),
        backup("b", 30),
        backup("c", 40),
        backup("d", 50),
    ];
    let mut catalog = catalog(&backups, DAY_MS).with(|listing, _, policy| {
        policy.keep = keep;
        for segment in Arc::make_mut(&mut listing.segments).values_mut().flatten() {
            segment.until_ms = segment.first.unsigned_abs() / 10 * HOUR_MS;
        }
    });
    let requests = Requests {
        delete: Some(DeleteRequest::ForSpace {
            keep,
            missing_bytes: 0,
        }),
        adopted_at_ms: Some(3 * HOUR_MS + 1),
        ..Requests::default()
    };
    let mut stored = "[]".to_owned();
    for (listed, expected) in [(3, "a 21 26"), (2, "b"), (1, "pinned 11 16"), (0, "")] {
        // The scheduler restarts before each round.
        let pins = serde_json::from_str(&stored).unwrap();
        let decision = decide(&catalog, &requests, &pins);
        assert_eq!(deleted(&decision), expected);
        assert_eq!(decision.pins.listed(&catalog).len(), listed);
        stored = serde_json::to_string(&decision.pins).unwrap();
        catalog = decision.applied_to(&catalog);
    }
}

#[test]
fn the_point_before_a_key_loss_stays_until_a_day_after_the_warning() {
    let doubted = Manifest {
        doubt: Some(Doubt {
            better: "a".to_owned(),
            why: String::new(),
            begins_anew: false,
        }),
        intact_revision: Some(18),
        ..backup("b", 30)
    };
    let mut backups = vec![backup("a", 10), doubted];
    let warned = decide(
        &catalog(&backups, 100 * DAY_MS),
        &retention(),
        &Pins::default(),
    );
    assert_eq!(deleted(&warned), "21 26");

    // A scheduler that has not listed the store yet ends no pin.
    let unlisted = catalog(&[], 200 * DAY_MS)
        .with(|listing, _, _| listing.has_backups_listed = false);
    assert_eq!(
        decide(&unlisted, &retention(), &warned.pins).pins,
        warned.pins
    );

    backups.push(backup("c", 40));
    let recovered = catalog(&backups, 200 * DAY_MS);
    let ended = decide(&recovered, &retention(), &warned.pins);
    assert_eq!(deleted(&ended), "21 26");
    assert_eq!(
        ended.pins.listed(&recovered)[0].reason,
        PinReason::BeforeKeyLoss
    );
    let later = decide(&catalog(&backups, 201 * DAY_MS), &retention(), &ended.pins);
    assert_eq!(deleted(&later), "a 11 16 21 26");
}

#[test]
fn an_operator_can_delete_a_pinned_backup_but_none_that_is_being_read() {
    let catalog = catalog(&three_backups(), DAY_MS);
    let mut pins = Pins::default();
    pins.add_restore_source("a", DAY_MS);
    let restored = InUse {
        restored: ["a".to_owned()].into(),
        ..InUse::default()
    };
    let verified = InUse {
        verified: Some("a".to_owned()),
        ..InUse::default()
    };
    for (in_use, expected) in [(InUse::default(), "a"), (restored, ""), (verified, "")] {
        let requests = Requests {
            delete: Some(DeleteRequest::ByOperator(Box::new(backup("a", 10)))),
            in_use,
            ..Requests::default()
        };
        assert_eq!(deleted(&decide(&catalog, &requests, &pins)), expected);
    }
}

#[test]
fn a_pin_that_is_added_during_retention_revokes_its_permits() {
    let catalog = catalog(&three_backups(), DAY_MS);
    let mut decision = decide(&catalog, &retention(), &Pins::default());
    let (mut pins, in_use) = (Pins::default(), InUse::default());
    pins.add_restore_source("a_r30", DAY_MS);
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
    // The last one was at 3 o'clock. The delay is `None` if one is taken now.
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
            take: Some(TakeRequests {
                schedule: Schedule::new("3600").ok(),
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
        assert_eq!(decision.take, delay.is_none().then_some(Take::Scheduled));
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
            decision.verify.map(|manifest| manifest.id).as_deref(),
            expected
        );
    }
}
