use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the default inputs after applying `change`. By default, a slow writer has filled three
/// quarters of a 1,000-byte quota with the revisions from 1,000 to 3,000.
fn sample_inputs(
    change: impl FnOnce(&mut PolicyInputs, &mut DatabaseState),
) -> PolicyInputs {
    let mut database = DatabaseState {
        quota: 1000,
        in_use: 750,
        growth_per_minute: 1,
        oldest_revision: 1000,
        newest_revision: 3000,
        newest_old_revision: 2990,
        last_backed_up_revision: None,
        is_restoring_prefix: false,
    };
    let mut inputs = PolicyInputs {
        is_enabled: true,
        is_busy: false,
        alarm: None,
        has_auto_compaction: false,
        client_compacted_ago: None,
        is_backing_off: false,
        database: None,
        last_compaction: None,
    };
    change(&mut inputs, &mut database);
    inputs.database = Some(database);
    inputs
}

#[track_caller]
fn check(
    change: impl FnOnce(&mut PolicyInputs, &mut DatabaseState),
    expected: Option<i64>,
) {
    let revision = decide(&sample_inputs(change)).map(|action| match action {
        Action::Compact { revision, .. } => revision,
        Action::FreeSpace => panic!("space is freed without an alarm"),
    });
    assert_eq!(revision, expected);
}

#[test]
fn the_older_half_is_compacted_at_three_quarters() {
    check(|_, _| {}, Some(2000));
    check(|_, it| it.in_use = 749, None);
    check(|_, it| it.newest_revision = 1001, None);
    check(|it, _| it.is_enabled = false, None);
    check(|it, _| it.is_busy = true, None);
    check(|it, _| it.is_backing_off = true, None);
}

#[test]
fn whoever_else_compacts_is_left_alone() {
    check(|it, _| it.has_auto_compaction = true, None);
    check(|it, _| it.client_compacted_ago = Some(59 * MINUTE), None);
    check(
        |it, _| it.client_compacted_ago = Some(60 * MINUTE),
        Some(2000),
    );
}

#[test]
fn protected_revisions_are_kept_unless_writes_would_stop() {
    let protections: [fn(&mut DatabaseState, i64); 2] = [
        |it, revision| it.newest_old_revision = revision,
        |it, revision| it.last_backed_up_revision = Some(revision),
    ];
    for protect in protections {
        for (unprotected, in_use, growth, expected) in [
            (2000, 750, 1, Some(2000)),
            (1500, 750, 1, Some(1500)),
            (1500, 750, 150, Some(1500)),
            (1250, 750, 1, None),
            (0, 750, 149, None),
            (0, 750, 150, Some(2000)),
            (0, 899, 1, Some(2000)),
            (0, 950, 0, None),
        ] {
            let change = |_: &mut PolicyInputs, it: &mut DatabaseState| {
                protect(it, unprotected);
                (it.in_use, it.growth_per_minute) = (in_use, growth);
            };
            check(change, expected);
        }
    }
}

#[test]
fn a_prefix_restore_is_awaited_even_if_writes_would_stop() {
    check(
        |_, it| (it.is_restoring_prefix, it.growth_per_minute) = (true, 1000),
        None,
    );
}

#[test]
fn what_has_freed_little_is_repeated_only_with_new_history() {
    for (in_use_after_compaction, in_use, expected) in [
        (Some(699), 750, Some(2000)),
        (Some(700), 849, None),
        (Some(700), 850, Some(2500)),
        (Some(940), 989, None),
        (Some(940), 990, Some(2500)),
        (None, 990, None),
    ] {
        let change = |inputs: &mut PolicyInputs, database: &mut DatabaseState| {
            database.in_use = in_use;
            inputs.last_compaction = Some(Compaction {
                revision: 1000,
                next_from: 2000,
                is_done: true,
                lowest_in_use: in_use_after_compaction,
            });
        };
        check(change, expected);
    }
}

#[test]
fn at_nospace_space_is_freed_once_and_again_only_if_that_can_help() {
    let frees = |fits_quota, failed_round| {
        let inputs = sample_inputs(|inputs, database| {
            inputs.alarm = Some(NoSpaceAlarm {
                has_unsafe_version: false,
                fits_quota,
                failed_round,
            });
            // These inputs prevent a compaction, but must not prevent freeing space at NOSPACE.
            inputs.has_auto_compaction = true;
            inputs.client_compacted_ago = Some(MINUTE);
            (
                database.is_restoring_prefix,
                database.last_backed_up_revision,
            ) = (true, Some(0));
        });
        let is_enabled = false;
        assert_eq!(
            decide(&PolicyInputs {
                is_enabled,
                ..inputs
            }),
            None
        );
        decide(&inputs) == Some(Action::FreeSpace)
    };
    assert!(frees(false, None));
    assert!(!frees(true, None));
    for (count, minutes, has_failed_to_compact, has_deletions_since, expected) in [
        (1, 10_000, false, false, false),
        (1, 1, false, true, false),
        (1, 2, false, true, true),
        (1, 2, true, false, true),
        (3, 7, true, true, false),
        (3, 8, true, true, true),
    ] {
        let failed = FailedRound {
            count,
            time_since_start: minutes * MINUTE,
            has_failed_to_compact,
            has_deletions_since,
        };
        assert_eq!(frees(false, Some(failed)), expected, "{failed:?}");
    }
}
