use super::*;

const AUTH: Auth = Auth {
    is_enabled: false,
    revision: 4,
};

/// Builds a timeline, and calls `inspect` with it. `bases` are the revisions of the full backups,
/// which also serve as their IDs. Each segment is `(first, last)`, and a negative `first` marks it
/// as damaged. Revision N was written at 10 × N ms.
fn with_timeline<T>(
    bases: &[i64],
    segments: &[(i64, i64)],
    head: Option<(i64, u64)>,
    inspect: impl FnOnce(Timeline<'_>) -> T,
) -> T {
    let base = |revision: &i64| Manifest {
        id: revision.to_string(),
        revision: *revision,
        begun_at_ms: 10 * revision.unsigned_abs(),
        auth: Some(AUTH),
        ..Manifest::default()
    };
    let segment = |(first, last): &(i64, i64)| Segment {
        first: first.abs(),
        last: *last,
        from_ms: 10 * first.unsigned_abs() - 1,
        until_ms: 10 * last.unsigned_abs(),
        is_damaged: *first < 0,
        ..Segment::default()
    };
    let bases: Vec<_> = bases.iter().map(base).collect();
    inspect(Timeline {
        bases: bases.iter().collect(),
        segments: &segments.iter().map(segment).collect::<Vec<_>>(),
        head: head.map(|(revision, until_ms)| Head { revision, until_ms }),
    })
}

fn format_range(it: &Range) -> String {
    format!("{}-{} at {}-{}", it.first, it.last, it.from_ms, it.until_ms)
}

#[test]
fn what_is_covered() {
    let check = |bases: &[i64], segments: &[(i64, i64)], head, expected: &str| {
        let found = with_timeline(bases, segments, head, |timeline| {
            let ranges = timeline.ranges().into_iter().map(|range| {
                let gap = timeline.gap_after(&range).map(|gap| {
                    let cause = gap.damaged_segment.map_or("missing", |_| "damaged");
                    format!(", {cause} {}", format_range(&gap.lost_range))
                });
                format_range(&range) + &gap.unwrap_or_default()
            });
            ranges.collect::<Vec<_>>().join(", ")
        });
        assert_eq!(found, expected);
    };
    check(&[], &[(2, 5)], None, "");
    check(&[3], &[(2, 5), (6, 9)], None, "3-9 at 30-90");
    check(&[3, 7], &[(4, 8), (5, 6), (5, 9)], None, "3-9 at 30-90");
    check(&[3], &[(4, 5)], Some((5, 700)), "3-5 at 30-700");
    check(&[3], &[], Some((3, 700)), "3-3 at 30-700");
    check(&[3], &[(4, 5)], Some((8, 700)), "3-5 at 30-50");
    let missing = "3-5 at 30-50, missing 6-9 at 50-90";
    check(&[3], &[(4, 5), (8, 9)], None, missing);
    let damaged = "3-5 at 30-50, damaged 6-7 at 50-80, 8-9 at 80-90";
    check(&[3, 8], &[(4, 5), (-6, 7), (8, 9)], None, damaged);
    // A partially uploaded segment leaves no gap if a later upload has the same revisions.
    check(&[3], &[(-4, 5), (4, 9)], None, "3-9 at 30-90");
}

#[test]
fn how_a_moment_is_built() {
    let segments = [(2, 5), (4, 5), (6, 9), (12, 15), (16, 20)];
    with_timeline(&[3, 7, 14], &segments, None, |timeline| {
        for (revision, expected) in [
            (2, None),
            (3, Some((3, vec![]))),
            (6, Some((3, vec![2, 6]))),
            (9, Some((7, vec![6]))),
            (10, None),
            (13, None),
            (20, Some((14, vec![12, 16]))),
            (21, None),
        ] {
            let found = timeline.base_for(revision, None).map(|base| {
                let chain = timeline.segment_chain(base.revision, revision).unwrap();
                (base.revision, chain.iter().map(|it| it.first).collect())
            });
            assert_eq!(found, expected, "{revision}");
        }
        let range = timeline.ranges()[0];
        let after = |at_ms| timeline.segment_after(&range, at_ms).map(|it| it.first);
        assert_eq!(
            [49, 50, 89, 90].map(after),
            [Some(2), Some(6), Some(6), None]
        );
        assert_eq!(timeline.resume_position().unwrap().revision, 20);
    });
}

#[test]
fn when_a_full_backup_is_due() {
    let due = |bases: &[i64], head, (is_enabled, revision), now_ms| {
        let auth = Some(Auth {
            is_enabled,
            revision,
        });
        with_timeline(bases, &[(4, 5)], Some((head, 0)), |it| {
            it.full_backup_due(auth, now_ms)
        })
    };
    assert_eq!(due(&[3], 5, (false, 4), 99), None);
    assert_eq!(
        due(&[], 5, (false, 4), 99),
        Some(FullBackupReason::Uncovered)
    );
    assert_eq!(
        due(&[2], 5, (false, 4), 99),
        Some(FullBackupReason::Uncovered)
    );
    assert_eq!(
        due(&[3], 8, (false, 4), 99),
        Some(FullBackupReason::Uncovered)
    );
    assert_eq!(due(&[3, 9], 8, (false, 4), 99), None);
    assert_eq!(
        due(&[3], 5, (false, 5), 99),
        Some(FullBackupReason::AuthChanged)
    );
    assert_eq!(
        due(&[3], 5, (true, 4), 99),
        Some(FullBackupReason::AuthChanged)
    );
    assert_eq!(due(&[3], 5, (false, 3), 99), None);
    assert_eq!(
        due(&[3], 5, (false, 4), FULL_BACKUP_INTERVAL_MS + 30),
        Some(FullBackupReason::Old)
    );
    assert_eq!(due(&[5], 5, (false, 4), 9 * FULL_BACKUP_INTERVAL_MS), None);
}

#[test]
fn what_would_be_lost() {
    let point = |bases: &[i64], head| {
        with_timeline(bases, &[(4, 5)], head, |it| it.recovery_point_ms())
    };
    assert_eq!(point(&[3], Some((5, 700))), Some(700));
    assert_eq!(point(&[3], Some((5, 35))), Some(35));
    assert_eq!(point(&[3, 9], Some((5, 35))), Some(90));
    assert_eq!(point(&[3], Some((8, 700))), Some(50));
    assert_eq!(point(&[3], None), Some(50));
    assert_eq!(point(&[], Some((5, 700))), None);
}

#[test]
fn what_the_window_needs() {
    let segments = [(2, 5), (6, 9), (12, 15), (16, 20)];
    let check = |bases: &[i64], since_ms, backups: &[&str], after| {
        with_timeline(bases, &segments, None, |timeline| {
            let backups = backups.to_vec();
            assert_eq!(
                timeline.files_to_retain(since_ms),
                RetainedFiles {
                    backups,
                    segments_after_revision: after
                }
            );
        });
    };
    check(&[3, 7, 14], 0, &["3", "14"], 0);
    check(&[3, 7, 14], 69, &["3", "14"], 3);
    check(&[3, 7, 14], 70, &["7", "14"], 5);
    check(&[3, 7, 14], 91, &["14"], 9);
    // The newest recovery point is kept even outside the window, until there is a newer full
    // backup.
    check(&[3, 7, 14], 999, &["14"], 14);
    check(&[3, 7, 14, 30], 999, &[], 20);
    check(&[], 100, &[], 9);
}

#[test]
fn a_moment_has_the_users_of_its_time() {
    with_timeline(&[3, 5, 5, 9], &[(4, 9)], None, |timeline| {
        let mut bases: Vec<Manifest> = timeline.bases.into_iter().cloned().collect();
        (bases[2].id, bases[2].begun_at_ms) = ("new users".to_owned(), 55);
        for base in &mut bases[2..] {
            base.auth = Some(Auth {
                revision: 5,
                ..AUTH
            });
        }
        let timeline = Timeline {
            bases: bases.iter().collect(),
            ..timeline
        };
        let base = |at_ms| timeline.base_for(5, at_ms).unwrap().id.as_str();
        assert_eq!(
            [Some(54), Some(55), None].map(base),
            ["5", "new users", "new users"]
        );
        assert_eq!(timeline.files_to_retain(0).backups, ["3", "new users"]);
    });
}

#[test]
fn the_window_moves_on_if_only_the_newest_backup_is_kept_otherwise() {
    let day = i64::try_from(FULL_BACKUP_INTERVAL_MS / 10).unwrap();
    let (mut bases, mut segments) = (vec![0], Vec::new());
    for now in (1..=4 * 30).map(|it| it * day / 4) {
        segments.push((now - day / 4 + 1, now));
        bases.push(now);
        let since = (now - 7 * day).max(0);
        with_timeline(&bases.clone(), &segments.clone(), None, |timeline| {
            let needed = timeline.files_to_retain(10 * since.unsigned_abs());
            bases.retain(|it| *it == now || needed.backups.contains(&&*it.to_string()));
            segments.retain(|it| it.1 > needed.segments_after_revision);
        });
        let ranges = with_timeline(&bases, &segments, None, |it| it.ranges());
        assert!(
            ranges[0].first <= since && ranges[0].last == now,
            "{ranges:?}"
        );
        assert!(bases.len() <= 9 && segments[0].0 > since - day, "{bases:?}");
    }
}
