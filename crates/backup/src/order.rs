//! Orders backups by age, allowing for a host clock that was wrong when a backup was taken.

use crate::Manifest;

/// The largest difference between the clocks of hosts that is considered normal.
const MAX_CLOCK_SKEW_MS: u64 = 10 * 60 * 1000;

/// Whether `at_ms` lies so far in the future that the clock that recorded it must have been ahead.
#[must_use]
pub fn is_future_dated(at_ms: u64, now_ms: u64) -> bool {
    at_ms > now_ms.saturating_add(MAX_CLOCK_SKEW_MS)
}

/// Sorts backups from oldest to newest. The time of a backup that is dated in the future is
/// unreliable, so that backup is placed by its revision instead: before the first other backup with
/// the same or a higher revision.
pub fn sort(manifests: &mut Vec<Manifest>, now_ms: u64) {
    manifests.sort_by(|one, other| one.id.cmp(&other.id));
    let is_misdated = |it: &mut Manifest| is_future_dated(it.begun_at_ms, now_ms);
    let mut future_dated: Vec<Manifest> = manifests.extract_if(.., is_misdated).collect();
    future_dated.sort_by_key(|it| it.revision);
    let mut rest = std::mem::take(manifests).into_iter().peekable();
    for misdated in future_dated {
        while let Some(next) = rest.next_if(|it| it.revision < misdated.revision) {
            manifests.push(next);
        }
        manifests.push(misdated);
    }
    manifests.extend(rest);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_797_558_000_000;

    #[track_caller]
    fn check(backups: &[(i64, i64)], expected: &[i64]) {
        let backups = backups.iter().map(|(minutes, revision)| {
            let begun_at_ms = NOW.saturating_add_signed(minutes * 60_000);
            Manifest {
                id: crate::store::id(begun_at_ms),
                begun_at_ms,
                revision: *revision,
                ..Manifest::default()
            }
        });
        let mut backups: Vec<Manifest> = backups.collect();
        sort(&mut backups, NOW);
        let sorted: Vec<i64> = backups.iter().map(|it| it.revision).collect();
        assert_eq!(sorted, expected);
    }

    #[test]
    fn a_backup_from_the_future_is_not_the_newest() {
        let ten_years = 10 * 365 * 24 * 60;
        check(&[(-2, 5), (-1, 7), (ten_years, 6)], &[5, 6, 7]);
        // The backup from the future is the newest if it has the highest revision.
        check(&[(-2, 5), (-1, 7), (ten_years, 8)], &[5, 7, 8]);
        // The scheduler's own clock is behind, so that several backups seem to be from the future.
        check(&[(20, 9), (30, 10), (-9, 3)], &[3, 9, 10]);
        // A small difference between clocks is tolerated, and the backups are ordered by time.
        check(&[(-1, 7), (9, 6)], &[7, 6]);
        check(&[], &[]);
    }
}
