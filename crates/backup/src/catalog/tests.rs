//! Tests of the cases that the model test does not cover: files of earlier releases, unclear
//! ancestry, and option changes.

use etcd_api::backup_id::Point;

use super::*;
use crate::doubt::Doubt;
use crate::manifest::Verified;

/// Returns a manifest as release 1.1.0 wrote it, with `at_ms` as both its time and its revision.
fn backup(cluster: &str, at_ms: u64) -> Manifest {
    Manifest {
        id: format!("b{at_ms}"),
        cluster_id: cluster.to_owned(),
        begun_at_ms: at_ms,
        revision: at_ms.cast_signed(),
        ..Manifest::default()
    }
}

/// Builds a catalog at time 2,000 whose current cluster, `new`, started at time 1,000. Each segment
/// is given as `(cluster, from_ms, until_ms)`, and continues the backup taken at `from_ms`.
fn catalog(
    backups: Vec<Manifest>,
    segments: &[(&str, u64, u64)],
    origin: Origin,
) -> Catalog {
    let segments = segments.iter().map(|&(cluster, from_ms, until_ms)| {
        let segment = Segment {
            first: from_ms.cast_signed() + 1,
            last: until_ms.cast_signed(),
            from_ms,
            until_ms,
            ..Segment::default()
        };
        (TimelineId::new(cluster), vec![segment])
    });
    let listing = Listing {
        backups: Arc::new(backups.into_iter().map(Entry::from).collect()),
        segments: Arc::new(segments.collect()),
        has_backups_listed: true,
        has_segments_listed: true,
        ..Listing::default()
    };
    let cluster = Some(Cluster {
        id: TimelineId::new("new"),
        started_ms: 1000,
        origin,
    });
    let policy = Policy {
        keep: Keep {
            last: 2,
            ..Keep::default()
        },
        is_continuous: true,
        window_ms: 100,
        ..Policy::default()
    };
    Catalog::new(
        listing,
        Service {
            cluster,
            is_serving: true,
            ..Service::default()
        },
        policy,
        2000,
    )
}

fn expired_backup_times(catalog: &Catalog) -> Vec<u64> {
    catalog
        .expired_backups()
        .iter()
        .map(|entry| entry.manifest.begun_at_ms)
        .collect()
}

#[test]
fn only_backups_of_the_same_kind_displace_each_other() {
    let kinds: [fn(u64) -> Manifest; 6] = [
        |at_ms| backup("old", at_ms),
        |at_ms| backup("new", at_ms),
        |at_ms| Manifest {
            by: "the restore of a backup".to_owned(),
            ..backup("new", at_ms)
        },
        |at_ms| Manifest {
            verified: Some(Verified {
                at_ms,
                error: Some("damaged".to_owned()),
            }),
            ..backup("new", at_ms)
        },
        |at_ms| Manifest {
            earlier_store: Some("s3://before".to_owned()),
            ..backup("new", at_ms)
        },
        |at_ms| backup("import", at_ms),
    ];
    let shared = catalog(
        (0..18)
            .map(|at_ms| kinds[at_ms as usize / 3](at_ms))
            .collect(),
        &[],
        Origin::Empty,
    );
    assert_eq!(expired_backup_times(&shared), [3, 6, 9]);
    assert_eq!(
        expired_backup_times(
            &shared.with_change(|_, _, policy| policy.is_default_store = true)
        ),
        [0, 1, 2, 3, 6, 9, 15]
    );
    let unlisted =
        shared.with_change(|listing, _, _| listing.has_segments_listed = false);
    assert_eq!(
        (expired_backup_times(&unlisted), unlisted.caveats().len()),
        (vec![], 1)
    );
}

#[test]
fn an_earlier_timeline_expires_unless_an_earlier_release_wrote_to_it() {
    for (has_info, recorded_ms, expires) in
        [(true, 0, true), (false, 0, false), (true, 30, false)]
    {
        let id = TimelineId::new("old");
        let info = TimelineInfo {
            installation: id.clone(),
            id: id.clone(),
            origin: Origin::Empty,
            started_ms: 0,
            installed_ms: 0,
            recorded_ms,
        };
        let old = Manifest {
            timeline: has_info.then(|| info.clone()),
            ..backup("old", 10)
        };
        let catalog = catalog(
            vec![old, backup("new", 1100), backup("new", 1200)],
            &[("old", 10, 20)],
            Origin::Restored(Some(id)),
        )
        .with_change(|_, service, _| service.history.push(info));
        assert_eq!(
            [
                expired_backup_times(&catalog).len(),
                catalog.expired_segments().len()
            ],
            [usize::from(expires); 2]
        );
    }
}

#[test]
fn clusters_that_ran_at_once_are_named_if_their_ancestry_is_unknown() {
    let catalog_with = |drill_until_ms, origin| {
        catalog(
            vec![backup("prod", 10), backup("drill", 20)],
            &[("prod", 10, 50), ("drill", 20, drill_until_ms)],
            origin,
        )
    };
    assert_eq!(
        catalog_with(40, Origin::Empty)
            .latest()
            .unwrap()
            .point
            .to_string(),
        "b10_r50"
    );
    let error = catalog_with(60, Origin::Empty)
        .latest()
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("b10_r50 (cluster prod), b20_r60 (cluster drill)"),
        "{error}"
    );

    let restored = catalog_with(40, Origin::Restored(None));
    let error = restored
        .locate(None, Point::Time(30))
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.ends_with("b10_t30 (cluster prod), b20_t30 (cluster drill)"),
        "{error}"
    );
    let only = restored.locate(None, Point::Time(45)).unwrap();
    assert_eq!((only.id, only.notes.len()), ("prod", 1));
}

#[test]
fn latest_of_a_serving_cluster_names_what_is_newer() {
    let encrypted = Manifest {
        is_encrypted: true,
        ..backup("new", 1200)
    };
    let catalog = catalog(
        vec![backup("new", 1100), encrypted.clone()],
        &[("new", 1100, 1150)],
        Origin::Empty,
    );
    let latest = catalog.latest().unwrap();
    assert_eq!(latest.point.to_string(), "b1100");
    assert_eq!(latest.skipped, [(encrypted.into(), Defect::MissingKey)]);
    assert!(latest.notes[0].contains("b1100_r1150"));
    assert_eq!(catalog.warnings(None, None)[0].code(), "unrestorable");
    assert_eq!(catalog.next_scheduled_ms(Some), Some(1100));
}

#[test]
fn latest_names_a_backup_with_less_data_only_if_that_is_newer() {
    let with_less_data = |at_ms| Manifest {
        doubt: Some(Doubt {
            better: "b1100".to_owned(),
            why: "it has 3 keys, and b1100 has 9".to_owned(),
            begins_anew: false,
        }),
        ..backup("new", at_ms)
    };
    let notes = |backups| {
        let mut notes = catalog(backups, &[], Origin::Empty).latest().unwrap().notes;
        notes.retain(|note| note.starts_with("Backup "));
        notes
    };
    let mut backups = vec![
        backup("new", 1100),
        with_less_data(1200),
        with_less_data(1300),
    ];
    assert_eq!(
        notes(backups.clone()),
        [
            "Backup b1300 is newer, but it has 3 keys, and b1100 has 9. To restore b1300, type that ID."
        ]
    );
    backups.push(backup("new", 1400));
    assert_eq!(notes(backups), [""; 0]);
}

#[test]
fn an_option_change_names_what_it_costs() {
    let newest = Manifest {
        etcd_version: "3.6.1".to_owned(),
        ..backup("new", 1200)
    };
    let before = catalog(
        vec![backup("new", 1100), newest],
        &[("new", 1200, 1950)],
        Origin::Empty,
    );
    let cost = |change: fn(&mut Listing, &mut Service, &mut Policy)| {
        before
            .pruned()
            .coverage_lost_in(&before.with_change(change).pruned())
            .map(|cost| cost.to_string())
    };
    assert_eq!(cost(|_, _, policy| policy.keep.last = 9), None);
    assert_eq!(
        cost(|_, _, policy| policy.keep.last = 1).unwrap(),
        "backup b1100"
    );
    assert!(
        cost(|listing, _, _| listing.change_store("a", "b"))
            .unwrap()
            .starts_with("revisions 1200 to 1950")
    );
    assert!(
        cost(|_, service, _| service.etcd_version = "3.5.9".to_owned())
            .unwrap()
            .starts_with("backup b1200; revisions")
    );
}

#[test]
fn keys_that_are_deleted_one_by_one_are_told_from_churn() {
    let deltas = [
        [-1, 1].repeat(50),
        vec![0; 10],
        [-1, 0, 0].repeat(40),
        vec![1; 5],
    ]
    .concat();
    let mut search = DeletionSearch::default();
    (1..)
        .zip(deltas)
        .for_each(|(revision, delta)| search.add(revision, delta));
    assert_eq!(search.intact_revision, Some(110));
}

#[test]
fn the_end_of_encryption_is_a_warning() {
    let encrypted = Manifest {
        is_encrypted: true,
        ..backup("new", 1100)
    };
    let catalog = catalog(vec![encrypted, backup("new", 1200)], &[], Origin::Empty);
    let warns = |catalog: &Catalog| {
        catalog
            .warnings(None, None)
            .iter()
            .any(|warning| warning.to_string().contains("is not set any more"))
    };
    assert!(warns(&catalog));
    assert!(!warns(&catalog.with_change(|_, service, _| {
        service.encryption_key_ids.push(KeyId(1))
    })));
}

#[test]
fn changes_that_wait_for_their_upload_are_no_permanent_gap() {
    let catalog = catalog(
        vec![backup("new", 1100), backup("new", 1300)],
        &[("new", 1100, 1200)],
        Origin::Empty,
    );
    let gap = |catalog: &Catalog| catalog.ranges()[0].gap.clone().unwrap();
    assert!(gap(&catalog).contains("cannot be recovered"));
    let head = Head {
        revision: 1200,
        until_ms: 1200,
    };
    let recording = catalog.with_change(|listing, _, _| {
        listing.heads = [(TimelineId::new("new"), head)].into()
    });
    assert_eq!(gap(&recording), "Revisions 1201 to 1299 are not stored yet");
}

#[test]
fn a_backup_without_a_manifest_does_not_skip_itself() {
    let damaged = Manifest::placeholder("b1500", "new", 1500, "damaged".into());
    let latest = catalog(vec![damaged], &[], Origin::Empty).latest().unwrap();
    assert_eq!((&*latest.point.base.id, latest.skipped.len()), ("b1500", 0));
}

#[test]
fn a_cluster_with_only_a_safety_backup_follows_those_with_lower_revisions() {
    let safety = Manifest {
        kind: Some(BackupKind::Safety),
        revision: 200,
        ..backup("second", 1900)
    };
    let backups = vec![backup("first", 100), safety, backup("third", 300)];
    let best = catalog(backups, &[], Origin::Empty).best_of_each_cluster();
    let times: Vec<_> = best
        .iter()
        .map(|(point, at_ms)| (point.base.cluster_id.as_str(), *at_ms))
        .collect();
    assert_eq!(
        times,
        [
            ("first", Some(100)),
            ("second", Some(101)),
            ("third", Some(300))
        ]
    );
}
